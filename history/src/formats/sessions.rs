//! Two text formats of isolation checkers: that of AWDIT, and that of Plume and PolySI. Both order
//! transactions only within sessions.
//!
//! Transactions of different sessions are concurrent. In both formats, a read of 0 means the
//! initial value, unless some transaction writes 0 to that key.

use rustc_hash::{FxHashMap, FxHashSet};

use crate::diagnostic::{Diagnostic, visible};
use crate::event::MISSING;
use crate::reader::Reader;
use crate::{Event, EventKind, MicroOp, Process, Value};

/// Plume's transaction ID for aborted writes.
const ABORTED: i64 = -1;

/// `r` or `w`, key and value.
type Access = (&'static str, i64, i64);

struct Transaction {
    offset: usize,
    session: u64,
    kind: EventKind,
    accesses: Vec<Access>,
}

fn first_line(text: &[u8]) -> Option<&str> {
    let line = text.trim_ascii_start().split(|byte| *byte == b'\n').next()?;
    std::str::from_utf8(line).ok().map(str::trim)
}

pub(super) fn is_awdit(text: &[u8]) -> bool {
    first_line(text).and_then(awdit_access).is_some()
}

pub(super) fn is_plume(text: &[u8]) -> bool {
    first_line(text).and_then(plume_access).is_some()
}

/// Returns the trimmed, non-blank lines with their offsets.
fn lines<'a>(
    reader: &Reader<'a>,
) -> Result<impl Iterator<Item = (usize, &'a str)> + use<'a>, Diagnostic> {
    let text = reader.utf8()?;
    let lines = text[reader.range.start..].lines().map(str::trim).filter(|line| !line.is_empty());
    Ok(lines.map(move |line| (line.as_ptr().addr() - text.as_ptr().addr(), line)))
}

fn access(f: &str, key: &str, value: &str) -> Option<Access> {
    Some((
        ["r", "w"].into_iter().find(|known| *known == f)?,
        key.parse().ok()?,
        value.parse().ok()?,
    ))
}

fn awdit_access(line: &str) -> Option<Access> {
    let [f, key, value] = line.split_ascii_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    access(f, key, value)
}

/// Parses `w(key,value,session,transaction)`.
fn plume_access(line: &str) -> Option<(Access, u64, i64)> {
    let (f, arguments) = line.strip_suffix(')')?.split_once('(')?;
    let [key, value, session, transaction] =
        arguments.split(',').map(str::trim).collect::<Vec<_>>()[..]
    else {
        return None;
    };
    Some((access(f, key, value)?, session.parse().ok()?, transaction.parse().ok()?))
}

fn unexpected(offset: usize, expected: &str, line: &str) -> Diagnostic {
    Diagnostic::new(offset, format!("expected {expected}, found `{}`", visible(line)))
}

pub(super) fn read_awdit(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    let mut transactions = Vec::<Transaction>::new();
    let mut session = 0;
    let mut is_open = false;
    for (offset, line) in lines(reader)? {
        let is_separator = |c: char| line.len() >= 3 && line.chars().all(|other| other == c);
        if is_separator('-') || is_separator('=') {
            session += u64::from(is_separator('='));
            is_open = false;
            continue;
        }
        let access = awdit_access(line).ok_or_else(|| {
            unexpected(offset, "`r KEY VALUE`, `w KEY VALUE`, `---` or `===`", line)
        })?;
        match transactions.last_mut() {
            Some(transaction) if is_open => transaction.accesses.push(access),
            _ => transactions.push(Transaction {
                offset,
                session,
                kind: EventKind::Ok,
                accesses: vec![access],
            }),
        }
        is_open = true;
    }
    push_all(reader, &transactions);
    Ok(())
}

pub(super) fn read_plume(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    let mut transactions: Vec<Transaction> = Vec::new();
    let mut positions: FxHashMap<(u64, i64), usize> = FxHashMap::default();
    for (offset, line) in lines(reader)? {
        let expected = "`r(KEY,VALUE,SESSION,TRANSACTION)` or `w(KEY,VALUE,SESSION,TRANSACTION)`";
        let (access, session, id) =
            plume_access(line).ok_or_else(|| unexpected(offset, expected, line))?;
        let next = transactions.len();
        let (position, kind) = match id {
            ABORTED => (next, EventKind::Fail),
            _ => (*positions.entry((session, id)).or_insert(next), EventKind::Ok),
        };
        if position == next {
            transactions.push(Transaction { offset, session, kind, accesses: Vec::new() });
        }
        transactions[position].accesses.push(access);
    }
    push_all(reader, &transactions);
    Ok(())
}

/// Adds the completions. The reader derives the invocations from them.
fn push_all(reader: &mut Reader<'_>, transactions: &[Transaction]) {
    let accesses = transactions.iter().flat_map(|transaction| &transaction.accesses);
    let zeroed: FxHashSet<i64> =
        accesses.filter(|(f, _, value)| *f == "w" && *value == 0).map(|(_, key, _)| *key).collect();
    let step = |&(f, key, value): &Access| {
        let value =
            if value == 0 && !zeroed.contains(&key) { Value::Nil } else { Value::Int(value) };
        MicroOp { f, key: &Value::Int(key), value: &value }.to_value()
    };
    let txn = crate::Text::from("txn");
    for Transaction { offset, session, kind, accesses } in transactions {
        let steps = Value::Vector(accesses.iter().map(step).collect());
        reader.batch.push(
            Event::new(MISSING, MISSING, Process::Client(*session), *kind, txn.clone(), steps),
            *offset,
            crate::foreign::Recorded::value(true),
        );
    }
    reader.source.initial = Some(Value::Nil);
}
