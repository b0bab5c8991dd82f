//! Executes a scenario's script in a simulated world with fixed latencies.

use std::collections::{BTreeMap, BTreeSet};

use labrys_catalog::clients::reference_store::client_options;
use labrys_checker::Budget;
use labrys_config::ConfigError;
use labrys_faults::types::{PowerLoss, Schedule};
use labrys_history::EventKind;
use labrys_raft::{Change, NodeId, Role, Status};
use labrys_store::server::ClientRequest;
use labrys_workloads::Op;
use labrys_workloads::generator::{Invocation, Thread};
use serde::Serialize;

use super::{ScenarioRun, ScriptLine};
use crate::run::{Ended, check_world, store_options};
use crate::violation;
use crate::world::{Event, MILLISECOND, ProcessFault, World, position};

/// An executed step.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Reported {
    /// Simulated time at which the step began.
    pub at_ns: u64,
    pub step: String,
    /// The step's result. Empty if there is nothing to report.
    pub happened: String,
}

/// A period during which a node was affected by a fault.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Interval {
    pub node: usize,
    /// Start, in simulated time.
    pub from_ns: u64,
    /// End, or `None` if it lasted until the end of the run.
    pub to_ns: Option<u64>,
    pub label: String,
}

/// The simulated world and the script's progress in it.
pub(super) struct ScriptRunner {
    world: World,
    cuts: u64,
    intervals: Vec<Interval>,
    steps: Vec<Reported>,
    /// The node that each client is bound to.
    client_nodes: BTreeMap<usize, usize>,
    /// The outcome of each client's last operation.
    outcomes: BTreeMap<usize, String>,
    is_settled: bool,
    /// The first expectation that was not met.
    failed_expectation: Option<String>,
}

fn id_of(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

const STEP_GAP_NS: u64 = 1_000;
/// Fault ID for the faults that the script injects.
const SCRIPT: u64 = u64::MAX - 1;
/// How long to wait for an operation to complete.
const OPERATION_WAIT_NS: u64 = 5_000 * MILLISECOND;
const ELECTION_NS: u64 = 50 * MILLISECOND;

impl ScriptRunner {
    pub fn new(
        config: &crate::Config,
        one_entry_per_message: bool,
    ) -> Result<ScriptRunner, ConfigError> {
        let mut options = store_options(config)?;
        if one_entry_per_message {
            (options.raft.max_batch_entries, options.raft.max_inflight_batches) = (1, 1);
        }
        let mut world =
            World::new(config, client_options(&config.test)?, options, &Schedule::default());
        world.trace.is_kept = true;
        world.origin_ns = 0;
        world.is_exact = true;
        Ok(ScriptRunner {
            world,
            cuts: 0,
            intervals: Vec::new(),
            steps: Vec::new(),
            client_nodes: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            is_settled: false,
            failed_expectation: None,
        })
    }

    /// Executes a step and records its result.
    pub fn perform(&mut self, line: String, step: ScriptLine) -> Result<(), String> {
        // Advance time slightly: if one operation started at the instant another ended, the checker
        // would treat them as concurrent.
        self.advance(STEP_GAP_NS);
        let at_ns = self.world.now_ns;
        self.is_settled = step == ScriptLine::Settle || (self.is_settled && !changes_faults(&step));
        let happened = self.execute(step)?;
        self.steps.push(Reported { at_ns, step: line, happened });
        Ok(())
    }

    fn execute(&mut self, step: ScriptLine) -> Result<String, String> {
        match step {
            ScriptLine::StartAll => {
                (0..self.world.nodes.len()).for_each(|node| self.world.start(node));
                self.advance(10 * MILLISECOND);
            }
            ScriptLine::Elect(node) => return Ok(self.elect(node)),
            ScriptLine::Timeout(node) => self.time_out(node),
            ScriptLine::Client { client, node, op } => self.begin_operation(client, node, op)?,
            ScriptLine::WaitFor(client) => return self.wait_for(client),
            ScriptLine::Cut(from, to) => self.cut(BTreeSet::from([(from, to)])),
            ScriptLine::CutOff(node) => {
                let others = (0..self.world.nodes.len()).filter(|other| *other != node);
                self.cut(others.flat_map(|other| [(node, other), (other, node)]).collect());
                self.begin_interval(node, "cut off");
            }
            ScriptLine::Split(one, other) => {
                let pairs =
                    one.iter().flat_map(|a| other.iter().flat_map(|b| [(*a, *b), (*b, *a)]));
                self.cut(pairs.collect());
                one.iter().for_each(|node| self.begin_interval(*node, "partitioned"));
            }
            ScriptLine::Heal => self.heal(),
            ScriptLine::Hold(from, to) => {
                self.world.held_links.entry((from, to)).or_default();
            }
            ScriptLine::Deliver(from, to) => self.world.release_link(from, to),
            ScriptLine::Pause(node) => {
                self.begin_interval(node, "paused");
                self.world.nodes[node].paused_by.insert(SCRIPT);
            }
            ScriptLine::PauseMidway(node) => {
                self.begin_interval(node, "paused");
                self.world
                    .pending_faults
                    .entry(node)
                    .or_default()
                    .push((SCRIPT, ProcessFault::Pause));
            }
            ScriptLine::Resume(node) => self.resume(node),
            ScriptLine::Kill(node) => self.end_process(node, false, "down"),
            ScriptLine::PowerCut(node) => self.end_process(node, true, "without power"),
            ScriptLine::Restart(node) => self.restart(node),
            ScriptLine::SlowDisk(node, ms) => {
                self.begin_interval(node, "slow disk");
                self.world.nodes[node].slow_sync_ns = ms * MILLISECOND;
            }
            ScriptLine::LoseReply(client) => {
                self.world.lost_replies.insert(client);
            }
            ScriptLine::Clock(node, ms) => {
                self.world.nodes[node].clock.jump(self.world.now_ns, ms * MILLISECOND);
                self.world.wake(node);
                self.world.mark(node, &format!("clock +{ms} ms"));
            }
            ScriptLine::Drift(node, percent) => {
                self.world.nodes[node].clock.drift(self.world.now_ns, percent);
                self.world.mark(node, &format!("clock {percent:+} %"));
            }
            ScriptLine::Transfer(from, to) => {
                self.world.mark(from, &format!("transfer to n{} requested", to + 1));
                self.world.request(from, ClientRequest::Transfer(Some(id_of(to))));
            }
            ScriptLine::Remove { member, leader } => {
                self.world.mark(leader, &format!("removal of n{} requested", member + 1));
                self.world
                    .request(leader, ClientRequest::Change(Change::Remove { id: id_of(member) }));
            }
            ScriptLine::ExpectLeader(node) => return Ok(self.expect_leader(node)),
            ScriptLine::Advance(ms) => self.advance(ms * MILLISECOND),
            ScriptLine::Settle => return Ok(self.settle()),
        }
        Ok(String::new())
    }

    fn advance(&mut self, for_ns: u64) {
        self.advance_until(for_ns, |_| false);
    }

    /// Advances the simulation until `condition` holds or `timeout_ns` have passed. Returns
    /// whether the condition holds.
    fn advance_until(
        &mut self,
        timeout_ns: u64,
        condition: impl Fn(&ScriptRunner) -> bool,
    ) -> bool {
        let until_ns = self.world.now_ns.saturating_add(timeout_ns);
        self.world.event_queue.push(until_ns, Event::Schedule);
        loop {
            self.collect();
            if condition(self) {
                return true;
            }
            if self.world.now_ns >= until_ns || !self.world.advance() {
                return false;
            }
        }
    }

    fn collect(&mut self) {
        for (thread, event) in std::mem::take(&mut self.world.completed) {
            self.world.threads.release(thread, event.kind == EventKind::Info);
            let Thread::Client(client) = thread else { continue };
            let error = event.error().map_or_else(String::new, |error| format!(" ({error})"));
            let what = match event.kind {
                EventKind::Ok => format!("ok, {}", event.value),
                EventKind::Fail => format!("refused{error}"),
                EventKind::Info | EventKind::Invoke => format!("unknown outcome{error}"),
            };
            self.outcomes.insert(client, what);
        }
    }

    fn time_out(&mut self, node: usize) {
        let timeout_ns = self.world.election_timeout_ns();
        self.world.mark(node, "election timeout");
        // Longer than any randomized election timeout.
        self.world.nodes[node].clock.jump(self.world.now_ns, 3 * timeout_ns);
        self.world.wake(node);
    }

    fn elect(&mut self, node: usize) -> String {
        self.time_out(node);
        let before = self.world.term_of(node);
        let is_elected =
            |runner: &ScriptRunner| runner.world.leads(node) && runner.world.term_of(node) > before;
        if self.advance_until(ELECTION_NS, is_elected) {
            return format!("n{} leads term {}", node + 1, self.world.term_of(node));
        }
        format!("n{} is not elected", node + 1)
    }

    fn begin_operation(&mut self, client: usize, node: usize, op: Op) -> Result<(), String> {
        let bound_node = *self.client_nodes.entry(client).or_insert(node);
        if bound_node != node {
            return Err(format!(
                "c{} is bound to n{}; use another client for another node",
                client + 1,
                bound_node + 1
            ));
        }
        if self.world.clients[client].in_flight.is_some() {
            return Err(format!("c{} has an operation in flight; wait for it first", client + 1));
        }
        self.outcomes.remove(&client);
        self.world.clients[client].preferred = node;
        let thread = Thread::Client(client);
        let process = self.world.threads.process(thread);
        self.world.begin(Invocation { thread, process, op });
        Ok(())
    }

    fn wait_for(&mut self, client: usize) -> Result<String, String> {
        let is_complete = move |runner: &ScriptRunner| runner.outcomes.contains_key(&client);
        if self.advance_until(OPERATION_WAIT_NS, is_complete) {
            return Ok(self.outcomes[&client].clone());
        }
        Err(format!("c{} has no operation to wait for", client + 1))
    }

    fn cut(&mut self, links: BTreeSet<(usize, usize)>) {
        self.cuts += 1;
        self.world.network.cut(self.cuts, links);
    }

    fn begin_interval(&mut self, node: usize, label: &str) {
        let from_ns = self.world.now_ns;
        self.intervals.push(Interval { node, from_ns, to_ns: None, label: label.to_owned() });
    }

    fn end_intervals(&mut self, is_selected: impl Fn(&Interval) -> bool) {
        let now_ns = self.world.now_ns;
        let open = self
            .intervals
            .iter_mut()
            .filter(|interval| interval.to_ns.is_none() && is_selected(interval));
        open.for_each(|interval| interval.to_ns = Some(now_ns));
    }

    fn heal(&mut self) {
        for cut in 1..=self.cuts {
            self.world.network.heal(cut);
        }
        while let Some(&(from, to)) = self.world.held_links.keys().next() {
            self.world.release_link(from, to);
        }
        self.world.nodes.iter_mut().for_each(|node| node.slow_sync_ns = 0);
        self.world.lost_replies.clear();
        self.end_intervals(|interval| {
            matches!(&*interval.label, "cut off" | "partitioned" | "slow disk")
        });
    }

    fn resume(&mut self, node: usize) {
        self.world.pending_faults.remove(&node);
        if self.world.nodes[node].paused_by.remove(&SCRIPT) {
            self.end_intervals(|interval| interval.node == node && interval.label == "paused");
            self.world.resume(node);
        }
    }

    fn end_process(&mut self, node: usize, loses_power: bool, label: &str) {
        self.resume(node);
        self.begin_interval(node, label);
        self.world.take_down(SCRIPT, node, loses_power.then(PowerLoss::default));
    }

    fn restart(&mut self, node: usize) {
        self.end_intervals(|interval| {
            interval.node == node && matches!(&*interval.label, "down" | "without power")
        });
        self.world.nodes[node].down_by.remove(&SCRIPT);
        self.world.start_if_down(node);
        self.advance(5 * MILLISECOND);
    }

    fn expect_leader(&mut self, node: usize) -> String {
        let found = self.world.describe_nodes();
        if !self.world.leads(node) {
            self.failed_expectation
                .get_or_insert_with(|| format!("n{} was expected to lead, but {found}", node + 1));
        }
        found
    }

    fn settle(&mut self) -> String {
        self.heal();
        for node in 0..self.world.nodes.len() {
            self.resume(node);
            if self.world.nodes[node].process.is_none() {
                self.restart(node);
            }
        }
        let timeout_ns = self.world.recovery_timeout_ns();
        self.advance_until(timeout_ns, |runner| runner.world.members_have_converged());
        self.world.describe_nodes()
    }

    /// Heals all faults, compares the replicas, and checks the history.
    pub fn finish(mut self) -> anyhow::Result<ScenarioRun> {
        if !self.is_settled {
            let at_ns = self.world.now_ns;
            let happened = self.settle();
            self.steps.push(Reported { at_ns, step: "settle".to_owned(), happened });
        }
        self.advance_until(2 * OPERATION_WAIT_NS, |runner| {
            runner.world.threads.is_idle() && runner.world.members_have_converged()
        });
        let ended = match (self.failed_expectation.take(), self.world.members_have_converged()) {
            (Some(what), _) => Ended::Unavailable { what },
            (None, true) => self.world.observe_finally(),
            (None, false) => Ended::Unavailable { what: self.world.describe_nodes() },
        };
        let ScriptRunner { world, steps, intervals, .. } = self;
        let simulated = check_world(world, ended, Budget::unlimited())?;
        let violations = violation::all(&simulated.verdict).into_iter();
        let seen_by: BTreeSet<String> = violations.map(|violation| violation.id.checker).collect();
        Ok(ScenarioRun { steps, intervals, simulated, seen_by: seen_by.into_iter().collect() })
    }
}

/// Returns whether the cluster must settle again after `step`.
fn changes_faults(step: &ScriptLine) -> bool {
    !matches!(
        step,
        ScriptLine::Client { .. }
            | ScriptLine::WaitFor(_)
            | ScriptLine::Advance(_)
            | ScriptLine::Heal
            | ScriptLine::Resume(_)
            | ScriptLine::ExpectLeader(_)
    )
}

impl World {
    /// Returns whether all members in the newest leader's configuration follow that leader and have
    /// applied every entry that it has committed. Removed nodes are ignored.
    fn members_have_converged(&self) -> bool {
        let Some((_, leader)) = self.leading().first().copied() else { return false };
        let (Some(newest), Some(process)) = (self.status_of(leader), &self.nodes[leader].process)
        else {
            return false;
        };
        let has_converged = |status: Status| {
            (status.term, status.leader) == (newest.term, newest.leader)
                && status.applied >= newest.commit
        };
        process.replica.raft().membership().members().into_iter().all(|member| {
            let node = position(member);
            self.nodes[node].is_running() && self.status_of(node).is_some_and(has_converged)
        })
    }

    fn term_of(&self, node: usize) -> u64 {
        self.status_of(node).map_or(0, |status| status.term.0)
    }

    fn leads(&self, node: usize) -> bool {
        self.status_of(node).is_some_and(|status| status.role == Role::Leader)
    }
}
