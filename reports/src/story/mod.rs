//! [`Story`]: the few steps of a simulated run that concern its violation.
//!
//! `select` chooses them from all that the nodes did, and `trail` recognizes the violation's data in a step. The choice is a heuristic, and
//! no verdict depends on it.

mod select;
mod trail;

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::net::SocketAddrV4;

use labrys_checker::failure::FailureId;
use maud::{Markup, html};
use serde::{Deserialize, Serialize};

pub use self::select::Subject;
use crate::describe::display_name;
pub use crate::nodes::CLIENTS;
use crate::plots::seconds;

/// The most characters of a step on the terminal, and elsewhere.
const SHORT_TEXT: usize = 150;
const LONG_TEXT: usize = 400;

/// The distance between the vertical lines of the diagram.
const COLUMN_PX: usize = 48;
const MOST_LINES: usize = 256;

/// How a violation came about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Story {
    /// The failure that it explains.
    pub failure: Option<FailureId>,
    /// The steps that matter most, in order. They fit a screen.
    pub brief: Vec<Step>,
    /// A wider choice, for the report.
    pub full: Vec<Step>,
}

/// Something that happened in a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// When, on the clock of the history.
    pub time_ns: u64,
    /// The node's name, or [`CLIENTS`]. Empty for a fault.
    pub node: String,
    /// The thread, as `labrys inspect` numbers it.
    pub thread: Option<i32>,
    /// What the step concerns.
    pub kind: StepKind,
    /// A phrase such as `fsync data/log`. May be empty.
    pub what: String,
    /// What was logged, written or sent.
    pub data: String,
}

/// What a [`Step`] concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepKind {
    /// A line of a log.
    Log,
    /// A change of a file.
    Disk,
    /// A sync of a file.
    Sync,
    /// A change or a sync that has failed, fully or in part.
    Error,
    /// A message.
    Message {
        /// The receiver's name.
        to: String,
        /// The client's end of the connection, if it is one of a client.
        #[serde(skip)]
        client: Option<SocketAddrV4>,
    },
    /// A message to this receiver, on a link that a partition has cut.
    Blocked(String),
    /// The simulator holds a thread up for so many nanoseconds.
    Stall(u64),
    /// A fault on these nodes begins or ends.
    Fault(Vec<String>),
    /// Another event of the history.
    Event,
}

impl Step {
    fn receiver(&self) -> Option<&str> {
        if let StepKind::Message { to, .. } | StepKind::Blocked(to) = &self.kind { Some(to) } else { None }
    }

    /// Returns the nodes that it involves.
    fn nodes(&self) -> Vec<&str> {
        if let StepKind::Fault(nodes) = &self.kind {
            return nodes.iter().map(String::as_str).collect();
        }
        self.receiver().into_iter().chain([&*self.node]).collect()
    }

    fn who(&self) -> String {
        let node = display_name(&self.node);
        match &self.kind {
            StepKind::Log => format!("{node} log"),
            StepKind::Disk | StepKind::Sync | StepKind::Error => format!("{node} disk"),
            StepKind::Message { to, .. } | StepKind::Blocked(to) => format!("{node} → {}", display_name(to)),
            StepKind::Stall(_) | StepKind::Event => node,
            StepKind::Fault(_) => "fault".to_owned(),
        }
    }

    fn text(&self, limit: usize) -> String {
        let colon = if self.what.is_empty() || self.data.is_empty() { "" } else { ": " };
        let text = labrys_sanitize::text::line(format_args!("{}{colon}{}", self.what, self.data));
        // The place of a stall is of no use in part.
        let limit = if matches!(self.kind, StepKind::Stall(_)) { LONG_TEXT } else { limit };
        if text.chars().count() > limit { format!("{text:.limit$}…") } else { text }
    }
}

/// Formats it as one line.
impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:.6} s  {}  {}", seconds(self.time_ns), self.who(), self.text(LONG_TEXT))
    }
}

impl Story {
    /// Formats it for the terminal.
    #[must_use]
    pub fn text(&self) -> String {
        let mut out = "Story: the steps that concern this failure (the report has more)\n".to_owned();
        let width = self.brief.iter().map(|step| step.who().chars().count()).max().unwrap_or(0);
        for step in &self.brief {
            let (time_s, who) = (seconds(step.time_ns), step.who());
            let _ = writeln!(out, "  {time_s:>9.6} s  {who:<width$}  {}", step.text(SHORT_TEXT));
        }
        out
    }

    /// Renders the section of the page.
    pub(crate) fn section(&self) -> Markup {
        html! { section #story {
            h2 { "Story" }
            p.soft { "The steps that concern the failure. A message is drawn when it is sent. The run's steps.txt lists the others too." }
            (diagram(&self.brief))
            @if self.full.len() > self.brief.len() {
                details { summary { "The same with more steps" } (diagram(&self.full)) }
            }
        } }
    }
}

/// Draws a sequence diagram: a vertical line for each node, and a row for each step, with its text beside it.
fn diagram(steps: &[Step]) -> Markup {
    let nodes: BTreeSet<&str> = steps.iter().flat_map(Step::nodes).filter(|name| *name != CLIENTS).collect();
    let lines: Vec<&str> = [CLIENTS].into_iter().chain(nodes).take(MOST_LINES).collect();
    let x = |name: &str| lines.iter().position(|line| *line == name).unwrap_or(0) * COLUMN_PX + COLUMN_PX / 2;
    let width = lines.len() * COLUMN_PX;
    html! { div.scroll { table.log.sequence {
        thead { tr {
            td {}
            td.lifelines { svg width=(width) height="18" {
                @for name in &lines { text x=(x(name)) y="13" { (display_name(name)) } }
            } }
        } }
        tbody { @for step in steps {
            tr.marker[matches!(step.kind, StepKind::Fault(_) | StepKind::Error | StepKind::Stall(_))] {
                td.times { (format!("{:.6} s", seconds(step.time_ns))) }
                td.lifelines { svg width=(width) aria-hidden="true" {
                    @for name in &lines { line x1=(x(name)) x2=(x(name)) y2="100%" {} }
                    @if let Some(to) = step.receiver().filter(|to| *to != step.node) {
                        @let back = if x(to) > x(&step.node) { -7 } else { 7 };
                        path.blocked[matches!(step.kind, StepKind::Blocked(_))]
                            d=(format!("M{} 10H{}m{back} -4l{} 4l{back} 4", x(&step.node), x(to), -back)) {}
                    } @else {
                        @for name in step.nodes() { circle cx=(x(name)) cy="10" r="4" {} }
                    }
                } }
                td.who { (step.who()) }
                td { (step.text(LONG_TEXT)) }
            }
        } }
    } } }
}
