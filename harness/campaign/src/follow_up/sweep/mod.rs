//! A *sweep* gives each execution of a command one fault, at one message. See Filibuster
//! (Meiklejohn et al., SoCC 2021) and Rainmaker (Chen et al., NSDI 2023).
//!
//! A first run has no faults, and its messages give the *points*. Further runs try them in
//! *batches*, which share one start of the system. A batch ends at its first violation. The point
//! that caused it is then found and tried alone, so that the run which is reported has a single
//! fault. If the violation is known, the rest go to another batch. Only the first run, in the
//! sweep's own directory, and those that are reported are kept.
//!
//! A point counts as tried only after a wait for late harm in which no other fault fires, because
//! any fault could erase that harm. If the wait is long, it is most of a point's cost. The batches
//! then only *screen* the points, with one wait at their end, which finds most bugs soon. Each
//! point that passes is afterwards tried alone.

mod batches;
mod points;

use std::collections::VecDeque;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use labrys_checker::coverage::{self, Coverage, Gap};
use labrys_checker::observer::{Observation, applied_faults, observations};
use labrys_checker::verdict::{Anomaly, UnknownKind, Validity, Verdict};
use labrys_checker::violation::{Violation, ViolationId};
use labrys_config::run_directory::RunDirectory;
use labrys_config::shard::Shard;
use labrys_config::{Sweep, TestConfig, TestOptions, interrupt};
use labrys_faults::types::SweepPoint;
use labrys_history::History;
use labrys_import::FollowUp;
use labrys_recorded::result::{
    RunResult, SWEEP, SweepProgress, UndecidedCheck, completed_ns, violations,
};
use labrys_recorded::runs;
use labrys_run::parallel::job_count;
use labrys_run::runner::{
    Experiment, Listener, Message, Purpose, RunRequest, Runner, Until, configure,
};
use labrys_seed::Seed;
use labrys_sort::SharedSort as _;

use super::directory::{self, FirstRun, Pending};
use super::{Caller, Finished};

/// Number of points in the first batches. Each batch pays for a start, which favours large ones.
/// But most bugs show at the first points, and the other jobs' batches are then wasted.
const FIRST_BATCH: usize = 16;
/// Maximum number of points in a batch. A larger one would keep the other jobs waiting.
const MAX_BATCH: usize = 64;
/// The longest wait for late harm that needs no screening. A minute of an idle service in Python
/// takes 0.7 s of CPU time, which is less than a second try of the point would.
const SHORT_WAIT: Duration = Duration::from_secs(60);

/// Which part of a sweep is performed, and how.
#[derive(Clone)]
pub struct SweepLimits {
    /// The number of batches at a time. `None`: one for each core.
    pub jobs: Option<u64>,
    /// The part of the points that this machine tries.
    pub shard: Shard,
    /// When the budget ends. Batches are interrupted then, and no further run starts.
    pub deadline: Option<Instant>,
    /// Returns whether the sweep goes on after a violation.
    pub goes_on_after: Arc<dyn Fn(&ViolationId) -> bool + Send + Sync>,
}

impl Default for SweepLimits {
    /// All points, up to the first violation.
    fn default() -> SweepLimits {
        SweepLimits {
            jobs: None,
            shard: Shard::default(),
            deadline: None,
            goes_on_after: Arc::new(|_| false),
        }
    }
}

/// Returns whether these options ask for a whole sweep rather than one run.
pub fn is_sweep(options: &TestOptions) -> bool {
    options.violation.is_none()
        && configure(options, Seed(0)).is_ok_and(|(config, _)| config.sweep == Sweep::WHOLE)
}

/// Leaves a list of points undecided if a violation, which may have a waiver, has ended it.
pub(crate) fn doubt_later_points(config: &TestConfig, result: &mut RunResult) {
    let follows_fault =
        |violation: &Violation| violation.id.anomaly != Some(Anomaly::TestFailsWithoutFaults);
    if config.sweep.points().len() > 1 && result.violates.iter().any(follows_fault) {
        result.add_undecided(
            SWEEP,
            UnknownKind::NothingTested,
            "a list of points ends at its first violation. Give that point a campaign of its own",
        );
    }
}

/// Makes the runs of one sweep.
pub(crate) struct Sweeper<'a> {
    pub runner: &'a Runner,
    /// The request of the first run.
    pub request: &'a RunRequest,
    /// The configuration of the first run.
    pub config: &'a TestConfig,
    /// The part of the sweep to perform.
    pub limits: &'a SweepLimits,
    /// Who gets the progress, the messages of the runs, and the verdict of one that ends the sweep.
    pub caller: Caller<'a>,
}

/// What the runs have shown so far.
#[derive(Default)]
struct State {
    pending: VecDeque<SweepPoint>,
    /// The points that have fired in a screening, and are still to be tried alone.
    screened: Vec<SweepPoint>,
    tried: u64,
    missed: Vec<SweepPoint>,
    /// The runs that are kept, because they are not valid.
    reported: Vec<RunResult>,
    /// The checks that were unknown beside a violation.
    undecided: Vec<UndecidedCheck>,
    /// The verdicts of the batches.
    verdicts: Vec<Verdict>,
    /// Whether any shard has a point to try.
    has_points: bool,
    /// See [`points::Listing::left_out`].
    left_out: Vec<String>,
    has_error: bool,
}

impl State {
    fn violations(&self) -> impl Iterator<Item = &Violation> {
        self.reported.iter().flat_map(|run| &run.violates)
    }

    fn shown_in(&self) -> Vec<(ViolationId, PathBuf)> {
        let of_run = |run: &RunResult| {
            run.violates
                .iter()
                .filter_map(|violation| Some((violation.id.clone(), run.run_directory.clone()?)))
                .collect::<Vec<_>>()
        };
        self.reported.iter().flat_map(of_run).collect()
    }

    /// Returns the number of points whose fault has fired.
    fn fired(&self) -> u64 {
        self.tried + self.screened.len() as u64
    }

    fn left(&self) -> u64 {
        (self.pending.len() + self.screened.len()) as u64
    }

    fn swept(&self) -> SweepProgress {
        let mut swept = SweepProgress {
            tried: self.tried,
            missed: self.missed.len() as u64,
            left: self.left(),
            ..SweepProgress::default()
        };
        for coverage in self.verdicts.iter().filter_map(|verdict| verdict.coverage.as_ref()) {
            swept.add_remarks(&coverage.excused_errors, &coverage.late_passes);
        }
        swept
    }
}

impl Sweeper<'_> {
    /// Performs a whole sweep, or one of a list of points. Returns the result of the worst run,
    /// with the violations of all.
    pub fn sweep(&self) -> Result<RunResult> {
        let announce = |run: &RunResult| self.announce_if_final(run);
        let caller = Caller { announce: &announce, ..self.caller };
        let Sweeper { runner, request, config, .. } = *self;
        if config.sweep != Sweep::WHOLE {
            let first = Finished::perform(runner, request, config, caller)?.explain()?;
            let Ok(directory) = first.directory() else { return Ok(first) };
            return self.finish_list(first, &directory);
        }
        let mut state = State::default();
        let first = match directory::begin(FollowUp::Sweep, runner, request, config, caller)? {
            FirstRun::Passed(pending) => {
                let swept = self.try_all(&pending.directory, &mut state);
                return self.end(swept, Some(*pending), state);
            }
            FirstRun::Other(first) => *first,
        };
        // It has ended before it listed anything.
        let Ok(directory) = first.directory() else { return Ok(first) };
        state.undecided.clone_from(&first.undecided);
        state.reported.push(first.clone());
        if !self.goes_on(&state)
            || first.violates.iter().any(|violation| violation.id.is_bare_exit_code())
        {
            let kind = UnknownKind::NothingTested;
            state.undecided.push(UndecidedCheck::new(SWEEP, kind, "no point was tried"));
            let mut result = RunResult { undecided: state.undecided, ..first };
            result.in_campaign.sweep = Some(SweepProgress::default());
            return Ok(result);
        }
        let swept = self.try_all(&directory, &mut state);
        self.end(swept, None, state)
    }

    /// Only a run that ends the sweep has the verdict of the whole.
    fn announce_if_final(&self, run: &RunResult) {
        if self.is_final(run) {
            (self.caller.announce)(run);
        }
    }

    /// Performs a further run, which is interrupted at `deadline`.
    fn perform(
        &self,
        request: &RunRequest,
        deadline: Option<Instant>,
        listener: Listener<'_>,
    ) -> RunResult {
        let caller = Caller {
            announce: &|run| self.announce_if_final(run),
            deadline: self.caller.deadline.into_iter().chain(deadline).min(),
            // The sweep itself tells the user of a violation.
            knows_violation: true,
            ..Caller::new(listener)
        };
        let perform = || {
            let (config, _) = request.configure()?;
            Finished::perform(self.runner, request, &config, caller)?.explain()
        };
        perform().unwrap_or_else(|error| RunResult::failed(self.config.seed.0, &error))
    }

    /// Tries the rest of a list of points, if a known violation has ended its `first` run.
    fn finish_list(&self, first: RunResult, directory: &RunDirectory) -> Result<RunResult> {
        let points = self.config.sweep.points();
        let mut state = State {
            pending: points.iter().cloned().collect(),
            reported: vec![first.clone()],
            undecided: first.undecided.clone(),
            has_points: true,
            ..State::default()
        };
        if !self.goes_on(&state) {
            return Ok(first);
        }
        let history = directory.read_history()?;
        // Further runs would end before their faults too.
        if applied_faults(&history).is_empty() {
            return Ok(first);
        }
        self.count_points(points, &history, &mut state);
        // That run has tried its points as thoroughly as the list asks for.
        state.tried += state.screened.drain(..).count() as u64;
        state.verdicts.push(directory.read_verdict()?);
        let swept = self.try_rest(directory, &mut state);
        self.end(swept, None, state)
    }

    /// Returns the result of a sweep whose points have been `swept`. An error must not hide a
    /// violation.
    fn end(
        &self,
        swept: Result<()>,
        pending: Option<Pending>,
        mut state: State,
    ) -> Result<RunResult> {
        state.has_error = swept.is_err();
        let validity =
            state.reported.iter().filter_map(|run| run.validity).max().unwrap_or(Validity::Valid);
        self.caller.unless_invalid(validity, swept)?;
        self.conclude(pending, &state)
    }

    /// Writes the verdict of the sweep if its first run has passed, and returns its result.
    fn conclude(&self, pending: Option<Pending>, state: &State) -> Result<RunResult> {
        let (validity, reason) = self.verdict(state);
        let concluded = pending.map(|mut pending| {
            self.add_coverage(&mut pending.verdict, state);
            pending.conclude(self.config, validity, reason.clone())
        });
        let mut result = match state
            .reported
            .iter()
            .rev()
            .max_by_key(|run| (run.validity, self.is_final(run)))
        {
            Some(worst) => worst.clone(),
            None => concluded.context("a first run that has not passed is reported")??,
        };
        for violation in state.violations() {
            if result.violates.iter().all(|other| other.id != violation.id) {
                result.violates.push(violation.clone());
            }
        }
        result.violates.shared_sort_by_key(|violation| (self.limits.goes_on_after)(&violation.id));
        result.undecided = state.undecided.clone();
        if result.is(Validity::Invalid) {
            // No report has the gaps of such a sweep, but waivers may let it pass a gate.
            let mut covered = Verdict::of(Vec::new());
            self.add_coverage(&mut covered, state);
            result.scope.not_covered =
                RunResult::of_verdict(self.config, &covered).scope.not_covered;
            if let Some((kind, _)) = self.why_undecided(state) {
                result.add_undecided(SWEEP, kind, &reason);
            }
        }
        if let Err(error) = result.directory().and_then(|run| run.make_latest()) {
            self.caller.warn(format!("{error:#}"));
        }
        result.in_campaign.sweep = Some(state.swept());
        result.in_campaign.shown_in = state.shown_in();
        Ok(result)
    }

    /// Returns whether a run has a violation that ends the sweep.
    fn is_final(&self, run: &RunResult) -> bool {
        run.violates.iter().any(|violation| !(self.limits.goes_on_after)(&violation.id))
    }

    fn goes_on(&self, state: &State) -> bool {
        interrupt::received().is_none()
            && state.undecided.iter().all(|check| (self.limits.goes_on_after)(&check.id))
            && state.reported.iter().all(|run| run.is(Validity::Invalid) && !self.is_final(run))
    }

    /// Tries this shard's points of the `first` run.
    fn try_all(&self, first: &RunDirectory, state: &mut State) -> Result<()> {
        let [earlier, idle, later] = first.messages().map(read_messages);
        let points::Listing { points: all, left_out } = points::list(&earlier?, &idle?, &later?);
        state.left_out = left_out;
        state.has_points = !all.is_empty();
        // Assign points to shards by name rather than by position, because two machines' lists may
        // differ slightly.
        let Shard { number, count } = self.limits.shard;
        state.pending.extend(
            all.iter()
                .filter(|point| Seed(0).fork(&point.to_string()).0 % count == number - 1)
                .cloned(),
        );
        fs::write(
            first.points(),
            state.pending.iter().map(|point| format!("{point}\n")).collect::<String>(),
        )?;
        self.try_rest(first, state)
    }

    /// Tries the pending points, in runs that are kept in the directory of the `first`.
    fn try_rest(&self, first: &RunDirectory, state: &mut State) -> Result<()> {
        let out = tempfile::tempdir_in(first.internal())?;
        self.try_pending(FIRST_BATCH..=MAX_BATCH, out.path(), state)?;
        // Retry missed points alone too, on a fresh system. Earlier points can prevent a message,
        // e.g. by filling a cache.
        if state.pending.is_empty()
            && state.missed.len() as u64 <= state.fired()
            && self.goes_on(state)
            && !self.is_out_of_time()
        {
            state.pending.extend(state.missed.drain(..));
            state.pending.extend(state.screened.drain(..));
            self.try_pending(1..=1, out.path(), state)?;
        }
        Ok(())
    }

    /// Tries the pending points, in batches that grow through these `sizes`.
    fn try_pending(
        &self,
        sizes: RangeInclusive<usize>,
        out: &Path,
        state: &mut State,
    ) -> Result<()> {
        let mut size = *sizes.start();
        while !state.pending.is_empty() && self.goes_on(state) && !self.is_out_of_time() {
            let jobs =
                job_count(self.limits.jobs, state.pending.len().div_ceil(*sizes.start()) as u64)
                    as usize;
            let next: Vec<_> = state.pending.iter().take(size * jobs).cloned().collect();
            let batches: Vec<_> = next.chunks(next.len().div_ceil(jobs)).collect();
            let results = self.perform_batches(&batches, out, state);
            let has_ended = results.last().is_some_and(|last| self.is_final(last));
            for (batch, result) in batches.iter().zip(results) {
                // An error must not hide a violation that has been announced.
                if has_ended && result.failure.error.is_some() && !result.is(Validity::Invalid) {
                    continue;
                }
                // An interrupted batch may have ended before it was judged.
                let is_judged = result.is(Validity::Valid) || !self.is_out_of_time();
                if result.is(Validity::Invalid) || (is_judged && self.goes_on(state)) {
                    self.account_for(batch, &result, state)?;
                } else if !is_judged
                    && let Ok(history) = result.directory().and_then(|run| run.read_history())
                {
                    self.count_points(batch, &history, state);
                }
            }
            size = (2 * size).min(*sizes.end());
        }
        Ok(())
    }

    fn is_out_of_time(&self) -> bool {
        self.limits.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Returns whether a run of these points only screens them.
    fn screens(&self, points: &[SweepPoint]) -> bool {
        points.len() > 1
            && self.config.has_finally()
            && self.config.late_work_timeout() > SHORT_WAIT
    }

    fn config_for(&self, points: &[SweepPoint]) -> TestConfig {
        let sweep = if self.screens(points) {
            Sweep::Screening { screening: points.to_vec() }
        } else {
            Sweep::Points(points.to_vec())
        };
        TestConfig { sweep, ..self.config.clone() }
    }

    fn request_for(&self, points: &[SweepPoint], out: PathBuf, purpose: Purpose) -> RunRequest {
        let request = self.request.related(&TestConfig { out, ..self.config_for(points) }, purpose);
        RunRequest { until: Until::NewViolation, ..request }
    }

    /// Counts the points of a batch that its `history` has reached. Returns those that have fired,
    /// each with its time.
    fn count_points(
        &self,
        batch: &[SweepPoint],
        history: &History,
        state: &mut State,
    ) -> Vec<(SweepPoint, u64)> {
        let faults = applied_faults(history);
        let was_stopped = (self.is_out_of_time() || interrupt::received().is_some())
            && observations(history)
                .any(|(_, seen)| matches!(seen, Observation::StoppedEarly { .. }));
        let mut fired = Vec::new();
        for (number, (point, fault)) in (1..).zip(batch.iter().zip(&faults)) {
            let has_fired = fault.took_effect == Some(true);
            if has_fired {
                fired.push((point.clone(), fault.began_ns));
            }
            // The stop may have come before its message, or before its late harm.
            if was_stopped && number == faults.len() {
                break;
            }
            state.pending.retain(|other| other != point);
            if !has_fired {
                state.missed.push(point.clone());
            } else if self.screens(batch) {
                state.screened.push(point.clone());
            } else {
                state.tried += 1;
            }
        }
        fired
    }

    /// Counts the points that a batch has tried, and reports what is new in its `result`.
    fn account_for(
        &self,
        batch: &[SweepPoint],
        result: &RunResult,
        state: &mut State,
    ) -> Result<()> {
        let run = result.directory()?;
        let history = run.read_history()?;
        let verdict = run.read_verdict()?;
        let fired = self.count_points(batch, &history, state);
        let before = |end_ns: u64| {
            let earlier = fired.iter().filter(|(_, began_ns)| *began_ns <= end_ns);
            earlier.map(|(point, _)| point.clone()).collect::<Vec<_>>()
        };
        for Violation { id, .. } in &result.violates {
            let has_ended = state.reported.iter().any(|run| self.is_final(run));
            if !has_ended && state.violations().all(|known| known.id != *id) {
                let times_ns = violations(&verdict)
                    .filter(|(other, _)| other == id)
                    .filter_map(|(_, evidence)| completed_ns(evidence, &history));
                let shows =
                    |other: &RunResult| other.violates.iter().any(|violation| violation.id == *id);
                self.report(
                    &before(times_ns.min().unwrap_or(u64::MAX)),
                    batch,
                    result,
                    &shows,
                    state,
                )?;
            }
        }
        if result.is_unknown() && !result.has_missed_operations {
            self.report(
                &before(u64::MAX),
                batch,
                result,
                &|other| other.is_unknown() && !other.has_missed_operations,
                state,
            )?;
        }
        // What a batch has not covered is left to the next one.
        state.undecided.extend(
            result.undecided.iter().filter(|check| check.id.checker != coverage::NAME).cloned(),
        );
        state.verdicts.push(verdict);
        anyhow::ensure!(
            !applied_faults(&history).is_empty() || !self.goes_on(state) || self.is_out_of_time(),
            "a run of the sweep ended before its first fault: {result}"
        );
        if run.path().exists() {
            fs::remove_dir_all(run.path())?;
        }
        Ok(())
    }

    /// Saves a run that reproduces a batch's `result`, as decided by `shows`: preferably a run of
    /// just one of the `suspects`, otherwise the whole batch.
    fn report(
        &self,
        suspects: &[SweepPoint],
        batch: &[SweepPoint],
        result: &RunResult,
        shows: &dyn Fn(&RunResult) -> bool,
        state: &mut State,
    ) -> Result<()> {
        // Record the violation first, so that an error below cannot lose it.
        state.reported.push(RunResult { run_directory: None, ..result.clone() });
        // Accept a different violation if it also ends the sweep. An error's text often depends on
        // data that earlier points left behind.
        let shows = |run: &RunResult| shows(run) || self.is_final(run);
        let note = |text: String| self.caller.note(text);
        let confirm = |points: &[SweepPoint]| {
            if let [point] = points {
                note(format!("trying alone: {point}"));
            }
            let run = self.reproduce(points, &self.config.out, Purpose::Test, &shows)?;
            anyhow::Ok(run.map(|run| (points.to_vec(), run)))
        };
        let last = &suspects[suspects.len().saturating_sub(1)..];
        let mut confirmed = confirm(last)?;
        if confirmed.is_none() {
            note(format!("searching {} points for the cause", suspects.len()));
            let out = tempfile::tempdir_in(result.directory()?.internal())?;
            let fewest = self.bisect(suspects, out.path(), &shows)?;
            confirmed = confirm(if fewest.len() < suspects.len() { fewest } else { batch })?;
        }
        let run = if let Some((points, run)) = confirmed {
            if let [point] = &points[..]
                && state.screened.contains(point)
            {
                state.screened.retain(|other| other != point);
                state.tried += 1;
            }
            run
        } else {
            let config = self.config_for(batch);
            RunResult { run_directory: Some(runs::keep(&config, result)?), ..result.clone() }
        };
        state.reported.pop();
        state.reported.push(run);
        Ok(())
    }

    /// Halves the `suspects` for as long as a run of one half `shows` the result. That finds the
    /// cause of harm that came late, in O(log n) runs.
    fn bisect<'a>(
        &self,
        suspects: &'a [SweepPoint],
        out: &Path,
        shows: &dyn Fn(&RunResult) -> bool,
    ) -> Result<&'a [SweepPoint]> {
        if suspects.len() > 1 {
            let (earlier, later) = suspects.split_at(suspects.len() / 2);
            for half in [earlier, later] {
                let purpose = Purpose::Experiment(Experiment::default());
                if self.reproduce(half, out, purpose, shows)?.is_some() {
                    return self.bisect(half, out, shows);
                }
            }
        }
        Ok(suspects)
    }

    /// Tries `points` on a fresh system, and keeps the run only if it `shows` the result.
    fn reproduce(
        &self,
        points: &[SweepPoint],
        out: &Path,
        purpose: Purpose,
        shows: &dyn Fn(&RunResult) -> bool,
    ) -> Result<Option<RunResult>> {
        if points.is_empty() || interrupt::received().is_some() || self.is_out_of_time() {
            return Ok(None);
        }
        let listener = |message| {
            if let Message::Progress(_) | Message::Warning(_) = message {
                (self.caller.listener)(message)
            }
        };
        // One point may overrun the budget, so that its violation gets a run that replays.
        let deadline = if points.len() == 1 { None } else { self.limits.deadline };
        let request = self.request_for(points, out.to_owned(), purpose);
        let run = self.perform(&request, deadline, &listener);
        if shows(&run) {
            return Ok(Some(run));
        }
        if let Some(directory) = run.run_directory {
            fs::remove_dir_all(directory)?;
        }
        Ok(None)
    }

    fn why_undecided(&self, state: &State) -> Option<(UnknownKind, &'static str)> {
        if interrupt::received().is_some() {
            Some((UnknownKind::Interrupted, "it was interrupted"))
        } else if !state.has_points {
            Some((
                UnknownKind::NothingTested,
                "the roles have sent no messages over TCP at which to inject a fault. Choose \
                 other faults with --nemesis",
            ))
        } else if state.left() > 0 && self.is_out_of_time() {
            Some((
                UnknownKind::Limit,
                "the budget is spent. Raise it, or add jobs or shards. If your service does no \
                 work late, lower --recovery-timeout, which each point waits for",
            ))
        } else if state.missed.len() as u64 > state.fired() {
            Some((
                UnknownKind::NothingTested,
                "most messages of the first run were not sent again, so their faults did not \
                 fire. Make the driver do the same each time, or choose other faults with \
                 --nemesis",
            ))
        } else if state.has_error
            || state.reported.iter().any(|run| !run.is(Validity::Invalid))
            || state.left() > 0
        {
            Some((UnknownKind::Interrupted, "it has ended early"))
        } else {
            None
        }
    }

    /// Returns the verdict of the sweep, and its reason.
    fn verdict(&self, state: &State) -> (Validity, String) {
        let swept = state.swept();
        let Shard { number, count } = self.limits.shard;
        let worst = state.reported.iter().max_by_key(|run| run.validity);
        match (worst, self.why_undecided(state)) {
            (Some(run), why) => {
                let (kind, why) = why.unwrap_or((UnknownKind::Suspect, "not all have passed"));
                let validity = run.validity_or_unknown().max(Validity::Unknown(kind));
                let name = run.run_directory.as_deref().and_then(|path| path.file_name());
                let name = name.map_or("Another run".to_owned(), |name| {
                    format!("The run ../{}", name.display())
                });
                (validity, format!("{swept}; {why}. {name} is {run}"))
            }
            (None, Some((kind, why))) if state.has_points => {
                (Validity::Unknown(kind), format!("{swept}; {why}"))
            }
            (None, Some((kind, why))) => (Validity::Unknown(kind), why.to_owned()),
            (None, None) if count > 1 => {
                (Validity::Valid, format!("shard {number}/{count}: {swept}"))
            }
            (None, None) => (Validity::Valid, swept.to_string()),
        }
    }

    /// Adds what the batches have covered, excused and assumed to the `verdict` of the first run.
    fn add_coverage(&self, verdict: &mut Verdict, state: &State) {
        let Coverage { faults, excused_errors, late_passes, gaps, .. } =
            verdict.coverage.get_or_insert_default();
        let mut swept = state.swept();
        swept.add_remarks(excused_errors, late_passes);
        *excused_errors = swept.excused_errors;
        *late_passes = swept.late_passes;
        for coverage in state.verdicts.iter().filter_map(|verdict| verdict.coverage.clone()) {
            for (family, more) in coverage.faults {
                let sum = faults.entry(family).or_default();
                sum.applied += more.applied;
                sum.took_effect += more.took_effect;
                sum.nodes.extend(more.nodes);
            }
        }
        let mut not_checked = |what| gaps.push(Gap::NotChecked { what });
        for group in self.config.groups.iter().filter(|group| group.nodes.len() > 1) {
            not_checked(format!(
                "faults between the nodes of {} (add --test-count for random ones)",
                group.name
            ));
        }
        let stall = humantime::format_duration(self.config.stall_time());
        not_checked(format!("timeouts of {stall} or more (stalls grow with --failover-time)"));
        if self.config.has_finally() {
            let wait = humantime::format_duration(self.config.late_work_timeout());
            not_checked(format!(
                "violations that appear more than {wait} after a fault (--recovery-timeout)"
            ));
        }
        for what in &state.left_out {
            not_checked(what.clone());
        }
        for point in &state.missed {
            not_checked(format!(
                "`{point}`: the message was not sent again, so the fault did not fire"
            ));
        }
        for assumption in state.verdicts.iter().flat_map(|verdict| &verdict.assumptions) {
            if !verdict.assumptions.contains(assumption) {
                verdict.assumptions.push(assumption.clone());
            }
        }
    }
}

fn read_messages(journal: PathBuf) -> Result<Vec<labrys_simulator::message::Message>> {
    let text = fs::read_to_string(&journal).with_context(|| journal.display().to_string())?;
    text.lines()
        .map(|line| {
            serde_json::from_slice(line.as_bytes()).with_context(|| journal.display().to_string())
        })
        .collect()
}
