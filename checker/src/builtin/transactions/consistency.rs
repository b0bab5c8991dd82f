//! The lattice of isolation levels, with Elle's names and a source for each implication.
//!
//! A level *includes* another if every history that satisfies the first satisfies the second. An
//! anomaly that violates a level therefore violates all levels that include it. Sources:
//!
//! - Adya 1999: "Weak consistency: a generalized theory and optimistic implementations for
//!   distributed transactions", PhD thesis, MIT.
//! - Adya, Liskov and O'Neil 2000: "Generalized isolation level definitions", ICDE.
//! - Daudjee and Salem 2006: "Lazy database replication with snapshot isolation", VLDB; for
//!   sessions and real time.
//! - Bailis et al. 2013: "Highly available transactions: virtues and limitations", VLDB.
//! - Cerone, Bernardi and Gotsman 2015: "A framework for transactional consistency models with
//!   atomic visibility", CONCUR.
//! - Biswas and Enea 2019: "On the complexity of checking transactional consistency", OOPSLA; for
//!   sessions.
//! - Kingsbury and Alvaro 2020: "Elle: inferring isolation anomalies from experimental
//!   observations", VLDB.

use std::fmt;
use std::sync::LazyLock;

use crate::types::verdict::Evidence;

/// A citation.
pub type Source = &'static str;

pub(super) const ADYA: Source = "Adya 1999";
pub(super) const ADYA_2000: Source = "Adya, Liskov and O'Neil 2000";
pub(super) const DAUDJEE: Source = "Daudjee and Salem 2006";
pub(super) const BAILIS: Source = "Bailis et al. 2013";
pub(super) const CERONE: Source = "Cerone, Bernardi and Gotsman 2015";
pub(super) const BISWAS: Source = "Biswas and Enea 2019";
pub(super) const ELLE: Source = "Kingsbury and Alvaro 2020";

/// A row of the table of levels.
#[derive(Debug)]
pub struct LevelRow {
    /// The level's name.
    pub name: &'static str,
    /// The levels that it includes directly, each with its source.
    pub includes: &'static [(&'static str, Source)],
}

const fn row(name: &'static str, includes: &'static [(&'static str, Source)]) -> LevelRow {
    LevelRow { name, includes }
}

/// All levels, weaker ones first.
pub static LEVELS: [LevelRow; 28] = [
    row("read-uncommitted", &[]),
    row("read-committed", &[("read-uncommitted", ADYA_2000)]),
    row("cursor-stability", &[("read-committed", ADYA)]),
    row("monotonic-view", &[("read-committed", ADYA)]),
    row("monotonic-snapshot-read", &[("read-committed", ADYA)]),
    row("monotonic-atomic-view", &[("read-committed", BAILIS)]),
    row("read-atomic", &[("monotonic-atomic-view", CERONE)]),
    row("causal-cerone", &[("read-atomic", CERONE)]),
    row("update-atomic", &[("read-atomic", CERONE)]),
    row("prefix", &[("causal-cerone", CERONE)]),
    row("parallel-snapshot-isolation", &[("causal-cerone", CERONE), ("update-atomic", CERONE)]),
    row("consistent-view", &[("cursor-stability", ADYA), ("monotonic-view", ADYA)]),
    row("forward-consistent-view", &[("consistent-view", ADYA)]),
    row("repeatable-read", &[("cursor-stability", ADYA), ("monotonic-atomic-view", BAILIS)]),
    row(
        "snapshot-isolation",
        &[
            ("forward-consistent-view", ADYA),
            ("monotonic-snapshot-read", ADYA),
            ("monotonic-atomic-view", BAILIS),
            ("parallel-snapshot-isolation", CERONE),
            ("prefix", CERONE),
        ],
    ),
    row("update-serializable", &[("forward-consistent-view", ADYA)]),
    row(
        "serializable",
        &[
            ("repeatable-read", ADYA_2000),
            ("update-serializable", ADYA),
            ("snapshot-isolation", CERONE),
        ],
    ),
    row("strong-session-read-uncommitted", &[("read-uncommitted", ELLE)]),
    row(
        "strong-session-read-committed",
        &[("read-committed", ELLE), ("strong-session-read-uncommitted", ELLE)],
    ),
    row(
        "strong-session-read-atomic",
        &[("read-atomic", BISWAS), ("strong-session-read-committed", BISWAS)],
    ),
    row(
        "strong-session-causal",
        &[("causal-cerone", BISWAS), ("strong-session-read-atomic", BISWAS)],
    ),
    row("strong-session-prefix", &[("prefix", BISWAS), ("strong-session-causal", BISWAS)]),
    row(
        "strong-session-snapshot-isolation",
        &[("snapshot-isolation", DAUDJEE), ("strong-session-prefix", BISWAS)],
    ),
    row(
        "strong-session-serializable",
        &[("serializable", DAUDJEE), ("strong-session-snapshot-isolation", DAUDJEE)],
    ),
    row("strong-read-uncommitted", &[("strong-session-read-uncommitted", ELLE)]),
    row(
        "strong-read-committed",
        &[("strong-session-read-committed", ELLE), ("strong-read-uncommitted", ELLE)],
    ),
    row(
        "strong-snapshot-isolation",
        &[("strong-session-snapshot-isolation", DAUDJEE), ("strong-read-committed", ELLE)],
    ),
    row(
        "strict-serializable",
        &[("strong-session-serializable", DAUDJEE), ("strong-snapshot-isolation", DAUDJEE)],
    ),
];

/// Common aliases, and the names that they stand for. Those after the first three are Elle's
/// (`canonical-model-names` in `elle/consistency_model.clj`), which has most of them from Adya.
const ALIASES: [(&str, &str); 20] = [
    ("strong-serializable", "strict-serializable"),
    ("causal", "strong-session-causal"),
    ("si", "snapshot-isolation"),
    ("conflict-serializable", "serializable"),
    ("PL-1", "read-uncommitted"),
    ("PL-2", "read-committed"),
    ("PL-CS", "cursor-stability"),
    ("PL-2L", "monotonic-view"),
    ("PL-MSR", "monotonic-snapshot-read"),
    ("PL-2+", "consistent-view"),
    ("PL-FCV", "forward-consistent-view"),
    ("PL-2.99", "repeatable-read"),
    ("PL-SI", "snapshot-isolation"),
    ("PL-3U", "update-serializable"),
    ("PL-3", "serializable"),
    ("PL-SS", "strict-serializable"),
    ("strong-session-PL-1", "strong-session-read-uncommitted"),
    ("strong-session-PL-2", "strong-session-read-committed"),
    ("strong-PL-1", "strong-read-uncommitted"),
    ("strong-PL-2", "strong-read-committed"),
];

/// The reflexive transitive closure of [`LevelRow::includes`], indexed by level.
static INCLUDED: LazyLock<Vec<Levels>> = LazyLock::new(|| {
    let mut included: Vec<Levels> = Vec::with_capacity(LEVELS.len());
    for (level, row) in Level::all().zip(&LEVELS) {
        let of_row =
            row.includes.iter().map(|(name, _)| included[Level::expect_named(name).position()]);
        let all = of_row.fold(Levels::of([level]), Levels::union);
        included.push(all);
    }
    included
});

/// An isolation level: a row of [`LEVELS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(u8);

impl Default for Level {
    /// Strict serializability, as in Elle.
    fn default() -> Level {
        Level::expect_named("strict-serializable")
    }
}

impl fmt::Display for Level {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl Level {
    /// Returns all levels in table order.
    pub fn all() -> impl Iterator<Item = Level> {
        (0..LEVELS.len() as u8).map(Level)
    }

    /// Looks up a level by name or alias.
    #[must_use]
    pub fn named(name: &str) -> Option<Level> {
        let name = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, name)| name);
        Level::all().find(|level| level.name() == name)
    }

    /// Looks up a name that is hard-coded in this crate. Panics if it is unknown.
    pub(super) fn expect_named(name: &str) -> Level {
        Level::named(name).unwrap_or_else(|| unreachable!("{name} is not in the table of levels"))
    }

    /// Returns the level's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        LEVELS[self.position()].name
    }

    /// Returns this level and all the weaker levels that it includes.
    #[must_use]
    pub fn included(self) -> Levels {
        INCLUDED[self.position()]
    }

    /// Returns whether the level is, or includes, the one with this hard-coded name.
    pub(super) fn includes(self, name: &str) -> bool {
        self.included().contains(Level::expect_named(name))
    }

    /// Returns whether the level respects the order of each client's transactions.
    pub(crate) fn orders_sessions(self) -> bool {
        self.includes("strong-session-read-uncommitted")
    }

    /// Returns whether the level respects the real-time order.
    pub(crate) fn orders_by_real_time(self) -> bool {
        self.includes("strong-read-uncommitted")
    }

    /// Returns whether `evidence` shows a violation of this level. Not all evidence does, because a
    /// verdict also lists anomalies that only other levels forbid. Evidence that names no isolation
    /// level, such as a violated session guarantee, counts at every level.
    #[must_use]
    pub fn is_violated_by(self, evidence: &Evidence) -> bool {
        let Evidence::Anomaly(anomaly) = evidence else { return true };
        let is_included = |violated| self.included().contains(violated);
        anomaly.violates.iter().any(|name| Level::named(name).is_none_or(is_included))
    }

    fn position(self) -> usize {
        usize::from(self.0)
    }

    fn bit(self) -> u32 {
        1 << self.0
    }
}

/// A set of levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Levels(u32);

impl Levels {
    /// Creates a set of levels.
    pub fn of(levels: impl IntoIterator<Item = Level>) -> Levels {
        Levels(levels.into_iter().fold(0, |bits, level| bits | level.bit()))
    }

    /// Returns the levels named in `table`, plus every level that includes one of them.
    pub(super) fn violated(table: &[(&str, Source)]) -> Levels {
        Levels::of(table.iter().map(|(name, _)| Level::expect_named(name))).with_stronger()
    }

    /// Returns whether the set contains `level`.
    #[must_use]
    pub fn contains(self, level: Level) -> bool {
        self.0 & level.bit() != 0
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the union of two sets.
    #[must_use]
    pub fn union(self, other: Levels) -> Levels {
        Levels(self.0 | other.0)
    }

    /// Returns the levels that are not in `other`.
    #[must_use]
    pub fn without(self, other: Levels) -> Levels {
        Levels(self.0 & !other.0)
    }

    /// Returns these levels, plus every level that includes one of them.
    #[must_use]
    pub fn with_stronger(self) -> Levels {
        Levels::of(Level::all().filter(|level| level.included().0 & self.0 != 0))
    }

    /// Returns the minimal elements.
    #[must_use]
    pub fn weakest(self) -> Levels {
        Levels::of(self.iter().filter(|level| level.included().0 & self.0 == level.bit()))
    }

    /// Returns the maximal elements.
    #[must_use]
    pub fn strongest(self) -> Levels {
        let is_included = |level: Level| {
            self.iter().any(|other| other != level && other.included().contains(level))
        };
        Levels::of(self.iter().filter(|level| !is_included(*level)))
    }

    /// Iterates in table order.
    pub fn iter(self) -> impl Iterator<Item = Level> {
        Level::all().filter(move |level| self.contains(*level))
    }

    /// Returns the names in table order.
    #[must_use]
    pub fn names(self) -> Vec<String> {
        self.iter().map(|level| level.to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_listed_after_those_they_include() {
        for (position, row) in LEVELS.iter().enumerate() {
            for (name, _) in row.includes {
                assert!(
                    Level::expect_named(name).position() < position,
                    "{} includes {name}",
                    row.name
                );
            }
        }
        assert!(ALIASES.iter().all(|(_, name)| LEVELS.iter().any(|row| row.name == *name)));
    }

    #[test]
    fn a_violation_extends_to_all_stronger_levels() {
        let violated = Levels::violated(&[("repeatable-read", ADYA)]);
        let stronger = [
            "repeatable-read",
            "serializable",
            "strong-session-serializable",
            "strict-serializable",
        ];
        assert_eq!(violated.names(), stronger);
        assert_eq!(violated.weakest().names(), ["repeatable-read"]);
        assert_eq!(violated.strongest().names(), ["strict-serializable"]);
        let all = Level::default().included();
        assert_eq!(all.names().len(), LEVELS.len());
        assert_eq!(
            all.without(violated).strongest().names(),
            ["update-serializable", "strong-snapshot-isolation"]
        );
    }
}
