//! The simulated nemesis. Applies and undoes scheduled faults, and records the same history events
//! as the real nemesis, and the same evidence that each fault took effect.
//!
//! A fault that kills or pauses a process is injected either immediately or, with equal
//! probability, in the middle of the process's next step (the handling of one batch of inputs).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use labrys_faults::types::{
    ClockChange, Cut, DiskFault, Effect, Evidence, Fault, FaultReport, InjectedFault, Link,
    MembershipChange, Nodes, Observation, PowerLoss, Schedule, Scheduled,
};
use labrys_history::{Draft, EventKind, Process as Actor, Value};
use labrys_host::{CLIENTS, ProcessIdentity};
use labrys_nemesis::{Resolver, View};
use labrys_run::faults::{Action, Signals, describe, operation, step_of};
use labrys_run::under_test::ClusterSignals;
use labrys_seed::Seed;
use labrys_store::disk::{Corrupted, FailureKind};
use labrys_workloads::Op;
use labrys_workloads::generator::Thread;
use rand::RngExt as _;

use crate::network::MessageCounts;
use crate::world::{Event, ProcessFault, World};

#[derive(Debug)]
pub(crate) struct Nemesis {
    planned: BTreeMap<u64, Scheduled>,
    /// Cluster state for fault triggers. `None` if no fault has a trigger.
    signals: Option<Arc<Mutex<ClusterSignals>>>,
    resolver: Resolver,
    active: BTreeMap<u64, InjectedFault>,
    /// Faults that have been undone, in the order in which they were undone.
    finished: Vec<InjectedFault>,
    /// Disk corruptions, by fault and node.
    corrupted: BTreeMap<(u64, usize), Corrupted>,
    in_flight: Option<(u64, Action, Op)>,
}

/// Maximum delay until a process fault is injected.
const MAX_INJECTION_DELAY_NS: u64 = 5_000_000;
/// Delay until a nemesis operation completes. Longer than the injection delay, so the fault is in
/// place by then.
const COMPLETION_DELAY_NS: u64 = 6_000_000;

/// Granularity of file corruption.
const CHUNK_BYTES: usize = 64;

impl Nemesis {
    pub fn new(schedule: &Schedule, seed: Seed) -> Nemesis {
        Nemesis {
            planned: schedule.faults.iter().map(|fault| (fault.id, fault.clone())).collect(),
            signals: schedule.faults.iter().any(|fault| fault.trigger.is_some()).then(Arc::default),
            resolver: Resolver::new(seed),
            active: BTreeMap::new(),
            finished: Vec::new(),
            corrupted: BTreeMap::new(),
            in_flight: None,
        }
    }

    /// Returns all injected faults: first those that were undone, in the order of undoing, then
    /// those still active.
    pub fn into_injected(self) -> Vec<InjectedFault> {
        self.finished.into_iter().chain(self.active.into_values()).collect()
    }

    /// Returns a handle to the latest cluster state that fault triggers wait on.
    pub fn signals(&self) -> Signals {
        let shared = self.signals.clone();
        let now = |shared: &Mutex<ClusterSignals>| {
            shared.lock().unwrap_or_else(PoisonError::into_inner).clone()
        };
        Arc::new(move || shared.as_deref().map(now).unwrap_or_default())
    }

    fn note(&mut self, id: u64, node: &str, effect: Effect) {
        if let Some(fault) = self.active.get_mut(&id) {
            fault.evidence.extend([Observation { node: node.to_owned(), effect }]);
        }
    }

    /// Adds evidence to every active fault that matches `applies_to`.
    pub fn note_all(
        &mut self,
        node: &str,
        effect: &Effect,
        applies_to: impl Fn(&Fault<Nodes>) -> bool,
    ) {
        for fault in self.active.values_mut().filter(|fault| applies_to(&fault.resolved)) {
            fault.evidence.extend([Observation { node: node.to_owned(), effect: effect.clone() }]);
        }
    }

    pub fn membership_changes(&self, node: &str) -> impl Iterator<Item = MembershipChange> {
        self.active.values().filter_map(move |fault| match &fault.resolved {
            Fault::Membership { target, change } if target.iter().any(|name| name == node) => {
                Some(*change)
            }
            _ => None,
        })
    }

    /// Forgets the corruptions of a node whose disk was replaced.
    pub fn disk_emptied(&mut self, node: usize) {
        self.corrupted.retain(|(_, other), _| *other != node);
    }

    pub fn breaks_disk_of(&self, name: &str) -> bool {
        self.active.values().any(|fault| match &fault.resolved {
            Fault::Disk { target: nodes, fault } => {
                nodes.iter().any(|node| node == name) && !matches!(fault, DiskFault::SlowSyncMs(_))
            }
            _ => false,
        })
    }

    /// Records that an injected disk fault has made a process exit.
    pub fn note_exit(&mut self, name: &str) {
        let applies_to = |fault: &Fault<Nodes>| match fault {
            Fault::Disk { target, .. } => target.iter().any(|node| node == name),
            _ => false,
        };
        self.note_all(name, &Effect::DiskAffected { operations: 1 }, applies_to);
    }
}

impl World {
    pub(crate) fn share_signals(&self) {
        let Some(shared) = &self.nemesis.signals else { return };
        let mut shared = shared.lock().unwrap_or_else(PoisonError::into_inner);
        let newest_term_led = shared.newest_term_led;
        *shared = ClusterSignals { newest_term_led, ..ClusterSignals::default() };
        if let Some((term, node)) = self.leading().first().copied() {
            shared.leader = Some((self.nodes[node].name.clone(), term.0));
            shared.newest_term_led = newest_term_led.max(term.0);
            let first_index = self.status_of(node).map(|leader| leader.first_index);
            shared.snapshot_in_flight =
                self.statuses().any(|(_, status)| Some(status.last_index.next()) < first_index);
        }
    }

    pub(crate) fn begin_fault(&mut self, op: &Op) {
        self.record_nemesis(op, op.value.clone());
        let Some((id, action)) = step_of(&op.value) else {
            unreachable!("the nemesis thread runs only planned steps: {}", op.value)
        };
        match action {
            Action::Apply => self.apply(id),
            Action::Undo => self.undo(id),
        }
        self.nemesis.in_flight = Some((id, action, op.clone()));
        self.schedule_in(COMPLETION_DELAY_NS, Event::NemesisDone);
    }

    /// Completes the nemesis's in-flight operation.
    pub(crate) fn nemesis_done(&mut self) {
        let Some((id, action, op)) = self.nemesis.in_flight.take() else { return };
        let event = self.record_done(id, action, &op);
        self.completed.push((Thread::Nemesis(0), event));
    }

    fn record_done(&mut self, id: u64, action: Action, op: &Op) -> labrys_history::Event {
        if action == Action::Apply {
            let now_ms = self.time_ns() / 1_000_000;
            if let Some(fault) = self.nemesis.active.get_mut(&id) {
                fault.applied_at_ms = Some(now_ms);
                fault.took_effect = fault.evidence.took_effect;
            }
        }
        let finished = || self.nemesis.finished.iter().rev().find(|fault| fault.id == id);
        let value = self.nemesis.active.get(&id).or_else(finished).map(|fault| {
            let report = FaultReport {
                fault_id: id,
                evidence: fault.evidence.clone(),
                failures: Vec::new(),
            };
            describe(id, action, &fault.resolved, Some(&report)).value()
        });
        self.record_nemesis(op, value.unwrap_or(Value::Nil))
    }

    fn record_nemesis(&mut self, op: &Op, value: Value) -> labrys_history::Event {
        self.record(Draft::new(Actor::nemesis(), EventKind::Info, op.f.clone(), value))
    }

    fn apply(&mut self, id: u64) {
        let Some(planned) = self.nemesis.planned.get(&id).cloned() else { return };
        let nodes = self.nodes.iter().map(|node| node.name.clone()).collect();
        let leaders =
            self.leading().into_iter().map(|(_, node)| self.nodes[node].name.clone()).collect();
        let view = View { nodes, leaders, ..View::default() };
        let resolved = self.nemesis.resolver.resolve(&planned, view);
        let injected = InjectedFault {
            due_ms: None,
            id,
            planned: Some(planned),
            resolved: resolved.clone(),
            applied_at_ms: None,
            undone_at_ms: None,
            took_effect: false,
            evidence: Evidence::default(),
            errors: Vec::new(),
        };
        self.nemesis.active.insert(id, injected);
        let targets: Vec<usize> =
            resolved.nodes().into_iter().filter_map(|name| self.position_of(name)).collect();
        for node in &targets {
            self.mark(*node, &resolved.family().to_string());
        }
        match &resolved {
            Fault::Partition(Cut { links, .. }) => {
                let links = links.iter().filter_map(|link| self.link_of(link)).collect();
                self.network.cut(id, links);
            }
            Fault::Network { fault, .. } => {
                self.network.degrade(id, targets.into_iter().collect(), *fault);
            }
            Fault::Pause { .. } => self.inject_soon(id, &targets, ProcessFault::Pause),
            Fault::Kill { .. } => self.inject_soon(id, &targets, ProcessFault::Kill),
            Fault::PowerCut { loss, .. } => {
                self.inject_soon(id, &targets, ProcessFault::PowerCut(*loss))
            }
            Fault::Clock { change, .. } => {
                targets.into_iter().for_each(|node| self.change_clock(id, node, *change))
            }
            Fault::Disk { fault, .. } => {
                targets.into_iter().for_each(|node| self.apply_disk_fault(id, node, *fault))
            }
            Fault::Membership { change, .. } => self.change_members(*change, &targets),
            Fault::IoPoint { .. }
            | Fault::Message { .. }
            | Fault::Application { .. }
            | Fault::Resource { .. }
            | Fault::Reboot { .. }
            | Fault::Own { .. }
            | Fault::Restart { .. } => {
                unreachable!("rejected by configuration validation")
            }
        }
    }

    fn position_of(&self, name: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.name == name)
    }

    /// Maps a link to the indices of its endpoints. All clients share one endpoint, whose index
    /// comes after that of the last node.
    fn link_of(&self, link: &Link) -> Option<(usize, usize)> {
        let end = |name: &str| {
            if name == CLIENTS { Some(self.nodes.len()) } else { self.position_of(name) }
        };
        Some((end(&link.from)?, end(&link.to)?))
    }

    fn name_of(&self, end: usize) -> String {
        self.nodes.get(end).map_or_else(|| CLIENTS.to_owned(), |node| node.name.clone())
    }

    /// Injects the fault on each node, either immediately or during the node's next step.
    fn inject_soon(&mut self, id: u64, nodes: &[usize], process_fault: ProcessFault) {
        for &node in nodes {
            if !self.nodes[node].is_running() || self.rng.random() {
                self.inject(id, node, process_fault);
                continue;
            }
            self.pending_faults.entry(node).or_default().push((id, process_fault));
            let after_ns = self.rng.random_range(0..=MAX_INJECTION_DELAY_NS);
            self.schedule_in(after_ns, Event::ProcessFault { fault: id, node });
        }
    }

    /// Injects a fault that was waiting for the node's next step, because no step with outputs
    /// occurred in time. Does nothing if the fault is no longer pending.
    pub(crate) fn inject_now(&mut self, id: u64, node: usize) {
        let Some(waiting) = self.pending_faults.get_mut(&node) else { return };
        let Some(position) = waiting.iter().position(|(fault, _)| *fault == id) else { return };
        let (_, process_fault) = waiting.remove(position);
        self.inject(id, node, process_fault);
    }

    pub(crate) fn inject(&mut self, id: u64, node: usize, process_fault: ProcessFault) {
        let machine = &mut self.nodes[node];
        let process = ProcessIdentity {
            pid: i32::try_from(node + 1).unwrap_or(i32::MAX),
            start_ticks: machine.incarnation,
        };
        let is_alive = machine.process.is_some();
        let effect = match process_fault {
            _ if !is_alive => Effect::NoProcess,
            ProcessFault::Pause => Effect::ProcessStopped { process },
            ProcessFault::Kill => Effect::ProcessKilled { process },
            ProcessFault::PowerCut(_) => Effect::PowerLost { process },
        };
        match process_fault {
            ProcessFault::Pause => {
                if is_alive {
                    machine.paused_by.insert(id);
                }
            }
            ProcessFault::Kill => self.take_down(id, node, None),
            ProcessFault::PowerCut(loss) => self.take_down(id, node, Some(loss)),
        }
        self.nemesis.note(id, &self.nodes[node].name, effect);
    }

    /// Kills the process on `node`, and keeps it down until the fault `id` ends.
    pub(crate) fn take_down(&mut self, id: u64, node: usize, power: Option<PowerLoss>) {
        self.nodes[node].down_by.insert(id);
        self.kill(node, power);
    }

    fn change_clock(&mut self, id: u64, node: usize, change: ClockChange) {
        self.observe_clock(node);
        let clock = &mut self.nodes[node].clock;
        match change {
            ClockChange::DriftPercent(percent) => clock.drift(self.now_ns, percent),
            ClockChange::JumpMs(ms) => clock.jump(self.now_ns, ms.saturating_mul(1_000_000)),
            ClockChange::JumpBackMs(_) | ClockChange::BehindMs(_) => {
                unreachable!("a configuration that sets clocks back needs libfaketime")
            }
            ClockChange::Freeze => clock.drift(self.now_ns, -100),
        }
        self.nemesis.note(id, &self.nodes[node].name, Effect::ClockChanged);
        self.observe_clock(node);
    }

    /// Records the clock's offset. The offset grows linearly while the clock is left alone, so it
    /// suffices to record it whenever a fault changes the clock.
    fn observe_clock(&mut self, node: usize) {
        let node = &self.nodes[node];
        let offset_us = node.clock.offset_us(self.now_ns);
        let seen =
            labrys_checker::observer::Observation::Clock { node: node.name.clone(), offset_us };
        self.record(seen.draft());
    }

    fn apply_disk_fault(&mut self, id: u64, node: usize, fault: DiskFault) {
        let machine = &mut self.nodes[node];
        match fault {
            DiskFault::SlowSyncMs(ms) => machine.slow_sync_ns = ms.saturating_mul(1_000_000),
            DiskFault::Full | DiskFault::WritesFail | DiskFault::SyncsFail => {
                machine.failing.insert(id, fault);
                return machine.apply_disk_faults();
            }
            DiskFault::NextSyncFails => {
                return machine.disk.fail_next_sync(FailureKind::InputOutput);
            }
            // Rejected by configuration validation.
            DiskFault::ReadsFail
            | DiskFault::NextReadFails
            | DiskFault::NextWriteFails
            | DiskFault::SyncsHang => return,
            DiskFault::FlipBit
            | DiskFault::Truncate
            | DiskFault::StaleChunk
            | DiskFault::SwapChunks => {
                let Some(corrupted) = self.corrupt(node, fault) else { return };
                let mut others =
                    self.nemesis.corrupted.iter().filter(|((_, other), _)| *other == node);
                if others.any(|(_, other)| corrupted.overlaps(other)) {
                    return self.nodes[node].disk.repair(&corrupted);
                }
                self.nemesis.corrupted.insert((id, node), corrupted);
                self.oracles.durability.disk_corrupted(node);
            }
        }
        self.nemesis.note(id, &self.nodes[node].name, Effect::DiskAffected { operations: 1 });
    }

    /// Corrupts part of a file in a way that is distinguishable from a torn write. Returns `None`
    /// if no file qualifies.
    fn corrupt(&mut self, node: usize, fault: DiskFault) -> Option<Corrupted> {
        let unit = if fault == DiskFault::FlipBit { 1 } else { 2 * CHUNK_BYTES };
        let files = self.nodes[node].disk.settled_files();
        let large: Vec<_> = files.into_iter().filter(|(_, settled)| *settled >= unit).collect();
        if large.is_empty() {
            return None;
        }
        let (name, settled) = &large[self.rng.random_range(0..large.len())];
        if fault == DiskFault::FlipBit {
            let offset = self.rng.random_range(0..*settled);
            let bit = self.rng.random_range(0..8_u8);
            return self.nodes[node].disk.corrupt(name, |bytes| bytes[offset] ^= 1 << bit);
        }
        let chunks = settled / CHUNK_BYTES;
        let one = self.rng.random_range(0..chunks);
        let other = self.rng.random_range(0..chunks);
        self.nodes[node].disk.corrupt(name, |bytes| {
            let at = |chunk: usize| chunk * CHUNK_BYTES..(chunk + 1) * CHUNK_BYTES;
            match fault {
                DiskFault::Truncate => bytes.truncate(one * CHUNK_BYTES),
                // A chunk's first content is zeros.
                DiskFault::StaleChunk => bytes[at(one)].fill(0),
                _ => {
                    for (left, right) in at(one).zip(at(other)) {
                        bytes.swap(left, right);
                    }
                }
            }
        })
    }

    fn undo(&mut self, id: u64) {
        let Some(resolved) = self.nemesis.active.get(&id).map(|fault| fault.resolved.clone())
        else {
            return;
        };
        let hits = self.network.heal(id);
        self.note_affected_messages(id, &resolved, &hits);
        let targets: BTreeSet<usize> =
            resolved.nodes().into_iter().filter_map(|name| self.position_of(name)).collect();
        for node in targets {
            self.undo_on(id, node, &resolved);
        }
        if let Some(mut fault) = self.nemesis.active.remove(&id) {
            fault.undone_at_ms = Some(self.time_ns() / 1_000_000);
            fault.took_effect = fault.evidence.took_effect;
            self.nemesis.finished.push(fault);
        }
    }

    fn note_affected_messages(&mut self, id: u64, resolved: &Fault<Nodes>, hits: &MessageCounts) {
        for ((from, to), messages) in hits {
            let from = self.name_of(*from);
            let to = self.name_of(*to);
            let effect = match resolved {
                Fault::Partition(_) => {
                    Effect::PacketsDropped { from, packets: *messages, bytes: 0 }
                }
                _ => Effect::MessagesAffected { messages: *messages },
            };
            self.nemesis.note(id, &to, effect);
        }
    }

    fn undo_on(&mut self, id: u64, node: usize, resolved: &Fault<Nodes>) {
        self.mark(node, &format!("end of {}", resolved.family()));
        if let Some(waiting) = self.pending_faults.get_mut(&node) {
            waiting.retain(|(fault, _)| *fault != id);
        }
        let machine = &mut self.nodes[node];
        match resolved {
            // Nothing to do: `undo` has already healed the links, the simulated operator restores
            // the membership, and the other faults in this list are not simulated.
            Fault::Partition(_)
            | Fault::Network { .. }
            | Fault::IoPoint { .. }
            | Fault::Message { .. }
            | Fault::Application { .. }
            | Fault::Membership { .. }
            | Fault::Resource { .. }
            | Fault::Reboot { .. }
            | Fault::Own { .. }
            | Fault::Restart { .. } => {}
            Fault::Pause { .. } => {
                if machine.paused_by.remove(&id) && machine.paused_by.is_empty() {
                    self.resume(node);
                }
            }
            Fault::Kill { .. } | Fault::PowerCut { .. } => {
                machine.down_by.remove(&id);
                self.start_if_down(node);
            }
            Fault::Clock { change, .. } => {
                self.observe_clock(node);
                if !matches!(change, ClockChange::JumpMs(_)) {
                    self.nodes[node].clock.drift(self.now_ns, 0);
                }
            }
            Fault::Disk { fault, .. } => {
                match fault {
                    DiskFault::SlowSyncMs(_) => machine.slow_sync_ns = 0,
                    fault if fault.is_corruption() => {
                        if let Some(corrupted) = self.nemesis.corrupted.remove(&(id, node)) {
                            machine.disk.repair(&corrupted);
                        }
                    }
                    _ => {
                        machine.failing.remove(&id);
                        machine.apply_disk_faults();
                    }
                }
                self.start_if_down(node);
            }
        }
    }

    pub(crate) fn start_if_down(&mut self, node: usize) {
        let machine = &mut self.nodes[node];
        if machine.down_by.is_empty() && machine.process.is_none() {
            // A pause applied to the old process does not carry over to the new one.
            machine.paused_by.clear();
            self.start(node);
        }
    }

    /// Undoes all active faults, records that in the history, and restarts the nodes that are down.
    pub(crate) fn heal(&mut self) {
        let still_applied = self.nemesis.active.values().filter_map(|fault| fault.planned.as_ref());
        let steps: Vec<(u64, Op)> =
            still_applied.map(|planned| (planned.id, operation(Action::Undo, planned))).collect();
        for (id, op) in steps {
            self.record_nemesis(&op, op.value.clone());
            self.undo(id);
            self.record_done(id, Action::Undo, &op);
        }
        for node in 0..self.nodes.len() {
            self.start_if_down(node);
        }
    }
}
