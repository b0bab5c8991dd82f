//! `#[requires(...)]` reports a test as ignored on a machine that cannot run it.
//!
//! Rust's test harness cannot skip a test at run time, and a test that returns early counts as
//! passed. So, like Cargo's own test suite, we probe the machine at compile time.
//! `cargo xtask test` sets `TEST_MACHINE` to a value that changes with the user and the installed
//! programs, and Cargo then recompiles the tests that were ignored. With `--all`, it runs ignored
//! tests too, which turns a missing prerequisite into a failure.
//!
//! This is for the second tier. The tests of plain `cargo test` have no prerequisites, apart from
//! those in `tests/smoke/`.

use std::process::{Command, Stdio};

use proc_macro::{TokenStream, TokenTree};

/// Prerequisites other than programs, each with a shell command that succeeds if it is met.
const PROBES: &[(&str, &str)] = &[
    ("root", "[ $(id -u) = 0 ]"),
    ("IPv6", "[ -e /proc/sys/net/ipv6 ]"),
    ("loop devices", "losetup --find"),
    ("cgroup v1", "[ -w /sys/fs/cgroup/memory ]"),
    ("a browser", "command -v chromium || command -v chromium-browser || command -v google-chrome"),
];

/// Adds `#[ignore]` to a test unless all listed prerequisites are met:
/// `#[requires("root", "sshd")]`.
///
/// A prerequisite is a name from `PROBES`, a path relative to the test's package
/// (`"../../shared"`), or a program in `PATH`.
#[proc_macro_attribute]
pub fn requires(prerequisites: TokenStream, test: TokenStream) -> TokenStream {
    // A second `#[ignore]` would be a warning.
    if test.clone().into_iter().any(is_ignore) {
        return test;
    }
    let list = prerequisites.to_string();
    let mut names = list.split(',').map(|name| name.trim().trim_matches('"'));
    let Some(missing) = names.find(|name| !is_met(name)) else { return test };
    // Cargo tracks the variables that a crate reads.
    let prefix = format!(
        r#"const _: Option<&str> = option_env!("TEST_MACHINE"); #[ignore = "requires {missing}"]"#
    );
    let mut ignored: TokenStream = prefix.parse().expect("prerequisites are string literals");
    ignored.extend(test);
    ignored
}

fn is_ignore(token: TokenTree) -> bool {
    let TokenTree::Group(attribute) = token else { return false };
    attribute.stream().into_iter().next().is_some_and(|name| name.to_string() == "ignore")
}

fn is_met(name: &str) -> bool {
    let probe = match PROBES.iter().find(|(known, _)| *known == name) {
        Some((_, probe)) => (*probe).to_owned(),
        None if name.contains('/') => format!("cd \"$CARGO_MANIFEST_DIR\" && [ -e '{name}' ]"),
        None => format!("command -v '{name}'"),
    };
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("PATH=$PATH:/usr/sbin:/sbin; {probe}")]);
    shell.stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok_and(|status| status.success())
}
