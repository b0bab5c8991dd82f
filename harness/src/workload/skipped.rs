//! Recognizes a test suite that has succeeded without testing anything, as many do when they cannot reach their service.

use std::sync::LazyLock;

use regex::Regex;

/// The summaries of pytest, Jest, Cargo, Node.js and Go. The group `passed` matches only if a test has passed.
const SUMMARIES: [&str; 5] = [
    r"^=* ?[0-9]+ ((?<passed>passed)|skipped)(, [0-9]+ [a-z]+)* in [0-9.]+s",
    r"^Tests: +([0-9]+ (skipped|todo), )*(?<passed>[0-9]+ passed, )?[0-9]+ total",
    r"^test result: ok\. (0|(?<passed>[0-9]+)) passed",
    r"^[#ℹ] pass (0|(?<passed>[0-9]+))$",
    r"^ok  \t\S+\t\S+(.* \[no tests to run\]|(?<passed>.*))$",
];

/// unittest counts the skipped tests among those that it ran.
const UNITTEST: &str = r"^Ran (?<ran>[0-9]+) tests? in .*\n\nOK( \(skipped=(?<skipped>[0-9]+))?";

/// Returns whether `output` has summaries of test runners, and none of them counts a test that passed.
pub(super) fn has_passed_no_test(output: &str) -> bool {
    fn compile(pattern: &str) -> Regex {
        Regex::new(&format!("(?m){pattern}")).expect("the patterns are tested")
    }
    static PATTERNS: LazyLock<([Regex; 5], Regex)> =
        LazyLock::new(|| (SUMMARIES.map(compile), compile(UNITTEST)));
    let (summaries, unittest) = &*PATTERNS;
    let found = summaries.iter().flat_map(|summary| summary.captures_iter(output));
    let mut has_passed = Vec::from_iter(found.map(|summary| summary.name("passed").is_some()));
    for summary in unittest.captures_iter(output) {
        has_passed.push(&summary["ran"] != summary.name("skipped").map_or("0", |count| count.as_str()));
    }
    !has_passed.is_empty() && !has_passed.contains(&true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_test_that_passes_in_any_runner_is_enough() {
        let table = [
            ("=== 2 skipped, 1 warning in 0.01s ===", "=== 1 passed, 2 skipped in 0.01s ==="),
            ("2 skipped in 0.01s", "10 passed in 61.00s (0:01:01)"),
            ("Tests:       3 skipped, 3 total", "Tests:       2 skipped, 1 passed, 3 total"),
            ("test result: ok. 0 passed; 0 failed", "test result: ok. 10 passed; 0 failed"),
            ("# pass 0", "ℹ pass 10"),
            ("ok  \tshop\t0.002s [no tests to run]", "ok  \tshop\t0.002s"),
            ("Ran 2 tests in 0.0s\n\nOK (skipped=2)", "Ran 2 tests in 0.0s\n\nOK (skipped=1)"),
            ("Ran 0 tests in 0.0s\n\nOK", "Ran 1 test in 0.0s\n\nOK"),
        ];
        for (none, _) in table {
            assert!(has_passed_no_test(&format!("starting\n{none}\n")), "{none}");
            for (_, some) in table {
                assert!(!has_passed_no_test(&format!("{some}\n{none}\n")), "{some}");
            }
        }
        assert!(!has_passed_no_test("shipped 3 orders\n in 0.2s\n"));
    }
}
