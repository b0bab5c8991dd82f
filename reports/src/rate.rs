//! Plots throughput over time, by outcome and by function, with faults and the pauses of the
//! clients shaded. O(n).

use labrys_checker::observer::{Observation, observations};
use labrys_history::Operation;
use labrys_sort::SharedSort as _;
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

use crate::describe::{count, shortened};
use crate::facts::{Facts, OK, OUTCOMES, outcome_index};
use crate::plots::{
    Area, Error, GRID, LINES, Line, OUTCOME_COLOURS, Panel, chart, draw_lines, picture, rounded,
    seconds, seconds_range, step, text,
};

const PANEL_HEIGHT_PX: u32 = 230;
/// Maximum number of time windows.
const WINDOWS: f64 = 120.0;
/// Maximum number of functions that get a line. More would be indistinguishable.
const FUNCTIONS_LIMIT: usize = 6;

/// The dashes of the lines, in the order of [`OUTCOMES`].
pub(crate) const DASHES: [Option<(i32, i32)>; 3] = [None, Some((7, 3)), Some((2, 3))];

/// The run divided by this is about as wide as the label of a pause.
const SHORTEST_PAUSE_DIVISOR: u64 = 70;

pub(crate) fn svg(facts: &Facts<'_>) -> String {
    let description = "by outcome above, by function below, faults shaded";
    picture(
        "rate",
        2 * PANEL_HEIGHT_PX + 14,
        "Operations per second over time",
        description,
        |area| {
            let (above, below) = area.split_vertically(PANEL_HEIGHT_PX);
            let by_outcomes =
                Panel { title: "Completions per second, by outcome", label, is_bottom: false };
            let by_functions = Panel {
                title: "Successful operations per second, by function",
                label,
                is_bottom: true,
            };
            let rates = Rates::of(facts);
            draw(&above, facts, &by_outcomes, by_outcome(&rates))?;
            draw(&below, facts, &by_functions, by_function(facts, &rates))
        },
    )
}

pub(crate) fn label(rate: &f64) -> String {
    match rounded(*rate) {
        rate if rate.fract() == 0.0 => count(rate as u64),
        rate => rate.to_string(),
    }
}

fn draw(area: &Area<'_>, facts: &Facts<'_>, panel: &Panel, lines: Vec<Line>) -> Result<(), Error> {
    let highest =
        lines.iter().flat_map(|line| &line.points).map(|point| point.1).fold(1.0, f64::max) * 1.08;
    let mut chart = chart(area, facts, panel, RangedCoordf64::from(0.0..highest))?;
    for (from_s, to_s) in pauses(facts) {
        let band = Rectangle::new([(from_s, 0.0), (to_s, highest)], GRID.mix(0.7).filled());
        chart.draw_series([band])?;
        let (x, y) = chart.backend_coord(&(from_s, highest));
        let style = text(12).transform(FontTransform::Rotate90);
        area.draw(&Text::new("clients stopped", (x + 13, y + 6), style))?;
    }
    draw_lines(area, &mut chart, lines, 130)
}

/// Returns the periods in which the harness had stopped the clients, in seconds: while it waited
/// for a recovery, and at the end. Those too short to see are left out.
fn pauses(facts: &Facts<'_>) -> Vec<(f64, f64)> {
    let is_border = |seen: &Observation| {
        matches!(seen, Observation::AllReady | Observation::Recovery { .. } | Observation::RunEnded)
    };
    let mut found = Vec::new();
    for (event, _) in observations(facts.inputs.history).filter(|(_, seen)| is_border(seen)) {
        let (before, after) = facts
            .operations
            .split_at(facts.operations.partition_point(|it| it.invoke_index() < event.index));
        let ends_ns = before.iter().map(|it| it.completion().time_ns().unwrap_or(0));
        let Some(from_ns) = ends_ns.max() else { continue };
        let to_ns = after.first().map_or(facts.end_ns, Operation::invoke_time_ns);
        if to_ns.saturating_sub(from_ns) > facts.end_ns / SHORTEST_PAUSE_DIVISOR {
            found.push((seconds(from_ns), seconds(to_ns)));
        }
    }
    found.dedup();
    found
}

/// Returns the length of a time window in seconds: a round number, large enough that most windows
/// contain several operations.
fn window(facts: &Facts<'_>) -> f64 {
    let duration = seconds_range(facts).end;
    let busy_windows = (facts.operations.len() as f64 / 10.0).clamp(10.0, WINDOWS);
    step(duration, busy_windows)
}

/// The completed operations, by time window. Each line of the plot counts some of them.
struct Rates<'f> {
    window_s: f64,
    duration_s: f64,
    windows: usize,
    operations: &'f [Operation<'f>],
    /// For each operation, the window in which it completed, unless it is in flight at the end.
    window_of: Vec<Option<u32>>,
}

impl<'f> Rates<'f> {
    fn of(facts: &'f Facts<'_>) -> Rates<'f> {
        let window_s = window(facts);
        let duration_s = seconds_range(facts).end;
        let windows = (duration_s / window_s).round().max(1.0) as usize;
        let window_of = facts.operations.iter().map(|operation| {
            let end_s = seconds(operation.completion().time_ns()?);
            Some(((end_s / window_s) as usize).min(windows - 1) as u32)
        });
        let operations = &facts.operations;
        Rates { window_s, duration_s, windows, operations, window_of: window_of.collect() }
    }

    fn completed(&self) -> impl Iterator<Item = (&Operation<'f>, usize)> {
        let all = self.operations.iter().zip(&self.window_of);
        all.filter_map(|(operation, window)| Some((operation, (*window)? as usize)))
    }

    /// Returns the completions per second of the `wanted` operations in every window, including
    /// empty windows.
    fn points(&self, wanted: impl Fn(&Operation) -> bool) -> Vec<(f64, f64)> {
        let mut numbers = vec![0_u64; self.windows];
        for (_, window) in self.completed().filter(|(operation, _)| wanted(operation)) {
            numbers[window] += 1;
        }
        // The last window is stretched or shortened to end with the run.
        let point = |number: usize| {
            let from = number as f64 * self.window_s;
            let to =
                if number + 1 == self.windows { self.duration_s } else { from + self.window_s };
            ((from + to) / 2.0, numbers[number] as f64 / (to - from))
        };
        (0..self.windows).map(point).collect()
    }
}

fn by_outcome(rates: &Rates<'_>) -> Vec<Line> {
    let mut totals = [0_u64; OUTCOMES.len()];
    for (operation, _) in rates.completed() {
        totals[outcome_index(operation)] += 1;
    }
    let line = |position: usize| Line {
        name: format!("{} ({})", OUTCOMES[position], count(totals[position])),
        colour: OUTCOME_COLOURS[position],
        dash: DASHES[position],
        points: rates.points(|operation| outcome_index(operation) == position),
    };
    (0..OUTCOMES.len()).map(line).collect()
}

fn by_function(facts: &Facts<'_>, rates: &Rates<'_>) -> Vec<Line> {
    let mut functions: Vec<_> = facts.functions.iter().collect();
    functions.shared_sort_by_key(|(_, function)| std::cmp::Reverse(function.outcomes[0]));
    let line =
        |(position, (name, function)): (usize, (&String, &crate::facts::FunctionFacts))| Line {
            name: format!("{} ({})", shortened(name, 16), count(function.outcomes[0])),
            colour: LINES[position % LINES.len()],
            dash: None,
            points: rates
                .points(|operation| *operation.f() == **name && outcome_index(operation) == OK),
        };
    functions.into_iter().take(FUNCTIONS_LIMIT).enumerate().map(line).collect()
}
