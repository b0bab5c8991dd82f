<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="nextest-run" tests="4" failures="2" errors="0" uuid="07099425-79e6-4f8c-9a2f-30b9ebf97d13" timestamp="2027-01-05T11:59:17.413+00:00" time="0.192">
    <testsuite name="shop" tests="4" disabled="0" errors="0" failures="2">
        <testcase name="a_ok" classname="shop" timestamp="2027-01-05T11:59:17.416+00:00" time="0.025">
        </testcase>
        <testcase name="b_pays" classname="shop" timestamp="2027-01-05T11:59:17.444+00:00" time="0.024">
            <failure message="thread &apos;b_pays&apos; (7152) panicked at src/lib.rs:2:23" type="test failure with exit code 101">thread &apos;b_pays&apos; (7152) panicked at src/lib.rs:2:23:
assertion `left == right` failed: paid twice
  left: 17
 right: 1
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace</failure>
            <rerunFailure timestamp="2027-01-05T11:59:17.475+00:00" time="0.026" message="thread &apos;b_pays&apos; (7156) panicked at src/lib.rs:2:23" type="test failure with exit code 101">thread &apos;b_pays&apos; (7156) panicked at src/lib.rs:2:23:
assertion `left == right` failed: paid twice
  left: 17
 right: 1
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace
                <system-out>
running 1 test
test b_pays ... FAILED

failures:

failures:
    b_pays

test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 4 filtered out; finished in 0.02s

</system-out>
                <system-err>
thread &apos;b_pays&apos; (7156) panicked at src/lib.rs:2:23:
assertion `left == right` failed: paid twice
  left: 17
 right: 1
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace
</system-err>
            </rerunFailure>
            <system-out>
running 1 test
test b_pays ... FAILED

failures:

failures:
    b_pays

test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 4 filtered out; finished in 0.01s

</system-out>
            <system-err>
thread &apos;b_pays&apos; (7152) panicked at src/lib.rs:2:23:
assertion `left == right` failed: paid twice
  left: 17
 right: 1
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace
</system-err>
        </testcase>
        <testcase name="c_flaky" classname="shop" timestamp="2027-01-05T11:59:17.525+00:00" time="0.024">
            <flakyFailure timestamp="2027-01-05T11:59:17.501+00:00" time="0.022" message="thread &apos;c_flaky&apos; (7160) panicked at src/lib.rs:3:24" type="test failure with exit code 101">thread &apos;c_flaky&apos; (7160) panicked at src/lib.rs:3:24:
too early
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace
                <system-out>
running 1 test
test c_flaky ... FAILED

failures:

failures:
    c_flaky

test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 4 filtered out; finished in 0.02s

</system-out>
                <system-err>
thread &apos;c_flaky&apos; (7160) panicked at src/lib.rs:3:24:
too early
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace
</system-err>
            </flakyFailure>
        </testcase>
        <testcase name="e_abort" classname="shop" timestamp="2027-01-05T11:59:17.549+00:00" time="0.033">
            <failure message="process aborted with signal 6 (SIGABRT)" type="test abort">process aborted with signal 6 (SIGABRT)</failure>
            <rerunFailure timestamp="2027-01-05T11:59:17.583+00:00" time="0.022" message="process aborted with signal 6 (SIGABRT)" type="test abort">process aborted with signal 6 (SIGABRT)
                <system-out>
running 1 test
</system-out>
                <system-err></system-err>
            </rerunFailure>
            <system-out>
running 1 test
</system-out>
            <system-err></system-err>
        </testcase>
    </testsuite>
</testsuites>
