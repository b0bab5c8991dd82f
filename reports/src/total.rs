//! For the bank workload, plots the sum of the balances that each read returned. In a correct
//! system the sum is constant. O(n log n).

use std::collections::BTreeMap;

use labrys_history::{Completion, Operation, Value};
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

use crate::facts::Facts;
use crate::plots::{OUTCOME_COLOURS, Panel, chart, picture, rounded, seconds, seconds_range};

/// Reads that fall into the same cell of this grid share one point. That bounds the size of the
/// SVG.
const GRID: (f64, f64) = (250.0, 40.0);

/// Returns `None` unless the history has transfers and reads of balances.
pub(crate) fn svg(facts: &Facts<'_>) -> Option<String> {
    if !facts.functions.contains_key("transfer") {
        return None;
    }
    let totals: Vec<(f64, f64)> = facts.operations.iter().filter_map(total).collect();
    let &(_, first) = totals.first()?;
    let (lowest, highest) =
        totals.iter().fold((first, first), |(low, high), &(_, y)| (low.min(y), high.max(y)));
    let margin = ((highest - lowest) * 0.1).max(1.0).max(first.abs() * 1e-9);
    let cell = |&(x, y): &(f64, f64)| {
        let row = (y - lowest) / (highest - lowest + margin) * GRID.1;
        (((x / seconds_range(facts).end * GRID.0) as u32, row as u32, y == first), (x, y))
    };
    let points: BTreeMap<(u32, u32, bool), (f64, f64)> = totals.iter().map(cell).collect();
    let panel = Panel {
        title: "Sum of the balances in each read",
        label: |sum| rounded(*sum).to_string(),
        is_bottom: true,
    };
    let description =
        "one point per read, in another colour if it differs from the first, faults shaded";
    let picture = picture("total", 260, "Sum of the balances over time", description, |area| {
        let mut chart =
            chart(area, facts, &panel, RangedCoordf64::from(lowest - margin..highest + margin))?;
        let point = |(&(.., is_first), &at): (&(u32, u32, bool), &(f64, f64))| {
            Circle::new(
                at,
                if is_first { 2 } else { 3 },
                OUTCOME_COLOURS[usize::from(!is_first)].filled(),
            )
        };
        chart.draw_series(points.iter().map(point)).map(drop)
    });
    Some(picture)
}

/// Returns the time and the sum of a successful read of balances.
fn total(operation: &Operation) -> Option<(f64, f64)> {
    let Completion::Ok { value: Value::Map(balances), time_ns, .. } = operation.completion() else {
        return None;
    };
    let sum =
        balances.iter().map(|(_, balance)| Some(balance.as_int()? as f64)).sum::<Option<f64>>();
    if operation.f() == "read" { Some((seconds(time_ns), sum?)) } else { None }
}
