//! Every kind of bad input gives one clear error, with the documented exit code, and never looks
//! like a violation.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::common::{ENVIRONMENT, UNKNOWN, USAGE, binary, finish, labrys, names_in, run};

#[test]
fn invalid_values_are_usage_errors_with_a_suggestion() {
    let directory = tempfile::tempdir().unwrap();
    for (option, words) in [
        ("--nodez 3", ["--nodez", "--nodes"]),
        ("--nodes 0", ["--nodes", "between 1 and 99"]),
        ("--test-count 0", ["--test-count", "at least 1"]),
        ("--shard 1/2", ["--shard", "Add --test-count"]),
        ("--shard 3/3 --test-count 2", ["--shard", "at most 2 shards"]),
        ("--concurrency many", ["--concurrency", "2n"]),
        ("--time-limit soon", ["--time-limit", "soon"]),
        ("--nemesis partiton", ["partiton", "the closest is `partition`"]),
        ("--workload banana", ["--workload", "register"]),
        ("--workload regster", ["--workload", "Did you mean `register`?"]),
        ("--defect folower-read", ["folower-read", "The closest is `follower-read`"]),
        ("--system oracle", ["--system", "labrys-store"]),
        ("absent.toml", ["absent.toml", "absent.toml"]),
    ] {
        run(directory.path(), &format!("test {option}")).expect_one_clear_error(USAGE, &words);
    }
    assert!(names_in(directory.path()).is_empty(), "wrong usage leaves no run directory");
    fs::write(directory.path().join("campaign.toml"), "nodes = 3\nnemisis = [\"kill\"]\n").unwrap();
    run(directory.path(), "test campaign.toml").expect_one_clear_error(
        USAGE,
        &["campaign.toml", "line 2", "nemisis", "The closest is `nemesis`"],
    );
    run(directory.path(), "report .").expect_one_clear_error(USAGE, &["test.toml"]);
    run(directory.path(), "heal nowhere").expect_one_clear_error(USAGE, &["nowhere"]);
    run(directory.path(), "shrink nowhere")
        .expect_one_clear_error(USAGE, &["nowhere", "directory of a run"]);
}

/// Writes a program that prints an error and fails.
fn write_failing(path: &Path, error: &str) {
    fs::write(path, format!("#!/bin/sh\necho '{error}' >&2\nexit 3\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

#[test]
fn a_node_that_never_starts_is_an_environment_failure_with_its_last_log_lines() {
    let directory = tempfile::tempdir().unwrap();
    let broken = directory.path().join("broken-store");
    write_failing(&broken, "cannot open the configuration");
    let mut test =
        labrys(directory.path(), "test --swarm false --time-limit 5s --recovery-timeout 5s");
    finish(test.env("LABRYS_STORE_BINARY", &broken))
        .expect_one_clear_error(ENVIRONMENT, &["n1", "cannot open the configuration"]);
    finish(test.env("LABRYS_STORE_BINARY", "/nowhere/labrys-store"))
        .expect_one_clear_error(ENVIRONMENT, &["/nowhere/labrys-store"]);
}

#[test]
fn the_doctor_reports_iptables_as_missing_if_any_program_of_a_partition_fails() {
    let directory = tempfile::tempdir().unwrap();
    let path = format!("{}:{}", directory.path().display(), std::env::var("PATH").unwrap());
    for program in ["iptables-save", "iptables-restore"] {
        let broken = directory.path().join(program);
        write_failing(&broken, "kernel module not found");
        let finished = finish(labrys(directory.path(), "doctor --json").env("PATH", &path))
            .expect_code(ENVIRONMENT);
        let diagnosis = finished.json();
        let mut probes = diagnosis["probes"].as_array().unwrap().iter();
        let probe = probes.find(|probe| probe["name"] == "iptables").unwrap();
        assert_eq!(probe["status"], "missing", "{program}");
        assert!(
            probe["detail"].as_str().unwrap().contains("kernel module not found"),
            "{program}: {probe}"
        );
        fs::remove_file(&broken).unwrap();
    }
    let healthy = run(directory.path(), "doctor --json").expect_code(0);
    assert!(healthy.stdout.contains("\"iptables\""), "{}", healthy.stdout);
}

#[test]
fn random_network_faults_depend_on_their_prerequisites() {
    const LEFT_OUT: &str = "faults are not available on this machine";
    let directory = tempfile::tempdir().unwrap();
    let diagnosis = run(directory.path(), "doctor --json").expect_code(0).json();
    let probes = diagnosis["probes"].as_array().unwrap();
    let has =
        |name: &str| probes.iter().any(|probe| probe["name"] == name && probe["status"] == "ok");
    let has_all = ["xt_length", "xt_statistic", "xt_TEE", "nfqueue"].into_iter().all(has);
    let test = "test --seed 1000000 --nodes 3 --time-limit 1s";
    let printed = run(directory.path(), test).stderr;
    let options =
        fs::read_to_string(directory.path().join("labrys-runs/latest/test.toml")).unwrap();
    assert_eq!(
        [!options.contains("inbound-cut = \"none\""), !printed.contains(LEFT_OUT)],
        [has_all; 2],
        "{printed}"
    );

    write_failing(&directory.path().join("unshare"), "not here");
    let path = format!("{}:{}", directory.path().display(), std::env::var("PATH").unwrap());
    let printed = finish(labrys(directory.path(), test).env("PATH", path)).stderr;
    assert!(printed.contains(LEFT_OUT) && !printed.contains("--inbound-cut "), "{printed}");
}

/// Runs a script in its own user namespace, so that it works without root.
fn run_unshared(directory: &Path, script: &str) -> crate::common::Finished {
    let mut command = Command::new("unshare");
    command
        .args(["--user", "--map-root-user", "--mount", "sh", "-c", script])
        .current_dir(directory);
    finish(command.env("LABRYS_STORE_BINARY", binary("labrys-store")))
}

#[test]
fn a_full_disk_is_an_environment_failure() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("small")).unwrap();
    let script = format!(
        "mount -t tmpfs -o size=1M none small && cd small && exec {} test --swarm false \
         --time-limit 90s --nemesis none",
        binary("labrys").display()
    );
    run_unshared(directory.path(), &script)
        .expect_one_clear_error(ENVIRONMENT, &["No space left on device"]);
}

#[test]
fn without_user_namespaces_the_error_says_how_to_allow_them() {
    let directory = tempfile::tempdir().unwrap();
    // Forbids user namespaces and drops all capabilities.
    let script = format!(
        "echo 0 > /proc/sys/user/max_user_namespaces && exec setpriv --bounding-set=-all \
         --inh-caps=-all --no-new-privs {} test --time-limit 5s",
        binary("labrys").display()
    );
    run_unshared(directory.path(), &script)
        .expect_one_clear_error(ENVIRONMENT, &["user.max_user_namespaces", "sysctl", "root"]);
}

#[test]
fn a_history_that_is_torn_or_contradicts_itself_is_named_with_the_line() {
    let directory = tempfile::tempdir().unwrap();
    let line = |index: u64, kind: &str, f: &str, value: &str| {
        format!(
            "{{\"index\":{index},\"time_ns\":1{index},\"process\":0,\"kind\":\"{kind}\",\
             \"f\":\"{f}\",\"value\":{value}}}\n"
        )
    };
    let written = [line(0, "invoke", "write", "1"), line(1, "ok", "write", "1")].concat();
    let read = [line(2, "invoke", "read", "null"), line(3, "ok", "read", "1")].concat();
    let check = |name: &str, text: String| {
        fs::write(directory.path().join(name), text).unwrap();
        run(directory.path(), &format!("check {name} --model register"))
    };
    let torn = r#"{"index":4,"time_ns":5,"proc"#;
    // Only the last line can be torn by a crash.
    check("end.jsonl", format!("{written}{read}{torn}"))
        .expect_code(crate::common::UNKNOWN)
        .expect_words(&["end.jsonl:5"]);
    for (name, text, words) in [
        ("inside.jsonl", format!("{written}{torn}\n{read}"), ["inside.jsonl:3", ""]),
        (
            "twice.jsonl",
            line(0, "invoke", "read", "null") + &line(1, "invoke", "read", "null"),
            ["twice.jsonl:2", "process 0"],
        ),
        ("orphan.jsonl", line(0, "ok", "read", "null"), ["orphan.jsonl:1", "process 0"]),
    ] {
        check(name, text).expect_one_clear_error(USAGE, &words);
    }
    // An empty history is unknown rather than valid, because nothing was tested.
    check("empty.jsonl", String::new()).expect_code(UNKNOWN);
}

#[test]
fn a_run_whose_faults_could_not_be_injected_is_unknown_and_says_so() {
    let directory = tempfile::tempdir().unwrap();
    run(
        directory.path(),
        "test --swarm false --nodes 1 --time-limit 1s --nemesis partition --seed 3",
    )
    .expect_code(UNKNOWN)
    .expect_words(&[
        "warning: no partition will happen",
        "faults were requested, but none was applied",
    ]);
}

#[test]
fn two_runs_of_the_same_seed_get_two_directories() {
    let directory = tempfile::tempdir().unwrap();
    let arguments = "test --swarm false --nodes 1 --time-limit 1s --nemesis none --seed 7 --json";
    let [first, second] =
        [(); 2].map(|()| run(directory.path(), arguments).expect_code(0).run_directory());
    assert!(first != second && first.is_dir(), "{}", first.display());
}
