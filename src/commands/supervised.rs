//! Runs on the testbed `sim`: the ordinary harness, its clients and the nodes all run under the deterministic supervisor.
//!
//! ```text
//! labrys sim                   creates the run directory; afterwards checks the history and writes the report
//!   └─ supervisor-process      traces everything below it
//!        └─ supervised-run     the harness, in a copy of the run directory
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, anyhow, bail};
use labrys_campaign::problems::{self, Seen};
use labrys_campaign::shrink::cause::{Continuation, Experiment};
use labrys_campaign::{JSON_MESSAGES, Message, configure};
use labrys_checker::failure::FailureId;
use labrys_checker::verdict::Validity;
use labrys_harness::config::{Concurrency, RecordedFailure, TestConfig, TestOptions, TestbedKind};
use labrys_harness::faults::{note_of_kept, planned};
use labrys_harness::run_directory::RunDirectory;
use labrys_harness::runner::{self, Ran, Recorded};
use labrys_harness::system::System;
use labrys_harness::{interrupt, only_steps_wall_clocks};
use labrys_reports::story::Subject;
use labrys_sanitize::secrets;
use labrys_seed::Seed;
use labrys_simulator::probe::{Branch, Effect, Probes};
use labrys_simulator::trace::{Difference, first_difference, time_reached};
use labrys_simulator::{Config, DIRECTORY, OUTPUT, Summary, places};
use labrys_testbed::{HARNESS_ADDRESS, OBSERVER_ADDRESS};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::{kept_programs, read_json, run_output, setting, steps};
use crate::exit::{self, Failure, Outcome};
use crate::output::sanitized;
use crate::progress;

pub const SUPERVISOR: &str = "supervisor-process";
pub const RUN: &str = "supervised-run";

/// The file in which the harness inside leaves its [`Recorded`].
const RECORDED: &str = "recorded.json";

/// The file of a run directory that holds its [`Replay`].
const REPLAY: &str = "replay.json";

/// The file of a run directory that holds what each program has [cost](Summary::costs).
const COSTS: &str = "costs.json";

/// A new problem needs a clock step if it shows in none of so many runs with steady clocks.
const STEADY_RUNS: u32 = 4;

const SPIN_LIMIT: Duration = Duration::from_secs(10);

/// A run that is this many times slower than real time gets a hint.
const SLOW_RATIO: u32 = 30;

/// How a run relates to an earlier one.
enum Comparison {
    Identical,
    /// Its options or programs differ.
    OtherRun,
    /// It differs, although nothing is known to have changed.
    Unexplained,
}

/// What identifies an execution.
#[derive(Serialize, Deserialize)]
struct Replay {
    /// The run's `test.toml`, without its output directory.
    options_crc32c: u32,
    /// A hash of the system calls, with their arguments and results, and of the history.
    digest: String,
    history_crc32c: u32,
    /// The first call at which a repetition differed, if one did.
    difference: Option<String>,
    /// The checksum of each executable, library and script, by its path, and of each inherited variable, as `$NAME`. The kernel and the processor have one too.
    inputs_crc32c: BTreeMap<String, u32>,
}

/// Performs a run, checks it, and returns its directory. A run with a new problem is repeated, to show that it replays and to tell its
/// story. If the options come from the `file` of an earlier run, says whether that run was replayed.
pub fn record(
    config: &TestConfig,
    system: &System,
    file: Option<&Path>,
    experiment: Option<&Experiment>,
) -> Result<RunDirectory, Failure> {
    // `file` may be below `latest`, which is about to move.
    let earlier = file.and_then(|file| read_json(&file.with_file_name(REPLAY)));
    let directory = run_output::create_directory(config)?;
    let (mut executions, started) = (Executions::prepare(config, system, directory.path())?, Instant::now());
    executions.first.probes =
        experiment.map(|experiment| probes(experiment, config.seed)).unwrap_or_default();
    if let Some(kept) = experiment.and_then(|experiment| experiment.programs.as_ref()) {
        executions.first.probes.substitutes = kept_programs::substitutes(&executions.first, system, kept);
    }
    // After an error, the harness inside has had no chance to mask the logs.
    let summary = supervise(&executions.first).or_else(|failure| {
        directory.mask_secrets(directory.path()).map_err(Failure::from).and(Err(failure))
    })?;
    let (virtual_s, real_s) = (summary.elapsed.as_secs_f64(), started.elapsed().as_secs_f64());
    eprintln!("simulated {virtual_s:.1} s in {real_s:.1} s: {} system calls", summary.calls);
    let recorded = take_result(&directory, &summary, |text| warning!("{text}"))?;
    labrys_harness::reached::move_records(directory.path(), &config.out);
    let outcome = runner::check_later(config, system, &directory, recorded).map_err(Failure::of_run)?;
    super::test::print_warnings(&outcome);
    if outcome.verdict.validity == Validity::Invalid
        && experiment.is_none()
        && let Err(error) = kept_programs::keep(&executions.first, &summary.programs, system, &directory)
    {
        warning!("the programs of this run could not be kept: {error:#}");
    }
    // The file then tests a fix, wherever it is copied to.
    if let Some(violation) = labrys_checker::failure::Failure::all(&outcome.verdict).first() {
        std::fs::write(directory.config(), RecordedFailure::of(&violation.id).added_to(&config.to_toml()))?;
    }
    // No seed repeats the moment of an interrupt.
    if interrupt::received().is_some() {
        return Ok(directory);
    }
    let mut replay = Replay::of(config, &executions.first, &summary.programs, summary.digest);
    replay
        .inputs_crc32c
        .extend(summary.machine.iter().map(|(name, it)| (name.clone(), crc32c::crc32c(it.as_bytes()))));
    let is_new = experiment.is_none() && executions.has_new_problem(config, system, &directory)?;
    let must_repeat = match earlier.map_or(Comparison::OtherRun, |earlier| replay.compare(&earlier)) {
        Comparison::Identical => outcome.verdict.validity == Validity::Invalid,
        Comparison::OtherRun => is_new,
        Comparison::Unexplained => true,
    };
    let wanted = experiment.and_then(|experiment| experiment.story.as_ref());
    if wanted.is_some() || (must_repeat && experiment.is_none()) {
        let difference = if wanted.is_some() || outcome.verdict.validity == Validity::Invalid {
            executions.repeat_for_story(config, &directory, wanted)?
        } else {
            executions.repeat(Probes::default())?.0
        };
        replay.difference = difference.map(|difference| difference.to_string());
        match &replay.difference {
            _ if interrupt::received().is_some() => replay.difference = None,
            None => eprintln!("repeated: the second run was identical"),
            Some(difference) => warning!("this run does not replay: {difference}"),
        }
    }
    setting::record(config, &executions.first, &summary, &replay.inputs_crc32c)?;
    std::fs::write(directory.path().join(COSTS), serde_json::to_vec_pretty(&summary.costs)?)?;
    std::fs::write(directory.path().join(REPLAY), serde_json::to_vec_pretty(&replay)?)?;
    Ok(directory)
}

fn probes(experiment: &Experiment, seed: Seed) -> Probes {
    let branch = |Continuation { at_ns, number, kept }| Branch {
        at: Duration::from_nanos(at_ns),
        seed: number.map(|number| seed.fork("continuation").fork_index(at_ns).fork_index(number)),
        note: note_of_kept(&kept),
    };
    Probes { branch: experiment.continuation.clone().map(branch), ..Probes::default() }
}

/// Replays `run` in this process, which must have one thread. If it reaches the time `at`, calls `visit` as [`labrys_simulator::inspect`]
/// does.
pub fn replay_until(
    config: &TestConfig,
    system: &System,
    run: &RunDirectory,
    at: Duration,
    visit: impl FnOnce(&Path),
) -> Result<(), Failure> {
    let out = tempfile::tempdir().context("creating a temporary directory")?;
    let directory = RunDirectory::create(out.path(), &config.name, SystemTime::now(), config.seed)?;
    directory.write_config(config)?;
    let mut executions = Executions::prepare(config, system, directory.path())?;
    if let Some(recorded) = read_json::<Replay>(&run.path().join(REPLAY)) {
        recorded.warn_of_changes(config, &executions.first);
    }
    executions.first.probes.stop_at = Some(at);
    match labrys_simulator::inspect(&executions.first, visit) {
        Err(labrys_simulator::Error::Interrupted) => Err(Failure::interrupted()),
        result => Ok(result.map(drop)?),
    }
}

/// Simulates a short run twice, and returns the number of its system calls.
///
/// # Errors
/// Fails if the system cannot be simulated, or the runs differ.
pub fn try_replay(options: TestOptions) -> Result<u64, Failure> {
    let out = tempfile::tempdir().context("creating a temporary directory")?;
    let options = TestOptions {
        testbed: Some(TestbedKind::Sim),
        out: Some(out.path().to_owned()),
        swarm: Some(false),
        nemesis: Some(vec!["none".to_owned()]),
        time_limit: Some(Duration::from_secs(1)),
        rate: Some(10.0),
        concurrency: Some(Concurrency::Threads(4)),
        key_count: Some(2),
        ..options
    };
    let (config, system) = configure(&options, Seed(1)).map_err(Failure::usage)?;
    let directory = RunDirectory::create(&config.out, &config.name, SystemTime::now(), config.seed)?;
    directory.write_config(&config)?;
    let executions = Executions::prepare(&config, &system, directory.path())?;
    let summary = supervise(&executions.first)?;
    take_result(&directory, &summary, |text| warning!("{text}"))?;
    match executions.repeat(Probes::default())?.0 {
        None => Ok(summary.calls),
        Some(difference) => Err(anyhow!("two runs of one seed differ: {difference}").into()),
    }
}

/// A run and its repetition.
struct Executions {
    first: Config,
    /// The names and contents of the files with which the run starts.
    files: Vec<(OsString, Vec<u8>)>,
    /// The traces have no names, so they vanish however this process ends.
    traces: [File; 2],
}

pub(super) fn path_of(file: &File) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into()
}

impl Executions {
    fn prepare(config: &TestConfig, system: &System, directory: &Path) -> Result<Executions, Failure> {
        super::system::fetch_images(system, false)?;
        let trace = || tempfile::tempfile().context("creating a temporary file");
        let traces = [trace()?, trace()?];
        let read = |entry: std::fs::DirEntry| Ok((entry.file_name(), std::fs::read(entry.path())?));
        let files =
            std::fs::read_dir(directory)?.map(|entry| read(entry?)).collect::<std::io::Result<_>>()?;
        Ok(Executions { first: supervision(config, system, directory, path_of(&traces[0]))?, files, traces })
    }

    /// Prepares another execution, in a directory that is thrown away.
    fn second(&self, probes: Probes) -> Result<(TempDir, Config), Failure> {
        let copy = tempfile::tempdir_in(&self.first.directory)?;
        self.files.iter().try_for_each(|(name, content)| std::fs::write(copy.path().join(name), content))?;
        let directory = copy.path().to_owned();
        Ok((copy, Config { directory, trace: path_of(&self.traces[1]), probes, ..self.first.clone() }))
    }

    /// Returns whether the run is the first of its series with some problem. Finds out first which problems need its clock steps, unless
    /// all have been seen without.
    fn has_new_problem(
        &self,
        config: &TestConfig,
        system: &System,
        directory: &RunDirectory,
    ) -> Result<bool, Failure> {
        let seen = Seen::before(config);
        if seen.lacks_any(&problems::of_run(config, directory))
            && only_steps_wall_clocks(config, system, &planned(config)?.schedule)
            && let Err(failure) = self.try_steady_clocks(config, system, directory)
        {
            warning!("it is not known whether this run needs its clock steps: {:#}", failure.error);
        }
        Ok(seen.add(&problems::of_run(config, directory))?)
    }

    /// Repeats the run, but the supervisor ignores its clock steps. Unlike a run without those faults, this one keeps all of its timing
    /// until a program acts on the time of day.
    fn try_steady_clocks(
        &self,
        config: &TestConfig,
        system: &System,
        directory: &RunDirectory,
    ) -> Result<(), Failure> {
        let mut verdicts = Vec::new();
        for number in 0..STEADY_RUNS {
            eprintln!("trying the same run with steady clocks");
            let (copy, mut second) = self.second(Probes { has_steady_clocks: true, ..Probes::default() })?;
            // A program that seeds its random choices with the time may pass by luck.
            second.date += number * Duration::from_secs(61);
            let steady = RunDirectory::open(copy.path())?;
            let recorded = take_result(&steady, &supervise(&second)?, |_| ())?;
            verdicts.push(runner::check_later(config, system, &steady, recorded)?.verdict);
            if interrupt::received().is_some() {
                return Err(Failure::interrupted());
            }
            std::fs::write(directory.steady_verdicts(), serde_json::to_vec(&verdicts)?)?;
            let mut labelled = problems::of_run(config, directory);
            labelled.retain(|problem| problem.needs_clock_step);
            if !Seen::before(config).lacks_any(&labelled) {
                break;
            }
        }
        Ok(())
    }

    /// Performs the second run, and compares it with the first.
    fn repeat(&self, probes: Probes) -> Result<(Option<Difference>, Vec<Effect>), Failure> {
        let (_copy, second) = self.second(probes)?;
        // If only this run fails, its trace ends early.
        let effects = supervise(&second).map_or(Vec::new(), |summary| summary.effects);
        Ok((first_difference(&self.first.trace, &second.trace)?, effects))
    }

    /// Watches the second run. If it is identical, writes the story of the `wanted` failure, or by default of the first.
    fn repeat_for_story(
        &self,
        config: &TestConfig,
        directory: &RunDirectory,
        wanted: Option<&FailureId>,
    ) -> Result<Option<Difference>, Failure> {
        let run = run_output::RecordedRun::read(config, directory)?;
        let subject = Subject::of(run.inputs(), wanted);
        let (difference, effects) = self.repeat(steps::probes(&subject))?;
        if difference.is_none() {
            steps::write_story(directory, &subject, &effects, &config.node_names())?;
        }
        Ok(difference)
    }
}

fn supervision(config: &TestConfig, system: &System, directory: &Path, trace: PathBuf) -> Result<Config> {
    let mut supervision = Config {
        seed: config.seed.fork("supervisor"),
        date: config.date().unwrap_or_else(labrys_simulator::next_midnight),
        program: PathBuf::new(),
        arguments: vec![JSON_MESSAGES.to_owned(), RUN.to_owned()],
        environment: Vec::new(),
        addresses: vec![HARNESS_ADDRESS, OBSERVER_ADDRESS],
        directory: directory.to_owned(),
        visible: Vec::new(),
        here: None,
        moved: BTreeMap::new(),
        stalls: None,
        trace,
        spin_limit: SPIN_LIMIT,
        probes: Probes::default(),
    };
    setting::arrange(&mut supervision, config, system)?;
    Ok(supervision)
}

/// Runs the supervisor in a child process, and shows its progress.
fn supervise(config: &Config) -> Result<Summary, Failure> {
    // The environment can have secrets, so the configuration goes neither on the command line nor in a named file.
    let mut input = tempfile::tempfile().context("creating a temporary file")?;
    serde_json::to_writer(&mut input, config)?;
    std::io::Seek::rewind(&mut input)?;
    let mut command = Command::new("/proc/self/exe");
    command.arg(SUPERVISOR).stdin(input);
    let started = Instant::now();
    let status = || {
        let reached = time_reached(&config.trace).unwrap_or(Duration::ZERO);
        let is_slow = started.elapsed() > SPIN_LIMIT + reached * SLOW_RATIO;
        let hint = if is_slow {
            " (a program may be computing without a pause, which takes no virtual time)"
        } else {
            ""
        };
        format!("simulating: {:.1} s{hint}", reached.as_secs_f64())
    };
    let output = progress::during(status, || interrupt::child_output(&mut command))
        .context("starting the supervisor")?;
    if interrupt::received().is_some() && output.stdout.is_empty() {
        return Err(Failure::interrupted());
    }
    // The supervisor prints only if it panics.
    let panic = String::from_utf8_lossy(&output.stderr);
    let result: Result<Summary, labrys_simulator::Error> = serde_json::from_slice(&output.stdout)
        .map_err(|_| anyhow!("the supervisor ended with {}: {panic}", output.status))?;
    if result == Err(labrys_simulator::Error::Interrupted) {
        return Err(Failure::interrupted());
    }
    let fix = "To run the system on real nodes, use `labrys test`";
    Ok(result.map_err(|error| anyhow!("{error}. {fix}{}", panic.trim_end()))?)
}

/// Returns what the harness inside has recorded, or its error.
fn take_result(directory: &RunDirectory, summary: &Summary, warn: fn(&str)) -> Result<Recorded, Failure> {
    let take = |name: &str| {
        let path = directory.path().join(name);
        let content = std::fs::read(&path).with_context(|| path.display().to_string())?;
        std::fs::remove_file(&path).with_context(|| path.display().to_string()).map(|()| content)
    };
    let seen_from_outside = |text: &str| {
        let text = text
            .replace(places::HERE, ".")
            .replace(&format!("{}/cache/labrys", places::MOVED), &labrys_systems::cache().to_string_lossy());
        text.replace(&format!("{DIRECTORY}/"), &format!("{}/", directory.path().display()))
    };
    let error = Message::receive(&take(OUTPUT)?, |text| warn(&seen_from_outside(text)));
    if summary.exit_code != 0 {
        // The signal may have come before the harness could handle it.
        if error.is_none() && interrupt::received().is_some() {
            return Err(Failure::interrupted());
        }
        let code = if summary.exit_code == exit::USAGE { exit::USAGE } else { exit::ENVIRONMENT };
        let error = error.unwrap_or_else(|| format!("the run ended with exit code {}", summary.exit_code));
        let mut message = seen_from_outside(&error);
        // What programs could not use may be why a node has failed.
        let missing = Vec::from_iter(summary.missing.iter().map(String::as_str)).join(", ");
        if code != exit::USAGE && !missing.is_empty() {
            message += &format!("\nNote: programs tried what the simulator lacks: {}", sanitized(&missing));
        }
        return Err(Failure { code, error: anyhow!(message) });
    }
    Ok(serde_json::from_slice(&take(RECORDED)?)?)
}

impl Replay {
    fn of(config: &TestConfig, supervision: &Config, programs: &BTreeSet<PathBuf>, digest: u64) -> Replay {
        let history =
            setting::checksum(supervision, &supervision.directory.join("history.jsonl")).unwrap_or(0);
        // The programs that the run itself has written are gone.
        let file = |path: &PathBuf| Some((path.display().to_string(), setting::checksum(supervision, path)?));
        // A checksum would help to guess a secret.
        let secret: Vec<String> = secrets::environment().into_keys().collect();
        let variables = supervision.environment.iter().filter(|(name, _)| !secret.contains(name));
        let system = Path::new(&config.system);
        let system =
            supervision.here.as_ref().and_then(|here| system.strip_prefix(here).ok()).unwrap_or(system);
        let system = PathBuf::from_iter(system.iter().filter(|name| *name != "."));
        let place = (
            "the path from the current directory to the system".to_owned(),
            crc32c::crc32c(system.as_os_str().as_encoded_bytes()),
        );
        let variables = variables
            .map(|(name, value)| (format!("${name}"), crc32c::crc32c(value.as_bytes())))
            .chain([place]);
        Replay {
            options_crc32c: setting::options_crc32c(config),
            digest: format!("{digest:016x}{history:08x}"),
            history_crc32c: history,
            difference: None,
            inputs_crc32c: programs.iter().filter_map(file).chain(variables).collect(),
        }
    }

    /// Warns if a replay of this run under `supervision` will differ from it.
    fn warn_of_changes(&self, config: &TestConfig, supervision: &Config) {
        let programs = self.inputs_crc32c.keys().map(PathBuf::from).collect();
        let (now, before) =
            (Replay::of(config, supervision, &programs, 0).inputs_crc32c, &self.inputs_crc32c);
        if let Some(name) = now.keys().find(|name| now.get(*name) != before.get(*name)) {
            warning!("{} has changed, so this replay may differ from the run", sanitized(name));
        }
        if let Some(difference) = &self.difference {
            warning!("this run does not replay: {}", sanitized(difference));
        }
    }

    /// Says whether this run has replayed an earlier one with the same options.
    fn compare(&self, earlier: &Replay) -> Comparison {
        if self.options_crc32c != earlier.options_crc32c {
            return Comparison::OtherRun;
        }
        let (now, before) = (&self.inputs_crc32c, &earlier.inputs_crc32c);
        // Another execution can read other files, which says nothing about the cause.
        let has_changed = |name: &&String| match (now.get(*name), before.get(*name)) {
            (Some(now), Some(before)) => now != before,
            (None, Some(_))
                if name.starts_with('/') && !name.starts_with(places::MOVED) && !Path::new(name).exists() =>
            {
                true
            }
            _ => name.starts_with('$') || name.ends_with(".pyc") && self.digest != earlier.digest,
        };
        let changed: BTreeSet<&String> = now.keys().chain(before.keys()).filter(has_changed).collect();
        let why = match changed.iter().take(5).map(|name| name.as_str()).collect::<Vec<_>>()[..] {
            [] => "no program has changed, but the machine may have".to_owned(),
            ref names => {
                format!("these have changed: {}", sanitized(&names.join(", ").replace(places::HERE, ".")))
            }
        };
        if self.digest == earlier.digest {
            let although = if changed.is_empty() { String::new() } else { format!(", although {why}") };
            eprintln!("replayed: identical to the recorded run{although}");
            return Comparison::Identical;
        }
        let history =
            if self.history_crc32c == earlier.history_crc32c { ". Its history is the same" } else { "" };
        warning!("this run differs from the recorded one: {why}{history}");
        if changed.is_empty() { Comparison::Unexplained } else { Comparison::OtherRun }
    }
}

/// The supervisor's process: reads a [`Config`] from standard input, and prints the result.
pub fn serve_supervisor() -> Outcome {
    let config = serde_json::from_reader(std::io::stdin().lock())?;
    let result = labrys_simulator::run(&config);
    serde_json::to_writer(std::io::stdout().lock(), &result)?;
    Ok(0)
}

/// The harness inside the supervisor.
pub fn run_inside() -> Outcome {
    interrupt::install()?;
    let directory = RunDirectory::open(Path::new(DIRECTORY))?;
    let (config, system) = configure_inside(&directory).map_err(Failure::usage)?;
    let Ran::Unchecked(recorded) = super::test::perform(&config, &system, None, &directory)? else {
        return Err(Failure::usage(anyhow!("only `labrys sim` starts this command")));
    };
    std::fs::write(directory.path().join(RECORDED), serde_json::to_vec(&recorded)?)?;
    Ok(0)
}

fn configure_inside(directory: &RunDirectory) -> Result<(TestConfig, System)> {
    std::env::set_current_dir(places::HERE).context(places::HERE)?;
    let mut options = TestOptions { out: Some(DIRECTORY.into()), ..TestOptions::read(&directory.config())? };
    options.make_relative_to(&places::real_path(Path::new(places::HERE)));
    let Some(seed) = options.seed else { bail!("{} has no seed", directory.config().display()) };
    Ok(configure(&options, seed)?)
}
