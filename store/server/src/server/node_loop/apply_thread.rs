//! The thread of the [`Applier`].
//!
//! Its queue needs no limit of its own: the core limits the entries, the node loop the reads, and
//! each inspection has a waiting call.

use std::sync::mpsc::{Receiver, SyncSender};

use super::handle::LoopInput;
use crate::disk::StorageError;
use crate::server::clock::Clock;
use crate::server::replica::{Applier, ApplyJob, ReplicaOutput};
use crate::server::reply_memory::ReplyMemory;
use crate::server::watches::Sleepers;

pub(super) enum ApplyInput {
    /// Those of one step of the node loop.
    Jobs(Vec<ApplyJob>),
    Inspect(Box<dyn FnOnce(&Applier) + Send>),
    /// Another thread could not read the state.
    Failed(StorageError),
    Stop,
}

pub struct ApplyThread {
    pub(super) applier: Applier,
    pub(super) queue: Receiver<ApplyInput>,
    pub(super) node_loop: SyncSender<LoopInput>,
    pub(super) sleepers: Sleepers,
    pub(super) clock: Clock,
    pub(super) reply_memory: ReplyMemory,
}

impl ApplyThread {
    /// Runs until the node loop ends.
    pub fn run(mut self) -> Result<(), StorageError> {
        loop {
            match self.queue.recv() {
                Ok(ApplyInput::Jobs(jobs)) => self.run_jobs(jobs),
                Ok(ApplyInput::Inspect(inspect)) => inspect(&self.applier),
                Ok(ApplyInput::Stop) | Err(_) => return Ok(()),
                Ok(ApplyInput::Failed(failure)) => return Err(failure),
            }
        }
    }

    fn run_jobs(&mut self, jobs: Vec<ApplyJob>) {
        let now_ms = self.clock.elapsed_ms();
        let mut replies = Vec::new();
        let mut reservations = Vec::new();
        let mut admit = |mut output| {
            if let ReplicaOutput::Answer { token, reply }
            | ReplicaOutput::AnswerUnderLease { token, reply, .. } = &mut output
                && let Some(reservation) = self.reply_memory.admit(reply)
            {
                reservations.push((*token, reservation));
            }
            replies.push(output);
        };
        let progress = jobs
            .into_iter()
            .filter_map(|job| self.applier.handle(job, now_ms, &mut admit))
            .collect();
        self.sleepers.lock().update(self.applier.machine());
        // If the node loop has ended, `Stop` is in the queue.
        let _ = self.node_loop.send(LoopInput::Applied { progress, replies, reservations });
    }
}
