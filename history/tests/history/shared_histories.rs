//! Reads the external corpus in `../shared/histories`, which is not part of this repository.

use std::path::{Path, PathBuf};

use labrys_history::{
    EventKind, Format, History, ReadOptions, ReadReport, read_bytes, read_history,
};

use crate::fuzzed::checks::preserved_by;
use crate::round_trips::{edn, json_lines};

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/histories")
}

/// Returns the files of the manifest, with their formats.
fn files() -> Vec<(PathBuf, String)> {
    let manifest = std::fs::read_to_string(directory().join("MANIFEST.tsv")).unwrap();
    let file = |row: &str| {
        let mut columns = row.split('\t');
        (directory().join(columns.next().unwrap()), columns.next().unwrap().to_owned())
    };
    manifest.lines().skip(1).map(file).collect()
}

fn read(path: &Path) -> ReadReport {
    read_history(path, &ReadOptions::default()).unwrap_or_else(|error| panic!("{error}"))
}

/// Counts the events of each kind without using the readers: the first word after each occurrence
/// of `mark` is taken as a kind.
fn counted_by_words(text: &str, mark: &str) -> [usize; 4] {
    let uncommented = text.lines().filter(|line| !line.trim_start().starts_with(';'));
    let mut counts = [0; 4];
    for line in uncommented {
        for after in line.split(mark).skip(1) {
            let word =
                after.split(|c: char| !c.is_ascii_alphabetic()).find(|word| !word.is_empty());
            let kind = ["invoke", "ok", "fail", "info"].iter().position(|kind| Some(*kind) == word);
            // Errors may contain `:type` inside a string.
            if let Some(kind) = kind {
                counts[kind] += 1;
            }
        }
    }
    counts
}

fn counted_by_reader(history: &History) -> [usize; 4] {
    [EventKind::Invoke, EventKind::Ok, EventKind::Fail, EventKind::Info]
        .map(|kind| history.events().iter().filter(|event| event.kind == kind).count())
}

#[test]
#[ignore = "reads ../shared, which is not in the repository"]
fn external_corpus_is_read_completely_and_round_trips() {
    let mut files_per_format = [0; 3];
    for (path, format) in files() {
        let file = path.display();
        let (number, mark) = match &*format {
            "jepsen-log" => (0, "INFO  jepsen.util - "),
            "edn" => (1, ":type"),
            "json" => (2, "\"type\""),
            // This format has no event types.
            "awdit-text" => continue,
            other => panic!("the manifest has a new format: {other}"),
        };
        let report = read(&path);
        assert_eq!(report.format.name(), format, "{file}");
        // In a log, the process follows the mark. Remove `:nemesis`, so that the next word is the
        // kind.
        let text = std::fs::read_to_string(&path).unwrap().replace("- :nemesis", "- ");
        assert_eq!(counted_by_reader(&report.history), counted_by_words(&text, mark), "{file}");
        let events = report.history.events();
        for (format, written) in
            [(Format::JsonLines, json_lines(events)), (Format::Edn, edn(events))]
        {
            let options =
                ReadOptions { ignore_fields: ["*".to_owned()].into(), ..ReadOptions::default() };
            let again = read_bytes(&written, &path, &options).unwrap();
            assert_eq!(
                again.history.events(),
                preserved_by(format, &report.history).events(),
                "{file}"
            );
        }
        files_per_format[number] += 1;
    }
    assert!(files_per_format == [52, 116, 5], "{files_per_format:?}");
}

#[test]
#[ignore = "reads ../shared, which is not in the repository"]
fn external_corpus_has_equal_histories_in_json_and_edn() {
    for name in ["elle-cli/elle/rw-register", "elle-cli/jepsen/set_full"] {
        let of = |extension: &str| {
            read(&directory().join(format!("{name}.{extension}"))).history.into_events()
        };
        let json = of("json");
        let edn = of("edn");
        assert_eq!(json.len(), edn.len(), "{name}");
        for (json, edn) in json.iter().zip(&edn) {
            assert_eq!(
                (json.kind, &json.process, &json.f),
                (edn.kind, &edn.process, &edn.f),
                "{name}"
            );
            // The micro-operations and keys are keywords in one file and strings in the other.
            let quoted =
                |value: String, name| value.replace(&format!(":{name}"), &format!("\"{name}\""));
            let value = ["r", "w", "x"].into_iter().fold(edn.value.to_string(), quoted);
            assert_eq!(json.value.to_string(), value, "{name}");
        }
    }
}

#[test]
#[ignore = "reads ../shared, which is not in the repository"]
fn external_corpus_has_equal_histories_in_jepsen_logs_and_edn() {
    for (edn, _) in
        files().into_iter().filter(|(path, _)| path.parent().unwrap().ends_with("jepsen-edn"))
    {
        let log = directory()
            .join("porcupine/jepsen-log")
            .join(edn.file_name().unwrap())
            .with_extension("log");
        // The EDN files were translated from the logs. The translator renumbers crashed processes,
        // but Jepsen had already done so, and therefore the process numbers are equal too.
        assert_eq!(
            read(&log).history.operations(),
            read(&edn).history.operations(),
            "{}",
            log.display()
        );
    }
}
