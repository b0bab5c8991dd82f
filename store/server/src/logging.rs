//! JSON logging to stderr. Each line has `timestamp` (RFC 3339, UTC), `level`, `target`, `message`
//! and the event's fields. Tools may rely on the lines that have an `event` field:
//!
//! - `starting`: the process has read its flags. Fields: `node`, `version`, `data_dir`, `defects`
//!   (comma-separated).
//! - `listening`: the node is ready to serve requests. Fields: `node`, `address`, `snapshot`,
//!   `entries`, `term`, `startup_ms`.
//! - `clock_faults`: clock fault injection is enabled. Fields: `node`, `file` (with
//!   `--clock-file`).
//! - `clock_order`: the clock file is invalid, or its acknowledgement cannot be written. Fields:
//!   `file`, `error`.
//! - `failpoints`: failpoints are enabled. Fields: `node`.
//! - `failpoint`: a failpoint fires. Fields: `point`, `action`.
//! - `leader`: this node became the leader of `term`. Fields: `node`, `term`.
//! - `role`: role, term or leader changed; this node is not the leader. Fields: `node`, `term`,
//!   `role`, `leader` (absent if none is known).
//! - `membership`: a new configuration is active. Fields: `node`, `configuration`.
//! - `peers_give_addresses_only`: `--peers` differs from the initial members; the log's
//!   configuration is used. Fields: `node`, `configuration`.
//! - `peer_refused`: authentication with a peer failed on either side, or it belongs to another
//!   cluster. Fields: `peer`, `error`.
//! - `follower_lost_log`: a follower lost entries that it had acknowledged. Fields: `node`,
//!   `follower`, `acknowledged`.
//! - `invariant_broken`: a Raft invariant was violated; fatal unless a defect is enabled. Fields:
//!   `node`, `what`, `fatal`.
//! - `log_repaired`: a torn write at the end of the log was truncated. Fields: `file`, `offset`.
//! - `migrating`: the data directory is from an earlier version, and is translated. Fields: `node`.
//! - `snapshot_taken`, `snapshot_installed`: the node took a snapshot, or installed a received one.
//!   Fields: `node`, `index`, `bytes`; `ms` if it was taken.
//! - `snapshot_refused`: a received snapshot failed verification and is requested again. Fields:
//!   `node`, `index`.
//! - `fatal`: the process exits because of an error. Fields: `node`, `error`, `exit_code`.
//! - `stopping`, `stopped`: SIGTERM or SIGINT arrived; shutdown is complete. Fields: `node`.
//!
//! A gateway logs `listening` and `fatal` as node 0, and these:
//!
//! - `lock_expired`: it resolves an expired lock. Fields: `txn`, `primary` (its state).
//! - `prewrite_refused`, `commit_refused`: one of its transactions had been rolled back by another.
//! - `collected`: a round of garbage collection is complete. Fields: `safe_point`.

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

/// Installs the global JSON logger. `LABRYS_LOG` filters events, as in `info,tonic=debug`. The
/// default is `info` for the store and `warn` for everything else.
pub fn start() {
    let chosen = std::env::var("LABRYS_LOG").ok().and_then(|text| text.parse::<Targets>().ok());
    let targets = chosen.unwrap_or_else(|| {
        Targets::new()
            .with_default(LevelFilter::WARN)
            .with_target("labrys_store", LevelFilter::INFO)
            .with_target("labrys_raft", LevelFilter::INFO)
    });
    let lines =
        tracing_subscriber::fmt::layer().json().flatten_event(true).with_current_span(false);
    let lines = lines.with_span_list(false).with_writer(std::io::stderr);
    let subscriber = tracing_subscriber::registry().with(lines).with(targets);
    // Fails harmlessly if a logger is already installed.
    let _ = subscriber.try_init();
}
