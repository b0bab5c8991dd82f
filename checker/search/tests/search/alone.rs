//! Compares the guided search, the merged search and the proofs from independent values with brute
//! force, each by itself; and counts their steps on histories that the other searches cannot
//! decide.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use labrys_search::Found;
use labrys_search::budget::{Budget, Meter};
use labrys_search::problem::Problem;
use labrys_search::{
    Algorithm, Call, Completed, Finding, Independence, Interval, Machine, Mention, Search, State,
    Turn, order, solve,
};
use labrys_seed::{Rng, Seed};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

type Contents = Vec<i64>;
/// The states that a model may be in.
type States = BTreeSet<Contents>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Register,
    Queue,
    Stack,
    Heap,
    /// Appends, resets and reads of the whole list.
    List,
    /// A queue whose removal takes either of the first two values.
    Relaxed,
    /// A queue that also tells its length.
    Sized,
    /// A queue of this capacity, whose insertion says whether it had room.
    Refusing(usize),
    /// A queue of this capacity, which drops a new value silently.
    Dropping(usize),
    /// A queue of this capacity, which drops its oldest value.
    Evicting(usize),
    Counter,
    /// A nondeterministic machine of four states, whose transitions are drawn from this seed.
    Random(u64),
}

const INDEPENDENT: [Kind; 5] = [Kind::Register, Kind::Queue, Kind::Stack, Kind::Heap, Kind::List];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Input {
    Put(i64),
    Reset(i64),
    Take,
    Look,
}

/// The output is `None` if the outcome is unknown.
type Op = (Input, Option<Contents>);

impl Kind {
    /// Returns each possible output with the next state.
    fn outcomes(self, state: &[i64], input: Input) -> Vec<(Contents, Contents)> {
        let without = |at: usize| (vec![state[at]], [&state[..at], &state[at + 1..]].concat());
        let silently = |next| vec![(Vec::new(), next)];
        match (self, input) {
            (Kind::Random(seed), _) => {
                let letter = match input {
                    Input::Put(value) | Input::Reset(value) => 2 + value as u64 % 3,
                    Input::Take | Input::Look => u64::from(input == Input::Take),
                };
                let now = state.first().map_or(0, |&now| now as u64);
                let mut rng = Seed(seed << 8 | letter << 4 | now).rng();
                let count = rng.random_range(1..3);
                let outcome = |_| (vec![rng.random_range(0..2)], vec![rng.random_range(0..4)]);
                (0..count).map(outcome).collect()
            }
            (Kind::Counter, Input::Put(value)) => silently(vec![state.iter().sum::<i64>() + value]),
            (Kind::Register, Input::Put(value)) | (_, Input::Reset(value)) => silently(vec![value]),
            (Kind::Refusing(capacity), Input::Put(_)) if state.len() == capacity => {
                vec![(vec![0], state.to_vec())]
            }
            (Kind::Dropping(capacity), Input::Put(_)) if state.len() == capacity => {
                silently(state.to_vec())
            }
            (Kind::Evicting(capacity), Input::Put(value)) if state.len() == capacity => {
                silently([&state[1..], &[value]].concat())
            }
            (_, Input::Put(value)) => silently([state, &[value]].concat()),
            (Kind::Sized, Input::Look) => vec![(vec![-(state.len() as i64)], state.to_vec())],
            (_, Input::Look) => vec![(state.to_vec(), state.to_vec())],
            (_, Input::Take) if state.is_empty() => silently(Vec::new()),
            (Kind::Stack, Input::Take) => vec![without(state.len() - 1)],
            (Kind::Heap, Input::Take) => {
                vec![without((0..state.len()).min_by_key(|&at| state[at]).unwrap())]
            }
            (Kind::Relaxed, Input::Take) => (0..state.len().min(2)).map(without).collect(),
            (_, Input::Take) => vec![without(0)],
        }
    }

    fn step(self, states: &States, (input, output): &Op) -> Option<States> {
        let outcomes = states.iter().flat_map(|state| self.outcomes(state, *input));
        let possible = outcomes.filter(|(seen, _)| output.as_ref().is_none_or(|own| own == seen));
        Some(possible.map(|(_, next)| next).collect()).filter(|next: &States| !next.is_empty())
    }

    fn input(self, value: i64, rng: &mut Rng) -> Input {
        match (self, rng.random_range(0..100)) {
            (Kind::List, 0..10) => Input::Reset(value),
            (_, 0..53) => Input::Put(value),
            (Kind::Register | Kind::List | Kind::Counter, _) => Input::Look,
            (Kind::Sized | Kind::Random(_), 75..) => Input::Look,
            _ => Input::Take,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Shape {
    kind: Kind,
    operations: usize,
    clients: usize,
    unknown_percent: u32,
    /// The number of different values, unless they are unique.
    values: Option<i64>,
    /// Whether a late operation returns what it would have returned much earlier.
    is_stale: bool,
}

type History = Vec<Interval<Op>>;

fn generate(shape: Shape, seed: u64) -> History {
    let Shape { kind, operations, clients, .. } = shape;
    let mut rng = Seed(seed).rng();
    let mut free = vec![0; clients];
    let mut times = Vec::new();
    for _ in 0..operations {
        let client = free.iter_mut().min().unwrap();
        let start = *client + rng.random_range(1..50);
        *client = start + rng.random_range(0..1_000) * rng.random_range(0..1_000) / 500;
        times.push((rng.random_range(start..=*client), start, *client));
    }
    times.sort_unstable();
    let (mut states, mut history, mut is_stale) = (vec![Vec::new()], Vec::new(), shape.is_stale);
    for (number, (_, invoked_at, at)) in times.into_iter().enumerate() {
        let unique = 1 + (number as i64 * 7_919) % 100_003;
        let input =
            kind.input(shape.values.map_or(unique, |few| rng.random_range(1..=few)), &mut rng);
        let outcomes = kind.outcomes(&states[number], input);
        let (mut output, mut next) = outcomes.choose(&mut rng).unwrap().clone();
        let is_known = rng.random_range(0..100) >= shape.unknown_percent;
        if is_stale && is_known && number >= operations * 2 / 3 {
            let old = &states[number.saturating_sub(rng.random_range(2..=4) * clients)];
            let stale = kind.outcomes(old, input).swap_remove(0).0;
            is_stale = std::mem::replace(&mut output, stale) == output;
        }
        if !is_known && rng.random_bool(0.5) {
            next.clone_from(&states[number]);
        }
        states.push(next);
        let (call, operation) = ((input, is_known.then_some(output)), number as u64);
        let completed = is_known.then_some(Completed { at, index: operation });
        history.push(Interval { call, operation, invoked_at, completed });
    }
    history
}

/// Returns the number of completions that the best of all orders gets past.
fn brute_force(kind: Kind, history: &[Interval<Op>]) -> usize {
    let mut furthest = 0;
    let mut stack = vec![(0_u32, States::from([Vec::new()]))];
    let mut seen = BTreeSet::new();
    while let Some((done, states)) = stack.pop() {
        let rest = || history.iter().enumerate().filter(|(at, _)| done >> at & 1 == 0);
        let Some(due) = rest().filter_map(|(_, op)| op.completed).min() else {
            return completed(history);
        };
        let passed = history.iter().filter(|op| op.completed.is_some_and(|end| end < due));
        furthest = furthest.max(passed.count());
        for (at, op) in rest().filter(|(_, op)| op.invoked_at <= due.at) {
            let next = kind.step(&states, &op.call).map(|next| (done | 1 << at, next));
            stack.extend(next.filter(|next| seen.insert(next.clone())));
        }
    }
    furthest
}

fn completed(history: &[Interval<Op>]) -> usize {
    history.iter().filter(|op| op.completed.is_some()).count()
}

struct Counting<'h> {
    kind: Kind,
    history: &'h [Interval<Op>],
    independence: Independence,
    /// The number of steps after which it fails in speculation.
    fails_after: u32,
    steps: AtomicU32,
}

impl Machine for Counting<'_> {
    fn init(&self) -> State {
        State::new(States::from([Vec::new()]))
    }

    fn step(&self, state: &State, call: &Call) -> Option<State> {
        self.steps.fetch_add(1, Ordering::Relaxed);
        self.kind.step(state.typed(), &self.history[call.0 as usize].call).map(State::new)
    }

    fn speculate(
        &self,
        steps: &mut dyn Iterator<Item = (&State, Call)>,
    ) -> Option<Vec<Option<State>>> {
        let answers = steps.take(3).map(|(state, call)| self.step(state, &call)).collect();
        (self.steps.load(Ordering::Relaxed) < self.fails_after).then_some(answers)
    }

    fn heap_bytes(&self, _: &State) -> usize {
        0
    }

    fn mentions(&self, call: &Call) -> Vec<Mention> {
        Mention::all_in(&self.history[call.0 as usize].call)
    }

    fn independence(&self) -> Independence {
        self.independence
    }
}

#[derive(Debug, PartialEq)]
enum Verdict {
    Valid,
    /// No order gets past this level, and whether one is known to reach it.
    Invalid(usize, bool),
    Unknown,
}

impl<'h> Counting<'h> {
    fn new(kind: Kind, history: &'h [Interval<Op>], independence: Independence) -> Self {
        Counting { kind, history, independence, fails_after: u32::MAX, steps: AtomicU32::new(0) }
    }

    /// Searches for at most `steps` of the model, and asserts that any order found is legal.
    fn check(&self, algorithm: Algorithm, steps: u32) -> (Verdict, Option<Finding>) {
        let history = self.history;
        let first = |op: &Op| history.iter().position(|first| first.call == *op).unwrap() as u32;
        let intervals: Vec<_> = history.iter().map(|op| op.with(Call(first(&op.call)))).collect();
        let clock = || Duration::from_micros(self.steps.load(Ordering::Relaxed).into());
        let limit = Duration::from_micros(steps.into());
        let meter = Meter::new(Budget::unlimited().with_time_limit(&clock, limit));
        let problem = Problem::new(self, &intervals, &meter).unwrap();
        let solved = solve(self, &problem, algorithm, &meter, Turn::of(4 * u64::from(steps)));
        let legal = |path| {
            let order = problem.order(path);
            let step = |states, &at: &u32| self.kind.step(&states, &history[at as usize].call);
            assert!(order.iter().try_fold(States::from([Vec::new()]), step).is_some());
            order
        };
        let verdict = match (&solved.found, solved.bound) {
            (Found::Linearization(path), _) => {
                assert_eq!(order::verify(&intervals, &legal(path)), Ok(()));
                Verdict::Valid
            }
            (Found::Nothing { level, longest }, _) => {
                let order = legal(longest);
                assert!((0..*level).all(|passed| order.contains(&problem.completes_at(passed))));
                Verdict::Invalid(*level as usize, true)
            }
            (Found::GivenUp(_), Some(bound)) => Verdict::Invalid(bound as usize, false),
            (Found::GivenUp(_), None) => Verdict::Unknown,
        };
        (verdict, solved.finding)
    }
}

/// Returns small histories of `kinds`, each with the level that brute force reaches.
fn small_histories(kinds: &[Kind]) -> impl Iterator<Item = (Kind, History, usize)> {
    let seeds = if option_env!("TEST_FULL_SIZE").is_some() { 30_000 } else { 700 };
    (0..seeds).map(move |seed| {
        let mut rng = Seed(seed).rng();
        let kind = match *kinds.choose(&mut rng).unwrap() {
            Kind::Random(_) => Kind::Random(seed),
            kind => kind,
        };
        let shape = Shape {
            kind,
            operations: rng.random_range(3..11),
            clients: rng.random_range(1..4),
            unknown_percent: *[0, 10, 30].choose(&mut rng).unwrap(),
            values: *[None, None, Some(2), Some(5)].choose(&mut rng).unwrap(),
            is_stale: rng.random_bool(0.8),
        };
        let history = generate(shape, seed);
        let level = brute_force(kind, &history);
        (kind, history, level)
    })
}

fn all_kinds() -> Vec<Kind> {
    let others = [Kind::Relaxed, Kind::Sized, Kind::Counter];
    [&INDEPENDENT[..], &others, &[Kind::Random(0); 4]].concat()
}

/// Asserts that `verdict` agrees with the `level` of brute force, and returns whether it is one.
fn is_decided(verdict: &Verdict, level: usize, machine: &Counting<'_>) -> bool {
    let is_valid = level == completed(machine.history);
    let agrees = match *verdict {
        Verdict::Valid => is_valid,
        Verdict::Invalid(bound, is_reached) => {
            !is_valid && bound >= level && (!is_reached || bound == level)
        }
        Verdict::Unknown => true,
    };
    assert!(agrees, "{verdict:?}, not {level}: {:?} {:?}", machine.kind, machine.history);
    *verdict != Verdict::Unknown
}

#[test]
fn the_guided_search_and_the_merged_search_each_agree_with_brute_force() {
    // For valid and for invalid histories: how many there are, and how many were decided.
    let mut counts = [[0; 2]; 2];
    for (kind, history, level) in small_histories(&all_kinds()) {
        let is_invalid = usize::from(level < completed(&history));
        counts[is_invalid][0] += 1;
        for algorithm in [Algorithm::Only(Search::Guided), Algorithm::Only(Search::Merged)] {
            let machine = Counting::new(kind, &history, Independence::Undeclared);
            let (verdict, _) = machine.check(algorithm, 2_000);
            counts[is_invalid][1] += usize::from(is_decided(&verdict, level, &machine));
        }
    }
    println!("{counts:?}");
    assert!(counts.iter().all(|&[all, decided]| all > 100 && 4 * decided > 3 * all), "{counts:?}");
}

#[test]
fn a_model_that_fails_in_speculation_causes_no_verdict_and_loses_none() {
    for (fails_after, (kind, history, level)) in (0..40).cycle().zip(small_histories(&all_kinds()))
    {
        for algorithm in
            [Algorithm::Only(Search::Guided), Algorithm::Only(Search::Merged), Algorithm::General]
        {
            let machine =
                Counting { fails_after, ..Counting::new(kind, &history, Independence::Undeclared) };
            let (verdict, _) = machine.check(algorithm, 1_000_000);
            assert!(is_decided(&verdict, level, &machine) || algorithm != Algorithm::General);
        }
    }
}

#[test]
fn proofs_from_independent_values_agree_with_brute_force() {
    let (mut invalid, mut proved) = (0, 0);
    for (kind, history, level) in small_histories(&INDEPENDENT) {
        let machine = Counting::new(kind, &history, Independence::Declared);
        let (verdict, finding) = machine.check(Algorithm::Only(Search::Guided), 20_000);
        is_decided(&verdict, level, &machine);
        invalid += usize::from(level < completed(&history));
        match finding {
            Some(Finding::Proof(positions)) => {
                let proof: History =
                    positions.iter().map(|&at| history[at as usize].clone()).collect();
                assert!(brute_force(kind, &proof) < completed(&proof), "{kind:?} {proof:?}");
                proved += 1;
            }
            finding => assert_eq!(finding, None, "{kind:?} {history:?}"),
        }
    }
    println!("{proved} of {invalid}");
    assert!(invalid > 100 && 2 * proved > invalid, "{proved} of {invalid}");
}

const BUSY: Shape = Shape {
    kind: Kind::Register,
    operations: 500,
    clients: 30,
    unknown_percent: 0,
    values: None,
    is_stale: false,
};

#[test]
fn a_false_declaration_is_refused_before_it_proves_anything() {
    for kind in [Kind::Sized, Kind::Counter] {
        for seed in 0..5 {
            let history = generate(Shape { kind, operations: 60, clients: 3, ..BUSY }, seed);
            let machine = Counting::new(kind, &history, Independence::Declared);
            let (_, finding) = machine.check(Algorithm::General, 200_000);
            assert!(matches!(finding, Some(Finding::Breach(_))), "{kind:?} {seed}: {finding:?}");
        }
    }
}

#[test]
fn a_queue_with_a_capacity_is_never_refuted_or_suspected_by_a_few_values() {
    let seeds = if option_env!("TEST_FULL_SIZE").is_some() { 60 } else { 4 };
    for bounded in [Kind::Refusing, Kind::Dropping, Kind::Evicting] {
        let mut breaches = 0;
        for seed in 0..seeds {
            let kind = bounded(3 + seed as usize % 4 * 3);
            let unknown_percent = seed as u32 % 3;
            let history = generate(Shape { kind, unknown_percent, ..BUSY }, seed);
            for independence in [Independence::Declared, Independence::Undeclared] {
                let machine = Counting::new(kind, &history, independence);
                let (verdict, finding) = machine.check(Algorithm::Only(Search::Guided), 60_000);
                assert!(!matches!(verdict, Verdict::Invalid(..)), "{kind:?} {seed}: {finding:?}");
                assert!(
                    matches!(finding, None | Some(Finding::Breach(_))),
                    "{kind:?} {seed}: {finding:?}"
                );
                breaches += usize::from(finding.is_some());
            }
        }
        assert!(breaches > 0, "{:?}", bounded(0));
    }
}

#[test]
fn without_the_declaration_illegal_operations_are_only_suspects() {
    let history = generate(Shape { kind: Kind::Queue, is_stale: true, ..BUSY }, 1);
    let machine = Counting::new(Kind::Queue, &history, Independence::Undeclared);
    let found = machine.check(Algorithm::General, 100_000);
    assert!(matches!(found, (Verdict::Unknown, Some(Finding::Suspects(_)))), "{found:?}");
}

#[test]
fn many_clients_take_few_steps_for_each_operation() {
    let seeds = if option_env!("TEST_FULL_SIZE").is_some() { 12 } else { 1 };
    let mut undecided = Vec::new();
    for kind in INDEPENDENT {
        for (unknown_percent, is_stale) in [(0, false), (2, false), (0, true), (2, true)] {
            let mut costs = Vec::new();
            for seed in 0..seeds {
                let shape = Shape { kind, unknown_percent, is_stale, ..BUSY };
                let history = generate(shape, seed);
                let machine = Counting::new(kind, &history, Independence::Declared);
                let (verdict, _) = machine.check(Algorithm::General, 200_000);
                assert!(is_stale || !matches!(verdict, Verdict::Invalid(..)), "{shape:?} {seed}");
                undecided.extend((verdict == Verdict::Unknown).then_some((shape, seed)));
                costs.push(machine.steps.into_inner() / shape.operations as u32);
            }
            println!("{kind:?}, {unknown_percent} %, stale: {is_stale}: {costs:?}");
        }
    }
    assert!(undecided.len() as u64 <= 2 * seeds, "{undecided:?}");
}
