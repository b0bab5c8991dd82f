//! Clock faults on real nodes of the reference store. A node's clock is read through its reported
//! uptime, which uses the same clock as its leases.

use labrys_faults::types::{ClockChange, Effect, Fault, FaultReport, Nodes, Request};
use labrys_host::ClockMechanism;

use super::nemesis::{Fixture, FixtureTest, effects};
use super::scenario::{Identity, Result, contains, eventually, same};
use super::store;

pub const TESTS: &[FixtureTest] = &[
    ("a_clock_fault_takes_effect_and_is_undone", jumps_freezes_and_drifts),
    ("a_restarted_node_loses_a_jump_but_starts_with_a_frozen_clock", wrong_clock_after_restart),
    ("clocks_are_right_after_the_harness_was_killed", frozen_by_killed_harness),
    ("clocks_are_healed_from_the_journal_alone", clock_healed),
];

pub const LIBFAKETIME_TESTS: &[FixtureTest] = &[
    ("a_clock_fault_by_libfaketime_takes_effect_and_is_undone", jumps_freezes_and_drifts),
    ("a_node_under_libfaketime_is_healed_after_the_harness_was_killed", frozen_by_killed_harness),
];

/// One hour: no test runs that long, so only a clock jump can explain an uptime of an hour.
const JUMP_MS: u64 = 3_600_000;

impl Fixture {
    /// Reads the clock of `n2`.
    fn reading_ms(&self) -> Result<u64> {
        self.status_of(1).map(|status| status.uptime_ms)
    }

    /// Checks that every clock is configured to run correctly, and that no fault is outstanding.
    fn assert_clean(&self) -> Result {
        for node in 0..3 {
            let (file, right) = match self.db.daemon_spec(node).clock.ok_or("no clock")? {
                ClockMechanism::File(file) => (file, "\"rate_permille\":1000,\"jumps_ms\":{}"),
                ClockMechanism::Libfaketime(libfaketime) => {
                    (libfaketime.file, "\"rate_permille\":1000,\"jumps\":{}")
                }
            };
            if file.exists() {
                contains(&std::fs::read_to_string(&file)?, right)?;
            }
        }
        same("outstanding faults", self.outstanding()?, 0)
    }
}

fn change_n2_clock(change: ClockChange) -> Fault<Nodes> {
    Fault::Clock { target: vec!["n2".to_owned()], change }
}

/// Runs a scenario, and checks that it leaves nothing in the host's `/dev/shm`.
pub fn in_directory(identity: Identity, scenario: &str) -> Result {
    store::in_directory(identity, scenario)?;
    same("leftover files in /dev/shm", left_in_shared_memory()?, Vec::new())
}

fn left_in_shared_memory() -> Result<Vec<String>> {
    let names = std::fs::read_dir("/dev/shm")?.map(|entry| entry.map(|entry| entry.file_name()));
    let names = names.collect::<Result<Vec<_>, _>>()?;
    let names = names.into_iter().map(|name| name.to_string_lossy().into_owned());
    Ok(names.filter(|name| name.contains("labrys-n") || name.contains("faketime_")).collect())
}

fn jumps_freezes_and_drifts(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;

    let report = client.apply(0, change_n2_clock(ClockChange::JumpMs(JUMP_MS)))?;
    same("the size of the jump", jump_us(&report), Some(3_600_000_000))?;
    same("n2's clock is an hour ahead", fixture.reading_ms()? >= JUMP_MS, true)?;
    client.undo(0)?;
    same("n2's clock keeps the jump after the undo", fixture.reading_ms()? >= JUMP_MS, true)?;

    let report = client.apply(1, change_n2_clock(ClockChange::Freeze))?;
    same("the fault took effect", report.evidence.took_effect, true)?;
    let frozen_at = fixture.reading_ms()?;
    eventually("another node's clock advances", || fixture.other_clock_advances())?;
    same("n2's frozen clock", fixture.reading_ms()?, frozen_at)?;
    let report = client.undo(1)?;
    same(
        "the clock runs normally after the undo",
        matches!(effects(&report).last(), Some(Effect::ClockRight { .. })),
        true,
    )?;
    eventually("n2's clock advances", || {
        fixture.reading_ms().is_ok_and(|reading| reading > frozen_at)
    })?;

    let report = client.apply(2, change_n2_clock(ClockChange::DriftPercent(-50)))?;
    let lost = effects(&report).into_iter().find_map(|effect| match effect {
        Effect::ClockWrong { from_us, to_us, within_us } => {
            Some((from_us - to_us, within_us.cast_signed()))
        }
        _ => None,
    });
    let (lost_us, within_us) = lost.ok_or("n2's clock was not read")?;
    same("half of the time is lost", (lost_us * 2 - within_us).abs() <= 4, true)?;
    same("the drift was measured over 10 ms or more", within_us >= 10_000, true)?;
    client.undo(2)?;

    fixture.assert_clean()
}

impl Fixture {
    /// Returns whether the clock of `n1` advances between two readings.
    fn other_clock_advances(&self) -> bool {
        let uptime = || self.status_of(0).map(|status| status.uptime_ms);
        uptime().is_ok_and(|first| uptime().is_ok_and(|second| second > first))
    }
}

fn jump_us(report: &FaultReport) -> Option<i64> {
    effects(report).into_iter().find_map(|effect| match effect {
        Effect::ClockWrong { from_us, to_us, within_us: 0 } => Some(to_us - from_us),
        _ => None,
    })
}

fn wrong_clock_after_restart(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    client.apply(0, change_n2_clock(ClockChange::JumpMs(JUMP_MS)))?;
    client.apply(1, Fault::Kill { target: vec!["n2".to_owned()] })?;
    let report = client.apply(2, change_n2_clock(ClockChange::Freeze))?;
    same("effects on a dead node", effects(&report), vec![&Effect::ClockUnread])?;
    same("the fault took effect on a dead node", report.evidence.took_effect, false)?;
    client.undo(1)?;
    eventually("n2 responds after its restart", || fixture.reading_ms().is_ok())?;
    let reading = fixture.reading_ms()?;
    same("the restarted process does not inherit the jump", reading < JUMP_MS, true)?;
    eventually("another node's clock advances", || fixture.other_clock_advances())?;
    same("the restarted node's frozen clock", fixture.reading_ms()?, reading)?;
    client.call(&Request::UndoAll)?;
    fixture.assert_clean()
}

fn frozen_by_killed_harness(fixture: &Fixture) -> Result {
    let mut frozen_at = 0;
    fixture.kill_harness_after(vec![change_n2_clock(ClockChange::Freeze)], |_| {
        frozen_at = fixture.reading_ms()?;
        eventually("another node's clock advances", || fixture.other_clock_advances())?;
        same("n2's frozen clock", fixture.reading_ms()?, frozen_at)
    })?;
    eventually("n2's clock advances", || {
        fixture.reading_ms().is_ok_and(|reading| reading > frozen_at)
    })?;
    fixture.assert_clean()
}

fn clock_healed(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    client.apply(0, change_n2_clock(ClockChange::Freeze))?;
    fixture.kill_nemesis()?;
    let frozen_at = fixture.reading_ms()?;
    eventually("another node's clock advances", || fixture.other_clock_advances())?;
    same("n2's frozen clock", fixture.reading_ms()?, frozen_at)?;
    fixture.heals(1)?;
    eventually("n2's clock advances", || {
        fixture.reading_ms().is_ok_and(|reading| reading > frozen_at)
    })?;
    fixture.recovers()?;
    fixture.assert_clean()
}
