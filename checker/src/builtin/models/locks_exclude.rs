//! [`LocksExclude`]: mutual exclusion of locks within their TTL.
//!
//! [`super::fenced_register`] defines the operations. That model lets a lock expire at any
//! moment; this checker enforces the TTL.
//!
//! An `acquire` that completed `ok` is a promise, like a lease grant (see [`super::LeaseTtl`] for
//! the soundness argument and the clock assumptions). The lock is held until its TTL, less
//! `DRIFT_PERCENT`, has passed since the **invocation**, or until a `release` with its token is
//! invoked, unless that `release` failed. It is a violation if another process invokes an `acquire`
//! after the holder's `acquire` completed, and succeeds while the lock is still held.
//!
//! O(n log n) for n operations, if few processes hold a lock at a time.

use labrys_history::{History, Operation, Process};

use super::lease_ttl::{Span, guaranteed_ns, milliseconds};
use crate::run::invariants::disturbances::Disturbances;
use crate::run::invariants::verdict;
use crate::support::sort::sort_by_numbers;
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::verdict::{Anomaly, CheckVerdict, Evidence};

/// The checker `locks-exclude`.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocksExclude;

/// A successful acquisition.
#[derive(Clone, Copy, Debug)]
struct Acquisition<'h> {
    process: &'h Process,
    token: i64,
    span: Span,
    ttl_ns: u64,
    /// End of the exclusive period.
    until_ns: u64,
}

impl<'h> Acquisition<'h> {
    fn of(operation: &Operation<'h>) -> Option<Acquisition<'h>> {
        if operation.f() != "acquire" {
            return None;
        }
        let process = operation.process();
        let token = operation.result()?.as_int()?;
        let span = Span::of(operation)?;
        let ttl_ns = u64::try_from(operation.value().as_int()?).ok()?.saturating_mul(1_000_000);
        let until_ns = span.from_ns.saturating_add(guaranteed_ns(ttl_ns));
        Some(Acquisition { process, token, span, ttl_ns, until_ns })
    }
}

/// Returns the acquisitions of one lock in invocation order.
fn held<'h>(operations: &[Operation<'h>]) -> Vec<Acquisition<'h>> {
    let mut held: Vec<Acquisition<'h>> = operations.iter().filter_map(Acquisition::of).collect();
    let releases =
        operations.iter().filter(|operation| operation.f() == "release" && !operation.has_failed());
    // The token and the invocation time of each release that may have taken effect.
    let mut released: Vec<(i64, u64)> = releases
        .filter_map(|release| Some((release.value().as_int()?, release.invoke_time_ns())))
        .collect();
    released.sort_unstable();
    for held in &mut held {
        let first = released.partition_point(|(token, _)| *token < held.token);
        if let Some((_, released_ns)) =
            released.get(first).filter(|(token, _)| *token == held.token)
        {
            held.until_ns = held.until_ns.min(*released_ns);
        }
    }
    held
}

/// Returns the first pair of conflicting acquisitions.
fn overlap<'h>(held: &[Acquisition<'h>], faults: &Disturbances) -> Option<[Acquisition<'h>; 2]> {
    let mut by_end = held.to_vec();
    sort_by_numbers(&mut by_end, |held| (held.span.to_ns, held.span.events[1]));
    let mut completed = by_end.into_iter().peekable();
    let mut holders: Vec<Acquisition<'h>> = Vec::new();
    for next in held {
        while let Some(holder) = completed.next_if(|held| held.span.to_ns < next.span.from_ns) {
            holders.push(holder);
        }
        holders.retain(|holder| holder.until_ns > next.span.from_ns);
        let is_excluded = |holder: &&Acquisition<'h>| {
            holder.process != next.process
                && next.span.to_ns < holder.until_ns
                && faults.keeps_time(holder.span.from_ns, next.span.to_ns)
        };
        if let Some(holder) = holders.iter().find(is_excluded) {
            return Some([*holder, *next]);
        }
    }
    None
}

impl Checker for LocksExclude {
    fn name(&self) -> &str {
        "locks-exclude"
    }

    fn check(&self, history: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let faults = Disturbances::of(history);
        let mut acquired = 0_u64;
        let mut violations = Vec::new();
        for (key, operations) in history.by_key() {
            let held = held(&operations);
            acquired += held.len() as u64;
            let Some([holder, next]) = overlap(&held, &faults) else { continue };
            let lock =
                key.map_or_else(|| "the lock".to_owned(), |key| format!("the lock of key {key}"));
            let what = format!(
                "{lock} was granted to two clients: with token {} for {} ms, and with token {} at \
                 most {} ms later",
                holder.token,
                milliseconds(holder.ttl_ns),
                next.token,
                milliseconds(next.span.to_ns - holder.span.from_ns)
            );
            let events = [holder.span.events, next.span.events].concat();
            violations.push(Evidence::broken(Anomaly::MutualExclusion, what, events));
        }
        Ok(verdict(self.name(), vec![("acquired", acquired.into())], violations))
    }
}
