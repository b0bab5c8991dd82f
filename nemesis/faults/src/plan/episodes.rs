//! Plans the kinds that have the prefix `episode-`. An *episode* is some writes, one fault or
//! sequence, a recovery and reads, with no other fault at the same time.
//!
//! If all kinds have the prefix, they take turns in the order of the list ([`series`]). Otherwise
//! each episode follows a period of the other kinds.
//!
//! A node that mishandles a failed or torn write goes on from memory, so the damage shows only
//! after further writes and a restart (Rebello et al., *Can Applications Recover from fsync
//! Failures?*, ATC 2020). Random timelines seldom give that order before a snapshot or a peer has
//! repaired the damage. So an episode with such damage is:
//!
//! ```text
//! the other kinds, if any | damage | writes | restart | reads
//! ```
//!
//! The restart is the last of these kinds that ends processes. Beside other kinds, those before it
//! in the list are the damage, and take turns. Those after it come once, after the last restart.

use labrys_seed::{Rng, Seed};
use rand::Rng as _;

use super::config::PlanConfig;
use super::kinds::FaultKind;
use super::timeline::in_window;
use super::timing::MINIMUM_INTERVAL_MS;
use crate::types::{Family, Scheduled, Target};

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

/// Bounds the size of the plan of a run of weeks.
const MAX_COUNT: u64 = 100_000;

/// The faults of the episodes.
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
    others.kinds.retain(|kind| !kind.is_episodic());
    let Some(restart) =
        kinds.iter().rposition(|(_, kind)| ends_processes(kind)).or(kinds.len().checked_sub(1))
    else {
        return Episodes { faults: Vec::new(), last_ms: None, others };
    };
    if others.kinds.is_empty() {
        let (faults, last_ms) = series(kinds, kinds[restart], &mut seed.rng(), config);
        return Episodes { faults, last_ms, others };
    }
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

fn ends_processes(kind: &FaultKind) -> bool {
    use Family::{Kill, PowerCut, Reboot, Restart};
    matches!(kind.family(), Some(Kill | PowerCut | Restart | Reboot)) && !kind.is_sequence()
}

/// Returns whether a node goes on after a fault of this kind, with damage that a restart may show.
fn is_damage(kind: &FaultKind) -> bool {
    kind.family() == Some(Family::Disk) && !kind.is_sequence() && !kind.waits_for_io_point()
}

/// Returns how long the fault of an episode lasts, and the recovery after it, in thirds of the
/// failover time. A fault that leaves a majority outlasts an election.
fn thirds_of(kind: &FaultKind) -> (u64, u64) {
    match kind.family() {
        _ if kind.is_sequence() => (18, 6),
        _ if kind.waits_for_io_point() => (12, 6),
        _ if is_damage(kind) => (3, 6),
        _ if kind.is_brief() => (1, 8),
        Some(Family::PowerCut) => (1, 9),
        _ if kind.target() == Some(&Target::All) && ends_processes(kind) => (1, 9),
        _ => (9, 5),
    }
}

/// Lets `kinds` take turns until the run ends. A short run has shorter episodes, so that it has the
/// first few kinds in any case. Returns [`Episodes::faults`] and [`Episodes::last_ms`].
fn series(
    kinds: &[(usize, &FaultKind)],
    restart: (usize, &FaultKind),
    rng: &mut Rng,
    config: &PlanConfig,
) -> (Vec<(usize, Scheduled)>, Option<u64>) {
    /// So many episodes fit into any run.
    const CERTAIN: usize = 4;
    let mut round: Vec<Vec<_>> = Vec::new();
    for kind in kinds {
        if is_damage(kind.1) && *kind != restart {
            round.push(vec![*kind, restart]);
        } else if round.last().is_none_or(|episode| episode.last() != Some(kind)) {
            round.push(vec![*kind]);
        }
    }
    let end_ms = config.time_limit_ms.saturating_sub(config.fault_free_end_ms);
    let mut at_ms = config.fault_free_start_ms;
    let room_ms = end_ms.saturating_sub(at_ms);
    let fitting_ms = |count: usize| {
        let thirds = round.iter().take(count).flatten().map(|(_, kind)| thirds_of(kind));
        room_ms / thirds.map(|(fault, recovery)| fault + recovery + 1).sum::<u64>()
    };
    // A single node needs no election.
    let failover_ms = config.failover_ms / if config.node_count == 1 { 4 } else { 1 };
    let wanted_ms = failover_ms.max(MIN_UNIT_MS) / 3;
    // All episodes may be a fifth shorter, if the round then fits.
    let third_ms = fitting_ms(round.len()).clamp(wanted_ms - wanted_ms / 5, wanted_ms);
    let third_ms = third_ms.min(fitting_ms(CERTAIN)).max(MINIMUM_INTERVAL_MS);
    let (mut planned, mut last_ms) = (Vec::new(), None);
    for episode in round.iter().cycle().take(MAX_COUNT as usize) {
        let mut windows = Vec::new();
        for (position, kind) in episode {
            let (fault, recovery) = thirds_of(kind);
            at_ms += rng.random_range(0..=third_ms);
            windows.push((*position, kind, at_ms, fault * third_ms));
            at_ms += (fault + recovery) * third_ms;
        }
        if windows.iter().any(|(.., at_ms, duration_ms)| at_ms + duration_ms > end_ms) {
            break;
        }
        last_ms = windows.first().map(|(_, _, at_ms, _)| *at_ms);
        for (position, kind, at_ms, duration_ms) in windows {
            let faults = in_window(kind, rng, config, at_ms, duration_ms);
            planned.extend(faults.into_iter().map(|fault| (position, fault)));
        }
    }
    (planned, last_ms)
}

/// The times of episodes beside other kinds.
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
        // A single node needs no election.
        let wanted_ms = (if config.node_count == 1 {
            config.failover_ms / 4
        } else {
            config.failover_ms / 4 * 3
        })
        .clamp(MIN_UNIT_MS, MAX_UNIT_MS);
        let unit_ms =
            wanted_ms.min(config.time_limit_ms / MIN_UNITS_OF_MIXED_RUN).max(MINIMUM_INTERVAL_MS);
        let before_restart_ms = unit_ms + if damages > 0 { DAMAGE_UNITS * unit_ms } else { 0 };
        // The last episode leaves its reads to the final phase.
        let spared_ms = if goes_on_after_restart { 0 } else { (RESTART_UNITS - 1) * unit_ms };
        let total_ms = config
            .time_limit_ms
            .saturating_sub(config.fault_free_start_ms + config.fault_free_end_ms)
            .saturating_add(spared_ms);
        let most = (total_ms / (before_restart_ms + RESTART_UNITS * unit_ms)).min(MAX_COUNT);
        let periods = total_ms.checked_div(config.fault_period_ms).unwrap_or(0);
        let least = if unit_ms == wanted_ms { 2 } else { 1 };
        let count = periods.max(least).max(damages as u64).min(most.div_ceil(2));
        Times { unit_ms, before_restart_ms, length_ms: total_ms / count.max(1), count }
    }
}
