//! [`State`]: how far the commands of a run have come, which decides the checks that are still due.

/// What the last point of a run has led to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Point {
    /// There was none, or the system has recovered from it and is being checked or has passed.
    Recovered,
    /// Its fault has been injected, and the system has not recovered yet.
    Begun,
    /// The system did not recover in time. No further point is tried.
    NotRecovered,
    /// A command has failed. No further point is tried.
    Failed,
}

/// What the tests have done since the last check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// Nothing.
    Checked,
    /// They have run again.
    Unchecked,
    /// An execution has timed out, which makes further ones pointless. This is final.
    TimedOut,
}

/// How long the system runs on before the next check for late harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// Only until its background work has settled.
    Short,
    /// As long as a fault may take to do harm.
    Long,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct State {
    pub point: Point,
    pub work: Work,
    pub wait: Wait,
}

impl State {
    /// Sets `work`, unless an execution has timed out.
    pub fn set_work(&mut self, work: Work) {
        if self.work != Work::TimedOut {
            self.work = work;
        }
    }

    /// Begins a check for late harm. Returns the wait before it, or `None` if there is nothing new
    /// to check.
    pub fn begin_late_check(&mut self) -> Option<Wait> {
        if self.work != Work::Unchecked {
            return None;
        }
        self.work = Work::Checked;
        Some(std::mem::replace(&mut self.wait, Wait::Short))
    }
}
