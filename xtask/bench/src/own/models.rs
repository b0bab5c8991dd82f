//! The models in Rust, written as a user would and without hints. `models/` has the same ones in Go
//! and Python.

use labrys_linearizability::{Model, Operation};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The balance with which each of the bank's accounts begins.
pub const BALANCES: [i64; 5] = [1_000; 5];

/// One line of a history file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Line {
    pub process: u64,
    pub f: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Value::is_null")]
    pub value: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    pub result: Value,
    pub start: u64,
    pub end: u64,
    /// `ok` or `timeout`.
    pub status: String,
}

/// A model that can read its operations from lines.
pub trait Parse: Model {
    /// Returns `None` if the line has the wrong shape. A result is missing if the operation timed
    /// out.
    fn op(line: &Line) -> Option<Self::Op>;

    fn history(lines: &[Line]) -> Option<Vec<Operation<Self::Op>>> {
        let operation = |line: &Line| {
            let end = (line.status == "ok").then_some(line.end);
            Some(Operation { client: line.process, op: Self::op(line)?, start: line.start, end })
        };
        lines.iter().map(operation).collect()
    }
}

/// A register with compare-and-set, initially 0.
pub struct Register;

#[derive(Debug, PartialEq, Eq, Hash)]
pub enum RegisterOp {
    Read(Option<i64>),
    Write(i64),
    /// A write that returns the old value.
    Swap(i64, Option<i64>),
    Cas(i64, i64, Option<bool>),
}

impl Model for Register {
    type State = i64;
    type Op = RegisterOp;

    fn init(&self) -> i64 {
        0
    }

    fn step(&self, &state: &i64, op: &RegisterOp) -> Option<i64> {
        match *op {
            RegisterOp::Read(seen) => seen.is_none_or(|seen| seen == state).then_some(state),
            RegisterOp::Write(value) => Some(value),
            RegisterOp::Swap(value, old) => old.is_none_or(|old| old == state).then_some(value),
            RegisterOp::Cas(expected, new, succeeded) => {
                let next = if state == expected { new } else { state };
                succeeded.is_none_or(|succeeded| succeeded == (state == expected)).then_some(next)
            }
        }
    }
}

impl Parse for Register {
    fn op(line: &Line) -> Option<RegisterOp> {
        Some(match line.f.as_str() {
            "read" => {
                RegisterOp::Read((line.status == "ok").then(|| line.result.as_i64().unwrap_or(0)))
            }
            "write" => RegisterOp::Write(line.value.as_i64()?),
            "swap" => RegisterOp::Swap(line.value.as_i64()?, line.result.as_i64()),
            _ => RegisterOp::Cas(
                line.value[0].as_i64()?,
                line.value[1].as_i64()?,
                line.result.as_bool(),
            ),
        })
    }
}

/// Strings under independent keys.
pub struct Kv;

#[derive(Debug, PartialEq, Eq, Hash)]
pub enum KvOp {
    Get(Option<String>),
    Put(String),
    /// It may return the new string.
    Append(String, Option<String>),
}

impl Model for Kv {
    type State = String;
    type Op = (String, KvOp);

    fn init(&self) -> String {
        String::new()
    }

    fn step(&self, state: &String, (_, op): &Self::Op) -> Option<String> {
        match op {
            KvOp::Get(seen) => {
                seen.as_ref().is_none_or(|seen| seen == state).then(|| state.clone())
            }
            KvOp::Put(value) => Some(value.clone()),
            KvOp::Append(value, returned) => {
                let next = format!("{state}{value}");
                returned.as_ref().is_none_or(|returned| *returned == next).then_some(next)
            }
        }
    }

    fn partition(&self, (key, _): &Self::Op) -> Option<String> {
        Some(key.clone())
    }
}

impl Parse for Kv {
    fn op(line: &Line) -> Option<Self::Op> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let op = match line.f.as_str() {
            "get" => KvOp::Get(text(&line.result)),
            "put" => KvOp::Put(text(&line.value)?),
            _ => KvOp::Append(text(&line.value)?, text(&line.result)),
        };
        Some((line.key.clone()?, op))
    }
}

/// Five accounts that may be overdrawn. A read returns all balances.
pub struct Bank;

#[derive(Debug, PartialEq, Eq, Hash)]
pub enum BankOp {
    Read(Option<[i64; 5]>),
    /// It may return what is `left` in the first account.
    Transfer {
        from: usize,
        to: usize,
        amount: i64,
        left: Option<i64>,
    },
}

impl Model for Bank {
    type State = [i64; 5];
    type Op = BankOp;

    fn init(&self) -> [i64; 5] {
        BALANCES
    }

    fn step(&self, state: &[i64; 5], op: &BankOp) -> Option<[i64; 5]> {
        let mut balances = *state;
        match *op {
            BankOp::Read(seen) => seen.is_none_or(|seen| seen == balances).then_some(balances),
            BankOp::Transfer { from, to, amount, left } => {
                balances[from] -= amount;
                balances[to] += amount;
                left.is_none_or(|left| left == balances[from]).then_some(balances)
            }
        }
    }
}

impl Parse for Bank {
    fn op(line: &Line) -> Option<BankOp> {
        if line.f == "read" {
            return serde_json::from_value(line.result.clone()).ok().map(BankOp::Read);
        }
        let account = |name: &str| usize::try_from(line.value[name].as_u64()?).ok();
        Some(BankOp::Transfer {
            from: account("from")?,
            to: account("to")?,
            amount: line.value["amount"].as_i64()?,
            left: line.result.as_i64(),
        })
    }
}

/// A number of items, initially 0.
pub struct Stock;

#[derive(Debug, PartialEq, Eq, Hash)]
pub enum StockOp {
    Count(Option<i64>),
    /// It returns whether there were enough.
    Reserve(i64, Option<bool>),
    /// It may return the new number.
    Restock(i64, Option<i64>),
}

impl Model for Stock {
    type State = i64;
    type Op = StockOp;

    fn init(&self) -> i64 {
        0
    }

    fn step(&self, &stock: &i64, op: &StockOp) -> Option<i64> {
        match *op {
            StockOp::Count(seen) => seen.is_none_or(|seen| seen == stock).then_some(stock),
            StockOp::Reserve(amount, succeeded) => {
                let next = if stock >= amount { stock - amount } else { stock };
                succeeded.is_none_or(|succeeded| succeeded == (stock >= amount)).then_some(next)
            }
            StockOp::Restock(amount, total) => {
                total.is_none_or(|total| total == stock + amount).then_some(stock + amount)
            }
        }
    }
}

impl Parse for Stock {
    fn op(line: &Line) -> Option<StockOp> {
        Some(match line.f.as_str() {
            "count" => StockOp::Count(line.result.as_i64()),
            "reserve" => StockOp::Reserve(line.value.as_i64()?, line.result.as_bool()),
            _ => StockOp::Restock(line.value.as_i64()?, line.result.as_i64()),
        })
    }
}

/// A version and a value, initially both 0.
pub struct Versioned;

#[derive(Debug, PartialEq, Eq, Hash)]
pub enum VersionedOp {
    Get(Option<[i64; 2]>),
    /// It has the expected version and the new value, and returns whether that version is current.
    Put([i64; 2], Option<bool>),
}

impl Model for Versioned {
    type State = [i64; 2];
    type Op = VersionedOp;

    fn init(&self) -> [i64; 2] {
        [0, 0]
    }

    fn step(&self, &state: &[i64; 2], op: &VersionedOp) -> Option<[i64; 2]> {
        match *op {
            VersionedOp::Get(seen) => seen.is_none_or(|seen| seen == state).then_some(state),
            VersionedOp::Put([version, value], succeeded) => {
                let is_current = version == state[0];
                let next = if is_current { [version + 1, value] } else { state };
                succeeded.is_none_or(|succeeded| succeeded == is_current).then_some(next)
            }
        }
    }
}

impl Parse for Versioned {
    fn op(line: &Line) -> Option<VersionedOp> {
        if line.f == "get" {
            return serde_json::from_value(line.result.clone()).ok().map(VersionedOp::Get);
        }
        let arguments = serde_json::from_value(line.value.clone()).ok()?;
        Some(VersionedOp::Put(arguments, line.result.as_bool()))
    }
}
