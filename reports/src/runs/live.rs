//! Renders a run that has no report yet. `assets/live.js` fetches the page periodically, and
//! replaces its `main` element.

use labrys_checker::verdict::Validity;
use maud::{Html, html};

use crate::describe::{count, listed, noun, shortened};
use crate::facts::Facts;
use crate::logs::Logs;
use crate::page::{document, explanation, head, sections};
use crate::{Inputs, rate};

const SCRIPT: [&str; 2] = [include_str!("../assets/dom.js"), include_str!("../assets/live.js")];
/// The window over which the current rate is averaged. It spans about two refreshes of the page.
const RECENT_NS: u64 = 2_000_000_000;

/// Renders the live view, which the local server shows for a run without a report. `inputs` holds
/// the history so far and its verdict. The verdict is shown only if it is invalid; otherwise the
/// page says that no violation was found so far or, if the verdict has no checks, that nothing was
/// checked.
pub fn live(inputs: &Inputs<'_>, is_running: bool) -> String {
    let _notation = inputs.history.notation().enter();
    let facts = Facts { is_running, ..Facts::of(*inputs) };
    let is_invalid = inputs.verdict.validity == Validity::Invalid;
    let state = if is_running { "In progress" } else { "Ended without a report" };
    let so_far = if is_invalid {
        facts.headline()
    } else if inputs.verdict.checks.is_empty() {
        "not checked yet".to_owned()
    } else {
        "no violation found so far".to_owned()
    };
    let body = html! {
        body {
            nav { a href="/" { "All runs" } span #connection .missed role="status" {} }
            main {
                header.(if is_invalid { "invalid" } else { "unknown" }) {
                    h1 { span.verdict { (state) ":" } " " (so_far) }
                    @if is_invalid { p.reason { (facts.reason()) } }
                    dl.pairs { (head::properties(&facts)) }
                }
                section #now { (tiles(&facts)) }
                @if is_invalid { (explanation::section(&facts, &Logs::of(&facts))) }
                (sections::plot(&facts, "rate", "Rate", &rate::svg(&facts)))
                (sections::faults(&facts))
            }
            script { @for part in SCRIPT { (Html::from_already_escaped_const(part)) } }
        }
    };
    document(&format!("{state}: {so_far}"), &body)
}

fn tiles(facts: &Facts<'_>) -> Html {
    let [ok, fail, info] = facts.outcomes();
    let since_ns = facts.end_ns.saturating_sub(RECENT_NS);
    let recent = facts
        .operations
        .iter()
        .rev()
        .take_while(|operation| operation.invoke_time_ns() >= since_ns)
        .count();
    let rate = recent as f64 * 1e9 / (facts.end_ns - since_ns).max(1) as f64;
    let faults = facts.faults.iter().filter(|fault| fault.undone_ns.is_none());
    let faults: Vec<String> = faults.map(|fault| shortened(&fault.what, 200)).collect();

    html! {
        ul.tiles {
            (head::tile(&format!("{rate:.0}"), "operations/s", "in the last 2 s"))
            (head::tile(
                &count(ok),
                "ok",
                &format!("{} fail, {} info or in flight", count(fail), count(info)),
            ))
            @let label = noun(faults.len(), "active fault");
            (head::tile(&faults.len().to_string(), &label, &listed(&faults, 20)))
        }
        dl.pairs.states {
            @for node in &facts.nodes.list {
                div { dt { (node.name) } dd { (node.describe(facts.end_ns, facts.end_ns)) } }
            }
        }
    }
}
