//! Log matching: if two logs contain an entry with the same index and term, they are identical up
//! to it (Raft paper, section 5.3). By induction, it suffices that such entries have the same
//! payload and the same preceding term.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use labrys_raft::{Entry, LogIndex, PersistBatch};
use labrys_store::server::Replica;

/// The payload hash and preceding term of every entry ever appended, by index and term.
#[derive(Debug, Default)]
pub struct Logs {
    seen: BTreeMap<(u64, u64), Seen>,
}

#[derive(Debug)]
struct Seen {
    content: u64,
    previous_term: Option<u64>,
    node: usize,
}

impl Logs {
    pub(super) fn persisting(
        &mut self,
        node: usize,
        replica: &Replica,
        batch: &PersistBatch,
    ) -> Option<String> {
        let first = batch.entries.first()?;
        // The preceding term, if the log still has it. Later batches of the same step cannot have
        // changed it.
        let mut previous = replica.raft().term_at(LogIndex(first.index.0 - 1)).map(|term| term.0);
        let mut what = None;
        for entry in &batch.entries {
            what = what.or(self.appended(node, entry, previous));
            previous = Some(entry.term.0);
        }
        what
    }

    fn appended(
        &mut self,
        node: usize,
        entry: &Entry,
        previous_term: Option<u64>,
    ) -> Option<String> {
        let content = BuildHasherDefault::<DefaultHasher>::default().hash_one(&entry.payload);
        let key = (entry.index.0, entry.term.0);
        let seen = self.seen.entry(key).or_insert(Seen { content, previous_term, node });
        let description = format!(
            "entry {} of term {} in the logs of n{} and n{}",
            key.0,
            key.1,
            seen.node + 1,
            node + 1
        );
        if seen.content != content {
            return Some(format!("{description} has different payloads"));
        }
        match (seen.previous_term, previous_term) {
            (Some(one), Some(other)) if one != other => Some(format!(
                "{description} follows an entry of term {one} in one, of term {other} in the other"
            )),
            (None, Some(_)) => {
                seen.previous_term = previous_term;
                None
            }
            _ => None,
        }
    }
}
