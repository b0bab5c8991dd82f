//! [`DedupTable`]: remembers requests and their responses, so that each request is executed at most
//! once.

use std::collections::BTreeMap;

use super::protocol::Response;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RequestStatus {
    /// The caller must execute the request. Only one caller gets this result.
    New,
    InProgress,
    Answered(Box<Response>),
    /// The request was executed, and its response was acknowledged and discarded.
    Forgotten,
}

/// Unacknowledged requests, with their responses once they are complete.
#[derive(Default)]
pub(super) struct DedupTable {
    taken: BTreeMap<u64, Option<Response>>,
    forgotten_up_to: u64,
}

impl DedupTable {
    /// Returns the status of request `id`, and registers the request if it is new. O(log n) in the
    /// remembered requests, plus a copy of the response.
    pub fn take(&mut self, id: u64) -> RequestStatus {
        match self.taken.get(&id) {
            Some(Some(answer)) => RequestStatus::Answered(Box::new(answer.clone())),
            Some(None) => RequestStatus::InProgress,
            None if id <= self.forgotten_up_to => RequestStatus::Forgotten,
            None => {
                self.taken.insert(id, None);
                RequestStatus::New
            }
        }
    }

    pub fn answered(&mut self, id: u64, answer: Response) {
        self.taken.insert(id, Some(answer));
    }

    /// Removes a request that could not be started, so that it can be retried.
    pub fn abandon(&mut self, id: u64) {
        self.taken.remove(&id);
    }

    /// Discards the responses up to `received`, which the harness has acknowledged or given up on.
    pub fn forget(&mut self, received: u64) {
        self.forgotten_up_to = self.forgotten_up_to.max(received);
        let forgotten = self.forgotten_up_to;
        self.taken.retain(|id, answer| *id > forgotten || answer.is_none());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_new_only_once() {
        let mut dedup = DedupTable::default();
        let answer = || Response::Host(Ok(serde_json::Value::Null));
        assert_eq!(dedup.take(2), RequestStatus::New);
        assert_eq!(dedup.take(2), RequestStatus::InProgress);
        dedup.answered(2, answer());
        dedup.forget(1);
        assert_eq!(dedup.take(2), RequestStatus::Answered(Box::new(answer())));
        assert_eq!(dedup.take(3), RequestStatus::New);
        dedup.forget(3);
        assert_eq!(
            dedup.take(3),
            RequestStatus::InProgress,
            "it is forgotten only when it is done"
        );
        dedup.answered(3, answer());
        dedup.forget(1);
        assert_eq!(
            [dedup.take(2), dedup.take(3)],
            [RequestStatus::Forgotten, RequestStatus::Forgotten]
        );
        assert_eq!(dedup.take(4), RequestStatus::New);
        dedup.abandon(4);
        assert_eq!(dedup.take(4), RequestStatus::New);
    }
}
