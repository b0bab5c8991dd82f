//! Proposes options for names that a file uses and the reader does not know.
//!
//! These guesses only go into an error message. They take effect when the user passes them, never by themselves.

use super::field::{Field, Role, split_unit};
use crate::options::{argument, code, is_same_name};
use crate::{Outcome, Value, is_read};

/// Non-standard field names that programs commonly use for each role.
const HINTS: [(Role, &str); 13] = [
    (Role::Process, "pid tid session conn connection actor process_id worker_id thread_id"),
    (Role::Type, "kind event phase"),
    (Role::F, "cmd command action verb name kind"),
    (Role::Key, "k object path queue topic lock"),
    (Role::Value, "val v arg args input data payload item message"),
    (Role::Result, "output response returned ret got observed reply res body"),
    (Role::Expected, "old expect"),
    (Role::Status, "code status_code state"),
    (Role::Time, "t ts at"),
    (Role::Start, "begin started started_at start_ts invoke invoked invoked_at t0"),
    (Role::End, "finish finished finished_at ended ended_at end_ts complete completed completed_at t1"),
    (Role::Duration, "took latency elapsed"),
    (Role::Node, "server host"),
];

/// Proposes how to map the field at `path`. `is_free` tells which roles the record lacks.
pub(super) fn for_field(path: &str, is_free: impl Fn(Role) -> bool) -> String {
    let name = path.rsplit('.').next().unwrap_or(path);
    let hinted = |name: &str| {
        let hinted = HINTS.iter().filter(|(_, hints)| hints.split(' ').any(|hint| is_same_name(hint, name)));
        let mut roles =
            Field::named(name).map(|field| field.role).into_iter().chain(hinted.map(|(role, _)| *role));
        let is_in_response = path.len() > name.len()
            && ["out", "res", "rep"].iter().any(|start| path.to_lowercase().starts_with(start));
        roles.find_map(|role| {
            Some(if role == Role::Value && is_in_response { Role::Result } else { role })
                .filter(|role| is_free(*role))
        })
    };
    let with_unit = split_unit(name).and_then(|(stem, unit, _)| {
        Some(format!("{}_{unit}", hinted(stem).filter(|role| role.is_time())?.name()))
    });
    match with_unit.or_else(|| hinted(name).map(|role| role.name().to_owned())) {
        Some(standard) => argument("field", &format!("{path}={standard}")),
        None => ignoring(path),
    }
}

pub(crate) fn ignoring(name: &str) -> String {
    argument("ignore-field", name)
}

/// Proposes how to map a type, status or error. If its text gives no hint, proposes `info`, which never causes a false violation.
pub(super) fn for_outcome(value: &Value, f: &str) -> String {
    let text = code(value);
    let has = |words: &str| {
        words.split(' ').any(|word| text.to_lowercase().replace([' ', '_', '-'], "").contains(word))
    };
    let outcome = match () {
        () if has("notfound nosuch notexist") || is_read(f) && has("nil missing absent false") => {
            Outcome::NotFound
        }
        () if has("start begin request invo") => Outcome::Invoke,
        () if has("finish response complete done") => Outcome::Return,
        () => Outcome::Info,
    };
    argument("outcome", &format!("{text}={}", outcome.name()))
}
