//! Splits a history into partitions, and presents each to the search.

use std::collections::BTreeMap;

use labrys_search::Found;
use labrys_search::budget::{Exhausted, Meter, Pace};
use labrys_search::order::{self, Link, Touching};
use labrys_search::problem::Problem;
use labrys_search::{
    Algorithm, Call, Completed, Finding, Independence, Influence, Interval, Machine, Mention,
    State, Turn, solve,
};
use rustc_hash::FxHashMap;

use crate::{Checker, Model, Operation};

/// The operations of one partition, in order of their start.
pub(crate) struct Partition {
    pub name: Option<String>,
    /// An interval's ID is the position of its operation in the history, and its call that of the
    /// first equal operation.
    pub intervals: Vec<Interval<Call>>,
    touching: Vec<Touching>,
}

/// The answer for one partition.
pub(crate) enum Answer {
    /// A linearization, as positions in the partition.
    Linearizable(Vec<u32>),
    NonLinearizable(Impasse),
    Unknown(String),
}

/// The operation at position `blocked` of the partition has no place in any order.
pub(crate) struct Impasse {
    pub blocked: u32,
    /// A legal order of all operations that ended before it. `None` if the search found none within
    /// its limits, or if the violation depends on the order of a client's operations whose times
    /// are equal.
    pub order: Option<Vec<u32>>,
    /// The operations that prove it, if the search knows them.
    pub proof: Option<Vec<u32>>,
    /// Whether they prove it only if the model's values are independent, as it declares.
    pub rests_on_declaration: bool,
}

/// How a user declares that values are independent.
pub(crate) const DECLARATION: &str = "`Hints::has_independent_values`";

/// Returns the partitions, sorted by name. Fails with the reason if the history cannot be checked.
pub(crate) fn split<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
) -> Result<Vec<Partition>, String> {
    let is_reversed =
        |operation: &Operation<M::Op>| operation.end.is_some_and(|end| end < operation.start);
    if let Some(position) = history.iter().position(is_reversed) {
        return Err(format!("operation {position} ends before it starts"));
    }
    if history.iter().all(|operation| operation.end.is_none()) {
        return Err("the history has no completed operation".to_owned());
    }
    let mut by_name: BTreeMap<Option<String>, Vec<usize>> = BTreeMap::new();
    for (position, operation) in history.iter().enumerate() {
        by_name.entry(model.partition(&operation.op)).or_default().push(position);
    }
    if let (Some(unnamed), 2..) = (by_name.get(&None), by_name.len()) {
        return Err(format!("operation {} has no partition, but others have one", unnamed[0]));
    }
    Ok(by_name
        .into_iter()
        .map(|(name, positions)| Partition::of::<M>(name, positions, history))
        .collect())
}

impl Partition {
    fn of<M: Model>(
        name: Option<String>,
        mut positions: Vec<usize>,
        history: &[Operation<M::Op>],
    ) -> Partition {
        positions.sort_by_key(|&position| {
            (history[position].start, history[position].end.unwrap_or(u64::MAX))
        });
        let mut calls: FxHashMap<&M::Op, Call> = FxHashMap::default();
        let mut last_of_client: FxHashMap<u64, (u32, Option<u64>)> = FxHashMap::default();
        let mut intervals = Vec::with_capacity(positions.len());
        let mut touching = Vec::new();
        for (number, position) in (0..).zip(positions) {
            let Operation { client, ref op, start, end } = history[position];
            if let Some((previous, previous_end)) = last_of_client.insert(client, (number, end))
                && previous_end == Some(start)
            {
                touching.push((previous, number));
            }
            let call = *calls.entry(op).or_insert(Call(position as u32));
            let completed = end.map(|at| Completed { at, index: u64::from(number) });
            intervals.push(Interval {
                call,
                operation: position as u64,
                invoked_at: start,
                completed,
            });
        }
        Partition { name, intervals, touching }
    }

    /// Returns `None` if the turn ends before the partition is decided.
    pub fn check<M: Model>(
        &self,
        machine: &Typed<'_, M>,
        meter: &Meter<'_>,
        turn: Turn<'_>,
    ) -> Option<Answer> {
        let describe = |position: usize| {
            let op = &machine.history[position].op;
            format!("#{position} ({})", machine.checker.model.describe_op(op))
        };
        let algorithm = machine.checker.algorithm;
        let mut answer = search(machine, &self.intervals, algorithm, &describe, meter, turn)?;
        if let Answer::Linearizable(order) = &answer
            && !order::is_kept(&self.touching, order)
        {
            answer = self.search_in_sequence(machine, &describe, meter, turn)?;
            if let Answer::NonLinearizable(impasse) = &mut answer {
                impasse.order = None;
            }
        }
        if let Answer::Linearizable(order) = &answer
            && let Err(problem) = self.verify(machine, order, meter)
        {
            return Some(Answer::Unknown(problem));
        }
        Some(answer)
    }

    fn search_in_sequence(
        &self,
        machine: &dyn Machine,
        describe: &dyn Fn(usize) -> String,
        meter: &Meter<'_>,
        turn: Turn<'_>,
    ) -> Option<Answer> {
        let linked = order::linked(&self.intervals, &self.touching);
        let links: Vec<Link> = linked.iter().map(|interval| interval.call).collect();
        let mut calls: FxHashMap<Link, Call> = FxHashMap::default();
        let intern = |(number, interval): (u32, &Interval<Link>)| {
            interval.with(*calls.entry(interval.call).or_insert(Call(number)))
        };
        let intervals: Vec<Interval<Call>> = (0..).zip(&linked).map(intern).collect();
        let machine = InSequence { inner: machine, links: &links };
        search(&machine, &intervals, Algorithm::General, describe, meter, turn)
    }

    /// Checks a linearization against the definition, with the model's `step` alone. So no hint and
    /// no bug in the search can cause a false `Valid`.
    fn verify<M: Model>(
        &self,
        machine: &Typed<'_, M>,
        order: &[u32],
        meter: &Meter<'_>,
    ) -> Result<(), String> {
        order::verify(&self.intervals, order)
            .map_err(|problem| format!("bug in the checker: {problem}"))?;
        assert!(order::is_kept(&self.touching, order), "the linearization violates program order");
        let model = machine.checker.model;
        let mut pace = Pace::new(meter);
        let mut state = model.init();
        for &number in order {
            pace.step().map_err(|exhausted| exhausted.to_string())?;
            let Interval { call, operation, .. } = &self.intervals[number as usize];
            state = model.step(&state, machine.op(call)).ok_or_else(|| {
                format!(
                    "operation {operation} is illegal in the linearization; check the hints, and \
                     that `step` depends only on its arguments"
                )
            })?;
        }
        Ok(())
    }
}

/// Returns the answer, which is not yet verified, or `None` if the turn ends first. `describe`
/// takes a position in the history.
fn search(
    machine: &dyn Machine,
    intervals: &[Interval<Call>],
    algorithm: Algorithm,
    describe: &dyn Fn(usize) -> String,
    meter: &Meter<'_>,
    turn: Turn<'_>,
) -> Option<Answer> {
    let problem = match Problem::new(machine, intervals, meter) {
        Ok(problem) => problem.without_unobserved(),
        Err(exhausted) => return Some(Answer::Unknown(exhausted.to_string())),
    };
    let solved = solve(machine, &problem, algorithm, meter, turn);
    let listed = |positions: &[u32]| -> Vec<String> {
        positions.iter().map(|&at| describe(intervals[at as usize].operation as usize)).collect()
    };
    let rests_on_declaration = matches!(solved.finding, Some(Finding::Proof(_)));
    let (proof, suspects) = match solved.finding {
        Some(Finding::Proof(positions) | Finding::Illustration(positions)) => {
            (Some(positions), String::new())
        }
        Some(Finding::Suspects(positions)) => {
            (None, format!(". {}", Finding::suspicion(&listed(&positions), DECLARATION)))
        }
        Some(Finding::Breach(positions)) => {
            return Some(Answer::Unknown(Finding::breach(&listed(&positions))));
        }
        None => (None, String::new()),
    };
    let impasse = |level, order| {
        Answer::NonLinearizable(Impasse {
            blocked: problem.completes_at(level),
            order,
            proof,
            rests_on_declaration,
        })
    };
    Some(match (solved.found, solved.bound) {
        (Found::Linearization(path), _) => Answer::Linearizable(problem.order(&path)),
        (Found::Nothing { level, longest }, _) => impasse(level, Some(problem.order(&longest))),
        (Found::GivenUp(_), Some(level)) => impasse(level, None),
        (Found::GivenUp(Exhausted::Steps), None) => return None,
        (Found::GivenUp(exhausted), None) => Answer::Unknown(format!(
            "{exhausted} after linearizing {} of {} completed operations{suspects}",
            solved.furthest,
            problem.completes.len()
        )),
    })
}

/// A user's model with its hints. A call is the position of an operation in the history.
pub(crate) struct Typed<'t, M: Model> {
    pub checker: &'t Checker<'t, M>,
    pub history: &'t [Operation<M::Op>],
}

impl<M: Model> Typed<'_, M> {
    pub fn op(&self, call: &Call) -> &M::Op {
        &self.history[call.0 as usize].op
    }
}

impl<M: Model> Machine for Typed<'_, M> {
    fn init(&self) -> State {
        State::new(self.checker.model.init())
    }

    fn step(&self, state: &State, call: &Call) -> Option<State> {
        let next = self.checker.model.step(state.typed(), self.op(call))?;
        // Sharing an unchanged state saves an allocation.
        Some(if next == *state.typed() { state.clone() } else { State::new(next) })
    }

    fn heap_bytes(&self, state: &State) -> usize {
        // 16 bytes for the reference counts.
        16 + size_of::<M::State>()
            + self.checker.hints.map_or(0, |hints| hints.heap_bytes(state.typed()))
    }

    fn mentions(&self, call: &Call) -> Vec<Mention> {
        Mention::all_in(self.op(call))
    }

    fn independence(&self) -> Independence {
        if self.checker.hints.is_some_and(|hints| hints.has_independent_values()) {
            Independence::Declared
        } else {
            Independence::Undeclared
        }
    }

    fn is_pure(&self, call: &Call) -> bool {
        self.checker.hints.is_some_and(|hints| hints.is_read_only(self.op(call)))
    }

    fn is_unreachable(&self, state: &State, call: &Call) -> bool {
        self.checker.hints.is_some_and(|hints| hints.is_unreachable(state.typed(), self.op(call)))
    }

    fn is_finite(&self) -> bool {
        self.checker.hints.is_some_and(|hints| hints.is_finite())
    }

    fn influence(&self, crashed: &Call, later: &Call) -> Option<Influence> {
        self.checker.hints?.influence(self.op(crashed), self.op(later))
    }
}

/// A model that also enforces the order of each client's operations. A call is a position in
/// `links`.
struct InSequence<'s> {
    inner: &'s dyn Machine,
    links: &'s [Link],
}

/// The inner state, and the list for [`Link::step`].
type Sequenced = (State, Vec<u32>);

impl Machine for InSequence<'_> {
    fn init(&self) -> State {
        State::new((self.inner.init(), Vec::<u32>::new()))
    }

    fn step(&self, state: &State, call: &Call) -> Option<State> {
        let (state, done) = state.typed::<Sequenced>();
        let link = &self.links[call.0 as usize];
        let done = link.step(done)?;
        Some(State::new((self.inner.step(state, &link.call)?, done)))
    }

    fn mentions(&self, call: &Call) -> Vec<Mention> {
        self.inner.mentions(&self.links[call.0 as usize].call)
    }

    fn heap_bytes(&self, state: &State) -> usize {
        let (state, done) = state.typed::<Sequenced>();
        16 + size_of::<Sequenced>() + size_of_val(&**done) + self.inner.heap_bytes(state)
    }
}
