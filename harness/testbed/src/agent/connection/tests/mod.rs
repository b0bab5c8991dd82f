//! Tests against an agent in a thread of this process, over unreliable connections.

use std::io::ErrorKind;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use labrys_faults::types::Fault;
use labrys_host::{DaemonSpec, Host, HostError, ProcessState, Signal};
use labrys_nemesis::{Programs, read_journal};
use tempfile::TempDir;

use super::*;
use crate::agent::test_support::{LONG_TIMEOUT_MS, eventually, setup, sleeper};
use crate::agent::{Agents, Caller, JOURNAL, heal, serve};

mod restarts;
mod slowness;

/// A transport over the agent's Unix socket that counts connections.
#[derive(Clone)]
struct Local {
    socket: PathBuf,
    opened: Arc<AtomicU64>,
    /// While this is nonzero, connections are refused.
    refused: Arc<AtomicU64>,
}

impl Local {
    fn connect(
        setup: &AgentSetup,
        timing: Timing,
    ) -> Result<(Local, AgentConnection), ConnectError> {
        let socket = setup.directory.join("agent.sock");
        let local = Local { socket, opened: Arc::default(), refused: Arc::default() };
        let connection =
            AgentConnection::open_with(timing, setup.clone(), Box::new(local.clone()))?;
        Ok((local, connection))
    }
}

impl Transport for Local {
    fn open(&self, watchdog: &Watchdog) -> Result<Channel, ConnectError> {
        let failed =
            |error: std::io::Error| ConnectError { reason: error.to_string(), is_final: false };
        if self.refused.load(Ordering::SeqCst) > 0 {
            return Err(failed(ErrorKind::ConnectionRefused.into()));
        }
        let stream = UnixStream::connect(&self.socket).map_err(failed)?;
        self.opened.fetch_add(1, Ordering::SeqCst);
        let reader = stream.try_clone().map_err(failed)?;
        let ended = stream.try_clone().map_err(failed)?;
        watchdog.on_close(move || drop(ended.shutdown(std::net::Shutdown::Both)));
        Ok(Channel {
            writer: Box::new(stream),
            reader: Box::new(reader),
            close_reason: Box::new(|| "it is gone".to_owned()),
        })
    }
}

struct Fixture {
    root: TempDir,
    setup: AgentSetup,
    local: Local,
    agent: std::thread::JoinHandle<anyhow::Result<()>>,
    connection: AgentConnection,
}

fn fixture(silence_ms: u64) -> Fixture {
    fixture_with(Timing::default(), silence_ms)
}

fn fixture_with(timing: Timing, silence_ms: u64) -> Fixture {
    let root = tempfile::tempdir().expect("a directory");
    let directory = root.path().join("n1");
    std::fs::create_dir(&directory).expect("a directory");
    let listener = UnixListener::bind(directory.join("agent.sock")).expect("a socket");
    let agent = std::thread::spawn(move || serve(&listener, Programs::default()));
    let setup = setup(&directory, silence_ms);
    let (local, connection) = Local::connect(&setup, timing).expect("a welcome");
    Fixture { root, setup, local, agent, connection }
}

impl AgentConnection {
    /// Breaks the connection as a network failure would. It reconnects.
    fn cut(&self) {
        self.shared.cut();
    }

    fn times_lost(&self) -> u64 {
        lock(&self.shared.state).lost
    }
}

impl Fixture {
    fn agents(&self) -> Agents {
        let journal = self.root.path().join("journal.jsonl");
        Agents::new(
            [self.connection.clone()],
            &self.setup.run_tag,
            &journal,
            &serde_json::Value::Null,
        )
        .expect("agents")
    }

    fn sleeper(&self) -> DaemonSpec {
        sleeper(&self.setup.directory)
    }

    fn finish(self) -> crate::agent::protocol::CleanupReport {
        let answer = self.connection.call(Work::ShutDown { remove: false }).expect("a response");
        self.agent.join().expect("no panic").expect("the agent exits cleanly");
        match answer {
            Response::CleanedUp(report) => report,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_remote_machine_works_like_a_local_host() {
    let fixture = fixture(LONG_TIMEOUT_MS);
    let host = fixture.connection.clone();
    let file = fixture.setup.directory.join("deep/file");
    let content: Vec<u8> = (0..3_000_000_u32).map(|number| (number % 251) as u8).collect();
    host.write_file(&file, &content).expect("written");
    assert!(host.read_file(&file).expect("read") == content, "what is read is what was written");
    assert_eq!(
        host.list_files(&fixture.setup.directory).expect("listed")[Path::new("deep/file")],
        3_000_000
    );
    let missing = host.read_file(Path::new("/no/such/file")).expect_err("the file does not exist");
    let is_not_found =
        matches!(&missing, HostError::File { source, .. } if source.kind() == ErrorKind::NotFound);
    assert!(is_not_found, "{missing}");
    assert_eq!(host.run("sh", &["-c", "echo out; echo err >&2"]).expect("run"), "out\n");
    let failed = host.run("sh", &["-c", "echo why >&2; exit 3"]).expect_err("exit 3").to_string();
    assert!(failed.starts_with("n1: `sh") && failed.contains("why"), "{failed}");
    let late = host
        .run_within(Duration::from_millis(100), "sleep", &["60"])
        .expect_err("the command times out");
    assert!(late.to_string().contains("it did not exit within 0.1 s"), "{late}");

    assert_eq!(host.daemon().expect("the query succeeds"), None);
    let daemon = host.start_daemon(&fixture.sleeper()).expect("started");
    assert_eq!(host.daemon().expect("the query succeeds"), Some(daemon));
    assert!(
        host.start_daemon(&fixture.sleeper())
            .expect_err("a daemon is already running")
            .to_string()
            .contains("still alive")
    );
    host.signal(daemon, Signal::Stop).expect("stopped");
    eventually("stopped", || host.process_state(daemon).expect("state") == ProcessState::Stopped);
    let report = fixture.finish();
    assert_eq!((report.left.len(), report.ended.len()), (0, 1), "{report:?}");
}

#[test]
fn a_request_is_executed_once_however_often_its_connection_breaks() {
    let fixture = fixture(LONG_TIMEOUT_MS);
    let host = fixture.connection.clone();
    let lines = fixture.setup.directory.join("lines");
    let script = format!("sleep 0.05; echo x >> {}", lines.display());
    std::thread::scope(|threads| {
        let running: Vec<_> =
            (0..20).map(|_| threads.spawn(|| host.run("sh", &["-c", &script]))).collect();
        for broken in 1..=5 {
            eventually("broken", || {
                fixture.connection.cut();
                fixture.connection.times_lost() >= broken
            });
        }
        for running in running {
            running.join().expect("no panic").expect("the command succeeds");
        }
    });
    assert_eq!(host.read_file(&lines).expect("read"), b"x\n".repeat(20));
    assert!(fixture.local.opened.load(Ordering::SeqCst) > 5);
    fixture.finish();
}

#[test]
fn a_fault_is_applied_by_the_agent_of_its_node() {
    let fixture = fixture(LONG_TIMEOUT_MS);
    let host = fixture.connection.clone();
    let agents = fixture.agents();
    let daemons = ["n1", "n2"].map(|node| (node.to_owned(), fixture.sleeper()));
    agents.set_daemons(daemons.into()).expect("the specifications are accepted");
    let first = host.start_daemon(&fixture.sleeper()).expect("started");
    let nodes = || vec!["n1".to_owned()];
    let report = agents.apply(1, &Fault::Pause { target: nodes() }).expect("applied");
    assert!(report.evidence.took_effect);
    assert_eq!(host.process_state(first).expect("state"), ProcessState::Stopped);
    agents.apply(2, &Fault::Kill { target: nodes() }).expect("applied");
    assert_eq!(host.process_state(first).expect("state"), ProcessState::Gone);
    // A broken connection is invisible to the caller.
    fixture.connection.cut();
    agents.undo(2).expect("undone");
    let second = host.daemon().expect("the query succeeds").expect("a daemon is running");
    assert_ne!(second, first);
    let reports = agents.undo_all().expect("undone");
    assert_eq!(reports.iter().map(|report| report.fault_id).collect::<Vec<_>>(), [1]);
    let elsewhere = agents
        .apply(3, &Fault::Pause { target: vec!["n2".to_owned()] })
        .expect("nothing to do here");
    assert_eq!(elsewhere.evidence.details, []);
    let unknown_node =
        agents.apply(4, &Fault::Pause { target: vec!["n9".to_owned()] }).expect_err("no such node");
    assert!(unknown_node.to_string().contains("unknown node"), "{unknown_node}");
    let journal = read_journal(&fixture.root.path().join("journal.jsonl")).expect("a journal");
    assert_eq!(
        (journal.outstanding.into_keys().collect::<Vec<_>>(), journal.undone),
        (vec![3], vec![2, 1, 4])
    );
    fixture.finish();
}

/// Frequent heartbeats, so that an overloaded machine does not cause a timeout.
const FREQUENT_HEARTBEATS: Timing = Timing {
    heartbeat_interval: Duration::from_millis(20),
    idle_timeout: Duration::from_secs(5),
    connect_timeout: CONNECT_TIMEOUT,
    max_line_bytes: MAX_LINE_BYTES,
};

#[test]
fn an_agent_cleans_up_after_losing_its_harness() {
    let heartbeat_timeout = Duration::from_millis(1_500);
    let fixture = fixture_with(FREQUENT_HEARTBEATS, 1_500);
    let host = fixture.connection.clone();
    let agents = fixture.agents();
    let daemon = host.start_daemon(&fixture.sleeper()).expect("started");
    agents.apply(1, &Fault::Pause { target: vec!["n1".to_owned()] }).expect("applied");
    let directory = fixture.setup.directory.clone();
    // Heartbeats alone keep the agent alive.
    let since = Instant::now();
    eventually("twice the heartbeat timeout has passed", || {
        since.elapsed() > 2 * heartbeat_timeout
    });
    assert_eq!(
        host.process_state(daemon).expect("the agent is still alive"),
        ProcessState::Stopped
    );
    assert_eq!(
        (fixture.connection.times_lost(), fixture.local.opened.load(Ordering::SeqCst)),
        (0, 1)
    );
    // Prevent reconnection.
    fixture.local.refused.store(1, Ordering::SeqCst);
    fixture.connection.cut();
    fixture.agent.join().expect("no panic").expect("the agent exits cleanly");
    let state = crate::process::state_and_start(daemon.pid);
    assert!(state.is_none_or(|(state, _)| state == 'Z'), "{state:?}");
    assert!(read_journal(&directory.join(JOURNAL)).expect("a journal").outstanding.is_empty());
    let why =
        std::fs::read_to_string(directory.join("ended.txt")).expect("the exit reason is recorded");
    assert!(why.contains("it had received nothing for 1.5 s"), "{why}");
    let healed = heal(&directory, false).expect("healed");
    assert_eq!(
        (healed.left.len(), healed.undone.len(), healed.ended.len()),
        (0, 0, 0),
        "{healed:?}"
    );
    let error = agents.undo(1).expect_err("the agent has exited").to_string();
    assert!(error.contains("could not be undone"), "{error}");
}

#[test]
fn heal_ends_an_agent_that_has_a_harness_only_if_forced() {
    let fixture = fixture(LONG_TIMEOUT_MS);
    let host = fixture.connection.clone();
    host.start_daemon(&fixture.sleeper()).expect("started");
    let directory = fixture.setup.directory.clone();
    let refused = heal(&directory, false).expect_err("its run is under way").to_string();
    assert!(refused.contains("has not ended"), "{refused}");
    let report = heal(&directory, true).expect("ended");
    assert_eq!((report.left.len(), report.ended.len()), (0, 1), "{report:?}");
    fixture.agent.join().expect("no panic").expect("the agent exits cleanly");
    let again = heal(&directory, true).expect("healing once more finds nothing");
    assert_eq!(again, crate::agent::protocol::CleanupReport::default());
}

#[test]
fn heal_waits_for_a_disconnected_harness_to_reconnect() {
    let fixture = fixture_with(FREQUENT_HEARTBEATS, 2_000);
    fixture.connection.start_daemon(&fixture.sleeper()).expect("started");
    let directory = fixture.setup.directory.clone();
    let drop_connection = || {
        fixture.local.refused.store(1, Ordering::SeqCst);
        let before = fixture.connection.times_lost();
        eventually("the connection is lost", || {
            fixture.connection.cut();
            fixture.connection.times_lost() > before
        });
    };
    drop_connection();
    std::thread::scope(|threads| {
        let healing = threads.spawn(|| heal(&directory, false));
        // An agent that did not wait would have exited by now.
        let asked_at = Instant::now();
        eventually("heal has had time to finish", || {
            healing.is_finished() || asked_at.elapsed() > Duration::from_millis(300)
        });
        fixture.local.refused.store(0, Ordering::SeqCst);
        let refused =
            healing.join().expect("no panic").expect_err("the harness has reconnected").to_string();
        assert!(refused.contains("has not ended"), "{refused}");
    });
    fixture.connection.daemon().expect("the connection is restored");
    drop_connection();
    // The agent refuses until it too has noticed that the connection is lost.
    let mut healed = None;
    eventually("the agent ends without its harness", || {
        healed = heal(&directory, false).ok();
        healed.is_some()
    });
    let healed = healed.expect("it has been waited for");
    assert_eq!((healed.left.len(), healed.ended.len()), (0, 1), "{healed:?}");
    fixture.agent.join().expect("no panic").expect("the agent exits cleanly");
}

#[test]
fn faults_of_a_killed_agent_are_undone_from_its_journal_alone() {
    let fixture = fixture(LONG_TIMEOUT_MS);
    let host = fixture.connection.clone();
    let daemon = host.start_daemon(&fixture.sleeper()).expect("started");
    let answer = fixture.connection.call(Work::Nemesis(Request::Apply {
        fault_id: 1,
        resolved: Fault::Pause { target: vec!["n1".to_owned()] },
    }));
    assert!(
        matches!(&answer, Ok(Response::Nemesis(Ok(faults))) if faults.len() == 1),
        "{answer:?}"
    );
    // Simulate a crashed agent: copy its journal and state to a directory without a socket.
    let copy = fixture.root.path().join("copy");
    std::fs::create_dir(&copy).expect("a directory");
    for name in ["journal.jsonl", "daemon.json", "lifecycle.jsonl"] {
        std::fs::copy(fixture.setup.directory.join(name), copy.join(name)).expect("copied");
    }
    let journal = std::fs::read_to_string(copy.join("journal.jsonl")).expect("text");
    let moved =
        journal.replace(&*fixture.setup.directory.to_string_lossy(), &copy.to_string_lossy());
    std::fs::write(copy.join("journal.jsonl"), moved).expect("written");
    let report = heal(&copy, false).expect("healed");
    assert_eq!(report.undone, ["pause n1"]);
    assert_eq!((report.left.len(), report.ended.len()), (0, 1), "{report:?}");
    assert_eq!(host.process_state(daemon).expect("state"), ProcessState::Gone);
    assert_eq!(
        heal(&copy, false).expect("again"),
        crate::agent::protocol::CleanupReport::default()
    );
    fixture.finish();
}
