//! Draws a dependency cycle as a column of transactions, joined by arrows that are labelled with their reasons. The last arrow leads back
//! to the first transaction.
//!
//! The SVG fits a phone's screen and inherits the page's colours and fonts, so it cannot stand alone. Text is wrapped here because SVG does
//! not wrap.

use labrys_checker::verdict::IsolationAnomaly;
use maud::{Markup, html};

use crate::describe::{clean, display_name, plural, wrapped};
use crate::lamport::head;
use crate::plots::px;

const WIDTH_PX: f64 = 340.0;
const BOX_PX: f64 = 20.0;
/// X coordinates of the forward arrows and of the returning arrow.
const ARROW_PX: f64 = 36.0;
const BACK_PX: f64 = 8.0;
const LINE_PX: f64 = 16.0;
const MARGIN_PX: f64 = 8.0;
/// Maximum characters per line, and lines per label.
const MAX_LINE_CHARS: usize = 40;
const MAX_LINES: usize = 6;
/// Maximum length of a cycle that is drawn. Longer cycles are only described in text.
const MAX_TRANSACTIONS: usize = 12;

/// A transaction and its dependency on the next one.
struct Row {
    name: String,
    description: Vec<String>,
    reason: Vec<String>,
    /// Y coordinates of the box's top and bottom, and of the arrow's tip.
    top: f64,
    bottom: f64,
    end: f64,
}

/// Draws the anomaly's cycle. Returns `None` if it has none, or if it is too long.
pub(crate) fn svg(anomaly: &IsolationAnomaly) -> Option<Markup> {
    let rows = rows(anomaly);
    let (first, last) = (rows.first()?, rows.last()?);
    if rows.len() > MAX_TRANSACTIONS {
        return None;
    }
    let (height, back) = (last.end + 2.0, first.top + LINE_PX);
    let label = format!("{} of {}", display_name(&anomaly.name), plural(rows.len() as u64, "transaction"));
    let return_path = format!("V{}H{}V{}H{}", px(last.end), px(BACK_PX), px(back), px(BOX_PX));
    Some(html! {
        svg.cycle viewBox=(format!("0 0 {WIDTH_PX} {height}")) width=(WIDTH_PX) height=(height) role="img" aria-label=(label) {
            @for (number, row) in (1..).zip(&rows) {
                rect x=(px(BOX_PX)) y=(px(row.top)) width=(px(WIDTH_PX - BOX_PX - 1.0)) height=(px(row.bottom - row.top)) rx="4" {}
                text.name x=(px(BOX_PX + MARGIN_PX)) y=(px(row.top + LINE_PX)) { (row.name) }
                (lines("what", &row.description, BOX_PX + MARGIN_PX, row.top + LINE_PX))
                @if number < rows.len() {
                    path d=(format!("M{} {}V{}", px(ARROW_PX), px(row.bottom), px(row.end))) {}
                    path.head d=(head((ARROW_PX, row.bottom), (ARROW_PX, row.end))) {}
                } @else {
                    path d=(format!("M{} {}{return_path}", px(ARROW_PX), px(row.bottom))) {}
                    path.head d=(head((BACK_PX, back), (BOX_PX, back))) {}
                }
                (lines("reason", &row.reason, ARROW_PX + 2.0 * MARGIN_PX, row.bottom + MARGIN_PX / 2.0))
            }
        }
    })
}

fn rows(anomaly: &IsolationAnomaly) -> Vec<Row> {
    let number = anomaly.dependencies.len();
    let mut rows: Vec<Row> = Vec::new();
    for (place, (transaction, dependency)) in
        (1..).zip(anomaly.transactions.iter().zip(&anomaly.dependencies))
    {
        let description = wrapped(&clean(&transaction.description), MAX_LINE_CHARS, MAX_LINES);
        // The arrow already shows the order.
        let rest = format!(", so T{place} comes before T{}", place % number + 1);
        let why = dependency.reason.strip_suffix(rest.as_str()).unwrap_or(&dependency.reason);
        let reason = wrapped(&clean(&format!("{why} ({})", dependency.kind)), MAX_LINE_CHARS, MAX_LINES);
        let top = rows.last().map_or(1.0, |row| row.end);
        let bottom = top + LINE_PX * (description.len() + 1) as f64 + MARGIN_PX;
        let end = bottom + LINE_PX * reason.len() as f64 + 2.0 * MARGIN_PX;
        let name = format!("T{place} = #{}", transaction.operation);
        rows.push(Row { name, description, reason, top, bottom, end });
    }
    rows
}

/// Draws lines of text below `top`.
fn lines(class: &str, lines: &[String], x: f64, top: f64) -> Markup {
    html! {
        @for (number, line) in (1_u32..).zip(lines) {
            text class=(class) x=(px(x)) y=(px(top + LINE_PX * f64::from(number))) { (line) }
        }
    }
}
