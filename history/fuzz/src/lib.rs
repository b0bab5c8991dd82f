//! Properties that the readers must satisfy for any input. The fuzz target calls these functions,
//! and an ordinary test calls them on the committed corpus, so CI can check the corpus without a
//! nightly compiler.

use labrys_history::{
    Event, EventKind, Format, History, OrderBy, Process, ReadError, ReadOptions, Value, read_bytes,
    read_value, write_history,
};

/// Checks an input from the corpus. `directory` is the name of its subdirectory, which selects the
/// check: a format's name, `detect` (detect the format), or `edn-value` (parse a single value).
///
/// # Panics
///
/// Panics if the directory is unknown or a property is violated.
pub fn run(directory: &str, text: &[u8]) {
    match directory {
        "detect" => check(None, text),
        "edn-value" => check_value(text),
        name => check(Some(Format::named(name).expect("the name of a format")), text),
    }
}

/// Reads `text`. An accepted history must satisfy the invariants and round-trip through every
/// format. If the text is refused, the error's position must lie within the text.
///
/// # Panics
///
/// Panics if a property is violated.
pub fn check(format: Option<Format>, text: &[u8]) {
    let combinations =
        [None, Some(OrderBy::Record), Some(OrderBy::Time)].into_iter().flat_map(|order_by| {
            [None, Some(false), Some(true)].map(|independent| (independent, order_by))
        });
    for (independent, order_by) in combinations {
        match read_bytes(
            text,
            "bytes",
            &ReadOptions { format, independent, order_by, ..ReadOptions::default() },
        ) {
            Ok(report) => check_accepted(&report.history),
            Err(error) => check_refused(&error, format, text),
        }
    }
}

fn check_refused(error: &ReadError, format: Option<Format>, text: &[u8]) {
    match error {
        ReadError::Malformed { location, .. }
        | ReadError::Inconsistent { location, .. }
        | ReadError::UnknownFields { location, .. }
        | ReadError::Record { location, .. } => {
            let lines = text.iter().filter(|byte| **byte == b'\n').count() as u64 + 1;
            // Positions in a compressed file refer to the decompressed text, so its size does not
            // bound them.
            let is_compressed =
                text.starts_with(b"\x1f\x8b") || text.starts_with(b"\x28\xb5\x2f\xfd");
            assert!(
                location.line >= 1 && (location.line <= lines || is_compressed),
                "{location} of {lines} lines"
            );
            let has_column = location.column <= text.len() as u64 + 1 || is_compressed;
            assert!(location.column >= 1 && has_column, "{location}");
        }
        ReadError::UnknownFormat { .. } => assert_eq!(format, None),
        // These concern the whole file, and have no position.
        ReadError::NewerVersion { .. }
        | ReadError::SeveralParts { .. }
        | ReadError::UnmatchedParts { .. } => {}
        ReadError::Io { .. } | ReadError::TooLarge { .. } => {
            panic!("impossible when reading from memory without a limit: {error}")
        }
    }
}

/// Asserts that a history is valid and round-trips through every writable format.
fn check_accepted(history: &History) {
    let reread = History::new(history.events().to_vec());
    let reread = reread.as_ref().map(History::events);
    assert_eq!(
        reread,
        Ok(history.events()),
        "a reader returned events that violate the invariants"
    );
    let Some(history) = &with_run_ended(history) else { return };
    for format in Format::WRITABLE.iter().copied() {
        let mut text = Vec::new();
        write_history(&mut text, history, format).expect("writing to memory cannot fail");
        let options = ReadOptions { format: Some(format), ..ReadOptions::default() };
        let reread = read_bytes(&text, "again", &options).unwrap_or_else(|error| {
            panic!("{format}: {error} in\n{}", String::from_utf8_lossy(&text))
        });
        assert_eq!(reread.history.events(), preserved_by(format, history).events(), "{format}");
    }
}

/// Appends a `run-ended` event, which tells readers not to normalize the history. Returns `None` if
/// its index would overflow.
#[must_use]
pub fn with_run_ended(history: &History) -> Option<History> {
    let mut events = history.events().to_vec();
    let (index, time_ns) =
        events.last().map_or((0, 0), |last| (last.index.saturating_add(1), last.time_ns));
    events.push(Event::new(
        index,
        time_ns,
        Process::observer(),
        EventKind::Info,
        "run-ended",
        Value::Nil,
    ));
    (index < u64::MAX).then(|| History::from_validated(events))
}

/// Returns the events that `format` preserves: EDN turns the names of micro-operations into
/// keywords.
#[must_use]
pub fn preserved_by(format: Format, history: &History) -> History {
    let mut events = history.events().to_vec();

    if format == Format::Edn {
        for event in events.iter_mut() {
            event.value = labrys_history::with_keywords((&*event).into())
                .unwrap_or_else(|| event.value.clone());
        }
    }
    History::from_validated(events)
}

/// Reads `text` as an EDN value, and asserts that an accepted value round-trips.
///
/// # Panics
///
/// Panics if the value does not round-trip.
pub fn check_value(text: &[u8]) {
    let Ok(text) = std::str::from_utf8(text) else { return };
    if let Ok(value) = read_value(text) {
        assert_eq!(read_value(&value.to_string()), Ok(value));
    }
}
