//! [`Found`]: the answer of a search.

use crate::budget::Exhausted;

/// The operation that a step linearizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    Entry(u32),
    /// The next unused member of a group of crashed operations.
    Crashed(u32),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    Linearization(Vec<Taken>),
    Nothing {
        level: u32,
        /// An order that reaches `level` and does not end in a crashed operation. It is a longest
        /// such order, unless the search was told to stop at a lower target.
        longest: Vec<Taken>,
    },
    GivenUp(Exhausted),
}
