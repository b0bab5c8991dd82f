//! The `--inbound-cut` liveness check on real nodes: one node can send but not receive, and the
//! others must have a leader.
//!
//! It relies on the roles and terms that the nodes report, and does not check that the leader can
//! commit.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use labrys_checker::observer::Observation;
use labrys_config::{InboundCut, TestConfig};
use labrys_faults::types::{Effect, Fault, MembershipChange, PartitionShape, Target};

use crate::faults::FaultDriver;
use crate::interpreter::Stop;
use crate::under_test::{Cluster, ClusterSignals};

/// Shorter than the watcher's interval, so that each new status is seen. A poll only reads cached
/// state.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The maximum time between two polls that counts towards a leader's stable period. It covers the
/// polls of a slow machine, but not a stall of this process.
const MAX_POLL_GAP: Duration = Duration::from_millis(500);

/// Cuts off one node of a recovered cluster, and leaves the fault in place. Returns the result,
/// or `None` if the run is stopped first.
///
/// # Errors
/// Fails if the nodes report no leader, or if the nemesis fails.
pub(crate) async fn liveness(
    cluster: &Cluster,
    faults: Option<&FaultDriver>,
    config: &TestConfig,
    stop: &Stop,
) -> Result<Option<Observation>> {
    let cut = config.inbound_cut;
    let targets_leader = config.inbound_cut == InboundCut::Leader;
    // The cached node status may predate the recovery, by seconds on a busy machine.
    let node = wait(cluster, config.recovery_timeout(), |signals| {
        let leader = newest_leader(signals)?;
        let names = cluster.node_names();
        let mut present = cluster.present(0..names.len()).into_iter().map(|it| names[it].clone());
        present.find(|node| (*node == leader) == targets_leader)
    });
    let node = tokio::select! {
        node = node => node,
        () = stop.requested() => return Ok(None),
    };
    let node = node
        .context("--inbound-cut: no node reports being the leader of a term. Remove the option")?;
    // Drop only data packets: without ACKs, TCP would soon stop the node from sending too.
    let target = Target::Named(vec![node.clone()]);
    let fault = Fault::partition(PartitionShape::InboundData(target.clone()));
    let faults =
        faults.context("--inbound-cut: this testbed cannot inject faults. Remove the option")?;
    tokio::task::block_in_place(|| faults.begin(&fault, None))?;
    if cut == InboundCut::Removed
        && !tokio::task::block_in_place(|| remove(faults, target, config.recovery_timeout(), stop))?
    {
        if stop.is_requested() {
            return Ok(None);
        }
        let message = format!("{}, and the other nodes did not remove it", cut.describe(&node));
        return Ok(Some(Observation::Liveness { passed: false, what: message }));
    }

    let stable = config.failover_time.saturating_mul(InboundCut::STABLE_FAILOVER_TIMES);
    let within = config.recovery_timeout().saturating_add(stable);
    let begin = Instant::now();
    let mut term = 0;
    let mut watched = Duration::ZERO;
    let mut polled = begin;
    let leader = wait(cluster, within, |signals| {
        // While this process stalls it sees no elections, so that time does not count.
        watched += std::mem::replace(&mut polled, Instant::now()).elapsed().min(MAX_POLL_GAP);
        if signals.newest_term_led != term {
            (term, watched) = (signals.newest_term_led, Duration::ZERO);
        }
        newest_leader(signals)
            .filter(|leader| if targets_leader { *leader != node } else { watched >= stable })
    });
    let leader = tokio::select! {
        leader = leader => leader,
        () = stop.requested() => return Ok(None),
    };
    let seconds = begin.elapsed().as_secs_f64();
    let message = match &leader {
        Some(leader) if targets_leader => {
            format!("{}, and {leader} became the leader after {seconds:.1} s", cut.describe(&node))
        }
        Some(leader) => format!(
            "{}, and {leader} stayed the leader for {:.1} s",
            cut.describe(&node),
            stable.as_secs_f64()
        ),
        None => format!(
            "{} within {seconds:.0} s. See docs/availability.md#a-stable-leader",
            cut.describe_failure(&node)
        ),
    };
    Ok(Some(Observation::Liveness { passed: leader.is_some(), what: message }))
}

/// Asks the cluster to remove the node, and returns whether it did so in time. Repeats the request,
/// because while another fault is active, the nemesis waits only briefly for a membership change to
/// complete.
fn remove(faults: &FaultDriver, target: Target, within: Duration, stop: &Stop) -> Result<bool> {
    let removal = Fault::Membership { target, change: MembershipChange::Remove };
    let begin = Instant::now();
    while begin.elapsed() < within && !stop.is_requested() {
        let seen = faults.begin(&removal, None)?.2.evidence.details;
        if !seen.iter().any(|seen| matches!(seen.effect, Effect::MembershipPending { .. })) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn newest_leader(signals: ClusterSignals) -> Option<String> {
    let (leader, term) = signals.leader?;
    (term > 0 && term >= signals.newest_term_led).then_some(leader)
}

/// Polls `find` until it returns a value or the timeout expires.
async fn wait<T>(
    cluster: &Cluster,
    within: Duration,
    mut find: impl FnMut(ClusterSignals) -> Option<T>,
) -> Option<T> {
    let begin = Instant::now();
    loop {
        let found = find(cluster.signals());
        if found.is_some() || begin.elapsed() >= within {
            return found;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
