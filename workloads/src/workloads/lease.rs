//! The `lease` workload: keys that live as long as the lease that they are attached to.
//!
//! Each group of threads works on its own key, which goes through one lifecycle:
//!
//! 1. A lease is granted, with a TTL of at most three seconds, and the key is put with it.
//! 2. The lease is renewed three times per TTL, for up to 20 seconds, so that some leases outlive
//!    faults and leaders. One lease in four is never renewed.
//! 3. One lease in four is then revoked. The others are left to expire.
//!
//! Meanwhile the key is read about 20 times per second, and a few more times after it disappears.
//! The final phase waits for the remaining leases to expire.
//!
//! | f | invoked with | `ok` with |
//! | --- | --- | --- |
//! | `grant` | the TTL in milliseconds | `[lease ttl]`: the lease ID and the TTL |
//! | `put` | `[lease value]` | the same |
//! | `keep-alive` | the lease | the same |
//! | `revoke` | the lease | the same |
//! | `read` | nil | the value; nil if the key does not exist |
//!
//! An operation on an expired or revoked lease is `fail` with the error `:lease-unknown`, which the
//! checkers treat as evidence that the lease had ended. Any other `fail` means only that the
//! operation had no effect.
//!
//! The `lease` model checks that an ended lease stays ended; the `lease-ttl` checker checks that no
//! lease expires early. The lifecycle limits the load to about 25 operations per second per key,
//! even if the rate allows more.

use std::sync::Arc;
use std::time::Duration;

use labrys_history::{Event, EventKind, Process, Value};
use labrys_seed::{Rng, Seed};
use rand::RngExt as _;

use super::{Round, Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{
    BoxGenerator, Context, Generator, GeneratorExt, Invocation, Next, Peek, assign,
    concurrent_keys, in_sequence, phases,
};
use crate::register::read;

/// The name of the workload.
pub const NAME: &str = "lease";
/// Error for an operation on a lease that has ended or never existed.
pub const LEASE_UNKNOWN: &str = "lease-unknown";

const MILLISECOND_NS: u64 = 1_000_000;
/// Minimum TTL, as a multiple of the time that a failover takes. That is long enough to renew a
/// lease through a new leader, but short enough that a fault on the old leader can outlast it.
const MIN_TTL_FAILOVERS: u64 = 3;
/// The longest TTL, as a multiple of the shortest.
const TTL_SPREAD: u64 = 3;
/// Bounds on the minimum TTL. With longer TTLs, few leases would expire during a run.
const MIN_TTL_MS: (u64, u64) = (100, 1_000);
/// Maximum time for which a lease is renewed.
const MAX_RENEWAL_MS: u64 = 20_000;
/// Range of the gap between two reads of a key.
const READ_GAP_MS: (u64, u64) = (20, 80);
/// Delay before a failed operation is retried.
const RETRY_DELAY_MS: u64 = 20;
/// How long a key that has not disappeared is still read after its lease should have expired. This
/// is long enough for the `lease-ttl` checker to prove that the lease failed to expire.
const WATCHED_MS: u64 = 15_000;
/// Number of nil reads after which a key is abandoned.
const FINAL_NIL_READS: u32 = 4;
/// Maximum number of attempts to revoke a lease.
const MAX_REVOKE_ATTEMPTS: u32 = 5;

/// An operation on a lease. Reads are register reads.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "see the table in the module documentation")]
pub enum LeaseOp {
    /// Creates a lease.
    Grant { ttl_ms: u64 },
    /// Writes the key and attaches it to the lease.
    Put { lease: u64, value: Value },
    /// Resets the lease's TTL.
    KeepAlive { lease: u64 },
    /// Ends the lease.
    Revoke { lease: u64 },
}

impl LeaseOp {
    /// Parses `op`, or returns `None` if it is not a lease operation.
    pub fn parse(op: &Op) -> Option<LeaseOp> {
        let number = |value: &Value| u64::try_from(value.as_int()?).ok();
        match &*op.f {
            "grant" => Some(LeaseOp::Grant { ttl_ms: number(&op.value)? }),
            "put" => match op.value.as_sequence()? {
                [lease, value] => {
                    Some(LeaseOp::Put { lease: number(lease)?, value: value.clone() })
                }
                _ => None,
            },
            "keep-alive" => Some(LeaseOp::KeepAlive { lease: number(&op.value)? }),
            "revoke" => Some(LeaseOp::Revoke { lease: number(&op.value)? }),
            _ => None,
        }
    }
}

/// Returns the result of a successful `grant`.
pub fn granted(lease: u64, ttl_ms: u64) -> Value {
    let number = |number: u64| Value::Int(i64::try_from(number).unwrap_or(i64::MAX));
    Value::vector(vec![number(lease), number(ttl_ms)])
}

fn min_ttl_ms(failover_ms: u64) -> u64 {
    failover_ms.saturating_mul(MIN_TTL_FAILOVERS).clamp(MIN_TTL_MS.0, MIN_TTL_MS.1)
}

/// Returns the longest TTL that the workload asks of a system with this failover time.
pub fn max_ttl_ms(failover_ms: u64) -> u64 {
    TTL_SPREAD * min_ttl_ms(failover_ms)
}

pub(crate) fn build(options: &WorkloadOptions) -> Workload {
    let min_ttl_ms = min_ttl_ms(options.failover_ms);
    let used = Arc::default();
    let lifecycles = options.on_keys(NAME, &used, move |_, seed, round| {
        Lifecycle::new(seed, min_ttl_ms, round).boxed()
    });
    let expiries = concurrent_keys(1, options.used_keys(&used), move |_| await_expiry(min_ttl_ms));
    let expiries = expiries.time_limit(Duration::from_millis(TTL_SPREAD * min_ttl_ms + WATCHED_MS));
    options.workload(
        lifecycles,
        phases(vec![expiries.boxed(), options.final_reads(&used, |_| read())]).boxed(),
    )
}

/// Reads a key until it is gone. Now and then it grants a lease, which shows that the system could
/// have committed the expiry.
fn await_expiry(ttl_ms: u64) -> BoxGenerator {
    let mut operations = 0_u64;
    let next = move |_, completion: Option<&Event>| match completion {
        Some(event) if event.kind == EventKind::Ok && event.value.is_nil() => Next::Done,
        Some(_) => Next::Wait(Duration::from_millis(READ_GAP_MS.1)),
        None => {
            operations += 1;
            let is_grant = operations.is_multiple_of(10);
            Next::Run(if is_grant {
                Op::new("grant", Value::Int(ttl_ms.cast_signed()))
            } else {
                read()
            })
        }
    };
    in_sequence(next).boxed()
}

/// The lease holder's next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HolderAction {
    Grant,
    Put,
    KeepAlive,
    Revoke,
    /// No further action: the lease has ended or is left to expire.
    Watch,
}

/// The lifecycle of one key. One thread at a time acts as the holder, which grants, puts, renews
/// and revokes. The others read.
struct Lifecycle {
    rng: Rng,
    ttl_ms: u64,
    renewal_ms: u64,
    is_revoked: bool,
    /// In [`Round::Again`], the lease is renewed once and revoked without delay.
    round: Round,
    step: HolderAction,
    /// The holder's in-flight operation: its process and invocation time.
    in_flight: Option<(Process, u64)>,
    /// When the holder's next operation is due.
    due_ns: u64,
    lease: Value,
    /// The last value put. Values are unique.
    value: i64,
    /// When renewals stop. Set by a successful put.
    renew_until_ns: u64,
    revocations: u32,
    read_ns: u64,
    /// Number of nil reads during [`HolderAction::Watch`].
    nil_reads: u32,
    /// When [`HolderAction::Watch`] gives up on the key.
    watched_until_ns: u64,
}

impl Lifecycle {
    fn new(seed: Seed, min_ttl_ms: u64, round: Round) -> Lifecycle {
        let mut rng = seed.rng();
        let ttl_ms = rng.random_range(min_ttl_ms..=TTL_SPREAD * min_ttl_ms);
        let renewal_ms =
            if rng.random_range(0..4) == 0 { 0 } else { rng.random_range(1..=MAX_RENEWAL_MS) };
        let is_revoked = rng.random_range(0..4) == 0;
        Lifecycle {
            rng,
            ttl_ms,
            renewal_ms,
            is_revoked,
            round,
            step: HolderAction::Grant,
            in_flight: None,
            due_ns: 0,
            lease: Value::Nil,
            value: 0,
            renew_until_ns: 0,
            revocations: 0,
            read_ns: 0,
            nil_reads: 0,
            watched_until_ns: u64::MAX,
        }
    }

    fn is_over(&self, time_ns: u64) -> bool {
        self.step == HolderAction::Watch
            && (self.nil_reads >= FINAL_NIL_READS || time_ns >= self.watched_until_ns)
    }

    /// Returns when the holder's next operation is due.
    fn holder_due_ns(&self) -> Option<u64> {
        (self.step != HolderAction::Watch && self.in_flight.is_none()).then_some(self.due_ns)
    }

    /// Returns when the next read is due. With two or more threads, one is kept free for the
    /// holder.
    fn read_due_ns(&self, context: &Context<'_>) -> Option<u64> {
        let has_room = match self.step {
            HolderAction::Grant | HolderAction::Put => false,
            HolderAction::Watch => true,
            HolderAction::KeepAlive | HolderAction::Revoke => {
                self.in_flight.is_some() || context.scope().len() == 1 || context.free().len() > 1
            }
        };
        has_room.then_some(self.read_ns)
    }

    fn holder_op(&mut self) -> Op {
        match self.step {
            HolderAction::Grant => Op::new("grant", Value::Int(self.ttl_ms.cast_signed())),
            HolderAction::Put => {
                self.value += 1;
                Op::new("put", Value::vector(vec![self.lease.clone(), Value::Int(self.value)]))
            }
            HolderAction::KeepAlive => Op::new("keep-alive", self.lease.clone()),
            HolderAction::Revoke => Op::new("revoke", self.lease.clone()),
            HolderAction::Watch => unreachable!("the holder has no operation while it watches"),
        }
    }

    /// Advances the lifecycle after the holder's operation, invoked at `invoked_ns`, has completed.
    fn advance(&mut self, time_ns: u64, invoked_ns: u64, event: &Event) {
        let after = |ms: u64| time_ns.saturating_add(ms * MILLISECOND_NS);
        let is_ok = event.kind == EventKind::Ok;
        let has_ended = event.error().and_then(Value::as_text) == Some(LEASE_UNKNOWN);
        let (step, due_ns) = match self.step {
            _ if has_ended => (HolderAction::Watch, time_ns),
            HolderAction::Grant => match event.value.as_sequence() {
                Some([lease, _]) if is_ok => {
                    self.lease = lease.clone();
                    (HolderAction::Put, time_ns)
                }
                _ => (HolderAction::Grant, after(RETRY_DELAY_MS)),
            },
            HolderAction::Put if is_ok && self.round == Round::Again => {
                (HolderAction::KeepAlive, time_ns)
            }
            HolderAction::KeepAlive if is_ok && self.round == Round::Again => {
                (HolderAction::Revoke, time_ns)
            }
            HolderAction::Put if is_ok => {
                self.renew_until_ns = after(self.renewal_ms);
                self.after_renewal(time_ns, invoked_ns)
            }
            HolderAction::KeepAlive if is_ok => self.after_renewal(time_ns, invoked_ns),
            HolderAction::Revoke => {
                self.revocations += 1;
                let is_done = is_ok || self.revocations >= MAX_REVOKE_ATTEMPTS;
                (
                    if is_done { HolderAction::Watch } else { HolderAction::Revoke },
                    after(RETRY_DELAY_MS),
                )
            }
            step => (step, after(RETRY_DELAY_MS)),
        };
        if step == HolderAction::Watch {
            self.watched_until_ns = after(self.ttl_ms + WATCHED_MS);
        }
        (self.step, self.due_ns) = (step, due_ns);
    }

    /// Returns the next step and its due time after a successful put or renewal.
    fn after_renewal(&self, time_ns: u64, invoked_ns: u64) -> (HolderAction, u64) {
        let next_ns = invoked_ns.saturating_add(self.ttl_ms * MILLISECOND_NS / 3).max(time_ns);
        if next_ns < self.renew_until_ns {
            (HolderAction::KeepAlive, next_ns)
        } else if self.is_revoked {
            (HolderAction::Revoke, next_ns)
        } else {
            (HolderAction::Watch, time_ns)
        }
    }
}

impl Generator for Lifecycle {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        if self.is_over(context.time_ns) {
            return Peek::Exhausted;
        }
        if !context.any_free() {
            return Peek::Pending;
        }
        let earliest = self.holder_due_ns().into_iter().chain(self.read_due_ns(context)).min();
        earliest.map_or(Peek::Pending, |at_ns| Peek::At(at_ns.max(context.time_ns)))
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        if self.holder_due_ns().is_some_and(|due_ns| due_ns <= context.time_ns) {
            let invocation = assign(context, self.holder_op());
            self.in_flight = Some((invocation.process.clone(), context.time_ns));
            return invocation;
        }
        let gap_ms = self.rng.random_range(READ_GAP_MS.0..=READ_GAP_MS.1);
        self.read_ns = context.time_ns.saturating_add(gap_ms * MILLISECOND_NS);
        assign(context, read())
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        match self.in_flight.take_if(|(process, _)| *process == event.process) {
            Some((_, invoked_ns)) => self.advance(context.time_ns, invoked_ns, event),
            None => {
                let found_nothing = event.kind == EventKind::Ok && event.value.is_nil();
                self.nil_reads += u32::from(self.step == HolderAction::Watch && found_nothing);
            }
        }
    }
}
