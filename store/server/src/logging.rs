//! JSON logging to stderr. Each line has `timestamp` (RFC 3339, UTC), `level`, `target`, `message`
//! and the event's fields. Tools may rely on the lines that have an `event` field:
//!
//! | `event` | extra fields | when |
//! | --- | --- | --- |
//! | `starting` | `node`, `version`, `data_dir`, `defects` (comma-separated) | the process has read its flags |
//! | `listening` | `node`, `address`, `snapshot`, `entries`, `term`, `startup_ms` | the node is ready to serve requests |
//! | `clock_faults` | `node`, `file` (with `--clock-file`) | clock fault injection is enabled |
//! | `clock_order` | `file`, `error` | the clock file is invalid, or its acknowledgement cannot be written |
//! | `failpoints` | `node` | failpoints are enabled |
//! | `failpoint` | `point`, `action` | a failpoint fires |
//! | `leader` | `node`, `term` | this node became the leader of `term` |
//! | `role` | `node`, `term`, `role`, `leader` (absent if none is known) | role, term or leader changed; this node is not the leader |
//! | `membership` | `node`, `configuration` | a new configuration is active |
//! | `peers_give_addresses_only` | `node`, `configuration` | `--peers` differs from the initial members; the log's configuration is used |
//! | `peer_refused` | `peer`, `error` | authentication with a peer failed on either side, or it belongs to another cluster |
//! | `follower_lost_log` | `node`, `follower`, `acknowledged` | a follower lost entries that it had acknowledged |
//! | `invariant_broken` | `node`, `what`, `fatal` | a Raft invariant was violated; fatal unless a defect is enabled |
//! | `log_repaired` | `file`, `offset` | a torn write at the end of the log was truncated |
//! | `snapshot_taken`, `snapshot_installed` | `node`, `index`, `bytes`; `ms` if it was taken | the node took a snapshot, or installed a received one |
//! | `snapshot_refused` | `node`, `index` | a received snapshot failed verification and is requested again |
//! | `fatal` | `node`, `error`, `exit_code` | the process exits because of an error |
//! | `stopping`, `stopped` | `node` | SIGTERM or SIGINT arrived; shutdown is complete |
//!
//! A gateway logs `listening` and `fatal` as node 0, and these:
//!
//! | `event` | further fields | when |
//! | --- | --- | --- |
//! | `lock_expired` | `txn`, `primary` (its state) | it resolves an expired lock |
//! | `prewrite_refused`, `commit_refused` | | one of its transactions had been rolled back by another |
//! | `collected` | `safe_point` | a round of garbage collection is complete |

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
