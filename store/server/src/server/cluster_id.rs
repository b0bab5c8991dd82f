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
use crate::{lock, migrations};

/// Nodes send it with all their calls.
const HEADER: &str = "labrys-cluster";
/// The same, for a [migrated](migrations::was_migrated) node, whose former peers may still run.
/// They would misread its commands, and it theirs, so it accepts only this header, which they lack.
/// In the other one, it sends them the id of another cluster.
const NEWER_HEADER: &str = "labrys-cluster-3";

pub struct ClusterId {
    identity: Mutex<Identity>,
    directory: PathBuf,
    was_migrated: bool,
}

fn of_caller(metadata: &MetadataMap) -> Option<u64> {
    metadata.get(NEWER_HEADER).or(metadata.get(HEADER))?.to_str().ok()?.parse().ok()
}

impl ClusterId {
    pub fn new(identity: Identity, directory: PathBuf) -> ClusterId {
        let was_migrated = migrations::was_migrated(&directory);
        ClusterId { identity: Mutex::new(identity), directory, was_migrated }
    }

    /// Returns `None` for a joining node that no cluster has called yet.
    pub fn get(&self) -> Option<u64> {
        lock(&self.identity).cluster
    }

    pub fn insert_into(&self, metadata: &mut MetadataMap) {
        if let Some(id) = self.get() {
            metadata.insert(HEADER, if self.was_migrated { !id } else { id }.into());
            metadata.insert(NEWER_HEADER, id.into());
        }
    }

    /// Rejects a call from another cluster.
    pub fn admit(&self, metadata: &MetadataMap) -> Result<(), Status> {
        if self.was_migrated
            && metadata.contains_key(HEADER)
            && !metadata.contains_key(NEWER_HEADER)
        {
            return Err(Status::unauthenticated(
                "the node at this address has been upgraded to another format. Upgrade \
                 labrys-store",
            ));
        }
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

#[cfg(test)]
mod tests {
    use labrys_raft::NodeId;

    use super::*;
    use crate::migrations::tests::migrated_directory;
    use crate::server::data_dir;

    fn open(directory: PathBuf, id: Option<u64>) -> ClusterId {
        let opened = data_dir::open(&directory, NodeId(1), &Default::default(), id).unwrap();
        ClusterId::new(opened.identity, directory)
    }

    #[test]
    fn a_migrated_node_talks_to_new_members_but_not_to_its_former_peers() {
        let directory = migrated_directory();
        let migrated = open(directory.path().join("node1"), None);
        let id = migrated.get().unwrap();
        let joiner = open(directory.path().join("joiner"), None);
        for (from, to) in [(&migrated, &migrated), (&migrated, &joiner), (&joiner, &migrated)] {
            let mut call = MetadataMap::new();
            from.insert_into(&mut call);
            to.admit_peer(&call).unwrap();
        }
        assert_eq!(joiner.get(), Some(id));

        let mut call = MetadataMap::new();
        migrated.insert_into(&mut call);
        assert_ne!(call.get(HEADER).unwrap(), &id.to_string());
        let mut old_call = MetadataMap::new();
        old_call.insert(HEADER, id.into());
        assert!(migrated.admit_peer(&old_call).is_err());
    }
}
