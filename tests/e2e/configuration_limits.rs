//! Campaigns, gates, descriptions, inventories and lists of faults that are too large or too deep.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::common::{USAGE, binary, finish};

/// The commands that read `input.toml`.
const READERS: [&str; 7] = [
    "test input.toml",
    "gate input.toml",
    "test --system input.toml",
    "system check input.toml",
    "test --attach input.toml",
    "test --testbed ssh --hosts input.toml",
    "test --faults input.toml",
];

/// Asserts that a command refuses its input briefly, with 512 MiB of memory and 10 s of CPU time.
fn expect_refusal(directory: &Path, arguments: &str, words: &[&str]) {
    let mut command = Command::new("prlimit");
    command.args(["--data=536870912", "--cpu=10"]).arg(binary("labrys"));
    let finished = finish(command.args(arguments.split(' ')).current_dir(directory));
    let printed = finished.expect_one_clear_error(USAGE, words).printed();
    assert!(printed.len() < 1_000, "{arguments}: {printed}");
}

#[test]
fn an_endless_file_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    for name in ["input.toml", "schedule.jsonl"] {
        std::os::unix::fs::symlink("/dev/zero", directory.path().join(name)).unwrap();
    }
    for arguments in READERS {
        expect_refusal(directory.path(), arguments, &["input.toml", "limit of 8 MiB"]);
    }
    expect_refusal(directory.path(), "test --faults schedule.jsonl", &["limit of 128 MiB"]);
}

#[test]
fn a_deeply_nested_file_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    // Each of its keys and tables is within the parser's own limits.
    let dotted = format!("{{ {} = ", ["a"; 70].join(".")).repeat(70) + "1" + &"}".repeat(70);
    for value in ["[".repeat(100_000), "[".repeat(40) + &"]".repeat(40), dotted] {
        fs::write(directory.path().join("input.toml"), format!("\ncommands = {value}")).unwrap();
        for arguments in READERS {
            expect_refusal(directory.path(), arguments, &["line 2", "limit of 32 levels"]);
        }
    }
    let line = format!("{{\"resolved\":{{\"a\":{}\n", "[".repeat(100_000));
    fs::write(directory.path().join("schedule.jsonl"), line).unwrap();
    expect_refusal(directory.path(), "test --faults schedule.jsonl", &["schedule.jsonl:1"]);
}

#[test]
fn too_many_machines_or_faults_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("input.toml");
    let machines = (0..1_001).map(|port| format!("hosts.n{port} = '127.0.0.1:{port}'\n"));
    fs::write(&file, machines.collect::<String>()).unwrap();
    expect_refusal(directory.path(), "test --attach input.toml", &["limit of 1000"]);
    let node = "n".repeat(50_000);
    let fault = format!("{{ at-ms = 1, duration-ms = 1, kind = 'kill', target = '{node}' }},\n");
    fs::write(&file, format!("faults = [{}]", fault.repeat(100))).unwrap();
    expect_refusal(directory.path(), "test --faults input.toml", &["100 faults", "4 MiB"]);
}
