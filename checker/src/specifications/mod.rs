//! [`Specification`]: what histories of Jepsen's workloads must show, where that is not linearizability: less, or something about several objects.
//!
//! The names are Jepsen's, or stand in brackets behind the description. Each looks at all operations once and counts what is wrong; none
//! searches. Where a client does not know an outcome, both outcomes are possible, and only what neither explains is a violation.
//!
//! A new specification is a file and a row of [`SPECIFICATIONS`].

mod bank;
mod causal_reverse;
mod findings;
mod ids;
mod kafka;
mod long_fork;
mod set_full;
mod total_queue;
mod write_skew;

use labrys_history::{History, Operation, Value};

use crate::check::{CheckError, Checker, Context};
use crate::linearizable::Initial;
use crate::verdict::CheckVerdict;
use findings::Findings;

/// A row of the table of specifications.
#[derive(Debug)]
pub struct SpecificationRow {
    /// The name on the command line, and in the verdict.
    pub name: &'static str,
    /// One line for `--help`.
    pub description: &'static str,
    /// If a history has exactly these functions, it can only mean this specification. Empty: it must be asked for.
    functions: &'static [&'static str],
    /// Looks at the operations on one independent key, and at what it held before them.
    check: fn(&[Operation<'_>], &Initial, &mut Findings) -> Result<(), CheckError>,
}

/// All specifications, by name.
pub static SPECIFICATIONS: &[SpecificationRow] = &[
    SpecificationRow {
        name: "bank",
        description: "transfer, read of all balances: their sum stays the same; --initial TOTAL (that of the first read)",
        functions: &["read", "transfer"],
        check: bank::check,
    },
    SpecificationRow {
        name: "causal-reverse",
        description: "write, read of all values: a read that shows a value shows all that was written before it",
        functions: &[],
        check: causal_reverse::check,
    },
    SpecificationRow {
        name: "kafka",
        description: "logs of records: txn, send, poll, assign, subscribe; nothing is lost, skipped or comes twice",
        functions: &[],
        check: kafka::check,
    },
    SpecificationRow {
        name: "long-fork",
        description: "transactions that write one key or read several: all see the writes in one order",
        functions: &[],
        check: long_fork::check,
    },
    SpecificationRow {
        name: "monotonic-ids",
        description: "generate: each identifier is greater than those that were generated before",
        functions: &[],
        check: ids::check_order,
    },
    SpecificationRow {
        name: "record-append",
        description: "append, read of all records: none is lost; some may come twice, or with nil between them, as in GFS",
        functions: &[],
        check: set_full::check_file,
    },
    SpecificationRow {
        name: "set-full",
        description: "add, read of all elements: no element is lost for good; --initial ELEMENTS ([])",
        functions: &[],
        check: set_full::check_set,
    },
    SpecificationRow {
        name: "total-queue",
        description: "enqueue, dequeue until it is empty: what was put in comes out, in any order; --initial VALUES ([])",
        functions: &[],
        check: total_queue::check,
    },
    SpecificationRow {
        name: "unique-ids",
        description: "generate: no identifier comes twice",
        functions: &["generate"],
        check: ids::check_uniqueness,
    },
    SpecificationRow {
        name: "write-skew",
        description: "insert, if nothing is there: it succeeds once for each key (Jepsen's adya)",
        functions: &[],
        check: write_skew::check,
    },
];

/// A checker of the table.
#[derive(Clone, Debug)]
pub struct Specification {
    row: &'static SpecificationRow,
    initial: Initial,
}

impl Specification {
    /// The one with this name, if there is one.
    #[must_use]
    pub fn named(name: &str, initial: &Initial) -> Option<Specification> {
        let row = SPECIFICATIONS.iter().find(|row| row.name == name)?;
        Some(Specification { row, initial: initial.clone() })
    }

    /// The name of the one that a history with these functions can only mean. The functions are in order.
    #[must_use]
    pub fn meant_by(functions: &[String]) -> Option<&'static str> {
        let is_meant = |row: &&SpecificationRow| !functions.is_empty() && row.functions == functions;
        SPECIFICATIONS.iter().find(is_meant).map(|row| row.name)
    }

    /// The name of the one whose operations have such arguments, mostly steps as in `[[:send 0 5]]`. Models of single objects would take them for
    /// values.
    #[must_use]
    pub fn shown_by(operations: &[Operation<'_>]) -> Option<&'static str> {
        let is_row = |pair: &[Value]| matches!(pair, [Value::Nil, _] | [_, Value::Nil]);
        let shown = operations.iter().find_map(|operation| {
            let argument = operation.value().as_sequence()?;
            let step = argument.first()?.as_sequence().and_then(|step| step.first()?.as_text());
            match (operation.f(), step, argument) {
                ("txn" | "send" | "poll", Some("send" | "poll"), _) => Some("kafka"),
                ("read", Some("r" | "read"), _) | ("write", Some("w" | "write"), _) => Some("long-fork"),
                // With the key, or under it.
                ("insert", _, [_, pair]) if is_row(pair.as_sequence().unwrap_or(argument)) => {
                    Some("write-skew")
                }
                _ => None,
            }
        });
        // A priority queue may hold such pairs, too.
        let has_only_insertions = || operations.iter().all(|operation| operation.f() == "insert");
        let shown = shown.filter(|name| *name != "write-skew" || has_only_insertions());
        shown.or_else(|| causal_reverse::is_shown_by(operations).then_some(causal_reverse::NAME))
    }
}

impl Checker for Specification {
    fn name(&self) -> &str {
        self.row.name
    }

    fn check(&self, history: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let mut findings = Findings::default();
        for (key, operations) in history.by_key() {
            findings.key = key.map_or_else(String::new, |key| format!("key {key}: "));
            (self.row.check)(&operations, &self.initial.under(key), &mut findings)?;
        }
        Ok(findings.verdict(self.row.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_order_of_names_and_no_model_has_one_of_them() {
        assert!(SPECIFICATIONS.is_sorted_by(|a, b| a.name < b.name));
        let models = crate::models::MODELS.iter().map(|entry| entry.name);
        assert_eq!(models.filter(|name| SPECIFICATIONS.iter().any(|row| row.name == *name)).count(), 0);
        assert!(SPECIFICATIONS.iter().all(|row| row.functions.is_sorted()));
    }
}
