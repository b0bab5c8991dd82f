//! Broken variations of the example system, on real nodes. None shows a violation, and none may
//! pass. The full table of broken systems and workloads is in `harness/run/src/workload/broken.rs`.

use std::fs;

use labrys_prerequisites::requires;

use crate::common::{Finished, UNKNOWN, expect_same_verdict_from_check, run};

const KILL: &str = "{ at-ms = 700, duration-ms = 100, kind = 'kill', target = 'all' }";
const PUT: &str = "        with lock:\n            if isinstance(value, list):\n";

/// Tests the example system after replacing `old` with `new` in its server.
fn test(old: &str, new: &str, faults: &str, options: &str) -> Finished {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    run(here, "system new db").expect_code(0);
    let server = fs::read_to_string(here.join("db/server.py")).unwrap();
    assert!(server.contains(old), "{old}");
    fs::write(here.join("db/server.py"), server.replacen(old, new, 1)).unwrap();
    fs::write(here.join("faults.toml"), format!("faults = [{faults}]")).unwrap();
    let test =
        "test --system ./db --swarm false --seed 1 --rate 100 --concurrency 2 --time-limit 2s";
    let finished = run(here, &format!("{test} --faults faults.toml {options}"));
    expect_same_verdict_from_check(&here.join("labrys-runs/latest"));
    finished
}

/// Tests a server that answers a `PUT` with `status` if the Python expression `condition` holds.
fn test_rejecting(condition: &str, status: u16) -> Finished {
    let rejection =
        format!("        if {condition}:\n            return self.reply({status}, None)\n{PUT}");
    test(PUT, &rejection, KILL, "--recovery-timeout 8s")
}

#[requires("python3")]
#[test]
fn the_unchanged_system_passes() {
    test("", "", KILL, "").expect_code(0);
}

#[requires("python3")]
#[test]
fn a_system_that_is_read_only_after_a_restart_does_not_pass() {
    test_rejecting("lines", 503)
        .expect_code(UNKNOWN)
        .expect_words(&["`write` stopped working", "503"]);
}

#[requires("python3")]
#[test]
fn a_system_that_rejects_every_cas_does_not_pass() {
    test_rejecting("isinstance(value, list)", 400)
        .expect_code(UNKNOWN)
        .expect_words(&["`cas` never succeeded", "400"]);
}

#[requires("python3")]
#[test]
fn a_system_that_garbles_some_replies_does_not_pass() {
    let reply = "body = json.dumps(value).encode()";
    test(reply, &format!("{reply} if value != 3 else b'}}{{'"), KILL, "--recovery-timeout 8s")
        .expect_code(UNKNOWN)
        .expect_words(&["results were lost to unreadable replies"]);
}

#[requires("python3")]
#[test]
fn a_listed_fault_that_never_fires_fails_the_run_unless_that_is_accepted() {
    let never = "{ at-ms = 0, duration-ms = 100, after = '1000000 operations completed', kind = \
                 'pause', target = 'all' }";
    let faults = format!("{KILL}, {never}");
    let words = ["(pause) was never injected"];
    test("", "", &faults, "").expect_code(UNKNOWN).expect_words(&words);
    test("", "", &faults, "--require-effect none").expect_code(0).expect_words(&words);
}
