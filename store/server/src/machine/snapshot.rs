//! State machine snapshots: an O(1) copy, serialized as a sequence of records.
//!
//! Another thread writes the copy record by record while the machine keeps running, so the encoding is never in memory
//! as a whole. The bytes depend only on the state, so equal replicas produce equal snapshots.
//!
//! ```text
//! { record length u32, little-endian │ record in postcard } …     Head, then leases, keys, versions, changes, locks and
//!                                                                 sessions, each in its order, the shard's items, then End
//! ```
//!
//! The log position is *not* part of these bytes; the file header or the InstallSnapshot message carries it. Derived
//! indexes, such as the keys of a lease and the expiry order, are rebuilt on restore.
//!
//! Complexity: O(1) to copy, O(n) to write and O(n log n) to read, with n keys, versions and sessions.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use labrys_raft::{Defect, Defects, LogIndex};
use serde::{Deserialize, Serialize};

use super::digest::Digests;
use super::keys::{NewValue, Summary};
use super::sessions::Session;
use super::state::State;
use super::{LeaseId, LockHolder, LockToken, Machine, MachineOptions, Revision, SessionId};
use crate::percolator::shard;

/// The version of the records.
const FORMAT_VERSION: u32 = 4;
/// Longer records are rejected as corrupt. The largest valid records, a session's outcome or a revision's key list, are far smaller.
const MAX_RECORD_BYTES: u32 = 16 * 1024 * 1024;

/// An immutable copy of the state. Cloning is O(1).
#[derive(Clone, Debug)]
pub struct MachineSnapshot {
    state: State,
    digest: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Head {
    version: u32,
    digest: u64,
    time_ms: u64,
    keys: Summary,
    last_lease: LeaseId,
    last_token: LockToken,
}

#[derive(Debug, Serialize, Deserialize)]
enum Record {
    Head(Head),
    Lease { id: LeaseId, ttl_ms: u64, expires_ms: u64 },
    Key { key: Bytes, record: Arc<super::Record> },
    Past { key: Bytes, revision: Revision, record: Option<Arc<super::Record>> },
    Changed { revision: Revision, keys: Vec<Bytes> },
    Lock { name: Bytes, holder: LockHolder },
    Session { id: SessionId, session: Session },
    Deferred { key: Bytes, value: Option<NewValue> },
    End { records: u64 },
    Shard(shard::Item),
}

impl Machine {
    /// Returns a copy of the current state in O(1), by structural sharing.
    pub fn snapshot(&self) -> MachineSnapshot {
        MachineSnapshot { state: self.state.clone(), digest: self.digests.last() }
    }

    /// Restores the machine at index `applied` from `source`, which must contain exactly one snapshot in the current
    /// format.
    pub fn restore(
        source: &mut dyn Read,
        applied: LogIndex,
        options: MachineOptions,
        defects: Defects,
    ) -> io::Result<Machine> {
        let mut records = Records { source, count: 0 };
        let mut machine = Machine::new(options, defects);
        machine.state.applied = applied;
        match records.next()? {
            Record::Head(head) if head.version == FORMAT_VERSION => {
                machine.digests = Digests::new(applied, head.digest, options.kept_digests);
                machine.state.time_ms = head.time_ms;
                machine.state.keys.restore_summary(head.keys);
                machine.state.leases.last = head.last_lease;
                machine.state.last_token = head.last_token;
            }
            Record::Head(head) => return Err(records.malformed(&format!("has version {}", head.version))),
            _ => return Err(records.malformed("is not a head")),
        }
        loop {
            let before = records.count;
            match records.next()? {
                Record::End { records: written } if written == before => break,
                Record::End { .. } | Record::Head(_) => {
                    return Err(records.malformed("is out of place"));
                }
                Record::Session { .. } if defects.has(Defect::DedupLostInSnapshot) => {}
                record => machine.state.restore_record(record),
            }
        }
        match records.source.read(&mut [0])? {
            0 => Ok(machine),
            _ => Err(records.malformed("is followed by trailing data")),
        }
    }
}

impl State {
    fn restore_record(&mut self, record: Record) {
        match record {
            Record::Head(_) | Record::End { .. } => {}
            Record::Lease { id, ttl_ms, expires_ms } => self.leases.restore(id, ttl_ms, expires_ms),
            Record::Key { key, record } => {
                self.leases.reattach(&key, None, record.lease);
                self.keys.restore_current(key, record);
            }
            Record::Past { key, revision, record } => self.keys.restore_past(key, revision, record),
            Record::Changed { revision, keys } => self.keys.restore_changed(revision, keys.into()),
            Record::Lock { name, holder } => {
                if let Some(lease) = self.leases.get_mut(holder.lease) {
                    lease.locks.insert(name.clone());
                }
                self.locks.insert(name, holder);
            }
            Record::Session { id, session } => self.sessions.restore(id, session),
            Record::Shard(item) => self.shard.restore(item),
            Record::Deferred { key, value } => {
                self.deferred.insert(key, value);
            }
        }
    }
}

impl MachineSnapshot {
    /// Returns the index of the last included entry.
    pub fn applied(&self) -> LogIndex {
        self.state.applied
    }

    /// Serializes the snapshot. It makes many small writes, so `sink` should be buffered.
    pub fn write_to(&self, sink: &mut dyn Write) -> io::Result<()> {
        let State { applied: _, time_ms, keys, leases, locks, last_token, sessions, shard, deferred } =
            &self.state;
        let mut records = 0;
        let mut write = |record: &Record| {
            records += 1;
            write_record(sink, record)
        };
        write(&Record::Head(Head {
            version: FORMAT_VERSION,
            digest: self.digest,
            time_ms: *time_ms,
            keys: keys.summary(),
            last_lease: leases.last,
            last_token: *last_token,
        }))?;
        for (id, lease) in leases.iter() {
            write(&Record::Lease { id: *id, ttl_ms: lease.ttl_ms, expires_ms: lease.expires_ms })?;
        }
        for (key, record) in keys.iter_current() {
            write(&Record::Key { key: key.clone(), record: Arc::clone(record) })?;
        }
        for ((key, revision), record) in keys.iter_past() {
            write(&Record::Past { key: key.clone(), revision: *revision, record: record.clone() })?;
        }
        for (revision, keys) in keys.changed_from(Revision(0)) {
            write(&Record::Changed { revision, keys: keys.to_vec() })?;
        }
        for (name, holder) in locks {
            write(&Record::Lock { name: name.clone(), holder: *holder })?;
        }
        for (id, session) in sessions.iter() {
            write(&Record::Session { id: *id, session: session.clone() })?;
        }
        for (key, value) in deferred {
            write(&Record::Deferred { key: key.clone(), value: value.clone() })?;
        }
        for item in shard.items() {
            write(&Record::Shard(item))?;
        }
        write_record(sink, &Record::End { records })
    }
}

fn write_record(sink: &mut dyn Write, record: &Record) -> io::Result<()> {
    let bytes = postcard::to_stdvec(record).map_err(io::Error::other)?;
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    sink.write_all(&length.to_le_bytes())?;
    sink.write_all(&bytes)
}

/// Reads records one by one.
struct Records<'a> {
    source: &'a mut dyn Read,
    count: u64,
}

impl Records<'_> {
    fn next(&mut self) -> io::Result<Record> {
        let mut length = [0; 4];
        self.source.read_exact(&mut length)?;
        self.count += 1;
        let length = u32::from_le_bytes(length);
        if length > MAX_RECORD_BYTES {
            return Err(self.malformed(&format!("claims to have {length} bytes")));
        }
        // Allocate only for the bytes that exist, not for the claimed length.
        let mut bytes = Vec::new();
        let read = (&mut *self.source).take(u64::from(length)).read_to_end(&mut bytes)?;
        if read < length as usize {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        postcard::from_bytes(&bytes).map_err(|error| self.malformed(&format!("cannot be decoded: {error}")))
    }

    /// Returns an error about the last record read.
    fn malformed(&self, detail: &str) -> io::Error {
        io::Error::other(format!("record {} of the snapshot {detail}", self.count))
    }
}
