//! The simulated world: machines, links, clients and time, in one thread.
//!
//! Everything that happens is an `Event` in one queue, and handling an event schedules others. All
//! randomness comes from named streams of the run's seed, and nothing depends on the real world, so
//! a run is a function of its configuration.
//!
//! A node runs the server's code without its threads: the work of the node loop, the disk thread
//! and the snapshot thread is done here, in event order. In one *step*, a process handles its
//! queued inputs and produces outputs, such as messages and log writes. It can be killed or paused
//! between any two outputs of a step, and in the middle of a write.

use std::collections::{BTreeMap, BTreeSet};

use labrys_checker::observer::{ExitStatus, Observation};
use labrys_config::{Checks, TestConfig};
use labrys_faults::types::{PowerLoss, Schedule};
use labrys_history::{Draft, Event as HistoryEvent};
use labrys_raft::{Config, Message, NodeId, Role, Status, Term};
use labrys_seed::Rng;
use labrys_store::client::AttemptError;
use labrys_store::client::logic::{Attempt, ClientOptions, Reply, RequestId, Success};
use labrys_store::disk::SimulatedDisk;
use labrys_store::server::{
    ReplicaInput, ReplicaOutput, ServerOptions, SnapshotEvent, SnapshotJob,
};
use labrys_workloads::generator::{Thread, Threads};
use rand::Rng as _;

use crate::clock::NodeClock;
use crate::config::SimulationOptions;
use crate::environment::duration_ns;
use crate::event_queue::EventQueue;
use crate::faults::Nemesis;
use crate::interpreter::ClientThread;
use crate::members::Operator;
use crate::network::{Network, size_bytes};
use crate::node::{ExitCause, Requester, SimulatedNode};
use crate::oracles::Oracles;
use crate::trace::Trace;
use crate::watches::Watch;

/// A scheduled event. An event for a process is dropped if the node has restarted since the event
/// was scheduled, which changes its `incarnation`.
#[derive(Debug)]
pub(crate) enum Event {
    Start { node: usize, incarnation: u64 },
    // A process's timer fires.
    Tick { node: usize, incarnation: u64 },
    // A process handles its inbox.
    Wake { node: usize, incarnation: u64 },
    // A log write completes.
    WriteDone { node: usize, incarnation: u64 },
    // A snapshot job completes.
    SnapshotJobDone { node: usize, incarnation: u64 },
    Arrive { message: Message, number: u64 },
    Request { node: usize, requester: Requester, attempt: Attempt },
    Reply { client: usize, generation: u64, request: RequestId, reply: Reply },
    // A client's timer fires.
    ClientWake { client: usize, generation: u64 },
    // A client polls its watch.
    PollWatch { client: usize, watch: Watch },
    // The generator's next operation is due.
    Schedule,
    // A pending fault is injected, unless that already happened during a step.
    ProcessFault { fault: u64, node: usize },
    // The nemesis's operation completes.
    NemesisDone,
    // The operator runs a reconciliation round.
    Reconcile,
}

/// A process fault, which can be injected in the middle of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessFault {
    Kill,
    PowerCut,
    Pause,
}

pub struct World {
    pub(crate) config: TestConfig,
    pub(crate) simulation: SimulationOptions,
    pub(crate) client_options: ClientOptions,
    /// Raft configuration of the first node. The others differ only in ID and seed.
    pub(crate) raft: Config,
    pub(crate) now_ns: u64,
    /// Simulated time at which the history starts.
    pub(crate) origin_ns: u64,
    pub(crate) event_queue: EventQueue<Event>,
    /// Events deferred while their node is paused.
    held: BTreeMap<usize, Vec<Event>>,
    pub(crate) nodes: Vec<SimulatedNode>,
    /// Faults to inject during each node's next step.
    pub(crate) pending_faults: BTreeMap<usize, Vec<(u64, ProcessFault)>>,
    pub(crate) network: Network,
    pub(crate) rng: Rng,
    pub(crate) clients: Vec<ClientThread>,
    pub(crate) addresses: Vec<String>,
    pub(crate) threads: Threads,
    pub(crate) nemesis: Nemesis,
    pub(crate) operator: Operator,
    pub(crate) history: Vec<HistoryEvent>,
    pub(crate) oracles: Oracles,
    /// Messages recorded for diagrams, if enabled.
    pub trace: Trace,
    /// Number of snapshots that nodes installed from a leader.
    pub(crate) snapshots_installed: u64,
    pub(crate) handled: u64,
    pub(crate) scheduled_ns: Option<u64>,
    /// Disables randomness in crashes, for scenarios: unfinished disk writes are always lost
    /// entirely.
    pub(crate) is_exact: bool,
    /// Messages held back until their link is released, by (sender, receiver).
    pub(crate) held_links: BTreeMap<(usize, usize), Vec<(Message, u64)>>,
    /// Clients whose next reply is lost.
    pub(crate) lost_replies: BTreeSet<usize>,
    /// Completions not yet delivered to the generator.
    pub(crate) completed: Vec<(Thread, HistoryEvent)>,
}

const MILLISECOND: u64 = 1_000_000;

impl World {
    pub(crate) fn new(
        crate::Config { test: config, simulation }: &crate::Config,
        client_options: ClientOptions,
        options: impl Fn(u64) -> ServerOptions,
        schedule: &Schedule,
    ) -> World {
        let seed = config.seed.fork("simulation");
        let mut rng = seed.fork("world").rng();
        let applier_lags =
            simulation.randomize_store && seed.fork("applier").rng().random_ratio(1, 4);
        let nodes: Vec<SimulatedNode> = (1..=config.nodes as u64)
            .map(|id| {
                let clock = NodeClock::starting_at(rng.random_range(0..3_600_000 * MILLISECOND));
                SimulatedNode::new(options(id), clock, applier_lags)
            })
            .collect();
        World {
            now_ns: 0,
            origin_ns: u64::MAX,
            event_queue: EventQueue::default(),
            held: BTreeMap::new(),
            pending_faults: BTreeMap::new(),
            network: Network::new(simulation.message_us, seed.fork("network").rng()),
            rng,
            clients: (0..config.threads()).map(ClientThread::new).collect(),
            addresses: nodes.iter().map(|node| address_of(node.id())).collect(),
            threads: Threads::new(
                config.threads(),
                config.seed.fork("interpreter").fork("threads"),
            ),
            nemesis: Nemesis::new(schedule, config.seed.fork("nemesis")),
            operator: Operator::new(nodes.iter().map(|node| node.id()), seed.fork("operator")),
            history: Vec::new(),
            oracles: if config.checks == Checks::BlackBox {
                Oracles::off()
            } else {
                Oracles::default()
            },
            trace: Trace::default(),
            handled: 0,
            snapshots_installed: 0,
            scheduled_ns: None,
            is_exact: false,
            held_links: BTreeMap::new(),
            lost_replies: BTreeSet::new(),
            completed: Vec::new(),
            nodes,
            raft: options(1).raft,
            client_options,
            config: config.clone(),
            simulation: simulation.clone(),
        }
    }

    /// Returns the nanoseconds since the start of the history, or 0 before it.
    pub(crate) fn time_ns(&self) -> u64 {
        self.now_ns.saturating_sub(self.origin_ns)
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ns / MILLISECOND
    }

    pub(crate) fn schedule_in(&mut self, after_ns: u64, event: Event) {
        self.event_queue.push(self.now_ns + after_ns, event);
    }

    pub(crate) fn record(&mut self, draft: Draft) -> HistoryEvent {
        let event = draft.at(self.history.len() as u64, self.time_ns());
        self.history.push(event.clone());
        event
    }

    /// Handles the next event. Returns `false` if there is none.
    pub(crate) fn advance(&mut self) -> bool {
        let Some((at_ns, event)) = self.event_queue.pop() else { return false };
        self.now_ns = self.now_ns.max(at_ns);
        self.handled += 1;
        match event {
            Event::Request { node, requester, attempt } => {
                self.on_request(node, requester, attempt)
            }
            Event::Reply { client, generation, request, reply } => {
                self.on_reply(client, generation, request, reply);
            }
            Event::ClientWake { client, generation } => self.on_client_wake(client, generation),
            Event::PollWatch { client, watch } => self.poll_watch(client, watch),
            Event::Schedule => self.scheduled_ns = None,
            Event::ProcessFault { fault, node } => self.inject_now(fault, node),
            Event::NemesisDone => self.nemesis_done(),
            Event::Reconcile => self.reconcile(),
            Event::Start { node, incarnation } => self.start_now(node, incarnation),
            event => self.on_process_event(event),
        }
        true
    }

    /// Handles an event for a process, or defers it while the process is paused.
    fn on_process_event(&mut self, event: Event) {
        let (node, incarnation) = match &event {
            Event::Tick { node, incarnation }
            | Event::Wake { node, incarnation }
            | Event::WriteDone { node, incarnation }
            | Event::SnapshotJobDone { node, incarnation } => (*node, *incarnation),
            Event::Arrive { message, .. } => {
                let node = position(message.to);
                (node, self.nodes[node].incarnation)
            }
            _ => return,
        };
        let machine = &self.nodes[node];
        if machine.process.is_none() || machine.incarnation != incarnation {
            return;
        }
        if !machine.paused_by.is_empty() {
            self.held.entry(node).or_default().push(event);
            return;
        }
        match event {
            Event::Tick { .. } => {
                self.schedule_tick(node);
                self.step(node);
            }
            Event::Wake { .. } => self.step(node),
            Event::WriteDone { .. } => self.on_write_done(node),
            Event::SnapshotJobDone { .. } => self.on_snapshot_job_done(node),
            Event::Arrive { message, number } => {
                self.trace.record_arrival(number, self.now_ns);
                self.enqueue(node, ReplicaInput::Receive(message));
            }
            _ => {}
        }
    }

    /// Schedules the start of a process on `node`.
    pub(crate) fn start(&mut self, node: usize) {
        let after_ns = duration_ns(self.simulation.start_ms, MILLISECOND, &mut self.rng);
        let incarnation = self.nodes[node].incarnation;
        self.schedule_in(after_ns, Event::Start { node, incarnation });
    }

    fn start_now(&mut self, node: usize, incarnation: u64) {
        let machine = &mut self.nodes[node];
        if machine.process.is_some()
            || machine.incarnation != incarnation
            || !machine.down_by.is_empty()
        {
            return;
        }
        match machine.start(self.now_ns) {
            Ok(()) => {
                self.network.reset(node);
                let machine = &self.nodes[node];
                if let Some(process) = &machine.process {
                    self.oracles.started(self.now_ns, node, &process.replica);
                    self.oracles.stepped(
                        self.now_ns,
                        node,
                        &process.replica,
                        process.applier.machine(),
                    );
                }
                self.trace.record_mark(self.now_ns, node, "starts");
                self.schedule_tick(node);
            }
            Err(cause) => self.exited(node, cause),
        }
    }

    fn schedule_tick(&mut self, node: usize) {
        let incarnation = self.nodes[node].incarnation;
        self.schedule_in(self.tick_ns(), Event::Tick { node, incarnation });
    }

    /// Returns the tick interval: a quarter of the heartbeat interval, as in the server.
    fn tick_ns(&self) -> u64 {
        (self.raft.heartbeat_interval_ms / 4).max(1) * MILLISECOND
    }

    pub(crate) fn election_timeout_ns(&self) -> u64 {
        self.raft.election_timeout_ms.saturating_mul(MILLISECOND)
    }

    /// Adds an input to a process's inbox and wakes the process.
    pub(crate) fn enqueue(&mut self, node: usize, input: ReplicaInput) {
        if let Some(process) = &mut self.nodes[node].process {
            process.inbox.push(input);
            self.wake(node);
        }
    }

    /// Schedules a step of the process, unless one is already scheduled.
    pub(crate) fn wake(&mut self, node: usize) {
        let machine = &mut self.nodes[node];
        let incarnation = machine.incarnation;
        let Some(process) = machine.process.as_mut().filter(|process| !process.is_step_scheduled)
        else {
            return;
        };
        process.is_step_scheduled = true;
        let after_ns = duration_ns(self.simulation.wake_up_us, 1_000, &mut self.rng);
        self.schedule_in(after_ns, Event::Wake { node, incarnation });
    }

    fn step(&mut self, node: usize) {
        match self.nodes[node].step(self.now_ns) {
            Err(cause) => self.exited(node, cause),
            Ok(outputs) => {
                if let Some(process) = &self.nodes[node].process {
                    self.oracles.stepped(
                        self.now_ns,
                        node,
                        &process.replica,
                        process.applier.machine(),
                    );
                }
                self.execute(node, outputs);
            }
        }
    }

    /// Executes the outputs of a step. Pending faults are injected at a random point between them.
    fn execute(&mut self, node: usize, outputs: Vec<ReplicaOutput>) {
        let pending_faults =
            if outputs.is_empty() { None } else { self.pending_faults.remove(&node) };
        let Some(pending_faults) = pending_faults else {
            outputs.into_iter().for_each(|output| self.execute_output(node, output));
            return;
        };
        let done = if self.is_exact { 0 } else { self.rng.random_range(0..=outputs.len()) };
        let mut outputs = outputs.into_iter();
        outputs.by_ref().take(done).for_each(|output| self.execute_output(node, output));
        if let Some(process) = &mut self.nodes[node].process {
            process.remaining_outputs = outputs.collect();
        }
        for (fault, process_fault) in pending_faults {
            self.inject(fault, node, process_fault);
        }
        if self.nodes[node].is_running() {
            self.finish_step(node);
        }
    }

    fn finish_step(&mut self, node: usize) {
        let rest = self.nodes[node]
            .process
            .as_mut()
            .map(|process| std::mem::take(&mut process.remaining_outputs));
        self.execute(node, rest.unwrap_or_default());
    }

    /// Resumes a paused process. As in the server, everything that arrived during the pause is
    /// queued before its next step.
    pub(crate) fn resume(&mut self, node: usize) {
        self.finish_step(node);
        let held = self.held.remove(&node).unwrap_or_default();
        let (timers, arrivals): (Vec<_>, Vec<_>) = held
            .into_iter()
            .partition(|event| matches!(event, Event::Tick { .. } | Event::Wake { .. }));
        for event in arrivals.into_iter().chain(timers) {
            self.schedule_in(0, event);
        }
    }

    fn execute_output(&mut self, node: usize, output: ReplicaOutput) {
        let now_ns = self.now_ns;
        let incarnation = self.nodes[node].incarnation;
        let Some(process) = &mut self.nodes[node].process else { return };
        match output {
            ReplicaOutput::Persist(batch) => {
                self.oracles.persisting(now_ns, node, &process.replica, &batch);
                if process.persist(batch) {
                    self.schedule_write(node);
                }
            }
            ReplicaOutput::Apply(job) => process.unapplied.push(job),
            ReplicaOutput::CompactLog { up_to } => {
                process.compact_up_to = process.compact_up_to.max(up_to);
            }
            ReplicaOutput::Snapshot(job) => {
                if let SnapshotJob::Receive { snapshot, .. } = &job
                    && process
                        .replica
                        .raft()
                        .term_at(snapshot.index())
                        .is_some_and(|term| term != snapshot.term())
                {
                    self.oracles.durability.snapshot_conflicts(node, snapshot.index());
                }
                process.jobs.push_back(job);
                if process.jobs.len() == 1 {
                    self.schedule_snapshot_job(node, incarnation);
                }
            }
            ReplicaOutput::Send(message) => {
                self.oracles.sending(now_ns, node, &message);
                self.send(node, message);
            }
            ReplicaOutput::Answer { token, reply } => match process.waiting.remove(&token) {
                Some(requester) => self.check_and_reply(node, requester, reply),
                None => self.reply_to_operator(node, &reply),
            },
            ReplicaOutput::AnswerUnderLease { token, reply, valid_until_ms } => {
                let is_valid = self.nodes[node].process_ms(now_ns) < valid_until_ms;
                if let Some(status) = self.status_of(node)
                    && is_valid
                {
                    self.oracles.served_lease_read(now_ns, node, &status);
                }
                let process = self.nodes[node].process.as_mut();
                if let Some(requester) = process.and_then(|process| process.waiting.remove(&token))
                {
                    self.check_and_reply(
                        node,
                        requester,
                        if is_valid { reply } else { Reply::lease_expired() },
                    );
                }
            }
            ReplicaOutput::RoleChanged { term, role, .. } => {
                let leads = role == Role::Leader;
                let was_leader = std::mem::replace(&mut process.is_leader, leads);
                if leads {
                    self.trace.record_mark(now_ns, node, &format!("leads term {term}"));
                    let name = self.nodes[node].name.clone();
                    self.record(Observation::Leader { node: name, term: term.0 }.draft());
                    if self.operator.is_active {
                        // Request the changes at once, to test that a new leader rejects them until
                        // it has committed an entry of its own term.
                        self.request_changes(node);
                    }
                }
                if leads || was_leader {
                    let node = self.nodes[node].name.clone();
                    self.record(Observation::Role { node, leads, term: term.0 }.draft());
                }
            }
            ReplicaOutput::InvariantBroken { what } => self.invariant_broken(node, what),
            ReplicaOutput::SnapshotInstalled { .. } => self.snapshots_installed += 1,
            ReplicaOutput::RemovedFromCluster
            | ReplicaOutput::MembershipChanged { .. }
            | ReplicaOutput::FollowerLostLog { .. } => {}
        }
    }

    fn invariant_broken(&mut self, node: usize, what: String) {
        let name = self.nodes[node].name.clone();
        self.record(
            Observation::Invariant {
                name: None,
                node: name,
                what: what.clone(),
                line: None,
                age_ms: None,
            }
            .draft(),
        );
        // Like the server, keep running if a defect is enabled.
        if self.config.defect.is_empty() {
            self.exited(
                node,
                ExitCause { status: "broken invariant", may_be_disk: false, detail: what },
            );
        }
    }

    fn send(&mut self, node: usize, message: Message) {
        let to = position(message.to);
        if to >= self.nodes.len() {
            return;
        }
        let number = self.trace.record_send(self.now_ns, node, to, &message);
        if let Some(held) = self.held_links.get_mut(&(node, to)) {
            return held.push((message, number));
        }
        self.transmit(node, to, message, number);
    }

    /// Sends the messages held on a link, and stops holding new ones.
    pub(crate) fn release_link(&mut self, from: usize, to: usize) {
        for (message, number) in self.held_links.remove(&(from, to)).unwrap_or_default() {
            self.transmit(from, to, message, number);
        }
    }

    fn transmit(&mut self, node: usize, to: usize, message: Message, number: u64) {
        let arrivals = self.network.deliver(self.now_ns, node, to, size_bytes(&message));
        for (message, at_ns) in std::iter::repeat_n(message, arrivals.len()).zip(arrivals) {
            self.event_queue.push(at_ns, Event::Arrive { message, number });
        }
    }

    fn schedule_write(&mut self, node: usize) {
        let incarnation = self.nodes[node].incarnation;
        let takes_ns = duration_ns(self.simulation.log_write_us, 1_000, &mut self.rng);
        let takes_ns = takes_ns + self.nodes[node].slow_sync_ns;
        self.schedule_in(takes_ns, Event::WriteDone { node, incarnation });
    }

    fn on_write_done(&mut self, node: usize) {
        let Some(process) = &mut self.nodes[node].process else { return };
        match process.end_write() {
            Err(cause) => self.exited(node, cause),
            Ok(sequence) => {
                let has_more_work = process.begin_write();
                if let Some(sequence) = sequence {
                    self.oracles.durability.durable(node, sequence);
                }
                self.wake(node);
                if has_more_work {
                    self.schedule_write(node);
                }
            }
        }
    }

    fn schedule_snapshot_job(&mut self, node: usize, incarnation: u64) {
        let takes_ns = duration_ns(self.simulation.snapshot_us, 1_000, &mut self.rng);
        self.schedule_in(takes_ns, Event::SnapshotJobDone { node, incarnation });
    }

    fn on_snapshot_job_done(&mut self, node: usize) {
        let id = self.nodes[node].id();
        let incarnation = self.nodes[node].incarnation;
        let Some(process) = &mut self.nodes[node].process else { return };
        match process.end_job(id) {
            Err(cause) => self.exited(node, cause),
            Ok(event) => {
                let has_more_work = !process.jobs.is_empty();
                if let Some(event) = event {
                    let durability = &mut self.oracles.durability;
                    match &event {
                        SnapshotEvent::Taken(taken) => {
                            durability.snapshot_durable(node, taken.snapshot.index())
                        }
                        SnapshotEvent::Received(snapshot, _) => {
                            durability.snapshot_durable(node, snapshot.index())
                        }
                        SnapshotEvent::Other(_) => {}
                    }
                    self.enqueue(node, ReplicaInput::Snapshot(event));
                }
                if has_more_work {
                    self.schedule_snapshot_job(node, incarnation);
                }
            }
        }
    }

    fn on_request(&mut self, node: usize, requester: Requester, attempt: Attempt) {
        if self.nodes[node].process.is_none() {
            let detail = format!("no process listens on {}", self.addresses[node]);
            self.reply(
                node,
                requester,
                Reply::Failed { error: AttemptError::CannotConnect, detail },
            );
            return;
        }
        if !self.nodes[node].paused_by.is_empty() {
            self.held.entry(node).or_default().push(Event::Request { node, requester, attempt });
            return;
        }
        if let Some(process) = &mut self.nodes[node].process {
            process.accept_request(requester, attempt.body);
            self.wake(node);
        }
    }

    fn check_and_reply(&mut self, node: usize, requester: Requester, reply: Reply) {
        if let Reply::Ok(Success::Written(written)) = &reply {
            self.oracles.acknowledged(self.now_ns, node, written.index);
        }
        self.reply(node, requester, reply.with_address(|leader| Some(address_of(leader))));
    }

    fn reply(&mut self, node: usize, requester: Requester, reply: Reply) {
        let clients = self.nodes.len();
        if self.lost_replies.remove(&requester.client) || self.network.loses(node, clients) {
            return self.trace.record_call(
                (self.now_ns, None),
                requester.client,
                node,
                Some(&reply),
            );
        }
        let after_ns = self.network.latency_ns();
        self.trace.record_call(
            (self.now_ns, Some(self.now_ns + after_ns)),
            requester.client,
            node,
            Some(&reply),
        );
        let Requester { client, generation, request, .. } = requester;
        self.schedule_in(after_ns, Event::Reply { client, generation, request, reply });
    }

    pub(crate) fn send_request(&mut self, client: usize, attempt: Attempt) {
        let generation = self.clients[client].generation;
        let requester = Requester { client, generation, request: attempt.request };
        let clients = self.nodes.len();
        if self.network.loses(clients, attempt.node) {
            return self.trace.record_call((self.now_ns, None), client, attempt.node, None);
        }
        let after_ns = self.network.latency_ns();
        self.trace.record_call(
            (self.now_ns, Some(self.now_ns + after_ns)),
            client,
            attempt.node,
            None,
        );
        self.schedule_in(after_ns, Event::Request { node: attempt.node, requester, attempt });
    }

    /// Kills the process on `node`, optionally with a power loss. Its waiting clients see their
    /// connections close.
    pub(crate) fn kill(&mut self, node: usize, power: Option<PowerLoss>) {
        let rng = &mut self.rng;
        let is_exact = self.is_exact;
        let mut choose = |limit: u64| if is_exact { 0 } else { rng.random_range(0..=limit) };
        let requesters = self.nodes[node].kill(&mut choose);
        if let Some(loss) = power {
            // Of the unsynced data, nothing survives a quarter of the time, everything survives
            // another quarter, and a random part survives otherwise. With uniformly random lengths,
            // a write that has its full length but lacks some blocks would almost never occur.
            self.nodes[node].disk.lose_power(&mut |limit| match loss {
                PowerLoss::Everything => 0,
                // The disk calls this with `HOLE_LIMIT` for each block of the surviving prefix, and
                // loses the block if the result is 0. A torn write has no such holes, so never
                // return 0.
                PowerLoss::Torn if limit == SimulatedDisk::HOLE_LIMIT => limit,
                PowerLoss::Torn | PowerLoss::Reordered => match choose(3) {
                    0 => 0,
                    1 => limit,
                    _ => choose(limit),
                },
            });
        }
        self.held.remove(&node);
        self.pending_faults.remove(&node);
        for requester in requesters {
            let detail = format!("{} closed the connection", self.addresses[node]);
            self.reply(
                node,
                requester,
                Reply::Failed { error: AttemptError::ConnectionLost, detail },
            );
        }
    }

    pub(crate) fn exited(&mut self, node: usize, cause: ExitCause) {
        let is_fault = cause.may_be_disk && self.nemesis.breaks_disk_of(node);
        let exit = Observation::Exit {
            is_restarted: false,
            node: self.nodes[node].name.clone(),
            status: ExitStatus::Other(cause.status.to_owned()),
            expected: is_fault,
            environment: None,
            log: vec![cause.detail],
            log_file: None,
        };
        self.record(exit.draft());
        self.trace.record_mark(self.now_ns, node, "exits");
        self.nemesis.note_exit(node, is_fault);
        self.kill(node, None);
    }

    pub(crate) fn is_violated(&self) -> bool {
        !self.oracles.violations.is_empty()
    }

    /// Returns the Raft status of `node`, or `None` if it is down.
    pub(crate) fn status_of(&self, node: usize) -> Option<Status> {
        Some(self.nodes[node].process.as_ref()?.replica.raft().status())
    }

    /// Returns the index and Raft status of every node that has a process.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = (usize, Status)> {
        (0..self.nodes.len()).filter_map(move |node| Some((node, self.status_of(node)?)))
    }

    /// Returns the term and the node index of each node that considers itself leader, newest term
    /// first.
    pub(crate) fn leading(&self) -> Vec<(Term, usize)> {
        let leaders = self.statuses().filter(|(_, status)| status.role == Role::Leader);
        let mut leading: Vec<_> = leaders.map(|(node, status)| (status.term, node)).collect();
        leading.sort_unstable_by(|one, other| other.cmp(one));
        leading
    }
}

/// The member IDs of one node differ by multiples of this value. A node that rejoins gets an ID
/// above all earlier ones: for example, n3 is member 3 and then 1003. The value exceeds any
/// cluster's node count, so IDs of different nodes never collide.
pub(crate) const ID_STEP: u64 = 1_000;

/// Returns the index of the node that hosts `member`.
pub(crate) fn position(member: NodeId) -> usize {
    (member.0.saturating_sub(1) % ID_STEP) as usize
}

pub(crate) fn address_of(member: NodeId) -> String {
    format!("n{}:7000", position(member) + 1)
}
