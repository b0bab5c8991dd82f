//! [`RunState`]: what injectors may know about their run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use labrys_faults::types::{ActiveFault, Link};
use labrys_host::{DaemonSpec, Host};
use serde::{Deserialize, Serialize};

use super::journal::{Journal, JournalState, RunTag};
use crate::poll::Timeouts;
use crate::tap::Tap;

/// The hosts and the active faults of a run. The engine changes it between steps; injectors read
/// it.
#[derive(Clone)]
pub(crate) struct RunState {
    pub run_tag: RunTag,
    pub hosts: BTreeMap<String, Arc<dyn Host>>,
    pub daemons: BTreeMap<String, DaemonSpec>,
    pub timeouts: Timeouts,
    pub programs: Programs,
    /// In an agent, the only node to act on. `None` if the engine acts on all nodes.
    pub only: Option<String>,
    pub journal: Arc<Mutex<Journal>>,
    pub active: BTreeMap<u64, ActiveFault>,
    /// Faults that an earlier process applied.
    pub inherited: BTreeSet<u64>,
    /// Whether the current undo is ahead of schedule.
    pub is_early: bool,
    /// Whether the nodes have been shut down permanently. No daemon is started afterwards.
    pub is_shut_down: bool,
    /// Start of the current step on CLOCK_MONOTONIC, the same for all nodes.
    pub step_began_us: u64,
    /// What watches each cut link of a shared network, by the id of its fault.
    pub taps: Arc<Mutex<BTreeMap<(u64, Link), Tap>>>,
}

/// Command lines of helper processes. The path of a command file is appended to each. A fault is
/// refused if the command line of the helper that it needs is empty. Packet and CPU faults can
/// still be undone without their command lines.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Programs {
    /// Delays packets: [`hold_packets`](crate::hold_packets).
    pub packets: Vec<String>,
    /// Throttles CPU time: [`limit_cpu`](crate::limit_cpu).
    pub cpu: Vec<String>,
    /// Changes the machine's clock: [`execute`](crate::machine_clock::execute). This helper takes
    /// its command as arguments instead of in a file. If the command line is empty, clock faults
    /// affect only the daemons' clocks.
    pub clock: Vec<String>,
}

pub(super) const NO_SUCH_NODE: &str = "unknown node";

impl RunState {
    /// Takes over the outstanding faults of a journal.
    pub fn new(
        run_tag: RunTag,
        hosts: Vec<Arc<dyn Host>>,
        timeouts: Timeouts,
        (journal, state): (Journal, JournalState),
    ) -> RunState {
        RunState {
            run_tag,
            hosts: hosts.into_iter().map(|host| (host.name().to_owned(), host)).collect(),
            daemons: state.daemons,
            timeouts,
            programs: Programs::default(),
            only: None,
            journal: Arc::new(Mutex::new(journal)),
            inherited: state.outstanding.keys().copied().collect(),
            active: state.outstanding,
            is_early: false,
            taps: Arc::default(),
            is_shut_down: false,
            step_began_us: 0,
        }
    }

    pub fn host(&self, name: &str) -> Result<&dyn Host, &'static str> {
        Ok(self.hosts.get(name).ok_or(NO_SUCH_NODE)?.as_ref())
    }

    /// Returns the active faults other than `fault_id`.
    pub fn active_except(&self, fault_id: u64) -> impl Iterator<Item = &ActiveFault> {
        self.active.iter().filter(move |(id, _)| **id != fault_id).map(|(_, fault)| fault)
    }

    /// Returns whether a fault is being undone ahead of schedule: in a rollback, at the end of the
    /// run, or by a nemesis that took it over from a dead one.
    pub fn is_undone_early(&self, fault_id: u64) -> bool {
        self.is_early || self.inherited.contains(&fault_id)
    }
}

/// Locks a mutex, ignoring poisoning.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
