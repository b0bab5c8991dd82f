//! Recovery of a node from its log and newest snapshot.

use tracing::warn;

use super::{ServerOptions, StartError};
use crate::disk::{Disk, StorageError};
use crate::machine::Machine;
use crate::migrations;
use crate::server::replica::{Applier, Replica};
use crate::snapshots::SnapshotStore;
use crate::wal::{Repair, Wal, WalOptions};

/// The result of [`restore`].
pub struct Restored {
    /// The log, open for writing.
    pub wal: Wal,
    /// The replica, at time 0 of its clock.
    pub replica: Replica,
    /// The state machine.
    pub applier: Applier,
    /// The snapshots.
    pub store: SnapshotStore,
    /// Number of recovered log entries.
    pub entries: usize,
}

/// Like [`restore`], but migrates a directory of an earlier version. `open_disk` opens it.
pub(crate) fn restore_or_migrate(
    open_disk: &dyn Fn() -> Result<Box<dyn Disk>, StartError>,
    options: &ServerOptions,
    has_log: bool,
) -> Result<Restored, StartError> {
    let attempt = || restore(open_disk()?, open_disk()?, options, has_log);
    match attempt() {
        Err(StartError::Storage(error)) if migrations::is_needed_after(&error) => {
            migrations::migrate(open_disk()?, options.raft.id, options.machine)?;
            attempt()
        }
        result => result,
    }
}

/// Recovers the log and the newest snapshot, and builds a replica from them. Both disks must refer
/// to the same directory. `has_log` is [`WalOptions::must_exist`].
pub fn restore(
    log_disk: Box<dyn Disk>,
    snapshot_disk: Box<dyn Disk>,
    options: &ServerOptions,
    has_log: bool,
) -> Result<Restored, StartError> {
    let config = options.raft.clone();
    let wal_options = WalOptions {
        segment_bytes: options.segment_bytes,
        defects: config.defects,
        must_exist: has_log,
    };
    let opened = Wal::open(log_disk, config.id, wal_options)?;
    if let Some(Repair { file, offset, message }) = opened.repair {
        warn!(event = "log_repaired", file, offset, "{message}");
    }
    let store = SnapshotStore::open(snapshot_disk, options.machine, config.defects)?;
    let mut recovered = opened.recovered;
    let machine = match store.newest()? {
        None if recovered
            .entries
            .first()
            .map_or(opened.wal.next_index(), |first| first.index)
            .0
            > 1 =>
        {
            return Err(StorageError::damaged("state-*.redb.manifest", "it is missing").into());
        }
        None => Machine::new(options.machine, config.defects),
        Some((snapshot, machine)) => {
            recovered.applied = snapshot.index();
            recovered.snapshot = Some(snapshot);
            machine
        }
    };
    let entries = recovered.entries.len();
    let applier = Applier::new(machine, options.snapshots, config.defects);
    let replica = Replica::new(config, recovered, &applier, options.max_data_bytes, 0)?;
    Ok(Restored { wal: opened.wal, replica, applier, store, entries })
}
