//! `labrys check`: checks recorded histories.

mod advice;
mod files;
mod options;

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use labrys_checker::verdict::{Validity, Verdict};
use labrys_checker::{Budget, CheckSpec, Context, Isolation};
use labrys_harness::memory::memory_budget_bytes;
use labrys_history::{History, ReadError, ReadOptions, ReadReport, read_joined};
use labrys_reports::ci::Suite;
use labrys_reports::{Inputs, RunDescription, counterexample, linearizations, report, scope, summary};
use labrys_sanitize::text;
use schemars::JsonSchema;
use serde::Serialize;

use crate::exit::{self, Failure, Outcome};
use crate::output::{print_json, write_file};
use crate::pipeline::Pipeline;
use files::{Extent, Found, FromRun, Origin};
pub use options::Arguments;
use options::Files;

/// Minimum time allowed for reading, so that a tiny time limit stops the checker rather than the reading of the file.
const MIN_READING_TIME: Duration = Duration::from_secs(2);

/// The limits for the further checks behind the notes on other consistency levels.
const NOTES_TIME_LIMIT: Duration = Duration::from_secs(1);
const NOTES_MEMORY_LIMIT_BYTES: usize = 256 << 20;

/// The result for one history. It has either a verdict or an error.
#[derive(Default, Serialize, JsonSchema)]
#[schemars(rename = "FileResult")]
pub(crate) struct Row {
    /// The path of the history.
    file: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    verdict: Option<Verdict>,
    /// Why the history could not be checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The number of operations.
    operations: usize,
    /// The duration of reading and checking.
    milliseconds: f64,
    #[serde(skip)]
    code: u8,
    /// This history's section of the `--counterexamples` page.
    #[serde(skip)]
    counterexample: Option<String>,
}

impl Row {
    fn validity(&self) -> Option<Validity> {
        self.verdict.as_ref().map(|verdict| verdict.validity)
    }
}

/// A history with its verdict.
struct Checked {
    read: ReadReport,
    verdict: Verdict,
    extent: Option<Extent>,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let page = arguments.counterexamples.as_deref().map(|page| ("--counterexamples", page));
    let mut written = page.into_iter().chain(arguments.outputs.named());
    let histories = files::find(&arguments.paths, memory_limit_bytes(&arguments.spec(CheckSpec::default())));
    let files = histories.iter().flat_map(|histories| &histories.found).flat_map(|found| &found.files);
    let inputs: Vec<PathBuf> =
        files.map(|file| file.path.clone()).chain(arguments.paths.iter().cloned()).collect();
    if let Some((option, file)) = written.find(|(_, file)| is_among(file, &inputs)) {
        return Err(Failure::usage(anyhow!(
            "{option} {}: this file is a history to check. Use another file",
            file.display()
        )));
    }
    Pipeline::run(&arguments.outputs, |pipeline| {
        let histories = histories.map_err(Failure::usage)?;
        check_all(&histories.found, arguments, pipeline)
    })
}

/// Returns whether `page` is one of `files`, under any name.
fn is_among(page: &Path, files: &[PathBuf]) -> bool {
    let Ok(page) = page.canonicalize() else { return false };
    files.iter().any(|file| file.canonicalize().is_ok_and(|file| file == page))
}

fn check_all(found: &[Found], arguments: &Arguments, pipeline: &mut Pipeline<'_>) -> Outcome {
    arguments.load_model().map_err(Failure::usage)?;
    let histories =
        if arguments.files == Some(Files::Joined) { vec![Found::joined(found)] } else { found.to_vec() };
    if arguments.report.is_some() && histories.len() > 1 {
        let count = histories.len();
        return Err(Failure::usage(anyhow!(
            "--report works only for a single file, not for {count}. Check the files one by one, or remove --report"
        )));
    }
    let (mut rows, extents): (Vec<Row>, Vec<Option<Extent>>) =
        histories.iter().map(|found| check_and_show(found, arguments, pipeline)).unzip();
    let mut codes: Vec<u8> = rows.iter().map(|row| row.code).collect();
    let groups = if arguments.files.is_none() { possible_parts(found, &extents) } else { Vec::new() };
    if arguments.files.is_none() {
        suggest_joining(found, &extents, arguments);
    }
    for parts in groups {
        let separate = parts.iter().filter_map(|part| rows[*part].validity()).max();
        let whole = Found::joined(&parts.iter().map(|part| found[*part].clone()).collect::<Vec<_>>());
        if let Some(row) =
            separate.and_then(|separate| compare_with_joined(&whole, separate, arguments, pipeline))
        {
            parts.iter().for_each(|part| codes[*part] = row.code);
            rows.push(row);
        }
    }
    if arguments.json {
        print_json(&rows)?;
    }
    if rows.len() > 1 {
        print!("{}", table(&rows));
    }
    // This comes last, so that the verdicts are printed even if the page cannot be written.
    if let Some(page) = arguments.counterexamples.as_ref()
        && rows.iter().any(|row| row.verdict.is_some())
    {
        write_counterexamples(page, arguments, &rows).map_err(Failure::environment)?;
    }
    Ok(codes.into_iter().max_by_key(|code| severity(*code)).unwrap_or(exit::USAGE))
}

/// Ranks exit codes from best to worst: valid, unknown, invalid, and then errors.
fn severity(code: u8) -> u8 {
    match code {
        1 => 2,
        2 => 1,
        other => other,
    }
}

/// Returns the groups of files, by position, that could be the parts of one history.
fn possible_parts(found: &[Found], extents: &[Option<Extent>]) -> Vec<Vec<usize>> {
    let mut groups: Vec<Vec<(usize, &Extent)>> = Vec::new();
    for (position, extent) in extents.iter().enumerate() {
        let (Some(extent), Origin::Unknown) = (extent, &found[position].origin) else { continue };
        match groups.iter_mut().find(|group| group.iter().all(|(_, other)| extent.can_join(other))) {
            Some(group) => group.push((position, extent)),
            None => groups.push(vec![(position, extent)]),
        }
    }
    let groups = groups.into_iter().filter(|group| group.len() > 1);
    groups.map(|group| group.into_iter().map(|(position, _)| position).collect()).collect()
}

/// Prints a note if some file cannot be checked by itself, although all files together can.
fn suggest_joining(found: &[Found], extents: &[Option<Extent>], arguments: &Arguments) {
    let may_be_parts =
        found.iter().all(|found| matches!(found.origin, Origin::Unknown) && found.files[0].path.is_file());
    if found.len() > 1
        && may_be_parts
        && extents.iter().any(Option::is_none)
        && check(&Found::joined(found), arguments, false).is_ok()
    {
        let files = format!("{} --files joined", quoted(&arguments.paths));
        let command = command(&files, &arguments.spec(CheckSpec::default()));
        eprintln!("labrys: note: if the files are the parts of one history, run: {command}");
    }
}

/// Checks several files as one history. If the verdict differs from `separate`, the worst verdict of the individual files, reports both verdicts
/// and returns a row whose verdict is unknown.
fn compare_with_joined(
    whole: &Found,
    separate: Validity,
    arguments: &Arguments,
    pipeline: &mut Pipeline<'_>,
) -> Option<Row> {
    let paths = &whole.names;
    let joined = check(whole, arguments, false).ok()?;
    let spec = arguments.spec(CheckSpec::default());
    let verdict = labrys_checker::joined_or_separate(&joined.verdict, separate, &spec, &quoted(paths))?;
    let (name, history) = (name_of(paths), &joined.read.history);
    let run = RunDescription { name: name.clone(), ..RunDescription::default() };
    println!("{name}: unknown, because {}", verdict.checks[0].reason);
    print!("{}", scope::text(&verdict));
    pipeline.add(Suite::of(&Inputs { history, verdict: &verdict, run: &run }, None));
    let (code, operations) = (exit::of(verdict.validity), history.operations().len());
    Some(Row { file: name, verdict: Some(verdict), operations, code, ..Row::default() })
}

fn name_of(paths: &[PathBuf]) -> String {
    let others =
        if paths.len() > 1 { format!(" joined with {} more", paths.len() - 1) } else { String::new() };
    text::line(paths[0].display()) + &others
}

fn quoted(paths: &[PathBuf]) -> String {
    let quote = |path: &PathBuf| shlex::try_quote(&path.to_string_lossy()).unwrap_or_default().into_owned();
    paths.iter().map(quote).collect::<Vec<_>>().join(" ")
}

fn command(files: &str, spec: &CheckSpec) -> String {
    [vec![format!("labrys check {files}")], spec.arguments()].concat().join(" ")
}

/// Returns the arguments that name the history in `paths`.
fn files_argument(paths: &[PathBuf]) -> String {
    quoted(paths) + if paths.len() > 1 { " --files joined" } else { "" }
}

/// Checks one history and prints the result.
fn check_and_show(
    found: &Found,
    arguments: &Arguments,
    pipeline: &mut Pipeline<'_>,
) -> (Row, Option<Extent>) {
    let started = Instant::now();
    let checked = check(found, arguments, true);
    let mut row = Row {
        file: name_of(&found.names),
        milliseconds: started.elapsed().as_secs_f64() * 1e3,
        ..Row::default()
    };
    let mut extent = None;
    let shown = checked.and_then(|mut checked| {
        let shown = show(&mut row, found, &checked, arguments, pipeline);
        (row.verdict, extent) = (Some(checked.verdict), checked.extent.take());
        // A large history has millions of small allocations. Nothing needs to wait until they are freed.
        let _ = std::thread::Builder::new().spawn(move || drop(checked.read));
        shown.map_err(Failure::environment)
    });
    if let Err(failure) = shown {
        let message = exit::error_chain(&failure.error);
        eprintln!("labrys: {message}");
        pipeline.add(Suite::failed(&row.file, &message));
        row.code = failure.code;
        row.error = row.verdict.is_none().then_some(message);
    }
    (row, extent)
}

/// Reads and checks a history.
fn check(found: &Found, arguments: &Arguments, is_shown: bool) -> Result<Checked, Failure> {
    let paths = &found.names;
    let mut spec = arguments.spec(found.stored_spec().map_err(Failure::usage)?);
    let started = Instant::now();
    let mut read = read(found, &spec).map_err(|failure| match failure.error.downcast_ref() {
        Some(ReadError::Unmapped { location, advice }) if is_shown => {
            Failure::usage(anyhow!("{location}: {}", advice::message(advice, found, &spec)))
        }
        _ => failure,
    })?;
    if is_shown {
        read.warnings.iter().for_each(|warning| warning!("{}", text::line(warning)));
    }
    let from_run = match &found.origin {
        Origin::Jepsen(run) => run.complete(&mut spec, &read.history),
        Origin::Unknown | Origin::Labrys(_) | Origin::EtcdReport => FromRun::default(),
    };
    let has_siblings = arguments.paths != *paths;
    let extent = has_siblings.then(|| Extent::of(&paths[0], &read.history)).flatten();
    read.history = read.history.timed_from_start();
    let clock = || started.elapsed();
    let context = Context {
        budget: budget(&spec, &clock),
        all: arguments.all,
        linearization: arguments.linearization,
        finished: from_run.finished,
        ..Context::default()
    };
    let mut verdict = labrys_checker::check_with(&read.history, &spec, arguments.own_checkers(), &context)
        .map_err(|error| anyhow!("{error}{}", advice::unknown_functions(&read.history, &spec)))
        .with_context(|| name_of(paths))
        .map_err(Failure::usage)?;
    if let (Some(levels), Validity::Invalid) = (from_run.unclear_levels, verdict.validity) {
        let error = anyhow!(
            "{}: the transactions are not strictly serializable, but the test asked for {}, which is no single level of Labrys. Choose one with --consistency",
            name_of(paths),
            text::line(levels)
        );
        return Err(Failure { code: exit::of(Validity::Unknown), error });
    }
    verdict.assumptions.extend(from_run.assumptions);
    let _notation = read.history.notation().enter();
    verdict.set_files(&files_argument(paths));
    Ok(Checked { read, verdict, extent })
}

fn budget<'c>(spec: &CheckSpec, clock: &'c (dyn Fn() -> Duration + Sync)) -> Budget<'c> {
    Budget::unlimited()
        .with_time_limit(clock, time_limit(spec))
        .with_memory_limit_bytes(memory_limit_bytes(spec))
}

fn time_limit(spec: &CheckSpec) -> Duration {
    spec.time_limit_ms.map_or(Duration::MAX, Duration::from_millis)
}

fn memory_limit_bytes(spec: &CheckSpec) -> usize {
    spec.memory_limit_mib.map_or_else(memory_budget_bytes, |limit| {
        usize::try_from(limit.saturating_mul(1 << 20)).unwrap_or(usize::MAX)
    })
}

/// Reads a history within the limits of `spec`. Exceeding a limit gives the exit code of an unknown verdict, as it does when the checker
/// exceeds one.
fn read(found: &Found, spec: &CheckSpec) -> Result<ReadReport, Failure> {
    let options = ReadOptions { memory_limit_bytes: Some(memory_limit_bytes(spec)), ..spec.read.clone() };
    let (sender, receiver) = mpsc::channel();
    let (paths, files) = (&found.names, found.files.clone());
    // The parsers recurse, and are tested with the 8 MiB stack of a main thread.
    std::thread::Builder::new().stack_size(8 << 20).spawn(move || {
        let _ = sender.send(read_joined(&files, &options));
    })?;
    let unknown = |error| Failure { code: exit::of(Validity::Unknown), error };
    match receiver.recv_timeout(time_limit(spec).max(MIN_READING_TIME)) {
        Ok(Ok(read)) => Ok(read),
        Ok(Err(error @ ReadError::TooLarge { .. })) => Err(unknown(error.into())),
        Ok(Err(error)) => Err(Failure::usage(error)),
        Err(mpsc::RecvTimeoutError::Timeout) => Err(unknown(anyhow!(
            "{}: the time limit ran out while reading it. Raise --check-time-limit",
            name_of(paths)
        ))),
        Err(mpsc::RecvTimeoutError::Disconnected) => {
            Err(anyhow!("{}: the reader failed. Please report this bug with the file", name_of(paths)).into())
        }
    }
}

/// Prints a verdict, fills in its row, and writes its report if one was requested.
fn show(
    row: &mut Row,
    found: &Found,
    Checked { read, verdict, .. }: &Checked,
    arguments: &Arguments,
    pipeline: &mut Pipeline<'_>,
) -> anyhow::Result<()> {
    let (history, paths) = (&read.history, &found.names);
    let _notation = history.notation().enter();
    (row.operations, row.code) = (history.operations().len(), exit::of(verdict.validity));
    println!(
        "{}: {} ({} operations, {:.0} ms)",
        row.file,
        word(verdict.validity),
        row.operations,
        row.milliseconds
    );
    if arguments.linearization {
        print!("{}", linearizations(verdict, history));
    }
    let started = Instant::now();
    let clock = || started.elapsed();
    let for_notes = Budget::unlimited()
        .with_time_limit(&clock, NOTES_TIME_LIMIT)
        .with_memory_limit_bytes(NOTES_MEMORY_LIMIT_BYTES);
    for note in
        labrys_checker::notes(history, verdict, for_notes).into_iter().chain(found.note(verdict.validity))
    {
        eprintln!("labrys: note: {note}");
    }
    if arguments.counterexamples.is_some() {
        row.counterexample = counterexample_section(&paths[0], history, verdict);
    }
    let run = RunDescription {
        history: if read.lines_are_events { row.file.clone() } else { String::new() },
        name: row.file.clone(),
        command: command(&files_argument(paths), &verdict.spec),
        ..RunDescription::default()
    };
    let inputs = Inputs { history, verdict, run: &run };
    let page = arguments.report.as_ref().map(|directory| report::write(directory, &inputs)).transpose()?;
    pipeline.add(Suite::of(&inputs, page.as_deref()));
    if verdict.validity != Validity::Valid || page.is_some() {
        print!("{}", summary::text(&inputs, page.as_deref(), exit::colour()));
    } else {
        print!("{}", scope::text(verdict));
    }
    if verdict.validity == Validity::Invalid && page.is_none() {
        println!("next    add --report DIR for the timeline and the details");
    }
    if labrys_checker::is_only_vacuous(history, verdict) {
        println!("next    if you expect these failures, add --allow-vacuous");
    }
    Ok(())
}

/// Returns this history's section of the `--counterexamples` page, or `None` if no subset of its operations was found that is invalid by
/// itself.
fn counterexample_section(file: &Path, history: &History, verdict: &Verdict) -> Option<String> {
    let title = file.file_name().unwrap_or_default().to_string_lossy();
    // Writing to memory does not fail.
    counterexample::markdown(&title, verdict, history).unwrap_or_default().or_else(|| {
        let isolation = verdict.checks.iter().find(|check| check.checker == Isolation::NAME)?;
        let started = Instant::now();
        let clock = || started.elapsed();
        let context = Context { budget: budget(&verdict.spec, &clock), ..Context::default() };
        let found = labrys_checker::isolation(history, &verdict.spec)
            .ok()?
            .counterexample(history, isolation, &context)?;
        counterexample::markdown_of_transactions(&title, &found, history).ok()
    })
}

fn write_counterexamples(page: &Path, arguments: &Arguments, rows: &[Row]) -> anyhow::Result<()> {
    let mut text = format!(
        "# Minimal counterexamples\n\nMade by `labrys check FILES{} --counterexamples {}`. Each section shows a few \
         operations of a history that are invalid by themselves. `├──┤` is an operation from its invocation to its completion. \
         `├┄┄▷` is an operation that may take effect later or never. The distances are not to scale.\n\n",
        arguments.model.as_ref().map(|model| format!(" --model {model}")).unwrap_or_default(),
        page.display()
    );
    text.extend(rows.iter().filter_map(|row| row.counterexample.as_deref()));
    write_file(page, &text)
}

fn word(validity: Validity) -> &'static str {
    match validity {
        Validity::Valid => "valid",
        Validity::Invalid => "INVALID",
        Validity::Unknown => "unknown",
    }
}

fn table(rows: &[Row]) -> String {
    let width = rows.iter().map(|row| row.file.chars().count()).max().unwrap_or(0);
    let mut text = format!("\n{:width$}  {:>10}  {:>9}  verdict\n", "file", "operations", "ms");
    for row in rows {
        let word = row.validity().map_or("error", word);
        text += &format!("{:width$}  {:>10}  {:>9.1}  {word}\n", row.file, row.operations, row.milliseconds);
    }
    let count = |validity| rows.iter().filter(|row| row.validity() == validity).count();
    let [valid, invalid, unknown] =
        [Validity::Valid, Validity::Invalid, Validity::Unknown].map(|validity| count(Some(validity)));
    text + &format!("{valid} valid, {invalid} invalid, {unknown} unknown, {} not checked\n", count(None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_is_worse_than_valid_but_better_than_invalid() {
        assert!([0, 2, 1, 254, 255].is_sorted_by(|a, b| severity(*a) < severity(*b)));
    }
}
