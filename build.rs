//! Gives `labrys --version` the commit that is being built, if the sources are a clone.
//!
//! Only this package gets it, so a commit recompiles no library.

use std::path::Path;
use std::process::Command;

fn main() {
    // Without any such line, Cargo would rerun this script when any file changes.
    println!("cargo::rerun-if-changed=build.rs");
    let version = env!("CARGO_PKG_VERSION");
    match commit() {
        Some(commit) => println!("cargo::rustc-env=VERSION_WITH_COMMIT={version} ({commit})"),
        None => println!("cargo::rustc-env=VERSION_WITH_COMMIT={version}"),
    }
}

/// Returns the commit as the changelog writes it, and tells Cargo when that may have changed.
fn commit() -> Option<String> {
    // Git would also find the repository of another project that has a copy of the sources.
    if !Path::new(".git").exists() {
        return None;
    }
    let commit = git(&["rev-parse", "--short=8", "HEAD"])?;
    // A commit changes the file of its branch, or creates it if the branch was packed.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    let of_branch = branch.and_then(|branch| git_path(&branch).or_else(|| git_path("refs/heads")));
    for path in [git_path("HEAD"), of_branch, git_path("reftable")].into_iter().flatten() {
        println!("cargo::rerun-if-changed={path}");
    }
    Some(commit)
}

/// Returns the path of one of Git's files, if it exists. For Cargo, a missing one always changes.
fn git_path(name: &str) -> Option<String> {
    git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists())
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
