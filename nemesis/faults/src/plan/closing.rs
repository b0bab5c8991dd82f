//! The faults that close a run: those of the kinds with the prefix `final-`.
//!
//! A node that mishandles a failed or torn write goes on from memory, so the damage shows only after further writes and a restart
//! (Rebello et al., *Can Applications Recover from fsync Failures?*, ATC 2020). Random timelines seldom give that order before a snapshot
//! or a peer has repaired the damage. So these kinds come once each, in the order of their list, after all other faults and whatever the
//! outage budget says. The final reads follow.

use labrys_seed::Seed;
use rand::Rng as _;

use super::config::PlanConfig;
use super::kinds::FaultKind;
use super::timeline::in_window;
use super::timing::MINIMUM_INTERVAL_MS;
use crate::types::Scheduled;

/// A fault lasts for this part of a run, and at most [`LONGEST_MS`].
const PARTS_OF_A_RUN: u64 = 40;
const LONGEST_MS: u64 = 3_000;

/// Returns the faults of `kinds` with the indices of their kinds, and the time by which all other faults must have ended.
pub(super) fn closing(
    kinds: &[(usize, &FaultKind)],
    seed: Seed,
    config: &PlanConfig,
) -> (Vec<(usize, Scheduled)>, u64) {
    let rng = &mut seed.rng();
    let unit_ms = (config.time_limit_ms / PARTS_OF_A_RUN).clamp(MINIMUM_INTERVAL_MS, LONGEST_MS);
    let mut end_ms = config.time_limit_ms.saturating_sub(config.fault_free_end_ms);
    let mut faults = Vec::new();
    for &(position, kind) in kinds.iter().rev() {
        let duration_ms = if kind.is_sequence() { 3 * unit_ms } else { unit_ms };
        let Some(at_ms) = end_ms.checked_sub(duration_ms) else { break };
        faults.extend(
            in_window(kind, rng, config, at_ms, duration_ms).into_iter().map(|fault| (position, fault)),
        );
        // Time for an election and some writes.
        end_ms = at_ms.saturating_sub(rng.random_range(2 * unit_ms..=4 * unit_ms));
    }
    (faults, end_ms)
}
