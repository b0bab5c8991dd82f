//! A register with `read` and `write`. The model `cas-register` adds `cas`.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `read` | `ok v` | the register held `v`; nil if it was absent |
//! | `read` | `fail`, `info` | ignored |
//! | `write v` | `ok` | writes `v` |
//! | `cas [a b]` | `ok` | replaces `a` with `b` |
//! | `cas [a b]` | `fail` with the error `precondition-failed` | the register did not hold `a` |
//! | `cas [a b]` | `fail` with the error `not-found` | the register held nil |
//! | `write`, `cas` | any other `fail` | no effect, as in Knossos |
//! | `write`, `cas` | `info` | may take effect at any later time |
//!
//! `r` and `w` are aliases of `read` and `write`. The initial value defaults to nil.

use labrys_history::{Operation, Value};

use super::register_call::RegisterCall;
use super::register_initial::{self, TimedCall};
use super::shape;
use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Levels, Mode,
    Property, Texts, Time,
};
use crate::linearizable::Linearizable;
use crate::types::access::Access;
use crate::types::class::{Class, ClassCall};
use crate::types::initial::Candidates;
use crate::types::model::{Meaning, Model, ModelError};

pub(crate) static REGISTER: Declaration = Declaration {
    name: "register",
    description: "one value: read, write; --initial VALUE (default: nil)",
    functions: &[Function::query(&["read", "r"]), Function::update(&["write", "w"])],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: Inference::Candidates {
        candidates,
        is_plausible: register_initial::is_plausible,
        open: None,
    },
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[] },
    property: Property::Linearizable {
        start: |initial| Ok(Linearizable::new(Register::new(initial.clone()))),
        levels: Levels::OfRegisters,
    },
    not_checked: &[],
};

pub(crate) static CAS_REGISTER: Declaration = Declaration {
    name: "cas-register",
    description: "one value: read, write, cas [expected new]; --initial VALUE (default: nil)",
    functions: &[
        Function::query(&["read", "r"]),
        Function::update(&["write", "w"]),
        Function::update(&["cas"]).with_mode(Mode::Conditional),
    ],
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[&REGISTER] },
    property: Property::Linearizable {
        start: |initial| Ok(Linearizable::new(Register::with_cas(initial.clone()))),
        levels: Levels::OfRegisters,
    },
    ..REGISTER
};

fn candidates(operations: &[Operation<'_>]) -> Candidates {
    register_initial::candidates(&TimedCall::all(&Register::with_cas(Value::Nil), operations, Some))
}

/// The error of a compare-and-set that failed because it compared unequal.
pub const PRECONDITION_FAILED: &str = "precondition-failed";

/// The models `register` and `cas-register`.
#[derive(Clone, Debug)]
pub struct Register {
    declaration: &'static Declaration,
    initial: Value,
}

impl Register {
    /// Returns a read-write register that initially holds `initial`.
    #[must_use]
    pub fn new(initial: Value) -> Register {
        Register::declared(&REGISTER, initial)
    }

    /// Returns a compare-and-set register that initially holds `initial`.
    #[must_use]
    pub fn with_cas(initial: Value) -> Register {
        Register::declared(&CAS_REGISTER, initial)
    }

    /// Returns a register with the name and the functions of `declaration`.
    pub(super) fn declared(declaration: &'static Declaration, initial: Value) -> Register {
        Register { declaration, initial }
    }
}

/// Interprets a compare-and-set.
pub(super) fn cas_meaning(
    operation: &Operation,
    expected: &Value,
    new: &Value,
) -> Meaning<RegisterCall> {
    if shape::failed_with(operation, PRECONDITION_FAILED) {
        Meaning::Completed(RegisterCall::CasUnequal(expected.clone()))
    } else if shape::failed_with(operation, shape::NOT_FOUND) {
        Meaning::Completed(RegisterCall::Read(Value::Nil))
    } else {
        let call = RegisterCall::Cas { expected: expected.clone(), new: new.clone() };
        shape::of_update(operation, call)
    }
}

impl Model for Register {
    type State = Value;
    type Call = RegisterCall;

    fn name(&self) -> &str {
        self.declaration.name
    }

    fn init(&self) -> Value {
        self.initial.clone()
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<RegisterCall>, ModelError> {
        match operation.f() {
            "read" | "r" => {
                Ok(shape::of_success(operation, |value| RegisterCall::Read(value.clone())))
            }
            "write" | "w" => {
                Ok(shape::of_update(operation, RegisterCall::Write(operation.value().clone())))
            }
            "cas" if self.declaration.function("cas").is_some() => {
                let Some([expected, new]) = operation.value().as_sequence() else {
                    let expected = "a pair [expected new]";
                    return Err(self.declaration.wrong_argument(operation, expected));
                };
                Ok(cas_meaning(operation, expected, new))
            }
            _ => Err(self.declaration.unknown_function(operation)),
        }
    }

    fn step(&self, current: &Value, call: &RegisterCall) -> Option<Value> {
        call.after(current)
    }

    fn refusal(&self, current: &Value, call: &RegisterCall) -> String {
        format!("{}, but the register holds {current}", call.past_tense())
    }

    fn is_finite(&self) -> bool {
        true
    }

    fn class(&self) -> Option<Class> {
        Some(Class::Register { initial: self.initial.clone() })
    }

    fn role<'c>(&self, call: &'c RegisterCall) -> Option<ClassCall<'c>> {
        Some(call.role())
    }

    fn accesses<'c>(&'c self, call: &'c RegisterCall) -> Vec<Access<'c>> {
        call.effects().into_iter().flatten().map(|effect| Access::of(&Value::Nil, effect)).collect()
    }

    fn initial_value(&self, _: &Value) -> &Value {
        &self.initial
    }

    fn describe_call(&self, call: &RegisterCall) -> String {
        match call {
            RegisterCall::Read(value) => format!("read → {value}"),
            RegisterCall::Write(value) => format!("write {value}"),
            RegisterCall::Append(value) => format!("append {value}"),
            RegisterCall::Cas { expected, new } => format!("cas {expected} → {new}"),
            RegisterCall::CasUnequal(expected) => format!("cas from {expected} failed"),
        }
    }

    fn describe_state(&self, current: &Value) -> String {
        format!("register = {current}")
    }
}
