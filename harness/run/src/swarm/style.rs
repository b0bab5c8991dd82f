//! The three styles of default runs, and which seed has which.

use std::fmt;

use labrys_config::{Concurrency, NO_WORKLOAD, TestConfig, TestOptions};
use labrys_faults::plan::{FaultKind, HANDOVERS};
use labrys_faults::types::Family;
use labrys_workloads::lease;

use super::{Swarm, sensitivity_of, tables};

/// How the faults of a run follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Style {
    /// Faults overlap under lasting load. Races, clocks and leases need that.
    Overlapping,
    /// One fault at a time hits the cluster when something is at stake.
    Trials,
    /// Each new leader is taken away at once.
    Handovers,
}

impl Style {
    /// Returns the style of a run, or `None` if its faults are not planned.
    pub fn of(config: &TestConfig) -> Option<Style> {
        let mut kinds = config.fault_kinds().ok()?;
        kinds.retain(|kind| kind.family().is_some());
        if kinds.is_empty() || !config.faults.0.is_empty() || !config.has_scheduled_faults() {
            None
        } else if kinds.iter().any(FaultKind::is_handovers) {
            Some(Style::Handovers)
        } else if kinds.iter().all(FaultKind::is_in_trials) {
            Some(Style::Trials)
        } else {
            Some(Style::Overlapping)
        }
    }
}

impl fmt::Display for Style {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Style::Overlapping => "overlapping faults",
            Style::Trials => "trials of one fault at a time",
            Style::Handovers => "handovers from leader to leader",
        })
    }
}

impl Swarm<'_> {
    /// Gives every third seed handovers, if they are possible. The other seeds are numbered anew,
    /// so that they go through the same runs as without handovers.
    pub(super) fn with_style(self) -> Self {
        let is_named = self.given.nemesis.as_ref().is_some_and(|kinds| *kinds == [HANDOVERS]);
        if is_named || !self.may_hand_over() {
            return Swarm { has_handovers: is_named, ..self };
        }
        let (round, place) = (self.turn / 3, self.turn % 3);
        let has_handovers = place == 0;
        Swarm { has_handovers, turn: if has_handovers { round } else { 2 * round + place }, ..self }
    }

    fn may_hand_over(&self) -> bool {
        self.machine.can_hand_over
            && self.may_choose_timing()
            && self.has_family(Family::Partition)
            && self.has_family(Family::Kill)
            && !matches!(self.given.workload.as_deref(), Some(lease::NAME | NO_WORKLOAD))
            && self.description.workloads != [lease::NAME]
            && !tables::KINDS_OF_HANDOVERS.iter().any(|name| self.is_ruled_out(name))
    }

    /// Returns whether a system option that is set must not be combined with this kind.
    fn is_ruled_out(&self, kind: &str) -> bool {
        self.description.options.iter().any(|(name, option)| {
            let mut choices = option.draw.iter().filter(|it| it.unless.iter().any(|it| it == kind));
            choices.any(|choice| {
                self.given
                    .option
                    .iter()
                    .flatten()
                    .any(|set| *set == format!("{name}={}", choice.value))
            })
        })
    }

    /// Returns whether the run must have trials, so that any three seeds have each style.
    pub(super) fn is_turn_of_trials(&self) -> bool {
        !self.has_handovers && self.turn.is_multiple_of(2) && self.may_hand_over()
    }

    /// Lowers the load that the description has set for overlapping faults on real nodes.
    pub(super) fn with_light_load(&self, mut options: TestOptions) -> TestOptions {
        let described = &self.description.defaults;
        let is_light = self.has_handovers || self.given.capabilities().has_virtual_time;
        let drawn = self.rate();
        // 0 means unlimited.
        let is_lower = described.rate.is_some_and(|rate| rate > 0.0 && rate < drawn);
        if is_light && options.rate == described.rate && !is_lower {
            options.rate = Some(drawn);
        }
        if self.has_one_fault_at_a_time() && options.concurrency == described.concurrency {
            let nodes = options.nodes.expect("it has been drawn");
            let least = self.least_threads(nodes) * options.key_count.expect("it has been drawn");
            let threads =
                options.concurrency.map_or(least, |given| given.threads(nodes).min(least));
            options.concurrency = Some(Concurrency::Threads(threads));
        }
        options
    }

    /// Returns whether the run is a list of trials. A lease is at stake only under faults that
    /// outlast it.
    pub(super) fn has_only_trials(&self) -> bool {
        !self.has_handovers
            && self.turn.is_multiple_of(2)
            && self.may_choose_timing()
            && self.workload().as_deref() != Some(lease::NAME)
    }

    /// Returns whether the user has left both the faults and their timing to us. A service has its
    /// faults at messages instead.
    fn may_choose_timing(&self) -> bool {
        self.is_planned()
            && self.given.require_effect.is_none()
            && !self.has_interval()
            && self.given.fault_free.is_none()
            && self.given.outage_budget.is_none()
            && !self.has_limits_on_availability()
            && !self.description.is_service()
    }

    /// Keeps those of the system's workloads that best show a lost entry of a log.
    pub(super) fn keep_most_sensitive(names: &mut Vec<&String>) {
        // A handover is too short to put a lease at stake.
        let sensitivity = |name: &str| (sensitivity_of(name), name != lease::NAME);
        let best = names.iter().map(|name| sensitivity(name)).max();
        names.retain(|name| Some(sensitivity(name)) == best);
    }

    /// Returns the kinds that handovers may use besides partitions and kills.
    pub(super) fn needs_of_handovers(&self) -> Vec<String> {
        let kinds = tables::NEEDS_OF_HANDOVERS.iter();
        let kinds = kinds.filter(|(family, name)| {
            let has_files = *family == Family::Network || self.description.has_data_directory();
            let is_ruled_out = self.is_ruled_out(name) || self.is_ruled_out(family.name());
            has_files
                && !is_ruled_out
                && self.has_family(*family)
                && self.has_kind(name, tables::NODES_FOR_TRIALS)
        });
        kinds.map(|(_, name)| (*name).to_owned()).collect()
    }
}
