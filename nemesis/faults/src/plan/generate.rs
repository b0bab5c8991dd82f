//! [`KindSpec`]: how a kind of fault is defined.

use labrys_seed::Rng;
use rand::seq::IndexedRandom;

use super::sequences::{SequenceStep, Window};
use crate::types::{Fault, Target};

/// The definition of a fault kind, without a target.
pub(crate) struct KindSpec {
    pub name: &'static str,
    pub summary: &'static str,
    pub generate: Generate,
}

pub(crate) enum Generate {
    /// Generates one fault for the whole window (a period in which the kind is active); `None` if
    /// the cluster is too small.
    One(fn(&mut Rng, &TargetChooser<'_>) -> Option<Fault>),
    /// Generates several faults with their own times.
    Sequence(fn(&mut Rng, Window) -> Vec<SequenceStep>),
}

impl KindSpec {
    pub const fn new(
        name: &'static str,
        summary: &'static str,
        generate: fn(&mut Rng, &TargetChooser<'_>) -> Option<Fault>,
    ) -> KindSpec {
        KindSpec { name, summary, generate: Generate::One(generate) }
    }

    pub const fn sequence(
        name: &'static str,
        summary: &'static str,
        generate: fn(&mut Rng, Window) -> Vec<SequenceStep>,
    ) -> KindSpec {
        KindSpec { name, summary, generate: Generate::Sequence(generate) }
    }
}

pub(crate) struct TargetChooser<'a> {
    pub nodes: usize,
    /// The user's target, if any.
    pub target: Option<&'a Target>,
}

impl TargetChooser<'_> {
    /// Returns the user's target, or else a random one. In a small cluster, the random choice omits
    /// targets that would mean the same as another. Returns `None` if there is no node to hit, as
    /// with `followers` in a single-node cluster.
    pub fn any(&self, rng: &mut Rng) -> Option<Target> {
        use Target::{All, Followers, Leader, Majority, Minority, One};
        let targets: &[Target] = match self.nodes {
            0 => &[],
            1 => &[All],
            2 => &[One, All, Leader, Followers],
            _ => &[One, Minority, Majority, All, Leader, Followers],
        };
        match self.target {
            Some(Followers) if self.nodes == 1 => None,
            Some(target) => Some(target.clone()),
            None => targets.choose(rng).cloned(),
        }
    }

    /// Returns the user's target, or `default`.
    pub fn or(&self, default: Target) -> Target {
        self.target.cloned().unwrap_or(default)
    }

    /// Returns the user's target, or a minority. Used for faults that may make even a correct node
    /// exit.
    pub fn or_minority(&self) -> Target {
        self.or(if self.nodes < 3 { Target::One } else { Target::Minority })
    }
}
