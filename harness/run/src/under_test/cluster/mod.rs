//! [`Cluster`]: a system running on the nodes of a testbed.
//!
//! Each node is polled by its own task ([`Watcher`]), so a paused or partitioned node does not
//! delay the others. The logs are read at the end for whatever polling missed.

mod attached_output;
mod clients;
mod commands;
mod data_files;
mod driven;
mod echo;
mod executions;
mod health;
mod images;
mod leaders;
mod leads;
mod localhost;
mod log_files;
mod logs;
mod replicas;
mod steps;
mod traffic;
mod unlisted_logs;
mod usage;
mod working_directory;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, anyhow};
use labrys_catalog::clients::{ClusterSettings, Endpoints};
use labrys_catalog::description::{Member, Variables, all_options};
use labrys_catalog::system::System;
use labrys_checker::observer::Observation;
use labrys_config::UserCommands;
use labrys_faults::types::{Fault, Group, Scheduled};
use labrys_host::{DaemonSpec, Host};
use labrys_nemesis::daemon_hit_at_message;
use labrys_testbed::image::LAUNCH_FAILED;
use labrys_workloads::ClientFactory;

use super::fresh_keys::FreshKeys;
use super::node::{daemon_spec, data_directory, extra_arguments, variables_of, version_links};
use super::watcher::Watcher;
use super::{NodeProcess, Processes};
use clients::clients_of;

pub(crate) use self::clients::python_directory;
pub(super) use commands::CommandLine;
pub use executions::{
    CommandDirectory, Executed, Execution, HISTORIES_VARIABLE, MAX_HISTORY_BYTES,
};
pub(crate) use health::CHECK_TIMEOUT;
pub use health::{ClusterSignals, Readiness};
pub(crate) use logs::LogScans;
pub use traffic::Replies;

/// A system running on the nodes of a testbed. Nodes are identified by index: 0 is `n1`.
///
/// An unexpected exit of a node is treated as a bug in the system, unless the exit code or signal
/// indicates that the environment is to blame.
pub struct Cluster {
    pub(crate) system: System,
    pub(super) processes: Arc<Processes>,
    /// The role and group of each node.
    pub(super) members: Vec<Member>,
    variables: Vec<Variables>,
    /// The nodes that serve clients.
    endpoints: Endpoints,
    pub(super) settings: ClusterSettings,
    addresses: Vec<String>,
    clients: Arc<dyn ClientFactory>,
    /// Whether the cluster was already running (`--attach`), so that Labrys neither starts nor
    /// stops it.
    pub(super) is_attached: bool,
    watcher: Mutex<Option<Watcher>>,
    leads: OnceLock<Arc<leads::Leads>>,
    /// The step of the set-up that is in progress, and when it began.
    step: Mutex<Option<(String, Instant)>>,
    log_files: Arc<Mutex<Vec<log_files::LogFile>>>,
    unlisted_logs: Arc<Mutex<Vec<unlisted_logs::UnlistedLogs>>>,
    /// The lines that programs have passed to commands, and that a node may thus have stored.
    sent_lines: Mutex<BTreeSet<String>>,
    attached_output: Mutex<Vec<attached_output::AttachedOutput>>,
    /// How much of each node's output is known to exist.
    log_lengths: Mutex<BTreeMap<usize, u64>>,
    /// For each node with a restart policy, how often it had exited when it was last found running.
    exits_when_up: Mutex<BTreeMap<usize, usize>>,
    has_been_observed: std::sync::atomic::AtomicBool,
    /// Since when only the leaders have served clients, during the start.
    only_leaders_since: Mutex<Option<Instant>>,
    /// Observations already reported, so that each appears once.
    reported: Mutex<BTreeSet<Observation>>,
}

impl Cluster {
    /// Returns the log of the I/O points that the named node has reached, oldest first. Blocks.
    pub fn io_points(&self, name: &str) -> Vec<String> {
        let node = self.node_names().iter().position(|other| other == name);
        node.map(|node| self.processes.io_points(node)).unwrap_or_default()
    }

    /// Returns on how many nodes the fault at an I/O point has hit a process. Blocks.
    pub fn nodes_hit(&self, planned: &Scheduled) -> usize {
        let fault_id = planned.id;
        if let Fault::Message { .. } = planned.fault {
            return usize::from(daemon_hit_at_message(fault_id).is_some());
        }
        // An error ends the wait for the fault.
        let has_hit = |node| {
            self.processes
                .disk_errors(node)
                .map(|errors| errors.iter().any(|error| error.fault_id == fault_id))
        };
        (0..self.members.len()).filter(|node| has_hit(*node).unwrap_or(true)).count()
    }

    /// Creates a cluster on `hosts`, each given with its node's directory. Starts nothing.
    pub fn new(
        system: &System,
        hosts: Vec<(Arc<dyn Host>, PathBuf)>,
        settings: &ClusterSettings,
    ) -> Result<Cluster> {
        let description = &system.description;
        let refused = |detail: String| anyhow!("{}: {detail}", system.name);
        let options = all_options(description, &settings.options).map_err(refused)?;
        let mut members = description.members(hosts.len());
        let founders = hosts.len() - settings.spare_nodes;
        members.iter_mut().skip(founders).for_each(|spare| spare.serves_clients = false);
        if members.len() != hosts.len() {
            return Err(refused(format!(
                "its roles have {} nodes, not {}. Remove --nodes",
                members.len(),
                hosts.len()
            )));
        }
        let variables = variables_of(system, &members, &hosts, settings, &options);
        let addresses: Vec<String> = hosts
            .iter()
            .enumerate()
            .map(|(node, (host, _))| {
                SocketAddr::new(host.address(), settings.port(node, &members[node].description))
                    .to_string()
            })
            .collect();
        let place = |(node, (host, directory)): (usize, (Arc<dyn Host>, PathBuf))| {
            let variables = &variables[node];
            let role = &members[node].description;
            let extra = extra_arguments(system, role, settings, &options, variables);
            let spec = daemon_spec(system, &members[node], settings, &directory, variables, &extra)
                .map_err(refused)?;
            let spec = DaemonSpec { is_absent: node >= founders, ..spec };
            let data_directory = data_directory(&directory, settings);
            Ok(NodeProcess { host, data_directory, directory, spec, restart: role.restart })
        };
        let places: Result<Vec<NodeProcess>> = hosts.into_iter().enumerate().map(place).collect();
        let seed = settings.running.as_ref().map_or(settings.seed, |running| running.seed);
        let consistency = settings.consistency.clone();
        let serving = (0..members.len()).filter(|node| members[*node].serves_clients);
        let (served_at, served_with) =
            serving.map(|node| (addresses[node].clone(), variables[node].clone())).unzip();
        let endpoints =
            Endpoints { addresses: served_at, options, consistency, variables: served_with, seed };
        let clients = clients_of(system, &endpoints, settings)?;
        let clients = FreshKeys::over(clients, settings);
        let mut exits = description.exits.clone();
        if let Some(protocol) = &system.protocol {
            protocol.restrict_exits(&mut exits);
        }
        if !description.images().is_empty() {
            exits
                .environment
                .entry(LAUNCH_FAILED.to_string())
                .or_insert("it could not enter its image".to_owned());
        }
        let places = places?;
        let mut system = system.clone();
        let names = places.iter().map(|place| place.host.name().to_owned());
        system.description.logs.variables = names.zip(variables.clone()).collect();
        Ok(Cluster {
            processes: Arc::new(Processes {
                nodes: places,
                are_local: settings.remote_programs.is_empty() && settings.running.is_none(),
                exits,
                logs: system.description.logs.clone(),
                memory_errors: super::processes::MemoryErrors::default(),
                set_up_at: OnceLock::new(),
                torn_down_at: OnceLock::new(),
                intents: super::processes::Intents::default(),
                long_logs: super::processes::LongLogs::new(&system, members.len()),
            }),
            system,
            members,
            variables,
            endpoints,
            settings: settings.clone(),
            addresses,
            clients,
            is_attached: settings.running.is_some(),
            watcher: Mutex::default(),
            leads: OnceLock::new(),
            step: Mutex::default(),
            log_files: Arc::default(),
            unlisted_logs: Arc::default(),
            sent_lines: Mutex::default(),
            attached_output: Mutex::default(),
            log_lengths: Mutex::default(),
            exits_when_up: Mutex::default(),
            has_been_observed: false.into(),
            only_leaders_since: Mutex::default(),
            reported: Mutex::default(),
        })
    }

    /// Returns the client factory.
    pub fn clients(&self) -> Arc<dyn ClientFactory> {
        Arc::clone(&self.clients)
    }

    fn name(&self, node: usize) -> String {
        self.processes.nodes[node].host.name().to_owned()
    }

    /// Returns the node names, in order.
    pub fn node_names(&self) -> Vec<String> {
        self.processes.nodes.iter().map(|place| place.host.name().to_owned()).collect()
    }

    /// Returns the name and the address of each node that serves clients. Clients identify a node
    /// by its index in this list.
    pub fn client_nodes(&self) -> Vec<(String, String)> {
        let nodes = self.node_names().into_iter().zip(self.addresses.clone()).zip(&self.members);
        nodes.filter(|(_, member)| member.serves_clients).map(|(node, _)| node).collect()
    }

    /// Returns the replication groups; nothing for a system without roles.
    pub fn groups(&self) -> Vec<Group> {
        self.system.groups(&self.node_names())
    }

    /// Adds the user's `commands` to the `spec` of a node, with its variables.
    pub(crate) fn with_commands(
        &self,
        node: usize,
        mut spec: DaemonSpec,
        commands: &UserCommands,
    ) -> DaemonSpec {
        let known = spec.commands.get_or_insert_default();
        for (name, command) in &commands.0 {
            let command = command.expanded(|line| self.variables[node].fill_line(line));
            known.by_name.insert(name.clone(), command);
        }
        known.prefix(&self.line(node, &[]).with_programs());
        spec
    }

    /// Returns how the node's daemon is started. The nemesis uses this for restarts.
    pub fn daemon_spec(&self, node: usize) -> DaemonSpec {
        self.processes.spec(node)
    }

    pub(crate) fn data_directory(&self, node: usize) -> &std::path::Path {
        &self.processes.nodes[node].data_directory
    }

    /// Returns the node's client address, such as `10.0.0.1:7000`.
    pub fn client_address(&self, node: usize) -> String {
        self.addresses[node].clone()
    }

    /// Prepares `node` for its first start: creates its directories and files, and runs the
    /// `prepare` commands.
    pub async fn set_up(&self, node: usize) -> Result<()> {
        let description = &self.members[node].description;
        let variables = &self.variables[node];
        let files: Vec<(String, String)> = description
            .files
            .iter()
            .map(|(name, text)| (variables.fill(name), variables.fill(text)))
            .collect();
        let prepare = description.prepare.iter().map(|line| self.preparing_line(node, line));
        let lines: Vec<CommandLine> = prepare.collect();
        let directory = &self.processes.nodes[node].directory;
        let links = version_links(&self.system, &self.members[node], directory, &self.settings);
        let image = self.image_node(node);
        self.link_own_files(node).await?;
        self.blocking(move |processes| {
            let NodeProcess { host, spec, data_directory, .. } = &processes.nodes[node];
            // Keep existing data: the node may have been started before.
            let make = "[ -e \"$1\" ] || mkdir -p -- \"$1\"";
            host.run("sh", &["-c", make, "sh", &data_directory.to_string_lossy()])?;
            for (name, text) in files {
                host.write_file(&spec.working_directory().join(name), text.as_bytes())?;
            }
            image.map_or(Ok(()), |image| image.install(&processes.nodes[node]))?;
            for (link, target) in links {
                let make = "mkdir -p -- \"${2%/*}\" && ln -sfn -- \"$1\" \"$2\"";
                host.run(
                    "sh",
                    &["-c", make, "sh", &target.to_string_lossy(), &link.to_string_lossy()],
                )?;
            }
            Ok(())
        })
        .await?;
        self.run_all(node, lines, commands::PREPARE_TIMEOUT).await?;
        let reboots = self.settings.reboots;
        self.blocking(move |processes| {
            let NodeProcess { host, data_directory, spec, .. } = &processes.nodes[node];
            // Sync, so that the installation survives a power cut as it would in production.
            if spec.disk_file.is_some() || reboots {
                host.run_within(
                    commands::PREPARE_TIMEOUT,
                    "sync",
                    &["-f", &data_directory.to_string_lossy()],
                )?;
            }
            Ok(())
        })
        .await?;
        self.hand_over_disk(node).await
    }

    /// Runs the `form-cluster` commands on the first node. Each may take as long as `within`.
    pub async fn form(&self, within: Duration) -> Result<()> {
        let form = &self.system.description.form_cluster;
        let lines: Vec<CommandLine> = form.iter().map(|line| self.line(0, line)).collect();
        let began = Instant::now();
        let result = self.run_all(0, lines, within).await;
        result.map_err(|error| {
            let fix = ". If `form-cluster` needs longer, raise --recovery-timeout";
            if began.elapsed() < within { error } else { anyhow!("{error:#}{fix}") }
        })
    }

    /// Starts the daemon on `node`, without waiting until it is ready.
    pub async fn start(&self, node: usize) -> Result<()> {
        self.skip_unlisted_logs(node).await?;
        self.blocking(move |processes| processes.start(node)).await
    }

    /// Kills the daemon, if it is running, and waits until it is gone.
    pub async fn kill(&self, node: usize) -> Result<()> {
        self.blocking(move |processes| processes.kill(node)).await
    }

    /// Notes that all nodes are about to be stopped for good.
    pub(crate) fn begin_teardown(&self) {
        self.processes.torn_down_at.get_or_init(SystemTime::now);
    }

    /// Stops the daemon, if it is running: gracefully, or by force after a timeout.
    pub async fn tear_down(&self, node: usize) -> Result<()> {
        self.blocking(move |processes| processes.tear_down(node)).await
    }

    /// Runs `work` on a blocking thread.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Processes) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let processes = Arc::clone(&self.processes);
        // Boxed, so that tokio's task is compiled once for each `T`, not for each caller.
        let work: Box<dyn FnOnce() -> Result<T> + Send> = Box::new(move || work(&processes));
        tokio::task::spawn_blocking(work).await?
    }
}
