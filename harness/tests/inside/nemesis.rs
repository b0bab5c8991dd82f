//! What tests of faults on real nodes of the reference store share: three nodes, and a nemesis in a process of its own.

use std::cell::RefCell;
use std::io::{BufReader, Read as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use labrys_harness::system::{Cluster, NodeClock, Observation, set_up_and_start, wait_until_recovered};
use labrys_nemesis::{
    CommandLine, DaemonSpec, DiskKind, Effect, Fault, FaultReport, Host, NemesisClient, NodeCommand, Nodes,
    Patience, Programs, ServeConfig, find_libfaketime, heal, hold_packets, limit_cpu, outlive_the_terminal,
    read_journal, serve,
};
use labrys_testbed::disks::Disks;
use labrys_testbed::supervisor::TestNamespaces;
use labrys_testbed::{NetnsTestbedConfig, hosts_from};
use serde::{Deserialize, Serialize};

use super::scenario::{Body, FLAG, Result, eventually, same};
use super::store::{cluster_on, runtime};

pub const BODIES: &[Body] = &[
    ("nemesis", serve_faults),
    ("harness_that_is_killed", harness_that_is_killed),
    ("packets", |_, arguments| Ok(hold_packets(place(arguments)?)?)),
    ("cpu", |_, arguments| Ok(limit_cpu(place(arguments)?)?)),
];

pub const WITHIN: Duration = Duration::from_secs(30);

#[derive(Clone, Serialize, Deserialize)]
pub struct Setting {
    pub testbed: NetnsTestbedConfig,
    pub serve: ServeConfig,
    /// For [`harness_that_is_killed`]: what it applies, and where it writes what was seen of that.
    pub faults: Vec<Fault<Nodes>>,
    pub ready_file: PathBuf,
}

/// What happens on three nodes of the store. Afterwards the cluster must be whole, and no fault is left.
pub type Scene = (&'static str, fn(&Stage) -> Result);

/// What the nodes stand on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ground {
    Usual,
    /// The library moves their clocks.
    Libfaketime,
    /// These can fail.
    Disks(DiskKind),
}

/// Three running nodes, and what a nemesis of theirs needs.
pub struct Stage {
    pub db: Cluster,
    pub setting: Setting,
    pub runtime: tokio::runtime::Runtime,
    pub disks: Option<Disks>,
    /// The user's command `raise` makes it.
    pub flag: PathBuf,
    nemesis: RefCell<Option<Child>>,
}

pub type NemesisOverSocket = NemesisClient<BufReader<UnixStream>, UnixStream>;

pub fn play(
    namespaces: &TestNamespaces,
    arguments: &[String],
    ground: Ground,
    scene: fn(&Stage) -> Result,
) -> Result {
    let clock = match (ground, find_libfaketime()) {
        (Ground::Libfaketime, Ok(library)) => NodeClock::Libfaketime(library),
        (Ground::Libfaketime, Err(_)) => {
            eprintln!("skipped: there is no libfaketime here (apt-get install faketime)");
            return Ok(());
        }
        _ => NodeClock::File,
    };
    let program = again_as("disk");
    let disk = match ground {
        Ground::Disks(kind) => Some((&program[..], kind)),
        _ => None,
    };
    let stage = Stage::set(namespaces, place(arguments)?, clock, disk)?;
    scene(&stage)?;
    stage.close()
}

impl Stage {
    fn set(
        namespaces: &TestNamespaces,
        directory: &Path,
        clock: NodeClock,
        disk: Option<(&[String], DiskKind)>,
    ) -> Result<Stage> {
        let (db, testbed, disks) =
            cluster_on(namespaces, &directory.to_string_lossy(), 3, &[], (Some(clock), disk))?;
        let runtime = runtime()?;
        runtime.block_on(set_up_and_start(&db, WITHIN))?;
        let flag = directory.join("flag");
        let line = |words: &[&str]| {
            let words = words.iter().map(|word| (*word).to_owned());
            CommandLine(words.chain([flag.display().to_string()]).collect())
        };
        let raise = NodeCommand { run: line(&["touch"]), undo: Some(line(&["rm", "-f"])), verify: None };
        let daemon = |(node, name): (usize, String)| {
            let mut daemon = db.daemon_spec(node);
            daemon.commands.get_or_insert_default().by_name.insert("raise".to_owned(), raise.clone());
            (name, daemon)
        };
        let serve = ServeConfig {
            run_tag: "inside".parse()?,
            journal: directory.join("journal.jsonl"),
            testbed: serde_json::Value::Null,
            daemons: db.node_names().into_iter().enumerate().map(daemon).collect(),
            programs: Programs { packets: again_as("packets"), cpu: again_as("cpu"), clock: Vec::new() },
            patience: Patience::default(),
        };
        let setting = Setting { testbed, serve, faults: Vec::new(), ready_file: directory.join("ready") };
        Ok(Stage { db, setting, runtime, disks, flag, nemesis: RefCell::default() })
    }

    /// A nemesis that ends when the client is dropped: a process of its own.
    pub fn nemesis(&self) -> Result<NemesisOverSocket> {
        let (process, client) = nemesis(&self.setting)?;
        self.nemesis.replace(Some(process));
        Ok(client)
    }

    /// It cannot undo anything then.
    pub fn kill_nemesis(&self) -> Result {
        let mut process = self.nemesis.take().ok_or("no nemesis")?;
        process.kill()?;
        process.wait()?;
        Ok(())
    }

    pub fn host(&self, node: usize) -> Result<Arc<dyn Host>> {
        Ok(hosts_from(&self.setting.testbed)?.swap_remove(node))
    }

    /// How the daemon of a node is started, with its commands.
    pub fn daemon(&self, node: usize) -> DaemonSpec {
        self.setting.serve.daemons[&self.db.node_names()[node]].clone()
    }

    pub fn recovers(&self) -> Result {
        Ok(self.runtime.block_on(wait_until_recovered(&self.db, WITHIN))?)
    }

    /// Watches until the ends of nodes that were seen are enough, by their statuses. Faults wanted them all: none is a crash.
    pub fn sees_wanted_ends(&self, what: &str, enough: impl Fn(&[String]) -> bool) -> Result {
        let (mut statuses, mut crashes) = (Vec::new(), Vec::new());
        eventually(what, || {
            for seen in self.runtime.block_on(self.db.observe()).unwrap_or_default() {
                if let Observation::Exit { status, expected, environment, .. } = seen {
                    if !expected || environment.is_some() {
                        crashes.push(status.clone());
                    }
                    statuses.push(status);
                }
            }
            enough(&statuses)
        })?;
        same("ends that no fault wanted", crashes, Vec::new())
    }

    /// The number of faults that the journal has as applied.
    pub fn outstanding(&self) -> Result<usize> {
        Ok(read_journal(&self.setting.serve.journal)?.outstanding.len())
    }

    /// Waits for the nemesis, if there is one, which ends with its client.
    fn close(mut self) -> Result {
        if let Some(mut process) = self.nemesis.take() {
            process.wait()?;
        }
        self.recovers()?;
        if self.setting.serve.journal.exists() {
            same("outstanding faults", self.outstanding()?, 0)?;
        }
        self.disks_go()
    }

    /// Undoes what the journal has as applied: so many faults, and once more, then none.
    pub fn heals(&self, faults: usize) -> Result {
        for expected in [faults, 0] {
            let hosts = hosts_from(&self.setting.testbed)?;
            let healed = heal(hosts, &self.setting.serve.journal, Patience::default())?;
            same("faults undone", healed.len(), expected)?;
        }
        Ok(())
    }

    /// Another harness has its nemesis apply these faults. `check` sees their reports. Then that harness is killed, and its nemesis undoes them.
    pub fn kill_harness_after(
        &self,
        faults: Vec<Fault<Nodes>>,
        check: impl FnOnce(&[FaultReport]) -> Result,
    ) -> Result {
        let setting = Setting { faults, ..self.setting.clone() };
        let mut harness = start("harness_that_is_killed", &setting, Stdio::piped())?;
        eventually("the faults are applied", || setting.ready_file.exists())?;
        let reports: Vec<FaultReport> = serde_json::from_slice(&std::fs::read(&setting.ready_file)?)?;
        check(&reports)?;
        harness.kill()?;
        harness.wait()?;
        eventually("the nemesis undoes them", || self.outstanding().is_ok_and(|count| count == 0))?;
        self.recovers()
    }
}

pub fn effects(report: &FaultReport) -> Vec<&Effect> {
    report.evidence.details.iter().map(|seen| &seen.effect).collect()
}

/// How this program is started to do something else.
fn again_as(scenario: &str) -> Vec<String> {
    vec![format!("/proc/{}/exe", std::process::id()), FLAG.to_owned(), scenario.to_owned()]
}

fn nemesis(setting: &Setting) -> Result<(Child, NemesisOverSocket)> {
    let (ours, theirs) = UnixStream::pair()?;
    let child = start("nemesis", setting, Stdio::from(OwnedFd::from(theirs)))?;
    Ok((child, NemesisClient::new(BufReader::new(ours.try_clone()?), ours)))
}

fn start(scenario: &str, setting: &Setting, stdin: Stdio) -> Result<Child> {
    let setting = serde_json::to_string(setting)?;
    let mut command = Command::new("/proc/self/exe");
    Ok(command.args([FLAG, scenario, &setting]).stdin(stdin).spawn()?)
}

fn harness_that_is_killed(_: &TestNamespaces, arguments: &[String]) -> Result {
    let setting: Setting = serde_json::from_str(arguments.first().ok_or("no setting")?)?;
    let (_process, mut client) = nemesis(&setting)?;
    let applied = (0..).zip(setting.faults).map(|(id, fault)| client.apply(id, fault));
    let reports = applied.collect::<Result<Vec<FaultReport>, _>>()?;
    let draft = setting.ready_file.with_extension("draft");
    std::fs::write(&draft, serde_json::to_vec(&reports)?)?;
    std::fs::rename(draft, &setting.ready_file)?;
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
    Err("it was not killed".into())
}

fn serve_faults(_: &TestNamespaces, arguments: &[String]) -> Result {
    let setting: Setting = serde_json::from_str(arguments.first().ok_or("no setting")?)?;
    outlive_the_terminal()?;
    let socket = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    let hosts = hosts_from(&setting.testbed)?;
    serve(setting.serve, hosts, socket.try_clone()?, socket)?;
    Ok(())
}

fn place(arguments: &[String]) -> Result<&Path> {
    Ok(Path::new(arguments.first().ok_or("no commands")?))
}
