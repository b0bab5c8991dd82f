//! An in-memory map for testing the whole pipeline without a cluster. Linearizable unless a bug is
//! enabled. O(log keys) per operation.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use labrys_history::Value;

use crate::additions::{Addition, DEQUEUE};
use crate::bank::{self, BankOp};
use crate::conditional::{ETAG, IF_MATCH};
use crate::kafka::{FETCH, PRODUCE};
use crate::lease::{self, LEASE_UNKNOWN, LeaseOp};
use crate::lock::{HELD, LockOp, NOT_HOLDER};
use crate::register::{PRECONDITION_FAILED, RegisterOp};
use crate::shared::Shared;
use crate::transactions::{Action, TransactionStep, completed, steps_of};
use crate::watch::{self, WatchOp};
use crate::write_skew::{NOT_EMPTY, row_of};
use crate::{Client, ClientFactory, Op, OpenError, Outcome, UNSUPPORTED_OPERATION};

/// A deliberate bug in the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Breakage {
    /// No bug: the map is linearizable.
    #[default]
    None,
    /// Reads return the key's previous value.
    StaleReads,
    /// Preconditions are ignored: compare-and-set always succeeds, locks are granted to everyone
    /// and not checked on writes, and rows are inserted even if one exists.
    SetsWithoutComparing,
}

/// The map, which is also its own client. Clones share state. Locks never expire, and leases only
/// in [`InMemory::perform_at`].
#[derive(Clone, Debug)]
pub struct InMemory(Shared<State>);

#[derive(Debug, Default)]
struct State {
    breakage: Breakage,
    /// Current and previous value of each key.
    registers: BTreeMap<Option<Value>, (Value, Value)>,
    now_ns: u64,
    /// Live leases, by ID.
    leases: BTreeMap<u64, Lease>,
    /// Token of each held lock.
    locks: BTreeMap<Option<Value>, u64>,
    /// Most recently issued lease ID or token.
    last_id: u64,
    /// Values sent to each key, in order.
    sent: BTreeMap<Option<Value>, Vec<Value>>,
}

#[derive(Debug)]
struct Lease {
    key: Option<Value>,
    ttl_ms: u64,
    renewed_ns: u64,
}

impl InMemory {
    /// Creates an empty map with the given bug.
    pub fn new(breakage: Breakage) -> InMemory {
        InMemory(Shared::new(State { breakage, ..State::default() }))
    }

    /// Returns the current value of `key`.
    pub fn get(&self, key: Option<&Value>) -> Value {
        self.0.lock().current(&key.cloned())
    }

    /// Ends the leases that have expired by the time `now_ns`, and executes `op`.
    pub fn perform_at(&self, now_ns: u64, op: &Op) -> Outcome {
        let mut state = self.0.lock();
        state.now_ns = now_ns;
        let State { leases, registers, .. } = &mut *state;
        leases.retain(|_, lease| {
            let is_live = now_ns.saturating_sub(lease.renewed_ns) / 1_000_000 <= lease.ttl_ms;
            if !is_live {
                registers.remove(&lease.key);
            }
            is_live
        });
        drop(state);
        self.perform(op)
    }

    /// Executes `op` atomically.
    pub fn perform(&self, op: &Op) -> Outcome {
        let mut state = self.0.lock();
        if let Some(steps) = steps_of(op) {
            return state.transact(steps);
        }
        let if_match = op.fields.iter().find(|(name, _)| **name == *IF_MATCH).map(|(_, etag)| etag);
        match (&*op.f, if_match) {
            ("get", _) => return with_etag(state.read(&op.key)),
            ("create", _) => return state.write_if(op, &Value::Nil),
            ("put", Some(etag)) => return state.write_if(op, etag),
            (PRODUCE | FETCH, _) => return Outcome::Ok(state.apply_to_log(op)),
            _ => {}
        }
        if let Some(lease_op) = LeaseOp::parse(op) {
            return state.apply_to_lease(op, lease_op).map_or(fail(LEASE_UNKNOWN), Outcome::Ok);
        }
        if let Some(lock_op) = LockOp::parse(op) {
            return state.apply_to_lock(op, lock_op);
        }
        if let Some(watch_op) = WatchOp::parse(op) {
            return state.apply_to_watch(op, watch_op);
        }
        if let Some(bank_op) = BankOp::parse(op) {
            return state.apply_to_bank(op, bank_op);
        }
        if let Some(addition) = Addition::parse(op) {
            return state.add(op, addition);
        }
        if let Some(row) = row_of(op) {
            return state.insert(op, row);
        }
        if *op.f == *DEQUEUE {
            return Outcome::Ok(state.dequeue(&op.key));
        }
        match RegisterOp::parse(op) {
            Some(register_op) => state.apply(op, register_op),
            None => fail(UNSUPPORTED_OPERATION),
        }
    }
}

#[async_trait]
impl ClientFactory for InMemory {
    async fn open(&self, _: u64, _: usize) -> Result<Box<dyn Client>, OpenError> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl Client for InMemory {
    async fn invoke(&mut self, op: &Op, _: Duration) -> Outcome {
        self.perform(op)
    }
}

impl State {
    /// Returns the result, or `None` if the lease is unknown.
    fn apply_to_lease(&mut self, op: &Op, lease_op: LeaseOp) -> Option<Value> {
        match lease_op {
            LeaseOp::Grant { ttl_ms } => {
                self.last_id += 1;
                self.leases
                    .insert(self.last_id, Lease { key: None, ttl_ms, renewed_ns: self.now_ns });
                return Some(lease::granted(self.last_id, ttl_ms));
            }
            LeaseOp::Put { lease, value } => {
                self.leases.get_mut(&lease)?.key.clone_from(&op.key);
                self.write(&op.key, value);
            }
            LeaseOp::KeepAlive { lease } => self.leases.get_mut(&lease)?.renewed_ns = self.now_ns,
            LeaseOp::Revoke { lease } => {
                self.registers.remove(&self.leases.remove(&lease)?.key);
            }
        }
        Some(op.value.clone())
    }

    fn apply_to_lock(&mut self, op: &Op, lock_op: LockOp) -> Outcome {
        let holder = self.locks.get(&op.key).copied();
        let checks_preconditions = self.breakage != Breakage::SetsWithoutComparing;
        match lock_op {
            LockOp::Acquire { .. } if holder.is_some() && checks_preconditions => fail(HELD),
            LockOp::Acquire { .. } => {
                self.last_id += 1;
                self.locks.insert(op.key.clone(), self.last_id);
                Outcome::Ok(Value::Int(self.last_id.cast_signed()))
            }
            LockOp::Write { token, .. } if holder != Some(token) && checks_preconditions => {
                fail(NOT_HOLDER)
            }
            LockOp::Write { value, .. } => {
                self.write(&op.key, value);
                Outcome::Ok(op.value.clone())
            }
            LockOp::Release { token } if holder == Some(token) => {
                self.locks.remove(&op.key);
                Outcome::Ok(op.value.clone())
            }
            LockOp::Release { .. } => fail(NOT_HOLDER),
        }
    }

    fn apply_to_watch(&mut self, op: &Op, watch_op: WatchOp) -> Outcome {
        let known = match watch_op {
            WatchOp::Poll { known, .. } => known,
            WatchOp::Send(value) => {
                self.sent.entry(op.key.clone()).or_default().push(value);
                return Outcome::Ok(op.value.clone());
            }
        };
        let sent = self.sent.get(&op.key).map(Vec::as_slice).unwrap_or_default();
        let seen = sent.len().saturating_sub(usize::from(self.breakage == Breakage::StaleReads));
        let later = sent[..seen].iter().skip(usize::try_from(known).unwrap_or(usize::MAX));
        Outcome::Ok(watch::delivered(known, later.map(|value| (value.clone(), Value::Nil))))
    }

    fn write_if(&mut self, op: &Op, etag: &Value) -> Outcome {
        if self.current(&op.key) != *etag && self.breakage != Breakage::SetsWithoutComparing {
            return fail(PRECONDITION_FAILED);
        }
        self.write(&op.key, op.value.clone());
        with_etag(op.value.clone())
    }

    fn apply_to_log(&mut self, op: &Op) -> Value {
        let log = self.read(&op.key);
        let records = (0..).zip(log.as_sequence().unwrap_or_default());
        if *op.f == *PRODUCE {
            self.write(&op.key, with_element(&log, op.value.clone()));
            return Value::Int(records.last().map_or(0, |(offset, _)| offset + 1));
        }
        let records = records.filter(|(offset, _)| Some(*offset) >= op.value.as_int());
        let pairs =
            records.map(|(offset, value)| Value::vector(vec![Value::Int(offset), value.clone()]));
        Value::vector(pairs.collect::<Vec<_>>())
    }

    fn current(&self, key: &Option<Value>) -> Value {
        self.registers.get(key).map_or(Value::Nil, |(now, _)| now.clone())
    }

    fn read(&self, key: &Option<Value>) -> Value {
        let (now, before) = self.registers.get(key).cloned().unwrap_or_default();
        if self.breakage == Breakage::StaleReads { before } else { now }
    }

    fn write(&mut self, key: &Option<Value>, value: Value) {
        let before = self.current(key);
        self.registers.insert(key.clone(), (value, before));
    }

    fn add(&mut self, op: &Op, addition: Addition) -> Outcome {
        match addition {
            Addition::Number(number) => self.increase(&op.key, number),
            Addition::Element(element) => {
                let list = self.current(&op.key);
                self.write(&op.key, with_element(&list, element));
            }
            Addition::Identifier => {
                let last = self.read(&op.key).as_int().unwrap_or(0);
                let next = Value::Int(last.saturating_add(1));
                self.write(&op.key, next.clone());
                return Outcome::Ok(next);
            }
        }
        Outcome::Ok(op.value.clone())
    }

    fn insert(&mut self, op: &Op, row: i64) -> Outcome {
        if !self.read(&op.key).is_nil() && self.breakage != Breakage::SetsWithoutComparing {
            return fail(NOT_EMPTY);
        }
        self.write(&op.key, Value::Int(row));
        Outcome::Ok(op.value.clone())
    }

    fn dequeue(&mut self, key: &Option<Value>) -> Value {
        let queue = self.read(key);
        let Some((first, rest)) = queue.as_sequence().and_then(<[Value]>::split_first) else {
            return Value::Nil;
        };
        self.write(key, Value::vector(rest.to_vec()));
        first.clone()
    }

    fn increase(&mut self, key: &Option<Value>, by: i64) {
        let before = self.current(key).as_int().unwrap_or(0);
        self.write(key, Value::Int(before.saturating_add(by)));
    }

    /// Executes a bank operation. Each account is stored as its difference from the initial
    /// balance.
    fn apply_to_bank(&mut self, op: &Op, bank_op: BankOp) -> Outcome {
        let key = |account: &Value| {
            Some(Value::vector(vec![op.key.clone().unwrap_or_default(), account.clone()]))
        };
        Outcome::Ok(match bank_op {
            BankOp::Transfer { from, to, amount } => {
                self.increase(&key(&from), amount.saturating_neg());
                self.increase(&key(&to), amount);
                op.value.clone()
            }
            BankOp::Read(initial) => {
                let deltas = initial.iter().map(|(account, _)| self.read(&key(account))).collect();
                bank::balances(initial, deltas)
            }
        })
    }

    fn apply(&mut self, op: &Op, register_op: RegisterOp) -> Outcome {
        let key = &op.key;
        match register_op {
            RegisterOp::Read => Outcome::Ok(match self.read(key) {
                Value::Nil => op.value.clone(),
                value => value,
            }),
            RegisterOp::Write(value) => {
                self.write(key, value.clone());
                Outcome::Ok(value)
            }
            RegisterOp::CompareAndSet { expected, new } => {
                let now = self.current(key);
                if now != expected && self.breakage != Breakage::SetsWithoutComparing {
                    return fail(PRECONDITION_FAILED);
                }
                self.write(key, new.clone());
                Outcome::Ok(Value::vector(vec![expected, new]))
            }
        }
    }

    fn transact(&mut self, steps: Vec<TransactionStep>) -> Outcome {
        let mut seen = Vec::new();
        for TransactionStep { action, key, value } in &steps {
            let key = Some(key.clone());
            match action {
                Action::Read => seen.push(self.read(&key)),
                Action::Append => {
                    let list = self.current(&key);
                    self.write(&key, with_element(&list, value.clone()));
                }
                Action::Write => self.write(&key, value.clone()),
            }
        }
        Outcome::Ok(completed(steps, seen))
    }
}

fn fail(error: &str) -> Outcome {
    Outcome::Fail { error: Value::keyword(error) }
}

/// Returns `ok` with `value` and its ETag. Written values are unique, so the value itself serves as
/// the ETag.
fn with_etag(value: Value) -> Outcome {
    Outcome::WithFields(Box::new(Outcome::Ok(value.clone())), vec![(ETAG.into(), value)])
}

/// Returns `list` with `element` appended. Nil counts as an empty list.
fn with_element(list: &Value, element: Value) -> Value {
    let elements = list.as_sequence().unwrap_or_default().iter().cloned();
    Value::vector(elements.chain([element]).collect::<Vec<Value>>())
}
