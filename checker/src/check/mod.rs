//! Checks a history against a complete [`CheckSpec`]. This is the only place that chooses checkers,
//! for runs and for files alike. It infers nothing: that is for the package `labrys-import`.
//!
//! - `config` runs a list of checkers.
//! - `question` resolves the model, the consistency level and the initial value, and refuses
//!   options that would do nothing.
//! - `masks` finds histories whose verdict the masks of secrets could change.
//! - `rewrite` applies `--compare` and `--nil-read` to a history.
//! - `vacuity` finds histories in which no result depends on an update.
//! - `scope` lists what a verdict leaves unchecked.

mod config;
mod masks;
mod question;
pub mod rewrite;
mod scope;
mod vacuity;

use std::time::Duration;

use labrys_history::{EventRef, History, Process};

use crate::builtin::declaration::{Declaration, Mode};
use crate::run::availability::promise_of;
use crate::run::coverage;
use crate::run::invariants::{Available, RECOVERY, add_command_scope, has_commands};
use crate::run::simulator_gap;
use crate::run::statistics::Statistics;
use crate::types::checker::{CheckError, Checker as _, Context};
use crate::types::initial::Initial;
use crate::types::observer::{Observation, observations};
use crate::types::spec::{Availability, CheckSpec};
use crate::types::verdict::{CheckVerdict, Reading, UnknownKind, Validity, Verdict};
pub use config::CheckConfig;
use config::{inside_of, run_checkers};
use question::Judge;
pub use question::{
    Property, Question, consistency_names, fields_of, is_path, keys_in_argument, model_names,
    models_with_field,
};
pub use scope::listed;

/// The name of the check that the input has all that a verdict needs.
pub const COMPLETE_INPUT: &str = "complete-input";

/// Checks `history` as `spec` says. Only a run without clients needs no model.
///
/// # Errors
/// Fails if the operations do not fit the model, or if the check would ignore an option in `spec`.
pub fn check(
    history: &History,
    spec: &CheckSpec,
    context: &Context<'_>,
) -> Result<Verdict, CheckError> {
    let _notation = history.notation().enter();
    if spec.run.is_some() && spec.model.is_none() && !has_operations(history) {
        return check_without_clients(history, spec, &context_for(spec, context));
    }
    Question::of(history, spec, &[])?.check(history, spec, context)
}

impl Question {
    /// Returns the verdict on `history`. `spec` may differ from the one that this question was made
    /// of, but not in the model or the level.
    ///
    /// # Errors
    /// See [`check`].
    pub fn check(
        &self,
        history: &History,
        spec: &CheckSpec,
        context: &Context<'_>,
    ) -> Result<Verdict, CheckError> {
        if context.earlier.is_none() && is_part_of_long_run(history) {
            return usage(
                "this is only a part of a long run's history, which reads keys that earlier parts \
                 have written. Check the run's directory",
            );
        }
        let context = &context_for(spec, context);
        let rewritten = &*rewrite::under(history, spec);
        let initial = self.initial_under(history, rewritten, spec)?;
        let judged = if has_operations(history) || spec.allow_vacuous {
            self.judge(rewritten, &initial, context)
        } else {
            Ok(Vec::new())
        };
        let others = || check_others(history, spec, self.model(), context);
        let (mut checks, others) = match judged {
            // The failure of a user's checker must not hide a crash.
            Err(CheckError::Program(reason)) => match others()? {
                others if others.validity == Validity::Invalid => {
                    let doubt = Some((UnknownKind::Incomplete, reason));
                    (vec![CheckVerdict::unknown_if(COMPLETE_INPUT, doubt)], others)
                }
                _ => return Err(CheckError::Program(reason)),
            },
            judged => (judged?, others()?),
        };
        let is_model_valid = Verdict::worst(&checks) == Validity::Valid;
        checks.extend(others.checks);
        let mut verdict = Verdict { spec: spec.clone(), ..Verdict::of(checks) };
        simulator_gap::excuse(&mut verdict, history);
        verdict.not_checked = scope::not_checked(history, self, &verdict);
        // Another violation of a run, such as a crash, may have a waiver.
        let satisfied = if is_model_valid { self.own_checkers() } else { &[] };
        coverage::add_to(&mut verdict, history, satisfied, context);
        // A missed fault must not hide another reason for doubt.
        let is_in_doubt =
            |check: &CheckVerdict| check.validity.is_unknown() && check.validity.counts();
        let is_decided = !verdict.checks.iter().any(is_in_doubt);
        let may_pass = self.is_run && is_model_valid && is_decided;
        if verdict.validity != Validity::Valid && !may_pass {
            return Ok(verdict);
        }
        if let Some(reason) = scope::gap(history, self) {
            verdict.doubt(COMPLETE_INPUT, UnknownKind::Incomplete, reason);
        } else if let Some(reason) = vacuity::reason(rewritten, spec, self, initial, context) {
            verdict.doubt(COMPLETE_INPUT, UnknownKind::NothingTested, reason);
        }
        Ok(verdict)
    }

    /// Returns the verdicts of the model's checkers.
    fn judge(
        &self,
        history: &History,
        initial: &Initial,
        context: &Context<'_>,
    ) -> Result<Vec<CheckVerdict>, CheckError> {
        let unknown = |checker, kind, reason: &str| {
            Ok(vec![CheckVerdict::unknown_if(checker, Some((kind, reason.to_owned())))])
        };
        if history.source().lacks_clients && self.needs_clients(history) {
            let reason = "this check needs to know which operations are those of one client, and \
                the input does not say. Record a `client` that has one operation in flight and is \
                unique across files, or choose another --consistency or --model";
            return unknown(COMPLETE_INPUT, UnknownKind::Incomplete, reason);
        }
        if let Some(reason) = masks::doubt(history, self) {
            return unknown(COMPLETE_INPUT, UnknownKind::Incomplete, &reason);
        }
        let verdict = match self.judge {
            Judge::Own(_, ref own) => run_checkers(own, history, context)?,
            Judge::BuiltIn(model, property) => {
                run_checkers(&self.checkers(model, property, initial)?, history, context)?
            }
        };
        if *initial == Initial::Unknown
            && verdict.validity == Validity::Invalid
            && self.may_rewrite_initial_value(history)?
        {
            let reason = "a value was read before it was written. If it was also the initial \
                value, values are not unique, which this check needs. If the history began with \
                an empty state, use --initial nil";
            return unknown(Reading::CHECKER, UnknownKind::Ambiguous, reason);
        }
        Ok(verdict.checks)
    }
}

/// A run reports every distinct anomaly, so that a known one cannot hide a new one.
fn context_for<'c>(spec: &CheckSpec, context: &Context<'c>) -> Context<'c> {
    Context {
        all: context.all || spec.run.is_some(),
        finished: spec.finished.or(context.finished),
        ..*context
    }
}

/// Checks a run that only injected faults: its nodes must not crash, and must recover.
fn check_without_clients(
    history: &History,
    spec: &CheckSpec,
    context: &Context<'_>,
) -> Result<Verdict, CheckError> {
    let lenient = CheckSpec { allow_vacuous: true, ..spec.clone() };
    let mut verdict = check_others(history, &lenient, None, context)?;
    verdict.spec = spec.clone();
    simulator_gap::excuse(&mut verdict, history);
    if !has_commands(history) {
        verdict.not_checked.push("consistency, because the run had no clients".to_owned());
    }
    add_command_scope(&mut verdict, history);
    coverage::add_to(&mut verdict, history, &[], context);
    Ok(verdict)
}

/// Returns whether the harness or the simulator recorded `history`.
#[must_use]
pub fn is_run(history: &History, spec: &CheckSpec) -> bool {
    spec.run.is_some() || history.named(Process::OBSERVER).any(EventRef::marks_run)
}

/// The parts of a long run are one history if they are joined, and then no index is missing.
fn is_part_of_long_run(history: &History) -> bool {
    let events = history.events();
    events.last().is_some_and(|last| last.index >= events.len() as u64)
        && observations(history).any(|(_, seen)| matches!(seen, Observation::PartBegan { .. }))
}

fn has_operations(history: &History) -> bool {
    history.events().iter().any(|event| event.process.is_client())
}

/// Checks what is not the model's property.
fn check_others(
    history: &History,
    spec: &CheckSpec,
    model: Option<&Declaration>,
    context: &Context<'_>,
) -> Result<Verdict, CheckError> {
    let mut config = CheckConfig::default();
    if !spec.allow_vacuous && !coverage::applies_to(history) {
        config = config.with(Statistics);
    }
    if history.named(Process::OBSERVER).next().is_some() {
        let is_black_box = spec.run.as_ref().is_some_and(|run| run.is_black_box);
        config = config.with_run_checkers(history);
        config.checkers.retain(|checker| {
            if checker.name() == RECOVERY.name() {
                return !ends_before_recovery(history);
            }
            let Some(is_input) = inside_of(checker.name()) else { return true };
            // A checker whose observations are absent would pass vacuously.
            !is_black_box && observations(history).any(|(_, seen)| is_input(&seen))
        });
    }
    let functions = model.map_or(&[][..], |model| model.functions).iter();
    let conditional = functions.filter(|function| function.mode == Mode::Conditional);
    let limits = Available {
        promise: promise_of(history),
        conditional: conditional.flat_map(|function| function.names).copied().collect(),
        ..Available::from(spec.availability)
    };
    if limits.is_limited() || limits.promise.is_some() {
        config = config.with(limits);
    }
    run_checkers(&config.checkers, history, context)
}

/// Returns whether a run was stopped, and says nothing against the system's recovery. It has then
/// had no time to show that the system works again.
fn ends_before_recovery(history: &History) -> bool {
    let mut was_stopped = false;
    for (_, seen) in observations(history) {
        if let Observation::Recovery { recovered: false, .. }
        | Observation::Liveness { passed: false, .. } = seen
        {
            return false;
        }
        was_stopped |= matches!(seen, Observation::StoppedEarly { .. });
    }
    was_stopped
}

/// A duration of zero, or a percentage that every history meets, disables that limit.
impl From<Availability> for Available {
    fn from(limits: Availability) -> Available {
        let duration = |limit_ms: Option<u64>| {
            limit_ms.filter(|limit_ms| *limit_ms > 0).map(Duration::from_millis)
        };
        Available {
            promise: None,
            longest: duration(limits.max_outage_ms),
            max_percent: limits.max_outage_percent.filter(|percent| *percent < 100).map(f64::from),
            recovery: duration(limits.max_recovery_ms),
            min_success_percent: limits
                .min_success_percent
                .filter(|percent| *percent > 0)
                .map(f64::from),
            conditional: Vec::new(),
        }
    }
}

fn usage<T>(message: impl Into<String>) -> Result<T, CheckError> {
    Err(CheckError::Usage(message.into()))
}
