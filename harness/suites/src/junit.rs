//! Reads the results of tests from JUnit XML.
//!
//! A failure is identified by its test and its [kind], whichever runner has written the report.

use anyhow::{Result, ensure};
use labrys_checker::observer::CommandFailure;
use labrys_checker::violation::slug;
use labrys_sanitize::secrets;
use roxmltree::{Document, Node};

/// The elements that mark a failed test. Maven and nextest write the last two for a test that
/// passed on a retry. Its first failure still counts.
const FAILURES: [&str; 4] = ["failure", "error", "flakyFailure", "flakyError"];

/// The kind of error with which Node.js reports the crash of a file of tests, as if it were a test.
const CRASHED_FILE: &str = "testCodeFailure-test-failed";

/// Maximum length of a test's message, which reports use as a headline. The log has the rest.
const MAX_MESSAGE_CHARS: usize = 300;

/// The results of one execution of a command.
#[derive(Default)]
pub(super) struct Tests {
    pub passed: usize,
    pub failures: Vec<CommandFailure>,
    pub skipped: usize,
    /// Whether a report has an error that is not that of one test, such as a crash.
    has_other_error: bool,
    /// Whether a report counts more tests than it has results.
    is_incomplete: bool,
    /// Whether a report is from pytest, whose exit code alone says if it has stopped early.
    is_of_pytest: bool,
}

impl Tests {
    /// Returns whether the failed tests are all that is known to have gone wrong in a command with
    /// this exit code. Otherwise their waivers must not let it pass.
    pub fn explain(&self, exit_code: i32) -> bool {
        /// From this code on, a program could not be started, was cut off by `timeout`, or was
        /// killed. Below it, runners have codes of their own, or count their failures.
        const FIRST_ABNORMAL_CODE: i32 = 124;
        if self.has_other_error {
            return false;
        }
        if self.failures.is_empty() {
            return exit_code == 0;
        }
        let has_stopped_early = self.is_incomplete || (self.is_of_pytest && exit_code > 1);
        exit_code < FIRST_ABNORMAL_CODE && !has_stopped_early
    }

    /// Adds the tests of a report.
    pub fn add(&mut self, xml: &str) -> Result<()> {
        // Some runners copy the colours of a message into the file, although XML forbids them.
        let xml = xml.replace(|c: char| c.is_control() && !"\t\n".contains(c), "");
        let document = Document::parse(&xml)?;
        let root = document.root_element().tag_name().name();
        ensure!(matches!(root, "testsuites" | "testsuite"), "it begins with <{root}>");
        for node in document.descendants() {
            if is_test(&node) {
                self.add_test(node);
                continue;
            }
            self.has_other_error |= errors_of(node).next().is_some();
            self.is_incomplete |= node.has_tag_name("testcase") || lacks_results(node);
            self.is_of_pytest |=
                node.has_tag_name("testsuite") && node.attribute("name") == Some("pytest");
        }
        Ok(())
    }

    fn add_test(&mut self, test: Node<'_, '_>) {
        let skipped = test.children().find(|child| child.has_tag_name("skipped"));
        // A test that is expected to fail may come with its error.
        if skipped.is_some_and(|element| element.attribute("type") == Some("todo")) {
            return;
        }
        if skipped.is_some()
            || matches!(test.attribute("status"), Some("notrun" | "disabled" | "skipped"))
        {
            self.skipped += 1;
        } else if errors_of(test).next().is_none() {
            self.passed += 1;
        }
        for error in errors_of(test) {
            let lines = message(error);
            let kind = kind(error, lines.first().map_or("", String::as_str));
            if kind == CRASHED_FILE {
                self.has_other_error = true;
                continue;
            }
            let message = lines.join("; ").chars().take(MAX_MESSAGE_CHARS).collect();
            self.failures.push(CommandFailure::Test {
                name: full_name(test),
                error: kind,
                message,
            });
        }
    }
}

fn is_test(node: &Node<'_, '_>) -> bool {
    node.has_tag_name("testcase") && node.has_attribute("name")
}

fn errors_of<'a, 'input>(node: Node<'a, 'input>) -> impl Iterator<Item = Node<'a, 'input>> {
    node.children().filter(|child| FAILURES.contains(&child.tag_name().name()))
}

/// Returns whether a suite announces more tests than it lists. An error in the teardown of a test
/// may count as one more.
fn lacks_results(suite: Node<'_, '_>) -> bool {
    let announced = suite.attribute("tests").and_then(|count| count.parse::<usize>().ok());
    let results = suite.descendants().filter(|node| is_test(node) || node.has_tag_name("error"));
    announced.is_some_and(|count| results.take(count).count() < count)
}

/// Returns the lines of an error's message, or else of its text.
fn message(error: Node<'_, '_>) -> Vec<String> {
    let text: String = match error.attribute("message") {
        // Go's converters give each failure the same message.
        None | Some("" | "Failed") => {
            error.descendants().filter(Node::is_text).filter_map(|node| node.text()).collect()
        }
        // Node.js escapes quotes twice.
        Some(message) => message.replace("&quot;", "\""),
    };
    let text = secrets::mask(&text);
    text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

fn full_name(test: Node<'_, '_>) -> String {
    let scopes = test.ancestors().filter(|node| !node.has_tag_name("testsuites"));
    let mut names: Vec<_> = scopes
        .flat_map(|node| [node.attribute("name"), node.attribute("classname")])
        .flatten()
        .collect();
    names.retain(|name| !name.is_empty());
    names.dedup();
    names.reverse();
    names.join("::")
}

/// Returns the kind of an error: its `type`, and the words of `headline` before the first colon.
///
/// The type alone is not enough, since some runners have none, and others have one for all errors.
/// What follows a colon is usually data, which varies between runs.
fn kind(error: Node<'_, '_>, headline: &str) -> String {
    let words = slug(headline.split_once(':').map_or(headline, |(start, _)| start));
    match (error.attribute("type").unwrap_or_default(), words.as_str()) {
        ("", "") => error.tag_name().name().to_owned(),
        (only, "") | ("", only) => only.to_owned(),
        (class, words) => format!("{class}-{words}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tests/e2e/suites.rs` has the reports of real runners.
    #[test]
    fn each_form_of_a_test_case_has_its_result() {
        let table: [(&str, usize, &[&str]); 8] = [
            ("<system-out>\x1b[31mFAILED</system-out>", 1, &[]),
            ("<skipped/>", 0, &[]),
            ("<skipped type='todo'/><failure/>", 0, &[]),
            ("<skipped/><error message='KeyError: stock'/>", 0, &["keyerror"]),
            ("<flakyFailure type='Late' message='after 20 ms'/>", 0, &["Late-after-ms"]),
            ("<failure><![CDATA[\nError: db:5432\n at a.test.ts:3:9]]></failure>", 0, &["error"]),
            ("<failure type='A'/><error type='B'/>", 0, &["A", "B"]),
            ("<failure/>", 0, &["failure"]),
        ];
        for (content, passed, errors) in table {
            let mut tests = Tests::default();
            let xml = format!(
                "<testsuite name='Shop'><testcase classname='Shop' \
                 name='pays[1]'>{content}</testcase></testsuite>"
            );
            tests.add(&xml).expect(content);
            assert_eq!((tests.passed, tests.failures.len()), (passed, errors.len()), "{content}");
            for (failure, expected) in tests.failures.iter().zip(errors) {
                let CommandFailure::Test { name, error, .. } = failure else {
                    panic!("{failure:?}")
                };
                assert_eq!([name, error], ["Shop::pays[1]", expected]);
            }
        }
    }

    #[test]
    fn failed_tests_do_not_explain_a_crash_or_an_early_end() {
        let crash = "<testcase name='a.js'><failure type='testCodeFailure' message='test failed'/>\
            </testcase>";
        for (attributes, others, exit_code, is_explained) in [
            ("tests='1'", "", 1, true),
            ("", "", 0, true),
            ("", "", 100, true),
            ("", "", 139, false),
            ("tests='2'", "", 1, false),
            ("", "<testcase/>", 1, false),
            ("", "<error message='no database'/>", 1, false),
            ("", crash, 1, false),
            ("name='pytest'", "", 1, true),
            ("name='pytest'", "", 2, false),
            ("tests='3'", "<testcase name='b'><error/></testcase>", 1, true),
        ] {
            let xml = format!(
                "<testsuite {attributes}><testcase name='a'><failure/></testcase>{others}\
                 </testsuite>"
            );
            let mut tests = Tests::default();
            tests.add(&xml).expect(&xml);
            assert_eq!(tests.explain(exit_code), is_explained, "{xml} {exit_code}");
        }
    }

    #[test]
    fn other_files_are_refused() {
        for xml in ["", "<coverage/>", "<testsuite><testcase/>", &"<testsuite>".repeat(100_000)] {
            assert!(Tests::default().add(xml).is_err(), "{xml:.30}");
        }
    }
}
