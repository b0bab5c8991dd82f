//! The just-in-time search, which is breadth-first: level by level.
//!
//! This is Lowe's just-in-time linearization ("Testing for linearizability", Concurrency Computat.:
//! Pract. Exper. 29, 2017, section 3), as in Knossos's `linear`. The search keeps a set of
//! configurations, the *frontier*, and changes it only when an operation completes. Configurations
//! that have already linearized that operation survive. The others are extended by sequences of
//! operations in flight that end with that operation. Any linearization splits into such sequences
//! when it is cut after the operations of completions 0, 1, …, because whatever precedes an
//! operation was invoked before that operation completed. The first completion that no
//! configuration survives ends the shortest non-linearizable prefix.
//!
//! # Pruning rules and their proof
//!
//! The module `frontier` defines the two bits, *done* and *available*, that a configuration has for
//! each operation in flight. Among the legal orders up to some level, fix one that uses the fewest
//! crashed operations and places them as late as possible. Claim: after each level, some
//! configuration *follows* this order. That is, it has the state of the order cut at that level,
//! has at least its bits (operations before the cut are done, the others available), and has used
//! no more crashed operations. By induction over the steps, each rule keeps such a configuration.
//!
//! - **Dominance** (`frontier`). If a configuration follows the order, then so does any
//!   configuration that dominates it.
//! - **Pure operations** in flight are marked done as soon as they are legal. This only adds a bit.
//! - **Equal calls in flight.** Of available operations with equal calls, only the one that
//!   completes first is tried. If that one is already done, the first that is not yet done is tried
//!   too, unless it is a blind write (see below). Swapping two equal operations preserves the
//!   order's validity, as in the depth-first search.
//! - **Crashed operations** are used only after equal ones in flight, only if they change the
//!   state, and only if they enable a step. An order with the fewest crashed operations uses no
//!   others. They are used only if they can influence an operation in flight, which is the case in
//!   an order that places them as late as possible.
//! - **Hidden writes.** A *blind write* is legal in every state and always leads to the same state
//!   ([`crate::domain`]). Let w be a blind write that is taken now. Any other blind write in flight
//!   can be placed directly before w without affecting any later state. So all these *hidden*
//!   writes become done and stay available. If one of them is later used for its effect, it is
//!   placed there instead of before w, which does not affect the others. In addition, one operation
//!   y of any kind that is legal in the state before w can be placed before all hidden writes, and
//!   also becomes done and stays available. (Only one, because a second might be legal only after
//!   the first.) Subsets of hidden writes are therefore never enumerated. The rule only adds bits,
//!   so it loses nothing, and `path` constructs the order that justifies them.
//!
//! # Beam width
//!
//! After each level the search keeps at most `width` configurations, those with the most bits. A
//! linearizable history usually needs few. If the search reaches the end, it has a linearization.
//! If the frontier becomes empty although nothing was discarded, no linearization exists. If it
//! becomes empty after something was discarded, the search returns to the first level at which it
//! discarded something, with four times the width.

mod extend;
mod frontier;
mod path;

use rustc_hash::FxHashMap;

use self::frontier::{Antichain, Configuration};
use self::path::{PathId, Paths, Start};
use crate::bits::{Bits, clear, difference, has, intersection, set, union};
use crate::budget::{Account, Exhausted, Meter, Pace, Pulse};
use crate::compiled::{Compiled, StateId, WORK_PER_STEP};
use crate::crashed::CrashSets;
use crate::domain::{Domain, blind_writes};
use crate::found::{Found, Taken};
use crate::machine::{Machine, State};
use crate::problem::{Entry, Problem};
use crate::rival::Rival;

/// Survivors processed between two budget checks.
const SURVIVORS_PER_CHECK: usize = 1 << 12;
/// Initial beam width.
const WIDTH: usize = 4;
/// A level stops generating survivors once their number exceeds this multiple of the beam width.
const SURVIVORS_PER_WIDTH: usize = 4;
/// A level stops extending configurations once their number exceeds this multiple of the beam
/// width.
const CHECKS_PER_WIDTH: usize = 16;

/// Derived data that the just-in-time search needs in addition to [`Problem`].
pub(crate) struct Facts {
    /// The level at which each entry comes in flight.
    pub arrival: Vec<u32>,
    /// For each call, whether it is a blind write.
    pub blind_writes: Vec<bool>,
    /// Whether the state space is small ([`crate::domain`]).
    pub has_few_states: bool,
}

impl Facts {
    /// Computes the facts for a search that begins in one of `starts`.
    pub fn of(
        model: &dyn Machine,
        problem: &Problem,
        starts: &[State],
        meter: &Meter<'_>,
    ) -> Facts {
        let mut arrival = vec![0; problem.entries.len()];
        for level in 0..problem.completes.len() as u32 {
            for entry in problem.arriving(level) {
                arrival[entry as usize] = level;
            }
        }
        let domain = Domain::of(model, &problem.calls, starts, meter);
        let blind_writes = blind_writes(model, &problem.calls, domain.as_ref());
        Facts { arrival, blind_writes, has_few_states: domain.is_some() }
    }
}

/// Sorts entries by completion. Not generic, so that the sort is compiled once.
fn sort_by_level(in_flight: &mut [u32], entries: &[Entry]) {
    in_flight.sort_unstable_by_key(|&entry| entries[entry as usize].level);
}

/// A step that is legal in a state.
#[derive(Clone, Copy, Debug)]
struct Move<const W: usize> {
    taken: Taken,
    next: StateId,
    /// Unused for a crashed operation.
    slot: u32,
    /// Always `false` for a crashed operation.
    is_blind_write: bool,
    /// The operations in flight that have an equal call and complete earlier. A crashed operation
    /// never completes, so for it these are all equal operations in flight.
    equal: Bits<W>,
    /// For a crashed operation: the operations in flight that it enables.
    enables: Bits<W>,
    /// For a crashed operation: whether it enables another crashed operation.
    enables_crashed: bool,
}

/// The legal steps from a state at the current level.
#[derive(Clone, Copy, Debug)]
struct Options<const W: usize> {
    /// Pure operations in flight that are legal.
    pure: Bits<W>,
    start: usize,
    end: usize,
    /// Cached result of `is_feasible`.
    is_feasible: Option<bool>,
}

/// A configuration to extend.
#[derive(Clone, Copy, Debug)]
struct Item {
    number: u32,
    /// The state before the last step, if that step used a crashed operation and made no operation
    /// done.
    before: Option<StateId>,
}

/// A just-in-time search with up to 64 · `W` slots.
pub struct JustInTime<'p, const W: usize> {
    problem: &'p Problem,
    facts: Facts,
    compiled: Compiled<'p>,
    crash_sets: CrashSets,
    counted: &'p [bool],
    counts_total: bool,
    uncounted_arrivals: Vec<u32>,
    goal: u32,
    level: u32,
    furthest: u32,
    frontier: Vec<Configuration<W>>,
    /// Slots of the operations that the initial frontier already accounts for.
    known: Bits<W>,
    start: Start,
    width: usize,
    /// The first level at which configurations were discarded, and the frontier before it.
    checkpoint: Option<(u32, Vec<Configuration<W>>)>,
    paths: Paths,
    /// The non-pure entries in flight, sorted by completion.
    in_flight: Vec<u32>,
    /// Slots of the blind writes in flight.
    blind_writes: Bits<W>,
    /// The pure entries in flight.
    pure: Vec<u32>,
    options: FxHashMap<StateId, Options<W>>,
    moves: Vec<Move<W>>,
    seen: Antichain<W>,
    survivors: Antichain<W>,
    items: Vec<Item>,
    steps: u64,
    pulse: Pulse,
    next_check: u64,
    next_check_at_work: u64,
    /// The work reported to the account so far.
    reported: u64,
}

impl<'p, const W: usize> JustInTime<'p, W> {
    /// Creates a search that counts the uses of the `counted` groups of crashed operations, like
    /// the depth-first one. It begins in `initial`, or in the model's state, and stops at level
    /// `goal`, or at the end.
    pub fn new(
        model: &'p dyn Machine,
        problem: &'p Problem,
        counted: &'p [bool],
        initial: Option<State>,
        goal: Option<u32>,
        meter: &Meter<'_>,
    ) -> Self {
        assert!(problem.slots <= 64 * W);
        let mut compiled = Compiled::new(model, &problem.calls);
        let state = initial.map_or(0, |state| compiled.intern(state));
        let start = Configuration {
            done: [0; W],
            available: [0; W],
            state,
            used: CrashSets::EMPTY,
            path: Paths::ROOT,
        };
        JustInTime {
            problem,
            facts: Facts::of(model, problem, &compiled.states, meter),
            compiled,
            crash_sets: CrashSets::new(),
            counted,
            counts_total: !model.is_finite(),
            uncounted_arrivals: problem.uncounted_arrivals(counted),
            goal: goal.unwrap_or(u32::MAX).min(problem.completes.len() as u32),
            level: 0,
            furthest: 0,
            frontier: vec![start],
            known: [0; W],
            start: Start { state, done: Vec::new() },
            width: WIDTH,
            checkpoint: None,
            paths: Paths::default(),
            in_flight: Vec::new(),
            blind_writes: [0; W],
            pure: Vec::new(),
            options: FxHashMap::default(),
            moves: Vec::new(),
            seen: Antichain::default(),
            survivors: Antichain::default(),
            items: Vec::new(),
            steps: 0,
            pulse: Pulse::new(),
            next_check: 0,
            next_check_at_work: 0,
            reported: 0,
        }
    }

    /// Sets the initial beam width, and counts the operations whose positions satisfy `is_done` as
    /// linearized. Call this before the search runs.
    pub fn resume(&mut self, width: usize, is_done: impl Fn(u32) -> bool) {
        let known: Bits<W> = self.problem.slots_of(is_done);
        let entries = (0..self.problem.arrivals[1]).zip(&self.problem.entries);
        self.start.done = entries
            .filter(|(_, entry)| has(&known, entry.slot))
            .map(|(number, _)| number)
            .collect();
        self.frontier[0].done = known;
        self.known = known;
        self.width = width;
    }

    /// Returns the order that leads to each configuration of the frontier.
    pub fn orders(&mut self, meter: &Meter<'_>) -> Result<Vec<Vec<Taken>>, Exhausted> {
        let ends: Vec<PathId> = self.frontier.iter().map(|one| one.path).collect();
        ends.into_iter().map(|end| self.order_to(end, meter)).collect()
    }

    /// Returns whether no configuration was discarded so far.
    pub fn is_complete(&self) -> bool {
        self.checkpoint.is_none()
    }

    fn bytes(&self) -> usize {
        let checkpoint = self.checkpoint.as_ref().map_or(0, |(_, frontier)| frontier.capacity());
        self.compiled.bytes()
            + self.crash_sets.bytes()
            + self.facts.arrival.capacity() * size_of::<u32>()
            + (self.frontier.capacity() + checkpoint) * size_of::<Configuration<W>>()
            + self.paths.bytes()
            + self.seen.bytes()
            + self.survivors.bytes()
            + self.items.capacity() * size_of::<Item>()
            + self.moves.capacity() * size_of::<Move<W>>()
            + self.options.capacity() * (size_of::<Options<W>>() + 8)
    }

    fn no_linearization(&mut self, meter: &Meter<'_>) -> Result<Found, Exhausted> {
        Ok(Found::Nothing { level: self.level, longest: self.order(meter)? })
    }

    fn order(&mut self, meter: &Meter<'_>) -> Result<Vec<Taken>, Exhausted> {
        let best =
            self.frontier.iter().max_by_key(|one| (one.score(), std::cmp::Reverse(one.key())));
        self.order_to(best.expect("a finished search has a result").path, meter)
    }

    fn order_to(&mut self, end: PathId, meter: &Meter<'_>) -> Result<Vec<Taken>, Exhausted> {
        let end = (end, self.level);
        let pace = &mut Pace::new(meter);
        self.paths.order(&self.start, end, self.problem, &self.facts, &mut self.compiled, pace)
    }

    fn widen(&mut self, level: u32, frontier: Vec<Configuration<W>>) {
        self.width = self.width.saturating_mul(4);
        (self.level, self.frontier) = (level, frontier);
        (self.in_flight, self.pure, self.blind_writes) = (Vec::new(), Vec::new(), [0; W]);
        for entry in 0..self.problem.arrivals[level as usize] {
            if self.problem.entries[entry as usize].level >= level {
                self.put_in_flight(entry);
            }
        }
        sort_by_level(&mut self.in_flight, &self.problem.entries);
    }

    /// Processes the current completion. Returns `false` if nothing survives it; the frontier then
    /// holds the configurations just before it.
    fn advance(&mut self, account: &mut Account<'_>) -> Result<bool, Exhausted> {
        self.check_if_due(account)?;
        self.collect_paths();
        let before = self.checkpoint.is_none().then(|| self.frontier.clone());
        self.arrive(account)?;
        let entry = self.problem.completes[self.level as usize];
        let slot = self.problem.entries[entry as usize].slot;
        self.items.clear();
        self.seen.clear();
        self.survivors.clear();
        for position in 0..self.frontier.len() {
            self.steps += 1;
            self.check_if_due(account)?;
            self.reach(self.frontier[position], slot, false, None);
        }
        let mut next = 0;
        let mut is_cut = false;
        while next < self.items.len() {
            let is_enough =
                self.survivors.members.len() > SURVIVORS_PER_WIDTH.saturating_mul(self.width);
            if is_enough || next > CHECKS_PER_WIDTH.saturating_mul(self.width) {
                is_cut = true;
                break;
            }
            self.extend(self.items[next], slot, account)?;
            next += 1;
        }
        if self.survivors.members.is_empty() && !is_cut {
            return Ok(false);
        }
        is_cut |= self.keep(slot, account)?;
        if is_cut && let Some(before) = before {
            self.checkpoint = Some((self.level, before));
        }
        if self.frontier.is_empty() {
            return Ok(false);
        }
        self.complete(entry);
        Ok(true)
    }

    /// Checks the budget if enough steps or model work have accumulated.
    fn check_if_due(&mut self, account: &mut Account<'_>) -> Result<(), Exhausted> {
        if self.steps >= self.next_check || self.compiled.work >= self.next_check_at_work {
            self.check(account)?;
        }
        Ok(())
    }

    fn check(&mut self, account: &mut Account<'_>) -> Result<(), Exhausted> {
        let steps = self.pulse.check(account.meter())?;
        self.next_check = self.steps + steps;
        self.next_check_at_work = self.compiled.work + steps * WORK_PER_STEP;
        account.set(self.bytes())?;
        let work = self.steps + self.compiled.steps;
        account.report(work - std::mem::replace(&mut self.reported, work), self.furthest)
    }

    /// Garbage-collects the path tree. Call only between levels, when the frontier and the
    /// checkpoint are the only roots.
    fn collect_paths(&mut self) {
        if self.paths.is_full() {
            let checkpoint = self.checkpoint.iter_mut().flat_map(|(_, frontier)| frontier);
            let all = self.frontier.iter_mut().chain(checkpoint);
            self.paths.collect(all.map(|configuration| &mut configuration.path).collect());
        }
    }

    /// Makes the best undominated survivors the new frontier. Returns whether the width forced it
    /// to discard any.
    fn keep(&mut self, slot: u32, account: &mut Account<'_>) -> Result<bool, Exhausted> {
        let mut survivors = std::mem::take(&mut self.survivors.members);
        for survivor in &mut survivors {
            clear(&mut survivor.done, slot);
            clear(&mut survivor.available, slot);
        }
        if survivors.len() > 1 {
            survivors
                .sort_unstable_by_key(|one| (std::cmp::Reverse(one.score()), one.key(), one.path));
        }
        self.seen.clear();
        self.frontier.clear();
        let mut is_cut = false;
        for (number, &survivor) in survivors.iter().enumerate() {
            if number % SURVIVORS_PER_CHECK == SURVIVORS_PER_CHECK - 1 {
                // `self.bytes()` does not include the survivors while they are moved out.
                account.meter().check_time()?;
                account.set(self.bytes() + size_of_val(&*survivors))?;
            }
            if self.seen.insert(survivor, &self.crash_sets) {
                if self.frontier.len() == self.width {
                    is_cut = true;
                    break;
                }
                self.frontier.push(survivor);
            }
        }
        self.survivors.members = survivors;
        self.survivors.clear();
        Ok(is_cut)
    }

    fn complete(&mut self, entry: u32) {
        self.in_flight.retain(|&other| other != entry);
        self.pure.retain(|&other| other != entry);
        clear(&mut self.blind_writes, self.problem.entries[entry as usize].slot);
        self.level += 1;
        self.furthest = self.furthest.max(self.level);
    }

    fn put_in_flight(&mut self, entry: u32) {
        let Entry { call, slot, .. } = self.problem.entries[entry as usize];
        if self.compiled.is_pure(call) {
            self.pure.push(entry);
        } else {
            self.in_flight.push(entry);
            if self.facts.blind_writes[call as usize] {
                set(&mut self.blind_writes, slot);
            }
        }
    }

    /// Adds the operations that come in flight at this level.
    fn arrive(&mut self, account: &mut Account<'_>) -> Result<(), Exhausted> {
        self.options.clear();
        self.moves.clear();
        let mut arrived = [0; W];
        for entry in self.problem.arriving(self.level) {
            self.put_in_flight(entry);
            set(&mut arrived, self.problem.entries[entry as usize].slot);
        }
        sort_by_level(&mut self.in_flight, &self.problem.entries);
        if self.level == 0 {
            arrived = difference(&arrived, &self.known);
        }
        let effectful = self.in_flight.iter().fold([0; W], |mut bits, &entry| {
            set(&mut bits, self.problem.entries[entry as usize].slot);
            bits
        });
        let effectful = intersection(&arrived, &effectful);
        let has_pure = arrived != effectful;
        for position in 0..self.frontier.len() {
            self.check_if_due(account)?;
            let state = self.frontier[position].state;
            let pure =
                if has_pure { intersection(&self.options(state).pure, &arrived) } else { [0; W] };
            let configuration = &mut self.frontier[position];
            configuration.available = union(&configuration.available, &effectful);
            configuration.done = union(&configuration.done, &pure);
        }
        Ok(())
    }
}

impl<const W: usize> Rival for JustInTime<'_, W> {
    fn run(&mut self, until: u64, account: &mut Account<'_>) -> Result<Option<Found>, Exhausted> {
        self.pulse.pause();
        while self.level < self.goal {
            if self.steps >= until {
                return Ok(None);
            }
            if !self.advance(account)? {
                match self.checkpoint.take() {
                    None => return self.no_linearization(account.meter()).map(Some),
                    Some((level, frontier)) => self.widen(level, frontier),
                }
            }
        }
        if self.level as usize == self.problem.completes.len() {
            return Ok(Some(Found::Linearization(self.order(account.meter())?)));
        }
        self.arrive(account)?;
        self.no_linearization(account.meter()).map(Some)
    }

    fn work(&self) -> u64 {
        self.steps
    }

    fn furthest(&self) -> u32 {
        self.furthest
    }
}
