//! [`Runner`]: the door to one run, from its [`RunRequest`] to its [`RunResult`].
//!
//! Each run has a process of its own, because only a process with one thread can create namespaces.
//! `ARCHITECTURE.md` draws the processes below it.

pub(crate) mod child;
pub mod faultless;
mod harness;
mod online_checker;
mod open_files;
mod request;
pub(crate) mod simulated;
mod visibility;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::{Instant, SystemTime};

use anyhow::Result;
use labrys_catalog::system::System;
use labrys_checker::verdict::{UnknownKind, Verdict};
use labrys_config::error::ErrorKind;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, interrupt, output};
use labrys_import::allocator::limit_arenas;
use labrys_import::memory::memory_budget_bytes;
use labrys_recorded::result::RunResult;
use labrys_testbed::namespaces::TestNamespaces;
use tempfile::TempDir;

use self::child::tell;
pub use self::child::{Listener, Message};
pub use self::request::{
    Continuation, Experiment, Isolation, Original, Purpose, RunRequest, Scratch, Until, configure,
};
pub use self::simulated::{
    Comparison, Recording, SUPERVISED, SUPERVISOR, UNCONFIRMED, UnnamedFile, serve_supervised,
    serve_supervisor,
};
use crate::phases::{Ran, Setup};
use crate::suite::FindSuite;

/// Performs runs, each in a child process.
#[derive(Clone)]
pub struct Runner {
    /// The `labrys` binary.
    pub program: PathBuf,
    /// Added to the [`results`](RunRequest::results) of each request.
    pub results: Vec<PathBuf>,
    /// Added to the [`known`](RunRequest::known) violations of each request.
    pub known: BTreeSet<String>,
    /// Further variables in the environment of each run's process.
    pub variables: Vec<(&'static str, PathBuf)>,
}

impl Runner {
    /// Returns a runner that adds nothing to its requests.
    pub fn new(program: PathBuf) -> Runner {
        Runner { program, results: Vec::new(), known: BTreeSet::new(), variables: Vec::new() }
    }

    /// Returns `request` with what this runner adds to each.
    pub fn completed(&self, request: &RunRequest) -> RunRequest {
        let mut completed = request.clone();
        completed.known.extend(self.known.iter().cloned());
        completed.results.extend_from_slice(&self.results);
        completed
    }

    /// Performs exactly one run, which writes a run directory without a report, and interrupts it
    /// at `deadline`. `config` is what the options of the request resolve to.
    ///
    /// # Errors
    /// The run has ended without a verdict.
    pub fn run(
        &self,
        request: &RunRequest,
        config: &TestConfig,
        deadline: Option<Instant>,
        listener: Listener<'_>,
    ) -> Result<RunResult> {
        // Random options depend on what the machine can do, which looks different from inside
        // namespaces.
        let resolved = RunRequest { options: config.to_options(), ..self.completed(request) };
        let mut program = Command::new(&self.program);
        program.envs(self.variables.iter().cloned());
        let is_over = || {
            request.is_cancelled.load(Ordering::Relaxed)
                || deadline.is_some_and(|deadline| Instant::now() >= deadline)
        };
        child::call(program, COMMAND, &resolved, &is_over, listener)
    }

    /// Like [`Runner::run`], in a temporary directory inside `host`. That is
    /// returned too, because dropping it removes the run.
    pub fn run_inside(
        &self,
        host: &RunDirectory,
        request: &RunRequest,
        deadline: Option<Instant>,
        listener: Listener<'_>,
    ) -> Result<(RunResult, TempDir)> {
        let temporary = tempfile::tempdir_in(host.internal())?;
        let scratch =
            Scratch { directory: temporary.path().to_owned(), host: host.path().to_owned() };
        let request = RunRequest { scratch: Some(scratch), ..request.clone() };
        let result = self.run(&request, &request.configure()?.0, deadline, listener)?;
        Ok((result, temporary))
    }
}

/// The hidden command that calls [`serve`].
pub const COMMAND: &str = "run-process";

/// Performs the run that [`Runner::run`] has started this process for.
///
/// # Errors
/// Fails only if the result cannot be sent.
pub fn serve(find_suite: FindSuite) -> Result<()> {
    child::serve(|request: RunRequest| {
        let (config, system) = request.configure()?;
        // The simulator sets the limits of its processes itself.
        if !config.capabilities().has_virtual_time {
            open_files::raise(&config)?;
            limit_arenas(memory_budget_bytes());
        }
        let perform = |namespaces| perform(&request, &config, &system, namespaces, find_suite);
        if config.capabilities().has_namespaces && request.isolation == Isolation::None {
            child::in_namespaces(&system, |namespaces| perform(Some(namespaces)))
        } else {
            perform(None).map(Some)
        }
    })
}

fn perform(
    request: &RunRequest,
    config: &TestConfig,
    system: &System,
    namespaces: Option<TestNamespaces>,
    find_suite: FindSuite,
) -> Result<RunResult> {
    interrupt::install_in_child()?;
    if let Err(error) = labrys_catalog::bugs::load(&config.system) {
        tell(Message::Warning(format!("known bugs will not be recognized: {error}")));
    }
    let directory = match &request.scratch {
        Some(scratch) => RunDirectory::in_empty(scratch.directory.clone())?,
        None => RunDirectory::create(&config.out, &config.name, SystemTime::now(), config.seed)?,
    };
    let _in_progress = directory.hold();
    let style = crate::swarm::Style::of(config).map(|style| style.to_string());
    tell(Message::Began(config.seed.0, directory.path().to_owned(), style));
    directory.write_config(config)?;
    if let Purpose::Observation { probes, effects } = &request.purpose {
        simulated::observe(request, config, system, &directory, probes, effects)?;
        return Ok(RunResult { seed: config.seed.0, ..RunResult::default() });
    }
    let performed = if config.capabilities().has_virtual_time {
        simulated::perform(request, config, system, &directory)
    } else if request.isolation == Isolation::None {
        let setup = Setup {
            config: config.clone(),
            system: system.clone(),
            namespaces,
            directory: directory.clone(),
            find_suite,
        };
        perform_on_real_nodes(request, setup)
    } else {
        simulated::Execution::new(request, config, system, &directory, &tell)?
            .perform_on_real_nodes(&tell)
    };
    if let Ok(verdict) = &performed
        && simulated::is_discarded(request, config, verdict)
    {
        return directory.remove().map(|()| RunResult::of_verdict(config, verdict));
    }
    for written in [directory.nodes(), directory.internal()] {
        if let Err(error) = output::keep_pytest_out(&written) {
            tell(Message::Warning(format!("{}: {error}", written.display())));
        }
    }
    let error = match performed {
        Ok(verdict) => return RunResult::of_run(config, &directory, &verdict),
        Err(error) => error,
    };
    // What was recorded before a signal, or before a machine was lost, is worth a report.
    let is_interrupt = ErrorKind::of(&error) == ErrorKind::Undecided(UnknownKind::Interrupted);
    if (config.has_machines() || is_interrupt) && directory.has_verdict() {
        let run_directory = Some(directory.path().to_owned());
        return Ok(RunResult { run_directory, ..RunResult::failed(config.seed.0, &error) });
    }
    Err(error)
}

fn perform_on_real_nodes(request: &RunRequest, setup: Setup) -> Result<Verdict> {
    let Ran::Checked(outcome) = harness::perform_with_output_hidden(request, setup)? else {
        unreachable!("only a simulated run is checked later");
    };
    harness::tell_notes_and_warnings(&outcome);
    Ok(outcome.verdict)
}
