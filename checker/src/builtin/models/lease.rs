//! A key that lives as long as the lease it is attached to.
//!
//! The meaning of each operation and its completion:
//!
//! - `grant ttl` → `ok [lease ttl]`: creates a lease with a new ID.
//! - `grant ttl` → `info`: may create a lease at any later time, with any new ID: some systems let
//!   the client choose it.
//! - `put [lease value]` → `ok`: the lease was live; the key holds the value until the lease ends.
//! - `put [lease value]` → `info`: may take effect at any later time while the lease is live.
//! - `keep-alive lease` → `ok`: the lease was live.
//! - `keep-alive lease` → `info`: ignored.
//! - `revoke lease` → `ok`: the lease was live, and ends.
//! - `revoke lease` → `info`: may take effect at any later time.
//! - `put`, `keep-alive`, `revoke` → `fail` with the error `lease-unknown`: the lease was not live.
//! - `read` → `ok v`: the key held `v`; nil if it did not exist.
//! - Any operation → any other `fail`: no effect.
//!
//! Values cannot be nil. Initially there are no leases, unless the initial state is unknown.
//! `write` means `put`, which the reader renames in a history with only `put` and `read`.
//!
//! A lease may expire at any moment, which deletes its key. A sequential specification has no
//! notion of time, so a separate checker, [`super::LeaseTtl`], detects leases that expire too
//! early. This model checks that expired leases and deleted keys never return, and that reads
//! return only written values.
//!
//! # Expiry needs no search
//!
//! The model expires a lease at the first call that observes its absence: a read that returns nil
//! while the key is attached to that lease, or an operation that fails with `lease-unknown`. (A
//! grant observes nothing, since IDs are never reused.) To see that this loses no legal order, take
//! one that includes the actual expiries. No call between an expiry and its first observation
//! depends on that lease: a call that needs it would be illegal, and a crashed put can be dropped.
//! So the expiry can move to just before the observation. Conversely, every order that the model
//! allows is legal, because a lease may expire at any moment.

use std::collections::{BTreeMap, BTreeSet};

use labrys_history::{Operation, Value};

use super::lease_ttl::LeaseTtl;
use super::register::REGISTER;
use super::{ModelChoiceError, shape};
use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Levels, Mode,
    Property, Texts, Time,
};
use crate::builtin::inference;
use crate::linearizable::Linearizable;
use crate::types::model::{Meaning, Model, ModelError};

pub(crate) static LEASE: Declaration = Declaration {
    name: "lease",
    description: "a key attached to a lease: grant, put, keep-alive, revoke, read; \
                  also checks TTLs",
    functions: &[
        Function::call(&["grant"]),
        Function::update(&["put", "write"]),
        Function::update(&["keep-alive"]).with_mode(Mode::Conditional),
        Function::update(&["revoke"]).with_mode(Mode::Conditional),
        Function::query(&["read"]),
    ],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::None,
    inference: Inference::by_search(open_lease),
    time: Time::Durations(|| Box::new(LeaseTtl)),
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[&REGISTER] },
    property: Property::Linearizable {
        start: |initial| Lease::with_initial(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    not_checked: &[],
};

/// The error of an operation on a lease that is not live.
pub(super) const LEASE_UNKNOWN: &str = "lease-unknown";

/// Stands for the lease of a value that the key held before the history began.
const EARLIER_LEASE: i64 = i64::MIN;

/// A call on the leases or the key, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LeaseCall {
    Grant(i64),
    /// A grant that has not returned its ID.
    GrantUnnamed,
    /// The lease and the value.
    Put(i64, Value),
    KeepAlive(i64),
    Revoke(i64),
    Unknown(i64),
    /// The value that was read; `None` if the key did not exist.
    Read(Option<Value>),
}

/// The state of the model `lease`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Leased {
    /// All granted leases, sorted by ID, each with whether it is live, i.e. not yet observed to
    /// have ended.
    pub leases: Vec<(i64, bool)>,
    /// The key's value and lease; `None` if the key does not exist.
    pub key: Option<(Value, i64)>,
    /// The leases that may date from before the history, and that no call has named yet.
    pub earlier: BTreeSet<i64>,
    /// The number of leases from [`LeaseCall::GrantUnnamed`] that no call has named yet.
    pub unnamed: usize,
}

impl Leased {
    /// Returns the position of a lease, or its insertion point.
    fn position(&self, lease: i64) -> Result<usize, usize> {
        self.leases.binary_search_by_key(&lease, |&(lease, _)| lease)
    }

    /// Returns the state once `lease` is known to be live, or `None` if it cannot be.
    fn with_live(&self, lease: i64) -> Option<Leased> {
        let position = match self.position(lease) {
            Ok(position) => return self.leases[position].1.then(|| self.clone()),
            Err(position) => position,
        };
        let mut after = self.clone();
        if !after.earlier.remove(&lease) {
            after.unnamed = after.unnamed.checked_sub(1)?;
        }
        after.leases.insert(position, (lease, true));
        Some(after)
    }

    fn without(&self, lease: i64) -> Leased {
        let mut after = self.clone();
        after.earlier.remove(&lease);
        if let Ok(position) = self.position(lease) {
            after.leases[position].1 = false;
        }
        after.key = after.key.filter(|(_, owner)| *owner != lease);
        after
    }
}

/// The model `lease`.
#[derive(Clone, Debug, Default)]
pub struct Lease {
    /// The leases that are used on a key although no earlier grant on it returns them. Without any,
    /// crashed grants need no search.
    unreturned: BTreeSet<i64>,
}

impl Lease {
    fn of(operations: &[Operation]) -> Lease {
        let mut returned = BTreeSet::new();
        let mut unreturned = BTreeSet::new();
        for operation in operations {
            returned.extend(new_lease(operation).map(|lease| (operation.key(), lease)));
            unreturned.extend(
                lease_of(operation).filter(|lease| !returned.contains(&(operation.key(), *lease))),
            );
        }
        Lease { unreturned }
    }

    /// Parses `--initial`.
    ///
    /// # Errors
    /// Fails unless it is nil: this model has no initial value.
    pub fn with_initial(initial: &Value) -> Result<Lease, ModelChoiceError> {
        match initial {
            Value::Nil => Ok(Lease::default()),
            _ => Err(LEASE.wrong_initial("none: no key exists before it is put", initial)),
        }
    }
}

/// Parses the result of a grant into the lease and its TTL in milliseconds.
pub(crate) fn granted(value: &Value) -> Option<(i64, i64)> {
    match value.as_sequence()? {
        [lease, ttl_ms] => Some((lease.as_int()?, ttl_ms.as_int()?)),
        _ => None,
    }
}

/// Returns the lease that a successful `grant` has returned.
fn new_lease(operation: &Operation) -> Option<i64> {
    if operation.f() == "grant" { Some(granted(operation.result()?)?.0) } else { None }
}

/// Refuses a history in which a key has the lease of another key, because keys are checked one by
/// one.
pub(super) fn refuse_shared_leases(operations: &[Operation]) -> Result<(), ModelError> {
    let grants: BTreeSet<_> = operations
        .iter()
        .filter_map(|operation| Some((new_lease(operation)?, operation.key())))
        .collect();
    // A lease may date from before the history, or come from a grant that timed out.
    let mut keys: BTreeMap<i64, BTreeSet<_>> = BTreeMap::new();
    for operation in operations {
        if let Some(lease) = new_lease(operation).or_else(|| lease_of(operation)) {
            keys.entry(lease).or_default().insert(operation.key());
        }
    }
    let shared = operations.iter().find(|operation| {
        lease_of(operation).is_some_and(|lease| {
            keys[&lease].len() > 1 && !grants.contains(&(lease, operation.key()))
        })
    });
    let expected =
        "a lease that was granted on the same key (give each key leases and IDs of its own)";
    shared.map_or(Ok(()), |operation| Err(LEASE.wrong_argument(operation, expected)))
}

/// Returns the lease in the argument of a `put`, `keep-alive` or `revoke`.
pub(crate) fn lease_of(operation: &Operation) -> Option<i64> {
    match operation.f() {
        "put" | "write" => match operation.value().as_sequence()? {
            [lease, _] => lease.as_int(),
            _ => None,
        },
        "keep-alive" | "revoke" => operation.value().as_int(),
        _ => None,
    }
}

/// Interprets an operation on `lease`. `call` is what the operation means if it succeeds.
fn with_lease(operation: &Operation, lease: i64, call: LeaseCall) -> Meaning<LeaseCall> {
    if shape::failed_with(operation, LEASE_UNKNOWN) {
        Meaning::Completed(LeaseCall::Unknown(lease))
    } else if operation.is_unknown() && matches!(call, LeaseCall::KeepAlive(_)) {
        Meaning::Nothing
    } else {
        shape::of_update(operation, call)
    }
}

impl Model for Lease {
    type State = Leased;
    type Call = LeaseCall;

    fn name(&self) -> &str {
        LEASE.name
    }

    fn init(&self) -> Leased {
        Leased::default()
    }

    fn prepared(&self, operations: &[Operation]) -> Option<Lease> {
        Some(Lease::of(operations))
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<LeaseCall>, ModelError> {
        let wrong = |expected| LEASE.wrong_argument(operation, expected);
        match operation.f() {
            "grant" if operation.is_unknown() && !self.unreturned.is_empty() => {
                Ok(Meaning::Crashed(LeaseCall::GrantUnnamed))
            }
            "grant" => shape::of_result(&LEASE, operation, "[lease ttl], two numbers", |result| {
                Some(LeaseCall::Grant(granted(result)?.0))
            }),
            "put" | "write" => match operation.value().as_sequence() {
                Some([Value::Int(lease), value]) if !value.is_nil() => {
                    let call = LeaseCall::Put(*lease, value.clone());
                    Ok(with_lease(operation, *lease, call))
                }
                _ => Err(wrong("[lease value], a number and a value that is not nil")),
            },
            f @ ("keep-alive" | "revoke") => {
                let lease = operation
                    .value()
                    .as_int()
                    .ok_or_else(|| wrong("a lease, which is a number"))?;
                let call = if f == "revoke" {
                    LeaseCall::Revoke(lease)
                } else {
                    LeaseCall::KeepAlive(lease)
                };
                Ok(with_lease(operation, lease, call))
            }
            "read" => Ok(shape::of_success(operation, |value| {
                LeaseCall::Read((!value.is_nil()).then(|| value.clone()))
            })),
            _ => Err(LEASE.unknown_function(operation)),
        }
    }

    fn step(&self, state: &Leased, call: &LeaseCall) -> Option<Leased> {
        match call {
            LeaseCall::Grant(lease) => {
                let position = state.position(*lease).err()?;
                let mut after = state.clone();
                after.leases.insert(position, (*lease, true));
                Some(after)
            }
            LeaseCall::GrantUnnamed => Some(Leased { unnamed: state.unnamed + 1, ..state.clone() }),
            LeaseCall::Put(lease, value) => {
                Some(Leased { key: Some((value.clone(), *lease)), ..state.with_live(*lease)? })
            }
            LeaseCall::KeepAlive(lease) => state.with_live(*lease),
            LeaseCall::Revoke(lease) => Some(state.with_live(*lease)?.without(*lease)),
            // No unnamed lease can be this one. Forgetting them all loses nothing, since a crashed
            // grant may as well take effect later.
            LeaseCall::Unknown(lease) => Some(Leased { unnamed: 0, ..state.without(*lease) }),
            LeaseCall::Read(read) => match (read, &state.key) {
                (Some(read), Some((current, _))) if read == current => Some(state.clone()),
                (Some(_), _) => None,
                // The key disappears only when its lease ends.
                (None, Some((_, lease))) => Some(state.without(*lease)),
                (None, None) => Some(state.clone()),
            },
        }
    }

    fn refusal(&self, state: &Leased, call: &LeaseCall) -> String {
        match (call, &state.key) {
            (LeaseCall::Grant(lease), _) => {
                format!("granted lease {lease}, which was granted before")
            }
            (LeaseCall::GrantUnnamed, _) => "granted a lease".to_owned(),
            (LeaseCall::Read(Some(read)), Some((current, _))) => {
                format!("read {read}, but the key holds {current}")
            }
            (LeaseCall::Read(read), _) => {
                format!("read {}, but the key does not exist", read.as_ref().unwrap_or(&Value::Nil))
            }
            (
                LeaseCall::Put(lease, _)
                | LeaseCall::KeepAlive(lease)
                | LeaseCall::Revoke(lease)
                | LeaseCall::Unknown(lease),
                _,
            ) => format!("lease {lease} has ended or was never granted"),
        }
    }

    fn is_pure(&self, call: &LeaseCall) -> bool {
        matches!(call, LeaseCall::Read(Some(_)))
            || matches!(call, LeaseCall::KeepAlive(_)) && self.unreturned.is_empty()
    }

    fn heap_bytes(&self, state: &Leased) -> usize {
        (state.leases.len() + state.earlier.len()) * size_of::<(i64, bool)>()
    }

    fn describe_call(&self, call: &LeaseCall) -> String {
        match call {
            LeaseCall::Grant(lease) => format!("grant → lease {lease}"),
            LeaseCall::GrantUnnamed => "grant".to_owned(),
            LeaseCall::Put(lease, value) => format!("put {value} with lease {lease}"),
            LeaseCall::KeepAlive(lease) => format!("keep lease {lease} alive"),
            LeaseCall::Revoke(lease) => format!("revoke lease {lease}"),
            LeaseCall::Unknown(lease) => format!("lease {lease} → unknown"),
            LeaseCall::Read(Some(value)) => format!("read → {value}"),
            LeaseCall::Read(None) => "read → nothing".to_owned(),
        }
    }

    fn describe_state(&self, state: &Leased) -> String {
        let live: Vec<i64> =
            state.leases.iter().filter(|(_, is_live)| *is_live).map(|(lease, _)| *lease).collect();
        let leases = if live.is_empty() {
            "no lease".to_owned()
        } else {
            format!("leases {}", shape::format_list(&live))
        };
        match &state.key {
            Some((value, EARLIER_LEASE)) => format!("{leases}, the key still holds {value}"),
            Some((value, lease)) => format!("{leases}, the key holds {value} with lease {lease}"),
            None => format!("{leases}, the key does not exist"),
        }
    }
}

/// Returns the checker for a key that may hold any value at first, with leases that were granted
/// before the history began. A lease may expire at any moment, so nothing is lost if the key has a
/// lease of its own.
fn open_lease(operations: &[Operation<'_>]) -> Linearizable {
    let model = Lease::of(operations);
    let reads = operations.iter().filter(|operation| operation.f() == "read");
    let values: BTreeSet<_> =
        reads.filter_map(Operation::result).filter(|value| !value.is_nil()).collect();
    let keys = values.into_iter().map(|value| Some((value.clone(), EARLIER_LEASE))).chain([None]);
    let start = |key| Leased { key, earlier: model.unreturned.clone(), ..Leased::default() };
    inference::one_of(model.clone(), keys.map(start))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use labrys_history::Value;
    use labrys_seed::Rng;
    use rand::RngExt as _;

    use crate::builtin::catalog::find;
    use crate::builtin::models::testing::{Answer, Called, Object, agrees_with_brute_force};

    /// Leases that may expire before any call.
    struct Leases;

    const UNKNOWN: Answer = Answer::Fail("lease-unknown");
    /// Lease IDs are in `1..=MAX_LEASE`.
    const MAX_LEASE: i64 = 2;

    /// The live leases, the key's value and lease, and all leases ever granted.
    type State = (BTreeSet<i64>, Option<(i64, i64)>, BTreeSet<i64>);

    fn without((leases, key, granted): &State, lease: i64) -> State {
        let mut leases = leases.clone();
        leases.remove(&lease);
        (leases, key.filter(|(_, owner)| *owner != lease), granted.clone())
    }

    /// Returns the states after any subset of the leases has expired.
    fn after_expiries(state: &State) -> Vec<State> {
        let mut states = vec![state.clone()];
        for lease in &state.0 {
            let ended: Vec<State> = states.iter().map(|state| without(state, *lease)).collect();
            states.extend(ended);
        }
        states
    }

    /// Returns the possible responses if no lease expires.
    fn answer(state: &State, call: &Called) -> Vec<(Answer, State)> {
        let (leases, key, granted) = state;
        let ok = |answer: Value, after: State| vec![(Answer::Ok(answer), after)];
        let same = call.argument.clone();
        match (call.f, call.argument.as_sequence()) {
            ("grant", _) => {
                let new = (1..=MAX_LEASE).filter(|lease| !granted.contains(lease));
                let with =
                    |set: &BTreeSet<i64>, lease| set.iter().copied().chain([lease]).collect();
                let grant = |lease: i64| {
                    let after = (with(leases, lease), *key, with(granted, lease));
                    (Answer::Ok(Value::vector(vec![lease.into(), same.clone()])), after)
                };
                // Prefer lease 1.
                new.flat_map(|lease| [lease].repeat(if lease == 1 { 4 } else { 1 }))
                    .map(grant)
                    .collect()
            }
            ("put", Some([Value::Int(lease), Value::Int(value)])) => {
                if leases.contains(lease) {
                    ok(same, (leases.clone(), Some((*value, *lease)), granted.clone()))
                } else {
                    vec![(UNKNOWN, state.clone())]
                }
            }
            ("read", _) => ok(key.map_or(Value::Nil, |(value, _)| value.into()), state.clone()),
            (f, _) => match call.argument.as_int().filter(|lease| leases.contains(lease)) {
                Some(lease) if f == "revoke" => ok(same, without(state, lease)),
                Some(_) => ok(same, state.clone()),
                None => vec![(UNKNOWN, state.clone())],
            },
        }
    }

    impl Object for Leases {
        type State = State;
        const NAME: &'static str = "lease";

        fn start(_: &mut Rng) -> (Value, State) {
            (Value::Nil, State::default())
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let lease =
                Value::Int(if rng.random_bool(0.8) { 1 } else { rng.random_range(1..=MAX_LEASE) });
            let value = Value::Int(rng.random_range(0..2));
            let (f, argument) = match rng.random_range(0..12) {
                0..4 => ("grant", Value::Int(1000)),
                4..6 => ("put", Value::vector(vec![lease, value])),
                6..9 => ("keep-alive", lease),
                9 => ("revoke", lease),
                _ => ("read", Value::Nil),
            };
            Called { process, key: None, f, argument }
        }

        fn answers(state: &State, call: &Called) -> Vec<(Answer, State)> {
            // Prefer that no lease expires.
            let at_once = std::iter::repeat_n(state.clone(), 2);
            at_once.chain(after_expiries(state)).flat_map(|state| answer(&state, call)).collect()
        }

        /// A grant may also take an ID that no call uses.
        fn effects(state: &State, call: &Called) -> Vec<State> {
            let unused = (call.f == "grant").then(|| state.clone());
            Self::answers(state, call).into_iter().map(|(_, after)| after).chain(unused).collect()
        }
    }

    #[test]
    fn the_model_agrees_with_brute_force() {
        let outcomes = "grant, keep-alive, keep-alive lease-unknown, put, put lease-unknown, \
            read, revoke, revoke lease-unknown";
        agrees_with_brute_force::<Leases>(outcomes);
    }

    #[test]
    fn an_initial_value_is_refused() {
        let error =
            find("lease", Some(Value::Int(1))).err().expect("the model takes no initial value");
        assert!(error.to_string().contains("none: no key exists before it is put"), "{error}");
    }
}
