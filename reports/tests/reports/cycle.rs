//! Tests the dependency cycle as it is embedded in the page.

use labrys_checker::verdict::{
    CheckVerdict, Evidence, InvolvedTransaction, IsolationAnomaly, TransactionDependency, Validity, Verdict,
};
use labrys_history::History;
use labrys_reports::report::render;
use labrys_reports::{Inputs, RunDescription};

use crate::support::check;

/// Renders a cycle of transactions with these descriptions, each of which misses a write of the next.
fn page(descriptions: &[&str]) -> String {
    let number = descriptions.len();
    let transactions = (0..).zip(descriptions).map(|(operation, description)| InvolvedTransaction {
        operation,
        completion: None,
        description: (*description).to_owned(),
    });
    let dependencies = (1..=number).map(|earlier| {
        let later = earlier % number + 1;
        let why = format!("T{earlier} did not see T{later}'s append of 1 to key :y");
        TransactionDependency {
            kind: "rw".to_owned(),
            key: ":y".into(),
            reason: format!("{why}, so T{earlier} comes before T{later}"),
        }
    });
    let anomaly = IsolationAnomaly {
        name: "G2-item".to_owned(),
        violates: vec!["repeatable-read".to_owned()],
        what: "a contradiction".to_owned(),
        transactions: transactions.collect(),
        dependencies: dependencies.collect(),
        is_shortest: true,
    };
    let isolation = CheckVerdict {
        evidence: vec![Evidence::Anomaly(anomaly)],
        ..check("isolation", Validity::Invalid, "", Vec::new())
    };
    let (history, verdict) = (History::default(), Verdict::of(vec![isolation]));
    let inputs = Inputs { history: &history, verdict: &verdict, run: &RunDescription::default() };
    render(&inputs).expect("a report").index_html
}

/// Extracts the SVG from a page, with one element per line.
fn picture(page: &str) -> Option<String> {
    let begin = page.find("<svg class=\"cycle\"")?;
    let (picture, _) = page[begin..].split_once("</svg>")?;
    Some(picture.replace("><", ">\n<"))
}

#[test]
fn each_transaction_has_an_arrow_to_the_next_one_and_the_last_to_the_first() {
    let page = page(&["append :x 1, read :y → []", "append :y 1, read :x → []"]);
    insta::assert_snapshot!(picture(&page).unwrap(), @r#"
    <svg class="cycle" viewBox="0 0 340 179" width="340" height="179" role="img" aria-label="G2-item of 2 transactions">
    <rect x="20.0" y="1.0" width="319.0" height="40.0" rx="4">
    </rect>
    <text class="name" x="28.0" y="17.0">T1 = #0</text>
    <text class="what" x="28.0" y="33.0">append :x 1, read :y → []</text>
    <path d="M36.0 41.0V89.0">
    </path>
    <path class="head" d="M36.0 89.0L32.5 81.0L39.5 81.0Z">
    </path>
    <text class="reason" x="52.0" y="61.0">T1 did not see T2's append of 1 to key</text>
    <text class="reason" x="52.0" y="77.0">:y (rw)</text>
    <rect x="20.0" y="89.0" width="319.0" height="40.0" rx="4">
    </rect>
    <text class="name" x="28.0" y="105.0">T2 = #1</text>
    <text class="what" x="28.0" y="121.0">append :y 1, read :x → []</text>
    <path d="M36.0 129.0V177.0H8.0V17.0H20.0">
    </path>
    <path class="head" d="M20.0 17.0L12.0 20.5L12.0 13.5Z">
    </path>
    <text class="reason" x="52.0" y="149.0">T2 did not see T1's append of 1 to key</text>
    <text class="reason" x="52.0" y="165.0">:y (rw)</text>
    "#);
}

#[test]
fn wrapped_lines_do_not_overlap() {
    let long = "append :key <1>, ".repeat(40);
    let picture = picture(&page(&[&long, "x", &long, &"&".repeat(99), "y"])).unwrap();
    assert_eq!(picture.matches("class=\"head\"").count(), 5);
    let mut last = 0.0;
    for text in picture.split("<text ").skip(1) {
        let (_, y) = text.split_once(" y=\"").unwrap();
        let (y, rest) = y.split_once("\">").unwrap();
        let (words, _) = rest.split_once("</text>").unwrap();
        let y: f64 = y.parse().unwrap();
        assert!(y >= last + 16.0, "{picture}");
        last = y;
        let words = words.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&");
        assert!(words.chars().count() <= 42, "{words}");
    }
}

#[test]
fn a_long_cycle_is_only_described() {
    let page = page(&["x"; 13]);
    assert!(picture(&page).is_none() && page.contains("so T13 comes before T1 <"), "{page}");
}
