//! Renders `index.html`, a self-contained page that needs no network and is readable without JavaScript.
//!
//! It shows the verdict, the repeat command, the explanation, the timeline, operations and faults, and then the remaining details. Empty
//! sections are omitted. The scripts in `assets/` draw the interactive timeline from the data of [`crate::columns`].

mod explanation;
mod sections;

use labrys_checker::verdict::Validity;
use maud::{DOCTYPE, Markup, PreEscaped, html};

use crate::columns;
use crate::describe::shortened;
use crate::facts::Facts;
use crate::report::Rendered;
use crate::summary;

const STYLE: &str = include_str!("../assets/report.css");
const SCRIPT: [&str; 4] = [
    include_str!("../assets/data.js"),
    include_str!("../assets/draw.js"),
    include_str!("../assets/overview.js"),
    include_str!("../assets/timeline.js"),
];

/// Renders the page. The SVGs in `pictures` come from this crate, so they are embedded without escaping.
pub(crate) fn html(facts: &Facts<'_>, pictures: &Rendered) -> String {
    let run = facts.inputs.run;
    let verdict = facts.inputs.verdict;
    let title = format!("{} {}", summary::word(verdict.validity), shortened(&run.name, 200));
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                meta name="generator" content={ "Labrys " (env!("CARGO_PKG_VERSION")) };
                title { (title.trim()) " · Labrys" }
                style { (PreEscaped(STYLE)) }
            }
            body class=(validity_class(verdict.validity)) data-timeline="not started" {
                (sections::headline(facts))
                (navigation(facts))
                main {
                    (explanation::section(facts))
                    (sections::timeline(facts, &pictures.timeline_svg))
                    (sections::exercised(facts))
                    (sections::plot(facts, "latency", "Latency", &pictures.latency_svg))
                    (sections::plot(facts, "rate", "Rate", &pictures.rate_svg))
                    @if let Some(svg) = &pictures.clock_svg { (sections::plot(facts, "clock", "Clocks", svg)) }
                    (sections::keys(facts))
                    (sections::observer(facts))
                    (sections::configuration(facts))
                    (sections::versions(facts))
                }
                script type="application/json" id="timeline-data" { (PreEscaped(columns::json(facts))) }
                script { @for part in SCRIPT { (PreEscaped(part)) } }
            }
        }
    };
    page.into_string()
}

/// Returns the CSS class that colours a result.
fn validity_class(validity: Validity) -> &'static str {
    match validity {
        Validity::Valid => "valid",
        Validity::Unknown => "unknown",
        Validity::Invalid => "invalid",
    }
}

/// Renders a result as a small coloured label.
fn badge(validity: Validity) -> Markup {
    html! { span.badge.(validity_class(validity)) { (summary::word(validity)) } }
}

fn navigation(facts: &Facts<'_>) -> Markup {
    let explained = explanation::is_needed(facts);
    html! {
        nav aria-label="Sections" {
            @if explained { a href="#explanation" { "Explanation" } }
            a href="#timeline" { "Timeline" }
            a href="#exercised" { "Operations" }
            a href="#latency" { "Latency" }
            a href="#rate" { "Rate" }
            @if !facts.keys.is_empty() { a href="#keys" { "Keys" } }
            @if sections::has_observations(facts) { a href="#observer" { "Observations" } }
            @if !facts.inputs.run.configuration.is_empty() { a href="#configuration" { "Configuration" } }
            a href="#versions" { "Versions" }
        }
    }
}

/// Returns the URL fragment that selects a key, e.g. `#key=7`, percent-encoded.
fn key_fragment(key: &str) -> String {
    let mut fragment = String::from("#key=");
    for byte in key.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            fragment.push(byte as char);
        } else {
            fragment.push_str(&format!("%{byte:02X}"));
        }
    }
    fragment
}

fn operation_link(index: u64) -> Markup {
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
}
