//! Formats a verdict for the terminal, on one screen. For a violation: its sentence, a small
//! picture, and the nodes and faults involved. Otherwise: what was tested. The rest is in the
//! report. The text depends on neither the machine nor the current time.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use labrys_checker::verdict::{
    Broken, Evidence, ExplanationPart, IsolationAnomaly, NonLinearizable, Validity, Verdict,
};
use labrys_checker::violation::{self, ViolationId};
use labrys_history::Operation;
use labrys_sanitize::text;

use crate::Inputs;
use crate::counterexample;
use crate::describe::{Times, clean, count, display_name, plural, shortened};
use crate::facts::{Facts, REASON_LIMIT};
use crate::faults::{Fault, effects};
use crate::proof::{Part, Proof, Statement, elided, leading, part_in};
use crate::violations::{Violation, describe_location, faults_before, list_faults};
use crate::{scope, surviving};

/// Maximum number of further anomalies that get a line. The rest are only named.
const ANOMALIES_SHOWN: usize = 3;
/// Maximum number of lines of a picture and a story together. With the links, they fill a screen.
const LINES_LIMIT: usize = 17;
/// Maximum length of untrusted text, in characters.
const TEXT_LIMIT: usize = 160;

/// Follows the line of the operation whose result is wrong.
const CULPRIT: &str = "  ← culprit";

/// Whether to write terminal colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colour {
    /// Use ANSI escape sequences.
    Ansi,
    /// Plain text.
    Never,
}

/// Returns the summary of a run. `report` is the path of the HTML report, if one was written.
#[must_use]
pub fn text(inputs: &Inputs<'_>, report: Option<&Path>, colour: Colour) -> String {
    let _notation = inputs.history.notation().enter();
    let facts = Facts::of(*inputs);
    let mut out = String::new();
    title(&mut out, &facts, colour);
    if inputs.verdict.validity == Validity::Invalid {
        violation(&mut out, &facts, colour);
    } else {
        tested(&mut out, &facts);
    }
    let evidence = inputs.verdict.checks.iter().flat_map(|check| &check.evidence);
    let allowed = evidence.filter(|evidence| evidence.is_allowed());
    let allowed: BTreeSet<&str> = allowed.map(|evidence| evidence.anomaly().name()).collect();
    out.push_str(&scope::line("level allows", &allowed.into_iter().collect::<Vec<_>>()));
    undecided(&mut out, &facts);
    out.push_str(&scope::text(inputs.verdict));
    links(&mut out, &facts, report, colour);
    out
}

/// Like [`text()`], with only the verdict, its reason and the links.
#[must_use]
pub fn brief(inputs: &Inputs<'_>, report: Option<&Path>, colour: Colour) -> String {
    let _notation = inputs.history.notation().enter();
    let facts = Facts::of(*inputs);
    let mut out = String::new();
    title(&mut out, &facts, colour);
    links(&mut out, &facts, report, colour);
    out
}

/// Returns the reason for a verdict, as one short line.
#[must_use]
pub fn sentence(inputs: &Inputs<'_>) -> String {
    one_line(&Facts::of(*inputs).reason())
}

/// Returns a verdict's symbol and name, e.g. `✓ VALID`.
#[must_use]
pub fn word(validity: Validity) -> &'static str {
    match validity {
        Validity::Valid => "✓ VALID",
        Validity::Unknown(_) => "? UNKNOWN",
        Validity::Invalid => "✗ INVALID",
    }
}

const BOLD: &str = "\u{1b}[1m";
const GREEN: &str = "\u{1b}[1;32m";
const YELLOW: &str = "\u{1b}[1;33m";
const RED: &str = "\u{1b}[1;31m";
const RESET: &str = "\u{1b}[0m";

/// All escape sequences that a summary with [`Colour::Ansi`] can contain.
pub const STYLES: [&str; 5] = [BOLD, GREEN, YELLOW, RED, RESET];

impl Colour {
    fn with(self, style: &str, text: &str) -> String {
        match self {
            Colour::Ansi => format!("{style}{}{RESET}", clean(text)),
            Colour::Never => clean(text),
        }
    }

    fn bold(self, text: &str) -> String {
        self.with(BOLD, text)
    }

    /// Returns the [`word`] of a verdict in its colour.
    fn word(self, validity: Validity) -> String {
        let style = match validity {
            Validity::Valid => GREEN,
            Validity::Unknown(_) => YELLOW,
            Validity::Invalid => RED,
        };
        self.with(style, word(validity))
    }
}

/// Returns untrusted text as one line of bounded length.
fn one_line(text: &str) -> String {
    shortened(text, TEXT_LIMIT)
}

// Writing to a `String` cannot fail, so the results of `writeln!` below are ignored.

fn title(out: &mut String, facts: &Facts<'_>, colour: Colour) {
    let verdict = facts.inputs.verdict;
    let run = facts.inputs.run;
    out.push_str(&colour.word(verdict.validity));
    if !run.name.is_empty() {
        let _ = write!(out, "  {}", colour.bold(&one_line(&run.name)));
    }
    if let Some(seed) = run.seed {
        let _ = write!(out, "  seed {seed}");
    }
    out.push('\n');
    if verdict.validity != Validity::Valid {
        let _ = writeln!(out, "  {}", facts.reason());
    }
    for note in crate::violation_summary::notes(&run.violations) {
        let _ = writeln!(out, "  {note}");
    }
}

/// Writes a line for each unknown check whose reason the title lacks.
fn undecided(out: &mut String, facts: &Facts<'_>) {
    for check in scope::checks(facts.inputs.verdict) {
        if check.validity.is_unknown() && !facts.is_main_reason(&check.reason) {
            let reason = format!("{}: {}", display_name(&check.checker), check.reason);
            out.push_str(&scope::line("unknown", &[reason]));
        }
    }
}

fn violation(out: &mut String, facts: &Facts<'_>, colour: Colour) {
    let mut has_picture = true;
    if let Some(violation) = facts.leading_violation() {
        explanation(out, facts, violation);
    } else if let Some(statement) = facts.leading_statement() {
        statement_lines(out, facts, statement, colour);
        has_picture = !statement.proof.operations.is_empty();
    }
    if let Some(levels) = levels(facts.inputs.verdict, false) {
        let _ = writeln!(out, "  {levels}");
    }
    if facts.has_stopped_before_faults() {
        out.push_str("  The run stopped before its first fault.\n");
    }
    other_anomalies(out, facts);
    match facts.inputs.run.story.as_ref().filter(|story| !story.brief.is_empty()) {
        Some(story) if has_picture && out.lines().count() + story.brief.len() > LINES_LIMIT => {
            let steps = plural(story.full.len(), "step");
            let _ = writeln!(out, "Story: the report shows the {steps} that led to this.");
        }
        Some(story) => out.push_str(&story.text()),
        None => {}
    }
}

fn explanation(out: &mut String, facts: &Facts<'_>, violation: &Violation<'_>) {
    let proof = violation.proof;
    out.push('\n');
    if let Some((caption, diagram)) = counterexample::abridged(proof, facts.inputs.history) {
        let _ = writeln!(out, "  {caption}");
        for line in diagram.lines() {
            let _ = writeln!(out, "    {line}");
        }
    }
    for cut_short in
        proof.cut_short.iter().filter(|missing| missing.part == ExplanationPart::MinimalHistory)
    {
        let part = one_line(&surviving::missing_part(cut_short));
        let _ = writeln!(out, "  Missing from this explanation: {part}");
    }
    if let Some(location) = describe_location(proof.operation, &facts.inputs) {
        let _ = writeln!(out, "  {location}");
    }
    served(out, facts, &violation.shown);
    let listed_since_ns = match faults_before(proof, &facts.operations, &facts.faults) {
        Some((faults, since_ns)) => {
            let _ = writeln!(out, "  {faults}");
            since_ns
        }
        None => {
            faults_during(out, facts, &violation.shown);
            violation.shown.from_ns
        }
    };
    earlier_faults(out, facts, &violation.shown, &[], listed_since_ns);
}

/// Shows a transactional anomaly, or the operations of a violated invariant.
fn statement_lines(out: &mut String, facts: &Facts<'_>, statement: &Statement<'_>, colour: Colour) {
    match statement.evidence {
        Evidence::Anomaly(anomaly) => {
            let _ = writeln!(out, "\n{}", colour.bold(&anomaly_title(anomaly)));
            anomaly_lines(out, anomaly);
        }
        Evidence::Broken(broken) => {
            if !facts.is_main_reason(&broken.what)
                && !facts.reason().contains(&one_line(&broken.what))
            {
                let _ = writeln!(out, "  {}", self::statement(broken));
            }
            for shown in &statement.proof.operations {
                let operation = &facts.operations[shown.position];
                let context = process_and_times(facts, operation);
                let mark = mark(shown.part);
                let _ = writeln!(
                    out,
                    "    #{}  {context}  {}{mark}",
                    operation.invoke_index(),
                    shown.description
                );
            }
        }
        Evidence::NonLinearizable(_) => {}
    }
    served(out, facts, &statement.proof);
    faults_during(out, facts, &statement.proof);
    earlier_faults(out, facts, &statement.proof, &statement.events, statement.proof.from_ns);
}

/// Names the last faults that had ended before `before_ns`, where the previous line has begun.
fn earlier_faults(
    out: &mut String,
    facts: &Facts<'_>,
    proof: &Proof,
    events: &[u64],
    before_ns: u64,
) {
    let nodes = facts.nodes_of(proof, events);
    let describe = |fault: &Fault| {
        format!("{} at {:.1} s", crate::faults::brief(fault), fault.began_ns as f64 / 1e9)
    };
    let earlier: Vec<String> =
        facts.earlier_faults(before_ns, &nodes).into_iter().map(describe).collect();
    if !earlier.is_empty() {
        let _ = writeln!(
            out,
            "  Earlier faults of {}: {}.",
            nodes.iter().cloned().collect::<Vec<_>>().join(" "),
            earlier.join(", ")
        );
    }
    if let Some((cut, losses)) = facts.last_discarded(proof, &nodes)
        && let Some((node, sentence)) = losses.first()
    {
        let (at_s, sentence) = (cut.began_ns as f64 / 1e9, shortened(sentence, 200));
        let more = match losses.len() - 1 {
            0 => String::new(),
            others => format!(" The report lists {others} more."),
        };
        let node = display_name(node);
        let _ = writeln!(out, "  The power cut at {at_s:.1} s, on {node}: {sentence}.{more}");
    }
}

fn faults_during(out: &mut String, facts: &Facts<'_>, proof: &Proof) {
    if let Some(faults) = list_faults(&facts.faults_during(proof.from_ns, proof.at_ns)) {
        let when =
            if proof.operations.is_empty() { "at that time" } else { "during these operations" };
        let _ = writeln!(out, "  Faults {when}: {faults}.");
    }
}

/// Writes a line for each distinct anomaly besides the leading one, and for each violated check
/// that has no evidence.
fn other_anomalies(out: &mut String, facts: &Facts<'_>) {
    let verdict = facts.inputs.verdict;
    let leading = match leading(verdict) {
        Some((check, Some(evidence))) => ViolationId::of_evidence(check, evidence),
        Some((check, None)) => ViolationId::of_checker(&check.checker),
        None => return,
    };
    let mut others = violation::Violation::all(verdict);
    others.retain(|violation| violation.id != leading);
    if others.is_empty() {
        return;
    }
    out.push_str("Also found\n");
    let (shown, rest) = others.split_at(others.len().min(ANOMALIES_SHOWN));
    for violation in shown {
        let summary = if violation.id.anomaly.is_some() {
            violation.message.clone()
        } else {
            violation.to_string()
        };
        let _ = writeln!(out, "  {}", one_line(&summary));
    }
    if !rest.is_empty() {
        let name = |id: &ViolationId| {
            display_name(
                id.name
                    .as_deref()
                    .or(id.anomaly.map(|anomaly| anomaly.name()))
                    .unwrap_or(&id.checker),
            )
        };
        let names: Vec<String> = rest.iter().map(|violation| name(&violation.id)).collect();
        let _ = writeln!(out, "  and {}", shortened(&names.join(", "), REASON_LIMIT));
    }
}

/// Names the node that served each operation of a proof, and its state at that time.
fn served(out: &mut String, facts: &Facts<'_>, proof: &Proof) {
    let mut groups: Vec<(String, Vec<String>)> = Vec::new();
    for shown in &proof.operations {
        let Some(node) = facts.nodes.serving(shown.position) else { continue };
        let operation = &facts.operations[shown.position];
        let state = node.describe_for(operation);
        let server = if state.is_empty() {
            node.name.clone()
        } else {
            format!("{} ({})", node.name, one_line(&state))
        };
        let server = server + if operation.is_ok() { " served" } else { " was sent" };
        let index = format!("#{}", operation.invoke_index());
        match groups.iter_mut().find(|(known, _)| *known == server) {
            Some((_, indices)) => indices.push(index),
            None => groups.push((server, vec![index])),
        }
    }
    for (server, indices) in groups {
        let _ = writeln!(out, "  {server} {}.", indices.join(", "));
    }
}

/// Returns the headline as a suffix, e.g. `: #1258 read 4 instead of 1`, or an empty string if
/// there is none.
pub(crate) fn headline(proof: &NonLinearizable) -> String {
    if proof.headline.is_empty() {
        String::new()
    } else {
        format!(": {}", one_line(&proof.headline))
    }
}

/// Returns the length of the linearization, including the steps that the verdict omits.
pub(crate) fn length(proof: &NonLinearizable) -> u64 {
    proof.omitted_steps.saturating_add(proof.longest_linearization.len() as u64)
}

/// Returns the sentence that precedes a list of the last `shown` steps of the linearization.
pub(crate) fn linearized_before(proof: &NonLinearizable, shown: usize) -> String {
    match length(proof) {
        0 => "The longest linearization before it is empty.".to_owned(),
        number => {
            let end = if number > shown as u64 { ", ending with:" } else { ":" };
            format!("Before that, {} can be linearized{end}", plural(number, "operation"))
        }
    }
}

/// Formats a state as a clause: `the state is 3`, or the model's own description, such as
/// `register = 3`.
pub(crate) fn state(state: &str) -> String {
    if state.contains(' ') { one_line(state) } else { format!("the state is {}", one_line(state)) }
}

fn process_and_times(facts: &Facts<'_>, operation: &Operation<'_>) -> String {
    let start = match (operation.invoke_time_ns(), operation.completion().time_ns()) {
        // An end within the first microsecond is shown in nanoseconds, so show the start in the
        // same unit.
        (0, Some(1..1_000)) if facts.times == Times::Measured => "0 ns".to_owned(),
        (start_ns, _) => facts.times.time(start_ns),
    };
    format!(
        "process {}  {start} – {}",
        display_name(operation.process()),
        facts.times.end(operation.completion())
    )
}

/// Says which levels an invalid history violates, and which are left. `None` if only the requested
/// level is known to be violated, and nothing is known of others.
pub(crate) fn levels(verdict: &Verdict, lists_undecided: bool) -> Option<String> {
    let levels = leading(verdict)?.0.levels.as_ref()?;
    let has_undecided = lists_undecided && !levels.not_ruled_out.is_empty();
    let knows_others = !levels.satisfied.is_empty() || has_undecided;
    if !knows_others && levels.violated.iter().all(|level| *level == levels.requested) {
        return None;
    }
    let mut text = format!("The history violates {}.", levels.violated.join(" and "));
    if !levels.satisfied.is_empty() {
        let _ = write!(text, " It satisfies {}.", levels.satisfied.join(" and "));
    }
    if has_undecided {
        let _ = write!(
            text,
            " Among the levels below {}, this does not rule out {}.",
            levels.requested,
            levels.not_ruled_out.join(" or ")
        );
    }
    Some(shortened(&text, REASON_LIMIT))
}

/// `G2-item violates repeatable-read`.
pub(crate) fn anomaly_title(anomaly: &IsolationAnomaly) -> String {
    one_line(&format!("{} violates {}", anomaly.name, anomaly.violates.join(" and ")))
}

/// Returns what follows an operation with this part in a proof.
pub(crate) fn mark(part: Part) -> &'static str {
    match part {
        Part::Culprit => CULPRIT,
        Part::Candidate => "  ← candidate",
        Part::Premise | Part::Context => "",
    }
}

/// Lists an anomaly's transactions and the dependencies that form its cycle.
pub(crate) fn anomaly_lines(out: &mut String, anomaly: &IsolationAnomaly) {
    let elided = elided(anomaly);
    let mut transactions: Vec<String> = Vec::new();
    for (number, transaction) in (1..).zip(&anomaly.transactions) {
        let description = shortened(&transaction.description(), REASON_LIMIT);
        let operation = transaction.operation;
        let mark = mark(part_in(anomaly, number - 1));
        transactions.push(format!("T{number} = #{operation}  {description}{mark}"));
    }
    let edges = anomaly.dependencies.iter().zip(anomaly.sentences());
    let edges = edges.map(|(edge, why)| format!("{:<8}  {}", edge.kind.name(), one_line(&why)));
    for lines in [transactions, edges.collect()] {
        for (position, line) in lines.iter().enumerate() {
            if !elided.contains(&position) {
                let _ = writeln!(out, "  {line}");
            } else if position == elided.start {
                let _ = writeln!(out, "  … {} more, see the report", count(elided.len()));
            }
        }
    }
    // The headline usually says it.
    let what = one_line(&anomaly.what);
    if anomaly.dependencies.is_empty() && !out.contains(&what) {
        let _ = writeln!(out, "  {what}");
    }
    if !anomaly.is_shortest {
        out.push_str("  A shorter cycle may exist: the search reached its limit.\n");
    }
}

/// Formats a checker's message with its first ten events.
pub(crate) fn statement(broken: &Broken) -> String {
    let named: Vec<String> =
        broken.events.iter().take(10).map(|index| format!("#{index}")).collect();
    let events =
        if named.is_empty() { String::new() } else { format!("  (events {})", named.join(", ")) };
    format!("{}{events}", shortened(&broken.to_string(), 2 * TEXT_LIMIT))
}

/// Writes what was tested: a line each for the checks, the operations and the faults.
fn tested(out: &mut String, facts: &Facts<'_>) {
    let Inputs { verdict, run, .. } = facts.inputs;
    let passed = verdict.checks.iter().filter(|check| check.validity == Validity::Valid);
    let (plain, with_remark): (Vec<_>, Vec<_>) = passed.partition(|check| check.reason.is_empty());
    let names: Vec<String> = plain.iter().map(|check| display_name(&check.checker)).collect();
    let names = (!names.is_empty()).then(|| names.join(", "));
    out.push_str(&scope::line("passed", names.as_slice()));
    for check in with_remark {
        out.push_str(&scope::line(&display_name(&check.checker), &[&check.reason]));
    }
    if let outcomes @ [ok, fail, info] = facts.outcomes()
        && outcomes != [0; 3]
    {
        let mut line = format!("{} ok, {} fail, {} info", count(ok), count(fail), count(info));
        if !run.workload.is_empty() {
            let nodes = plural(run.nodes.len(), "node");
            let _ = write!(line, " ({} on {nodes})", run.workload);
        }
        out.push_str(&scope::line("operations", &[line]));
    }
    let size = verdict.long_run.as_ref().map(crate::long_run::size);
    out.push_str(&scope::line("checked in", size.as_slice()));
    let properties = crate::coverage::properties(facts).into_iter();
    let properties = properties.map(|[name, _, outcome]| format!("{}: {outcome}", one_line(&name)));
    out.push_str(&scope::line("properties", &properties.collect::<Vec<_>>()));
    out.push_str(&scope::line("excused", &crate::coverage::excused_errors(facts)));
    out.push_str(&scope::line("late", &crate::coverage::late_passes(facts)));
    // A pass needs no action, and the report has the list.
    if verdict.validity != Validity::Valid {
        out.push_str(&scope::line("simulator", crate::coverage::not_simulated(facts).as_slice()));
    }
    let faults = facts.whole_faults();
    if !faults.is_empty() {
        let of_kind = |kind: &String| {
            let count = faults.iter().filter(|fault| fault.kind() == kind).count();
            (count > 0).then(|| format!("{count} {}", display_name(kind)))
        };
        let mut line = facts.fault_kinds.iter().filter_map(of_kind).collect::<Vec<_>>().join(", ");
        line.extend(effects(&faults).map(|effects| format!(" ({effects})")));
        out.push_str(&scope::line("faults", &[line]));
    }
    let outage = verdict.coverage.as_ref().and_then(crate::outages::longest);
    out.push_str(&scope::line("outage", outage.as_slice()));
    out.push_str(&scope::line("grows", &crate::usage::growth(facts)));
}

pub(crate) fn milliseconds(ms: u64) -> String {
    Times::Measured.duration(ms.saturating_mul(1_000_000))
}

fn links(out: &mut String, facts: &Facts<'_>, report: Option<&Path>, colour: Colour) {
    let run = facts.inputs.run;
    if let Some(page) = report {
        let _ = writeln!(out, "report  {}", colour.bold(&page.display().to_string()));
    }
    if !run.command.is_empty() && facts.inputs.verdict.validity != Validity::Valid {
        let _ = writeln!(out, "repeat  {}", text::line(&run.command));
    }
}
