//! What the evidence of a verdict points at in the history: it is only looked up here, not checked.

use labrys_checker::verdict::{Evidence, NonLinearizable, PartitionVerdict, Validity, Verdict};
use labrys_history::{Completion, EventKind, History, Operation, Value};
use labrys_sanitize::text;

use crate::Inputs;
use crate::describe::{display_key, sentence, shortened};
use crate::faults::Fault;

/// How many of the last steps of a linearization set the beginning of the window that is shown.
const STEPS_IN_WINDOW: usize = 6;

/// How many faults before a violation are named.
const FAULTS_NAMED: usize = 5;
/// Longest words of an operation or a fault in a sentence, in characters.
const WORDS_LIMIT: usize = 60;

/// A partition that cannot be linearized, with its place in the history.
#[derive(Clone, Debug)]
pub(crate) struct Violation<'a> {
    /// The checker that found it.
    pub checker: &'a str,
    pub partition: &'a PartitionVerdict,
    pub proof: &'a NonLinearizable,
    /// The position of its operation among all operations; `None` if the history does not have it.
    pub operation: Option<usize>,
    /// The key as text, if the partition has one.
    pub key: Option<String>,
    /// When the prefix ended that cannot be linearized.
    pub prefix_end_ns: u64,
    /// What to look at: from the operations that matter to a little after the end of the prefix.
    pub window_ns: (u64, u64),
}

/// The position of the operation that was invoked by event `index`.
pub(crate) fn find(operations: &[Operation], index: u64) -> Option<usize> {
    operations.binary_search_by_key(&index, |operation| operation.invoke_index()).ok()
}

/// The event that `evidence` is about, for people who look it up.
pub(crate) fn event_of(evidence: &Evidence) -> Option<u64> {
    match evidence {
        Evidence::NonLinearizable(proof) => Some(proof.operation),
        Evidence::Broken { events, .. } => events.first().copied(),
        Evidence::Anomaly(anomaly) => anomaly.transactions.first().map(|transaction| transaction.operation),
    }
}

/// What the number of an event means: `#6 is in lines 7 and 9 of history.jsonl.` The second one has the result, if the event is an invocation. `None` if
/// the lines of the file are not the events.
pub(crate) fn place(event: u64, inputs: &Inputs<'_>) -> Option<String> {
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

/// The faults that were active between the last operation that agrees with the others and the wrong one:
/// `Faults between #12 (read → 4) and #31 (read → nil): pause n1, kill n1.` `None` if there were none.
pub(crate) fn faults_before(
    proof: &NonLinearizable,
    operations: &[Operation],
    faults: &[Fault],
) -> Option<String> {
    let wrong = &operations[find(operations, proof.operation)?];
    let steps = proof.longest_linearization.iter();
    let ended_before = steps.filter_map(|step| {
        let operation = &operations[find(operations, step.operation)?];
        // A failed one, e.g. a `cas` of another value, agrees with too much.
        let Completion::Ok { time_ns, .. } = operation.completion() else { return None };
        (time_ns <= wrong.invoke_time_ns()).then_some((time_ns, operation))
    });
    let (since_ns, last) = ended_before.max_by_key(|(time_ns, _)| *time_ns)?;
    let was_active = |fault: &&Fault| {
        fault.took_effect != Some(false)
            && fault.apply_ns <= wrong.invoke_time_ns()
            && fault.end_ns(u64::MAX) >= since_ns
    };
    let words = |text: &str| shortened(text, WORDS_LIMIT);
    let active: Vec<String> = faults.iter().filter(was_active).map(|fault| words(&fault.what)).collect();
    let hidden = active.len().saturating_sub(FAULTS_NAMED);
    let more = if hidden > 0 { format!(" and {hidden} more") } else { String::new() };
    let call =
        |operation: &Operation| format!("#{} ({})", operation.invoke_index(), words(&sentence(operation)));
    (!active.is_empty()).then(|| {
        let named = active[..active.len() - hidden].join(", ");
        format!("Faults between {} and {}: {named}{more}.", call(last), call(wrong))
    })
}

/// The text of a partition's key, the same as that of the operations' key. What no history can hold is shown as it is.
pub(crate) fn key_text(key: &serde_json::Value) -> Option<String> {
    match serde_json::from_value::<Value>(key.clone()) {
        Ok(Value::Nil) => None,
        Ok(key) => Some(display_key(key)),
        Err(_) => Some(display_key(key)),
    }
}

/// All partitions with a proof that they cannot be linearized, in the order of the verdict.
pub(crate) fn violations<'a>(
    verdict: &'a Verdict,
    history: &History,
    operations: &[Operation],
    end_ns: u64,
) -> Vec<Violation<'a>> {
    let mut found = Vec::new();
    for check in &verdict.checks {
        let invalid = check.partitions.iter().filter(|partition| partition.validity == Validity::Invalid);
        for partition in invalid {
            for evidence in &partition.evidence {
                if let Evidence::NonLinearizable(proof) = evidence {
                    found.push(violation(&check.checker, partition, proof, history, operations, end_ns));
                }
            }
        }
    }
    found
}

fn violation<'a>(
    checker: &'a str,
    partition: &'a PartitionVerdict,
    proof: &'a NonLinearizable,
    history: &History,
    operations: &[Operation],
    end_ns: u64,
) -> Violation<'a> {
    let operation = find(operations, proof.operation);
    let prefix_end_ns = history
        .event(proof.prefix_end)
        .map(|event| event.time_ns)
        .or_else(|| operation.and_then(|position| operations[position].completion().time_ns()))
        .unwrap_or(end_ns);
    let key = operation
        .and_then(|position| operations[position].key())
        .map(display_key)
        .or_else(|| key_text(&partition.key));
    let window_ns = window(proof, operations, prefix_end_ns);
    Violation { checker, partition, proof, operation, key, prefix_end_ns, window_ns }
}

/// From the last steps of the linearization and the operation that cannot follow them, to a little after the prefix.
/// Candidates that have been open for long (`info`) do not widen it: their bars come in from the left.
fn window(proof: &NonLinearizable, operations: &[Operation], prefix_end_ns: u64) -> (u64, u64) {
    let last_steps =
        proof.longest_linearization.iter().rev().take(STEPS_IN_WINDOW).map(|step| step.operation);
    let from_ns = last_steps
        .chain([proof.operation])
        .filter_map(|index| find(operations, index))
        .filter(|&position| !matches!(operations[position].completion(), Completion::Info { .. }))
        .map(|position| operations[position].invoke_time_ns())
        .min()
        .unwrap_or(prefix_end_ns);
    let length_ns = prefix_end_ns.saturating_sub(from_ns).max(12);
    (from_ns.saturating_sub(length_ns / 12), prefix_end_ns.saturating_add(length_ns / 6))
}
