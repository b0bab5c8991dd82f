//! Tests reading the records that arbitrary programs write, as JSON or as tables.
//! `tests/corpus/verdicts.txt`, at the root of the repository, lists more examples with their
//! verdicts.

use labrys_history::{FUNCTIONS, Outcome, ReadOptions, read_bytes};

use crate::support::{error_of, formatted_operations, read};

/// The fields of a record, to which the test adds a client and times, and the operation that it
/// must be read as: `f key argument -> completion`.
const SHAPES: &[(&str, &str)] = &[
    (r#""op":"read","value":1"#, "read - nil -> 1"),
    (r#""op":"GET","key":"a","status":404"#, r#"get "a" nil -> nil"#),
    (r#""op":"get","key":"a","found":false"#, r#"get "a" nil -> nil"#),
    (r#""op":"set","key":"a","value":1,"result":"OK""#, r#"put "a" 1 -> 1"#),
    (r#""op":"write","value":1,"error":"timeout""#, "write - 1 -> info"),
    (r#""op":"write","value":1,"status":429"#, "write - 1 -> fail"),
    (r#""op":"write","value":1,"status":"fail","error":"any text""#, "write - 1 -> fail"),
    (r#""op":"cas","expected":1,"new":2,"result":false"#, "cas - [1 2] -> fail"),
    (
        r#""op":"transfer","from":0,"to":1,"amount":5,"status":"unknown""#,
        r#"transfer - {"from" 0, "to" 1, "amount" 5} -> info"#,
    ),
];

#[test]
fn standard_fields_need_no_option() {
    for (fields, expected) in SHAPES {
        assert_eq!(
            formatted_operations(&read(&format!(r#"{{"client":0,{fields},"start":0,"end":1}}"#))),
            [format!("0 {expected}")]
        );
    }
}

#[test]
fn a_bad_row_is_located_whatever_separates_the_rows() {
    let rows = ["client,op,value,start,end", "0,write,1,0,1", "0,write,2,5,4", ""];
    for (line_break, place) in [("\n", ":3:1:"), ("\r\n", ":3:1:"), ("\n\r\n", ":5:1:")] {
        let text = rows.join(line_break);
        let error = read_bytes(text.as_bytes(), "table", &ReadOptions::default()).unwrap_err();
        assert!(error.to_string().contains(place), "{line_break:?}: {error}");
    }
}

#[test]
fn a_coarse_clock_is_an_assumption() {
    let record = |n: u64| {
        format!(
            r#"{{"client":{},"op":"write","value":1,"start":{},"end":{}}}"#,
            n % 5,
            n / 5,
            n / 5 + 1
        )
    };
    let history = read(&(0..50).map(record).collect::<String>()).history;
    assert!(
        matches!(&history.source().assumptions[..], [only] if only.contains("coarse")),
        "{:?}",
        history.source()
    );
}

#[test]
fn a_truncated_file_is_refused() {
    for text in [
        "client,op,value,start,end\n0,write,1,0,1\n0,write,2,",
        "client,op,value,start,end\n0,write,1,10,11\n0,write,2,20,2",
        "{\"client\":0,\"op\":\"write\",\"value\":1,\"start\":0,\"end\":1}\n\
         {\"client\":0,\"op\":\"wr",
    ] {
        assert!(
            error_of(text).contains(&format!("h:{}:", text.lines().count())),
            "{}",
            error_of(text)
        );
    }
}

#[test]
fn times_keep_their_order_and_length_in_any_unit() {
    for (name, times, expected_ns) in [
        (
            "start",
            ["0.25", "1", "2.5", "1000"],
            [250_000_000, 1_000_000_000, 2_500_000_000, 1_000_000_000_000],
        ),
        ("start", ["7", "8", "9", "10"], [7, 8, 9, 10]),
        ("start_ms", ["7", "8", "9.5", "10"], [7_000_000, 8_000_000, 9_500_000, 10_000_000]),
        (
            "start",
            ["1767607200", "1767607201", "1767607202", "1767607203"],
            [1_767_607_200, 1_767_607_201, 1_767_607_202, 1_767_607_203]
                .map(|second| second * 1_000_000_000),
        ),
        (
            "start",
            ["1767607200123.5", "1767607200124", "1767607200125", "1767607200126.25"],
            [
                1_767_607_200_123_500,
                1_767_607_200_124_000,
                1_767_607_200_125_000,
                1_767_607_200_126_250,
            ]
            .map(|micros| micros * 1_000),
        ),
        (
            "start",
            [
                "\"2026-01-05T10:00:00\"",
                "\"2026-01-05 10:00:01\"",
                "\"2026-01-05T11:00:02+01:00\"",
                "\"2026-01-05T10:00:03.5Z\"",
            ],
            [1_767_607_200_000, 1_767_607_201_000, 1_767_607_202_000, 1_767_607_203_500]
                .map(|ms| ms * 1_000_000),
        ),
    ] {
        let end = name.replace("start", "end");
        let text = format!(
            concat!(
                r#"{{"op":"read","value":1,"{name}":{},"{end}":{}}}"#,
                r#"{{"op":"read","value":2,"{name}":{},"{end}":{}}}"#,
            ),
            times[0],
            times[1],
            times[2],
            times[3],
            name = name,
            end = end
        );
        let read_ns: Vec<u64> =
            read(&text).history.events().iter().map(|event| event.time_ns).collect();
        assert_eq!(read_ns, expected_ns, "{text}");
    }
    let edn = "{:f :read, :type :invoke, :process 0, :time #inst \"2026-01-05T10:00:00Z\"}{:type \
               :ok, :value nil, :process 0, :time #inst \"2026-01-05T10:00:01Z\"}
               {:f :read, :type :invoke, :process 0, :time \"2026-01-05T10:00:02Z\"}";
    let read_ns: Vec<u64> =
        read(edn).history.events().iter().map(|event| event.time_ns / 1_000_000_000).collect();
    assert_eq!(read_ns, [1_767_607_200, 1_767_607_201, 1_767_607_202]);
    let fractions = "{:f :read, :type :invoke, :process 0, :time 0.5}{:type :ok, :value nil, \
        :process 0, :time 1}{:f :read, :type :invoke, :process 0}";
    let read_ns: Vec<u64> =
        read(fractions).history.events().iter().map(|event| event.time_ns).collect();
    assert_eq!(read_ns, [500_000_000, 1_000_000_000, 1_000_000_000]);
}

#[test]
fn compressed_files_are_read_to_their_end_or_refused() {
    let first = "process,type,f,value\n3,invoke,write,1\n";
    let second = "3,ok,write,1\n";
    let expected = read(&format!("{first}{second}")).history;
    let gzip = |text: &str| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut encoder, text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    };
    let zstd = |text: &str| {
        ruzstd::encoding::compress_to_vec(
            text.as_bytes(),
            ruzstd::encoding::CompressionLevel::Fastest,
        )
    };
    for compressed in [[gzip(first), gzip(second)], [zstd(first), zstd(second)]] {
        let whole = compressed.concat();
        let read = |compressed: &[u8]| read_bytes(compressed, "h.gz", &ReadOptions::default());
        assert_eq!(read(&whole).unwrap().history, expected);
        for end in 4..whole.len() {
            // The complete first frame is a valid file by itself.
            if end != compressed[0].len() {
                let error = read(&whole[..end]).expect_err("torn").to_string();
                assert!(error.starts_with("h.gz:1:1: expected a whole "), "{error}");
            }
        }
    }
    let windows_text = format!("\u{feff}{first}{second}").replace('\n', "\r\n");
    let windows_text: Vec<u8> = windows_text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read_bytes(&windows_text, "h", &ReadOptions::default()).unwrap().history, expected);
    let error = read_bytes(b"PK\x03\x04", "h", &ReadOptions::default()).unwrap_err().to_string();
    assert!(error.ends_with("found a zip archive or a spreadsheet. Unpack it first"), "{error}");
}

/// Returns the code blocks of `docs/formats.md` whose language is `json`, `csv`, `clojure` or
/// `text`. These are example histories.
fn documented_examples(page: &str) -> Vec<&str> {
    let fences: Vec<&str> = page.split("```").skip(1).step_by(2).collect();
    let examples = fences.iter().filter_map(|fence| fence.split_once('\n'));
    let notations = ["json", "csv", "clojure", "text"];
    examples
        .filter(|(notation, _)| notations.contains(notation))
        .map(|(_, example)| example)
        .collect()
}

#[test]
fn every_example_of_the_documentation_is_read_without_a_warning() {
    let examples = documented_examples(include_str!("../../../docs/formats.md"));
    assert!(examples.len() > 7);
    for example in examples {
        let report = read(example);
        assert!(report.warnings.is_empty(), "{:?}\n{example}", report.warnings);
        let operations = report.history.operations();
        assert!(!operations.is_empty());
        assert!(operations.iter().all(|operation| !operation.f().is_empty()), "{example}");
    }
}

#[test]
fn the_schema_has_the_fields_that_are_read() {
    let schema: serde_json::Value =
        serde_json::from_str(include_str!("../../../docs/schemas/history.schema.json")).unwrap();
    let fields = schema["$defs"]["record"]["properties"].as_object().unwrap();
    assert!(fields.keys().all(|name| labrys_history::is_field_name(name)));
    assert!(labrys_history::field_names().all(|names| fields.contains_key(names[0])));
}

#[test]
fn the_names_in_a_users_model_mean_nothing() {
    let texts = [
        r#"{"client":0,"op":"NAME","value":1,"start":0,"end":1}"#,
        r#"{"client":0,"op":"NAME","value":1,"status":"timeout","start":0,"end":1}"#,
        r#"{"client":0,"op":"NAME","value":[1,2],"result":false,"start":0,"end":1}"#,
        r#"{"client":0,"op":"NAME","status":"gone","start":0,"end":1}"#,
        r#"{"client":0,"op":"NAME","status":429,"error":"unavailable","start":0,"end":1}"#,
        r#"[{"ClientId":0,"Input":{"Op":"NAME","Value":""},"Call":0,"Output":0,"Return":1}]"#,
        "{:process 0 :type :ok :f :NAME :value 1}",
        "{:process 0 :type :info :f :NAME :value nil}",
        "{:process 0 :type :invoke :f :NAME :value [1 nil]}",
        "{:process 0 :type :invoke :f :NAME :value [1 2 nil]}",
        "{:process :nemesis :type :invoke :f :NAME :value nil}",
    ];
    let options = ReadOptions {
        literal: true,
        keep_fields: true,
        outcomes: [("gone".to_owned(), Outcome::NotFound)].into(),
        ..ReadOptions::default()
    };
    for text in texts {
        let read_with = |name: &str| {
            let report = read_bytes(text.replace("NAME", name).as_bytes(), "h", &options);
            let mut events = report.ok()?.history.events().to_vec();
            for event in &mut events {
                assert_eq!(event.f, name);
                event.f = "f".into();
            }
            Some(events)
        };
        let expected = read_with("mine");
        assert!(expected.is_some(), "{text}");
        for name in FUNCTIONS.concat() {
            assert_eq!(read_with(name), expected, "{name} in {text}");
        }
    }
}
