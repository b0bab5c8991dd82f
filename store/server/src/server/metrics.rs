//! The plain HTTP endpoints: `/metrics`, in the Prometheus text format, and `/health`.
//!
//! Each scrape asks the node loop for the current values. The exception is the request counters,
//! which are updated as requests complete.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use labrys_raft::Role;

use super::connections::Listener;
use super::histogram::Histogram;
use super::services::Services;
use crate::api::NodeStatus;
use crate::client::AttemptError;
use crate::client::logic::Reply;

/// Counts of completed requests by result, and their latency.
#[derive(Debug, Default)]
pub struct RequestMetrics {
    ok: AtomicU64,
    failed: [AtomicU64; AttemptError::ALL.len()],
    latency: Histogram,
}

impl RequestMetrics {
    pub fn count(&self, reply: &Reply, time: Duration) {
        let counter = match reply {
            Reply::Ok(_) => &self.ok,
            Reply::NotLeader { .. } => &self.failed[AttemptError::NotLeader as usize],
            Reply::Failed { error, .. } => &self.failed[*error as usize],
        };
        counter.fetch_add(1, Ordering::Relaxed);
        self.latency.record(time);
    }

    /// Renders the counters, omitting results that have not occurred.
    fn text(&self) -> String {
        let failed =
            AttemptError::ALL.iter().map(|error| (error.name(), &self.failed[*error as usize]));
        let counts = std::iter::once(("ok", &self.ok)).chain(failed);
        let counts = counts.map(|(result, count)| (result, count.load(Ordering::Relaxed)));
        let line = |(result, count)| {
            format!("labrys_store_requests_total{{result=\"{result}\"}} {count}\n")
        };
        let lines: String = counts.filter(|(_, count)| *count > 0).map(line).collect();
        let latency =
            self.latency.text("labrys_store_request_seconds", "Time from a request to its reply");
        format!(
            "# HELP labrys_store_requests_total Requests answered, by result\n\
             # TYPE labrys_store_requests_total counter\n{lines}{latency}"
        )
    }
}

/// Serves until the future is dropped.
pub(super) async fn serve(listener: Listener, services: Services) -> std::io::Result<()> {
    let router = Router::new().route("/metrics", get(metrics)).route("/health", get(health));
    axum::serve(listener, router.with_state(services)).await
}

/// A node is healthy if it runs and knows a leader, itself or another.
async fn health(State(services): State<Services>) -> (StatusCode, &'static str) {
    match services.handle.inspect(|node| node.status()).await {
        Some(NodeStatus { leader: Some(_), .. }) => (StatusCode::OK, "serving\n"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "not serving\n"),
    }
}

async fn metrics(State(services): State<Services>) -> (StatusCode, String) {
    let inspect = services
        .handle
        .inspect(|node| (node.status(), node.waiting(), node.replica().progress().data_bytes));
    let Some((status, waiting, data_bytes)) = inspect.await else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the node is shutting down\n".to_owned());
    };
    let gauges = [
        ("term", "Raft's current term", status.term),
        ("leader_id", "Leader of the term; 0: none is known", status.leader.unwrap_or(0)),
        ("is_leader", "1 if the node is the leader", u64::from(status.role == Role::Leader)),
        ("last_index", "Last index of the log", status.last_index),
        ("commit_index", "Last index known to be committed", status.commit_index),
        ("applied_index", "Last index applied to the state machine", status.applied_index),
        (
            "snapshot_index",
            "Last index in the newest snapshot; 0: there is none",
            status.snapshot_index,
        ),
        ("keys", "Keys that exist", status.key_count),
        ("data_bytes", "Size of the data, as --max-data-bytes counts it", data_bytes),
        ("log_bytes", "Size of the log's files", services.disk.log_bytes()),
        ("inflight_requests", "Pending requests", waiting as u64),
        ("uptime_seconds", "Time since the node started", status.uptime_ms / 1000),
    ];
    let gauge = |(name, help, value)| {
        let name = format!("labrys_store_{name}");
        format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n")
    };
    let gauges: String = gauges.into_iter().map(gauge).collect();
    let syncs =
        services.disk.syncs.text("labrys_store_sync_seconds", "Time to write and sync the log");
    (StatusCode::OK, gauges + &services.requests.text() + &syncs)
}
