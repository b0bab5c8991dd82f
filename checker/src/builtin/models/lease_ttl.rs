//! [`LeaseTtl`]: checks that a lease and its key do not expire early, and that they do expire once
//! keep-alives stop.
//!
//! [`super::lease`] defines the operations and checks the properties that need no clock.
//! This checker covers timing.
//!
//! # Early expiry
//!
//! A grant or keep-alive that completed `ok` is a *promise*: the lease exists until its TTL, less
//! [`DRIFT_PERCENT`], has passed since the **invocation**. An observation that the lease is gone (a
//! read of nil, or the error `lease-unknown`) is a violation if it completed after a promise was
//! invoked and before that promise ran out, unless
//!
//! - a `revoke` of the lease was invoked before the observation completed, and did not fail; or
//! - for a read of nil: no put with the lease had succeeded before the read was invoked, or the key
//!   may have been put with another lease.
//!
//! *Soundness.* The system guarantees that a lease granted or renewed at time t lasts until at
//! least t + TTL by its own clocks, and t is after the invocation. The observation took effect
//! before its completion. If the renewal took effect before the observation, less than the TTL
//! separates the two. If the renewal took effect afterwards, the lease existed then, and since
//! expired leases never return, it also existed at the observation. Either way the lease existed
//! when it was observed to be gone. Its key existed too: a completed put had attached it to this
//! lease and no other, and nothing else deletes keys. Late responses and retries do not affect the
//! argument; an operation without a response promises nothing.
//!
//! *Clocks.* All timestamps come from the harness's monotonic clock, while the system uses its
//! nodes' clocks. The check allows their rates to differ by [`DRIFT_PERCENT`]. A clock disciplined
//! by ntpd or systemd-timesyncd drifts by at most 0.05 %, and a crystal by 0.01 %. chrony may slew
//! by 8 % unless `maxslewrate` is lower, which matters on separate machines (see
//! docs/workloads.md). A promise does not apply if a clock fault was active while it ran, unless
//! that fault changed only wall clocks: a TTL is a duration, which a monotonic clock measures. The
//! offset that a clock keeps after a fault is no excuse either. If the harness's machine is
//! suspended during a run, its monotonic clock stops, and later expiries may look early.
//!
//! # Missing expiry
//!
//! Few systems bound how late a lease expires: a new leader may restart its TTL. Without faults,
//! however, it must expire. A lease is *due* one TTL after its last acknowledged renewal, the last
//! leader change, or the first update after the last fault. It is a violation if two reads, more
//! than [`MIN_READ_GAP`] apart, both see the lease's key more than [`EXPIRY_GRACE`] after the lease
//! was due. Reads during a fault do not count. Two reads are required because the whole machine may
//! stall, and after a stall the leader may answer one read before it checks for expired leases. An
//! update must also have been invoked after the lease was due and have succeeded before the first
//! read: expiry needs consensus, and a system with stalled disks may serve reads but commit
//! nothing. A lease with an indeterminate keep-alive is not checked, because that keep-alive may
//! take effect at any time.
//!
//! A history without lease operations is valid, with the statistic `leases` at 0. O(n log n) for n
//! operations.

use std::collections::BTreeMap;
use std::time::Duration;

use labrys_history::{Completion, History, Operation, Process, Value};
use rustc_hash::FxHashSet;

use crate::builtin::models::lease::{LEASE_UNKNOWN, granted, lease_of, refuse_shared_leases};
use crate::builtin::models::shape::failed_with;
use crate::run::invariants::disturbances::Disturbances;
use crate::run::invariants::verdict;
use crate::support::sort::sort_by_numbers;
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::verdict::{Anomaly, Broken, CheckVerdict, Evidence, UnknownKind, Validity};

/// Maximum drift between the clocks of the harness and the nodes.
const DRIFT_PERCENT: u64 = 1;

/// How long a lease may outlive its TTL in the absence of faults.
const EXPIRY_GRACE: Duration = Duration::from_secs(10);

/// Minimum time between the two reads that prove a missing expiry.
const MIN_READ_GAP: Duration = Duration::from_secs(2);

/// The checker `lease-ttl`.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaseTtl;

/// The times and event indices of an operation's invocation and completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    pub from_ns: u64,
    pub to_ns: u64,
    pub events: [u64; 2],
}

impl Span {
    pub fn of(operation: &Operation<'_>) -> Option<Span> {
        let completion = operation.completion();
        let events = [operation.invoke_index(), completion.index()?];
        Some(Span { from_ns: operation.invoke_time_ns(), to_ns: completion.time_ns()?, events })
    }
}

/// The observations of one lease.
#[derive(Debug, Default)]
struct LeaseState {
    /// `None` if no successful grant was observed.
    ttl_ns: Option<u64>,
    /// Successful grants and keep-alives.
    promises: Vec<Span>,
    /// Whether a keep-alive has an unknown outcome.
    has_unknown_keep_alive: bool,
    /// Invocation time of the first revoke that may have taken effect.
    revoked_ns: Option<u64>,
    /// Operations that returned `lease-unknown`.
    unknown: Vec<Span>,
}

/// The observations of one key.
#[derive(Debug, Default)]
struct KeyState {
    /// By ID.
    leases: BTreeMap<i64, LeaseState>,
    /// Leases that the key may have been put with. Only the first two are kept.
    put_with: Vec<i64>,
    /// The first put to succeed.
    put: Option<Span>,
    /// Reads that returned nil.
    nil_reads: Vec<Span>,
    /// Reads that returned one of `put_values`. Any other value is older than the history, or a
    /// violation of linearizability.
    value_reads: Vec<Span>,
    put_values: FxHashSet<Value>,
    /// The longest TTL that a grant with an unknown outcome has asked for.
    requested_ttl_ns: Option<u64>,
    unknown_grants: Vec<Span>,
}

fn lower_to(minimum: &mut Option<u64>, ns: u64) {
    *minimum = Some(minimum.map_or(ns, |before| before.min(ns)));
}

impl KeyState {
    fn record(&mut self, operation: &Operation<'_>) {
        let has_failed = operation.has_failed();
        let is_ok = operation.is_ok();
        match (operation.f(), operation.completion()) {
            ("grant", Completion::Ok { value, .. }) => {
                let (Some((lease, ttl_ms)), Some(span)) = (granted(value), Span::of(operation))
                else {
                    return;
                };
                let state = self.leases.entry(lease).or_default();
                state.ttl_ns = Some(u64::try_from(ttl_ms).unwrap_or(0).saturating_mul(1_000_000));
                state.promises.push(span);
            }
            ("grant", Completion::Info { .. }) => {
                let ttl_ms =
                    operation.value().as_int().and_then(|ttl_ms| u64::try_from(ttl_ms).ok());
                self.requested_ttl_ns =
                    self.requested_ttl_ns.max(ttl_ms.map(|ms| ms.saturating_mul(1_000_000)));
                self.unknown_grants.extend(Span::of(operation));
            }
            ("put" | "write", _) => self
                .put_values
                .extend(operation.value().as_sequence().and_then(<[Value]>::last).cloned()),
            ("read", Completion::Ok { value, .. })
                if value.is_nil() || self.put_values.contains(value) =>
            {
                let reads =
                    if value.is_nil() { &mut self.nil_reads } else { &mut self.value_reads };
                reads.extend(Span::of(operation));
            }
            _ => {}
        }
        let Some(lease) = lease_of(operation) else { return };
        if matches!(operation.f(), "put" | "write") && !has_failed {
            if self.put_with.len() < 2 && !self.put_with.contains(&lease) {
                self.put_with.push(lease);
            }
            if let Some(span) = Span::of(operation)
                && is_ok
                && self.put.is_none_or(|first| span.to_ns < first.to_ns)
            {
                self.put = Some(span);
            }
        }
        let state = self.leases.entry(lease).or_default();
        match operation.f() {
            _ if failed_with(operation, LEASE_UNKNOWN) => state.unknown.extend(Span::of(operation)),
            "keep-alive" if is_ok => state.promises.extend(Span::of(operation)),
            "keep-alive" if !has_failed => state.has_unknown_keep_alive = true,
            "revoke" if !has_failed => lower_to(&mut state.revoked_ns, operation.invoke_time_ns()),
            _ => {}
        }
    }

    /// Returns the key's lease if all puts of the key used the same lease.
    fn sole_lease(&self) -> Option<i64> {
        match self.put_with.as_slice() {
            [lease] => Some(*lease),
            _ => None,
        }
    }

    /// Returns the observations that a lease is gone, in completion order.
    fn ends(&self, lease: i64, state: &LeaseState) -> Vec<(Span, &'static str)> {
        let unknown = state.unknown.iter().map(|span| (*span, "was reported as unknown"));
        let is_its_key = self.sole_lease() == Some(lease);
        let put_before =
            |read: &&Span| is_its_key && self.put.is_some_and(|put| put.to_ns < read.from_ns);
        let nil_reads =
            self.nil_reads.iter().filter(put_before).map(|span| (*span, "had lost its key"));
        let mut ends: Vec<(Span, &'static str)> = unknown.chain(nil_reads).collect();
        sort_by_numbers(&mut ends, |(span, _)| (span.to_ns, span.events[0]));
        ends
    }
}

/// Returns the guaranteed lifetime of a lease from the invocation of its promise.
pub(super) fn guaranteed_ns(ttl_ns: u64) -> u64 {
    ttl_ns - ttl_ns.saturating_mul(DRIFT_PERCENT) / 100
}

/// Successful operations other than reads. Each proves that the system could commit.
struct Updates {
    /// Sorted invocation times.
    from_ns: Vec<u64>,
    /// `first_to_ns[i]` is the earliest completion among updates `i..`.
    first_to_ns: Vec<u64>,
}

impl Updates {
    fn of(history: &History) -> Updates {
        let updates = history
            .each_operation()
            .filter(|operation| operation.f() != "read" && operation.is_ok());
        let mut spans: Vec<Span> = updates.filter_map(|operation| Span::of(&operation)).collect();
        spans.sort_unstable();
        let mut first_to_ns: Vec<u64> = spans.iter().map(|span| span.to_ns).collect();
        for at in (1..first_to_ns.len()).rev() {
            first_to_ns[at - 1] = first_to_ns[at - 1].min(first_to_ns[at]);
        }
        Updates { from_ns: spans.iter().map(|span| span.from_ns).collect(), first_to_ns }
    }

    /// Returns the first completion of an update that was invoked after this time; `u64::MAX` if
    /// there is none. O(log n).
    fn first_after(&self, after_ns: u64) -> u64 {
        let first = self.from_ns.partition_point(|from_ns| *from_ns <= after_ns);
        self.first_to_ns.get(first).copied().unwrap_or(u64::MAX)
    }
}

pub(super) fn milliseconds(ns: u64) -> u64 {
    ns / 1_000_000
}

/// Returns the first early expiry of a lease. Adds the number of observations examined to
/// `checked`.
fn early_expiry(
    key: &KeyState,
    lease: i64,
    state: &LeaseState,
    faults: &Disturbances,
    checked: &mut u64,
) -> Option<Broken> {
    let ttl_ns = state.ttl_ns.or(key.requested_ttl_ns)?;
    let mut promises = state.promises.clone();
    if state.ttl_ns.is_none() && key.put.is_some() && key.sole_lease() == Some(lease) {
        promises.extend(&key.unknown_grants);
    }
    promises.sort_unstable();
    let is_checked =
        |span: &Span| state.revoked_ns.is_none_or(|revoked_ns| revoked_ns > span.to_ns);
    for (end, how) in key.ends(lease, state).into_iter().filter(|(span, _)| is_checked(span)) {
        let before = promises.partition_point(|promise| promise.from_ns <= end.to_ns);
        let promise = before.checked_sub(1).map(|last| promises[last]);
        if !faults.keeps_time(promise.map_or(end.from_ns, |promise| promise.from_ns), end.to_ns) {
            continue;
        }
        *checked += 1;
        let Some(promise) = promise else { continue };
        let passed_ns = end.to_ns - promise.from_ns;
        if passed_ns < guaranteed_ns(ttl_ns) {
            let what = format!(
                "lease {lease} {how} {} ms into its TTL of {} ms",
                milliseconds(passed_ns),
                milliseconds(ttl_ns)
            );
            // Without the grant and the put, it would be right to find nothing.
            let grant = promises.first().copied().filter(|grant| *grant != promise);
            let put = key.put.filter(|_| key.nil_reads.contains(&end));
            let context = grant.into_iter().chain(put).map(|span| span.events[0]).collect();
            let events = [promise.events, end.events].concat();
            return Some(Broken { context, ..Broken::new(Anomaly::EarlyExpiry, what, events) });
        }
    }
    None
}

/// Returns a violation if reads see the key long after its lease was due. `leaders_ns` contains the
/// sorted times of leader changes.
fn missing_expiry(
    key: &KeyState,
    lease: i64,
    state: &LeaseState,
    faults: &Disturbances,
    leaders_ns: &[u64],
    updates: &Updates,
) -> Option<Broken> {
    if state.has_unknown_keep_alive || key.sole_lease() != Some(lease) {
        return None;
    }
    let ttl_ns = state.ttl_ns?;
    let apart_ns = MIN_READ_GAP.as_nanos() as u64;
    let is_late = |read: &&Span| {
        let renewed = state
            .promises
            .iter()
            .filter(|promise| promise.from_ns <= read.to_ns)
            .map(|promise| promise.to_ns);
        let leader_ns =
            leaders_ns[..leaders_ns.partition_point(|ns| *ns <= read.to_ns)].last().copied();
        let renewed_ns = renewed.chain(leader_ns).max().unwrap_or(u64::MAX);
        let recovered_ns =
            faults.last_end_ns(read.to_ns).map_or(0, |end_ns| updates.first_after(end_ns));
        let due_ns = renewed_ns.max(recovered_ns).saturating_add(ttl_ns);
        let over_ns = due_ns.saturating_add(EXPIRY_GRACE.as_nanos() as u64);
        read.from_ns > over_ns && updates.first_after(due_ns) < read.from_ns
    };
    let late: Vec<&Span> = key.value_reads.iter().filter(is_late).collect();
    let first = late.iter().min_by_key(|read| (read.to_ns, read.events))?;
    let second = late
        .iter()
        .filter(|read| read.from_ns > first.to_ns.saturating_add(apart_ns))
        .min_by_key(|read| (read.to_ns, read.events))?;
    let what = format!(
        "the key of lease {lease} still existed more than {} s after the lease of {} ms should \
         have ended",
        EXPIRY_GRACE.as_secs(),
        milliseconds(ttl_ns)
    );
    Some(Broken::new(Anomaly::LateExpiry, what, [first.events, second.events].concat()))
}

impl Checker for LeaseTtl {
    fn name(&self) -> &str {
        "lease-ttl"
    }

    fn check(&self, history: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        refuse_shared_leases(&history.operations())?;
        let faults = Disturbances::of(history);
        let leaders = history.named(Process::OBSERVER).filter(|event| event.f == "leader");
        let leaders_ns: Vec<u64> = leaders.map(|event| event.time_ns).collect();
        let updates = Updates::of(history);
        let mut leases = 0_u64;
        let mut promises = 0_u64;
        let mut checked = 0_u64;
        let mut violations: Vec<Broken> = Vec::new();
        let mut lacks_ttl = false;
        let mut suspicions = Vec::new();
        for (_, operations) in history.by_key() {
            let mut key = KeyState::default();
            operations.iter().for_each(|operation| key.record(operation));
            for (lease, state) in &key.leases {
                leases += 1;
                lacks_ttl |= state.ttl_ns.is_none();
                promises += state.promises.len() as u64;
                // A system may grant a shorter TTL than the one that was asked for.
                let list = if state.ttl_ns.is_some() { &mut violations } else { &mut suspicions };
                list.extend(early_expiry(&key, *lease, state, &faults, &mut checked));
                violations.extend(missing_expiry(
                    &key,
                    *lease,
                    state,
                    &faults,
                    &leaders_ns,
                    &updates,
                ));
            }
        }
        // Report in order of detection.
        sort_by_numbers(&mut violations, |violation| {
            (violation.events.last().copied().unwrap_or(0), 0)
        });
        let violations = violations.into_iter().map(Evidence::Broken);
        let counts = vec![
            ("leases", leases.into()),
            ("promises", promises.into()),
            ("ends", checked.into()),
        ];
        let gap =
            lacks_ttl.then(|| "the expiry of leases whose TTL no grant has returned".to_owned());
        let mut verdict = verdict(self.name(), counts, violations.collect());
        verdict.not_checked.extend(gap);
        if let (Validity::Valid, Some(Broken { what, .. })) = (verdict.validity, suspicions.first())
        {
            verdict.validity = Validity::Unknown(UnknownKind::Incomplete);
            verdict.reason =
                format!("{what}, if a grant without a result got the TTL that it asked for");
        }
        Ok(verdict)
    }
}
