//! The histories of both benchmarks: an easy one for each model, and each with one change.

use std::fmt;

use serde::Serialize;

use crate::own;
use crate::rows::{self, Kind};

/// How many times longer [`Change::Length`] makes a history.
const LONGER: usize = 10;

/// One thing that can make a check harder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Change {
    /// One operation in a hundred times out.
    Timeouts,
    /// There are twice as many clients.
    Clients,
    RepeatedValues,
    ResultsOnWrites,
    HotKey,
    Length,
}

impl Change {
    pub const ALL: [Change; 6] = [
        Change::Timeouts,
        Change::Clients,
        Change::RepeatedValues,
        Change::ResultsOnWrites,
        Change::HotKey,
        Change::Length,
    ];

    pub fn heading(self) -> &'static str {
        match self {
            Change::Timeouts => "1 % timeouts",
            Change::Clients => "20 clients",
            Change::RepeatedValues => "repeats",
            Change::ResultsOnWrites => "write results",
            Change::HotKey => "one hot key",
            Change::Length => "10 × as long",
        }
    }

    /// Returns the factor by which it multiplies the operations.
    pub fn growth(self) -> f64 {
        if self == Change::Length { LONGER as f64 } else { 1.0 }
    }
}

/// A generated history, and its model.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Case {
    BuiltIn(rows::Row),
    Own(own::Row),
}

impl Case {
    /// Returns a valid and an invalid history for each model, with ten clients and no timeouts.
    pub fn easy() -> Vec<Case> {
        let built_in = [
            (Kind::Unique, 5_000),
            (Kind::Five, 5_000),
            (Kind::Keyed, 5_000),
            (Kind::Queue, 5_000),
            (Kind::Texts, 5_000),
            (Kind::List, 1_000),
            (Kind::Log, 1_000),
            (Kind::Counter, 2_000),
            (Kind::Set, 5_000),
            (Kind::ListAppend, 5_000),
            (Kind::RwRegister, 5_000),
        ];
        let own = [
            own::Kind::Register,
            own::Kind::Cas,
            own::Kind::Kv,
            own::Kind::Bank,
            own::Kind::Stock,
            own::Kind::Versioned,
        ];
        let built_in = built_in.into_iter().flat_map(|(kind, operations)| {
            [None, Some(80)].map(|violation_at_percent| {
                Case::BuiltIn(rows::Row {
                    kind,
                    operations,
                    clients: 10,
                    keys: kind.keys(),
                    crashed_per_mille: 0,
                    violation_at_percent,
                })
            })
        });
        let own = own.into_iter().flat_map(|kind| {
            [true, false].map(|is_valid| Case::Own(own::Row::plain(kind, 2_000, is_valid)))
        });
        built_in.chain(own).collect()
    }

    /// Returns the easy histories, each with each change, and those of `bench check --quick`.
    pub fn all() -> Vec<Case> {
        let mut cases = Case::easy();
        let changed =
            |easy: Case| Change::ALL.into_iter().filter_map(move |change| easy.changed(change));
        cases.extend(Case::easy().into_iter().flat_map(changed));
        let sweep = rows::sweep(true).into_iter().flat_map(|series| series.rows);
        cases.extend(sweep.map(Case::BuiltIn));
        cases.extend(own::rows().into_iter().map(Case::Own));
        // Transactions need no search.
        cases.retain(|case| !case.matches("transactions"));
        cases.sort_by_cached_key(Case::to_string);
        cases.dedup_by_key(|case| case.to_string());
        cases
    }

    /// Returns `None` if the change does not apply to the model.
    pub fn changed(self, change: Change) -> Option<Case> {
        match self {
            Case::BuiltIn(row) => built_in_changed(row, change).map(Case::BuiltIn),
            Case::Own(row) => own_changed(row, change).map(Case::Own),
        }
    }

    pub fn is_valid(self) -> bool {
        match self {
            Case::BuiltIn(row) => row.violation_at_percent.is_none(),
            Case::Own(row) => row.is_valid,
        }
    }

    pub fn matches(self, filter: &str) -> bool {
        match self {
            Case::BuiltIn(row) => row.matches(filter),
            Case::Own(row) => row.matches(filter),
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Case::BuiltIn(row) => row.fmt(formatter),
            Case::Own(row) => row.fmt(formatter),
        }
    }
}

fn built_in_changed(mut row: rows::Row, change: Change) -> Option<rows::Row> {
    match (change, row.kind) {
        (Change::Timeouts, _) => row.crashed_per_mille = 10,
        (Change::Clients, _) => row.clients *= 2,
        (Change::RepeatedValues, Kind::Unique) => row.kind = Kind::Hundred,
        (Change::RepeatedValues, Kind::Queue) => row.kind = Kind::QueueOfFive,
        (Change::HotKey, _) if row.keys > 1 => row.keys = 1,
        // Each read of a list has all its elements, so the history would grow a hundredfold.
        (Change::Length, Kind::List) => return None,
        (Change::Length, _) => row.operations *= LONGER,
        (Change::RepeatedValues | Change::ResultsOnWrites | Change::HotKey, _) => return None,
    }
    Some(row)
}

fn own_changed(mut row: own::Row, change: Change) -> Option<own::Row> {
    use own::Kind::{Bank, Cas, Kv, Register, Stock, Versioned};
    match (change, row.kind) {
        (Change::Timeouts, _) => row.timeouts_percent = 1,
        (Change::Clients, _) => row.clients *= 2,
        (Change::RepeatedValues, Register | Kv | Versioned) => row.has_repeats = true,
        (Change::ResultsOnWrites, Register | Cas | Kv | Bank | Stock) => row.has_results = true,
        (Change::HotKey, Kv) => row.has_hot_key = true,
        (Change::Length, _) => row.operations *= LONGER,
        (Change::RepeatedValues | Change::ResultsOnWrites | Change::HotKey, _) => return None,
    }
    Some(row)
}
