//! Checks a history against a [`CheckSpec`]. This is the only place that chooses checkers, for runs
//! and for files alike.
//!
//! A guess never decides a verdict. Where the options and the history file leave something open,
//! the history is checked under each plausible interpretation, called a *reading*, and the verdict
//! is unknown if the readings disagree.
//!
//! - `config` runs a list of checkers.
//! - `question` resolves the model, the consistency level and the initial value, and refuses
//!   options that would do nothing.
//! - `detection` finds the model if none is given.
//! - `independence` refuses keys that would separate operations on the same data.
//! - `input` refuses operations with parts that the model would ignore.
//! - `readings` finds the plausible readings and combines their verdicts; `rewrite` applies a
//!   reading to a history.
//! - `timeouts` finds failures that may have taken effect after all.
//! - `vacuity` finds histories in which no result depends on an update.
//! - `own` runs the user's own checkers in place of a built-in model.
//! - `notes` says which other consistency levels hold.
//! - `scope` lists what a verdict assumes and what it leaves unchecked.

mod config;
mod detection;
mod independence;
mod input;
mod notes;
mod observed;
mod own;
mod question;
mod readings;
mod rewrite;
mod scope;
mod timeouts;
mod vacuity;

use std::time::Duration;

use labrys_history::{Event, History, Operation, Process};

use crate::builtin::declaration::{Declaration, Mode};
use crate::builtin::transactions::Isolation;
use crate::run::coverage;
use crate::run::invariants::{Available, add_command_scope, has_commands};
use crate::run::statistics::Statistics;
use crate::types::checker::{CheckError, Context};
use crate::types::model::ModelError;
use crate::types::observer::observations;
use crate::types::spec::{Availability, CheckSpec, Compare, NilRead};
use crate::types::verdict::{CheckVerdict, UnknownKind, Validity, Verdict};
pub use config::{CheckConfig, inside_of};
pub use input::require_parts;
pub use notes::notes;
pub use own::check_with;
use question::{Judge, Question};
pub use question::{consistency_names, fields_of, is_path, model_names, models_with_field};

/// The number of transactions from which the model is detected. If the check then returns an error,
/// detection is repeated on all transactions. Always examining all of them would take a third of
/// the time of the check.
const SAMPLED_TRANSACTIONS: usize = 10_000;

/// The name of the check that the input has all that a verdict needs.
const COMPLETE_INPUT: &str = "complete-input";

/// Returns a `CheckSpec` with the model that the operations imply. All its other options are unset.
///
/// # Errors
/// Fails if no model fits, or several do.
pub fn detect(history: &History) -> Result<CheckSpec, CheckError> {
    let question = Question::of(history, &CheckSpec::default(), usize::MAX)?;
    Ok(CheckSpec { model: Some(question.name().to_owned()), ..CheckSpec::default() })
}

/// Checks `history`, which must have been read with `spec.read`.
///
/// # Errors
/// Fails if the operations do not fit the model, or if the check would ignore an option in `spec`
/// or a part of an operation.
pub fn check(
    history: &History,
    spec: &CheckSpec,
    context: &Context<'_>,
) -> Result<Verdict, CheckError> {
    let _notation = history.notation().enter();
    let context = &context_for(spec, context);
    if spec.run.is_some() && spec.model.is_none() && !has_operations(history) {
        return check_without_clients(history, spec, context);
    }
    match check_sampled(history, spec, context, SAMPLED_TRANSACTIONS) {
        Err(_) if history.events().len() > SAMPLED_TRANSACTIONS => {
            check_sampled(history, spec, context, usize::MAX)
        }
        verdict => verdict,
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

fn check_sampled(
    history: &History,
    spec: &CheckSpec,
    context: &Context<'_>,
    sampled: usize,
) -> Result<Verdict, CheckError> {
    let as_read = judge(history, spec, context, sampled);
    let may_have_keys = spec.read.independent.is_none() && !is_run(history, spec);
    let with_keys = if may_have_keys { history.with_split_keys() } else { None };
    let other = with_keys.map(|history| {
        let mut spec = spec.clone();
        spec.read.independent = Some(true);
        // A `cas` on pairs begins with a pair in any case, so it is no sign of keys.
        let suggests_keys = |operation: &Operation<'_>| {
            operation.f() != "cas" || operation.key().is_none_or(|key| key.as_sequence().is_none())
        };
        (judge(&history, &spec, context, sampled), history.operations().iter().any(suggests_keys))
    });
    let (question, verdict) = match (as_read, other) {
        (Err(error), Some((Err(other), _))) if other.to_string() == error.to_string() => {
            return Err(error);
        }
        (Err(error), Some(_)) => {
            return usage(format!("{error}. If each value is [key value], add --independent"));
        }
        (Ok((question, as_read)), Some((Ok((_, with_keys)), true))) => {
            (question, readings::with_or_without_keys(with_keys, as_read, spec))
        }
        (as_read, _) => as_read?,
    };
    complete(verdict, history, spec, &question, context)
}

/// Resolves `spec`, and returns the verdict of the model's checkers.
fn judge(
    history: &History,
    spec: &CheckSpec,
    context: &Context<'_>,
    sampled: usize,
) -> Result<(Question, Verdict), CheckError> {
    let question = readings::question(history, spec, sampled)
        .or_else(|error| input::require_parts_of_fitting_models(history).and(Err(error)))?;
    if let Some(model) = question.model() {
        input::validate(history, spec, model)?;
        independence::refuse_mixed_keys(history, model)?;
        if spec.model.is_none()
            && !question.is_run
            && matches!(spec.initial.as_deref(), None | Some("nil" | CheckSpec::UNKNOWN))
        {
            detection::refuse_other_types(history, model)?;
        }
    }
    let spec = CheckSpec { model: Some(question.name().to_owned()), ..spec.clone() };
    if !has_operations(history) && !spec.allow_vacuous {
        return Ok((question, Verdict { spec, ..Verdict::of(Vec::new()) }));
    }
    if history.source().lacks_clients && question.needs_clients(history) {
        let reason = "this check needs to know which operations are those of one client, and the \
            input does not say. Record a `client` that has one operation in flight and is unique \
            across files, or choose another --consistency or --model";
        let check = CheckVerdict::new(
            COMPLETE_INPUT,
            Validity::Unknown(UnknownKind::Incomplete),
            reason.to_owned(),
            Vec::new(),
        );
        return Ok((question, Verdict { spec, ..Verdict::of(vec![check]) }));
    }
    match readings::check(history, &spec, &question, context) {
        Err(CheckError::Model(ref error @ ModelError::UnknownFunction { event, .. }))
            if !question.is_run =>
        {
            let message = format!(
                "{error}. If the file has another name for one of these, map it with --function"
            );
            Err(CheckError::Record {
                message,
                offset: None,
                event: Some(event),
                remedies: Vec::new(),
            })
        }
        verdict => Ok((question, verdict?)),
    }
}

/// Checks a run that only injected faults: its nodes must not crash, and must recover.
fn check_without_clients(
    history: &History,
    spec: &CheckSpec,
    context: &Context<'_>,
) -> Result<Verdict, CheckError> {
    let checkers =
        other_checkers(history, &CheckSpec { allow_vacuous: true, ..spec.clone() }, None);
    let verdict = CheckConfig { context: *context, ..checkers }.check(history)?;
    let not_checked: Vec<_> = (!has_commands(history))
        .then(|| "consistency, because the run had no clients".to_owned())
        .into_iter()
        .collect();
    let mut verdict = Verdict { spec: spec.clone(), not_checked, ..verdict };
    add_command_scope(&mut verdict, history);
    coverage::add_to(&mut verdict, history, &[], context);
    Ok(verdict)
}

/// Adds the model-independent checks to the model's `verdict`, and states the verdict's scope.
fn complete(
    mut verdict: Verdict,
    history: &History,
    spec: &CheckSpec,
    question: &Question,
    context: &Context<'_>,
) -> Result<Verdict, CheckError> {
    let others =
        CheckConfig { context: *context, ..other_checkers(history, spec, question.model()) };
    let others = others.check(history)?.checks;
    let gap_under = |spec: &CheckSpec| {
        let (kind, reason) = match scope::gap(history, question) {
            Some(reason) => (UnknownKind::Incomplete, reason),
            None => (UnknownKind::NothingTested, scope::vacuity(history, spec, question, context)?),
        };
        Some(CheckVerdict::new(COMPLETE_INPUT, Validity::Unknown(kind), reason, Vec::new()))
    };
    for reading in &mut verdict.readings {
        let gap = if reading.validity == Validity::Valid { gap_under(&reading.spec) } else { None };
        for check in others.iter().chain(&gap) {
            readings::include(reading, check);
        }
    }
    verdict.checks.extend(others);
    verdict.validity = Verdict::worst(&verdict.checks);
    verdict.assumptions = scope::assumptions(history, question, &verdict);
    verdict.not_checked = scope::not_checked(history, question, &verdict);
    let own = match &question.judge {
        Judge::Own(_, own) => &own[..],
        Judge::BuiltIn(..) => &[],
    };
    coverage::add_to(&mut verdict, history, own, context);
    if verdict.validity == Validity::Valid
        && let Some(gap) = gap_under(spec)
    {
        verdict.validity = gap.validity;
        verdict.checks.insert(0, gap);
    }
    verdict.set_files("FILE");
    Ok(verdict)
}

/// Returns the names of the checkers that judge the operations of a run.
///
/// # Errors
/// Fails if there is no such model or level.
pub fn checker_names(spec: &CheckSpec) -> Result<Vec<String>, CheckError> {
    let history = History::default();
    let question = Question { is_run: true, ..Question::of(&history, spec, 0)? };
    let config = question.checkers(&question.initial(&history, spec.initial.as_deref())?)?;
    Ok(config.checkers.iter().map(|checker| checker.name().to_owned()).collect())
}

/// Returns the isolation checker for a history of transactions, e.g. to find a small
/// counterexample.
///
/// # Errors
/// See [`check`].
pub fn isolation(history: &History, spec: &CheckSpec) -> Result<Isolation, CheckError> {
    let question = Question::of(history, spec, usize::MAX)?;
    Ok(question.isolation(&question.initial(history, spec.initial.as_deref())?))
}

/// Returns whether the harness or the simulator recorded `history`. Such a history is unambiguous,
/// so it has only one reading.
fn is_run(history: &History, spec: &CheckSpec) -> bool {
    spec.run.is_some() || history.named(Process::OBSERVER).any(Event::marks_run)
}

fn has_operations(history: &History) -> bool {
    history.events().iter().any(|event| event.process.is_client())
}

/// Returns the checkers of what is not the model's property.
fn other_checkers<'a>(
    history: &History,
    spec: &CheckSpec,
    model: Option<&Declaration>,
) -> CheckConfig<'a> {
    let mut config = CheckConfig::default();
    if !spec.allow_vacuous && !coverage::applies_to(history) {
        config = config.with(Statistics);
    }
    if history.named(Process::OBSERVER).next().is_some() {
        // A checker whose observations are absent would pass vacuously.
        config = config.with_run_checkers(history).without_internal_checkers(|is_input| {
            !observations(history).any(|(_, seen)| is_input(&seen))
        });
    }
    if spec.run.as_ref().is_some_and(|run| run.is_black_box) {
        config = config.without_internal_checkers(|_| true);
    }
    let functions = model.map_or(&[][..], |model| model.functions).iter();
    let conditional = functions.filter(|function| function.mode == Mode::Conditional);
    let limits = Available {
        conditional: conditional.flat_map(|function| function.names).copied().collect(),
        ..Available::from(spec.availability)
    };
    if limits.is_limited() { config.with(limits) } else { config }
}

/// A duration of zero, or a percentage that every history meets, disables that limit.
impl From<Availability> for Available {
    fn from(limits: Availability) -> Available {
        let duration = |limit_ms: Option<u64>| {
            limit_ms.filter(|limit_ms| *limit_ms > 0).map(Duration::from_millis)
        };
        Available {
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

fn unfit<T>(message: impl Into<String>) -> Result<T, CheckError> {
    Err(CheckError::Record {
        message: message.into(),
        offset: None,
        event: None,
        remedies: Vec::new(),
    })
}
