//! The lasting faults of a run. Each breaks one node of a recovered cluster, and is held until the
//! clients of the other nodes are served again. The checker judges the outages from the history.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_checker::lasting::{Harm, LastingFault, Victim};
use labrys_checker::observer::Observation;
use labrys_config::fault_of;
use labrys_history::{Event, Recorder, is_answer, is_write};
use labrys_testbed::process::lock;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use tokio::sync::watch;
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::active::{Test, has_new_violation, readiness};
use crate::faults::FaultDriver;
use crate::interpreter::Stop;
use crate::under_test::{Readiness, wait_until_recovered};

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
    pub least_timeout: Arc<Mutex<Duration>>,
    pub workload_end: &'a Stop,
}

/// What has happened under a fault.
enum Held {
    Served,
    /// Writes have failed until the deadline.
    Out,
    /// The fault has tested nothing, for this reason.
    InVain(&'static str),
}

const WORKLOAD_HAS_ENDED: &str = "the workload had ended";

impl LastingFaults<'_> {
    /// Holds each fault in turn, on a cluster that has recovered, and returns whether it has always
    /// recovered again. Ends early after a new violation.
    pub async fn run(&mut self, faults: &[LastingFault]) -> Result<Readiness> {
        let Test { config, cluster, stop, .. } = self.test;
        let mut was_out = false;
        for (position, fault) in faults.iter().copied().enumerate() {
            self.recorder.record(Observation::AllReady.draft())?;
            let works = self.writes.is_served_within(config.recovery_timeout());
            let works = unless_ended([stop, self.workload_end], works).await;
            if was_out && has_new_violation(self.test, self.recorder).await? {
                break;
            }
            if works != Some(true) {
                let reason = works.map_or(WORKLOAD_HAS_ENDED, |_| "no write was served before it");
                self.record_missed(&faults[position..], reason)?;
                break;
            }
            let held = self.inject(fault, position).await?;
            if let Held::InVain(reason) = held {
                self.record_missed(&[fault], reason)?;
            }
            was_out = matches!(held, Held::Out);
            let recovered = wait_until_recovered(cluster, config.recovery_timeout());
            let recovered = readiness(stop.unless_requested(recovered).await.map(drop))?;
            if recovered.is_err() || stop.is_requested() {
                return Ok(recovered);
            }
        }
        Ok(Ok(()))
    }

    fn record_missed(&self, faults: &[LastingFault], reason: &str) -> Result<()> {
        let Test { config, stop, .. } = self.test;
        // The verdict of an interrupted run says so already.
        if stop.is_requested() {
            return Ok(());
        }
        let is_required = !config.has_default_faults() && config.require_effect != ["none"];
        for fault in faults.iter().copied() {
            let reason = reason.to_owned();
            let missed = Observation::LastingFaultMissed { fault, reason, is_required };
            self.recorder.record(missed.draft())?;
        }
        Ok(())
    }

    /// Begins a fault, holds it, and ends it. The clients go on meanwhile.
    async fn inject(&mut self, fault: LastingFault, position: usize) -> Result<Held> {
        let (victim, peers) = self.choose_nodes(fault, position).await?;
        let (driver, injected) = (self.driver.clone(), fault_of(fault.harm, &victim, &peers));
        let (id, ..) = spawn_blocking(move || driver.begin(&injected, None)).await??;
        self.driver.require(id);
        // The victim of a partial cut still reaches a majority, and may go on leading.
        let broken = (fault.harm != Harm::PartialCut).then_some(victim.as_str());
        let held = unless_ended([self.test.stop, self.workload_end], self.hold(broken)).await;
        *lock(&self.least_timeout) = Duration::ZERO;
        let driver = self.driver.clone();
        spawn_blocking(move || driver.end(id)).await??;
        Ok(held.unwrap_or(Held::InVain(WORKLOAD_HAS_ENDED)))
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

    /// Waits until a write is served whose client does not belong to the `broken` node, or until
    /// the deadline.
    async fn hold(&mut self, broken: Option<&str>) -> Held {
        let Test { config, cluster, .. } = self.test;
        // An outage without an end must also exceed the user's limit.
        let deadline = config.outage_deadline().max(config.max_outage);
        let broken = cluster.client_nodes().iter().position(|(name, _)| Some(&**name) == broken);
        sleep(config.failover_time.saturating_mul(MIN_FAILOVERS)).await;
        let mut first_failure = None;
        loop {
            match timeout(deadline, self.writes.next(broken)).await {
                Ok(true) => return Held::Served,
                Ok(false) => {}
                Err(_) => return Held::InVain("no client of the other nodes completed a write"),
            }
            let failing = first_failure.get_or_insert_with(Instant::now).elapsed();
            if failing > deadline {
                return Held::Out;
            }
            if failing > deadline / 2 {
                *lock(&self.least_timeout) = deadline / DEADLINE_PER_TIMEOUT;
            }
        }
    }
}

/// Returns the result of `work`, or `None` if one of `ends` comes first.
async fn unless_ended<T>(ends: [&Stop; 2], work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = ends[0].requested() => None,
        () = ends[1].requested() => None,
        result = work => Some(result),
    }
}
