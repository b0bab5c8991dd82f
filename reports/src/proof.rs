//! Selects the few operations that a report shows as the proof of a violation, whichever checker
//! found it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use labrys_checker::verdict::{
    Broken, CheckVerdict, DependencyKind, Evidence, IsolationAnomaly, MinimalHistory,
    MinimalOperation, NonLinearizable, Validity, Verdict,
};
use labrys_checker::violation::ViolationId;
use labrys_history::{History, Operation};
use labrys_sort::SharedSort as _;

use crate::describe::{count, display_name, sentence, shortened};
use crate::violations::find;

/// Maximum number of operations in a proof. A longer proof is too hard to follow as a diagram.
pub(crate) const OPERATIONS_LIMIT: usize = 12;
/// Number of operations that are kept when a counterexample exceeds [`OPERATIONS_LIMIT`].
const ABRIDGED_OPERATIONS: usize = 6;
/// Maximum number of transactions of an anomaly that a view shows.
const TRANSACTIONS_LIMIT: usize = 6;
/// Maximum number of [`Statement`]s.
const STATEMENTS_LIMIT: usize = 200;
/// Maximum length of an operation's description, in characters.
const DESCRIPTION_LIMIT: usize = 120;

/// The operations that show a violation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Proof {
    /// In order of invocation.
    pub operations: Vec<Shown>,
    /// A summary of the operations that were left out, if the counterexample was too long to show
    /// in full.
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
    /// For a transaction of an anomaly, the number in its name: 1 for `T1`.
    pub transaction: Option<usize>,
    pub part: Part,
}

impl Shown {
    /// Returns the label of the operation's bar, which is usually its description. A transaction in
    /// an anomaly is labelled with only its name, such as `T1`, because its micro-operations are
    /// listed beside the diagram.
    pub fn label(&self) -> String {
        self.transaction.map_or_else(|| self.description.clone(), |number| format!("T{number}"))
    }
}

impl Part {
    /// Returns the part of the operation with this index in a violation of linearizability.
    pub fn of(index: u64, found: &NonLinearizable) -> Part {
        if found.suspects.iter().any(|suspect| suspect.operation == index) {
            Part::Candidate
        } else if index == found.operation {
            Part::Culprit
        } else {
            Part::Premise
        }
    }

    /// Returns the sign that precedes such an operation in the page.
    pub fn sign(self) -> &'static str {
        match self {
            Part::Culprit => "✗ ",
            Part::Candidate => "✗? ",
            Part::Premise | Part::Context => "",
        }
    }
}

/// An operation's role in a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The operation whose result is wrong. No view leaves it out.
    Culprit,
    /// One of several operations, of which the proof does not say which is wrong.
    Candidate,
    /// The operation is needed for the contradiction.
    Premise,
    /// The explanation mentions the operation, but the counterexample does not contain it.
    Context,
}

impl Proof {
    /// Returns the proof of a non-linearizable partition.
    pub fn of_violation(found: &NonLinearizable, operations: &[Operation], at_ns: u64) -> Proof {
        let mut wanted: Vec<(u64, Option<&str>, Part)> = Vec::new();
        let abridged = found.minimal.as_ref().map(|minimal| abridge(minimal, found, operations));
        let omitted = abridged.as_ref().and_then(|(_, omitted)| omitted.clone());
        let part = |index| Part::of(index, found);
        let suspects = found.suspects.iter();
        wanted.extend(
            suspects.map(|one| (one.operation, Some(&*one.description), part(one.operation))),
        );
        if let Some((minimal, _)) = &abridged {
            let kept = minimal.operations.iter();
            wanted.extend(
                kept.map(|kept| (kept.operation, Some(&*kept.description), part(kept.operation))),
            );
        }
        wanted.push((found.operation, None, part(found.operation)));
        wanted.extend(found.named.iter().map(|&index| (index, None, Part::Context)));
        if abridged.is_none() {
            let steps = found.longest_linearization.iter().rev().take(4);
            wanted.extend(
                steps.map(|step| (step.operation, Some(&*step.description), Part::Premise)),
            );
            let pending = found.candidates.iter().take(4);
            wanted.extend(
                pending.map(|next| (next.operation, Some(&*next.description), Part::Premise)),
            );
        }
        let mut proof = Proof { omitted, ..Proof::of(wanted, operations, at_ns) };
        // In a long result, the wrong part is hard to see, or was cut off. Append the headline,
        // which says what is wrong.
        let is_long = |shown: &&mut Shown| {
            shown.part == Part::Culprit && shown.description.len() > DESCRIPTION_LIMIT / 2
        };
        if let Some(culprit) = proof.operations.iter_mut().find(is_long)
            && found.named.len() > 1
            && found.suspects.is_empty()
        {
            culprit.description += &format!(": {}", shortened(&found.headline, DESCRIPTION_LIMIT));
        }
        proof
    }

    /// Returns the proof of a transactional anomaly.
    fn of_anomaly(anomaly: &IsolationAnomaly, operations: &[Operation], at_ns: u64) -> Proof {
        let elided = elided(anomaly);
        let reads = ordering_reads(anomaly);
        let of_context = |index: u64| match anomaly.culprit {
            Some(culprit) if culprit == index => Part::Culprit,
            None if reads.contains(&index) => Part::Candidate,
            Some(_) | None => Part::Context,
        };
        let mut names: Vec<(u64, String, Part)> = Vec::new();
        for (position, transaction) in anomaly.transactions.iter().enumerate() {
            if !elided.contains(&position) {
                let name = format!("T{}: {}", position + 1, transaction.description());
                names.push((transaction.operation, name, part_in(anomaly, position)));
            }
        }
        let named = names.iter().map(|(index, name, part)| (*index, Some(&**name), *part));
        let context = anomaly.dependencies.iter().flat_map(|edge| &edge.context);
        let context = context.map(|&index| (index, None, of_context(index)));
        let mut proof = Proof::of(named.chain(context).collect(), operations, at_ns);
        for shown in &mut proof.operations {
            let index = operations[shown.position].invoke_index();
            let position = anomaly.transactions.iter().position(|one| one.operation == index);
            shown.transaction = position.map(|position| position + 1);
        }
        if !elided.is_empty() {
            proof.omitted = Some(format!("Not shown: T{} to T{}.", elided.start + 1, elided.end));
        }
        proof
    }

    /// Returns the proof of a violated invariant. Its culprit is the operation that began after all
    /// other events. If several overlap at its end, each is a candidate. `time_of` returns the time
    /// at which an event ended.
    fn of_broken(
        broken: &Broken,
        described: &BTreeMap<u64, String>,
        operations: &[Operation],
        time_of: impl Fn(&u64) -> Option<u64>,
        at_ns: u64,
    ) -> Proof {
        let cited = broken.events.iter().filter_map(|index| find(operations, *index));
        let completions: BTreeSet<u64> =
            cited.filter_map(|position| operations[position].completion().index()).collect();
        let mut events = broken.events.clone();
        events.retain(|index| !completions.contains(index));
        let last = events.iter().max_by_key(|index| time_of(index));
        let began_ns = last
            .and_then(|last| find(operations, *last))
            .map(|position| operations[position].invoke_time_ns());
        let is_late = |index: &&u64| Some(*index) == last || time_of(index) > began_ns;
        let late: Vec<&u64> = events.iter().filter(is_late).collect();
        let part = |index| {
            if began_ns.is_none() || !late.contains(&index) {
                Part::Premise
            } else if late.len() == 1 {
                Part::Culprit
            } else {
                Part::Candidate
            }
        };
        let cited = events
            .iter()
            .map(|index| (*index, described.get(index).map(String::as_str), part(index)));
        let context = broken.context.iter().map(|index| (*index, None, Part::Context));
        Proof::of(cited.chain(context).collect(), operations, at_ns)
    }

    /// Keeps the culprit and the first other operations of `wanted` that the history has, up to
    /// [`OPERATIONS_LIMIT`].
    fn of(
        mut wanted: Vec<(u64, Option<&str>, Part)>,
        operations: &[Operation],
        at_ns: u64,
    ) -> Proof {
        wanted.shared_sort_by_key(|(_, _, part)| !matches!(part, Part::Culprit | Part::Candidate));
        let mut seen = BTreeSet::new();
        let show = |(index, description, part): (u64, Option<&str>, Part)| {
            let position = find(operations, index).filter(|position| seen.insert(*position))?;
            let operation = &operations[position];
            let description = description
                .map_or_else(|| with_key(&sentence(operation), operation), str::to_owned);
            let description = shortened(&description, DESCRIPTION_LIMIT);
            Some(Shown { position, description, transaction: None, part })
        };
        let mut shown: Vec<Shown> =
            wanted.into_iter().filter_map(show).take(OPERATIONS_LIMIT).collect();
        shown.shared_sort_by_key(|shown| shown.position);
        let from_ns = shown
            .first()
            .map_or(at_ns, |first| operations[first.position].invoke_time_ns().min(at_ns));
        Proof { operations: shown, omitted: None, at_ns, from_ns }
    }

    /// Makes the culprit and the operation at `position` candidates, if it shows both.
    pub fn suspect(&mut self, position: usize) {
        let is_other = |shown: &Shown| shown.position == position && shown.part != Part::Culprit;
        if self.operations.iter().any(is_other) {
            for shown in &mut self.operations {
                if shown.part == Part::Culprit || shown.position == position {
                    shown.part = Part::Candidate;
                }
            }
        }
    }

    /// Returns the culprit, if there is one.
    pub fn culprit(&self) -> Option<&Shown> {
        self.operations.iter().find(|shown| shown.part == Part::Culprit)
    }

    /// Returns a time window that contains the whole proof, with a margin.
    pub fn window_ns(&self, end_ns: u64) -> (u64, u64) {
        let length_ns =
            if self.operations.is_empty() { end_ns / 2 } else { self.at_ns - self.from_ns };
        let length_ns = length_ns.max(12);
        (self.from_ns.saturating_sub(length_ns / 12), self.at_ns.saturating_add(length_ns / 6))
    }
}

/// Adds an operation's key to its `description`: `claim "ann" on key 7`.
fn with_key(description: &str, operation: &Operation) -> String {
    let key = operation.key().map(|key| format!(" on key {}", shortened(&key.to_string(), 40)));
    shortened(description, DESCRIPTION_LIMIT / 2 + 10) + &key.unwrap_or_default()
}

/// Reduces a long counterexample of `found` to the operations that make the contradiction, and
/// summarizes the others. It keeps the operations that the explanation names. If that is only the
/// culprit, it also keeps the operations that completed last.
pub(crate) fn abridge(
    minimal: &MinimalHistory,
    found: &NonLinearizable,
    operations: &[Operation],
) -> (MinimalHistory, Option<String>) {
    if minimal.operations.len() <= OPERATIONS_LIMIT {
        return (minimal.clone(), None);
    }
    let culprit = found.operation;
    let named: BTreeSet<_> = found.named.iter().copied().collect();
    let mut ranked: Vec<&MinimalOperation> = minimal.operations.iter().collect();
    ranked.shared_sort_by_key(|operation| {
        let index = operation.operation;
        std::cmp::Reverse((index == culprit, named.contains(&index), operation.completed_at, index))
    });
    let is_named = |operation: &&&MinimalOperation| {
        operation.operation != culprit && named.contains(&operation.operation)
    };
    let others = ranked.iter().filter(is_named).count();
    let limit = if others == 0 { ABRIDGED_OPERATIONS } else { ABRIDGED_OPERATIONS.min(others + 1) };
    let (kept, rest) = ranked.split_at_mut(limit);
    let began = kept[0].invoked_at;
    let mut groups: BTreeMap<(usize, String), u64> = BTreeMap::new();
    for operation in rest.iter() {
        let when = operation.completed_at.map_or(2, |at| usize::from(at >= began));
        let function = find(operations, operation.operation)
            .map_or("operation", |position| operations[position].f());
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
    if groups.len() > 6 {
        parts.push("others".to_owned());
    }
    kept.shared_sort_by_key(|operation| (operation.invoked_at, operation.operation));
    let operations = kept.iter().map(|operation| (*operation).clone()).collect();
    let omitted = format!("Not shown: {}.", parts.join(", "));
    (MinimalHistory { operations, ..minimal.clone() }, Some(omitted))
}

/// Returns the part of the transaction at `position` in an anomaly. If the anomaly has no culprit,
/// the candidates are the transactions that missed a write and the reads that order two writes.
/// Without either, all are candidates.
pub(crate) fn part_in(anomaly: &IsolationAnomaly, position: usize) -> Part {
    if let Some(culprit) = anomaly.culprit {
        let is_culprit = anomaly.transactions[position].operation == culprit;
        return if is_culprit { Part::Culprit } else { Part::Premise };
    }
    let mut missed = anomaly.dependencies.iter().map(|edge| edge.kind == DependencyKind::ReadWrite);
    let reads = ordering_reads(anomaly);
    let is_suspect = missed.clone().nth(position) == Some(true)
        || reads.contains(&anomaly.transactions[position].operation);
    let has_no_suspect = reads.is_empty() && !missed.any(|has_missed| has_missed);
    if is_suspect || has_no_suspect { Part::Candidate } else { Part::Premise }
}

/// Returns the reads that force an order of two writes in an anomaly.
fn ordering_reads(anomaly: &IsolationAnomaly) -> Vec<u64> {
    let orders = anomaly.dependencies.iter().filter(|edge| edge.kind == DependencyKind::WriteWrite);
    orders.filter_map(|edge| edge.context.last().copied()).collect()
}

/// Returns the positions of the transactions that views leave out of a long anomaly. They are in
/// the middle, because a cycle begins at its culprit and ends with the edge that leads back to it.
pub(crate) fn elided(anomaly: &IsolationAnomaly) -> Range<usize> {
    let length = anomaly.transactions.len();
    if length <= TRANSACTIONS_LIMIT { 0..0 } else { TRANSACTIONS_LIMIT / 2..length - 2 }
}

/// Evidence other than a non-linearizable partition: a violated invariant, or a transactional
/// anomaly.
#[derive(Clone, Debug)]
pub(crate) struct Statement<'a> {
    pub evidence: &'a Evidence,
    pub id: ViolationId,
    pub what: &'a str,
    pub events: Vec<u64>,
    /// False for an anomaly that the isolation level allows.
    pub is_violation: bool,
    pub proof: Proof,
}

/// Returns whether `evidence` counts against the history. It may not, because an isolation check
/// also reports anomalies that the requested level allows.
pub(crate) fn is_violation(check: &CheckVerdict, evidence: &Evidence) -> bool {
    check.validity == Validity::Invalid && !evidence.is_allowed()
}

/// Returns the operations of all counterexamples in the words of their model, by index.
fn described_by_models(verdict: &Verdict, operations: &[Operation]) -> BTreeMap<u64, String> {
    let mut described = BTreeMap::new();
    for evidence in verdict.checks.iter().flat_map(CheckVerdict::violations) {
        let Evidence::NonLinearizable(found) = evidence else { continue };
        for shown in found.minimal.iter().flat_map(|minimal| &minimal.operations) {
            if let Some(position) = find(operations, shown.operation) {
                described
                    .insert(shown.operation, with_key(&shown.description, &operations[position]));
            }
        }
    }
    described
}

/// Returns the verdict's statements: the leading one, the other violations, and the rest.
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
    let first = leading(verdict).and_then(|(_, evidence)| evidence);
    all.shared_sort_by_key(|(check, evidence)| {
        (!is_violation(check, evidence), !first.is_some_and(|first| std::ptr::eq(first, *evidence)))
    });
    let described = described_by_models(verdict, operations);
    let statement = |(check, evidence): (&'a CheckVerdict, &'a Evidence)| {
        let (what, events) = evidence.statement()?;
        let time_of =
            |index: &u64| match find(operations, *index).map(|position| &operations[position]) {
                Some(operation) => {
                    operation.completion().time_ns().or(Some(operation.invoke_time_ns()))
                }
                None => history.event(*index).map(|event| {
                    let age_ms =
                        event.value.get("age-ms").and_then(|age| u64::try_from(age.as_int()?).ok());
                    event.time_ns.saturating_sub(age_ms.unwrap_or(0).saturating_mul(1_000_000))
                }),
            };
        let end_ns = || history.events().last().map_or(0, |event| event.time_ns);
        let culprit = match evidence {
            Evidence::Anomaly(anomaly) => anomaly.culprit,
            Evidence::Broken(_) | Evidence::NonLinearizable(_) => None,
        };
        let at_ns = events.iter().chain(&culprit).filter_map(time_of).max().unwrap_or_else(end_ns);
        let mut proof = match evidence {
            Evidence::Anomaly(anomaly) => Proof::of_anomaly(anomaly, operations, at_ns),
            Evidence::Broken(broken) => {
                Proof::of_broken(broken, &described, operations, time_of, at_ns)
            }
            Evidence::NonLinearizable(_) => return None,
        };
        let start_ns = |index: &u64| {
            let event = history.event(*index)?;
            // Decoding the whole event of a command is slow if thousands of its tests have failed.
            let took_ms =
                event.value.get("took-ms").and_then(|ms| u64::try_from(ms.as_int()?).ok());
            let Some(took_ms) = took_ms else { return time_of(index) };
            Some(event.time_ns.saturating_sub(took_ms.saturating_mul(1_000_000)))
        };
        proof.from_ns = events.iter().filter_map(start_ns).fold(proof.from_ns, u64::min);
        Some(Statement {
            evidence,
            id: ViolationId::of_evidence(check, evidence),
            what,
            events,
            is_violation: is_violation(check, evidence),
            proof,
        })
    };
    all.into_iter().filter_map(statement).take(STATEMENTS_LIMIT).collect()
}

/// Returns the check and the evidence that a report leads with: the first invalid check, preferably
/// with evidence, unless another has a more direct proof of the same event.
pub(crate) fn leading(verdict: &Verdict) -> Option<(&CheckVerdict, Option<&Evidence>)> {
    let invalid = verdict.checks.iter().filter(|check| check.validity == Validity::Invalid);
    let first = invalid.min_by_key(|check| check.violations().next().is_none())?;
    let direct = first.violations().find_map(|evidence| match evidence {
        Evidence::NonLinearizable(found) => more_direct(verdict, found),
        Evidence::Broken(_) | Evidence::Anomaly(_) => None,
    });
    Some(match direct {
        Some((check, evidence)) => (check, Some(evidence)),
        None => (first, first.violations().next()),
    })
}

/// Returns a broken rule, if there is one, that is about operations of the counterexample of
/// `found`, needs no more of them, and is broken no later. A search for a linearization notices a
/// wrong result only when a later one contradicts it, and that one may be right.
pub(crate) fn more_direct<'v>(
    verdict: &'v Verdict,
    found: &NonLinearizable,
) -> Option<(&'v CheckVerdict, &'v Evidence)> {
    let shown = &found.minimal.as_ref()?.operations;
    for check in verdict.checks.iter().filter(|check| check.validity == Validity::Invalid) {
        // It has only counterexamples, and may have thousands.
        if check.checker == labrys_checker::Linearizable::NAME {
            continue;
        }
        for evidence in check.violations() {
            // It may cite both events of an operation.
            if let Evidence::Broken(Broken { events, .. }) = evidence
                && events.len() <= 2 * shown.len()
                && events.iter().all(|event| *event <= found.prefix_end)
                && shown.iter().any(|one| events.contains(&one.operation))
            {
                return Some((check, evidence));
            }
        }
    }
    None
}
