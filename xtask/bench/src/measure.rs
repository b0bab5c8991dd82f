//! Runs the checker's benchmark, and prints each result as soon as it is known.
//!
//! A *row* is one benchmark case, and one line of the printed table: the parameters of a generated
//! history, such as its length and its number of clients. A *series* is a list of rows that differ
//! in one parameter. A *target* is a row with a bound on its time or memory.

use std::time::Duration;

use labrys_checker::verdict::{UnknownKind, Validity};
use serde::Serialize;
use serde_json::{Value, json};

use crate::against::{self, Run};
use crate::jobs::{self, Ended};
use crate::options::CheckOptions;
use crate::row_process::{Checked, Job};
use crate::rows::{Axis, Bound, Row, Series, Target};
use crate::table::Table;

/// The result of checking the history of one row.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Measurement {
    /// The benchmark case.
    pub row: Row,
    /// `None` if the row was not measured.
    #[serde(flatten)]
    pub validity: Option<Validity>,
    /// Why the verdict is unknown, or why the row was not measured.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// `None` if the row was not measured or its process was killed.
    pub checked: Option<Checked>,
    /// Results of the `--against` commands, preceded by `labrys check`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub against: Vec<Run>,
}

impl Measurement {
    /// Returns whether the verdict is wrong: valid for a history with a planted violation, or
    /// invalid for a history without one.
    pub fn is_wrong(&self) -> bool {
        let wrong_verdict = if self.row.violation_at_percent.is_some() {
            Validity::Valid
        } else {
            Validity::Invalid
        };
        self.validity == Some(wrong_verdict)
    }

    /// Returns the time, if the verdict is valid or invalid.
    pub fn decided_ms(&self) -> Option<f64> {
        let is_decided = matches!(self.validity, Some(Validity::Valid | Validity::Invalid));
        if is_decided { self.checked.as_ref().map(|checked| checked.milliseconds) } else { None }
    }

    /// Returns whether `bound` was met. `None` if the row was not measured, or if a test of the
    /// memory limit hit `time_limit` first.
    pub fn meets(&self, bound: &Bound, time_limit: Duration) -> Option<bool> {
        let is_unknown = self.validity?.is_unknown();
        let Some(checked) = &self.checked else { return Some(false) };
        Some(match *bound {
            Bound::Decided { milliseconds, megabytes } => {
                let is_small =
                    megabytes.is_none_or(|megabytes| checked.peak_bytes as f64 / 1e6 < megabytes);
                is_small
                    && !self.is_wrong()
                    && self.decided_ms().is_some_and(|ms| ms < milliseconds)
            }
            Bound::MemoryLimit { .. } if checked.milliseconds >= time_limit.as_secs_f64() * 1e3 => {
                return None;
            }
            Bound::MemoryLimit { bytes } => {
                is_unknown && checked.own_bytes() as f64 <= 1.2 * bytes as f64
            }
            Bound::DecidedOrTimeLimit { milliseconds } => {
                !self.is_wrong() && checked.milliseconds <= 1.2 * milliseconds as f64
            }
            Bound::TimeLimit { milliseconds } => {
                let limit_ms = milliseconds as f64;
                is_unknown && (limit_ms..=1.2 * limit_ms).contains(&checked.milliseconds)
            }
        })
    }
}

impl Checked {
    /// Returns the memory that the check added to the process.
    pub fn own_bytes(&self) -> u64 {
        self.peak_bytes.saturating_sub(self.loaded_bytes)
    }
}

/// The last cell of a row whose verdict is wrong.
pub(crate) const WRONG_VERDICT: &str = "WRONG VERDICT, please report it";

pub(crate) struct Session<'a> {
    pub options: &'a CheckOptions,
    pub table: Table,
    /// Whether any verdict so far was wrong.
    pub is_wrong: bool,
}

impl Session<'_> {
    /// Measures a series. Each row also reports its slope: the exponent with which the time grew
    /// since the previous row.
    pub fn series(&mut self, series: &Series) -> anyhow::Result<Value> {
        self.print_heading(&series.title(), "slope");
        let options = self.options;
        let mut rows: Vec<Measurement> = Vec::new();
        for row in &series.rows {
            let mut measurement =
                self.check_row(row, options.time_limit(), options.memory_limit_bytes())?;
            if !options.against.is_empty() && measurement.validity.is_some() {
                let before = rows.last().map(|before| before.against.as_slice());
                measurement.against = against::run(options, row, before.unwrap_or_default())?;
            }
            let slope = rows.last().and_then(|before| slope(series.along, before, &measurement));
            self.print(&measurement, slope.map_or("-".to_owned(), |slope| format!("{slope:.2}")));
            let gave_up = measurement.validity.is_some_and(Validity::is_unknown);
            rows.push(measurement);
            // The remaining rows are larger.
            if gave_up {
                break;
            }
        }
        Ok(json!({ "along": series.along, "rows": rows }))
    }

    pub fn target(&mut self, target: &Target) -> anyhow::Result<Value> {
        let mut time_limit = self.options.time_limit();
        let mut memory_limit_bytes = self.options.memory_limit_bytes();
        match target.bound {
            Bound::Decided { .. } => {}
            Bound::MemoryLimit { bytes } => memory_limit_bytes = bytes,
            Bound::TimeLimit { milliseconds } | Bound::DecidedOrTimeLimit { milliseconds } => {
                time_limit = Duration::from_millis(milliseconds);
            }
        }
        let measurement = self.check_row(&target.row, time_limit, memory_limit_bytes)?;
        let met = measurement.meets(&target.bound, time_limit);
        let word = met.map_or("-", |met| if met { "met" } else { "NOT met" });
        self.print(&measurement, format!("{word:>14} ({})", target.bound));
        Ok(json!({ "measurement": measurement, "bound": target.bound.to_string(), "met": met }))
    }

    fn check_row(
        &self,
        row: &Row,
        time_limit: Duration,
        memory_limit_bytes: usize,
    ) -> anyhow::Result<Measurement> {
        let job = Job::Check { row: *row, seed: self.options.seed, time_limit, memory_limit_bytes };
        // The check enforces its own time limit; this is a backstop.
        let kill_after = time_limit * 3 / 2 + Duration::from_secs(5);
        let (validity, note, checked) = match jobs::execute::<Checked>(&job, kill_after)? {
            Ok(checked) => {
                let is_unknown = checked.validity.is_unknown();
                let note = if is_unknown { checked.reason.clone() } else { String::new() };
                (Some(checked.validity), note, Some(checked))
            }
            Err(failed @ Ended::Failed(_)) => (None, failed.to_string(), None),
            Err(ended) => (Some(Validity::Unknown(UnknownKind::Limit)), ended.to_string(), None),
        };
        Ok(Measurement { row: *row, validity, note, checked, against: Vec::new() })
    }

    pub fn print_heading(&mut self, title: &str, last_column: &str) {
        self.table.line("");
        self.table.row(title, &["verdict", "ms", "cpu ms", "peak MB", "own MB", last_column]);
    }

    /// Prints a row, and below it a line for each `--against` command. Records a wrong verdict.
    fn print(&mut self, measurement: &Measurement, last_column: String) {
        let mut cells = vec![measurement.validity.map_or("-", Validity::name).to_owned()];
        if let Some(checked) = &measurement.checked {
            cells.extend(cost_cells(
                checked.milliseconds,
                checked.cpu_milliseconds,
                checked.peak_bytes,
            ));
            cells.push(format!("{:.1}", checked.own_bytes() as f64 / 1e6));
        }
        cells.push(last_column);
        cells.extend(measurement.checked.as_ref().map(|checked| checked.algorithm.clone()));
        cells.push(measurement.note.clone());
        if measurement.is_wrong() {
            self.is_wrong = true;
            cells.push(WRONG_VERDICT.to_owned());
        }
        self.table.row(measurement.row, &cells);
        for (number, Run { ran, ratio }) in measurement.against.iter().enumerate() {
            let mut cells =
                vec![ran.validity.map_or(ran.note.clone(), |validity| validity.name().to_owned())];
            if ran.validity.is_some() {
                cells.extend(cost_cells(ran.milliseconds, ran.cpu_seconds * 1e3, ran.peak_bytes));
            }
            cells.extend(ratio.map(|ratio| format!("{ratio:.1}× [0]")));
            self.table.row(format!("  [{number}]"), &cells);
        }
    }
}

fn cost_cells(ms: f64, cpu_ms: f64, peak_bytes: u64) -> [String; 3] {
    [format!("{ms:.3}"), format!("{cpu_ms:.3}"), format!("{:.0}", peak_bytes as f64 / 1e6)]
}

/// Returns the exponent with which the time grows along the axis between two rows: 1 is linear, and
/// 2 is quadratic.
fn slope(along: Axis, before: &Measurement, after: &Measurement) -> Option<f64> {
    let before_ms = before.decided_ms()?;
    let after_ms = after.decided_ms()?;
    let growth = along.of(&after.row) / along.of(&before.row);
    let slope = (after_ms / before_ms).ln() / growth.ln();
    (along != Axis::Crashed && slope.is_finite()).then_some(slope)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::{sweep, targets};

    const LONG: Duration = Duration::from_secs(60);

    fn measured(
        row: Row,
        validity: Validity,
        milliseconds: f64,
        own_megabytes: u64,
    ) -> Measurement {
        let checked = Checked {
            validity,
            reason: String::new(),
            algorithm: "search".to_owned(),
            milliseconds,
            first_milliseconds: milliseconds,
            cpu_milliseconds: milliseconds,
            rounds: 1,
            loaded_bytes: 10_000_000,
            peak_bytes: 10_000_000 + own_megabytes * 1_000_000,
        };
        Measurement {
            row,
            validity: Some(validity),
            note: String::new(),
            checked: Some(checked),
            against: Vec::new(),
        }
    }

    #[test]
    fn the_slope_is_the_exponent_and_only_between_verdicts() {
        let rows = &sweep(false)[0].rows;
        let slope_of = |before: f64, after: Measurement| {
            slope(Axis::Operations, &measured(rows[1], Validity::Valid, before, 1), &after)
        };
        // Ten times the operations, a hundred times the time.
        let quadratic = slope_of(2.0, measured(rows[2], Validity::Valid, 200.0, 1)).unwrap();
        assert!((quadratic - 2.0).abs() < 1e-9, "{quadratic}");
        assert_eq!(
            slope_of(2.0, measured(rows[2], Validity::Unknown(UnknownKind::Limit), 200.0, 1)),
            None
        );
    }

    #[test]
    fn a_target_is_met_by_a_correct_verdict_or_a_timely_exit() {
        use Validity::{Invalid, Valid};
        let unknown = Validity::Unknown(UnknownKind::Limit);
        let row = targets()[0].row;
        let decided = Bound::Decided { milliseconds: 50.0, megabytes: Some(100.0) };
        let memory = Bound::MemoryLimit { bytes: 50_000_000 };
        let time = Bound::TimeLimit { milliseconds: 1_000 };
        let either = Bound::DecidedOrTimeLimit { milliseconds: 1_000 };
        for (bound, validity, milliseconds, megabytes, expected) in [
            (decided, Valid, 49.0, 80, Some(true)),
            (decided, Valid, 51.0, 80, Some(false)),
            (decided, Valid, 49.0, 91, Some(false)),
            (decided, unknown, 49.0, 80, Some(false)),
            (decided, Invalid, 49.0, 80, Some(false)),
            (memory, unknown, 9.0, 60, Some(true)),
            (memory, unknown, 9.0, 61, Some(false)),
            (memory, Valid, 9.0, 1, Some(false)),
            // The time limit hit first, which says nothing about the memory limit.
            (memory, unknown, 60_000.0, 1, None),
            (time, unknown, 1_150.0, 9, Some(true)),
            (time, unknown, 1_201.0, 9, Some(false)),
            // Unknown before the time limit, so for another reason.
            (time, unknown, 900.0, 9, Some(false)),
            (either, Valid, 2.0, 9, Some(true)),
            (either, unknown, 1_150.0, 9, Some(true)),
            (either, Invalid, 2.0, 9, Some(false)),
            (either, unknown, 1_201.0, 9, Some(false)),
        ] {
            let kept = measured(row, validity, milliseconds, megabytes).meets(&bound, LONG);
            assert_eq!(kept, expected, "{bound}: {validity:?}, {milliseconds} ms, {megabytes} MB");
        }
        let killed = Measurement { checked: None, ..measured(row, unknown, 0.0, 0) };
        let skipped = Measurement { validity: None, ..killed.clone() };
        assert_eq!(skipped.meets(&decided, LONG), None);
        assert_eq!(killed.meets(&decided, LONG), Some(false));
    }
}
