//! States what a verdict assumes, with the option that says otherwise.

use labrys_checker::declaration::{DataModel, InitialValue};
use labrys_checker::spec::{Compare, NilRead};
use labrys_checker::transactions::consistency::Level;
use labrys_checker::verdict::Verdict;
use labrys_checker::{CheckSpec, Isolation, Property, Question, listed};
use labrys_history::{History, OrderBy, Value};

pub(super) fn of(
    history: &History,
    question: &Question,
    is_detected: bool,
    verdict: &Verdict,
) -> Vec<String> {
    let spec = &verdict.spec;
    let mut assumptions = Vec::new();
    let detected =
        if is_detected { " (detected from the operations; change with --model)" } else { "" };
    let is_by_anomalies = verdict.checks.iter().any(|check| check.checker == Isolation::NAME);
    let mut model = question.name().to_owned();
    let rw_register = DataModel::RwRegister.name();
    let level = match question.property() {
        // See `AnomaliesFirst`.
        Some(Property::Linearizable) if is_by_anomalies => {
            model = if is_detected {
                rw_register.to_owned()
            } else {
                format!("{model}, checked as {rw_register}")
            };
            Some(Level::default().name())
        }
        Some(Property::Linearizable) => Some("linearizable"),
        Some(Property::Isolation(_, level, _)) => Some(level.name()),
        Some(Property::Sessions(guarantee)) => Some(guarantee.name()),
        Some(Property::Workload) | None => None,
    };
    let level =
        level.map(|level| format!(", and the consistency level is {level}")).unwrap_or_default();
    // A run knows its workload, and begins with new keys.
    if spec.run.is_none() {
        assumptions.push(format!("the model is {model}{detected}{level}"));
        assumptions.extend(initial_state(history, question, verdict));
    }
    assumptions.extend(
        spec.assume.as_ref().map(|property| format!("single keys satisfy {property} (--assume)")),
    );
    if spec.nil_read == Some(NilRead::Any) {
        assumptions.push(format!(
            "a read of {} has no result, and matches any state (--nil-read)",
            Value::Nil
        ));
    }
    if spec.compare == Some(Compare::Loose) {
        assumptions.push(format!(
            "\"1\" equals 1, \"\" equals {}, and 0.10000000000000001 equals 0.1 (--compare)",
            Value::Nil
        ));
    }
    let read = &spec.read;
    let outcomes =
        read.outcomes.iter().map(|(text, outcome)| format!("{text:?} means {}", outcome.name()));
    let names =
        read.fields.iter().chain(&read.functions).map(|(from, to)| format!("{from} means {to}"));
    let mappings: Vec<String> = names.chain(outcomes).collect();
    if !mappings.is_empty() {
        assumptions.push(mappings.join(", "));
    }
    if history.order_by() == OrderBy::Time
        && history.has_keys()
        && matches!(question.property(), Some(Property::Linearizable))
    {
        assumptions.push(
            "operations on different keys that touch in time are concurrent, even those of one \
             client"
                .to_owned(),
        );
    }
    assumptions.extend(history.source().assumptions.iter().cloned());
    assumptions
}

fn initial_state(history: &History, question: &Question, verdict: &Verdict) -> Option<String> {
    if let Some("nil" | CheckSpec::UNKNOWN) = verdict.spec.initial.as_deref()
        && let Some(InitialValue::MapOrObserved(assumption)) =
            question.model().map(|model| model.initial)
    {
        return Some(format!("{assumption} (--initial)"));
    }
    Some(match verdict.spec.initial.as_deref() {
        None => {
            format!("the initial value is {}, as the file says", history.source().initial.as_ref()?)
        }

        Some("nil") => "the initial state is empty (change with --initial)".to_owned(),
        Some(CheckSpec::UNKNOWN) => {
            let held: Vec<String> =
                verdict.checks.iter().flat_map(|check| &check.held_before).cloned().collect();
            let examples =
                if held.is_empty() { String::new() } else { format!(": {}", listed(held)) };
            format!("the initial state is whatever explains the results{examples} (--initial)")
        }
        Some(value) => format!("the initial value is {value}"),
    })
}
