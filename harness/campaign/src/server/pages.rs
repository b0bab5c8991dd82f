//! The responses that the server generates from run directories.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use axum::http::header;
use axum::response::{IntoResponse, Redirect, Response};
use labrys_checker::verdict::Verdict;
use labrys_checker::{Budget, is_path};
use labrys_config::run_directory::RunDirectory;
use labrys_config::verdict::check_run;
use labrys_history::{History, ReadError, ReadOptions, read_history};
use labrys_import::memory::memory_budget_bytes;
use labrys_recorded::runs;
use labrys_reports::Inputs;
use labrys_reports::runs::{self as render, Links};
use labrys_testbed::process::lock;

use super::Root;
use super::response::{self, HttpError};

/// Time limit for checking the history of an unfinished run. It is short, because each refresh of
/// the live page waits for the check.
const CHECK_TIME_LIMIT: Duration = Duration::from_secs(2);

/// The part of the memory that the reader of a history is told of. It expects four bytes for each
/// one of text, but a file of tiny values takes eight times that, and a server cannot be stopped
/// when it gets there.
const READING_SHARE: usize = 8;

/// Held while a history is in memory, so that many requests need no more than one.
static RENDERING: Mutex<()> = Mutex::new(());

pub(super) fn index(root: &Root) -> Response {
    response::page(render::index(&runs::title(&root.0), &runs::find(&root.0), Links::Server))
}

pub(super) fn live(root: &Root, path: &str) -> Result<Response, HttpError> {
    let directory = open(root, path)?;
    if directory.report().join("index.html").is_file() {
        return Ok(Redirect::to(&format!("/{path}/report/index.html")).into_response());
    }
    Ok(response::page(render_live(&directory)?))
}

pub(super) fn archive(root: &Root, path: &str) -> Result<Response, HttpError> {
    let directory = open(root, path)?;
    let name = runs::title(directory.path())
        .replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_");
    let disposition =
        [(header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}.tar.gz\""))];
    let body = response::stream("application/gzip", move |out| {
        labrys_import::archive::write(directory.path(), &name, |_| true, out)
    });
    Ok((disposition, body).into_response())
}

/// Opens a run directory. Refuses it if its configuration, history or verdict exists but is not a
/// regular file below the root.
fn open(root: &Root, path: &str) -> Result<RunDirectory, HttpError> {
    let directory = RunDirectory::open(&root.resolve(path)?).map_err(|_| HttpError::not_found())?;
    for file in [directory.config(), directory.history(), directory.verdict()]
        .iter()
        .filter(|file| file.exists())
    {
        if !root.confine(file)?.is_file() {
            return Err(HttpError::not_found());
        }
    }
    Ok(directory)
}

/// Renders the part of a run that has been recorded so far.
fn render_live(directory: &RunDirectory) -> anyhow::Result<String> {
    let _rendering = lock(&RENDERING);
    let config = directory.read_config()?;
    let has_events = std::fs::metadata(directory.history()).is_ok_and(|file| file.len() > 0);
    let history = if has_events {
        let memory_limit_bytes = Some(memory_budget_bytes() / READING_SHARE);
        let options = ReadOptions { memory_limit_bytes, ..ReadOptions::default() };
        match read_history(directory.history(), &options) {
            Err(ReadError::TooLarge { .. }) => anyhow::bail!(
                "this history is above the limit of a live page. Wait for the run's report, or \
                 write it with `labrys report`"
            ),
            read => read?.history,
        }
    } else {
        History::default()
    };
    let started = Instant::now();
    let clock = || started.elapsed();
    let budget = Budget::unlimited().with_time_limit(&clock, CHECK_TIME_LIMIT);
    let verdict = if directory.has_verdict() {
        directory.read_verdict()?
    } else if is_path(config.checked_by()) {
        // The model is a program, and one that a run directory merely names must never be executed.
        Verdict::of(Vec::new())
    } else if directory.is_long() {
        // The page shows only the last part. The run checks it, and stores any violation at once.
        Verdict::of(Vec::new())
    } else {
        check_run(&config, &history, budget.with_memory_limit_bytes(memory_budget_bytes() / 4))?
    };
    let inputs =
        Inputs { history: &history, verdict: &verdict, run: &runs::describe(&config, directory) };
    Ok(render::live(&inputs, runs::is_running(directory)))
}
