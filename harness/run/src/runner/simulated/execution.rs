//! [`Execution`]: the harness, its clients and the nodes, run once in the simulator.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, anyhow, bail};
use labrys_catalog::compose::Resolved;
use labrys_catalog::system::System;
use labrys_checker::verdict::{UnknownKind, Verdict};
use labrys_config::error::{Error, ErrorKind};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, TestOptions, interrupt};
use labrys_simulator::probe::Probes;
use labrys_simulator::trace::time_reached;
use labrys_simulator::{Config, DIRECTORY, OUTPUT, Summary, places};
use labrys_testbed::{HARNESS_ADDRESS, OBSERVER_ADDRESS};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::environment;
use crate::phases::HistoryCheck;
use crate::phases::{Ran, Recorded, Setup};
use crate::runner::child::{self, Listener, Message, tell};
use crate::runner::online_checker::OnlineChecker;
use crate::runner::{Isolation, Purpose, Recording, RunRequest, Until, harness};
use crate::suite::FindSuite;

/// The hidden command that calls [`serve_supervisor`].
pub const SUPERVISOR: &str = "supervisor-process";
/// The hidden command that calls [`serve_supervised`].
pub const SUPERVISED: &str = "supervised-run";

/// See [`Config::spin_limit`]. A lower limit would get past a spinning thread sooner, but mistake
/// more long computations for one.
const SPIN_LIMIT: Duration = Duration::from_secs(10);

/// Slowdown relative to real time beyond which the progress line hints at a busy program. A lower
/// ratio would also blame systems that are merely heavy.
const SLOW_RATIO: u32 = 30;

/// A temporary file that other processes can open. It has no name in any directory, so it
/// disappears however this process ends.
pub struct UnnamedFile(File);

impl UnnamedFile {
    /// Creates an empty one.
    pub fn new() -> Result<UnnamedFile> {
        tempfile::tempfile().map(UnnamedFile).context("creating a temporary file")
    }

    /// Returns a path that opens it.
    pub fn path(&self) -> PathBuf {
        path_of(&self.0)
    }
}

/// One execution of a simulated run.
pub(crate) struct Execution {
    pub supervision: Config,
    pub directory: RunDirectory,
    pub online_checker: OnlineChecker,
    /// It lacks the user's model, which is loaded only for the verdict.
    check: HistoryCheck,
    /// The values of the description's references, which the harness could not look up.
    resolved: Resolved,
    /// The trace, unless the request names a file for it.
    _trace: UnnamedFile,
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
        let trace = UnnamedFile::new()?;
        let here = match &request.recording {
            Some(recording) if Path::new(&config.system).starts_with(&recording.directory) => {
                recording.directory.clone()
            }
            Some(_) | None => std::env::current_dir()?,
        };
        let relative = |file: PathBuf| file.strip_prefix(directory.path()).map(Path::to_owned);
        let mut supervision = Config {
            seed: config.seed.fork("supervisor"),
            // Real nodes have the machine's clock.
            date: config.date().unwrap_or_else(SystemTime::now),
            program: Path::new(places::MOVED).join("bin/labrys"),
            arguments: vec![SUPERVISED.to_owned()],
            input: input(request, config, &system.description.resolved, &here)?,
            environment: Vec::new(),
            addresses: vec![HARNESS_ADDRESS, OBSERVER_ADDRESS],
            directory: directory.path().to_owned(),
            mirrored: vec![relative(directory.history())?, relative(directory.schedule())?],
            visible: Vec::new(),
            hidden: Vec::new(),
            here: Some(here.clone()),
            moved: environment::moved(system)?,
            caches: if config.is_standalone_command() {
                environment::caches(&here)
            } else {
                BTreeMap::new()
            },
            copied: Vec::new(),
            online_checker: None,
            stalls: None,
            busy_loops: None,
            trace: request.trace.clone().unwrap_or_else(|| trace.path()),
            spin_limit: SPIN_LIMIT,
            probes: Probes::default(),
        };
        let mut variables = environment::inherited(&here);
        if let Some(recording) = &request.recording {
            recording.restore(&mut variables, &supervision);
            // Reuse the recorded stalls in a replay, even if the user changed an option such as
            // logging. Do not reuse them for a candidate of `shrink`, which must reproduce without
            // this recording.
            let is_replay = matches!(
                &request.purpose,
                Purpose::Replay(original) if recording.has_test_of(&original.options)
            );
            if is_replay || recording.has_options_of(config) {
                supervision.stalls = Some(recording.stalls.clone());
                supervision.busy_loops.clone_from(&recording.busy_loops);
            }
        }
        supervision.visible = environment::visible(&supervision, &here, config, system, &variables);
        super::temporary_files::lend(&mut supervision, config, system);
        let host = request.scratch.as_ref().map(|scratch| RunDirectory::open(&scratch.host));
        supervision.hidden = environment::hidden(
            host.transpose()?.as_ref().unwrap_or(directory),
            request.all_results(),
            &here,
            system,
            &supervision.visible,
        );
        supervision.environment = environment::completed(variables, system);
        if request.isolation == Isolation::Writes {
            supervision.environment = environment::with_those_of_user(supervision.environment);
        }
        Ok(Execution {
            supervision,
            online_checker: OnlineChecker::new(request, config, directory),
            check: HistoryCheck::new(config, &[], directory)?,
            resolved: system.description.resolved.clone(),
            directory: directory.clone(),
            _trace: trace,
            _temporary: None,
        })
    }

    /// Prepares another execution with the same environment, in a temporary directory.
    pub fn again(&self, config: &TestConfig, probes: Probes) -> Result<Execution> {
        let trace = UnnamedFile::new()?;
        let temporary = tempfile::tempdir_in(self.directory.internal())?;
        let directory = RunDirectory::in_empty(temporary.path().to_owned())?;
        directory.write_config(config)?;
        let request = RunRequest {
            until: Until::as_before(self.online_checker.stopped_by()),
            ..RunRequest::default()
        };
        let here = self.supervision.here.as_ref().context("the run has no current directory")?;
        let supervision = Config {
            directory: directory.path().to_owned(),
            trace: trace.path(),
            input: input(&request, config, &self.resolved, here)?,
            probes,
            ..self.supervision.clone()
        };
        Ok(Execution {
            supervision,
            online_checker: OnlineChecker::new(&request, config, &directory),
            check: HistoryCheck::new(config, &[], &directory)?,
            resolved: self.resolved.clone(),
            directory,
            _trace: trace,
            _temporary: Some(temporary),
        })
    }

    /// Makes the run stop where the recorded one did, by replaying the recorded decisions instead
    /// of checking the history.
    pub fn stop_like(&mut self, recording: &Recording) -> Result<()> {
        if recording.stopped_by.is_some() {
            let answers = self.directory.path().with_file_name("answers");
            // One byte per check: 0 to continue, and a final 1 to stop.
            File::create(&answers)?
                .write_all_at(&[1], recording.questions.saturating_sub(1).into())?;
            self.supervision.online_checker = Some(["/dev/null".into(), answers]);
        }
        Ok(())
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
        // A node may have failed because of something that the simulator does not provide.
        if kind == ErrorKind::Environment && !summary.missing.is_empty() {
            let missing = summary.missing.into_iter().collect::<Vec<_>>().join(", ");
            message += &format!("\nNote: programs tried what the simulator lacks: {missing}");
        }
        bail!(Error { kind, message })
    }

    /// Performs a run of the local testbed in the sandbox, up to its verdict.
    pub fn perform_on_real_nodes(&self, listener: Listener<'_>) -> Result<Verdict> {
        let report = || tell(Message::Progress("running on real nodes".to_owned()));
        let ended = child::with_progress(report, || {
            call_supervisor(&Job::Untraced(self.supervision.clone()))
        });
        let reply = self.take_reply(listener);
        if !matches!(reply, Ok(Some(_))) {
            self.directory.mask_secrets(self.directory.path())?;
            interrupt::check()?;
        }
        ended?;
        match reply?.context("the run ended without a result")? {
            Ok(_) => self.directory.read_verdict(),
            Err(Error { kind, message }) => {
                bail!(Error { kind, message: self.with_real_paths(&message) })
            }
        }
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
        let (mut questions, asker) = std::io::pipe()?;
        let (hearer, mut answers) = std::io::pipe()?;
        let job = Job::Traced(Config {
            online_checker: Some([path_of(&asker), path_of(&hearer)]),
            ..self.supervision.clone()
        });
        let summary = std::thread::scope(|scope| {
            // This ends when the supervisor has gone, and `asker` is closed.
            scope.spawn(move || -> std::io::Result<()> {
                loop {
                    questions.read_exact(&mut [0])?;
                    answers.write_all(&[self
                        .online_checker
                        .should_stop(&self.check, &AtomicBool::new(false))
                        .into()])?;
                }
            });
            let _asker = asker;
            child::with_progress(report, || call_supervisor(&job))
        });
        summary?.context("the supervisor has sent no summary")
    }

    /// Reads and removes the output of the harness.
    fn take_reply(&self, listener: Listener<'_>) -> Result<Option<Result<Recorded, Error>>> {
        let path = self.directory.path().join(OUTPUT);
        let output = std::fs::read(&path).with_context(|| path.display().to_string())?;
        std::fs::remove_file(&path).with_context(|| path.display().to_string())?;
        Ok(child::receive(&output[..], &|message| {
            if let Message::Warning(warning) = message {
                listener(Message::Warning(self.with_real_paths(&warning)));
            } else if let Message::Tests(_) = message {
                listener(message);
            }
        })?)
    }

    /// Rewrites a message of the harness, so that the user can find the files that it names.
    fn with_real_paths(&self, text: &str) -> String {
        text.replace(places::COPY, ".")
            .replace(places::HERE, ".")
            .replace(
                &format!("{}/cache/labrys", places::MOVED),
                &labrys_catalog::load::cache().to_string_lossy(),
            )
            .replace(&format!("{DIRECTORY}/"), &format!("{}/", self.directory.path().display()))
    }
}

/// Returns the serialized request for the harness. For a simulated run it must depend on neither
/// the checkout nor the stop condition.
fn input(
    request: &RunRequest,
    config: &TestConfig,
    resolved: &Resolved,
    here: &Path,
) -> Result<String> {
    let mut inner =
        RunRequest::new(TestOptions { out: Some(DIRECTORY.into()), ..config.to_options() });
    inner.options.make_relative_to(here);
    if config.capabilities().replays {
        inner.options.fail_fast = None;
    } else {
        inner.known.clone_from(&request.known);
    }
    Ok(serde_json::to_string(&(inner, resolved))?)
}

/// What the supervisor's process does in the sandbox.
#[derive(Serialize, Deserialize)]
enum Job {
    Traced(Config),
    Untraced(Config),
}

fn call_supervisor(job: &Job) -> Result<Option<Summary>> {
    let program = std::process::Command::new("/proc/self/exe");
    let (summary, late) = child::call(program, SUPERVISOR, job, &|| false, &tell)?;
    // The story quotes what the nodes have sent and written.
    labrys_sanitize::secrets::adopt(&late);
    Ok(summary)
}

fn path_of(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into()
}

/// Converts an error of the simulator into one for the user.
pub(crate) fn explained(error: labrys_simulator::Error) -> anyhow::Error {
    if error == labrys_simulator::Error::Interrupted {
        ErrorKind::Undecided(UnknownKind::Interrupted).wrap(error)
    } else if let labrys_simulator::Error::Environment { detail, .. } = &error
        && let Some(forbidden) = labrys_testbed::namespaces::NoNamespaces::of_setting(detail)
    {
        forbidden.into()
    } else {
        anyhow!("{error}. To run the system on real nodes, use `labrys test`")
    }
}

/// Runs the supervisor, which takes over this process.
pub fn serve_supervisor() -> Result<()> {
    child::serve(|job: Job| {
        let (summary, late) = labrys_sanitize::secrets::collect_late(|| match job {
            Job::Traced(config) => labrys_simulator::run(&config).map(Some).map_err(explained),
            Job::Untraced(config) => Ok(labrys_simulator::run_untraced(&config).map(|()| None)?),
        })?;
        Ok(Some((summary?, late)))
    })
}

/// Runs the harness in the sandbox. The history of a simulated run is checked outside, where limits
/// on real time hold.
pub fn serve_supervised(find_suite: FindSuite) -> Result<()> {
    child::serve(|(request, resolved): (RunRequest, Resolved)| {
        resolved.adopt();
        std::env::set_current_dir(places::HERE).context(places::HERE)?;
        let (config, system) = request.configure()?;
        let perform = |namespaces| {
            interrupt::install_in_child()?;
            let directory = RunDirectory::open(Path::new(DIRECTORY))?;
            let setup = Setup {
                config: config.clone(),
                system: system.clone(),
                namespaces,
                directory,
                find_suite,
            };
            match harness::perform(&request, setup)? {
                Ran::Unchecked(recorded) => Ok(recorded),
                Ran::Checked(outcome) => {
                    harness::tell_notes_and_warnings(&outcome);
                    Ok(Recorded::default())
                }
            }
        };
        if config.capabilities().replays {
            perform(None).map(Some)
        } else {
            child::in_namespaces(&system, |namespaces| perform(Some(namespaces)))
        }
    })
}
