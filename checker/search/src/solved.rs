//! [`Solved`]: what the searches have found out about a partition.

use crate::algorithm::Search;
use crate::found::Found;
use crate::independence::Finding;

/// The result of a search, with statistics.
pub struct Solved {
    pub found: Found,
    /// The search that finished first.
    pub search: Search,
    /// The work that counts towards a [`crate::Turn`]: configurations entered, or steps tried.
    pub configurations: u64,
    /// The furthest level that was reached.
    pub furthest: u32,
    /// An upper bound on the reachable level, if one is known. It proves that no linearization
    /// exists, even if the search gave up.
    pub bound: Option<u32>,
    /// Number of refinement rounds.
    pub rounds: usize,
    pub peak_bytes: usize,
    /// Whether the order of [`Found::Nothing`] is known to be a longest one.
    pub is_longest: bool,
    pub finding: Option<Finding>,
}
