//! Tests the dependency cycle as it is embedded in the page.

use labrys_checker::verdict::{
    Anomaly, CheckVerdict, DependencyKind, Evidence, InvolvedTransaction, IsolationAnomaly,
    TransactionDependency, Validity, Verdict,
};
use labrys_history::History;
use labrys_reports::report::render;
use labrys_reports::{Inputs, RunDescription};

use crate::support::check;

/// Renders a cycle of transactions with these descriptions, each of which misses a write of the
/// next.
fn page(descriptions: &[&str]) -> String {
    let number = descriptions.len();
    let transactions =
        (0..).zip(descriptions).map(|(operation, description)| InvolvedTransaction {
            operation,
            completion: None,
            steps: description.split(", ").map(str::to_owned).collect(),
        });
    let dependencies = (1..=number).map(|earlier| {
        let later = earlier % number + 1;
        let why = format!("T{earlier} did not see T{later}'s append of 1 to key 7");
        let step = |transaction: usize, prefix| {
            descriptions[transaction - 1].split(", ").position(|step| step.starts_with(prefix))
        };
        let from_step = step(earlier, "read 7");
        let to_step = step(later, "append 7");
        TransactionDependency {
            from_step,
            to_step,
            ..TransactionDependency::new(DependencyKind::ReadWrite, why)
        }
    });
    let anomaly = IsolationAnomaly {
        name: Anomaly::G2,
        is_allowed: false,
        violates: vec!["repeatable-read".to_owned()],
        what: "a contradiction".to_owned(),
        culprit: Some(0),
        transactions: transactions.collect(),
        dependencies: dependencies.collect(),
        is_shortest: true,
    };
    let isolation = CheckVerdict {
        evidence: vec![Evidence::Anomaly(anomaly)],
        ..check("isolation", Validity::Invalid, "", Vec::new())
    };
    let history = History::default();
    let verdict = Verdict::of(vec![isolation]);
    let inputs = Inputs { history: &history, verdict: &verdict, run: &RunDescription::default() };
    render(&inputs).index_html
}

/// Extracts the SVG from a page, with one element per line.
fn picture(page: &str) -> Option<String> {
    let begin = page.find("<svg class=\"cycle\"")?;
    let (picture, _) = page[begin..].split_once("</svg>")?;
    Some(picture.replace("><", ">\n<"))
}

#[test]
fn each_edge_joins_the_micro_operations_that_cause_it() {
    let picture =
        picture(&page(&["append 7 1, read 8 → [], read 7 → []", "read 7 → [], append 7 2"]))
            .unwrap();
    let y_of = |element: &str| -> f64 {
        element.split(" y=\"").nth(1).unwrap().split('"').next().unwrap().parse().unwrap()
    };
    let texts: Vec<&str> =
        picture.lines().filter(|line| line.starts_with("<text class=\"what\"")).collect();
    let marked = picture.lines().filter(|line| line.starts_with("<rect class=\"step\""));
    let marked: Vec<_> =
        marked.map(|mark| texts.iter().position(|text| y_of(text) > y_of(mark)).unwrap()).collect();
    // T1's read of 7 precedes T2's append, and T2's read precedes T1's append.
    assert_eq!(marked, [2, 4, 3, 0], "{picture}");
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
        assert!(words.chars().count() <= 46, "{words}");
    }
}

#[test]
fn a_long_cycle_keeps_its_culprit_and_the_edge_that_leads_back_to_it() {
    let page = page(&["x"; 40]);
    let picture = picture(&page).unwrap();
    for text in ["✗ T1 = #0", "T4 to T38: 35 more", "rw: T40 did not see T1's"] {
        assert!(picture.contains(text), "{text}: {picture}");
    }
    assert_eq!(picture.matches("class=\"box culprit\"").count(), 1);
    assert!(!picture.contains("T20 ") && page.contains("so T20 comes before T21 <"), "{page}");
}
