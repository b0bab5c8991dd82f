//! The lasting faults of a run. Each breaks one node of a recovered cluster, and is held until the
//! clients of the other nodes are served again. The checker judges the outages from the history.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_checker::lasting::{LastingFault, Victim};
use labrys_checker::observer::Observation;
use labrys_config::fault_of;
use labrys_history::{Event, Recorder, is_answer, is_write};
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use tokio::sync::watch;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use super::active::{Test, has_new_violation, readiness};
use crate::faults::FaultDriver;
use crate::under_test::wait_until_recovered;

/// A fault is held for at least so many failover times. A broken follower does its harm only when
/// its election timeout expires, which may be randomized up to twice that time.
const MIN_FAILOVERS: u32 = 3;

/// In the second half of the deadline, an operation may take the deadline divided by this. A system
/// that has only become slow is then served, and each client still makes several attempts.
const DEADLINE_PER_TIMEOUT: u32 = 6;

/// The completion of a write.
#[derive(Clone, Copy, Default)]
struct Written {
    is_served: bool,
    /// The position of its client's node among those that serve clients.
    node: usize,
}

/// Passes the completions of the workload on to [`LastingFaults`].
pub(super) struct Writes {
    last: watch::Sender<Written>,
    client_period: u64,
    node_count: u64,
    /// Until the workload is seen to have writes, any operation counts as one.
    has_writes: bool,
}

impl Writes {
    pub fn new(client_period: usize, node_count: usize) -> Writes {
        Writes {
            last: watch::Sender::default(),
            client_period: client_period.max(1) as u64,
            node_count: node_count.max(1) as u64,
            has_writes: false,
        }
    }

    pub fn note(&mut self, event: &Event) {
        let Some(process) = event.process.number() else { return };
        let is_write = is_write(&event.f, &event.value);
        self.has_writes |= is_write;
        if is_write || !self.has_writes {
            self.last.send_replace(Written {
                is_served: is_answer(event.kind, event.error()),
                node: (process % self.client_period % self.node_count) as usize,
            });
        }
    }

    pub fn watcher(&self) -> WriteWatcher {
        WriteWatcher(self.last.subscribe())
    }
}

/// Receives what [`Writes`] passes on.
pub(super) struct WriteWatcher(watch::Receiver<Written>);

impl WriteWatcher {
    /// Waits for the next write whose client does not belong to the `broken` node, and returns
    /// whether it was served.
    async fn next(&mut self, broken: Option<usize>) -> bool {
        self.0.mark_unchanged();
        while self.0.changed().await.is_ok() {
            let written = *self.0.borrow_and_update();
            if Some(written.node) != broken {
                return written.is_served;
            }
        }
        std::future::pending().await
    }

    /// Returns whether a write is served in time.
    async fn is_served_within(&mut self, limit: Duration) -> bool {
        timeout(limit, async { while !self.next(None).await {} }).await.is_ok()
    }
}

/// What the phase works with. The workload must run meanwhile.
pub(super) struct LastingFaults<'a> {
    pub test: Test<'a>,
    pub driver: &'a FaultDriver,
    pub recorder: &'a Recorder,
    pub writes: WriteWatcher,
    pub least_timeout: Arc<OnceLock<Duration>>,
}

impl LastingFaults<'_> {
    /// Holds each fault in turn, on a cluster that has recovered. Ends early after a new violation,
    /// or if the system does not work between two faults. The final phases then show why.
    pub async fn run(&mut self, faults: &[LastingFault]) -> Result<()> {
        let Test { config, cluster, .. } = self.test;
        self.recorder.record(Observation::AllReady.draft())?;
        let mut works = self.writes.is_served_within(config.recovery_timeout()).await;
        for (position, fault) in faults.iter().enumerate() {
            if !works {
                break;
            }
            let (victim, peers) = self.choose_nodes(*fault, position).await?;
            let (id, ..) =
                block_in_place(|| self.driver.begin(&fault_of(fault.harm, &victim, &peers), None))?;
            self.driver.require(id);
            let was_served = self.hold(&victim).await;
            block_in_place(|| self.driver.end(id))?;
            if readiness(wait_until_recovered(cluster, config.recovery_timeout()).await)?.is_err() {
                break;
            }
            self.recorder.record(Observation::AllReady.draft())?;
            works = self.writes.is_served_within(config.recovery_timeout()).await;
            if !was_served && has_new_violation(self.test, self.recorder).await? {
                break;
            }
        }
        Ok(())
    }

    /// Returns the node to break, and the others of its group. If no leader is known, any will do.
    async fn choose_nodes(
        &self,
        fault: LastingFault,
        position: usize,
    ) -> Result<(String, Vec<String>)> {
        let Test { config, cluster, .. } = self.test;
        let rng = &mut config.seed.fork("lasting faults").fork_index(position as u64).rng();
        let names = cluster.node_names();
        let mut nodes: Vec<String> =
            cluster.present(0..names.len()).into_iter().map(|node| names[node].clone()).collect();
        let mut groups = cluster.groups();
        groups.retain(|group| group.nodes.len() > 2);
        if let Some(group) = groups.choose(rng) {
            nodes.retain(|node| group.nodes.contains(node));
        }
        anyhow::ensure!(nodes.len() > 2, "--lasting-faults: fewer than three nodes are left");
        block_in_place(|| cluster.find_leaders());
        // The history must name the leader before the fault does.
        for observation in cluster.observe().await? {
            self.recorder.record(observation.draft())?;
        }
        let leader = cluster.primaries().into_iter().find(|node| nodes.contains(node));
        nodes.shuffle(rng);
        let wants_leader = fault.victim == Some(Victim::Leader);
        // A partial cut of a follower thus spares the leader too.
        nodes.sort_by_key(|node| (Some(node) == leader.as_ref()) != wants_leader);
        Ok((nodes.remove(0), nodes))
    }

    /// Waits until a write is served, and returns whether that happened before the deadline.
    async fn hold(&mut self, victim: &str) -> bool {
        let Test { config, cluster, .. } = self.test;
        let deadline = config.outage_deadline();
        let broken = cluster.client_nodes().iter().position(|(name, _)| name == victim);
        let (writes, least_timeout) = (&mut self.writes, &self.least_timeout);
        let served = async {
            sleep(config.failover_time.saturating_mul(MIN_FAILOVERS)).await;
            let mut first_failure = None;
            while !writes.next(broken).await {
                let failing = first_failure.get_or_insert_with(Instant::now).elapsed();
                if failing > deadline {
                    return false;
                }
                if failing > deadline / 2 {
                    least_timeout.get_or_init(|| deadline / DEADLINE_PER_TIMEOUT);
                }
            }
            true
        };
        // No client of the other nodes may be writing at all.
        timeout(deadline.saturating_mul(2), served).await.unwrap_or(false)
    }
}
