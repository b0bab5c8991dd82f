//! An in-process store without a network, for testing clients.

use labrys_raft::{Defects, Entry, Payload, Term};
use labrys_store::client::Success;
use labrys_store::client::logic::Request;
use labrys_store::machine::{
    Body, ChangeBatch, Command, Machine, MachineOptions, Outcome as Applied, SessionId, Stamped,
    WriteId,
};
use labrys_workloads::{Op, Outcome};

use super::{Execution, Next, TransactionMode};

/// A single-replica store.
pub struct Store {
    machine: Machine,
    /// Number of requests served.
    pub requests: usize,
}

impl Store {
    pub fn new(defects: Defects) -> Store {
        Store { machine: Machine::new(MachineOptions::default(), defects), requests: 0 }
    }

    fn serve(&mut self, request: Request) -> Success {
        self.requests += 1;
        let operation = match request {
            Request::Read(query) => return Success::Read(self.machine.read(&query)),
            Request::Write(operation) => operation,
            other => panic!("unsupported request: {other:?}"),
        };
        let index = self.machine.applied().next();
        let write_id =
            WriteId { session: SessionId(u128::from(index.0)), sequence: 1, established: false };
        let body = Body::Client(Command { write_id, operation });
        let command = Stamped { time_ms: 0, body }.encode();
        let entry = Entry { index, term: Term(1), payload: Payload::Command(command) };
        match self.machine.apply(&entry) {
            Some(Applied::Done(written)) => Success::Written(written),
            other => panic!("{other:?}"),
        }
    }

    /// Drives an operation until it completes or `max_steps` requests or watches have been served.
    pub fn drive(&mut self, execution: &mut Execution, mut next: Next, max_steps: usize) -> Next {
        for _ in 0..max_steps {
            next = match next {
                Next::Done(_) => return next,
                Next::Send(request) => execution.on_reply(Ok(self.serve(request))),
                Next::Watch(mut watching) => {
                    let changes = self.machine.changes(
                        watching.from,
                        &watching.range,
                        usize::MAX,
                        usize::MAX,
                    );
                    let ChangeBatch { revisions, through } = changes.expect("nothing is compacted");
                    Next::Done(
                        watching
                            .receive(revisions, through)
                            .expect("the watch has reached the latest revision"),
                    )
                }
            };
        }
        next
    }

    /// Runs an operation to completion.
    pub fn run(&mut self, op: Op, transactions: TransactionMode) -> Outcome {
        let (mut execution, next) = Execution::begin(op, transactions);
        match self.drive(&mut execution, next, 100) {
            Next::Done(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }
}
