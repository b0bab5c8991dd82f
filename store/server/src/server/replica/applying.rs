//! Applies committed entries to the state machine, and replies to their requests.

use labrys_raft::{Defect, Entry, Input, Payload, Token};

use super::{Replica, ReplicaOutput};
use crate::client::logic::Reply;
use crate::client::{AttemptError, Success};
use crate::machine::{LocalContext, Outcome};

impl Replica {
    pub(super) fn apply(&mut self, entries: Vec<(Entry, Option<Token>)>, outputs: &mut Vec<ReplicaOutput>) {
        let entries = self.before_apply(entries);
        if entries.is_empty() {
            return;
        }
        let leads = self.leads();
        self.optimistic = None;
        let (mut tokens, mut outcomes) = (Vec::new(), Vec::new());
        for (entry, token) in entries {
            self.machine
                .set_local_context(LocalContext { clock_ms: self.now_ms, proposed_here: token.is_some() });
            let outcome = self.machine.apply(&entry);
            if let Some(token) = token
                && let Some(success) = self.success_of_entry(&entry, token)
            {
                outputs.push(ReplicaOutput::Answer { token, reply: Reply::Ok(success) });
            } else if token.is_some() && token == self.tick {
                self.tick = None;
                self.overdue.clear();
            } else if let (Some(token), Some(outcome)) = (token, outcome) {
                tokens.push(token);
                outcomes.push(outcome);
            }
        }
        if self.defects.has(Defect::UnackedBatchReorder) {
            outcomes.reverse();
        }
        for (token, outcome) in tokens.into_iter().zip(outcomes) {
            outputs.push(ReplicaOutput::Answer { token, reply: reply_of(outcome) });
        }
        self.clock.applied(self.now_ms, self.machine.time_ms(), leads);
        self.inputs.push(Input::Applied { index: self.machine.applied() });
    }

    /// Returns the result of the request behind `entry`, if that request is a membership change or a read through the log (a no-op
    /// entry). Returns `None` for a command, whose result comes from the state machine.
    fn success_of_entry(&mut self, entry: &Entry, token: Token) -> Option<Success> {
        match entry.payload {
            Payload::Membership(_) => Some(Success::MembershipChanged { index: entry.index }),
            Payload::Noop => {
                let query = self.reads.remove(&token)?;
                Some(Success::Read(self.machine.read(&query)))
            }
            Payload::Command(_) => None,
        }
    }
}

/// Translates the outcome of a write into the client's reply.
pub(super) fn reply_of(outcome: Outcome) -> Reply {
    let (error, detail) = match outcome {
        Outcome::Done(written) => return Reply::Ok(Success::Written(written)),
        Outcome::SessionExpired => {
            (AttemptError::SessionExpired, "the cluster does not know this session any more")
        }
        Outcome::SequencePassed => {
            (AttemptError::SequencePassed, "a later write of the session has been carried out")
        }
        Outcome::Forgotten => {
            (AttemptError::ReplyForgotten, "the write was executed, but its large reply is no longer kept")
        }
        Outcome::Malformed => (AttemptError::Malformed, "the state machine cannot decode the command"),
        Outcome::TooManySessions => (
            AttemptError::Overloaded,
            "the cluster remembers as many new sessions as it may; use a session for more than one write",
        ),
    };
    Reply::failed(error, detail)
}
