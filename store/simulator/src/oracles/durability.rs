//! Terms, votes and acknowledged entries are durable before any message reveals them, and a leader
//! commits only entries that are durable on a majority (Raft paper, figure 2: "updated on stable
//! storage before responding"; sections 5.3 and 5.4). Durable state survives a restart.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use labrys_raft::{
    HardState, LogIndex, Membership, Message, MessageBody, NodeId, PersistBatch, Sequence,
};
use labrys_store::server::Replica;

#[derive(Debug, Default)]
pub struct Durability {
    disks: BTreeMap<usize, Disk>,
    /// Nodes with corrupted disks, whose data loss is not the store's fault.
    corrupted: BTreeSet<usize>,
}

#[derive(Debug, Default)]
struct Disk {
    hard_state: HardState,
    last_index: u64,
    /// The log starts after this index. Earlier entries must be in a snapshot.
    begins_after: u64,
    /// Index of the newest snapshot.
    snapshot: u64,
    /// The last index of each received snapshot whose term differs from that of the log entry at
    /// that index. Kept until the log is reset.
    conflicting: BTreeSet<u64>,
    waiting: VecDeque<PendingWrite>,
}

#[derive(Debug)]
struct PendingWrite {
    sequence: Sequence,
    hard_state: Option<HardState>,
    truncate_from: Option<u64>,
    last_index: Option<u64>,
    begins_after: Option<u64>,
}

impl Disk {
    /// Describes the durable state that is missing from `now`, the state recovered after a restart.
    fn missing_from(&self, name: usize, now: &Disk) -> Option<String> {
        let hard_state = now.hard_state;
        let last = now.last_index;
        let HardState { term, voted_for } = self.hard_state;
        if hard_state.term < term {
            let found = hard_state.term;
            return Some(format!("n{name} restarts in term {found}, but term {term} was durable"));
        }
        if hard_state.term == term
            && let Some(vote) = voted_for.filter(|vote| hard_state.voted_for != Some(*vote))
        {
            return Some(format!(
                "n{name} restarts without its durable vote for n{vote} in term {term}"
            ));
        }
        // A pending truncation may have reached the disk, in which case the log is correctly
        // shorter than before.
        let pending_ends = self.waiting.iter().filter_map(|pending| pending.last_index);
        // The node's own snapshot can reach the disk before the entries that it covers. If those
        // entries were about to overwrite older ones, the snapshot conflicts with the log on disk.
        // Recovery then discards that log, so the node may correctly restart with nothing after the
        // snapshot.
        let mut truncations = self.waiting.iter().filter_map(|pending| pending.truncate_from);
        let conflicts = self.conflicting.contains(&now.snapshot)
            || truncations.any(|from| from <= now.snapshot);
        let replaced = conflicts.then_some(now.snapshot);
        let min_last_index = pending_ends.chain(replaced).fold(self.last_index, u64::min);
        (last < min_last_index).then(|| {
            format!(
                "n{name} restarts with entries up to {last}, but entries up to {min_last_index} \
                 were durable"
            )
        })
    }
}

impl Durability {
    pub(super) fn started(&mut self, node: usize, replica: &Replica) -> Option<String> {
        let status = replica.raft().status();
        let disk = Disk {
            hard_state: replica.raft().hard_state(),
            last_index: status.last_index.0,
            begins_after: status.snapshot.0,
            snapshot: status.snapshot.0,
            ..Disk::default()
        };
        let before = self.disks.insert(node, disk)?;
        if self.corrupted.contains(&node) {
            return None;
        }
        before.missing_from(node + 1, &self.disks[&node])
    }

    /// Exempts a node whose disk was corrupted from the restart check.
    pub fn disk_corrupted(&mut self, node: usize) {
        self.corrupted.insert(node);
    }

    /// Forgets the state of a node whose disk was replaced.
    pub fn disk_emptied(&mut self, node: usize) {
        self.disks.remove(&node);
    }

    /// Records that a received snapshot conflicts with the log's term at `index`. Once the snapshot
    /// is on disk, it replaces the whole log (Raft paper, figure 13, step 7), even if the process
    /// exits before the replica learns that the snapshot was written.
    pub fn snapshot_conflicts(&mut self, node: usize, index: LogIndex) {
        self.disks.entry(node).or_default().conflicting.insert(index.0);
    }

    pub fn snapshot_durable(&mut self, node: usize, index: LogIndex) {
        let disk = self.disks.entry(node).or_default();
        disk.snapshot = disk.snapshot.max(index.0);
    }

    /// Checks that a newly committed entry is durable on a majority. The step may have changed the
    /// configuration, and the leader may have counted replicas with either the old configuration
    /// (`before`) or the new one. A majority of either therefore suffices.
    pub(super) fn committing(
        &self,
        node: usize,
        replica: &Replica,
        commit: LogIndex,
        before: Option<&Membership>,
    ) -> Option<String> {
        let has_entry = |id: &&NodeId| {
            let disk = self.disks.get(&crate::world::position(**id));
            disk.is_some_and(|disk| disk.last_index >= commit.0)
        };
        let lacks_majority = |voter_set: &&Vec<NodeId>| {
            !voter_set.is_empty()
                && voter_set.iter().filter(has_entry).count() * 2 <= voter_set.len()
        };
        let [voter_set, voter_set_before] =
            [Some(replica.raft().membership()), before].map(|membership| {
                let Membership { voters, outgoing, .. } = membership?;
                [voters, outgoing].into_iter().find(lacks_majority)
            });
        if before.is_some() && voter_set_before.is_none() {
            return None;
        }
        let voter_set = voter_set?;
        let name = node + 1;
        let count = voter_set.iter().filter(has_entry).count();
        let voters = voter_set.len();
        Some(format!(
            "n{name} commits entry {commit}, which is durable on only {count} of {voters} voters"
        ))
    }

    pub(super) fn persisting(&mut self, node: usize, batch: &PersistBatch) {
        let cut = batch
            .truncate_from
            .map(|from| from.0.saturating_sub(1))
            .or(batch.reset_after.map(|index| index.0));
        let last_index = batch.entries.last().map(|entry| entry.index.0).or(cut);
        let pending = PendingWrite {
            sequence: batch.sequence,
            hard_state: batch.hard_state,
            truncate_from: batch.truncate_from.map(|index| index.0),
            last_index,
            begins_after: batch.reset_after.map(|index| index.0),
        };
        self.disks.entry(node).or_default().waiting.push_back(pending);
    }

    /// Marks all batches up to `sequence` as durable.
    pub fn durable(&mut self, node: usize, sequence: Sequence) {
        let disk = self.disks.entry(node).or_default();
        while disk.waiting.front().is_some_and(|pending| pending.sequence <= sequence) {
            let Some(pending) = disk.waiting.pop_front() else { break };
            disk.hard_state = pending.hard_state.unwrap_or(disk.hard_state);
            disk.last_index = pending.last_index.unwrap_or(disk.last_index);
            disk.begins_after = pending.begins_after.unwrap_or(disk.begins_after);
            disk.conflicting.retain(|index| *index > disk.begins_after);
        }
    }

    pub(super) fn sending(&mut self, node: usize, message: &Message) -> Option<String> {
        let disk = self.disks.entry(node).or_default();
        let name = node + 1;
        let durable = disk.hard_state;
        let Message { to, term, body, .. } = message;
        let is_pre_vote =
            matches!(body, MessageBody::PreVote { .. } | MessageBody::PreVoteReply { .. });
        if !is_pre_vote && *term > durable.term {
            return Some(format!(
                "n{name} sends a message in term {term}, but only term {} is durable",
                durable.term
            ));
        }
        match body {
            MessageBody::VoteReply { granted: true }
                if durable.term == *term && durable.voted_for != Some(*to) =>
            {
                Some(format!("n{name} votes for n{to} in term {term} before the vote is durable"))
            }
            MessageBody::AppendReply { outcome: Ok(matched), .. } => {
                // A log is unusable if no durable snapshot covers the entries before it.
                let log = if disk.begins_after > disk.snapshot { 0 } else { disk.last_index };
                let durable = LogIndex(log.max(disk.snapshot));
                (*matched > durable).then(|| {
                    format!(
                        "n{name} acknowledges entry {matched} to n{to}, but only entries up to \
                         {durable} are durable"
                    )
                })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_conflicting_snapshot_replaces_the_entries_after_it() {
        let is_missing = |conflicting: u64, snapshot: u64, last_index: u64| {
            let mut oracle = Durability::default();
            oracle.disks.insert(0, Disk { last_index: 390, ..Disk::default() });
            oracle.snapshot_conflicts(0, LogIndex(conflicting));
            oracle.disks[&0]
                .missing_from(1, &Disk { snapshot, last_index, ..Disk::default() })
                .is_some()
        };
        assert!(is_missing(300, 387, 387) && !is_missing(300, 387, 390));
        assert!(is_missing(387, 387, 386) && !is_missing(387, 387, 387));
        assert!(is_missing(387, 300, 387), "the snapshot has not reached the disk");
    }

    #[test]
    fn a_snapshot_that_overtakes_a_pending_truncation_replaces_the_log() {
        let is_missing = |truncate_from: Option<u64>| {
            let pending = PendingWrite {
                sequence: Sequence(2),
                hard_state: None,
                truncate_from,
                last_index: Some(644),
                begins_after: None,
            };
            let before = Disk { last_index: 645, waiting: [pending].into(), ..Disk::default() };
            before
                .missing_from(1, &Disk { snapshot: 643, last_index: 643, ..Disk::default() })
                .is_some()
        };
        assert_eq!(
            [Some(633), Some(643), Some(644), None].map(is_missing),
            [false, false, true, true]
        );
    }

    #[test]
    fn entries_after_a_conflicting_snapshot_must_be_kept_once_the_log_is_emptied() {
        let mut oracle = Durability::default();
        oracle.snapshot_conflicts(0, LogIndex(387));
        let sequence = Sequence(1);
        let pending = PendingWrite {
            sequence,
            hard_state: None,
            truncate_from: None,
            last_index: Some(500),
            begins_after: Some(387),
        };
        oracle.disks.entry(0).or_default().waiting.push_back(pending);
        oracle.durable(0, sequence);
        let restarted = Disk { snapshot: 387, last_index: 387, ..Disk::default() };
        assert!(oracle.disks[&0].missing_from(1, &restarted).is_some());
    }
}
