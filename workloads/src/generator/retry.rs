//! [`with_retries`]: operations that must each get through.

use std::collections::{BTreeMap, VecDeque};
use std::iter::Peekable;

use labrys_history::{Event, EventKind, Process, Value, shows_final_state};

use super::{Context, Generator, Invocation, Peek, Thread, ThreadSet, assign};
use crate::Op;

/// How long a thread rests after a failure, in nanoseconds. The other threads, whose nodes may be
/// healthy, go on meanwhile.
const REST_NS: u64 = 100_000_000;

/// Runs each of `operations` until it [shows the state of its key](shows_final_state), on whichever
/// thread is free. Retries for ever, so combine it with
/// [`patience`](super::GeneratorExt::patience).
pub fn with_retries(operations: impl Iterator<Item = Op> + Send) -> impl Generator {
    attempts(operations, Op::clone, shows_final_state)
}

/// Like [`with_retries`], but `make` builds each attempt at a task anew, and `is_done` judges the
/// kind and the error of its completion.
pub(crate) fn attempts<Task: Send>(
    tasks: impl Iterator<Item = Task> + Send,
    make: impl FnMut(&Task) -> Op + Send,
    is_done: fn(EventKind, Option<&Value>) -> bool,
) -> impl Generator {
    Retries {
        make,
        is_done,
        fresh: tasks.peekable(),
        failed: VecDeque::new(),
        in_flight: BTreeMap::new(),
        rests_until_ns: BTreeMap::new(),
    }
}

struct Retries<I: Iterator, Make> {
    make: Make,
    is_done: fn(EventKind, Option<&Value>) -> bool,
    fresh: Peekable<I>,
    failed: VecDeque<I::Item>,
    in_flight: BTreeMap<Process, (Thread, I::Item)>,
    rests_until_ns: BTreeMap<Thread, u64>,
}

impl<I: Iterator, Make> Retries<I, Make> {
    fn ready_ns(&self, thread: Thread) -> u64 {
        self.rests_until_ns.get(&thread).copied().unwrap_or(0)
    }
}

impl<I: Iterator<Item: Send> + Send, Make: FnMut(&I::Item) -> Op + Send> Generator
    for Retries<I, Make>
{
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        if self.fresh.peek().is_none() && self.failed.is_empty() {
            return if self.in_flight.is_empty() { Peek::Exhausted } else { Peek::Pending };
        }
        let ready_ns = context.free().iter().map(|thread| self.ready_ns(thread)).min();
        ready_ns.map_or(Peek::Pending, |ready_ns| Peek::At(ready_ns.max(context.time_ns)))
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let task = self
            .fresh
            .next()
            .or_else(|| self.failed.pop_front())
            .expect("take follows a successful peek");
        let rested: ThreadSet = context
            .free()
            .iter()
            .filter(|thread| self.ready_ns(*thread) <= context.time_ns)
            .collect();
        let invocation = assign(&context.restricted(&rested), (self.make)(&task));
        self.in_flight.insert(invocation.process.clone(), (invocation.thread, task));
        invocation
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        if let Some((thread, task)) = self.in_flight.remove(&event.process)
            && !(self.is_done)(event.kind, event.error())
        {
            self.failed.push_back(task);
            self.rests_until_ns.insert(thread, context.time_ns.saturating_add(REST_NS));
        }
    }
}
