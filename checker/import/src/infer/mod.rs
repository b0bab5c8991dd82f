//! Infers what a [`CheckSpec`] leaves open, and hands complete ones to the checker.
//!
//! A guess never decides a verdict. Where the options and the file leave something open, the
//! history is checked under each plausible interpretation, called a *reading*, and the verdict is
//! unknown if the readings disagree. `docs/inferences.md` lists all that is inferred.
//!
//! - `detection` finds the model if none is given.
//! - `input` and `independence` refuse operations with parts that the model would ignore, and keys
//!   that would separate operations on the same data.
//! - `readings` finds the plausible readings and combines their verdicts, with the help of
//!   `spellings`.
//! - `absences`, `clocks`, `codes` and `timeouts` find results, times and failures that may mean
//!   something else, and `endings` a last cell that may be cut off. `written` helps them.
//! - `assumptions` states the outcome, and `notes` says which other consistency levels hold.

mod absences;
mod assumptions;
mod clocks;
mod codes;
mod detection;
mod endings;
mod independence;
mod input;
mod notes;
mod own_model;
mod readings;
mod spellings;
mod timeouts;
mod written;

use std::sync::Arc;

use labrys_checker::spec::Compare;
use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_checker::{
    COMPLETE_INPUT, CheckError, CheckSpec, Checker, Context, ModelError, ModelId, Question, is_run,
    rewrite,
};
use labrys_history::{History, Operation, Outcome};

use absences::Absences;
pub use endings::Suspect;
pub use input::require_parts;
pub use notes::notes;

/// The number of transactions from which the model is detected. If the check then returns an error,
/// detection is repeated on all transactions. Always examining all of them would take a third of
/// the time of the check.
const SAMPLED_TRANSACTIONS: usize = 10_000;

/// Returns a `CheckSpec` with the model that the operations imply. All its other options are unset.
///
/// # Errors
/// Fails if no model fits, or several do.
pub fn detect(history: &History) -> Result<CheckSpec, CheckError> {
    let question = resolve(history, &CheckSpec::default(), usize::MAX)?;
    Ok(CheckSpec { model: Some(question.name().to_owned()), ..CheckSpec::default() })
}

/// Checks `history`, which must have been read with `spec.read`, against a built-in model.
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
    if spec.run.is_some() && spec.model.is_none() && history.each_operation().len() == 0 {
        return labrys_checker::check(history, spec, context);
    }
    match check_sampled(history, spec, context, SAMPLED_TRANSACTIONS) {
        Err(_) if history.events().len() > SAMPLED_TRANSACTIONS => {
            check_sampled(history, spec, context, usize::MAX)
        }
        verdict => verdict,
    }
}

/// Like [`check`], but the checkers in `own` judge the operations, and `spec.model` is only the
/// name under which they are reported. If `own` is empty or `spec.model` is unset, this is the same
/// as `check`.
///
/// # Errors
/// Fails if a checker returns an error, or if `spec` has options that only built-in models use.
pub fn check_with(
    history: &History,
    spec: &CheckSpec,
    own: &[Arc<dyn Checker>],
    context: &Context<'_>,
) -> Result<Verdict, CheckError> {
    if own.is_empty() || spec.model.is_none() {
        return check(history, spec, context);
    }
    let _notation = history.notation().enter();
    let question = Question::of(history, spec, own)?;
    let absences = Absences::of(history, spec, own);
    let are_reads = spec.read.outcomes.values().any(|outcome| *outcome == Outcome::NotFound);
    let (history, doubtful) = match &absences {
        Some(absences) if are_reads => (&absences.as_reads, None),
        _ => (history, absences.as_ref()),
    };
    let mut verdict = readings::check(history, spec, &question, context)?;
    if passes(&verdict)
        && let Some(absences) = doubtful
        && !absences.are_accepted(context)
    {
        verdict.doubt(COMPLETE_INPUT, UnknownKind::Ambiguous, absences.doubt(question.is_run));
    }
    Ok(with_assumptions(verdict, history, &question, false))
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
        let suggests_keys = |operation: Operation<'_>| {
            operation.f() != "cas" || operation.key().is_none_or(|key| key.as_sequence().is_none())
        };
        (judge(&history, &spec, context, sampled), history.each_operation().any(suggests_keys))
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
    let is_detected = spec.model.as_deref().and_then(ModelId::named).map(ModelId::declaration)
        != question.model();
    Ok(with_assumptions(verdict, history, &question, is_detected))
}

/// Resolves `spec`, and returns the verdict under its readings.
fn judge(
    history: &History,
    spec: &CheckSpec,
    context: &Context<'_>,
    sampled: usize,
) -> Result<(Question, Verdict), CheckError> {
    let question = resolve_loosely(history, spec, sampled)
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
    match readings::check(history, &spec, &question, context) {
        Err(CheckError::Model(ref error @ ModelError::UnknownFunction { event, .. }))
            if !question.is_run =>
        {
            let message = format!(
                "{error}. If the file has another name for one of these, map it with --function{}",
                own_model::advice(history)
            );
            let event = Some(event);
            Err(CheckError::Record { message, offset: None, event, remedies: Vec::new() })
        }
        verdict => Ok((question, verdict?)),
    }
}

/// Returns the question of `spec`, with the model that the first `sampled` transactions imply if it
/// needs one.
fn resolve(history: &History, spec: &CheckSpec, sampled: usize) -> Result<Question, CheckError> {
    let detected = detection::model(history, spec, sampled)?;
    let model = detected.map(|model| model.name.to_owned()).or_else(|| spec.model.clone());
    Question::of(history, &CheckSpec { model, ..spec.clone() }, &[])
}

/// Like [`resolve`]. Numbers that are written as text can keep every model from fitting, so if that
/// fails, tries the loose comparison, or proposes it.
fn resolve_loosely(
    history: &History,
    spec: &CheckSpec,
    sampled: usize,
) -> Result<Question, CheckError> {
    let error = match resolve(history, spec, sampled) {
        Err(error) if spec.compare != Some(Compare::Exact) => error,
        resolved => return resolved,
    };
    match resolve(&rewrite::loosened(history), spec, sampled) {
        Ok(question) if spec.compare == Some(Compare::Loose) => Ok(question),
        Ok(question) if readings::is_comparison_open(history, spec, &question) => {
            usage(format!("{error}. {}", readings::PROPOSE_LOOSE))
        }
        Ok(_) | Err(_) => Err(error),
    }
}

fn with_assumptions(
    mut verdict: Verdict,
    history: &History,
    question: &Question,
    is_detected: bool,
) -> Verdict {
    verdict.assumptions.extend(assumptions::of(history, question, is_detected, &verdict));
    verdict.set_files("FILE");
    verdict
}

/// Returns whether the checkers have ended without a violation, even if there was little to check.
fn passes(verdict: &Verdict) -> bool {
    matches!(verdict.validity, Validity::Valid | Validity::Unknown(UnknownKind::NothingTested))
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
