//! [`ClusterId`]: keeps a node from acting on the calls of another cluster, which has its address
//! by mistake.
//!
//! It is no secret, so only [credentials](crate::security) stop an attacker.

use std::path::PathBuf;
use std::sync::Mutex;

use tonic::Status;
use tonic::metadata::MetadataMap;

use super::data_dir::Identity;
use crate::disk::RealDisk;
use crate::lock;

/// Nodes send it with all their calls.
const HEADER: &str = "labrys-cluster";

pub struct ClusterId {
    identity: Mutex<Identity>,
    directory: PathBuf,
}

fn of_caller(metadata: &MetadataMap) -> Option<u64> {
    metadata.get(HEADER)?.to_str().ok()?.parse().ok()
}

impl ClusterId {
    pub fn new(identity: Identity, directory: PathBuf) -> ClusterId {
        ClusterId { identity: Mutex::new(identity), directory }
    }

    /// Returns `None` for a joining node that no cluster has called yet.
    pub fn get(&self) -> Option<u64> {
        lock(&self.identity).cluster
    }

    pub fn insert_into(&self, metadata: &mut MetadataMap) {
        if let Some(id) = self.get() {
            metadata.insert(HEADER, id.into());
        }
    }

    /// Rejects a call from another cluster.
    pub fn admit(&self, metadata: &MetadataMap) -> Result<(), Status> {
        match of_caller(metadata).zip(self.get()) {
            Some((theirs, ours)) if theirs != ours => Err(Status::unauthenticated(format!(
                "the node at this address belongs to cluster {ours}, not to {theirs}. The \
                 founders of a cluster need the same --peers, or the same --cluster-id"
            ))),
            Some(_) | None => Ok(()),
        }
    }

    /// Like [`ClusterId::admit`], but a joining node first takes the caller's id, durably.
    pub fn admit_peer(&self, metadata: &MetadataMap) -> Result<(), Status> {
        let mut identity = lock(&self.identity);
        if let (None, Some(theirs)) = (identity.cluster, of_caller(metadata)) {
            let mut joined = identity.clone();
            joined.cluster = Some(theirs);
            joined.write(&mut RealDisk::open(&self.directory)?)?;
            *identity = joined;
        }
        drop(identity);
        self.admit(metadata)
    }
}
