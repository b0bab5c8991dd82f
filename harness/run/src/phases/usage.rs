//! Samples what the nodes use, less often as the run goes on.

use std::sync::Arc;
use std::time::{Duration, Instant};

use labrys_history::Recorder;
use tokio::task::JoinSet;

use crate::under_test::Cluster;

const FIRST_INTERVAL: Duration = Duration::from_secs(1);

/// Later, the interval is the age of the run divided by this. A night then has some 700 samples of
/// each node.
const AGE_DIVISOR: u32 = 100;

/// Measuring a node takes at most the time divided by this.
const COST_DIVISOR: u32 = 20;

/// Samples until the result is dropped. Each node has a task, because its disk may hang.
pub(super) fn sample(cluster: &Arc<Cluster>, recorder: &Arc<Recorder>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for node in 0..cluster.node_names().len() {
        let (cluster, recorder) = (Arc::clone(cluster), Arc::clone(recorder));
        tasks.spawn(async move {
            let started = Instant::now();
            loop {
                let began = Instant::now();
                // A lost machine and a broken history are reported elsewhere.
                if let Ok(Some(usage)) = cluster.usage(node).await {
                    let _ = recorder.record(usage.draft());
                }
                let interval = FIRST_INTERVAL.max(started.elapsed() / AGE_DIVISOR);
                tokio::time::sleep(interval.max(began.elapsed() * COST_DIVISOR)).await;
            }
        });
    }
    tasks
}
