//! Untrusted input: histories, run directories and journals from strangers. `SECURITY.md` states
//! what these tests enforce.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::common::{ENVIRONMENT, INVALID, UNKNOWN, USAGE, finish, labrys, names_in, run};

const SIMULATION: &str =
    "sim --swarm false --nodes 1 --time-limit 1s --rate 50 --nemesis none --seed 1";

/// Returns the directory of a short valid run.
fn simulated_run(directory: &Path) -> PathBuf {
    run(directory, SIMULATION).expect_code(0);
    fs::canonicalize(directory.join("labrys-runs/latest")).unwrap()
}

#[test]
fn help_and_version_do_not_depend_on_the_working_directory() {
    run(Path::new("/dev/shm"), "--version").expect_code(0);
    run(Path::new("/dev/shm"), "test --help").expect_code(0);
}

#[test]
fn a_report_is_not_written_through_symbolic_links() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let run_directory = simulated_run(directory);
    let outside = directory.join("outside");
    fs::create_dir(&outside).unwrap();
    for name in ["report/index.html", "report/rate.svg", "verdict.json"] {
        fs::remove_file(run_directory.join(name)).unwrap();
        symlink(outside.join("created"), run_directory.join(name)).unwrap();
    }
    run(directory, "report labrys-runs/latest").expect_code(0);
    assert!(run_directory.join("report/index.html").is_file());

    symlink(outside.join("created"), directory.join("junit.xml")).unwrap();
    run(directory, &format!("{SIMULATION} --junit junit.xml")).expect_code(0);

    fs::remove_dir_all(run_directory.join("report")).unwrap();
    symlink(&outside, run_directory.join("report")).unwrap();
    finish(labrys(directory, "report").arg(&run_directory))
        .expect_one_clear_error(ENVIRONMENT, &["symbolic link"]);
    assert_eq!(names_in(&outside), Vec::<String>::new());
}

#[test]
fn a_name_cannot_lead_out_of_the_output_directory() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::create_dir_all(directory.join("a/out")).unwrap();
    symlink("..", directory.join("a/out/link")).unwrap();
    for (name, code, word) in
        [("..", USAGE, "name"), ("../x", USAGE, "name"), ("link", ENVIRONMENT, "symbolic link")]
    {
        run(directory, &format!("{SIMULATION} --out a/out --name {name}"))
            .expect_code(code)
            .expect_words(&[word]);
        let gate = format!("budget = '1m'\ntest-count = 1\n[campaigns.'{name}']\ntestbed = 'sim'");
        fs::write(directory.join("gate.toml"), gate).unwrap();
        run(directory, "gate gate.toml --out a/out").expect_code(code).expect_words(&[word]);
    }
    assert_eq!(names_in(directory.join("a")), ["out"]);
}

#[test]
fn heal_connects_to_the_hosts_of_a_foreign_journal_only_after_confirmation() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let machines = json!({
        "inventory": { "user": "root", "hosts": [{ "name": "n1", "address": "192.0.2.7" }] },
        "nodes": [
            { "name": "n1", "address": "192.0.2.7", "directory": "/var/tmp/labrys/runs/x/n1" },
        ],
    });
    let entry =
        json!({ "entry": "run", "run_tag": "x", "testbed": { "ssh": machines, "signature": "" } });
    fs::create_dir_all(directory.join("internal")).unwrap();
    fs::write(directory.join("internal/nemesis-journal.jsonl"), format!("{entry}\n")).unwrap();
    fs::write(directory.join("test.toml"), "").unwrap();
    // A fake `ssh` records the attempt.
    fs::write(directory.join("ssh"), "#!/bin/sh\n: > \"$0.called\"\nexit 255").unwrap();
    fs::set_permissions(directory.join("ssh"), fs::Permissions::from_mode(0o755)).unwrap();
    let heal = |arguments: &str| finish(labrys(directory, arguments).env("PATH", directory));

    heal("heal .").expect_one_clear_error(USAGE, &["n1: 192.0.2.7, user root", "--yes"]);
    assert!(!directory.join("ssh.called").exists());
    heal("heal . --yes").expect_code(ENVIRONMENT);
    assert!(directory.join("ssh.called").exists());
}

/// Asserts that `text` has nothing that a terminal or a CI runner would execute, reports no panic,
/// and is not excessively long.
fn assert_inert(text: &str) {
    assert_eq!(text.chars().find(|c| c.is_control() && *c != '\n'), None, "{text}");
    assert!(!text.lines().any(|line| line.trim_start().starts_with("::evil")), "{text}");
    assert!(!text.contains("##[") && !text.contains("panicked") && text.len() < 30_000, "{text}");
}

const EVIL: &str = "\u{1b}]0;title\u{7}\u{9b}2J\n::evil::\r ::evil:: ##[evil]";

#[test]
fn histories_and_file_names_inject_nothing_into_any_output() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let long = format!("{EVIL}{}", "x".repeat(66_000));
    let event = |kind: &str, f: &str, value: &str| {
        format!("{}\n", json!({ "process": long, "type": kind, "f": f, "value": value }))
    };
    let stale_read = [("write", EVIL), ("write", "new"), ("read", EVIL)];
    let stale_read =
        stale_read.map(|(f, value)| event("invoke", f, value) + &event("ok", f, value));
    let unknown_function = event("invoke", &long, EVIL) + &event("ok", &long, EVIL);
    let file = format!("{EVIL}.jsonl");
    for (history, code) in
        [(stale_read.concat(), INVALID), (unknown_function, USAGE), (long.clone(), USAGE)]
    {
        fs::write(directory.join(&file), history).unwrap();
        let options = "check --model register --initial 0 --junit junit.xml --markdown summary.md";
        let mut check = labrys(directory, options);
        assert_inert(
            &finish(
                check.arg(&file).env("GITHUB_ACTIONS", "true").env_remove("GITHUB_STEP_SUMMARY"),
            )
            .expect_code(code)
            .printed(),
        );
        for output in ["junit.xml", "summary.md"] {
            assert_inert(&fs::read_to_string(directory.join(output)).unwrap());
        }
    }
    assert_inert(
        &finish(labrys(directory, "check").arg(format!("--{EVIL}"))).expect_code(USAGE).printed(),
    );
}

#[test]
fn a_foreign_run_directory_injects_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let run_directory = simulated_run(directory);
    let mut verdict = crate::common::verdict(&run_directory);
    verdict["checks"][0]["checker"] = format!("{EVIL}{}", "x".repeat(66_000)).into();
    fs::write(run_directory.join("verdict.json"), verdict.to_string()).unwrap();
    assert_inert(&run(directory, "report labrys-runs/latest").expect_code(0).printed());

    fs::write(run_directory.join("test.toml"), format!("workload = {}", json!(EVIL))).unwrap();
    assert_inert(&run(directory, "report labrys-runs/latest").expect_code(USAGE).printed());
}

/// A system whose node prints its arguments and environment, and whose client quotes its own
/// arguments in every error.
const LEAKY_SYSTEM: &str = r#"
summary = "leaks"
port = 7000
secrets = ["TOKEN"]
pass-environment = ["EXPECTED"]
start = [
  "sh", "-c", "echo \"$@\" $TOKEN $INHERITED; test $1 = $EXPECTED && exec sleep 600",
  "sh", "{password}", "{url}",
]
client = ["sh", "client.sh", "{password}", "{url}"]
ready = ["true"]
environment = { TOKEN = "hunter2-token" }
files = { "node.conf" = "password {password}" }
options = { password = { help = "" }, url = { help = "" } }
"#;

const LEAKY_CLIENT: &str = r#"
echo "$@" >&2
while read -r _; do echo "{\"type\": \"fail\", \"error\": \"denied: $*\"}"; done
"#;

#[test]
fn secrets_reach_the_nodes_and_no_file() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(directory.join("system.toml"), LEAKY_SYSTEM).unwrap();
    fs::write(directory.join("client.sh"), LEAKY_CLIENT).unwrap();
    fs::write(directory.join("campaign.toml"), "fault-free = '0s'").unwrap();
    let test = |arguments: &str| {
        let mut command = labrys(directory, &format!("test {arguments}"));
        command.env("INHERITED", "hunter2-inherited").env("EXPECTED", "hunter2-password");
        command
    };
    let options = "campaign.toml --system system.toml --swarm false --seed 1 --nodes 1 \
        --concurrency 1 --rate 20 --time-limit 1s --recovery-timeout 5s --nemesis kill \
        --nemesis-interval 300ms --junit labrys-runs/junit.xml --option password=hunter2-password \
        --option url=db://user:hunter2-url@host --secret password --secret INHERITED";
    let finished = finish(&mut test(options)).expect_code(UNKNOWN);
    assert!(!finished.printed().contains("hunter2"), "{finished:?}");
    let mut masked = Vec::new();
    for entry in walkdir::WalkDir::new(directory.join("labrys-runs")) {
        let path = entry.unwrap().into_path();
        let text = String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned();
        assert!(!text.contains("hunter2"), "{}: {text}", path.display());
        if text.contains("****") || text.contains("${LABRYS_SECRET_") {
            masked.push(path.file_name().unwrap().to_string_lossy().into_owned());
        }
    }
    for name in [
        "test.toml",
        "nemesis-journal.jsonl",
        "history.jsonl",
        "clients.log",
        "node.conf",
        "index.html",
    ] {
        assert!(
            masked.iter().any(|other| other == name),
            "nothing was redacted in {name}, only in {masked:?}"
        );
    }
    run(directory, "report labrys-runs/latest").expect_code(UNKNOWN);
    finish(&mut test("labrys-runs/latest/test.toml"))
        .expect_one_clear_error(USAGE, &["LABRYS_SECRET_PASSWORD"]);
    finish(&mut test(&format!("{options} --secret pasword")))
        .expect_one_clear_error(USAGE, &["pasword"]);
}
