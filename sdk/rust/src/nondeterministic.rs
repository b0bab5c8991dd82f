//! Models in which an operation can lead to several states.

use std::fmt::Debug;
use std::hash::{BuildHasher, Hash, Hasher};

use rustc_hash::FxBuildHasher;

use crate::Model;

/// Maximum number of possible states in a description.
const STATES_DESCRIBED: usize = 5;

/// A sequential specification that leaves choices to the object, e.g. a cache that may evict an
/// entry at any time. Wrap it in [`Nondeterministic`] to check a history.
///
/// ```
/// # use labrys_linearizability::*;
/// #[derive(Debug, PartialEq, Eq, Hash)]
/// enum Op { Put(u32), Get(Option<u32>) }
/// struct Cache;
///
/// impl NondeterministicModel for Cache {
///     type State = Option<u32>;
///     type Op = Op;
///     fn init(&self) -> Vec<Option<u32>> { vec![None] }
///     fn step(&self, &state: &Option<u32>, op: &Op) -> Vec<Option<u32>> {
///         match *op {
///             Op::Put(value) => vec![Some(value), None],
///             Op::Get(value) if value == state => vec![state, None],
///             Op::Get(_) => vec![],
///         }
///     }
/// }
///
/// let validity = |ops: [Op; 3]| {
///     let history: Vec<_> = (0..)
///         .zip(ops)
///         .map(|(n, op)| Operation::completed(0, op, 2 * n, 2 * n + 1))
///         .collect();
///     check(&Nondeterministic(Cache), &history).validity()
/// };
/// assert_eq!(validity([Op::Put(1), Op::Get(Some(1)), Op::Get(None)]), Validity::Valid);
/// assert_eq!(validity([Op::Put(1), Op::Get(None), Op::Get(Some(1))]), Validity::Invalid);
/// ```
pub trait NondeterministicModel: Sync {
    /// See [`Model::State`].
    type State: Clone + Eq + Hash + Debug + Send + Sync + 'static;
    /// See [`Model::Op`].
    type Op: Eq + Hash + Debug + Sync;

    /// Returns the possible initial states.
    fn init(&self) -> Vec<Self::State>;

    /// Returns the states that `op` can lead to, in any order. There are none if `op` cannot have
    /// its result in `state`.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Vec<Self::State>;

    /// See [`Model::partition`].
    fn partition(&self, op: &Self::Op) -> Option<String> {
        let _ = op;
        None
    }

    /// See [`Model::describe_op`].
    fn describe_op(&self, op: &Self::Op) -> String {
        format!("{op:?}")
    }

    /// See [`Model::describe_state`].
    fn describe_state(&self, state: &Self::State) -> String {
        format!("state = {state:?}")
    }
}

/// The [`Model`] whose state is the set of states that a [`NondeterministicModel`] may be in (the
/// subset construction).
#[derive(Clone, Copy, Debug)]
pub struct Nondeterministic<M>(pub M);

/// A set of possible states.
#[derive(Clone, Debug, Eq)]
pub struct States<S: Eq>(
    /// The distinct states with their hashes, sorted by hash.
    Vec<(u64, S)>,
);

impl<S: Eq> States<S> {
    fn contains(&self, hash: u64, state: &S) -> bool {
        let from = self.0.partition_point(|&(other, _)| other < hash);
        self.0[from..]
            .iter()
            .take_while(|&&(other, _)| other == hash)
            .any(|(_, other)| other == state)
    }
}

impl<S: Eq + Hash> FromIterator<S> for States<S> {
    fn from_iter<I: IntoIterator<Item = S>>(states: I) -> Self {
        let mut all: Vec<(u64, S)> =
            states.into_iter().map(|state| (FxBuildHasher.hash_one(&state), state)).collect();
        all.sort_by_key(|&(hash, _)| hash);
        let mut distinct = States(Vec::with_capacity(all.len()));
        for (hash, state) in all {
            if !distinct.contains(hash, &state) {
                distinct.0.push((hash, state));
            }
        }
        distinct
    }
}

impl<S: Eq> PartialEq for States<S> {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
            && self.0.iter().all(|(hash, state)| other.contains(*hash, state))
    }
}

impl<S: Eq> Hash for States<S> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.iter().for_each(|&(hash, _)| hasher.write_u64(hash));
    }
}

impl<M: NondeterministicModel> Model for Nondeterministic<M> {
    type State = States<M::State>;
    type Op = M::Op;

    fn init(&self) -> Self::State {
        self.0.init().into_iter().collect()
    }

    fn step(&self, states: &Self::State, op: &M::Op) -> Option<Self::State> {
        let next: Self::State =
            states.0.iter().flat_map(|(_, state)| self.0.step(state, op)).collect();
        (!next.0.is_empty()).then_some(next)
    }

    fn partition(&self, op: &M::Op) -> Option<String> {
        self.0.partition(op)
    }

    fn describe_op(&self, op: &M::Op) -> String {
        self.0.describe_op(op)
    }

    fn describe_state(&self, states: &Self::State) -> String {
        let mut texts: Vec<String> =
            states.0.iter().map(|(_, state)| self.0.describe_state(state)).collect();
        texts.sort_unstable();
        if texts.len() > STATES_DESCRIBED {
            let more = texts.split_off(STATES_DESCRIBED).len();
            texts.push(format!("{more} more"));
        }
        texts.join(" or ")
    }
}
