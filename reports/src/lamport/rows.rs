//! Vertical layout of a space-time diagram: assigns a y coordinate to each instant so that labels
//! do not overlap.

use std::collections::BTreeMap;

/// Top of the drawing area.
pub(super) const TOP_PX: f64 = 74.0;
pub(super) const ROW_PX: f64 = 15.0;
/// Two consecutive instants that are at least this far apart are drawn with a pause between them.
pub(super) const PAUSE_NS: u64 = 20_000_000;
pub(super) const PAUSE_PX: f64 = 16.0;

/// The finished layout.
pub(super) struct Moments {
    /// Each instant's y coordinate.
    pub(super) rows: BTreeMap<u64, f64>,
    pub(super) bottom: f64,
}

#[derive(Default)]
pub(super) struct Rows {
    taken: BTreeMap<(u64, usize), usize>,
    moments: BTreeMap<u64, usize>,
}

impl Rows {
    /// Registers an instant and returns its first row.
    pub(super) fn touch(&mut self, at_ns: u64) -> usize {
        self.moments.entry(at_ns).or_insert(1);
        0
    }

    /// Reserves the next free row for a label at an instant, and returns it. `gap` is the space
    /// between two vertical lines that holds the label: gap 1 lies between lines 0 and 1.
    pub(super) fn take(&mut self, at_ns: u64, gap: usize) -> usize {
        let taken = self.taken.entry((at_ns, gap)).or_default();
        let row = *taken;
        *taken += 1;
        let rows = self.moments.entry(at_ns).or_insert(1);
        *rows = (*rows).max(row + 1);
        row
    }

    pub(super) fn laid_out(self) -> Moments {
        let mut y = TOP_PX + 6.0;
        let mut rows = BTreeMap::new();
        let mut last_ns = None;
        for (at_ns, count) in self.moments {
            if last_ns.is_some_and(|last_ns| at_ns - last_ns >= PAUSE_NS) {
                y += 2.0 * PAUSE_PX - 6.0;
            }
            rows.insert(at_ns, y);
            y += count as f64 * ROW_PX + 5.0;
            last_ns = Some(at_ns);
        }
        Moments { rows, bottom: y + 8.0 }
    }
}

impl Moments {
    /// Returns the y coordinate of the first registered instant at or after `at_ns`.
    pub(super) fn y(&self, at_ns: u64) -> f64 {
        self.rows.range(at_ns..).next().map_or(self.bottom, |(_, y)| *y)
    }
}
