//! Describes runs for their reports, and finds the runs in a directory for its index.
//!
//! Each report has a small `summary.json`, so that the index need not read verdicts. Runs that
//! leave no directory, such as the valid ones of a gate, are listed in `OUT/NAME/runs.json`, which
//! the next series of that name replaces.

use std::fs;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, ensure};
use labrys_checker::observer::applied_faults;
use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_config::error::usage;
use labrys_config::files::{check_own_file, from_here, write_file, write_own_file};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, TestbedKind};
use labrys_history::History;
use labrys_import::StoredRun;
use labrys_reports::ci::{Case, Suite};
use labrys_reports::runs::{Links, RunSummary};
use labrys_reports::{Arrival, Arrivals, Inputs, NodeLog, RunDescription, report};
use labrys_sanitize::shell;
use labrys_stored::Format;
use serde::de::DeserializeOwned;
use walkdir::WalkDir;

use crate::result::RunResult;
use crate::violations;

/// The summary of a run, relative to its directory.
pub const SUMMARY: &str = "report/summary.json";
/// The file in a run's directory that says that it was cut short, and that its series has repeated
/// it.
pub const REPLACED: &str = "internal/replaced";
/// The file that lists the runs without a directory.
pub const LIST: &str = "runs.json";
/// Why a series is unknown, although no run that counts is.
pub const TOO_MANY_MISSED: &str = "In half of the runs or more, a fault had no effect.";

/// Runs are at most this deep in a directory: `SHARD/NAME/RUN`.
const MAX_DEPTH: usize = 3;
/// Maximum number of bytes that a report reads from the end of a log. It bounds the memory that a
/// verbose node costs.
const LOG_BYTES: u64 = 32 << 20;
/// A run without a verdict is in progress if it has written to its directory within this time. A
/// longer time tolerates quiet phases, but lists a killed run as running for longer.
const IDLE_LIMIT: Duration = Duration::from_secs(60);

/// A finished run, loaded from its directory.
pub struct RecordedRun<'a> {
    config: &'a TestConfig,
    directory: &'a RunDirectory,
    history: History,
    /// What its reports say about it, besides the history and the verdict.
    pub description: RunDescription,
    /// Its verdict.
    pub verdict: Verdict,
}

impl<'a> RecordedRun<'a> {
    /// Loads the run of `config`.
    pub fn read(config: &'a TestConfig, directory: &'a RunDirectory) -> Result<RecordedRun<'a>> {
        Ok(RecordedRun {
            config,
            directory,
            history: directory.read_history()?,
            description: describe(config, directory),
            verdict: directory.read_verdict()?,
        })
    }

    /// Returns the results for CI.
    pub fn suite(&self) -> Suite {
        Suite::of(&self.inputs(), Some(&self.page()))
    }

    /// Returns what its reports are made from.
    pub fn inputs(&self) -> Inputs<'_> {
        Inputs { history: &self.history, verdict: &self.verdict, run: &self.description }
    }

    /// Returns the path of its report.
    pub fn page(&self) -> PathBuf {
        self.directory.report().join("index.html")
    }

    /// Writes its report.
    pub fn write_report(&self) -> Result<()> {
        write_report(self.config, self.directory, &self.inputs()).map(drop)
    }

    /// Writes its report. An error must not hide a violation, so an invalid run is then left
    /// without a report, which its summary says.
    pub fn write_report_if_possible(&self) -> Result<()> {
        match self.write_report() {
            Err(_) if self.verdict.validity == Validity::Invalid => {
                // These would show an earlier state.
                let _ = fs::remove_file(self.page());
                let _ = fs::remove_file(self.directory.path().join(SUMMARY));
                Ok(())
            }
            written => written,
        }
    }

    /// Returns its outcome.
    pub fn result(&self) -> RunResult {
        RunResult::of_history(self.config, self.directory, &self.verdict, &self.history)
    }
}

/// Returns the description of a recorded run, without its logs.
pub fn describe(config: &TestConfig, directory: &RunDirectory) -> RunDescription {
    let table: toml::Table = config.to_toml().parse().unwrap_or_default();
    let plain =
        |value: &toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease");
    RunDescription {
        history: cited_history(directory),
        started: directory.started(),
        story: read_json(&directory.story()),
        violations: violations::of_run(config, directory),
        command: repeat_command(config.testbed, &directory.config()),
        configuration: table.iter().map(|(name, value)| (name.clone(), plain(value))).collect(),
        versions: vec![
            ("labrys".to_owned(), env!("CARGO_PKG_VERSION").to_owned()),
            ("kernel".to_owned(), kernel.as_deref().unwrap_or("unknown").trim().to_owned()),
        ],
        ..describe_config(config)
    }
}

/// Returns the file whose lines the reports cite. A long run has no single one.
pub(crate) fn cited_history(directory: &RunDirectory) -> String {
    if directory.is_long() { String::new() } else { from_here(directory.history()) }
}

/// Returns what the configuration alone says about a run.
pub fn describe_config(config: &TestConfig) -> RunDescription {
    let testbed = match config.testbed {
        TestbedKind::Sim => "simulated".to_owned(),
        TestbedKind::Netns => "real".to_owned(),
        TestbedKind::Ssh | TestbedKind::Attached => format!("real ({})", config.testbed),
    };
    let faults = if config.sweep != labrys_config::Sweep::OFF {
        vec!["a sweep".to_owned()]
    } else if config.faults.0.is_empty() {
        config.nemesis.iter().filter(|kind| *kind != "none").cloned().collect()
    } else {
        vec!["a given schedule".to_owned()]
    };
    RunDescription {
        name: config.name.clone(),
        system: if config.system == "." { &config.name } else { &config.system }.clone(),
        defects: config.defect.clone(),
        workload: if config.has_command() {
            labrys_sanitize::secrets::mask(&config.command.join(" "))
        } else {
            config.workload.clone()
        },
        nodes: config.node_names(),
        groups: config
            .groups
            .iter()
            .map(|group| (group.name.clone(), group.nodes.clone()))
            .collect(),
        seed: Some(config.seed.0),
        concurrency: Some(config.threads() as u64),
        testbed,
        faults,
        ..RunDescription::default()
    }
}

/// Returns the command that repeats a run. The path in it is relative, so that the command also
/// works in the downloaded artifacts of a CI job.
pub fn repeat_command(testbed: TestbedKind, file: &Path) -> String {
    format!("{} {}", testbed.command(), shell::path(from_here(file)))
}

/// Writes the report of a run, with the nodes' logs, and returns the path of its page.
pub fn write_report(
    config: &TestConfig,
    directory: &RunDirectory,
    inputs: &Inputs<'_>,
) -> Result<PathBuf> {
    let run = RunDescription {
        logs: node_logs(directory),
        cause: read_optional(&directory.cause())?,
        story: read_optional(&directory.story())?,
        ..inputs.run.clone()
    };
    remove_links(&directory.report());
    let page = report::write(&directory.report(), &Inputs { run: &run, ..*inputs })
        .context("writing the report")?;
    let duration_ms = inputs.history.events().last().map(|event| event.time_ns / 1_000_000);
    let summary = RunSummary {
        duration_ms,
        fault_count: Some(applied_faults(inputs.history).len()),
        ..with_result(RunSummary::of(run), &RunResult::of_verdict(config, inputs.verdict))
    };
    write_file(&directory.suite(), serde_json::to_vec(&Suite::of(inputs, Some(&page)))?)?;
    write_own_file(&directory.path().join(SUMMARY), serde_json::to_vec(&summary)?, &has_summaries)?;
    Ok(page)
}

/// Removes the links in the report of a run, which no run creates and a stranger's may have.
fn remove_links(report: &Path) {
    let entries = WalkDir::new(report).follow_root_links(false).min_depth(1).max_depth(1);
    for link in entries.into_iter().flatten().filter(walkdir::DirEntry::path_is_symlink) {
        // If it stays, writing the report names it.
        let _ = fs::remove_file(link.path());
    }
}

/// Returns whether `start` is that of a [`SUMMARY`] or a [`LIST`].
pub fn has_summaries(start: &str) -> bool {
    start.trim() == "[]"
        || [r#""defects":["#, r#""testbed":""#, r#""duration_ms":"#]
            .iter()
            .all(|field| start.contains(field))
}

/// Returns the case for CI of one run among many. If its report is missing, it has only the
/// verdict.
pub fn case(run: &RunResult) -> Case {
    if run.is(Validity::Valid) {
        return Case::of_run(run.seed, run.validity, &run.reason, "");
    }
    let suite: Option<Suite> = run.directory().ok().and_then(|it| read_json(&it.suite()));
    let details = suite.map(|suite| Suite { report: from_here(&suite.report), ..suite }.details());
    Case::of_run(run.seed, run.validity, &run.to_string(), &details.unwrap_or_default())
}

/// Returns the results for CI of the series `name`: its `cases`, one for each run, and a further
/// one if none of them shows that the series has this `validity`.
pub fn suite(name: &str, mut cases: Vec<Case>, validity: Validity) -> Suite {
    let worst = cases.iter().map(|case| case.validity.unwrap_or(Validity::Invalid)).max();
    if worst < Some(validity) {
        let reason = match validity.unknown_kind() {
            Some(UnknownKind::FaultMissed) => TOO_MANY_MISSED,
            Some(UnknownKind::Interrupted) => "It was interrupted.",
            _ => "It did not make all its runs.",
        };
        cases.push(Case::new("the series", "", Some(validity), reason, ""));
    }
    Suite::of_campaign(name, cases)
}

/// Reads `nodes/*/*.log`. The nodes under test can write anything into these directories, so links
/// and special files are skipped.
pub(crate) fn node_logs(directory: &RunDirectory) -> Vec<NodeLog> {
    let files = WalkDir::new(directory.nodes())
        .follow_root_links(false)
        .min_depth(2)
        .max_depth(2)
        .sort_by_file_name();
    // Without them, the lines are placed by their timestamps.
    let mut arrivals: Arrivals = read_json(&directory.arrivals()).unwrap_or_default();
    let read = |entry: walkdir::DirEntry| {
        entry
            .path()
            .extension()
            .filter(|extension| *extension == "log" && entry.file_type().is_file())?;
        let mut file = fs::File::open(entry.path()).ok()?;
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(entry.metadata().ok()?.len().saturating_sub(LOG_BYTES))).ok()?;
        file.take(LOG_BYTES).read_to_end(&mut bytes).ok().filter(|length| *length > 0)?;
        let name = entry.path().strip_prefix(directory.nodes()).ok()?.to_string_lossy();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        // They count the lines that the node wrote. This text has others if it is only the end of
        // the file, or if a secret of several lines was masked.
        let is_of_text = |all: &Vec<Arrival>| {
            all.last().is_some_and(|last| last.lines == text.lines().count() as u64)
        };
        Some(NodeLog {
            arrivals: arrivals.remove(&*name).filter(is_of_text).unwrap_or_default(),
            node: entry.path().parent()?.file_name()?.to_string_lossy().into_owned(),
            path: format!("../{}", entry.path().strip_prefix(directory.path()).ok()?.display()),
            text,
        })
    };
    files.into_iter().flatten().filter_map(read).collect()
}

/// Returns `summary` with the verdict or the error of `result`.
pub fn with_result(summary: RunSummary, result: &RunResult) -> RunSummary {
    // A violation without evidence has no anomaly.
    let anomaly = match result.violates.first() {
        Some(violation) if result.anomaly.is_empty() => violation.id.to_string(),
        Some(_) | None => result.anomaly.clone(),
    };
    let reason = result.failure.error.clone().unwrap_or_else(|| result.reason.clone());
    let outages = result.scope.outages.clone();
    RunSummary { validity: result.validity, anomaly, reason, outages, ..summary }
}

/// Returns the runs below `root`, newest first. Follows no links.
pub fn find(root: &Path) -> Vec<RunSummary> {
    let mut runs: Vec<RunSummary> = Vec::new();
    let mut entries = WalkDir::new(root).max_depth(MAX_DEPTH).sort_by_file_name().into_iter();
    while let Some(entry) = entries.next() {
        let Some(entry) =
            entry.ok().filter(|entry| entry.file_type().is_dir() || entry.depth() == 0)
        else {
            continue;
        };
        let run = if entry.depth() > 0 { recorded(entry.path()) } else { None };
        match run {
            Some(run) => {
                let path =
                    entry.path().strip_prefix(root).unwrap_or(entry.path()).display().to_string();
                // A replaced run does not count in its series either.
                if run.validity == Some(Validity::Invalid) || !entry.path().join(REPLACED).exists()
                {
                    runs.push(RunSummary { path, ..run });
                }
                entries.skip_current_dir();
            }
            None => runs
                .extend(read_json::<Vec<RunSummary>>(&entry.path().join(LIST)).unwrap_or_default()),
        }
    }
    runs.sort_by(|a, b| b.started.cmp(&a.started));
    runs
}

/// Reads a JSON file that not every run has.
pub fn read_optional<T: DeserializeOwned>(file: &Path) -> Result<Option<T>> {
    let read = || -> Result<Option<T>> {
        match fs::symlink_metadata(file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            metadata => ensure!(metadata?.is_file(), "it is not a regular file"),
        }
        Ok(Some(serde_json::from_slice(&labrys_stored::read(file)?)?))
    };
    read().map_err(|error| {
        usage(anyhow!(
            "{}: {error}. Restore this file, or remove it to continue without it",
            file.display()
        ))
    })
}

/// Reads a JSON file for an index, which lists damaged runs too. Returns `None` for a link, a
/// special file or a malformed one.
pub fn read_json<T: DeserializeOwned>(file: &Path) -> Option<T> {
    serde_json::from_slice(read_text(file)?.as_bytes()).ok()
}

/// Reads the verdict of a run for an index, like [`read_json`].
pub fn read_verdict(run: &RunDirectory) -> Option<Verdict> {
    if run.verdict().is_symlink() || run.first_run().verdict().is_symlink() {
        return None;
    }
    run.read_verdict().ok()
}

/// Reads a file, unless it is a link or a special file.
pub fn read_text(file: &Path) -> Option<String> {
    fs::symlink_metadata(file).ok().filter(fs::Metadata::is_file)?;
    String::from_utf8(labrys_stored::read(file).ok()?).ok()
}

/// Returns the summary of the run in `path`, or `None` if it is not a run directory.
pub fn recorded(path: &Path) -> Option<RunSummary> {
    if let Err(error) = StoredRun::at(path) {
        return Some(RunSummary { reason: format!("{error:#}"), ..RunSummary::default() });
    }
    // A summary has no version of its own, and may mean something else in a later one.
    if let Some(verdict) = read_text(&path.join("verdict.json"))
        && let Err(newer @ labrys_stored::Error::Newer { .. }) =
            Format::Verdict.check(verdict.as_bytes())
    {
        return Some(RunSummary { reason: newer.to_string(), ..RunSummary::default() });
    }
    if let Some(summary) = read_json(&path.join(SUMMARY)) {
        return Some(RunSummary {
            has_report: path.join("report/index.html").is_file(),
            ..summary
        });
    }
    fs::symlink_metadata(path.join("test.toml")).ok().filter(fs::Metadata::is_file)?;
    let directory = RunDirectory::open(path).ok()?;
    let summary = match directory.read_config() {
        Err(_) => {
            RunSummary { reason: "test.toml cannot be read".to_owned(), ..RunSummary::default() }
        }
        Ok(config) => {
            let summary = RunSummary::of(describe(&config, &directory));
            match read_verdict(&directory) {
                Some(verdict) => with_result(summary, &RunResult::of_verdict(&config, &verdict)),
                None => summary,
            }
        }
    };
    let is_running = summary.validity.is_none() && is_running(&directory);
    Some(RunSummary {
        has_report: directory.report().join("index.html").is_file(),
        is_running,
        ..summary
    })
}

/// Returns whether a run's process holds its directory or, as one on another machine may not, has
/// written to it recently.
pub fn is_running(directory: &RunDirectory) -> bool {
    let is_recent = |file: &PathBuf| {
        let modified = fs::metadata(file).and_then(|metadata| metadata.modified());
        modified.is_ok_and(|at| at.elapsed().unwrap_or_default() < IDLE_LIMIT)
    };
    directory.is_held()
        || [directory.config(), directory.history(), directory.log()].iter().any(is_recent)
}

/// Writes `root/index.html` for `runs`, and returns its path.
///
/// # Errors
/// The file cannot be written, or it exists and was not written by Labrys.
pub fn write_index(root: &Path, runs: &[RunSummary]) -> Result<PathBuf> {
    let file = index_file(root)?;
    write_file(&file, labrys_reports::runs::index(&title(root), runs, Links::Files))?;
    Ok(file)
}

/// Returns the path of the index of `root`. Fails if the user has a page there.
pub fn index_file(root: &Path) -> Result<PathBuf> {
    let file = root.join("index.html");
    check_own_file(&file, &report::is_own_page)?;
    Ok(file)
}

/// Returns the name of a directory of runs.
pub fn title(root: &Path) -> String {
    let root = fs::canonicalize(root).unwrap_or_else(|_| root.to_owned());
    root.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Moves a run from a temporary directory to the output directory of `config`, and writes its
/// report. Returns its new path.
pub fn keep(config: &TestConfig, result: &RunResult) -> Result<PathBuf> {
    let kept = RunDirectory::create(&config.out, &config.name, SystemTime::now(), config.seed)?;
    kept.replace_with(result.directory()?.path())
        .with_context(|| format!("keeping a run that is {result}"))?;
    match result.violates.first() {
        Some(first) => kept.write_regression_test(config, &first.id)?,
        None => write_file(&kept.config(), config.to_toml())?,
    }
    RecordedRun::read(config, &kept)?.write_report_if_possible()?;
    Ok(kept.path().to_owned())
}
