//! The section that explains the verdict. Each violation starts with its diagram and its context. A
//! collapsed part follows, with the longest linearization and the model's reason for rejecting each
//! pending operation.

use labrys_checker::verdict::{
    Candidate, Evidence, IsolationAnomaly, LinearizedOperation, NonLinearizable, Validity,
};
use labrys_history::Completion;
use maud::{Html, html};

use super::sections::head;
use super::{badge, context, diagram, key_fragment, operation_link};
use crate::columns::VIOLATIONS_LIMIT;
use crate::counterexample;
use crate::cycle;
use crate::describe::{LINEARIZABLE, count, display_name, plural, shortened};
use crate::facts::{Facts, REASON_LIMIT};
use crate::logs::Logs;
use crate::proof::{Part, Statement, elided, part_in};
use crate::summary;
use crate::violations::{Violation, find};

/// Maximum number of violations that are explained. The rest are only named.
const VIOLATIONS_EXPLAINED: usize = 50;
/// Number of invariant violations and anomalies that are shown with their nodes, faults and logs.
const STATEMENTS_DETAILED: usize = 30;
/// Number of invariant violations and anomalies that are visible without expanding.
const STATEMENTS_SHOWN: usize = 4;
const CANDIDATES: &str = "This proof does not say which of those with ✗? is wrong. ";
const NOT_TO_SCALE: &str = "Time runs to the right and is not to scale.";
/// Number of final linearization steps that are visible without expanding.
const STEPS_SHOWN: usize = 10;
/// Number of earlier linearization steps that all violations share. Each takes about 300 bytes.
const EARLIER_STEPS: usize = 500;
/// Size budget of the articles about keys, and of those about other violations.
const ARTICLES_BYTES: usize = 600_000;
/// Maximum number of operations in flight, or of transactions of an anomaly, that are listed.
const STEPS_LIMIT: usize = 2_000;
/// Column headings of the linearization table.
const STEP_COLUMNS: [&str; 6] =
    ["position", "operation", "process", "call", "interval", "resulting state"];
/// Maximum length of untrusted text, in characters.
const TEXT_LIMIT: usize = 300;

pub(super) fn is_needed(facts: &Facts<'_>) -> bool {
    let verdict = facts.inputs.verdict;
    verdict.validity != Validity::Valid || !facts.violations.is_empty()
}

pub(crate) fn section(facts: &Facts<'_>, logs: &Logs<'_>) -> Html {
    if !is_needed(facts) && facts.statements.is_empty() {
        return html! {};
    }
    let violations = facts.violations.iter().take(VIOLATIONS_EXPLAINED).enumerate();
    let articles = within_budget(
        violations.map(|(number, violation)| violation_article(facts, logs, violation, number)),
    );
    let rest = &facts.violations[articles.len()..];
    html! {
        section #explanation {
            @match facts.inputs.verdict.validity {
                Validity::Valid => h2 { "Anomalies that this isolation level allows" },
                Validity::Unknown(_) => h2 { "Why the verdict is unknown" },
                Validity::Invalid => h2.unseen { "Why the run is invalid" },
            }
            @if facts.leading_statement().is_some() { (statements(facts, logs)) }
            @for article in &articles { (article) }
            @if !rest.is_empty() {
                p {
                    "Also not linearizable (" (plural(rest.len(), "more key")) "): "
                    @for violation in rest.iter().take(1_000) {
                        @if let Some(key) = &violation.key {
                            a href=(key_fragment(key)) { (shortened(key, 40)) }
                            " "
                        }
                    }
                }
            }
            @if facts.leading_statement().is_none() { (statements(facts, logs)) }
            @if let Some(levels) = summary::levels(facts.inputs.verdict, true) { p { (levels) } }
            (undecided(facts))
        }
    }
}

/// Takes articles until they exceed [`ARTICLES_BYTES`].
fn within_budget(articles: impl Iterator<Item = Html>) -> Vec<Html> {
    let mut taken = Vec::new();
    let mut bytes = 0;
    for article in articles {
        let text = article.into_string();
        bytes += text.len();
        taken.push(Html::from_already_escaped(text));
        if bytes > ARTICLES_BYTES {
            break;
        }
    }
    taken
}

/// Renders a collapsible article for the violation at position `number` of the timeline's list.
/// Only the leading one is expanded.
fn article(number: usize, is_violation: bool, leads: bool, title: &Html, body: &Html) -> Html {
    html! {
        details.violation.allowed[!is_violation] open[leads] {
            summary {
                (title) " "
                a.show href={ "#violation=" (number) } { "show in the timeline" }
            }
            (body)
        }
    }
}

fn violation_article(
    facts: &Facts<'_>,
    logs: &Logs<'_>,
    violation: &Violation<'_>,
    number: usize,
) -> Html {
    let found = violation.proof;
    let reason = &violation.proof.what;
    let title = html! {
        (found.anomaly.title())
        @if let Some(key) = &violation.key { " on key " code { (shortened(key, 80)) } }
        (summary::headline(found))
    };
    let body = html! {
        @if !facts.is_main_reason(reason) { p.reason { (shortened(reason, 600)) } }
        figure {
            (diagram::html(facts, &violation.shown, Some(found)))
            figcaption { (caption(violation)) }
        }
        (context::html(facts, logs, &violation.shown, &[]))
        @if !found.state.is_empty() {
            details.search-result {
                summary { "The longest linearization, and why nothing can follow it" }
                @if violation.checker == labrys_checker::Linearizable::NAME {
                    p.soft { (LINEARIZABLE) }
                }
                (prefix(facts, violation))
                (linearization(facts, found))
                p.state {
                    "Then "
                    strong { (summary::state(&shortened(&found.state, TEXT_LIMIT))) }
                    "."
                }
                (candidates(facts, found))
                (configurations(found))
            }
        }
        (missing_parts(found))
    };
    article(number, true, number == 0 && facts.leading_violation().is_some(), &title, &body)
}

fn caption(violation: &Violation<'_>) -> Html {
    let shown = &violation.shown;
    html! {
        @match &violation.proof.minimal {
            Some(minimal) => {
                (counterexample::caption(minimal))
                @if !minimal.is_minimal { "; fewer may be enough" } ". "
            },
            None => "The last operations before the violation. ",
        }
        @if let Some(omitted) = &shown.omitted { strong { (omitted) } " " }
        @if shown.operations.iter().any(|shown| shown.part == Part::Candidate) { (CANDIDATES) }
        @if shown.operations.iter().any(|shown| shown.part == Part::Context) {
            "Dotted bars are not among them; the explanation mentions them. "
        }
        (NOT_TO_SCALE)
    }
}

fn prefix(facts: &Facts<'_>, violation: &Violation<'_>) -> Html {
    let proof = violation.proof;
    let returned = violation.operation.and_then(|at| facts.operations[at].completion().index());
    html! {
        p {
            "The violation occurs at " strong { (facts.times.time(violation.shown.at_ns)) }
            @if returned.is_none_or(|event| event == proof.prefix_end) {
                ", when " (operation_link(proof.operation)) " returns"
            }
            " (event " (proof.prefix_end) "). "
            (summary::linearized_before(proof, STEPS_SHOWN))
        }
    }
}

fn linearization(facts: &Facts<'_>, proof: &NonLinearizable) -> Html {
    let steps = &proof.longest_linearization;
    let hidden = steps.len().saturating_sub(STEPS_SHOWN);
    let first = hidden.saturating_sub(EARLIER_STEPS / facts.violations.len());
    // The number of steps up to `position`, including those that the verdict omits.
    let before = |position: usize| proof.omitted_steps.saturating_add(position as u64);
    let numbered = |from: usize| (from + 1..).map(before).zip(&steps[from..]);
    html! {
        @if hidden > 0 {
            details {
                summary { (plural(before(hidden), "operation")) " before" }
                @if before(first) > 0 {
                    p.soft { "The first " (count(before(first))) " are not listed." }
                }
                div.scroll {
                    table {
                        (head(&STEP_COLUMNS))
                        tbody {
                            @for (number, step) in numbered(first).take(hidden - first) {
                                (step_row(facts, number, step))
                            }
                        }
                    }
                }
            }
        }
        div.scroll {
            table.steps {
                (head(&STEP_COLUMNS))
                tbody {
                    @for (number, step) in numbered(hidden) { (step_row(facts, number, step)) }
                    @if steps.is_empty() {
                        tr { td colspan="6" { "No operations: this is the initial state." } }
                    }
                }
            }
        }
    }
}

fn step_row(facts: &Facts<'_>, number: u64, step: &LinearizedOperation) -> Html {
    html! { tr data-operation=(step.operation) {
        td.number { (count(number)) }
        td { (operation_link(step.operation)) }
        (operation_cells(facts, step.operation, &step.description))
        td { (shortened(&step.state, TEXT_LIMIT)) }
    } }
}

/// Renders an operation's process, description and times as three table cells.
fn operation_cells(facts: &Facts<'_>, index: u64, description: &str) -> Html {
    let description = html! { td.what { (shortened(description, TEXT_LIMIT)) } };
    let Some(position) = find(&facts.operations, index) else {
        return html! { td { "?" } (description) td.soft { "not in this history" } };
    };
    let operation = &facts.operations[position];
    let begin_ns = operation.invoke_time_ns();
    let end_ns = match operation.completion() {
        Completion::Ok { time_ns, .. } | Completion::Fail { time_ns, .. } => Some(time_ns),
        Completion::Info { .. } => None,
    };
    html! {
        td.number { (display_name(operation.process())) }
        (description)
        td.times {
            (facts.times.time(begin_ns)) " – " (facts.times.end(operation.completion()))
            @if let Some(end_ns) = end_ns {
                " " span.soft { "(" (facts.times.duration(end_ns.saturating_sub(begin_ns))) ")" }
            }
        }
    }
}

fn candidates(facts: &Facts<'_>, proof: &NonLinearizable) -> Html {
    let row = |candidate: &Candidate| {
        let is_offending = candidate.operation == proof.operation;
        html! {
            tr class=[is_offending.then_some("unplaceable")] data-operation=(candidate.operation) {
                td { "✗ " (operation_link(candidate.operation)) }
                (operation_cells(facts, candidate.operation, &candidate.description))
                td {
                    (shortened(&candidate.reason, TEXT_LIMIT))
                    @if is_offending { " " strong { "← cannot be linearized" } }
                }
            }
        }
    };
    html! {
        @if proof.candidates.is_empty() {
            p { "The verdict names no operation in flight." }
        } @else {
            div.scroll {
                table.candidates {
                    caption { "No operation in flight makes #" (proof.operation) " possible" }
                    (head(&["operation", "process", "call", "interval", "reason"]))
                    tbody {
                        @for candidate in proof.candidates.iter().take(STEPS_LIMIT) {
                            (row(candidate))
                        }
                    }
                }
            }
        }
    }
}

/// Renders the other configurations that were possible just before the violation. A configuration
/// is a state of the model together with the pending operations that were linearized to reach it.
fn configurations(proof: &NonLinearizable) -> Html {
    let surviving = &proof.surviving;
    let others = surviving.configurations.get(1..).unwrap_or_default();
    let reason = |candidate: &Candidate| {
        html! {
            li {
                "✗ " (operation_link(candidate.operation)) " "
                (shortened(&candidate.description, TEXT_LIMIT)) ": "
                (shortened(&candidate.reason, TEXT_LIMIT))
            }
        }
    };
    html! {
        @if !others.is_empty() {
            details.surviving {
                summary {
                    "Other orders lead to "
                    @if !surviving.is_all { "at least " }
                    (plural(surviving.omitted.saturating_add(others.len() as u64), "other state"))
                    ", where #" (proof.operation) " is not possible either"
                }
                @for other in others {
                    p {
                        strong { (shortened(&other.state, TEXT_LIMIT)) }
                        " (" (crate::surviving::linearized(other)) ")"
                    }
                    ul { @for candidate in &other.candidates { (reason(candidate)) } }
                }
                @if surviving.omitted > 0 { p.soft { "… and " (count(surviving.omitted)) " more" } }
            }
        }
    }
}

fn missing_parts(proof: &NonLinearizable) -> Html {
    html! {
        @for cut_short in &proof.cut_short {
            p.soft {
                "Missing from this explanation: "
                (shortened(&crate::surviving::missing_part(cut_short), TEXT_LIMIT))
            }
        }
    }
}

/// Renders violated invariants and transactional anomalies.
fn statements(facts: &Facts<'_>, logs: &Logs<'_>) -> Html {
    let first = facts.violations.len().min(VIOLATIONS_LIMIT);
    let render = |(position, statement): (usize, &Statement<'_>)| {
        let is_detailed = position < STATEMENTS_DETAILED;
        let leads = position == 0 && facts.leading_statement().is_some();
        let (title, evidence) = match statement.evidence {
            Evidence::Anomaly(anomaly) => {
                let mut title = summary::anomaly_title(anomaly);
                // The header has the sentence of the leading anomaly.
                if !leads {
                    title += &format!(": {}", shortened(&anomaly.what, TEXT_LIMIT));
                }
                (title, anomaly_body(facts, anomaly))
            }
            Evidence::Broken(_) | Evidence::NonLinearizable(_) => {
                broken_invariant(facts, statement)
            }
        };
        let has = |part| statement.proof.operations.iter().any(|shown| shown.part == part);
        let body = html! {
            div.evidence {
                div { (evidence) }
                figure {
                    (diagram::html(facts, &statement.proof, None))
                    @if !statement.proof.operations.is_empty() {
                        figcaption {
                            @if let Some(omitted) = &statement.proof.omitted {
                                strong { (omitted) } " "
                            }
                            @if has(Part::Candidate) { (CANDIDATES) }
                            @if has(Part::Context) {
                                "Dotted bars are not part of the violation; the explanation \
                                 mentions them. "
                            }
                            (NOT_TO_SCALE)
                        }
                    }
                }
            }
            @if is_detailed { (context::html(facts, logs, &statement.proof, &statement.events)) }
        };
        article(first + position, statement.is_violation, leads, &html! { (title) }, &body)
    };
    let articles = within_budget(facts.statements.iter().enumerate().map(render));
    let omitted = facts.statements.len() - articles.len();
    let (shown, hidden) = articles.split_at(articles.len().min(STATEMENTS_SHOWN));
    html! {
        @for article in shown { (article) }
        @if !hidden.is_empty() {
            details {
                summary { (plural(hidden.len(), "more case")) }
                @for article in hidden { (article) }
            }
        }
        @if omitted > 0 {
            p.left-out {
                "The timeline and the verdict have " (plural(omitted, "more case")) "."
            }
        }
    }
}

/// Returns the title of a violated invariant, and a list of links to its events. The list is empty
/// if the diagram shows all of them.
fn broken_invariant(facts: &Facts<'_>, statement: &Statement<'_>) -> (String, Html) {
    let title = shortened(&statement.evidence.summary(), 600);
    let events = &statement.events;
    let drawn = statement.proof.operations.iter().filter(|shown| shown.part != Part::Context);
    let links = html! {
        @if events.len() > drawn.count() {
            p.soft {
                (plural(events.len(), "event")) ": "
                @for index in events.iter().take(200) { (event_link(facts, *index)) " " }
            }
        }
    };
    (title, links)
}

/// Renders a transactional anomaly as a cycle, or else as text.
fn anomaly_body(facts: &Facts<'_>, anomaly: &IsolationAnomaly) -> Html {
    let describe_node = |index: u64| {
        let node =
            find(&facts.operations, index).and_then(|position| facts.nodes.serving(position));
        node.map(|node| format!("on {}", node.name)).unwrap_or_default()
    };
    html! {
        @if let Some(picture) = cycle::svg(anomaly, describe_node) {
            figure {
                (picture)
                figcaption { "Each transaction must precede the next, and the last the first." }
            }
            @if !elided(anomaly).is_empty() {
                details { summary { "The whole cycle" } (anomaly_list(anomaly)) }
            }
        } @else {
            (anomaly_list(anomaly))
        }
        @if !anomaly.is_shortest {
            p.soft { "A shorter cycle may exist: the search reached its limit." }
        }
    }
}

/// Lists the transactions and the dependencies of an anomaly.
fn anomaly_list(anomaly: &IsolationAnomaly) -> Html {
    let transactions = (1..).zip(&anomaly.transactions);
    let dependencies = anomaly.dependencies.iter().zip(anomaly.sentences());
    html! {
        ul.transactions {
            @for (number, transaction) in transactions.take(STEPS_LIMIT) {
                li {
                    (part_in(anomaly, number - 1).sign())
                    "T" (number) " = " (operation_link(transaction.operation)) " "
                    code { (shortened(&transaction.description(), TEXT_LIMIT)) }
                }
            }
        }
        ol {
            @for (dependency, sentence) in dependencies.take(STEPS_LIMIT) {
                li {
                    (shortened(&sentence, TEXT_LIMIT)) " "
                    span.soft { "(" (dependency.kind.name()) ")" }
                }
            }
        }
    }
}

fn event_link(facts: &Facts<'_>, index: u64) -> Html {
    html! {
        @match facts.inputs.history.event(index) {
            _ if find(&facts.operations, index).is_some() => (operation_link(index)),
            Some(event) => a href=(format!("#t={}", event.time_ns)) {
                (index) " (" (display_name(event.process)) " " (display_name(event.f)) " at "
                (facts.times.time(event.time_ns)) ")"
            },
            None => span { (index) },
        }
    }
}

fn undecided(facts: &Facts<'_>) -> Html {
    let mut checks = crate::scope::checks(facts.inputs.verdict);
    checks.retain(|check| check.validity.is_unknown());
    html! {
        @for check in checks {
            div.undecided {
                p {
                    (badge(check.validity)) " "
                    strong { (display_name(&check.checker)) }
                    ": "
                    @if check.reason.is_empty() {
                        "the check gave no reason."
                    } @else {
                        (shortened(&check.reason, REASON_LIMIT))
                    }
                }
                ul {
                    @let unknown = check
                        .partitions
                        .iter()
                        .filter(|partition| partition.validity.is_unknown());
                    @for partition in unknown.take(VIOLATIONS_EXPLAINED) {
                        @let key = crate::violations::key_text(&partition.key);
                        li {
                            @if let Some(key) = &key {
                                a href=(key_fragment(key)) { "key " (shortened(key, 60)) }
                                ": "
                            }
                            (shortened(&partition.reason, REASON_LIMIT))
                        }
                    }
                }
            }
        }
        @if facts.inputs.verdict.checks.is_empty() {
            p { "Nothing was checked, so the verdict is unknown." }
        }
    }
}
