//! [`Outages`]: a budget for the time in which planned faults leave a cluster unable to work.
//!
//! Without a working majority, or without a leader, operations wait, whatever the system does: a run that spends most of its time so exercises
//! little. Which nodes a fault hits is decided only when it begins. So the plan assumes the worst: a target is as many nodes as it can be,
//! and faults at the same time hit different ones, unless they begin together at the leader or at the same numbers.
//!
//! Pure. O(a²) for each fault, where a faults are active at the same time.

use crate::faults::{ClockChange, DiskFault, Fault, LinkFault, PartitionShape};
use crate::planner::{MINIMUM_INTERVAL_MS, PlanConfig, Scheduled};
use crate::resolve::largest_minority;
use crate::target::{Operator, Quantity, Target};

/// Messages as slow as this part of the time to a new leader prevent elections.
const SLOW_PART: u64 = 4;

/// At this rate of loss, in thousandths, a cluster hardly works.
const MUCH_LOSS_PERMILLE: u16 = 200;

pub(crate) struct Outages<'a> {
    config: &'a PlanConfig,
    /// All outages together, up to the end of the last one.
    total_ms: u64,
    /// When the last one ends.
    until_ms: u64,
    /// The faults that last.
    active: Vec<Loss>,
}

/// Nodes that a fault takes.
#[derive(Clone)]
struct Loss {
    ends_ms: u64,
    nodes: usize,
    /// When it began, and its target, if other faults with the same ones take the same nodes.
    of: Option<(u64, Target)>,
}

impl Outages<'_> {
    pub(crate) fn new(config: &PlanConfig) -> Outages<'_> {
        Outages { config, total_ms: 0, until_ms: 0, active: Vec::new() }
    }

    /// The fault, shorter if it has to be; `None` if the budget does not allow it at all.
    pub(crate) fn fit(&mut self, mut fault: Scheduled) -> Option<Scheduled> {
        if self.config.outage_percent >= 100 {
            return Some(fault);
        }
        while !self.add(&fault) {
            fault.duration_ms /= 2;
            if fault.duration_ms < MINIMUM_INTERVAL_MS {
                return None;
            }
        }
        Some(fault)
    }

    /// Adds a fault, unless the outages up to the end of its own would exceed the budget.
    fn add(&mut self, fault: &Scheduled) -> bool {
        let at_ms = fault.at_ms;
        self.active.retain(|loss| loss.ends_ms > at_ms);
        let nodes = nodes_lost(&fault.fault, self.config);
        let is_certain =
            |target: &&Target| nodes > 0 && matches!(target, Target::Leader | Target::Numbers(_));
        let of = fault.fault.target().filter(is_certain).map(|target| (at_ms, target.clone()));
        self.active.push(Loss { ends_ms: at_ms.saturating_add(fault.duration_ms), nodes, of });
        let without_leader_ms = leaderless_ms(&fault.fault, fault.duration_ms, self.config.failover_ms);
        let ends_ms = match self.majority_is_back_ms(at_ms) {
            back_ms if back_ms > at_ms => back_ms.saturating_add(self.config.failover_ms),
            _ => at_ms.saturating_add(without_leader_ms),
        };
        let longer_ms = ends_ms.saturating_sub(self.until_ms.max(at_ms));
        let total_ms = self.total_ms.saturating_add(longer_ms);
        let allowed_ms = ends_ms / 100 * u64::from(self.config.outage_percent);
        if longer_ms > 0 && total_ms > allowed_ms {
            self.active.pop();
            return false;
        }
        self.total_ms = total_ms;
        self.until_ms = self.until_ms.max(ends_ms);
        true
    }

    /// When so many of the active faults have ended that a majority takes part; `at_ms` if it does now.
    fn majority_is_back_ms(&self, at_ms: u64) -> u64 {
        let mut losses = self.active.clone();
        losses.sort_by_key(|loss| (loss.ends_ms, loss.nodes));
        // Of faults that take the same nodes, the longest one counts.
        let counts = |(position, loss): &(usize, &Loss)| {
            loss.of.is_none() || losses[position + 1..].iter().all(|later| later.of != loss.of)
        };
        let counted = losses.iter().enumerate().filter(counts);
        let ends: Vec<(u64, usize)> = counted.map(|(_, loss)| (loss.ends_ms, loss.nodes)).collect();
        let mut lost: usize = ends.iter().map(|(_, nodes)| nodes).sum();
        let mut back_ms = at_ms;
        for (ends_ms, nodes) in ends {
            if lost <= self.config.node_count.saturating_sub(1) / 2 {
                break;
            }
            lost -= nodes;
            back_ms = ends_ms;
        }
        back_ms
    }
}

/// How many nodes cannot take part while a fault lasts, at most.
fn nodes_lost(fault: &Fault, config: &PlanConfig) -> usize {
    let count = config.node_count;
    let target = fault.target().map_or(0, |target| most(target, count));
    match fault {
        Fault::Partition(cut) => match &cut.shape {
            shape if shape.is_of_clients() => 0,
            PartitionShape::Halves
            | PartitionShape::Bridge
            | PartitionShape::MajoritiesRing
            | PartitionShape::OneWay
            | PartitionShape::Links(_)
            | PartitionShape::DataLinks(_) => count / 2,
            PartitionShape::MinorityThird | PartitionShape::LeaderMinority => largest_minority(count),
            // Of two sides, the smaller one is lost.
            _ => target.min(count - target),
        },
        Fault::Network { fault, .. } if !is_severe(fault, config.failover_ms) => 0,
        Fault::Disk { fault: DiskFault::SlowSyncMs(ms), .. } if ms * SLOW_PART < config.failover_ms => 0,
        Fault::Clock { change: ClockChange::DriftPercent(_) | ClockChange::JumpMs(_), .. } => 0,
        Fault::Application { .. } if !fault.is_failpoint() => 0,
        _ => target,
    }
}

fn is_severe(fault: &LinkFault, failover_ms: u64) -> bool {
    fault.delay_ms * SLOW_PART >= failover_ms || fault.loss_permille >= MUCH_LOSS_PERMILLE
}

/// How long clients are without a leader because of a fault that hits it, if a majority takes part.
fn leaderless_ms(fault: &Fault, duration_ms: u64, failover_ms: u64) -> u64 {
    let hits_leader = match fault {
        Fault::Partition(cut) if cut.shape == PartitionShape::LeaderMinority => true,
        Fault::Clock { .. } | Fault::Network { .. } => false,
        fault => fault.target().is_some_and(has_leader),
    };
    match fault {
        _ if !hits_leader => 0,
        // It still leads, and no other node is elected.
        Fault::Partition(cut) if cut.shape.is_of_clients() => duration_ms,
        // It comes back as a follower.
        Fault::Kill { .. } | Fault::PowerCut { .. } | Fault::Membership { .. } => failover_ms,
        _ => duration_ms.min(failover_ms),
    }
}

/// Whether the leader is surely, or most probably, in a target.
fn has_leader(target: &Target) -> bool {
    match target {
        Target::Leader | Target::Primaries | Target::Majority | Target::All => true,
        Target::Of(Quantity::All, of) => has_leader(of),
        Target::Combined(first, Operator::Union, second) => has_leader(first) || has_leader(second),
        _ => false,
    }
}

/// The largest number of nodes that a target can be, in a cluster of `count`.
fn most(target: &Target, count: usize) -> usize {
    let others = count.saturating_sub(1);
    let most_of = |target: &Target| most(target, count);
    let nodes = match target {
        Target::One | Target::Leader | Target::Primaries => 1,
        Target::Minority => largest_minority(count),
        Target::Majority | Target::Followers | Target::NotLeader => others,
        Target::All => count,
        Target::Named(names) => names.len(),
        Target::Numbers(numbers) => numbers.len(),
        Target::Of(quantity, of) => most_of(of).min(match quantity {
            Quantity::One => 1,
            Quantity::Minority => largest_minority(count),
            Quantity::Majority => others,
            Quantity::All => count,
        }),
        Target::Combined(first, Operator::Union, second) => most_of(first) + most_of(second),
        Target::Combined(first, Operator::Intersection, second) => most_of(first).min(most_of(second)),
        Target::Combined(first, Operator::Without, _) => most_of(first),
    };
    nodes.min(count)
}

#[cfg(test)]
mod tests {
    use labrys_seed::Seed;

    use super::*;
    use crate::fake::kinds;
    use crate::planner::plan;

    const LIMIT_MS: u64 = 60_000;
    const FAILOVER_MS: u64 = 300;

    fn config(names: &str, node_count: usize) -> PlanConfig {
        PlanConfig {
            interval_ms: 0,
            failover_ms: FAILOVER_MS,
            outage_percent: 30,
            fault_period_ms: 0,
            ..PlanConfig::new(kinds(names), FAILOVER_MS, LIMIT_MS, node_count)
        }
    }

    /// The milliseconds in which the cluster cannot work, each looked at by itself.
    fn outage_ms(faults: &[Scheduled], config: &PlanConfig) -> u64 {
        let (mut lost, mut has_no_leader) = (vec![0; LIMIT_MS as usize], vec![false; LIMIT_MS as usize]);
        for fault in faults {
            let nodes = nodes_lost(&fault.fault, config);
            let without_leader_ms = leaderless_ms(&fault.fault, fault.duration_ms, FAILOVER_MS);
            for now_ms in fault.at_ms..LIMIT_MS.min(fault.at_ms + fault.duration_ms.max(without_leader_ms)) {
                let since_ms = now_ms - fault.at_ms;
                lost[now_ms as usize] += if since_ms < fault.duration_ms { nodes } else { 0 };
                has_no_leader[now_ms as usize] |= since_ms < without_leader_ms;
            }
        }
        let (mut total_ms, mut recovers_ms) = (0, 0);
        for now_ms in 0..LIMIT_MS {
            if 2 * (config.node_count - lost[now_ms as usize].min(config.node_count)) <= config.node_count {
                recovers_ms = now_ms + FAILOVER_MS;
            }
            let recovers = now_ms <= recovers_ms && recovers_ms > 0;
            total_ms += u64::from(has_no_leader[now_ms as usize] || recovers);
        }
        total_ms
    }

    #[test]
    fn a_plan_keeps_to_its_budget_and_makes_use_of_it() {
        let names =
            "kill:all,kill:leader,pause:majority,partition:leader,partition-halves,power-cut:one,network";
        let mut most_ms = 0;
        for (seed, nodes) in (0..10).flat_map(|seed| [(seed, 3), (seed, 4), (seed, 5)]) {
            let config = config(names, nodes);
            let faults = plan(Seed(seed), &config).faults;
            let out_ms = outage_ms(&faults, &config);
            assert!(out_ms <= LIMIT_MS * 30 / 100, "seed {seed}, {nodes} nodes: {out_ms} ms");
            most_ms = most_ms.max(out_ms);
            let free = PlanConfig { outage_percent: 100, ..config.clone() };
            assert!(outage_ms(&plan(Seed(seed), &free).faults, &config) > LIMIT_MS / 2);
        }
        assert!(most_ms > LIMIT_MS / 5, "{most_ms}");
    }

    #[test]
    fn every_kind_is_left_in_most_plans_also_one_that_hits_all_nodes() {
        for kind in ["kill:all", "kill:leader", "pause:majority", "partition-client-replies:leader"] {
            let with = (0..50).filter(|seed| !plan(Seed(*seed), &config(kind, 5)).faults.is_empty());
            assert!(with.count() > 45, "{kind}");
        }
    }

    #[test]
    fn a_leader_that_is_paused_and_cut_off_at_once_is_one_lost_node() {
        let faults = plan(Seed(1), &config("pause-partitioned", 3)).faults;
        let late = || faults.iter().filter(|fault| fault.at_ms > 2_000);
        let unlimited = plan(Seed(1), &PlanConfig { outage_percent: 100, ..config("pause-partitioned", 3) });
        let of_unlimited = unlimited.faults.iter().filter(|fault| fault.at_ms > 2_000);
        let times = |fault: &Scheduled| (fault.at_ms, fault.duration_ms);
        assert!(late().count() > 20 && late().map(times).eq(of_unlimited.map(times)), "{faults:?}");
    }

    #[test]
    fn nodes_that_are_cut_off_and_removed_at_once_are_lost_once() {
        let config = config("none", 3);
        let durations_ms = |removed: usize| {
            let cut = Fault::partition(PartitionShape::Apart(Target::Numbers(vec![1])));
            let change = crate::faults::MembershipChange::Remove;
            let removal = Fault::Membership { target: Target::Numbers(vec![removed]), change };
            let mut outages = Outages::new(&config);
            [cut, removal].map(|fault| {
                let fault = Scheduled { id: 0, at_ms: 4_000, duration_ms: 4_000, fault, trigger: None };
                outages.fit(fault).map(|fault| fault.duration_ms)
            })
        };
        assert_eq!(durations_ms(1), [Some(4_000), Some(4_000)]);
        assert_eq!(durations_ms(2), [Some(4_000), Some(1_000)], "two of three nodes are an outage");
    }

    #[test]
    fn nodes_of_two_faults_are_lost_until_the_longer_one_ends() {
        let config = config("none", 3);
        let mut outages = Outages::new(&config);
        let durations_ms =
            [(4_000, 1_000, 1), (4_000, 6_000, 1), (6_000, 4_000, 2)].map(|(at_ms, duration_ms, node)| {
                let fault = Fault::Pause { target: Target::Numbers(vec![node]) };
                outages
                    .fit(Scheduled { id: 0, at_ms, duration_ms, fault, trigger: None })
                    .map(|fault| fault.duration_ms)
            });
        assert_eq!(durations_ms, [Some(1_000), Some(6_000), Some(2_000)]);
    }

    #[test]
    fn a_target_is_as_many_nodes_as_it_can_be() {
        for (target, expected) in [
            ("one", 1),
            ("minority", 2),
            ("majority", 4),
            ("leader + one of followers", 2),
            ("minority without leader", 2),
            ("n1 + n2 + n3", 3),
            ("followers & leader", 1),
        ] {
            assert_eq!(most(&target.parse().unwrap(), 5), expected, "{target}");
        }
    }
}
