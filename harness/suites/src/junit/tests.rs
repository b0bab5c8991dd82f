//! Tests of the reader of JUnit XML.

use super::*;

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
            let CommandFailure::Test { name, error, .. } = failure else { panic!("{failure:?}") };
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

fn read(xml: &str) -> Tests {
    let mut tests = Tests::default();
    tests.add(xml).expect("a report");
    tests
}

/// Returns the failures as `NAME/KIND`, as a waiver has them.
fn names(tests: &Tests) -> Vec<String> {
    let name = |failure: &CommandFailure| match failure {
        CommandFailure::Test { name, error, .. } => format!("{name}/{error}"),
        other => panic!("{other:?}"),
    };
    tests.failures.iter().map(name).collect::<BTreeSet<_>>().into_iter().collect()
}

/// The samples are from pytest 9.2 with pytest-rerunfailures, nextest 0.9.132, gotestsum with Go
/// 1.19, Jest 30 with jest-junit 17, and Surefire 2.22. Properties and stack frames are left out.
macro_rules! sample {
    ($name:literal) => {
        include_str!(concat!("reports/", $name, ".xml"))
    };
}

#[test]
fn subtests_and_reruns_of_real_runners_are_no_early_end() {
    let table: [(&str, i32, usize, &str, &[&str]); 5] = [
        (
            sample!("pytest"),
            1,
            5,
            "wrong item",
            &[
                "pytest::test_shop.Cart::test_prices/assertionerror",
                "pytest::test_shop::test_always/keyerror",
                "pytest::test_shop::test_sub/assertionerror",
                "pytest::test_shop::test_teardown/assert",
                "pytest::test_shop::test_teardown/failed-on-teardown-with-oserror",
            ],
        ),
        (
            sample!("nextest"),
            100,
            1,
            "paid twice",
            &[
                "shop::b_pays/test failure with exit code 101-thread-b-pays-panicked-at-src-lib-rs",
                "shop::c_flaky/test failure with exit code 101-thread-c-flaky-\
                 panicked-at-src-lib-rs",
                "shop::e_abort/test abort-process-aborted-with-signal-sigabrt",
            ],
        ),
        (
            sample!("gotestsum"),
            1,
            2,
            "\"shop_test.go:7: paid twice: 17\"",
            &["shop::TestFlaky/run-testflaky", "shop::TestPay/cash/run-testpay-cash"],
        ),
        (
            sample!("jest"),
            1,
            4,
            "Received: 2",
            &["cart::cart pays/error", "cart::cart ships 2/typeerror"],
        ),
        (
            sample!("surefire"),
            1,
            1,
            "paid twice",
            &[
                "ShopTest::flaky/java.lang.IllegalStateException-too-early",
                "ShopTest::pays/java.lang.AssertionError-paid-twice-expected",
            ],
        ),
    ];
    for (xml, exit_code, passed, words, failures) in table {
        let tests = read(xml);
        assert_eq!(names(&tests), failures);
        assert_eq!((tests.passed, tests.explain(exit_code)), (passed, true), "{failures:?}");
        assert!(format!("{:?}", tests.failures).contains(words), "{:?}", tests.failures);
    }
}

#[test]
fn no_waiver_covers_a_crash_of_a_real_runner() {
    let in_go = |test: &str| format!("<testsuite name='shop'>{test}</testsuite>");
    for xml in [
        sample!("gotestsum-panic"),
        sample!("gotestsum-exit"),
        sample!("gotestsum-build"),
        sample!("jest-hook"),
        sample!("jest-unloadable"),
        // As go-junit-report writes them.
        &in_go("<testcase name='TestA'><error message='No test result found'/></testcase>"),
        &in_go("<testcase name='[build failed]'><error message='Build error'/></testcase>"),
        &in_go("<system-out>panic: no stock\n\ngoroutine 6 [running]:</system-out>"),
    ] {
        let mut tests = read(sample!("gotestsum"));
        tests.add(xml).expect(xml);
        assert!(!tests.explain(1), "{xml}");
    }
}

#[test]
fn a_skipped_subtest_of_pytest_does_not_hide_those_that_pass() {
    for (skipped, passed) in [(1, 1), (2, 0)] {
        let xml = format!(
            "<testsuite name='pytest' tests='3' skipped='{skipped}'><testcase name='a'><skipped/>\
             </testcase></testsuite>"
        );
        assert_eq!(read(&xml).passed, passed);
    }
}

#[labrys_prerequisites::capped(128)]
#[test]
fn a_report_past_a_limit_is_refused_or_keeps_its_first_failures() {
    let in_suite =
        |name: &str, content: String| format!("<testsuite name='{name}'>{content}</testsuite>");
    let nested = "<testsuite>".repeat(100_000) + &"</testsuite>".repeat(100_000);
    let error = Tests::default().add(&nested).expect_err("too deep").to_string();
    assert!(error.contains("64 levels"), "{error}");
    let failures = |count| "<testcase name='a'><failure/></testcase>".repeat(count);
    for (xml, listed) in [
        (in_suite("a", failures(MAX_FAILURES + 1)), MAX_FAILURES),
        (in_suite(&"a".repeat(1 << 20), failures(1_000)), 16),
    ] {
        let tests = read(&xml);
        assert_eq!((tests.failures.len(), tests.has_more_failures), (listed, true));
    }
}

#[labrys_prerequisites::capped(512)]
#[test]
#[ignore = "slow: parses two million elements"]
fn a_report_with_too_many_elements_is_refused() {
    let xml = format!("<testsuite>{}</testsuite>", "<a/>".repeat(MAX_NODES as usize));
    assert!(Tests::default().add(&xml).expect_err("too many").to_string().contains("elements"));
}
