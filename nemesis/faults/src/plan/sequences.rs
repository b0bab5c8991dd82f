//! Fault kinds that generate a sequence of faults.
//!
//! Each fault of a sequence has an offset and a duration within a *window*, which is a period in
//! which the kind is active. Nodes are usually chosen here by number ([`Target::Numbers`]), so that
//! all steps hit the same ones. Number 1 is the node that leads at the start of the window, which
//! is also the [`Target::Leader`] of all steps. Other targets are resolved anew for each step.
//!
//! Generators are pure, and return nothing if the cluster is too small.
//!
//! Invariants (property-tested): faults are sorted by offset, have a positive duration, and end
//! within the window. There are at most [`MAX_STEPS`].

use labrys_seed::Rng;
use labrys_sort::SharedSort as _;
use rand::RngExt as _;
use rand::seq::SliceRandom;

use super::timing::MINIMUM_INTERVAL_MS;
use crate::types::{
    ClockChange, DiskFault, Fault, HOUR_MS, MembershipChange, PartitionShape, PowerLoss,
    RestartData, Target, largest_minority,
};

/// Maximum number of faults in a sequence.
const MAX_STEPS: u64 = 100;

/// The parameters of a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// Size of the cluster; at least 1.
    pub node_count: usize,
    /// Length of the window; at least 1.
    pub duration_ms: u64,
}

/// A fault with its timing within a window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SequenceStep {
    /// Start time, relative to the window.
    pub offset_ms: u64,
    /// Duration.
    pub duration_ms: u64,
    /// The fault.
    pub fault: Fault,
}

/// Restarts every node in its other version, in random order. Each is down for half of its turn,
/// and has the other half to catch up.
pub(crate) fn rolling_upgrade(rng: &mut Rng, window: Window) -> Vec<SequenceStep> {
    let count = window.node_count as u64;
    let nodes = random_nodes(rng, window.node_count..=window.node_count, window.node_count);
    let turns = nodes.into_iter().zip(0..).map(|(node, turn): (usize, u64)| {
        let from_ms = window.duration_ms * turn / count;
        let until_ms = window.duration_ms * (turn + 1) / count;
        let target = Target::Numbers(vec![node]);
        part(
            from_ms,
            ((until_ms - from_ms) / 2).max(1),
            Fault::Restart { target, data: RestartData::OtherVersion },
        )
    });
    turns.filter(|part| part.offset_ms + part.duration_ms <= window.duration_ms).collect()
}

/// Kills the leader to force an election, and briefly kills other nodes meanwhile, to test that
/// votes are durable. The time of the election is unknown, so there are several kills at random
/// times.
pub(crate) fn kills_in_election(rng: &mut Rng, window: Window) -> Vec<SequenceStep> {
    let brief_ms = (window.duration_ms / 20).max(1);
    let leader = Fault::Kill { target: Target::Leader };
    let mut parts = vec![part(0, window.duration_ms.div_ceil(2), leader)];
    let targets = [Target::One, Target::Minority, Target::Majority, Target::All];
    for _ in 0..rng.random_range(2..=4) {
        let offset_ms = rng.random_range(0..=window.duration_ms - brief_ms);
        let target = targets[rng.random_range(0..targets.len())].clone();
        parts.push(part(offset_ms, brief_ms, Fault::Kill { target }));
    }
    parts.shared_sort_by_key(|part| part.offset_ms);
    parts
}

/// Pauses and isolates the leader, and resumes it while it is still isolated. It then has pending
/// requests and does not know about its successor.
pub(crate) fn partitioned_pause(_: &mut Rng, window: Window) -> Vec<SequenceStep> {
    if window.node_count < 2 {
        return Vec::new();
    }
    let paused_ms = window.duration_ms - window.duration_ms / 4;
    vec![
        part(0, paused_ms, Fault::Pause { target: Target::Leader }),
        part(0, window.duration_ms, Fault::partition(PartitionShape::Leader)),
    ]
}

/// Cuts the power of a minority, which falls behind, and later the power of all other nodes. The
/// minority then restarts first, together with the one or two nodes that it needs for a majority,
/// so every acknowledged write must be durable on those extra nodes. Only the extra nodes have slow
/// disks, which makes them the last to sync, whether they are leaders or followers.
pub(crate) fn staggered_power_cut(rng: &mut Rng, window: Window) -> Vec<SequenceStep> {
    let Window { node_count, duration_ms } = window;
    let mut nodes = leader_first(rng, node_count);
    // The leader is not in the first group: an election would leave too little time for writes.
    nodes.swap(0, if rng.random() { node_count / 2 } else { node_count - 1 });
    let (majority, last) = nodes.split_at(node_count / 2 + 1);
    let (first, next) = majority.split_at((node_count - 1) / 2);
    let all_down_ms = duration_ms * 3 / 8;
    let back_ms = duration_ms.div_ceil(2);
    let slow = slow_syncs(Target::Numbers(next.to_vec()), window);
    let loss = PowerLoss::Everything;
    let cuts =
        [(first, 0, back_ms), (next, all_down_ms, back_ms), (last, all_down_ms, duration_ms)];
    let cuts = cuts.into_iter().filter(|(nodes, ..)| !nodes.is_empty()).map(
        |(nodes, from_ms, until_ms)| {
            part(
                from_ms,
                until_ms - from_ms,
                Fault::PowerCut { target: Target::Numbers(nodes.to_vec()), loss },
            )
        },
    );
    std::iter::once(part(0, back_ms, slow)).chain(cuts).collect()
}

/// Slows down the syncs of all nodes, then cuts their power, keeping random sectors of their last
/// writes. If syncs were fast, writes would rarely be in flight at the cut, and would be too small
/// to tear.
pub(crate) fn power_cut_in_syncs(_: &mut Rng, window: Window) -> Vec<SequenceStep> {
    let cut_ms = window.duration_ms / 3;
    let down_ms = window.duration_ms.div_ceil(10);
    vec![
        part(0, cut_ms + down_ms, slow_syncs(Target::All, window)),
        part(cut_ms, down_ms, Fault::PowerCut { target: Target::All, loss: PowerLoss::Reordered }),
    ]
}

/// Cuts the power of all nodes, and keeps the leader down until the others have replaced it. Its
/// log may be the only one that has an acknowledged write, and would otherwise hide that.
pub(crate) fn power_cut_leader_last(_: &mut Rng, window: Window) -> Vec<SequenceStep> {
    if window.node_count < 3 {
        return Vec::new();
    }
    let cut = |target| Fault::PowerCut { target, loss: PowerLoss::Everything };
    vec![
        part(0, window.duration_ms.min(MINIMUM_INTERVAL_MS), cut(Target::All)),
        part(0, window.duration_ms - window.duration_ms / 3, cut(Target::Leader)),
    ]
}

/// Slows down the syncs of at most a minority, and repeatedly cuts the power of those nodes. The
/// rest of the cluster runs at full speed, so the slow nodes lag behind when they restart. They
/// lose power again after a few syncs: during recovery, catch-up or a snapshot transfer.
pub(crate) fn power_cut_loop(rng: &mut Rng, window: Window) -> Vec<SequenceStep> {
    let target = Target::Numbers(random_nodes(
        rng,
        1..=largest_minority(window.node_count),
        window.node_count,
    ));
    let sync_ms = (window.duration_ms / 27).clamp(20, 300);
    let slow = Fault::Disk { target: target.clone(), fault: DiskFault::SlowSyncMs(sync_ms) };
    let cut = Fault::PowerCut { target, loss: PowerLoss::Reordered };
    let mut parts = vec![part(0, window.duration_ms, slow)];
    let mut offset_ms = 0;
    while offset_ms < window.duration_ms && parts.len() < MAX_STEPS as usize {
        let down_ms = (2 * sync_ms).min(window.duration_ms - offset_ms);
        parts.push(part(offset_ms, down_ms, cut.clone()));
        // Start-up alone takes several syncs.
        offset_ms += down_ms + rng.random_range(4 * sync_ms..=9 * sync_ms);
    }
    parts
}

/// Lets `damage` hit a minority, and then makes those nodes matter, because a correct majority
/// hides what is wrong with them. They restart twice: the first recovery may write what only the
/// second one reads. Then the other nodes are killed for about one election. The damaged nodes
/// campaign meanwhile, so one of them usually leads next, and serves the clients from its own
/// state.
pub(crate) fn exposed(
    rng: &mut Rng,
    window: Window,
    damage: impl FnOnce(&mut Rng, &Target) -> Option<Fault>,
) -> Vec<SequenceStep> {
    let mut nodes = random_nodes(rng, window.node_count..=window.node_count, window.node_count);
    let others = nodes.split_off(rng.random_range(1..=largest_minority(window.node_count)));
    let target = Target::Numbers(nodes);
    let Some(damage) = damage(rng, &target) else { return Vec::new() };
    let step_ms = window.duration_ms / 16;
    let restart = Fault::Kill { target };
    let brief_ms = step_ms.min(MINIMUM_INTERVAL_MS);
    let mut parts = vec![
        part(0, 4 * step_ms, damage),
        part(6 * step_ms, brief_ms, restart.clone()),
        part(9 * step_ms, brief_ms, restart),
    ];
    if !others.is_empty() {
        parts.push(part(
            13 * step_ms,
            3 * step_ms,
            Fault::Kill { target: Target::Numbers(others) },
        ));
    }
    parts.retain(|part| part.duration_ms > 0);
    parts
}

/// Returns a fault that delays syncs. The delay is long enough that writes queue up, and short
/// enough that several syncs fit into a third of the window.
fn slow_syncs(target: Target, window: Window) -> Fault {
    Fault::Disk { target, fault: DiskFault::SlowSyncMs((window.duration_ms / 10).clamp(5, 300)) }
}

/// Changes the membership or the leader while some nodes cannot learn of it (Ongaro, *Consensus:
/// Bridging Theory and Practice*, 2014, sections 3.10, 4.1 and 4.2.3). Undoing the change needs a
/// majority, so the partition heals first.
pub(crate) fn partitioned_change(rng: &mut Rng, window: Window) -> Vec<SequenceStep> {
    use MembershipChange::{Remove, Transfer};
    if window.node_count < 3 {
        return Vec::new();
    }
    let nodes = leader_first(rng, window.node_count);
    let minority_size = largest_minority(window.node_count);
    let numbers = |range: std::ops::Range<usize>| Target::Numbers(nodes[range].to_vec());
    // Most ways to get two disjoint majorities require removing two nodes, so a cluster whose
    // minority is one node has fewer scenarios.
    let scenarios = if minority_size > 1 { 5 } else { 2 };
    let (shape, target, change) = match rng.random_range(0..scenarios) {
        0 => (PartitionShape::InboundData(Target::Leader), numbers(1..2), Transfer),
        1 | 2 if minority_size > 1 => return restart_among_removed(&nodes, window),
        1 => (PartitionShape::Apart(numbers(1..2)), numbers(1..2), Remove),
        // Cut off the leader with a minority, and make it remove as many nodes from the other side
        // as its own side has. If that removal took effect, the leader's side would be a majority.
        _ => (
            PartitionShape::Apart(numbers(0..minority_size)),
            numbers(minority_size..2 * minority_size),
            Remove,
        ),
    };
    vec![
        part(0, window.duration_ms - window.duration_ms / 4, Fault::partition(shape)),
        part(0, window.duration_ms, Fault::Membership { target, change }),
    ]
}

/// Cuts off a minority and removes it from the cluster. Then moves some members to the removed
/// nodes' side of the partition, just enough that this side is a majority of the old configuration,
/// and restarts those members. They know of the removal only from their logs, and must still
/// respect it (Ongaro 2014, section 4.1). `nodes[0]` stays on the other side.
fn restart_among_removed(nodes: &[usize], window: Window) -> Vec<SequenceStep> {
    let duration_ms = window.duration_ms;
    let minority_size = largest_minority(window.node_count);
    let numbers = |nodes: &[usize]| Target::Numbers(nodes.to_vec());
    let (others, majority) = nodes.split_at((nodes.len() - 1) / 2);
    let (removed, restarted) = majority.split_at(minority_size);
    let join_ms = duration_ms / 3;
    let brief_ms = duration_ms.div_ceil(10);
    let apart = |nodes: &[usize]| Fault::partition(PartitionShape::Apart(numbers(nodes)));
    vec![
        part(0, join_ms + brief_ms, apart(removed)),
        part(
            0,
            duration_ms,
            Fault::Membership { target: numbers(removed), change: MembershipChange::Remove },
        ),
        part(join_ms, duration_ms - join_ms - duration_ms / 20, apart(others)),
        part(join_ms, brief_ms, Fault::Kill { target: numbers(restarted) }),
    ]
}

/// Isolates the leader while its clock has almost stopped, as can happen in a virtual machine. Its
/// timeouts then fire long after the others', so only messages can tell it about a successor.
pub(crate) fn partitioned_slow_clock(_: &mut Rng, window: Window) -> Vec<SequenceStep> {
    if window.node_count < 2 {
        return Vec::new();
    }
    // The clock runs at 1 % of the normal rate. At 5 %, the old leader's next heartbeat was often
    // still due before a successor had been elected.
    let slow = Fault::Clock { target: Target::Leader, change: ClockChange::DriftPercent(-99) };
    // Long enough for an election and some operations.
    let duration_ms = window.duration_ms - window.duration_ms / 3;
    vec![part(0, duration_ms, slow), part(0, duration_ms, Fault::partition(PartitionShape::Leader))]
}

/// Sets wall clocks back, and ahead again at the end of the window. A small step repeats times that
/// the run has already seen, and a large one outlasts any tolerance. The nodes often restart
/// meanwhile, and so forget the latest time that they had seen.
pub(crate) fn clock_step(rng: &mut Rng, window: Window) -> Vec<SequenceStep> {
    let target = if rng.random() { Target::All } else { Target::Leader };
    let unit_ms = [1_000, 60_000, HOUR_MS][rng.random_range(0..3)];
    let change = ClockChange::BehindMs(unit_ms * rng.random_range(2..=9));
    let mut parts =
        vec![part(0, window.duration_ms, Fault::Clock { target: target.clone(), change })];
    if rng.random_ratio(2, 3) {
        let offset_ms = rng.random_range(0..=window.duration_ms / 4);
        parts.push(part(offset_ms, window.duration_ms.div_ceil(50), Fault::Kill { target }));
    }
    parts
}

pub(super) fn part(offset_ms: u64, duration_ms: u64, fault: Fault) -> SequenceStep {
    SequenceStep { offset_ms, duration_ms, fault }
}

/// Returns all node numbers: the leader's, then the others in random order.
pub(super) fn leader_first(rng: &mut Rng, node_count: usize) -> Vec<usize> {
    let mut numbers: Vec<usize> = (1..=node_count).collect();
    numbers[1..].shuffle(rng);
    numbers
}

/// Returns the 1-based numbers of some random nodes, in random order.
fn random_nodes(
    rng: &mut Rng,
    how_many: std::ops::RangeInclusive<usize>,
    node_count: usize,
) -> Vec<usize> {
    let mut numbers: Vec<usize> = (1..=node_count).collect();
    numbers.shuffle(rng);
    numbers.truncate(rng.random_range(how_many));
    numbers
}

#[cfg(test)]
mod tests {
    use labrys_seed::{Rng, Seed};
    use proptest::prelude::*;

    use super::*;
    use crate::plan::generate::Generate;
    use crate::plan::kinds::specs;

    type Sequence = fn(&mut Rng, Window) -> Vec<SequenceStep>;

    fn sequences() -> impl Iterator<Item = (&'static str, Sequence)> {
        specs().filter_map(|spec| match spec.generate {
            Generate::Sequence(generate) => Some((spec.name, generate)),
            Generate::One(_) => None,
        })
    }

    proptest! {
        #[test]
        fn steps_are_non_empty_ordered_and_within_their_window(
            seed in any::<u64>(),
            node_count in 1..10_usize,
            duration_ms in 1..200_000_u64,
        ) {
            for (name, generate) in sequences() {
                let parts = generate(&mut Seed(seed).rng(), Window { node_count, duration_ms });
                prop_assert!(parts.len() as u64 <= MAX_STEPS, "{name}: {}", parts.len());
                prop_assert!(parts.is_sorted_by_key(|part| part.offset_ms), "{name}");
                for part in parts {
                    prop_assert!(part.duration_ms > 0, "{name}: {part:?}");
                    prop_assert!(
                        part.offset_ms + part.duration_ms <= duration_ms,
                        "{name}: {part:?}"
                    );
                }
            }
        }

        #[test]
        fn after_a_staggered_power_cut_the_smallest_majority_is_back_first(
            seed in any::<u64>(),
            node_count in 3..10_usize,
        ) {
            let parts = staggered_power_cut(
                &mut Seed(seed).rng(),
                Window { node_count, duration_ms: 8_000 },
            );
            let down_at = |at_ms: u64| -> Vec<usize> {
                let active = parts.iter().filter(|part| {
                    (part.offset_ms..part.offset_ms + part.duration_ms).contains(&at_ms)
                });
                active
                    .flat_map(|part| match &part.fault {
                        Fault::PowerCut { target: Target::Numbers(numbers), .. } => numbers.clone(),
                        _ => Vec::new(),
                    })
                    .collect()
            };
            let (first, all, last) = (down_at(0), down_at(3_500), down_at(7_999));
            let minority = (node_count - 1) / 2;
            prop_assert_eq!([first.len(), all.len(), last.len()], [minority, node_count, minority]);
            prop_assert!(first.iter().all(|node| !last.contains(node)), "{parts:?}");
            prop_assert!(!first.contains(&1), "the leader is not in the first group: {parts:?}");
            let between: Vec<usize> = all
                .into_iter()
                .filter(|node| !first.contains(node) && !last.contains(node))
                .collect();
            let slow = parts[0].fault.target();
            prop_assert!(slow == Some(&Target::Numbers(between)), "{parts:?}");
        }

        #[test]
        fn a_loop_of_power_cuts_hits_a_minority_with_slow_disks_and_lets_it_sync_in_between(
            seed in any::<u64>(),
            node_count in 3..10_usize,
            duration_ms in 500..20_000_u64,
        ) {
            let parts = power_cut_loop(&mut Seed(seed).rng(), Window { node_count, duration_ms });
            let Fault::Disk {
                target: Target::Numbers(slow),
                fault: DiskFault::SlowSyncMs(sync_ms),
            } = &parts[0].fault
            else {
                panic!("{parts:?}")
            };
            prop_assert!(2 * slow.len() < node_count && parts.len() > 2, "{parts:?}");
            prop_assert!(
                parts.iter().all(|part| part.fault.target() == parts[0].fault.target()),
                "{parts:?}"
            );
            for cuts in parts[1..].windows(2) {
                let up_ms = cuts[1].offset_ms - cuts[0].offset_ms - cuts[0].duration_ms;
                prop_assert!((4..=9).contains(&(up_ms / sync_ms)), "{parts:?}");
            }
        }

        #[test]
        fn removed_nodes_and_restarted_ones_are_the_smallest_majority_and_never_reach_the_others(
            node_count in 5..10_usize,
        ) {
            let nodes: Vec<usize> = (1..=node_count).collect();
            let parts = restart_among_removed(&nodes, Window { node_count, duration_ms: 6_000 });
            let numbers = |part: &SequenceStep| match part.fault.target() {
                Some(Target::Numbers(numbers)) => numbers.clone(),
                other => panic!("{other:?}"),
            };
            let [cut_off, removal, joined, restart] = &parts[..] else { panic!("{parts:?}") };
            let majority = [numbers(removal), numbers(restart)].concat();
            prop_assert_eq!(numbers(cut_off), numbers(removal));
            prop_assert_eq!(majority.len(), node_count / 2 + 1);
            prop_assert_eq!([numbers(joined), majority].concat(), nodes);
            prop_assert!(cut_off.duration_ms > joined.offset_ms, "{parts:?}");
            prop_assert!(
                joined.offset_ms + joined.duration_ms < removal.duration_ms,
                "undoing the removal needs the other nodes"
            );
        }

        #[test]
        fn a_leader_is_never_removed_and_hands_over_to_another_node(
            seed in any::<u64>(),
            node_count in 3..10_usize,
        ) {
            let parts = partitioned_change(
                &mut Seed(seed).rng(),
                Window { node_count, duration_ms: 6_000 },
            );
            let [cut, change, ..] = &parts[..] else { panic!("{parts:?}") };
            let Fault::Membership { target: Target::Numbers(changed), .. } = &change.fault else {
                panic!("{parts:?}")
            };
            prop_assert!(!changed.contains(&1), "{parts:?}");
            if let Some(Target::Numbers(apart)) = cut.fault.target() {
                prop_assert!(
                    apart == changed || apart.contains(&1),
                    "either the removed nodes or the leader are cut off: {parts:?}"
                );
            }
        }
    }

    #[test]
    fn sequences_handle_a_single_node_and_a_one_millisecond_window() {
        for (name, generate) in sequences() {
            let of = |node_count, duration_ms| {
                generate(&mut Seed(1).rng(), Window { node_count, duration_ms })
            };
            let needs_peers = name.contains("partition")
                || ["power-cut-leader-last", "handovers"].contains(&name);
            assert_eq!(of(1, 1_000).is_empty(), needs_peers, "{name}");
            assert!(of(5, 1).iter().all(|part| part.duration_ms == 1), "{name}");
        }
    }
}
