//! The first part of the final phase: after recovery, the workload runs again until every kind of
//! operation has succeeded.

use std::collections::BTreeSet;

use labrys_history::{Event, Value, operation_kind};

use crate::UNSUPPORTED_OPERATION;
use crate::generator::{Bound, Context, Generator, Invocation, Peek};
use crate::shared::Shared;

/// Number of operations after which a kind that has not come up is no longer waited for. A kind
/// that makes up 2 % of a workload is missed once in 24,000 runs.
const OPERATIONS_FOR_RARE_KINDS: u64 = 500;

/// The [kinds](operation_kind) of operation that the main phase has tried. Clones share them.
pub(super) type Kinds = Shared<BTreeSet<String>>;

impl Kinds {
    pub fn record(&self, event: &Event) {
        let kind = operation_kind(&event.f, &event.value);
        let mut kinds = self.lock();
        if !kinds.contains(kind) {
            kinds.insert(kind.to_owned());
        }
    }
}

/// Runs a generator until each kind of operation that it has produced, or that the main phase has,
/// has succeeded.
pub(super) struct Again {
    is_success: fn(&Event) -> bool,
    /// `None` if they are not known.
    of_main_phase: Option<Kinds>,
    tried: BTreeSet<String>,
    succeeded: BTreeSet<String>,
    taken: u64,
}

impl Again {
    pub fn new(of_main_phase: Option<Kinds>, is_success: fn(&Event) -> bool) -> Again {
        Again {
            is_success,
            of_main_phase,
            tried: BTreeSet::new(),
            succeeded: BTreeSet::new(),
            taken: 0,
        }
    }
}

impl Bound for Again {
    fn peek(&mut self, context: &Context<'_>, inner: &mut impl Generator) -> Peek {
        let has_tried_enough = self.taken >= OPERATIONS_FOR_RARE_KINDS
            || self.of_main_phase.as_ref().is_some_and(|kinds| kinds.lock().is_subset(&self.tried));
        if has_tried_enough && self.tried.is_subset(&self.succeeded) {
            Peek::Exhausted
        } else {
            inner.peek(context)
        }
    }

    fn taken(&mut self, _: &Context<'_>, invocation: &Invocation) {
        self.tried.insert(operation_kind(&invocation.op.f, &invocation.op.value).to_owned());
        self.taken += 1;
    }

    fn completed(&mut self, event: &Event) {
        // An operation that the clients lack is not waited for.
        if (self.is_success)(event)
            || event.error().and_then(Value::as_text) == Some(UNSUPPORTED_OPERATION)
        {
            self.succeeded.insert(operation_kind(&event.f, &event.value).to_owned());
        }
    }
}
