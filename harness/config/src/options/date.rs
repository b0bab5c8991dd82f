//! The option `date`: what the clocks of a simulated run show at its start.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use labrys_seed::Seed;

use super::{TestConfig, TestOptions};

/// The value that stands for the next midnight in UTC.
pub const TOMORROW: &str = "tomorrow";

/// The seed of a gate's run is the gate's seed times this, plus the run's number. It is a power of
/// ten, so that the gate's seed can be read off.
pub const RUNS_PER_GATE: u64 = 1_000_000;

/// Any date would do, but it must never change: many servers seed their random numbers with the
/// time.
const FIXED: &str = "2027-01-01T00:00:00Z";

const DAY_S: u64 = 86_400;

/// Returns the date of a run that names none.
///
/// A gate's seed is by default the day on which it runs, such as 20261121. Its runs start at the
/// end of that day, so they suit that day's certificates, and are the same on any later day.
pub fn default_for(seed: Seed) -> String {
    let day = seed.0 / RUNS_PER_GATE;
    let start = format!("{:04}-{:02}-{:02}T00:00:00Z", day / 10_000, day / 100 % 100, day % 100);
    let end = parse(&start).map(end_of_day).filter(|end| parse(end).is_some());
    end.unwrap_or_else(|| FIXED.to_owned())
}

/// Returns the date that [`TOMORROW`] stands for now.
pub fn tomorrow() -> String {
    end_of_day(SystemTime::now())
}

fn end_of_day(time: SystemTime) -> String {
    let day = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / DAY_S;
    humantime::format_rfc3339(UNIX_EPOCH + Duration::from_secs((day + 1) * DAY_S)).to_string()
}

fn parse(text: &str) -> Option<SystemTime> {
    // Clocks are 64-bit counts of nanoseconds. Leave room for faults to move them in both
    // directions.
    let after = |years: u64| UNIX_EPOCH + Duration::from_secs(years * 31_556_952);
    humantime::parse_rfc3339(text).ok().filter(|date| (after(1)..after(230)).contains(date))
}

impl TestOptions {
    /// Returns whether these options name a date that the clocks of real nodes do not show.
    pub fn has_other_date(&self) -> bool {
        self.date.as_ref().is_some_and(|date| !date.is_empty() && date != TOMORROW)
    }

    /// Replaces a `date` that is unset or [`TOMORROW`] by the time that it means in the simulated
    /// run with this `seed`.
    pub fn resolve_date(&mut self, seed: Seed) {
        match self.date.as_deref() {
            None | Some("") => self.date = Some(default_for(seed)),
            Some(TOMORROW) => self.date = Some(tomorrow()),
            Some(_) => {}
        }
    }
}

impl TestConfig {
    /// Returns the time at which a simulated run starts, if it is set.
    pub fn date(&self) -> Option<SystemTime> {
        parse(&self.date)
    }

    /// Returns this configuration with today's date, if it has another one only by default.
    pub fn with_date_of_today(&self) -> Option<TestConfig> {
        let date = tomorrow();
        let is_default = self.date == FIXED || self.date == default_for(self.seed);
        (is_default && self.date != date).then(|| TestConfig { date, ..self.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_seed_of_a_gate_that_is_a_day_changes_the_default() {
        for (seed, date) in [
            (1, FIXED),
            (20_261_121, FIXED),
            (7 * RUNS_PER_GATE, FIXED),
            (20_261_321 * RUNS_PER_GATE, FIXED),
            (99_991_231 * RUNS_PER_GATE, FIXED),
            (u64::MAX, FIXED),
            (20_261_121 * RUNS_PER_GATE, "2026-11-22T00:00:00Z"),
            (20_280_229 * RUNS_PER_GATE + 999_999, "2028-03-01T00:00:00Z"),
        ] {
            assert_eq!(default_for(Seed(seed)), date, "{seed}");
        }
    }
}
