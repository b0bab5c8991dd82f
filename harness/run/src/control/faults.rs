//! The calls that begin and end faults.

use std::sync::atomic::Ordering;

use labrys_faults::types::{Family, Fault, Nodes, RestartData, Target};
use labrys_host::NodeCommandName;
use labrys_testbed::process::lock;

use super::Session;
use super::protocol::{Begun, CallError, NodeState};

impl Session<'_> {
    /// Begins a fault that the program has asked for, and that the run must therefore test.
    pub(super) fn begin(self, fault: &Fault) -> Result<Begun, CallError> {
        let begun = self.begin_optional(fault)?;
        self.driver.require(begun.id);
        Ok(begun)
    }

    /// Begins a fault that need not take effect.
    pub(super) fn begin_optional(self, fault: &Fault) -> Result<Begun, CallError> {
        self.check(fault)?;
        let (id, resolved, _) = self.driver.begin(fault, self.scope.within)?;
        if matches!(fault, Fault::Restart { data: RestartData::OtherVersion, .. }) {
            self.scope.has_upgraded.store(true, Ordering::Relaxed);
        }
        let nodes: Vec<String> = resolved.nodes().into_iter().map(str::to_owned).collect();
        // A partition is applied on both of its sides.
        let named = fault.target().map(Target::names).unwrap_or_default();
        let is_hit = |node: &&String| {
            fault.family() != Family::Partition || named.is_empty() || named.contains(&&***node)
        };
        lock(&self.scope.hit).extend(nodes.iter().filter(is_hit).cloned());
        Ok(Begun { id, nodes, what: resolved.to_string() })
    }

    /// Refuses a fault that is malformed, or for which this run has no means.
    fn check(self, fault: &Fault) -> Result<(), CallError> {
        let config = &self.control.config;
        config.check_program_fault(fault).map_err(CallError::refused)?;
        if self.scope.within.is_some() && fault.family() == Family::Own {
            return Err(CallError::refused("a fault cannot begin another fault of your own"));
        }
        let has_images = !self.control.cluster.system.description.images().is_empty();
        if has_images && matches!(fault, Fault::Restart { data: RestartData::Stale, .. }) {
            return Err(CallError::refused("stale data is not safe for an image. Wipe the node"));
        }
        let Some(kind) = self.unprepared_kind(fault) else { return Ok(()) };
        let whose = if self.scope.within.is_some() { "the fault's" } else { "the test's" };
        Err(CallError::refused(format!(
            "`{kind}` faults must be prepared before the nodes start. Add \"{kind}\" to {whose} \
             `needs`"
        )))
    }

    /// Returns the entry of `needs` that `fault` lacks.
    fn unprepared_kind(self, fault: &Fault) -> Option<&'static str> {
        let settings = self.control.cluster.settings();
        let config = &self.control.config;
        let has_clocks = settings.clock.is_some()
            || config.capabilities().has_virtual_time
            || config.hosts.real_clock;
        let (kind, is_prepared) = match fault {
            Fault::PowerCut { .. } => ("power-cut", settings.disk_faults),
            Fault::Disk { .. } | Fault::IoPoint { .. } => ("disk", settings.disk_faults),
            Fault::Clock { .. } => ("clock", has_clocks),
            Fault::Reboot { .. } => ("reboot", settings.reboots),
            Fault::Restart { data: RestartData::OtherVersion, .. } => {
                ("upgrade", settings.other_version.is_some())
            }
            Fault::Application {
                command: NodeCommandName::AnyFailpoint | NodeCommandName::Failpoint(_),
                ..
            } => ("application-failpoint", settings.failpoints),
            // No other fault changes how the nodes are started.
            _ => return None,
        };
        (!is_prepared).then_some(kind)
    }

    /// Returns the active faults of this scope, newest first.
    pub(super) fn own_faults(self) -> Vec<(u64, Fault<Nodes>)> {
        self.driver.parts_of(self.scope.within)
    }

    pub(super) fn own_fault_ids(self) -> Vec<u64> {
        self.own_faults().into_iter().map(|(id, _)| id).collect()
    }

    /// Ends those of `ids` that are active, and waits for the nodes that this starts.
    pub(super) fn end_and_wait(self, ids: &[u64]) -> Result<(), CallError> {
        let mut started = Vec::new();
        for (id, fault) in self.own_faults().into_iter().filter(|(id, _)| ids.contains(id)) {
            self.driver.end(id)?;
            if fault.holds_down() {
                started.extend(fault.nodes().into_iter().map(str::to_owned));
            }
        }
        let held_down = self.driver.held_down();
        started.retain(|node| !held_down.contains(node));
        let mut started = self.control.nodes(&started)?;
        started.retain(|node| self.control.cluster.is_present(*node));
        self.await_start(&started)
    }

    /// Heals what the scope has left: its faults, and the nodes that have exited as it asked.
    pub(super) fn close(self) -> anyhow::Result<()> {
        let unproven = std::mem::take(&mut *lock(&self.scope.unproven_starts));
        for (node, (earlier, _)) in unproven {
            let is_down = self.state_of(node).is_ok_and(|state| state == NodeState::Down);
            let spec = if is_down { earlier } else { self.control.cluster.daemon_spec(node) };
            self.set_spec(node, spec)?;
        }
        if !lock(&self.scope.excuses).is_empty() {
            // The excused nodes may need those that start now. The loop below reports an error.
            let _ = self.end_and_wait(&self.own_fault_ids());
        }
        for id in self.own_fault_ids() {
            self.driver.end(id)?;
        }
        let held_down = self.driver.held_down();
        for excuse in std::mem::take(&mut *lock(&self.scope.excuses)) {
            let cluster = &self.control.cluster;
            let has_exited = cluster.end_excuse(excuse)?;
            // The end of the fault that holds a node down starts it.
            if has_exited && !held_down.contains(&cluster.node_names()[excuse.node]) {
                cluster.start_if_down(excuse.node)?;
            }
        }
        Ok(())
    }
}
