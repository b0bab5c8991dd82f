//! The kinds of each family: their names, help texts and generators. `docs/faults.md` is the user
//! documentation.

use std::ops::RangeInclusive;

use labrys_host::NodeCommandName;
use labrys_seed::Rng;
use rand::RngExt as _;
use rand::seq::IndexedRandom;

use super::generate::{KindSpec, TargetChooser};
use super::sequences;
use super::trials::{HANDOVERS, any_handover};
use crate::types::{
    ClockChange, DiskFault, Family, Fault, HOUR_MS, LinkFault, MembershipChange, MessageAction,
    PartitionShape, PointAction, PowerLoss, ResourceFault, RestartData, Target,
};

/// Returns the kinds of a family, the most general first.
pub(super) fn kinds_of(family: Family) -> &'static [KindSpec] {
    match family {
        Family::Partition => PARTITION,
        Family::Pause => PAUSE,
        Family::Kill => KILL,
        Family::PowerCut => POWER_CUT,
        Family::Network => NETWORK,
        Family::Clock => CLOCK,
        Family::Disk => DISK,
        Family::Message => MESSAGE,
        Family::Application => APPLICATION,
        Family::Membership => MEMBERSHIP,
        Family::Resource => RESOURCE,
        Family::Restart => RESTART,
        Family::Reboot => REBOOT,
        Family::Own => &[],
    }
}

const PARTITION: &[KindSpec] = &[
    KindSpec::new("partition", "partitions of a random shape", any_partition),
    KindSpec::new("partition-halves", "two random halves", |_, chooser| {
        cut(PartitionShape::Halves, chooser)
    }),
    KindSpec::new(
        "partition-one-way",
        "nodes can only send to the others, or only receive",
        |rng, chooser| {
            let shape =
                if rng.random() { PartitionShape::Inbound } else { PartitionShape::Outbound };
            cut(shape(chooser.any(rng)?), chooser)
        },
    ),
    KindSpec::new(
        "partition-client-replies",
        "replies to clients are lost; the requests take effect",
        |rng, chooser| Some(Fault::partition(PartitionShape::ClientReplies(chooser.any(rng)?))),
    ),
    KindSpec::sequence(
        HANDOVERS,
        "each new leader is taken away at once, over slow links and disks",
        any_handover,
    ),
];

/// Returns the shapes that are distinct and non-empty for a cluster of this size.
fn shapes(nodes: usize) -> &'static [PartitionShape] {
    use PartitionShape::{Bridge, Halves, Leader, MajoritiesRing, MajorityMinority, One, OneWay};
    match nodes {
        0 | 1 => &[],
        2 => &[Halves, OneWay],
        _ => &[Halves, One, MajorityMinority, Leader, Bridge, MajoritiesRing, OneWay],
    }
}

fn any_partition(rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let shape = match chooser.target {
        None => shapes(chooser.nodes).choose(rng)?.clone(),
        // `Apart` would give the same partitions for these three targets, but these shapes name
        // them more plainly.
        Some(Target::One) => PartitionShape::One,
        Some(Target::Minority) => PartitionShape::MajorityMinority,
        Some(Target::Leader) => PartitionShape::Leader,
        Some(target) => PartitionShape::Apart(target.clone()),
    };
    cut(shape, chooser)
}

/// Returns `None` for a single node, which has no links.
fn cut(shape: PartitionShape, chooser: &TargetChooser<'_>) -> Option<Fault> {
    (chooser.nodes > 1).then_some(Fault::partition(shape))
}

const PAUSE: &[KindSpec] = &[
    KindSpec::new("pause", "processes are paused (SIGSTOP) and resumed", |rng, chooser| {
        Some(Fault::Pause { target: chooser.any(rng)? })
    }),
    KindSpec::sequence(
        "pause-partitioned",
        "the leader is paused and isolated, and resumes while still isolated",
        sequences::partitioned_pause,
    ),
];

const KILL: &[KindSpec] = &[
    KindSpec::new("kill", "processes are killed (SIGKILL) and restarted", |rng, chooser| {
        Some(Fault::Kill { target: chooser.any(rng)? })
    }),
    KindSpec::sequence(
        "kill-election",
        "the leader is killed, and other nodes are killed and restarted during the election",
        sequences::kills_in_election,
    ),
];

const POWER_CUT: &[KindSpec] = &[
    KindSpec::new(
        "power-cut",
        "nodes lose power and a random part of their unsynced data",
        |rng, chooser| power_cut(PowerLoss::Reordered, rng, chooser),
    ),
    KindSpec::new("power-cut-plain", "nodes lose power and all unsynced data", |rng, chooser| {
        power_cut(PowerLoss::Everything, rng, chooser)
    }),
    KindSpec::sequence(
        "power-cut-syncing",
        "all nodes lose power while syncs are slow",
        sequences::power_cut_in_syncs,
    ),
    KindSpec::sequence(
        "power-cut-leader-last",
        "all nodes lose power, and the followers elect a leader before the old one is back",
        sequences::power_cut_leader_last,
    ),
    KindSpec::sequence(
        "power-cut-loop",
        "a minority with slow syncs loses power repeatedly while it catches up",
        sequences::power_cut_loop,
    ),
    KindSpec::sequence(
        "power-cut-staggered",
        "a minority loses power, then the rest during slow syncs; the minority restarts first",
        sequences::staggered_power_cut,
    ),
];

fn power_cut(loss: PowerLoss, rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    Some(Fault::PowerCut { target: chooser.any(rng)?, loss })
}

const NETWORK: &[KindSpec] = &[
    KindSpec::new("network", "messages are delayed, lost, duplicated or reordered", any_network),
    KindSpec::new("network-loss", "1 to 30 % of messages are lost", |rng, chooser| {
        let loss_permille = rng.random_range(10..=300);
        network(LinkFault { loss_permille, ..LinkFault::default() }, rng, chooser)
    }),
    KindSpec::new("network-delay", "messages are delayed by 5 to 500 ms", |rng, chooser| {
        // Half of the delays are short enough for most clusters to keep their leader.
        let range_ms = if rng.random() { 5..=50 } else { 50..=500 };
        let delay_ms = rng.random_range(range_ms);
        network(LinkFault { delay_ms, ..LinkFault::default() }, rng, chooser)
    }),
    KindSpec::new(
        "network-reset",
        "0.2 to 5 % of packets cause a connection reset",
        |rng, chooser| {
            let reset_permille = rng.random_range(2..=50);
            network(LinkFault { reset_permille, ..LinkFault::default() }, rng, chooser)
        },
    ),
];

fn any_network(rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let target = chooser.any(rng)?;
    let mut fault = LinkFault::default();
    // One of the four effects is always included, and each of the others with probability 1/4.
    let first = rng.random_range(0..4);
    let mut has = |position: u32| position == first || rng.random_range(0..4) == 0;
    let kinds = [has(0), has(1), has(2), has(3)];
    if kinds[0] {
        fault.loss_permille = rng.random_range(10..=300);
    }
    if kinds[1] {
        fault.duplicate_permille = rng.random_range(10..=300);
    }
    if kinds[2] {
        fault.reorder_permille = rng.random_range(10..=500);
    }
    if kinds[3] {
        fault.delay_ms = rng.random_range(5..=500);
    }
    (chooser.nodes > 1).then_some(Fault::Network { target, fault })
}

/// Returns `None` for a single node, which has no peers.
fn network(fault: LinkFault, rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let target = chooser.any(rng)?;
    (chooser.nodes > 1).then_some(Fault::Network { target, fault })
}

const CLOCK: &[KindSpec] = &[
    KindSpec::new("clock", "clocks drift by up to 4 %", any_clock),
    KindSpec::sequence(
        "clock-step",
        "wall clocks are seconds, minutes or hours behind for a while, often across a restart",
        sequences::clock_step,
    ),
    KindSpec::new(
        "clock-jump",
        "clocks jump ahead by up to 5 s, which breaks leases",
        |rng, chooser| clock_jump(50..=5_000, rng, chooser),
    ),
    KindSpec::new(
        "clock-jump-back",
        "wall clocks are set back by up to 5 s, for good",
        |rng, chooser| {
            Some(Fault::Clock {
                target: chooser.any(rng)?,
                change: ClockChange::JumpBackMs(rng.random_range(50..=5_000)),
            })
        },
    ),
    KindSpec::new(
        "clock-jump-far-back",
        "wall clocks are set back by minutes or hours, for good",
        |rng, chooser| {
            let by_ms = [60_000, HOUR_MS].choose(rng)? * rng.random_range(2..=9);
            Some(Fault::Clock { target: chooser.any(rng)?, change: ClockChange::JumpBackMs(by_ms) })
        },
    ),
    KindSpec::new(
        "clock-jump-hours",
        "clocks jump ahead by one to three hours, which breaks leases and ends sessions: even a \
         correct store may fail",
        |rng, chooser| clock_jump(HOUR_MS..=3 * HOUR_MS, rng, chooser),
    ),
    KindSpec::new(
        "clock-skew",
        "the leader's clock runs at half its speed or less, which breaks leases",
        |rng, chooser| {
            let change = ClockChange::DriftPercent(-rng.random_range(50..=90));
            Some(Fault::Clock { target: chooser.or(Target::Leader), change })
        },
    ),
    KindSpec::sequence(
        "clock-partitioned",
        "the leader is cut off while its clock has almost stopped, which breaks leases",
        sequences::partitioned_slow_clock,
    ),
];

/// Plans a small drift, which a correct store with leases must tolerate: any two clock rates differ
/// by less than 10 %.
fn any_clock(rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let target = chooser.any(rng)?;
    let percent = rng.random_range(1..=4);
    let change = ClockChange::DriftPercent(if rng.random() { percent } else { -percent });
    Some(Fault::Clock { target, change })
}

fn clock_jump(
    by_ms: RangeInclusive<u64>,
    rng: &mut Rng,
    chooser: &TargetChooser<'_>,
) -> Option<Fault> {
    let target = chooser.any(rng)?;
    Some(Fault::Clock { target, change: ClockChange::JumpMs(rng.random_range(by_ms)) })
}

const DISK: &[KindSpec] = &[
    KindSpec::new("disk", "disks are slow or full, or a sync fails", any_disk),
    KindSpec::new("disk-slow", "syncs take 5 to 300 ms longer", |rng, chooser| {
        let fault = DiskFault::SlowSyncMs(rng.random_range(5..=300));
        disk(chooser.any(rng)?, fault)
    }),
    KindSpec::new("disk-hang", "no sync of a minority returns", |_, chooser| {
        disk(chooser.or_minority(), DiskFault::SyncsHang)
    }),
    KindSpec::new("disk-full", "the disks of a minority are full", |_, chooser| {
        disk(chooser.or_minority(), DiskFault::Full)
    }),
    KindSpec::new("disk-errors", "writes or syncs fail on a minority", |rng, chooser| {
        // One failed sync, which `disk` has, seldom loses data: the next append dirties the same
        // page again.
        disk(chooser.or_minority(), *[DiskFault::WritesFail, DiskFault::SyncsFail].choose(rng)?)
    }),
    KindSpec::new(
        "disk-corruption",
        "bits are flipped, chunks stale or swapped on one node's disk; never on a majority in one \
         run",
        |rng, chooser| {
            let faults = [DiskFault::FlipBit, DiskFault::StaleChunk, DiskFault::SwapChunks];
            disk(chooser.or(Target::One), *faults.choose(rng)?)
        },
    ),
    KindSpec::new(
        "disk-point-kill",
        "nodes are killed at each distinct write, sync or rename in turn",
        |rng, chooser| io_point(PointAction::Kill, rng, chooser),
    ),
    KindSpec::new(
        "disk-point-power-cut",
        "nodes lose power at each distinct write, sync or rename in turn",
        |rng, chooser| io_point(PointAction::PowerCut, rng, chooser),
    ),
    KindSpec::new(
        "disk-point-error",
        "each distinct write, sync or rename in turn fails on a minority",
        |rng, chooser| io_point(PointAction::Error, rng, chooser),
    ),
];

fn any_disk(rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let fault = match rng.random_range(0..3) {
        0 => DiskFault::SlowSyncMs(rng.random_range(5..=300)),
        1 => DiskFault::Full,
        _ => DiskFault::NextSyncFails,
    };
    disk(chooser.or_minority(), fault)
}

fn disk(target: Target, fault: DiskFault) -> Option<Fault> {
    Some(Fault::Disk { target, fault })
}

/// Plans a fault whose point is chosen when it starts.
fn io_point(action: PointAction, rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let target =
        if action == PointAction::Error { chooser.or_minority() } else { chooser.any(rng)? };
    Some(Fault::IoPoint { target, action, point: None, restart_after_ms: None })
}

const MESSAGE: &[KindSpec] = &[
    KindSpec::new(
        "message-cut",
        "a connection is reset just before or after each kind of message in turn (simulator only)",
        |_, chooser| at_message(MessageAction::Cut, chooser),
    ),
    KindSpec::new(
        "message-kill",
        "the sender is killed at that moment (simulator only)",
        |_, chooser| at_message(MessageAction::Kill, chooser),
    ),
    KindSpec::new(
        "message-stall",
        "the sender is paused at that moment (simulator only)",
        |_, chooser| at_message(MessageAction::Stall, chooser),
    ),
    KindSpec::new(
        "message-error",
        "a request to another role gets an error before or after its effect (simulator only)",
        |_, chooser| at_message(MessageAction::Error, chooser),
    ),
    KindSpec::new(
        "message-close",
        "its connection is closed cleanly instead (simulator only)",
        |_, chooser| at_message(MessageAction::Close, chooser),
    ),
    KindSpec::new(
        "message-late",
        "it arrives only after its sender has given up on it (simulator only)",
        |_, chooser| at_message(MessageAction::Late, chooser),
    ),
];

fn at_message(action: MessageAction, chooser: &TargetChooser<'_>) -> Option<Fault> {
    Some(Fault::Message { target: chooser.or(Target::All), action, point: None })
}

const APPLICATION: &[KindSpec] = &[
    KindSpec::new("application", "nodes take snapshots, compact and defragment", |rng, chooser| {
        let name = NodeCommandName::STANDARD.choose(rng)?.clone();
        application(name, rng, chooser)
    }),
    KindSpec::new(
        "application-command",
        "your own commands: the table `commands` of a campaign file",
        |rng, chooser| application(NodeCommandName::AnyCommand, rng, chooser),
    ),
    KindSpec::new(
        "application-failpoint",
        "processes pause, fail or exit at failpoints",
        |rng, chooser| application(NodeCommandName::AnyFailpoint, rng, chooser),
    ),
];

/// Plans a fault that runs `command`. Compaction is replicated, so by default it runs on only one
/// node.
fn application(
    command: NodeCommandName,
    rng: &mut Rng,
    chooser: &TargetChooser<'_>,
) -> Option<Fault> {
    let target = if command == NodeCommandName::Compact {
        chooser.or(Target::One)
    } else {
        chooser.any(rng)?
    };
    Some(Fault::Application { target, command })
}

const MEMBERSHIP: &[KindSpec] = &[
    KindSpec::new(
        "membership",
        "members are removed, demoted, replaced and re-added; leadership is transferred (not over \
         ssh)",
        |rng, chooser| {
            use MembershipChange::{Demote, Remove, Replace, Transfer};
            membership(*[Remove, Demote, Replace, Transfer].choose(rng)?, rng, chooser)
        },
    ),
    KindSpec::new(
        "membership-remove",
        "members are removed and re-added with new IDs (not over ssh)",
        |rng, chooser| membership(MembershipChange::Remove, rng, chooser),
    ),
    KindSpec::new(
        "membership-transfer",
        "another node becomes the leader (not over ssh)",
        |rng, chooser| membership(MembershipChange::Transfer, rng, chooser),
    ),
    KindSpec::sequence(
        "membership-partitioned",
        "members are removed, or leadership is transferred, during a partition (not over ssh)",
        sequences::partitioned_change,
    ),
];

/// Targets at most a minority by default, so that the cluster stays available.
fn membership(
    change: MembershipChange,
    rng: &mut Rng,
    chooser: &TargetChooser<'_>,
) -> Option<Fault> {
    let default_targets: &[Target] = match change {
        _ if chooser.nodes < 3 => return None,
        MembershipChange::Transfer => &[Target::One],
        MembershipChange::Remove | MembershipChange::Demote | MembershipChange::Replace => {
            &[Target::One, Target::Minority, Target::Leader]
        }
    };
    let target = match chooser.target {
        Some(target) => target.clone(),
        None => default_targets.choose(rng)?.clone(),
    };
    Some(Fault::Membership { target, change })
}

const RESOURCE: &[KindSpec] = &[
    KindSpec::new(
        "resource",
        "processes have no file descriptors left (real nodes only)",
        |_, chooser| resource(chooser.or_minority(), ResourceFault::Descriptors),
    ),
    KindSpec::new(
        "resource-processor",
        "processes get 2 to 20 % of a CPU (real nodes only)",
        |rng, chooser| {
            resource(chooser.any(rng)?, ResourceFault::CpuPercent(rng.random_range(2..=20)))
        },
    ),
    KindSpec::new(
        "resource-memory",
        "processes of a minority may use 1 to 16 MiB more memory, and may be killed for it (real \
         nodes only)",
        |rng, chooser| {
            resource(
                chooser.or_minority(),
                ResourceFault::MemoryMarginKib(rng.random_range(1_024..=16_384)),
            )
        },
    ),
];

fn resource(target: Target, fault: ResourceFault) -> Option<Fault> {
    Some(Fault::Resource { target, fault })
}

const RESTART: &[KindSpec] = &[
    KindSpec::new(
        "restart-empty",
        "one node restarts without its data: even a correct store may fail; never a majority in \
         one run",
        |_, chooser| {
            Some(Fault::Restart { target: chooser.or(Target::One), data: RestartData::Empty })
        },
    ),
    KindSpec::new(
        "restart-stale",
        "one node restarts on old data: even a correct store may fail; never a majority in one run",
        |_, chooser| {
            Some(Fault::Restart { target: chooser.or(Target::One), data: RestartData::Stale })
        },
    ),
    KindSpec::new(
        "restart-graceful",
        "processes are asked to exit (SIGTERM) and are restarted",
        |rng, chooser| {
            Some(Fault::Restart { target: chooser.any(rng)?, data: RestartData::Intact })
        },
    ),
    KindSpec::sequence(
        "upgrade",
        "every node in turn restarts in its other version: a rolling upgrade, and the next time a \
         downgrade",
        sequences::rolling_upgrade,
    ),
];

const REBOOT: &[KindSpec] = &[KindSpec::new(
    "reboot",
    "machines restart without syncing their disks (needs `reboot = true` in hosts.toml)",
    |rng, chooser| Some(Fault::Reboot { target: chooser.any(rng)? }),
)];
