//! Helpers that run the store's binary as a child process.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Mutex;
use std::time::Instant;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::TIMEOUT;

/// Returns a command without the store's environment variables.
fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    for variable in ["LABRYS_DEFECTS", "LABRYS_CLOCK_FAULTS", "LABRYS_FAILPOINTS", "LABRYS_LOG"] {
        command.env_remove(variable);
    }
    command.stdin(Stdio::null());
    command
}

pub fn binary() -> Command {
    command(env!("CARGO_BIN_EXE_labrys-store-standalone"))
}

pub fn run(arguments: &[&str]) -> Output {
    binary().args(arguments).output().unwrap()
}

/// Runs a command that must fail, and returns its exit code and its one line on stderr.
pub fn refused(arguments: &[&str]) -> (i32, String) {
    let output = run(arguments);
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(text.trim_end().lines().count(), 1, "one line: {text}");
    (output.status.code().unwrap(), text)
}

/// Returns an unused address, and never the same one twice: a test may take several before it
/// listens on any.
pub fn free_address() -> String {
    static TAKEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    loop {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        if TAKEN.lock().unwrap().insert(address.port()) {
            return address.to_string();
        }
    }
}

/// A node, killed when dropped.
pub struct Node {
    pub child: Child,
    lines: std::sync::mpsc::Receiver<String>,
}

impl Node {
    pub fn start(arguments: &[String], defects_allowed: bool) -> Node {
        let mut command = binary();
        if defects_allowed {
            command.env("LABRYS_DEFECTS", "1");
        }
        command.args(arguments);
        Node::spawn(command)
    }

    /// Starts the binary through the shell `script`, in which `"$@"` is the node's command line.
    pub fn start_in_shell(prefix: &[&str], script: &str, arguments: &[String]) -> Node {
        let words =
            [prefix, &["sh", "-c", script, "sh", env!("CARGO_BIN_EXE_labrys-store-standalone")]]
                .concat();
        let mut command = command(words[0]);
        command.args(&words[1..]).args(arguments);
        Node::spawn(command)
    }

    pub fn spawn(mut command: Command) -> Node {
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let stderr = child.stderr.take().unwrap();
        let (sender, lines) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        Node { child, lines }
    }

    /// Waits for a log line whose `event` field has this value, and returns it.
    pub fn event(&self, event: &str) -> Value {
        self.event_matching(event, |_| true).1
    }

    /// Waits for an `event` line that satisfies `wanted`. Returns all lines read, and that line.
    pub fn event_matching(
        &self,
        event: &str,
        wanted: impl Fn(&Value) -> bool,
    ) -> (Vec<String>, Value) {
        let deadline = Instant::now() + TIMEOUT;
        let mut lines = Vec::new();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let text = self.lines.recv_timeout(left).unwrap_or_else(|why| {
                panic!(
                    "no event {event}: {why}. The last lines: {:#?}",
                    &lines[lines.len().saturating_sub(20)..]
                )
            });
            let line: Value =
                serde_json::from_str(&text).unwrap_or_else(|_| panic!("not JSON: {text}"));
            lines.push(text);
            if line["event"] == event && wanted(&line) {
                return (lines, line);
            }
        }
    }

    /// Waits for the `fatal` event and the exit, and returns the error and the exit code.
    pub fn fatal(&mut self) -> (String, i32) {
        let fatal = self.event("fatal");
        let code = self.child.wait().unwrap().code().unwrap();
        assert_eq!(fatal["exit_code"], code, "{fatal}");
        (fatal["error"].as_str().unwrap().to_owned(), code)
    }

    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.child.id()).unwrap()), signal).unwrap();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the command-line arguments for the only node of a one-node cluster.
pub fn single_node_arguments(address: &str, data_dir: &Path) -> Vec<String> {
    let peers = format!("1={address}");
    let data_dir = data_dir.display().to_string();
    ["--id", "1", "--peers", &peers, "--data-dir", &data_dir, "--election-timeout-ms", "60"]
        .map(str::to_owned)
        .to_vec()
}
