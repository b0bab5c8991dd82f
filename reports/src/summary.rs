//! Formats a verdict for the terminal, on one screen. For a violation: the counterexample with its
//! nodes and faults, and one line for each other anomaly. Otherwise: operation and fault counts.
//! Then what was not covered, and the next command. The rest is in the report. The text depends on
//! neither the machine nor the current time.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use labrys_checker::coverage;
use labrys_checker::statistics::Statistics;
use labrys_checker::verdict::{
    Broken, CheckVerdict, Evidence, ExplanationPart, IsolationAnomaly, NonLinearizable,
    UnknownKind, Validity, Verdict,
};
use labrys_checker::violation::{self, ViolationId};
use labrys_history::Operation;
use labrys_sanitize::text;

use crate::Inputs;
use crate::counterexample;
use crate::describe::{Times, clean, count, display_name, format_latency, plural, shortened};
use crate::facts::{Facts, OUTCOMES, REASON_LIMIT};
use crate::faults::{Fault, effects};
use crate::proof::{Part, Proof, Statement, elided, leading_check};
use crate::surviving;
use crate::violations::{Violation, describe_location, faults_before, list_faults};

/// Maximum number of further anomalies that get a line. The rest are only named.
const ANOMALIES_SHOWN: usize = 5;
/// Maximum number of commands and assertions that get a line.
const PROPERTIES_SHOWN: usize = 10;
/// Maximum length of untrusted text, in characters.
const TEXT_LIMIT: usize = 160;

/// Follows the line of the operation whose result is wrong.
pub(crate) const CULPRIT: &str = "  ← culprit";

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
    if let Some(violation) = facts.leading_violation() {
        explanation(&mut out, &facts, violation);
    } else if let Some(statement) = facts.leading_statement() {
        statement_lines(&mut out, &facts, statement, colour);
    }
    other_anomalies(&mut out, &facts);
    if let Some(levels) = levels(inputs.verdict) {
        let _ = writeln!(out, "\n  {levels}");
    }
    checks(&mut out, &facts, colour);
    allowed_anomalies(&mut out, &facts);
    if inputs.verdict.validity != Validity::Invalid {
        exercised(&mut out, &facts);
        excused_errors(&mut out, &facts);
    }
    let scope = crate::scope::text(inputs.verdict);
    if !scope.is_empty() {
        let _ = write!(out, "\n{scope}");
    }
    if inputs.verdict.validity == Validity::Invalid
        && let Some(story) = &inputs.run.story
        && !story.brief.is_empty()
    {
        let _ = write!(out, "\n{}", story.text());
    }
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

    fn validity(self, validity: Validity, text: &str) -> String {
        match validity {
            Validity::Valid => self.with(GREEN, text),
            Validity::Unknown(_) => self.with(YELLOW, text),
            Validity::Invalid => self.with(RED, text),
        }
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
    let mut line = colour.validity(verdict.validity, word(verdict.validity));
    if !run.name.is_empty() {
        let _ = write!(line, "  {}", colour.bold(&one_line(&run.name)));
    }
    if let Some(seed) = run.seed {
        let _ = write!(line, "  seed {seed}");
    }
    // A table of the checks follows, which names them.
    let has_table = verdict.validity == Validity::Valid && !listed_checks(verdict).is_empty();
    let reason = if has_table { "Every check passed.".to_owned() } else { facts.reason() };
    let _ = writeln!(out, "{line}\n  {reason}");
    for note in crate::violation_summary::notes(&run.violations) {
        let _ = writeln!(out, "  {note}");
    }
}

/// Returns the checks that the summary lists in a table.
fn listed_checks(verdict: &Verdict) -> Vec<&CheckVerdict> {
    let is_invalid = verdict.validity == Validity::Invalid;
    let was_stopped = verdict
        .checks
        .iter()
        .any(|check| check.validity == Validity::Unknown(UnknownKind::Interrupted));
    // The statistics check is only worth a line when it fails. Violations have their own lines, and
    // then passed checks do not matter.
    let is_shown = |check: &&CheckVerdict| match check.validity {
        Validity::Valid => !is_invalid && check.checker != Statistics::NAME,
        // Incomplete coverage is expected if the run stopped at its violation.
        Validity::Unknown(_) => !(is_invalid && was_stopped && check.checker == coverage::NAME),
        Validity::Invalid => false,
    };
    let checks: Vec<&CheckVerdict> = verdict.checks.iter().filter(is_shown).collect();
    if is_invalid || checks.len() > 1 { checks } else { Vec::new() }
}

fn checks(out: &mut String, facts: &Facts<'_>, colour: Colour) {
    let listed = listed_checks(facts.inputs.verdict);
    if listed.is_empty() {
        return;
    }
    out.push('\n');
    // The checks that have passed without a remark share a line.
    let (plain, checks): (Vec<&CheckVerdict>, Vec<&CheckVerdict>) = listed
        .into_iter()
        .partition(|check| check.validity == Validity::Valid && check.reason.is_empty());
    if !plain.is_empty() {
        let names =
            plain.iter().map(|check| display_name(&check.checker)).collect::<Vec<_>>().join(", ");
        let _ = writeln!(
            out,
            "  {}   {names}",
            colour.validity(Validity::Valid, word(Validity::Valid))
        );
    }
    let width =
        checks.iter().map(|check| display_name(&check.checker).chars().count()).max().unwrap_or(0);
    for check in checks {
        let word = colour.validity(check.validity, &format!("{:<9}", word(check.validity)));
        // The title already states the main reason.
        let reason = if facts.is_main_reason(&check.reason) { "" } else { &check.reason };
        let _ =
            writeln!(out, "  {word} {:width$}  {}", display_name(&check.checker), one_line(reason));
    }
    trim_line_ends(out);
}

fn trim_line_ends(out: &mut String) {
    let trimmed: Vec<&str> = out.lines().map(str::trim_end).collect();
    *out = trimmed.join("\n") + "\n";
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
    match faults_before(proof, &facts.operations, &facts.faults) {
        Some(faults) => {
            let _ = writeln!(out, "  {faults}");
        }
        None => faults_during(out, facts, &violation.shown),
    }
    earlier_faults(out, facts, &violation.shown, &[]);
}

/// Shows a transactional anomaly, or the operations of a violated invariant.
fn statement_lines(out: &mut String, facts: &Facts<'_>, statement: &Statement<'_>, colour: Colour) {
    match statement.evidence {
        Evidence::Anomaly(anomaly) => {
            let _ = writeln!(out, "\n{}", colour.bold(&anomaly_title(anomaly)));
            anomaly_lines(out, anomaly);
        }
        Evidence::Broken(broken) => {
            let title = format!("{} is violated", display_name(&statement.check.checker));
            let _ = writeln!(out, "\n{}", colour.bold(&title));
            let _ = writeln!(out, "  {}", self::statement(broken));
            for shown in &statement.proof.operations {
                let operation = &facts.operations[shown.position];
                let context = process_and_times(facts, operation);
                let mark = if shown.part == Part::Culprit { CULPRIT } else { "" };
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
    earlier_faults(out, facts, &statement.proof, &statement.events);
}

fn earlier_faults(out: &mut String, facts: &Facts<'_>, proof: &Proof, events: &[u64]) {
    let nodes = facts.nodes_of(proof, events);
    let describe = |fault: &Fault| {
        format!("{} at {:.1} s", shortened(&fault.what, 60), fault.apply_ns as f64 / 1e9)
    };
    let earlier: Vec<String> =
        facts.earlier_faults(proof, &nodes).into_iter().map(describe).collect();
    if !earlier.is_empty() {
        let _ = writeln!(
            out,
            "  Earlier faults of {}: {}.",
            nodes.into_iter().collect::<Vec<_>>().join(" "),
            earlier.join(", ")
        );
    }
}

fn faults_during(out: &mut String, facts: &Facts<'_>, proof: &Proof) {
    if let Some(faults) = list_faults(&facts.faults_during(proof.from_ns, proof.at_ns)) {
        let _ = writeln!(out, "  Faults at that time: {faults}.");
    }
}

/// Writes a line for each distinct anomaly besides the leading one, and for each violated check
/// that has no evidence.
fn other_anomalies(out: &mut String, facts: &Facts<'_>) {
    let verdict = facts.inputs.verdict;
    let Some(leading) = leading_check(verdict) else { return };
    let leading = match leading.violations().next() {
        Some(evidence) => ViolationId::of_evidence(leading, evidence),
        None => ViolationId::of_checker(&leading.checker),
    };
    let mut others = violation::Violation::all(verdict);
    others.retain(|violation| violation.id != leading);
    if others.is_empty() {
        return;
    }
    out.push_str("\nAlso found\n");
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
        let from_ns = operation.invoke_time_ns();
        let state = facts.nodes.describe(
            node,
            from_ns,
            operation.completion().time_ns().unwrap_or(from_ns),
        );
        let server = if state.is_empty() {
            node.name.clone()
        } else {
            format!("{} ({})", node.name, one_line(&state))
        };
        let has_responded = matches!(operation.completion(), labrys_history::Completion::Ok { .. });
        let server = server + if has_responded { " served" } else { " was sent" };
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

/// Names the anomalies that the requested level allows.
fn allowed_anomalies(out: &mut String, facts: &Facts<'_>) {
    let evidence = facts.inputs.verdict.checks.iter().flat_map(|check| &check.evidence);
    let allowed: BTreeSet<&str> = evidence
        .filter(|evidence| evidence.is_allowed())
        .map(|evidence| evidence.anomaly().name())
        .collect();
    if !allowed.is_empty() {
        let names = one_line(&allowed.into_iter().collect::<Vec<_>>().join(", "));
        let _ = writeln!(
            out,
            "\n  Anomalies that this isolation level allows: {names}. The report shows them."
        );
    }
}

/// Says which levels an invalid history violates, and which are left. `None` if only the requested
/// level is known to be violated, and nothing is known of others.
pub(crate) fn levels(verdict: &Verdict) -> Option<String> {
    let levels = leading_check(verdict)?.levels.as_ref()?;
    let knows_others = !levels.satisfied.is_empty() || !levels.not_ruled_out.is_empty();
    if !knows_others && levels.violated.iter().all(|level| *level == levels.requested) {
        return None;
    }
    let mut text = format!("The history violates {}.", levels.violated.join(" and "));
    if !levels.satisfied.is_empty() {
        let _ = write!(text, " It satisfies {}.", levels.satisfied.join(" and "));
    }
    if !levels.not_ruled_out.is_empty() {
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

/// Lists an anomaly's transactions and the dependencies that form its cycle.
pub(crate) fn anomaly_lines(out: &mut String, anomaly: &IsolationAnomaly) {
    let elided = elided(anomaly);
    let mut transactions: Vec<String> = Vec::new();
    for (number, transaction) in (1..).zip(&anomaly.transactions) {
        let description = shortened(&transaction.description(), REASON_LIMIT);
        let operation = transaction.operation;
        let mark = if anomaly.culprit == Some(operation) { CULPRIT } else { "" };
        transactions.push(format!("T{number} = #{operation}  {description}{mark}"));
    }
    let edges = anomaly.dependencies.iter().zip(anomaly.sentences());
    let edges = edges.map(|(edge, why)| format!("{:<8}  {}", edge.kind.name(), one_line(&why)));
    for lines in [transactions, edges.collect()] {
        for (position, line) in lines.iter().enumerate() {
            if !elided.contains(&position) {
                let _ = writeln!(out, "  {line}");
            } else if position == elided.start {
                let _ = writeln!(out, "  … {} more, see the report", count(elided.len() as u64));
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

fn exercised(out: &mut String, facts: &Facts<'_>) {
    let has_unit = !facts.inputs.history.source().lacks_time_unit;
    out.push_str("\nOperations and faults");
    if has_unit {
        let _ = write!(out, " (the history spans {})", facts.times.duration(facts.end_ns));
    }
    out.push('\n');
    let names = facts.functions.keys().chain(&facts.fault_kinds);
    let width = names.map(|name| display_name(name).chars().count()).max().unwrap_or(0);
    for (name, function) in &facts.functions {
        let counts: Vec<String> = OUTCOMES
            .iter()
            .zip(function.outcomes)
            .map(|(outcome, number)| format!("{:>9} {outcome}", count(number)))
            .collect();
        let _ = write!(out, "  {:width$} {}", display_name(name), counts.join(" "));
        if function.outcomes[0] > 0 && has_unit && facts.times == Times::Measured {
            let [median, high] = [0.5, 0.99]
                .map(|quantile| format_latency(function.latency_us.value_at_quantile(quantile)));
            let _ = write!(out, "   median {median}, p99 {high}");
        }
        out.push('\n');
    }
    let properties = crate::coverage::properties(facts);
    for [name, kind, outcome] in properties.iter().take(PROPERTIES_SHOWN) {
        let _ = writeln!(out, "  {outcome:<16} {}", one_line(&format!("{kind}: {name}")));
    }
    if properties.len() > PROPERTIES_SHOWN {
        let _ = writeln!(
            out,
            "  … and {} more properties, see the report",
            properties.len() - PROPERTIES_SHOWN
        );
    }
    if facts.functions.is_empty() && properties.is_empty() {
        out.push_str("  no operations\n");
    }
    for kind in &facts.fault_kinds {
        let of_kind: Vec<_> = facts.faults.iter().filter(|fault| fault.kind == *kind).collect();
        let number = plural(of_kind.len() as u64, "fault");
        let _ = write!(out, "  {:width$} {number:>12}", display_name(kind));
        if let Some(effects) = effects(of_kind.into_iter()) {
            let _ = write!(out, ": {effects}");
        }
        if let Some(coverage) = crate::coverage::of_family(facts, kind) {
            out.push_str(&crate::coverage::family_text(coverage));
        }
        out.push('\n');
    }
    // The verdict of a sweep also covers the faults of its other runs.
    if facts.faults.is_empty()
        && facts.inputs.verdict.coverage.iter().all(|coverage| coverage.faults.is_empty())
    {
        out.push_str("  no faults\n");
    }
    for line in crate::coverage::lines(facts) {
        let _ = writeln!(out, "  {line}");
    }
}

fn excused_errors(out: &mut String, facts: &Facts<'_>) {
    let errors = crate::coverage::excused_errors(facts);
    for error in errors.iter().take(PROPERTIES_SHOWN) {
        let _ = writeln!(out, "  {}", one_line(error));
    }
    if errors.len() > PROPERTIES_SHOWN {
        let _ = writeln!(
            out,
            "  … and {} more errors, see the report",
            errors.len() - PROPERTIES_SHOWN
        );
    }
}

pub(crate) fn milliseconds(ms: u64) -> String {
    Times::Measured.duration(ms.saturating_mul(1_000_000))
}

fn links(out: &mut String, facts: &Facts<'_>, report: Option<&Path>, colour: Colour) {
    let run = facts.inputs.run;
    if report.is_some() || !run.command.is_empty() {
        out.push('\n');
    }
    if let Some(page) = report {
        let _ = writeln!(out, "report  {}", colour.bold(&page.display().to_string()));
    }
    if !run.command.is_empty() {
        let _ = writeln!(out, "repeat  {}", text::line(&run.command));
    }
}
