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

use labrys_history::{Completion, Operation, Text, Value};

use super::findings::Findings;
use crate::check::CheckError;
use crate::linearizable::Initial;
use crate::models::{balances, unknown_function, without_balance, wrong_initial, wrong_result};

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
    for operation in operations {
        match operation.f() {
            "transfer" => continue,
            "read" => {}
            _ => return Err(unknown_function(NAME, operation, "read, transfer").into()),
        }
        let Completion::Ok { value, .. } = operation.completion() else { continue };
        if value.is_nil() {
            continue;
        }
        let balances = balances(value)
            .ok_or_else(|| wrong_result(NAME, operation, "the balances {0 50, 1 50}", value))?;
        findings.observe(1);
        if let Some(account) = without_balance(value).iter().find(|account| !initially_nil.contains(account))
        {
            findings.add("nil-balance", &[operation], &format!("account {account} has no balance"));
            continue;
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
