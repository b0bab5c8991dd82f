//! Shortages of resources.

use std::fmt;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::range::not_in;

/// The resource that is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ResourceFault {
    /// File descriptors: processes cannot open files or accept connections.
    Descriptors,
    /// CPU time, in percent of one CPU.
    CpuPercent(u32),
    /// Memory: the daemon may allocate this many KiB beyond its current use.
    MemoryMarginKib(u64),
}

/// Valid CPU limits. A limit above one CPU would rarely be reached.
const SHARE_PERCENT: RangeInclusive<u32> = 1..=100;

/// Valid memory margins: from a few pages to 1 TiB.
const MARGIN_KIB: RangeInclusive<u64> = 64..=1 << 30;

impl ResourceFault {
    pub(super) fn out_of_range(self) -> Option<String> {
        match self {
            ResourceFault::Descriptors => None,
            ResourceFault::CpuPercent(percent) => not_in("cpu-percent", percent, SHARE_PERCENT),
            ResourceFault::MemoryMarginKib(kib) => not_in("memory-margin-kib", kib, MARGIN_KIB),
        }
    }
}

impl fmt::Display for ResourceFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ResourceFault::Descriptors => formatter.write_str("no more descriptors"),
            ResourceFault::CpuPercent(percent) => write!(formatter, "{percent} % of a CPU"),
            ResourceFault::MemoryMarginKib(kib) => {
                write!(formatter, "{kib} KiB more memory at most")
            }
        }
    }
}
