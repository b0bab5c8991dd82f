//! Faults of the packets on a link.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::range::{MAX_DELAY_MS, not_in};

/// The parameters of a network fault. Probabilities are in permille.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct LinkFault {
    /// Probability that a packet is dropped.
    pub loss_permille: u16,
    /// Probability that a packet is delivered twice.
    pub duplicate_permille: u16,
    /// Probability that a packet is held back until later ones have overtaken it.
    pub reorder_permille: u16,
    /// Base delay. A random jitter of up to the same amount is added.
    pub delay_ms: u64,
    /// Ramp-up time of the delay. If nonzero, the delay grows from 0 to `delay_ms` without jitter.
    /// Packets then stay in order and keep arriving steadily, although each is later than the one
    /// before.
    pub growth_ms: u64,
    /// Probability that a bit is flipped. The checksum is unchanged, so the receiver's kernel drops
    /// the packet.
    pub corrupt_permille: u16,
    /// Probability that a TCP packet is answered with a reset instead of being delivered.
    pub reset_permille: u16,
    /// Bandwidth limit of each receiver over all its affected links, in kbit/s; 0 for none. Packets
    /// that would queue for more than 500 ms are dropped, as in a router.
    pub bandwidth_kbit: u64,
}

impl LinkFault {
    /// Returns whether packets must be queued.
    pub fn holds_packets(&self) -> bool {
        self.delay_ms > 0 || self.reorder_permille > 0 || self.bandwidth_kbit > 0
    }

    pub(super) fn out_of_range(&self) -> Option<String> {
        if (LinkFault { growth_ms: 0, ..*self }) == LinkFault::default() {
            return Some(
                "fault: it is empty; set loss-permille or another of its fields".to_owned(),
            );
        }
        let permilles = [
            ("loss-permille", self.loss_permille),
            ("duplicate-permille", self.duplicate_permille),
            ("reorder-permille", self.reorder_permille),
            ("corrupt-permille", self.corrupt_permille),
            ("reset-permille", self.reset_permille),
        ];
        permilles
            .into_iter()
            .find_map(|(field, permille)| not_in(field, permille, 0..=1_000))
            .or_else(|| not_in("delay-ms", self.delay_ms, 0..=MAX_DELAY_MS))
            .or_else(|| not_in("growth-ms", self.growth_ms, 0..=MAX_DELAY_MS))
    }
}

impl fmt::Display for LinkFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let chances = [
            (self.loss_permille, "lost"),
            (self.duplicate_permille, "twice"),
            (self.reorder_permille, "reordered"),
            (self.corrupt_permille, "corrupted"),
            (self.reset_permille, "answered by a reset"),
        ];
        let chances = chances.into_iter().filter(|(permille, _)| *permille > 0);
        let chances =
            chances.map(|(permille, what)| format!("{} % {what}", f64::from(permille) / 10.0));
        let others = [
            (self.delay_ms, "ms late"),
            (self.growth_ms, "ms of growth"),
            (self.bandwidth_kbit, "kbit/s"),
        ];
        let others = others.into_iter().filter(|(number, _)| *number > 0);
        let others = others.map(|(number, unit)| format!("{number} {unit}"));
        formatter.write_str(&chances.chain(others).collect::<Vec<_>>().join(", "))
    }
}
