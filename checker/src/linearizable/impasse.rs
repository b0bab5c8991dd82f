//! The point at which a linearizability algorithm found a violation, before it is explained.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use labrys_search::budget::Meter;

use crate::types::checker::bug_report;
use crate::types::verdict::{CutShort, ExplanationPart};

/// The time for a step of an explanation. It grows by about the time that reading the history took.
const ALLOWANCE: Duration = Duration::from_secs(3);
const ALLOWANCE_PER_OPERATION: Duration = Duration::from_micros(10);

/// An algorithm's conclusion that a partition is not linearizable.
#[derive(Clone, Debug)]
pub(crate) struct Impasse {
    /// Position of the operation whose completion ends the shortest non-linearizable prefix.
    pub blocked: u32,
    /// A legal order of all operations that completed before it, if one is known.
    pub order: Option<Order>,
    /// The operations that prove the violation, if the algorithm knows them.
    pub witness: Option<Witness>,
    /// Whether the violation is proven only if the model's values are independent, as it declares.
    pub rests_on_declaration: bool,
    /// The pieces of evidence that are missing, with reasons.
    pub cut_short: Vec<CutShort>,
}

/// A few operations because of which the *whole* partition is not linearizable, whatever the others
/// did. So is the prefix that ends with the last of their completions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Witness {
    pub positions: Vec<u32>,
    /// What they show, if one of them is clearly to blame.
    pub claim: Option<Claim>,
}

/// What went wrong with a removal from a container. Operations are identified by position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// It returned the same value as the `first` one.
    Repeated { removal: u32, first: u32 },
    /// It returned a value whose insertion had not begun.
    Uninserted { removal: u32 },
    /// At each of its moments, the value of one of `inserts` was in the way of its result.
    Passed { removal: u32, inserts: Vec<u32> },
}

impl Claim {
    /// Returns the position of the operation whose result is wrong.
    pub fn culprit(&self) -> u32 {
        let (Claim::Repeated { removal, .. }
        | Claim::Uninserted { removal }
        | Claim::Passed { removal, .. }) = self;
        *removal
    }
}

/// A partial linearization up to an impasse.
#[derive(Clone, Debug)]
pub(crate) struct Order {
    pub positions: Vec<u32>,
    /// Whether no longer order is possible. If that is not known, the explanation extends the order
    /// greedily.
    pub is_longest: bool,
}

/// Runs a step of the explanation of a partition of this `size` on a clock of its own, so that it
/// neither starves after a long search nor goes on for as long as one.
pub(crate) fn with_allowance<T>(
    meter: &Meter<'_>,
    size: usize,
    explain: impl FnOnce(&Meter<'_>) -> T,
) -> T {
    meter.with_more_time(ALLOWANCE + ALLOWANCE_PER_OPERATION * size as u32, explain)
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
