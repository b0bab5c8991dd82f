//! The linearizability checker: is there a total order of the operations that respects real time
//! and is legal in the model?
//!
//! The history is split into the model's independent partitions, usually keys (locality: Herlihy
//! and Wing 1990, theorem 1; also called P-compositionality). Partitions are checked in parallel,
//! and take turns ([`labrys_search::turns`]).
//!
//! - `parts` splits a history and combines the verdicts.
//! - `erased` erases the model's types, and `facts` presents it to the searches, which are in
//!   [`labrys_search`].
//! - `polynomial` decides well-known data types without a search. Either kind of algorithm ends
//!   with an order or an `impasse`.
//! - `frozen` finds out whether any result depends on an update.
//! - `in_sequence` keeps a client's operations in program order when their timestamps tie.
//! - `linearization` replays every order found before the verdict is `valid`.
//! - `explain`, `surviving`, `bad_read`, `minimal`, `anomaly` and `reason` build the evidence for
//!   an invalid partition; `further` looks for other anomalies in it. [`removal`] says which
//!   operations a counterexample can do without, and `suspects` which results may be wrong.

mod anomaly;
mod bad_read;
mod erased;
mod explain;
mod facts;
mod frozen;
mod further;
mod impasse;
mod in_sequence;
mod linearization;
pub(crate) mod minimal;
mod parts;
mod polynomial;
mod reason;
pub mod removal;
mod surviving;
mod suspects;
#[cfg(test)]
mod testing;
mod totals;

use labrys_history::{History, Operation, Value};
use labrys_search::Found;
use labrys_search::budget::{Exhausted, Meter};
use labrys_search::problem::Problem;
use labrys_search::{Finding, solve};

pub use crate::types::checker::{Algorithm, Search};
pub use crate::types::interval::{Completed, Interval, interval_of};
pub(crate) use erased::{AnyModel, Call, Erased, Operations};
pub use explain::STEPS_LIMIT;
pub use surviving::CONFIGURATIONS_LIMIT;
pub use suspects::Recheck;
#[cfg(test)]
pub(crate) use testing::{Decision, decide, decide_erased, has_bad_read};

use crate::types::checker::{CheckError, Checker, Context};
use crate::types::model::{Model, ModelError};
use crate::types::verdict::{
    CheckVerdict, CutShort, ExplanationPart, Figures, NonLinearizable, Validity,
};
use impasse::{Impasse, Order, Witness, with_allowance};
pub(crate) use labrys_search::Turn;
pub(crate) use parts::combine;
use polynomial::Checked;

/// Default algorithm name in verdicts.
const ALGORITHM: &str = "wgl";
/// How a user declares that values are independent.
const DECLARATION: &str = "`independent_values = True` (in Go: `IndependentValues: true`)";
/// Maximum number of steps of a search that only locates a violation.
const LOCATING_STEPS: u64 = 1 << 20;

/// The `linearizable` checker, for any [`Model`].
pub struct Linearizable {
    pub(crate) model: Box<dyn AnyModel>,
}

impl Linearizable {
    /// The name of this checker.
    pub const NAME: &'static str = "linearizable";

    /// Creates a checker for `model`.
    #[must_use]
    pub fn new(model: impl Model + 'static) -> Linearizable {
        Linearizable { model: Box::new(model) }
    }

    /// Checks a history that consists of `operations`.
    ///
    /// # Errors
    /// Fails if the model cannot interpret an operation.
    pub fn check_operations(
        &self,
        operations: &[Operation],
        context: &Context<'_>,
    ) -> Result<CheckVerdict, ModelError> {
        verdict_of(&*self.model, || operations.to_vec(), context)
    }

    /// See [`shows_update`].
    pub(crate) fn shows_update_in(&self, operations: &[Operation]) -> bool {
        frozen::shows_update(&*self.model, operations)
    }

    /// Checks that the model can interpret every operation. Used to detect the model of a history.
    ///
    /// # Errors
    /// Returns the error for the first operation that it cannot interpret.
    pub fn knows(&self, operations: &[Operation]) -> Result<(), ModelError> {
        Operations::on(&*self.model).extend(operations)
    }
}

/// Like [`Linearizable::check_operations`], for a model that is borrowed, and knows only these
/// `operations`. An explanation checks variants of them with `recheck`.
///
/// # Errors
/// Fails if the model cannot interpret an operation.
pub fn check_with(
    model: &impl Model,
    operations: &[Operation],
    context: &Context<'_>,
    recheck: Recheck<'_>,
) -> Result<CheckVerdict, ModelError> {
    explained_verdict(model, || operations.to_vec(), context, recheck)
}

/// Returns whether a store that drops every update could not have given the results of
/// `operations`.
#[must_use]
pub fn shows_update(model: &impl Model, operations: &[Operation]) -> bool {
    frozen::shows_update(model, operations)
}

/// Checks the operations and explains a violation. `operations` is a closure so that the list can
/// be freed during the search and rebuilt for the explanation.
pub(crate) fn verdict_of<'h>(
    model: &dyn AnyModel,
    operations: impl Fn() -> Vec<Operation<'h>>,
    context: &Context<'_>,
) -> Result<CheckVerdict, ModelError> {
    let recheck = |mended: &[Operation], _, context: &Context<'_>| {
        parts::check_operations(model, mended.to_vec(), context).ok()
    };
    explained_verdict(model, operations, context, &recheck)
}

fn explained_verdict<'h>(
    model: &dyn AnyModel,
    operations: impl Fn() -> Vec<Operation<'h>>,
    context: &Context<'_>,
    recheck: Recheck<'_>,
) -> Result<CheckVerdict, ModelError> {
    let mut verdict = parts::check_operations(model, operations(), context)?;
    if verdict.validity == Validity::Invalid {
        parts::blame_failed_writes(model, &operations, &mut verdict);
        suspects::narrow(model, operations, &mut verdict, context, recheck);
    }
    Ok(verdict)
}

impl Checker for Linearizable {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn shows_update(&self, history: &History, _: &Context<'_>) -> Option<bool> {
        Some(self.shows_update_in(&history.operations()))
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        Ok(verdict_of(&*self.model, || history.operations(), context)?)
    }
}

/// An algorithm's result for a partition, before it is verified or explained.
pub(crate) struct AlgorithmResult {
    pub outcome: Outcome,
    algorithm: &'static str,
    statistics: Figures,
}

pub(crate) enum Outcome {
    /// A linearization, as positions.
    Linearizable(Vec<u32>),
    NonLinearizable(Impasse),
    Unknown(String),
    /// Undecided within this turn's steps.
    TurnIsOver,
}

/// Decides a partition with a polynomial algorithm if one applies, and otherwise by search.
pub(crate) fn answer(
    operations: &Operations<'_>,
    algorithm: Algorithm,
    meter: &Meter<'_>,
    turn: Turn<'_>,
) -> AlgorithmResult {
    let checked = match (algorithm, operations.model.class()) {
        (Algorithm::Auto | Algorithm::Without(_), Some(class)) => {
            polynomial::check_operations(&class, operations, meter)
        }
        _ => Ok(None),
    };
    let result = match checked {
        Ok(Some(checked)) => Ok(AlgorithmResult::of(operations, checked, meter)),
        Ok(None) => search(operations, algorithm, meter, turn),
        Err(exhausted) => Err(exhausted),
    };
    result.unwrap_or_else(|exhausted| AlgorithmResult {
        outcome: Outcome::Unknown(exhausted.to_string()),
        algorithm: ALGORITHM,
        statistics: Figures::default(),
    })
}

/// Lets a short search locate a violation that a polynomial algorithm has proved, if that knows
/// neither a witness nor the order before it.
fn located(operations: &Operations<'_>, impasse: Impasse, meter: &Meter<'_>) -> Impasse {
    if impasse.witness.is_some() || impasse.order.is_some() {
        return impasse;
    }
    let searched = with_allowance(meter, operations.intervals.len(), |meter| {
        search(operations, Algorithm::Auto, meter, Turn::of(LOCATING_STEPS))
    });
    match searched.map(|result| result.outcome) {
        Ok(Outcome::NonLinearizable(found)) if found.order.is_some() => found,
        _ => impasse,
    }
}

/// Decides a partition by search.
///
/// # Errors
/// Fails if the budget runs out during preprocessing.
fn search(
    operations: &Operations<'_>,
    algorithm: Algorithm,
    meter: &Meter<'_>,
    turn: Turn<'_>,
) -> Result<AlgorithmResult, Exhausted> {
    let (model, called) = operations.erased();
    let problem = Problem::new(&model, &called, meter)?.without_unobserved();
    drop(called);
    let solved = solve(&model, &problem, algorithm, meter, turn);
    let statistics = Figures::new([
        ("completed", problem.completes.len().into()),
        ("crashed", problem.crashed().into()),
        ("concurrency", problem.slots.into()),
        ("configurations", solved.configurations.into()),
        ("rounds", solved.rounds.into()),
        ("ordered", solved.furthest.into()),
        ("peak-bytes", solved.peak_bytes.into()),
    ]);
    let rests_on_declaration = matches!(solved.finding, Some(Finding::Proof(_)));
    let (witness, suspects) = match solved.finding {
        Some(Finding::Proof(positions) | Finding::Illustration(positions)) => {
            (Some(Witness { positions, claim: None }), String::new())
        }
        Some(Finding::Suspects(positions)) => {
            let suspects = Finding::suspicion(&listed(operations, &positions), DECLARATION);
            (None, format!(". {suspects}"))
        }
        Some(Finding::Breach(positions)) => {
            let reason = Finding::breach(&listed(operations, &positions));
            operations.model.report_false_independence(&reason);
            let outcome = Outcome::Unknown(reason);
            return Ok(AlgorithmResult { outcome, algorithm: solved.search.name(), statistics });
        }
        None => (None, String::new()),
    };
    let outcome = match solved.found {
        Found::Linearization(path) => Outcome::Linearizable(problem.order(&path)),
        Found::Nothing { level, longest } => Outcome::NonLinearizable(Impasse {
            blocked: problem.completes_at(level),
            order: Some(Order {
                positions: problem.order(&longest),
                is_longest: solved.is_longest,
            }),
            witness,
            rests_on_declaration,
            cut_short: Vec::new(),
        }),
        Found::GivenUp(exhausted)
            if solved.bound.is_some()
                && !matches!(exhausted, Exhausted::Cancelled | Exhausted::Decided) =>
        {
            // The bound proves that no order gets past this completion. The search gave up before
            // it found an order that reaches the completion, so the first violation may be earlier.
            let parts = [ExplanationPart::ShortestPrefix, ExplanationPart::LongestLinearization];
            let cut_short = parts.map(|part| CutShort { part, reason: exhausted.to_string() });
            let blocked = problem.completes_at(solved.bound.expect("the guard has checked it"));
            Outcome::NonLinearizable(Impasse {
                blocked,
                order: None,
                witness,
                rests_on_declaration,
                cut_short: cut_short.into(),
            })
        }
        Found::GivenUp(Exhausted::Steps) => Outcome::TurnIsOver,
        Found::GivenUp(exhausted) => Outcome::Unknown(format!(
            "{exhausted} after linearizing {} of {} completed operations; up to {} were \
             concurrent and {} crashed{suspects}",
            solved.furthest,
            problem.completes.len(),
            problem.slots,
            problem.crashed(),
        )),
    };
    Ok(AlgorithmResult { outcome, algorithm: solved.search.name(), statistics })
}

/// Describes the operations at `positions`.
fn listed(operations: &Operations<'_>, positions: &[u32]) -> Vec<String> {
    let describe = |&position: &u32| {
        let name = operations.intervals[position as usize].operation;
        format!("#{name} ({})", operations.calls.describe(position))
    };
    positions.iter().map(describe).collect()
}

/// Returns the evidence for an impasse of the partition with `key`.
fn explained(
    operations: &Operations<'_>,
    key: Option<&Value>,
    impasse: Impasse,
    meter: &Meter<'_>,
) -> NonLinearizable {
    let (model, intervals) = operations.erased();
    with_allowance(meter, intervals.len(), |meter| {
        explain::explain(model, &intervals, key, impasse, meter)
    })
}

impl AlgorithmResult {
    /// Converts the result of a polynomial algorithm.
    fn of(operations: &Operations<'_>, checked: Checked, meter: &Meter<'_>) -> AlgorithmResult {
        let intervals = &operations.intervals;
        let outcome = match checked.outcome {
            Ok(order) => Outcome::Linearizable(order),
            Err(impasse) => Outcome::NonLinearizable(located(operations, impasse, meter)),
        };
        let completed = intervals.iter().filter(|interval| interval.completed.is_some()).count();
        let is_crashed = |&(position, interval): &(u32, &Interval<()>)| {
            interval.completed.is_none() && !operations.calls.is_pure(position)
        };
        let crashed = (0..).zip(intervals).filter(is_crashed);
        let statistics = Figures::new([
            ("completed", completed.into()),
            ("crashed", crashed.count().into()),
            ("peak-bytes", checked.peak_bytes.into()),
        ]);
        AlgorithmResult { outcome, algorithm: checked.algorithm, statistics }
    }
}

/// Returns whether `intervals` are non-linearizable, using only the general search; `None` if the
/// budget or `steps` run out. Subtracts the steps used from `steps`.
fn is_non_linearizable(
    model: Erased<'_>,
    intervals: &[Interval<Call>],
    meter: &Meter<'_>,
    steps: &mut u64,
) -> Option<bool> {
    let problem = Problem::new(&model, intervals, meter).ok()?.without_unobserved();
    let turn = Turn::of(*steps);
    let solved = solve(&model, &problem, Algorithm::General, meter, turn);
    *steps = turn.after(solved.configurations).steps;
    match solved.found {
        Found::Linearization(_) => Some(false),
        Found::Nothing { .. } => Some(true),
        Found::GivenUp(_) => None,
    }
}
