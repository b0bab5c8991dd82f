//! [`HostWatch`]: puts lost machines into the history, and stops the run when one is lost for good.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_checker::observer::Observation;
use labrys_history::Recorder;
use labrys_testbed::SshTestbed;
use labrys_testbed::agent::Absence;
use labrys_testbed::process::lock;

use crate::interpreter::Stop;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct HostWatch {
    absences: Box<dyn Fn() -> Vec<Absence> + Send + Sync>,
    recorded: Mutex<BTreeSet<(String, Instant, bool)>>,
    recorder: Arc<Recorder>,
    stop: Stop,
}

impl HostWatch {
    /// Watches until it is dropped. An attached cluster may have no agents.
    pub fn start(machines: Option<&SshTestbed>, recorder: Arc<Recorder>, stop: Stop) -> Arc<HostWatch> {
        let watch = Arc::new(HostWatch {
            absences: match machines {
                Some(machines) => Box::new(machines.absences()),
                None => Box::new(labrys_testbed::broken_tunnels),
            },
            recorded: Mutex::default(),
            recorder,
            stop,
        });
        let weak = Arc::downgrade(&watch);
        tokio::spawn(async move {
            // The clients report a history that cannot be written.
            while weak.upgrade().is_some_and(|watch| watch.record().is_ok()) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        watch
    }

    /// Records the absences that are new.
    pub fn record(&self) -> Result<()> {
        let mut recorded = lock(&self.recorded);
        for Absence { node, since, reason, is_final } in (self.absences)() {
            if is_final {
                self.stop.request();
            }
            if recorded.insert((node.clone(), since, is_final)) {
                let age_ms = since.elapsed().as_millis() as u64;
                self.recorder
                    .record(Observation::HostLost { node, what: reason, age_ms, is_final }.draft())?;
            }
        }
        Ok(())
    }
}
