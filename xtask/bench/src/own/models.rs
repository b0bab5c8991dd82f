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
    Append(String),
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
            KvOp::Append(value) => Some(format!("{state}{value}")),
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
            _ => KvOp::Append(text(&line.value)?),
        };
        Some((line.key.clone()?, op))
    }
}

/// Five accounts that may be overdrawn. A read returns all balances.
pub struct Bank;

#[derive(Debug, PartialEq, Eq, Hash)]
pub enum BankOp {
    Read(Option<[i64; 5]>),
    Transfer { from: usize, to: usize, amount: i64 },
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
            BankOp::Transfer { from, to, amount } => {
                balances[from] -= amount;
                balances[to] += amount;
                Some(balances)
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
        })
    }
}
