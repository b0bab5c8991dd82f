//! The standard field names.

use crate::options::is_same_name;

/// The meaning of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FieldKind {
    Process,
    Type,
    F,
    Key,
    Value,
    Result,
    Expected,
    New,
    From,
    To,
    Amount,
    Status,
    Error,
    Ok,
    Found,
    Unknown,
    Index,
    Time,
    Start,
    End,
    Duration,
    Node,
}

/// The names of each role, in the order of the variants. Case, `_` and `-` do not matter.
pub(super) const NAMES: [(FieldKind, &[&str]); 22] = [
    (FieldKind::Process, &["process", "client", "client_id", "worker", "thread"]),
    (FieldKind::Type, &["type"]),
    (FieldKind::F, &["f", "op", "operation", "function", "method"]),
    (FieldKind::Key, &["key"]),
    (FieldKind::Value, &["value"]),
    (FieldKind::Result, &["result"]),
    (FieldKind::Expected, &["expected"]),
    (FieldKind::New, &["new"]),
    (FieldKind::From, &["from"]),
    (FieldKind::To, &["to"]),
    (FieldKind::Amount, &["amount", "delta"]),
    (FieldKind::Status, &["status", "outcome"]),
    (FieldKind::Error, &["error", "err"]),
    (FieldKind::Ok, &["ok", "success"]),
    (FieldKind::Found, &["found", "exists"]),
    (FieldKind::Unknown, &["unknown"]),
    (FieldKind::Index, &["index"]),
    (FieldKind::Time, &["time", "timestamp"]),
    (FieldKind::Start, &["start", "start_time", "call"]),
    (FieldKind::End, &["end", "end_time", "return"]),
    (FieldKind::Duration, &["duration"]),
    (FieldKind::Node, &["node"]),
];

/// Unit suffixes of time fields, each with the number of nanoseconds in that unit.
const UNITS: [(&str, u32); 4] = [("ns", 1), ("us", 1_000), ("ms", 1_000_000), ("s", 1_000_000_000)];

impl FieldKind {
    pub(super) fn name(self) -> &'static str {
        NAMES[self as usize].1[0]
    }

    fn named(name: &str) -> Option<FieldKind> {
        NAMES
            .iter()
            .find(|(_, names)| names.iter().any(|known| is_same_name(known, name)))
            .map(|(role, _)| *role)
    }

    pub(crate) fn is_data(self) -> bool {
        matches!(
            self,
            FieldKind::Value
                | FieldKind::Result
                | FieldKind::Expected
                | FieldKind::New
                | FieldKind::From
        )
    }

    /// Returns whether the role belongs to a particular function, such as `cas` or `transfer`.
    pub(super) fn is_function_specific(self) -> bool {
        matches!(
            self,
            FieldKind::Expected
                | FieldKind::New
                | FieldKind::From
                | FieldKind::To
                | FieldKind::Amount
                | FieldKind::Found
        )
    }

    pub(super) fn is_time(self) -> bool {
        matches!(self, FieldKind::Time | FieldKind::Start | FieldKind::End | FieldKind::Duration)
    }
}

/// A standard field: its role and, for a time, the unit in its name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field {
    pub(super) role: FieldKind,
    /// 0 if the name has no unit.
    pub(super) unit_ns: u32,
}

impl Field {
    pub(super) fn named(name: &str) -> Option<Field> {
        if let Some(role) = FieldKind::named(name) {
            return Some(Field { role, unit_ns: 0 });
        }
        let (stem, unit_ns) = split_unit(name)?;
        let role = FieldKind::named(stem).filter(|role| role.is_time())?;
        Some(Field { role, unit_ns })
    }
}

/// Splits a name into its stem and the unit that it ends with, in nanoseconds.
fn split_unit(name: &str) -> Option<(&str, u32)> {
    UNITS.into_iter().find_map(|(unit, unit_ns)| {
        let (stem, suffix) = name.split_at_checked(name.len().checked_sub(unit.len())?)?;
        // In `starts` and `times`, the `s` is a plural, not a unit.
        let is_unit =
            suffix.eq_ignore_ascii_case(unit) && (unit != "s" || stem.ends_with(['_', '-']));
        is_unit.then_some((stem, unit_ns))
    })
}

/// Returns the standard fields of JSON and CSV records, each followed by its aliases.
pub fn field_names() -> impl Iterator<Item = &'static [&'static str]> {
    NAMES.iter().map(|(_, names)| *names)
}

/// Returns whether `name` is a standard field name. The name of a time field may end with its unit:
/// `_ns`, `_us`, `_ms` or `_s`.
#[must_use]
pub fn is_field_name(name: &str) -> bool {
    Field::named(name).is_some()
}
