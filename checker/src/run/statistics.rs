//! [`Statistics`]: counts outcomes by function, and detects vacuous histories.
//!
//! An imported history is *unknown* if
//!
//! - it has no client operation that completed `ok`;
//! - a function was attempted and never completed `ok`. This does not apply to functions whose
//!   failure is a valid response (`cas`, `revoke`), nor to Jepsen operations that access no data
//!   (`crash`, which replaces a client);
//! - a client has lost results, e.g. with the error `["client-bug", …]`: they could show a
//!   violation.
//!
//! A run of Labrys is held to the stricter conditions of [`crate::coverage`] instead.
//! This checker never reports *invalid*. O(n log n).

use std::collections::BTreeMap;

use labrys_history::{Completion, EventKind, History, Operation, Value, is_lost_result};
use labrys_sort::InsertAll as _;
use serde::Serialize;
use serde_json::json;

use crate::types::checker::{CheckError, Checker, Context};
use crate::types::verdict::{CheckVerdict, UnknownKind};

/// Functions that may never succeed in a run, even if the system is correct.
const MAY_ALWAYS_FAIL: [&str; 4] = ["cas", "crash", "debug-topic-partitions", "revoke"];

/// The checker `operations-succeeded`.
#[derive(Clone, Copy, Debug)]
pub struct Statistics;

/// Outcome counts of one function.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Counts {
    ok: u64,
    fail: u64,
    info: u64,
}

/// Counts the outcomes of each function.
fn functions<'h>(operations: &[Operation<'h>]) -> BTreeMap<&'h str, Counts> {
    let mut functions: BTreeMap<&str, Counts> = BTreeMap::new();
    for operation in operations {
        let counts = functions.entry(operation.f()).or_default();
        match operation.completion().kind() {
            EventKind::Ok => counts.ok += 1,
            EventKind::Fail => counts.fail += 1,
            EventKind::Invoke | EventKind::Info => counts.info += 1,
        }
    }
    functions
}

pub(super) fn error_of<'h>(operation: &Operation<'h>) -> Option<&'h Value> {
    match operation.completion() {
        Completion::Ok { .. } => None,
        Completion::Fail { error, .. } | Completion::Info { error, .. } => error,
    }
}

/// Returns the reason why the run is vacuous, if it has no operations or some function never
/// succeeded. The reason lists each function that never succeeded, with that function's most
/// frequent error.
fn vacuity(functions: &BTreeMap<&str, Counts>, operations: &[Operation<'_>]) -> Option<String> {
    if functions.is_empty() {
        return Some("the history has no client operations".to_owned());
    }
    let none_succeeded = functions.values().all(|counts| counts.ok == 0);
    let must_succeed = |name: &str| none_succeeded || !MAY_ALWAYS_FAIL.contains(&name);
    let never_ok = functions.iter().filter(|(name, counts)| counts.ok == 0 && must_succeed(name));
    let mut attempts: BTreeMap<&str, Vec<Operation<'_>>> =
        never_ok.map(|(&name, _)| (name, Vec::new())).insert_all();
    if attempts.is_empty() {
        return None;
    }
    for operation in operations {
        if let Some(of_function) = attempts.get_mut(operation.f()) {
            of_function.push(*operation);
        }
    }
    let describe = |(name, attempts): (&str, Vec<Operation<'_>>)| {
        format!("{name} (attempts: {}{})", attempts.len(), most_frequent_error(&attempts))
    };
    let list = attempts.into_iter().map(describe).collect::<Vec<_>>().join(", ");
    let summary = if none_succeeded { "no operation succeeded" } else { "never succeeded" };
    Some(format!("{summary}: {list}"))
}

fn client_bug(operations: &[Operation<'_>]) -> Option<String> {
    let has_bug = |operation: &&Operation<'_>| error_of(operation).is_some_and(is_lost_result);
    let lost: Vec<Operation<'_>> = operations.iter().filter(has_bug).copied().collect();
    (!lost.is_empty()).then(|| {
        format!(
            "a bug in the client lost {} of the results{}",
            lost.len(),
            most_frequent_error(&lost)
        )
    })
}

/// Formats the most frequent error of `operations` as a suffix for a reason; empty if they have no
/// errors.
fn most_frequent_error(operations: &[Operation<'_>]) -> String {
    let mut errors: Vec<String> =
        operations.iter().filter_map(error_of).map(Value::to_string).collect();
    errors.sort_unstable();
    match errors.chunk_by(|a, b| a == b).max_by_key(|equal| equal.len()) {
        Some(most) => format!("; the most frequent error, {} times: {}", most.len(), most[0]),
        None => String::new(),
    }
}

impl Statistics {
    /// The checker's name.
    pub const NAME: &str = "operations-succeeded";
}

impl Checker for Statistics {
    fn name(&self) -> &str {
        Statistics::NAME
    }

    fn check(&self, history: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let operations = history.operations();
        let functions = functions(&operations);
        let mut doubt =
            vacuity(&functions, &operations).map(|why| (UnknownKind::NothingTested, why));
        if doubt.is_none()
            && history.detailed_events().any(|event| event.error().is_some_and(is_lost_result))
        {
            doubt = client_bug(&operations).map(|why| (UnknownKind::Incomplete, why));
        }
        let mut total = Counts::default();
        let mut statistics = BTreeMap::new();
        for (name, counts) in functions {
            total.ok += counts.ok;
            total.fail += counts.fail;
            total.info += counts.info;
            statistics.insert(format!("f.{name}"), json!(counts));
        }
        statistics.insert("total".to_owned(), json!(total));
        Ok(CheckVerdict { statistics, ..CheckVerdict::unknown_if(self.name(), doubt) })
    }
}
