//! Checks the external corpus, `../shared/histories/MANIFEST.tsv`, which is not part of this
//! repository.
//!
//! Its verdicts come from other checkers. If Labrys disagrees with one of them, assume that Labrys
//! is wrong until the history has been checked by hand.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use labrys_checker::spec::{CheckSpec, NilRead};
use labrys_checker::verdict::{MinimalHistory, Validity, Verdict};
use labrys_history::{ReadOptions, Value, read_history, read_value};

use crate::support::brute_force::{Timed, is_linearizable_by};
use crate::support::proofs;

/// A row of the manifest for a linearizability check.
struct Row {
    file: PathBuf,
    model: String,
    initial: Value,
    verdict: String,
}

/// The directory with the histories.
fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/histories")
}

#[expect(clippy::disallowed_methods, reason = "the test reads files so that the checker need not")]
fn rows(directory: &Path) -> Vec<Row> {
    let manifest =
        std::fs::read_to_string(directory.join("MANIFEST.tsv")).expect("the manifest can be read");
    let rows = manifest.lines().skip(1).filter_map(|line| {
        let columns: Vec<&str> = line.split('\t').collect();
        let [file, _, model, initial, checked_against, verdict, ..] = columns[..] else {
            panic!("a short row: {line}")
        };
        let model = unquoted(model);
        // "kv (get/put/append of strings …)"
        let name = model.split(' ').next().unwrap_or_default();
        (checked_against == "linearizable").then(|| Row {
            file: directory.join(file),
            model: name.to_owned(),
            initial: read_value(&unquoted(initial)).expect("EDN"),
            verdict: verdict.to_owned(),
        })
    });
    rows.collect()
}

/// Removes CSV quoting from a field.
fn unquoted(field: &str) -> String {
    match field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => field.to_owned(),
    }
}

fn verdict(row: &Row) -> Verdict {
    let history = read_history(&row.file, &ReadOptions::default())
        .unwrap_or_else(|error| panic!("{error}"))
        .history;
    // Knossos's recorded histories start from 0, and use nil for a read without a result.
    let nil_read = (row.initial == Value::Int(0)).then_some(NilRead::Any);
    let spec = CheckSpec {
        initial: Some(row.initial.to_string()),
        nil_read,
        allow_vacuous: true,
        ..CheckSpec::of_model(&row.model)
    };
    labrys_import::check(&history, &spec, &Default::default())
        .unwrap_or_else(|error| panic!("{}: {error}", row.file.display()))
}

#[test]
#[ignore = "reads ../shared, which is not in the repository"]
fn external_corpus_has_its_linearizability_verdicts() {
    let rows = rows(&directory());
    assert!(rows.len() > 90, "the manifest has {} rows about linearizability", rows.len());
    let models: BTreeSet<&str> = rows.iter().map(|row| row.model.as_str()).collect();
    assert!(
        ["cas-register", "kv", "multi-register", "mutex"]
            .iter()
            .all(|model| models.contains(model)),
        "{models:?}"
    );
    let mut wrong = Vec::new();
    for row in &rows {
        let verdict = verdict(row);
        let word = match verdict.validity {
            Validity::Valid => "valid",
            Validity::Unknown(_) => "unknown",
            Validity::Invalid => "invalid",
        };
        if word != row.verdict {
            let reason = &verdict.checks[0].reason;
            wrong.push(format!(
                "{}: {word}, and not {}: {reason}",
                row.file.display(),
                row.verdict
            ));
        }
    }
    assert!(wrong.is_empty(), "{} of {} rows: {}", wrong.len(), rows.len(), wrong.join("\n"));
}

/// Returns the state after a call, if the call is legal. It parses the call's description in the
/// evidence, and shares no code with the models. States are strings.
fn step(state: String, call: &str) -> Option<String> {
    let unchanged_if = |is_legal: bool| is_legal.then(|| state.clone());
    let words: Vec<&str> = call.split(' ').collect();
    match words[..] {
        [.., "(failed)"] => Some(state),
        ["read", "→", value] => unchanged_if(state == value),
        ["write", value] => Some(value.to_owned()),
        ["cas", "from", expected, "failed"] => unchanged_if(state != expected),
        ["cas", expected, "→", new] => (state == expected).then(|| new.to_owned()),
        ["acquire"] => (state == "free").then(|| "held".to_owned()),
        ["release"] => (state == "held").then(|| "free".to_owned()),
        ["acquire" | "release", "→", what] => unchanged_if(state == what),
        _ => text_step(&state, call),
    }
}

/// Like [`step`], for the strings of `kv`: `get "0" → "x 0 1 y"`.
fn text_step(state: &str, call: &str) -> Option<String> {
    let quoted: Vec<&str> = call.split('"').collect();
    match quoted[..] {
        ["get ", _, " → ", value, ""] => (state == value).then(|| state.to_owned()),
        ["put ", _, " ", value, ""] => Some(value.to_owned()),
        ["append ", _, " ", value, ""] => Some(format!("{state}{value}")),
        _ => panic!("the oracle does not know {call:?}"),
    }
}

fn is_linearizable(minimal: &MinimalHistory, initial: &Value) -> bool {
    let timed: Vec<Timed<&str>> = minimal
        .operations
        .iter()
        .map(|operation| Timed {
            call: operation.description.as_str(),
            invoked: operation.invoked_at,
            completed: operation.completed_at.unwrap_or(u64::MAX),
            optional: operation.completed_at.is_none(),
        })
        .collect();
    let initial = initial.as_text().map_or_else(|| initial.to_string(), str::to_owned);
    is_linearizable_by(step, &timed, initial)
}

#[test]
#[ignore = "reads ../shared, which is not in the repository"]
fn external_corpus_counterexamples_are_confirmed_by_brute_force() {
    let mut sizes = Vec::new();
    let mut models = BTreeSet::new();
    for row in rows(&directory()).iter().filter(|row| row.verdict == "invalid") {
        let name = row.file.display();
        let verdict = verdict(row);
        let proof = proofs(&verdict)[0].1;
        let minimal = proof
            .minimal
            .as_ref()
            .unwrap_or_else(|| panic!("{name} has no minimal counterexample"));
        assert!(!is_linearizable(minimal, &row.initial), "{name}: {minimal:#?}");
        sizes.push(minimal.operations.len());
        models.insert(row.model.clone());
    }
    assert!(
        ["cas-register", "kv", "mutex"].iter().all(|&model| models.contains(model)),
        "{models:?}"
    );
    assert!(sizes.len() > 40, "{sizes:?}");
    // The median counterexample must be small enough to read.
    sizes.sort_unstable();
    assert!(sizes[sizes.len() / 2] <= 6, "{sizes:?}");
}
