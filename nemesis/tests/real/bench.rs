//! A fixture: local hosts with their daemons, and a nemesis on a thread of this process.

use std::io::BufReader;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use labrys_faults::types::{Effect, FaultReport};
use labrys_host::{ClockMechanism, DaemonSpec, Host, ProcessIdentity, ProcessState, Signal};
use labrys_nemesis::{NemesisClient, Programs, ServeConfig, Timeouts, heal, read_journal, serve};

use crate::local_host::{LocalHost, idle_daemon};
use crate::namespaces::role;

pub type Nemesis = NemesisClient<BufReader<UnixStream>, UnixStream>;

/// The node `n1`, and any others that a test adds.
pub struct Bench {
    pub directory: tempfile::TempDir,
    pub host: LocalHost,
    pub others: Vec<LocalHost>,
    pub config: ServeConfig,
}

/// Kills the daemons, even if the test has failed.
impl Drop for Bench {
    fn drop(&mut self) {
        for host in [&self.host].into_iter().chain(&self.others) {
            if let Ok(Some(process)) = host.daemon() {
                let _ = host.signal(process, Signal::Kill);
            }
        }
        for daemon in self.config.daemons.values() {
            let Some(ClockMechanism::Libfaketime(libfaketime)) = &daemon.clock else { continue };
            for file in libfaketime.shared_files() {
                let _ = std::fs::remove_file(file);
            }
        }
    }
}

impl Bench {
    /// Creates the fixture without starting the daemon.
    pub fn new(daemon: impl FnOnce(&Path) -> DaemonSpec) -> Bench {
        let directory = tempfile::tempdir().unwrap();
        let node_directory = directory.path().join("n1");
        let daemon = daemon(&node_directory);
        let address = [127, 0, 0, 1].into();
        let host = LocalHost {
            name: "n1".to_owned(),
            address,
            namespace_of: None,
            directory: node_directory,
        };
        let config = ServeConfig {
            daemons: [("n1".to_owned(), daemon)].into(),
            ..config(directory.path(), std::slice::from_ref(&host))
        };
        Bench { directory, host, others: Vec::new(), config }
    }

    /// Creates the fixture and starts the daemon.
    pub fn running(daemon: impl FnOnce(&Path) -> DaemonSpec) -> Bench {
        let bench = Bench::new(daemon);
        bench.host.start_daemon(&bench.config.daemons["n1"]).unwrap();
        bench
    }

    pub fn with_nemesis(&self, body: impl FnOnce(&mut Nemesis)) {
        let hosts: Vec<LocalHost> = [&self.host].into_iter().chain(&self.others).cloned().collect();
        with_nemesis(&self.config, &hosts, body);
    }

    /// Copies the journal in its current state, as a killed nemesis would leave it.
    pub fn kept_journal(&self, name: &str) -> PathBuf {
        let kept = self.directory.path().join(name);
        std::fs::copy(&self.config.journal, &kept).unwrap();
        kept
    }

    /// Heals from a journal, and returns the number of faults undone.
    pub fn heal(&self, journal: &Path) -> usize {
        heal(as_hosts(std::slice::from_ref(&self.host)), journal, Timeouts::default())
            .unwrap()
            .len()
    }

    pub fn daemon(&self) -> ProcessIdentity {
        self.host.daemon().unwrap().unwrap()
    }

    pub fn state(&self) -> ProcessState {
        self.host.process_state(self.daemon()).unwrap()
    }
}

/// Returns a nemesis configuration for hosts with idle daemons.
pub fn config(directory: &Path, hosts: &[LocalHost]) -> ServeConfig {
    ServeConfig {
        run_tag: "real-test".parse().unwrap(),
        journal: directory.join("journal.jsonl"),
        testbed: serde_json::Value::Null,
        daemons: hosts
            .iter()
            .map(|host| (host.name.clone(), idle_daemon(&host.directory)))
            .collect(),
        programs: Programs { packets: role("packets"), cpu: role("cpu"), clock: Vec::new() },
        timeouts: Timeouts::default(),
    }
}

pub fn as_hosts(hosts: &[LocalHost]) -> Vec<Arc<dyn Host>> {
    hosts.iter().map(|host| Arc::new(host.clone()) as Arc<dyn Host>).collect()
}

/// Runs `body` with a nemesis, and asserts that no fault remains.
pub fn with_nemesis(config: &ServeConfig, hosts: &[LocalHost], body: impl FnOnce(&mut Nemesis)) {
    let (ours, theirs) = UnixStream::pair().unwrap();
    let served = config.clone();
    let hosts = as_hosts(hosts);
    let nemesis =
        std::thread::spawn(move || serve(served, hosts, theirs.try_clone().unwrap(), theirs));
    let mut client = NemesisClient::new(BufReader::new(ours.try_clone().unwrap()), ours);
    body(&mut client);
    drop(client);
    nemesis.join().unwrap().unwrap();
    assert!(read_journal(&config.journal).unwrap().outstanding.is_empty());
}

pub fn effects(report: &FaultReport) -> Vec<&Effect> {
    report.evidence.details.iter().map(|seen| &seen.effect).collect()
}

/// Returns the pids of the processes that have a matching argument.
pub fn processes_with(matches: impl Fn(&str) -> bool) -> Vec<i32> {
    let processes = std::fs::read_dir("/proc").unwrap().filter_map(|entry| {
        let pid: i32 = entry.ok()?.file_name().to_str()?.parse().ok()?;
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        String::from_utf8_lossy(&line).split('\0').any(&matches).then_some(pid)
    });
    processes.collect()
}
