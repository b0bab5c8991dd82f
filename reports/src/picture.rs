//! Draws `timeline.svg`, a static timeline for READMEs, print and browsers without JavaScript. It
//! shows the first violation, or else the start of the run.
//!
//! The SVG is written with maud, which escapes text; a plotting library would not help with bars,
//! hatching and gradients. Every element needs an end tag, because SVG is XML.

use std::collections::BTreeMap;

use labrys_checker::verdict::Validity;
use labrys_history::{Completion, Operation};
use maud::{Html, html};
use rustc_hash::FxHashMap;

use crate::describe::{self, Times, clean, display_key, display_name, shortened, wrapped};
use crate::excerpt::{self, FAULTS_LIMIT};
use crate::facts::{Facts, outcome_index};
use crate::faults::Fault;
use crate::plots::{hex, px, shade, step};
use crate::proof::{Part, Proof, Statement};
use crate::summary;
use crate::violations::{Violation, find};

const WIDTH_PX: f64 = 1100.0;
const GUTTER_PX: f64 = 104.0;
const RIGHT_PX: f64 = 20.0;
const LANE_PX: f64 = 30.0;
const BAR_PX: f64 = 20.0;
/// Approximate width of one label character.
const CHARACTER_PX: f64 = 6.6;
/// Number of operations shown when there is no violation.
const OPERATIONS_SHOWN: usize = 120;
const LEADERS_SHOWN: usize = 40;
/// Maximum number of candidates (operations in flight at the violation) that are listed with the
/// reason why they do not help.
const NOTES_SHOWN: usize = 6;
/// Number of final linearization steps that are labelled with their position.
const NUMBERED_STEPS: u64 = 40;

/// How an operation is marked in the violation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mark {
    /// Its completion ends the shortest non-linearizable prefix, or it is part of the evidence for
    /// a violated invariant or an anomaly.
    Offending,
    /// It is in flight, but linearizing it does not resolve the violation.
    Candidate,
    /// It has this 1-based position in the linearization.
    Step(u64),
    /// It is not involved.
    Context,
}

#[derive(Clone, Copy)]
struct Scale {
    from_ns: u64,
    to_ns: u64,
}

impl Scale {
    fn x(self, time_ns: u64) -> f64 {
        let length = self.to_ns.saturating_sub(self.from_ns).max(1) as f64;
        let offset = time_ns as f64 - self.from_ns as f64;
        GUTTER_PX + (offset / length).clamp(0.0, 1.0) * (WIDTH_PX - GUTTER_PX - RIGHT_PX)
    }
}

/// An operation's bar, in pixels.
struct Bar<'a> {
    operation: &'a Operation<'a>,
    role: Mark,
    x: f64,
    y: f64,
    width: f64,
}

impl Bar<'_> {
    fn classes(&self) -> String {
        let outcome = ["lt-ok", "lt-fail", "lt-info"][outcome_index(self.operation)];
        let role = match self.role {
            Mark::Offending => "lt-unplaceable",
            Mark::Candidate => "lt-candidate",
            Mark::Step(_) => "lt-step",
            Mark::Context => "lt-context",
        };
        format!("{outcome} {role}")
    }
}

struct Scene<'a> {
    facts: &'a Facts<'a>,
    scale: Scale,
    violation: Option<&'a Violation<'a>>,
    /// The first violated invariant or anomaly, if the report leads with it.
    statement: Option<&'a Statement<'a>>,
    /// Positions of operations with their roles, by lane.
    lanes: BTreeMap<u32, Vec<(usize, Mark)>>,
    faults: Vec<&'a Fault>,
}

/// Returns a time window that mostly precedes the violation and extends a little past it.
fn window_around(proof: &Proof, facts: &Facts<'_>) -> Scale {
    let position =
        facts.operations.partition_point(|operation| operation.invoke_time_ns() <= proof.at_ns);
    let first = facts.operations.get(position.saturating_sub(OPERATIONS_SHOWN / 2));
    let from_ns = first.map_or(0, Operation::invoke_time_ns).min(proof.from_ns);
    let after = (proof.at_ns - from_ns) / 4 + 1;
    Scale { from_ns, to_ns: proof.at_ns.saturating_add(after) }
}

pub(crate) fn svg(facts: &Facts<'_>) -> String {
    let violation = facts.leading_violation();
    let statement = facts.leading_statement();
    let scale = match (violation, statement) {
        (Some(violation), _) => {
            let (from_ns, to_ns) = violation.shown.window_ns(facts.end_ns);
            Scale { from_ns, to_ns }
        }
        (None, Some(statement)) => window_around(&statement.proof, facts),
        (None, None) => Scale { from_ns: 0, to_ns: beginning_ns(facts) },
    };
    let mut roles = violation.map(|violation| roles(facts, violation)).unwrap_or_default();
    roles.extend(statement.iter().flat_map(|statement| &statement.proof.operations).map(|shown| {
        (shown.position, if shown.part == Part::Context { Mark::Context } else { Mark::Offending })
    }));
    let invoked_before = |time_ns| {
        facts.operations.partition_point(|operation| operation.invoke_time_ns() < time_ns)
    };
    let is_crowded = statement.is_some()
        && invoked_before(scale.to_ns) - invoked_before(scale.from_ns) > 4 * OPERATIONS_SHOWN;
    let mut lanes: BTreeMap<u32, Vec<(usize, Mark)>> = BTreeMap::new();
    for (position, operation) in facts.operations.iter().enumerate() {
        let role = roles.get(&position).copied().unwrap_or(Mark::Context);
        if is_shown(operation, role, violation, scale)
            && (!is_crowded || roles.contains_key(&position))
        {
            lanes.entry(facts.lanes.of_operation[position]).or_default().push((position, role));
        }
    }
    if let Some(violation) = violation
        && lanes.values().map(Vec::len).sum::<usize>() > 4 * OPERATIONS_SHOWN
    {
        let proof = &violation.shown.operations;
        for lane in lanes.values_mut() {
            lane.retain(|(position, _)| proof.iter().any(|shown| shown.position == *position));
        }
        lanes.retain(|_, lane| !lane.is_empty());
    }
    let mut faults = excerpt::faults(facts, FAULTS_LIMIT).kept;
    faults.retain(|fault| {
        fault.began_ns <= scale.to_ns && fault.end_ns(facts.end_ns) >= scale.from_ns
    });
    Scene { facts, scale, violation, statement, lanes, faults }.draw()
}

/// Returns the end of the window that contains the first operations.
fn beginning_ns(facts: &Facts<'_>) -> u64 {
    facts.operations.get(OPERATIONS_SHOWN).map_or(facts.end_ns.max(1), Operation::invoke_time_ns)
}

fn roles(facts: &Facts<'_>, violation: &Violation<'_>) -> FxHashMap<usize, Mark> {
    let mut roles = FxHashMap::default();
    let proof = violation.proof;
    for (number, step) in (1..).zip(&proof.longest_linearization) {
        if let Some(position) = find(&facts.operations, step.operation) {
            roles.insert(position, Mark::Step(proof.omitted_steps.saturating_add(number)));
        }
    }
    for candidate in &proof.candidates {
        if let Some(position) = find(&facts.operations, candidate.operation) {
            roles.insert(position, Mark::Candidate);
        }
    }
    for shown in &violation.shown.operations {
        roles.entry(shown.position).or_insert(Mark::Offending);
    }
    if let Some(position) = violation.operation {
        roles.insert(position, Mark::Offending);
    }
    roles
}

fn is_shown(
    operation: &Operation,
    role: Mark,
    violation: Option<&Violation<'_>>,
    scale: Scale,
) -> bool {
    if operation.invoke_time_ns() > scale.to_ns {
        return false;
    }
    let end_ns = operation.completion().time_ns().unwrap_or(u64::MAX);
    let overlaps = end_ns >= scale.from_ns || (operation.is_unknown() && role != Mark::Context);
    let key = violation.and_then(|violation| violation.key.as_ref());
    overlaps && key.is_none_or(|key| operation.key().is_some_and(|own| display_key(own) == *key))
}

impl Scene<'_> {
    fn draw(&self) -> String {
        let title = self.title();
        let reason = wrapped(&self.facts.reason(), 150, 3);
        let mut y = 30.0;
        let mut heading = html! { text.lt-title x="16" y=(y) { (title) } };
        for line in &reason {
            y += 19.0;
            heading = html! { (heading) text.lt-text x="16" y=(y) { (line) } };
        }
        y += 14.0;
        let top = y + 20.0;
        let fault_rows = self.faults.len().min(6) as f64 * 22.0;
        let leader_row = if self.facts.leaders.is_empty() { 0.0 } else { 24.0 };
        let lanes_top = top + fault_rows + leader_row + 6.0;
        let lanes_bottom = lanes_top + self.lanes.len().max(1) as f64 * LANE_PX;
        let (notes, notes_px) = self.notes(lanes_bottom + 26.0);
        let height = lanes_bottom + 26.0 + notes_px + 34.0;
        let body = html! {
            (heading)
            (self.shades(top, lanes_bottom))
            (self.axis(y + 12.0, lanes_bottom))
            (self.fault_rows(top))
            @if leader_row > 0.0 { (self.leaders(top + fault_rows)) }
            (self.lanes(lanes_top))
            (self.prefix_end(top, lanes_bottom))
            (notes)
            (legend(height - 16.0, self))
        };
        document((WIDTH_PX, height), &title, "", &definitions(), &body)
    }

    fn title(&self) -> String {
        let validity = self.facts.inputs.verdict.validity;
        let mut parts = vec![summary::word(validity).to_owned()];
        let name = &self.facts.inputs.run.name;
        if !name.is_empty() {
            parts.push(shortened(name, 60));
        }
        match self.violation {
            Some(violation) if validity == Validity::Invalid => {
                if let Some(key) = &violation.key {
                    parts.push(format!("key {}", shortened(key, 40)));
                }
            }
            _ if self.statement.is_some() => {}
            _ => parts.push(format!("the first {}", self.facts.times.duration(self.scale.to_ns))),
        }
        parts.join(" · ")
    }

    fn axis(&self, y: f64, bottom: f64) -> Html {
        let Scale { from_ns, to_ns } = self.scale;
        let step_ns = step(to_ns.saturating_sub(from_ns) as f64, 8.0).max(1.0);
        let digits = (9.0 - step_ns.log10().floor()).clamp(0.0, 9.0) as usize;
        let first = (from_ns as f64 / step_ns).ceil() as u64;
        let last = (to_ns as f64 / step_ns).floor() as u64;
        let label = |time: f64| match self.facts.times {
            Times::Measured => format!("{:.digits$} s", time / 1e9),
            Times::Positions => format!("{time}"),
        };
        html! {
            @for tick in first..=last.min(first.saturating_add(20)) {
                @let time = tick as f64 * step_ns;
                @let x = px(self.scale.x(time as u64));
                line.lt-grid x1=(x) x2=(x) y1=(y + 4.0) y2=(bottom) {}
                text.lt-tick x=(x) y=(y) { (label(time)) }
            }
        }
    }

    fn shades(&self, top: f64, bottom: f64) -> Html {
        html! {
            @for fault in &self.faults {
                @let (x, end) = self.ends(fault);
                rect x=(px(x)) y=(px(top)) width=(px(end - x)) height=(px(bottom - top))
                    fill=(hex(shade(self.facts, fault))) fill-opacity="0.09" {}
            }
        }
    }

    fn ends(&self, fault: &Fault) -> (f64, f64) {
        let x = self.scale.x(fault.began_ns);
        (x, self.scale.x(fault.end_ns(self.facts.end_ns)).max(x + 2.0))
    }

    fn fault_rows(&self, top: f64) -> Html {
        html! {
            @for (row, fault) in self.faults.iter().take(6).enumerate() {
                @let y = top + row as f64 * 22.0;
                @let (x, end) = self.ends(fault);
                @let missed = if fault.took_effect == Some(false) { " (no effect)" } else { "" };
                text.lt-lane x=(px(GUTTER_PX - 10.0)) y=(px(y + 13.0)) {
                    (shortened(fault.kind(), 14))
                }
                rect
                    x=(px(x))
                    y=(px(y + 2.0))
                    width=(px(end - x))
                    height="16"
                    rx="2"
                    fill=(hex(shade(self.facts, fault)))
                    fill-opacity=(if missed.is_empty() { "0.85" } else { "0.3" }) {}
                @let caption = format!("{}{missed}", shortened(&fault.what, 90));
                @let inside = end - x > caption.chars().count() as f64 * CHARACTER_PX;
                text
                    class=(if inside { "lt-on-fault" } else { "lt-label lt-halo" })
                    x=(px(if inside || x < WIDTH_PX / 2.0 { x + 6.0 } else { x - 6.0 }))
                    text-anchor=(if inside || x < WIDTH_PX / 2.0 { "start" } else { "end" })
                    y=(px(y + 14.0))
                {
                    (caption)
                }
            }
        }
    }

    fn leaders(&self, y: f64) -> Html {
        let leaders = &self.facts.leaders;
        let before =
            leaders.partition_point(|seen| seen.time_ns < self.scale.from_ns).saturating_sub(1);
        let visible = leaders[before..].iter().take_while(|seen| seen.time_ns <= self.scale.to_ns);
        let shown: Vec<_> = visible.take(LEADERS_SHOWN).collect();
        html! {
            text.lt-lane x=(px(GUTTER_PX - 10.0)) y=(px(y + 15.0)) { "leader" }
            @for (number, seen) in shown.iter().enumerate() {
                @let x = self.scale.x(seen.time_ns);
                @let earlier = if seen.time_ns < self.scale.from_ns { "← " } else { "" };
                @if earlier.is_empty() {
                    line.lt-leader x1=(px(x)) x2=(px(x)) y1=(px(y + 3.0)) y2=(px(y + 20.0)) {}
                }
                @let term = seen.term.map_or_else(String::new, |term| format!(" · term {term}"));
                @let node = format!("{earlier}{}", shortened(&seen.node, 16));
                @let room = shown
                    .get(number + 1)
                    .map_or(f64::MAX, |next| self.scale.x(next.time_ns) - x - 5.0);
                // Omit labels that would overlap the next leader. The page lists all leaders.
                @let fits = |caption: &String| caption.chars().count() as f64 * CHARACTER_PX < room;
                @if let Some(caption) = [format!("{node}{term}"), node].into_iter().find(fits) {
                    text.lt-label.lt-halo x=(px(x + 5.0)) y=(px(y + 15.0)) { (caption) }
                }
            }
        }
    }

    fn lanes(&self, top: f64) -> Html {
        html! {
            @if self.lanes.is_empty() {
                text.lt-text x=(px(GUTTER_PX)) y=(px(top + 20.0)) { "no operations" }
            }
            @for (row, operations) in self.lanes.values().enumerate() {
                @let y = top + row as f64 * LANE_PX;
                @let bars = self.bars(operations, y + (LANE_PX - BAR_PX) / 2.0);
                // The last process of a lane is the one closest to the violation.
                text.lt-lane x=(px(GUTTER_PX - 10.0)) y=(px(y + 19.0)) {
                    "process "
                    @if let Some(last) = bars.last() { (display_name(last.operation.process())) }
                }
                line.lt-grid
                    x1=(px(GUTTER_PX))
                    x2=(px(WIDTH_PX - RIGHT_PX))
                    y1=(px(y + LANE_PX))
                    y2=(px(y + LANE_PX)) {}
                @for bar in &bars { (self.bar(bar)) }
                @for bar in &bars { (self.labels(bar)) }
                (self.earlier_candidates(&bars, y + (LANE_PX - BAR_PX) / 2.0 - 1.5))
            }
        }
    }

    /// Lays out a lane's bars. An operation with an unknown outcome extends to the next operation,
    /// or to the right edge.
    fn bars(&self, operations: &[(usize, Mark)], y: f64) -> Vec<Bar<'_>> {
        let bar = |(number, (position, role)): (usize, &(usize, Mark))| {
            let operation = &self.facts.operations[*position];
            let x = self.scale.x(operation.invoke_time_ns());
            let next = operations
                .get(number + 1)
                .map(|(next, _)| self.scale.x(self.facts.operations[*next].invoke_time_ns()));
            let right = match operation.completion() {
                Completion::Info { .. } => next.map_or(WIDTH_PX - RIGHT_PX, |next| next - 3.0),
                Completion::Ok { time_ns, .. } | Completion::Fail { time_ns, .. } => {
                    self.scale.x(time_ns)
                }
            };
            Bar { operation, role: *role, x, y, width: (right - x).max(2.5) }
        };
        operations.iter().enumerate().map(bar).collect()
    }

    fn bar(&self, bar: &Bar<'_>) -> Html {
        html! {
            g class=(bar.classes()) {
                title { (self.tooltip(bar.operation, bar.role)) }
                rect x=(px(bar.x)) y=(px(bar.y)) width=(px(bar.width)) height=(px(BAR_PX)) rx="3" {}
            }
        }
    }

    /// Draws a bar's label and number. Call this after drawing all bars, so that none covers them.
    fn labels(&self, bar: &Bar<'_>) -> Html {
        let label = shortened(&describe::label(bar.operation), 40);
        let fits = label.chars().count() as f64 * CHARACTER_PX + 8.0 <= bar.width;
        let total = self.violation.map_or(0, |violation| summary::length(violation.proof));
        let is_recent = |number: u64| number.saturating_add(NUMBERED_STEPS) > total;
        let above = px(bar.y - 1.5);
        let is_innocent =
            self.statement.and_then(|statement| statement.proof.culprit()).is_some_and(|culprit| {
                !std::ptr::eq(&self.facts.operations[culprit.position], bar.operation)
            });
        html! {
            @if fits {
                text.lt-label x=(px(bar.x + 6.0)) y=(px(bar.y + 14.0)) { (label) }
            } @else if matches!(bar.role, Mark::Offending) {
                text.lt-label.lt-halo x=(px(bar.x + bar.width + 4.0)) y=(px(bar.y + 14.0)) {
                    (label)
                }
            }
            @match bar.role {
                Mark::Offending => text.lt-badge x=(px(bar.x)) y=(above) {
                    @if !is_innocent { "✗ " }
                    "#" (bar.operation.invoke_index())
                },
                Mark::Candidate if bar.operation.invoke_time_ns() >= self.scale.from_ns => {
                    text.lt-number x=(px(bar.x + 1.0)) y=(above) {
                        "#" (bar.operation.invoke_index())
                    }
                },
                Mark::Step(number) if is_recent(number) && bar.width > 9.0 => {
                    text.lt-number x=(px(bar.x + 1.0)) y=(above) { (number) }
                },
                Mark::Candidate | Mark::Step(_) | Mark::Context => {},
            }
        }
    }

    /// Names the candidates that were invoked before the window, whose bars may not be visible.
    fn earlier_candidates(&self, bars: &[Bar<'_>], y: f64) -> Html {
        let candidates = bars.iter().filter(|bar| bar.role == Mark::Candidate);
        let numbers: Vec<String> = candidates
            .map(|bar| bar.operation)
            .filter(|operation| operation.invoke_time_ns() < self.scale.from_ns)
            .map(|operation| format!("#{}", operation.invoke_index()))
            .collect();
        html! {
            @if !numbers.is_empty() {
                text.lt-number x=(px(GUTTER_PX + 1.0)) y=(px(y)) {
                    "◂ " (shortened(&numbers.join(" "), 60))
                }
            }
        }
    }

    fn tooltip(&self, operation: &Operation, role: Mark) -> String {
        let end = self.facts.times.end(operation.completion());
        let role = match role {
            Mark::Offending if self.statement.is_some() => "; part of the violation".to_owned(),
            Mark::Offending => "; cannot be linearized".to_owned(),
            Mark::Candidate => "; in flight, does not help".to_owned(),
            Mark::Step(number) => format!("; position {number} in the linearization"),
            Mark::Context => String::new(),
        };
        let caption = shortened(&describe::sentence(operation), 120);
        let begin = self.facts.times.time(operation.invoke_time_ns());
        format!(
            "#{} process {}: {caption} ({begin} – {end}){role}",
            operation.invoke_index(),
            display_name(operation.process())
        )
    }

    fn prefix_end(&self, top: f64, bottom: f64) -> Html {
        let (at_ns, caption) = match (self.violation, &self.statement) {
            (Some(violation), _) => {
                let headline = summary::headline(violation.proof);
                let event = violation.proof.prefix_end;
                (
                    violation.shown.at_ns,
                    format!("not linearizable from here on{headline} (event {event})"),
                )
            }
            (None, Some(statement)) => (statement.proof.at_ns, shortened(statement.what, 110)),
            (None, None) => return html! {},
        };
        let x = self.scale.x(at_ns);
        html! {
            line.lt-end x1=(px(x)) x2=(px(x)) y1=(px(top)) y2=(px(bottom + 6.0)) {}
            text.lt-end-text x=(px(x - 5.0)) y=(px(bottom + 14.0)) { (caption) }
        }
    }

    /// Draws the model's state after the longest linearization, and the reason for rejecting each
    /// candidate. Returns the markup and its height in pixels.
    fn notes(&self, y: f64) -> (Html, f64) {
        let Some(violation) = self.violation.filter(|violation| !violation.proof.state.is_empty())
        else {
            return (html! {}, 0.0);
        };
        let proof = violation.proof;
        let mut lines = vec![(
            "lt-text",
            format!(
                "After a linearization of {}, {}. No operation in flight makes #{} possible:",
                describe::plural(summary::length(proof), "operation"),
                summary::state(&clean(&proof.state)),
                proof.operation
            ),
        )];
        for candidate in proof.candidates.iter().take(NOTES_SHOWN) {
            let caption = format!(
                "✗  #{}  {}:  {}",
                candidate.operation, candidate.description, candidate.reason
            );
            lines.push(("lt-note", shortened(&caption, 150)));
        }
        if proof.candidates.len() > NOTES_SHOWN {
            lines.push(("lt-note", format!("… and {} more", proof.candidates.len() - NOTES_SHOWN)));
        }
        let height = lines.len() as f64 * 19.0 + 8.0;
        let markup = html! {
            @for (number, (class, line)) in lines.iter().enumerate() {
                text class=(class) x="16" y=(px(y + 14.0 + number as f64 * 19.0)) { (line) }
            }
        };
        (markup, height)
    }
}

/// Wraps `body` in a standalone SVG. `style` is added to the shared style sheet.
pub(crate) fn document(
    (width, height): (f64, f64),
    title: &str,
    style: &str,
    definitions: &Html,
    body: &Html,
) -> String {
    let svg = html! {
        svg.lt
            xmlns="http://www.w3.org/2000/svg"
            viewBox=(format!("0 0 {width:.0} {height:.0}"))
            width=(format!("{width:.0}"))
            height=(format!("{height:.0}"))
            role="img"
            aria-label=(title)
        {
            title { (title) }
            style {
                (Html::from_already_escaped_const(include_str!("assets/picture.css")))
                (Html::from_already_escaped(style.to_owned()))
            }
            (definitions)
            rect.lt-paper width="100%" height="100%" {}
            (body)
        }
    };
    svg.into_string()
}

fn definitions() -> Html {
    html! {
        defs {
            pattern
                id="lt-hatch"
                width="6"
                height="6"
                patternUnits="userSpaceOnUse"
                patternTransform="rotate(45)"
            {
                rect.lt-hatch-paper width="6" height="6" {}
                line.lt-hatch-line x1="0" y1="0" x2="0" y2="6" {}
            }
            linearGradient id="lt-fade" {
                stop.lt-fade-from offset="0" {}
                stop.lt-fade-from offset="0.3" {}
                stop.lt-fade-to offset="1" {}
            }
        }
    }
}

fn legend(y: f64, scene: &Scene<'_>) -> Html {
    let mut entries = vec![
        ("lt-ok", "ok"),
        ("lt-fail", "fail: did not happen"),
        ("lt-info", "info: outcome unknown"),
    ];
    if scene.statement.is_some_and(|statement| !statement.proof.operations.is_empty()) {
        entries.push(("lt-unplaceable lt-ok", "part of the violation"));
    }
    if scene.violation.is_some() {
        entries.push(("lt-step lt-ok", "number: position in the linearization"));
        entries.push(("lt-candidate lt-ok", "in flight, does not help"));
        entries.push(("lt-unplaceable lt-ok", "cannot be linearized"));
    }
    let mut x = 16.0;
    html! {
        @for (class, caption) in entries {
            g class=(class) {
                rect x=(px(x)) y=(px(y - 11.0)) width="26" height="14" rx="3" {}
                text.lt-label x=(px(x + 32.0)) y=(px(y)) { (caption) }
            }
            ({ x += 44.0 + caption.chars().count() as f64 * CHARACTER_PX; "" })
        }
    }
}
