//! Each term has at most one leader (Raft paper, section 5.2), and while a leader's lease is valid,
//! no later term has a leader (Ongaro's thesis, section 6.4.1).

use std::collections::BTreeMap;

use labrys_raft::{Role, Status};

/// The leader of each term.
#[derive(Debug, Default)]
pub struct Elections {
    leaders: BTreeMap<u64, usize>,
}

impl Elections {
    pub(super) fn stepped(&mut self, node: usize, status: &Status) -> Option<String> {
        if status.role != Role::Leader {
            return None;
        }
        let first = *self.leaders.entry(status.term.0).or_insert(node);
        (first != node)
            .then(|| format!("n{} and n{} both lead term {}", first + 1, node + 1, status.term))
    }

    pub(super) fn served_lease_read(&self, node: usize, status: &Status) -> Option<String> {
        let (term, leader) =
            self.leaders.last_key_value().filter(|(term, _)| **term > status.term.0)?;
        let name = node + 1;
        let leader = leader + 1;
        Some(format!(
            "n{name} serves a read under its lease of term {}, but n{leader} leads term {term}",
            status.term
        ))
    }
}
