//! The table of models by name. A new model is a new file, with its tests at the end, and a line of [`MODELS`].

mod accounts;
mod container;
mod counter;
mod disciplines;
mod fenced_register;
pub(crate) mod lease;
mod list;
mod locks;
mod log;
mod map;
mod ordered_map;
mod register;
mod session_register;
mod set;
mod shape;
#[cfg(test)]
mod testing;
mod versioned_register;

use labrys_history::{Operation, Value};
use thiserror::Error;

pub use accounts::Accounts;
pub(crate) use accounts::{account, balances, without_balance};
pub(crate) use container::ContainerCall;
pub use counter::Counter;
pub use disciplines::{Bag, PriorityQueue, Queue, Stack};
pub use fenced_register::FencedRegister;
pub use lease::Lease;
pub use list::List;
use locks::Lock;
pub use log::Log;
pub use map::Map;
pub(crate) use map::MapStep;
pub use ordered_map::OrderedMap;
pub use register::{PRECONDITION_FAILED, Register, RegisterCall};
pub use session_register::SessionRegister;
pub use set::Set;
pub(crate) use shape::{elements, unknown_function, wrong_argument, wrong_initial, wrong_result};
pub use versioned_register::VersionedRegister;

use crate::linearizable::Linearizable;
use crate::model::ModelError;
use crate::statistics::functions;

/// A line of the table of models.
#[derive(Debug)]
pub struct ModelEntry {
    /// The name on the command line.
    pub name: &'static str,
    /// One line for `--help`.
    pub description: &'static str,
    /// Models that a history means rather than this one if it fits them too: they know less, or say more about the same operations.
    yields_to: &'static [&'static str],
    /// Makes it with the initial value given, or nil.
    make: fn(Value) -> Result<Linearizable, ModelChoiceError>,
}

/// All models, by name.
pub static MODELS: &[ModelEntry] = &[
    ModelEntry {
        name: Accounts::NAME,
        description: "balances: transfer {:from a, :to b, :amount n}, read of all; --initial BALANCES (those that are read first)",
        yields_to: &["register"],
        make: |initial| Accounts::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "bag",
        description: "values in no order: add, remove; --initial VALUES ([])",
        yields_to: &["queue"],
        make: |initial| Bag::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "cas-register",
        description: "one value: read, write, cas [expected new]; --initial VALUE (nil)",
        yields_to: &["register"],
        make: |initial| Ok(Linearizable::new(Register::with_cas(initial))),
    },
    ModelEntry {
        name: "counter",
        description: "a number: add, read, add-and-get; --initial NUMBER (0)",
        yields_to: &["register"],
        make: |initial| Counter::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "fenced-lock",
        description: "acquire, which returns a token greater than all before, and release; --initial TOKEN (0)",
        yields_to: &[],
        make: |initial| Lock::fenced_lock(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: FencedRegister::NAME,
        description: "one value that only the latest holder of a lock may write: acquire, write-if-held, release, read; --initial VALUE (nil)",
        yields_to: &["fenced-lock", "register"],
        make: |initial| Ok(Linearizable::new(FencedRegister::new(initial))),
    },
    ModelEntry {
        name: "kv",
        description: "keys with values: get, put, append, cas, delete, txn; --initial MAP, or the VALUE of every key (nil)",
        yields_to: &["cas-register", "register"],
        make: |initial| Ok(Linearizable::new(Map::new(&initial))),
    },
    ModelEntry {
        name: "lease",
        description: "a key that lasts as long as its lease: grant, put, keep-alive, revoke, read, and how long each lasted",
        yields_to: &["register"],
        make: |initial| Lease::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "list",
        description: "append, read; --initial ELEMENTS ([])",
        yields_to: &["register"],
        make: |initial| List::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "log",
        description: "records with offsets: send, poll; --initial RECORDS ([])",
        yields_to: &[],
        make: |initial| Log::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "multi-register",
        description: "the same as kv, for transactions: txn [[f key value] …]; --initial MAP, or the VALUE of every key (nil)",
        yields_to: &["kv"],
        make: |initial| Ok(Linearizable::new(Map::multi_register(&initial))),
    },
    ModelEntry {
        name: "mutex",
        description: "acquire, release, by any process; --initial free or held (free)",
        yields_to: &["fenced-lock"],
        make: |initial| Lock::mutex(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: OrderedMap::NAME,
        description: "sorted keys: get, list and delete with `prefix` or `range_end`, put, batch; --initial MAP ({})",
        yields_to: &["kv", "cas-register", "register"],
        make: |initial| OrderedMap::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "priority-queue",
        description: "least value out first: insert, remove-min; --initial VALUES ([])",
        yields_to: &["queue"],
        make: |initial| PriorityQueue::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "queue",
        description: "first in, first out: enqueue, dequeue; --initial VALUES ([])",
        yields_to: &[],
        make: |initial| Queue::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "reentrant-mutex",
        description: "acquire, release, by the holder; --initial {:limit N} (no limit)",
        yields_to: &["mutex", "fenced-lock"],
        make: |initial| Lock::reentrant_mutex(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "register",
        description: "one value: read, write; --initial VALUE (nil)",
        yields_to: &[],
        make: |initial| Ok(Linearizable::new(Register::new(initial))),
    },
    ModelEntry {
        name: "semaphore",
        description: "acquire, release so many; --initial PERMITS (1)",
        yields_to: &["mutex", "fenced-lock"],
        make: |initial| Lock::semaphore(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "session-register",
        description: "reads may be stale, but not go back within a process: read, write, cas; --initial VALUE (nil)",
        yields_to: &["cas-register", "register"],
        make: |initial| Ok(Linearizable::new(SessionRegister::new(initial))),
    },
    ModelEntry {
        name: "set",
        description: "members: add, remove, contains, read; --initial MEMBERS (#{})",
        yields_to: &["register"],
        make: |initial| Set::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "stack",
        description: "last in, first out: push, pop; --initial VALUES ([])",
        yields_to: &["queue"],
        make: |initial| Stack::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: VersionedRegister::NAME,
        description: "get, put, cas, delete with conditions on `version`, `etag` or `revision`; --initial VALUE (nil)",
        yields_to: &["kv", "cas-register", "register"],
        make: |initial| Ok(Linearizable::new(VersionedRegister::new(&initial))),
    },
];

/// There is no such model, or not one alone.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ModelChoiceError {
    /// None of that name.
    #[error("unknown model {name:?}. Use one of {}", known_names())]
    UnknownModel {
        /// The name that was asked for.
        name: String,
    },
    /// None with that initial value.
    #[error("the initial value of the model {model}: expected {expected}, found {found}")]
    WrongInitial {
        /// The name that was asked for.
        model: String,
        /// What the model wants, for a person.
        expected: String,
        /// What is there, as EDN.
        found: String,
    },
    /// None knows what a history does.
    #[error("{}", nearly.as_ref().map_or_else(|| format!("no model knows all of {}", functions.join(", ")), ToString::to_string))]
    NoneMatches {
        /// The functions of the history.
        functions: Vec<String>,
        /// What keeps a model from reading it that has all these functions.
        nearly: Option<Box<ModelError>>,
    },
    /// A history may mean one or the other.
    #[error("{} may be operations on {}", functions.join(" and "), models.join(" or "))]
    SeveralMatch {
        /// The functions of the history.
        functions: Vec<String>,
        /// The names of the models.
        models: Vec<&'static str>,
    },
}

/// Functions that programs have for queues as well as for stacks.
const PUSH_AND_POP: [&str; 2] = ["pop", "push"];

/// So many operations of each function are looked at to find a model.
const SAMPLED: usize = 1_000;

/// The functions of a history, and the one model that its operations mean.
///
/// # Errors
/// If there is none, or more than one.
pub fn meant_by(operations: &[Operation]) -> Result<(Vec<String>, &'static str), ModelChoiceError> {
    let by_function = functions(operations, SAMPLED);
    let functions: Vec<String> = by_function.iter().map(|function| function.name.to_owned()).collect();
    if functions.iter().all(|f| PUSH_AND_POP.contains(&&**f)) && !functions.is_empty() {
        return Err(ModelChoiceError::SeveralMatch { functions, models: vec!["queue", "stack"] });
    }
    let sampled: Vec<Operation> = by_function.into_iter().flat_map(|function| function.first).collect();
    let knows =
        |entry: &&ModelEntry| (entry.make)(Value::Nil).is_ok_and(|model| model.knows(&sampled).is_ok());
    let fitting: Vec<&ModelEntry> = MODELS.iter().filter(knows).collect();
    let names: Vec<&'static str> = fitting.iter().map(|entry| entry.name).collect();
    let is_meant = |entry: &&&ModelEntry| !entry.yields_to.iter().any(|other| names.contains(other));
    let models: Vec<&'static str> = fitting.iter().filter(is_meant).map(|entry| entry.name).collect();
    match models.as_slice() {
        [] => {
            let nearly = MODELS.iter().find_map(|entry| obstacle(entry, &sampled)).map(Box::new);
            Err(ModelChoiceError::NoneMatches { functions, nearly })
        }
        ["fenced-lock"] if locks::may_have_permits(operations) => {
            Err(ModelChoiceError::SeveralMatch { functions, models: vec!["mutex", "semaphore"] })
        }
        ["fenced-lock"] if locks::is_plain(operations) => Ok((functions, "mutex")),
        ["accounts"] if accounts::has_many_unknown(operations) => Ok((functions, "bank")),
        [model] => Ok((functions, model)),
        _ => Err(ModelChoiceError::SeveralMatch { functions, models }),
    }
}

/// What keeps a model from reading operations all of whose functions it knows. Those of a function stand together.
fn obstacle(entry: &ModelEntry, operations: &[Operation]) -> Option<ModelError> {
    let model = (entry.make)(Value::Nil).ok()?;
    let is_unknown = |of_function: &[Operation]| {
        matches!(model.knows(&of_function[..1]), Err(ModelError::UnknownFunction { .. }))
    };
    if operations.chunk_by(|a, b| a.f() == b.f()).any(is_unknown) {
        return None;
    }
    model.knows(operations).err()
}

fn known_names() -> String {
    MODELS.iter().map(|entry| entry.name).collect::<Vec<_>>().join(", ")
}

/// The checker of linearizability by the model called `name`, with the initial value given or nil.
///
/// # Errors
/// If there is none of that name, or not with that initial value.
pub fn find(name: &str, initial: Option<Value>) -> Result<Linearizable, ModelChoiceError> {
    match MODELS.iter().find(|entry| entry.name == name) {
        Some(entry) => (entry.make)(initial.unwrap_or_default()),
        None => Err(ModelChoiceError::UnknownModel { name: name.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Context;

    #[test]
    fn the_table_is_in_order_of_names_and_each_line_makes_the_model_that_it_names() {
        assert!(MODELS.is_sorted_by(|a, b| a.name < b.name));
        for entry in MODELS {
            let verdict = find(entry.name, None).unwrap().check_operations(&[], &Context::default()).unwrap();
            assert_eq!(verdict.statistics["model"], entry.name);
        }
    }
}
