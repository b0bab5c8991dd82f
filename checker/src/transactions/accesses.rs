//! [`Accesses`]: which operation read what which other one had written, as dense numbers.
//!
//! Each value is written once under a key, so a read names the operation that wrote what it returned. An operation is a transaction, or a single
//! read or write. Of an operation whose outcome is unknown, only what others read of it counts.
//!
//! A read of a register shows one write. A read of a list shows all appends up to the last one that it has, and their order.

use super::history::{INITIAL, NONE};

/// A read of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Read {
    pub key: u32,
    /// The operation that wrote what was read, or the last element of it; [`INITIAL`]: it was there before the first one.
    pub writer: u32,
}

/// What the operations of a history read and wrote.
#[derive(Debug, Default)]
pub(super) struct Accesses {
    /// By session, its operations whose outcome is known, in their order.
    pub sessions: Vec<Vec<u32>>,
    /// By operation, the last one before it in its session whose outcome is known, or [`NONE`].
    pub previous: Vec<u32>,
    /// Pairs of operations of which the first ended before the second began, without those that follow from others; none if real time does not count.
    pub in_real_time: Vec<(u32, u32)>,
    /// By operation, its session, and whether its outcome is known.
    session: Vec<(u32, bool)>,
    /// The last operation of each session if its outcome is unknown.
    unfinished: Vec<Option<u32>>,
    /// The number of keys.
    pub keys: usize,
    reads: Vec<Read>,
    writes: Vec<u32>,
    /// By operation, where its reads and its writes end.
    ends: Vec<(u32, u32)>,
    /// If keys hold lists, the operations that appended to each, in their order, behind an [`INITIAL`] for each key.
    pub lists: Vec<u32>,
    /// By write, its place in `lists`; [`NONE`], which is behind all others, if no read shows it.
    places: Vec<u32>,
}

impl Accesses {
    /// No operations yet.
    pub fn new(sessions: usize, keys: usize) -> Accesses {
        Accesses { sessions: vec![Vec::new(); sessions], unfinished: vec![None; sessions], keys, ..Accesses::default() }
    }

    /// Adds the next operation, in order of invocation, with what it read from others and the keys that it wrote.
    pub fn push(&mut self, session: u32, is_known: bool, reads: &[Read], writes: &[u32]) {
        let operation = self.number();
        let of_session = &mut self.sessions[session as usize];
        self.previous.push(of_session.last().copied().unwrap_or(NONE));
        if is_known {
            of_session.push(operation);
        }
        self.unfinished[session as usize] = (!is_known).then_some(operation);
        self.session.push((session, is_known));
        self.reads.extend_from_slice(reads);
        self.writes.extend_from_slice(writes);
        self.ends.push((self.reads.len() as u32, self.writes.len() as u32));
    }

    /// Says that keys hold lists: by key, the operations that appended to it, in the order that reads show.
    pub fn set_lists<'l>(&mut self, lists: impl Iterator<Item = &'l [u32]>) {
        self.places = vec![NONE; self.writes.len()];
        for (key, writers) in (0..).zip(lists) {
            self.lists.push(INITIAL);
            for &writer in writers {
                if let Some(write) = self.write(writer, key) {
                    self.places[write] = self.lists.len() as u32;
                }
                self.lists.push(writer);
            }
        }
    }

    /// The number of writes.
    pub fn number_of_writes(&self) -> usize {
        self.writes.len()
    }

    /// The keys that an operation wrote, each with the position of the write among all writes.
    pub fn numbered_writes(&self, operation: u32) -> impl Iterator<Item = (usize, u32)> {
        (self.start(operation).1 as usize..).zip(self.writes(operation).iter().copied())
    }

    /// The position of a write among all writes.
    pub fn write(&self, operation: u32, key: u32) -> Option<usize> {
        self.numbered_writes(operation).find(|(_, written)| *written == key).map(|(position, _)| position)
    }

    /// If keys hold lists, the place of what an operation appended to one.
    pub fn place(&self, operation: u32, key: u32) -> Option<u32> {
        if self.lists.is_empty() || operation == INITIAL {
            return None;
        }
        self.write(operation, key).map(|write| self.places[write])
    }

    /// The operations whose effects a read shows.
    pub fn shown<'a>(&'a self, read: &'a Read) -> &'a [u32] {
        if read.writer == INITIAL {
            return &[];
        }
        let Some(place) = self.place(read.writer, read.key) else {
            return std::slice::from_ref(&read.writer);
        };
        let lists = &self.lists[..=place as usize];
        let start = lists.iter().rposition(|writer| *writer == INITIAL).map_or(0, |initial| initial + 1);
        &lists[start..]
    }

    /// The number of operations.
    pub fn number(&self) -> u32 {
        self.ends.len() as u32
    }

    /// The session of an operation, if that says its place among the others: one of unknown outcome may take effect after the next ones, and has a
    /// number of its own. So has each if lists say it.
    pub fn chain(&self, operation: u32) -> u32 {
        match self.session[operation as usize] {
            (session, true) if self.lists.is_empty() => session,
            _ => NONE - 1 - operation,
        }
    }

    /// Returns the session of an operation.
    pub fn session_of(&self, operation: u32) -> u32 {
        self.session[operation as usize].0
    }

    /// Returns the operations of a session that are totally ordered: those with a known outcome, and the last one in any case.
    pub fn in_session(&self, session: u32) -> impl Iterator<Item = u32> {
        self.sessions[session as usize].iter().copied().chain(self.unfinished[session as usize])
    }

    /// Whether the outcome of an operation is known.
    pub fn is_known(&self, operation: u32) -> bool {
        self.session[operation as usize].1
    }

    /// The same with two operations in place of each: one that reads, and then one that writes.
    pub fn split(&self) -> Accesses {
        let mut split = Accesses::new(self.sessions.len(), self.keys);
        for operation in 0..self.number() {
            let (session, is_known) = self.session[operation as usize];
            let reads: &[Read] = if is_known { self.reads(operation) } else { &[] };
            split.push(session, is_known, reads, &[]);
            split.push(session, is_known, &[], self.writes(operation));
        }
        // Who wrote what was read is the second one.
        for read in split.reads.iter_mut().filter(|read| read.writer != INITIAL) {
            read.writer = 2 * read.writer + 1;
        }
        let pairs = self.in_real_time.iter();
        split.in_real_time = pairs.map(|&(earlier, later)| (2 * earlier + 1, self.first_of(later))).collect();
        split
    }

    /// The first of the two operations in place of this one. If its outcome is unknown, only the second one takes place.
    pub fn first_of(&self, operation: u32) -> u32 {
        2 * operation + u32::from(!self.is_known(operation))
    }

    /// What an operation read.
    pub fn reads(&self, operation: u32) -> &[Read] {
        &self.reads[self.start(operation).0 as usize..self.ends[operation as usize].0 as usize]
    }

    /// The keys that an operation wrote.
    pub fn writes(&self, operation: u32) -> &[u32] {
        &self.writes[self.start(operation).1 as usize..self.ends[operation as usize].1 as usize]
    }

    fn start(&self, operation: u32) -> (u32, u32) {
        operation.checked_sub(1).map_or((0, 0), |before| self.ends[before as usize])
    }

    /// Whether any operation read what another one wrote.
    pub fn are_related(&self) -> bool {
        self.reads.iter().any(|read| read.writer != INITIAL)
    }
}
