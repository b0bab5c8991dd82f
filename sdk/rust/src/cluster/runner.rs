//! Starts a test again inside a run, and passes its result to the test runner.

use std::cell::Cell;
use std::fmt::Display;
use std::io::{self, BufRead as _, BufReader};
use std::panic::{self, AssertUnwindSafe, Location};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, thread};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{Cluster, PROTOCOL};

/// Prepares a test of `system`: the directory of a `system.toml`, or a built-in name.
pub fn test(system: impl AsRef<Path>) -> Test {
    Test { settings: Map::new(), options: Vec::new() }.set("system", system.as_ref())
}

/// The settings of a test.
#[must_use = "nothing is tested without `run`"]
#[derive(Clone, Debug)]
pub struct Test {
    settings: Map<String, Value>,
    options: Vec<String>,
}

/// An error that has ended a test. `?` makes one of any error, and notes the line.
pub struct Failure(String);

impl<E: Display> From<E> for Failure {
    #[track_caller]
    fn from(error: E) -> Failure {
        Failure(format!("error at {}:\n{error:#}", Location::caller()))
    }
}

#[derive(Deserialize)]
struct Outcome {
    passed: bool,
    message: String,
    output: String,
    was_live: bool,
    report: Option<Report>,
}

/// What the inner process tells the outer one.
#[derive(Deserialize)]
struct Report {
    failure: Option<String>,
}

/// Ends the inner process with the test's thread, once the test has dropped its fixtures. libtest
/// would go on to print a second summary, and to apply `#[should_panic]` a second time.
struct ExitWithThread;

impl Drop for ExitWithThread {
    fn drop(&mut self) {
        std::process::exit(0);
    }
}

thread_local! {
    /// How often the test on this thread has called `run`.
    static RUNS: Cell<u32> = const { Cell::new(0) };
    static EXIT: ExitWithThread = const { ExitWithThread };
}

impl Test {
    /// Sets any key of a campaign, such as `workload`, `nemesis`, `needs` or `spare-nodes`.
    pub fn set(mut self, key: &str, value: impl Serialize) -> Test {
        self.settings.insert(key.to_owned(), json!(value));
        self
    }

    /// Sets the number of nodes.
    pub fn nodes(self, count: usize) -> Test {
        self.set("nodes", count)
    }

    /// Sets one of the system's own options.
    pub fn option(mut self, name: &str, value: impl Display) -> Test {
        self.options.push(format!("{name}={value}"));
        let options = self.options.clone();
        self.set("option", options)
    }

    /// Calls `body` with a new cluster. Call it on the thread of a `#[test]`.
    ///
    /// The nodes are in the namespaces of a run, so `body` runs in a second process, which executes
    /// this test again. The code after this call does not see what `body` assigns to variables.
    ///
    /// # Panics
    /// If `body` fails, Labrys finds a violation, or the cluster cannot be started. So give
    /// `#[should_panic]` the `expected` message.
    #[track_caller]
    pub fn run(self, body: impl FnOnce(&Cluster) -> Result<(), Failure>) {
        let thread = thread::current();
        let Some(test) = thread.name().filter(|name| *name != "main") else {
            panic!("labrys: call `run` on the thread of a #[test], whose name it needs");
        };
        RUNS.set(RUNS.get() + 1);
        let name = if RUNS.get() == 1 { test.into() } else { format!("{test} ({})", RUNS.get()) };
        if let Some(socket) = env::var_os("LABRYS_CONTROL") {
            return run_inside(socket.into(), &name, body);
        }
        let outcome = match self.run_outside(test, &name) {
            Ok(outcome) => outcome,
            Err(error) => panic!("labrys: {error}"),
        };
        if !outcome.was_live {
            show(outcome.output.as_bytes());
        }
        match outcome.report {
            Some(Report { failure: Some(failure) }) => {
                eprintln!("{}", outcome.message);
                // The output has the panic's message already, and this does not print it again.
                panic::resume_unwind(Box::new(failure));
            }
            _ if !outcome.passed => panic!("{}", outcome.message),
            Some(Report { failure: None }) => {}
            None => panic!("labrys: the test has not reached this call when it ran again"),
        }
    }

    fn run_outside(self, test: &str, name: &str) -> io::Result<Outcome> {
        let only = [test, "--exact", "--include-ignored"];
        let program = env::current_exe()?.display().to_string();
        let command = [&[&*program, "--nocapture", "--quiet", "--test-threads=1"], &only[..]];
        let package = env::var("CARGO_PKG_NAME").map(|name| format!("--package={name}"));
        let repeat = ["cargo", "test", package.as_deref().unwrap_or("--workspace"), "--"];
        let request = json!({
            "protocol": PROTOCOL, "name": name, "options": self.settings, "is_live": true,
            "command": command.concat(), "repeat": ([&repeat[..], &only].concat()),
        });
        let mut labrys = Command::new("labrys");
        labrys.args(["own-test", &request.to_string()]).stdin(Stdio::null());
        let mut child =
            labrys.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(|e| {
                io::Error::other(format!(
                    "cannot start `labrys`: {e}. Install it, or add it to PATH"
                ))
            })?;
        let live = child.stderr.take().expect("it is piped");
        let ending = thread::spawn(|| child.wait_with_output());
        show(live);
        let ended = ending.join().expect("waiting does not panic")?;
        serde_json::from_slice(&ended.stdout).map_err(|_| {
            let status = ended.status;
            io::Error::other(format!("`labrys own-test` has no result ({status}). Update labrys"))
        })
    }
}

/// Prints the output of the inner process. libtest captures that, unless it has `--nocapture`.
fn show(output: impl io::Read) {
    let lines = BufReader::new(output).split(b'\n').map_while(Result::ok);
    for line in lines.skip_while(Vec::is_empty).filter(|line| line != b"running 1 test") {
        eprintln!("{}", String::from_utf8_lossy(&line));
    }
}

fn run_inside(socket: PathBuf, name: &str, body: impl FnOnce(&Cluster) -> Result<(), Failure>) {
    let cluster = Cluster::connect(socket).unwrap_or_else(|error| panic!("labrys: {error}"));
    if cluster.greeting.test != name {
        return; // Another run is for this call.
    }
    let failure = match panic::catch_unwind(AssertUnwindSafe(|| body(&cluster))) {
        Ok(Ok(())) => None,
        Ok(Err(Failure(message))) => {
            eprintln!("{message}");
            Some(("error", message))
        }
        Err(payload) => {
            let text = payload.downcast_ref::<String>().map(String::as_str);
            let text = text.or(payload.downcast_ref::<&str>().copied());
            Some(("panic", text.unwrap_or("a value that is no text").to_owned()))
        }
    };
    let mut finish = json!({"call": "finish", "report": {}});
    if let Some((error, message)) = &failure {
        finish["failure"] = json!({"error": error, "message": message});
        finish["report"]["failure"] = json!(message);
    }
    cluster.call::<()>(finish).unwrap_or_else(|error| panic!("labrys: {error}"));
    EXIT.with(|_| ());
    // The rest of the test belongs to the outer process.
    panic::resume_unwind(Box::new(()));
}
