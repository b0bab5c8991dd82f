//! Markdown for a GitHub job summary or a comment. The length is bounded, because GitHub rejects
//! summaries above 1 MiB.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use labrys_checker::verdict::Validity;
use labrys_sanitize::text;
use labrys_sort::SharedSort as _;

use super::{Case, Suite, definition};
use crate::describe::{clean, plural};
use crate::summary;

/// Maximum number of suites in each of two lists: the suites that passed, and those that are not
/// valid or have known violations.
const SUITES_SHOWN: usize = 10;
/// Maximum number of cases explained per suite.
const CASES_SHOWN: usize = 5;

// Writing to a `String` cannot fail, so the results of `writeln!` below are ignored.

/// Formats the results as Markdown, starting with the suites that are not valid.
#[must_use]
pub fn markdown(suites: &[Suite]) -> String {
    let is_valid = |suite: &Suite| suite.validity() == Some(Validity::Valid);
    let (valid, mut others): (Vec<&Suite>, Vec<&Suite>) =
        suites.iter().partition(|suite| is_valid(suite) && !suite.has_excused_cases());
    others.shared_sort_by_key(|suite| is_valid(suite));
    let mut text = String::new();
    for suite in others.iter().take(SUITES_SHOWN) {
        section(&mut text, suite);
    }
    for (what, are_valid) in [("not valid", false), ("with known violations", true)] {
        let hidden =
            others.iter().skip(SUITES_SHOWN).filter(|suite| is_valid(suite) == are_valid).count();
        if hidden > 0 {
            let _ = writeln!(text, "… and {hidden} more {what}.\n");
        }
    }
    let problems = others.iter().flat_map(|suite| suite.problems());
    let definitions: BTreeSet<&str> =
        problems.filter_map(|case| definition(&case.checker)).collect();
    for definition in definitions {
        let _ = writeln!(text, "{definition}\n");
    }
    if !valid.is_empty() {
        let _ = writeln!(text, "### {}\n", summary::word(Validity::Valid));
        for suite in valid.iter().take(SUITES_SHOWN) {
            let cases = joined(suite.valid());
            let _ = writeln!(text, "- **{}**: {cases}{}", escape(&suite.name), links(suite, ". "));
            text.push_str(&scope(suite, "  "));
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
        let _ = writeln!(text, "… and {} not valid.\n", plural(hidden, "more case"));
    }
    let valid = joined(suite.valid().filter(|case| case.reason.is_empty()));
    if !valid.is_empty() {
        let _ = writeln!(text, "Valid: {valid}\n");
    }
    for case in suite.valid().filter(|case| !case.reason.is_empty()).take(CASES_SHOWN) {
        let _ = writeln!(text, "{}\n", escape(&case.reason));
    }
    if !suite.scope.is_empty() {
        let _ = writeln!(text, "{}", scope(suite, ""));
    }
    let links = links(suite, "\n\n");
    if !links.is_empty() {
        let _ = writeln!(text, "{}\n", links.trim_start());
    }
}

/// Formats the suite's scope as a list: what the verdict assumes, and what was not checked.
fn scope(suite: &Suite, indent: &str) -> String {
    suite.scope.iter().map(|line| format!("{indent}- {}\n", escape(line))).collect()
}

/// Joins valid cases into one line, using each case's reason or else its name.
fn joined<'c>(cases: impl Iterator<Item = &'c Case>) -> String {
    const MAX_NAMED: usize = 20;
    let text =
        cases.map(|case| if case.reason.is_empty() { case.name() } else { case.reason.clone() });
    let mut names: Vec<String> = text.map(|text| escape(&text)).collect();
    if names.len() > MAX_NAMED {
        let more = names.drain(MAX_NAMED..).count();
        names.push(format!("and {more} more"));
    }
    names.join(", ")
}

/// Formats the report path, the seed and the repeat command, each preceded by `separator`.
fn links(suite: &Suite, separator: &str) -> String {
    [("Report", &suite.report), ("Seed", &suite.seed), ("Repeat", &suite.command)]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(what, value)| format!("{separator}{what}: {}", code(value)))
        .collect()
}

/// Escapes text so that Markdown displays it literally. `#4` and `@name` are formatted as inline
/// code, because GitHub would otherwise link to an issue or notify a user.
pub(crate) fn escape(text: &str) -> String {
    let text = text::line(text);
    let mut escaped = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        if starts_reference(c) {
            escaped.extend(['`', c]);
            while let Some(next) =
                chars.next_if(|next| next.is_alphanumeric() || starts_reference(*next))
            {
                escaped.push(next);
            }
            escaped.push('`');
            continue;
        }
        if "\\`*_[]<>&|~$".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

fn starts_reference(c: char) -> bool {
    matches!(c, '#' | '@')
}

/// Formats text as inline code.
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
    text.split(|c| c != '`').map(str::len).max().unwrap_or(0)
}
