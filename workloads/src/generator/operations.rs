//! Leaf generators, which produce operations. Each is ready whenever a thread in its scope is free.

use std::iter::Peekable;

use labrys_seed::{Rng, Seed};

use super::{Context, Generator, Invocation, Peek};
use crate::Op;

/// Implements `peek` for a generator that needs only a free thread.
pub(super) fn when_free(context: &Context<'_>) -> Peek {
    if context.any_free() { Peek::At(context.time_ns) } else { Peek::Pending }
}

/// Assigns `op` to a random free thread.
pub(crate) fn assign(context: &Context<'_>, op: Op) -> Invocation {
    let thread = context.choose_free().expect("an operation is only taken while a thread is free");
    Invocation { thread, process: context.process(thread), op }
}

/// Repeats `op` forever.
pub fn repeat(op: Op) -> impl Generator {
    from_iter(std::iter::repeat(op))
}

/// Calls `make` once per operation taken, forever, with an RNG seeded from `seed`.
pub fn from_fn(seed: Seed, make: impl FnMut(&mut Rng) -> Op + Send) -> impl Generator {
    FromFn { rng: seed.rng(), make }
}

struct FromFn<F> {
    rng: Rng,
    make: F,
}

impl<F: FnMut(&mut Rng) -> Op + Send> Generator for FromFn<F> {
    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let op = (self.make)(&mut self.rng);
        assign(context, op)
    }
}

/// Yields the operations of an iterator in order, reading one item ahead.
pub fn from_iter<I: IntoIterator<Item = Op, IntoIter: Send>>(operations: I) -> impl Generator {
    FromIter { operations: operations.into_iter().peekable() }
}

struct FromIter<I: Iterator<Item = Op>> {
    operations: Peekable<I>,
}

impl<I: Iterator<Item = Op> + Send> Generator for FromIter<I> {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        if self.operations.peek().is_none() { Peek::Exhausted } else { when_free(context) }
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let op = self.operations.next().expect("take follows a successful peek");
        assign(context, op)
    }
}
