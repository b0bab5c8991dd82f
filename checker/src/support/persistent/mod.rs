//! Persistent collections for model states that grow with the history.
//!
//! A search holds many states that differ by one call each. These collections share structure and
//! maintain their hashes incrementally, so cloning is O(1) and a large state is still cheap to
//! update and memoize.
//!
//! All three hash in O(1).
//!
//! - [`Chain`], for lists, stacks and logs: an update at the end is O(1). Equality is linear in the
//!   unshared suffix.
//! - [`Fifo`], for queues: an update is amortized O(1) if each version is updated at most once.
//!   Equality is O(n) if the hashes match.
//! - [`Entries`], for sets, bags and maps: an update is O(log n). Equality is O(n) if the hashes
//!   match.

mod chain;
mod entries;
mod fifo;

pub use chain::Chain;
pub use entries::Entries;
pub use fifo::Fifo;

use std::hash::{BuildHasher, Hash};

use rustc_hash::FxBuildHasher;

fn hash_of(value: &impl Hash) -> u64 {
    FxBuildHasher.hash_one(value)
}
