//! Explains anomalies: `T1 did not see T2's append of 8 to key 255, so T1 comes before T2; …: a contradiction`.
//!
//! The graph stores only the kind of each edge. The reason for an edge is recovered by comparing the micro-operations of its two
//! transactions, in O(micro-operations²).

use labrys_history::Value;

use super::DataModel;
use super::anomalies::Anomaly;
use super::cycles::{Cycle, Link};
use super::graph::Dependency;
use super::history::{Action, Outcome, Step, Transactions};
use crate::json::to_json;
use crate::verdict::{InvolvedTransaction, IsolationAnomaly, TransactionDependency};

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

/// Builds the evidence for a non-cycle anomaly. `what` calls the `involved` transactions T1, T2 and so on.
pub(super) fn case(
    transactions: &Transactions<'_>,
    anomaly: Anomaly,
    involved: &[u32],
    what: String,
) -> IsolationAnomaly {
    IsolationAnomaly {
        name: anomaly.to_string(),
        violates: weakest(anomaly),
        what,
        transactions: involved.iter().map(|transaction| describe(transactions, *transaction)).collect(),
        dependencies: Vec::new(),
        is_shortest: true,
    }
}

/// Returns the weakest levels that an anomaly violates.
fn weakest(anomaly: Anomaly) -> Vec<String> {
    anomaly.violated().weakest().names().into_iter().map(str::to_owned).collect()
}

/// Builds the evidence for a cycle.
pub(super) fn cycle(
    transactions: &Transactions<'_>,
    order: &dyn VersionOrder,
    cycle: &Cycle,
) -> IsolationAnomaly {
    IsolationAnomaly {
        name: cycle.anomaly.to_string(),
        violates: weakest(cycle.anomaly),
        is_shortest: cycle.is_shortest,
        ..contradiction(
            &cycle.links,
            |transaction| describe(transactions, transaction),
            |link, to, names| dependency(transactions, order, link, to, names),
        )
    }
}

/// Builds the evidence for a cycle of transactions or operations. The one invoked first is called T1. The callback `reason`
/// explains one edge: it receives a link, the next transaction on the cycle and the names of both, and returns the key involved and
/// a sentence.
pub(super) fn contradiction(
    links: &[Link],
    describe: impl Fn(u32) -> InvolvedTransaction,
    reason: impl Fn(Link, u32, [&str; 2]) -> (serde_json::Value, String),
) -> IsolationAnomaly {
    let first = (0..links.len()).min_by_key(|position| links[*position].transaction).unwrap_or(0);
    let links: Vec<Link> = links.iter().cycle().skip(first).take(links.len()).copied().collect();
    let dependencies: Vec<TransactionDependency> = (0..links.len())
        .take(TRANSACTIONS_LIMIT)
        .map(|position| {
            let (link, next) = (links[position], (position + 1) % links.len());
            let (earlier, later) = (format!("T{}", position + 1), format!("T{}", next + 1));
            let (key, why) = reason(link, links[next].transaction, [earlier.as_str(), later.as_str()]);
            let reason = format!("{why}, so {earlier} comes before {later}");
            TransactionDependency { kind: link.label.name().to_owned(), key, reason }
        })
        .collect();
    let sentences: Vec<&str> =
        dependencies.iter().take(SENTENCES_LIMIT).map(|dependency| dependency.reason.as_str()).collect();
    let more = match links.len().saturating_sub(SENTENCES_LIMIT) {
        0 => String::new(),
        more => format!("; {more} more dependencies lead back to T1"),
    };
    IsolationAnomaly {
        name: String::new(),
        violates: Vec::new(),
        what: format!("{}{more}: a contradiction", sentences.join("; ")),
        transactions: links.iter().take(TRANSACTIONS_LIMIT).map(|link| describe(link.transaction)).collect(),
        dependencies,
        is_shortest: true,
    }
}

/// Returns the key and the explanation of the edge from `link` to `to`.
fn dependency(
    transactions: &Transactions<'_>,
    order: &dyn VersionOrder,
    link: Link,
    to: u32,
    [earlier, later]: [&str; 2],
) -> (serde_json::Value, String) {
    let reason = match link.label {
        Dependency::Process => {
            let process = transactions.operations[link.transaction as usize].process();
            format!("process {process} executed {earlier} before {later}")
        }
        Dependency::Realtime => format!("{earlier} ended before {later} began"),
        label => match data_dependency(transactions, order, link.transaction, to, label) {
            Some(steps) => {
                let key = to_json(transactions.keys[steps[1].key as usize]);
                return (key, sentence(transactions, label, [earlier, later], steps));
            }
            None => format!("{later} depends on {earlier}"),
        },
    };
    (serde_json::Value::Null, reason)
}

/// Returns the two micro-operations that cause a dependency.
fn data_dependency<'t>(
    transactions: &'t Transactions<'_>,
    order: &dyn VersionOrder,
    from: u32,
    to: u32,
    label: Dependency,
) -> Option<[&'t Step<'t>; 2]> {
    let (first, second) = match label {
        Dependency::WriteRead => (Action::Write, Action::Read),
        Dependency::ReadWrite => (Action::Read, Action::Write),
        _ => (Action::Write, Action::Write),
    };
    let (earlier, later) = (transactions.steps(from), transactions.steps(to));
    earlier
        .iter()
        .filter(|step| step.action == first)
        .flat_map(move |earlier| later.iter().map(move |later| [earlier, later]))
        .filter(|[earlier, later]| later.action == second && later.key == earlier.key)
        .find(|[earlier, later]| match label {
            Dependency::WriteRead => earlier.version == later.version,
            _ => order.precedes(earlier.version, later.version),
        })
}

fn sentence(
    transactions: &Transactions<'_>,
    label: Dependency,
    [earlier, later]: [&str; 2],
    [first, second]: [&Step<'_>; 2],
) -> String {
    let (key, value) = (transactions.keys[second.key as usize], brief(second.value));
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
            let (key, value) = (transactions.keys[step.key as usize], brief(step.value));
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
    InvolvedTransaction {
        operation: operation.invoke_index(),
        completion: operation.completion().index(),
        description: format!("{}{end}", parts.join(", ")),
    }
}

/// Formats a value, eliding the middle of a long list.
pub(super) fn brief(value: &Value) -> String {
    match value.as_sequence() {
        Some(elements) if elements.len() > 2 * ELEMENTS_SHOWN + 1 => {
            let parts = |elements: &[Value]| {
                elements.iter().map(ToString::to_string).collect::<Vec<String>>().join(" ")
            };
            let (beginning, end) =
                (&elements[..ELEMENTS_SHOWN], &elements[elements.len() - ELEMENTS_SHOWN..]);
            format!("[{} … {}]", parts(beginning), parts(end))
        }
        _ => value.to_string(),
    }
}
