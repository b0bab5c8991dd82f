//! The consistency models weaker than linearizability, and their implications.
//!
//! - The session guarantees: Terry et al., "Session guarantees for weakly consistent replicated
//!   data", PDIS 1994.
//! - PRAM: Lipton and Sandberg, "PRAM: a scalable shared memory", 1988. Causal: Ahamad et al.,
//!   "Causal memory", Distributed Computing 1995.
//! - Causal convergence: Bouajjani et al., "On verifying causal consistency", POPL 2017.
//! - Sequential: Lamport, "How to make a multiprocessor computer that correctly executes
//!   multiprocess programs", 1979.
//! - The implications: Viotti and Vukolić, "Consistency in non-transactional distributed storage
//!   systems", ACM Computing Surveys 2016.
//!
//! Every guarantee also requires that each value read was written, and that session order and
//! reads-from have no cycle: visibility is acyclic in the definitions of Terry et al. and of Viotti
//! and Vukolić. In particular, no process reads its own later write.
//!
//! A read shows a value but not the replica that served it, so some guarantees are observable only
//! together with another. Monotonic writes and writes-follow-reads therefore include monotonic
//! reads, and read-your-writes assumes that a session's own writes keep their order.

use std::fmt;

use schemars::JsonSchema;

use super::super::seen::SessionOrders;

/// A consistency model for single reads and writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema)]
#[schemars(rename_all = "kebab-case")]
pub enum Guarantee {
    /// The writes can be ordered so that a process never reads an older value after a newer one.
    MonotonicReads,
    /// A process reads its own last write or a later one.
    ReadYourWrites,
    /// A process that sees a write also sees its writer's earlier writes.
    MonotonicWrites,
    /// A process that sees a write also sees the writes that its writer had read before making it.
    WritesFollowReads,
    /// Monotonic reads, read-your-writes and monotonic writes.
    Pram,
    /// PRAM and writes-follow-reads.
    #[default]
    Causal,
    /// Causal consistency, and all processes agree on the order of writes.
    CausalConvergence,
    /// One total order that respects process order explains all reads.
    Sequential,
}

impl Guarantee {
    /// All guarantees, weaker ones first.
    pub const ALL: [Guarantee; 8] = [
        Guarantee::MonotonicReads,
        Guarantee::ReadYourWrites,
        Guarantee::MonotonicWrites,
        Guarantee::WritesFollowReads,
        Guarantee::Pram,
        Guarantee::Causal,
        Guarantee::CausalConvergence,
        Guarantee::Sequential,
    ];

    /// Returns the name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Guarantee::MonotonicReads => "monotonic-reads",
            Guarantee::ReadYourWrites => "read-your-writes",
            Guarantee::MonotonicWrites => "monotonic-writes",
            Guarantee::WritesFollowReads => "writes-follow-reads",
            Guarantee::Pram => "pram",
            Guarantee::Causal => "causal",
            Guarantee::CausalConvergence => "causal-convergence",
            Guarantee::Sequential => "sequential",
        }
    }

    /// Returns a one-line description for `--help`.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Guarantee::MonotonicReads => {
                "a process never returns to a value that it has seen replaced"
            }
            Guarantee::ReadYourWrites => "a process reads its own last write or a later one",
            Guarantee::MonotonicWrites => {
                "monotonic-reads, plus: a process that sees a write also sees its writer's \
                 earlier writes"
            }
            Guarantee::WritesFollowReads => {
                "monotonic-reads, plus: a process that sees a write also sees the writes that its \
                 writer had read"
            }
            Guarantee::Pram => "monotonic-reads, read-your-writes and monotonic-writes",
            Guarantee::Causal => "pram and writes-follow-reads",
            Guarantee::CausalConvergence => "causal, and all processes see the writes in one order",
            Guarantee::Sequential => {
                "one total order that respects process order explains all reads"
            }
        }
    }

    /// Looks up a guarantee by name.
    #[must_use]
    pub fn named(name: &str) -> Option<Guarantee> {
        // Elle writes it as the abbreviation that it is.
        let name = if name == "PRAM" { "pram" } else { name };
        Guarantee::ALL.into_iter().find(|guarantee| guarantee.name() == name)
    }

    /// Returns the guarantees that this one implies directly.
    fn includes(self) -> &'static [Guarantee] {
        match self {
            Guarantee::MonotonicReads | Guarantee::ReadYourWrites => &[],
            Guarantee::MonotonicWrites | Guarantee::WritesFollowReads => {
                &[Guarantee::MonotonicReads]
            }
            Guarantee::Pram => &[Guarantee::ReadYourWrites, Guarantee::MonotonicWrites],
            Guarantee::Causal => &[Guarantee::Pram, Guarantee::WritesFollowReads],
            Guarantee::CausalConvergence => &[Guarantee::Causal],
            Guarantee::Sequential => &[Guarantee::CausalConvergence],
        }
    }

    /// Returns whether every history that satisfies this guarantee satisfies `other`.
    #[must_use]
    pub fn implies(self, other: Guarantee) -> bool {
        self == other || self.includes().iter().any(|weaker| weaker.implies(other))
    }

    /// Returns the parts of session order that visibility respects.
    pub(super) fn kept(self) -> SessionOrders {
        let implies = |other| self.implies(other);
        SessionOrders {
            read_your_writes: implies(Guarantee::ReadYourWrites),
            monotonic_reads: implies(Guarantee::MonotonicReads),
            monotonic_writes: implies(Guarantee::MonotonicWrites)
                || self == Guarantee::ReadYourWrites,
            writes_follow_reads: implies(Guarantee::WritesFollowReads),
        }
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
