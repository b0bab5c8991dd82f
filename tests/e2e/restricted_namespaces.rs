//! A machine that restricts user namespaces as Ubuntu does. A library gives that kernel's answers.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::process::Command;

use labrys_prerequisites::requires;

use crate::common::{ENVIRONMENT, binary, finish, root};

#[test]
#[requires("cc", "setpriv")]
fn each_command_that_needs_namespaces_names_the_setting() {
    let project = tempfile::tempdir().unwrap();
    let project = project.path();
    let source = root().join("tests/e2e/restricted_namespaces.c");
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-o", "ubuntu.so"]).arg(source).current_dir(project);
    finish(&mut compile).expect_code(0);
    // The user `nobody` may not be able to reach the build directory.
    fs::copy(binary("labrys"), project.join("labrys")).unwrap();
    fs::write(project.join("sysctl"), "1").unwrap();
    fs::write(project.join("system.toml"), "start = ['sleep', '600']\nport = 1\nready = ['true']")
        .unwrap();
    fs::write(project.join("test.toml"), "system = '.'\nown-test = 't'\ncommand = ['true']")
        .unwrap();
    let mut user = Vec::new();
    if fs::metadata("/proc/self").unwrap().uid() == 0 {
        chown(project, Some(65534), Some(65534)).unwrap();
        user = vec!["--reuid=65534", "--regid=65534", "--clear-groups"];
    }
    for line in [
        "doctor",
        "system check .",
        "test --system . -- true",
        "sim --system . -- true",
        "test test.toml",
        "sim test.toml",
    ] {
        let mut command = Command::new("setpriv");
        command.args(&user).args(["env", "LD_PRELOAD=./ubuntu.so", "./labrys"]);
        command.args(line.split(' ')).current_dir(project).env("HOME", project);
        let finished = finish(command.env_remove("GITHUB_ACTIONS")).expect_code(ENVIRONMENT);
        let fix = "kernel.apparmor_restrict_unprivileged_userns=0";
        assert!(finished.printed().contains(fix), "{line}: {finished:?}");
    }
}
