//! [`TestbedKind`]: the values of `--testbed`, and what each testbed can do.

use std::fmt;

use labrys_faults::types::Family;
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
#[derive(Clone, Copy, Debug, Default)]
pub struct Capabilities {
    /// Whether the seed determines the whole execution, so that repeating a seed replays the run
    /// exactly.
    pub replays: bool,
    /// Whether time is virtual. If so, any clock can be set and the machine's load has no effect,
    /// but limits on real time and resources do not apply, and operations cost more CPU time.
    pub has_virtual_time: bool,
    /// Whether the testbed sees each message that a node sends, and can inject a fault at one.
    pub sees_messages: bool,
    /// Whether the nodes can read this machine's files. Otherwise they run on the machines that
    /// `--hosts` or `--attach` lists.
    pub is_local: bool,
    /// Whether the nodes are real processes in namespaces that end with the run, so that Labrys can
    /// mount file systems and preload libraries for them.
    pub has_namespaces: bool,
    /// Whether Labrys configures and starts the nodes. Otherwise the cluster is somebody else's,
    /// and gets only the faults that its inventory allows.
    pub starts_nodes: bool,
}

impl Capabilities {
    /// Returns whether Labrys copies the system's files to other machines.
    pub fn uploads_system(self) -> bool {
        self.starts_nodes && !self.is_local
    }

    /// Returns whether the testbed has a mechanism for the faults of `family`. An inventory may
    /// allow less: see [`super::TestConfig::check_fault`].
    pub fn can_inject(self, family: Family) -> bool {
        match family {
            Family::Partition | Family::Network | Family::Pause | Family::Kill => true,
            Family::PowerCut
            | Family::Disk
            | Family::Clock
            | Family::Application
            | Family::Restart => self.starts_nodes,
            Family::Message => self.sees_messages,
            // An agent acts only on its own node.
            Family::Membership => self.is_local,
            Family::Resource => self.starts_nodes && !self.has_virtual_time,
            Family::Reboot => !self.is_local,
            // What it does to nodes is a fault of another family.
            Family::Own => true,
        }
    }
}

impl TestbedKind {
    /// Returns what this testbed can do.
    pub fn capabilities(self) -> Capabilities {
        let nothing = Capabilities::default();
        let started = Capabilities { starts_nodes: true, ..nothing };
        match self {
            TestbedKind::Attached => nothing,
            TestbedKind::Ssh => started,
            TestbedKind::Netns => Capabilities { is_local: true, has_namespaces: true, ..started },
            TestbedKind::Sim => Capabilities {
                is_local: true,
                replays: true,
                has_virtual_time: true,
                sees_messages: true,
                ..started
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
}

impl fmt::Display for TestbedKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}
