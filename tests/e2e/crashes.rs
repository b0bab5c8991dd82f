//! Two different crashes are two violations, and two occurrences of one crash are one.
#![cfg(target_arch = "x86_64")]

use std::fs;
use std::path::Path;

use labrys_prerequisites::requires;
use serde_json::Value;

use crate::common::{INVALID, USAGE, run};

const CAMPAIGN: &str = "system = './db'\ntestbed = 'sim'\nconcurrency = 1\nrate = 50.0\n\
    time-limit = '2s'\nrecovery-timeout = '1s'\n";

/// Copies the example system, whose server then runs `start` when it starts, and `end` a second
/// later. Both can use its `seed`.
fn write_system(home: &Path, start: &str, end: &str) {
    run(home, "system new db").expect_code(0);
    let serve = "ThreadingHTTPServer((address, port), Handler).serve_forever";
    let main = format!(
        "seed = int(sys.argv[4])\n{start}\nthreading.Thread(target={serve}, daemon=True).start()\n\
         threading.Event().wait(1)\n{end}"
    );
    for (file, old, new) in [
        ("db/server.py", &*format!("{serve}()"), &*main),
        ("db/system.toml", "/values\"", "/values\", \"{seed}\""),
    ] {
        let text = fs::read_to_string(home.join(file)).unwrap();
        assert!(text.contains(old), "{file} has no `{old}`");
        fs::write(home.join(file), text.replace(old, new)).unwrap();
    }
}

#[test]
#[requires("python3")]
fn a_known_crash_does_not_hide_another_from_the_gate() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    write_system(home, "", "raise ValueError(f'order {seed} is ' + ['lost', 'unpaid'][seed % 2])");
    fs::write(home.join("db.toml"), format!("{CAMPAIGN}nemesis = ['none']")).unwrap();
    let name = |word: &str| format!("db/no-crashes/node-crash/valueerror-order-is-{word}");
    let waiver =
        format!("['{}']\nsince = 2000-01-01\nticket = '1'\nexpires = 9999-12-31", name("lost"));
    fs::write(home.join("waivers.toml"), waiver).unwrap();
    let gate = run(home, "gate db.toml --seed 32 --test-count 4 --json").expect_code(INVALID);
    let summary = &gate.expect_words(&["Node crash: ValueError: order "]).json()["summary"];
    let violations = summary["violations"].as_object().unwrap();
    let statuses: Vec<(String, Value)> =
        violations.iter().map(|(name, kind)| (name.clone(), kind["status"].clone())).collect();
    assert_eq!(
        statuses,
        [(name("lost"), "known".into()), (name("unpaid"), "new".into())],
        "{summary:#}"
    );
}

#[test]
#[requires("python3")]
fn shrinking_does_not_drift_to_another_crash() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    // Without the kill, the run is smaller and still crashes, but in another way.
    write_system(
        home,
        "assert not lines, f'cannot recover {len(lines)} writes'",
        "raise TimeoutError('tired')",
    );
    let kill = "faults = [{ at-ms = 400, duration-ms = 100, kind = 'kill', target = 'n1' }]";
    fs::write(home.join("db.toml"), format!("{CAMPAIGN}seed = 1\n{kill}")).unwrap();
    run(home, "sim db.toml").expect_code(INVALID);
    let crash = "no-crashes/node-crash/assertionerror-cannot-recover-writes";
    run(home, "shrink labrys-runs/latest --property no-crash")
        .expect_one_clear_error(USAGE, &[crash]);
    let shrink = "shrink labrys-runs/latest --property no-crashes --runs 12 --repeat 1 --json";
    let shrunk = run(home, shrink).expect_code(0).json();
    let trials =
        fs::read_to_string(home.join("labrys-runs/latest/internal/shrunk.trials.jsonl")).unwrap();
    assert!(trials.contains("tired"), "no smaller run had the other crash: {trials}");
    assert_eq!(shrunk["violates"], crash);
    assert_eq!(shrunk["needed"], serde_json::json!(["kill n1"]), "{shrunk:#}");
}
