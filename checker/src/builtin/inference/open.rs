//! Turns a model into one that starts in any state.
//!
//! The state of the open model is a list of [`Belief`]s, one of which is true. A call is legal if
//! it is legal under some belief, and keeps only those. So an order is legal in the open model if
//! and only if it is legal in the original one from some initial state.

use std::fmt::Debug;
use std::hash::Hash;

use labrys_history::{Operation, Value};
use rustc_hash::FxHashSet;

use crate::linearizable::Linearizable;
use crate::types::model::{Meaning, Model, ModelError};

/// The maximum number of beliefs that a description shows.
const SHOWN: usize = 3;

/// A model that can work out its state from results.
pub(crate) trait Open: Model {
    /// A set of states that is too large to list: what the calls so far have done to an unknown
    /// state, and revealed about it.
    type Partial: Clone + Eq + Hash + Debug + Send + Sync + 'static;

    /// Returns the beliefs that together cover exactly the states that `call` leads to from those
    /// in `partial`. They may leave out a state if they cover another one in which at least the
    /// same sequences of calls are legal.
    fn learn(
        &self,
        partial: &Self::Partial,
        call: &Self::Call,
    ) -> Vec<Belief<Self::State, Self::Partial>>;
}

/// One possibility for the state of a model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Belief<S, P> {
    Exact(S),
    Partial(P),
}

type Beliefs<M> = Vec<Belief<<M as Model>::State, <M as Open>::Partial>>;

/// Returns the checker for `model` when one of `starts` is true initially. The model must already
/// be [prepared](Model::prepared).
pub(crate) fn open<M: Open + 'static>(model: M, starts: Beliefs<M>) -> Linearizable {
    Linearizable::new(OpenModel { model, starts })
}

struct OpenModel<M: Open> {
    model: M,
    starts: Beliefs<M>,
}

impl<M: Open> Model for OpenModel<M> {
    type State = Beliefs<M>;
    type Call = M::Call;

    fn name(&self) -> &str {
        self.model.name()
    }

    fn init(&self) -> Beliefs<M> {
        self.starts.clone()
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<M::Call>, ModelError> {
        self.model.meaning(operation)
    }

    fn step(&self, beliefs: &Beliefs<M>, call: &M::Call) -> Option<Beliefs<M>> {
        let mut after = Vec::new();
        for belief in beliefs {
            match belief {
                Belief::Exact(state) => {
                    after.extend(self.model.step(state, call).map(Belief::Exact))
                }
                Belief::Partial(partial) => after.extend(self.model.learn(partial, call)),
            }
        }
        if after.len() > 1 {
            let mut seen = FxHashSet::default();
            after.retain(|belief| seen.insert(belief.clone()));
        }
        (!after.is_empty()).then_some(after)
    }

    fn refusal(&self, beliefs: &Beliefs<M>, call: &M::Call) -> String {
        match beliefs.as_slice() {
            [Belief::Exact(state)] => self.model.refusal(state, call),
            _ => format!(
                "{} is impossible here, whatever the initial state was",
                self.describe_call(call)
            ),
        }
    }

    fn heap_bytes(&self, beliefs: &Beliefs<M>) -> usize {
        // A partial state is a persistent structure, of which a call copies about this much.
        const PARTIAL_BYTES: usize = 512;
        let own = |belief: &Belief<M::State, M::Partial>| match belief {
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

    fn describe_state(&self, beliefs: &Beliefs<M>) -> String {
        let describe = |belief: &Belief<M::State, M::Partial>| match belief {
            Belief::Exact(state) => self.model.describe_state(state),
            Belief::Partial(_) => "a state that is partly unknown".to_owned(),
        };
        let more = (beliefs.len() > SHOWN).then(|| format!("{} others", beliefs.len() - SHOWN));
        beliefs.iter().take(SHOWN).map(describe).chain(more).collect::<Vec<_>>().join(", or ")
    }
}
