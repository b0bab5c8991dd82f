//! The scope of a verdict: what it assumes, and what was not checked. If the history can be
//! interpreted in several ways that give different verdicts, the scope also lists these
//! interpretations. The terminal shows it in short.

use labrys_checker::Checker as _;
use labrys_checker::coverage::{self, Gap};
use labrys_checker::invariants::RUN_COMPLETED;
use labrys_checker::verdict::{CheckVerdict, UnknownKind, Validity, Verdict};
use labrys_sanitize::text;

use crate::describe::shortened;

/// Maximum length of a sentence, in characters. Commands are kept whole.
const SENTENCE_LIMIT: usize = 300;
/// Maximum number of lines of each kind.
const LINES_LIMIT: usize = 12;

/// Returns the checks worth showing. Beside a violation, it does not matter what the run has left
/// untested, nor what our own early stop has left undecided.
pub(crate) fn checks(verdict: &Verdict) -> Vec<&CheckVerdict> {
    let is_stop = |check: &CheckVerdict| {
        check.checker == RUN_COMPLETED.name() && check.validity != Validity::Valid
    };
    let was_stopped = verdict.checks.iter().any(is_stop);
    let is_moot = |check: &CheckVerdict| match verdict.validity {
        _ if !check.validity.is_unknown() => false,
        Validity::Invalid => was_stopped || check.checker == coverage::NAME,
        Validity::Unknown(UnknownKind::Interrupted) => check.checker == coverage::NAME,
        Validity::Unknown(_) | Validity::Valid => false,
    };
    verdict.checks.iter().filter(|check| !is_moot(check)).collect()
}

/// Returns the scope as pairs of a label, such as `assumed`, and a sanitized sentence.
pub(crate) fn entries(verdict: &Verdict) -> Vec<(&'static str, String)> {
    let mut entries = readings(verdict);
    for (label, sentences) in sentences(verdict, |_| true) {
        for sentence in sentences.iter().take(LINES_LIMIT) {
            entries.push((label, text::line(shortened(sentence, SENTENCE_LIMIT))));
        }
    }
    entries
}

fn readings(verdict: &Verdict) -> Vec<(&'static str, String)> {
    let mut entries = Vec::new();
    for reading in verdict.readings.iter().take(LINES_LIMIT) {
        let label = match reading.validity {
            Validity::Valid => "valid with",
            Validity::Unknown(_) => "unknown with",
            Validity::Invalid => "invalid with",
        };
        entries.push((label, text::line(&reading.command)));
        if !reading.reason.is_empty() {
            entries.push(("  because", shortened(&reading.reason, SENTENCE_LIMIT)));
        }
    }
    entries
}

fn sentences(verdict: &Verdict, is_shown: fn(&&Gap) -> bool) -> Vec<(&'static str, Vec<String>)> {
    let assumed = ("assumed", verdict.assumptions.clone());
    if matches!(verdict.validity, Validity::Invalid | Validity::Unknown(UnknownKind::Interrupted)) {
        return vec![assumed];
    }
    // If the check `coverage` decided the verdict, its reason already states the first gap.
    let gaps = verdict.coverage.iter().flat_map(|coverage| {
        coverage.gaps.iter().skip(usize::from(coverage.gaps.first().is_some_and(Gap::is_decisive)))
    });
    let not_covered = gaps.filter(is_shown).map(Gap::to_string).collect();
    vec![assumed, ("not covered", not_covered), ("not checked", verdict.not_checked.clone())]
}

/// Returns the scope for a terminal, with a line for each label.
#[must_use]
pub fn text(verdict: &Verdict) -> String {
    let readings = readings(verdict).into_iter();
    let readings = readings.map(|(label, sentence)| format!("  {label:12} {sentence}\n"));
    let others = sentences(verdict, |gap| !gap.is_inherent()).into_iter();
    let others = others.map(|(label, all)| line(label, &all));
    readings.chain(others).collect()
}

/// Returns one line with as many of `sentences` as fit, or nothing if there are none.
#[must_use]
pub fn line(label: &str, sentences: &[impl AsRef<str>]) -> String {
    let Some((first, others)) = sentences.split_first() else { return String::new() };
    let mut joined = shortened(first.as_ref(), SENTENCE_LIMIT);
    let mut omitted = 0;
    for sentence in others.iter().map(AsRef::as_ref) {
        if joined.len() + sentence.len() <= SENTENCE_LIMIT {
            joined += &format!("; {sentence}");
        } else {
            omitted += 1;
        }
    }
    let more = if omitted > 0 { format!(" (and {omitted} more)") } else { String::new() };
    format!("  {label:12} {}{more}\n", text::line(joined))
}
