//! One register per key.
//!
//! # The violation
//!
//! A read on key 0 returns an overwritten value w. These steps ensure that no linearization explains it:
//!
//! 1. From some point on, no operation that writes w is invoked. Crashed operations never write w. (With
//!    unique values, w is the last completed write; otherwise it is 0.)
//! 2. All operations that write w complete.
//! 3. A write of another value is then invoked and completes.
//! 4. A read is then invoked and returns w. Step 1 holds until it completes.
//!
//! Proof: in any linearization, each write of w precedes the write of step 3 or follows the read, and the
//! write of step 3 precedes the read. So the last update before the read does not write w. This holds
//! regardless of the other operations, crashed or not, and of the initial value, which the first write
//! replaces.

use labrys_seed::Rng;
use rand::Rng as _;

use crate::call::{Call, Fate, Function, Response, SimulatedObject};
use crate::recipe::{Recipe, Values};

/// w, if values repeat.
const WITHHELD: i64 = 0;
/// The key of the violation.
const KEY: usize = 0;

/// The progress of the violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ViolationStage {
    /// No violation was requested.
    Never,
    /// It starts after this many invocations.
    From(usize),
    /// Step 2: writes of w are still pending.
    Clearing { value: i64 },
    /// Step 3: waiting for a write numbered above `after` to complete.
    Overwriting { value: i64, after: usize },
    /// Step 4: waiting for the next read.
    Overwritten { value: i64 },
    /// Step 4: read number `reader` is pending.
    Reading { value: i64, reader: usize },
    /// The read has completed.
    Done,
}

pub(crate) struct Register {
    values: Values,
    has_cas: bool,
    crashed_per_mille: u32,
    /// The value of each key.
    holds: Vec<i64>,
    /// The last unique value.
    fresh: i64,
    /// The value of the last completed write on [`KEY`].
    written: i64,
    invoked: usize,
    /// The number of pending operations that write [`WITHHELD`] to [`KEY`].
    open_writers: usize,
    stage: ViolationStage,
}

impl Register {
    pub fn new(recipe: &Recipe, values: Values, has_cas: bool) -> Register {
        Register {
            values,
            has_cas,
            crashed_per_mille: recipe.crashed_per_mille,
            holds: vec![0; recipe.keys],
            fresh: recipe.keys as i64,
            written: 0,
            invoked: 0,
            open_writers: 0,
            stage: recipe.prepared_from().map_or(ViolationStage::Never, ViolationStage::From),
        }
    }

    /// Returns a value to write. With `must_differ`, it is not [`WITHHELD`].
    fn value(&mut self, must_differ: bool, rng: &mut Rng) -> i64 {
        match self.values {
            Values::Unique => {
                self.fresh += 1;
                self.fresh
            }
            Values::Below(number) => rng.random_range(WITHHELD + i64::from(must_differ)..i64::from(number)),
        }
    }

    fn writes_withheld(&self, call: &Call) -> bool {
        let writes = |value| matches!(self.values, Values::Below(_)) && value == WITHHELD && call.key == KEY;
        matches!(call.function, Function::Write(value) | Function::Cas(_, value) if writes(value))
    }

    fn is_withheld(&self) -> bool {
        !matches!(self.stage, ViolationStage::Never | ViolationStage::From(_) | ViolationStage::Done)
    }

    fn advance(&mut self) {
        match self.stage {
            ViolationStage::From(from) if self.invoked >= from => {
                let value = if self.values == Values::Unique { self.written } else { WITHHELD };
                self.stage = ViolationStage::Clearing { value };
                self.advance();
            }
            ViolationStage::Clearing { value } if self.open_writers == 0 => {
                self.stage = ViolationStage::Overwriting { value, after: self.invoked };
            }
            _ => {}
        }
    }

    fn function(&mut self, key: usize, crashes: bool, rng: &mut Rng) -> Function {
        let must_differ = crashes || key == KEY && self.is_withheld();
        if !self.has_cas || rng.random_bool(0.5) {
            return Function::Write(self.value(must_differ, rng));
        }
        let holds = self.holds[key];
        let expected = match self.values {
            _ if rng.random_bool(0.5) => holds,
            Values::Unique => holds - rng.random_range(0..10),
            Values::Below(number) => rng.random_range(0..i64::from(number)),
        };
        Function::Cas(expected, self.value(must_differ, rng))
    }
}

impl SimulatedObject for Register {
    fn setup_calls(&self) -> Vec<(Function, usize)> {
        let value = |key: usize| if self.values == Values::Unique { key as i64 + 1 } else { 1 };
        (0..self.holds.len()).map(|key| (Function::Write(value(key)), key)).collect()
    }

    fn invoke(&mut self, number: usize, rng: &mut Rng) -> Call {
        self.invoked = number - 1;
        self.advance();
        self.invoked = number;
        let key = rng.random_range(0..self.holds.len());
        let is_read = rng.random_range(0..if self.has_cas { 3 } else { 2 }) == 0;
        let fate = if is_read { Fate::Completes } else { Fate::random(self.crashed_per_mille, rng) };
        let function =
            if is_read { Function::Read } else { self.function(key, fate != Fate::Completes, rng) };
        let call = Call { function, key, fate, number };
        self.open_writers += usize::from(self.writes_withheld(&call));
        if let (ViolationStage::Overwritten { value }, true) = (self.stage, is_read && key == KEY) {
            self.stage = ViolationStage::Reading { value, reader: number };
        }
        call
    }

    fn take_effect(&mut self, call: &Call) -> Response {
        let holds = &mut self.holds[call.key];
        match (call.function, self.stage) {
            (_, ViolationStage::Reading { value, reader }) if reader == call.number => Response::Value(value),
            (Function::Write(value), _) => {
                *holds = value;
                Response::Done
            }
            (Function::Cas(expected, new), _) if expected == *holds => {
                *holds = new;
                Response::Done
            }
            (Function::Cas(..), _) => Response::PreconditionFailed,
            _ => Response::Value(*holds),
        }
    }

    fn complete(&mut self, call: &Call) {
        self.open_writers -= usize::from(self.writes_withheld(call));
        if let (Function::Write(value), Fate::Completes, KEY) = (call.function, call.fate, call.key) {
            self.written = value;
            if let ViolationStage::Overwriting { value, after } = self.stage
                && call.number > after
            {
                self.stage = ViolationStage::Overwritten { value };
            }
        }
        if matches!(self.stage, ViolationStage::Reading { reader, .. } if reader == call.number) {
            self.stage = ViolationStage::Done;
        }
    }

    fn has_violation(&self) -> bool {
        self.stage == ViolationStage::Done
    }
}
