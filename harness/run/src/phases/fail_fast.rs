//! Checks a run during its main phase: its finished parts, and what it has recorded since. That
//! stops it soon after its first new violation, but does not produce the verdict.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_history::Recorder;

use super::active::Test;
use super::history_check::HistoryCheck;
use super::length::Length;
use crate::under_test::LogScans;

/// A callback that checks the history so far, and returns whether the run should stop. It may
/// block, but should return once its second argument, a cancellation flag, is set.
pub type OnlineCheckerFn = Arc<dyn Fn(&HistoryCheck, &AtomicBool) -> bool + Send + Sync>;

/// The minimum pause between two checks. A shorter one stops sooner after a violation, but reads
/// the history more often.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// In real time, the pause is this multiple of the last check's duration, so that checking takes
/// less than a tenth of a core from the nodes.
const PAUSE_PER_CHECK: u32 = 10;

/// In virtual time, the pause is the elapsed time divided by this. The checked histories then grow
/// geometrically, and their total length stays proportional to the last. A larger value stops
/// sooner after a violation, but checks more often.
const VIRTUAL_PAUSE_DIVISOR: u32 = 6;

struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Checks each part when it is finished, and calls the online checker periodically, if there is
/// one. Returns once that says that the run should stop.
pub(super) async fn await_violation(
    test: Test<'_>,
    recorder: &Recorder,
    length: &Arc<Length>,
) -> Result<()> {
    let Test { config, cluster, check, online_checker, .. } = test;
    let has_virtual_time = config.capabilities().has_virtual_time;
    let started = Instant::now();
    let cancellation = CancelOnDrop(Arc::default());
    let mut scans = LogScans::default();
    let mut pause = MIN_PAUSE;
    loop {
        if tokio::time::timeout(pause, length.finished.notified()).await.is_ok() {
            let length = Arc::clone(length);
            tokio::task::spawn_blocking(move || length.catch_up()).await?;
        }
        let Some(online_checker) = online_checker else { continue };
        let began = Instant::now();
        for observation in cluster.reported_violations(&mut scans).await {
            recorder.record(observation.draft())?;
        }
        recorder.flush();
        let online_checker = Arc::clone(online_checker);
        let is_cancelled = Arc::clone(&cancellation.0);
        let check = Arc::clone(check);
        if tokio::task::spawn_blocking(move || online_checker(&check, &is_cancelled)).await? {
            return Ok(());
        }
        pause = MIN_PAUSE.max(if has_virtual_time {
            started.elapsed() / VIRTUAL_PAUSE_DIVISOR
        } else {
            began.elapsed() * PAUSE_PER_CHECK
        });
    }
}
