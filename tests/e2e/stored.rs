//! What earlier versions of Labrys have stored still opens, and what later ones store is refused.
//! The oracle is the verdict that each sample holds.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use walkdir::WalkDir;

use crate::common::{INVALID, UNKNOWN, USAGE, finish, labrys, root, run, verdict};
use crate::serve::{request, serve};

const FOLLOW_UPS: &str = "follow-ups.tar.gz";

/// Unpacks the archive `name` of each version that has one.
fn samples(name: &str) -> Vec<(String, TempDir)> {
    let mut samples = Vec::new();
    for version in fs::read_dir(root().join("tests/stored")).unwrap() {
        let version = version.unwrap();
        let archive = version.path().join(name);
        if archive.exists() {
            let directory = tempfile::tempdir().unwrap();
            finish(Command::new("tar").arg("-xf").arg(archive).current_dir(&directory))
                .expect_code(0);
            samples.push((version.file_name().into_string().unwrap(), directory));
        }
    }
    assert!(!samples.is_empty());
    samples
}

fn projects() -> Vec<(String, TempDir)> {
    samples("project.tar.gz")
}

fn earliest_project() -> TempDir {
    projects().into_iter().find(|(version, _)| version == "554f3b77").unwrap().1
}

/// Returns the runs below `directory` that have a history and a verdict.
fn runs(directory: &Path) -> Vec<PathBuf> {
    let paths = WalkDir::new(directory).into_iter().map(|entry| entry.unwrap());
    let runs: Vec<_> = paths
        .filter(|entry| entry.file_name() == "verdict.json")
        .map(|entry| entry.path().parent().unwrap().to_owned())
        .filter(|run| run.join("history.jsonl").exists() || run.join("first-run").exists())
        .filter(|run| !run.ends_with("first-run"))
        .collect();
    assert!(!runs.is_empty(), "{} has no runs", directory.display());
    runs
}

fn stored_code(run: &Path) -> i32 {
    match verdict(run)["validity"].as_str().unwrap() {
        "valid" => 0,
        "invalid" => INVALID,
        _ => UNKNOWN,
    }
}

#[test]
fn every_stored_run_is_reported_checked_and_healed_with_its_verdict() {
    for (version, sample) in
        projects().into_iter().chain(["more.tar.gz", FOLLOW_UPS].into_iter().flat_map(samples))
    {
        let here = sample.path();
        for stored in runs(here) {
            eprintln!("{version}: {}", stored.display());
            let code = stored_code(&stored);
            finish(labrys(here, "report").arg(&stored)).expect_code(code);
            if !stored.starts_with(here.join("edited")) {
                finish(labrys(here, "check").arg(&stored)).expect_code(code);
            }
            finish(labrys(here, "heal").arg(&stored)).expect_code(0);
        }
    }
}

#[test]
fn a_recorded_history_and_a_gate_of_other_campaigns_open() {
    for (_, sample) in samples("more.tar.gz") {
        let here = sample.path();
        run(here, "check recorded/history.jsonl.gz --model register --initial nil")
            .expect_code(INVALID);
        run(here, "gate merge gate").expect_code(UNKNOWN).expect_words(&["liar", "lost"]);
    }
}

#[test]
fn stored_runs_are_served() {
    for (_, sample) in projects() {
        let out = sample.path().join("labrys-runs");
        let (_server, address) = serve(sample.path());
        let page = |path: &str| {
            let (status, body) = request(&address, &format!("GET /{path}"), &address);
            assert_eq!(status, 200, "{path}");
            String::from_utf8(body).unwrap()
        };
        let index = page("");
        for stored in runs(&out) {
            let path = stored.strip_prefix(&out).unwrap().to_str().unwrap().to_owned();
            assert!(index.contains(&path), "{path} is not listed");
            let validity = verdict(&stored)["validity"].as_str().unwrap().to_owned();
            assert!(page(&format!("-/live/{path}")).to_lowercase().contains(&validity));
        }
    }
}

#[test]
fn stored_shards_are_merged_and_a_stored_series_is_resumed() {
    for (_, sample) in projects() {
        let here = sample.path();
        run(here, "gate merge shard-1 shard-2")
            .expect_code(0)
            .expect_words(&["forgets/linearizable/vanished-object"]);
        let resumed = "sim kill.toml --seed 1 --test-count 3 --jobs 1 --out series --resume";
        run(here, resumed).expect_code(0).expect_words(&["resuming; runs so far: 1", "3 valid"]);
    }
}

#[test]
fn a_sweep_that_was_killed_is_unknown_in_every_version() {
    let sweeps = projects().into_iter().chain(samples(FOLLOW_UPS));
    let sweeps: Vec<_> =
        sweeps.filter(|(_, sample)| sample.path().join("service").exists()).collect();
    assert!(sweeps.len() >= 2);
    for (_, sample) in sweeps {
        for command in ["check", "report"] {
            run(sample.path(), &format!("{command} labrys-runs/swept")).expect_code(0);
            run(sample.path(), &format!("{command} labrys-runs/unfinished")).expect_code(UNKNOWN);
        }
    }
}

#[test]
fn a_campaign_that_names_no_faults_is_resumed_as_it_began() {
    let (_, sample) = samples(FOLLOW_UPS).remove(0);
    let here = sample.path();
    for line in ["sim open.toml --out series", "gate gate.toml --out gate"] {
        run(here, &format!("{line} --test-count 2 --seed 1 --jobs 1 --resume"))
            .expect_code(0)
            .expect_words(&["resuming; runs so far: 1"]);
    }
    let faults_of = |run: &PathBuf| {
        let text = fs::read_to_string(run.join("test.toml")).unwrap();
        text.parse::<toml::Table>().unwrap()["nemesis"].clone()
    };
    let faults: Vec<_> = runs(&here.join("series")).iter().map(faults_of).collect();
    assert!(faults.len() >= 2 && faults.iter().all(|kinds| *kinds == faults[0]), "{faults:?}");
    let campaign = fs::read_to_string(here.join("gate/open/campaign.toml")).unwrap();
    assert!(campaign.contains("swarm = false"), "{campaign}");
}

#[test]
fn a_run_of_another_version_is_repeated_and_labrys_says_so() {
    let sample = earliest_project();
    let here = sample.path();
    let invalid = &runs(&here.join("labrys-runs/invalid"))[0];
    // The seed gives another run now. With short-lived keys, no later write hides its loss.
    finish(labrys(here, "sim --ops-per-key 4").arg(invalid.join("test.toml")))
        .expect_code(INVALID)
        .expect_words(&["the version differs", "run format 1"]);
    // Its kinds of faults have had another prefix.
    let default = &runs(&here.join("labrys-runs/default"))[0];
    finish(labrys(here, "sim --time-limit 1s --nemesis none").arg(default.join("test.toml")))
        .expect_code(0);
}

/// Sets `field` to 99 in the first JSON value of a file.
fn make_newer(file: &Path, field: &str) {
    let text = fs::read_to_string(file).unwrap();
    let mut values = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
    let mut first = values.next().unwrap().unwrap();
    first[field] = 99.into();
    fs::write(file, format!("{first}{}", &text[values.byte_offset()..])).unwrap();
}

#[test]
fn a_newer_version_of_each_format_is_refused_by_name() {
    let sample = earliest_project();
    let here = sample.path();
    let refused = |command: &mut Command, what: &str| {
        let finished = finish(command).expect_words(&[what, "version 99"]);
        assert!(finished.code >= Some(USAGE), "{}", finished.printed());
    };
    let stored = &runs(&here.join("labrys-runs/valid"))[0];
    for (file, field, command, what) in [
        ("verdict.json", "schema", "report", "this verdict"),
        ("history.jsonl", "labrys-history", "check", "the history"),
        ("internal/nemesis-journal.jsonl", "schema", "heal", "this journal"),
    ] {
        make_newer(&stored.join(file), field);
        refused(labrys(here, command).arg(stored), what);
    }

    fs::write(stored.join("internal/version.json"), r#"{"schema":99}"#).unwrap();
    for command in ["check", "report", "heal", "shrink"] {
        refused(labrys(here, command).arg(stored), "this run directory");
    }
    refused(labrys(here, "sim").arg(stored.join("test.toml")), "this run directory");

    make_newer(&here.join("shard-1/gate.json"), "schema");
    refused(&mut labrys(here, "gate merge shard-1 shard-2"), "gate.json");

    fs::write(here.join("series/.db.00000000.jsonl"), "{\"schema\":99}\n").unwrap();
    refused(
        &mut labrys(here, "sim kill.toml --test-count 2 --out series --resume --seed 7"),
        "this progress file",
    );
}
