//! Defines a custom model: `cargo run -p labrys-checker --example own_model`.
//!
//! A ticket machine: each `take` returns the next number. [`Model::step`] is the whole specification.

use labrys_checker::linearizable::{Completed, Decision, Interval, decide};
use labrys_checker::{Context, Meaning, Model, ModelError};
use labrys_history::{Completion, Operation};

/// A `take` and its ticket; `None` if the result is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Take(Option<i64>);

struct TicketMachine;

impl Model for TicketMachine {
    /// The next ticket.
    type State = i64;
    type Call = Take;

    fn name(&self) -> &str {
        "ticket-machine"
    }

    fn init(&self) -> i64 {
        1
    }

    /// Interprets an operation of a history. [`decide`] takes calls directly and does not use this.
    fn meaning(&self, operation: &Operation) -> Result<Meaning<Take>, ModelError> {
        Ok(match operation.completion() {
            Completion::Ok { value, .. } => Meaning::Completed(Take(value.as_int())),
            Completion::Fail { .. } => Meaning::Nothing,
            // The operation may have consumed a ticket.
            Completion::Info { .. } => Meaning::Crashed(Take(None)),
        })
    }

    fn step(&self, &next: &i64, take: &Take) -> Option<i64> {
        take.0.is_none_or(|taken| taken == next).then_some(next + 1)
    }

    /// Explains why `step` rejected a call. Used only for counterexamples.
    fn refusal(&self, next: &i64, take: &Take) -> String {
        format!("took ticket {}, but the next one is {next}", take.0.unwrap_or_default())
    }

    fn describe_call(&self, take: &Take) -> String {
        take.0.map_or_else(|| "take → unknown".to_owned(), |ticket| format!("take → {ticket}"))
    }

    fn describe_state(&self, next: &i64) -> String {
        format!("next ticket = {next}")
    }
}

fn main() {
    // Three takes: two sequential ones, and a concurrent one with an unknown result.
    let take = |operation, ticket, invoked_at, completed_at: Option<u64>| Interval {
        call: Take(ticket),
        operation,
        invoked_at,
        completed: completed_at.map(|at| Completed { at, index: operation + 1 }),
    };
    let history =
        |second| [take(0, Some(1), 0, Some(10)), take(2, Some(second), 20, Some(30)), take(4, None, 5, None)];
    for second in [2, 3] {
        assert!(matches!(
            decide(&TicketMachine, &history(second), &Context::default()),
            Decision::Linearizable(_)
        ));
    }
    match decide(&TicketMachine, &history(4), &Context::default()) {
        Decision::NonLinearizable(evidence) => {
            println!("not linearizable up to event {}: {}", evidence.prefix_end, evidence.state);
            for candidate in &evidence.candidates {
                println!("  {}: {}", candidate.description, candidate.reason);
            }
        }
        other => panic!("{other:?}"),
    }
}
