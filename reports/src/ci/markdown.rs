//! Markdown, for the summary of a job on GitHub, or for a comment. Its length is limited: GitHub refuses a summary above 1 MiB.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use labrys_checker::verdict::Validity;
use labrys_sanitize::text;

use super::{Case, Suite, meaning};
use crate::describe::{clean, plural};
use crate::summary;

/// Number of suites that are shown, of the valid ones and of the others.
const SUITES_SHOWN: usize = 10;
/// Number of cases of a suite that are explained.
const CASES_SHOWN: usize = 5;

// Writing to a String cannot fail: the results of `writeln!` below are dropped for that reason.

/// The results as Markdown: first what is not valid, with its explanation.
#[must_use]
pub fn markdown(suites: &[Suite]) -> String {
    let is_valid = |suite: &Suite| suite.validity() == Some(Validity::Valid);
    let (valid, mut others): (Vec<&Suite>, Vec<&Suite>) =
        suites.iter().partition(|suite| is_valid(suite) && !suite.has_known_failures());
    others.sort_by_key(|suite| is_valid(suite));
    let mut text = String::new();
    for suite in others.iter().take(SUITES_SHOWN) {
        section(&mut text, suite);
    }
    for (what, are_valid) in [("Not valid either", false), ("With known failures", true)] {
        let hidden = others.iter().skip(SUITES_SHOWN).filter(|suite| is_valid(suite) == are_valid).count();
        if hidden > 0 {
            let _ = writeln!(text, "{what}: {hidden} more.\n");
        }
    }
    let problems = others.iter().flat_map(|suite| suite.problems());
    let meanings: BTreeSet<&str> = problems.filter_map(|case| meaning(&case.checker)).collect();
    for meaning in meanings {
        let _ = writeln!(text, "{meaning}\n");
    }
    if !valid.is_empty() {
        let _ = writeln!(text, "### {}\n", summary::word(Validity::Valid));
        for suite in valid.iter().take(SUITES_SHOWN) {
            let cases = in_a_row(suite.valid());
            let _ = writeln!(text, "- **{}**: {cases}{}", escape(&suite.name), links(suite, ". "));
        }
        if valid.len() > SUITES_SHOWN {
            let _ = writeln!(text, "- {} more", valid.len() - SUITES_SHOWN);
        }
        text.push('\n');
    }
    text
}

fn section(text: &mut String, suite: &Suite) {
    let _ = writeln!(text, "### {}\n", escape(&suite.heading()));
    for case in suite.problems().take(CASES_SHOWN) {
        let _ = writeln!(text, "**{}**: {}\n", escape(&case.name()), escape(&case.reason));
        if !case.evidence.is_empty() {
            let _ = writeln!(text, "{}", code_block("text", &case.evidence));
        }
    }
    let hidden = suite.problems().count().saturating_sub(CASES_SHOWN);
    if hidden > 0 {
        let _ = writeln!(text, "Not valid either: {}.\n", plural(hidden as u64, "more case"));
    }
    let valid = in_a_row(suite.valid().filter(|case| case.reason.is_empty()));
    if !valid.is_empty() {
        let _ = writeln!(text, "Valid: {valid}\n");
    }
    for case in suite.valid().filter(|case| !case.reason.is_empty()) {
        let _ = writeln!(text, "{}\n", escape(&case.reason));
    }
    let links = links(suite, "\n\n");
    if !links.is_empty() {
        let _ = writeln!(text, "{}\n", links.trim_start());
    }
}

/// Valid cases in one line: what they say, or else their names.
fn in_a_row<'c>(cases: impl Iterator<Item = &'c Case>) -> String {
    let words = cases.map(|case| if case.reason.is_empty() { case.name() } else { case.reason.clone() });
    words.map(|words| escape(&words)).collect::<Vec<_>>().join(", ")
}

/// Where the report is, the seed, and how to repeat the run, each after `separator`.
fn links(suite: &Suite, separator: &str) -> String {
    [("Report", &suite.report), ("Seed", &suite.seed), ("Repeat", &suite.command)]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(what, value)| format!("{separator}{what}: {}", code(value)))
        .collect()
}

/// Text that Markdown shows as it is. `#4` would become a link to an issue, and `@name` a message to a person, so they are code.
pub(crate) fn escape(text: &str) -> String {
    let text = text::line(text);
    let mut plain = String::with_capacity(text.len());
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        if is_sign(letter) {
            plain.extend(['`', letter]);
            while let Some(next) = letters.next_if(|next| next.is_alphanumeric() || is_sign(*next)) {
                plain.push(next);
            }
            plain.push('`');
            continue;
        }
        if "\\`*_[]<>&|~$".contains(letter) {
            plain.push('\\');
        }
        plain.push(letter);
    }
    plain
}

fn is_sign(letter: char) -> bool {
    matches!(letter, '#' | '@')
}

/// Text as code within a line.
fn code(text: &str) -> String {
    let text = text::line(text);
    match longest_backticks(&text) {
        0 => format!("`{text}`"),
        longest => {
            let fence = "`".repeat(longest + 1);
            format!("{fence} {text} {fence}")
        }
    }
}

/// Returns a fenced code block that `content` cannot close.
pub(crate) fn code_block(language: &str, content: &str) -> String {
    let fence = "`".repeat(longest_backticks(content).max(2) + 1);
    let content: String = content.lines().map(|line| clean(line) + "\n").collect();
    format!("{fence}{language}\n{content}{fence}\n")
}

fn longest_backticks(text: &str) -> usize {
    text.split(|letter| letter != '`').map(str::len).max().unwrap_or(0)
}
