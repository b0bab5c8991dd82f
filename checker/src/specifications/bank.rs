//! Transfers between accounts: each read of all balances shows the same sum. Snapshot isolation is enough for that. The model `accounts` asks for
//! linearizability, so it also finds a transfer that was lost.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `transfer {:from a, :to b, :amount n}` | any | `n` may have gone from `a` to `b` |
//! | `read` | `ok {a balance, b balance, …}` | the balances of all accounts at one moment |
//!
//! The initial value is the sum, or a map of the balances; `{:total 100, :negative-balances true}` allows balances below 0. Without it the first
//! read says the sum.

use labrys_history::{Completion, Operation, Text, Value};

use super::findings::Findings;
use crate::check::CheckError;
use crate::linearizable::Initial;
use crate::models::{balances, unknown_function, without_balance, wrong_initial, wrong_result};

const NAME: &str = "bank";

/// What must be true of all balances.
struct Rules {
    total: Option<i128>,
    may_be_negative: bool,
}

impl Rules {
    fn of(initial: &Value) -> Option<Rules> {
        let negative = initial.get("negative-balances");
        let total = initial.get("total");
        let of_options = negative.is_some() || total.is_some();
        let total = match initial {
            Value::Nil => None,
            Value::Int(total) => Some(i128::from(*total)),
            _ if of_options => total.and_then(Value::as_int).map(i128::from),
            _ => Some(sum(&balances(initial)?)),
        };
        Some(Rules { total, may_be_negative: negative == Some(&Value::Bool(true)) })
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
    let without_at_first = without_balance(initial);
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
        if let Some(account) =
            without_balance(value).iter().find(|account| !without_at_first.contains(account))
        {
            findings.add("nil-balance", &[operation], &format!("account {account} has no balance"));
            continue;
        }
        let total = sum(&balances);
        let right = *rules.total.get_or_insert(total);
        if total != right {
            let what = format!("the sum of all balances was {total} instead of {right}");
            findings.add("wrong-total", &[operation], &what);
        }
        if let Some((_, negative)) =
            balances.iter().find(|(_, balance)| *balance < 0).filter(|_| !rules.may_be_negative)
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
