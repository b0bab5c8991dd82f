//! The lines of `docs/safety.md` in which real nodes and simulated ones differ.

use std::fs;
use std::process::Command;

use crate::common::{finish, labrys};

/// Runs a node and a command that copy a file of the user. Returns the copies that exist
/// afterwards, with what each program has logged.
fn copies_and_logs(command: &str) -> (Vec<&'static str>, String) {
    let project = tempfile::tempdir().unwrap();
    let here = project.path();
    fs::write(here.join("mine"), "my data\n").unwrap();
    let copy = "cat {system}/mine; cp {system}/mine {system}/by-node; exec sleep 600";
    let description = format!("port = 7000\nready = ['true']\nstart = ['sh', '-c', '{copy}']");
    fs::write(here.join("system.toml"), description).unwrap();
    let options = "--system . --swarm false --nodes 1 --nemesis none --time-limit 100ms --seed 1";
    let mut test = labrys(here, &format!("{command} {options} -- sh -c"));
    finish(test.arg("cp mine by-client; echo \"region: $REGION.\"").env("REGION", "north"));
    let logs = ["-rh", "", "labrys-runs/latest/nodes"];
    let printed = finish(Command::new("grep").args(logs).current_dir(here));
    let copies = ["by-node", "by-client"].into_iter().filter(|copy| here.join(copy).exists());
    (copies.collect(), printed.stdout)
}

#[test]
fn real_programs_write_the_files_of_the_user_and_commands_keep_the_environment() {
    let (copies, logs) = copies_and_logs("test");
    assert_eq!(copies, ["by-node", "by-client"]);
    assert!(logs.contains("my data") && logs.contains("region: north."), "{logs}");
}

#[test]
fn simulated_programs_only_read_the_files_of_the_user_and_commands_lose_the_environment() {
    let (copies, logs) = copies_and_logs("sim");
    assert!(copies.is_empty(), "{copies:?}");
    assert!(logs.contains("my data") && logs.contains("region: ."), "{logs}");
}
