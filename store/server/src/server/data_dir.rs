//! The data directory: its identity file and its lock.
//!
//! `identity.json` ([`Identity`]) records the node's id, and the cluster's id and initial members.
//! A node refuses a directory that records another id, because running on another node's log and
//! votes violates Raft's safety. The `lock` file is held with `flock`, which the kernel releases
//! however the process exits.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use labrys_raft::NodeId;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::disk::{Disk, RealDisk};

const LOCK_FILE: &str = "lock";
const IDENTITY_FILE: &str = "identity.json";
const TEMPORARY: &str = "identity.json.tmp";
const FORMAT: u32 = 3;

/// The directory cannot be used.
#[allow(missing_docs, reason = "the error messages document the variants")]
#[derive(Debug, Error)]
pub enum DataDirError {
    #[error(
        "the data directory {directory} belongs to node {found}, not to node {expected}: wrong \
         --id or wrong --data-dir"
    )]
    OtherNode { directory: PathBuf, found: NodeId, expected: NodeId },
    #[error("the data directory {directory} is in use by another process")]
    InUse { directory: PathBuf },
    /// The flags name initial members that differ from those recorded at the first start, and the
    /// log has no configuration yet.
    #[error(
        "this node was created with {recorded}, but started with {asked}. Restarting cannot \
         change the membership; use `labrys-store ctl members`. Until the first such change, \
         start the node with the ids that it was created with (their addresses may differ)"
    )]
    OtherMembers { recorded: String, asked: String },
    #[error(
        "{file} cannot be parsed: {detail}. Restore it from a backup of this node's data directory"
    )]
    BadIdentity { file: PathBuf, detail: String },
    #[error(
        "{file} is missing although there is a log beside it, so the cluster's initial members \
         are unknown. Restore it from a backup of this node's data directory"
    )]
    NoIdentity { file: PathBuf },
    #[error(
        "the log is missing from {directory}, so this node has lost votes and acknowledged \
         entries. Remove it from the cluster, empty its data directory, and add it as a new node"
    )]
    NoLog { directory: PathBuf },
    #[error("{file} has format version {found}; this program reads version {supported}")]
    OtherFormat { file: PathBuf, found: u32, supported: u32 },
    #[error("cannot {action} in the data directory {directory}: {source}")]
    Io { action: &'static str, directory: PathBuf, source: io::Error },
}

/// Returns a function that wraps the I/O error of `action` in `directory`.
pub fn cannot(action: &'static str, directory: &Path) -> impl Fn(io::Error) -> DataDirError + Copy {
    move |source| DataDirError::Io { action, directory: directory.to_owned(), source }
}

/// The contents of `identity.json`.
///
/// The initial members are recorded because they define the quorum until the log holds a
/// configuration. If they came from the command line at every start, an edited `--peers` could
/// elect a second leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    format: u32,
    pub node: NodeId,
    /// A joining node has none until a cluster calls it.
    #[serde(deserialize_with = "Option::deserialize")]
    pub cluster: Option<u64>,
    /// The initial members and their addresses at the time; empty if this node joined later.
    pub members: BTreeMap<u64, String>,
    /// Set once the log exists, and before the node votes.
    pub has_log: bool,
}

/// The only field common to all format versions.
#[derive(Deserialize)]
struct Version {
    format: u32,
}

impl Identity {
    /// Returns whether `members` has the recorded ids. Addresses may differ.
    pub fn has_initial_members(&self, members: &BTreeMap<u64, String>) -> bool {
        self.members.keys().eq(members.keys())
    }

    /// Reads the identity file and checks that it belongs to `node`.
    fn read(disk: &dyn Disk, directory: &Path, node: NodeId) -> Result<Identity, DataDirError> {
        let bytes =
            disk.read(IDENTITY_FILE).map_err(cannot("read the identity file", directory))?;
        let file = directory.join(IDENTITY_FILE);
        let bad = |error: serde_json::Error| DataDirError::BadIdentity {
            file: file.clone(),
            detail: error.to_string(),
        };
        let Version { format } = serde_json::from_slice(&bytes).map_err(bad)?;
        if format != FORMAT {
            return Err(DataDirError::OtherFormat { file, found: format, supported: FORMAT });
        }
        let identity: Identity = serde_json::from_slice(&bytes).map_err(bad)?;
        if identity.node != node {
            let directory = directory.to_owned();
            return Err(DataDirError::OtherNode {
                directory,
                found: identity.node,
                expected: node,
            });
        }
        Ok(identity)
    }

    /// Durably records that the log exists.
    pub fn note_log(&mut self, directory: &Path) -> Result<(), DataDirError> {
        if std::mem::replace(&mut self.has_log, true) {
            return Ok(());
        }
        let written = RealDisk::open(directory).and_then(|mut disk| self.write(&mut disk));
        written.map_err(cannot("write the identity file", directory))
    }

    /// Writes the file atomically, through a temporary file.
    pub fn write(&self, disk: &mut dyn Disk) -> io::Result<()> {
        disk.remove(TEMPORARY)?;
        disk.create(TEMPORARY)?;
        disk.append(TEMPORARY, &serde_json::to_vec(self)?)?;
        disk.sync(TEMPORARY)?;
        disk.rename(TEMPORARY, IDENTITY_FILE)?;
        disk.sync_directory()
    }
}

/// Formats `members` as the command-line flag that specifies them.
fn as_flag(members: &BTreeMap<u64, String>) -> String {
    if members.is_empty() {
        return "--join".to_owned();
    }
    let members: Vec<String> =
        members.iter().map(|(id, address)| format!("{id}={address}")).collect();
    format!("--peers {}", members.join(","))
}

/// Returns the id that a cluster with these founders has by default.
pub fn cluster_of(members: &BTreeMap<u64, String>) -> u64 {
    xxhash_rust::xxh3::xxh3_64(as_flag(members).as_bytes())
}

/// An open, locked data directory.
pub struct OpenedDirectory {
    pub disk: RealDisk,
    pub identity: Identity,
    /// Locks the directory until it is dropped.
    pub lock: File,
}

/// Opens and locks the directory of `node`. A new directory records `cluster`, and `members` as the
/// initial members. For a joining node, `members` is empty.
pub fn open(
    directory: &Path,
    node: NodeId,
    members: &BTreeMap<u64, String>,
    cluster: Option<u64>,
) -> Result<OpenedDirectory, DataDirError> {
    let failed = |action| cannot(action, directory);
    let mut disk = RealDisk::open(directory).map_err(failed("create or open files"))?;
    let lock_path = directory.join(LOCK_FILE);
    let lock = OpenOptions::new()
        .create(true)
        .append(true)
        .open(lock_path)
        .map_err(failed("open the lock file"))?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(DataDirError::InUse { directory: directory.to_owned() });
        }
        Err(TryLockError::Error(source)) => return Err(failed("lock the lock file")(source)),
    }
    let names = disk.list().map_err(failed("list the files"))?;
    let has_log = names.iter().any(|name| name.starts_with("wal-") && name.ends_with(".log"));
    let identity = if names.iter().any(|name| name == IDENTITY_FILE) {
        Identity::read(&disk, directory, node)?
    } else if has_log {
        return Err(DataDirError::NoIdentity { file: directory.join(IDENTITY_FILE) });
    } else {
        let cluster = cluster.or((!members.is_empty()).then(|| cluster_of(members)));
        let identity =
            Identity { format: FORMAT, node, cluster, members: members.clone(), has_log: false };
        identity.write(&mut disk).map_err(failed("write the identity file"))?;
        identity
    };
    if identity.has_log && !has_log {
        return Err(DataDirError::NoLog { directory: directory.to_owned() });
    }
    Ok(OpenedDirectory { disk, identity, lock })
}

/// Returns the error for a start whose initial members differ from the recorded ones.
pub fn other_members(identity: &Identity, members: &BTreeMap<u64, String>) -> DataDirError {
    DataDirError::OtherMembers { recorded: as_flag(&identity.members), asked: as_flag(members) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u64]) -> BTreeMap<u64, String> {
        ids.iter().map(|id| (*id, format!("node-{id}:7000"))).collect()
    }

    fn begin(directory: &Path, node: u64) -> Result<OpenedDirectory, DataDirError> {
        open(directory, NodeId(node), &members(&[1, 2, 3]), None)
    }

    #[test]
    fn directory_belongs_to_the_node_that_created_it() {
        let directory = tempfile::tempdir().unwrap();
        drop(begin(directory.path(), 1).unwrap());
        drop(begin(directory.path(), 1).unwrap());
        let error = begin(directory.path(), 2).err().unwrap();
        assert!(
            matches!(error, DataDirError::OtherNode { found: NodeId(1), expected: NodeId(2), .. }),
            "{error}"
        );
    }

    #[test]
    fn directory_is_locked_while_open() {
        let directory = tempfile::tempdir().unwrap();
        let first = begin(directory.path(), 1).unwrap();
        assert!(matches!(begin(directory.path(), 1), Err(DataDirError::InUse { .. })));
        drop(first);
        assert!(begin(directory.path(), 1).is_ok());
    }

    #[test]
    fn initial_members_are_fixed_at_the_first_start() {
        let directory = tempfile::tempdir().unwrap();
        let first = begin(directory.path(), 1).unwrap().identity;
        assert_eq!(first.members, members(&[1, 2, 3]));
        let second = open(directory.path(), NodeId(1), &members(&[1]), None).unwrap().identity;
        assert_eq!(second, first);
        assert!(
            second.has_initial_members(&members(&[1, 2, 3]))
                && !second.has_initial_members(&members(&[1]))
        );
        let moved =
            members(&[1, 2, 3]).into_keys().map(|id| (id, "elsewhere:1".to_owned())).collect();
        assert!(second.has_initial_members(&moved), "addresses may change");
    }

    #[test]
    fn corrupt_missing_or_outdated_identity_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(IDENTITY_FILE);
        for (text, expected) in [
            ("{\"format\":3,\"nod", "cannot be parsed"),
            ("{\"format\":3,\"node\":1}", "missing field"),
            ("{\"format\":1,\"node\":1}", "has format version 1; this program reads version 3"),
        ] {
            std::fs::write(&file, text).unwrap();
            let error = begin(directory.path(), 1).err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
        }
        std::fs::remove_file(&file).unwrap();
        std::fs::write(directory.path().join("wal-1-1.log"), "").unwrap();
        assert!(matches!(begin(directory.path(), 1), Err(DataDirError::NoIdentity { .. })));
    }
}
