//! The nemesis worker.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use async_trait::async_trait;
use labrys_history::{Draft, Event, EventKind, Process, Value};
use labrys_workloads::Op;
use labrys_workloads::generator::{Invocation, Thread};
use tokio::sync::mpsc;

use super::catch::catch;
use super::worker::{PanicGuard, Report, WorkerContext};

/// A last resort: the nemesis has shorter timeouts of its own.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(360);

/// Executes the generator's nemesis operations. Blocking work belongs in
/// `tokio::task::spawn_blocking`.
#[async_trait]
pub trait NemesisDriver: Send + Sync {
    /// Executes `op`, records it in the history, and returns its last event. An error ends the run.
    async fn invoke(&self, op: &Op) -> Result<Event>;

    /// Returns how many operations it can execute at a time, which is the number of nemesis
    /// threads.
    fn threads(&self) -> usize {
        1
    }
}

/// A driver for runs without faults. It fails every operation.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoNemesis;

#[async_trait]
impl NemesisDriver for NoNemesis {
    async fn invoke(&self, _: &Op) -> Result<Event> {
        bail!("this run has no nemesis")
    }
}

/// Runs until the scheduler is dropped.
pub(super) async fn work(
    number: usize,
    context: Arc<WorkerContext>,
    mut jobs: mpsc::UnboundedReceiver<Invocation>,
    report: mpsc::UnboundedSender<Report>,
) {
    let guard = PanicGuard { thread: Thread::Nemesis(number), report };
    while let Some(job) = jobs.recv().await {
        guard.report(perform(&context, &job.op).await);
    }
}

/// Executes an operation and returns its final event. A timeout or a panic ends the run, because
/// the driver is then in an unknown state.
async fn perform(context: &WorkerContext, op: &Op) -> Result<Event> {
    let performed =
        tokio::time::timeout(OPERATION_TIMEOUT, catch(context.components.nemesis.invoke(op))).await;
    let (error, reason) = match performed {
        Ok(Ok(event)) => return event,
        Ok(Err(message)) => {
            let reason = format!("it panicked: {message}");
            (Value::vector(vec![Value::keyword("nemesis-panicked"), Value::from(message)]), reason)
        }
        Err(_) => (
            Value::keyword("timeout"),
            format!("it timed out after {} s", OPERATION_TIMEOUT.as_secs()),
        ),
    };
    let draft = Draft::new(Process::nemesis(), EventKind::Info, op.f.clone(), op.value.clone());
    context.components.sink.record(draft.with_error(Some(error)))?;
    bail!("the nemesis failed: {reason}")
}
