//! Completes a run that was killed, or has lost a machine.

use std::fs;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use labrys_catalog::description::oracles::{
    CLIENT_ASSERTIONS, first_failed_assertion, first_reported_violation,
};
use labrys_checker::observer::{Observation, observations};
use labrys_checker::verdict::Validity;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, TestOptions};
use labrys_recorded::result::RunResult;
use labrys_recorded::runs::RecordedRun;
use labrys_run::heal::Leftovers;
use labrys_run::machines::local_files;
use labrys_run::phases::{Recorded, check_later};
use labrys_run::runner::configure;
use labrys_seed::Seed;
use labrys_testbed::agent::VANISHED;
use labrys_testbed::{Healing, LocalHost, heal_machines, lifecycle};
use serde::{Deserialize, Serialize};

use crate::follow_up::fix::doubt_fix_if_preempted;
use crate::follow_up::sweep::doubt_later_points;

/// A run that has created its directory.
#[derive(Clone, Debug, Serialize, Deserialize, schemars::JsonSchema)]
pub(super) struct Attempt {
    pub campaign: String,
    pub seed: u64,
    pub directory: PathBuf,
    /// Whether it belongs to this series, which may then delete its files.
    #[serde(skip)]
    pub is_own: bool,
    /// Whether the run never began, because its machines were unavailable.
    #[serde(skip)]
    pub never_began: bool,
}

impl Attempt {
    pub fn has_history(&self) -> bool {
        RunDirectory::open(&self.directory).is_ok_and(|run| run.has_history())
    }

    /// Returns whether checking the history gives the seed's result. It does not for a sweep, whose
    /// first run only lists the points, nor for the check of a fix whose replay has passed.
    pub fn has_result(&self) -> bool {
        let Ok(run) = RunDirectory::open(&self.directory) else { return false };
        if !run.has_history() || run.messages()[0].exists() {
            return false;
        }
        let is_invalid =
            || run.read_verdict().is_ok_and(|verdict| verdict.validity == Validity::Invalid);
        !run.follow_up().exists() || (!run.has_first_run() && is_invalid())
    }

    /// Returns whether the run has reached its end with all its machines.
    pub fn was_undisturbed(&self) -> bool {
        let Ok(history) = RunDirectory::open(&self.directory).and_then(|run| run.read_history())
        else {
            return false;
        };
        let seen: Vec<_> = observations(&history).map(|(_, seen)| seen).collect();
        seen.contains(&Observation::RunEnded)
            && !seen.iter().any(|observation| {
                matches!(
                    observation,
                    Observation::HostLost { is_final: true, .. } | Observation::StoppedEarly { .. }
                )
            })
    }

    /// Returns an unknown result if a node has logged a violation, or if the process of an attached
    /// node has exited while its machine was there. Only the fetched files say so for a run that
    /// was cut short.
    pub fn violation_in_files(&self, options: &TestOptions) -> Option<RunResult> {
        let run = RunDirectory::open(&self.directory).ok()?;
        let history = run.read_history().ok()?;
        let was_lost = |name: &String| {
            observations(&history).any(|(_, seen)| match seen {
                Observation::HostLost { node, is_final: true, .. } => node == *name,
                _ => false,
            })
        };
        let (config, system) = configure(options, Seed(self.seed)).ok()?;
        let of_nodes = config.node_names().iter().find_map(|node| {
            let files = run.nodes().join(node);
            if files.join(VANISHED).exists() && !was_lost(node) {
                return Some(format!(
                    "the process of {node} exited, although no fault had killed it"
                ));
            }
            let recorded = observations(&history).filter(|(_, seen)| match seen {
                Observation::Exit { node: exited, .. } => exited == node,
                _ => false,
            });
            let crashes = logs_of_crashes(&files, recorded.count());
            // A node need not have written each file.
            let what = first_reported_violation(&system, node, crashes, |name| {
                labrys_stored::read(&files.join(name)).unwrap_or_default()
            })?;
            Some(format!("{node} says: {what}"))
        });
        let mut of_clients =
            fs::read_dir(run.internal().join(CLIENT_ASSERTIONS)).into_iter().flatten().flatten();
        let reason = of_nodes.or_else(|| {
            of_clients
                .find_map(|file| first_failed_assertion(&labrys_stored::read(&file.path()).ok()?))
        })?;
        Some(RunResult { reason, ..self.check(options).ok().filter(|result| result.is_unknown())? })
    }

    /// Checks the history that the run recorded. Uses `options` rather than the run's untrusted
    /// `test.toml`, which could name any program as the model.
    pub fn check(&self, options: &TestOptions) -> Result<RunResult> {
        let (config, system) = configure(options, Seed(self.seed))?;
        let run = RunDirectory::open(&self.directory)?;
        run.mask_secrets(run.path())?;
        let verdict = run.read_verdict().or_else(|_| {
            let checked = check_later(&config, &system, &run.first_run(), Recorded::default());
            checked
                .and_then(|outcome| run.verdict_of_whole(outcome.verdict))
                .or_else(|error| run.read_verdict().or(Err(error)))
        });
        let verdict = verdict.with_context(|| format!("checking {}", self.directory.display()))?;
        let mut result = RunResult::of_verdict(&config, &verdict);
        doubt_later_points(&config, &mut result);
        if let Some(violation) = &options.violation
            && config.capabilities().replays
        {
            doubt_fix_if_preempted(violation, &mut result);
        }
        Ok(RunResult { run_directory: Some(self.directory.clone()), ..result })
    }

    /// Fetches what the run has left on other machines, and writes its verdict and its report if it
    /// lacks them.
    pub fn settle(&self, options: &TestOptions, on_violation: impl Fn(&RunResult)) -> Result<()> {
        if let Ok(run) = RunDirectory::open(&self.directory) {
            let is_unfetched = run.unfetched().exists();
            let is_checkable = run.verdict().exists() || !options.capabilities().is_local;
            let needs_report =
                self.has_result() && is_checkable && (is_unfetched || !run.suite().exists());
            if is_unfetched || needs_report {
                let (config, system) = configure(options, Seed(self.seed))?;
                let result = needs_report.then(|| self.check(options)).transpose();
                let violation = result.iter().flatten().find(|result| result.is(Validity::Invalid));
                violation.into_iter().for_each(on_violation);
                let with_data = violation.is_some() || result.is_err();
                let fetched = if is_unfetched { fetch(&config, &run, with_data) } else { Ok(()) };
                run.link_logs(&system.short_name());
                if result?.is_some() && (fetched.is_ok() || !run.suite().exists()) {
                    RecordedRun::read(&config, &run)?.write_report()?;
                }
                fetched?;
            }
        }
        if self.never_began {
            fs::remove_dir_all(&self.directory)
                .with_context(|| self.directory.display().to_string())?;
        }
        Ok(())
    }
}

/// Returns the byte ranges of a node's log that belong to crashes among its first `recorded_exits`
/// exits. Those are in the history, so they have been checked already.
fn logs_of_crashes(files: &Path, recorded_exits: usize) -> Vec<Range<u64>> {
    let exits = LocalHost::of_this_machine("this machine", Ipv4Addr::LOCALHOST.into(), files)
        .and_then(|host| lifecycle::exits(&host, files));
    exits
        .into_iter()
        .flatten()
        .take(recorded_exits)
        .filter(|exit| !exit.expected)
        .map(|exit| exit.log_range)
        .collect()
}

fn fetch(config: &TestConfig, run: &RunDirectory, with_data: bool) -> Result<()> {
    let Leftovers::Remote { machines, .. } = Leftovers::of(run)? else {
        bail!("its journal names no machines")
    };
    let own = machines
        .inventory
        .directory()
        .join("runs")
        .join(run.path().file_name().unwrap_or_default());
    let is_own = machines.inventory == config.hosts.first(config.all_nodes())
        && machines.nodes.iter().all(|node| node.directory.parent() == Some(&own));
    ensure!(is_own, "its journal names other machines, or another run");
    // The run's process has ended, so no agent needs to wait for it.
    let healed = heal_machines(
        &machines,
        Healing { force: true, fetch_to: Some(&local_files(run)), with_data, only_unfetched: true },
    )?;
    run.mask_secrets(run.path())?;
    for (node, report) in healed {
        let left = report?.left;
        ensure!(left.is_empty(), "{node} is not clean: {}", left.join("; "));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use labrys_checker::verdict::{CheckVerdict, Verdict};
    use labrys_testbed::process::lock;

    use super::*;
    use crate::{Ledger, Subject};

    /// Returns a run without a report, in which the checker `violated` has found a violation.
    fn attempt(directory: &Path, violated: &str) -> Attempt {
        fs::write(directory.join("test.toml"), "").unwrap();
        let run = RunDirectory::open(directory).unwrap();
        fs::write(run.history(), "\n").unwrap();
        let check = CheckVerdict::new(violated, Validity::Invalid, String::new(), Vec::new());
        run.write_verdict(&Verdict::of(vec![check])).unwrap();
        Attempt {
            campaign: "a".to_owned(),
            seed: 1,
            directory: directory.to_owned(),
            is_own: true,
            never_began: false,
        }
    }

    fn undecided(campaign: &str, violated: &str) -> Vec<String> {
        let options = TestOptions::parse(campaign, Path::new("test.toml")).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let result = attempt(directory.path(), violated).check(&options).unwrap();
        result.undecided.into_iter().map(|check| check.id.checker).collect()
    }

    #[test]
    fn each_violation_of_a_seed_is_salvaged_once() {
        let out = tempfile::tempdir().unwrap();
        let subject = Subject {
            out: out.path(),
            name: "a",
            campaigns: [("a".to_owned(), TestOptions::default())].into(),
            earlier_campaigns: Default::default(),
            selection: String::new(),
            seed: 1,
            budget: None,
            resume: false,
        };
        let ledger = Ledger::open(subject, |_| {}).unwrap();
        for (violated, results) in [("linearizable", 1), ("linearizable", 1), ("no-crashes", 2)] {
            let directory = tempfile::tempdir().unwrap();
            lock(&ledger.state).unsettled = vec![attempt(directory.path(), violated)];
            ledger.settle();
            assert_eq!(ledger.results("a").len(), results, "{violated}");
        }
    }

    #[test]
    fn a_restored_replay_with_only_another_violation_leaves_the_fix_undecided() {
        let campaign =
            "testbed = 'sim'\nviolation = { checker = 'linearizable', failed = 8, runs = 8 }";
        assert!(undecided(campaign, "linearizable").is_empty());
        assert_eq!(undecided(campaign, "no-crashes"), ["fixed"]);
    }

    #[test]
    fn a_restored_list_of_points_is_undecided_after_a_violation() {
        let directory = tempfile::tempdir().unwrap();
        let system = directory.path().join("system.toml");
        let role = "{ port = 80, start = ['true'] }";
        fs::write(&system, format!("summary = 'a service'\nroles.app = {role}\nroles.db = {role}"))
            .unwrap();
        let campaign = |points: &[&str]| {
            format!("testbed = 'sim'\ncommand = ['true']\nsystem = {system:?}\nsweep = {points:?}")
        };
        let points = ["kill after app to db: SET", "kill after app to db: DEL"];
        assert!(undecided(&campaign(&points[..1]), "no-crashes").is_empty());
        assert_eq!(undecided(&campaign(&points), "no-crashes"), ["sweep"]);
    }
}
