//! A register whose writes are linearizable and whose reads may be stale, but never go back in time within a session: what
//! a store promises that reads from any replica and remembers how far a client has seen (ZooKeeper's single system image).
//!
//! A session is a process. The register has had a row of values, one after the other; each session has seen it up to one of
//! them. Reading gives that one or any later one, up to the present one.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `read` | `ok v` | `v` is one of the values from the last that this session has seen to the present one, and is seen by it from then on |
//! | `read` | `fail`, `info` | nothing: nobody saw an answer |
//! | `write v` | `ok` | it holds `v` from then on, and this session has seen that |
//! | `write v` | `fail` | nothing: it did not happen |
//! | `cas [a b]` | `ok` | its present value was `a`, and is `b` from then on; this session has seen that |
//! | `cas [a b]` | `fail` with the error `precondition-failed` | its present value was something else than `a`, and this session has seen it |
//! | `cas [a b]` | `fail` otherwise | nothing |
//! | `write`, `cas` | `info` | the same as `ok` at some later time, or nothing |
//!
//! `r` and `w` are read as `read` and `write`. The initial value is nil unless given.
//!
//! **A value that was written more than once**: a read of it may have seen any of the writes from the last seen one on. Here it is the
//! earliest: whatever a session may read after it has seen a later one, it may read after the earlier one too.

use labrys_history::{Operation, Value};

use super::register::{Register, RegisterCall};
use super::shape;
use crate::model::{Meaning, Model, ModelError};
use crate::persistent::{Chain, Entries};

const NAME: &str = "session-register";

/// What a session calls, with the result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SessionCall {
    /// The process.
    pub session: Value,
    /// What it does to the register.
    pub does: RegisterCall,
}

/// The values that there were, and how far each session has seen.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Versions {
    values: Chain<Value>,
    /// By session the position of the last value that it has seen; a session that is not here has seen the first.
    seen: Entries<Value, usize>,
}

impl Versions {
    fn present(&self) -> &Value {
        self.values.last().expect("there is the initial value")
    }

    /// The number of values from the last that `session` has seen to the present one.
    fn readable_by(&self, session: &Value) -> usize {
        self.values.len() - self.seen.get(session).copied().unwrap_or(0)
    }

    /// `session` has seen the value at `position`.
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
    /// A register that holds `initial`, which all sessions have seen.
    #[must_use]
    pub fn new(initial: Value) -> SessionRegister {
        SessionRegister { register: Register::named(NAME, initial) }
    }
}

impl Model for SessionRegister {
    type State = Versions;
    type Call = SessionCall;

    fn name(&self) -> &str {
        NAME
    }

    fn init(&self) -> Versions {
        Versions { values: Chain::new().with(self.register.init()), seen: Entries::new() }
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<SessionCall>, ModelError> {
        let call = |does| SessionCall { session: shape::process(operation), does };
        Ok(match self.register.meaning(operation)? {
            Meaning::Completed(does) => Meaning::Completed(call(does)),
            Meaning::Crashed(does) => Meaning::Crashed(call(does)),
            Meaning::Nothing => Meaning::Nothing,
        })
    }

    fn step(&self, versions: &Versions, call: &SessionCall) -> Option<Versions> {
        let (session, present) = (&call.session, versions.present());
        match &call.does {
            RegisterCall::CasUnequal(expected) => {
                (expected != present).then(|| versions.clone().with_seen(session, versions.values.len() - 1))
            }
            RegisterCall::Read(value) => {
                // It takes the earliest value that it can be. O(number of values that the session may read).
                let readable = versions.values.backwards().take(versions.readable_by(session));
                let (back, _) = readable.enumerate().filter(|(_, there)| *there == value).last()?;
                Some(versions.clone().with_seen(session, versions.values.len() - 1 - back))
            }
            change => Some(versions.with_value(session, &change.after(present)?)),
        }
    }

    fn refusal(&self, versions: &Versions, call: &SessionCall) -> String {
        let present = versions.present();
        match &call.does {
            RegisterCall::Read(read) => match versions.readable_by(&call.session) {
                1 => format!("read {read}, but the session has seen {present}, which is the present value"),
                readable => {
                    let oldest = versions.values.backwards().nth(readable - 1).unwrap_or(present);
                    format!(
                        "read {read}, which is not among the {readable} values from {oldest}, which the session has seen, to {present}"
                    )
                }
            },
            other => self.register.refusal(present, other),
        }
    }

    fn heap_bytes(&self, versions: &Versions) -> usize {
        versions.values.own_bytes() + versions.seen.own_bytes()
    }

    fn describe_call(&self, call: &SessionCall) -> String {
        format!("{} by {}", self.register.describe_call(&call.does), call.session)
    }

    fn describe_state(&self, versions: &Versions) -> String {
        let seen = versions.seen.iter().map(|(session, position)| format!("{session}: {position}"));
        let values = shape::list_in_words(versions.values.forwards());
        format!("register was {values}, seen up to {}", shape::list_in_words(seen))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use labrys_history::Value;
    use labrys_seed::Rng;
    use rand::Rng as _;

    use crate::models::testing::{Answer, Called, Object, agrees_with_brute_force};

    struct Sessions;

    /// All values that there were, and the last that each process has seen.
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
            let (expected, new) = (value(), value());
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
            let write =
                |value: &Value| see(&[values.as_slice(), std::slice::from_ref(value)].concat(), values.len());
            let last = values.len() - 1;
            match (call.f, call.argument.as_sequence()) {
                ("read", _) => {
                    let from = seen.get(&call.process).copied().unwrap_or(0);
                    (from..values.len())
                        .map(|position| (Answer::Ok(values[position].clone()), see(values, position)))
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
