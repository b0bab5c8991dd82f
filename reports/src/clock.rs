//! Plots each node's clock offset from the host clock over time, with faults shaded. O(n).
//!
//! The plot exists only for runs with clock faults, because only then does the observer record
//! clocks.

use plotters::coord::types::RangedCoordf64;

use crate::describe::shortened;
use crate::facts::Facts;
use crate::plots::{LINES, Line, Panel, WIDTH_PX, chart, draw_lines, picture, seconds};

pub(crate) fn svg(facts: &Facts<'_>) -> Option<String> {
    if facts.clocks.is_empty() {
        return None;
    }
    let offsets = || facts.clocks.values().flatten().map(|(_, offset_us)| *offset_us as f64 / 1e6);
    let lowest = offsets().fold(0.0, f64::min);
    let highest = offsets().fold(0.0, f64::max);
    let room = ((highest - lowest) * 0.06).max(0.001);
    let panel = Panel {
        title: "Clock offset of each node from the host clock",
        label: |offset| format!("{offset:+.3} s"),
        is_bottom: true,
    };
    let line = |(position, (node, offsets)): (usize, (&String, &Vec<(u64, i64)>))| Line {
        name: shortened(node, 6),
        colour: LINES[position % LINES.len()],
        dash: None,
        points: extremes(offsets)
            .iter()
            .map(|(time, offset_us)| (seconds(*time), *offset_us as f64 / 1e6))
            .collect(),
    };
    let description = "one line per node, in seconds ahead of the host clock, faults shaded";
    let picture =
        picture("clock", 280, "Offsets of the nodes' clocks over time", description, |area| {
            let scale = RangedCoordf64::from(lowest - room..highest + room);
            let mut chart = chart(area, facts, &panel, scale)?;
            draw_lines(area, &mut chart, facts.clocks.iter().enumerate().map(line).collect(), 70)
        });
    Some(picture)
}

/// Reduces a series to the lowest and the highest offset in each of about as many parts as the plot
/// has pixels.
fn extremes(offsets: &[(u64, i64)]) -> Vec<(u64, i64)> {
    let mut kept = Vec::new();
    for part in offsets.chunks(offsets.len() / WIDTH_PX as usize + 1) {
        kept.extend(part.iter().min_by_key(|(_, offset_us)| offset_us));
        kept.extend(part.iter().max_by_key(|(_, offset_us)| offset_us));
    }
    kept.sort_unstable();
    kept.dedup();
    kept
}
