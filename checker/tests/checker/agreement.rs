//! Compares the verdicts and evidence of the searches with a brute-force oracle, on many small
//! histories.

use labrys_checker::CheckConfig;
use labrys_checker::CheckSpec;
use labrys_checker::linearizable::{Algorithm, CONFIGURATIONS_LIMIT, Search};
use labrys_checker::verdict::{
    Evidence, ExplanationPart, NonLinearizable, PartitionVerdict, Validity, Verdict,
};
use labrys_history::Value;
use labrys_seed::Seed;
use proptest::prelude::*;

use crate::support::brute_force::{self, Timed};
use crate::support::generate::{self, Shape};
use crate::support::{Call, Op, histories, history_of, proofs};

/// Default number of random histories.
const HISTORIES: u64 = if option_env!("TEST_FULL_SIZE").is_some() { 100_000 } else { 30_000 };

/// Returns a small history of a random shape.
fn small_history(seed: Seed) -> Vec<Op> {
    let mut rng = seed.rng();
    let keys = [1, 1, 2][rng.random_range(0..3)];
    let shape = Shape { keys, ..Shape::small(rng.random_range(2..=9), &mut rng) };
    let mut ops = generate::linearizable(shape, &mut rng);
    for _ in 0..[0, 1, 3, 6][rng.random_range(0..4)] {
        generate::corrupt(&mut ops, shape.values, &mut rng);
    }
    ops
}

/// The variants of the general search.
const ALGORITHMS: [Algorithm; 5] = [
    Algorithm::General,
    Algorithm::Only(Search::DepthFirst),
    Algorithm::Only(Search::JustInTime),
    Algorithm::Only(Search::BestFirst),
    Algorithm::Only(Search::Wgl),
];

/// Returns the checker's verdict on `ops`.
fn checked(ops: &[Op], algorithm: Algorithm) -> Verdict {
    let (history, _) = history_of(ops);
    let mut config = CheckConfig::linearizable("cas-register", Some(Value::Int(0))).unwrap();
    config.context.all = true;
    config.context.linearization = true;
    config.context.algorithm = algorithm;
    config.check(&history).unwrap()
}

/// Returns the oracle's verdict.
fn expected(ops: &[Op]) -> Validity {
    let is_linearizable = (0..2).all(|key| {
        let of_key: Vec<Timed> = ops.iter().filter(|op| op.key == key).map(Timed::of).collect();
        brute_force::is_linearizable(&of_key, 0)
    });
    if is_linearizable { Validity::Valid } else { Validity::Invalid }
}

/// Asserts that every search gives the right verdict and evidence.
fn assert_correct(ops: &[Op], algorithms: &[Algorithm], context: &str) -> Validity {
    let expected = expected(ops);
    for &algorithm in algorithms {
        let context = format!("{context}, {algorithm:?}");
        let verdict = checked(ops, algorithm);
        assert_eq!(verdict.validity, expected, "{context}: {ops:#?}");
        for (partition, evidence) in proofs(&verdict) {
            let is_earliest =
                evidence.cut_short.iter().all(|cut| cut.part != ExplanationPart::ShortestPrefix);
            if is_earliest {
                assert_proves(ops, partition, evidence, &context);
            } else {
                // The polynomial algorithm cannot decide every prefix that has failed comparisons.
                let compares_unequal = ops.iter().any(|op| matches!(op.call, Call::CasUnequal(..)));
                assert!(
                    partition.algorithm == "register" && compares_unequal,
                    "{context}: {ops:#?}"
                );
                assert_stands_alone(ops, evidence, &context);
            }
            for further in &partition.evidence[1..] {
                let Evidence::NonLinearizable(further) = further else {
                    panic!("{context}: {further:?}")
                };
                assert!(
                    !is_earliest || further.prefix_end >= evidence.prefix_end,
                    "{context}: {ops:#?}"
                );
                assert_stands_alone(ops, further, &context);
            }
        }
    }
    expected
}

/// Asserts that the counterexample of an anomaly is not linearizable, even if all other
/// operations may have happened or not.
fn assert_stands_alone(ops: &[Op], evidence: &NonLinearizable, context: &str) {
    let (_, indices) = history_of(ops);
    let shown = &evidence.minimal.as_ref().expect("a counterexample").operations;
    let is_shown = |position: usize| shown.iter().any(|op| op.operation == indices[position].0);
    let culprit =
        (0..ops.len()).find(|&position| indices[position].0 == evidence.operation).unwrap();
    let of_key = (0..ops.len()).filter(|&position| ops[position].key == ops[culprit].key);
    let timed = |position: usize| {
        let op = Timed::of(&ops[position]);
        Timed { optional: op.optional || !is_shown(position), ..op }
    };
    assert!(
        !brute_force::is_linearizable(&of_key.map(timed).collect::<Vec<_>>(), 0),
        "{context}: {ops:#?}"
    );
}

/// An event's sort key: (time, whether it is a completion, index). At equal times invocations come
/// first, so an operation that starts just as another ends is concurrent with it.
type Moment = (u64, bool, u64);

/// Asserts three things about the evidence. Its prefix is the shortest non-linearizable one. Its
/// order is a legal order of the operations before that prefix's last completion, and a longest one
/// if a search found it. And it gives the correct reason why each remaining operation does not
/// help.
fn assert_proves(
    ops: &[Op],
    partition: &PartitionVerdict,
    evidence: &NonLinearizable,
    context: &str,
) {
    let key = partition.key.as_i64().unwrap();
    let is_searched = partition.algorithm != "register";
    let (_, indices) = history_of(ops);
    let of_key: Vec<usize> = (0..ops.len()).filter(|&position| ops[position].key == key).collect();
    let invoked = |p: usize| -> Moment { (ops[p].invoked, false, indices[p].0) };
    let completed =
        |p: usize| ops[p].completed.map(|time| -> Moment { (time, true, indices[p].1.unwrap()) });
    let last =
        *of_key.iter().find(|&&p| indices[p].1 == Some(evidence.prefix_end)).expect("a completion");
    assert_eq!(evidence.operation, indices[last].0, "{context}");
    let end = completed(last).unwrap();

    // The prefix: the operations invoked before its end. Those that complete later are optional.
    let inside: Vec<usize> = of_key.into_iter().filter(|&p| invoked(p) < end).collect();
    let prefix = |is_required: &dyn Fn(Moment) -> bool| -> Vec<Timed> {
        let timed = inside.iter().map(|&p| {
            let optional = !completed(p).is_some_and(is_required);
            Timed { optional, ..Timed::of(&ops[p]) }
        });
        timed.collect()
    };
    let with_end = prefix(&|moment| moment <= end);
    let before_end = prefix(&|moment| moment < end);
    assert!(
        !brute_force::is_linearizable(&with_end, 0),
        "{context}: the prefix is linearizable: {ops:#?}"
    );
    assert!(
        brute_force::is_linearizable(&before_end, 0),
        "{context}: a shorter prefix is already non-linearizable: {ops:#?}"
    );

    // The order is legal, respects real time, has all required operations, and is a longest one.
    let position_of = |operation: u64| {
        inside.iter().position(|&p| indices[p].0 == operation).expect("an operation of the prefix")
    };
    let order: Vec<usize> =
        evidence.longest_linearization.iter().map(|step| position_of(step.operation)).collect();
    let mut state = 0;
    for (at, &position) in order.iter().enumerate() {
        state = brute_force::step(state, before_end[position].call).expect("legal");
        assert_eq!(
            evidence.longest_linearization[at].state,
            format!("register = {state}"),
            "{context}"
        );
        for &later in &order[at + 1..] {
            assert!(
                before_end[later].completed >= before_end[position].invoked,
                "{context}: {ops:#?}"
            );
            assert_ne!(later, position, "{context}: an operation appears twice");
        }
    }
    assert_eq!(evidence.state, format!("register = {state}"), "{context}");
    let required: Vec<usize> = (0..inside.len()).filter(|&p| !before_end[p].optional).collect();
    assert!(required.iter().all(|position| order.contains(position)), "{context}: {ops:#?}");
    let counts = |position: usize| before_end[position].completed != u64::MAX;
    let length = order.iter().filter(|&&position| counts(position)).count();
    let longest = brute_force::longest(&before_end, 0, &required, &counts);
    assert!(Some(length) == longest || !is_searched, "{context}: {length}, {longest:?}: {ops:#?}");

    // The configurations are reachable and distinct.
    let configurations = &evidence.surviving.configurations;
    assert!(
        !configurations.is_empty() && configurations.len() <= CONFIGURATIONS_LIMIT,
        "{context}: {ops:#?}"
    );
    assert_eq!(configurations[0].state, evidence.state, "{context}");
    for (number, configuration) in configurations.iter().enumerate() {
        let mut placed = required.clone();
        placed.extend(
            configuration
                .linearized
                .iter()
                .chain(&configuration.crashed)
                .map(|&op| position_of(op)),
        );
        assert!(
            configuration.linearized.iter().all(|&op| counts(position_of(op))),
            "{context}: {ops:#?}"
        );
        assert!(
            !configuration.crashed.iter().any(|&op| counts(position_of(op))),
            "{context}: {ops:#?}"
        );
        let state: i64 = configuration.state.strip_prefix("register = ").unwrap().parse().unwrap();
        let is_reached = brute_force::leads_to(&before_end, 0, &placed, state);
        assert!(is_reached, "{context}: nothing leads to {configuration:#?}: {ops:#?}");
        let is_new = configurations[..number].iter().all(|other| {
            (&other.state, &other.linearized, &other.crashed)
                != (&configuration.state, &configuration.linearized, &configuration.crashed)
        });
        assert!(is_new, "{context}: {configurations:#?}");
        for candidate in &configuration.candidates {
            let position = position_of(candidate.operation);
            assert!(!placed.contains(&position), "{context}: {candidate:?}: {ops:#?}");
            let is_legal = brute_force::step(state, before_end[position].call).is_some();
            assert_eq!(
                is_legal,
                candidate.reason.starts_with("possible"),
                "{context}: {candidate:?}"
            );
        }
    }

    // Every operation outside the order is listed as a candidate for the next step, and is either
    // illegal or legal but of no help. Of several identical crashed operations, only one is listed.
    for (position, op) in before_end.iter().enumerate() {
        let operation = indices[inside[position]].0;
        let candidate =
            evidence.candidates.iter().find(|candidate| candidate.operation == operation);
        let is_legal = brute_force::step(state, op.call).is_some();
        match candidate {
            Some(candidate) => {
                assert!(!order.contains(&position), "{context}: {operation} is done: {ops:#?}");
                let does_not_help = candidate.reason.starts_with("possible");
                assert_eq!(
                    is_legal, does_not_help,
                    "{context}: {candidate:?} in {state}: {ops:#?}"
                );
                assert!(
                    !(is_legal && counts(position)),
                    "{context}: a legal candidate would extend the longest order"
                );
            }
            None => {
                let is_done = order.contains(&position);
                let has_equal_crashed = before_end.iter().enumerate().any(|(other, twin)| {
                    other != position && twin.call == op.call && twin.completed == u64::MAX
                });
                let is_pure = matches!(op.call, Call::Read(_))
                    || matches!(op.call, Call::Cas(a, b) if a == b);
                let is_left_out = !counts(position) && (has_equal_crashed || is_pure);
                assert!(
                    is_done || is_left_out,
                    "{context}: {operation} is missing: {evidence:#?} {ops:#?}"
                );
            }
        }
    }
}

#[test]
fn the_search_agrees_with_brute_force_on_random_small_histories() {
    let histories = histories(HISTORIES);
    let mut valid = 0_u64;
    let mut invalid = 0_u64;
    for number in 0..histories {
        let seed = Seed(0x1abe5).fork_index(number);
        let algorithms = [Algorithm::Auto, ALGORITHMS[number as usize % ALGORITHMS.len()]];
        match assert_correct(&small_history(seed), &algorithms, &format!("seed {seed}")) {
            Validity::Valid => valid += 1,
            _ => invalid += 1,
        }
    }
    println!("{valid} valid, {invalid} invalid");
    assert!(
        valid.min(invalid) * 5 > histories,
        "{valid} valid, {invalid} invalid: the generator is one-sided"
    );
}

#[test]
fn unique_values_are_decided_in_polynomial_time_except_for_some_failed_comparisons() {
    let histories = histories(HISTORIES / 5 * 4);
    let mut invalid = 0_u64;
    let mut searched = 0_u64;
    for number in 0..histories {
        let seed = Seed(0x0c1).fork_index(number);
        let mut rng = seed.rng();
        let shape = Shape { values: 0, ..Shape::small(rng.random_range(2..=8), &mut rng) };
        let mut ops = generate::linearizable(shape, &mut rng);
        for _ in 0..[0, 1, 2, 4][rng.random_range(0..4)] {
            generate::corrupt(&mut ops, shape.values, &mut rng);
        }
        let verdict = checked(&ops, Algorithm::Auto);
        assert_eq!(verdict.validity, expected(&ops), "seed {seed}: {ops:#?}");
        let is_searched = verdict.checks[0].partitions[0].algorithm != "register";
        let compares_unequal = ops.iter().any(|op| matches!(op.call, Call::CasUnequal(..)));
        assert!(compares_unequal || !is_searched, "seed {seed}: {ops:#?}");
        invalid += u64::from(verdict.validity == Validity::Invalid);
        searched += u64::from(is_searched);
    }
    println!("{invalid} of {histories} invalid, {searched} searched");
    assert!(searched * 100 < histories, "{searched} of {histories} needed the general search");
    assert!(invalid.min(histories - invalid) * 5 > histories, "{invalid} of {histories} invalid");
}

#[test]
fn an_unknown_initial_value_is_any_that_explains_the_history() {
    let histories = histories(HISTORIES / 5);
    let mut doubtful = 0_u64;
    for number in 0..histories {
        let seed = Seed(0x1417).fork_index(number);
        let ops = small_history(seed);
        let is_explained = (0..2).all(|key| {
            let of_key: Vec<Timed> = ops.iter().filter(|op| op.key == key).map(Timed::of).collect();
            // No operation observes -1.
            (-1..4).any(|initial| brute_force::is_linearizable(&of_key, initial))
        });
        for initial in [Some(CheckSpec::UNKNOWN.to_owned()), None] {
            let spec = CheckSpec {
                initial: initial.clone(),
                allow_vacuous: true,
                ..CheckSpec::of_model("cas-register")
            };
            let validity = labrys_import::check(&history_of(&ops).0, &spec, &Default::default())
                .unwrap()
                .validity;
            let is_correct = match validity {
                Validity::Valid => is_explained,
                Validity::Invalid => !is_explained,
                Validity::Unknown(_) => is_explained && initial.is_none(),
            };
            assert!(is_correct, "seed {seed}, {initial:?}: {validity:?} {ops:#?}");
            doubtful += u64::from(validity.is_unknown());
        }
    }
    assert!(doubtful * 100 > histories, "{doubtful} of {histories}");
}

#[test]
fn the_longest_order_is_found_although_a_longer_one_would_use_a_crashed_write_twice() {
    let op = |call, invoked, completed| Op { key: 0, call, invoked, completed };
    let ops = [
        op(Call::Write(1), 0, None),
        op(Call::Cas(1, 0), 1, Some(8)),
        op(Call::Read(2), 5, Some(7)),
        op(Call::Cas(1, 0), 0, Some(7)),
    ];
    assert_eq!(assert_correct(&ops, &ALGORITHMS, "a crashed write"), Validity::Invalid);
}

fn any_op() -> impl Strategy<Value = Op> {
    let call = prop_oneof![
        (0..3_i64).prop_map(Call::Read),
        (0..3_i64).prop_map(Call::Write),
        (0..3_i64, 0..3_i64).prop_map(|(a, b)| Call::Cas(a, b)),
        (0..3_i64, 0..3_i64).prop_map(|(a, b)| Call::CasUnequal(a, b)),
    ];
    (call, 0..12_u64, proptest::option::weighted(0.8, 0..8_u64)).prop_map(
        |(call, invoked, length)| {
            // A failed compare-and-set has a completion.
            let length =
                if matches!(call, Call::CasUnequal(..)) { length.or(Some(3)) } else { length };
            Op { key: 0, call, invoked, completed: length.map(|length| invoked + length) }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: histories(2_000) as u32,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// Arbitrary histories, with shrinking.
    #[test]
    fn the_search_agrees_with_brute_force_on_arbitrary_intervals(
        ops in proptest::collection::vec(any_op(), 0..7),
    ) {
        assert_correct(&ops, &ALGORITHMS, "arbitrary");
    }
}
