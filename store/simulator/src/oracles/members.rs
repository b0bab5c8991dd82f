//! Membership changes follow chapter 4 of Ongaro's thesis; otherwise majorities of successive
//! configurations might not intersect. A leader starts a change only after it has committed both
//! the previous change and an entry of its own term (Ongaro, raft-dev, 2015). A change takes effect
//! as soon as it is in the log. Member IDs are never reused.

use std::collections::BTreeMap;

use labrys_raft::{Entry, LogIndex, Membership, Payload, PersistBatch, Role};
use labrys_store::server::Replica;

/// The newest configuration in each node's log before the current step, and the index of that
/// configuration.
#[derive(Debug, Default)]
pub struct Members {
    newest: BTreeMap<usize, (LogIndex, Membership)>,
}

impl Members {
    pub(super) fn started(&mut self, node: usize, replica: &Replica) {
        self.newest.insert(node, newest(replica));
    }

    pub(super) fn newest(&self, node: usize) -> Option<&Membership> {
        self.newest.get(&node).map(|(_, membership)| membership)
    }

    pub(super) fn persisting(
        &mut self,
        node: usize,
        replica: &Replica,
        batch: &PersistBatch,
    ) -> Option<String> {
        let is_change = |entry: &Entry| matches!(entry.payload, Payload::Membership(_));
        let truncates = batch.reset_after.is_some() || batch.truncate_from.is_some();
        if !truncates && !batch.entries.iter().any(is_change) {
            return None;
        }
        let mut broken = None;
        for entry in &batch.entries {
            let Payload::Membership(next) = &entry.payload else { continue };
            let before = self.newest.insert(node, (entry.index, Membership::clone(next)));
            let rule = broken_rule(replica, before.as_ref(), entry, next);
            broken = broken.or(rule.map(|rule| {
                format!("n{} changes the membership at index {}{rule}", node + 1, entry.index)
            }));
        }
        self.newest.insert(node, newest(replica));
        broken
    }
}

fn newest(replica: &Replica) -> (LogIndex, Membership) {
    (replica.raft().membership_index(), replica.raft().membership().clone())
}

/// Describes the rule that is broken, if any, when the configuration `next` follows the
/// configuration `before` in a log.
fn broken_rule(
    replica: &Replica,
    before: Option<&(LogIndex, Membership)>,
    entry: &Entry,
    next: &Membership,
) -> Option<String> {
    let raft = replica.raft().status();
    if replica.raft().membership_index() < entry.index {
        return Some(format!(
            ", but still uses the configuration at index {}",
            replica.raft().membership_index()
        ));
    }
    // Followers only copy what a leader has appended.
    if raft.role != Role::Leader || entry.term != raft.term {
        return None;
    }
    if replica.raft().term_at(raft.commit) != Some(raft.term) {
        return Some(format!(" before an entry of its term {} is committed", raft.term));
    }
    let (index, before) = before.filter(|(index, _)| *index < entry.index)?;
    if *index > raft.commit {
        return Some(format!(" before the change at {index} is committed"));
    }
    let mut members = next.members().into_iter();
    let reused = members.find(|id| *id <= before.last_id && !before.contains(*id))?;
    Some(format!(" and reuses the ID {reused}"))
}
