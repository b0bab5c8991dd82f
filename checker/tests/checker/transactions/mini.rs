//! A mini language for transactions, as in Elle's tests: `ax1 ry12` appends 1 to x and reads
//! `[1 2]` from y; `wx1` writes 1 to x; `ry` reads nil.
//!
//! `,` separates concurrent transactions, and `;` is a real-time barrier: all transactions before
//! it complete before any after it is invoked. Each transaction has its own process unless it names
//! one: `0: ax1`. A transaction may end in `fail` or `info`.

use labrys_checker::transactions::DataModel;
use labrys_history::{Event, EventKind, History, Process, Value};

/// Parses a history.
pub fn history(data: DataModel, text: &str) -> History {
    let mut events = Vec::new();
    // Unnamed processes get higher numbers than named ones.
    let mut next_process = 100;
    for batch in text.split(';') {
        let transactions: Vec<(u64, Transaction)> = batch
            .split(',')
            .map(|text| {
                next_process += 1;
                let (process, text) = match text.split_once(':') {
                    Some((process, text)) => (process.trim().parse().expect("a process"), text),
                    None => (next_process, text),
                };
                (process, Transaction::of(data, text))
            })
            .collect();
        let mut push = |process: u64, kind, value: &Value| {
            let index = events.len() as u64;
            events.push(Event::new(
                index,
                index,
                Process::Client(process),
                kind,
                "txn",
                value.clone(),
            ));
        };
        transactions
            .iter()
            .for_each(|(process, txn)| push(*process, EventKind::Invoke, &txn.invoked));
        transactions.iter().for_each(|(process, txn)| push(*process, txn.end, &txn.completed));
    }
    History::new(events).expect("a valid history")
}

struct Transaction {
    invoked: Value,
    completed: Value,
    end: EventKind,
}

impl Transaction {
    fn of(data: DataModel, text: &str) -> Transaction {
        let mut invoked = Vec::new();
        let mut completed = Vec::new();
        let mut end = EventKind::Ok;
        for word in text.split_whitespace() {
            if let Some(kind) = EventKind::named(word) {
                end = kind;
                continue;
            }
            let (f, rest) = word.split_at(1);
            let (key, value) = rest.split_at(1);
            let step = |value: Value| {
                Value::vector([Value::keyword(function(f)), Value::keyword(key), value])
            };
            let number = |text: &str| text.parse().map_or(Value::Nil, Value::Int);
            if f != "r" {
                invoked.push(step(number(value)));
                completed.push(step(number(value)));
                continue;
            }
            invoked.push(step(Value::Nil));
            let elements = value.split("").filter(|digit| !digit.is_empty()).map(number);
            completed.push(step(match data {
                DataModel::ListAppend => Value::vector(elements.collect::<Vec<Value>>()),
                DataModel::RwRegister => number(value),
            }));
        }
        let invoked = Value::vector(invoked);
        let completed =
            if end == EventKind::Ok { Value::vector(completed) } else { invoked.clone() };
        Transaction { invoked, completed, end }
    }
}

fn function(letter: &str) -> &str {
    if letter == "a" { "append" } else { letter }
}
