//! Locks with fencing tokens. Each acquisition of a lock has its own lease, and a write is a
//! transaction conditional on holding the lock.

use labrys_history::Value;
use labrys_store::client::Success;
use labrys_store::client::logic::Request;
use labrys_store::machine::{Condition, Done, LockToken, Operation, Step, Transaction};
use labrys_workloads::lease::LEASE_UNKNOWN;
use labrys_workloads::lock::{HELD, LockOp, NOT_HOLDER};
use labrys_workloads::{Op, Outcome};

use super::client::{Next, encode, key_of};

/// Returns the next step of a lock operation, given the store's replies so far.
pub(super) fn next(op: &Op, lock_op: LockOp, replies: &[Success]) -> Next {
    let name = key_of(op);
    let send = |operation| Next::Send(Request::Write(operation));
    let replies = replies.iter().filter_map(|reply| match reply {
        Success::Written(written) => Some(&written.done),
        _ => None,
    });
    let replies: Vec<&Done> = replies.collect();
    match (lock_op, &replies[..]) {
        (LockOp::Acquire { ttl_ms }, []) => send(Operation::GrantLease { ttl_ms }),
        (LockOp::Acquire { .. }, [Done::LeaseGranted { lease }]) => {
            send(Operation::AcquireLock { name, lease: *lease })
        }
        (LockOp::Acquire { .. }, [_, Done::LockAcquired { token }]) => {
            Next::Done(Outcome::Ok(Value::Int(token.0.cast_signed())))
        }
        (LockOp::Acquire { .. }, [_, Done::LockBusy { .. }]) => Next::fail(HELD),
        // The lease has already expired.
        (LockOp::Acquire { .. }, [_, _]) => Next::fail(LEASE_UNKNOWN),
        (LockOp::Acquire { .. }, _) => Next::fail("too-many-leases"),
        (LockOp::Write { token, value }, []) => match encode(&value) {
            Ok(value) => {
                let conditions =
                    vec![Condition::LockHeld { name: name.clone(), token: LockToken(token) }];
                let then = vec![Step::Put { key: name, value, lease: None }];
                send(Operation::Transaction(Transaction {
                    conditions,
                    then,
                    otherwise: Vec::new(),
                }))
            }
            Err(unsent) => Next::Done(unsent),
        },
        (LockOp::Release { token }, []) => {
            send(Operation::ReleaseLock { name, token: LockToken(token) })
        }
        (_, [Done::Transaction { held: true, .. } | Done::LockReleased]) => {
            Next::Done(Outcome::Ok(op.value.clone()))
        }
        _ => Next::fail(NOT_HOLDER),
    }
}

#[cfg(test)]
mod tests {
    use labrys_raft::{Defect, Defects};

    use super::*;
    use crate::clients::reference_store::TransactionMode;
    use crate::clients::reference_store::one_replica::Store;

    /// Runs an operation on the lock of key 3.
    fn run(store: &mut Store, f: &str, value: Value) -> Outcome {
        store.run(Op::new(f, value).on_key(Value::Int(3)), TransactionMode::OneShot)
    }

    fn write(token: i64, value: i64) -> Value {
        Value::vector(vec![Value::Int(token), Value::Int(value)])
    }

    #[test]
    fn only_the_holder_writes_and_each_acquisition_has_a_greater_token() {
        let mut store = Store::new(Defects::NONE);
        let fail = |error: &str| Outcome::Fail { error: Value::keyword(error) };
        let ttl = Value::Int(1_000);
        assert_eq!(run(&mut store, "acquire", ttl.clone()), Outcome::Ok(Value::Int(1)));
        assert_eq!(run(&mut store, "acquire", ttl.clone()), fail(HELD));
        assert_eq!(run(&mut store, "write-if-held", write(1, 7)), Outcome::Ok(write(1, 7)));
        assert_eq!(run(&mut store, "release", Value::Int(1)), Outcome::Ok(Value::Int(1)));
        assert_eq!(run(&mut store, "release", Value::Int(1)), fail(NOT_HOLDER));
        assert_eq!(run(&mut store, "acquire", ttl), Outcome::Ok(Value::Int(2)));
        assert_eq!(run(&mut store, "write-if-held", write(1, 8)), fail(NOT_HOLDER));
        assert_eq!(run(&mut store, "read", Value::Nil), Outcome::Ok(Value::Int(7)));
    }

    #[test]
    fn without_fencing_everyone_writes() {
        let defects: Defects = [Defect::LockWithoutFencing].into_iter().collect();
        let mut store = Store::new(defects);
        assert_eq!(run(&mut store, "write-if-held", write(5, 8)), Outcome::Ok(write(5, 8)));
    }
}
