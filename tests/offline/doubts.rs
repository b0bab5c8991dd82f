//! No history is invalid only for a last cell that may be cut off, or for a result that may be an
//! outcome. Neither may hide another violation.

use std::fs;

use crate::common::{INVALID, UNKNOWN, USAGE, run};

/// Checks each file, in which `; ` separates the rows. None ends with a line break.
fn expect(cases: &[(&str, &str, i32)]) {
    let directory = tempfile::tempdir().unwrap();
    for (rows, options, code) in cases {
        fs::write(directory.path().join("h"), rows.replace("; ", "\n")).unwrap();
        let checked = run(directory.path(), format!("check h {options}").trim());
        assert_eq!(checked.code, Some(*code), "{rows} {options}\n{}", checked.printed());
    }
}

#[test]
fn a_violation_stands_unless_another_ending_of_the_last_cell_removes_it() {
    let result = |rows: &str| format!("client,op,value,start,end,result; {rows}");
    let end = |rows: &str| format!("client,op,value,result,start,end; {rows}");
    let writes = "0,write,1,0,10,; 0,write,17,20,30,";
    expect(&[
        (&result(&format!("{writes}; 1,read,,40,50,1")), "", UNKNOWN),
        (&result(&format!("{writes}; 1,read,,40,50,")), "", UNKNOWN),
        (&result(&format!("{writes}; 1,read,,40,50,\"1\"")), "", INVALID),
        (&result(&format!("{writes}; 1,read,,40,50,1\r")), "", INVALID),
        (&result(&format!("{writes}; 2,read,,32,35,1; 1,read,,40,50,1")), "", INVALID),
        (&result(&format!("{writes}; 0,write,2,32,35,; 1,read,,40,50,1")), "", INVALID),
        (&result("0,write,1,0,10,; 1,read,,40,50,1; 0,write,2,20,30,"), "", INVALID),
        (&result("0,add,6,0,10,; 0,add,6,20,30,; 1,read,,40,50,1"), "--initial 0", UNKNOWN),
        (&result("0,add,6,0,10,; 0,add,6,20,30,; 1,read,,40,50,6"), "--initial 0", INVALID),
        (&end("0,write,1,,0,10; 0,write,2,,20,30; 1,read,,1,40,50"), "", INVALID),
        (&end("0,write,1,,0,10; 1,read,,1,40,50; 0,write,2,,20,30"), "", UNKNOWN),
        (&end("0,write,1,,0,10; 0,read,,1,40,50; 0,write,2,,20,30"), "", INVALID),
        ("op,result,start,end,value; read,17,20,30,; write,,0,10,1", "--initial nil", UNKNOWN),
        ("op,result,start,end,value; read,27,20,30,; write,,0,10,1", "--initial nil", INVALID),
        ("0 :invoke :write 17; 0 :ok :write 17; 0 :invoke :read nil; 0 :ok :read 1", "", UNKNOWN),
        ("0 :invoke :write 17; 0 :ok :write 17; 0 :invoke :read nil; 0 :ok :read 2", "", INVALID),
    ]);
}

#[test]
fn no_cut_in_the_last_cell_makes_a_valid_table_invalid() {
    let header = ["client", "op", "key", "value", "result", "start", "end", "status"];
    let rows = [
        ["0", "put", "k", "1", "", "0", "10", "ok"],
        ["0", "put", "k1", "1", "", "11", "12", "ok"],
        ["0", "put", "k1", "17", "", "13", "14", "ok"],
        ["1", "get", "k1", "", "17", "15", "160", "ok"],
    ];
    for last in 2..header.len() - 1 {
        let line = |row: &[&str; 8]| {
            let mut cells = *row;
            cells.swap(last, header.len() - 1);
            cells.join(",")
        };
        let whole = [header].iter().chain(&rows).map(line).collect::<Vec<_>>().join("\n");
        let directory = tempfile::tempdir().unwrap();
        for cut in 0..=rows[3][last].len() {
            fs::write(directory.path().join("h.csv"), &whole[..whole.len() - cut]).unwrap();
            let checked = run(directory.path(), "check h.csv --initial nil");
            assert_ne!(checked.code, Some(INVALID), "{whole} less {cut}");
            assert!(cut > 0 || checked.code == Some(0), "{}", checked.printed());
        }
    }
}

#[test]
fn a_code_that_nobody_wrote_decides_only_if_the_user_says_so() {
    let table = |rows: &str| format!("client,op,value,result,start,end; 0,put,7,ok,0,5; {rows}; ");
    let with = |result: &str| table(&format!("1,get,,{result},10,15; 0,get,,7,20,25"));
    expect(&[
        (&with("timeout"), "", USAGE),
        (&with("503"), "--initial nil", USAGE),
        (&with("timeout"), "--outcome timeout=info", 0),
        (&with("timeout"), "--outcome timeout=ok", INVALID),
        (&with("404"), "--outcome 404=not-found", INVALID),
        (&with("garbage"), "", INVALID),
        (&table("1,get,,timeout,10,15; 0,put,8,ok,16,17; 0,get,,7,20,25"), "", INVALID),
        (&table("0,put,500,ok,6,7; 0,put,8,ok,8,9; 1,get,,500,10,15"), "", INVALID),
        (
            &table("0,put,500,ok,6,7; 0,put,8,ok,8,9; 1,get,,500,10,15"),
            "--outcome 500=info",
            INVALID,
        ),
        (
            "op,value,result,start,end; add,200,,0,1; add,5,,2,3; read,,200,4,5; ",
            "--initial 0",
            INVALID,
        ),
    ]);
}
