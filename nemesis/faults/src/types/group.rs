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
    /// Whether Labrys can tell which of them leads.
    pub has_known_leader: bool,
}

/// Returns the groups in which a sequence may run: all groups of the size of the largest one with a
/// known leader, or else of the largest one. A group of less than three does not count, because it
/// cannot lose a node and keep a majority.
pub fn sequence_groups(groups: &[Group]) -> Vec<&Group> {
    let suitable = groups.iter().filter(|group| group.nodes.len() >= 3);
    let best = suitable.map(|group| (group.has_known_leader, group.nodes.len())).max();
    groups.iter().filter(|group| best.is_some_and(|(_, size)| group.nodes.len() == size)).collect()
}

/// Returns the size of the largest minority, but at least 1.
pub fn largest_minority(count: usize) -> usize {
    (count.saturating_sub(1) / 2).max(1)
}
