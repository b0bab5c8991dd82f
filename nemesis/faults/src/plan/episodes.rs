//! Divides a run into *episodes*, each of which ends with the faults of the kinds that have the
//! prefix `final-`.
//!
//! A node that mishandles a failed or torn write goes on from memory, so the damage shows only
//! after further writes and a restart (Rebello et al., *Can Applications Recover from fsync
//! Failures?*, ATC 2020). Random timelines seldom give that order before a snapshot or a peer has
//! repaired the damage. So an episode is:
//!
//! ```text
//! the other kinds, if any | damage | writes | restart | reads
//! ```
//!
//! The restart is the last of the final kinds that ends processes. Those before it in the list are
//! the damage, and take turns. Those after it come only once, after the last restart.

use labrys_seed::Seed;
use rand::Rng as _;

use super::config::PlanConfig;
use super::kinds::FaultKind;
use super::timeline::in_window;
use super::timing::MINIMUM_INTERVAL_MS;
use crate::types::{Family, Scheduled};

/// The bounds of the *unit*, which is how long one damage lasts. In a shorter time, a run with few
/// operations may not write at all.
const MIN_UNIT_MS: u64 = 300;
const MAX_UNIT_MS: u64 = 3_000;

/// The units before the restart, if there is any damage: that, and an election and some writes.
const DAMAGE_UNITS: u64 = 4;
/// The units from the restart on: enough to start, to elect a leader, and to read.
const RESTART_UNITS: u64 = 4;

/// Beside other kinds, a run has at least so many units, so that two episodes leave half of it to
/// those.
const MIN_UNITS_OF_MIXED_RUN: u64 = 40;

/// The faults of the final kinds.
pub(super) struct Episodes {
    /// Each with the index of its kind.
    pub faults: Vec<(usize, Scheduled)>,
    /// When those of the last episode begin.
    pub last_ms: Option<u64>,
    /// The configuration for the other kinds, whose fault periods are the starts of the episodes.
    pub others: PlanConfig,
}

pub(super) fn episodes(kinds: &[(usize, &FaultKind)], seed: Seed, config: &PlanConfig) -> Episodes {
    let mut others = config.clone();
    others.kinds.retain(|kind| !kind.is_final());
    let ends_processes = |(_, kind): &(usize, &FaultKind)| {
        matches!(
            kind.family(),
            Some(Family::Kill | Family::PowerCut | Family::Restart | Family::Reboot)
        )
    };
    let Some(restart) = kinds.iter().rposition(ends_processes).or(kinds.len().checked_sub(1))
    else {
        return Episodes { faults: Vec::new(), last_ms: None, others };
    };
    let damages = &kinds[..restart];
    let afterwards = &kinds[restart + 1..];
    let Times { unit_ms, before_restart_ms, length_ms, count } =
        Times::of(config, damages.len(), !afterwards.is_empty());
    debug_assert!(
        count == 0 || length_ms >= before_restart_ms + RESTART_UNITS * unit_ms,
        "an episode has room for its damage and its restart"
    );
    let rng = &mut seed.rng();
    let mut faults = Vec::new();
    let mut last_ms = None;
    for episode in 1..=count {
        let restart_ms = config.fault_free_start_ms + episode * length_ms - RESTART_UNITS * unit_ms;
        let mut windows = Vec::new();
        if let Some(turn) = (episode as usize - 1).checked_rem(damages.len()) {
            windows.push((
                damages[turn],
                restart_ms - DAMAGE_UNITS * unit_ms + rng.random_range(0..=unit_ms),
                unit_ms,
            ));
        }
        windows.push((kinds[restart], restart_ms, (unit_ms / 3).max(MINIMUM_INTERVAL_MS)));
        if episode == count {
            windows.extend(afterwards.iter().map(|kind| {
                (*kind, restart_ms + rng.random_range(2 * unit_ms..=3 * unit_ms), unit_ms)
            }));
        }
        last_ms = windows.first().map(|(_, at_ms, _)| *at_ms);
        for ((position, kind), at_ms, duration_ms) in windows {
            let duration_ms = if kind.is_sequence() { 3 * duration_ms } else { duration_ms };
            faults.extend(
                in_window(kind, rng, config, at_ms, duration_ms)
                    .into_iter()
                    .map(|fault| (position, fault)),
            );
        }
    }
    if count > 0 {
        others.fault_free_ms = before_restart_ms + RESTART_UNITS * unit_ms;
        others.fault_period_ms = (length_ms - others.fault_free_ms).max(1);
    }
    Episodes { faults, last_ms, others }
}

struct Times {
    unit_ms: u64,
    /// How long before the restart the other kinds end.
    before_restart_ms: u64,
    /// The length and the number of the episodes.
    length_ms: u64,
    count: u64,
}

impl Times {
    fn of(config: &PlanConfig, damages: usize, goes_on_after_restart: bool) -> Times {
        /// Bounds the size of the plan of a run of weeks.
        const MAX_COUNT: u64 = 100_000;
        let is_mixed = !config.kinds.iter().all(FaultKind::is_final);
        // A single node needs no election.
        let wanted_ms = (if config.node_count == 1 {
            config.failover_ms / 4
        } else {
            config.failover_ms / 4 * 3
        })
        .clamp(MIN_UNIT_MS, MAX_UNIT_MS);
        let min_units =
            if is_mixed { MIN_UNITS_OF_MIXED_RUN } else { 2 * (DAMAGE_UNITS + RESTART_UNITS) };
        let unit_ms = wanted_ms.min(config.time_limit_ms / min_units).max(MINIMUM_INTERVAL_MS);
        let before_restart_ms = unit_ms + if damages > 0 { DAMAGE_UNITS * unit_ms } else { 0 };
        // The last episode leaves its reads to the final phase.
        let spared_ms = if goes_on_after_restart { 0 } else { (RESTART_UNITS - 1) * unit_ms };
        let total_ms = config
            .time_limit_ms
            .saturating_sub(config.fault_free_start_ms + config.fault_free_end_ms)
            .saturating_add(spared_ms);
        let most = (total_ms / (before_restart_ms + RESTART_UNITS * unit_ms)).min(MAX_COUNT);
        let count = if is_mixed {
            let periods = total_ms.checked_div(config.fault_period_ms).unwrap_or(0);
            periods
                .max(if unit_ms == wanted_ms { 2 } else { 1 })
                .max(damages as u64)
                .min(most.div_ceil(2))
        } else {
            most
        };
        Times { unit_ms, before_restart_ms, length_ms: total_ms / count.max(1), count }
    }
}
