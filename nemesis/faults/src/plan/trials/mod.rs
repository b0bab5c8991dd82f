//! Plans the kinds that have the prefix `trial-`. A *trial* has three steps, with no other fault at
//! the same time:
//!
//! 1. *Prepare*: put something at stake. A stall of the preceding I/O operation lets clients get
//!    ahead of the disk.
//! 2. *Hit*: one action at one I/O point, or one fault of a kind.
//! 3. *Expose*: make the damage visible. A node that mishandles a failed write goes on from memory,
//!    so that shows only after a crash (Rebello et al., *Can Applications Recover from fsync
//!    Failures?*, ATC 2020).
//!
//! What a trial hits depends on what the nodes have done, so [`Trials`] plans one at a time, while
//! the run goes on. A run of trials at points begins with a crash, which shows the points of the
//! recovery and how long that takes. Then trials at points take turns with those of the other
//! kinds. Beside kinds without the prefix, the trials have the end of the run.
//!
//! [`Handovers`] are trials too. They come first, and leave time for one trial of each other kind.

mod handovers;

use std::collections::{BTreeMap, BTreeSet};

use labrys_seed::{Rng, Seed};
use rand::RngExt as _;

pub(super) use self::handovers::any_handover;
pub use self::handovers::{HANDOVERS, Handovers};
use super::config::PlanConfig;
use super::kinds::FaultKind;
use super::points::{ReachedPoint, SPANNING, sort_points, start_in_list};
use super::sequences::SequenceStep;
use super::timing::{MINIMUM_INTERVAL_MS, SEQUENCE_FAILOVERS};
use crate::types::{ClockChange, Family, Fault, PointAction, PowerLoss, Target};

/// The *unit* of a trial's times is the failover time, but a run has at least so many units.
const MIN_UNITS_OF_RUN: u64 = 15;

/// In a shorter time, a run with few operations may not write at all.
const MIN_UNIT_MS: u64 = 300;

/// How long a fault lasts, in half units. That outlasts an election timeout that is randomized up
/// to twice the failover time.
const HALF_UNITS_OF_FAULT: (u64, u64) = (5, 7);

/// About how many units a trial takes with its recovery.
const UNITS_OF_TRIAL: u64 = 4;

/// How long the workload runs before and after the first crash. A point that is in use is then
/// reached in [`MIN_SECONDS_OF_STEADY_POINT`] of the seconds.
const SURVEY_MS: u64 = 2_500;

/// A point that was reached in fewer seconds probably belongs to a node's start.
const MIN_SECONDS_OF_STEADY_POINT: usize = 3;

/// How long a trial waits for its point. A point that the workload reaches only now and then,
/// such as a write that spans pages, gets twice as long.
const PATIENCE_MS: u64 = 4_000;

/// The most trials at points in a round, and the number of other trials that follow them.
const MAX_POINTS_IN_ROUND: u64 = 12;
const KINDS_IN_ROUND: u64 = 4;

/// One trial. Its times count from its start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trial {
    /// Its name in the list of trials, e.g. `kill at rename data/dump` or `pause:leader`.
    pub name: String,
    /// The kind that it belongs to.
    pub kind: FaultKind,
    /// The faults that prepare and hit. If the last one waits for an I/O point, all end early once
    /// it has fired.
    pub steps: Vec<SequenceStep>,
    /// What follows them, unless they never reached their point.
    pub exposure: Option<Exposure>,
}

impl Trial {
    /// Returns this trial without the restart that leads to its point, if it has one.
    fn without_restart(&self) -> Option<Trial> {
        let mut steps = self.steps.clone();
        let Fault::IoPoint { restart_after_ms, .. } = &mut steps.last_mut()?.fault else {
            return None;
        };
        restart_after_ms.take()?;
        Some(Trial { name: format!("{}, without a restart", self.name), steps, ..self.clone() })
    }
}

/// The crash that makes the damage of a trial visible.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exposure {
    /// The crash.
    pub crash: SequenceStep,
    /// Whether the nodes first recover and do some work. If not, no later write can repair the
    /// damage by chance.
    pub is_after_work: bool,
}

/// An entry of the list of trials at points.
struct AtPoint<'a> {
    kind: &'a FaultKind,
    action: PointAction,
    point: &'a ReachedPoint,
    is_exposed_at_once: bool,
}

impl AtPoint<'_> {
    fn name(&self) -> String {
        let exposure = if self.is_exposed_at_once { ", and a crash at once" } else { "" };
        format!("{} at {}{exposure}", self.action, self.point.name)
    }
}

/// What is left of a round: trials at points, and then those of other kinds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Round {
    points: u64,
    points_until_ms: u64,
    kinds: u64,
}

impl Round {
    /// Returns whether the next trial is at a point, and counts that trial. Points get at most half
    /// of the time that is left when a round begins.
    fn take_turn(&mut self, now_ms: u64, left_ms: u64) -> bool {
        if self.kinds == 0 {
            let points_until_ms = now_ms + left_ms / 2;
            *self = Round { points: MAX_POINTS_IN_ROUND, points_until_ms, kinds: KINDS_IN_ROUND };
        }
        let is_at_point = self.points > 0 && now_ms <= self.points_until_ms;
        if is_at_point {
            self.points -= 1;
        } else {
            self.kinds -= 1;
        }
        is_at_point
    }
}

/// The trials of a run that are still to come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trials {
    /// The run's seed, which says where it starts in the list of trials at points.
    seed: Seed,
    config: PlanConfig,
    unit_ms: u64,
    /// When the first trial may begin.
    from_ms: u64,
    /// Whether the run has no other faults. Otherwise each kind gets one trial.
    has_whole_run: bool,
    /// The number of trials so far, and of those that were at no point.
    count: u64,
    count_of_kinds: usize,
    round: Round,
    /// The trials at points since the list was last completed.
    tried: BTreeSet<String>,
    /// The kinds that have had a trial at a point.
    kinds_at_points: Vec<FaultKind>,
    /// The points that were known after the first crash, each with the number of seconds in which
    /// it had been reached. `None` until then.
    surveyed: Option<BTreeMap<String, usize>>,
    /// The trial that comes next, out of turn.
    repetition: Option<Trial>,
    /// Whether only the permanent kinds are left.
    is_closing: bool,
    /// The kinds whose fault lasts for good. They come last, so that no later restart hides what
    /// they have done.
    permanent: Vec<FaultKind>,
    /// `None` if the run has none, or no more.
    handovers: Option<Handovers>,
}

impl Trials {
    /// Returns the trials of those of `config.kinds` that have the prefix and fit the cluster.
    pub(super) fn new(seed: Seed, config: &PlanConfig) -> Trials {
        let has_only_trials = config.kinds.iter().all(FaultKind::is_in_trials);
        let mut kinds: Vec<FaultKind> = Vec::new();
        for kind in config.kinds.iter().filter(|kind| kind.is_in_trials()) {
            let fits = !kind.generate(&mut seed.rng(), config.window(kind, 1_000)).is_empty();
            if fits && !kinds.contains(kind) {
                kinds.push(kind.clone());
            }
        }
        let wanted_ms =
            if config.failover_ms == 0 { config.interval_ms } else { config.failover_ms };
        // A single node needs no election.
        let wanted_ms = if config.node_count == 1 { wanted_ms / 4 } else { wanted_ms };
        let unit_ms = wanted_ms
            .max(MIN_UNIT_MS)
            .min(config.time_limit_ms / MIN_UNITS_OF_RUN)
            .max(MINIMUM_INTERVAL_MS);
        let handovers = kinds.iter().find(|kind| kind.is_handovers()).map(|kind| {
            let others_ms = (kinds.len() as u64 - 1) * UNITS_OF_TRIAL * unit_ms;
            let until_ms = config.time_limit_ms
                - others_ms.min(config.time_limit_ms / if has_only_trials { 2 } else { 4 });
            let node_count = config.window(kind, unit_ms).node_count;
            Handovers::new(node_count, config.prepared.clone(), unit_ms, until_ms)
        });
        let from_ms = match (has_only_trials, &handovers) {
            (true, None) => SURVEY_MS.min(config.time_limit_ms / 10),
            (true, Some(_)) => 0,
            (false, None) => {
                let needed_ms = kinds.len() as u64 * UNITS_OF_TRIAL * unit_ms;
                config.time_limit_ms - needed_ms.min(config.time_limit_ms / 2)
            }
            (false, Some(_)) => config.time_limit_ms / 2,
        };
        Trials {
            seed,
            permanent: kinds.iter().filter(|kind| is_permanent(kind)).cloned().collect(),
            config: PlanConfig { kinds, ..config.clone() },
            unit_ms,
            from_ms,
            has_whole_run: has_only_trials && handovers.is_none(),
            count: 0,
            count_of_kinds: 0,
            round: Round::default(),
            tried: BTreeSet::new(),
            kinds_at_points: Vec::new(),
            surveyed: None,
            repetition: None,
            is_closing: false,
            handovers,
        }
    }

    /// Returns its kinds.
    pub fn kinds(&self) -> &[FaultKind] {
        &self.config.kinds
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&FaultKind) -> bool) {
        self.config.kinds.retain(&is_kept);
        self.permanent.retain(&is_kept);
        self.handovers.take_if(|_| !self.config.kinds.iter().any(FaultKind::is_handovers));
    }

    /// Returns whether a trial depends on those before it, so that dropping one changes the rest.
    pub fn are_adaptive(&self) -> bool {
        self.first_crash().is_some() || self.handovers.is_some()
    }

    /// Returns its handovers, while they go on.
    pub fn handovers(&mut self) -> Option<&mut Handovers> {
        self.handovers.as_mut()
    }

    /// Returns when the first trial may begin.
    pub fn begin_ms(&self) -> u64 {
        self.from_ms
    }

    /// Returns the failover time, or less in a short run.
    pub fn unit_ms(&self) -> u64 {
        self.unit_ms
    }

    /// Returns an example of each fault that the trials may have.
    pub(super) fn examples(&self) -> impl Iterator<Item = Fault> {
        let crash = self.crash().map(|step| step.fault);
        let others = self.kinds().iter().filter(|kind| !kind.is_handovers());
        let of_handovers = self.handovers.iter().flat_map(Handovers::examples);
        others.flat_map(FaultKind::examples).chain(crash).chain(of_handovers)
    }

    /// Returns the names of all trials that there are with these `points`.
    pub fn names(&self, points: &[ReachedPoint]) -> Vec<String> {
        let at_points = self.list(points).into_iter().map(|entry| entry.name());
        let others = self.kinds().iter().filter(|kind| kind.point_action().is_none());
        at_points.chain(others.map(FaultKind::plain_name)).collect()
    }

    /// Returns the crash with which a run begins if it has only trials, some of them at points. The
    /// workload runs for [`Trials::begin_ms`] both before and after it.
    pub fn first_crash(&self) -> Option<SequenceStep> {
        let has_points = self.kinds().iter().any(|kind| kind.point_action().is_some());
        if self.has_whole_run && has_points { self.crash() } else { None }
    }

    /// Returns the trial that begins at `now_ms`, or `None` if no other fits. `recovery_ms` is how
    /// long the cluster took to recover from the first crash.
    pub fn next(
        &mut self,
        now_ms: u64,
        recovery_ms: u64,
        mut points: Vec<ReachedPoint>,
    ) -> Option<Trial> {
        // Later counts would include the restarts of the trials.
        self.surveyed.get_or_insert_with(|| {
            points.iter().map(|point| (point.name.clone(), point.seconds)).collect()
        });
        sort_points(&mut points);
        let rng = &mut self.seed.fork("trials").fork_index(self.count).rng();
        let left_ms = self.config.time_limit_ms.checked_sub(now_ms)?;
        if let Some(handover) = self.handover(rng, now_ms) {
            self.count += 1;
            return Some(handover);
        }
        let trial_ms = UNITS_OF_TRIAL * self.unit_ms;
        let reserved_ms = self.permanent.len() as u64 * (trial_ms + recovery_ms);
        // A run of a few seconds gets one trial in any case.
        self.is_closing |= self.count > 0 && left_ms <= reserved_ms + self.unit_ms;
        let left_ms = left_ms.saturating_sub(reserved_ms).max(self.unit_ms.min(left_ms));
        let trial = if self.is_closing {
            None
        } else if let Some(mut trial) = self.repetition.take() {
            let patience_ms = (2 * self.patience_ms()).min(left_ms).max(MINIMUM_INTERVAL_MS);
            trial.steps.iter_mut().for_each(|step| step.duration_ms = patience_ms);
            Some(trial)
        } else if self.has_whole_run && self.round.take_turn(now_ms, left_ms) {
            self.at_point(&points, recovery_ms, left_ms).or_else(|| self.of_kind(rng, left_ms))
        } else {
            self.of_kind(rng, left_ms).or_else(|| self.at_point(&points, recovery_ms, left_ms))
        };
        self.count += 1;
        trial.or_else(|| self.permanent_trial(rng, recovery_ms))
    }

    fn handover(&mut self, rng: &mut Rng, now_ms: u64) -> Option<Trial> {
        let Some(steps) = self.handovers.as_mut()?.next(rng, now_ms) else {
            self.handovers = None;
            return None;
        };
        let kind = self.kinds().iter().find(|kind| kind.is_handovers())?.clone();
        Some(Trial { name: kind.plain_name(), kind, steps, exposure: None })
    }

    /// Notes that a trial of `kind` has missed its point, so that the kind gets another.
    pub fn note_miss(&mut self, kind: &FaultKind) {
        self.kinds_at_points.retain(|other| other != kind);
    }

    /// Notes that `trial` has hit its point while the nodes were still recovering. It comes again
    /// without its restart if something else reaches the point too, as when a compaction truncates
    /// the same file. That shows if the survey saw the point in more seconds than its recovery
    /// took, or if this recovery `has_skipped_stall`, the operation that once preceded it.
    pub fn note_hit_in_recovery(
        &mut self,
        trial: &Trial,
        recovery_ms: u64,
        has_skipped_stall: bool,
    ) {
        let point = trial.steps.last().and_then(|hit| hit.fault.point());
        let seconds = point.and_then(|point| self.in_survey(&point)).unwrap_or(0);
        if has_skipped_stall || seconds as u64 > recovery_ms.div_ceil(1_000).max(1) {
            self.repetition = trial.without_restart();
        }
    }

    /// Returns the crash of all nodes: a power cut if some kind has one, and otherwise a kill. A
    /// system that gets neither kills nor faults of disks may keep its state only in memory.
    fn crash(&self) -> Option<SequenceStep> {
        let has = |family| self.kinds().iter().any(|kind| kind.family() == Some(family));
        let actions = || self.kinds().iter().filter_map(FaultKind::point_action);
        let fault = if has(Family::PowerCut) || actions().any(|it| it == PointAction::PowerCut) {
            Fault::PowerCut { target: Target::All, loss: PowerLoss::Everything }
        } else if has(Family::Kill) || has(Family::Disk) {
            Fault::Kill { target: Target::All }
        } else {
            return None;
        };
        Some(SequenceStep { offset_ms: 0, duration_ms: MINIMUM_INTERVAL_MS, fault })
    }

    fn exposure(&self, is_after_work: bool) -> Option<Exposure> {
        Some(Exposure { crash: self.crash()?, is_after_work })
    }

    /// Returns in how many seconds a point had been reached after the first crash, if it was known
    /// then.
    fn in_survey(&self, point: &str) -> Option<usize> {
        self.surveyed.as_ref()?.get(point).copied()
    }

    /// Returns whether a trial can expect to reach `point`. A removal that appears late and seldom
    /// only clears away what an earlier trial has left, such as a temporary file.
    fn may_recur(&self, point: &ReachedPoint) -> bool {
        !point.is_removal()
            || self.in_survey(&point.name).is_some()
            || point.seconds >= MIN_SECONDS_OF_STEADY_POINT
    }

    /// Lists the trials at points: every point with the first action, then with the next.
    fn list<'a>(&'a self, points: &'a [ReachedPoint]) -> Vec<AtPoint<'a>> {
        let mut list = Vec::new();
        for kind in self.kinds() {
            let Some(action) = kind.point_action() else { continue };
            for point in points {
                list.push(AtPoint { kind, action, point, is_exposed_at_once: false });
                if action == PointAction::Error && point.is_sync() {
                    list.push(AtPoint { kind, action, point, is_exposed_at_once: true });
                }
            }
        }
        list
    }

    fn at_point(
        &mut self,
        points: &[ReachedPoint],
        recovery_ms: u64,
        left_ms: u64,
    ) -> Option<Trial> {
        let mut list = self.list(points);
        list.retain(|entry| self.may_recur(entry.point));
        let start = start_in_list(self.seed, list.len());
        list.rotate_left(start);
        let untried = list.iter().find(|entry| !self.tried.contains(&entry.name()));
        let is_complete = untried.is_none();
        // A run has time for only a part of the list, but should have each kind.
        let of_new_kind = list.iter().find(|entry| {
            !self.kinds_at_points.contains(entry.kind) && !self.tried.contains(&entry.name())
        });
        let next = if self.has_whole_run { untried.or(list.first()) } else { None };
        let trial = self.trial_at(of_new_kind.or(next)?, recovery_ms, left_ms);
        if is_complete {
            self.tried.clear();
        }
        self.tried.insert(trial.name.clone());
        if !self.kinds_at_points.contains(&trial.kind) {
            self.kinds_at_points.push(trial.kind.clone());
        }
        Some(trial)
    }

    fn patience_ms(&self) -> u64 {
        PATIENCE_MS.min(self.config.time_limit_ms / 5)
    }

    fn trial_at(&self, entry: &AtPoint<'_>, recovery_ms: u64, left_ms: u64) -> Trial {
        let AtPoint { kind, action, point, is_exposed_at_once } = *entry;
        let is_steady = |name: &str| self.in_survey(name) >= Some(MIN_SECONDS_OF_STEADY_POINT);
        let patience_ms = self.patience_ms();
        let plain = point.name.strip_prefix(SPANNING).unwrap_or(&point.name);
        let (restart_after_ms, patience_ms) = if is_steady(&point.name) {
            (None, patience_ms)
        } else if is_steady(plain)
            || self.in_survey(&point.name).or(self.in_survey(plain)).is_none()
        {
            // The workload leads to it now and then. The first recovery did not.
            (None, 2 * patience_ms)
        } else {
            (Some(MINIMUM_INTERVAL_MS), recovery_ms + patience_ms)
        };
        let target = kind.target().cloned().unwrap_or(Target::All);
        let step = |action, point: &String, restart_after_ms| SequenceStep {
            offset_ms: 0,
            duration_ms: patience_ms.min(left_ms).max(MINIMUM_INTERVAL_MS),
            fault: Fault::IoPoint {
                target: target.clone(),
                action,
                point: Some(point.clone()),
                restart_after_ms,
            },
        };
        let stall = point.preceded_by.as_ref().map(|before| step(PointAction::Delay, before, None));
        let hit = step(action, &point.name, restart_after_ms);
        Trial {
            name: entry.name(),
            kind: kind.clone(),
            steps: stall.into_iter().chain([hit]).collect(),
            exposure: if action.kills() { None } else { self.exposure(!is_exposed_at_once) },
        }
    }

    /// Returns a trial of the next kind that waits for no point.
    fn of_kind(&mut self, rng: &mut Rng, left_ms: u64) -> Option<Trial> {
        let is_plain = |kind: &&FaultKind| {
            kind.point_action().is_none() && !is_permanent(kind) && !kind.is_handovers()
        };
        let kinds: Vec<&FaultKind> = self.kinds().iter().filter(is_plain).collect();
        if !self.has_whole_run && self.count_of_kinds >= kinds.len() {
            return None;
        }
        let kind = kinds[self.count_of_kinds.checked_rem(kinds.len())?].clone();
        self.count_of_kinds += 1;
        let is_damage = kind.examples().iter().any(is_damage);
        let (fewest, most) = HALF_UNITS_OF_FAULT;
        let duration_ms = if kind.is_sequence() {
            SEQUENCE_FAILOVERS * self.unit_ms
        } else if is_damage {
            self.unit_ms
        } else if kind.target() == Some(&Target::All) && kind.examples()[0].holds_down() {
            // Nothing happens while all nodes are down.
            MINIMUM_INTERVAL_MS
        } else {
            rng.random_range(fewest * self.unit_ms..=most * self.unit_ms) / 2
        };
        let duration_ms = duration_ms.min(left_ms).max(MINIMUM_INTERVAL_MS);
        Some(Trial {
            name: kind.plain_name(),
            steps: kind.generate(rng, self.config.window(&kind, duration_ms)),
            exposure: if is_damage { self.exposure(rng.random()) } else { None },
            kind,
        })
    }

    /// Returns a trial whose fault follows a restart, as when NTP corrects the clock of a machine
    /// that has just booted.
    fn permanent_trial(&mut self, rng: &mut Rng, recovery_ms: u64) -> Option<Trial> {
        let kind = self.permanent.pop()?;
        let offset_ms = recovery_ms + rng.random_range(self.unit_ms..=2 * self.unit_ms);
        let hits = kind.generate(rng, self.config.window(&kind, self.unit_ms));
        let hits = hits.into_iter().map(|hit| SequenceStep { offset_ms, ..hit });
        let steps = self.crash().into_iter().chain(hits).collect();
        Some(Trial { name: kind.plain_name(), kind, steps, exposure: None })
    }
}

/// Returns whether a kind's fault is never undone.
fn is_permanent(kind: &FaultKind) -> bool {
    matches!(kind.examples()[..], [Fault::Clock { change: ClockChange::JumpBackMs(_), .. }])
}

/// Returns whether a node goes on after this fault, with damage that only a restart may show.
fn is_damage(fault: &Fault) -> bool {
    matches!(fault, Fault::Disk { fault, .. } if !fault.only_delays())
}

#[cfg(test)]
mod tests;
