//! Tests of the client logic, on a simulated clock.

use labrys_raft::{Change, LogIndex, NodeId};
use proptest::prelude::*;

use super::*;
use crate::machine::{Done, Found, Operation, Query, Reading, Revision, StepResult, Written};

const NODES: [&str; 3] = ["a:1", "b:1", "c:1"];

struct Driver {
    logic: ClientLogic,
    now_ms: u64,
    actions: Vec<Action>,
}

fn put() -> Request {
    Request::Write(Operation::put("k", "v"))
}

fn get() -> Request {
    Request::Read(Query::Get { key: "k".into(), revision: None })
}

fn put_at(index: u64) -> Success {
    Success::Written(Written {
        index: LogIndex(index),
        revision: Revision(index),
        done: Done::Step(StepResult::Put),
    })
}

fn nothing_at(applied: u64) -> Success {
    Success::Read(Reading {
        applied: LogIndex(applied),
        revision: Revision(applied),
        compacted: Revision(0),
        found: Found::Value(None),
    })
}

impl Driver {
    fn new() -> Driver {
        let nodes = NODES.iter().map(|node| (*node).to_owned()).collect();
        let logic = ClientLogic::new(nodes, 1, SessionId(7), ClientOptions::default());
        Driver { logic, now_ms: 0, actions: Vec::new() }
    }

    fn begin(&mut self, request: Request) -> Attempt {
        self.logic.begin(self.now_ms, request, self.now_ms + 5000, &mut self.actions);
        self.next_attempt()
    }

    /// Advances the clock until the next attempt, and returns it.
    fn next_attempt(&mut self) -> Attempt {
        loop {
            for action in std::mem::take(&mut self.actions) {
                match action {
                    Action::Send(attempt) => return attempt,
                    Action::Abandon { .. } => {}
                    Action::Complete(result) => panic!("ended with {result:?}"),
                }
            }
            self.advance();
        }
    }

    fn advance(&mut self) {
        self.now_ms = self.now_ms.max(self.logic.wake_at_ms().unwrap());
        self.logic.handle(self.now_ms, Event::Tick, &mut self.actions);
    }

    fn deliver_reply(&mut self, attempt: &Attempt, reply: Reply) {
        self.logic.handle(
            self.now_ms,
            Event::Reply { request: attempt.request, reply },
            &mut self.actions,
        );
    }

    fn fail(&mut self, attempt: &Attempt, error: AttemptError) {
        self.deliver_reply(attempt, Reply::Failed { error, detail: String::new() });
    }

    fn completion(&mut self) -> Option<Result<Success, ClientError>> {
        self.actions.iter().find_map(|action| match action {
            Action::Complete(result) => Some(result.clone()),
            Action::Send(_) | Action::Abandon { .. } => None,
        })
    }

    /// Fails every attempt with `error` until the operation ends.
    fn fail_until_the_end(&mut self, mut attempt: Attempt, error: AttemptError) -> ClientError {
        loop {
            self.fail(&attempt, error);
            while !self
                .actions
                .iter()
                .any(|action| matches!(action, Action::Send(_) | Action::Complete(_)))
            {
                self.advance();
            }
            match self.completion() {
                Some(result) => return result.unwrap_err(),
                None => attempt = self.next_attempt(),
            }
        }
    }
}

fn write_id(attempt: &Attempt) -> WriteId {
    match &attempt.body {
        ClientRequest::Write(command) => command.write_id,
        other => panic!("not a write: {other:?}"),
    }
}

#[test]
fn an_operation_starts_with_the_preferred_node_and_ends_with_its_reply() {
    let mut driver = Driver::new();
    let attempt = driver.begin(put());
    assert_eq!(attempt.node, 1);
    driver.deliver_reply(&attempt, Reply::Ok(put_at(3)));
    assert_eq!(driver.completion(), Some(Ok(put_at(3))));
}

#[test]
fn leader_hint_is_followed_immediately_and_only_affects_that_kind_of_operation() {
    let mut driver = Driver::new();
    let attempt = driver.begin(put());
    driver.deliver_reply(
        &attempt,
        Reply::NotLeader { leader: None, address: Some("c:1".to_owned()) },
    );
    let second = driver.next_attempt();
    assert_eq!((second.node, driver.now_ms), (2, 0));
    driver.deliver_reply(&second, Reply::Ok(put_at(1)));
    driver.actions.clear();
    assert_eq!(driver.begin(put()).node, 2);
    assert_eq!(driver.begin(get()).node, 1, "the preferred node has not refused a read");
}

#[test]
fn begins_at_preferred_restarts_each_operation_at_the_preferred_node() {
    let mut driver = Driver::new();
    driver.logic.options.begins_at_preferred = true;
    for index in 1..4 {
        let attempt = driver.begin(put());
        assert_eq!(attempt.node, 1);
        driver.deliver_reply(
            &attempt,
            Reply::NotLeader { leader: None, address: Some("c:1".to_owned()) },
        );
        let second = driver.next_attempt();
        assert_eq!(second.node, 2, "the leader hint is still followed");
        driver.deliver_reply(&second, Reply::Ok(put_at(index)));
        driver.actions.clear();
    }
}

#[test]
fn hint_to_an_unknown_leader_adds_that_node() {
    let mut driver = Driver::new();
    let attempt = driver.begin(put());
    driver.deliver_reply(
        &attempt,
        Reply::NotLeader { leader: None, address: Some("new:1".to_owned()) },
    );
    let second = driver.next_attempt();
    assert_eq!((second.node, driver.now_ms), (NODES.len(), 0));
    assert_eq!(driver.logic.nodes().last().map(String::as_str), Some("new:1"));
}

#[test]
fn redirection_loop_backs_off() {
    let mut driver = Driver::new();
    let mut attempt = driver.begin(put());
    for _ in 0..40 {
        let other = NODES[(attempt.node + 1) % 2].to_owned();
        driver.deliver_reply(&attempt, Reply::NotLeader { leader: None, address: Some(other) });
        attempt = driver.next_attempt();
    }
    assert!(driver.now_ms > 100, "the client backed off for only {} ms", driver.now_ms);
}

#[test]
fn retries_of_a_write_keep_the_sequence_number_and_change_the_request_id() {
    let mut driver = Driver::new();
    let first = driver.begin(put());
    driver.fail(&first, AttemptError::ConnectionLost);
    let second = driver.next_attempt();
    assert_eq!(write_id(&first), write_id(&second));
    assert_ne!(first.request, second.request);
    assert_eq!(second.node, 2, "the retry goes to the next node");
    driver.deliver_reply(&second, Reply::Ok(put_at(1)));
    driver.actions.clear();
    let next = write_id(&driver.begin(put()));
    assert_eq!((next.session, next.sequence, next.established), (SessionId(7), 2, true));
}

#[test]
fn a_reply_without_a_log_index_does_not_establish_the_session() {
    let mut driver = Driver::new();
    let first = driver.begin(put());
    driver.deliver_reply(&first, Reply::Ok(put_at(0)));
    driver.actions.clear();
    assert!(!write_id(&driver.begin(put())).established);
}

#[test]
fn a_late_reply_never_completes_another_attempt() {
    let mut driver = Driver::new();
    let first = driver.begin(get());
    driver.advance(); // The attempt times out.
    assert!(driver.actions.contains(&Action::Abandon { node: 1 }));
    let second = driver.next_attempt();
    driver.deliver_reply(&first, Reply::Ok(nothing_at(1)));
    assert_eq!(driver.completion(), None);
    driver.deliver_reply(&second, Reply::Ok(nothing_at(2)));
    assert_eq!(driver.completion(), Some(Ok(nothing_at(2))));
}

#[test]
fn mismatched_reply_does_not_complete_the_operation() {
    let mut driver = Driver::new();
    let first = driver.begin(get());
    driver.deliver_reply(&first, Reply::Ok(put_at(1)));
    assert!(driver.actions.contains(&Action::Abandon { node: 1 }));
    assert_eq!(driver.completion(), None);
}

#[test]
fn write_failures_follow_the_error_table_and_read_failures_are_definite() {
    for error in AttemptError::ALL {
        let mut driver = Driver::new();
        let attempt = driver.begin(put());
        let failure = driver.fail_until_the_end(attempt, *error);
        assert_eq!((failure.error, failure.definite), (*error, error.is_definite()), "{error}");
        assert!(driver.now_ms <= 5000 + 200);

        let mut driver = Driver::new();
        let attempt = driver.begin(get());
        let failure = driver.fail_until_the_end(attempt, *error);
        assert!(failure.definite, "a read changes nothing: {error}");
    }
}

#[test]
fn a_definite_refusal_after_an_indefinite_attempt_leaves_the_operation_indefinite() {
    for error in AttemptError::ALL {
        let mut driver = Driver::new();
        let attempt = driver.begin(put());
        driver.fail(&attempt, AttemptError::ConnectionLost);
        let second = driver.next_attempt();
        let failure = driver.fail_until_the_end(second, *error);
        assert!(!failure.definite, "{error}");
    }
}

#[test]
fn membership_change_is_retried_only_after_definite_errors() {
    let mut driver = Driver::new();
    let first = driver.begin(Request::Change(Change::Promote { id: NodeId(4) }));
    driver.fail(&first, AttemptError::NotYet);
    let second = driver.next_attempt();
    assert_eq!((second.node, &second.body), (first.node, &first.body));
    driver.fail(&second, AttemptError::ConnectionLost);
    let failure = driver.completion().unwrap().unwrap_err();
    assert_eq!((failure.attempts, failure.definite), (2, false));
}

#[test]
fn a_success_after_an_indefinite_attempt_is_a_success() {
    let mut driver = Driver::new();
    let attempt = driver.begin(put());
    driver.fail(&attempt, AttemptError::Timeout);
    let second = driver.next_attempt();
    driver.deliver_reply(&second, Reply::Ok(put_at(9)));
    assert_eq!(driver.completion(), Some(Ok(put_at(9))));
}

#[test]
fn a_request_that_never_gets_a_reply_ends_at_its_deadline() {
    let mut driver = Driver::new();
    driver.begin(put());
    while driver.completion().is_none() {
        driver.advance();
    }
    assert!((5000..=5200).contains(&driver.now_ms), "{}", driver.now_ms);
    let failure = driver.completion().unwrap().unwrap_err();
    assert_eq!((failure.error, failure.definite), (AttemptError::Timeout, false));
    assert!(failure.attempts >= 4);
}

#[test]
fn a_deadline_that_has_passed_sends_nothing() {
    let mut driver = Driver::new();
    driver.logic.begin(100, put(), 100, &mut driver.actions);
    let failure = driver.completion().unwrap().unwrap_err();
    assert_eq!(
        (failure.error, failure.definite, failure.attempts),
        (AttemptError::NotSent, true, 0)
    );
}

#[test]
fn expired_session_is_replaced_for_later_operations() {
    let mut driver = Driver::new();
    let attempt = driver.begin(put());
    driver.fail(&attempt, AttemptError::SessionExpired);
    assert!(driver.completion().unwrap().unwrap_err().definite);
    driver.actions.clear();
    let next = write_id(&driver.begin(put()));
    assert_ne!(next.session, SessionId(7));
    assert!(!next.established);
    assert_eq!(next.sequence, 2, "sequence numbers continue in the new session");
}

#[test]
fn cancelled_operation_abandons_its_connection_and_sequence_number() {
    let mut driver = Driver::new();
    let first = write_id(&driver.begin(put()));
    driver.logic.begin(0, put(), 5000, &mut driver.actions);
    assert!(driver.actions.contains(&Action::Abandon { node: 1 }));
    let second = driver.next_attempt();
    assert!(write_id(&second).sequence > first.sequence);
}

proptest! {
    /// For any replies and delays, an operation completes exactly once, within its deadline plus
    /// one backoff. A write fails definitely only if every attempt failed definitely. Request ids
    /// are never reused.
    #[test]
    fn every_operation_ends_once_and_in_time(
        replies in prop::collection::vec((0..26usize, 0..1500u64), 1..40),
    ) {
        let mut driver = Driver::new();
        let mut replies = replies.into_iter().cycle();
        let mut ids = std::collections::BTreeSet::new();
        for round in 0..5u64 {
            let begun_ms = driver.now_ms;
            let deadline_ms = begun_ms + 3000;
            let request = if round % 2 == 0 { put() } else { get() };
            driver.logic.begin(begun_ms, request, deadline_ms, &mut driver.actions);
            let mut in_doubt = false;
            let mut retried_writes = driver.logic.retried_writes();
            let result = 'operation: loop {
                let mut sent = None;
                for action in std::mem::take(&mut driver.actions) {
                    match action {
                        Action::Send(attempt) => {
                            prop_assert!(ids.insert(attempt.request));
                            prop_assert!(sent.replace(attempt).is_none(), "one attempt at a time");
                        }
                        Action::Abandon { .. } => {}
                        Action::Complete(result) => break 'operation result,
                    }
                }
                let Some(attempt) = sent else { driver.advance(); continue };
                retried_writes += u64::from(in_doubt && round % 2 == 0);
                prop_assert_eq!(driver.logic.retried_writes(), retried_writes);
                let (kind, delay_ms) = replies.next().unwrap();
                if delay_ms >= attempt.timeout_ms {
                    in_doubt = true;
                    driver.advance();
                    continue;
                }
                driver.now_ms += delay_ms;
                let reply = match AttemptError::ALL.get(kind) {
                    Some(error) => {
                        in_doubt |= !error.is_definite();
                        Reply::Failed { error: *error, detail: String::new() }
                    }
                    None if kind % 3 == 0 => {
                        Reply::NotLeader { leader: None, address: Some(NODES[kind % 2].to_owned()) }
                    }
                    None => Reply::NotLeader { leader: None, address: None },
                };
                driver.deliver_reply(&attempt, reply);
            };
            prop_assert!(driver.now_ms <= deadline_ms + 200);
            let failure = result.unwrap_err();
            prop_assert_eq!(failure.definite, round % 2 == 1 || !in_doubt, "{:?}", failure);
            prop_assert!(driver.logic.wake_at_ms().is_none());
        }
    }
}
