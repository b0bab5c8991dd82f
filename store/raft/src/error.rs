//! Startup errors and validation.

use thiserror::Error;

use crate::membership::Membership;
use crate::types::{Config, LogIndex, NodeId, Payload, Recovered, Snapshot, Term};

/// The node's `Config` or its recovered state is invalid.
#[allow(missing_docs, reason = "the variants document their fields")]
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum StartError {
    /// Node ids begin at 1.
    #[error("node id 0 is not allowed")]
    ZeroId,
    /// A cluster configuration is invalid. Index 0 denotes the initial one.
    #[error("invalid configuration at entry {index}: {detail}")]
    BadMembership { index: LogIndex, detail: &'static str },
    /// The snapshot has no configuration, so a node restored from it would not know its cluster.
    #[error("the snapshot of entry {0} has no cluster configuration")]
    NoConfiguration(LogIndex),
    /// The initial configuration is not empty, but does not list this node as a voter.
    #[error("node {0} is not a voter in the initial configuration")]
    NotAVoter(NodeId),
    /// The heartbeat interval or election timeout is out of range.
    #[error(
        "the heartbeat interval ({heartbeat_interval_ms} ms) must be above 0 and below the \
         election timeout ({election_timeout_ms} ms), which is at most a day"
    )]
    Timing { heartbeat_interval_ms: u64, election_timeout_ms: u64 },
    /// The named field of [`Config`] is zero.
    #[error("`{0}` must be at least 1")]
    ZeroLimit(&'static str),
    /// The recovered log has a gap, or starts too late. It must start at index 1, or at most one
    /// past the snapshot.
    #[error("the recovered log has entry {found} where entry {expected} belongs")]
    LogGap { expected: LogIndex, found: LogIndex },
    /// Terms decrease within the recovered log.
    #[error("the recovered log falls from term {before} to term {term} at entry {index}")]
    TermsDecrease { index: LogIndex, term: Term, before: Term },
    /// The state machine is older than the snapshot, from which it should have been restored.
    #[error("the state machine has applied entry {applied}, but the snapshot contains {snapshot}")]
    AppliedBeforeSnapshot { applied: LogIndex, snapshot: LogIndex },
    /// The state machine is ahead of the log; see [`Recovered::applied`].
    #[error("the state machine has applied entry {applied}, but the recovered log ends at {last}")]
    AppliedBeyondLog { applied: LogIndex, last: LogIndex },
}

/// Upper bound on the election timeout, which rules out overflow.
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Validates a node's configuration in O(voters).
pub(crate) fn check_config(config: &Config) -> Result<(), StartError> {
    if config.id.0 == 0 {
        return Err(StartError::ZeroId);
    }
    check_membership(LogIndex(0), &config.initial)?;
    if !config.initial.is_empty() && !config.initial.is_voter(config.id) {
        return Err(StartError::NotAVoter(config.id));
    }
    let heartbeat_fits = (1..config.election_timeout_ms).contains(&config.heartbeat_interval_ms);
    if !heartbeat_fits || config.election_timeout_ms > DAY_MS {
        return Err(StartError::Timing {
            heartbeat_interval_ms: config.heartbeat_interval_ms,
            election_timeout_ms: config.election_timeout_ms,
        });
    }
    let limits = [
        ("max_batch_entries", config.max_batch_entries),
        ("max_batch_bytes", config.max_batch_bytes),
        ("max_inflight_batches", config.max_inflight_batches),
        ("max_pending", config.max_pending),
        (
            "snapshot_chunk_bytes",
            usize::try_from(config.snapshot_chunk_bytes).unwrap_or(usize::MAX),
        ),
    ];
    match limits.into_iter().find(|(_, limit)| *limit == 0) {
        Some((name, _)) => Err(StartError::ZeroLimit(name)),
        None => Ok(()),
    }
}

fn check_membership(index: LogIndex, membership: &Membership) -> Result<(), StartError> {
    membership.check().map_err(|detail| StartError::BadMembership { index, detail })
}

/// Validates the recovered state in O(entries).
pub(crate) fn check_recovered(recovered: &Recovered) -> Result<(), StartError> {
    let mut last = LogIndex(0);
    let mut before = Term(0);
    if let Some(snapshot) = &recovered.snapshot {
        check_membership(snapshot.index(), &snapshot.point.membership)?;
        if snapshot.point.membership.is_empty() {
            return Err(StartError::NoConfiguration(snapshot.index()));
        }
        (last, before) = (snapshot.index(), snapshot.term());
    }
    // The log may overlap the snapshot.
    if let Some(first) =
        recovered.entries.first().filter(|first| (LogIndex(1)..=last).contains(&first.index))
    {
        (last, before) = (LogIndex(first.index.0 - 1), Term(0));
    }
    for entry in &recovered.entries {
        if entry.index != last.next() {
            return Err(StartError::LogGap { expected: last.next(), found: entry.index });
        }
        if entry.term < before {
            return Err(StartError::TermsDecrease { index: entry.index, term: entry.term, before });
        }
        if let Payload::Membership(membership) = &entry.payload {
            check_membership(entry.index, membership)?;
        }
        (last, before) = (entry.index, entry.term);
    }
    Ok(())
}

/// Validates the applied index against the snapshot and the log, which ends at `last`.
pub(crate) fn check_applied(
    applied: LogIndex,
    snapshot: Option<&Snapshot>,
    last: LogIndex,
) -> Result<(), StartError> {
    let snapshot = snapshot.map_or(LogIndex(0), Snapshot::index);
    if applied < snapshot {
        return Err(StartError::AppliedBeforeSnapshot { applied, snapshot });
    }
    if applied > last {
        return Err(StartError::AppliedBeyondLog { applied, last });
    }
    Ok(())
}
