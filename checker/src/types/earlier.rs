//! [`Earlier`]: what the checks of a run need from the operations of its earlier parts.

use std::collections::BTreeMap;

use super::account::Coverage;
use super::outage::{Attempt, Outage};

/// The little that a long run carries from part to part. With it, the account of what was tested
/// and the outages are those of the whole run so far. The default is that of the first part.
#[derive(Clone, Debug, Default)]
pub struct Earlier {
    /// The account up to the end of the previous part.
    pub(crate) coverage: Option<Coverage>,
    /// The outages that are over, in order, without the short ones that no result depends on.
    pub(crate) outages: Vec<Outage>,
    /// The last write that was served, and those that still waited then, in order of invocation.
    pub(crate) last_attempts: Vec<Attempt>,
    /// When the first write was tried.
    pub(crate) first_attempt_ns: Option<u64>,
    /// By function.
    pub(crate) outcomes: BTreeMap<String, Outcomes>,
}

/// Counts the operations that say whether a system is available. A rejection does not.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outcomes {
    pub succeeded: u64,
    pub failed: u64,
    pub unknown: u64,
}
