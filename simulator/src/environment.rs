//! How long things take, and sizes and intervals of the store with which its rare code paths run.

use std::ops::RangeInclusive;

use labrys_harness::config::TestConfig;
use labrys_store::server::ServerOptions;
use rand::Rng as _;

/// The shortest time after which the store forgets a client that writes nothing. Clocks do not jump ahead by so much while a request is repeated,
/// and a run of thirty seconds is longer.
const SHORTEST_SESSION_MS: u64 = 20_000;

/// After so many entries, a store with a short log takes a snapshot.
const SHORT_LOG_ENTRIES: RangeInclusive<u64> = 20..=50;

/// Snapshots that many nodes need are sent in parts of at least this size, or the cluster would not recover in its time.
const SHORT_LOG_CHUNK_BYTES: u64 = 64 * 1024;

/// A time between two bounds, in nanoseconds of `unit_ns`; rarely longer.
pub(crate) fn duration_ns(bounds: (u64, u64), unit_ns: u64, rng: &mut labrys_seed::Rng) -> u64 {
    let (shortest, longest) =
        (bounds.0.saturating_mul(unit_ns), bounds.1.max(bounds.0).saturating_mul(unit_ns));
    if shortest == longest {
        return shortest;
    }
    if rng.random_range(0..100_u32) == 0 {
        return rng.random_range(longest..=longest.saturating_mul(10));
    }
    rng.random_range(shortest..=longest)
}

/// What a run's seed makes of the sizes and intervals behind which the store's rare paths lie, in the manner of FoundationDB's
/// randomised knobs (Zhou et al., SIGMOD 2021, section 4): tiny segments of the log, early snapshots, a short tail, small
/// batches and chunks, sessions that end while the run lasts. Every value is one that an operator could choose; half of the runs keep
/// the usual value of each.
///
/// Compiled into the simulator only: the store has nothing of it.
pub(crate) fn disturb(options: &mut ServerOptions, config: &TestConfig) {
    let mut rng = config.seed.fork("tuning").rng();
    let mut rarely = |usual: u64, unusual: (u64, u64)| {
        let value = rng.random_range(unusual.0..=unusual.1);
        if rng.random() { value } else { usual }
    };
    options.segment_bytes = rarely(options.segment_bytes, (256, 16_384));
    options.snapshots.entries = rarely(options.snapshots.entries, (5, 300));
    let raft = &mut options.raft;
    raft.kept_entries = rarely(raft.kept_entries, (0, 50));
    // In smaller ones, a snapshot of some 100 KB takes longer than the cluster is given to recover.
    raft.snapshot_chunk_bytes = rarely(raft.snapshot_chunk_bytes, (1_024, 4_096));
    let mut rarely_few =
        |usual: usize, unusual| usize::try_from(rarely(usual as u64, unusual)).unwrap_or(usual);
    raft.max_batch_entries = rarely_few(raft.max_batch_entries, (1, 8));
    raft.max_inflight_batches = rarely_few(raft.max_inflight_batches, (1, 3));
    raft.max_pending = rarely_few(raft.max_pending, (3, 20));
    // The store counts on no request being repeated for so long, or being so late because a process was paused.
    let late = config.operation_timeout.saturating_add(config.nemesis_interval.saturating_mul(2));
    let shortest_ms = u64::try_from(late.as_millis()).unwrap_or(u64::MAX).max(SHORTEST_SESSION_MS);
    let sessions = &mut options.machine.sessions;
    sessions.ttl_ms = rarely(sessions.ttl_ms, (shortest_ms, shortest_ms.saturating_mul(2)));
    sessions.first_write_ms = sessions.first_write_ms.min(sessions.ttl_ms.max(shortest_ms));
}

/// Takes snapshots often, and keeps no entry that one contains. Comes after [`disturb`], and has a random stream of its own.
pub(crate) fn shorten_log(options: &mut ServerOptions, config: &TestConfig) {
    options.snapshots.entries = config.seed.fork("short-log").rng().random_range(SHORT_LOG_ENTRIES);
    options.raft.kept_entries = 0;
    options.raft.snapshot_chunk_bytes = options.raft.snapshot_chunk_bytes.max(SHORT_LOG_CHUNK_BYTES);
}
