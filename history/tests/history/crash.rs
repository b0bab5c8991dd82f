//! Kills a recording process at random moments. Its file must load, and must contain a gapless
//! prefix of the recorded events.
//!
//! The child re-executes this test binary. It records as fast as it can, and reports its progress
//! on standard output.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use labrys_history::{
    Clock, Draft, EventKind, MonotonicClock, Process, ReadOptions, Recorder, Value, read_history,
};

const FILE_VARIABLE: &str = "LABRYS_HISTORY_CRASH_TEST_FILE";

#[test]
#[ignore = "the child of the test below, which starts it"]
#[expect(
    clippy::disallowed_methods,
    reason = "the parent passes the file's path in the environment"
)]
fn child_that_records_until_it_is_killed() {
    let Ok(path) = std::env::var(FILE_VARIABLE) else { return };
    let recorder = Recorder::create(path, MonotonicClock::start()).unwrap();
    let mut report = std::io::stdout().lock();
    for number in 0..u64::MAX {
        let invocation = recorder
            .record(Draft::new(
                Process::Client(number % 5),
                EventKind::Invoke,
                "write",
                Value::Int(number as i64),
            ))
            .unwrap();
        let completion = Draft::completion(&invocation, EventKind::Ok, invocation.value.clone());
        let completion = recorder.record(completion).unwrap();
        if number % 64 == 0 {
            writeln!(report, "recorded {}", completion.index).unwrap();
        }
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a crash needs a process of its own")]
fn events_are_flushed_in_the_background_and_the_file_loads_after_sigkill() {
    let directory = tempfile::tempdir().unwrap();
    // The child is killed after this many progress reports. The counts are irregular, to vary the
    // moment of the kill.
    let kills = if option_env!("TEST_FULL_SIZE").is_some() { 9 } else { 5 };
    for reports in [0, 2, 16, 58, 149, 410, 699, 1_299, 2_899].into_iter().take(kills) {
        let path = directory.path().join(format!("{reports}.jsonl"));
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "crash::child_that_records_until_it_is_killed",
                "--ignored",
                "--nocapture",
            ])
            .env(FILE_VARIABLE, &path)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        let lines = BufRead::lines(&mut output).map_while(Result::ok);
        let mut indices =
            lines.filter_map(|line| line.split_once("recorded ")?.1.parse::<u64>().ok());
        let recorded = indices.nth(reports).expect("the child exited before it was killed");
        let wanted = format!("{{\"index\":{recorded},");
        let clock = MonotonicClock::start();
        while !std::fs::read_to_string(&path).is_ok_and(|text| text.contains(&wanted)) {
            assert!(
                clock.now_ns() < 60_000_000_000,
                "event {recorded} was never written to the file"
            );
            std::thread::yield_now();
        }
        child.kill().unwrap();
        child.wait().unwrap();
        let report = read_history(&path, &ReadOptions::default()).expect("the prefix loads");
        assert!(
            report.warnings.iter().all(|warning| warning.message.contains("torn")),
            "{:?}",
            report.warnings
        );
        let events = report.history.events();
        assert!(
            events.iter().map(|event| event.index).eq(0..events.len() as u64),
            "the indices have a gap"
        );
        assert!(events.len() as u64 > recorded);
    }
}

#[test]
fn a_file_cut_at_any_byte_loads_as_the_events_before_the_cut() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("whole.jsonl");
    let recorder = Recorder::create(&path, MonotonicClock::start()).unwrap();
    for process in 0..12 {
        let key = Some(Value::string("käse\n\"🪓\""));
        recorder
            .record(
                Draft::new(
                    Process::Client(process),
                    EventKind::Invoke,
                    "cas",
                    vec![Value::Int(1), Value::Nil].into(),
                )
                .with_key(key),
            )
            .unwrap();
    }
    recorder.finish().unwrap();
    let whole = std::fs::read(&path).unwrap();
    let events = read_history(&path, &ReadOptions::default()).unwrap().history.events().to_vec();
    for cut in 0..=whole.len() {
        let prefix = &whole[..cut];
        let report = labrys_history::read_bytes(prefix, "cut", &ReadOptions::default()).unwrap();
        // A line is complete at its closing brace, even without the newline.
        let complete = prefix.iter().filter(|byte| **byte == b'\n').count()
            + usize::from(prefix.ends_with(b"}") && whole[cut] == b'\n');
        assert_eq!(report.history.events().to_vec(), events[..complete], "cut at byte {cut}");
        let torn = prefix.last().is_some_and(|byte| *byte != b'\n')
            && !(prefix.ends_with(b"}") && whole[cut] == b'\n');
        assert_eq!(
            report.warnings.iter().any(|warning| warning.message.contains("torn")),
            torn,
            "cut at byte {cut}"
        );
    }
}
