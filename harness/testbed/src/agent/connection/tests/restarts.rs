//! An agent dies while a fault is applied, and its successor undoes the fault.

use std::io::{BufRead, BufReader};

use labrys_faults::types::{Effect, Evidence, Fault, Observation};

use super::slowness::{fake_agent, write_message};
use super::*;
use crate::agent::protocol::FromAgent;

fn on_n1(effect: Effect) -> Observation {
    Observation { node: "n1".to_owned(), effect }
}

fn report(effects: impl IntoIterator<Item = Effect>) -> FaultReport {
    let mut evidence = Evidence::default();
    evidence.extend(effects.into_iter().map(on_n1));
    FaultReport { fault_id: 1, evidence, failures: Vec::new() }
}

#[test]
fn a_fault_undone_by_a_restarted_agent_keeps_its_evidence() {
    let cut = || Effect::LinkAffected { from: "n2".to_owned() };
    let dropped = || Effect::PacketsDropped { from: "n2".to_owned(), packets: 7, bytes: 700 };
    let next_pid = AtomicU64::new(0);
    let agent = fake_agent(move |stream| {
        let pid = next_pid.fetch_add(1, Ordering::SeqCst);
        let undone = if pid == 0 { Vec::new() } else { vec![report([cut(), dropped()])] };
        let incarnation = ProcessIdentity {
            pid: i32::try_from(pid).expect("the pid fits in an i32"),
            start_ticks: 1,
        };
        write_message(&stream, &FromAgent::Welcome { incarnation, boot: String::new(), undone });
        for line in BufReader::new(&stream).lines().map_while(Result::ok) {
            let message: ToAgent = serde_json::from_str(&line).expect("valid message");
            let ToAgent::Request { id, work: Work::Nemesis(request) } = message else { continue };
            let (known, dies) = match request {
                Request::Apply { .. } => (report([cut()]), true),
                // The agent has no further evidence for a fault that it undid at startup.
                Request::Undo { .. } => (report([]), false),
                other => panic!("{other:?}"),
            };
            write_message(
                &stream,
                &FromAgent::Response { id, answer: Response::Nemesis(Ok(vec![known])) },
            );
            if dies {
                return;
            }
        }
    });
    let connection = agent.connect(Timing::default()).expect("welcome");
    let journal = agent.setup.directory.join("journal.jsonl");
    let agents =
        Agents::new([connection.clone()], &agent.setup.run_tag, &journal, &serde_json::Value::Null)
            .expect("agents");
    let resolved = Fault::Pause { target: vec!["n1".to_owned()] };
    assert!(!agents.apply(1, &resolved).expect("applied").evidence.took_effect);
    eventually("the agent has restarted", || connection.ended_early(1).is_some());
    let report = agents.undo(1).expect("undone");
    let effects: Vec<&Effect> = report.evidence.details.iter().map(|seen| &seen.effect).collect();
    let [first, second, Effect::EndedEarly { by, .. }] = &effects[..] else {
        panic!("{effects:?}")
    };
    assert_eq!((*first, *second, report.evidence.took_effect), (&cut(), &dropped(), true));
    assert!(by.contains("had exited"), "{by}");
    let description = report.evidence.to_string();
    assert!(
        description.starts_with("7 packets dropped, ended ") && description.contains("early on n1"),
        "{description}"
    );
}
