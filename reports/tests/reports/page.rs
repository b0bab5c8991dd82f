//! Tests the source text of the page and the SVGs, without a browser: snapshots of sections,
//! escaping, unusual inputs, and size.

use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_history::{Event, EventKind, History, Process, Value};
use labrys_reports::report::{self, Rendered};
use labrys_reports::{Inputs, RunDescription};
use labrys_sanitize::text::clean;

use crate::support::{HOSTILE, check, hostile, hostile_run, large_run, run};

fn render(history: &History, verdict: &Verdict) -> Rendered {
    let description = RunDescription::default();
    report::render(&Inputs { history, verdict, run: &description })
}

fn nothing_checked() -> Verdict {
    Verdict::of(Vec::new())
}

/// Returns the HTML from the element with this ID to the end of its section.
fn section<'a>(page: &'a str, id: &str) -> &'a str {
    let begin = page.find(&format!("id=\"{id}\"")).unwrap_or_else(|| panic!("no section {id}"));
    let length = page[begin..].find("</section>").unwrap();
    &page[begin..begin + length]
}

/// Inserts line breaks to make a snapshot readable.
fn lines(html: &str) -> String {
    let rows = html
        .replace("<tr", "\n<tr")
        .replace("<p", "\n<p")
        .replace("<d", "\n<d")
        .replace("<h", "\n<h");
    rows.replace("</table>", "\n</table>").replace("<summary", "\n<summary")
}

#[test]
fn the_verdict_comes_first_in_words_and_symbols() {
    let rendered = run().rendered();
    let begin = rendered.index_html.find("<header").unwrap();
    let end = rendered.index_html.find("</header>").unwrap();
    insta::assert_snapshot!(lines(&rendered.index_html[begin..end]));
}

#[test]
fn a_violation_is_explained_with_links_into_the_timeline() {
    let rendered = run().rendered();
    let explanation = section(&rendered.index_html, "explanation");
    // The steps that are folded away would make the snapshot long.
    let (before, rest) = explanation.split_once("<details><summary>").unwrap();
    let (_, after) = rest.split_once("</details>").unwrap();
    insta::assert_snapshot!(lines(&format!("{before}[folded]{after}")));
}

#[test]
fn the_reasons_and_the_timeline_come_first_and_empty_sections_are_left_out() {
    let page = run().rendered().index_html;
    let (before, after) = page.split_once("<section id=\"timeline\"").expect("a timeline");
    assert!(
        before.contains("<main><section id=\"explanation\"")
            && after.contains("<section id=\"exercised\"")
    );
    let reason = "after write 1 (#367) had completed";
    assert_eq!(
        before.matches(reason).count(),
        1,
        "the header has it, so the explanation does not repeat it"
    );
    let empty = render(&History::default(), &nothing_checked()).index_html;
    for left_out in ["#configuration", "id=\"configuration\"", "#observer", "id=\"observer\""] {
        assert!(!empty.contains(left_out), "{left_out}");
    }
}

#[test]
fn what_was_exercised_is_counted() {
    let rendered = run().rendered();
    insta::assert_snapshot!(lines(section(&rendered.index_html, "exercised")));
}

#[test]
fn observed_clocks_have_a_picture() {
    let rendered = run().rendered();
    let svg = rendered.clock_svg.expect("clocks were observed");
    assert!(
        svg.contains("\nn1\n") && svg.contains("\nn2\n") && svg.contains("clock-plot"),
        "{svg}"
    );
    assert!(rendered.index_html.contains("clock-plot"));
}

#[test]
fn the_page_needs_no_network() {
    let rendered = run().rendered();
    let page = rendered.index_html.replace("http://www.w3.org/2000/svg", "");
    for outside in ["http://", "https://", "src=", "<link", "@import", "url(//"] {
        assert!(!page.contains(outside), "the page refers to {outside}");
    }
}

#[test]
fn rendering_is_deterministic() {
    assert_eq!(run().rendered(), run().rendered());
}

#[test]
fn an_empty_history_has_a_report() {
    let rendered = render(&History::default(), &nothing_checked());
    assert!(rendered.index_html.contains("? UNKNOWN"));
    assert!(rendered.index_html.contains("Nothing was checked"));
    assert!(rendered.timeline_svg.contains("no operation"));
    assert_eq!(rendered.clock_svg, None);
}

#[test]
fn a_history_with_only_faults_has_a_report() {
    let events = (0..4).map(|index| {
        let action = if index < 2 { "apply" } else { "undo" };
        let value = Value::map(vec![
            ("fault".into(), 1.into()),
            ("action".into(), action.into()),
            ("what".into(), "kill n1".into()),
            ("took_effect".into(), false.into()),
        ]);
        Event::new(index, index * 1_000_000_000, Process::nemesis(), EventKind::Info, "kill", value)
    });
    let rendered = render(&History::from_validated(events.collect()), &nothing_checked());
    assert!(section(&rendered.index_html, "faults").contains("✗ no"));
    assert!(rendered.timeline_svg.contains("kill n1 (no effect)"));
}

#[test]
fn an_undecided_check_without_partitions_gives_its_reason() {
    let check = check(
        "linearizable",
        Validity::Unknown(UnknownKind::Limit),
        "The budget of 60 s ran out.",
        vec![],
    );
    let rendered = render(&run().history, &Verdict::of(vec![check]));
    let explanation = section(&rendered.index_html, "explanation");
    assert!(
        explanation.contains("Why the verdict is unknown")
            && explanation.contains("The budget of 60 s ran out.")
    );
}

#[test]
fn hostile_text_stays_text() {
    let rendered = hostile();
    let page = &rendered.index_html;
    assert_eq!(page.matches("<script").count(), 2, "the data and the program");
    assert_eq!(page.matches("</script").count(), 2);
    assert!(!page.contains("<!--"));
    for svg in [&rendered.timeline_svg, &rendered.latency_svg, &rendered.rate_svg] {
        assert!(!svg.contains("<script") && !svg.contains('\0'));
    }
    let begin = page.find("id=\"timeline-data\">").unwrap() + "id=\"timeline-data\">".len();
    let end = begin + page[begin..].find("</script>").unwrap();
    let data: serde_json::Value = serde_json::from_str(&page[begin..end]).unwrap();
    assert_eq!(data["functions"][0], clean(HOSTILE));
    assert_eq!(data["keys"][0].as_str().unwrap(), clean(&Value::from(HOSTILE).to_string()));
}

#[test]
fn evidence_missing_from_the_history_is_still_rendered() {
    let (_, verdict, _) = hostile_run();
    let rendered = render(&History::default(), &verdict);
    assert!(section(&rendered.index_html, "explanation").contains("not in this history"));
}

#[test]
fn unknown_fields_of_a_newer_verdict_are_ignored() {
    let json = r#"{"schema":1,"labrys_version":"9.0.0","validity":"valid","later":1,
        "checks":[{"checker":"linearizable","validity":"valid","new":{"x":[]},
        "partitions":[{"key":null,"validity":"valid","algorithm":"new","operations":3}]}]}"#;
    let rendered = render(&run().history, &serde_json::from_str(json).unwrap());
    assert!(section(&rendered.index_html, "versions").contains("Labrys 9.0.0"));
}

#[test]
fn a_hundred_thousand_operations_fit_into_five_megabytes() {
    let rendered = large_run().rendered();
    assert!(
        rendered.index_html.len() < 5_000_000,
        "the page has {} bytes",
        rendered.index_html.len()
    );
    assert!(
        rendered.latency_svg.len() < 1_500_000,
        "the plot has {} bytes",
        rendered.latency_svg.len()
    );
    assert!(
        rendered.timeline_svg.len() < 500_000,
        "the picture has {} bytes",
        rendered.timeline_svg.len()
    );
}

#[test]
fn growing_values_are_truncated_to_bound_the_page() {
    let event = |index: u64| {
        let number = index.cast_signed() / 2;
        let list =
            || Value::Vector((0..number).map(|n| Value::Int(1_000_000 * number + n)).collect());
        let is_invocation = index.is_multiple_of(2);
        let (kind, value) =
            if is_invocation { (EventKind::Invoke, Value::Nil) } else { (EventKind::Ok, list()) };
        Event::new(index, index * 500, Process::Client(0), kind, "read", value)
    };
    let rendered =
        render(&History::from_validated((0..4_000).map(event).collect()), &nothing_checked());
    assert!(
        rendered.index_html.len() < 5_000_000,
        "the page has {} bytes",
        rendered.index_html.len()
    );
    assert!(rendered.index_html.contains("more characters)"));
}

#[test]
fn a_history_without_times_is_shown_by_the_order_of_its_events() {
    let event =
        |index, kind, value| Event::new(index, index, Process::Client(0), kind, "read", value);
    let events =
        vec![event(0, EventKind::Invoke, Value::Nil), event(1, EventKind::Ok, Value::Int(3))];
    let rendered = render(&History::from_validated(events), &nothing_checked());
    for plot in ["latency", "rate"] {
        assert!(section(&rendered.index_html, plot).contains("no times, only an order"));
    }
    assert!(
        rendered.index_html.contains("\"measured\":false")
            && rendered.index_html.contains("1 event")
    );
}
