//! [`Family`]: the types of faults.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A family of faults. Faults at the I/O points of files belong to `disk`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "documented at `labrys_faults::types::Fault`")]
pub enum Family {
    Partition,
    Pause,
    Kill,
    PowerCut,
    Network,
    Clock,
    Disk,
    Message,
    Application,
    Membership,
    Resource,
    Restart,
    Reboot,
    // A user's own fault, or one that another tool has recorded. Only its name says what it does.
    Own,
}

impl Family {
    /// The families that Labrys brings: all but [`Family::Own`].
    pub const ALL: [Family; 13] = [
        Family::Partition,
        Family::Pause,
        Family::Kill,
        Family::PowerCut,
        Family::Network,
        Family::Clock,
        Family::Disk,
        Family::Message,
        Family::Application,
        Family::Membership,
        Family::Resource,
        Family::Restart,
        Family::Reboot,
    ];

    /// Returns the family's name. The names of its kinds begin with it, except for the `upgrade`
    /// kinds of restarts.
    pub fn name(self) -> &'static str {
        match self {
            Family::Partition => "partition",
            Family::Pause => "pause",
            Family::Kill => "kill",
            Family::PowerCut => "power-cut",
            Family::Network => "network",
            Family::Clock => "clock",
            Family::Disk => "disk",
            Family::Message => "message",
            Family::Application => "application",
            Family::Membership => "membership",
            Family::Resource => "resource",
            Family::Restart => "restart",
            Family::Reboot => "reboot",
            Family::Own => "own",
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
