//! What a node says over plain HTTP, at an address of its own: `/metrics`, in the text format of Prometheus, and `/health`.
//!
//! What the node's loop knows is asked of it with each scrape. Only the requests are counted as they are answered.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use labrys_raft::Role;

use super::connections::Listener;
use super::services::Services;
use crate::api::NodeStatus;
use crate::client::AttemptError;
use crate::client::logic::Reply;

/// How many requests were answered, by what came of them, and how long that took.
#[derive(Debug, Default)]
pub struct Answered {
    ok: AtomicU64,
    failed: [AtomicU64; AttemptError::ALL.len()],
    microseconds: AtomicU64,
}

impl Answered {
    pub fn count(&self, reply: &Reply, time: Duration) {
        let counter = match reply {
            Reply::Ok(_) => &self.ok,
            Reply::NotLeader { .. } => &self.failed[AttemptError::NotLeader as usize],
            Reply::Failed { error, .. } => &self.failed[*error as usize],
        };
        counter.fetch_add(1, Ordering::Relaxed);
        let microseconds = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.microseconds.fetch_add(microseconds, Ordering::Relaxed);
    }

    /// A line for each result that has occurred, and one for the time.
    fn text(&self) -> String {
        let failed = AttemptError::ALL.iter().map(|error| (error.name(), &self.failed[*error as usize]));
        let counts = std::iter::once(("ok", &self.ok)).chain(failed);
        let counts = counts.map(|(result, count)| (result, count.load(Ordering::Relaxed)));
        let line = |(result, count)| format!("labrys_store_requests_total{{result=\"{result}\"}} {count}\n");
        let lines: String = counts.filter(|(_, count)| *count > 0).map(line).collect();
        let seconds = Duration::from_micros(self.microseconds.load(Ordering::Relaxed)).as_secs_f64();
        format!(
            "# HELP labrys_store_requests_total Requests answered, by result\n\
             # TYPE labrys_store_requests_total counter\n{lines}\
             # HELP labrys_store_request_seconds_total Time from their arrival to their answers\n\
             # TYPE labrys_store_request_seconds_total counter\nlabrys_store_request_seconds_total {seconds}\n"
        )
    }
}

/// Serves until it is dropped.
pub(super) async fn serve(listener: Listener, services: Services) -> std::io::Result<()> {
    let router = Router::new().route("/metrics", get(metrics)).route("/health", get(health));
    axum::serve(listener, router.with_state(services)).await
}

/// A node is healthy if it runs and knows a leader, itself or another.
async fn health(State(services): State<Services>) -> (StatusCode, &'static str) {
    match services.handle.look(|node| node.status(None)).await {
        Some(NodeStatus { leader: Some(_), .. }) => (StatusCode::OK, "serving\n"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "not serving\n"),
    }
}

async fn metrics(State(services): State<Services>) -> (StatusCode, String) {
    let look = services.handle.look(|node| (node.status(None), node.waiting()));
    let Some((status, waiting)) = look.await else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the node is shutting down\n".to_owned());
    };
    let gauges = [
        ("term", "Raft's current term", status.term),
        ("leader_id", "Leader of the term; 0: none is known", status.leader.unwrap_or(0)),
        ("is_leader", "1 if the node is the leader", u64::from(status.role == Role::Leader)),
        ("last_index", "Last index of the log", status.last_index),
        ("commit_index", "Last index known to be committed", status.commit_index),
        ("applied_index", "Last index applied to the state machine", status.applied_index),
        ("snapshot_index", "Last index in the newest snapshot; 0: there is none", status.snapshot_index),
        ("keys", "Keys that exist", status.key_count),
        ("log_bytes", "Size of the log's files", services.disk.log_bytes()),
        ("inflight_requests", "Requests that wait for their answers", waiting as u64),
        ("uptime_seconds", "Time since the node started", status.uptime_ms / 1000),
    ];
    let gauge = |(name, help, value)| {
        let name = format!("labrys_store_{name}");
        format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n")
    };
    let gauges: String = gauges.into_iter().map(gauge).collect();
    (StatusCode::OK, gauges + &services.answered.text())
}
