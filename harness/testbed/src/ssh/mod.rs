//! [`SshTestbed`]: nodes on remote machines, each with an agent and one ssh connection.
//!
//! [`Inventory`] lists the machines. [`heal_machines`] implements `labrys heal`, and [`examine_machines`] implements
//! `labrys doctor --hosts`.
//!
//! Each machine has one working directory. `bin/` caches uploaded programs by checksum across runs. `runs/RUN/NODE/` is
//! removed once the run has ended and its logs are downloaded. See `docs/ssh.md`.

mod command;
mod doctor;
mod inventory;
mod programs;
mod signature;
mod transport;
mod upload;

use std::collections::BTreeMap;
use std::io::Read;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use labrys_host::Host;
use labrys_nemesis::RunTag;
use serde::{Deserialize, Serialize};

use super::disks::DATA_DIRECTORIES;
use super::{RunningProcess, TestbedNode};
use crate::agent::protocol::{AgentSetup, CleanupReport, MAXIMUM_LINE_BYTES, Response, Work};
use crate::agent::{
    AgentConnection, Agents, CONNECT_TIMEOUT, Channel, HEARTBEAT_TIMEOUT_MS, Transport, Watchdog,
};
use inventory::is_shell_safe;
use programs::Program;
use transport::SshTransport;

pub use doctor::examine_machines;
pub use inventory::{Inventory, Login, Machine};
pub use upload::{Upload, UploadFile};

/// The subdirectory of a node's directory that receives the files of the system description.
pub const SYSTEM_DIRECTORY: &str = "system";

/// Idle timeout while a machine is healed. It is long because it covers two phases. First the agent is asked to exit, and may wait for
/// its harness to reconnect, for in-flight actions and for slow undos. If the agent takes too long, it is killed, and the cleanup is
/// then repeated from its journal.
const HEAL_TIMEOUT: Duration = Duration::from_secs(240);

/// The serializable description of the testbed, stored in the nemesis journal for `labrys heal`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SshTestbedConfig {
    /// The machines.
    pub inventory: Inventory,
    /// The nodes, in the order of the machines.
    pub nodes: Vec<TestbedNode>,
}

/// Remote machines reached by ssh, each with an agent.
pub struct SshTestbed {
    /// The serializable description.
    pub config: SshTestbedConfig,
    hosts: Vec<AgentConnection>,
    /// The path of the `labrys` executable on the machines.
    pub labrys: PathBuf,
    /// The path of the uploaded node program on the machines, if any.
    pub program: Option<PathBuf>,
}

impl SshTestbed {
    /// Connects to the first `count` machines in parallel, uploads this executable and `upload`, and starts an agent on
    /// each.
    ///
    /// `run` names the run's directory on the machines. `process` says how to find externally managed node processes.
    /// If any machine fails, the others are cleaned up.
    pub fn build(
        inventory: &Inventory,
        count: usize,
        run: &str,
        run_tag: &RunTag,
        upload: Upload<'_>,
        process: Option<&RunningProcess>,
    ) -> Result<SshTestbed> {
        let inventory = inventory.first(count);
        let runs = inventory.directory().join("runs").join(run);
        let nodes = inventory.machines.iter().map(|machine| {
            let directory = runs.join(&machine.name);
            Ok(TestbedNode { name: machine.name.clone(), address: machine.ip_address()?, directory })
        });
        let nodes = all(nodes)?;
        let read =
            |name: &str, path: &Path| Program::read(name, path).with_context(|| path.display().to_string());
        let mut programs = vec![read("labrys", Path::new("/proc/self/exe"))?];
        if let Some(path) = upload.program {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            // The name becomes part of a shell script on each machine.
            anyhow::ensure!(
                inventory::is_shell_safe(&name),
                "{}: to upload this program, give it a name of letters, digits and ._-+",
                path.display()
            );
            programs.push(read(&name, path)?);
        }
        let labrys = programs[0].on(inventory.directory());
        let program = programs.get(1).map(|program| program.on(inventory.directory()));
        let programs = Arc::new(programs);
        let addresses: BTreeMap<String, IpAddr> =
            nodes.iter().map(|node| (node.name.clone(), node.address)).collect();
        let connect = |(machine, node): (&Machine, &TestbedNode)| {
            let attach = agent_arguments("attach", &node.directory);
            let transport = SshTransport::new(&inventory, machine, &programs, attach);
            let setup = AgentSetup {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                run_tag: run_tag.clone(),
                node: node.name.clone(),
                addresses: addresses.clone(),
                directory: node.directory.clone(),
                silence_ms: HEARTBEAT_TIMEOUT_MS,
                real_clock: inventory.real_clock,
                process: process.cloned(),
            };
            AgentConnection::open(setup, Box::new(transport)).map_err(|error| error.to_string())
        };
        let connected = in_parallel(inventory.machines.iter().zip(&nodes), connect);
        let mut problems: Vec<String> =
            connected.iter().filter_map(|host| host.as_ref().err().cloned()).collect();
        let hosts: Vec<AgentConnection> = connected.into_iter().flatten().collect();
        if problems.is_empty() {
            let sent = in_parallel(&hosts, |host| {
                upload
                    .send_files(host, &host.setup().directory.join(SYSTEM_DIRECTORY))
                    .map_err(|error| error.to_string())
            });
            problems.extend(sent.into_iter().filter_map(Result::err));
        }
        if !problems.is_empty() {
            problems.extend(stop_agents(&hosts, true));
            bail!(problems.join("\n"));
        }
        Ok(SshTestbed { config: SshTestbedConfig { inventory, nodes }, hosts, labrys, program })
    }

    /// Checks that the `process` command finds every node's process. Faults would have no effect on a node whose process is not found.
    pub(super) fn find_processes(&self) -> Result<()> {
        let Some(process) = &self.config.inventory.process else { return Ok(()) };
        let find = |host: &AgentConnection| match host.daemon() {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err(format!(
                "{}: `{}` did not print the PID of a running process. Change `process` in hosts.toml",
                host.name(),
                process.pid
            )),
            Err(error) => Err(error.to_string()),
        };
        all(in_parallel(&self.hosts, find)).map(drop)
    }

    /// Returns the hosts, in inventory order.
    pub fn hosts(&self) -> Vec<Arc<dyn Host>> {
        self.hosts.iter().map(|host| Arc::new(host.clone()) as Arc<dyn Host>).collect()
    }

    /// Returns the agents as one nemesis that writes its journal to `journal`.
    pub fn agents(&self, run_tag: &RunTag, journal: &Path) -> Result<Agents, labrys_nemesis::JournalError> {
        let testbed = serde_json::json!({ "ssh": self.config, "signature": self.config.sign() });
        Agents::new(self.hosts.iter().cloned(), run_tag, journal, &testbed)
    }

    /// Downloads each node's files to `to/NODE/`, including its data only if `with_data`. Returns the error messages.
    pub fn collect(&self, to: &Path, with_data: bool) -> Vec<String> {
        let collect = |host: &AgentConnection| {
            download_files(host, &to.join(host.name()), with_data)
                .map_err(|error| format!("downloading the files of {}: {error}", host.name()))
        };
        in_parallel(&self.hosts, collect).into_iter().filter_map(Result::err).collect()
    }

    /// Shuts down the agents and everything they started, and deletes the nodes' directories if `remove`. Returns the
    /// error messages.
    pub fn finish(&self, remove: bool) -> Vec<String> {
        stop_agents(&self.hosts, remove)
    }
}

fn stop_agents(hosts: &[AgentConnection], remove: bool) -> Vec<String> {
    let end = |host: &AgentConnection| {
        let response = host.call(Work::ShutDown { remove });
        host.close();
        let name = host.name();
        match response {
            Ok(Response::CleanedUp(report)) if report.left.is_empty() => Ok(()),
            Ok(Response::CleanedUp(report)) => {
                Err(format!("{name} is not clean: {}", report.left.join("; ")))
            }
            Ok(other) => Err(format!("unexpected response from the agent of {name}: {other:?}")),
            Err(error) => Err(format!("the agent of {name}: {error}")),
        }
    };
    in_parallel(hosts, end).into_iter().filter_map(Result::err).collect()
}

/// Copies a node's files into `to`, except those that were uploaded.
fn download_files(host: &AgentConnection, to: &Path, with_data: bool) -> Result<()> {
    let directory = &host.setup().directory;
    for file in host.list_files(directory)?.keys() {
        let is_data = DATA_DIRECTORIES.iter().any(|data| file.starts_with(data));
        if file.starts_with(SYSTEM_DIRECTORY) || (is_data && !with_data) {
            continue;
        }
        // Reject path traversal from an untrusted machine.
        let is_inside = file.components().all(|part| matches!(part, std::path::Component::Normal(_)));
        anyhow::ensure!(is_inside, "{} is outside the node's directory", file.display());
        host.download(&directory.join(file), &to.join(file))?;
    }
    Ok(())
}

/// Validates the machines in a journal like user input, because a run directory may come from someone else.
fn validate_journal(config: &SshTestbedConfig) -> Result<(), String> {
    config.inventory.check()?;
    let ours = config.inventory.directory();
    let is_ours = |directory: &Path| {
        let below = directory.strip_prefix(ours).map(|rest| rest.to_string_lossy().into_owned());
        below.is_ok_and(|rest| !rest.split('/').any(|part| part == "..") && is_shell_safe(&rest))
    };
    match config.nodes.iter().find(|node| !is_ours(&node.directory)) {
        Some(node) => Err(format!(
            "invalid journal: the directory of {} is {}, which is outside {}",
            node.name,
            node.directory.display(),
            ours.display()
        )),
        None => Ok(()),
    }
}

/// Returns the `labrys` arguments for an agent subcommand.
fn agent_arguments(verb: &str, directory: &Path) -> Vec<String> {
    ["agent", verb, "--directory", &directory.to_string_lossy()].map(str::to_owned).to_vec()
}

/// Heals all machines of a run in parallel, and returns the result for each node. With `force`, also heals a run that
/// is still active.
pub fn heal_machines(
    config: &SshTestbedConfig,
    force: bool,
) -> std::io::Result<Vec<(String, Result<CleanupReport, String>)>> {
    validate_journal(config).map_err(std::io::Error::other)?;
    let programs = Arc::new(vec![Program::read("labrys", Path::new("/proc/self/exe"))?]);
    let heal = |(machine, node): (&Machine, &TestbedNode)| {
        let mut arguments = agent_arguments("heal", &node.directory);
        arguments.extend(force.then(|| "--force".to_owned()));
        let transport = SshTransport::new(&config.inventory, machine, &programs, arguments);
        let watchdog = Watchdog::start(CONNECT_TIMEOUT).map_err(|error| error.to_string())?;
        let silent = |reason: String| {
            let idle_for = watchdog.timed_out_after();
            idle_for.map_or(reason, |silent| {
                format!("{}: nothing was received for {} s", node.name, silent.as_secs())
            })
        };
        let Channel { reader, close_reason, writer } =
            transport.open(&watchdog).map_err(|connect_error| silent(connect_error.reason))?;
        watchdog.set_timeout(HEAL_TIMEOUT);
        let mut text = String::new();
        let read = reader.take(MAXIMUM_LINE_BYTES).read_to_string(&mut text);
        drop(writer);
        match serde_json::from_str(&text) {
            Ok(report) => Ok(report),
            Err(_) => Err(silent(read.err().map_or_else(close_reason, |error| error.to_string()))),
        }
    };
    let healed = in_parallel(config.inventory.machines.iter().zip(&config.nodes), heal);
    Ok(config.nodes.iter().map(|node| node.name.clone()).zip(healed).collect())
}

/// Runs `work` on each item in its own thread. Returns the results in order.
fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> Result<T, String> + Sync,
) -> Vec<Result<T, String>> {
    std::thread::scope(|threads| {
        let work = &work;
        let working: Vec<_> = items.into_iter().map(|item| threads.spawn(move || work(item))).collect();
        let panicked = |_| Err("a thread panicked".to_owned());
        working.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
    })
}

/// Returns all values, or one error that lists every failure.
pub(super) fn all<T>(results: impl IntoIterator<Item = Result<T, String>>) -> Result<Vec<T>> {
    let (done, problems): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
    if !problems.is_empty() {
        bail!(problems.into_iter().filter_map(Result::err).collect::<Vec<_>>().join("\n"));
    }
    Ok(done.into_iter().flatten().collect())
}
