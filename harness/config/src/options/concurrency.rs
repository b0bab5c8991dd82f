//! The option `--concurrency`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Half of a key's threads only read, so it takes this many for two writes to be concurrent.
pub const MIN_THREADS_FOR_TWO_WRITERS: usize = 4;

/// The number of client threads. As in Jepsen, `10` means ten in total, and `2n` means two per
/// node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "toml::Value", into = "String")]
pub enum Concurrency {
    /// The total number of threads.
    Threads(usize),
    /// The number of threads for each node.
    PerNode(usize),
}

impl schemars::JsonSchema for Concurrency {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Concurrency".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({
            "anyOf": [
                { "type": "integer", "description": "In total." },
                { "type": "string", "description": "For each node, e.g. `2n`." },
            ]
        })
    }
}

impl Concurrency {
    /// Returns the total number of threads for a cluster of `nodes`.
    pub fn threads(self, nodes: usize) -> usize {
        match self {
            Concurrency::Threads(threads) => threads,
            Concurrency::PerNode(per_node) => per_node.saturating_mul(nodes),
        }
    }
}

impl fmt::Display for Concurrency {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Concurrency::Threads(threads) => write!(formatter, "{threads}"),
            Concurrency::PerNode(per_node) => write!(formatter, "{per_node}n"),
        }
    }
}

impl From<Concurrency> for String {
    fn from(concurrency: Concurrency) -> String {
        concurrency.to_string()
    }
}

impl FromStr for Concurrency {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = match text.strip_suffix('n') {
            Some(digits) => digits.parse().map(Concurrency::PerNode),
            None => text.parse().map(Concurrency::Threads),
        };
        parsed.map_err(|_| {
            format!("`{text}` is not a number of threads (e.g. 10, or 2n for two per node)")
        })
    }
}

/// Accepts both `concurrency = 10` and `concurrency = "2n"`.
impl TryFrom<toml::Value> for Concurrency {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, Self::Error> {
        value.as_str().map_or_else(|| value.to_string(), str::to_owned).parse()
    }
}
