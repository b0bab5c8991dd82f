//! [`CheckConfig`]: runs a list of checkers on a history and combines their verdicts.

use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};

use labrys_history::History;
use labrys_search::budget::Budget;

use crate::builtin::catalog;
use crate::builtin::declaration::{Declaration, Property, Time};
use crate::builtin::inference::FromInitial;
use crate::builtin::transactions::Isolation;
use crate::builtin::workload_checkers::WorkloadChecker;
use crate::run::invariants::{
    NO_CRASHES, NODE_INVARIANTS, ONE_LEADER_PER_TERM, RECOVERY, REPLICAS_AGREE, RUN_COMPLETED,
    RecordedCheck, command_checkers,
};
use crate::types::checker::{CheckError, Checker, Context, bug_report};
use crate::types::initial::Initial;
use crate::types::model::ModelChoiceError;
use crate::types::observer::{Observation, observations};
use crate::types::verdict::{CheckVerdict, UnknownKind, Verdict};

/// The checkers to run, in order, and their context.
#[derive(Default)]
pub struct CheckConfig<'a> {
    /// The checkers.
    pub checkers: Vec<Box<dyn Checker>>,
    /// The limits and options that the checkers share.
    pub context: Context<'a>,
}

impl<'a> CheckConfig<'a> {
    /// Returns the checkers of the built-in model `model`, for its default property.
    ///
    /// # Errors
    /// Fails if the model is unknown or the initial value does not suit it.
    pub fn linearizable(
        model: &str,
        initial: impl Into<Initial>,
    ) -> Result<CheckConfig<'a>, ModelChoiceError> {
        CheckConfig::of_model(catalog::declaration(model)?, initial.into())
    }

    pub(super) fn of_model(
        model: &'static Declaration,
        initial: Initial,
    ) -> Result<CheckConfig<'a>, ModelChoiceError> {
        let mut checkers: Vec<Box<dyn Checker>> = Vec::new();
        for other in catalog::declarations() {
            if let Property::Workload { check, implied_by } = other.property
                && implied_by == Some(model)
            {
                checkers.push(Box::new(WorkloadChecker {
                    model: other,
                    check,
                    initial: initial.clone(),
                }));
            }
        }
        checkers.push(match model.property {
            Property::Linearizable { start, .. } => {
                initial.values().into_iter().try_for_each(|value| start(value).map(drop))?;
                Box::new(FromInitial { model, start, initial })
            }
            Property::Isolation(data) => Box::new(Isolation { initial, ..Isolation::of(data) }),
            Property::Workload { check, .. } => Box::new(WorkloadChecker { model, check, initial }),
        });
        if let Time::Durations(checker) = model.time {
            checkers.push(checker());
        }
        Ok(CheckConfig { checkers, ..CheckConfig::default() })
    }

    /// Adds the checkers of the observations of a run: that it completed, the invariants of its
    /// nodes, and their recovery.
    #[must_use]
    pub fn with_run_checkers(self, history: &History) -> CheckConfig<'a> {
        let mut config = self
            .with(RUN_COMPLETED)
            .with(ONE_LEADER_PER_TERM)
            .with(REPLICAS_AGREE)
            .with(NO_CRASHES)
            .with(NODE_INVARIANTS)
            .with(RECOVERY);
        if observations(history).any(|(_, seen)| matches!(seen, Observation::Attached { .. })) {
            config.checkers.retain(|checker| checker.name() != NO_CRASHES.name());
        }
        let config = command_checkers(history).into_iter().fold(config, CheckConfig::with);
        RecordedCheck::all_in(history).fold(config, CheckConfig::with)
    }

    /// Adds `checker`.
    #[must_use]
    pub fn with(mut self, checker: impl Checker + 'static) -> CheckConfig<'a> {
        self.checkers.push(Box::new(checker));
        self
    }

    /// Sets the budget.
    #[must_use]
    pub fn within(mut self, budget: Budget<'a>) -> CheckConfig<'a> {
        self.context.budget = budget;
        self
    }

    /// Runs the checkers. A checker that panics yields an unknown verdict.
    ///
    /// # Errors
    /// Fails if a checker cannot interpret the history.
    pub fn check(&self, history: &History) -> Result<Verdict, CheckError> {
        run_checkers(&self.checkers, history, &self.context)
    }
}

/// Like [`CheckConfig::check`], for checkers that may be shared.
pub(super) fn run_checkers(
    checkers: &[impl Deref<Target = dyn Checker>],
    history: &History,
    context: &Context<'_>,
) -> Result<Verdict, CheckError> {
    let _notation = history.notation().enter();
    let mut checks = Vec::new();
    for checker in checkers {
        checks.push(match catch_unwind(AssertUnwindSafe(|| checker.check(history, context))) {
            Ok(verdict) => verdict?,
            Err(panic) => {
                let doubt = Some((UnknownKind::Limit, bug_report(&*panic)));
                CheckVerdict::unknown_if(checker.name(), doubt)
            }
        });
    }
    Ok(Verdict::of(checks))
}

/// Returns a test for the observations that `checker` needs, if it checks internal state that only
/// some systems expose.
pub(super) fn inside_of(checker: &str) -> Option<fn(&Observation) -> bool> {
    let inputs: [(&str, fn(&Observation) -> bool); 3] = [
        (ONE_LEADER_PER_TERM.name(), |seen| matches!(seen, Observation::Leader { .. })),
        (REPLICAS_AGREE.name(), |seen| matches!(seen, Observation::Digest { .. })),
        (NODE_INVARIANTS.name(), |seen| matches!(seen, Observation::Invariant { .. })),
    ];
    inputs.into_iter().find(|(name, _)| *name == checker).map(|(_, is_input)| is_input)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::verdict::Validity;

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
        let verdict = CheckConfig::default().with(Panics).check(&History::default()).unwrap();
        assert_eq!(verdict.validity, Validity::Unknown(UnknownKind::Limit));
        assert_eq!(
            verdict.checks[0].reason,
            "bug in the checker, please report it with the history: on purpose, in a test"
        );
    }

    #[test]
    fn a_check_without_checkers_is_unknown() {
        let verdict = CheckConfig::default().check(&History::default()).unwrap();
        assert_eq!(verdict.validity, Validity::Unknown(UnknownKind::NothingTested));
    }

    #[test]
    fn an_unknown_model_lists_the_known_ones() {
        let error = CheckConfig::linearizable("banana", None).err().unwrap();
        let names: Vec<&str> = catalog::declarations().map(|model| model.name).collect();
        assert_eq!(
            error.to_string(),
            format!("unknown model \"banana\". Use one of {}", names.join(", "))
        );
    }
}
