//! Kinds whose fault is a sequence of faults.
//!
//! A kind has *windows*, in which the planner lets it work; between them it rests. In a window one of these kinds has several
//! faults, each at an offset from its beginning and with a duration of its own. Whom they hit is often decided here, by the
//! nodes' numbers ([`Target::Numbers`]), so that all faults of a window hit the same ones. The numbers count from the node that leads when the
//! window begins. That one is also the [`Target::Leader`] of all its faults. Other targets are decided for each fault again, when it is applied.
//!
//! Pure: random stream and window in, faults out; empty if there is no such sequence in a cluster of this size.
//!
//! Invariants (property-tested): the faults are in order of their offsets, each lasts, and all end within the window; there are at
//! most [`MOST_IN_A_WINDOW`].

use labrys_seed::Rng;
use rand::Rng as _;
use rand::seq::SliceRandom;

use crate::faults::{ClockChange, DiskFault, Fault, MembershipChange, PartitionShape, PowerLoss};
use crate::resolve::largest_minority;
use crate::target::Target;

/// No sequence has more faults than this.
const MOST_IN_A_WINDOW: u64 = 100;

/// What a sequence is made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// How many nodes the cluster has; at least 1.
    pub node_count: usize,
    /// How long the kind is at work, in milliseconds; at least 1.
    pub duration_ms: u64,
}

/// A fault at its place in a window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// When it begins, in milliseconds since the beginning of the window.
    pub offset_ms: u64,
    /// How long it lasts, in milliseconds.
    pub duration_ms: u64,
    /// What it is.
    pub fault: Fault,
}

/// A random set of nodes is isolated one by one in the first half of the window, and let back one by one in the second half, in
/// another order ("swizzle-clogging": Zhou et al., *FoundationDB*, SIGMOD 2021, section 4).
pub(crate) fn swizzle(rng: &mut Rng, window: Window) -> Vec<Part> {
    if window.node_count < 2 {
        return Vec::new();
    }
    let nodes = some_numbers(rng, 2..=window.node_count, window.node_count);
    let mut returns: Vec<usize> = (0..nodes.len()).collect();
    returns.shuffle(rng);
    if returns.is_sorted() {
        returns.rotate_left(1);
    }
    let half_ms = window.duration_ms / 2;
    let step = |position: usize| half_ms * position as u64 / nodes.len() as u64;
    let parts = nodes.iter().zip(&returns).enumerate().map(|(position, (node, return_position))| {
        let offset_ms = step(position);
        let ends_ms = window.duration_ms - half_ms + step(return_position + 1);
        let shape = PartitionShape::Apart(Target::Numbers(vec![*node]));
        Part { offset_ms, duration_ms: ends_ms - offset_ms, fault: Fault::partition(shape) }
    });
    parts.collect()
}

/// The same nodes, at most half of them, are apart from the others half of the time.
pub(crate) fn flapping(rng: &mut Rng, window: Window) -> Vec<Part> {
    if window.node_count < 2 {
        return Vec::new();
    }
    let nodes = some_numbers(rng, 1..=window.node_count / 2, window.node_count);
    let half_ms = rng.random_range(50..=400);
    let fault = Fault::partition(PartitionShape::Apart(Target::Numbers(nodes)));
    beats(window, 2 * half_ms)
        .map(|(offset_ms, beat_ms)| part(offset_ms, beat_ms.div_ceil(2), fault.clone()))
        .collect()
}

/// Every node goes and comes back, one after the other, in random order; each is down for half of its turn, so that it has as long to
/// catch up before the next one goes.
pub(crate) fn rolling_restart(rng: &mut Rng, window: Window) -> Vec<Part> {
    let count = window.node_count as u64;
    let nodes = some_numbers(rng, window.node_count..=window.node_count, window.node_count);
    let turns = nodes.into_iter().zip(0..).map(|(node, turn): (usize, u64)| {
        let (from_ms, until_ms) =
            (window.duration_ms * turn / count, window.duration_ms * (turn + 1) / count);
        let target = Target::Numbers(vec![node]);
        part(from_ms, ((until_ms - from_ms) / 2).max(1), Fault::Kill { target })
    });
    turns.filter(|part| part.offset_ms + part.duration_ms <= window.duration_ms).collect()
}

/// The same nodes, at most a minority, die again and again. They are up for a random time each time, between the time that a process takes to
/// start and one in which it takes part in an election.
pub(crate) fn crash_loop(rng: &mut Rng, window: Window) -> Vec<Part> {
    let nodes = some_numbers(rng, 1..=largest_minority(window.node_count), window.node_count);
    let beat_ms = rng.random_range(150..=900);
    let fault = Fault::Kill { target: Target::Numbers(nodes) };
    // Down as briefly as a supervisor that starts at once what has died.
    beats(window, beat_ms)
        .map(|(offset_ms, beat_ms)| part(offset_ms, (beat_ms / 10).max(1), fault.clone()))
        .collect()
}

/// The leader is down for a while, so that the others elect. What they promise then must be on their disks: some are killed and started again
/// at once. The moment of the election is not known here, so that happens several times, at any moments of the window.
pub(crate) fn kills_in_election(rng: &mut Rng, window: Window) -> Vec<Part> {
    let brief_ms = (window.duration_ms / 20).max(1);
    let leader = Fault::Kill { target: Target::Leader };
    let mut parts = vec![part(0, window.duration_ms.div_ceil(2), leader)];
    let targets = [Target::One, Target::Minority, Target::Majority, Target::All];
    for _ in 0..rng.random_range(2..=4) {
        let offset_ms = rng.random_range(0..=window.duration_ms - brief_ms);
        let target = targets[rng.random_range(0..targets.len())].clone();
        parts.push(part(offset_ms, brief_ms, Fault::Kill { target }));
    }
    parts.sort_by_key(|part| part.offset_ms);
    parts
}

/// The leader is paused and cut off, and continues while it is still cut off. It has requests to answer then, and no news of its successor.
pub(crate) fn partitioned_pause(_: &mut Rng, window: Window) -> Vec<Part> {
    if window.node_count < 2 {
        return Vec::new();
    }
    let paused_ms = window.duration_ms - window.duration_ms / 4;
    vec![
        part(0, paused_ms, Fault::Pause { target: Target::Leader }),
        part(0, window.duration_ms, Fault::partition(PartitionShape::Leader)),
    ]
}

/// A minority loses power and falls behind; the others follow in the middle of slow syncs. The smallest majority that has all of the first ones
/// comes back early. So what was acknowledged must be on the disk of the one or two others in it. Only their disks are slow: whether they
/// lead or follow, they are then the last to sync.
pub(crate) fn staggered_power_cut(rng: &mut Rng, window: Window) -> Vec<Part> {
    let Window { node_count, duration_ms } = window;
    let mut nodes = leader_first(rng, node_count);
    // The leader stays to the end: an election would leave too little time for writes.
    nodes.swap(0, if rng.random() { node_count / 2 } else { node_count - 1 });
    let (majority, last) = nodes.split_at(node_count / 2 + 1);
    let (first, next) = majority.split_at((node_count - 1) / 2);
    let (all_down_ms, back_ms) = (duration_ms * 3 / 8, duration_ms.div_ceil(2));
    let (slow, loss) = (slow_syncs(Target::Numbers(next.to_vec()), window), PowerLoss::Everything);
    let cuts = [(first, 0, back_ms), (next, all_down_ms, back_ms), (last, all_down_ms, duration_ms)];
    let cuts = cuts.into_iter().filter(|(nodes, ..)| !nodes.is_empty()).map(|(nodes, from_ms, until_ms)| {
        part(from_ms, until_ms - from_ms, Fault::PowerCut { target: Target::Numbers(nodes.to_vec()), loss })
    });
    std::iter::once(part(0, back_ms, slow)).chain(cuts).collect()
}

/// All nodes lose power in the middle of slow syncs, and keep any sectors of their last writes. With fast syncs, a write is seldom on its way, and
/// too small to be torn.
pub(crate) fn power_cut_in_syncs(_: &mut Rng, window: Window) -> Vec<Part> {
    let (cut_ms, down_ms) = (window.duration_ms / 3, window.duration_ms.div_ceil(10));
    vec![
        part(0, cut_ms + down_ms, slow_syncs(Target::All, window)),
        part(cut_ms, down_ms, Fault::PowerCut { target: Target::All, loss: PowerLoss::Reordered }),
    ]
}

/// The same nodes, at most a minority, have slow syncs and lose power again and again. The others go on at full speed. So these come back behind
/// them each time, and lose power after a few syncs: while they repair their files, catch up, or receive a snapshot.
pub(crate) fn power_cut_loop(rng: &mut Rng, window: Window) -> Vec<Part> {
    let target =
        Target::Numbers(some_numbers(rng, 1..=largest_minority(window.node_count), window.node_count));
    let sync_ms = (window.duration_ms / 27).clamp(20, 300);
    let slow = Fault::Disk { target: target.clone(), fault: DiskFault::SlowSyncMs(sync_ms) };
    let cut = Fault::PowerCut { target, loss: PowerLoss::Reordered };
    let (mut parts, mut offset_ms) = (vec![part(0, window.duration_ms, slow)], 0);
    while offset_ms < window.duration_ms && parts.len() < MOST_IN_A_WINDOW as usize {
        let down_ms = (2 * sync_ms).min(window.duration_ms - offset_ms);
        parts.push(part(offset_ms, down_ms, cut.clone()));
        // A start alone takes several syncs.
        offset_ms += down_ms + rng.random_range(4 * sync_ms..=9 * sync_ms);
    }
    parts
}

/// The disks of a minority fail for a moment. The nodes have time to write more, and then lose power. One that has ignored the error works on from its
/// memory; what it has left on the disk shows only if it starts before a snapshot replaces that (Rebello and others, *Can Applications Recover from fsync
/// Failures?*, ATC 2020).
pub(crate) fn power_cut_after_error(rng: &mut Rng, window: Window) -> Vec<Part> {
    let target =
        Target::Numbers(some_numbers(rng, 1..=largest_minority(window.node_count), window.node_count));
    let fault = if rng.random() { DiskFault::Full } else { DiskFault::SyncFails };
    let step_ms = window.duration_ms.div_ceil(16);
    vec![
        part(0, step_ms, Fault::Disk { target: target.clone(), fault }),
        part(window.duration_ms / 8, step_ms, Fault::PowerCut { target, loss: PowerLoss::Everything }),
    ]
}

/// So slow that many writes wait for each sync, and so fast that a third of the window has several.
fn slow_syncs(target: Target, window: Window) -> Fault {
    Fault::Disk { target, fault: DiskFault::SlowSyncMs((window.duration_ms / 10).clamp(5, 300)) }
}

/// A change of the members or of the leader that some nodes do not learn of (Ongaro, *Consensus: Bridging Theory and Practice*, 2014, sections
/// 3.10, 4.1 and 4.2.3). Undoing the change needs a majority, so it comes after the partition.
pub(crate) fn partitioned_change(rng: &mut Rng, window: Window) -> Vec<Part> {
    use MembershipChange::{Remove, Transfer};
    if window.node_count < 3 {
        return Vec::new();
    }
    let nodes = leader_first(rng, window.node_count);
    let most = largest_minority(window.node_count);
    let numbers = |range: std::ops::Range<usize>| Target::Numbers(nodes[range].to_vec());
    // Most ways to two majorities need two nodes that are removed.
    let ways = if most > 1 { 5 } else { 2 };
    let (shape, target, change) = match rng.random_range(0..ways) {
        0 => (PartitionShape::InboundData(Target::Leader), numbers(1..2), Transfer),
        1 | 2 if most > 1 => return restart_among_removed(&nodes, window),
        1 => (PartitionShape::Apart(numbers(1..2)), numbers(1..2), Remove),
        // A leader in a minority is asked to remove as many of the others: its side would then be a majority.
        _ => (PartitionShape::Apart(numbers(0..most)), numbers(most..2 * most), Remove),
    };
    vec![
        part(0, window.duration_ms - window.duration_ms / 4, Fault::partition(shape)),
        part(0, window.duration_ms, Fault::Membership { target, change }),
    ]
}

/// A minority is removed while it is cut off. Then just enough members for a majority of the old configuration join it, and are started again:
/// they know the removal from their logs alone, and must go by it (Ongaro 2014, section 4.1). The first of `nodes` stays on the other side.
fn restart_among_removed(nodes: &[usize], window: Window) -> Vec<Part> {
    let (duration_ms, most) = (window.duration_ms, largest_minority(window.node_count));
    let numbers = |nodes: &[usize]| Target::Numbers(nodes.to_vec());
    let (others, majority) = nodes.split_at((nodes.len() - 1) / 2);
    let (removed, restarted) = majority.split_at(most);
    let (join_ms, brief_ms) = (duration_ms / 3, duration_ms.div_ceil(10));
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

/// The leader is cut off while its clock has almost stopped, as that of a virtual machine may. Its timeouts then come long after those of the
/// others: until then, only its messages can tell it that it may have a successor.
pub(crate) fn partitioned_slow_clock(_: &mut Rng, window: Window) -> Vec<Part> {
    if window.node_count < 2 {
        return Vec::new();
    }
    // At a twentieth of its speed, even the next heartbeat often came before the successor.
    let slow = Fault::Clock { target: Target::Leader, change: ClockChange::DriftPercent(-99) };
    // Long enough for an election and some operations.
    let duration_ms = window.duration_ms - window.duration_ms / 3;
    vec![part(0, duration_ms, slow), part(0, duration_ms, Fault::partition(PartitionShape::Leader))]
}

/// The same clocks gain and lose the same by turns. A clock never runs back, so this is as far as it can be shaken.
pub(crate) fn strobe(rng: &mut Rng, window: Window) -> Vec<Part> {
    let nodes = some_numbers(rng, 1..=window.node_count, window.node_count);
    let percent = rng.random_range(50..=95);
    let half_ms = rng.random_range(50..=400);
    let change = |percent| Fault::Clock {
        target: Target::Numbers(nodes.clone()),
        change: ClockChange::DriftPercent(percent),
    };
    let turns = beats(window, 2 * half_ms).flat_map(|(offset_ms, beat_ms)| {
        let gains_ms = beat_ms / 2;
        [
            part(offset_ms, gains_ms, change(percent)),
            part(offset_ms + gains_ms, beat_ms - gains_ms, change(-percent)),
        ]
    });
    turns.filter(|part| part.duration_ms > 0).collect()
}

/// The whole beats of a window, each with its offset and length: of `beat_ms`, or longer where there would be too many; one
/// beat is as long as the window if that is shorter.
fn beats(window: Window, beat_ms: u64) -> impl Iterator<Item = (u64, u64)> {
    // Two faults a beat.
    let shortest_ms = window.duration_ms.div_ceil(MOST_IN_A_WINDOW / 2);
    let beat_ms = beat_ms.max(shortest_ms).clamp(1, window.duration_ms.max(1));
    (0..window.duration_ms / beat_ms).map(move |number| (number * beat_ms, beat_ms))
}

fn part(offset_ms: u64, duration_ms: u64, fault: Fault) -> Part {
    Part { offset_ms, duration_ms, fault }
}

/// The numbers of all nodes: that of the leader, then the others in random order.
fn leader_first(rng: &mut Rng, node_count: usize) -> Vec<usize> {
    let mut numbers: Vec<usize> = (1..=node_count).collect();
    numbers[1..].shuffle(rng);
    numbers
}

/// The numbers of some random nodes, from 1, in random order.
fn some_numbers(rng: &mut Rng, how_many: std::ops::RangeInclusive<usize>, node_count: usize) -> Vec<usize> {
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
    use crate::faults::PlannedCut;
    use crate::kinds::{Generate, rows};

    fn sequences() -> impl Iterator<Item = (&'static str, fn(&mut Rng, Window) -> Vec<Part>)> {
        rows().filter_map(|row| match row.generate {
            Generate::Sequence(generate) => Some((row.name, generate)),
            Generate::One(_) => None,
        })
    }

    proptest! {
        #[test]
        fn every_part_lasts_and_lies_in_its_window_in_order(
            seed in any::<u64>(), node_count in 1..10_usize, duration_ms in 1..200_000_u64
        ) {
            for (name, generate) in sequences() {
                let parts = generate(&mut Seed(seed).rng(), Window { node_count, duration_ms });
                prop_assert!(parts.len() as u64 <= MOST_IN_A_WINDOW, "{name}: {}", parts.len());
                prop_assert!(parts.is_sorted_by_key(|part| part.offset_ms), "{name}");
                for part in parts {
                    prop_assert!(part.duration_ms > 0, "{name}: {part:?}");
                    prop_assert!(part.offset_ms + part.duration_ms <= duration_ms, "{name}: {part:?}");
                }
            }
        }

        #[test]
        fn a_swizzle_cuts_each_node_once_and_heals_in_another_order(
            seed in any::<u64>(), node_count in 2..10_usize
        ) {
            let parts = swizzle(&mut Seed(seed).rng(), Window { node_count, duration_ms: 10_000 });
            let node = |part: &Part| match &part.fault {
                Fault::Partition(PlannedCut { shape: PartitionShape::Apart(Target::Numbers(numbers)) }) => numbers.clone(),
                other => panic!("{other:?}"),
            };
            let cut: Vec<_> = parts.iter().map(node).collect();
            let mut healed: Vec<_> = parts.iter().map(|part| (part.offset_ms + part.duration_ms, node(part))).collect();
            healed.sort();
            let healed: Vec<_> = healed.into_iter().map(|(_, node)| node).collect();
            prop_assert!(cut != healed, "{cut:?}");
            let mut sorted = cut;
            sorted.sort();
            sorted.dedup();
            prop_assert_eq!(sorted.len(), parts.len());
            // All are cut off at the same time, in between.
            prop_assert!(parts.iter().all(|part| part.offset_ms < 5_000 && part.offset_ms + part.duration_ms > 5_000));
        }

        #[test]
        fn a_flapping_partition_comes_and_goes_with_the_same_nodes(seed in any::<u64>(), node_count in 2..10_usize) {
            let parts = flapping(&mut Seed(seed).rng(), Window { node_count, duration_ms: 5_000 });
            prop_assert!(parts.len() >= 6, "{parts:?}");
            for pair in parts.windows(2) {
                prop_assert_eq!(&pair[0].fault, &pair[1].fault);
                let healthy_ms = pair[1].offset_ms - pair[0].offset_ms - pair[0].duration_ms;
                prop_assert!((50..=400).contains(&healthy_ms), "{pair:?}");
            }
        }

        #[test]
        fn after_a_staggered_power_cut_the_smallest_majority_is_back_first(seed in any::<u64>(), node_count in 3..10_usize) {
            let parts = staggered_power_cut(&mut Seed(seed).rng(), Window { node_count, duration_ms: 8_000 });
            let down_at = |at_ms: u64| -> Vec<usize> {
                let active = parts.iter().filter(|part| (part.offset_ms..part.offset_ms + part.duration_ms).contains(&at_ms));
                active.flat_map(|part| match &part.fault {
                    Fault::PowerCut { target: Target::Numbers(numbers), .. } => numbers.clone(),
                    _ => Vec::new(),
                }).collect()
            };
            let (first, all, last) = (down_at(0), down_at(3_500), down_at(7_999));
            let minority = (node_count - 1) / 2;
            prop_assert_eq!([first.len(), all.len(), last.len()], [minority, node_count, minority]);
            prop_assert!(first.iter().all(|node| !last.contains(node)), "{parts:?}");
            prop_assert!(!first.contains(&1), "the leader stays to the end: {parts:?}");
            let between: Vec<usize> = all.into_iter().filter(|node| !first.contains(node) && !last.contains(node)).collect();
            let slow = parts[0].fault.target();
            prop_assert!(slow == Some(&Target::Numbers(between)), "{parts:?}");
        }

        #[test]
        fn a_loop_of_power_cuts_hits_a_minority_with_slow_disks_and_lets_it_sync_in_between(
            seed in any::<u64>(), node_count in 3..10_usize, duration_ms in 500..20_000_u64
        ) {
            let parts = power_cut_loop(&mut Seed(seed).rng(), Window { node_count, duration_ms });
            let Fault::Disk { target: Target::Numbers(slow), fault: DiskFault::SlowSyncMs(sync_ms) } = &parts[0].fault
            else { panic!("{parts:?}") };
            prop_assert!(2 * slow.len() < node_count && parts.len() > 2, "{parts:?}");
            prop_assert!(parts.iter().all(|part| part.fault.target() == parts[0].fault.target()), "{parts:?}");
            for cuts in parts[1..].windows(2) {
                let up_ms = cuts[1].offset_ms - cuts[0].offset_ms - cuts[0].duration_ms;
                prop_assert!((4..=9).contains(&(up_ms / sync_ms)), "{parts:?}");
            }
        }

        #[test]
        fn a_minority_can_write_between_the_error_of_its_disks_and_the_power_cut(
            seed in any::<u64>(), node_count in 3..10_usize, duration_ms in 500..20_000_u64
        ) {
            let parts = power_cut_after_error(&mut Seed(seed).rng(), Window { node_count, duration_ms });
            let [error, cut] = &parts[..] else { panic!("{parts:?}") };
            let Fault::PowerCut { target: Target::Numbers(nodes), .. } = &cut.fault else { panic!("{parts:?}") };
            prop_assert!(2 * nodes.len() < node_count && error.fault.target() == cut.fault.target(), "{parts:?}");
            prop_assert!(cut.offset_ms >= error.duration_ms + duration_ms / 20, "{parts:?}");
        }

        #[test]
        fn removed_nodes_and_restarted_ones_are_the_smallest_majority_and_never_reach_the_others(node_count in 5..10_usize) {
            let nodes: Vec<usize> = (1..=node_count).collect();
            let parts = restart_among_removed(&nodes, Window { node_count, duration_ms: 6_000 });
            let numbers = |part: &Part| match part.fault.target() {
                Some(Target::Numbers(numbers)) => numbers.clone(),
                other => panic!("{other:?}"),
            };
            let [cut_off, removal, joined, restart] = &parts[..] else { panic!("{parts:?}") };
            let majority = [numbers(removal), numbers(restart)].concat();
            prop_assert_eq!(numbers(cut_off), numbers(removal));
            prop_assert_eq!(majority.len(), node_count / 2 + 1);
            prop_assert_eq!([numbers(joined), majority].concat(), nodes);
            prop_assert!(cut_off.duration_ms > joined.offset_ms, "{parts:?}");
            prop_assert!(joined.offset_ms + joined.duration_ms < removal.duration_ms, "undoing it needs the others");
        }

        #[test]
        fn a_leader_is_never_removed_and_hands_over_to_another_node(seed in any::<u64>(), node_count in 3..10_usize) {
            let parts = partitioned_change(&mut Seed(seed).rng(), Window { node_count, duration_ms: 6_000 });
            let [cut, change, ..] = &parts[..] else { panic!("{parts:?}") };
            let Fault::Membership { target: Target::Numbers(changed), .. } = &change.fault else { panic!("{parts:?}") };
            prop_assert!(!changed.contains(&1), "{parts:?}");
            if let Some(Target::Numbers(apart)) = cut.fault.target() {
                prop_assert!(apart == changed || apart.contains(&1), "the removed nodes or the leader: {parts:?}");
            }
        }

        #[test]
        fn a_strobe_leaves_no_clock_offset(seed in any::<u64>(), node_count in 1..10_usize) {
            let parts = strobe(&mut Seed(seed).rng(), Window { node_count, duration_ms: 5_000 });
            prop_assert!(parts.len() >= 6, "{parts:?}");
            let gained: i64 = parts.iter().map(|part| match part.fault {
                Fault::Clock { change: ClockChange::DriftPercent(percent), .. } =>
                    i64::from(percent) * part.duration_ms as i64,
                _ => panic!("{part:?}"),
            }).sum();
            prop_assert_eq!(gained, 0);
            prop_assert!(parts.windows(2).all(|pair| pair[0].fault != pair[1].fault));
        }
    }

    #[test]
    fn a_single_node_is_never_cut_off_and_a_window_of_a_millisecond_is_survived() {
        for (name, generate) in sequences() {
            let of =
                |node_count, duration_ms| generate(&mut Seed(1).rng(), Window { node_count, duration_ms });
            assert_eq!(of(1, 1_000).is_empty(), name.contains("partition"), "{name}");
            assert!(of(5, 1).iter().all(|part| part.duration_ms == 1), "{name}");
        }
    }
}
