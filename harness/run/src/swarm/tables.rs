//! The probabilities behind randomized options. To tune the defaults, change only these tables.
//!
//! In a table of pairs, the first number is the row's relative weight. Raising it finds that row's
//! bugs sooner, and those of the other rows later. `cargo xtask yardstick --vary` measures what
//! each finds.

use std::time::Duration;

use labrys_config::InboundCut;
use labrys_faults::plan::HANDOVERS;
use labrys_faults::types::Family;

/// Cluster sizes. Seven is left out: on a small machine, faults then take so long to apply that
/// half of the planned ones are skipped.
pub const NODES: &[(u32, usize)] = &[(1, 3), (1, 5)];

/// Numbers of concurrently used keys. They are small, to create contention.
pub const KEYS: &[(u32, usize)] = &[(1, 1), (4, 2), (3, 5)];

/// Client threads per key and node that serves clients. Half of a key's threads only read. With two
/// threads per node, every node therefore serves reads of every key, and a stale node is noticed.
pub const THREADS_PER_KEY_AND_NODE: &[(u32, usize)] = &[(4, 2), (1, 4)];

/// Minimum number of client threads per key, so that several of them write it at once.
pub const MIN_THREADS_PER_KEY: usize = 6;

/// Soft limit on the client programs per CPU core. More give more concurrency, but each is a
/// process that competes with the nodes for CPU time.
pub const PROGRAMS_PER_CORE: usize = 12;

/// Numbers of operations on a key before a new key replaces it. Few keep each key's history quick
/// to check, and many let a key live through a fault.
pub const OPS_PER_KEY: &[(u32, u64)] = &[(1, 50), (2, 200), (1, 500)];

/// Like [`OPS_PER_KEY`], for registers. A final read verifies only the last write, so short-lived
/// keys verify a larger share of the writes.
pub const OPS_PER_REGISTER: &[(u32, u64)] = &[(4, 10), (2, 50), (3, 200), (1, 500)];

/// Operations per register in a run of handovers. Many of them have unknown outcomes, each of which
/// makes the search for a linearization harder.
pub const OPS_PER_REGISTER_IN_HANDOVERS: u64 = 50;

/// Operations per key for the `lease` workload: enough to observe a lease until it expires.
pub const OPS_PER_LEASE: u64 = 2_000;

/// Whether every write has a unique value. With only a few distinct values, there is soon an
/// indeterminate write of each, and the checker must then accept almost any read.
pub const UNIQUE_VALUES: &[(u32, bool)] = &[(3, true), (1, false)];

/// Total operations per second on real nodes. Many bugs need two operations within a millisecond of
/// each other.
pub const RATES: &[(u32, f64)] = &[(1, 100.0), (1, 300.0), (8, 1000.0)];

/// Total operations per second in the simulator, where each operation costs CPU time.
pub const RATES_SIMULATED: &[(u32, f64)] = &[(4, 50.0), (4, 100.0), (1, 200.0)];

/// Whether the links and the disks of a simulated run are slow. The work in flight is the rate
/// times the latency (Little's law), and only the rate costs CPU time, so latency is a cheap source
/// of concurrency. Some runs stay fast, because some bugs need a fast node.
pub const SLOW_LINKS_AND_DISKS: &[(u32, [bool; 2])] =
    &[(4, [false, false]), (2, [true, false]), (2, [false, true]), (2, [true, true])];

/// The latencies of a slow link and a slow disk, each as a divisor and a maximum. The divisor
/// applies to the failover time or the operation timeout, whichever is shorter, so that commits and
/// elections stay well within both.
pub const SLOW_LATENCIES: [(u32, Duration); 2] =
    [(40, Duration::from_millis(20)), (25, Duration::from_millis(60))];

/// Total operations per second in a slow run. It can be low, and so cheap, because the latency
/// keeps operations in flight.
pub const SLOW_RATE: f64 = 30.0;

/// A shorter run is never slow, because it would have too few operations.
pub const MIN_SLOW_TIME_LIMIT: Duration = Duration::from_secs(5);

/// Operation timeouts, in multiples of the failover time. Short ones keep clients active during a
/// fault, and long ones see the replies that arrive after it.
pub const OPERATION_TIMEOUTS: &[(u32, u32)] = &[(3, 1), (2, 3), (1, 10)];

/// Minimum and maximum operation timeout. The minimum lets a healthy system reply, and the maximum
/// limits how long a dead node blocks a client.
pub const OPERATION_TIMEOUT_BOUNDS: (Duration, Duration) =
    (Duration::from_millis(200), Duration::from_secs(5));

/// The failover time of a system whose description does not state one. It equals the default of
/// `--failover-time`.
pub const FAILOVER_TIME: Duration = Duration::from_secs(1);

/// The duration of a run with faults, in multiples of the failover time. With a factor of ten, most
/// Redis runs had no failover.
pub const TIME_LIMIT: u32 = 30;

/// The same for a run of handovers, and the most that this adds. A new leader takes up to six
/// failover times, and a run should see about twenty.
pub const TIME_LIMIT_OF_HANDOVERS: (u32, Duration) = (120, Duration::from_secs(30));

/// Minimum and maximum duration of a run with faults. The maximum gives a slow system fewer
/// failovers in each run, but more runs.
pub const TIME_LIMIT_BOUNDS: (Duration, Duration) =
    (labrys_config::DEFAULT_TIME_LIMIT, Duration::from_secs(180));

/// How many kinds a run takes from each chosen row of [`KINDS`]. More kinds give more combinations,
/// but fewer faults of each kind.
pub const KINDS_PER_ROW: &[(u32, usize)] = &[(1, 1), (2, 2), (2, 3)];

/// Largest share of the time, in percent, in which faults may leave the cluster without a majority
/// or a leader. Without a limit, the default cluster had no majority for about 60% of a run, in
/// which most operations only waited.
pub const OUTAGE_BUDGET: u8 = 30;

/// Like [`OUTAGE_BUDGET`], for a service. It is higher, because a service is down whenever its
/// database is.
pub const SERVICE_OUTAGE_BUDGET: u8 = 50;

/// Liveness checks. Many settings of the system options rule out the `leader` check, so it has a
/// higher weight to compensate. The `removed` check is mostly for system options that rule out the
/// other two.
pub const INBOUND_CUTS: &[(u32, InboundCut)] =
    &[(12, InboundCut::Leader), (4, InboundCut::Follower), (1, InboundCut::Removed)];

/// The most lasting faults of a run besides the deaf leader, and how many failover times of its
/// time limit each needs. One takes about five.
pub const LASTING_FAULTS: (usize, f64) = (2, 15.0);

/// The faults of a `lease` run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseFaults {
    /// Only [`PAUSE_FOR_LEASES`], on average for the longest TTL and a failover.
    LongPauses,
    /// Only [`KINDS_FOR_LEASES`].
    OfLeader,
    /// Those of any other run.
    Random,
}

/// Most `lease` runs have few kinds of faults. They leave a leader with a stale view of the leases
/// while clients renew them elsewhere. With more kinds, even with partitions beside long pauses,
/// the simulator less often found leases that expired early.
pub const LEASE_FAULTS: &[(u32, LeaseFaults)] =
    &[(2, LeaseFaults::LongPauses), (1, LeaseFaults::OfLeader), (1, LeaseFaults::Random)];

/// See [`LeaseFaults::LongPauses`].
pub const PAUSE_FOR_LEASES: &str = "pause:leader";

/// The keys of such a run. Each has one lease at a time, which a pause may find at the right age.
pub const KEYS_FOR_LONG_PAUSES: usize = 3;

/// See [`LeaseFaults::OfLeader`].
pub const KINDS_FOR_LEASES: &[&str] = &[PAUSE_FOR_LEASES, "partition:leader"];

/// Clock faults for every run of `lease` or `lock` under libfaketime. They expose a TTL that is
/// measured by the wall clock.
pub const CLOCK_KINDS_FOR_TTLS: [&str; 2] = ["clock-jump", "clock-jump-back"];

/// How a simulated run steps wall clocks. Half do not, so that a system with a violation at every
/// clock step still shows its other bugs. The final step follows the final restart, as when NTP
/// corrects a machine that has just booted.
pub const CLOCK_STEPS: &[(u32, &[&str])] = &[
    (2, &["clock-step"]),
    (3, &["clock-jump-far-back", "trial-clock-jump-far-back:all"]),
    (5, &[]),
];

/// Like [`CLOCK_STEPS`], for a service whose workload is not `register`. Every step is undone:
/// after a permanent step back, a correct job queue would keep waiting for its jobs to become due.
pub const SERVICE_CLOCK_STEPS: &[(u32, &[&str])] = &[(1, &["clock-step"]), (1, &[])];

/// The trials at I/O points of a run of trials, each with the family that a system must tolerate.
pub const TRIALS_AT_POINTS: &[(Family, &str)] = &[
    (Family::PowerCut, "disk-point-power-cut:all"),
    (Family::Kill, "disk-point-kill:all"),
    (Family::Disk, "disk-point-error:all"),
];

/// Its other trials. A cluster has time for about one row, so such runs begin with each in turn.
/// After the first three, a node that was hit usually leads again.
pub const OTHER_TRIALS: [&[(Family, &str)]; 2] = [
    &[
        (Family::Partition, "partition:leader"),
        (Family::Kill, "kill:leader"),
        (Family::Pause, "pause:leader"),
        (Family::PowerCut, "power-cut-leader-last"),
    ],
    &[
        (Family::Disk, "disk-full:all"),
        (Family::PowerCut, "power-cut-syncing"),
        (Family::Kill, "brief-kill:leader"),
        (Family::Disk, "disk-errors:all"),
    ],
];

/// How many of the kinds for a system's roles, clocks and own faults precede [`OTHER_TRIALS`].
pub const CALLED_FOR_FIRST: usize = 2;

/// The names by which an option's `unless` rules out all handovers.
pub const KINDS_OF_HANDOVERS: [&str; 3] = [HANDOVERS, "partition", "kill"];

/// What handovers use besides partitions and kills, each with the family that a system must
/// tolerate.
pub const NEEDS_OF_HANDOVERS: &[(Family, &str)] = &[
    (Family::Network, "network-delay"),
    (Family::PowerCut, "power-cut-plain"),
    (Family::Disk, "disk-slow"),
];

/// The cluster size of a run with trials, handovers or long pauses. A larger cluster has the same
/// I/O points and one leader too, and needs more faults to lose its majority.
pub const NODES_FOR_TRIALS: usize = 3;

/// Whether a run upgrades a system that names another version.
pub const UPGRADES: &[(u32, bool)] = &[(3, true), (7, false)];

/// The trials that end a run of overlapping faults, if the system keeps files: the first that it
/// tolerates. Only stored data survives them.
pub const FINAL_RESTARTS: &[(Family, &str)] =
    &[(Family::PowerCut, "power-cut-plain:all"), (Family::Kill, "kill:all")];

/// Fault families that target a single role. A run picks one for each role.
pub const KINDS_FOR_ROLES: &[(u32, Family)] = &[(2, Family::Kill), (1, Family::Pause)];

/// The faults at messages in a simulated system with several roles. A cut costs no restart, so
/// there are many.
pub const MESSAGE_KINDS: [&str; 6] = [
    "message-cut=300ms",
    "message-kill=2s",
    "message-stall=3s",
    "message-error=600ms",
    "message-close=2s",
    "message-late=3s",
];

/// Whether a run of a service has only [`MESSAGE_KINDS`], and whether a run of any other system
/// includes them.
pub const FAVOURS_MESSAGES: &[(u32, bool)] = &[(1, true), (1, false)];

/// Operations per second of a service. They are low, because one operation makes work for several
/// roles, and faults that wait for a message need no high rate to hit one.
pub const SERVICE_RATES: &[(u32, f64)] = &[(2, 10.0), (1, 20.0)];

/// Client threads of a service. A few suffice for requests to overlap, and each further client
/// costs a process.
pub const SERVICE_THREADS: usize = 4;

/// Fault families that every system must tolerate. A description can add more.
pub const UNIVERSAL_FAMILIES: &[Family] =
    &[Family::Partition, Family::Pause, Family::Kill, Family::Network];

/// A row of fault kinds: the family that a system must tolerate, the probability in percent that a
/// run includes the row, and weighted kinds.
pub type Kinds = (Family, u32, &'static [(u32, &'static str)]);

/// Whether a run has a partition long enough to outlast leases and sessions. A sequence of other
/// faults would cut it short, so the run's only other faults are [`TRIALS_AFTER_LONG_PARTITION`].
pub const LONG_PARTITION: &[(u32, bool)] = &[(4, false), (1, true)];

/// The trials that follow a long partition.
pub const TRIALS_AFTER_LONG_PARTITION: &[(Family, &str)] =
    &[(Family::Kill, "kill:leader"), (Family::Pause, "pause:leader")];

/// Rows in addition to [`KINDS`]: precisely timed faults, and sequences that first damage a node
/// and then expose the damage to clients.
pub const FURTHER_KINDS: &[Kinds] = &[
    // A system that tolerates kills tolerates them at any moment.
    (Family::Kill, 60, &[(1, "disk-point-kill:all")]),
    (Family::Kill, 50, &[(1, "brief-kill:leader")]),
    (Family::PowerCut, 10, &[(1, "exposed-power-cut")]),
    (Family::Disk, 60, &[(4, "exposed-disk-full"), (1, "exposed-disk-errors")]),
    (Family::Restart, 60, &[(1, "restart-empty"), (1, "exposed-restart-empty")]),
];

/// The fault kinds of randomized runs.
///
/// Some kinds, such as `pause-partitioned`, are sequences of several faults. The sequences that
/// find the most bugs have their own rows, so that most runs include them. Sequences never overlap
/// in time, so they rarely mask each other. Application commands are rare because they delay the
/// nemesis, and CPU limits because they find few bugs.
///
/// A correct system tolerates all these kinds, except as stated by `unless` in its description.
/// Jumps of hours of a clock file are excluded, because a system may forget a client and execute
/// its request again. Bit flips are excluded because they may destroy a snapshot that only the
/// leader has, so that a lagging node can never catch up.
pub const KINDS: &[Kinds] = &[
    (
        Family::Partition,
        90,
        &[
            (6, "partition:leader"),
            (2, "partition:one"),
            (2, "partition:minority"),
            (2, "partition-halves"),
            (4, "partition"),
            (2, "partition-one-way:leader"),
            (2, "partition-client-replies:leader"),
        ],
    ),
    (Family::Pause, 80, &[(1, "pause-partitioned")]),
    (
        Family::Pause,
        70,
        &[(5, "pause:leader"), (1, "pause:one"), (1, "pause:minority"), (1, "pause")],
    ),
    (
        Family::Kill,
        70,
        &[
            (5, "kill:leader"),
            (2, "kill:one"),
            (2, "kill:majority"),
            (2, "kill:all"),
            (3, "kill-election"),
            (2, "brief-kill:one"),
        ],
    ),
    (Family::PowerCut, 75, &[(1, "power-cut-staggered")]),
    (Family::PowerCut, 40, &[(1, "power-cut-syncing")]),
    (Family::PowerCut, 90, &[(1, "power-cut-loop")]),
    (
        Family::PowerCut,
        20,
        &[(3, "power-cut:all"), (1, "power-cut:one"), (1, "power-cut-plain:all")],
    ),
    (Family::Network, 60, &[(3, "network"), (2, "network-delay:leader"), (4, "network-delay:all")]),
    (Family::Clock, 80, &[(1, "clock-partitioned")]),
    (
        Family::Clock,
        50,
        &[(2, "clock"), (2, "clock-jump"), (2, "clock-skew"), (1, "clock-jump-back")],
    ),
    // A system that tolerates power cuts tolerates them at any moment.
    (Family::PowerCut, 30, &[(1, "disk-point-power-cut:all")]),
    (Family::Disk, 50, &[(2, "disk"), (2, "disk-slow:all"), (1, "disk-slow:leader")]),
    (Family::Application, 30, &[(1, "application"), (1, "application-failpoint")]),
    (Family::Membership, 90, &[(1, "membership-partitioned")]),
    (
        Family::Membership,
        35,
        &[(1, "membership"), (1, "membership-remove"), (1, "membership-transfer")],
    ),
    (Family::Resource, 20, &[(1, "resource-processor")]),
];
