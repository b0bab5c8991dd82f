//! The simulated interpreter. Runs the same generators and client logic as a real run, and records
//! the same events.

use labrys_catalog::clients::reference_store::{Execution, Next, TransactionMode, session_of};
use labrys_history::{Event as HistoryEvent, EventKind};
use labrys_seed::Seed;
use labrys_store::client::logic::{
    Action, ClientLogic, ClientOptions, Event as ClientEvent, Reply, Request,
};
use labrys_store::machine::SessionId;
use labrys_workloads::Outcome;
use labrys_workloads::generator::{Generator, Invocation, Peek, Thread};

use crate::node::Requester;
use crate::world::{Event, World};

pub(crate) struct InFlight {
    execution: Execution,
    invocation: HistoryEvent,
    process: u64,
    pub deadline_ms: u64,
    /// The node that the operation's most recent request was sent to.
    node: Option<usize>,
}

/// A simulated client thread, which runs the store's own client logic.
#[derive(Default)]
pub(crate) struct ClientThread {
    /// Index of the preferred node, modulo the node count.
    pub preferred: usize,
    /// Incremented for each new logical process, so that events addressed to a retired process can
    /// be ignored.
    pub generation: u64,
    pub logic: Option<ClientLogic>,
    pub in_flight: Option<InFlight>,
    /// Time of the next scheduled wake-up.
    next_wake_ms: Option<u64>,
}

impl ClientThread {
    pub fn new(number: usize) -> ClientThread {
        ClientThread { preferred: number, ..ClientThread::default() }
    }

    /// Returns the client logic of `process`, creating it with a new session if necessary.
    pub fn logic_of(
        &mut self,
        process: u64,
        nodes: &[String],
        options: &ClientOptions,
        seed: Seed,
    ) -> &mut ClientLogic {
        let sessions = seed.fork("labrys-store-sessions");
        self.logic.get_or_insert_with(|| {
            let session = SessionId(session_of(sessions, process, 0));
            ClientLogic::new(nodes.to_vec(), self.preferred, session, options.clone())
        })
    }

    /// Retires the thread's logical process, as Jepsen does after an `info` result. The next
    /// operation gets a new client.
    fn retire(&mut self) {
        self.generation += 1;
        self.logic = None;
        self.next_wake_ms = None;
    }
}

/// Whether a generator has more operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remaining {
    More,
    /// Exhausted, with no operation in flight.
    Exhausted,
    /// Waiting for a completion although no operation is in flight, which is a bug in the
    /// generator.
    Stuck,
}

impl World {
    /// Delivers completions to the generator, and invokes every operation that is due.
    pub(crate) fn pump(&mut self, generator: &mut dyn Generator) -> Remaining {
        loop {
            for (thread, event) in std::mem::take(&mut self.completed) {
                self.threads.release(thread, event.kind == EventKind::Info);
                generator.update(&self.threads.context(event.time_ns), &event);
            }
            self.share_signals();
            let context = self.threads.context(self.time_ns());
            match generator.peek(&context) {
                Peek::At(at_ns) if at_ns <= context.time_ns => {
                    let invocation = generator.take(&context);
                    self.begin(invocation);
                }
                Peek::At(at_ns) => {
                    let at_ns = at_ns + self.origin_ns;
                    if self.scheduled_ns.is_none_or(|scheduled_ns| at_ns < scheduled_ns) {
                        self.scheduled_ns = Some(at_ns);
                        self.event_queue.push(at_ns, Event::Schedule);
                    }
                    return Remaining::More;
                }
                Peek::Pending if self.threads.is_idle() => return Remaining::Stuck,
                Peek::Pending => return Remaining::More,
                Peek::Exhausted if self.threads.is_idle() => return Remaining::Exhausted,
                Peek::Exhausted => return Remaining::More,
            }
        }
    }

    pub(crate) fn begin(&mut self, invocation: Invocation) {
        let Invocation { thread, process, op } = invocation;
        self.threads.occupy(thread);
        let Thread::Client(client) = thread else { return self.begin_fault(&op) };
        let number = process.number().unwrap_or_default();
        let invocation = self.record(op.invocation(process));
        let transactions = TransactionMode::for_client(number, &self.config.consistency);
        let (execution, next) = Execution::begin(op, transactions);
        let timeout_ms =
            u64::try_from(self.config.operation_timeout.as_millis()).unwrap_or(u64::MAX);
        let deadline_ms = self.now_ms().saturating_add(timeout_ms);
        let in_flight =
            InFlight { execution, invocation, process: number, deadline_ms, node: None };
        self.clients[client].in_flight = Some(in_flight);
        self.continue_operation(client, next);
    }

    fn continue_operation(&mut self, client: usize, next: Next) {
        match next {
            Next::Done(outcome) => self.complete(client, outcome),
            Next::Send(request) => self.begin_request(client, request),
            Next::Watch(watching) => self.begin_watch(client, watching),
        }
    }

    fn begin_request(&mut self, client: usize, request: Request) {
        let Some(InFlight { process, deadline_ms, .. }) = self.clients[client].in_flight else {
            return;
        };
        let now_ms = self.now_ms();
        let seed = self.config.seed.fork("workload");
        let logic =
            self.clients[client].logic_of(process, &self.addresses, &self.client_options, seed);
        let mut actions = Vec::new();
        logic.begin(now_ms, request, deadline_ms, &mut actions);
        self.perform_actions(client, actions);
    }

    pub(crate) fn on_client_wake(&mut self, client: usize, generation: u64) {
        let thread = &mut self.clients[client];
        if thread.generation != generation {
            return;
        }
        thread.next_wake_ms = None;
        self.deliver_to_client(client, ClientEvent::Tick);
    }

    pub(crate) fn on_reply(&mut self, requester: Requester, reply: Reply) {
        let Requester { client, generation, request } = requester;
        if self.clients[client].generation == generation {
            self.deliver_to_client(client, ClientEvent::Reply { request, reply });
        }
    }

    fn deliver_to_client(&mut self, client: usize, event: ClientEvent) {
        let now_ms = self.now_ms();
        let mut actions = Vec::new();
        if let Some(logic) = &mut self.clients[client].logic {
            logic.handle(now_ms, event, &mut actions);
        }
        self.perform_actions(client, actions);
    }

    pub(crate) fn perform_actions(&mut self, client: usize, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Send(attempt) => {
                    if let Some(in_flight) = &mut self.clients[client].in_flight {
                        in_flight.node = Some(attempt.node);
                    }
                    self.send_request(client, attempt);
                }
                // Nothing to cancel: the logic ignores late replies by request ID.
                Action::Abandon { .. } => {}
                Action::Complete(result) => {
                    if let Some(in_flight) = &mut self.clients[client].in_flight {
                        let next = in_flight.execution.on_reply(result);
                        self.continue_operation(client, next);
                    }
                }
            }
        }
        self.schedule_client_wake(client);
    }

    fn schedule_client_wake(&mut self, client: usize) {
        let now_ms = self.now_ms();
        let thread = &mut self.clients[client];
        let Some(next_wake_ms) = thread.logic.as_ref().and_then(|logic| logic.wake_at_ms()) else {
            return;
        };
        if thread.next_wake_ms.is_some_and(|planned_ms| planned_ms <= next_wake_ms) {
            return;
        }
        thread.next_wake_ms = Some(next_wake_ms);
        let generation = thread.generation;
        // Always advance time, or a client with a deadline in the current millisecond would spin
        // forever.
        let at_ns = next_wake_ms.max(now_ms) * 1_000_000;
        self.event_queue
            .push(at_ns.max(self.now_ns + 1_000), Event::ClientWake { client, generation });
    }

    pub(crate) fn complete(&mut self, client: usize, outcome: Outcome) {
        let Some(InFlight { invocation, node, .. }) = self.clients[client].in_flight.take() else {
            return;
        };
        if matches!(outcome, Outcome::Info { .. }) {
            self.clients[client].retire();
        }
        let node = node.and_then(|node| self.nodes.get(node)).map(|node| node.name.as_str().into());
        let event = self.record(outcome.completion(&invocation).with_node(node));
        self.completed.push((Thread::Client(client), event));
    }
}
