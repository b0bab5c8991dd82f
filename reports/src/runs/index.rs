//! Renders the index of many runs: their distinct violations, and a table that `assets/index.js`
//! sorts and filters.

use std::collections::BTreeMap;

use labrys_checker::coverage::OutageTable;
use labrys_checker::verdict::{UnknownKind, Validity};
use maud::{Html, html};
use serde_json::{Value, json};

use super::{Group, RunSummary, groups};
use crate::columns::script_safe;
use crate::describe::{count, display_name, listed, plural, shortened};
use crate::page::sections::head;
use crate::page::{document, encoded_path, show_fragment};
use crate::{ViolationSummary, outages, summary};

const SCRIPT: [&str; 2] = [include_str!("../assets/dom.js"), include_str!("../assets/index.js")];
/// Maximum length of a reason or a command, in characters.
const TEXT_LIMIT: usize = 400;
/// Maximum number of groups that are listed.
const GROUPS_LIMIT: usize = 200;
/// Maximum number of groups on the terminal.
const GROUPS_ON_A_SCREEN: usize = 8;

/// The pages that the index can link to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// Only the runs' HTML reports.
    Files,
    /// The reports, and the pages that the local server generates at URLs below `-/`, such as the
    /// live view.
    Server,
}

/// Renders the index as a self-contained page. `title` names the directory.
#[must_use]
pub fn index(title: &str, runs: &[RunSummary], links: Links) -> String {
    let groups = groups(runs);
    let mut group_of = vec![Vec::new(); runs.len()];
    for (number, group) in groups.iter().enumerate() {
        group.members.iter().for_each(|position| group_of[*position].push(number));
    }
    let rows: Vec<Value> =
        runs.iter().zip(&group_of).map(|(run, group)| row(run, group, links)).collect();
    let names: Vec<String> = groups
        .iter()
        .map(|group| {
            shortened(
                &format!("{} {:?}", subject(group.smallest), group.violation.identity()),
                2 * TEXT_LIMIT,
            )
        })
        .collect();
    let data = json!({ "served": links == Links::Server, "runs": rows, "groups": names });
    let mut series: BTreeMap<&str, Vec<Validity>> = BTreeMap::new();
    for run in runs {
        let validity = run.validity.unwrap_or(Validity::Unknown(UnknownKind::Disturbed));
        series.entry(&run.name).or_default().push(validity);
    }
    let validity = series.into_values().map(Validity::of_series).max();
    let validity = validity.unwrap_or(Validity::Unknown(UnknownKind::NothingTested));
    let title = format!("{} in {}", plural(runs.len(), "run"), shortened(title, 200));
    let running = runs.iter().filter(|run| run.is_running && links == Links::Server);
    let body = html! {
        body {
            header.(validity.name()) {
                h1 {
                    @if validity == Validity::Invalid {
                        span.verdict { (summary::word(validity)) }
                        " "
                    }
                    (title)
                }
                p.reason { (counts(runs)) }
                @if links == Links::Server { p #connection .missed role="status" {} }
                @for run in running.take(GROUPS_LIMIT) {
                    p { "In progress: " a href=(link(run, links)) { (shortened(&run.path, 200)) } }
                }
            }
            main {
                div #groups { @if !groups.is_empty() { (violations_section(&groups, links)) } }
                section #runs {
                    h2 { "Runs" }
                    div #table { noscript { p { "The table of runs needs JavaScript." } } }
                }
                (outages_section(runs))
            }
            script type="application/json" id="runs-data" {
                (Html::from_already_escaped(script_safe(&data.to_string())))
            }
            script { @for part in SCRIPT { (Html::from_already_escaped_const(part)) } }
        }
    };
    document(&title, &body)
}

/// Renders the outages of each series. Different systems do not belong in one table.
fn outages_section(runs: &[RunSummary]) -> Html {
    let mut series: BTreeMap<_, Vec<&OutageTable>> = BTreeMap::new();
    for run in runs.iter().filter(|run| !run.outages.is_empty()) {
        series.entry((&run.name, &run.system)).or_default().push(&run.outages);
    }
    html! {
        @if !series.is_empty() {
            section.plot #outages {
                h2 { "Outages" }
                @for ((name, system), tables) in series.into_iter().take(GROUPS_LIMIT) {
                    @let table = OutageTable::merged(tables);
                    h3 { (display_name(name)) @if system != name { ": " (display_name(system)) } }
                    (outages::figure(&table, &outages::svg(&table).unwrap_or_default()))
                }
            }
        }
    }
}

/// Summarizes the index for the terminal: the number of runs with each verdict, and their
/// [`violations`].
#[must_use]
pub fn text(runs: &[RunSummary]) -> String {
    format!("{}: {}\n{}", plural(runs.len(), "run"), counts(runs), violations(runs, None))
}

/// Lists the distinct violations of `runs` for the terminal: how many runs show each, and the
/// smallest of those. The sentence of the one that is `shown` above is not repeated.
#[must_use]
pub fn violations(runs: &[RunSummary], shown: Option<&ViolationSummary>) -> String {
    let is_shown =
        |it: &ViolationSummary| shown.is_some_and(|shown| shown.identity() == it.identity());
    let mut groups = groups(runs);
    groups.retain(|group| !is_shown(group.violation) || group.members.len() > 1);
    let mut text = String::new();
    for Group { violation, smallest, members, out_of } in groups.iter().take(GROUPS_ON_A_SCREEN) {
        let share = format!("{} of {out_of}", members.len());
        let of =
            if *out_of < runs.len() { format!("{}: ", subject(smallest)) } else { String::new() };
        let what =
            if is_shown(violation) { "as above".to_owned() } else { headline(violation, 200) };
        text += &format!("{share:>10}  {of}{what}\n");
        let example =
            format!("smallest: {}: {}", size(smallest), shortened(&smallest.command, TEXT_LIMIT));
        text.extend(violation.labels().chain([example]).map(|line| format!("{:12}{line}\n", "")));
    }
    if groups.len() > GROUPS_ON_A_SCREEN {
        text += &format!(
            "  … and {} in the index\n",
            plural(groups.len() - GROUPS_ON_A_SCREEN, "more violation")
        );
    }
    text
}

fn headline(violation: &ViolationSummary, limit: usize) -> String {
    format!(
        "{}{}",
        if violation.is_undecided { "unknown: " } else { "" },
        shortened(&violation.message, limit)
    )
}

/// `seed 7, 3 faults`.
fn size(run: &RunSummary) -> String {
    let faults = run.fault_count.map(|count| format!(", {}", plural(count, "fault")));
    format!("seed {}{}", run.seed.unwrap_or_default(), faults.unwrap_or_default())
}

fn state(run: &RunSummary) -> &'static str {
    match run.validity {
        Some(validity) if !validity.counts() => "not counted",
        Some(validity) => validity.name(),
        None if run.is_running => "running",
        None => "no verdict",
    }
}

/// Counts runs by their verdict: `3 invalid, 17 valid`.
pub fn counts(runs: &[RunSummary]) -> String {
    let counted =
        ["invalid", "unknown", "no verdict", "running", "valid", "not counted"].map(|name| {
            let number = runs.iter().filter(|run| state(run) == name).count();
            (number > 0).then(|| format!("{} {name}", count(number)))
        });
    counted.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Returns the URL of a run's page, or an empty string if it has none.
fn link(run: &RunSummary, links: Links) -> String {
    match (run.has_report, links) {
        _ if run.path.is_empty() => String::new(),
        (true, _) => format!("{}/report/index.html", encoded_path(&run.path)),
        (false, Links::Server) => format!("-/live/{}", encoded_path(&run.path)),
        (false, Links::Files) => String::new(),
    }
}

fn subject(run: &RunSummary) -> String {
    let defects = if run.defects.is_empty() {
        String::new()
    } else {
        format!(" with {}", run.defects.join(", "))
    };
    shortened(&format!("{}{defects}", run.system), 200)
}

fn row(run: &RunSummary, groups: &[usize], links: Links) -> Value {
    json!({
        "verdict": state(run),
        "anomaly": display_name(&run.anomaly),
        "name": display_name(&run.name),
        "system": subject(run),
        "testbed": display_name(&run.testbed),
        "workload": display_name(&run.workload),
        "faults": shortened(&listed(&run.faults, 10), TEXT_LIMIT),
        "duration": run.duration_ms,
        // A string, because JavaScript's numbers cannot represent every 64-bit seed.
        "seed": run.seed.map(|seed| seed.to_string()).unwrap_or_default(),
        "started": display_name(&run.started),
        "reason": shortened(&run.reason, TEXT_LIMIT),
        "command": if run.has_report { String::new() } else { shortened(&run.command, TEXT_LIMIT) },
        "groups": groups,
        "link": link(run, links),
        "path": encoded_path(&run.path),
    })
}

fn violations_section(groups: &[Group<'_>], links: Links) -> Html {
    html! {
        section #violations {
            h2 { "Violations" }
            div.scroll {
                table.groups {
                    caption { "A run can have several. Undecided checks are listed last." }
                    (head(&["runs", "violation", "system", "smallest run"]))
                    tbody {
                        @for (number, group) in groups.iter().enumerate().take(GROUPS_LIMIT) {
                            (group_row(number, group, links))
                        }
                    }
                }
            }
            @if groups.len() > GROUPS_LIMIT {
                p { "… and " (plural(groups.len() - GROUPS_LIMIT, "more group")) }
            }
        }
    }
}

fn group_row(number: usize, group: &Group<'_>, links: Links) -> Html {
    let Group { violation, smallest, members, out_of } = group;
    let mut link = link(smallest, links);
    if smallest.has_report && !link.is_empty() && !violation.is_undecided {
        link += &show_fragment(violation.in_report.as_ref().unwrap_or(&violation.name));
    }
    html! {
        tr {
            td.number {
                a href={ "#group=" (number) } {
                    strong { (count(members.len())) }
                    " of " (count(*out_of))
                }
                br;
                progress value=(members.len()) max=(out_of) aria-hidden="true" {}
            }
            td {
                (headline(violation, TEXT_LIMIT))
                @for label in violation.labels() { br; strong { (label) } }
            }
            td { (subject(smallest)) }
            td {
                @if link.is_empty() {
                    (size(smallest))
                } @else {
                    a href=(link) { (size(smallest)) }
                }
                br;
                code { (shortened(&smallest.command, TEXT_LIMIT)) }
            }
        }
    }
}
