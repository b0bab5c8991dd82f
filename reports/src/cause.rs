//! [`Cause`]: which faults a failure needs, when it became inevitable, and what the nodes did then.
//!
//! The evidence is *continuations*: runs that replay the failing one up to some time, and go on with another seed. All times are those of
//! the history of that failing run.

use std::fmt::Write as _;

use maud::{Markup, PreEscaped, html};
use plotters::prelude::*;
use serde::{Deserialize, Serialize};

use crate::describe::{display_name, plural, shortened};
use crate::page::encoded_path;
use crate::page::sections::head;
use crate::plots::{LINES, SHADES, mesh, picture, seconds, text as text_style};
use crate::report::ReportError;

/// Number of steps of each kind that the terminal shows.
const STEPS_ON_TERMINAL: usize = 4;
/// Number of steps of each kind that the page shows.
const STEPS_ON_PAGE: usize = 16;
/// Least number of failures with a fault, from which their absence without it is not taken for chance. If the fault makes no
/// difference, five failures all fall on its side at most once in 32 times.
const LEAST_FAILURES: u64 = 5;
const PLOT_HEIGHT_PX: u32 = 240;

/// The cause of a failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// The failure, as a sentence.
    pub failure: String,
    /// When it showed, or else the end of the run.
    pub shown_ns: u64,
    /// The faults that began before that, in order.
    pub faults: Vec<Suspect>,
    /// By time: how often it fails if all faults end then.
    pub curve: Vec<(u64, Rate)>,
    /// Whether the failure is still unlikely when it becomes possible. The moment is then where it becomes certain.
    #[serde(default)]
    pub is_gradual: bool,
    /// What the nodes did around the [moment](Cause::moment), in order.
    pub steps: Vec<Step>,
    /// The report of the run that the times refer to, relative to this report. `None` if it is this one.
    pub report: Option<String>,
}

/// How often continuations have failed in the same way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the field names are self-explanatory")]
pub struct Rate {
    pub failed: u64,
    pub runs: u64,
}

impl Rate {
    /// Returns whether at least half have failed.
    #[must_use]
    pub fn is_likely(self) -> bool {
        self.failed >= self.runs.div_ceil(2).max(1)
    }

    fn percent(self) -> f64 {
        100.0 * self.failed as f64 / self.runs.max(1) as f64
    }
}

impl std::fmt::Display for Rate {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} of {}", self.failed, self.runs)
    }
}

/// A fault, and the continuations from just before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspect {
    /// The fault, as a phrase.
    pub what: String,
    /// When it began.
    pub from_ns: u64,
    /// When it ended.
    pub to_ns: u64,
    /// The continuations with it.
    pub with: Rate,
    /// The continuations without it.
    pub without: Rate,
}

impl Suspect {
    /// Returns whether the failure needs it, or `None` if the continuations do not tell.
    #[must_use]
    pub fn is_needed(&self) -> Option<bool> {
        match (self.with.failed, self.without) {
            (_, Rate { failed: 1.., .. }) => Some(false),
            (LEAST_FAILURES.., Rate { runs, .. }) if runs >= self.with.runs => Some(true),
            _ => None,
        }
    }

    fn finding(&self) -> &'static str {
        match self.is_needed() {
            Some(true) => "needed",
            Some(false) => "not needed",
            None if self.without.runs == 0 => "not tested",
            None => "undecided",
        }
    }

    fn evidence(&self) -> String {
        match (self.with, self.without) {
            (Rate { runs: 0, .. }, Rate { runs: 0, .. }) => "no time was left".to_owned(),
            (Rate { runs: 0, .. }, without) => format!("without it, {without} runs fail"),
            (with, without) => format!("with it, {with} runs fail; without it, {without}"),
        }
    }
}

/// Something that a node did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// When it did so.
    pub time_ns: u64,
    /// The node's name.
    pub node: String,
    /// What the step concerns.
    pub kind: StepKind,
    /// A phrase such as `fsync data/log`, or the line that was logged.
    pub what: String,
}

/// What a [`Step`] concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepKind {
    /// A line of a log.
    Log,
    /// A change of a file.
    Disk,
    /// One that has failed, fully or in part.
    Error,
    /// A message.
    Network,
}

impl StepKind {
    const ALL: [StepKind; 4] = [StepKind::Log, StepKind::Disk, StepKind::Error, StepKind::Network];

    fn word(self) -> &'static str {
        match self {
            StepKind::Log => "log",
            StepKind::Disk | StepKind::Error => "disk",
            StepKind::Network => "net",
        }
    }
}

/// A line of what happened around the moment.
struct Row {
    time_ns: u64,
    who: String,
    what: String,
    is_marker: bool,
}

fn time(time_ns: u64) -> String {
    format!("{:.3} s", seconds(time_ns))
}

impl Cause {
    /// Returns the neighbouring points of the curve between which the failure has become possible, or if it [is gradual](Cause::is_gradual),
    /// certain.
    #[must_use]
    pub fn moment(&self) -> Option<[(u64, Rate); 2]> {
        let (before, after) = self.curve.split_at(self.points_before_the_moment());
        Some([*before.last()?, *after.first()?])
    }

    /// Returns how many points of the curve precede the moment.
    #[must_use]
    pub fn points_before_the_moment(&self) -> usize {
        if self.is_gradual {
            self.curve.iter().rposition(|(_, rate)| rate.failed < rate.runs).map_or(0, |last| last + 1)
        } else {
            self.curve.iter().take_while(|(_, rate)| rate.failed == 0).count()
        }
    }

    /// Keeps of each kind of step the `count` that are closest to the moment.
    fn closest_steps(&self, count: usize) -> Vec<Step> {
        let Some([_, (moment_ns, _)]) = self.moment() else { return Vec::new() };
        let mut kept = Vec::new();
        for kind in StepKind::ALL {
            let mut of_kind: Vec<usize> =
                (0..self.steps.len()).filter(|at| self.steps[*at].kind == kind).collect();
            of_kind.sort_by_key(|at| self.steps[*at].time_ns.abs_diff(moment_ns));
            kept.extend(of_kind.into_iter().take(count));
        }
        kept.sort_unstable();
        kept.into_iter().map(|at| self.steps[at].clone()).collect()
    }

    /// Drops the steps that no report shows.
    pub fn trim(&mut self) {
        self.steps = self.closest_steps(STEPS_ON_PAGE);
    }

    /// Returns the closest steps, the starts and ends of faults among them and of needed faults, and the moment.
    fn rows(&self, count: usize) -> Vec<Row> {
        let row = |step: Step| {
            let who = format!("{} {}", display_name(&step.node), step.kind.word());
            Row { time_ns: step.time_ns, who, what: step.what, is_marker: false }
        };
        let mut rows: Vec<Row> = self.closest_steps(count).into_iter().map(row).collect();
        let times = || {
            rows.iter().map(|row| row.time_ns).chain(self.moment().into_iter().flatten().map(|point| point.0))
        };
        let shown = times().min().unwrap_or(u64::MAX)..=times().max().unwrap_or(0);
        for fault in &self.faults {
            let ends = [(fault.from_ns, "begins"), (fault.to_ns, "ends")];
            let is_shown = |time_ns: &u64| {
                shown.contains(time_ns) || (fault.is_needed() == Some(true) && *time_ns <= self.shown_ns)
            };
            rows.extend(ends.into_iter().filter(|(time_ns, _)| is_shown(time_ns)).map(|(time_ns, word)| {
                Row {
                    time_ns,
                    who: "fault".to_owned(),
                    what: format!("{word}: {}", fault.what),
                    is_marker: true,
                }
            }));
        }
        rows.extend(self.moment().map(|[_, (time_ns, _)]| Row {
            time_ns,
            who: "moment".to_owned(),
            what: "from here on, runs fail even if all faults end".to_owned(),
            is_marker: true,
        }));
        rows.sort_by_key(|row| row.time_ns);
        rows
    }

    fn describe_moment(&self) -> String {
        match (self.moment(), self.curve.first()) {
            (Some([(from_ns, before), (to_ns, after)]), _) => format!(
                "It became {} between {} and {}: if all faults end at the first time, {before} runs still fail, and at the second, {after}. It showed at {}.",
                if after.failed == after.runs { "inevitable" } else { "likely" },
                time(from_ns),
                time(to_ns),
                time(self.shown_ns),
            ),
            (None, Some((0, rate))) if rate.is_likely() => {
                format!("It needs no fault, and has no decisive moment: without any fault, {rate} runs fail.")
            }
            (None, _) => {
                "The moment at which it became inevitable was not found. A larger --budget may help."
                    .to_owned()
            }
        }
    }

    /// Formats it for the terminal.
    #[must_use]
    pub fn text(&self) -> String {
        let mut out = String::new();
        if !self.faults.is_empty() {
            out.push_str("Faults\n");
        }
        for fault in &self.faults {
            let (finding, what) = (fault.finding(), shortened(&fault.what, 100));
            let _ = writeln!(out, "  {finding:<10}  {}  {what} ({})", time(fault.from_ns), fault.evidence());
        }
        let _ = writeln!(out, "Moment\n  {}", self.describe_moment());
        if self.moment().is_some() {
            out.push_str("  The closest few steps of each kind; the report has more:\n");
        }
        for Row { time_ns, who, what, .. } in self.rows(STEPS_ON_TERMINAL) {
            let _ = writeln!(out, "  {:>11.6} s  {who:<8} {}", seconds(time_ns), shortened(&what, 120));
        }
        out
    }

    /// Plots how often the failure still occurs, over the time at which all faults end.
    pub(crate) fn svg(&self) -> Result<String, ReportError> {
        let title = "Runs that still fail if all faults end at this time";
        let last_ns = self.curve.iter().map(|point| point.0).fold(self.shown_ns, u64::max);
        let end_s = seconds(last_ns).max(0.001) * 1.02;
        picture("cause", PLOT_HEIGHT_PX, title, "in percent, faults shaded", |area| {
            let mut chart = ChartBuilder::on(area)
                .margin(8)
                .margin_top(32)
                .x_label_area_size(26)
                .y_label_area_size(64)
                .build_cartesian_2d(0.0..end_s, -5.0..105.0)?;
            chart.draw_series(self.faults.iter().map(|fault| {
                let corners = [(seconds(fault.from_ns), -5.0), (seconds(fault.to_ns).min(end_s), 105.0)];
                let colour = if fault.is_needed() == Some(true) { SHADES[0] } else { SHADES[2] };
                Rectangle::new(corners, colour.mix(0.13).filled())
            }))?;
            mesh(&mut chart, |percent| format!("{percent:.0} %"))?;
            let points = || self.curve.iter().map(|(time_ns, rate)| (seconds(*time_ns), rate.percent()));
            chart.draw_series(LineSeries::new(points(), LINES[3].stroke_width(2)))?;
            chart.draw_series(points().map(|point| Circle::new(point, 4, LINES[3].filled())))?;
            area.draw(&Text::new(title, (72, 9), text_style(14)))
        })
    }

    /// Renders the section of the page. `svg` comes from [`Cause::svg`].
    pub(crate) fn section(&self, svg: &str) -> Markup {
        let runs = self
            .curve
            .iter()
            .map(|point| point.1)
            .chain(self.faults.iter().flat_map(|it| [it.with, it.without]));
        html! { section.plot #cause {
            h2 { "Cause" }
            p { (shortened(&self.failure, 400)) }
            p.soft {
                "From " (plural(runs.fold(0, |sum, rate| rate.runs.saturating_add(sum)), "run")) " that replay "
                @if let Some(path) = &self.report { a href=(encoded_path(path)) { "the shrunk run" } } @else { "this run" }
                " up to some time, and go on with another seed. The times are those of that run."
            }
            @if !self.faults.is_empty() {
                div.scroll { table {
                    thead { (head(&["fault", "interval", "finding", "evidence"])) }
                    tbody { @for fault in &self.faults { tr {
                        td { (shortened(&fault.what, 200)) }
                        td { (time(fault.from_ns)) " – " (time(fault.to_ns)) }
                        td { strong { (fault.finding()) } }
                        td { (fault.evidence()) }
                    } } }
                } }
            }
            p { (self.describe_moment()) }
            @if self.moment().is_some() {
                figure { (PreEscaped(svg)) }
                table.log.excerpt {
                    caption { "What the nodes logged, wrote and sent: the steps of each kind that are closest to that moment. All are in steps.json" }
                    tbody { @for row in self.rows(STEPS_ON_PAGE) { tr.marker[row.is_marker] {
                        td.times { (format!("{:.6} s", seconds(row.time_ns))) }
                        th scope="row" { (row.who) }
                        td { (shortened(&row.what, 400)) }
                    } } }
                }
            }
        } }
    }
}
