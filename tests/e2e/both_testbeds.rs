//! Small correct and buggy systems, on which real nodes and the simulator must give the same
//! verdict.
#![cfg(target_arch = "x86_64")]

use std::fs;
use std::process::Command;

use labrys_prerequisites::requires;

use crate::common::{
    INVALID, IS_FULL_SIZE, UNKNOWN, finish, lock_machine, root, run, search_seeds,
};

pub const DESCRIPTION: &str = r#"
summary = "see small_systems.c"
port = 8080
start = ["{system}/node", "{number}", "{data}", "{other}", "{variant}"]
lists.other = { each = "{address}", only-others = true }
options.variant = { help = "Words that the program looks for", default = "plain" }
client.http = { read = "GET /r/{key}", write = "PUT /w/{key}/{value}" }
defaults.nodes = 2
"#;

const CALM: &str = "nemesis = ['none']";
const LOSSY: &str = "faults = [{ at-ms = 0, duration-ms = 2000, kind = 'network', target = 'n1', \
    fault = { loss-permille = 50 } }]";
const POWER_CUT: &str = "faults = [{ at-ms = 500, duration-ms = 300, kind = 'power-cut', target = \
    'n2', loss = 'everything' }]";

/// A bug, and a control that differs from it only in the fix.
struct Row {
    buggy: &'static str,
    /// The exit code that the bug leads to.
    code: i32,
    correct: &'static str,
    faults: &'static str,
    /// The number of seeds with which the control must pass at night. By day it is one.
    seeds: u64,
}

const ROWS: [Row; 4] = [
    Row { buggy: "unlocked-computes", code: INVALID, correct: "computes", faults: CALM, seeds: 4 },
    Row {
        buggy: "unlocked-logs",
        code: INVALID,
        correct: "spin-lock-logs",
        faults: CALM,
        seeds: 4,
    },
    Row { buggy: "reads-once", code: INVALID, correct: "polls", faults: LOSSY, seeds: 2 },
    Row { buggy: "plain", code: UNKNOWN, correct: "keepalive", faults: POWER_CUT, seeds: 4 },
];

fn expect_the_verdicts_of_the_table(subcommand: &str) {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    fs::write(home.join("system.toml"), DESCRIPTION).unwrap();
    let source = root().join("tests/e2e/small_systems.c");
    finish(
        Command::new("cc").args(["-O1", "-s", "-pthread", "-o"]).arg(home.join("node")).arg(source),
    )
    .expect_code(0);
    for Row { buggy, code, correct, faults, seeds } in ROWS {
        fs::write(home.join("campaign.toml"), faults).unwrap();
        let load = "--time-limit 2s --rate 300 --concurrency 8 --key-count 1 --recovery-timeout 5s";
        let with = |variant: &str, seed: u64| {
            run(
                home,
                &format!(
                    "{subcommand} campaign.toml --system . --option variant={variant} --seed \
                     {seed} {load}"
                ),
            )
        };
        search_seeds(20, &format!("{buggy} fails with {faults}"), |seed| {
            let finished = with(buggy, seed);
            if finished.code == Some(code) { Ok(()) } else { Err(finished) }
        });
        let controls = if IS_FULL_SIZE { seeds } else { 1 };
        for seed in 1..=controls {
            with(correct, seed).expect_code(0);
        }
    }
}

#[test]
#[requires("cc", "IPv6")]
fn real_nodes_find_each_bug_and_pass_each_control() {
    let _machine = lock_machine();
    expect_the_verdicts_of_the_table("test");
}

#[test]
#[requires("cc")]
fn the_simulator_finds_each_bug_and_passes_each_control() {
    expect_the_verdicts_of_the_table("sim");
}
