//! [`TestbedKind`]: the values of `--testbed`, and what each testbed can do.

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

/// What a testbed can do. Other code asks for these, and not for the testbed's name.
#[derive(Clone, Copy, Debug)]
pub struct Capabilities {
    /// The seed determines the whole execution. So one repetition proves as much as many, and only another seed gives another run.
    pub replays: bool,
    /// Time is virtual: any clock can be set, and the machine's load changes nothing. But no limit on real time or resources holds, and
    /// each operation costs much CPU time.
    pub has_virtual_time: bool,
    /// It sees each message that a node sends, and can aim a fault at one.
    pub sees_messages: bool,
    /// The nodes see this machine's files.
    pub is_local: bool,
}

impl TestbedKind {
    /// Returns what this testbed can do.
    pub fn capabilities(self) -> Capabilities {
        let real =
            Capabilities { replays: false, has_virtual_time: false, sees_messages: false, is_local: false };
        match self {
            TestbedKind::Netns => Capabilities { is_local: true, ..real },
            TestbedKind::Ssh | TestbedKind::Attached => real,
            TestbedKind::Sim => {
                Capabilities { replays: true, has_virtual_time: true, sees_messages: true, is_local: true }
            }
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
