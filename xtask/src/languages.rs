//! The lints of everything but the Rust of the workspace.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::{book, built, cargo, java, succeed, tools};

/// The files that need not pass the lint of their language, one on each line.
const OLDER_FILES: &str = include_str!("../older-files.txt");

/// The files of the repository.
pub struct Sources(Vec<PathBuf>);

/// Checks the files that `ruff.toml` does not exclude.
pub fn lint_python() -> Result<()> {
    let programs = tools::python_lints()?;
    let ruff = || {
        let mut ruff = Command::new(programs.join("ruff"));
        ruff.args(["check", "--no-cache"]);
        ruff
    };
    succeed(&mut ruff())?;
    let listed = ruff().arg("--show-files").stderr(Stdio::inherit()).output()?;
    ensure!(listed.status.success(), "`ruff check --show-files` failed with {}", listed.status);
    let root = std::env::current_dir()?;
    let mut sources: BTreeMap<PathBuf, Vec<PathBuf>> = BTreeMap::new();
    for line in str::from_utf8(&listed.stdout)?.lines() {
        let file = Path::new(line).strip_prefix(&root)?;
        if !is_test(file) {
            sources.entry(file.with_file_name("")).or_default().push(file.to_owned());
        }
    }
    // One directory at a time, because the scripts of different systems have the same names.
    for files in sources.values() {
        let mut mypy = Command::new(programs.join("mypy"));
        mypy.args(["--strict", "--follow-imports=silent", "--cache-dir"]).arg(built("mypy"));
        succeed(mypy.env("MYPYPATH", "sdk/python").args(files))?;
    }
    Ok(())
}

fn is_test(file: &Path) -> bool {
    file.iter().any(|part| part == "tests" || part.to_string_lossy().starts_with("test_"))
}

impl Sources {
    pub fn find() -> Result<Sources> {
        let mut files = book::source_files(Path::new(""))?;
        files.sort();
        Ok(Sources(files))
    }

    /// Returns the files that are newer than their lint, and have one of these extensions.
    fn newer(&self, extensions: &[&str]) -> Vec<&PathBuf> {
        let files = self.0.iter().filter(|file| has_extension(file, extensions));
        files.filter(|file| !is_older(file)).collect()
    }

    /// Returns the directories that have a file with this name.
    fn directories_with(&self, name: &str) -> Vec<&Path> {
        self.0.iter().filter(|file| file.ends_with(name)).filter_map(|file| file.parent()).collect()
    }

    /// Runs `gofmt` on all files, and `go vet` on each module and each program outside a module.
    pub fn lint_go(&self) -> Result<()> {
        let files = self.0.iter().filter(|file| has_extension(file, &["go"]));
        let listed = Command::new("gofmt").arg("-l").args(files).stderr(Stdio::inherit()).output();
        let listed = listed.context("starting `gofmt`")?;
        // It exits with 0 if it has only found a difference.
        ensure!(
            listed.status.success() && listed.stdout.is_empty(),
            "run `gofmt -w` on these files:\n{}",
            String::from_utf8_lossy(&listed.stdout)
        );
        let modules = self.directories_with("go.mod");
        for module in &modules {
            succeed(Command::new("go").args(["vet", "./..."]).current_dir(module))?;
        }
        for file in self.newer(&["go"]) {
            if !modules.iter().any(|module| file.starts_with(module)) {
                succeed(Command::new("go").arg("vet").arg(file))?;
            }
        }
        Ok(())
    }

    /// Runs `shellcheck`, also on the scripts that have no extension.
    pub fn lint_shell(&self) -> Result<()> {
        let unnamed = self.0.iter().filter(|file| file.extension().is_none() && is_script(file));
        succeed(Command::new("shellcheck").args(self.newer(&["sh", "bash"])).args(unnamed))
    }

    /// Runs Biome's lints on the JavaScript outside the reports' assets, which have stricter ones.
    /// `npm ci` must have installed it.
    pub fn lint_javascript(&self) -> Result<()> {
        let mut files = self.newer(&["js", "cjs", "mjs", "ts"]);
        files.retain(|file| !file.starts_with("reports/src/assets"));
        if files.is_empty() {
            return Ok(());
        }
        // Copies, because Biome would find the configuration in `reports/` and skip the files.
        let copies = built("javascript");
        if copies.exists() {
            fs::remove_dir_all(&copies)?;
        }
        book::copy_files(&files.iter().map(|file| (*file).clone()).collect::<Vec<_>>(), &copies)?;
        fs::write(copies.join("biome.json"), "{}\n")?;
        let mut biome = Command::new(std::path::absolute("reports/node_modules/.bin/biome")?);
        succeed(biome.args(["lint", "--error-on-warnings"]).args(files).current_dir(copies))
    }

    /// Compiles the C and the Java with the warnings of their compilers.
    pub fn lint_c_and_java(&self) -> Result<()> {
        for file in self.newer(&["c"]) {
            let warnings = ["-fsyntax-only", "-Wall", "-Wextra", "-Werror"];
            succeed(Command::new("cc").args(warnings).arg(file))?;
        }
        succeed(java::compiler(&built("java")).args(self.newer(&["java"])))
    }

    /// Runs rustfmt on the Rust outside the workspace, and Clippy on the packages there.
    pub fn lint_other_rust(&self) -> Result<()> {
        let mut members = self.directories_with("Cargo.toml");
        // The package at the root has only these.
        members.retain(|directory| *directory != Path::new(""));
        members.extend(["src", "tests", "build.rs"].map(Path::new));
        let has_own_workspace = |directory: &mut &Path| {
            let manifest = fs::read_to_string(directory.join("Cargo.toml"));
            manifest.is_ok_and(|text| text.lines().any(|line| line == "[workspace]"))
        };
        let others: Vec<&Path> = members.extract_if(.., has_own_workspace).collect();
        let is_in = |file: &Path, all: &[&Path]| all.iter().any(|one| file.starts_with(one));
        let mut files = self.newer(&["rs"]);
        files.retain(|file| is_in(file, &others) || !is_in(file, &members));
        succeed(Command::new("rustfmt").args(["--check", "--edition=2024"]).args(files))?;
        for directory in others {
            let manifest = directory.join("Cargo.toml");
            if is_older(&manifest) {
                continue;
            }
            // With the workspace's versions, most dependencies have been checked already.
            let lock = directory.join("Cargo.lock");
            let has_own_lock = lock.exists();
            if !has_own_lock {
                fs::copy("Cargo.lock", &lock)?;
            }
            let mut clippy = cargo(&["clippy", "--all-targets", "--manifest-path"]);
            clippy.arg(manifest).arg("--target-dir").arg(built(""));
            let result = succeed(clippy.args(["--", "-D", "warnings"]));
            if !has_own_lock {
                fs::remove_file(lock)?;
            }
            result?;
        }
        Ok(())
    }
}

fn has_extension(file: &Path, extensions: &[&str]) -> bool {
    file.extension().is_some_and(|own| extensions.iter().any(|other| own == *other))
}

fn is_older(file: &Path) -> bool {
    OLDER_FILES.lines().any(|older| Path::new(older) == file)
}

/// Returns whether the first line of a file names `sh` or `bash` as its interpreter.
fn is_script(file: &Path) -> bool {
    let mut start = [0; 32];
    let length = File::open(file).and_then(|mut file| file.read(&mut start)).unwrap_or(0);
    let start = String::from_utf8_lossy(&start[..length]);
    let line = start.lines().next().and_then(|line| line.strip_prefix("#!"));
    line.is_some_and(|line| line.split(['/', ' ']).any(|word| ["sh", "bash"].contains(&word)))
}
