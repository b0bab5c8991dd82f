//! Checks a history under every plausible *reading*: an interpretation of the points that neither
//! the options nor the file settle.
//!
//! What may be open, and when several readings are plausible:
//!
//! - The order of events, by line or by time: if line order and timestamps contradict each other.
//! - Whether values are `[key value]` or just pairs: if every argument is a pair, and the model can
//!   interpret both readings.
//! - Exact or loose comparison: if a key or a value is spelled in two ways, in a format other than
//!   Jepsen's.
//! - An empty or unknown initial state: if a result shows something that no operation had written
//!   by then.
//! - Whether a read of nil means absent or any value: if the file is in Jepsen's format, and the
//!   initial state is not empty.
//!
//! A different event order, splitting off keys, or treating two spellings of a key as one key, can
//! create a violation, so those readings are always checked. The other readings can only remove
//! violations. They are tried one after the other, and only while the history is invalid, so they
//! cost nothing for a valid history.

use std::borrow::Cow;

use labrys_history::{Format, History, Notation, OrderBy, Value};

use super::CheckConfig;
use super::question::Question;
use super::{CheckSpec, Compare, NilRead, rewrite, timeouts};
use crate::builtin::declaration::DataModel;
use crate::builtin::inference::EarlierState;
use crate::types::checker::{CheckError, Context};
use crate::types::initial::Initial;
use crate::types::verdict::{CheckVerdict, Reading, UnknownKind, Validity, Verdict};

/// Checks one history under all readings that share an event order and a way of comparing keys.
struct Readings<'a> {
    history: &'a History,
    question: &'a Question,
    context: &'a Context<'a>,
    /// The verdicts so far, from the strictest reading to the most lenient. Each holds the
    /// `CheckSpec` of its reading.
    verdicts: Vec<Verdict>,
}

const PROPOSE_LOOSE: &str = "If \"1\" means 1 and \"\" means no value, add --compare loose";

/// Resolves `spec` as [`Question::of`] does. Numbers that are written as text can keep every model
/// from fitting, so if that fails, tries the loose comparison, or proposes it.
pub(super) fn question(
    history: &History,
    spec: &CheckSpec,
    sampled: usize,
) -> Result<Question, CheckError> {
    let error = match Question::of(history, spec, sampled) {
        Err(error) if spec.compare != Some(Compare::Exact) => error,
        resolved => return resolved,
    };
    match Question::of(&rewrite::loosened(history), spec, sampled) {
        Ok(question) if spec.compare == Some(Compare::Loose) => Ok(question),
        Ok(question) if is_comparison_open(history, spec, &question) => {
            super::usage(format!("{error}. {PROPOSE_LOOSE}"))
        }
        Ok(_) | Err(_) => Err(error),
    }
}

/// Returns the verdict of the model's checkers.
pub(super) fn check(
    history: &History,
    spec: &CheckSpec,
    question: &Question,
    context: &Context<'_>,
) -> Result<Verdict, CheckError> {
    let by_time = history.ordered_by_time();
    let orders = match &by_time {
        // The recorded order comes last, because evidence must use its indices.
        Some(by_time) => vec![(by_time, Some(OrderBy::Time)), (history, Some(OrderBy::Record))],
        None => vec![(history, spec.read.order_by)],
    };
    let needs_both = is_comparison_open(history, spec, question)
        && (rewrite::has_similar_keys(history, question) || rewrite::has_null_words(history));
    let comparisons = if needs_both {
        vec![Some(Compare::Loose), Some(Compare::Exact)]
    } else {
        vec![spec.compare]
    };
    let mut verdicts = Vec::new();
    for (history, order_by) in orders {
        for &compare in &comparisons {
            let mut spec = CheckSpec { compare, ..spec.clone() };
            spec.read.order_by = order_by;
            let mut readings = Readings { history, question, context, verdicts: Vec::new() };
            readings.check_all(spec)?;
            readings.refuse_timeouts()?;
            verdicts.append(&mut readings.verdicts);
        }
    }
    Ok(combine(verdicts, spec))
}

impl Readings<'_> {
    fn check_all(&mut self, mut spec: CheckSpec) -> Result<(), CheckError> {
        let history = self.history;
        let source = self.history.source();
        let is_initial_open =
            spec.initial.is_none() && source.initial.is_none() && !self.question.is_run;
        if spec.initial.is_none() && source.initial.is_none() {
            spec.initial = Some("nil".to_owned());
        }
        let mut initial = self.question.initial(history, spec.initial.as_deref())?;
        let first = self.check(&spec, &initial);
        let may_be_loose = |spec: &CheckSpec| {
            is_comparison_open(history, spec, self.question)
                && rewrite::has_similar_values(history, &initial)
        };
        self.verdicts.push(match first {
            Err(CheckError::Model(error)) if may_be_loose(&spec) => {
                return super::usage(format!("{error}. {PROPOSE_LOOSE}"));
            }
            verdict => verdict?,
        });
        if self.is_invalid() && may_be_loose(&spec) {
            let loose = CheckSpec { compare: Some(Compare::Loose), ..spec.clone() };
            if self.relax(&loose, &initial, |spec| spec.compare = Some(Compare::Exact)) {
                spec = loose;
            }
        }
        if self.is_invalid() && is_initial_open && self.relax_initial(&spec)? {
            (spec.initial, initial) = (Some(CheckSpec::UNKNOWN.to_owned()), Initial::Unknown);
        }
        // Knossos has no lists, and for Elle nil is the empty list.
        let may_lack_results = source.format.is_some_and(Format::is_jepsen)
            && !self.question.is_run
            && !is_empty(&initial)
            && self.question.model() != Some(DataModel::ListAppend.declaration());
        if self.is_invalid()
            && spec.nil_read.is_none()
            && may_lack_results
            && rewrite::has_nil_reads(history)
        {
            spec.nil_read = Some(NilRead::Any);
            self.relax(&spec, &initial, |spec| spec.nil_read = Some(NilRead::Absent));
        }
        Ok(())
    }

    /// Checks the history under a more lenient reading and adds the verdict, unless the check
    /// returns an error. Returns whether the verdict was added. If it was, calls `pin` on the
    /// `CheckSpec` of each earlier verdict, to make its stricter choice explicit.
    fn relax(&mut self, spec: &CheckSpec, initial: &Initial, pin: fn(&mut CheckSpec)) -> bool {
        let Ok(verdict) = self.check(spec, initial) else { return false };
        self.verdicts.iter_mut().for_each(|verdict| pin(&mut verdict.spec));
        self.verdicts.push(verdict);
        true
    }

    /// Fails if a violation rests on failures that may have taken effect after all.
    fn refuse_timeouts(&self) -> Result<(), CheckError> {
        let invalid = self.verdicts.iter().rfind(|verdict| verdict.validity == Validity::Invalid);
        let Some(Verdict { spec, .. }) = invalid else { return Ok(()) };
        let Some((history, refusal)) = timeouts::as_unknown(self.history, spec, self.question)
        else {
            return Ok(());
        };
        let initial = self.question.initial(&history, spec.initial.as_deref())?;
        match (Readings { history: &history, verdicts: Vec::new(), ..*self }).check(spec, &initial)
        {
            Ok(verdict) if verdict.validity == Validity::Invalid => Ok(()),
            Ok(_) | Err(_) => Err(refusal),
        }
    }

    fn is_invalid(&self) -> bool {
        self.verdicts.last().is_some_and(|verdict| verdict.validity == Validity::Invalid)
    }

    fn check(&self, spec: &CheckSpec, initial: &Initial) -> Result<Verdict, CheckError> {
        let history = history_under(self.history, spec);
        let initial = &matched(initial, &history, spec, self.question)?;
        let config = CheckConfig { context: *self.context, ..self.question.checkers(initial)? };
        let mut verdict = config.check(&history)?;
        if *initial == Initial::Unknown
            && verdict.validity == Validity::Invalid
            && self.question.may_rewrite_initial_value(&history)?
        {
            let reason = "a value was read before it was written. If it was also the initial \
                value, values are not unique, which this check needs. If the history began with \
                an empty state, use --initial nil";
            verdict = undecided(reason);
        }
        Ok(Verdict { spec: spec.clone(), ..verdict })
    }

    /// Adds the readings in which the initial state is not empty, if the results suggest one.
    /// Returns whether it added any.
    fn relax_initial(&mut self, spec: &CheckSpec) -> Result<bool, CheckError> {
        let Some(invalid) = self.verdicts.last() else { return Ok(false) };
        let evident = match self.question.earlier_state(
            &history_under(self.history, spec),
            invalid,
            self.context,
        )? {
            EarlierState::NotShown => return Ok(false),
            EarlierState::Shown => None,
            EarlierState::Evident(value) => {
                let _notation = Notation::Edn.enter();
                Some(value.to_string())
            }
        };
        let with = |initial: &str| CheckSpec { initial: Some(initial.to_owned()), ..spec.clone() };
        let unknown = self.check(&with(CheckSpec::UNKNOWN), &Initial::Unknown)?;
        if unknown.validity == Validity::Valid
            && let Some(text) = evident
            && let Ok(initial) = self.question.initial(self.history, Some(&text))
            && let Ok(verdict) = self.check(&with(&text), &initial)
            && verdict.validity == Validity::Valid
        {
            self.verdicts.push(verdict);
        }
        self.verdicts.push(unknown);
        Ok(true)
    }
}

/// Returns `history` as the checkers get it under the reading `spec`.
pub(super) fn history_under<'h>(history: &'h History, spec: &CheckSpec) -> Cow<'h, History> {
    let mut history = Cow::Borrowed(history);
    if spec.nil_read == Some(NilRead::Any) {
        history = Cow::Owned(rewrite::without_nil_reads(&history));
    }
    if spec.compare == Some(Compare::Loose) {
        history = Cow::Owned(rewrite::loosened(&history));
    }
    history
}

/// Returns the initial state for a history that [`history_under`] has returned.
pub(super) fn initial_under(
    history: &History,
    spec: &CheckSpec,
    question: &Question,
) -> Result<Initial, CheckError> {
    matched(&question.initial(history, spec.initial.as_deref())?, history, spec, question)
}

/// Returns `initial` with its keys and values spelled as in the rewritten `history`.
fn matched(
    initial: &Initial,
    history: &History,
    spec: &CheckSpec,
    question: &Question,
) -> Result<Initial, CheckError> {
    Ok(match initial {
        Initial::ByKey(_) | Initial::Value(Value::Map(_)) => {
            question.initial(history, spec.initial.as_deref())?
        }
        Initial::Value(value) if spec.compare == Some(Compare::Loose) => {
            Initial::Value(rewrite::loosen(value, rewrite::has_numbers(history)))
        }
        Initial::Value(_) | Initial::Unknown => initial.clone(),
    })
}

/// Returns whether `"4"` may stand for 4. In EDN it does not: Clojure prints each value with its
/// type.
fn is_comparison_open(history: &History, spec: &CheckSpec, question: &Question) -> bool {
    spec.compare.is_none()
        && !question.is_run
        && !history.source().format.is_some_and(Format::is_jepsen)
}

/// Combines the verdicts on a history whose values may be `[key value]`, or just pairs.
pub(super) fn with_or_without_keys(
    with_keys: Verdict,
    mut as_read: Verdict,
    spec: &CheckSpec,
) -> Verdict {
    if with_keys.validity.agrees_with(as_read.validity) {
        return as_read;
    }
    as_read.spec.read.independent = Some(false);
    combine(vec![with_keys, as_read], spec)
}

/// Returns the verdict on a history that can be read in several ways.
fn undecided(reason: &str) -> Verdict {
    Verdict::of(vec![CheckVerdict::new(
        Reading::CHECKER,
        Validity::Unknown(UnknownKind::Ambiguous),
        reason.to_owned(),
        Vec::new(),
    )])
}

fn is_empty(initial: &Initial) -> bool {
    let is_empty = |value: &Value| match value {
        Value::Vector(elements) | Value::List(elements) | Value::Set(elements) => {
            elements.is_empty()
        }
        Value::Map(entries) => entries.is_empty(),
        _ => value.is_nil(),
    };
    matches!(initial, Initial::Value(value) if is_empty(value))
}

/// If all verdicts agree, returns the last one, because its evidence also shows a violation under
/// the earlier, stricter readings. If they disagree, returns an unknown verdict that lists the
/// readings.
fn combine(mut verdicts: Vec<Verdict>, spec: &CheckSpec) -> Verdict {
    let readings: Vec<Reading> = verdicts.iter().map(reading).collect();
    let last = verdicts.pop().unwrap_or_else(|| Verdict::of(Vec::new()));
    if readings.iter().all(|reading| reading.validity.agrees_with(last.validity)) {
        return last;
    }
    let differ = |is_same: fn(&CheckSpec, &CheckSpec) -> bool| {
        readings.iter().any(|reading| !is_same(&reading.spec, &last.spec))
    };
    let open = [
        (differ(|a, b| a.read.order_by == b.read.order_by), "the order of events (--order-by)"),
        (
            differ(|a, b| a.read.independent == b.read.independent),
            "whether each value is [key value] (--independent)",
        ),
        (
            differ(|a, b| a.compare == b.compare),
            "whether two spellings, such as \"1\" and 1 or \"\" and null, are one value \
             (--compare)",
        ),
        (differ(|a, b| a.initial == b.initial), "the initial value (--initial)"),
        (differ(|a, b| a.nil_read == b.nil_read), "what a read without a value means (--nil-read)"),
    ];
    let open: Vec<&str> =
        open.into_iter().filter(|(differs, _)| *differs).map(|(_, what)| what).collect();
    let reason =
        format!("the verdict depends on what the file does not specify: {}", open.join(", and "));
    Verdict { spec: spec.clone(), readings, ..undecided(&reason) }
}

fn reading(verdict: &Verdict) -> Reading {
    Reading {
        spec: verdict.spec.clone(),
        validity: verdict.validity,
        reason: reason_of(verdict),
        command: String::new(),
    }
}

/// Makes `reading` announce what its command will print, which also runs `check`.
pub(super) fn include(reading: &mut Reading, check: &CheckVerdict) {
    if reading.validity < check.validity {
        (reading.validity, reading.reason) = (check.validity, check.reason.clone());
    }
}

/// Returns the reason of the first check with the worst result.
fn reason_of(verdict: &Verdict) -> String {
    let worst = verdict.checks.iter().find(|check| check.validity == verdict.validity);
    worst.map_or_else(String::new, |check| check.reason.clone())
}
