//! Parsing long files in parallel, and from the disk, must give the same result as sequential
//! parsing in memory.

use labrys_history::{
    Event, EventKind, File, Format, History, Input, Process, ReadError, ReadOptions, Value,
    read_bytes, read_history, write_history,
};

use crate::support::read_as;

/// Enough operations that the reader splits the file into several parts, which it parses in
/// parallel.
const OPERATIONS: u64 = 20_000;

fn line_of_error(text: &str, format: Format) -> u64 {
    match read_as(text, format) {
        Err(ReadError::Malformed { location, .. } | ReadError::Record { location, .. }) => {
            location.line
        }
        other => panic!("expected a malformed file, found {other:?}"),
    }
}

/// Returns a Porcupine operation with `inside` in its metadata.
fn operation(number: u64, inside: &str) -> String {
    let call = 10 * number;
    let end = 10 * number + 5;
    format!(
        concat!(
            r#"{{"ClientId":3,"Metadata":[{inside}],"Input":{{"f":"write","value":{number}}},"#,
            r#""Call":{call},"Output":{{}},"Return":{end}}}"#,
        ),
        inside = inside,
        number = number,
        call = call,
        end = end
    )
}

#[test]
fn a_long_history_is_the_same_after_it_was_written_and_read() {
    let event = |index: u64| {
        let kind = if index.is_multiple_of(2) { EventKind::Invoke } else { EventKind::Ok };
        let value = Value::string(format!("value {}", index / 2));
        Event::new(index, 10 * index, Process::Client(index / 2 % 7), kind, "write", value)
    };
    let history = History::new((0..2 * OPERATIONS).map(event).collect()).unwrap();
    for format in [Format::JsonLines, Format::Edn] {
        let mut text = Vec::new();
        write_history(&mut text, &history, format).unwrap();
        let report = read_as(std::str::from_utf8(&text).unwrap(), format).unwrap();
        assert!(report.history == history, "{format}");
        assert_eq!(report.warnings, [], "{format}");
    }
}

#[test]
fn an_object_inside_of_another_is_not_taken_for_an_operation() {
    let inside = [r#"{"ClientId":9,"Call":1,"Return":2}"#; 10].join(",");
    for between in [",", ",\n", "\n"] {
        let operations: Vec<String> =
            (0..OPERATIONS).map(|number| operation(number, &inside)).collect();
        let mut text = operations.join(between);
        if between.starts_with(',') {
            text = format!("[{text}]");
        }
        let events = read_as(&text, Format::Porcupine).unwrap().history.events().to_vec();
        assert_eq!(events.len() as u64, 2 * OPERATIONS);
        assert!(events.iter().all(|event| event.process == Process::Client(3)));
        assert!(
            (0..)
                .zip(events.iter().step_by(2))
                .all(|(number, event)| event.value == Value::Int(number))
        );
    }
}

#[test]
fn the_first_of_several_errors_is_reported_at_its_line() {
    let native_line = concat!(
        r#"{"index":I,"time_ns":I,"process":"nemesis","kind":"info","#,
        r#""f":"start-partition","value":null}"#,
    );
    let mut lines: Vec<String> =
        (0..OPERATIONS).map(|index| native_line.replace('I', &index.to_string())).collect();
    let mut operations: Vec<String> = (0..OPERATIONS).map(|number| operation(number, "")).collect();
    let jepsen_line =
        "{:index I, :time I, :process :nemesis, :type :info, :f :start-partition, :value nil}";
    let mut maps: Vec<String> =
        (0..OPERATIONS).map(|index| jepsen_line.replace('I', &index.to_string())).collect();
    for wrong in [19_000, 17_000, 12_345, 6_789, 1] {
        lines[wrong] = r#"{"index":"#.to_owned();
        operations[wrong] = operations[wrong].replace(r#""Call":"#, r#""Call":-"#);
        assert_eq!(line_of_error(&lines.join("\n"), Format::JsonLines), wrong as u64 + 1);
        let text = format!("[{}]", operations.join(",\n"));
        assert_eq!(line_of_error(&text, Format::Porcupine), wrong as u64 + 1);
        maps[wrong] = maps[wrong].replace(":info", ":begin");
        assert_eq!(line_of_error(&maps.join("\n"), Format::Edn), wrong as u64 + 1);
    }
}

/// Returns events with long values, so that few of them fill several windows. `template` has `I`
/// for the index, `K` for the kind and `V` for the value.
fn long_lines(template: &str) -> Vec<String> {
    let line = |index: usize| {
        let value = format!("\"{}\"", "é".repeat(1_000 + index / 2 % 97));
        let kind = ["invoke", "ok"][index % 2];
        template.replace('I', &index.to_string()).replace('K', kind).replace('V', &value)
    };
    (0..2_400).map(line).collect()
}

const NATIVE: &str = r#"{"index":I,"time_ns":I,"process":0,"kind":"K","f":"write","value":V}"#;
const RECORD: &str = r#"{"index":I,"time":I,"process":0,"type":"K","f":"write","value":V}"#;
const EDN: &str = "{:index I, :time I, :process 0, :type :K, :f :write, :value V}";

#[test]
fn a_file_on_disk_reads_like_its_bytes_in_memory() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history");
    let options = ReadOptions::default();
    let layouts = [
        (NATIVE, "", "\n", "\n"),
        (RECORD, "[", ",\n", "]"),
        (RECORD, "{\"operations\":[\n", ",\n", "]}"),
        (EDN, "# a comment\n", "\n", "\n"),
    ];
    for (template, before, between, after) in layouts {
        let text = format!("{before}{}{after}", long_lines(template).join(between)).into_bytes();
        let with = |at: usize, bytes: &[u8]| [&text[..at], bytes, &text[at..]].concat();
        let late = text.len() * 3 / 4;
        let line = late + text[late..].iter().position(|byte| *byte == b'\n').unwrap() + 1;
        let variants = [
            text.clone(),
            text[..late].to_vec(),
            with(late, b"\xff"),
            with(line, b"?\n"),
            with(line, &[b'\n'; 300_000]),
            with(line, b"{\"labrys-part\":2}\n"),
        ];
        for (number, variant) in variants.iter().enumerate() {
            std::fs::write(&path, variant).unwrap();
            match (read_history(&path, &options), read_bytes(variant, &path, &options)) {
                (Ok(disk), Ok(memory)) => {
                    assert!(disk.history == memory.history, "{template}, {number}");
                    assert_eq!(disk.warnings, memory.warnings);
                    assert_eq!(disk.lines_are_events, memory.lines_are_events);
                    assert_eq!(disk.history.events().len() == 2_400, number != 1);
                }
                (Err(disk), Err(memory)) if number > 0 => {
                    assert_eq!(disk.to_string(), memory.to_string());
                }
                (disk, memory) => panic!("{template}, {number}: {:?}", (disk.err(), memory.err())),
            }
        }
    }
}

#[test]
fn a_file_that_grows_is_read_as_it_was_and_one_that_shrinks_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history");
    let options = ReadOptions::default();
    let lines = long_lines(NATIVE);
    let write = |count: usize| std::fs::write(&path, lines[..count].join("\n") + "\n").unwrap();
    write(400);
    let input = Input::load(&[File::at(&path)], &options).unwrap();
    write(600);
    assert_eq!(input.read(&options).unwrap().history.events().len(), 400);
    write(200);
    let error = input.read(&options).unwrap_err().to_string();
    assert!(error.contains("it became shorter while it was read"), "{error}");
}

#[test]
fn a_long_compressed_file_is_not_taken_for_text() {
    // These values hardly compress, so the file has bytes that look like lines of EDN.
    let line = |index: u64| {
        let noise = |part: u64| (index / 2 * 16 + part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let value: String = (0..16).map(|part| format!("{:x}", noise(part))).collect();
        let kind = ["invoke", "ok"][index as usize % 2];
        let line = NATIVE.replace('I', &index.to_string()).replace('K', kind);
        line.replace('V', &format!("\"{value}\"")) + "\n"
    };
    let text: String = (0..6_000).map(line).collect();
    let level = ruzstd::encoding::CompressionLevel::Fastest;
    let compressed = ruzstd::encoding::compress_to_vec(text.as_bytes(), level);
    assert!(compressed.len() > 300_000);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, compressed).unwrap();
    let read = read_history(&file, &ReadOptions::default()).unwrap();
    assert_eq!(read.history.events().len(), 6_000);
}

/// Returns a header, and rows that write their number. They fill several windows.
fn long_table() -> Vec<String> {
    let row = |number: u64| {
        let (start, end) = (10 * number, 10 * number + 5);
        format!("3,write,{number},{start},{end},{}", "é".repeat(60))
    };
    let header = "client,op,value,start,end,node".to_owned();
    std::iter::once(header).chain((0..OPERATIONS).map(row)).collect()
}

#[test]
fn a_long_table_has_all_its_rows_however_its_lines_break() {
    let plain = long_table();
    // Most line breaks of the later rows are then inside a cell.
    let quoted = |row: &String| row.replace(&"é".repeat(60), &format!("\"{}\"", "é\n".repeat(40)));
    let with_breaks = [&plain[..9_000], &plain[9_000..].iter().map(quoted).collect::<Vec<_>>()];
    for rows in [plain.clone(), with_breaks.concat()] {
        for between in ["\n", "\r\n", "\n\n,,,,,\n"] {
            for end in ["", between] {
                let report = read_as(&(rows.join(between) + end), Format::Csv).unwrap();
                let written = report.history.events().iter().step_by(2);
                assert!(
                    written.map(|event| event.value.as_int().unwrap() as u64).eq(0..OPERATIONS)
                );
                assert_eq!(report.warnings.len(), usize::from(end.is_empty()), "{between:?}");
            }
        }
    }
}

#[test]
fn the_first_error_of_a_long_table_is_reported_although_its_cause_is_far_before() {
    let mut rows = long_table();
    rows[2] = "3,write,TRUE,10,15,n1".to_owned();
    for (wrong, row) in [
        (19_000, "3,write"),
        (17_000, "3,write,1.0,169990,169995,n1"),
        (16_999, "3,write,1,169980,169985,n1,n2"),
        (12_345, "3,write,[true],123440,123445,n1"),
        (6_789, "client,op,value,start,end,node"),
    ] {
        rows[wrong] = row.to_owned();
        assert_eq!(line_of_error(&rows.join("\n"), Format::Csv), wrong as u64 + 1, "{row}");
    }
}
