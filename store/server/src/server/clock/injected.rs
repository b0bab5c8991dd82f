//! Clock fault injection: makes the node's clock run fast or slow, freeze, or jump ahead.
//!
//! The injector atomically replaces the file named by `--clock-file` with a [`ClockCommand`]. The
//! node polls it when it reads its clock, at most every [`CHECK_EVERY`], and acknowledges each new
//! command by replacing `<file>.reading` with a [`Reading`]. The reading comes from the same clock
//! that leases depend on, and proves to the injector that the fault took effect and was later
//! healed.
//!
//! Commands come from a file because the alternatives are worse. An RPC would be open to every
//! client, would compete with the node's work, and would fail during a partition or before startup.
//! A signal carries no data. The file grants no new access: anyone who can write it can already
//! write the data directory. It also applies to restarted processes, and can be edited by hand if
//! the injector dies. Without the file, the clock is correct. The flag requires
//! [`CLOCK_FAULTS_VARIABLE`](crate::options::CLOCK_FAULTS_VARIABLE).
//!
//! Invariants: the clock never runs backwards. Commands change its rate or jump it forward, and the
//! offset that a fault has built up remains after the fault ends. Each jump happens once per
//! process, and the jumps in the command found at startup are skipped, because they belong to
//! earlier processes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tracing::warn;

/// Minimum interval between polls of the file, in real time.
pub const CHECK_EVERY: Duration = Duration::from_millis(2);

/// The fastest rate: 100 times real time.
const MAXIMUM_RATE_PERMILLE: u64 = 100_000;

/// The contents of the clock file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockCommand {
    /// Identifies the command in its acknowledgement.
    pub serial: u64,
    /// Clock milliseconds per real second; 0 freezes the clock.
    pub rate_permille: u64,
    /// The size of each forward jump, keyed by an id. A jump is applied once, even if later
    /// commands repeat its id.
    pub jumps_ms: BTreeMap<u64, u64>,
}

/// The acknowledgement of a [`ClockCommand`]. Times are measured from the start of the clock.
#[allow(missing_docs, reason = "the other fields are self-explanatory")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    pub serial: u64,
    pub rate_permille: u64,
    pub machine_ns: u64,
    /// The node's clock just before the command.
    pub before_ns: u64,
    /// The node's clock just after the command; differs from `before_ns` only by a jump.
    pub after_ns: u64,
    /// Whether the command was found at startup, in which case its jumps were skipped.
    pub is_first: bool,
}

/// A linear mapping from real time to the faulty clock.
#[derive(Debug, Default)]
struct Deviation {
    /// The clock's reading at real time `since`.
    base: Duration,
    since: Duration,
    rate_permille: u64,
}

impl Deviation {
    fn reading_at(&self, machine: Duration) -> Duration {
        let elapsed_ns =
            machine.saturating_sub(self.since).as_nanos() * u128::from(self.rate_permille) / 1000;
        self.base
            .saturating_add(Duration::from_nanos(u64::try_from(elapsed_ns).unwrap_or(u64::MAX)))
    }

    fn change(&mut self, machine: Duration, rate_permille: u64, jump: Duration) {
        self.base = self.reading_at(machine).saturating_add(jump);
        self.since = machine.max(self.since);
        self.rate_permille = rate_permille;
    }
}

#[derive(Debug, Default)]
pub(super) struct InjectedClock {
    file: PathBuf,
    deviation: Deviation,
    /// The time of the last poll.
    checked_at: Option<Duration>,
    content: Vec<u8>,
    /// The ids of the jumps already applied or skipped.
    jumped: BTreeSet<u64>,
    has_begun: bool,
}

impl InjectedClock {
    pub fn new(file: &Path) -> InjectedClock {
        let deviation =
            Deviation { base: Duration::ZERO, since: Duration::ZERO, rate_permille: 1000 };
        InjectedClock { file: file.to_owned(), deviation, ..InjectedClock::default() }
    }

    /// Returns the clock's reading at real time `machine`, after polling the file if that is due.
    pub fn reading_at(&mut self, machine: Duration) -> Duration {
        if self
            .checked_at
            .is_none_or(|checked_at| machine.saturating_sub(checked_at) >= CHECK_EVERY)
        {
            self.checked_at = Some(machine);
            self.check(machine);
        }
        self.deviation.reading_at(machine)
    }

    fn check(&mut self, machine: Duration) {
        let content = match std::fs::read(&self.file) {
            Ok(content) => content,
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            // Keep the current command: resetting the clock on a read error would be an unplanned
            // fault.
            Err(_) => return,
        };
        if content != self.content {
            self.content = content;
            self.apply(machine);
        }
        self.has_begun = true;
    }

    fn apply(&mut self, machine: Duration) {
        if self.content.is_empty() {
            return self.deviation.change(machine, 1000, Duration::ZERO);
        }
        let command: ClockCommand = match serde_json::from_slice(&self.content) {
            Ok(command) => command,
            Err(error) => {
                let file = self.file.display();
                warn!(event = "clock_order", %file, %error, "ignoring an invalid clock command");
                return;
            }
        };
        let rate_permille = command.rate_permille.min(MAXIMUM_RATE_PERMILLE);
        let mut jump_ms = 0_u64;
        for (number, ms) in &command.jumps_ms {
            if self.jumped.insert(*number) && self.has_begun {
                jump_ms = jump_ms.saturating_add(*ms);
            }
        }
        let before = self.deviation.reading_at(machine);
        self.deviation.change(machine, rate_permille, Duration::from_millis(jump_ms));
        let after = self.deviation.reading_at(machine);
        let nanoseconds = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let reading = Reading {
            serial: command.serial,
            rate_permille,
            machine_ns: nanoseconds(machine),
            before_ns: nanoseconds(before),
            after_ns: nanoseconds(after),
            is_first: !self.has_begun,
        };
        if let Err(error) = self.acknowledge(&reading) {
            let file = self.file.display();
            warn!(event = "clock_order", %file, %error, "cannot write the clock reading");
        }
    }

    fn acknowledge(&self, reading: &Reading) -> std::io::Result<()> {
        let file = reading_file(&self.file);
        let temporary = file.with_extension("draft");
        std::fs::write(&temporary, serde_json::to_vec(reading)?)?;
        std::fs::rename(temporary, file)
    }
}

/// Returns the path of the acknowledgement file, `<clock_file>.reading`.
pub fn reading_file(clock_file: &Path) -> PathBuf {
    let mut name = clock_file.as_os_str().to_owned();
    name.push(".reading");
    PathBuf::from(name)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    struct Fixture {
        directory: tempfile::TempDir,
        clock: InjectedClock,
        serial: u64,
    }

    impl Fixture {
        fn new() -> Fixture {
            let directory = tempfile::tempdir().unwrap();
            let clock = InjectedClock::new(&directory.path().join("clock.json"));
            Fixture { directory, clock, serial: 0 }
        }

        fn file(&self) -> PathBuf {
            self.directory.path().join("clock.json")
        }

        fn command(&mut self, rate_permille: u64, jumps_ms: &[(u64, u64)]) {
            self.serial += 1;
            let command = ClockCommand {
                serial: self.serial,
                rate_permille,
                jumps_ms: jumps_ms.iter().copied().collect(),
            };
            std::fs::write(self.file(), serde_json::to_vec(&command).unwrap()).unwrap();
        }

        fn reading(&self) -> Reading {
            serde_json::from_slice(&std::fs::read(reading_file(&self.file())).unwrap()).unwrap()
        }
    }

    #[test]
    fn clock_follows_commands_and_is_correct_without_them() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.clock.reading_at(ms(10)), ms(10));
        fixture.command(500, &[]);
        assert_eq!(fixture.clock.reading_at(ms(20)), ms(20));
        assert_eq!(fixture.clock.reading_at(ms(120)), ms(70));
        fixture.command(0, &[]);
        assert_eq!(
            fixture.clock.reading_at(ms(220)),
            ms(120),
            "the old rate applies until the command is seen"
        );
        assert_eq!(fixture.clock.reading_at(ms(900)), ms(120), "frozen");
        std::fs::remove_file(fixture.file()).unwrap();
        assert_eq!(fixture.clock.reading_at(ms(1_000)), ms(120));
        assert_eq!(
            fixture.clock.reading_at(ms(1_100)),
            ms(220),
            "the rate is correct again, but the offset remains"
        );
    }

    #[test]
    fn a_command_is_acknowledged_with_the_clock_readings_before_and_after_it() {
        let mut fixture = Fixture::new();
        let _ = fixture.clock.reading_at(ms(1));
        fixture.command(2_000, &[(7, 30)]);
        let _ = fixture.clock.reading_at(ms(10));
        let expected = Reading {
            serial: 1,
            rate_permille: 2_000,
            machine_ns: 10_000_000,
            before_ns: 10_000_000,
            after_ns: 40_000_000,
            is_first: false,
        };
        assert_eq!(fixture.reading(), expected);
        fixture.command(2_000, &[(7, 30)]);
        let _ = fixture.clock.reading_at(ms(20));
        assert_eq!(
            (fixture.reading().before_ns, fixture.reading().after_ns),
            (60_000_000, 60_000_000)
        );
    }

    #[test]
    fn a_restarted_process_keeps_the_clock_rate_but_skips_earlier_jumps() {
        let mut fixture = Fixture::new();
        fixture.command(500, &[(1, 5_000)]);
        assert_eq!(fixture.clock.reading_at(ms(0)), ms(0));
        assert!(fixture.reading().is_first);
        assert_eq!(fixture.clock.reading_at(ms(100)), ms(50));
        fixture.command(500, &[(1, 5_000), (2, 1_000)]);
        assert_eq!(fixture.clock.reading_at(ms(200)), ms(1_100));
    }

    #[test]
    fn command_file_is_polled_at_intervals_and_invalid_commands_are_ignored() {
        let mut fixture = Fixture::new();
        let _ = fixture.clock.reading_at(ms(10));
        fixture.command(0, &[]);
        assert_eq!(fixture.clock.reading_at(ms(11)), ms(11), "the next poll is not due yet");
        assert_eq!(fixture.clock.reading_at(ms(12)), ms(12));
        assert_eq!(fixture.clock.reading_at(ms(13)), ms(12));
        for invalid in ["{", "[]", r#"{"serial":1}"#, "\u{0}"] {
            std::fs::write(fixture.file(), invalid).unwrap();
            assert_eq!(fixture.clock.reading_at(ms(1_000)), ms(12), "{invalid}");
        }
    }

    proptest! {
        // Each command writes a file, so run few cases.
        #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

        #[test]
        fn clock_never_runs_backwards(
            steps in prop::collection::vec(
                (0_u64..50, 0_u64..200_000, 0_u64..4, any::<u64>()),
                1..24,
            )
        ) {
            let mut fixture = Fixture::new();
            let (mut machine_ms, mut last) = (0, Duration::ZERO);
            for (passed_ms, rate_permille, jump, by_ms) in steps {
                machine_ms += passed_ms;
                fixture.command(rate_permille, &[(jump, by_ms)]);
                let reading = fixture.clock.reading_at(ms(machine_ms));
                prop_assert!(reading >= last);
                last = reading;
            }
        }
    }
}
