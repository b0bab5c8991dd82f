//! What following the logs yields: the violations that nodes and clients report while the run is in
//! progress, and when each line arrived. The logs are scanned again at the end.

use std::collections::BTreeMap;
use std::time::{Instant, SystemTime};

use anyhow::Result;
use labrys_catalog::description::oracles::Circumstances;
use labrys_checker::observer::Observation;
use labrys_config::run_directory::RunDirectory;
use labrys_host::ProcessState;
use labrys_reports::Arrivals;
use labrys_sort::InsertAll as _;

use super::Cluster;
use crate::under_test::states::TrackedState;
use crate::under_test::watcher::Watcher;
use crate::under_test::{NodeProcess, Processes};

/// The last scan of each node's log.
#[derive(Default)]
pub(crate) struct LogScans(BTreeMap<usize, Scan>);

#[derive(Clone, Copy, Default)]
struct Scan {
    /// The value of `TrackedState::suspect_polls` at that scan.
    suspect_polls: u64,
    log_bytes: u64,
    /// Whether some lines were too recent to classify, and need another scan.
    is_partial: bool,
}

impl Cluster {
    /// Returns the violations that are new, and certain by now. What cannot be read is left to the
    /// end of the run, which reports the error.
    pub(crate) async fn reported_violations(&self, scans: &mut LogScans) -> Vec<Observation> {
        let mut found = Vec::new();
        for (node, tracked) in self.with_watcher(Watcher::tracked).into_iter().enumerate() {
            let last = *scans.0.entry(node).or_default();
            let suspect_polls = tracked.suspect_polls;
            if suspect_polls == last.suspect_polls && !last.is_partial {
                continue;
            }
            let patterns = self.system.description.logs.clone();
            let protocol = self.system.protocol.clone();
            let has_disk_faults = self.settings.disk_faults || self.settings.reboots;
            let has_failpoints = self.settings.failpoints;
            let scanned = self.blocking(move |processes| {
                let name = processes.nodes[node].host.name();
                let mut log = processes.log(node)?;
                log.truncate(log.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
                // A panic is reported here only if its process survives it. Skip the newest lines,
                // whose process may be about to crash.
                let certain_bytes = if has_failpoints || may_yet_crash(processes, node)? {
                    0
                } else {
                    last.log_bytes
                };
                let mut crashes = processes.logs_of_crashes(node)?;
                crashes.push(certain_bytes..u64::MAX);
                let circumstances =
                    Circumstances { crashes, has_disk_faults, had_disk_errors: true };
                let mut violations =
                    patterns.scan(name, &log, &circumstances, |line| tracked.age_ms(line))?;
                violations
                    .extend(protocol.iter().flat_map(|protocol| protocol.scan_log(name, &log)));
                Ok((violations, log.len() as u64))
            });
            if let Ok((violations, log_bytes)) = scanned.await {
                found.extend(violations);
                scans.0.insert(
                    node,
                    Scan {
                        suspect_polls,
                        log_bytes,
                        is_partial: suspect_polls > last.suspect_polls,
                    },
                );
            }
        }
        found.extend(self.violations_in_files(false).await.into_iter().flatten());
        found.extend(self.assertions_of_clients().into_iter().flatten());
        found.retain(|seen| matches!(seen, Observation::Invariant { .. }));
        self.deduplicate(found)
    }

    /// Records when the lines of the nodes' output arrived.
    pub(crate) fn write_log_arrivals(&self, directory: &RunDirectory) -> Result<()> {
        let (now, since_epoch) = (Instant::now(), SystemTime::UNIX_EPOCH.elapsed()?);
        let unix_us = |at: Instant| since_epoch.saturating_sub(now - at).as_micros() as i64;
        let tracked = self.if_watched(Watcher::tracked).unwrap_or_default();
        let of_node = |(node, tracked): (&NodeProcess, TrackedState)| {
            let file = node.spec.log_file.file_name()?.display();
            Some((format!("{}/{file}", node.host.name()), tracked.arrivals(unix_us)))
        };
        let nodes = self.processes.nodes.iter().zip(tracked);
        let arrivals: Arrivals = nodes.filter_map(of_node).insert_all();
        Ok(labrys_sanitize::fs::write(&directory.arrivals(), serde_json::to_vec(&arrivals)?)?)
    }
}

/// Returns whether a node's process may be about to exit, so that even an old panic in its log
/// could belong to a crash.
fn may_yet_crash(processes: &Processes, node: usize) -> Result<bool> {
    let Some(daemon) = processes.live_daemon(node)? else { return Ok(true) };
    Ok(processes.nodes[node].spec.may_exit
        || processes.nodes[node].host.process_state(daemon)? != ProcessState::Running
        || !processes.disk_errors(node)?.is_empty())
}
