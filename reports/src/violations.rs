//! Locates a verdict's evidence in the history. The evidence is not verified here.

use std::cmp::Reverse;

use labrys_checker::verdict::{Evidence, NonLinearizable, PartitionVerdict, Validity, Verdict};
use labrys_history::{Completion, EventKind, History, Operation, Value};
use labrys_sanitize::text;
use labrys_sort::SharedSort as _;

use crate::Inputs;
use crate::describe::{display_key, sentence, shortened};
use crate::faults::{Fault, brief, during};
use crate::proof::{Proof, more_direct};

/// Maximum number of faults that `list_faults` names.
const FAULTS_NAMED: usize = 5;
/// Maximum length of an operation's description, in characters.
const DESCRIPTION_LIMIT: usize = 60;

/// A non-linearizable partition and its location in the history.
#[derive(Clone, Debug)]
pub(crate) struct Violation<'a> {
    /// The checker that found it.
    pub checker: &'a str,
    pub proof: &'a NonLinearizable,
    /// Position of the offending operation among all operations; `None` if the history lacks it.
    pub operation: Option<usize>,
    /// The key as text, if the partition has one.
    pub key: Option<String>,
    /// The operations that the report shows. Its time is the end of the non-linearizable prefix.
    pub shown: Proof,
}

/// Returns the position of the operation that event `index` invoked.
pub(crate) fn find(operations: &[Operation], index: u64) -> Option<usize> {
    operations.binary_search_by_key(&index, |operation| operation.invoke_index()).ok()
}

/// Returns the event at which a reader should start looking for `evidence`.
pub(crate) fn event_of(evidence: &Evidence) -> Option<u64> {
    match evidence {
        Evidence::NonLinearizable(proof) => Some(proof.operation),
        Evidence::Broken(broken) => broken.events.first().copied(),
        Evidence::Anomaly(anomaly) => {
            anomaly.transactions.first().map(|transaction| transaction.operation)
        }
    }
}

/// Locates an event, and its completion if it has one, in the history file:
/// `#6 is in lines 7 and 9 of history.jsonl.` Returns `None` if the file's lines do not correspond
/// to events.
pub(crate) fn describe_location(event: u64, inputs: &Inputs<'_>) -> Option<String> {
    let file = Some(&inputs.run.history).filter(|file| !file.is_empty())?;
    let invocation = inputs.history.event(event).filter(|event| event.kind == EventKind::Invoke);
    let completion = invocation.and_then(|invocation| {
        let mut later = inputs.history.events().iter().skip_while(|other| other.index <= event);
        later.find(|other| other.process == invocation.process)
    });
    let line = event.saturating_add(1);
    let lines = match completion {
        Some(completion) => format!("lines {line} and {}", completion.index.saturating_add(1)),
        None => format!("line {line}"),
    };
    Some(format!("#{event} is in {lines} of {}.", text::line(file)))
}

/// Names the faults that were active between the last consistent operation and the offending one.
/// The last consistent operation is the latest successful one in the linearization that completed
/// before the offending one began. Returns `None` if there is no such operation or no such fault.
/// For example: `Faults between the last consistent operation #12 (read → 4) and #31 (read → nil):
/// pause n1, kill n1.` The sentence comes with the time at which that period begins.
pub(crate) fn faults_before(
    proof: &NonLinearizable,
    operations: &[Operation],
    faults: &[Fault],
) -> Option<(String, u64)> {
    let offending = &operations[find(operations, proof.operation)?];
    let steps = proof.longest_linearization.iter();
    let ended_before = steps.filter_map(|step| {
        let operation = &operations[find(operations, step.operation)?];
        // A failed operation, such as a `cas` that did not match, is consistent with many states,
        // so it does not show that the state was still correct.
        let Completion::Ok { time_ns, .. } = operation.completion() else { return None };
        (time_ns <= offending.invoke_time_ns()).then_some((time_ns, operation))
    });
    let (since_ns, last) = ended_before.max_by_key(|(time_ns, _)| *time_ns)?;
    let active = list_faults(&during(faults, since_ns, offending.invoke_time_ns()))?;
    let call = |operation: &Operation| {
        let description = shortened(&sentence(operation), DESCRIPTION_LIMIT);
        format!("#{} ({description})", operation.invoke_index())
    };
    let text = format!(
        "Faults between the last consistent operation {} and {}: {active}.",
        call(last),
        call(offending)
    );
    Some((text, since_ns))
}

/// Names the few of `faults` that ended last, and counts the others: `pause n1, kill n1`. Returns
/// `None` if there are none.
pub(crate) fn list_faults(faults: &[&Fault]) -> Option<String> {
    let mut groups: Vec<Vec<&Fault>> = Vec::new();
    for fault in faults {
        match groups.iter_mut().find(|group| group[0].what == fault.what) {
            Some(group) => group.push(fault),
            None => groups.push(vec![fault]),
        }
    }
    groups.shared_sort_by_key(|group| {
        Reverse(group.iter().map(|fault| fault.end_ns(u64::MAX)).max())
    });
    let hidden: usize = groups.iter().skip(FAULTS_NAMED).map(Vec::len).sum();
    groups.truncate(FAULTS_NAMED);
    groups.shared_sort_by_key(|group| group[0].began_ns);
    let name = |group: &Vec<&Fault>| match group.len() {
        1 => brief(group[0]),
        count => format!("{} ({count} times)", brief(group[0])),
    };
    let named: Vec<String> = groups.iter().map(name).collect();
    let more = if hidden > 0 { format!(" and {hidden} more") } else { String::new() };
    (!named.is_empty()).then(|| named.join(", ") + &more)
}

/// Formats a partition's key exactly like the key of its operations. A key that is not a valid
/// history value is shown as JSON.
pub(crate) fn key_text(key: &serde_json::Value) -> Option<String> {
    match serde_json::from_value::<Value>(key.clone()) {
        Ok(Value::Nil) => None,
        Ok(key) => Some(display_key(key)),
        Err(_) => Some(display_key(key)),
    }
}

/// Returns all non-linearizable partitions, in the order of the verdict.
pub(crate) fn violations<'a>(
    verdict: &'a Verdict,
    history: &History,
    operations: &[Operation],
    end_ns: u64,
) -> Vec<Violation<'a>> {
    let locate = |checker: &'a str, partition: &PartitionVerdict, proof: &'a NonLinearizable| {
        let operation = find(operations, proof.operation);
        let offending = operation.map(|position| &operations[position]);
        let prefix_end_ns = match history.event(proof.prefix_end) {
            Some(event) => event.time_ns,
            None => {
                offending.and_then(|operation| operation.completion().time_ns()).unwrap_or(end_ns)
            }
        };
        let key = offending
            .and_then(|operation| operation.key())
            .map(display_key)
            .or_else(|| key_text(&partition.key));
        let mut shown = Proof::of_violation(proof, operations, prefix_end_ns);
        if let Some((_, Evidence::Broken(rule))) = more_direct(verdict, proof)
            && let Some(position) =
                rule.events.iter().filter_map(|index| find(operations, *index)).max()
        {
            shown.suspect(position);
        }
        Violation { checker, proof, operation, key, shown }
    };
    let mut found = Vec::new();
    for check in &verdict.checks {
        let invalid =
            check.partitions.iter().filter(|partition| partition.validity == Validity::Invalid);
        for partition in invalid {
            for evidence in &partition.evidence {
                if let Evidence::NonLinearizable(proof) = evidence {
                    found.push(locate(&check.checker, partition, proof));
                }
            }
        }
    }
    found
}
