//! Lets the tests of the models check a single partition, without a history.

use labrys_search::budget::{Exhausted, Meter};

use super::{Interval, Operations, Outcome, Turn, answer, bad_read, explained, linearization};
use crate::types::checker::Context;
use crate::types::model::Model;
use crate::types::verdict::NonLinearizable;

/// The result of [`decide`].
#[derive(Debug)]
pub(crate) enum Decision {
    /// A linearization, as operation IDs. It includes the crashed operations that took effect.
    Linearizable(Vec<u64>),
    /// No linearization exists.
    NonLinearizable(Box<NonLinearizable>),
    /// Undecided, with the reason.
    Unknown(String),
}

/// Checks a single partition, given as calls with intervals instead of a history.
pub(crate) fn decide<M: Model>(
    model: &M,
    intervals: &[Interval<M::Call>],
    context: &Context<'_>,
) -> Decision {
    decide_erased(&Operations::of(model, intervals.iter().cloned()), context)
}

pub(crate) fn decide_erased(operations: &Operations<'_>, context: &Context<'_>) -> Decision {
    let meter = Meter::new(context.budget);
    match answer(operations, context.algorithm, &meter, Turn::UNLIMITED).outcome {
        Outcome::Linearizable(order) => match linearization::verify(operations, &order, &meter) {
            Ok(()) => Decision::Linearizable(operations.names(&order)),
            Err(problem) => Decision::Unknown(problem),
        },
        Outcome::NonLinearizable(impasse) => {
            Decision::NonLinearizable(Box::new(explained(operations, None, impasse, &meter)))
        }
        Outcome::Unknown(reason) => Decision::Unknown(reason),
        Outcome::TurnIsOver => Decision::Unknown(Exhausted::Steps.to_string()),
    }
}

/// Returns whether real time alone rules out something that one of `operations` observed.
pub(crate) fn has_bad_read(operations: &Operations<'_>) -> bool {
    let (model, intervals) = operations.erased();
    let writes = bad_read::Writes::of(&model, &intervals);
    (0..intervals.len() as u32).any(|position| writes.bad_reads(position).next().is_some())
}
