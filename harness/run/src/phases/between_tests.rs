//! Checks a shared cluster after each of its tests. A finding ends the run, so that the verdict
//! fails the test that has caused it.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use anyhow::Result;
use labrys_checker::coverage::has_faults_in_vain;
use labrys_checker::observer::Reach;
use labrys_history::Recorder;
use labrys_testbed::process::lock;
use tokio::runtime::Handle;

use super::active::Test;
use crate::control::FindingCheck;
use crate::faults::{FaultDriver, implied_faults, record_implied};
use crate::under_test::LogScans;

/// Returns a check of all that has happened up to its call. The test's faults must have ended then.
pub(super) fn check(
    test: Test<'_>,
    recorder: &Arc<Recorder>,
    driver: &FaultDriver,
) -> FindingCheck {
    let has_faults_in_vain = check_of_faults(test, recorder, driver);
    let has_violation = check_of_violations(test, recorder);
    Box::new(move || Ok(has_violation()? || has_faults_in_vain()?))
}

/// Each test's faults are judged apart, so that those of another cannot make up for them.
fn check_of_faults(test: Test<'_>, recorder: &Arc<Recorder>, driver: &FaultDriver) -> FindingCheck {
    let config = test.config.clone();
    let directory = test.directory.clone();
    let cluster = Arc::clone(test.cluster);
    let recorder = Arc::clone(recorder);
    let driver = driver.clone();
    Box::new(move || -> Result<bool> {
        let ended = driver.take_ended_of_test();
        let implied = implied_faults(&config, &[], &[], &ended);
        // Reading the history after every test would take quadratic time.
        let is_in_doubt = implied.iter().any(|kind| {
            kind.reach != Some(Reach::Node) && !kind.ids.iter().any(|id| ended[id].took_effect)
        });
        record_implied(implied, &config, &cluster, &recorder)?;
        if !is_in_doubt {
            return Ok(false);
        }
        recorder.flush();
        Ok(has_faults_in_vain(&directory.read_last_part()?))
    })
}

fn check_of_violations(test: Test<'_>, recorder: &Arc<Recorder>) -> FindingCheck {
    let Some(online_checker) = test.online_checker.cloned() else { return Box::new(|| Ok(false)) };
    let cluster = Arc::clone(test.cluster);
    let check = Arc::clone(test.check);
    let recorder = Arc::clone(recorder);
    let runtime = Handle::current();
    let scans = Mutex::new(LogScans::default());
    Box::new(move || {
        let mut observations = runtime.block_on(cluster.observe())?;
        observations.extend(runtime.block_on(cluster.reported_violations(&mut lock(&scans))));
        for observation in observations {
            recorder.record(observation.draft())?;
        }
        recorder.flush();
        Ok(online_checker(&check, &AtomicBool::new(false)))
    })
}
