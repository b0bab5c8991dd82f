//! The second layer: decides from a seed which faults happen and when. Targets stay symbolic, and
//! everything here is pure.

mod catalog;
mod config;
mod generate;
mod kinds;
mod outage;
mod own;
mod planner;
mod points;
mod replay;
mod rotation;
mod sequences;
mod timeline;
mod timing;
mod trials;

pub use config::PlanConfig;
pub use kinds::{FaultKind, TRIAL};
pub use own::OwnKind;
pub use planner::{LeftOut, Plan, plan};
pub use points::{ReachedPoint, SPANNING, sort_points, start_in_list};
pub use replay::{FaultList, TimedFault};
pub use sequences::{SequenceStep, Window};
pub use timing::MINIMUM_INTERVAL_MS;
pub use trials::{Exposure, HANDOVERS, Handovers, Trial, Trials};
