//! [`Project`]: a user's project outside the checkout, and the commands that run its tests.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use regex::Regex;
use tempfile::TempDir;

use crate::common::*;

/// Tells a test of this program to be the user's test. The simulator passes on `LABRYS_…`.
pub const SCENARIO_VARIABLE: &str = "LABRYS_TEST_SCENARIO";

/// Debian's JUnit with its console launcher, and ZooKeeper's client.
const JARS: [&str; 14] = [
    "apiguardian-api",
    "junit-jupiter-api",
    "junit-jupiter-engine",
    "junit-jupiter-params",
    "junit-platform-commons",
    "junit-platform-console",
    "junit-platform-engine",
    "junit-platform-launcher",
    "junit-platform-reporting",
    "opentest4j",
    "picocli",
    "univocity-parsers",
    "zookeeper",
    "zookeeper-jute",
];

pub const CONSOLE_LAUNCHER: &str = "org.junit.platform.console.ConsoleLauncher";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Language {
    Python,
    Go,
    Rust,
    Java,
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
            Language::Java => " 1 tests successful",
        }
    }

    /// Returns how many tests of a group have passed, and how many have failed.
    pub fn counts(self, printed: &str) -> (usize, usize) {
        let count = |pattern: &str| {
            let last = Regex::new(pattern).unwrap().captures_iter(printed).last();
            last.map_or(0, |found| found[1].parse().unwrap())
        };
        let lines = |text: &str| printed.matches(text).count();
        match self {
            Language::Python | Language::Rust => (count(r"(\d+) passed"), count(r"(\d+) failed")),
            Language::Go => (lines("--- PASS: TestShared/"), lines("--- FAIL: TestShared/")),
            Language::Java => (count(r"(\d+) tests successful"), count(r"(\d+) tests failed")),
        }
    }

    /// Returns `FILE:LINE` of the line of its scenarios that has `text`.
    pub fn place_of(self, text: &str) -> String {
        let (file, source) = match self {
            Language::Python => ("test_scenarios.py", include_str!("project/test_scenarios.py")),
            Language::Go => ("scenarios_test.go", include_str!("project/scenarios_test.go")),
            Language::Java => ("Scenarios.java", include_str!("project/java/Scenarios.java")),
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
        let cache = tempfile::tempdir().unwrap();
        let project = Project { directory, cache, language, testbed: Testbed::Real };
        if language == Language::Java {
            let build = r#"javac -d classes -sourcepath "$0/java:$0/junit" java/*.java &&
                cp -r "$0/junit/META-INF" classes"#;
            finish(project.command("sh").args(["-c", build]).arg(root().join("sdk")))
                .expect_code(0);
        }
        project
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
        command.env_remove("GITHUB_ACTIONS").env_remove("CARGO_MANIFEST_DIR");
        let jars = JARS.map(|jar| format!("/usr/share/java/{jar}.jar"));
        command.env("CLASSPATH", format!("classes:{}", jars.join(":")));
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
            Language::Java => {
                command = self.command("java");
                let only = format!("Scenarios#{scenario}(labrys.junit.Cluster)");
                command.args([CONSOLE_LAUNCHER, "--disable-ansi-colors", "-m", &only]);
            }
        }
        command
    }

    /// Returns the command that runs scenarios, whose names are in `members`, on one cluster.
    pub fn group_runner(&self, members: &str) -> Command {
        let mut command;
        match self.language {
            Language::Python => {
                command = self.with_python_library("pytest-3");
                let tests =
                    members.split(' ').map(|name| format!("test_scenarios.py::test_{name}"));
                command.args(tests).env("LABRYS_SCOPE", "module");
            }
            Language::Go => command = self.runner("shared"),
            Language::Rust => command = self.crate_with(members),
            Language::Java => {
                command = self.command("java");
                command.args([CONSOLE_LAUNCHER, "-c", "Shared"]);
            }
        }
        command.env("LABRYS_MEMBERS", members);
        command
    }

    /// Writes a crate that has a test for each of `members`, and returns the command that runs it.
    fn crate_with(&self, members: &str) -> Command {
        let manifest = format!(
            "[package]\nname = 'group'\nedition = '2024'\n[lib]\npath = 'lib.rs'\ndoctest = false\n\
             [dependencies]\nlabrys-linearizability = {{ path = {:?}, features = ['cluster'] }}\n",
            root().join("sdk/rust")
        );
        let mut source = "#![cfg(test)]\n#![allow(dead_code)]\nmod scenarios;\n".to_owned();
        // libtest sorts the tests by their names.
        for (number, name) in members.split(' ').enumerate() {
            source += &format!("#[test]\nfn t{number}_{name}() {{ scenarios::run({name:?}) }}\n");
        }
        fs::write(self.path().join("Cargo.toml"), manifest).unwrap();
        fs::write(self.path().join("lib.rs"), source).unwrap();
        fs::write(self.path().join("scenarios.rs"), include_str!("scenarios.rs")).unwrap();
        let mut cargo = self.command("cargo");
        cargo.env("CARGO_TARGET_DIR", concat!(env!("CARGO_TARGET_TMPDIR"), "/own-tests"));
        cargo.args(["test", "--quiet"]);
        cargo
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
