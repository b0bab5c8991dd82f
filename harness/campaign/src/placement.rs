//! Decides whether a run of a simulated campaign can be made on the local testbed instead.

use labrys_config::{ClockMechanism, TestConfig, TestOptions, TestbedKind};
use labrys_faults::types::Family;
use labrys_run::doctor::missing_families;
use labrys_run::faults::planned;
use labrys_run::runner::configure;
use labrys_run::swarm::tables::TIME_LIMIT_BOUNDS;

/// Returns the configuration for real nodes, unless the campaign needs the simulator or this
/// machine lacks one of its faults.
pub(crate) fn on_real_nodes(options: &TestOptions) -> Option<TestConfig> {
    let is_slow =
        options.link_latency.max(options.sync_latency).is_some_and(|latency| !latency.is_zero());
    let needs_virtual_time = is_slow || options.has_other_date();
    if !options.capabilities().replays || options.violation.is_some() || needs_virtual_time {
        return None;
    }
    // This refuses faults at messages, for example.
    let (mut config, system) = configure(
        &TestOptions { testbed: Some(TestbedKind::Netns), ..options.clone() },
        options.seed?,
    )
    .ok()?;
    let wants_faults = !planned(&config).ok()?.possible().faults.is_empty();
    // The sandbox has no control groups.
    config.unavailable.push(Family::Resource);
    let mut missing = missing_families(&system, TestbedKind::Netns);
    if config.clock_by == ClockMechanism::Libfaketime {
        // On real nodes, a clock fault has no effect on many programs, and breaks the timers of
        // others.
        missing.push(Family::Clock);
    }
    let faults = planned(&config).ok()?.possible().faults;
    if wants_faults && faults.is_empty() {
        return None;
    }
    let has_all_faults = faults.iter().all(|planned| !missing.contains(&planned.fault.family()));
    // A longer campaign is only practical in virtual time.
    (has_all_faults && config.time_limit <= TIME_LIMIT_BOUNDS.1).then_some(config)
}
