//! Several files may be separate histories, or the parts of one. Each host's log can be valid alone
//! and invalid together with the others, and the reverse, so only the user can say which.

use labrys_checker::CheckSpec;
use labrys_history::{EventRef, Format, History, Process, ReadError};

use crate::files::{Found, Origin};
use crate::read::{Parsed, read};

/// Returns the files that could be the parts of one history: none, or at least two. Reads those
/// that are not in the directory of a run, until two are found.
pub fn possible_parts<'f>(found: &'f [Found], spec: &CheckSpec) -> Vec<&'f Found> {
    let loose: Vec<&Found> =
        found.iter().filter(|found| matches!(found.origin, Origin::Unknown)).collect();
    if loose.len() < 2 {
        return Vec::new();
    }
    // Unknown fields are a later question.
    let mut spec = spec.clone();
    spec.read.ignore_fields.insert("*".to_owned());
    let mut histories = 0;
    let mut has_part = false;
    for may_be_part in loose.iter().filter_map(|found| may_be_part(found, &spec)) {
        histories += 1;
        has_part |= may_be_part;
        if has_part && histories > 1 {
            return loose;
        }
    }
    Vec::new()
}

/// Returns `None` for a file that will be refused in either case.
fn may_be_part(found: &Found, spec: &CheckSpec) -> Option<bool> {
    let path = &found.files[0].path;
    // A pipe can be read only once.
    if path.as_os_str() == "-" || path.exists() && !path.is_file() {
        return Some(true);
    }
    match read(found, spec).ok()? {
        Ok(Parsed { report, .. }) => Some(!is_whole_test(&report.history, report.format)),
        // A rotated log can begin with a completion.
        Err(refused) => {
            matches!(refused.error, ReadError::Inconsistent { .. } | ReadError::SeveralParts { .. })
                .then_some(true)
        }
    }
}

/// Returns whether a tool that records whole tests has written `history`.
fn is_whole_test(history: &History, format: Format) -> bool {
    match format {
        Format::JepsenLog | Format::Awdit | Format::Plume => true,
        Format::JsonLines => history.events().iter().any(EventRef::marks_run),
        Format::Edn => begins_like_jepsen(history),
        Format::Json | Format::Csv | Format::Porcupine => false,
    }
}

/// Jepsen counts events, clients and time from 0, and has all clients in one file.
fn begins_like_jepsen(history: &History) -> bool {
    const DAY_NS: u64 = 86_400_000_000_000;
    let events = history.events();
    let clients = || events.iter().map(|event| event.process).filter(|one| one.is_client());
    // Without an index, small times may be the seconds or milliseconds of a host's own clock.
    (history.source().is_indexed || history.source().untimed > 0)
        && events.first().is_some_and(|first| first.index == 0 && first.time_ns < DAY_NS)
        && clients().any(|client| *client == Process::Client(0))
        && clients().any(|client| *client != Process::Client(0))
}
