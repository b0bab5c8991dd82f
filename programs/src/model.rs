//! A [`Model`] whose transitions come from a program.
//!
//! - **States are handles**: integers that the program assigns, with 0 for the initial state. A step may lead to several states, so
//!   the search's state is a set of handles (the subset construction).
//! - **Transitions are cached.** A round trip costs far more than a step, so a cache miss also requests the transitions of the
//!   neighbouring operations.
//! - **Each search thread runs its own process of the program**, up to `MAX_PROCESSES`, beyond which threads share them. Handles are
//!   valid only within one process, so each partition of the history (usually a key) stays with the process of the thread that first
//!   searched it.
//! - **Failures are deferred.** [`Model::step`] cannot fail, so the first failure is stored and all uncached steps are then refused,
//!   which ends the search. The verdict of that search is discarded, and the failure is returned instead.

use std::collections::hash_map::Entry;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

use labrys_checker::linearizable::check_with;
use labrys_checker::verdict::CheckVerdict;
use labrys_checker::{Context, Meaning, Model, ModelError};
use labrys_history::{EventKind, Operation, Value};
use rustc_hash::FxHashMap;
use serde::Deserialize;
use smallvec::SmallVec;

use crate::process::{Failure, Include, Process, Program};
use crate::wire::{self, BATCH, OperationsResponse};

const MAX_PROCESSES: usize = 8;
/// If a partition has at most this many distinct operations, a cache miss requests the transitions of all of them.
const SMALL_PARTITION: usize = 48;
/// In a partition larger than `SMALL_PARTITION`, a cache miss also requests the transitions of this many operations before and after the
/// operation that missed, in invocation order.
const NEIGHBOURS: usize = 6;
/// Maximum number of transitions that are requested again from each process, to detect a nondeterministic `step`.
const MAX_RECHECKED: usize = 20_000;
/// Estimated memory for each state, in the cache and in the program.
const STATE_BYTES: usize = 1 << 10;
const STATES_DESCRIBED: usize = 5;

/// Sorted, without duplicates.
type Handles = SmallVec<[u32; 4]>;

/// Checks `operations`, which must be in order of invocation, for linearizability.
pub(crate) fn check(
    program: &Program,
    operations: &[Operation],
    context: &Context<'_>,
) -> Result<CheckVerdict, Failure> {
    let mut model = ProgramModel::new(program, operations)?;
    let run =
        |model: &ProgramModel| check_with(model, operations, context).map_err(|error| error.to_string());
    let mut verdict = run(&model)?;
    if model.has_branched.load(Ordering::Relaxed) && model.calls.iter().any(|call| call.is_read_only) {
        // The model turned out to be nondeterministic, so the search's states are sets of model states. A read leaves each model state
        // unchanged, but can rule some out and so shrink the set. Search again, without treating any call as read-only.
        model.calls.iter_mut().for_each(|call| call.is_read_only = false);
        verdict = run(&model)?;
    }
    for worker in 0..model.workers.len() {
        model.with_started(worker, |worker| worker.repeat(program));
    }
    verdict
        .statistics
        .insert("failures-not-checked".to_owned(), (operations.len() - model.call_of.len()).into());
    model.failure.into_inner().map_or(Ok(verdict), Err)
}

/// A class of operations that the program cannot tell apart.
struct Call<'h> {
    /// The first operation of the class. Its ID represents the whole class in the protocol.
    operation: Operation<'h>,
    members: String,
    is_read_only: bool,
    partition: usize,
    /// Position in [`Partition::calls`].
    rank: usize,
}

struct Partition {
    key: Option<Value>,
    calls: Vec<usize>,
    worker: OnceLock<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The process that knows the handles. For the initial state, which every process knows, this is 0.
    worker: usize,
    handles: Handles,
}

struct ProgramModel<'p, 'h> {
    program: &'p Program,
    calls: Vec<Call<'h>>,
    /// Index into `calls`, by operation ID. Operations that the model does not see have no entry.
    call_of: FxHashMap<u64, usize>,
    partitions: Vec<Partition>,
    /// Started on first use.
    workers: Vec<Mutex<Option<Worker>>>,
    /// Whether some step led to several states.
    has_branched: AtomicBool,
    failure: OnceLock<Failure>,
}

impl<'p, 'h> ProgramModel<'p, 'h> {
    fn new(program: &'p Program, operations: &[Operation<'h>]) -> Result<Self, Failure> {
        let include = &program.hello.include;
        let is_seen = |operation: &&Operation| {
            operation.completion().kind() != EventKind::Fail || include.contains(&Include::Failed)
        };
        let (mut calls, mut call_of) = (Vec::new(), FxHashMap::default());
        let mut by_members: FxHashMap<String, usize> = FxHashMap::default();
        for &operation in operations.iter().filter(is_seen) {
            let call = *by_members.entry(wire::members(&operation, include)).or_insert_with_key(|members| {
                let members = members.clone();
                calls.push(Call { operation, members, is_read_only: false, partition: 0, rank: 0 });
                calls.len() - 1
            });
            call_of.insert(operation.invoke_index(), call);
        }
        let mut first = Worker::start(program)?;
        let partitions = classify(program, &mut first, &mut calls)?;
        let others = (1..rayon::current_num_threads().min(MAX_PROCESSES)).map(|_| None);
        let workers = std::iter::once(Some(first)).chain(others).map(Mutex::new).collect();
        let (has_branched, failure) = (AtomicBool::new(false), OnceLock::new());
        Ok(ProgramModel { program, calls, call_of, partitions, workers, has_branched, failure })
    }

    /// Returns the index of the worker that serves `partition`. On first use, chooses the worker and sends it the partition's operations.
    fn worker_of(&self, partition: &Partition) -> usize {
        *partition.worker.get_or_init(|| {
            let number = rayon::current_thread_index().unwrap_or(0) % self.workers.len();
            if number > 0 && self.failure.get().is_none() {
                let mut slot = self.workers[number].lock().unwrap_or_else(PoisonError::into_inner);
                let worker = slot.take().map_or_else(|| Worker::start(self.program), Ok);
                *slot = self.record(worker.and_then(|mut worker| {
                    for batch in partition.calls.chunks(BATCH) {
                        worker.define(self.program, batch.iter().map(|&call| &self.calls[call]))?;
                    }
                    Ok(worker)
                }));
            }
            number
        })
    }

    /// Runs `action` on a worker. Returns `None` if the worker was never started, or if `action` fails, in which case the failure is
    /// recorded.
    fn with_started<T>(
        &self,
        worker: usize,
        action: impl FnOnce(&mut Worker) -> Result<T, Failure>,
    ) -> Option<T> {
        let mut slot = self.workers[worker].lock().unwrap_or_else(PoisonError::into_inner);
        let worker = slot.as_mut()?;
        worker.is_usable &= self.failure.get().is_none();
        self.record(action(worker))
    }

    fn record<T>(&self, result: Result<T, Failure>) -> Option<T> {
        result.map_err(|failure| self.failure.set(failure)).ok()
    }

    /// Returns the states that `call` can lead to from `handles`.
    fn successors(&self, worker: &mut Worker, handles: &[u32], call: &Call) -> Result<Handles, Failure> {
        let id = call.operation.invoke_index();
        let missing = handles.iter().filter(|&&handle| !worker.transitions.contains_key(&(handle, id)));
        let mut steps: Vec<(u32, u64)> = Vec::new();
        for &handle in missing {
            let all = &self.partitions[call.partition].calls;
            let reach = if all.len() <= SMALL_PARTITION { all.len() } else { NEIGHBOURS };
            let near = &all[call.rank.saturating_sub(reach)..all.len().min(call.rank + reach + 1)];
            let near = near.iter().map(|&other| (handle, self.calls[other].operation.invoke_index()));
            steps.extend(near.filter(|step| !worker.transitions.contains_key(step)));
        }
        for batch in steps.chunks(BATCH) {
            let responses = worker.step(self.program, batch)?;
            worker.transitions.extend(batch.iter().copied().zip(responses));
        }
        let mut after = Handles::new();
        for &handle in handles {
            let next = &worker.transitions[&(handle, id)];
            if call.is_read_only && next.iter().any(|&next| next != handle) {
                let problem = "it calls the operation read-only, but `step` changed the state".to_owned();
                return Err(Failure { problem, operation: Some(id) });
            }
            after.extend_from_slice(next);
        }
        Ok(sorted(after))
    }

    fn describe(&self, worker: usize, subject: &str, number: u64) -> Option<String> {
        self.with_started(worker, |worker| worker.describe(self.program, subject, number)).flatten()
    }
}

/// Sends all calls to `worker`, and stores in each call the program's answer: its partition and whether it is read-only. Returns the
/// partitions.
fn classify(program: &Program, worker: &mut Worker, calls: &mut [Call]) -> Result<Vec<Partition>, Failure> {
    let mut partitions: Vec<Partition> = Vec::new();
    let mut by_key: FxHashMap<Option<Value>, usize> = FxHashMap::default();
    for (batch, first) in calls.chunks_mut(BATCH).zip((0..).step_by(BATCH)) {
        let OperationsResponse { partitions: keys, read_only } = worker.define(program, batch.iter())?;
        let keys = keys.unwrap_or_else(|| vec![Value::Nil; batch.len()]);
        let read_only = read_only.unwrap_or_else(|| vec![false; batch.len()]);
        wire::expect_length("partitions", &keys, batch.len())?;
        wire::expect_length("read_only", &read_only, batch.len())?;
        for (position, (call, key)) in batch.iter_mut().zip(keys).enumerate() {
            call.is_read_only = read_only[position];
            call.partition = *by_key.entry(Some(key).filter(|key| !key.is_nil())).or_insert_with_key(|key| {
                partitions.push(Partition { key: key.clone(), calls: Vec::new(), worker: OnceLock::new() });
                partitions.len() - 1
            });
            let members = &mut partitions[call.partition].calls;
            call.rank = members.len();
            members.push(first + position);
        }
    }
    // Either every operation has a partition or none has. Otherwise an operation without one, e.g. a scan of all keys, would be checked
    // separately from the operations that it interacts with.
    if let (Some(&unnamed), 2..) = (by_key.get(&None), partitions.len()) {
        let problem = "it gave this operation no partition, but gave one to others".to_owned();
        let operation = Some(calls[partitions[unnamed].calls[0]].operation.invoke_index());
        return Err(Failure { problem, operation });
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
    type Call = usize;

    fn name(&self) -> &str {
        self.program.name()
    }

    fn init(&self) -> State {
        State { worker: 0, handles: Handles::from_slice(&[0]) }
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<usize>, ModelError> {
        Ok(match (self.call_of.get(&operation.invoke_index()), operation.completion().kind()) {
            (None, _) => Meaning::Nothing,
            (Some(&call), EventKind::Info) => Meaning::Crashed(call),
            (Some(&call), _) => Meaning::Completed(call),
        })
    }

    fn partition(&self, operation: &Operation) -> Option<Value> {
        // An operation that the model does not see is counted with the first partition.
        let call = self.call_of.get(&operation.invoke_index());
        self.partitions.get(call.map_or(0, |&call| self.calls[call].partition))?.key.clone()
    }

    fn step(&self, state: &State, &call: &usize) -> Option<State> {
        let call = &self.calls[call];
        let worker = self.worker_of(&self.partitions[call.partition]);
        let handles = self.with_started(worker, |worker| self.successors(worker, &state.handles, call))?;
        match *handles {
            [] => return None,
            [0] => return Some(self.init()),
            [_] => {}
            _ => self.has_branched.store(true, Ordering::Relaxed),
        }
        Some(State { worker, handles })
    }

    fn refusal(&self, state: &State, &call: &usize) -> String {
        let call = &self.calls[call];
        let f = call.operation.f();
        // An operation whose `f` the model does not handle is rejected just like one with a wrong result. To help the user tell these
        // apart, add a hint if the model never accepted any operation with this `f`.
        let accepts_function = |worker: &mut Worker| {
            let mut accepted = worker.transitions.iter().filter(|(_, next)| !next.is_empty());
            Ok(accepted.any(|((_, id), _)| self.calls[self.call_of[id]].operation.f() == f))
        };
        let hint = match self.with_started(self.worker_of(&self.partitions[call.partition]), accepts_function)
        {
            Some(false) => {
                format!("; the model accepted no `{f}` in any state, so check that `step` handles it")
            }
            _ => String::new(),
        };
        format!("impossible with {}{hint}", self.describe_state(state))
    }

    fn is_pure(&self, &call: &usize) -> bool {
        self.calls[call].is_read_only
    }

    fn heap_bytes(&self, _: &State) -> usize {
        STATE_BYTES
    }

    fn describe_call(&self, &call: &usize) -> String {
        // The first process knows every operation.
        let Call { operation, partition, .. } = &self.calls[call];
        self.describe(0, "operation", operation.invoke_index())
            .unwrap_or_else(|| wire::describe(operation, self.partitions[*partition].key.as_ref()))
    }

    fn describe_state(&self, state: &State) -> String {
        let describe = |&handle: &u32| {
            self.describe(state.worker, "state", handle.into()).unwrap_or_else(|| format!("number {handle}"))
        };
        // Sort by description, for a deterministic report: the order of the handles depends on the scheduling of threads.
        let mut texts: Vec<String> = state.handles.iter().map(describe).collect();
        texts.sort_unstable();
        if texts.len() > STATES_DESCRIBED {
            let more = texts.split_off(STATES_DESCRIBED).len();
            texts.push(format!("{more} more"));
        }
        format!("state = {}", texts.join(" or "))
    }
}

/// A process and the cache of its responses.
struct Worker {
    process: Process,
    /// Cleared after any failure. Cached responses remain available, so that the search sees a consistent model.
    is_usable: bool,
    /// The cached successor states, by state handle and operation ID.
    transitions: FxHashMap<(u32, u64), Handles>,
    descriptions: FxHashMap<String, Option<String>>,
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

impl Worker {
    fn start(program: &Program) -> Result<Worker, Failure> {
        let (transitions, descriptions) = Default::default();
        Ok(Worker { process: program.start()?.0, is_usable: true, transitions, descriptions })
    }

    fn usable(&mut self) -> Result<&mut Process, Failure> {
        self.is_usable.then_some(&mut self.process).ok_or_else(|| "it failed earlier".to_owned().into())
    }

    fn define<'c, 'h: 'c>(
        &mut self,
        program: &Program,
        calls: impl Iterator<Item = &'c Call<'h>>,
    ) -> Result<OperationsResponse, Failure> {
        let request =
            wire::operations_request(calls.map(|call| (call.operation.invoke_index(), &call.members)));
        self.usable()?.request(request, program.timeout)
    }

    fn step(&mut self, program: &Program, steps: &[(u32, u64)]) -> Result<Vec<Handles>, Failure> {
        let pairs = serde_json::to_string(steps).unwrap_or_default();
        let request = format!(r#"{{"request":"step","steps":{pairs}}}"#);
        let StepResponse { states } = self.usable()?.request(request, program.timeout)?;
        wire::expect_length("states", &states, steps.len())?;
        Ok(states
            .into_iter()
            .map(|handles| sorted(Handles::from_slice(&handles.unwrap_or_default())))
            .collect())
    }

    fn describe(&mut self, program: &Program, subject: &str, number: u64) -> Result<Option<String>, Failure> {
        let request = format!(r#"{{"request":"describe","{subject}":{number}}}"#);
        Ok(match self.descriptions.entry(request) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(_) if !self.is_usable => None,
            Entry::Vacant(unknown) => {
                let DescribeResponse { text } =
                    self.process.request(unknown.key().clone(), program.timeout)?;
                unknown.insert(text).clone()
            }
        })
    }

    /// Requests up to `MAX_RECHECKED` of the cached transitions again, in another order, and fails if a response differs.
    fn repeat(&mut self, program: &Program) -> Result<(), Failure> {
        let mut steps: Vec<(u32, u64)> = self.transitions.keys().copied().collect();
        steps.sort_unstable_by(|a, b| b.cmp(a));
        let stride = steps.len().div_ceil(MAX_RECHECKED).max(1);
        let steps: Vec<(u32, u64)> = steps.into_iter().step_by(stride).collect();
        for batch in steps.chunks(BATCH) {
            let responses = self.step(program, batch)?;
            let changed =
                batch.iter().zip(responses).find(|(step, response)| self.transitions[step] != *response);
            if let Some((&(handle, id), _)) = changed {
                let state = self.describe(program, "state", handle.into())?;
                let problem = format!(
                    "it gave two different results for the same state and operation. `step` must depend only on its \
                     arguments and must not change them, and states must compare by value{}",
                    state.map(|state| format!("\nState: {state}")).unwrap_or_default()
                );
                return Err(Failure { problem, operation: Some(id) });
            }
        }
        Ok(())
    }
}
