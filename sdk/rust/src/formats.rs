//! Reads histories from files. Needs the feature `formats`.

use std::path::Path;

pub use labrys_history::{Completion, Operation as Record, Value};
use labrys_history::{EventKind, Process, ReadOptions};

use rustc_hash::FxHashMap;

use crate::Operation;

/// Reads a history in any format of `labrys check`, which is detected from the contents.
/// `interpret` turns each record into an operation of your model, or returns `None` for one that
/// constrains nothing: a failure without effect, or a read without a result. The outcome of a
/// record is unknown if its completion is [`Completion::Info`]. Clients are numbered from 0 in
/// order of appearance.
///
/// # Errors
/// Fails if the file cannot be read or parsed, if it has information that the reader would drop, or
/// if it has no real-time order.
pub fn read_history<Op>(
    path: impl AsRef<Path>,
    mut interpret: impl FnMut(&Record<'_>) -> Option<Op>,
) -> std::io::Result<Vec<Operation<Op>>> {
    let path = path.as_ref();
    let history = labrys_history::read_history(path, &ReadOptions::default())
        .map_err(std::io::Error::other)?
        .history;
    let source = history.source();
    let is_unordered = source.lacks_real_time || source.is_order_ambiguous;
    let unordered =
        is_unordered.then_some("the file does not say in which order the operations happened");
    if let Some(problem) = source.omissions.first().map(String::as_str).or(unordered) {
        return Err(std::io::Error::other(format!("{}: {problem}", path.display())));
    }
    let mut clients: FxHashMap<Process, u64> = FxHashMap::default();
    let operation = |record: &Record<'_>| {
        let next = clients.len() as u64;
        let client = *clients.entry(record.process().clone()).or_insert(next);
        let end = if record.completion().kind() == EventKind::Info {
            None
        } else {
            record.completed_at()
        };
        Some(Operation { client, op: interpret(record)?, start: record.invoked_at(), end })
    };
    Ok(history.operations().iter().filter_map(operation).collect())
}
