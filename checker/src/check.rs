//! [`check`]: the front door. A history and a list of checkers in, one [`Verdict`] out.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use labrys_history::{History, Process};
use thiserror::Error;

use crate::budget::Budget;
use crate::invariants::{
    Available, FINAL_READS, FaultCoverage, FaultsOverlapped, LeasesLast, NO_CRASHES, NODE_INVARIANTS,
    ONE_LEADER_PER_TERM, RECOVERY, REPLICAS_AGREE, RUN_COMPLETED, RecordedFinding,
};
use crate::linearizable::{Algorithm, FromInitial, Initial};
use crate::model::ModelError;
use crate::models::{self, ModelChoiceError};
use crate::observer::applied_faults;
use crate::specifications::Specification;
use crate::statistics::Statistics;
use crate::verdict::{CheckVerdict, Validity, Verdict};

/// Checks one aspect of a history. Pure: equal histories and contexts give equal verdicts, as long as no budget runs out.
pub trait Checker: Send + Sync {
    /// The name in the verdict: `linearizable`.
    fn name(&self) -> &str;

    /// The verdict.
    ///
    /// # Errors
    /// If the history is not of a kind that this checker can check. That is wrong usage, never a violation.
    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError>;
}

/// What a checker may use, and how far it should go.
#[derive(Clone, Copy, Debug, Default)]
pub struct Context<'a> {
    /// Time and memory.
    pub budget: Budget<'a>,
    /// Check every partition even if one is invalid already.
    pub all: bool,
    /// Which search decides linearizability; the verdict is the same.
    pub algorithm: Algorithm,
    /// Whether a linearization of each valid partition is wanted ([`crate::verdict::PartitionVerdict::linearization`]).
    pub linearization: bool,
}

/// A history that cannot be checked as asked: exit code 254, not 1.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CheckError {
    /// An operation means nothing to the model.
    #[error(transparent)]
    Model(#[from] ModelError),
    /// There is no such model, or not with that initial value.
    #[error(transparent)]
    ModelChoice(#[from] ModelChoiceError),
    /// A model or checker that is an external program failed. The message may have several lines.
    #[error("{0}")]
    Program(String),
    /// An option, or a part of an operation, would be ignored or cannot be used. The message says how to fix it.
    #[error("{0}")]
    Usage(String),
    /// An event of the observer or the nemesis is not as the conventions say.
    #[error("event {event}: {f} of {process} wants {expected}, but has {found}")]
    Convention {
        /// Its index.
        event: u64,
        /// The process.
        process: &'static str,
        /// The function.
        f: String,
        /// What the convention says.
        expected: &'static str,
        /// What is there, as EDN.
        found: String,
    },
}

/// The checkers to run, in the order in which their verdicts will stand, and what they may use.
#[derive(Default)]
pub struct CheckConfig<'a> {
    /// The checkers.
    pub checkers: Vec<Box<dyn Checker>>,
    /// Budget and thoroughness.
    pub context: Context<'a>,
}

impl<'a> CheckConfig<'a> {
    /// Only linearizability, and what else there is to say of the operations of that model: for a history file of unknown origin. If the name is
    /// that of a [`Specification`], that one instead.
    ///
    /// # Errors
    /// [`ModelChoiceError`].
    pub fn linearizable(
        model: &str,
        initial: impl Into<Initial>,
    ) -> Result<CheckConfig<'a>, ModelChoiceError> {
        let (config, initial): (CheckConfig<'a>, Initial) = (CheckConfig::default(), initial.into());
        if let Some(specification) = Specification::named(model, &initial) {
            return Ok(config.with(specification));
        }
        for value in initial.values() {
            models::find(model, Some(value.clone()))?;
        }
        // That the sum of all balances changed says more than that a read is not linearizable.
        let sum = Specification::named("bank", &initial).filter(|_| model == models::Accounts::NAME);
        let config = match sum {
            Some(sum) => config.with(sum),
            None => config,
        };
        let config = config.with(FromInitial { model: model.to_owned(), initial });
        Ok(match model {
            models::Lease::NAME => config.with(LeasesLast),
            _ => config,
        })
    }

    /// What every run of the harness is checked by besides its workload's own checkers: statistics, the invariants that its
    /// observer's events speak of, and, where faults were asked for, whether any met an operation.
    #[must_use]
    pub fn with_run_checkers(self, history: &History, faults_requested: bool) -> CheckConfig<'a> {
        self.with(Statistics).with_harness_checkers(history, faults_requested)
    }

    pub(crate) fn with_harness_checkers(self, history: &History, faults_requested: bool) -> CheckConfig<'a> {
        let config = self
            .with(RUN_COMPLETED)
            .with(ONE_LEADER_PER_TERM)
            .with(REPLICAS_AGREE)
            .with(NO_CRASHES)
            .with(NODE_INVARIANTS)
            .with(FaultsOverlapped { requested: faults_requested })
            .with(RECOVERY)
            .with(FINAL_READS);
        RecordedFinding::all_in(history).fold(config, CheckConfig::with)
    }

    /// The same without the checkers of what the system does not show: leaders, digests, and invariants of its own. Otherwise they would look as
    /// if they had been right.
    #[must_use]
    pub(crate) fn that_can_tell(self, history: &History) -> CheckConfig<'a> {
        self.without_insides(|f| !history.named(Process::OBSERVER).any(|event| &*event.f == f))
    }

    /// The same without the checkers of what only some systems show of their nodes, also if this one does.
    #[must_use]
    pub(crate) fn of_black_boxes(self) -> CheckConfig<'a> {
        self.without_insides(|_| true)
    }

    /// The same without the checkers of those insides of nodes that are hidden, named by their events.
    fn without_insides(mut self, is_hidden: impl Fn(&str) -> bool) -> CheckConfig<'a> {
        self.checkers.retain(|checker| !inside_of(checker.name()).is_some_and(&is_hidden));
        self
    }

    /// The same and, if the harness recorded `history`, all that a run is checked by besides its workload's checkers and the
    /// statistics, so that whoever checks it later comes to no better verdict than the run did. Only what was asked for is not
    /// in a history: faults count as asked for if any was applied. What nothing in a history speaks of is not checked, so that it does not
    /// look as if it were right.
    #[must_use]
    pub(crate) fn with_checkers_of_harness(self, history: &History) -> CheckConfig<'a> {
        let has_faults = !applied_faults(history).is_empty();
        let checked = match history.named(Process::OBSERVER).next() {
            Some(_) => self.with_harness_checkers(history, has_faults).that_can_tell(history),
            None if has_faults => self.with(FaultsOverlapped { requested: true }),
            None => self,
        };
        if has_faults { checked.with(FaultCoverage::default()) } else { checked }
    }

    /// The same and `checker`.
    #[must_use]
    pub fn with(mut self, checker: impl Checker + 'static) -> CheckConfig<'a> {
        self.checkers.push(Box::new(checker));
        self
    }

    /// The same and, if there are limits, whether the system was available.
    #[must_use]
    pub fn with_availability(self, limits: Available) -> CheckConfig<'a> {
        if limits.is_limited() { self.with(limits) } else { self }
    }

    /// The same within `budget`.
    #[must_use]
    pub fn within(mut self, budget: Budget<'a>) -> CheckConfig<'a> {
        self.context.budget = budget;
        self
    }

    /// The same; `linearization` for a linearization of each valid partition in the verdict.
    #[must_use]
    pub fn with_linearization(mut self, linearization: bool) -> CheckConfig<'a> {
        self.context.linearization = linearization;
        self
    }

    /// The same; `all` for every partition even if one is invalid already.
    #[must_use]
    pub fn checking_all(mut self, all: bool) -> CheckConfig<'a> {
        self.context.all = all;
        self
    }
}

/// The event that shows what a checker looks at, if only some systems show it, because it is inside their nodes.
#[must_use]
pub fn inside_of(checker: &str) -> Option<&'static str> {
    let rest_on = [
        (ONE_LEADER_PER_TERM.name(), "leader"),
        (REPLICAS_AGREE.name(), "digest"),
        (NODE_INVARIANTS.name(), "invariant"),
    ];
    rest_on.into_iter().find(|(name, _)| *name == checker).map(|(_, event)| event)
}

/// Checks `history`.
///
/// # Errors
/// If the history is not of a kind that a checker can check: the wrong model, or events that break a convention.
pub fn check(history: &History, config: &CheckConfig<'_>) -> Result<Verdict, CheckError> {
    let mut checks = Vec::with_capacity(config.checkers.len());
    for checker in &config.checkers {
        let outcome = catch_unwind(AssertUnwindSafe(|| checker.check(history, &config.context)));
        checks.push(match outcome {
            Ok(verdict) => verdict?,
            Err(panic) => {
                CheckVerdict::new(checker.name(), Validity::Unknown, bug_report(&*panic), Vec::new())
            }
        });
    }
    Ok(Verdict::of(checks))
}

/// The reason of a verdict that a panic made unknown.
pub(crate) fn bug_report(panic: &(dyn Any + Send)) -> String {
    let message = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".to_owned());
    format!("bug in the checker, please report it with the history: {message}")
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Panics;

    impl Checker for Panics {
        fn name(&self) -> &str {
            "panics"
        }

        fn check(&self, _: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
            panic!("on purpose, in a test")
        }
    }

    #[test]
    fn a_panic_in_a_checker_is_unknown_and_a_bug_report() {
        let verdict = check(&History::default(), &CheckConfig::default().with(Panics)).unwrap();
        assert_eq!(verdict.validity, Validity::Unknown);
        assert_eq!(
            verdict.checks[0].reason,
            "bug in the checker, please report it with the history: on purpose, in a test"
        );
    }

    #[test]
    fn a_check_without_checkers_is_unknown() {
        let verdict = check(&History::default(), &CheckConfig::default()).unwrap();
        assert_eq!(verdict.validity, Validity::Unknown);
    }

    #[test]
    fn a_model_that_does_not_exist_is_named_with_those_that_do() {
        let error = CheckConfig::linearizable("banana", None).err().unwrap();
        let names: Vec<&str> = models::MODELS.iter().map(|entry| entry.name).collect();
        assert_eq!(error.to_string(), format!("unknown model \"banana\". Use one of {}", names.join(", ")));
    }
}
