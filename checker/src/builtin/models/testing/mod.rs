//! The test that every model runs: the model must agree with a brute-force check that uses an
//! independent [`Object`], and the properties that the model declares must hold.
//!
//! For a longer run that prints how many histories of each kind were tested:
//!
//! ```sh
//! LABRYS_CHECKER_HISTORIES=1000000 \
//!     cargo test --release -p labrys-checker --lib models:: -- --nocapture
//! ```

mod object;

use std::collections::{BTreeSet, HashSet};

use labrys_history::Value;
use labrys_search::budget::{Budget, Meter};
use labrys_seed::{Rng, Seed};
use labrys_synthetic::histories;
use rand::RngExt as _;

pub(crate) use self::object::{Answer, Called, Object, Op, Outcome, recorded};
use self::object::{assert_linearization, is_linearizable, random_history};
use crate::builtin::catalog;
use crate::linearizable::minimal::Bonds;
use crate::linearizable::removal::Removal;
use crate::linearizable::{
    self, Algorithm, Call, Decision, Interval, Operations, Search, Turn, decide_erased,
};
use crate::types::checker::Context;
use crate::types::model::Model;
use crate::types::verdict::{NonLinearizable, Validity};

/// The number of random histories per model, at full size.
const HISTORIES: u64 = 4_000;

fn rng_of<O: Object>(number: u64) -> Rng {
    Seed(0x0b1e).fork(O::NAME).fork_index(number).rng()
}

/// Interprets `ops` as a single partition. Pending operations keep their results but have no
/// completion.
fn operations_on<'m>(model: &'m dyn linearizable::AnyModel, ops: &[Op]) -> Operations<'m> {
    let mut operations = Operations::on(model);
    operations.extend(&recorded(ops).operations()).unwrap();
    for interval in &mut operations.intervals {
        interval.completed = interval.completed.filter(|completed| completed.at < u64::MAX);
    }
    operations
}

/// Checks one random history with several algorithms, and compares each with brute force.
fn check_history<O: Object>(number: u64, coverage: &mut Coverage) {
    let mut rng = rng_of::<O>(number);
    let (initial, start) = O::start(&mut rng);
    let ops = random_history::<O>(&start, O::OPERATIONS, &mut rng);
    let expected = is_linearizable::<O>(&start, &ops);
    coverage.record(&ops, expected);
    let context = || format!("{} {number}, {initial}, {expected}: {ops:#?}", O::NAME);

    let all = Context { all: true, linearization: true, ..Context::default() };
    let checker = catalog::find(O::NAME, Some(initial.clone())).unwrap();
    let recorded = recorded(&ops);
    let operations = recorded.operations();
    let checked = checker.check_operations(&operations, &all);
    let checked = checked.unwrap_or_else(|error| panic!("{error}: {}", context()));
    let validity = if expected { Validity::Valid } else { Validity::Invalid };
    assert_eq!(checked.validity, validity, "{} {}", checked.reason, context());

    let prepared = checker.model.prepared(&operations);
    let model = prepared.as_deref().unwrap_or(&*checker.model);
    check_partition::<O>(model, &start, part_of(model, &ops, &mut rng), number, coverage);
}

/// Checks a given partition with each algorithm, and compares each with brute force.
pub fn agrees_on<O: Object>(initial: Value, start: &O::State, part: &[Op]) {
    let checker = catalog::find(O::NAME, Some(initial)).unwrap();
    for number in 0..4 * ALGORITHMS.len() as u64 {
        let coverage = &mut Coverage::default();
        check_partition::<O>(&*checker.model, start, part.to_vec(), number, coverage);
    }
}

/// The algorithms that are tested besides `Auto`.
const ALGORITHMS: [Algorithm; 5] = [
    Algorithm::General,
    Algorithm::Only(Search::DepthFirst),
    Algorithm::Only(Search::JustInTime),
    Algorithm::Only(Search::BestFirst),
    Algorithm::Only(Search::Wgl),
];

/// Checks one partition with some operations pending, as the search for counterexamples does.
fn check_partition<O: Object>(
    model: &dyn linearizable::AnyModel,
    start: &O::State,
    mut part: Vec<Op>,
    number: u64,
    coverage: &mut Coverage,
) {
    let mut rng = Seed(0x0b1f).fork(O::NAME).fork_index(number).rng();
    let in_flight = [0.0, 0.3][rng.random_range(0..2)];
    for op in &mut part {
        if rng.random_bool(in_flight) {
            op.completed = u64::MAX;
        }
    }
    let expected = is_linearizable::<O>(start, &part);
    let operations = operations_on(model, &part);
    for algorithm in [Algorithm::Auto, ALGORITHMS[number as usize % ALGORITHMS.len()]] {
        let context = || format!("{} {number}, {algorithm:?}, {expected}: {part:#?}", O::NAME);
        match decide_erased(&operations, &Context { algorithm, ..Context::default() }) {
            Decision::Linearizable(order) => {
                assert!(expected, "{}", context());
                let order: Vec<usize> = order.iter().map(|&operation| operation as usize).collect();
                let completed =
                    operations.intervals.iter().filter(|interval| interval.completed.is_some());
                let needed: Vec<usize> =
                    completed.map(|interval| interval.operation as usize).collect();
                assert_linearization::<O>(start, &part, &order, &needed);
            }
            Decision::NonLinearizable(evidence) => {
                assert!(!expected, "{}", context());
                assert_counterexample::<O>(start, &part, &evidence);
            }
            Decision::Unknown(reason) => panic!("{reason}: {}", context()),
        }
    }
    assert_witness::<O>(start, &part, &operations);
    assert!(
        !(expected && linearizable::has_bad_read(&operations)),
        "{} {number}: a false violation in {part:#?}",
        O::NAME
    );
    let (model, intervals) = operations.erased();
    let bonds = Bonds::of(&Removal::of(&model, &intervals), intervals.len());
    let first = if expected { 0..intervals.len() as u32 } else { 0..0 };
    for removed in first.filter_map(|first| bonds.removed_with(vec![first])) {
        coverage.reduced += 1;
        let rest = without(&part, &intervals, &removed);
        assert!(is_linearizable::<O>(start, &rest), "{}: {rest:#?} of {part:#?}", O::NAME);
    }
}

/// Asserts that the prefix that an algorithm blames is not linearizable by brute force, even if all
/// operations outside its witness may have happened or not.
fn assert_witness<O: Object>(start: &O::State, part: &[Op], operations: &Operations<'_>) {
    let meter = Meter::new(Budget::unlimited());
    let result = linearizable::answer(operations, Algorithm::Auto, &meter, Turn::UNLIMITED);
    let linearizable::Outcome::NonLinearizable(impasse) = result.outcome else { return };
    let end = |interval: &Interval<()>| interval.completed.map(|end| (end.at, end.index));
    let prefix_end = end(&operations.intervals[impasse.blocked as usize]);
    let mut relaxed = part.to_vec();
    for (position, interval) in (0..).zip(&operations.intervals) {
        let is_omitted =
            impasse.witness.as_ref().is_some_and(|witness| !witness.positions.contains(&position));
        if is_omitted || end(interval) > prefix_end {
            relaxed[interval.operation as usize].completed = u64::MAX;
        }
    }
    assert!(!is_linearizable::<O>(start, &relaxed), "{}: {impasse:?} of {part:#?}", O::NAME);
}

/// Asserts that the counterexample is not linearizable by brute force, and has every operation that
/// the explanation names.
fn assert_counterexample<O: Object>(start: &O::State, part: &[Op], evidence: &NonLinearizable) {
    let context = || format!("{}: {evidence:#?} of {part:#?}", O::NAME);
    let minimal =
        evidence.minimal.as_ref().unwrap_or_else(|| panic!("no counterexample: {}", context()));
    let text = format!("{} {}", evidence.headline, evidence.what);
    let numbers = text
        .split('#')
        .skip(1)
        .filter_map(|rest| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok());
    for named in numbers.chain(evidence.named.iter().copied()) {
        assert!(
            minimal.operations.iter().any(|shown| shown.operation == named),
            "#{named}: {}",
            context()
        );
    }
    let shown = minimal.operations.iter().map(|shown| {
        let op = part[shown.operation as usize].clone();
        Op { completed: if shown.completion.is_some() { op.completed } else { u64::MAX }, ..op }
    });
    assert!(
        minimal.start.is_some() || !is_linearizable::<O>(start, &shown.collect::<Vec<_>>()),
        "{}",
        context()
    );
}

/// Returns the operations of a random partition.
fn part_of(model: &dyn linearizable::AnyModel, ops: &[Op], rng: &mut Rng) -> Vec<Op> {
    let part_of = |op: &Op| model.partition(&recorded(std::slice::from_ref(op)).operations()[0]);
    let part = part_of(&ops[rng.random_range(0..ops.len())]);
    ops.iter().filter(|op| part_of(op) == part).cloned().collect()
}

/// Returns the operations whose intervals are not marked in `removed`.
fn without<C>(ops: &[Op], intervals: &[Interval<C>], removed: &[bool]) -> Vec<Op> {
    let is_removed = |position: u64| {
        intervals
            .iter()
            .zip(removed)
            .any(|(interval, removed)| *removed && interval.operation == position)
    };
    (0..)
        .zip(ops)
        .filter(|&(position, _)| !is_removed(position))
        .map(|(_, op)| op.clone())
        .collect()
}

/// Coverage counters, which expose a generator that never produces some case.
#[derive(Default)]
struct Coverage {
    valid: u64,
    invalid: u64,
    ties: u64,
    /// How often the test dropped operations from a linearizable history and checked that the rest
    /// is still linearizable.
    reduced: u64,
    /// The functions and outcomes in valid histories.
    outcomes: BTreeSet<String>,
}

impl Coverage {
    fn record(&mut self, ops: &[Op], is_valid: bool) {
        *if is_valid { &mut self.valid } else { &mut self.invalid } += 1;
        self.ties += u64::from(ops.iter().any(|a| ops.iter().any(|b| a.completed == b.invoked)));
        if is_valid {
            for op in ops.iter() {
                let ending = match &op.outcome {
                    Outcome::Answered(Answer::Ok(_)) => "ok",
                    Outcome::Answered(Answer::Fail(error)) => error,
                    Outcome::Crashed => "info",
                };
                self.outcomes.insert(format!("{} {ending}", op.call.f));
            }
        }
    }
}

/// Checks random histories of `O` against brute force. `outcomes` is a comma-separated list of
/// exactly the outcomes that the valid histories must contain, apart from timeouts. An entry `f`
/// stands for the function `f` ending in both `ok` and `info`, and an entry `f error` for `f`
/// failing with that error.
pub fn agrees_with_brute_force<O: Object>(outcomes: &str) {
    let mut coverage = Coverage::default();
    let both = |f: &str| vec![format!("{f} info"), format!("{f} ok")];
    let named = |outcome: &str| {
        if outcome.contains(' ') { vec![outcome.to_owned()] } else { both(outcome) }
    };
    let expected: BTreeSet<String> = outcomes.split(", ").flat_map(named).collect();
    let wanted = histories(HISTORIES);
    let mut histories = 0;
    // A rare outcome may need more histories.
    while histories < wanted || (histories < HISTORIES && !coverage.outcomes.is_superset(&expected))
    {
        check_history::<O>(histories, &mut coverage);
        histories += 1;
    }
    let samples = if option_env!("TEST_FULL_SIZE").is_some() { 300 } else { 100 };
    (0..samples).for_each(assert_declared_properties::<O>);
    let Coverage { valid, invalid, ties, reduced, .. } = coverage;
    let line = format!(
        "{}: {valid} valid, {invalid} invalid, {ties} with ties, {reduced} reduced",
        O::NAME
    );
    println!("{line}");
    assert!(valid.min(invalid) * 20 > histories && ties * 10 > histories, "{line}");
    coverage.outcomes.retain(|outcome| !outcome.ends_with(object::TIMED_OUT));
    assert_eq!(coverage.outcomes, expected);
}

/// Asserts the model's declared properties on states that a random history reaches: pure calls
/// change no state, unreachable calls stay illegal, and a finite model has few states.
fn assert_declared_properties<O: Object>(number: u64) {
    let mut rng = rng_of::<O>(number);
    let (initial, start) = O::start(&mut rng);
    let ops = random_history::<O>(&start, 12, &mut rng);
    let checker = catalog::find(O::NAME, Some(initial)).unwrap();
    let prepared = checker.model.prepared(&recorded(&ops).operations());
    let operations = operations_on(prepared.as_deref().unwrap_or(&*checker.model), &ops);
    let (model, intervals) = operations.erased();
    let mut calls: Vec<Call> = intervals.iter().map(|interval| interval.call).collect();
    let mut states = vec![model.init()];
    for _ in 0..if calls.is_empty() { 0 } else { 30 } {
        let state = &states[rng.random_range(0..states.len())];
        let call = &calls[rng.random_range(0..calls.len())];
        if let Some(next) = model.step(state, call) {
            states.push(next);
        }
    }
    let mut rng = rng_of::<O>(number);
    for (state, call) in states.iter().flat_map(|state| calls.iter().map(move |call| (state, call)))
    {
        // This fails if a pure call changes the state.
        model.step(state, call);
        let mut state = state.clone();
        for _ in 0..if model.is_unreachable(&state, call) { 10 } else { 0 } {
            assert!(
                model.step(&state, call).is_none(),
                "{} in {state:?}",
                model.describe_call(call)
            );
            if let Some(after) = model.step(&state, &calls[rng.random_range(0..calls.len())]) {
                state = after;
            }
        }
    }
    if model.is_finite() {
        calls.truncate(6);
        let mut visited = HashSet::from([model.init()]);
        let mut open = vec![model.init()];
        while let Some(state) = open.pop() {
            open.extend(
                calls
                    .iter()
                    .filter_map(|call| model.step(&state, call))
                    .filter(|after| visited.insert(after.clone())),
            );
            assert!(visited.len() <= 1_000, "{ops:#?}");
        }
    }
}
