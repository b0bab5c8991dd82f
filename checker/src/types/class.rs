//! Lets a model declare that it is a well-known data type, which enables specialized algorithms.
//!
//! For some types, linearizability is decidable in polynomial time if inserted or written values
//! are unique. For some types it is also known which operations can be dropped from a
//! counterexample ([`crate::Removal`]). A model declares its type with [`crate::Model::class`] and
//! the meaning of each call with [`crate::Model::role`]. Each algorithm tests its own preconditions
//! on the history.
//!
//! A wrong declaration can cause a false `invalid`, so test such a model against brute force. It
//! cannot cause a false `valid`, because every linearization is verified by replaying it with
//! [`crate::Model::step`].

use labrys_history::Value;

/// A well-known data type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Class {
    /// A register, optionally with appends.
    Register {
        /// The initial value.
        initial: Value,
    },
    /// A FIFO queue, initially empty.
    Queue,
    /// A stack, initially empty.
    Stack,
    /// A multiset from which a removal returns any element; initially empty.
    Bag,
    /// A queue from which a removal returns the least element in the order of [`Value`]; initially
    /// empty.
    PriorityQueue,
    /// A set, initially empty.
    Set,
    /// A counter. The totals in its roles count from the initial value.
    Counter,
    /// A log with records at offsets 0, 1, 2, …; initially empty.
    Log,
    /// A mutex or a semaphore. It has no polynomial algorithm.
    Lock {
        /// Whether one permit is held initially.
        is_held: bool,
    },
}

/// The meaning of a call for its model's [`Class`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClassCall<'c> {
    /// Register: a read that returned this value.
    Read(&'c Value),
    /// Register: a write of this value.
    Write(&'c Value),
    /// Register: a successful compare-and-set.
    CompareAndSet {
        /// The value before.
        expected: &'c Value,
        /// The value after.
        new: &'c Value,
    },
    /// Register: a failed compare-and-set that expected this value.
    CompareUnequal(&'c Value),
    /// Register: appends a string to a string, or an element to a vector. Nil counts as empty.
    Append(&'c Value),
    /// Queue, stack, bag, priority queue or set: inserts this value.
    Insert(&'c Value),
    /// Queue, stack, bag or priority queue: a removal that returned this value. Set: removes it if
    /// present.
    Remove(&'c Value),
    /// Queue, stack, bag or priority queue: a crashed removal with an unknown result. It has no
    /// effect on an empty container.
    RemoveAny,
    /// Queue, stack, bag or priority queue: found the container empty.
    Empty,
    /// Set: a membership test and its result.
    Contains(&'c Value, bool),
    /// Set: a read of all elements, sorted.
    Members(&'c [Value]),
    /// Counter: adds this amount.
    Add(i64),
    /// Counter: a read that returned this value.
    Total(i64),
    /// Counter: an addition that returned the new total. The fields are the amount and that total.
    AddAndTotal(i64, i64),
    /// Log: appends this record, at this offset if it is known.
    Send(&'c Value, Option<u64>),
    /// Log: a read from an offset, the records it returned with their offsets, and whether it
    /// reached the end of the log. A read that returned no records always counts as having reached
    /// the end.
    Poll(u64, &'c [(u64, Value)], bool),
    /// Lock: acquires this many permits, which are later released together. If an owner is given,
    /// only that owner can release them.
    Acquire(u64, Option<&'c Value>),
    /// Lock: releases this many permits, on behalf of the owner if one is given.
    Release(u64, Option<&'c Value>),
    /// Lock: an acquire that failed because too few permits were free.
    Denied,
    /// Lock: observed that the lock was free or not held by the caller.
    Unheld,
}

impl ClassCall<'_> {
    /// Returns whether a call with this role never changes the state.
    #[must_use]
    pub fn is_pure(self) -> bool {
        match self {
            ClassCall::CompareAndSet { expected, new } => expected == new,
            ClassCall::Add(amount) | ClassCall::AddAndTotal(amount, _) => amount == 0,
            ClassCall::Write(_)
            | ClassCall::Append(_)
            | ClassCall::Insert(_)
            | ClassCall::Remove(_)
            | ClassCall::RemoveAny => false,
            ClassCall::Send(..) | ClassCall::Acquire(..) | ClassCall::Release(..) => false,
            ClassCall::Read(_)
            | ClassCall::CompareUnequal(_)
            | ClassCall::Empty
            | ClassCall::Contains(..)
            | ClassCall::Members(_)
            | ClassCall::Total(_)
            | ClassCall::Poll(..)
            | ClassCall::Denied
            | ClassCall::Unheld => true,
        }
    }
}
