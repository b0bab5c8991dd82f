//! The `bank` checker: transfers preserve the total of all balances. Snapshot isolation suffices for this.
//! The `accounts` model requires linearizability, so it also detects lost transfers.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `transfer {:from a, :to b, :amount n}` | any | may have moved `n` from `a` to `b` |
//! | `read` | `ok {a balance, b balance, …}` | a snapshot of all balances |
//!
//! The initial value is the total, or a map of balances. `{:total 100, :negative-balances true}` allows
//! negative balances. Without an initial value, the first read determines the total.
//!
//! In a run of Labrys, the final reads must also show every acknowledged transfer. Otherwise a system that stores nothing would pass.

use std::collections::BTreeSet;

use labrys_history::{Completion, Operation, Text, Value};

use super::findings::Findings;
use crate::checker::CheckError;
use crate::initial::Initial;
use crate::models::{account, balances, unknown_function, without_balance, wrong_initial, wrong_result};

const NAME: &str = "bank";

/// The invariants on the balances.
struct Rules {
    total: Option<i128>,
    allows_negative: bool,
}

impl Rules {
    fn of(initial: &Value) -> Option<Rules> {
        let negative = initial.get("negative-balances");
        let total = initial.get("total");
        let has_options = negative.is_some() || total.is_some();
        let total = match initial {
            Value::Nil => None,
            Value::Int(total) => Some(i128::from(*total)),
            _ if has_options => total.and_then(Value::as_int).map(i128::from),
            _ => Some(sum(&balances(initial)?)),
        };
        Some(Rules { total, allows_negative: negative == Some(&Value::Bool(true)) })
    }
}

fn sum(balances: &[(Text, i64)]) -> i128 {
    balances.iter().map(|(_, balance)| i128::from(*balance)).sum()
}

pub(super) fn check(
    operations: &[Operation<'_>],
    initial: &Initial,
    findings: &mut Findings,
) -> Result<(), CheckError> {
    let initial = &initial.of(None);
    let expected = "a sum such as 100, or the balances {0 50, 1 50}";
    let mut rules = Rules::of(initial).ok_or_else(|| wrong_initial(NAME, expected, initial))?;
    let initially_nil = without_balance(initial);
    let transfers = operations.iter().filter(|operation| operation.f() == "transfer");
    let named = transfers.flat_map(|transfer| ["from", "to"].map(|end| transfer.value().get(end)));
    let transferring: BTreeSet<Text> = named.flatten().map(account).collect();
    let mut first_read: Option<BTreeSet<Text>> = None;
    for operation in operations {
        match operation.f() {
            "transfer" => continue,
            "read" => {}
            _ => return Err(unknown_function(NAME, operation, "read, transfer").into()),
        }
        let Completion::Ok { value, .. } = operation.completion() else { continue };
        let balances = balances(value)
            .ok_or_else(|| wrong_result(NAME, operation, "the balances {0 50, 1 50}", value))?;
        findings.observe(1);
        if let Some(account) = without_balance(value).iter().find(|account| !initially_nil.contains(account))
        {
            findings.add("nil-balance", &[operation], &format!("account {account} has no balance"));
            continue;
        }
        if balances.is_empty() && has_transfer_before(operations, operation) {
            findings.add("nil-balance", &[operation], "a read found no accounts after a successful transfer");
        }
        if balances.is_empty() && rules.total.is_none() {
            continue;
        }
        if findings.is_final(operation) {
            check_final_read(operations, operation, &balances, findings);
        }
        let known = first_read.get_or_insert_with(|| balances.iter().map(|(name, _)| name.clone()).collect());
        let is_new = |(name, balance): &&(Text, i64)| {
            *balance != 0 && !known.contains(name) && !transferring.contains(name)
        };
        if let Some((name, _)) = balances.iter().find(is_new).filter(|_| !known.is_empty()) {
            let message =
                format!("account {name} is neither in the first read nor in any transfer, but has a balance");
            findings.add("unexpected-account", &[operation], &message);
        }
        let total = sum(&balances);
        let expected_total = *rules.total.get_or_insert(total);
        if total != expected_total {
            let message = format!("the sum of all balances was {total} instead of {expected_total}");
            findings.add("wrong-total", &[operation], &message);
        }
        if let Some((_, negative)) =
            balances.iter().find(|(_, balance)| *balance < 0).filter(|_| !rules.allows_negative)
        {
            let allowed = "If that is allowed, use --initial '{:negative-balances true}'";
            findings.add(
                "negative",
                &[operation],
                &format!("an account had the balance {negative}. {allowed}"),
            );
        }
    }
    Ok(())
}

fn has_transfer_before(operations: &[Operation<'_>], read: &Operation<'_>) -> bool {
    let is_ok = |operation: &Operation<'_>| matches!(operation.completion(), Completion::Ok { .. });
    operations.iter().any(|operation| {
        operation.f() == "transfer" && is_ok(operation) && operation.completed_at() < Some(read.invoked_at())
    })
}

/// Checks each balance in a final read. It must lie in the range that results from the initial balance, all transfers
/// acknowledged before the read, and any of the other transfers that did not fail. The read's argument gives the initial
/// balances.
fn check_final_read(
    operations: &[Operation<'_>],
    read: &Operation<'_>,
    found: &[(Text, i64)],
    findings: &mut Findings,
) {
    for (name, initial) in balances(read.value()).unwrap_or_default() {
        let (mut least, mut most) = (i128::from(initial), i128::from(initial));
        for transfer in operations.iter().filter(|operation| operation.f() == "transfer") {
            let is_at =
                |end: &str| i128::from(transfer.value().get(end).is_some_and(|other| account(other) == name));
            let change = (is_at("to") - is_at("from"))
                * i128::from(transfer.value().get("amount").and_then(Value::as_int).unwrap_or(0));
            match transfer.completion() {
                Completion::Fail { .. } => {}
                Completion::Ok { .. } if transfer.completed_at() < Some(read.invoked_at()) => {
                    (least, most) = (least + change, most + change)
                }
                _ => (least, most) = (least + change.min(0), most + change.max(0)),
            }
        }
        let balance = found.iter().find(|(other, _)| *other == name).map_or(0, |(_, balance)| *balance);
        if !(least..=most).contains(&balance.into()) {
            let expected = if least == most { least.to_string() } else { format!("{least} to {most}") };
            let message =
                format!("account {name} ended with {balance}, but the transfers leave it with {expected}");
            return findings.add("lost-transfer", &[read], &message);
        }
    }
}
