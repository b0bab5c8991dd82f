//! Replaces the log and the snapshots of a data directory by their translations.
//!
//! The old files stay until the new ones are durable:
//!
//! 1. The newest snapshot is translated into a new database.
//! 2. The entries after it are translated into one new segment, which gets its name by a rename.
//!    That is the commit point. After a crash before it, the migration starts again.
//! 3. The old segments are removed, and then the old databases. After a crash, this step goes on.
//!
//! Entries that the snapshot covers are dropped, because their translation needs the state before
//! them. A follower that lacks them gets the snapshot.

use std::sync::{Arc, Mutex};

use labrys_raft::{Defects, Entry, LogIndex, NodeId, Snapshot};
use tracing::{info, warn};

use super::v554f3b77::{self as old, Replay, RowStream};
use crate::database::stream::Cursor;
use crate::database::{self, Checkpoint, Database, SharedDisk, Writer, catch_failure};
use crate::disk::{Disk, StorageError, cannot, cannot_sync};
use crate::lock;
use crate::machine::{Machine, MachineOptions};
use crate::snapshots::{database_name, database_numbers, remove_database};
use crate::wal::{self, RecoveredLog, Repair};

/// An empty file that stays in the directory.
pub(super) const MIGRATED: &str = "migrated-from-log-2";
const TEMPORARY: &str = "wal-migrated.tmp";
/// The part of a snapshot that is in memory at a time.
const CHUNK_BYTES: u64 = 1024 * 1024;

/// The databases of a directory that have a manifest, by number.
#[derive(Default)]
struct Databases {
    old: Vec<u64>,
    current: Vec<u64>,
    /// A number that no file has.
    unused: u64,
}

/// Brings the data directory of `node` up to date. It needs room for a second copy of the newest
/// snapshot, and of the entries after it. `options` must be those of the cluster.
///
/// # Errors
/// Fails if the disk does, or if a file is damaged or has an unknown version. It can be repeated
/// after any error or crash.
pub fn migrate(
    disk: Box<dyn Disk>,
    node: NodeId,
    options: MachineOptions,
) -> Result<(), StorageError> {
    let disk = Arc::new(Mutex::new(disk));
    // An earlier attempt may have been killed between its commit and the sync.
    sync_directory(&disk)?;
    let databases = databases(&disk)?;
    let segments = wal::versions(lock(&disk).as_ref())?;
    let is_committed = segments.iter().any(|(_, version)| *version == Some(wal::FORMAT_VERSION));
    if !is_committed {
        info!(event = "migrating", node = node.0, "translating the data of an earlier version");
        translate(&disk, node, options, &databases)?;
    } else if databases.current.is_empty()
        && let Some(number) = databases.old.first()
    {
        // No migration has written this log, and the snapshot is the only one.
        let file = database::manifest_name(&database_name(*number));
        return Err(StorageError::other_version(&file, old::PAGES, database::FORMAT_VERSION));
    }
    // Oldest first and one by one, so that a crash leaves no gap.
    for (name, version) in segments {
        if version == Some(old::LOG) {
            lock(&disk).remove(&name).map_err(cannot("remove", &name))?;
            sync_directory(&disk)?;
        }
    }
    databases.old.into_iter().try_for_each(|number| remove_database(&disk, number))
}

fn sync_directory(disk: &SharedDisk) -> Result<(), StorageError> {
    lock(disk).sync_directory().map_err(cannot_sync("the data directory"))
}

fn databases(disk: &SharedDisk) -> Result<Databases, StorageError> {
    let names = lock(disk).list().map_err(cannot("list", "the data directory"))?;
    let numbers = database_numbers(&names);
    let mut found =
        Databases { unused: numbers.last().map_or(1, |last| last + 1), ..Databases::default() };
    for number in numbers {
        let name = database_name(number);
        let file = database::manifest_name(&name);
        if !names.contains(&file) {
            continue;
        }
        match database::version_of(disk, &name)? {
            old::PAGES => found.old.push(number),
            database::FORMAT_VERSION => found.current.push(number),
            other => {
                return Err(StorageError::other_version(&file, other, database::FORMAT_VERSION));
            }
        }
    }
    Ok(found)
}

/// Performs the steps up to the commit point.
fn translate(
    disk: &SharedDisk,
    node: NodeId,
    options: MachineOptions,
    databases: &Databases,
) -> Result<(), StorageError> {
    let mut log = wal::recover(lock(disk).as_mut(), node, Defects::NONE, old::LOG)?;
    if let Some(Repair { file, offset, message }) = log.repair.take() {
        warn!(event = "log_repaired", file, offset, "{message}");
    }
    let mut checkpoints = Vec::new();
    for number in &databases.old {
        let name = database_name(*number);
        checkpoints.push(Database::open(disk, &name, Defects::NONE, old::PAGES)?.checkpoint()?);
    }
    let newest = checkpoints.into_iter().max_by_key(|checkpoint| checkpoint.snapshot.index());
    let entries = entries_after(newest.as_ref().map(|newest| &newest.snapshot), &mut log)?;
    let mut rows = RowStream::default();
    let machine = match &newest {
        Some(checkpoint) => {
            // These are left from an earlier attempt.
            databases.current.iter().try_for_each(|number| remove_database(disk, *number))?;
            let database = Database::create(disk, &database_name(databases.unused), Defects::NONE)?;
            copy(checkpoint, &mut rows, Writer::new(database)?, options)?
        }
        None => Machine::new(options, Defects::NONE),
    };
    let next_index = machine.applied().next();
    let mut replay = Replay::new(machine, rows);
    let entries: Vec<Entry> =
        catch_failure(|| entries.iter().map(|entry| replay.translate(entry)).collect())?;
    let number = log.last_segment() + 1;
    let segment = wal::encode_segment(node, number, next_index, log.hard_state, &entries)?;
    commit(lock(disk).as_mut(), &wal::segment_name(number, next_index), &segment)
}

/// Takes the entries of `log` that follow `snapshot`.
fn entries_after(
    snapshot: Option<&Snapshot>,
    log: &mut RecoveredLog,
) -> Result<Vec<Entry>, StorageError> {
    let covered = snapshot.map_or(LogIndex(0), Snapshot::index);
    let mut entries = std::mem::take(&mut log.entries);
    if entries.first().map_or(log.next_index, |first| first.index) > covered.next() {
        return Err(StorageError::damaged("state-*.redb.manifest", "it is missing"));
    }
    // The node has crashed while it was installing the snapshot, which replaces the whole log.
    let conflicts = |entry: &Entry| {
        snapshot.is_some_and(|snapshot| entry.index == covered && entry.term != snapshot.term())
    };
    if entries.iter().any(conflicts) {
        return Ok(Vec::new());
    }
    entries.retain(|entry| entry.index > covered);
    Ok(entries)
}

/// Writes the translated rows of `checkpoint` durably, and returns their state machine.
fn copy(
    checkpoint: &Checkpoint,
    rows: &mut RowStream,
    mut writer: Writer,
    options: MachineOptions,
) -> Result<Machine, StorageError> {
    let mut cursor = Cursor::default();
    let length_bytes = checkpoint.snapshot.length_bytes;
    for offset in (0..length_bytes).step_by(CHUNK_BYTES as usize) {
        let length = (length_bytes - offset).min(CHUNK_BYTES) as usize;
        let chunk = catch_failure(|| cursor.read(checkpoint, offset, length))?;
        writer.import(&rows.translate(&chunk))?;
    }
    let point = checkpoint.snapshot.point.clone();
    writer.commit(point, |new| Machine::open(&new, options, Defects::NONE))
}

fn commit(disk: &mut dyn Disk, name: &str, segment: &[u8]) -> Result<(), StorageError> {
    disk.remove(MIGRATED).map_err(cannot("remove", MIGRATED))?;
    disk.create(MIGRATED).map_err(cannot("create", MIGRATED))?;
    disk.sync_directory().map_err(cannot_sync("the data directory"))?;
    let failed = cannot("write", TEMPORARY);
    disk.remove(TEMPORARY).map_err(failed)?;
    disk.create(TEMPORARY).map_err(failed)?;
    disk.append(TEMPORARY, segment).map_err(failed)?;
    disk.sync(TEMPORARY).map_err(cannot_sync(TEMPORARY))?;
    disk.rename(TEMPORARY, name).map_err(cannot("rename", TEMPORARY))?;
    disk.sync_directory().map_err(cannot_sync("the data directory"))
}
