//! Replaces `queue.rs` in a build without the feature `queue`.

use std::str::FromStr;
use std::time::Duration;

use anyhow::bail;
use labrys_recorded::result::RunResult;

use super::{QueuedResults, QueuedRun};

const NO_QUEUE: &str = "this build has no work queue. Build Labrys with its default features";

/// The address of a NATS server. Parsing always fails, so `--queue` is a usage error.
#[derive(Clone, Debug)]
pub struct ServerAddr;

impl FromStr for ServerAddr {
    type Err = &'static str;

    fn from_str(_url: &str) -> Result<ServerAddr, Self::Err> {
        Err(NO_QUEUE)
    }
}

pub async fn submit(
    _server: &ServerAddr,
    _runs: &[QueuedRun],
    _out: &std::path::Path,
    _budget: Duration,
    _log: fn(&str),
    _on_result: impl Fn(&str, &RunResult),
) -> anyhow::Result<QueuedResults> {
    bail!(NO_QUEUE)
}

pub async fn serve(
    _server: &ServerAddr,
    _log: fn(&str),
    _execute: impl Fn(&QueuedRun) -> RunResult,
) -> anyhow::Result<()> {
    bail!(NO_QUEUE)
}
