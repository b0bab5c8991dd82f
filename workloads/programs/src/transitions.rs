//! The cached transitions of one partition, and the choice of what to ask for when one is missing.
//!
//! A round trip to a program costs as much as a hundred steps of a compiled model, so each request
//! also has steps that the search will probably need. They come in *rows*, each of which applies
//! several calls to one state:
//!
//! - The row of the missing step has the operations that are in flight with it.
//! - *Ahead* are the states that follow if the next operations take effect in the order of their
//!   completions. That serves a search that rarely backtracks. These states have no numbers yet, so
//!   the program must accept relative ones.
//! - *Aside* are the states that other orders of the operations in flight lead to. That serves a
//!   search that must try them all.
//!
//! Rows ahead and aside are paid from two accounts, which earn whenever the search uses such a row.
//! So the steps that are wasted take at most a constant factor of the time that round trips would
//! have taken.

use rustc_hash::{FxHashMap, FxHashSet};

use crate::real_time_order::{AHEAD, Place, RealTimeOrder, Span};

/// The number of places that are remembered for rows aside. Beyond it, they are all forgotten.
const MAX_PLACES: usize = 1 << 16;
/// A call without a rank is added to rows if the search has asked for it since this many requests.
const RECENT_REQUESTS: u32 = 2;
/// Each request adds the spare steps divided by this to both accounts, so that guessing can begin.
const ALLOWANCE_DIVISOR: usize = 8;
/// A guessed row that is used pays for itself and for this many others, but for no more than the
/// round trip that it saved.
const WASTE_FACTOR: usize = 4;

/// The number of steps that a request can afford.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// Steps that cost about as much as a few round trips.
    pub spare: usize,
    /// Steps in the whole request; at least 1.
    pub total: usize,
    /// Whether the program accepts relative states.
    pub is_relative: bool,
}

/// The state that a step starts from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    State(u32),
    /// The state in which the step at this position of the request ended.
    EndOf(usize),
}

#[derive(Clone, Copy)]
pub(crate) struct ModelStep {
    pub source: Source,
    pub call: u32,
    /// Index into [`Transitions::rows`].
    row: u32,
}

#[derive(Clone, Copy)]
enum Guess {
    Ahead,
    Aside,
}

/// The operation that a search means by a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meant {
    Rank(u32),
    Stray,
    /// The one that it has just applied.
    Repetition,
}

#[derive(Clone, Copy)]
struct Transition {
    /// The successors, as a range of [`Transitions::successors`].
    start: u32,
    end: u32,
    row: u32,
}

#[derive(Default)]
pub(crate) struct Transitions {
    schedule: RealTimeOrder,
    /// By state and call.
    known: FxHashMap<(u32, u32), Transition>,
    successors: Vec<u32>,
    /// For each row that was guessed and is not used yet: its account, and what the account earns
    /// from it.
    rows: Vec<Option<(Guess, u32)>>,
    /// The steps that each [`Guess`] may spend.
    accounts: [usize; 2],
    /// Where the search last reached each state.
    places: FxHashMap<u32, Place>,
    /// The call that first led to each state. Searches apply it again, to learn whether it
    /// overwrites the state.
    origins: FxHashMap<u32, u32>,
    /// States and places from which to guess aside, the most likely last.
    open: Vec<(u32, Place)>,
    seen: FxHashSet<(u32, Place)>,
    /// The request at which the search last asked for each call without a rank.
    recent_strays: FxHashMap<u32, u32>,
    requests: u32,
}

/// A request that is being put together.
struct Plan {
    steps: Vec<ModelStep>,
    /// The position of each step whose state has a number.
    positions: FxHashMap<(u32, u32), usize>,
    limits: Limits,
}

impl Transitions {
    pub fn new(spans: &[Span]) -> Transitions {
        Transitions { schedule: RealTimeOrder::new(spans), ..Transitions::default() }
    }

    /// Returns the states that `call` can lead to, if they are known.
    pub fn get(&self, state: u32, call: u32) -> Option<&[u32]> {
        self.known
            .get(&(state, call))
            .map(|found| &self.successors[found.start as usize..found.end as usize])
    }

    /// Like [`Transitions::get`], for a step that the search takes. It informs the next guesses.
    pub fn take(&mut self, state: u32, call: u32) -> Option<&[u32]> {
        let Transition { start, end, row } = *self.known.get(&(state, call))?;
        if let Some((guess, earned)) = self.rows[row as usize].take() {
            self.accounts[guess as usize] += earned as usize;
        }
        let (place, meant) = self.locate(state, call);
        let after = match meant {
            Meant::Rank(rank) => self.schedule.after(place, rank),
            Meant::Repetition => place,
            Meant::Stray => {
                self.recent_strays.insert(call, self.requests);
                place
            }
        };
        let successors = &self.successors[start as usize..end as usize];
        for &next in successors {
            self.places.insert(next, after);
        }
        Some(successors)
    }

    /// Returns the states and calls of all known transitions, in no particular order.
    pub fn steps(&self) -> impl ExactSizeIterator<Item = (u32, u32)> {
        self.known.keys().copied()
    }

    /// Returns where the search probably is if it asks for this step, and which operation it means.
    fn locate(&self, state: u32, call: u32) -> (Place, Meant) {
        let place = self.places.get(&state).copied().unwrap_or_default();
        match self.schedule.rank_of(call, place) {
            Some(rank) if place.has(rank) && self.origins.get(&state) == Some(&call) => {
                (place, Meant::Repetition)
            }
            Some(rank) => (self.schedule.before(place, rank), Meant::Rank(rank)),
            None => (place, Meant::Stray),
        }
    }

    /// Returns the steps to request for a missing transition, which is the first of them.
    pub fn plan(&mut self, state: u32, call: u32, limits: Limits) -> Vec<ModelStep> {
        self.requests += 1;
        self.recent_strays.retain(|_, asked| self.requests - *asked <= RECENT_REQUESTS);
        for account in &mut self.accounts {
            *account = (*account + limits.spare.div_ceil(ALLOWANCE_DIVISOR)).min(2 * limits.total);
        }
        let (place, meant) = self.locate(state, call);
        let mut calls = vec![call];
        calls.extend(self.row(self.schedule.window(place, AHEAD)));
        calls.extend(self.origins.get(&state));
        if meant == Meant::Stray {
            calls.extend(self.schedule.strays(place).take(limits.total));
        }
        let mut plan = Plan { steps: Vec::new(), positions: FxHashMap::default(), limits };
        self.add_row(&mut plan, Source::State(state), &calls, None);
        if limits.is_relative {
            self.guess_ahead(&mut plan, state, place);
        }
        if self.open.len().max(self.seen.len()) > MAX_PLACES {
            self.open.clear();
            self.seen.clear();
        }
        self.open.push((state, place));
        self.guess_aside(&mut plan);
        plan.steps
    }

    /// Returns the calls of `ranks`, followed by the strays that the search is asking for.
    fn row(&self, ranks: impl Iterator<Item = u32>) -> Vec<u32> {
        ranks
            .map(|rank| self.schedule.call(rank))
            .chain(self.recent_strays.keys().copied())
            .collect()
    }

    /// Adds the steps that are neither known nor planned, as far as the limits allow.
    fn add_row(&mut self, plan: &mut Plan, source: Source, calls: &[u32], guess: Option<Guess>) {
        let start = plan.steps.len();
        let row = self.rows.len() as u32;
        let end = plan.limits.total.min(start + 1 + plan.limits.spare);
        for &call in calls {
            if plan.steps.len() >= end {
                break;
            }
            if let Source::State(state) = source {
                if self.known.contains_key(&(state, call))
                    || plan.positions.contains_key(&(state, call))
                {
                    continue;
                }
                plan.positions.insert((state, call), plan.steps.len());
            }
            plan.steps.push(ModelStep { source, call, row });
        }
        let length = plan.steps.len() - start;
        if length > 0 {
            let earned = length + (WASTE_FACTOR * length).min(plan.limits.spare / 2);
            self.rows.push(guess.map(|guess| (guess, earned as u32)));
        }
        if let Some(guess) = guess {
            self.accounts[guess as usize] = self.accounts[guess as usize].saturating_sub(length);
        }
    }

    fn can_afford(&self, plan: &Plan, guess: Guess) -> bool {
        plan.steps.len() < plan.limits.total
            && self.accounts[guess as usize] > plan.limits.spare / 4
    }

    fn guess_ahead(&mut self, plan: &mut Plan, state: u32, mut place: Place) {
        let mut source = Source::State(state);
        let mut row_start = 0;
        for _ in 0..plan.limits.total {
            let Some(rank) = self.schedule.window(place, 0).next() else { return };
            if !self.can_afford(plan, Guess::Ahead) {
                return;
            }
            let call = self.schedule.call(rank);
            let planned = plan.steps[row_start..]
                .iter()
                .position(|step| (step.source, step.call) == (source, call));
            source = match (source, planned) {
                (_, Some(position)) => Source::EndOf(row_start + position),
                (Source::State(state), None) => match self.get(state, call) {
                    Some(successors) => Source::State(successors.first().copied().unwrap_or(state)),
                    None => return,
                },
                (Source::EndOf(_), None) => return,
            };
            (place, row_start) = (self.schedule.after(place, rank), plan.steps.len());
            let calls = self.row(self.schedule.followers(rank));
            self.add_row(plan, source, &calls, Some(Guess::Ahead));
        }
    }

    /// Searches depth first through the known transitions, and adds a row wherever one is missing.
    fn guess_aside(&mut self, plan: &mut Plan) {
        let mut waiting = Vec::new();
        let mut visits = self.accounts[Guess::Aside as usize];
        while visits > 0 && self.can_afford(plan, Guess::Aside) {
            visits -= 1;
            let Some((state, place)) = self.open.pop() else { break };
            let place = self.after_reads(state, place);
            let window: Vec<u32> = self.schedule.window(place, 0).collect();
            if window.iter().any(|&rank| self.get(state, self.schedule.call(rank)).is_none()) {
                let mut calls = self.row(window.into_iter());
                calls.extend(self.origins.get(&state));
                self.add_row(plan, Source::State(state), &calls, Some(Guess::Aside));
                waiting.push((state, place));
                continue;
            }
            for &rank in window.iter().rev() {
                if let Some(&[next]) = self.get(state, self.schedule.call(rank)) {
                    let child = (next, self.schedule.after(place, rank));
                    if self.seen.insert(child) {
                        self.open.push(child);
                    }
                }
            }
        }
        self.open.extend(waiting.into_iter().rev());
    }

    /// Returns the place after all operations that are known to be possible in `state` and to leave
    /// it as it is.
    fn after_reads(&self, state: u32, mut place: Place) -> Place {
        let is_read = |&rank: &u32| self.get(state, self.schedule.call(rank)) == Some(&[state]);
        while let Some(rank) = self.schedule.window(place, 0).find(is_read) {
            place = self.schedule.after(place, rank);
        }
        place
    }

    /// Stores the answer to a step that was not planned.
    pub fn insert(&mut self, state: u32, call: u32, answer: Vec<u32>) {
        if !matches!(self.rows.last(), Some(None)) {
            self.rows.push(None);
        }
        let row = self.rows.len() as u32 - 1;
        self.store(&[ModelStep { source: Source::State(state), call, row }], &[answer]);
    }

    /// Stores the program's answers, one for each step. A transition that is known already keeps
    /// its first answer.
    pub fn store(&mut self, steps: &[ModelStep], answers: &[Vec<u32>]) {
        let mut ends: Vec<u32> = Vec::with_capacity(steps.len());
        for (step, answer) in steps.iter().zip(answers) {
            let state = match step.source {
                Source::State(state) => state,
                Source::EndOf(position) => ends[position],
            };
            ends.push(answer.first().copied().unwrap_or(state));
            for &next in answer.iter().filter(|&&next| next != state) {
                self.origins.entry(next).or_insert(step.call);
            }
            self.known.entry((state, step.call)).or_insert_with(|| {
                let start = self.successors.len() as u32;
                self.successors.extend(answer);
                Transition { start, end: self.successors.len() as u32, row: step.row }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Serves a model whose state is the list of the calls so far, and counts the requests.
    struct Lists {
        transitions: Transitions,
        lists: Vec<Vec<u32>>,
        numbers: FxHashMap<Vec<u32>, u32>,
        requests: usize,
        steps: usize,
    }

    impl Lists {
        /// `end` returns the time at which a call completes. It is invoked at twice its number.
        fn new(calls: u32, end: impl Fn(u64) -> u64) -> Lists {
            let span = |call: u32| Span {
                call,
                invoked_at: 2 * u64::from(call),
                completed_at: Some(end(call.into())),
            };
            let transitions = Transitions::new(&(0..calls).map(span).collect::<Vec<_>>());
            Lists {
                transitions,
                lists: vec![Vec::new()],
                numbers: FxHashMap::default(),
                requests: 0,
                steps: 0,
            }
        }

        fn answer(&mut self, state: u32, call: u32) -> u32 {
            let list = [&self.lists[state as usize][..], &[call]].concat();
            *self.numbers.entry(list).or_insert_with_key(|list| {
                self.lists.push(list.clone());
                self.lists.len() as u32 - 1
            })
        }

        fn step(&mut self, state: u32, call: u32) -> u32 {
            if self.transitions.get(state, call).is_none() {
                let steps = self.transitions.plan(
                    state,
                    call,
                    Limits { spare: 96, total: 2_000, is_relative: true },
                );
                let mut answers: Vec<Vec<u32>> = Vec::new();
                for step in &steps {
                    let from = match step.source {
                        Source::State(state) => state,
                        Source::EndOf(position) => answers[position][0],
                    };
                    answers.push(vec![self.answer(from, step.call)]);
                }
                self.transitions.store(&steps, &answers);
                (self.requests, self.steps) = (self.requests + 1, self.steps + steps.len());
            }
            let next = self.transitions.take(state, call).unwrap()[0];
            assert_eq!(next, self.answer(state, call));
            next
        }

        fn try_all_orders(&mut self, state: u32, calls: &[u32]) {
            for &call in calls {
                let next = self.step(state, call);
                self.try_all_orders(
                    next,
                    &calls.iter().copied().filter(|&other| other != call).collect::<Vec<_>>(),
                );
            }
        }
    }

    #[test]
    fn a_search_that_never_backtracks_needs_few_requests() {
        let mut lists = Lists::new(1_000, |call| 2 * call + 3);
        let mut state = 0;
        for call in 0..1_000 {
            state = lists.step(state, call);
            lists.step(state, call);
        }
        assert!(
            lists.requests < 50 && lists.steps < 8_000,
            "{} requests, {} steps",
            lists.requests,
            lists.steps
        );
    }

    #[test]
    fn a_search_of_all_orders_needs_few_requests() {
        let mut lists = Lists::new(7, |_| 100);
        lists.try_all_orders(0, &[0, 1, 2, 3, 4, 5, 6]);
        // The search takes 13,699 steps from 8,660 states.
        assert!(
            lists.requests < 800 && lists.steps < 30_000,
            "{} requests, {} steps",
            lists.requests,
            lists.steps
        );
    }
}
