//! A table as people save it means the same as the clean one, or is refused for its cause.

use labrys_history::{History, ReadError, ReadOptions, read_bytes};

use crate::common::{USAGE, run};

const CLEAN: &str =
    "client,op,value,result,start,end\n0,write,é,,0,10\n0,write,8,,20,30\n1,read,,é,40,50\n";

fn read(text: &[u8], name: &str) -> Result<History, ReadError> {
    Ok(read_bytes(text, name, &ReadOptions::default())?.history)
}

#[test]
fn titles_blank_rows_separators_line_ends_and_encodings_combine() {
    let clean = read(CLEAN.as_bytes(), "h.csv").unwrap();
    let above = [
        "",
        "\n \n",
        ",,,,,\n",
        "Run 7,,,,,\n,,,,,\n",
        "[draft]\nOn Monday, at ten, by us\n",
        "sep=,\n",
    ];
    let blanks = ["", ",,,,,\n", "   \n", ", ,\n", "\"\",\"\"\n"];
    let encodings: [fn(&str) -> Vec<u8>; 4] = [
        |text| text.into(),
        |text| format!("\u{feff}{text}").into(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for (above, blank) in above.iter().flat_map(|above| blanks.map(|blank| (above, blank))) {
        let text = format!("{above}{}", CLEAN.replace('\n', &format!("\n{blank}")));
        for separator in [",", ";", "\t"] {
            for (line_end, encode) in ["\n", "\r\n", "\r", "\r\n"].into_iter().zip(encodings) {
                let text = text.replace(',', separator).replace('\n', line_end);
                for name in ["h.csv", "standard input"] {
                    let history = read(&encode(&text), name).map_err(|error| error.to_string());
                    assert_eq!(history.as_ref(), Ok(&clean), "{text:?} as {name}");
                }
            }
        }
    }
    let declared = format!("\"sep=|\"\n{}", CLEAN.replace(',', "|"));
    assert_eq!(read(declared.as_bytes(), "h").unwrap(), clean);
}

#[test]
fn a_row_is_never_skipped_as_a_title_and_errors_keep_their_lines() {
    let error = |text: String| read(text.as_bytes(), "h.csv").unwrap_err().to_string();
    assert!(read(format!("2,write,9,,0,5\n{CLEAN}").as_bytes(), "h.csv").is_err());
    assert!(error(CLEAN.repeat(2)).contains("h.csv:5:1: expected a row, found the header again"));
    assert!(
        error(format!("Title\n\n{CLEAN}Total,3\n")).starts_with("h.csv:7:1: expected a row of 6")
    );
}

#[test]
fn the_numbers_and_booleans_of_a_spreadsheet_are_refused_for_their_cause() {
    let directory = tempfile::tempdir().unwrap();
    for (table, cause) in [
        ("op;value;start;end\nwrite;7;0,5;1,5\n", "decimal comma"),
        ("op,value,start,end\nwrite,7,\"0,5\",\"1.000,5\"\n", "decimal comma"),
        ("op,value,start,end\nwrite,7,0,5,1,5\n", "decimal comma"),
        ("op;value;result;start;end\nwrite;7;;0;1\ncas;[7,8];TRUE;2;3\n", "true and false"),
        ("op;value;result;start;end\nadd;7;;0;1\ncontains;7;TRUE;2;3\n", "true or false"),
        ("op;value;start;end\nwrite;TRUE;0;1\ncas;[true,false];2;3\n", "true and false"),
    ] {
        std::fs::write(directory.path().join("h.csv"), table).unwrap();
        run(directory.path(), "check h.csv").expect_code(USAGE).expect_words(&[cause]);
    }
}

#[test]
fn a_function_that_the_model_lacks_is_refused_with_its_line() {
    let directory = tempfile::tempdir().unwrap();
    let table = format!("Run 7\n\n{}", CLEAN.replace("write,8", "wirte,8"));
    std::fs::write(directory.path().join("h.csv"), table).unwrap();
    run(directory.path(), "check h.csv --model register")
        .expect_one_clear_error(USAGE, &["h.csv:5:1: ", "wirte"]);
}
