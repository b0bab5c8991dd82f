//! Agents that say nothing, take nothing, take their time, or never come to the end of a line. They are written here, a few lines each.

use std::io::{BufRead, BufReader};
use std::thread::JoinHandle;

use super::*;
use crate::agent::protocol::FromAgent;

/// Seldom heard, soon given up.
const HASTY: Pace = Pace {
    heartbeat_every: Duration::from_millis(50),
    receives_within: Duration::from_millis(400),
    opens_within: OPENS_WITHIN,
    line_bytes: 1 << 20,
};

/// Given up only after pauses that a machine under load does not make.
const PATIENT: Pace = Pace { receives_within: Duration::from_secs(2), ..HASTY };

/// What a connection goes to when `serve` is at its other end, for each connection once.
pub(super) struct FakeAgent {
    _root: TempDir,
    pub setup: AgentSetup,
    _serving: JoinHandle<()>,
}

pub(super) fn fake_agent(serve: impl Fn(UnixStream) + Send + 'static) -> FakeAgent {
    let root = tempfile::tempdir().expect("a directory");
    let listener = UnixListener::bind(root.path().join("agent.sock")).expect("a socket");
    let setup = setup(root.path(), NO_SILENCE_MS);
    // Ends with the test's process.
    let serving = std::thread::spawn(move || listener.incoming().flatten().for_each(&serve));
    FakeAgent { _root: root, setup, _serving: serving }
}

impl FakeAgent {
    pub fn connect(&self, pace: Pace) -> Result<AgentConnection, NoAnswer> {
        Local::connect(&self.setup, pace).map(|(_, connection)| connection)
    }
}

pub(super) fn say(mut stream: &UnixStream, what: &FromAgent) {
    // The harness may have cut it.
    let _ = stream.write_all(line(what).expect("a line").as_bytes());
}

fn welcome(stream: &UnixStream) {
    let incarnation = ProcessIdentity { pid: 1, start_ticks: 1 };
    say(stream, &FromAgent::Welcome { incarnation, undone: Vec::new() });
}

#[test]
fn an_agent_that_never_sends_a_greeting_is_given_up() {
    let agent = fake_agent(std::mem::forget);
    let pace = Pace { opens_within: Duration::from_millis(400), ..HASTY };
    let error = agent.connect(pace).expect_err("nobody says anything").to_string();
    assert!(error.starts_with("n1: nothing was received for "), "{error}");
}

#[test]
fn an_agent_that_reads_nothing_is_disconnected_although_all_writers_are_blocked() {
    let agent = fake_agent(|stream| {
        welcome(&stream);
        std::mem::forget(stream);
    });
    let connection = agent.connect(HASTY).expect("welcome");
    let host = connection.clone();
    let writing = std::thread::spawn(move || {
        host.run("true", &["x".repeat(8 << 20).as_str()]).expect_err("nobody takes it").to_string()
    });
    eventually("it was cut twice", || connection.times_lost() >= 2);
    connection.close();
    let error = writing.join().expect("no panic");
    assert!(error.contains("the connection was closed"), "{error}");
}

#[test]
fn a_slow_answer_does_not_count_as_silence() {
    let agent = fake_agent(|stream| {
        welcome(&stream);
        let requests = BufReader::new(&stream).lines().map_while(Result::ok);
        let Some(request) = requests.into_iter().find(|line| line.contains("\"request\"")) else { return };
        let request: ToAgent = serde_json::from_str(&request).expect("a request");
        let ToAgent::Request { id, .. } = request else { panic!("{request:?}") };
        let answer = FromAgent::Response { id, answer: Answer::Host(Ok("slow".into())) };
        // Longer than what would be a silence, in pauses that are far shorter.
        let text = line(&answer).expect("a line");
        for part in text.as_bytes().chunks(text.len() / 30) {
            std::thread::sleep(PATIENT.receives_within / 25);
            let _ = (&stream).write_all(part);
        }
        std::mem::forget(stream);
    });
    let connection = agent.connect(PATIENT).expect("welcome");
    let output = connection.run("true", &[]).expect("it has answered");
    assert_eq!((output.as_str(), connection.times_lost()), ("slow", 0));
}

#[test]
fn an_endless_line_is_an_error_that_says_so() {
    let agent = fake_agent(|mut stream| {
        welcome(&stream);
        while stream.write_all(&[b'x'; 1 << 16]).is_ok() {}
    });
    let connection = agent.connect(PATIENT).expect("welcome");
    let error = connection.run("true", &[]).expect_err("nonsense").to_string();
    assert!(error.contains("makes no sense: a line of more than 1048576 bytes"), "{error}");
}
