//! [`Model`]: a sequential specification, and its interpretation of a history's operations.
//!
//! A history is linearizable if its operations have a total order that respects real time and that
//! the model allows (Herlihy and Wing, "Linearizability: a correctness condition for concurrent
//! objects", TOPLAS 1990).
//!
//! # Intervals are closed
//!
//! An operation takes effect at one instant of `[invocation, completion]`, both ends included.
//!
//! - One operation precedes another only if it completed *strictly before* the other was invoked,
//!   by event order or by timestamp ([`labrys_history::OrderBy`]). Operations of different clients
//!   whose timestamps tie are concurrent, because assuming an order could fail a correct system.
//!   Operations of one client keep their order.
//! - A crashed operation has the interval `[invocation, ∞)` and may also never take effect. An
//!   operation that failed without observing anything has no interval.
//! - The prefix that ends at a completion contains all operations invoked before it. Those still
//!   pending at that point are treated like crashed operations, except that their result is known:
//!   it is the one that they returned later.
//!
//! # Writing a model
//!
//! Outside Labrys, use the simpler trait of `labrys-linearizability` (`sdk/rust`). To implement
//! `Model` itself, define a state, a call with its result, [`Model::step`], and [`Model::meaning`],
//! which turns an operation into a call. Then check histories with [`crate::Linearizable::new`].
//! For a nondeterministic object, use the set of possible states as the state.
//!
//! The optional methods declare properties that the search relies on. A wrong declaration can cause
//! a wrong verdict, so test your model against a brute-force check.

use std::fmt;
use std::hash::Hash;
use std::panic::{AssertUnwindSafe, catch_unwind};

use labrys_history::{Operation, Value};
pub use labrys_search::{Independence, Influence, Mention};
use thiserror::Error;

use crate::types::access::Access;
use crate::types::anomaly::Anomaly;
use crate::types::class::{Class, ClassCall};

/// A model's interpretation of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Meaning<C> {
    /// The call took effect exactly once, between its invocation and its completion.
    Completed(C),
    /// The outcome is unknown: the call takes effect at most once, at any time after its
    /// invocation.
    Crashed(C),
    /// The operation constrains nothing, e.g. a read without a response or a failed write.
    Nothing,
}

impl<C> Meaning<C> {
    /// Returns whether the call certainly took effect, together with the call. Returns `None` for
    /// `Nothing`.
    pub(crate) fn call(self) -> Option<(bool, C)> {
        match self {
            Meaning::Completed(call) => Some((true, call)),
            Meaning::Crashed(call) => Some((false, call)),
            Meaning::Nothing => None,
        }
    }

    /// Converts the call, and keeps whether it took effect.
    pub(crate) fn map<D>(self, convert: impl FnOnce(C) -> D) -> Meaning<D> {
        match self {
            Meaning::Completed(call) => Meaning::Completed(convert(call)),
            Meaning::Crashed(call) => Meaning::Crashed(convert(call)),
            Meaning::Nothing => Meaning::Nothing,
        }
    }
}

/// A sequential specification.
pub trait Model: Send + Sync {
    /// The object's state. Equal states must behave identically. Large states are dropped on a
    /// background thread.
    type State: Clone + Eq + Hash + fmt::Debug + Send + Sync + 'static;
    /// A call with its arguments and its result.
    type Call: Clone + Eq + Hash + fmt::Debug + Sync;

    /// Returns the model's name, as in `--model`.
    fn name(&self) -> &str;

    /// Returns the initial state.
    fn init(&self) -> Self::State;

    /// Returns a copy of the model that is specialized for this history, e.g. with its partitions,
    /// or `None` if the model needs no preparation. Called once per history, before
    /// [`Model::meaning`].
    fn prepared(&self, _operations: &[Operation]) -> Option<Self>
    where
        Self: Sized,
    {
        None
    }

    /// Interprets an operation.
    ///
    /// # Errors
    /// Fails if the function is unknown, or the argument or result has the wrong shape.
    fn meaning(&self, operation: &Operation) -> Result<Meaning<Self::Call>, ModelError>;

    /// Returns the state after `call`, or `None` if the call is illegal in `state`.
    fn step(&self, state: &Self::State, call: &Self::Call) -> Option<Self::State>;

    /// Answers the first of `steps` as [`Model::step`] does, and as many more as is efficient. No
    /// real order may reach their states, so the model may fail: then this returns `None`.
    fn speculate(
        &self,
        steps: &mut dyn Iterator<Item = (&Self::State, &Self::Call)>,
    ) -> Option<Vec<Option<Self::State>>> {
        let (state, call) = steps.next()?;
        catch_unwind(AssertUnwindSafe(|| vec![self.step(state, call)])).ok()
    }

    /// Returns whether a failure in [`Model::speculate`] would put an end to the model. No search
    /// then speculates.
    fn is_fragile(&self) -> bool {
        false
    }

    /// Returns the parts of the arguments and the result of `call`, which guide the search.
    fn mentions(&self, call: &Self::Call) -> Vec<Mention> {
        Mention::all_in(call)
    }

    /// Returns whether a legal sequence stays legal without all calls that mention some values.
    fn independence(&self) -> Independence {
        Independence::Inapplicable
    }

    /// Is told that the history contradicts [`Independence::Declared`], and how. The verdict is
    /// then unknown.
    fn report_false_independence(&self, _reason: &str) {}

    /// Returns `state` with what the legal `call` reveals about its unknown parts, such as a
    /// version, but without the call's effect. `None` means that it reveals nothing.
    fn revealed(&self, _state: &Self::State, _call: &Self::Call) -> Option<Self::State> {
        None
    }

    /// Explains why `call` is illegal in `state`, e.g. `read 3, but the register holds 1`. Called
    /// only if [`Model::step`] returned `None`.
    fn refusal(&self, state: &Self::State, call: &Self::Call) -> String;

    /// Names what went wrong if `call` is illegal in `state`, where its [`ClassCall`] and its
    /// accesses do not tell. Used only for explanations.
    fn anomaly(&self, _state: &Self::State, _call: &Self::Call) -> Option<Anomaly> {
        None
    }

    /// Returns whether `call` changes *no* state in which it is legal, like a read or a failed
    /// compare-and-set. A write of the current value is not pure, because it changes other states.
    /// By default, the call's [`ClassCall`] decides.
    fn is_pure(&self, call: &Self::Call) -> bool {
        self.role(call).is_some_and(ClassCall::is_pure)
    }

    /// Returns whether `call`, which is illegal in `state`, is also illegal in every state that can
    /// be reached from `state` by applying calls of this history, each any number of times. For
    /// example, a grow-only counter never returns to a lower value. The search uses this to prune.
    fn is_unreachable(&self, _state: &Self::State, _call: &Self::Call) -> bool {
        false
    }

    /// Returns what the `crashed` call can mean to a `later` one, or `None` if that is not known.
    /// The search tries a crashed call only where it can matter, and never if nothing observes it.
    fn influence(&self, _crashed: &Self::Call, _later: &Self::Call) -> Option<Influence> {
        None
    }

    /// Returns whether repeating a finite set of calls reaches only finitely many states: true for
    /// a register, false for a counter or a queue.
    fn is_finite(&self) -> bool {
        false
    }

    /// Returns the well-known data type that the model implements, which enables specialized
    /// algorithms.
    fn class(&self) -> Option<Class> {
        None
    }

    /// Returns the meaning of `call` for the model's [`Class`], or `None` if the class has no such
    /// operation.
    fn role<'c>(&'c self, _call: &'c Self::Call) -> Option<ClassCall<'c>> {
        None
    }

    /// Returns what `call` found in single keys, and what it did to them. A model that declares any
    /// access must declare every change of every call.
    fn accesses<'c>(&'c self, _call: &'c Self::Call) -> Vec<Access<'c>> {
        Vec::new()
    }

    /// Returns the value that a key of [`Model::accesses`] holds initially.
    fn initial_value(&self, _key: &Value) -> &Value {
        &Value::Nil
    }

    /// Estimates the heap memory of `state`, excluding memory shared with other states. The memory
    /// limit is only as accurate as this estimate.
    fn heap_bytes(&self, _state: &Self::State) -> usize {
        0
    }

    /// Returns the partition of `operation`. Partitions must be independent, and are checked
    /// separately (locality: Herlihy and Wing 1990, theorem 1).
    fn partition(&self, operation: &Operation) -> Option<Value> {
        operation.key().cloned()
    }

    /// Formats a call for reports, e.g. `write 3` or `read → 1`.
    fn describe_call(&self, call: &Self::Call) -> String;

    /// Formats a state for reports, e.g. `register = 1`.
    fn describe_state(&self, state: &Self::State) -> String;
}

/// An operation that the model cannot interpret. It indicates the wrong model or a malformed
/// history, not a violation.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ModelError {
    /// The model does not support the function.
    #[error("event {event}: the model {model} has no function {f:?}; it supports {known}")]
    UnknownFunction {
        /// Index of the invocation.
        event: u64,
        /// The function.
        f: String,
        /// The model's name.
        model: String,
        /// The supported functions, comma-separated.
        known: String,
    },
    /// An argument or result of the wrong shape.
    #[error("event {event}: `{f}` of the model {model}: expected {expected}, found {found}")]
    WrongShape {
        /// Index of the offending event.
        event: u64,
        /// The function.
        f: String,
        /// The model's name.
        model: String,
        /// A description of the expected shape.
        expected: String,
        /// The actual value, as EDN.
        found: String,
    },
}

/// An error in choosing a model.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ModelChoiceError {
    /// No model has this name.
    #[error("unknown model {name:?}. Use one of {known}")]
    UnknownModel {
        /// The requested name.
        name: String,
        /// The names of all models, comma-separated.
        known: String,
    },
    /// The initial value does not suit the model.
    #[error("the initial value of the model {model}: expected {expected}, found {found}")]
    WrongInitial {
        /// The model's name.
        model: String,
        /// A description of the expected shape.
        expected: String,
        /// The actual value, as EDN.
        found: String,
    },
}

/// Returns the elements of a vector, list or set. Nil is empty.
pub fn elements(value: &Value) -> Option<&[Value]> {
    match value {
        Value::Nil => Some(&[]),
        Value::Vector(elements) | Value::List(elements) | Value::Set(elements) => Some(elements),
        _ => None,
    }
}
