//! An agent in a thread of this process, on this very machine, behind connections that break.

use std::io::ErrorKind;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use labrys_nemesis::{DaemonSpec, Fault, Host, HostError, ProcessState, Programs, Signal, read_journal};
use tempfile::TempDir;

use super::*;
use crate::agent::bench::{NO_SILENCE_MS, eventually, setup, sleeper};
use crate::agent::{Agents, JOURNAL, heal, serve};

mod restarts;
mod slowness;

/// To the agents' sockets, by way of which each connection can be counted.
#[derive(Clone)]
struct Local {
    socket: PathBuf,
    opened: Arc<AtomicU64>,
    /// As long as it is not zero, no connection can be made.
    refused: Arc<AtomicU64>,
}

impl Local {
    fn connect(setup: &AgentSetup, pace: Pace) -> Result<(Local, AgentConnection), NoAnswer> {
        let socket = setup.directory.join("agent.sock");
        let local = Local { socket, opened: Arc::default(), refused: Arc::default() };
        let connection = AgentConnection::open_at(pace, setup.clone(), Box::new(local.clone()))?;
        Ok((local, connection))
    }
}

impl Transport for Local {
    fn open(&self, connection_watch: &ConnectionWatch) -> Result<Channel, NoChannel> {
        let failed = |error: std::io::Error| NoChannel { reason: error.to_string(), is_final: false };
        if self.refused.load(Ordering::SeqCst) > 0 {
            return Err(failed(ErrorKind::ConnectionRefused.into()));
        }
        let stream = UnixStream::connect(&self.socket).map_err(failed)?;
        self.opened.fetch_add(1, Ordering::SeqCst);
        let (reader, ended) = (stream.try_clone().map_err(failed)?, stream.try_clone().map_err(failed)?);
        connection_watch.is_cut_by(move || drop(ended.shutdown(std::net::Shutdown::Both)));
        Ok(Channel {
            writer: Box::new(stream),
            reader: Box::new(reader),
            complaint: Box::new(|| "it is gone".to_owned()),
        })
    }
}

struct Bench {
    root: TempDir,
    setup: AgentSetup,
    local: Local,
    agent: std::thread::JoinHandle<anyhow::Result<()>>,
    connection: AgentConnection,
}

fn bench(silence_ms: u64) -> Bench {
    bench_at(Pace::default(), silence_ms)
}

fn bench_at(pace: Pace, silence_ms: u64) -> Bench {
    let root = tempfile::tempdir().expect("a directory");
    let directory = root.path().join("n1");
    std::fs::create_dir(&directory).expect("a directory");
    let listener = UnixListener::bind(directory.join("agent.sock")).expect("a socket");
    let agent = std::thread::spawn(move || serve(&listener, Programs::default()));
    let setup = setup(&directory, silence_ms);
    let (local, connection) = Local::connect(&setup, pace).expect("a welcome");
    Bench { root, setup, local, agent, connection }
}

impl AgentConnection {
    /// Cuts it, as a network would: it is made again.
    fn cut(&self) {
        self.shared.cut();
    }

    fn times_lost(&self) -> u64 {
        lock(&self.shared.state).lost
    }
}

impl Bench {
    fn agents(&self) -> Agents {
        let journal = self.root.path().join("journal.jsonl");
        Agents::new([self.connection.clone()], &self.setup.run_tag, &journal, &serde_json::Value::Null)
            .expect("agents")
    }

    fn sleeper(&self) -> DaemonSpec {
        sleeper(&self.setup.directory)
    }

    fn finish(self) -> crate::agent::protocol::Ending {
        let answer = self.connection.call(Work::Finish { remove: false }).expect("an answer");
        self.agent.join().expect("no panic").expect("it ended well");
        match answer {
            Answer::Finished(ending) => ending,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_remote_machine_works_like_a_local_host() {
    let bench = bench(NO_SILENCE_MS);
    let host = bench.connection.clone();
    let file = bench.setup.directory.join("deep/file");
    let content: Vec<u8> = (0..3_000_000_u32).map(|number| (number % 251) as u8).collect();
    host.write_file(&file, &content).expect("written");
    assert!(host.read_file(&file).expect("read") == content, "what is read is what was written");
    assert_eq!(host.list_files(&bench.setup.directory).expect("listed")[Path::new("deep/file")], 3_000_000);
    let missing = host.read_file(Path::new("/no/such/file")).expect_err("not there");
    let is_not_found =
        matches!(&missing, HostError::File { source, .. } if source.kind() == ErrorKind::NotFound);
    assert!(is_not_found, "{missing}");
    assert_eq!(host.run("sh", &["-c", "echo out; echo err >&2"]).expect("run"), "out\n");
    let failed = host.run("sh", &["-c", "echo why >&2; exit 3"]).expect_err("exit 3").to_string();
    assert!(failed.starts_with("n1: `sh") && failed.contains("why"), "{failed}");
    let late = host.run_within(Duration::from_millis(100), "sleep", &["60"]).expect_err("it takes longer");
    assert!(late.to_string().contains("it did not end within 0.1 s"), "{late}");

    assert_eq!(host.daemon().expect("asked"), None);
    let daemon = host.start_daemon(&bench.sleeper()).expect("started");
    assert_eq!(host.daemon().expect("asked"), Some(daemon));
    assert!(host.start_daemon(&bench.sleeper()).expect_err("one lives").to_string().contains("still alive"));
    host.signal(daemon, Signal::Stop).expect("stopped");
    eventually("stopped", || host.process_state(daemon).expect("state") == ProcessState::Stopped);
    let ending = bench.finish();
    assert_eq!((ending.left.len(), ending.ended.len()), (0, 1), "{ending:?}");
}

#[test]
fn a_request_is_executed_once_however_often_its_connection_breaks() {
    let bench = bench(NO_SILENCE_MS);
    let host = bench.connection.clone();
    let lines = bench.setup.directory.join("lines");
    let script = format!("sleep 0.05; echo x >> {}", lines.display());
    std::thread::scope(|threads| {
        let running: Vec<_> = (0..20).map(|_| threads.spawn(|| host.run("sh", &["-c", &script]))).collect();
        for broken in 1..=5 {
            eventually("broken", || {
                bench.connection.cut();
                bench.connection.times_lost() >= broken
            });
        }
        for running in running {
            running.join().expect("no panic").expect("it was run");
        }
    });
    assert_eq!(host.read_file(&lines).expect("read"), b"x\n".repeat(20));
    assert!(bench.local.opened.load(Ordering::SeqCst) > 5);
    bench.finish();
}

#[test]
fn a_fault_is_applied_by_the_agent_of_its_node() {
    let bench = bench(NO_SILENCE_MS);
    let host = bench.connection.clone();
    let mut agents = bench.agents();
    let daemons = ["n1", "n2"].map(|node| (node.to_owned(), bench.sleeper()));
    agents.set_daemons(daemons.into()).expect("told");
    let first = host.start_daemon(&bench.sleeper()).expect("started");
    let nodes = || vec!["n1".to_owned()];
    let report = agents.apply(1, &Fault::Pause { target: nodes() }).expect("applied");
    assert!(report.evidence.took_effect);
    assert_eq!(host.process_state(first).expect("state"), ProcessState::Stopped);
    agents.apply(2, &Fault::Kill { target: nodes() }).expect("applied");
    assert_eq!(host.process_state(first).expect("state"), ProcessState::Gone);
    // The connection breaks; nothing of it is seen.
    bench.connection.cut();
    agents.undo(2).expect("undone");
    let second = host.daemon().expect("asked").expect("there is one");
    assert_ne!(second, first);
    let reports = agents.undo_all().expect("undone");
    assert_eq!(reports.iter().map(|report| report.fault_id).collect::<Vec<_>>(), [1]);
    let elsewhere =
        agents.apply(3, &Fault::Pause { target: vec!["n2".to_owned()] }).expect("nothing to do here");
    assert_eq!(elsewhere.evidence.details, []);
    let stranger =
        agents.apply(4, &Fault::Pause { target: vec!["n9".to_owned()] }).expect_err("no such node");
    assert!(stranger.to_string().contains("unknown node"), "{stranger}");
    let journal = read_journal(&bench.root.path().join("journal.jsonl")).expect("a journal");
    assert_eq!(
        (journal.outstanding.into_keys().collect::<Vec<_>>(), journal.undone),
        (vec![3], vec![2, 1, 4])
    );
    bench.finish();
}

/// Many heartbeats in a silence, so that a machine under load is heard as well.
const OFTEN: Pace = Pace {
    heartbeat_every: Duration::from_millis(20),
    receives_within: Duration::from_secs(5),
    opens_within: OPENS_WITHIN,
    line_bytes: MAXIMUM_LINE_BYTES,
};

#[test]
fn an_agent_without_harness_heals_ends_its_node_and_is_not_started_again() {
    let silence = Duration::from_millis(1_500);
    let bench = bench_at(OFTEN, 1_500);
    let host = bench.connection.clone();
    let mut agents = bench.agents();
    let daemon = host.start_daemon(&bench.sleeper()).expect("started");
    agents.apply(1, &Fault::Pause { target: vec!["n1".to_owned()] }).expect("applied");
    let directory = bench.setup.directory.clone();
    // As long as it is heard it stays, though nothing is asked of it.
    let since = Instant::now();
    eventually("longer than its silence", || since.elapsed() > 2 * silence);
    assert_eq!(host.process_state(daemon).expect("it is there"), ProcessState::Stopped);
    assert_eq!((bench.connection.times_lost(), bench.local.opened.load(Ordering::SeqCst)), (0, 1));
    // It would be heard again soon, if a connection could be made.
    bench.local.refused.store(1, Ordering::SeqCst);
    bench.connection.cut();
    bench.agent.join().expect("no panic").expect("it ended well");
    let state = crate::process::state_and_start(daemon.pid);
    assert!(state.is_none_or(|(state, _)| state == 'Z'), "{state:?}");
    assert!(read_journal(&directory.join(JOURNAL)).expect("a journal").outstanding.is_empty());
    let why = std::fs::read_to_string(directory.join("ended.txt")).expect("it says why");
    assert!(why.contains("it had received nothing for 1.5 s"), "{why}");
    let healed = heal(&directory, false).expect("healed");
    assert_eq!((healed.left.len(), healed.undone.len(), healed.ended.len()), (0, 0, 0), "{healed:?}");
    let error = agents.undo(1).expect_err("nobody is there").to_string();
    assert!(error.contains("could not be undone"), "{error}");
}

#[test]
fn heal_ends_an_agent_that_has_a_harness_only_if_forced() {
    let bench = bench(NO_SILENCE_MS);
    let host = bench.connection.clone();
    host.start_daemon(&bench.sleeper()).expect("started");
    let directory = bench.setup.directory.clone();
    let refused = heal(&directory, false).expect_err("its run is under way").to_string();
    assert!(refused.contains("has not ended"), "{refused}");
    let ending = heal(&directory, true).expect("ended");
    assert_eq!((ending.left.len(), ending.ended.len()), (0, 1), "{ending:?}");
    bench.agent.join().expect("no panic").expect("it ended well");
    let again = heal(&directory, true).expect("healing once more finds nothing");
    assert_eq!(again, crate::agent::protocol::Ending::default());
}

#[test]
fn a_run_that_reconnects_counts_as_active_until_it_has_been_silent_for_too_long() {
    let bench = bench_at(OFTEN, 2_000);
    bench.connection.start_daemon(&bench.sleeper()).expect("started");
    let directory = bench.setup.directory.clone();
    let lose_it = || {
        bench.local.refused.store(1, Ordering::SeqCst);
        let before = bench.connection.times_lost();
        eventually("the connection is lost", || {
            bench.connection.cut();
            bench.connection.times_lost() > before
        });
    };
    lose_it();
    std::thread::scope(|threads| {
        let healing = threads.spawn(|| heal(&directory, false));
        // An agent that would not wait has ended by then.
        let asked_at = Instant::now();
        eventually("asked", || healing.is_finished() || asked_at.elapsed() > Duration::from_millis(300));
        bench.local.refused.store(0, Ordering::SeqCst);
        let refused = healing.join().expect("no panic").expect_err("it has come back").to_string();
        assert!(refused.contains("has not ended"), "{refused}");
    });
    bench.connection.daemon().expect("the connection is there again");
    lose_it();
    let healed = heal(&directory, false).expect("nobody came back");
    assert_eq!((healed.left.len(), healed.ended.len()), (0, 1), "{healed:?}");
    bench.agent.join().expect("no panic").expect("it ended well");
}

#[test]
fn faults_of_a_killed_agent_are_undone_from_its_journal_alone() {
    let bench = bench(NO_SILENCE_MS);
    let host = bench.connection.clone();
    let daemon = host.start_daemon(&bench.sleeper()).expect("started");
    let answer = bench.connection.call(Work::Nemesis(Request::Apply {
        fault_id: 1,
        resolved: Fault::Pause { target: vec!["n1".to_owned()] },
    }));
    assert!(matches!(&answer, Ok(Answer::Nemesis(Ok(faults))) if faults.len() == 1), "{answer:?}");
    // As if the agent had died at this moment: its journal and notes in another place, its socket gone.
    let copy = bench.root.path().join("copy");
    std::fs::create_dir(&copy).expect("a directory");
    for name in ["journal.jsonl", "daemon.json", "lifecycle.jsonl"] {
        std::fs::copy(bench.setup.directory.join(name), copy.join(name)).expect("copied");
    }
    let journal = std::fs::read_to_string(copy.join("journal.jsonl")).expect("text");
    let moved = journal.replace(&*bench.setup.directory.to_string_lossy(), &copy.to_string_lossy());
    std::fs::write(copy.join("journal.jsonl"), moved).expect("written");
    let ending = heal(&copy, false).expect("healed");
    assert_eq!(ending.undone, ["pause n1"]);
    assert_eq!((ending.left.len(), ending.ended.len()), (0, 1), "{ending:?}");
    assert_eq!(host.process_state(daemon).expect("state"), ProcessState::Gone);
    assert_eq!(heal(&copy, false).expect("again"), crate::agent::protocol::Ending::default());
    bench.finish();
}
