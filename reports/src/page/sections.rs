//! All sections of the page except the header and the explanation.

use std::collections::BTreeMap;

use labrys_checker::coverage::{FaultCoverage, FunctionCoverage};
use labrys_checker::verdict::{CheckVerdict, Validity};
use labrys_history::EventRef;
use labrys_sanitize::text;
use labrys_sort::SharedSort as _;
use maud::{Html, html};

use super::head::{file_link, overview};
use super::{badge, key_fragment};
use crate::columns::Held;
use crate::coverage::tally_text;
use crate::describe::{Times, count, display_name, format_latency, plural, shortened};
use crate::excerpt::{self, FAULTS_LIMIT, Focus};
use crate::facts::{Facts, KeyFacts, REASON_LIMIT};
use crate::faults::{Family, Fault, effect};
use crate::logs::{File, Logs};
use crate::partition;

/// Number of table rows that are visible without expanding.
const ROWS_SHOWN: usize = 30;
/// Number of valid keys that are visible without expanding.
const KEYS_SHOWN: usize = 200;
/// Maximum number of links to valid keys, and to other keys.
const KEYS_LIMIT: usize = 1_000;
/// Only this many faults, the closest to the violations, get a graph of the network partition that
/// they caused.
const GRAPHS_LIMIT: usize = 150;
/// Maximum number of observations listed, and of terms.
const OBSERVATIONS_LIMIT: usize = 500;
/// Maximum length of untrusted text in a table, in characters.
const TEXT_LIMIT: usize = 300;

pub(super) fn configuration(facts: &Facts<'_>) -> Html {
    let pairs = &facts.inputs.run.configuration;
    if pairs.is_empty() {
        return html! {};
    }
    html! {
        section #configuration {
            h2 { "Configuration" }
            dl.pairs {
                @for (name, value) in pairs {
                    div { dt { (display_name(name)) } dd { (text::line(value)) } }
                }
            }
        }
    }
}

pub(super) fn exercised(facts: &Facts<'_>) -> Html {
    html! {
        section #exercised {
            h2 { "What the run exercised" }
            (overview(facts))
            div.columns {
                div.scroll { (functions(facts)) }
                div.scroll { (checks(facts)) }
            }
            (coverage(facts))
        }
    }
}

pub(super) fn longest_outage(facts: &Facts<'_>) -> Option<String> {
    crate::outages::longest(facts.inputs.verdict.coverage.as_ref()?)
}

pub(super) fn outages(facts: &Facts<'_>, svg: Option<&str>) -> Html {
    html! {
        @if let Some(longest) = longest_outage(facts) {
            section.plot #outages {
                h2 { "Outages" }
                p { "Time without a write on the healthy nodes: " (longest) "." }
                @if let Some((coverage, svg)) = facts.inputs.verdict.coverage.as_ref().zip(svg) {
                    (crate::outages::figure(&coverage.outages, svg))
                }
            }
        }
    }
}

fn functions(facts: &Facts<'_>) -> Html {
    let measured = facts.times == Times::Measured;
    let row =
        |name: &str, outcomes: [u64; 3], latency_us: Option<&hdrhistogram::Histogram<u64>>| {
            let duration = |quantile: f64| match latency_us {
                Some(latency) if !latency.is_empty() => {
                    format_latency(latency.value_at_quantile(quantile))
                }
                _ => "–".to_owned(),
            };
            html! {
                tr {
                    th scope="row" { (shortened(name, 60)) }
                    @for number in outcomes { td.number { (count(number)) } }
                    @for quantile in [0.5, 0.99, 1.0] { td.number { (duration(quantile)) } }
                }
            }
        };
    html! {
        table {
            caption {
                "Operation counts, and latency of successful operations"
                @if facts.inputs.verdict.long_run.is_some() { ", of those in the timeline" }
            }
            (head(&["function", "ok", "fail", "info", "median", "p99", "max"]))
            tbody {
                @for (name, f) in &facts.functions {
                    (row(name, f.outcomes, measured.then_some(&f.latency_us)))
                }
            }
            @if facts.functions.len() > 1 {
                tfoot { (row("all", facts.outcomes_in_history(), None)) }
            }
            @if facts.functions.is_empty() { tbody { tr { td colspan="7" { "No operations." } } } }
        }
    }
}

fn checks(facts: &Facts<'_>) -> Html {
    let row = |check: &CheckVerdict| {
        let invalid = check.partitions.iter().filter(|p| p.validity == Validity::Invalid).count();
        html! {
            tr {
                th scope="row" { (display_name(&check.checker)) }
                td { (badge(check.validity)) }
                td {
                    @if !facts.is_main_reason(&check.reason) {
                        (shortened(&check.reason, REASON_LIMIT))
                    }
                    @if check.partitions.iter().any(|partition| !partition.key.is_null()) {
                        " "
                        span.soft {
                            "(" (plural(check.partitions.len(), "key")) ", " (count(invalid))
                            " invalid)"
                        }
                    }
                    (statistics(check))
                }
            }
        }
    };
    let checks = &crate::scope::checks(facts.inputs.verdict);
    html! {
        table {
            caption { "Checks" }
            (head(&["checker", "verdict", "reason"]))
            tbody {
                @for check in checks { (row(check)) }
                @if checks.is_empty() { tr { td colspan="3" { "Nothing was checked." } } }
            }
        }
    }
}

fn statistics(check: &CheckVerdict) -> Html {
    html! {
        @if !check.statistics.is_empty() {
            details {
                summary { "Statistics" }
                dl.pairs.small {
                    @for (name, value) in &check.statistics {
                        div {
                            dt { (display_name(name)) }
                            dd { (shortened(&value.to_string(), 400)) }
                        }
                    }
                }
            }
        }
    }
}

pub(crate) fn faults(facts: &Facts<'_>) -> Html {
    let has_effects = facts.faults.iter().any(|fault| fault.took_effect.is_some());
    let with_graph = excerpt::faults(facts, GRAPHS_LIMIT).kept;
    let row = |(number, fault): (usize, &Fault)| {
        let end_ns = fault.end_ns(facts.end_ns);
        let (class, sign) = match fault.took_effect {
            Some(true) => ("effect", "✓ "),
            Some(false) => ("missed", "✗ "),
            None => ("soft", ""),
        };
        let is_active = facts.is_running && fault.undone_ns.is_none();
        html! {
            tr.part[fault.within.is_some()] {
                th scope="row" { (display_name(fault.kind())) }
                td id={ "fault-" (number) } {
                    (shortened(&fault.what, TEXT_LIMIT))
                    @if with_graph.iter().any(|other| std::ptr::eq(*other, fault)) {
                        @if let Some(graph) = partition::svg(fault, &facts.nodes) { (graph) }
                    }
                }
                td.number {
                    a href=(format!("#t={}-{}", fault.began_ns, end_ns)) {
                        (facts.times.time(fault.began_ns))
                    }
                }
                td.number {
                    (facts.times.duration(end_ns.saturating_sub(fault.began_ns)))
                    @if is_active {
                        @if fault.is_applied { " (active)" } @else { " (being applied)" }
                    } @else if fault.undone_ns.is_none() {
                        " (never undone)"
                    }
                }
                @if has_effects {
                    td.(class) {
                        @if is_active && fault.took_effect.is_none() {
                            "not known yet"
                        } @else {
                            (sign) (effect(fault))
                        }
                    }
                }
                td {
                    (shortened(&fault.evidence, TEXT_LIMIT))
                    @let texts = fault.discarded.iter().chain(&fault.output);
                    @for (node, text) in texts.take(ROWS_SHOWN) {
                        p.soft { (display_name(node)) ": " (shortened(text, TEXT_LIMIT)) }
                    }
                    @for error in &fault.errors { p.error { (shortened(error, TEXT_LIMIT)) } }
                }
            }
        }
    };
    let mut kept: Vec<_> =
        excerpt::faults(facts, FAULTS_LIMIT).kept.into_iter().enumerate().collect();
    // The parts of a user's fault follow it.
    let numbers: BTreeMap<_, _> = kept.iter().map(|(number, fault)| (fault.id, *number)).collect();
    kept.shared_sort_by_key(|(number, fault)| *numbers.get(&fault.within).unwrap_or(number));
    let rows: Vec<Html> = kept.into_iter().map(row).collect();
    let mut columns = vec!["fault", "details", "start", "duration"];
    if has_effects {
        columns.push("took effect?");
    }
    columns.push("evidence");
    html! {
        @if !rows.is_empty() {
            section #faults {
                h2 { "Faults" }
                (left_out(facts, rows.len(), facts.faults.len(), "faults"))
                (table("A partition's graph shows the links that still work", &columns, &rows))
            }
        }
    }
}

/// Renders a note that the page includes only `kept` of `all` items, if any were left out.
fn left_out(facts: &Facts<'_>, kept: usize, all: usize, things: &str) -> Html {
    html! {
        @if kept < all {
            p.left-out {
                "This page holds " (count(kept)) " of the " (count(all)) " " (things)
                ": those closest to "
                @if excerpt::proofs(facts).next().is_some() {
                    "the violations"
                } @else {
                    "the start and the end of the run"
                }
                ". The others are only in the history file."
            }
        }
    }
}

fn coverage(facts: &Facts<'_>) -> Html {
    let Some(coverage) = &facts.inputs.verdict.coverage else { return html! {} };
    let function =
        |(name, FunctionCoverage { before, during, after }): (&String, &FunctionCoverage)| {
            html! {
                tr {
                    th scope="row" { (display_name(name)) }
                    @for tally in [before, during, after] {
                        td { (shortened(&tally_text(tally), TEXT_LIMIT)) }
                    }
                }
            }
        };
    let family = |(name, faults): (&String, &FaultCoverage)| {
        html! {
            tr {
                th scope="row" { (display_name(name)) }
                td.number { (count(faults.applied)) }
                td.number { (count(faults.skipped)) }
                td.number.missed[faults.took_effect == 0] { (count(faults.took_effect)) }
                td { (shortened(&tally_text(&faults.operations), TEXT_LIMIT)) }
            }
        }
    };
    let functions: Vec<Html> = coverage.functions.iter().map(function).collect();
    let families: Vec<Html> = coverage.faults.iter().map(family).collect();
    let property = |cells: [String; 3]| {
        html! { tr { @for cell in cells { td { (shortened(&cell, TEXT_LIMIT)) } } } }
    };
    let properties: Vec<Html> =
        crate::coverage::properties(facts).into_iter().map(property).collect();
    html! {
        (table("Properties", &["property", "kind", "outcome"], &properties))
        (table(
            "Successful operations, and their nodes",
            &["function", "before the faults", "during the faults", "after the faults"],
            &functions,
        ))
        (table(
            "Faults by family",
            &["family", "applied", "skipped", "took effect", "successful operations meanwhile"],
            &families,
        ))
    }
}

/// Renders the head of a table.
pub(crate) fn head(columns: &[&str]) -> Html {
    html! { thead { tr { @for name in columns { th scope="col" { (name) } } } } }
}

/// Renders a table whose rows beyond [`ROWS_SHOWN`] are collapsed, or nothing if it has no rows.
fn table(caption: &str, columns: &[&str], rows: &[Html]) -> Html {
    if rows.is_empty() {
        return html! {};
    }
    let head = head(columns);
    let (shown, hidden) = rows.split_at(rows.len().min(ROWS_SHOWN));
    html! {
        div.scroll { table {
            caption { (caption) }
            (head)
            tbody { @for row in shown { (row) } }
        } }
        @if !hidden.is_empty() {
            details { summary { (hidden.len()) " more" }
                div.scroll { table { (head) tbody { @for row in hidden { (row) } } } } }
        }
    }
}

/// Renders the container of the interactive timeline, with the static SVG as a fallback for print
/// and for browsers without JavaScript.
pub(super) fn timeline(facts: &Facts<'_>, held: &Held, svg: &str) -> Html {
    html! {
        section #timeline {
            h2 { "Timeline" }
            (left_out(facts, held.count(), facts.operations.len(), "operations"))
            div #interactive hidden { }
            figure.static {
                (Html::from_already_escaped(svg.to_owned()))
                figcaption {
                    "The "
                    @if facts.violations.is_empty() {
                        "beginning of the run"
                    } @else {
                        "first violation"
                    }
                    " as a static picture, with only the counterexample if it would be crowded. "
                    "The interactive timeline needs JavaScript."
                }
            }
        }
    }
}

/// Renders the container of the log viewer, and links to the log files.
pub(super) fn logs(facts: &Facts<'_>, logs: &Logs<'_>) -> Html {
    let has_clock_faults = facts.faults.iter().any(|fault| fault.family == Family::Clock);
    let is_placed_by_timestamps =
        |file: &File<'_>| file.included > 0 && file.log.arrivals.is_empty();
    html! {
        @if !logs.lines.is_empty() || !logs.files.is_empty() {
            section #logs {
                h2 { "Logs" }
                div #log-viewer { noscript { p { "The merged logs need JavaScript." } } }
                ul.files {
                    @for file in &logs.files {
                        li {
                            (file_link(&file.log.path)) " "
                            span.soft {
                                (plural(file.lines, "line"))
                                @if file.included == 0 && file.lines > 0 {
                                    ", not merged: no known timestamps"
                                } @else if file.is_truncated {
                                    ", " (count(file.included))
                                    " merged: those near faults and the violation"
                                }
                            }
                        }
                    }
                }
                @if logs.omitted_events > 0 {
                    p.left-out {
                        "Left out: " (plural(logs.omitted_events, "event"))
                        " of the nemesis and the observer."
                    }
                }
                @if logs.files.is_empty() {
                    p.soft {
                        "The nodes left no logs. These are the events of the nemesis and the \
                         observer."
                    }
                } @else if has_clock_faults && logs.files.iter().any(is_placed_by_timestamps) {
                    p.soft {
                        "For some of these files, Labrys does not know when the lines arrived. \
                         They are placed by their own timestamps, which clock faults can shift."
                    }
                }
            }
        }
    }
}

/// Renders a plot over time, or a note if the history has no times.
pub(crate) fn plot(facts: &Facts<'_>, id: &str, title: &str, svg: &str) -> Html {
    html! {
        section.plot id=(id) {
            h2 { (title) }
            @match facts.times {
                Times::Measured => figure { (Html::from_already_escaped(svg.to_owned())) },
                Times::Positions => p.none { "The history has no times, only an order of events." },
            }
        }
    }
}

pub(super) fn keys(facts: &Facts<'_>, held: &Held) -> Html {
    if facts.keys.is_empty() {
        return html! {};
    }
    let (mut bad, mut good): (Vec<&KeyFacts>, Vec<&KeyFacts>) =
        facts.keys.iter().partition(|key| key.validity > Some(Validity::Valid));
    good.retain(|key| key.operations == 0 || held.keys.contains(&key.text));
    good.truncate(KEYS_LIMIT);
    bad.truncate(KEYS_LIMIT);
    let omitted = facts.keys.len() - good.len() - bad.len();
    let (shown, hidden) = good.split_at(good.len().min(KEYS_SHOWN));
    html! {
        section #keys {
            h2 { "Keys" }
            p { "Select a key to show only its operations in the timeline." }
            @if omitted > 0 {
                p.left-out {
                    "Left out: " (plural(omitted, "key")) ". The verdict covers them too."
                }
            }
            @if !bad.is_empty() { (key_list(&bad)) }
            (key_list(shown))
            @if !hidden.is_empty() {
                details { summary { (plural(hidden.len(), "more key")) } (key_list(hidden)) }
            }
        }
    }
}

fn key_list(keys: &[&KeyFacts]) -> Html {
    html! {
        ul.keys {
            @for key in keys {
                @let class = key.validity.map_or("soft", Validity::name);
                @let sign = match key.validity {
                    Some(Validity::Valid) => "✓ ",
                    Some(Validity::Unknown(_)) => "? ",
                    Some(Validity::Invalid) => "✗ ",
                    None => "",
                };
                li.(class) {
                    a href=(key_fragment(&key.text)) title=(shortened(&key.reason, 120)) {
                        (sign) (shortened(&key.text, 60))
                    }
                    " "
                    span.soft { (count(key.operations)) }
                }
            }
        }
    }
}

pub(super) fn has_observations(facts: &Facts<'_>) -> bool {
    !facts.leaders.is_empty() || !facts.observations.is_empty()
}

pub(super) fn observer(facts: &Facts<'_>) -> Html {
    if !has_observations(facts) {
        return html! {};
    }
    // For each group and term, or each change in a system without terms: when a leader was first
    // seen, and the distinct leaders.
    let mut by_term: BTreeMap<_, (u64, Vec<&str>)> = BTreeMap::new();
    for seen in &facts.leaders {
        let group = facts.nodes.groups.get(&seen.node);
        let change = seen.term.is_none().then_some(seen.time_ns);
        let (_, nodes) =
            by_term.entry((group, seen.term, change)).or_insert((seen.time_ns, Vec::new()));
        if !nodes.contains(&seen.node.as_str()) {
            nodes.push(&seen.node);
        }
    }
    let terms =
        Focus::of(facts).closest(&by_term, OBSERVATIONS_LIMIT, |(_, (at_ns, _))| (*at_ns, *at_ns));
    let rows: Vec<Html> = terms
        .kept
        .iter()
        .map(|((group, term, _), (first_ns, nodes))| {
            html! {
                tr {
                    th scope="row" {
                        @if let Some(group) = group { (shortened(group, TEXT_LIMIT)) ": " }
                        (term.map_or_else(|| "–".to_owned(), |term| term.to_string()))
                    }
                    td { (shortened(&nodes.join(", "), TEXT_LIMIT)) }
                    td.number {
                        a href=(format!("#t={first_ns}")) { (facts.times.time(*first_ns)) }
                    }
                }
            }
        })
        .collect();
    html! {
        section #observer {
            h2 { "Leaders and other observations" }
            (left_out(facts, rows.len(), by_term.len(), "terms"))
            (table("Leaders, by term", &["term", "leader", "first seen at"], &rows))
            (observations(facts))
        }
    }
}

fn observations(facts: &Facts<'_>) -> Html {
    let row = |seen: EventRef<'_>| {
        let mut detail = seen.value.unquoted();
        detail.extend(seen.error().map(|error| format!(" ({})", error.unquoted())));
        html! {
            tr {
                td.number {
                    a href=(format!("#t={}", seen.time_ns)) { (facts.times.time(seen.time_ns)) }
                }
                th scope="row" { (display_name(seen.f)) }
                td {
                    (shortened(&detail, TEXT_LIMIT)) " "
                    span.soft { "(event " (seen.index) ")" }
                }
            }
        }
    };
    let listed =
        Focus::of(facts).closest(facts.observations.iter().copied(), OBSERVATIONS_LIMIT, |seen| {
            (seen.time_ns, seen.time_ns)
        });
    let rows: Vec<Html> = listed.kept.into_iter().map(row).collect();
    html! {
        (left_out(facts, rows.len(), facts.observations.len(), "other observations"))
        (table("Other observations", &["time", "event", "details"], &rows))
    }
}

pub(super) fn versions(facts: &Facts<'_>) -> Html {
    let verdict = facts.inputs.verdict;
    html! {
        section #versions {
            h2 { "Versions" }
            dl.pairs {
                @for (name, version) in &facts.inputs.run.versions {
                    div { dt { (display_name(name)) } dd { (shortened(version, TEXT_LIMIT)) } }
                }
                div {
                    dt { "checked by" }
                    dd {
                        "Labrys " (display_name(&verdict.labrys_version)) ", verdict schema "
                        (verdict.schema)
                    }
                }
                div { dt { "rendered by" } dd { "Labrys " (env!("CARGO_PKG_VERSION")) } }
            }
        }
    }
}
