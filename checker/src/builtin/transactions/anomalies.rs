//! The anomalies, with Elle's names, and the weakest levels that each violates.
//!
//! Most come from Adya 1999 and Adya, Liskov and O'Neil 2000. Those that rely on lists or unique
//! values come from Kingsbury and Alvaro 2020. A cycle that needs process or real-time edges has
//! the suffix `-process` or `-realtime`.

use super::consistency::{ADYA, ADYA_2000, BAILIS, CERONE, DAUDJEE, ELLE, Levels, Source};
use crate::types::verdict::Anomaly;

/// A transactional [`Anomaly`], which Adya calls a phenomenon. The variants are listed from most to
/// least severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phenomenon {
    /// A read returned a value that no transaction wrote.
    GarbageRead,
    /// A list contains an element twice.
    DuplicateElements,
    /// The version order of a key is cyclic, or a list contradicts the order of one transaction's
    /// appends.
    CyclicVersions,
    /// Two lists were read from a key, and neither is a prefix of the other.
    IncompatibleOrder,
    /// Aborted read: a transaction read from a failed one.
    G1a,
    /// Intermediate read: a transaction read a value that its writer later overwrote.
    G1b,
    /// A committed transaction appended after an element of a failed one.
    DirtyUpdate,
    /// A transaction read its own later write.
    FutureRead,
    /// A read is inconsistent with its own transaction's earlier reads or writes.
    Internal,
    /// Several transactions read the same version of a key, and each overwrote it.
    LostUpdate,
    /// A dependency cycle.
    Cycle(Shape, Order),
}

/// The class of a cycle, determined by its dependencies. The variants are listed from most to least
/// severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Shape {
    /// Write cycle: only write-write edges.
    G0,
    /// Cyclic information flow: no anti-dependency, and at least one write-read edge or write-write
    /// edge from an indeterminate transaction.
    G1c,
    /// Exactly one anti-dependency.
    GSingle,
    /// Several anti-dependencies, no two adjacent.
    GNonadjacent,
    /// Several anti-dependencies.
    G2,
}

impl Shape {
    /// All shapes, most severe first.
    pub(super) const ALL: [Shape; 5] =
        [Shape::G0, Shape::G1c, Shape::GSingle, Shape::GNonadjacent, Shape::G2];
}

/// The edges that a cycle needs in addition to data dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Order {
    /// None.
    Data,
    /// Process order.
    Process,
    /// Real-time order.
    Realtime,
}

impl Phenomenon {
    /// Returns the weakest levels that the anomaly violates, each with its source.
    #[must_use]
    pub fn violates(self) -> &'static [(&'static str, Source)] {
        use Order::{Data, Process, Realtime};
        use Shape::{G0, G1c, G2, GNonadjacent, GSingle};
        match self {
            // In Adya's histories, each version has one writer and one place in the version order.
            Phenomenon::GarbageRead
            | Phenomenon::DuplicateElements
            | Phenomenon::CyclicVersions => &[("read-uncommitted", ELLE)],
            Phenomenon::IncompatibleOrder | Phenomenon::DirtyUpdate => &[("read-committed", ELLE)],
            Phenomenon::G1a | Phenomenon::G1b => &[("read-committed", ADYA_2000)],
            // A cycle of one transaction.
            Phenomenon::FutureRead => &[("read-committed", ELLE)],
            Phenomenon::Internal => &[("read-atomic", CERONE), ("repeatable-read", ADYA)],
            Phenomenon::LostUpdate => &[("cursor-stability", BAILIS), ("update-atomic", CERONE)],
            Phenomenon::Cycle(G0, Data) => &[("read-uncommitted", ADYA_2000)],
            Phenomenon::Cycle(G1c, Data) => &[("read-committed", ADYA_2000)],
            Phenomenon::Cycle(GSingle, Data) => {
                &[("consistent-view", ADYA), ("repeatable-read", ADYA_2000)]
            }
            Phenomenon::Cycle(GNonadjacent, Data) => {
                &[("snapshot-isolation", CERONE), ("repeatable-read", ADYA_2000)]
            }
            Phenomenon::Cycle(G2, Data) => &[("repeatable-read", ADYA_2000)],
            Phenomenon::Cycle(G0, Process) => &[("strong-session-read-uncommitted", ELLE)],
            Phenomenon::Cycle(G1c, Process) => &[("strong-session-read-committed", ELLE)],
            Phenomenon::Cycle(GSingle | GNonadjacent, Process) => {
                &[("strong-session-snapshot-isolation", DAUDJEE)]
            }
            Phenomenon::Cycle(G2, Process) => &[("strong-session-serializable", DAUDJEE)],
            Phenomenon::Cycle(G0, Realtime) => &[("strong-read-uncommitted", ELLE)],
            Phenomenon::Cycle(G1c, Realtime) => &[("strong-read-committed", ELLE)],
            Phenomenon::Cycle(GSingle | GNonadjacent, Realtime) => {
                &[("strong-snapshot-isolation", DAUDJEE)]
            }
            Phenomenon::Cycle(G2, Realtime) => &[("strict-serializable", ADYA)],
        }
    }

    /// Returns all levels that the anomaly violates.
    #[must_use]
    pub fn violated(self) -> Levels {
        Levels::violated(self.violates())
    }
}

impl From<Phenomenon> for Anomaly {
    fn from(phenomenon: Phenomenon) -> Anomaly {
        match phenomenon {
            Phenomenon::GarbageRead => Anomaly::GarbageRead,
            Phenomenon::DuplicateElements => Anomaly::DuplicateElements,
            Phenomenon::CyclicVersions => Anomaly::CyclicVersions,
            Phenomenon::IncompatibleOrder => Anomaly::IncompatibleOrder,
            Phenomenon::G1a => Anomaly::G1a,
            Phenomenon::G1b => Anomaly::G1b,
            Phenomenon::DirtyUpdate => Anomaly::DirtyUpdate,
            Phenomenon::FutureRead => Anomaly::FutureRead,
            Phenomenon::Internal => Anomaly::Internal,
            Phenomenon::LostUpdate => Anomaly::LostUpdate,
            Phenomenon::Cycle(Shape::G0, Order::Data) => Anomaly::G0,
            Phenomenon::Cycle(Shape::G0, Order::Process) => Anomaly::G0Process,
            Phenomenon::Cycle(Shape::G0, Order::Realtime) => Anomaly::G0Realtime,
            Phenomenon::Cycle(Shape::G1c, Order::Data) => Anomaly::G1c,
            Phenomenon::Cycle(Shape::G1c, Order::Process) => Anomaly::G1cProcess,
            Phenomenon::Cycle(Shape::G1c, Order::Realtime) => Anomaly::G1cRealtime,
            Phenomenon::Cycle(Shape::GSingle, Order::Data) => Anomaly::GSingle,
            Phenomenon::Cycle(Shape::GSingle, Order::Process) => Anomaly::GSingleProcess,
            Phenomenon::Cycle(Shape::GSingle, Order::Realtime) => Anomaly::GSingleRealtime,
            Phenomenon::Cycle(Shape::GNonadjacent, Order::Data) => Anomaly::GNonadjacent,
            Phenomenon::Cycle(Shape::GNonadjacent, Order::Process) => Anomaly::GNonadjacentProcess,
            Phenomenon::Cycle(Shape::GNonadjacent, Order::Realtime) => {
                Anomaly::GNonadjacentRealtime
            }
            Phenomenon::Cycle(Shape::G2, Order::Data) => Anomaly::G2,
            Phenomenon::Cycle(Shape::G2, Order::Process) => Anomaly::G2Process,
            Phenomenon::Cycle(Shape::G2, Order::Realtime) => Anomaly::G2Realtime,
        }
    }
}
