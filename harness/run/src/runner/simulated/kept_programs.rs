//! Copies of the user's own programs in the directory of an invalid run. They let a later replay
//! compare a changed system with the old, so that no run has to measure in advance how often it
//! fails.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use labrys_catalog::system::System;
use labrys_config::run_directory::RunDirectory;
use labrys_import::archive::Extractor;
use labrys_simulator::Config;
use labrys_sort::SharedSort as _;
use tempfile::TempDir;
use walkdir::WalkDir;

/// Maximum total size of one run's copies. It trades disk space against having a baseline for large
/// programs.
const MAX_BYTES: u64 = 32 << 20;

/// The extensions of programs that need not be executable.
const CODE: [&str; 15] = [
    "py", "pyc", "js", "mjs", "cjs", "ts", "lua", "rb", "pl", "php", "sh", "jar", "class", "beam",
    "so",
];

/// Returns whether a file is a program. Others that a run has read, such as `.env` or a key, may
/// hold secrets that nobody has declared.
fn is_code(file: &Path) -> bool {
    let mut start = [0; 4];
    let is_read = fs::File::open(file).and_then(|mut file| file.read_exact(&mut start)).is_ok();
    let has_extension =
        file.extension().is_some_and(|extension| CODE.iter().any(|code| extension == *code));
    let is_executable = start == *b"\x7fELF" || start.starts_with(b"#!");
    is_read && (has_extension || is_executable)
}

/// Returns the directories whose programs are kept, each with its place below `kept`.
fn places(supervision: &Config, system: &System, kept: &Path) -> Vec<(PathBuf, PathBuf)> {
    let here = supervision.here.as_deref().unwrap_or(Path::new("."));
    let named = [(system.directory.as_path(), "system"), (here, "working-directory")];
    let found = named
        .into_iter()
        .filter_map(|(path, name)| Some((path.canonicalize().ok()?, kept.join(name))));
    found.filter(|(directory, _)| directory != Path::new("/")).collect()
}

/// Copies the description and those of `programs` that are the user's own, as far as they fit.
pub fn keep(
    supervision: &Config,
    programs: &BTreeSet<PathBuf>,
    system: &System,
    run: &RunDirectory,
) -> anyhow::Result<()> {
    let copies = tempfile::tempdir_in(run.internal())?;
    let places = places(supervision, system, copies.path());
    let description = system.directory.join("system.toml").canonicalize().ok();
    let sized = |program: PathBuf| Some((fs::metadata(&program).ok()?.len(), program));
    // Labrys itself and its cache are among the moved files.
    let others = programs
        .iter()
        .filter(|program| !supervision.moved.keys().any(|moved| program.starts_with(moved)));
    let others = others
        .map(|program| supervision.outside(program))
        .filter(|file| is_code(file))
        .chain(description);
    let mut smallest_first: Vec<(u64, PathBuf)> = others.filter_map(sized).collect();
    smallest_first.shared_sort();
    smallest_first.dedup();
    let mut left_bytes = MAX_BYTES;
    for (bytes, program) in smallest_first {
        let copy =
            places.iter().find_map(|(own, kept)| Some(kept.join(program.strip_prefix(own).ok()?)));
        if let Some(copy) = copy
            && bytes <= left_bytes
        {
            left_bytes -= bytes;
            fs::create_dir_all(copy.with_file_name(""))?;
            fs::copy(&program, &copy)?;
        }
    }
    run.mask_secrets(copies.path())?;
    let mut archive = tar::Builder::new(Vec::new());
    archive.sparse(false);
    archive.append_dir_all("", copies.path())?;
    labrys_config::files::write_file(&run.programs(), archive.into_inner()?)
}

/// Unpacks what [`keep`] has written into a new directory in `parent`. The archive is untrusted.
pub fn unpack(archive: &Path, parent: &Path) -> anyhow::Result<TempDir> {
    // Each file also takes a header, and a block on the disk.
    const LIMIT_BYTES: u64 = 8 * MAX_BYTES;
    const TOO_LARGE: &str = "it is larger than any that Labrys writes";
    let directory = tempfile::tempdir_in(parent)?;
    let extract = || {
        ensure!(archive.metadata()?.len() <= LIMIT_BYTES, TOO_LARGE);
        Extractor { directory: directory.path(), left_bytes: LIMIT_BYTES, too_large: TOO_LARGE }
            .write_tar(&fs::read(archive)?)
    };
    extract().with_context(|| archive.display().to_string())?;
    Ok(directory)
}

/// Returns each copy below `kept`, paired with the current file that it replaces.
pub fn substitutes(supervision: &Config, system: &System, kept: &Path) -> Vec<(PathBuf, PathBuf)> {
    let mut pairs = Vec::new();
    for (own, kept) in places(supervision, system, kept) {
        for copy in
            WalkDir::new(&kept).into_iter().flatten().filter(|entry| entry.file_type().is_file())
        {
            let current = own.join(copy.path().strip_prefix(&kept).expect("the walk begins there"));
            if current.is_file() {
                pairs.push((copy.into_path(), current));
            }
        }
    }
    pairs
}
