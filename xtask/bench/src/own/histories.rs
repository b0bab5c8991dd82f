//! The histories for users' models: busy clients against an atomic object, one operation to a line.

use std::collections::BTreeMap;
use std::fmt;

use labrys_seed::{Rng, Seed};
use rand::RngExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::models::{BALANCES, Line};

/// Position of the wrong result, in percent of the history.
const WRONG_AT_PERCENT: usize = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// A register with unique values.
    Register,
    /// A register of five values with compare-and-set.
    Cas,
    /// Strings with get, put and append.
    Kv,
    Bank,
    /// A number of items, of which a reservation takes some if there are enough.
    Stock,
    /// A value that is replaced only if the writer knows its version.
    Versioned,
}

impl Kind {
    /// Returns the name of the model in `models/`.
    pub fn model(self) -> &'static str {
        match self {
            Kind::Register | Kind::Cas => "register",
            Kind::Kv => "kv",
            Kind::Bank => "bank",
            Kind::Stock => "stock",
            Kind::Versioned => "versioned",
        }
    }

    /// Returns the initial value as JSON, if a built-in model reads this kind of history.
    pub fn initial_value(self) -> Option<&'static str> {
        match self {
            Kind::Register | Kind::Cas => Some("0"),
            Kind::Kv => Some(r#""""#),
            Kind::Bank | Kind::Stock | Kind::Versioned => None,
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Row {
    pub kind: Kind,
    pub operations: usize,
    pub clients: usize,
    /// Share of operations that time out. Half of them take effect.
    pub timeouts_percent: u32,
    /// If not, one read returns a result that the object can never have.
    pub is_valid: bool,
    /// Whether only five different values are written. Those of `Cas` always repeat.
    pub has_repeats: bool,
    /// Whether an update that would return nothing returns something about the state.
    pub has_results: bool,
    /// Whether `Kv` has one key instead of ten.
    pub has_hot_key: bool,
}

/// The name: `own bank ops=1000 clients=10 timeouts=2% invalid`.
impl fmt::Display for Row {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Row { kind, operations, clients, timeouts_percent, is_valid, .. } = *self;
        let kind = if kind == Kind::Cas { "cas" } else { kind.model() };
        let verdict = if is_valid { "valid" } else { "invalid" };
        write!(
            formatter,
            "own {kind} ops={operations} clients={clients} timeouts={timeouts_percent}% {verdict}"
        )?;
        let features = [
            (self.has_repeats, " repeats"),
            (self.has_results, " results"),
            (self.has_hot_key, " hot-key"),
        ];
        let mut present = features.into_iter().filter(|(is_present, _)| *is_present);
        present.try_for_each(|(_, word)| formatter.write_str(word))
    }
}

pub(crate) fn rows() -> Vec<Row> {
    let sizes = [
        (Kind::Register, 1_000, 10, 2),
        (Kind::Register, 1_000, 25, 5),
        (Kind::Cas, 1_000, 10, 2),
        (Kind::Kv, 20_000, 20, 1),
        (Kind::Kv, 20_000, 50, 1),
        (Kind::Bank, 1_000, 10, 2),
    ];
    let variants = |(kind, operations, clients, timeouts)| {
        [(0, true), (0, false), (timeouts, true), (timeouts, false)].map(
            |(timeouts_percent, is_valid)| Row {
                clients,
                timeouts_percent,
                ..Row::plain(kind, operations, is_valid)
            },
        )
    };
    sizes.into_iter().flat_map(variants).collect()
}

/// The state of all kinds of objects.
#[derive(Clone)]
struct Object {
    register: i64,
    texts: BTreeMap<String, String>,
    balances: [i64; 5],
    stock: i64,
    version: i64,
}

impl Row {
    /// Returns a row of ten clients, with nothing that makes a check hard.
    pub fn plain(kind: Kind, operations: usize, is_valid: bool) -> Row {
        Row {
            kind,
            operations,
            clients: 10,
            timeouts_percent: 0,
            is_valid,
            has_repeats: false,
            has_results: false,
            has_hot_key: false,
        }
    }

    /// Returns whether every word of `filter` is in the row's name.
    pub fn matches(&self, filter: &str) -> bool {
        let name = self.to_string();
        filter.split_whitespace().all(|word| name.split(' ').any(|own| own == word))
    }

    /// Returns the history, in order of start. No two events have the same time.
    pub fn history(&self, seed: Seed) -> Vec<Line> {
        let mut rng = seed.fork("own models").rng();
        let mut object = Object {
            register: 0,
            texts: BTreeMap::new(),
            balances: BALANCES,
            stock: 0,
            version: 0,
        };
        let mut lines = self.in_order_of_effect(&mut rng);
        let mut needs_wrong_result = !self.is_valid;
        for (number, line) in lines.iter_mut().enumerate() {
            let times_out = rng.random_range(0..100) < self.timeouts_percent;
            let before = (times_out && rng.random_bool(0.5)).then(|| object.clone());
            let impossible = object.execute(self, number as i64 + 1, line, &mut rng);
            object = before.unwrap_or(object);
            line.status = if times_out { "timeout" } else { "ok" }.to_owned();
            if times_out {
                line.result = Value::Null;
            } else if let Some(impossible) = impossible
                && needs_wrong_result
                && 100 * number >= WRONG_AT_PERCENT * self.operations
            {
                (line.result, needs_wrong_result) = (impossible, false);
            }
        }
        assert!(!needs_wrong_result, "{self} has no read that could be wrong");
        lines.sort_by_key(|line| line.start);
        lines
    }

    /// Returns lines that have only a process and times.
    fn in_order_of_effect(&self, rng: &mut Rng) -> Vec<Line> {
        let clients = self.clients as u64;
        let mut free = vec![0_u64; self.clients];
        let mut lines: Vec<(u64, Line)> = Vec::with_capacity(self.operations);
        for _ in 0..self.operations {
            let (process, free) =
                (0..).zip(&mut free).min_by_key(|(_, free)| **free).expect("there is a client");
            let start = *free + rng.random_range(1..=100);
            // Latencies are exponential.
            *free = start + 100 + (-1_000.0 * (1.0 - rng.random::<f64>()).ln()) as u64;
            let start = start * clients + process;
            let end = *free * clients + process;
            lines.push((
                rng.random_range(start..end),
                Line { process, start, end, ..Line::default() },
            ));
        }
        lines.sort_by_key(|&(effect, _)| effect);
        lines.into_iter().map(|(_, line)| line).collect()
    }
}

impl Object {
    /// Executes a random operation and writes it into `line`. If it is a read, returns a result
    /// that no state gives.
    fn execute(&mut self, row: &Row, number: i64, line: &mut Line, rng: &mut Rng) -> Option<Value> {
        let choice = rng.random_range(0..10);
        let one = rng.random_range(0..5);
        let other = rng.random_range(0..5);
        let Row { kind, has_repeats, has_results, has_hot_key, .. } = *row;
        let fresh = if has_repeats || kind == Kind::Cas { one } else { number };
        let keys = if has_hot_key { 1 } else { 10 };
        line.key = (kind == Kind::Kv).then(|| format!("k{}", rng.random_range(0..keys)));
        let text = self.texts.entry(line.key.clone().unwrap_or_default()).or_default();
        let mut record = |f: &str, value: Value, result: Value| {
            (line.f, line.value, line.result) = (f.to_owned(), value, result)
        };
        match (kind, choice) {
            (Kind::Register, 0..5) | (Kind::Cas, 0..4) => {
                record("read", Value::Null, json!(self.register));
                return Some(json!(-1));
            }
            (Kind::Kv, 0..5) => {
                record("get", Value::Null, json!(text));
                return Some(json!("never written"));
            }
            (Kind::Bank, 0..5) => {
                record("read", Value::Null, json!(self.balances));
                // Half of a transfer.
                let mut torn = self.balances;
                torn[0] -= 5;
                return Some(json!(torn));
            }
            (Kind::Stock, 0..4) => {
                record("count", Value::Null, json!(self.stock));
                return Some(json!(-1));
            }
            (Kind::Versioned, 0..5) => {
                record("get", Value::Null, json!([self.version, self.register]));
                return Some(json!([self.version, -1]));
            }
            (Kind::Cas, 4..7) => {
                record("cas", json!([one, other]), json!(self.register == one));
                self.register = if self.register == one { other } else { self.register };
            }
            (Kind::Register | Kind::Cas, _) => {
                let old = std::mem::replace(&mut self.register, fresh);
                if has_results {
                    record("swap", json!(fresh), json!(old));
                } else {
                    record("write", json!(fresh), Value::Null);
                }
            }
            (Kind::Kv, 5) => {
                *text = format!("x{fresh}y");
                record("put", json!(text), Value::Null);
            }
            (Kind::Kv, _) => {
                let value = format!("x{fresh}y");
                *text += &value;
                if has_results {
                    record("concat", json!(value), json!(text));
                } else {
                    record("append", json!(value), Value::Null);
                }
            }
            (Kind::Bank, _) => {
                let from = one as usize;
                let to = (one as usize + rng.random_range(1..5)) % 5;
                self.balances[from] -= 5;
                self.balances[to] += 5;
                let transfer = json!({"from": from, "to": to, "amount": 5});
                if has_results {
                    record("pay", transfer, json!(self.balances[from]));
                } else {
                    record("transfer", transfer, Value::Null);
                }
            }
            (Kind::Stock, 4..8) => {
                let amount = one + 1;
                let is_enough = self.stock >= amount;
                self.stock -= if is_enough { amount } else { 0 };
                record("reserve", json!(amount), json!(is_enough));
            }
            (Kind::Stock, _) => {
                let amount = 2 * one + 1;
                self.stock += amount;
                if has_results {
                    record("deliver", json!(amount), json!(self.stock));
                } else {
                    record("restock", json!(amount), Value::Null);
                }
            }
            (Kind::Versioned, _) => {
                let is_current = other > 1;
                let known = if is_current { self.version } else { self.version - 1 };
                record("put", json!([known, fresh]), json!(is_current));
                if is_current {
                    self.version += 1;
                    self.register = fresh;
                }
            }
        }
        None
    }
}
