//! Tests JSON Lines, Labrys's own history format.

use labrys_history::{
    Details, Event, EventKind, Format, Process, ReadError, ReadReport, Value, read_value,
};

use crate::support::{formatted_operations, read_as, warnings};

fn read(text: &str) -> Result<ReadReport, ReadError> {
    read_as(text, Format::JsonLines)
}

fn invoke(index: u64, time_ns: u64, process: u64) -> String {
    format!(
        "{{\"index\":{index},\"time_ns\":{time_ns},\"process\":{process},\"kind\":\"invoke\",\
         \"f\":\"read\",\"value\":null}}\n"
    )
}

fn ok(index: u64, time_ns: u64, process: u64) -> String {
    invoke(index, time_ns, process).replace("invoke", "ok")
}

#[test]
fn every_kind_of_value_has_its_documented_form() {
    for (edn, json) in [
        ("nil", "null"),
        ("true", "true"),
        ("-7", "-7"),
        ("1.0", "1.0"),
        ("\"a\\n\"", "\"a\\n\""),
        ("[1 [2]]", "[1,[2]]"),
        ("{\"a\" 1, \"b\" {}}", "{\"a\":1,\"b\":{}}"),
        (":timed-out", "{\"$keyword\":\"timed-out\"}"),
        ("x", "{\"$symbol\":\"x\"}"),
        ("\\a", "{\"$char\":\"a\"}"),
        ("(1)", "{\"$list\":[1]}"),
        ("#{1}", "{\"$set\":[1]}"),
        ("{1 2}", "{\"$map\":[[1,2]]}"),
        ("{\"$a\" 2}", "{\"$map\":[[\"$a\",2]]}"),
        ("{\"a\" 1, :b 2}", "{\"$map\":[[\"a\",1],[{\"$keyword\":\"b\"},2]]}"),
        ("#inst \"2026\"", "{\"$tagged\":[\"inst\",\"2026\"]}"),
        ("-9223372036854775809", "{\"$integer\":\"-9223372036854775809\"}"),
        ("##NaN", "{\"$float\":\"NaN\"}"),
        ("##Inf", "{\"$float\":\"Infinity\"}"),
        ("##-Inf", "{\"$float\":\"-Infinity\"}"),
    ] {
        let value = read_value(edn).unwrap();
        assert_eq!(serde_json::to_string(&value).unwrap(), json, "{edn}");
        assert_eq!(serde_json::from_str::<Value>(json).unwrap(), value, "{edn}");
    }
}

#[test]
fn indices_map_to_lines_only_if_each_line_is_an_event() {
    let lines = |first: u64| invoke(first, 5, 0) + &ok(first + 1, 6, 0);
    let unnumbered = lines(0).replace("\"index\":0,", "").replace("\"index\":1,", "");
    for (text, expected) in [
        (lines(0), true),
        (unnumbered, true),
        (lines(3), false),
        (format!("\n{}", lines(0)), false),
    ] {
        assert_eq!(read(&text).unwrap().lines_are_events, expected, "{text}");
    }
}

#[test]
fn big_integers_and_dollar_fields_in_foreign_json_are_preserved() {
    let read = |json: &str| serde_json::from_str::<Value>(json).unwrap();
    assert_eq!(read("9223372036854775808"), Value::integer("9223372036854775808").unwrap());
    assert_eq!(
        read("{\"$oid\":\"5f\"}"),
        Value::map(vec![(Value::string("$oid"), Value::string("5f"))])
    );
    assert_eq!(read("{\"a\":1,\"$keyword\":2}").to_string(), "{\"a\" 1, \"$keyword\" 2}");
    assert_eq!(read("{\"$integer\":\"+0012\"}"), Value::Int(12));
}

#[test]
fn fields_may_come_in_any_order_and_ignored_ones_are_kept() {
    let line = "{\"node\":\"n1\",\"value\":[1,2],\"f\":\"cas\",\"kind\":\"invoke\",\"key\":null,\
                \"process\":3,\"time_ns\":18446744073709551614,\"index\":9,\"error\":null,\
                \"more\":{\"$keyword\":\"x\"}}\n";
    let options = labrys_history::ReadOptions {
        ignore_fields: ["more".to_owned()].into(),
        ..Default::default()
    };
    let events = labrys_history::read_bytes(line.as_bytes(), "h", &options)
        .unwrap()
        .history
        .events()
        .to_vec();
    let mut expected = Event::new(
        9,
        u64::MAX - 1,
        Process::Client(3),
        EventKind::Invoke,
        "cas",
        vec![Value::Int(1), Value::Int(2)].into(),
    );
    let extra = vec![("node".into(), Value::string("n1")), ("more".into(), Value::keyword("x"))];
    (expected.key, expected.details) = (Some(Value::Nil), Details::new(Some(Value::Nil), extra));
    assert_eq!(events, [expected]);
}

#[test]
fn extra_fields_named_like_ours_are_kept_apart() {
    let mut event = Event::new(0, 0, Process::nemesis(), EventKind::Info, "start", Value::Nil);
    let extra = vec![("kind".into(), Value::Int(1)), ("node".into(), Value::Int(2))];
    event.details = Details::new(None, extra);
    let text = serde_json::to_string(&event).unwrap();
    assert!(text.ends_with("\"value\":null,\"$extra\":[[\"kind\",1],[\"node\",2]]}"), "{text}");
    assert_eq!(serde_json::from_str::<Event>(&text).unwrap(), event);
}

#[test]
fn the_names_of_functions_are_shared_between_events() {
    let events = read(&(invoke(0, 0, 0) + &invoke(1, 0, 1))).unwrap().history.events().to_vec();
    assert!(std::ptr::eq(&*events[0].f, &*events[1].f));
}

#[test]
fn a_process_may_invoke_again_after_info() {
    let info = ok(1, 0, 3).replace("ok", "info");
    let report = read(&(invoke(0, 0, 3) + &info + &invoke(2, 0, 3) + &ok(3, 0, 3))).unwrap();
    assert_eq!(formatted_operations(&report), ["3 read - nil -> info", "3 read - nil -> nil"]);
}

#[test]
fn only_a_last_line_that_is_not_valid_json_counts_as_torn() {
    let first = invoke(0, 0, 0);
    let torn = &invoke(1, 0, 1)[..40];
    // A power failure can leave blocks of zeros.
    for (last, column) in
        [(torn.to_owned(), 41), (format!("{torn}\n\n"), 41), ("\0".repeat(4096), 1)]
    {
        let report = read(&(first.clone() + &last)).expect("a torn last line is only a warning");
        let warning = format!("h:2:{column}: the last line is torn and was dropped");
        assert!(
            matches!(&warnings(&report)[..], [only] if only.starts_with(&warning)),
            "{report:?}"
        );
        assert_eq!(report.history.events().len(), 1);
    }
    let report = read(first.trim_end()).unwrap();
    assert_eq!(
        (report.history.events().len(), report.warnings.len()),
        (1, 0),
        "only the line break is missing"
    );
    let wrong = invoke(1, 0, 1).replace("invoke", "begin");
    assert!(matches!(read(&(first.clone() + &wrong)), Err(ReadError::Record { .. })));
    assert!(matches!(read(&(first + &ok(1, 0, 1))), Err(ReadError::Inconsistent { .. })));
}
