//! The second layer: decides from a seed which faults happen and when. Targets stay symbolic, and
//! everything here is pure.

mod catalog;
mod config;
mod episodes;
mod generate;
mod kinds;
mod outage;
mod own;
mod planner;
mod replay;
mod rotation;
mod sequences;
mod timeline;
mod timing;

pub use config::PlanConfig;
pub use kinds::{EPISODE, FaultKind};
pub use own::OwnKind;
pub use planner::{LeftOut, Plan, plan};
pub use replay::{FaultList, TimedFault};
pub use sequences::Window;
pub use timing::MINIMUM_INTERVAL_MS;
