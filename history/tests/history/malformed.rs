//! In every format, malformed input is either repaired with a warning, or rejected with an error
//! that gives the position and says what was expected there.

use labrys_history::{Format, ReadError, ReadOptions, ReadReport, read_bytes};

fn read(text: &[u8], format: Format) -> Result<ReadReport, ReadError> {
    read_bytes(text, "h", &ReadOptions { format: Some(format), ..ReadOptions::default() })
}

/// For each format: a valid record, and rows `TEXT => LINE:COLUMN MESSAGE`. In `TEXT`, `VALID`
/// stands for that record and `⏎` for a line break. A `COLUMN` of `*` matches any column. A
/// `MESSAGE` that starts with `warning:` means that the reader repairs the input instead of
/// rejecting it. A row that ends in `\` continues on the next line, indented by four spaces.
const MALFORMED_INPUTS: &[(Format, &str, &str)] = &[
    (
        Format::JsonLines,
        r#"{"index":0,"time_ns":5,"process":0,"kind":"invoke","f":"read","value":null}"#,
        r#"
{⏎VALID => 1:2 expected the rest of an object, found the end of the line
[]⏎VALID => 1:* expected an event: an object with index, time_ns
{}⏎VALID => 1:2 expected the field `process`, found none
{"process":0,"kind":"ok"}⏎VALID => 1:* expected the field `f`, found none
{"index":-1}⏎VALID => 1:11 expected an integer from 0, found integer `-1`
{"index":0,"index":0,"f":"a"}⏎VALID => 1:20 expected the field `index` once
{"process":-1,"f":"a"}⏎VALID => 1:13 expected a process: a number from 0, or a name, found -1
{"process":[],"f":"a"}⏎VALID => 1:13 expected a process: a number from 0, or a name, found []
{"process":18446744073709551616}⏎VALID => 1:* expected a process: a number from 0, or a name
{"f":7}⏎VALID => 1:* expected the name of a function: a string, found 7
{"kind":"begin"}⏎VALID => 1:* expected one of `invoke`, `ok`, `fail`, `info`, found `begin`
{"value":nul}⏎VALID => 1:* expected null, true or false
{"value":NaN}⏎VALID => 1:10 expected a value, found `NaN`
{"value":{"$keyword":7}}⏎VALID => 1:* expected a string
{"value":{"$keyword":"a","b":1}}⏎VALID => 1:* expected `$keyword` to be the only field
{"value":{"$integer":"1.5"}}⏎VALID => 1:* expected the decimal digits of an integer
{"value":{"$float":"1"}}⏎VALID => 1:* expected "NaN"
{"value":{"$tagged":["a"]}}⏎VALID => 1:* expected [tag, value]
{"value":{"$map":[[1,2,3]]}}⏎VALID => 1:* expected [key, value]
VALID {}⏎VALID => 1:* expected nothing after the object
VALID⏎⏎{"f":"ü🪓",x}⏎VALID => 3:11 expected the name of a field: a string
VALID⏎{"index":1,"ti => 2:15 warning: the last line is torn and was dropped (expected the rest of \
    a string
VALID⏎{"index":1,"time_ns":5,"process":4,"kind":"ok","f":"read"} \
    => 2:1 process 4 completes `read` with `ok`, but has no open operation; \
    expected its `invoke` before
VALID⏎{"index":1,"time_ns":5,"process":0,"kind":"invoke","f":"cas"} \
    => 2:1 process 0 invokes `cas` while its `read` of event 0 is still open; \
    expected the completion of that first
VALID⏎{"index":1,"time_ns":5,"process":0,"kind":"ok","f":"cas"} \
    => 2:1 process 0 completes `cas`, but its open operation is the `read` of event 0; \
    expected a completion of that
"#,
    ),
    (
        Format::Edn,
        "{:process 0 :type :invoke :f :abc}",
        r#"
{:process 0⏎ :type :begin} => 2:8 expected :invoke, :ok, :fail or :info, found `:begin`
{:process 0⏎ :type 7} => 2:8 expected :invoke, :ok, :fail or :info, found `7`
{:process 0} => 1:1 expected a field :type, one of :invoke, :ok, :fail and :info
{:process -1, :type :ok} => 1:11 expected a process: an integer from 0, a keyword or nil
{:process 1.5, :type :ok} => 1:11 expected a process: an integer from 0, a keyword or nil
{:process [] :type :ok} => 1:11 expected a process: an integer from 0, a keyword or nil
{:process 18446744073709551616 => 1:11 expected a process: an integer from 0, a keyword or nil
{:time :a} => 1:8 expected a time: an integer of nanoseconds
{:index :a} => 1:9 expected an index: an integer
{ :f :a "type" :ok} => 1:9 expected a keyword, the name of a field, or `}`, found `"`
{:type :ok :type :ok} => 1:12 a duplicate field; expected each field once
{:type :ok :value} => 1:18 expected the value of the field :value, found `}`
{:type :ok => 1:11 expected a value or a closing bracket, found the end of the file
[VALID => 1:36 expected an operation or `]`, found the end of the file
[] {} => 1:4 expected the end of the file after the collection, found `{`
[7] => 1:2 expected an operation: a map such as {:process 0, :type :invoke, :f :read}, found `7`
{:ü "\x"} => 1:6 expected an escape
VALID⏎{:process 1 :type => 2:18 expected a value or a closing bracket, found the end of the file
VALID⏎{:process 1 :type :ok :f :abc} => 2:1 process 1 completes `abc` with `ok`, but has no open
VALID⏎VALID => 2:1 process 0 invokes `abc` while its `abc` of event 0 is still open
{:type :invoke :f :a :index 3}{:type :ok :index 3} => 1:31 index 3 follows index 3
"#,
    ),
    (
        Format::Json,
        r#"{"type":"invoke","f":"readx"}"#,
        r#"
7 => 1:1 expected a record: a JSON object, found `7`
[{}] => 1:2 expected a `type`, such as `invoke` or `ok`, or a `start` and an `end`
[⏎ {"type":"maybe"}] => 2:* "maybe" is not a standard code
[{"process":-1}] => 1:2 expected a process: an integer from 0 or a name, found -1
[{"type":"ok","time":"noon"}] => 1:2 expected in `time` a time
[{"type":"ok","index":"a"}] => 1:2 expected an index: an integer, found "a"
[{"f":1,"f":2}] => 1:2 expected one `f`, found two
[{"value":1]}] => 1:12 expected `,` or `}`
[{"value":NaN}] => 1:11 expected a value, found `NaN`
[{"value":"a⏎"}] => 2:1 expected control characters in strings to be escaped
[VALID => 1:31 expected `,` or `]`, found the end of the file
[VALID VALID] => 1:32 expected `,` or `]`, found `{`
[VALID] VALID => 1:33 expected the end of the file after the array, found `{`
[VALID,{"type":"o => 1:42 expected the rest of a string, found the end of the file
[VALID,⏎{"type":"info","f":"read","process":1}] => 2:1 process 1 completes `read` with `info`
[VALID,⏎VALID] => 2:1 process 0 invokes `readx` while its `readx` of event 0
{"op":"read","start":1} => 1:1 expected the time at which the operation ended
{"op":"read","start":2,"end":1} => 1:1 expected an operation that ends at or after its start
{"op":"read","start":1,"end":1}⏎{"type":"ok"} => 2:1 expected all records to be events, or all
{"writers":[VALID],"readers":[VALID]} => 1:* not standard: readers, writers
"#,
    ),
    (
        Format::Porcupine,
        r#"{"Call":5,"Return":7}"#,
        r#"
[7] => 1:2 expected an operation: a JSON object, found `7`
[{}] => 1:2 expected an operation with `Input` and `Call`, or an event
[{"Call":7,⏎"Return":3}] => 1:2 expected an operation that ends at or after its start
[{"Call":1,"Return": => 1:21 expected the rest of a value, found the end of the file
VALID => 1:1 expected the function of the operation
[{"ClientId":0,"Input":{"Op":"put","Key":"x","Foo":7},"Call":0,"Output":{"Value":""},"Return":0}] \
    => 1:* not standard: Input.Foo
{"ClientId":0,"Input":{"Type":"txn","Range":null,"Txn":{"OperationsOnSuccess":[\
    {"Type":"delete-operation","Delete":{"Key":"x","End":"y"}}]}},"Call":0,"Output":{},"Return":5} \
    => 1:1 the request has the option `End`, which Labrys does not know
{"ClientId":0,"Input":{"Type":"restore","Range":null,"Txn":null},"Call":0,"Output":{},"Return":5} \
    => 1:1 expected a `Type` among range, txn,
"#,
    ),
    (
        Format::JepsenLog,
        "INFO  jepsen.util - 0 :invoke :read nil",
        r#"
VALID⏎INFO  jepsen.util - 1 :begin :read nil \
    => 2:23 expected :invoke, :ok, :fail or :info, found `:begin`
VALID⏎INFO  jepsen.util - 0 7 :read nil => 2:23 expected :invoke, :ok, :fail or :info, found `7`
VALID⏎INFO  jepsen.util - -1 :invoke :read nil \
    => 2:21 expected a process: an integer from 0, or a keyword, found `-1`
VALID⏎INFO  jepsen.util - 18446744073709551616 :ok :read 1 \
    => 2:21 expected a process: an integer from 0, or a keyword
VALID⏎INFO  jepsen.util - 1 :invoke read nil => 2:31 expected a function: a keyword, found `read`
VALID⏎INFO  jepsen.util - 1 :invoke :read => 2:36 expected a value, found the end of the line
VALID⏎INFO  jepsen.util - 1 :invoke :cas [1 2 => 2:40 expected a value or a closing bracket
VALID⏎INFO  jepsen.util - 1 :ok :read nil \
    => 2:1 process 1 completes `read` with `ok`, but has no open
VALID⏎VALID => 2:1 process 0 invokes `read` while its `read` of event 0
"#,
    ),
    (
        Format::Csv,
        "process,type,f,time⏎0,invoke,read,5",
        r#"
VALID⏎1,inv => 3:1 expected a row of 4 cells
VALID⏎1,ok,read,5 => 3:1 process 1 completes `read` with `ok`, but has no open
VALID⏎0,invoke,read,5 => 3:1 process 0 invokes `read` while its `read` of event 0
VALID⏎1,invoke,read,[] => 3:1 expected in `time` a time
VALID⏎18446744073709551616,invoke,read,5 => 3:1 expected a process: an integer from 0
process,type,f⏎0,maybe,read => 2:* "maybe" is not a standard code
"#,
    ),
];

#[test]
fn malformed_input_gets_an_error_or_a_warning_with_its_position() {
    let mut wrong = Vec::new();
    for (format, valid, rows) in MALFORMED_INPUTS {
        let rows = rows.replace("\\\n    ", "");
        for (text, expected) in rows.lines().filter_map(|row| row.split_once(" => ")) {
            let text = text.replace("VALID", valid).replace('⏎', "\n");
            let actual = match read(text.as_bytes(), *format) {
                Ok(report) => report.warnings.first().map_or("accepted".to_owned(), |warning| {
                    format!(
                        "{}:{} warning: {}",
                        warning.location.line, warning.location.column, warning.message
                    )
                }),
                Err(error) => error.to_string().trim_start_matches("h:").replacen(": ", " ", 1),
            };
            let is_right = match expected.split_once('*') {
                Some((line, message)) => actual.starts_with(line) && actual.contains(message),
                None => actual.starts_with(expected),
            };
            if !is_right {
                wrong.push(format!("{format}, {text}\n  expected {expected}\n  found    {actual}"));
            }
            assert!(!actual.contains(" at line "), "{actual}");
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn invalid_utf8_and_unbounded_nesting_are_refused_in_every_format() {
    for format in Format::ALL {
        let valid = crate::support::example(*format).as_bytes();
        let wrong = [valid, b"\n{\"\xff\"}\n", valid].concat();
        let error = read(&wrong, *format).expect_err("invalid UTF-8").to_string();
        assert!(error.starts_with("h:2:3: expected UTF-8"), "{format}: {error}");
    }
    for (format, before) in [
        (Format::JsonLines, r#"{"value":"#),
        (Format::Edn, "{:value "),
        (Format::Json, r#"{"value":"#),
        (Format::Porcupine, r#"{"Input":"#),
        (Format::JepsenLog, "0 :ok :read "),
    ] {
        for open in
            ["[", "{\"a\":", "{\"$list\":[", "{\"$map\":[[", "{\"$tagged\":[\"a\",", "#a ", "#_"]
        {
            if open.starts_with(['{', '#'])
                && open.starts_with('#') != matches!(format, Format::Edn | Format::JepsenLog)
            {
                continue;
            }
            // The line is given twice, because a malformed last line would be dropped as torn
            // instead of rejected.
            let line = format!("{before}{}\n", open.repeat(200_000));
            let error = read(line.repeat(2).as_bytes(), format).expect_err(open).to_string();
            assert!(
                error.starts_with("h:1:") && error.contains("nested at most 128 deep"),
                "{format}, {open}: {error}"
            );
        }
    }
}
