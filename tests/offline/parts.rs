//! The version of a history, and the parts that several recorders write to one file.

use std::fs::{self, File};

use labrys_history::{ReadOptions, read_bytes, split_parts};

use crate::common::{INVALID, USAGE, finish, labrys, run};

/// Returns the lines of sequential operations, each a process, a function and a value.
fn lines(operations: &[(u64, &str, u64)]) -> String {
    let event = |process, kind, f, value: &str| {
        format!("{{\"process\":{process},\"kind\":\"{kind}\",\"f\":\"{f}\",\"value\":{value}}}\n")
    };
    let both = |&(process, f, value): &(u64, &str, u64)| {
        let value = value.to_string();
        let argument = if f == "read" { "null" } else { &value };
        event(process, "invoke", f.to_owned(), argument)
            + &event(process, "ok", f.to_owned(), &value)
    };
    operations.iter().map(both).collect()
}

/// Returns `lines` as the recorder with this number writes them.
fn part(number: u32, lines: &str) -> String {
    let field = if number > 1 { format!(",\"labrys-part\":{number}") } else { String::new() };
    lines.replace("}\n", &format!("{field}}}\n")).replacen("}\n", ",\"labrys-history\":2}\n", 1)
}

/// The first part is valid, and the second has a stale read.
fn two_parts() -> String {
    let valid = lines(&[(0, "write", 1), (0, "read", 1)]);
    let stale = lines(&[(0, "write", 2), (0, "write", 3), (0, "read", 2)]);
    part(1, &valid) + &part(2, &stale)
}

#[test]
fn each_part_is_a_history_with_its_own_report() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(directory.join("h.jsonl"), two_parts()).unwrap();
    run(directory, "check h.jsonl --report r")
        .expect_code(INVALID)
        .expect_words(&["r/part-2/index.html", "add --part 2"]);
    run(directory, "check h.jsonl --part 1").expect_code(0);
    run(directory, "check h.jsonl --part 2").expect_code(INVALID).expect_words(&["Stale read"]);
    let file = File::open(directory.join("h.jsonl")).unwrap();
    finish(labrys(directory, "check -").stdin(file)).expect_code(INVALID);
    let array = format!("[{}]", two_parts().trim().replace('\n', ",\n"));
    fs::write(directory.join("h.json"), array).unwrap();
    run(directory, "check h.json").expect_one_clear_error(USAGE, &["one whole event on each line"]);
    run(directory, "convert h.jsonl h.edn").expect_one_clear_error(USAGE, &["--part 1"]);
}

#[test]
fn concatenated_files_are_one_history() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let writer = part(1, &lines(&[(0, "write", 1), (0, "write", 2)]));
    let reader = part(1, &lines(&[(1, "read", 1)]));
    fs::write(directory.join("h.jsonl"), writer + &reader).unwrap();
    run(directory, "check h.jsonl").expect_code(INVALID).expect_words(&["Stale read"]);
    fs::write(directory.join("h.jsonl"), two_parts() + &reader).unwrap();
    run(directory, "check h.jsonl").expect_one_clear_error(USAGE, &["different numbers of parts"]);
}

#[test]
fn the_version_is_1_without_its_field_and_a_newer_one_is_refused() {
    let events = lines(&[(0, "write", 1)]);
    let read = |field: &str| {
        let text = events.replacen('}', &format!("{field}}}"), 1);
        read_bytes(text.as_bytes(), "h", &ReadOptions::default())
    };
    assert_eq!(read("").unwrap().version, 1);
    let current = read(", \"labrys-history\": 2").unwrap();
    assert_eq!((current.version, current.lines_are_events), (2, true));
    assert_eq!(current.history, read("").unwrap().history);
    let error = read(",\"labrys-history\":99,\"new\":true").unwrap_err().to_string();
    assert!(error.contains("version 99") && error.contains("Upgrade Labrys"), "{error}");
}

#[test]
fn a_file_splits_into_the_histories_of_its_parts() {
    let text = two_parts() + &lines(&[(0, "read", 1)]);
    let files = split_parts(text.clone().into_bytes());
    assert_eq!(files.len(), 2);
    for (number, file) in (1..).zip(files) {
        let options = ReadOptions { part: Some(number), ..ReadOptions::default() };
        let alone = read_bytes(&file, "h", &ReadOptions::default()).unwrap().history;
        assert_eq!(alone.each_operation().len(), 3);
        assert_eq!(alone, read_bytes(text.as_bytes(), "h", &options).unwrap().history);
    }
}
