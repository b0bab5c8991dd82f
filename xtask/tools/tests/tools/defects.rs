//! Every defect's campaign ends invalid, with evidence in the report. `tests/leaks/runs.rs` checks
//! that the correct store is valid.

use std::fs;
use std::path::Path;

use crate::common::{ENVIRONMENT, Finished, USAGE, finish, lock_machine, names_in, root};
use crate::tools;
use serde_json::Value;

/// A defect that takes longer than this to detect counts as missed.
const BUDGET_S: f64 = 60.0;

/// Real runs are not deterministic, so a defect counts as missed only if this many seeds miss it.
const SEEDS: u64 = 3;

fn run(directory: &Path, arguments: &str) -> Finished {
    finish(&mut tools(directory, arguments))
}

/// Returns the names of the defects that have a campaign for real nodes.
fn with_campaign() -> Vec<String> {
    let directory = root().join("store/defects");
    let has_campaign = |file: &String| {
        let file: toml::Table = fs::read_to_string(directory.join(file)).unwrap().parse().unwrap();
        file.contains_key("real")
    };
    let files = names_in(&directory).into_iter().filter(has_campaign);
    let mut names: Vec<String> =
        files.map(|file| file.trim_end_matches(".toml").to_owned()).collect();
    names.sort_unstable();
    assert!(names.len() >= 30, "{names:?}");
    names
}

#[test]
fn every_file_is_listed() {
    let directory = tempfile::tempdir().unwrap();
    let listed = run(directory.path(), "defects --list --json").expect_code(0).json();
    let real = listed.as_array().unwrap().iter().filter(|row| row["has_real_campaign"] == true);
    let mut names: Vec<&str> = real.map(|row| row["defect"].as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, with_campaign());
}

#[test]
fn a_table_of_runs_that_failed_is_not_written() {
    let _machine = lock_machine();
    let directory = tempfile::tempdir().unwrap();
    let page = "before\n<!-- made by `cargo xtask defects`: begin -->\nold\n\
                <!-- made by `cargo xtask defects`: end -->\n";
    let file = directory.path().join("defects.md");
    fs::write(&file, page).unwrap();
    let arguments = "defects --seeds 1 --correct-store-runs 1 --json --markdown defects.md";
    let mut command = tools(directory.path(), arguments);
    let finished = finish(command.env("LABRYS_STORE_BINARY", "/nowhere/labrys-store"))
        .expect_code(ENVIRONMENT);
    let expected = format!("{} of the runs ended without a verdict", with_campaign().len() + 1);
    let table = finished.expect_words(&[&expected]).json();
    assert_eq!(fs::read_to_string(&file).unwrap(), page, "the old table must be kept");
    assert_eq!(table["false_alarms"], 0, "a run without a verdict raises no alarm");
}

#[test]
fn partial_tables_and_empty_selections_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    for arguments in [
        "--only follower-read --markdown defects.md",
        "--seeds 0 --no-correct-store",
        "--seeds 0 --correct-store-runs 0",
        "--no-correct-store --markdown defects.md",
        "--first-seed 18446744073709551615",
    ] {
        run(directory.path(), &format!("defects {arguments}"))
            .expect_one_clear_error(USAGE, &["--"]);
    }
}

#[test]
#[ignore = "takes many minutes: cargo xtask test --all"]
fn every_defect_is_found_within_its_budget_with_evidence_that_is_drawn() {
    let _machine = lock_machine();
    let directory = tempfile::tempdir().unwrap();
    let mut missed = with_campaign();
    missed.retain(|name| !(1..=SEEDS).any(|seed| is_found(name, seed, directory.path())));
    assert_eq!(missed, Vec::<String>::new(), "not found on any of {SEEDS} seeds");
}

/// Returns whether the campaign finds its defect in time. Asserts that the timeline marks the
/// violation.
fn is_found(name: &str, seed: u64, directory: &Path) -> bool {
    let arguments =
        format!("defects --only {name} --seeds 1 --first-seed {seed} --json --no-correct-store");
    let finished = run(directory, &arguments);
    let table: Value = serde_json::from_str(&finished.stdout).unwrap_or_default();
    let run = &table["defects"][0]["runs"][0];
    println!("{name}, seed {seed}: {run}");
    if run["validity"] != "invalid" {
        return false;
    }
    assert_eq!(
        finished.code,
        Some(0),
        "{name}: the defect was found, but the exit code is not 0: {finished:?}"
    );
    let seconds = run["detected_after_s"].as_f64().unwrap_or_else(|| panic!("{name}: {run:#}"));
    let timeline = Path::new(run["run_directory"].as_str().unwrap()).join("report/timeline.svg");
    let timeline = fs::read_to_string(timeline).unwrap();
    assert!(
        timeline.contains("lt-end-text"),
        "{name}: the timeline does not mark where it went wrong"
    );
    seconds <= BUDGET_S
}
