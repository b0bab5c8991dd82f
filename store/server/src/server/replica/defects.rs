//! The code of the replica's defects (deliberate bugs that can be enabled), where it is too long to
//! write inline.

use bytes::Bytes;
use labrys_raft::{Entry, LogIndex, Payload, Term, Token};

use super::{Replica, ReplicaOutput, reply_of};
use crate::machine::{Done, Machine, Operation, Outcome, Revision, Step, StepResult, Written};

impl Replica {
    fn copy_of_machine(&self) -> &Machine {
        self.progress.machine.as_ref().expect("the applier sends it for these defects")
    }

    /// Defect: evaluates a compare-and-set against the applied state, ignoring writes in flight.
    pub(super) fn evaluate_now(&self, operation: Operation) -> Result<Operation, Outcome> {
        match operation {
            Operation::Step(Step::CompareAndSet { key, expected, value }) => {
                match self.copy_of_machine().get(&key) {
                    actual if actual == expected => Ok(Operation::put(key, value)),
                    actual => Err(unlogged_outcome(StepResult::NotSwapped { actual })),
                }
            }
            other => Ok(other),
        }
    }

    /// Defect: applies an uncommitted command to a copy of the state machine. The leader then
    /// serves reads from that copy.
    pub(super) fn apply_optimistically(&mut self, command: Bytes) {
        let machine = self.optimistic.take().unwrap_or_else(|| self.copy_of_machine().clone());
        let machine = self.optimistic.insert(machine);
        let payload = Payload::Command(command);
        machine.apply(&Entry { term: Term(0), index: machine.applied().next(), payload });
    }
}

/// Defect: acknowledges a write that the leader has only appended.
pub(super) fn early_reply(token: Token) -> ReplicaOutput {
    ReplicaOutput::Answer { token, reply: reply_of(unlogged_outcome(StepResult::Put)) }
}

fn unlogged_outcome(result: StepResult) -> Outcome {
    Outcome::Done(Written { index: LogIndex(0), revision: Revision(0), done: Done::Step(result) })
}
