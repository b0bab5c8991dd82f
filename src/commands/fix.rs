//! The replay of a recorded failure. If it passes, it is valid only once [`Variations`] have shown that the failure is gone.

use std::collections::BTreeMap;
use std::path::Path;

use labrys_campaign::files::write_file;
use labrys_campaign::fix::{Before, Conclusion, Variations};
use labrys_campaign::shrink::Shrunk;
use labrys_campaign::{RunResult, configure};
use labrys_checker::verdict::{Validity, Verdict};
use labrys_harness::config::{RecordedFailure, TestConfig, TestOptions, TestbedKind};
use labrys_harness::run_directory::RunDirectory;
use labrys_history::{EventKind, ReadOptions, read_history};
use labrys_reports::cause::Rate;

use super::setting;
use crate::exit::Failure;

/// A failure that is being replayed.
pub struct Replayed {
    failure: RecordedFailure,
    before: Option<Before>,
    /// Whether the command line changes at most the system. A weaker test would pass without a fix.
    is_same_test: bool,
    /// Whether the system is not here, and was taken from where the run was made.
    is_elsewhere: bool,
    /// How often the failing run has invoked each function, if its history is at hand.
    invocations: BTreeMap<String, usize>,
}

impl Replayed {
    /// Returns the failure that a run replays, if any. Its `options` are merged from the command line, `given`, and from `file`. Call this
    /// before the run begins, because `file` may be below `latest`.
    pub fn find(options: &TestOptions, given: &TestOptions, file: Option<&Path>) -> Option<Replayed> {
        // A pipe cannot be read again.
        let Some(file) = file.and_then(|file| file.canonicalize().ok()).filter(|file| file.is_file()) else {
            return Some(Replayed {
                failure: options.failure.clone()?,
                before: None,
                is_same_test: is_same_test(&TestOptions::default(), given),
                is_elsewhere: false,
                invocations: BTreeMap::new(),
            });
        };
        let recorded = setting::adopt(&file).ok()?;
        if recorded.seed != options.seed || recorded.testbed != Some(TestbedKind::Sim) {
            return None;
        }
        let run = RunDirectory::open(file.parent()?).ok();
        let failure = recorded.failure.clone()?;
        let invocations = run.iter().filter(|run| run.config() == file).flat_map(invocations).collect();
        let is_elsewhere = given.system.is_none() && TestOptions::read(&file).ok()?.system != recorded.system;
        let programs = run.map(|run| run.programs());
        let before = configure(&recorded, recorded.seed?).ok().map(|(config, _)| Before { config, programs });
        let is_same_test = is_same_test(&recorded, given);
        Some(Replayed { failure, before, is_same_test, is_elsewhere, invocations })
    }

    /// Returns why it would show nothing about the user's change if `replay` and its variations passed.
    fn doubt(&self, config: &TestConfig, replay: &RunDirectory) -> Option<String> {
        // A rarer function could be missing by chance.
        const COMMON: usize = 5;
        if !self.is_same_test {
            let fix = "Change only the system, or add another --seed for an ordinary run";
            return Some(format!("the command line has changed the test. {fix}"));
        }
        if self.is_elsewhere {
            return Some(format!(
                "with {}, which may not be the system that you mean. Name it with --system",
                config.system
            ));
        }
        let now = invocations(replay);
        let (function, _) =
            self.invocations.iter().find(|(f, count)| **count >= COMMON && !now.contains_key(*f))?;
        Some(format!("it has no `{function}`, which the failing run had"))
    }

    /// Returns the run to report: a variation that fails, or else `replay`, whose verdict then says whether the failure is fixed.
    pub fn verify(
        mut self,
        config: &TestConfig,
        replay: RunDirectory,
    ) -> Result<(TestConfig, RunDirectory), Failure> {
        let mut verdict = replay.read_verdict()?;
        if RunResult::of_verdict(config, &verdict).has_missed_operations {
            // That is common in a shrunk run. The variations decide instead, and each of those must meet an operation.
            verdict.checks.retain(|check| check.validity == Validity::Valid);
            if let Some(coverage) = &mut verdict.coverage {
                coverage.gaps.retain(|gap| !gap.is_decisive());
            }
        } else if verdict.validity != Validity::Valid {
            return Ok((config.clone(), replay));
        }
        if let Some(why) = self.doubt(config, &replay) {
            let conclusion = Conclusion::Undecided(format!("the replay passes, but {why}"));
            write_verdict(&replay, &verdict, &conclusion)?;
            return Ok((config.clone(), replay));
        }
        // This stands if the process is killed.
        write_verdict(&replay, &verdict, &Conclusion::Undecided("only the replay has passed".to_owned()))?;
        eprintln!("the replay passes, which may be luck: trying the same faults in other runs");
        let (runner, campaign) = (super::runner()?, std::fs::read_to_string(replay.config())?);
        let conclusion =
            Variations::new(&runner, config, &replay, &mut self.failure).conclude(self.before.as_ref())?;
        write_verdict(&replay, &verdict, &conclusion)?;
        write_file(&replay.config(), self.failure.added_to(&campaign))?;
        let Conclusion::Failed(what, variation) = conclusion else { return Ok((config.clone(), replay)) };
        eprintln!("{what}");
        let options = TestOptions::parse(&variation.to_toml(), Path::new("a variation"))?;
        let again = runner.run_recorded(&options, variation.seed.0);
        match &again.run_directory {
            Some(failing) if again.is(Validity::Invalid) => Ok((*variation, RunDirectory::open(failing)?)),
            // A system that does not replay may pass this time.
            Some(_) | None => Ok((config.clone(), replay)),
        }
    }
}

/// Returns the campaign file of a shrunk run that has failed at this `rate`. That of a simulated run is a regression test.
pub fn campaign_of(shrunk: &Shrunk, Rate { failed, runs }: Rate) -> String {
    if !shrunk.config.is_simulated() {
        return shrunk.to_toml();
    }
    RecordedFailure { failed, runs, ..RecordedFailure::of(&shrunk.failure.id) }.added_to(&shrunk.to_toml())
}

fn invocations(run: &RunDirectory) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    let Ok(read) = read_history(run.history(), &ReadOptions::default()) else { return counts };
    for event in read.history.events() {
        if event.kind == EventKind::Invoke && event.process.is_client() {
            *counts.entry(event.f.to_string()).or_default() += 1;
        }
    }
    counts
}

fn is_same_test(recorded: &TestOptions, given: &TestOptions) -> bool {
    let of_test = TestOptions {
        system: None,
        option: None,
        defect: None,
        secret: None,
        name: None,
        out: None,
        swarm: None,
        ..given.clone()
    };
    of_test.or(recorded.clone()) == *recorded
}

/// Writes the verdict of a replay that has `passed` all other checks.
fn write_verdict(replay: &RunDirectory, passed: &Verdict, conclusion: &Conclusion) -> anyhow::Result<()> {
    let check = conclusion.check();
    let mut verdict = Verdict { validity: check.validity, ..passed.clone() };
    verdict.checks.push(check);
    replay.write_verdict(&verdict)
}
