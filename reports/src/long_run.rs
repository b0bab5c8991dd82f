//! The rate and the latency of a run that was checked in parts. The history has only a few of its
//! operations, so these come from the verdict's windows.

use labrys_checker::long_run::{LongRun, Window};
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

use crate::describe::{count, plural};
use crate::facts::{Facts, OK, OUTCOMES};
use crate::plots::{
    LINES, Line, OUTCOME_COLOURS, Panel, chart, draw_lines, picture, rounded, seconds,
};
use crate::rate;

const HEIGHT_PX: u32 = 280;

/// Returns the size of a long run, as in `40 parts; 9,000 retired keys, read 27,000 times`.
pub(crate) fn size(run: &LongRun) -> String {
    let parts = plural(run.parts, "part");
    match run.retired_keys {
        0 => parts,
        keys => format!(
            "{parts}; {} read again {}",
            plural(keys, "retired key"),
            plural(run.late_reads, "time")
        ),
    }
}

/// Returns the middle of each window, its length in seconds, and the window.
fn windows<'r>(
    facts: &Facts<'_>,
    run: &'r LongRun,
) -> impl Iterator<Item = (f64, f64, &'r Window)> {
    let (window_s, end_s) = (run.window_ms as f64 / 1e3, seconds(facts.end_ns));
    (0_u32..).zip(&run.windows).filter_map(move |(number, window)| {
        let from_s = f64::from(number) * window_s;
        let length_s = window_s.min(end_s - from_s);
        (length_s > 0.0).then_some((from_s + length_s / 2.0, length_s, window))
    })
}

pub(crate) fn rate_svg(facts: &Facts<'_>, run: &LongRun) -> String {
    let line = |outcome: usize| Line {
        name: format!("{} ({})", OUTCOMES[outcome], count(run.outcomes()[outcome])),
        colour: OUTCOME_COLOURS[outcome],
        dash: rate::DASHES[outcome],
        points: windows(facts, run)
            .map(|(at_s, length_s, window)| (at_s, window.outcomes[outcome] as f64 / length_s))
            .collect(),
    };
    let panel =
        Panel { title: "Operations per second, by outcome", label: rate::label, is_bottom: true };
    picture(
        "rate",
        HEIGHT_PX,
        "Operations per second over time",
        "by outcome, faults shaded",
        |area| {
            let lines: Vec<Line> = (0..OUTCOMES.len()).map(line).collect();
            let rates = lines.iter().flat_map(|line| &line.points).map(|point| point.1);
            let scale = RangedCoordf64::from(0.0..rates.fold(1.0, f64::max) * 1.08);
            draw_lines(area, &mut chart(area, facts, &panel, scale)?, lines, 160)
        },
    )
}

pub(crate) fn latency_svg(facts: &Facts<'_>, run: &LongRun) -> String {
    let line = |name: &str, colour, latency_us: fn(&Window) -> u64| Line {
        name: name.to_owned(),
        colour,
        dash: None,
        points: windows(facts, run)
            .filter(|(.., window)| window.outcomes[OK] > 0)
            .map(|(at_s, _, window)| (at_s, latency_us(window).max(1) as f64 / 1e3))
            .collect(),
    };
    let panel = Panel {
        title: "Latency of successful operations",
        label: |ms| format!("{} ms", rounded(*ms)),
        is_bottom: true,
    };
    picture("latency", HEIGHT_PX, "Latency over time", "mean and worst, faults shaded", |area| {
        let lines = vec![
            line("mean", LINES[0], |window| window.total_latency_us / window.outcomes[OK]),
            line("max", LINES[3], |window| window.worst_latency_us),
        ];
        let all_ms = || lines.iter().flat_map(|line| &line.points).map(|point| point.1);
        let range = all_ms().fold(1.0, f64::min) * 0.7..all_ms().fold(10.0, f64::max) * 1.5;
        let scale: LogCoord<f64> = range.log_scale().into();
        draw_lines(area, &mut chart(area, facts, &panel, scale)?, lines, 80)
    })
}
