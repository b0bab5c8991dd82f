//! [`Execution`]: the harness, its clients and the nodes, run once under the supervisor.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use labrys_harness::config::{TestConfig, TestOptions};
use labrys_harness::error::{Error, ErrorKind};
use labrys_harness::interrupt;
use labrys_harness::run_directory::RunDirectory;
use labrys_harness::runner::{Ran, Recorded};
use labrys_harness::under_test::System;
use labrys_simulator::probe::Probes;
use labrys_simulator::trace::time_reached;
use labrys_simulator::{Config, DIRECTORY, OUTPUT, Summary, places};
use labrys_testbed::{HARNESS_ADDRESS, OBSERVER_ADDRESS};
use tempfile::TempDir;

use super::environment;
use crate::run::child::{self, Listener, Message, tell};
use crate::run::{Purpose, RunRequest, harness};

/// The hidden command that calls [`serve_supervisor`].
pub const SUPERVISOR: &str = "supervisor-process";
/// The hidden command that calls [`serve_supervised`].
pub const SUPERVISED: &str = "supervised-run";

const SPIN_LIMIT: Duration = Duration::from_secs(10);

/// A run that is this many times slower than real time gets a hint.
const SLOW_RATIO: u32 = 30;

/// One execution of a simulated run.
pub(crate) struct Execution {
    pub supervision: Config,
    pub directory: RunDirectory,
    /// It has no name, so it vanishes however this process ends.
    _trace: File,
    _temporary: Option<TempDir>,
}

impl Execution {
    /// Prepares the first execution of a run, whose `directory` has only its configuration.
    pub fn new(
        request: &RunRequest,
        config: &TestConfig,
        system: &System,
        directory: &RunDirectory,
        listener: Listener<'_>,
    ) -> Result<Execution> {
        child::fetch_images(system, listener)?;
        let trace = tempfile::tempfile().context("creating a temporary file")?;
        let here = match &request.recording {
            Some(recording) if Path::new(&config.system).starts_with(&recording.directory) => {
                recording.directory.clone()
            }
            Some(_) | None => std::env::current_dir()?,
        };
        // What the harness is told must be the same in every checkout.
        let mut options = TestOptions { out: Some(DIRECTORY.into()), ..config.to_options() };
        options.make_relative_to(&here);
        let relative = |file: PathBuf| file.strip_prefix(directory.path()).map(Path::to_owned);
        let mut supervision = Config {
            seed: config.seed.fork("supervisor"),
            date: config.date().unwrap_or_else(labrys_simulator::next_midnight),
            program: Path::new(places::MOVED).join("bin/labrys"),
            arguments: vec![SUPERVISED.to_owned()],
            input: serde_json::to_string(&RunRequest::new(options))?,
            environment: Vec::new(),
            addresses: vec![HARNESS_ADDRESS, OBSERVER_ADDRESS],
            directory: directory.path().to_owned(),
            mirrored: vec![relative(directory.history())?, relative(directory.schedule())?],
            visible: Vec::new(),
            hidden: Vec::new(),
            here: Some(here.clone()),
            moved: environment::moved(system)?,
            stalls: None,
            trace: path_of(&trace),
            spin_limit: SPIN_LIMIT,
            probes: Probes::default(),
        };
        let mut variables = environment::inherited(&here);
        if let Some(recording) = &request.recording {
            recording.restore(&mut variables, &supervision);
            // A user may change an option, e.g. for more logging. A run that `shrink` has made up must not depend on this one.
            let is_replay = matches!(&request.purpose, Purpose::Replay(original) if recording.has_test_of(&original.options));
            if is_replay || recording.has_options_of(config) {
                supervision.stalls = Some(recording.stalls.clone());
            }
        }
        supervision.visible = environment::visible(&supervision, &here, config, system, &variables);
        supervision.hidden =
            environment::hidden(directory, request.all_results(), &here, system, &supervision.visible);
        supervision.environment = environment::completed(variables);
        Ok(Execution { supervision, directory: directory.clone(), _trace: trace, _temporary: None })
    }

    /// Prepares another execution of the same run, in a directory that is thrown away.
    pub fn again(&self, config: &TestConfig, probes: Probes) -> Result<Execution> {
        let trace = tempfile::tempfile().context("creating a temporary file")?;
        let temporary = tempfile::tempdir_in(self.directory.internal())?;
        let directory = RunDirectory::in_empty(temporary.path().to_owned())?;
        directory.write_config(config)?;
        let supervision = Config {
            directory: directory.path().to_owned(),
            trace: path_of(&trace),
            probes,
            ..self.supervision.clone()
        };
        Ok(Execution { supervision, directory, _trace: trace, _temporary: Some(temporary) })
    }

    /// Performs the execution. `listener` gets the warnings of the harness.
    pub fn perform(&self, listener: Listener<'_>) -> Result<(Summary, Recorded)> {
        let summary = self.supervise();
        let reply = self.take_reply(listener);
        if !matches!(reply, Ok(Some(_))) {
            // The harness has had no chance to mask the logs.
            self.directory.mask_secrets(self.directory.path())?;
        }
        let summary = summary?;
        let Error { kind, message } = match reply? {
            Some(Ok(recorded)) if summary.exit_code == 0 => return Ok((summary, recorded)),
            Some(Err(error)) => error,
            Some(Ok(_)) | None => {
                // The signal may have come before the harness could handle it.
                interrupt::check()?;
                anyhow!("the run ended with exit code {}", summary.exit_code).into()
            }
        };
        let mut message = self.with_real_paths(&message);
        // What programs could not use may be why a node has failed.
        if kind == ErrorKind::Environment && !summary.missing.is_empty() {
            let missing = Vec::from_iter(summary.missing).join(", ");
            message += &format!("\nNote: programs tried what the simulator lacks: {missing}");
        }
        bail!(Error { kind, message })
    }

    fn supervise(&self) -> Result<Summary> {
        let started = Instant::now();
        let report = || {
            let reached = time_reached(&self.supervision.trace).unwrap_or(Duration::ZERO);
            let is_slow = started.elapsed() > SPIN_LIMIT + reached * SLOW_RATIO;
            let hint = if is_slow {
                " (a program may be computing without a pause, which takes no virtual time)"
            } else {
                ""
            };
            tell(Message::Progress(format!("simulating: {:.1} s{hint}", reached.as_secs_f64())));
        };
        let call = || child::call(Path::new("/proc/self/exe"), SUPERVISOR, &self.supervision, None, &tell);
        child::with_progress(report, call)
    }

    /// Reads and removes the output of the harness.
    fn take_reply(&self, listener: Listener<'_>) -> Result<Option<Result<Recorded, Error>>> {
        let path = self.directory.path().join(OUTPUT);
        let output = std::fs::read(&path).with_context(|| path.display().to_string())?;
        std::fs::remove_file(&path).with_context(|| path.display().to_string())?;
        Ok(child::receive(&output[..], &|message| {
            if let Message::Warning(warning) = message {
                listener(Message::Warning(self.with_real_paths(&warning)));
            }
        })?)
    }

    /// Rewrites a message of the harness, so that the user can find the files that it names.
    fn with_real_paths(&self, text: &str) -> String {
        text.replace(places::COPY, ".")
            .replace(places::HERE, ".")
            .replace(&format!("{}/cache/labrys", places::MOVED), &labrys_catalog::cache().to_string_lossy())
            .replace(&format!("{DIRECTORY}/"), &format!("{}/", self.directory.path().display()))
    }
}

fn path_of(file: &File) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into()
}

/// Returns the error of the supervisor as the user gets it.
pub(crate) fn explained(error: labrys_simulator::Error) -> anyhow::Error {
    if error == labrys_simulator::Error::Interrupted {
        ErrorKind::Undecided.wrap(error)
    } else {
        anyhow!("{error}. To run the system on real nodes, use `labrys test`")
    }
}

/// Runs the supervisor, which takes over this process.
pub fn serve_supervisor() -> Result<()> {
    child::serve(|config: Config| labrys_simulator::run(&config).map(Some).map_err(explained))
}

/// Runs the harness under the supervisor. Its history is checked outside, where limits on real time hold.
pub fn serve_supervised() -> Result<()> {
    child::serve(|request: RunRequest| {
        interrupt::install_in_child()?;
        std::env::set_current_dir(places::HERE).context(places::HERE)?;
        let (config, system) = request.configure()?;
        match harness::perform(config, system, None, RunDirectory::open(Path::new(DIRECTORY))?)? {
            Ran::Unchecked(recorded) => Ok(Some(recorded)),
            Ran::Checked(_) => bail!("the request is not for the simulator"),
        }
    })
}
