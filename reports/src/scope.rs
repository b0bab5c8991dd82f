//! The scope of a verdict: what it assumes, and what was not checked. If the history can be
//! interpreted in several ways that give different verdicts, the scope also lists these
//! interpretations. Every output shows the scope.

use labrys_checker::coverage::Gap;
use labrys_checker::verdict::{Validity, Verdict};
use labrys_sanitize::text;

use crate::describe::shortened;

/// Maximum length of a sentence, in characters. Commands are kept whole.
const SENTENCE_LIMIT: usize = 300;
/// Maximum number of lines of each kind.
const LINES_LIMIT: usize = 12;

/// Returns the scope as pairs of a label, such as `assumed`, and a sanitized sentence.
pub(crate) fn entries(verdict: &Verdict) -> Vec<(&'static str, String)> {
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
    // If the check `coverage` decided the verdict, its reason already states the first gap.
    let gaps = verdict.coverage.iter().flat_map(|coverage| {
        coverage.gaps.iter().skip(usize::from(coverage.gaps.first().is_some_and(Gap::is_decisive)))
    });
    // A violation may have ended the run before its faults.
    let is_moot = |gap: &Gap| {
        verdict.validity == Validity::Invalid
            && matches!(gap, Gap::Fault { is_required: false, .. })
    };
    let gaps: Vec<String> = gaps.filter(|gap| !is_moot(gap)).map(Gap::to_string).collect();
    for (label, sentences) in [
        ("assumed", &verdict.assumptions),
        ("not covered", &gaps),
        ("not checked", &verdict.not_checked),
    ] {
        for sentence in sentences.iter().take(LINES_LIMIT) {
            entries.push((label, text::line(shortened(sentence, SENTENCE_LIMIT))));
        }
    }
    entries
}

/// Returns the scope for a terminal, as indented lines.
#[must_use]
pub fn text(verdict: &Verdict) -> String {
    entries(verdict)
        .into_iter()
        .map(|(label, sentence)| format!("  {label:12} {sentence}\n"))
        .collect()
}
