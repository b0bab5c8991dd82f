//! Every output stays well formed and bounded when each string and number of its inputs is hostile.
//!
//! The tests serialize the inputs to JSON and replace the leaves with hostile values, so new fields
//! are covered without a change here.

use std::path::Path;

use labrys_checker::verdict::{Anomaly, Evidence, IsolationAnomaly, MinimalOperation, Verdict};
use labrys_history::{Event, History, Process};
use labrys_reports::ci::{Suite, annotations, junit, markdown};
use labrys_reports::summary::{self, Colour};
use labrys_reports::{Inputs, counterexample, linearizations, report};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::support::{Run, run};

/// Longer than the largest width that `format!` accepts.
const LENGTH: usize = 66_000;

fn poison() -> String {
    format!("\n::x\r\u{1b}[2J\u{9b}\0\u{ffff}\u{202e}<b>\n```\n{}", "Z".repeat(LENGTH))
}

/// Returns the JSON pointers of all leaves of `value`.
fn leaves(value: &Value, pointer: &str) -> Vec<String> {
    let below = |name: String, child| {
        leaves(child, &format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1")))
    };
    match value {
        Value::Array(items) => items
            .iter()
            .enumerate()
            .take(3)
            .flat_map(|(n, item)| below(n.to_string(), item))
            .collect(),
        Value::Object(fields) => {
            fields.iter().flat_map(|(name, field)| below(name.clone(), field)).collect()
        }
        _ => vec![pointer.to_owned()],
    }
}

/// Replaces each JSON leaf of `input` for which `hostile` returns a replacement. A leaf is left
/// alone if `T` could not be deserialized with the replacement, as happens with an enum's tag.
fn poisoned<T: Serialize + DeserializeOwned>(
    input: &T,
    hostile: impl Fn(&Value) -> Option<Value>,
) -> T {
    let original = serde_json::to_value(input).unwrap();
    let mut all = original.clone();
    for pointer in leaves(&original, "") {
        let Some(replacement) = hostile(original.pointer(&pointer).unwrap()) else { continue };
        let mut trial = original.clone();
        *trial.pointer_mut(&pointer).unwrap() = replacement.clone();
        if serde_json::from_value::<T>(trial).is_ok() {
            *all.pointer_mut(&pointer).unwrap() = replacement;
        }
    }
    serde_json::from_value(all).unwrap()
}

fn string(value: &Value) -> Option<Value> {
    value.is_string().then(|| poison().into())
}

/// The recorded run, with a transactional anomaly besides its stale read.
fn run_with_anomaly() -> Run {
    let mut run = run();
    let anomaly: IsolationAnomaly = serde_json::from_value(json!({
        "name": "G0",
        "violates": ["serializable"],
        "what": "a cycle",
        "is_shortest": true,
        "transactions": [{ "operation": 1, "completion": 2, "steps": ["T1"] }],
        "dependencies": [
            { "kind": "ww", "key": "x", "from_step": 0, "to_step": 0, "reason": "because" },
        ],
    }))
    .unwrap();
    let broken = Evidence::broken(Anomaly::TwoLeaders, "two leaders".to_owned(), vec![0, 1, 2]);
    run.verdict.checks[0].evidence.extend([Evidence::Anomaly(anomaly), broken]);
    run
}

fn assert_safe(inputs: &Inputs<'_>) {
    let rendered = report::render(inputs);
    let path = format!("a{}", &poison()[..40]);
    let path = Path::new(&path);
    let suites = [Suite::of(inputs, Some(path))];
    let outputs = [
        ("page", rendered.index_html),
        ("timeline", rendered.timeline_svg),
        ("latency", rendered.latency_svg),
        ("rate", rendered.rate_svg),
        ("clock", rendered.clock_svg.unwrap_or_default()),
        ("summary", summary::text(inputs, Some(path), Colour::Never)),
        ("linearizations", linearizations(inputs.verdict, inputs.history)),
        ("junit", junit(&suites)),
        ("markdown", markdown(&suites)),
        ("annotations", annotations(&suites)),
    ];
    for (name, text) in &outputs {
        let is_unsafe =
            |c: char| (c.is_control() && c != '\n') || matches!(c, '\u{ffff}' | '\u{202e}');
        assert_eq!(text.chars().find(|c| is_unsafe(*c)), None, "{name}");
        assert!(!text.contains("\n::x"), "{name} has an injected line");
        assert!(!text.contains(&"Z".repeat(2_000)), "{name} has a long value");
        assert!(!text.starts_with('<') || !text.contains("<b>"), "{name} has injected markup");
    }
    let page =
        counterexample::markdown(&poison(), inputs.verdict, inputs.history).unwrap_or_default();
    assert!(!page.contains('\u{1b}') && !page.contains("\n::x"));
}

#[test]
fn hostile_strings_in_a_verdict_and_a_description() {
    let run = run_with_anomaly();
    let verdict = poisoned(&run.verdict, string);
    let description = poisoned(&run.description, string);
    assert_safe(&Inputs { history: &run.history, verdict: &verdict, run: &description });
    let (history, verdict, description) = crate::support::hostile_run();
    assert_safe(&Inputs {
        history: &history,
        verdict: &poisoned(&verdict, string),
        run: &poisoned(&description, string),
    });
}

#[test]
fn huge_numbers_in_a_verdict() {
    let run = run_with_anomaly();
    for verdict in [&run.verdict, &crate::support::hostile_run().1] {
        let verdict: Verdict = poisoned(verdict, |value| value.is_u64().then(|| u64::MAX.into()));
        assert_safe(&Inputs { verdict: &verdict, ..run.inputs() });
    }
}

#[test]
fn hostile_names_values_and_times_in_a_history() {
    let run = run_with_anomaly();
    let value = labrys_history::Value::from(poison());
    let end_ns = run.history.events().last().unwrap().time_ns;
    let hostile = |event: &Event| {
        let mut event = event.clone();
        event.time_ns += u64::MAX - end_ns;
        // Poison the nemesis and observer events, and the operations around the violation, since
        // those appear in every output.
        if !event.process.is_client() || (495..510).contains(&event.index) {
            (event.f, event.value) = (poison().into(), value.clone());
            event = event.with_error(Some(value.clone()));
        }
        if event.process.is_client() {
            event.process = Process::Named(format!("{}{}", event.process, poison()).into());
            event.key = event.key.map(|_| value.clone());
        }
        event
    };
    let events = run.history.events().to_vec();
    let events = events.iter().filter(|event| !event.process.is_client() || event.index > 470);
    let history = History::from_validated(events.take(80).map(hostile).collect());
    assert_safe(&Inputs { history: &history, ..run.inputs() });
}

#[test]
fn a_huge_minimal_counterexample_is_drawn_in_part() {
    let operation = |n| MinimalOperation {
        operation: n,
        description: String::new(),
        invoked_at: n,
        completion: None,
        completed_at: None,
    };
    let operations = (0..LENGTH as u64).map(operation).collect();
    let minimal = labrys_checker::verdict::MinimalHistory { operations, ..Default::default() };
    assert!(
        counterexample::diagram(&minimal, 0, &History::default())
            .ends_with("and 65,800 more operations\n")
    );
}
