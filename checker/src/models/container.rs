//! What `queue`, `stack`, `bag` and `priority-queue` have in common: values are put in, and come out again.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `enqueue v` | `ok` | `v` is in it from then on, once more if it was already |
//! | `enqueue v` | `fail` | nothing: it did not happen |
//! | `enqueue v` | `info` | `v` may be in it from some later time on |
//! | `dequeue` | `ok v` | `v` came out, and is in it once less |
//! | `dequeue` | `ok nil`; `fail` with the error `empty` or `not-found` | nothing was in it |
//! | `dequeue` | `fail` otherwise | nothing: it did not happen |
//! | `dequeue` | `info`, whatever it carries | at some later time what was next may have come out, and nobody saw it |
//!
//! Other names for the two: `push` and `pop` of a stack, `add` and `remove` of a bag, `insert` and `remove-min` of a priority queue.
//! Nil cannot be put in. The initial values are a vector, list or set of values (in the order in which they were put in); none
//! unless given. Which value comes out is the [`Discipline`].

use std::fmt;
use std::hash::Hash;

use labrys_history::{Completion, Operation, Value};

use super::{ModelChoiceError, shape};
use crate::class::{Class, Role};
use crate::model::{Meaning, Model, ModelError};

/// The error of a removal that found nothing (string, keyword or symbol).
const EMPTY: &str = "empty";

/// A call on a container, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ContainerCall {
    Insert(Value),
    Remove(Value),
    /// Something came out, and nobody knows what. Only crashed calls are this, which a search may leave out.
    RemoveAny,
    Empty,
}

/// The words that a container is spoken of with.
#[derive(Debug, PartialEq, Eq)]
pub struct Words {
    pub name: &'static str,
    /// The object: `priority queue`.
    pub object: &'static str,
    /// The names of putting in, the usual one first.
    pub insert: &'static [&'static str],
    /// The names of taking out, the usual one first.
    pub remove: &'static [&'static str],
    /// That something was taken out: `dequeued`.
    pub removed: &'static str,
    /// What the value that comes out next is: `head`; none if any may.
    pub next: Option<&'static str>,
}

/// What a container's names decide, and nothing else of it.
impl Words {
    fn meaning(&self, operation: &Operation) -> Result<Meaning<ContainerCall>, ModelError> {
        let f = operation.f();
        if self.insert.contains(&f) {
            self.insert_meaning(operation)
        } else if self.remove.contains(&f) {
            Ok(remove_meaning(operation))
        } else {
            let known = format!("{}, {}", self.insert.join(", "), self.remove.join(", "));
            Err(shape::unknown_function(self.name, operation, &known))
        }
    }

    fn insert_meaning(&self, operation: &Operation) -> Result<Meaning<ContainerCall>, ModelError> {
        if operation.value().is_nil() {
            return Err(shape::wrong_argument(self.name, operation, "a value that is not nil"));
        }
        Ok(shape::of_update(operation.completion(), ContainerCall::Insert(operation.value().clone())))
    }

    fn describe_call(&self, call: &ContainerCall) -> String {
        let (insert, remove) = (self.insert[0], self.remove[0]);
        match call {
            ContainerCall::Insert(value) => format!("{insert} {value}"),
            ContainerCall::Remove(value) => format!("{remove} → {value}"),
            ContainerCall::RemoveAny => format!("{remove} → unknown"),
            ContainerCall::Empty => format!("{remove} → empty"),
        }
    }
}

fn remove_meaning(operation: &Operation) -> Meaning<ContainerCall> {
    match operation.completion() {
        Completion::Ok { value: Value::Nil, .. } => Meaning::Completed(ContainerCall::Empty),
        Completion::Ok { value, .. } => Meaning::Completed(ContainerCall::Remove(value.clone())),
        Completion::Fail { error, .. }
            if shape::is_text(error, EMPTY) || shape::is_text(error, shape::NOT_FOUND) =>
        {
            Meaning::Completed(ContainerCall::Empty)
        }
        Completion::Fail { .. } => Meaning::Nothing,
        Completion::Info { .. } => Meaning::Crashed(ContainerCall::RemoveAny),
    }
}

/// Which value comes out of a container.
pub trait Discipline: Send + Sync + 'static {
    /// What is in it.
    type State: Contents;
    /// How to speak of it.
    const WORDS: &'static Words;
    /// Its kind.
    const CLASS: Class;

    /// With `value` taken out, if it can be what comes out.
    fn remove(state: &Self::State, value: &Value) -> Option<Self::State> {
        if state.next() == Some(value) { state.without_next() } else { None }
    }
}

/// The values in a container.
pub trait Contents: Clone + Eq + Hash + fmt::Debug + Default + Send + Sync + 'static {
    /// With `value` in it once more.
    fn and(&self, value: &Value) -> Self;

    /// What comes out next, or, where any value may, one of them; `None` of an empty one.
    fn next(&self) -> Option<&Value>;

    /// Without that.
    fn without_next(&self) -> Option<Self>;

    /// The values, in an order that says something.
    fn values(&self) -> Vec<&Value>;

    /// About how many bytes this has for itself.
    fn heap_bytes(&self) -> usize;
}

/// The model of a container.
#[derive(Clone, Debug, Default)]
pub struct Container<D: Discipline> {
    initial: D::State,
}

impl<D: Discipline> Container<D> {
    /// A container with the initial values of the command line; an error if they are no collection, or one with nil.
    pub fn with_initial(initial: &Value) -> Result<Container<D>, ModelChoiceError> {
        match shape::elements(initial) {
            Some(values) if !values.iter().any(Value::is_nil) => {
                let put_in = |state: D::State, value| state.and(value);
                Ok(Container { initial: values.iter().fold(D::State::default(), put_in) })
            }
            _ => Err(shape::wrong_initial(D::WORDS.name, "values, such as [1 2]", initial)),
        }
    }
}

impl<D: Discipline> Model for Container<D> {
    type State = D::State;
    type Call = ContainerCall;

    fn name(&self) -> &str {
        D::WORDS.name
    }

    fn init(&self) -> D::State {
        self.initial.clone()
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<ContainerCall>, ModelError> {
        D::WORDS.meaning(operation)
    }

    fn step(&self, state: &D::State, call: &ContainerCall) -> Option<D::State> {
        match call {
            ContainerCall::Insert(value) => Some(state.and(value)),
            ContainerCall::Remove(value) => D::remove(state, value),
            ContainerCall::RemoveAny => state.without_next(),
            ContainerCall::Empty => state.next().is_none().then(|| state.clone()),
        }
    }

    fn refusal(&self, state: &D::State, call: &ContainerCall) -> String {
        let Words { object, removed, next: position, .. } = D::WORDS;
        match (call, state.next(), position) {
            (ContainerCall::Remove(value), Some(next), Some(position)) => {
                format!("{removed} {value}, but the {object}'s {position} is {next}")
            }
            (ContainerCall::Remove(value), Some(_), None) => {
                format!("{removed} {value}, but it is not in the {object}")
            }
            (ContainerCall::Remove(value), None, _) => {
                format!("{removed} {value}, but the {object} is empty")
            }
            (ContainerCall::Empty, Some(next), Some(position)) => {
                format!("found the {object} empty, but its {position} is {next}")
            }
            (ContainerCall::Empty, Some(next), None) => {
                format!("found the {object} empty, but {next} is in it")
            }
            _ => format!("{removed} something, but the {object} is empty"),
        }
    }

    fn class(&self) -> Option<Class> {
        self.initial.next().is_none().then_some(D::CLASS)
    }

    fn role<'c>(&self, call: &'c ContainerCall) -> Option<Role<'c>> {
        Some(match call {
            ContainerCall::Insert(value) => Role::Insert(value),
            ContainerCall::Remove(value) => Role::Remove(value),
            ContainerCall::RemoveAny => Role::RemoveAny,
            ContainerCall::Empty => Role::Empty,
        })
    }

    fn heap_bytes(&self, state: &D::State) -> usize {
        state.heap_bytes()
    }

    fn describe_call(&self, call: &ContainerCall) -> String {
        D::WORDS.describe_call(call)
    }

    fn describe_state(&self, state: &D::State) -> String {
        format!("{} = {}", D::WORDS.object, shape::list_in_words(state.values()))
    }
}
