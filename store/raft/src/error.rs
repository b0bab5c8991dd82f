//! Startup errors and validation.

use thiserror::Error;

use crate::membership::Membership;
use crate::types::{Config, Entry, LogIndex, Payload, Recovered, Snapshot, Term};

/// A node cannot start.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum StartError {
    /// The node's [`Config`] or a cluster configuration is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The recovered log, snapshot and applied index do not fit together; see [`Recovered`].
    #[error("{0}")]
    Inconsistent(String),
}

/// Upper bound on the election timeout, which rules out overflow.
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Validates a node's configuration in O(voters).
pub(crate) fn check_config(config: &Config) -> Result<(), StartError> {
    if config.id.0 == 0 {
        return Err(StartError::Invalid("node id 0 is not allowed".to_owned()));
    }
    check_membership(LogIndex(0), &config.initial)?;
    if !config.initial.is_empty() && !config.initial.is_voter(config.id) {
        let why = format!("node {} is not a voter in the initial configuration", config.id);
        return Err(StartError::Invalid(why));
    }
    let Config { heartbeat_interval_ms, election_timeout_ms, .. } = *config;
    if !(1..election_timeout_ms).contains(&heartbeat_interval_ms) || election_timeout_ms > DAY_MS {
        return Err(StartError::Invalid(format!(
            "the heartbeat interval ({heartbeat_interval_ms} ms) must be above 0 and below the \
             election timeout ({election_timeout_ms} ms), which is at most a day"
        )));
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
        Some((name, _)) => Err(StartError::Invalid(format!("`{name}` must be at least 1"))),
        None => Ok(()),
    }
}

/// Index 0 denotes the initial configuration.
fn check_membership(index: LogIndex, membership: &Membership) -> Result<(), StartError> {
    membership.check().map_err(|detail| {
        StartError::Invalid(format!("invalid configuration at entry {index}: {detail}"))
    })
}

/// Validates the recovered state in O(entries).
pub(crate) fn check_recovered(recovered: &Recovered) -> Result<(), StartError> {
    let mut last = LogIndex(0);
    let mut before = Term(0);
    if let Some(snapshot) = &recovered.snapshot {
        check_membership(snapshot.index(), &snapshot.point.membership)?;
        if snapshot.point.membership.is_empty() {
            // A node restored from it would not know its cluster.
            return Err(StartError::Invalid(format!(
                "the snapshot of entry {} has no cluster configuration",
                snapshot.index()
            )));
        }
        (last, before) = (snapshot.index(), snapshot.term());
    }
    // The log may overlap the snapshot.
    if let Some(first) =
        recovered.entries.first().filter(|first| (LogIndex(1)..=last).contains(&first.index))
    {
        (last, before) = (LogIndex(first.index.0 - 1), Term(0));
    }
    for Entry { index, term, payload } in &recovered.entries {
        let expected = last.next();
        if *index != expected {
            return Err(StartError::Inconsistent(format!(
                "the recovered log has entry {index} where entry {expected} belongs"
            )));
        }
        if *term < before {
            return Err(StartError::Inconsistent(format!(
                "the recovered log falls from term {before} to term {term} at entry {index}"
            )));
        }
        if let Payload::Membership(membership) = payload {
            check_membership(*index, membership)?;
        }
        (last, before) = (*index, *term);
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
        return Err(StartError::Inconsistent(format!(
            "the state machine has applied entry {applied}, but the snapshot contains {snapshot}"
        )));
    }
    if applied > last {
        return Err(StartError::Inconsistent(format!(
            "the state machine has applied entry {applied}, but the recovered log ends at {last}"
        )));
    }
    Ok(())
}
