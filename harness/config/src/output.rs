//! Keeps Labrys's output apart from the user's own files.
//!
//! Output usually lies in the user's project. Each directory that Labrys creates for it gets a
//! *mark*: a `.gitignore` that excludes our files. Git, linters and search tools obey that file,
//! and Labrys recognizes it, so that it neither uploads the directory nor shows it to the programs
//! under test.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The default of `--out`.
pub const DEFAULT: &str = "labrys-runs";

/// The path under which the harness and the nodes access `--out` while its original path is hidden
/// from them.
pub const MOVED_OUT: &str = "/run/labrys-runs";

const MARK: &str = ".gitignore";

/// What Labrys writes right into `--out`, besides hidden files and the directories of tests.
const OWN_FILES: [&str; 3] = ["latest", "index.html", "gate.json"];

/// What a marked directory is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// The user has named it with `--out`, and may add files of their own.
    Tests,
    /// Nothing but output.
    Runs,
}

impl Content {
    fn mark(self) -> &'static str {
        match self {
            Content::Tests => {
                "# labrys: tests\n/.gitignore\n/.*.jsonl\n/latest\n/index.html\n/gate.json\n"
            }
            Content::Runs => "# labrys: runs\n*\n",
        }
    }

    fn of(directory: &Path) -> Option<Content> {
        let file = directory.join(MARK);
        if directory.is_symlink() || !file.is_file() {
            return None;
        }
        let text = fs::read(file).ok()?;
        [Content::Tests, Content::Runs]
            .into_iter()
            .find(|content| text == content.mark().as_bytes())
    }
}

/// Creates and marks a directory, unless it exists. A directory that exists may be the user's, as
/// with `--out .`.
pub fn create(directory: &Path, content: Content) -> io::Result<()> {
    let is_new = !directory.exists();
    match content {
        Content::Tests => fs::create_dir_all(directory)?,
        Content::Runs => labrys_sanitize::fs::create_dir(directory)?,
    }
    let is_default = directory.ends_with(DEFAULT);
    let is_unmarked_default = is_default && directory.join(MARK).symlink_metadata().is_err();
    if is_new || is_unmarked_default {
        let content = if is_default { Content::Runs } else { content };
        labrys_sanitize::fs::write(&directory.join(MARK), content.mark())?;
    }
    Ok(())
}

/// Removes the directory of a test's runs, if Labrys has created it and no run is left in it.
pub fn remove_if_empty(directory: &Path) -> io::Result<()> {
    if Content::of(directory) == Some(Content::Runs) && fs::read_dir(directory)?.count() == 1 {
        fs::remove_file(directory.join(MARK))?;
        fs::remove_dir(directory)?;
    }
    Ok(())
}

/// Writes a campaign file into the directory of a test. That may be one of the user's, as with
/// `--out .`, and their campaigns look like ours, so a comment tells them apart.
pub fn write_campaign(file: &Path, campaign: &str) -> anyhow::Result<()> {
    const COMMENT: &str = "# Written by Labrys.\n";
    let is_in_output = file.parent().and_then(Content::of) == Some(Content::Runs);
    let is_own = |start: &str| is_in_output || start.starts_with(COMMENT);
    let comment = if is_in_output { "" } else { COMMENT };
    crate::files::write_own_file(file, format!("{comment}{campaign}"), &is_own)
}

/// Marks the new directory of a run, unless it is already inside an output directory.
pub fn mark_run(run: &Path) -> io::Result<()> {
    if run.ancestors().skip(1).take(2).any(is_output) {
        Ok(())
    } else {
        fs::write(run.join(MARK), Content::Runs.mark())
    }
}

/// Returns the files that runs and gates change in `out`, which may be the user's directory.
pub fn changing_files(out: &Path) -> [PathBuf; 2] {
    ["latest", "gate.json"].map(|name| out.join(name))
}

/// Keeps pytest, which does not obey the mark, out of a directory into which the system under test
/// has copied Python files.
pub fn keep_pytest_out(directory: &Path) -> io::Result<()> {
    let is_visible =
        |entry: &walkdir::DirEntry| !entry.file_name().as_encoded_bytes().starts_with(b".");
    let mut files = walkdir::WalkDir::new(directory)
        .same_file_system(true)
        .into_iter()
        .filter_entry(is_visible)
        .flatten();
    if files.any(|file| file.path().extension().is_some_and(|extension| extension == "py")) {
        labrys_sanitize::fs::write(
            &directory.join("conftest.py"),
            "collect_ignore_glob = [\"*\"]\n",
        )?;
    }
    Ok(())
}

/// Returns whether `directory` holds only output.
pub fn is_output(directory: &Path) -> bool {
    match Content::of(directory) {
        Some(Content::Runs) => true,
        Some(Content::Tests) => has_only_output(directory),
        None => false,
    }
}

fn has_only_output(out: &Path) -> bool {
    let is_ours = |entry: fs::DirEntry| {
        let name = entry.file_name();
        name.as_encoded_bytes().starts_with(b".")
            || OWN_FILES.iter().any(|own| name == *own)
            || is_output(&entry.path())
    };
    fs::read_dir(out).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_ours)))
}

/// Returns the outermost directories of output that contain `run`, lie beside it or its parent, or
/// lie right in one of `projects`. All paths are canonical.
pub fn near(run: &Path, projects: &[&Path]) -> Vec<PathBuf> {
    let mut found: BTreeSet<_> =
        run.ancestors().filter(|ancestor| is_output(ancestor)).map(Path::to_owned).collect();
    for parent in run.ancestors().skip(1).take(2).chain(projects.iter().copied()) {
        if !found.iter().any(|outer| parent.starts_with(outer)) {
            for directory in subdirectories(parent) {
                if is_output(&directory) {
                    found.insert(directory);
                } else if Content::of(&directory).is_some() {
                    found.extend(subdirectories(&directory).filter(|child| is_output(child)));
                }
            }
        }
    }
    let mut found: Vec<_> = found.into_iter().collect();
    found.dedup_by(|inner, outer| inner.starts_with(outer));
    found
}

/// Returns the subdirectories. Errors are ignored, because the programs under test could not list
/// the directory either.
fn subdirectories(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use labrys_seed::Seed;

    use super::*;
    use crate::run_directory::RunDirectory;

    #[test]
    fn no_directory_with_files_of_the_user_counts_as_output() {
        let project = tempfile::tempdir().unwrap();
        let project = project.path().canonicalize().unwrap();
        let run = |out: &str, name: &str| {
            RunDirectory::create(&project.join(out), name, SystemTime::now(), Seed(1))
                .unwrap()
                .path()
                .to_owned()
        };
        assert_eq!(near(&run("build", "db"), &[&project]), [project.join("build")]);
        fs::write(project.join("build/app"), "").unwrap();
        assert_eq!(near(&run("build", "db"), &[&project]), [project.join("build/db")]);

        fs::create_dir(project.join("db")).unwrap();
        let beside_sources = run(".", "db");
        run(DEFAULT, "db");
        assert_eq!(
            near(&beside_sources, &[&project]),
            [project.join("build/db"), beside_sources, project.join(DEFAULT)]
        );
        assert!(!project.join(MARK).exists() && !project.join("db").join(MARK).exists());
    }
}
