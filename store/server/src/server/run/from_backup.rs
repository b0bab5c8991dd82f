//! Makes the data directory of a new cluster's founder from a backup.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use labrys_raft::{Defects, PersistBatch};

use super::{ServerOptions, StartError};
use crate::disk::RealDisk;
use crate::server::data_dir;
use crate::snapshots::{SnapshotStore, backup};
use crate::wal::{Wal, WalOptions};

/// Creates the data directory of `options`, which must not exist. It appears only when it is
/// complete.
///
/// By default, the cluster's id follows from the backup and the founders. So no survivor of the old
/// cluster gets in, nor does a node that has been restored from another backup, or from none.
pub fn create_from_backup(file: &Path, options: &ServerOptions) -> Result<(), StartError> {
    let directory = &options.data_dir;
    let failed = data_dir::cannot("restore a backup", directory);
    if directory.try_exists().map_err(failed)? {
        return Err(failed(io::Error::other("it exists. Move it away, or name a new one")).into());
    }
    let mut partial = directory.components().as_path().as_os_str().to_owned();
    partial.push(".restoring");
    let partial = Path::new(&partial);
    if partial.exists() {
        fs::remove_dir_all(partial).map_err(failed)?;
    }
    let disk = Box::new(RealDisk::open(partial).map_err(failed)?);
    let mut store = SnapshotStore::open(disk, options.machine, Defects::NONE)?;
    let restored = File::open(file)
        .and_then(|file| backup::restore(file, &mut store, options.raft.initial.clone()));
    let checksum = restored.map_err(|source| {
        let _ = fs::remove_dir_all(partial);
        let source = if source.kind() == io::ErrorKind::UnexpectedEof {
            io::Error::other("it is truncated")
        } else {
            source
        };
        StartError::Backup { file: file.to_owned(), source }
    })?;
    let derived = data_dir::cluster_of(&options.peers).wrapping_add(1 + u64::from(checksum));
    let opened = data_dir::open(
        partial,
        options.raft.id,
        &options.peers,
        Some(options.cluster_id.unwrap_or(derived)),
    )?;
    // The log begins after the snapshot, so that the node notices if that is lost.
    let reset_after = store.newest()?.map(|(snapshot, _)| snapshot.index());
    let log = WalOptions {
        segment_bytes: options.segment_bytes,
        defects: Defects::NONE,
        must_exist: false,
    };
    Wal::open(Box::new(opened.disk), options.raft.id, log)?
        .wal
        .write(&[PersistBatch { reset_after, ..PersistBatch::default() }])?;
    fs::rename(partial, directory).map_err(failed)?;
    Ok(File::open(directory.join("..")).and_then(|parent| parent.sync_all()).map_err(failed)?)
}
