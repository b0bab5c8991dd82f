//! A synthetic run of ten clients and five registers under faults and leader changes, with one
//! stale read. Its verdict is that of `labrys check --all --initial 0 --json history.jsonl`.

#![allow(dead_code, reason = "each of the two test programs uses a part of this")]

use std::collections::BTreeMap;

use labrys_checker::CheckConfig;
use labrys_checker::verdict::{
    Anomaly, Candidate, CheckVerdict, Configuration, CutShort, Evidence, ExplanationPart,
    LinearizedOperation, NonLinearizable, PartitionVerdict, Surviving, Validity, Verdict,
};
use labrys_history::{Draft, Event, EventKind, History, Process, ReadOptions, Value, read_bytes};
use labrys_reports::report::{Rendered, render};
use labrys_reports::{Inputs, NodeLog, RunDescription};
use serde_json::json;

/// A run, ready to be reported.
pub struct Run {
    pub history: History,
    pub verdict: Verdict,
    pub description: RunDescription,
}

impl Run {
    pub fn inputs(&self) -> Inputs<'_> {
        Inputs { history: &self.history, verdict: &self.verdict, run: &self.description }
    }

    pub fn rendered(&self) -> Rendered {
        render(&self.inputs())
    }
}

/// The run with the stale read.
pub fn run() -> Run {
    let history = include_bytes!("recorded/history.jsonl");
    Run {
        history: read_bytes(history, "history.jsonl", &ReadOptions::default())
            .expect("a history")
            .history,
        verdict: serde_json::from_str(include_str!("recorded/verdict.json")).expect("a verdict"),
        description: RunDescription {
            name: "register".to_owned(),
            history: "history.jsonl".to_owned(),
            started: "2026-11-21T03:33:56Z".to_owned(),
            seed: Some(42),
            command: "labrys test --workload register --nemesis partition,pause,kill --seed 42"
                .to_owned(),
            concurrency: Some(10),
            ..RunDescription::default()
        },
    }
}

/// The same run without the check that finds the stale read.
pub fn valid_run() -> Run {
    let mut run = run();
    run.verdict.checks.retain(|check| check.validity == Validity::Valid);
    run.verdict = Verdict::of(run.verdict.checks);
    run
}

/// The same run with its 400 operations repeated until there are 100,000.
pub fn large_run() -> Run {
    let mut run = run();
    let mut events = run.history.events().to_vec();
    let number = events.len() as u64;
    let end_ns = events.last().map_or(0, |event| event.time_ns + 1);
    let operations = events.iter().filter(|event| matches!(event.process, Process::Client(_)));
    let operations: Vec<Event> = operations.cloned().collect();
    for round in 1..250 {
        events.extend(operations.iter().cloned().map(|mut event| {
            event.index += round * number;
            event.time_ns += round * end_ns;
            event
        }));
    }
    run.history = History::from_validated(events);
    run
}

/// The clients of [`busy_run`].
pub const CLIENTS: [&str; 4] = ["alice", "bob", "carol", "dave"];

/// A run of eight hours, in which [`CLIENTS`] work concurrently on two registers. In each of the
/// `rounds`, two write new values, and two read. Operations take between no time at all and 2 µs.
/// Every tenth round has a fault and a new leader. The last read in each of the `stale` rounds
/// returns an old value.
pub fn busy_run(rounds: u64, stale: &[u64]) -> Run {
    let mut lines = String::new();
    for round in 0..rounds {
        let start_ns = round * (8 * 3_600_000_000_000 / rounds);
        let mut push = |after_ns: u64, mut event: serde_json::Value| {
            event["time_ns"] = json!(start_ns + after_ns);
            lines += &format!("{event}\n");
        };
        let seen = if stale.contains(&round) { round - 4 } else { round };
        let values = [round + 1_000_000, round, round, seen];
        for (kind, times_ns) in [("invoke", [0; 4]), ("ok", [0, 1, 30, 2_000])] {
            for (at, f) in ["write", "write", "read", "read"].into_iter().enumerate() {
                let value = if (kind, f) == ("invoke", "read") { None } else { Some(values[at]) };
                push(
                    times_ns[at],
                    json!({
                        "process": CLIENTS[at],
                        "kind": kind,
                        "f": f,
                        "key": round % 2,
                        "value": value,
                    }),
                );
            }
        }
        let number = round / 10;
        let node = format!("n{}", round / 10 % 3 + 1);
        let action = match round % 10 {
            0 => "apply",
            5 => "undo",
            _ => continue,
        };
        for phase in ["invoke", "complete"] {
            let fault = json!({
                "fault": number,
                "action": action,
                "phase": phase,
                "what": format!("pause {node}"),
                "nodes": [node],
            });
            push(
                3_000,
                json!({ "process": "nemesis", "kind": "info", "f": "pause", "value": fault }),
            );
        }
        let leader = json!({ "node": node, "term": number });
        push(
            3_000,
            json!({ "process": "observer", "kind": "info", "f": "leader", "value": leader }),
        );
    }
    let history =
        read_bytes(lines.as_bytes(), "history.jsonl", &ReadOptions::default()).unwrap().history;
    let mut config = CheckConfig::linearizable("register", None).unwrap();
    config.context.all = true;
    let verdict = config.check(&history).unwrap();
    Run { history, verdict, description: RunDescription::default() }
}

/// The result of a checker.
pub fn check(
    checker: &str,
    validity: Validity,
    reason: &str,
    partitions: Vec<PartitionVerdict>,
) -> CheckVerdict {
    CheckVerdict {
        checker: checker.to_owned(),
        validity,
        reason: reason.to_owned(),
        partitions,
        evidence: Vec::new(),
        levels: None,
        held_before: Vec::new(),
        not_checked: Vec::new(),
        statistics: BTreeMap::new(),
    }
}

/// The result for a key: valid if `evidence` is empty, otherwise invalid.
pub fn key(
    key: impl Into<serde_json::Value>,
    reason: &str,
    evidence: Vec<Evidence>,
) -> PartitionVerdict {
    PartitionVerdict {
        key: key.into(),
        validity: if evidence.is_empty() { Validity::Valid } else { Validity::Invalid },
        reason: reason.to_owned(),
        algorithm: "wgl".to_owned(),
        operations: 3,
        evidence,
        linearization: None,
        statistics: BTreeMap::new().into(),
    }
}

/// A run of ten seconds in which n1 is cut off from the other nodes, still considers itself the
/// leader, and serves a stale read five seconds into the run. n1 logs `tick N` every 100 ms.
pub fn split_brain() -> Run {
    let observed = |ms, f, value| {
        (ms, json!({ "process": "observer", "type": "info", "f": f, "value": value }))
    };
    let client = |ms, process: u64, kind, f, value: u64, node| {
        let value = if (kind, f) == ("invoke", "read") { json!(null) } else { json!(value) };
        (ms, json!({ "process": process, "type": kind, "f": f, "value": value, "node": node }))
    };
    let cut = [["n1", "n2"], ["n2", "n1"], ["n1", "n3"], ["n3", "n1"]];
    let partition =
        json!({ "fault": 1, "action": "apply", "what": "partition n1 | n2 n3", "cut": cut });
    let events = [
        observed(
            0_u64,
            "run-started",
            json!({ "unix-us": 1_795_232_040_000_000_u64, "version": "1.2.3" }),
        ),
        observed(1, "role", json!({ "node": "n1", "leads": true, "term": 1 })),
        client(3_000, 0, "invoke", "write", 1, "n1"),
        client(3_010, 0, "ok", "write", 1, "n1"),
        (
            3_500,
            json!({ "process": "nemesis", "type": "info", "f": "partition", "value": partition }),
        ),
        observed(4_000, "role", json!({ "node": "n2", "leads": true, "term": 2 })),
        client(4_500, 1, "invoke", "write", 2, "n2"),
        client(4_510, 1, "ok", "write", 2, "n2"),
        client(4_950, 0, "invoke", "read", 1, "n1"),
        client(4_960, 0, "ok", "read", 1, "n1"),
        observed(10_000, "run-ended", json!(null)),
    ];
    let event = |(index, (ms, fields)): (u64, (u64, serde_json::Value))| {
        let process = match fields["process"].as_u64() {
            Some(number) => Process::Client(number),
            None if fields["process"] == "nemesis" => Process::nemesis(),
            None => Process::observer(),
        };
        let kind = serde_json::from_value(fields["type"].clone()).unwrap();
        let value = serde_json::from_value(fields["value"].clone()).unwrap();
        let draft = Draft::new(process, kind, fields["f"].as_str().unwrap(), value);
        draft.with_node(fields["node"].as_str().map(Into::into)).at(index, ms * 1_000_000)
    };
    let history = History::from_validated((0..).zip(events).map(event).collect());
    let verdict = CheckConfig::linearizable("register", None).unwrap().check(&history).unwrap();
    let text = (0..100)
        .map(|tick| format!("2026-11-21T03:34:0{}.{}Z tick {tick}\n", tick / 10, tick % 10))
        .collect();
    let description = RunDescription {
        system: "db".to_owned(),
        nodes: ["n1", "n2", "n3"].map(str::to_owned).to_vec(),
        logs: vec![NodeLog {
            node: "n1".to_owned(),
            path: "../nodes/n1/db.log".to_owned(),
            text,
            arrivals: Vec::new(),
        }],
        ..RunDescription::default()
    };
    Run { history, verdict, description }
}

pub const HOSTILE: &str =
    "</script><script>alert(\"1\")</script><!-- ' & \u{2028} ü \u{1f480} \u{0} ]]>";

/// A run in which every string is hostile.
pub fn hostile_run() -> (History, Verdict, RunDescription) {
    let text = || Value::from(HOSTILE);
    let mut invoke = Event::new(0, 1_000, Process::Client(0), EventKind::Invoke, HOSTILE, text());
    invoke.key = Some(text());
    let end =
        Draft::new(Process::Client(0), EventKind::Fail, HOSTILE, text()).with_key(Some(text()));
    let end = end.with_node(Some(HOSTILE.into())).at(1, 9_000).with_error(Some(text()));
    let fault = Value::map(vec![
        ("what".into(), text()),
        ("evidence".into(), text()),
        ("error".into(), text()),
    ]);
    let leader = Value::map(vec![("node".into(), text()), ("term".into(), 1.into())]);
    let nemesis = Event::new(2, 10_000, Process::nemesis(), EventKind::Info, HOSTILE, fault);
    let observer = Event::new(3, 11_000, Process::observer(), EventKind::Info, "leader", leader);
    let exit = Event::new(4, 12_000, Process::observer(), EventKind::Info, HOSTILE, text());
    let hostile_text = HOSTILE.to_owned();
    let proof = NonLinearizable {
        anomaly: Anomaly::StaleRead,
        headline: String::new(),
        what: hostile_text.clone(),
        named: vec![0, 77],
        suspects: Vec::new(),
        prefix_end: 1,
        operation: 0,
        omitted_steps: 0,
        longest_linearization: vec![LinearizedOperation {
            operation: 0,
            description: hostile_text.clone(),
            state: hostile_text.clone(),
        }],
        state: hostile_text.clone(),
        candidates: vec![Candidate {
            operation: 0,
            description: hostile_text.clone(),
            reason: hostile_text.clone(),
        }],
        surviving: Surviving {
            configurations: vec![Configuration {
                state: hostile_text.clone(),
                linearized: vec![0, 77],
                crashed: vec![0],
                omitted_crashed: 1,
                candidates: vec![Candidate {
                    operation: 0,
                    description: hostile_text.clone(),
                    reason: hostile_text.clone(),
                }],
            }],
            omitted: 1,
            is_all: false,
        },
        minimal: None,
        cut_short: vec![CutShort {
            part: ExplanationPart::MinimalHistory,
            reason: hostile_text.clone(),
        }],
    };
    let broken = Evidence::broken(Anomaly::StaleRead, hostile_text.clone(), vec![0, 2, 77]);
    let partition = key(HOSTILE, HOSTILE, vec![Evidence::NonLinearizable(proof), broken]);
    let mut check = check(HOSTILE, Validity::Invalid, HOSTILE, vec![partition]);
    check.statistics = [(hostile_text.clone(), HOSTILE.into())].into();
    let description = RunDescription {
        name: hostile_text.clone(),
        system: hostile_text.clone(),
        workload: hostile_text.clone(),
        defects: vec![hostile_text.clone()],
        nodes: vec![hostile_text.clone()],
        logs: vec![NodeLog {
            node: hostile_text.clone(),
            path: hostile_text.clone(),
            text: format!("1970-01-01T00:00:00Z {hostile_text}"),
            arrivals: Vec::new(),
        }],
        started: hostile_text.clone(),
        command: hostile_text.clone(),
        configuration: vec![(hostile_text.clone(), hostile_text.clone())],
        files: vec![(hostile_text.clone(), hostile_text.clone())],
        versions: vec![(hostile_text.clone(), hostile_text)],
        ..RunDescription::default()
    };
    (
        History::from_validated(vec![invoke, end, nemesis, observer, exit]),
        Verdict::of(vec![check]),
        description,
    )
}

/// The report of [`hostile_run`].
pub fn hostile() -> Rendered {
    let (history, verdict, run) = hostile_run();
    render(&Inputs { history: &history, verdict: &verdict, run: &run })
}

/// Returns the verdict of a checker that has found a broken rule, with these events.
pub fn broken(checker: &str, what: &str, events: Vec<u64>) -> CheckVerdict {
    let evidence = vec![Evidence::broken(Anomaly::BrokenInvariant, what.to_owned(), events)];
    CheckVerdict { evidence, ..check(checker, Validity::Invalid, what, Vec::new()) }
}
