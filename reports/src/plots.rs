//! What the plots share: colours that follow the reader's light or dark preference, panels with a time axis over shaded faults,
//! lines with their names, and the wrapping of what plotters draws.
//!
//! Plotters writes colours as presentation attributes. A style sheet outranks those, so that one rule per colour of the
//! palette turns a light plot dark where the reader prefers that, standing alone or inside the page.

use plotters::coord::Shift;
use plotters::coord::ranged1d::ValueFormatter;
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

use crate::describe::shortened;
use crate::facts::Facts;
use crate::faults::Fault;
use crate::report::ReportError;

pub(crate) const WIDTH_PX: u32 = 1100;
/// Around a panel.
const MARGIN_PX: i32 = 8;
/// Width of the labels at the left of a panel.
const LABELS_PX: i32 = 64;
/// Height of the line above the axes, for the title and the names of lines.
const TITLE_PX: i32 = 24;
/// Lines of a panel that are named; more names have no room.
const NAMED_LIMIT: usize = 8;

const PAPER: RGBColor = RGBColor(255, 255, 255);
const INK: RGBColor = RGBColor(31, 35, 40);
const GRID: RGBColor = RGBColor(228, 231, 235);
/// The colours of outcomes in the order of [`crate::facts::OUTCOMES`].
pub(crate) const OUTCOME_COLOURS: [RGBColor; 3] =
    [RGBColor(47, 129, 214), RGBColor(201, 69, 138), RGBColor(201, 124, 8)];
/// Lines that are no outcome: quantiles and functions.
pub(crate) const LINES: [RGBColor; 6] = [
    RGBColor(38, 139, 106),
    RGBColor(94, 84, 199),
    RGBColor(186, 104, 34),
    RGBColor(176, 48, 82),
    RGBColor(33, 118, 174),
    RGBColor(110, 110, 30),
];
/// Shades of faults, by kind.
pub(crate) const SHADES: [RGBColor; 5] = [
    RGBColor(226, 88, 75),
    RGBColor(134, 112, 208),
    RGBColor(88, 98, 112),
    RGBColor(60, 150, 150),
    RGBColor(176, 140, 20),
];

/// Light and dark form of the colours whose light form would not be seen on dark paper.
const DARK: [(RGBColor, &str); 12] = [
    (PAPER, "#0f1318"),
    (INK, "#d7dde4"),
    (GRID, "#262d36"),
    (OUTCOME_COLOURS[0], "#5aa9f0"),
    (OUTCOME_COLOURS[1], "#ee84bd"),
    (OUTCOME_COLOURS[2], "#eba63c"),
    (LINES[0], "#4cc79c"),
    (LINES[1], "#a79ff5"),
    (LINES[2], "#e79a60"),
    (LINES[3], "#f07a9c"),
    (LINES[4], "#63b3e6"),
    (LINES[5], "#c9c95a"),
];

/// `#rrggbb`.
pub(crate) fn hex(colour: RGBColor) -> String {
    format!("#{:02X}{:02X}{:02X}", colour.0, colour.1, colour.2)
}

/// A coordinate, to a tenth of a pixel.
pub(crate) fn px(coordinate: f64) -> String {
    format!("{coordinate:.1}")
}

/// What is drawn on: a picture, or a part of it.
pub(crate) type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// Axes that can be drawn into, time in seconds and a scale of numbers.
pub(crate) type Chart<'a, Y> = ChartContext<'a, SVGBackend<'a>, Cartesian2d<RangedCoordf64, Y>>;

pub(crate) type Error = DrawingAreaErrorKind<std::io::Error>;

/// A picture that names itself and has a dark form.
pub(crate) fn picture(
    name: &'static str,
    height_px: u32,
    title: &str,
    description: &str,
    draw: impl Fn(&Area<'_>) -> Result<(), Error>,
) -> Result<String, ReportError> {
    let mut svg = String::new();
    let drawn = {
        let area = SVGBackend::with_string(&mut svg, (WIDTH_PX, height_px)).into_drawing_area();
        area.fill(&PAPER).and_then(|()| draw(&area)).and_then(|()| area.present())
    };
    drawn.map_err(|error| ReportError::Plot { plot: name, detail: error.to_string() })?;
    let class = format!("{name}-plot");
    let mut style = String::from("@media (prefers-color-scheme:dark){");
    for (light, dark) in DARK {
        let light = hex(light);
        style.push_str(&format!(
            ".{class} [fill=\"{light}\"]{{fill:{dark}}}.{class} [stroke=\"{light}\"]{{stroke:{dark}}}"
        ));
    }
    style.push('}');
    let head = format!("<svg class=\"{class}\" role=\"img\" aria-label=\"{title}: {description}\" ");
    let svg = svg.replacen("<svg ", &head, 1);
    let (opening, rest) = svg.split_at(svg.find('>').map_or(0, |position| position + 1));
    Ok(format!("{opening}<title>{title}</title><style>{style}</style>{rest}"))
}

/// A part of a picture with axes of its own.
pub(crate) struct Panel {
    pub title: &'static str,
    /// The text of a number at the axis on the left.
    pub label: fn(&f64) -> String,
    /// Whether it is the lowest of its picture: the time axis and the faults are named under it.
    pub is_lowest: bool,
}

/// The axes of a panel over the shades of the faults.
pub(crate) fn chart<'a, Y: Ranged<ValueType = f64> + ValueFormatter<f64>>(
    area: &Area<'a>,
    facts: &Facts<'_>,
    panel: &Panel,
    scale: Y,
) -> Result<Chart<'a, Y>, Error> {
    let mut chart = ChartBuilder::on(area)
        .margin(MARGIN_PX)
        .margin_top(MARGIN_PX + TITLE_PX)
        .x_label_area_size(if panel.is_lowest { 40 } else { 26 })
        .y_label_area_size(LABELS_PX)
        .build_cartesian_2d(seconds_range(facts), scale)?;
    let range = chart.y_range();
    chart.draw_series(facts.faults.iter().map(|fault| {
        let (from, to) = (seconds(fault.apply_ns), seconds(fault.end_ns(facts.end_ns)));
        Rectangle::new([(from, range.start), (to, range.end)], shade(facts, fault).mix(0.13).filled())
    }))?;
    let mut mesh = chart.configure_mesh();
    mesh.light_line_style(TRANSPARENT)
        .bold_line_style(GRID)
        .axis_style(INK)
        .label_style(text(12))
        .x_label_formatter(&|seconds| rounded(*seconds).to_string())
        .y_label_formatter(&panel.label)
        .x_labels(12)
        .y_labels(6);
    if panel.is_lowest {
        mesh.x_desc("seconds since the start").axis_desc_style(text(12));
    }
    mesh.draw()?;
    area.draw(&Text::new(panel.title, (MARGIN_PX + LABELS_PX, 9), text(14)))?;
    if panel.is_lowest {
        legend_of_faults(area, facts)?;
    }
    Ok(chart)
}

/// A square and a name per kind of fault, at the left under the axes.
fn legend_of_faults(area: &Area<'_>, facts: &Facts<'_>) -> Result<(), Error> {
    let (mut x, y) = (MARGIN_PX + LABELS_PX, area.dim_in_pixel().1 as i32 - 14);
    for (kind, colour) in facts.fault_kinds.iter().zip(SHADES) {
        area.draw(&Rectangle::new([(x, y - 5), (x + 16, y + 6)], colour.mix(0.35).filled()))?;
        let words = shortened(kind, 14);
        let width = 34 + 7 * words.chars().count() as i32;
        area.draw(&Text::new(words, (x + 22, y - 6), text(12)))?;
        x += width;
    }
    Ok(())
}

/// Numbers over time.
pub(crate) struct Line {
    pub name: String,
    pub colour: RGBColor,
    /// The lengths of a dash and of the gap after it, in pixels.
    pub dash: Option<(i32, i32)>,
    /// Time in seconds, and the number.
    pub points: Vec<(f64, f64)>,
}

/// Draws lines, and their names above them at the right, each `name_px` wide.
pub(crate) fn draw_lines<'a, Y: Ranged<ValueType = f64>>(
    area: &Area<'a>,
    chart: &mut Chart<'a, Y>,
    lines: Vec<Line>,
    name_px: i32,
) -> Result<(), Error> {
    let mut x = WIDTH_PX as i32 - name_px * lines.len().min(NAMED_LIMIT) as i32 - 10;
    for (position, line) in lines.into_iter().enumerate() {
        let style = line.colour.stroke_width(2);
        match line.dash {
            None => chart.draw_series(LineSeries::new(line.points, style))?,
            Some((dash, gap)) => chart.draw_series(DashedLineSeries::new(line.points, dash, gap, style))?,
        };
        if position < NAMED_LIMIT {
            let (dash, gap) = line.dash.unwrap_or((20, 0));
            for from in (x..x + 20).step_by((dash + gap) as usize) {
                area.draw(&PathElement::new([(from, 19), ((from + dash).min(x + 20), 19)], style))?;
            }
            area.draw(&Text::new(line.name, (x + 24, 12), text(13)))?;
            x += name_px;
        }
    }
    Ok(())
}

/// The range of the time axis, in seconds.
pub(crate) fn seconds_range(facts: &Facts<'_>) -> std::ops::Range<f64> {
    0.0..seconds(facts.end_ns).max(0.001)
}

pub(crate) fn seconds(time_ns: u64) -> f64 {
    time_ns as f64 / 1e9
}

/// Without what binary fractions leave behind the third digit.
pub(crate) fn rounded(number: f64) -> f64 {
    (number * 1_000.0).round() / 1_000.0
}

pub(crate) fn shade(facts: &Facts<'_>, fault: &Fault) -> RGBColor {
    SHADES[facts.kind_of(fault) % SHADES.len()]
}

/// Text of a plot. Plotters takes the height of a font's whole line for its size; SVG takes its em.
pub(crate) fn text(size_px: u32) -> TextStyle<'static> {
    ("sans-serif", f64::from(size_px) * 1.24).into_font().color(&INK)
}

/// A small number of evenly spaced steps: 1, 2 or 5 times a power of ten, so that about `wanted` fit into `length`.
pub(crate) fn step(length: f64, wanted: f64) -> f64 {
    let raw = (length / wanted).max(1e-9);
    let power = 10f64.powf(raw.log10().floor());
    let factor = [1.0, 2.0, 5.0].into_iter().find(|factor| factor * power >= raw).unwrap_or(10.0);
    factor * power
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_round_and_cover_the_length() {
        assert!((step(30.0, 10.0) - 5.0).abs() < 1e-9);
        assert!((step(0.004, 8.0) - 0.0005).abs() < 1e-9);
        assert!(step(0.0, 8.0) > 0.0);
    }
}
