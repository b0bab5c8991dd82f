//! Client sessions, which deduplicate retried writes (thesis 6.3).
//!
//! Each write carries a session id and a sequence number. A client runs one operation at a time, so
//! a session stores only the last number and its outcome. A write with the same number is a retry,
//! and gets the stored outcome. A write with a lower number is a late duplicate, and is refused.
//!
//! # Implicit session creation
//!
//! Session ids are 128 random bits, so they do not collide, and the first write creates the
//! session. The thesis registers sessions through the log to distinguish an *expired* session from
//! a *new* one. Here the client makes the distinction: once a reply has proved that the cluster
//! knows the session, the client marks its writes as `established`. An established write of an
//! unknown session is refused instead of being executed again.
//!
//! # Eviction
//!
//! A session is *established* once a write with that mark has been executed. Evicting an
//! established session is always safe, because its later writes are refused. Evicting any other
//! session is not: a retry of its first write may still be in flight, and would look like a new
//! session and be executed a second time. Therefore:
//!
//! - An established session expires after [`SessionLimits::ttl_ms`] of idle log time. Any other
//!   session expires after `ttl_ms` or [`SessionLimits::first_write_ms`], whichever is longer.
//! - If the table is full, a new session evicts the least recently used one that is established or
//!   has been idle for [`SessionLimits::first_write_ms`]. If there is none, the new session is
//!   refused definitely ([`Outcome::TooManySessions`]).
//!
//! Both rules use log time, so all nodes decide alike.
//!
//! **No write is executed twice**, provided that no two attempts of a session's first write are
//! applied more than `first_write_ms` of log time apart. The first attempt creates the session, and
//! neither rule evicts it before the second arrives. Log time never runs faster than real time
//! (`server/log_clock.rs`), and attempts stop at the operation's deadline, so the assumption fails
//! only if an operation lasts, or the network delays a request, for more than ten minutes. Later
//! writes are established and need no assumption. `machine/tests/sessions.rs` has the property
//! test.
//!
//! A reply may be large, and sessions are many. So the oldest large replies are
//! [forgotten](Outcome::Forgotten) when they exceed a limit. Their sessions stay, and a retry is
//! still not executed.
//!
//! Complexity: O(log sessions) per operation.

use std::cmp::Ordering;

use labrys_raft::LogIndex;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use super::{Outcome, SessionId, WriteId};
use crate::database::{Rows, Table, id};

/// A reply of up to this size is never forgotten.
const SMALL_REPLY_BYTES: usize = 128;

/// The state of a session. Part of the snapshot format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Session {
    sequence: u64,
    outcome: Outcome,
    used: LogIndex,
    used_ms: u64,
    /// Whether any of its writes was marked as established.
    established: bool,
}

/// Limits on client sessions.
#[derive(Clone, Copy, Debug)]
pub struct SessionLimits {
    /// Maximum number of sessions; 0 is treated as 1.
    pub count: usize,
    /// Idle log time after which a session expires.
    pub ttl_ms: u64,
    /// Minimum idle log time before a session that is not established may be evicted.
    pub first_write_ms: u64,
}

/// The session table. Cloning is O(1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sessions {
    by_id: Table<{ id::SESSIONS }, SessionId, Session>,
    /// Ordered from least to most recently used. The key is the log index of the session's last
    /// use, which is unique. The value has the log time of that use.
    by_use: RedBlackTreeMapSync<LogIndex, (SessionId, u64)>,
    /// The keys in `by_use` of the established sessions.
    established: RedBlackTreeSetSync<LogIndex>,
    /// The sizes of the large replies, by the same keys, and their sum.
    large: RedBlackTreeMapSync<LogIndex, usize>,
    large_bytes: usize,
}

impl Sessions {
    /// Returns the stored outcome of a duplicate write, or the reason to refuse it. Returns `None`
    /// if the write should be executed, after making room for its session if that is new.
    pub(super) fn deduplicate(
        &mut self,
        write_id: &WriteId,
        limits: &SessionLimits,
        now_ms: u64,
    ) -> Option<Outcome> {
        match self.by_id.get(&write_id.session) {
            Some(session) => match write_id.sequence.cmp(&session.sequence) {
                Ordering::Greater => None,
                Ordering::Equal => Some(session.outcome),
                Ordering::Less => Some(Outcome::SequencePassed),
            },
            None if write_id.established => Some(Outcome::SessionExpired),
            None => (!self.make_room(limits, now_ms)).then_some(Outcome::TooManySessions),
        }
    }

    /// Stores the outcome of a write executed at `index` and log time `now_ms`.
    pub(super) fn record(
        &mut self,
        write_id: &WriteId,
        outcome: Outcome,
        index: LogIndex,
        now_ms: u64,
    ) {
        let before = self.remove(write_id.session);
        let established = write_id.established || before.is_some_and(|session| session.established);
        let sequence = write_id.sequence;
        self.insert(
            write_id.session,
            Session { sequence, outcome, used: index, used_ms: now_ms, established },
        );
    }

    /// Forgets the oldest large replies, until the others have at most `max_bytes`.
    pub(super) fn bound_replies(&mut self, max_bytes: usize) {
        while self.large_bytes > max_bytes
            && let Some(id) = self.large.first().map(|(used, _)| self.by_use[used].0)
            && let Some(session) = self.remove(id)
        {
            self.insert(id, Session { outcome: Outcome::Forgotten, ..session });
        }
    }

    /// Marks a session as used at `index`.
    pub(super) fn touch(&mut self, id: SessionId, index: LogIndex, now_ms: u64) {
        if let Some(session) = self.remove(id) {
            self.insert(id, Session { used: index, used_ms: now_ms, ..session });
        }
    }

    /// Evicts the sessions that have expired at `now_ms`.
    pub(super) fn expire(&mut self, limits: &SessionLimits, now_ms: u64) {
        let longest_ttl_ms = limits.ttl_ms.max(limits.first_write_ms);
        while let Some(id) = if_unused_for(self.lru(), longest_ttl_ms, now_ms) {
            self.remove(id);
        }
        while let Some(id) = if_unused_for(self.lru_established(), limits.ttl_ms, now_ms) {
            self.remove(id);
        }
    }

    /// Makes room for one more session, and returns whether that was possible.
    fn make_room(&mut self, limits: &SessionLimits, now_ms: u64) -> bool {
        while self.len() >= limits.count.max(1) {
            let oldest = if_unused_for(self.lru(), limits.first_write_ms, now_ms);
            let Some(id) = oldest.or_else(|| self.lru_established().map(|(id, _)| id)) else {
                return false;
            };
            self.remove(id);
        }
        true
    }

    fn lru(&self) -> Option<(SessionId, u64)> {
        self.by_use.first().map(|(_, last_use)| *last_use)
    }

    fn lru_established(&self) -> Option<(SessionId, u64)> {
        self.by_use.get(self.established.first()?).copied()
    }

    fn remove(&mut self, id: SessionId) -> Option<Session> {
        let session = self.by_id.get(&id)?;
        self.by_id.remove(&id);
        self.by_use.remove_mut(&session.used);
        self.established.remove_mut(&session.used);
        if let Some(&bytes) = self.large.get(&session.used) {
            self.large.remove_mut(&session.used);
            self.large_bytes -= bytes;
        }
        Some(session)
    }

    pub(super) fn table(&mut self) -> (u8, &mut Rows) {
        self.by_id.untyped()
    }

    /// Builds what is only in memory.
    pub(super) fn build_indexes(&mut self) {
        for (id, session) in self.by_id.clone().iter() {
            self.index(id, &session);
        }
    }

    /// Only a defect does this.
    pub(super) fn clear(&mut self) {
        while let Some((id, _)) = self.lru() {
            self.remove(id);
        }
    }

    /// Inserts a session, which must be new.
    fn insert(&mut self, id: SessionId, session: Session) {
        self.index(id, &session);
        self.by_id.insert(&id, &session);
    }

    fn index(&mut self, id: SessionId, session: &Session) {
        self.by_use.insert_mut(session.used, (id, session.used_ms));
        if session.established {
            self.established.insert_mut(session.used);
        }
        let bytes = session.outcome.size_bytes();
        if bytes > SMALL_REPLY_BYTES {
            self.large.insert_mut(session.used, bytes);
            self.large_bytes += bytes;
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_use.size()
    }
}

fn if_unused_for(
    last_use: Option<(SessionId, u64)>,
    duration_ms: u64,
    now_ms: u64,
) -> Option<SessionId> {
    let (id, used_ms) = last_use?;
    (used_ms.saturating_add(duration_ms) <= now_ms).then_some(id)
}
