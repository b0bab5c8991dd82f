//! A [`Model`] whose transitions come from a program.
//!
//! - **States are handles**: integers that the program assigns, with 0 for the initial state. A
//!   step may lead to several states, so the search's state is a set of handles (the subset
//!   construction).
//! - **Transitions are cached.** A round trip costs far more than a step, so a cache miss also
//!   requests the transitions that the search will probably need next ([`crate::transitions`]).
//! - **Each search thread runs its own process of the program**, up to `MAX_PROCESSES`, beyond
//!   which threads share them. Handles are valid only within one process, so each partition of the
//!   history (usually a key) stays with the process of the thread that first searched it.
//! - **Some steps are speculative**: no real order may reach their state. An error in one is not
//!   the user's, and ends only the search that asked. If the program dies or hangs there, the check
//!   begins again with fewer such steps.
//! - **Failures are deferred.** [`Model::step`] cannot fail, so the first failure is stored and all
//!   uncached steps are then refused, which ends the search. The verdict of that search is
//!   discarded, and the failure is returned instead. The same happens if an answer is still missing
//!   well after the time limit, except that the verdict is then unknown.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use labrys_checker::linearizable::{self, check_with};
use labrys_checker::model::{Independence, Mention};
use labrys_checker::verdict::{CheckVerdict, Validity};
use labrys_checker::{Budget, Context, Linearizable, Meaning, Model, ModelError};
use labrys_history::{EventKind, Operation, Value};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use crate::checker::{is_cancelled, out_of_budget};
use crate::process::{Failure, Include, Program};
use crate::real_time_order::Span;
use crate::transitions::{Source, Transitions};
use crate::wire::{self, BATCH, OperationsResponse};
use crate::worker::{Stop, Worker, is_past};

const MAX_PROCESSES: usize = 8;
/// The least and the greatest number of transitions that are requested again from each process, to
/// detect a nondeterministic `step`.
const RECHECKED: (usize, usize) = (16, 20_000);
/// Beyond the least number, the recheck may take the duration of the search divided by this.
const RECHECK_TIME_DIVISOR: u32 = 8;
/// Estimated memory for each state, in the cache and in the program.
const STATE_BYTES: usize = 1 << 10;
const STATES_DESCRIBED: usize = 5;

/// Sorted, without duplicates.
type Handles = SmallVec<u32, 4>;

/// Checks `operations`, which must be in order of invocation, for linearizability.
pub(crate) fn check(
    program: &Program,
    operations: &[Operation],
    context: &Context<'_>,
) -> Result<CheckVerdict, Failure> {
    match check_until_stopped(program, operations, context) {
        Ok(verdict) => Ok(verdict),
        Err(Stop::Failed(failure)) => Err(failure),
        Err(Stop::OutOfTime) => {
            Ok(out_of_budget(Linearizable::NAME, &out_of_time(&context.budget)))
        }
    }
}

/// Returns whether a store that drops every update could not have given the results of
/// `operations`. An error in `step` counts as a refusal.
pub(crate) fn shows_update(program: &Program, operations: &[Operation], budget: Budget) -> bool {
    let shows = |operations: &[Operation]| {
        ProgramModel::new(program, operations, budget)
            .map_or(true, |model| linearizable::shows_update(&model, operations))
    };
    // The first operations nearly always suffice, and sending them all takes long.
    operations.split_at_checked(BATCH).is_some_and(|(first, _)| shows(first)) || shows(operations)
}

fn out_of_time(budget: &Budget) -> String {
    match budget.time {
        Some((_, limit)) if !is_cancelled(budget) => format!("the time limit of {limit:?} ran out"),
        _ => "the check was cancelled".to_owned(),
    }
}

fn check_until_stopped(
    program: &Program,
    operations: &[Operation],
    context: &Context<'_>,
) -> Result<CheckVerdict, Stop> {
    let started = Instant::now();
    let mut model = ProgramModel::new(program, operations, context.budget)?;
    let mut verdict = search(&mut model, operations, context)?;
    if program.hello.recheck != Some(false) {
        let time = started.elapsed() / RECHECK_TIME_DIVISOR;
        for server in 0..model.servers.len() {
            model.with_started(server, |server| model.recheck(server, time));
        }
    }
    let failures = operations.len() - model.call_of.len();
    if failures > 0 {
        verdict.not_checked.push(format!(
            "the errors of {failures} failed operations. The model gets them with `include = \
             [\"failed\"]`"
        ));
    }
    model.stop.into_inner().map_or(Ok(verdict), Err)
}

/// Searches, and begins again whenever the program turns out to need other treatment.
fn search<'p, 'h>(
    model: &mut ProgramModel<'p, 'h>,
    operations: &[Operation<'h>],
    context: &Context<'p>,
) -> Result<CheckVerdict, Stop> {
    let program = model.program;
    let of_rechecks = program.without_process();
    loop {
        let recheck = |mended: &[Operation], changed, context: &Context<'_>| {
            check_mended(model, &of_rechecks, mended, changed, context)
        };
        let verdict = check_with(model, operations, context, &recheck)
            .map_err(|error| Failure::from(error.to_string()))?;
        let has_branched = model.has_branched.load(Ordering::Relaxed);
        if model.has_died_speculating.load(Ordering::Relaxed) {
            let deaths = model.deaths + 1;
            *model =
                ProgramModel { deaths, ..ProgramModel::new(program, operations, context.budget)? };
        } else if has_branched && model.calls.iter().any(|call| call.is_read_only) {
            // The model turned out to be nondeterministic, so the search's states are sets of model
            // states. A read leaves each model state unchanged, but can rule some out and so shrink
            // the set. Search again, without treating any call as read-only.
            model.calls.iter_mut().for_each(|call| call.is_read_only = false);
        } else {
            return Ok(verdict);
        }
    }
}

/// See [`linearizable::Recheck`]. `program` has processes of its own, because it may fail on an
/// operation without a result, and that must not affect the verdict on the `original` history.
fn check_mended(
    original: &ProgramModel,
    program: &Program,
    operations: &[Operation],
    changed: u64,
    context: &Context<'_>,
) -> Option<CheckVerdict> {
    let checked = ProgramModel::new(program, operations, context.budget).and_then(|mut model| {
        let verdict = search(&mut model, operations, context)?;
        model.expect_running().map(|()| (model, verdict))
    });
    let (model, verdict) = match checked {
        Ok(checked) => checked,
        Err(Stop::OutOfTime) => return Some(out_of_budget(Linearizable::NAME, "")),
        Err(Stop::Failed(_)) => return None,
    };
    if let Some(first) = model.servers[0].lock().unwrap_or_else(PoisonError::into_inner).take() {
        first.worker.release();
    }
    let Call { operation, was_accepted, .. } = &model.calls[*model.call_of.get(&changed)? as usize];
    let changes = |other: &Call| {
        other.operation.f() == operation.f() && other.has_changed_state.load(Ordering::Relaxed)
    };
    // A model that refuses every update without a result cannot say what it might have done.
    let is_telling = verdict.validity != Validity::Invalid
        || was_accepted.load(Ordering::Relaxed)
        || !original.calls.iter().any(changes);
    is_telling.then_some(verdict)
}

/// A class of operations that the program cannot tell apart.
struct Call<'h> {
    /// The first operation of the class. Its ID represents the whole class in the protocol.
    operation: Operation<'h>,
    members: String,
    is_read_only: bool,
    /// Its values, if the program names them.
    values: Option<Value>,
    partition: usize,
    /// Whether the search has taken this call in some state.
    was_accepted: AtomicBool,
    has_changed_state: AtomicBool,
}

#[derive(Default)]
struct Partition {
    key: Option<Value>,
    calls: Vec<u32>,
    /// Its operations, in order of invocation.
    spans: Vec<Span>,
    server: OnceLock<usize>,
}

/// A process, and the transitions of the partitions that it serves.
struct Server<'p> {
    worker: Worker<'p>,
    transitions: FxHashMap<usize, Transitions>,
}

impl<'p> Server<'p> {
    fn start(program: &'p Program, budget: Budget<'p>) -> Server<'p> {
        Server { worker: Worker::start(program, budget), transitions: FxHashMap::default() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The process that knows the handles. For the initial state, which every process knows, this
    /// is 0.
    server: usize,
    handles: Handles,
}

struct ProgramModel<'p, 'h> {
    program: &'p Program,
    budget: Budget<'p>,
    calls: Vec<Call<'h>>,
    /// Index into `calls`, by operation ID. Operations that the model does not see have no entry.
    call_of: FxHashMap<u64, u32>,
    partitions: Vec<Partition>,
    /// Started on first use.
    servers: Vec<Mutex<Option<Server<'p>>>>,
    /// Whether some step led to several states.
    has_branched: AtomicBool,
    /// How often the program has died in a speculative step, in earlier attempts at this check.
    /// After once, only explanations speculate; after twice, nothing does.
    deaths: usize,
    has_died_speculating: AtomicBool,
    stop: OnceLock<Stop>,
}

impl<'p, 'h> ProgramModel<'p, 'h> {
    fn new(
        program: &'p Program,
        operations: &[Operation<'h>],
        budget: Budget<'p>,
    ) -> Result<Self, Stop> {
        let include = &program.hello.include;
        let is_seen = |operation: &&Operation| {
            operation.completion().kind() != EventKind::Fail || include.contains(&Include::Failed)
        };
        let mut calls = Vec::new();
        let mut call_of = FxHashMap::default();
        let mut spans = Vec::new();
        let mut by_members: FxHashMap<String, u32> = FxHashMap::default();
        for &operation in operations.iter().filter(is_seen) {
            let call = *by_members.entry(wire::members(&operation, include)).or_insert_with_key(
                |members| {
                    calls.push(Call {
                        operation,
                        members: members.clone(),
                        is_read_only: false,
                        values: None,
                        partition: 0,
                        was_accepted: AtomicBool::new(false),
                        has_changed_state: AtomicBool::new(false),
                    });
                    calls.len() as u32 - 1
                },
            );
            call_of.insert(operation.invoke_index(), call);
            spans.push(Span {
                call,
                invoked_at: operation.invoked_at(),
                completed_at: operation.completed_at(),
            });
        }
        let mut first = Server::start(program, budget);
        let mut partitions = classify(&mut first.worker, &mut calls)?;
        for span in spans {
            partitions[calls[span.call as usize].partition].spans.push(span);
        }
        let others = (1..rayon::current_num_threads().min(MAX_PROCESSES)).map(|_| None);
        let servers = std::iter::once(Some(first)).chain(others).map(Mutex::new).collect();
        Ok(ProgramModel {
            program,
            budget,
            calls,
            call_of,
            partitions,
            servers,
            has_branched: AtomicBool::new(false),
            deaths: 0,
            has_died_speculating: AtomicBool::new(false),
            stop: OnceLock::new(),
        })
    }

    fn id(&self, call: u32) -> u64 {
        self.calls[call as usize].operation.invoke_index()
    }

    /// Returns the index of the server of `partition`. On first use, chooses the server and sends
    /// it the partition's operations.
    fn server_of(&self, partition: usize) -> usize {
        let Partition { server, calls, .. } = &self.partitions[partition];
        *server.get_or_init(|| {
            let number = rayon::current_thread_index().unwrap_or(0) % self.servers.len();
            if number > 0 && self.stop.get().is_none() {
                let mut slot = self.servers[number].lock().unwrap_or_else(PoisonError::into_inner);
                let worker = &mut slot
                    .get_or_insert_with(|| Server::start(self.program, self.budget))
                    .worker;
                self.record(calls.chunks(BATCH).try_for_each(|batch| {
                    define(worker, batch.iter().map(|&call| &self.calls[call as usize])).map(drop)
                }));
            }
            number
        })
    }

    /// Runs `action` on a server. Returns `None` if the server was never started, or if `action`
    /// fails, in which case the failure is recorded.
    fn with_started<T>(
        &self,
        server: usize,
        action: impl FnOnce(&mut Server) -> Result<T, Stop>,
    ) -> Option<T> {
        let mut slot = self.servers[server].lock().unwrap_or_else(PoisonError::into_inner);
        self.record(action(slot.as_mut()?))
    }

    fn record<T>(&self, result: Result<T, Stop>) -> Option<T> {
        result.map_err(|stop| self.stop.set(stop)).ok()
    }

    /// Fails if any server has stopped. Cached transitions remain available, so that the search
    /// sees a consistent model.
    fn expect_running(&self) -> Result<(), Stop> {
        self.stop.get().cloned().map_or(Ok(()), Err)
    }

    /// Returns the states that `call` can lead to from `handles`.
    fn successors(&self, server: &mut Server, handles: &[u32], call: u32) -> Result<Handles, Stop> {
        let Call { partition, is_read_only, .. } = self.calls[call as usize];
        let transitions = server
            .transitions
            .entry(partition)
            .or_insert_with(|| Transitions::new(&self.partitions[partition].spans));
        for &handle in handles {
            let next = loop {
                if let Some(next) = transitions.take(handle, call) {
                    break next;
                }
                self.expect_running()?;
                server.worker.fetch(transitions, (handle, call), |call| self.id(call))?;
            };
            if is_read_only && next.iter().any(|&next| next != handle) {
                let problem =
                    "it calls the operation read-only, but `step` changed the state".to_owned();
                return Err(Failure { problem, operation: Some(self.id(call)) }.into());
            }
        }
        Ok(self.known_successors(transitions, handles, call))
    }

    /// Returns the states that `call` is known to lead to from `handles`.
    fn known_successors(&self, transitions: &Transitions, handles: &[u32], call: u32) -> Handles {
        let steps = || {
            let next = |&from: &u32| {
                transitions.get(from, call).into_iter().flatten().map(move |&to| (from, to))
            };
            handles.iter().flat_map(next)
        };
        // The search itself tries leaving out an operation of unknown outcome. If the set had that
        // possibility too, each such operation would double it.
        let is_optional =
            self.calls[call as usize].operation.completion().kind() == EventKind::Info;
        let drops_unchanged = is_optional && steps().any(|(from, to)| from != to);
        if steps().any(|(from, to)| from != to) {
            self.calls[call as usize].has_changed_state.store(true, Ordering::Relaxed);
        }
        let kept = steps().filter(|(from, to)| !drops_unchanged || from != to);
        sorted(kept.map(|(_, to)| to).collect())
    }

    /// Returns the state with these `handles`, which `call` has led to, unless there are none.
    fn reached(&self, server: usize, handles: Handles, call: u32) -> Option<State> {
        if handles.is_empty() {
            return None;
        }
        self.calls[call as usize].was_accepted.store(true, Ordering::Relaxed);
        if handles.len() > 1 {
            self.has_branched.store(true, Ordering::Relaxed);
        }
        Some(if *handles == [0] { self.init() } else { State { server, handles } })
    }

    /// Answers those of `steps` that fit into one request, or returns `None` if the program
    /// responds with an error. All steps belong to `partition`.
    fn speculative_successors<'s>(
        &self,
        Server { worker, transitions }: &mut Server,
        partition: usize,
        steps: impl Iterator<Item = (&'s State, u32)>,
    ) -> Result<Option<Vec<(Handles, u32)>>, Stop> {
        let spans = &self.partitions[partition].spans;
        let transitions = transitions.entry(partition).or_insert_with(|| Transitions::new(spans));
        let steps: Vec<_> = steps.take(worker.max_steps()).collect();
        let members = |&(state, call): &(&'s State, u32)| {
            state.handles.iter().map(move |&handle| (handle, call))
        };
        let mut missing: Vec<(u32, u32)> = steps.iter().flat_map(members).collect();
        missing.retain(|&(handle, call)| transitions.get(handle, call).is_none());
        for batch in missing.chunks(worker.max_steps()) {
            self.expect_running()?;
            let asked = batch.iter().map(|&(handle, call)| (Source::State(handle), self.id(call)));
            let answers = worker.try_steps(asked).inspect_err(|stop| {
                self.has_died_speculating
                    .fetch_or(matches!(stop, Stop::Failed(_)), Ordering::Relaxed);
            });
            let Ok(answers) = answers? else { return Ok(None) };
            for (&(handle, call), answer) in batch.iter().zip(answers) {
                transitions.insert(handle, call, answer);
            }
        }
        let after = |&(state, call): &(&State, u32)| {
            (self.known_successors(transitions, &state.handles, call), call)
        };
        Ok(Some(steps.iter().map(after).collect()))
    }

    fn describe(&self, server: usize, subject: &str, number: u64) -> Option<String> {
        let describe = |server: &mut Server| {
            self.expect_running()?;
            server.worker.describe(subject, number)
        };
        self.with_started(server, describe).flatten()
    }

    /// Returns whether the model accepts some operation with the function of `call`, in the states
    /// that are known to have been tried.
    fn knows_function(&self, call: u32) -> bool {
        let Call { operation, partition, .. } = &self.calls[call as usize];
        let is_accepted = |other: &Call| {
            other.was_accepted.load(Ordering::Relaxed) && other.operation.f() == operation.f()
        };
        let is_accepted_initially = |server: &mut Server| {
            // The search may not need this step, so neither an error nor the time limit counts.
            let answer = server.worker.try_steps([(Source::State(0), self.id(call))].into_iter());
            Ok(!matches!(answer, Ok(Ok(states)) if states[0].is_empty()))
        };
        self.calls.iter().any(is_accepted)
            || self.with_started(self.server_of(*partition), is_accepted_initially) != Some(false)
    }

    /// Requests some of the cached transitions again, in another order, and fails if a response
    /// differs.
    fn recheck(
        &self,
        Server { worker, transitions }: &mut Server,
        time: Duration,
    ) -> Result<(), Stop> {
        self.expect_running()?;
        let stride = transitions
            .values()
            .map(|known| known.steps().len())
            .sum::<usize>()
            .div_ceil(RECHECKED.1);
        let mut steps: Vec<(u32, u32)> =
            transitions.values().flat_map(Transitions::steps).step_by(stride.max(1)).collect();
        steps.sort_unstable_by(|a, b| b.cmp(a));
        let started = Instant::now();
        let mut rest = &steps[..];
        let is_over = |rest: &[(u32, u32)]| {
            steps.len() - rest.len() >= RECHECKED.0 && started.elapsed() > time
        };
        while !(rest.is_empty() || is_over(rest) || is_past(&self.budget, Duration::ZERO)) {
            let batch;
            (batch, rest) = rest.split_at(rest.len().min(worker.max_steps()));
            let answers = match worker
                .try_steps(batch.iter().map(|&(state, call)| (Source::State(state), self.id(call))))
            {
                Err(Stop::OutOfTime) => break,
                answers => answers??,
            };
            for (&(state, call), answer) in batch.iter().zip(answers) {
                let first = transitions[&self.calls[call as usize].partition].get(state, call);
                if first.map(|first| sorted(first.into())) != Some(sorted(answer.into())) {
                    let problem = format!(
                        "it gave two different results for the same state and operation. `step` \
                         must depend only on its arguments and must not change them, and states \
                         must compare by value{}",
                        worker
                            .describe("state", state.into())?
                            .map(|state| format!("\nState: {state}"))
                            .unwrap_or_default()
                    );
                    return Err(Failure { problem, operation: Some(self.id(call)) }.into());
                }
            }
        }
        Ok(())
    }
}

fn define<'c, 'h: 'c>(
    worker: &mut Worker,
    calls: impl Iterator<Item = &'c Call<'h>>,
) -> Result<OperationsResponse, Stop> {
    worker.request(wire::operations_request(
        calls.map(|call| (call.operation.invoke_index(), &call.members)),
    ))
}

/// Sends all calls to `worker`, and stores in each call the program's answer: its partition and
/// whether it is read-only. Returns the partitions, without their spans.
fn classify(worker: &mut Worker, calls: &mut [Call]) -> Result<Vec<Partition>, Stop> {
    let mut partitions: Vec<Partition> = Vec::new();
    let mut by_key: FxHashMap<Option<Value>, usize> = FxHashMap::default();
    for (batch, first) in calls.chunks_mut(BATCH).zip((0..).step_by(BATCH)) {
        let OperationsResponse { partitions: keys, read_only, values } =
            define(worker, batch.iter())?;
        let keys = keys.unwrap_or_else(|| vec![Value::Nil; batch.len()]);
        let read_only = read_only.unwrap_or_else(|| vec![false; batch.len()]);
        wire::expect_length("partitions", &keys, batch.len())?;
        wire::expect_length("read_only", &read_only, batch.len())?;
        if let Some(values) = values {
            wire::expect_length("values", &values, batch.len())?;
            batch.iter_mut().zip(values).for_each(|(call, values)| call.values = Some(values));
        }
        for (position, (call, key)) in batch.iter_mut().zip(keys).enumerate() {
            call.is_read_only = read_only[position];
            call.partition =
                *by_key.entry(Some(key).filter(|key| !key.is_nil())).or_insert_with_key(|key| {
                    partitions.push(Partition { key: key.clone(), ..Partition::default() });
                    partitions.len() - 1
                });
            partitions[call.partition].calls.push(first + position as u32);
        }
    }
    // Either every operation has a partition or none has. Otherwise an operation without one, e.g.
    // a scan of all keys, would be checked separately from the operations that it interacts with.
    if let (Some(&unnamed), 2..) = (by_key.get(&None), partitions.len()) {
        let problem = "it gave this operation no partition, but gave one to others".to_owned();
        let operation = Some(calls[partitions[unnamed].calls[0] as usize].operation.invoke_index());
        return Err(Failure { problem, operation }.into());
    }
    Ok(partitions)
}

fn sorted(mut handles: Handles) -> Handles {
    handles.sort_unstable();
    handles.dedup();
    handles
}

impl Model for ProgramModel<'_, '_> {
    type State = State;
    type Call = u32;

    fn name(&self) -> &str {
        self.program.name()
    }

    fn init(&self) -> State {
        State { server: 0, handles: Handles::from([0]) }
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<u32>, ModelError> {
        Ok(match (self.call_of.get(&operation.invoke_index()), operation.completion().kind()) {
            (None, _) => Meaning::Nothing,
            (Some(&call), EventKind::Info) => Meaning::Crashed(call),
            (Some(&call), _) => Meaning::Completed(call),
        })
    }

    fn partition(&self, operation: &Operation) -> Option<Value> {
        // An operation that the model does not see is counted with the first partition.
        let call = self.call_of.get(&operation.invoke_index());
        self.partitions
            .get(call.map_or(0, |&call| self.calls[call as usize].partition))?
            .key
            .clone()
    }

    fn step(&self, state: &State, &call: &u32) -> Option<State> {
        let server = self.server_of(self.calls[call as usize].partition);
        let handles =
            self.with_started(server, |server| self.successors(server, &state.handles, call))?;
        self.reached(server, handles, call)
    }

    fn speculate(
        &self,
        steps: &mut dyn Iterator<Item = (&State, &u32)>,
    ) -> Option<Vec<Option<State>>> {
        let first = steps.next().filter(|_| self.deaths < 2)?;
        let partition = self.calls[*first.1 as usize].partition;
        let server = self.server_of(partition);
        let steps = std::iter::once(first).chain(steps).map(|(state, &call)| (state, call));
        let answers = self.with_started(server, |server| {
            self.speculative_successors(server, partition, steps)
        })??;
        Some(
            answers
                .into_iter()
                .map(|(handles, call)| self.reached(server, handles, call))
                .collect(),
        )
    }

    fn is_fragile(&self) -> bool {
        self.deaths > 0
    }

    fn mentions(&self, &call: &u32) -> Vec<Mention> {
        let Call { operation, values, .. } = &self.calls[call as usize];
        let Some(values) = values else {
            return wire::mentions(operation, &self.program.hello.include);
        };
        let mut mentions = Vec::new();
        wire::add_mentions(&mut mentions, values);
        mentions
    }

    fn independence(&self) -> Independence {
        if self.program.hello.independent_values {
            Independence::Declared
        } else {
            Independence::Undeclared
        }
    }

    fn report_false_independence(&self, reason: &str) {
        self.record::<()>(Err(Failure::from(reason.to_owned()).into()));
    }

    fn refusal(&self, state: &State, &call: &u32) -> String {
        // An operation whose `f` the model does not handle is rejected just like one with a wrong
        // result. To help the user tell these apart, add a hint if the model never accepted any
        // operation with this `f`.
        let hint = if self.knows_function(call) {
            String::new()
        } else {
            let f = self.calls[call as usize].operation.f();
            format!(
                "; the model accepted no `{f}` in any state: either this result is wrong, or \
                 `step` does not handle `{f}`"
            )
        };
        format!("impossible with {}{hint}", self.describe_state(state))
    }

    fn is_pure(&self, &call: &u32) -> bool {
        self.calls[call as usize].is_read_only
    }

    fn heap_bytes(&self, _: &State) -> usize {
        STATE_BYTES
    }

    fn describe_call(&self, &call: &u32) -> String {
        // The first process knows every operation.
        let Call { operation, partition, .. } = &self.calls[call as usize];
        self.describe(0, "operation", operation.invoke_index())
            .unwrap_or_else(|| wire::describe(operation, self.partitions[*partition].key.as_ref()))
    }

    fn describe_state(&self, state: &State) -> String {
        let describe = |&handle: &u32| {
            self.describe(state.server, "state", handle.into())
                .unwrap_or_else(|| format!("number {handle}"))
        };
        // Sort by description, for a deterministic report: the order of the handles depends on the
        // scheduling of threads.
        let mut texts: Vec<String> = state.handles.iter().map(describe).collect();
        texts.sort_unstable();
        if texts.len() > STATES_DESCRIBED {
            let more = texts.split_off(STATES_DESCRIBED).len();
            texts.push(format!("{more} more"));
        }
        format!("state = {}", texts.join(" or "))
    }
}
