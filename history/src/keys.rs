//! Values of the form `[key value]`, as in Jepsen's independent workloads.
//!
//! A pair may also be just a value, so there are two readings. The reader takes the keys out only
//! if the other reading is impossible. Otherwise it leaves the pairs, and
//! [`History::with_split_keys`] offers the second reading to the checker.
//!
//! If the history `is_literal`, it is for a user's model, and all functions are treated alike.

use rustc_hash::FxHashMap;

use crate::diagnostic::visible;
use crate::functions::{is_transaction, only_returns};
use crate::history::is_invocation;
use crate::{Event, EventKind, Format, History, Process, Value, is_read};

/// The assumption of a history whose keys were taken out of its values.
pub(crate) const ASSUMPTION: &str = "each value is [key value], and the keys are independent";

fn invocations(events: &[Event]) -> impl Iterator<Item = &Event> {
    events.iter().filter(|event| is_invocation(event))
}

/// Returns the two parts of the value `[key value]`, or `[key expected new]` for a `cas`.
fn parts(event: &Event, is_literal: bool) -> Option<(&Value, Value)> {
    match event.value.as_sequence()? {
        [key, value] => Some((key, value.clone())),
        [key, expected, new] if !is_literal && &*event.f == "cas" => {
            Some((key, Value::vector([expected.clone(), new.clone()])))
        }
        _ => None,
    }
}

fn may_have_key(event: &Event, is_literal: bool) -> bool {
    event.key.is_none()
        && parts(event, is_literal).is_some_and(|(key, _)| !key.is_nil())
        && !is_transaction(&event.value)
}

/// Returns whether an invocation leaves its key to the completion.
fn lacks_argument(event: &Event, is_literal: bool) -> bool {
    event.value.is_nil() && (is_literal || only_returns(&event.f))
}

/// Returns whether all arguments are `[key value]`, and some cannot be a plain pair: `[key nil]` of
/// a function that has no argument, or `[key transaction]`; or a result `[key true]` that is no
/// echo of its argument.
pub(crate) fn must_be_split(events: &[Event], is_literal: bool) -> bool {
    let is_no_plain_pair = |event: &Event| {
        parts(event, is_literal).is_some_and(|(key, value)| {
            let has_no_argument = value.is_nil() && (is_literal || only_returns(&event.f));
            !key.is_nil() && (has_no_argument || is_transaction(&value))
        })
    };
    let has_boolean = |event: &Event| matches!(parts(event, is_literal), Some((_, Value::Bool(_))));
    let returns_boolean = || {
        !invocations(events).any(has_boolean)
            && events.iter().any(|event| event.kind == EventKind::Ok && has_boolean(event))
    };
    invocations(events).all(|event| may_have_key(event, is_literal))
        && (invocations(events).any(is_no_plain_pair) || returns_boolean())
}

/// Moves the key out of the value. A completion may lack the key.
pub(crate) fn split_key(event: &mut Event, is_literal: bool) -> Result<(), String> {
    if let Some((key, value)) = parts(event, is_literal) {
        (event.key, event.value) = (Some(key.clone()), value);
    } else if event.kind == EventKind::Invoke {
        return Err(format!("expected a value [key value], found {}", visible(&event.value)));
    }
    Ok(())
}

/// Moves the keys out of the values. The invocation of a function without an argument may take its
/// key from the completion.
///
/// # Errors
/// Returns the position of the first other invocation that has no key, with a message.
pub(crate) fn split(events: &mut [Event], is_literal: bool) -> Result<(), (usize, String)> {
    let mut waiting: FxHashMap<Process, usize> = FxHashMap::default();
    for position in 0..events.len() {
        let event = &mut events[position];
        if event.key.is_some() || !event.process.is_client() {
            continue;
        }
        let invoked = waiting.remove(&event.process);
        if event.kind == EventKind::Invoke && lacks_argument(event, is_literal) {
            waiting.insert(event.process.clone(), position);
            continue;
        }
        split_key(event, is_literal).map_err(|message| (position, message))?;
        if let Some(invoked) = invoked
            && event.kind != EventKind::Invoke
        {
            events[invoked].key = event.key.clone();
        }
    }
    Ok(())
}

impl History {
    /// Returns the history under the reading that each value is `[key value]`, or `None` if its
    /// file cannot be read in that way. O(n).
    #[must_use]
    pub fn with_split_keys(&self) -> Option<History> {
        let mut source = self.source().clone();
        // Labrys's own format has a field for the key, so a pair there is just a value.
        let may_have_pairs = source.format.is_some_and(|format| format != Format::JsonLines);
        // A client may choose the key of a read after invoking it. Every result then begins with
        // that key.
        let mut results = self
            .events()
            .iter()
            .filter(|event| event.kind == EventKind::Ok && is_read(&event.f))
            .peekable();
        let results_have_keys = results.peek().is_some()
            && results.all(|event| {
                parts(event, false).is_some_and(|(key, _)| key.as_sequence().is_none())
            });
        let fits = |event: &Event| {
            if may_have_key(event, false) {
                return true;
            }
            let may_lack_key = source.lacks_real_time || results_have_keys && is_read(&event.f);
            may_lack_key && event.key.is_none() && lacks_argument(event, false)
        };
        if !may_have_pairs
            || !invocations(self.events()).all(fits)
            || !invocations(self.events()).any(|event| may_have_key(event, false))
        {
            return None;
        }
        let mut events = self.events().to_vec();
        split(&mut events, false).ok()?;
        source.assumptions.push(ASSUMPTION.to_owned());
        Some(self.with_events(events).with_source(source))
    }
}
