//! Explains anomalies: by a headline such as `Stale read: #8 missed 6 in key 48, which #2 had
//! appended 0.4 s earlier`, and by a reason for each edge of a cycle.
//!
//! The graph stores only the kind of each edge. The reason for an edge is recovered by comparing
//! the micro-operations of its two transactions, in O(micro-operations²).

use labrys_history::{Notation, Operation, Value};

use super::DataModel;
use super::anomalies::{Order, Phenomenon, Shape};
use super::cycles::{Cycle, Link};
use super::graph::Dependency;
use super::history::{Action, MicroOp, Outcome, Transactions};
use crate::support::json::to_json;
use crate::types::verdict::{
    Anomaly, Evidence, InvolvedTransaction, IsolationAnomaly, TransactionDependency,
};

/// Maximum number of a cycle's transactions in the evidence.
const TRANSACTIONS_LIMIT: usize = 1_000;
/// Maximum length of a headline, in characters: two lines of a terminal.
const HEADLINE_LIMIT: usize = 200;
/// Maximum length of a key or a value in a headline, in characters.
const VALUE_LIMIT: usize = 40;
/// Maximum number of micro-operations shown for a transaction.
const STEPS_LIMIT: usize = 12;
/// Elements shown at each end of a long list.
const ELEMENTS_SHOWN: usize = 4;

/// A read that missed a write which had completed before it began.
pub(super) const MISSED_IN_REAL_TIME: Phenomenon =
    Phenomenon::Cycle(Shape::GSingle, Order::Realtime);

/// The inferred version order of each key.
pub(super) trait VersionOrder {
    /// Returns whether `earlier` is known to precede `later`.
    fn precedes(&self, earlier: u32, later: u32) -> bool;
}

/// Describes the operations of a history for explanations.
pub(super) trait Describe {
    /// Describes an operation: `write 3`.
    fn operation(&self, operation: u32) -> InvolvedTransaction;
    /// Returns an operation as the history has it.
    fn recorded(&self, operation: u32) -> &Operation<'_>;
    /// Returns a key; nil if the history has a single register.
    fn key(&self, key: u32) -> &Value;
    /// Returns the value that `operation` wrote to `key`; nil if it wrote none.
    fn value(&self, operation: u32, key: u32) -> &Value;
    /// Returns the index of an operation's invocation.
    fn index(&self, operation: u32) -> u64 {
        self.recorded(operation).invoke_index()
    }
    /// Returns whether writes append to lists.
    fn has_lists(&self) -> bool {
        false
    }
    /// Returns whether the times are known to be nanoseconds.
    fn has_time_unit(&self) -> bool {
        false
    }
}

/// The write that the first transaction of a cycle should have seen: one of the second transaction.
#[derive(Clone, Copy)]
pub(super) struct Missed<'h> {
    pub key: &'h Value,
    pub value: &'h Value,
}

/// Returns the reason of an invalid verdict that leads with `evidence`.
pub(super) fn headline(evidence: &Evidence) -> String {
    let summary = match evidence {
        Evidence::Anomaly(IsolationAnomaly {
            name: Anomaly::GSingleProcess | Anomaly::GSingleRealtime,
            what,
            ..
        }) => format!("{}: {what}", Anomaly::StaleRead.title()),
        Evidence::Anomaly(_) | Evidence::Broken(_) | Evidence::NonLinearizable(_) => {
            evidence.summary()
        }
    };
    cut(summary + ".", HEADLINE_LIMIT)
}

/// Cuts `text` to at most `limit` characters.
pub(super) fn cut(text: String, limit: usize) -> String {
    if text.chars().count() <= limit {
        return text;
    }
    text.chars().take(limit - 1).chain(['…']).collect()
}

/// Names a key in a sentence.
pub(super) fn place(key: &Value) -> String {
    if key.is_nil() {
        "the register".to_owned()
    } else {
        format!("key {}", cut(key.to_string(), VALUE_LIMIT))
    }
}

/// Builds the evidence for an anomaly that is not a cycle. In `involved`, a writer precedes the
/// transaction that saw its write.
pub(super) fn case(
    transactions: &Transactions<'_>,
    anomaly: Phenomenon,
    involved: &[u32],
    what: String,
) -> IsolationAnomaly {
    let culprit = match (anomaly, involved) {
        (_, [only]) => Some(*only),
        (Phenomenon::G1a | Phenomenon::G1b | Phenomenon::DirtyUpdate, [_, reader]) => Some(*reader),
        // The first of them to complete was right until the second did.
        (Phenomenon::LostUpdate, [_, second, ..]) => Some(*second),
        // Any one of them would be correct without the others.
        _ => None,
    };
    IsolationAnomaly {
        culprit: culprit.map(|culprit| transactions.index(culprit)),
        name: anomaly.into(),
        violates: anomaly.violated().weakest().names(),
        is_allowed: false,
        what,
        transactions: involved
            .iter()
            .map(|transaction| describe(transactions, *transaction))
            .collect(),
        dependencies: Vec::new(),
        is_shortest: true,
    }
}

/// Builds the evidence for a cycle.
pub(super) fn cycle(
    transactions: &Transactions<'_>,
    order: &dyn VersionOrder,
    cycle: &Cycle,
) -> IsolationAnomaly {
    let links = from_read(&cycle.links);
    let missed = match (cycle.anomaly, links.as_slice()) {
        (Phenomenon::Cycle(Shape::GSingle, _), [reader, writer, ..]) => data_dependency(
            transactions,
            order,
            reader.transaction,
            writer.transaction,
            reader.label,
        ),
        _ => None,
    };
    let missed = missed.map(|[_, write]| Missed {
        key: transactions.keys[write.key as usize],
        value: write.value,
    });
    let explain = |link, to, names: [&str; 2]| dependency(transactions, order, link, to, names);
    IsolationAnomaly {
        violates: cycle.anomaly.violated().weakest().names(),
        is_shortest: cycle.is_shortest,
        ..contradiction(cycle.anomaly.into(), &links, missed, transactions, explain)
    }
}

/// Builds the evidence that `reader` missed the `version` that `writer` had appended before it
/// began, and that no read shows.
pub(super) fn lost_append(
    transactions: &Transactions<'_>,
    order: &dyn VersionOrder,
    [reader, writer]: [u32; 2],
    version: u32,
) -> IsolationAnomaly {
    /// Hides the other appends that the reader missed.
    struct UpTo<'o>(&'o dyn VersionOrder, u32);
    impl VersionOrder for UpTo<'_> {
        fn precedes(&self, earlier: u32, later: u32) -> bool {
            later == self.1 && self.0.precedes(earlier, later)
        }
    }
    let links = vec![
        Link { transaction: reader, label: Dependency::ReadWrite },
        Link { transaction: writer, label: Dependency::Realtime },
    ];
    let missed = Cycle { anomaly: MISSED_IN_REAL_TIME, links, is_shortest: true };
    let missed = cycle(transactions, &UpTo(order, version), &missed);
    let what = format!("{}. Later appends were read, but this one never was", missed.what);
    IsolationAnomaly { name: Anomaly::LostWrite, what, ..missed }
}

/// Rotates a cycle so that it begins at the earliest read that missed a write, or else at the
/// earliest transaction.
pub(super) fn from_read(links: &[Link]) -> Vec<Link> {
    let rank = |link: &Link| (link.label != Dependency::ReadWrite, link.transaction);
    let first = (0..links.len()).min_by_key(|position| rank(&links[*position])).unwrap_or(0);
    [&links[first..], &links[..first]].concat()
}

/// Builds the evidence for a cycle of transactions or operations. If a write was `missed`, the
/// first of them is the culprit. The callback `explain` explains one edge: it receives a link, the
/// next transaction on the cycle and the names of both.
pub(super) fn contradiction(
    name: Anomaly,
    links: &[Link],
    missed: Option<Missed<'_>>,
    describer: &dyn Describe,
    explain: impl Fn(Link, u32, [&str; 2]) -> TransactionDependency,
) -> IsolationAnomaly {
    let index = |position: usize| describer.index(links[position].transaction);
    let edge = |position: usize, name: &dyn Fn(usize) -> String| {
        let next = (position + 1) % links.len();
        explain(links[position], links[next].transaction, [&name(position), &name(next)])
    };
    let reason = |position| edge(position, &|position| format!("#{}", index(position))).reason;
    let what = match (missed, links.len()) {
        (Some(missed), 2..) => missed_write(links, missed, describer, &reason(1)),
        (_, 0) => "the operations contradict each other".to_owned(),
        (_, 2) => format!("{}, and {}", reason(0), reason(1)),
        (_, length) => format!("{}, in a cycle of {length} dependencies", reason(0)),
    };
    let edges = if links.len() > TRANSACTIONS_LIMIT { TRANSACTIONS_LIMIT - 1 } else { links.len() };
    let shown = links.iter().take(TRANSACTIONS_LIMIT);
    IsolationAnomaly {
        name,
        violates: Vec::new(),
        is_allowed: false,
        what,
        culprit: missed.map(|_| 0).or_else(|| read_from_the_future(links)).map(index),
        transactions: shown.map(|link| describer.operation(link.transaction)).collect(),
        dependencies: (0..edges)
            .map(|position| edge(position, &|position| format!("T{}", position + 1)))
            .collect(),
        is_shortest: true,
    }
}

/// Returns the position of the reader, if the cycle is one read that came before its write.
fn read_from_the_future(links: &[Link]) -> Option<usize> {
    let is_order = |link: &Link| matches!(link.label, Dependency::Realtime | Dependency::Process);
    let mut others = links.iter().enumerate().filter(|(_, link)| !is_order(link));
    let (position, link) = others.next()?;
    let is_only_read = link.label == Dependency::WriteRead && others.next().is_none();
    is_only_read.then_some((position + 1) % links.len())
}

/// Says which write the first transaction of a cycle missed, and why it should have seen it.
/// `second_edge` is the reason for the edge that leaves the writer.
fn missed_write(
    links: &[Link],
    missed: Missed<'_>,
    describer: &dyn Describe,
    second_edge: &str,
) -> String {
    let reader = describer.recorded(links[0].transaction);
    let writer = describer.recorded(links[1].transaction);
    let why = match (links.len(), links[1].label) {
        (2, Dependency::Realtime) => match gap(writer, reader) {
            Some(gap) if describer.has_time_unit() => format!(" {gap} earlier"),
            Some(_) | None => " before it began".to_owned(),
        },
        (2, Dependency::Process) => " earlier in the same process".to_owned(),
        (2, _) => format!(", although {second_edge}"),
        (length, _) => {
            format!(
                ", although a chain of {} dependencies leads from there to the read",
                length - 1
            )
        }
    };
    format!(
        "#{} missed {} in {}, which #{} had {}{why}",
        reader.invoke_index(),
        cut(brief(missed.value), VALUE_LIMIT),
        place(missed.key),
        writer.invoke_index(),
        if describer.has_lists() { "appended" } else { "written" },
    )
}

/// Formats the time from the end of `earlier` to the start of `later`, if it was measured.
fn gap(earlier: &Operation<'_>, later: &Operation<'_>) -> Option<String> {
    // In a history without times, positions stand in for them.
    if later.invoke_time_ns() == later.invoke_index() {
        return None;
    }
    match later.invoke_time_ns().checked_sub(earlier.completion().time_ns()?)? {
        0 => None,
        ns @ 1..1_000 => Some(format!("{ns} ns")),
        ns @ 1_000..1_000_000 => Some(format!("{} µs", ns / 1_000)),
        ns @ 1_000_000..100_000_000 => Some(format!("{} ms", ns / 1_000_000)),
        ns => Some(format!("{:.1} s", ns as f64 / 1e9)),
    }
}

/// Explains the edge from `link` to `to`.
fn dependency(
    transactions: &Transactions<'_>,
    order: &dyn VersionOrder,
    link: Link,
    to: u32,
    [earlier, later]: [&str; 2],
) -> TransactionDependency {
    let because = |reason| TransactionDependency::new(link.label.kind(), reason);
    if link.label == Dependency::Process {
        let process = transactions.operations[link.transaction as usize].process();
        return because(format!("process {process} executed {earlier} before {later}"));
    }
    if link.label == Dependency::Realtime {
        return because(format!("{earlier} ended before {later} began"));
    }
    let Some(steps) = data_dependency(transactions, order, link.transaction, to, link.label) else {
        return because(format!("{later} depends on {earlier}"));
    };
    let position = |transaction: u32, step: &MicroOp<'_>| {
        transactions
            .steps(transaction)
            .iter()
            .take(STEPS_LIMIT)
            .position(|other| std::ptr::eq(other, step))
    };
    let write = if link.label == Dependency::WriteRead { steps[0] } else { steps[1] };
    TransactionDependency {
        key: to_json(transactions.keys[write.key as usize]),
        value: to_json(write.value),
        from_step: position(link.transaction, steps[0]),
        to_step: position(to, steps[1]),
        ..because(sentence(transactions, link.label, [earlier, later], steps))
    }
}

/// Returns the two micro-operations that cause a dependency.
fn data_dependency<'t>(
    transactions: &'t Transactions<'_>,
    order: &dyn VersionOrder,
    from: u32,
    to: u32,
    label: Dependency,
) -> Option<[&'t MicroOp<'t>; 2]> {
    let (first, second) = match label {
        Dependency::WriteRead => (Action::Write, Action::Read),
        Dependency::ReadWrite => (Action::Read, Action::Write),
        Dependency::WriteWrite
        | Dependency::UnconfirmedWriteWrite
        | Dependency::Process
        | Dependency::Realtime => (Action::Write, Action::Write),
    };
    let earlier = transactions.steps(from);
    let later = transactions.steps(to);
    earlier
        .iter()
        .filter(|step| step.action == first)
        .flat_map(move |earlier| later.iter().map(move |later| [earlier, later]))
        .filter(|[earlier, later]| later.action == second && later.key == earlier.key)
        .find(|[earlier, later]| {
            if label == Dependency::WriteRead {
                earlier.version == later.version
            } else {
                order.precedes(earlier.version, later.version)
            }
        })
}

fn sentence(
    transactions: &Transactions<'_>,
    label: Dependency,
    [earlier, later]: [&str; 2],
    [first, second]: [&MicroOp<'_>; 2],
) -> String {
    let key = transactions.keys[second.key as usize];
    let value = brief(second.value);
    let before = brief(first.value);
    match (transactions.data, label) {
        (DataModel::ListAppend, Dependency::WriteRead) => {
            format!("{later} saw {earlier}'s append of {before} to key {key}")
        }
        (DataModel::ListAppend, Dependency::ReadWrite) => {
            format!("{earlier} did not see {later}'s append of {value} to key {key}")
        }
        (DataModel::ListAppend, _) => {
            let longest = transactions.longest_reads[second.key as usize];
            if longest.list.contains(second.value) {
                return format!(
                    "{later} appended {value} to key {key} after {earlier} had appended {before}"
                );
            }
            let reader = transactions.name(longest.reader);
            format!("{reader} saw {earlier}'s {before} in key {key}, but not {later}'s {value}")
        }
        (DataModel::RwRegister, Dependency::WriteRead) => {
            format!("{later} read {value} from key {key}, which {earlier} wrote")
        }
        (DataModel::RwRegister, Dependency::ReadWrite) => {
            format!("{earlier} did not see {later}'s write of {value} to key {key}")
        }
        (DataModel::RwRegister, _) => {
            format!("{later} wrote {value} to key {key} after {earlier} had written {before}")
        }
    }
}

/// Describes a transaction: `append x 1, read y → [2 3]`.
pub(super) fn describe(transactions: &Transactions<'_>, transaction: u32) -> InvolvedTransaction {
    let operation = &transactions.operations[transaction as usize];
    let steps = transactions.steps(transaction);
    let mut parts: Vec<String> = steps
        .iter()
        .take(STEPS_LIMIT)
        .map(|step| {
            let key = transactions.keys[step.key as usize];
            let value = brief(step.value);
            match step.action {
                Action::Read => format!("read {key} → {value}"),
                Action::Write => format!("{} {key} {value}", transactions.data.verb()),
            }
        })
        .collect();
    if steps.len() > STEPS_LIMIT {
        parts.push(format!("and {} more", steps.len() - STEPS_LIMIT));
    }
    let end = match transactions.outcomes[transaction as usize] {
        Outcome::Committed => "",
        Outcome::Observed | Outcome::Unknown => " (outcome unknown)",
        Outcome::Aborted => " (failed)",
    };
    match parts.last_mut() {
        Some(last) => last.push_str(end),
        None => parts.push(format!("no micro-operations{end}")),
    }
    InvolvedTransaction {
        operation: operation.invoke_index(),
        completion: operation.completion().index(),
        steps: parts,
    }
}

/// Formats a value, eliding the middle of a long list.
pub(super) fn brief(value: &Value) -> String {
    match value.as_sequence() {
        Some(elements) if elements.len() > 2 * ELEMENTS_SHOWN + 1 => {
            let parts = |elements: &[Value]| {
                elements
                    .iter()
                    .map(ToString::to_string)
                    .collect::<Vec<String>>()
                    .join(Notation::current().separator())
            };
            let beginning = &elements[..ELEMENTS_SHOWN];
            let end = &elements[elements.len() - ELEMENTS_SHOWN..];
            format!("[{} … {}]", parts(beginning), parts(end))
        }
        _ => value.to_string(),
    }
}
