//! The online check agrees with the offline check, and releases the operations that it has checked.

use labrys_checker::linearizable::Algorithm;
use labrys_checker::models::{Register, Set};
use labrys_checker::online::{Status, Violation};
use labrys_checker::{Budget, CheckConfig, Linearizable};
use labrys_history::{History, OrderBy, Value};
use labrys_seed::Seed;
use rand::Rng as _;

use crate::support::generate::{self, Shape};
use crate::support::{Op, history_of, mini, proofs};

fn checker() -> Linearizable {
    Linearizable::new(Register::with_cas(Value::Int(0)))
}

fn status_of(checker: &Linearizable, history: &History) -> Status {
    let mut online = checker.online(Budget::unlimited());
    for event in history.events() {
        online.event(event).unwrap();
    }
    online.finish().unwrap().clone()
}

/// Returns the earliest violation on any key, according to the offline check.
fn earliest_violation(history: &History) -> Option<Violation> {
    let mut config =
        CheckConfig::linearizable("cas-register", Some(Value::Int(0))).unwrap().checking_all(true);
    config.context.algorithm = Algorithm::DepthFirst;
    let verdict = config.check(history).unwrap();
    let violations = proofs(&verdict).into_iter().map(|(partition, proof)| Violation {
        key: partition.key.as_i64().map(Value::Int),
        prefix_end: proof.prefix_end,
        operation: proof.operation,
    });
    violations.min_by_key(|violation| violation.prefix_end)
}

fn history_from(seed: Seed, operations: usize, keys: i64) -> Vec<Op> {
    let mut rng = seed.rng();
    let crashed_per_mille = [0, 50, 200][rng.random_range(0..3)];
    let shape = Shape { keys, crashed_per_mille, ..Shape::small(operations, &mut rng) };
    let mut ops = generate::linearizable(shape, &mut rng);
    for _ in 0..[0, 1, 3][rng.random_range(0..3)] {
        generate::corrupt(&mut ops, shape.values, &mut rng);
    }
    ops
}

#[test]
fn the_online_check_finds_the_first_violation_of_random_histories() {
    let (mut fine, mut violated) = (0, 0);
    let histories = labrys_synthetic::histories(3_000);
    for number in 0..histories {
        let seed = Seed(0x0911).fork_index(number);
        let ops = history_from(seed, 4 + number as usize % 30, 1 + number as i64 % 2);
        let history = history_of(&ops).0.ordered_by(OrderBy::Record);
        let expected = earliest_violation(&history);
        match (status_of(&checker(), &history), &expected) {
            (Status::Fine, None) => fine += 1,
            (Status::Violated(found), Some(expected)) if found == *expected => violated += 1,
            (status, expected) => panic!("seed {seed}: {status:?}, but {expected:?}: {ops:#?}"),
        }
    }
    assert!(fine > histories / 6 && violated > histories / 6, "{fine} fine, {violated} violated");
}

#[test]
fn a_violation_is_reported_when_all_earlier_operations_have_ended() {
    let history = mini::history("0 inv w1; 1 inv r; 1 ok 5; 2 inv r; 2 ok 1; 0 ok; 1 inv r; 1 ok 1");
    let checker = checker();
    let mut online = checker.online(Budget::unlimited());
    let has_violation: Vec<bool> =
        history.events().iter().map(|event| *online.event(event).unwrap() != Status::Fine).collect();
    // The open write might still explain the read of 5.
    assert_eq!(has_violation, [false, false, false, false, false, true, true, true]);
    let violation = Violation { key: None, prefix_end: 2, operation: 1 };
    assert_eq!(online.finish().unwrap(), &Status::Violated(violation));
}

#[test]
fn memory_of_checked_operations_is_released() {
    let shape = Shape {
        operations: 20_000,
        values: 3,
        clients: 4,
        crashed_per_mille: 0,
        with_cas: true,
        keys: 2,
        coarseness: 1,
    };
    let (history, _) = history_of(&generate::linearizable(shape, &mut Seed(3).rng()));
    let checker = checker();
    let mut online = checker.online(Budget::unlimited());
    let mut most = 0;
    for event in history.events() {
        assert_eq!(online.event(event).unwrap(), &Status::Fine);
        most = most.max(online.held_operations());
    }
    assert!((4..40).contains(&most), "{most}");
}

/// Removals from a set must not be treated as blind writes, which replace the whole state, when two of them are concurrent.
#[test]
fn concurrent_removals_keep_the_other_elements_of_the_state() {
    let history = mini::history(
        "0 inv add 7; 0 ok; 0 inv remove 7; 1 inv remove 8; 0 ok; 1 ok; 0 inv contains 7; 0 ok [7 true]",
    );
    let status = status_of(&Linearizable::new(Set::default()), &history);
    assert!(matches!(status, Status::Violated(Violation { prefix_end: 7, .. })), "{status:?}");
}
