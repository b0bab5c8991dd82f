//! Reads the results of tests from JUnit XML.
//!
//! Whether a test has passed follows from the elements alone. The format has no field for the place
//! of an error, so that comes from the stack trace. It serves only to distinguish the ways in which
//! a test fails.

use std::sync::LazyLock;

use anyhow::{Result, ensure};
use labrys_checker::observer::CommandFailure;
use labrys_checker::violation::slug;
use labrys_run::under_test::{is_pytest, starts_tests_of_node};
use labrys_sanitize::secrets;
use regex::Regex;
use roxmltree::{Document, Node};

/// The elements that mark a failed test. Maven and nextest write the last two for a test that
/// passed on a retry. Its first failure still counts.
const FAILURES: [&str; 4] = ["failure", "error", "flakyFailure", "flakyError"];

/// Marks the frames that are not in the user's code. They change with the versions of libraries,
/// and with timing.
const LIBRARIES: [&str; 10] = [
    "-packages/",
    "/lib/python",
    "node_modules/",
    "/gems/",
    "/rustc/",
    "at java.",
    "at jdk.",
    "at sun.",
    "at org.junit.",
    "at org.apache.maven.",
];

/// The number of stack frames that identify an error by name. Further frames go into a checksum, to
/// keep a waiver short.
const NAMED_FRAMES: usize = 3;

/// Maximum length of a test's message, which reports use as a headline. The log has the rest.
const MAX_MESSAGE_CHARS: usize = 300;

/// The results of one execution of a command.
#[derive(Default)]
pub(super) struct Tests {
    pub passed: usize,
    pub failures: Vec<CommandFailure>,
    pub skipped: usize,
    /// Whether the runner has reported an error with neither a kind nor a place, such as the crash
    /// of a whole file.
    pub has_anonymous_error: bool,
    is_pytest: bool,
}

impl Tests {
    /// Returns whether a runner with these results would have this exit code.
    pub fn explain(&self, exit_code: i32) -> bool {
        /// From this code on, a program could not be started, was cut off by `timeout`, or was
        /// killed.
        const FIRST_ABNORMAL_CODE: i32 = 124;
        // Other runners have codes of their own, or exit with the number of failures.
        let is_ordinary =
            if self.is_pytest { exit_code == 1 } else { exit_code < FIRST_ABNORMAL_CODE };
        if self.has_anonymous_error {
            return false;
        }
        let is_due_to_failures = is_ordinary && !self.failures.is_empty();
        exit_code == 0 || is_due_to_failures
    }

    /// Adds the tests of a report.
    pub fn add(&mut self, xml: &str) -> Result<()> {
        // Some runners copy the colours of a message into the file, although XML forbids them.
        let xml = xml.replace(|c: char| c.is_control() && !"\t\n".contains(c), "");
        let document = Document::parse(&xml)?;
        let root = document.root_element().tag_name().name();
        ensure!(matches!(root, "testsuites" | "testsuite"), "it begins with <{root}>");
        for node in document.descendants() {
            self.is_pytest |=
                node.has_tag_name("testsuite") && node.attribute("name") == Some("pytest");
            // Node.js reports an error after the end of its test only in a comment.
            self.has_anonymous_error |= node.is_comment()
                && node.text().is_some_and(|text| text.contains("asynchronous activity"));
            let skipped = node.children().find(|child| child.has_tag_name("skipped"));
            // Node.js also reports the error of a test that is expected to fail.
            if skipped.is_some_and(|element| element.attribute("type") == Some("todo")) {
                continue;
            }
            let errors: Vec<_> = node
                .children()
                .filter(|child| FAILURES.contains(&child.tag_name().name()))
                .collect();
            let has_run = skipped.is_none()
                && !matches!(node.attribute("status"), Some("notrun" | "disabled" | "skipped"));
            let is_test = node.has_tag_name("testcase") && node.has_attribute("name");
            self.passed += usize::from(is_test && has_run && errors.is_empty());
            self.skipped += usize::from(is_test && !has_run);
            for error in errors {
                match failure(node, error) {
                    Some(failure) => self.failures.push(failure),
                    None => self.has_anonymous_error = true,
                }
            }
        }
        Ok(())
    }
}

/// Returns whether a command only starts pytest or Node.js's runner. Any other may have further
/// steps, or errors that its report lacks.
pub(super) fn is_only_a_runner(words: &[String]) -> bool {
    const LAUNCHERS: [&str; 6] = ["coverage", "env", "poetry", "run", "timeout", "uv"];
    let is_launcher = |word: &str| {
        let name = word.rsplit('/').next().unwrap_or(word);
        LAUNCHERS.contains(&word)
            || name.starts_with("python")
            || word.contains('=')
            || word.starts_with(|first: char| first == '-' || first.is_ascii_digit())
    };
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["sh" | "bash", "-c" | "-ec", line] => {
            !line.trim().contains([';', '&', '|', '\n'])
                && shlex::split(line)
                    .is_some_and(|words| !starts_tests_of_node(&words) && is_only_a_runner(&words))
        }
        _ if starts_tests_of_node(words) => true,
        _ => words.iter().find(|word| !is_launcher(word)).is_some_and(|word| is_pytest(word)),
    }
}

/// Describes a failed test. Returns `None` if its error has neither a kind nor a location to
/// identify it.
fn failure(test: Node<'_, '_>, error: Node<'_, '_>) -> Option<CommandFailure> {
    let trace: String =
        error.descendants().filter(Node::is_text).filter_map(|node| node.text()).collect();
    let message = secrets::mask(match error.attribute("message") {
        // Go's converters give each failure the same message.
        None | Some("" | "Failed") => trace.trim(),
        Some(message) => message,
    });
    let kind = kind(error, &message, &trace);
    let place = match place(&trace) {
        Some(place) => place,
        None if ["", "test-failed"].contains(&&*kind) => return None,
        None => slug(&message),
    };
    let lines: Vec<_> = message.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    Some(CommandFailure::Test {
        name: full_name(test),
        error: format!("{kind}@{place}"),
        // Node.js escapes quotes twice.
        message: lines.join("; ").replace("&quot;", "\"").chars().take(MAX_MESSAGE_CHARS).collect(),
    })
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

/// Returns the class of an exception, or else the words of its message.
fn kind(error: Node<'_, '_>, message: &str, trace: &str) -> String {
    static CAUSE: LazyLock<Regex> = LazyLock::new(|| compile(r"(?m)^ +cause: ([A-Z]\w+)"));
    static CLASS: LazyLock<Regex> =
        LazyLock::new(|| compile(r#"^(?:failed on \w+ with ")?([\w.]+)(?::|"|$)"#));
    let found = match error.attribute("type") {
        // Node.js wraps each error in one of its own.
        Some("testCodeFailure" | "hookFailed") => CAUSE.captures(trace),
        Some(class) if !class.is_empty() => return class.to_owned(),
        // pytest leaves out this class.
        _ if message.starts_with("assert ") => return "AssertionError".to_owned(),
        _ => CLASS.captures(message),
    };
    found.map_or_else(|| slug(message), |class| class[1].to_owned())
}

/// Returns the frames in the user's code, e.g. `test_shop.py:12+helpers.py:3`. Their directories
/// differ between machines.
fn place(trace: &str) -> Option<String> {
    static FRAME: LazyLock<Regex> = LazyLock::new(|| {
        compile(concat!(
            r"([\w.-]+\.(?:py|[cm]?[jt]sx?|go|java|kt|scala|clj|rb|rs|cs|php|exs?|cc?|cpp))",
            r#"(?::|", line |:line )([0-9]+)"#,
        ))
    });
    let own = trace.lines().filter(|line| !LIBRARIES.iter().any(|library| line.contains(library)));
    let mut frames: Vec<_> = own
        .filter_map(|line| FRAME.captures(line))
        .map(|frame| format!("{}:{}", &frame[1], &frame[2]))
        .collect();
    frames.dedup();
    if frames.len() > NAMED_FRAMES {
        let rest = frames.split_off(NAMED_FRAMES).join("+");
        frames.push(format!("{:08x}", crc32c::crc32c(rest.as_bytes())));
    }
    (!frames.is_empty()).then(|| frames.join("+"))
}

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the patterns are tested")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `tests/e2e/suites.rs` has the reports of real runners.
    #[test]
    fn each_form_of_a_test_case_has_its_result() {
        let java = "\tat org.junit.Assert.fail(Assert.java:89)\n\tat shop.Shop.pays(Shop.java:7)";
        let table: [(&str, usize, &[&str]); 7] = [
            ("<system-out>\x1b[31mFAILED</system-out>", 1, &[]),
            ("<skipped/>", 0, &[]),
            ("<skipped type='todo'/><failure/>", 0, &[]),
            ("<skipped/><error message='KeyError: 7'/>", 0, &["KeyError@keyerror"]),
            (
                &format!(
                    "<flakyFailure type='Late'><stackTrace>{java}</stackTrace></flakyFailure>"
                ),
                0,
                &["Late@Shop.java:7"],
            ),
            (
                "<failure><![CDATA[Error: db.example:5432\n at /app/a.test.ts:3:9]]></failure>",
                0,
                &["Error@a.test.ts:3"],
            ),
            (
                "<failure type='A'>a.py:1</failure><error type='B'>File \"a.py\", line 2</error>",
                0,
                &["A@a.py:1", "B@a.py:2"],
            ),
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
    fn a_command_that_may_have_other_steps_is_not_a_runner() {
        let is_runner = |line| is_only_a_runner(&shlex::split(line).unwrap());
        for line in [
            ".venv/bin/pytest -q",
            "env A=/b python3 -m pytest",
            "sh -ec 'uv run pytest'",
            "timeout 60 coverage run -m pytest",
            "node --test --test-reporter=junit",
        ] {
            assert!(is_runner(line), "{line}");
        }
        for line in [
            "make pytest",
            "./ci.sh pytest",
            "sh -c 'pytest && lint'",
            "node ci.js --test",
            "python -m tox",
            "env",
        ] {
            assert!(!is_runner(line), "{line}");
        }
    }

    #[test]
    fn other_files_are_refused() {
        for xml in ["", "<coverage/>", "<testsuite><testcase/>", &"<testsuite>".repeat(100_000)] {
            assert!(Tests::default().add(xml).is_err(), "{xml:.30}");
        }
    }
}
