//! Formats operations, times and numbers consistently across all outputs.

use std::fmt::Display;

use labrys_history::{Completion, EventRef, Events, Operation, Value};
pub(crate) use labrys_sanitize::text::clean;

/// Maximum displayed length of a name, in characters.
const NAME_LIMIT: usize = 60;
/// Maximum displayed length of a key, in characters.
const KEY_LIMIT: usize = 400;

/// A definition of linearizability for readers who do not know the term.
pub(crate) const LINEARIZABLE: &str = "Linearizable: each operation takes effect at one moment \
    between its call and its return, so every read returns the latest write that had finished, or \
    one still running.";

/// Returns a short label for a timeline bar: `w 3`, `r → 1`, `cas 1→2 ✗`.
pub(crate) fn label(operation: &Operation) -> String {
    let name = match operation.f() {
        "read" => "r",
        "write" => "w",
        other => other,
    };
    micro_operations(operation).unwrap_or_else(|| format_operation(operation, name, "→"))
}

/// Formats a transaction as `r 3 [1 2], append 4 7`. Returns `None` for other operations.
fn micro_operations(operation: &Operation) -> Option<String> {
    let (steps, mark) = match operation.completion() {
        _ if operation.f() != "txn" => return None,
        Completion::Ok { value, .. } => (value, ""),
        Completion::Fail { .. } => (operation.value(), " ✗"),
        Completion::Info { .. } => (operation.value(), " ?"),
    };
    let step = |step: &Value| match step.as_sequence()? {
        [f, key, value] => Some(format!("{} {key} {value}", f.as_text()?)),
        _ => None,
    };
    Some(steps.as_sequence()?.iter().map(step).collect::<Option<Vec<_>>>()?.join(", ") + mark)
}

/// Describes an operation in full: `write 3`, `read → 1`, `cas 1 → 2 ✗`.
pub(crate) fn sentence(operation: &Operation) -> String {
    format_operation(operation, operation.f(), " → ")
}

fn format_operation(operation: &Operation, name: &str, arrow: &str) -> String {
    let mut text = name.to_owned();
    match (operation.f(), operation.value().as_sequence()) {
        ("cas", Some([expected, new])) => text.push_str(&format!(" {expected}{arrow}{new}")),
        _ if operation.value().is_nil() => {}
        // The argument of a bank's read only names the accounts, which the result repeats.
        ("read", _) if matches!(operation.value(), Value::Map(_)) => {}
        _ => text.push_str(&format!(" {}", operation.value())),
    }
    match operation.completion() {
        Completion::Ok { value, .. } => {
            // A plain read shows its result even if that is nil.
            let is_plain_read = text == name && operation.f() == "read";
            let has_new_result = !value.is_nil() && *value != *operation.value();
            if is_plain_read || has_new_result {
                text.push_str(&format!(" → {value}"));
            }
        }
        Completion::Fail { .. } => text.push_str(" ✗"),
        Completion::Info { .. } => text.push_str(" ?"),
    }
    text
}

/// Maximum length of a client error that is shown next to its operation, in characters.
const ERROR_LIMIT: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Times {
    /// Times are nanoseconds.
    Measured,
    /// The history has no times, so event positions stand in for them.
    Positions,
}

impl Times {
    pub(crate) fn of(events: &Events) -> Times {
        let by_position = |event: EventRef<'_>| event.time_ns == event.index;
        if !events.is_empty() && events.iter().all(by_position) {
            Times::Positions
        } else {
            Times::Measured
        }
    }

    pub(crate) fn time(self, time: u64) -> String {
        match self {
            Times::Measured => self::time(time),
            Times::Positions => time.to_string(),
        }
    }

    pub(crate) fn duration(self, duration: u64) -> String {
        match self {
            Times::Measured => self::duration(duration),
            Times::Positions => plural(duration, "event"),
        }
    }

    /// Formats the end of an operation. An operation with an unknown outcome stays open even after
    /// its client gives up; the client's error is included if it is short.
    pub(crate) fn end(self, completion: Completion<'_>) -> String {
        match completion {
            Completion::Info { time_ns: Some(time), error, .. } => {
                let error = error.map(|error| clean(&error.unquoted()));
                let error = error.filter(|error| error.chars().count() <= ERROR_LIMIT);
                let error = error.map(|error| format!(": {error}")).unwrap_or_default();
                format!("open (client gave up at {}{error})", self.time(time))
            }
            Completion::Info { time_ns: None, .. } => "open".to_owned(),
            Completion::Ok { time_ns, .. } | Completion::Fail { time_ns, .. } => self.time(time_ns),
        }
    }
}

/// Formats a time as seconds since the start, with microsecond precision.
fn time(time_ns: u64) -> String {
    if (1..1_000).contains(&time_ns) {
        return format!("{time_ns} ns");
    }
    format!("{}.{:06} s", time_ns / 1_000_000_000, time_ns % 1_000_000_000 / 1_000)
}

/// Formats a latency from a histogram of whole microseconds, in which 0 stands for any latency
/// below 1 µs.
pub(crate) fn format_latency(latency_us: u64) -> String {
    if latency_us == 0 { "< 1 µs".to_owned() } else { duration(latency_us.saturating_mul(1_000)) }
}

/// Formats a duration with three significant digits: `830 µs`, `5.12 ms`, `1.20 s`.
fn duration(duration_ns: u64) -> String {
    let (unit_ns, unit) = match duration_ns {
        0..1_000 => return format!("{duration_ns} ns"),
        1_000..1_000_000 => (1e3, "µs"),
        1_000_000..1_000_000_000 => (1e6, "ms"),
        _ => (1e9, "s"),
    };
    let amount = duration_ns as f64 / unit_ns;
    let digits = match amount {
        100.0.. => 0,
        10.0.. => 1,
        _ => 2,
    };
    format!("{amount:.digits$} {unit}")
}

/// Formats an unsigned integer with thousands separators: `12,345`.
pub(crate) fn count(number: impl Display) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `1 key`, `2 keys`.
pub(crate) fn plural(number: impl Display, noun: &str) -> String {
    format!("{} {}", count(&number), self::noun(number, noun))
}

/// Returns the form of a noun that follows this number.
pub(crate) fn noun(number: impl Display, singular: &str) -> String {
    let ending = if count(number) == "1" { "" } else { "s" };
    format!("{singular}{ending}")
}

/// Joins the first `limit` of `names`, and counts the others: `a, b and 3 more`.
pub(crate) fn listed(names: &[String], limit: usize) -> String {
    let (named, others) = names.split_at(names.len().min(limit));
    match others.len() {
        0 => named.join(", "),
        more => format!("{} and {} more", named.join(", "), count(more)),
    }
}

/// Returns `text` on one line without control characters, truncated to `limit` characters.
///
/// Every string from a history, a verdict or a run description must pass through this function or
/// [`clean`] before it is displayed.
pub(crate) fn shortened(text: &str, limit: usize) -> String {
    clean(&truncated(text, limit))
}

/// Returns the first `limit` characters of `text`, followed by the number of omitted characters,
/// unless that is no shorter.
pub(crate) fn truncated(text: &str, limit: usize) -> String {
    /// Approximate length of the note that replaces the omitted text.
    const NOTE_CHARS: usize = 20;
    match text
        .char_indices()
        .nth(limit)
        .filter(|(end, _)| text[*end..].chars().nth(NOTE_CHARS).is_some())
    {
        None => text.to_owned(),
        Some((end, _)) => {
            format!("{}… ({} more characters)", &text[..end], text[end..].chars().count())
        }
    }
}

/// Formats the name of a process, function, checker, node or fault kind for display.
pub(crate) fn display_name(name: impl Display) -> String {
    shortened(&name.to_string(), NAME_LIMIT)
}

/// Formats a key. The result also identifies the key in links and in the timeline.
pub(crate) fn display_key(key: impl Display) -> String {
    shortened(&key.to_string(), KEY_LIMIT)
}

/// Wraps `text` at spaces into at most `lines` lines of at most `limit` characters. Longer words
/// are truncated.
pub fn wrapped(text: &str, limit: usize, lines: usize) -> Vec<String> {
    let options = textwrap::Options::new(limit)
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
        .break_words(false);
    let fit = |line: &str| {
        if line.chars().count() > limit {
            line.chars().take(limit - 1).chain(['…']).collect()
        } else {
            line.to_owned()
        }
    };
    let all = textwrap::wrap(text, options);
    let mut wrapped: Vec<String> = all.iter().take(lines).map(|line| fit(line)).collect();
    if all.len() > lines
        && let Some(last) = wrapped.last_mut()
    {
        last.push_str(" …");
    }
    wrapped
}

#[cfg(test)]
mod tests {
    use labrys_history::{Event, EventKind, History, Process};

    use super::*;

    /// Returns an invocation and its completion. `end` gives the completion's kind and value;
    /// `None` leaves the operation open.
    fn events(f: &str, value: Value, end: Option<(EventKind, Value)>) -> (Event, Option<Event>) {
        let event =
            |index, kind, value| Event::new(index, index, Process::Client(0), kind, f, value);
        (event(0, EventKind::Invoke, value), end.map(|(kind, value)| event(1, kind, value)))
    }

    #[test]
    fn labels_show_argument_result_and_outcome() {
        let pair = Value::vector([Value::Int(1), Value::Int(2)]);
        let ok = |value| Some((EventKind::Ok, value));
        let fail = Some((EventKind::Fail, Value::Nil));
        let cases = [
            (events("read", Value::Nil, ok(Value::Int(1))), "r → 1", "read → 1"),
            (events("read", Value::Nil, ok(Value::Nil)), "r → nil", "read → nil"),
            (events("write", Value::Int(3), ok(Value::Int(3))), "w 3", "write 3"),
            (events("write", Value::Int(3), ok(Value::Nil)), "w 3", "write 3"),
            (events("cas", pair.clone(), fail), "cas 1→2 ✗", "cas 1 → 2 ✗"),
            (events("cas", pair, None), "cas 1→2 ?", "cas 1 → 2 ?"),
            (events("enqueue", Value::Int(9), ok(Value::Nil)), "enqueue 9", "enqueue 9"),
            (events("dequeue", Value::Nil, ok(Value::Int(9))), "dequeue → 9", "dequeue → 9"),
        ];
        for ((invocation, completion), short, long) in cases {
            let history =
                History::from_validated([invocation].into_iter().chain(completion).collect());
            let operation = history.operations()[0];
            assert_eq!((label(&operation).as_str(), sentence(&operation).as_str()), (short, long));
        }
    }

    #[test]
    fn an_open_operation_shows_only_a_short_error() {
        let end = |error: Option<Value>| {
            let error = error.as_ref();
            Times::Positions.end(Completion::Info {
                time_ns: Some(7),
                index: Some(7),
                value: &Value::Nil,
                error,
            })
        };
        assert_eq!(end(None), "open (client gave up at 7)");
        assert_eq!(end(Some(Value::keyword("timeout"))), "open (client gave up at 7: timeout)");
        assert_eq!(
            end(Some(Value::from("reset by peer"))),
            "open (client gave up at 7: reset by peer)"
        );
        assert_eq!(end(Some(Value::from("x".repeat(100)))), "open (client gave up at 7)");
    }

    #[test]
    fn numbers_and_text_are_formatted_for_display() {
        assert_eq!(
            ["0", "999", "1,000", "1,234,567"],
            [0, 999, 1_000, 1_234_567].map(count).each_ref().map(|s| &**s)
        );
        assert_eq!(time(12_345_678_912), "12.345678 s");
        assert_eq!([0, 830].map(format_latency), ["< 1 µs", "830 µs"]);
        assert_eq!(duration(830_400), "830 µs");
        assert_eq!(duration(5_123_000), "5.12 ms");
        assert_eq!(duration(12_300_000_000), "12.3 s");
        assert_eq!(shortened("äöü", 2), "äöü");
        assert_eq!(shortened(&"äöü".repeat(10), 2), "äö… (28 more characters)");
        assert_eq!(wrapped("a bc defghi j", 4, 9), ["a bc", "def…", "j"]);
        assert_eq!(wrapped("a bc d e f", 4, 2), ["a bc", "d e …"]);
    }
}
