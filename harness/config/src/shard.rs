//! Splits a series across machines without a coordinator.

use std::str::FromStr;

use crate::{ConfigError, invalid};

/// Merging the results of a gate lists every missing shard, so this bounds its time and memory.
pub const MAX_SHARDS: u64 = 100_000;

/// Every `count`-th run of a series. With runs numbered from 0, shard `3/10` executes runs 2, 12,
/// 22 and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    /// Which shard this is, starting at 1.
    pub number: u64,
    /// Total number of shards.
    pub count: u64,
}

impl Default for Shard {
    /// All runs.
    fn default() -> Shard {
        Shard { number: 1, count: 1 }
    }
}

impl Shard {
    /// Returns how many of `runs` runs belong to this shard, or an error if none does.
    pub fn share_of(self, runs: u64) -> Result<u64, ConfigError> {
        let Shard { number, count } = self;
        match runs / count + u64::from(runs % count >= number) {
            0 => Err(invalid(
                "--shard",
                format!("{runs} runs are too few for {count} shards. Use at most {runs} shards"),
            )),
            share => Ok(share),
        }
    }
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Shard, String> {
        let parts = text.split_once('/');
        let numbers: Option<(u64, u64)> =
            parts.and_then(|(number, count)| Some((number.parse().ok()?, count.parse().ok()?)));
        match numbers {
            Some((number, count)) if (1..=count).contains(&number) && count <= MAX_SHARDS => {
                Ok(Shard { number, count })
            }
            _ => Err(format!(
                "use NUMBER/COUNT, e.g. 3/10 for the third of ten shards, and at most \
                 {MAX_SHARDS} shards"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_shard_is_rejected() {
        let error = Shard { number: 3, count: 3 }.share_of(2).unwrap_err().to_string();
        assert!(error.starts_with("--shard: 2 runs are too few for 3 shards"), "{error}");
    }

    #[test]
    fn parses_only_number_slash_count() {
        assert_eq!("3/10".parse(), Ok(Shard { number: 3, count: 10 }));
        for wrong in ["", "3", "0/3", "4/3", "1/0", "-1/3", "1/3/5", "a/b", "1/100001"] {
            let error = wrong.parse::<Shard>().expect_err(wrong);
            assert!(error.contains("3/10"), "{error}");
        }
    }
}
