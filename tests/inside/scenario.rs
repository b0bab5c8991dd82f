//! Re-executes this program as a scenario, as root or as an ordinary user.

use std::error::Error;
use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use labrys_testbed::namespaces::{Entered, TestNamespaces, enter};
use nix::sys::signal::{SigHandler, Signal, kill, signal};
use nix::unistd::{Pid, geteuid};

use super::nemesis::run_with_fixture;

/// The first argument of a scenario.
pub const FLAG: &str = "--scenario";

/// The result of a test.
pub type Result<T = (), E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

/// How long `eventually` waits for a condition. A normal wait takes less than a tenth of this time.
pub const DEADLINE: Duration = Duration::from_secs(30);

const NOBODY: u32 = 65_534;

/// The user that runs a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity {
    Root,
    OrdinaryUser,
}

impl fmt::Display for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Identity::Root => "root",
            Identity::OrdinaryUser => "an_ordinary_user",
        })
    }
}

/// Returns the identities that this process can assume.
pub fn identities() -> Vec<Identity> {
    if geteuid().is_root() {
        vec![Identity::Root, Identity::OrdinaryUser]
    } else {
        vec![Identity::OrdinaryUser]
    }
}

/// Returns why `identity` cannot create namespaces on this machine, if it cannot.
pub fn skip_reason(identity: Identity) -> Option<String> {
    match Scenario::new(identity, "exit", &["0"]).run() {
        Ok(finished) if finished.stderr.contains("cannot create namespaces") => {
            Some(finished.stderr)
        }
        // Leave any other failure for the tests to report.
        _ => None,
    }
}

/// A scenario's entry point: acts as the parent outside the namespaces, and runs the body inside.
pub fn main(arguments: &[String]) -> ExitCode {
    match enter() {
        Ok(Entered::Inside(namespaces)) => inside(&namespaces, arguments),
        Ok(Entered::Finished { exit_code, message, .. }) => {
            if let Some(message) = message {
                eprintln!("{message}");
            }
            ExitCode::from(exit_code)
        }
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::from(255)
        }
    }
}

fn inside(namespaces: &TestNamespaces, arguments: &[String]) -> ExitCode {
    let (name, arguments) = arguments.split_first().expect("a scenario has a name");
    let body = super::BODIES.iter().copied().flatten().find(|(candidate, _)| candidate == name);
    let test = super::FIXTURE_TESTS.iter().find_map(|(tests, node_environment, _)| {
        let (_, test) = tests.iter().find(|(candidate, _)| candidate == name)?;
        Some((*node_environment, *test))
    });
    let done = match (body, test) {
        (Some((_, body)), _) => body(namespaces, arguments),
        (None, Some((node_environment, test))) => {
            run_with_fixture(namespaces, arguments, node_environment, test)
        }
        (None, None) => Err("there is no such scenario".into()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{name}: {error}");
            ExitCode::from(1)
        }
    }
}

/// A scenario's name, and the function that it runs inside the namespaces. If the function fails,
/// the scenario exits with 1.
pub type Body = (&'static str, fn(&TestNamespaces, &[String]) -> Result);

/// Termination signals, which scenarios reset to their defaults. The test runner may have inherited
/// them as ignored, e.g. as a background job of a shell without job control.
const TERMINATION_SIGNALS: [Signal; 3] = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM];

pub struct Scenario {
    command: Command,
    // The program is executed through this descriptor, because an ordinary user may lack access to
    // the program's directory.
    _program: File,
}

#[derive(Debug)]
pub struct Finished {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Scenario {
    pub fn new(identity: Identity, name: &str, arguments: &[&str]) -> Scenario {
        let program = File::open("/proc/self/exe").expect("this program");
        let mut command = Command::new(format!("/proc/self/fd/{}", program.as_raw_fd()));
        command.arg0("scenario").arg(FLAG).arg(name).args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // A separate process group, as for a shell job.
        command.current_dir("/").process_group(0);
        if identity == Identity::OrdinaryUser && geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        Scenario { command, _program: program }
            .with_handler(SigHandler::SigDfl, &TERMINATION_SIGNALS)
    }

    /// Sets the disposition of `signals`, which survives exec.
    #[allow(unsafe_code, reason = "pre_exec has no safe form")]
    fn with_handler(mut self, handler: SigHandler, signals: &'static [Signal]) -> Scenario {
        // SAFETY: `signal` is async-signal-safe, and neither SIG_DFL nor SIG_IGN installs a
        // handler.
        unsafe {
            self.command.pre_exec(move || {
                for &number in signals {
                    signal(number, handler)?;
                }
                Ok(())
            });
        }
        self
    }

    pub fn env(mut self, name: &str, value: &str) -> Scenario {
        self.command.env(name, value);
        self
    }

    /// Ignores SIGHUP, like `nohup`.
    pub fn ignoring_hangup(self) -> Scenario {
        self.with_handler(SigHandler::SigIgn, &[Signal::SIGHUP])
    }

    pub fn run(self) -> Result<Finished> {
        self.start()?.finish()
    }

    /// Runs the scenario and returns its output. Fails unless it exits with 0.
    pub fn succeed(self) -> Result<String> {
        let finished = self.run()?;
        if finished.code == Some(0) {
            Ok(finished.stdout)
        } else {
            Err(format!("{finished:#?}").into())
        }
    }

    pub fn start(mut self) -> Result<Running> {
        let child =
            self.command.spawn().map_err(|error| format!("cannot start the scenario: {error}"))?;
        Ok(Running::new(child))
    }
}

/// A running scenario. It is killed on drop.
pub struct Running {
    child: Child,
    lines: BufReader<std::process::ChildStdout>,
}

impl Running {
    fn new(mut child: Child) -> Running {
        let lines = BufReader::new(child.stdout.take().expect("piped"));
        Running { child, lines }
    }

    pub fn pid(&self) -> i32 {
        self.child.id().cast_signed()
    }

    /// Reads the next line of output.
    pub fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        let length = self.lines.read_line(&mut line)?;
        if length == 0 {
            let mut stderr = String::new();
            let pipe = self.child.stderr.take();
            pipe.map(|mut pipe| pipe.read_to_string(&mut stderr));
            return Err(format!("unexpected end of output: {stderr}").into());
        }
        Ok(line.trim().to_owned())
    }

    pub fn signal(&self, signal: Signal) -> Result {
        Ok(kill(Pid::from_raw(self.pid()), signal)?)
    }

    pub fn finish(mut self) -> Result<Finished> {
        let mut stdout = String::new();
        let mut stderr = String::new();
        // Sequential reads cannot deadlock, because the output fits in a pipe.
        self.lines.read_to_string(&mut stdout)?;
        if let Some(mut pipe) = self.child.stderr.take() {
            pipe.read_to_string(&mut stderr)?;
        }
        let status = self.child.wait()?;
        Ok(Finished { code: status.code(), stdout, stderr })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Polls `condition` until it holds. Fails after [`DEADLINE`].
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) -> Result {
    let deadline = Instant::now() + DEADLINE;
    while !condition() {
        if Instant::now() > deadline {
            return Err(format!("not within {} s: {what}", DEADLINE.as_secs()).into());
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

/// Like `assert_eq!`, but returns an error.
pub fn same<T: PartialEq + fmt::Debug>(what: &str, found: T, wanted: T) -> Result {
    if found == wanted {
        Ok(())
    } else {
        Err(format!("{what}: found {found:?}, wanted {wanted:?}").into())
    }
}

/// Fails unless `text` contains `part`.
pub fn contains(text: impl fmt::Display, part: &str) -> Result {
    let text = text.to_string();
    if text.contains(part) { Ok(()) } else { Err(format!("no {part:?} in {text:?}").into()) }
}

/// Creates a world-writable temporary directory.
pub fn open_directory() -> Result<tempfile::TempDir> {
    let directory = tempfile::tempdir()?;
    let everybody = std::fs::Permissions::from_mode(0o777);
    std::fs::set_permissions(directory.path(), everybody)?;
    Ok(directory)
}
