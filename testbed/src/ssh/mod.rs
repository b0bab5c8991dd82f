//! [`SshTestbed`]: nodes that are machines reached by ssh, each with an agent.
//!
//! - [`Inventory`]: the machines, as `hosts.toml` lists them.
//! - `command`: what ssh is told, and what it says when it fails, in words that help; `programs`: what is sent to a machine;
//!   `transport`: the channel to an agent.
//! - [`heal_machines`]: what `labrys heal` does; [`examine_machines`]: what `labrys doctor --hosts` does.
//!
//! One connection per machine. On the machine everything is in one directory: `bin/` with the programs, by checksum, which stay
//! for the next run, and `runs/RUN/NODE/`, which goes when the run has ended and its logs are here. The page for users is
//! `docs/ssh.md`.

mod checkup;
mod command;
mod inventory;
mod programs;
mod sent;
mod signature;
mod transport;

use std::collections::BTreeMap;
use std::io::Read;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use labrys_nemesis::{Host, HostError, RunTag};
use serde::{Deserialize, Serialize};

use super::disks::DATA_DIRECTORIES;
use super::{RunningProcess, TestbedNode};
use crate::agent::protocol::{AgentSetup, Answer, Ending, MAXIMUM_LINE_BYTES, Work};
use crate::agent::{AgentConnection, Agents, Channel, ConnectionWatch, OPENS_WITHIN, SILENCE_MS, Transport};
use inventory::is_plain;
use programs::Program;
use sent::SentFile;
use transport::SshTransport;

pub use checkup::examine_machines;
pub use inventory::{Inventory, Login, Machine};
pub use sent::Sent;

/// In a node's directory: the files of the description's directory.
pub const SYSTEM_DIRECTORY: &str = "system";

/// How long the healing of a machine may take, without a word from it: an agent may wait for the harness it had a moment ago, for what
/// has begun, and for faults that are hard to undo; then it is killed, and all that is done once more without it.
const HEALS_WITHIN: Duration = Duration::from_secs(240);

/// A testbed as data: what is in the nemesis's journal, and what `labrys heal` needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SshTestbedConfig {
    /// The machines.
    pub inventory: Inventory,
    /// The nodes, in the order of the machines.
    pub nodes: Vec<TestbedNode>,
}

/// Machines that are reached by ssh, with an agent on each.
pub struct SshTestbed {
    /// The testbed as data.
    pub config: SshTestbedConfig,
    hosts: Vec<AgentConnection>,
    /// Where this very program is on the machines.
    pub labrys: PathBuf,
    /// Where the program that was sent is on the machines, if there is one.
    pub program: Option<PathBuf>,
}

impl SshTestbed {
    /// Connects to the first `count` machines, all at once, sends them this very program and what nodes need, and starts an agent on each.
    /// `run` is the name of the run's directory on the machines; `process` says how the nodes' processes are found that run already. If one cannot be used,
    /// nothing of the run stays on the others.
    pub fn build(
        inventory: &Inventory,
        count: usize,
        run: &str,
        run_tag: &RunTag,
        needed: Sent<'_>,
        process: Option<&RunningProcess>,
    ) -> Result<SshTestbed> {
        let files = needed.directory.map(sent::files_below).transpose()?.unwrap_or_default();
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
        if let Some(path) = needed.program {
            programs.push(read(&path.file_name().unwrap_or_default().to_string_lossy(), path)?);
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
                silence_ms: SILENCE_MS,
                real_clock: inventory.real_clock,
                process: process.cloned(),
            };
            let connection = AgentConnection::open(setup, Box::new(transport));
            connection.map_err(|error| error.to_string())
        };
        let connected = at_once(inventory.machines.iter().zip(&nodes), connect);
        let mut problems: Vec<String> =
            connected.iter().filter_map(|host| host.as_ref().err().cloned()).collect();
        let hosts: Vec<AgentConnection> = connected.into_iter().flatten().collect();
        if problems.is_empty() {
            let send = |(host, node): (&AgentConnection, &TestbedNode)| {
                let sent = send_files(host, &node.directory.join(SYSTEM_DIRECTORY), &files);
                sent.map_err(|error| error.to_string())
            };
            problems.extend(at_once(hosts.iter().zip(&nodes), send).into_iter().filter_map(Result::err));
        }
        if !problems.is_empty() {
            problems.extend(end_agents(&hosts, true));
            bail!(problems.join("\n"));
        }
        Ok(SshTestbed { config: SshTestbedConfig { inventory, nodes }, hosts, labrys, program })
    }

    /// Sees that the nodes' processes are found, where it is known how: a fault without a process would have no effect.
    pub(super) fn find_processes(&self) -> Result<()> {
        let Some(process) = &self.config.inventory.process else { return Ok(()) };
        let find = |host: &AgentConnection| match host.daemon() {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err(format!(
                "{}: `{}` prints no number of a running process. Change `process` in hosts.toml",
                host.name(),
                process.pid
            )),
            Err(error) => Err(error.to_string()),
        };
        all(at_once(&self.hosts, find)).map(drop)
    }

    /// Its hosts, in the order of the machines.
    pub fn hosts(&self) -> Vec<Arc<dyn Host>> {
        self.hosts.iter().map(|host| Arc::new(host.clone()) as Arc<dyn Host>).collect()
    }

    /// The agents as one nemesis, with its journal at `journal`.
    pub fn agents(&self, run_tag: &RunTag, journal: &Path) -> Result<Agents, labrys_nemesis::JournalError> {
        let testbed = serde_json::json!({ "ssh": self.config, "signature": self.config.sign() });
        Agents::new(self.hosts.iter().cloned(), run_tag, journal, &testbed)
    }

    /// Copies what the nodes have written to `to/NODE/`, their data only if `with_data`; in words what could not be copied.
    pub fn collect(&self, to: &Path, with_data: bool) -> Vec<String> {
        let collect = |(host, node): (&AgentConnection, &TestbedNode)| {
            let failed = |error| format!("the files of {}: {error}", node.name);
            let files = host.list_files(&node.directory).map_err(failed)?;
            let is_data = |file: &Path| DATA_DIRECTORIES.iter().any(|directory| file.starts_with(directory));
            let is_sent = |file: &Path| file.starts_with(SYSTEM_DIRECTORY);
            let wanted = files.keys().filter(|file| !is_sent(file) && (with_data || !is_data(file)));
            wanted.into_iter().try_for_each(|file| {
                // A machine names files of its own, and of nobody else.
                if !file.components().all(|part| matches!(part, std::path::Component::Normal(_))) {
                    return Err(format!(
                        "the files of {}: {} is none below its directory",
                        node.name,
                        file.display()
                    ));
                }
                let copied = host.download(&node.directory.join(file), &to.join(&node.name).join(file));
                copied.map(drop).map_err(failed)
            })
        };
        at_once(self.hosts.iter().zip(&self.config.nodes), collect)
            .into_iter()
            .filter_map(Result::err)
            .collect()
    }

    /// Ends the agents, which end whatever they have started, and removes the nodes' directories if `remove`; in words what went
    /// wrong.
    pub fn finish(&self, remove: bool) -> Vec<String> {
        end_agents(&self.hosts, remove)
    }
}

fn end_agents(hosts: &[AgentConnection], remove: bool) -> Vec<String> {
    let end = |host: &AgentConnection| {
        let answer = host.call(Work::Finish { remove });
        host.close();
        let name = host.name();
        match answer {
            Ok(Answer::Finished(Ending { left, .. })) if left.is_empty() => Ok(()),
            Ok(Answer::Finished(Ending { left, .. })) => {
                Err(format!("{name} is not clean: {}", left.join("; ")))
            }
            Ok(other) => Err(format!("the agent of {name} answered {other:?}")),
            Err(error) => Err(format!("the agent of {name}: {error}")),
        }
    };
    at_once(hosts, end).into_iter().filter_map(Result::err).collect()
}

fn send_files(host: &AgentConnection, directory: &Path, files: &[SentFile]) -> Result<(), HostError> {
    for file in files {
        let path = directory.join(&file.path);
        host.write_file(&path, &file.content)?;
        if file.is_executable {
            host.run("chmod", &["755", "--", &path.to_string_lossy()])?;
        }
    }
    Ok(())
}

/// A run directory may come from somebody else: what its journal says of machines is looked at as a file of the user's is.
fn refuse_foreign(config: &SshTestbedConfig) -> Result<(), String> {
    config.inventory.check()?;
    let ours = config.inventory.directory();
    let is_ours = |directory: &Path| {
        let below = directory.strip_prefix(ours).map(|rest| rest.to_string_lossy().into_owned());
        below.is_ok_and(|rest| !rest.split('/').any(|part| part == "..") && is_plain(&rest))
    };
    match config.nodes.iter().find(|node| !is_ours(&node.directory)) {
        Some(node) => Err(format!(
            "the journal says that {} has its directory at {}, which is not below {}: only Labrys writes journals",
            node.name,
            node.directory.display(),
            ours.display()
        )),
        None => Ok(()),
    }
}

/// Of this program, for the agent of a directory.
fn agent_arguments(verb: &str, directory: &Path) -> Vec<String> {
    ["agent", verb, "--directory", &directory.to_string_lossy()].map(str::to_owned).to_vec()
}

/// Heals all machines of a run from what its journal says of them, all at once: what came of each, by node. With `force`, also if the run
/// is still under way.
pub fn heal_machines(
    config: &SshTestbedConfig,
    force: bool,
) -> std::io::Result<Vec<(String, Result<Ending, String>)>> {
    refuse_foreign(config).map_err(std::io::Error::other)?;
    let programs = Arc::new(vec![Program::read("labrys", Path::new("/proc/self/exe"))?]);
    let heal = |(machine, node): (&Machine, &TestbedNode)| {
        let mut arguments = agent_arguments("heal", &node.directory);
        arguments.extend(force.then(|| "--force".to_owned()));
        let transport = SshTransport::new(&config.inventory, machine, &programs, arguments);
        let connection_watch = ConnectionWatch::watched(OPENS_WITHIN).map_err(|error| error.to_string())?;
        let silent = |reason: String| {
            let silent_for = connection_watch.was_silent_for();
            silent_for.map_or(reason, |silent| {
                format!("{}: nothing was received for {} s", node.name, silent.as_secs())
            })
        };
        let Channel { reader, complaint, writer } =
            transport.open(&connection_watch).map_err(|no_channel| silent(no_channel.reason))?;
        connection_watch.allow(HEALS_WITHIN);
        let mut text = String::new();
        let read = reader.take(MAXIMUM_LINE_BYTES).read_to_string(&mut text);
        drop(writer);
        match serde_json::from_str(&text) {
            Ok(ending) => Ok(ending),
            Err(_) => Err(silent(read.err().map_or_else(complaint, |error| error.to_string()))),
        }
    };
    let healed = at_once(config.inventory.machines.iter().zip(&config.nodes), heal);
    Ok(config.nodes.iter().map(|node| node.name.clone()).zip(healed).collect())
}

/// Does `work` for each item, all at once; what came of it, in order.
fn at_once<I: Send, T: Send>(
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

/// All of them, or all that went wrong.
pub(super) fn all<T>(results: impl IntoIterator<Item = Result<T, String>>) -> Result<Vec<T>> {
    let (done, problems): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
    if !problems.is_empty() {
        bail!(problems.into_iter().filter_map(Result::err).collect::<Vec<_>>().join("\n"));
    }
    Ok(done.into_iter().flatten().collect())
}
