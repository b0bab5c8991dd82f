//! The interpreter of the simulated world: the same generators as on real machines, the store's own client logic, and the records
//! that the real interpreter makes.

use labrys_harness::interpreter::completion;
use labrys_history::{Draft, Event as Recorded, EventKind};
use labrys_seed::Seed;
use labrys_store::client::logic::{
    Action, ClientLogic, ClientOptions, Event as ClientEvent, Reply, Request, RequestId,
};
use labrys_store::machine::SessionId;
use labrys_systems::reference_store::{Execution, Next, Transactions, session_of};
use labrys_workloads::Outcome;
use labrys_workloads::generator::{Generator, Invocation, Peek, Thread};

use crate::world::{Event, World};

pub(crate) struct UnderWay {
    execution: Execution,
    invocation: Recorded,
    process: u64,
    pub deadline_ms: u64,
}

/// A client thread of the run: the store's own client logic, and who it is at the moment.
pub(crate) struct ClientThread {
    /// The position of the node that it prefers, modulo their count.
    pub preferred: usize,
    /// Which client it has, one after the other: one for each process.
    pub generation: u64,
    pub logic: Option<ClientLogic>,
    pub under_way: Option<UnderWay>,
    /// When the logic is to be woken next, as planned.
    wakes_ms: Option<u64>,
}

impl ClientThread {
    pub fn new(number: usize) -> ClientThread {
        ClientThread { preferred: number, generation: 0, logic: None, under_way: None, wakes_ms: None }
    }

    /// The client of `process`, which has a session of its own.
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

    /// The process is retired: the next operation gets a new client.
    fn retire(&mut self) {
        self.generation += 1;
        self.logic = None;
        self.wakes_ms = None;
    }
}

/// What a generator has still to give.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remaining {
    Something,
    /// Nothing, and no operation is in flight.
    Nothing,
    /// It waits for a completion, and no operation is in flight: a bug of the generator.
    Stuck,
}

impl World {
    /// Tells the generator what has been completed, and takes from it whatever is due.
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
                        self.agenda.plan(at_ns, Event::Schedule);
                    }
                    return Remaining::Something;
                }
                Peek::Pending if self.threads.is_idle() => return Remaining::Stuck,
                Peek::Pending => return Remaining::Something,
                Peek::Exhausted if self.threads.is_idle() => return Remaining::Nothing,
                Peek::Exhausted => return Remaining::Something,
            }
        }
    }

    pub(crate) fn begin(&mut self, invocation: Invocation) {
        let Invocation { thread, process, op } = invocation;
        self.threads.occupy(thread);
        let Thread::Client(client) = thread else { return self.begin_fault(&op) };
        let number = process.number().unwrap_or_default();
        let draft = Draft::new(process, EventKind::Invoke, op.f.clone(), op.value.clone());
        let invocation = self.record(draft.with_key(op.key.clone()));
        let transactions = Transactions::of_client(number, &self.config.consistency);
        let (execution, next) = Execution::begin(op, transactions);
        let timeout_ms = u64::try_from(self.config.operation_timeout.as_millis()).unwrap_or(u64::MAX);
        let deadline_ms = self.now_ms().saturating_add(timeout_ms);
        let under_way = UnderWay { execution, invocation, process: number, deadline_ms };
        self.clients[client].under_way = Some(under_way);
        self.go_on_with(client, next);
    }

    fn go_on_with(&mut self, client: usize, next: Next) {
        match next {
            Next::End(outcome) => self.complete(client, outcome),
            Next::Ask(request) => self.begin_request(client, request),
            Next::Watch(watching) => self.begin_watch(client, watching),
        }
    }

    fn begin_request(&mut self, client: usize, request: Request) {
        let Some(UnderWay { process, deadline_ms, .. }) = &self.clients[client].under_way else { return };
        let (process, deadline_ms) = (*process, *deadline_ms);
        let (now_ms, seed) = (self.now_ms(), self.config.seed.fork("workload"));
        let logic = self.clients[client].logic_of(process, &self.addresses, &self.client_options, seed);
        let mut actions = Vec::new();
        logic.begin(now_ms, request, deadline_ms, &mut actions);
        self.act(client, actions);
    }

    pub(crate) fn client_wakes(&mut self, client: usize, generation: u64) {
        let thread = &mut self.clients[client];
        if thread.generation != generation {
            return;
        }
        thread.wakes_ms = None;
        self.notify(client, ClientEvent::Tick);
    }

    pub(crate) fn replied(&mut self, client: usize, generation: u64, request: RequestId, reply: Reply) {
        if self.clients[client].generation == generation {
            self.notify(client, ClientEvent::Answer { request, reply });
        }
    }

    fn notify(&mut self, client: usize, event: ClientEvent) {
        let now_ms = self.now_ms();
        let mut actions = Vec::new();
        if let Some(logic) = &mut self.clients[client].logic {
            logic.handle(now_ms, event, &mut actions);
        }
        self.act(client, actions);
    }

    fn act(&mut self, client: usize, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Send(attempt) => self.ask(client, attempt),
                // What comes on it is of no interest: the logic knows its requests by their numbers.
                Action::Abandon { .. } => {}
                Action::Complete(result) => {
                    if let Some(under_way) = &mut self.clients[client].under_way {
                        let next = under_way.execution.answered(result);
                        self.go_on_with(client, next);
                    }
                }
            }
        }
        self.plan_client_wake(client);
    }

    pub(crate) fn plan_client_wake(&mut self, client: usize) {
        let now_ms = self.now_ms();
        let thread = &mut self.clients[client];
        let Some(wakes_ms) = thread.logic.as_ref().and_then(|logic| logic.wake_at_ms()) else { return };
        if thread.wakes_ms.is_some_and(|planned_ms| planned_ms <= wakes_ms) {
            return;
        }
        thread.wakes_ms = Some(wakes_ms);
        let generation = thread.generation;
        // Time passes between two looks, or a client that waits for a moment within this millisecond would look for ever.
        let at_ns = wakes_ms.max(now_ms) * 1_000_000;
        self.agenda.plan(at_ns.max(self.now_ns + 1_000), Event::ClientWake { client, generation });
    }

    pub(crate) fn complete(&mut self, client: usize, outcome: Outcome) {
        let Some(UnderWay { invocation, .. }) = self.clients[client].under_way.take() else { return };
        if matches!(outcome, Outcome::Info { .. }) {
            self.clients[client].retire();
        }
        let event = self.record(completion(&invocation, outcome));
        self.completed.push((Thread::Client(client), event));
    }
}
