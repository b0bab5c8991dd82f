//! Encodes the history for the timeline script, with one array (column) per field of an operation. Times and event indices are
//! delta-coded, and strings are replaced by indices into one string table. This takes about 45 bytes per operation.
//!
//! The result is embedded in `<script type="application/json">`, which a `</script>` in a value would close. Every `<` is therefore written
//! as `\u003c`. That escape is valid only in JSON strings, which is also the only place where `<` can occur.

use std::collections::BTreeMap;

use labrys_history::Completion;
use serde::Serialize;
use serde_json::{Value, json};

use crate::describe::{self, display_key, display_name, shortened};
use crate::facts::{Facts, REASON_LIMIT, outcome};
use crate::faults::Fault;
use crate::logs::Logs;
use crate::nodes::Node;
use crate::proof::{Proof, Statement};
use crate::violations::{Violation, find};

/// Size budget of the string table. It bounds the size of the page when values keep growing during a run, as the lists of an append
/// workload do.
const STRINGS_BYTES: usize = 3_000_000;
/// String length limits in characters, tried in order until the table fits its budget.
const LENGTH_LIMITS: [usize; 4] = [400, 160, 60, 24];
/// Maximum number of violations that the timeline can select.
pub(crate) const VIOLATIONS_LIMIT: usize = 200;

/// The script's input. `assets/data.js` decodes it.
#[derive(Serialize)]
struct Page<'a> {
    end: u64,
    /// Whether times are nanoseconds rather than event positions.
    measured: bool,
    lanes: Vec<String>,
    functions: Vec<String>,
    keys: Vec<&'a str>,
    strings: Vec<String>,
    operations: Columns,
    faults: Vec<Value>,
    kinds: Vec<String>,
    nodes: Vec<Value>,
    /// The keys that are not linearizable, followed by the violated invariants and transactional anomalies.
    violations: Vec<Value>,
    /// (time, source, text).
    logs: Vec<(i64, &'a str, &'a str)>,
}

/// One entry per operation in each column, in order of invocation.
#[derive(Default, Serialize)]
struct Columns {
    /// Event index of the invocation, as a delta from the previous operation.
    index: Vec<u64>,
    /// Invocation time in nanoseconds, as a delta from the previous operation.
    time: Vec<u64>,
    /// Nanoseconds to the completion; -1 if there is none.
    duration: Vec<i64>,
    /// Event index of the completion minus that of the invocation; 0 if there is none.
    completion: Vec<u64>,
    process: Vec<Value>,
    lane: Vec<u32>,
    /// Index into `nodes` plus one; 0 if the node is unknown. Empty if no operation has a known node.
    node: Vec<u8>,
    f: Vec<u32>,
    /// 0 ok, 1 fail, 2 info.
    outcome: Vec<u8>,
    /// Index into `keys`; -1 if the operation has no key.
    key: Vec<i64>,
    /// This and the following columns hold indices into `strings`.
    label: Vec<u32>,
    value: Vec<u32>,
    result: Vec<u32>,
    error: Vec<u32>,
}

/// Table of interned strings. Index 0 is the empty string.
struct Strings {
    list: Vec<String>,
    position_of: BTreeMap<String, u32>,
    limit: usize,
    bytes: usize,
}

impl Strings {
    fn new(limit: usize) -> Strings {
        let mut strings = Strings { list: Vec::new(), position_of: BTreeMap::new(), limit, bytes: 0 };
        strings.intern(String::new());
        strings
    }

    fn intern(&mut self, text: String) -> u32 {
        let text = if text.len() > self.limit { shortened(&text, self.limit) } else { text };
        if let Some(position) = self.position_of.get(&text) {
            return *position;
        }
        self.bytes += text.len() + 3;
        let position = u32::try_from(self.list.len()).unwrap_or(0);
        self.list.push(text.clone());
        self.position_of.insert(text, position);
        position
    }
}

/// Returns the timeline's data as JSON that is safe inside a script element.
pub(crate) fn json(facts: &Facts<'_>, logs: &Logs<'_>) -> String {
    let functions: Vec<&str> = facts.functions.keys().map(String::as_str).collect();
    let keys: Vec<&str> = facts.keys.iter().map(|key| key.text.as_str()).collect();
    let key_positions: BTreeMap<&str, i64> = keys.iter().copied().zip(0..).collect();
    let (mut operations, strings) = columns(facts, &functions, &key_positions);
    if facts.nodes.of_operation.iter().any(Option::is_some) {
        operations.node =
            facts.nodes.of_operation.iter().map(|node| node.map_or(0, |node| node + 1)).collect();
    }
    let violations = facts.violations.iter().take(VIOLATIONS_LIMIT);
    let violations = violations.map(|violation| violation_row(facts, &key_positions, violation));
    let statements = facts.statements.iter().map(|statement| statement_row(facts, &key_positions, statement));
    let page = Page {
        end: facts.end_ns,
        measured: facts.times == describe::Times::Measured,
        lanes: (0..facts.lanes.processes.len()).map(|lane| facts.lanes.name(lane)).collect(),
        functions: functions.iter().map(display_name).collect(),
        strings: strings.list,
        operations,
        faults: facts.faults.iter().map(|fault| fault_row(facts, fault)).collect(),
        kinds: facts.fault_kinds.iter().map(display_name).collect(),
        nodes: facts.nodes.list.iter().map(node_row).collect(),
        violations: violations.chain(statements).collect(),
        logs: logs.lines.iter().map(|line| (line.time_ns, &*line.source, &*line.text)).collect(),
        keys,
    };
    match serde_json::to_string(&page) {
        Ok(text) => script_safe(&text),
        Err(error) => unreachable!("the page data is always serializable: {error}"),
    }
}

pub(crate) fn script_safe(json: &str) -> String {
    labrys_sanitize::text::json(json).replace('<', "\\u003c")
}

fn columns(facts: &Facts<'_>, functions: &[&str], keys: &BTreeMap<&str, i64>) -> (Columns, Strings) {
    let [longer @ .., shortest] = LENGTH_LIMITS;
    let with_limit = |limit| columns_with(facts, functions, keys, limit);
    let fitting = longer.into_iter().map(with_limit).find(|(_, strings)| strings.bytes <= STRINGS_BYTES);
    fitting.unwrap_or_else(|| with_limit(shortest))
}

fn columns_with(
    facts: &Facts<'_>,
    functions: &[&str],
    keys: &BTreeMap<&str, i64>,
    limit: usize,
) -> (Columns, Strings) {
    let mut strings = Strings::new(limit);
    let mut columns = Columns::default();
    let (mut last_index, mut last_time) = (0, 0);
    for (operation, lane) in facts.operations.iter().zip(&facts.lanes.of_operation) {
        let (index, time) = (operation.invoke_index(), operation.invoke_time_ns());
        columns.index.push(index.wrapping_sub(last_index));
        columns.time.push(time.saturating_sub(last_time));
        (last_index, last_time) = (index, time);
        let duration =
            operation.completion().time_ns().and_then(|end| i64::try_from(end.saturating_sub(time)).ok());
        columns.duration.push(duration.unwrap_or(-1));
        columns.completion.push(operation.completion().index().map_or(0, |end| end.saturating_sub(index)));
        let process = operation.process();
        let named = || display_name(process).into();
        columns.process.push(process.number().map_or_else(named, Into::into));
        columns.lane.push(*lane);
        let f = functions.binary_search(&operation.f()).unwrap_or(0);
        columns.f.push(u32::try_from(f).unwrap_or(0));
        columns.outcome.push(outcome(operation.completion()) as u8);
        let key = operation.key().and_then(|key| keys.get(display_key(key).as_str()).copied());
        columns.key.push(key.unwrap_or(-1));
        columns.label.push(strings.intern(describe::label(operation)));
        columns.value.push(strings.intern(text_or_empty(operation.value())));
        let (result, error) = match operation.completion() {
            Completion::Ok { value, .. } => (value.to_string(), None),
            Completion::Fail { value, error, .. } | Completion::Info { value, error, .. } => {
                (text_or_empty(value), error)
            }
        };
        columns.result.push(strings.intern(result));
        columns.error.push(strings.intern(error.map_or_else(String::new, text_or_empty)));
    }
    (columns, strings)
}

fn text_or_empty(value: &labrys_history::Value) -> String {
    if value.is_nil() { String::new() } else { value.to_string() }
}

fn fault_row(facts: &Facts<'_>, fault: &Fault) -> Value {
    let end = fault.end_ns(facts.end_ns);
    json!({
        "id": display_name(&fault.id),
        "kind": facts.kind_of(fault),
        "colour": facts.colour_of(&fault.kind),
        "what": shortened(&fault.what, 200),
        "nodes": shortened(&fault.nodes.join(" "), 400),
        "effect": fault.effect(),
        "evidence": shortened(&fault.evidence, 200),
        "error": shortened(&fault.errors.join("; "), 200),
        // Start and end of apply, then start and end of undo. If the fault was never undone, the last two are the end of the history.
        "times": [fault.apply_ns, fault.applied_ns.unwrap_or(fault.apply_ns), fault.undo_ns.unwrap_or(end), end],
        "open": fault.undone_ns.is_none(),
    })
}

fn violation_row(facts: &Facts<'_>, keys: &BTreeMap<&str, i64>, violation: &Violation<'_>) -> Value {
    // The script identifies an operation by its position in the columns, or by -1 if the history lacks it.
    let position =
        |index: u64| find(&facts.operations, index).and_then(|at| i64::try_from(at).ok()).unwrap_or(-1);
    let proof = violation.proof;
    let key = violation.key.as_deref();
    let steps = proof.longest_linearization.iter();
    let steps: Vec<_> = steps.map(|step| (position(step.operation), shortened(&step.state, 60))).collect();
    let candidates = proof.candidates.iter();
    let candidates: Vec<_> = candidates
        .map(|candidate| (position(candidate.operation), shortened(&candidate.reason, 300)))
        .collect();
    json!({
        "key": key.and_then(|key| keys.get(key).copied()).unwrap_or(-1),
        "title": key.map_or_else(|| "the history".to_owned(), |key| format!("key {key}")),
        "reason": shortened(&proof.what, REASON_LIMIT),
        "end": violation.prefix_end_ns,
        "flag": "not linearizable from here on",
        "violates": true,
        "leads": facts.leading_violation().is_some_and(|first| std::ptr::eq(first, violation)),
        "proof": proof_rows(&violation.shown),
        "operation": position(proof.operation),
        "window": violation.window_ns,
        "state": shortened(&proof.state, 200),
        // `steps` lists the end of the linearization, as (operation, resulting state). `omitted` counts the steps before it.
        "omitted": proof.omitted_steps,
        "steps": steps,
        "candidates": candidates,
    })
}

/// Encodes a violated invariant or an anomaly in the same shape as `violation_row`, with no steps and no candidates.
fn statement_row(facts: &Facts<'_>, keys: &BTreeMap<&str, i64>, statement: &Statement<'_>) -> Value {
    let proof = &statement.proof;
    let mut operation_keys = proof.operations.iter().map(|shown| facts.operations[shown.position].key());
    let shared =
        operation_keys.next().flatten().filter(|first| operation_keys.all(|key| key == Some(*first)));
    let title = statement.evidence.anomaly().title();
    json!({
        "key": shared.and_then(|key| keys.get(display_key(key).as_str()).copied()).unwrap_or(-1),
        "title": title,
        "reason": shortened(statement.what, 300),
        "end": proof.at_ns,
        "flag": title,
        "violates": statement.is_violation,
        "leads": facts.leading_statement().is_some_and(|first| std::ptr::eq(first, statement)),
        "proof": proof_rows(proof),
        "operation": -1,
        "window": proof.window_ns(facts.end_ns),
        "steps": [],
        "candidates": [],
    })
}

/// Encodes a proof as (position, description) of each operation.
fn proof_rows(proof: &Proof) -> Vec<(usize, &str)> {
    proof.operations.iter().map(|shown| (shown.position, shown.description.as_str())).collect()
}

fn node_row(node: &Node) -> Value {
    let spans = node
        .spans
        .iter()
        .map(|span| (span.state.class(), span.from_ns, span.to_ns, shortened(&span.label, 200)));
    json!({ "name": node.name, "role": node.role, "spans": spans.collect::<Vec<_>>() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_in_a_string_can_end_the_script_element() {
        let hostile = serde_json::to_string("</script><script>alert(1)</script><!--\u{2028}").unwrap();
        let safe = script_safe(&hostile);
        assert!(!safe.contains('<') && !safe.contains('\u{2028}'));
        assert_eq!(
            serde_json::from_str::<String>(&safe).unwrap(),
            serde_json::from_str::<String>(&hostile).unwrap()
        );
    }

    #[test]
    fn equal_strings_are_stored_once_and_long_ones_are_cut() {
        let mut strings = Strings::new(10);
        let long = "x".repeat(50);
        assert_eq!(
            [strings.intern("a".into()), strings.intern(long.clone()), strings.intern("a".into())],
            [1, 2, 1]
        );
        assert_eq!(strings.list[2], format!("{}… (40 more characters)", "x".repeat(10)));
    }
}
