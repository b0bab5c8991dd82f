//! GitHub Actions annotations: log lines that GitHub displays on the page of the workflow run.

use labrys_checker::verdict::Validity;
use labrys_sanitize::text;

use super::Suite;

/// GitHub displays at most this many errors per step.
const SUITES_SHOWN: usize = 10;
/// Maximum number of reasons listed per suite.
const CASES_SHOWN: usize = 5;

/// Returns one annotation for each suite that is not valid.
#[must_use]
pub fn annotations(suites: &[Suite]) -> String {
    let not_valid = suites.iter().filter(|suite| suite.validity() != Some(Validity::Valid));
    not_valid.take(SUITES_SHOWN).map(annotation).collect()
}

fn annotation(suite: &Suite) -> String {
    let level =
        if suite.validity().is_some_and(Validity::is_unknown) { "warning" } else { "error" };
    let mut lines: Vec<String> =
        suite.problems().take(CASES_SHOWN).map(|case| case.reason.clone()).collect();
    if !suite.report.is_empty() {
        lines.push(format!("report  {}", text::line(&suite.report)));
    }
    // In a property such as the title, `:` and `,` are delimiters too.
    let title = escaped(&suite.heading()).replace(':', "%3A").replace(',', "%2C");
    format!("::{level} title={title}::{}\n", escaped(&lines.join("\n")))
}

/// Escapes text for a workflow command.
fn escaped(text: &str) -> String {
    text::lines(text).replace('%', "%25").replace('\n', "%0A")
}
