//! Polynomial-time linearizability checks for well-known data types.
//!
//! Linearizability is NP-complete in general (Gibbons and Korach 1997), but not for these types if
//! written or inserted values are unique. A model declares its data type and the meaning of its
//! calls ([`Model::class`], [`Model::role`]), and [`check_operations`] dispatches to that type's
//! algorithm. An algorithm returns `None` if the history does not meet its preconditions; the
//! general search then decides.
//!
//! To add an algorithm, write a module and register it in [`Partition::of`].
//! [`explain`] finds the shortest non-linearizable prefix for every algorithm.

mod conflicts;
mod containers;
mod counter;
mod counting;
mod explain;
mod growing;
mod log;
mod matching;
mod pairing;
mod priority_queue;
mod queue;
mod ranks;
mod register;
mod set;
mod stack;
mod trees;
mod unequal;
mod unknown;
mod values;

use labrys_search::budget::{Account, Exhausted, Meter};

use crate::linearizable::erased::Operations;
use crate::linearizable::impasse::{Impasse, Witness, with_allowance};
use crate::types::class::{Class, ClassCall};
use crate::types::interval::Interval;
use crate::types::model::Model;
use containers::{Containers, Values};
use explain::Goal;
use growing::Growing;
pub(crate) use growing::Kind;
use ranks::Ranked;
use register::Register;

/// An algorithm's answer for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// A linearization, as positions in the partition's list of intervals. It contains every
    /// completed operation, and the crashed ones that took effect.
    Linearizable(Vec<u32>),
    /// With the operations that prove it, if a few do and the algorithm knows them.
    NonLinearizable(Option<Witness>),
}

/// An answer with its evidence.
#[derive(Debug)]
pub(crate) struct Checked {
    pub algorithm: &'static str,
    /// A linearization as positions, or the impasse.
    pub outcome: Result<Vec<u32>, Impasse>,
    /// Approximate peak memory.
    pub peak_bytes: usize,
}

/// An operation's interval and its [`ClassCall`], such as a read or an append; `None` if it has no
/// role. Intervals are closed: one operation precedes another only if it completed *strictly*
/// before the other was invoked.
///
/// An incomplete operation either never takes effect, or takes effect after its invocation and
/// returns the result recorded in its `ClassCall`. This includes reads and removals: in a prefix of
/// a history, an operation in flight has the result that it returned later.
pub(crate) type ClassInterval<'c> = Interval<Option<ClassCall<'c>>>;

/// Decides `operations` and locates any violation. Returns `None` if no algorithm applies.
pub(crate) fn check_operations(
    class: &Class,
    operations: &Operations<'_>,
    meter: &Meter<'_>,
) -> Result<Option<Checked>, Exhausted> {
    let Some(algorithm) = algorithm(class) else { return Ok(None) };
    let intervals = &operations.intervals;
    let mut account = Account::open(meter);
    account.set(intervals.len() * BYTES_PER_OPERATION)?;
    let role = |position| operations.calls.role(position);
    let outcome = match Partition::with_roles(class, intervals, &role) {
        Some(partition) => partition.decide().map(|answer| match answer {
            Answer::Linearizable(order) => Ok(order),
            Answer::NonLinearizable(witness) => {
                Err(with_allowance(meter, intervals.len(), |meter| {
                    explain::impasse(intervals, &partition, witness, Goal::SmallProof, meter)
                }))
            }
        }),
        None => guessed(class, &operations.by_role(), meter)?.map(Ok),
    };
    Ok(outcome.map(|outcome| Checked { algorithm, outcome, peak_bytes: account.peak_bytes() }))
}

/// Returns a linearization of a history with repeated values, if a heuristic finds one.
fn guessed(
    class: &Class,
    intervals: &[ClassInterval<'_>],
    meter: &Meter<'_>,
) -> Result<Option<Vec<u32>>, Exhausted> {
    if *class == Class::Queue {
        match matching::linearization(intervals, meter) {
            // The other searches may need less memory.
            Ok(None) | Err(Exhausted::Memory(_)) => {}
            found => return found,
        }
    }
    pairing::linearization(class, intervals, meter)
}

/// Decides `intervals` without locating a violation. Returns `None` if no algorithm applies.
pub(crate) fn decide<M: Model>(
    model: &M,
    intervals: &[Interval<M::Call>],
    meter: &Meter<'_>,
) -> Result<Option<Answer>, Exhausted> {
    let Some(class) = model.class().filter(|class| algorithm(class).is_some()) else {
        return Ok(None);
    };
    let mut account = Account::open(meter);
    account.set(intervals.len() * BYTES_PER_OPERATION)?;
    let intervals: Vec<ClassInterval<'_>> =
        intervals.iter().map(|interval| interval.with(model.role(&interval.call))).collect();
    Ok(Partition::of(&class, &intervals).and_then(|partition| partition.decide()))
}

/// A partition that is preprocessed for its algorithm. The result can be reused to decide any
/// prefix of the partition.
struct Partition<'c> {
    ranked: Ranked,
    by_rank: Box<dyn RankAlgorithm + 'c>,
}

/// An algorithm that was prepared for the whole history and works on ranks instead of times.
trait RankAlgorithm {
    /// Decides the operations that are present in `ranked`. With [`Wanted::Existence`], a
    /// linearizable answer may leave its order empty.
    fn decide(&self, ranked: &Ranked, order: Wanted) -> Option<Answer>;
}

impl<'c> Partition<'c> {
    /// Returns `None` if the history does not meet the algorithm's preconditions.
    fn of(class: &'c Class, intervals: &[ClassInterval<'c>]) -> Option<Partition<'c>> {
        Partition::with_roles(class, intervals, &|position| intervals[position as usize].call)
    }

    /// Like [`Partition::of`], with the `role` of each position. A list of them would be the
    /// largest thing that the check of a register or a container allocates.
    fn with_roles<C>(
        class: &'c Class,
        intervals: &[Interval<C>],
        role: &dyn Fn(u32) -> Option<ClassCall<'c>>,
    ) -> Option<Partition<'c>> {
        let roles = (0..intervals.len() as u32).map(role);
        let by_role = || intervals.iter().zip(roles.clone()).map(|(of, role)| of.with(role));
        let listed = || by_role().collect::<Vec<_>>();
        let values = || Values::new(by_role());
        let by_rank: Box<dyn RankAlgorithm + 'c> = match class {
            Class::Register { initial }
                if roles.clone().any(|role| matches!(role, Some(ClassCall::Append(_)))) =>
            {
                Box::new(Growing::new(initial, roles)?)
            }
            Class::Register { initial } => Box::new(Register::new(initial, roles)?),
            Class::Queue => Box::new(Containers {
                values: values()?,
                order: queue::order,
                deadlines: queue::deadlines,
                conflict: conflicts::of_queue,
            }),
            Class::Stack => Box::new(Containers {
                values: values()?,
                order: stack::order,
                deadlines: |_| None,
                conflict: conflicts::of_stack,
            }),
            Class::Bag => Box::new(Containers {
                values: values()?,
                order: priority_queue::order_of_bag,
                deadlines: |container| Some(vec![container.end; container.elements.len()]),
                conflict: |_| None,
            }),
            Class::PriorityQueue => Box::new(Containers {
                values: values()?.ascending(),
                order: priority_queue::order,
                deadlines: |_| None,
                conflict: conflicts::of_priority_queue,
            }),
            Class::Set => Box::new(set::Set::new(&listed())?),
            Class::Counter => Box::new(counter::Counter::new(&listed())?),
            Class::Log => Box::new(log::Log::new(&listed())?),
            Class::Lock { .. } => return None,
        };
        Some(Partition { ranked: Ranked::new(intervals), by_rank })
    }

    fn decide(&self) -> Option<Answer> {
        self.by_rank.decide(&self.ranked, Wanted::Order)
    }

    /// Decides the prefix that ends with the completion of `ending`. Operations for which
    /// `is_required` is false count as incomplete.
    fn decide_prefix(
        &self,
        ending: u32,
        is_required: impl Fn(u32) -> bool,
        order: Wanted,
    ) -> Option<Answer> {
        let end = self.ranked.completed(ending).expect("a prefix ends with a completion").by;
        // At a tie, invocations have lower ranks than completions.
        let is_present = |position| self.ranked.span(position).is_some_and(|span| span.from < end);
        self.by_rank.decide(&self.ranked.prefix(is_present, is_required), order)
    }
}

/// Whether the caller needs the linearization itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wanted {
    Order,
    Existence,
}

/// Approximate memory per operation: the interval, one or two sorted lists, and a hash entry.
const BYTES_PER_OPERATION: usize = size_of::<ClassInterval<'static>>() + 64;

/// Returns the name of the class's algorithm, if it has one.
fn algorithm(class: &Class) -> Option<&'static str> {
    Some(match class {
        Class::Register { .. } => "register",
        Class::Queue => "queue",
        Class::Stack => "stack",
        Class::Bag => "bag",
        Class::PriorityQueue => "priority-queue",
        Class::Set => "set",
        Class::Counter => "counter",
        Class::Log => "log",
        Class::Lock { .. } => return None,
    })
}
