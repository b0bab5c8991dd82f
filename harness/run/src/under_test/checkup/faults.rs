//! The steps of `labrys system check` that kill and isolate nodes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_catalog::description::StaysAvailable;
use labrys_faults::types::{Fault, PartitionShape, Target};
use labrys_history::Value;
use labrys_workloads::{Op, Outcome};
use tokio::task::block_in_place;

use super::{Checkup, StepResult, TIMEOUT, fails, limited, read, works, write};
use crate::swarm::tables::FAILOVER_TIME;
use crate::under_test::wait_until_recovered;

/// Minimum time that the majority gets to resume service after one node is partitioned: ten times
/// the default failover time.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Minimum timeout of an operation while a failover is measured. A shorter one measures more
/// precisely, but may expire on a healthy node.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// The pause between two attempts. It is well below `PROBE_TIMEOUT`, so it adds little to a
/// measured failover.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The factor by which a measured failover may exceed the description's `failover-time`. Faults
/// last up to ten times `failover-time`, so the longer ones still outlast such a failover.
const TOLERATED_FACTOR: u32 = 3;

/// The value that is written before a kill.
const KEPT: i64 = 8;

const NOT_READ_BACK: &str =
    "only registers are read back, so a run must show whether the data survives";

impl Checkup<'_> {
    pub(super) async fn kill_a_node(&mut self) -> StepResult {
        let names = self.cluster.node_names();
        // Roles start in different ways, so restart the last node of each.
        let members = self.cluster.members.iter().enumerate();
        let victims: BTreeMap<&str, usize> =
            members.map(|(node, member)| (&*member.role, node)).collect();
        let key = self.write_before_kill().await?;
        let mut recoveries = Vec::new();
        for node in victims.into_values() {
            let took = self.restart(&[node]).await?;
            recoveries.push(format!("{} recovered after {:.1} s", names[node], took.as_secs_f64()));
        }
        let recoveries = recoveries.join(", ");
        let Some(key) = key else { return works(format!("{recoveries}; {NOT_READ_BACK}")) };
        match self.read_back(key).await {
            Ok(()) => works(format!("{recoveries}; a value written before was read back")),
            Err(read) => fails(format!(
                "{recoveries}, but a write that was acknowledged before the kill is lost: {read}. \
                 Keep the node's files in `{{data}}`, and turn on its persistence"
            )),
        }
    }

    /// Kills and restarts all nodes. A system need not promise to survive this, so data loss is
    /// only a warning.
    pub(super) async fn kill_all_nodes(&mut self) -> StepResult {
        const ADVICE: &str = "Default runs kill all nodes. If the system need not survive that, \
            choose the faults with `defaults.nemesis`";
        let key = self.write_before_kill().await?;
        let took = match self.restart(&(0..self.cluster.members.len()).collect::<Vec<_>>()).await {
            Ok(took) => format!("the nodes recovered after {:.1} s", took.as_secs_f64()),
            Err(error) => return limited(format!("{error:#}. {ADVICE}")),
        };
        let Some(key) = key else { return works(format!("{took}; {NOT_READ_BACK}")) };
        match self.read_back(key).await {
            Ok(()) => works(format!("{took}; a value written before was read back")),
            Err(read) => {
                limited(format!("{took}, but an acknowledged write is lost: {read}. {ADVICE}"))
            }
        }
    }

    /// Kills and starts nodes, and returns how long the cluster took to recover.
    async fn restart(&self, nodes: &[usize]) -> Result<Duration> {
        let names = nodes.iter().map(|node| self.cluster.node_names().swap_remove(*node));
        let id = self.begin(&Fault::Kill { target: Target::Named(names.collect()) })?;
        let restarted = block_in_place(|| self.faults.end(id));
        let began = Instant::now();
        // If a node cannot start, this error shows its log.
        wait_until_recovered(self.cluster, self.within).await?;
        restarted.map(|()| began.elapsed())
    }

    fn begin(&self, fault: &Fault) -> Result<u64> {
        Ok(block_in_place(|| self.faults.begin(fault, None))?.0)
    }

    /// Writes [`KEPT`], and returns its key; `None` if the workload has no registers.
    async fn write_before_kill(&mut self) -> Result<Option<i64>> {
        if self.workload.is_some() {
            return Ok(None);
        }
        let key = self.next_key();
        let outcome = self.until_answered(&write(key, KEPT)).await;
        anyhow::ensure!(matches!(outcome, Outcome::Ok(_)), "a write ended with {outcome}");
        Ok(Some(key))
    }

    /// Retries an operation. Its first attempt may use a connection to a process that is gone.
    async fn until_answered(&self, op: &Op) -> Outcome {
        let began = Instant::now();
        loop {
            let outcome = self.perform(0, op.clone()).await;
            if outcome.is_answer() || began.elapsed() >= self.within {
                return outcome;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads a key until it holds [`KEPT`], which gives a stale replica a moment to catch up. The
    /// error describes the last read.
    async fn read_back(&self, key: i64) -> Result<(), String> {
        let mut first_answer = None;
        loop {
            let outcome = self.until_answered(&read(key)).await;
            if outcome == Outcome::Ok(Value::Int(KEPT)) {
                return Ok(());
            }
            if !outcome.is_answer()
                || first_answer.get_or_insert_with(Instant::now).elapsed() >= TIMEOUT
            {
                return Err(format!("{KEPT} was written, and a read ended with {outcome}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Isolates the leader of the largest group or, if that is unknown, each of its nodes in turn,
    /// and measures the longest outage.
    pub(super) async fn fail_over(&mut self) -> StepResult {
        let groups = self.cluster.groups().into_iter().map(|group| group.nodes);
        let mut victims = groups.max_by_key(Vec::len).unwrap_or_else(|| self.cluster.node_names());
        if victims.len() < 3 {
            return limited(format!(
                "not tested: {} nodes have no majority without one of them",
                victims.len()
            ));
        }
        let Some(op) = self.next_operation() else {
            return limited("not tested: there are no clients");
        };
        self.cluster.observe().await?;
        block_in_place(|| self.cluster.find_leaders());
        if let Some(leader) =
            self.cluster.primaries().into_iter().find(|leader| victims.contains(leader))
        {
            victims = vec![leader];
        }
        let description = &self.cluster.system.description;
        let described = description
            .defaults
            .failover_time
            .or(description.failover(&self.cluster.settings.options))
            .unwrap_or(FAILOVER_TIME);
        let limit = FAILOVER_TIMEOUT.max(described * 2 * TOLERATED_FACTOR);
        let mut longest = Duration::ZERO;
        for victim in &victims {
            match self.outage_without(victim, &op, limit).await? {
                Ok(outage) => longest = longest.max(outage),
                Err(outcome) => {
                    return limited(format!(
                        "{} s after {victim} was cut off from the other nodes, operations through \
                         them still ended with {outcome}. If the system should survive the loss \
                         of one node, check its timeouts, and state its `failover-time`",
                        limit.as_secs()
                    ));
                }
            }
        }
        let measured = longest.as_secs_f64();
        let assumed = humantime::format_duration(described);
        let found = format!(
            "the other nodes answered {measured:.1} s after {} was cut off",
            victims.join(" or ")
        );
        if longest <= described * TOLERATED_FACTOR {
            let advice = if description.stays_available == StaysAvailable::default() {
                ". If it promises to serve while a minority is broken, add `stays-available = true`"
            } else {
                ""
            };
            return works(format!("{found}; `failover-time` is {assumed}{advice}"));
        }
        limited(format!(
            "{found}, but `failover-time` is {assumed}, so most faults would end before a \
             failover. Set `failover-time = \"{}s\"`",
            measured.ceil()
        ))
    }

    /// Isolates a node, and returns how long it takes until another answers `op`, or else the last
    /// outcome before the `limit`.
    async fn outage_without(
        &self,
        victim: &str,
        op: &Op,
        limit: Duration,
    ) -> Result<Result<Duration, Outcome>> {
        let serving = self.cluster.client_nodes();
        let apart = PartitionShape::Apart(Target::Named(vec![victim.to_owned()]));
        let partition = self.begin(&Fault::partition(apart))?;
        let clients = self.cluster.clients();
        let cut = Instant::now();
        let mut result = Err(Outcome::Info { error: Value::Nil });
        for node in (0..serving.len()).filter(|node| serving[*node].0 != victim).cycle() {
            let timeout = PROBE_TIMEOUT.max(cut.elapsed() / 4).max(self.client_start * 2);
            let outcome = self.perform_within(timeout, &*clients, node, op.clone()).await;
            result = if outcome.is_answer() { Ok(cut.elapsed()) } else { Err(outcome) };
            if result.is_ok() || cut.elapsed() >= limit {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        block_in_place(|| self.faults.end(partition))?;
        wait_until_recovered(self.cluster, self.within).await?;
        Ok(result)
    }
}
