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

use labrys_history::{Operation, Value};

use super::{ModelChoiceError, shape};
use crate::builtin::declaration::Declaration;
use crate::builtin::inference::{self, Belief};
use crate::linearizable::Linearizable;
use crate::types::class::{Class, ClassCall};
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
        let [inserts, removes] = self.functions().map(|names| names.contains(&operation.f()));
        match operation.value() {
            Value::Nil if inserts => {
                Err(self.model.wrong_argument(operation, "a value that is not nil"))
            }
            value if inserts => {
                Ok(shape::of_update(operation, ContainerCall::Insert(value.clone())))
            }
            _ if removes => Ok(remove_meaning(operation)),
            _ => Err(self.model.unknown_function(operation)),
        }
    }

    /// Returns the names for insertion and for removal.
    fn functions(&self) -> [&'static [&'static str]; 2] {
        [self.model.functions[0].names, self.model.functions[1].names]
    }

    fn describe_call(&self, call: &ContainerCall) -> String {
        let [insert, remove] = self.functions().map(|names| names[0]);
        match call {
            ContainerCall::Insert(value) => format!("{insert} {value}"),
            ContainerCall::Remove(value) => format!("{remove} → {value}"),
            ContainerCall::RemoveAny => format!("{remove} → unknown"),
            ContainerCall::Empty => format!("{remove} → empty"),
        }
    }
}

fn remove_meaning(operation: &Operation) -> Meaning<ContainerCall> {
    if shape::failed_with(operation, EMPTY) || shape::failed_with(operation, shape::NOT_FOUND) {
        return Meaning::Completed(ContainerCall::Empty);
    }
    let call = match operation.result() {
        Some(Value::Nil) => ContainerCall::Empty,
        Some(value) => ContainerCall::Remove(value.clone()),
        None => ContainerCall::RemoveAny,
    };
    shape::of_update(operation, call)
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
            _ => Err(D::VOCABULARY.model.wrong_initial("values, such as [1 2]", initial)),
        }
    }

    /// Returns the checker for a container with any initial values.
    pub(super) fn open(_: &[Operation<'_>]) -> Linearizable {
        let empty = Container::<D> { initial: D::State::default() };
        inference::open(empty, (D::State::default(), None), learn::<D>)
    }
}

/// The inserted values that remain, besides any number of initial ones; and the greatest value that
/// was removed.
type Partial<S> = (S, Option<Value>);

/// An initial value that no removal returns is never needed, so this assumes only those that are
/// returned.
fn learn<D: Discipline>(
    (inserted, greatest): &Partial<D::State>,
    call: &ContainerCall,
) -> Vec<Belief<D::State, Partial<D::State>>> {
    let (removed, rest, may_be_initial) = match call {
        ContainerCall::Insert(value) => {
            return vec![Belief::Partial((inserted.inserted(value), greatest.clone()))];
        }
        ContainerCall::Empty if inserted.next().is_some() => return Vec::new(),
        ContainerCall::Empty => return vec![Belief::Exact(inserted.clone())],
        ContainerCall::Remove(value) => {
            let may_be_initial = D::may_remove_initial(inserted, greatest.as_ref(), value);
            (Some(value), D::remove(inserted, value), may_be_initial)
        }
        ContainerCall::RemoveAny => (inserted.next(), inserted.without_next(), false),
    };
    let with =
        |inserted: D::State| Belief::Partial((inserted, greatest.as_ref().max(removed).cloned()));
    let of_initial = may_be_initial.then(|| with(inserted.clone()));
    match rest {
        Some(rest) if D::INITIAL_GO_FIRST => {
            of_initial.into_iter().chain([Belief::Exact(rest)]).collect()
        }
        // Taking the inserted copy is never worse: an initial copy can still be assumed later.
        Some(rest) => vec![with(rest)],
        None => of_initial.into_iter().collect(),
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

    fn role<'c>(&self, call: &'c ContainerCall) -> Option<ClassCall<'c>> {
        Some(match call {
            ContainerCall::Insert(value) => ClassCall::Insert(value),
            ContainerCall::Remove(value) => ClassCall::Remove(value),
            ContainerCall::RemoveAny => ClassCall::RemoveAny,
            ContainerCall::Empty => ClassCall::Empty,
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
