//! [`SshTestbed`]: nodes on remote machines, each with an agent and one ssh connection.
//!
//! [`Inventory`] lists the machines. [`heal_machines`] implements `labrys heal`, and the
//! [`preflight`] of each run is also `labrys doctor --hosts`. Clients reach private networks
//! through a [`tunnel`].
//!
//! Each machine has one working directory. `bin/` and `installed/` keep uploads across runs.
//! `runs/RUN/NODE/` is removed once the run has ended and its logs are downloaded. See
//! `docs/ssh.md`.

mod awaited;
mod command;
mod configuration;
mod discovery;
mod installed;
mod leftovers;
pub(crate) mod preflight;
mod programs;
mod signature;
mod transport;
mod tunnel;
mod upload;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use labrys_config::inventory::{Inventory, Obstacle, Unavailable};
use labrys_host::{Host, ProcessIdentity, SharedNetwork};
use labrys_nemesis::{Journal, RunTag};
use labrys_sort::InsertAll as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::TestbedNode;
use crate::agent::examine::{Examination, Needs};
use crate::agent::protocol::{AgentSetup, PreflightWork, Response, Work};
use crate::agent::{AgentConnection, Agents, Caller, HEARTBEAT_TIMEOUT_MS, VANISHED};
use crate::lifecycle::lines_of;
use crate::probe::Diagnosis;
use crate::process::in_parallel;
use crate::sockets::source_for;
use crate::{FaultLink, Injectors, Installed, Machines, Outages, Testbed};
pub use awaited::awaited_machines;
pub use discovery::discover;
use labrys_config::inventory::Machine;
pub use leftovers::{Healing, LocalFiles, heal_machines};
use preflight::HostChecks;
use transport::SshTransport;
pub use tunnel::{broken_tunnels, route_through_ssh};
pub use upload::{Upload, UploadFile};

/// The subdirectory of a node's directory that receives the files of the system description.
pub const SYSTEM_DIRECTORY: &str = "system";

/// Timeout for flushing a machine's whole page cache, including the uploaded programs.
const SYNC_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);

/// The serializable description of the testbed, stored in the nemesis journal for `labrys heal`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SshTestbedConfig {
    /// The machines.
    pub inventory: Inventory,
    /// The nodes, in the order of the machines.
    pub nodes: Vec<TestbedNode>,
}

impl SshTestbedConfig {
    /// Describes a run on all machines of `inventory`. `run` names its directory there.
    pub fn new(inventory: Inventory, run: &str) -> Result<SshTestbedConfig> {
        let runs = inventory.directory().join("runs").join(run);
        let nodes = inventory.machines.iter().map(|machine| {
            Ok(TestbedNode {
                name: machine.name.clone(),
                address: machine.ip_address()?,
                directory: runs.join(&machine.name),
            })
        });
        let nodes = all(nodes).map_err(|error| Unavailable {
            obstacle: Obstacle::Unready,
            message: error.to_string(),
        })?;
        Ok(SshTestbedConfig { inventory, nodes })
    }

    fn for_journal(&self) -> serde_json::Value {
        serde_json::json!({ "ssh": self, "signature": self.sign() })
    }
}

/// What a run asks of remote machines.
pub struct SshRequest {
    /// The machines.
    pub config: SshTestbedConfig,
    /// The tag of the run's faults.
    pub run_tag: RunTag,
    /// What each machine must have, in their order.
    pub needs: Vec<Needs>,
    /// The files to upload.
    pub upload: Upload,
}

/// A machine whose agent has answered.
struct Remote {
    agent: AgentConnection,
    transport: Arc<SshTransport>,
    needs: Needs,
    examination: Examination,
}

impl Remote {
    fn ask<T: DeserializeOwned>(&self, work: PreflightWork) -> Result<T, labrys_host::HostError> {
        self.agent.ask("examine the machine", Work::Preflight(work))
    }

    /// Returns a warning if the node's container has lost the address at which clients seek it.
    fn change_of_address(&self) -> Option<String> {
        let address = self.agent.address();
        self.examination.container_addresses.get(&address)?;
        let now: SharedNetwork = self.ask(PreflightWork::Network { port: 0 }).ok()?;
        let new = now.addresses.first().filter(|_| !now.addresses.contains(&address))?;
        Some(format!(
            "{} was restarted with the address {new}, but the clients use {address}. Give the \
             container a fixed address, or publish its port",
            self.agent.name()
        ))
    }

    /// Shuts down the agent and everything that it has started.
    fn finish(&self, remove: bool) -> Result<()> {
        let response = self.agent.call(Work::ShutDown { remove });
        self.agent.close();
        match response? {
            Response::CleanedUp(report) if report.left.is_empty() => Ok(()),
            Response::CleanedUp(report) => bail!("{}", report.left.join("; ")),
            other => bail!("unexpected response from the agent: {other:?}"),
        }
    }
}

impl SshRequest {
    /// Starts an agent on each machine, and performs the preflight. Returns the machines that have
    /// answered.
    fn connect(&self, files: Option<&LocalFiles>) -> Result<(Vec<Remote>, HostChecks)> {
        let SshTestbedConfig { inventory, nodes } = &self.config;
        let programs = Arc::new(programs::programs(inventory, self.upload.program.as_deref())?);
        if let Some(files) = files {
            Journal::open(&files.journal, &self.run_tag, &self.config.for_journal())?;
            nodes.iter().try_for_each(|node| files.mark_unfetched(&node.name))?;
        }
        let connected = in_parallel(
            inventory.machines.iter().zip(nodes).zip(&self.needs),
            |((machine, node), needs)| {
                let transport = SshTransport::new(
                    inventory,
                    machine,
                    &programs,
                    agent_arguments("attach", &node.directory),
                );
                let agent = AgentConnection::open(
                    self.setup(machine, node),
                    Box::new(Arc::clone(&transport)),
                );
                if let Some(files) = files
                    && !transport.has_started()
                {
                    files.mark_fetched(&node.name);
                }
                agent.map(|agent| Remote {
                    agent,
                    transport,
                    needs: needs.clone(),
                    examination: Examination::default(),
                })
            },
        );
        Ok(preflight::perform(nodes, inventory.directory(), connected))
    }

    fn setup(&self, machine: &Machine, node: &TestbedNode) -> AgentSetup {
        let inventory = &self.config.inventory;
        AgentSetup {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            run_tag: self.run_tag.clone(),
            node: node.name.clone(),
            addresses: self
                .config
                .nodes
                .iter()
                .map(|node| (node.name.clone(), node.address))
                .insert_all(),
            directory: node.directory.clone(),
            silence_ms: HEARTBEAT_TIMEOUT_MS,
            real_clock: inventory.real_clock,
            process: inventory.process.as_ref().map(|process| process.of_node(&node.name)),
            shares_host: inventory.shares_host(machine),
        }
    }

    /// Performs only the preflight. It leaves nothing on the machines but the programs.
    pub fn examine(&self) -> Result<Diagnosis> {
        let (remotes, checks) = self.connect(None)?;
        let finished: Result<()> =
            in_parallel(&remotes, |remote| remote.finish(true)).into_iter().collect();
        let diagnosis = checks.into_diagnosis();
        if diagnosis.can_run_tests() {
            finished?;
        }
        Ok(diagnosis)
    }
}

/// Remote machines reached by ssh, each with an agent.
pub struct SshTestbed {
    config: SshTestbedConfig,
    remotes: Vec<Remote>,
    files: LocalFiles,
}

/// The paths of programs on one machine.
#[derive(Clone, Debug)]
pub struct RemotePrograms {
    /// Labrys.
    pub labrys: PathBuf,
    /// The nodes' program, if it was uploaded.
    pub uploaded: Option<PathBuf>,
    /// The paths of [`Needs::programs`].
    pub installed: BTreeMap<String, PathBuf>,
    /// The directories that were uploaded with them.
    pub directories: Vec<Installed>,
}

impl SshTestbed {
    /// Connects to the machines in parallel, performs the preflight, and uploads the files.
    ///
    /// # Errors
    /// [`Unavailable`] if waiting may help. The machines that have answered are cleaned up.
    pub fn build(request: SshRequest, files: LocalFiles) -> Result<SshTestbed> {
        let (remotes, checks) = request.connect(Some(&files))?;
        let send = |Remote { agent, .. }: &Remote| {
            let sent =
                request.upload.send_files(agent, &agent.setup().directory.join(SYSTEM_DIRECTORY));
            sent.map_err(|error| {
                Unavailable { obstacle: Obstacle::Unready, message: error.to_string() }.into()
            })
        };
        let prepared: Result<()> =
            checks.into_result().and_then(|()| in_parallel(&remotes, send).into_iter().collect());
        if prepared.is_err() {
            in_parallel(&remotes, |remote| match remote.finish(true) {
                Ok(()) => files.mark_fetched(remote.agent.name()),
                Err(error) => tracing::warn!("{error:#}"),
            });
        }
        prepared.map(|()| SshTestbed { config: request.config, remotes, files })
    }
}

impl Testbed for SshTestbed {
    fn nodes(&self) -> Vec<(Arc<dyn Host>, PathBuf)> {
        let directories = self.config.nodes.iter().map(|node| node.directory.clone());
        self.hosts().into_iter().zip(directories).collect()
    }

    fn injectors(&self) -> Injectors<'_> {
        Injectors::Agents(self)
    }

    fn uploaded_programs(&self) -> Vec<RemotePrograms> {
        let of_remote = |remote: &Remote| {
            let mut uploaded = remote
                .transport
                .programs()
                .map(|program| program.on(self.config.inventory.directory()));
            RemotePrograms {
                labrys: uploaded.next().expect("it runs there"),
                uploaded: uploaded.next(),
                installed: remote.examination.programs.clone(),
                directories: remote.needs.installed.clone(),
            }
        };
        self.remotes.iter().map(of_remote).collect()
    }

    fn tear_down(&self, was_valid: bool) -> Vec<String> {
        let with_data = !was_valid;
        let finish = |remote: &Remote| {
            let name = remote.agent.name();
            let downloaded =
                self.files.download(&remote.agent, &remote.agent.setup().directory, with_data);
            match remote.finish(downloaded.is_ok()).and(downloaded) {
                Ok(warning) => {
                    self.files.mark_fetched(name);
                    warning
                }
                Err(error) => Some(format!(
                    "{name} is not clean yet ({error:#}). A series tries again; otherwise use \
                     `labrys heal`"
                )),
            }
        };
        let moved = in_parallel(&self.remotes, Remote::change_of_address);
        moved.into_iter().chain(in_parallel(&self.remotes, finish)).flatten().collect()
    }
}

impl Machines for SshTestbed {
    fn hosts(&self) -> Vec<Arc<dyn Host>> {
        self.remotes.iter().map(|remote| Arc::new(remote.agent.clone()) as Arc<dyn Host>).collect()
    }

    fn agents(&self, run_tag: &RunTag) -> Result<Box<dyn FaultLink>> {
        let agents = Agents::new(
            self.remotes.iter().map(|remote| remote.agent.clone()),
            run_tag,
            &self.files.journal,
            &self.config.for_journal(),
        )?;
        Ok(Box::new(agents))
    }

    fn networks(&self, ports: &[Option<u16>]) -> Result<Vec<SharedNetwork>> {
        let greetings = || self.remotes.iter().filter_map(|remote| remote.transport.greeting());
        let found = in_parallel(self.remotes.iter().zip(ports), |(remote, port)| {
            if let (Some(process), Some(port)) = (&remote.agent.setup().process, *port) {
                ensure!(
                    !remote.ask::<bool>(PreflightWork::IsBypassed { port })?,
                    "{}: `{}` names a process that does not serve port {port}. Change \
                         `process` in hosts.toml",
                    remote.agent.name(),
                    process.pid
                );
            }
            let mut network: SharedNetwork =
                remote.ask(PreflightWork::Network { port: port.unwrap_or(0) })?;
            network.firewall = remote.examination.firewall;
            network
                .tcp_ports
                .retain(|port| greetings().all(|greeting| greeting.ssh_port != Some(*port)));
            network
                .clients
                .extend(remote.transport.greeting().and_then(|greeting| greeting.client));
            let address = remote.agent.address();
            if network.is_container {
                // Through a published port, clients may keep their own address.
                let source = source_for(address).filter(|source| !source.is_loopback());
                network.clients.extend(source.filter(|_| tunnel::may_end_on(address).is_none()));
                return Ok(network);
            }
            if tunnel::may_end_on(address) == Some(true) {
                network.clients.insert(address);
            }
            // A client may be redirected to any address of the node, and then comes from
            // another address too.
            let direct = network
                .addresses
                .iter()
                .chain([&address])
                .filter(|address| tunnel::may_end_on(**address).is_none());
            let sources = direct.copied().filter_map(source_for);
            network.clients.extend(sources.filter(|source| !network.addresses.contains(source)));
            Ok(network)
        });
        found.into_iter().collect()
    }

    fn sync(&self) -> Result<()> {
        let sync =
            |remote: &Remote| Ok(remote.agent.run_within(SYNC_TIMEOUT, "sync", &[]).map(drop)?);
        in_parallel(&self.remotes, sync).into_iter().collect()
    }

    fn outages(&self) -> Outages {
        let agents: Vec<_> = self.remotes.iter().map(|remote| remote.agent.clone()).collect();
        Box::new(move || {
            let mut outages = broken_tunnels();
            outages.retain(|outage| !agents.iter().any(|agent| agent.was_rebooted_at(outage)));
            outages.extend(agents.iter().flat_map(AgentConnection::outages));
            outages
        })
    }

    fn settle(&self) {
        in_parallel(&self.remotes, |remote| drop(remote.agent.daemon()));
    }

    fn vanished(&self) -> Result<Option<Vec<&str>>> {
        let mut nodes = Vec::new();
        for Remote { agent, .. } in &self.remotes {
            if !lines_of::<ProcessIdentity>(agent, &agent.setup().directory.join(VANISHED))?
                .is_empty()
            {
                nodes.push(agent.name());
            }
        }
        Ok(self.config.inventory.process.is_some().then_some(nodes))
    }
}

/// Returns the `labrys` arguments for an agent subcommand.
fn agent_arguments(verb: &str, directory: &Path) -> Vec<String> {
    ["agent", verb, "--directory", &directory.to_string_lossy()].map(str::to_owned).to_vec()
}

/// Returns all values, or one error that lists every failure.
pub(super) fn all<T>(results: impl IntoIterator<Item = Result<T, String>>) -> Result<Vec<T>> {
    let (done, problems): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
    if !problems.is_empty() {
        bail!(problems.into_iter().filter_map(Result::err).collect::<Vec<_>>().join("\n"));
    }
    Ok(done.into_iter().flatten().collect())
}
