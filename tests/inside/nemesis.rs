//! The fixture for fault tests: three nodes of the reference store, and a nemesis process.

use std::cell::RefCell;
use std::io::{BufReader, Read as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use labrys_catalog::clients::NodeClock;
use labrys_checker::observer::Observation;
use labrys_faults::types::{DiskKind, Effect, Fault, FaultReport, Nodes};
use labrys_host::{CommandLine, DaemonSpec, Host, NodeCommand, find_libfaketime};
use labrys_nemesis::{
    NemesisClient, Programs, ServeConfig, Timeouts, heal, hold_packets, ignore_terminal_signals,
    limit_cpu, read_journal, serve,
};
use labrys_run::under_test::{Cluster, set_up_and_start, wait_until_recovered};
use labrys_testbed::disks::Disk;
use labrys_testbed::namespaces::TestNamespaces;
use labrys_testbed::{NetnsTestbedConfig, hosts_from};
use serde::{Deserialize, Serialize};

use super::scenario::{Body, FLAG, Result, eventually, same};
use super::store::{cluster_on, runtime};

pub const BODIES: &[Body] = &[
    ("nemesis", serve_faults),
    ("harness_that_is_killed", harness_that_is_killed),
    ("packets", |_, arguments| Ok(hold_packets(path_argument(arguments)?)?)),
    ("cpu", |_, arguments| Ok(limit_cpu(path_argument(arguments)?)?)),
];

pub const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Serialize, Deserialize)]
pub struct NemesisConfig {
    pub testbed: NetnsTestbedConfig,
    pub serve: ServeConfig,
    /// For [`harness_that_is_killed`]: the faults to apply, and the file for their reports.
    pub faults: Vec<Fault<Nodes>>,
    pub ready_file: PathBuf,
}

/// A test on three nodes of the store. Afterwards the cluster must recover, with no fault
/// outstanding.
pub type FixtureTest = (&'static str, fn(&Fixture) -> Result);

/// How the fixture's nodes are set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeEnvironment {
    Plain,
    /// The election timeout is long, so that the leader survives the stalls of a busy machine.
    StableLeader,
    /// Clock faults use libfaketime.
    Libfaketime,
    /// The nodes have fault-injecting disks.
    Disks(DiskKind),
}

/// Three running nodes, and the configuration of their nemesis.
pub struct Fixture {
    pub db: Cluster,
    pub config: NemesisConfig,
    pub runtime: tokio::runtime::Runtime,
    pub disks: Option<Vec<Disk>>,
    /// The file that the user command `raise` creates.
    pub flag: PathBuf,
    nemesis: RefCell<Option<Child>>,
}

pub type NemesisOverSocket = NemesisClient<BufReader<UnixStream>, UnixStream>;

pub fn run_with_fixture(
    namespaces: &TestNamespaces,
    arguments: &[String],
    node_environment: NodeEnvironment,
    test: fn(&Fixture) -> Result,
) -> Result {
    let clock = match (node_environment, find_libfaketime()) {
        (NodeEnvironment::Libfaketime, Ok(library)) => NodeClock::Libfaketime(library),
        (NodeEnvironment::Libfaketime, Err(_)) => return Err("libfaketime is not installed".into()),
        _ => NodeClock::File,
    };
    let program = command_for("disk");
    let disk = match node_environment {
        NodeEnvironment::Disks(kind) => Some((&program[..], kind)),
        _ => None,
    };
    let options: &[&str] = match node_environment {
        NodeEnvironment::StableLeader => &["election-timeout-ms=1500"],
        _ => &[],
    };
    let fixture = Fixture::set(namespaces, path_argument(arguments)?, options, clock, disk)?;
    test(&fixture)?;
    fixture.close()
}

impl Fixture {
    fn set(
        namespaces: &TestNamespaces,
        directory: &Path,
        options: &[&str],
        clock: NodeClock,
        disk: Option<(&[String], DiskKind)>,
    ) -> Result<Fixture> {
        let (db, testbed, disks) = cluster_on(
            namespaces,
            &directory.to_string_lossy(),
            3,
            &[],
            options,
            (Some(clock), disk),
        )?;
        let runtime = runtime()?;
        runtime.block_on(set_up_and_start(&db, TIMEOUT))?;
        let flag = directory.join("flag");
        let line = |words: &[&str]| {
            let words = words.iter().map(|word| (*word).to_owned());
            CommandLine(words.chain([flag.display().to_string()]).collect())
        };
        let raise = NodeCommand {
            run: line(&["touch"]),
            undo: Some(line(&["rm", "-f"])),
            verify: None,
            by_default: false,
        };
        let daemon = |(node, name): (usize, String)| {
            let mut daemon = db.daemon_spec(node);
            daemon
                .commands
                .get_or_insert_default()
                .by_name
                .insert("raise".to_owned(), raise.clone());
            (name, daemon)
        };
        let serve = ServeConfig {
            run_tag: "inside".parse()?,
            journal: directory.join("journal.jsonl"),
            testbed: serde_json::Value::Null,
            daemons: db.node_names().into_iter().enumerate().map(daemon).collect(),
            programs: Programs {
                packets: command_for("packets"),
                cpu: command_for("cpu"),
                clock: Vec::new(),
            },
            timeouts: Timeouts::default(),
        };
        let config = NemesisConfig {
            testbed,
            serve,
            faults: Vec::new(),
            ready_file: directory.join("ready"),
        };
        Ok(Fixture { db, config, runtime, disks, flag, nemesis: RefCell::default() })
    }

    /// Starts a nemesis process, which exits when the client is dropped.
    pub fn nemesis(&self) -> Result<NemesisOverSocket> {
        let (process, client) = nemesis(&self.config)?;
        self.nemesis.replace(Some(process));
        Ok(client)
    }

    /// Kills the nemesis without letting it undo anything.
    pub fn kill_nemesis(&self) -> Result {
        let mut process = self.nemesis.take().ok_or("no nemesis")?;
        process.kill()?;
        process.wait()?;
        Ok(())
    }

    pub fn host(&self, node: usize) -> Result<Arc<dyn Host>> {
        Ok(hosts_from(&self.config.testbed)?.swap_remove(node))
    }

    /// Returns a node's daemon spec, including its commands.
    pub fn daemon(&self, node: usize) -> DaemonSpec {
        self.config.serve.daemons[&self.db.node_names()[node]].clone()
    }

    pub fn recovers(&self) -> Result {
        Ok(self.runtime.block_on(wait_until_recovered(&self.db, TIMEOUT))?)
    }

    /// Collects the exit statuses of nodes until `enough` returns `true` for them, and checks that
    /// every exit was expected.
    pub fn wait_for_expected_exits(
        &self,
        what: &str,
        enough: impl Fn(&[String]) -> bool,
    ) -> Result {
        let mut statuses = Vec::new();
        let mut crashes = Vec::new();
        eventually(what, || {
            for seen in self.runtime.block_on(self.db.observe()).unwrap_or_default() {
                if let Observation::Exit { status, expected, environment, .. } = seen {
                    if !expected || environment.is_some() {
                        crashes.push(status.to_string());
                    }
                    statuses.push(status.to_string());
                }
            }
            enough(&statuses)
        })?;
        same("unexpected exits", crashes, Vec::new())
    }

    /// Returns the number of outstanding faults in the journal.
    pub fn outstanding(&self) -> Result<usize> {
        Ok(read_journal(&self.config.serve.journal)?.outstanding.len())
    }

    /// Waits for the nemesis to exit, checks that the cluster recovers with no fault outstanding,
    /// and unmounts the disks.
    fn close(mut self) -> Result {
        if let Some(mut process) = self.nemesis.take() {
            process.wait()?;
        }
        self.recovers()?;
        if self.config.serve.journal.exists() {
            same("outstanding faults", self.outstanding()?, 0)?;
        }
        self.unmount_disks()
    }

    /// Heals from the journal twice. Checks that the first pass undoes `faults` faults, and that
    /// the second undoes none.
    pub fn heals(&self, faults: usize) -> Result {
        for expected in [faults, 0] {
            let hosts = hosts_from(&self.config.testbed)?;
            let healed = heal(hosts, &self.config.serve.journal, Timeouts::default())?;
            same("faults undone", healed.len(), expected)?;
        }
        Ok(())
    }

    /// Applies `faults` from a separate harness process, and passes their reports to `check`. Then
    /// kills that harness, and waits for its nemesis to undo them.
    pub fn kill_harness_after(
        &self,
        faults: Vec<Fault<Nodes>>,
        check: impl FnOnce(&[FaultReport]) -> Result,
    ) -> Result {
        let config = NemesisConfig { faults, ..self.config.clone() };
        let mut harness = start("harness_that_is_killed", &config, Stdio::piped())?;
        eventually("the faults are applied", || config.ready_file.exists())?;
        let reports: Vec<FaultReport> =
            serde_json::from_slice(&std::fs::read(&config.ready_file)?)?;
        check(&reports)?;
        harness.kill()?;
        harness.wait()?;
        eventually("the nemesis undoes the faults", || {
            self.outstanding().is_ok_and(|count| count == 0)
        })?;
        self.recovers()
    }
}

pub fn effects(report: &FaultReport) -> Vec<&Effect> {
    report.evidence.details.iter().map(|seen| &seen.effect).collect()
}

/// Returns the command that re-executes this program as `scenario`.
fn command_for(scenario: &str) -> Vec<String> {
    vec![format!("/proc/{}/exe", std::process::id()), FLAG.to_owned(), scenario.to_owned()]
}

fn nemesis(config: &NemesisConfig) -> Result<(Child, NemesisOverSocket)> {
    let (ours, theirs) = UnixStream::pair()?;
    let child = start("nemesis", config, Stdio::from(OwnedFd::from(theirs)))?;
    Ok((child, NemesisClient::new(BufReader::new(ours.try_clone()?), ours)))
}

fn start(scenario: &str, config: &NemesisConfig, stdin: Stdio) -> Result<Child> {
    let config = serde_json::to_string(config)?;
    let mut command = Command::new("/proc/self/exe");
    Ok(command.args([FLAG, scenario, &config]).stdin(stdin).spawn()?)
}

fn harness_that_is_killed(_: &TestNamespaces, arguments: &[String]) -> Result {
    let config: NemesisConfig = serde_json::from_str(arguments.first().ok_or("no configuration")?)?;
    let (_process, mut client) = nemesis(&config)?;
    let applied = (0..).zip(config.faults).map(|(id, fault)| client.apply(id, fault));
    let reports = applied.collect::<Result<Vec<FaultReport>, _>>()?;
    let draft = config.ready_file.with_extension("draft");
    std::fs::write(&draft, serde_json::to_vec(&reports)?)?;
    std::fs::rename(draft, &config.ready_file)?;
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
    Err("the harness was not killed".into())
}

fn serve_faults(_: &TestNamespaces, arguments: &[String]) -> Result {
    let config: NemesisConfig = serde_json::from_str(arguments.first().ok_or("no configuration")?)?;
    ignore_terminal_signals()?;
    let socket = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    let hosts = hosts_from(&config.testbed)?;
    serve(config.serve, hosts, socket.try_clone()?, socket)?;
    Ok(())
}

fn path_argument(arguments: &[String]) -> Result<&Path> {
    Ok(Path::new(arguments.first().ok_or("no commands")?))
}
