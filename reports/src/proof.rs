//! Selects the few operations that a report shows as the proof of a violation, whichever checker found it.

use std::collections::{BTreeMap, BTreeSet};

use labrys_checker::transactions::consistency::Level;
use labrys_checker::verdict::{
    CheckVerdict, Evidence, MinimalHistory, MinimalOperation, NonLinearizable, Validity, Verdict,
};
use labrys_history::{History, Operation};

use crate::describe::{count, display_name, sentence, shortened};
use crate::violations::find;

/// Maximum number of operations in a proof.
pub(crate) const OPERATIONS_LIMIT: usize = 12;
/// Number of operations that are kept when a counterexample exceeds [`OPERATIONS_LIMIT`].
const ABRIDGED_OPERATIONS: usize = 6;
/// Maximum number of [`Statement`]s.
const STATEMENTS_LIMIT: usize = 200;
/// Maximum length of an operation's description, in characters.
const DESCRIPTION_LIMIT: usize = 120;

/// The operations that show a violation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Proof {
    /// In order of invocation.
    pub operations: Vec<Shown>,
    /// A summary of the operations that were left out, if the counterexample was too long to show in full.
    pub omitted: Option<String>,
    /// The time of the violation: that of the last event needed to establish it.
    pub at_ns: u64,
    /// The start of the first operation, or `at_ns` if there is none.
    pub from_ns: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Shown {
    /// Position among all operations.
    pub position: usize,
    pub description: String,
    pub part: Part,
}

impl Shown {
    /// Returns the label of the operation's bar, which is usually its description. A transaction in an anomaly is labelled with only its
    /// name, such as `T1`, because its micro-operations are listed beside the diagram.
    pub fn label(&self) -> &str {
        let name = self.description.split_once(": ").map(|(name, _)| name);
        let is_transaction =
            |name: &&str| name.strip_prefix('T').is_some_and(|number| number.parse::<u32>().is_ok());
        name.filter(is_transaction).unwrap_or(&self.description)
    }
}

/// An operation's role in a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The completion of this operation makes the history invalid.
    Culprit,
    /// The operation is needed for the contradiction.
    Premise,
    /// The explanation mentions the operation, but the counterexample does not contain it.
    Context,
}

impl Proof {
    /// Returns the proof of a non-linearizable partition, whose explanation is `reason`.
    pub fn of_violation(
        found: &NonLinearizable,
        reason: &str,
        operations: &[Operation],
        at_ns: u64,
    ) -> Proof {
        let mut wanted: Vec<(u64, Option<&str>, Part)> = Vec::new();
        let abridged = found.minimal.as_ref().map(|minimal| abridge(minimal, found.operation, reason));
        let omitted = abridged.as_ref().and_then(|(_, omitted)| omitted.clone());
        let part = |index| if index == found.operation { Part::Culprit } else { Part::Premise };
        if let Some((minimal, _)) = &abridged {
            let kept = minimal.operations.iter();
            wanted.extend(kept.map(|kept| (kept.operation, Some(&*kept.description), part(kept.operation))));
        }
        wanted.push((found.operation, None, Part::Culprit));
        wanted.extend(mentioned(reason).map(|index| (index, None, Part::Context)));
        if abridged.is_none() {
            let steps = found.longest_linearization.iter().rev().take(4);
            wanted.extend(steps.map(|step| (step.operation, Some(&*step.description), Part::Premise)));
            let pending = found.candidates.iter().take(4);
            wanted.extend(pending.map(|next| (next.operation, Some(&*next.description), Part::Premise)));
        }
        let mut proof = Proof { omitted, ..Proof::of(wanted, operations, at_ns) };
        // If the culprit's result is abbreviated, the wrong part may have been cut off. Append the headline, which says what is wrong.
        let is_abbreviated =
            |shown: &&mut Shown| shown.part == Part::Culprit && shown.description.contains('…');
        if let Some(culprit) = proof.operations.iter_mut().find(is_abbreviated)
            && let Some(what) = found.headline.strip_prefix(&format!("#{} ", found.operation))
        {
            culprit.description += &format!(": {}", shortened(what, DESCRIPTION_LIMIT));
        }
        proof
    }

    /// Keeps the first [`OPERATIONS_LIMIT`] distinct operations of `wanted` that the history has.
    fn of(wanted: Vec<(u64, Option<&str>, Part)>, operations: &[Operation], at_ns: u64) -> Proof {
        let mut seen = BTreeSet::new();
        let show = |(index, description, part): (u64, Option<&str>, Part)| {
            let position = find(operations, index).filter(|position| seen.insert(*position))?;
            let description = description.map_or_else(|| with_key(&operations[position]), str::to_owned);
            Some(Shown { position, description: shortened(&description, DESCRIPTION_LIMIT), part })
        };
        let mut shown: Vec<Shown> = wanted.into_iter().filter_map(show).take(OPERATIONS_LIMIT).collect();
        shown.sort_by_key(|shown| shown.position);
        let from_ns =
            shown.first().map_or(at_ns, |first| operations[first.position].invoke_time_ns().min(at_ns));
        Proof { operations: shown, omitted: None, at_ns, from_ns }
    }

    /// Returns a time window that contains the whole proof, with a margin.
    pub fn window_ns(&self, end_ns: u64) -> (u64, u64) {
        let length_ns = match self.operations.is_empty() {
            true => end_ns / 2,
            false => self.at_ns - self.from_ns,
        };
        let length_ns = length_ns.max(12);
        (self.from_ns.saturating_sub(length_ns / 12), self.at_ns.saturating_add(length_ns / 6))
    }
}

/// Describes an operation with its key: `claim "ann" on key 7`.
fn with_key(operation: &Operation) -> String {
    let key = operation.key().map(|key| format!(" on key {}", shortened(&key.to_string(), 40)));
    shortened(&sentence(operation), DESCRIPTION_LIMIT / 2 + 10) + &key.unwrap_or_default()
}

/// Returns the events that `text` refers to as `#123`.
fn mentioned(text: &str) -> impl Iterator<Item = u64> {
    text.split('#').skip(1).filter_map(|rest| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok())
}

/// Reduces a long counterexample to the operations that make the contradiction, and summarizes the others. It keeps the `culprit` and the
/// operations that `reason` mentions. If `reason` mentions no other operation, it keeps the culprit and the operations that completed
/// last.
pub(crate) fn abridge(
    minimal: &MinimalHistory,
    culprit: u64,
    reason: &str,
) -> (MinimalHistory, Option<String>) {
    if minimal.operations.len() <= OPERATIONS_LIMIT {
        return (minimal.clone(), None);
    }
    let named: BTreeSet<u64> = mentioned(reason).collect();
    let mut ranked: Vec<&MinimalOperation> = minimal.operations.iter().collect();
    ranked.sort_by_key(|operation| {
        let index = operation.operation;
        std::cmp::Reverse((index == culprit, named.contains(&index), operation.completed_at, index))
    });
    let is_named = |operation: &&&MinimalOperation| {
        operation.operation != culprit && named.contains(&operation.operation)
    };
    let others = ranked.iter().filter(is_named).count();
    let (kept, rest) = ranked.split_at_mut(if others == 0 {
        ABRIDGED_OPERATIONS
    } else {
        ABRIDGED_OPERATIONS.min(others + 1)
    });
    let began = kept[0].invoked_at;
    let mut groups: BTreeMap<(usize, String), u64> = BTreeMap::new();
    for operation in rest.iter() {
        let when = operation.completed_at.map_or(2, |at| usize::from(at >= began));
        let function = operation.description.split(' ').next().unwrap_or_default();
        *groups.entry((when, display_name(function))).or_default() += 1;
    }
    let index = kept[0].operation;
    let when = [
        format!("completed before #{index} began"),
        format!("concurrent with #{index}"),
        "still open".into(),
    ];
    let mut parts: Vec<String> = groups
        .iter()
        .take(6)
        .map(|((at, f), number)| format!("{} × {f} {}", count(*number), when[*at]))
        .collect();
    parts.extend((groups.len() > 6).then(|| "others".to_owned()));
    kept.sort_by_key(|operation| (operation.invoked_at, operation.operation));
    let operations = kept.iter().map(|operation| (*operation).clone()).collect();
    let omitted = format!("Not shown: {}.", parts.join(", "));
    (MinimalHistory { operations, is_minimal: minimal.is_minimal }, Some(omitted))
}

/// Evidence other than a non-linearizable partition: a violated invariant, or a transactional anomaly.
#[derive(Clone, Debug)]
pub(crate) struct Statement<'a> {
    pub check: &'a CheckVerdict,
    pub evidence: &'a Evidence,
    pub what: &'a str,
    pub events: Vec<u64>,
    /// False for an anomaly that the isolation level allows.
    pub is_violation: bool,
    pub proof: Proof,
}

/// Returns whether `evidence` counts against the history. It may not, because an isolation check also reports anomalies that the
/// requested level allows.
pub(crate) fn is_violation(check: &CheckVerdict, evidence: &Evidence) -> bool {
    let level = check.statistics.get("level").and_then(|name| Level::named(name.as_str()?));
    check.validity != Validity::Valid && level.is_none_or(|level| level.is_violated_by(evidence))
}

/// Returns the verdict's statements, violations first.
pub(crate) fn statements<'a>(
    verdict: &'a Verdict,
    history: &History,
    operations: &[Operation],
) -> Vec<Statement<'a>> {
    let mut all: Vec<(&CheckVerdict, &Evidence)> = verdict
        .checks
        .iter()
        .flat_map(|check| check.all_evidence().map(move |found| (check, found)))
        .collect();
    all.sort_by_cached_key(|(check, evidence)| !is_violation(check, evidence));
    let statement = |(check, evidence): (&'a CheckVerdict, &'a Evidence)| {
        let (what, events) = evidence.statement()?;
        let time_of = |index: &u64| match find(operations, *index).map(|position| &operations[position]) {
            Some(operation) => operation.completion().time_ns().or(Some(operation.invoke_time_ns())),
            None => history.event(*index).map(|event| {
                let age_ms = event.value.get("age-ms").and_then(|age| u64::try_from(age.as_int()?).ok());
                event.time_ns.saturating_sub(age_ms.unwrap_or(0).saturating_mul(1_000_000))
            }),
        };
        let end_ns = || history.events().last().map_or(0, |event| event.time_ns);
        let at_ns = events.iter().filter_map(time_of).max().unwrap_or_else(end_ns);
        let names: Vec<(u64, String)> = match evidence {
            Evidence::Anomaly(anomaly) => (1..)
                .zip(anomaly.transactions.iter().take(OPERATIONS_LIMIT))
                .map(|(number, transaction)| {
                    (transaction.operation, format!("T{number}: {}", transaction.description))
                })
                .collect(),
            _ => Vec::new(),
        };
        let named = names.iter().map(|(index, name)| (*index, Some(name.as_str()), Part::Premise));
        // No transaction of a cycle is more at fault than the others.
        let last = events.iter().max_by_key(|index| time_of(index)).filter(|_| names.is_empty());
        // Nor is one of several operations that overlap.
        let began_ns = last
            .and_then(|last| find(operations, *last))
            .map(|position| operations[position].invoke_time_ns());
        let last =
            last.filter(|last| events.iter().all(|other| other == *last || time_of(other) <= began_ns));
        let part = |index| if Some(index) == last { Part::Culprit } else { Part::Premise };
        // A `#` need not refer to an operation, e.g. in a quoted log line. So it counts only if the first event is an operation
        // too, and has the same key.
        let key_of = |index: &u64| find(operations, *index).map(|position| operations[position].key());
        let key = events.first().and_then(key_of);
        let context = mentioned(what).filter(|index| key.is_some() && key_of(index) == key);
        let cited = events.iter().map(|index| (*index, None, part(index)));
        let wanted = named.chain(cited).chain(context.map(|index| (index, None, Part::Context))).collect();
        let mut proof = Proof::of(wanted, operations, at_ns);
        proof.from_ns = events.iter().filter_map(time_of).fold(proof.from_ns, u64::min);
        Some(Statement { check, evidence, what, events, is_violation: is_violation(check, evidence), proof })
    };
    all.into_iter().filter_map(statement).take(STATEMENTS_LIMIT).collect()
}

/// Returns the name of the anomaly that a failed check found: `Stale read`, `G-single-item`. If the check names no anomaly, returns a
/// name based on the checker's name.
pub(crate) fn anomaly_name(check: &CheckVerdict) -> String {
    let anomaly = check.all_evidence().find_map(|evidence| match evidence {
        Evidence::Anomaly(anomaly) if is_violation(check, evidence) => Some(with_common_name(&anomaly.name)),
        _ => None,
    });
    anomaly.or_else(|| leading_name(&check.reason)).unwrap_or_else(|| match check.checker.as_str() {
        "linearizable" => "Not linearizable".to_owned(),
        "available" => "Unavailable".to_owned(),
        "no-crashes" => "Node crash".to_owned(),
        "one-leader-per-term" => "Two leaders in one term".to_owned(),
        "replicas-agree" => "Diverging replicas".to_owned(),
        checker => format!("Violation of {}", display_name(checker)),
    })
}

/// Returns the name at the start of a checker's message: `NAME: …` or `NAME on key KEY: …`.
pub(crate) fn leading_name(message: &str) -> Option<String> {
    let name = message.split_once(": ")?.0.split(" on key ").next()?;
    let is_word = |c: char| c.is_ascii_alphabetic() || c == ' ' || c == '-';
    let is_name = name.starts_with(char::is_uppercase) && name.len() <= 40 && name.chars().all(is_word);
    (is_name && !name.contains(" is not ") && !name.starts_with("The ")).then(|| name.to_owned())
}

/// Formats the name of a transactional anomaly as a headline: `G1a (aborted read)`, `Lost update`.
fn with_common_name(name: &str) -> String {
    let common = match name.trim_end_matches("-process").trim_end_matches("-realtime") {
        "G0" => "dirty write",
        "G1a" => "aborted read",
        "G1b" => "intermediate read",
        "G1c" => "circular information flow",
        "G-single-item" if name == "G-single-item" => "read skew",
        "G-single-item" => "stale read",
        "G2-item" => "write skew",
        "internal" => return "Internal inconsistency".to_owned(),
        _ if name.starts_with(|c: char| c.is_ascii_lowercase()) => {
            return display_name(name[..1].to_uppercase() + &name[1..].replace('-', " "));
        }
        _ => return display_name(name),
    };
    format!("{} ({common})", display_name(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_counterexample_keeps_the_culprit_and_the_mentioned_operations() {
        let operation = |index: u64| MinimalOperation {
            operation: index,
            description: if index == 100 { "read → 49".to_owned() } else { "add 1".to_owned() },
            invoked_at: index,
            completion: (index != 4).then_some(index + 1),
            completed_at: (index != 4).then_some(index + 1),
        };
        let minimal =
            MinimalHistory { operations: (0..=50).map(|n| operation(2 * n)).collect(), is_minimal: true };
        let (kept, omitted) = abridge(&minimal, 100, "#100 missed #6, and ## is no event");
        let kept: Vec<u64> = kept.operations.iter().map(|operation| operation.operation).collect();
        assert_eq!(kept, [6, 100]);
        assert_eq!(abridge(&minimal, 100, "#100").0.operations[0].operation, 90);
        assert_eq!(omitted.unwrap(), "Not shown: 48 × add completed before #100 began, 1 × add still open.");
    }
}
