//! The `bank` workload: transfers between accounts, and reads of all balances, whose sum never changes.
//!
//! Groups of threads, each with the accounts of a key of its own. Half of the operations reads all balances. At the beginning all accounts have the
//! same balance, and more than all transfers together could take from it: so no transfer has to be refused.
//!
//! Functions and values in the history:
//!
//! | f | invoked with | `ok` with |
//! | --- | --- | --- |
//! | `transfer` | `{"from" account "to" account "amount" number}` | the same |
//! | `read` | the balances at the beginning: `{account number …}` | the balances of all accounts at one moment |
//!
//! What is checked is the specification `bank`. Snapshot isolation is enough for it.

use labrys_history::Value;
use labrys_seed::{Rng, Seed};
use rand::Rng as _;

use super::{Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{GeneratorExt, from_fn, mix_weighted, repeat};

pub(crate) const NAME: &str = "bank";

const ACCOUNTS: [&str; 5] = ["a", "b", "c", "d", "e"];
/// The most that a transfer takes.
const LARGEST_AMOUNT: i64 = 5;

/// An operation on accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the table above has them")]
pub enum BankOp {
    /// One account shall have less, and the other one more.
    Transfer { from: Value, to: Value, amount: i64 },
    /// How much has each account? These are the balances at the beginning.
    Read(Vec<(Value, Value)>),
}

impl BankOp {
    /// What `op` asks for; `None` if it is not an operation on accounts.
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

/// What a read is `ok` with, if these are the balances at the beginning, and how much more each account has now.
pub fn balances(beginning: Vec<(Value, Value)>, more: Vec<Value>) -> Value {
    let number = |value: &Value| value.as_int().unwrap_or(0);
    let accounts = beginning.into_iter().zip(more);
    let now = accounts.map(|((account, balance), more)| {
        (account, Value::Int(number(&balance).saturating_add(number(&more))))
    });
    Value::map(now.collect::<Vec<(Value, Value)>>())
}

pub(crate) fn build(options: &WorkloadOptions) -> Workload {
    let balance = i64::try_from(options.ops_per_key).unwrap_or(i64::MAX).saturating_mul(LARGEST_AMOUNT);
    let beginning = ACCOUNTS.map(|account| (Value::from(account), Value::Int(balance)));
    let read = Op::new("read", Value::map(beginning.to_vec()));
    let last = read.clone();
    let operations = move |_: &Value, seed: Seed| {
        let transfers = from_fn(seed.fork("transfers"), transfer).boxed();
        mix_weighted(seed.fork("mix"), vec![(1, repeat(read.clone()).boxed()), (1, transfers)]).boxed()
    };
    options.key_by_key(NAME, operations, move |_| last.clone())
}

fn transfer(rng: &mut Rng) -> Op {
    let from = rng.random_range(0..ACCOUNTS.len());
    let to = (from + rng.random_range(1..ACCOUNTS.len())) % ACCOUNTS.len();
    let amount = rng.random_range(1..=LARGEST_AMOUNT);
    let accounts = [("from", Value::from(ACCOUNTS[from])), ("to", Value::from(ACCOUNTS[to]))];
    Op::new("transfer", Value::fields(accounts.into_iter().chain([("amount", Value::Int(amount))])))
}
