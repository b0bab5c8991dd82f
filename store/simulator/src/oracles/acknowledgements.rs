//! A write is committed before it is acknowledged, and is never lost afterwards.

use labrys_raft::LogIndex;
use labrys_store::server::Replica;

use super::commits::Commits;

/// Tracks the highest acknowledged index.
#[derive(Debug, Default)]
pub struct Acknowledgements {
    last: u64,
}

impl Acknowledgements {
    pub(super) fn acknowledged(
        &mut self,
        node: usize,
        index: LogIndex,
        commits: &Commits,
    ) -> Option<String> {
        let name = node + 1;
        let count = commits.count();
        if index.0 == 0 {
            // Only a defect can cause this: every applied write has a log index.
            return Some(format!("n{name} acknowledges a write that it has not applied"));
        }
        self.last = self.last.max(index.0);
        (index.0 > count).then(|| {
            format!(
                "n{name} acknowledges a write at index {index}, but only {count} entries are \
                 committed"
            )
        })
    }

    pub(super) fn ended(
        &mut self,
        node: usize,
        replica: &Replica,
        commits: &Commits,
    ) -> Option<String> {
        let name = node + 1;
        let last = LogIndex(self.last);
        let applied = replica.raft().status().applied;
        if applied < last {
            return Some(format!(
                "a write at index {last} was acknowledged, but n{name} ends with applied index \
                 {applied}"
            ));
        }
        // A compacted entry cannot be inspected, but it was applied, so the digest comparison
        // covers it.
        let found = replica.raft().term_at(last)?;
        let committed = commits.term_of(last).filter(|term| *term > 0)?;
        (found.0 != committed).then(|| {
            format!(
                "a write at index {last} was acknowledged in term {committed}, but n{name} has an \
                 entry of term {found} there"
            )
        })
    }
}
