//! Named bugs that can be switched on, so that a tester can be tested.
//!
//! Each is one `if defects.has(…)` at the very place where the correct line stands, and a file in `store/defects/`, which says what is wrong,
//! where that comes from, and what exposes it.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

// `build.rs` makes this of `store/defects/`: `enum Defect`, `Defect::ALL` and `TEXTS`.
include!(concat!(env!("OUT_DIR"), "/defects.rs"));

impl Defect {
    /// The name on the command line.
    pub fn name(self) -> &'static str {
        TEXTS[self as usize].0
    }

    /// What it does wrong, in one sentence.
    pub fn describe(self) -> &'static str {
        TEXTS[self as usize].1
    }
}

/// A set of defects; empty in every correct store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Defects(u128);

impl Defects {
    /// No defect.
    pub const NONE: Defects = Defects(0);

    /// Whether `defect` is switched on.
    pub fn has(self, defect: Defect) -> bool {
        self.0 & (1 << defect as u8) != 0
    }

    /// This set and `defect`.
    #[must_use]
    pub fn with(self, defect: Defect) -> Defects {
        Defects(self.0 | (1 << defect as u8))
    }

    /// Whether none is switched on.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Those switched on, in order of their names.
    pub fn iter(self) -> impl Iterator<Item = Defect> {
        Defect::ALL.iter().copied().filter(move |defect| self.has(*defect))
    }
}

impl FromIterator<Defect> for Defects {
    fn from_iter<I: IntoIterator<Item = Defect>>(defects: I) -> Self {
        defects.into_iter().fold(Defects::NONE, Defects::with)
    }
}

impl fmt::Display for Defect {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// No defect has this name.
#[derive(Debug, Error, PartialEq, Eq)]
#[error("unknown defect `{name}`. Defects: {}", names())]
pub struct UnknownDefect {
    /// What was asked for.
    pub name: String,
}

fn names() -> String {
    Defect::ALL.iter().map(|defect| defect.name()).collect::<Vec<_>>().join(", ")
}

impl FromStr for Defect {
    type Err = UnknownDefect;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let found = Defect::ALL.iter().copied().find(|defect| defect.name() == name);
        found.ok_or_else(|| UnknownDefect { name: name.to_owned() })
    }
}
