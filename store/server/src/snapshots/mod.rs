//! The snapshots of a node: taking, sending, receiving and recovery.
//!
//! A snapshot is a [`Checkpoint`] of the [`database`](crate::database), so taking one costs only
//! the changes since the last. One that is received goes into a new database, `state-NUMBER.redb`.
//! The old one is removed once nothing reads it any more.

pub mod backup;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use labrys_raft::{Defects, LogIndex, NodeId, Snapshot, SnapshotPoint};

use crate::database::stream::Cursor;
use crate::database::{
    Checkpoint, Database, FORMAT_VERSION, SharedDisk, Writer, catch_failure, manifest_name,
};
use crate::disk::{Disk, StorageError, cannot};
use crate::lock;
use crate::machine::{Machine, MachineOptions, MachineSnapshot};

pub(crate) fn database_name(number: u64) -> String {
    format!("state-{number}.redb")
}

/// Returns the numbers of the databases that have a file among `names`.
pub(crate) fn database_numbers(names: &[String]) -> BTreeSet<u64> {
    let number = |name: &String| name.strip_prefix("state-")?.split_once('.')?.0.parse().ok();
    names.iter().filter_map(number).collect()
}

pub(crate) fn remove_database(disk: &SharedDisk, number: u64) -> Result<(), StorageError> {
    let mut disk = lock(disk);
    let name = database_name(number);
    let failed = cannot("remove", &name);
    // A manifest without its pages would look like damage.
    disk.remove(&manifest_name(&name)).map_err(failed)?;
    disk.sync_directory().map_err(failed)?;
    disk.remove(&name).map_err(failed)
}

/// The snapshots of a node.
pub struct SnapshotStore {
    disk: SharedDisk,
    options: MachineOptions,
    defects: Defects,
    /// All that have files, by number.
    databases: BTreeMap<u64, Weak<Database>>,
    /// The snapshots that Raft may ask for.
    kept: BTreeMap<LogIndex, Kept>,
    receiving: Option<Receiving>,
}

struct Kept {
    checkpoint: Arc<Checkpoint>,
    followers: BTreeMap<NodeId, Cursor>,
}

struct Receiving {
    snapshot: Snapshot,
    writer: Writer,
    end: u64,
}

/// The result of receiving a chunk.
#[allow(missing_docs, reason = "the variants document their fields")]
pub enum Received {
    /// The snapshot is written up to byte `end`.
    Part { end: u64 },
    /// The snapshot is complete and durable, and decodes to this state machine.
    Whole(Box<Machine>),
    /// The snapshot failed verification and was discarded.
    Damaged,
}

impl SnapshotStore {
    /// Opens the databases on `disk`, whose directory must have been synced since the last crash.
    pub fn open(
        disk: Box<dyn Disk>,
        options: MachineOptions,
        defects: Defects,
    ) -> Result<SnapshotStore, StorageError> {
        let names = disk.list().map_err(cannot("list", "the data directory"))?;
        let numbers = database_numbers(&names).into_iter();
        let databases: BTreeMap<u64, _> = numbers.map(|number| (number, Weak::new())).collect();
        let disk = Arc::new(Mutex::new(disk));
        let mut store = SnapshotStore {
            disk,
            options,
            defects,
            databases: databases.clone(),
            kept: BTreeMap::new(),
            receiving: None,
        };
        for number in databases.into_keys() {
            let name = database_name(number);
            if names.contains(&manifest_name(&name)) {
                let database = Database::open(&store.disk, &name, defects, FORMAT_VERSION)?;
                store.databases.insert(number, Arc::downgrade(&database));
                store.keep(database.checkpoint()?);
            }
        }
        Ok(store)
    }

    /// Returns the newest snapshot with its state machine.
    pub fn newest(&self) -> Result<Option<(Snapshot, Machine)>, StorageError> {
        let Some((_, Kept { checkpoint, .. })) = self.kept.last_key_value() else {
            return Ok(None);
        };
        Ok(Some((
            checkpoint.snapshot.clone(),
            Machine::open(checkpoint, self.options, self.defects)?,
        )))
    }

    /// Durably writes the state at `point`.
    pub fn take(
        &mut self,
        point: SnapshotPoint,
        state: &MachineSnapshot,
    ) -> Result<Arc<Checkpoint>, StorageError> {
        let mut writer = match state.base() {
            Some(last) => Writer::after(last)?,
            None => self.new_database()?,
        };
        state.save(&mut writer)?;
        let checkpoint = writer.commit(point, Ok)?;
        self.keep(Arc::clone(&checkpoint));
        Ok(checkpoint)
    }

    /// Writes a chunk of an incoming snapshot. An `offset` of 0 restarts the snapshot.
    pub fn receive(
        &mut self,
        snapshot: &Snapshot,
        offset: u64,
        data: &[u8],
    ) -> Result<Received, StorageError> {
        if offset == 0 {
            self.receiving = None;
            self.receiving = Some(Receiving {
                snapshot: snapshot.clone(),
                writer: self.new_database()?,
                end: 0,
            });
        }
        let Some(mut receiving) = self
            .receiving
            .take_if(|partial| partial.snapshot == *snapshot && partial.end == offset)
        else {
            // Unreachable with a correct core. Triggers a full resend.
            return Ok(Received::Damaged);
        };
        receiving.writer.import(data)?;
        receiving.end += data.len() as u64;
        if receiving.end < snapshot.length_bytes {
            return Ok(Received::Part { end: self.receiving.insert(receiving).end });
        }
        if receiving.writer.snapshot(snapshot.point.clone()) != *snapshot {
            return Ok(Received::Damaged);
        }
        Ok(Received::Whole(Box::new(self.finish_import(receiving.writer, snapshot.point.clone())?)))
    }

    /// A durable snapshot may replace the log, so it must prove usable first.
    fn finish_import(
        &mut self,
        writer: Writer,
        point: SnapshotPoint,
    ) -> Result<Machine, StorageError> {
        let open =
            |checkpoint| Ok((Machine::open(&checkpoint, self.options, self.defects)?, checkpoint));
        let (machine, checkpoint) = writer.commit(point, open)?;
        self.keep(checkpoint);
        Ok(machine)
    }

    /// Reads a chunk of snapshot `index` for a follower, or returns `None` if that snapshot has
    /// been dropped.
    pub fn read(
        &mut self,
        to: NodeId,
        index: LogIndex,
        offset: u64,
        length: u64,
    ) -> Result<Option<Bytes>, StorageError> {
        let Some(Kept { checkpoint, followers }) = self.kept.get_mut(&index) else {
            return Ok(None);
        };
        catch_failure(|| {
            Some(followers.entry(to).or_default().read(checkpoint, offset, length as usize))
        })
    }

    /// Drops the snapshots below `index`, which must not be above the newest.
    pub fn drop_below(&mut self, index: LogIndex) -> Result<(), StorageError> {
        self.kept = self.kept.split_off(&index);
        self.receiving.take_if(|receiving| receiving.snapshot.index() < index);
        self.remove_unused()
    }

    fn keep(&mut self, checkpoint: Arc<Checkpoint>) {
        self.kept
            .insert(checkpoint.snapshot.index(), Kept { checkpoint, followers: BTreeMap::new() });
    }

    fn new_database(&mut self) -> Result<Writer, StorageError> {
        let number = self.databases.last_key_value().map_or(1, |(last, _)| last + 1);
        self.remove_unused()?;
        let database = Database::create(&self.disk, &database_name(number), self.defects)?;
        self.databases.insert(number, Arc::downgrade(&database));
        Writer::new(database)
    }

    fn remove_unused(&mut self) -> Result<(), StorageError> {
        while let Some((&number, _)) =
            self.databases.iter().find(|(_, database)| database.strong_count() == 0)
        {
            self.databases.remove(&number);
            remove_database(&self.disk, number)?;
        }
        Ok(())
    }
}
