//! [`RunningTrials`]: puts one trial after another on the timeline, each when the cluster has
//! recovered from the last. Handovers do not wait for that, as long as clients get some answers.

use std::sync::Arc;

use labrys_faults::plan::{Exposure, FaultKind, ReachedPoint, SequenceStep, Trial, Trials};
use labrys_faults::types::{Fault, Scheduled};

use super::timeline::Timeline;
use super::{Action, IDLE_POLL_INTERVAL_NS, NANOSECONDS_PER_MILLISECOND, step_of};
use crate::faults::trial_log::TrialLog;

/// How long the other nodes get to reach a point after the first one has. It outlasts the stall
/// that precedes the point.
const GRACE_MS: u64 = 600;

/// Without clients, nothing shows when the cluster has recovered, so it gets so many failover
/// times.
const UNITS_OF_UNSEEN_RECOVERY: u64 = 2;

/// Handovers pause when a function of the workload has had no answer for so many holds, and for at
/// most as long. After half of the pause, links and disks are fast again.
const HOLDS_OF_STARVATION: u64 = 4;

/// What the trials need from the rest of the run.
pub(crate) trait TrialHost: Send {
    /// Adds a fault to the plan, and returns it with its id.
    fn plan(&self, fault: Scheduled) -> Scheduled;

    /// Returns the I/O points that the nodes have reached so far.
    fn points(&self) -> Vec<ReachedPoint>;

    /// Returns on how many nodes a fault has fired at its point, and the number of all nodes.
    fn fired(&self, fault: &Scheduled) -> (usize, usize);

    /// Returns whether any node has last claimed to lead.
    fn has_leader(&self) -> bool;

    /// Returns the nodes that claim to lead the group of the last trial's leader, apart from that
    /// one. `None` if Labrys cannot tell.
    fn rivals(&self) -> Option<Vec<String>>;
}

/// How far the nemesis and the clients have come.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub has_step_in_flight: bool,
    /// The number of all answers to clients.
    pub answers: u64,
    /// For how long some function has been tried in vain.
    pub starved_ms: u64,
}

/// What the trials are waiting for.
enum State {
    /// The end of the faults on the timeline.
    Faults,
    /// The recovery after the faults that ended at `since_ms`, when clients had got `answers`.
    Recovery {
        since_ms: u64,
        answers: u64,
    },
    Done,
}

/// A fault that waits for its I/O point.
struct Hit {
    fault: Scheduled,
    stall: Option<Scheduled>,
    trial: Trial,
    /// When it was first seen to have fired.
    fired_ms: Option<u64>,
    has_begun: bool,
}

pub(crate) struct RunningTrials {
    trials: Trials,
    host: Box<dyn TrialHost>,
    log: Arc<TrialLog>,
    /// The number of answers that show a cluster at work; 0 without clients.
    work: u64,
    state: State,
    /// When the current trial began; `None` before the first.
    began_ms: Option<u64>,
    /// The name of the current trial, unless that is the first crash.
    name: Option<String>,
    hit: Option<Hit>,
    exposure: Option<Exposure>,
    /// The least time between the current trial and the next.
    rest_ms: u64,
    /// The time from the first crash to the next answer; `None` while that is being measured.
    recovery_ms: Option<u64>,
    /// The ids of the faults that slow down links and disks during all handovers.
    slow_faults: Vec<u64>,
    /// The nodes that have claimed to lead all through the current handover. An earlier leader may
    /// not know yet that it was replaced.
    stale_rivals: Option<Vec<String>>,
    /// When the current handover was first seen to have changed the leader.
    succeeded_ms: Option<u64>,
    /// When to look at the current trial again.
    polls_at_ms: u64,
}

impl RunningTrials {
    pub fn new(
        trials: Trials,
        host: Box<dyn TrialHost>,
        log: Arc<TrialLog>,
        work: u64,
    ) -> RunningTrials {
        let is_measured = work > 0 && trials.first_crash().is_some();
        let assumed_units = if work > 0 { 1 } else { UNITS_OF_UNSEEN_RECOVERY };
        RunningTrials {
            recovery_ms: (!is_measured).then(|| assumed_units * trials.unit_ms()),
            trials,
            host,
            log,
            work,
            state: State::Faults,
            began_ms: None,
            name: None,
            hit: None,
            exposure: None,
            rest_ms: 0,
            slow_faults: Vec::new(),
            stale_rivals: None,
            succeeded_ms: None,
            polls_at_ms: 0,
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.began_ms.is_some()
    }

    /// Takes the next step, if that is due. Returns when to call again, or `None` after the last
    /// trial.
    pub(super) fn advance(
        &mut self,
        now_ns: u64,
        progress: Progress,
        timeline: &mut Timeline,
    ) -> Option<u64> {
        let now_ms = now_ns / NANOSECONDS_PER_MILLISECOND;
        let answers = progress.answers;
        let is_idle = !progress.has_step_in_flight
            && timeline.steps.iter().all(|(_, op)| {
                step_of(&op.value).is_some_and(|(id, _)| self.slow_faults.contains(&id))
            });
        match self.state {
            State::Faults if is_idle => {
                self.end_handover();
                self.end_hit();
                self.state = State::Recovery { since_ms: now_ms, answers };
            }
            State::Faults => {
                self.watch_hit(now_ms, timeline);
                if !progress.has_step_in_flight {
                    self.watch_handover(now_ms, timeline);
                }
            }
            State::Recovery { .. } | State::Done => {}
        }
        if let State::Recovery { since_ms, answers: before } = self.state {
            let waited_ms = now_ms - since_ms;
            if self.has_begun() && answers > before {
                self.recovery_ms.get_or_insert(waited_ms);
            }
            let progress = Progress { answers: answers.saturating_sub(before), ..progress };
            self.go_on(now_ms, waited_ms, progress, timeline);
        }
        match self.state {
            State::Faults | State::Recovery { .. } => {
                Some((now_ns + 1).next_multiple_of(IDLE_POLL_INTERVAL_NS))
            }
            State::Done => None,
        }
    }

    /// Ends a trial at a point once all nodes have reached that, or have had the time to.
    fn watch_hit(&mut self, now_ms: u64, timeline: &mut Timeline) {
        let Some(hit) = &mut self.hit else { return };
        if !timeline.not_begun().is_empty() || now_ms < self.polls_at_ms {
            return;
        }
        hit.has_begun |= timeline
            .steps
            .iter()
            .any(|(_, op)| step_of(&op.value) == Some((hit.fault.id, Action::Undo)));
        // Each poll reads a file on every node.
        self.polls_at_ms = next_poll_ms(now_ms);
        let (fired, nodes) = self.host.fired(&hit.fault);
        if fired == 0 {
            return;
        }
        if now_ms >= *hit.fired_ms.get_or_insert(now_ms) + GRACE_MS || fired == nodes {
            timeline.end_now(now_ms * NANOSECONDS_PER_MILLISECOND, |_| true);
        }
    }

    /// Ends a handover soon after another node has taken over.
    fn watch_handover(&mut self, now_ms: u64, timeline: &mut Timeline) {
        let Some(reign_ms) = self.trials.handovers().map(|it| it.reign_ms()) else { return };
        if !self.has_begun() || now_ms < self.polls_at_ms || !timeline.not_begun().is_empty() {
            return;
        }
        self.polls_at_ms = next_poll_ms(now_ms);
        if self.succeeded_ms.is_none() && self.has_successor() == Some(true) {
            self.succeeded_ms = Some(now_ms);
        }
        if self.succeeded_ms.is_some_and(|succeeded_ms| now_ms >= succeeded_ms + reign_ms) {
            let is_of_handover = |id| !self.slow_faults.contains(&id);
            timeline.end_now(now_ms * NANOSECONDS_PER_MILLISECOND, is_of_handover);
        }
    }

    /// Returns whether a node has begun to lead during the current handover, if Labrys can tell.
    fn has_successor(&mut self) -> Option<bool> {
        let rivals = self.host.rivals()?;
        let stale = self.stale_rivals.get_or_insert_with(|| rivals.clone());
        stale.retain(|node| rivals.contains(node));
        Some(rivals.len() > stale.len())
    }

    /// Tells the handovers whether the one that has just ended has changed the leader.
    fn end_handover(&mut self) {
        if !self.has_begun() || self.trials.handovers().is_none() {
            return;
        }
        let has_changed = self.succeeded_ms.take().map(|_| true).or_else(|| self.has_successor());
        self.stale_rivals = None;
        if let Some((handovers, has_changed)) = self.trials.handovers().zip(has_changed) {
            handovers.note(has_changed);
        }
    }

    /// Records the trial whose hit has ended, unless that never reached its point.
    fn end_hit(&mut self) {
        let name = self.name.take();
        let hit = self.hit.take();
        let recovery_ms = self.recovery_ms.unwrap_or(0);
        if let Some(Hit { fault, stall, trial, fired_ms: Some(fired_ms), .. }) = &hit
            && *fired_ms <= fault.at_ms + recovery_ms + GRACE_MS
        {
            let has_skipped_stall = stall.as_ref().is_some_and(|it| self.host.fired(it).0 == 0);
            self.trials.note_hit_in_recovery(trial, recovery_ms, has_skipped_stall);
        }
        let missed = hit.filter(|hit| self.host.fired(&hit.fault).0 == 0);
        let Some(missed) = missed else {
            name.into_iter().for_each(|name| self.log.made(name));
            return;
        };
        if missed.has_begun {
            self.trials.note_miss(&missed.trial.kind);
        }
        // A continuation names the faults that it keeps by their ids. So an exposure takes its id
        // in any case, and does not depend on a hit that was dropped.
        if missed.has_begun
            && let Some(exposure) = self.exposure.take()
        {
            self.host.plan(Scheduled::at(0, 0, exposure.crash.fault));
        }
    }

    /// Begins the exposure or the next trial, if the cluster has recovered.
    fn go_on(&mut self, now_ms: u64, waited_ms: u64, progress: Progress, timeline: &mut Timeline) {
        let is_over = now_ms * NANOSECONDS_PER_MILLISECOND >= timeline.ends_ns;
        let has_worked = progress.answers >= self.work && waited_ms >= self.rest_ms;
        let recovery_ms = self.recovery_ms.unwrap_or(0);
        if let Some(exposure) = &self.exposure {
            // After a failed write, a correct node may refuse all work until it is restarted.
            let is_refusing = waited_ms >= recovery_ms + self.trials.unit_ms();
            if !exposure.is_after_work || has_worked || is_refusing || is_over {
                let crash = exposure.crash.clone();
                self.exposure = None;
                self.plan(now_ms, vec![crash], None, timeline);
            }
        } else if is_over {
            self.state = State::Done;
        } else if let Some(hold_ms) = self.trials.handovers().and_then(|it| it.hold_ms(now_ms)) {
            let patience_ms = HOLDS_OF_STARVATION * hold_ms;
            // One fault after another could keep an election from ever ending.
            if waited_ms < hold_ms && !self.host.has_leader() {
                return;
            }
            if progress.starved_ms < patience_ms || waited_ms >= patience_ms {
                self.begin_trial(now_ms, recovery_ms, timeline);
            } else if waited_ms >= patience_ms / 2 {
                // The system may be unable to work at this speed.
                let slow_faults = std::mem::take(&mut self.slow_faults);
                timeline
                    .end_now(now_ms * NANOSECONDS_PER_MILLISECOND, |id| slow_faults.contains(&id));
            }
        } else if has_worked && now_ms >= self.trials.begin_ms() {
            self.begin_trial(now_ms, recovery_ms, timeline);
        }
    }

    fn begin_trial(&mut self, now_ms: u64, recovery_ms: u64, timeline: &mut Timeline) {
        let is_first = self.began_ms.replace(now_ms).is_none();
        // The faults before the trials were not to be delayed beyond their last step.
        timeline.last_step_ns = None;
        if is_first && let Some(crash) = self.trials.first_crash() {
            self.plan(now_ms, vec![crash], None, timeline);
            self.rest_ms += self.trials.begin_ms();
            return;
        }
        self.slow_down(now_ms, timeline);
        let points = self.host.points();
        self.log.know(self.trials.names(&points));
        let Some(trial) = self.trials.next(now_ms, recovery_ms, points) else {
            self.state = State::Done;
            return;
        };
        let mut faults = self.plan(now_ms, trial.steps.clone(), Some(&trial.kind), timeline);
        self.name = Some(trial.name.clone());
        self.exposure.clone_from(&trial.exposure);
        let waiting = faults.pop().filter(|last| matches!(last.fault, Fault::IoPoint { .. }));
        self.hit = waiting.map(|fault| Hit {
            fault,
            stall: faults.pop(),
            trial,
            fired_ms: None,
            has_begun: false,
        });
    }

    /// Slows down links and disks, if the handovers are ready for that.
    fn slow_down(&mut self, now_ms: u64, timeline: &mut Timeline) {
        let steps = self.trials.handovers().into_iter().flat_map(|it| it.slow_down(now_ms));
        let plan = |step: SequenceStep| {
            self.host.plan(Scheduled::at(now_ms, step.duration_ms, step.fault))
        };
        let faults: Vec<Scheduled> = steps.map(plan).collect();
        timeline.add(&faults);
        self.slow_faults.extend(faults.iter().map(|fault| fault.id));
    }

    /// Puts `steps` on the timeline, and returns their faults.
    fn plan(
        &mut self,
        now_ms: u64,
        steps: Vec<SequenceStep>,
        kind: Option<&FaultKind>,
        timeline: &mut Timeline,
    ) -> Vec<Scheduled> {
        // In a sequence, numbers count from the leader, which the user's `#2` must not.
        let has_numbers =
            kind.and_then(FaultKind::target).is_some_and(|it| it.largest_number() > 0);
        let sequence_at_ms = if has_numbers { None } else { self.began_ms };
        let mut faults = Vec::new();
        for SequenceStep { offset_ms, duration_ms, fault } in steps {
            let at = Scheduled::at(now_ms + offset_ms, duration_ms, fault);
            faults.push(self.host.plan(Scheduled { sequence_at_ms, ..at }));
        }
        timeline.add(&faults);
        if let Some(kind) = kind {
            self.log.planned(kind, &faults);
        }
        // Clients may get answers from the other nodes while one is still recovering.
        let restarts = faults.iter().any(|planned| planned.fault.holds_down());
        let is_seen = self.work > 0 && !restarts;
        self.rest_ms = if is_seen { 0 } else { self.recovery_ms.unwrap_or(0) };
        self.state = State::Faults;
        self.polls_at_ms = 0;
        faults
    }
}

fn next_poll_ms(now_ms: u64) -> u64 {
    (now_ms + 1).next_multiple_of(IDLE_POLL_INTERVAL_NS / NANOSECONDS_PER_MILLISECOND)
}
