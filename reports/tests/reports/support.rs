//! A synthetic run of ten clients and five registers under faults and leader changes, with one stale read. Its verdict is that of
//! `labrys check --all --initial 0 --json history.jsonl`.

use std::collections::BTreeMap;

use labrys_checker::verdict::{CheckVerdict, Evidence, PartitionVerdict, Validity, Verdict};
use labrys_history::{Event, History, Process, ReadOptions, read_bytes};
use labrys_reports::report::{Rendered, render};
use labrys_reports::{Inputs, RunDescription};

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
        render(&self.inputs()).expect("a report")
    }
}

/// The run with the stale read.
pub fn run() -> Run {
    let history = include_bytes!("recorded/history.jsonl");
    Run {
        history: read_bytes(history, "history.jsonl", ReadOptions::default()).expect("a history").history,
        verdict: serde_json::from_str(include_str!("recorded/verdict.json")).expect("a verdict"),
        description: RunDescription {
            name: "register".to_owned(),
            history: "history.jsonl".to_owned(),
            started: "2026-11-21T03:33:56Z".to_owned(),
            seed: Some(42),
            command: "labrys test --workload register --nemesis partition,pause,kill --seed 42".to_owned(),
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
    let (number, end_ns) = (events.len() as u64, events.last().map_or(0, |event| event.time_ns + 1));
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
        statistics: BTreeMap::new(),
    }
}

/// The result for a key: valid without evidence, invalid with it.
pub fn key(key: impl Into<serde_json::Value>, reason: &str, evidence: Vec<Evidence>) -> PartitionVerdict {
    PartitionVerdict {
        key: key.into(),
        validity: if evidence.is_empty() { Validity::Valid } else { Validity::Invalid },
        reason: reason.to_owned(),
        algorithm: "wgl".to_owned(),
        operations: 3,
        evidence,
        linearization: None,
        statistics: BTreeMap::new(),
    }
}
