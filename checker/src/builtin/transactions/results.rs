//! Collects the anomalies of a history, and derives the verdict on an isolation level.

use std::collections::BTreeMap;

use labrys_sort::SharedSort as _;
use serde_json::json;

use super::Isolation;
use super::anomalies::Phenomenon;
use super::consistency::{Level, Levels};
use super::explain;
use super::history::Transactions;
use crate::types::verdict::{
    Anomaly, CheckVerdict, Evidence, IsolationAnomaly, LevelsVerdict, UnknownKind, Validity,
};

/// Maximum number of instances of each anomaly in the evidence. The statistics count all of them.
const CASES_SHOWN: usize = 10;

/// The results of an isolation check.
#[derive(Debug, Default)]
pub(super) struct Results {
    /// Sorted by severity.
    cases: BTreeMap<Phenomenon, Cases>,
    /// Evidence from the exact check (`decider`) that the requested level is violated, although no
    /// named anomaly shows it.
    pub violation: Option<Evidence>,
    /// A cycle of data dependencies with at most one read-only transaction. Update serializability
    /// forbids it (G-update, in Adya 1999), although it allows other cycles of the same shape.
    pub among_updates: Option<IsolationAnomaly>,
    /// An append that was lost. It says more plainly what the cycles through it show.
    pub lost: Option<IsolationAnomaly>,
    /// Levels whose check did not finish.
    undecided: Levels,
    /// The reason why the first unfinished check stopped.
    given_up: Option<String>,
    /// Whether any transaction read or overwrote another's write.
    pub has_dependencies: bool,
    /// Number of written values whose place in the version order is unknown.
    pub unordered: usize,
    /// The first value that was read although no transaction wrote it, e.g. `key 3 held 7`. It is
    /// assumed to predate the history.
    pub held_before: Option<String>,
}

#[derive(Debug, Default)]
struct Cases {
    number: u64,
    shown: Vec<IsolationAnomaly>,
}

impl Results {
    /// Records an instance of `anomaly`. `case` returns its transactions and a description.
    pub fn add(
        &mut self,
        transactions: &Transactions<'_>,
        anomaly: Phenomenon,
        case: impl FnOnce() -> (Vec<u32>, String),
    ) {
        self.add_evidence(anomaly, 0, || {
            let (involved, what) = case();
            explain::case(transactions, anomaly, &involved, what)
        });
    }

    /// Records an instance whose evidence has `edges` dependencies. The shortest ones are kept.
    pub fn add_evidence(
        &mut self,
        anomaly: Phenomenon,
        edges: usize,
        evidence: impl FnOnce() -> IsolationAnomaly,
    ) {
        let cases = self.cases.entry(anomaly).or_default();
        cases.number += 1;
        let position = cases.shown.partition_point(|other| other.dependencies.len() <= edges);
        if position < CASES_SHOWN {
            cases.shown.insert(position, evidence());
            cases.shown.truncate(CASES_SHOWN);
        }
    }

    /// Marks `levels` as undecided.
    pub fn give_up(&mut self, levels: Levels, why: String) {
        self.undecided = self.undecided.union(levels);
        self.given_up.get_or_insert(why);
    }

    /// Returns all levels that the anomalies violate.
    pub fn violated(&self) -> Levels {
        self.cases.keys().map(|anomaly| anomaly.violated()).fold(Levels::default(), Levels::union)
    }

    /// Returns the levels that are violated or undecided.
    pub fn doubtful(&self) -> Levels {
        self.violated().union(self.undecided)
    }

    /// Returns the anomaly that violates `level` with the fewest dependencies, and among those the
    /// most severe.
    pub fn worst(&self, level: Level) -> Option<&IsolationAnomaly> {
        let cases = self.cases.iter().filter(|(anomaly, _)| anomaly.violated().contains(level));
        cases.flat_map(|(_, cases)| &cases.shown).min_by_key(|case| case.dependencies.len())
    }

    /// Returns an anomaly that update serializability forbids, although Elle's lattice does not say
    /// so. Each transaction has a serial order with the updates, so its reads are atomic too.
    pub fn against_update_serializability(&self) -> Option<&IsolationAnomaly> {
        self.among_updates.as_ref().or_else(|| self.worst(Level::expect_named("read-atomic")))
    }

    /// Returns the verdict on `level`.
    pub fn verdict(self, level: Level) -> CheckVerdict {
        let mut violated = self.violated();
        if self.violation.is_some() {
            violated = violated.union(Levels::of([level]).with_stronger());
        }
        let evidence = self.evidence(level);
        let leading = evidence.iter().find(|evidence| !evidence.is_allowed());
        let (validity, reason) = if let Some(leading) = leading {
            (Validity::Invalid, explain::headline(leading))
        } else if let Some(given_up) = self.given_up.as_ref()
            && self.undecided.contains(level)
        {
            (
                Validity::Unknown(UnknownKind::Limit),
                format!("no violation of {level} was found, but {given_up}"),
            )
        } else if !self.has_dependencies {
            let reason = "nothing was checked: no transaction read or overwrote another's write";
            (Validity::Unknown(UnknownKind::NothingTested), reason.to_owned())
        } else {
            (Validity::Valid, String::new())
        };
        let numbers: serde_json::Map<String, serde_json::Value> = self
            .cases
            .iter()
            .map(|(anomaly, cases)| (Anomaly::from(*anomaly).to_string(), cases.number.into()))
            .collect();
        let weakest = violated.weakest();
        let levels = Some(LevelsVerdict {
            requested: level.name().to_owned(),
            violated: weakest.names(),
            satisfied: Vec::new(),
            not_ruled_out: self.not_ruled_out(level),
            unordered_values: self.unordered as u64,
        });
        let statistics = vec![
            ("anomalies", numbers.into()),
            ("also-not", json!(violated.without(weakest).names())),
        ];
        CheckVerdict {
            evidence,
            levels,
            held_before: self.held_before.into_iter().collect(),
            ..CheckVerdict::new(Isolation::NAME, validity, reason, statistics)
        }
    }

    /// Returns the evidence, with the shortest proofs first.
    fn evidence(&self, level: Level) -> Vec<Evidence> {
        // If the level forbids some cycles of a shape, the others are not listed as allowed.
        let is_repeated = |anomaly: Phenomenon| {
            let has_same_name = matches!(
                &self.violation,
                Some(Evidence::Anomaly(violation)) if violation.name == anomaly.into()
            );
            let is_also_cycle =
                self.among_updates.is_some() && matches!(anomaly, Phenomenon::Cycle(..));
            let is_like_violation = has_same_name || is_also_cycle;
            is_like_violation && !anomaly.violated().contains(level)
        };
        let mut anomalies = Vec::from_iter(self.lost.clone());
        for (anomaly, cases) in self.cases.iter().filter(|(anomaly, _)| !is_repeated(**anomaly)) {
            let is_allowed = !anomaly.violated().contains(level);
            let shown = cases.shown.iter().cloned();
            anomalies.extend(shown.map(|case| IsolationAnomaly { is_allowed, ..case }));
        }
        anomalies.shared_sort_by_key(|anomaly| anomaly.dependencies.len());
        self.violation.iter().cloned().chain(anomalies.into_iter().map(Evidence::Anomaly)).collect()
    }

    /// If the anomalies violate `level`, returns the strongest levels below it that they allow.
    fn not_ruled_out(&self, level: Level) -> Vec<String> {
        let violated = self.violated();
        if !violated.contains(level) {
            return Vec::new();
        }
        let refuted = if self.against_update_serializability().is_some() {
            Levels::of([Level::expect_named("update-serializable")])
        } else {
            Levels::default()
        };
        let mut left = level
            .included()
            .without(violated.union(refuted))
            .without(self.undecided)
            .strongest()
            .names();
        // A cycle that violates consistent view also violates parallel snapshot isolation. Elle's
        // lattice does not record this; see Cerone and Gotsman, cited in `decider.rs`.
        if violated.contains(Level::expect_named("consistent-view")) {
            left.retain(|name| name != "parallel-snapshot-isolation");
        }
        left
    }
}
