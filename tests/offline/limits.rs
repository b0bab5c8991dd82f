//! The limits on size and nesting of the histories that commands read. Each runs under caps on its
//! memory and its processor time, at which the kernel would end it.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;
use labrys_prerequisites::requires;

use crate::common::{Finished, INVALID, UNKNOWN, USAGE, finish, names_in, path_with_labrys};

const LIMIT_MIB: usize = 16;

/// The stacks of the threads and the data of the program, which the kernel counts too.
const PROGRAM_MIB: usize = 32;

const STALE: &str = "op,value,result,start,end\nwrite,7,,0,10\nwrite,8,,20,30\nread,,7,40,50\n";

fn check(directory: &Path, arguments: &str) -> Finished {
    capped(directory, &format!("labrys check --memory-limit={LIMIT_MIB} {arguments}"))
}

/// Runs a line of the shell, in which `labrys` is the program.
fn capped(directory: &Path, line: &str) -> Finished {
    let cap_bytes = (LIMIT_MIB + LIMIT_MIB / 4 + PROGRAM_MIB) << 20;
    let mut command = Command::new("prlimit");
    command.args([&format!("--data={cap_bytes}"), "--cpu=20", "--core=0"]);
    command.args(["bash", "-c", line]).env("PATH", path_with_labrys());
    let temporary = directory.join("tmp");
    fs::create_dir_all(&temporary).unwrap();
    command.current_dir(directory).env("RAYON_NUM_THREADS", "2").env("TMPDIR", &temporary);
    let finished = finish(&mut command);
    assert_eq!(names_in(&temporary), Vec::<String>::new());
    finished
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Returns a file of each format that can nest, with `value` in its one operation.
fn with_value(value: &str) -> [(&'static str, String); 6] {
    [
        ("h.jsonl", format!(r#"{{"process":0,"kind":"invoke","f":"write","value":{value}}}"#)),
        ("h.json", format!(r#"[{{"op":"write","start":0,"end":1,"value":{value}}}]"#)),
        ("h.edn", format!("{{:process 0 :type :invoke :f :write :value {value}}}")),
        ("h.txt", format!("0 :invoke :write {value}")),
        ("h.csv", format!("op,start,end,value\nwrite,0,1,\"{value}\"")),
        (
            "p.json",
            format!(
                r#"[{{"Input":{{"Op":1,"Key":"x","Value":{value}}},
                    "Call":0,"Output":{{}},"Return":1}}]"#
            ),
        ),
    ]
}

/// Returns a table of less than a megabyte whose events need more than the limit.
fn many_rows() -> String {
    "op,value,start,end\n".to_owned() + &"put,1,0,1\n".repeat(99_000)
}

#[requires("prlimit")]
#[test]
fn deep_nesting_is_refused_in_every_format() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in with_value(&format!("{}1{}", "[".repeat(200_000), "]".repeat(200_000))) {
        fs::write(directory.path().join(name), text + "\n").unwrap();
        check(directory.path(), name).expect_code(USAGE).expect_words(&["at most 128 deep"]);
    }
}

#[requires("prlimit")]
#[test]
fn a_small_file_that_needs_much_memory_is_unknown_in_every_format() {
    let directory = tempfile::tempdir().unwrap();
    let wide = with_value(&format!("[{}1]", "[1],".repeat(500_000)));
    let long = [
        ("rows.csv", many_rows()),
        ("awdit.txt", "w 0 1\n---\n".repeat(150_000)),
        ("plume.txt", "w(0,1,0,-1)\n".repeat(150_000)),
    ];
    for (name, text) in wide.into_iter().chain(long) {
        fs::write(directory.path().join(name), text + "\n").unwrap();
        check(directory.path(), name)
            .expect_code(UNKNOWN)
            .expect_words(&["memory limit of 16 MiB"]);
    }
}

#[requires("prlimit")]
#[test]
fn endless_and_compressed_files_are_read_only_up_to_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let bomb = gzip(&vec![b' '; 1 << 20]).repeat(1_000);
    // A frame with a window of 128 KiB, and blocks that each repeat a space that often.
    let zstd = [&b"\x28\xb5\x2f\xfd\x00\x38"[..], &b"\x02\x00\x10 ".repeat(100_000)].concat();
    for (name, bytes) in [("h.gz", &bomb), ("h.tgz", &bomb), ("h.zst", &zstd), ("h.tzst", &zstd)] {
        fs::write(directory.join(name), bytes).unwrap();
        check(directory, name).expect_one_clear_error(UNKNOWN, &["--memory-limit"]);
    }
    check(directory, "/dev/zero").expect_one_clear_error(UNKNOWN, &["--memory-limit"]);
}

#[requires("prlimit", "tar")]
#[test]
fn histories_above_the_limit_hide_no_violation_of_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let large = many_rows();
    for (name, text) in [("a", STALE), ("b", &*large), ("c", &*large), ("d", STALE)] {
        fs::write(directory.join(name), text).unwrap();
    }
    let pack = "tar cf all.tar a b c d && truncate -s 1G hole && tar cSf sparse.tar hole";
    finish(Command::new("sh").args(["-c", pack]).current_dir(directory)).expect_code(0);
    let checked = check(directory, "all.tar sparse.tar --files separate --json --junit j.xml");
    let checked =
        checked.expect_code(INVALID).expect_words(&["2 invalid, 0 unknown, 3 not checked"]);
    let rows = checked.json();
    let kinds: Vec<_> =
        rows.as_array().unwrap().iter().map(|row| row["unknown_kind"].as_str()).collect();
    assert_eq!(kinds, [None, Some("limit"), Some("limit"), None, Some("limit")]);
    assert_eq!(checked.stderr.matches("INVALID").count(), 2);
    assert!(fs::read_to_string(directory.join("j.xml")).unwrap().contains("all.tar/a"));
    check(directory, "b c").expect_one_clear_error(UNKNOWN, &["comparing the files"]);
}

#[requires("prlimit")]
#[test]
fn a_file_beside_a_jepsen_run_is_probed_within_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let [(_, wide), ..] = with_value(&format!("[{}1]", "[1],".repeat(900_000)));
    fs::create_dir(directory.join("run")).unwrap();
    for (name, text) in [("jepsen.log", ""), ("a.json", "{}"), ("b.jsonl", &wide), ("c.csv", STALE)]
    {
        fs::write(directory.join("run").join(name), text).unwrap();
    }
    check(directory, "run --files separate").expect_code(INVALID).expect_words(&[
        "b.jsonl: reading and checking it needs more",
        "1 invalid, 0 unknown, 1 not",
    ]);
}

#[requires("prlimit")]
#[test]
fn what_came_from_a_pipe_is_kept_when_a_part_exceeds_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let read = |part: u32, value: &str| {
        let event = |kind, value| {
            format!(
                r#"{{"process":0,"kind":"{kind}","f":"read","value":{value},"labrys-part":{part}}}"#
            )
        };
        format!("{}\n{}\n", event("invoke", "null"), event("ok", value))
    };
    let wide = format!("[{}1]", "[1],".repeat(400_000));
    let parts = [read(1, &wide), read(2, "8"), read(3, &wide), read(4, "9")];
    fs::write(directory.join("h"), parts.concat()).unwrap();
    for file in ["h", "- < <(cat h)", "<(cat h)"] {
        let line = format!("--model register --allow-vacuous --initial @<(echo 8) --json {file}");
        let rows = check(directory, &line).expect_code(INVALID).json();
        let verdicts: Vec<_> = rows
            .as_array()
            .unwrap()
            .iter()
            .map(|row| row["verdict"]["validity"].as_str())
            .collect();
        assert_eq!(verdicts, [None, Some("valid"), None, Some("invalid")], "{file}");
    }
}

#[requires("prlimit")]
#[test]
fn convert_and_report_read_within_half_of_the_memory() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let [(_, wide), ..] = with_value(&format!("[{}1]", "[1],".repeat(1_500_000)));
    fs::create_dir(directory.join("run")).unwrap();
    fs::write(directory.join("run/test.toml"), "seed = 1").unwrap();
    for text in [wide, " ".repeat(10 << 20)] {
        fs::write(directory.join("run/history.jsonl"), text + "\n").unwrap();
        for line in ["labrys convert run/history.jsonl h.edn", "labrys report run"] {
            capped(directory, line).expect_one_clear_error(USAGE, &["limit of 26 MiB"]);
        }
    }
}
