//! The exact text of the terminal summary.

use std::path::Path;

use labrys_checker::coverage::{Coverage, FaultCoverage, FunctionCoverage, Gap, Tally};
use labrys_checker::transactions::DataModel;
use labrys_checker::transactions::consistency::Level;
use labrys_checker::verdict::{Anomaly, Evidence, UnknownKind, Validity, Verdict};
use labrys_checker::{CheckConfig, Isolation};
use labrys_history::{Draft, Event, EventKind, History, Process, Value};
use labrys_reports::ci::Suite;
use labrys_reports::summary::{Colour, text};
use labrys_reports::{Inputs, RunDescription};

use crate::support::{check, run, valid_run};

#[test]
fn a_violation_is_explained_in_words() {
    let page = Path::new("labrys-runs/latest/report/index.html");
    insta::assert_snapshot!(text(&run().inputs(), Some(page), Colour::Never));
}

#[test]
fn faults_just_before_the_violation_are_named() {
    let client = |index: u64, kind, f: &str, value| {
        Event::new(index, index * 1_000, Process::Client(0), kind, f, Value::Int(value))
    };
    let fault = |index: u64, kind: &str, id: i64, action: &str| {
        let value = Value::map(vec![
            ("fault".into(), id.into()),
            ("action".into(), action.into()),
            ("what".into(), format!("{kind} n1").into()),
        ]);
        Event::new(index, index * 1_000, Process::nemesis(), EventKind::Info, kind, value)
    };
    let read = |index| Event { value: Value::Nil, ..client(index, EventKind::Invoke, "read", 0) };
    let history = History::from_validated(vec![
        fault(0, "partition", 1, "apply"),
        fault(1, "partition", 1, "undo"),
        fault(2, "partition", 1, "undo"),
        client(3, EventKind::Invoke, "write", 4),
        client(4, EventKind::Ok, "write", 4),
        read(5),
        client(6, EventKind::Ok, "read", 4),
        fault(7, "pause", 2, "apply"),
        fault(8, "kill", 3, "apply"),
        read(9),
        client(10, EventKind::Ok, "read", 0),
    ]);
    let config = CheckConfig::linearizable("register", Some(Value::Int(0))).expect("a model");
    let verdict = config.check(&history).expect("a history of a register");
    let run = RunDescription::default();
    let inputs = Inputs { history: &history, verdict: &verdict, run: &run };
    let sentence = "Faults between the last consistent operation #5 (read → 4) and #9 (read → 0): \
        pause n1, kill n1.";
    let text = text(&inputs, None, Colour::Never);
    assert!(text.contains(sentence), "{text}");
    let page = labrys_reports::report::render(&inputs).index_html;
    let (_, active) = page.split_once("Faults during these operations").expect("a table of faults");
    let (active, _) = active.split_once("</table>").expect("its end");
    assert!(
        active.contains("pause n1") && active.contains("kill n1") && !active.contains("partition"),
        "{active}"
    );
    let suite = Suite::of(&inputs, None);
    assert!(suite.cases[0].evidence.ends_with(sentence), "{suite:?}");
}

#[test]
fn a_fault_during_a_lost_write_is_named_although_later_operations_were_consistent() {
    let client = |kind, f: &str, value| {
        Draft::new(Process::Client(0), kind, f, value).with_node(Some("n1".into()))
    };
    let fault = |kind: &str, id: i64, action: &str| {
        let value = Value::map(vec![
            ("fault".into(), id.into()),
            ("action".into(), action.into()),
            ("what".into(), format!("{kind} n1").into()),
            ("nodes".into(), Value::Vector([Value::from("n1")].into())),
        ]);
        Draft::new(Process::nemesis(), EventKind::Info, kind, value)
    };
    let drafts = [
        client(EventKind::Invoke, "write", Value::Int(4)),
        fault("disk", 1, "apply"),
        client(EventKind::Ok, "write", Value::Int(4)),
        fault("disk", 1, "undo"),
        client(EventKind::Invoke, "read", Value::Nil),
        client(EventKind::Ok, "read", Value::Int(4)),
        fault("kill", 2, "apply"),
        client(EventKind::Invoke, "read", Value::Nil),
        client(EventKind::Ok, "read", Value::Int(0)),
    ];
    let events = (0..).zip(drafts).map(|(index, draft)| draft.at(index, index * 1_000));
    let history = History::from_validated(events.collect());
    let config = CheckConfig::linearizable("register", Some(Value::Int(0))).expect("a model");
    let verdict = config.check(&history).expect("a history of a register");
    let inputs = Inputs { history: &history, verdict: &verdict, run: &RunDescription::default() };
    let text = text(&inputs, None, Colour::Never);
    assert!(text.contains("(read → 0): kill n1.\n  Earlier faults of n1: disk n1 at"), "{text}");
}

#[test]
fn effects_of_faults_that_a_history_does_not_record_are_not_counted() {
    let mut run = valid_run();
    let without_effect = |event: &Event| match &event.value {
        Value::Map(entries) if event.process == Process::nemesis() => {
            let is_kept = |(name, _): &&(Value, Value)| {
                matches!(name.as_text(), Some("fault" | "action" | "what"))
            };
            Event {
                value: Value::Map(entries.iter().filter(is_kept).cloned().collect()),
                ..event.clone()
            }
        }
        _ => event.clone(),
    };
    run.history =
        History::from_validated(run.history.events().to_vec().iter().map(without_effect).collect());
    run.verdict = Verdict::of(vec![check("linearizable", Validity::Valid, "", vec![])]);
    let page = run.rendered().index_html;
    let (visible, _) = page.split_once("<script").expect("a script");
    for text in [&text(&run.inputs(), None, Colour::Never), visible] {
        assert!(text.contains("partition") && !text.contains("took effect"), "{text}");
    }
}

#[test]
fn a_valid_run_says_what_was_exercised() {
    insta::assert_snapshot!(text(&valid_run().inputs(), None, Colour::Never));
}

#[test]
fn the_terminal_and_the_page_show_the_verdicts_account() {
    let mut run = valid_run();
    let after = Tally { attempts: 9, succeeded: 7, nodes: ["n2".to_owned()].into() };
    let kills = FaultCoverage {
        applied: 1,
        skipped: 2,
        operations: after.clone(),
        ..FaultCoverage::default()
    };
    run.verdict.coverage = Some(Coverage {
        functions: [(
            "write".to_owned(),
            FunctionCoverage { after, ..FunctionCoverage::default() },
        )]
        .into(),
        faults: [("kill".to_owned(), kills)].into(),
        recovery_ms: Some(41),
        retried_writes: Some(3),
        gaps: vec![Gap::NoLeaderChange],
        ..Coverage::default()
    });
    let text = text(&run.inputs(), None, Colour::Never);
    let page = run.rendered().index_html;
    for shown in [
        "a change of leader (if the system has failover",
        "retries of such writes: 3",
        "after the last fault",
    ] {
        assert!(page.contains(shown), "{shown}");
    }
    assert!(text.contains("not covered  a change of leader"), "{text}");
    assert!(page.contains("<td>7 of 9, on n2</td>"));
}

#[test]
fn an_empty_history_is_unknown_and_says_so() {
    let history = History::default();
    let run = RunDescription::default();
    let verdict = Verdict::of(vec![check(
        "statistics",
        Validity::Unknown(UnknownKind::Limit),
        "No operation succeeded.",
        vec![],
    )]);
    let inputs = Inputs { history: &history, verdict: &verdict, run: &run };
    insta::assert_snapshot!(text(&inputs, None, Colour::Never), @r"
    ? UNKNOWN
      No operation succeeded.
    ");
}

#[test]
fn a_broken_invariant_names_its_events_and_escape_sequences_are_disarmed() {
    let history = History::default();
    let run = RunDescription::default();
    let mut leaders =
        check("one-leader-per-term", Validity::Invalid, "Term 4 had two leaders.", vec![]);
    let what = "n1 and \u{1b}[31mn2\u{1b}[0m led term 4".to_owned();
    leaders.evidence.push(Evidence::broken(Anomaly::TwoLeaders, what, vec![12, 31]));
    let verdict = Verdict::of(vec![leaders]);
    let inputs = Inputs { history: &history, verdict: &verdict, run: &run };
    insta::assert_snapshot!(text(&inputs, None, Colour::Never), @r"
    ✗ INVALID
      Term 4 had two leaders.
      Two leaders in one term: n1 and �[31mn2�[0m led term 4  (events #12, #31)
    ");
}

#[test]
fn an_anomaly_of_transactions_is_explained_dependency_by_dependency() {
    let steps = |steps: &[(&str, &str, Value)]| {
        let step = |(f, key, value): &(&str, &str, Value)| {
            Value::vector([Value::keyword(*f), Value::from(*key), value.clone()])
        };
        Value::vector(steps.iter().map(step).collect::<Vec<Value>>())
    };
    let event = |index, process, kind, value| {
        Event::new(index, index, Process::Client(process), kind, "txn", value)
    };
    let first = steps(&[("append", "x", Value::Int(1)), ("r", "y", Value::Nil)]);
    let second = steps(&[("append", "y", Value::Int(2)), ("r", "x", Value::Nil)]);
    let history = History::from_validated(vec![
        event(0, 0, EventKind::Invoke, first.clone()),
        event(1, 1, EventKind::Invoke, second.clone()),
        event(2, 0, EventKind::Ok, first),
        event(3, 1, EventKind::Ok, second),
    ]);
    let config = CheckConfig::default().with(Isolation::of(DataModel::ListAppend));
    let verdict = config.check(&history).expect("transactions");
    let run = RunDescription::default();
    let inputs = Inputs { history: &history, verdict: &verdict, run: &run };
    let text = text(&inputs, None, Colour::Never);
    let explanation = "
G2-item violates repeatable-read
  T1 = #0  append \"x\" 1, read \"y\" → nil  ← candidate
  T2 = #1  append \"y\" 2, read \"x\" → nil  ← candidate
  rw        T1 did not see T2's append of 2 to key \"y\", so T1 comes before T2
  rw        T2 did not see T1's append of 1 to key \"x\", so T2 comes before T1
";
    assert!(text.contains(explanation), "{text}");
    let page = labrys_reports::report::render(&inputs).index_html;
    assert!(
        page.contains("G2-item (write skew)") && page.contains("rw: T2 did not see T1's append")
    );

    let level = Level::named("snapshot-isolation").expect("a level");
    let config =
        CheckConfig::default().with(Isolation { level, ..Isolation::of(DataModel::ListAppend) });
    let verdict = config.check(&history).expect("transactions");
    let valid = self::text(&Inputs { verdict: &verdict, ..inputs }, None, Colour::Never);
    assert!(valid.contains("level allows G2-item") && !valid.contains("comes before"), "{valid}");
}

#[test]
fn colour_does_not_change_the_text() {
    let run = run();
    let coloured = text(&run.inputs(), None, Colour::Ansi);
    assert!(coloured.contains("\u{1b}[1;31m✗ INVALID\u{1b}[0m"));
    let mut plain = String::new();
    let mut rest = coloured.as_str();
    while let Some((before, after)) = rest.split_once("\u{1b}[") {
        plain.push_str(before);
        rest = after.split_once('m').map_or("", |(_, rest)| rest);
    }
    plain.push_str(rest);
    assert_eq!(plain, text(&run.inputs(), None, Colour::Never));
}
