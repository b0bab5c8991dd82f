//! Oracles beyond the history: violations that a node reports in its log or through an Antithesis
//! SDK, and the states that it reached.
//!
//! The SDKs write JSON Lines to the file that `ANTITHESIS_SDK_LOCAL_OUTPUT` names. Each assertion
//! is logged when it is registered, when it first passes and when it first fails. All functions
//! here are pure, and linear in the length of their text.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

use labrys_checker::observer::{AssertionOutcome, Observation};
use labrys_checker::violation::slug;
use regex::{Regex, RegexSet};
use schemars::JsonSchema;
use serde::Deserialize;

use super::Variables;
use super::variables::with_any_values;

/// The environment variable that names the output file of the Antithesis SDKs.
pub const ASSERTIONS_VARIABLE: &str = "ANTITHESIS_SDK_LOCAL_OUTPUT";
/// The name of that file in a node's directory.
pub const ASSERTIONS_FILE: &str = "assertions.jsonl";
/// The variable that names the directory of `sdk.jsonl`, to which programs without an SDK write the
/// same records.
pub const OUTPUT_VARIABLE: &str = "ANTITHESIS_OUTPUT_DIR";
/// The files in a node's directory that assertions are written to.
pub const ASSERTION_FILES: [&str; 2] = [ASSERTIONS_FILE, "sdk.jsonl"];
/// The name of the file that keeps the output of the node's earlier processes. The SDKs truncate
/// their file when a process starts.
pub const ASSERTIONS_ARCHIVE: &str = "earlier-assertions.jsonl";

/// Panics, failed assertions and sanitizer reports, as the runtimes of Rust, Go, C, Java and Python
/// print them.
const RUNTIME_ERRORS: [&str; 6] = [
    r"\bpanicked at\b",
    r"^(panic|fatal error): |http: panic serving",
    r"Assertion .* failed|ASSERTION FAILED|\bAssertionError\b",
    r"(ERROR|WARNING): \w+Sanitizer",
    r"WARNING: DATA RACE",
    r":\d+:\d+: runtime error: ",
];

static DEFAULTS: LazyLock<RegexSet> =
    LazyLock::new(|| RegexSet::new(RUNTIME_ERRORS).expect("the patterns are tested"));

/// Reports of a sanitizer or of Go's race detector, and those with which Go and Java replace death
/// by SIGSEGV, SIGBUS or SIGILL.
pub const MEMORY_ERRORS: &str = concat!(
    r"(ERROR|WARNING): \w+Sanitizer|WARNING: DATA RACE|:\d+:\d+: runtime error: ",
    r"|^(\[signal |# +)?SIG(SEGV|BUS|ILL)(: | \(0x)",
);

/// The errors that disk faults inject. A process may report one by a panic, whether or not it
/// survives that.
const DISK_ERRORS: &str = r"(?i)input/output error|no space left on device";

/// Maximum number of violations from one log that have the same [`slug`], so that a repeated line
/// cannot crowd out the others.
const MAX_SIMILAR_VIOLATIONS: usize = 5;
/// Maximum number of violations from one log, which bounds the size of the history and the report.
const MAX_VIOLATIONS: usize = 100;
/// Maximum number of characters that a violation quotes, to keep messages readable.
const MAX_LINE_CHARS: usize = 300;

/// The `[logs]` table of a description: regular expressions that are matched against each line of a
/// node's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LogPatterns {
    /// Log files besides standard output and error, relative to the node's directory. What they
    /// gain during the run is searched too.
    pub files: Vec<String>,
    /// Lines that make the run invalid, besides the default ones.
    pub violations: Vec<LogViolation>,
    /// Lines that are never violations, even if another pattern matches them.
    pub allowed: Vec<String>,
    /// The values of the patterns' variables, by the name of the node.
    #[serde(skip)]
    pub variables: BTreeMap<String, Variables>,
}

/// An entry of `logs.violations`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "expected a regular expression, or `{ corruption = 'a regular expression' }`"
)]
pub enum LogViolation {
    /// A line that is a violation in any run.
    Always(String),
    /// A line that is a violation unless the run damages disks, cuts power or reboots machines.
    Corruption {
        /// How the system reports that its files are damaged.
        corruption: String,
    },
}

impl LogViolation {
    /// Returns the pattern, if it applies to a run with or without disk faults.
    fn pattern(&self, has_disk_faults: bool) -> Option<&String> {
        match self {
            LogViolation::Always(pattern) => Some(pattern),
            LogViolation::Corruption { .. } if has_disk_faults => None,
            LogViolation::Corruption { corruption } => Some(corruption),
        }
    }
}

/// What happened to a node, as far as it explains lines of its log.
pub struct Circumstances {
    /// The byte ranges of the log that were written by processes that crashed. A crash is either
    /// reported separately or excused by a fault, so the default patterns do not apply there.
    pub crashes: Vec<Range<u64>>,
    /// Whether the run damages the disk of any node.
    pub has_disk_faults: bool,
    /// Whether a fault has made this node's disk return errors or damaged data.
    pub had_disk_errors: bool,
}

impl LogPatterns {
    fn own(&self, has_disk_faults: bool) -> impl Iterator<Item = &String> {
        self.violations.iter().filter_map(move |violation| violation.pattern(has_disk_faults))
    }

    /// Returns the patterns of all lines that may be violations, in any circumstances.
    pub fn patterns(&self) -> Vec<String> {
        let own = self.own(false).map(|pattern| with_any_values(pattern));
        DEFAULTS.patterns().iter().cloned().chain(own).collect()
    }

    /// Returns each of the description's patterns, with its key.
    pub(super) fn written(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let violations = self.own(false).map(|pattern| ("logs.violations", pattern));
        violations.chain(self.allowed.iter().map(|pattern| ("logs.allowed", pattern)))
    }

    /// Compiles `patterns` for `node`. If its variables are not known, leaves out those with any.
    fn compile<'p>(
        &self,
        patterns: impl Iterator<Item = &'p String>,
        node: Option<&str>,
    ) -> Result<RegexSet, regex::Error> {
        match node.and_then(|node| self.variables.get(node)) {
            Some(variables) => RegexSet::new(patterns.map(|text| variables.fill_pattern(text))),
            None => RegexSet::new(patterns.filter(|text| with_any_values(text) == **text)),
        }
    }

    /// Returns a function that tells whether a line may report a violation, depending on its
    /// circumstances.
    pub fn matcher(&self) -> impl Fn(&str) -> bool + use<> {
        let own = self.own(false).map(|pattern| with_any_values(pattern));
        let own = RegexSet::new(own).expect("the patterns were checked");
        let allowed = self.compile(self.allowed.iter(), None).expect("the patterns were checked");
        move |line| (own.is_match(line) || DEFAULTS.is_match(line)) && !allowed.is_match(line)
    }

    /// Returns whether a part of the log of `node` reports a memory error that is not allowed.
    pub fn reports_memory_error(&self, node: &str, log: &[u8]) -> bool {
        static REPORT: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(MEMORY_ERRORS).expect("the pattern is tested"));
        let log = String::from_utf8_lossy(log);
        let mut reports = log.lines().filter(|line| REPORT.is_match(line)).peekable();
        if reports.peek().is_none() {
            return false;
        }
        let allowed =
            self.compile(self.allowed.iter(), Some(node)).expect("the patterns were checked");
        reports.any(|line| !allowed.is_match(line))
    }

    /// Returns the violations in the log of `node`. `age_ms` says how long ago the line with a
    /// given number was written.
    pub fn scan(
        &self,
        node: &str,
        log: &[u8],
        circumstances: &Circumstances,
        age_ms: impl Fn(u64) -> u64,
    ) -> Result<Vec<Observation>, regex::Error> {
        let always = self.compile(self.own(true), Some(node))?;
        let own = self.compile(self.own(circumstances.has_disk_faults), Some(node))?;
        let allowed = if self.variables.contains_key(node) {
            self.compile(self.allowed.iter(), Some(node))?
        } else {
            // A line that may be allowed is no evidence.
            RegexSet::new(self.allowed.iter().map(|pattern| with_any_values(pattern)))?
        };
        let mut violations = Vec::new();
        let mut offset = 0;
        let mut counts = BTreeMap::new();
        let mut is_within_limit = |line: &str| {
            *counts.entry(slug(line)).and_modify(|count| *count += 1).or_insert(1)
                <= MAX_SIMILAR_VIOLATIONS
        };
        let disk_errors = Regex::new(DISK_ERRORS)?;
        let lines = log.split(|byte| *byte == b'\n');
        for ((number, bytes), next) in (1..).zip(lines.clone()).zip(lines.skip(1).chain([&[][..]]))
        {
            let line = String::from_utf8_lossy(bytes.strip_suffix(b"\r").unwrap_or(bytes));
            let is_of_crash = || circumstances.crashes.iter().any(|range| range.contains(&offset));
            // Rust prints the message of a panic on the next line.
            let names_disk_error = || {
                if disk_errors.is_match(&line) {
                    return true;
                }
                line.ends_with(':') && disk_errors.is_match(&String::from_utf8_lossy(next))
            };
            let is_of_disk_error = || circumstances.had_disk_errors && names_disk_error();
            // A node that exits because of corruption has one violation, which is the crash.
            let is_suspect = DEFAULTS.is_match(&line) || own.is_match(&line);
            let is_violation =
                is_suspect && (always.is_match(&line) || !is_of_crash() && !is_of_disk_error());
            if is_violation
                && !allowed.is_match(&line)
                && violations.len() < MAX_VIOLATIONS
                && is_within_limit(&line)
            {
                violations.push(Observation::Invariant {
                    name: None,
                    node: node.to_owned(),
                    what: line.trim().chars().take(MAX_LINE_CHARS).collect(),
                    line: Some(number),
                    age_ms: Some(age_ms(number)),
                });
            }
            offset += bytes.len() as u64 + 1;
        }
        Ok(violations)
    }
}

/// Returns the first violation that a node has reported in its files, for a run that could not
/// examine them. `read` returns a file by its name. `crashes` are the parts of its log that crashed
/// processes have written. Reports of corruption and of disk errors do not count.
pub fn first_reported_violation(
    system: &crate::system::System,
    node: &str,
    crashes: Vec<Range<u64>>,
    read: impl Fn(&str) -> Vec<u8>,
) -> Option<String> {
    let log = read(&format!("{}.log", system.short_name()));
    let circumstances = Circumstances { crashes, has_disk_faults: true, had_disk_errors: true };
    let mut seen = system
        .description
        .logs
        .scan(node, &log, &circumstances, |_| 0)
        .expect("the patterns were checked");
    seen.extend(system.protocol.iter().flat_map(|protocol| protocol.scan_log(node, &log)));
    for file in ASSERTION_FILES.into_iter().chain([ASSERTIONS_ARCHIVE]) {
        seen.extend(assertions(node, &String::from_utf8_lossy(&read(file))));
    }
    first_violation(seen)
}

/// The directory in which the clients write their assertions.
pub const CLIENT_ASSERTIONS: &str = "client-assertions";

/// Returns the first assertion that has failed in the output of an SDK.
pub fn first_failed_assertion(output: &[u8]) -> Option<String> {
    first_violation(assertions("", &String::from_utf8_lossy(output)))
}

fn first_violation(seen: Vec<Observation>) -> Option<String> {
    seen.into_iter().find_map(|seen| {
        if let Observation::Invariant { what, .. } = seen { Some(what) } else { None }
    })
}

/// The fields of an `antithesis_assert` record that decide its outcome.
#[derive(Deserialize)]
struct Assertion {
    /// `always`, `sometimes` or `reachability`.
    assert_type: String,
    message: String,
    /// False in the record that only registers the assertion.
    hit: bool,
    must_hit: bool,
    condition: bool,
}

/// Returns the outcome of each assertion in the SDK's output, followed by its violation or, if it
/// must be reached, by a state. Other lines are skipped.
pub fn assertions(node: &str, output: &str) -> Vec<Observation> {
    #[derive(Deserialize)]
    struct Record {
        antithesis_assert: Assertion,
    }
    // A program without an SDK may spread a record over several lines.
    let starts = output.match_indices('\n').map(|(at, _)| at + 1);
    let parse = |at: usize| {
        Record::deserialize(&mut serde_json::Deserializer::from_str(&output[at..])).ok()
    };
    let records = [0]
        .into_iter()
        .chain(starts)
        .filter(|at| !output[*at..].starts_with('\n'))
        .filter_map(parse);
    records.flat_map(|record| record.antithesis_assert.observations(node)).collect()
}

impl Assertion {
    fn observations(self, node: &str) -> Vec<Observation> {
        let Assertion { assert_type, message, hit, must_hit, condition } = self;
        let node = node.to_owned();
        let name = message.chars().take(MAX_LINE_CHARS).collect::<String>();
        let is_unreachable = assert_type == "reachability" && !must_hit;
        let outcome = match assert_type.as_str() {
            _ if !hit => AssertionOutcome::NeverReached,
            _ if is_unreachable => AssertionOutcome::Failed,
            "always" if !condition => AssertionOutcome::Failed,
            "sometimes" if !condition => AssertionOutcome::NeverTrue,
            _ => AssertionOutcome::Held,
        };
        let kind = if is_unreachable { "unreachable".to_owned() } else { assert_type };
        let mut observations = vec![Observation::Assertion { name: name.clone(), kind, outcome }];
        if outcome == AssertionOutcome::Failed {
            let what = if is_unreachable {
                format!("unreachable code was reached: {name}")
            } else {
                format!("the assertion `{name}` failed")
            };
            observations.push(Observation::Invariant {
                name: Some(name),
                node,
                what,
                line: None,
                age_ms: None,
            });
        } else if must_hit {
            observations.push(Observation::State {
                node,
                name,
                count: u64::from(outcome == AssertionOutcome::Held),
            });
        }
        observations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(
        patterns: &LogPatterns,
        log: &str,
        has_crashed: bool,
        has_disk_faults: bool,
    ) -> usize {
        let crashes = has_crashed.then_some(0..u64::MAX).into_iter().collect();
        patterns
            .scan(
                "n1",
                log.as_bytes(),
                &Circumstances { crashes, has_disk_faults, had_disk_errors: false },
                |_| 0,
            )
            .expect("valid patterns")
            .len()
    }

    #[test]
    fn the_default_patterns_match_violations_and_no_settings() {
        let defaults = LogPatterns::default();
        for line in [
            "thread 'tokio-runtime-worker' panicked at src/log.rs:10:5:",
            "panic: runtime error: index out of range",
            "db: log.c:42: append: Assertion `index > 0' failed.",
            "==12==ERROR: AddressSanitizer: heap-use-after-free",
            "java.lang.AssertionError: stale epoch",
        ] {
            assert_eq!(
                [
                    violations(&defaults, line, false, false),
                    violations(&defaults, line, true, false)
                ],
                [1, 0],
                "{line}"
            );
        }
        assert_eq!(violations(&defaults, "no data corruption found", false, false), 0);
        assert_eq!(
            violations(
                &defaults,
                "{\"initial-corrupt-check\":false,\"panic-on-error\":true,\"assertions\":\"on\"}",
                false,
                false
            ),
            0
        );
    }

    #[test]
    fn a_crash_excuses_only_the_lines_of_the_process_that_crashed() {
        let log = b"\xff\npanic: first\npanic: second\n";
        let circumstances = Circumstances {
            crashes: vec![0..2, 2..15],
            has_disk_faults: true,
            had_disk_errors: false,
        };
        let found =
            LogPatterns::default().scan("n1", log, &circumstances, |_| 0).expect("valid patterns");
        let [Observation::Invariant { what, line: Some(3), .. }] = &found[..] else {
            panic!("{found:?}")
        };
        assert_eq!(what, "panic: second");
    }

    #[test]
    fn only_errors_of_its_own_disk_excuse_a_panic_that_reports_one() {
        for (log, after_disk_errors) in [
            ("http: panic serving 10.0.0.2:4: failed to save term: input/output error", 0),
            ("thread 'a' panicked at log.rs:1:5:\nNo space left on device (os error 28)", 0),
            ("thread 'a' panicked at log.rs:1:5:\nindex out of bounds\nInput/output error", 1),
            ("panic: nil map\nwrite: input/output error", 1),
        ] {
            let found = |had_disk_errors| {
                let circumstances =
                    Circumstances { crashes: Vec::new(), has_disk_faults: true, had_disk_errors };
                LogPatterns::default()
                    .scan("n1", log.as_bytes(), &circumstances, |_| 0)
                    .expect("valid patterns")
                    .len()
            };
            assert_eq!((found(true), found(false)), (after_disk_errors, 1), "{log}");
        }
    }

    #[test]
    fn a_description_adds_and_allows_lines() {
        let patterns: LogPatterns =
            toml::from_str("violations = ['^FATAL']\nallowed = ['in a test']").expect("a table");
        assert_eq!(
            violations(&patterns, "FATAL: gap\nFATAL in a test\npanic: in a test\n", false, false),
            1
        );
    }

    #[test]
    fn disk_faults_and_crashes_excuse_only_reports_of_corruption() {
        let patterns: LogPatterns =
            toml::from_str("violations = ['gap', { corruption = 'bad crc' }]").expect("a table");
        for (has_crashed, has_disk_faults, expected) in
            [(false, false, 2), (false, true, 1), (true, false, 1)]
        {
            let found = violations(&patterns, "gap\nbad crc\n", has_crashed, has_disk_faults);
            assert_eq!(found, expected, "{has_crashed} {has_disk_faults}");
        }
    }

    #[test]
    fn each_kind_of_assertion_has_its_outcome() {
        for (kind, hit, must_hit, condition, expected) in [
            ("always", true, true, false, "violated"),
            ("always", true, true, true, "1"),
            ("always", false, true, false, "0"),
            ("always", false, false, false, "nothing"),
            ("sometimes", true, true, false, "0"),
            ("sometimes", true, true, true, "1"),
            ("reachability", true, false, false, "violated"),
            ("reachability", false, false, false, "nothing"),
            ("reachability", true, true, true, "1"),
        ] {
            let fields = serde_json::json!({
                "assert_type": kind,
                "message": "m",
                "hit": hit,
                "must_hit": must_hit,
                "condition": condition,
            });
            let mut seen =
                assertions("n1", &serde_json::json!({ "antithesis_assert": fields }).to_string());
            let lines = seen
                .extract_if(.., |observation| matches!(observation, Observation::Assertion { .. }));
            assert_eq!(lines.count(), 1, "the report lists each property: {fields}");
            let found = match &seen[..] {
                [Observation::Invariant { .. }] => "violated".to_owned(),
                [Observation::State { count, .. }] => count.to_string(),
                _ => "nothing".to_owned(),
            };
            assert_eq!(found, expected, "{fields}");
        }
    }
}
