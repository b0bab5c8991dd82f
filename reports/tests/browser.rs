//! Drives the report and the index in headless Chromium.

#[path = "reports/support.rs"]
mod support;

use labrys_browser::Browser;
use labrys_checker::verdict::{Validity, Verdict};
use labrys_history::History;
use labrys_history::faults::{Action, Family, FaultEvent, Phase};
use labrys_prerequisites::requires;
use labrys_reports::runs::{Links, RunSummary, index};
use labrys_reports::story::{StepKind, Story, StoryStep};
use serde_json::json;

use crate::support::{CLIENTS, HOSTILE, broken, busy_run, hostile, run, split_brain, valid_run};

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

    /// Replaces the page, which is cheaper than another browser.
    fn show(&mut self, html: &str, fragment: &str) {
        std::fs::write(self.directory.path().join("index.html"), html).unwrap();
        self.reload(fragment);
    }

    fn reload(&mut self, fragment: &str) {
        self.browser.open_file(&self.directory.path().join("index.html"), fragment);
    }

    /// Returns the body's attribute `data-NAME`.
    fn number(&mut self, name: &str) -> u64 {
        self.browser.wait_for(READY);
        self.browser
            .evaluate(&format!("+document.body.getAttribute('data-{name}')"))
            .as_u64()
            .unwrap()
    }

    fn wait_for_text(&mut self, selector: &str, text: &str) {
        self.browser.wait_for(&format!(
            "$({}).innerText.includes({})",
            json!(selector),
            json!(text)
        ));
    }

    /// Redraws the timeline, and returns the text on its canvas and the pairs that overlap, as
    /// `canvas_text.js` sees them.
    fn labels(&mut self) -> (Vec<String>, Vec<String>) {
        self.browser.wait_for(READY);
        self.browser.evaluate(include_str!("canvas_text.js"));
        self.browser.wait_for("canvasText.boxes.length > 0");
        serde_json::from_value(self.browser.evaluate("canvasText.result()")).unwrap()
    }

    /// Asserts that the timeline has a label that ends in each of `wanted`.
    fn assert_labels(&mut self, wanted: &[impl AsRef<str>]) {
        let (labels, _) = self.labels();
        for text in wanted.iter().map(AsRef::as_ref) {
            assert!(labels.iter().any(|label| label.ends_with(text)), "no {text} in {labels:?}");
        }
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
    // Fewer than 400 may be drawn, because several bars that are narrower than a pixel can fall on
    // the same pixel.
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
        opening_view
            .starts_with(&format!("key {}, {} of 400 operations", invalid.key, invalid.operations))
    );
    page.browser.click("a[href='#key=1']");
    page.wait_for_text(".range", &format!("key 1, {} of 400", partitions[1].operations));
    page.browser.click("a.show");
    page.wait_for_text(".range", &opening_view);
    page.browser.click(".diagram .culprit");
    page.wait_for_text(".panel", "#505");
    for key in ["v", "e"] {
        page.browser.click("a[href='#key=1']");
        page.wait_for_text(".range", "key 1, ");
        page.browser.type_into("#interactive canvas", key);
        page.wait_for_text(".range", &format!("key {}, ", invalid.key));
    }
    // Hidden operations have no position, so `e` must skip them.
    page.browser
        .evaluate("$$('#interactive label').find(l => l.innerText.trim() == 'read').click()");
    for _ in 0..3 {
        page.browser.type_into("#interactive canvas", "e");
        page.labels();
        assert!(!page.browser.text("#interactive").contains("NaN"));
    }
    page.browser.type_into("#interactive canvas", "v");
    page.browser.type_into(".search input", "2");
    page.browser.wait_for("parseInt($('.search .soft').innerText) > 1");
    page.assert_clean();
}

/// Returns a run in which a user's fault is being applied, and has killed a node during a
/// partition.
fn faults_in_force() -> support::Run {
    let mut own = FaultEvent::new(0, Action::Apply, Phase::Invoke, Family::Own);
    own.details.name = Some("replace".to_owned());
    let applied = |id, family, what: &str, took_effect, within| {
        let mut event = FaultEvent::new(id, Action::Apply, Phase::Complete, family);
        event.details.what = what.to_owned();
        event.details.took_effect = Some(took_effect);
        event.details.within = within;
        event
    };
    let events = [
        own,
        applied(1, Family::Partition, "partition n1 | n2 n3", false, None),
        applied(2, Family::Kill, "kill n3", true, Some(0)),
    ];
    let events = (0..).zip(events).map(|(index, event)| event.draft().at(index, index * 1_000));
    support::Run { history: History::from_validated(events.collect()), ..valid_run() }
}

#[requires("a browser")]
#[test]
fn the_page_names_the_node_at_fault_and_its_logs_follow_the_timeline() {
    let mut page = Opened::page(&split_brain().rendered().index_html, 1400);
    assert!(
        page.browser.text("header").contains("Stale read")
            && page.browser.text("header").contains("db 1.2.3")
    );
    let tiles = page.browser.text(".tiles").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(tiles.starts_with("3 operations ") && tiles.contains(" 1 fault "), "{tiles}");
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
    page.browser
        .wait_for(&format!("{inside}.includes('tick 49') && !{inside}.includes('tick 90')"));
    page.browser.type_into("#interactive canvas", "0");
    page.browser.wait_for(&format!("{inside}.includes('tick 90')"));
    page.browser.type_into("#log-viewer input", "tick 90");
    page.wait_for_text("#log-viewer", "1 of ");
    page.browser.click("#log-viewer tbody button");
    page.wait_for_text(".range", "8.750000 s – 9.250000 s");

    // A rule about the write #6 is broken earlier, so either that or the read #8 is wrong.
    let mut run = split_brain();
    run.verdict.checks.push(broken("rule", "A rule is broken.", vec![2, 6]));
    run.verdict = Verdict::of(run.verdict.checks);
    page.show(&run.rendered().index_html, "#violation=0");
    let (labels, _) = page.labels();
    let marked: Vec<_> = labels.iter().filter(|label| label.starts_with('✗')).collect();
    for candidate in ["✗? #6 ", "✗? #8 "] {
        assert!(marked.iter().any(|label| label.starts_with(candidate)), "{labels:?}");
    }
    assert!(marked.iter().all(|label| label.starts_with("✗? ")), "{labels:?}");

    let mut run = split_brain();
    run.description.logs[0].text = run.description.logs[0].text.repeat(7);
    page.show(&run.rendered().index_html, "");
    page.browser.type_into("#log-viewer input", "tick");
    page.wait_for_text("#log-viewer", "700 of ");
    page.browser.click("#log-viewer .toolbar button:last-child");
    page.wait_for_text("#log-viewer", "showing 401 to 700");
    page.wait_for_text("#log-viewer", "tick 99");

    // Three operations in ten seconds.
    let labels = |id| format!("$$('#{id} text').map(text => text.textContent.trim())");
    let rates = format!("{}.filter(text => /^[0-9.]+$/.test(text))", labels("rate"));
    let rates: Vec<String> = serde_json::from_value(page.browser.evaluate(&rates)).unwrap();
    assert!(rates.len() > 4 && rates.windows(2).all(|pair| pair[0] != pair[1]), "{rates:?}");
    let latencies = format!("{}.filter(text => / ms$/.test(text)).length", labels("latency"));
    assert!(page.browser.evaluate(&latencies).as_u64() >= Some(4), "two in each panel");
    let widths = "$$('#latency polyline[stroke-width=\"2\"]').map(line => line.getBBox().width)";
    assert_eq!(page.browser.evaluate(&format!("Math.max(...{widths}) < 30")), true);

    let live = labrys_reports::runs::live(&faults_in_force().inputs(), true);
    page.show(&live.replace("setTimeout(refresh", "void (refresh"), "");
    let rows = "$$('#faults tbody tr').map(row => row.className + row.innerText.trim())";
    let rows: Vec<String> = serde_json::from_value(page.browser.evaluate(rows)).unwrap();
    let expected = [
        ["replace\treplace\t", "(being applied)"],
        ["partkill\tkill n3 (part of replace)", "(active)\t✓ yes"],
        ["partition\tpartition n1 | n2 n3", "(active)\tnot known yet"],
    ];
    for (row, [start, state]) in rows.iter().zip(expected) {
        assert!(row.starts_with(start) && row.contains(state), "{rows:?}");
    }
    assert_eq!(page.browser.text(".tiles li:last-child strong"), rows.len().to_string());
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
    page.browser.type_into("#log-viewer input[type=search]", "term");
    page.browser.wait_for("location.hash.includes('search-logs=term')");
    page.browser.wait_for(&format!(
        "$('.range').innerText != {} && location.hash.includes('op=')",
        json!(opening_view)
    ));
    let view = "[$('.range').innerText.split('(')[1], $('.panel').innerText, $('#group').value, \
                $('.search input').value, $('#log-viewer input').value]";
    let before = page.browser.evaluate(view);
    let fragment = page.browser.evaluate("location.hash");
    assert_eq!((&before[2], &before[3]), (&json!("node"), &json!("n1")));
    page.reload(fragment.as_str().unwrap());
    let is_restored = format!("JSON.stringify({view}) == JSON.stringify({before})");
    page.browser.wait_for(&is_restored);

    // In a low window the lanes scroll.
    let low = json!({ "width": 1400, "height": 300, "deviceScaleFactor": 1, "mobile": false });
    page.browser.call("Emulation.setDeviceMetricsOverride", low);
    page.show(&run().rendered().index_html, "#op=505&time=stretched&window=0_1");
    page.browser.wait_for(READY);
    page.browser.evaluate("$('.scroller').scrollTop = 7");
    page.browser.wait_for("location.hash.includes('scroll=7&')");
    page.browser.click("nav a[href='#logs']");
    page.browser.wait_for("location.hash.includes('section=logs')");
    let fragment = page.browser.evaluate("location.hash");
    page.reload(fragment.as_str().unwrap());
    page.wait_for_text(".panel", "#505");
    page.browser.wait_for("$('.scroller').scrollTop == 7");
    page.browser.wait_for("Math.abs($('#logs').getBoundingClientRect().top) < 60");
    page.assert_clean();
}

#[requires("a browser")]
#[test]
fn no_labels_overlap() {
    for (run, width) in
        [(run(), 1400), (run(), 390), (split_brain(), 1400), (busy_run(600, &[500]), 1400)]
    {
        let mut page = Opened::page(&run.rendered().index_html, width);
        // The opening view, zoomed out twice, in real time, zoomed out again, and the whole run.
        for keys in ["", "-", "--", "vt", "--", "0"] {
            page.browser.type_into("#interactive canvas", keys);
            let (labels, overlaps) = page.labels();
            assert!(labels.len() > 5, "{labels:?}");
            assert!(overlaps.is_empty(), "at {width} pixels, after {keys:?}: {overlaps:?}");
        }
        page.assert_clean();
    }
}

#[requires("a browser")]
#[test]
fn overlaps_are_found_if_the_timeline_does_not_avoid_them() {
    let mut page = Opened::page(&busy_run(600, &[500]).rendered().index_html, 1400);
    page.browser.evaluate("void (Drawing.Painter.prototype.reserve = () => true)");
    page.browser.type_into("#interactive canvas", "------");
    assert!(!page.labels().1.is_empty());
}

/// Returns the ends of the labels of a stale round of [`busy_run`], and of the three before it on
/// the same key.
fn labels_up_to(stale: u64) -> Vec<String> {
    let rounds = (stale - 6..=stale).step_by(2);
    let labels = rounds.flat_map(|round| [format!(" {}", round + 1_000_000), format!("→ {round}")]);
    labels.chain([format!("read → {}", stale - 4)]).collect()
}

#[requires("a browser")]
#[test]
fn a_violation_opens_in_stretched_time_and_real_time_is_one_click_away() {
    let mut page = Opened::page(&busy_run(600, &[500]).rendered().index_html, 1400);
    page.assert_labels(&CLIENTS);
    page.assert_labels(&labels_up_to(500));
    let (opening, _) = page.labels();
    // The key has a thousand operations before the stale round, all of which the linearization has.
    assert!((990..=1_000).all(|step| opening.contains(&step.to_string())), "{opening:?}");
    let runs_forward = "canvasText.dots.length > 900 && canvasText.dots.every((x, at, all) => at \
        == 0 || all[at - 1] < x)";
    assert_eq!(page.browser.evaluate(runs_forward), true);
    page.browser.click("#axis [aria-pressed=false]");
    assert!(!page.labels().0.iter().any(|label| label.starts_with("r → ")), "2 µs are a sliver");
    page.browser.click("#axis [aria-pressed=false]");
    assert_eq!(page.labels().0, opening);
    page.assert_clean();
}

#[requires("a browser")]
#[test]
fn a_long_run_has_full_detail_around_each_violation_and_says_what_is_left_out() {
    let stale = [9_000, 21_001];
    let html = busy_run(25_000, &stale).rendered().index_html;
    assert!(html.len() < 4_000_000, "the page has {} bytes", html.len());
    let mut page = Opened::page(&html, 1400);
    let held = page.number("operations");
    let note = format!("holds {},{:03} of the 100,000 operations", held / 1_000, held % 1_000);
    assert!(held > 20_000 && page.browser.text("#timeline .left-out").contains(&note));
    assert!(page.browser.text("#faults .left-out").contains("500 of the 2,500 faults"));
    for (number, round) in stale.into_iter().enumerate() {
        page.reload(&format!("#violation={number}"));
        page.assert_labels(&labels_up_to(round));
        page.assert_labels(&[format!("pause n{}", (round / 10 - 1) % 3 + 1)]);
        assert!(!page.labels().0.iter().any(|label| label.ends_with("left out")));
    }
    page.browser.type_into("#interactive canvas", "0");
    page.assert_labels(&["operations left out", "faults or states left out"]);
    page.reload("#op=0");
    page.wait_for_text(".panel", "Operation #0 is not in this page.");
    page.assert_clean();
}

#[requires("a browser")]
#[test]
fn hostile_text_runs_nothing_and_a_phone_needs_no_sideways_scrolling() {
    for rendered in [hostile(), split_brain().rendered()] {
        let mut page = Opened::page(&rendered.index_html, 390);
        assert!(page.number("selected-operations") > 0);
        let wide = "$$('body *').filter(e => !e.closest('.scroll, figure, .lines') && \
                    e.getBoundingClientRect().right > 390)";
        assert_eq!(
            page.browser.evaluate(&format!("{wide}.map(e => e.outerHTML.slice(0, 60))")),
            json!([])
        );
        assert_eq!(page.browser.evaluate("document.documentElement.scrollWidth"), 390);
        for svg in [rendered.timeline_svg, rendered.latency_svg, rendered.rate_svg] {
            let parse = format!("new DOMParser().parseFromString({}, 'image/svg+xml')", json!(svg));
            assert_eq!(
                page.browser.evaluate(&format!("{parse}.querySelectorAll('parsererror').length")),
                0
            );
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
            violations: is_invalid
                .then(|| labrys_reports::ViolationSummary {
                    name: "a-known-bug".to_owned(),
                    in_report: Some("no-crashes".to_owned()),
                    message: HOSTILE.to_owned(),
                    known: Some(HOSTILE.to_owned()),
                    ..Default::default()
                })
                .into_iter()
                .collect(),
            reason: HOSTILE.to_owned(),
            path: format!("javascript:{HOSTILE}"),
            has_report: true,
            ..RunSummary::default()
        }
    };
    let runs: Vec<RunSummary> = (1..=1_000).map(summary).collect();
    let mut page = Opened::page(&index(HOSTILE, &runs, Links::Files), 1400);
    assert_eq!(page.browser.text("td.seed"), "7", "invalid runs come first");
    assert_eq!(
        page.browser.evaluate("$$('a[href]').every(link => link.protocol == 'file:')"),
        true
    );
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

    let phone = json!({ "width": 400, "height": 900, "deviceScaleFactor": 1, "mobile": false });
    page.browser.call("Emulation.setDeviceMetricsOverride", phone);
    let fits = "$$('.scroll').every(box => box.scrollWidth <= box.clientWidth)";
    page.browser.wait_for(fits);

    // The link of a group opens its violation, even if the report leads with another.
    let link = page.browser.evaluate("$('.groups td:last-child a').hash");
    let mut run = split_brain();
    run.verdict.checks.push(support::broken("no-crashes", "n2 has crashed", vec![0]));
    let step = StoryStep {
        time_ns: 0,
        node: "n1".to_owned(),
        thread: None,
        kind: StepKind::Blocked("n2".to_owned()),
        what: "a long sentence ".repeat(9),
        data: String::new(),
        binary_bytes: None,
        file: None,
    };
    run.description.story = Some(Story { violation: None, brief: vec![step], full: Vec::new() });
    page.show(&run.rendered().index_html, link.as_str().unwrap());
    page.browser.wait_for("$$('.violation[open] > summary').at(-1).innerText.includes('n2 has')");
    page.browser.wait_for(&fits.replace(".scroll'", "#story .scroll'"));
    page.assert_clean();
}

#[requires("a browser")]
#[test]
fn a_link_shows_its_title_and_the_whole_diagram() {
    let mut page = Opened::page(&split_brain().rendered().index_html, 900);
    page.browser.wait_for(READY);
    let violations = "JSON.parse($('#timeline-data').textContent).violations";
    let name = page.browser.evaluate(&format!("encodeURIComponent({violations}[0].name)"));
    page.reload(&format!("#show={}", name.as_str().unwrap()));
    page.browser.wait_for(READY);
    let top = "$('details.violation[open]').getBoundingClientRect().top";
    page.browser.wait_for(&format!("scrollY > 0 && {top} >= $('nav').offsetHeight"));
    let is_cut = "$$('.diagram').some(one => one.offsetWidth > one.parentElement.clientWidth)";
    assert_eq!(page.browser.evaluate(is_cut), false);
    page.assert_clean();
}

#[requires("a browser")]
#[test]
fn a_live_page_has_no_link_that_does_nothing() {
    let html = labrys_reports::runs::live(&split_brain().inputs(), true);
    assert!(html.contains("href=\"#op="));
    let mut page = Opened::page(&html, 1400);
    page.browser.wait_for("$('.bar') && !$('a[href^=\"#op=\"]')");
}
