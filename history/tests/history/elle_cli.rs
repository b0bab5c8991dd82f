//! Jepsen's operations as JSON, as elle-cli reads them.

use labrys_history::{EventKind, Process, Value, read_value};

use crate::support::read;

#[test]
fn fields_map_to_event_fields() {
    let report = read(
        "[{\"index\":3,\"time\":12,\"process\":\"nemesis\",\"type\":\"info\",\"f\":\"kill\",\
         \"value\":{\"n1\":\"killed\"},
           \"error\":[\"x\",1],\"node\":\"n1\"},
          {\"type\":\"invoke\",\"f\":7,\"process\":3,\"key\":\"0\",\"value\":\"x\"}]",
    );
    let [first, second] = &report.history.events().to_vec()[..] else { panic!("two events") };
    assert_eq!((first.index, first.time_ns, first.kind), (3, 12, EventKind::Info));
    assert_eq!((&first.process, &*first.f), (&Process::nemesis(), "kill"));
    assert_eq!(first.value, read_value("{\"n1\" \"killed\"}").unwrap());
    assert_eq!(first.error(), Some(&read_value("[\"x\" 1]").unwrap()));
    assert_eq!(first.extra(), [("node".into(), Value::string("n1"))]);
    assert_eq!((second.index, second.time_ns, second.process.number()), (4, 12, Some(3)));
    assert_eq!((&*second.f, &second.key, &second.value), ("7", &Some("0".into()), &"x".into()));
    assert_eq!(report.history.source().untimed, 1);
}

#[test]
fn values_stay_as_the_file_has_them() {
    for json in [
        r#"{"from":3,"to":{"a b":0}}"#,
        r#"[["user/1","x"]]"#,
        r#"[["r","x"]]"#,
        r#"[["w","x",1]]"#,
        r#"[":a",{":b":1}]"#,
    ] {
        let value: Value = serde_json::from_str(json).unwrap();
        let records = format!(
            concat!(
                r#"{{"op":"write","value":{json},"start":0,"end":1}} "#,
                r#"{{"op":"read","result":{json},"start":2,"end":3}}"#,
            ),
            json = json
        );
        let cell = json.replace('"', "\"\"");
        let table =
            format!("op,value,result,start,end\nwrite,\"{cell}\",,0,1\nread,,\"{cell}\",2,3\n");
        for text in [records, table] {
            let history = read(&text).history;
            let found: Vec<_> =
                history.events().iter().map(|event| (event.f.as_str(), event.value)).collect();
            assert_eq!(
                found,
                [("write", &value), ("write", &value), ("read", &Value::Nil), ("read", &value)],
                "{text}"
            );
        }
    }
}

#[test]
fn names_may_keep_their_colons() {
    let history = read(concat!(
        r#"{":process":":nemesis",":type":":info",":f":":kill"} "#,
        r#"{":process":0,":type":":invoke",":f":":send",":value":":x"}"#,
    ))
    .history;
    let [fault, send] = &history.events().to_vec()[..] else { panic!("two events") };
    assert_eq!(
        (&fault.process, fault.kind, &*fault.f),
        (&Process::nemesis(), EventKind::Info, "kill")
    );
    assert_eq!((send.kind, &*send.f, &send.value), (EventKind::Invoke, "send", &":x".into()));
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
