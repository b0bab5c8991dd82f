//! Histories round-trip through every format that Labrys can write.

use labrys_history::{
    Details, Event, Format, History, MAX_DEPTH, ReadOptions, Value, read_bytes, read_value,
    write_edn, write_history, write_json_lines,
};
use proptest::prelude::*;

use crate::fuzzed::checks::{preserved_by, with_run_ended};
use crate::strategies;

pub fn json_lines<'a>(events: impl IntoIterator<Item = &'a Event>) -> Vec<u8> {
    let mut text = Vec::new();
    write_json_lines(&mut text, events).expect("writing to memory cannot fail");
    text
}

pub fn edn<'a>(events: impl IntoIterator<Item = &'a Event>) -> Vec<u8> {
    let mut text = Vec::new();
    write_edn(&mut text, events).expect("writing to memory cannot fail");
    text
}

pub fn written(history: &History, format: Format) -> Vec<u8> {
    let mut text = Vec::new();
    write_history(&mut text, history, format).expect("writing to memory cannot fail");
    text
}

fn read(text: &[u8], format: Format) -> Vec<Event> {
    let options = ReadOptions { format: Some(format), ..ReadOptions::default() };
    let report = read_bytes(text, "round-trip", &options)
        .unwrap_or_else(|error| panic!("{error} in\n{}", String::from_utf8_lossy(text)));
    let only_empty = report.history.events().is_empty();
    assert!(report.warnings.is_empty() || only_empty, "{:?}", report.warnings);
    report.history.events().to_vec()
}

proptest! {
    #![proptest_config(crate::support::up_to_cases(2_000))]

    #[test]
    fn any_value_is_the_same_after_json(value in strategies::value()) {
        let text = serde_json::to_string(&value).unwrap();
        let reread = serde_json::from_str::<Value>(&text);
        prop_assert_eq!(reread.map_err(|error| format!("{error} in {text}")), Ok(value));
    }

    #[test]
    fn any_value_is_the_same_after_edn_which_is_one_line(value in strategies::value()) {
        let text = value.to_string();
        prop_assert!(!text.contains(['\n', '\r']), "{}", text);
        prop_assert_eq!(read_value(&text).map_err(|error| format!("{error} in {text}")), Ok(value));
    }

    #[test]
    fn any_event_is_the_same_after_json(event in strategies::event()) {
        let text = serde_json::to_string(&event).unwrap();
        let reread = serde_json::from_str::<Event>(&text);
        prop_assert_eq!(reread.map_err(|error| format!("{error} in {text}")), Ok(event));
    }

    #[test]
    fn any_single_event_is_the_same_after_both_formats(event in strategies::named_event()) {
        let event = Event { kind: labrys_history::EventKind::Info, ..event };
        let json = json_lines([&event]);
        prop_assert_eq!(read(&json, Format::JsonLines), vec![event.clone()]);
        let edn = edn([&event]);
        prop_assert_eq!(read(&edn, Format::Edn), vec![event]);
    }
}

proptest! {
    #![proptest_config(crate::support::up_to_cases(300))]

    #[test]
    fn any_history_round_trips_except_for_what_the_format_cannot_express(
        history in strategies::history(60),
    ) {
        let history = with_run_ended(&history).unwrap();
        for format in Format::WRITABLE.iter().copied() {
            let reread = read(&written(&history, format), format);
            prop_assert_eq!(reread, preserved_by(format, &history).events().to_vec(), "{}", format);
        }
    }

    #[test]
    fn the_written_formats_are_detected_from_their_content(history in strategies::history(6)) {
        let history = with_run_ended(&history).unwrap();
        for format in Format::WRITABLE.iter().copied() {
            let history = preserved_by(format, &history);
            if history.events().is_empty() {
                continue;
            }
            let bytes = written(&history, format);
            let report = read_bytes(&bytes, "x", &ReadOptions::default()).unwrap();
            prop_assert_eq!(report.format, format);
            prop_assert_eq!(report.history, history);
        }
    }
}

#[test]
fn keys_round_trip_through_serde_json_values() {
    // Verdicts carry keys as `serde_json::Value`, which sorts the fields of an object. Maps with
    // several entries could be reordered, so they are not tested.
    for text in [
        "nil",
        "7",
        "\"a\"",
        ":a",
        "[1 :b (2)]",
        "{1 2}",
        "{\"$a\" ##Inf}",
        "#{12345678901234567890123}",
        "#t 1.5",
    ] {
        let key = read_value(text).unwrap();
        let tree = serde_json::to_value(&key).unwrap();
        assert_eq!(serde_json::from_value::<Value>(tree).unwrap(), key);
    }
}

/// Returns a value of exactly this depth, in the forms that nest deepest in JSON and EDN.
fn nested(depth: usize) -> Value {
    (0..depth).fold(Value::keyword("a b"), |inside, level| match level % 3 {
        0 => Value::map(vec![(Value::Int(0), inside)]),
        1 => Value::tagged("no tag", inside),
        _ => Value::Set(vec![inside].into()),
    })
}

#[test]
fn the_deepest_value_allowed_is_kept_everywhere_in_an_event() {
    let deepest = nested(MAX_DEPTH);
    let mut event = nemesis_event();
    event.key = Some(deepest.clone());
    event.value = deepest.clone();
    event.details =
        Details::new(Some(deepest.clone()), vec![("no keyword".into(), deepest.clone())]);
    assert_eq!(read(&json_lines([&event]), Format::JsonLines), [event.clone()]);
    assert_eq!(read(&edn([&event]), Format::Edn), [event]);
    assert_eq!(read_value(&deepest.to_string()), Ok(deepest));
}

#[test]
fn a_value_beyond_the_depth_limit_is_refused_with_its_position() {
    let mut event = nemesis_event();
    event.value = nested(MAX_DEPTH + 1);
    for (text, format) in [(json_lines([&event]), Format::JsonLines), (edn([&event]), Format::Edn)]
    {
        let options = ReadOptions { format: Some(format), ..ReadOptions::default() };
        // The line is given twice, because a malformed last line would be dropped as torn instead
        // of rejected.
        let text = [text.clone(), text].concat();
        let error =
            read_bytes(&text, "deep", &options).expect_err("deeper than allowed").to_string();
        assert!(error.starts_with("deep:1:"), "{error}");
        assert!(error.contains("nested at most 128 deep"), "{error}");
    }
}

fn nemesis_event() -> Event {
    use labrys_history::{EventKind, Process};
    Event::new(0, 0, Process::nemesis(), EventKind::Info, "f", Value::Nil)
}
