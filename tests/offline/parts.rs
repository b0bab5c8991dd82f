//! The header of a history: its version, and the parts that several recorders write to one file.

use std::fs::{self, File};

use labrys_history::{HEADER, ReadOptions, read_bytes, split_parts};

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

fn part(number: u32) -> String {
    format!("{{\"labrys-history\":2,\"part\":{number}}}\n")
}

/// The first part is valid, and the second has a stale read in lines 11 and 12.
fn two_parts() -> String {
    let valid = lines(&[(0, "write", 1), (0, "read", 1)]);
    let stale = lines(&[(0, "write", 2), (0, "write", 3), (0, "read", 2)]);
    format!("{HEADER}\n{valid}{}{stale}", part(2))
}

#[test]
fn each_part_is_a_history_with_its_own_lines_and_report() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(directory.join("h.jsonl"), two_parts()).unwrap();
    run(directory, "check h.jsonl --report r")
        .expect_code(INVALID)
        .expect_words(&["r/part-2/index.html", "add --part 2"]);
    run(directory, "check h.jsonl --part 1").expect_code(0);
    run(directory, "check h.jsonl --part 2")
        .expect_code(INVALID)
        .expect_words(&["#4 is in lines 11 and 12"]);
    let file = File::open(directory.join("h.jsonl")).unwrap();
    finish(labrys(directory, "check -").stdin(file)).expect_code(INVALID);
    run(directory, "check h.jsonl --part 3").expect_one_clear_error(USAGE, &["no part 3"]);
    run(directory, "convert h.jsonl h.edn").expect_one_clear_error(USAGE, &["--part 1"]);
}

#[test]
fn concatenated_files_are_one_history() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let writer = format!("{HEADER}\n{}", lines(&[(0, "write", 1), (0, "write", 2)]));
    let reader = format!("{HEADER}\n{}", lines(&[(1, "read", 1)]));
    fs::write(directory.join("h.jsonl"), writer + &reader).unwrap();
    run(directory, "check h.jsonl").expect_code(INVALID).expect_words(&["Stale read"]);
    fs::write(directory.join("h.jsonl"), two_parts() + &reader).unwrap();
    run(directory, "check h.jsonl").expect_one_clear_error(USAGE, &["different numbers of parts"]);
}

#[test]
fn the_version_is_1_without_a_header_and_a_newer_one_is_refused() {
    let events = lines(&[(0, "write", 1)]);
    let read = |header: &str| {
        read_bytes(format!("{header}{events}").as_bytes(), "h", &ReadOptions::default())
    };
    assert_eq!(read("").unwrap().version, 1);
    assert_eq!(read("{ \"labrys-history\": 2 }\r\n").unwrap().version, 2);
    let error = read("{\"labrys-history\":3,\"new\":true}\n").unwrap_err().to_string();
    assert!(error.contains("version 3") && error.contains("Upgrade Labrys"), "{error}");
}

#[test]
fn a_file_splits_into_the_histories_of_its_parts() {
    let text = two_parts() + &part(3) + &part(1) + &lines(&[(0, "read", 1)]);
    let files = split_parts(text.clone().into_bytes());
    assert_eq!(files.len(), 2);
    for (number, file) in (1..).zip(files) {
        let options = ReadOptions { part: Some(number), ..ReadOptions::default() };
        let alone = read_bytes(&file, "h", &ReadOptions::default()).unwrap().history;
        assert_eq!(alone.each_operation().len(), 3);
        assert_eq!(alone, read_bytes(text.as_bytes(), "h", &options).unwrap().history);
    }
}
