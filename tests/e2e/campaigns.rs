//! `labrys test` end to end: a correct store is valid under faults, and the run directory is
//! complete.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::common::{
    Finished, INVALID, binary, check_of, expect_effects, finish, labrys, run, verdict,
};

/// A test with default options: partitions, pauses and kills on five nodes.
const DEFAULT_TEST: &str = "test --swarm false --json";

#[test]
fn a_run_directory_can_be_repeated_and_rechecked() {
    let directory = tempfile::tempdir().unwrap();
    let run = |arguments: &str| run(directory.path(), arguments).expect_code(0);
    let options = "--nodes 3 --time-limit 3s --nemesis none --concurrency 1n";
    let first = run(&format!("{DEFAULT_TEST} {options}")).run_directory();
    let directory = first.display();
    let second = run(&format!("test {directory}/test.toml --json")).run_directory();
    let configuration = |run: &Path| fs::read_to_string(run.join("test.toml")).unwrap();
    assert_eq!(configuration(&first), configuration(&second));

    run(&format!("check {directory}/history.jsonl --model cas-register"));
    fs::remove_dir_all(first.join("report")).unwrap();
    run(&format!("report {directory}"));
    assert!(first.join("report/index.html").is_file());
    run(&format!("heal {directory}"));
}

#[test]
fn a_campaign_file_can_be_a_pipe() {
    let directory = tempfile::tempdir().unwrap();
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer
        .write_all(b"name = \"piped\"\nnodes = 1\ntime-limit = \"1s\"\nnemesis = [\"none\"]\n")
        .unwrap();
    drop(writer);
    let mut test = labrys(directory.path(), "test /dev/stdin --rate 200 --json");
    let run = finish(test.stdin(reader)).expect_code(0).run_directory();
    let configuration = fs::read_to_string(run.join("test.toml")).unwrap();
    for line in ["name = \"piped\"", "nodes = 1", "time-limit = \"1s\"", "rate = 200.0"] {
        assert!(configuration.contains(line), "no `{line}` in:\n{configuration}");
    }
}

#[test]
fn fail_fast_stops_at_the_first_violation_and_records_it() {
    let directory = tempfile::tempdir().unwrap();
    // The run stops long before its time limit: with this defect any node serves reads, so a stale
    // read occurs within seconds. With a single key, the first violation is unambiguous.
    let options = "--defect follower-read --fail-fast --time-limit 600s --nemesis none \
        --key-count 1 --ops-per-key 1000000 --nodes 3 --rate 200";
    let finished = run(directory.path(), &format!("{DEFAULT_TEST} {options}")).expect_code(INVALID);
    let run = finished.expect_words(&["stopped after a violation"]).run_directory();
    let history = fs::read_to_string(run.join("history.jsonl")).unwrap();
    let events = history.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let stopped: Vec<_> = events.filter(|event| event["f"] == "stopped-early").collect();
    assert_eq!(stopped.len(), 1, "{stopped:?}");
    let verdict = verdict(&run);
    let linearizable = check_of(&verdict, "linearizable");
    assert_eq!(linearizable["validity"], "invalid");
    let partitions = linearizable["partitions"].as_array().unwrap();
    let ends = partitions.iter().flat_map(|partition| partition["evidence"].as_array().unwrap());
    let ends: Vec<u64> = ends.filter_map(|evidence| evidence["prefix_end"].as_u64()).collect();
    let stop = stopped[0]["index"].as_u64().unwrap();
    assert!(
        ends.iter().any(|end| *end < stop),
        "stopped at event {stop}, but the violations are at {ends:?}"
    );

    // The same bug shows as different anomalies. Pretend that this run had one that never comes
    // back.
    let anomaly = format!(r#""anomaly":{}"#, partitions[0]["evidence"][0]["anomaly"]);
    let renamed = verdict.to_string().replace(&anomaly, r#""anomaly":"early-expiry""#);
    fs::write(run.join("verdict.json"), renamed).unwrap();

    // Shrinking starts from the run's actual duration, not from its 600 s time limit.
    let shrink = "shrink labrys-runs/latest --testbed netns --runs 1 --repeat 2 --json";
    let shrunk = crate::common::run(directory.path(), shrink).expect_code(0);
    let shrunk = shrunk
        .expect_words(&["early-expiry did not reproduce, so any violation of linearizable counts"])
        .json();
    let stopped_s = stopped[0]["time_ns"].as_f64().unwrap() / 1e9;
    assert!(shrunk["after"]["duration_s"].as_f64().unwrap() < 2.0 * stopped_s + 10.0, "{shrunk:#}");
}

#[test]
fn concurrent_repetitions_count_the_invalid_runs_and_show_the_first() {
    let directory = tempfile::tempdir().unwrap();
    let options = "--defect follower-read --fail-fast --time-limit 600s --nemesis none --seed 5 \
        --repeat 2 --jobs 2";
    let finished = run(directory.path(), &format!("test --swarm false --nodes 3 {options}"))
        .expect_code(INVALID);
    let printed = finished.expect_words(&["2 runs in ", "seed 5: 2 invalid"]).printed();
    assert_eq!(printed.matches("INVALID  labrys").count(), 1, "{printed}");
    let names = crate::common::names_in(directory.path().join("labrys-runs/labrys-store"));
    assert_eq!(
        names.iter().filter(|name| !["runs.json", ".gitignore"].contains(&name.as_str())).count(),
        2
    );
}

#[test]
fn an_ordinary_user_without_sudo_can_run_a_campaign() {
    let directory = tempfile::tempdir().unwrap();
    // An ordinary user may not be able to read the programs where they were built.
    let home = directory.path().join("home");
    fs::create_dir(&home).unwrap();
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).unwrap();
    for name in ["labrys", "labrys-store"] {
        fs::copy(binary(name), directory.path().join(name)).unwrap();
    }
    // Listed faults, because a plan skips those that come late on a busy machine.
    let faults = "faults = [
        { at-ms = 200, duration-ms = 2500, kind = 'partition', shape = { apart = 'n1' } },
        { at-ms = 500, duration-ms = 500, kind = 'pause', target = 'n2' },
        { at-ms = 1500, duration-ms = 500, kind = 'kill', target = 'n3' },
    ]";
    let file = directory.path().join("faults.toml");
    fs::write(&file, faults).unwrap();
    fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
    let run = as_ordinary_user(directory.path(), &home).expect_code(0).run_directory();
    assert_eq!(verdict(&run)["validity"], "valid");
    expect_effects(&run, &["partition", "pause", "kill"]);
}

/// Runs a test as the user `nobody` if the tests run as root, else as the user who runs them.
fn as_ordinary_user(programs: &Path, home: &Path) -> Finished {
    let labrys = programs.join("labrys");
    let mut command = Command::new(&labrys);
    if fs::metadata("/proc/self").unwrap().uid() == 0 {
        chown(home, Some(65534), Some(65534)).unwrap();
        command = Command::new("setpriv");
        let options =
            "--reuid=65534 --regid=65534 --clear-groups --inh-caps=-all --no-new-privs --";
        command.args(options.split(' ')).arg(&labrys);
    }
    command
        .args(format!("{DEFAULT_TEST} --time-limit 3s --faults ../faults.toml").split(' '))
        .current_dir(home);
    finish(command.env("HOME", home).env("LABRYS_STORE_BINARY", programs.join("labrys-store")))
}
