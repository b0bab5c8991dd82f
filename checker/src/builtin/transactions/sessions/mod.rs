//! Checks session guarantees and related models for registers that need not be linearizable.
//!
//! Written values are unique per key, so every read identifies its writer. All guarantees except
//! sequential consistency are then decided in polynomial time (`seen`): either some order of the
//! writes explains every read, or a cycle refutes it. For sequential consistency, an order is
//! searched for within the budget (`sequence`).
//!
//! The checks allow two behaviours. A replica may order a new write before a write that it has
//! already seen, as under last-writer-wins. And each process may see the writes in its own order.
//! So [`Guarantee::Causal`] holds both for causal memory and for causally convergent stores.
//!
//! All keys are checked together as one store, even if the history marks them as independent: a
//! process's view of one key may depend on what it saw of others.

mod calls;
mod guarantee;

use labrys_history::{History, Value};
use labrys_search::budget::{Exhausted, Meter};
use labrys_sort::SharedSort as _;

use super::accesses::Accesses;
use super::contradiction::{self, Contradiction, Orders};
use super::explain::{self, Describe};
use super::seen;
use super::sequence;
use crate::builtin::declaration::Declaration;
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::initial::Initial;
use crate::types::verdict::{
    Anomaly, CheckVerdict, Evidence, LevelsVerdict, UnknownKind, Validity,
};
use calls::Calls;
pub use guarantee::Guarantee;

/// Maximum number of reads of unwritten values in the evidence.
const UNWRITTEN_SHOWN: usize = 10;

/// The `session-guarantees` checker.
#[derive(Clone, Debug)]
pub struct Sessions {
    /// The model that interprets the operations: one whose declaration has levels.
    pub model: &'static Declaration,
    /// The initial state.
    pub initial: Initial,
    /// The required guarantee.
    pub guarantee: Guarantee,
}

/// The status of each guarantee.
#[derive(Default)]
struct Results {
    holding: Vec<Guarantee>,
    /// The violated guarantees, each with its evidence.
    violated: Vec<(Guarantee, Evidence)>,
    undecided: Vec<(Guarantee, Exhausted)>,
}

impl Sessions {
    /// The name of this checker.
    pub const NAME: &'static str = "session-guarantees";

    /// Returns whether a value was read that no operation had tried to write.
    pub(crate) fn shows_earlier_state(
        model: &Declaration,
        history: &History,
    ) -> Result<bool, CheckError> {
        Ok(Calls::read(model, &Initial::Value(Value::Nil), history.operations())?
            .shows_earlier_state())
    }

    /// Returns whether a value was read before the operation that writes it began.
    pub(crate) fn reads_before_write(
        model: &Declaration,
        history: &History,
    ) -> Result<bool, CheckError> {
        Ok(Calls::read(model, &Initial::Unknown, history.operations())?.reads_before_write())
    }

    /// Decides every guarantee, except that sequential consistency, which needs a search, is
    /// decided only if it is the required one.
    fn decide(&self, calls: &Calls<'_>, accesses: &Accesses, meter: &Meter<'_>) -> Results {
        let mut results = Results::default();
        // Try causal convergence first: it implies all other guarantees that need no search.
        let all = [Guarantee::CausalConvergence].into_iter().chain(Guarantee::ALL);
        for guarantee in all
            .filter(|guarantee| *guarantee != Guarantee::Sequential || *guarantee == self.guarantee)
        {
            if results.is_known(guarantee) {
                continue;
            }
            let decided = if guarantee == Guarantee::Sequential {
                sequential_violation(calls, accesses, meter)
            } else {
                contradiction_of(guarantee, accesses, meter).map(|found| {
                    let anomaly =
                        found?.evidence(accesses, guarantee.kept(), guarantee.name(), calls);
                    Some(Evidence::Anomaly(anomaly))
                })
            };
            match decided {
                Ok(None) => results.holding.push(guarantee),
                Ok(Some(evidence)) => results.violated.push((guarantee, evidence)),
                Err(exhausted) => results.undecided.push((guarantee, exhausted)),
            }
        }
        results
    }
}

/// Returns a contradiction to `guarantee`, if there is one.
fn contradiction_of(
    guarantee: Guarantee,
    accesses: &Accesses,
    meter: &Meter<'_>,
) -> Result<Option<Contradiction>, Exhausted> {
    // Every guarantee forbids a cycle of session order and reads-from, in which a read returns a
    // write that is issued only after that read. The causal guarantees need no separate test,
    // because the check below finds these cycles for them.
    if !guarantee.implies(Guarantee::Causal)
        && let Some(cycle) =
            contradiction::find(accesses, seen::SessionOrders::ALL, &[], Orders::One, meter)?
    {
        return Ok(Some(cycle));
    }
    let kept = guarantee.kept();
    let constraints = seen::constraints(accesses, kept, meter)?;
    let orders =
        if guarantee == Guarantee::CausalConvergence { Orders::One } else { Orders::OnePerSession };
    contradiction::find(accesses, kept, &constraints, orders, meter)
}

/// Searches for a sequentially consistent order. Returns evidence if there is none.
fn sequential_violation(
    calls: &Calls<'_>,
    accesses: &Accesses,
    meter: &Meter<'_>,
) -> Result<Option<Evidence>, Exhausted> {
    let constraints = seen::constraints(accesses, seen::SessionOrders::ALL, meter)?;
    let exists = sequence::exists(
        accesses,
        &constraints,
        &calls.ends(),
        false,
        sequence::Effort::Complete,
        meter,
    )?;
    let what = "no total order that respects process order explains the reads";
    Ok((!exists).then(|| Evidence::broken(Anomaly::NoValidOrder, what.to_owned(), Vec::new())))
}

impl Results {
    /// Returns whether a guarantee was tried already, or follows from the result for another.
    fn is_known(&self, guarantee: Guarantee) -> bool {
        self.holding.iter().any(|holding| holding.implies(guarantee))
            || self.violated.iter().any(|(violated, _)| guarantee.implies(*violated))
            || self.undecided.iter().any(|(undecided, _)| *undecided == guarantee)
    }

    /// Returns the strongest guarantees that hold.
    fn strongest(&self) -> Vec<String> {
        let is_included =
            |one: &Guarantee| self.holding.iter().any(|other| other != one && other.implies(*one));
        self.holding.iter().filter(|one| !is_included(one)).map(Guarantee::to_string).collect()
    }

    /// Returns the weakest violated guarantees, with their evidence.
    fn weakest(&self) -> Vec<&(Guarantee, Evidence)> {
        let includes_another = |one: Guarantee| {
            self.violated.iter().any(|(other, _)| *other != one && one.implies(*other))
        };
        self.violated.iter().filter(|(one, _)| !includes_another(*one)).collect()
    }

    /// Returns the verdict on `required`.
    fn verdict(&self, required: Guarantee, any_read_saw_a_write: bool) -> CheckVerdict {
        let mut weakest = self.weakest();
        let violated = weakest.iter().map(|(guarantee, _)| guarantee.to_string()).collect();
        // The shortest proof leads.
        weakest.shared_sort_by_key(|(_, evidence)| evidence.statement().map(|(_, all)| all.len()));
        let leading = weakest.iter().find(|(guarantee, _)| required.implies(*guarantee));
        let given_up = self.undecided.iter().find(|(guarantee, _)| *guarantee == required);
        let (validity, reason) = match (leading, given_up) {
            (Some((_, evidence)), _) => (Validity::Invalid, explain::headline(evidence)),
            (None, Some((_, exhausted))) => (
                Validity::Unknown(UnknownKind::Limit),
                format!("no violation of {required} was found, but {exhausted}"),
            ),
            (None, None) if !any_read_saw_a_write => {
                let reason = "nothing was checked: no read observed a write";
                (Validity::Unknown(UnknownKind::NothingTested), reason.to_owned())
            }
            (None, None) => (Validity::Valid, String::new()),
        };
        let levels = Some(LevelsVerdict {
            requested: required.name().to_owned(),
            violated,
            satisfied: self.strongest(),
            ..LevelsVerdict::default()
        });
        let mut evidence = Vec::new();
        for (guarantee, mut found) in weakest.into_iter().cloned() {
            if let Evidence::Anomaly(anomaly) = &mut found {
                anomaly.is_allowed = !required.implies(guarantee);
            }
            evidence.push(found);
        }
        evidence.dedup();
        CheckVerdict {
            evidence,
            levels,
            ..CheckVerdict::new(Sessions::NAME, validity, reason, Vec::new())
        }
    }
}

impl Checker for Sessions {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let calls = Calls::read(self.model, &self.initial, history.operations())?;
        let accesses = calls.accesses();
        let results = match calls.unwritten.as_slice() {
            [] => self.decide(&calls, &accesses, &Meter::new(context.budget)),
            unwritten => {
                let shown =
                    unwritten.iter().take(UNWRITTEN_SHOWN).map(|operation| calls.index(*operation));
                let what = format!(
                    "{} reads returned a value that no operation had written",
                    unwritten.len()
                );
                let evidence = Evidence::broken(Anomaly::UnwrittenValue, what, shown.collect());
                let weakest = [Guarantee::MonotonicReads, Guarantee::ReadYourWrites];
                let violated = weakest.map(|guarantee| (guarantee, evidence.clone()));
                Results { violated: violated.into(), ..Results::default() }
            }
        };
        Ok(results.verdict(self.guarantee, accesses.any_read_saw_a_write()))
    }
}
