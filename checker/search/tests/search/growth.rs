//! What a model gains by declaring that its state only grows: the same answers, in few steps.

use labrys_search::budget::{Budget, Meter};
use labrys_search::problem::Problem;
use labrys_search::{
    Algorithm, Call, Completed, Found, Growth, Influence, Interval, Machine, Search, State, Turn,
    solve,
};
use labrys_seed::Seed;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

const SIMILAR: &[i128] = &[1, 2, 3, 4, 5];
const DISSIMILAR: &[i128] = &[1, 2, 1_000_000_000];

/// A counter, and the calls of one history.
struct Counter {
    calls: Vec<Growth>,
    has_declarations: bool,
}

impl Machine for Counter {
    fn init(&self) -> State {
        State::new(0_i128)
    }

    fn step(&self, state: &State, call: &Call) -> Option<State> {
        let (Growth { adds, finds }, total) = (self.calls[call.0 as usize], *state.typed::<i128>());
        finds.is_none_or(|found| found == total).then(|| State::new(total + adds))
    }

    fn heap_bytes(&self, _: &State) -> usize {
        32
    }

    fn is_well_known(&self) -> bool {
        self.has_declarations
    }

    fn is_pure(&self, call: &Call) -> bool {
        self.has_declarations && self.calls[call.0 as usize].adds == 0
    }

    fn is_unreachable(&self, state: &State, call: &Call) -> bool {
        let finds = self.growth(call).and_then(|growth| growth.finds);
        finds.is_some_and(|found| found < *state.typed::<i128>())
    }

    fn influence(&self, _: &Call, later: &Call) -> Option<Influence> {
        Some(self.growth(later)?.finds.map_or(Influence::Nothing, |_| Influence::Observed))
    }

    fn growth(&self, call: &Call) -> Option<Growth> {
        self.has_declarations.then(|| self.calls[call.0 as usize])
    }
}

struct Shape {
    operations: usize,
    clients: usize,
    /// Of the additions. Half of those take effect.
    crashed: f64,
    wrong: f64,
    amounts: &'static [i128],
}

fn generate(shape: &Shape, seed: u64) -> (Vec<Growth>, Vec<Interval<Call>>) {
    let mut rng = Seed(seed).rng();
    let mut free = vec![0; shape.clients];
    let mut times = Vec::new();
    for _ in 0..shape.operations {
        let client = free.iter_mut().min().unwrap();
        let start = *client + rng.random_range(1..50);
        *client = start + rng.random_range(1..1_000);
        times.push((rng.random_range(start..*client), start, *client));
    }
    times.sort_unstable();
    let (mut calls, mut intervals, mut total) = (Vec::<Growth>::new(), Vec::new(), 0);
    for (operation, (_, invoked_at, at)) in (0..).zip(times) {
        let adds = if rng.random_bool(0.5) { *shape.amounts.choose(&mut rng).unwrap() } else { 0 };
        let has_crashed = adds > 0 && rng.random_bool(shape.crashed);
        let has_result = adds == 0 || (!has_crashed && rng.random_bool(0.1));
        let error = if rng.random_bool(shape.wrong) { rng.random_range(-4..=4) } else { 0 };
        let growth = Growth { adds, finds: has_result.then_some(total + error) };
        total += if has_crashed && rng.random_bool(0.5) { 0 } else { adds };
        let call = calls.iter().position(|other| *other == growth).unwrap_or_else(|| {
            calls.push(growth);
            calls.len() - 1
        });
        let completed = (!has_crashed).then_some(Completed { at, index: operation });
        intervals.push(Interval { call: Call(call as u32), operation, invoked_at, completed });
    }
    (calls, intervals)
}

/// Returns the level that no order gets past, or `None` for a valid history.
fn obstacle(
    counter: &Counter,
    intervals: &[Interval<Call>],
    algorithm: Algorithm,
    steps: u64,
) -> Option<u32> {
    let meter = Meter::new(Budget::unlimited());
    let problem = Problem::new(counter, intervals, &meter).unwrap();
    match solve(counter, &problem, algorithm, &meter, Turn::of(steps)).found {
        Found::Linearization(_) => None,
        Found::Nothing { level, .. } => Some(level),
        Found::GivenUp(why) => panic!("{why}"),
    }
}

#[test]
fn the_ceilings_change_neither_a_verdict_nor_the_place_of_a_violation() {
    let mut invalid = 0;
    for seed in 0..1_000 {
        let amounts = if seed % 4 == 0 { DISSIMILAR } else { SIMILAR };
        let shape = Shape { operations: 14, clients: 3, crashed: 0.5, wrong: 0.15, amounts };
        let (calls, intervals) = generate(&shape, seed);
        let [plain, declared] =
            [(Search::Wgl, false), (Search::DepthFirst, true)].map(|(search, has_declarations)| {
                let counter = Counter { calls: calls.clone(), has_declarations };
                obstacle(&counter, &intervals, Algorithm::Only(search), 1_000_000)
            });
        assert_eq!(declared, plain, "seed {seed}: {calls:?} {intervals:?}");
        invalid += u32::from(plain.is_some());
    }
    assert!((200..800).contains(&invalid), "{invalid}");
}

#[test]
fn a_long_counter_with_timeouts_takes_few_steps_for_each_operation() {
    let shape =
        Shape { operations: 8_000, clients: 10, crashed: 0.02, wrong: 0.0, amounts: SIMILAR };
    for seed in 0..3 {
        let (calls, intervals) = generate(&shape, seed);
        let counter = Counter { calls, has_declarations: true };
        assert_eq!(obstacle(&counter, &intervals, Algorithm::General, 25 * 8_000), None);
    }
}
