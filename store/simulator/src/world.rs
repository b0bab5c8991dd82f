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
use labrys_config::TestConfig;
use labrys_faults::types::{PowerLoss, Schedule};
use labrys_history::{Draft, Event as HistoryEvent};
use labrys_raft::{Config, Message, NodeId, Role, Status, Term};
use labrys_seed::Rng;
use labrys_store::client::AttemptError;
use labrys_store::client::logic::{Attempt, ClientOptions, Reply, Success};
use labrys_store::disk::SimulatedDisk;
use labrys_store::server::{
    ReplicaInput, ReplicaOutput, ServerOptions, SnapshotEvent, SnapshotJob,
};
use labrys_workloads::generator::{Thread, Threads};
use rand::RngExt as _;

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
    Process { node: usize, incarnation: u64, due: Due },
    Arrive { message: Message, number: usize },
    Request { node: usize, requester: Requester, attempt: Attempt },
    Reply { requester: Requester, reply: Reply },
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

/// What a process has scheduled for itself.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Due {
    /// Its timer fires.
    Tick,
    /// It handles its inbox.
    Wake,
    WriteDone,
    SnapshotJobDone,
}

/// A process fault, which can be injected in the middle of a step.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ProcessFault {
    Kill,
    PowerCut(PowerLoss),
    Pause,
}

pub struct World {
    pub(crate) config: TestConfig,
    pub(crate) simulation: SimulationOptions,
    pub(crate) client_options: ClientOptions,
    /// The nodes' Raft configuration, except for the ID and the seed.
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
    pub(crate) held_links: BTreeMap<(usize, usize), Vec<(Message, usize)>>,
    /// Clients whose next reply is lost.
    pub(crate) lost_replies: BTreeSet<usize>,
    /// Completions not yet delivered to the generator.
    pub(crate) completed: Vec<(Thread, HistoryEvent)>,
}

pub(crate) const MILLISECOND: u64 = 1_000_000;

impl World {
    pub(crate) fn new(
        crate::Config { test: config, simulation }: &crate::Config,
        client_options: ClientOptions,
        options: ServerOptions,
        schedule: &Schedule,
    ) -> World {
        let seed = config.seed.fork("simulation");
        let mut rng = seed.fork("world").rng();
        let applier_lags =
            simulation.randomize_store && seed.fork("applier").rng().random_ratio(1, 4);
        let nodes: Vec<SimulatedNode> = (1..=config.nodes as u64)
            .map(|id| {
                let clock = NodeClock::starting_at(rng.random_range(0..3_600_000 * MILLISECOND));
                let mut options = options.clone();
                options.raft.id = NodeId(id);
                options.raft.seed = config.seed.fork("store").fork_index(id).0;
                SimulatedNode::new(options, clock, applier_lags)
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
            oracles: Oracles::new(config.checks),
            trace: Trace::default(),
            handled: 0,
            snapshots_installed: 0,
            scheduled_ns: None,
            is_exact: false,
            held_links: BTreeMap::new(),
            lost_replies: BTreeSet::new(),
            completed: Vec::new(),
            nodes,
            raft: options.raft,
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

    /// Schedules an event for the current process on `node`.
    fn schedule_on(&mut self, node: usize, after_ns: u64, due: Due) {
        let incarnation = self.nodes[node].incarnation;
        self.schedule_in(after_ns, Event::Process { node, incarnation, due });
    }

    /// Notes an event of `node` in the trace.
    pub(crate) fn mark(&mut self, node: usize, label: &str) {
        self.trace.record_mark(self.now_ns, node, label);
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
            Event::Reply { requester, reply } => self.on_reply(requester, reply),
            Event::ClientWake { client, generation } => self.on_client_wake(client, generation),
            Event::PollWatch { client, watch } => self.poll_watch(client, watch),
            Event::Schedule => self.scheduled_ns = None,
            Event::ProcessFault { fault, node } => self.inject_now(fault, node),
            Event::NemesisDone => self.nemesis_done(),
            Event::Reconcile => self.reconcile(),
            Event::Start { node, incarnation } => self.start_now(node, incarnation),
            Event::Process { node, incarnation, .. }
                if incarnation != self.nodes[node].incarnation => {}
            Event::Process { node, .. } => self.on_process_event(node, event),
            Event::Arrive { ref message, .. } => self.on_process_event(position(message.to), event),
        }
        true
    }

    /// Handles an event for a process, or defers it while the process is paused.
    fn on_process_event(&mut self, node: usize, event: Event) {
        let machine = &self.nodes[node];
        if machine.process.is_none() {
            return;
        }
        if !machine.paused_by.is_empty() {
            self.held.entry(node).or_default().push(event);
            return;
        }
        match event {
            Event::Process { due: Due::Tick, .. } => {
                self.schedule_tick(node);
                self.step(node);
            }
            Event::Process { due: Due::Wake, .. } => self.step(node),
            Event::Process { due: Due::WriteDone, .. } => self.on_write_done(node),
            Event::Process { due: Due::SnapshotJobDone, .. } => self.on_snapshot_job_done(node),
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
                if let Some(process) = &self.nodes[node].process {
                    self.oracles.started(self.now_ns, node, &process.replica);
                    self.oracles.stepped(self.now_ns, node, process);
                }
                self.mark(node, "starts");
                self.schedule_tick(node);
            }
            Err(cause) => self.exited(node, cause),
        }
    }

    /// The interval is a quarter of the heartbeat interval, as in the server.
    fn schedule_tick(&mut self, node: usize) {
        let after_ns = (self.raft.heartbeat_interval_ms / 4).max(1) * MILLISECOND;
        self.schedule_on(node, after_ns, Due::Tick);
    }

    pub(crate) fn election_timeout_ns(&self) -> u64 {
        self.raft.election_timeout_ms.saturating_mul(MILLISECOND)
    }

    pub(crate) fn recovery_timeout_ns(&self) -> u64 {
        u64::try_from(self.config.recovery_timeout().as_nanos()).unwrap_or(u64::MAX)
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
        if let Some(process) = &mut self.nodes[node].process
            && !process.is_step_scheduled
        {
            process.is_step_scheduled = true;
            let after_ns = duration_ns(self.simulation.wake_up_us, 1_000, &mut self.rng);
            self.schedule_on(node, after_ns, Due::Wake);
        }
    }

    fn step(&mut self, node: usize) {
        match self.nodes[node].step(self.now_ns) {
            Err(cause) => self.exited(node, cause),
            Ok(outputs) => {
                if let Some(process) = &self.nodes[node].process {
                    self.oracles.stepped(self.now_ns, node, process);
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
            .partition(|event| matches!(event, Event::Process { due: Due::Tick | Due::Wake, .. }));
        for event in arrivals.into_iter().chain(timers) {
            self.schedule_in(0, event);
        }
    }

    fn execute_output(&mut self, node: usize, output: ReplicaOutput) {
        let now_ns = self.now_ns;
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
                    self.schedule_snapshot_job(node);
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
                let status = process.replica.raft().status();
                let requester = process.waiting.remove(&token);
                let reply = if self.nodes[node].process_ms(now_ns) < valid_until_ms {
                    self.oracles.served_lease_read(now_ns, node, &status);
                    reply
                } else {
                    Reply::lease_expired()
                };
                if let Some(requester) = requester {
                    self.check_and_reply(node, requester, reply);
                }
            }
            ReplicaOutput::RoleChanged { term, role, .. } => {
                let leads = role == Role::Leader;
                let was_leader = std::mem::replace(&mut process.is_leader, leads);
                if leads {
                    self.mark(node, &format!("leads term {term}"));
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
                    let role =
                        Observation::Role { node, leads, term: term.0, ages_ms: Some((0, 0)) };
                    self.record(role.draft());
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

    fn transmit(&mut self, node: usize, to: usize, message: Message, number: usize) {
        let arrivals = self.network.deliver(self.now_ns, node, to, size_bytes(&message));
        for (message, at_ns) in std::iter::repeat_n(message, arrivals.len()).zip(arrivals) {
            self.event_queue.push(at_ns, Event::Arrive { message, number });
        }
    }

    fn schedule_write(&mut self, node: usize) {
        let takes_ns = duration_ns(self.simulation.log_write_us, 1_000, &mut self.rng);
        self.schedule_on(node, takes_ns + self.nodes[node].slow_sync_ns, Due::WriteDone);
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

    fn schedule_snapshot_job(&mut self, node: usize) {
        let takes_ns = duration_ns(self.simulation.snapshot_us, 1_000, &mut self.rng);
        self.schedule_on(node, takes_ns, Due::SnapshotJobDone);
    }

    fn on_snapshot_job_done(&mut self, node: usize) {
        let id = self.nodes[node].id();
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
                    self.schedule_snapshot_job(node);
                }
            }
        }
    }

    fn on_request(&mut self, node: usize, requester: Requester, attempt: Attempt) {
        let machine = &mut self.nodes[node];
        let Some(process) = &mut machine.process else {
            let detail = format!("no process listens on {}", self.addresses[node]);
            return self.reply(node, requester, Reply::failed(AttemptError::CannotConnect, detail));
        };
        if machine.paused_by.is_empty() {
            process.accept_request(requester, attempt.body);
            self.wake(node);
        } else {
            self.held.entry(node).or_default().push(Event::Request { node, requester, attempt });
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
        let is_lost =
            self.lost_replies.remove(&requester.client) || self.network.loses(node, clients);
        let arrives_ns = (!is_lost).then(|| self.now_ns + self.network.latency_ns());
        self.trace.record_call(self.now_ns, arrives_ns, requester.client, node, Some(&reply));
        if let Some(at_ns) = arrives_ns {
            self.event_queue.push(at_ns, Event::Reply { requester, reply });
        }
    }

    pub(crate) fn send_request(&mut self, client: usize, attempt: Attempt) {
        let generation = self.clients[client].generation;
        let requester = Requester { client, generation, request: attempt.request };
        let clients = self.nodes.len();
        let node = attempt.node;
        let is_lost = self.network.loses(clients, node);
        let arrives_ns = (!is_lost).then(|| self.now_ns + self.network.latency_ns());
        self.trace.record_call(self.now_ns, arrives_ns, client, node, None);
        if let Some(at_ns) = arrives_ns {
            self.event_queue.push(at_ns, Event::Request { node, requester, attempt });
        }
    }

    /// Kills the process on `node`, optionally with a power loss. Its waiting clients see their
    /// connections close.
    pub(crate) fn kill(&mut self, node: usize, power: Option<PowerLoss>) {
        let mut choose =
            |limit: u64| if self.is_exact { 0 } else { self.rng.random_range(0..=limit) };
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
            self.reply(node, requester, Reply::failed(AttemptError::ConnectionLost, detail));
        }
    }

    pub(crate) fn exited(&mut self, node: usize, cause: ExitCause) {
        let is_fault = cause.may_be_disk && self.nemesis.breaks_disk_of(&self.nodes[node].name);
        let exit = Observation::Exit {
            is_restarted: false,
            unix_ms: None,
            node: self.nodes[node].name.clone(),
            status: ExitStatus::Other(cause.status.to_owned()),
            expected: is_fault,
            excuse: is_fault.then_some(labrys_checker::observer::ExitExcuse::DiskError),
            environment: None,
            log: vec![cause.detail],
            log_file: None,
        };
        self.record(exit.draft());
        self.mark(node, "exits");
        if is_fault {
            self.nemesis.note_exit(&self.nodes[node].name);
        }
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
