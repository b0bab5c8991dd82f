//! Session eviction and exactly-once execution.

use super::properties::cases;
use super::*;

fn with_sessions(change: impl FnOnce(&mut SessionLimits)) -> Driver {
    let mut options = options();
    change(&mut options.sessions);
    Driver::with(options, Defects::NONE)
}

fn is_done(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Done(_))
}

#[test]
fn new_session_evicts_the_least_recently_used_established_one() {
    let mut driver = Driver::new(3, Defects::NONE);
    for session in 1..=3 {
        driver.run(session, 1, false, put("x", "1"));
    }
    for session in [2, 3] {
        driver.run(session, 2, true, put("x", "2"));
    }
    driver.run(2, 2, true, put("x", "2")); // A retry counts as a use.
    assert!(is_done(&driver.run(4, 1, false, put("x", "3"))), "session 3 is evicted");
    assert_eq!(driver.machine.state.sessions.len(), 3);
    assert_eq!(driver.run(3, 3, true, put("x", "again")), Outcome::SessionExpired);
    assert!(is_done(&driver.run(2, 3, true, put("x", "4"))));
    assert!(is_done(&driver.run(1, 2, true, put("x", "5"))), "the oldest was not established");
}

#[test]
fn new_session_is_refused_while_none_can_be_evicted() {
    let mut driver = with_sessions(|limits| (limits.count, limits.first_write_ms) = (2, 100));
    driver.run(1, 1, false, put("x", "1"));
    driver.time_ms = 50;
    driver.run(2, 1, false, put("x", "2"));
    driver.time_ms = 99;
    assert_eq!(driver.run(3, 1, false, put("x", "3")), Outcome::TooManySessions);
    assert_eq!(driver.value("x"), Some(bytes("2")));
    driver.time_ms = 100;
    assert!(
        is_done(&driver.run(3, 1, false, put("x", "3"))),
        "session 1 has been idle long enough"
    );
    assert_eq!(driver.run(4, 1, false, put("x", "4")), Outcome::TooManySessions);
    assert_eq!(driver.run(1, 2, true, put("x", "1")), Outcome::SessionExpired);
}

#[test]
fn session_expires_by_log_time() {
    let mut driver = with_sessions(|limits| limits.ttl_ms = 100);
    driver.run(1, 1, false, put("x", "1"));
    driver.time_ms = 99;
    driver.run(1, 1, false, put("x", "1")); // A retry counts as a use.
    driver.time_ms = 198;
    assert_eq!(driver.run(1, 2, true, put("x", "2")), done_at(3, 3, step(StepResult::Put)));
    driver.time_ms = 298;
    assert_eq!(driver.run(1, 3, true, put("x", "3")), Outcome::SessionExpired);
    assert_eq!(driver.machine.state.sessions.len(), 0);
}

#[test]
fn short_ttl_does_not_evict_a_session_whose_first_write_may_be_retried() {
    let mut driver = with_sessions(|limits| (limits.ttl_ms, limits.first_write_ms) = (10, 100));
    let first = driver.run(1, 1, false, put("x", "1"));
    driver.run(2, 1, false, put("x", "2"));
    driver.run(2, 2, true, put("x", "3"));
    driver.time_ms = 99;
    assert_eq!(driver.run(1, 1, false, put("x", "1")), first);
    assert_eq!(driver.run(2, 3, true, put("x", "4")), Outcome::SessionExpired);
    assert_eq!(driver.value("x"), Some(bytes("3")));
}

/// An action of a correct client. A correct client numbers its writes, retries only its latest
/// write, and marks its session as established once it has received a reply.
#[derive(Clone, Debug)]
enum Move {
    /// Begins its next write.
    Next,
    /// Sends the current write again.
    Retry,
    /// Begins a new session.
    Renew,
}

fn moves() -> impl Strategy<Value = Vec<(usize, Move, bool, u64)>> {
    let one = prop_oneof![3 => Just(Move::Next), 3 => Just(Move::Retry), 1 => Just(Move::Renew)];
    prop::collection::vec((0..5usize, one, any::<bool>(), 0..8u64), 0..120)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases()))]

    /// However small the session table, an acknowledged write is executed exactly once and a
    /// refused attempt is not executed, provided that all attempts of a session's first write are
    /// within `first_write_ms` of each other.
    #[test]
    fn writes_are_executed_at_most_once_and_refused_ones_never(
        moves in moves(),
        count in 1..4usize,
    ) {
        let mut driver = with_sessions(|limits| {
            *limits = SessionLimits { count, ttl_ms: 60, first_write_ms: 40 };
        });
        // Session, sequence, established, time of the first attempt, and whether the write was
        // executed.
        let mut clients: Vec<(u128, u64, bool, u64, bool)> =
            (0..5).map(|id| (id, 0, false, 0, false)).collect();
        let mut next_session = 5;
        let mut expected = 0_i64;
        for (client, action, receives_reply, elapsed_ms) in moves {
            driver.time_ms += elapsed_ms;
            let (session, sequence, established, sent_ms, is_counted) = &mut clients[client];
            match action {
                Move::Renew => {
                    *session = next_session;
                    *sequence = 0;
                    *established = false;
                    *is_counted = true;
                    next_session += 1;
                    continue;
                }
                Move::Next => {
                    *sequence += 1;
                    *sent_ms = driver.time_ms;
                    *is_counted = false;
                }
                Move::Retry if *sequence == 0 || driver.time_ms - *sent_ms >= 40 => continue,
                Move::Retry => {}
            }
            let increment = Operation::Step(Step::Increment { key: bytes("n"), by: 1 });
            let (session, sequence, was_established) = (*session, *sequence, *established);
            match driver.run(session, sequence, was_established, increment) {
                Outcome::Done(_) => {
                    let (_, _, established, _, is_counted) = &mut clients[client];
                    expected += i64::from(!*is_counted);
                    *is_counted = true;
                    *established |= receives_reply;
                }
                Outcome::TooManySessions => prop_assert!(!clients[client].4 && !was_established),
                Outcome::SessionExpired => prop_assert!(was_established),
                other => prop_assert!(false, "{:?}", other),
            }
            let value = driver
                .value("n")
                .map_or(0, |value| std::str::from_utf8(&value).unwrap().parse().unwrap());
            prop_assert_eq!(value, expected);
            prop_assert!(driver.machine.state.sessions.len() <= count);
        }
    }
}
