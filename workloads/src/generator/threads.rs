//! Combinators that route generators to subsets of the threads.

use labrys_history::Event;

use super::choice::{Part, Split};
use super::{BoxGenerator, Context, Generator, GeneratorExt, Invocation, Peek, Thread, ThreadSet};

/// Restricts `inner` to the client threads.
pub fn clients(inner: impl Generator + 'static) -> impl Generator {
    inner.on_threads(|thread| matches!(thread, Thread::Client(_)))
}

/// Restricts `inner` to the nemesis threads.
pub fn nemesis(inner: impl Generator + 'static) -> impl Generator {
    inner.on_threads(|thread| matches!(thread, Thread::Nemesis(_)))
}

pub(super) struct OnThreads<G> {
    pub inner: G,
    pub belongs: fn(Thread) -> bool,
    /// The threads for which `belongs` holds, computed on first use.
    pub set: Option<ThreadSet>,
}

impl<G> OnThreads<G> {
    fn restricted<'a>(&mut self, context: &Context<'a>) -> Context<'a> {
        let all = context.threads().all();
        let set = self
            .set
            .get_or_insert_with(|| all.iter().filter(|thread| (self.belongs)(*thread)).collect());
        context.restricted(set)
    }
}

impl<G: Generator> Generator for OnThreads<G> {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        let context = self.restricted(context);
        self.inner.peek(&context)
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let context = self.restricted(context);
        self.inner.take(&context)
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        let context = self.restricted(context);
        if context.thread_of(event).is_some_and(|thread| context.scope().contains(thread)) {
            self.inner.update(&context, event);
        }
    }
}

/// Reserves the given number of client threads for each of `parts`, in order, and gives the
/// remainder to `rest`. This keeps a slow kind of operation from occupying every thread.
///
/// If there are too few threads, later parts get fewer or none; a part without threads counts as
/// exhausted. No part gets the nemesis thread.
pub fn reserve(parts: Vec<(usize, BoxGenerator)>, rest: BoxGenerator) -> impl Generator {
    Split::new(move |scope| {
        let mut threads = scope.clients().map(Thread::Client);
        let parts = parts.into_iter().chain([(usize::MAX, rest)]);
        let parts =
            parts.map(|(count, child)| Part::of(threads.by_ref().take(count).collect(), child));
        parts.filter(|part| !part.threads.is_empty()).collect()
    })
}

/// Runs a separate generator on each thread in scope, including the nemesis.
pub fn each_thread(
    mut make: impl FnMut(Thread) -> BoxGenerator + Send + 'static,
) -> impl Generator {
    Split::new(move |scope| {
        scope.iter().map(|thread| Part::of([thread].into_iter().collect(), make(thread))).collect()
    })
}
