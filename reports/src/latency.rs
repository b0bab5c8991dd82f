//! Plots latency over time on a logarithmic scale, with faults shaded: a scatter plot by outcome,
//! and below it the quantiles of successful operations.
//!
//! To bound its size, the scatter plot is divided into a grid. For each outcome, only the slowest
//! operation in each cell is drawn, which preserves outliers. The grid is coarsened until few
//! enough points remain; each pass is O(n).

use std::collections::BTreeMap;
use std::ops::Range;

use hdrhistogram::Histogram;
use labrys_history::Completion;
use plotters::prelude::*;

use crate::facts::{FAIL, Facts, INFO, OK, OUTCOMES, histogram, outcome_index};
use crate::plots::{
    Area, Error, LINES, Line, OUTCOME_COLOURS, Panel, WIDTH_PX, chart, draw_lines, picture,
    rounded, seconds, seconds_range, text,
};

const SCATTER_HEIGHT_PX: u32 = 330;
const QUANTILES_HEIGHT_PX: u32 = 230;
/// Maximum number of points for `ok`, `fail` and `info`. A point costs about 100 bytes of SVG, or
/// twice that for the cross of a `fail`. `fail` and `info` have larger markers, so they get lower
/// limits in order not to hide the `ok` points.
const POINTS_LIMITS: [usize; 3] = [6_000, 1_000, 800];
/// Number of time windows for quantiles. More would show finer detail, but have fewer samples each.
const WINDOWS: u64 = 60;
const QUANTILES: [(f64, &str); 4] = [(0.5, "median"), (0.95, "p95"), (0.99, "p99"), (1.0, "max")];

/// A completed operation: invocation time, latency and outcome.
#[derive(Clone, Copy)]
struct Point {
    seconds: f64,
    milliseconds: f64,
    /// An index into [`OUTCOMES`].
    outcome: usize,
}

pub(crate) fn svg(facts: &Facts<'_>) -> String {
    let points = points(facts);
    let range = latency_range(&points);
    let height_px = SCATTER_HEIGHT_PX + QUANTILES_HEIGHT_PX;
    // The text for screen readers.
    let description =
        "every operation by outcome, quantiles of the successful ones below, faults shaded";
    picture("latency", height_px, "Latency over time", description, |area| {
        let (above, below) = area.split_vertically(SCATTER_HEIGHT_PX);
        scatter(&above, facts, &points, &range)?;
        quantiles(&below, facts, &range)
    })
}

fn points(facts: &Facts<'_>) -> Vec<Point> {
    let completed = facts.operations.iter().filter_map(|operation| {
        let end_ns = operation.completion().time_ns()?;
        Some(Point {
            seconds: seconds(operation.invoke_time_ns()),
            milliseconds: (end_ns.saturating_sub(operation.invoke_time_ns()) as f64 / 1e6)
                .max(0.001),
            outcome: outcome_index(operation),
        })
    });
    completed.collect()
}

/// Returns the range of the latency axis in milliseconds, with some padding.
fn latency_range(points: &[Point]) -> Range<f64> {
    let widen =
        |(low, high): (f64, f64), p: &Point| (low.min(p.milliseconds), high.max(p.milliseconds));
    let (low, high) = points.iter().fold((f64::INFINITY, 0.0_f64), widen);
    if points.is_empty() {
        return 0.1..100.0;
    }
    let end = (high * 1.5).max(low * 20.0);
    // The axis has labels only at powers of ten, and one label would give no scale.
    let second_power = 10_f64.powf(end.log10().floor() - 1.0);
    low.min(second_power) * 0.7..end
}

/// Keeps the slowest point with this outcome in each cell of a grid. Uses the finest grid that
/// leaves at most `POINTS_LIMITS[outcome]` points.
fn downsampled(
    points: &[Point],
    outcome: usize,
    facts: &Facts<'_>,
    range: &Range<f64>,
) -> Vec<Point> {
    let duration = seconds_range(facts).end;
    let decades = (range.end / range.start).log10();
    // Each point with its place in the plot, from 0 to 1.
    let placed = points.iter().filter(|point| point.outcome == outcome).map(|point| {
        (point, point.seconds / duration, (point.milliseconds / range.start).log10() / decades)
    });
    let placed: Vec<_> = placed.collect();
    let mut cell_px = 1.5;
    loop {
        if let Some(kept) = slowest_in_cells(&placed, cell_px, POINTS_LIMITS[outcome]) {
            return kept;
        }
        cell_px *= 1.2;
    }
}

/// Returns the slowest point of each cell, column by column, unless there are more than `limit`.
fn slowest_in_cells(
    placed: &[(&Point, f64, f64)],
    cell_px: f64,
    limit: usize,
) -> Option<Vec<Point>> {
    let columns = f64::from(WIDTH_PX) / cell_px;
    let rows = f64::from(SCATTER_HEIGHT_PX) / cell_px;
    let height = rows as usize + 1;
    let mut cells: Vec<Option<&Point>> = vec![None; (columns as usize + 1) * height];
    let mut filled = 0;
    for &(point, x, y) in placed {
        let column = (x * columns).min(columns) as usize;
        let row = (y * rows).min(rows) as usize;
        let cell = &mut cells[column * height + row];
        filled += usize::from(cell.is_none());
        if filled > limit {
            return None;
        }
        if cell.is_none_or(|kept| kept.milliseconds < point.milliseconds) {
            *cell = Some(point);
        }
    }
    Some(cells.into_iter().flatten().copied().collect())
}

/// `5 ms`, `100 µs`, `2 s`.
fn milliseconds_text(milliseconds: &f64) -> String {
    match *milliseconds {
        ms if ms >= 999.9 => format!("{} s", rounded(ms / 1_000.0)),
        ms if ms >= 0.999 => format!("{} ms", rounded(ms)),
        ms => format!("{} µs", rounded(ms * 1_000.0)),
    }
}

fn scatter(
    area: &Area<'_>,
    facts: &Facts<'_>,
    points: &[Point],
    range: &Range<f64>,
) -> Result<(), Error> {
    let panel =
        Panel { title: "Latency of each operation", label: milliseconds_text, is_bottom: false };
    let mut chart = chart(area, facts, &panel, LogCoord::from(range.clone().log_scale()))?;
    let coordinates = |outcome: usize| {
        let points = downsampled(points, outcome, facts, range).into_iter();
        points.map(|point| (point.seconds, point.milliseconds))
    };
    let [ok, fail, info] = OUTCOME_COLOURS;
    chart.draw_series(
        coordinates(FAIL).map(|at| Cross::new(at, 2, fail.mix(0.8).stroke_width(1))),
    )?;
    chart.draw_series(coordinates(OK).map(|at| Circle::new(at, 1, ok.mix(0.8).filled())))?;
    chart.draw_series(coordinates(INFO).map(|at| TriangleMarker::new(at, 4, info.filled())))?;
    outcome_legend(area, points)
}

/// Draws the legend above the plot, because plotters' own legend would cover points.
fn outcome_legend(area: &Area<'_>, points: &[Point]) -> Result<(), Error> {
    let mut x = WIDTH_PX as i32 - 330;
    for (position, name) in OUTCOMES.iter().enumerate() {
        let number = points.iter().filter(|point| point.outcome == position).count();
        let colour = OUTCOME_COLOURS[position];
        match position {
            OK => area.draw(&Circle::new((x, 18), 3, colour.filled()))?,
            FAIL => area.draw(&Cross::new((x, 18), 4, colour.stroke_width(1)))?,
            _ => area.draw(&TriangleMarker::new((x, 18), 5, colour.filled()))?,
        }
        let caption = format!("{name} ({})", crate::describe::count(number));
        area.draw(&Text::new(caption, (x + 9, 12), text(13)))?;
        x += 110;
    }
    Ok(())
}

fn window_ns(facts: &Facts<'_>) -> u64 {
    (facts.end_ns / WINDOWS).max(1)
}

/// Returns one series per quantile: the latency of successful operations in milliseconds, at the
/// midpoint of each window.
fn series(facts: &Facts<'_>) -> [Vec<(f64, f64)>; QUANTILES.len()] {
    let window_ns = window_ns(facts);
    let mut windows: BTreeMap<u64, Histogram<u64>> = BTreeMap::new();
    for operation in &facts.operations {
        let Completion::Ok { time_ns, .. } = operation.completion() else { continue };
        let latency_us = time_ns.saturating_sub(operation.invoke_time_ns()) / 1_000;
        let window =
            windows.entry(operation.invoke_time_ns() / window_ns).or_insert_with(histogram);
        window.saturating_record(latency_us.max(1));
    }
    let middle = |number: u64| {
        seconds((number * window_ns).saturating_add(window_ns / 2)).min(seconds(facts.end_ns))
    };
    QUANTILES.map(|(quantile, _)| {
        let value = |window: &Histogram<u64>| window.value_at_quantile(quantile) as f64 / 1e3;
        windows.iter().map(|(number, window)| (middle(*number), value(window))).collect()
    })
}

fn quantiles(area: &Area<'_>, facts: &Facts<'_>, range: &Range<f64>) -> Result<(), Error> {
    let title = "Latency quantiles of successful operations";
    let panel = Panel { title, label: milliseconds_text, is_bottom: true };
    let mut chart = chart(area, facts, &panel, LogCoord::from(range.clone().log_scale()))?;
    let mut lines = Vec::new();
    // Between two points that are further apart, some window has no success.
    let longest_step_s = 1.5 * seconds(window_ns(facts));
    for ((points, (_, name)), colour) in series(facts).into_iter().zip(QUANTILES).zip(LINES) {
        // Mark each point, because a series with only one time window would otherwise be an
        // invisible line of zero length.
        chart.draw_series(points.iter().map(|&at| Circle::new(at, 2, colour.filled())))?;
        for stretch in points.chunk_by(|a, b| b.0 - a.0 < longest_step_s) {
            chart.draw_series(LineSeries::new(stretch.iter().copied(), colour.stroke_width(2)))?;
        }
        lines.push(Line { name: name.to_owned(), colour, dash: None, points: Vec::new() });
    }
    draw_lines(area, &mut chart, lines, 96)
}
