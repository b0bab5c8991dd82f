//! [`World`]: machines, links, clients and time, in one thread.
//!
//! Everything that happens is an `Event` on one agenda; handling one plans others. All randomness comes from named sub-streams of
//! the run's seed, and nothing is asked of the real world, so a run is a function of its configuration.
//!
//! A node is the code of the server without its threads: what the node loop, the disk thread and the snapshot thread do is done
//! here, in the order of the agenda. A process can be ended or stopped between any two things that a step of it wants done, and in
//! the middle of a write.

use std::collections::{BTreeMap, BTreeSet};

use labrys_harness::config::{Checks, TestConfig};
use labrys_harness::system::Observation;
use labrys_history::{Draft, Event as Recorded};
use labrys_nemesis::{PowerLoss, Schedule};
use labrys_seed::Rng;
use labrys_store::client::AttemptError;
use labrys_store::client::logic::{Attempt, ClientOptions, Reply, RequestId, Success};
use labrys_store::disk::SimulatedDisk;
use labrys_store::raft::{Config, Message, NodeId, Role, Status, Term};
use labrys_store::server::{ReplicaInput, ReplicaOutput, ServerOptions, SnapshotEvent, SnapshotJob};
use labrys_workloads::generator::{Thread, Threads};
use rand::Rng as _;

use crate::agenda::Agenda;
use crate::clock::NodeClock;
use crate::environment::duration_ns;
use crate::faults::Nemesis;
use crate::interpreter::ClientThread;
use crate::members::Operator;
use crate::network::{Network, size_bytes};
use crate::node::{Asker, ExitCause, SimulatedNode};
use crate::oracles::Oracles;
use crate::trace::Trace;
use crate::watches::Watch;

/// What happens. Of a process: only if it is still the one that it was planned for.
#[derive(Debug)]
pub(crate) enum Event {
    Start { node: usize, life: u64 },
    // It looks at the time.
    Tick { node: usize, life: u64 },
    // It looks at its inbox.
    Wake { node: usize, life: u64 },
    // Its disk has written.
    Written { node: usize, life: u64 },
    // A piece of work with its snapshot files is done.
    Worked { node: usize, life: u64 },
    Arrive { message: Message, number: u64 },
    Ask { node: usize, asker: Asker, attempt: Attempt },
    Reply { client: usize, generation: u64, request: RequestId, reply: Reply },
    // A client looks at the time.
    ClientWake { client: usize, generation: u64 },
    // A client looks at what a node has to tell a watch.
    Look { client: usize, watch: Watch },
    // The generator is asked.
    Schedule,
    // A fault is injected, if it was not in the middle of a step before.
    ProcessFault { fault: u64, node: usize },
    // The nemesis knows what became of a fault.
    NemesisDone,
    // The operator looks at the cluster.
    Operate,
}

/// A fault of a process, which can be injected in the middle of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessFault {
    Kill,
    PowerCut,
    Pause,
}

pub struct World {
    pub(crate) config: TestConfig,
    pub(crate) client_options: ClientOptions,
    /// How the first node behaves, and all others but for their seeds.
    pub(crate) raft: Config,
    pub(crate) now_ns: u64,
    /// When the history begins.
    pub(crate) origin_ns: u64,
    pub(crate) agenda: Agenda<Event>,
    /// What stopped processes will see when they go on.
    held: BTreeMap<usize, Vec<Event>>,
    pub(crate) nodes: Vec<SimulatedNode>,
    /// The faults that wait for the next step of a node.
    pub(crate) pending_faults: BTreeMap<usize, Vec<(u64, ProcessFault)>>,
    pub(crate) network: Network,
    pub(crate) rng: Rng,
    pub(crate) clients: Vec<ClientThread>,
    pub(crate) addresses: Vec<String>,
    pub(crate) threads: Threads,
    pub(crate) nemesis: Nemesis,
    pub(crate) operator: Operator,
    pub(crate) history: Vec<Recorded>,
    pub(crate) oracles: Oracles,
    /// What is drawn afterwards, if anything.
    pub trace: Trace,
    /// How often a node took over the snapshot of another one.
    pub(crate) snapshots_installed: u64,
    pub(crate) handled: u64,
    pub(crate) scheduled_ns: Option<u64>,
    /// What happens is the same every time: of a disk's unfinished work nothing is left.
    pub(crate) is_exact: bool,
    /// Messages of links, from sender to receiver, that wait until they are released.
    pub(crate) held_links: BTreeMap<(usize, usize), Vec<(Message, u64)>>,
    /// Clients whose next reply is lost.
    pub(crate) lost_replies: BTreeSet<usize>,
    /// Operations that have ended, and of which the generator does not know yet.
    pub(crate) completed: Vec<(Thread, Recorded)>,
}

const MILLISECOND: u64 = 1_000_000;

impl World {
    pub(crate) fn new(
        config: &TestConfig,
        client_options: ClientOptions,
        options: impl Fn(u64) -> ServerOptions,
        schedule: &Schedule,
    ) -> World {
        let seed = config.seed.fork("simulation");
        let mut rng = seed.fork("world").rng();
        let nodes: Vec<SimulatedNode> = (1..=config.nodes as u64)
            .map(|id| {
                let clock = NodeClock::starting_at(rng.random_range(0..3_600_000 * MILLISECOND));
                SimulatedNode::new(options(id), clock)
            })
            .collect();
        World {
            now_ns: 0,
            origin_ns: u64::MAX,
            agenda: Agenda::default(),
            held: BTreeMap::new(),
            pending_faults: BTreeMap::new(),
            network: Network::new(config.simulation.message_us, seed.fork("network").rng()),
            rng,
            clients: (0..config.threads()).map(ClientThread::new).collect(),
            addresses: nodes.iter().map(|node| address_of(node.id())).collect(),
            threads: Threads::new(config.threads(), config.seed.fork("interpreter").fork("threads")),
            nemesis: Nemesis::new(schedule, config.seed.fork("nemesis")),
            operator: Operator::new(nodes.iter().map(|node| node.id()), seed.fork("operator")),
            history: Vec::new(),
            oracles: if config.checks == Checks::BlackBox { Oracles::off() } else { Oracles::default() },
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
        }
    }

    /// Nanoseconds since the beginning of the history; 0 before it.
    pub(crate) fn time_ns(&self) -> u64 {
        self.now_ns.saturating_sub(self.origin_ns)
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ns / MILLISECOND
    }

    pub(crate) fn plan_in(&mut self, after_ns: u64, event: Event) {
        self.agenda.plan(self.now_ns + after_ns, event);
    }

    pub(crate) fn record(&mut self, draft: Draft) -> Recorded {
        let event = draft.at(self.history.len() as u64, self.time_ns());
        self.history.push(event.clone());
        event
    }

    /// Handles the next event; false: nothing will ever happen again.
    pub(crate) fn advance(&mut self) -> bool {
        let Some((at_ns, event)) = self.agenda.take() else { return false };
        self.now_ns = self.now_ns.max(at_ns);
        self.handled += 1;
        match event {
            Event::Ask { node, asker, attempt } => self.asked(node, asker, attempt),
            Event::Reply { client, generation, request, reply } => {
                self.replied(client, generation, request, reply);
            }
            Event::ClientWake { client, generation } => self.client_wakes(client, generation),
            Event::Look { client, watch } => self.look(client, watch),
            Event::Schedule => self.scheduled_ns = None,
            Event::ProcessFault { fault, node } => self.inject_now(fault, node),
            Event::NemesisDone => self.nemesis_done(),
            Event::Operate => self.operate(),
            Event::Start { node, life } => self.start_now(node, life),
            event => self.of_process(event),
        }
        true
    }

    /// What is done by a process waits while it is stopped.
    fn of_process(&mut self, event: Event) {
        let (node, life) = match &event {
            Event::Tick { node, life }
            | Event::Wake { node, life }
            | Event::Written { node, life }
            | Event::Worked { node, life } => (*node, *life),
            Event::Arrive { message, .. } => {
                let node = position(message.to);
                (node, self.nodes[node].lives)
            }
            _ => return,
        };
        let machine = &self.nodes[node];
        if machine.process.is_none() || machine.lives != life {
            return;
        }
        if !machine.stopped_by.is_empty() {
            self.held.entry(node).or_default().push(event);
            return;
        }
        match event {
            Event::Tick { .. } => {
                self.plan_tick(node);
                self.step(node);
            }
            Event::Wake { .. } => self.step(node),
            Event::Written { .. } => self.written(node),
            Event::Worked { .. } => self.worked(node),
            Event::Arrive { message, number } => {
                self.trace.arrived(number, self.now_ns);
                self.put_in(node, ReplicaInput::Receive(message));
            }
            _ => {}
        }
    }

    /// Starts a process on a node, a little later.
    pub(crate) fn start(&mut self, node: usize) {
        let after_ns = duration_ns(self.config.simulation.start_ms, MILLISECOND, &mut self.rng);
        let life = self.nodes[node].lives;
        self.plan_in(after_ns, Event::Start { node, life });
    }

    fn start_now(&mut self, node: usize, life: u64) {
        let machine = &mut self.nodes[node];
        if machine.process.is_some() || machine.lives != life || !machine.down_by.is_empty() {
            return;
        }
        match machine.start(self.now_ns) {
            Ok(()) => {
                self.network.reset(node);
                let machine = &self.nodes[node];
                if let Some(process) = &machine.process {
                    self.oracles.started(self.now_ns, node, &process.replica);
                    self.oracles.stepped(self.now_ns, node, &process.replica);
                }
                self.trace.mark(self.now_ns, node, "starts");
                self.plan_tick(node);
            }
            Err(cause) => self.exited(node, cause),
        }
    }

    fn plan_tick(&mut self, node: usize) {
        let life = self.nodes[node].lives;
        self.plan_in(self.tick_ns(), Event::Tick { node, life });
    }

    /// As the server's loop: a quarter of the heartbeat interval.
    fn tick_ns(&self) -> u64 {
        (self.raft.heartbeat_interval_ms / 4).max(1) * MILLISECOND
    }

    pub(crate) fn election_timeout_ns(&self) -> u64 {
        self.raft.election_timeout_ms.saturating_mul(MILLISECOND)
    }

    /// Something arrives at a process, which will look at it soon.
    pub(crate) fn put_in(&mut self, node: usize, input: ReplicaInput) {
        if let Some(process) = &mut self.nodes[node].process {
            process.inbox.push(input);
            self.wake(node);
        }
    }

    /// A process looks at what has arrived, and at its clock.
    pub(crate) fn wake(&mut self, node: usize) {
        let machine = &mut self.nodes[node];
        let life = machine.lives;
        let Some(process) = machine.process.as_mut().filter(|process| !process.is_awake) else { return };
        process.is_awake = true;
        let after_ns = duration_ns(self.config.simulation.wake_up_us, 1_000, &mut self.rng);
        self.plan_in(after_ns, Event::Wake { node, life });
    }

    fn step(&mut self, node: usize) {
        match self.nodes[node].step(self.now_ns) {
            Err(cause) => self.exited(node, cause),
            Ok(outputs) => {
                if let Some(process) = &self.nodes[node].process {
                    self.oracles.stepped(self.now_ns, node, &process.replica);
                }
                self.carry_out(node, outputs);
            }
        }
    }

    /// Carries out what a step wants done; a fault that waited for such a moment is injected somewhere in between.
    fn carry_out(&mut self, node: usize, outputs: Vec<ReplicaOutput>) {
        let pending_faults = if outputs.is_empty() { None } else { self.pending_faults.remove(&node) };
        let Some(pending_faults) = pending_faults else {
            outputs.into_iter().for_each(|output| self.do_output(node, output));
            return;
        };
        let done = if self.is_exact { 0 } else { self.rng.random_range(0..=outputs.len()) };
        let mut outputs = outputs.into_iter();
        outputs.by_ref().take(done).for_each(|output| self.do_output(node, output));
        if let Some(process) = &mut self.nodes[node].process {
            process.rest = outputs.collect();
        }
        for (fault, process_fault) in pending_faults {
            self.inject(fault, node, process_fault);
        }
        if self.nodes[node].is_running() {
            self.go_on(node);
        }
    }

    fn go_on(&mut self, node: usize) {
        let rest = self.nodes[node].process.as_mut().map(|process| std::mem::take(&mut process.rest));
        self.carry_out(node, rest.unwrap_or_default());
    }

    /// A process goes on after a stop. What has arrived in that time is in its queue when it first looks, as in the server.
    pub(crate) fn resume(&mut self, node: usize) {
        self.go_on(node);
        let held = self.held.remove(&node).unwrap_or_default();
        let (checks, arrivals): (Vec<_>, Vec<_>) =
            held.into_iter().partition(|event| matches!(event, Event::Tick { .. } | Event::Wake { .. }));
        for event in arrivals.into_iter().chain(checks) {
            self.plan_in(0, event);
        }
    }

    fn do_output(&mut self, node: usize, output: ReplicaOutput) {
        let now_ns = self.now_ns;
        let life = self.nodes[node].lives;
        let Some(process) = &mut self.nodes[node].process else { return };
        match output {
            ReplicaOutput::Persist(batch) => {
                self.oracles.persisting(now_ns, node, &process.replica, &batch);
                if process.persist(batch) {
                    self.plan_write(node);
                }
            }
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
                    self.plan_work(node, life);
                }
            }
            ReplicaOutput::Send(message) => {
                self.oracles.sending(now_ns, node, &message);
                self.send(node, message);
            }
            ReplicaOutput::Answer { token, reply } => match process.waiting.remove(&token) {
                Some(asker) => self.answer(node, asker, reply),
                None => self.answer_operator(node, &reply),
            },
            ReplicaOutput::AnswerUnderLease { token, reply, valid_until_ms } => {
                let is_valid = self.nodes[node].process_ms(now_ns) < valid_until_ms;
                if let Some(status) = self.status_of(node).filter(|_| is_valid) {
                    self.oracles.answered_under_lease(now_ns, node, &status);
                }
                let process = self.nodes[node].process.as_mut();
                if let Some(asker) = process.and_then(|process| process.waiting.remove(&token)) {
                    self.answer(node, asker, if is_valid { reply } else { Reply::lease_is_over() });
                }
            }
            ReplicaOutput::RoleChanged { term, role, .. } => {
                if role == Role::Leader {
                    self.trace.mark(now_ns, node, &format!("leads term {term}"));
                    let name = self.nodes[node].name.clone();
                    self.record(Observation::Leader { node: name, term: term.0 }.draft());
                    if self.operator.is_active {
                        // Before it has committed anything, when it must refuse.
                        self.request_changes(node);
                    }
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
        self.record(Observation::Invariant { node: name, what: what.clone() }.draft());
        // As the server does: with a defect switched on it goes on.
        if self.config.defect.is_empty() {
            self.exited(node, ExitCause { status: "broken invariant", may_be_disk: false, detail: what });
        }
    }

    fn send(&mut self, node: usize, message: Message) {
        let to = position(message.to);
        if to >= self.nodes.len() {
            return;
        }
        let number = self.trace.sent(self.now_ns, node, to, &message);
        if let Some(held) = self.held_links.get_mut(&(node, to)) {
            return held.push((message, number));
        }
        self.transmit(node, to, message, number);
    }

    /// The messages of a link that have waited go on, and later ones do not wait.
    pub(crate) fn release_link(&mut self, from: usize, to: usize) {
        for (message, number) in self.held_links.remove(&(from, to)).unwrap_or_default() {
            self.transmit(from, to, message, number);
        }
    }

    fn transmit(&mut self, node: usize, to: usize, message: Message, number: u64) {
        let arrivals = self.network.deliver(self.now_ns, node, to, size_bytes(&message));
        for (message, at_ns) in std::iter::repeat_n(message, arrivals.len()).zip(arrivals) {
            self.agenda.plan(at_ns, Event::Arrive { message, number });
        }
    }

    fn plan_write(&mut self, node: usize) {
        let life = self.nodes[node].lives;
        let takes_ns = duration_ns(self.config.simulation.log_write_us, 1_000, &mut self.rng);
        let takes_ns = takes_ns + self.nodes[node].slow_sync_ns;
        self.plan_in(takes_ns, Event::Written { node, life });
    }

    fn written(&mut self, node: usize) {
        let Some(process) = &mut self.nodes[node].process else { return };
        match process.end_write() {
            Err(cause) => self.exited(node, cause),
            Ok(sequence) => {
                let again = process.begin_write();
                if let Some(sequence) = sequence {
                    self.oracles.durability.durable(node, sequence);
                }
                self.wake(node);
                if again {
                    self.plan_write(node);
                }
            }
        }
    }

    fn plan_work(&mut self, node: usize, life: u64) {
        let takes_ns = duration_ns(self.config.simulation.snapshot_us, 1_000, &mut self.rng);
        self.plan_in(takes_ns, Event::Worked { node, life });
    }

    fn worked(&mut self, node: usize) {
        let id = self.nodes[node].id();
        let life = self.nodes[node].lives;
        let Some(process) = &mut self.nodes[node].process else { return };
        match process.end_job(id) {
            Err(cause) => self.exited(node, cause),
            Ok(event) => {
                let again = !process.jobs.is_empty();
                if let Some(event) = event {
                    if let SnapshotEvent::Taken(snapshot) | SnapshotEvent::Received(snapshot, _) = &event {
                        self.oracles.durability.snapshot_durable(node, snapshot.index());
                    }
                    self.put_in(node, ReplicaInput::Snapshot(event));
                }
                if again {
                    self.plan_work(node, life);
                }
            }
        }
    }

    fn asked(&mut self, node: usize, asker: Asker, attempt: Attempt) {
        if self.nodes[node].process.is_none() {
            let detail = format!("no process listens on {}", self.addresses[node]);
            self.reply(node, asker, Reply::Failed { error: AttemptError::CannotConnect, detail });
            return;
        }
        if !self.nodes[node].stopped_by.is_empty() {
            self.held.entry(node).or_default().push(Event::Ask { node, asker, attempt });
            return;
        }
        if let Some(process) = &mut self.nodes[node].process {
            process.ask(asker, attempt.body);
            self.wake(node);
        }
    }

    fn answer(&mut self, node: usize, asker: Asker, reply: Reply) {
        if let Reply::Ok(Success::Written(written)) = &reply {
            self.oracles.acknowledged(self.now_ns, node, written.index);
        }
        self.reply(node, asker, reply.with_address(|leader| Some(address_of(leader))));
    }

    fn reply(&mut self, node: usize, asker: Asker, reply: Reply) {
        let clients = self.nodes.len();
        if self.lost_replies.remove(&asker.client) || self.network.loses(node, clients) {
            return self.trace.called((self.now_ns, None), asker.client, node, Some(&reply));
        }
        let after_ns = self.network.latency_ns();
        self.trace.called((self.now_ns, Some(self.now_ns + after_ns)), asker.client, node, Some(&reply));
        let Asker { client, generation, request, .. } = asker;
        self.plan_in(after_ns, Event::Reply { client, generation, request, reply });
    }

    pub(crate) fn ask(&mut self, client: usize, attempt: Attempt) {
        let generation = self.clients[client].generation;
        let asker = Asker { client, generation, request: attempt.request };
        let clients = self.nodes.len();
        if self.network.loses(clients, attempt.node) {
            return self.trace.called((self.now_ns, None), client, attempt.node, None);
        }
        let after_ns = self.network.latency_ns();
        self.trace.called((self.now_ns, Some(self.now_ns + after_ns)), client, attempt.node, None);
        self.plan_in(after_ns, Event::Ask { node: attempt.node, asker, attempt });
    }

    /// The process on a node is ended; those who waited for it learn that their connection is gone.
    pub(crate) fn kill(&mut self, node: usize, power: Option<PowerLoss>) {
        let (rng, is_exact) = (&mut self.rng, self.is_exact);
        let mut choose = |limit: u64| if is_exact { 0 } else { rng.random_range(0..=limit) };
        let askers = self.nodes[node].kill(&mut choose);
        if let Some(loss) = power {
            // Of what was on its way, everything or nothing as often as a part: with equal chances for every length, a write that has
            // its length but not all its blocks would hardly ever be seen.
            self.nodes[node].disk.lose_power(&mut |limit| match loss {
                PowerLoss::Everything => 0,
                // The disk asks so of each block of a prefix, of which 0 is a hole.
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
        for asker in askers {
            let detail = format!("{} closed the connection", self.addresses[node]);
            self.reply(node, asker, Reply::Failed { error: AttemptError::ConnectionLost, detail });
        }
    }

    fn exited(&mut self, node: usize, cause: ExitCause) {
        let is_fault = cause.may_be_disk && self.nemesis.breaks_disk_of(node);
        let exit = Observation::Exit {
            node: self.nodes[node].name.clone(),
            status: cause.status.to_owned(),
            expected: is_fault,
            environment: None,
            log: vec![cause.detail],
            log_file: None,
        };
        self.record(exit.draft());
        self.trace.mark(self.now_ns, node, "dies");
        self.nemesis.note_exit(node, is_fault);
        self.kill(node, None);
    }

    pub(crate) fn is_violated(&self) -> bool {
        !self.oracles.violations.is_empty()
    }

    /// What the process on a node says of itself, if one runs.
    pub(crate) fn status_of(&self, node: usize) -> Option<Status> {
        Some(self.nodes[node].process.as_ref()?.replica.raft().status())
    }

    /// The same of all nodes on which a process runs, with their positions.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = (usize, Status)> {
        (0..self.nodes.len()).filter_map(move |node| Some((node, self.status_of(node)?)))
    }

    /// The nodes that consider themselves the leader, with the terms that they lead, the newest first.
    pub(crate) fn leading(&self) -> Vec<(Term, usize)> {
        let leaders = self.statuses().filter(|(_, status)| status.role == Role::Leader);
        let mut leading: Vec<_> = leaders.map(|(node, status)| (status.term, node)).collect();
        leading.sort_unstable_by(|one, other| other.cmp(one));
        leading
    }
}

/// A node that comes back as a new member gets a new id, above all that were in use: n3 is member 3, then 1003. There are never so many nodes.
pub(crate) const ID_STEP: u64 = 1_000;

/// The position of the node on which a member runs.
pub(crate) fn position(member: NodeId) -> usize {
    (member.0.saturating_sub(1) % ID_STEP) as usize
}

pub(crate) fn address_of(member: NodeId) -> String {
    format!("n{}:7000", position(member) + 1)
}
