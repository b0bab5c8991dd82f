//! Tests Porcupine's JSON: writing it, and reading the files that other programs write.

use labrys_history::{
    Details, Event, EventKind, Format, History, Process, Value, WriteError, read_value, write_history,
};

use crate::support::{formatted_operations, read, read_as};

fn write(history: &History) -> (String, Vec<String>) {
    let mut text = Vec::new();
    let notes = write_history(&mut text, history, Format::Porcupine).unwrap();
    (String::from_utf8(text).unwrap(), notes)
}

fn event(index: u64, time_ns: u64, process: u64, kind: EventKind, f: &str, value: &str) -> Event {
    Event::new(index, time_ns, Process::Client(process), kind, f, read_value(value).unwrap())
}

#[test]
fn each_operation_is_one_line_with_its_other_details_in_the_metadata() {
    let mut nemesis = event(3, 40, 0, EventKind::Info, "kill", "nil");
    nemesis.process = Process::nemesis();
    let mut gave_up = event(5, 60, 1, EventKind::Info, "cas", "nil");
    gave_up = gave_up.with_error(Some(Value::keyword("timeout")));
    let mut invoke = event(1, 10, 1, EventKind::Invoke, "cas", "[1 2]");
    (invoke.key, gave_up.key) = (Some(Value::Int(7)), Some(Value::Int(7)));
    invoke.details = Details::new(None, vec![("node".into(), "n1".into())]);
    let history = History::new(vec![
        event(0, 10, 0, EventKind::Invoke, "read", "nil"),
        invoke,
        event(2, 30, 0, EventKind::Ok, "read", "3"),
        nemesis,
        event(4, 60, 0, EventKind::Invoke, "read", "nil"),
        gave_up,
    ])
    .unwrap();
    let (text, notes) = write(&history);
    assert_eq!(
        text,
        r#"[
{"ClientId":0,"Input":{"f":"read","value":null},"Call":10,"Output":{"kind":"ok","value":3},"Return":30,"Metadata":{"labrys":{"index":0,"completed_index":2}}},
{"ClientId":1,"Input":{"f":"cas","key":7,"value":[1,2]},"Call":10,"Output":{"kind":"info","value":null,"error":{"$keyword":"timeout"}},"Return":61,"Metadata":{"labrys":{"index":1,"completed_index":5,"extra":[["node","n1"]],"completed_time_ns":60}}},
{"ClientId":0,"Input":{"f":"read","value":null},"Call":60,"Output":{"kind":"info","value":null},"Return":61,"Metadata":{"labrys":{"index":4,"completed_index":null}}}
]
"#
    );
    let left_out = "1 nemesis and observer events were omitted, because they are not operations";
    assert_eq!(notes, [left_out]);
    assert_eq!(read(&text).history.operations(), history.operations());
}

#[test]
fn an_empty_history_is_an_empty_array() {
    let (text, notes) = write(&History::default());
    assert_eq!((text.as_str(), notes.len()), ("[\n]\n", 0));
    assert!(read_as(&text, Format::Porcupine).unwrap().history.events().is_empty());
}

#[test]
fn numbers_beyond_int64_are_refused() {
    for (process, time_ns, expected) in [
        (u64::MAX, 0, "the process 18446744073709551615 exceeds 2^63 - 1"),
        (0, 1 << 63, "the time 9223372036854775808 exceeds 2^63 - 1"),
    ] {
        let history =
            History::new(vec![event(8, time_ns, process, EventKind::Invoke, "read", "nil")]).unwrap();
        let error = write_history(&mut Vec::new(), &history, Format::Porcupine).unwrap_err();
        assert!(matches!(error, WriteError::Unrepresentable { format: Format::Porcupine, .. }));
        let expected = format!("porcupine cannot represent this history: event 8: {expected}");
        assert!(error.to_string().starts_with(&expected), "{error}");
    }
}

#[test]
fn formats_that_are_only_read_are_refused() {
    for format in [Format::Json, Format::JepsenLog] {
        let error = write_history(&mut Vec::new(), &History::default(), format).unwrap_err().to_string();
        let written = Format::names(Format::WRITABLE);
        assert_eq!(error, format!("{format} is a read-only format. Use one of {written}"));
    }
}

#[test]
fn indices_in_the_metadata_take_precedence_over_times() {
    let operation = |call: u64, index: u64| {
        format!(
            r#"{{"ClientId":{call},"Input":{{"f":"read"}},"Output":{{"kind":"ok"}},"Call":{call},"Return":{},"Metadata":{{"labrys":{{"index":{index},"completed_index":{}}}}}}}"#,
            call + 1,
            index + 1
        )
    };
    let report = read(&format!("[{},{}]", operation(0, 10), operation(5, 2)));
    let indices: Vec<u64> = report.history.events().iter().map(|event| event.index).collect();
    assert_eq!(indices, [2, 3, 10, 11]);
}

/// Returns a line of etcd's `operations.json`, without most null fields.
fn request(client: u64, request: &str, call: u64, response: &str) -> String {
    let end = call + 5;
    format!(
        "{{\"ClientId\":{client},\"Input\":{request},\"Call\":{call},\"Output\":{response},\"Return\":{end}}}\n"
    )
}

fn etcd_transaction(conditions: &str, success: &str, failure: &str) -> String {
    format!(
        r#"{{"Type":"txn","Range":null,"Txn":{{"Conditions":[{conditions}],"OperationsOnSuccess":[{success}],"OperationsOnFailure":[{failure}]}}}}"#
    )
}

const PUT: &str =
    r#"{"Type":"put-operation","Put":{"Key":"x","Value":{"Value":"1"},"LeaseID":7},"Delete":{"Key":""}}"#;
const DELETE: &str = r#"{"Type":"delete-operation","Put":{"Key":""},"Delete":{"Key":"x"}}"#;
const GET: &str = r#"{"Type":"range-operation","Range":{"Start":"y","End":"","Limit":0}}"#;
const DONE: &str = r#"{"Txn":{"Failure":false,"Results":[{"KVs":null},{"KVs":[{"Key":"y","Value":{"Hash":9}}]}]},"Error":""}"#;

#[test]
fn requests_to_etcd_are_operations_on_a_map() {
    let range = |end: &str, revision: u8| {
        format!(
            r#"{{"Type":"range","Range":{{"Start":"x","End":"{end}","Limit":0,"Revision":{revision}}},"Txn":null}}"#
        )
    };
    let found =
        r#"{"Range":{"KVs":[{"Key":"x","Value":{"Value":"1"},"ModRevision":2}],"Count":1},"Error":""}"#;
    let absent = r#"{"Key":"x","ExpectedRevision":0,"ExpectedVersion":0}"#;
    let at_revision = r#"{"Key":"x","ExpectedRevision":4,"ExpectedVersion":0}"#;
    let failed = r#"{"Txn":{"Failure":true,"Results":[{"KVs":[]}]},"Error":""}"#;
    let revoke = r#"{"Type":"leaseRevoke","Range":null,"Txn":null,"LeaseRevoke":{"LeaseID":7}}"#;
    let text = [
        request(0, &etcd_transaction("", PUT, ""), 0, DONE),
        request(1, &range("", 0), 10, found),
        request(1, &range("z", 0), 20, found),
        request(1, &range("", 3), 30, found),
        request(0, &etcd_transaction("", &format!("{PUT},{GET}"), ""), 40, DONE),
        request(0, &etcd_transaction(absent, PUT, ""), 50, DONE),
        request(0, &etcd_transaction(at_revision, PUT, GET), 60, failed),
        request(0, &etcd_transaction("", DELETE, ""), 70, r#"{"Error":"timeout"}"#),
        request(2, &range("", 0), 80, r#"{"Error":"timeout"}"#),
        request(2, &etcd_transaction("", PUT, ""), 90, r#"{"ClientError":"no","Error":""}"#),
        request(2, revoke, 100, r#"{"LeaseRevoke":{},"Error":""}"#),
    ]
    .concat();
    let report = read(&text);
    assert_eq!(
        formatted_operations(&report),
        [
            "0 put \"x\" \"1\" -> \"1\"",
            "1 get \"x\" nil -> \"1\"",
            "1 get \"x\" nil -> \"1\"",
            "0 txn - [[:w \"x\" \"1\"] [:r \"y\" nil]] -> [[:w \"x\" \"1\"] [:r \"y\" 9]]",
            "0 txn - [[:r \"x\" nil] [:w \"x\" \"1\"]] -> [[:r \"x\" nil] [:w \"x\" \"1\"]]",
            "0 get \"y\" nil -> nil",
            "0 delete \"x\" nil -> info",
            "2 get \"x\" nil -> info",
            "2 put \"x\" \"1\" -> fail",
            "0 delete \"x\" nil -> info"
        ]
    );
    assert_eq!(report.history.source().omissions.len(), 1);
}
