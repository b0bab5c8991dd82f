//! [`Machine`]: what the searches know of a model.
//!
//! Calls and states have no types here, so the searches are compiled once. That costs one
//! allocation for each new state.

use std::any::Any;
use std::fmt::Debug;
use std::hash::{BuildHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use rustc_hash::FxBuildHasher;

use crate::budget::{Exhausted, Meter};
use crate::independence::Independence;
use crate::mention::Mention;
use crate::problem::Problem;

/// A sequential specification, together with the calls of one history.
///
/// Only [`Machine::init`] and [`Machine::step`] are required. The other methods declare facts that
/// the searches rely on, so a wrong declaration can make them miss a linearization.
pub trait Machine {
    /// Returns the initial state.
    fn init(&self) -> State;

    /// Returns the state after `call`, or `None` if the call is illegal in `state`.
    fn step(&self, state: &State, call: &Call) -> Option<State>;

    /// Estimates the bytes that `state` occupies, excluding those shared with other states.
    fn heap_bytes(&self, state: &State) -> usize;

    /// Answers the first of `steps` as [`Machine::step`] does, and as many more as is efficient.
    /// No real order may reach their states, so the model may fail: then this returns `None`.
    fn speculate(
        &self,
        steps: &mut dyn Iterator<Item = (&State, Call)>,
    ) -> Option<Vec<Option<State>>> {
        let (state, call) = steps.next()?;
        catch_unwind(AssertUnwindSafe(|| vec![self.step(state, &call)])).ok()
    }

    /// Returns whether a failure in [`Machine::speculate`] would put an end to the model. No search
    /// then speculates.
    fn is_fragile(&self) -> bool {
        false
    }

    /// Returns the parts of the arguments and the result of `call`. They only guide the search,
    /// unless the values are declared independent.
    fn mentions(&self, _call: &Call) -> Vec<Mention> {
        Vec::new()
    }

    /// Returns whether a legal sequence stays legal without all calls that mention some values.
    fn independence(&self) -> Independence {
        Independence::Inapplicable
    }

    /// Returns whether `call` changes no state in which it is legal.
    fn is_pure(&self, _call: &Call) -> bool {
        false
    }

    /// Returns whether `call`, which is illegal in `state`, is also illegal in every state that can
    /// be reached from it.
    fn is_unreachable(&self, _state: &State, _call: &Call) -> bool {
        false
    }

    /// Returns whether repeating a finite set of calls reaches only finitely many states.
    fn is_finite(&self) -> bool {
        false
    }

    /// Returns whether the model is one of the data types for which the depth-first and the
    /// just-in-time search are tuned. That only changes how the searches share the work.
    fn is_well_known(&self) -> bool {
        false
    }

    /// Returns whether `call` is legal in every state and always leads to the same state, or `None`
    /// if that is not known.
    fn is_blind_write(&self, _call: &Call) -> Option<bool> {
        None
    }

    /// Returns what the `crashed` call can mean to a `later` one, or `None` if that is not known.
    fn influence(&self, _crashed: &Call, _later: &Call) -> Option<Influence> {
        None
    }

    /// Returns what `call` does to a quantity in the state that starts at 0 and never decreases, if
    /// the model has one.
    fn growth(&self, _call: &Call) -> Option<Growth> {
        None
    }

    /// Returns a level that no order of `problem` gets past, if the model can tell one without a
    /// search.
    ///
    /// # Errors
    /// Fails if the budget runs out.
    fn furthest_level(
        &self,
        _problem: &Problem,
        _meter: &Meter<'_>,
    ) -> Result<Option<u32>, Exhausted> {
        Ok(None)
    }
}

/// What a call with an unknown outcome can mean to a later call. A greater value promises less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Influence {
    /// Like [`Influence::Order`]; and wherever the later call is legal directly after the earlier
    /// one, it leads to the same state if the earlier call is left out, or else if the two are
    /// swapped. Examples are a write and a call on another key, or two writes of one key.
    Nothing,
    /// The later call never observes the earlier one: a legal sequence stays legal without a call
    /// that none of the following calls observes.
    Order,
    /// The later call may observe the earlier one, like a read of the value that was written.
    Observed,
}

/// What a call does to a quantity that never decreases, such as the total of a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Growth {
    /// It adds this much in every state. Not negative.
    pub adds: i128,
    /// It is legal only if the quantity has this value before it.
    pub finds: Option<i128>,
}

/// A call with its arguments and its result. The [`Machine`] gives the number its meaning; equal
/// calls should have the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Call(pub u32);

/// The object-safe view of a model's state.
trait AnyState: Any + Debug + Send + Sync {
    fn equals(&self, other: &dyn AnyState) -> bool;
    fn fx_hash(&self) -> u64;
}

impl<S: Any + Debug + Eq + Hash + Send + Sync> AnyState for S {
    fn equals(&self, other: &dyn AnyState) -> bool {
        let other: &dyn Any = other;
        other.downcast_ref() == Some(self)
    }

    fn fx_hash(&self) -> u64 {
        FxBuildHasher.hash_one(self)
    }
}

/// A state of any type. Cloning it copies a pointer.
#[derive(Clone, Debug)]
pub struct State(Arc<dyn AnyState>);

impl State {
    /// Erases the type of `state`.
    pub fn new(state: impl Any + Debug + Eq + Hash + Send + Sync) -> State {
        State(Arc::new(state))
    }

    /// Returns the state that was passed to [`State::new`].
    ///
    /// # Panics
    /// Panics if it has another type.
    pub fn typed<S: Any>(&self) -> &S {
        let state: &dyn Any = &*self.0;
        state.downcast_ref().expect("a state comes from its own model")
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || (*self.0).equals(&*other.0)
    }
}

impl Eq for State {}

impl Hash for State {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64((*self.0).fx_hash());
    }
}
