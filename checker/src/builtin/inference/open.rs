//! Turns a model into one that starts in any state.
//!
//! The state of the open model is a list of [`Belief`]s, one of which is true. A call is legal if
//! it is legal under some belief, and keeps only those. So an order is legal in the open model if
//! and only if it is legal in the original one from some initial state.

use std::convert::Infallible;
use std::fmt::Debug;
use std::hash::Hash;

use labrys_history::{Operation, Value};
use rustc_hash::FxHashSet;

use crate::linearizable::Linearizable;
use crate::types::model::{Meaning, Model, ModelError};

/// The maximum number of beliefs that a description shows.
const SHOWN: usize = 3;

/// One possibility for the state of a model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Belief<S, P> {
    Exact(S),
    /// A set of states that is too large to list: what the calls so far have done to an unknown
    /// state, and revealed about it.
    Partial(P),
}

type Beliefs<M, P> = Vec<Belief<<M as Model>::State, P>>;

/// Returns the beliefs that together cover exactly the states that a call leads to from those in a
/// partial state. They may leave out a state if they cover another one in which at least the same
/// sequences of calls are legal.
type Learn<M, P> = fn(&P, &<M as Model>::Call) -> Beliefs<M, P>;

/// Returns the checker for a `model` that starts in any of the states that `unknown` stands for.
/// The model must already be [prepared](Model::prepared).
pub(crate) fn open<M, P>(model: M, unknown: P, learn: Learn<M, P>) -> Linearizable
where
    M: Model + 'static,
    P: Clone + Eq + Hash + Debug + Send + Sync + 'static,
{
    Linearizable::new(OpenModel { model, starts: vec![Belief::Partial(unknown)], learn })
}

/// Like [`open`], if the possible initial states can all be listed.
pub(crate) fn one_of<M: Model + 'static>(
    model: M,
    starts: impl Iterator<Item = M::State>,
) -> Linearizable {
    let starts = starts.map(Belief::Exact).collect();
    Linearizable::new(OpenModel::<M, Infallible> {
        model,
        starts,
        learn: |never, _| match *never {},
    })
}

struct OpenModel<M: Model, P> {
    model: M,
    starts: Beliefs<M, P>,
    learn: Learn<M, P>,
}

impl<M: Model, P: Clone + Eq + Hash + Debug + Send + Sync + 'static> Model for OpenModel<M, P> {
    type State = Beliefs<M, P>;
    type Call = M::Call;

    fn name(&self) -> &str {
        self.model.name()
    }

    fn init(&self) -> Self::State {
        self.starts.clone()
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<M::Call>, ModelError> {
        self.model.meaning(operation)
    }

    fn step(&self, beliefs: &Self::State, call: &M::Call) -> Option<Self::State> {
        let mut after = Vec::new();
        for belief in beliefs {
            match belief {
                Belief::Exact(state) => {
                    after.extend(self.model.step(state, call).map(Belief::Exact))
                }
                Belief::Partial(partial) => after.extend((self.learn)(partial, call)),
            }
        }
        if after.len() > 1 {
            let mut seen = FxHashSet::default();
            after.retain(|belief| seen.insert(belief.clone()));
        }
        (!after.is_empty()).then_some(after)
    }

    fn refusal(&self, beliefs: &Self::State, call: &M::Call) -> String {
        match beliefs.as_slice() {
            [Belief::Exact(state)] => self.model.refusal(state, call),
            _ => format!(
                "{} is impossible here, whatever the initial state was",
                self.describe_call(call)
            ),
        }
    }

    fn heap_bytes(&self, beliefs: &Self::State) -> usize {
        // A partial state is a persistent structure, of which a call copies about this much.
        const PARTIAL_BYTES: usize = 512;
        let own = |belief: &Belief<M::State, P>| match belief {
            Belief::Exact(state) => self.model.heap_bytes(state),
            Belief::Partial(_) => PARTIAL_BYTES,
        };
        size_of_val(beliefs.as_slice()) + beliefs.iter().map(own).sum::<usize>()
    }

    fn partition(&self, operation: &Operation) -> Option<Value> {
        self.model.partition(operation)
    }

    fn describe_call(&self, call: &M::Call) -> String {
        self.model.describe_call(call)
    }

    fn describe_state(&self, beliefs: &Self::State) -> String {
        let describe = |belief: &Belief<M::State, P>| match belief {
            Belief::Exact(state) => self.model.describe_state(state),
            Belief::Partial(_) => "a state that is partly unknown".to_owned(),
        };
        let more = (beliefs.len() > SHOWN).then(|| format!("{} others", beliefs.len() - SHOWN));
        beliefs.iter().take(SHOWN).map(describe).chain(more).collect::<Vec<_>>().join(", or ")
    }
}
