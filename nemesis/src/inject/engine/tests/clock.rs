//! Clock faults on fake hosts.

use super::*;

#[test]
fn a_slow_clock_loses_time_and_keeps_its_offset_when_the_fault_is_undone() {
    let mut bench = bench(2);
    let report = bench.apply(0, clock_fault(&[1], ClockChange::DriftPercent(-50)));
    let [Effect::ClockWrong { from_us: 0, to_us, within_us }] = effects(&report, "n1")[..] else {
        panic!("{report:?}")
    };
    assert_eq!(to_us * 2, -within_us.cast_signed());
    assert!(report.evidence.took_effect);
    assert_eq!(bench.host(1).clock().1, 500);
    assert_eq!(bench.host(2).clock(), (0, 1000), "n2 is unaffected");
    let report = bench.undo(0);
    let (lost_ms, rate) = bench.host(1).clock();
    assert!(lost_ms < 0 && rate == 1000, "{lost_ms} {rate}");
    assert_eq!(
        effects(&report, "n1").last(),
        Some(&Effect::ClockRight { offset_us: lost_ms * 1000 })
    );
    bench.assert_clean();
}

#[test]
fn a_clock_jump_happens_once_and_preserves_another_faults_rate() {
    let mut bench = bench(1);
    bench.apply(0, clock_fault(&[1], ClockChange::Freeze));
    let before = bench.host(1).clock().0;
    let report = bench.apply(1, clock_fault(&[1], ClockChange::JumpMs(3_000)));
    let [Effect::ClockWrong { from_us, to_us, within_us: 0 }] = effects(&report, "n1")[..] else {
        panic!("{report:?}")
    };
    assert_eq!(to_us - from_us, 3_000_000);
    assert!(bench.host(1).clock().0 > before + 2_000);
    bench.apply(2, clock_fault(&[1], ClockChange::DriftPercent(4)));
    assert_eq!(bench.host(1).clock().1, 0, "the freeze is the larger deviation");
    let report = bench.undo(0);
    assert!(
        matches!(effects(&report, "n1").last(), Some(Effect::ClockStillWrong { .. })),
        "{report:?}"
    );
    assert_eq!(bench.host(1).clock().1, 1040);
    bench.undo(1);
    bench.undo(2);
    bench.assert_clean();
}

#[test]
fn a_clock_fault_has_no_effect_while_a_stronger_one_is_active() {
    let mut bench = bench(1);
    assert!(bench.apply(0, clock_fault(&[1], ClockChange::DriftPercent(80))).evidence.took_effect);
    let report = bench.apply(1, clock_fault(&[1], ClockChange::DriftPercent(5)));
    let [Effect::ClockStillWrong { offset_us }] = effects(&report, "n1")[..] else {
        panic!("{report:?}")
    };
    assert!(offset_us > 0 && !report.evidence.took_effect, "the offset is due to the first fault");
    assert!(!bench.undo(1).evidence.took_effect);
    assert_eq!(bench.host(1).clock().1, 1800);
    // Two faults with the same rate both count as effective.
    assert!(bench.apply(2, clock_fault(&[1], ClockChange::DriftPercent(80))).evidence.took_effect);
    bench.engine.undo_all().unwrap();
    bench.assert_clean();
}

#[test]
fn a_clock_jump_requested_before_process_start_has_no_effect() {
    let mut bench = bench(1);
    bench.host(1).state().clock.is_new = true;
    let report = bench.apply(0, clock_fault(&[1], ClockChange::JumpMs(500)));
    assert_eq!(effects(&report, "n1"), [Effect::ClockUnread]);
    assert!(!report.evidence.took_effect);
    assert_eq!(bench.host(1).clock().0, 0, "the clock did not jump");
    let report = bench.apply(1, clock_fault(&[1], ClockChange::JumpMs(300)));
    assert!(report.evidence.took_effect, "{report:?}");
    assert_eq!(bench.host(1).clock().0, 300, "the next command does not make the skipped jump");
    bench.engine.undo_all().unwrap();
    bench.assert_clean();
}

#[test]
fn a_clock_that_ignores_its_command_is_a_failure_and_not_evidence() {
    for change in [ClockChange::Freeze, ClockChange::DriftPercent(-1), ClockChange::JumpMs(1)] {
        let mut bench = bench(1);
        bench.host(1).state().clock.ignores_commands = true;
        let text = bench.refusal(0, clock_fault(&[1], change));
        assert!(
            text.contains("its clock gained") || text.contains("its clock jumped by 0 ns"),
            "{text}"
        );
        assert_eq!(bench.outstanding(), Vec::<u64>::new(), "the fault was rolled back");
    }
}

#[test]
fn a_clock_fault_on_a_killed_or_paused_process_has_no_effect_yet() {
    let mut bench = bench(2);
    bench.host(1).crash();
    bench.apply(0, pause(&[2]));
    let report = bench.apply(1, clock_fault(&[1, 2], ClockChange::Freeze));
    assert_eq!(effects(&report, "n1"), [Effect::ClockUnread]);
    assert_eq!(effects(&report, "n2"), [Effect::ClockUnread]);
    assert!(!report.evidence.took_effect);
    assert_eq!(
        bench.host(1).requested_rate_permille(),
        0,
        "the clock file is ready for the next process"
    );
    bench.undo(1);
    assert_eq!(bench.host(1).requested_rate_permille(), 1000);
    assert_eq!(bench.host(2).requested_rate_permille(), 1000);
}

#[test]
fn a_daemon_whose_clock_cannot_be_controlled_is_refused_before_anything_is_changed() {
    let mut bench = bench(2);
    let without_clock = DaemonSpec { clock: None, ..daemon_spec() };
    bench.engine.set_daemons(BTreeMap::from([("n2".to_owned(), without_clock)])).unwrap();
    let failure = bench.refusal(0, clock_fault(&[1, 2], ClockChange::Freeze));
    assert!(
        failure.contains("n2: apply: the daemon was not started with a controllable clock"),
        "{failure}"
    );
    assert_eq!(bench.host(1).clock(), (0, 1000));
    assert_eq!(bench.outstanding(), Vec::<u64>::new());
}

/// Makes the engine change machine clocks.
fn with_machine_clock(bench: Bench) -> Bench {
    let mut engine = bench.engine;
    engine.run.programs.clock = vec!["move-clock".to_owned(), "here".to_owned()];
    // Verification needs several readings; the fake clock advances with each.
    engine.run.timeouts.settle_ms = 5_000;
    Bench { engine, ..bench }
}

/// Returns the offset of n1's machine clock from the raw clock, its tick, and whether its time
/// services run.
fn clock(bench: &Bench) -> (i64, i64, bool) {
    bench
        .host(1)
        .machine(|machine| (machine.offset_ns(), machine.tick_us, machine.running.len() == 2))
}

#[test]
fn jumps_of_a_machine_clock_add_up_the_largest_drift_wins_and_the_last_undo_restores_it() {
    let mut bench = with_machine_clock(bench(1));
    let original = clock(&bench);
    let jump = bench.apply(1, clock_fault(&[1], ClockChange::JumpMs(5_000)));
    assert!(jump.evidence.took_effect, "{jump:?}");
    assert_eq!(clock(&bench), (original.0 + 5_000_000_000, 10_000, false));
    let drift = bench.apply(2, clock_fault(&[1], ClockChange::DriftPercent(-4)));
    assert!(drift.evidence.took_effect, "{drift:?}");
    // A smaller drift in the same direction changes nothing and has no effect.
    let smaller = bench.apply(3, clock_fault(&[1], ClockChange::DriftPercent(-1)));
    assert!(!smaller.evidence.took_effect, "{smaller:?}");
    assert_eq!(clock(&bench).1, 9_600);
    bench.undo(2);
    assert_eq!((clock(&bench).1, clock(&bench).2), (9_900, false));
    bench.undo(1);
    assert!(clock(&bench).0 < original.0, "the offset remains while a fault is active");
    let last = bench.undo(3);
    assert_eq!(clock(&bench), original);
    assert!(effects(&last, "n1").contains(&Effect::ClockRight { offset_us: 0 }));
}

#[test]
fn faults_of_a_machine_clock_are_undone_from_the_journal_alone() {
    let mut bench = with_machine_clock(bench(1));
    let original = clock(&bench);
    bench.apply(1, clock_fault(&[1], ClockChange::JumpMs(250)));
    bench.apply(2, clock_fault(&[1], ClockChange::DriftPercent(10)));
    assert_ne!(clock(&bench), original);
    let mut bench = with_machine_clock(bench.taken_over());
    bench.engine.undo_all().unwrap();
    assert_eq!(clock(&bench), original);
    bench.assert_clean();
}

#[test]
fn an_unsupported_or_overridden_machine_clock_fault_fails() {
    let mut bench = with_machine_clock(bench(1));
    let original = clock(&bench);
    for change in
        [ClockChange::Freeze, ClockChange::DriftPercent(11), ClockChange::DriftPercent(-50)]
    {
        let failure = bench.refusal(1, clock_fault(&[1], change));
        assert!(failure.contains("a machine's own clock can"), "{failure}");
    }
    assert_eq!(clock(&bench), original);
    assert_eq!(bench.host(1).machine(|machine| machine.done.len()), 0);
    // The tick is set, but another service overrides it.
    bench.host(1).machine(|machine| machine.is_steered = true);
    let failure =
        bench.engine.apply(1, clock_fault(&[1], ClockChange::DriftPercent(5))).unwrap_err();
    assert!(failure.to_string().contains("which is not 5 percent of that"), "{failure}");
    assert_eq!(failure.left_behind, [1; 0]);
}
