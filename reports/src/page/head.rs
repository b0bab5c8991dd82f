//! The header of the page, and the summary that comes first for a valid run.

use std::collections::BTreeSet;

use labrys_checker::observer::{Observation, observations};
use labrys_checker::verdict::Validity;
use labrys_sanitize::text;
use maud::{Html, html};

use crate::describe::{count, display_name, listed, noun, plural, shortened};
use crate::facts::Facts;
use crate::faults::effects;
use crate::summary::{self, milliseconds};

/// Maximum length of a property of the run, in characters.
const TEXT_LIMIT: usize = 300;
/// Maximum number of kinds of faults that are named. So many of the longest fit into `TEXT_LIMIT`.
const KINDS_NAMED: usize = 6;

pub(super) fn header(facts: &Facts<'_>) -> Html {
    let run = facts.inputs.run;
    let validity = facts.inputs.verdict.validity;
    let mut scope = crate::scope::entries(facts.inputs.verdict);
    if let Some(coverage) = &facts.inputs.verdict.coverage
        && !coverage.not_simulated.is_empty()
    {
        scope.push(("not simulated", shortened(&coverage.not_simulated.join(", "), TEXT_LIMIT)));
    }
    html! {
        header.(validity.name()) {
            h1 { span.verdict role="status" { (summary::word(validity)) } " " (facts.headline()) }
            p.reason { (facts.reason()) }
            @for note in crate::violation_summary::notes(&facts.inputs.run.violations) {
                p { (note) }
            }
            dl.pairs {
                (properties(facts))
                @for (what, address) in &run.files {
                    div { dt { (display_name(what)) } dd { (file_link(address)) } }
                }
            }
            @if !scope.is_empty() {
                // Collapsed for an invalid run, where the counterexample matters more.
                details.scope open[validity != Validity::Invalid] {
                    summary { "Assumptions, and what was not checked" }
                    ul {
                        @for (label, sentence) in &scope {
                            li { span.soft { (label.trim()) } " " (sentence) }
                        }
                    }
                }
            }
            @if !run.command.is_empty() {
                p.repeat {
                    span.soft { "Repeat " }
                    code #command { (text::line(&run.command)) }
                    " "
                    button #copy type="button" hidden { "Copy" }
                }
            }
        }
    }
}

/// Renders what was tested as items of a description list.
pub(crate) fn properties(facts: &Facts<'_>) -> Html {
    let run = facts.inputs.run;
    let version = observations(facts.inputs.history).find_map(|(_, seen)| {
        let Observation::RunStarted { version, .. } = seen else { return None };
        version
    });
    let system = match version.filter(|version| !run.system.ends_with(version)) {
        Some(version) => format!("{} {version}", run.system),
        None => run.system.clone(),
    };
    let is_run = !run.system.is_empty();
    let nodes = if run.nodes.is_empty() {
        String::new()
    } else {
        format!("{}, {}", run.nodes.len(), run.testbed)
    };
    let has_no_faults = is_run && run.faults.is_empty() && facts.faults.is_empty();
    let faults = if has_no_faults { "none".to_owned() } else { faults(facts) };
    let checks = &facts.inputs.verdict.checks;
    let levels = checks.iter().filter_map(|check| Some(check.levels.as_ref()?.requested.as_str()));
    let properties = [
        ("History", if is_run { String::new() } else { run.name.clone() }),
        ("System", system),
        ("Enabled defect", run.defects.join(", ")),
        ("Workload", run.workload.clone()),
        ("Checked for", levels.collect::<Vec<_>>().join(", ")),
        ("Nodes", nodes),
        ("Faults", faults),
        ("Seed", run.seed.map(|seed| seed.to_string()).unwrap_or_default()),
        ("Started", run.started.clone()),
        ("Duration", facts.times.duration(facts.end_ns)),
    ];
    html! {
        @for (name, value) in properties.iter().filter(|(_, value)| !value.is_empty()) {
            div { dt { (name) } dd { (shortened(value, TEXT_LIMIT)) } }
        }
    }
}

/// Names the requested kinds of faults. If those are too many, names the faults that were active,
/// at the violation if there is one, and counts the rest.
fn faults(facts: &Facts<'_>) -> String {
    if facts.has_stopped_before_faults() {
        return "none: the run stopped before the first".to_owned();
    }
    let run = facts.inputs.run;
    // A test begins its faults without requesting them.
    let requested = if run.faults.is_empty() { &facts.fault_kinds } else { &run.faults };
    if requested.len() <= KINDS_NAMED {
        return requested.join(", ");
    }
    let (active, when) = match facts.first_proof() {
        Some(proof) => (facts.faults_during(proof.from_ns, proof.at_ns), " at the violation"),
        None => (facts.faults_during(0, u64::MAX), ""),
    };
    let names: BTreeSet<_> = active.iter().map(|fault| display_name(&fault.name)).collect();
    let names: Vec<_> = names.into_iter().collect();
    let active = if names.is_empty() { "none".to_owned() } else { listed(&names, KINDS_NAMED) };
    format!("{active}{when}; {} were requested", plural(requested.len(), "kind"))
}

/// Links to a file of the run. `path` is relative to the report.
pub(super) fn file_link(path: &str) -> Html {
    let path = text::line(path);
    html! { a href=(super::encoded_path(&path)) { (path.trim_start_matches("../")) } }
}

/// Renders a number as an item of a `ul.tiles`.
pub(crate) fn tile(number: &str, label: &str, detail: &str) -> Html {
    html! { li { strong { (number) } " " (label) br; span.soft { (detail) } } }
}

/// Renders the main numbers of the run, and the situations that it did and did not exercise.
pub(crate) fn overview(facts: &Facts<'_>) -> Html {
    let [ok, fail, info] = facts.outcomes();
    let checks = crate::scope::checks(facts.inputs.verdict);
    let passed = checks.iter().filter(|check| check.validity == Validity::Valid).count();
    let recovery_ms =
        facts.inputs.verdict.coverage.as_ref().and_then(|coverage| coverage.recovery_ms);
    let mut lines = crate::coverage::lines(facts);
    let errors = crate::coverage::excused_errors(facts);
    lines.extend(errors.iter().map(|error| format!("excused {error}")));
    lines.extend(crate::coverage::late_passes(facts));
    lines.extend(crate::usage::growth(facts).iter().map(|what| format!("grows steadily: {what}")));
    lines.extend(facts.inputs.verdict.long_run.iter().map(|run| {
        let size = crate::long_run::size(run);
        format!(
            "checked in {size}. The timeline has the last part, and the operations around each \
            violation"
        )
    }));
    html! {
        ul.tiles {
            (tile(
                &count(ok + fail + info),
                &noun(ok + fail + info, "operation"),
                &format!("{} ok, {} fail, {} info", count(ok), count(fail), count(info)),
            ))
            (tile(
                &count(facts.whole_faults().len()),
                &noun(facts.whole_faults().len(), "fault"),
                &effects(&facts.whole_faults()).unwrap_or_default(),
            ))
            @if let Some(last) = facts.nodes.successors(&facts.leaders).last() {
                @let changes = facts.nodes.leader_changes(&facts.leaders).len();
                @let detail = format!("last to {}", last.node);
                (tile(&count(changes), &noun(changes, "leader change"), &detail))
            }
            @if let Some(ms) = recovery_ms {
                (tile(&milliseconds(ms), "to recover", "after the last fault"))
            }
            @if !checks.is_empty() {
                @let label = noun(passed, "check") + " passed";
                (tile(&count(passed), &label, &format!("of {}", checks.len())))
            }
        }
        ul.coverage { @for line in lines { li { (line) } } }
    }
}
