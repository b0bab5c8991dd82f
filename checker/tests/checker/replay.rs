//! A model's optimization hints, such as `is_pure`, must not cause a false `valid` even if they are
//! wrong: every linearization is replayed with `step` alone.

use labrys_checker::linearizable::{Algorithm, Search};
use labrys_checker::models::{Register, RegisterCall};
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_checker::{Class, ClassCall, Context, Linearizable, Meaning, Model, ModelError};
use labrys_history::{Operation, Value};

use crate::support::mini;

#[derive(Clone, Copy, Debug, PartialEq)]
enum FalseHint {
    /// Claims that writes do not change the state.
    WritesArePure,
    /// Claims that the register starts at 7.
    InitialValue,
}

/// A register that starts at 0, with one false hint.
struct WronglyHinted(Register, FalseHint);

impl Model for WronglyHinted {
    type State = <Register as Model>::State;
    type Call = RegisterCall;

    fn name(&self) -> &str {
        self.0.name()
    }

    fn init(&self) -> Self::State {
        self.0.init()
    }

    fn meaning(&self, operation: &Operation<'_>) -> Result<Meaning<RegisterCall>, ModelError> {
        self.0.meaning(operation)
    }

    fn step(&self, state: &Self::State, call: &RegisterCall) -> Option<Self::State> {
        self.0.step(state, call)
    }

    fn refusal(&self, state: &Self::State, call: &RegisterCall) -> String {
        self.0.refusal(state, call)
    }

    fn is_pure(&self, call: &RegisterCall) -> bool {
        self.1 == FalseHint::WritesArePure || self.0.is_pure(call)
    }

    fn class(&self) -> Option<Class> {
        (self.1 == FalseHint::InitialValue).then_some(Class::Register { initial: Value::Int(7) })
    }

    fn role<'c>(&'c self, call: &'c RegisterCall) -> Option<ClassCall<'c>> {
        self.0.role(call)
    }

    fn describe_call(&self, call: &RegisterCall) -> String {
        self.0.describe_call(call)
    }

    fn describe_state(&self, state: &Self::State) -> String {
        self.0.describe_state(state)
    }
}

#[test]
fn a_false_hint_gives_unknown_with_a_bug_report() {
    let stale = "0 inv w1; 0 ok; 0 inv r; 0 ok 0";
    for (hint, algorithm, text) in [
        (FalseHint::InitialValue, Algorithm::Auto, "0 inv r; 0 ok 7; 0 inv w1; 0 ok"),
        (FalseHint::WritesArePure, Algorithm::Only(Search::DepthFirst), stale),
        (FalseHint::WritesArePure, Algorithm::Only(Search::JustInTime), stale),
    ] {
        let model = || WronglyHinted(Register::new(Value::Int(0)), hint);
        let history = mini::history(text);
        let context = Context { algorithm, ..Context::default() };
        let operations = history.operations();
        let verdict = Linearizable::new(model()).check_operations(&operations, &context).unwrap();
        assert_eq!(
            verdict.validity,
            Validity::Unknown(UnknownKind::Limit),
            "{hint:?}, {algorithm:?}: {verdict:#?}"
        );
        assert!(verdict.reason.contains("bug in the checker"), "{verdict:#?}");
        assert!(verdict.reason.contains("is illegal in the linearization"), "{verdict:#?}");
    }
}
