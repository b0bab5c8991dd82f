//! Explains a wrong read of a register or a set: the anomaly, the possible values, and the writer of the value
//! returned.
//!
//! This works on the history rather than on the search, which never sees failed writes.
//!
//! A read may return the initial value, or the value of a write invoked before the read completed, unless that value was certainly
//! overwritten, because another write ran entirely between that write and the read. If this rule excludes the returned value, the
//! explanation lists the possible values and names the write that the read missed, if there is one. Otherwise it names an operation
//! that had already seen a newer value or, if there is none, a state that was possible.

use std::fmt::Write as _;

use labrys_history::{Completion, EventKind, Operation, Value};
use rustc_hash::{FxHashMap, FxHashSet};

use crate::model::elements;
use crate::verdict::NonLinearizable;

/// Maximum number of possible values to list.
const VALUES_LIMIT: usize = 4;

const STALE_READ: &str = "Stale read";
const NON_LINEARIZABLE_READ: &str = "Non-linearizable read";

/// An operation that may write a register, and its value.
struct Written<'h> {
    operation: &'h Operation<'h>,
    value: &'h Value,
}

impl<'h> Written<'h> {
    fn of(operation: &'h Operation<'h>) -> Option<Written<'h>> {
        let value = match operation.f() {
            "write" | "w" | "put" => operation.value(),
            "delete" | "remove" => &Value::Nil,
            "cas" => operation.value().as_sequence().filter(|pair| pair.len() == 2)?.last()?,
            _ => return None,
        };
        Some(Written { operation, value })
    }

    fn outcome(&self) -> EventKind {
        self.operation.completion().kind()
    }

    /// Returns whether the write certainly took effect before `at`.
    fn is_done_before(&self, at: u64) -> bool {
        self.outcome() == EventKind::Ok && self.operation.completed_at().is_some_and(|ended| ended < at)
    }

    /// Describes the call: `write 4`, `cas 2 → 4`, `delete`.
    fn call(&self) -> String {
        match (self.operation.f(), self.operation.value().as_sequence()) {
            ("cas", Some([expected, new])) => format!("cas {expected} → {new}"),
            (f @ ("delete" | "remove"), _) => f.to_owned(),
            (f, _) => format!("{f} {}", self.operation.value()),
        }
    }
}

fn is_read(operation: &Operation) -> bool {
    matches!(operation.f(), "read" | "r" | "get")
}

/// Returns a value that the register certainly held at some point during the operation.
fn value_held<'h>(operation: &'h Operation<'h>) -> Option<&'h Value> {
    match operation.completion() {
        Completion::Ok { value, .. } if is_read(operation) => Some(value),
        Completion::Ok { .. } => Written::of(operation).map(|write| write.value),
        Completion::Fail { .. } | Completion::Info { .. } => None,
    }
}

/// Formats an operation as `#1258 (process 18)`.
fn named(operation: &Operation) -> String {
    format!("#{} (process {})", operation.invoke_index(), operation.process())
}

pub(super) struct Reason {
    /// The anomaly's name, e.g. `Stale read`.
    pub anomaly: &'static str,
    /// A short summary, e.g. `#1258 read 4 instead of 1`.
    pub headline: String,
    /// The full explanation, e.g. `#1258 (process 18) read 4 after write 1 (#1229) had completed. Only 1 was possible. 4 was
    /// written by #1194 (process 15).`
    pub text: String,
}

/// Explains a wrong read of a register; returns `None` for other operations. `operations` are all those on the key, in
/// order. O(n), plus the square of the number of possible values.
pub(super) fn of_read(operations: &[Operation], initial: &Value, proof: &NonLinearizable) -> Option<Reason> {
    let read = operations.iter().find(|operation| operation.invoke_index() == proof.operation)?;
    let Completion::Ok { value: returned, .. } = read.completion() else { return None };
    // With appends, no single operation wrote the value.
    if !is_read(read) || operations.iter().any(|operation| operation.f() == "append") {
        return None;
    }
    let written: Vec<Written<'_>> = operations.iter().filter_map(Written::of).collect();
    // The last-invoked write that completed before the read. It overwrote every write that completed before its
    // invocation.
    let before = written.iter().filter(|write| write.is_done_before(read.invoked_at()));
    let latest = before.max_by_key(|write| write.operation.invoked_at());
    let possible = possible(&written, latest, initial, read);
    let mut text = format!("{} read {returned}", named(read));
    let name = format!("#{}", read.invoke_index());
    let (anomaly, headline) = if !possible.contains(&returned) {
        let wrote_it_earlier =
            |write: &Written<'_>| write.value == returned && write.is_done_before(read.invoked_at());
        let missed = latest.filter(|_| returned == initial || written.iter().any(wrote_it_earlier));
        text.push_str(&instead_of(&possible, missed, in_counterexample(&written, proof, read, returned)));
        let anomaly = if missed.is_some() { STALE_READ } else { unwritten(&written, read, returned) };
        (anomaly, format!("{name} read {returned} instead of {}", listed(&possible)))
    } else if let Some((operation, value)) = newer(operations, &written, initial, read, returned) {
        let verb = if is_read(operation) { "read" } else { "written" };
        let _ = write!(text, ", but {} had already {verb} the newer value {value}.", named(operation));
        (STALE_READ, format!("{name} read {returned}, but {value} was newer"))
    } else {
        let example = if proof.state.is_empty() { String::new() } else { format!(", e.g. {}", proof.state) };
        let _ = write!(text, ", but the other operations allow only other values{example}.");
        (NON_LINEARIZABLE_READ, format!("{name} read {returned}, which was not possible"))
    };
    let _ = write!(text, " {}", writer(&written, initial, read, returned));
    Some(Reason { anomaly, headline, text })
}

/// Returns the last write of the minimal counterexample that `read` missed. Reports draw that counterexample, so the explanation should
/// name one of its writes.
fn in_counterexample<'w, 'h>(
    written: &'w [Written<'h>],
    proof: &NonLinearizable,
    read: &Operation,
    returned: &Value,
) -> Option<&'w Written<'h>> {
    let shown: FxHashSet<u64> =
        proof.minimal.as_ref()?.operations.iter().map(|shown| shown.operation).collect();
    let before = written.iter().filter(|write| write.is_done_before(read.invoked_at()));
    let before = before.filter(|write| shown.contains(&write.operation.invoke_index()));
    before.max_by_key(|write| write.operation.invoked_at()).filter(|write| write.value != returned)
}

/// Names the anomaly of a read whose value no earlier or concurrent write can explain.
fn unwritten(written: &[Written<'_>], read: &Operation, returned: &Value) -> &'static str {
    let writes = || written.iter().filter(|write| write.value == returned);
    let is_in_time = |write: &&Written<'_>| Some(write.operation.invoked_at()) < read.completed_at();
    match writes().filter(is_in_time).map(|write| write.outcome() == EventKind::Fail).min() {
        Some(true) => "Read of a failed write",
        None if writes().any(|write| write.outcome() != EventKind::Fail) => "Read from the future",
        None => "Read of an unwritten value",
        Some(false) => NON_LINEARIZABLE_READ,
    }
}

/// Returns the rest of the first sentence: the writes that a stale read missed, and the possible values. `missed` is the last of those
/// writes, and `drawn` is the one in the minimal counterexample.
fn instead_of(possible: &[&Value], missed: Option<&Written<'_>>, drawn: Option<&Written<'_>>) -> String {
    let values = listed(possible);
    let Some(missed) = missed else { return format!(", but only {values} was possible.") };
    let name = |write: &Written<'_>| format!("{} (#{})", write.call(), write.operation.invoke_index());
    let mut writes: Vec<String> = drawn.into_iter().chain([missed]).map(name).collect();
    writes.dedup();
    format!(" after {} had completed. Only {values} was possible.", writes.join(" and "))
}

/// Formats `1, 2 or 3`, abbreviating long lists.
fn listed(values: &[&Value]) -> String {
    let mut items: Vec<String> = values.iter().take(VALUES_LIMIT).map(ToString::to_string).collect();
    if values.len() > VALUES_LIMIT {
        let others = values.len() - VALUES_LIMIT;
        items.push(if others == 1 {
            "one other value".to_owned()
        } else {
            format!("one of {others} other values")
        });
    }
    match items.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} or {last}", others.join(", ")),
        _ => items.concat(),
    }
}

/// Returns the values that real time allows `read` to return. The first is that of the `latest` write, or else the
/// initial value.
fn possible<'h>(
    written: &'h [Written<'h>],
    latest: Option<&'h Written<'h>>,
    initial: &'h Value,
    read: &Operation,
) -> Vec<&'h Value> {
    let ended = read.completed_at().unwrap_or(u64::MAX);
    let since = latest.map_or(0, |latest| latest.operation.invoked_at());
    let mut possible = vec![latest.map_or(initial, |latest| latest.value)];
    for write in written {
        let is_visible = match write.outcome() {
            EventKind::Fail => false,
            EventKind::Ok => write.operation.completed_at().is_some_and(|at| at >= since),
            EventKind::Info | EventKind::Invoke => true,
        };
        if is_visible && write.operation.invoked_at() < ended && !possible.contains(&write.value) {
            possible.push(write.value);
        }
    }
    possible
}

/// Returns the last operation before `read` that saw a value newer than `returned`, and that value. Returns `None` if
/// there is none, or if `returned` does not have exactly one source (a write or the initial value), because "newer" is then ambiguous.
/// O(n).
fn newer<'h>(
    operations: &'h [Operation<'h>],
    written: &[Written<'_>],
    initial: &Value,
    read: &Operation,
    returned: &Value,
) -> Option<(&'h Operation<'h>, &'h Value)> {
    let mut occurrences = usize::from(returned == initial);
    let mut first_written: FxHashMap<&Value, u64> = FxHashMap::default();
    for write in written.iter().filter(|write| write.outcome() != EventKind::Fail) {
        occurrences += usize::from(write.value == returned);
        first_written.entry(write.value).or_insert(write.operation.invoked_at());
    }
    first_written.insert(initial, 0);
    if occurrences != 1 {
        return None;
    }
    // A write that takes effect after `since` is newer than `returned`. Every write is newer than the initial value.
    let showing = operations.iter().filter(|operation| value_held(operation) == Some(returned));
    let since = showing.filter_map(Operation::completed_at).min().filter(|_| returned != initial);
    let mut values =
        operations.iter().rev().filter_map(|operation| Some((operation, value_held(operation)?)));
    values.find(|(operation, value)| {
        let is_before = operation.completed_at().is_some_and(|at| at < read.invoked_at());
        let earliest = first_written.get(*value).copied().max(Some(operation.invoked_at()));
        is_before && *value != returned && earliest > since
    })
}

/// Returns a sentence about the operation that wrote `returned`.
fn writer(written: &[Written<'_>], initial: &Value, read: &Operation, returned: &Value) -> String {
    let ended = read.completed_at().unwrap_or(u64::MAX);
    let of_kind = |kind: EventKind| {
        let is_match = |write: &&Written<'_>| write.value == returned && write.outcome() == kind;
        written.iter().rev().filter(is_match).find(|write| write.operation.invoked_at() < ended)
    };
    if let Some(write) = of_kind(EventKind::Ok) {
        return format!("{returned} was written by {}.", named(write.operation));
    }
    if let Some(write) = of_kind(EventKind::Info) {
        return format!(
            "#{} (process {}, {}, outcome unknown) tried to write {returned}.",
            write.operation.invoke_index(),
            write.operation.process(),
            write.call()
        );
    }
    if let Some(write) = of_kind(EventKind::Fail) {
        return format!(
            "{returned} was written only by {}, which failed. A failed write must not be visible.",
            named(write.operation)
        );
    }
    if returned == initial {
        return format!("{returned} is the initial value.");
    }
    match written.iter().find(|write| write.value == returned && write.outcome() != EventKind::Fail) {
        Some(later) => {
            format!("{returned} was first written by {}, which began later.", named(later.operation))
        }
        None => format!("No operation wrote {returned}."),
    }
}

/// Explains a wrong read of a whole set by naming a missing or an unexpected element. Returns `None` if real time alone shows
/// neither. O(n).
pub(super) fn of_members(operations: &[Operation], proof: &NonLinearizable) -> Option<Reason> {
    let read = operations.iter().find(|operation| operation.invoke_index() == proof.operation)?;
    let Completion::Ok { value, .. } = read.completion() else { return None };
    let seen: FxHashSet<&Value> = elements(value)?.iter().collect();
    if read.f() != "read" || operations.iter().any(|operation| operation.f() == "remove") {
        return None;
    }
    let (name, reader) = (format!("#{}", read.invoke_index()), named(read));
    let added = || operations.iter().filter(|operation| operation.f() == "add");
    let completed_before_read = |add: &&Operation| {
        let is_ok = matches!(add.completion(), Completion::Ok { .. });
        is_ok && add.completed_at().is_some_and(|at| at < read.invoked_at())
    };
    let lost: Vec<&Operation> =
        added().filter(completed_before_read).filter(|add| !seen.contains(add.value())).collect();
    if let Some(first) = lost.first() {
        let (value, more) = (first.value(), lost.len() - 1);
        let others = if more == 0 { String::new() } else { format!(" {more} more elements are missing.") };
        let adder = named(first);
        let finds_it_later = |later: &Operation| {
            let Completion::Ok { value: members, .. } = later.completion() else { return false };
            let is_later = later.f() == "read" && later.completed_at() > read.completed_at();
            is_later && elements(members).is_some_and(|members| members.contains(value))
        };
        return Some(Reason {
            anomaly: if operations.iter().any(finds_it_later) { STALE_READ } else { "Lost write" },
            headline: format!("{name} did not find {value}, which #{} had added", first.invoke_index()),
            text: format!(
                "{reader} did not find {value}, which {adder} had added before {name} began.{others}"
            ),
        });
    }
    let possibly_added: FxHashSet<&Value> = added()
        .filter(|add| !matches!(add.completion(), Completion::Fail { .. }))
        .filter(|add| Some(add.invoked_at()) < read.completed_at())
        .map(Operation::value)
        .collect();
    let extra = elements(value)?.iter().find(|element| !possibly_added.contains(element))?;
    Some(Reason {
        anomaly: "Unexpected element",
        headline: format!("{name} found {extra}"),
        text: format!("{reader} found {extra}, which no operation had added."),
    })
}
