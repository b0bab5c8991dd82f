//! [`Sessions`]: which guarantees hold for the clients of registers that need not be linearizable?
//!
//! Each value is written once under a key, so every read names the operation that wrote what it returned. Then all guarantees but one are decided in
//! polynomial time (`seen`): there is an order of the writes that explains every read, or a contradiction shows that there is none. For the
//! strongest one, sequential consistency, an order is searched for, with a budget (`sequence`).
//!
//! Replicas may sort writes into their past, as those do where the last writer wins, and each process may see the writes in an order of its own. So a
//! correct causal memory satisfies [`Guarantee::Causal`] as much as a store with causal convergence does. Both may satisfy more than that.
//!
//! Keys are parts of one store, also independent ones: what a process sees of one key may depend on what it saw of others.

mod calls;
mod guarantee;

use std::collections::BTreeMap;

use labrys_history::History;
use serde_json::json;

use super::accesses::Accesses;
use super::contradiction::{self, Contradiction, Orders};
use super::seen;
use super::sequence;
use crate::budget::{Exhausted, Meter};
use crate::check::{CheckError, Checker, Context};
use crate::linearizable::Initial;
use crate::verdict::{CheckVerdict, Evidence, Validity};
use calls::Calls;
pub use guarantee::Guarantee;

/// The most reads of values that no operation wrote which stand in the evidence.
const UNWRITTEN_SHOWN: usize = 10;

/// The checker `session-guarantees`.
#[derive(Clone, Debug)]
pub struct Sessions {
    /// The model that reads the operations: one of [`Sessions::MODELS`].
    pub model: String,
    /// What the keys held before the first operation.
    pub initial: Initial,
    /// What must hold.
    pub guarantee: Guarantee,
}

/// What is known of each guarantee.
#[derive(Default)]
struct Findings {
    holding: Vec<Guarantee>,
    /// With what shows it.
    violated: Vec<(Guarantee, Evidence)>,
    undecided: Vec<(Guarantee, Exhausted)>,
}

impl Sessions {
    /// The name of this checker.
    pub const NAME: &'static str = "session-guarantees";

    /// The models of registers and maps.
    pub const MODELS: [&'static str; 5] =
        ["cas-register", "kv", "multi-register", "register", "session-register"];

    /// Decides on all guarantees; on sequential consistency only if it was asked for.
    fn decide(&self, calls: &Calls<'_>, accesses: &Accesses, meter: &Meter<'_>) -> Findings {
        let mut findings = Findings::default();
        // If this one holds, so do all that need no search.
        let all = [Guarantee::CausalConvergence].into_iter().chain(Guarantee::ALL);
        for guarantee in
            all.filter(|guarantee| *guarantee != Guarantee::Sequential || *guarantee == self.guarantee)
        {
            if findings.is_known(guarantee) {
                continue;
            }
            let decided = match guarantee {
                Guarantee::Sequential => has_sequence(calls, accesses, meter),
                _ => contradiction_of(guarantee, accesses, meter).map(|found| {
                    let evidence = |found: Contradiction| {
                        found.evidence(accesses, guarantee.kept(), guarantee.name(), calls)
                    };
                    found.map(evidence).map(Evidence::Anomaly)
                }),
            };
            match decided {
                Ok(None) => findings.holding.push(guarantee),
                Ok(Some(evidence)) => findings.violated.push((guarantee, evidence)),
                Err(exhausted) => findings.undecided.push((guarantee, exhausted)),
            }
        }
        findings
    }
}

/// What contradicts a guarantee.
fn contradiction_of(
    guarantee: Guarantee,
    accesses: &Accesses,
    meter: &Meter<'_>,
) -> Result<Option<Contradiction>, Exhausted> {
    // No guarantee lets a read depend on a write that is issued only after it. The causal ones find such a cycle by themselves.
    if !guarantee.implies(Guarantee::Causal)
        && let Some(cycle) = contradiction::find(accesses, seen::Kept::ALL, &[], Orders::One, meter)?
    {
        return Ok(Some(cycle));
    }
    let kept = guarantee.kept();
    let constraints = seen::constraints(accesses, kept, meter)?;
    let orders = if guarantee == Guarantee::CausalConvergence { Orders::One } else { Orders::OnePerSession };
    contradiction::find(accesses, kept, &constraints, orders, meter)
}

/// Searches for one order of all operations. Without one, only the search shows it.
fn has_sequence(
    calls: &Calls<'_>,
    accesses: &Accesses,
    meter: &Meter<'_>,
) -> Result<Option<Evidence>, Exhausted> {
    let constraints = seen::constraints(accesses, seen::Kept::ALL, meter)?;
    let exists = sequence::exists(accesses, &constraints, &calls.ends(), false, sequence::Effort::Complete, meter)?;
    let what =
        "no order of all operations, with those of each process in their order, explains what was read";
    Ok((!exists).then(|| Evidence::Broken { what: what.to_owned(), events: Vec::new() }))
}

impl Findings {
    /// Whether a guarantee is decided already, by one that includes it or that it includes.
    fn is_known(&self, guarantee: Guarantee) -> bool {
        self.holding.iter().any(|holding| holding.implies(guarantee))
            || self.violated.iter().any(|(violated, _)| guarantee.implies(*violated))
            || self.undecided.iter().any(|(undecided, _)| *undecided == guarantee)
    }

    /// Those that hold, but for those that another one of them includes.
    fn strongest(&self) -> Vec<&'static str> {
        let is_included =
            |one: &Guarantee| self.holding.iter().any(|other| other != one && other.implies(*one));
        self.holding.iter().filter(|one| !is_included(one)).map(|one| one.name()).collect()
    }

    /// The violated ones that include no other violated one, with the evidence.
    fn weakest(&self) -> Vec<&(Guarantee, Evidence)> {
        let includes_another =
            |one: Guarantee| self.violated.iter().any(|(other, _)| *other != one && one.implies(*other));
        self.violated.iter().filter(|(one, _)| !includes_another(*one)).collect()
    }

    /// The verdict on `asked`.
    fn verdict(&self, asked: Guarantee, are_related: bool) -> CheckVerdict {
        let (weakest, strongest) = (self.weakest(), self.strongest());
        let names: Vec<&str> = weakest.iter().map(|(guarantee, _)| guarantee.name()).collect();
        let is_violated = weakest.iter().any(|(guarantee, _)| asked.implies(*guarantee));
        let given_up = self.undecided.iter().find(|(guarantee, _)| *guarantee == asked);
        let (validity, reason) = match given_up {
            _ if is_violated => (Validity::Invalid, self.reason(asked, &names, &strongest)),
            Some((_, exhausted)) => {
                (Validity::Unknown, format!("no violation of {asked} was found, but {exhausted}"))
            }
            None if !are_related => {
                let reason = "nothing was checked: no operation read what another one wrote";
                (Validity::Unknown, reason.to_owned())
            }
            None => (Validity::Valid, String::new()),
        };
        let mut statistics = BTreeMap::new();
        for (name, value) in
            [("guarantee", json!(asked.name())), ("holds", json!(strongest)), ("not", json!(names))]
        {
            statistics.insert(name.to_owned(), value);
        }
        let mut evidence: Vec<Evidence> = weakest.into_iter().map(|(_, evidence)| evidence.clone()).collect();
        evidence.dedup();
        CheckVerdict {
            checker: Sessions::NAME.to_owned(),
            validity,
            reason,
            partitions: Vec::new(),
            evidence,
            statistics,
        }
    }

    /// What is violated and what holds, and the first case of what was asked for.
    fn reason(&self, asked: Guarantee, violated: &[&str], holding: &[&str]) -> String {
        let holding = match holding {
            [] => String::new(),
            holding => format!(" They satisfy {}.", holding.join(" and ")),
        };
        let case = self.weakest().into_iter().find(|(guarantee, _)| asked.implies(*guarantee));
        let what = case.and_then(|(_, evidence)| evidence.statement()).map_or("", |(what, _)| what);
        format!("The operations violate {}.{holding} The reason: {what}.", violated.join(" and "))
    }
}

impl Checker for Sessions {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let calls = Calls::read(&self.model, &self.initial, history.operations(), context.foreign)?;
        let accesses = calls.accesses();
        let findings = match calls.unwritten.as_slice() {
            [] => self.decide(&calls, &accesses, &Meter::new(context.budget)),
            unwritten => {
                let shown = unwritten.iter().take(UNWRITTEN_SHOWN).map(|operation| calls.index(*operation));
                let what =
                    format!("{} reads returned a value that no operation had written", unwritten.len());
                let evidence = Evidence::Broken { what, events: shown.collect() };
                let weakest = [Guarantee::MonotonicReads, Guarantee::ReadYourWrites];
                let violated = weakest.map(|guarantee| (guarantee, evidence.clone()));
                Findings { violated: violated.into(), ..Findings::default() }
            }
        };
        Ok(findings.verdict(self.guarantee, accesses.are_related()))
    }
}
