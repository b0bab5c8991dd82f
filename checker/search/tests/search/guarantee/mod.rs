//! Counts the steps of `solve` against an independent implementation of the plain algorithm, on
//! models that declare nothing.

mod models;
mod reference;

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use labrys_search::Found;
use labrys_search::budget::{Budget, Exhausted, Meter};
use labrys_search::problem::Problem;
use labrys_search::{
    Algorithm, Call, Completed, Interval, Machine, Search, State, Turn, order, solve,
};
use models::{Kind, Op, Shape, Timed, generate, step};

/// The factor of the guarantee, and what a lane may overshoot its share by in these histories.
const FACTOR: u64 = 8;
const OVERSHOOT: u64 = 200;
/// What the preparation and the bonus take for each operation, in these histories.
const PER_OPERATION: u64 = 64;
/// The reference gives up after this many steps.
const REFERENCE_LIMIT: u64 = 20_000;
const STEP: Duration = Duration::from_millis(20);

struct Counting<'h> {
    history: &'h [Timed],
    steps: AtomicU32,
}

impl Machine for Counting<'_> {
    fn init(&self) -> State {
        State::new(models::INITIAL.to_vec())
    }

    fn step(&self, state: &State, call: &Call) -> Option<State> {
        self.steps.fetch_add(1, Ordering::Relaxed);
        step(state.typed::<Vec<i64>>(), &self.history[call.0 as usize].op).map(State::new)
    }

    fn heap_bytes(&self, _: &State) -> usize {
        0
    }
}

struct Outcome {
    /// The number of completions that the best order gets past, or why the search gave up.
    level: Result<usize, Exhausted>,
    steps: u64,
}

/// Searches, and asserts that the order found is legal. A step of the model takes [`STEP`] on a
/// clock that nothing else advances.
fn solved(history: &[Timed], algorithm: Algorithm, max_steps: u32) -> Outcome {
    let interval = |(position, timed): (u64, &Timed)| Interval {
        call: Call(history.iter().position(|first| first.op == timed.op).unwrap() as u32),
        operation: position,
        invoked_at: timed.start,
        completed: timed.end.map(|at| Completed { at, index: position }),
    };
    let intervals: Vec<Interval<Call>> = (0..).zip(history).map(interval).collect();
    let machine = Counting { history, steps: AtomicU32::new(0) };
    let clock = || STEP * machine.steps.load(Ordering::Relaxed);
    let meter = Meter::new(Budget::unlimited().with_time_limit(&clock, STEP * max_steps));
    let problem = Problem::new(&machine, &intervals, &meter).unwrap();
    let assert_legal = |order: &[u32]| {
        let next = |state: Vec<i64>, &position: &u32| step(&state, &history[position as usize].op);
        assert!(
            order.iter().try_fold(models::INITIAL.to_vec(), next).is_some(),
            "{algorithm:?}: {order:?} of {history:?}"
        );
    };
    let level = match solve(&machine, &problem, algorithm, &meter, Turn::UNLIMITED).found {
        Found::Linearization(path) => {
            assert_eq!(
                order::verify(&intervals, &problem.order(&path)),
                Ok(()),
                "{algorithm:?}: {history:?}"
            );
            assert_legal(&problem.order(&path));
            Ok(completed(history))
        }
        Found::Nothing { level, longest } => {
            assert_legal(&problem.order(&longest));
            Ok(level as usize)
        }
        Found::GivenUp(exhausted) => Err(exhausted),
    };
    Outcome { level, steps: machine.steps.load(Ordering::Relaxed).into() }
}

fn completed(history: &[Timed]) -> usize {
    history.iter().filter(|timed| timed.end.is_some()).count()
}

#[test]
fn the_search_takes_at_most_eight_times_the_steps_of_the_plain_algorithm() {
    let mut valid = 0;
    let mut invalid = 0;
    let mut ours = 0;
    let mut theirs = 0;
    let mut worst = 0.0_f64;
    for seed in 0..600 {
        let shape = Shape {
            kind: Kind::ALL[seed % Kind::ALL.len()],
            operations: [20, 60, 200][seed / 7 % 3],
            clients: [2, 3, 5, 8][seed / 21 % 4],
            unknown_percent: (seed % 11) as u64,
            wrong_results: seed / 84 % 3,
            unknown_ends_last: seed % 5 == 0,
        };
        let history = generate(shape, seed as u64);
        let Some((level, steps)) = reference::search(&history, REFERENCE_LIMIT) else { continue };
        let found = solved(&history, Algorithm::General, u32::MAX);
        assert_eq!(found.level, Ok(level), "seed {seed}, {shape:?}");
        assert!(
            found.steps <= FACTOR * steps + PER_OPERATION * history.len() as u64 + OVERSHOOT,
            "seed {seed}, {shape:?}: {} steps against {steps}",
            found.steps
        );
        let plain = solved(&history, Algorithm::Only(Search::Wgl), u32::MAX);
        assert!(
            plain.level == Ok(level) && plain.steps <= steps,
            "seed {seed}, {shape:?}: {} steps against {steps}",
            plain.steps
        );
        *if level == completed(&history) { &mut valid } else { &mut invalid } += 1;
        (ours, theirs, worst) =
            (ours + found.steps, theirs + steps, worst.max(found.steps as f64 / steps as f64));
    }
    println!(
        "{valid} valid, {invalid} invalid: {ours} steps against {theirs}, at worst {worst:.2} \
         times as many"
    );
    assert!(valid > 200 && invalid > 100, "{valid} valid, {invalid} invalid");
}

#[test]
fn every_search_gets_as_far_as_the_plain_algorithm_on_small_histories() {
    let mut invalid = 0;
    // The shapes repeat after 2,268 seeds.
    let seeds = if option_env!("TEST_FULL_SIZE").is_some() { 14_000 } else { 2_268 };
    for seed in 0..seeds {
        let shape = Shape {
            kind: Kind::ALL[seed % Kind::ALL.len()],
            operations: 4 + seed / 7 % 9,
            clients: 2 + seed / 63 % 4,
            unknown_percent: [0, 10, 30][seed / 252 % 3],
            wrong_results: seed / 756 % 3,
            unknown_ends_last: seed % 5 == 0,
        };
        let history = generate(shape, seed as u64);
        let Some((level, _)) = reference::search(&history, REFERENCE_LIMIT) else { continue };
        invalid += usize::from(level < completed(&history));
        for algorithm in [
            Algorithm::Only(Search::BestFirst),
            Algorithm::Only(Search::Wgl),
            Algorithm::Only(Search::DepthFirst),
        ] {
            assert_eq!(
                solved(&history, algorithm, u32::MAX).level,
                Ok(level),
                "seed {seed}, {algorithm:?}: {history:?}"
            );
        }
    }
    assert!(invalid > seeds / 7, "{invalid} invalid");
}

/// The plain algorithm decides few of these.
#[test]
fn valid_histories_with_many_timeouts_take_few_steps_for_each_operation() {
    for kind in [Kind::Register, Kind::FewValues, Kind::Appends, Kind::Bank, Kind::Map] {
        for (unknown_percent, unknown_ends_last) in [(2, false), (10, false), (2, true)] {
            let shape = Shape {
                kind,
                operations: 1_000,
                clients: 5,
                unknown_percent,
                wrong_results: 0,
                unknown_ends_last,
            };
            let history = generate(shape, 1);
            let found = solved(&history, Algorithm::General, 500_000);
            println!("{shape:?}: {} steps", found.steps);
            assert_eq!(found.level, Ok(completed(&history)), "{shape:?}");
        }
    }
}

#[test]
fn completed_operations_are_reordered_before_all_orders_of_crashed_ones_are_tried() {
    let timed = |op, start, end| Timed { op, start, end };
    let mut history: Vec<Timed> =
        (0..12).map(|n| timed(Op::Append(10 + n), n as u64, None)).collect();
    history.push(timed(Op::Clear, 100, Some(101)));
    history.extend((1..=3).map(|n| timed(Op::Append(n), 110 + n as u64, Some(120 + n as u64))));
    history.push(timed(Op::ReadAll(Some(vec![3, 2, 1])), 130, Some(131)));
    assert_eq!(solved(&history, Algorithm::Only(Search::BestFirst), 500).level, Ok(5));
}

#[test]
fn reads_and_overwritten_writes_need_no_declaration() {
    let timed = |op, start, end| Timed { op, start, end: Some(end) };
    // The plain algorithm tries the 2^20 subsets of these operations. The reads differ, and all are
    // legal.
    let reads = |n: usize| Op::Unequal(n as i64 + 100);
    let writes = |n: usize| Op::Write(0, n as i64 + 1);
    for concurrent in [&reads as &dyn Fn(usize) -> Op, &writes] {
        let mut history: Vec<Timed> =
            (0..20).map(|n| timed(concurrent(n), 0, 10 + n as u64)).collect();
        history
            .extend([timed(Op::Write(0, 77), 40, 41), timed(Op::ReadAll(Some(vec![-1])), 50, 51)]);
        let found = solved(&history, Algorithm::Only(Search::BestFirst), 100_000);
        assert_eq!(found.level, Ok(21), "{:?}", history[0]);
    }
}

#[test]
fn the_time_limit_holds_for_a_slow_model() {
    let shape = Shape {
        kind: Kind::Appends,
        operations: 1_000,
        clients: 8,
        unknown_percent: 5,
        wrong_results: 0,
        unknown_ends_last: false,
    };
    let history = generate(shape, 1);
    for limit in [1, 10, 250] {
        let found = solved(&history, Algorithm::General, limit);
        assert_eq!((found.level, found.steps), (Err(Exhausted::Time(STEP * limit)), limit.into()));
    }
}
