//! [`PlanConfig`]: the parameters of a plan, and the periods in which they allow faults.

use std::collections::BTreeMap;

use super::kinds::FaultKind;
use super::sequences::Window;
use super::timing::{MINIMUM_INTERVAL_MS, Timing};
use crate::types::{Family, Group, sequence_groups};

/// The parameters of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanConfig {
    /// The fault kinds. Duplicates are ignored.
    pub kinds: Vec<FaultKind>,
    /// Mean length of the periods in which a kind is active (windows) and inactive (rests). Each
    /// length is uniform from 0.5 to 1.5 times `interval_ms`. If `interval_ms` is 0 and
    /// `failover_ms` is not, lengths are log-uniform from 0.1 to 10 times `failover_ms`, except
    /// that every second fault is drawn to outlast a failover.
    pub interval_ms: u64,
    /// Typical time to elect a new leader; 0 if unknown.
    pub failover_ms: u64,
    /// Overrides of `interval_ms`, by the kind's name.
    pub intervals_ms: BTreeMap<String, u64>,
    /// Length of the run.
    pub time_limit_ms: u64,
    /// Length of the initial fault-free period.
    pub fault_free_start_ms: u64,
    /// Length of the final fault-free period.
    pub fault_free_end_ms: u64,
    /// Length of a fault period, in which faults may be active. With 0, the run is fault-free only
    /// at its start and its end.
    pub fault_period_ms: u64,
    /// Length of the fault-free period between two fault periods.
    pub fault_free_ms: u64,
    /// Size of the cluster.
    pub node_count: usize,
    /// The replication groups. Empty if the system declares none.
    pub groups: Vec<Group>,
    /// Maximum share of the time during which faults may leave the cluster without a majority or a
    /// leader; 100 for no limit.
    pub outage_percent: u8,
    /// The families that handovers may use besides partitions and kills.
    pub prepared: Vec<Family>,
}

pub(crate) const NO_LIMIT: u8 = 100;

impl PlanConfig {
    /// Creates a configuration with the default fault-free periods:
    ///
    /// - half an interval at the start, but at most a tenth of the run;
    /// - one interval at the end, but at most a fifth of the run;
    /// - one interval after every six intervals of faults.
    pub fn new(
        kinds: Vec<FaultKind>,
        interval_ms: u64,
        time_limit_ms: u64,
        node_count: usize,
    ) -> PlanConfig {
        PlanConfig {
            kinds,
            interval_ms,
            failover_ms: 0,
            intervals_ms: BTreeMap::new(),
            time_limit_ms,
            fault_free_start_ms: (interval_ms / 2).min(time_limit_ms / 10),
            fault_free_end_ms: interval_ms.min(time_limit_ms / 5),
            fault_period_ms: interval_ms.saturating_mul(6),
            fault_free_ms: interval_ms,
            node_count,
            groups: Vec::new(),
            outage_percent: NO_LIMIT,
            prepared: Vec::new(),
        }
    }

    /// Returns a window for a kind. Most sequences run within [one replication
    /// group](sequence_groups), so their window has the node count of that group.
    pub(super) fn window(&self, kind: &FaultKind, duration_ms: u64) -> Window {
        let group = if kind.stays_in_group() {
            sequence_groups(&self.groups).first().copied()
        } else {
            None
        };
        Window { node_count: group.map_or(self.node_count, |group| group.nodes.len()), duration_ms }
    }

    pub(super) fn times(&self, kind: &FaultKind) -> Timing {
        let own_ms = self.intervals_ms.get(&kind.to_string()).copied();
        match own_ms.unwrap_or(self.interval_ms) {
            0 if self.failover_ms > 0 => {
                Timing::LogUniform(self.failover_ms.max(MINIMUM_INTERVAL_MS))
            }
            interval_ms => Timing::Uniform(interval_ms.max(MINIMUM_INTERVAL_MS)),
        }
    }

    /// Returns the current or next fault period as a half-open range; `None` after the last one.
    pub(super) fn fault_period_at(&self, time_ms: u64) -> Option<(u64, u64)> {
        let end_ms = self.time_limit_ms.saturating_sub(self.fault_free_end_ms);
        let mut from_ms = self.fault_free_start_ms;
        let mut until_ms = end_ms;
        if self.fault_period_ms > 0 {
            let period_ms = self.fault_period_ms.saturating_add(self.fault_free_ms);
            let passed = time_ms.saturating_sub(from_ms) / period_ms;
            from_ms = from_ms.saturating_add(passed.saturating_mul(period_ms));
            if time_ms >= from_ms.saturating_add(self.fault_period_ms) {
                from_ms = from_ms.saturating_add(period_ms);
            }
            until_ms = from_ms.saturating_add(self.fault_period_ms).min(end_ms);
        }
        (from_ms < until_ms && time_ms < end_ms).then_some((from_ms, until_ms))
    }
}
