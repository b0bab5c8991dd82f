//! No input makes a reader panic, and every accepted input is a valid history.

use labrys_history::{Format, Operation, read_value};
use proptest::prelude::*;

use crate::fuzzed::checks::check;
use crate::round_trips::written;
use crate::strategies;

/// Reads `text` in every format.
fn read_in_every_way(text: &[u8]) {
    for format in Format::ALL.iter().copied().map(Some).chain([None]) {
        check(format, text);
    }
}

/// Generates a valid history in a random format.
fn valid_text() -> impl Strategy<Value = Vec<u8>> {
    (strategies::history(8), 0..Format::WRITABLE.len() + 4).prop_map(|(history, format)| {
        let operations = || history.operations().into_iter().enumerate();
        let text: String = match format.checked_sub(Format::WRITABLE.len()) {
            None => return written(&history, Format::WRITABLE[format]),
            Some(0) => operations()
                .map(|(_, operation)| log_line("INFO  jepsen.util - ", &operation))
                .collect(),
            Some(1) => operations().map(|(_, operation)| log_line("", &operation)).collect(),
            Some(2) => {
                let row = |(number, operation): (usize, Operation)| {
                    format!(
                        "{},{},{number},{}.5\n",
                        operation.process().number().unwrap_or(0),
                        operation.f(),
                        number + 1
                    )
                };
                "client,op,start,end\n".to_owned() + &operations().map(row).collect::<String>()
            }
            Some(_) => {
                let record = |(number, operation): (usize, Operation)| {
                    let value =
                        serde_json::to_string(operation.value()).expect("any value is JSON");
                    format!(
                        "{{\"client\":{number},\"op\":\"read\",\"value\":{value},\
                         \"start\":{number},\"end\":null}}\n"
                    )
                };
                operations().map(record).collect()
            }
        };
        text.into_bytes()
    })
}

fn log_line(before: &str, operation: &Operation) -> String {
    format!("{before}{}\t:invoke\t:{}\t{}\n", operation.process(), operation.f(), operation.value())
}

/// A mutation of a text: truncate it, remove or repeat some bytes, overwrite one byte, or insert a
/// token.
#[derive(Clone, Debug)]
enum Mutation {
    Truncate(prop::sample::Index),
    Remove(prop::sample::Index, usize),
    Overwrite(prop::sample::Index, u8),
    Insert(prop::sample::Index, &'static str),
    Repeat(prop::sample::Index, usize),
}

/// Tokens of the formats, separated by `⏎` or line breaks.
const TOKENS: &str = r##"{⏎}⏎[⏎]⏎(⏎)⏎"⏎\⏎#⏎#_⏎#{⏎:⏎,⏎ ⏎$⏎null⏎nil⏎-⏎1e999⏎##NaN⏎\u
\ud800⏎;⏎99999999999999999999⏎#labrys/tagged⏎:labrys/extra⏎:labrys/independent true
:time -1⏎:f :drain ⏎:type :ok ⏎:time 0.5 ⏎{"$map":[[1,⏎"$extra":⏎jepsen.util
INFO  jepsen.util - 0 :ok⏎,start_ms,end,⏎,invoke,⏎"type":"ok",⏎"f":"drain",
"kind":"return",⏎"start":1.5,"end":null,⏎"time":"2026-01-05T10:00:00Z",
"labrys":{"index":0,"completed_index":null},⏎{"Call":1,"Return":2}⏎"ClientId":
{"Op":1,"Key":"x","Value":""}
{"Type":"txn","Range":null,"Txn":{"OperationsOnSuccess":[{}]}}⏎{"operations":[
"request":{"key":1},"##;

fn mutation() -> impl Strategy<Value = Mutation> {
    let tokens: Vec<&str> =
        TOKENS.split(['⏎', '\n']).chain(["\n", "\0", "\u{feff}", "\t"]).collect();
    let at = any::<prop::sample::Index>;
    prop_oneof![
        at().prop_map(Mutation::Truncate),
        (at(), 1_usize..9).prop_map(|(at, length)| Mutation::Remove(at, length)),
        (at(), any::<u8>()).prop_map(|(at, byte)| Mutation::Overwrite(at, byte)),
        (at(), prop::sample::select(tokens)).prop_map(|(at, token)| Mutation::Insert(at, token)),
        (at(), 1_usize..80).prop_map(|(at, length)| Mutation::Repeat(at, length)),
    ]
}

fn mutate(text: &mut Vec<u8>, mutation: &Mutation) {
    if text.is_empty() {
        return;
    }
    match mutation {
        Mutation::Truncate(at) => text.truncate(at.index(text.len())),
        Mutation::Remove(at, length) => {
            let start = at.index(text.len());
            text.drain(start..(start + length).min(text.len()));
        }
        Mutation::Overwrite(at, byte) => {
            let position = at.index(text.len());
            text[position] = *byte;
        }
        Mutation::Insert(at, token) => {
            let position = at.index(text.len());
            text.splice(position..position, token.bytes());
        }
        Mutation::Repeat(at, length) => {
            let start = at.index(text.len());
            let piece = text[start..(start + length).min(text.len())].to_vec();
            text.splice(start..start, piece);
        }
    }
}

/// Returns the number of cases per test, which `LABRYS_READER_CASES` overrides.
#[expect(clippy::disallowed_methods, reason = "affects only how long the test runs")]
fn cases() -> u32 {
    std::env::var("LABRYS_READER_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(150)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases()))]

    #[test]
    fn random_bytes_are_read_or_refused(text in prop::collection::vec(any::<u8>(), 0..200)) {
        read_in_every_way(&text);
    }

    #[test]
    fn random_text_of_syntax_characters_is_read_or_refused(
        text in "[\\[\\](){}#_\"\\\\:;,'^@ \\n\\t0-9a-zA-Z$./+-]{0,60}"
    ) {
        read_in_every_way(text.as_bytes());
        let _ = read_value(&text);
    }

    #[test]
    fn mutated_histories_are_read_or_refused(
        text in valid_text(),
        mutations in prop::collection::vec(mutation(), 1..4),
    ) {
        let mut text = text;
        for mutation in &mutations {
            mutate(&mut text, mutation);
        }
        read_in_every_way(&text);
    }
}
