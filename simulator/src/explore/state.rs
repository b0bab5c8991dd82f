//! [`State`]: a cluster at a moment, in as few bytes as possible, since there are millions of them.

pub(super) const MOST_NODES: usize = 3;
/// No more terms than these, and so no more entries: a leader appends one.
pub(super) const MOST_TERMS: usize = 7;

/// A cluster at a moment. States of nodes and messages are numbers that [`super::cluster::Cluster`] gives out.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct State {
    pub nodes: [u32; MOST_NODES],
    /// The message on each link, plus 1; 0: none.
    links: [u32; MOST_NODES * MOST_NODES],
    /// Of each term, from 1: who has led it, plus 1; 0: nobody.
    pub leaders: [u8; MOST_TERMS],
    /// Of each index, from 1: the term of the entry that was committed, and the term in which it was; 0: none was.
    pub committed: [(u8, u8); MOST_TERMS],
    pub restarts: u8,
    /// How many election timeouts there were, if they are limited; 0 otherwise.
    pub timeouts: u8,
}

impl State {
    pub fn link(&self, from: usize, to: usize) -> Option<u32> {
        self.links[from * MOST_NODES + to].checked_sub(1)
    }

    pub fn take_from_link(&mut self, from: usize, to: usize) -> Option<u32> {
        let message = self.link(from, to);
        self.links[from * MOST_NODES + to] = 0;
        message
    }

    /// What was there is lost.
    pub fn put_on_link(&mut self, from: usize, to: usize, message: u32) {
        self.links[from * MOST_NODES + to] = message + 1;
    }
}

/// Something that may happen, to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Timeout(u8),
    Deliver { from: u8, to: u8 },
    Restart(u8),
}

impl Action {
    pub fn node(self) -> usize {
        match self {
            Action::Timeout(node) | Action::Restart(node) | Action::Deliver { to: node, .. } => {
                usize::from(node)
            }
        }
    }
}
