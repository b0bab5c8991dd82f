#![doc = include_str!("../README.md")]

#[cfg(all(feature = "cluster", unix))]
pub mod cluster;
mod explain;
#[cfg(feature = "formats")]
pub mod formats;
mod nondeterministic;
mod partition;
#[cfg(feature = "timeline")]
mod timeline;

use std::fmt::{self, Debug};
use std::hash::Hash;
use std::time::{Duration, Instant};

use labrys_search::Algorithm;
pub use labrys_search::Influence;
use labrys_search::budget::{Budget, Meter};
use labrys_search::turns::Turns;
pub use nondeterministic::{Nondeterministic, NondeterministicModel, States};
use partition::{Answer, Partition, Typed};
#[cfg(feature = "timeline")]
pub use timeline::write_timeline;

/// A sequential specification: how the object behaves with a single client.
pub trait Model: Sync {
    /// The object's state. The search clones and hashes it often. Equal states must behave alike.
    type State: Clone + Eq + Hash + Debug + Send + Sync + 'static;
    /// An operation with its arguments and its result. If an operation can have an unknown outcome,
    /// make its result an `Option`.
    type Op: Eq + Hash + Debug + Sync;

    /// Returns the initial state. If the model has partitions, each starts in this state.
    fn init(&self) -> Self::State;

    /// Returns the state after `op`, or `None` if `op` cannot have its result in `state`. Must
    /// depend only on its arguments.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State>;

    /// Names the independent part of the object that `op` acts on, usually its key. Either all
    /// operations have a partition, or none.
    fn partition(&self, op: &Self::Op) -> Option<String> {
        let _ = op;
        None
    }

    /// Describes an operation in counterexamples and timelines.
    fn describe_op(&self, op: &Self::Op) -> String {
        format!("{op:?}")
    }

    /// Describes a state in counterexamples and timelines.
    fn describe_state(&self, state: &Self::State) -> String {
        format!("state = {state:?}")
    }
}

/// Facts about a [`Model`] that speed up the search. Pass the model to [`Checker::with_hints`] to
/// use them.
///
/// A wrong hint can cause a linearizable history to be reported as invalid or unknown. It can never
/// cause a non-linearizable history to be reported as valid, because every linearization is
/// verified with [`Model::step`] alone.
pub trait Hints: Model {
    /// Returns whether `op` never changes the state: in every state, `step` either rejects it or
    /// returns the same state. A write is not read-only, even if it happens to write the current
    /// value.
    fn is_read_only(&self, op: &Self::Op) -> bool {
        let _ = op;
        false
    }

    /// Given that `op` is impossible in `state`, returns whether it is also impossible in every
    /// state reachable from `state`. An example is a read of an old version, if versions only
    /// increase.
    fn is_unreachable(&self, state: &Self::State, op: &Self::Op) -> bool {
        let _ = (state, op);
        false
    }

    /// Returns whether repeating a finite set of operations can reach only finitely many states.
    /// This is true of a register, but not of a counter.
    fn is_finite(&self) -> bool {
        false
    }

    /// Returns what an operation with an `unknown` outcome can mean to a `later` one, or `None` if
    /// that is not known. An operation that nothing observes is then never tried, which matters for
    /// invalid histories with many timeouts. Answer for all pairs or for none.
    fn influence(&self, unknown: &Self::Op, later: &Self::Op) -> Option<Influence> {
        let _ = (unknown, later);
        None
    }

    /// Returns whether a legal sequence stays legal without all operations that mention some
    /// values. The values of an operation are the integers and strings that its `Hash` visits. This
    /// is true of a queue, a stack or a register, but not of a counter or of a queue with `size`. A
    /// few operations can then prove a violation. If the history contradicts it, the verdict is
    /// unknown.
    fn has_independent_values(&self) -> bool {
        false
    }

    /// Returns the approximate heap memory that `state` owns, for [`Checker::memory_limit`].
    fn heap_bytes(&self, state: &Self::State) -> usize {
        let _ = state;
        0
    }
}

/// An operation of a history.
///
/// One operation precedes another if it ends strictly before the other starts. Consecutive
/// operations of one client in one partition keep their order even if the times are equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation<Op> {
    /// The client or thread that ran it.
    pub client: u64,
    /// Its arguments and result.
    pub op: Op,
    /// The time of its invocation. Timelines show it as nanoseconds.
    pub start: u64,
    /// The time of its response, or `None` if its outcome is unknown.
    pub end: Option<u64>,
}

impl<Op> Operation<Op> {
    /// Creates an operation that took effect between `start` and `end`.
    pub fn completed(client: u64, op: Op, start: u64, end: u64) -> Self {
        Operation { client, op, start, end: Some(end) }
    }

    /// Creates an operation that may take effect at any time from `start` on, or never.
    pub fn unknown(client: u64, op: Op, start: u64) -> Self {
        Operation { client, op, start, end: None }
    }
}

/// Checks `history`, which may be in any order, without hints or limits. The worst case is
/// exponential in the number of concurrent operations. A panic of the model is passed on.
pub fn check<M: Model>(model: &M, history: &[Operation<M::Op>]) -> Verdict {
    Checker::new(model).check(history)
}

/// A check with hints or limits.
///
/// ```
/// # use labrys_linearizability::*;
/// struct Counter;
///
/// impl Model for Counter {
///     type State = u64;
///     /// An amount to add, and the total that was returned.
///     type Op = (u64, Option<u64>);
///     fn init(&self) -> u64 { 0 }
///     fn step(&self, total: &u64, &(amount, result): &Self::Op) -> Option<u64> {
///         result.is_none_or(|result| result == total + amount).then_some(total + amount)
///     }
/// }
///
/// impl Hints for Counter {
///     fn is_read_only(&self, &(amount, _): &Self::Op) -> bool { amount == 0 }
/// }
///
/// let history =
///     [Operation::unknown(0, (5, None), 0), Operation::completed(1, (0, Some(5)), 10, 20)];
/// let checker = Checker::with_hints(&Counter).time_limit(std::time::Duration::from_secs(60));
/// assert_eq!(checker.check(&history).validity(), Validity::Valid);
/// ```
pub struct Checker<'m, M: Model> {
    model: &'m M,
    hints: Option<&'m dyn Hints<State = M::State, Op = M::Op>>,
    time_limit: Option<Duration>,
    memory_limit_bytes: Option<usize>,
    algorithm: Algorithm,
}

impl<'m, M: Model> Checker<'m, M> {
    /// Creates a checker without hints or limits.
    pub fn new(model: &'m M) -> Self {
        let algorithm = Algorithm::General;
        Checker { model, hints: None, time_limit: None, memory_limit_bytes: None, algorithm }
    }

    /// Creates a checker that relies on the model's [`Hints`].
    pub fn with_hints(model: &'m M) -> Self
    where
        M: Hints,
    {
        Checker { hints: Some(model), ..Checker::new(model) }
    }

    /// Sets the time after which the verdict is [`Validity::Unknown`].
    #[must_use]
    pub fn time_limit(self, limit: Duration) -> Self {
        Checker { time_limit: Some(limit), ..self }
    }

    /// Sets the memory limit of the search, in bytes, beyond which the verdict is
    /// [`Validity::Unknown`].
    #[must_use]
    pub fn memory_limit(self, bytes: usize) -> Self {
        Checker { memory_limit_bytes: Some(bytes), ..self }
    }

    /// Chooses the searches, for the benchmark that measures what each is worth.
    #[doc(hidden)]
    #[must_use]
    pub fn algorithm(self, algorithm: Algorithm) -> Self {
        Checker { algorithm, ..self }
    }

    /// Checks `history`, which may be in any order.
    pub fn check(&self, history: &[Operation<M::Op>]) -> Verdict {
        match partition::split(self.model, history) {
            Ok(partitions) => self.within_budget(|budget| {
                self.check_partitions(&partitions, history, &Meter::new(budget))
            }),
            Err(reason) => Verdict::unknown(&reason),
        }
    }

    fn check_partitions(
        &self,
        partitions: &[Partition],
        history: &[Operation<M::Op>],
        meter: &Meter<'_>,
    ) -> Verdict {
        let machine = Typed { checker: self, history };
        let sizes: Vec<usize> =
            partitions.iter().map(|partition| partition.intervals.len()).collect();
        let on_all_threads = |work: &(dyn Fn() + Sync)| {
            let threads = std::thread::available_parallelism().map_or(1, usize::from);
            std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
        };
        let answers = Turns {
            sizes: &sizes,
            is_well_known: false,
            all: false,
            on_all_threads: &on_all_threads,
        }
        .run(
            |position, turn| partitions[position].check(&machine, meter, turn),
            |answer| matches!(answer, Answer::NonLinearizable(_)),
        );
        let mut unknown = None;
        for (position, answer) in answers {
            match answer {
                Answer::Linearizable(_) => {}
                Answer::NonLinearizable(impasse) => {
                    let partition = &partitions[position];
                    return explain::invalid(&machine, partition, impasse, meter);
                }
                Answer::Unknown(reason) => unknown = unknown.or(Some(reason)),
            }
        }
        match unknown {
            Some(reason) => Verdict::unknown(&reason),
            None => Verdict::new(Validity::Valid, "The history is linearizable".to_owned()),
        }
    }

    /// Starts the clock, and calls `check` with the limits.
    fn within_budget<T>(&self, check: impl FnOnce(Budget<'_>) -> T) -> T {
        let started = Instant::now();
        let clock = || started.elapsed();
        let budget = Budget { memory_limit_bytes: self.memory_limit_bytes, ..Budget::unlimited() };
        check(self.time_limit.map_or(budget, |limit| budget.with_time_limit(&clock, limit)))
    }
}

/// Whether a history is linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Validity {
    /// It is linearizable.
    Valid,
    /// A limit was reached, or the history is empty or malformed.
    Unknown,
    /// It is not linearizable.
    Invalid,
}

/// The result of a check. Its `Display` gives the reason and draws the counterexample.
#[derive(Clone)]
#[must_use]
pub struct Verdict {
    validity: Validity,
    text: String,
    counterexample: Vec<usize>,
}

impl Verdict {
    fn new(validity: Validity, text: String) -> Verdict {
        Verdict { validity, text, counterexample: Vec::new() }
    }

    fn unknown(reason: &str) -> Verdict {
        Verdict::new(Validity::Unknown, format!("Unknown: {reason}"))
    }

    /// Returns whether the history is linearizable.
    #[must_use]
    pub fn validity(&self) -> Validity {
        self.validity
    }

    /// Returns the positions in the history of a small set of operations that is not linearizable,
    /// from the initial state or from the one that the text of the verdict gives. If the checker
    /// found no such set, returns only the position of the first operation that cannot be
    /// linearized. Empty unless the verdict is [`Validity::Invalid`].
    #[must_use]
    pub fn counterexample(&self) -> &[usize] {
        &self.counterexample
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl Debug for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}
