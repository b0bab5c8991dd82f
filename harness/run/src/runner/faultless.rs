//! Variants without faults of a simulated run that has gone wrong before any. They tell whether the
//! simulator or its date is to blame.

use std::time::Duration;

use labrys_checker::observer::applied_faults;
use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_config::{InboundCut, NO_WORKLOAD, TestConfig, TestbedKind};
use labrys_history::History;
use labrys_recorded::result::{RunResult, first_violation};

use super::{Isolation, RunRequest};
use crate::resolve::for_real_nodes;
use crate::swarm::tables::TIME_LIMIT_BOUNDS;

/// The least duration of a workload: each of its functions must succeed in it.
const MIN_TIME: Duration = Duration::from_secs(3);

/// Returns the time of a run's first violation, if no fault has come before it.
pub fn violation_before_faults(history: &History, verdict: &Verdict) -> Option<Duration> {
    let (violation_ns, _) = first_violation(history, verdict)?;
    applied_faults(history)
        .iter()
        .all(|fault| fault.began_ns > violation_ns)
        .then_some(Duration::from_nanos(violation_ns))
}

/// Returns the configuration of a run like this one, but without its faults, and just long enough
/// to show what has gone wrong `after` this time.
pub fn without_faults(config: &TestConfig, after: Duration) -> TestConfig {
    // A run without clients must have faults.
    let nemesis = if config.workload == NO_WORKLOAD && !config.has_command() {
        "brief-pause=200ms"
    } else {
        "none"
    };
    // For a command, this is also the time that each execution may take.
    let time_limit = if config.has_command() {
        config.time_limit
    } else {
        after.saturating_mul(2).max(MIN_TIME).min(config.time_limit)
    };
    let faultless = TestConfig {
        nemesis: vec![nemesis.to_owned()],
        faults: Default::default(),
        require_effect: Vec::new(),
        outage_budget: 100,
        lasting_faults: Vec::new(),
        inbound_cut: InboundCut::None,
        time_limit,
        ..config.clone()
    };
    faultless.with_scheduled_faults()
}

/// Returns the request for the run [without faults](without_faults) on real nodes, as `labrys test`
/// would make it, but without a trace in the user's files. Returns `None` if what has gone wrong
/// `after` this time is out of reach in real time.
pub fn on_real_nodes(config: &TestConfig, after: Duration) -> Option<RunRequest> {
    let longest = TIME_LIMIT_BOUNDS.1;
    // A command runs to its end, however long that has taken in the simulator.
    if after > longest && !config.has_command() {
        return None;
    }
    let mut real = TestConfig { testbed: TestbedKind::Netns, ..without_faults(config, after) };
    // A user's test ends by itself.
    if !real.has_own_test() {
        real.time_limit = real.time_limit.min(longest);
    }
    // A start that hangs is waited for in real time too.
    real.recovery_timeout.0 = real.recovery_timeout.0.map(|timeout| timeout.min(longest));
    let options = for_real_nodes(real.to_options());
    Some(RunRequest { isolation: Isolation::Writes, ..RunRequest::new(options) })
}

/// Returns whether a run [without faults](without_faults) has passed. Any fault that it has is
/// incidental, and need not take effect.
pub fn has_passed(validity: Validity) -> bool {
    matches!(validity, Validity::Valid | Validity::Unknown(UnknownKind::FaultMissed))
}

/// Like [`has_passed`], for a run that may have ended with an error.
pub fn is_pass(result: &RunResult) -> bool {
    result.validity.is_some_and(has_passed)
}
