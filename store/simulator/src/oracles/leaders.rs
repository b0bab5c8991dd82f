//! Leader completeness: a committed entry is in the log of every later leader (Raft paper, section
//! 5.4). It suffices to check the last committed entry when a node becomes leader; log matching
//! implies the rest.

use std::collections::BTreeMap;
use std::fmt::Display;

use labrys_raft::{LogIndex, Role, Status};
use labrys_store::server::Replica;

/// The last term in which each node was checked as leader.
#[derive(Debug, Default)]
pub struct Leaders {
    checked_terms: BTreeMap<usize, u64>,
}

impl Leaders {
    pub(super) fn restarted(&mut self, node: usize) {
        self.checked_terms.remove(&node);
    }

    /// `committed` is the index and term of the last entry known to be committed.
    pub(super) fn stepped(
        &mut self,
        node: usize,
        replica: &Replica,
        status: &Status,
        committed: Option<(u64, u64)>,
    ) -> Option<String> {
        if status.role != Role::Leader
            || self.checked_terms.insert(node, status.term.0) == Some(status.term.0)
        {
            return None;
        }
        // A deposed leader that has not noticed yet may lack entries committed in later terms.
        let (index, term) = committed.filter(|(_, term)| *term < status.term.0)?;
        if index <= status.snapshot.0 {
            return None;
        }
        let found = replica.raft().term_at(LogIndex(index)).map(|found| found.0);
        (found != Some(term)).then(|| lacks_committed(node, status.term.0, index, term, found))
    }
}

/// Describes a leader whose entry at `index` has the term `found`, and not the committed `term`.
pub(crate) fn lacks_committed<T: Display>(
    node: usize,
    leader_term: T,
    index: u64,
    term: T,
    found: Option<T>,
) -> String {
    let actual =
        found.map_or_else(String::new, |found| format!(" (its entry there is of term {found})"));
    let name = node + 1;
    format!(
        "n{name} leads term {leader_term} without the committed entry {index} of term \
         {term}{actual}"
    )
}
