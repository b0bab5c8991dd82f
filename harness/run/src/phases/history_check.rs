//! [`HistoryCheck`]: checks the history of a run while it grows and at its end, whole or in parts.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, Result};
use labrys_checker::invariants::RUN_COMPLETED;
use labrys_checker::verdict::Verdict;
use labrys_checker::{Budget, Checker, Context, is_path};
use labrys_config::TestConfig;
use labrys_config::run_directory::RunDirectory;
use labrys_config::verdict::{check_run_with, check_within_limits, spec_of, within_limits};
use labrys_history::History;
use labrys_import::PartsCheck;
use labrys_testbed::process::lock;

/// So many keys are tried to tell whether a user's model checks each by itself.
const TRIED_KEYS: usize = 8;

/// The checks of one run.
pub struct HistoryCheck {
    config: TestConfig,
    own_checkers: Vec<Arc<dyn Checker>>,
    directory: RunDirectory,
    /// `None` once the run has its verdict.
    parts: Mutex<Option<PartsCheck>>,
    checked_parts: AtomicU32,
}

impl HistoryCheck {
    /// `own_checkers` are those of the user's model, if that is loaded.
    pub fn new(
        config: &TestConfig,
        own_checkers: &[Arc<dyn Checker>],
        directory: &RunDirectory,
    ) -> Result<HistoryCheck> {
        let parts = PartsCheck::new(directory.parts(), spec_of(config)?, own_checkers);
        Ok(HistoryCheck {
            config: config.clone(),
            own_checkers: own_checkers.to_vec(),
            directory: directory.clone(),
            parts: Mutex::new(Some(parts)),
            checked_parts: AtomicU32::new(0),
        })
    }

    /// Returns how many finished parts have been checked.
    pub fn checked_parts(&self) -> u32 {
        self.checked_parts.load(Ordering::Relaxed)
    }

    /// Checks and compresses the parts that have been finished since the last call. Returns a
    /// warning for each that could not be decided or compressed.
    pub fn catch_up(&self) -> Vec<String> {
        let files = self.directory.parts();
        let mut warnings = Vec::new();
        let mut parts = lock(&self.parts);
        let count = files.count();
        while let Some(parts) = parts.as_mut().filter(|parts| parts.checked() < count) {
            let doubt = parts.check_next();
            warnings.extend(doubt.map(|reason| format!("the run cannot be valid: {reason}")));
            warnings
                .extend(files.compress(parts.checked()).err().map(|error| format!("{error:#}")));
            self.checked_parts.store(parts.checked(), Ordering::Relaxed);
        }
        warnings
    }

    /// Returns the verdict on what has been recorded so far. It is good only for finding
    /// violations.
    pub fn so_far(&self, budget: Budget<'_>) -> Result<Verdict> {
        let history = self.directory.read_last_part()?;
        if self.directory.is_long() {
            let never = AtomicBool::new(false);
            let parts = lock(&self.parts);
            let parts = parts.as_ref().context("the run is over")?;
            return parts.so_far(history, budget.cancelled.unwrap_or(&never));
        }
        let mut own = self.own_checkers.clone();
        own.retain(|checker| !checker.needs_whole_history());
        // The nodes are checked all the same, so this stands in for the user's checker.
        if own.is_empty() && is_path(self.config.checked_by()) {
            own.push(Arc::new(RUN_COMPLETED));
        }
        check_run_with(&self.config, &own, &history, budget)
    }

    /// Returns the verdict on the run, and the history that its reports show. Adds to `warnings`.
    pub fn finish(&self, warnings: &mut Vec<String>) -> Result<(Verdict, History)> {
        warnings.extend(self.catch_up());
        let parts = lock(&self.parts).take().context("the run has been checked")?;
        let history = self.directory.read_last_part()?;
        if parts.checked() == 0 {
            return Ok((check_within_limits(&self.config, &self.own_checkers, &history)?, history));
        }
        let (verdict, outline) = parts.finish(history)?;
        let unwritten = self.directory.parts().write_outline(&outline).err();
        warnings.extend(unwritten.map(|error| format!("{error:#}")));
        Ok((verdict, outline))
    }

    /// Returns the checkers of the user's model.
    pub fn own_checkers(&self) -> &[Arc<dyn Checker>] {
        &self.own_checkers
    }

    /// Returns whether the user's model has put the first keys of the history into different
    /// partitions. Only its function `partition` knows, and that can only be asked.
    pub fn is_model_by_key(&self) -> Result<bool> {
        let history = self.directory.read_last_part()?;
        let mut partitions = Vec::new();
        for (key, _) in history.by_key().into_iter().take(TRIED_KEYS) {
            let events =
                history.events().iter().filter(|it| it.process.is_client() && it.key == key);
            let of_key = history.with_events(events.map(|event| event.to_event()).collect());
            for checker in &self.own_checkers {
                let verdict = within_limits(&self.config, |budget| {
                    checker.check(&of_key, &Context { budget, ..Context::default() })
                })?;
                partitions.extend(verdict.partitions.into_iter().map(|it| it.key.to_string()));
            }
        }
        partitions.sort_unstable();
        Ok(partitions.len() > 1 && partitions.array_windows().all(|[a, b]| a != b))
    }
}
