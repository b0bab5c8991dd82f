//! A call with its interval: the input of all linearizability algorithms.

/// A call with its closed interval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interval<C> {
    /// The call, including its result.
    pub call: C,
    /// The operation's ID: the index of its invocation.
    pub operation: u64,
    /// Time of the invocation.
    pub invoked_at: u64,
    /// The completion. `None` if the operation crashed: it may take effect at any time after its
    /// invocation, or never.
    pub completed: Option<Completed>,
}

/// The end of an interval. Ends are ordered by time, and then by event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Completed {
    /// Time of the completion.
    pub at: u64,
    /// Index of the completing event.
    pub index: u64,
}

impl<C> Interval<C> {
    /// Returns the time of the completion, or `None` if the operation crashed.
    pub fn completed_at(&self) -> Option<u64> {
        self.completed.map(|completed| completed.at)
    }

    /// Returns whether the operation completed strictly before `other` was invoked.
    pub fn precedes(&self, other: &Self) -> bool {
        self.completed_at().is_some_and(|at| at < other.invoked_at)
    }

    /// Returns this interval with another call.
    pub fn with<D>(&self, call: D) -> Interval<D> {
        let Interval { operation, invoked_at, completed, .. } = *self;
        Interval { call, operation, invoked_at, completed }
    }
}
