//! [`in_sequence`]: operations that depend on the result of the previous one.

use std::time::Duration;

use labrys_history::{Event, Process};

use super::bounds::nanoseconds;
use super::{Context, Generator, Invocation, Peek, assign};
use crate::Op;

/// Shorter waits are rounded up, so that time advances between two calls of `next`.
const MIN_WAIT: Duration = Duration::from_millis(1);

/// The next step of [`in_sequence`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Runs the operation and waits for its completion.
    Run(Op),
    /// Lets time pass.
    Wait(Duration),
    /// Ends the sequence.
    Done,
}

/// Runs one operation at a time. `next` is called to choose each step. It receives the current time
/// in nanoseconds and, if the previous step was an operation, that operation's completion.
pub fn in_sequence(next: impl FnMut(u64, Option<&Event>) -> Next + Send) -> impl Generator {
    Sequence { next, state: State::Idle(None) }
}

struct Sequence<F> {
    next: F,
    state: State,
}

enum State {
    Idle(Option<Event>),
    Waiting { until_ns: u64 },
    Due(Op),
    InFlight(Process),
    Done,
}

impl<F: FnMut(u64, Option<&Event>) -> Next + Send> Generator for Sequence<F> {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        loop {
            let completion = match &self.state {
                State::Done => return Peek::Exhausted,
                State::InFlight(_) => return Peek::Pending,
                _ if !context.any_free() => return Peek::Pending,
                State::Due(_) => return Peek::At(context.time_ns),
                State::Waiting { until_ns } if *until_ns > context.time_ns => {
                    return Peek::At(*until_ns);
                }
                State::Waiting { .. } => None,
                State::Idle(completion) => completion.as_ref(),
            };
            self.state = match (self.next)(context.time_ns, completion) {
                Next::Run(op) => State::Due(op),
                Next::Wait(wait) => State::Waiting {
                    until_ns: context.time_ns.saturating_add(nanoseconds(wait.max(MIN_WAIT))),
                },
                Next::Done => State::Done,
            };
        }
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let State::Due(op) = std::mem::replace(&mut self.state, State::Done) else {
            unreachable!("take follows a successful peek")
        };
        let invocation = assign(context, op);
        self.state = State::InFlight(invocation.process.clone());
        invocation
    }

    fn update(&mut self, _: &Context<'_>, event: &Event) {
        if matches!(&self.state, State::InFlight(process) if *process == event.process) {
            self.state = State::Idle(Some(event.clone()));
        }
    }
}
