//! End-to-end tests of `labrys convert`.

use std::fs;
use std::io::Write;
use std::path::Path;

use labrys_history::{
    Event, EventKind, Format, History, Process, ReadOptions, Value, read_history,
};

use crate::common::{ENVIRONMENT, Finished, USAGE, finish, labrys, names_in, run};

fn convert(directory: &Path, arguments: &str) -> Finished {
    run(directory, &format!("convert {arguments}"))
}

/// A history with everything that a format might lose.
fn history() -> History {
    let event = |index, process, kind, value: i64| {
        let mut event = Event::new(index, 10 * index, process, kind, "write", Value::Int(value));
        event.key = Some(Value::keyword("x"));
        event
    };
    History::new(vec![
        event(0, Process::Client(0), EventKind::Invoke, 1),
        event(2, Process::Client(1), EventKind::Invoke, 2),
        event(3, Process::nemesis(), EventKind::Info, 0),
        event(5, Process::Client(0), EventKind::Info, 1),
        event(6, Process::Client(1), EventKind::Fail, 2),
    ])
    .unwrap()
}

fn write(directory: &Path, name: &str) {
    let mut text = Vec::new();
    labrys_history::write_json_lines(&mut text, history().events()).unwrap();
    fs::write(directory.join(name), text).unwrap();
}

fn read(directory: &Path, name: &str) -> (Format, History) {
    let report = read_history(directory.join(name), &ReadOptions::default()).unwrap();
    (report.format, report.history)
}

#[test]
fn a_round_trip_preserves_the_history_and_losses_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    write(directory, "a.jsonl");
    let converted = convert(directory, "a.jsonl b.edn").expect_code(0);
    assert_eq!(
        converted.stderr,
        "a.jsonl (jsonl) → b.edn (edn): 2 operations, 5 events\n\
         note: 5 events have a key, which EDN stores in the value as [key value]\n"
    );
    convert(directory, "b.edn c.jsonl").expect_code(0);
    assert_eq!(read(directory, "b.edn"), (Format::Edn, history()));
    assert_eq!(read(directory, "c.jsonl"), (Format::JsonLines, history()));
}

#[test]
fn a_converted_history_has_the_same_verdict() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let foreign =
        "{:type :invoke, :f :read, :process 0}{:type :ok, :f :read, :process 0, :value 5}";
    let recorded = r#"{"index":0,"time_ns":0,"process":0,"kind":"invoke","f":"read"}
{"index":1,"time_ns":1,"process":0,"kind":"ok","f":"read","value":5}"#;
    let initial = concat!(
        r#"{"initial_value":0,"history":[{"op":"read","result":0,"start":0,"end":1},"#,
        r#"{"op":"write","value":1,"start":2,"end":3},"#,
        r#"{"op":"read","result":1,"start":4,"end":5}]}"#
    );
    // Two clients each complete one operation and invoke the next at the same timestamp, which no
    // event order can express.
    let touching = "client,op,value,start,end\n0,write,1,0,10\n0,read,1,10,20\n1,write,2,0,10\n\
        1,read,2,10,20\n0,read,1,30,40\n";
    // Clojure prints each value with its type. Other programs may spell one in two ways.
    let typed = "{:type :invoke, :f :write, :process 0, :value :a}\n\
        {:type :ok, :f :write, :process 0, :value :a}\n\
        {:type :invoke, :f :read, :process 0}{:type :ok, :f :read, :process 0, :value \"a\"}";
    let untyped = r#"[{"op":"write","value":1,"start":0,"end":1},
        {"op":"read","result":"1","start":2,"end":3}]"#;
    for (text, code) in
        [(foreign, 2), (recorded, 2), (initial, 0), (touching, 0), (typed, 1), (untyped, 2)]
    {
        fs::write(directory.join("a"), text).unwrap();
        let formats = ["jsonl", "edn", "jsonl", "edn", "jsonl"];
        for (format, [from, to]) in
            formats.into_iter().zip([["a", "b"], ["b", "a"]].into_iter().cycle())
        {
            run(directory, &format!("check {from} --model register")).expect_code(code);
            convert(directory, &format!("{from} {to} --to {format} --force")).expect_code(0);
        }
        run(directory, "check b --model register").expect_code(code);
    }
}

#[test]
fn a_missing_value_is_not_converted_to_nil() {
    let directory = tempfile::tempdir().unwrap();
    let records = r#"{"op":"write","value":1,"start":0,"end":1}
{"op":"write","start":4,"end":5}
{"op":"of-no-model","value":3,"start":8,"end":9}"#;
    fs::write(directory.path().join("a"), records).unwrap();
    convert(directory.path(), "a b.edn")
        .expect_code(USAGE)
        .expect_words(&["this write has no `value`"]);
}

#[test]
fn standard_input_and_output_are_dashes() {
    let directory = tempfile::tempdir().unwrap();
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer
        .write_all(
            b"INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\t3\n",
        )
        .unwrap();
    drop(writer);
    let converted =
        finish(labrys(directory.path(), "convert - - --to edn").stdin(reader)).expect_code(0);
    let expected = "{:index 0, :type :invoke, :process 0, :f :read, :value nil, :time 0}\n\
                    {:index 1, :type :ok, :process 0, :f :read, :value 3, :time 1}\n";
    assert_eq!(converted.stdout, expected);
    converted.expect_words(&["note: 2 events have no time in -; their positions are used instead"]);
    assert!(names_in(directory.path()).is_empty());
}

#[test]
fn a_file_that_exists_is_overwritten_only_by_force() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    write(directory, "a.jsonl");
    fs::write(directory.join("b.edn"), "precious").unwrap();
    let refused = convert(directory, "a.jsonl b.edn").expect_code(USAGE);
    assert_eq!(refused.stderr, "labrys: b.edn exists. Add --force to overwrite it\n");
    assert_eq!(fs::read_to_string(directory.join("b.edn")).unwrap(), "precious");
    for target in ["b.edn", "a.jsonl"] {
        convert(directory, &format!("a.jsonl {target} --force")).expect_code(0);
        assert_eq!(read(directory, target).1, history());
    }
}

#[test]
fn each_mistake_is_one_clear_error_with_its_code_and_leaves_nothing_behind() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    write(directory, "a.jsonl");
    fs::write(directory.join("bad.edn"), "{:process 0, :type :begin}").unwrap();
    for (arguments, code, expected) in [
        (
            "bad.edn b.jsonl",
            USAGE,
            "bad.edn:1:20: expected :invoke, :ok, :fail or :info, found `:begin`",
        ),
        ("absent.edn b.jsonl", USAGE, "cannot read absent.edn: "),
        ("a.jsonl b.txt", USAGE, "b.txt: the format is missing. Add --to FORMAT: jsonl, edn"),
        ("a.jsonl -", USAGE, "-: the format is missing. Add --to FORMAT"),
        ("a.jsonl b --to jepsen-log", USAGE, "jepsen-log is a read-only format"),
        (
            "a.jsonl b --to xml",
            USAGE,
            "invalid value 'xml' for '--to <FORMAT>': unknown format `xml`",
        ),
        ("a.jsonl b.edn --from edn", USAGE, "a.jsonl:1:2: expected a keyword, the name of a field"),
        ("a.jsonl . --to edn", USAGE, ". is a directory. Use a file"),
        ("a.jsonl absent/b.edn", ENVIRONMENT, "writing absent/b.edn: "),
        ("a.jsonl /dev/full --to edn", ENVIRONMENT, "writing /dev/full: No space left on device"),
    ] {
        let refused = convert(directory, arguments).expect_one_clear_error(code, &[expected]);
        assert!(refused.stdout.is_empty(), "{arguments}");
    }
    assert_eq!(names_in(directory).len(), 2, "a failed conversion must not create a file");
}

#[test]
fn micro_operations_are_keywords_in_edn_as_elle_needs_them() {
    let directory = tempfile::tempdir().unwrap();
    let event = concat!(
        r#"{"index":0,"time_ns":0,"process":0,"kind":"invoke","f":"txn","#,
        r#""value":[["append",1,"r"],["r",1]]}"#
    );
    fs::write(directory.path().join("a.jsonl"), format!("{event}\n")).unwrap();
    let converted = convert(directory.path(), "a.jsonl - --to edn").expect_code(0);
    assert!(converted.stdout.contains(r#":value [[:append 1 "r"] [:r 1]]"#), "{converted:?}");
    converted.expect_words(&["note: the names of micro-operations became keywords"]);
}
