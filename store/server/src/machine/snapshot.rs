//! Checkpoints of the state machine. The state is its tables, and one row with all that is not in a
//! table.
//!
//! The rows depend only on the state, so equal replicas have equal snapshots. The log position is
//! not among them.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use labrys_raft::{Defect, Defects, LogIndex};
use serde::{Deserialize, Serialize};

use super::digest::Digests;
use super::keys::{Summary, Writes};
use super::state::State;
use super::{LeaseId, LockToken, Machine, MachineOptions};
use crate::database::{Checkpoint, Rows, Table, Writer, catch_failure, id, inconsistent, stream};
use crate::disk::StorageError;
use crate::percolator::shard;

/// An immutable copy of the state. Cloning is O(1).
#[derive(Clone, Debug)]
pub struct MachineSnapshot {
    applied: LogIndex,
    tables: BTreeMap<u8, Rows>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Head {
    digest: u64,
    time_ms: u64,
    keys: Summary,
    last_lease: LeaseId,
    last_token: LockToken,
    shard: shard::Marks,
    deferred: Writes,
}

type HeadTable = Table<{ id::HEAD }, Bytes, Head>;

/// A snapshot from another version of the program has no head under this key.
const HEAD_KEY: Bytes = Bytes::from_static(b"version 5");

impl State {
    fn tables(&mut self) -> impl Iterator<Item = (u8, &mut Rows)> {
        let single = [self.locks.untyped(), self.sessions.table()];
        single
            .into_iter()
            .chain(self.keys.tables())
            .chain(self.leases.tables())
            .chain(self.shard.tables())
    }
}

impl Machine {
    /// Opens the state in a checkpoint. Reads only the leases and sessions, whose number is
    /// limited.
    pub fn open(
        checkpoint: &Arc<Checkpoint>,
        options: MachineOptions,
        defects: Defects,
    ) -> Result<Machine, StorageError> {
        let mut machine = Machine::new(options, defects);
        let mut heads = HeadTable::default();
        machine.end_checkpoint(checkpoint);
        heads.untyped().1.rebase(checkpoint);
        catch_failure(|| {
            let head = heads
                .get(&HEAD_KEY)
                .unwrap_or_else(|| inconsistent("it is from another version of this program"));
            let state = &mut machine.state;
            state.applied = checkpoint.snapshot.index();
            state.time_ms = head.time_ms;
            state.keys.at = head.keys;
            state.leases.last = head.last_lease;
            state.last_token = head.last_token;
            state.shard.marks = head.shard;
            state.deferred = head.deferred;
            state.leases.build_indexes();
            state.sessions.build_indexes();
            if defects.has(Defect::DedupLostInSnapshot) {
                state.sessions.clear();
            }
            machine.digests = Digests::new(state.applied, head.digest, options.kept_digests);
            machine
        })
    }

    /// Returns a copy of the current state in O(1), by structural sharing.
    pub fn snapshot(&self) -> MachineSnapshot {
        let mut state = self.state.clone();
        let mut heads = HeadTable::default();
        let head = Head {
            digest: self.digests.last(),
            time_ms: state.time_ms,
            keys: state.keys.at,
            last_lease: state.leases.last,
            last_token: state.last_token,
            shard: state.shard.marks,
            deferred: state.deferred.clone(),
        };
        heads.insert(&HEAD_KEY, &head);
        let tables = state
            .tables()
            .chain([heads.untyped()])
            .map(|(id, rows)| (id, std::mem::take(rows)))
            .collect();
        MachineSnapshot { applied: state.applied, tables }
    }

    /// Returns the state for the next checkpoint. The machine can go on while that is written.
    pub fn begin_checkpoint(&mut self) -> MachineSnapshot {
        self.state.tables().for_each(|(_, rows)| rows.begin_checkpoint());
        self.snapshot()
    }

    /// Frees the memory of the changes in `checkpoint`, which must be the one that was begun last.
    /// O(changes since then).
    pub fn end_checkpoint(&mut self, checkpoint: &Arc<Checkpoint>) {
        self.state.tables().for_each(|(_, rows)| rows.rebase(checkpoint));
    }

    /// Estimates the memory that a checkpoint would free.
    pub fn unsaved_bytes(&mut self) -> u64 {
        self.state.tables().map(|(_, rows)| rows.unsaved_bytes() as u64).sum()
    }
}

impl MachineSnapshot {
    /// Returns the index of the last included entry.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Returns the checkpoint to which its changes apply.
    pub(crate) fn base(&self) -> Option<&Arc<Checkpoint>> {
        self.tables.values().find_map(Rows::base)
    }

    pub(crate) fn save(&self, writer: &mut Writer) -> Result<(), StorageError> {
        self.tables.values().try_for_each(|rows| writer.save(rows))
    }

    /// Writes all rows as a stream. It makes many small writes, so `sink` should be buffered.
    pub fn write_to(&self, sink: &mut dyn Write) -> io::Result<()> {
        let mut rows = self.tables.iter().flat_map(|(id, rows)| rows.all(*id));
        catch_failure(|| rows.try_for_each(|(key, value)| stream::write_row(sink, &key, &value)))
            .map_err(io::Error::other)?
    }
}
