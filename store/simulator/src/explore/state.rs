//! A compact representation of the cluster's state. A search stores millions of these.

pub(super) const MAX_NODES: usize = 3;
/// Maximum number of terms, and hence of entries: each leader appends one.
pub(super) const MAX_TERMS: usize = 7;

/// A cluster state. Node states and messages are IDs interned by [`super::cluster::Cluster`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct State {
    pub nodes: [u32; MAX_NODES],
    /// The message ID on each link plus 1, or 0 if the link is empty.
    links: [u32; MAX_NODES * MAX_NODES],
    /// Indexed by term, starting at term 1: the leader's node index plus 1, or 0 if the term has
    /// had no leader.
    pub leaders: [u8; MAX_TERMS],
    /// Indexed by log index, starting at 1: the committed entry's term and the term in which it was
    /// committed, or zeros if uncommitted.
    pub committed: [(u8, u8); MAX_TERMS],
    pub restarts: u8,
    /// Number of election timeouts so far if they are limited, otherwise 0.
    pub timeouts: u8,
}

impl State {
    pub fn link(&self, from: usize, to: usize) -> Option<u32> {
        self.links[from * MAX_NODES + to].checked_sub(1)
    }

    pub fn take_from_link(&mut self, from: usize, to: usize) -> Option<u32> {
        let message = self.link(from, to);
        self.links[from * MAX_NODES + to] = 0;
        message
    }

    /// Overwrites any message already on the link.
    pub fn put_on_link(&mut self, from: usize, to: usize, message: u32) {
        self.links[from * MAX_NODES + to] = message + 1;
    }
}

/// A transition of the cluster.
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
