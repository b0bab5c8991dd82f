//! The table `[simulation]` of a campaign file.

use serde::{Deserialize, Serialize};

/// What only the simulator knows of a run. The command line has no flags for it.
///
/// Each duration is a range, from which the seed draws a new value every time. One value in a hundred is up to ten times the upper bound. If
/// both bounds are equal, that is the duration. Faults can add to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct SimulationOptions {
    /// Whether the seed chooses sizes and intervals of the store, so that its rare code paths run.
    pub randomize_store: bool,
    /// Whether the store keeps only the last entries of its log, so that a node that was away for a moment needs a snapshot.
    pub short_log: bool,
    /// Whether a random majority alone must make progress at the end.
    pub core: bool,
    /// The property or checker that the run violates, if it is known; `labrys shrink` writes it.
    pub violates: Option<String>,
    /// Duration of a message between two machines, in microseconds.
    pub message_us: (u64, u64),
    /// Duration of a write to the log with its sync, in microseconds.
    pub log_write_us: (u64, u64),
    /// Duration of a step of work with snapshot files, in microseconds.
    pub snapshot_us: (u64, u64),
    /// Time from an arrival at a node until the node handles it, together with later arrivals, in microseconds.
    pub wake_up_us: (u64, u64),
    /// Time from the start of a process until it serves, in milliseconds.
    pub start_ms: (u64, u64),
}

impl Default for SimulationOptions {
    fn default() -> SimulationOptions {
        SimulationOptions {
            randomize_store: true,
            short_log: false,
            core: true,
            violates: None,
            message_us: (100, 1_000),
            log_write_us: (300, 3_000),
            snapshot_us: (1_000, 20_000),
            wake_up_us: (5, 60),
            start_ms: (20, 200),
        }
    }
}

impl SimulationOptions {
    /// Whether a file need not mention them.
    pub(super) fn is_default(&self) -> bool {
        *self == SimulationOptions::default()
    }
}
