//! `labrys check`: checks recorded histories.

mod options;
mod progress;

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use labrys_checker::CheckSpec;
use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_config::error::ErrorKind;
use labrys_config::files::write_file;
use labrys_history::ReadReport;
use labrys_import::allocator::confine;
use labrys_import::{
    Check, Checked, Content, Found, Histories, command, files_argument, find, hard_limit_bytes,
    memory_limit_bytes, name_of,
};
use labrys_reports::ci::Suite;
use labrys_reports::{
    Inputs, RunDescription, counterexample, linearizations, report, scope, summary,
};
use labrys_sanitize::shell;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::exit::{self, Failure, Outcome};
use crate::output::print_json;
use crate::pipeline::{Pipeline, after_writing};
pub use options::Arguments;
use options::Files;
use progress::{Finished, Progress, Step};

/// The result for one history. It has either a verdict or an error.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FileResult")]
pub(crate) struct Row {
    /// The path of the history.
    file: String,
    /// Its number, if the file has several parts.
    #[serde(skip_serializing_if = "Option::is_none")]
    part: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    verdict: Option<Verdict>,
    /// Why the history could not be checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The kind of that error, if it counts as an unknown verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    unknown_kind: Option<UnknownKind>,
    /// The number of operations.
    operations: usize,
    /// The duration of reading and checking.
    milliseconds: f64,
    /// What was doubtful about the file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let page = arguments.counterexamples.as_deref().map(|page| ("--counterexamples", page));
    let mut written = page.into_iter().chain(arguments.outputs.named());
    let saved = arguments.saved_progress.as_deref().map(Progress::take).transpose()?;
    let (mut progress, suites) = saved.unwrap_or_default();
    progress.initial = arguments.load_initial(progress.initial).map_err(Failure::usage)?;
    let histories = find_within_limit(arguments, &mut progress);
    let files =
        histories.iter().flat_map(|histories| &histories.found).flat_map(|found| &found.files);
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
        suites.into_iter().for_each(|suite| pipeline.add(suite));
        check_all(&histories, arguments, progress, pipeline)
    })
}

fn find_within_limit(arguments: &Arguments, progress: &mut Progress) -> anyhow::Result<Histories> {
    let spec = arguments.spec(CheckSpec::default());
    let mut probes = 0;
    find(&arguments.paths, memory_limit_bytes(&spec), &mut |temporary, work| {
        probes += 1;
        progress.probe(probes - 1, hard_limit_bytes(&spec), temporary, work)
    })
}

/// Returns whether `page` is one of `files`, under any name.
fn is_among(page: &Path, files: &[PathBuf]) -> bool {
    let Ok(page) = page.canonicalize() else { return false };
    files.iter().any(|file| file.canonicalize().is_ok_and(|file| file == page))
}

fn check_all(
    all: &Histories,
    arguments: &Arguments,
    mut progress: Progress,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    let found = &all.found;
    arguments.load_model().map_err(Failure::usage)?;
    let mut histories = if arguments.files == Some(Files::Joined) {
        vec![Found::joined(found)]
    } else {
        found.to_vec()
    };
    if let Some(Step::Checking(position, _)) = progress.exceeded
        && let Some(interrupted) = histories.get_mut(position)
    {
        interrupted.input = progress.input.take();
    }
    if arguments.report.is_some() && histories.len() > 1 {
        let count = histories.len();
        return Err(Failure::usage(anyhow!(
            "--report works only for a single file, not for {count}. Check the files one by one, \
             or remove --report"
        )));
    }
    let check = Check {
        paths: &arguments.paths,
        spec: &|stored| arguments.spec(stored),
        own_checkers: arguments.own_checkers(),
        all: arguments.all,
        linearization: arguments.linearization,
        unknown_fields: RefCell::default(),
    };
    let mut session = Session {
        check: &check,
        arguments,
        pipeline,
        progress,
        limit_bytes: hard_limit_bytes(&arguments.spec(CheckSpec::default())),
        temporary: all.temporary_directories(),
    };
    // After a restart, the comparison is known to have passed.
    if arguments.files.is_none() && !matches!(session.progress.exceeded, Some(Step::Checking(..))) {
        let compare = || check.refuse_possible_parts(found);
        session.confined(Step::Comparing, "comparing the files", compare).map_err(Failure::of)?;
    }
    let is_alone = histories.len() == 1;
    for (position, found) in histories.into_iter().enumerate() {
        session.check_and_show(position, &found, is_alone);
    }
    let rows = session.progress.finished;
    if arguments.json {
        print_json(&rows.iter().map(|finished| &finished.row).collect::<Vec<_>>())?;
    }
    if rows.len() > 1 {
        print!("{}", totals(&rows));
        if let Some(advice) = check.advice_on_unknown_fields(arguments.files.is_some()) {
            eprintln!("labrys: note: {advice}");
        }
    }
    // This comes last, so that the verdicts are printed even if the page cannot be written.
    let written = match &arguments.counterexamples {
        Some(page) if rows.iter().any(|one| one.row.verdict.is_some()) => {
            write_counterexamples(page, arguments, &rows)
        }
        Some(_) | None => Ok(()),
    };
    after_writing(written, Ok(worst_code(&rows)))
}

fn worst_code(rows: &[Finished]) -> u8 {
    let has_violation = rows.iter().any(|row| row.code == exit::of(Validity::Invalid));
    // The report of another part, which could not be written, must not hide the violation.
    let hides_violation = |one: &&Finished| {
        has_violation && one.row.verdict.is_some() && one.code == exit::ENVIRONMENT
    };
    let codes = rows.iter().filter(|row| !hides_violation(row)).map(|row| row.code);
    codes.max_by_key(|code| severity(*code)).unwrap_or(exit::USAGE)
}

/// Ranks exit codes from best to worst: valid, unknown, invalid, and then errors.
fn severity(code: u8) -> u8 {
    match code {
        1 => 2,
        2 => 1,
        other => other,
    }
}

/// Runs `work`. If that takes long, shows its stage: with a spinner on a terminal, and otherwise in
/// an occasional line.
fn with_spinner<T>(name: String, work: impl FnOnce(&ProgressBar) -> T) -> T {
    const FIRST_DRAW: Duration = Duration::from_secs(1);
    const FIRST_LINE: Duration = Duration::from_secs(10);
    const LINE_INTERVAL: Duration = Duration::from_secs(60);
    let style = ProgressStyle::with_template("{spinner} {prefix}: {msg} ({elapsed})")
        .expect("it is a valid template");
    let spinner =
        &ProgressBar::hidden().with_style(style).with_prefix(name).with_message("reading");
    let (working, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let goes_on = |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            if goes_on(FIRST_DRAW) {
                spinner.set_draw_target(ProgressDrawTarget::stderr());
                spinner.enable_steady_tick(Duration::from_millis(100));
            }
            let mut pause = FIRST_LINE;
            while goes_on(pause) {
                pause = LINE_INTERVAL;
                if spinner.is_hidden() {
                    eprintln!(
                        "{}: {} ({} s)",
                        spinner.prefix(),
                        spinner.message(),
                        spinner.elapsed().as_secs()
                    );
                }
            }
            spinner.finish_and_clear();
        });
        let _working = working;
        work(spinner)
    })
}

/// The state of one `labrys check`.
struct Session<'a, 'p> {
    check: &'a Check<'a>,
    arguments: &'a Arguments,
    pipeline: &'a mut Pipeline<'p>,
    progress: Progress,
    limit_bytes: usize,
    /// The directories with the contents of archives.
    temporary: Vec<PathBuf>,
}

impl Session<'_, '_> {
    /// Does the `work` of a step within the memory limit. `name` begins the message if it needs
    /// more.
    fn confined<T>(
        &self,
        step: Step,
        name: &str,
        work: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        if self.progress.exceeded == Some(step) {
            let limit_mib = memory_limit_bytes(&self.arguments.spec(CheckSpec::default())) >> 20;
            let or = if step == Step::Comparing { ", or add --files separate" } else { "" };
            let message = format!(
                "{name} needs more than the memory limit of {limit_mib} MiB. Raise \
                 --memory-limit{or}"
            );
            return Err(labrys_import::Error::Undecided(UnknownKind::Limit, message).into());
        }
        let Session { progress, temporary, .. } = self;
        let suites = self.pipeline.suites();
        confine(self.limit_bytes, || progress.restart(step, suites, temporary), work)
    }

    /// Checks a history, or each of its parts, and prints the result: in one line unless it is
    /// alone.
    fn check_and_show(&mut self, position: usize, found: &Found, is_alone: bool) {
        let step = Step::Checking(position, found.part());
        if self.progress.has_finished(step) {
            return;
        }
        let started = Instant::now();
        let mut warnings = Vec::new();
        let checked = with_spinner(found.name(), |spinner| {
            self.confined(step, &format!("{}: reading and checking it", found.name()), || {
                let on_read = |read: &ReadReport| {
                    warnings.extend(read.warnings.iter().map(labrys_sanitize::text::line));
                    let count = read.history.each_operation().len();
                    spinner.set_message(format!("checking {count} operations"));
                };
                let on_part = |number, count| {
                    spinner.set_message(format!("checking part {number} of {count}"))
                };
                self.check.history(found, on_read, on_part)
            })
        });
        if is_alone {
            warnings.iter().for_each(|warning| warning!("{warning}"));
        }
        let checked = match checked {
            Ok(Content::Checked(checked)) => Ok(*checked),
            Ok(Content::Parts(parts)) => {
                self.progress.input = parts.first().and_then(|part| part.input.clone());
                parts.iter().for_each(|part| self.check_and_show(position, part, false));
                self.progress.input = None;
                return self.progress.divided.push(step);
            }
            Err(error) => Err(Failure::of(error)),
        };
        let row = Row {
            file: name_of(&found.names),
            part: found.part(),
            milliseconds: started.elapsed().as_secs_f64() * 1e3,
            warnings,
            ..Row::default()
        };
        let mut finished = Finished { step, row, code: 0, counterexample: None };
        let shown = checked.and_then(|checked| {
            let shown =
                show(&mut finished, found, &checked, is_alone, self.arguments, self.pipeline);
            finished.row.verdict = Some(checked.verdict);
            if is_alone {
                // Freeing millions of small allocations takes long, and no later history needs
                // them.
                std::mem::forget(checked.read);
            }
            after_writing(shown, Ok(finished.code))
        });
        if let Err(failure) = shown {
            let message = failure.message();
            let first_line = message.lines().next().unwrap_or_default();
            eprintln!("labrys: {}", if is_alone { &message } else { first_line });
            if let ErrorKind::Undecided(kind) = ErrorKind::of(&failure.error) {
                finished.row.unknown_kind = Some(kind);
            }
            self.pipeline.add(Suite::failed(&found.name(), &message));
            finished.code = failure.code;
            finished.row.error = finished.row.verdict.is_none().then_some(message);
        }
        self.progress.finished.push(finished);
    }
}

/// Prints a verdict, fills in its row, and writes its report if one was requested. Does the rest
/// even if that fails.
fn show(
    finished: &mut Finished,
    found: &Found,
    checked: &Checked,
    is_alone: bool,
    arguments: &Arguments,
    pipeline: &mut Pipeline<'_>,
) -> anyhow::Result<()> {
    let Checked { read, verdict, .. } = checked;
    let history = &read.history;
    let paths = &found.names;
    let _notation = history.notation().enter();
    finished.code = exit::of(verdict.validity);
    let row = &mut finished.row;
    row.operations = match &verdict.long_run {
        Some(run) => run.outcomes().iter().sum::<u64>() as usize,
        None => history.each_operation().len(),
    };
    let run = RunDescription {
        history: if read.lines_are_events { row.file.clone() } else { String::new() },
        name: found.name(),
        command: command(&files_argument(paths), &verdict.spec),
        ..RunDescription::default()
    };
    let inputs = Inputs { history, verdict, run: &run };
    let directory = arguments.report.as_ref().map(|directory| match row.part {
        Some(number) => directory.join(format!("part-{number}")),
        None => directory.clone(),
    });
    let (page, written) = match directory.map(|directory| report::write(&directory, &inputs)) {
        Some(Ok(page)) => (Some(page), Ok(())),
        Some(Err(error)) => (None, Err(error.into())),
        None => (None, Ok(())),
    };
    pipeline.add(Suite::of(&inputs, page.as_deref()));
    let word =
        if verdict.validity == Validity::Invalid { "INVALID" } else { verdict.validity.name() };
    let heading = format!("{}: {word} ({} operations)", run.name, row.operations);
    if !is_alone && verdict.validity != Validity::Valid {
        println!("{heading}  {}", summary::sentence(&inputs));
    } else if verdict.validity == Validity::Valid && page.is_none() {
        println!("{heading}");
    } else {
        print!("{}", summary::text(&inputs, page.as_deref(), exit::colour()));
    }
    if arguments.linearization {
        print!("{}", linearizations(verdict, history));
    }
    if arguments.counterexamples.is_some() {
        finished.counterexample = counterexample_section(checked, &paths[0]);
    }
    if !is_alone {
        page.iter().for_each(|page| println!("report  {}", page.display()));
        return written;
    }
    if verdict.validity == Validity::Valid && page.is_none() {
        print!("{}", scope::text(verdict));
    }
    // These need further checks, for which the verdict does not wait.
    for note in checked.notes().into_iter().chain(found.note(verdict.validity)) {
        eprintln!("labrys: note: {note}");
    }
    if verdict.validity == Validity::Invalid && arguments.report.is_none() {
        println!("next    add --report DIR for the timeline and the details");
    }
    written
}

/// Returns a history's section of the `--counterexamples` page, or `None` if no subset of its
/// operations was found that is invalid by itself.
fn counterexample_section(checked: &Checked, file: &Path) -> Option<String> {
    let history = &checked.read.history;
    let title = file.file_name().unwrap_or_default().to_string_lossy();
    counterexample::markdown(&title, &checked.verdict, history).or_else(|| {
        let found = checked.invalid_transactions()?;
        Some(counterexample::markdown_of_transactions(&title, &found, history))
    })
}

fn write_counterexamples(
    page: &Path,
    arguments: &Arguments,
    rows: &[Finished],
) -> anyhow::Result<()> {
    let mut text = format!(
        "# Minimal counterexamples\n\n\
         Made by `labrys check FILES{} --counterexamples {}`. Each section shows a few operations \
         of a history that are invalid by themselves. `├──┤` is an operation from its invocation \
         to its completion. `├┄┄▷` is an operation that may take effect later or never. The \
         distances are not to scale.\n\n",
        arguments
            .model
            .as_ref()
            .map(|model| format!(" --model {}", shell::path(model)))
            .unwrap_or_default(),
        shell::path(page)
    );
    text.extend(rows.iter().filter_map(|row| row.counterexample.as_deref()));
    write_file(page, &text)
}

/// Counts the verdicts of several histories, and states their caveats once.
fn totals(rows: &[Finished]) -> String {
    let verdicts = || rows.iter().flat_map(|one| &one.row.verdict);
    let count = |name| verdicts().filter(|verdict| verdict.validity.name() == name).count();
    let [valid, invalid, unknown] = ["valid", "invalid", "unknown"].map(count);
    let unchecked = rows.len() - verdicts().count();
    let mut text =
        format!("{valid} valid, {invalid} invalid, {unknown} unknown, {unchecked} not checked\n");
    let caveats: [(_, BTreeSet<&String>); 3] = [
        ("warning", rows.iter().flat_map(|one| &one.row.warnings).collect()),
        ("assumed", verdicts().flat_map(|verdict| &verdict.assumptions).collect()),
        ("not checked", verdicts().flat_map(|verdict| &verdict.not_checked).collect()),
    ];
    for (label, sentences) in caveats {
        text += &scope::line(label, &sentences.into_iter().collect::<Vec<_>>());
    }
    let worst =
        rows.iter().filter(|row| row.code != 0).min_by_key(|row| Reverse(severity(row.code)));
    if let Some(number) = worst.and_then(|one| one.row.part) {
        text += &format!("next    add --part {number} for the details\n");
    } else if valid < rows.len() {
        text += "next    check one of them alone for the details\n";
    }
    text
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_is_worse_than_valid_but_better_than_invalid() {
        assert!([0, 2, 1, 254, 255].is_sorted_by(|a, b| severity(*a) < severity(*b)));
    }
}
