//! Chooses the steps of a [`Story`]. Each reason to show a step has its own ranking and its own
//! share of the lines, so that a flood of one kind cannot hide the others. Steps are identified by
//! their position among all steps.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use labrys_checker::observer::{CommandPhase, Observation};
use labrys_checker::verdict::Evidence;
use labrys_checker::violation::{ViolationId, slug};
use labrys_history::{EventKind, Operation, Value};
use labrys_sort::SharedSort as _;

use super::pattern::{Pattern, find_word};
use super::{CLIENTS, StepKind, Story, StoryStep};
use crate::Inputs;
use crate::facts::Facts;
use crate::faults::{Family, Fault, cuts_power};
use crate::proof::{Proof, Shown, leading};

/// Quotas of lines in a brief story, which must fit a screen. In order: steps that contain the
/// violation's data, other work for its operations, stalls, unusual steps with and without
/// [`ALARMS`], and faults. The data gets the most, as the most direct evidence.
const DATA_STEPS: usize = 12;
const WORK: usize = 4;
const STALLS: usize = 2;
const ALARMING: usize = 5;
const UNUSUAL: usize = 3;
const FAULTS: usize = 3;
/// Factor by which the quotas grow for the HTML report, which need not fit a screen.
const FULL_SCALE: usize = 8;

/// A step that recurs more often than this during a violation is routine. A lower limit would hide
/// retries, and a higher one would show heartbeats.
const ROUTINE: usize = 5;
/// Number of characters kept at the start of long data, and before the matched words. Both parts
/// and the match must fit one step on the terminal.
const CONTEXT: usize = 45;

/// Minimum length for a word with digits to count as an identifier. Shorter ones, such as status
/// codes and ports, would match unrelated steps.
const IDENTIFIER_CHARS: usize = 8;

/// How far the clock that the harness reads may be ahead of the times of steps.
const SKEW_NS: u64 = 10_000;
/// A request and its reply match an operation only if they begin or end within this time of it. A
/// larger tolerance would match other clients' requests.
const MATCH_TOLERANCE_NS: u64 = 2_000_000;

/// How long before a violation's first operation steps are recorded. A longer time would catch
/// earlier causes, at the cost of a larger recording.
const LOOKBACK_NS: u64 = 60_000_000_000;

/// Parts of the words with which logs announce trouble, a loss of data, or a change of roles.
const ALARMS: &str = "error fail fatal panic warn corrupt lost drop discard flush truncat compact \
    evict expir rollback leader master primary promot elect switch";

/// The violation that a story is about.
pub struct Subject<'a> {
    facts: Facts<'a>,
    violation: Option<ViolationId>,
    proof: Proof,
    /// The nodes that the evidence names.
    nodes: BTreeSet<String>,
    patterns: Vec<Pattern>,
    /// The phase of the command that failed, if any.
    phase: Option<CommandPhase>,
}

impl<'a> Subject<'a> {
    /// Takes the first violation with the `wanted` identity, or by default the one that reports
    /// lead with. If there is no evidence, the story is about the end of the run.
    #[must_use]
    pub fn of(inputs: Inputs<'a>, wanted: Option<&ViolationId>) -> Subject<'a> {
        let _notation = inputs.history.notation().enter();
        let facts = Facts::of(inputs);
        let first = leading(inputs.verdict).and_then(|(check, evidence)| Some((check, evidence?)));
        let checks = inputs.verdict.checks.iter();
        let others = checks.flat_map(|check| check.violations().map(move |found| (check, found)));
        let mut all = (first.into_iter().chain(others))
            .map(|(check, evidence)| (ViolationId::of_evidence(check, evidence), evidence));
        let (violation, evidence) =
            all.find(|(id, _)| wanted.is_none_or(|wanted| wanted == id)).unzip();
        let proof = if let Some(Evidence::NonLinearizable(found)) = evidence {
            facts
                .violations
                .iter()
                .find(|violation| violation.proof == found)
                .map(|violation| &violation.shown)
        } else {
            facts
                .statements
                .iter()
                .find(|statement| Some(statement.evidence) == evidence)
                .map(|statement| &statement.proof)
        };
        let proof = proof.cloned().unwrap_or(Proof { at_ns: facts.end_ns, ..Proof::default() });
        let events =
            evidence.and_then(Evidence::statement).map_or(Vec::new(), |(_, events)| events);
        let phase = events.iter().find_map(|index| {
            let Observation::Command { phase, .. } =
                Observation::of(inputs.history.event(*index)?).ok()?
            else {
                return None;
            };
            Some(phase)
        });
        let patterns = match evidence {
            Some(Evidence::Broken(broken)) if !broken.follow.is_empty() => {
                broken.follow.iter().map(|text| Pattern::named(text)).collect()
            }
            // A test's error message often contains an identifier that the test generated.
            Some(Evidence::Broken(broken)) if phase.is_some() => {
                let words = broken.what.split(|character: char| !character.is_alphanumeric());
                words
                    .filter(|word| {
                        word.len() >= IDENTIFIER_CHARS && word.contains(char::is_numeric)
                    })
                    .map(Pattern::named)
                    .collect()
            }
            Some(_) | None => {
                let all = &facts.operations;
                proof
                    .operations
                    .iter()
                    .flat_map(|shown| Pattern::of(&all[shown.position], all))
                    .collect()
            }
        };
        Subject { nodes: facts.nodes_of(&proof, &events), facts, violation, proof, patterns, phase }
    }

    /// Returns whether the violation comes from a command that ran before the history began.
    #[must_use]
    pub fn precedes_history(&self) -> bool {
        matches!(self.phase, Some(CommandPhase::First | CommandPhase::Repeated))
    }

    /// Returns the last message fault that fired before the command failed.
    fn last_message_fault(&self) -> Option<&Fault> {
        self.phase?;
        self.facts.faults.iter().rfind(|fault| {
            fault.family == Family::Message
                && fault.took_effect == Some(true)
                && fault.began_ns <= self.proof.at_ns
        })
    }

    /// Returns the period whose steps the story needs.
    #[must_use]
    pub fn period_ns(&self) -> RangeInclusive<u64> {
        let end_ns = self
            .moments_ns()
            .iter()
            .map(|moment_ns| *moment_ns.end())
            .fold(self.proof.at_ns, u64::max);
        let from_ns = self.proof.from_ns.saturating_sub(LOOKBACK_NS);
        self.last_message_fault().map_or(from_ns, |fault| from_ns.min(fault.began_ns))..=end_ns
    }

    /// Returns the periods whose stalls it needs: those of the operations, or else that of the
    /// violation.
    #[must_use]
    pub fn moments_ns(&self) -> Vec<RangeInclusive<u64>> {
        if self.proof.operations.is_empty() {
            let whole = self.proof.from_ns..=self.proof.at_ns;
            return vec![whole];
        }
        self.proof.operations.iter().map(|shown| self.period_of(shown)).collect()
    }

    fn period_of(&self, shown: &Shown) -> RangeInclusive<u64> {
        let operation = &self.facts.operations[shown.position];
        operation.invoke_time_ns()..=operation.completion().time_ns().unwrap_or(self.proof.at_ns)
    }

    /// Chooses from the `steps` of nodes and clients, which are in order. O(steps × operations of
    /// the violation), apart from sorting.
    #[must_use]
    pub fn story(&self, steps: &[StoryStep]) -> Story {
        let call = |shown| {
            let period_ns = self.period_of(shown);
            let operation = &self.facts.operations[shown.position];
            let node = self.facts.nodes.serving(shown.position).map(|node| &*node.name);
            let reply = reply_in(steps, &period_ns, node).filter(|_| !operation.is_unknown());
            Call { shown, operation, period_ns, reply }
        };
        let selector = Selector {
            subject: self,
            steps,
            calls: self.proof.operations.iter().map(call).collect(),
        };
        let data_steps = selector.data_steps();
        let work = selector.work(data_steps.is_empty());
        let requests = if self.phase.is_some() {
            super::requests::ranked(steps, &self.patterns)
        } else {
            Vec::new()
        };
        // Prefer requests: a database's replies and files have the same data in a less readable
        // form.
        let data_steps = if requests.is_empty() { data_steps } else { requests };
        let unusual = selector.unusual();
        let alarming = unusual.iter().copied().filter(|at| is_alarming(&steps[*at])).collect();
        let rankings = [
            (data_steps, DATA_STEPS),
            (work, WORK),
            (selector.stalls(), STALLS),
            (alarming, ALARMING),
            (unusual, UNUSUAL),
        ];
        let tell = |scale: usize| {
            let mut chosen = BTreeSet::new();
            for (ranking, share) in &rankings {
                let new: Vec<usize> =
                    ranking.iter().copied().filter(|at| !chosen.contains(at)).collect();
                chosen.extend(new.into_iter().take(share * scale));
            }
            selector.tell(&chosen, FAULTS * scale)
        };
        Story { violation: self.violation.clone(), brief: tell(1), full: tell(FULL_SCALE) }
    }
}

/// An operation of the violation.
struct Call<'a> {
    shown: &'a Shown,
    operation: &'a Operation<'a>,
    period_ns: RangeInclusive<u64>,
    reply: Option<&'a StoryStep>,
}

impl Call<'_> {
    /// Returns whether the node that replied took this step while the operation was waiting for it.
    fn waits_for(&self, step: &StoryStep) -> bool {
        self.reply.is_some_and(|reply| {
            reply.node == step.node
                && (*self.period_ns.start()..=reply.time_ns).contains(&step.time_ns)
        })
    }

    fn is_served_by(&self, step: &StoryStep) -> bool {
        self.waits_for(step) && self.reply.is_some_and(|reply| reply.thread == step.thread)
    }

    /// Returns its start and its end.
    fn steps(&self, names_thread: bool) -> [StoryStep; 2] {
        let index = self.operation.invoke_index();
        let description = &self.shown.description;
        let request =
            if self.operation.value().is_nil() { self.operation.f() } else { description };
        let outcome = match self.operation.completion().kind() {
            EventKind::Ok => "succeeds",
            EventKind::Fail => "fails",
            EventKind::Info | EventKind::Invoke => "has no known outcome",
        };
        let mut start =
            event(*self.period_ns.start(), CLIENTS, format!("#{index} begins: {request}"));
        let mut end = event(*self.period_ns.end(), CLIENTS, format!("#{index} {outcome}"));
        if let Some(reply) = self.reply {
            start.kind = StepKind::Message { to: reply.node.clone(), client: None, access: None };
            end = StoryStep { what: end.what, ..reply.clone() };
        }
        if names_thread && let Some(thread) = end.thread {
            end.what += &format!(" in thread {thread}");
        }
        end.data.clone_from(description);
        end.binary_bytes = None;
        [start, end]
    }
}

fn event(time_ns: u64, node: &str, what: String) -> StoryStep {
    StoryStep {
        time_ns,
        node: node.to_owned(),
        thread: None,
        kind: StepKind::Event,
        what,
        data: String::new(),
        binary_bytes: None,
        file: None,
    }
}

/// Returns the reply to the operation with this period: the last message on the connection whose
/// exchange fits the period best. A request follows its invocation at once, whereas a reply has to
/// travel, so the start counts for more. If the history names a `node`, the reply is from there.
fn reply_in<'a>(
    steps: &'a [StoryStep],
    period_ns: &RangeInclusive<u64>,
    node: Option<&str>,
) -> Option<&'a StoryStep> {
    let mut asked_ns = BTreeMap::new();
    let mut replies = Vec::new();
    let widened_ns = period_ns.start().saturating_sub(SKEW_NS)..=*period_ns.end();
    for step in steps.iter().filter(|step| widened_ns.contains(&step.time_ns)) {
        let StepKind::Message { client: Some(client), .. } = step.kind else { continue };
        if step.node == CLIENTS {
            asked_ns.entry(client).or_insert(step.time_ns);
        } else if let Some(asked_ns) = asked_ns.get(&client)
            && node.is_none_or(|node| node == crate::describe::display_name(&step.node))
        {
            let start_ns = asked_ns.abs_diff(*period_ns.start());
            let end_ns = period_ns.end() - step.time_ns;
            if start_ns.min(end_ns) < MATCH_TOLERANCE_NS {
                replies.push((4 * start_ns + end_ns, step));
            }
        }
    }
    replies.into_iter().min_by_key(|(error_ns, _)| *error_ns).map(|(_, reply)| reply)
}

/// Returns what stays the same when a step recurs with other data.
fn shape(step: &StoryStep) -> (String, String) {
    let is_on_file = matches!(step.kind, StepKind::Disk | StepKind::Error);
    (step.who(), slug(if is_on_file { &step.what } else { &step.data }))
}

fn is_alarming(step: &StoryStep) -> bool {
    let text = step.data.to_lowercase();
    step.kind == StepKind::Error || ALARMS.split(' ').any(|word| text.contains(word))
}

struct Selector<'a> {
    subject: &'a Subject<'a>,
    steps: &'a [StoryStep],
    calls: Vec<Call<'a>>,
}

impl Selector<'_> {
    /// Returns the positions of the steps that have a rank, the lowest first. Skips messages from
    /// and to clients, which the history already shows.
    fn ranked<Rank: Ord>(&self, mut rank: impl FnMut(&StoryStep) -> Option<Rank>) -> Vec<usize> {
        let of_nodes = self
            .steps
            .iter()
            .zip(0..)
            .filter(|(step, _)| step.node != CLIENTS && step.receiver() != Some(CLIENTS));
        let mut ranks: Vec<(Rank, usize)> =
            of_nodes.filter_map(|(step, at)| Some((rank(step)?, at))).collect();
        ranks.shared_sort();
        ranks.into_iter().map(|(_, at)| at).collect()
    }

    /// Ranks the steps that carry the data: logs first, binary data later, and repetitions last.
    fn data_steps(&self) -> Vec<usize> {
        let mut by_chance = BTreeSet::new();
        let mut unreadable = BTreeSet::new();
        let mut counts = BTreeMap::new();
        self.ranked(|step| {
            let mut patterns = self.subject.patterns.iter().enumerate();
            let (number, _) = patterns.find(|(number, pattern)| {
                let is_in_time = pattern.period_ns.contains(&step.time_ns);
                if !(is_in_time || pattern.is_unique) || pattern.find(&step.data).is_none() {
                    return false;
                }
                // If steps of this shape contained the words before any client sent them, the match
                // is a coincidence.
                if !is_in_time {
                    by_chance.insert((*number, shape(step)));
                }
                !by_chance.contains(&(*number, shape(step)))
            })?;
            // Unreadable data shows only that it was sent or written, so show it once, unless a
            // fault affected it.
            let is_lost =
                || step.kind == StepKind::Error || self.is_blocked(step) || self.is_unsynced(step);
            if step.is_unreadable()
                && !unreadable.insert((number, step.receiver().is_some()))
                && !is_lost()
            {
                return None;
            }
            let count =
                *counts.entry((number, shape(step))).and_modify(|count| *count += 1).or_insert(0);
            // Keep the second occurrence, which may be the bug. Drop later ones, which suggest a
            // test that polls.
            if count > 1 && self.calls.is_empty() {
                return None;
            }
            Some((count / 2, step.kind != StepKind::Log, step.data.matches('·').count()))
        })
    }

    /// Ranks what the nodes logged, wrote, and perhaps sent before they replied. This needs no
    /// readable data.
    fn work(&self, with_messages: bool) -> Vec<usize> {
        self.ranked(|step| {
            let call = self.calls.iter().find(|call| call.waits_for(step))?;
            let is_message = match step.kind {
                StepKind::Disk | StepKind::Sync | StepKind::Error | StepKind::Log => false,
                StepKind::Message { .. } if with_messages => true,
                StepKind::Message { .. }
                | StepKind::Blocked(_)
                | StepKind::Stall { .. }
                | StepKind::Fault(_)
                | StepKind::Event => return None,
            };
            Some((is_message, !call.is_served_by(step), call.reply?.time_ns - step.time_ns))
        })
    }

    /// Returns the operations that other threads of its node have answered during a stall.
    fn overtakers(&self, stall: &StoryStep) -> Vec<(i32, u64)> {
        let StepKind::Stall { length_ns, .. } = stall.kind else { return Vec::new() };
        let overtaker = |call: &Call<'_>| {
            let reply = call.reply?;
            let is_meanwhile =
                reply.node == stall.node && reply.time_ns.checked_sub(stall.time_ns)? < length_ns;
            (is_meanwhile && reply.thread != stall.thread)
                .then_some((reply.thread?, call.operation.invoke_index()))
        };
        self.calls.iter().filter_map(overtaker).collect()
    }

    /// Ranks the stalls during which something else of the violation happened: another operation, a
    /// fault, or the violation itself.
    fn stalls(&self) -> Vec<usize> {
        let is_serving = |step: &StoryStep| self.calls.iter().any(|call| call.is_served_by(step));
        // If one operation has overtaken another, the stalls of further threads only distract.
        let is_clear =
            self.steps.iter().any(|step| !self.overtakers(step).is_empty() && is_serving(step));
        self.ranked(|step| {
            let StepKind::Stall { length_ns, library_frames } = step.kind else { return None };
            let period_ns = step.time_ns..=step.time_ns + length_ns;
            let is_concurrent = |call: &Call<'_>| {
                !call.is_served_by(step)
                    && call.period_ns.start() <= period_ns.end()
                    && period_ns.start() <= call.period_ns.end()
            };
            let is_serving = is_serving(step);
            let is_hit =
                self.subject.facts.faults.iter().any(|fault| period_ns.contains(&fault.began_ns));
            let is_overtaken = !self.overtakers(step).is_empty();
            let is_raced = is_hit || self.calls.iter().any(is_concurrent);
            let may_be_the_race = is_overtaken && !is_clear;
            let delays_raced_call = is_serving && is_raced;
            let has_no_other_clue = self.calls.is_empty()
                && self.subject.patterns.is_empty()
                && self.subject.last_message_fault().is_none();
            let matters = may_be_the_race || delays_raced_call || has_no_other_clue;
            // With nothing else to go by, a stall close to a line of the program itself is the best
            // guess.
            let depth = if self.calls.is_empty() { library_frames } else { 0 };
            matters.then_some((depth, Reverse((is_serving, is_overtaken, length_ns))))
        })
    }

    /// Ranks failed calls, and unusual log lines and file changes since the start of the faults
    /// that were active when the violation began. Of steps with the same shape, only the last
    /// counts.
    fn unusual(&self) -> Vec<usize> {
        let Subject { facts, proof, nodes, .. } = self.subject;
        let active = facts.faults_during(proof.from_ns, proof.from_ns);
        let from_ns = if self.calls.is_empty() && self.subject.patterns.is_empty() {
            0
        } else {
            active.iter().map(|fault| fault.began_ns).fold(proof.from_ns, u64::min)
        };
        let is_candidate = |step: &StoryStep| {
            if step.kind == StepKind::Disk {
                return step.data.is_empty() && self.subject.last_message_fault().is_none();
            }
            matches!(step.kind, StepKind::Log | StepKind::Error)
        };
        let mut times: BTreeMap<_, Vec<u64>> = BTreeMap::new();
        for step in self.steps.iter().filter(|step| is_candidate(step)) {
            times.entry(shape(step)).or_default().push(step.time_ns);
        }
        let keys: Vec<String> = self
            .calls
            .iter()
            .filter_map(|call| call.operation.key())
            .map(Value::unquoted)
            .collect();
        self.ranked(|step| {
            let is_error = step.kind == StepKind::Error;
            if !is_candidate(step) || (step.time_ns < from_ns && !is_error) {
                return None;
            }
            let times = &times[&shape(step)];
            let is_routine =
                times.len() - times.partition_point(|time_ns| *time_ns < from_ns) > ROUTINE;
            if times.last() != Some(&step.time_ns) || (is_routine && !is_error) {
                return None;
            }
            let has_replied = self
                .calls
                .iter()
                .filter_map(|call| call.reply)
                .any(|reply| reply.node == step.node);
            let signs = [
                has_replied || nodes.contains(&step.node),
                step.kind == StepKind::Log,
                step.time_ns >= proof.from_ns,
                times.len() == 1,
                is_alarming(step),
                keys.iter().any(|key| key.len() > 1 && find_word(&step.data, key).is_some()),
            ];
            Some(Reverse((is_error, signs.iter().filter(|sign| **sign).count(), step.time_ns)))
        })
    }

    /// Returns the chosen steps in time order, with the operations, the leader changes, and at most
    /// `max_faults` faults.
    fn tell(&self, chosen: &BTreeSet<usize>, max_faults: usize) -> Vec<StoryStep> {
        let Subject { facts, proof, nodes, patterns, .. } = self.subject;
        let mut told: Vec<StoryStep> =
            chosen.iter().map(|at| self.explained(&self.steps[*at])).collect();
        let has_stalls = told.iter().any(|step| matches!(step.kind, StepKind::Stall { .. }));
        let carried: Vec<u64> = told
            .iter()
            .filter(|step| patterns.iter().any(|pattern| pattern.find(&step.data).is_some()))
            .map(|step| step.time_ns)
            .collect();
        told.extend(self.calls.iter().flat_map(|call| call.steps(has_stalls)));

        let mut faults =
            facts.faults_during(carried.iter().copied().fold(proof.from_ns, u64::min), proof.at_ns);
        if faults.is_empty() {
            faults = facts.earlier_faults(proof.from_ns, nodes);
        }
        // A fault at a message is a step of its own, at the moment when it fires.
        faults.retain(|fault| fault.family != Family::Message);
        let fired = self.ranked(|step| {
            // A command spans a long time, so its start does not say when it went wrong. Prefer
            // faults near the data, or near its end.
            let moment_ns =
                if self.subject.phase.is_some() { &proof.at_ns } else { &proof.from_ns };
            let distances_ns =
                carried.iter().chain([moment_ns]).map(|at_ns| at_ns.abs_diff(step.time_ns));
            if let StepKind::Fault(_) = step.kind { distances_ns.min() } else { None }
        });
        let mut around: BTreeSet<_> = fired.iter().copied().take(max_faults).collect();
        around.extend(fired.iter().take(max_faults).filter_map(|at| self.sent_before(*at)));
        told.extend(around.difference(chosen).map(|at| self.explained(&self.steps[*at])));
        let distance_ns = |fault: &Fault| {
            let period_ns = fault.began_ns..=fault.end_ns(u64::MAX);
            let distance_ns = |at_ns: &u64| {
                if period_ns.contains(at_ns) { 0 } else { at_ns.abs_diff(fault.began_ns) }
            };
            carried.iter().chain([&proof.from_ns, &proof.at_ns]).map(distance_ns).min()
        };
        faults.shared_sort_by_key(|fault| distance_ns(fault));
        for fault in faults.into_iter().take(max_faults) {
            let step = |time_ns, verb| StoryStep {
                kind: StepKind::Fault(fault.nodes.clone()),
                ..event(time_ns, "", format!("{verb}: {}", fault.what))
            };
            told.push(step(fault.began_ns, "begins"));
            told.extend(
                fault
                    .undo_ns
                    .filter(|time_ns| *time_ns <= proof.at_ns)
                    .map(|time_ns| step(time_ns, "ends")),
            );
        }
        if let Some((cut, losses)) = facts.last_discarded(proof, nodes) {
            // A cut at an I/O point comes some time after the fault was applied.
            let is_at_point = !cuts_power(cut);
            let at_ns =
                cut.undo_ns.filter(|_| is_at_point).unwrap_or(cut.began_ns).min(proof.at_ns);
            told.extend(losses.into_iter().take(max_faults).map(|(node, sentence)| StoryStep {
                kind: StepKind::Error,
                ..event(at_ns, node, format!("power cut: {sentence}"))
            }));
        }
        let period_ns = told.iter().map(|step| step.time_ns).min().unwrap_or(0)..=proof.at_ns;
        let mut changes = facts.nodes.leader_changes(&facts.leaders);
        let successors = facts.nodes.successors(&facts.leaders);
        changes.retain(|change| successors.contains(change));
        for leader in changes
            .iter()
            .rev()
            .filter(|change| period_ns.contains(&change.time_ns))
            .take(max_faults)
        {
            told.push(event(leader.time_ns, &leader.node, "is seen to lead".to_owned()));
        }
        told.shared_sort_by_key(|step| step.time_ns);
        told
    }

    /// Returns the last message that a node sent just before a fault hit it. That step has
    /// happened, and the next one has not.
    fn sent_before(&self, fault: usize) -> Option<usize> {
        /// An older message is unlikely to belong to the work that the fault interrupted.
        const JUST_BEFORE_NS: u64 = 100_000_000;
        let StoryStep { kind: StepKind::Fault(nodes), time_ns, .. } = &self.steps[fault] else {
            return None;
        };
        let at = self.steps[..fault]
            .iter()
            .rposition(|step| step.receiver().is_some() && nodes.contains(&step.node))?;
        (self.steps[at].time_ns + JUST_BEFORE_NS >= *time_ns).then_some(at)
    }

    /// Returns whether a step is a message on a link that is cut.
    fn is_blocked(&self, step: &StoryStep) -> bool {
        let faults = self.subject.facts.faults_during(step.time_ns, step.time_ns);
        step.receiver().is_some_and(|to| faults.iter().any(|fault| fault.drops(&step.node, to)))
    }

    /// Returns whether a step changes a file that is not synced until a power cut, in which the
    /// disk loses data of that file.
    fn is_unsynced(&self, step: &StoryStep) -> bool {
        let (StepKind::Disk, Some(file)) = (&step.kind, &step.file) else { return false };
        let later = self.subject.facts.faults_during(step.time_ns, self.subject.proof.at_ns);
        let is_cut = |fault: &&Fault| {
            cuts_power(fault) && fault.nodes.contains(&step.node) && fault.began_ns >= step.time_ns
        };
        let Some(cut) = later.into_iter().find(is_cut) else { return false };
        let period_ns = step.time_ns..=cut.applied_ns;
        let is_sync = |other: &StoryStep| {
            other.kind == StepKind::Sync
                && other.file == step.file
                && period_ns.contains(&other.time_ns)
        };
        cut.lost_files.iter().any(|(node, lost)| *node == step.node && file.ends_with(lost))
            && !self.steps.iter().any(is_sync)
    }

    /// Annotates a step with its effect on the violation, and elides data that lies far before the
    /// matched words.
    fn explained(&self, step: &StoryStep) -> StoryStep {
        let mut told = step.clone();
        // Drop a query's binary framing and quotes to save space.
        if self.subject.phase.is_some() && step.binary_bytes.is_some() && !step.is_unreadable() {
            (told.data, told.binary_bytes) =
                (super::readable_parts(&step.data).trim().replace('"', ""), None);
        }
        // Drop the length prefixes of the Redis protocol too.
        if self.subject.phase.is_some() && told.data.starts_with('*') {
            let is_length = |word: &&str| {
                word.strip_prefix(['*', '$']).is_some_and(|number| number.parse::<u32>().is_ok())
            };
            told.data =
                told.data.split(' ').filter(|word| !is_length(word)).collect::<Vec<_>>().join(" ");
        }
        if let Some(at) = self.subject.patterns.iter().find_map(|pattern| pattern.find(&told.data))
        {
            let before: Vec<char> = told.data[..at].chars().collect();
            if before.len() > 2 * CONTEXT {
                let head: String = before[..CONTEXT].iter().collect();
                let tail: String = before[before.len() - CONTEXT..].iter().collect();
                told.data = format!("{head}…{tail}{}", &told.data[at..]);
            }
        }
        if self.is_unsynced(step) {
            told.what += " (the power cut loses unsynced data of this file)";
        }
        if let Some(to) = step.receiver()
            && self.is_blocked(step)
        {
            told.kind = StepKind::Blocked(to.to_owned());
            told.what = "blocked by the partition".to_owned();
        }
        if let StepKind::Stall { .. } = step.kind {
            if let Some(call) = self.calls.iter().find(|call| call.is_served_by(step)) {
                told.what =
                    format!("before it answers #{}, {}", call.operation.invoke_index(), step.what);
            }
            let others: Vec<String> = self
                .overtakers(step)
                .iter()
                .map(|(thread, index)| format!("thread {thread} answers #{index}"))
                .collect();
            if !others.is_empty() {
                told.what += &format!(". Meanwhile {}", others.join(", and "));
            }
        }
        told
    }
}
