//! Recognizes a test suite that has succeeded without testing anything, as many do when they cannot reach their service.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;

/// The summaries of pytest, Jest, Cargo, Node.js and Go. The group `passed` matches only if a test has passed. Go calls a package
/// `ok` even if it has skipped every test, so only [`GO_RESULT`] counts.
const SUMMARIES: [&str; 5] = [
    r"^=* ?[0-9]+ ((?<passed>passed)|skipped)(, [0-9]+ [a-z]+)* in [0-9.]+s",
    r"^Tests: +([0-9]+ (skipped|todo), )*(?<passed>[0-9]+ passed, )?[0-9]+ total",
    r"^test result: ok\. (0|(?<passed>[0-9]+)) passed",
    r"^[#ℹ] pass (0|(?<passed>[0-9]+))$",
    r#"(^|"Output":")(ok|\? )  (\t|\\t)"#,
];

/// The result of a test or subtest under `go test -v` or `-json`.
const GO_RESULT: &str = r"--- (SKIP|(?<passed>PASS)): (?<name>\S+)";

/// How unittest marks a test that has passed, without `-v` and with it.
const UNITTEST_MARK: &str = r"^[sx]*\.[.sx]*\n-{70}$|\) \.\.\. ok$";

/// unittest counts skipped tests among those that it ran, but not skipped classes.
const UNITTEST: &str = r"^Ran (?<ran>[0-9]+) tests? in .*\n\nOK( \(skipped=(?<skipped>[0-9]+))?";

/// Returns a command in which `go test` neither reports a cached success nor hides which tests it has skipped. `GOFLAGS` cannot do that,
/// because it would replace the flags of `go env -w`, such as the tags that select the tests.
pub(super) fn with_go_options(mut words: Vec<String>) -> Vec<String> {
    if let Some(go) = words.windows(2).position(|pair| pair == ["go", "test"])
        // Go accepts `-C` only as the first option.
        && !words.get(go + 2).is_some_and(|option| option.starts_with("-C"))
    {
        words.splice(go + 2..go + 2, ["-count=1", "-v"].map(str::to_owned));
    }
    words
}

/// Returns why the success of a command with this `output` proves nothing, if that is so.
pub(super) fn doubt(output: &str) -> Option<&'static str> {
    let is_terse_go = output.contains("ok  \t") && !output.contains("PASS\n");
    if is_terse_go || output.contains("\t(cached)") || output.contains("\\t(cached)") {
        return Some("does not show that its tests ran. Give `go test` the options `-count=1 -v`");
    }
    has_passed_no_test(output).then_some("found no tests, or skipped them all")
}

/// Returns whether `output` has summaries of test runners, and none of them counts a test that passed.
fn has_passed_no_test(output: &str) -> bool {
    fn compile(pattern: &str) -> Regex {
        Regex::new(&format!("(?m){pattern}")).expect("the patterns are tested")
    }
    static PATTERNS: LazyLock<([Regex; 5], [Regex; 3])> =
        LazyLock::new(|| (SUMMARIES.map(compile), [GO_RESULT, UNITTEST_MARK, UNITTEST].map(compile)));
    let (summaries, [go_result, unittest_mark, unittest]) = &*PATTERNS;
    let found = summaries.iter().flat_map(|summary| summary.captures_iter(output));
    let mut has_passed = Vec::from_iter(found.map(|summary| summary.name("passed").is_some()));
    for summary in unittest.captures_iter(output) {
        let count = |name| summary.name(name).and_then(|count| count.as_str().parse().ok()).unwrap_or(0_u64);
        has_passed.push(count("ran") > count("skipped") || unittest_mark.is_match(output));
    }
    // Go passes a test whose subtests have all been skipped.
    let results = Vec::from_iter(go_result.captures_iter(output));
    let names = results.iter().map(|result| &result["name"]);
    let parents =
        BTreeSet::from_iter(names.flat_map(|name| name.match_indices('/').map(|(end, _)| &name[..end])));
    has_passed.extend(results.iter().map(|it| it.name("passed").is_some() && !parents.contains(&it["name"])));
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
            ("ok  \tshop\t0.002s", "--- PASS: TestShip (0.00s)\nPASS\nok  \tshop\t0.002s"),
            ("?   \tshop\t[no test files]", "--- PASS: TestShip (0.00s)\nPASS"),
            ("Ran 2 tests in 0.0s\n\nOK (skipped=2)", "Ran 2 tests in 0.0s\n\nOK (skipped=1)"),
            ("Ran 0 tests in 0.0s\n\nOK (skipped=1)", "a (A) ... ok\nRan 1 test in 0.0s\n\nOK (skipped=1)"),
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
