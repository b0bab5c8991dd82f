//! `valid` must mean valid: tests with histories whose verdicts are known, and with the verdicts of runs. `combinations/` has the generated
//! histories.

use std::fs;
use std::path::Path;

use labrys_prerequisites::requires;
use serde_json::json;

use crate::common::{INVALID, UNKNOWN, root, run};

fn write(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

#[test]
fn every_history_of_the_corpus_has_its_verdict() {
    let corpus = fs::read_to_string(root().join("tests/corpus/verdicts.txt")).unwrap();
    let lines: Vec<&str> = corpus.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let directory = tempfile::tempdir().unwrap();
    let (mut checked, mut wrong) = (0, Vec::new());
    for case in lines.chunk_by(|_, next| !next.starts_with("== ") && !next.starts_with("-- ")) {
        let (header, content) = (&case[0][3..], &case[1..]);
        if !content.is_empty() {
            write(&directory.path().join(header.split(' ').next().unwrap()), &(content.join("\n") + "\n"));
        }
        let Some((arguments, expected)) = header.split_once(" => ") else { continue };
        let (code, text) = expected.split_once(", ").unwrap_or((expected, ""));
        let finished = run(directory.path(), &format!("check {arguments}"));
        if finished.code != code.parse().ok() || !finished.printed().contains(text) {
            wrong.push(format!("{header}, but got {:?}:\n{}", finished.code, finished.printed()));
        }
        checked += 1;
    }
    assert!(wrong.is_empty() && checked > 80, "{} of {checked}:\n{}", wrong.len(), wrong.join("\n"));
}

#[requires("../shared/cases/verdicts")]
#[test]
fn external_corpus_cases_have_their_exit_codes() {
    expect_exit_codes("verdicts");
}

#[requires("../shared/cases/combinations")]
#[test]
fn external_corpus_combinations_have_their_exit_codes() {
    expect_exit_codes("combinations");
}

/// Checks the rows of a manifest in `../shared/cases`.
fn expect_exit_codes(cases: &str) {
    let directory = root().join("../shared/cases").join(cases);
    let manifest = fs::read_to_string(directory.join("MANIFEST.tsv")).unwrap();
    for row in manifest.lines().skip(1) {
        let [file, options, codes, _] = row.split('\t').collect::<Vec<_>>()[..] else { panic!("{row}") };
        // The verdict must not depend on the speed of the machine.
        let finished = run(&directory, &format!("check {file} {options} --check-time-limit 1h"));
        assert!(codes.split(' ').any(|code| code.parse().ok() == finished.code), "{row}: {finished:?}");
    }
}

#[test]
fn check_gives_the_verdict_of_a_simulated_run_of_every_workload() {
    // Skip the two workloads whose operations the reference store does not support.
    let names = labrys_workloads::WORKLOADS
        .iter()
        .map(|row| row.name)
        .filter(|name| !["kafka", "conditional-write"].contains(name));
    let workloads = names.map(|name| format!("--workload {name}"));
    let others = [
        "--workload list-append --consistency snapshot-isolation",
        "--workload register --defect local-leader-read --max-outage 1ms",
    ];
    for options in workloads.chain(others.map(str::to_owned)) {
        let directory = tempfile::tempdir().unwrap();
        let simulated = run(
            directory.path(),
            &format!("sim {options} --seed 1 --time-limit 1s --nodes 1 --nemesis none --rate 30"),
        );
        crate::common::expect_same_verdict_from_check(&directory.path().join("labrys-runs/latest"));
        assert_eq!(run(directory.path(), "check labrys-runs").code, simulated.code, "{options}");
    }
}

#[test]
fn options_override_the_specification_of_a_run() {
    let directory = tempfile::tempdir().unwrap();
    run(
        directory.path(),
        "sim --workload list-append --consistency snapshot-isolation --seed 1 --time-limit 500ms --nodes 1 --swarm false --nemesis none",
    )
    .expect_code(0);
    run(directory.path(), "check labrys-runs/latest --consistency serializable").expect_code(INVALID);
    fs::remove_file(directory.path().join("labrys-runs/latest/internal/check.json")).unwrap();
    run(directory.path(), "check labrys-runs/latest")
        .expect_one_clear_error(crate::common::USAGE, &["check.json is missing"]);
}

#[test]
fn every_output_shows_the_assumptions_and_what_was_not_checked() {
    let directory = tempfile::tempdir().unwrap();
    write(
        &directory.path().join("h.csv"),
        "client,op,value,etag,start,end\n0,read,7,a,0,1\n0,write,8,b,2,3\n",
    );
    let options = "--initial unknown --ignore-field etag --json --junit j.xml --markdown m.md --report page";
    let finished = run(directory.path(), &format!("check h.csv {options}")).expect_code(0);
    assert_eq!(finished.json()[0]["verdict"]["spec"]["read"]["ignore_fields"], json!(["etag"]));
    let files = ["j.xml", "m.md", "page/index.html"]
        .map(|file| fs::read_to_string(directory.path().join(file)).unwrap());
    for output in files.iter().chain([&finished.stdout, &finished.stderr]) {
        assert!(output.contains("it held 7") && output.contains("the ignored fields: etag"), "{output}");
    }
}

#[test]
fn the_limits_cover_reading() {
    let directory = tempfile::tempdir().unwrap();
    let make = "head -c 100000000 /dev/zero | tr '\\0' ' ' | gzip -1 > bomb.gz && mkfifo endless";
    assert!(
        std::process::Command::new("sh")
            .args(["-c", make])
            .current_dir(directory.path())
            .status()
            .unwrap()
            .success()
    );
    run(directory.path(), "check bomb.gz --memory-limit 16")
        .expect_one_clear_error(UNKNOWN, &["Raise --memory-limit"]);
    run(directory.path(), "check endless --check-time-limit 1s")
        .expect_one_clear_error(UNKNOWN, &["Raise --check-time-limit"]);
}
