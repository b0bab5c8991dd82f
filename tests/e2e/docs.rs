//! The documentation works: the README, the tutorial and the examples are executed, the commands
//! on all other pages parse, and links resolve.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use labrys_prerequisites::requires;

use crate::common::{Finished, finish, path_with_labrys, root};

fn pages_below(directory: &Path, pages: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            if !path.ends_with("target") {
                pages_below(&path, pages);
            }
        } else if path.extension().is_some_and(|ending| ending == "md") {
            pages.push(path);
        }
    }
}

/// Returns the user documentation and the top-level pages.
fn all_pages() -> Vec<PathBuf> {
    let pages = ["README", "ARCHITECTURE", "DECISIONS", "CONTRIBUTING", "CHANGELOG", "SECURITY"];
    let mut pages = pages.map(|page| root().join(page).with_extension("md")).to_vec();
    for directory in ["docs", "store", "systems"] {
        pages_below(&root().join(directory), &mut pages);
    }
    assert!(pages.len() > 20, "{pages:?}");
    pages
}

#[test]
fn every_documented_command_parses() {
    let directory = tempfile::tempdir().unwrap();
    // Argument parsing reads these files.
    fs::write(directory.path().join("hosts.toml"), "[hosts]\nn1 = '192.168.7.11'\n").unwrap();
    let faults = "faults = [{ at-ms = 0, duration-ms = 900, kind = 'pause', target = 'leader' }]";
    fs::write(directory.path().join("plan.toml"), faults).unwrap();
    let mut commands = BTreeSet::new();
    for page in all_pages() {
        let text = fs::read_to_string(page).unwrap();
        // Skip commands with shell variables.
        let lines = blocks(&text, "sh")
            .flat_map(str::lines)
            .filter(|line| line.starts_with("labrys ") && !line.contains('$'));
        // Drop comments, and the command that `labrys inspect` runs.
        let lines = lines.filter_map(|line| line.split(" #").next()?.split(" -- ").next());
        commands.extend(lines.map(str::to_owned));
    }
    assert!(commands.len() > 50, "{commands:?}");
    let is_refused = |command: &String| {
        let mut shell = Command::new("sh");
        // `--help` succeeds only if the preceding arguments parse.
        shell.args(["-c", &format!("{command} --help")]).current_dir(directory.path());
        finish(shell.env("PATH", path_with_labrys())).code != Some(0)
    };
    let refused: Vec<String> = commands.into_iter().filter(is_refused).collect();
    assert!(refused.is_empty(), "{refused:#?}");
}

/// Returns the info string and the text of each code block of a page. The text lacks its last
/// newline.
fn all_blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("\n```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
}

/// Returns the code blocks of a page that are marked with `language` and nothing else.
fn blocks<'a>(page: &'a str, language: &'a str) -> impl Iterator<Item = &'a str> {
    all_blocks(page).filter(move |(info, _)| *info == language).map(|(_, text)| text)
}

/// Returns the code block of a page whose info string ends with `file=NAME`.
pub fn file_of(page: &str, name: &str) -> String {
    let ending = format!(" file={name}");
    let block = all_blocks(page).find(|(info, _)| info.ends_with(&ending));
    format!("{}\n", block.unwrap_or_else(|| panic!("the page has no file {name}")).1)
}

/// Returns a shell script that does what a reader of the page does.
///
/// A block with an info string such as `toml file=gate.toml` is written to that file, relative to
/// the shell's current directory. Each line of an `sh` block is a command, which must exit with 0,
/// or with the code in its comment `# exits with N`. `cargo` commands are skipped, because they
/// only build the binaries under test.
pub fn script(page: &str) -> String {
    let quote = |text: &str| shlex::try_quote(text).unwrap().into_owned();
    let mut steps = Vec::new();
    for (info, text) in all_blocks(page) {
        if let Some((_, file)) = info.split_once(" file=") {
            steps.push(format!("printf '%s\\n' {} > {} || exit 1\n", quote(text), quote(file)));
        } else if info == "sh" {
            for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with("cargo "))
            {
                let code = line.split_once("# exits with ").map_or("0", |(_, code)| code);
                let check =
                    format!("code=$?; [ $code = {code} ] || {{ echo exit code $code; exit 1; }}");
                steps.push(format!("echo '$' {}\n{line}\n{check}\n", quote(line)));
            }
        }
    }
    steps.concat()
}

/// Runs the [`script`] of a page in `home`, which is also the user's home directory.
fn execute(page: &str, home: &Path) -> Finished {
    let mut shell = Command::new("sh");
    shell.args(["-c", &script(page)]).current_dir(home).env("HOME", home);
    finish(shell.env("PATH", path_with_labrys()).env_remove("GITHUB_ACTIONS")).expect_code(0)
}

#[requires("etcd", "python3")]
#[test]
fn the_readme_works_as_written() {
    let home = tempfile::tempdir().unwrap();
    let page = fs::read_to_string(root().join("README.md")).unwrap();
    let shown: Vec<&str> = blocks(&page, "text").flat_map(str::lines).collect();
    execute(&page, home.path()).expect_words(&["✓ VALID"]).expect_words(&shown);
    assert!(home.path().join("labrys-runs/latest/report/index.html").is_file());
}

#[requires("etcd", "python3")]
#[test]
fn the_page_for_users_of_other_tools_works_as_written() {
    let home = tempfile::tempdir().unwrap();
    let page = fs::read_to_string(root().join("docs/coming-from.md")).unwrap();
    execute(&page, home.path()).expect_words(&["G2-item", "Stale"]);
    for report in ["cycles", "timeline"] {
        assert!(home.path().join(report).join("index.html").is_file(), "{report}");
    }
}

#[requires("python3")]
#[test]
fn the_tutorial_works_as_written() {
    let home = tempfile::tempdir().unwrap();
    let page = fs::read_to_string(root().join("docs/tutorial.md")).unwrap();
    for excerpt in blocks(&page, "python") {
        assert!(page.matches(excerpt).count() > 1, "not in server.py:\n{excerpt}");
    }
    let finished = execute(&page, home.path()).expect_words(&[
        "Stale read on key ",
        "partition n1 | n2 n3",
        "replayed: identical to the recorded run",
    ]);
    // The seed decides which kind of operation first meets the restarted primary.
    let (_, second_bug) = finished.stdout.split_once("--nemesis kill:leader").unwrap();
    let anomalies = ["Stale empty read on key ", "Spurious compare-and-set failure"];
    assert!(anomalies.iter().any(|anomaly| second_bug.contains(anomaly)), "{second_bug}");
    assert!(second_bug.contains("kill n1"), "{second_bug}");
    let junit = fs::read_to_string(home.path().join("labrys-tutorial/labrys.xml")).unwrap();
    assert!(junit.contains("partitions") && !junit.contains("<failure"), "{junit}");
}

#[test]
#[ignore = "slow: two whole sweeps of a service in Python"]
fn the_page_on_services_works_as_written() {
    let home = tempfile::tempdir().unwrap();
    for file in ["shipping.py", "driver.py"] {
        fs::copy(root().join("docs/examples/shipping").join(file), home.path().join(file)).unwrap();
    }
    let page = fs::read_to_string(root().join("docs/services.md")).unwrap();
    execute(&page, home.path()).expect_words(&[
        "is stored, and never shipped",
        "api is killed just after it sends: SADD orders",
        "sweep of shipping: all ",
        "no new violation",
    ]);
}

#[requires("tarantool", "/dev/fuse")]
#[test]
#[ignore = "slow: finds a cause in about sixty simulated runs"]
fn the_guide_works_as_written() {
    let home = tempfile::tempdir().unwrap();
    let page = fs::read_to_string(root().join("docs/examples/tarantool/README.md")).unwrap();
    execute(&page, home.path()).expect_words(&[
        "The description works.",
        "✓ VALID",
        "✗ INVALID",
        "replayed: identical to the recorded run",
        "It became ",
        ".xlog",
        "valid, fixed: failed in ",
    ]);
    let junit = fs::read_to_string(home.path().join("tarantool-test/labrys.xml")).unwrap();
    assert!(junit.contains("power-cuts") && !junit.contains("<failure"), "{junit}");
}

/// Returns the anchor that GitHub derives from a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    text.chars()
        .filter(|character| character.is_alphanumeric() || "-_".contains(*character))
        .collect()
}

#[test]
fn relative_links_resolve() {
    let mut broken = Vec::new();
    for page in all_pages() {
        let text = fs::read_to_string(&page).unwrap();
        let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            let (file, section) = link.split_once('#').unwrap_or((link, ""));
            let target =
                if file.is_empty() { page.clone() } else { page.parent().unwrap().join(file) };
            let has_section = |text: String| {
                text.lines().any(|line| line.starts_with('#') && anchor(line) == section)
            };
            if !(target.exists()
                && (section.is_empty() || fs::read_to_string(target).is_ok_and(has_section)))
            {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn each_promise_names_a_test() {
    // The lints and Git change these meanwhile.
    let is_source = |entry: &walkdir::DirEntry| {
        ["target", "node_modules", ".git"].iter().all(|name| entry.file_name() != *name)
    };
    let entries = walkdir::WalkDir::new(root()).into_iter().filter_entry(is_source);
    let sources: String = entries
        .flatten()
        .map(walkdir::DirEntry::into_path)
        .filter(|path| path.extension().is_some_and(|ending| ending == "rs"))
        .map(|path| fs::read_to_string(path).unwrap())
        .collect();
    let mut unheld = Vec::new();
    for page in ["docs/safety.md", "docs/limits.md"] {
        let text = fs::read_to_string(root().join(page)).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        let is_rule = |line: &str| line.starts_with("| ---");
        for (line, next) in lines.iter().zip(lines.iter().skip(1).chain([&""])) {
            if !line.starts_with('|') || is_rule(line) || is_rule(next) {
                continue;
            }
            let comment = line.split_once("<!--").and_then(|(_, rest)| rest.split_once("-->"));
            let exists = |test: &str| sources.contains(&format!("fn {test}("));
            if !comment.is_some_and(|(tests, _)| tests.split_whitespace().all(exists)) {
                unheld.push(format!("{page}: {line}"));
            }
        }
    }
    assert!(unheld.is_empty(), "{unheld:#?}");
}
