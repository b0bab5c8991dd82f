//! Combinators that stop a generator after a number of operations, a duration, a number of
//! processes, or a time without progress.

use std::collections::BTreeSet;
use std::time::Duration;

use labrys_history::{Event, Process, shows_final_state};

use super::{Context, Generator, Invocation, Peek, Thread};

/// Hooks that limit or delay an inner generator.
pub(crate) trait Bound: Send {
    fn peek(&mut self, context: &Context<'_>, inner: &mut impl Generator) -> Peek;
    fn taken(&mut self, _: &Context<'_>, _: &Invocation) {}
    fn completed(&mut self, _: &Event) {}
}

pub(crate) struct Bounded<G, B>(pub G, pub B);

impl<G: Generator, B: Bound> Generator for Bounded<G, B> {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        self.1.peek(context, &mut self.0)
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let taken = self.0.take(context);
        self.1.taken(context, &taken);
        taken
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        self.1.completed(event);
        self.0.update(context, event);
    }
}

/// Number of operations remaining.
pub(super) struct Limit(pub u64);

impl Bound for Limit {
    fn peek(&mut self, context: &Context<'_>, inner: &mut impl Generator) -> Peek {
        if self.0 == 0 { Peek::Exhausted } else { inner.peek(context) }
    }

    fn taken(&mut self, _: &Context<'_>, _: &Invocation) {
        self.0 -= 1;
    }
}

/// Exhausted as soon as the next operation is known to fall after the deadline, which can be before
/// the deadline itself.
pub(super) struct TimeLimit {
    pub duration: Duration,
    pub end_ns: Option<u64>,
}

impl Bound for TimeLimit {
    fn peek(&mut self, context: &Context<'_>, inner: &mut impl Generator) -> Peek {
        let end_ns =
            *self.end_ns.get_or_insert(context.time_ns.saturating_add(nanoseconds(self.duration)));
        let peeked = if context.time_ns < end_ns { inner.peek(context) } else { Peek::Exhausted };
        match peeked {
            Peek::At(at_ns) if at_ns >= end_ns => {
                // `Exhausted` is final, so move the deadline into the past.
                self.end_ns = Some(0);
                Peek::Exhausted
            }
            peeked => peeked,
        }
    }
}

pub(super) struct Patience {
    pub duration: Duration,
    pub end_ns: Option<u64>,
    pub has_ended: bool,
}

impl Bound for Patience {
    fn peek(&mut self, context: &Context<'_>, inner: &mut impl Generator) -> Peek {
        let end_ns =
            *self.end_ns.get_or_insert(context.time_ns.saturating_add(nanoseconds(self.duration)));
        self.has_ended |= context.time_ns > end_ns;
        if self.has_ended { Peek::Exhausted } else { inner.peek(context) }
    }

    fn completed(&mut self, event: &Event) {
        if shows_final_state(event.kind, event.error()) {
            self.end_ns = None;
        }
    }
}

/// Converts to nanoseconds, saturating at 584 years.
pub(super) fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Exhausted once more than `maximum` processes *could* have taken part. Every process that a
/// thread in scope has had is counted, even if it has invoked no operation. The bound therefore
/// holds regardless of which thread runs next. Counting starts at the first peek.
#[derive(Default)]
pub(super) struct ProcessLimit {
    pub maximum: usize,
    pub seen: BTreeSet<Process>,
    /// Number of retired processes when `seen` was last updated.
    pub retired: Option<u64>,
}

impl Bound for ProcessLimit {
    fn peek(&mut self, context: &Context<'_>, inner: &mut impl Generator) -> Peek {
        let retired = Some(context.threads().retired());
        if self.retired != retired {
            self.seen.extend(
                context.scope().clients().map(|number| context.process(Thread::Client(number))),
            );
            self.retired = retired;
        }
        if self.seen.len() > self.maximum { Peek::Exhausted } else { inner.peek(context) }
    }
}

pub(super) struct Inspect<F> {
    pub observe: F,
    pub in_flight: usize,
}

impl<F: FnMut(&Event) + Send> Bound for Inspect<F> {
    fn peek(&mut self, context: &Context<'_>, inner: &mut impl Generator) -> Peek {
        match inner.peek(context) {
            Peek::Exhausted if self.in_flight > 0 => Peek::Pending,
            peeked => peeked,
        }
    }

    fn taken(&mut self, _: &Context<'_>, _: &Invocation) {
        self.in_flight += 1;
    }

    fn completed(&mut self, event: &Event) {
        if event.process.is_client() {
            self.in_flight = self.in_flight.saturating_sub(1);
            (self.observe)(event);
        }
    }
}
