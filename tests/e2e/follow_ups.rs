//! A sweep and the check of a fix have a result of their own, whichever command reads it.

use std::fs;
use std::path::{Path, PathBuf};

use labrys_prerequisites::requires;
use tempfile::TempDir;

use crate::common::{INVALID, UNKNOWN, eventually, finish, labrys, run, verdict};
use crate::services::project;

const SYSTEM: &str = "restart = 'always'
defaults = { failover-time = '20ms', recovery-timeout = '2s' }
roles.db = { system = 'redis', clients = true }
roles.idle.start = ['sleep', '9999']";

const CAMPAIGN: &str = "testbed = 'sim'\nsystem = '.'\nname = 'a'\nseed = 1\n\
    command = ['bash', 'test.sh']\nfinally = 'bash check.sh'";

/// Adds a row, and fails at a reset. With `retries`, it adds the row again.
fn service(retries: bool) -> TempDir {
    let add = "exec 3<>/dev/tcp/db/6379 && echo RPUSH rows $row >&3 && read -r reply <&3";
    let again = if retries { format!(" || ({add})") } else { String::new() };
    let test = format!("row=$EPOCHREALTIME; ({add}){again}");
    let check = "rows=$(redis-cli -h db lrange rows 0 -1); echo examined $(echo $rows | wc -w)
        [ -z \"$(sort <<< \"$rows\" | uniq -d)\" ] || { echo added twice; exit 1; }";
    project(&[
        ("system.toml", SYSTEM),
        ("a.toml", CAMPAIGN),
        ("test.sh", &test),
        ("check.sh", check),
    ])
}

/// Returns the directories of the follow-ups whose first run has passed.
fn follow_ups(project: &Path) -> Vec<PathBuf> {
    let entries = project.join("labrys-runs/a").read_dir().into_iter().flatten().flatten();
    let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    visible.map(|entry| entry.path()).filter(|path| path.join("first-run").is_dir()).collect()
}

/// Checks that each reader gives the result of `directory`, although its first run is valid.
fn expect_result(directory: &Path, code: i32, words: &str) {
    assert_eq!(verdict(&directory.join("first-run"))["validity"], "valid");
    for command in ["check", "report"] {
        finish(labrys(directory, command).arg(directory)).expect_code(code).expect_words(&[words]);
    }
    run(directory, "report ../..").expect_code(code);
}

#[requires("redis-server")]
#[test]
fn the_directory_of_a_sweep_has_its_result() {
    for (retries, code, words) in [(false, 0, ""), (true, INVALID, "added twice")] {
        let service = service(retries);
        run(service.path(), "sim a.toml --jobs 1").expect_code(code);
        let [sweep] = &follow_ups(service.path())[..] else { panic!("not one sweep") };
        expect_result(sweep, code, words);
    }
}

#[requires("redis-server")]
#[test]
fn a_follow_up_that_was_killed_is_unknown() {
    let violation = "violation = { checker = 'commands-pass', failed = 8, runs = 8 }";
    for (campaign, words) in [
        (CAMPAIGN.to_owned(), "only listed"),
        (
            format!("{CAMPAIGN}\nnemesis = ['none']\ntime-limit = '1s'\n{violation}"),
            "only the replay",
        ),
    ] {
        let service = service(false);
        let service = service.path();
        fs::write(service.join("a.toml"), campaign).unwrap();
        // It takes a dozen further runs to end.
        let mut running = labrys(service, "sim a.toml --jobs 1").spawn().unwrap();
        let directory = eventually(120, "the first run", || follow_ups(service).pop().ok_or(()));
        running.kill().unwrap();
        running.wait().unwrap();
        assert!(!directory.join("verdict.json").exists());
        // The check of a fix may have begun a sweep.
        let others = directory.parent().unwrap().read_dir().unwrap().flatten();
        for other in others.map(|entry| entry.path()).filter(|other| *other != directory) {
            let _ = fs::remove_dir_all(other);
        }
        expect_result(&directory, UNKNOWN, words);

        // A kill may also come just before the first run moves.
        let early = service.join("early");
        fs::rename(directory.join("first-run"), &early).unwrap();
        let mark = "internal/follow-up.json";
        fs::copy(directory.join(mark), early.join(mark)).unwrap();
        for command in ["check early", "report early"] {
            run(service, command).expect_code(UNKNOWN).expect_words(&[words]);
        }
    }
}
