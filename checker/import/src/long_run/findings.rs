//! [`Findings`]: what is kept of the verdicts on the parts of a long run.

use std::collections::BTreeSet;

use labrys_checker::Checker as _;
use labrys_checker::coverage::{self, keys_of};
use labrys_checker::invariants::{
    Available, NO_CRASHES, NODE_INVARIANTS, ONE_LEADER_PER_TERM, RECOVERY, RUN_COMPLETED,
};
use labrys_checker::verdict::{CheckVerdict, Evidence, UnknownKind, Validity, Verdict};
use labrys_checker::violation::ViolationId;
use labrys_history::{Event, History};

use super::retired::events_of;

/// The most keys of one part that keep their evidence. A lost disk may violate thousands alike.
const MAX_PARTITIONS: usize = 20;

/// So many operations before a violation and after it are kept for its timeline.
const NEIGHBOURS: usize = 500;

/// The most operations on the keys of a part's violations that are kept besides.
const MAX_ON_KEYS: usize = 5_000;

/// The first violation of each kind, and the first doubt of each checker.
#[derive(Clone, Default)]
pub(super) struct Findings {
    checks: Vec<CheckVerdict>,
    /// How many checks have been invalid, including those that only repeated a kind.
    pub violations_seen: u64,
    /// The events that the timelines of the violations show, in no order.
    pub excerpts: Vec<Event>,
}

impl Findings {
    /// Adds the verdict on `history`, which is about the part with this `number`. Evidence counts
    /// only if it has an event from `first_index` on. Returns the reason of a doubt, if it has one.
    pub fn add(
        &mut self,
        verdict: Verdict,
        history: &History,
        number: u32,
        first_index: u64,
    ) -> Option<String> {
        let mut doubt = None;
        for mut check in verdict.checks.into_iter().filter(is_final) {
            check.partitions.retain(|partition| partition.validity != Validity::Valid);
            if check.validity.is_unknown() {
                check.reason = format!("in part {number}: {}", check.reason);
                doubt.get_or_insert_with(|| check.reason.clone());
            } else {
                // The proof of an outage names its first writes, however late it is complete.
                let is_outage = check.checker == Available::NAME;
                let is_late = |evidence: &Evidence| {
                    let last = named_events(evidence).into_iter().max();
                    is_outage || last.is_none_or(|last| last >= first_index)
                };
                self.violations_seen += u64::from(check.violations().any(is_late));
                let known = self.checks.iter().flat_map(ids_of).collect();
                if !keep_new(&mut check, &known, is_late) {
                    continue;
                }
                self.add_excerpt(&check, history);
            }
            check.partitions.truncate(MAX_PARTITIONS);
            self.merge(check);
        }
        doubt
    }

    /// Adds a doubt that is no checker's, and returns its reason.
    pub fn add_doubt(&mut self, checker: &str, kind: UnknownKind, reason: String) -> String {
        self.merge(CheckVerdict::new(checker, Validity::Unknown(kind), reason.clone(), Vec::new()));
        reason
    }

    fn merge(&mut self, check: CheckVerdict) {
        match self.checks.iter_mut().find(|known| known.checker == check.checker) {
            Some(known) => add_later(known, check),
            None => self.checks.push(check),
        }
    }

    /// Adds the findings to the verdict on the last part.
    pub fn add_to(&self, verdict: &mut Verdict) {
        for found in &self.checks {
            verdict.validity = verdict.validity.max(found.validity);
            match verdict.checks.iter_mut().find(|last| last.checker == found.checker) {
                Some(check) => {
                    let last = std::mem::replace(check, found.clone());
                    add_later(check, last);
                }
                None => verdict.checks.insert(0, found.clone()),
            }
        }
    }

    /// Keeps the events of `history` that the timelines of the violations in `check` show.
    pub fn add_excerpt(&mut self, check: &CheckVerdict, history: &History) {
        let operations = history.operations();
        let position = |index: u64| operations.partition_point(|it| it.invoke_index() < index);
        let mut kept = BTreeSet::new();
        let mut keys = BTreeSet::new();
        for named in check.violations().take(MAX_PARTITIONS).map(named_events) {
            let last = position(named.iter().copied().max().unwrap_or(0));
            kept.extend(last.saturating_sub(NEIGHBOURS)..operations.len().min(last + NEIGHBOURS));
            for event in named.into_iter().filter_map(|index| history.event(index)) {
                let at = position(event.index);
                if !event.process.is_client() {
                    self.excerpts.push(event.to_event());
                } else if operations.get(at).is_some_and(|it| it.invoke_index() == event.index) {
                    kept.insert(at);
                    keys.extend(keys_of(&operations[at]));
                }
            }
        }
        let is_on_keys = |at: &usize| keys_of(&operations[*at]).any(|key| keys.contains(key));
        kept.extend((0..operations.len()).rev().filter(is_on_keys).take(MAX_ON_KEYS));
        self.excerpts.extend(kept.into_iter().flat_map(|at| events_of(history, &operations[at])));
    }
}

/// Returns whether a check of one part objects, and no later check can take its place.
fn is_final(check: &CheckVerdict) -> bool {
    // The last check has all the events of these, and knows better whether anything is in doubt.
    let of_run = [RUN_COMPLETED, NO_CRASHES, NODE_INVARIANTS, ONE_LEADER_PER_TERM, RECOVERY];
    let is_repeated =
        of_run.iter().any(|it| it.name() == check.checker) || check.checker == coverage::NAME;
    match check.validity {
        // A part may well lie in an outage. The last one must have tested something.
        Validity::Valid | Validity::Unknown(UnknownKind::NothingTested) => false,
        Validity::Unknown(_) => !is_repeated,
        Validity::Invalid => true,
    }
}

fn ids_of(check: &CheckVerdict) -> impl Iterator<Item = ViolationId> {
    check.violations().map(|evidence| ViolationId::of_evidence(check, evidence))
}

/// Removes the evidence of an invalid check that is `known`, or that does not count. Returns
/// whether the check still says something.
fn keep_new(
    check: &mut CheckVerdict,
    known: &BTreeSet<ViolationId>,
    counts: impl Fn(&Evidence) -> bool,
) -> bool {
    let first = check.violations().next().cloned();
    let nameless = CheckVerdict::new(&check.checker, check.validity, String::new(), Vec::new());
    let is_new = |evidence: &Evidence| {
        counts(evidence) && !known.contains(&ViolationId::of_evidence(&nameless, evidence))
    };
    check.evidence.retain(is_new);
    check.partitions.iter_mut().for_each(|partition| partition.evidence.retain(is_new));
    check.partitions.retain(|partition| !partition.evidence.is_empty());
    let Some(first) = first else { return true };
    let Some(left) = check.violations().next() else { return false };
    if *left != first {
        check.reason = left.summary();
    }
    true
}

/// Adds a later verdict of the same checker.
fn add_later(check: &mut CheckVerdict, mut later: CheckVerdict) {
    if later.validity > check.validity {
        *check = later;
    } else if later.validity == Validity::Invalid {
        keep_new(&mut later, &ids_of(check).collect(), |_| true);
        check.evidence.append(&mut later.evidence);
        check.partitions.append(&mut later.partitions);
    }
}

/// Returns the indices of the events that a proof rests on.
pub(super) fn named_events(evidence: &Evidence) -> Vec<u64> {
    let Evidence::NonLinearizable(proof) = evidence else {
        return evidence.statement().map(|(_, events)| events).unwrap_or_default();
    };
    let minimal = proof.minimal.iter().flat_map(|minimal| &minimal.operations);
    minimal.map(|it| it.operation).chain([proof.operation, proof.prefix_end]).collect()
}
