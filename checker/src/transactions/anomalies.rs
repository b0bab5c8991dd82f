//! The anomalies by name, and the weakest levels that each violates. The names are Elle's.
//!
//! Most are from Adya 1999 and from Adya, Liskov and O'Neil 2000. What an observed list or a unique value shows in addition is from Kingsbury and
//! Alvaro 2020. A cycle that needs the order of a process or of real time has a name that ends in `-process` or `-realtime`.

use std::fmt;

use super::consistency::{ADYA, ADYA_2000, BAILIS, CERONE, DAUDJEE, ELLE, Levels, Source};

/// What no execution at some isolation level has; the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Anomaly {
    /// A read returned what no transaction wrote.
    GarbageRead,
    /// A list has an element twice that was appended once.
    DuplicateElements,
    /// The values of a key have no order: each comes before the other. Or a list contradicts the order in which a transaction appended to it.
    CyclicVersions,
    /// Of two lists that were read from a key neither begins with the other.
    IncompatibleOrder,
    /// A transaction read what a failed one wrote.
    G1a,
    /// A transaction read a value that another one replaced before it ended.
    G1b,
    /// A transaction that succeeded appended to what a failed one had written.
    DirtyUpdate,
    /// A transaction read what it wrote later.
    FutureRead,
    /// A read does not agree with what its own transaction had read or written before.
    Internal,
    /// Several transactions read the same value of a key, and each replaced it.
    LostUpdate,
    /// Each transaction comes before the next one, and the last before the first.
    Cycle(Shape, Order),
}

/// The dependencies on a cycle, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Shape {
    /// Only writes over writes.
    G0,
    /// Also reads of what was written, or a transaction of which only a read says that it committed.
    G1c,
    /// Also one read of what was replaced later: an anti-dependency.
    GSingle,
    /// Several anti-dependencies, no two of them one after the other.
    GNonadjacent,
    /// Several anti-dependencies.
    G2,
}

impl Shape {
    /// All shapes, the worst first.
    pub(super) const ALL: [Shape; 5] =
        [Shape::G0, Shape::G1c, Shape::GSingle, Shape::GNonadjacent, Shape::G2];
}

/// The order that a cycle needs besides its dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Order {
    /// None.
    Data,
    /// The order in which a process executed its transactions.
    Process,
    /// Real time: a transaction ended before another one began.
    Realtime,
}

impl Anomaly {
    /// The weakest levels that it violates, each with the source that says so.
    #[must_use]
    pub fn violates(self) -> &'static [(&'static str, Source)] {
        use Order::{Data, Process, Realtime};
        use Shape::{G0, G1c, G2, GNonadjacent, GSingle};
        match self {
            // A history in the sense of Adya has each version once, written by one transaction, and in one order.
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

    /// All levels that it violates.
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
    /// All anti-dependencies are on keys that were read by name, and not by a predicate: hence `-item`.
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
