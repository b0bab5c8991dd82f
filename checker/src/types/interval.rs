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
    let Some((is_completed, call)) = model.meaning(operation)?.call() else { return Ok(None) };
    // An `info` completion counts as crashed, whatever the model says.
    let end = if is_completed && !operation.is_unknown() {
        operation.completed_at().zip(operation.completion().index())
    } else {
        None
    };
    Ok(Some(Interval {
        call,
        operation: operation.invoke_index(),
        invoked_at: operation.invoked_at(),
        completed: end.map(|(at, index)| Completed { at, index }),
    }))
}
