//! Inputs for the tests of the planner.

use crate::plan::FaultKind;
use crate::types::Group;

/// Parses a comma-separated list of fault kinds.
pub(crate) fn kinds(names: &str) -> Vec<FaultKind> {
    names.split(',').map(|name| name.parse().unwrap()).collect()
}

/// Returns the groups of a cluster of seven: the shards n1 to n3 and n4 to n6, and the gateway n7.
pub(crate) fn groups() -> Vec<Group> {
    let group = |name: &str, role: &str, numbers: std::ops::Range<u8>| Group {
        name: name.to_owned(),
        role: role.to_owned(),
        has_known_leader: role == "shard",
        nodes: numbers.map(|number| format!("n{number}")).collect(),
    };
    vec![
        group("shard-1", "shard", 1..4),
        group("shard-2", "shard", 4..7),
        group("gateway", "gateway", 7..8),
    ]
}
