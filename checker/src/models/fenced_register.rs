//! A register that only the latest holder of a lock may write. Holders lose the lock at any time, perhaps without knowing it; each acquisition
//! has a token that is greater than all before, and a write with a lower token must be refused (Kleppmann, "How to do distributed locking",
//! 2016).
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `acquire` | `ok t` | `t` is greater than all tokens before |
//! | `write-if-held [t v]` | `ok` | no greater token was given or used before, and `t` was not released; the register holds `v` from then on |
//! | `write-if-held [t v]` | `info` | the same at some later time, or nothing |
//! | `release t` | `ok` | the same as for a write; `t` allows no write from then on |
//! | `read` | `ok v` | the register held `v` |
//! | all | otherwise | nothing |
//!
//! That the lock was busy or lost says nothing, because it may be lost and free again at any time. Nor does an acquisition whose token no client
//! knows: it would only forbid writes, so whatever is legal with it is legal without it.
//!
//! The initial value is that of the register.

use labrys_history::{Completion, Operation, Value};

use super::shape;
use crate::model::{Meaning, Model, ModelError};

/// A call on a register behind a lock, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum GuardedCall {
    Acquire(i64),
    Write(i64, Value),
    Release(i64),
    Read(Value),
}

/// The greatest token, whether it still allows writes, and the value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Guarded {
    /// The greatest token that was given or used.
    pub token: i64,
    /// Whether it was not released.
    pub is_held: bool,
    pub value: Value,
}

/// The model `fenced-register`.
#[derive(Clone, Debug, Default)]
pub struct FencedRegister {
    initial: Value,
}

impl FencedRegister {
    /// The name of this model.
    pub const NAME: &'static str = "fenced-register";

    /// One that holds this before the first operation.
    #[must_use]
    pub fn new(initial: Value) -> FencedRegister {
        FencedRegister { initial }
    }
}

impl Guarded {
    fn allows(&self, token: i64) -> bool {
        token > self.token || (token == self.token && self.is_held)
    }

    /// The state after `token` was used, if it still allows something.
    fn used(&self, token: i64, is_held: bool, value: &Value) -> Option<Guarded> {
        self.allows(token).then(|| Guarded { token, is_held, value: value.clone() })
    }
}

impl Model for FencedRegister {
    type State = Guarded;
    type Call = GuardedCall;

    fn name(&self) -> &str {
        Self::NAME
    }

    fn init(&self) -> Guarded {
        Guarded { token: 0, is_held: false, value: self.initial.clone() }
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<GuardedCall>, ModelError> {
        let wrong = |expected| shape::wrong_argument(Self::NAME, operation, expected);
        match (operation.f(), operation.completion()) {
            ("acquire", Completion::Ok { value, .. }) => match value.as_int() {
                Some(token) => Ok(Meaning::Completed(GuardedCall::Acquire(token))),
                None => Err(shape::wrong_result(Self::NAME, operation, "a token, which is a number", value)),
            },
            ("write-if-held", completion) => match operation.value().as_sequence() {
                Some([Value::Int(token), value]) => {
                    Ok(shape::of_update(completion, GuardedCall::Write(*token, value.clone())))
                }
                _ => Err(wrong("[token value]")),
            },
            ("release", completion) => {
                let token = operation.value().as_int().ok_or_else(|| wrong("a token, which is a number"))?;
                Ok(match completion {
                    Completion::Ok { .. } => Meaning::Completed(GuardedCall::Release(token)),
                    Completion::Fail { .. } | Completion::Info { .. } => Meaning::Nothing,
                })
            }
            ("read", Completion::Ok { value, .. }) => {
                Ok(Meaning::Completed(GuardedCall::Read(value.clone())))
            }
            ("acquire" | "read", _) => Ok(Meaning::Nothing),
            _ => Err(shape::unknown_function(Self::NAME, operation, "acquire, write-if-held, release, read")),
        }
    }

    fn step(&self, state: &Guarded, call: &GuardedCall) -> Option<Guarded> {
        match call {
            GuardedCall::Acquire(token) if *token == state.token => None,
            GuardedCall::Acquire(token) => state.used(*token, true, &state.value),
            GuardedCall::Write(token, value) => state.used(*token, true, value),
            GuardedCall::Release(token) => state.used(*token, false, &state.value),
            GuardedCall::Read(read) => (*read == state.value).then(|| state.clone()),
        }
    }

    fn refusal(&self, state: &Guarded, call: &GuardedCall) -> String {
        let Guarded { token: greatest, value: holds, .. } = state;
        match call {
            GuardedCall::Acquire(token) => {
                format!("acquired with token {token}, but {greatest} was given before")
            }
            GuardedCall::Write(token, _) | GuardedCall::Release(token) if token == greatest => {
                format!("used token {token}, but it was released")
            }
            GuardedCall::Write(token, _) | GuardedCall::Release(token) => {
                format!("used token {token}, but {greatest} was given since")
            }
            GuardedCall::Read(read) => format!("read {read}, but the register holds {holds}"),
        }
    }

    /// Tokens only grow.
    fn is_unreachable(&self, state: &Guarded, call: &GuardedCall) -> bool {
        !self.is_pure(call) && self.step(state, call).is_none()
    }

    fn is_pure(&self, call: &GuardedCall) -> bool {
        matches!(call, GuardedCall::Read(_))
    }

    fn is_finite(&self) -> bool {
        true
    }

    fn describe_call(&self, call: &GuardedCall) -> String {
        match call {
            GuardedCall::Acquire(token) => format!("acquire → token {token}"),
            GuardedCall::Write(token, value) => format!("write {value} with token {token}"),
            GuardedCall::Release(token) => format!("release token {token}"),
            GuardedCall::Read(value) => format!("read → {value}"),
        }
    }

    fn describe_state(&self, state: &Guarded) -> String {
        let Guarded { token, is_held, value } = state;
        let released = if *is_held { "" } else { ", which allows no write" };
        format!("register = {value}, the last token is {token}{released}")
    }
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;
    use labrys_seed::Rng;
    use rand::Rng as _;

    use crate::models::testing::{Answer, Called, Object, agrees_with_brute_force};

    /// Storage that refuses tokens lower than one that it has seen.
    struct Storage;

    /// No token is greater.
    const GREATEST: i64 = 3;

    /// The greatest token, whether it was not released, and the value.
    type State = (i64, bool, Value);

    impl Object for Storage {
        type State = State;
        const NAME: &'static str = "fenced-register";

        fn start(rng: &mut Rng) -> (Value, State) {
            let initial = if rng.random_bool(0.3) { Value::Int(0) } else { Value::Nil };
            (initial.clone(), (0, false, initial))
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let token = Value::Int(rng.random_range(1..=GREATEST));
            let value = Value::Int(rng.random_range(0..2));
            let (f, argument) = match rng.random_range(0..12) {
                0..4 => ("acquire", Value::Int(1000)),
                4..8 => ("write-if-held", Value::vector(vec![token, value])),
                8 => ("release", token),
                _ => ("read", Value::Nil),
            };
            Called { process, key: None, f, argument }
        }

        fn answers(state: &State, call: &Called) -> Vec<(Answer, State)> {
            let (last, is_held, value) = state;
            let may = |token: i64| token > *last || (token == *last && *is_held);
            let same = || Answer::Ok(call.argument.clone());
            match (call.f, call.argument.as_sequence(), call.argument.as_int()) {
                ("read", ..) => vec![(Answer::Ok(value.clone()), state.clone())],
                ("acquire", ..) => {
                    let given = (last + 1..=GREATEST).flat_map(|token| {
                        // Mostly the next one.
                        [token].repeat(if token == last + 1 { 4 } else { 1 })
                    });
                    let given = given.map(|token| (Answer::Ok(token.into()), (token, true, value.clone())));
                    given.chain([(Answer::Fail("held"), state.clone())]).collect()
                }
                (_, Some([Value::Int(token), new]), _) if may(*token) => {
                    let after = (*token, true, new.clone());
                    vec![
                        (same(), after.clone()),
                        (same(), after),
                        (Answer::Fail("not-holder"), state.clone()),
                    ]
                }
                (_, None, Some(token)) if may(token) => {
                    vec![(same(), (token, false, value.clone())), (Answer::Fail("not-holder"), state.clone())]
                }
                _ => vec![(Answer::Fail("not-holder"), state.clone())],
            }
        }

        /// A token that no client knows allows nothing.
        fn effects(state: &State, call: &Called) -> Vec<State> {
            match call.f {
                "acquire" => vec![state.clone()],
                _ => Self::answers(state, call).into_iter().map(|(_, after)| after).collect(),
            }
        }
    }

    #[test]
    fn the_model_agrees_with_brute_force() {
        let outcomes = "acquire held, acquire, read, release, release not-holder, write-if-held, write-if-held not-holder";
        agrees_with_brute_force::<Storage>(outcomes);
    }
}
