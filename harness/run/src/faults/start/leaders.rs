//! Decides at which steps of the faults the nodes are asked who leads.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use labrys_faults::types::Scheduled;
use labrys_history::faults::{Action, Family, FaultEvent, Phase};
use labrys_history::{Draft, Event, RecordError};
use labrys_testbed::process::lock;

use crate::faults::triggers::watches_leaders;
use crate::interpreter::EventSink;
use crate::under_test::Cluster;

/// Planned faults that begin within this time share their answers. A protocol's status is as old.
const SHARED_FOR: Duration = Duration::from_millis(100);

/// What the faults of a run need to know about the leaders when they begin.
#[derive(Default)]
pub(super) struct LeaderNeeds {
    /// Whether a list of the run's faults must replay it exactly.
    replays: bool,
    /// The start times of the sequences that have begun.
    sequences: Mutex<BTreeSet<u64>>,
}

impl LeaderNeeds {
    pub fn new(replays: bool) -> LeaderNeeds {
        LeaderNeeds { replays, sequences: Mutex::default() }
    }

    /// Returns how old the answers may be for a fault that begins now, or `None` if any will do.
    pub fn max_age(&self, fault: &Scheduled, is_in_plan: bool) -> Option<Duration> {
        // A user's program may have moved the leader just now.
        if !is_in_plan {
            return fault.is_relative_to_leader().then_some(Duration::ZERO);
        }
        // The list has only the nodes that were hit, so the target must make no difference.
        if self.replays && fault.trigger.is_none() {
            return Some(SHARED_FOR);
        }
        // All steps of a sequence have the leader of its first, and must keep their spacing.
        if let Some(at_ms) = fault.sequence_at_ms {
            return lock(&self.sequences).insert(at_ms).then_some(SHARED_FOR);
        }
        (fault.is_relative_to_leader() && !watches_leaders(fault)).then_some(SHARED_FOR)
    }
}

/// A history that finds out for the report who has taken over from the nodes that a fault has taken
/// away, just before they return.
pub(super) struct SamplingLeaders {
    pub history: Arc<dyn EventSink>,
    pub cluster: Arc<Cluster>,
}

impl EventSink for SamplingLeaders {
    fn record(&self, draft: Draft) -> Result<Event, RecordError> {
        let step = FaultEvent::read((&draft.clone().at(0, 0)).into());
        if matches!(step.family, Family::Partition | Family::Pause | Family::Kill)
            && (step.action, step.phase) == (Some(Action::Undo), Some(Phase::Invoke))
        {
            self.cluster.sample_leaders();
        }
        self.history.record(draft)
    }
}
