//! [`FirstAnswers`]: holds the first fault back until the workload works.

use std::collections::BTreeMap;

use labrys_history::{Event, Text, Value, operation_kind};
use labrys_workloads::UNSUPPORTED_OPERATION;

#[derive(Default)]
pub(super) struct FirstAnswers {
    /// The number of answers that the first fault waits for; 0 if it waits for none.
    pub awaited: u64,
    pub count: u64,
    /// For each function that has completed, whether the system has ever answered it.
    is_answered: BTreeMap<Text, bool>,
    /// The kinds of operation whose last attempts have had no answer, and when the first of those
    /// ended. Transactions that only read are a kind of their own.
    unanswered_since_ns: BTreeMap<Text, u64>,
}

impl FirstAnswers {
    /// Counts the completion of a client's operation.
    pub fn count(&mut self, event: &Event) {
        let is_answer = labrys_history::is_answer(event.kind, event.error());
        let is_lacking = event.error().and_then(Value::as_text) == Some(UNSUPPORTED_OPERATION);
        self.count += u64::from(is_answer);
        *self.is_answered.entry(event.f.clone()).or_default() |= is_answer || is_lacking;
        let kind = operation_kind(&event.f, &event.value);
        if is_answer || is_lacking {
            self.unanswered_since_ns.remove(kind);
        } else {
            self.unanswered_since_ns.entry(kind.into()).or_insert(event.time_ns);
        }
    }

    /// Returns for how long some kind of operation has been tried in vain.
    pub fn starved_ns(&self, now_ns: u64) -> u64 {
        self.unanswered_since_ns.values().min().map_or(0, |since| now_ns.saturating_sub(*since))
    }

    /// Returns whether the workload lacks some answers, or one to a function that it has tried.
    pub fn are_awaited(&self) -> bool {
        self.awaited > 0
            && (self.count < self.awaited
                || self.is_answered.values().any(|is_answered| !is_answered))
    }
}
