//! State-machine safety: nodes that have applied the same number of entries are in the same state
//! (Raft paper, section 5.4.3). States are compared by digest. The digest at an index is a hash of
//! all entries up to that index, of their results, and of the changes that they made.

use std::collections::BTreeMap;

use labrys_raft::{LogIndex, Status};
use labrys_store::machine::Machine;
use labrys_store::server::Replica;

#[derive(Debug, Default)]
pub struct States {
    /// Each node's applied index.
    applied: BTreeMap<usize, u64>,
    /// The digest at each index, and the first node that reached it.
    digests: BTreeMap<u64, (u64, usize)>,
}

impl States {
    pub(super) fn restarted(&mut self, node: usize, replica: &Replica) {
        // Entries that are replayed after a restart are checked again.
        self.applied.insert(node, replica.raft().status().snapshot.0.saturating_sub(1));
    }

    pub(super) fn stepped(
        &mut self,
        node: usize,
        machine: &Machine,
        status: &Status,
    ) -> Option<String> {
        let before = self.applied.insert(node, status.applied.0).unwrap_or(0);
        let mut what = None;
        for index in before + 1..=status.applied.0 {
            // For entries covered by an installed snapshot, only the last digest is known.
            let Some(digest) = machine.digest(LogIndex(index)) else { continue };
            let (first, first_node) = *self.digests.entry(index).or_insert((digest, node));
            if first != digest && what.is_none() {
                what = Some(format!(
                    "after entry {index}, the state digest of n{} is {digest:016x}, but that of \
                     n{} was {first:016x}",
                    node + 1,
                    first_node + 1
                ));
            }
        }
        what
    }
}
