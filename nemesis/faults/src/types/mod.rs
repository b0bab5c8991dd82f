//! The first layer: faults, targets, schedules and evidence as data. Nothing here decides or does
//! anything.

mod clock;
mod disk;
mod evidence;
mod fault;
mod group;
mod membership;
mod message;
mod name;
mod network;
mod partition;
mod protocol;
mod range;
mod record;
mod resource;
mod restart;
mod schedule;
mod target;
mod trigger;

pub use clock::{ClockChange, HOUR_MS, MAX_DRIFT_PERCENT, why_unsupported_by_machine_clock};
pub use disk::{DiskFault, DiskKind, Lost, PointAction, PowerLoss};
pub use evidence::{
    Effect, Evidence, InjectionPhase, Limit, LimitMechanism, NodeFailure, Observation,
};
pub use fault::{Fault, Lane, Nodes};
pub use group::{Group, largest_minority, sequence_groups};
pub use labrys_history::faults::Family;
pub use membership::MembershipChange;
pub use message::{MessageAction, MessagePoint, SweepAction, SweepPoint};
pub use network::LinkFault;
pub use partition::{Cut, Link, PartitionShape, PlannedCut};
pub use protocol::{ActiveFault, Failure, FaultReport, Outcome, Request};
pub use record::{InjectedFault, ScheduleWriter, read_schedule};
pub use resource::ResourceFault;
pub use restart::RestartData;
pub use schedule::{Schedule, Scheduled};
pub use target::{Operator, Quantity, Target, is_reserved};
pub use trigger::{Condition, Trigger, TriggerEvent};
