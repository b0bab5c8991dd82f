//! Runs that outgrow the memory or the disk, and what grows in their nodes. A small limit on the
//! memory stands for the hours that would fill a real one.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use labrys_browser::Browser;
use labrys_prerequisites::requires;

use crate::common::{
    Finished, INVALID, UNKNOWN, USAGE, binary, check_of, eventually,
    expect_same_verdict_from_check, finish, names_in, run, verdict,
};

/// Redis, which loses the keys 0 to 9 once the file `erase` exists.
const SYSTEM: &str = r#"
port = 6379
client = "redis"
start = ["sh", "-c", """
    (until [ -e {system}/erase ]; do sleep 0.2; done
     redis-cli -h {address} del $(redis-cli -h {address} keys '*' | grep -E '(^|[^0-9])[0-9]$')) &
    exec redis-server --bind {address} --protected-mode no --dir {data} --save ''"""]
defaults.nodes = 1
"#;

const MODEL: &str = "initial = None
def step(state, op):
    if op.f == 'write': yield op.value
    elif op.f == 'cas':
        if state == op.value[0]: yield op.value[1]
    elif op.unknown or op.result == state: yield state
";

const BY_KEY: &str = "def partition(op): return op.key\n";

const ENDLESS: &str = "test --system . --swarm false --nemesis none --rate 0 --concurrency 8 \
    --unique-values true --time-limit 8h";

/// The limit on each process's data. A part is then under 2 MB.
const MEMORY: &str = "ulimit -d 100000";

fn home() -> tempfile::TempDir {
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("system.toml"), SYSTEM).unwrap();
    home
}

/// Returns the command for `labrys ARGUMENTS` after the shell's `prelude`.
fn after(prelude: &str, home: &Path, arguments: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("{prelude}; exec \"$0\" {arguments}")]).arg(binary("labrys"));
    // The stack of each thread counts as data.
    shell.current_dir(home).env("TOKIO_WORKER_THREADS", "2").env_remove("GITHUB_ACTIONS");
    shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    shell
}

/// Starts an endless run, and waits until it has checked two parts.
fn old_run(home: &Path, flags: &str) -> Child {
    let mut child = after(MEMORY, home, &format!("{ENDLESS} {flags}")).spawn().unwrap();
    let second = home.join("labrys-runs/latest/parts/000002.jsonl.gz");
    eventually(240, "the second part is checked", || {
        (second.exists() || child.try_wait().unwrap().is_some()).then_some(()).ok_or("not yet")
    });
    child
}

fn end_of(child: Child) -> Finished {
    child.wait_with_output().unwrap().into()
}

#[test]
#[requires("redis-server", "python3", "a browser")]
fn the_loss_of_old_keys_stops_a_long_run_and_the_report_shows_their_writes() {
    let home = home();
    fs::write(home.path().join("model.py"), format!("{MODEL}{BY_KEY}")).unwrap();
    let child = old_run(home.path(), "--model ./model.py");
    fs::write(home.path().join("erase"), "").unwrap();
    end_of(child).expect_code(INVALID).expect_words(&["stopped after a violation"]);
    let latest = home.path().join("labrys-runs/latest");
    let stored = verdict(&latest);
    assert!(stored["long_run"]["parts"].as_u64() > Some(2), "{stored}");
    let partition = &check_of(&stored, "linearizable")["partitions"][0];
    assert!(partition["key"].to_string().trim_matches('"').len() == 1, "{partition}");

    let mut browser = Browser::start(1400, 900);
    browser.open_file(&latest.join("report/index.html"), "");
    browser.wait_for("document.body.dataset.timeline == 'ready'");
    let culprit = format!("#{}", partition["evidence"][0]["operation"]);
    assert!(browser.text("#explanation").contains(&culprit));
    assert!(browser.text("#exercised").contains("retired keys"));
    assert_eq!(browser.evaluate("$$('#rate svg, #latency svg').length"), 2);
}

#[test]
#[requires("redis-server")]
fn a_long_run_has_a_verdict_after_sigterm_and_after_sigkill() {
    let home = home();
    let child = old_run(home.path(), "--fail-fast=false");
    finish(Command::new("kill").arg(child.id().to_string())).expect_code(0);
    end_of(child).expect_code(UNKNOWN).expect_words(&["interrupted", "checked in", "retired keys"]);
    let latest = home.path().join("labrys-runs/latest");
    expect_same_verdict_from_check(&latest);

    // This is what a kill between two files leaves.
    let count = names_in(latest.join("parts")).len() + 1;
    fs::rename(latest.join("history.jsonl"), latest.join(format!("parts/{count:06}.jsonl")))
        .unwrap();
    finish(
        Command::new("sed")
            .args(["-i", "$d", &format!("parts/{count:06}.jsonl")])
            .current_dir(&latest),
    )
    .expect_code(0);
    for file in ["verdict.json", "internal/outline.jsonl"] {
        fs::remove_file(latest.join(file)).unwrap();
    }
    for command in ["check", "report"] {
        let checked =
            finish(&mut after(MEMORY, home.path(), &format!("{command} labrys-runs/latest")));
        checked.expect_code(UNKNOWN).expect_words(&["retired keys"]);
    }
    fs::copy(latest.join("parts/000002.jsonl.gz"), home.path().join("part.jsonl.gz")).unwrap();
    run(home.path(), "check part.jsonl.gz").expect_one_clear_error(USAGE, &["the run's directory"]);
}

#[test]
#[requires("redis-server", "python3")]
fn a_run_that_cannot_be_divided_ends_in_order_before_the_memory_is_full() {
    let home = home();
    fs::write(home.path().join("whole.py"), "def check(history): return []\n").unwrap();
    let ended = finish(&mut after(MEMORY, home.path(), &format!("{ENDLESS} --model ./whole.py")));
    ended.expect_code(UNKNOWN).expect_words(&[
        "may end early",
        "would outgrow the memory",
        "whole history",
    ]);
    let latest = home.path().join("labrys-runs/latest");
    assert_eq!(check_of(&verdict(&latest), "run-completed")["validity"], "valid");
    assert!(!latest.join("parts").exists());
}

#[test]
#[requires("redis-server", "root")]
fn a_run_ends_in_order_before_the_disk_is_full() {
    let home = home();
    let script = format!(
        "mkdir small; mount -t tmpfs -o size=70m tmpfs small
         (until grep -qs invoke small/out/latest/history.jsonl; do sleep 0.1; done
          head -c 45m /dev/zero > small/ballast) &
         exec \"$0\" {ENDLESS} --rate 100 --out small/out"
    )
    .replace("--rate 0 ", "");
    let mut shell = Command::new("unshare");
    shell.args(["--mount", "sh", "-ec", &script]).arg(binary("labrys")).current_dir(home.path());
    let ended = finish(shell.env_remove("GITHUB_ACTIONS"));
    ended.expect_code(UNKNOWN).expect_words(&["MiB were left on its disk", "report "]);
}

#[test]
#[requires("redis-server")]
fn many_clients_get_their_open_files_or_are_refused_before_the_start() {
    let home = home();
    let test = "test --system . --swarm false --nemesis none --concurrency 200 --time-limit 1s \
        --operation-timeout 20s";
    finish(&mut after("ulimit -Sn 128", home.path(), test)).expect_code(0);
    let refused = finish(&mut after("ulimit -n 128", home.path(), test));
    refused.expect_one_clear_error(USAGE, &["200 clients", "ulimit -n"]);
}

/// The node opens further files all the time, so its samples rise however slow the machine is.
#[test]
#[requires("redis-server", "python3")]
fn a_leak_is_named_and_plotted_but_changes_no_verdict() {
    let home = home();
    let leak = "import time\nfiles = []\nwhile len(files) < 900:\n    \
        files.append(open('/dev/null'))\n    time.sleep(0.04)\ntime.sleep(3600)";
    fs::write(home.path().join("leak.py"), leak).unwrap();
    let leaking = SYSTEM.replace("exec redis", "python3 {system}/leak.py & exec redis");
    fs::write(home.path().join("system.toml"), leaking).unwrap();
    let flags =
        "--system . --swarm false --nemesis none --rate 10 --concurrency 2 --time-limit 15s";
    let passed = run(home.path(), &format!("test {flags}")).expect_code(0);
    passed.expect_words(&["grows        open files of n1, from "]);
    let plot = fs::read_to_string(home.path().join("labrys-runs/latest/report/usage.svg")).unwrap();
    assert!(["Memory", "Open files", "Threads", "Data"].iter().all(|title| plot.contains(title)));
}
