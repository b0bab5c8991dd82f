//! Jepsen's `total-queue` checker: every enqueued value is eventually dequeued, in any order.
//!
//! The operations are those of the `queue` model. Duplicates are counted but allowed, since many
//! queues deliver at least once. An indeterminate `dequeue` may have removed any value, so values
//! are reported as lost only if more are missing than there are such dequeues.
//!
//! Values count as lost only if the queue was drained. That requires a dequeue that finds the queue
//! empty, invoked after the last successful enqueue completed. Every dequeue with the field `final`
//! must also find it empty. If values are missing but the queue was not drained, or the test may
//! have been interrupted, the verdict is unknown.

use labrys_history::{Operation, Value};
use rustc_hash::FxHashMap;

use super::{FINAL_FIELDS, is_marked_final};
use crate::builtin::declaration::{
    Clients, Declaration, Detection, InitialValue, Keys, Property, Texts, Time,
};
use crate::builtin::inference::preexisting;
use crate::builtin::models::disciplines::QUEUE;
use crate::builtin::models::{ContainerCall, ModelChoiceError, Queue, elements};
use crate::builtin::violations::Violations;
use crate::types::checker::CheckError;
use crate::types::initial::Initial;
use crate::types::model::Model;
use crate::types::verdict::{Anomaly, UnknownKind};

pub(crate) static TOTAL_QUEUE: Declaration = Declaration {
    name: "total-queue",
    description: "enqueue, dequeue until it is empty: every value is dequeued, in any order; \
        --initial VALUES (default: [])",
    functions: QUEUE.functions,
    fields: FINAL_FIELDS,
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: preexisting::LEAST,
    time: Time::Ignored,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::Never,
    property: Property::Workload { check, implied_by: None },
    not_checked: &[],
};

/// How often a value was enqueued and dequeued.
#[derive(Default)]
struct Counts<'o, 'h> {
    /// The numbers of successful and of indeterminate enqueues.
    enqueued: usize,
    maybe_enqueued: usize,
    dequeued: usize,
    /// The invocation of its first enqueue, and the completion of its first dequeue.
    first_enqueue: Option<u64>,
    first_dequeue: Option<u64>,
    /// The last operation on the value.
    last: Option<&'o Operation<'h>>,
}

/// All values, in order of appearance.
#[derive(Default)]
struct Values<'o, 'h> {
    numbers: FxHashMap<Value, usize>,
    counts: Vec<(Value, Counts<'o, 'h>)>,
}

impl<'o, 'h> Values<'o, 'h> {
    /// Creates the counts for the initial contents, which count as enqueued before the first
    /// operation.
    fn with_initial(initial: &Value) -> Result<Values<'o, 'h>, ModelChoiceError> {
        let initial = elements(initial)
            .ok_or_else(|| TOTAL_QUEUE.wrong_initial("values, such as [1 2]", initial))?;
        let mut values = Values::default();
        for value in initial {
            let counts = values.counts_of(value.clone());
            counts.enqueued += 1;
            counts.first_enqueue = Some(0);
        }
        Ok(values)
    }

    fn counts_of(&mut self, value: Value) -> &mut Counts<'o, 'h> {
        let number = *self.numbers.entry(value.clone()).or_insert(self.counts.len());
        if number == self.counts.len() {
            self.counts.push((value, Counts::default()));
        }
        &mut self.counts[number].1
    }
}

fn check(
    operations: &[Operation<'_>],
    initial: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let queue = Queue::default();
    let mut values = Values::with_initial(&initial.of(None))?;
    let mut unknown = 0;
    let mut enqueued_until = None;
    let mut empty_at = None;
    let mut unconfirmed = 0;
    for operation in operations {
        unconfirmed += usize::from(is_marked_final(operation));
        let Some((is_known, call)) = queue.meaning(operation)?.call() else { continue };
        match call {
            ContainerCall::Insert(value) => {
                let counts = values.counts_of(value);
                counts.last = Some(operation);
                counts.first_enqueue.get_or_insert(operation.invoked_at());
                if is_known {
                    counts.enqueued += 1;
                    enqueued_until = enqueued_until.max(operation.completed_at());
                } else {
                    counts.maybe_enqueued += 1;
                }
            }
            ContainerCall::Remove(value) => {
                let counts = values.counts_of(value);
                counts.last = Some(operation);
                counts.dequeued += 1;
                counts.first_dequeue =
                    counts.first_dequeue.into_iter().chain(operation.completed_at()).min();
            }
            ContainerCall::RemoveAny => unknown += 1,
            ContainerCall::Empty => {
                empty_at = Some(operation.invoked_at());
                unconfirmed -= usize::from(is_marked_final(operation));
            }
        }
    }
    let values = values.counts;
    let missing: usize =
        values.iter().map(|(_, counts)| counts.enqueued.saturating_sub(counts.dequeued)).sum();
    violations.leave_unchecked("dequeues-of-unknown-outcome", unknown, |dequeues| {
        format!(
            "missing values that dequeues of unknown outcome may have removed: up to {dequeues}"
        )
    });
    let are_final = violations.is_finished || operations.iter().any(is_marked_final);
    let is_drained = empty_at > enqueued_until && unconfirmed == 0;
    if missing > unknown && !is_drained {
        violations.mark_unknown(UnknownKind::Incomplete, format!(
            "{missing} values were not dequeued, but the queue was not drained. Dequeue until it \
             is empty"
        ));
    }
    for (value, counts) in &values {
        let last: Vec<&Operation<'_>> = counts.last.into_iter().collect();
        violations.observe(counts.dequeued);
        let attempts = counts.enqueued + counts.maybe_enqueued;
        if attempts == 0
            || counts
                .first_dequeue
                .is_some_and(|first_dequeue| Some(first_dequeue) < counts.first_enqueue)
        {
            let when = if attempts == 0 { "but never enqueued" } else { "before it was enqueued" };
            violations.add(
                Anomaly::UnexpectedElement,
                &last,
                &format!("{value} was dequeued {when}"),
            );
        } else if counts.dequeued > attempts {
            violations.leave_unchecked("duplicated", counts.dequeued - attempts, |values| {
                format!("duplicate deliveries, which this model allows: {values}")
            });
        } else if counts.dequeued < counts.enqueued && missing > unknown && is_drained {
            violations.add_missing(
                are_final,
                Anomaly::LostMessage,
                &last,
                &format!("{value} was enqueued but never dequeued"),
            );
        } else if counts.dequeued > counts.enqueued {
            violations.count("recovered", counts.dequeued - counts.enqueued);
        }
    }
    Ok(())
}
