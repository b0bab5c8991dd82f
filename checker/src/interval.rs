//! A call with its interval: the input of all linearizability algorithms.

use labrys_history::{Completion, Operation};

use crate::model::{Model, ModelError};

/// A call with its closed interval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interval<C> {
    /// The call, including its result.
    pub call: C,
    /// The operation's ID: the index of its invocation.
    pub operation: u64,
    /// Time of the invocation, as in [`labrys_history::Operation::invoked_at`].
    pub invoked_at: u64,
    /// The completion. `None` if the operation crashed: it may take effect at any time after its invocation, or never.
    pub completed: Option<Completed>,
}

/// The end of an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Completed {
    /// Time of the completion.
    pub at: u64,
    /// Index of the completing event.
    pub index: u64,
}

impl<C> Interval<C> {
    /// Interprets `operation` with `model`. Returns `None` if the model ignores it.
    ///
    /// # Errors
    /// Fails if the model cannot interpret the operation.
    pub fn of<M: Model<Call = C>>(
        model: &M,
        operation: &Operation,
    ) -> Result<Option<Interval<C>>, ModelError> {
        let call = model.meaning(operation)?.call();
        Ok(call.map(|(is_completed, call)| Interval::without_call(operation, is_completed).with(call)))
    }

    /// Returns this interval with another call.
    pub(crate) fn with<D>(&self, call: D) -> Interval<D> {
        let Interval { operation, invoked_at, completed, .. } = *self;
        Interval { call, operation, invoked_at, completed }
    }
}

impl Interval<()> {
    /// Returns the interval of `operation`. `is_completed` is whether the model says that the operation took effect; an `info`
    /// completion counts as crashed regardless.
    fn without_call(operation: &Operation, is_completed: bool) -> Interval<()> {
        let is_completed = is_completed && !matches!(operation.completion(), Completion::Info { .. });
        let end = operation.completed_at().zip(operation.completion().index()).filter(|_| is_completed);
        Interval {
            call: (),
            operation: operation.invoke_index(),
            invoked_at: operation.invoked_at(),
            completed: end.map(|(at, index)| Completed { at, index }),
        }
    }
}
