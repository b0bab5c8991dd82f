//! Checks a history under every plausible *reading*: an interpretation of the points that neither
//! the options nor the file settle. `docs/inferences.md` lists them.
//!
//! A different event order, splitting off keys, or treating two spellings of a key as one key, can
//! create a violation, so those readings are always checked. The other readings can only remove
//! violations. They are tried one after the other, and only while the history is invalid, so they
//! cost nothing for a valid history.

use std::collections::BTreeSet;

use labrys_checker::declaration::DataModel;
use labrys_checker::inference::EarlierState;
use labrys_checker::initial::Initial;
use labrys_checker::invariants::Available;
use labrys_checker::model::elements;
use labrys_checker::spec::{Compare, NilRead};
use labrys_checker::verdict::{CheckVerdict, Reading, UnknownKind, Validity, Verdict};
use labrys_checker::violation::{Violation, ViolationId};
use labrys_checker::{CheckError, CheckSpec, Context, Question, rewrite};
use labrys_history::{History, Notation, OrderBy, Value};

use super::{clocks, codes, passes, spellings, timeouts};

/// Checks one history under all readings that share an event order and a way of comparing keys.
struct Readings<'a> {
    history: &'a History,
    question: &'a Question,
    context: &'a Context<'a>,
    /// The verdicts so far, from the strictest reading to the most lenient. Each holds the
    /// `CheckSpec` of its reading.
    verdicts: Vec<Verdict>,
}

pub(super) const PROPOSE_LOOSE: &str =
    "If \"1\" means 1 and \"\" means no value, add --compare loose";

/// Returns the verdict on which all plausible readings agree, or else an unknown one.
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
        None if history.source().is_order_ambiguous => {
            return super::usage(
                "the times contradict the recorded order. Choose one with --order-by",
            );
        }
        None => vec![(history, spec.read.order_by)],
    };
    let needs_both = is_comparison_open(history, spec, question)
        && (spellings::has_similar_keys(history, question) || spellings::has_null_words(history));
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
            readings.check_all(spec.clone())?;
            readings.refuse_doubtful_outcomes(spec)?;
            verdicts.append(&mut readings.verdicts);
        }
    }
    let in_time_order = verdicts
        .iter()
        .rfind(|verdict| by_time.is_some() && verdict.spec.read.order_by == Some(OrderBy::Time))
        .map(kinds_of_violation);
    let mut verdict = combine(verdicts, spec);
    if verdict.validity == Validity::Invalid
        && in_time_order.is_some_and(|kinds| kinds != kinds_of_violation(&verdict))
    {
        verdict.assumptions.push(
            "violations are explained in the recorded order, which the times contradict. In the \
             order of the times, their kinds differ (--order-by time)"
                .to_owned(),
        );
    }
    Ok(verdict)
}

fn kinds_of_violation(verdict: &Verdict) -> BTreeSet<ViolationId> {
    Violation::all(verdict).into_iter().map(|violation| violation.id).collect()
}

impl Readings<'_> {
    fn check_all(&mut self, mut spec: CheckSpec) -> Result<(), CheckError> {
        let history = self.history;
        if self.question.model().is_none() {
            // The user's own model knows its initial state, and how it compares.
            self.verdicts.push(self.check(&CheckSpec { initial: None, ..spec })?);
            return Ok(());
        }
        let source = self.history.source();
        let lacks_initial = spec.initial.is_none() && source.initial.is_none();
        let is_initial_open = lacks_initial && !self.question.is_run;
        if lacks_initial {
            spec.initial = Some("nil".to_owned());
        }
        let mut initial = self.question.initial(history, spec.initial.as_deref())?;
        let first = self.check(&spec);
        let may_be_loose = |spec: &CheckSpec| {
            is_comparison_open(history, spec, self.question)
                && spellings::has_similar_values(history, &initial)
        };
        self.verdicts.push(match first {
            Err(CheckError::Model(error)) if may_be_loose(&spec) => {
                return super::usage(format!("{error}. {PROPOSE_LOOSE}"));
            }
            verdict => verdict?,
        });
        if self.is_invalid() && may_be_loose(&spec) {
            let loose = CheckSpec { compare: Some(Compare::Loose), ..spec.clone() };
            if self.relax(&loose, |spec| spec.compare = Some(Compare::Exact)) {
                spec = loose;
            }
        }
        if self.is_invalid() && is_initial_open && self.relax_initial(&spec)? {
            (spec.initial, initial) = (Some(CheckSpec::UNKNOWN.to_owned()), Initial::Unknown);
        }
        // Knossos has no lists, and for Elle nil is the empty list.
        let may_lack_results = source.is_jepsen
            && !self.question.is_run
            && !is_empty(&initial)
            && self.question.model() != Some(DataModel::ListAppend.declaration());
        if self.is_invalid()
            && spec.nil_read.is_none()
            && may_lack_results
            && rewrite::has_nil_reads(history)
        {
            spec.nil_read = Some(NilRead::Any);
            self.relax(&spec, |spec| spec.nil_read = Some(NilRead::Absent));
        }
        Ok(())
    }

    /// Checks the history under a more lenient reading and adds the verdict, unless the check
    /// returns an error. Returns whether the verdict was added. If it was, calls `pin` on the
    /// `CheckSpec` of each earlier verdict, to make its stricter choice explicit.
    fn relax(&mut self, spec: &CheckSpec, pin: fn(&mut CheckSpec)) -> bool {
        let Ok(verdict) = self.check(spec) else { return false };
        self.verdicts.iter_mut().for_each(|verdict| pin(&mut verdict.spec));
        self.verdicts.push(verdict);
        true
    }

    /// Fails if a violation rests on failures that may have taken effect after all, or on results
    /// that may be outcomes. If a violation remains without them, it replaces the first, whose
    /// proof may blame one of them.
    fn refuse_doubtful_outcomes(&mut self, spec: CheckSpec) -> Result<(), CheckError> {
        if !self.verdicts.iter().any(violates_model) {
            return Ok(());
        }
        let timeouts = timeouts::as_unknown(self.history, &spec, self.question);
        let history = timeouts.as_ref().map_or(self.history, |(history, _)| history);
        let codes = codes::as_unknown(history, &spec, self.question);
        let Some((history, refusal)) = codes.or(timeouts) else { return Ok(()) };
        let mut lenient = Readings { history: &history, verdicts: Vec::new(), ..*self };
        if lenient.check_all(spec).is_err() {
            return Err(refusal);
        }
        let may_be_invalid = |verdict: &Verdict| violates_model(verdict) || is_cut_short(verdict);
        if !self.is_invalid() {
            // The readings disagree in any case.
            return if lenient.verdicts.iter().any(may_be_invalid) { Ok(()) } else { Err(refusal) };
        }
        if !lenient.verdicts.last().is_some_and(may_be_invalid) {
            return Err(refusal);
        }
        self.verdicts = lenient.verdicts;
        Ok(())
    }

    fn is_invalid(&self) -> bool {
        self.verdicts.last().is_some_and(violates_model)
    }

    fn check(&self, spec: &CheckSpec) -> Result<Verdict, CheckError> {
        let mut verdict = self.question.check(self.history, spec, self.context)?;
        clocks::doubt(&mut verdict, self.history, self.question);
        Ok(verdict)
    }

    /// Adds the readings in which the initial state is not empty, if the results suggest one.
    /// Returns whether it added any.
    fn relax_initial(&mut self, spec: &CheckSpec) -> Result<bool, CheckError> {
        let Some(invalid) = self.verdicts.last() else { return Ok(false) };
        let history = rewrite::under(self.history, spec);
        let evident = match self.question.earlier_state(&history, invalid, self.context)? {
            EarlierState::NotShown => return Ok(false),
            EarlierState::Shown => None,
            EarlierState::Evident(value) => {
                let _notation = Notation::Edn.enter();
                Some(value.to_string())
            }
        };
        let with = |initial: &str| CheckSpec { initial: Some(initial.to_owned()), ..spec.clone() };
        let unknown = self.check(&with(CheckSpec::UNKNOWN))?;
        if is_cut_short(&unknown) && self.question.is_invalid_from_any_start(&history, invalid)? {
            return Ok(false);
        }
        if passes(&unknown)
            && let Some(text) = evident
            && let Ok(verdict) = self.check(&with(&text))
            && passes(&verdict)
        {
            self.verdicts.push(verdict);
        }
        self.verdicts.push(unknown);
        Ok(true)
    }
}

fn is_cut_short(verdict: &Verdict) -> bool {
    verdict.validity == Validity::Unknown(UnknownKind::Limit)
}

/// An outage is the same under all readings.
fn violates_model(verdict: &Verdict) -> bool {
    let mut checks = verdict.checks.iter();
    checks.any(|check| check.validity == Validity::Invalid && check.checker != Available::NAME)
}

/// Returns whether `"4"` may stand for 4. In EDN it does not: Clojure prints each value with its
/// type.
pub(super) fn is_comparison_open(history: &History, spec: &CheckSpec, question: &Question) -> bool {
    spec.compare.is_none()
        && question.model().is_some()
        && !question.is_run
        && !history.source().is_jepsen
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

fn is_empty(initial: &Initial) -> bool {
    match initial {
        Initial::Value(Value::Map(entries)) => entries.is_empty(),
        Initial::Value(value) => elements(value).is_some_and(<[Value]>::is_empty),
        Initial::ByKey(_) | Initial::Unknown => false,
    }
}

/// If all verdicts agree, returns the last one, because its evidence also shows a violation under
/// the earlier, stricter readings. If they disagree, returns an unknown verdict that lists the
/// readings. A check that reached a limit disagrees with no other, and is reported as it is.
fn combine(mut verdicts: Vec<Verdict>, spec: &CheckSpec) -> Verdict {
    let readings: Vec<Reading> = verdicts.iter().map(reading).collect();
    let limited = verdicts.extract_if(.., |verdict| is_cut_short(verdict)).last();
    let Some(last) = verdicts.pop() else {
        return limited.unwrap_or_else(|| Verdict::of(Vec::new()));
    };
    if verdicts.iter().all(|verdict| verdict.validity.agrees_with(last.validity)) {
        return limited.map_or(last, |limited| Verdict { readings, ..limited });
    }
    let differ = |is_same: fn(&CheckSpec, &CheckSpec) -> bool| {
        verdicts.iter().any(|verdict| !is_same(&verdict.spec, &last.spec))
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
    let ambiguous = Validity::Unknown(UnknownKind::Ambiguous);
    let check = CheckVerdict::new(Reading::CHECKER, ambiguous, reason, Vec::new());
    Verdict {
        spec: spec.clone(),
        readings,
        not_checked: last.not_checked,
        ..Verdict::of(vec![check])
    }
}

/// Returns the reading of `verdict`, with the reason of its first check with the worst result.
fn reading(verdict: &Verdict) -> Reading {
    let worst = verdict.checks.iter().find(|check| check.validity == verdict.validity);
    Reading {
        spec: verdict.spec.clone(),
        validity: verdict.validity,
        reason: worst.map_or_else(String::new, |check| check.reason.clone()),
        command: String::new(),
    }
}
