//! [`Backlog`]: the entries that the applier has been given, and has not applied yet.
//!
//! While there are too many, a leader refuses writes, and a follower stops acknowledging entries,
//! as if its disk were slow.

use std::collections::VecDeque;

use labrys_raft::LogIndex;

/// Half of what the core delivers ahead, so that it is reached before entries pile up in the log.
const MAX_ENTRIES: usize = 8 * 1024;
/// About ten of the largest requests.
const MAX_BYTES: u64 = 32 * 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    sizes: VecDeque<(LogIndex, u64)>,
    bytes: u64,
}

impl Backlog {
    pub(super) fn add(&mut self, index: LogIndex, bytes: u64) {
        self.sizes.push_back((index, bytes));
        self.bytes += bytes;
    }

    pub(super) fn applied(&mut self, applied: LogIndex) {
        let count = self.sizes.partition_point(|(index, _)| *index <= applied);
        self.bytes -= self.sizes.drain(..count).map(|(_, bytes)| bytes).sum::<u64>();
    }

    pub(super) fn is_full(&self) -> bool {
        self.sizes.len() >= MAX_ENTRIES || self.bytes >= MAX_BYTES
    }
}
