//! A register protected by fencing tokens. A holder can lose the lock at any time without noticing.
//! Tokens increase with each acquisition, and a write with an outdated token must be rejected
//! (Kleppmann, "How to do distributed locking", 2016).
//!
//! The meaning of each operation and its completion:
//!
//! - `acquire` → `ok t`: `t` is greater than all earlier tokens.
//! - `write-if-held [t v]` → `ok`: writes `v`; no greater token was issued or used, and `t` was not
//!   released.
//! - `write-if-held [t v]` → `info`: may take effect at any later time.
//! - `release t` → `ok`: legal only if a write with `t` would be; afterwards, writes with `t` are
//!   illegal.
//! - `read` → `ok v`: the register held `v`.
//! - Any operation → any other completion: ignored.
//!
//! Errors about a busy or lost lock are ignored, because the lock can be lost at any time. An
//! acquisition with an unknown token is ignored too: it could only forbid other operations, so
//! every order that is legal with it is legal without it.
//!
//! The initial value is the value of the register.

use labrys_history::{Operation, Value};

use super::locks::MUTEX;
use super::locks_exclude::LocksExclude;
use super::register::REGISTER;
use super::register_call::RegisterCall;
use super::register_initial::{self, TimedCall};
use super::shape;
use crate::builtin::declaration::{
    Argument, Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Levels,
    Mode, Property, Returns, Texts, Time,
};
use crate::linearizable::Linearizable;
use crate::types::anomaly::Anomaly;
use crate::types::initial::Candidates;
use crate::types::model::{Meaning, Model, ModelError};

pub(crate) static FENCED_REGISTER: Declaration = Declaration {
    name: "fenced-register",
    description: "one value that only the latest holder of a lock may write: acquire, \
        write-if-held, release, read; --initial VALUE (default: nil)",
    functions: &[
        Function::new(&["acquire"], Argument::None, Returns::Value).with_mode(Mode::Conditional),
        Function::update(&["write-if-held"]).with_mode(Mode::Conditional),
        Function::update(&["release"]).requiring(&[]).with_mode(Mode::Conditional),
        Function::query(&["read"]),
    ],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: Inference::Candidates {
        candidates,
        is_plausible: register_initial::is_plausible,
        open: None,
    },
    time: Time::DurationsInRuns {
        checker: || Box::new(LocksExclude),
        what: "whether locks last as long as promised",
    },
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[&MUTEX, &REGISTER] },
    property: Property::Linearizable {
        start: |initial| Ok(Linearizable::new(FencedRegister { initial: initial.clone() })),
        levels: Levels::None,
    },
    not_checked: &[],
};

fn candidates(operations: &[Operation<'_>]) -> Candidates {
    let on_register = |call| match call {
        FencedCall::Write(_, value) => Some(RegisterCall::Write(value)),
        FencedCall::Read(value) => Some(RegisterCall::Read(value)),
        FencedCall::Acquire(_) | FencedCall::Release(_) => None,
    };
    register_initial::candidates(&TimedCall::all(
        &FencedRegister::default(),
        operations,
        on_register,
    ))
}

/// A call on a fenced register, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum FencedCall {
    Acquire(i64),
    Write(i64, Value),
    Release(i64),
    Read(Value),
}

/// The state of a fenced register.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FencedState {
    /// The greatest token that was issued or used; `i64::MIN` before the first.
    pub token: i64,
    /// Whether that token is still unreleased.
    pub is_held: bool,
    pub value: Value,
}

/// The model `fenced-register`.
#[derive(Clone, Debug, Default)]
pub struct FencedRegister {
    initial: Value,
}

impl FencedState {
    fn allows(&self, token: i64) -> bool {
        token > self.token || (token == self.token && self.is_held)
    }

    /// Returns the state after using `token`, or `None` if the token is outdated or released.
    fn used(&self, token: i64, is_held: bool, value: &Value) -> Option<FencedState> {
        self.allows(token).then(|| FencedState { token, is_held, value: value.clone() })
    }
}

impl Model for FencedRegister {
    type State = FencedState;
    type Call = FencedCall;

    fn name(&self) -> &str {
        FENCED_REGISTER.name
    }

    fn init(&self) -> FencedState {
        FencedState { token: i64::MIN, is_held: false, value: self.initial.clone() }
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<FencedCall>, ModelError> {
        const TOKEN: &str = "a token, which is a number";
        let wrong = |expected| FENCED_REGISTER.wrong_argument(operation, expected);
        match operation.f() {
            "acquire" => shape::of_result(&FENCED_REGISTER, operation, TOKEN, |token| {
                token.as_int().map(FencedCall::Acquire)
            }),
            "write-if-held" => match operation.value().as_sequence() {
                Some([Value::Int(token), value]) => {
                    Ok(shape::of_update(operation, FencedCall::Write(*token, value.clone())))
                }
                _ => Err(wrong("[token value]")),
            },
            "release" => {
                let token = operation.value().as_int().ok_or_else(|| wrong(TOKEN))?;
                Ok(shape::of_success(operation, |_| FencedCall::Release(token)))
            }
            "read" => Ok(shape::of_success(operation, |value| FencedCall::Read(value.clone()))),
            _ => Err(FENCED_REGISTER.unknown_function(operation)),
        }
    }

    fn step(&self, state: &FencedState, call: &FencedCall) -> Option<FencedState> {
        match call {
            FencedCall::Acquire(token) if *token == state.token => None,
            FencedCall::Acquire(token) => state.used(*token, true, &state.value),
            FencedCall::Write(token, value) => state.used(*token, true, value),
            FencedCall::Release(token) => state.used(*token, false, &state.value),
            FencedCall::Read(read) => (*read == state.value).then(|| state.clone()),
        }
    }

    fn refusal(&self, state: &FencedState, call: &FencedCall) -> String {
        let FencedState { token: greatest, value: current, .. } = state;
        match call {
            FencedCall::Acquire(token) => {
                format!("acquired with token {token}, but {greatest} was issued earlier")
            }
            FencedCall::Write(token, _) | FencedCall::Release(token) if token == greatest => {
                format!("used token {token}, but it was released")
            }
            FencedCall::Write(token, _) | FencedCall::Release(token) => {
                format!("used token {token}, but {greatest} has been issued since")
            }
            FencedCall::Read(read) => format!("read {read}, but the register holds {current}"),
        }
    }

    fn anomaly(&self, _: &FencedState, call: &FencedCall) -> Option<Anomaly> {
        match call {
            FencedCall::Acquire(_) => Some(Anomaly::NonMonotonicId),
            FencedCall::Write(..) | FencedCall::Release(_) => Some(Anomaly::StaleUpdate),
            FencedCall::Read(_) => None,
        }
    }

    /// Tokens only grow, so a call with an outdated token never becomes legal.
    fn is_unreachable(&self, state: &FencedState, call: &FencedCall) -> bool {
        !self.is_pure(call) && self.step(state, call).is_none()
    }

    fn is_pure(&self, call: &FencedCall) -> bool {
        matches!(call, FencedCall::Read(_))
    }

    fn is_finite(&self) -> bool {
        true
    }

    fn describe_call(&self, call: &FencedCall) -> String {
        match call {
            FencedCall::Acquire(token) => format!("acquire → token {token}"),
            FencedCall::Write(token, value) => format!("write {value} with token {token}"),
            FencedCall::Release(token) => format!("release token {token}"),
            FencedCall::Read(value) => format!("read → {value}"),
        }
    }

    fn describe_state(&self, state: &FencedState) -> String {
        let FencedState { token, is_held, value } = state;
        if *token == i64::MIN {
            return format!("register = {value} (no token yet)");
        }
        let released = if *is_held { "" } else { ", which allows no write" };
        format!("register = {value} (last token {token}{released})")
    }
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;
    use labrys_seed::Rng;
    use rand::RngExt as _;

    use crate::builtin::models::testing::{Answer, Called, Object, agrees_with_brute_force};

    /// Storage that rejects tokens below the greatest one it has seen.
    struct Storage;

    /// The greatest token in these tests.
    const GREATEST: i64 = 3;

    /// The greatest token, whether it is unreleased, and the value.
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
            let may_write = |token: i64| token > *last || (token == *last && *is_held);
            let same = || Answer::Ok(call.argument.clone());
            match (call.f, call.argument.as_sequence(), call.argument.as_int()) {
                ("read", ..) => vec![(Answer::Ok(value.clone()), state.clone())],
                ("acquire", ..) => {
                    let given = (last + 1..=GREATEST).flat_map(|token| {
                        // Prefer the next token.
                        [token].repeat(if token == last + 1 { 4 } else { 1 })
                    });
                    let given =
                        given.map(|token| (Answer::Ok(token.into()), (token, true, value.clone())));
                    given.chain([(Answer::Fail("held"), state.clone())]).collect()
                }
                (_, Some([Value::Int(token), new]), _) if may_write(*token) => {
                    let after = (*token, true, new.clone());
                    vec![
                        (same(), after.clone()),
                        (same(), after),
                        (Answer::Fail("not-holder"), state.clone()),
                    ]
                }
                (_, None, Some(token)) if may_write(token) => {
                    vec![
                        (same(), (token, false, value.clone())),
                        (Answer::Fail("not-holder"), state.clone()),
                    ]
                }
                _ => vec![(Answer::Fail("not-holder"), state.clone())],
            }
        }

        /// An acquisition with an unknown token has no effect.
        fn effects(state: &State, call: &Called) -> Vec<State> {
            match call.f {
                "acquire" => vec![state.clone()],
                _ => Self::answers(state, call).into_iter().map(|(_, after)| after).collect(),
            }
        }
    }

    #[test]
    fn the_model_agrees_with_brute_force() {
        let outcomes = "acquire held, acquire, read, release, release not-holder, write-if-held, \
            write-if-held not-holder";
        agrees_with_brute_force::<Storage>(outcomes);
    }
}
