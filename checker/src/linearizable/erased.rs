//! Type-erased models, calls and states.
//!
//! The code that splits, searches, explains and minimizes does not depend on a model's types, so it
//! is compiled once, for [`Erased`]. Only the implementations of [`AnyModel`] and [`AnyCalls`] are
//! monomorphized; keep their methods short. Erasure costs one allocation for each new state.

use std::hash::BuildHasher;

use hashbrown::HashTable;
use labrys_history::{Operation, Value};
use labrys_search::budget::{Exhausted, Pace};
pub(crate) use labrys_search::{Call, State};
use labrys_search::{Independence, Influence, Mention};
use rustc_hash::FxBuildHasher;

use super::polynomial::ClassInterval;
use crate::types::access::Access;
use crate::types::anomaly::Anomaly;
use crate::types::class::{Class, ClassCall};
use crate::types::interval::{Interval, interval_of};
use crate::types::model::{Meaning, Model, ModelError};

/// The object-safe methods of [`Model`] that take no call.
pub(crate) trait AnyModel: Send + Sync {
    fn name(&self) -> &str;
    /// Returns the model specialized to this history, if it differs.
    fn prepared(&self, operations: &[Operation]) -> Option<Box<dyn AnyModel + '_>>;
    fn partition(&self, operation: &Operation) -> Option<Value>;
    fn class(&self) -> Option<Class>;
    fn is_finite(&self) -> bool;
    fn is_fragile(&self) -> bool;
    fn independence(&self) -> Independence;
    fn report_false_independence(&self, reason: &str);
    fn init(&self) -> State;
    fn initial_value(&self, key: &Value) -> &Value;
    fn heap_bytes(&self, state: &State) -> usize;
    fn describe(&self, state: &State) -> String;
    /// Returns an empty list of calls.
    fn calls(&self) -> Box<dyn AnyCalls + '_>;
}

impl<M: Model> AnyModel for M {
    fn name(&self) -> &str {
        Model::name(self)
    }

    fn prepared(&self, operations: &[Operation]) -> Option<Box<dyn AnyModel + '_>> {
        Some(Box::new(Model::prepared(self, operations)?))
    }

    fn partition(&self, operation: &Operation) -> Option<Value> {
        Model::partition(self, operation)
    }

    fn class(&self) -> Option<Class> {
        Model::class(self)
    }

    fn is_finite(&self) -> bool {
        Model::is_finite(self)
    }

    fn independence(&self) -> Independence {
        Model::independence(self)
    }

    fn is_fragile(&self) -> bool {
        Model::is_fragile(self)
    }

    fn report_false_independence(&self, reason: &str) {
        Model::report_false_independence(self, reason);
    }

    fn init(&self) -> State {
        State::new(Model::init(self))
    }

    fn initial_value(&self, key: &Value) -> &Value {
        Model::initial_value(self, key)
    }

    fn heap_bytes(&self, state: &State) -> usize {
        // 16 bytes for the reference counts.
        16 + size_of::<M::State>() + Model::heap_bytes(self, state.typed())
    }

    fn describe(&self, state: &State) -> String {
        self.describe_state(state.typed())
    }

    fn calls(&self) -> Box<dyn AnyCalls + '_> {
        Box::new(Typed { model: self, calls: Vec::new() })
    }
}

/// The error is the first illegal call of an order, with the model's reason for refusing it.
pub(crate) type Replayed = Result<(), (u32, String)>;

/// A list of calls to a [`Model`], addressed by position.
pub(crate) trait AnyCalls: Sync {
    /// Appends the call of `operation` and returns its interval, or `None` if the model ignores the
    /// operation.
    fn push(&mut self, operation: &Operation) -> Result<Option<Interval<()>>, ModelError>;
    fn hash_of(&self, call: u32) -> u64;
    fn are_equal(&self, one: u32, other: u32) -> bool;
    fn is_pure(&self, call: u32) -> bool;
    fn role(&self, call: u32) -> Option<ClassCall<'_>>;
    fn accesses(&self, call: u32) -> Vec<Access<'_>>;
    fn step(&self, state: &State, call: u32) -> Option<State>;
    fn speculate(
        &self,
        steps: &mut dyn Iterator<Item = (&State, Call)>,
    ) -> Option<Vec<Option<State>>>;
    fn mentions(&self, call: u32) -> Vec<Mention>;
    fn revealed(&self, state: &State, call: u32) -> Option<State>;
    /// Applies the calls in `order` to the initial state, without relying on hints such as
    /// `is_pure`.
    fn replay(&self, order: &[u32], pace: &mut Pace<'_>) -> Result<Replayed, Exhausted>;
    fn refusal(&self, state: &State, call: u32) -> String;
    fn anomaly(&self, state: &State, call: u32) -> Option<Anomaly>;
    fn is_unreachable(&self, state: &State, call: u32) -> bool;
    fn influence(&self, crashed: u32, later: u32) -> Option<Influence>;
    fn describe(&self, call: u32) -> String;
}

struct Typed<'m, M: Model> {
    model: &'m M,
    calls: Vec<M::Call>,
}

impl<M: Model> Typed<'_, M> {
    fn call(&self, call: u32) -> &M::Call {
        &self.calls[call as usize]
    }
}

impl<M: Model> AnyCalls for Typed<'_, M> {
    fn push(&mut self, operation: &Operation) -> Result<Option<Interval<()>>, ModelError> {
        let Some(interval) = interval_of(self.model, operation)? else { return Ok(None) };
        let without_call = interval.with(());
        self.calls.push(interval.call);
        Ok(Some(without_call))
    }

    fn hash_of(&self, call: u32) -> u64 {
        FxBuildHasher.hash_one(self.call(call))
    }

    fn are_equal(&self, one: u32, other: u32) -> bool {
        self.call(one) == self.call(other)
    }

    fn is_pure(&self, call: u32) -> bool {
        self.model.is_pure(self.call(call))
    }

    fn role(&self, call: u32) -> Option<ClassCall<'_>> {
        self.model.role(self.call(call))
    }

    fn accesses(&self, call: u32) -> Vec<Access<'_>> {
        self.model.accesses(self.call(call))
    }

    fn step(&self, state: &State, call: u32) -> Option<State> {
        let call = self.call(call);
        let next = self.model.step(state.typed(), call)?;
        // A pure call leaves the state unchanged, so share `state`. That saves an allocation, and
        // later comparisons only need to compare pointers.
        Some(if self.model.is_pure(call) { state.clone() } else { State::new(next) })
    }

    fn speculate(
        &self,
        steps: &mut dyn Iterator<Item = (&State, Call)>,
    ) -> Option<Vec<Option<State>>> {
        let mut steps = steps.map(|(state, call)| (state.typed(), self.call(call.0)));
        let answers = self.model.speculate(&mut steps)?;
        Some(answers.into_iter().map(|next| next.map(State::new)).collect())
    }

    fn mentions(&self, call: u32) -> Vec<Mention> {
        self.model.mentions(self.call(call))
    }

    fn revealed(&self, state: &State, call: u32) -> Option<State> {
        self.model.revealed(state.typed(), self.call(call)).map(State::new)
    }

    fn replay(&self, order: &[u32], pace: &mut Pace<'_>) -> Result<Replayed, Exhausted> {
        let mut state = Model::init(self.model);
        for &position in order {
            let call = self.call(position);
            pace.step()?;
            match self.model.step(&state, call) {
                Some(next) => state = next,
                None => return Ok(Err((position, self.model.refusal(&state, call)))),
            }
        }
        Ok(Ok(()))
    }

    fn refusal(&self, state: &State, call: u32) -> String {
        self.model.refusal(state.typed(), self.call(call))
    }

    fn anomaly(&self, state: &State, call: u32) -> Option<Anomaly> {
        self.model.anomaly(state.typed(), self.call(call))
    }

    fn is_unreachable(&self, state: &State, call: u32) -> bool {
        self.model.is_unreachable(state.typed(), self.call(call))
    }

    fn influence(&self, crashed: u32, later: u32) -> Option<Influence> {
        self.model.influence(self.call(crashed), self.call(later))
    }

    fn describe(&self, call: u32) -> String {
        self.model.describe_call(self.call(call))
    }
}

/// The operations of a partition: intervals and calls in parallel lists.
pub(crate) struct Operations<'m> {
    pub model: &'m dyn AnyModel,
    pub intervals: Vec<Interval<()>>,
    pub calls: Box<dyn AnyCalls + 'm>,
}

impl<'m> Operations<'m> {
    pub fn on(model: &'m dyn AnyModel) -> Operations<'m> {
        Operations { model, intervals: Vec::new(), calls: model.calls() }
    }

    pub fn of<M: Model>(
        model: &'m M,
        intervals: impl IntoIterator<Item = Interval<M::Call>>,
    ) -> Operations<'m> {
        let mut without_calls = Vec::new();
        let mut calls = Vec::new();
        for interval in intervals {
            without_calls.push(interval.with(()));
            calls.push(interval.call);
        }
        Operations { model, intervals: without_calls, calls: Box::new(Typed { model, calls }) }
    }

    /// Appends an operation and returns its interval, or `None` if the model ignores it.
    pub fn push(&mut self, operation: &Operation) -> Result<Option<&Interval<()>>, ModelError> {
        let Some(interval) = self.calls.push(operation)? else { return Ok(None) };
        self.intervals.push(interval);
        Ok(self.intervals.last())
    }

    pub fn extend(&mut self, operations: &[Operation]) -> Result<(), ModelError> {
        operations.iter().try_for_each(|operation| self.push(operation).map(|_| ()))
    }

    /// Returns the IDs of the operations at `positions`.
    pub fn names(&self, positions: &[u32]) -> Vec<u64> {
        positions.iter().map(|&position| self.intervals[position as usize].operation).collect()
    }

    /// Returns the operations with their roles, as input for the polynomial algorithms.
    pub fn by_role(&self) -> Vec<ClassInterval<'_>> {
        let by_role = (0..).zip(&self.intervals);
        by_role.map(|(position, interval)| interval.with(self.calls.role(position))).collect()
    }

    /// Returns the model and the intervals as input for the searches, with equal calls interned.
    /// O(n).
    pub fn erased(&self) -> (Erased<'_>, Vec<Interval<Call>>) {
        let mut interned: HashTable<(u64, u32)> = HashTable::new();
        let intervals = (0..).zip(&self.intervals).map(|(position, interval)| {
            let hash = self.calls.hash_of(position);
            let is_equal = |&(other, first): &(u64, u32)| {
                other == hash && self.calls.are_equal(first, position)
            };
            let first = interned.find(hash, is_equal).map(|&(_, first)| first);
            if first.is_none() {
                interned.insert_unique(hash, (hash, position), |&(hash, _)| hash);
            }
            interval.with(Call(first.unwrap_or(position)))
        });
        (Erased { model: self.model, calls: &*self.calls }, intervals.collect())
    }
}

/// A type-erased model over interned calls.
#[derive(Clone, Copy)]
pub(crate) struct Erased<'m> {
    model: &'m dyn AnyModel,
    pub(super) calls: &'m dyn AnyCalls,
}

impl Model for Erased<'_> {
    type State = State;
    type Call = Call;

    fn name(&self) -> &str {
        self.model.name()
    }

    fn init(&self) -> State {
        self.model.init()
    }

    /// Never called: the operations were interpreted before the model was erased.
    fn meaning(&self, _: &Operation) -> Result<Meaning<Call>, ModelError> {
        Ok(Meaning::Nothing)
    }

    fn step(&self, state: &State, call: &Call) -> Option<State> {
        self.calls.step(state, call.0)
    }

    fn speculate(
        &self,
        steps: &mut dyn Iterator<Item = (&State, &Call)>,
    ) -> Option<Vec<Option<State>>> {
        self.calls.speculate(&mut steps.map(|(state, &call)| (state, call)))
    }

    fn is_fragile(&self) -> bool {
        self.model.is_fragile()
    }

    fn mentions(&self, call: &Call) -> Vec<Mention> {
        self.calls.mentions(call.0)
    }

    fn independence(&self) -> Independence {
        self.model.independence()
    }

    fn refusal(&self, state: &State, call: &Call) -> String {
        self.calls.refusal(state, call.0)
    }

    fn anomaly(&self, state: &State, call: &Call) -> Option<Anomaly> {
        self.calls.anomaly(state, call.0)
    }

    fn is_unreachable(&self, state: &State, call: &Call) -> bool {
        self.calls.is_unreachable(state, call.0)
    }

    fn influence(&self, crashed: &Call, later: &Call) -> Option<Influence> {
        self.calls.influence(crashed.0, later.0)
    }

    fn is_pure(&self, call: &Call) -> bool {
        self.calls.is_pure(call.0)
    }

    fn is_finite(&self) -> bool {
        self.model.is_finite()
    }

    fn class(&self) -> Option<Class> {
        self.model.class()
    }

    fn role<'c>(&'c self, call: &'c Call) -> Option<ClassCall<'c>> {
        self.calls.role(call.0)
    }

    fn heap_bytes(&self, state: &State) -> usize {
        self.model.heap_bytes(state)
    }

    fn accesses<'c>(&'c self, call: &'c Call) -> Vec<Access<'c>> {
        self.calls.accesses(call.0)
    }

    fn initial_value(&self, key: &Value) -> &Value {
        self.model.initial_value(key)
    }

    fn describe_call(&self, call: &Call) -> String {
        self.calls.describe(call.0)
    }

    fn describe_state(&self, state: &State) -> String {
        self.model.describe(state)
    }
}
