//! [`Project`]: a user's project outside the checkout, and the commands that run its tests.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::common::*;

/// Tells a test of this program to be the user's test. The simulator passes on `LABRYS_…`.
pub const SCENARIO_VARIABLE: &str = "LABRYS_TEST_SCENARIO";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Language {
    Python,
    Go,
    Rust,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Testbed {
    Real,
    Simulated,
}

impl Language {
    /// Returns what its runner prints only if a test has run and passed.
    pub fn one_pass(self) -> &'static str {
        match self {
            Language::Python | Language::Rust => "1 passed",
            Language::Go => "--- PASS: Test",
        }
    }

    /// Returns `FILE:LINE` of the line of its scenarios that has `text`.
    pub fn place_of(self, text: &str) -> String {
        let (file, source) = match self {
            Language::Python => ("test_scenarios.py", include_str!("project/test_scenarios.py")),
            Language::Go => ("scenarios_test.go", include_str!("project/scenarios_test.go")),
            Language::Rust => ("scenarios.rs", include_str!("scenarios.rs")),
        };
        format!("{file}:{}", source.lines().position(|line| line.contains(text)).unwrap() + 1)
    }
}

pub struct Project {
    directory: TempDir,
    cache: TempDir,
    pub language: Language,
    pub testbed: Testbed,
}

impl Project {
    /// Returns a copy of `project/` that uses the libraries in the checkout.
    pub fn new(language: Language) -> Project {
        let directory = tempfile::tempdir().unwrap();
        let files = root().join("tests/e2e/own_tests/project/.");
        finish(Command::new("cp").arg("-r").arg(files).arg(directory.path())).expect_code(0);
        let module = directory.path().join("go.mod");
        let text = fs::read_to_string(&module).unwrap();
        fs::write(module, text.replace("../../../..", root().to_str().unwrap())).unwrap();
        Project { directory, cache: tempfile::tempdir().unwrap(), language, testbed: Testbed::Real }
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the number of runs that it has kept.
    pub fn verdicts(&self) -> usize {
        let files = walkdir::WalkDir::new(self.path()).into_iter().flatten();
        files.filter(|file| file.file_name() == "verdict.json").count()
    }

    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.path()).stdin(Stdio::null()).env("PATH", path_with_labrys());
        command.env("LABRYS_SIM", if self.testbed == Testbed::Simulated { "1" } else { "0" });
        command.env_remove("GITHUB_ACTIONS");
        if self.language == Language::Go {
            // The copies of the test binaries would pile up in the user's cache. Go keeps its own.
            let of_go = finish(Command::new("go").args(["env", "GOCACHE"])).stdout;
            command.env("XDG_CACHE_HOME", self.cache.path()).env("GOCACHE", of_go.trim());
            // `go test` leaves its directory if it is killed.
            command.env("GOTMPDIR", self.cache.path());
        }
        command
    }

    /// Returns the command that runs one scenario.
    pub fn runner(&self, scenario: &str) -> Command {
        let mut command;
        match self.language {
            Language::Python => {
                command = self.with_python_library("pytest-3");
                command.arg(format!("test_scenarios.py::test_{scenario}"));
            }
            Language::Go => {
                let only = format!("(?i)^Test{}$", scenario.replace('_', ""));
                command = self.command("go");
                command.args(["test", "-vet=off", "-v", "-run", &only]);
            }
            Language::Rust => {
                command = self.command(std::env::current_exe().unwrap());
                command.args(["--exact", "--include-ignored"]).args(std::thread::current().name());
                command.env(SCENARIO_VARIABLE, scenario).env_remove("RUST_TEST_NOCAPTURE");
            }
        }
        command
    }

    /// Returns the command for the shell's line with which a failure says to repeat it.
    pub fn repeater(&self, scenario: &str, line: &str) -> Command {
        // Debian has another name for pytest, and the test in Rust is in this program.
        let functions = r#"pytest() { pytest-3 "$@"; }; cargo() { shift 3; "$0" "$@"; }"#;
        let mut shell = self.with_python_library("bash");
        shell.args(["-c", &format!("{functions}; {line}")]).arg(std::env::current_exe().unwrap());
        shell.env(SCENARIO_VARIABLE, scenario).env_remove("LABRYS_SIM").env_remove("LABRYS_SEEDS");
        shell
    }

    pub fn with_python_library(&self, program: &str) -> Command {
        let mut command = self.command(program);
        command.env("PYTHONPATH", root().join("sdk/python"));
        // Only a wheel registers the plugin.
        command.env("PYTEST_ADDOPTS", "-p labrys.pytest_plugin");
        command
    }
}
