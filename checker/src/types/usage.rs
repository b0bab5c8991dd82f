//! What nodes use of their machines, and what of that grows.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Something that a node uses, and may leak.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Resource {
    /// The resident memory of its processes that no file backs, in bytes.
    Memory,
    /// The number of their file descriptors.
    OpenFiles,
    /// The number of their threads.
    Threads,
    /// The length of the files in its data directory, in bytes.
    Data,
}

impl Resource {
    /// Returns its name in a sentence.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Resource::Memory => "memory",
            Resource::OpenFiles => "open files",
            Resource::Threads => "threads",
            Resource::Data => "data",
        }
    }

    /// Returns whether it is measured in bytes.
    #[must_use]
    pub fn is_size(self) -> bool {
        matches!(self, Resource::Memory | Resource::Data)
    }
}

/// A resource of a node that has grown throughout a run. That may be right, as for a store's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Growth {
    /// What has grown.
    pub resource: Resource,
    /// On which node.
    pub node: String,
    /// Its level early in the run.
    pub from: u64,
    /// Its level late in the run.
    pub to: u64,
}
