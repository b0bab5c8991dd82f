//! The commit index never decreases during a process's life, no two nodes commit different entries
//! at the same index, and a leader commits an entry by counting its replicas only if the entry is
//! from the leader's own term.

use std::collections::BTreeMap;

use labrys_raft::{LogIndex, Status, Term};
use labrys_store::server::Replica;

/// Checks that the entry at a leader's commit index is from the leader's own term. Called when the
/// leader is the first node to commit that index. An entry from an earlier term can be overwritten
/// even after a majority has stored it (Raft paper, figure 8).
pub(super) fn check_commit_term(node: usize, replica: &Replica, status: &Status) -> Option<String> {
    let name = node + 1;
    let Status { commit, term: leader_term, .. } = status;
    let term = replica.raft().term_at(*commit).filter(|term| term != leader_term)?;
    Some(format!("n{name} leads term {leader_term} and commits entry {commit} of term {term}"))
}

#[derive(Debug, Default)]
pub struct Commits {
    /// The commit index of each node.
    by_node: BTreeMap<usize, u64>,
    /// The term of each committed entry, from index 1. 0 if the entry was already compacted when it
    /// was first seen committed.
    terms: Vec<u64>,
}

impl Commits {
    /// Returns the index and term of the last entry known to be committed.
    pub(super) fn last(&self) -> Option<(u64, u64)> {
        self.terms
            .iter()
            .rposition(|term| *term > 0)
            .map(|position| (position as u64 + 1, self.terms[position]))
    }

    /// Returns the term of a committed entry, if known.
    pub(super) fn term_of(&self, index: LogIndex) -> Option<u64> {
        let position = usize::try_from(index.0.checked_sub(1)?).ok()?;
        self.terms.get(position).copied()
    }

    /// Returns the number of entries known to be committed.
    pub(super) fn count(&self) -> u64 {
        self.terms.len() as u64
    }

    pub(super) fn restarted(&mut self, node: usize) {
        self.by_node.remove(&node);
    }

    /// Returns two possible violations: a decreasing commit index, and a conflicting committed
    /// entry.
    pub(super) fn stepped(
        &mut self,
        node: usize,
        commit: LogIndex,
        term_at: impl Fn(LogIndex) -> Option<Term>,
    ) -> (Option<String>, Option<String>) {
        let commit = commit.0;
        let before = self.by_node.insert(node, commit).unwrap_or(0);
        if commit < before {
            let what = format!("the commit index of n{} fell from {before} to {commit}", node + 1);
            return (Some(what), None);
        }
        let mut conflict = None;
        for index in before + 1..=commit {
            let term = term_at(LogIndex(index)).map_or(0, |term| term.0);
            let position = usize::try_from(index - 1).unwrap_or(usize::MAX);
            if self.terms.len() <= position {
                self.terms.resize(position + 1, 0);
            }
            let known = &mut self.terms[position];
            match (*known, term) {
                (0, term) => *known = term,
                (one, other) if other != 0 && one != other => {
                    conflict.get_or_insert_with(|| {
                        format!(
                            "n{} commits an entry of term {other} at {index}, where one of term \
                             {one} is committed",
                            node + 1
                        )
                    });
                }
                _ => {}
            }
        }
        (None, conflict)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// None of the store's defects decreases the commit index, so no simulated run can test this
    /// oracle.
    #[test]
    fn a_decreasing_commit_index_and_a_changed_entry_are_detected() {
        let mut commits = Commits::default();
        let all_of_term = |term| move |_| Some(Term(term));
        assert_eq!(commits.stepped(0, LogIndex(5), all_of_term(2)), (None, None));
        assert_eq!(commits.stepped(1, LogIndex(3), all_of_term(2)), (None, None));
        let (decrease, _) = commits.stepped(0, LogIndex(4), all_of_term(2));
        assert!(decrease.is_some_and(|what| what.contains("fell from 5 to 4")));
        let (_, conflict) = commits.stepped(1, LogIndex(5), all_of_term(3));
        assert!(conflict.is_some_and(|what| what.contains("n2 commits an entry of term 3 at 4")));
        commits.restarted(0);
        assert_eq!(
            commits.stepped(0, LogIndex(0), all_of_term(2)),
            (None, None),
            "a restart resets the commit index"
        );
    }
}
