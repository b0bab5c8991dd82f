//! The options that are proposed for a refused file.

use labrys_history::{Advice, Need, Outcome, Proposal, ReadError, ReadOptions, read_bytes};

use crate::support::{formatted_operations, read};

fn advice(text: &str) -> Advice {
    match read_bytes(text.as_bytes(), "h", &ReadOptions::default()) {
        Err(ReadError::Unmapped { advice, .. }) => *advice,
        other => panic!("{other:?}\n{text}"),
    }
}

fn operations_with(text: &str, proposed: &[Proposal]) -> Vec<String> {
    let mut options = ReadOptions::default();
    proposed.iter().for_each(|option| option.apply(&mut options));
    formatted_operations(
        &read_bytes(text.as_bytes(), "h", &options).unwrap_or_else(|error| panic!("{error}\n{text}")),
    )
}

const OPERATIONS: &str = r#"{"process":1,"f":"put","key":"a","value":7,"start":0,"end":5}
{"process":2,"f":"put","key":"b","value":8,"start":1,"end":6}
{"process":1,"f":"get","key":"b","result":8,"start":7,"end":9}
{"process":2,"f":"get","key":"a","result":7,"start":8,"end":10}
{"process":2,"f":"get","key":"a","result":7,"start":11,"end":12}"#;

const EVENTS: &str = r#"{"process":1,"type":"invoke","f":"put","key":"a","value":7}
{"process":2,"type":"invoke","f":"get","key":"a"}
{"process":1,"type":"ok","f":"put","key":"a","value":7}
{"process":2,"type":"ok","f":"get","key":"a","result":7}
{"process":1,"type":"invoke","f":"get","key":"b"}
{"process":1,"type":"ok","f":"get","key":"b"}"#;

const FIELDS: [&str; 8] = ["process", "f", "key", "value", "result", "type", "start", "end"];

#[test]
fn one_screen_has_the_true_meaning_of_every_renamed_field() {
    for original in [OPERATIONS, EVENTS] {
        let fields: Vec<&str> =
            FIELDS.into_iter().filter(|name| original.contains(&format!("\"{name}\":"))).collect();
        for subset in 1..1 << fields.len() {
            let renamed: Vec<usize> = (0..fields.len()).filter(|n| subset & (1 << n) != 0).collect();
            let rename = |text: String, n: &usize| {
                text.replace(&format!("\"{}\":", fields[*n]), &format!("\"z{n}\":"))
            };
            let text = renamed.iter().fold(original.to_owned(), rename);
            let advice = advice(&text);
            let ([need], message) = (&advice.needs[..], advice.to_string()) else { panic!("{advice}") };
            assert!(message.lines().count() <= 30 && !need.is_exhaustive(), "{message}");
            let mut options = Vec::new();
            for &n in &renamed {
                let shown = if renamed.len() == 1 { format!("z{n}") } else { Need::ANY_NAME.to_owned() };
                assert!(message.contains(&format!("`z{n}` is e.g. ")), "{message}");
                assert!(need.meanings.contains(&Proposal::Field(shown, fields[n].to_owned())), "{message}");
                options.push(Proposal::Field(format!("z{n}"), fields[n].to_owned()));
            }
            assert_eq!(operations_with(&text, &options), formatted_operations(&read(original)));
        }
    }
}

#[test]
fn the_name_of_a_field_or_an_outcome_does_not_affect_its_meanings() {
    for addition in [r#","WORD":"t"}"#, r#","error":"WORD"}"#] {
        let meanings = |word: &str| {
            let text = OPERATIONS.replace('}', &addition.replace("WORD", word));
            format!("{:?}", advice(&text).needs[0].meanings).replace(word, "WORD")
        };
        for word in ["trace_id", "table", "previous", "no such host", "done"] {
            assert_eq!(meanings(word), meanings("zz"));
        }
    }
}

#[test]
fn a_header_is_skipped_once_its_fields_are_ignored() {
    for header in [r#"{"test":1}"#, r#"{"type":"header","test":2}"#, r#"{"test":{"nodes":3,"key":"a"}}"#] {
        let (text, option) = (format!("{header}\n{OPERATIONS}"), Proposal::Ignore("test".to_owned()));
        assert!(advice(&text).needs[0].meanings.contains(&option));
        assert_eq!(operations_with(&text, &[option]), formatted_operations(&read(OPERATIONS)));
    }
}

#[test]
fn the_parts_of_an_object_can_be_mapped() {
    let text = r#"{"client":3,"req":{"cmd":"put","k":"a"},"value":1,"start":0,"end":1}"#;
    assert!(advice(text).to_string().contains("`req.cmd`"), "{}", advice(text));
    let options =
        [("req.cmd", "f"), ("req.k", "key")].map(|(from, to)| Proposal::Field(from.into(), to.into()));
    assert_eq!(operations_with(text, &options), [r#"3 put "a" 1 -> 1"#]);
}

#[test]
fn many_errors_are_mapped_by_one_option() {
    let record = |n: u32| {
        format!(r#"{{"client":{n},"op":"write","value":{n},"error":"10.0.0.{n} is down","start":0,"end":1}}"#)
    };
    let text: String = (0..50).map(record).collect();
    let message = advice(&text).to_string();
    assert!(message.lines().count() < 20 && message.contains("'*'"), "{message}");
    let options = [Proposal::Outcome("*".to_owned(), Outcome::Info)];
    assert!(operations_with(&text, &options).iter().all(|operation| operation.ends_with("-> info")));
}
