//! [`Backoff`]: slows a client down while its node is dead or overloaded.
//!
//! An error does not say which of these it is, or whether it is a normal refusal such as a lock
//! that is held. What the node's other clients experience does:
//!
//! - If the node has answered nobody since the client's last attempt, it is down. The client waits
//!   twice as long after each attempt, but only until the node answers somebody.
//! - If the client timed out, and the node has been slow to answer others, the node has more work
//!   than it can do. The client then rests between operations, twice as long after each timeout,
//!   until one is answered quickly.

use std::time::Duration;

use tokio::sync::watch;

/// The first wait while a node is down. It is short, so that a single error costs few operations.
const INITIAL_WAIT: Duration = Duration::from_millis(10);
/// The longest wait while a node is down. A longer one records fewer failed attempts, but notices
/// the recovery later.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// The longest pause while a node is overloaded. A longer one sheds more load, but leaves longer
/// gaps in the history.
const MAX_REST: Duration = Duration::from_secs(4);

/// A channel that is notified whenever one node replies to a client. Its value counts the slow
/// replies.
pub(super) type Answers = watch::Sender<u64>;

/// How an operation ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    /// See [`labrys_workloads::Outcome::is_answer`].
    pub is_answer: bool,
    pub took: Duration,
    pub timeout: Duration,
}

pub(super) struct Backoff {
    answers: Answers,
    seen: watch::Receiver<u64>,
    /// The minimum time from one attempt to the next while the node is down.
    wait: Duration,
    rest: Duration,
    /// The node's number of slow answers when this client last got a quick one.
    slow_before: u64,
}

impl Backoff {
    pub fn new(answers: Answers) -> Backoff {
        Backoff {
            seen: answers.subscribe(),
            answers,
            wait: Duration::ZERO,
            rest: Duration::ZERO,
            slow_before: 0,
        }
    }

    /// Waits until the client should go on.
    pub async fn after(&mut self, Attempt { is_answer, took, timeout }: Attempt) {
        if is_answer {
            self.answers.send_modify(|slow| *slow += u64::from(took >= timeout / 2));
        }
        let (is_up, slow) = {
            let seen = self.seen.borrow_and_update();
            (seen.has_changed(), *seen)
        };
        if is_up && took < timeout / 4 {
            (self.rest, self.slow_before) = (Duration::ZERO, slow);
        } else if !is_answer && took >= timeout * 3 / 4 && slow > self.slow_before {
            self.rest = (self.rest * 2).clamp(timeout / 2, timeout * 4).min(MAX_REST);
        }
        self.wait =
            if is_up { Duration::ZERO } else { (self.wait * 2).clamp(INITIAL_WAIT, MAX_WAIT) };
        if took < self.wait {
            let _ = tokio::time::timeout(self.wait - took, self.seen.changed()).await;
        } else if !self.rest.is_zero() {
            tokio::time::sleep(self.rest).await;
        }
    }
}
