//! Persistent collections for model states that grow with the history.
//!
//! A search holds many states that differ by one call each. These collections share structure and
//! maintain their hashes incrementally, so cloning is O(1) and a large state is still cheap to
//! update and memoize.
//!
//! | type | used for | update | hash | equality |
//! | --- | --- | --- | --- | --- |
//! | [`Chain`] | lists, stacks, logs | O(1), at the end | O(1) | linear in the unshared suffix |
//! | [`Fifo`] | queues | amortized O(1) if each version is updated at most once | O(1) | O(n) if the hashes match |
//! | [`Entries`] | sets, bags, maps | O(log n) | O(1) | O(n) if the hashes match |

mod chain;
mod entries;
mod fifo;

pub use chain::Chain;
pub use entries::Entries;
pub use fifo::Fifo;

use std::hash::{Hash, Hasher};

use rustc_hash::FxHasher;

fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = FxHasher::default();
    value.hash(&mut hasher);
    hasher.finish()
}
