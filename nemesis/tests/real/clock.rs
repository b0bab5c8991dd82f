//! Clock faults under libfaketime, checked against the time that the daemon prints.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use labrys_faults::types::{ClockChange, Effect, Fault, FaultReport, Nodes, Request};
use labrys_host::{ClockMechanism, DaemonSpec, Libfaketime, find_libfaketime};
use labrys_nemesis::Timeouts;
use labrys_prerequisites::requires;

use crate::bench::{Bench, effects};
use crate::local_host::idle_daemon;
use crate::namespaces::wait_for;

/// A script that repeatedly prints its clock in microseconds.
const CLOCK_PRINTER: &str = "while :; do echo \"${EPOCHREALTIME/[.,]/}\"; sleep 0.005; done";

const SECOND_US: i64 = 1_000_000;

/// Tolerance for rounding in the library and the script.
const PRECISION_US: i64 = 3;

fn now_us() -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros()).unwrap()
}

/// A reading of the daemon's clock between two readings of the machine's.
#[derive(Clone, Copy, Debug)]
struct ClockReading {
    earliest_us: i64,
    reading_us: i64,
    latest_us: i64,
}

/// Starts a node whose daemon is `program` under libfaketime.
fn under_libfaketime(program: &str, args: &[&str]) -> Bench {
    static BENCHES: AtomicU32 = AtomicU32::new(0);
    let library = find_libfaketime().expect("libfaketime is installed");
    let number = BENCHES.fetch_add(1, Ordering::Relaxed);
    let shared = format!("labrys-test-{}-{number}", std::process::id());
    let mut bench = Bench::running(|directory| {
        let libfaketime = Libfaketime { library, file: directory.join("faketime"), shared };
        let clock = Some(ClockMechanism::Libfaketime(Box::new(libfaketime)));
        let args = args.iter().map(ToString::to_string).collect();
        DaemonSpec { program: program.into(), args, clock, ..idle_daemon(directory) }
    });
    // A small drift takes long to measure on a busy machine.
    bench.config.timeouts = Timeouts { settle_ms: 60_000, ..Timeouts::default() };
    bench
}

/// Starts [`CLOCK_PRINTER`] under libfaketime.
fn clock_printer() -> Bench {
    let bench = under_libfaketime("bash", &["-c", CLOCK_PRINTER]);
    bench.printed();
    bench
}

impl Bench {
    fn setting(&self) -> String {
        std::fs::read_to_string(self.host.directory.join("faketime")).unwrap()
    }

    fn lines(&self) -> Vec<i64> {
        let text = std::fs::read_to_string(self.host.directory.join("log")).unwrap_or_default();
        // The last line may be half written.
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        whole.lines().map(|line| line.parse().unwrap_or_else(|_| panic!("{line}"))).collect()
    }

    /// Waits for a fresh reading of the daemon's clock.
    fn printed(&self) -> ClockReading {
        let earliest_us = now_us();
        // Skip one line: its value may have been read before `earliest_us`.
        let enough = self.lines().len() + 2;
        let lines = wait_for("the daemon to print the time", || {
            Some(self.lines()).filter(|lines| lines.len() >= enough)
        });
        ClockReading { earliest_us, reading_us: lines[enough - 1], latest_us: now_us() }
    }

    /// Asserts that the clock's offset is within these bounds.
    fn assert_ahead(&self, at_least_us: i64, at_most_us: i64) {
        let printed = self.printed();
        assert!(
            printed.reading_us >= printed.earliest_us + at_least_us - PRECISION_US,
            "{printed:?}"
        );
        assert!(printed.reading_us <= printed.latest_us + at_most_us + PRECISION_US, "{printed:?}");
    }
}

fn clock(change: ClockChange) -> Fault<Nodes> {
    Fault::Clock { target: vec!["n1".to_owned()], change }
}

/// Returns the clock's offset at the report's first and second measurement, and the time between
/// the two.
fn measured_offsets(report: &FaultReport) -> (i64, i64, i64) {
    let found = effects(report).into_iter().find_map(|effect| match effect {
        Effect::ClockWrong { from_us, to_us, within_us } => {
            Some((*from_us, *to_us, within_us.cast_signed()))
        }
        _ => None,
    });
    assert!(report.evidence.took_effect, "{report:?}");
    found.unwrap_or_else(|| panic!("{report:?}"))
}

/// Returns the offset that remains after undo.
fn remaining_offset_us(report: &FaultReport) -> i64 {
    match effects(report).last() {
        Some(Effect::ClockRight { offset_us }) => *offset_us,
        _ => panic!("{report:?}"),
    }
}

#[requires("faketime")]
#[test]
fn a_libfaketime_clock_jumps_drifts_freezes_and_resumes() {
    let bench = clock_printer();
    bench.assert_ahead(0, 0);
    bench.with_nemesis(|nemesis| {
        let report = nemesis.apply(0, clock(ClockChange::JumpMs(3_600_000))).unwrap();
        assert_eq!(measured_offsets(&report), (0, 3_600 * SECOND_US, 0));
        bench.assert_ahead(3_600 * SECOND_US, 3_600 * SECOND_US);
        assert_eq!(
            remaining_offset_us(&nemesis.undo(0).unwrap()),
            3_600 * SECOND_US,
            "undo never sets the clock back"
        );

        let (from_us, to_us, within_us) =
            measured_offsets(&nemesis.apply(1, clock(ClockChange::DriftPercent(80))).unwrap());
        assert!((to_us - from_us - within_us * 8 / 10).abs() <= 2, "{from_us} {to_us} {within_us}");
        bench.assert_ahead(to_us, 7_200 * SECOND_US);
        let ahead_us = remaining_offset_us(&nemesis.undo(1).unwrap());
        assert!(ahead_us >= to_us);
        bench.assert_ahead(ahead_us, ahead_us);

        nemesis.apply(2, clock(ClockChange::Freeze)).unwrap();
        let first = bench.printed();
        let second = bench.printed();
        assert_eq!(first.reading_us, second.reading_us);
        let left = remaining_offset_us(&nemesis.undo(2).unwrap());
        assert!(left < ahead_us, "the time lost while frozen is not made up: {left} {ahead_us}");
        bench.assert_ahead(left, left);

        // A slow clock.
        let (from_us, to_us, within_us) =
            measured_offsets(&nemesis.apply(3, clock(ClockChange::DriftPercent(-4))).unwrap());
        assert!((from_us - to_us - within_us * 4 / 100).abs() <= 2);
        nemesis.undo(3).unwrap();
    });
}

#[requires("faketime")]
#[test]
fn the_stronger_clock_fault_wins_until_it_is_undone() {
    let bench = clock_printer();
    bench.with_nemesis(|nemesis| {
        measured_offsets(&nemesis.apply(0, clock(ClockChange::DriftPercent(-50))).unwrap());
        measured_offsets(&nemesis.apply(1, clock(ClockChange::Freeze)).unwrap());
        let report = nemesis.apply(2, clock(ClockChange::DriftPercent(4))).unwrap();
        assert!(!report.evidence.took_effect, "the clock is frozen by another fault: {report:?}");
        let frozen = bench.printed();
        let (from_us, to_us, _) =
            measured_offsets(&nemesis.apply(3, clock(ClockChange::JumpMs(500))).unwrap());
        assert_eq!(to_us - from_us, 500_000);
        let jumped = bench.printed();
        let jump_us = jumped.reading_us - frozen.reading_us;
        assert!((jump_us - 500_000).abs() <= PRECISION_US, "{jump_us}");
        let report = nemesis.undo(1).unwrap();
        assert!(
            matches!(effects(&report).last(), Some(Effect::ClockStillWrong { .. })),
            "{report:?}"
        );
        wait_for("the clock to advance", || {
            (bench.printed().reading_us > jumped.reading_us).then_some(())
        });
        nemesis.call(&Request::UndoAll).unwrap();
    });
    let setting = bench.setting();
    assert!(setting.contains(" x1000e-3\n") && setting.contains("\"jumps\":{}"), "{setting}");
}

#[requires("faketime")]
#[test]
fn a_restarted_program_keeps_its_clock_and_a_killed_one_shows_no_effect() {
    let bench = clock_printer();
    bench.with_nemesis(|nemesis| {
        nemesis.apply(0, clock(ClockChange::JumpMs(3_600_000))).unwrap();
        nemesis.apply(1, Fault::Kill { target: vec!["n1".to_owned()] }).unwrap();
        let report = nemesis.apply(2, clock(ClockChange::Freeze)).unwrap();
        assert!(
            effects(&report).contains(&&Effect::ClockUnread) && !report.evidence.took_effect,
            "{report:?}"
        );
        nemesis.undo(1).unwrap();
        let first = bench.printed();
        let second = bench.printed();
        assert_eq!(
            first.reading_us, second.reading_us,
            "the restarted daemon starts with a frozen clock"
        );
        nemesis.undo(2).unwrap();
        let remaining_offset_us = remaining_offset_us(&nemesis.undo(0).unwrap());
        assert!(
            (0..3_600 * SECOND_US).contains(&remaining_offset_us),
            "expected one hour minus the time spent frozen: {remaining_offset_us}"
        );
        bench.assert_ahead(remaining_offset_us, remaining_offset_us);
    });
}

#[requires("faketime")]
#[test]
fn a_program_that_has_not_loaded_the_library_is_refused_and_nothing_is_changed() {
    // `env -i` clears `LD_PRELOAD`.
    let mut bench = under_libfaketime("env", &["-i", "sleep", "3600"]);
    let process = bench.daemon();
    let name = || {
        std::fs::read_to_string(Path::new("/proc").join(process.pid.to_string()).join("comm")).ok()
    };
    wait_for("the program to start", || name().filter(|name| name.trim() == "sleep"));
    bench.config.timeouts.settle_ms = 1_000;
    let before = bench.setting();
    bench.with_nemesis(|nemesis| {
        let refusal = nemesis.apply(0, clock(ClockChange::Freeze)).unwrap_err().to_string();
        assert!(refusal.contains("is not loaded in process"), "{refusal}");
    });
    let after = bench.setting();
    assert!(after.starts_with(before.lines().next().unwrap()), "{after}");
}
