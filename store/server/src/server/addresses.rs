//! The addresses of the nodes. They come from the command line, from the configurations in the log,
//! and from peers that announce their own address when they connect. The last source lets a joining
//! or lagging node reply to a leader that it does not know yet. The first address learned for a
//! node is kept.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use labrys_raft::{Membership, NodeId};

use crate::lock;

/// Maximum number of nodes that are known only because they announced their own address. Each costs
/// an outbound connection.
const MAX_UNCONFIRMED: usize = 16;

/// The address book, shared by the node loop and the services.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    book: Arc<Mutex<Book>>,
}

#[derive(Debug, Default)]
struct Book {
    known: BTreeMap<NodeId, String>,
    /// The nodes in `known` that neither the command line nor a configuration has named, oldest
    /// first.
    unconfirmed: VecDeque<NodeId>,
}

impl Addresses {
    pub fn new(known: BTreeMap<NodeId, String>) -> Addresses {
        Addresses { book: Arc::new(Mutex::new(Book { known, unconfirmed: VecDeque::new() })) }
    }

    pub fn of(&self, node: NodeId) -> Option<String> {
        lock(&self.book).known.get(&node).cloned()
    }

    pub fn all(&self) -> BTreeMap<NodeId, String> {
        lock(&self.book).known.clone()
    }

    /// Records the address that `node` claims, unless an address for it is already known. If too
    /// many nodes are known only from their own claims, forgets the oldest of them.
    pub fn learn_introduced(&self, node: NodeId, address: &str) {
        let mut book = lock(&self.book);
        if address.is_empty() || book.known.contains_key(&node) {
            return;
        }
        book.known.insert(node, address.to_owned());
        book.unconfirmed.push_back(node);
        if book.unconfirmed.len() > MAX_UNCONFIRMED
            && let Some(oldest) = book.unconfirmed.pop_front()
        {
            book.known.remove(&oldest);
        }
    }

    pub fn learn_members(&self, membership: &Membership) {
        let mut book = lock(&self.book);
        for (node, address) in
            membership.addresses.iter().filter(|(_, address)| !address.is_empty())
        {
            book.known.entry(*node).or_insert_with(|| address.clone());
        }
        book.unconfirmed.retain(|node| !membership.contains(*node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_address_of_a_node_is_kept() {
        let addresses = Addresses::new(BTreeMap::from([(NodeId(1), "a:1".to_owned())]));
        addresses.learn_introduced(NodeId(1), "b:1");
        addresses.learn_introduced(NodeId(2), "c:1");
        addresses.learn_introduced(NodeId(3), "");
        let known: Vec<_> = (1..=3).map(|id| addresses.of(NodeId(id))).collect();
        assert_eq!(known, [Some("a:1".to_owned()), Some("c:1".to_owned()), None]);
    }

    #[test]
    fn a_flood_of_introductions_is_bounded_and_displaces_no_member() {
        let addresses = Addresses::default();
        addresses.learn_introduced(NodeId(1), "a:1");
        addresses.learn_members(&Membership::of_voters([NodeId(1)]));
        (2..=2000).for_each(|id| addresses.learn_introduced(NodeId(id), "b:1"));
        assert_eq!(addresses.all().len(), 1 + MAX_UNCONFIRMED);
        assert!(addresses.of(NodeId(1)).is_some() && addresses.of(NodeId(2000)).is_some());
    }
}
