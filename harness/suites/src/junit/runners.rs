//! Where runners differ: how they report a crash, and their subtests. `reports/` has a sample of
//! each.

use std::collections::BTreeSet;

use labrys_sanitize::secrets;
use roxmltree::{Document, Node};

use super::{TestKey, announced, errors_of, is_test, key, lines, text};

/// The message that Go's converters give each failure.
pub(super) const GO_MESSAGE: &str = "Failed";

/// The lines that `go test` puts around the output of a test.
const GO_FRAMES: [&str; 5] = ["=== RUN", "=== PAUSE", "=== CONT", "=== NAME", "--- FAIL: "];

pub(super) fn is_of_pytest(report: &Document<'_>) -> bool {
    // The option `junit_suite_name` renames the suite, but not the root.
    report.descendants().any(|node| {
        matches!(
            (node.tag_name().name(), node.attribute("name")),
            ("testsuite", Some("pytest")) | ("testsuites", Some("pytest tests"))
        )
    })
}

/// Returns a lower bound for a report without failures. A test with one skipped subtest looks as if
/// all of it was skipped, and only the counts show the others.
pub(super) fn passed_subtests_of_pytest(report: &Document<'_>) -> usize {
    let of_suite = |suite: Node<'_, '_>| {
        let not_skipped = announced(suite, "tests").saturating_sub(announced(suite, "skipped"));
        not_skipped.saturating_sub(suite.children().filter(is_test).count())
    };
    let suites = report.descendants().filter(|node| node.has_tag_name("testsuite"));
    suites.map(of_suite).max().unwrap_or(0)
}

/// Returns whether Node.js or Jest has made up this test, for an error of its file.
pub(super) fn is_of_whole_file(test: Node<'_, '_>, kind: &str) -> bool {
    let class = test.attribute("classname").unwrap_or_default().trim_start();
    kind == "testCodeFailure-test-failed"
        || class == "Test suite failed to run"
        || class.starts_with("Test execution failure: ")
}

/// Returns whether this error has kept the later tests of a Go package from running. `go test`
/// exits with 1 all the same.
pub(super) fn has_ended_go(test: Node<'_, '_>, error: Node<'_, '_>) -> bool {
    match error.attribute("message") {
        // From go-junit-report.
        Some("No test result found" | "Build error" | "Runtime error") => true,
        Some(GO_MESSAGE) => {
            let output = text(error);
            let has_line = |start| lines(&output).any(|line| line.starts_with(start));
            let has_no_end = has_line("=== RUN") && !has_line("--- FAIL: ");
            // gotestsum makes up this test for a package that fails outside its tests.
            has_no_end || has_go_panic(&output) || test.attribute("name") == Some("TestMain")
        }
        Some(_) | None => false,
    }
}

/// Returns whether a suite shows that a Go package has panicked, or could not be built.
pub(super) fn shows_early_end_of_go(node: Node<'_, '_>) -> bool {
    match node.tag_name().name() {
        // gotestsum only counts the errors of a build, and only here.
        "testsuites" => {
            let of_suites = node.children().map(|suite| announced(suite, "errors"));
            let listed = node.descendants().filter(|inner| inner.has_tag_name("error")).count();
            announced(node, "errors") > of_suites.fold(0, usize::saturating_add).max(listed)
        }
        // go-junit-report gives the output after a test's end to its package.
        "testsuite" => node
            .children()
            .any(|child| child.has_tag_name("system-out") && has_go_panic(&text(child))),
        _ => false,
    }
}

/// What a test logs is indented, so these lines come from the runtime.
fn has_go_panic(output: &str) -> bool {
    let has_line = |start| output.lines().any(|line| line.starts_with(start));
    (has_line("panic: ") || has_line("fatal error: ")) && has_line("goroutine ")
}

fn is_go_frame(line: &str) -> bool {
    GO_FRAMES.iter().any(|frame| line.starts_with(frame))
}

/// Returns whether an error says only that subtests have failed, which have errors of their own.
pub(super) fn only_repeats_subtests(
    test: Node<'_, '_>,
    error: Node<'_, '_>,
    failed: &BTreeSet<TestKey<'_>>,
) -> bool {
    let message = error.attribute("message").unwrap_or_default();
    if message == GO_MESSAGE {
        let (suite, class, name) = key(test);
        let prefix = format!("{name}/");
        let has_failed_subtest = failed
            .range((suite, class, &*prefix)..)
            .next()
            .is_some_and(|next| (next.0, next.1) == (suite, class) && next.2.starts_with(&prefix));
        return has_failed_subtest && lines(&text(error)).all(is_go_frame);
    }
    let words: Vec<_> = message.splitn(5, ' ').collect();
    matches!(words[..], ["contains", _, "failed", "subtest" | "subtests"])
        && errors_of(test).next() != Some(error)
}

/// Returns what to tell the user about an error with this `message`.
pub(super) fn explanation(error: Node<'_, '_>, message: String) -> String {
    if error.attribute("message") == Some(GO_MESSAGE) {
        let own: Vec<_> = lines(&message).filter(|line| !is_go_frame(line)).collect();
        return if own.is_empty() { message } else { own.join("\n") };
    }
    // nextest's message is only the first line of a panic, which has its place but not its reason.
    let whole = secrets::mask(error.text().unwrap_or_default());
    if whole.starts_with(&message) { whole } else { message }
}
