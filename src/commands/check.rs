//! `labrys check`: checks recorded histories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use clap::builder::PossibleValuesParser;
use labrys_checker::invariants::Available;
use labrys_checker::models::{Lease, MODELS};
use labrys_checker::specifications::SPECIFICATIONS;
use labrys_checker::statistics::Statistics;
use labrys_checker::transactions::DataModel;
use labrys_checker::transactions::consistency::{LEVELS, LevelRow};
use labrys_checker::transactions::sessions::Guarantee;
use labrys_checker::verdict::{CheckVerdict, Validity, Verdict};
use labrys_checker::{Budget, Isolation, check};
use labrys_harness::memory::memory_budget_bytes;
use labrys_history::{EventKind, Format, History, OrderBy, ReadReport, Value, names_of_fields, read_history};
use labrys_reports::ci::Suite;
use labrys_reports::{Inputs, RunDescription, counterexample, linearizations, report, summary};
use serde::Serialize;
use walkdir::WalkDir;

use crate::commands::asked::Asked;
use crate::commands::format_named;
use crate::commands::question::{self, Question, Reading};
use crate::exit::{self, Failure, Outcome};
use crate::output::print_json;
use crate::pipeline::{Pipeline, PipelineFiles};

const EXAMPLES: &str = "\
Examples:
  labrys check history.edn                                    detect the model from the operations
  labrys check store/ --model cas-register --initial 0        check every history below a directory
  curl -s https://example.org/history.jsonl | labrys check -
  labrys check runs/*.edn --model register --counterexamples invalid.md
  labrys check transactions.edn --consistency snapshot-isolation
  labrys check registers.jsonl --consistency causal
  labrys check history.jsonl --linearization --json | jq '.[].verdict.checks[0].partitions[].linearization'

The exit code is the worst of all files: 255 a report cannot be written, 254 wrong usage or a file cannot be checked, 1 invalid, \
2 unknown, 0 valid.";

/// The formats, the models, the guarantees and the examples.
fn after_help() -> String {
    fn list(rows: impl Iterator<Item = (&'static str, &'static str)>) -> String {
        rows.map(|(name, description)| format!("  {name:21}{description}\n")).collect()
    }
    let in_a_row = |levels: &[LevelRow]| {
        format!("  {}\n", levels.iter().map(|level| level.name).collect::<Vec<_>>().join(", "))
    };
    format!(
        "Formats:\n{}\nFields of json and csv, with other names for each. Case, `_` and `-` do not matter:\n{}\nModels:\n{}{}\n\
         Specifications that are weaker or of several objects, also for --model:\n{}\nIsolation levels of transactions (--consistency), \
         weaker ones first:\n{}\nGuarantees for single reads and writes of registers (--consistency):\n{}\n{EXAMPLES}",
        list(Format::ALL.iter().map(|format| (format.name(), format.description()))),
        list(names_of_fields()),
        list(MODELS.iter().map(|model| (model.name, model.description))),
        list(DataModel::ALL.into_iter().map(|data| (data.name(), data.description()))),
        list(SPECIFICATIONS.iter().map(|row| (row.name, row.description))),
        LEVELS.chunks(3).map(in_a_row).collect::<String>(),
        list(Guarantee::ALL.into_iter().map(|guarantee| (guarantee.name(), guarantee.description())))
    )
}

/// The names that `--model` takes.
fn models() -> impl Iterator<Item = &'static str> {
    let others = DataModel::ALL.into_iter().map(DataModel::name);
    MODELS.iter().map(|model| model.name).chain(others).chain(SPECIFICATIONS.iter().map(|row| row.name))
}

#[derive(clap::Args)]
#[command(after_help = after_help())]
pub struct Arguments {
    /// Histories in any format of the list below, directories of histories, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Model that defines the correct results, see the list below [default: detected from the operations]
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(models()), hide_possible_values = true)]
    model: Option<String>,
    /// Value before the first operation, in EDN: 0, nil, "text", {:x 0} by key, or @FILE with such a value. `unknown`: any value
    /// that explains the results [default: nil; for histories of other programs their `initial_value`, or what the results show: if that is
    /// not clear, the verdict can be unknown]
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    initial: Option<String>,
    /// Format of the files, see the list below [default: detected from the content]
    #[arg(long, value_name = "FORMAT", value_parser = format_named)]
    format: Option<Format>,
    #[command(flatten)]
    reading: Reading,
    #[command(flatten)]
    asked: Asked,
    /// How long the checker may search in one file before the verdict is unknown
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration, default_value = "60s")]
    check_time_limit: Duration,
    /// Memory limit of the checker for one file, in MiB [default: half of the machine's memory]
    #[arg(long, value_name = "MIB")]
    memory_limit: Option<usize>,
    /// Accept a history in which no operation succeeded, or no attempt of a function; otherwise its verdict is unknown
    #[arg(long)]
    allow_vacuous: bool,
    /// Longest time without a successful operation; a longer outage makes the history invalid [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    max_outage: Option<Duration>,
    /// Largest share of the history, in percent, that outages of 500 ms or more may take [default: no limit]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100))]
    max_outage_percent: Option<u8>,
    /// Longest time from the end of a fault to the next successful operation, if the history has faults [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    max_recovery: Option<Duration>,
    /// Smallest share of the operations, in percent, that must succeed. A failed cas, acquire or release does not count [default: no limit]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100))]
    min_success_percent: Option<u8>,
    /// Check every key, even after one is invalid
    #[arg(long)]
    all: bool,
    /// Print the beginning and the end of a linearization of each key of a valid history; --json prints the complete one, as
    /// indices of invocations
    #[arg(long)]
    linearization: bool,
    /// Write a report with a timeline into this directory; only for a single file
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Write a Markdown page with minimal counterexamples of the invalid files: a few operations that are invalid by themselves
    #[arg(long, value_name = "FILE")]
    counterexamples: Option<PathBuf>,
    /// Print the verdicts as JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    outputs: PipelineFiles,
}

/// One row of the table, and of the JSON.
#[derive(Default, Serialize)]
struct FileVerdict {
    file: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    verdict: Option<Verdict>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    operations: usize,
    milliseconds: f64,
    #[serde(skip)]
    code: u8,
    /// The section of the page of counterexamples.
    #[serde(skip)]
    counterexample: Option<String>,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let page = arguments.counterexamples.as_deref().map(|page| ("--counterexamples", page));
    let mut written = page.into_iter().chain(arguments.outputs.named());
    if let Some((option, file)) = written.find(|(_, file)| is_among(file, &arguments.files)) {
        return Err(Failure::usage(anyhow!(
            "{option} {}: this file is a history to check. Use another file",
            file.display()
        )));
    }
    let mut pipeline = Pipeline::new(&arguments.outputs);
    let outcome = check_all(arguments, &mut pipeline);
    pipeline.finish(outcome)
}

fn check_all(arguments: &Arguments, pipeline: &mut Pipeline<'_>) -> Outcome {
    if arguments.report.is_some() && arguments.files.len() > 1 {
        return Err(Failure::usage(anyhow!(
            "--report works only for a single file, not for {}. Check the files one by one, or remove --report",
            arguments.files.len()
        )));
    }
    let initial = arguments.initial.as_deref().map(question::initial).transpose().map_err(Failure::usage)?;
    let files = files_in(&arguments.files).map_err(Failure::usage)?;
    let rows: Vec<FileVerdict> =
        files.iter().map(|file| check_file(file, arguments, initial.as_ref(), pipeline)).collect();
    if arguments.json {
        print_json(&rows)?;
    }
    if rows.len() > 1 {
        print!("{}", table(&rows));
    }
    // Last: a page that cannot be written costs no verdict.
    if let Some(page) =
        arguments.counterexamples.as_ref().filter(|_| rows.iter().any(|row| row.verdict.is_some()))
    {
        write_counterexamples(page, arguments, &rows).map_err(Failure::environment)?;
    }
    Ok(rows.iter().map(|row| row.code).max_by_key(|code| gravity(*code)).unwrap_or(exit::USAGE))
}

/// Whether `page` is one of `files`, however it is named.
fn is_among(page: &Path, files: &[PathBuf]) -> bool {
    let Ok(page) = page.canonicalize() else { return false };
    files.iter().any(|file| file.canonicalize().is_ok_and(|file| file == page))
}

/// The files, and the histories in the directories, in order of name.
fn files_in(named: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in named {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let before = files.len();
        let mut found: BTreeMap<PathBuf, Vec<PathBuf>> = BTreeMap::new();
        for entry in WalkDir::new(path).sort_by_file_name() {
            let entry = entry.with_context(|| format!("looking for histories in {}", path.display()))?;
            if entry.file_type().is_file() && rank(entry.path()).is_some() {
                let directory = entry.path().parent().unwrap_or(path).to_owned();
                found.entry(directory).or_default().push(entry.into_path());
            }
        }
        found.into_values().for_each(|directory| files.extend(histories_among(directory)));
        if files.len() == before {
            bail!(
                "{}: no history in this directory. Histories end in {}",
                path.display(),
                ENDINGS.join(", ")
            );
        }
    }
    Ok(files)
}

/// How the names of histories end, the best form first; a compression may follow.
const ENDINGS: [&str; 7] = [".jsonl", ".edn", ".ndjson", ".json", ".csv", ".txt", ".log"];

/// The place of a file's ending among [`ENDINGS`].
fn rank(path: &Path) -> Option<usize> {
    let name = path.file_name()?.to_string_lossy().to_lowercase();
    let name = name.trim_end_matches(".gz").trim_end_matches(".zst");
    ENDINGS.iter().position(|ending| name.ends_with(ending))
}

/// In the directory of a run, of Jepsen or Labrys, the history stands beside much else, and perhaps in several forms: its name
/// says so.
fn histories_among(files: Vec<PathBuf>) -> Vec<PathBuf> {
    let is_named =
        |path: &&PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("history."));
    match files.iter().filter(is_named).min_by_key(|path| rank(path)) {
        Some(history) => vec![history.clone()],
        None => files,
    }
}

/// 255 and 254 before invalid, invalid before unknown, unknown before valid.
fn gravity(code: u8) -> u8 {
    match code {
        0 => 0,
        2 => 1,
        1 => 2,
        other => other,
    }
}

fn check_file(
    file: &Path,
    arguments: &Arguments,
    initial: Option<&Value>,
    pipeline: &mut Pipeline<'_>,
) -> FileVerdict {
    let mut row = FileVerdict { file: file.to_owned(), ..FileVerdict::default() };
    if let Err(failure) = check_into(&mut row, arguments, initial, pipeline) {
        let words = exit::in_words(&failure.error);
        eprintln!("labrys: {words}");
        pipeline.add(Suite::failed(&file.display().to_string(), &words));
        row.code = failure.code;
        row.error = row.verdict.is_none().then_some(words);
    }
    row
}

/// Checks the file of `row`, prints what was found, and fills in the row.
fn check_into(
    row: &mut FileVerdict,
    arguments: &Arguments,
    initial: Option<&Value>,
    pipeline: &mut Pipeline<'_>,
) -> Result<(), Failure> {
    let file = row.file.as_path();
    let started = Instant::now();
    let answer = answer(file, arguments, initial);
    row.milliseconds = started.elapsed().as_secs_f64() * 1e3;
    let (report, verdict, question) = answer.map_err(Failure::usage)?;
    let history = &report.history;
    row.operations = history.operations().len();
    row.code = exit::of(verdict.validity);
    let words = word(verdict.validity);
    println!("{}: {words} ({} operations, {:.0} ms)", file.display(), row.operations, row.milliseconds);
    if arguments.linearization {
        print!("{}", linearizations(&verdict, history));
    }
    for note in question.notes(history, &verdict) {
        eprintln!("labrys: note: {note}");
    }
    if arguments.counterexamples.is_some() {
        row.counterexample = counterexample_in(file, history, &verdict, &question, arguments);
    }
    let shown = show(file, &report, &verdict, &question, arguments, pipeline);
    row.verdict = Some(verdict);
    // A large history has millions of small allocations: neither the next file nor the end of the process waits until they are freed.
    let _ = std::thread::Builder::new().spawn(move || drop(report));
    shown.map_err(Failure::environment)
}

/// So many transactions show which model a history means, unless later ones do not fit it. To look at all takes a third of the time of their check.
const TRANSACTIONS_FOR_MODEL: usize = 10_000;

/// Reads and checks a file.
fn answer(
    file: &Path,
    arguments: &Arguments,
    initial: Option<&Value>,
) -> anyhow::Result<(ReadReport, Verdict, Question)> {
    let mut report = read(file, arguments)?;
    let in_file = report.initial.clone().map(|value| (value.to_string(), value));
    let initial = arguments.initial.as_deref().zip(initial);
    let initial = initial.or(in_file.as_ref().map(|(text, value)| (text.as_str(), value)));
    let (model, asked) = (arguments.model.as_deref(), arguments.asked);
    let is_long = report.history.events().len() > TRANSACTIONS_FOR_MODEL;
    let mut answer_by = |looked_at: usize| {
        let question = Question::of(&report.history, report.is_foreign, model, initial, asked, looked_at)?;
        anyhow::Ok((check_readings(&mut report, &question, arguments)?, question))
    };
    let answer = match answer_by(TRANSACTIONS_FOR_MODEL) {
        Err(_) if is_long => answer_by(usize::MAX),
        answer => answer,
    };
    let (verdict, question) = answer.with_context(|| file.display().to_string())?;
    Ok((report, verdict, question))
}

/// Checks the history of `report`. If some of its results say too little, the one with their usual meaning comes first, and takes its place unless it is
/// invalid. If only that one is invalid, the verdict is unknown.
fn check_readings(
    report: &mut ReadReport,
    question: &Question,
    arguments: &Arguments,
) -> anyhow::Result<Verdict> {
    let Some(usual) = report.history.with_usual_results() else {
        return verdict_of(report, question, arguments);
    };
    let said = std::mem::replace(&mut report.history, usual);
    let usual = verdict_of(report, question, arguments)?;
    if usual.validity != Validity::Invalid {
        return Ok(usual);
    }
    report.history = said;
    let mut verdict = verdict_of(report, question, arguments)?;
    if verdict.validity != Validity::Invalid {
        let violated = usual.checks.iter().find(|check| check.validity == Validity::Invalid);
        let reason = violated.map_or("", |check| check.reason.as_str());
        let clear_results = CheckVerdict {
            checker: "clear-results".to_owned(),
            validity: Validity::Unknown,
            reason: format!(
                "the verdict depends on results that can mean two things (see the warnings). With the usual meaning: {reason}"
            ),
            partitions: Vec::new(),
            evidence: Vec::new(),
            statistics: BTreeMap::new(),
        };
        verdict.checks.insert(0, clear_results);
        verdict = Verdict::of(verdict.checks);
    }
    Ok(verdict)
}

/// The section of the page of counterexamples, if a part of the history is invalid by itself.
fn counterexample_in(
    file: &Path,
    history: &History,
    verdict: &Verdict,
    question: &Question,
    arguments: &Arguments,
) -> Option<String> {
    let title = file.file_name().unwrap_or_default().to_string_lossy();
    // Writing to memory does not fail.
    let section = counterexample::markdown(&title, verdict, history).unwrap_or_default();
    if section.is_some() {
        return section;
    }
    let isolation = verdict.checks.iter().find(|check| check.checker == Isolation::NAME)?;
    let started = Instant::now();
    let clock = || started.elapsed();
    let context = labrys_checker::Context { budget: arguments.budget(&clock), ..Default::default() };
    let found = question.isolation().counterexample(history, isolation, &context)?;
    counterexample::markdown_of_transactions(&title, &found, history.operations().len()).ok()
}

/// Writes the page of counterexamples.
fn write_counterexamples(page: &Path, arguments: &Arguments, rows: &[FileVerdict]) -> anyhow::Result<()> {
    let mut text = format!(
        "# Minimal counterexamples\n\nMade by `labrys check FILES{} --counterexamples {}`. Each section shows a few \
         operations of a history that are invalid by themselves. `├──┤` is an operation from its invocation to its completion. \
         `├┄┄▷` is an operation that may take effect later or never. The distances are not to scale.\n\n",
        arguments.model.as_ref().map(|model| format!(" --model {model}")).unwrap_or_default(),
        page.display()
    );
    rows.iter().filter_map(|row| row.counterexample.as_ref()).for_each(|section| text.push_str(section));
    std::fs::write(page, text).with_context(|| page.display().to_string())
}

/// The explanation of what is not valid, and the report where one was asked for.
fn show(
    file: &Path,
    ReadReport { history, lines_are_events, .. }: &ReadReport,
    verdict: &Verdict,
    question: &Question,
    arguments: &Arguments,
    pipeline: &mut Pipeline<'_>,
) -> anyhow::Result<()> {
    let name = file.display().to_string();
    let run = RunDescription {
        history: if *lines_are_events { name.clone() } else { String::new() },
        name,
        command: question.command(file, &arguments.that_matter()),
        ..RunDescription::default()
    };
    let inputs = Inputs { history, verdict, run: &run };
    let page = arguments.report.as_ref().map(|directory| report::write(directory, &inputs)).transpose()?;
    pipeline.add(Suite::of(&inputs, file, page.as_deref()));
    if verdict.validity != Validity::Valid || page.is_some() {
        print!("{}", summary::text(&inputs, page.as_deref(), exit::colour()));
    }
    if is_worth_accepting(history, verdict) {
        println!("next    if you expect these failures, add --allow-vacuous");
    }
    Ok(())
}

/// Whether the verdict is unknown only because too little succeeded. Not if nothing did: that is a broken test, and must not pass a pipeline.
fn is_worth_accepting(history: &History, verdict: &Verdict) -> bool {
    let not_valid = verdict.checks.iter().filter(|check| check.validity != Validity::Valid);
    not_valid.map(|check| &check.checker).eq([Statistics::NAME])
        && history.events().iter().any(|event| event.process.is_client() && event.kind == EventKind::Ok)
}

fn read(file: &Path, arguments: &Arguments) -> anyhow::Result<ReadReport> {
    let mut report = read_history(file, arguments.reading.options(arguments.format))?;
    report.history = report.history.timed_from_start();
    for warning in &report.warnings {
        eprintln!("labrys: warning: {warning}");
    }
    if let Some(operation) = &report.unnamed {
        bail!("{operation}");
    }
    if arguments.availability().is_limited() && report.untimed > 0 {
        bail!(
            "{}: {} events have no time, so availability cannot be measured. Remove its limits, e.g. --max-outage",
            file.display(),
            report.untimed
        );
    }
    Ok(report)
}

impl Arguments {
    /// What the checker may use for one file.
    fn budget<'c>(&self, clock: &'c (dyn Fn() -> Duration + Sync)) -> Budget<'c> {
        let memory_limit =
            self.memory_limit.map_or_else(memory_budget_bytes, |mebibytes| mebibytes.saturating_mul(1 << 20));
        Budget::unlimited()
            .with_time_limit(clock, self.check_time_limit)
            .with_memory_limit_bytes(memory_limit)
    }

    /// The limits on outages.
    fn availability(&self) -> Available {
        let limit = |duration: Option<Duration>| duration.filter(|duration| !duration.is_zero());
        Available {
            longest: limit(self.max_outage),
            most_percent: self.max_outage_percent.map(f64::from).filter(|percent| *percent < 100.0),
            recovery: limit(self.max_recovery),
            least_success_percent: self.min_success_percent.map(f64::from).filter(|percent| *percent > 0.0),
        }
    }

    /// The given options that can change the verdict, except the model and the initial value.
    fn that_matter(&self) -> Vec<String> {
        let duration = |option: &str, limit: Option<Duration>| {
            limit.map(|limit| {
                format!("{option} {}", humantime::format_duration(limit).to_string().replace(' ', ""))
            })
        };
        let percent = |option: &str, limit: Option<u8>| limit.map(|limit| format!("{option} {limit}"));
        let order = OrderBy::NAMED.iter().find(|(_, order_by)| Some(*order_by) == self.reading.order_by);
        [
            self.format.map(|format| format!("--format {format}")),
            self.reading.independent.then(|| "--independent".to_owned()),
            order.map(|(name, _)| format!("--order-by {name}")),
            self.allow_vacuous.then(|| "--allow-vacuous".to_owned()),
            duration("--max-outage", self.max_outage),
            percent("--max-outage-percent", self.max_outage_percent),
            duration("--max-recovery", self.max_recovery),
            percent("--min-success-percent", self.min_success_percent),
        ]
        .into_iter()
        .flatten()
        .chain(self.asked.options())
        .collect()
    }
}

fn verdict_of(report: &ReadReport, question: &Question, arguments: &Arguments) -> anyhow::Result<Verdict> {
    if question.model == Lease::NAME && report.untimed > 0 {
        bail!(
            "{} events have no time, but the model {} needs times to check how long leases last",
            report.untimed,
            Lease::NAME
        );
    }
    let history = &report.history;
    let started = Instant::now();
    let clock = || started.elapsed();
    let config = question.config().map_err(|error| anyhow!("--initial: {error}"))?;
    let mut config = config.of_another_program(report.is_foreign);
    if !arguments.allow_vacuous {
        if !history.events().iter().any(|event| event.process.is_client()) {
            // Without operations, nothing else would be right or wrong.
            config.checkers.clear();
        }
        config = config.with(Statistics);
    }
    let config = config.with_checkers_of_harness(history).with_availability(arguments.availability());
    let config = config.within(arguments.budget(&clock));
    let config = config.checking_all(arguments.all).with_linearization(arguments.linearization);
    Ok(check(history, &config)?)
}

fn word(validity: Validity) -> &'static str {
    match validity {
        Validity::Valid => "valid",
        Validity::Invalid => "INVALID",
        Validity::Unknown => "unknown",
    }
}

fn table(rows: &[FileVerdict]) -> String {
    let width = rows.iter().map(|row| row.file.display().to_string().chars().count()).max().unwrap_or(0);
    let mut text = format!("\n{:width$}  {:>10}  {:>9}  verdict\n", "file", "operations", "ms");
    for row in rows {
        let word = row.verdict.as_ref().map_or("error", |verdict| word(verdict.validity));
        let file = row.file.display().to_string();
        text.push_str(&format!("{file:width$}  {:>10}  {:>9.1}  {word}\n", row.operations, row.milliseconds));
    }
    let count = |code: u8| rows.iter().filter(|row| row.code == code).count();
    let errors = rows.iter().filter(|row| row.verdict.is_none()).count();
    text.push_str(&format!(
        "{} valid, {} invalid, {} unknown, {errors} not checked\n",
        count(0),
        count(1),
        count(2)
    ));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_code_wins_and_unknown_is_worse_than_valid_but_better_than_invalid() {
        assert!([0, 2, 1, 254, 255].is_sorted_by(|a, b| gravity(*a) < gravity(*b)));
    }
}
