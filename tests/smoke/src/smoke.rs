//! The last tests of `cargo test`: the built program runs the reference store in the simulator.
//!
//! They are the only tests of the first tier that some machines cannot run, so they probe the
//! machine each time, and end by saying what was not tested. Run them alone with
//! `cargo test smoke::`, because `-p` or `--test` would not rebuild the program.

#[path = "../../common/mod.rs"]
mod common;
mod machine;

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use common::{INVALID, check_of, expect_effects, expect_same_verdict_from_check, run, verdict};
use libtest_mimic::{Arguments, Trial};

/// The name and the body of each test, which gets an empty directory.
const TESTS: [(&str, fn(&Path)); 3] = [
    ("smoke::a_defective_store_is_caught_and_the_run_replays", defective_store),
    ("smoke::a_correct_store_is_valid_under_faults", correct_store),
    ("smoke::a_gate_fails_only_for_the_campaign_with_a_violation", gate),
];

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let obstacle = machine::check_simulator().err();
    let trials = TESTS.map(|(name, test)| {
        let trial = Trial::test(name, move || {
            test(tempfile::tempdir()?.path());
            Ok(())
        });
        trial.with_ignored_flag(obstacle.is_some())
    });
    let conclusion = libtest_mimic::run(&arguments, trials.into());
    if !arguments.list && arguments.filter.is_none() {
        println!(
            "Tests of real clusters, other systems, ssh and the browser are not part of `cargo \
             test`."
        );
        println!(
            "`cargo xtask test` runs them too, and installs what they need with sudo apt-get.\n"
        );
    }
    if let Some(obstacle) = obstacle
        && conclusion.num_ignored > 0
    {
        println!("NOT RUN, because this machine cannot run the simulator:");
        for (name, _) in TESTS {
            println!("    {name}");
        }
        println!("{obstacle}\nThen repeat them with `cargo test smoke::`.\n");
    }
    conclusion.exit_code()
}

const FAULTS: &str = "
swarm = false
nodes = 3
concurrency = 6
key-count = 1
rate = 100.0
time-limit = '2s'
faults = [
    { at-ms = 100, duration-ms = 900, kind = 'partition', shape = { apart = 'n1' } },
    { at-ms = 1100, duration-ms = 200, kind = 'pause', target = 'n2' },
    { at-ms = 1500, duration-ms = 200, kind = 'kill', target = 'n3' },
]";

fn correct_store(home: &Path) {
    fs::write(home.join("faults.toml"), FAULTS).unwrap();
    let directory = run(home, "sim faults.toml --seed 1 --json").expect_code(0).run_directory();
    expect_effects(&directory, &["partition", "pause", "kill"]);
    expect_same_verdict_from_check(&directory);
}

fn defective_store(home: &Path) {
    fs::write(home.join("faults.toml"), FAULTS).unwrap();
    // The series stops at the first violation. The later seeds are there in case a change shifts
    // the schedule.
    run(home, "sim faults.toml --defect follower-read --seed 1 --test-count 20 --jobs 1")
        .expect_code(INVALID);
    let directory = home.join("labrys-runs/latest");
    assert_eq!(check_of(&verdict(&directory), "linearizable")["validity"], "invalid");
    assert!(directory.join("report/index.html").is_file());
    expect_same_verdict_from_check(&directory);
    run(home, "sim labrys-runs/latest/test.toml")
        .expect_code(INVALID)
        .expect_words(&["replayed: identical"]);
}

fn gate(home: &Path) {
    let campaign = "testbed = 'sim'\nswarm = false\nnodes = 1\nconcurrency = 2\n\
        time-limit = '500ms'\nrate = 100.0\nnemesis = ['none']";
    // Every run exceeds this limit, in virtual time.
    let gate = format!(
        "[campaigns.correct]\n{campaign}\n[campaigns.strict]\n{campaign}\nmax-outage = '1ms'"
    );
    fs::write(home.join("gate.toml"), gate).unwrap();
    let report =
        run(home, "gate gate.toml --seed 2 --test-count 1 --json").expect_code(INVALID).json();
    let campaigns = &report["summary"]["campaigns"];
    assert_eq!(campaigns["correct"]["valid"], 1, "{report:#}");
    assert_eq!(campaigns["strict"]["new_violations"], 1, "{report:#}");
}
