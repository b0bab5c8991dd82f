//! Stops a run soon after its first new violation. This does not produce the verdict: the whole history is checked afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_history::Recorder;

use crate::under_test::{Cluster, LogScans};

/// Reads the history so far, and returns whether the run should stop. It may block until its argument is set.
pub type Referee = Arc<dyn Fn(&AtomicBool) -> bool + Send + Sync>;

const MIN_PAUSE: Duration = Duration::from_secs(1);

/// In real time, a pause is so many times as long as the last check, which then takes little CPU time from the nodes.
const PAUSE_PER_CHECK: u32 = 10;

/// In virtual time, a pause is this part of the run so far. All checks together then cost at most so many times as much as the last.
const PARTS_OF_THE_RUN: u32 = 6;

struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns once the referee wants to stop the run.
pub(super) async fn await_violation(
    referee: &Referee,
    cluster: &Cluster,
    recorder: &Recorder,
    has_virtual_time: bool,
) -> Result<()> {
    let (started, cancellation) = (Instant::now(), CancelOnDrop(Arc::default()));
    let mut scans = LogScans::default();
    let mut pause = MIN_PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        let began = Instant::now();
        for observation in cluster.reported_failures(&mut scans).await {
            recorder.record(observation.draft())?;
        }
        recorder.flush();
        let (referee, is_cancelled) = (Arc::clone(referee), Arc::clone(&cancellation.0));
        if tokio::task::spawn_blocking(move || referee(&is_cancelled)).await? {
            return Ok(());
        }
        pause = MIN_PAUSE.max(if has_virtual_time {
            started.elapsed() / PARTS_OF_THE_RUN
        } else {
            began.elapsed() * PAUSE_PER_CHECK
        });
    }
}
