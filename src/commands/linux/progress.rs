//! Progress on standard error: one redrawn line on a terminal, otherwise a line when something
//! has changed, or once a minute.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};
use labrys_checker::verdict::Validity;
use labrys_recorded::result::RunResult;
use labrys_run::runner::{Listener, Message};
use labrys_run::under_test::checkup::StepStatus;
use labrys_testbed::process::lock;

use crate::output::sanitized;

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
/// An activity gets a line in a log once it has lasted so long.
const FIRST_LOG: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The display of the run or the series in progress. Code that prints anything else must hide it
/// first, with `suspend`.
static SHOWN: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// Runs `print` while the display of the progress is hidden.
pub fn suspend(print: impl FnOnce()) {
    let bar = lock(&SHOWN).clone();
    bar.unwrap_or_else(ProgressBar::hidden).suspend(print);
}

/// Prints a line on standard error, above the display of a series.
pub fn log(line: &str) {
    suspend(|| eprintln!("{line}"));
}

/// Calls `run` with a listener that prints its messages, below which its progress stays on one
/// line.
pub fn of_run<T>(run: impl FnOnce(Listener<'_>) -> T) -> T {
    let bar = ProgressBar::new_spinner();
    if let Ok(style) = ProgressStyle::with_template("{spinner} {wide_msg}") {
        bar.set_style(style);
    }
    *lock(&SHOWN) = Some(bar.clone());
    let logged = Mutex::new((String::new(), Instant::now()));
    let result = run(&|message| match &message {
        Message::Progress(line) if bar.is_hidden() => {
            let (activity, due) = &mut *lock(&logged);
            // The numbers of a line change all the time.
            let current = line.split(char::is_numeric).next().unwrap_or_default();
            if activity != current {
                *activity = current.to_owned();
                *due = Instant::now() + FIRST_LOG;
            } else if Instant::now() >= *due {
                *due = Instant::now() + LOG_INTERVAL;
                tell(message);
            }
        }
        Message::Progress(line) => {
            bar.set_message(sanitized(line));
            bar.tick();
        }
        Message::Began(..)
        | Message::Note(_)
        | Message::Violation(_)
        | Message::Warning(_)
        | Message::Tests(_)
        | Message::Step(..) => bar.suspend(|| tell(message)),
    });
    lock(&SHOWN).take();
    bar.finish_and_clear();
    result
}

/// The progress display of many runs. It is shown until this is dropped.
pub struct Campaign {
    counts: Arc<Counts>,
    /// Dropping it ends the thread that prints lines where there is no terminal.
    _running: mpsc::Sender<()>,
}

struct Counts {
    started: Instant,
    planned: u64,
    budget: Option<Duration>,
    done: AtomicU64,
    failed: AtomicU64,
}

impl Campaign {
    /// Starts the display of a series that ends after `planned` runs or when its `budget` is spent.
    pub fn start(planned: u64, budget: Option<Duration>) -> Campaign {
        let counts = Arc::new(Counts {
            started: Instant::now(),
            planned,
            budget,
            done: 0.into(),
            failed: 0.into(),
        });
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
        let shown = counts.clone();
        if let Ok(style) = ProgressStyle::with_template("{spinner} {counts}") {
            bar.set_style(style.with_key(
                "counts",
                move |_: &ProgressState, out: &mut dyn std::fmt::Write| {
                    let _ = out.write_str(&shown.line(shown.started.elapsed()));
                },
            ));
        }
        let (running, end) = mpsc::channel();
        if bar.is_hidden() {
            let counts = counts.clone();
            std::thread::spawn(move || {
                while end.recv_timeout(LOG_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    log(&counts.line(counts.started.elapsed()));
                }
            });
        } else {
            bar.enable_steady_tick(REDRAW_INTERVAL);
        }
        *lock(&SHOWN) = Some(bar);
        Campaign { counts, _running: running }
    }

    /// Counts a finished run, unless another takes its place.
    pub fn add(&self, run: &RunResult) {
        if !run.validity_or_unknown().counts() {
            return;
        }
        self.counts.done.fetch_add(1, Ordering::Relaxed);
        self.counts.failed.fetch_add(u64::from(!run.is(Validity::Valid)), Ordering::Relaxed);
    }
}

impl Drop for Campaign {
    fn drop(&mut self) {
        if let Some(bar) = lock(&SHOWN).take() {
            bar.finish_and_clear();
        }
    }
}

impl Counts {
    /// Returns the progress line, for example `12 of 100 runs done, 1 not valid, about 3m 20s
    /// left`.
    fn line(&self, elapsed: Duration) -> String {
        let done = self.done.load(Ordering::Relaxed);
        let failed = self.failed.load(Ordering::Relaxed);
        // Without --test-count, `planned` is the huge number of remaining seeds, which is not worth
        // showing.
        let planned = Some(self.planned).filter(|planned| *planned <= u64::from(u32::MAX));
        let by_count = if done > 0 {
            planned.map(|all| elapsed.mul_f64(all.saturating_sub(done) as f64 / done as f64))
        } else {
            None
        };
        let left = by_count
            .into_iter()
            .chain(self.budget.map(|budget| budget.saturating_sub(elapsed)))
            .min();
        let left = match left {
            Some(Duration::ZERO) if done < self.planned => {
                ", finishing the runs that have begun".to_owned()
            }
            Some(Duration::ZERO) | None => String::new(),
            Some(left) => {
                format!(
                    ", about {} left",
                    humantime::format_duration(Duration::from_secs(left.as_secs()))
                )
            }
        };
        let of = planned.map(|planned| format!(" of {planned}")).unwrap_or_default();
        format!("{done}{of} runs done, {failed} not valid{left}")
    }
}

/// Prints a message of a run.
pub fn tell(message: Message) {
    match message {
        Message::Began(seed, directory, style) => {
            let style = style.map(|style| format!("  ({style})")).unwrap_or_default();
            eprintln!("seed {seed}  {}{style}", directory.display());
        }
        Message::Progress(line) | Message::Note(line) | Message::Violation(line) => {
            eprintln!("{line}")
        }
        Message::Warning(warning) => warning!("{warning}"),
        // The verdict has their failures.
        Message::Tests(_) => {}
        Message::Step(what, StepStatus::Works(text)) => println!("ok       {what}: {text}"),
        Message::Step(what, StepStatus::Limited(text)) => println!("limited  {what}: {text}"),
        Message::Step(what, StepStatus::Fails(text)) => println!("FAILED   {what}: {text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_is_bounded_by_the_count_and_by_the_budget() {
        let line = |planned, budget_s: Option<u64>, done: u64| {
            let budget = budget_s.map(Duration::from_secs);
            let counts = Counts {
                started: Instant::now(),
                planned,
                budget,
                done: done.into(),
                failed: 0.into(),
            };
            counts.line(Duration::from_secs(20))
        };
        assert_eq!(line(100, None, 0), "0 of 100 runs done, 0 not valid");
        assert_eq!(line(100, None, 100), "100 of 100 runs done, 0 not valid");
        assert_eq!(line(100, None, 10), "10 of 100 runs done, 0 not valid, about 3m left");
        assert_eq!(line(100, Some(60), 10), "10 of 100 runs done, 0 not valid, about 40s left");
        assert_eq!(
            line(u64::MAX, Some(5), 0),
            "0 runs done, 0 not valid, finishing the runs that have begun"
        );
        assert_eq!(line(u64::MAX, Some(600), 10), "10 runs done, 0 not valid, about 9m 40s left");
    }
}
