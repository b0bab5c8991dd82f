//! From the recorded history of a run to its verdict.

use anyhow::{Context, Result};
use labrys_catalog::system::System;
use labrys_checker::Checker as _;
use labrys_checker::invariants::{RUN_COMPLETED, environment_exit};
use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_config::TestConfig;
use labrys_config::error::Error;
use labrys_config::run_directory::RunDirectory;
use labrys_programs::Model;
use labrys_testbed::remove_data;
use serde::{Deserialize, Serialize};

use super::history_check::HistoryCheck;

/// The result of a run.
#[derive(Clone, Debug)]
pub struct RunOutcome {
    /// The verdict, also stored in the run directory.
    pub verdict: Verdict,
    /// A message that names the signal that stopped the run early, if one did.
    pub stopped_early: Option<String>,
    /// Errors that do not affect the verdict, such as a failed teardown.
    pub warnings: Vec<String>,
}

/// A run whose history has ended, but has not been checked.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Recorded {
    pub(super) stopped_early: Option<String>,
    pub(super) warnings: Vec<String>,
    /// What has ended the run, or why faults could not be undone.
    pub(super) error: Option<Error>,
}

impl Recorded {
    /// Returns a run that `error` has ended before it could close its history.
    pub(crate) fn cut_short(error: anyhow::Error) -> Recorded {
        Recorded { error: Some(error.into()), ..Recorded::default() }
    }
}

/// The verdict on a history, before it is written.
pub(crate) struct Checked {
    pub verdict: Verdict,
    recorded: Recorded,
    /// How the environment has ended a node, if it has.
    environment_exit: Option<String>,
}

/// Checks a run that `run` has left [unchecked](super::Ran::Unchecked), and writes its verdict.
pub fn check_later(
    config: &TestConfig,
    system: &System,
    directory: &RunDirectory,
    recorded: Recorded,
) -> Result<RunOutcome> {
    Checked::later(config, system, directory, recorded)?.store_and_tidy(config, directory)
}

/// Checks the history, and writes the verdict.
pub(super) fn conclude(
    check: &HistoryCheck,
    directory: &RunDirectory,
    recorded: Recorded,
) -> Result<RunOutcome> {
    Checked::of(check, recorded)?.store(directory)
}

impl Checked {
    /// Checks a run that `run` has left [unchecked](super::Ran::Unchecked).
    pub fn later(
        config: &TestConfig,
        system: &System,
        directory: &RunDirectory,
        recorded: Recorded,
    ) -> Result<Checked> {
        directory.link_logs(&system.short_name());
        let system = system
            .unpacked(&directory.system())
            .with_context(|| directory.system().display().to_string())?;
        let Model { name, checkers } = Model::load(&system.locate(config.checked_by()))?;
        let config = TestConfig { model: name, ..config.clone() };
        Checked::of(&HistoryCheck::new(&config, &checkers, directory)?, recorded)
    }

    fn of(check: &HistoryCheck, mut recorded: Recorded) -> Result<Checked> {
        let (mut verdict, history) = check.finish(&mut recorded.warnings)?;
        if let Some(Error { message, .. }) = &recorded.error
            && verdict.validity == Validity::Valid
        {
            verdict.doubt(RUN_COMPLETED.name(), UnknownKind::Interrupted, message.clone());
        }
        Ok(Checked { verdict, recorded, environment_exit: environment_exit(&history) })
    }

    /// Writes the verdict, and removes the nodes' data if it is valid.
    pub fn store_and_tidy(
        self,
        config: &TestConfig,
        directory: &RunDirectory,
    ) -> Result<RunOutcome> {
        let outcome = self.store(directory)?;
        if outcome.verdict.validity == Validity::Valid {
            config.node_names().iter().for_each(|node| remove_data(&directory.nodes().join(node)));
        }
        Ok(outcome)
    }

    fn store(self, directory: &RunDirectory) -> Result<RunOutcome> {
        let Checked { verdict, recorded, environment_exit } = self;
        let Recorded { stopped_early, mut warnings, error } = recorded;
        let unwritten = directory.write_verdict(&verdict).err();
        let mut errors = error.map(anyhow::Error::new).into_iter().chain(unwritten);
        // A violation stands, whatever else has gone wrong.
        if verdict.validity == Validity::Invalid {
            warnings.extend(errors.map(|error| format!("{error:#}")));
        } else if let Some(error) =
            environment_exit.map(anyhow::Error::msg).or_else(|| errors.next())
        {
            return Err(error);
        }
        Ok(RunOutcome { verdict, stopped_early, warnings })
    }
}
