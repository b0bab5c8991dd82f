//! The program accepts every `labrys` command that appears in the documentation.

mod common;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use common::{finish, path_with_labrys, root};

fn pages_below(directory: &Path, pages: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            // Decisions are dated, and stay as they were written.
            if !path.ends_with("decisions") && !path.ends_with("target") {
                pages_below(&path, pages);
            }
        } else if path.extension().is_some_and(|ending| ending == "md") {
            pages.push(path);
        }
    }
}

/// The pages for users, and those for contributors at the top.
fn all_pages() -> Vec<PathBuf> {
    let pages = [
        "README.md",
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "CHANGELOG.md",
        "store/raft/PAPER.md",
        "store/server/README.md",
        "store/server/OPERATING.md",
    ];
    let mut pages = pages.map(|page| root().join(page)).to_vec();
    pages_below(&root().join("docs"), &mut pages);
    pages_below(&root().join("systems"), &mut pages);
    assert!(pages.len() > 20, "{pages:?}");
    pages
}

#[test]
fn the_program_accepts_every_command_of_the_pages() {
    let directory = tempfile::tempdir().unwrap();
    // The command line reads these files at once.
    fs::write(directory.path().join("hosts.toml"), "[hosts]\nn1 = '192.168.7.11'\n").unwrap();
    let faults = "faults = [{ at-ms = 0, duration-ms = 900, kind = 'pause', target = 'leader' }]";
    fs::write(directory.path().join("plan.toml"), faults).unwrap();
    let mut commands = BTreeSet::new();
    for page in all_pages() {
        let text = fs::read_to_string(page).unwrap();
        let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split("\n```").next());
        // Variables have no value here.
        let lines =
            blocks.flat_map(str::lines).filter(|line| line.starts_with("labrys ") && !line.contains('$'));
        commands.extend(lines.filter_map(|line| line.split(" #").next()).map(str::to_owned));
    }
    assert!(commands.len() > 50, "{commands:?}");
    let is_refused = |command: &String| {
        let mut shell = Command::new("sh");
        // The help is printed only if the arguments before it are right.
        shell.args(["-c", &format!("{command} --help")]).current_dir(directory.path());
        finish(shell.env("PATH", path_with_labrys())).code != Some(0)
    };
    let refused: Vec<String> = commands.into_iter().filter(is_refused).collect();
    assert!(refused.is_empty(), "{refused:#?}");
}
