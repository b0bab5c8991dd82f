//! Interns the values of a register history, and checks that writes are unique.

use labrys_history::Value;

use super::register::{Call, INITIAL};
use crate::support::numbering::Numbering;
use crate::types::class::ClassCall;

pub(super) struct Values<'v> {
    numbers: Numbering<'v>,
    /// Indexed by value ID.
    facts: Vec<Facts>,
}

#[derive(Clone, Copy, Default)]
struct Facts {
    is_written: bool,
    is_written_again: bool,
    is_observed: bool,
}

impl<'v> Values<'v> {
    /// Interns the initial value as [`INITIAL`].
    pub fn new(initial: &'v Value, operations: usize) -> Values<'v> {
        let facts = vec![Facts { is_written: true, ..Facts::default() }];
        let mut numbers = Numbering::for_operations(operations);
        assert_eq!(numbers.number(initial), INITIAL);
        Values { numbers, facts }
    }

    fn number(&mut self, value: &'v Value) -> u32 {
        let number = self.numbers.number(value);
        if number as usize == self.facts.len() {
            self.facts.push(Facts::default());
        }
        number
    }

    fn observed(&mut self, value: &'v Value) -> u32 {
        let number = self.number(value);
        self.facts[number as usize].is_observed = true;
        number
    }

    /// Records a write of `value` and returns the value's ID. If the value was written before,
    /// returns a fresh ID instead.
    fn written(&mut self, value: &'v Value) -> u32 {
        let number = self.number(value);
        let facts = &mut self.facts[number as usize];
        if !facts.is_written {
            facts.is_written = true;
            return number;
        }
        facts.is_written_again = true;
        self.facts.push(Facts { is_written: true, ..Facts::default() });
        self.numbers.unused(value)
    }

    /// Converts a role to a call. Returns `None` if it is not a register role.
    pub fn call(&mut self, role: ClassCall<'v>) -> Option<Call> {
        Some(match role {
            ClassCall::Read(value) => Call::Read(self.observed(value)),
            ClassCall::Write(value) => Call::Write(self.written(value)),
            // The value does not change, so this is a read.
            ClassCall::CompareAndSet { expected, new } if expected == new => {
                Call::Read(self.observed(expected))
            }
            ClassCall::CompareAndSet { expected, new } => {
                Call::CompareAndSet { expected: self.observed(expected), new: self.written(new) }
            }
            ClassCall::CompareUnequal(value) => Call::CompareUnequal(self.observed(value)),
            _ => return None,
        })
    }

    /// Returns the number of IDs, or `None` if an observed value is written twice. An unobserved
    /// value may be written repeatedly: each write counts as a distinct value.
    pub fn unique(&self) -> Option<u32> {
        let is_unique = |facts: &Facts| !(facts.is_written_again && facts.is_observed);
        self.facts.iter().all(is_unique).then_some(self.facts.len() as u32)
    }
}
