//! [`TestbedKind`]: the values of `--testbed`.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where the nodes of a run are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TestbedKind {
    /// In network namespaces on this machine
    #[default]
    Netns,
    /// On remote machines, which --hosts lists; see docs/ssh.md
    Ssh,
    /// In a cluster that is already running; `labrys test --attach` selects this testbed
    Attached,
    /// In the simulator, as with `labrys sim`
    Sim,
}

impl TestbedKind {
    /// Returns the name under which `--testbed` knows it.
    pub fn name(self) -> &'static str {
        match self {
            TestbedKind::Netns => "netns",
            TestbedKind::Ssh => "ssh",
            TestbedKind::Attached => "attached",
            TestbedKind::Sim => "sim",
        }
    }

    /// Returns the command that repeats a run on this testbed from its file.
    pub fn command(self) -> &'static str {
        match self {
            // `labrys test` would try the faults on real nodes.
            TestbedKind::Sim => "labrys sim",
            TestbedKind::Netns | TestbedKind::Ssh | TestbedKind::Attached => "labrys test",
        }
    }

    /// Returns whether the nodes run on the machines that `--hosts` or `--attach` lists.
    pub fn has_machines(self) -> bool {
        match self {
            TestbedKind::Ssh | TestbedKind::Attached => true,
            TestbedKind::Netns | TestbedKind::Sim => false,
        }
    }
}

impl fmt::Display for TestbedKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}
