//! Terms, votes and acknowledged entries are durable before anybody hears of them, and a leader commits only what is durable on a
//! majority (Raft paper, figure 2: "updated on stable storage before responding"; 5.3, 5.4). And what was durable is there when a
//! process starts again: durable state never lies.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use labrys_store::raft::{
    HardState, LogIndex, Membership, Message, MessageBody, NodeId, PersistBatch, Sequence,
};
use labrys_store::server::Replica;

#[derive(Debug, Default)]
pub struct Durability {
    disks: BTreeMap<usize, Disk>,
    /// Nodes whose disks have lost something by themselves, for which no store can answer.
    corrupted: BTreeSet<usize>,
}

#[derive(Debug, Default)]
struct Disk {
    hard_state: HardState,
    last_index: u64,
    /// The log begins after this one: what is before it must be in a snapshot.
    begins_after: u64,
    /// The newest snapshot.
    snapshot: u64,
    /// The snapshots that were sent to this process while its log had an entry of another term at their place, until the log is emptied.
    conflicting: BTreeSet<u64>,
    waiting: VecDeque<Written>,
}

#[derive(Debug)]
struct Written {
    sequence: Sequence,
    hard_state: Option<HardState>,
    truncate_from: Option<u64>,
    last_index: Option<u64>,
    begins_after: Option<u64>,
}

impl Disk {
    /// What is missing from a process that was started with this disk.
    fn missing_from(&self, name: usize, now: &Disk) -> Option<String> {
        let (hard_state, last) = (now.hard_state, now.last_index);
        let HardState { term, voted_for } = self.hard_state;
        if hard_state.term < term {
            let found = hard_state.term;
            return Some(format!("n{name} starts again in term {found}, and had term {term} on disk"));
        }
        if hard_state.term == term
            && let Some(vote) = voted_for.filter(|vote| hard_state.voted_for != Some(*vote))
        {
            return Some(format!(
                "n{name} starts again without its vote for n{vote} in term {term}, which it had on disk"
            ));
        }
        // A cut that was on its way may have been made.
        let cuts = self.waiting.iter().filter_map(|written| written.last_index);
        // The node's own snapshot may be on the disk before the entries that it was made of. Then it conflicts with those that they were to replace.
        let mut truncations = self.waiting.iter().filter_map(|written| written.truncate_from);
        let conflicts =
            self.conflicting.contains(&now.snapshot) || truncations.any(|from| from <= now.snapshot);
        let replaced = conflicts.then_some(now.snapshot);
        let least = cuts.chain(replaced).fold(self.last_index, u64::min);
        (last < least).then(|| {
            format!("n{name} starts again with entries up to {last}, and had those up to {least} on disk")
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
        let before = self.disks.insert(node, disk).filter(|_| !self.corrupted.contains(&node))?;
        before.missing_from(node + 1, &self.disks[&node])
    }

    /// A node's disk has lost something by itself.
    pub fn disk_corrupted(&mut self, node: usize) {
        self.corrupted.insert(node);
    }

    /// A node has another disk.
    pub fn disk_emptied(&mut self, node: usize) {
        self.disks.remove(&node);
    }

    /// A node receives a snapshot, and its log has an entry of another term there. The snapshot replaces the whole log (Raft paper, figure 13,
    /// step 7) as soon as it is on the disk, also if the process ends before it learns of that.
    pub fn snapshot_conflicts(&mut self, node: usize, index: LogIndex) {
        self.disks.entry(node).or_default().conflicting.insert(index.0);
    }

    pub fn snapshot_durable(&mut self, node: usize, index: LogIndex) {
        let disk = self.disks.entry(node).or_default();
        disk.snapshot = disk.snapshot.max(index.0);
    }

    /// A leader has committed up to here, further than any other before: whether a majority has that on disk, of the members `before` the step or
    /// of those after it. It may have counted by either.
    pub(super) fn committing(
        &self,
        node: usize,
        replica: &Replica,
        commit: LogIndex,
        before: Option<&Membership>,
    ) -> Option<String> {
        let has = |id: &&NodeId| {
            let disk = self.disks.get(&crate::world::position(**id));
            disk.is_some_and(|disk| disk.last_index >= commit.0)
        };
        let is_short =
            |half: &&Vec<NodeId>| !half.is_empty() && half.iter().filter(has).count() * 2 <= half.len();
        let [half, half_before] = [Some(replica.raft().membership()), before].map(|membership| {
            let Membership { voters, outgoing, .. } = membership?;
            [voters, outgoing].into_iter().find(is_short)
        });
        let half = half.filter(|_| before.is_none() || half_before.is_some())?;
        let (name, count, voters) = (node + 1, half.iter().filter(has).count(), half.len());
        Some(format!("n{name} commits entry {commit}, which {count} of {voters} voters have on disk"))
    }

    pub(super) fn persisting(&mut self, node: usize, batch: &PersistBatch) {
        let cut = batch
            .truncate_from
            .map(|from| from.0.saturating_sub(1))
            .or(batch.reset_after.map(|index| index.0));
        let last_index = batch.entries.last().map(|entry| entry.index.0).or(cut);
        let written = Written {
            sequence: batch.sequence,
            hard_state: batch.hard_state,
            truncate_from: batch.truncate_from.map(|index| index.0),
            last_index,
            begins_after: batch.reset_after.map(|index| index.0),
        };
        self.disks.entry(node).or_default().waiting.push_back(written);
    }

    /// Batches up to this one are durable.
    pub fn durable(&mut self, node: usize, sequence: Sequence) {
        let disk = self.disks.entry(node).or_default();
        while disk.waiting.front().is_some_and(|written| written.sequence <= sequence) {
            let Some(written) = disk.waiting.pop_front() else { break };
            disk.hard_state = written.hard_state.unwrap_or(disk.hard_state);
            disk.last_index = written.last_index.unwrap_or(disk.last_index);
            disk.begins_after = written.begins_after.unwrap_or(disk.begins_after);
            disk.conflicting.retain(|index| *index > disk.begins_after);
        }
    }

    pub(super) fn sending(&mut self, node: usize, message: &Message) -> Option<String> {
        let disk = self.disks.entry(node).or_default();
        let (name, durable) = (node + 1, disk.hard_state);
        let Message { to, term, body, .. } = message;
        let is_pre_vote = matches!(body, MessageBody::PreVote { .. } | MessageBody::PreVoteReply { .. });
        if !is_pre_vote && *term > durable.term {
            return Some(format!("n{name} speaks in term {term}, and has term {} on disk", durable.term));
        }
        match body {
            MessageBody::VoteReply { granted: true }
                if durable.term == *term && durable.voted_for != Some(*to) =>
            {
                Some(format!("n{name} votes for n{to} in term {term}, which is not on its disk"))
            }
            MessageBody::AppendReply { outcome: Ok(matched), .. } => {
                // A log that begins behind what no snapshot on this disk has is none.
                let log = if disk.begins_after > disk.snapshot { 0 } else { disk.last_index };
                let durable = LogIndex(log.max(disk.snapshot));
                (*matched > durable).then(|| {
                    format!("n{name} acknowledges entry {matched} to n{to}, and has {durable} on disk")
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
            oracle.disks[&0].missing_from(1, &Disk { snapshot, last_index, ..Disk::default() }).is_some()
        };
        assert!(is_missing(300, 387, 387) && !is_missing(300, 387, 390));
        assert!(is_missing(387, 387, 386) && !is_missing(387, 387, 387));
        assert!(is_missing(387, 300, 387), "the snapshot has not reached the disk");
    }

    #[test]
    fn a_snapshot_of_entries_that_were_still_to_replace_others_replaces_the_log() {
        let is_missing = |truncate_from: Option<u64>| {
            let written = Written {
                sequence: Sequence(2),
                hard_state: None,
                truncate_from,
                last_index: Some(644),
                begins_after: None,
            };
            let before = Disk { last_index: 645, waiting: [written].into(), ..Disk::default() };
            before.missing_from(1, &Disk { snapshot: 643, last_index: 643, ..Disk::default() }).is_some()
        };
        assert_eq!([Some(633), Some(643), Some(644), None].map(is_missing), [false, false, true, true]);
    }

    #[test]
    fn entries_after_a_conflicting_snapshot_must_be_kept_once_the_log_is_emptied() {
        let mut oracle = Durability::default();
        oracle.snapshot_conflicts(0, LogIndex(387));
        let sequence = Sequence(1);
        let written = Written {
            sequence,
            hard_state: None,
            truncate_from: None,
            last_index: Some(500),
            begins_after: Some(387),
        };
        oracle.disks.entry(0).or_default().waiting.push_back(written);
        oracle.durable(0, sequence);
        let restarted = Disk { snapshot: 387, last_index: 387, ..Disk::default() };
        assert!(oracle.disks[&0].missing_from(1, &restarted).is_some());
    }
}
