//! Jepsen's operations as JSON, as elle-cli reads them.

use labrys_history::{EventKind, Process, Value, read_value};

use crate::support::read;

#[test]
fn fields_map_to_event_fields() {
    let report = read(
        "[{\"index\":3,\"time\":12,\"process\":\"nemesis\",\"type\":\"info\",\"f\":\"kill\",\"value\":{\"n1\":\"killed\"},
           \"error\":[\"x\",1],\"node\":\"n1\"},
          {\"type\":\"invoke\",\"f\":7,\"process\":3,\"key\":\"0\",\"value\":\"x\"}]",
    );
    let [first, second] = report.history.events() else { panic!("two events") };
    assert_eq!((first.index, first.time_ns, first.kind), (3, 12, EventKind::Info));
    assert_eq!((&first.process, &*first.f), (&Process::nemesis(), "kill"));
    assert_eq!(first.value, read_value("{:n1 \"killed\"}").unwrap());
    assert_eq!(first.error(), Some(&read_value("[\"x\" 1]").unwrap()));
    assert_eq!(first.extra(), [("node".into(), Value::string("n1"))]);
    assert_eq!((second.index, second.time_ns, second.process.number()), (4, 12, Some(3)));
    assert_eq!((&*second.f, &second.key, &second.value), ("7", &Some("0".into()), &"x".into()));
    assert_eq!(report.history.source().untimed, 1);
}

#[test]
fn field_and_micro_operation_names_become_keywords_as_in_elle_cli() {
    for (json, edn) in [
        ("{\"from\":3,\"to\":{\"a b\":0}}", "{:from 3, :to {\"a b\" 0}}"),
        ("[[\"append\",253,1],[\"r\",\"x\",[1,2]]]", "[[:append 253 1] [:r \"x\" [1 2]]]"),
        ("[[\"r\",\"x\",null],7]", "[[:r \"x\" nil] 7]"),
        ("[0,[\"r\",\"x\",null]]", "[0 [\"r\" \"x\" nil]]"),
        ("[\"a\",\"b\"]", "[\"a\" \"b\"]"),
        ("[[],[\"a\"]]", "[[] [\"a\"]]"),
        ("[{\"a\":1}]", "[{:a 1}]"),
    ] {
        let text = format!("[{{\"type\":\"invoke\",\"process\":0,\"f\":\"txn\",\"value\":{json}}}]");
        assert_eq!(read(&text).history.events()[0].value, read_value(edn).unwrap(), "{json}");
    }
}

#[test]
fn an_array_and_a_stream_are_the_same_history() {
    let objects = [
        "{\"type\":\"invoke\",\"f\":\"write\",\"process\":0,\"value\":\"}{\\\"\\\\\"}",
        "{\"type\":\"ok\",\"process\":0}",
    ];
    let expected = read(&format!("[{}]", objects.join(","))).history;
    assert_eq!(expected.operations().len(), 1);
    for text in [
        objects.concat(),
        objects.join(",\n") + ",\n",
        format!("[{},]", objects.join("\n,")),
        format!("\u{feff} [ {} ]\n", objects.join("\r\n,\t")),
    ] {
        assert_eq!(read(&text).history, expected, "{text}");
    }
}
