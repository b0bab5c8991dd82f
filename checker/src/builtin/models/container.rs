//! The model behind `queue`, `stack`, `bag` and `priority-queue`. A [`Discipline`] decides which
//! value a removal returns.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `enqueue v` | `ok` | inserts `v`; duplicates are kept |
//! | `enqueue v` | `fail` | no effect |
//! | `enqueue v` | `info` | may insert `v` at any later time |
//! | `dequeue` | `ok v` | removed one occurrence of `v` |
//! | `dequeue` | `ok nil`; `fail` with the error `empty` or `not-found` | the container was empty |
//! | `dequeue` | any other `fail` | no effect |
//! | `dequeue` | `info`, with any value | may remove the next value at any later time |
//!
//! A stack has `push` and `pop`, a bag `add` and `remove`, and a priority queue `insert` and
//! `remove-min`. Nil cannot be inserted. The initial value is a vector, list or set in insertion
//! order, and is empty by default.

use std::fmt;
use std::hash::Hash;

use labrys_history::{Completion, Operation, Value};

use super::{ModelChoiceError, shape};
use crate::builtin::declaration::Declaration;
use crate::builtin::inference::{self, Belief, Open};
use crate::linearizable::Linearizable;
use crate::types::class::{Class, Role};
use crate::types::model::{Meaning, Model, ModelError};

/// The error of a removal from an empty container.
const EMPTY: &str = "empty";

/// A call on a container, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ContainerCall {
    Insert(Value),
    Remove(Value),
    /// A crashed removal with an unknown result.
    RemoveAny,
    Empty,
}

/// The names that a container uses in histories and messages.
#[derive(Debug, PartialEq, Eq)]
pub struct Vocabulary {
    /// The model. Its first function inserts, and its second one removes.
    pub model: &'static Declaration,
    /// The noun for messages, e.g. `priority queue`.
    pub object: &'static str,
    /// The past tense of a removal, e.g. `dequeued`.
    pub removed: &'static str,
    /// The noun for the next value, e.g. `head`; `None` if any value may be next.
    pub next: Option<&'static str>,
}

impl Vocabulary {
    fn meaning(&self, operation: &Operation) -> Result<Meaning<ContainerCall>, ModelError> {
        let (insert, remove) = self.functions();
        if insert.contains(&operation.f()) {
            self.insert_meaning(operation)
        } else if remove.contains(&operation.f()) {
            Ok(remove_meaning(operation))
        } else {
            Err(self.model.unknown_function(operation))
        }
    }

    /// Returns the names for insertion and for removal.
    fn functions(&self) -> (&'static [&'static str], &'static [&'static str]) {
        (self.model.functions[0].names, self.model.functions[1].names)
    }

    fn insert_meaning(&self, operation: &Operation) -> Result<Meaning<ContainerCall>, ModelError> {
        if operation.value().is_nil() {
            return Err(shape::wrong_argument(
                self.model.name,
                operation,
                "a value that is not nil",
            ));
        }
        Ok(shape::of_update(
            operation.completion(),
            ContainerCall::Insert(operation.value().clone()),
        ))
    }

    fn describe_call(&self, call: &ContainerCall) -> String {
        let (insert, remove) = self.functions();
        let insert = insert[0];
        let remove = remove[0];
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

/// The order in which a container returns its values.
pub trait Discipline: Send + Sync + 'static {
    /// The contents.
    type State: Contents;
    /// The names for histories and messages.
    const VOCABULARY: &'static Vocabulary;
    /// The data type, for specialized algorithms.
    const CLASS: Class;
    /// Whether a removal takes an inserted value only after all initial values are gone.
    const INITIAL_GO_FIRST: bool;

    /// Returns whether a removal can return the initial value `value`, if the container also holds
    /// `inserted`, and the greatest value that was removed is `greatest`.
    fn may_remove_initial(inserted: &Self::State, greatest: Option<&Value>, value: &Value) -> bool;

    /// Returns the state without `value`, or `None` if a removal cannot return `value` in `state`.
    fn remove(state: &Self::State, value: &Value) -> Option<Self::State> {
        if state.next() == Some(value) { state.without_next() } else { None }
    }
}

/// The values in a container.
pub trait Contents: Clone + Eq + Hash + fmt::Debug + Default + Send + Sync + 'static {
    /// Returns the contents with `value` inserted.
    fn inserted(&self, value: &Value) -> Self;

    /// Returns the value that the next removal takes, or `None` if the container is empty. For a
    /// bag, this is the least value.
    fn next(&self) -> Option<&Value>;

    /// Returns the contents without [`Contents::next`].
    fn without_next(&self) -> Option<Self>;

    /// Returns the values in display order.
    fn values(&self) -> Vec<&Value>;

    /// Estimates the heap memory that is not shared with other states.
    fn heap_bytes(&self) -> usize;
}

/// The model of a container.
#[derive(Clone, Debug, Default)]
pub struct Container<D: Discipline> {
    initial: D::State,
}

impl<D: Discipline> Container<D> {
    /// Parses `--initial`, which must be a collection without nil.
    pub fn with_initial(initial: &Value) -> Result<Container<D>, ModelChoiceError> {
        match shape::elements(initial) {
            Some(values) if !values.iter().any(Value::is_nil) => {
                let insert = |state: D::State, value| state.inserted(value);
                Ok(Container { initial: values.iter().fold(D::State::default(), insert) })
            }
            _ => Err(shape::wrong_initial(
                D::VOCABULARY.model.name,
                "values, such as [1 2]",
                initial,
            )),
        }
    }
}

impl<D: Discipline> Container<D> {
    /// Returns the checker for a container with any initial values.
    pub(super) fn open(_: &[Operation<'_>]) -> Linearizable {
        let unknown = Belief::Partial((D::State::default(), None));
        inference::open(Container::<D> { initial: D::State::default() }, vec![unknown])
    }
}

/// An initial value that no removal returns is never needed, so this assumes only those that are
/// returned.
impl<D: Discipline> Open for Container<D> {
    /// The inserted values that remain, besides any number of initial ones; and the greatest value
    /// that was removed.
    type Partial = (D::State, Option<Value>);

    fn learn(
        &self,
        partial: &Self::Partial,
        call: &ContainerCall,
    ) -> Vec<Belief<D::State, Self::Partial>> {
        let (inserted, greatest) = partial;
        let removed = match call {
            ContainerCall::Insert(value) => {
                return vec![Belief::Partial((inserted.inserted(value), greatest.clone()))];
            }
            ContainerCall::Empty => {
                return self.step(inserted, call).map(Belief::Exact).into_iter().collect();
            }
            ContainerCall::Remove(value) => Some(value),
            ContainerCall::RemoveAny => inserted.next(),
        };
        let with = |inserted: D::State| {
            Belief::Partial((inserted, greatest.as_ref().max(removed).cloned()))
        };
        let of_initial = match call {
            ContainerCall::Remove(value)
                if D::may_remove_initial(inserted, greatest.as_ref(), value) =>
            {
                Some(with(inserted.clone()))
            }
            ContainerCall::Remove(_)
            | ContainerCall::RemoveAny
            | ContainerCall::Insert(_)
            | ContainerCall::Empty => None,
        };
        match self.step(inserted, call) {
            Some(rest) if D::INITIAL_GO_FIRST => {
                of_initial.into_iter().chain([Belief::Exact(rest)]).collect()
            }
            // Taking the inserted copy is never worse: an initial copy can still be assumed later.
            Some(rest) => vec![with(rest)],
            None => of_initial.into_iter().collect(),
        }
    }
}

impl<D: Discipline> Model for Container<D> {
    type State = D::State;
    type Call = ContainerCall;

    fn name(&self) -> &str {
        D::VOCABULARY.model.name
    }

    fn init(&self) -> D::State {
        self.initial.clone()
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<ContainerCall>, ModelError> {
        D::VOCABULARY.meaning(operation)
    }

    fn step(&self, state: &D::State, call: &ContainerCall) -> Option<D::State> {
        match call {
            ContainerCall::Insert(value) => Some(state.inserted(value)),
            ContainerCall::Remove(value) => D::remove(state, value),
            ContainerCall::RemoveAny => state.without_next(),
            ContainerCall::Empty => state.next().is_none().then(|| state.clone()),
        }
    }

    fn refusal(&self, state: &D::State, call: &ContainerCall) -> String {
        let Vocabulary { object, removed, next: position, .. } = D::VOCABULARY;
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
        D::VOCABULARY.describe_call(call)
    }

    fn describe_state(&self, state: &D::State) -> String {
        format!("{} = {}", D::VOCABULARY.object, shape::format_list(state.values()))
    }
}
