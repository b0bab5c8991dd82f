//! [`Cause`]: which faults a violation needs, and when it became inevitable.
//!
//! The evidence is *continuations*: runs that replay the failing one up to some time, and continue
//! with another seed. All times are those of the history of that failing run.

use maud::{Html, html};
use plotters::prelude::*;
use serde::{Deserialize, Serialize};

use crate::describe::shortened;
use crate::page::encoded_path;
use crate::page::sections::head;
use crate::plots::{LINES, SHADES, mesh, picture, seconds, text as text_style};

/// Minimum number of invalid continuations with a fault, against none without it, for the fault to
/// count as needed. If it made no difference, all five would fall on its side at most once in 32
/// times.
const MIN_VIOLATIONS: u64 = 5;
const PLOT_HEIGHT_PX: u32 = 240;

/// The cause of a violation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Cause {
    /// The violation, as a sentence.
    pub violation: String,
    /// When the violation became visible, or else the end of the run.
    pub shown_ns: u64,
    /// The faults that began before that, in order.
    pub faults: Vec<Suspect>,
    /// The latest fault before that which no continuation can drop: a lasting fault, or one that a
    /// user's program has begun.
    #[serde(default)]
    pub fixed_fault: Option<String>,
    /// For each time, how often the violation occurs if all faults stop then.
    pub curve: Vec<(u64, Rate)>,
    /// Whether the violation is still unlikely when it becomes possible. The moment is then where
    /// it becomes certain.
    #[serde(default)]
    pub is_gradual: bool,
    /// The behaviour of a power cut that the violation depends on, as a sentence.
    pub assumption: Option<String>,
    /// The report of the run that the times refer to, relative to this report. `None` if it is this
    /// one.
    pub report: Option<String>,
}

/// How often continuations have failed in the same way.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Suspect {
    /// The fault, as a phrase.
    pub what: String,
    /// When it began.
    pub from_ns: u64,
    /// When it ended.
    pub to_ns: u64,
    /// Whether the run still fails without it, with its own seed. `None` if that was not tried.
    pub fails_without: Option<bool>,
    /// The continuations with it, and with other seeds.
    pub with: Rate,
    /// The continuations without it.
    pub without: Rate,
}

impl Suspect {
    /// Returns whether the violation needs it, or `None` if the continuations do not tell.
    #[must_use]
    pub fn is_needed(&self) -> Option<bool> {
        match (self.with.failed, self.without) {
            _ if self.fails_without == Some(true) => Some(false),
            (_, Rate { failed: 1.., .. }) => Some(false),
            (MIN_VIOLATIONS.., Rate { runs, .. }) if runs >= self.with.runs => Some(true),
            _ => None,
        }
    }

    fn conclusion(&self) -> &'static str {
        match self.is_needed() {
            Some(true) => "needed",
            Some(false) => "not needed",
            None if self.fails_without.is_none() => "not tested",
            None => "suspected",
        }
    }

    fn evidence(&self) -> String {
        let Suspect { with, without, .. } = self;
        match self.fails_without {
            None => "The budget ran out before this fault was tested.".to_owned(),
            Some(true) => "The run also fails without it.".to_owned(),
            Some(false) if without.failed > 0 => {
                "With another seed, the run also fails without it.".to_owned()
            }
            Some(false) if with.runs == 0 || without.runs == 0 => {
                "Without it, this run does not fail.".to_owned()
            }
            Some(false) => format!(
                "With other seeds, {with} runs fail with it, and none of {} without it.",
                without.runs
            ),
        }
    }
}

/// Formats it as a line for the terminal.
impl std::fmt::Display for Suspect {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let conclusion = self.conclusion();
        let what = shortened(&self.what, 100);
        write!(out, "  {conclusion:<10}  {}  {what}. {}", time(self.from_ns), self.evidence())
    }
}

fn time(time_ns: u64) -> String {
    format!("{:.3} s", seconds(time_ns))
}

impl Cause {
    /// Returns the neighbouring points of the curve between which the violation has become
    /// possible, or if it [is gradual](Cause::is_gradual), certain.
    #[must_use]
    pub fn moment(&self) -> Option<[(u64, Rate); 2]> {
        let (before, after) = self.curve.split_at(self.points_before_the_moment());
        Some([*before.last()?, *after.first()?])
    }

    /// Returns how many points of the curve precede the moment.
    #[must_use]
    pub fn points_before_the_moment(&self) -> usize {
        if self.is_gradual {
            self.curve
                .iter()
                .rposition(|(_, rate)| rate.failed < rate.runs)
                .map_or(0, |last| last + 1)
        } else {
            self.curve.iter().take_while(|(_, rate)| rate.failed == 0).count()
        }
    }

    /// Says when the violation became inevitable.
    #[must_use]
    pub fn describe_moment(&self) -> String {
        match (self.moment(), self.curve.first()) {
            (Some([(from_ns, before), (to_ns, after)]), _) => {
                let from = time(from_ns);
                let to = time(to_ns);
                let shown = time(self.shown_ns);
                let degree = if after.failed == after.runs { "inevitable" } else { "likely" };
                let how = if self.faults.is_empty() { "Timing changed" } else { "Faults stopped" };
                format!(
                    "It became {degree} between {from} and {to}, and showed at {shown}. \
                     {how} at {from}: {before} runs fail. At {to}: {after} fail."
                )
            }
            (None, Some((0, rate))) if rate.is_likely() => match &self.fixed_fault {
                Some(fault) => format!(
                    "It needs no scheduled fault: {rate} runs with other timing and none of those \
                     fail too. They keep the other faults, of which the last is {}.",
                    shortened(fault, 100)
                ),
                None => format!(
                    "It needs no fault, and has no decisive moment: {rate} runs with other timing \
                     and no faults fail too."
                ),
            },
            (None, _) => "The moment at which it became inevitable was not found. A larger \
                --budget may help."
                .to_owned(),
        }
    }

    /// Plots how often the violation still occurs, over the time at which all faults end.
    pub(crate) fn svg(&self) -> String {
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
                let corners =
                    [(seconds(fault.from_ns), -5.0), (seconds(fault.to_ns).min(end_s), 105.0)];
                let colour = if fault.is_needed() == Some(true) { SHADES[0] } else { SHADES[2] };
                Rectangle::new(corners, colour.mix(0.13).filled())
            }))?;
            mesh(&mut chart, |percent| format!("{percent:.0} %"))?;
            let points =
                || self.curve.iter().map(|(time_ns, rate)| (seconds(*time_ns), rate.percent()));
            chart.draw_series(LineSeries::new(points(), LINES[3].stroke_width(2)))?;
            chart.draw_series(points().map(|point| Circle::new(point, 4, LINES[3].filled())))?;
            area.draw(&Text::new(title, (72, 9), text_style(14)))
        })
    }

    /// Renders the section of the page. `svg` comes from [`Cause::svg`].
    pub(crate) fn section(&self, svg: &str) -> Html {
        html! {
            section.plot #cause {
                h2 { "Cause" }
                p { (shortened(&self.violation, 400)) }
                p.soft {
                    "From runs that replay "
                    @if let Some(path) = &self.report {
                        a href=(encoded_path(path)) { "a simulated run with this violation" }
                    } @else {
                        "this run"
                    }
                    " up to some time, and continue with another seed. The times are those of \
                     that run."
                }
                @if !self.faults.is_empty() {
                    div.scroll {
                        table {
                            (head(&["fault", "interval", "conclusion", "evidence"]))
                            tbody {
                                @for fault in &self.faults {
                                    tr {
                                        td { (shortened(&fault.what, 200)) }
                                        td { (time(fault.from_ns)) " – " (time(fault.to_ns)) }
                                        td { strong { (fault.conclusion()) } }
                                        td { (fault.evidence()) }
                                    }
                                }
                            }
                        }
                    }
                }
                @if let Some(assumption) = &self.assumption { p { (shortened(assumption, 400)) } }
                p { (self.describe_moment()) }
                @if self.moment().is_some() {
                    figure { (Html::from_already_escaped(svg.to_owned())) }
                }
            }
        }
    }
}
