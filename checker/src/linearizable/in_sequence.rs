//! Keeps a client's operations in program order when their timestamps tie.
//!
//! Timestamps tie only with [`labrys_history::OrderBy::Time`]. [`labrys_search::order`] explains
//! when [`InSequence`] is needed.
//!
//! Ties between different keys are not considered: each key is checked separately.

use labrys_history::{Operation, Value};
pub(super) use labrys_search::order::{Link, Touching, is_kept, linked};

use super::erased::{Erased, State};
use crate::types::access::Access;
use crate::types::model::{Meaning, Mention, Model, ModelError};

/// A model that also enforces program order.
pub(super) struct InSequence<'m>(pub Erased<'m>);

impl Model for InSequence<'_> {
    /// The inner state, and the calls that have taken effect while their successors have not.
    type State = (State, Vec<u32>);
    type Call = Link;

    fn name(&self) -> &str {
        self.0.name()
    }

    fn init(&self) -> Self::State {
        (self.0.init(), Vec::new())
    }

    /// Never called: the operations were already interpreted by the inner model.
    fn meaning(&self, _: &Operation) -> Result<Meaning<Link>, ModelError> {
        Ok(Meaning::Nothing)
    }

    fn step(&self, (state, done): &Self::State, link: &Link) -> Option<Self::State> {
        let done = link.step(done)?;
        Some((self.0.step(state, &link.call)?, done))
    }

    fn speculate(
        &self,
        steps: &mut dyn Iterator<Item = (&Self::State, &Link)>,
    ) -> Option<Vec<Option<Self::State>>> {
        let mut lists = Vec::new();
        let answers = self.0.speculate(&mut steps.map(|((state, done), link)| {
            lists.push(link.step(done));
            (state, &link.call)
        }))?;
        Some(answers.into_iter().zip(lists).map(|(next, done)| next.zip(done)).collect())
    }

    fn is_fragile(&self) -> bool {
        self.0.is_fragile()
    }

    fn mentions(&self, link: &Link) -> Vec<Mention> {
        self.0.mentions(&link.call)
    }

    fn refusal(&self, (state, done): &Self::State, link: &Link) -> String {
        if link.step(done).is_none() {
            return "its client's previous operation has not taken effect".to_owned();
        }
        self.0.refusal(state, &link.call)
    }

    fn accesses<'c>(&'c self, link: &'c Link) -> Vec<Access<'c>> {
        self.0.accesses(&link.call)
    }

    fn initial_value(&self, key: &Value) -> &Value {
        self.0.initial_value(key)
    }

    fn describe_call(&self, link: &Link) -> String {
        self.0.describe_call(&link.call)
    }

    fn describe_state(&self, (state, _): &Self::State) -> String {
        self.0.describe_state(state)
    }
}
