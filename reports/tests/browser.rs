//! Drives the report and the index in headless Chromium.

#[path = "reports/support.rs"]
mod support;

use labrys_browser::Browser;
use labrys_checker::verdict::Validity;
use labrys_prerequisites::requires;
use labrys_reports::runs::{Links, RunSummary, index};
use serde_json::json;

use crate::support::{HOSTILE, hostile, large_run, run, split_brain, valid_run};

const READY: &str = "document.body.dataset.timeline == 'ready'";

/// A browser that shows one file.
struct Opened {
    browser: Browser,
    directory: tempfile::TempDir,
}

impl Opened {
    fn page(html: &str, width: u32) -> Opened {
        let mut opened =
            Opened { browser: Browser::start(width, 900), directory: tempfile::tempdir().unwrap() };
        std::fs::write(opened.directory.path().join("index.html"), html).unwrap();
        opened.reload("");
        opened
    }

    fn reload(&mut self, fragment: &str) {
        self.browser.open_file(&self.directory.path().join("index.html"), fragment);
    }

    /// Returns the body's attribute `data-NAME`.
    fn number(&mut self, name: &str) -> u64 {
        self.browser.wait_for(READY);
        self.browser.evaluate(&format!("+document.body.getAttribute('data-{name}')")).as_u64().unwrap()
    }

    fn wait_for_text(&mut self, selector: &str, text: &str) {
        self.browser.wait_for(&format!("$({}).innerText.includes({})", json!(selector), json!(text)));
    }

    /// Asserts that the page logged no error and requested nothing but itself.
    fn assert_clean(&mut self) {
        let page = self.directory.path().canonicalize().unwrap().join("index.html");
        self.browser.assert_clean(&format!("file://{}", page.display()));
    }
}

#[requires("a browser")]
#[test]
fn a_valid_run_opens_on_its_summary_and_its_timeline_can_be_filtered() {
    let mut page = Opened::page(&valid_run().rendered().index_html, 1400);
    assert_eq!(page.browser.evaluate("$('main section').id"), "exercised");
    assert_eq!((page.number("operations"), page.number("selected-operations")), (400, 400));
    // Fewer than 400 may be drawn, because several bars that are narrower than a pixel can fall on the same pixel.
    assert!(page.number("drawn") > 300);
    page.browser.click("#interactive fieldset input");
    let not_ok = valid_run()
        .history
        .operations()
        .iter()
        .filter(|op| op.completion().kind().to_string() != "ok")
        .count();
    assert_eq!(page.number("selected-operations"), not_ok as u64);
    page.assert_clean();
}

#[requires("a browser")]
#[test]
fn links_lead_to_a_key_an_operation_and_back_to_the_violation() {
    let run = run();
    let mut page = Opened::page(&run.rendered().index_html, 1400);
    let partitions = &run.verdict.checks[0].partitions;
    let invalid = partitions.iter().find(|partition| !partition.evidence.is_empty()).unwrap();
    let opening_view = page.browser.text(".range");
    assert!(
        opening_view.starts_with(&format!("key {}, {} of 400 operations", invalid.key, invalid.operations))
    );
    page.browser.click("a[href='#key=1']");
    page.wait_for_text(".range", &format!("key 1, {} of 400", partitions[1].operations));
    page.browser.click("a.show");
    page.wait_for_text(".range", &opening_view);
    page.browser.click(".diagram .culprit");
    page.wait_for_text(".panel", "#505");
    page.assert_clean();
}

#[requires("a browser")]
#[test]
fn the_page_names_the_node_at_fault_and_its_logs_follow_the_timeline() {
    let mut page = Opened::page(&split_brain().rendered().index_html, 1400);
    assert!(
        page.browser.text("header").contains("Stale read")
            && page.browser.text("header").contains("db 1.2.3")
    );
    let culprit = page.browser.text(".served .unplaceable");
    assert!(culprit.contains("n1\tleader of term 1, cut off from n2 n3"), "{culprit}");
    assert_eq!(page.browser.evaluate("$$('.diagram .leader').length"), 2);
    assert!(
        page.browser
            .text(".leaders")
            .starts_with("Two leaders: n1 still considered itself the leader for 6.00 s")
    );
    assert_eq!(
        page.browser.evaluate("$$('.active .partition line').length"),
        1,
        "only n2 and n3 are connected"
    );
    assert!(page.browser.text(".excerpt").contains("n1\ttick 49"));
    let inside = "$$('#log-viewer .inside').map(row => row.lastChild.textContent)";
    page.browser.wait_for(&format!("{inside}.includes('tick 49') && !{inside}.includes('tick 90')"));
    page.browser.type_into("#interactive canvas", "0");
    page.browser.wait_for(&format!("{inside}.includes('tick 90')"));
    page.browser.type_into("#log-viewer input", "tick 90");
    page.wait_for_text("#log-viewer", "1 of ");
    page.browser.click("#log-viewer tbody button");
    page.wait_for_text(".range", "8.750000 s – 9.250000 s");
    page.assert_clean();
}

#[requires("a browser")]
#[test]
fn the_address_restores_the_view() {
    let mut page = Opened::page(&split_brain().rendered().index_html, 1400);
    let opening_view = page.browser.text(".range");
    page.browser.type_into("#group", "n");
    page.browser.type_into("#interactive input[type=search]", "n1");
    page.wait_for_text(".search", "2 found");
    page.browser.type_into("#interactive canvas", "+e");
    page.browser.wait_for(&format!(
        "$('.range').innerText != {} && location.hash.includes('op=')",
        json!(opening_view)
    ));
    let view = "[$('.range').innerText.split('(')[1], $('.panel').innerText, $('#group').value, $('.search input').value]";
    let (before, fragment) = (page.browser.evaluate(view), page.browser.evaluate("location.hash"));
    assert_eq!((&before[2], &before[3]), (&json!("node"), &json!("n1")));
    page.reload(fragment.as_str().unwrap());
    page.browser.wait_for(&format!("JSON.stringify({view}) == JSON.stringify({before})"));
    page.assert_clean();
}

#[requires("a browser")]
#[test]
fn a_hundred_thousand_operations_are_shown() {
    let mut page = Opened::page(&large_run().rendered().index_html, 1400);
    assert_eq!(page.number("operations"), 100_000);
    assert!(page.number("drawn") > 0);
    page.assert_clean();
}

#[requires("a browser")]
#[test]
fn hostile_text_runs_nothing_and_a_phone_needs_no_sideways_scrolling() {
    for rendered in [hostile(), split_brain().rendered()] {
        let mut page = Opened::page(&rendered.index_html, 390);
        assert!(page.number("selected-operations") > 0);
        let wide = "$$('body *').filter(e => !e.closest('.scroll, figure, .lines') && e.getBoundingClientRect().right > 390)";
        assert_eq!(page.browser.evaluate(&format!("{wide}.map(e => e.outerHTML.slice(0, 60))")), json!([]));
        assert_eq!(page.browser.evaluate("document.documentElement.scrollWidth"), 390);
        for svg in [rendered.timeline_svg, rendered.latency_svg, rendered.rate_svg] {
            let parse = format!("new DOMParser().parseFromString({}, 'image/svg+xml')", json!(svg));
            assert_eq!(page.browser.evaluate(&format!("{parse}.querySelectorAll('parsererror').length")), 0);
        }
        page.assert_clean();
    }
}

#[requires("a browser")]
#[test]
fn the_index_sorts_filters_and_groups_runs() {
    let summary = |seed: u64| {
        let is_invalid = seed % 100 == 7;
        RunSummary {
            seed: Some(seed),
            workload: if seed.is_multiple_of(2) { "bank" } else { HOSTILE }.to_owned(),
            validity: Some(if is_invalid { Validity::Invalid } else { Validity::Valid }),
            problems: Vec::from_iter(is_invalid.then(|| labrys_reports::Problem {
                message: HOSTILE.to_owned(),
                known: Some(HOSTILE.to_owned()),
                ..Default::default()
            })),
            reason: HOSTILE.to_owned(),
            path: format!("javascript:{HOSTILE}"),
            has_report: true,
            ..RunSummary::default()
        }
    };
    let runs: Vec<RunSummary> = (1..=1_000).map(summary).collect();
    let mut page = Opened::page(&index(HOSTILE, &runs, Links::Files), 1400);
    assert_eq!(page.browser.text("td.seed"), "7", "failures come first");
    assert_eq!(page.browser.evaluate("$$('a[href]').every(link => link.protocol == 'file:')"), true);
    for first in ["1", "1000"] {
        page.browser.click(".runs th:nth-child(8) button");
        assert_eq!(page.browser.text("td.seed"), first);
    }
    page.browser.type_into("#runs input", "bank");
    page.wait_for_text("#matches", "500 of 1,000 runs");
    let fragment = page.browser.evaluate("location.hash");
    page.reload(fragment.as_str().unwrap());
    assert_eq!(
        (page.browser.text("#matches"), page.browser.text("td.seed")),
        ("500 of 1,000 runs".into(), "1000".into())
    );
    page.browser.click(".groups a");
    page.wait_for_text("#matches", "10 of 1,000 runs");
    page.assert_clean();
}
