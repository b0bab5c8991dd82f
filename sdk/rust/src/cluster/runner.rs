//! Starts a test again inside a run, and passes its result to the test runner.

use std::cell::Cell;
use std::fmt::Display;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::panic::{self, AssertUnwindSafe, Location};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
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

/// Whether this process executes the body of a test.
static IS_IN_BODY: AtomicBool = AtomicBool::new(false);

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
    /// If `body` fails, or Labrys finds a violation. Also if `body` has not run, as when the
    /// cluster cannot be started, except in a `#[should_panic]` test, which fails by returning.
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
            Err(error) => return fail_without_running(test, &format!("labrys: {error}")),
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
            Some(Report { failure: None }) => assert!(outcome.passed, "{}", outcome.message),
            None if outcome.passed => fail_without_running(
                test,
                "labrys: the test has not finished this call when it ran again",
            ),
            None => fail_without_running(test, &outcome.message),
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

/// Fails a test whose body has not run to its end. A panic would make it pass if it expects one.
#[track_caller]
fn fail_without_running(test: &str, message: &str) {
    assert!(expects_panic(test), "{message}");
    eprintln!("{message}");
}

/// Returns whether libtest says that `test` has `#[should_panic]`. Any other runner says no.
fn expects_panic(test: &str) -> bool {
    // A runner that ignores its arguments would start itself for ever.
    if env::args().any(|argument| argument == "--list") {
        return false;
    }
    let is_listed = |filters: &[&str]| {
        let mut list = Command::new(env::current_exe().ok()?);
        list.args([test, "--exact", "--include-ignored", "--list"]).args(filters);
        // Without this variable, a stable libtest refuses the only flag that tells.
        let listed = list.env("RUSTC_BOOTSTRAP", "1").stdin(Stdio::null()).output().ok()?;
        let line = format!("{test}: test");
        let has_line = String::from_utf8_lossy(&listed.stdout).lines().any(|other| other == line);
        listed.status.success().then_some(has_line)
    };
    is_listed(&[]) == Some(true)
        && is_listed(&["-Zunstable-options", "--exclude-should-panic"]) == Some(false)
}

/// Prints the output of the inner process. libtest captures that, unless it has `--nocapture`.
fn show(output: impl io::Read) {
    let lines = BufReader::new(output).split(b'\n').map_while(Result::ok);
    for line in lines.skip_while(Vec::is_empty).filter(|line| line != b"running 1 test") {
        let line = String::from_utf8_lossy(&line);
        if line.starts_with("labrys: ") {
            // Progress must not wait for the end of the test, as what libtest captures does.
            let _ = writeln!(io::stderr(), "{line}");
        } else {
            eprintln!("{line}");
        }
    }
}

fn run_inside(socket: PathBuf, name: &str, body: impl FnOnce(&Cluster) -> Result<(), Failure>) {
    // The outer process never sees such a call, so no run would be for it.
    assert!(!IS_IN_BODY.load(Ordering::Relaxed), "labrys: `run` cannot be called inside another");
    let cluster = Cluster::connect(socket).unwrap_or_else(|error| panic!("labrys: {error}"));
    if cluster.greeting.test != name {
        return; // Another run is for this call.
    }
    IS_IN_BODY.store(true, Ordering::Relaxed);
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
