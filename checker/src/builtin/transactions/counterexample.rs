//! Reduces a history to a small one that violates an isolation level with the same anomaly.
//!
//! A transaction is dropped together with all observations of it: its elements are removed from
//! lists, and register reads of its values are removed. If the whole history satisfies a level, the
//! remaining transactions satisfy it too, with the same commit order. A violation among the
//! remaining transactions is therefore a violation of the whole history.
//!
//! Reduction starts from the transactions of the anomaly, and keeps others only if they are needed
//! to show the version order ([`minimise`]). Each subset that it tries goes through the same
//! isolation check as the original history.

use labrys_history::{Event, EventRef, History, Operation, Value};
use labrys_search::budget::Meter;
use rustc_hash::FxHashMap;

use super::history::Action;
use super::{DataModel, Isolation};
use crate::support::delta::minimise;
use crate::types::checker::Context;
use crate::types::verdict::{Anomaly, CheckVerdict, Evidence, Validity};

/// A counterexample with more operations is not reported.
const OPERATIONS_LIMIT: usize = 200;
/// Limits the reduction that follows a failed search for a commit order. The subsets that it checks
/// may total this many transactions: the first number, plus the second number for each event of the
/// history.
const WORK_LIMIT: (usize, usize) = (50_000, 20);
/// Maximum number of transactions listed in the verdict's reason after a failed search for a commit
/// order.
const NAMED: usize = 6;

/// A subset of a history that violates an isolation level by itself.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// The reduced history. Its events keep their original indices and times.
    pub history: History,
    /// Its violation.
    pub evidence: Evidence,
}

impl Isolation {
    /// Returns a small counterexample for `verdict`, this checker's verdict on `history`. Returns
    /// `None` if the level is not violated, or if no small counterexample was found in time.
    #[must_use]
    pub fn counterexample(
        &self,
        history: &History,
        verdict: &CheckVerdict,
        context: &Context<'_>,
    ) -> Option<Counterexample> {
        self.reduce(history, verdict, context, usize::MAX)
    }

    /// Improves the evidence of a failed search for a commit order, which by itself names no
    /// transaction. Finds a small subset of the transactions that has no valid commit order either,
    /// and lists it in `verdict`.
    pub(super) fn name_transactions(
        &self,
        history: &History,
        verdict: &mut CheckVerdict,
        context: &Context<'_>,
    ) {
        if violation(verdict).map(Evidence::anomaly) != Some(Anomaly::NoValidOrder) {
            return;
        }
        let work = WORK_LIMIT.0 + WORK_LIMIT.1 * history.events().len();
        let Some(found) = self.reduce(history, verdict, context, work) else { return };
        let events: Vec<u64> =
            found.history.operations().iter().map(Operation::invoke_index).collect();
        let what = format!(
            "no commit order that {} allows explains the reads of these {} transactions",
            self.level,
            events.len()
        );
        let named: Vec<String> =
            events.iter().take(NAMED).map(|index| format!("#{index}")).collect();
        verdict.reason = format!(
            "{}: {what}: {}{}.",
            Anomaly::NoValidOrder.title(),
            named.join(", "),
            if events.len() > NAMED { ", …" } else { "" }
        );
        verdict.evidence[0] = Evidence::broken(Anomaly::NoValidOrder, what, events);
    }

    /// Returns a small counterexample. Stops reducing once the sizes of the subsets that it has
    /// checked add up to `work` transactions.
    fn reduce(
        &self,
        history: &History,
        verdict: &CheckVerdict,
        context: &Context<'_>,
        mut work: usize,
    ) -> Option<Counterexample> {
        let original = violation(verdict)?;
        let (_, events) = original.statement()?;
        let whole = Whole::of(self.data, history);
        let meter = Meter::new(context.budget);
        let mut is_violated = |kept: &[u32]| -> Option<bool> {
            meter.check_time().ok()?;
            work = work.checked_sub(kept.len())?;
            let verdict = self.decide(&whole.part(kept), context).ok()?;
            Some(violation(&verdict).map(Evidence::anomaly) == Some(original.anomaly()))
        };
        let positions = 0..whole.operations.len() as u32;
        let is_involved =
            |position: &u32| events.contains(&whole.operations[*position as usize].invoke_index());
        let (involved, others): (Vec<u32>, Vec<u32>) = positions.partition(is_involved);
        let with_involved = |others: &[u32]| {
            let mut kept = [involved.as_slice(), others].concat();
            kept.sort_unstable();
            kept
        };
        let others = minimise(&others, &mut |others| is_violated(&with_involved(others)));
        let kept = minimise(&with_involved(&others), &mut is_violated);
        if kept.len() > OPERATIONS_LIMIT {
            return None;
        }
        let history = whole.part(&kept);
        let verdict = self.decide(&history, context).ok()?;
        let evidence =
            violation(&verdict).filter(|found| found.anomaly() == original.anomaly())?.clone();
        Some(Counterexample { history, evidence })
    }
}

/// Returns the first evidence that violates the requested level.
fn violation(verdict: &CheckVerdict) -> Option<&Evidence> {
    if verdict.validity == Validity::Invalid { verdict.violations().next() } else { None }
}

/// A history with an index of its writes.
struct Whole<'h> {
    data: DataModel,
    history: &'h History,
    operations: Vec<Operation<'h>>,
    /// Maps (independent key, key, value) to the position of its writer, preferring one that did
    /// not fail.
    writers: FxHashMap<(Option<&'h Value>, &'h Value, &'h Value), u32>,
}

impl<'h> Whole<'h> {
    fn of(data: DataModel, history: &'h History) -> Whole<'h> {
        let operations = history.operations();
        let mut writers = FxHashMap::default();
        for (position, operation) in (0..).zip(&operations) {
            for step in operation.value().as_sequence().unwrap_or_default() {
                let Some((Action::Write, key, value)) = data.parts(step) else { continue };
                let writer = writers.entry((operation.key(), key, value)).or_insert(position);
                if !operation.has_failed() {
                    *writer = position;
                }
            }
        }
        Whole { data, history, operations, writers }
    }

    /// Returns the history restricted to the sorted positions `kept`.
    fn part(&self, kept: &[u32]) -> History {
        let operations = kept.iter().map(|position| &self.operations[*position as usize]);
        let mut events: Vec<Event> =
            operations.flat_map(|operation| self.events(operation, kept)).collect();
        events.sort_unstable_by_key(|event| event.index);
        History::from_validated(events).ordered_by(self.history.order_by())
    }

    /// Returns an operation's events without its observations of dropped operations.
    fn events(&self, operation: &Operation<'_>, kept: &[u32]) -> Vec<Event> {
        let is_left_out = |key: &Value, value: &Value| {
            let writer = self.writers.get(&(operation.key(), key, value));
            writer.is_some_and(|writer| kept.binary_search(writer).is_err())
        };
        let seen = operation.result().and_then(Value::as_sequence).unwrap_or_default();
        // A register read of a dropped value is removed entirely, from the invocation too.
        let is_removed = |position: usize| {
            let read = seen.get(position).and_then(|step| self.data.parts(step));
            self.data == DataModel::RwRegister
                && read.is_some_and(|(action, key, value)| {
                    action == Action::Read && is_left_out(key, value)
                })
        };
        let rest_of = |event: EventRef<'_>| {
            let Some(steps) = event.value.as_sequence() else { return event.to_event() };
            let steps = steps.iter().enumerate().filter(|(position, _)| !is_removed(*position));
            let steps = steps.map(|(_, step)| self.without(step, &is_left_out)).collect();
            Event { value: Value::Vector(steps), ..event.to_event() }
        };
        let ends =
            [Some(operation.invoke_index()), operation.completion().index()].into_iter().flatten();
        ends.filter_map(|index| self.history.event(index)).map(rest_of).collect()
    }

    /// Returns a micro-operation with dropped elements removed from the list that it reads.
    fn without(&self, step: &Value, is_left_out: &dyn Fn(&Value, &Value) -> bool) -> Value {
        if self.data == DataModel::ListAppend
            && let Some((Action::Read, key, list)) = self.data.parts(step)
            && let (Some(list), Some([f, ..])) = (list.as_sequence(), step.as_sequence())
        {
            let list = list.iter().filter(|element| !is_left_out(key, element)).cloned().collect();
            return Value::vector([f.clone(), key.clone(), Value::Vector(list)]);
        }
        step.clone()
    }
}
