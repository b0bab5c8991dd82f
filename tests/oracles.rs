//! Failures that clients cannot see, and upgrades: small variations of the example system, each with a control.

mod common;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use common::{Finished, INVALID, USAGE, run};
use labrys_prerequisites::requires;
use tempfile::TempDir;

const TEST: &str = "test --system ./db --swarm false --seed 1 --rate 50 --concurrency 2";

/// Returns a directory with the example system in `db`. `fields` replace its `start` command.
fn example(fields: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    run(directory.path(), "system new db").expect_code(0);
    let description = format!(
        "summary = 'a test'\nport = 8080\nclient.http = {{ read = 'GET /{{key}}', write = 'PUT /{{key}} {{value}}' }}\ndefaults.nodes = 1\n{fields}"
    );
    fs::write(directory.path().join("db/system.toml"), description).unwrap();
    directory
}

/// Writes a program that runs the shell command `before`, and then the example's server with its values in `file`.
fn write_program(directory: &Path, name: &str, before: &str, file: &str) {
    let (db, path) = (directory.join("db"), directory.join("db").join(name));
    fs::write(
        &path,
        format!("#!/bin/sh\n{before}\nexec python3 {}/server.py $1 8080 $2/{file}\n", db.display()),
    )
    .unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

fn test_with(before: &str, fields: &str) -> Finished {
    let directory = example(&format!("start = ['./v1', '{{address}}', '{{data}}']\n{fields}"));
    write_program(directory.path(), "v1", before, "values");
    run(directory.path(), &format!("{TEST} --nemesis none --time-limit 1s"))
}

#[requires("python3")]
#[test]
fn a_panic_in_a_log_is_a_finding_unless_the_description_allows_it() {
    let panic = "echo 'thread compactor panicked at log.rs:7'";
    test_with(panic, "")
        .expect_code(INVALID)
        .expect_words(&["n1 says: thread compactor panicked at log.rs:7 (line 1 of its log)"]);
    let patterns = "logs = { allowed = ['compactor'], states = { compaction = 'compactor', snapshot = 'sent a snapshot' } }";
    test_with(panic, patterns).expect_code(0).expect_words(&["states that no node reached: snapshot\n"]);
}

#[requires("python3")]
#[test]
fn assertions_of_the_antithesis_sdks_are_honoured() {
    let failed = |kind: &str| {
        let fields = format!(
            r#""assert_type":"{kind}","message":"no gap","hit":true,"must_hit":true,"condition":false"#
        );
        test_with(
            &format!(r#"echo '{{"antithesis_assert":{{{fields}}}}}' > $ANTITHESIS_SDK_LOCAL_OUTPUT"#),
            "",
        )
    };
    failed("always").expect_code(INVALID).expect_words(&["the assertion `no gap` failed"]);
    failed("sometimes").expect_code(0).expect_words(&["states that no node reached: no gap"]);
}

#[requires("python3")]
#[test]
fn an_upgrade_to_a_version_that_ignores_the_old_data_loses_writes() {
    let directory = example("start = ['./v1', '{address}', '{data}']\nupgrade-to = './v2'");
    write_program(directory.path(), "v1", "", "values");
    let upgrade = "[[faults]]\nat-ms = 1000\nduration-ms = 600\nkind = 'restart'\ndata = 'other-version'\ntarget = 'all'\n";
    fs::write(directory.path().join("upgrade.toml"), upgrade).unwrap();
    for (file, code) in [("other-values", INVALID), ("values", 0)] {
        write_program(directory.path(), "v2", "", file);
        run(directory.path(), &format!("{TEST} --faults upgrade.toml --time-limit 1500ms")).expect_code(code);
        assert!(
            fs::read_to_string(directory.path().join("labrys-runs/latest/schedule.jsonl"))
                .unwrap()
                .contains("/v2")
        );
    }
}

#[test]
fn an_upgrade_needs_a_second_version() {
    run(example("start = ['true']").path(), &format!("{TEST} --nemesis upgrade"))
        .expect_one_clear_error(USAGE, &["upgrade-to"]);
}
