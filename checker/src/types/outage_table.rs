//! [`OutageTable`] and [`LongestOutage`]: the part of `verdict.json` that says how long a system
//! was out. [`crate::availability`] computes it.

use labrys_sort::SharedSort as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The longest time in which the healthy nodes served no write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LongestOutage {
    /// Its start, in milliseconds since the start of the run.
    pub from_ms: u64,
    /// Its length in milliseconds.
    pub duration_ms: u64,
    /// The fault that it followed, such as `kill n2`. Null if none had begun.
    pub after: Option<String>,
}

/// For each kind of fault, how long it took until clients were served again. The longest times come
/// first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutageTable(pub Vec<OutageRow>);

/// The faults of one kind. Only those count that took effect, and met a working system with no
/// other fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutageRow {
    /// The kind and whom it hit, such as `kill:leader`.
    pub fault: String,
    /// For each fault, the milliseconds until a write was served again, in ascending order.
    pub times_ms: Vec<u64>,
    /// The median of these times.
    pub median_ms: u64,
    /// The longest of them.
    pub worst_ms: u64,
    /// How many of the outages lasted until their fault ended.
    pub never_served: u64,
}

impl OutageTable {
    /// Returns whether it has no row.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the table of all `rows`, such as those of several runs. It has one row for each
    /// kind.
    pub fn of(rows: impl IntoIterator<Item = OutageRow>) -> OutageTable {
        let mut merged: Vec<OutageRow> = Vec::new();
        for row in rows.into_iter().filter(|row| !row.times_ms.is_empty()) {
            match merged.iter_mut().find(|known| known.fault == row.fault) {
                Some(known) => {
                    known.times_ms.extend(row.times_ms);
                    known.never_served = known.never_served.saturating_add(row.never_served);
                }
                None => merged.push(row),
            }
        }
        for row in &mut merged {
            row.times_ms.sort_unstable();
            let last = row.times_ms.len() - 1;
            row.median_ms = row.times_ms[last / 2].midpoint(row.times_ms[last.div_ceil(2)]);
            row.worst_ms = row.times_ms[last];
        }
        merged.shared_sort_by_key(|row| (std::cmp::Reverse(row.worst_ms), row.fault.clone()));
        OutageTable(merged)
    }

    /// Returns the table of several runs.
    pub fn merged<'a>(tables: impl IntoIterator<Item = &'a OutageTable>) -> OutageTable {
        OutageTable::of(tables.into_iter().flat_map(|table| table.0.iter().cloned()))
    }
}
