//! [`Group`]: nodes that replicate the same data.

/// Nodes that share a leader and a majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The name that selects this group in a target, such as `shard-2`.
    pub name: String,
    /// The name of its role, such as `shard`. As a target, this name selects all groups of the
    /// role.
    pub role: String,
    /// The names of its nodes.
    pub nodes: Vec<String>,
}

/// Returns the groups in which a sequence may run: all groups of the largest size. Returns none if
/// that size is less than three, because such a group cannot lose a node and keep a majority.
pub fn sequence_groups(groups: &[Group]) -> Vec<&Group> {
    let largest = groups.iter().map(|group| group.nodes.len()).fold(3, usize::max);
    groups.iter().filter(|group| group.nodes.len() == largest).collect()
}

/// Returns the size of the largest minority, but at least 1.
pub fn largest_minority(count: usize) -> usize {
    (count.saturating_sub(1) / 2).max(1)
}
