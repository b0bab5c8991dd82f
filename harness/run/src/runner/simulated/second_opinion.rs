//! Repeats a simulated run on real nodes if it went wrong before any fault, because the simulator
//! itself may be to blame.
//!
//! The outcome alone does not change the verdict: the simulator is meant to find what real nodes
//! seldom show. [`super::gap`] has the other conditions.

use std::time::Duration;

use anyhow::Result;
use labrys_checker::observer::applied_faults;
use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_config::files::from_here;
use labrys_config::{InboundCut, NO_WORKLOAD, RecoveryTimeout, Sweep, TestConfig, TestbedKind};
use labrys_history::History;
use labrys_simulator::probe::Probes;

use super::Execution;
use crate::recorded::result::{RunResult, first_violation};
use crate::swarm::tables::TIME_LIMIT_BOUNDS;

/// Bounds on the workload's duration on real nodes: long enough to do some work, and short enough
/// to wait for. The upper bound also limits a start that hangs.
const MIN_TIME: Duration = Duration::from_secs(1);
const MAX_TIME: Duration = Duration::from_secs(10);

/// The least duration of a run that decides: each function of a workload must succeed in it.
const MIN_FULL_TIME: Duration = Duration::from_secs(3);

/// Returns the time of a run's first violation, if no fault has come before it.
pub fn violation_before_faults(history: &History, verdict: &Verdict) -> Option<Duration> {
    let (violation_ns, _) = first_violation(history, verdict)?;
    applied_faults(history)
        .iter()
        .all(|fault| fault.began_ns > violation_ns)
        .then_some(Duration::from_nanos(violation_ns))
}

/// The outcome of a run on real nodes.
pub struct Opinion {
    /// Whether it has passed, and has lasted long enough to fail like the simulated one.
    pub has_passed: bool,
    /// The outcome in words.
    pub sentence: String,
}

/// Returns the configuration of a run like this one on `testbed`, but without its faults.
pub fn without_faults(config: &TestConfig, testbed: TestbedKind) -> TestConfig {
    // A run without clients must have faults.
    let nemesis = if config.workload == NO_WORKLOAD && !config.has_command() {
        "brief-pause=200ms"
    } else {
        "none"
    };
    TestConfig {
        testbed,
        nemesis: vec![nemesis.to_owned()],
        faults: Default::default(),
        require_effect: Vec::new(),
        outage_budget: 100,
        sweep: Sweep::OFF,
        inbound_cut: InboundCut::None,
        ..config.clone()
    }
}

/// Briefly repeats on real nodes a run that went wrong `after` this time, and describes the outcome
/// in a sentence.
pub fn ask(simulated: &Execution, config: &TestConfig, after: Duration) -> String {
    let brief = TestConfig {
        time_limit: after.saturating_mul(2).clamp(MIN_TIME, MAX_TIME).min(config.time_limit),
        recovery_timeout: RecoveryTimeout(Some(config.recovery_timeout().min(MAX_TIME))),
        ..without_faults(config, TestbedKind::Netns)
    };
    opinion(simulated, &brief).sentence
}

/// Like [`ask`], but for an outcome on which the verdict depends, so the run is not cut short.
pub fn ask_in_full(simulated: &Execution, config: &TestConfig, after: Duration) -> Opinion {
    // A longer run is only practical in virtual time.
    let time_limit = after.saturating_mul(2).clamp(MIN_FULL_TIME, TIME_LIMIT_BOUNDS.1);
    let full = TestConfig {
        time_limit: time_limit.min(config.time_limit),
        ..without_faults(config, TestbedKind::Netns)
    };
    let mut opinion = opinion(simulated, &full);
    // A command runs to its end.
    opinion.has_passed &= config.has_command() || after <= time_limit;
    opinion
}

fn opinion(simulated: &Execution, config: &TestConfig) -> Opinion {
    let result =
        perform(simulated, config).unwrap_or_else(|error| RunResult::failed(config.seed.0, &error));
    let outcome = result.to_string();
    let outcome = outcome.lines().next().unwrap_or_default().trim_end_matches('.');
    let command = format!(
        "labrys test {}",
        labrys_sanitize::shell::path(from_here(simulated.directory.config()))
    );
    let sentence = match result.validity {
        Some(Validity::Valid) => "on real nodes, a short run passes. Either the violation is rare \
            there, or the simulator differs from Linux"
            .to_owned(),
        Some(Validity::Invalid) => format!("on real nodes, it fails too ({})", result.brief()),
        Some(Validity::Unknown(_)) | None => format!(
            "on real nodes, a short run gives no answer ({outcome}). To look at one: {command}"
        ),
    };
    // The run is not about its faults.
    let has_passed = matches!(
        result.validity,
        Some(Validity::Valid | Validity::Unknown(UnknownKind::FaultMissed))
    );
    Opinion { has_passed, sentence }
}

fn perform(simulated: &Execution, config: &TestConfig) -> Result<RunResult> {
    let real = simulated.again(config, Probes::default())?;
    real.perform_on_real_nodes(&|_| ())?;
    Ok(RunResult::of_verdict(config, &real.directory.read_verdict()?))
}
