//! Formats a verdict for the terminal: the result, the counterexample, operation and fault counts, and the next command. It assumes a
//! reader who knows Knossos or Porcupine. The text depends on neither the machine nor the current time.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use labrys_checker::invariants::KindCoverage;
use labrys_checker::statistics::Statistics;
use labrys_checker::verdict::{CheckVerdict, Evidence, IsolationAnomaly, NonLinearizable, Validity};
use labrys_sanitize::text;

use crate::Inputs;
use crate::counterexample;
use crate::describe::{Times, clean, count, display_name, format_latency, plural, shortened};
use crate::facts::{Facts, OUTCOMES, REASON_LIMIT};
use crate::proof::{Proof, is_violation};
use crate::surviving;
use crate::violations::{Violation, describe_location, faults_before};

/// Number of final linearization steps that are listed.
const STEPS_SHOWN: usize = 8;
/// Maximum number of candidates (operations in flight at the violation) that are listed for each non-linearizable key.
const CANDIDATES_SHOWN: usize = 12;
/// Maximum number of alternative configurations that are listed.
const CONFIGURATIONS_SHOWN: usize = 3;
/// Maximum number of non-linearizable keys that are explained. The rest are only named.
const VIOLATIONS_EXPLAINED: usize = 2;
/// Maximum number of anomalies that are explained. The rest are only counted.
const ANOMALIES_EXPLAINED: usize = 4;
/// Maximum number of invariant violations that are listed per checker.
const CASES_SHOWN: usize = 12;
/// Maximum number of transactions and dependencies listed per anomaly.
const TRANSACTIONS_SHOWN: usize = 12;
/// Maximum length of untrusted text, in characters.
const TEXT_LIMIT: usize = 160;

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
    let facts = Facts::of(*inputs);
    let mut out = String::new();
    let paint = Paint(colour);
    title(&mut out, &facts, paint);
    checks(&mut out, &facts, paint);
    for violation in facts.violations.iter().take(VIOLATIONS_EXPLAINED) {
        explanation(&mut out, &facts, violation, paint);
    }
    remaining_violations(&mut out, &facts);
    anomalies(&mut out, &facts, paint);
    violated_invariants(&mut out, &facts, paint);
    exercised(&mut out, &facts);
    let scope = crate::scope::text(inputs.verdict);
    if !scope.is_empty() {
        let _ = write!(out, "\n{scope}");
    }
    links(&mut out, &facts, report, paint);
    out
}

/// Returns a verdict's symbol and name, e.g. `✓ VALID`.
#[must_use]
pub fn word(validity: Validity) -> &'static str {
    match validity {
        Validity::Valid => "✓ VALID",
        Validity::Unknown => "? UNKNOWN",
        Validity::Invalid => "✗ INVALID",
    }
}

#[derive(Clone, Copy)]
struct Paint(Colour);

const BOLD: &str = "\u{1b}[1m";
const GREEN: &str = "\u{1b}[1;32m";
const YELLOW: &str = "\u{1b}[1;33m";
const RED: &str = "\u{1b}[1;31m";
const RESET: &str = "\u{1b}[0m";

/// All escape sequences that a summary with [`Colour::Ansi`] can contain.
pub const STYLES: [&str; 5] = [BOLD, GREEN, YELLOW, RED, RESET];

impl Paint {
    fn with(self, style: &str, text: &str) -> String {
        match self.0 {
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
            Validity::Unknown => self.with(YELLOW, text),
            Validity::Invalid => self.with(RED, text),
        }
    }
}

/// Returns untrusted text as one line of bounded length.
fn one_line(text: &str) -> String {
    shortened(text, TEXT_LIMIT)
}

// Writing to a `String` cannot fail, so the results of `writeln!` below are ignored.

fn title(out: &mut String, facts: &Facts<'_>, paint: Paint) {
    let verdict = facts.inputs.verdict;
    let run = facts.inputs.run;
    let mut line = paint.validity(verdict.validity, word(verdict.validity));
    if !run.name.is_empty() {
        let _ = write!(line, "  {}", paint.bold(&one_line(&run.name)));
    }
    if let Some(seed) = run.seed {
        let _ = write!(line, "  seed {seed}");
    }
    let _ = writeln!(out, "{line}\n  {}", facts.reason());
}

fn checks(out: &mut String, facts: &Facts<'_>, paint: Paint) {
    // The statistics check is only worth a line when it fails.
    let is_shown =
        |check: &&CheckVerdict| check.checker != Statistics::NAME || check.validity != Validity::Valid;
    let checks: Vec<&CheckVerdict> = facts.inputs.verdict.checks.iter().filter(is_shown).collect();
    if checks.len() < 2 {
        return;
    }
    out.push('\n');
    let width = checks.iter().map(|check| display_name(&check.checker).chars().count()).max().unwrap_or(0);
    for check in checks {
        let word = format!("{:<9}", word(check.validity));
        // The title already states the main reason.
        let reason = if facts.is_main_reason(&check.reason) { "" } else { &check.reason };
        let _ = writeln!(
            out,
            "  {} {:width$}  {}",
            paint.validity(check.validity, &word),
            display_name(&check.checker),
            one_line(reason)
        );
    }
    trim_line_ends(out);
}

fn trim_line_ends(out: &mut String) {
    let trimmed: Vec<&str> = out.lines().map(str::trim_end).collect();
    *out = trimmed.join("\n") + "\n";
}

fn explanation(out: &mut String, facts: &Facts<'_>, violation: &Violation<'_>, paint: Paint) {
    let proof = violation.proof;
    let steps = &proof.longest_linearization;
    let subject = violation
        .key
        .as_ref()
        .map_or_else(|| "The history".to_owned(), |key| format!("Key {}", one_line(key)));
    // With a single violation, the title has already named it.
    if facts.violations.len() > 1 {
        let heading = format!("{subject} is not linearizable{}", headline(proof));
        let _ = writeln!(out, "\n{}", paint.bold(&heading));
    } else {
        out.push('\n');
    }
    if let Some(location) = describe_location(proof.operation, &facts.inputs) {
        let _ = writeln!(out, "  {location}");
    }
    if let Some(minimal) = &proof.minimal {
        let subject_and_verb = counterexample::caption_subject(minimal);
        let _ = writeln!(out, "  {subject_and_verb} not linearizable (the distances are not to scale):");
        let diagram = counterexample::abridged(proof, &violation.partition.reason, facts.inputs.history);
        for line in diagram.unwrap_or_default().lines() {
            let _ = writeln!(out, "    {line}");
        }
    }
    served(out, facts, &violation.shown);
    if let Some(faults) = faults_before(proof, &facts.operations, &facts.faults) {
        let _ = writeln!(out, "  {faults}");
    }
    let at = match facts.times {
        Times::Measured => format!(" at {}", facts.times.time(violation.prefix_end_ns)),
        Times::Positions => String::new(),
    };
    if steps.is_empty() && proof.state.is_empty() {
        // The verdict has no linearization of the preceding operations.
        let _ = writeln!(out, "  The violation occurs{at} with event {}.", proof.prefix_end);
        return missing_parts(out, proof);
    }
    let _ = writeln!(
        out,
        "  The violation occurs{at} when #{} returns (event {}). {}",
        proof.operation,
        proof.prefix_end,
        linearized_before(proof, STEPS_SHOWN)
    );
    let shown = &steps[steps.len().saturating_sub(STEPS_SHOWN)..];
    let before = length(proof) - shown.len() as u64;
    if before > 0 {
        let _ = writeln!(out, "    … {} before", plural(before, "operation"));
    }
    let mut table = Table::default();
    for step in shown {
        let process = process_and_times(facts, step.operation);
        table.row([
            format!("#{}", step.operation),
            process,
            one_line(&step.description),
            format!("⇒ {}", one_line(&step.state)),
        ]);
    }
    table.write(out, "    ");
    let has_others = proof.candidates.iter().any(|candidate| candidate.operation != proof.operation);
    let others = if has_others { ", even after other operations in flight" } else { "" };
    let _ =
        writeln!(out, "  Then {}, and #{} cannot come next{others}:", state(&proof.state), proof.operation);
    let mut table = Table::default();
    for candidate in proof.candidates.iter().take(CANDIDATES_SHOWN) {
        let marker = if candidate.operation == proof.operation { "  ← cannot be linearized" } else { "" };
        table.row([
            format!("✗ #{}", candidate.operation),
            process_and_times(facts, candidate.operation),
            one_line(&candidate.description),
            format!("{}{marker}", one_line(&candidate.reason)),
        ]);
    }
    table.write(out, "    ");
    let hidden = proof.candidates.len().saturating_sub(CANDIDATES_SHOWN);
    if hidden > 0 {
        let _ = writeln!(out, "    … and {} more, see the report", count(hidden as u64));
    }
    if proof.candidates.is_empty() {
        let _ = writeln!(out, "    the verdict names no operation in flight.");
    }
    configurations(out, proof);
    missing_parts(out, proof);
}

/// Names the node that served each operation of a proof, and its state at that time.
fn served(out: &mut String, facts: &Facts<'_>, proof: &Proof) {
    let mut groups: Vec<(String, Vec<String>)> = Vec::new();
    for shown in &proof.operations {
        let Some(node) = facts.nodes.serving(shown.position) else { continue };
        let operation = &facts.operations[shown.position];
        let from_ns = operation.invoke_time_ns();
        let state = facts.nodes.describe(node, from_ns, operation.completion().time_ns().unwrap_or(from_ns));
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

/// Lists the other configurations of the search that were possible just before the violation, one per line. Only the HTML report also
/// shows why each of them cannot continue.
fn configurations(out: &mut String, proof: &NonLinearizable) {
    let surviving = &proof.surviving;
    let others = surviving.configurations.get(1..).unwrap_or_default();
    if others.is_empty() {
        return;
    }
    let number = surviving.omitted.saturating_add(others.len() as u64);
    let _ = writeln!(
        out,
        "  {} possible at that moment ({}), but #{} cannot be linearized there either:",
        if number == 1 {
            "1 other configuration was".to_owned()
        } else {
            format!("{} other configurations were", count(number))
        },
        surviving::extent(surviving),
        proof.operation
    );
    for other in others.iter().take(CONFIGURATIONS_SHOWN) {
        let _ =
            writeln!(out, "    {}  ({})", one_line(&other.state), one_line(&surviving::linearized(other)));
    }
    let hidden = number - others.len().min(CONFIGURATIONS_SHOWN) as u64;
    if hidden > 0 {
        let _ = writeln!(out, "    … and {} more", count(hidden));
    }
}

fn missing_parts(out: &mut String, proof: &NonLinearizable) {
    for cut_short in &proof.cut_short {
        let _ = writeln!(
            out,
            "  Missing from this explanation: {}",
            one_line(&surviving::missing_part(cut_short))
        );
    }
}

/// Returns the headline as a suffix, e.g. `: #1258 read 4 instead of 1`, or an empty string if there is none.
pub(crate) fn headline(proof: &NonLinearizable) -> String {
    if proof.headline.is_empty() { String::new() } else { format!(": {}", one_line(&proof.headline)) }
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

/// Formats a state as a clause: `the state is 3`, or the model's own description, such as `register = 3`.
pub(crate) fn state(state: &str) -> String {
    if state.contains(' ') { one_line(state) } else { format!("the state is {}", one_line(state)) }
}

fn process_and_times(facts: &Facts<'_>, operation: u64) -> String {
    let Some(position) = crate::violations::find(&facts.operations, operation) else {
        return "not in this history".to_owned();
    };
    let operation = &facts.operations[position];
    let start = match (operation.invoke_time_ns(), operation.completion().time_ns()) {
        // An end within the first microsecond is shown in nanoseconds, so show the start in the same unit.
        (0, Some(1..1_000)) if facts.times == Times::Measured => "0 ns".to_owned(),
        (start_ns, _) => facts.times.time(start_ns),
    };
    format!(
        "process {}  {start} – {}",
        display_name(operation.process()),
        facts.times.end(operation.completion())
    )
}

/// A table with aligned columns. Widths are measured in characters.
#[derive(Default)]
struct Table(Vec<[String; 4]>);

impl Table {
    fn row(&mut self, cells: [String; 4]) {
        self.0.push(cells);
    }

    fn write(&self, out: &mut String, indent: &str) {
        let width = |column: usize| self.0.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths = [width(0), width(1), width(2)];
        for [a, b, c, d] in &self.0 {
            let [first, second, third] = widths;
            let _ = writeln!(out, "{indent}{a:<first$}  {b:<second$}  {c:<third$}  {d}");
        }
    }
}

fn remaining_violations(out: &mut String, facts: &Facts<'_>) {
    let rest = facts.violations.get(VIOLATIONS_EXPLAINED..).unwrap_or_default();
    if rest.is_empty() {
        return;
    }
    let keys: Vec<String> =
        rest.iter().filter_map(|violation| violation.key.as_deref()).take(20).map(one_line).collect();
    let more = if rest.len() > keys.len() { " …" } else { "" };
    let _ = writeln!(
        out,
        "\n  {} not linearizable: {}{more} (explained in the report)",
        if rest.len() == 1 {
            "1 more key is".to_owned()
        } else {
            format!("{} more keys are", count(rest.len() as u64))
        },
        keys.join(", ")
    );
}

/// Explains transactional anomalies, worst first. Anomalies that the isolation level allows are only named.
fn anomalies(out: &mut String, facts: &Facts<'_>, paint: Paint) {
    let (mut anomalies, mut allowed) = (Vec::new(), BTreeSet::new());
    for check in &facts.inputs.verdict.checks {
        for evidence in &check.evidence {
            let Evidence::Anomaly(anomaly) = evidence else { continue };
            if is_violation(check, evidence) {
                anomalies.push(anomaly);
            } else {
                allowed.insert(anomaly.name.as_str());
            }
        }
    }
    if !allowed.is_empty() {
        let names = one_line(&Vec::from_iter(allowed).join(", "));
        let _ =
            writeln!(out, "\n  Anomalies that this isolation level allows: {names}. The report shows them.");
    }
    for anomaly in anomalies.iter().take(ANOMALIES_EXPLAINED) {
        let _ = writeln!(out, "\n{}", paint.bold(&anomaly_title(anomaly)));
        anomaly_lines(out, anomaly);
    }
    let hidden = anomalies.len().saturating_sub(ANOMALIES_EXPLAINED);
    if hidden > 0 {
        let _ = writeln!(out, "\n  … and {}, see the report", plural(hidden as u64, "more case"));
    }
}

/// `G2-item violates repeatable-read`.
pub(crate) fn anomaly_title(anomaly: &IsolationAnomaly) -> String {
    one_line(&format!("{} violates {}", anomaly.name, anomaly.violates.join(" and ")))
}

/// Lists an anomaly's transactions and the dependencies that form its cycle.
pub(crate) fn anomaly_lines(out: &mut String, anomaly: &IsolationAnomaly) {
    for (number, transaction) in (1..).zip(&anomaly.transactions).take(TRANSACTIONS_SHOWN) {
        let description = shortened(&transaction.description, REASON_LIMIT);
        let operation = transaction.operation;
        let _ = writeln!(out, "  T{number} = #{operation}  {description}");
    }
    if anomaly.dependencies.is_empty() {
        let _ = writeln!(out, "  {}", one_line(&anomaly.what));
    }
    for dependency in anomaly.dependencies.iter().take(TRANSACTIONS_SHOWN) {
        let _ = writeln!(out, "  {:<8}  {}", display_name(&dependency.kind), one_line(&dependency.reason));
    }
    let hidden = anomaly.transactions.len().saturating_sub(TRANSACTIONS_SHOWN);
    if hidden > 0 {
        let _ = writeln!(out, "  … and {} more, see the report", count(hidden as u64));
    }
    if !anomaly.is_shortest {
        out.push_str("  A shorter cycle may exist: the search reached its limit.\n");
    }
}

fn violated_invariants(out: &mut String, facts: &Facts<'_>, paint: Paint) {
    for check in &facts.inputs.verdict.checks {
        let cases = check.all_evidence().filter_map(|evidence| match evidence {
            Evidence::Broken { what, events } => Some(statement(what, events)),
            _ => None,
        });
        let cases: Vec<String> = cases.collect();
        if !cases.is_empty() {
            let _ =
                writeln!(out, "\n{}", paint.bold(&format!("{} is violated", display_name(&check.checker))));
        }
        let first = facts.statements.iter().find(|statement| std::ptr::eq(statement.check, check));
        for (number, case) in cases.iter().take(CASES_SHOWN).enumerate() {
            let _ = writeln!(out, "  {case}");
            first.iter().filter(|_| number == 0).for_each(|first| served(out, facts, &first.proof));
        }
        if cases.len() > CASES_SHOWN {
            let _ = writeln!(
                out,
                "  … and {}, see the report",
                plural((cases.len() - CASES_SHOWN) as u64, "more case")
            );
        }
    }
}

/// Formats a checker's message with its first ten events.
pub(crate) fn statement(what: &str, events: &[u64]) -> String {
    let named: Vec<String> = events.iter().take(10).map(|index| format!("#{index}")).collect();
    let events = if named.is_empty() { String::new() } else { format!("  (events {})", named.join(", ")) };
    format!("{}{events}", shortened(what, 2 * TEXT_LIMIT))
}

fn exercised(out: &mut String, facts: &Facts<'_>) {
    let _ =
        writeln!(out, "\nOperations and faults (the history spans {})", facts.times.duration(facts.end_ns));
    let names = facts.functions.keys().chain(&facts.fault_kinds);
    let width = names.map(|name| display_name(name).chars().count()).max().unwrap_or(0);
    for (name, function) in &facts.functions {
        let counts: Vec<String> = OUTCOMES
            .iter()
            .zip(function.outcomes)
            .map(|(outcome, number)| format!("{:>9} {outcome}", count(number)))
            .collect();
        let _ = write!(out, "  {:width$} {}", display_name(name), counts.join(" "));
        if function.outcomes[0] > 0 && facts.times == Times::Measured {
            let [median, high] =
                [0.5, 0.99].map(|quantile| format_latency(function.latency_us.value_at_quantile(quantile)));
            let _ = write!(out, "   median {median}, p99 {high}");
        }
        out.push('\n');
    }
    if facts.functions.is_empty() {
        out.push_str("  no operations\n");
    }
    for kind in &facts.fault_kinds {
        let of_kind: Vec<_> = facts.faults.iter().filter(|fault| fault.kind == *kind).collect();
        let took_effect = of_kind.iter().filter(|fault| fault.took_effect == Some(true)).count();
        let missed = of_kind.iter().filter(|fault| fault.took_effect == Some(false)).count();
        let number = plural(of_kind.len() as u64, "fault");
        let _ = write!(out, "  {:width$} {number:>12}: {took_effect} took effect", display_name(kind));
        if missed > 0 {
            let _ = write!(out, ", {missed} had no effect");
        }
        if let Some(coverage) = facts.coverage.get(kind) {
            let _ = write!(out, "; {}", coverage_text(coverage));
        }
        out.push('\n');
    }
    let shows_coverage = facts.fault_kinds.iter().any(|kind| facts.coverage.contains_key(kind));
    if let Some(slow_above_us) = facts.slow_above_us.filter(|_| shows_coverage) {
        let threshold = Times::Measured.duration(slow_above_us.saturating_mul(1_000));
        let _ = writeln!(out, "  a slow operation is one that succeeded but took more than {threshold}");
    }
    let not_injected = facts.coverage.iter().filter(|(_, coverage)| coverage.not_injected > 0);
    let not_injected: Vec<String> = not_injected
        .map(|(kind, coverage)| format!("{} {}", count(coverage.not_injected), one_line(kind)))
        .collect();
    if !not_injected.is_empty() {
        let why = "the nemesis was busy, `outage-budget` was spent, or a trigger never fired";
        let _ = writeln!(out, "  not injected: {} ({why})", not_injected.join(", "));
    }
    if let Some(recovery_ms) = facts.recovery_ms.filter(|_| !facts.faults.is_empty()) {
        let _ = writeln!(out, "  recovered {} after the last fault was undone", milliseconds(recovery_ms));
    }
    if facts.faults.is_empty() {
        out.push_str("  no faults\n");
    }
    for line in crate::exercised::lines(facts) {
        let _ = writeln!(out, "  {line}");
    }
}

/// `active for 12.3 s; of 4,000 operations in that time, 31 did not succeed and 12 were slow`.
fn coverage_text(coverage: &KindCoverage) -> String {
    format!(
        "active for {}; of {} in that time, {} did not succeed and {} {} slow",
        milliseconds(coverage.active_ms),
        plural(coverage.operations, "operation"),
        count(coverage.not_ok),
        count(coverage.slow),
        if coverage.slow == 1 { "was" } else { "were" }
    )
}

pub(crate) fn milliseconds(ms: u64) -> String {
    Times::Measured.duration(ms.saturating_mul(1_000_000))
}

fn links(out: &mut String, facts: &Facts<'_>, report: Option<&Path>, paint: Paint) {
    let run = facts.inputs.run;
    if report.is_some() || !run.command.is_empty() {
        out.push('\n');
    }
    if let Some(page) = report {
        let _ = writeln!(out, "report  {}", paint.bold(&page.display().to_string()));
    }
    if !run.command.is_empty() {
        let _ = writeln!(out, "repeat  {}", text::line(&run.command));
    }
}
