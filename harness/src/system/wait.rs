//! Asking a [`Cluster`] until it is as it should be. Observed, with a deadline, never slept for.

use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::Result;
use thiserror::Error;

use super::{Cluster, Readiness};

const BETWEEN_CHECKS: Duration = Duration::from_millis(20);

/// Why nodes are not as they should be, in words. This may be the system's fault: a verdict is possible.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct Unhealthy(pub(super) String);

/// Prepares and starts all nodes, unless they run already, and waits until the system is ready.
pub async fn set_up_and_start(cluster: &Cluster, within: Duration) -> Result<()> {
    if cluster.was_running {
        return wait_until_ready(cluster, within).await;
    }
    for node in 0..cluster.node_names().len() {
        cluster.set_up(node).await?;
        cluster.start(node).await?;
        if cluster.system.description.one_by_one {
            wait(cluster, "ready for the next node", within, || cluster.is_up(node)).await?;
        }
    }
    if !cluster.system.description.form_cluster.is_empty() {
        let all = 0..cluster.node_names().len();
        wait(cluster, "accepting connections", within, || cluster.accepts_connections(all.clone())).await?;
        cluster.form().await?;
    }
    wait_until_ready(cluster, within).await
}

/// Waits until clients can be let in.
pub async fn wait_until_ready(cluster: &Cluster, within: Duration) -> Result<()> {
    wait(cluster, "ready", within, || cluster.readiness()).await
}

/// Waits until the system is whole again. That it is not may be the system's fault: whoever checks the run has the observations for that.
pub async fn wait_until_recovered(cluster: &Cluster, within: Duration) -> Result<()> {
    wait(cluster, "recovered", within, || cluster.recovery()).await
}

async fn wait<F, Asked>(cluster: &Cluster, what: &'static str, within: Duration, ask: F) -> Result<()>
where
    F: Fn() -> Asked,
    Asked: Future<Output = Result<Readiness>>,
{
    let begin = Instant::now();
    loop {
        let Err(detail) = ask().await? else { return Ok(()) };
        if begin.elapsed() >= within {
            let (system, seconds) = (&cluster.system.name, begin.elapsed().as_secs_f64());
            let fix = match cluster.was_running {
                true => "Check the addresses in hosts.toml and whether the nodes are running",
                false => "Read the logs in nodes/ of the run directory",
            };
            let words = format!(
                "{system} was not {what} after {seconds:.1} s: {detail}. {fix}, or raise --recovery-timeout"
            );
            return Err(Unhealthy(words).into());
        }
        tokio::time::sleep(BETWEEN_CHECKS).await;
    }
}
