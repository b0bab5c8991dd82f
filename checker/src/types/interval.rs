//! The interval of an operation, as a model interprets it.

use labrys_history::Operation;
pub use labrys_search::{Completed, Interval};

use crate::types::model::{Model, ModelError};

/// Interprets `operation` with `model`. Returns `None` if the model ignores it.
///
/// # Errors
/// Fails if the model cannot interpret the operation.
pub fn interval_of<M: Model>(
    model: &M,
    operation: &Operation,
) -> Result<Option<Interval<M::Call>>, ModelError> {
    let call = model.meaning(operation)?.call();
    Ok(call.map(|(is_completed, call)| without_call(operation, is_completed).with(call)))
}

/// Returns the interval of `operation`. `is_completed` is whether the model says that the operation
/// took effect; an `info` completion counts as crashed regardless.
fn without_call(operation: &Operation, is_completed: bool) -> Interval<()> {
    let is_completed = is_completed && !operation.is_unknown();
    let end = if is_completed {
        operation.completed_at().zip(operation.completion().index())
    } else {
        None
    };
    Interval {
        call: (),
        operation: operation.invoke_index(),
        invoked_at: operation.invoked_at(),
        completed: end.map(|(at, index)| Completed { at, index }),
    }
}
