//! [`Agenda`]: which run of a campaign starts next, how many run at a time, and when they stop.
//!
//! [`take_turns`] is the loop of a gate, which has an agenda for each campaign, and of a series,
//! which has one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use labrys_checker::verdict::Validity;
use labrys_config::date::RUNS_PER_GATE;
use labrys_config::{TestOptions, interrupt};
use labrys_recorded::result::RunResult;
use labrys_run::parallel::{in_parallel, job_count};

use crate::{Seeds, Series, is_sweep};

/// After this many consecutive runs without a verdict, the environment is considered broken. A
/// single error may be transient.
pub const MAX_CONSECUTIVE_ERRORS: u64 = 3;

/// What a run that is not valid means for the later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// A violation or an error stops them.
    StopAtFailure,
    /// Only a usage error stops them.
    KeepGoing,
    /// No single run stops them, and a violation may have a waiver.
    Gate,
}

impl Policy {
    pub fn stops_at(self, run: &RunResult) -> bool {
        match self {
            Policy::StopAtFailure => {
                run.failure.is_usage_error
                    || run.is(Validity::Invalid)
                    || run.failure.error.is_some()
            }
            Policy::KeepGoing => run.failure.is_usage_error,
            Policy::Gate => false,
        }
    }

    /// Returns the verdict that decides whether another seed must replace `run`.
    fn validity_of(self, run: &RunResult) -> Validity {
        let doubt = match self {
            Policy::StopAtFailure | Policy::KeepGoing => None,
            // With a waiver, only what the run has left undecided remains.
            Policy::Gate => {
                run.undecided.iter().map(|check| check.unknown_kind).map(Validity::Unknown).max()
            }
        };
        doubt.unwrap_or(run.validity_or_unknown())
    }
}

/// One run of an agenda.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot {
    pub seed: u64,
    /// Whether the first run was a sweep, so that this one has random faults instead.
    pub follows_sweep: bool,
    /// Whether it runs on real nodes, although its campaign is simulated.
    pub is_for_real_nodes: bool,
}

impl Slot {
    /// Returns the options of this run, given those of its campaign.
    pub fn options(self, campaign: &TestOptions) -> TestOptions {
        if self.follows_sweep { campaign.clone().with_scheduled_faults() } else { campaign.clone() }
    }
}

/// The runs of one campaign that have not started yet.
pub struct Agenda {
    seeds: Seeds,
    policy: Policy,
    /// The number of concurrent runs.
    jobs: u64,
    /// No run starts after this.
    deadline: Option<Instant>,
    /// The seed of the first run, if that is a sweep.
    sweep_seed: Option<u64>,
    /// Every Nth seed is for real nodes; 0 for none.
    real_every: u64,
    /// The seeds that are put off, because real nodes must not be starved of CPU time.
    for_real_nodes: VecDeque<u64>,
    consecutive_errors: AtomicU64,
    is_stopped: Arc<AtomicBool>,
}

impl Agenda {
    /// Returns the agenda of `series` on `jobs` threads. Its budget begins now.
    pub fn new(series: &Series, jobs: u64) -> Agenda {
        Agenda {
            seeds: series.seeds.clone(),
            policy: series.policy(),
            jobs,
            deadline: series.budget.and_then(|budget| Instant::now().checked_add(budget)),
            sweep_seed: None,
            real_every: 0,
            for_real_nodes: VecDeque::new(),
            consecutive_errors: AtomicU64::new(0),
            is_stopped: Arc::default(),
        }
    }

    /// Like [`Agenda::new`], with the sweep and the number of jobs that suit `options`.
    pub fn of(options: &TestOptions, series: &Series) -> Agenda {
        let sweep_seed = if is_sweep(options) { series.seeds.clone().next() } else { None };
        Agenda { sweep_seed, ..Agenda::new(series, jobs_for(options, series.jobs)) }
    }

    /// Returns the agenda for a campaign of a gate, in which every Nth seed is for real nodes.
    pub fn in_gate(self, real_every: u64) -> Agenda {
        Agenda { policy: Policy::Gate, real_every, ..self }
    }

    pub fn jobs(&self) -> u64 {
        self.jobs
    }

    pub fn sweep_seed(&self) -> Option<u64> {
        self.sweep_seed
    }

    pub fn slot(&self, seed: u64) -> Slot {
        let after_first = (seed % RUNS_PER_GATE).checked_sub(1);
        let is_nth = after_first.and_then(|number| number.checked_rem(self.real_every)) == Some(0);
        Slot {
            seed,
            follows_sweep: self.sweep_seed.is_some_and(|first| first != seed),
            is_for_real_nodes: is_nth && self.sweep_seed != Some(seed),
        }
    }

    pub fn remaining_runs(&self) -> u64 {
        self.seeds.remaining() + self.for_real_nodes.len() as u64
    }

    /// Returns whether a result has stopped the later runs.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Relaxed)
    }

    /// Returns a function that takes the verdict of a run in progress, and stops the later runs if
    /// its result will.
    pub fn stopper(&self) -> impl Fn(&RunResult) + Send + Sync + use<> {
        let policy = self.policy;
        let is_stopped = Arc::clone(&self.is_stopped);
        move |run| {
            is_stopped.fetch_or(policy.stops_at(run), Relaxed);
        }
    }

    /// Returns whether a turn would start a run.
    pub fn wants_turn(&self) -> bool {
        self.remaining_runs() > 0 && self.may_start()
    }

    fn may_start(&self) -> bool {
        let is_in_budget = self.deadline.is_none_or(|deadline| Instant::now() < deadline);
        is_in_budget && !self.is_stopped() && interrupt::received().is_none()
    }

    /// Performs the runs of up to `max_seeds` seeds, and returns their results in seed order. A
    /// sweep uses all jobs by itself and real nodes need the whole machine, so each of these has a
    /// turn of its own.
    pub fn take_turn(
        &mut self,
        max_seeds: u64,
        perform: impl Fn(Slot) -> RunResult + Sync,
    ) -> Vec<RunResult> {
        let put_off = self.for_real_nodes.pop_front();
        let seeds = match put_off {
            Some(seed) => Seeds::repeated(seed, 1),
            None if self.seeds.clone().next() == self.sweep_seed => self.seeds.take_next(1),
            None => self.seeds.take_next(max_seeds),
        };
        let jobs = self.jobs.min(seeds.remaining());
        let mut for_later = Vec::new();
        let slots = seeds.take_while(|_| self.may_start()).map(|seed| self.slot(seed));
        let slots = slots.filter(|slot| {
            let must_wait = slot.is_for_real_nodes && put_off.is_none();
            if must_wait {
                for_later.push(slot.seed);
            }
            !must_wait
        });
        let runs = in_parallel(slots, jobs, |slot| {
            let run = perform(slot);
            self.stop_if_needed(&run);
            run
        });
        self.for_real_nodes.extend(for_later);
        self.replace_missed(&runs);
        runs
    }

    /// Takes turns until no further run starts.
    pub fn finish(self, perform: impl Fn(Slot) -> RunResult + Sync) -> Vec<RunResult> {
        let mut alone = Alone { agenda: self, perform, runs: Vec::new() };
        take_turns(&mut alone);
        alone.runs
    }

    /// Removes all runs, for workers to perform. The number of seeds must be limited.
    pub fn take_all(&mut self) -> Vec<Slot> {
        self.seeds.take_next(u64::MAX).map(|seed| self.slot(seed)).collect()
    }

    /// Adds seeds for those of `runs` that do not count.
    pub fn replace_missed<'r>(&mut self, runs: impl IntoIterator<Item = &'r RunResult>) {
        self.seeds.replace(runs.into_iter().map(|run| self.policy.validity_of(run)));
    }

    fn stop_if_needed(&self, run: &RunResult) {
        if run.failure.error.is_none() {
            self.consecutive_errors.store(0, Relaxed);
        } else if self.consecutive_errors.fetch_add(1, Relaxed) + 1 >= MAX_CONSECUTIVE_ERRORS {
            self.is_stopped.store(true, Relaxed);
        }
        self.is_stopped.fetch_or(self.policy.stops_at(run), Relaxed);
    }
}

/// Campaigns that share a machine.
pub trait Campaigns {
    /// Returns the agenda of each.
    fn agendas(&self) -> Vec<&Agenda>;

    /// Performs the next runs of the campaign with this index.
    fn take_turn(&mut self, index: usize) -> Vec<RunResult>;

    /// Takes over the results of a turn, which may need further runs.
    fn record(&mut self, index: usize, runs: Vec<RunResult>);
}

/// Gives turns to `campaigns` until none wants one.
///
/// Each gets one before any is recorded, because that may be slow. After that, the campaign that
/// has used the least time goes next.
pub fn take_turns(campaigns: &mut impl Campaigns) {
    fn timed<T>(spent: &mut Duration, work: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = work();
        *spent += started.elapsed();
        result
    }
    let mut spent = vec![Duration::ZERO; campaigns.agendas().len()];
    let mut first_turns = Vec::new();
    for (index, spent) in spent.iter_mut().enumerate() {
        if campaigns.agendas()[index].wants_turn() {
            first_turns.push((index, timed(spent, || campaigns.take_turn(index))));
        }
    }
    for (index, runs) in first_turns {
        timed(&mut spent[index], || campaigns.record(index, runs));
    }
    loop {
        let agendas = campaigns.agendas();
        let waiting = (0..agendas.len()).filter(|index| agendas[*index].wants_turn());
        let Some(index) = waiting.min_by_key(|index| spent[*index]) else { return };
        timed(&mut spent[index], || {
            let runs = campaigns.take_turn(index);
            campaigns.record(index, runs);
        });
    }
}

/// A campaign that has the machine to itself, and so needs no short turns.
struct Alone<F> {
    agenda: Agenda,
    perform: F,
    runs: Vec<RunResult>,
}

impl<F: Fn(Slot) -> RunResult + Sync> Campaigns for Alone<F> {
    fn agendas(&self) -> Vec<&Agenda> {
        vec![&self.agenda]
    }

    fn take_turn(&mut self, _: usize) -> Vec<RunResult> {
        self.agenda.take_turn(u64::MAX, &self.perform)
    }

    fn record(&mut self, _: usize, runs: Vec<RunResult>) {
        self.runs.extend(runs);
    }
}

/// Returns the number of concurrent runs. On real nodes the default is 1, because a cluster that is
/// starved of CPU exposes fewer bugs. On remote machines it is always 1.
fn jobs_for(options: &TestOptions, requested: Option<u64>) -> u64 {
    let has_machines = options.hosts.as_ref().is_some_and(|hosts| !hosts.machines.is_empty());
    match requested {
        _ if options.capabilities().has_virtual_time => job_count(requested, u64::MAX),
        Some(jobs) if !has_machines => job_count(Some(jobs), u64::MAX),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use labrys_config::shard::Shard;

    use super::*;

    /// Returns the seeds of each turn of nine seeds, of which the first is a sweep.
    fn turns(real_every: u64, max_seeds: u64) -> Vec<Vec<u64>> {
        let series = Series::of(Seeds::consecutive(0, Some(9), Shard::default()).unwrap());
        let mut agenda =
            Agenda { sweep_seed: Some(0), ..Agenda::new(&series, 3) }.in_gate(real_every);
        let mut turns = Vec::new();
        while agenda.wants_turn() {
            let runs = agenda.take_turn(max_seeds, |Slot { seed, follows_sweep, .. }| {
                assert_eq!(follows_sweep, seed > 0);
                RunResult { seed, validity: Some(Validity::Valid), ..RunResult::default() }
            });
            turns.push(runs.iter().map(|run| run.seed).collect());
        }
        turns
    }

    #[test]
    fn a_sweep_and_each_run_on_real_nodes_have_a_turn_of_their_own() {
        assert_eq!(turns(0, u64::MAX), [vec![0], (1..9).collect()]);
        assert_eq!(turns(5, 3), [&[0][..], &[2, 3], &[1], &[4, 5], &[6], &[7, 8]]);
    }
}
