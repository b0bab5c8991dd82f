//! [`Agents`] broadcasts each fault to all agents in parallel and merges their reports. Each agent
//! applies the part that concerns its own node; a link fault concerns both ends.
//!
//! A local journal records the run's machines and the faults that may currently be in effect, for
//! `labrys heal` and for debugging. The state needed to undo a fault is in each agent's own
//! journal.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::Duration;

use labrys_faults::types::{
    Effect, Failure, Fault, FaultReport, InjectionPhase, NodeFailure, Nodes, Observation, Request,
};
use labrys_host::DaemonSpec;
use labrys_nemesis::{ClientError, Entry, Journal, JournalError, RunTag};

use super::connection::{AgentConnection, CallError};
use super::protocol::PreflightWork;
use super::protocol::{Response, Work};
use super::remote_host::Caller;
use crate::FaultLink;
use crate::process::{in_parallel, lock};
use labrys_host::SharedNetwork;

/// The agents of all nodes, acting as one nemesis.
pub struct Agents {
    agents: BTreeMap<String, AgentConnection>,
    journal: Mutex<Journal>,
    /// For each fault, the nodes on which it is, or may be, in effect.
    applied: Mutex<BTreeMap<u64, BTreeSet<String>>>,
    /// What the agents were last told about the nodes.
    daemons: Mutex<BTreeMap<String, DaemonSpec>>,
    /// Held exclusively during a reboot, which would leave the outcome of any concurrent request
    /// unknown.
    turn: RwLock<()>,
}

/// One agent's response to a nemesis request.
type AgentResult = Result<Vec<FaultReport>, AgentFailure>;

/// An agent responded with an error, or did not respond.
struct AgentFailure {
    failure: Failure,
    /// Whether the fault may have been applied on the node despite the failure.
    may_be_applied: bool,
}

impl Agents {
    /// Opens the local journal, which records `testbed` so that `labrys heal` can reach the agents
    /// again.
    pub(crate) fn new(
        agents: impl IntoIterator<Item = AgentConnection>,
        run_tag: &RunTag,
        journal: &Path,
        testbed: &serde_json::Value,
    ) -> Result<Agents, JournalError> {
        let (journal, _) = Journal::open(journal, run_tag, testbed)?;
        let agents = agents.into_iter().map(|agent| (agent.setup().node.clone(), agent)).collect();
        Ok(Agents {
            agents,
            journal: Mutex::new(journal),
            applied: Mutex::default(),
            daemons: Mutex::default(),
            turn: RwLock::default(),
        })
    }

    /// Adds to `report` the evidence from those of `nodes` whose agent died while the fault was in
    /// effect. On such a node, the restarted agent has already undone the fault, earlier than
    /// planned.
    fn add_early_ends(&self, nodes: &BTreeSet<String>, report: &mut FaultReport) {
        for (node, agent) in self.agents.iter().filter(|(node, _)| nodes.contains(*node)) {
            let Some((known, earlier)) = agent.ended_early(report.fault_id) else { continue };
            merge(report, known);
            let effect = Effect::EndedEarly {
                by: "a restarted agent, because the agent that applied the fault had exited"
                    .to_owned(),
                earlier_ms: u64::try_from(earlier.as_millis()).unwrap_or(u64::MAX),
            };
            report.evidence.extend([Observation { node: node.clone(), effect }]);
        }
    }

    fn journal(&self, entry: &Entry) -> Result<(), ClientError> {
        lock(&self.journal)
            .append(entry)
            .map_err(|error| refused(format!("cannot write the journal: {error}")))
    }

    fn all(&self) -> BTreeSet<String> {
        self.agents.keys().cloned().collect()
    }

    /// Sends `request` to `nodes` in parallel. Returns the responses in node order.
    fn broadcast(
        &self,
        nodes: &BTreeSet<String>,
        step: InjectionPhase,
        request: &Request,
    ) -> Vec<(String, AgentResult)> {
        let agents = self.agents.iter().filter(|(node, _)| nodes.contains(*node));
        in_parallel(agents, |(node, agent)| (node.clone(), ask(agent, step, request)))
    }

    /// Sends a fault to every agent, each of which applies its own part. If any agent fails, the
    /// fault is undone wherever it may have been applied.
    pub(super) fn apply(
        &self,
        fault_id: u64,
        resolved: &Fault<Nodes>,
    ) -> Result<FaultReport, ClientError> {
        if matches!(resolved, Fault::Partition(_) | Fault::Network { .. }) {
            self.refresh_addresses()?;
        }
        self.journal(&Entry::Intent { fault_id, resolved: resolved.clone() })?;
        let request = Request::Apply { fault_id, resolved: resolved.clone() };
        let result = self.broadcast(&self.all(), InjectionPhase::Apply, &request);
        let is_applied = |result: &AgentResult| {
            result.as_ref().map_or_else(|error| error.may_be_applied, |_| true)
        };
        let on_nodes =
            result.iter().filter(|(_, result)| is_applied(result)).map(|(node, _)| node.clone());
        lock(&self.applied).insert(fault_id, on_nodes.collect());
        let (report, failures) = merge_results(fault_id, result);
        if failures.is_empty() {
            self.journal(&Entry::Applied { fault_id, evidence: report.evidence.clone() })?;
            return Ok(report);
        }
        let undone = self.undo(fault_id);
        let ending =
            if undone.is_ok() { "it was undone on all nodes" } else { "undoing it failed too" };
        Err(ClientError::Refused(Failure {
            message: format!(
                "fault {fault_id} ({resolved}) could not be applied on {}; {ending}",
                failures.join(", ")
            ),
            faults: vec![report],
            left_behind: if undone.is_ok() { Vec::new() } else { vec![fault_id] },
        }))
    }

    /// Tells the agents if a container has been restarted with another address.
    fn refresh_addresses(&self) -> Result<(), ClientError> {
        let known = lock(&self.daemons).clone();
        let mut daemons = known.clone();
        let mut containers: Vec<_> = daemons
            .iter_mut()
            .filter_map(|(node, daemon)| {
                Some((self.agents.get(node)?, daemon.network.as_deref_mut()?))
            })
            .filter(|(_, network)| network.is_container)
            .collect();
        let current = in_parallel(&containers, |(agent, _)| {
            let work = Work::Preflight(PreflightWork::Network { port: 0 });
            // The fault itself reports an agent that does not answer.
            agent.ask::<SharedNetwork>("list the addresses", work).unwrap_or_default().addresses
        });
        for (((_, network), addresses), number) in containers.iter_mut().zip(&current).zip(1..=254)
        {
            // One that is down will probably get its address back. If another one has it, an unused
            // address keeps the number of rules, by which an active fault finds its own.
            let unless_taken = |old: &IpAddr| match old {
                _ if current.iter().all(|other| !other.contains(old)) => *old,
                IpAddr::V4(_) => IpAddr::from([192, 0, 2, number]),
                IpAddr::V6(_) => IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, number.into()]),
            };
            network.addresses = if addresses.is_empty() {
                network.addresses.iter().map(unless_taken).collect()
            } else {
                addresses.clone()
            };
        }
        if daemons == known { Ok(()) } else { self.set_daemons(daemons) }
    }

    /// Restarts the machines of `nodes` at the same time, and waits until they are back.
    fn reboot(&self, nodes: &Nodes) -> Result<(), ClientError> {
        let agents = nodes.iter().filter_map(|node| self.agents.get(node));
        let results =
            in_parallel(agents, |agent| agent.ask::<()>("reboot", agent.reboot_request()));
        results.into_iter().collect::<Result<(), _>>().map_err(|error| refused(error.to_string()))
    }

    pub(super) fn undo(&self, fault_id: u64) -> Result<FaultReport, ClientError> {
        let Some(nodes) = lock(&self.applied).get(&fault_id).cloned() else {
            return Ok(FaultReport::new(fault_id));
        };
        let result = self.broadcast(&nodes, InjectionPhase::Undo, &Request::Undo { fault_id });
        let (mut report, failures) = merge_results(fault_id, result);
        self.add_early_ends(&nodes, &mut report);
        if failures.is_empty() {
            lock(&self.applied).remove(&fault_id);
            self.journal(&Entry::Undone { fault_id })?;
            return Ok(report);
        }
        Err(ClientError::Refused(Failure {
            message: format!("fault {fault_id} could not be undone on {}", failures.join(", ")),
            faults: vec![report],
            left_behind: vec![fault_id],
        }))
    }

    pub(super) fn undo_all(&self) -> Result<Vec<FaultReport>, ClientError> {
        let result = self.broadcast(&self.all(), InjectionPhase::Undo, &Request::UndoAll);
        let mut applied = lock(&self.applied);
        let mut known: Vec<FaultReport> = Vec::new();
        // If an agent cannot list the faults it left behind, all faults on its node count as left
        // behind.
        let mut left_behind: BTreeSet<u64> = BTreeSet::new();
        let mut failures = Vec::new();
        for (node, result) in result {
            known.extend(result.unwrap_or_else(|AgentFailure { failure, .. }| {
                let on_node =
                    applied.iter().filter(|(_, nodes)| nodes.contains(&node)).map(|(id, _)| *id);
                let is_left =
                    |id: &u64| failure.left_behind.is_empty() || failure.left_behind.contains(id);
                left_behind.extend(on_node.filter(is_left));
                failures.push(format!("{node}: {failure}"));
                failure.faults
            }));
        }
        for (fault_id, nodes) in applied.iter() {
            let mut early = FaultReport::new(*fault_id);
            self.add_early_ends(nodes, &mut early);
            known.extend(Some(early).filter(|early| !early.evidence.details.is_empty()));
        }
        let mut reports: BTreeMap<u64, FaultReport> = BTreeMap::new();
        for one in known {
            merge(reports.entry(one.fault_id).or_insert(FaultReport::new(one.fault_id)), one);
        }
        let undone: Vec<u64> =
            applied.keys().copied().filter(|id| !left_behind.contains(id)).collect();
        for fault_id in undone {
            applied.remove(&fault_id);
            self.journal(&Entry::Undone { fault_id })?;
        }
        if failures.is_empty() {
            return Ok(reports.into_values().collect());
        }
        Err(ClientError::Refused(Failure {
            message: format!("some faults could not be undone: {}", failures.join("; ")),
            faults: reports.into_values().collect(),
            left_behind: left_behind.into_iter().collect(),
        }))
    }

    /// Sends all daemon specs to every agent, because every agent also receives the faults that
    /// name other nodes.
    pub(super) fn set_daemons(
        &self,
        daemons: BTreeMap<String, DaemonSpec>,
    ) -> Result<(), ClientError> {
        let mut known = lock(&self.daemons);
        for (node, mut daemon) in daemons {
            // A program that changes how a node starts knows nothing of its network.
            daemon.network = daemon.network.or(known.remove(&node).and_then(|old| old.network));
            known.insert(node, daemon);
        }
        let daemons = known.clone();
        drop(known);
        let result =
            self.broadcast(&self.all(), InjectionPhase::Apply, &Request::SetDaemons { daemons });
        let failed = result.into_iter().find_map(|(node, result)| Some((node, result.err()?)));
        failed.map_or(Ok(()), |(node, error)| Err(refused(format!("{node}: {}", error.failure))))
    }
}

impl FaultLink for Agents {
    fn request(&self, request: Request) -> Result<Vec<FaultReport>, ClientError> {
        if let Request::Apply { fault_id, resolved: resolved @ Fault::Reboot { target } } = &request
        {
            let _alone = self.turn.write().unwrap_or_else(PoisonError::into_inner);
            let report = self.apply(*fault_id, resolved)?;
            return self.reboot(target).map(|()| vec![report]);
        }
        let _turn = self.turn.read().unwrap_or_else(PoisonError::into_inner);
        match request {
            Request::Apply { fault_id, resolved } => Ok(vec![self.apply(fault_id, &resolved)?]),
            Request::Undo { fault_id } => Ok(vec![self.undo(fault_id)?]),
            Request::UndoAll => self.undo_all(),
            Request::SetDaemons { daemons } => self.set_daemons(daemons).map(|()| Vec::new()),
        }
    }

    fn is_concurrent(&self) -> bool {
        true
    }

    /// Does nothing: the agents undo their faults and exit when the testbed is torn down.
    fn finish(self: Box<Self>, _: Duration) -> std::io::Result<()> {
        Ok(())
    }
}

/// Sends `request` to one agent, and waits for its response.
fn ask(agent: &AgentConnection, step: InjectionPhase, request: &Request) -> AgentResult {
    match agent.call(Work::Nemesis(request.clone())) {
        Ok(Response::Nemesis(outcome)) => outcome.map_err(|failure| {
            let may_be_applied = !failure.left_behind.is_empty();
            AgentFailure { failure, may_be_applied }
        }),
        Ok(other) => Err(unknown_outcome(format!("unexpected response: {other:?}"))),
        Err(CallError(detail)) => {
            let mut unknown = unknown_outcome(detail.clone());
            let failures = vec![NodeFailure { node: agent.setup().node.clone(), step, detail }];
            unknown.failure.faults.push(FaultReport { failures, ..FaultReport::default() });
            Err(unknown)
        }
    }
}

fn unknown_outcome(message: String) -> AgentFailure {
    AgentFailure { failure: Failure::new(message), may_be_applied: true }
}

fn refused(message: String) -> ClientError {
    ClientError::Refused(Failure::new(message))
}

/// Merges the nodes' reports into one, and lists the nodes that failed.
fn merge_results(fault_id: u64, result: Vec<(String, AgentResult)>) -> (FaultReport, Vec<String>) {
    let mut report = FaultReport::new(fault_id);
    let mut failures = Vec::new();
    for (node, result) in result {
        let faults = result.unwrap_or_else(|AgentFailure { failure, .. }| {
            // The report has the details, if there are any. The agent's summary would only repeat
            // ours.
            let has_details = failure.faults.iter().any(|report| !report.failures.is_empty());
            failures.push(if has_details { node } else { format!("{node} ({})", failure.message) });
            failure.faults
        });
        faults.into_iter().for_each(|one| merge(&mut report, one));
    }
    (report, failures)
}

fn merge(report: &mut FaultReport, one: FaultReport) {
    report.evidence.extend(one.evidence.details);
    report.failures.extend(one.failures);
}
