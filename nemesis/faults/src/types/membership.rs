//! Changes of a cluster's members and leader.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A change to a voting member of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MembershipChange {
    /// The node is removed, and rejoins as a new member when the fault ends.
    Remove,
    /// The node is a learner until the fault ends.
    Demote,
    /// The node is removed, and rejoins at once as a new member.
    Replace,
    /// The node becomes leader. If it is the leader already, another node takes over.
    Transfer,
}

impl fmt::Display for MembershipChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            MembershipChange::Remove => "removed",
            MembershipChange::Demote => "without a vote",
            MembershipChange::Replace => "replaced",
            MembershipChange::Transfer => "to lead",
        })
    }
}
