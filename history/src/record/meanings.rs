//! The meanings that a non-standard outcome or result could have. Its text is never taken as a hint.

use crate::diagnostic::visible;
use crate::options::code;
use crate::proposal::{Need, Proposal};
use crate::{Outcome, ReadOptions, Value};

/// The ways in which an operation can end, starting with the one that claims least.
const ENDINGS: [Outcome; 5] =
    [Outcome::Info, Outcome::Fail, Outcome::NotFound, Outcome::PreconditionFailed, Outcome::Ok];

/// Returns the need for a type, status or error that is not a standard code.
pub(super) fn outcome(value: &Value, f: &str, is_type: bool) -> Need {
    let (text, f) = (code(value), visible(if f.is_empty() { "record" } else { f }));
    let problem = if text.is_empty() {
        format!("this {f} has no status, although others have one")
    } else {
        format!("the {f}'s outcome {} is not a standard code", visible(value))
    };
    // Such a text cannot be typed.
    let text = if text.contains(char::is_control) { "*".to_owned() } else { text };
    let types: &[Outcome] = if is_type { &[Outcome::Invoke, Outcome::Return] } else { &[] };
    Need::new(problem, types.iter().chain(&ENDINGS).map(|outcome| Proposal::Outcome(text.clone(), *outcome)))
}

/// Returns the need for the result of an update, which is neither an acknowledgement nor something that a built-in model checks.
pub(crate) fn result(f: &str, result: &Value, options: &ReadOptions) -> Need {
    let mut meanings = Vec::new();
    let is_number = result.as_int().is_some();
    if is_number && matches!(f, "add" | "increment" | "decrement") {
        let name = options.functions.iter().find(|(_, to)| *to == f).map_or(f, |(from, _)| from);
        meanings.push(Proposal::Function(name.to_owned(), format!("{f}-and-get")));
    } else if is_number && f != "remove" || matches!(result, Value::Bool(_)) || result.as_text().is_some() {
        meanings.extend(ENDINGS.map(|outcome| Proposal::Outcome(code(result), outcome)));
    }
    meanings.push(Proposal::Ignore(format!("{f}:result")));
    Need::new(format!("{f} completed with {}, which the model would not check", visible(result)), meanings)
}
