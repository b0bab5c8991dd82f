//! The clients of a cluster.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use async_trait::async_trait;
use labrys_catalog::clients::{ClusterSettings, Endpoints};
use labrys_catalog::description::{ChosenDriver, ClientKind, Login, Variables, oracles};
use labrys_catalog::system::System;
use labrys_checker::observer::Observation;
use labrys_config::invalid;
use labrys_programs::PYTHON_PACKAGE;
use labrys_sanitize::output::read_part;
use labrys_testbed::process::lock;
use labrys_workloads::clients::program::{ProgramCommand, Programs};
use labrys_workloads::{Client, ClientFactory, Op, OpenError, Outcome};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::commands::search_path;
use super::{Cluster, Readiness};
use crate::under_test::processes::{MAX_ASSERTION_BYTES, assertions_in};

impl Cluster {
    /// Returns whether the clients lack a function although the description's `lacks` does not say
    /// so.
    pub(crate) fn lacks_unannounced(&self, f: &str) -> bool {
        !self.clients().offers(f)
            && self.system.description.lacks.iter().all(|lacking| lacking != f)
    }

    /// Returns clients that share no programs or connections with the others.
    pub(crate) fn new_clients(&self) -> Result<Arc<dyn ClientFactory>> {
        clients_of(&self.system, &self.endpoints, &self.settings)
    }

    /// Pre-starts one client program per thread, so that the first operations do not wait for them.
    /// Each performs the workload's probe, an operation that is not recorded. Does nothing if the
    /// workload has no probe.
    ///
    /// Programs start a few at a time, so this can be slow. If the call is cancelled, the programs
    /// that have already responded keep running.
    pub async fn start_clients(&self, threads: usize, timeout: Duration) {
        let (ClientKind::Program(_), Some(probe)) =
            (&self.system.description.client, &self.settings.probe)
        else {
            return;
        };
        let mut started = JoinSet::new();
        for thread in 0..threads {
            let clients = self.clients();
            let node = thread % self.endpoints.addresses.len();
            let probe = probe.clone();
            started.spawn(async move {
                let mut client = clients.open(0, node).await.ok()?;
                client.invoke(&probe, timeout).await;
                Some(client)
            });
        }
        // Hold every client until all have started, so that none is reused.
        started.join_all().await;
    }

    /// Returns the environment variable that tells a workload's program where to write its
    /// assertions. They count like those of a client.
    pub(crate) fn workload_environment(&self) -> std::io::Result<Vec<(&'static str, PathBuf)>> {
        let Some(directory) = assertions_directory(&self.settings) else { return Ok(Vec::new()) };
        std::fs::create_dir_all(&directory)?;
        Ok(vec![(oracles::ASSERTIONS_VARIABLE, directory.join("workload.jsonl"))])
    }

    /// Returns what the assertions of the client programs have found.
    pub(super) fn assertions_of_clients(&self) -> std::io::Result<Vec<Observation>> {
        let Some(directory) =
            assertions_directory(&self.settings).filter(|directory| directory.exists())
        else {
            return Ok(Vec::new());
        };
        let mut files = std::fs::read_dir(&directory)?
            .map(|entry| Ok(entry?.path()))
            .collect::<std::io::Result<Vec<_>>>()?;
        files.sort();
        if files.is_empty() && self.processes.torn_down_at.get().is_some() {
            std::fs::remove_dir(directory)?;
        }
        let mut found = Vec::new();
        for file in files {
            let written = read_part(&std::fs::File::open(file)?, 0, MAX_ASSERTION_BYTES + 1)?;
            found.extend(assertions_in("a client", &written));
        }
        Ok(found)
    }

    /// Performs the probe through each node. Each must answer it, unless the cluster has shown at
    /// its start that only a leader serves clients. The others must then refuse it.
    pub(super) async fn probe_each_node(&self, probe: &Op, timeout: Duration) -> Readiness {
        let (mut served, mut refusal) = (0, None);
        let names = self.node_names();
        for (node, (name, address)) in self.client_nodes().iter().enumerate() {
            if names.iter().position(|it| it == name).is_some_and(|it| !self.is_present(it)) {
                continue;
            }
            let mut client = self.clients.open(0, node).await.map_err(|error| error.to_string())?;
            let outcome = client.invoke(probe, timeout).await.without_fields();
            let has_failed = matches!(outcome, Outcome::Fail { .. });
            if !(has_failed || matches!(outcome, Outcome::Info { .. })) || outcome.is_answer() {
                served += 1;
                continue;
            }
            let is_program = matches!(self.system.description.client, ClientKind::Program(_));
            let log = if is_program {
                ". The client's standard error is in nodes/clients.log"
            } else {
                ""
            };
            let problem =
                format!("a {} through {name} ({address}) ended with {outcome}{log}", probe.f);
            let connected = tokio::time::timeout(timeout, TcpStream::connect(address));
            if !has_failed || !matches!(connected.await, Ok(Ok(_))) {
                return Err(problem);
            }
            refusal.get_or_insert(problem);
        }
        let only_leaders = refusal.is_some() && (1..=self.group_ranges().len()).contains(&served);
        let mut since = lock(&self.only_leaders_since);
        if self.processes.set_up_at.get().is_none() {
            *since = only_leaders.then(|| since.unwrap_or_else(Instant::now));
        }
        let is_usual = only_leaders && since.is_some_and(|it| it.elapsed() >= FOLLOWER_START_TIME);
        refusal.filter(|_| !is_usual).map_or(Ok(()), Err)
    }
}

/// Followers that still refuse clients after this time are taken to do so always.
const FOLLOWER_START_TIME: Duration = Duration::from_secs(3);

/// Returns the directory for the output of the clients' Antithesis SDKs.
fn assertions_directory(settings: &ClusterSettings) -> Option<PathBuf> {
    Some(settings.scratch.as_ref()?.join(oracles::CLIENT_ASSERTIONS))
}

/// Returns the directory that has the Python package `labrys` during a run. It is hidden, in case
/// the run is killed before removing it.
pub(crate) fn python_directory(scratch: &Path) -> PathBuf {
    scratch.join(".python")
}

/// Writes the Python package `labrys`, and returns a `PYTHONPATH` with it. A client then needs
/// nothing installed.
pub(super) fn python_path(settings: &ClusterSettings) -> Result<Option<OsString>> {
    let Some(directory) = settings.scratch.as_deref().map(python_directory) else {
        return Ok(None);
    };
    let package = directory.join("labrys");
    // Do not rewrite the package: a running command may be importing it.
    if !package.exists() {
        std::fs::create_dir_all(&package)?;
        PYTHON_PACKAGE
            .iter()
            .try_for_each(|(name, source)| std::fs::write(package.join(name), source))?;
    }
    let inherited = std::env::var_os("PYTHONPATH").filter(|path| !path.is_empty());
    // `PYTHONPATH` cannot name a directory with a colon. Only a client that imports the package
    // then fails.
    Ok(std::env::join_paths(inherited.iter().flat_map(std::env::split_paths).chain([directory]))
        .ok())
}

/// Clients without the functions that their description says they lack.
struct Lacking {
    clients: Arc<dyn ClientFactory>,
    functions: Vec<String>,
}

#[async_trait]
impl ClientFactory for Lacking {
    async fn open(&self, process: u64, node: usize) -> Result<Box<dyn Client>, OpenError> {
        self.clients.open(process, node).await
    }

    fn offers(&self, f: &str) -> bool {
        self.functions.iter().all(|lacking| lacking != f) && self.clients.offers(f)
    }

    fn retried_writes(&self) -> Option<u64> {
        self.clients.retried_writes()
    }
}

/// Returns the client factory: the protocol's, or one that starts the user's program.
pub(super) fn clients_of(
    system: &System,
    endpoints: &Endpoints,
    settings: &ClusterSettings,
) -> Result<Arc<dyn ClientFactory>> {
    let clients = described_clients(system, endpoints, settings)?;
    Ok(Arc::new(Lacking { clients, functions: system.description.lacks.clone() }))
}

fn described_clients(
    system: &System,
    endpoints: &Endpoints,
    settings: &ClusterSettings,
) -> Result<Arc<dyn ClientFactory>> {
    match (&system.description.client, &system.protocol) {
        (ClientKind::Program(command), _) => {
            let python_path = python_path(settings)?;
            let driver = system.description.driver.as_ref().map(|chosen| {
                let scratch = settings.scratch.as_deref().context("a driver needs a directory")?;
                let program = python_directory(scratch).join("labrys_client.py");
                // Do not rewrite it: a client may be reading it.
                if !program.exists() {
                    std::fs::write(&program, chosen.driver.program())?;
                }
                anyhow::Ok((chosen, program))
            });
            let driver = driver.transpose()?;
            let of_node = |(address, variables): (&String, &Variables)| {
                // Clients run on this machine, so they use the local copy of the description's
                // files.
                let mut variables = variables.clone();
                variables.set("system", system.directory.to_string_lossy());
                if !settings.remote_programs.is_empty() {
                    variables.set("program", settings.program.to_string_lossy());
                }
                variables.set_words(&system.description.words);
                let mut command = variables.fill_line(command);
                if let Some((chosen, program)) = &driver {
                    let plan = driver_plan(system, chosen, endpoints, settings, &variables);
                    command.extend([program.display().to_string(), plan.to_string()]);
                }
                ProgramCommand { address: address.clone(), command }
            };
            let commands =
                endpoints.addresses.iter().zip(&endpoints.variables).map(of_node).collect();
            let mut programs =
                Programs::new(commands, system.directory.clone(), settings.clients_log.clone());
            programs
                .environment
                .extend(search_path(&system.description).map(|path| ("PATH", path.into())));
            programs.environment.push((crate::under_test::node::NO_BYTECODE, "1".into()));
            programs.environment.extend(python_path.map(|path| ("PYTHONPATH", path)));
            // Not in the plan, because every user of the machine can read a command line.
            if let (Some((chosen, _)), Some(variables)) = (&driver, endpoints.variables.first()) {
                let own = chosen.settings_for(variables).remove("password");
                let password = system.description.login.filled(variables).password.or(own);
                programs.environment.extend(password.map(|it| ("LABRYS_PASSWORD", it.into())));
            }
            programs.own_file = assertions_directory(settings)
                .map(|directory| (oracles::ASSERTIONS_VARIABLE, directory));
            programs.echoes_arguments = !settings.has_own_workload;
            Ok(Arc::new(programs))
        }
        // Never opened: such a system runs only without a workload.
        (ClientKind::None, _) => Ok(Arc::new(Programs::new(
            Vec::new(),
            system.directory.clone(),
            settings.clients_log.clone(),
        ))),
        (ClientKind::Protocol { .. }, Some(protocol)) => Ok(protocol.clients(endpoints)?),
        (ClientKind::Protocol { name, .. }, None) => {
            Err(invalid("client", format!("unknown protocol `{name}`")).into())
        }
    }
}

/// Returns what `sdk/python/labrys/drivers.py` reads, for the client of the node with `variables`.
fn driver_plan(
    system: &System,
    chosen: &ChosenDriver,
    endpoints: &Endpoints,
    settings: &ClusterSettings,
    variables: &Variables,
) -> serde_json::Value {
    let node =
        |variables: &Variables| ["{node}", "{address}", "{port}"].map(|it| variables.fill(it));
    let mut own_settings = chosen.settings_for(variables);
    own_settings.remove("password");
    serde_json::json!({
        "own": node(variables),
        "nodes": endpoints.variables.iter().map(node).collect::<Vec<_>>(),
        "workload": settings.workload,
        "consistency": settings.consistency,
        "is_attached": settings.running.is_some(),
        "login": Login { password: None, ..system.description.login.filled(variables) },
        "settings": own_settings,
    })
}
