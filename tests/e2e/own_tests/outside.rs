//! The libraries as a user installs them, by path and from a Git URL, and the regression tests in
//! `sdk/regressions`.

use std::fs;

use super::project::{CONSOLE_LAUNCHER, Language, Project};
use crate::common::*;

const GO_MODULE: &str = "github.com/labrys-rs/labrys/sdk/go";

/// Runs a script in which `$CHECKOUT` is this checkout, and `$URL` a repository with its files.
fn script(project: &Project, lines: &str) -> Finished {
    let mut shell = project.command("bash");
    shell.args(["-ec", lines]).env("CHECKOUT", root());
    shell.env("CARGO_TARGET_DIR", concat!(env!("CARGO_TARGET_TMPDIR"), "/own-tests"));
    finish(shell.env("URL", format!("file://{}/.repository", project.path().display())))
}

/// Commits the working tree to `$URL`, because the checkout's last commit may be older.
fn publish(project: &Project) {
    let lines = r#"git init -q .repository && cd .repository
        git -C "$CHECKOUT" ls-files -z --cached --others --exclude-standard |
            tar -C "$CHECKOUT" --null --ignore-failed-read -T - -c | tar -x
        git add . && git -c user.name=a -c user.email=a@example.com commit -qm all"#;
    script(project, lines).expect_code(0);
}

#[test]
#[ignore = "slow: installs pytest"]
fn the_python_package_works_without_a_wheel() {
    let _machine = lock_machine();
    let project = Project::new(Language::Python);
    let lines = r#"python3 -m venv .venv && .venv/bin/pip install -q pytest
        cp -r "$CHECKOUT/sdk/python/labrys" .venv/lib/python*/site-packages
        echo 'pytest_plugins = ["labrys.pytest_plugin"]' > conftest.py
        .venv/bin/pytest test_scenarios.py -k restart &&
        .venv/bin/pytest test_scenarios.py -k spare --labrys-sim"#;
    let printed = script(&project, lines).expect_code(0).printed();
    assert_eq!(printed.matches("1 passed").count(), 2, "{printed}");
}

/// The table uses the module by `replace`.
#[test]
#[ignore = "slow: clones the repository"]
fn the_go_module_works_from_a_git_url() {
    let _machine = lock_machine();
    let project = Project::new(Language::Go);
    publish(&project);
    // Git reads the local repository in place of the module's address, and refuses all others.
    let lines = format!(
        r#"export GOPRIVATE={GO_MODULE} GOFLAGS=-modcacherw GOMODCACHE=$PWD/.modules
        export GIT_ALLOW_PROTOCOL=file GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.$URL.insteadOf"
        export GIT_CONFIG_VALUE_0=https://github.com/labrys-rs/labrys GOPROXY=direct
        go mod edit -droprequire {GO_MODULE} -dropreplace {GO_MODULE}
        go get {GO_MODULE}@$(git -C .repository rev-parse HEAD)
        go test -v -run Restart"#
    );
    script(&project, &lines).expect_code(0).expect_words(&["--- PASS: TestRestart"]);
}

#[test]
#[ignore = "slow: builds the crate twice"]
fn the_crate_works_by_path_and_from_a_git_url_under_both_runners() {
    let _machine = lock_machine();
    let project = Project::new(Language::Rust);
    publish(&project);
    fs::create_dir(project.path().join("src")).unwrap();
    fs::write(project.path().join("src/lib.rs"), include_str!("runner.rs")).unwrap();
    let by_path = r#"cargo init -q --lib --vcs none --name project
        cargo add -q --dev labrys-linearizability --features cluster --path "$CHECKOUT/sdk/rust"
        cargo test --lib -- --nocapture"#;
    let printed = script(&project, by_path).expect_code(0).printed();
    for text in ["<1 of 1>", "<2 of 2>", "3 passed; 0 failed; 1 ignored", "test result"] {
        assert_eq!(printed.matches(text).count(), 1, "`{text}` in:\n{printed}");
    }
    let quiet = script(&project, "LABRYS_SIM=1 cargo test --lib").expect_code(0).printed();
    assert!(!quiet.contains("<1 of 1>"), "{quiet}");
    let failed = script(&project, "cargo test --lib -- --ignored").expect_code(101).printed();
    let repeat = super::captured("repeat  (.*)", &failed);
    script(&project, &repeat).expect_code(101).expect_words(&["error at src/lib.rs:", "`n9`"]);

    let by_url = r#"cargo remove -q --dev labrys-linearizability
        cargo add -q --dev labrys-linearizability --features cluster --git "$URL"
        unset "${!NEXTEST@}"
        PATH=$PATH:$CHECKOUT/target/tools/cargo-nextest/bin
        cargo nextest run --run-ignored all --no-fail-fast"#;
    script(&project, by_url).expect_code(100).expect_words(&[
        "3 passed, 1 failed",
        "error at src/lib.rs:",
        "repeat  ",
    ]);
}

/// Runs a test of `sdk/regressions` with its bug, and its control. `runner` takes a test's name.
fn expect_regression(language: Language, runner: &str, names: [&str; 2], failure: &str) {
    let _machine = lock_machine();
    let project = Project::new(language);
    let copy = r#"mkdir regressions && cd regressions
        find "$CHECKOUT/sdk/regressions" -maxdepth 1 -type f -exec cp {} . ';'
        sed -i "s|\.\./|$CHECKOUT/sdk/|" go.mod Cargo.toml"#;
    script(&project, copy).expect_code(0);
    let [with_bug, control] =
        names.map(|name| script(&project, &format!("cd regressions && {runner} {name}")));
    control.expect_code(0).expect_words(&[language.one_pass()]);
    super::failure_of(with_bug.expect_words(&[failure, "report  "]));
}

#[test]
#[ignore = "slow: installs an old NATS"]
fn a_published_bug_is_a_regression_test_in_python() {
    run(root(), "system install nats@2.12.1").expect_code(0);
    let runner = "PYTHONPATH=$CHECKOUT/sdk/python pytest-3 -p labrys.pytest_plugin -k";
    let failure = "AssertionError: an acknowledged write is lost";
    expect_regression(Language::Python, runner, ["with_the_bug", "control"], failure);
}

#[test]
#[ignore = "slow: waits for leases to expire"]
fn a_published_bug_is_a_regression_test_in_go() {
    let failure = "is revoked, although it was renewed in time";
    expect_regression(Language::Go, "go test -v -run", ["WithTheBug", "Control"], failure);
}

#[test]
#[ignore = "slow: installs an old etcd"]
fn a_published_bug_is_a_regression_test_in_rust() {
    run(root(), "system install etcd@3.5.1").expect_code(0);
    let failure = "failed: an acknowledged write is lost";
    expect_regression(Language::Rust, "cargo test", ["with_the_bug", "control"], failure);
}

#[test]
#[ignore = "slow: starts ZooKeeper twice"]
fn a_published_bug_is_a_regression_test_in_java() {
    run(root(), "system install zookeeper").expect_code(0);
    let runner = format!(
        r#"cp -r ../classes . && javac -d classes ZooKeeperLogTest.java
        only() {{ java {CONSOLE_LAUNCHER} -m "ZooKeeperLogTest#$1(labrys.junit.Cluster)"; }}; only"#
    );
    expect_regression(Language::Java, &runner, ["withTheBug", "control"], "EOFException");
}
