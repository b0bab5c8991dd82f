//! The check of a fix. It begins with a replay of the recorded violation, and is valid only once
//! [`Variations`] have shown that the violation is gone.

#[cfg(test)]
mod tests;
mod variations;

use std::collections::BTreeMap;
use std::fs;

use anyhow::Result;
use labrys_checker::verdict::{CheckVerdict, UnknownKind, Validity};
use labrys_config::files::write_file;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{RecordedViolation, Sweep, TestConfig, TestOptions};
use labrys_history::EventKind;
use labrys_import::FollowUp;
use labrys_recorded::result::{FIXED, RunResult, SWEEP};
use labrys_recorded::runs;
use labrys_run::runner::{Experiment, Purpose, RunRequest, Runner, configure};

use self::variations::{Baseline, Conclusion, Variations};
use super::Caller;
use super::directory::{self, FirstRun, Pending};
use crate::shrink::{with_faults, with_faults_of};

/// Minimum number of invocations in the original run for a function to be expected in the replay. A
/// rarer function could be missing by chance.
const COMMON_INVOCATIONS: usize = 5;

/// Leaves the fix of `violation` undecided if its replay has only other violations, which may have
/// waivers.
pub(crate) fn doubt_fix_if_preempted(violation: &RecordedViolation, result: &mut RunResult) {
    if result.is(Validity::Invalid)
        && !result.violates.iter().any(|other| violation.is_alike(&other.id))
    {
        result.add_undecided(
            FIXED,
            UnknownKind::NothingTested,
            "a different violation ended the test of the fix",
        );
    }
}

/// Performs a further run, or a sweep.
pub(crate) type Perform<'a> = &'a (dyn Fn(&RunRequest, Caller<'_>) -> RunResult + Sync);

/// Decides whether a violation is fixed.
pub(crate) struct FixCheck<'a> {
    /// The request of the replay.
    pub request: &'a RunRequest,
    pub config: &'a TestConfig,
    pub perform: Perform<'a>,
    pub caller: Caller<'a>,
}

impl FixCheck<'_> {
    /// Replays `violation`. Returns the result of the first run that is invalid, if there is one,
    /// and otherwise that of the whole check.
    pub fn check(&self, runner: &Runner, violation: &RecordedViolation) -> Result<RunResult> {
        let FixCheck { request, config, caller, .. } = *self;
        let mut result = match directory::begin(FollowUp::Fix, runner, request, config, caller)? {
            FirstRun::Passed(pending) => self.decide(violation.clone(), *pending)?,
            FirstRun::Other(mut replay) => {
                super::sweep::doubt_later_points(config, &mut replay);
                *replay
            }
        };
        doubt_fix_if_preempted(violation, &mut result);
        Ok(result)
    }

    fn decide(&self, violation: RecordedViolation, mut pending: Pending) -> Result<RunResult> {
        // However the check ends, its directory must replay as the check of a fix.
        write_file(&pending.directory.config(), violation.added_to(&self.config.to_toml()))?;
        if let Some(why) = self.why_inconclusive(&pending.directory)? {
            let why = format!("the replay passes, but {why}");
            let (validity, reason) =
                Conclusion::Undecided(UnknownKind::NothingTested, why).verdict();
            return pending.conclude(self.config, validity, reason);
        }
        if !self.request.configure()?.1.can_sweep(&self.config.to_options()) {
            return self.vary(violation, pending);
        }
        let swept = self.sweep();
        let points = swept.in_campaign.sweep.clone().unwrap_or_default();
        let hit_few_points = points.tried == 0 || points.missed > points.tried;
        // Do not insist on a sweep that cannot hit this system's messages. That may be why the user
        // chose other faults.
        let is_impossible = self.config.sweep == Sweep::OFF
            && swept.is_unknown()
            && points.left == 0
            && hit_few_points;
        if !swept.is(Validity::Valid) && !is_impossible {
            let what = if swept.is(Validity::Invalid) {
                "not fixed: the sweep found a violation"
            } else {
                "not shown to be fixed"
            };
            self.caller.note(what);
            let validity = swept.validity_or_unknown();
            let concluded =
                pending.conclude(self.config, validity, format!("{what}. The sweep is {swept}"));
            self.caller.unless_invalid(validity, concluded.map(drop))?;
            return Ok(swept);
        }
        pending.directory.make_latest()?;
        let covered = format!("a sweep of the changed system finds no violation: {points}");
        if is_impossible {
            let what =
                format!("whether the bug has only moved to another message ({})", swept.reason);
            pending.verdict.not_checked.push(what);
        } else if self.config.sweep == Sweep::OFF {
            let check = CheckVerdict::new(SWEEP, Validity::Valid, covered, Vec::new());
            pending.verdict.checks.push(check);
        } else {
            // A sweep has found the violation, so this one has tried the same fault.
            pending.verdict.coverage = swept.directory()?.read_verdict()?.coverage;
            return pending.conclude(self.config, Validity::Valid, covered);
        }
        self.vary(violation, pending)
    }

    /// Sweeps the system as it is now. A change often moves a bug to another message, where the old
    /// faults would not find it.
    fn sweep(&self) -> RunResult {
        self.caller.note(
            "the replay passes, but the change may only have moved the bug: sweeping the changed \
             system",
        );
        let config = TestConfig {
            sweep: Sweep::WHOLE,
            out: self.config.out.clone(),
            ..with_faults(self.config, Vec::new())
        };
        let caller = Caller { announce: self.caller.announce, ..Caller::new(self.caller.listener) };
        (self.perform)(&self.request.related(&config, Purpose::Test), caller)
    }

    /// Runs variations of the replay.
    fn vary(&self, mut violation: RecordedViolation, pending: Pending) -> Result<RunResult> {
        let replay = &pending.directory.clone();
        self.caller
            .note("the replay passes, which may be luck: trying the same faults in other runs");
        let out = tempfile::tempdir_in(replay.internal())?;
        let perform = |config: &TestConfig, experiment: &Experiment| {
            self.try_variation(
                &TestConfig { out: out.path().to_owned(), ..config.clone() },
                experiment,
            )
        };
        let listed = with_faults_of(self.config, replay)?;
        let conclusion =
            Variations::new(&perform, self.caller.listener, self.config, &listed, &mut violation)
                .conclude(|| self.before(replay));
        let (validity, reason) = conclusion.verdict();
        let concluded = write_file(&replay.config(), violation.added_to(&self.config.to_toml()))
            .and_then(|()| pending.conclude(self.config, validity, reason));
        let Conclusion::Failed(what, variation) = conclusion else { return concluded };
        self.caller.unless_invalid(validity, concluded.map(drop))?;
        self.caller.note(what);
        let (config, mut result) = *variation;
        if let Err(error) = self.report(config, &mut result) {
            self.caller.warn(format!("{error:#}"));
            // Keep the temporary directory, which may still hold the invalid run.
            let _ = out.keep();
        }
        Ok(result)
    }

    /// Performs a variation. Only one that is invalid keeps its directory.
    fn try_variation(&self, config: &TestConfig, experiment: &Experiment) -> RunResult {
        let mut result = (self.perform)(
            &self.request.related(config, Purpose::Experiment(experiment.clone())),
            Caller::new(&|_| ()),
        );
        if !result.is(Validity::Invalid)
            && let Some(directory) = result.run_directory.take()
            && let Err(error) = fs::remove_dir_all(&directory)
        {
            self.caller.warn(format!("{}: {error}", directory.display()));
        }
        result
    }

    /// Returns the reason, if any, why a passing `replay` and its variations would not prove a fix.
    fn why_inconclusive(&self, replay: &RunDirectory) -> Result<Option<String>> {
        let Purpose::Replay(original) = &self.request.purpose else { return Ok(None) };
        if !original.is_same_test {
            let fix = "Change only the system, or add another --seed for an ordinary run";
            return Ok(Some(format!("the command line has changed the test. {fix}")));
        }
        if original.is_elsewhere {
            return Ok(Some(format!(
                "with {}, which may not be the system that you mean. Name it with --system",
                self.config.system
            )));
        }
        let Some(run) = original.directory.as_deref().map(RunDirectory::open).transpose()? else {
            return Ok(None);
        };
        // Compare only runs of the same test. Another campaign file in that directory, such as a
        // shrunk one, may use fewer functions.
        let test = |options: TestOptions| TestOptions {
            workload: None,
            model: None,
            violation: None,
            ..options.without_system()
        };
        if !run.history().exists()
            || test(TestOptions::read(&run.config())?) != test(original.options.clone())
        {
            return Ok(None);
        }
        let now = invocations(replay)?;
        let lost = invocations(&run)?
            .into_iter()
            .find(|(f, count)| *count >= COMMON_INVOCATIONS && !now.contains_key(f));
        Ok(lost.map(|(function, _)| format!("it has no `{function}`, which the failing run had")))
    }

    /// Returns the baseline: the system before the change, if the request identifies it.
    fn before(&self, replay: &RunDirectory) -> Result<Option<Baseline>> {
        let Purpose::Replay(original) = &self.request.purpose else { return Ok(None) };
        let (config, _) = configure(&original.options, self.config.seed)?;
        let run = original.directory.as_deref().map(RunDirectory::open).transpose()?;
        let programs = run.map(|run| run.programs()).filter(|archive| archive.is_file());
        Ok(Some(Baseline { listed: with_faults_of(&config, replay)?, config, programs }))
    }

    /// Repeats an invalid variation as an ordinary run, to get its story. If the violation does not
    /// recur, moves the variation itself to the output directory. Updates `result`.
    fn report(&self, config: TestConfig, result: &mut RunResult) -> Result<()> {
        let config = TestConfig { out: self.config.out.clone(), ..config };
        let announce = |run: &RunResult| {
            if run.is(Validity::Invalid) {
                (self.caller.announce)(run);
            }
        };
        let caller = Caller { announce: &announce, knows_violation: true, ..Caller::new(&|_| ()) };
        let again = (self.perform)(&self.request.related(&config, Purpose::Test), caller);
        if again.is(Validity::Invalid) {
            *result = again;
            return Ok(());
        }
        self.caller.warn(format!("the invalid run does not replay. When repeated: {again}"));
        result.run_directory = Some(runs::keep(&config, result)?);
        Ok(())
    }
}

/// Counts how often the clients of `run` have invoked each function.
fn invocations(run: &RunDirectory) -> Result<BTreeMap<String, usize>> {
    let mut counts = BTreeMap::new();
    for event in run.read_history()?.events() {
        if event.kind == EventKind::Invoke && event.process.is_client() {
            *counts.entry(event.f.to_string()).or_default() += 1;
        }
    }
    Ok(counts)
}
