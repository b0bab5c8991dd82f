//! The steps of `labrys system check` that work for any workload. They do not know what an
//! operation means, so they check less than the steps that are specific to registers.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use labrys_history::{Completion, History, MonotonicClock, Operation};
use labrys_workloads::generator::GeneratorExt;
use labrys_workloads::{Op, Outcome, WorkloadOptions};

use super::{Checkup, StepResult, UNTESTED, WARM_UP_TIMEOUT, fails, limited, works};
use crate::interpreter::{Components, Interpreter, InterpreterConfig, MemorySink, NoNemesis, Stop};
use crate::workload::{Generators, Source, after, ensure_healthy};

/// The limits of the sample. A larger one is likelier to include each function of the workload, but
/// keeps the user waiting.
const OPERATIONS: u64 = 200;
const TIME_LIMIT_MS: u64 = 5_000;

impl Checkup<'_> {
    /// Runs the workload's set-up and its first operations, with clients on all nodes. The step
    /// passes if each function of the workload (such as `read` or `write`) succeeds at least once.
    pub(super) async fn run_workload(&mut self) -> StepResult {
        let history = self.record_sample().await?;
        let mut by_function: BTreeMap<&str, Vec<Operation<'_>>> = BTreeMap::new();
        for operation in history.operations() {
            by_function.entry(operation.f()).or_default().push(operation);
        }
        let mut problems = Vec::new();
        for (f, operations) in &by_function {
            match operations
                .iter()
                .rfind(|operation| matches!(operation.completion(), Completion::Ok { .. }))
            {
                Some(ok) => {
                    let key = ok.key().cloned();
                    let fields = ok.fields().to_vec();
                    self.samples.push(Op { key, fields, ..Op::new(*f, ok.value().clone()) });
                }
                None => problems
                    .extend(operations.last().map(|last| describe_failure(last, operations.len()))),
            }
        }
        match (self.samples.is_empty(), problems.is_empty()) {
            (true, true) => fails("the workload generated no operation"),
            (true, false) => fails(problems.join("; ")),
            (false, false) => limited(format!(
                "{}. A run in which a function never succeeds is unknown",
                problems.join("; ")
            )),
            (false, true) => works(format!(
                "each function succeeded: {}",
                by_function.into_keys().collect::<Vec<_>>().join(", ")
            )),
        }
    }

    async fn record_sample(&self) -> Result<History> {
        let nodes = self.cluster.client_nodes().len();
        let options = WorkloadOptions {
            concurrency: nodes.max(2),
            key_count: 1,
            nodes,
            time_limit_ms: TIME_LIMIT_MS,
            ..WorkloadOptions::default()
        };
        let stop = Stop::new();
        let clock = Arc::new(MonotonicClock::start());
        let Generators { setup, workload, session } =
            self.workload.context("no workload")?.start(&options, &stop)?;
        let sink = Arc::new(MemorySink::new(clock.clone()));
        let components = Components {
            clients: self.cluster.clients(),
            nemesis: Arc::new(NoNemesis),
            sink: sink.clone(),
            clock,
        };
        let nodes = self
            .cluster
            .client_nodes()
            .into_iter()
            .map(|(name, address)| (name.into(), address))
            .collect();
        let config = InterpreterConfig {
            client_threads: options.concurrency,
            nodes,
            may_take_turns: false,
            operation_timeout: WARM_UP_TIMEOUT,
            seed: options.seed,
        };
        let mut interpreter = Interpreter::new(&config, components);
        interpreter
            .run(&mut after(setup, workload.generator.limit(OPERATIONS).boxed()), &stop)
            .await?;
        interpreter.close().await;
        ensure_healthy(session.as_ref())?;
        Ok(History::from_validated(sink.events()))
    }

    /// Checks that the client reports a lost reply as `info`. For each function that may change
    /// data, repeats an operation that succeeded earlier, and drops the connection before the reply
    /// arrives.
    pub(super) async fn lose_replies(&mut self) -> StepResult {
        let probe = if self.cluster.settings.has_own_workload {
            self.cluster.settings.probe.as_ref()
        } else {
            None
        };
        let model = self.workload.and_then(Source::model);
        let is_read = |op: &Op| {
            model.is_some_and(|model| model.reads_state(&op.f))
                || probe.is_some_and(|probe| probe.f == op.f)
        };
        let mut unknown = Vec::new();
        let mut failed = Vec::new();
        let mut untested = UNTESTED.to_owned();
        let updates: Vec<Op> = self.samples.iter().filter(|op| !is_read(op)).cloned().collect();
        for op in &updates {
            match self.without_replies(op, op, u64::MAX).await? {
                Ok(Outcome::Info { .. }) => unknown.push(&*op.f),
                Ok(Outcome::Fail { .. }) => failed.push(&*op.f),
                Ok(_) => {}
                Err(why) => untested = why,
            }
        }
        match (failed.is_empty(), unknown.is_empty()) {
            (false, _) => limited(format!(
                "the client returned `fail` for {} after it had sent a request. If that request \
                 can change anything, it must return `info`, or tests will report false \
                 violations",
                failed.join(", ")
            )),
            (true, false) => {
                works(format!("the client correctly returned `info` for {}", unknown.join(", ")))
            }
            (true, true) => limited(untested),
        }
    }
}

fn describe_failure(last: &Operation<'_>, attempts: usize) -> String {
    let error = match last.completion() {
        Completion::Fail { error: Some(error), .. }
        | Completion::Info { error: Some(error), .. } => {
            format!(" ({error})")
        }
        _ => String::new(),
    };
    format!(
        "{} never succeeded in {attempts} attempts; the last ended with `{}`{error}",
        last.f(),
        last.completion().kind()
    )
}
