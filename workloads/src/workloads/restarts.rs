//! Reading everything after a restart. A later write could hide that a key was lost, and the final
//! reads would show it only at the end.

use std::collections::{BTreeMap, BTreeSet};

use labrys_checker::ModelId;
use labrys_history::{Event, EventKind, Value};

use super::old_keys::keys_of;
use super::{CheckedBy, WorkloadEntry, WorkloadOptions};
use crate::Op;
use crate::generator::{
    BoxGenerator, Context, Generator, GeneratorExt, Invocation, Peek, Thread, clients, repeat,
};

/// The workload waits for the first of these reads for at most so many failover times.
const RECOVERY_FAILOVERS: u64 = 3;

/// It goes on once none has succeeded for this long. That is too short to count as an outage.
const PATIENCE_NS: u64 = 250_000_000;

/// The pause after a read has failed.
const RETRY_NS: u64 = 50_000_000;

impl WorkloadEntry {
    /// Returns the workload's `main` generator, but after each event for which `is_restart` holds,
    /// every key that has been used since it was last read in this way is read first. Changes
    /// nothing if the workload has no plain read.
    pub fn reading_after_restarts(
        &self,
        main: BoxGenerator,
        options: &WorkloadOptions,
        is_restart: impl Fn(&Event) -> bool + Send + 'static,
    ) -> BoxGenerator {
        use ModelId::{CasRegister, Counter, ListAppend, RwRegister, Set, VersionedRegister};
        if !matches!(
            self.checked_by,
            CheckedBy::Model(
                CasRegister | Counter | ListAppend | RwRegister | Set | VersionedRegister
            )
        ) {
            return main;
        }
        ReadAfterRestart {
            main,
            is_restart,
            read: self.probe,
            any_client: clients(repeat((self.probe)(Value::Nil))).boxed(),
            recovery_ns: options.failover_ms.saturating_mul(RECOVERY_FAILOVERS * 1_000_000),
            unread: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            last_read_ns: 0,
            next_ns: 0,
            until_ns: 0,
        }
        .boxed()
    }
}

struct ReadAfterRestart<F> {
    main: BoxGenerator,
    is_restart: F,
    read: fn(Value) -> Op,
    /// Chooses the thread of a read.
    any_client: BoxGenerator,
    recovery_ns: u64,
    unread: BTreeSet<Value>,
    in_flight: BTreeMap<Thread, Value>,
    /// When the last read began, when the next one may, and when the workload goes on.
    last_read_ns: u64,
    next_ns: u64,
    until_ns: u64,
}

impl<F: Fn(&Event) -> bool + Send> Generator for ReadAfterRestart<F> {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        // A read may hang on one node while the others serve.
        if self.unread.is_empty()
            && (self.in_flight.is_empty() || context.time_ns >= self.last_read_ns + PATIENCE_NS)
        {
            self.until_ns = 0;
        }
        let of_main = self.main.peek(context);
        if context.time_ns >= self.until_ns || of_main == Peek::Exhausted {
            return of_main;
        }
        match self.any_client.peek(context) {
            Peek::At(now_ns) if !self.unread.is_empty() => Peek::At(now_ns.max(self.next_ns)),
            Peek::At(_) => Peek::At(self.until_ns.min(self.last_read_ns + PATIENCE_NS)),
            busy @ (Peek::Pending | Peek::Exhausted) => busy,
        }
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        if context.time_ns >= self.until_ns {
            return self.main.take(context);
        }
        // The newest keys are about to be written again.
        let key = self.unread.pop_last().expect("take follows a successful peek");
        let invocation =
            Invocation { op: (self.read)(key.clone()), ..self.any_client.take(context) };
        self.last_read_ns = context.time_ns;
        self.in_flight.insert(invocation.thread, key);
        invocation
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        let Some(key) = context.thread_of(event).and_then(|thread| self.in_flight.remove(&thread))
        else {
            if event.process.is_client() {
                self.unread.extend(keys_of(event));
            } else if (self.is_restart)(event) {
                self.until_ns = context.time_ns.saturating_add(self.recovery_ns);
            }
            return self.main.update(context, event);
        };
        if event.kind != EventKind::Ok {
            self.unread.insert(key);
            self.next_ns = context.time_ns + RETRY_NS;
        } else if context.time_ns < self.until_ns {
            self.until_ns = context.time_ns + PATIENCE_NS;
        }
    }
}
