//! Starts tests again inside a run, and passes their results to the test runner.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::{env, panic, thread};

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::PROTOCOL;

/// What `labrys own-test` prints.
#[derive(Deserialize)]
pub(super) struct Outcome {
    #[serde(flatten)]
    pub whole: Ended,
    pub tests: Vec<Ended>,
    pub output: String,
    was_live: bool,
}

/// How a test has ended.
#[derive(Clone, Deserialize)]
pub(super) struct Ended {
    #[serde(default)]
    pub name: String,
    pub passed: bool,
    message: String,
    report: Option<Report>,
}

/// What the inner process tells the outer one.
#[derive(Clone, Deserialize)]
struct Report {
    failure: Option<String>,
}

impl Ended {
    /// Ends `test`, which is on this thread, in the same way.
    #[track_caller]
    pub fn pass_on(self, test: &str) {
        match self.report {
            Some(Report { failure: Some(failure) }) => {
                eprintln!("{}", self.message);
                // The output has the panic's message already, and this does not print it again.
                panic::resume_unwind(Box::new(failure));
            }
            Some(Report { failure: None }) => assert!(self.passed, "{}", self.message),
            None if self.message.is_empty() => fail_without_running(
                test,
                "labrys: the test has not finished this call when it ran again",
            ),
            None => fail_without_running(test, &self.message),
        }
    }
}

/// Runs `tests` of this program in a run that is called `name`, and shows their output. `wrapper`
/// precedes their command.
pub(super) fn run(
    name: &str,
    tests: &[String],
    settings: &Map<String, Value>,
    wrapper: &[&str],
) -> Outcome {
    let outcome = call_labrys(name, tests, settings, wrapper).unwrap_or_else(|error| {
        let message = format!("labrys: {error}");
        let whole = Ended { name: String::new(), passed: false, message, report: None };
        Outcome { whole, tests: Vec::new(), output: String::new(), was_live: false }
    });
    if !outcome.was_live {
        show(outcome.output.as_bytes());
    }
    outcome
}

fn call_labrys(
    name: &str,
    tests: &[String],
    settings: &Map<String, Value>,
    wrapper: &[&str],
) -> io::Result<Outcome> {
    let only: Vec<&str> =
        tests.iter().map(String::as_str).chain(["--exact", "--include-ignored"]).collect();
    let program = env::current_exe()?.display().to_string();
    let command = [wrapper, &[&*program, "--nocapture", "--quiet", "--test-threads=1"], &only];
    let package = env::var("CARGO_PKG_NAME").map(|name| format!("--package={name}"));
    let repeat = ["cargo", "test", package.as_deref().unwrap_or("--workspace"), "--"];
    let request = json!({
        "protocol": PROTOCOL, "name": name, "options": settings, "is_live": true,
        "command": command.concat(), "repeat": ([&repeat[..], &only].concat()),
    });
    let mut labrys = Command::new("labrys");
    labrys.args(["own-test", &request.to_string()]).stdin(Stdio::null());
    // That is where Cargo has started the test, which may have left it since.
    if let Some(package) = env::var_os("CARGO_MANIFEST_DIR") {
        labrys.current_dir(package);
    }
    let mut child = labrys.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(|e| {
        io::Error::other(format!("cannot start `labrys`: {e}. Install it, or add it to PATH"))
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

/// Prints the output of the inner process, without what its libtest says about the tests. The outer
/// one captures that, unless it has `--nocapture`.
pub(super) fn show(output: impl io::Read) {
    let lines = BufReader::new(output).split(b'\n').map_while(Result::ok);
    let mut is_in_summary = false;
    for line in lines.skip_while(Vec::is_empty) {
        let line = String::from_utf8_lossy(&line);
        let is_start =
            line.starts_with("running ") && line.trim_end_matches('s').ends_with(" test");
        if line.starts_with("labrys: ") {
            // Progress must not wait for the end of the test, as what libtest captures does.
            let _ = writeln!(io::stderr(), "{line}");
        } else if line == "failures:" || line.starts_with("test result: ") {
            is_in_summary = line == "failures:";
        } else if !is_in_summary && !is_start && !line.ends_with(" --- FAILED") {
            eprintln!("{line}");
        }
    }
}
