//! Values of the form `[key value]`, as in Jepsen's independent workloads.
//!
//! A pair may also be just a value, so there are two readings. The reader takes the keys out only
//! if the other reading is impossible. Otherwise it leaves the pairs, and
//! [`History::with_split_keys`] offers the second reading to the checker.
//!
//! If the history `is_literal`, it is for a user's model, and all functions are treated alike.

use crate::diagnostic::visible;
use crate::functions::{is_transaction, only_returns};
use crate::{Event, EventKind, EventRef, Events, Format, History, Value, is_read};

/// The assumption of a history whose keys were taken out of its values.
pub(crate) const ASSUMPTION: &str = "each value is [key value], and the keys are independent";

fn invocations(events: &Events) -> impl Iterator<Item = EventRef<'_>> {
    events.iter().filter(|event| event.is_invocation())
}

/// Returns the two parts of the value `[key value]`, or `[key expected new]` for a `cas`.
fn parts(event: EventRef<'_>, is_literal: bool) -> Option<(&Value, Value)> {
    match event.value.as_sequence()? {
        [key, value] => Some((key, value.clone())),
        [key, expected, new] if !is_literal && event.f == "cas" => {
            Some((key, Value::vector([expected.clone(), new.clone()])))
        }
        _ => None,
    }
}

fn may_have_key(event: EventRef<'_>, is_literal: bool) -> bool {
    event.key.is_none()
        && parts(event, is_literal).is_some_and(|(key, _)| !key.is_nil())
        && !is_transaction(event.value)
}

/// Returns whether an invocation leaves its key to the completion.
fn lacks_argument(event: EventRef<'_>, is_literal: bool) -> bool {
    event.value.is_nil() && (is_literal || only_returns(event.f))
}

/// Returns whether all arguments are `[key value]`, and some cannot be a plain pair: `[key nil]` of
/// a function that has no argument, or `[key transaction]`; or a result `[key true]` that is no
/// echo of its argument.
pub(crate) fn must_be_split(events: &Events, is_literal: bool) -> bool {
    let is_no_plain_pair = |event: EventRef<'_>| {
        parts(event, is_literal).is_some_and(|(key, value)| {
            let has_no_argument = value.is_nil() && (is_literal || only_returns(event.f));
            !key.is_nil() && (has_no_argument || is_transaction(&value))
        })
    };
    let has_boolean =
        |event: EventRef<'_>| matches!(parts(event, is_literal), Some((_, Value::Bool(_))));
    let returns_boolean = || {
        !invocations(events).any(has_boolean)
            && events.iter().any(|event| event.kind == EventKind::Ok && has_boolean(event))
    };
    invocations(events).all(|event| may_have_key(event, is_literal))
        && (invocations(events).any(is_no_plain_pair) || returns_boolean())
}

/// Moves the key out of the value. A completion may lack the key.
pub(crate) fn split_key(event: &mut Event, is_literal: bool) -> Result<(), String> {
    if let Some((key, value)) = parts((&*event).into(), is_literal) {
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
pub(crate) fn split(events: &mut Events, is_literal: bool) -> Result<(), (usize, String)> {
    // By process: the position of an invocation that lacks its key.
    let mut waiting: Vec<Option<usize>> = vec![None; events.processes().len()];
    for position in 0..events.len() {
        let head = events.heads()[position];
        if events.key(position).is_some() || !head.is_client {
            continue;
        }
        let invoked = waiting[head.process as usize].take();
        if head.kind == EventKind::Invoke && lacks_argument(events.at(position), is_literal) {
            waiting[head.process as usize] = Some(position);
            continue;
        }
        (events.change(position, |event| split_key(event, is_literal)))
            .map_err(|message| (position, message))?;
        if let Some(invoked) = invoked
            && head.kind != EventKind::Invoke
        {
            let key = events.key(position).cloned();
            events.change(invoked, |invocation| invocation.key = key);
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
            .filter(|event| event.kind == EventKind::Ok && is_read(event.f))
            .peekable();
        let results_have_keys = results.peek().is_some()
            && results.all(|event| {
                parts(event, false).is_some_and(|(key, _)| key.as_sequence().is_none())
            });
        let fits = |event: EventRef<'_>| {
            if may_have_key(event, false) {
                return true;
            }
            let may_lack_key = source.lacks_real_time || results_have_keys && is_read(event.f);
            may_lack_key && event.key.is_none() && lacks_argument(event, false)
        };
        if !may_have_pairs
            || !invocations(self.events()).all(fits)
            || !invocations(self.events()).any(|event| may_have_key(event, false))
        {
            return None;
        }
        let mut events = self.events().clone();
        split(&mut events, false).ok()?;
        source.assumptions.push(ASSUMPTION.to_owned());
        Some(self.with_columns(events).with_source(source))
    }
}
