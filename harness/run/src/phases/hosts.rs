//! [`HostWatch`]: puts lost machines into the history, and stops the run when one is lost for good.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_checker::observer::Observation;
use labrys_history::Recorder;
use labrys_testbed::agent::MachineOutage;
use labrys_testbed::process::lock;
use labrys_testbed::{Machines, Outages};

use crate::interpreter::Stop;

/// Bounds how long a run goes on after a machine is known to be lost.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct HostWatch {
    outages: Outages,
    recorded: Mutex<BTreeSet<(String, Instant, bool)>>,
    recorder: Arc<Recorder>,
    stop: Stop,
}

impl HostWatch {
    /// Watches until it is dropped. An attached cluster may have no agents.
    pub fn start(
        machines: Option<&dyn Machines>,
        recorder: Arc<Recorder>,
        stop: Stop,
    ) -> Arc<HostWatch> {
        let watch = Arc::new(HostWatch {
            outages: match machines {
                Some(machines) => machines.outages(),
                None => Box::new(labrys_testbed::broken_tunnels),
            },
            recorded: Mutex::default(),
            recorder,
            stop,
        });
        let weak = Arc::downgrade(&watch);
        tokio::spawn(async move {
            // Ignore a write error here: the clients get the same error, and report it.
            while weak.upgrade().is_some_and(|watch| watch.record().is_ok()) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        watch
    }

    /// Records the outages that are new.
    pub fn record(&self) -> Result<()> {
        let mut recorded = lock(&self.recorded);
        for MachineOutage { node, since, reason, is_final } in (self.outages)() {
            if is_final {
                self.stop.request();
            }
            if recorded.insert((node.clone(), since, is_final)) {
                let age_ms = since.elapsed().as_millis() as u64;
                self.recorder.record(
                    Observation::HostLost { node, what: reason, age_ms, is_final }.draft(),
                )?;
            }
        }
        Ok(())
    }
}
