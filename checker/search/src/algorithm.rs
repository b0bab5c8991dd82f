//! [`Search`]: the general searches by name, and [`Algorithm`]: which of them a check uses.

/// A general search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Search {
    /// The algorithm of Wing, Gong and Lowe, as Porcupine has it.
    Wgl,
    /// The same with pruning.
    DepthFirst,
    /// Lowe's just-in-time linearization, as a beam search.
    JustInTime,
    /// A best-first search that uses few crashed operations.
    BestFirst,
    /// It refutes only if values are declared independent.
    Guided,
    /// It only refutes.
    Merged,
}

impl Search {
    pub const ALL: [Search; 6] = [
        Search::Wgl,
        Search::DepthFirst,
        Search::JustInTime,
        Search::BestFirst,
        Search::Guided,
        Search::Merged,
    ];

    /// Returns its name in verdicts.
    pub fn name(self) -> &'static str {
        match self {
            Search::Wgl => "wgl",
            Search::DepthFirst => "depth-first",
            Search::JustInTime => "just-in-time",
            Search::BestFirst => "best-first",
            Search::Guided => "guided",
            Search::Merged => "merged",
        }
    }
}

/// The choice of algorithm. It affects time and memory, not the verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Algorithm {
    /// A polynomial algorithm if one applies, otherwise [`Algorithm::General`].
    #[default]
    Auto,
    /// All searches, interleaved.
    General,
    /// One search alone, for testing it.
    Only(Search),
    /// Like [`Algorithm::Auto`] without one search, for measuring what that is worth.
    Without(Search),
}

impl Algorithm {
    /// Returns whether `search` takes part.
    pub fn has(self, search: Search) -> bool {
        match self {
            Algorithm::Auto | Algorithm::General => true,
            Algorithm::Only(only) => search == only,
            Algorithm::Without(omitted) => search != omitted,
        }
    }
}
