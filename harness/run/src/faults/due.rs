//! [`DueTimes`]: when each fault was due to be applied and undone. A fault list with these times
//! replays the run.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use labrys_history::Value;
use labrys_testbed::process::lock;

use super::generator::{Action, step_of};

/// The generator notes these times, and the driver writes them to `schedule.jsonl`.
#[derive(Clone, Debug, Default)]
pub(crate) struct DueTimes(Arc<Mutex<BTreeMap<(u64, Action), u64>>>);

impl DueTimes {
    /// Notes when the nemesis operation with this `value` was due, unless it is a retry.
    pub fn note(&self, value: &Value, at_ms: u64) {
        if let Some(step) = step_of(value) {
            lock(&self.0).entry(step).or_insert(at_ms);
        }
    }

    /// Returns when a fault was due to be applied and undone, in milliseconds, if it has had both
    /// steps.
    pub fn of(&self, id: u64) -> Option<(u64, u64)> {
        let times = lock(&self.0);
        Some((*times.get(&(id, Action::Apply))?, *times.get(&(id, Action::Undo))?))
    }
}
