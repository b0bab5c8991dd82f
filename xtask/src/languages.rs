//! The lints of Python and Go.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use crate::{book, built, succeed, tools};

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

/// Runs `go vet` in each module.
pub fn lint_go() -> Result<()> {
    for file in book::source_files(Path::new(""))?.iter().filter(|file| file.ends_with("go.mod")) {
        succeed(Command::new("go").args(["vet", "./..."]).current_dir(file.with_file_name(".")))?;
    }
    Ok(())
}
