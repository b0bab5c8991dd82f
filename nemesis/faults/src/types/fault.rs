//! [`Fault`], and what faults of each family change.
//!
//! A *family* is a type of fault, such as partitions or clock faults. To add one, add a variant to
//! [`Fault`] and to [`Family`]. The compiler then points out everything else that must be updated,
//! except [`Family::ALL`] and [`Fault::holds_down`].

use std::fmt;
use std::hash::Hash;

use labrys_history::faults::Family;
use labrys_host::NodeCommandName;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::clock::ClockChange;
use super::disk::{DiskFault, PointAction, PowerLoss};
use super::membership::MembershipChange;
use super::message::{MessageAction, MessagePoint};
use super::network::LinkFault;
use super::partition::{Cut, PartitionShape, PlannedCut};
use super::resource::ResourceFault;
use super::restart::RestartData;
use super::target::Target;

/// The stage of a fault: planned with a symbolic [`Target`], or resolved to [`Nodes`].
pub trait Stage: Clone + fmt::Debug + Eq + Hash + Serialize + DeserializeOwned {
    /// The representation of a partition at this stage.
    type Cut: Clone + fmt::Debug + Eq + Hash + Serialize + DeserializeOwned;
}

/// Sorted node names.
pub type Nodes = Vec<String>;

impl Stage for Target {
    type Cut = PlannedCut;
}

impl Stage for Nodes {
    type Cut = Cut;
}

/// A fault. `labrys_nemesis::resolve` turns a planned `Fault<Target>` into the `Fault<Nodes>` that
/// is applied, journalled, recorded and replayed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields, bound = "")]
#[allow(missing_docs, reason = "the fields are documented at their types")]
#[schemars(bound = "On: JsonSchema, On::Cut: JsonSchema")]
pub enum Fault<On: Stage = Target> {
    /// Links between nodes, or between clients and nodes, drop packets.
    Partition(On::Cut),
    /// Processes are stopped (SIGSTOP) and later continued (SIGCONT).
    Pause { target: On },
    /// Processes are killed (SIGKILL) and later restarted on their data.
    Kill { target: On },
    /// Nodes lose power and unsynced data, and are later restarted.
    PowerCut {
        target: On,
        #[serde(default)]
        loss: PowerLoss,
    },
    /// Remote machines restart at once, without syncing their disks. The duration counts from their
    /// return, and their nodes stay down for it.
    Reboot { target: On },
    /// Messages from and to nodes are lost, duplicated, reordered, delayed or corrupted.
    Network { target: On, fault: LinkFault },
    /// Clocks drift, jump or freeze.
    Clock { target: On, change: ClockChange },
    /// Disks fail, fill up, slow down or corrupt data.
    Disk { target: On, fault: DiskFault },
    /// A kill, power cut, error or delay at one I/O operation of the daemon, such as
    /// `rename snap/#.snap`, or a corruption of the file that the operation names. If `point` is
    /// absent, the harness chooses one.
    IoPoint {
        target: On,
        action: PointAction,
        /// The operation, e.g. `sync data/log`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        point: Option<String>,
        /// If set, the node is first killed, and restarted after this many milliseconds (at most
        /// 2,000). The fault can then hit the I/O that the node performs while it starts up and
        /// catches up.
        #[serde(default, rename = "restart-after-ms", skip_serializing_if = "Option::is_none")]
        restart_after_ms: Option<u64>,
    },
    /// In the simulator, the first of the nodes to send a certain kind of message to another role
    /// is killed or stalled, or loses that connection. If `point` is absent, the harness chooses
    /// one.
    Message {
        target: On,
        action: MessageAction,
        /// The moment, e.g. `after app to db: COMMIT`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schemars(with = "Option<String>")]
        point: Option<MessagePoint>,
    },
    /// Nodes run a command, which is undone when the fault ends if it defines an `undo` command.
    Application { target: On, command: NodeCommandName },
    /// The cluster's membership or leader changes.
    Membership { target: On, change: MembershipChange },
    /// Processes run short of a resource.
    Resource { target: On, fault: ResourceFault },
    /// Nodes restart under the same identity: gracefully, in another version, or with empty or
    /// stale data.
    Restart { target: On, data: RestartData },
    /// One of your own faults. In a schedule, `kind` may also be its name.
    Own {
        /// Its name in `own-faults`.
        name: String,
        /// The nodes that it is offered. It may choose others.
        target: On,
        /// The seed of its random choices. By default, that follows from the run's.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seed: Option<u32>,
    },
}

/// What a fault changes. Faults of different lanes do not depend on each other, so they can be
/// applied and undone at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// The nodes' processes and files.
    Processes,
    /// The network between the nodes.
    Links,
    /// The nodes' clocks.
    Clocks,
}

impl Lane {
    /// The number of lanes.
    pub const COUNT: usize = 3;

    /// Returns what the family's faults change.
    pub fn of(family: Family) -> Lane {
        match family {
            Family::Partition | Family::Network => Lane::Links,
            Family::Clock => Lane::Clocks,
            Family::Pause
            | Family::Kill
            | Family::PowerCut
            | Family::Disk
            | Family::Message
            | Family::Application
            | Family::Membership
            | Family::Resource
            | Family::Reboot
            | Family::Restart
            | Family::Own => Lane::Processes,
        }
    }
}

impl<On: Stage> Fault<On> {
    /// Returns the fault's family.
    pub fn family(&self) -> Family {
        match self {
            Fault::Partition(_) => Family::Partition,
            Fault::Pause { .. } => Family::Pause,
            Fault::Kill { .. } => Family::Kill,
            Fault::PowerCut { .. } => Family::PowerCut,
            Fault::Network { .. } => Family::Network,
            Fault::Clock { .. } => Family::Clock,
            Fault::Disk { .. } | Fault::IoPoint { .. } => Family::Disk,
            Fault::Message { .. } => Family::Message,
            Fault::Application { .. } => Family::Application,
            Fault::Membership { .. } => Family::Membership,
            Fault::Resource { .. } => Family::Resource,
            Fault::Restart { .. } => Family::Restart,
            Fault::Reboot { .. } => Family::Reboot,
            Fault::Own { .. } => Family::Own,
        }
    }

    /// Returns the name under which it is counted: its family's, or that of the user's own fault.
    pub fn kind_name(&self) -> &str {
        if let Fault::Own { name, .. } = self { name } else { self.family().name() }
    }

    /// Returns whether the fault keeps its nodes down while it is active.
    pub fn holds_down(&self) -> bool {
        matches!(
            self,
            Fault::Kill { .. }
                | Fault::Reboot { .. }
                | Fault::PowerCut { .. }
                | Fault::IoPoint { action: PointAction::Kill | PointAction::PowerCut, .. }
                | Fault::Restart {
                    data: RestartData::Empty | RestartData::Intact | RestartData::OtherVersion,
                    ..
                }
        )
    }

    /// Returns whether the fault does nothing to a node that is down when it begins.
    pub fn needs_process(&self) -> bool {
        matches!(
            self,
            Fault::Pause { .. }
                | Fault::Kill { .. }
                | Fault::Application { .. }
                | Fault::Resource { .. }
        )
    }

    /// Returns the I/O point at which it fires, if it has one.
    pub fn point(&self) -> Option<String> {
        match self {
            Fault::IoPoint { point, .. } => point.clone(),
            Fault::Message { point, .. } => point.as_ref().map(MessagePoint::to_string),
            _ => None,
        }
    }

    /// Returns by how much the fault makes clocks jump, if it does; negative if it sets them back.
    pub fn clock_step_ms(&self) -> Option<i64> {
        if let Fault::Clock { change, .. } = self { change.jump_ms() } else { None }
    }

    /// Returns whether it sets a failpoint.
    pub fn is_failpoint(&self) -> bool {
        matches!(self, Fault::Application { command, .. } if command.is_failpoint())
    }

    /// Maps the fault's target.
    ///
    /// # Errors
    /// A partition has no target field to map, so its cut is returned as the error.
    pub fn map_target<To: Stage>(
        self,
        map_target: impl FnOnce(On) -> To,
    ) -> Result<Fault<To>, On::Cut> {
        Ok(match self {
            Fault::Partition(cut) => return Err(cut),
            Fault::Pause { target } => Fault::Pause { target: map_target(target) },
            Fault::Kill { target } => Fault::Kill { target: map_target(target) },
            Fault::Reboot { target } => Fault::Reboot { target: map_target(target) },
            Fault::PowerCut { target, loss } => {
                Fault::PowerCut { target: map_target(target), loss }
            }
            Fault::Network { target, fault } => {
                Fault::Network { target: map_target(target), fault }
            }
            Fault::Clock { target, change } => Fault::Clock { target: map_target(target), change },
            Fault::Disk { target, fault } => Fault::Disk { target: map_target(target), fault },
            Fault::IoPoint { target, action, point, restart_after_ms } => {
                Fault::IoPoint { target: map_target(target), action, point, restart_after_ms }
            }
            Fault::Message { target, action, point } => {
                Fault::Message { target: map_target(target), action, point }
            }
            Fault::Application { target, command } => {
                Fault::Application { target: map_target(target), command }
            }
            Fault::Membership { target, change } => {
                Fault::Membership { target: map_target(target), change }
            }
            Fault::Resource { target, fault } => {
                Fault::Resource { target: map_target(target), fault }
            }
            Fault::Restart { target, data } => Fault::Restart { target: map_target(target), data },
            Fault::Own { name, target, seed } => {
                Fault::Own { name, target: map_target(target), seed }
            }
        })
    }

    /// Returns the target; `None` for a partition.
    fn target_field(&self) -> Option<&On> {
        match self {
            Fault::Partition(_) => None,
            Fault::Pause { target }
            | Fault::Kill { target }
            | Fault::Reboot { target }
            | Fault::PowerCut { target, .. }
            | Fault::Network { target, .. }
            | Fault::Clock { target, .. }
            | Fault::Disk { target, .. }
            | Fault::IoPoint { target, .. }
            | Fault::Message { target, .. }
            | Fault::Application { target, .. }
            | Fault::Membership { target, .. }
            | Fault::Resource { target, .. }
            | Fault::Restart { target, .. }
            | Fault::Own { target, .. } => Some(target),
        }
    }
}

impl Fault {
    /// Returns whether `word` is the `kind` of a variant in files.
    pub fn is_tag(word: &str) -> bool {
        word == "io-point" || Family::ALL.iter().chain([&Family::Own]).any(|it| it.name() == word)
    }

    /// Creates a partition of this shape.
    pub fn partition(shape: PartitionShape) -> Fault {
        Fault::Partition(PlannedCut { shape, description: None })
    }

    /// Returns the target; `None` for a partition whose shape has no target.
    pub fn target(&self) -> Option<&Target> {
        match self {
            Fault::Partition(cut) => cut.shape.target(),
            fault => fault.target_field(),
        }
    }

    /// Replaces the target, if the fault has one.
    pub fn with_target(self, target: Target) -> Fault {
        self.map_target(|_| target.clone())
            .unwrap_or_else(|cut| Fault::partition(cut.shape.with_target(target)))
    }

    /// Returns a message if a field is out of range, so that the fault can be rejected before the
    /// run.
    pub fn out_of_range(&self) -> Option<String> {
        let own = match self {
            Fault::Partition(cut) => cut.shape.out_of_range(),
            Fault::Network { fault, .. } => fault.out_of_range(),
            Fault::Clock { change, .. } => change.out_of_range(),
            Fault::Disk { fault, .. } => fault.out_of_range(),
            Fault::Resource { fault, .. } => fault.out_of_range(),
            Fault::Pause { .. }
            | Fault::Kill { .. }
            | Fault::PowerCut { .. }
            | Fault::Reboot { .. }
            | Fault::IoPoint { .. }
            | Fault::Message { .. }
            | Fault::Application { .. }
            | Fault::Membership { .. }
            | Fault::Restart { .. }
            | Fault::Own { .. } => None,
        };
        let is_empty = self.target().is_some_and(Target::selects_no_node);
        own.or_else(|| is_empty.then(|| "target: it selects no node".to_owned()))
    }
}

impl Fault<Nodes> {
    /// Returns the sorted, distinct nodes on which the fault is applied. A partition is applied on
    /// the receiver of each cut link.
    pub fn nodes(&self) -> Vec<&str> {
        let mut nodes: Vec<&str> = match self {
            Fault::Partition(cut) => cut.links.iter().map(|link| link.to.as_str()).collect(),
            fault => fault.target_field().into_iter().flatten().map(String::as_str).collect(),
        };
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Returns the nodes whose data the fault corrupts or replaces, sorted.
    pub fn corrupted_nodes(&self) -> Vec<&str> {
        match self {
            Fault::Disk { fault, .. } if fault.is_corruption() => self.nodes(),
            Fault::IoPoint { action: PointAction::Corrupt, .. } => self.nodes(),
            Fault::Restart { data: RestartData::Empty | RestartData::Stale, .. } => self.nodes(),
            _ => Vec::new(),
        }
    }
}

/// A one-line description: `partition n1 | n2 n3`, `pause n2`, `kill n1 n3`, `clock n2 (frozen)`.
impl fmt::Display for Fault<Nodes> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Fault::Partition(cut) = self {
            return write!(formatter, "{} {}", self.family(), cut.description);
        }
        let nodes = self.nodes();
        if let (Fault::Own { name, .. }, []) = (self, &nodes[..]) {
            return formatter.write_str(name);
        }
        let nodes = if nodes.is_empty() { "nobody".to_owned() } else { nodes.join(" ") };
        write!(formatter, "{} {nodes}", self.kind_name())?;
        let how: &dyn fmt::Display = match self {
            Fault::Network { fault, .. } => fault,
            Fault::Clock { change, .. } => change,
            Fault::Disk { fault, .. } => fault,
            Fault::IoPoint { action, point, restart_after_ms, .. } => {
                let phase = if restart_after_ms.is_some() { ", with a restart" } else { "" };
                return write!(
                    formatter,
                    " ({action} at {}{phase})",
                    point.as_deref().unwrap_or("no known point")
                );
            }
            Fault::Message { action, point: Some(point), .. } => {
                return write!(formatter, " ({action} {point})");
            }
            Fault::Application { command, .. } => command,
            Fault::Membership { change, .. } => change,
            // Omit the default.
            Fault::PowerCut { loss, .. } if *loss != PowerLoss::default() => loss,
            Fault::Resource { fault, .. } => fault,
            Fault::Restart { data, .. } => data,
            Fault::Partition(_)
            | Fault::Pause { .. }
            | Fault::Kill { .. }
            | Fault::PowerCut { .. }
            | Fault::Reboot { .. }
            | Fault::Own { .. }
            | Fault::Message { point: None, .. } => return Ok(()),
        };
        write!(formatter, " ({how})")
    }
}

/// Returns a planned fault that always resolves to this one. Used for replays and shrunk schedules.
impl From<Fault<Nodes>> for Fault {
    fn from(applied: Fault<Nodes>) -> Fault {
        applied.map_target(Target::Named).unwrap_or_else(|cut| {
            let shape =
                if cut.payload_only { PartitionShape::DataLinks } else { PartitionShape::Links };
            Fault::partition(shape(cut.links))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Link;

    #[test]
    fn an_impossible_fault_is_refused_with_its_field() {
        let clock = |change| Fault::Clock { target: Target::One, change };
        let network = |fault| Fault::Network { target: Target::One, fault };
        let resource = |fault| Fault::Resource { target: Target::One, fault };
        let link = Link { from: "n1".to_owned(), to: "n1".to_owned() };
        for (fault, expected) in [
            (
                clock(ClockChange::DriftPercent(9_901)),
                "drift-percent: 9901 is not between -100 and 9900",
            ),
            (clock(ClockChange::DriftPercent(-101)), "drift-percent: -101"),
            (clock(ClockChange::DriftPercent(0)), "drift-percent: 0 is not a drift"),
            (clock(ClockChange::JumpMs(0)), "jump-ms: 0 is not between"),
            (clock(ClockChange::JumpMs(u64::MAX)), "jump-ms: "),
            (network(LinkFault::default()), "fault: it is empty"),
            (
                network(LinkFault { loss_permille: 1_001, ..LinkFault::default() }),
                "loss-permille: 1001",
            ),
            (network(LinkFault { delay_ms: 600_001, ..LinkFault::default() }), "delay-ms: 600001"),
            (network(LinkFault { growth_ms: 5, ..LinkFault::default() }), "fault: it is empty"),
            (resource(ResourceFault::CpuPercent(0)), "cpu-percent: 0 is not between 1 and 100"),
            (resource(ResourceFault::CpuPercent(101)), "cpu-percent: 101"),
            (resource(ResourceFault::MemoryMarginKib(63)), "memory-margin-kib: 63"),
            (
                Fault::partition(PartitionShape::Links(vec![link])),
                "links: n1 is not cut off from itself",
            ),
            (Fault::Kill { target: Target::Named(Vec::new()) }, "target: it selects no node"),
        ] {
            let problem = fault.out_of_range().unwrap_or_default();
            assert!(problem.contains(expected), "{fault:?}: {problem}");
        }
        for fault in [
            clock(ClockChange::DriftPercent(-100)),
            clock(ClockChange::JumpMs(5_000)),
            clock(ClockChange::Freeze),
            network(LinkFault { loss_permille: 1_000, ..LinkFault::default() }),
            resource(ResourceFault::CpuPercent(1)),
            Fault::Pause { target: Target::Leader },
        ] {
            assert_eq!(fault.out_of_range(), None);
        }
    }
}
