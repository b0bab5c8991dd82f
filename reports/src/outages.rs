//! Shows how long a system was out: the longest outage of a run in a sentence, and the outages
//! under each kind of fault as a table and as a plot.

use labrys_checker::availability::SHORTEST_OUTAGE_MS;
use labrys_checker::coverage::{Coverage, OutageRow, OutageTable};
use maud::{Html, html};
use plotters::prelude::*;

use crate::describe::{count, display_name, plural, shortened};
use crate::page::sections::head;
use crate::plots::{Area, Error, FOREGROUND, GRID, OUTCOME_COLOURS, picture, rounded, text};

/// Maximum number of rows on a terminal. The others have shorter outages.
const ROWS_ON_A_SCREEN: usize = 6;
/// Maximum number of rows on a page. Only users' own faults can make more kinds.
const ROWS_LIMIT: usize = 100;
/// Maximum number of dots in a row of the plot. More would cover each other.
const DOTS_LIMIT: usize = 200;

const ROW_PX: u32 = 22;
const TOP_PX: u32 = 36;
const AXIS_PX: u32 = 30;
/// Width of the names of the rows.
const NAMES_PX: u32 = 210;

const SERVED: RGBColor = OUTCOME_COLOURS[0];
const NEVER_SERVED: RGBColor = OUTCOME_COLOURS[1];

const COLUMNS: [&str; 5] = ["fault", "count", "median", "worst", "never served"];

fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1e3)
}

/// Describes the longest outage of a run that had clients.
pub(crate) fn longest(coverage: &Coverage) -> Option<String> {
    if coverage.functions.is_empty() {
        return None;
    }
    let Some(outage) = &coverage.longest_outage else {
        return Some(format!("none of {} or more", seconds(SHORTEST_OUTAGE_MS)));
    };
    let after = outage.after.as_ref().map(|fault| format!(", after {}", shortened(fault, 80)));
    // A row begins with its fault, and so can be a little shorter than the outage.
    let is_its_row =
        |row: &&OutageRow| row.worst_ms.abs_diff(outage.duration_ms) < SHORTEST_OUTAGE_MS;
    let kind = coverage.outages.0.iter().find(is_its_row).map(|row| {
        let is_endless = row.never_served == row.times_ms.len() as u64;
        let end = if is_endless { ", never served while it lasted" } else { "" };
        format!(" ({}{end})", display_name(&row.fault))
    });
    Some(format!(
        "{} at most, from {} on{}{}",
        seconds(outage.duration_ms),
        seconds(outage.from_ms),
        after.unwrap_or_default(),
        kind.filter(|_| outage.after.is_some()).unwrap_or_default()
    ))
}

fn cells(row: &OutageRow) -> [String; 5] {
    [
        shortened(&display_name(&row.fault), 28),
        count(row.times_ms.len()),
        seconds(row.median_ms),
        seconds(row.worst_ms),
        count(row.never_served),
    ]
}

/// Returns the rows with the longest outages for a terminal, or nothing if there was no outage.
/// `title` is the heading of the first column.
#[must_use]
pub fn text_table(title: &str, table: &OutageTable) -> String {
    let rows = table.0.iter().filter(|row| row.worst_ms >= SHORTEST_OUTAGE_MS);
    let mut lines: Vec<[String; 5]> = rows.take(ROWS_ON_A_SCREEN).map(cells).collect();
    if lines.is_empty() {
        return String::new();
    }
    let others = table.0.len() - lines.len();
    lines.insert(0, COLUMNS.map(str::to_owned));
    lines[0][0] = shortened(title, 60);
    let width = lines.iter().map(|cells| cells[0].chars().count()).max().unwrap_or(0);
    let mut text = String::new();
    for [fault, number, median, worst, never] in lines {
        text += &format!("  {fault:width$}  {number:>5}  {median:>7}  {worst:>7}  {never:>12}\n");
    }
    if others > 0 {
        text += &format!("  and {} with shorter ones, in the index\n", plural(others, "kind"));
    }
    text
}

/// Renders the table below its plot, which must come from [`svg`].
pub(crate) fn figure(table: &OutageTable, svg: &str) -> Html {
    html! {
        figure { (Html::from_already_escaped(svg.to_owned())) }
        div.scroll { table {
            caption {
                "Time until clients of the healthy nodes could write again, for the faults that \
                 came alone. Never served: the outage lasted until its fault ended"
            }
            (head(&COLUMNS))
            tbody {
                @for row in table.0.iter().take(ROWS_LIMIT) {
                    @let [fault, number, median, worst, never] = cells(row);
                    tr {
                        th scope="row" { (fault) }
                        @for cell in [number, median, worst] { td.number { (cell) } }
                        td.number.missed[row.never_served > 0] { (never) }
                    }
                }
            }
        } }
    }
}

/// Plots a bar for the median of each kind of fault, and a dot for each fault. Returns `None` for
/// an empty table.
pub(crate) fn svg(table: &OutageTable) -> Option<String> {
    let rows = &table.0[..table.0.len().min(ROWS_LIMIT)];
    let height_px = TOP_PX + ROW_PX * rows.len() as u32 + AXIS_PX;
    let title = "Time until clients were served again";
    let description = "one row for each kind of fault, a bar for its median, a dot for each fault";
    let draw = |area: &Area<'_>| draw(area, title, rows);
    (!rows.is_empty()).then(|| picture("outages", height_px, title, description, draw))
}

fn draw(area: &Area<'_>, title: &str, rows: &[OutageRow]) -> Result<(), Error> {
    let in_seconds = |ms: u64| ms as f64 / 1e3;
    let longest_s = rows.iter().map(|row| in_seconds(row.worst_ms)).fold(0.1, f64::max);
    let mut chart = ChartBuilder::on(area)
        .margin_top(TOP_PX)
        .margin_left(NAMES_PX)
        .margin_right(30)
        .x_label_area_size(AXIS_PX)
        .build_cartesian_2d(0.0..longest_s * 1.05, 0.0..rows.len() as f64)?;
    chart
        .configure_mesh()
        .disable_y_mesh()
        .light_line_style(TRANSPARENT)
        .bold_line_style(GRID)
        .axis_style(FOREGROUND)
        .label_style(text(12))
        .x_label_formatter(&|seconds| format!("{} s", rounded(*seconds)))
        .draw()?;
    area.draw(&Text::new(title, (NAMES_PX as i32, 9), text(14)))?;
    for (x, colour, caption) in [
        (640, SERVED, "served during the fault"),
        (850, NEVER_SERVED, "at least once, only after it"),
    ] {
        area.draw(&Circle::new((x, 17), 4, colour.filled()))?;
        area.draw(&Text::new(caption, (x + 10, 10), text(13)))?;
    }
    for (position, row) in rows.iter().enumerate() {
        let y = (rows.len() - position) as f64 - 0.5;
        let colour = if row.never_served > 0 { NEVER_SERVED } else { SERVED };
        let bar = [(0.0, y - 0.35), (in_seconds(row.median_ms), y + 0.35)];
        chart.draw_series([Rectangle::new(bar, colour.mix(0.3).filled())])?;
        // From the end, so that the worst time is among them.
        let times_ms = row.times_ms.iter().rev().step_by(row.times_ms.len() / DOTS_LIMIT + 1);
        chart.draw_series(
            times_ms.map(|ms| Circle::new((in_seconds(*ms), y), 3, colour.filled())),
        )?;
        let [name, ..] = cells(row);
        area.draw(&Text::new(name, (8, chart.backend_coord(&(0.0, y)).1 - 6), text(13)))?;
    }
    Ok(())
}
