//! A model wrapper that reports some of the checker's uses of the model to a callback.

use labrys_checker::{ClassCall, Meaning, Model, ModelError};
use labrys_history::Operation;

/// A request that the checker made to the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelCall {
    /// `step` or `describe_state`, with the heap size of the state in bytes.
    State(usize),
    /// `describe_call`.
    Call,
    /// `role`, for which the wrapper always returns `None`.
    ClassCall,
}

/// A model with a callback, `watch`, which may count the requests or panic.
pub struct Watched<M, W> {
    pub model: M,
    pub watch: W,
}

impl<M: Model, W: Fn(ModelCall) + Send + Sync> Model for Watched<M, W> {
    type State = M::State;
    type Call = M::Call;

    fn name(&self) -> &str {
        self.model.name()
    }

    fn init(&self) -> M::State {
        self.model.init()
    }

    fn meaning(&self, operation: &Operation<'_>) -> Result<Meaning<M::Call>, ModelError> {
        self.model.meaning(operation)
    }

    fn step(&self, state: &M::State, call: &M::Call) -> Option<M::State> {
        let next = self.model.step(state, call);
        (self.watch)(ModelCall::State(self.model.heap_bytes(next.as_ref().unwrap_or(state))));
        next
    }

    fn refusal(&self, state: &M::State, call: &M::Call) -> String {
        self.model.refusal(state, call)
    }

    fn is_pure(&self, call: &M::Call) -> bool {
        self.model.is_pure(call)
    }

    fn is_finite(&self) -> bool {
        self.model.is_finite()
    }

    fn role<'c>(&'c self, _: &'c M::Call) -> Option<ClassCall<'c>> {
        (self.watch)(ModelCall::ClassCall);
        None
    }

    fn heap_bytes(&self, state: &M::State) -> usize {
        self.model.heap_bytes(state)
    }

    fn describe_call(&self, call: &M::Call) -> String {
        (self.watch)(ModelCall::Call);
        self.model.describe_call(call)
    }

    fn describe_state(&self, state: &M::State) -> String {
        (self.watch)(ModelCall::State(self.model.heap_bytes(state)));
        self.model.describe_state(state)
    }
}
