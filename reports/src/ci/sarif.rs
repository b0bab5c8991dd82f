//! SARIF 2.1.0 for code scanning, with one result per invalid or unknown case.
//!
//! A result points to the line of an event in the history file. If that line is not known, it points to line 1, because GitHub rejects
//! the whole file if any result lacks a location.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use labrys_checker::verdict::Validity;
use serde_json::{Value, json};

use super::{Case, Suite, definition};

/// Formats the results as a SARIF log.
#[must_use]
pub fn sarif(suites: &[Suite]) -> String {
    let cases = || suites.iter().flat_map(|suite| suite.cases.iter().map(move |case| (suite, case)));
    let results: Vec<Value> = cases().filter_map(|(suite, case)| result(suite, case)).collect();
    let checkers: BTreeSet<&str> =
        cases().filter(|(_, case)| case.validity.is_some()).map(|(_, case)| case.checker.as_str()).collect();
    let rules: Vec<Value> = checkers.into_iter().map(rule).collect();
    let failures: Vec<Value> = cases()
        .filter(|(_, case)| case.validity.is_none())
        .map(|(suite, case)| json!({ "level": "error", "message": message(suite, case) }))
        .collect();
    let scopes = suites.iter().filter(|suite| !suite.scope.is_empty());
    let scopes: Vec<Value> =
        scopes.map(|suite| json!({ "level": "note", "message": { "text": format!("{}: {}", suite.name, suite.scope.join("\n")) } })).collect();
    let log = json!({
        "$schema": "https://json.schemastore.org/sarif-2.1.0.json",
        "version": "2.1.0",
        "runs": [{
            "tool": { "driver": { "name": "Labrys", "version": env!("CARGO_PKG_VERSION"), "rules": rules } },
            "invocations": [{
                "executionSuccessful": failures.is_empty(),
                "toolExecutionNotifications": failures,
                "toolConfigurationNotifications": scopes,
            }],
            "results": results,
        }],
    });
    format!("{log:#}\n")
}

fn rule(checker: &str) -> Value {
    let definition = definition(checker).map(|definition| format!("{definition} ")).unwrap_or_default();
    json!({
        "id": checker,
        "shortDescription": { "text": checker },
        "fullDescription": { "text": format!("The history must pass the check {checker}.") },
        "help": { "text": format!("{definition}The message of each result has the reason and the evidence.") },
    })
}

fn result(suite: &Suite, case: &Case) -> Option<Value> {
    let level = match case.validity? {
        Validity::Valid => return None,
        Validity::Unknown => "warning",
        Validity::Invalid => "error",
    };
    Some(json!({
        "ruleId": case.checker,
        "level": level,
        "message": message(suite, case),
        "locations": [{
            "physicalLocation": {
                "artifactLocation": { "uri": uri(&suite.file) },
                "region": { "startLine": case.line },
            },
        }],
    }))
}

fn message(suite: &Suite, case: &Case) -> Value {
    json!({ "text": format!("{}: {}", suite.name, suite.explanation(case)) })
}

/// Converts a path to a repository-relative reference, or to a `file://` URI if it is absolute.
fn uri(path: &str) -> String {
    let mut uri = if path.starts_with('/') { "file://".to_owned() } else { String::new() };
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte) {
            uri.push(char::from(byte));
        } else {
            let _ = write!(uri, "%{byte:02X}");
        }
    }
    uri
}
