//! Checks strict serializability of register transactions, with anomaly detection as a fast path.
//!
//! [`Isolation`] requires unique writes, but it is much faster than a linearizability search over
//! whole transactions ([`crate::Linearizable`]), and its anomalies are easier to read. The search
//! runs if writes are not unique, if the initial state is unknown, or if the isolation check is
//! inconclusive.

use labrys_history::History;

use super::{DataModel, Isolation};
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::initial::Initial;
use crate::types::verdict::{CheckVerdict, Evidence, Validity};

/// Looks for anomalies, and searches only if that is inconclusive.
pub struct AnomaliesFirst {
    /// `None` if the initial state is unknown.
    isolation: Option<Isolation>,
    search: Box<dyn Checker>,
}

impl AnomaliesFirst {
    /// Wraps `search`. `initial` is the initial state of the keys.
    #[must_use]
    pub fn new(initial: Initial, search: Box<dyn Checker>) -> AnomaliesFirst {
        let is_known = initial != Initial::Unknown;
        let isolation = Isolation { initial, ..Isolation::of(DataModel::RwRegister) };
        AnomaliesFirst { isolation: is_known.then_some(isolation), search }
    }

    /// Runs the isolation check with half of the time limit. Returns its verdict if that is
    /// conclusive, and `None` if the search is still needed, either to decide or to produce a
    /// requested linearization.
    fn decide(&self, history: &History, context: &Context<'_>) -> Option<CheckVerdict> {
        let mut context = *context;
        context.budget.time = context.budget.time.map(|(clock, limit)| (clock, limit / 2));
        // An error only means that these are not register transactions with unique writes.
        let verdict = self.isolation.as_ref()?.check(history, &context).ok()?;
        let is_certain = match verdict.validity {
            Validity::Valid => !context.linearization,
            Validity::Unknown(_) => false,
            Validity::Invalid => true,
        };
        is_certain.then_some(verdict)
    }
}

impl Checker for AnomaliesFirst {
    fn name(&self) -> &str {
        self.search.name()
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let is_explained = |verdict: &CheckVerdict| {
            !matches!(verdict.evidence.first(), Some(Evidence::Broken { .. }))
        };
        let decided = match self.decide(history, context) {
            Some(verdict) if is_explained(&verdict) => return Ok(verdict),
            decided => decided,
        };
        // The isolation check was inconclusive, or found a violation without an anomaly to show.
        // Prefer the search's verdict if it finishes, because it identifies the offending
        // operations.
        let searched = self.search.check(history, context)?;
        Ok(if searched.validity.is_unknown() { decided.unwrap_or(searched) } else { searched })
    }
}
