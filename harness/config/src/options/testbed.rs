//! [`TestbedKind`]: the values of `--testbed`, and what each testbed can do.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where the nodes of a run are.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, JsonSchema,
)]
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

/// What a testbed can do. Other code should test these rather than the testbed's name.
#[derive(Clone, Copy, Debug)]
pub struct Capabilities {
    /// Whether the seed determines the whole execution, so that repeating a seed replays the run
    /// exactly.
    pub replays: bool,
    /// Whether time is virtual. If so, any clock can be set and the machine's load has no effect,
    /// but limits on real time and resources do not apply, and operations cost more CPU time.
    pub has_virtual_time: bool,
    /// Whether the testbed sees each message that a node sends, and can inject a fault at one.
    pub sees_messages: bool,
    /// Whether the nodes can read this machine's files.
    pub is_local: bool,
}

impl TestbedKind {
    /// Returns what this testbed can do.
    pub fn capabilities(self) -> Capabilities {
        let real = Capabilities {
            replays: false,
            has_virtual_time: false,
            sees_messages: false,
            is_local: false,
        };
        match self {
            TestbedKind::Netns => Capabilities { is_local: true, ..real },
            TestbedKind::Ssh | TestbedKind::Attached => real,
            TestbedKind::Sim => Capabilities {
                replays: true,
                has_virtual_time: true,
                sees_messages: true,
                is_local: true,
            },
        }
    }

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
        !self.capabilities().is_local
    }
}

impl fmt::Display for TestbedKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}
