//! The built-in models. To add one, write a file with its tests and add a row to [`MODELS`].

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

use std::collections::BTreeMap;

use labrys_history::{Operation, Value};

pub use accounts::Accounts;
pub(crate) use accounts::{account, balances, without_balance};
pub(crate) use container::ContainerCall;
pub use counter::Counter;
pub(crate) use counter::CounterCall;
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
pub(crate) use shape::{is_field, unknown_function, wrong_argument, wrong_initial, wrong_result};
pub use versioned_register::VersionedRegister;

use crate::linearizable::Linearizable;
pub use crate::model::ModelChoiceError;
use crate::model::ModelError;
pub(crate) use crate::model::elements;

/// A row of [`MODELS`].
#[derive(Debug)]
pub struct ModelEntry {
    /// The name on the command line.
    pub name: &'static str,
    /// One line for `--help`.
    pub description: &'static str,
    /// If one of these models also fits a history, detection chooses it over this one, because it has fewer functions or is
    /// stricter.
    yields_to: &'static [&'static str],
    /// Builds the checker from the initial value, which is nil if none was given.
    make: fn(Value) -> Result<Linearizable, ModelChoiceError>,
}

/// All models, sorted by name.
pub static MODELS: &[ModelEntry] = &[
    ModelEntry {
        name: Accounts::NAME,
        description: "balances: transfer {:from a, :to b, :amount n}, read; --initial BALANCES (default: taken from the first read)",
        yields_to: &["register"],
        make: |initial| Accounts::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "bag",
        description: "a multiset: add, remove; --initial VALUES (default: [])",
        yields_to: &["queue"],
        make: |initial| Bag::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "cas-register",
        description: "one value: read, write, cas [expected new]; --initial VALUE (default: nil)",
        yields_to: &["register"],
        make: |initial| Ok(Linearizable::new(Register::with_cas(initial))),
    },
    ModelEntry {
        name: "counter",
        description: "a number: add, read, add-and-get; --initial NUMBER (default: 0)",
        yields_to: &["register"],
        make: |initial| Counter::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "fenced-lock",
        description: "acquire, which returns an increasing fencing token, and release; --initial TOKEN (default: 0)",
        yields_to: &[],
        make: |initial| Lock::fenced_lock(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: FencedRegister::NAME,
        description: "one value that only the latest holder of a lock may write: acquire, write-if-held, release, read; \
                      --initial VALUE (default: nil)",
        yields_to: &["fenced-lock", "register"],
        make: |initial| Ok(Linearizable::new(FencedRegister::new(initial))),
    },
    ModelEntry {
        name: "kv",
        description: "keys with values: get, put, append, cas, delete, txn; --initial MAP, or the VALUE of every key (default: nil)",
        yields_to: &["cas-register", "register"],
        make: |initial| Ok(Linearizable::new(Map::new(&initial))),
    },
    ModelEntry {
        name: "lease",
        description: "a key attached to a lease: grant, put, keep-alive, revoke, read; also checks TTLs",
        yields_to: &["register"],
        make: |initial| Lease::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "list",
        description: "append, read; --initial ELEMENTS (default: [])",
        yields_to: &["register"],
        make: |initial| List::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "log",
        description: "records with offsets: send, poll; --initial RECORDS (default: [])",
        yields_to: &[],
        make: |initial| Log::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "multi-register",
        description: "the same as kv, for transactions: txn [[f key value] …]; --initial MAP, or the VALUE of every key (default: nil)",
        yields_to: &["kv"],
        make: |initial| Ok(Linearizable::new(Map::multi_register(&initial))),
    },
    ModelEntry {
        name: "mutex",
        description: "acquire, release, by any process; --initial free or held (default: free)",
        yields_to: &["fenced-lock"],
        make: |initial| Lock::mutex(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: OrderedMap::NAME,
        description: "sorted keys: get, list and delete with `prefix` or `range_end`, put, batch; --initial MAP (default: {})",
        yields_to: &["kv", "cas-register", "register"],
        make: |initial| OrderedMap::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "priority-queue",
        description: "least value out first: insert, remove-min; --initial VALUES (default: [])",
        yields_to: &["queue"],
        make: |initial| PriorityQueue::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "queue",
        description: "first in, first out: enqueue, dequeue; --initial VALUES (default: [])",
        yields_to: &[],
        make: |initial| Queue::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "reentrant-mutex",
        description: "acquire, release, by the holder; --initial {:limit N} (default: no limit)",
        yields_to: &["mutex", "fenced-lock"],
        make: |initial| Lock::reentrant_mutex(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "register",
        description: "one value: read, write; --initial VALUE (default: nil)",
        yields_to: &[],
        make: |initial| Ok(Linearizable::new(Register::new(initial))),
    },
    ModelEntry {
        name: "semaphore",
        description: "acquire, release of N permits; --initial PERMITS (default: 1)",
        yields_to: &["mutex", "fenced-lock"],
        make: |initial| Lock::semaphore(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "session-register",
        description: "linearizable writes, and monotonic reads per process: read, write, cas; --initial VALUE (default: nil)",
        yields_to: &["cas-register", "register"],
        make: |initial| Ok(Linearizable::new(SessionRegister::new(initial))),
    },
    ModelEntry {
        name: "set",
        description: "members: add, remove, contains, read; --initial MEMBERS (default: #{})",
        yields_to: &["register"],
        make: |initial| Set::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: "stack",
        description: "last in, first out: push, pop; --initial VALUES (default: [])",
        yields_to: &["queue"],
        make: |initial| Stack::with_initial(&initial).map(Linearizable::new),
    },
    ModelEntry {
        name: VersionedRegister::NAME,
        description: "get, put, cas, delete with conditions on `version`, `etag` or `revision`; --initial VALUE (default: nil)",
        yields_to: &["kv", "cas-register", "register"],
        make: |initial| Ok(Linearizable::new(VersionedRegister::new(&initial))),
    },
];

/// Function names that are common for both queues and stacks.
const PUSH_AND_POP: [&str; 2] = ["pop", "push"];

/// The number of operations per function that detection samples.
const SAMPLED: usize = 1_000;

/// Detects the model of a history. Returns the history's functions and the model's name. The name is that of the `bank` checker
/// if `accounts` fits but has too many indeterminate transfers to search.
///
/// # Errors
/// Fails unless exactly one model fits.
pub fn meant_by(operations: &[Operation]) -> Result<(Vec<String>, &'static str), ModelChoiceError> {
    let mut samples: BTreeMap<&str, Vec<Operation>> = BTreeMap::new();
    for operation in operations {
        let sample = samples.entry(operation.f()).or_default();
        if sample.len() < SAMPLED {
            sample.push(*operation);
        }
    }
    let functions: Vec<String> = samples.keys().map(|&f| f.to_owned()).collect();
    if functions.iter().all(|f| PUSH_AND_POP.contains(&&**f)) && !functions.is_empty() {
        return Err(ModelChoiceError::SeveralMatch { functions, models: vec!["queue", "stack"] });
    }
    let sampled: Vec<Operation> = samples.into_values().flatten().collect();
    let knows =
        |entry: &&ModelEntry| (entry.make)(Value::Nil).is_ok_and(|model| model.knows(&sampled).is_ok());
    let fitting: Vec<&ModelEntry> = MODELS.iter().filter(knows).collect();
    let names: Vec<&'static str> = fitting.iter().map(|entry| entry.name).collect();
    let is_preferred = |entry: &&&ModelEntry| !entry.yields_to.iter().any(|other| names.contains(other));
    let models: Vec<&'static str> = fitting.iter().filter(is_preferred).map(|entry| entry.name).collect();
    match models.as_slice() {
        [] => {
            let nearly = MODELS.iter().find_map(|entry| shape_error(entry, &sampled)).map(Box::new);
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

/// If the model of `entry` supports every function in `operations` but rejects an argument or result, returns that error.
/// `operations` must be grouped by function.
fn shape_error(entry: &ModelEntry, operations: &[Operation]) -> Option<ModelError> {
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

/// Returns the linearizability checker for the model `name`. The initial value defaults to nil.
///
/// # Errors
/// Fails if the model is unknown or the initial value does not suit it.
pub fn find(name: &str, initial: Option<Value>) -> Result<Linearizable, ModelChoiceError> {
    match MODELS.iter().find(|entry| entry.name == name) {
        Some(entry) => (entry.make)(initial.unwrap_or_default()),
        None => Err(ModelChoiceError::UnknownModel { name: name.to_owned(), known: known_names() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Context;

    #[test]
    fn the_table_is_sorted_and_each_row_builds_the_named_model() {
        assert!(MODELS.is_sorted_by(|a, b| a.name < b.name));
        for entry in MODELS {
            let verdict = find(entry.name, None).unwrap().check_operations(&[], &Context::default()).unwrap();
            assert_eq!(verdict.statistics["model"], entry.name);
        }
    }
}
