//! Progress of a cluster's set-up.

use std::time::{Duration, Instant};

use labrys_testbed::process::lock;

use super::Cluster;

/// How often a step that is still in progress is reported. Often enough to show that Labrys is not
/// stuck, while a quick start prints nothing.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// A step in progress, which ends when this is dropped.
pub(in crate::under_test) struct ProgressGuard<'a>(&'a Cluster);

impl Drop for ProgressGuard<'_> {
    fn drop(&mut self) {
        *lock(&self.0.step) = None;
    }
}

impl Cluster {
    /// Marks a step of the set-up as in progress. `what` completes the sentence "Labrys is still
    /// …".
    pub(in crate::under_test) fn begin_step(&self, what: String) -> ProgressGuard<'_> {
        *lock(&self.step) = Some((labrys_sanitize::secrets::mask(&what), Instant::now()));
        ProgressGuard(self)
    }

    /// Runs `work`, and meanwhile passes a line to `report` every few seconds if a step of the
    /// set-up is slow.
    pub async fn with_progress<T>(
        &self,
        work: impl Future<Output = T>,
        mut report: impl FnMut(String),
    ) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            if let Ok(result) = tokio::time::timeout(REPORT_EVERY, &mut work).await {
                return result;
            }
            if let Some((what, began)) = lock(&self.step).clone()
                && began.elapsed() >= REPORT_EVERY / 2
            {
                report(format!("still {what} ({} s)", began.elapsed().as_secs()));
            }
        }
    }
}
