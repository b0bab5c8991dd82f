//! Tests reading Porcupine's JSON.

use labrys_history::{Format, History, write_history};

use crate::support::{formatted_operations, read, read_as};

#[test]
fn an_empty_array_is_an_empty_history() {
    assert!(read_as("[\n]\n", Format::Porcupine).unwrap().history.events().is_empty());
}

#[test]
fn formats_that_are_only_read_are_refused() {
    for format in [Format::Json, Format::JepsenLog, Format::Porcupine] {
        let error =
            write_history(&mut Vec::new(), &History::default(), format).unwrap_err().to_string();
        let written = Format::names(Format::WRITABLE);
        assert_eq!(error, format!("{format} is a read-only format. Use one of {written}"));
    }
}

/// Returns a line of etcd's `operations.json`, without most null fields.
fn request(client: u64, request: &str, call: u64, response: &str) -> String {
    let end = call + 5;
    format!(
        "{{\"ClientId\":{client},\"Input\":{request},\"Call\":{call},\"Output\":{response},\
         \"Return\":{end}}}\n"
    )
}

fn etcd_transaction(conditions: &str, success: &str, failure: &str) -> String {
    format!(
        concat!(
            r#"{{"Type":"txn","Range":null,"Txn":{{"Conditions":[{conditions}],"#,
            r#""OperationsOnSuccess":[{success}],"OperationsOnFailure":[{failure}]}}}}"#,
        ),
        conditions = conditions,
        success = success,
        failure = failure
    )
}

const PUT: &str = concat!(
    r#"{"Type":"put-operation","Put":{"Key":"x","Value":{"Value":"1"},"#,
    r#""LeaseID":7},"Delete":{"Key":""}}"#,
);
const DELETE: &str = r#"{"Type":"delete-operation","Put":{"Key":""},"Delete":{"Key":"x"}}"#;
const GET: &str = r#"{"Type":"range-operation","Range":{"Start":"y","End":"","Limit":0}}"#;
const DONE: &str = concat!(
    r#"{"Txn":{"Failure":false,"Results":[{"KVs":null},{"KVs":[{"Key":"y","#,
    r#""Value":{"Hash":9}}]}]},"Error":""}"#,
);

#[test]
fn requests_to_etcd_are_operations_on_a_map() {
    let range = |end: &str, revision: u8| {
        format!(
            concat!(
                r#"{{"Type":"range","Range":{{"Start":"x","End":"{end}","Limit":0,"#,
                r#""Revision":{revision}}},"Txn":null}}"#,
            ),
            end = end,
            revision = revision
        )
    };
    let found = concat!(
        r#"{"Range":{"KVs":[{"Key":"x","Value":{"Value":"1"},"#,
        r#""ModRevision":2}],"Count":1},"Error":""}"#,
    );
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
            "3 delete \"x\" nil -> info"
        ]
    );
    assert_eq!(report.history.source().omissions.len(), 1);
}
