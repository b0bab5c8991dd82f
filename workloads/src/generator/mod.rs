//! Generators: pure state machines that decide which operation runs next, on which thread and when.
//!
//! A generator has no clock, threads or clients. Those belong to the interpreter (the harness's,
//! the simulator's, or [`crate::testing`]), which passes the time and the free threads in a
//! [`Context`] and reports completions through [`Generator::update`]. The same seed and the same
//! completions at the same times produce the same operations.
//!
//! The design and most names come from Jepsen. A Jepsen generator is immutable: it returns an
//! operation together with its next state, and the caller can discard both. Ours are mutable, so
//! [`Generator::peek`] returns only *when* the next operation is due, never the operation. [`any`],
//! [`reserve`] and [`concurrent_keys`] peek several children and take from one; if a peek produced
//! the operation, the operations of the children that were not chosen would be lost or go stale.
//!
//! Random choices that a peek depends on (the next child of a [`mix_weighted`], the next gap of a
//! [`stagger`](GeneratorExt::stagger)) are made once per operation taken, so the number of peeks
//! has no effect.
//!
//! - `Exhausted` is final: every later peek returns it too.
//! - `Pending` means "not before another completion". A generator that only waits for a time
//!   returns `At`. An interpreter with nothing in flight may treat `Pending` as a deadlock.
//! - A completion is delivered to every generator that could have produced the operation.
//!   Invocations are not delivered.

mod bounds;
mod choice;
mod context;
mod independent;
mod operations;
mod order;
mod pace;
mod retry;
mod sequence;
mod threads;

use std::time::Duration;

use labrys_history::{Event, Process};
use labrys_seed::Seed;

pub(crate) use bounds::{Bound, Bounded};
pub use choice::{any, mix_weighted};
pub use context::{Context, Thread, Threads};
pub use independent::concurrent_keys;
pub(crate) use operations::assign;
pub use operations::{from_fn, from_iter, repeat};
pub use order::{cycle, phases};
pub(crate) use retry::attempts;
pub use retry::with_retries;
pub use sequence::{Next, in_sequence};
pub use threads::{clients, each_thread, nemesis, reserve};

use self::context::ThreadSet;
use crate::Op;

/// The result of [`Generator::peek`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peek {
    /// The next operation is due at this time, in nanoseconds since the start of the run. Never
    /// before the context's time.
    At(u64),
    /// No operation is available until another one completes.
    Pending,
    /// There will be no more operations.
    Exhausted,
}

/// An operation assigned to a thread, to be run now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invocation {
    /// The thread, which must be free.
    pub thread: Thread,
    /// The thread's current process: its identity in the history, which changes after each `info`
    /// outcome.
    pub process: Process,
    /// The operation.
    pub op: Op,
}

/// A source of operations. See the [module documentation](self) for the contract.
pub trait Generator: Send {
    /// Returns when the next operation is due, assuming that only time passes. Must be cheap and
    /// idempotent: it is called at least once per operation.
    ///
    /// By default, an operation is ready whenever a thread is free. A generator that ends, or wraps
    /// another, must override this.
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        operations::when_free(context)
    }

    /// Returns the next operation, assigned to a free thread.
    ///
    /// # Panics
    /// May panic unless `peek` has just been called with the same context, and has returned
    /// [`Peek::At`] with a time no later than `context.time_ns`.
    fn take(&mut self, context: &Context<'_>) -> Invocation;

    /// Reports a completion. In `context`, the thread that ran the operation is already free. If
    /// the outcome was `info`, that thread already has its new process.
    fn update(&mut self, context: &Context<'_>, event: &Event) {
        let _ = (context, event);
    }
}

/// A boxed generator.
pub type BoxGenerator = Box<dyn Generator>;

impl<G: Generator + ?Sized> Generator for Box<G> {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        (**self).peek(context)
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        (**self).take(context)
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        (**self).update(context, event);
    }
}

/// Combinators that wrap a single generator.
pub trait GeneratorExt: Generator + Sized + 'static {
    /// Boxes the generator, for combinators that take several.
    fn boxed(self) -> BoxGenerator {
        Box::new(self)
    }

    /// Stops after `operations` operations.
    fn limit(self, operations: u64) -> impl Generator + 'static {
        Bounded(self, bounds::Limit(operations))
    }

    /// Stops `duration` after the first peek. The deadline is exclusive.
    fn time_limit(self, duration: Duration) -> impl Generator + 'static {
        Bounded(self, bounds::TimeLimit { duration, end_ns: None })
    }

    /// Stops before the history would have more than `processes` client processes.
    ///
    /// A *process* is a client's identity in the history. After each `info` outcome, the client's
    /// thread continues as a new process. This limit therefore bounds the number of `info`
    /// outcomes, each of which makes the search for a linearization harder.
    fn process_limit(self, processes: usize) -> impl Generator + 'static {
        Bounded(self, bounds::ProcessLimit { maximum: processes, ..Default::default() })
    }

    /// Stops once no operation has [shown the state of its key](labrys_history::shows_final_state)
    /// for `duration`. A slow system may thus take as long as it needs, provided that it makes
    /// progress.
    fn patience(self, duration: Duration) -> impl Generator + 'static {
        Bounded(self, bounds::Patience { duration, end_ns: None, has_ended: false })
    }

    /// Spaces operations as a Poisson process with a mean gap of `mean` across all threads. The
    /// first operation is delayed too.
    fn stagger(self, mean: Duration, seed: Seed) -> impl Generator + 'static {
        Bounded(self, pace::Stagger::new(mean, seed))
    }

    /// Calls `observe` with each completion of a client. The generator is exhausted only after its
    /// last operation has completed, so that no completion is missed. No other generator may use
    /// the client threads meanwhile.
    fn inspect(self, observe: impl FnMut(&Event) + Send + 'static) -> impl Generator + 'static {
        Bounded(self, bounds::Inspect { observe, in_flight: 0 })
    }

    /// Restricts the generator to the threads for which `belongs` returns `true`.
    fn on_threads(self, belongs: fn(Thread) -> bool) -> impl Generator + 'static {
        threads::OnThreads { inner: self, belongs, set: None }
    }
}

impl<G: Generator + 'static> GeneratorExt for G {}
