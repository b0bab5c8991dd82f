//! Performs the batches of a sweep side by side.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Mutex, Once};

use labrys_config::interrupt;
use labrys_config::run_directory::RunDirectory;
use labrys_faults::types::{SweepPoint, read_schedule};
use labrys_recorded::result::RunResult;
use labrys_run::parallel::in_parallel;
use labrys_run::runner::{Experiment, Message, Purpose, RunRequest};
use labrys_testbed::process::lock;

use super::{State, Sweeper};

impl Sweeper<'_> {
    /// Performs all `batches` at once, and tells their progress. Returns their results, up to the
    /// first that ends the sweep.
    ///
    /// That one interrupts the later batches, but not the earlier ones, so that the violation which
    /// is reported does not depend on their speed.
    pub(super) fn perform_batches(
        &self,
        batches: &[&[SweepPoint]],
        out: &Path,
        state: &State,
    ) -> Vec<RunResult> {
        let running = Mutex::new(Vec::new());
        let listener = |message| match message {
            Message::Began(_, directory, _) => lock(&running).push(directory),
            Message::Progress(_) => self.tell_progress(batches[0], &lock(&running), state),
            // The first run has had the same warnings.
            Message::Note(_)
            | Message::Violation(_)
            | Message::Warning(_)
            | Message::Step(..)
            | Message::Tests(_) => {}
        };
        let request = |(job, batch): (usize, &&[SweepPoint])| {
            let purpose = Purpose::Experiment(Experiment::default());
            self.request_for(batch, out.join(job.to_string()), purpose)
        };
        let requests: Vec<RunRequest> = batches.iter().enumerate().map(request).collect();
        let announced = Once::new();
        let mut results = in_parallel(0..requests.len(), requests.len() as u64, |job| {
            let result = self.perform(&requests[job], self.limits.deadline, &listener);
            if self.is_final(&result) {
                for later in &requests[job + 1..] {
                    later.is_cancelled.store(true, Ordering::Relaxed);
                }
                announced.call_once(|| self.announce(&result));
            }
            result
        });
        if let Some(last) = results.iter().position(|result| self.is_final(result)) {
            results.truncate(last + 1);
        }
        results
    }

    /// Tells that a batch has made the sweep invalid. Finding the point takes further runs, but
    /// cannot change that.
    fn announce(&self, result: &RunResult) {
        let new = result.violates.iter().find(|it| !(self.limits.goes_on_after)(&it.id));
        if let Some(violation) = new {
            interrupt::keep_violation();
            let news = format!("found a violation: {}", violation.message);
            (self.caller.listener)(Message::Violation(news));
        }
    }

    /// Tells how many points are done, with those of the `running` batches, which are like `batch`.
    fn tell_progress(&self, batch: &[SweepPoint], running: &[PathBuf], state: &State) {
        let count = |run: &PathBuf| {
            let file = RunDirectory::open(run).ok()?.schedule();
            Some(read_schedule(&file).ok()?.len() as u64)
        };
        let done = state.fired() + state.missed.len() as u64;
        let doing = if self.screens(batch) { "screening" } else { "sweeping" };
        let now = done + running.iter().filter_map(count).sum::<u64>();
        let all = done + state.pending.len() as u64;
        (self.caller.listener)(Message::Progress(format!("{doing}: {now} of {all} points")));
    }
}
