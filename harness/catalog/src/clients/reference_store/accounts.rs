//! Bank operations, run as transactions. Each account stores its difference from the initial
//! balance.

use std::ops::ControlFlow;

use bytes::Bytes;
use labrys_history::Value;
use labrys_store::client::Success;
use labrys_workloads::bank::{BankOp, balances};
use labrys_workloads::{Op, Outcome};

use super::client::{Next, key_of};
use super::transactions::{Access, Change, TransactionMode, run};

/// Returns the next step of a bank operation, given the store's replies so far.
pub(super) fn next(
    op: &Op,
    bank_op: BankOp,
    transactions: TransactionMode,
    replies: &[Success],
) -> Next {
    let key = |account: &Value| {
        Bytes::from(format!("{}/{account}", String::from_utf8_lossy(&key_of(op))))
    };
    let add =
        |account: &Value, amount| Access { key: key(account), change: Some(Change::Add(amount)) };
    let accesses = match &bank_op {
        BankOp::Transfer { from, to, amount } => {
            vec![add(from, amount.saturating_neg()), add(to, *amount)]
        }
        BankOp::Read(initial) => {
            initial.iter().map(|(account, _)| Access { key: key(account), change: None }).collect()
        }
    };
    match (run(accesses, transactions, replies), bank_op) {
        (ControlFlow::Break(next), _) => next,
        (ControlFlow::Continue(_), BankOp::Transfer { .. }) => {
            Next::Done(Outcome::Ok(op.value.clone()))
        }
        (ControlFlow::Continue(deltas), BankOp::Read(initial)) => {
            Next::Done(Outcome::Ok(balances(initial, deltas)))
        }
    }
}

#[cfg(test)]
mod tests {
    use labrys_raft::Defects;
    use labrys_store::machine::Isolation;

    use super::super::one_replica::Store;
    use super::*;

    #[test]
    fn a_transfer_changes_two_balances_and_not_their_sum() {
        let entry = |name: &str, value: Value| (Value::from(name), value);
        let initial = vec![entry("a", Value::Int(10)), entry("b", Value::Int(10))];
        let fields =
            [("from", Value::from("a")), ("to", Value::from("b")), ("amount", Value::Int(3))];
        let read = Op::new("read", Value::map(initial)).on_key(Value::Int(0));
        let transfer = Op::new("transfer", Value::fields(fields)).on_key(Value::Int(0));
        let mut store = Store::new(Defects::NONE);
        let modes =
            [TransactionMode::OneShot, TransactionMode::Interactive(Isolation::Serializable)];
        for (moved, mode) in [3, 6].into_iter().zip(modes) {
            assert_eq!(store.run(transfer.clone(), mode), Outcome::Ok(transfer.value.clone()));
            let now = vec![entry("a", Value::Int(10 - moved)), entry("b", Value::Int(10 + moved))];
            for mode in modes {
                assert_eq!(store.run(read.clone(), mode), Outcome::Ok(Value::map(now.clone())));
            }
        }
    }
}
