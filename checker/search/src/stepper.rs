//! The steps of a model, for searches that are scheduled by the number of steps that they try.

use crate::budget::{Exhausted, Meter, Pace};
use crate::compiled::{CallId, Compiled, REFUSED, StateId};
use crate::machine::Machine;
use crate::problem::Problem;

/// The least and the greatest number of cached transitions. A larger cache would miss the CPU's,
/// and be no faster than the model.
const CACHED: (usize, usize) = (1 << 8, 1 << 15);
const EMPTY: ((StateId, CallId), StateId) = ((REFUSED, 0), REFUSED);

/// A model with interned states, a cache of recent transitions, and a time limit.
pub(crate) struct Stepper<'p> {
    compiled: Compiled<'p>,
    /// Direct-mapped; its length is a power of two.
    recent: Vec<((StateId, CallId), StateId)>,
    pace: Pace<'p>,
    /// The steps tried so far, cached or not.
    pub tried: u64,
}

impl<'p> Stepper<'p> {
    /// The initial state.
    pub const INITIAL: StateId = 0;

    pub fn new(model: &'p dyn Machine, problem: &'p Problem, meter: &'p Meter<'p>) -> Self {
        let compiled = Compiled::with_table_limit(model, &problem.calls, 0);
        Stepper { compiled, recent: vec![EMPTY; CACHED.0], pace: Pace::new(meter), tried: 0 }
    }

    /// Returns the state after `call`, or [`REFUSED`].
    ///
    /// # Errors
    /// Fails if the time is up.
    pub fn step(&mut self, state: StateId, call: CallId) -> Result<StateId, Exhausted> {
        self.tried += 1;
        let hash = (u64::from(state) << 32 | u64::from(call)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let position = (hash >> (64 - self.recent.len().ilog2())) as usize;
        if self.recent[position].0 == (state, call) {
            return Ok(self.recent[position].1);
        }
        self.pace.step()?;
        let next = self.compiled.step(state, call);
        self.recent[position] = ((state, call), next);
        if self.compiled.steps > self.recent.len() as u64 && self.recent.len() < CACHED.1 {
            self.recent = vec![EMPTY; 2 * self.recent.len()];
        }
        Ok(next)
    }

    pub fn bytes(&self) -> usize {
        self.compiled.bytes() + size_of_val(&*self.recent)
    }
}
