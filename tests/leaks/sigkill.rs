//! SIGKILL of any Labrys process at a random moment leaves nothing behind, and the recorded history
//! can still be checked.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use labrys_seed::Seed;

use crate::common::{
    ENVIRONMENT, IS_FULL_SIZE, UNKNOWN, eventually, labrys, leaked_since, lock_machine, names_in,
    nothing, run, traces,
};

/// The number of runs, each killed at a random moment. A failing assertion prints the seed from
/// which the moments were drawn.
const MOMENTS: u64 = if IS_FULL_SIZE { 10 } else { VICTIMS.len() as u64 };
const MAX_MS: u64 = 6_000;

/// The process that is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    /// The process that the user started.
    Parent,
    /// Its child, which creates the namespaces.
    Run,
    /// PID 1 of the namespaces.
    Init,
    /// The process that performs the run.
    Harness,
    /// The process that injects the faults.
    Nemesis,
}

const VICTIMS: [Victim; 5] =
    [Victim::Parent, Victim::Run, Victim::Init, Victim::Harness, Victim::Nemesis];

#[test]
fn sigkill_at_random_moments_leaves_nothing_behind() {
    let _machine = lock_machine();
    let seed = std::env::var("LABRYS_TEST_SEED")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(20_261_121);
    let mut checked = 0;
    for (moment, victim) in (0..MOMENTS).zip(VICTIMS.into_iter().cycle()) {
        let after = Duration::from_millis(Seed(seed).fork_index(moment).0 % MAX_MS);
        let case = format!("seed {seed}, moment {moment} ({victim:?}, {after:?})");
        checked += u64::from(kill_after(victim, after, &case));
    }
    assert!(
        checked >= MOMENTS / 3,
        "only {checked} of {MOMENTS} runs had recorded anything: seed {seed}"
    );
}

/// Kills `victim` some time after it has started. Returns whether the run had recorded an
/// operation.
fn kill_after(victim: Victim, after: Duration, case: &str) -> bool {
    let directory = tempfile::tempdir().unwrap();
    let before = traces();
    // A run continues to its end if its nemesis is killed, so that case needs a short time limit.
    let time_limit = if victim == Victim::Nemesis { "8s" } else { "60s" };
    let arguments =
        format!("test --swarm false --time-limit {time_limit} --nemesis-interval 500ms");
    let stderr_file = directory.path().join("stderr");
    let mut command = labrys(directory.path(), &arguments);
    command.stdout(Stdio::null()).stderr(fs::File::create(&stderr_file).unwrap());
    // Use a separate process group, so that the signal reaches only the process that it is sent to.
    let mut child = command.process_group(0).spawn().unwrap();
    let running = || {
        eventually(60, &format!("{victim:?} runs, {case}"), || {
            find(victim, &child).ok_or("not yet")
        })
    };
    running();
    // This sleep is the random moment, not a wait for a condition.
    std::thread::sleep(after);
    // During the set-up, a short-lived child can look like the victim until it executes its own
    // program. So look up the PID again.
    let pid = running();
    let killed = Command::new("kill").args(["-KILL", &pid]).status().unwrap().success();
    assert!(
        killed,
        "{case}: {pid} had already exited: {}",
        fs::read_to_string(&stderr_file).unwrap()
    );
    let code = child.wait().unwrap().code();
    let expected = (victim != Victim::Parent).then_some(ENVIRONMENT);
    assert_eq!(code, expected, "{case}: the exit code must not look like a verdict");
    eventually(60, &format!("nothing is left, {case}"), || nothing(leaked_since(&before)));
    check_what_was_recorded(directory.path(), case)
}

fn find(victim: Victim, parent: &Child) -> Option<String> {
    let parent = parent.id().to_string();
    // ARCHITECTURE.md draws the tree.
    let run = || child_of(&parent, "run-process");
    let init = || child_of(&run()?, "run-process");
    let harness = || child_of(&init()?, "run-process");
    match victim {
        Victim::Parent => Some(parent),
        Victim::Run => run(),
        Victim::Init => init(),
        Victim::Harness => harness(),
        Victim::Nemesis => child_of(&harness()?, "nemesis-process"),
    }
}

/// Finds the child of `parent` whose first argument is `argument`.
fn child_of(parent: &str, argument: &str) -> Option<String> {
    let is_child = |pid: &String| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        // In `stat`, the parenthesized name is followed by the state and then by the parent's PID.
        let is_of_parent =
            stat.rsplit_once(')').and_then(|(_, rest)| rest.split_ascii_whitespace().nth(1))
                == Some(parent);
        let command = || fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        is_of_parent && command().split('\0').nth(1) == Some(argument)
    };
    names_in("/proc").into_iter().find(is_child)
}

fn check_what_was_recorded(directory: &Path, case: &str) -> bool {
    let latest = directory.join("labrys-runs/latest");
    let Ok(text) = fs::read_to_string(latest.join("history.jsonl")) else { return false };
    let has_recorded = text.contains(r#""kind":"ok""#);
    let checked = run(directory, "check labrys-runs/latest/history.jsonl --model cas-register");
    assert_eq!(checked.code, Some(UNKNOWN), "{case}: {checked:?}");
    // The run wrote no verdict, so `labrys report` computes one.
    let report = run(directory, "report labrys-runs/latest");
    assert!(
        report.code == Some(UNKNOWN) && latest.join("report/index.html").is_file(),
        "{case}: {report:?}"
    );
    let heal = run(directory, "heal labrys-runs/latest");
    assert_eq!(heal.code, Some(0), "{case}: {heal:?}");
    has_recorded
}
