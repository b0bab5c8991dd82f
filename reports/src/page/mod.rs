//! Renders `index.html`, a self-contained page that needs no network and is readable without
//! JavaScript.
//!
//! The verdict comes first, followed by the counterexample of an invalid run or by a summary of
//! what a valid run exercised. Then come the timeline, the logs and the details. Empty sections are
//! omitted. The scripts in `assets/` draw the interactive timeline from the data of
//! [`crate::columns`].

mod context;
mod diagram;
pub(crate) mod explanation;
pub(crate) mod head;
pub(crate) mod sections;
mod steps;

use labrys_checker::verdict::Validity;
use maud::{DOCTYPE, Html, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::columns;
use crate::describe::shortened;
use crate::facts::Facts;
use crate::logs::Logs;
use crate::report::Rendered;
use crate::summary;

const STYLE: &str = include_str!("../assets/report.css");
const SCRIPT: [&str; 7] = [
    include_str!("../assets/dom.js"),
    include_str!("../assets/data.js"),
    include_str!("../assets/logs.js"),
    include_str!("../assets/axis.js"),
    include_str!("../assets/draw.js"),
    include_str!("../assets/overview.js"),
    include_str!("../assets/timeline.js"),
];

/// The characters that are percent-encoded in a part of a URL.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// The pages run their own inline scripts and styles, and can load nothing. Only the live view
/// connects to its server.
const POLICY: &str =
    "default-src 'none'; connect-src 'self'; script-src 'unsafe-inline'; style-src 'unsafe-inline'";

/// Renders the page. The SVGs in `pictures` come from this crate, so they are embedded without
/// escaping.
pub(crate) fn html(facts: &Facts<'_>, pictures: &Rendered) -> String {
    let validity = facts.inputs.verdict.validity;
    let run = facts.inputs.run;
    let subject = if run.system.is_empty() { &run.name } else { &run.system };
    let title =
        format!("{} {} · {}", summary::word(validity), facts.headline(), shortened(subject, 200));
    let logs = Logs::of(facts);
    let held = columns::Held::of(facts);
    let tests = steps::Test::all_of(facts);
    let is_explained = explanation::is_needed(facts);
    let summary = html! {
        (sections::exercised(facts))
        (sections::plot(facts, "rate", "Rate", &pictures.rate_svg))
        (sections::outages(facts, pictures.outages_svg.as_deref()))
    };
    let body = html! {
        body class=(validity.name()) data-timeline="not started" {
            (head::header(facts))
            (navigation(facts, &logs, pictures, !tests.is_empty()))
            main {
                (steps::section(facts, &logs, &tests))
                @if let Some((cause, svg)) = run.cause.as_ref().zip(pictures.cause_svg.as_ref()) {
                    (cause.section(svg))
                }
                @if !is_explained { (summary) }
                (explanation::section(facts, &logs))
                @if let Some(story) = &run.story { (story.section()) }
                @if let Some(svg) = &pictures.total_svg {
                    (sections::plot(facts, "total", "Total balance", svg))
                }
                (sections::timeline(facts, &held, &pictures.timeline_svg))
                (sections::logs(facts, &logs))
                @if is_explained { (summary) }
                (sections::faults(facts))
                (sections::plot(facts, "latency", "Latency", &pictures.latency_svg))
                @if let Some(svg) = &pictures.usage_svg {
                    (sections::plot(facts, "usage", "What the nodes use", svg))
                }
                @if let Some(svg) = &pictures.clock_svg {
                    (sections::plot(facts, "clock", "Clocks", svg))
                }
                (sections::keys(facts, &held))
                (sections::observer(facts))
                (sections::configuration(facts))
                (sections::versions(facts))
            }
            script type="application/json" id="timeline-data" {
                (Html::from_already_escaped(columns::json(facts, &logs, &held)))
            }
            script { @for part in SCRIPT { (Html::from_already_escaped_const(part)) } }
        }
    };
    document(title.trim_end_matches([' ', '·']), &body)
}

/// Wraps a `body` element in a document with the shared style sheet.
pub(crate) fn document(title: &str, body: &Html) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(POLICY);
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                meta name="generator" content={ "Labrys " (env!("CARGO_PKG_VERSION")) };
                title { (title) " · Labrys" }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            (body)
        }
    };
    page.into_string()
}

/// Renders a result as a small coloured label.
pub(crate) fn badge(validity: Validity) -> Html {
    html! { span.badge.(validity.name()) { (summary::word(validity)) } }
}

fn navigation(facts: &Facts<'_>, logs: &Logs<'_>, pictures: &Rendered, has_test: bool) -> Html {
    let explained = explanation::is_needed(facts);
    html! {
        nav aria-label="Sections" {
            @if has_test { a href="#test" { "Test" } }
            @if facts.inputs.run.cause.is_some() { a href="#cause" { "Cause" } }
            @if explained {
                a href="#explanation" { "Explanation" }
            } @else {
                a href="#exercised" { "Summary" }
            }
            @if facts.inputs.run.story.is_some() { a href="#story" { "Story" } }
            a href="#timeline" { "Timeline" }
            @if !logs.lines.is_empty() || !logs.files.is_empty() { a href="#logs" { "Logs" } }
            @if explained { a href="#exercised" { "Summary" } }
            @if sections::longest_outage(facts).is_some() { a href="#outages" { "Outages" } }
            @if !facts.faults.is_empty() { a href="#faults" { "Faults" } }
            a href="#latency" { "Latency" }
            @if pictures.usage_svg.is_some() { a href="#usage" { "Usage" } }
            @if !facts.keys.is_empty() { a href="#keys" { "Keys" } }
            @if sections::has_observations(facts) { a href="#observer" { "Observations" } }
            @if !facts.inputs.run.configuration.is_empty() {
                a href="#configuration" { "Configuration" }
            }
            a href="#versions" { "Versions" }
        }
    }
}

/// Returns the URL fragment that selects a key, e.g. `#key=7`, percent-encoded.
fn key_fragment(key: &str) -> String {
    format!("#key={}", utf8_percent_encode(key, RESERVED))
}

/// Returns the URL fragment that opens the first violation with this
/// [name](crate::ViolationSummary::name_of).
pub(crate) fn show_fragment(name: &str) -> String {
    format!("#show={}", utf8_percent_encode(&link_name(name), RESERVED))
}

/// Returns the name of a violation as links have it.
pub(crate) fn link_name(name: &str) -> String {
    shortened(name, 300)
}

/// Percent-encodes a relative path. The result cannot name a scheme or another host.
pub(crate) fn encoded_path(path: &str) -> String {
    let parts = path.split('/').filter(|part| !part.is_empty());
    parts.map(|part| utf8_percent_encode(part, RESERVED).to_string()).collect::<Vec<_>>().join("/")
}

fn operation_link(index: u64) -> Html {
    html! { a.operation href={ "#op=" (index) } { "#" (index) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_fragments_are_percent_encoded() {
        assert_eq!(key_fragment("7"), "#key=7");
        assert_eq!(key_fragment("\"ä b\"&<"), "#key=%22%C3%A4%20b%22%26%3C");
    }

    #[test]
    fn encoded_paths_stay_relative() {
        assert_eq!(encoded_path("../nodes/n 1/a.log"), "../nodes/n%201/a.log");
        assert_eq!(encoded_path("javascript:alert(1)"), "javascript%3Aalert%281%29");
        assert_eq!(encoded_path("//example.org/x"), "example.org/x");
    }
}
