//! A running model: its process, the requests to it, and their size and time limits.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use labrys_checker::Budget;
use rustc_hash::FxHashMap;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::checker::is_cancelled;
use crate::process::{Failure, Process, Program};
use crate::transitions::{Limits, Source, Transitions};
use crate::wire;

/// How long after the time limit requests are still answered. Searches and explanations stop by
/// themselves before that, so that the program is never cut off under a proven violation.
const OVERTIME: Duration = Budget::OVERRUN.saturating_add(Duration::from_secs(1));
/// The time that the guesses in a row may take: twice the fastest round trip, within these bounds.
const SPARE_TIME: (Duration, Duration) = (Duration::from_micros(100), Duration::from_millis(1));
/// Beyond this many spare steps, handling them here costs more than a round trip.
const MAX_SPARE_STEPS: usize = 96;
/// The time that a request should take at most.
const REQUEST_TIME: Duration = Duration::from_millis(20);
/// A request that takes this long has slow steps. A busy machine alone rarely delays one so much.
const SLOW_REQUEST: Duration = Duration::from_millis(200);
const MAX_STEPS: usize = 2_000;
/// After this many errors in guessed steps, only the steps that the search needs are requested.
const MAX_WRONG_GUESSES: usize = 100;

/// Why a worker answers no more requests.
#[derive(Clone, Debug)]
pub(crate) enum Stop {
    Failed(Failure),
    /// The check's time limit ran out, or the check was cancelled.
    OutOfTime,
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StepResponse {
    /// Null counts as empty: Go encodes an empty slice that way.
    states: Vec<Option<Vec<u32>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DescribeResponse {
    text: Option<String>,
}

/// Measures a model's speed, to choose the size of requests. It uses the fastest recent requests,
/// because a busy machine only adds time.
struct Pace {
    per_step: Duration,
    per_request: Duration,
    /// It doubles after a quick request, and falls after a slow one, in case only some steps are
    /// slow.
    max_steps: usize,
}

impl Pace {
    fn record(&mut self, steps: usize, elapsed: Duration) {
        let forgotten = self.per_step + self.per_step / 64;
        self.per_step = forgotten.min(elapsed / steps as u32).max(Duration::from_nanos(64));
        self.per_request = self.per_request.min(elapsed);
        self.max_steps = if elapsed < SLOW_REQUEST {
            MAX_STEPS.min(2 * self.max_steps)
        } else {
            steps.div_ceil(2)
        };
    }

    fn spare_steps(&self) -> usize {
        let time = (2 * self.per_request).clamp(SPARE_TIME.0, SPARE_TIME.1);
        MAX_SPARE_STEPS.min(time.div_duration_f64(self.per_step) as usize)
    }
}

pub(crate) struct Worker<'p> {
    program: &'p Program,
    budget: Budget<'p>,
    process: Result<Process, Stop>,
    pace: Pace,
    wrong_guesses: usize,
    descriptions: FxHashMap<String, Option<String>>,
}

impl<'p> Worker<'p> {
    /// Starts a process. If that fails, each request returns the failure.
    pub fn start(program: &'p Program, budget: Budget<'p>) -> Worker<'p> {
        let process = program.start().map(|(process, _)| process).map_err(Stop::Failed);
        let pace = Pace { per_step: program.timeout, per_request: program.timeout, max_steps: 1 };
        Worker {
            program,
            budget,
            process,
            pace,
            wrong_guesses: 0,
            descriptions: FxHashMap::default(),
        }
    }

    /// Offers the process to the next check of the program, unless it has stopped.
    pub fn release(self) {
        if let Ok(process) = self.process {
            self.program.reuse(process);
        }
    }

    /// Returns the number of steps that the next request should have at most.
    pub fn max_steps(&self) -> usize {
        (REQUEST_TIME.div_duration_f64(self.pace.per_step) as usize).clamp(1, self.pace.max_steps)
    }

    /// Returns the response, or the error with which the program responded. `items` is the number
    /// of things that it must work on.
    fn try_request<T: DeserializeOwned>(
        &mut self,
        request: String,
        items: usize,
    ) -> Result<Result<T, Failure>, Stop> {
        let process = self.process.as_mut().map_err(|stop| stop.clone())?;
        let timeout = self.program.timeout;
        // Many slow steps in one request must not look like one that hangs.
        let deadline = Instant::now() + timeout + timeout / 100 * (items.saturating_sub(1) as u32);
        let is_late = || is_past(&self.budget, OVERTIME);
        let answered = if is_late() {
            Ok(None)
        } else {
            process.ask(request, &|| is_late() || Instant::now() >= deadline)
        };
        let stop = match answered {
            Ok(Some(response)) => return Ok(response),
            Ok(None) if is_late() => Stop::OutOfTime,
            Ok(None) => {
                Stop::Failed(process.interrupt(&format!("it did not answer within {timeout:?}")))
            }
            Err(failure) => Stop::Failed(failure),
        };
        self.process = Err(stop.clone());
        Err(stop)
    }

    pub fn request<T: DeserializeOwned>(&mut self, request: String) -> Result<T, Stop> {
        Ok(self.try_request(request, 1)??)
    }

    /// Returns the states that each step leads to, or the error with which the program responded. A
    /// step is a source and an operation's ID.
    pub fn try_steps(
        &mut self,
        steps: impl ExactSizeIterator<Item = (Source, u64)>,
    ) -> Result<Result<Vec<Vec<u32>>, Failure>, Stop> {
        let count = steps.len();
        let started = Instant::now();
        let mut request = r#"{"request":"step","steps":"#.to_owned();
        wire::list(&mut request, ['[', ']'], steps.enumerate(), |out, (position, (source, id))| {
            // Writing to a `String` cannot fail.
            let _ = match source {
                Source::State(state) => write!(out, "[{state},{id}]"),
                Source::EndOf(earlier) => write!(out, "[-{},{id}]", position - earlier),
            };
        });
        let response = self.try_request::<StepResponse>(request + "}", count)?;
        self.pace.record(count, started.elapsed());
        if let Ok(StepResponse { states }) = &response {
            wire::expect_length("states", states, count)?;
        }
        Ok(response
            .map(|response| response.states.into_iter().map(Option::unwrap_or_default).collect()))
    }

    /// Adds a missing transition to `transitions`, together with others that the search may need.
    /// `id` returns a call's ID.
    pub fn fetch(
        &mut self,
        transitions: &mut Transitions,
        (state, call): (u32, u32),
        id: impl Fn(u32) -> u64,
    ) -> Result<(), Stop> {
        let may_guess =
            self.wrong_guesses < MAX_WRONG_GUESSES && !is_past(&self.budget, Duration::ZERO);
        let spare = self.pace.spare_steps();
        let total = if may_guess && spare > 0 { self.max_steps() } else { 1 };
        let mut steps = transitions.plan(
            state,
            call,
            Limits { spare, total, is_relative: self.program.hello.relative },
        );
        loop {
            match self.try_steps(steps.iter().map(|step| (step.source, id(step.call))))? {
                Ok(answers) => {
                    transitions.store(&steps, &answers);
                    return Ok(());
                }
                Err(failure) if steps.len() == 1 => return Err(failure.into()),
                // A guess may combine a state and an operation that cannot meet, and that the model
                // is not prepared for.
                Err(_) => {
                    self.wrong_guesses += 1;
                    steps.truncate(1);
                }
            }
        }
    }

    /// Returns the program's text for a `"state"` or an `"operation"`, or `None` if it has none or
    /// the time is up.
    pub fn describe(&mut self, subject: &str, number: u64) -> Result<Option<String>, Stop> {
        let request = format!(r#"{{"request":"describe","{subject}":{number}}}"#);
        if let Some(known) = self.descriptions.get(&request) {
            return Ok(known.clone());
        }
        let text = match self.request::<DescribeResponse>(request.clone()) {
            Ok(response) => response.text,
            Err(Stop::OutOfTime) => None,
            Err(failed @ Stop::Failed(_)) => return Err(failed),
        };
        self.descriptions.insert(request, text.clone());
        Ok(text)
    }
}

/// Returns whether the check was cancelled, or its time limit ran out at least `overtime` ago.
pub(crate) fn is_past(budget: &Budget, overtime: Duration) -> bool {
    is_cancelled(budget)
        || budget.time.is_some_and(|(clock, limit)| clock() >= limit.saturating_add(overtime))
}
