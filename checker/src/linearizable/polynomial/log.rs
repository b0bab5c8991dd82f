//! Logs in which every polled record was sent once. O(n log n) plus the number of records polled,
//! using [`Counting`].
//!
//! A log only grows, so the record at an offset never changes. The offset of a send is known if the
//! send returned it, or if a poll returned its record. The other sends differ only in their timing.
//! Beyond that, a poll that returned records up to offset o shows that the log had at least o + 1
//! records, or exactly that many if it reached the end. An empty poll from offset o shows that it
//! had at most o records.
//!
//! Two offsets for one record, two records at one offset, a record that was never sent, and a
//! skipped offset are violations.
//!
//! In a prefix of the history, a send in flight may have an offset that is known only because the
//! send returned it later. If other sends could fill that offset instead, the general search
//! decides.

use labrys_history::Value;
use rustc_hash::FxHashMap;

use super::counting::{Counting, Reader};
use super::ranks::Ranked;
use super::{Answer, ClassInterval, RankAlgorithm, Wanted};
use crate::types::class::ClassCall;

/// Offsets are clamped to this value.
const UNREACHED: u64 = u32::MAX as u64 - 1;

/// A well-formed poll.
struct Poll {
    position: u32,
    from: u32,
    /// Positions of the sends of the returned records.
    sends: Vec<u32>,
    /// Whether it reached the end of the log.
    reached_end: bool,
}

pub(super) struct Log {
    /// Each send's position, and its offset if it returned one.
    sends: Vec<(u32, Option<u32>)>,
    polls: Vec<Poll>,
    /// Operations with a result that no log can return.
    impossible: Vec<u32>,
}

/// The known assignment of sends to offsets.
struct Offsets {
    /// Indexed by position.
    of_send: Vec<Option<u32>>,
    senders: FxHashMap<u32, u32>,
}

impl Offsets {
    /// Records an assignment. Returns `false` if it contradicts an earlier one.
    fn learn(&mut self, send: u32, offset: u32) -> bool {
        let known = self.of_send[send as usize].get_or_insert(offset);
        *known == offset && *self.senders.entry(offset).or_insert(send) == send
    }
}

impl Log {
    /// Returns `None` if a polled record was sent more than once.
    pub fn new(operations: &[ClassInterval<'_>]) -> Option<Log> {
        let max_records = operations.len() as u64;
        let mut senders: FxHashMap<&Value, (u32, bool)> = FxHashMap::default();
        let mut log = Log { sends: Vec::new(), polls: Vec::new(), impossible: Vec::new() };
        for (position, operation) in (0_u32..).zip(operations) {
            if let ClassCall::Send(value, offset) = operation.call? {
                senders
                    .entry(value)
                    .and_modify(|(_, is_repeated)| *is_repeated = true)
                    .or_insert((position, false));
                if offset.is_some_and(|offset| offset >= max_records) {
                    log.impossible.push(position);
                }
                log.sends.push((position, offset.map(|offset| offset.min(UNREACHED) as u32)));
            }
        }
        for (position, operation) in (0_u32..).zip(operations) {
            let (from, records, reached_end) = match operation.call? {
                ClassCall::Send(..) => continue,
                ClassCall::Poll(from, records, reached_end) => (from, records, reached_end),
                _ => return None,
            };
            let mut sends = Vec::with_capacity(records.len());
            for (expected, (offset, value)) in (from..).zip(records) {
                match senders.get(value) {
                    Some((_, true)) => return None,
                    Some(&(send, false)) if *offset == expected && expected < max_records => {
                        sends.push(send)
                    }
                    _ => break,
                }
            }
            if sends.len() < records.len() {
                log.impossible.push(position);
            } else {
                log.polls.push(Poll {
                    position,
                    from: from.min(max_records) as u32,
                    sends,
                    reached_end,
                });
            }
        }
        Some(log)
    }

    /// Collects the known offsets and turns the polls into readers. Returns `None` on a
    /// contradiction.
    fn counting(&self, ranked: &Ranked, offsets: &mut Offsets) -> Option<Counting> {
        let mut counting = Counting::default();
        for poll in self.polls.iter().filter(|poll| ranked.completed(poll.position).is_some()) {
            let is_present = |send| ranked.span(send).is_some();
            if !(poll.from..)
                .zip(&poll.sends)
                .all(|(offset, &send)| is_present(send) && offsets.learn(send, offset))
            {
                return None;
            }
            let until = poll.from + poll.sends.len() as u32;
            let (at_least, at_most) = match poll.sends[..] {
                [] => (0, until),
                _ => (until, if poll.reached_end { until } else { u32::MAX }),
            };
            counting.readers.push(Reader { position: poll.position, at_least, at_most });
        }
        for &(send, offset) in &self.sends {
            if let (Some(offset), true) = (offset, ranked.completed(send).is_some())
                && !offsets.learn(send, offset)
            {
                return None;
            }
        }
        Some(counting)
    }
}

impl RankAlgorithm for Log {
    fn decide(&self, ranked: &Ranked, _: Wanted) -> Option<Answer> {
        if self.impossible.iter().any(|&operation| ranked.completed(operation).is_some()) {
            return Some(Answer::NonLinearizable(None));
        }
        let mut offsets =
            Offsets { of_send: vec![None; ranked.length()], senders: FxHashMap::default() };
        let Some(mut counting) = self.counting(ranked, &mut offsets) else {
            return Some(Answer::NonLinearizable(None));
        };
        let mut has_unconfirmed_offset = false;
        for &(send, returned) in self.sends.iter().filter(|(send, _)| ranked.span(*send).is_some())
        {
            match (offsets.of_send[send as usize], returned) {
                (Some(offset), Some(returned)) if offset != returned => {
                    return Some(Answer::NonLinearizable(None));
                }
                (Some(offset), _) => counting.numbered.push((send, offset + 1)),
                (None, None) => counting.adds.push(send),
                // Another record is known to be at this offset.
                (None, Some(offset)) if offsets.senders.contains_key(&offset) => {}
                (None, Some(offset)) => {
                    has_unconfirmed_offset = true;
                    counting.numbered.push((send, offset + 1));
                }
            }
        }
        if has_unconfirmed_offset && !counting.adds.is_empty() {
            // Forgetting the offsets of the sends in flight only adds orders.
            let is_unconfirmed =
                |(send, _): &mut (u32, u32)| offsets.of_send[*send as usize].is_none();
            let unconfirmed = counting.numbered.extract_if(.., is_unconfirmed);
            counting.adds.extend(unconfirmed.map(|(send, _)| send));
            return counting.order(ranked).is_none().then_some(Answer::NonLinearizable(None));
        }
        Some(counting.order(ranked).map_or(Answer::NonLinearizable(None), Answer::Linearizable))
    }
}
