//! A cycle of transactions as a picture: a column of boxes, and an arrow from each to the next one, with the reason beside it. The last arrow
//! leads back to the first box.
//!
//! It is as wide as a phone, and stands only in the page, whose colours and fonts it has. Texts are cut into lines here, since SVG does not do that.

use labrys_checker::verdict::IsolationAnomaly;
use maud::{Markup, html};

use crate::describe::{clean, display_name, plural, wrapped};
use crate::lamport::head;
use crate::plots::px;

const WIDTH_PX: f64 = 340.0;
const BOX_PX: f64 = 20.0;
/// How far to the right the arrows are, and the last one on its way back.
const ARROW_PX: f64 = 36.0;
const BACK_PX: f64 = 8.0;
const LINE_PX: f64 = 16.0;
const MARGIN_PX: f64 = 8.0;
/// The most characters of a line, and lines of a text.
const CHARACTERS: usize = 40;
const LINES: usize = 6;
/// The most transactions. A longer cycle is only described.
const TRANSACTIONS: usize = 12;

/// A transaction, and the reason why it comes before the next one.
struct Row {
    name: String,
    words: Vec<String>,
    reason: Vec<String>,
    /// Where the box begins and ends, and where the arrow ends.
    top: f64,
    bottom: f64,
    end: f64,
}

/// The picture, if there is a cycle that is not too long.
pub(crate) fn svg(anomaly: &IsolationAnomaly) -> Option<Markup> {
    let rows = rows(anomaly);
    let (first, last) = (rows.first()?, rows.last()?);
    if rows.len() > TRANSACTIONS {
        return None;
    }
    let (height, back) = (last.end + 2.0, first.top + LINE_PX);
    let label = format!("{} of {}", display_name(&anomaly.name), plural(rows.len() as u64, "transaction"));
    let way_back = format!("V{}H{}V{}H{}", px(last.end), px(BACK_PX), px(back), px(BOX_PX));
    Some(html! {
        svg.cycle viewBox=(format!("0 0 {WIDTH_PX} {height}")) width=(WIDTH_PX) height=(height) role="img" aria-label=(label) {
            @for (number, row) in (1..).zip(&rows) {
                rect x=(px(BOX_PX)) y=(px(row.top)) width=(px(WIDTH_PX - BOX_PX - 1.0)) height=(px(row.bottom - row.top)) rx="4" {}
                text.name x=(px(BOX_PX + MARGIN_PX)) y=(px(row.top + LINE_PX)) { (row.name) }
                (lines("what", &row.words, BOX_PX + MARGIN_PX, row.top + LINE_PX))
                @if number < rows.len() {
                    path d=(format!("M{} {}V{}", px(ARROW_PX), px(row.bottom), px(row.end))) {}
                    path.head d=(head((ARROW_PX, row.bottom), (ARROW_PX, row.end))) {}
                } @else {
                    path d=(format!("M{} {}{way_back}", px(ARROW_PX), px(row.bottom))) {}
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
        let words = wrapped(&clean(&transaction.description), CHARACTERS, LINES);
        // The arrow says the rest.
        let rest = format!(", so T{place} comes before T{}", place % number + 1);
        let why = dependency.reason.strip_suffix(rest.as_str()).unwrap_or(&dependency.reason);
        let reason = wrapped(&clean(&format!("{why} ({})", dependency.kind)), CHARACTERS, LINES);
        let top = rows.last().map_or(1.0, |row| row.end);
        let bottom = top + LINE_PX * (words.len() + 1) as f64 + MARGIN_PX;
        let end = bottom + LINE_PX * reason.len() as f64 + 2.0 * MARGIN_PX;
        let name = format!("T{place} = #{}", transaction.operation);
        rows.push(Row { name, words, reason, top, bottom, end });
    }
    rows
}

/// Lines of text below `top`.
fn lines(class: &str, lines: &[String], x: f64, top: f64) -> Markup {
    html! {
        @for (number, line) in (1_u32..).zip(lines) {
            text class=(class) x=(px(x)) y=(px(top + LINE_PX * f64::from(number))) { (line) }
        }
    }
}
