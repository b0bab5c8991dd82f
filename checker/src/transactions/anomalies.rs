//! The anomalies, with Elle's names, and the weakest levels that each violates.
//!
//! Most come from Adya 1999 and Adya, Liskov and O'Neil 2000. Those that rely on lists or unique values come from
//! Kingsbury and Alvaro 2020. A cycle that needs process or real-time edges has the suffix `-process` or `-realtime`.

use std::fmt;

use super::consistency::{ADYA, ADYA_2000, BAILIS, CERONE, DAUDJEE, ELLE, Levels, Source};

/// A kind of anomaly. The variants are listed from most to least severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Anomaly {
    /// A read returned a value that no transaction wrote.
    GarbageRead,
    /// A list contains an element twice.
    DuplicateElements,
    /// The version order of a key is cyclic, or a list contradicts the order of one transaction's appends.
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

/// The class of a cycle, determined by its dependencies. The variants are listed from most to least severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Shape {
    /// Write cycle: only write-write edges.
    G0,
    /// Cyclic information flow: no anti-dependency, and at least one write-read edge or write-write edge from an indeterminate
    /// transaction.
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

impl Anomaly {
    /// Returns the weakest levels that the anomaly violates, each with its source.
    #[must_use]
    pub fn violates(self) -> &'static [(&'static str, Source)] {
        use Order::{Data, Process, Realtime};
        use Shape::{G0, G1c, G2, GNonadjacent, GSingle};
        match self {
            // In Adya's histories, each version has one writer and one place in the version order.
            Anomaly::GarbageRead | Anomaly::DuplicateElements | Anomaly::CyclicVersions => {
                &[("read-uncommitted", ELLE)]
            }
            Anomaly::IncompatibleOrder | Anomaly::DirtyUpdate => &[("read-committed", ELLE)],
            Anomaly::G1a | Anomaly::G1b => &[("read-committed", ADYA_2000)],
            // A cycle of one transaction.
            Anomaly::FutureRead => &[("read-committed", ELLE)],
            Anomaly::Internal => &[("read-atomic", CERONE), ("repeatable-read", ADYA)],
            Anomaly::LostUpdate => &[("cursor-stability", BAILIS), ("update-atomic", CERONE)],
            Anomaly::Cycle(G0, Data) => &[("read-uncommitted", ADYA_2000)],
            Anomaly::Cycle(G1c, Data) => &[("read-committed", ADYA_2000)],
            Anomaly::Cycle(GSingle, Data) => &[("consistent-view", ADYA), ("repeatable-read", ADYA_2000)],
            Anomaly::Cycle(GNonadjacent, Data) => {
                &[("snapshot-isolation", CERONE), ("repeatable-read", ADYA_2000)]
            }
            Anomaly::Cycle(G2, Data) => &[("repeatable-read", ADYA_2000)],
            Anomaly::Cycle(G0, Process) => &[("strong-session-read-uncommitted", ELLE)],
            Anomaly::Cycle(G1c, Process) => &[("strong-session-read-committed", ELLE)],
            Anomaly::Cycle(GSingle | GNonadjacent, Process) => {
                &[("strong-session-snapshot-isolation", DAUDJEE)]
            }
            Anomaly::Cycle(G2, Process) => &[("strong-session-serializable", DAUDJEE)],
            Anomaly::Cycle(G0, Realtime) => &[("strong-read-uncommitted", ELLE)],
            Anomaly::Cycle(G1c, Realtime) => &[("strong-read-committed", ELLE)],
            Anomaly::Cycle(GSingle | GNonadjacent, Realtime) => &[("strong-snapshot-isolation", DAUDJEE)],
            Anomaly::Cycle(G2, Realtime) => &[("strict-serializable", ADYA)],
        }
    }

    /// Returns all levels that the anomaly violates.
    #[must_use]
    pub fn violated(self) -> Levels {
        Levels::violated(self.violates())
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Anomaly::GarbageRead => "garbage-read",
            Anomaly::DuplicateElements => "duplicate-elements",
            Anomaly::CyclicVersions => "cyclic-versions",
            Anomaly::IncompatibleOrder => "incompatible-order",
            Anomaly::G1a => "G1a",
            Anomaly::G1b => "G1b",
            Anomaly::DirtyUpdate => "dirty-update",
            Anomaly::FutureRead => "future-read",
            Anomaly::Internal => "internal",
            Anomaly::LostUpdate => "lost-update",
            Anomaly::Cycle(shape, order) => return write!(formatter, "{shape}{order}"),
        };
        formatter.write_str(name)
    }
}

impl fmt::Display for Shape {
    /// All anti-dependencies are on items rather than predicates, hence `-item`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Shape::G0 => "G0",
            Shape::G1c => "G1c",
            Shape::GSingle => "G-single-item",
            Shape::GNonadjacent => "G-nonadjacent-item",
            Shape::G2 => "G2-item",
        })
    }
}

impl fmt::Display for Order {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Order::Data => "",
            Order::Process => "-process",
            Order::Realtime => "-realtime",
        })
    }
}
