//! The I/O points that the nodes have reached, and the order in which a seed goes through them.

use std::collections::BTreeSet;

use labrys_seed::Seed;
use labrys_sort::SharedSort as _;

/// The prefix of an operation that covers more than one page. After a failed or torn write within
/// one page, the next append writes that page again, and so hides the damage.
pub const SPANNING: &str = "spanning-";

/// File operations, in the order in which their points are tried. Those on directory entries come
/// first: they are rare, so a fault at a random time seldom hits one.
const OPERATIONS: [&str; 9] = [
    "rename",
    "unlink",
    "truncate",
    "create",
    "mkdir",
    "spanning-sync",
    "sync",
    "spanning-write",
    "write",
];

/// Half of 2⁶⁴ times the golden ratio. Only every second default run has trials, or every third if
/// the system has handovers, and both those multiples are spread evenly modulo 2⁶⁴.
const STEP_PER_SEED: u64 = 0x9E37_79B9_7F4A_7C15 / 2 + (1 << 63);

/// The first seed of a series that has trials, if the series begins at 1.
const SEED_AT_START: u64 = 2;

/// An I/O point that some node has reached since it was set up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReachedPoint {
    /// The operation and its path, e.g. `rename data/dump`.
    pub name: String,
    /// The point that the same thread reached before it.
    pub preceded_by: Option<String>,
    /// The number of seconds in which a node has reached it: the most of any node.
    pub seconds: usize,
}

impl ReachedPoint {
    fn operation(&self) -> &str {
        self.name.split_once(' ').map_or(&self.name, |(operation, _)| operation)
    }

    fn path(&self) -> &str {
        path_of(&self.name)
    }

    pub(super) fn is_removal(&self) -> bool {
        ["truncate", "unlink"].contains(&self.operation())
    }

    pub(super) fn is_sync(&self) -> bool {
        self.operation().ends_with("sync")
    }
}

fn path_of(point: &str) -> &str {
    point.split_once(' ').map_or("", |(_, path)| path)
}

/// Returns the files that are synced under the name with which they were created.
fn kept_in_place(points: &[ReachedPoint]) -> BTreeSet<String> {
    let renames = points.iter().filter(|point| point.operation() == "rename");
    // A point names only where a rename leads. Its source has just been written or synced.
    let sources: Vec<&str> =
        renames.filter_map(|rename| rename.preceded_by.as_deref()).map(path_of).collect();
    let synced = points.iter().filter(|point| point.is_sync()).map(ReachedPoint::path);
    synced.filter(|path| !sources.contains(path)).map(str::to_owned).collect()
}

/// Sorts points into the order in which they are tried. Creating a file in its final place comes
/// first, because a crash then leaves the recovery an empty file. A file that is only created and
/// removed, such as a lock or a probe, holds no data, so its points come last.
pub fn sort_points(points: &mut [ReachedPoint]) {
    let in_place = kept_in_place(points);
    let is_only_name =
        |point: &ReachedPoint| ["create", "truncate", "unlink"].contains(&point.operation());
    let with_data = points.iter().filter(|point| !is_only_name(point));
    let with_data: BTreeSet<String> = with_data.map(|point| point.path().to_owned()).collect();
    points.shared_sort_by_key(|point| {
        let rank = OPERATIONS.iter().position(|operation| *operation == point.operation());
        let is_first = point.operation() == "create" && in_place.contains(point.path());
        (!is_first, !with_data.contains(point.path()), rank, point.name.clone())
    });
}

/// Returns where the run with this seed starts in a list of `length` items. Consecutive seeds start
/// far apart, so a series covers any list evenly, and its runs need not know of each other.
pub fn start_in_list(seed: Seed, length: usize) -> usize {
    let fraction = seed.0.wrapping_sub(SEED_AT_START).wrapping_mul(STEP_PER_SEED);
    ((u128::from(fraction) * length as u128) >> u64::BITS) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_created_in_place_comes_before_one_that_is_renamed() {
        let sorted = [
            "create log.#",
            "rename epoch",
            "create epoch.new",
            "create pid",
            "sync epoch.new",
            "sync log.#",
            "write pid",
            "create lock",
        ];
        let point = |name: &&str| ReachedPoint {
            name: (*name).to_owned(),
            preceded_by: name.starts_with("rename").then(|| "sync epoch.new".to_owned()),
            seconds: 1,
        };
        let mut points: Vec<ReachedPoint> = sorted.iter().rev().map(point).collect();
        sort_points(&mut points);
        assert!(points.iter().map(|point| &point.name).eq(sorted), "{points:#?}");
    }
}
