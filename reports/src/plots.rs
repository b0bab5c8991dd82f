//! Shared plotting code: the palette, panels with a time axis and shaded faults, labelled lines,
//! and the SVG wrapper.
//!
//! Plotters writes colours as presentation attributes, and CSS takes precedence over these. Each
//! plot therefore gets its dark theme from embedded CSS rules that replace the palette's colours.
//! This works both in a standalone SVG and inside the page.

use plotters::coord::Shift;
use plotters::coord::ranged1d::ValueFormatter;
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

use crate::describe::{count, shortened};
use crate::facts::Facts;
use crate::faults::Fault;

pub(crate) const WIDTH_PX: u32 = 1100;
/// Margin around a panel.
const MARGIN_PX: i32 = 8;
/// Width of the y-axis labels.
const LABELS_PX: i32 = 64;
/// Height of the row that holds the title and the legend.
const TITLE_PX: i32 = 24;
/// Maximum number of series that a legend names.
const LEGEND_LIMIT: usize = 8;
/// Maximum number of faults that are shaded. More would be about two pixels wide each, and tint the
/// whole plot.
const SHADES_LIMIT: usize = 500;

const BACKGROUND: RGBColor = RGBColor(255, 255, 255);
pub(crate) const FOREGROUND: RGBColor = RGBColor(31, 35, 40);
pub(crate) const GRID: RGBColor = RGBColor(228, 231, 235);
/// The colours of outcomes in the order of [`crate::facts::OUTCOMES`].
pub(crate) const OUTCOME_COLOURS: [RGBColor; 3] =
    [RGBColor(47, 129, 214), RGBColor(201, 69, 138), RGBColor(201, 124, 8)];
/// Colours of quantiles, functions and nodes.
pub(crate) const LINES: [RGBColor; 6] = [
    RGBColor(38, 139, 106),
    RGBColor(94, 84, 199),
    RGBColor(186, 104, 34),
    RGBColor(176, 48, 82),
    RGBColor(33, 118, 174),
    RGBColor(110, 110, 30),
];
/// The colours of faults, one for each built-in fault kind. `assets/report.css` has the same hues.
pub(crate) const SHADES: [RGBColor; 11] = [
    RGBColor(226, 88, 75),
    RGBColor(134, 112, 208),
    RGBColor(88, 98, 112),
    RGBColor(60, 150, 150),
    RGBColor(176, 140, 20),
    RGBColor(40, 110, 210),
    RGBColor(70, 150, 50),
    RGBColor(205, 70, 170),
    RGBColor(235, 125, 20),
    RGBColor(125, 80, 50),
    RGBColor(40, 40, 130),
];

/// Dark-theme replacements for the colours that would be hard to see on a dark background.
const DARK: [(RGBColor, &str); 12] = [
    (BACKGROUND, "#0f1318"),
    (FOREGROUND, "#d7dde4"),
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

/// Formats a colour as `#rrggbb`.
pub(crate) fn hex(colour: RGBColor) -> String {
    format!("#{:02X}{:02X}{:02X}", colour.0, colour.1, colour.2)
}

/// Formats a coordinate to a tenth of a pixel.
pub(crate) fn px(coordinate: f64) -> String {
    format!("{coordinate:.1}")
}

/// A drawing surface: a whole plot or one panel.
pub(crate) type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// A chart whose x-axis is time in seconds.
pub(crate) type Chart<'a, Y> = ChartContext<'a, SVGBackend<'a>, Cartesian2d<RangedCoordf64, Y>>;

pub(crate) type Error = DrawingAreaErrorKind<std::io::Error>;

/// Runs `draw` and returns the SVG, with an accessible title and a dark theme.
pub(crate) fn picture(
    name: &str,
    height_px: u32,
    title: &str,
    description: &str,
    draw: impl Fn(&Area<'_>) -> Result<(), Error>,
) -> String {
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, (WIDTH_PX, height_px)).into_drawing_area();
        let drawn = area.fill(&BACKGROUND).and_then(|()| draw(&area)).and_then(|()| area.present());
        drawn.expect("drawing into a string needs no file and no font");
    }
    let class = format!("{name}-plot");
    let mut style = String::from("@media (prefers-color-scheme:dark){");
    for (light, dark) in DARK {
        let light = hex(light);
        style.push_str(&format!(
            ".{class} [fill=\"{light}\"]{{fill:{dark}}}.{class} \
             [stroke=\"{light}\"]{{stroke:{dark}}}"
        ));
    }
    style.push('}');
    let head =
        format!("<svg class=\"{class}\" role=\"img\" aria-label=\"{title}: {description}\" ");
    let svg = svg.replacen("<svg ", &head, 1);
    let (opening, rest) = svg.split_at(svg.find('>').map_or(0, |position| position + 1));
    format!("{opening}<title>{title}</title><style>{style}</style>{rest}")
}

/// A part of a plot with its own axes.
pub(crate) struct Panel {
    pub title: &'static str,
    /// Formats a y-axis tick.
    pub label: fn(&f64) -> String,
    /// Whether this is the bottom panel, which carries the fault legend.
    pub is_bottom: bool,
}

/// Draws a panel's fault shading and axes, and returns the chart.
pub(crate) fn chart<'a, Y: Ranged<ValueType = f64> + ValueFormatter<f64>>(
    area: &Area<'a>,
    facts: &Facts<'_>,
    panel: &Panel,
    scale: Y,
) -> Result<Chart<'a, Y>, Error> {
    let mut chart = ChartBuilder::on(area)
        .margin(MARGIN_PX)
        .margin_top(MARGIN_PX + TITLE_PX)
        .x_label_area_size(if panel.is_bottom { 40 } else { 26 })
        .y_label_area_size(LABELS_PX)
        .build_cartesian_2d(seconds_range(facts), scale)?;
    let range = chart.y_range();
    let shaded = if facts.faults.len() > SHADES_LIMIT { &[] } else { &facts.faults[..] };
    chart.draw_series(shaded.iter().map(|fault| {
        let from = seconds(fault.began_ns);
        let to = seconds(fault.end_ns(facts.end_ns));
        Rectangle::new(
            [(from, range.start), (to, range.end)],
            shade(facts, fault).mix(0.13).filled(),
        )
    }))?;
    mesh(&mut chart, panel.label)?;
    area.draw(&Text::new(panel.title, (MARGIN_PX + LABELS_PX, 9), text(14)))?;
    if panel.is_bottom {
        fault_legend(area, facts)?;
    }
    Ok(chart)
}

/// Draws the grid and the axes. `label` formats a tick of the y-axis.
pub(crate) fn mesh<Y: Ranged<ValueType = f64> + ValueFormatter<f64>>(
    chart: &mut Chart<'_, Y>,
    label: fn(&f64) -> String,
) -> Result<(), Error> {
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .bold_line_style(GRID)
        .axis_style(FOREGROUND)
        .label_style(text(12))
        .x_label_formatter(&|seconds| format!("{} s", rounded(*seconds)))
        .y_label_formatter(&label)
        .x_labels(12)
        .y_labels(6)
        .draw()
}

/// Draws the legend of fault kinds below the axes.
fn fault_legend(area: &Area<'_>, facts: &Facts<'_>) -> Result<(), Error> {
    let mut x = MARGIN_PX + LABELS_PX;
    let y = area.dim_in_pixel().1 as i32 - 14;
    if facts.faults.len() > SHADES_LIMIT {
        let note = format!("The {} faults are too many to shade.", count(facts.faults.len()));
        return area.draw(&Text::new(note, (x, y - 6), text(12)));
    }
    for kind in facts.fault_kinds.iter().take(2 * SHADES.len()) {
        let colour = SHADES[facts.colour_of(kind)];
        area.draw(&Rectangle::new([(x, y - 5), (x + 16, y + 6)], colour.mix(0.35).filled()))?;
        let caption = shortened(kind, 14);
        let width = 30 + 7 * caption.chars().count() as i32;
        area.draw(&Text::new(caption, (x + 22, y - 6), text(12)))?;
        x += width;
    }
    Ok(())
}

/// A time series.
pub(crate) struct Line {
    pub name: String,
    pub colour: RGBColor,
    /// Dash and gap lengths in pixels; `None` for a solid line.
    pub dash: Option<(i32, i32)>,
    /// (time in seconds, value).
    pub points: Vec<(f64, f64)>,
}

/// Draws lines and their legend, in which each entry is `name_px` wide.
pub(crate) fn draw_lines<'a, Y: Ranged<ValueType = f64>>(
    area: &Area<'a>,
    chart: &mut Chart<'a, Y>,
    lines: Vec<Line>,
    name_px: i32,
) -> Result<(), Error> {
    let mut x = WIDTH_PX as i32 - name_px * lines.len().min(LEGEND_LIMIT) as i32 - 10;
    for (position, line) in lines.into_iter().enumerate() {
        let style = line.colour.stroke_width(2);
        match line.dash {
            None => chart.draw_series(LineSeries::new(line.points, style))?,
            Some((dash, gap)) => {
                chart.draw_series(DashedLineSeries::new(line.points, dash, gap, style))?
            }
        };
        if position < LEGEND_LIMIT {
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

/// Returns the range of the time axis in seconds.
pub(crate) fn seconds_range(facts: &Facts<'_>) -> std::ops::Range<f64> {
    0.0..seconds(facts.end_ns).max(0.001)
}

pub(crate) fn seconds(time_ns: u64) -> f64 {
    time_ns as f64 / 1e9
}

/// Rounds to three decimals, which hides floating-point noise.
pub(crate) fn rounded(number: f64) -> f64 {
    (number * 1_000.0).round() / 1_000.0
}

pub(crate) fn shade(facts: &Facts<'_>, fault: &Fault) -> RGBColor {
    SHADES[facts.colour_of(fault.kind())]
}

/// Returns a text style. `size_px` is the SVG font size. It is scaled up because plotters
/// interprets a size as the height of a line, which is larger.
pub(crate) fn text(size_px: u32) -> TextStyle<'static> {
    ("sans-serif", f64::from(size_px) * 1.24).into_font().color(&FOREGROUND)
}

/// Returns a tick spacing of 1, 2 or 5 times a power of ten, such that about `wanted` ticks fit
/// into `length`.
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
