//! [`Turn`]: how long the searches of a partition may go on.

use crate::budget::{Account, Meter};

/// Limits on one run of a search.
#[derive(Clone, Copy)]
pub struct Turn<'w> {
    /// Maximum number of configurations entered and steps tried.
    pub steps: u64,
    /// Polled periodically with the work and the levels gained since the last poll. The search
    /// stops when it returns `false`.
    pub is_wanted: &'w dyn Fn(u64, u32) -> bool,
}

impl<'w> Turn<'w> {
    /// A turn without limits.
    pub const UNLIMITED: Turn<'static> = Turn::of(u64::MAX);

    /// Returns a turn that only a step limit ends.
    pub const fn of(steps: u64) -> Turn<'static> {
        Turn { steps, is_wanted: &|_, _| true }
    }

    /// Opens a memory account that also polls `is_wanted`.
    pub fn account<'m>(&self, meter: &'m Meter<'m>) -> Account<'m>
    where
        'w: 'm,
    {
        Account::while_wanted(meter, self.is_wanted)
    }

    /// Returns what remains of the turn after `steps`.
    pub fn after(self, steps: u64) -> Self {
        Turn { steps: self.steps.saturating_sub(steps), ..self }
    }
}
