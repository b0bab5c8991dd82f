//! What the measurement of outages takes and finds.

/// A write of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    /// The index of its invocation.
    pub index: u64,
    pub invoked_ns: u64,
    /// `u64::MAX` if it has not completed.
    pub completed_ns: u64,
    pub is_served: bool,
    /// Whether it has certainly failed.
    pub is_refused: bool,
}

/// A period in which clients tried to write, and none was served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outage {
    pub from_ns: u64,
    pub to_ns: u64,
    /// Whether a write was served afterwards.
    pub is_over: bool,
}

impl Outage {
    pub fn duration_ns(self) -> u64 {
        self.to_ns - self.from_ns
    }

    /// Returns its part within an interval, which may be empty.
    pub fn within(self, from_ns: u64, until_ns: u64) -> Outage {
        let clamped = |time_ns: u64| time_ns.clamp(from_ns, until_ns);
        Outage { from_ns: clamped(self.from_ns), to_ns: clamped(self.to_ns), ..self }
    }
}
