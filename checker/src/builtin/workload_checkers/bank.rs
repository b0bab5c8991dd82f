//! The `bank` checker: transfers preserve the total of all balances. Snapshot isolation suffices
//! for this. The `accounts` model requires linearizability, so it also detects lost transfers.
//!
//! | operation | completion | meaning |
//! | --- | --- | --- |
//! | `transfer {:from a, :to b, :amount n}` | any | may have moved `n` from `a` to `b` |
//! | `read` | `ok {a balance, b balance, …}` | a snapshot of all balances |
//!
//! The initial value is the total, or a map of balances. `{:total 100, :negative-balances true}`
//! allows negative balances. Without an initial value, the first read determines the total.
//!
//! In a run of Labrys, the final reads must also show every acknowledged transfer. Otherwise a
//! system that stores nothing would pass.
//!
//! If at most three transfers have an amount that explains a lost transfer or the first wrong
//! total, the message names these *matching transfers*. They are a hint for the reader, and never
//! affect the verdict.

use std::collections::BTreeSet;

use labrys_history::{Completion, Operation, Text, Value};

use crate::builtin::declaration::{
    Clients, Declaration, Detection, Inference, InitialValue, Keys, Property, Texts, Time,
};
use crate::builtin::models::accounts::ACCOUNTS;
use crate::builtin::models::{account, balances, without_balance};
use crate::builtin::violations::Violations;
use crate::types::checker::CheckError;
use crate::types::initial::Initial;
use crate::types::verdict::Anomaly;

pub(crate) static BANK: Declaration = Declaration {
    name: "bank",
    description: "transfer, read of all balances: the total is constant; --initial TOTAL \
        (default: taken from the first read)",
    functions: ACCOUNTS.functions,
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::MapOrObserved("the first read shows the right total"),
    inference: Inference::ByChecker { shows_earlier_state: |_| false },
    time: Time::Ignored,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits {
        only_if: |operations| transfers(operations).next().is_some(),
        yields_to: &[&ACCOUNTS],
    },
    property: Property::Workload { check, implied_by: Some(&ACCOUNTS) },
    not_checked: &["the effect of each transfer on later reads (--model accounts)"],
};

/// With more matching transfers than this, a message names none.
const MAX_MATCHING: usize = 3;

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
            _ if has_options => match total {
                None | Some(Value::Nil) => None,
                Some(total) => Some(i128::from(total.as_int()?)),
            },
            _ => Some(sum(&balances(initial)?)),
        };
        Some(Rules { total, allows_negative: negative == Some(&Value::Bool(true)) })
    }
}

fn sum(balances: &[(Text, i64)]) -> i128 {
    balances.iter().map(|(_, balance)| i128::from(*balance)).sum()
}

fn check(
    operations: &[Operation<'_>],
    initial: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let initial = &initial.of(None);
    let expected = "a sum such as 100, or the balances {0 50, 1 50}";
    let mut rules = Rules::of(initial).ok_or_else(|| BANK.wrong_initial(expected, initial))?;
    let initially_nil = without_balance(initial);
    let named = transfers(operations)
        .flat_map(|transfer| ["from", "to"].map(|end| transfer.value().get(end)));
    let transferring: BTreeSet<Text> = named.flatten().map(account).collect();
    let mut first_read: Option<BTreeSet<Text>> = None;
    let mut totals = Vec::new();
    let mut negatives = Vec::new();
    for operation in operations {
        match operation.f() {
            "transfer" => continue,
            "read" => {}
            _ => return Err(BANK.unknown_function(operation).into()),
        }
        let Some(value) = operation.result() else { continue };
        let balances = balances(value)
            .ok_or_else(|| BANK.wrong_result(operation, "the balances {0 50, 1 50}", value))?;
        violations.observe(1);
        if let Some(account) =
            without_balance(value).iter().find(|account| !initially_nil.contains(account))
        {
            violations.add(
                Anomaly::MissingBalance,
                &[operation],
                &format!("account {account} has no balance"),
            );
            continue;
        }
        if balances.is_empty() && has_transfer_before(operations, operation) {
            violations.add(
                Anomaly::MissingBalance,
                &[operation],
                "a read found no accounts after a successful transfer",
            );
        }
        if balances.is_empty() && rules.total.is_none() {
            continue;
        }
        if violations.is_final(operation) {
            check_final_read(operations, operation, &balances, violations);
        }
        let known = first_read
            .get_or_insert_with(|| balances.iter().map(|(name, _)| name.clone()).collect());
        let is_new = |(name, balance): &&(Text, i64)| {
            *balance != 0 && !known.contains(name) && !transferring.contains(name)
        };
        if let Some((name, _)) = balances.iter().find(is_new)
            && !known.is_empty()
        {
            let message = format!(
                "account {name} is neither in the first read nor in any transfer, but has a balance"
            );
            violations.add(Anomaly::UnexpectedAccount, &[operation], &message);
        }
        let total = sum(&balances);
        rules.total.get_or_insert(total);
        totals.push((operation, total));
        let negative = if rules.allows_negative {
            None
        } else {
            balances.iter().find(|(_, balance)| *balance < 0)
        };
        negatives.extend(negative.map(|(_, balance)| (operation, *balance)));
    }
    if let Some(expected) = rules.total {
        check_totals(operations, totals, expected, violations);
    }
    // Negative balances come last, so that a read that also has a wrong total is reported for that.
    for (read, balance) in negatives {
        let allowed = "If that is allowed, use --initial '{:negative-balances true}'";
        violations.add(
            Anomaly::NegativeBalance,
            &[read],
            &format!("an account had the balance {balance}. {allowed}"),
        );
    }
    Ok(())
}

/// Compares the total of each read with `expected`. For the first wrong read to complete, also says
/// what happened since the last correct one.
fn check_totals(
    operations: &[Operation<'_>],
    mut totals: Vec<(&Operation<'_>, i128)>,
    expected: i128,
    violations: &mut Violations,
) {
    totals.sort_by_key(|(read, _)| read.completed_at());
    let first_wrong = totals.iter().position(|(_, total)| *total != expected);
    for (position, (read, total)) in
        totals.iter().enumerate().filter(|(_, (_, total))| *total != expected)
    {
        let mut message = format!("the sum of all balances was {total} instead of {expected}");
        let mut context = Vec::new();
        if Some(position) == first_wrong {
            let mut correct = totals[..position].iter().map(|(correct, _)| correct);
            let last_correct =
                correct.rfind(|correct| correct.completed_at() < Some(read.invoked_at()));
            message.extend(
                last_correct.map(|correct| {
                    format!(". It was still correct in #{}", correct.invoke_index())
                }),
            );
            let since = last_correct.map_or(0, |correct| correct.invoked_at());
            context.extend(last_correct.map(|correct| correct.invoke_index()));
            let (hint, named) =
                name_matching(&half_applied(operations, since, read, total - expected));
            message += &hint;
            context.extend(named);
        }
        violations.add_with_context(Anomaly::WrongTotal, &[read], &message, context);
    }
}

fn transfers<'a, 'h>(operations: &'a [Operation<'h>]) -> impl Iterator<Item = &'a Operation<'h>> {
    operations.iter().filter(|operation| operation.f() == "transfer")
}

fn amount(transfer: &Operation<'_>) -> i128 {
    transfer.value().get("amount").and_then(Value::as_int).unwrap_or(0).into()
}

/// Returns how much `transfer` adds to the account `name`.
fn change(transfer: &Operation<'_>, name: &Text) -> i128 {
    let is_at = |end: &str| {
        i128::from(transfer.value().get(end).is_some_and(|other| account(other) == *name))
    };
    (is_at("to") - is_at("from")) * amount(transfer)
}

/// Returns the transfers that ran between the time `since` and the end of `read`, and that would
/// change the total by `difference` if they reached only one of their accounts. O(n).
fn half_applied<'a, 'h>(
    operations: &'a [Operation<'h>],
    since: u64,
    read: &Operation<'_>,
    difference: i128,
) -> Vec<&'a Operation<'h>> {
    let matches = |transfer: &&Operation<'_>| {
        let may_end_since = transfer.is_unknown() || transfer.completed_at() >= Some(since);
        amount(transfer).abs() == difference.abs()
            && Some(transfer.invoked_at()) < read.completed_at()
            && may_end_since
    };
    transfers(operations).filter(matches).collect()
}

/// Returns a sentence that names the `matching` transfers, and their indexes; or nothing if there
/// are none or too many.
fn name_matching(matching: &[&Operation<'_>]) -> (String, Vec<u64>) {
    if !(1..=MAX_MATCHING).contains(&matching.len()) {
        return (String::new(), Vec::new());
    }
    let describe = |transfer: &&Operation<'_>| {
        let [from, to] =
            ["from", "to"].map(|end| account(transfer.value().get(end).unwrap_or(&Value::Nil)));
        let outcome = match transfer.completion() {
            Completion::Ok { .. } => "acknowledged",
            Completion::Fail { .. } => "failed",
            Completion::Info { .. } => "outcome unknown",
        };
        format!(
            "#{} ({} from {from} to {to}, {outcome})",
            transfer.invoke_index(),
            amount(transfer)
        )
    };
    let names = matching.iter().map(describe).collect::<Vec<_>>().join(" or ");
    (
        format!(". The difference matches transfer {names}"),
        matching.iter().map(|transfer| transfer.invoke_index()).collect(),
    )
}

fn has_transfer_before(operations: &[Operation<'_>], read: &Operation<'_>) -> bool {
    transfers(operations)
        .any(|transfer| transfer.is_ok() && transfer.completed_at() < Some(read.invoked_at()))
}

/// Checks each balance in a final read. It must lie in the range that results from the initial
/// balance, all transfers acknowledged before the read, and any of the other transfers that did not
/// fail. The read's argument gives the initial balances.
fn check_final_read(
    operations: &[Operation<'_>],
    read: &Operation<'_>,
    found: &[(Text, i64)],
    violations: &mut Violations,
) {
    for (name, initial) in balances(read.value()).unwrap_or_default() {
        let mut least = i128::from(initial);
        let mut most = i128::from(initial);
        for transfer in transfers(operations) {
            let change = change(transfer, &name);
            match transfer.completion() {
                Completion::Fail { .. } => {}
                Completion::Ok { .. } if transfer.completed_at() < Some(read.invoked_at()) => {
                    (least, most) = (least + change, most + change)
                }
                Completion::Ok { .. } | Completion::Info { .. } => {
                    (least, most) = (least + change.min(0), most + change.max(0))
                }
            }
        }
        let balance =
            found.iter().find(|(other, _)| *other == name).map_or(0, |(_, balance)| *balance);
        let is_possible = |added: i128| (least..=most).contains(&(i128::from(balance) + added));
        if !is_possible(0) {
            let expected =
                if least == most { least.to_string() } else { format!("{least} to {most}") };
            // The account may have missed an acknowledged transfer, or received a failed one.
            let earlier = transfers(operations)
                .filter(|transfer| transfer.completed_at() < Some(read.invoked_at()));
            let matching = earlier.filter(|transfer| match transfer.completion() {
                Completion::Ok { .. } => is_possible(change(transfer, &name)),
                Completion::Fail { .. } => is_possible(-change(transfer, &name)),
                Completion::Info { .. } => false,
            });
            let (hint, context) = name_matching(&matching.collect::<Vec<_>>());
            let message = format!(
                "account {name} ended with {balance}, but the transfers leave it with \
                 {expected}{hint}"
            );
            return violations.add_with_context(Anomaly::LostTransfer, &[read], &message, context);
        }
    }
}
