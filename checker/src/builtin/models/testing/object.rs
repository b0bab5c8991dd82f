//! Sequential objects that are implemented independently of the checker's models.
//!
//! A model decides whether a call *with its result* is legal; an [`Object`] lists the possible
//! responses to a call. This module uses an object to generate random histories, and as the oracle
//! that checks them by trying every order. The oracle reads whole operations and never partitions,
//! so it also tests [`crate::Model::meaning`] and [`crate::Model::partition`].

use std::collections::BTreeMap;
use std::fmt::Debug;

use labrys_history::{Event, EventKind, History, Operation, OrderBy, Process, Value};
use labrys_seed::Rng;
use rand::RngExt as _;

/// An object's response.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Answer {
    Ok(Value),
    /// A failure with this error. The empty string stands for a failure without an error.
    Fail(&'static str),
}

/// An invocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Called {
    pub process: u64,
    pub key: Option<Value>,
    pub f: &'static str,
    pub argument: Value,
}

/// A sequential object.
pub trait Object {
    type State: Clone + Debug;

    /// The name of the model under test.
    const NAME: &'static str;
    /// The maximum length of a history for brute force.
    const OPERATIONS: usize = 6;

    /// Returns a random initial state, both as `--initial` and in the object's representation.
    fn start(rng: &mut Rng) -> (Value, Self::State);

    /// Returns a random call of `process`.
    fn call(rng: &mut Rng, process: u64) -> Called;

    /// Returns every possible response in `state`, with the next state. Empty if the call blocks.
    fn answers(state: &Self::State, call: &Called) -> Vec<(Answer, Self::State)>;

    /// Returns the possible states after a call whose response is unknown.
    fn effects(state: &Self::State, call: &Called) -> Vec<Self::State> {
        Self::answers(state, call).into_iter().map(|(_, state)| state).collect()
    }
}

/// An error that implies nothing about the state.
pub const TIMED_OUT: &str = "timed-out";

/// How an operation ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Answered(Answer),
    Crashed,
}

/// An operation.
#[derive(Clone, Debug)]
pub struct Op {
    pub call: Called,
    pub outcome: Outcome,
    pub invoked: u64,
    /// `u64::MAX` if the operation is pending at the end of the history: it need not take effect,
    /// but its result is known.
    pub completed: u64,
}

impl Op {
    fn is_optional(&self) -> bool {
        self.outcome == Outcome::Crashed || self.completed == u64::MAX
    }

    /// Returns whether this operation precedes `other` in real time.
    fn precedes(&self, other: &Op) -> bool {
        !self.is_optional() && self.completed < other.invoked
    }

    fn after<O: Object>(&self, state: &O::State) -> Vec<O::State> {
        match &self.outcome {
            Outcome::Answered(Answer::Fail(TIMED_OUT)) => vec![state.clone()],
            Outcome::Crashed => O::effects(state, &self.call),
            Outcome::Answered(answer) => {
                let answers = O::answers(state, &self.call).into_iter();
                answers.filter(|(other, _)| other == answer).map(|(_, state)| state).collect()
            }
        }
    }
}

/// Decides linearizability by trying every order. Crashed operations are optional.
pub fn is_linearizable<O: Object>(start: &O::State, ops: &[Op]) -> bool {
    extend::<O>(start, ops, 0)
}

fn extend<O: Object>(state: &O::State, ops: &[Op], placed: u32) -> bool {
    let is_placed = |position: usize| placed >> position & 1 == 1;
    if (0..ops.len()).all(|position| is_placed(position) || ops[position].is_optional()) {
        return true;
    }
    (0..ops.len()).any(|position| {
        let is_next = !is_placed(position)
            && !(0..ops.len())
                .any(|other| !is_placed(other) && ops[other].precedes(&ops[position]));
        is_next
            && ops[position]
                .after::<O>(state)
                .iter()
                .any(|after| extend::<O>(after, ops, placed | 1 << position))
    })
}

/// Asserts that the positions in `order` are a linearization and include all of `needed`.
pub fn assert_linearization<O: Object>(
    start: &O::State,
    ops: &[Op],
    order: &[usize],
    needed: &[usize],
) {
    let mut states = vec![start.clone()];
    for (at, &position) in order.iter().enumerate() {
        states = states.iter().flat_map(|state| ops[position].after::<O>(state)).collect();
        assert!(!states.is_empty(), "step {at} of {order:?} is illegal: {ops:#?}");
        for &later in &order[at + 1..] {
            assert!(
                later != position && !ops[later].precedes(&ops[position]),
                "{order:?}: {ops:#?}"
            );
        }
    }
    let missing = needed.iter().find(|position| !order.contains(position));
    assert_eq!(missing, None, "{order:?}: {ops:#?}");
}

/// A history for each operation, because their indices interleave.
pub struct Recorded(Vec<History>);

impl Recorded {
    pub fn operations(&self) -> Vec<Operation<'_>> {
        self.0.iter().flat_map(History::each_operation).collect()
    }
}

/// Converts `ops` to events. The operation at position p is invoked at index p, and completes at
/// index 1000 + p.
pub fn recorded(ops: &[Op]) -> Recorded {
    let recorded = ops.iter().enumerate().map(|(position, op)| {
        let event = |index, time_ns, kind, value: &Value| Event {
            key: op.call.key.clone(),
            ..Event::new(
                index,
                time_ns,
                Process::Client(op.call.process),
                kind,
                op.call.f,
                value.clone(),
            )
        };
        let invocation = event(position as u64, op.invoked, EventKind::Invoke, &op.call.argument);
        let completion = |kind, value| event(1_000 + position as u64, op.completed, kind, value);
        let completion = match &op.outcome {
            Outcome::Answered(Answer::Ok(value)) => completion(EventKind::Ok, value),
            Outcome::Answered(Answer::Fail(error)) => {
                completion(EventKind::Fail, &op.call.argument)
                    .with_error((!error.is_empty()).then(|| Value::keyword(*error)))
            }
            Outcome::Crashed => completion(EventKind::Info, &op.call.argument),
        };
        History::from_validated(vec![invocation, completion]).ordered_by(OrderBy::Time)
    });
    Recorded(recorded.collect())
}

/// Generates a linearizable history of at most `most` operations, then applies up to four random
/// mutations.
pub fn random_history<O: Object>(start: &O::State, most: usize, rng: &mut Rng) -> Vec<Op> {
    let mut ops = linearizable_history::<O>(start, most, rng);
    for _ in 0..[0, 0, 1, 2, 4][rng.random_range(0..5)] {
        mutate::<O>(start, &mut ops, rng);
    }
    separate_ties(&mut ops);
    ops
}

fn linearizable_history<O: Object>(start: &O::State, most: usize, rng: &mut Rng) -> Vec<Op> {
    let operations = rng.random_range(1..=most);
    let coarseness = [1, 10, 50][rng.random_range(0..3)];
    let crashed = [0.0, 0.2, 0.5][rng.random_range(0..3)];
    let mut moments: Vec<(u64, u64, u64, u64)> = Vec::new();
    let clients = rng.random_range(1..=4);
    for client in 0..clients {
        let mut now = rng.random_range(0..100);
        for _ in (client..operations as u64).step_by(clients as usize) {
            let invoked = now + rng.random_range(1..20);
            let effect = invoked + rng.random_range(0..100);
            now = effect + rng.random_range(0..100);
            moments.push((effect, client, invoked, now));
        }
    }
    moments.sort_unstable();
    let mut state = start.clone();
    let mut next_process: BTreeMap<u64, u64> = BTreeMap::new();
    let ops = moments.into_iter().map(|(_, client, invoked, completed)| {
        // A client that crashed continues as a new process.
        let process = client + 10 * next_process.get(&client).copied().unwrap_or(0);
        let call = O::call(rng, process);
        let mut answers = O::answers(&state, &call);
        let times_out = rng.random_bool(0.05);
        let crashes = rng.random_bool(crashed);
        let answered =
            (!answers.is_empty()).then(|| answers.swap_remove(rng.random_range(0..answers.len())));
        let outcome = match answered {
            _ if crashes => {
                *next_process.entry(client).or_default() += 1;
                let mut effects = O::effects(&state, &call);
                if !effects.is_empty() && rng.random_bool(0.6) {
                    state = effects.swap_remove(rng.random_range(0..effects.len()));
                }
                Outcome::Crashed
            }
            Some((answer, after)) if !times_out => {
                state = after;
                Outcome::Answered(answer)
            }
            _ => Outcome::Answered(Answer::Fail(TIMED_OUT)),
        };
        Op { call, outcome, invoked: invoked / coarseness, completed: completed / coarseness }
    });
    ops.collect()
}

/// Delays invocations that tie with a completion of the same client. The oracle does not model
/// program order, so such ties are tested separately.
fn separate_ties(ops: &mut [Op]) {
    for later in 1..ops.len() {
        let touches = |ops: &[Op]| {
            let before = &ops[..later];
            let op = &ops[later];
            before
                .iter()
                .any(|other| other.call.process == op.call.process && other.completed == op.invoked)
        };
        while touches(ops) {
            ops[later].invoked += 1;
            ops[later].completed += 1;
        }
    }
}

/// Changes the response, the call or the interval of a random operation.
fn mutate<O: Object>(start: &O::State, ops: &mut [Op], rng: &mut Rng) {
    let position = rng.random_range(0..ops.len());
    let op = &mut ops[position];
    match rng.random_range(0..4) {
        0 | 1 => {
            if rng.random_bool(0.3) {
                op.call = O::call(rng, op.call.process);
            }
            let state = random_state::<O>(start, rng);
            let mut answers = O::answers(&state, &op.call);
            op.outcome = if answers.is_empty() {
                Outcome::Crashed
            } else {
                Outcome::Answered(answers.swap_remove(rng.random_range(0..answers.len())).0)
            };
        }
        2 => {
            let shift = rng.random_range(0..100);
            op.invoked += shift;
            op.completed += shift;
        }
        _ => op.completed = op.invoked + (op.completed - op.invoked) / 4,
    }
}

/// Returns the state after a few random calls.
pub fn random_state<O: Object>(start: &O::State, rng: &mut Rng) -> O::State {
    let mut state = start.clone();
    for _ in 0..rng.random_range(0..6) {
        let process = rng.random_range(0..4);
        let call = O::call(rng, process);
        let mut effects = O::effects(&state, &call);
        if !effects.is_empty() {
            state = effects.swap_remove(rng.random_range(0..effects.len()));
        }
    }
    state
}
