//! The `bank` workload: transfers between accounts, and reads of all balances, whose sum must never
//! change.
//!
//! Each group of threads works on the accounts of its own key. Half of the operations are reads.
//! All accounts start with the same balance, which is large enough that no transfer can overdraw
//! it.
//!
//! - `transfer` is invoked with `{"from" account "to" account "amount" number}`. It is `ok` with
//!   the same.
//! - `read` is invoked with the initial balances: `{account number …}`. It is `ok` with the
//!   balances of all accounts at one moment.
//!
//! Checked by the `bank` checker. Snapshot isolation is sufficient to pass.

use labrys_history::Value;
use labrys_seed::{Rng, Seed};
use rand::RngExt as _;

use super::{Update, Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{GeneratorExt, from_fn, mix_weighted, repeat};

pub(crate) const NAME: &str = "bank";

const ACCOUNTS: [&str; 5] = ["a", "b", "c", "d", "e"];
const MAX_AMOUNT: i64 = 5;

/// An operation on accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "see the table in the module documentation")]
pub enum BankOp {
    /// Moves `amount` from one account to another.
    Transfer { from: Value, to: Value, amount: i64 },
    /// Reads all balances. Carries the initial balances.
    Read(Vec<(Value, Value)>),
}

impl BankOp {
    /// Parses `op`, or returns `None` if it is not a bank operation.
    pub fn parse(op: &Op) -> Option<BankOp> {
        match (&*op.f, &op.value) {
            ("read", Value::Map(balances)) => Some(BankOp::Read(balances.to_vec())),
            ("transfer", transfer) => Some(BankOp::Transfer {
                from: transfer.get("from")?.clone(),
                to: transfer.get("to")?.clone(),
                amount: transfer.get("amount")?.as_int()?,
            }),
            _ => None,
        }
    }
}

/// Returns the result of a read, given the initial balances and each account's net change.
pub fn balances(initial: Vec<(Value, Value)>, deltas: Vec<Value>) -> Value {
    let number = |value: &Value| value.as_int().unwrap_or(0);
    let accounts = initial.into_iter().zip(deltas);
    let now = accounts.map(|((account, balance), delta)| {
        (account, Value::Int(number(&balance).saturating_add(number(&delta))))
    });
    Value::map(now.collect::<Vec<(Value, Value)>>())
}

/// Returns a read of all accounts, each of which starts with `balance`.
pub(crate) fn read(balance: i64) -> Op {
    Op::new(
        "read",
        Value::map(ACCOUNTS.map(|account| (Value::from(account), Value::Int(balance))).to_vec()),
    )
}

pub(crate) fn build(options: &WorkloadOptions) -> Workload {
    // The final phase makes one more transfer.
    let balance = i64::try_from(options.ops_per_key)
        .unwrap_or(i64::MAX)
        .saturating_add(1)
        .saturating_mul(MAX_AMOUNT);
    let read = read(balance);
    let last = read.clone();
    let operations = move |_: &Value, seed: Seed, _| {
        let transfers = from_fn(seed.fork("transfers"), transfer).boxed();
        mix_weighted(seed.fork("mix"), vec![(1, repeat(read.clone()).boxed()), (1, transfers)])
            .boxed()
    };
    options
        .per_key_workload(NAME, operations, move |_| last.clone())
        .updating_old_keys(options, Update::Add(|key, _| transfer_between(0, 1, 1).on_key(key)))
}

fn transfer(rng: &mut Rng) -> Op {
    let from = rng.random_range(0..ACCOUNTS.len());
    let to = (from + rng.random_range(1..ACCOUNTS.len())) % ACCOUNTS.len();
    transfer_between(from, to, rng.random_range(1..=MAX_AMOUNT))
}

fn transfer_between(from: usize, to: usize, amount: i64) -> Op {
    let accounts = [("from", Value::from(ACCOUNTS[from])), ("to", Value::from(ACCOUNTS[to]))];
    Op::new("transfer", Value::fields(accounts.into_iter().chain([("amount", Value::Int(amount))])))
}
