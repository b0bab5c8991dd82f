//! The leader's state for sending a snapshot to one follower.
//!
//! The transfer is stop-and-wait: probe the follower's offset, read the next chunk, send it, and
//! wait until the follower has written it. A follower that already has part of the same snapshot,
//! even from an earlier leader, resumes from there.
//!
//! As with appends, there is no retransmission timer: every heartbeat is a probe. A chunk is sent
//! again only if the follower still asks for it in reply to a probe from a later round, which shows
//! that the chunk was lost.
//!
//! Complexity: O(1) per message.

use crate::types::{Snapshot, Wanted};

#[derive(Clone, Debug, Hash)]
pub(crate) struct Transfer {
    /// The snapshot being sent. It and the entries after it are retained during the transfer.
    pub(crate) snapshot: Snapshot,
    /// Bytes that the follower is known to have.
    pub(crate) offset: u64,
    phase: Phase,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// The follower's offset is unknown. `probe_due` is false while a probe is in flight.
    Probing { probe_due: bool },
    /// The next chunk can be read.
    Ready,
    /// The driver is reading the next chunk.
    Reading,
    /// The chunk up to byte `end` was sent in `round`.
    Sent { end: u64, round: u64 },
}

impl Transfer {
    pub(crate) fn new(snapshot: Snapshot) -> Transfer {
        Transfer { snapshot, offset: 0, phase: Phase::Probing { probe_due: true } }
    }

    /// Returns whether to probe without waiting for a heartbeat, and marks the probe as sent.
    pub(crate) fn take_probe(&mut self) -> bool {
        match &mut self.phase {
            Phase::Probing { probe_due } => std::mem::take(probe_due),
            _ => false,
        }
    }

    /// Returns the length of the next chunk if it should be read now, and marks it as being read.
    pub(crate) fn take_read(&mut self, max_bytes: u64) -> Option<u64> {
        if self.phase != Phase::Ready {
            return None;
        }
        self.phase = Phase::Reading;
        Some(max_bytes.min(self.snapshot.length_bytes - self.offset))
    }

    /// Returns whether to send the chunk that the driver has read, and marks it as sent in `round`.
    pub(crate) fn has_read(&mut self, offset: u64, length: u64, round: u64) -> bool {
        let end = offset.saturating_add(length);
        let is_wanted = self.phase == Phase::Reading && offset == self.offset;
        if !is_wanted || length == 0 || end > self.snapshot.length_bytes {
            return false;
        }
        self.phase = Phase::Sent { end, round };
        true
    }

    pub(crate) fn answered(&mut self, wanted: Wanted, round: u64) {
        let Wanted::From(offset) = wanted else { return };
        if offset >= self.snapshot.length_bytes {
            return; // A follower with the whole snapshot would not ask for more.
        }
        let is_new = match self.phase {
            Phase::Probing { .. } => true,
            Phase::Ready | Phase::Reading => false,
            Phase::Sent { end, round: sent } => offset >= end || round > sent,
        };
        if is_new {
            self.offset = offset;
            self.phase = Phase::Ready;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Membership;
    use crate::types::{LogIndex, SnapshotPoint, Term};

    fn transfer_of_100_bytes() -> Transfer {
        let point =
            SnapshotPoint { index: LogIndex(7), term: Term(1), membership: Membership::default() };
        Transfer::new(Snapshot { point, length_bytes: 100, checksum: 0 })
    }

    #[test]
    fn transfer_probes_first_and_resumes_at_the_followers_offset() {
        let mut transfer = transfer_of_100_bytes();
        assert_eq!((transfer.take_probe(), transfer.take_probe()), (true, false));
        assert_eq!(
            transfer.take_read(40),
            None,
            "nothing is read for a follower that does not reply"
        );
        transfer.answered(Wanted::From(80), 1);
        assert_eq!((transfer.offset, transfer.take_read(40)), (80, Some(20)));
        assert_eq!(transfer.take_read(40), None, "the chunk is already being read");
        assert!(!transfer.has_read(60, 20, 1), "not the requested offset");
        assert!(!transfer.has_read(80, 21, 1), "beyond the end of the snapshot");
        assert!(transfer.has_read(80, 20, 1));
    }

    #[test]
    fn chunk_is_resent_only_if_a_later_probe_finds_it_missing() {
        let mut transfer = transfer_of_100_bytes();
        transfer.answered(Wanted::From(0), 1);
        assert_eq!(transfer.take_read(40), Some(40));
        assert!(transfer.has_read(0, 40, 3));
        for late in 1..=3 {
            transfer.answered(Wanted::From(0), late);
            assert_eq!(
                transfer.take_read(40),
                None,
                "a probe of round {late} may have overtaken the chunk"
            );
        }
        transfer.answered(Wanted::Nothing, 4);
        assert_eq!(transfer.take_read(40), None, "the follower is still writing the chunk");
        transfer.answered(Wanted::From(0), 4);
        assert_eq!(transfer.take_read(40), Some(40));
        assert!(transfer.has_read(0, 40, 4));
        transfer.answered(Wanted::From(40), 3);
        assert_eq!((transfer.offset, transfer.take_read(90)), (40, Some(60)));
    }
}
