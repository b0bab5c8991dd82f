//! `waivers.toml`: the known violations of a gate.

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::path::Path;
use std::time::SystemTime;

use labrys_checker::Checker as _;
use labrys_checker::invariants::{COMMANDS_DECIDED, COMMANDS_PASS};
use labrys_checker::violation::ViolationId;
use labrys_config::ConfigError;
use labrys_config::files::{parse_toml, read_input};
use labrys_recorded::result::{ANOTHER_ATTEMPT, SWEEP};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml::value::{Date, Datetime};

/// The check that is unknown if only an excerpt of a worker's result has arrived.
pub const WHOLE_RESULT: &str = "whole-result";

/// The waivers, by [`signature`].
pub type Waivers = BTreeMap<String, Waiver>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "RawWaiver")]
#[schemars(!try_from)]
pub struct Waiver {
    pub since: Day,
    /// Issue number or URL.
    pub ticket: String,
    /// The last day on which the gate tolerates this violation. After that, the violation counts as
    /// new.
    pub expires: Day,
}

/// The fields are optional here so that one error can name all missing ones.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawWaiver {
    since: Option<Day>,
    ticket: Option<String>,
    expires: Option<Day>,
}

impl TryFrom<RawWaiver> for Waiver {
    type Error = String;

    fn try_from(RawWaiver { since, ticket, expires }: RawWaiver) -> Result<Waiver, String> {
        let fields = [
            ("`since`", since.is_some()),
            ("`ticket`", ticket.is_some()),
            ("`expires`", expires.is_some()),
        ];
        if let (Some(since), Some(ticket), Some(expires)) = (since, ticket, expires) {
            return Ok(Waiver { since, ticket, expires });
        }
        let missing =
            fields.into_iter().filter(|(_, is_present)| !is_present).map(|(name, _)| name);
        Err(format!("missing: {}", missing.collect::<Vec<_>>().join(", ")))
    }
}

/// Returns the name under which a waivers file lists a violation, e.g. `CAMPAIGN/CHECKER/ANOMALY`.
pub fn signature(campaign: &str, violation: &ViolationId) -> String {
    format!("{campaign}/{violation}")
}

/// Returns the waiver that covers a campaign's violation, with its key. A waiver for the exact
/// violation takes precedence over one for its checker.
pub fn covering<'a>(
    waivers: &'a Waivers,
    campaign: &str,
    violation: &ViolationId,
) -> Option<(&'a String, &'a Waiver)> {
    if !can_be_known(violation) {
        return None;
    }
    let entry = |violation: &ViolationId| waivers.get_key_value(&signature(campaign, violation));
    entry(violation).or_else(|| entry(&ViolationId::of_checker(violation.consistency_checker()?)))
}

/// Returns whether a violation, or an unknown check, is specific enough for a waiver. A bare exit
/// code, for example, could stand for many different bugs.
pub fn can_be_known(violation: &ViolationId) -> bool {
    let is_too_general = violation.anomaly.is_none()
        && [COMMANDS_PASS.name(), COMMANDS_DECIDED.name(), SWEEP, ANOTHER_ATTEMPT, WHOLE_RESULT]
            .contains(&&*violation.checker);
    !violation.is_bare_exit_code() && !is_too_general
}

/// Reads a waivers file. A missing file counts as empty unless `is_required`.
pub fn read(path: &Path, is_required: bool) -> Result<Waivers, ConfigError> {
    match read_input(path) {
        Err(ConfigError::Unreadable { source, .. })
            if source.kind() == ErrorKind::NotFound && !is_required =>
        {
            Ok(Waivers::new())
        }
        text => parse_toml(&text?, path),
    }
}

/// A day in UTC: a date in TOML (`2026-11-21`), a string in JSON.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "DateOrText", into = "String")]
#[schemars(with = "String")]
pub struct Day(Date);

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a date, e.g. 2026-11-21")]
enum DateOrText {
    Date(Date),
    Text(String),
}

impl TryFrom<DateOrText> for Day {
    type Error = String;

    fn try_from(value: DateOrText) -> Result<Day, String> {
        match value {
            DateOrText::Date(date) => Ok(Day(date)),
            DateOrText::Text(text) => match text.parse::<Datetime>() {
                Ok(Datetime { date: Some(date), time: None, .. }) => Ok(Day(date)),
                _ => Err(format!("`{text}` is not a date, e.g. 2026-11-21")),
            },
        }
    }
}

impl From<Day> for String {
    fn from(day: Day) -> String {
        day.to_string()
    }
}

impl fmt::Display for Day {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.0)
    }
}

impl Day {
    pub fn of(time: SystemTime) -> Day {
        let text = humantime::format_rfc3339_seconds(time).to_string();
        match text.parse::<Datetime>() {
            Ok(Datetime { date: Some(date), .. }) => Day(date),
            _ => unreachable!("{text} has a date"),
        }
    }

    /// Returns the day as a number, e.g. 20261121.
    pub fn as_number(self) -> u64 {
        let Day(Date { year, month, day }) = self;
        u64::from(year) * 10_000 + u64::from(month) * 100 + u64::from(day)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    fn read_text(text: &str) -> Result<Waivers, String> {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("waivers.toml");
        std::fs::write(&file, text).expect("written");
        read(&file, true).map_err(|error| error.to_string())
    }

    #[test]
    fn days_parse_from_dates_and_strings_and_round_trip_through_json() {
        let waiver = |expires: &str| {
            let text = format!(
                "['etcd/linearizable']\nsince = 2026-11-21\nticket = '12'\nexpires = {expires}"
            );
            read_text(&text).map(|waivers| waivers["etcd/linearizable"].clone())
        };
        let expected = waiver("2026-12-31").expect("a date");
        assert_eq!(waiver("'2026-12-31'").expect("a text"), expected);
        assert!(expected.since < expected.expires);
        let json = serde_json::to_string(&expected).expect("JSON");
        assert_eq!(json, r#"{"since":"2026-11-21","ticket":"12","expires":"2026-12-31"}"#);
        assert_eq!(serde_json::from_str::<Waiver>(&json).expect("read"), expected);
        for wrong in ["'soon'", "'2026-12-31T00:00:00Z'", "2026-12-31T00:00:00Z", "20261231"] {
            let error = waiver(wrong).expect_err(wrong);
            assert!(
                error.contains("waivers.toml") && error.contains("a date, e.g. 2026-11-21"),
                "{error}"
            );
        }
    }

    #[test]
    fn the_error_lists_all_missing_fields() {
        for (fields, missing) in [
            ("since = 2026-11-21\nexpires = 2026-12-31", "missing: `ticket`"),
            ("since = 2026-11-21", "missing: `ticket`, `expires`"),
        ] {
            let error = read_text(&format!("['a/b']\n{fields}")).expect_err(missing);
            assert!(error.contains(missing), "{error}");
        }
    }

    #[test]
    fn the_default_file_is_optional() {
        let missing = Path::new("/nowhere/waivers.toml");
        assert_eq!(read(missing, false).expect("no waivers"), Waivers::new());
        assert!(read(missing, true).is_err());
    }

    #[test]
    fn days_are_in_utc() {
        let day = Day::of(UNIX_EPOCH + Duration::from_secs(1_795_232_036));
        assert_eq!((day.to_string().as_str(), day.as_number()), ("2026-11-21", 20_261_121));
    }
}
