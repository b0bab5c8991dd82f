//! The replay of a recorded failure. If it passes, it is valid only once [`Variations`] have shown that the failure is gone.

#[cfg(test)]
mod tests;
mod variations;

use std::collections::BTreeMap;
use std::fs;
use std::time::SystemTime;

use anyhow::{Context, Result};
use labrys_checker::verdict::{Validity, Verdict};
use labrys_harness::config::{RecordedFailure, TestConfig, TestOptions};
use labrys_harness::run_directory::RunDirectory;
use labrys_history::EventKind;

use self::variations::{Before, Conclusion, Variation, Variations};
use crate::files::write_file;
use crate::result::FIXED;
use crate::run::{Experiment, Listener, Message, Purpose, RunRequest, unless_invalid};
use crate::runs::RecordedRun;
use crate::shrink::with_faults_of;
use crate::{RunResult, configure};

/// A function that the failing run has invoked less often could be missing from a replay by chance.
const COMMON_INVOCATIONS: usize = 5;

/// A run that has replayed a failure.
pub(crate) struct Replay<'a> {
    pub request: &'a RunRequest,
    pub config: &'a TestConfig,
    /// Performs further runs.
    pub perform: &'a (dyn Fn(&RunRequest) -> RunResult + Sync),
    pub listener: Listener<'a>,
}

impl Replay<'_> {
    /// Returns the result to report: that of a variation which fails, or else that of the replay, which then says whether `failure` is fixed.
    pub fn verify(&self, mut failure: RecordedFailure, result: RunResult) -> Result<RunResult> {
        if !result.is(Validity::Unknown) {
            return Ok(result);
        }
        let replay = result.directory()?;
        let mut passed = replay.read_verdict()?;
        // See `await_fix`.
        let is_pending = passed.checks.pop().is_some_and(|check| check.checker == FIXED);
        if !is_pending || passed.checks.iter().any(|check| check.validity != Validity::Valid) {
            return Ok(result);
        }
        if let Some(why) = self.doubt(&replay)? {
            return self.conclude(
                &replay,
                &passed,
                &Conclusion::Undecided(format!("the replay passes, but {why}")),
            );
        }
        self.note("the replay passes, which may be luck: trying the same faults in other runs");
        let out = tempfile::tempdir_in(replay.internal())?;
        let perform = |config: &TestConfig, experiment: &Experiment| {
            self.try_variation(&TestConfig { out: out.path().to_owned(), ..config.clone() }, experiment)
        };
        let listed = with_faults_of(self.config, &replay)?;
        let conclusion = Variations::new(&perform, self.listener, self.config, &listed, &mut failure)
            .conclude(|| self.before(&replay));
        let concluded = write_file(&replay.config(), failure.added_to(&self.config.to_toml()))
            .and_then(|()| self.conclude(&replay, &passed, &conclusion));
        let Conclusion::Failed(what, variation) = conclusion else { return concluded };
        unless_invalid(Validity::Invalid, concluded.map(drop), self.listener)?;
        self.note(&what);
        let Variation { config, mut result } = *variation;
        if let Err(error) = self.report(config, &mut result, &failure) {
            (self.listener)(Message::Warning(format!("{error:#}")));
            // The run may still be there.
            let _ = out.keep();
        }
        Ok(result)
    }

    fn note(&self, line: &str) {
        (self.listener)(Message::Note(line.to_owned()));
    }

    /// Performs a variation. Only one that is invalid keeps its directory.
    fn try_variation(&self, config: &TestConfig, experiment: &Experiment) -> RunResult {
        let mut result =
            (self.perform)(&self.request.related(config, Purpose::Experiment(experiment.clone())));
        if !result.is(Validity::Invalid)
            && let Some(directory) = result.run_directory.take()
            && let Err(error) = fs::remove_dir_all(&directory)
        {
            (self.listener)(Message::Warning(format!("{}: {error}", directory.display())));
        }
        result
    }

    /// Returns why it would show nothing about the user's change if `replay` and its variations passed.
    fn doubt(&self, replay: &RunDirectory) -> Result<Option<String>> {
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
        // Another file in that directory, such as a shrunk run, may well have fewer functions.
        let test = |options: TestOptions| TestOptions {
            workload: None,
            model: None,
            failure: None,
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

    /// Returns the system as it was when it failed, if the request tells.
    fn before(&self, replay: &RunDirectory) -> Result<Option<Before>> {
        let Purpose::Replay(original) = &self.request.purpose else { return Ok(None) };
        let (config, _) = configure(&original.options, self.config.seed)?;
        let run = original.directory.as_deref().map(RunDirectory::open).transpose()?;
        let programs = run.map(|run| run.programs()).filter(|archive| archive.is_file());
        Ok(Some(Before { listed: with_faults_of(&config, replay)?, config, programs }))
    }

    /// Adds `conclusion` to the verdict and the report of a replay that has `passed` all other checks.
    fn conclude(
        &self,
        replay: &RunDirectory,
        passed: &Verdict,
        conclusion: &Conclusion,
    ) -> Result<RunResult> {
        let check = conclusion.check();
        let mut verdict = Verdict { validity: check.validity, ..passed.clone() };
        verdict.checks.push(check);
        replay.write_verdict(&verdict)?;
        let run = RecordedRun::read(self.config, replay)?;
        run.write_report()?;
        Ok(run.result())
    }

    /// Repeats a variation that has failed as an ordinary run, which has a story. If it does not fail again, moves the first
    /// one among the other runs. Updates `result`.
    fn report(&self, config: TestConfig, result: &mut RunResult, failure: &RecordedFailure) -> Result<()> {
        let config = TestConfig { out: self.config.out.clone(), ..config };
        let again = (self.perform)(&self.request.related(&config, Purpose::Test));
        if again.is(Validity::Invalid) {
            *result = again;
            return Ok(());
        }
        (self.listener)(Message::Warning(format!(
            "the run that has failed does not replay. Its repetition: {again}"
        )));
        let kept = RunDirectory::create(&config.out, &config.name, SystemTime::now(), config.seed)?;
        kept.replace_with(result.directory()?.path())
            .with_context(|| format!("keeping a run that is {result}"))?;
        result.run_directory = Some(kept.path().to_owned());
        write_file(&kept.config(), failure.added_to(&config.to_toml()))?;
        RecordedRun::read(&config, &kept)?.write_report()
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
