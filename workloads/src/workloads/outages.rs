//! Reading before overwriting, after an outage. A write that came first after a crash would hide
//! that the key was lost.

use std::collections::BTreeSet;

use labrys_history::{Event, EventKind, Value, is_answer};

use super::WorkloadOptions;
use super::old_keys::keys_of;
use crate::Op;
use crate::generator::{BoxGenerator, Context, Generator, GeneratorExt, Invocation, Peek};

/// Number of operations without an answer, and without a success in between, from which the keys
/// count as unavailable.
const FAILURES_OF_AN_OUTAGE: u32 = 3;

/// Turns an operation's writes into reads, except on the given keys.
pub(crate) type ReadInstead = fn(Op, &BTreeSet<Value>) -> Op;

/// Returns `inner`, but after an outage no key is overwritten until an operation on it has
/// succeeded.
pub(crate) fn reading_after_outages(
    inner: BoxGenerator,
    read_instead: ReadInstead,
) -> BoxGenerator {
    ReadAfterOutage { inner, read_instead, failures: 0, seen_since: None }.boxed()
}

impl WorkloadOptions {
    /// Applies [`reading_after_outages`] if the options ask for it.
    pub(crate) fn mind_outages(
        &self,
        inner: BoxGenerator,
        read_instead: ReadInstead,
    ) -> BoxGenerator {
        if self.reads_after_outages { reading_after_outages(inner, read_instead) } else { inner }
    }
}

struct ReadAfterOutage {
    inner: BoxGenerator,
    read_instead: ReadInstead,
    failures: u32,
    /// The keys on which an operation has succeeded since the last outage; `None` before the first.
    seen_since: Option<BTreeSet<Value>>,
}

impl Generator for ReadAfterOutage {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        self.inner.peek(context)
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let invocation = self.inner.take(context);
        let Some(seen) = &self.seen_since else { return invocation };
        Invocation { op: (self.read_instead)(invocation.op, seen), ..invocation }
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        if event.kind == EventKind::Ok {
            self.failures = 0;
            if let Some(seen) = &mut self.seen_since {
                seen.extend(keys_of(event));
            }
        } else if !is_answer(event.kind, event.error()) {
            self.failures = self.failures.saturating_add(1);
            if self.failures >= FAILURES_OF_AN_OUTAGE {
                self.seen_since = Some(BTreeSet::new());
            }
        }
        self.inner.update(context, event);
    }
}
