//! The reads-from relation of a history, over dense IDs.
//!
//! Each value is written once per key, so a read identifies its writer. An operation is a
//! transaction or a single read or write. An indeterminate operation counts only if another one
//! read from it.
//!
//! A register read shows one write. A list read shows all appends up to its last element, and their
//! order.

use super::history::{INITIAL, NONE};

/// A read of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Read {
    pub key: u32,
    /// The writer of the value, or of its last element; [`INITIAL`] for the initial value.
    pub writer: u32,
}

/// The reads and writes of all operations.
#[derive(Debug, Default)]
pub(super) struct Accesses {
    /// Each session's operations with a known outcome, in order.
    pub sessions: Vec<Vec<u32>>,
    /// For each operation, the previous one in its session with a known outcome, or [`NONE`].
    pub previous: Vec<u32>,
    /// The transitive reduction of real-time order. Empty if the level does not require real-time
    /// order.
    pub in_real_time: Vec<(u32, u32)>,
    /// For each operation, its session and whether its outcome is known.
    session: Vec<(u32, bool)>,
    /// For each session, its last operation if that operation's outcome is unknown.
    unfinished: Vec<Option<u32>>,
    /// The number of keys.
    pub keys: usize,
    reads: Vec<Read>,
    writes: Vec<u32>,
    /// For each operation, the end of its range in `reads` and in `writes`.
    ends: Vec<(u32, u32)>,
    /// For list histories: for each key, [`INITIAL`] followed by its appenders in version order.
    pub lists: Vec<u32>,
    /// For each write, its index in `lists`; [`NONE`], which sorts last, if no read shows it.
    list_indices: Vec<u32>,
}

impl Accesses {
    /// Creates an empty relation.
    pub fn new(sessions: usize, keys: usize) -> Accesses {
        Accesses {
            sessions: vec![Vec::new(); sessions],
            unfinished: vec![None; sessions],
            keys,
            ..Accesses::default()
        }
    }

    /// Adds the next operation in order of invocation, with its external reads (those that did not
    /// return its own writes) and the keys that it wrote.
    pub fn push(&mut self, session: u32, is_known: bool, reads: &[Read], writes: &[u32]) {
        let operation = self.operation_count();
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

    /// Marks the keys as lists. `lists` yields the appenders of each key in version order.
    pub fn set_lists<'l>(&mut self, lists: impl Iterator<Item = &'l [u32]>) {
        self.list_indices = vec![NONE; self.writes.len()];
        for (key, writers) in (0..).zip(lists) {
            self.lists.push(INITIAL);
            for &writer in writers {
                if let Some(write) = self.write(writer, key) {
                    self.list_indices[write] = self.lists.len() as u32;
                }
                self.lists.push(writer);
            }
        }
    }

    pub fn number_of_writes(&self) -> usize {
        self.writes.len()
    }

    /// Returns the ID and key of each write of an operation.
    pub fn numbered_writes(&self, operation: u32) -> impl Iterator<Item = (usize, u32)> {
        (self.start(operation).1 as usize..).zip(self.writes(operation).iter().copied())
    }

    /// Returns the ID of an operation's write to `key`.
    pub fn write(&self, operation: u32, key: u32) -> Option<usize> {
        self.numbered_writes(operation)
            .find(|(_, written)| *written == key)
            .map(|(position, _)| position)
    }

    /// Returns the index in `lists` of an operation's append to `key`; `None` for registers.
    pub fn list_index(&self, operation: u32, key: u32) -> Option<u32> {
        if self.lists.is_empty() || operation == INITIAL {
            return None;
        }
        self.write(operation, key).map(|write| self.list_indices[write])
    }

    /// Returns the operations whose effects a read shows.
    pub fn shown<'a>(&'a self, read: &'a Read) -> &'a [u32] {
        if read.writer == INITIAL {
            return &[];
        }
        let Some(index) = self.list_index(read.writer, read.key) else {
            return std::slice::from_ref(&read.writer);
        };
        let lists = &self.lists[..=index as usize];
        let start =
            lists.iter().rposition(|writer| *writer == INITIAL).map_or(0, |initial| initial + 1);
        &lists[start..]
    }

    /// Returns the number of operations.
    pub fn operation_count(&self) -> u32 {
        self.ends.len() as u32
    }

    /// Returns the ID of the operation's chain. A chain is a group of operations whose writes take
    /// effect in session order; normally it is the whole session. An indeterminate operation forms
    /// a chain by itself, because it may take effect after its successors. In a list history, every
    /// operation forms its own chain, because the reads reveal the order of appends.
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

    /// Returns the operations of a session that are totally ordered: those with a known outcome,
    /// and the last one even if its outcome is unknown.
    pub fn in_session(&self, session: u32) -> impl Iterator<Item = u32> {
        self.sessions[session as usize].iter().copied().chain(self.unfinished[session as usize])
    }

    /// Returns whether the outcome of an operation is known.
    pub fn is_known(&self, operation: u32) -> bool {
        self.session[operation as usize].1
    }

    /// Splits each operation i into 2i, which reads, and 2i + 1, which writes.
    pub fn split(&self) -> Accesses {
        let mut split = Accesses::new(self.sessions.len(), self.keys);
        for operation in 0..self.operation_count() {
            let (session, is_known) = self.session[operation as usize];
            let reads: &[Read] = if is_known { self.reads(operation) } else { &[] };
            split.push(session, is_known, reads, &[]);
            split.push(session, is_known, &[], self.writes(operation));
        }
        // A read observes the second half of its writer.
        for read in split.reads.iter_mut().filter(|read| read.writer != INITIAL) {
            read.writer = 2 * read.writer + 1;
        }
        let pairs = self.in_real_time.iter();
        split.in_real_time =
            pairs.map(|&(earlier, later)| (2 * earlier + 1, self.first_of(later))).collect();
        split
    }

    /// Returns the ID at which this operation starts after the [split](Self::split). That is its
    /// reading half, unless the operation is indeterminate: then its reads are unknown, and it
    /// starts with its writing half.
    pub fn first_of(&self, operation: u32) -> u32 {
        2 * operation + u32::from(!self.is_known(operation))
    }

    /// Returns the external reads of an operation.
    pub fn reads(&self, operation: u32) -> &[Read] {
        &self.reads[self.start(operation).0 as usize..self.ends[operation as usize].0 as usize]
    }

    /// Returns the keys that an operation wrote.
    pub fn writes(&self, operation: u32) -> &[u32] {
        &self.writes[self.start(operation).1 as usize..self.ends[operation as usize].1 as usize]
    }

    fn start(&self, operation: u32) -> (u32, u32) {
        operation.checked_sub(1).map_or((0, 0), |before| self.ends[before as usize])
    }

    /// Returns whether any operation read from another one.
    pub fn any_read_saw_a_write(&self) -> bool {
        self.reads.iter().any(|read| read.writer != INITIAL)
    }
}
