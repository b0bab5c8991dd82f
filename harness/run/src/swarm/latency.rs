//! Gives some simulated runs slow links or disks, and a low rate of operations.

use std::time::Duration;

use labrys_config::{NO_WORKLOAD, TestOptions};
use labrys_workloads::lease;

use super::{Swarm, tables};

impl Swarm<'_> {
    /// Adds random latencies to `options`. Call it last, because they depend on the other options.
    pub(super) fn with_latencies(&self, mut options: TestOptions) -> TestOptions {
        let [links, disks] = self.pick("latency", tables::SLOW_LINKS_AND_DISKS);
        let are_slow = if self.has_handovers {
            // They slow down links and disks by themselves.
            [false; 2]
        } else {
            [links && options.nodes > Some(1), disks && self.description.has_data_directory()]
        };
        // Trials and handovers have the low rate in any case.
        let is_fast = are_slow == [false; 2] && !self.has_one_fault_at_a_time();
        if is_fast || !self.may_be_slow(&options) {
            return options;
        }
        let timeout =
            options.failover_time.min(options.operation_timeout).expect("both have been drawn");
        let latencies = [&mut options.link_latency, &mut options.sync_latency];
        for ((latency, is_slow), (divisor, longest)) in
            latencies.into_iter().zip(are_slow).zip(tables::SLOW_LATENCIES)
        {
            if is_slow {
                *latency = Some(Duration::from_millis(
                    (timeout / divisor).min(longest).as_millis() as u64,
                ));
            }
        }
        if !options.rate.is_some_and(is_low) {
            options.rate = Some(tables::SLOW_RATE);
        }
        options
    }

    fn may_be_slow(&self, options: &TestOptions) -> bool {
        let given = self.given;
        // A description's rate is only a capacity, so it may be lowered. A rate that the user set
        // must be kept.
        let has_free_rate =
            given.rate.is_none_or(is_low) || given.rate == self.description.defaults.rate;
        // The user's limits on availability assume normal latencies.
        let has_limits = self.has_limits_on_availability();
        // Commands have timeouts that we do not know, and a lease must be read often to see when it
        // expires.
        let needs_speed = matches!(options.workload.as_deref(), Some(NO_WORKLOAD | lease::NAME))
            || self.has_own_service_workload();
        given.capabilities().has_virtual_time
            && given.link_latency.or(given.sync_latency).is_none()
            && options.time_limit.is_none_or(|limit| limit >= tables::MIN_SLOW_TIME_LIMIT)
            && has_free_rate
            && !has_limits
            && !needs_speed
    }
}

/// Returns whether `rate` is low enough for a slow run. 0 means unlimited.
fn is_low(rate: f64) -> bool {
    rate > 0.0 && rate <= tables::SLOW_RATE
}
