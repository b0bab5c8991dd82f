//! InstallSnapshot: sends a snapshot to a follower that needs compacted entries, and receives one.
//!
//! Sources: paper, section 7 and Figure 13; thesis 5.1. Chunks are sent in order, and neither side
//! holds more than one in memory. A follower requests the next chunk once the previous one is
//! written, and acknowledges the snapshot once it is durable.
//!
//! Complexity: O(1) per message, apart from the bytes.

use bytes::Bytes;

use crate::defects::Defect;
use crate::node::{Halted, Node, RoleState};
use crate::types::{Effect, LogIndex, MessageBody, NodeId, Snapshot, Term, Wanted};

/// A snapshot that is being received.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Incoming {
    pub(crate) snapshot: Snapshot,
    /// The latest term in which a chunk arrived.
    term: Term,
    /// Bytes passed to the driver.
    received: u64,
    /// Bytes that the driver has written.
    written: u64,
}

impl Incoming {
    fn new(snapshot: Snapshot, term: Term) -> Incoming {
        Incoming { snapshot, term, received: 0, written: 0 }
    }

    fn wanted(&self) -> Wanted {
        if self.received == self.written { Wanted::From(self.written) } else { Wanted::Nothing }
    }
}

pub(crate) struct Chunk {
    pub(crate) snapshot: Snapshot,
    pub(crate) offset: u64,
    pub(crate) data: Bytes,
}

impl Node {
    /// Handles a chunk or progress probe from the current leader.
    pub(crate) fn on_install_snapshot(
        &mut self,
        from: NodeId,
        chunk: Chunk,
        round: u64,
    ) -> Result<(), Halted> {
        self.recognise_leader(from, round)?;
        let Chunk { snapshot, offset, data } = chunk;
        let index = snapshot.index();
        if index <= self.commit {
            self.acknowledge_committed();
            return Ok(());
        }
        let term = self.hard_state.term;
        match &mut self.incoming {
            // A leader never reverts to an older snapshot, so this message is stale if a newer
            // snapshot has arrived in the same term. Only a new leader may send an older snapshot.
            Some(newer) if newer.term == term && newer.snapshot.index() > index => return Ok(()),
            Some(same) if same.snapshot == snapshot => same.term = term,
            _ => self.incoming = Some(Incoming::new(snapshot, term)),
        }
        let Some(incoming) = &mut self.incoming else { return Ok(()) };
        let wanted = incoming.wanted();
        if data.is_empty() || wanted != Wanted::From(offset) {
            self.send(from, MessageBody::SnapshotReply { round, index, wanted });
            return Ok(());
        }
        incoming.received += data.len() as u64;
        let is_last = incoming.received == incoming.snapshot.length_bytes;
        let snapshot = incoming.snapshot.clone();
        self.effects.push(Effect::WriteSnapshotChunk { snapshot: snapshot.clone(), offset, data });
        if is_last && self.config.defects.has(Defect::SnapshotInstallBoundaryBeforeData) {
            return self.on_snapshot_stored(snapshot);
        }
        Ok(())
    }

    pub(crate) fn on_snapshot_chunk_written(&mut self, index: LogIndex, end: u64) {
        let Some(incoming) = &mut self.incoming else { return };
        // Ignore a stale report for another snapshot. The last chunk is acknowledged only once the
        // snapshot is durable.
        let is_expected = incoming.snapshot.index() == index && incoming.received == end;
        if !is_expected || end == incoming.snapshot.length_bytes {
            return;
        }
        incoming.written = end;
        self.request_next_chunk();
    }

    /// Requests the snapshot again after it failed verification.
    pub(crate) fn on_snapshot_damaged(&mut self, index: LogIndex) {
        let Some(incoming) = &mut self.incoming else { return };
        if incoming.snapshot.index() == index && incoming.received == incoming.snapshot.length_bytes
        {
            (incoming.received, incoming.written) = (0, 0);
            self.request_next_chunk();
        }
    }

    fn request_next_chunk(&mut self) {
        let (Some(incoming), Some(leader)) = (&self.incoming, self.leader) else { return };
        if leader == self.config.id {
            return;
        }
        let index = incoming.snapshot.index();
        let wanted = incoming.wanted();
        let round = self.acceptance.round;
        self.send(leader, MessageBody::SnapshotReply { round, index, wanted });
    }

    /// Advances the snapshot transfer to the follower at `position`: sends a probe if one is due,
    /// and asks the driver to read the next chunk.
    pub(crate) fn send_snapshot(&mut self, position: usize, is_due: bool) {
        let max_bytes = self.config.snapshot_chunk_bytes;
        let RoleState::Leader(leadership) = &mut self.role_state else { return };
        let round = leadership.round;
        let (to, progress) = &mut leadership.followers[position];
        let Some(transfer) = progress.transfer_mut() else { return };
        let sends_probe = transfer.take_probe() || is_due;
        let read = transfer.take_read(max_bytes);
        let to = *to;
        let snapshot = transfer.snapshot.clone();
        let offset = transfer.offset;
        if let Some(length) = read {
            let index = snapshot.index();
            self.effects.push(Effect::ReadSnapshotChunk { to, index, offset, length });
        }
        if sends_probe {
            let data = Bytes::new();
            self.send(to, MessageBody::InstallSnapshot { snapshot, offset, data, round });
        }
    }

    pub(crate) fn on_snapshot_chunk_read(
        &mut self,
        to: NodeId,
        index: LogIndex,
        offset: u64,
        data: Bytes,
    ) {
        let RoleState::Leader(leadership) = &mut self.role_state else { return };
        let round = leadership.round;
        let Some(transfer) =
            leadership.progress_of_mut(to).and_then(|progress| progress.transfer_mut())
        else {
            return;
        };
        if transfer.snapshot.index() == index && transfer.has_read(offset, data.len() as u64, round)
        {
            let snapshot = transfer.snapshot.clone();
            self.send(to, MessageBody::InstallSnapshot { snapshot, offset, data, round });
        }
    }

    pub(crate) fn on_snapshot_reply(
        &mut self,
        from: NodeId,
        round: u64,
        index: LogIndex,
        wanted: Wanted,
    ) {
        let RoleState::Leader(leadership) = &mut self.role_state else { return };
        // A malformed reply must not confirm a future round.
        let round = round.min(leadership.round);
        let Some(progress) = leadership.progress_of_mut(from) else { return };
        progress.note_contact(self.now_ms, round);
        if let Some(transfer) = progress.transfer_mut()
            && transfer.snapshot.index() == index
        {
            transfer.answered(wanted, round);
        }
        self.confirm_reads();
    }
}
