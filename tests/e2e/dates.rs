//! The simulated date: it does not follow the calendar, and a system is not blamed for it.

use std::fs;
use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::common::{ENVIRONMENT, INVALID, UNKNOWN, run};
use crate::services::project;

/// Returns a command that fails before now, as the check of a new certificate does.
fn needs_today() -> String {
    format!("[ $(date +%s) -ge {} ]", UNIX_EPOCH.elapsed().unwrap().as_secs())
}

fn date_of_latest(project: &Path) -> String {
    let text = fs::read_to_string(project.join("labrys-runs/latest/test.toml")).unwrap();
    text.parse::<toml::Table>().unwrap()["date"].as_str().unwrap().to_owned()
}

#[test]
fn the_date_follows_from_the_command_alone() {
    let campaign = "testbed = 'sim'\ncommand = ['false']";
    let project = project(&[("a.toml", campaign), ("waivers.toml", "")]);
    let project = project.path();
    for (line, date) in [
        ("sim a.toml --seed 7", "2027-01-01T00:00:00Z"),
        ("gate a.toml --test-count 1 --seed 20261121", "2026-11-22T00:00:00Z"),
        // This is how a gate's index repeats one of its runs.
        ("sim a.toml --seed 20261121000000", "2026-11-22T00:00:00Z"),
    ] {
        run(project, line).expect_code(INVALID);
        assert_eq!(date_of_latest(project), date, "{line}");
    }
}

#[test]
fn a_failure_that_only_the_default_date_causes_names_the_key() {
    let system = "start = ['sh', '-c', 'sh {system}/test.sh && touch ready && exec sleep 99']\n\
                  ready = ['test', '-e', '{directory}/ready']";
    let command = "testbed = 'sim'\ncommand = ['sh', 'test.sh']";
    let node = "testbed = 'sim'\nsystem = '.'\nnodes = 1\nworkload = 'none'\n\
                nemesis = ['pause=1s']\ntime-limit = '4s'";
    let project = project(&[("test.sh", &needs_today()), ("system.toml", system)]);
    let project = project.path();
    let key = ["date = \"tomorrow\""];
    for (campaign, code) in [(command, UNKNOWN), (node, ENVIRONMENT)] {
        fs::write(project.join("a.toml"), campaign).unwrap();
        run(project, "sim a.toml --seed 1").expect_code(code).expect_words(&key);
        if code == UNKNOWN {
            run(project, "check labrys-runs/latest").expect_code(code).expect_words(&key);
            let gate = "gate a.toml --test-count 1 --seed 20261121";
            run(project, gate).expect_code(code).expect_words(&key);
        }
        fs::write(project.join("a.toml"), format!("{campaign}\ndate = 'tomorrow'")).unwrap();
        run(project, "sim a.toml --seed 1").expect_code(0);
    }

    // A date that the user has chosen is part of the test.
    fs::write(project.join("a.toml"), format!("{command}\ndate = '2001-01-01T00:00:00Z'")).unwrap();
    run(project, "sim a.toml --seed 1").expect_code(INVALID);
}

#[test]
fn a_race_that_the_date_only_shifts_is_a_violation() {
    // With today's date it always passes, and with the default one for half of the seeds.
    let coin = "[ $(od -An -N1 -tu1 /dev/urandom) -lt 128 ]";
    let project = project(&[("test.sh", &format!("{} || {coin}", needs_today()))]);
    run(project.path(), "sim --test-count 20 -- sh test.sh").expect_code(INVALID);
}
