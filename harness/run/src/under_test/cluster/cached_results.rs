//! Refuses a command whose tests may pass without running. See
//! [`labrys_simulator::caching_runner`].

use std::collections::BTreeSet;
use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use labrys_config::invalid;
use labrys_simulator::caching_runner::{CachingProcess, CachingRunner, Mark};
use labrys_simulator::control;

/// The simulator sees each program start, but real processes must be polled. This is well below the
/// time that a runner takes to find that there is nothing to do.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Calls `run`, which runs the command that has `mark`.
///
/// A command that fails is refused too: its failed test may have a waiver, and the others would
/// pass.
pub(super) fn refuse_during<T>(mark: Mark, run: impl FnOnce() -> Result<T>) -> Result<T> {
    let (result, runner) = if control::is_inside() {
        (run()?, control::caching_runner(mark))
    } else {
        let older = processes().context("listing processes")?;
        std::thread::scope(|scope| {
            let (running, end) = mpsc::channel();
            let watcher = scope.spawn(move || poll(mark, &older, &end));
            let result = run()?;
            drop(running);
            anyhow::Ok((result, watcher.join().expect("polling does not panic")))
        })?
    };
    if let Some(runner) = runner.context("watching the processes of the command")? {
        bail!(invalid("command", runner.refusal()));
    }
    Ok(result)
}

fn poll(
    mark: Mark,
    older: &BTreeSet<i32>,
    end: &Receiver<()>,
) -> io::Result<Option<CachingRunner>> {
    let runner_of = |pid: &i32| CachingProcess::inspect(*pid)?.runner_under(mark);
    while end.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        if let Some(runner) = processes()?.difference(older).find_map(runner_of) {
            return Ok(Some(runner));
        }
    }
    Ok(None)
}

fn processes() -> io::Result<BTreeSet<i32>> {
    let entries = std::fs::read_dir("/proc")?.flatten();
    Ok(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}
