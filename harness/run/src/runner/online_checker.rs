//! [`OnlineChecker`]: checks the history of a run while it grows, and stops the run after a
//! violation.
//!
//! It uses the same checkers as the verdict. They report a violation in an incomplete history only
//! if no later event could explain it. For a simulated run it works outside the sandbox, while
//! virtual time stands still, so the seed determines when the run stops.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_checker::invariants::COMMANDS_PASS;
use labrys_checker::verdict::Verdict;
use labrys_checker::violation::{Violation, ViolationId};
use labrys_checker::{Budget, Checker as _};
use labrys_config::TestConfig;
use labrys_config::run_directory::RunDirectory;
use labrys_import::memory::memory_budget_bytes;

use super::child::tell;
use super::{Message, RunRequest, Until};
use crate::phases::HistoryCheck;

/// Time limit of one check during a simulated run, which is paused meanwhile. Once a check reaches
/// it, the run is only checked at its end. A higher limit would stop more runs early, but slow down
/// valid ones.
const MAX_WAIT: Duration = Duration::from_secs(5);

pub(crate) struct OnlineChecker {
    config: TestConfig,
    request: RunRequest,
    directory: RunDirectory,
    is_wanted: bool,
    has_given_up: AtomicBool,
    questions: AtomicU32,
    stopped_by: OnceLock<ViolationId>,
}

impl OnlineChecker {
    pub fn new(
        request: &RunRequest,
        config: &TestConfig,
        directory: &RunDirectory,
    ) -> OnlineChecker {
        OnlineChecker {
            config: config.clone(),
            request: request.clone(),
            directory: directory.clone(),
            is_wanted: config.fail_fast && request.until != Until::TimeLimit,
            has_given_up: false.into(),
            questions: AtomicU32::new(0),
            stopped_by: OnceLock::new(),
        }
    }

    /// Returns the violation that stopped the run, if any.
    pub fn stopped_by(&self) -> Option<ViolationId> {
        self.stopped_by.get().cloned()
    }

    /// Returns the number of calls to `should_stop` so far.
    pub fn questions(&self) -> u32 {
        self.questions.load(Ordering::Relaxed)
    }

    pub fn should_stop(&self, check: &HistoryCheck, is_cancelled: &AtomicBool) -> bool {
        self.questions.fetch_add(1, Ordering::Relaxed);
        // The finished parts of a long run are checked anyway, and their violations must stop it.
        if !self.is_wanted || self.has_given_up.load(Ordering::Relaxed) && !self.directory.is_long()
        {
            return false;
        }
        // The check at the end of the part or of the run reports any error.
        let Ok(verdict) = self.check(check, is_cancelled) else { return false };
        let ends_run = |violation: &Violation| match &self.request.until {
            Until::NewViolation => {
                !self.request.is_known(&violation.id) && !self.may_be_listed_bug(violation)
            }
            Until::Violation(wanted) => violation.id == *wanted,
            Until::Recurrence(wanted) => wanted.is_alike(&violation.id),
            Until::TimeLimit => false,
        };
        let mut violations = Violation::all(&verdict);
        if self.config.has_own_test() {
            // The next test can still use the cluster.
            violations.retain(|violation| violation.id.checker != COMMANDS_PASS.name());
        }
        let Some(Violation { id, .. }) = violations.into_iter().find(ends_run) else {
            return false;
        };
        // The run may be killed before its last check, which also reports an error here.
        let _ = self.directory.write_verdict(&verdict);
        if self.request.is_searching() {
            tell(Message::Violation(format!(
                "stopped after a violation: {id}. To continue, set fail-fast=false"
            )));
        }
        self.stopped_by.set(id).is_ok()
    }

    fn check(&self, check: &HistoryCheck, is_cancelled: &AtomicBool) -> Result<Verdict> {
        // A repetition gets the full time limit, because it must stop where the original did even
        // on a busy machine.
        let has_short_limit = self.config.capabilities().has_virtual_time
            && self.request.until == Until::NewViolation;
        let time_limit = if has_short_limit { MAX_WAIT } else { self.config.check_time_limit };
        let started = Instant::now();
        let clock = || started.elapsed();
        let budget = Budget { cancelled: Some(is_cancelled), ..Budget::unlimited() }
            .with_time_limit(&clock, time_limit)
            .with_memory_limit_bytes(memory_budget_bytes() / 2);
        let verdict = check.so_far(budget);
        if started.elapsed() >= time_limit && !self.directory.is_long() {
            self.has_given_up.store(true, Ordering::Relaxed);
            if !has_short_limit {
                let warning = "a check has reached --check-time-limit, so a violation may no \
                    longer stop the run";
                tell(Message::Warning(warning.to_owned()));
            }
        }
        verdict
    }

    /// Returns whether `violation` may be a known bug that the user's description lists. Those of
    /// built-in systems do not count, because they are new to the user.
    fn may_be_listed_bug(&self, violation: &Violation) -> bool {
        let system = &self.config.system;
        !labrys_catalog::load::is_built_in(system.split('@').next().unwrap_or(system))
            && labrys_catalog::bugs::load(system)
                .iter()
                .flatten()
                .any(|bug| bug.may_look_like(&violation.to_string()))
    }
}
