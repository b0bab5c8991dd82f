//! Polls a [`Cluster`] until it is ready, with a deadline.

use std::time::{Duration, Instant, SystemTime};

use anyhow::Result;
use labrys_catalog::description::Role;
use labrys_simulator::control;
use labrys_sort::SharedSort as _;
use thiserror::Error;

use super::cluster::CHECK_TIMEOUT;
use super::fresh_keys::ensure_empty;
use super::{Cluster, Readiness};

/// The bounds of the pause between two checks.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// For so many failover times, the nodes that `join` wait for the first. An election may take
/// several rounds, and a server its time to start.
const JOIN_FAILOVERS: u32 = 10;

/// The nodes did not become healthy in time. The cause may be a bug in the system under test, so
/// the run can still have a verdict.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct Unhealthy(pub(super) String);

/// Prepares and starts all nodes, and waits until the cluster is ready. An attached cluster is
/// already running, so for it this only waits.
pub async fn set_up_and_start(cluster: &Cluster, within: Duration) -> Result<()> {
    if cluster.is_attached {
        wait_until_ready(cluster, within).await?;
        wait_for_leaders(cluster, within).await?;
        return ensure_empty(cluster, within).await;
    }
    cluster.publish_host_names()?;
    if cluster.settings.remote_programs.is_empty() {
        cluster.shared_directory()?;
    }
    let mut jobs: Vec<_> = cluster.system.description.jobs.iter().collect();
    jobs.shared_sort_by_key(|(_, job)| job.order);
    let founders = cluster.members.len() - cluster.settings.spare_nodes;
    for (node, member) in cluster.members.iter().enumerate().take(founders) {
        if node == 0 || cluster.members[node - 1].order < member.order {
            let due = jobs.extract_if(.., |(_, job)| job.order <= member.order).collect();
            run_jobs(cluster, node, due, within).await?;
        }
        let follows_first = node > 0
            && cluster.members[node - 1].group == member.group
            && (node == 1 || cluster.members[node - 2].group != member.group);
        if follows_first && member.description.join.as_ref().is_some_and(|join| !join.is_empty()) {
            // Many servers exit if nobody is there to join.
            wait(cluster, "ready to be joined", within, |_| {
                cluster.accepts_connections(node - 1..node)
            })
            .await?;
            // One that is still electing itself turns them away. But it may need them for a quorum.
            let patience = (cluster.settings.failover_time * JOIN_FAILOVERS).min(within);
            let _ = poll(patience, |timeout| cluster.can_be_joined(node - 1, timeout)).await?;
        }
        cluster.set_up(node).await?;
        cluster.start(node).await?;
        if cluster.system.description.one_by_one {
            wait(cluster, "ready for the next node", within, |timeout| {
                cluster.is_up(node, timeout)
            })
            .await?;
        }
    }
    if !cluster.system.description.form_cluster.is_empty() {
        let all = 0..cluster.node_names().len();
        wait(cluster, "accepting connections", within, |_| {
            cluster.accepts_connections(all.clone())
        })
        .await?;
        cluster.form(within).await?;
    }
    if !jobs.is_empty() {
        run_jobs(cluster, founders, jobs, within).await?;
    }
    wait_until_ready(cluster, within).await?;
    wait_for_leaders(cluster, within).await?;
    cluster.processes.set_up_at.get_or_init(SystemTime::now);
    Ok(())
}

/// Waits until the nodes that have been `started` are up, and then runs `jobs`.
async fn run_jobs(
    cluster: &Cluster,
    started: usize,
    jobs: Vec<(&String, &Role)>,
    within: Duration,
) -> Result<()> {
    for node in 0..started {
        wait(cluster, "ready for the next role", within, |timeout| cluster.is_up(node, timeout))
            .await?;
    }
    jobs.into_iter().try_for_each(|(name, job)| {
        tokio::task::block_in_place(|| cluster.run_job(name, job, within))
    })
}

/// Waits until the cluster is ready for clients.
pub async fn wait_until_ready(cluster: &Cluster, within: Duration) -> Result<()> {
    wait(cluster, "ready", within, |timeout| cluster.readiness(timeout)).await
}

/// Waits until `leads` has found the leaders of a cluster that is ready.
async fn wait_for_leaders(cluster: &Cluster, within: Duration) -> Result<()> {
    let _step = cluster.begin_step("waiting until `leads` succeeds on a node".to_owned());
    let Err(detail) = poll(within, |timeout| cluster.finds_leaders(timeout)).await? else {
        return Ok(());
    };
    let message = format!(
        "{} is ready, but {detail}. Correct `leads` in the description, remove it, or raise \
         --recovery-timeout if an election takes longer",
        cluster.system.name
    );
    Err(Unhealthy(message).into())
}

/// Waits until the cluster has recovered. After a timeout, the checkers decide from the
/// observations whether the system under test is to blame.
pub async fn wait_until_recovered(cluster: &Cluster, within: Duration) -> Result<()> {
    wait(cluster, "ready again", within, |timeout| cluster.recovery(timeout)).await
}

/// Watches the nodes of a recovered cluster that have a restart policy and were restarted recently.
/// A crash loop can be slow.
pub async fn wait_until_stable(cluster: &Cluster, within: Duration) -> Result<()> {
    /// More exits than this count as a crash loop. Each one that is tolerated extends the wait.
    const MAX_EXITS: usize = 3;
    let mut exits = 0;
    while let Some((rest, node)) =
        tokio::task::block_in_place(|| cluster.processes.remaining_watch_time(within))?
    {
        exits += 1;
        if exits > MAX_EXITS {
            return Err(Unhealthy(format!("{node} keeps exiting")).into());
        }
        tokio::time::sleep(rest + MIN_PAUSE).await;
        wait_until_recovered(cluster, within).await?;
    }
    Ok(())
}

/// Polls `check` until the nodes are `what` it checks, and fails if they are not in time.
async fn wait<F, Fut>(
    cluster: &Cluster,
    what: &'static str,
    within: Duration,
    check: F,
) -> Result<()>
where
    F: Fn(Duration) -> Fut,
    Fut: Future<Output = Result<Readiness>>,
{
    let begin = Instant::now();
    let _step = cluster.begin_step(format!("waiting until the nodes are {what}"));
    let Err(detail) = poll(within, check).await? else { return Ok(()) };
    let system = &cluster.system.name;
    let seconds = begin.elapsed().as_secs_f64();
    let fix = if cluster.is_attached {
        "Check the addresses in hosts.toml and whether the nodes are running"
    } else {
        "Read the logs in nodes/ of the run directory"
    };
    let message = format!(
        "{system} was not {what} after {seconds:.1} s: {detail}. {fix}, or raise --recovery-timeout"
    );
    Err(Unhealthy(message).into())
}

/// Polls `check`, and returns its last result. Its argument is the timeout of a command or an
/// operation. That grows with the wait, because on a slow machine a check can fail for lack of time
/// alone.
async fn poll<F, Fut>(within: Duration, check: F) -> Result<Readiness>
where
    F: Fn(Duration) -> Fut,
    Fut: Future<Output = Result<Readiness>>,
{
    let begin = Instant::now();
    loop {
        let timeout =
            (begin.elapsed() * 2).min(within.saturating_sub(begin.elapsed())).max(CHECK_TIMEOUT);
        let asked = Instant::now();
        let readiness = check(timeout).await?;
        if readiness.is_ok() || begin.elapsed() >= within {
            return Ok(readiness);
        }
        tokio::time::sleep(pause(begin.elapsed(), asked.elapsed())).await;
    }
}

/// Returns the pause before the next check, given how long the wait and the last check have taken.
///
/// A check may start a process for each node, and take the CPU from them. So only a cheap one is
/// repeated soon. In the simulator a pause is free, and a check is not.
fn pause(waited: Duration, check: Duration) -> Duration {
    let longest = waited / 4;
    let pause = if control::is_inside() { longest } else { (waited / 32).max(check * 2) };
    pause.min(longest).clamp(MIN_PAUSE, MAX_PAUSE)
}
