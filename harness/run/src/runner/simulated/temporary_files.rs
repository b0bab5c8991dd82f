//! Shows a simulated run the user's files under `/tmp`.
//!
//! That directory starts empty in the simulator, because what other programs leave there would
//! keep a run from replaying. So a run gets only what the user has named.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use labrys_catalog::system::System;
use labrys_config::TestConfig;
use labrys_simulator::Config;
use regex::Regex;

/// The most of a script or a configuration file that is searched for paths. Larger ones are data.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// Lends the run each file and directory under `/tmp` that its options, its description or a file
/// beside that names. Programs can change them, but only in memory.
pub(super) fn lend(supervision: &mut Config, config: &TestConfig, system: &System) {
    let mut texts = vec![system.text.clone(), config.finally.clone()];
    texts.extend(config.command.iter().chain(&config.option).cloned());
    let passed = labrys_sanitize::environment::passed(&system.description.pass_environment);
    texts.extend(passed.into_values());
    if !system.text.is_empty() {
        let beside = std::fs::read_dir(&system.directory).into_iter().flatten().flatten();
        let is_small = |path: &PathBuf| {
            path.metadata().is_ok_and(|file| file.is_file() && file.len() <= MAX_FILE_BYTES)
        };
        let files = beside.map(|entry| entry.path()).filter(is_small);
        let is_named = |path: &PathBuf| {
            path.file_name().is_some_and(|name| system.text.contains(&*name.to_string_lossy()))
        };
        texts.extend(files.filter(is_named).flat_map(std::fs::read_to_string));
    }
    let pattern = Regex::new(r#"(?:^|[^\w./])((?:/var)?/tmp/[^\s"'`,:;=(){}\[\]<>|&*$\\]+)"#);
    let pattern = pattern.expect("it is valid");
    let found = texts.iter().flat_map(|text| pattern.captures_iter(text));
    let named: BTreeSet<PathBuf> =
        found.map(|found| with_libraries(Path::new(&found[1]))).collect();
    // An overlay must not cover what is mounted, such as the user's directory and hidden results.
    let visible = supervision.visible.clone();
    let has_visible = |path: &Path| visible.iter().any(|other| other.starts_with(path));
    for path in named {
        if path.is_file() {
            supervision.copied.push(path);
        } else if path.is_dir() && !has_visible(&path) {
            supervision.caches.insert(path.clone(), path);
        }
    }
}

/// Returns the whole installation for `PREFIX/bin` or a program in it, which finds its libraries
/// through `../lib`. Returns any other path unchanged.
fn with_libraries(path: &Path) -> PathBuf {
    let programs = path.ancestors().take(2).find(|directory| directory.ends_with("bin"));
    match programs.and_then(Path::parent) {
        Some(prefix) if !prefix.ends_with("tmp") && prefix.join("lib").is_dir() => prefix,
        Some(_) | None => path,
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_brings_its_installation() {
        let directory = tempfile::tempdir().unwrap();
        let [installed, bare] = ["installed", "bare"].map(|name| directory.path().join(name));
        std::fs::create_dir_all(installed.join("lib")).unwrap();
        assert_eq!(with_libraries(&installed.join("bin")), installed);
        assert_eq!(with_libraries(&installed.join("bin/server")), installed);
        assert_eq!(with_libraries(&installed.join("data")), installed.join("data"));
        assert_eq!(with_libraries(&bare.join("bin")), bare.join("bin"));
    }
}
