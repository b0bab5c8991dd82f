//! Tests against fake agents that are silent, stalled, slow, or send endless lines.

use std::io::{BufRead, BufReader};
use std::thread::JoinHandle;

use super::*;
use crate::agent::protocol::FromAgent;

/// Timing with a short idle timeout, for tests in which it should expire.
const SHORT_TIMEOUT: Timing = Timing {
    heartbeat_interval: Duration::from_millis(50),
    idle_timeout: Duration::from_millis(400),
    connect_timeout: CONNECT_TIMEOUT,
    max_line_bytes: 1 << 20,
};

/// Timing with an idle timeout that is long enough not to expire by accident on an overloaded
/// machine.
const LONG_TIMEOUT: Timing = Timing { idle_timeout: Duration::from_secs(2), ..SHORT_TIMEOUT };

/// A socket that calls `serve` once for each connection.
pub(super) struct FakeAgent {
    _root: TempDir,
    pub setup: AgentSetup,
    _serving: JoinHandle<()>,
}

pub(super) fn fake_agent(serve: impl Fn(UnixStream) + Send + 'static) -> FakeAgent {
    let root = tempfile::tempdir().expect("a directory");
    let listener = UnixListener::bind(root.path().join("agent.sock")).expect("a socket");
    let setup = setup(root.path(), LONG_TIMEOUT_MS);
    // Runs until the test process exits.
    let serving = std::thread::spawn(move || listener.incoming().flatten().for_each(&serve));
    FakeAgent { _root: root, setup, _serving: serving }
}

impl FakeAgent {
    pub fn connect(&self, timing: Timing) -> Result<AgentConnection, ConnectError> {
        Local::connect(&self.setup, timing).map(|(_, connection)| connection)
    }
}

pub(super) fn write_message(mut stream: &UnixStream, what: &FromAgent) {
    // The harness may have closed the connection.
    let _ = stream.write_all(line(what).expect("a line").as_bytes());
}

fn welcome(stream: &UnixStream) {
    let incarnation = ProcessIdentity { pid: 1, start_ticks: 1 };
    write_message(
        stream,
        &FromAgent::Welcome { incarnation, boot: String::new(), undone: Vec::new() },
    );
}

#[test]
fn a_missing_handshake_times_out() {
    let agent = fake_agent(std::mem::forget);
    let timing = Timing { connect_timeout: Duration::from_millis(400), ..SHORT_TIMEOUT };
    let error = agent.connect(timing).err().expect("no handshake").to_string();
    assert!(error.starts_with("n1: nothing was received for "), "{error}");
}

#[test]
fn a_stalled_agent_is_disconnected_even_if_all_writers_are_blocked() {
    let agent = fake_agent(|stream| {
        welcome(&stream);
        std::mem::forget(stream);
    });
    let connection = agent.connect(SHORT_TIMEOUT).expect("welcome");
    let host = connection.clone();
    let writing = std::thread::spawn(move || {
        host.run("true", &["x".repeat(8 << 20).as_str()])
            .expect_err("the agent does not read")
            .to_string()
    });
    eventually("the connection was closed twice", || connection.times_lost() >= 2);
    connection.close();
    let error = writing.join().expect("no panic");
    assert!(error.contains("the connection was closed"), "{error}");
}

#[test]
fn a_slow_response_does_not_time_out() {
    let agent = fake_agent(|stream| {
        welcome(&stream);
        let requests = BufReader::new(&stream).lines().map_while(Result::ok);
        let Some(request) = requests.into_iter().find(|line| line.contains("\"request\"")) else {
            return;
        };
        let request: ToAgent = serde_json::from_str(&request).expect("a request");
        let ToAgent::Request { id, .. } = request else { panic!("{request:?}") };
        let answer = FromAgent::Response { id, answer: Response::Host(Ok("slow".into())) };
        // The whole response takes longer than the timeout, but each gap is much shorter.
        let text = line(&answer).expect("a line");
        for part in text.as_bytes().chunks(text.len() / 30) {
            std::thread::sleep(LONG_TIMEOUT.idle_timeout / 25);
            let _ = (&stream).write_all(part);
        }
        std::mem::forget(stream);
    });
    let connection = agent.connect(LONG_TIMEOUT).expect("welcome");
    let output = connection.run("true", &[]).expect("the agent responds");
    assert_eq!((output.as_str(), connection.times_lost()), ("slow", 0));
}

#[test]
fn an_endless_line_is_an_error() {
    let agent = fake_agent(|mut stream| {
        welcome(&stream);
        while stream.write_all(&[b'x'; 1 << 16]).is_ok() {}
    });
    let connection = agent.connect(LONG_TIMEOUT).expect("welcome");
    let error = connection.run("true", &[]).expect_err("the line is too long").to_string();
    assert!(
        error.contains("malformed message from the agent: a line of more than 1048576 bytes"),
        "{error}"
    );
}
