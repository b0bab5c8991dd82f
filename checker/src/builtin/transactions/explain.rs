//! Explains anomalies: `T1 did not see T2's append of 8 to key 255, so T1 comes before T2; …: a
//! contradiction`.
//!
//! The graph stores only the kind of each edge. The reason for an edge is recovered by comparing
//! the micro-operations of its two transactions, in O(micro-operations²).

use labrys_history::{Notation, Value};

use super::DataModel;
use super::anomalies::Phenomenon;
use super::cycles::{Cycle, Link};
use super::graph::Dependency;
use super::history::{Action, MicroOp, Outcome, Transactions};
use crate::support::json::to_json;
use crate::types::verdict::{
    Anomaly, InvolvedTransaction, IsolationAnomaly, TransactionDependency,
};

/// Maximum number of a cycle's transactions in the evidence.
const TRANSACTIONS_LIMIT: usize = 1_000;
/// Maximum number of dependencies in the summary.
const SENTENCES_LIMIT: usize = 8;
/// Maximum number of micro-operations shown for a transaction.
const STEPS_LIMIT: usize = 12;
/// Elements shown at each end of a long list.
const ELEMENTS_SHOWN: usize = 4;

/// The inferred version order of each key.
pub(super) trait VersionOrder {
    /// Returns whether `earlier` is known to precede `later`.
    fn precedes(&self, earlier: u32, later: u32) -> bool;
}

/// Builds the evidence for a non-cycle anomaly. `what` calls the `involved` transactions T1, T2 and
/// so on.
pub(super) fn case(
    transactions: &Transactions<'_>,
    anomaly: Phenomenon,
    involved: &[u32],
    what: String,
) -> IsolationAnomaly {
    IsolationAnomaly {
        name: anomaly.into(),
        violates: weakest(anomaly),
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

/// Returns the weakest levels that an anomaly violates.
fn weakest(anomaly: Phenomenon) -> Vec<String> {
    anomaly.violated().weakest().names().into_iter().map(str::to_owned).collect()
}

/// Builds the evidence for a cycle.
pub(super) fn cycle(
    transactions: &Transactions<'_>,
    order: &dyn VersionOrder,
    cycle: &Cycle,
) -> IsolationAnomaly {
    IsolationAnomaly {
        violates: weakest(cycle.anomaly),
        is_shortest: cycle.is_shortest,
        ..contradiction(
            cycle.anomaly.into(),
            &cycle.links,
            |transaction| describe(transactions, transaction),
            |link, to, names| dependency(transactions, order, link, to, names),
        )
    }
}

/// Builds the evidence for a cycle of transactions or operations. The one invoked first is called
/// T1. The callback `explain` explains one edge: it receives a link, the next transaction on the
/// cycle and the names of both.
pub(super) fn contradiction(
    name: Anomaly,
    links: &[Link],
    describe: impl Fn(u32) -> InvolvedTransaction,
    explain: impl Fn(Link, u32, [&str; 2]) -> TransactionDependency,
) -> IsolationAnomaly {
    let first = (0..links.len()).min_by_key(|position| links[*position].transaction).unwrap_or(0);
    let links: Vec<Link> = links.iter().cycle().skip(first).take(links.len()).copied().collect();
    let edges = if links.len() > TRANSACTIONS_LIMIT { TRANSACTIONS_LIMIT - 1 } else { links.len() };
    let dependencies = (0..edges).map(|position| {
        let next = (position + 1) % links.len();
        let earlier = format!("T{}", position + 1);
        let later = format!("T{}", next + 1);
        explain(links[position], links[next].transaction, [earlier.as_str(), later.as_str()])
    });
    let anomaly = IsolationAnomaly {
        name,
        violates: Vec::new(),
        is_allowed: false,
        what: String::new(),
        transactions: links
            .iter()
            .take(TRANSACTIONS_LIMIT)
            .map(|link| describe(link.transaction))
            .collect(),
        dependencies: dependencies.collect(),
        is_shortest: true,
    };
    let sentences: Vec<String> = anomaly.sentences().take(SENTENCES_LIMIT).collect();
    let more = match links.len().saturating_sub(SENTENCES_LIMIT) {
        0 => String::new(),
        more => format!("; {more} more dependencies lead back to T1"),
    };
    IsolationAnomaly { what: format!("{}{more}: a contradiction", sentences.join("; ")), ..anomaly }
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
            format!("{later} appended {value} to key {key} after {earlier} had appended {before}")
        }
        (DataModel::RwRegister, Dependency::WriteRead) => {
            format!("{later} read {value} from key {key}, which {earlier} wrote")
        }
        (DataModel::RwRegister, Dependency::ReadWrite) => {
            format!("{earlier} read {before} from key {key} before {later} wrote {value}")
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
