//! The shared timeline of the sequences that must not overlap.

use labrys_seed::Seed;
use rand::seq::SliceRandom;

use super::config::PlanConfig;
use super::kinds::FaultKind;
use super::outage::{Outages, ends_ms, is_exclusive, longest_exclusive_ms};
use super::timeline::{MAXIMUM_STEPS_PER_KIND, fallback_window, in_window};
use super::timing::{SEQUENCE_FAILOVERS, Timing};
use crate::types::Scheduled;

/// Number of kinds with sequences that together may fill a whole run. With fewer, the rests between
/// sequences are longer, to leave time for the other kinds.
const SEQUENCES_FILLING_A_RUN: usize = 4;

/// Returns whether a kind is an exclusive sequence with log-uniform timing.
pub(super) fn is_in_rotation(kind: &FaultKind, config: &PlanConfig) -> bool {
    let Timing::LogUniform(failover_ms) = config.times(kind) else { return false };
    let typical_ms = failover_ms.saturating_mul(SEQUENCE_FAILOVERS);
    typical_ms <= longest_exclusive_ms(config)
        && is_exclusive(&in_window(kind, &mut Seed(0).rng(), config, 0, typical_ms), config)
}

/// Schedules exclusive sequences one after another, and returns their windows with the indices of
/// their kinds.
///
/// The kinds wait in a queue. The next window goes to the first kind whose sequence fits the outage
/// budget, and that kind then moves to the back. If each kind had its own timeline instead, most
/// sequences would collide, and many runs would lack the kinds that cause long outages.
///
/// Two rules keep the queue fair:
///
/// - A postponed window keeps its drawn length. Otherwise the budget would select the shortest
///   windows, which end before the cluster reacts.
/// - The first kind in the queue may be passed over only as many times as there are kinds. After
///   that, no other kind may use the budget until the first kind fits.
pub(super) fn rotation(
    kinds: Vec<(usize, &FaultKind)>,
    seed: Seed,
    config: &PlanConfig,
) -> Vec<(usize, Vec<Scheduled>)> {
    let rng = &mut seed.rng();
    // The third element counts the kind's windows.
    let mut queue: Vec<_> = kinds.into_iter().map(|(position, kind)| (position, kind, 0)).collect();
    queue.shuffle(rng);
    let Some(times) = queue.first().map(|(_, kind, _)| config.times(kind)) else {
        return Vec::new();
    };
    let mut outages = Outages::new(config).shared();
    let mut windows = Vec::new();
    let mut at_ms = times.draw(rng);
    let rests = (config.kinds.len().min(SEQUENCES_FILLING_A_RUN) / queue.len()).max(1) as u64;
    let mut times_passed = 0;
    for _ in 0..MAXIMUM_STEPS_PER_KIND {
        let Some((from_ms, until_ms)) = config.fault_period_at(at_ms) else { break };
        let begins_ms = at_ms.max(from_ms);
        debug_assert!(begins_ms < until_ms, "a sequence begins in a fault period");
        at_ms = begins_ms.saturating_add(times.typical_ms());
        for (queue_index, &(position, kind, turn)) in queue.iter().enumerate() {
            let window =
                window_of_turn(kind, seed.fork(&kind.stream()).fork_index(turn), config, begins_ms);
            let ends_ms = window.iter().map(ends_ms).fold(begins_ms, u64::max);
            let may_pass =
                queue_index == 0 || times_passed < queue.len() || outages.costs_nothing(&window);
            if ends_ms <= until_ms && may_pass && outages.add_sequence(&window) {
                times_passed = if queue_index == 0 { 0 } else { times_passed + 1 };
                windows.push((position, window));
                queue[queue_index].2 += 1;
                queue[queue_index..].rotate_left(1);
                // Most sequences need a leader at their start, and elections often take twice the
                // typical time.
                let has_leader_ms = outages.until_ms().saturating_add(times.typical_ms());
                at_ms = ends_ms
                    .saturating_add(times.draw(rng).saturating_mul(rests))
                    .max(has_leader_ms);
                break;
            }
        }
    }
    let left_out = queue.into_iter().filter(|(.., turns)| *turns == 0);
    windows.extend(
        left_out.filter_map(|(position, kind, _)| {
            Some((position, fallback_window(kind, rng, config)?))
        }),
    );
    windows
}

/// Generates the window of one turn of the [`rotation`].
fn window_of_turn(kind: &FaultKind, seed: Seed, config: &PlanConfig, at_ms: u64) -> Vec<Scheduled> {
    let rng = &mut seed.rng();
    let mut duration_ms =
        config.times(kind).draw_window(kind, rng).min(longest_exclusive_ms(config));
    // A window longer than a fault period would never fit, so shorten the window. Keep at least
    // half the typical length, because a shorter sequence would test nothing.
    if config.fault_period_ms > 0 {
        let shortest_ms = config.times(kind).typical_ms().saturating_mul(SEQUENCE_FAILOVERS / 2);
        duration_ms =
            duration_ms.min(shortest_ms.max(config.fault_period_ms - config.fault_period_ms / 4));
    }
    in_window(kind, rng, config, at_ms, duration_ms)
}
