//! [`Tester`]: makes all the runs that a request needs.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_config::run_directory::RunDirectory;
use labrys_config::shard::Shard;
use labrys_config::{Sweep, TestConfig, interrupt};
use labrys_recorded::result::RunResult;
use labrys_reports::ViolationSummary;
use labrys_run::runner::{Isolation, Listener, Message, Purpose, RunRequest, Runner};
use labrys_testbed::process::lock;

use crate::agenda::Slot;
use crate::follow_up::fix::FixCheck;
use crate::follow_up::sweep::{SweepLimits, Sweeper, doubt_later_points};
use crate::follow_up::{Caller, Finished};
use crate::placement::on_real_nodes;
use crate::{Ledger, SeriesObserver};

/// Answers requests for runs. One request may take many: see [`Tester::run`].
#[derive(Clone)]
pub struct Tester {
    /// Performs each single run.
    pub runner: Runner,
    /// Receives lines of progress and warnings about many runs.
    pub log: fn(&str),
    /// Limits for sweeps.
    pub sweep: SweepLimits,
    /// Whether simulated runs go to real nodes instead, where that is possible.
    pub(crate) prefers_real_nodes: bool,
    /// The warnings that have been logged. Most apply to every run of a series.
    warned: Arc<Mutex<BTreeSet<String>>>,
    ledger: Option<Arc<Ledger>>,
}

impl Tester {
    /// Creates a tester.
    pub fn new(program: PathBuf, log: fn(&str)) -> Tester {
        Tester {
            runner: Runner::new(program),
            log,
            sweep: SweepLimits::default(),
            prefers_real_nodes: false,
            warned: Arc::default(),
            ledger: None,
        }
    }

    /// Returns a tester whose series go through `ledger`.
    pub fn with_ledger(mut self, ledger: &Arc<Ledger>) -> Tester {
        // With `--out .`, the ledger is among the user's files, and must be hidden from the
        // programs under test.
        if !ledger.path().parent().is_some_and(labrys_config::output::is_output) {
            self.runner.results.push(labrys_config::files::from_here(ledger.path()).into());
        }
        Tester { ledger: Some(Arc::clone(ledger)), ..self }
    }

    /// Performs a run and its follow-ups. After a sweep or the check of a fix, the result is that
    /// of the whole, or of the further run that has decided it.
    pub fn run(&self, request: &RunRequest, listener: Listener<'_>) -> RunResult {
        self.run_for(request, Caller::new(listener))
    }

    /// Like [`Tester::run`], for a caller that has more to say.
    pub fn run_for(&self, request: &RunRequest, caller: Caller<'_>) -> RunResult {
        self.try_run(request, caller).unwrap_or_else(|error| {
            RunResult::failed(request.options.seed.map_or(0, |seed| seed.0), &error)
        })
    }

    /// Executes a simulated run twice.
    ///
    /// # Errors
    /// The system cannot be simulated, or the executions differ.
    pub fn check_replay(&self, request: &RunRequest) -> Result<()> {
        let (config, _) = request.configure()?;
        let listener = |message| self.log_new_warning(request, message);
        let caller = Caller { knows_violation: true, ..Caller::new(&listener) };
        Finished::perform(&self.runner, request, &config, caller)?.check_replay()
    }

    fn try_run(&self, request: &RunRequest, caller: Caller<'_>) -> Result<RunResult> {
        let (config, _) = request.configure()?;
        if let Some(violation) = &request.options.violation
            && config.capabilities().replays
        {
            // The check needs a complete sweep, so ignore this tester's shard.
            let mut whole = self.clone();
            whole.sweep.shard = Shard::default();
            let perform = |request: &RunRequest, further: Caller<'_>| {
                whole.run_for(request, Caller { deadline: caller.deadline, ..further })
            };
            let check = FixCheck { request, config: &config, perform: &perform, caller };
            return check.check(&self.runner, violation);
        }
        if config.sweep == Sweep::WHOLE {
            // Shards start at consecutive seeds. Use the first shard's seed, so that all list the
            // same points.
            let seed = config.seed.0.saturating_sub(self.sweep.shard.number - 1);
            return self.run_sweep(&request.clone().with_seed(seed), config.seed.0, caller);
        }
        if config.points().len() > 1 && matches!(request.purpose, Purpose::Test) {
            let mut result = self.run_sweep(request, config.seed.0, caller)?;
            if result.in_campaign.sweep.is_none() {
                doubt_later_points(&config, &mut result);
            }
            return Ok(result);
        }
        let real = if self.prefers_real_nodes { on_real_nodes(&request.options) } else { None };
        if let Some(real) = &real
            && let Some(result) = self.run_on_real_nodes(request, real, caller)
        {
            return Ok(result);
        }
        let mut result = Finished::perform(&self.runner, request, &config, caller)?.explain()?;
        result.in_campaign.has_not_started_on_real_nodes = real.is_some();
        doubt_later_points(&config, &mut result);
        Ok(result)
    }

    /// Returns `None` if this machine cannot set up the testbed.
    fn run_on_real_nodes(
        &self,
        request: &RunRequest,
        config: &TestConfig,
        caller: Caller<'_>,
    ) -> Option<RunResult> {
        let request = RunRequest {
            options: config.to_options(),
            isolation: Isolation::WritesAndVariables,
            ..request.clone()
        };
        let directory = Mutex::new(None);
        let listener = |message| {
            if let Message::Began(_, path, _) = &message {
                *lock(&directory) = Some(path.clone());
            }
            (caller.listener)(message);
        };
        let caller = Caller { listener: &listener, ..caller };
        let called =
            Finished::perform(&self.runner, &request, config, caller).and_then(Finished::explain);
        let directory = lock(&directory).as_deref().and_then(|path| RunDirectory::open(path).ok());
        let mut result = match called {
            Ok(result) => result,
            Err(error) if interrupt::received().is_some() => {
                RunResult::failed(config.seed.0, &error)
            }
            Err(error) if directory.as_ref().is_some_and(has_begun) => RunResult::failed(
                config.seed.0,
                &error.context("on real nodes, which `real-every = 0` leaves out"),
            ),
            Err(error) => {
                listener(Message::Warning(format!(
                    "this run is simulated, because real nodes cannot be set up: {error:#}"
                )));
                return None;
            }
        };
        result.in_campaign.is_on_real_nodes = true;
        Some(result)
    }

    /// Performs a sweep. Its result has this `seed`, whichever its runs have.
    fn run_sweep(&self, request: &RunRequest, seed: u64, caller: Caller<'_>) -> Result<RunResult> {
        let logged = Mutex::new(Instant::now());
        let listener = |message: Message| {
            self.log_progress(&message, &mut lock(&logged));
            (caller.listener)(message);
        };
        let announce = |run: &RunResult| (caller.announce)(&RunResult { seed, ..run.clone() });
        let sweeper = Sweeper {
            runner: &self.runner,
            request,
            config: &request.configure()?.0,
            limits: &self.sweep,
            caller: Caller { listener: &listener, announce: &announce, ..caller },
        };
        Ok(RunResult { seed, ..sweeper.sweep()? })
    }

    /// Logs a sweep's progress periodically. A series otherwise reports only finished runs, and a
    /// sweep counts as one long run.
    fn log_progress(&self, message: &Message, logged: &mut Instant) {
        /// Often enough to show that the sweep is alive, without flooding a CI log.
        const INTERVAL: Duration = Duration::from_secs(60);
        if let Message::Progress(line) = message
            && self.ledger.is_some()
            && logged.elapsed() >= INTERVAL
        {
            *logged = Instant::now();
            (self.log)(line);
        }
    }

    /// Performs one of many runs. Of its messages, only violations and new warnings are logged.
    pub fn run_quietly(&self, request: &RunRequest) -> RunResult {
        self.run(request, &|message| self.log_new_warning(request, message))
    }

    pub(crate) fn log_new_warning(&self, request: &RunRequest, message: Message) {
        let Some(seed) = request.options.seed else { return };
        match message {
            Message::Warning(warning) if lock(&self.warned).insert(warning.clone()) => {
                self.warn(&format!("seed {seed}: {warning}"))
            }
            Message::Violation(news) => (self.log)(&format!("seed {seed}: {news}")),
            Message::Warning(_)
            | Message::Progress(_)
            | Message::Began(..)
            | Message::Note(_)
            | Message::Step(..)
            | Message::Tests(_) => {}
        }
    }

    /// Performs one run of the campaign `request`, unless the ledger has its result. `seen` are the
    /// violations that need no follow-up.
    pub(crate) fn run_slot(
        &self,
        request: &RunRequest,
        slot: Slot,
        seen: &[ViolationSummary],
        observer: &SeriesObserver<'_>,
    ) -> RunResult {
        let options = slot.options(&request.options);
        let request = RunRequest { options, ..request.clone() }.with_seed(slot.seed);
        let tester = Tester {
            prefers_real_nodes: self.prefers_real_nodes || slot.is_for_real_nodes,
            ..self.clone()
        };
        let listener = |message| match message {
            Message::Progress(activity) => (observer.on_progress)(slot.seed, &activity),
            Message::Tests(tests) => (observer.on_tests)(slot.seed, tests),
            other => self.log_new_warning(&request, other),
        };
        let caller = Caller {
            announce: observer.announce,
            seen,
            is_one_of_many: true,
            ..Caller::new(&listener)
        };
        let result = match &self.ledger {
            Some(ledger) => ledger.perform(&tester, &request, slot.seed, caller),
            None => tester.run_for(&request, caller),
        };
        (observer.on_result)(&result);
        result
    }

    pub(crate) fn warn(&self, warning: &str) {
        (self.log)(&format!("labrys: warning: {warning}"));
    }
}

/// Returns whether a run has started a node or a command.
fn has_begun(run: &RunDirectory) -> bool {
    let nodes = std::fs::read_dir(run.nodes()).into_iter().flatten().flatten();
    let mut records = nodes
        .map(|node| node.path().join(labrys_testbed::lifecycle::LIFECYCLE))
        .chain([run.history()]);
    records.any(|path| path.metadata().is_ok_and(|file| file.len() > 0))
}
