//! [`Leftovers`]: what a run that was killed may have left behind.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use labrys_config::run_directory::RunDirectory;
use labrys_nemesis::{JournalState, read_journal, remove_control_groups};
use labrys_testbed::process::wait_for;
use labrys_testbed::{Holder, NetnsTestbedConfig, SshTestbedConfig};

/// How long the kernel may take to tear down the namespaces after their init is killed. Generous,
/// because the wait ends as soon as they are gone.
const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the faults of a run were, according to its journal.
pub enum Leftovers {
    /// The run injected no faults.
    None,
    /// On other machines: see [`labrys_testbed::heal_machines`].
    Remote {
        /// The machines.
        machines: Box<SshTestbedConfig>,
        /// Whether this user has written the journal, on this machine. Otherwise it could name any
        /// host.
        is_trusted: bool,
    },
    /// In namespaces.
    Local(Box<LocalRun>),
}

impl Leftovers {
    /// Reads the journal of `run`.
    pub fn of(run: &RunDirectory) -> Result<Leftovers> {
        ensure!(
            run.internal().is_dir(),
            "{} is missing, and with it the journal of the faults",
            run.internal().display()
        );
        let file = run.nemesis_journal();
        if !file.exists() {
            return Ok(Leftovers::None);
        }
        let journal = read_journal(&file)?;
        let Some(header) = &journal.run else { return Ok(Leftovers::None) };
        if let Some(machines) = header.testbed.get("ssh") {
            let machines: Box<SshTestbedConfig> = serde_json::from_value(machines.clone())
                .with_context(|| format!("{}: the description of the machines", file.display()))?;
            let is_trusted = header.testbed["signature"]
                .as_str()
                .is_some_and(|signature| machines.is_signed_here(signature));
            return Ok(Leftovers::Remote { machines, is_trusted });
        }
        let testbed = serde_json::from_value(header.testbed.clone())
            .with_context(|| format!("{}: the description of the testbed", file.display()))?;
        Ok(Leftovers::Local(Box::new(LocalRun { testbed, journal })))
    }
}

/// A run in namespaces.
pub struct LocalRun {
    testbed: NetnsTestbedConfig,
    journal: JournalState,
}

impl LocalRun {
    /// Returns its first process if it is still running.
    pub fn holder(&self) -> Result<Option<Holder>> {
        Ok(self.testbed.identity.holder()?)
    }

    /// Returns the number of faults that its journal lists as applied. They end with the
    /// namespaces.
    pub fn open_faults(&self) -> usize {
        self.journal.outstanding.len()
    }

    /// Kills it, and waits until its namespaces are gone.
    pub fn end(&self) -> Result<()> {
        self.testbed.identity.end()?;
        let is_gone = || anyhow::Ok(self.holder()?.is_none().then_some(()));
        wait_for(TEARDOWN_TIMEOUT, is_gone)?.with_context(|| {
            format!(
                "the run's init was killed, but its namespaces still exist after {} s",
                TEARDOWN_TIMEOUT.as_secs()
            )
        })
    }

    /// Removes and returns its control groups, which outlive the namespaces if root has started the
    /// run and it was killed.
    pub fn remove_control_groups(&self) -> Result<Vec<PathBuf>> {
        // They do not survive a reboot, and a journal from another machine must not make us remove
        // directories here.
        if !self.testbed.identity.is_of_this_boot() {
            return Ok(Vec::new());
        }
        Ok(remove_control_groups(&self.journal, TEARDOWN_TIMEOUT)?)
    }
}
