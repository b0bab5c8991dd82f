//! The point at which a linearizability algorithm found a violation, before it is explained.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::types::checker::bug_report;
use crate::types::verdict::{CutShort, ExplanationPart};

/// An algorithm's conclusion that a partition is not linearizable.
#[derive(Clone, Debug)]
pub(crate) struct Impasse {
    /// Position of the operation whose completion ends the shortest non-linearizable prefix.
    pub blocked: u32,
    /// A legal order of all operations that completed before it, if one is known.
    pub order: Option<Order>,
    /// The pieces of evidence that are missing, with reasons.
    pub cut_short: Vec<CutShort>,
}

/// A partial linearization up to an impasse.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    pub positions: Vec<u32>,
    /// Whether no longer order is possible. If that is not known, the explanation extends the order
    /// greedily.
    pub is_longest: bool,
}

/// Runs `explain`. If it fails or panics, records the reason in `cut_short` and returns `None`.
pub(crate) fn guarded<T>(
    part: ExplanationPart,
    cut_short: &mut Vec<CutShort>,
    explain: impl FnOnce() -> Result<T, String>,
) -> Option<T> {
    let outcome =
        catch_unwind(AssertUnwindSafe(explain)).unwrap_or_else(|panic| Err(bug_report(&*panic)));
    outcome.map_err(|reason| cut_short.push(CutShort { part, reason })).ok()
}
