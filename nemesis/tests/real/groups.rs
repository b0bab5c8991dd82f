//! Memory faults with cgroup v1 and v2, on a host whose cgroups are plain directories, so that both
//! can be tested on any machine. The shell commands are the real ones; only the kernel's side is
//! faked.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use labrys_faults::types::{Effect, Fault, FaultReport, LimitMechanism, Nodes, ResourceFault};
use labrys_host::{DaemonSpec, Host, HostError, ProcessIdentity, ProcessState, Signal};
use labrys_nemesis::{
    Engine, Journal, MemoryLimitRecord, Timeouts, may_have_run_out_of_memory, memory_limits_file,
};
use tempfile::TempDir;

use crate::bench::effects;
use crate::local_host::idle_daemon;

const TIMEOUTS: Timeouts =
    Timeouts { settle_ms: 50, poll_ms: 1, undo_attempts: 3, retry_ms: 0, undo_ms: 60_000 };

const DAEMON: ProcessIdentity = ProcessIdentity { pid: 7, start_ticks: 9 };

/// The node `n1` with a fake daemon.
struct GroupHost {
    directory: Arc<TempDir>,
    pid_namespace: u64,
    by: LimitMechanism,
    is_alive: AtomicBool,
}

impl GroupHost {
    /// Creates a cgroup hierarchy of version `by`. With v2, only `controller` is enabled. The
    /// daemon is in the cgroup `app`.
    fn new(by: LimitMechanism, controller: &str) -> Arc<GroupHost> {
        let directory = Arc::new(tempfile::tempdir().unwrap());
        let host = GroupHost { directory, pid_namespace: 1, by, is_alive: AtomicBool::new(true) };
        for (group, process) in [("groups", ""), ("groups/app", "7")] {
            let group = host.directory.path().join(group);
            std::fs::create_dir(&group).unwrap();
            std::fs::write(group.join("cgroup.procs"), process).unwrap();
            if by == LimitMechanism::CgroupV2 {
                std::fs::write(group.join("cgroup.subtree_control"), controller).unwrap();
            }
        }
        Arc::new(host)
    }

    /// Returns the same node in another run of the same seed, which shares the cgroups.
    fn in_another_namespace(&self) -> Arc<GroupHost> {
        Arc::new(GroupHost {
            directory: Arc::clone(&self.directory),
            pid_namespace: self.pid_namespace + 1,
            by: self.by,
            is_alive: AtomicBool::new(true),
        })
    }

    fn engine(self: &Arc<Self>) -> Engine {
        let tag = "groups".parse().unwrap();
        let journal_file =
            self.directory.path().join(format!("journal-{}.jsonl", self.pid_namespace));
        let journal = Journal::open(&journal_file, &tag, &serde_json::Value::Null);
        let mut engine =
            Engine::new(tag, vec![Arc::clone(self) as Arc<dyn Host>], TIMEOUTS, journal.unwrap());
        let daemon = idle_daemon(self.directory.path());
        engine.set_daemons(BTreeMap::from([("n1".to_owned(), daemon)])).unwrap();
        engine
    }

    fn app(&self) -> PathBuf {
        self.directory.path().join("groups/app")
    }

    fn new_cgroup(&self) -> PathBuf {
        let above = if self.by == LimitMechanism::CgroupV2 { "groups" } else { "groups/app" };
        self.directory
            .path()
            .join(above)
            .join(format!("labrys-groups-n1-{}-7-9", self.pid_namespace))
    }

    /// Simulates the daemon's death, by an OOM kill or otherwise.
    fn kill_daemon(&self, is_oom_kill: bool) {
        if is_oom_kill {
            let v2 = self.by == LimitMechanism::CgroupV2;
            let file =
                self.new_cgroup().join(if v2 { "memory.events" } else { "memory.oom_control" });
            std::fs::write(file, "max 0\noom_kill 1").unwrap();
        }
        self.is_alive.store(false, Ordering::Relaxed);
    }

    /// Fakes the kernel's files about the process and its cgroups.
    fn read(&self, path: &str) -> Option<String> {
        let root = self.directory.path().join("groups");
        let v2 = self.by == LimitMechanism::CgroupV2;
        Some(match path {
            "/proc/7/cgroup" if v2 => "0::/app\n".to_owned(),
            "/proc/7/cgroup" => "4:cpu,memory:/app\n".to_owned(),
            "/proc/self/mountinfo" => {
                let kind = if v2 { "cgroup2 cgroup2 rw" } else { "cgroup cgroup rw,cpu,memory" };
                format!("35 32 0:32 / {} rw - {kind}\n", root.display())
            }
            "/proc/7/limits" => String::new(),
            _ => return None,
        })
    }
}

/// The initial files of a cgroup of either version.
const FILES: [(&str, &str); 8] = [
    ("cgroup.procs", ""),
    ("memory.max", "max"),
    ("memory.current", "4096"),
    ("memory.events", "max 0\noom_kill 0"),
    ("memory.limit_in_bytes", "9223372036854771712"),
    ("memory.usage_in_bytes", "4096"),
    ("memory.failcnt", "0"),
    ("memory.oom_control", "oom_kill 0"),
];

/// A shell function that replaces `rmdir`: a real cgroup can be removed although it contains files.
const RMDIR: &str = "rmdir() { rm -r -- \"$2\"; }; ";

impl Host for GroupHost {
    fn name(&self) -> &str {
        "n1"
    }

    fn address(&self) -> IpAddr {
        IpAddr::from([10, 0, 0, 1])
    }

    fn run(&self, program: &str, args: &[&str]) -> Result<String, HostError> {
        let command = format!("{program} {}", args.join(" "));
        if let ("cat", ["--", path]) = (program, args)
            && let Some(stdout) = self.read(path)
        {
            return Ok(stdout);
        }
        if let ("stat", [.., "/proc/self/ns/pid"]) = (program, args) {
            return Ok(format!("{}\n", self.pid_namespace));
        }
        let mut words: Vec<String> = args.iter().map(|word| (*word).to_owned()).collect();
        if program == "sh" {
            words[1] = format!("{RMDIR}{}", words[1]);
        }
        let output = Command::new(program).args(words).output().unwrap();
        if let ("mkdir", [.., group]) = (program, args) {
            for (name, text) in
                FILES.iter().filter(|(name, _)| !Path::new(group).join(name).exists())
            {
                std::fs::write(Path::new(group).join(name), text).unwrap();
            }
        }
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if !output.status.success() {
            return Err(HostError::Command {
                host: "n1".to_owned(),
                exit_code: None,
                command,
                detail: text(&output.stderr),
            });
        }
        Ok(text(&output.stdout))
    }

    fn start_daemon(&self, _: &DaemonSpec) -> Result<ProcessIdentity, HostError> {
        self.is_alive.store(true, Ordering::Relaxed);
        Ok(DAEMON)
    }

    fn daemon(&self) -> Result<Option<ProcessIdentity>, HostError> {
        Ok(Some(DAEMON))
    }

    fn process_state(&self, _: ProcessIdentity) -> Result<ProcessState, HostError> {
        Ok(if self.is_alive.load(Ordering::Relaxed) {
            ProcessState::Running
        } else {
            ProcessState::Gone
        })
    }

    fn signal(&self, _: ProcessIdentity, _: Signal) -> Result<(), HostError> {
        unreachable!("control groups need no signals")
    }

    fn read_file(&self, _: &Path) -> Result<Vec<u8>, HostError> {
        unreachable!("control groups are read by a command")
    }

    fn write_file(&self, _: &Path, _: &[u8]) -> Result<(), HostError> {
        unreachable!("control groups are written by a shell")
    }
}

fn short_of_memory() -> Fault<Nodes> {
    Fault::Resource { target: vec!["n1".to_owned()], fault: ResourceFault::MemoryMarginKib(1_024) }
}

const BOTH: [LimitMechanism; 2] = [LimitMechanism::CgroupV1, LimitMechanism::CgroupV2];

#[test]
fn the_last_memory_fault_moves_the_process_back_and_removes_its_cgroup() {
    for by in BOTH {
        let host = GroupHost::new(by, "memory");
        let processes =
            |group: PathBuf| std::fs::read_to_string(group.join("cgroup.procs")).unwrap();
        let mut engine = host.engine();
        engine.apply(1, short_of_memory()).unwrap();
        engine.apply(2, short_of_memory()).unwrap();
        // The kernel would have removed the process from its old cgroup.
        std::fs::write(host.app().join("cgroup.procs"), "").unwrap();
        assert_eq!(processes(host.new_cgroup()), "7\n", "{by:?}");
        engine.undo(1).unwrap();
        assert_eq!(
            processes(host.new_cgroup()),
            "7\n",
            "{by:?}: another fault still needs the cgroup"
        );
        engine.undo(2).unwrap();
        assert_eq!(
            (host.new_cgroup().exists(), processes(host.app())),
            (false, "7\n".to_owned()),
            "{by:?}"
        );
    }
}

#[test]
fn concurrent_runs_of_one_seed_do_not_share_a_cgroup() {
    for by in BOTH {
        let first = GroupHost::new(by, "memory");
        let second = first.in_another_namespace();
        let mut first_engine = first.engine();
        let mut second_engine = second.engine();
        first_engine.apply(1, short_of_memory()).unwrap();
        second_engine.apply(1, short_of_memory()).unwrap();
        first_engine.undo(1).unwrap();
        assert_eq!(
            (first.new_cgroup().exists(), second.new_cgroup().exists()),
            (false, true),
            "{by:?}"
        );
        second_engine.undo(1).unwrap();
        assert!(!second.new_cgroup().exists(), "{by:?}");
    }
}

#[test]
fn no_cgroup_is_created_if_the_parent_lacks_the_memory_controller() {
    let host = GroupHost::new(LimitMechanism::CgroupV2, "cpu");
    let error = host.engine().apply(1, short_of_memory()).unwrap_err().to_string();
    // The injector falls back to rlimits.
    assert!(error.contains("its limits are unknown") && !host.new_cgroup().exists(), "{error}");
}

/// Returns whether, according to the log of memory limits, a memory fault may explain an exit of
/// the daemon at `ended_unix_ms`.
fn is_excused(host: &GroupHost, ended_unix_ms: u64) -> bool {
    let text = std::fs::read_to_string(memory_limits_file(host.directory.path())).unwrap();
    let lines: Vec<MemoryLimitRecord> =
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    may_have_run_out_of_memory(&lines, host, DAEMON, Some(ended_unix_ms))
}

fn ran_out_of_memory(report: &FaultReport) -> bool {
    effects(report).contains(&&Effect::ExitedUnderMemoryLimit { process: DAEMON })
}

const FAR_FUTURE_UNIX_MS: u64 = 1 << 50;

#[test]
fn an_exit_is_attributed_to_the_memory_limit_only_if_the_kernel_killed_the_process() {
    for by in BOTH {
        for is_oom_kill in [true, false] {
            let host = GroupHost::new(by, "memory");
            let mut engine = host.engine();
            engine.apply(1, short_of_memory()).unwrap();
            host.kill_daemon(is_oom_kill);
            assert_eq!(is_excused(&host, 1), is_oom_kill, "{by:?}: as long as the fault lasts");
            let report = engine.undo(1).unwrap();
            assert_eq!(ran_out_of_memory(&report), is_oom_kill, "{by:?}: {report:?}");
            assert_eq!(report.evidence.took_effect, is_oom_kill, "{by:?}: {report:?}");
            assert_eq!(is_excused(&host, 1), is_oom_kill, "{by:?}: afterwards");
        }
    }
}

#[test]
fn an_exit_after_the_memory_fault_is_not_attributed_to_it() {
    let host = GroupHost::new(LimitMechanism::CgroupV2, "memory");
    let mut engine = host.engine();
    engine.apply(1, short_of_memory()).unwrap();
    let events = host.new_cgroup().join("memory.events");
    std::fs::write(events, "max 3\noom 0\noom_kill 0").unwrap();
    assert!(is_excused(&host, FAR_FUTURE_UNIX_MS), "while the fault is active");
    let report = engine.undo(1).unwrap();
    assert!(report.evidence.took_effect && !ran_out_of_memory(&report), "{report:?}");
    assert!(is_excused(&host, 1), "an exit before the undo is attributed to the limit");
    assert!(!is_excused(&host, FAR_FUTURE_UNIX_MS));
}
