//! Runs a command without a system. There are no nodes to start or watch, and no faults to recover
//! from.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use labrys_checker::observer::Observation;

use super::active::{Test, begin_history, record_what_was_not_simulated};
use super::check::Recorded;
use crate::faults::announce;

/// Runs the command, or those of a template, and completes the history. The cluster only
/// provides their host and directory.
pub(super) async fn record(test: Test<'_>) -> Result<Recorded> {
    let Test { config, cluster, stop, .. } = test;
    let mut recorded = Recorded::default();
    cluster.publish_host_names()?;
    std::fs::create_dir_all(cluster.data_directory(0))?;
    let commands = (test.find_suite)(config, cluster)?;
    let may_go_on =
        stop.unless_requested(commands.begin(test.directory, &mut recorded.warnings)).await?;
    let (recorder, _) = begin_history(test, None)?;
    commands.record_in(&recorder)?;
    recorder.record(announce(config, test.plan, Vec::new(), Duration::ZERO)?.draft())?;
    if may_go_on == Some(true) {
        stop.unless_requested(Arc::clone(&commands).drive(None)).await?;
        recorder.record(Observation::recovery(0, None).draft())?;
        recorder.record(Observation::FinalReads { is_custom: false }.draft())?;
        stop.unless_requested(commands.finish()).await?;
    }
    if stop.is_requested() {
        let what = recorded.stopped_early.insert("interrupted".to_owned()).clone();
        recorder.record(Observation::StoppedEarly { what }.draft())?;
    }
    record_what_was_not_simulated(&recorder)?;
    recorder.record(Observation::RunEnded.draft())?;
    recorder.finish()?;
    Ok(recorded)
}
