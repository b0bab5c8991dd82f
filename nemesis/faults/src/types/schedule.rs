//! [`Schedule`]: faults with their times.

use serde::{Deserialize, Serialize};

use super::fault::Fault;
use super::trigger::Trigger;

/// A planned fault.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Scheduled {
    /// Unique in its schedule.
    pub id: u64,
    /// Start time, in milliseconds since the start of the run.
    pub at_ms: u64,
    /// Duration, in milliseconds.
    pub duration_ms: u64,
    /// The fault.
    pub fault: Fault,
    /// The trigger that the fault waits for after `at_ms`, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Trigger>,
    /// If the fault is a step of a sequence, the start time of that sequence. The target `leader`
    /// means the same node in all steps; see `labrys_nemesis::resolve`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence_at_ms: Option<u64>,
}

impl Scheduled {
    /// Creates a single fault with id 0 and no trigger.
    pub fn at(at_ms: u64, duration_ms: u64, fault: Fault) -> Scheduled {
        Scheduled { id: 0, at_ms, duration_ms, fault, trigger: None, sequence_at_ms: None }
    }
}

/// The faults of a run, in order of `at_ms`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The faults.
    pub faults: Vec<Scheduled>,
}
