//! [`Linearizable`]: is there one order of the operations that respects real time and that the model allows?
//!
//! The history is split into the model's independent parts (by key: locality, Herlihy and Wing 1990, theorem 1; also called
//! P-compositionality), and each part is searched by itself, in parallel, the largest first. So that one hard part does not use up the budget
//! of all, they take turns: each gets so many steps, and those that are not decided then begin again with more. The verdict does not depend on
//! the number of threads or their speed: unless every part is to be checked, the first invalid part *in the order of turns, and
//! of size within a turn,* decides; parts that come behind it are not reported, whether they happened to be finished or not, and
//! neither are those before it that were not decided in that turn.
//!
//! - `parts` splits a history and puts the verdicts of its parts together.
//! - `problem` prepares a part: the order of events, levels and slots.
//! - `search` finds a linearization, or the furthest level, depth-first; why it may skip what it skips is proved there.
//! - `breadth` does the same breadth-first, in order of time; `frontier` and `path` are what it keeps.
//! - `race` lets both take turns; `domain` finds what follows from there being few states.
//! - `erased` hides what states and calls are, so that all of the above is compiled once and not for each model.
//! - `refine` makes an exact answer of searches that do not count the uses of all crashed operations.
//! - `in_sequence` keeps operations of one client in sequence that touch at one time.
//! - `explain` puts into words that there is none, whichever algorithm said so; `surviving` finds what is left of all orders.
//! - `linearization` checks an order before it is given out.

mod breadth;
mod compiled;
mod crashed;
mod domain;
mod erased;
mod explain;
mod frontier;
mod in_sequence;
mod initial;
mod linearization;
mod memo;
mod parts;
mod path;
mod problem;
mod race;
mod reason;
mod refine;
mod resumable;
mod search;
mod surviving;

use std::collections::BTreeMap;

use labrys_history::{History, Operation};

pub(crate) use erased::{AnyModel, Call, Erased, Operations};
pub use explain::{CANDIDATES_LIMIT, STEPS_LIMIT};
pub(crate) use explain::{Ending, Failure, Order, guarded};
pub(crate) use initial::{FromInitial, failed_write};
pub use initial::{INITIAL, Initial, NEVER_OBSERVED};
pub use problem::{Completed, Interval};
pub use race::Algorithm;
pub(crate) use resumable::Resumable;
pub use surviving::CONFIGURATIONS_LIMIT;

use crate::budget::{Budget, Exhausted, Meter};
use crate::check::{CheckError, Checker, Context, bug_report};
use crate::model::{Model, ModelError};
use crate::online::Online;
use crate::polynomial::{self, Checked};
use crate::verdict::{CheckVerdict, CutShort, ExplanationPart, NonLinearizable, Validity, statistics};
use problem::Problem;
use race::Turn;
use refine::solve;
use search::Found;

/// The name of the search in verdicts.
const ALGORITHM: &str = "wgl";

/// The checker `linearizable`, for a model of any type.
pub struct Linearizable {
    pub(crate) model: Box<dyn AnyModel>,
}

impl Linearizable {
    /// The name of this checker.
    pub const NAME: &'static str = "linearizable";

    /// Linearizability with respect to `model`.
    #[must_use]
    pub fn new(model: impl Model + 'static) -> Linearizable {
        Linearizable { model: Box::new(model) }
    }

    /// The verdict on a history of these operations.
    ///
    /// # Errors
    /// If an operation means nothing to the model.
    pub fn check_operations(
        &self,
        operations: &[Operation],
        context: &Context<'_>,
    ) -> Result<CheckVerdict, ModelError> {
        verdict_of(&*self.model, || operations.to_vec(), context)
    }

    /// Whether every operation means something to the model: what is to be known to find a model for a history.
    ///
    /// # Errors
    /// The first that does not.
    pub fn knows(&self, operations: &[Operation]) -> Result<(), ModelError> {
        Operations::on(&*self.model).extend(operations)
    }

    /// A check of a history that grows, within `budget`. The model is used as it is: [`Model::adapted`] would need the whole history.
    pub fn online<'b>(&'b self, budget: Budget<'b>) -> Online<'b> {
        Online::new(&*self.model, budget)
    }
}

/// Asks for the operations again where it needs them, so that nothing holds them while they are checked.
fn verdict_of<'h>(
    model: &dyn AnyModel,
    operations: impl Fn() -> Vec<Operation<'h>>,
    context: &Context<'_>,
) -> Result<CheckVerdict, ModelError> {
    let mut verdict = parts::check_operations(model, operations(), context)?;
    if verdict.validity == Validity::Invalid {
        parts::name_writers(model, &operations(), context, &mut verdict);
    }
    Ok(verdict)
}

impl Checker for Linearizable {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        Ok(verdict_of(&*self.model, || history.operations(), context)?)
    }
}

/// What [`decide`] says of one part.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// Linearizable: the names of the operations in an order that proves it. Crashed operations stand in it where they took
    /// effect, if they did.
    Linearizable(Vec<u64>),
    /// Not linearizable.
    NonLinearizable(Box<NonLinearizable>),
    /// A budget ran out.
    Unknown(String),
}

/// Decides one part by itself: for callers that have calls and intervals, and no history.
#[must_use]
pub fn decide<M: Model>(model: &M, intervals: &[Interval<M::Call>], context: &Context<'_>) -> Decision {
    decided(&Operations::of(model, intervals.iter().cloned()), context)
}

pub(crate) fn decided(operations: &Operations<'_>, context: &Context<'_>) -> Decision {
    let meter = Meter::new(context.budget);
    match answer(operations, context.algorithm, &meter, Turn::unlimited(&|| true)).outcome {
        Outcome::Linearizable(order) => match linearization::verify(operations, &order) {
            Ok(()) => Decision::Linearizable(operations.names(&order)),
            Err(problem) => Decision::Unknown(bug_report(&problem)),
        },
        Outcome::NonLinearizable(failure) => {
            Decision::NonLinearizable(Box::new(explained(operations, failure, &meter).0))
        }
        Outcome::Unknown(reason) => Decision::Unknown(reason),
        Outcome::TurnIsOver => Decision::Unknown(Exhausted::Steps.to_string()),
    }
}

/// What some algorithm says of a part, not yet explained.
struct Answered {
    outcome: Outcome,
    algorithm: &'static str,
    statistics: BTreeMap<String, serde_json::Value>,
}

enum Outcome {
    /// An order, by position.
    Linearizable(Vec<u32>),
    NonLinearizable(Failure),
    Unknown(String),
    /// Not decided within its steps.
    TurnIsOver,
}

/// Decides a part by the algorithm that suits.
fn answer(operations: &Operations<'_>, algorithm: Algorithm, meter: &Meter<'_>, turn: Turn<'_>) -> Answered {
    let checked = match (algorithm, operations.class()) {
        (Algorithm::Auto, Some(class)) => polynomial::check_operations(&class, &operations.by_role(), meter),
        _ => Ok(None),
    };
    let answered = match checked {
        Ok(Some(checked)) => Ok(Answered::of(operations, checked)),
        Ok(None) => search(operations, algorithm, meter, turn),
        Err(exhausted) => Err(exhausted),
    };
    answered.unwrap_or_else(|exhausted| Answered {
        outcome: Outcome::Unknown(exhausted.to_string()),
        algorithm: ALGORITHM,
        statistics: BTreeMap::new(),
    })
}

/// Decides a part by search.
///
/// # Errors
/// If there is no room even to begin.
fn search(
    operations: &Operations<'_>,
    algorithm: Algorithm,
    meter: &Meter<'_>,
    turn: Turn<'_>,
) -> Result<Answered, Exhausted> {
    let (model, called) = operations.erased();
    let problem = Problem::new(model, &called, meter)?;
    drop(called);
    let solved = solve(model, &problem, algorithm, meter, turn);
    let statistics = statistics(vec![
        ("completed", problem.completes.len().into()),
        ("crashed", problem.crashed().into()),
        ("concurrency", problem.slots.into()),
        ("configurations", solved.configurations.into()),
        ("rounds", solved.rounds.into()),
        ("ordered", solved.furthest.into()),
        ("peak-bytes", solved.peak_bytes.into()),
    ]);
    let outcome = match solved.found {
        Found::Linearization(path) => Outcome::Linearizable(problem.order(&path)),
        Found::Nothing { level, longest } => Outcome::NonLinearizable(Failure {
            blocked: problem.completes_at(level),
            order: Some(Order { positions: problem.order(&longest), is_longest: true }),
            cut_short: Vec::new(),
        }),
        Found::GivenUp(exhausted)
            if let Some(level) = solved.bound
                && !matches!(exhausted, Exhausted::Cancelled | Exhausted::Decided) =>
        {
            // At this completion or before it: no order was found that reaches it.
            let parts = [ExplanationPart::ShortestPrefix, ExplanationPart::LongestLinearization];
            let cut_short = parts.map(|part| CutShort { part, reason: exhausted.to_string() });
            let blocked = problem.completes_at(level);
            Outcome::NonLinearizable(Failure { blocked, order: None, cut_short: cut_short.into() })
        }
        Found::GivenUp(Exhausted::Steps) => Outcome::TurnIsOver,
        Found::GivenUp(exhausted) => Outcome::Unknown(format!(
            "{exhausted} with an order for {} of {} completed operations; up to {} at a time, and {} crashed",
            solved.furthest,
            problem.completes.len(),
            problem.slots,
            problem.crashed(),
        )),
    };
    Ok(Answered { outcome, algorithm: solved.algorithm, statistics })
}

/// The evidence for a failure, and a sentence of it.
fn explained(operations: &Operations<'_>, failure: Failure, meter: &Meter<'_>) -> (NonLinearizable, String) {
    let (model, intervals) = operations.erased();
    explain::explain(model, &intervals, failure, meter)
}

impl Answered {
    /// The answer of a polynomial algorithm.
    fn of(operations: &Operations<'_>, checked: Checked) -> Answered {
        let intervals = &operations.intervals;
        let outcome = match checked.outcome {
            Ok(order) => Outcome::Linearizable(order),
            Err(failure) => Outcome::NonLinearizable(failure),
        };
        let completed = intervals.iter().filter(|interval| interval.completed.is_some()).count();
        let is_crashed = |&(position, interval): &(u32, &Interval<()>)| {
            interval.completed.is_none() && !operations.is_pure(position)
        };
        let crashed = (0..).zip(intervals).filter(is_crashed);
        let statistics = statistics(vec![
            ("completed", completed.into()),
            ("crashed", crashed.count().into()),
            ("peak-bytes", checked.peak_bytes.into()),
        ]);
        Answered { outcome, algorithm: checked.algorithm, statistics }
    }
}

/// Whether it is certain that `intervals` cannot be linearized, by the general search alone; `None` if the budget or `steps` run out. These
/// are less then by what it took.
pub(crate) fn is_non_linearizable(
    model: Erased<'_>,
    intervals: &[Interval<Call>],
    meter: &Meter<'_>,
    steps: &mut u64,
) -> Option<bool> {
    let problem = Problem::new(model, intervals, meter).ok()?;
    let turn = Turn { steps: *steps, is_wanted: &|| true };
    let solved = solve(model, &problem, Algorithm::General, meter, turn);
    *steps = turn.after(solved.configurations).steps;
    match solved.found {
        Found::Linearization(_) => Some(false),
        Found::Nothing { .. } => Some(true),
        Found::GivenUp(_) => None,
    }
}
