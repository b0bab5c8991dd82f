//! [`Outages`]: a budget for the time during which planned faults make the cluster unavailable.
//!
//! An *outage* is a period without a majority or a leader. Every system stalls then, so a run that
//! is mostly outage exercises little. Targets are resolved only at run time, so the planner assumes
//! the worst: each target is as large as possible, and concurrent faults hit different nodes. Two
//! faults count as hitting the same nodes only if they start together and both target the leader or
//! the same node numbers.
//!
//! A sequence (a window of several coordinated faults) is useful only if it is complete and the
//! cluster can react to its steps. It is therefore planned whole or not at all, and no other fault
//! takes a node down while it runs. The exception is a very long sequence, whose steps are treated
//! as single faults.
//!
//! In a system with roles, each group has its own budget, and a fault must fit those of all groups
//! that it may hit. A group of one or two nodes has no majority that a plan could preserve, so only
//! faults that name it, or hit all nodes, count against it.
//!
//! Pure. O(n²) per fault and group, where n is the number of faults that are active at the same
//! time.

use labrys_sort::SharedSort as _;

use super::config::{NO_LIMIT, PlanConfig};
use super::timing::MINIMUM_INTERVAL_MS;
use crate::types::{
    ClockChange, DiskFault, Fault, Group, LinkFault, Operator, PartitionShape, Quantity, Scheduled,
    Target, largest_minority,
};

/// A network delay is assumed to prevent elections if it is at least
/// `failover_ms / SEVERE_DELAY_DIVISOR`.
const SEVERE_DELAY_DIVISOR: u64 = 4;

/// A sequence longer than `time_limit_ms / EXCLUSIVE_DIVISOR` is treated as single faults. If it
/// ran exclusively, it would crowd out other faults, or never fit the budget.
const EXCLUSIVE_DIVISOR: u64 = 5;

/// The loss rate at which a cluster barely works.
const SEVERE_LOSS_PERMILLE: u16 = 200;

/// Returns the faults that fit the budget, unordered, each with its window's label. `windows` must
/// be sorted by start time, and each must be one fault or an [exclusive](is_exclusive) sequence.
pub(crate) fn within_budget<L: Copy>(
    windows: Vec<(L, Vec<Scheduled>)>,
    config: &PlanConfig,
) -> Vec<(L, Scheduled)> {
    let mut outages = Outages::new(config);
    let mut sequence_ends_ms = 0;
    let limited = || {
        windows.iter().filter(|(_, window)| window.iter().any(|one| is_limited(&one.fault, config)))
    };
    if limited().any(|(_, window)| window.len() > 1)
        && limited().any(|(_, window)| window.len() == 1)
    {
        outages = outages.shared();
    }
    // `singles` may still be shortened by the next sequence; `faults` are final.
    let mut singles = Vec::<(L, Scheduled)>::new();
    let mut faults = Vec::new();
    for (label, window) in windows {
        match &window[..] {
            [fault] if !is_limited(&fault.fault, config) => {}
            [first, ..] if first.at_ms < sequence_ends_ms => continue,
            [fault] => {
                singles.extend(outages.fit(fault.clone()).map(|fault| (label, fault)));
                continue;
            }
            [first, ..] if outages.add_sequence(&window) => {
                for (label, mut single) in singles.drain(..) {
                    single.duration_ms = single.duration_ms.min(first.at_ms - single.at_ms);
                    if single.duration_ms >= MINIMUM_INTERVAL_MS {
                        faults.push((label, single));
                    }
                }
                sequence_ends_ms = window.iter().map(ends_ms).fold(0, u64::max);
            }
            _ => continue,
        }
        faults.extend(window.into_iter().map(|fault| (label, fault)));
    }
    faults.extend(singles);
    faults
}

/// Returns whether a window is a sequence that must run whole and undisturbed.
pub(crate) fn is_exclusive(window: &[Scheduled], config: &PlanConfig) -> bool {
    let [first, _, ..] = window else { return false };
    let is_short = |fault: &Scheduled| ends_ms(fault) - first.at_ms <= longest_exclusive_ms(config);
    window.iter().all(is_short) && window.iter().any(|fault| is_limited(&fault.fault, config))
}

/// Returns the maximum length of an exclusive sequence.
pub(crate) fn longest_exclusive_ms(config: &PlanConfig) -> u64 {
    config.time_limit_ms / EXCLUSIVE_DIVISOR
}

/// Returns whether the budget applies to the fault: a limit is set, and the fault takes a node down
/// or leaves clients without a leader.
fn is_limited(fault: &Fault, config: &PlanConfig) -> bool {
    config.outage_percent < NO_LIMIT
        && (nodes_lost(fault, config, None) > 0 || leaderless_ms(fault, 1, 1) > 0)
}

pub(crate) fn ends_ms(fault: &Scheduled) -> u64 {
    fault.at_ms.saturating_add(fault.duration_ms)
}

/// The budgets of all groups.
#[derive(Clone)]
pub(crate) struct Outages<'a>(Vec<Budget<'a>>);

#[derive(Clone)]
struct Budget<'a> {
    config: &'a PlanConfig,
    /// `None` is the whole cluster of a system without roles.
    group: Option<&'a Group>,
    /// Maximum share of the time for the outages of each [`Category`].
    each_percent: u64,
    /// Total outage time of each [`Category`] so far.
    spent_ms: [u64; 2],
    /// End of the last outage.
    until_ms: u64,
    /// The active faults.
    active: Vec<Loss>,
}

#[derive(Clone, Copy)]
enum Category {
    Single,
    Sequence,
}

/// The nodes that a fault takes down.
#[derive(Clone)]
struct Loss {
    ends_ms: u64,
    nodes: usize,
    /// The fault's start time and target, if they determine its nodes: two faults with the same
    /// pair hit the same nodes.
    nodes_key: Option<(u64, Target)>,
}

impl Outages<'_> {
    pub(crate) fn new(config: &PlanConfig) -> Outages<'_> {
        let groups = config.groups.iter().map(Some).chain(config.groups.is_empty().then_some(None));
        let each_percent = config.outage_percent.into();
        let budget = |group| Budget {
            config,
            group,
            each_percent,
            spent_ms: [0; 2],
            until_ms: 0,
            active: Vec::new(),
        };
        Outages(groups.map(budget).collect())
    }

    /// Caps single faults and sequences at three quarters of the budget each, so that neither
    /// starves the other.
    pub(crate) fn shared(mut self) -> Self {
        self.0.iter_mut().for_each(|budget| budget.each_percent = budget.each_percent * 3 / 4);
        self
    }

    /// Returns the time from which every group has a majority and a leader again.
    pub(crate) fn until_ms(&self) -> u64 {
        self.0.iter().map(|budget| budget.until_ms).fold(0, u64::max)
    }

    fn spent_ms(&self) -> Vec<[u64; 2]> {
        self.0.iter().map(|budget| budget.spent_ms).collect()
    }

    /// Adds the fault, shortening it if necessary; `None` if it does not fit at all.
    fn fit(&mut self, mut fault: Scheduled) -> Option<Scheduled> {
        while !self.add(&fault, Category::Single) {
            fault.duration_ms /= 2;
            if fault.duration_ms < MINIMUM_INTERVAL_MS {
                return None;
            }
        }
        Some(fault)
    }

    /// Returns whether a whole sequence fits the budget. If it does, ends the active faults and
    /// adds the sequence.
    pub(crate) fn add_sequence(&mut self, faults: &[Scheduled]) -> bool {
        let mut trial = self.clone();
        trial.0.iter_mut().for_each(|budget| budget.active.clear());
        let fits = faults.iter().all(|fault| trial.add(fault, Category::Sequence));
        if fits {
            *self = trial;
        }
        fits
    }

    /// Returns whether a sequence would add no outage time.
    pub(crate) fn costs_nothing(&self, faults: &[Scheduled]) -> bool {
        let mut trial = self.clone();
        trial.add_sequence(faults) && trial.spent_ms() == self.spent_ms()
    }

    /// Adds a fault to the budgets of all groups that it may hit, or to none.
    fn add(&mut self, fault: &Scheduled, category: Category) -> bool {
        let mut trial = self.clone();
        let fits = trial
            .0
            .iter_mut()
            .all(|budget| !budget.counts(&fault.fault) || budget.add(fault, category));
        if fits {
            *self = trial;
        }
        fits
    }
}

impl Budget<'_> {
    fn node_count(&self) -> usize {
        self.group.map_or(self.config.node_count, |group| group.nodes.len())
    }

    /// Returns how many nodes may be down without an outage. Two nodes of a role are taken to be
    /// spares of each other.
    fn tolerated_losses(&self) -> usize {
        let others = self.node_count().saturating_sub(1);
        if self.group.is_some() && others == 1 { 1 } else { others / 2 }
    }

    /// Returns whether a fault counts against this budget.
    fn counts(&self, fault: &Fault) -> bool {
        let has_majority = self.node_count() > 2;
        match (self.group, fault.target()) {
            (None, _) => true,
            (_, None) => has_majority,
            (group, Some(target)) => {
                let is_aimed = *target == Target::All || !target.names().is_empty();
                (has_majority || is_aimed) && max_nodes(target, self.node_count(), group) > 0
            }
        }
    }

    /// Adds a fault and returns `true` if it fits the budget. The budget grows with time: when this
    /// fault's outage ends, the total outage must not exceed the allowed share of the time elapsed
    /// by then.
    fn add(&mut self, fault: &Scheduled, category: Category) -> bool {
        let at_ms = fault.at_ms;
        self.active.retain(|loss| loss.ends_ms > at_ms);
        // A membership step of a sequence takes no further node down: it either removes members
        // that are already partitioned, or is sent to a leader that has no majority. If the request
        // also reaches the new leader, the cluster stalls until the partition heals. That outage is
        // not counted, because a fifth of all plans would otherwise have no room for the sequence.
        let is_membership_step =
            matches!((category, &fault.fault), (Category::Sequence, Fault::Membership { .. }));
        let nodes =
            if is_membership_step { 0 } else { nodes_lost(&fault.fault, self.config, self.group) };
        let determines_nodes =
            |target: &&Target| nodes > 0 && matches!(target, Target::Leader | Target::Numbers(_));
        let nodes_key =
            fault.fault.target().filter(determines_nodes).map(|target| (at_ms, target.clone()));
        self.active.push(Loss { ends_ms: ends_ms(fault), nodes, nodes_key });
        let without_leader_ms = if nodes > 0 && begins_sequence_at_leader(fault) {
            self.config.failover_ms
        } else {
            leaderless_ms(&fault.fault, fault.duration_ms, self.config.failover_ms)
        };
        let ends_ms = match self.majority_is_back_ms(at_ms) {
            back_ms if back_ms > at_ms => back_ms.saturating_add(self.config.failover_ms),
            _ => at_ms.saturating_add(without_leader_ms),
        };
        let added_ms = ends_ms.saturating_sub(self.until_ms.max(at_ms));
        let exceeds = |spent_ms: u64, percent: u64| {
            spent_ms.saturating_add(added_ms) > ends_ms / 100 * percent
        };
        let is_too_much = exceeds(self.spent_ms.iter().sum(), self.config.outage_percent.into())
            || exceeds(self.spent_ms[category as usize], self.each_percent);
        if added_ms > 0 && is_too_much {
            return false;
        }
        self.spent_ms[category as usize] += added_ms;
        self.until_ms = self.until_ms.max(ends_ms);
        true
    }

    /// Returns the time at which a majority is available again; `at_ms` if a majority is available
    /// at that time.
    fn majority_is_back_ms(&self, at_ms: u64) -> u64 {
        let mut losses = self.active.clone();
        losses.shared_sort_by_key(|loss| (loss.ends_ms, loss.nodes));
        // Of faults that hit the same nodes, only the longest counts.
        let counts = |(position, loss): &(usize, &Loss)| {
            loss.nodes_key.is_none()
                || losses[position + 1..].iter().all(|later| later.nodes_key != loss.nodes_key)
        };
        let counted = losses.iter().enumerate().filter(counts);
        let ends: Vec<(u64, usize)> = counted.map(|(_, loss)| (loss.ends_ms, loss.nodes)).collect();
        let mut lost: usize = ends.iter().map(|(_, nodes)| nodes).sum();
        let mut back_ms = at_ms;
        for (ends_ms, nodes) in ends {
            if lost <= self.tolerated_losses() {
                break;
            }
            lost -= nodes;
            back_ms = ends_ms;
        }
        back_ms
    }
}

/// Returns the maximum number of nodes that a fault makes unavailable in a group, or in the whole
/// cluster.
fn nodes_lost(fault: &Fault, config: &PlanConfig, group: Option<&Group>) -> usize {
    let count = group.map_or(config.node_count, |group| group.nodes.len());
    let target = fault.target().map_or(0, |target| max_nodes(target, count, group));
    match fault {
        Fault::Partition(cut) => match &cut.shape {
            shape if shape.cuts_client_links() => 0,
            PartitionShape::Halves
            | PartitionShape::Bridge
            | PartitionShape::MajoritiesRing
            | PartitionShape::OneWay
            | PartitionShape::Links(_)
            | PartitionShape::DataLinks(_) => count / 2,
            PartitionShape::MinorityThird | PartitionShape::LeaderMinority => {
                largest_minority(count)
            }
            // The whole group is cut off from the other groups.
            _ if group.is_some() && target == count && fault.target() != Some(&Target::All) => {
                count
            }
            // The smaller side is lost.
            PartitionShape::One
            | PartitionShape::MajorityMinority
            | PartitionShape::Leader
            | PartitionShape::Apart(_)
            | PartitionShape::Inbound(_)
            | PartitionShape::Outbound(_)
            | PartitionShape::InboundData(_)
            | PartitionShape::ClientRequests(_)
            | PartitionShape::ClientReplies(_)
            | PartitionShape::ClientLinks(_) => target.min(count - target),
        },
        Fault::Network { fault, .. } if !is_severe(fault, config.failover_ms) => 0,
        Fault::Disk { fault: DiskFault::SlowSyncMs(ms), .. } if *ms < config.failover_ms => 0,
        Fault::Clock { change, .. } if *change != ClockChange::Freeze => 0,
        Fault::Application { .. } if !fault.is_failpoint() => 0,
        // Only the run learns whether it fires, and on which node.
        Fault::Message { .. } => 0,
        Fault::Pause { .. }
        | Fault::Kill { .. }
        | Fault::PowerCut { .. }
        | Fault::Reboot { .. }
        | Fault::Network { .. }
        | Fault::Clock { .. }
        | Fault::Disk { .. }
        | Fault::IoPoint { .. }
        | Fault::Application { .. }
        | Fault::Membership { .. }
        | Fault::Resource { .. }
        | Fault::Restart { .. }
        | Fault::Own { .. } => target,
    }
}

fn is_severe(fault: &LinkFault, failover_ms: u64) -> bool {
    fault.delay_ms * SEVERE_DELAY_DIVISOR >= failover_ms
        || fault.loss_permille >= SEVERE_LOSS_PERMILLE
}

/// Returns how long clients have no leader because of a fault, given that a majority is available.
fn leaderless_ms(fault: &Fault, duration_ms: u64, failover_ms: u64) -> u64 {
    let hits_leader = match fault {
        Fault::Partition(cut) if cut.shape == PartitionShape::LeaderMinority => true,
        Fault::Clock { .. } | Fault::Network { .. } | Fault::Message { .. } => false,
        fault => fault.target().is_some_and(has_leader),
    };
    match fault {
        _ if !hits_leader => 0,
        // The leader keeps its role, so there is no failover.
        Fault::Partition(cut) if cut.shape.cuts_client_links() => duration_ms,
        // The old leader returns as a follower.
        Fault::Kill { .. }
        | Fault::Reboot { .. }
        | Fault::PowerCut { .. }
        | Fault::Membership { .. } => failover_ms,
        Fault::Partition(_)
        | Fault::Pause { .. }
        | Fault::Network { .. }
        | Fault::Clock { .. }
        | Fault::Disk { .. }
        | Fault::IoPoint { .. }
        | Fault::Message { .. }
        | Fault::Application { .. }
        | Fault::Resource { .. }
        | Fault::Restart { .. }
        | Fault::Own { .. } => duration_ms.min(failover_ms),
    }
}

/// Returns whether the fault starts at the beginning of its sequence and targets node `#1`, which
/// is the leader at that time.
fn begins_sequence_at_leader(fault: &Scheduled) -> bool {
    fault.sequence_at_ms == Some(fault.at_ms)
        && matches!(fault.fault.target(), Some(Target::Numbers(numbers)) if numbers.contains(&1))
}

/// Returns whether a target certainly or probably includes the leader.
fn has_leader(target: &Target) -> bool {
    match target {
        Target::Leader | Target::Primaries | Target::Majority | Target::All => true,
        Target::Of(Quantity::Leader, _) => true,
        Target::Of(Quantity::All, of) => has_leader(of),
        Target::Combined(first, Operator::Union, second) => has_leader(first) || has_leader(second),
        Target::One
        | Target::Minority
        | Target::Followers
        | Target::NotLeader
        | Target::Named(_)
        | Target::Numbers(_)
        | Target::Of(Quantity::One | Quantity::Minority | Quantity::Majority, _)
        | Target::Combined(_, Operator::Intersection | Operator::Without, _) => false,
    }
}

/// Returns the maximum size of a target in a cluster, or in a group, of `count` nodes.
fn max_nodes(target: &Target, count: usize, group: Option<&Group>) -> usize {
    let others = count.saturating_sub(1);
    let max_of = |target: &Target| max_nodes(target, count, group);
    let nodes = match target {
        Target::One | Target::Leader | Target::Primaries => 1,
        Target::Minority => largest_minority(count),
        Target::Majority | Target::Followers | Target::NotLeader => others,
        Target::All => count,
        Target::Named(names) => match group {
            Some(group) if names.contains(&group.name) || names.contains(&group.role) => count,
            Some(group) => group.nodes.iter().filter(|node| names.contains(node)).count(),
            None => names.len(),
        },
        Target::Numbers(numbers) => numbers.len(),
        Target::Of(quantity, of) => max_of(of).min(match quantity {
            Quantity::One | Quantity::Leader => 1,
            Quantity::Minority => largest_minority(count),
            Quantity::Majority => others,
            Quantity::All => count,
        }),
        Target::Combined(first, Operator::Union, second) => max_of(first) + max_of(second),
        Target::Combined(first, Operator::Intersection, second) => {
            max_of(first).min(max_of(second))
        }
        Target::Combined(first, Operator::Without, _) => max_of(first),
    };
    nodes.min(count)
}

#[cfg(test)]
mod tests {
    use labrys_seed::Seed;

    use super::*;
    use crate::fake::kinds;
    use crate::plan::plan;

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

    /// Computes the total outage by brute force, millisecond by millisecond.
    fn outage_ms(faults: &[Scheduled], config: &PlanConfig) -> u64 {
        let mut lost = vec![0; LIMIT_MS as usize];
        let mut has_no_leader = vec![false; LIMIT_MS as usize];
        for fault in faults {
            let nodes = nodes_lost(&fault.fault, config, None);
            let without_leader_ms = leaderless_ms(&fault.fault, fault.duration_ms, FAILOVER_MS);
            for now_ms in
                fault.at_ms..LIMIT_MS.min(fault.at_ms + fault.duration_ms.max(without_leader_ms))
            {
                let since_ms = now_ms - fault.at_ms;
                lost[now_ms as usize] += if since_ms < fault.duration_ms { nodes } else { 0 };
                has_no_leader[now_ms as usize] |= since_ms < without_leader_ms;
            }
        }
        let mut total_ms = 0;
        let mut recovers_ms = 0;
        for now_ms in 0..LIMIT_MS {
            if 2 * (config.node_count - lost[now_ms as usize].min(config.node_count))
                <= config.node_count
            {
                recovers_ms = now_ms + FAILOVER_MS;
            }
            let recovers = now_ms <= recovers_ms && recovers_ms > 0;
            total_ms += u64::from(has_no_leader[now_ms as usize] || recovers);
        }
        total_ms
    }

    #[test]
    fn a_plan_uses_its_outage_budget_without_exceeding_it() {
        let names = "kill:all,kill:leader,pause:majority,partition:leader,partition-halves,\
                     power-cut:one,network";
        let mut max_ms = 0;
        for (seed, nodes) in (0..10).flat_map(|seed| [(seed, 3), (seed, 4), (seed, 5)]) {
            let config = config(names, nodes);
            let faults = plan(Seed(seed), &config).schedule.faults;
            let out_ms = outage_ms(&faults, &config);
            assert!(out_ms <= LIMIT_MS * 30 / 100, "seed {seed}, {nodes} nodes: {out_ms} ms");
            max_ms = max_ms.max(out_ms);
            let free = PlanConfig { outage_percent: 100, ..config.clone() };
            assert!(outage_ms(&plan(Seed(seed), &free).schedule.faults, &config) > LIMIT_MS / 2);
        }
        assert!(max_ms > LIMIT_MS / 5, "{max_ms}");
    }

    #[test]
    fn most_plans_keep_every_kind_even_one_that_hits_all_nodes() {
        for kind in ["kill:all", "kill:leader", "pause:majority", "partition-client-replies:leader"]
        {
            let with = (0..50)
                .filter(|seed| !plan(Seed(*seed), &config(kind, 5)).schedule.faults.is_empty());
            assert!(with.count() > 45, "{kind}");
        }
    }

    #[test]
    fn a_leader_that_is_paused_and_cut_off_at_once_is_one_lost_node() {
        let config = config("none", 3);
        let faults =
            [Fault::Pause { target: Target::Leader }, Fault::partition(PartitionShape::Leader)];
        let faults = faults.map(|fault| Scheduled::at(2_000, 9_000, fault));
        let mut outages = Outages::new(&config);
        assert!(outages.add_sequence(&faults));
        assert_eq!(outages.spent_ms(), [[0, FAILOVER_MS]]);
        // If the pause and the partition counted as two lost nodes, the pauses would be outages and
        // be limited by the budget.
        let planned = plan(Seed(1), &PlanConfig { kinds: kinds("pause-partitioned"), ..config })
            .schedule
            .faults;
        let pauses = planned.iter().filter(|fault| matches!(fault.fault, Fault::Pause { .. }));
        let paused_ms: u64 = pauses.map(|fault| fault.duration_ms).sum();
        assert!(planned.len() > 20 && paused_ms > LIMIT_MS * 40 / 100, "{planned:?}");
    }

    #[test]
    fn a_sequence_that_fills_much_of_a_run_leaves_room_for_other_faults() {
        let config = PlanConfig { failover_ms: 6_000, ..config("power-cut-loop,kill:one", 5) };
        let with_both = (0..20).filter(|seed| {
            let faults = plan(Seed(*seed), &config).schedule.faults;
            let is_kill = |fault: &&Scheduled| matches!(fault.fault, Fault::Kill { .. });
            let (kills, cuts): (Vec<_>, Vec<_>) = faults.iter().partition(is_kill);
            kills
                .iter()
                .any(|kill| cuts.iter().any(|cut| (kill.at_ms..ends_ms(kill)).contains(&cut.at_ms)))
        });
        assert!(with_both.count() > 15);
    }

    #[test]
    fn sequences_are_planned_atomically_and_exclusively() {
        let mut sequences = 0;
        let mut others = 0;
        for seed in 0..20 {
            let config = config("power-cut-staggered,kill:leader,pause:majority,clock-skew", 5);
            let faults = plan(Seed(seed), &config).schedule.faults;
            assert!(outage_ms(&faults, &config) <= LIMIT_MS * 30 / 100, "seed {seed}");
            let of = |families: [&str; 2]| -> Vec<&Scheduled> {
                faults
                    .iter()
                    .filter(|fault| families.contains(&fault.fault.family().name()))
                    .collect()
            };
            for parts in of(["disk", "power-cut"]).chunks(4) {
                let [slow, first, next, last] = parts else { panic!("seed {seed}: {parts:?}") };
                assert!(
                    [first, next].iter().all(|part| ends_ms(part) == ends_ms(slow)),
                    "{parts:?}"
                );
                assert!(next.at_ms == last.at_ms && ends_ms(last) > ends_ms(slow), "{parts:?}");
                let overlaps =
                    |fault: &&Scheduled| fault.at_ms < ends_ms(last) && ends_ms(fault) > slow.at_ms;
                assert_eq!(
                    of(["kill", "pause"]).into_iter().find(overlaps),
                    None,
                    "seed {seed}: {parts:?}"
                );
                sequences += 1;
                others += of(["clock"; 2]).into_iter().filter(overlaps).count();
            }
            assert!(of(["kill", "pause"]).len() > 3, "seed {seed}");
        }
        assert!(
            sequences > 100 && others > 100,
            "{sequences} sequences, with {others} faults that take no node"
        );
    }

    #[test]
    fn nodes_that_are_cut_off_and_removed_at_once_are_lost_once() {
        let config = config("none", 3);
        let durations_ms = |removed: usize| {
            let cut = Fault::partition(PartitionShape::Apart(Target::Numbers(vec![1])));
            let change = crate::types::MembershipChange::Remove;
            let removal = Fault::Membership { target: Target::Numbers(vec![removed]), change };
            let mut outages = Outages::new(&config);
            [cut, removal].map(|fault| {
                let fault = Scheduled::at(4_000, 4_000, fault);
                outages.fit(fault).map(|fault| fault.duration_ms)
            })
        };
        assert_eq!(durations_ms(1), [Some(4_000), Some(4_000)]);
        assert_eq!(durations_ms(2), [Some(4_000), Some(1_000)], "two of three nodes are an outage");
    }

    #[test]
    fn cutting_off_a_minority_and_removing_others_costs_an_election_if_the_leader_is_cut_off() {
        let config = config("none", 5);
        let spent_ms = |apart: [usize; 2]| {
            let cut = Fault::partition(PartitionShape::Apart(Target::Numbers(apart.to_vec())));
            let change = crate::types::MembershipChange::Remove;
            let removal = Fault::Membership { target: Target::Numbers(vec![3, 4]), change };
            let step = |fault| Scheduled {
                sequence_at_ms: Some(2_000),
                ..Scheduled::at(2_000, 9_000, fault)
            };
            let mut outages = Outages::new(&config);
            assert!(outages.add_sequence(&[cut, removal].map(step)));
            outages.spent_ms()[0]
        };
        assert_eq!([spent_ms([1, 2]), spent_ms([3, 4])], [[0, FAILOVER_MS], [0, 0]]);
    }

    #[test]
    fn nodes_of_two_faults_are_lost_until_the_longer_one_ends() {
        let config = config("none", 3);
        let mut outages = Outages::new(&config);
        let durations_ms = [(4_000, 1_000, 1), (4_000, 6_000, 1), (6_000, 4_000, 2)].map(
            |(at_ms, duration_ms, node)| {
                let fault = Fault::Pause { target: Target::Numbers(vec![node]) };
                outages.fit(Scheduled::at(at_ms, duration_ms, fault)).map(|fault| fault.duration_ms)
            },
        );
        assert_eq!(durations_ms, [Some(1_000), Some(6_000), Some(2_000)]);
    }

    #[test]
    fn each_group_has_its_own_majority_and_budget() {
        let config = PlanConfig { groups: crate::fake::groups(), ..config("none", 7) };
        // Each pause lasts 4 s if it is no outage, and must otherwise be shortened.
        let durations_ms = |targets: &[&str]| -> Vec<u64> {
            let mut outages = Outages::new(&config);
            let pause = |target: &&str| {
                Scheduled::at(4_000, 4_000, Fault::Pause { target: target.parse().unwrap() })
            };
            targets
                .iter()
                .map(|target| outages.fit(pause(target)).map_or(0, |fault| fault.duration_ms))
                .collect()
        };
        assert_eq!(durations_ms(&["n1", "one of shard-2"]), [4_000, 4_000]);
        assert_eq!(
            durations_ms(&["n1", "one of shard-1"]),
            [4_000, 1_000],
            "two of seven, but two of three"
        );
        assert_eq!(durations_ms(&["one", "one"]), [4_000, 1_000], "they may be in the same shard");
        assert_eq!(durations_ms(&["shard-2", "gateway", "n1"]), [1_000, 1_000, 4_000]);
    }

    #[test]
    fn a_target_counts_as_its_maximum_size() {
        for (target, expected) in [
            ("one", 1),
            ("minority", 2),
            ("majority", 4),
            ("leader + one of followers", 2),
            ("minority without leader", 2),
            ("n1 + n2 + n3", 3),
            ("followers & leader", 1),
        ] {
            assert_eq!(max_nodes(&target.parse().unwrap(), 5, None), expected, "{target}");
        }
    }
}
