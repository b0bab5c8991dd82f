//! Tests Jepsen's EDN histories: as a vector, a list or a stream, with missing or unusual fields,
//! and the positions of errors.

use labrys_history::{EventKind, Format, Process, ReadOptions, Value, read_bytes, read_value};

use crate::support::{error_of, formatted_events, formatted_operations, read};

#[test]
fn a_vector_a_list_and_a_stream_are_the_same_history() {
    let stream = "{:process 0 :type :invoke :f :read :value nil}\n\
        {:process 0, :type :ok, :f :read, :value 3}";
    let expected = read(stream).history;
    assert_eq!(expected.events().len(), 2);
    let tagged = stream.replace('{', "#jepsen.history.Op{");
    for text in [
        format!("[{stream}]"),
        format!("({stream})"),
        format!("; comment\n#_{{:not :this}}[\n{stream} ; comment\n #_ nil ]\n;end"),
        format!("#_ [] {stream}"),
        format!("[{}]", tagged),
        tagged,
        format!("\u{feff}{stream}"),
        stream.replace("}\n{", "},{"),
        stream.replace('\n', "\r\n"),
    ] {
        let report = read(&text);
        assert_eq!((report.format, &report.history), (Format::Edn, &expected), "{text}");
        assert!(report.warnings.is_empty(), "{:?}", report.warnings);
    }
}

#[test]
fn fields_map_to_event_fields() {
    let report = read(
        "{:type :info, :f :kill, :process :nemesis, :time 12, :index 4, :value {\"n1\" :killed}, \
         :error [:x 1], :node \"n1\"}
         {:type :invoke, :f append, :process 3, :key \"0\", :value \"x\", :time 12, :index 9, \
         :jepsen.x/y nil}",
    );
    let [first, second] = &report.history.events().to_vec()[..] else { panic!("two events") };
    assert_eq!((first.index, first.time_ns, first.kind), (4, 12, EventKind::Info));
    assert_eq!((&first.process, &*first.f), (&Process::nemesis(), "kill"));
    assert_eq!(first.value, read_value("{\"n1\" :killed}").unwrap());
    assert_eq!(first.error(), Some(&read_value("[:x 1]").unwrap()));
    assert_eq!(first.extra(), [("node".into(), Value::string("n1"))]);
    assert_eq!((&second.process, &*second.f), (&Process::Client(3), "append"));
    assert_eq!((&second.key, &second.value), (&Some(Value::string("0")), &Value::string("x")));
    assert_eq!(second.extra(), [("jepsen.x/y".into(), Value::Nil)]);
}

#[test]
fn missing_indices_and_times_are_filled_in() {
    let report = read(
        "{:type :invoke, :f :read, :process 4} {:type :invoke, :f :read, :process 1, :time 100, \
         :index 7} {:type :invoke, :f :read, :time -1, :index -1}",
    );
    let filled: Vec<(u64, u64)> =
        report.history.events().iter().map(|event| (event.index, event.time_ns)).collect();
    assert_eq!((filled, report.history.source().untimed), (vec![(0, 0), (7, 100), (8, 100)], 2));
}

#[test]
fn both_orders_are_kept_if_the_times_contradict_the_lines() {
    let invocations = "{:type :invoke, :f :read, :process 1, :time 100, :index 0} \
        {:type :invoke, :f :read, :process 2, :time 40, :index 1}";
    assert!(read(invocations).history.ordered_by_time().is_none(), "neither precedes the other");
    let completion = "{:type :ok, :f :read, :value 1, :process 2, :time 50, :index 2}";
    let history = read(&format!("{invocations} {completion}")).history;
    let processes = |history: &labrys_history::History| {
        history.events().iter().map(|event| event.process.to_string()).collect::<String>()
    };
    assert_eq!(
        [processes(&history), processes(&history.ordered_by_time().unwrap())],
        ["122", "221"]
    );
}

#[test]
fn an_operation_without_a_function_is_refused_unless_it_looks_like_a_transaction() {
    let report = read(
        "{:type :invoke, :process 0, :value [[:r :x nil]]}{:type :ok, :process 0, :value [[:r :x \
         1]]}
         {:type :invoke, :process 0, :f :read}{:type :ok, :process 0, :value 1}",
    );
    let functions: Vec<&str> =
        report.history.events().iter().map(|event| event.f.as_str()).collect();
    assert_eq!(functions, ["txn", "txn", "read", "read"]);
    assert!(
        error_of("{:type :invoke, :process 1, :value 3}")
            .starts_with("h:1:1: expected the function")
    );
}

#[test]
fn a_drain_is_read_as_dequeues_that_begin_and_end_with_it() {
    let report = read(
        "{:type :invoke, :f :drain, :process 3}{:type :invoke, :f :enqueue, :value 7, :process 1}
         {:type :ok, :f :drain, :value [1 2], :process 3}{:type :ok, :f :enqueue, :value 7, \
         :process 1}
         {:type :invoke, :f :drain, :process 3}{:type :fail, :f :drain, :process 3}",
    );
    assert_eq!(
        formatted_events(&report),
        [
            "3 invoke dequeue nil",
            "4 invoke dequeue nil",
            "5 invoke dequeue nil",
            "1 invoke enqueue 7",
            "3 ok dequeue 1",
            "4 ok dequeue 2",
            "5 ok dequeue nil",
            "1 ok enqueue 7"
        ]
    );
    assert_eq!(report.history.source().assumptions, ["a drain dequeued its values in any order"]);
}

#[test]
fn a_crashed_drain_may_have_taken_elements_that_were_not_seen_again() {
    let report = read(
        "{:type :invoke, :f :enqueue, :value 1, :process 0}{:type :ok, :f :enqueue, :value 1, \
         :process 0}
         {:type :invoke, :f :enqueue, :value 2, :process 0}{:type :ok, :f :enqueue, :value 2, \
         :process 0}
         {:type :invoke, :f :enqueue, :value 3, :process 0}{:type :fail, :f :enqueue, :value 3, \
         :process 0}
         {:type :invoke, :f :dequeue, :process 0}{:type :ok, :f :dequeue, :value 1, :process 0}
         {:type :invoke, :f :drain, :process 1}{:type :invoke, :f :drain, :process 2}
         {:type :info, :f :drain, :value :timeout, :process 2}",
    );
    // One value is missing. Either crashed drain may have taken it, and the first can stand for
    // both.
    assert_eq!(formatted_events(&report)[8..], ["1 invoke dequeue nil"]);
}

#[test]
fn the_independent_option_splits_values_into_key_and_value() {
    let edn = "{:type :info, :process :nemesis, :f :start, :value [:a :b]}
               {:type :invoke, :process 0, :f :add, :value [7 1]}
               {:type :info, :process 0, :f :add, :value nil, :error :timeout}";
    let json = r#"{"type":"info","process":"nemesis","f":"start","value":["a","b"]}
               {"type":"invoke","process":0,"f":"add","value":[7,1]}
               {"type":"info","process":0,"f":"add","error":"timeout"}"#;
    for (text, wrong) in [(edn, edn.replace("[7 1]", "[7]")), (json, json.replace("[7,1]", "[7]"))]
    {
        let options = ReadOptions { independent: Some(true), ..ReadOptions::default() };
        let split = read_bytes(text.as_bytes(), "h", &options).unwrap();
        assert_eq!(formatted_operations(&split), ["0 add 7 1 -> info"]);
        assert_eq!(split.history.events().at(0).key, None);
        assert_eq!(formatted_operations(&read(text)), ["0 add - [7 1] -> info"]);
        let error = read_bytes(wrong.as_bytes(), "h", &options).unwrap_err().to_string();
        assert_eq!(error, "h:2:16: expected a value [key value], found [7]");
    }
}

#[test]
fn the_format_is_detected_from_the_content() {
    for (text, file, format) in [
        ("", "x", Format::JsonLines),
        (" \n", "x.edn", Format::Edn),
        ("{", "x", Format::JsonLines),
        (" { \"ind", "x.edn", Format::JsonLines),
        ("; nothing", "x.jsonl", Format::Edn),
        ("[]", "x", Format::Edn),
        ("[]", "x.json", Format::Json),
        (r#"{"index":0,"kind":"o"#, "x.json", Format::JsonLines),
        (r#"[{"process":0,"kind":"invoke","f":"read"}]"#, "x", Format::JsonLines),
        (r#" [ {"index":-1,"type":"info","process":"nemesis"}]"#, "x", Format::Json),
        (r#"{"index":-1,"type":"info","process":"nemesis"}"#, "x", Format::Json),
        ("a\nINFO  jepsen.util - 0\t:invoke\t:read\tnil", "x", Format::JepsenLog),
        ("\nw 1 2\n", "x", Format::Awdit),
    ] {
        let report = read_bytes(text.as_bytes(), file, &ReadOptions::default()).unwrap();
        assert_eq!(report.format, format, "{text}");
    }
    for format in Format::ALL {
        let example = crate::support::example(*format);
        let report = read_bytes(example.as_bytes(), "x", &ReadOptions::default()).unwrap();
        assert_eq!(report.format, *format, "{example}");
    }
    assert!(error_of(r#"[{"type":"ok","f"#).starts_with("h:1:17: expected the rest of a string"));
    assert!(
        error_of("x 1 2\n").ends_with(&format!("the formats are {}", Format::names(Format::ALL)))
    );
    assert!(Format::ALL.iter().all(|format| Format::named(format.name()) == Some(*format)));
}

#[test]
fn the_error_for_a_missing_file_names_it() {
    let error = labrys_history::read_history("/no/such/file", &ReadOptions::default())
        .unwrap_err()
        .to_string();
    assert!(error.starts_with("cannot read /no/such/file: "), "{error}");
}
