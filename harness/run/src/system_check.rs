//! [`SystemCheck`]: tries a description step by step, for `labrys system check`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use labrys_catalog::clients::ClusterSettings;
use labrys_catalog::description::ClientKind;
use labrys_catalog::system::{System, find_program, find_programs};
use labrys_config::error::usage;
use labrys_config::{
    Concurrency, NO_WORKLOAD, TestOptions, TestbedKind, interrupt, invalid, merge_options,
};
use labrys_seed::Seed;
use labrys_testbed::namespaces::TestNamespaces;
use labrys_testbed::{LocalTestbed, OBSERVER_ADDRESS};
use serde::{Deserialize, Serialize};

use crate::faults::start_nemesis_of_check;
use crate::runner::child::{self, tell};
use crate::runner::{Listener, Message, RunRequest, Runner};
use crate::under_test::Cluster;
use crate::under_test::checkup::Checkup;
use crate::workload::Source;

/// The hidden command that calls [`serve`].
pub const COMMAND: &str = "system-check-process";

/// The file with the standard error of client programs, in the directory of a check.
pub const CLIENTS_LOG: &str = "clients.log";

/// The settings of a check. Each field has the meaning of the run option with the same name.
#[derive(Serialize, Deserialize)]
#[allow(missing_docs, reason = "see `TestOptions`")]
pub struct SystemCheck {
    pub system: String,
    pub nodes: Option<usize>,
    pub workload: Option<String>,
    pub option: Vec<String>,
    pub recovery_timeout: Duration,
}

impl SystemCheck {
    /// Starts the system on real nodes and uses it. `listener` gets each step. If one fails,
    /// returns the directory with the logs.
    pub fn on_real_nodes(
        &self,
        runner: &Runner,
        listener: Listener<'_>,
    ) -> Result<Option<PathBuf>> {
        let directory = tempfile::Builder::new().prefix("labrys-check-").tempdir()?;
        let works: bool = child::call(
            std::process::Command::new(&runner.program),
            COMMAND,
            &(self, directory.path()),
            &|| false,
            listener,
        )?;
        interrupt::check()?;
        Ok((!works).then(|| directory.keep()))
    }

    /// Returns the request for a short simulated run in `out`, which shows whether the system can
    /// be simulated.
    pub fn in_simulator(&self, out: &Path) -> Result<RunRequest> {
        let (_, workload) = self.find()?;
        // A run needs clients or faults.
        let nemesis = if workload == NO_WORKLOAD { "pause" } else { "none" };
        let options = TestOptions {
            system: Some(self.system.clone()),
            workload: Some(workload),
            nodes: self.nodes,
            option: Some(self.option.clone()),
            recovery_timeout: Some(labrys_config::RecoveryTimeout(Some(self.recovery_timeout))),
            testbed: Some(TestbedKind::Sim),
            out: Some(out.to_owned()),
            nemesis: Some(vec![nemesis.to_owned()]),
            time_limit: Some(Duration::from_secs(1)),
            rate: Some(10.0),
            concurrency: Some(Concurrency::Threads(4)),
            key_count: Some(2),
            swarm: Some(false),
            ..TestOptions::default()
        };
        Ok(RunRequest::new(options).with_seed(1))
    }

    /// Returns the system and the workload.
    pub fn find(&self) -> Result<(System, String)> {
        let system = labrys_catalog::load::find(&self.system)?;
        for option in &self.option {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            system
                .description
                .check_option(name, value)
                .map_err(|problem| invalid("--option", problem))?;
        }
        let description = &system.description;
        let options = TestOptions { option: Some(self.option.clone()), ..TestOptions::default() };
        description.register_secrets(&options)?;
        let default = match description.workloads.first() {
            _ if matches!(description.client, ClientKind::None) => NO_WORKLOAD,
            Some(first) if !description.supports_register() => first,
            Some(_) | None => "register",
        };
        let workload = self.workload.as_ref().or(description.defaults.workload.as_ref());
        let workload = workload.map_or(default, String::as_str).to_owned();
        system.check_workload(&workload).map_err(|problem| invalid("--workload", problem))?;
        system.check_use(None, &workload)?;
        let options = merge_options(Some(self.option.clone()), description.defaults.option.clone());
        Ok((system.with_options(&options.unwrap_or_default())?, workload))
    }

    /// Returns whether all steps work.
    fn try_steps(
        &self,
        system: &System,
        workload: &Source,
        namespaces: &TestNamespaces,
        directory: &Path,
    ) -> Result<bool> {
        let program = find_programs(system).and_then(|_| find_program(system))?;
        let defaults = &system.description.defaults;
        let nodes = self.nodes.or(defaults.nodes).unwrap_or(3);
        let testbed = LocalTestbed::netns(
            Some(namespaces),
            &system.description.node_names(nodes),
            &directory.join("nodes"),
        )?;
        let settings = ClusterSettings {
            options: merge_options(Some(self.option.clone()), defaults.option.clone())
                .unwrap_or_default(),
            observer_address: Some(OBSERVER_ADDRESS.into()),
            clients_log: directory.join(CLIENTS_LOG),
            scratch: Some(directory.to_owned()),
            ..workload.adapt(ClusterSettings::new(program, Seed(1)), &system.description)
        };
        labrys_sanitize::output::begin(directory)?;
        let cluster = Arc::new(Cluster::new(system, testbed.hosts.clone(), &settings)?);
        cluster.open_logs()?;
        let faults = start_nemesis_of_check(&testbed, &cluster, directory)?;
        let checkup = Checkup::new(&cluster, &faults, workload, self.recovery_timeout)
            .run(|what, status| tell(Message::Step(what.to_owned(), status)));
        let runtime = tokio::runtime::Runtime::new()?;
        let works =
            runtime.block_on(cluster.with_progress(checkup, |step| {
                tell(Message::Note(format!("labrys: note: {step}")))
            }));
        // The nodes, and whatever waits for them, end with the namespaces.
        runtime.shutdown_background();
        labrys_sanitize::output::close_all()?;
        Ok(works)
    }
}

/// Performs the steps that [`SystemCheck::on_real_nodes`] has started this process for.
pub fn serve() -> Result<()> {
    child::serve(|(check, directory): (SystemCheck, PathBuf)| {
        let (system, workload) = check.find()?;
        child::in_namespaces(&system, |namespaces| {
            let system = labrys_catalog::load::for_workload(
                system.unpacked(&directory.join("system"))?,
                &workload,
            );
            let workload = system.locate(&workload);
            check.try_steps(
                &system,
                &Source::load(&workload).map_err(usage)?,
                &namespaces,
                &directory,
            )
        })
    })
}
