//! [`Violations`]: collects violations by kind and turns them into a verdict.

use std::collections::BTreeMap;

use labrys_history::Operation;
use labrys_sort::SharedSort as _;

use crate::types::verdict::{Anomaly, Broken, CheckVerdict, Evidence, UnknownKind, Validity};

/// Maximum number of examples per kind in the evidence. The statistics count all of them.
const MAX_EXAMPLES: usize = 10;

/// The violations of a workload, and its statistics.
#[derive(Debug, Default)]
pub struct Violations {
    /// The independent key being checked.
    pub key: Option<String>,
    /// In a run of Labrys, the index of the event after which the system has recovered and the
    /// final reads begin.
    pub recovered_at: Option<u64>,
    /// Whether the test ran to its end, so that what its last reads lack is lost.
    pub is_finished: bool,
    /// Violations by kind.
    kinds: Vec<Kind>,
    statistics: BTreeMap<String, serde_json::Value>,
    /// What the checker allows or cannot judge, by the name of its statistic: how often it
    /// occurred, and the phrase for that count.
    unchecked: BTreeMap<&'static str, (usize, fn(usize) -> String)>,
    /// The number of results that could have revealed a violation.
    observations: u64,
    /// The first reason why the history cannot be declared valid.
    unknown_reason: Option<(UnknownKind, String)>,
}

#[derive(Debug)]
struct Kind {
    anomaly: Anomaly,
    count: u64,
    /// The earliest violations, each with the time at which its last operation completed. Sorted by
    /// that time.
    examples: Vec<(u64, Broken)>,
}

impl Violations {
    /// Returns whether `read` is one of the final reads of a run. A final read must observe every
    /// acknowledged write, whatever the consistency level.
    pub fn is_final(&self, read: &Operation<'_>) -> bool {
        self.recovered_at.is_some_and(|recovered_at| recovered_at < read.invoke_index())
    }

    /// Records a violation that involves `operations`.
    pub fn add(&mut self, anomaly: Anomaly, operations: &[&Operation<'_>], message: &str) {
        self.add_with_context(anomaly, operations, message, Vec::new());
    }

    /// Records that something never appeared. That is a violation if the reads that lack it
    /// `are_final`. Otherwise it may only be late.
    pub fn add_missing(
        &mut self,
        are_final: bool,
        anomaly: Anomaly,
        operations: &[&Operation<'_>],
        message: &str,
    ) {
        if are_final {
            self.add(anomaly, operations, message);
        } else {
            self.observe(1);
            self.mark_unknown(UnknownKind::Incomplete, format!(
                "{message}. It may only be late, because nothing shows that the test ran to its \
                 end. If it did, add --finished"
            ));
        }
    }

    /// Like [`Violations::add`], for a message that also names the operations in `context`.
    pub fn add_with_context(
        &mut self,
        anomaly: Anomaly,
        operations: &[&Operation<'_>],
        message: &str,
        context: Vec<u64>,
    ) {
        let position =
            self.kinds.iter().position(|kind| kind.anomaly == anomaly).unwrap_or_else(|| {
                self.kinds.push(Kind { anomaly, count: 0, examples: Vec::new() });
                self.kinds.len() - 1
            });
        let kind = &mut self.kinds[position];
        kind.count += 1;
        let ends = operations
            .iter()
            .map(|operation| operation.completed_at().unwrap_or(operation.invoked_at()));
        let at = ends.max().unwrap_or(u64::MAX);
        let rank = kind.examples.partition_point(|(other, _)| *other <= at);
        if rank < MAX_EXAMPLES {
            let events = operations.iter().map(|operation| operation.invoke_index()).collect();
            let example = Broken {
                key: self.key.clone(),
                context,
                ..Broken::new(anomaly, message.to_owned(), events)
            };
            kind.examples.insert(rank, (at, example));
            kind.examples.truncate(MAX_EXAMPLES);
        }
    }

    /// Records that `results` more results were checked.
    pub fn observe(&mut self, results: usize) {
        self.observations += results as u64;
    }

    /// Records why the history cannot be declared valid. Unless there is a violation, the verdict
    /// is then unknown.
    pub fn mark_unknown(&mut self, kind: UnknownKind, why: String) {
        let location = self.key.as_ref().map(|key| format!("key {key}: ")).unwrap_or_default();
        self.unknown_reason.get_or_insert((kind, location + &why));
    }

    /// Adds `more` to the statistic `name`.
    pub fn count(&mut self, name: &str, more: usize) {
        let count = self.statistics.entry(name.to_owned()).or_insert_with(|| 0.into());
        *count = (count.as_u64().unwrap_or(0) + more as u64).into();
    }

    /// Counts `more` cases of something that the checker allows or cannot judge, also as the
    /// statistic `name`. `phrase` tells the user about their total.
    pub fn leave_unchecked(
        &mut self,
        name: &'static str,
        more: usize,
        phrase: fn(usize) -> String,
    ) {
        self.count(name, more);
        self.unchecked.entry(name).or_insert((0, phrase)).0 += more;
    }

    /// Records the minimum, median, 95th and 99th percentile and maximum of `latencies_ns`, in
    /// milliseconds. With several independent keys, the last call wins.
    pub fn latencies(&mut self, name: &str, mut latencies_ns: Vec<u64>) {
        latencies_ns.sort_unstable();
        let Some(last) = latencies_ns.len().checked_sub(1) else { return };
        let at = |percent: usize| {
            serde_json::Value::from(latencies_ns[last * percent / 100] / 1_000_000)
        };
        let all: serde_json::Value = [0, 50, 95, 99, 100].into_iter().map(at).collect();
        self.statistics.insert(name.to_owned(), all);
    }

    /// Returns the verdict. Its reason is the violation whose operations completed first, because
    /// later ones often follow from it.
    pub fn verdict(mut self, name: &str) -> CheckVerdict {
        self.kinds.shared_sort_by_key(|kind| kind.examples.first().map(|(at, _)| *at));
        let count = |kind: &Kind| format!("{} × {}", kind.count, kind.anomaly);
        let totals = match self.kinds.iter().map(|kind| kind.count).sum() {
            1 => String::new(),
            _ => {
                let counts: Vec<_> = self.kinds.iter().map(count).collect();
                format!(" In total: {}.", counts.join(", "))
            }
        };
        let first = self.kinds.iter().flat_map(|kind| &kind.examples).next();
        let (validity, reason) = match first {
            Some((_, first)) => (Validity::Invalid, format!("{first}.{totals}")),
            None if self.observations == 0 => (
                Validity::Unknown(UnknownKind::NothingTested),
                "nothing was checked: no operation returned a result that could reveal a violation"
                    .to_owned(),
            ),
            None => self.unknown_reason.map_or((Validity::Valid, String::new()), |(kind, why)| {
                (Validity::Unknown(kind), why)
            }),
        };
        let mut statistics = self.statistics;
        for kind in &self.kinds {
            statistics.insert(kind.anomaly.name().to_owned(), kind.count.into());
        }
        let evidence = self
            .kinds
            .into_iter()
            .flat_map(|kind| kind.examples)
            .map(|(_, example)| Evidence::Broken(example))
            .collect();
        let unchecked = self.unchecked.into_values().filter(|(count, _)| *count > 0);
        let not_checked = unchecked.map(|(count, phrase)| phrase(count)).collect();
        CheckVerdict {
            evidence,
            statistics,
            not_checked,
            ..CheckVerdict::new(name, validity, reason, Vec::new())
        }
    }
}
