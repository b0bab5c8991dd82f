//! A register with linearizable writes, and reads that may be stale but are monotonic within a
//! session, like ZooKeeper's single system image.
//!
//! A session is a process. The state is the sequence of all versions, and the latest version that
//! each session has seen. A read may return that version or any later one.
//!
//! The meaning of each operation and its completion:
//!
//! - `read` → `ok v`: the session advances to a version with the value `v`.
//! - `read` → `fail`, `info`: ignored.
//! - `write v` → `ok`: adds the version `v`, and the session advances to it.
//! - `cas [a b]` → `ok`: the current version was `a`; adds `b` like a write.
//! - `cas [a b]` → `fail` with the error `precondition-failed`: the current version was not `a`,
//!   and the session advances to it.
//! - `write`, `cas` → any other `fail`: no effect.
//! - `write`, `cas` → `info`: may take effect at any later time.
//!
//! `r` and `w` are aliases of `read` and `write`. The initial value defaults to nil.
//!
//! If several readable versions have the value of a read, the model picks the earliest. That loses
//! no legal order, because a session at an earlier version can read everything that it could read
//! at a later one.

use labrys_history::{Operation, Value};
use rustc_hash::FxHashSet;

use super::register::{CAS_REGISTER, Register};
use super::register_call::RegisterCall;
use super::register_initial::TimedCall;
use super::shape;
use crate::builtin::declaration::{Clients, Declaration, Detection, Inference, Levels, Property};
use crate::linearizable::Linearizable;
use crate::support::persistent::{Chain, Entries};
use crate::types::anomaly::Anomaly;
use crate::types::initial::{Candidates, never_observed};
use crate::types::model::{Meaning, Model, ModelError};

pub(crate) static SESSION_REGISTER: Declaration = Declaration {
    name: "session-register",
    description: "linearizable writes, and monotonic reads per process: read, write, cas; \
        --initial VALUE (default: nil)",
    inference: Inference::Candidates { candidates, is_plausible, open: None },
    clients: Clients::Needed,
    detection: Detection::Never,
    property: Property::Linearizable {
        start: |initial| Ok(Linearizable::new(SessionRegister::new(initial.clone()))),
        levels: Levels::OfSessions,
    },
    not_checked: &[
        "the order in which a process sees the writes of different keys (--consistency sequential)",
    ],
    ..CAS_REGISTER
};

/// A session's call, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SessionCall {
    /// The process.
    pub session: Value,
    /// The call on the register.
    pub call: RegisterCall,
}

/// All versions of the register, and each session's position in them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Versions {
    values: Chain<Value>,
    /// The latest version that each session has seen; 0 for sessions without an entry.
    seen: Entries<Value, usize>,
}

impl Versions {
    fn current(&self) -> &Value {
        self.values.last().expect("the initial value is always present")
    }

    /// Returns the number of versions that `session` may read.
    fn readable_by(&self, session: &Value) -> usize {
        self.values.len() - self.seen.get(session).copied().unwrap_or(0)
    }

    /// Advances `session` to the version at `position`.
    fn with_seen(mut self, session: &Value, position: usize) -> Versions {
        if position > 0 {
            self.seen = self.seen.with(session.clone(), position);
        }
        self
    }

    fn with_value(&self, session: &Value, value: &Value) -> Versions {
        let written = Versions { values: self.values.with(value.clone()), seen: self.seen.clone() };
        written.with_seen(session, self.values.len())
    }
}

/// The model `session-register`.
#[derive(Clone, Debug)]
pub struct SessionRegister {
    register: Register,
}

impl SessionRegister {
    /// Returns a register that initially holds `initial`.
    #[must_use]
    pub fn new(initial: Value) -> SessionRegister {
        SessionRegister { register: Register::declared(&SESSION_REGISTER, initial) }
    }
}

impl Model for SessionRegister {
    type State = Versions;
    type Call = SessionCall;

    fn name(&self) -> &str {
        SESSION_REGISTER.name
    }

    fn init(&self) -> Versions {
        Versions { values: Chain::new().with(self.register.init()), seen: Entries::new() }
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<SessionCall>, ModelError> {
        let in_session = |call| SessionCall { session: shape::process(operation), call };
        Ok(self.register.meaning(operation)?.map(in_session))
    }

    fn step(&self, versions: &Versions, call: &SessionCall) -> Option<Versions> {
        let session = &call.session;
        let current = versions.current();
        match &call.call {
            RegisterCall::CasUnequal(expected) => (expected != current)
                .then(|| versions.clone().with_seen(session, versions.values.len() - 1)),
            RegisterCall::Read(value) => {
                // Pick the earliest matching version. O(number of readable versions).
                let readable = versions.values.backwards().take(versions.readable_by(session));
                let (back, _) =
                    readable.enumerate().filter(|(_, version)| *version == value).last()?;
                Some(versions.clone().with_seen(session, versions.values.len() - 1 - back))
            }
            change => Some(versions.with_value(session, &change.after(current)?)),
        }
    }

    fn refusal(&self, versions: &Versions, call: &SessionCall) -> String {
        let current = versions.current();
        match &call.call {
            RegisterCall::Read(read) => match versions.readable_by(&call.session) {
                1 => format!(
                    "read {read}, but the session has seen {current}, which is the current value"
                ),
                readable => {
                    let oldest = versions.values.backwards().nth(readable - 1).unwrap_or(current);
                    format!(
                        "read {read}, which is not among the {readable} values from {oldest}, \
                         which the session has seen, to {current}"
                    )
                }
            },
            other => self.register.refusal(current, other),
        }
    }

    fn anomaly(&self, versions: &Versions, call: &SessionCall) -> Option<Anomaly> {
        Some(match &call.call {
            RegisterCall::Read(read) if versions.values.backwards().any(|value| value == read) => {
                Anomaly::StaleRead
            }
            RegisterCall::Read(_) => Anomaly::UnwrittenValue,
            RegisterCall::CasUnequal(_) => Anomaly::SpuriousCasFailure,
            _ => Anomaly::ImpossibleCas,
        })
    }

    fn heap_bytes(&self, versions: &Versions) -> usize {
        versions.values.own_bytes() + versions.seen.own_bytes()
    }

    fn describe_call(&self, call: &SessionCall) -> String {
        format!("{} by {}", self.register.describe_call(&call.call), call.session)
    }

    fn describe_state(&self, versions: &Versions) -> String {
        let seen = versions.seen.iter().map(|(session, position)| format!("{session}: {position}"));
        let values = shape::format_list(versions.values.forwards());
        format!("register was {values}, seen up to {}", shape::format_list(seen))
    }
}

/// Returns the possible initial values. A session that has read or written any other version never
/// returns to the initial one, so only the first operations of each session matter.
fn candidates(operations: &[Operation<'_>]) -> Candidates {
    let register = Register::with_cas(Value::Nil);
    let accesses = TimedCall::all(&register, operations, Some);
    let written: FxHashSet<&Value> = accesses.iter().filter_map(TimedCall::written).collect();
    let completed = accesses.iter().filter(|access| access.completed_at < u64::MAX);
    if let Some(unwritten) =
        completed.filter_map(TimedCall::observed).find(|value| !written.contains(value))
    {
        return Candidates::all([unwritten.clone()]);
    }
    let mut values = Vec::new();
    let mut has_advanced = FxHashSet::default();
    for operation in operations {
        let Some(access) = TimedCall::all(&register, &[*operation], Some).pop() else { continue };
        if has_advanced.contains(operation.process()) {
            continue;
        }
        values.extend(access.observed().cloned());
        if matches!(access.call, RegisterCall::CasUnequal(_)) {
            values.push(never_observed());
        } else if access.completed_at < u64::MAX {
            has_advanced.insert(operation.process());
        }
    }
    Candidates::all(values)
}

/// Returns whether `value` was observed before any operation tried to write it. Otherwise, taking
/// it for the initial value would excuse reads that go back in time.
fn is_plausible(operations: &[Operation<'_>], value: &Value) -> bool {
    let accesses = TimedCall::all(&Register::with_cas(Value::Nil), operations, Some);
    let observing = accesses.iter().filter(|access| access.observed() == Some(value));
    let seen_at = observing.map(|access| access.completed_at).min().unwrap_or(u64::MAX);
    super::register_initial::is_plausible(operations, value)
        && !accesses
            .iter()
            .any(|access| access.written() == Some(value) && access.invoked_at <= seen_at)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use labrys_history::Value;
    use labrys_seed::Rng;
    use rand::RngExt as _;

    use crate::builtin::models::testing::{Answer, Called, Object, agrees_with_brute_force};

    struct Sessions;

    /// All versions, and the latest one that each process has seen.
    type State = (Vec<Value>, BTreeMap<u64, usize>);

    impl Object for Sessions {
        type State = State;
        const NAME: &'static str = "session-register";

        fn start(rng: &mut Rng) -> (Value, State) {
            let initial = [Value::Nil, Value::Int(0)][rng.random_range(0..2)].clone();
            (initial.clone(), (vec![initial], BTreeMap::new()))
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let mut value = || Value::Int(rng.random_range(0..3));
            let expected = value();
            let new = value();
            let (f, argument) = match rng.random_range(0..5) {
                0..3 => ("read", Value::Nil),
                3 => ("write", new),
                _ => ("cas", Value::vector(vec![expected, new])),
            };
            Called { process, key: None, f, argument }
        }

        fn answers((values, seen): &State, call: &Called) -> Vec<(Answer, State)> {
            let see = |values: &Vec<Value>, position: usize| {
                let mut seen = seen.clone();
                seen.insert(call.process, position);
                (values.clone(), seen)
            };
            let write = |value: &Value| {
                see(&[values.as_slice(), std::slice::from_ref(value)].concat(), values.len())
            };
            let last = values.len() - 1;
            match (call.f, call.argument.as_sequence()) {
                ("read", _) => {
                    let from = seen.get(&call.process).copied().unwrap_or(0);
                    (from..values.len())
                        .map(|position| {
                            (Answer::Ok(values[position].clone()), see(values, position))
                        })
                        .collect()
                }
                (_, Some([expected, new])) if *expected == values[last] => {
                    vec![(Answer::Ok(call.argument.clone()), write(new))]
                }
                (_, Some(_)) => vec![(Answer::Fail("precondition-failed"), see(values, last))],
                _ => vec![(Answer::Ok(call.argument.clone()), write(&call.argument))],
            }
        }
    }

    #[test]
    fn the_model_agrees_with_brute_force() {
        let outcomes = "cas, cas precondition-failed, read, write";
        agrees_with_brute_force::<Sessions>(outcomes);
    }
}
