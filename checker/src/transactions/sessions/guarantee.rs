//! [`Guarantee`]: what clients of registers may rely on where linearizability is not promised; as data.
//!
//! - The session guarantees: Terry et al., "Session guarantees for weakly consistent replicated data", PDIS 1994.
//! - PRAM: Lipton and Sandberg, "PRAM: a scalable shared memory", 1988. Causal: Ahamad et al., "Causal memory", Distributed Computing 1995.
//! - Causal convergence: Bouajjani et al., "On verifying causal consistency", POPL 2017.
//! - Sequential: Lamport, "How to make a multiprocessor computer that correctly executes multiprocess programs", 1979.
//! - Which of them includes which: Viotti and Vukolić, "Consistency in non-transactional distributed storage systems", ACM Computing Surveys 2016.
//!
//! Every guarantee also requires that each value read was written, and that session order and reads-from have no cycle: visibility is
//! acyclic in the definitions of Terry et al. and of Viotti and Vukolić. In particular, no process reads its own later write.
//!
//! A read shows one value, and no replica says where it comes from. So two guarantees show only together with another one, and include it here: a
//! session whose reads are monotonic shows whether writes are, and a read of an own earlier value is a violation if own writes keep their order.

use std::fmt;

use super::super::seen::Kept;

/// What every client may rely on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Guarantee {
    /// A process never returns to a value that it has seen replaced. The order of the writes may be any one.
    MonotonicReads,
    /// A process reads its own last write or a later one.
    ReadYourWrites,
    /// A process that sees a write sees the earlier writes of the same process.
    MonotonicWrites,
    /// A process that sees a write sees what its writer had read before.
    WritesFollowReads,
    /// The first three.
    Pram,
    /// All four.
    #[default]
    Causal,
    /// The same, and all processes see the writes in one order.
    CausalConvergence,
    /// One order of all operations, with those of each process in their order, explains what was read.
    Sequential,
}

impl Guarantee {
    /// All; each stands behind those that it includes.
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

    /// The name on the command line.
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

    /// One line for `--help`.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Guarantee::MonotonicReads => "a process never returns to a value that it has seen replaced",
            Guarantee::ReadYourWrites => "a process reads its own last write or a later one",
            Guarantee::MonotonicWrites => {
                "monotonic-reads; a write shows with the earlier writes of its process"
            }
            Guarantee::WritesFollowReads => "monotonic-reads; a write shows with what its process had read",
            Guarantee::Pram => "monotonic-reads, read-your-writes and monotonic-writes",
            Guarantee::Causal => "pram and writes-follow-reads",
            Guarantee::CausalConvergence => "causal, and all processes see the writes in one order",
            Guarantee::Sequential => "one order of all operations, with those of each process in their order",
        }
    }

    /// The one with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Guarantee> {
        Guarantee::ALL.into_iter().find(|guarantee| guarantee.name() == name)
    }

    /// Those that it includes directly.
    fn includes(self) -> &'static [Guarantee] {
        match self {
            Guarantee::MonotonicReads | Guarantee::ReadYourWrites => &[],
            Guarantee::MonotonicWrites | Guarantee::WritesFollowReads => &[Guarantee::MonotonicReads],
            Guarantee::Pram => &[Guarantee::ReadYourWrites, Guarantee::MonotonicWrites],
            Guarantee::Causal => &[Guarantee::Pram, Guarantee::WritesFollowReads],
            Guarantee::CausalConvergence => &[Guarantee::Causal],
            Guarantee::Sequential => &[Guarantee::CausalConvergence],
        }
    }

    /// Whether every history that satisfies this one satisfies `other`.
    #[must_use]
    pub fn implies(self, other: Guarantee) -> bool {
        self == other || self.includes().iter().any(|weaker| weaker.implies(other))
    }

    /// What others see in the order of its process.
    pub(super) fn kept(self) -> Kept {
        let implies = |other| self.implies(other);
        Kept {
            read_your_writes: implies(Guarantee::ReadYourWrites),
            monotonic_reads: implies(Guarantee::MonotonicReads),
            monotonic_writes: implies(Guarantee::MonotonicWrites) || self == Guarantee::ReadYourWrites,
            writes_follow_reads: implies(Guarantee::WritesFollowReads),
        }
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
