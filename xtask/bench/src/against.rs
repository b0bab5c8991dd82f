//! Runs other checkers on the same history files, and records their time, memory and exit code.

use std::time::Duration;

use anyhow::Context;
use labrys_checker::verdict::Validity;
use labrys_sanitize::shell;
use serde::Serialize;

use crate::jobs;
use crate::options::CheckOptions;
use crate::row_process::{Job, Ran};
use crate::rows::Row;

/// The result of one command on one history.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Run {
    #[serde(flatten)]
    pub ran: Ran,
    /// Time relative to `labrys check` on the same file, if both have a verdict.
    pub ratio: Option<f64>,
}

/// Returns the commands of `--against`, if there are any, preceded by `labrys check`.
pub(crate) fn commands(options: &CheckOptions) -> anyhow::Result<Vec<String>> {
    let mut commands = options.against.clone();
    if !commands.is_empty() {
        let labrys = shell::path(
            std::env::current_exe().context("finding this program")?.with_file_name("labrys"),
        );
        let limit_ms = options.time_limit().as_millis();
        let flags = format!("--format {} --check-time-limit {limit_ms}ms", options.against_format);
        commands.insert(0, format!("{labrys} check {{}} --model {{model}} {flags}"));
    }
    Ok(commands)
}

/// Runs each command on the history of `row`. A command is skipped if it did not decide its run in
/// `before`, which had a smaller history.
pub(crate) fn run(options: &CheckOptions, row: &Row, before: &[Run]) -> anyhow::Result<Vec<Run>> {
    let directory = tempfile::tempdir().context("a directory for histories")?;
    let format = options.against_format;
    let file = directory.path().join(format!("history.{}", format.name()));
    let write = Job::Write { row: *row, seed: options.seed, format, file: file.clone() };
    jobs::execute::<()>(&write, Duration::MAX)?
        .with_context(|| format!("writing the history {row}"))?;
    let without_verdict = |note: String| Ran { note, ..Ran::default() };
    let gave_up = |run: &Run| run.ran.validity.is_none_or(Validity::is_unknown);
    let time = |ran: &Ran| ran.validity.is_some().then_some(ran.milliseconds);
    let mut runs: Vec<Run> = Vec::new();
    for (number, command) in commands(options)?.iter().enumerate() {
        let ran = if before.get(number).is_some_and(gave_up) {
            without_verdict("skipped".to_owned())
        } else {
            let command =
                command.replace("{model}", row.kind.model()).replace("{}", &shell::path(&file));
            let job = Job::Run { command, memory_limit_bytes: options.memory_limit_bytes() };
            jobs::execute(&job, options.time_limit())?
                .unwrap_or_else(|ended| without_verdict(ended.to_string()))
        };
        let ratio = runs.first().and_then(|labrys| Some(time(&ran)? / time(&labrys.ran)?));
        runs.push(Run { ran, ratio });
    }
    Ok(runs)
}
