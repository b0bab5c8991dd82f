//! The numbers behind the options that a seed draws. To tune the defaults, change these tables, and nothing else.
//!
//! In a table of pairs, the first number is a weight: the chance of a row is in proportion to it.

use std::time::Duration;

use labrys_nemesis::Family;

use crate::config::InboundCut;

/// Numbers of nodes. With seven, faults take so long on a small machine that half of a plan is left out.
pub const NODES: &[(u32, usize)] = &[(1, 3), (1, 5)];

/// Numbers of keys in use at the same time. Few, so that many clients meet on each.
pub const KEYS: &[(u32, usize)] = &[(1, 1), (4, 2), (3, 5)];

/// Numbers of client threads for each key and node. Half of the threads of a key only read: with two, each node answers reads of each key, so that
/// a node that is behind is noticed.
pub const THREADS_PER_KEY_AND_NODE: &[(u32, usize)] = &[(4, 2), (1, 4)];

/// Numbers of operations on a key before a new key replaces it.
pub const OPS_PER_KEY: &[(u32, u64)] = &[(1, 50), (2, 200), (1, 500)];

/// The same for the workload `lease`: enough for the whole life of a lease. Else it would be left before it ends.
pub const OPS_PER_LEASE: u64 = 2_000;

/// Whether each write has a value of its own. With few values, writes without an outcome soon explain whatever is read.
pub const UNIQUE_VALUES: &[(u32, bool)] = &[(3, true), (1, false)];

/// Operations per second, all clients together, on real nodes. Many bugs show only to an operation within a millisecond of another one.
pub const RATES: &[(u32, f64)] = &[(1, 100.0), (1, 300.0), (8, 1000.0)];

/// The same in the simulator, where each operation costs computing time.
pub const RATES_SIMULATED: &[(u32, f64)] = &[(4, 50.0), (4, 100.0), (1, 200.0)];

/// How long a client waits for an answer, in times that the system takes to choose a new leader.
pub const OPERATION_TIMEOUTS: &[(u32, u32)] = &[(3, 1), (2, 3), (1, 10)];

/// Shortest and longest time that a client waits for an answer.
pub const OPERATION_TIMEOUT_BOUNDS: (Duration, Duration) =
    (Duration::from_millis(200), Duration::from_secs(5));

/// The time that a system takes to choose a new leader, if its description does not say it.
pub const FAILOVER_TIME: Duration = Duration::from_secs(1);

/// How long a run with faults lasts, in times that the system takes to choose a new leader. With ten, most runs of Redis had no failover.
pub const TIME_LIMIT: u32 = 30;

/// Shortest and longest duration of such a run.
pub const TIME_LIMIT_BOUNDS: (Duration, Duration) =
    (crate::config::USUAL_TIME_LIMIT, Duration::from_secs(180));

/// Numbers of kinds from a row of [`KINDS`] in one run.
pub const KINDS_PER_ROW: &[(u32, usize)] = &[(1, 1), (2, 2), (2, 3)];

/// Largest share of the time, in percent, in which faults may leave the cluster without a majority or a leader.
pub const OUTAGE_BUDGET: u8 = 30;

/// Liveness checks. A system passes that of the leader with fewer of its options, so it is possible less often. That of a removed
/// node is mostly for options that allow no other.
pub const INBOUND_CUTS: &[(u32, InboundCut)] =
    &[(12, InboundCut::Leader), (4, InboundCut::Follower), (1, InboundCut::Removed)];

/// Kinds of faults in most runs of the workload `lease`. They leave a leader with an old view of the leases, and let the clients renew them
/// elsewhere. With more kinds, a lease that ends early showed less often in the simulator.
pub const KINDS_FOR_LEASES: &[&str] = &["pause:leader", "partition:leader"];

/// Whether a run of the workload `lease` has just these.
pub const ONLY_KINDS_FOR_LEASES: &[(u32, bool)] = &[(3, true), (1, false)];

/// Families of faults that every system must tolerate. Descriptions name further ones.
pub const FOR_EVERY_SYSTEM: &[Family] = &[Family::Partition, Family::Pause, Family::Kill, Family::Network];

/// Each family with its chance in percent to be in a run, and its kinds. The sequences that find most have rows of their own, to be in most runs:
/// they hide little, as they never overlap with each other. Commands to nodes hold the nemesis up, and limits on processors find little.
///
/// All are kinds that a correct system tolerates; `unless` in descriptions has the exceptions. Clocks that jump by hours
/// are not among them: a system may then have forgotten a client, and execute its request again. Nor are flipped bits: a snapshot that only the
/// leader has may be lost, and with it the node that needs it.
pub const KINDS: &[(Family, u32, &[(u32, &str)])] = &[
    (
        Family::Partition,
        90,
        &[
            (6, "partition:leader"),
            (2, "partition:one"),
            (2, "partition:minority"),
            (2, "partition-halves"),
            (1, "partition-leader-minority"),
            (1, "partition-bridge"),
            (1, "partition-one-way"),
            (1, "partition-inbound-data:leader"),
            (1, "partition-outbound:leader"),
            (1, "partition-swizzle"),
            (1, "partition-flapping"),
            (2, "partition-client-replies:leader"),
        ],
    ),
    (Family::Pause, 80, &[(1, "pause-partitioned")]),
    (Family::Pause, 70, &[(5, "pause:leader"), (1, "pause:one"), (1, "pause:minority"), (1, "pause")]),
    (
        Family::Kill,
        70,
        &[
            (5, "kill:leader"),
            (2, "kill:one"),
            (2, "kill:majority"),
            (2, "kill:all"),
            (3, "kill-election"),
            (1, "kill-loop"),
            (1, "kill-rolling"),
        ],
    ),
    (Family::PowerCut, 75, &[(1, "power-cut-staggered")]),
    (Family::PowerCut, 60, &[(1, "power-cut-syncing")]),
    (Family::PowerCut, 90, &[(1, "power-cut-loop")]),
    (
        Family::PowerCut,
        40,
        &[(3, "power-cut:all"), (1, "power-cut:one"), (1, "power-cut-plain:all"), (1, "power-cut-torn:all")],
    ),
    (
        Family::Network,
        60,
        &[
            (3, "network"),
            (2, "network-delay:leader"),
            (4, "network-delay:all"),
            (1, "network-reorder"),
            (1, "network-duplicate"),
        ],
    ),
    (Family::Clock, 80, &[(1, "clock-partitioned")]),
    (Family::Clock, 50, &[(2, "clock"), (2, "clock-jump"), (2, "clock-skew"), (1, "clock-strobe")]),
    (Family::Disk, 60, &[(1, "disk-error-power-cut")]),
    (Family::Disk, 50, &[(2, "disk"), (2, "disk-slow:all"), (1, "disk-slow:leader")]),
    (Family::Application, 30, &[(1, "application"), (1, "application-failpoint")]),
    (Family::Membership, 90, &[(1, "membership-partitioned")]),
    (Family::Membership, 35, &[(1, "membership"), (1, "membership-remove"), (1, "membership-transfer")]),
    (Family::Resource, 20, &[(1, "resource-processor")]),
];

/// In the simulator: whether the store keeps only the last entries of its log. Sizes that are drawn one by one are seldom all small, and then hardly
/// any node receives a snapshot while its own log has entries that differ.
pub const SHORT_LOG: &[(u32, bool)] = &[(2, false), (1, true)];

/// In the simulator: shortest and longest duration of a write to the log with its sync, in microseconds.
pub const LOG_WRITES_US: &[(u32, (u64, u64))] = &[(3, (300, 3_000)), (1, (2_000, 5_000))];
