//! Finds the error line of a crash in the end of a node's log. That line is the crash's headline
//! and, without its numbers, its identity. It never decides whether a run is valid.
//!
//! Taking two crashes for one is the worse mistake, because a known violation would then hide a new
//! one. So if it is unclear which of two lines is the error, both count.

use crate::support::slug::slug;
use crate::types::observer::ExitStatus;
use crate::types::verdict::{Anomaly, Evidence};

/// Reports that no program survives, the most specific first. Any amount of stacks and registers
/// may follow them.
const FINAL_REPORTS: [&str; 8] = [
    "fatal error: ",
    "panic: ",
    "SUMMARY: AddressSanitizer",
    "PANIC: ",
    "=== ASSERTION FAILED ===",
    "Segmentation fault",
    "SIGSEGV",
    "SIGBUS",
];

/// Words of reports that a program may have survived.
const ALARMS: [&str; 6] = ["panic", "panicked", "fatal", "critical", "assert", "assertion"];

/// Such a report is taken to be survived if this many messages follow it. Plain errors are common
/// under faults, and so count for less.
const MESSAGES_AFTER_REPORT: usize = 20;
const MESSAGES_AFTER_ERROR: usize = 3;

/// The beginnings of the lines that runtimes print after every error.
const TRAILERS: [&str; 9] = [
    "Node.js v",
    "(Use `node",
    "Emitted 'error' event",
    "npm ERR!",
    "npm error",
    "note: run with",
    "note: Some details",
    "stack backtrace:",
    "Aborted (core dumped)",
];

/// The status with which most runtimes end after an error. It is left out of a name, because it
/// adds nothing to that error.
const ORDINARY_FAILURE: ExitStatus = ExitStatus::Code(1);

/// The most lines that an exception's message is taken to have.
const LINES_OF_A_MESSAGE: usize = 16;

/// Returns the evidence of a crash, which is named after its `status` and the [`last_words`] of its
/// log.
pub(super) fn evidence(
    node: &str,
    status: &ExitStatus,
    log: &[String],
    log_file: Option<&str>,
    event: u64,
) -> Evidence {
    let exit = format!("{node} exited unexpectedly ({status})");
    let log_file = log_file.unwrap_or("its log");
    let has_report = report_position(log).is_some();
    let line = if has_report || !status.is_trap() { last_words(log) } else { None };
    let what = match &line {
        Some(line) if has_report => {
            format!("{}. {exit}; see {log_file}", line.trim_end_matches('.'))
        }
        Some(line) => format!("{exit}; {log_file} ends: {line}"),
        None => exit,
    };
    let status =
        if has_report && *status == ORDINARY_FAILURE { String::new() } else { status.to_string() };
    let name = format!("{status} {}", slug(line.as_deref().unwrap_or(""))).trim().replace(' ', "-");
    Evidence::named(Anomaly::NodeCrash, Some(name), what, vec![event])
}

/// Returns what a log says about the exit of its process: its last report, and the last error and
/// message after that.
pub(super) fn last_words(log: &[String]) -> Option<String> {
    let log = &plain_lines(log);
    if let Some(position) = final_report(log) {
        return Some(message_at(log, position));
    }
    let last =
        messages(log).next().or_else(|| log.iter().rposition(|line| !line.trim().is_empty()))?;
    let first = report(log).unwrap_or(last);
    let mut words = with_origin(log, first);
    for later in last_error(log).into_iter().chain([last]).filter(|position| *position > first) {
        let message = message_at(log, later);
        if !words.contains(&message) {
            words.extend([" … ", &message]);
        }
    }
    Some(words)
}

/// Returns the position of the line that reports the error with which a log ends, if there is one.
/// Linear in the size of the log.
#[must_use]
pub fn report_position(log: &[String]) -> Option<usize> {
    report(&plain_lines(log))
}

/// Removes the margin from Python's groups of exceptions, and moves a message that spans several
/// lines, such as that of an assertion in Node.js, into its first. Lines keep their positions.
fn plain_lines(log: &[String]) -> Vec<String> {
    let mut lines: Vec<String> = log
        .iter()
        .map(|line| line.trim_start().strip_prefix("| ").unwrap_or(line).to_owned())
        .collect();
    for first in 0..lines.len() {
        let (line, rest) = lines[first..].split_first_mut().expect("the range is not empty");
        if line.ends_with(':')
            && names_exception(line)
            && let Some(length) =
                rest.iter().take(LINES_OF_A_MESSAGE).position(|line| is_frame(line))
        {
            for next in
                rest[..length].iter_mut().map(std::mem::take).filter(|next| !next.is_empty())
            {
                line.extend([" ", next.trim()]);
            }
        }
    }
    lines
}

fn report(log: &[String]) -> Option<usize> {
    let is_report =
        |position: &usize| has_word(&log[*position], &ALARMS) || is_exception(log, *position);
    let report = || {
        messages(log)
            .take(MESSAGES_AFTER_REPORT)
            .find(is_report)
            .filter(|position| !is_caught(log, *position))
    };
    final_report(log).or_else(report).or_else(|| last_error(log))
}

fn last_error(log: &[String]) -> Option<usize> {
    messages(log).take(MESSAGES_AFTER_ERROR).find(|position| has_word(&log[*position], &["error"]))
}

fn final_report(log: &[String]) -> Option<usize> {
    // Elsewhere in a line, Go's reports are quotations by a program that has recovered.
    let has = |line: &str, report: &str| {
        if report.starts_with(char::is_lowercase) {
            line.starts_with(report)
        } else {
            line.contains(report)
        }
    };
    let position =
        FINAL_REPORTS.iter().find_map(|report| log.iter().rposition(|line| has(line, report)))?;
    // If the log ends with another report, then the first was that of a child process.
    let is_later_report =
        |last: usize| last > position && (is_exception(log, last) || has_word(&log[last], &ALARMS));
    (!messages(log).next().is_some_and(is_later_report)).then_some(position)
}

/// Returns the positions of the lines that begin a message, last first. Indented lines are stack
/// frames, source code or data.
fn messages(log: &[String]) -> impl Iterator<Item = usize> {
    (0..log.len()).rev().filter(|position| {
        let line = &log[*position];
        !is_indented(line)
            && !TRAILERS.iter().any(|trailer| line.starts_with(trailer))
            && !slug(line).is_empty()
    })
}

/// Returns a line, together with the next if it only announces that, as with the panics of Rust and
/// the exceptions of C++.
fn message_at(log: &[String], position: usize) -> String {
    let line = log[position].trim();
    match log.get(position + 1).map(|next| next.trim()) {
        Some(next) if line.ends_with([':', '=']) || next.starts_with("what():") => {
            format!("{line} {next}").trim().to_owned()
        }
        _ => line.to_owned(),
    }
}

/// Returns the report at `position`. An exception that only wraps another comes with that, and one
/// without a message with its place. An error on the line before counts too, because the report may
/// say no more than "exiting".
fn with_origin(log: &[String], position: usize) -> String {
    let report = message_at(log, position);
    let before = &log[..position];
    let after = &log[position + 1..];
    let mut earlier = messages(before).skip(1).map(|position| before[position].as_str());
    let origin = if earlier
        .next()
        .is_some_and(|line| line.starts_with("The above exception was the direct cause"))
    {
        earlier.next()
    } else if ["error", "exception"].iter().any(|name| slug(&report).ends_with(name)) {
        let source = before
            .iter()
            .rev()
            .take_while(|line| is_indented(line))
            .find(|line| !slug(line).is_empty());
        after.first().filter(|line| is_frame(line)).or(source).map(|line| line.trim())
    } else {
        after.iter().rev().find_map(|line| line.trim_start().strip_prefix("[cause]: "))
    };
    let is_error = |line: &&str| has_word(line, &["error"]) || has_word(line, &ALARMS);
    let previous =
        before.last().map(String::as_str).filter(|line| !is_indented(line)).filter(is_error);
    origin.or(previous).map_or(report.clone(), |origin| format!("{report} ({origin})"))
}

/// Returns whether a line names an exception, begins a stack trace of Java or JavaScript, or ends
/// one of Python.
fn is_exception(log: &[String], position: usize) -> bool {
    let heading = log[..position].iter().rfind(|line| !is_indented(line));
    names_exception(&log[position])
        || log.get(position + 1).is_some_and(|next| is_frame(next) || next.starts_with("  what():"))
        || heading.is_some_and(|line| line.starts_with("Traceback "))
}

fn names_exception(line: &str) -> bool {
    let mut names = line.split([':', '[']).map(str::trim).filter(|name| !name.contains(' '));
    names.any(|name| name.ends_with("Error") || name.ends_with("Exception"))
}

fn is_frame(line: &str) -> bool {
    is_indented(line) && line.trim_start().starts_with("at ")
}

/// Python's servers draw a rule below each exception that they survive, such as a broken
/// connection.
fn is_caught(log: &[String], position: usize) -> bool {
    log.get(position + 1).is_some_and(|next| next.starts_with("--------"))
}

fn is_indented(line: &str) -> bool {
    line.starts_with(char::is_whitespace)
}

fn has_word(line: &str, words: &[&str]) -> bool {
    line.split(|c: char| !c.is_alphabetic())
        .any(|word| words.iter().any(|known| word.eq_ignore_ascii_case(known)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How programs end. `@` stands for the error's message.
    const ENDS: [&str; 22] = [
        "  | ExceptionGroup: unhandled errors\n  +-+---- 1 ----\n    | Traceback (most recent \
         call last):\n    |   File \"a.py\"\n    | KeyError: @\n    +--------",
        "Traceback (most recent call last):\n  File \"a.py\", line 3\n    assert @\n           \
         ^^^\nAssertionError",
        "OSError: @\n\nThe above exception was the direct cause of the following exception:\n\n\
         Traceback (most recent call last):\n  File \"a.py\"\nRuntimeError: no",
        "AssertionError [ERR_ASSERTION]: The expression evaluated to a falsy value:\n\
         \n  assert(@)\n\n    at f\n\nNode.js v20.1.0",
        "AssertionError [ERR_ASSERTION]: Expected values to be strictly equal:\n+ '@'\n\
         - 'other'\n    at f\n\nNode.js v20.1.0",
        "Error: apply\n    at f {\n  [cause]: Error: @\n      at g\n}\n\nNode.js v20.1.0",
        "Exception in thread \"main\" java.lang.NullPointerException\n\tat @",
        "/app/a.js:9\nthrow new Error(fatal);\n^\n\nError: @\n    at f (/app/a.js:9:7)\n\n\
         Node.js v24.16.0",
        "      throw er;\n      ^\n\nerror: @\n    at f\n\
         Emitted 'error' event on Pool instance at:\n    at g {\n  severity: 'FATAL'\n}\n\n\
         Node.js v24.16.0",
        "throw text\n^\n@\n\
         (Use `node --trace-uncaught ...` to show where the exception was thrown)\n\n\
         Node.js v20.1.0",
        "Traceback (most recent call last):\n  File \"a.py\", line 3\n    assert ok, text\n\
         AssertionError: @",
        "OSError\n\nDuring handling of the above exception:\n\n\
         Traceback (most recent call last):\n  File \"a.py\"\nBroken: @",
        "thread 'main' (7) panicked at src/a.rs:1:5:\n@\n\
         note: run with `RUST_BACKTRACE=1` environment variable",
        "panic: @\n[signal SIGSEGV]\n\ngoroutine 1 [running]:\npanic({0x1})\n\t/go/panic.go:9\n\
         main.main()\n\t/a.go:3",
        "java.io.EOFException\n\tat A.f\nCaused by: java.io.IOException: @\n\t... 3 more\n\
         ERROR Exiting JVM with code 1",
        "terminate called after throwing an instance of 'std::runtime_error'\n  what():  @",
        "db: a.c:4: main: Assertion `@' failed.\nAborted (core dumped)",
        "7:M # === ASSERTION FAILED ===\n7:M # ==> a.c:4 '@' is not true\n\n\
         ------ STACK TRACE ------\nrax 0x7",
        "ERROR @\nshutting down",
        "FATAL: @",
        "ERROR: @\nFATAL: exiting due to the previous error",
        "@",
    ];

    /// What they have survived before.
    const PASTS: [&str; 6] = [
        "",
        "listening on port 80\n",
        "Traceback (most recent call last):\n  File \"a.py\"\nBrokenPipeError: [Errno 32]\n\
         ----------------\n",
        "fatal: no leader yet\n",
        "error: no peer\n",
        "http: recovered from panic: nil map\n",
    ];

    fn crash(status: &str, log: &str) -> Evidence {
        let status = ExitStatus::from(status.to_owned());
        evidence("n1", &status, &log.lines().map(str::to_owned).collect::<Vec<_>>(), None, 0)
    }

    #[test]
    fn a_crash_is_known_by_its_error_without_the_numbers() {
        for (number, past) in PASTS.iter().enumerate() {
            for end in ENDS {
                let with = |past: &str, error: &str| {
                    crash("exit code 1", &format!("{past}{}", end.replace('@', error)))
                };
                let lost = with(past, "order 54 is lost");
                assert!(
                    lost.summary().contains("order 54 is lost")
                        && !lost.summary().contains("Node.js"),
                    "{lost:?}"
                );
                assert_eq!(lost.name(), with(past, "order 7 is lost").name(), "{past}{end}");
                assert_ne!(lost.name(), with(past, "order 54 is paid").name(), "{past}{end}");
                // The other pasts could be the cause of an exit that has no report of its own.
                if number < 3 {
                    assert_eq!(lost.name(), with("", "order 7 is lost").name(), "{past}{end}");
                }
            }
        }
    }

    #[test]
    fn the_error_line_is_the_headline() {
        let summary =
            crash("exit code 1", "^\n\nError: no stock\n    at f\n\nNode.js v24.16.0").summary();
        assert_eq!(
            summary,
            "Node crash: Error: no stock. n1 exited unexpectedly (exit code 1); see its log"
        );
    }

    #[test]
    fn silent_crashes_are_known_by_their_status() {
        assert_ne!(crash("exit code 3", "ready").name(), crash("exit code 4", "ready").name());
        assert_ne!(
            crash("signal 11", "ERROR no peer").name(),
            crash("signal 6", "ERROR no peer").name()
        );
        assert_ne!(crash("signal 11", "").name(), crash("signal 8", "").name());
        assert_eq!(crash("signal 11", "GET /a").name(), crash("signal 11", "PUT /b").name());
    }
}
