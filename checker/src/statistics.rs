//! [`Statistics`]: how many operations of each function ended how, and whether the run exercised anything at all.
//!
//! A run in which nothing succeeded proves nothing, so it is *unknown*, never valid:
//! - no client operation at all, or none that ended `ok`;
//! - a function that was attempted and never once ended `ok`, unless it is one whose failure is an answer: a `cas` may find another value
//!   every time, a `revoke` a lease that has ended; or one of Jepsen's that reads and writes nothing, as `crash`, which replaces a client. Most of
//!   all reads: without one, nothing was observed;
//! - a run of the harness without faults, in which operations succeeded in fewer than half of the seconds: the system hung, or the clients do
//!   not work. With faults, that is for [`Available`](crate::invariants::Available), which has limits.
//!
//! This checker finds nothing invalid. O(n log n).

use std::collections::BTreeMap;

use labrys_history::{Completion, EventKind, History, Operation};
use rustc_hash::FxHashMap;
use serde_json::json;

use crate::check::{CheckError, Checker, Context};
use crate::invariants::{attempts, seconds_with_success};
use crate::observer::applied_faults;
use crate::verdict::{CheckVerdict, Validity};

/// Functions that may fail every time in a sound run.
const MAY_ALWAYS_FAIL: [&str; 4] = ["cas", "crash", "debug-topic-partitions", "revoke"];

/// In a shorter run, a slow machine may need half of the time for the first answers.
const SHORT_RUN_S: u64 = 5;

/// The checker `statistics`.
#[derive(Clone, Copy, Debug)]
pub struct Statistics;

/// How the operations of one function ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    ok: u64,
    fail: u64,
    info: u64,
}

pub(crate) struct Function<'h> {
    pub name: &'h str,
    counts: Counts,
    /// Its first operations.
    pub first: Vec<Operation<'h>>,
}

/// The functions of a history in order of their names, each with so many operations at most. O(n).
pub(crate) fn functions<'h>(operations: &[Operation<'h>], first: usize) -> Vec<Function<'h>> {
    let mut functions: Vec<Function<'h>> = Vec::new();
    let mut place_of: FxHashMap<&str, usize> = FxHashMap::default();
    for operation in operations {
        let place = *place_of.entry(operation.f()).or_insert(functions.len());
        if place == functions.len() {
            functions.push(Function { name: operation.f(), counts: Counts::default(), first: Vec::new() });
        }
        let function = &mut functions[place];
        match operation.completion().kind() {
            EventKind::Ok => function.counts.ok += 1,
            EventKind::Fail => function.counts.fail += 1,
            EventKind::Invoke | EventKind::Info => function.counts.info += 1,
        }
        if function.first.len() < first {
            function.first.push(*operation);
        }
    }
    functions.sort_unstable_by_key(|function| function.name);
    functions
}

/// Returns why the operations prove nothing, if some function never succeeded. Each such function is reported with its own most frequent error.
fn vacuity(functions: &[Function<'_>], operations: &[Operation<'_>]) -> Option<String> {
    if functions.is_empty() {
        return Some("the history has no client operations".to_owned());
    }
    let none_succeeded = functions.iter().all(|function| function.counts.ok == 0);
    let never_ok = functions.iter().filter(|function| {
        function.counts.ok == 0 && (none_succeeded || !MAY_ALWAYS_FAIL.contains(&function.name))
    });
    let mut attempts: BTreeMap<&str, Vec<Operation<'_>>> =
        never_ok.map(|function| (function.name, Vec::new())).collect();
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

/// Why a run without faults proves little although operations succeeded, if that is so.
fn hang(history: &History) -> Option<String> {
    let (succeeded_s, all_s) = seconds_with_success(history)?;
    let is_hang = all_s >= SHORT_RUN_S && 2 * succeeded_s < all_s && applied_faults(history).is_empty();
    let attempts = is_hang.then(|| attempts(history))?;
    // If all of them succeeded, the system is only slow.
    attempts.iter().any(|operation| operation.completion().kind() != EventKind::Ok).then(|| {
        let error = most_frequent_error(&attempts);
        format!("operations succeeded in only {succeeded_s} of {all_s} s, though no fault was active{error}")
    })
}

/// The error that most of these operations ended with, in words; empty if none was recorded.
fn most_frequent_error(operations: &[Operation<'_>]) -> String {
    let mut errors: Vec<String> = Vec::new();
    for operation in operations {
        if let Completion::Fail { error: Some(error), .. } | Completion::Info { error: Some(error), .. } =
            operation.completion()
        {
            errors.push(error.to_string());
        }
    }
    errors.sort_unstable();
    match errors.chunk_by(|a, b| a == b).max_by_key(|equal| equal.len()) {
        Some(most) => format!("; the most frequent error, {} times: {}", most.len(), most[0]),
        None => String::new(),
    }
}

impl Statistics {
    /// The checker's name.
    pub const NAME: &str = "statistics";
}

impl Checker for Statistics {
    fn name(&self) -> &str {
        Statistics::NAME
    }

    fn check(&self, history: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let operations = history.operations();
        let functions = functions(&operations, 0);
        let vacuity = vacuity(&functions, &operations).or_else(|| hang(history));
        let mut total = Counts::default();
        let mut statistics = BTreeMap::new();
        for Function { name, counts, .. } in functions {
            total.ok += counts.ok;
            total.fail += counts.fail;
            total.info += counts.info;
            statistics.insert(format!("f.{name}"), counts.to_json());
        }
        statistics.insert("total".to_owned(), total.to_json());
        let validity = if vacuity.is_some() { Validity::Unknown } else { Validity::Valid };
        let reason = vacuity.unwrap_or_default();
        Ok(CheckVerdict { statistics, ..CheckVerdict::new(self.name(), validity, reason, Vec::new()) })
    }
}

impl Counts {
    fn to_json(self) -> serde_json::Value {
        json!({ "ok": self.ok, "fail": self.fail, "info": self.info })
    }
}
