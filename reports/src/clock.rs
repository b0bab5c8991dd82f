//! How far the nodes' clocks were from the machine's over time, one line a node, with the faults shaded. O(n).
//!
//! There is such a picture only where the observer saw clocks: in runs with faults of clocks.

use plotters::coord::types::RangedCoordf64;

use crate::describe::shortened;
use crate::facts::Facts;
use crate::plots::{LINES, Line, Panel, chart, draw_lines, picture, seconds};
use crate::report::ReportError;

pub(crate) fn svg(facts: &Facts<'_>) -> Result<Option<String>, ReportError> {
    if facts.clocks.is_empty() {
        return Ok(None);
    }
    let offsets = || facts.clocks.values().flatten().map(|(_, offset_us)| *offset_us as f64 / 1e6);
    let lowest = offsets().fold(0.0, f64::min);
    let highest = offsets().fold(0.0, f64::max);
    let room = ((highest - lowest) * 0.06).max(0.001);
    let panel = Panel {
        title: "Offset of each node's clock from the machine's clock",
        label: |offset| format!("{offset:+.3} s"),
        is_lowest: true,
    };
    let line = |(position, (node, offsets)): (usize, (&String, &Vec<(u64, i64)>))| Line {
        name: shortened(node, 6),
        colour: LINES[position % LINES.len()],
        dash: None,
        points: offsets.iter().map(|(time, offset_us)| (seconds(*time), *offset_us as f64 / 1e6)).collect(),
    };
    let description = "one line per node, in seconds ahead of the machine's clock, faults shaded";
    let picture = picture("clock", 280, "Offsets of the nodes' clocks over time", description, |area| {
        let scale = RangedCoordf64::from(lowest - room..highest + room);
        let mut chart = chart(area, facts, &panel, scale)?;
        draw_lines(area, &mut chart, facts.clocks.iter().enumerate().map(line).collect(), 70)
    });
    picture.map(Some)
}
