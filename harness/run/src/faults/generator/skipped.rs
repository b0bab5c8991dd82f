//! [`SkippedFaults`]: the faults of a schedule that were not injected.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use labrys_checker::observer::Observation;
use labrys_faults::types::{Scheduled, Trigger};
use labrys_testbed::process::lock;

/// The faults that were not injected: their trigger has not fired, or they were skipped.
#[derive(Clone, Debug, Default)]
pub struct SkippedFaults(Arc<Mutex<BTreeMap<u64, Scheduled>>>);

impl SkippedFaults {
    /// Returns the faults in ID order.
    pub fn faults(&self) -> Vec<Scheduled> {
        lock(&self.0).values().cloned().collect()
    }

    /// Returns the observation that a fault was not injected.
    pub fn describe(fault: &Scheduled) -> Observation {
        let waited_for = fault.trigger.as_ref().map_or(
            "the workload to work, or earlier faults to end".to_owned(),
            Trigger::to_string,
        );
        Observation::FaultNotInjected {
            fault: fault.id,
            kind: fault.fault.kind_name().to_owned(),
            waited_for,
        }
    }

    pub(super) fn insert(&self, fault: Scheduled) {
        lock(&self.0).insert(fault.id, fault);
    }

    pub(super) fn remove(&self, id: u64) {
        lock(&self.0).remove(&id);
    }
}
