//! `valid` must mean valid: tests with histories whose verdicts are known, with disguised histories, and with the verdicts of runs. A
//! disguise changes how a history is written, for example by renaming a field. It may leave the history undecided, but must never
//! reverse its verdict.

mod common;

use std::fs;
use std::path::Path;

use common::{INVALID, UNKNOWN, finish, labrys, root, run};
use labrys_prerequisites::requires;
use labrys_seed::{Rng, Seed};
use rand::Rng as _;
use serde_json::{Value, json};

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
    let directory = root().join("../shared/cases/verdicts");
    let manifest = fs::read_to_string(directory.join("MANIFEST.tsv")).unwrap();
    for row in manifest.lines().skip(1) {
        let [file, options, codes, _] = row.split('\t').collect::<Vec<_>>()[..] else { panic!("{row}") };
        // The verdict must not depend on the speed of the machine.
        let finished = run(&directory, &format!("check {file} {options} --check-time-limit 1h"));
        assert!(codes.split(' ').any(|code| code.parse().ok() == finished.code), "{row}: {finished:?}");
    }
}

/// The kinds of objects in generated histories.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Object {
    Register,
    Counter,
    Set,
    List,
}

impl Object {
    /// Returns the result of a read after `updates`. If `is_preloaded` is set, the object held 900 before the updates.
    fn state(self, updates: &[i64], is_preloaded: bool) -> Value {
        let all: Vec<i64> = is_preloaded.then_some(900).into_iter().chain(updates.iter().copied()).collect();
        match self {
            Object::Register => json!(all.last()),
            Object::Counter => json!(all.iter().sum::<i64>()),
            Object::Set | Object::List => json!(all),
        }
    }

    /// Returns the records of three clients that take turns. If `is_valid` is false, the last read is wrong: it returns null if
    /// `is_lost` is set, and otherwise misses the last update.
    fn history(self, rng: &mut Rng, is_valid: bool, is_preloaded: bool, is_lost: bool) -> Vec<Value> {
        let update = ["write", "add", "add", "append"][self as usize];
        let (mut records, mut updates) = (Vec::new(), Vec::new());
        let length = rng.random_range(4..12);
        for position in 0..length {
            let is_last = position == length - 1;
            let mut record =
                json!({ "client": position % 3, "start": 10 * position, "end": 10 * position + 5 });
            // The first read fixes the initial state, so that no other initial state can explain the last read.
            if position == length - 2 || position > 0 && !is_last && rng.random_bool(0.5) {
                updates.push(position + 1);
                (record["op"], record["value"]) = (json!(update), json!(position + 1));
            } else {
                let seen = &updates[..updates.len() - usize::from(is_last && !is_valid)];
                let result = if is_last && !is_valid && is_lost {
                    Value::Null
                } else {
                    self.state(seen, is_preloaded)
                };
                (record["op"], record["result"]) = (json!("read"), result);
            }
            records.push(record);
        }
        records
    }
}

const DISGUISES: [&str; 7] = [
    "extra field",
    "other name",
    "null",
    "split by client",
    "split by time",
    "initial value",
    "numbers as text",
];

/// Writes a history with the given disguises into `directory`.
fn write_disguised(directory: &Path, rng: &mut Rng, object: Object, is_valid: bool, disguises: &[&str]) {
    let has = |disguise: &str| disguises.contains(&disguise);
    let mut records = object.history(rng, is_valid, has("initial value"), has("null"));
    let field = ["if_match", "trace", "found_at", "version", "ttl"][rng.random_range(0..5)];
    let (old, new) =
        [("result", "output"), ("client", "worker"), ("op", "cmd"), ("value", "val"), ("end", "return")]
            [rng.random_range(0..5)];
    let (cut, mut files) = (rng.random_range(1..records.len()), [const { String::new() }; 3]);
    for (position, record) in records.iter_mut().enumerate() {
        let record = record.as_object_mut().unwrap();
        if let Some(result) =
            record.get_mut("result").filter(|result| has("numbers as text") && result.is_number())
        {
            *result = json!(result.to_string());
        }
        if has("extra field") {
            record.insert(field.to_owned(), json!(position));
        }
        if let Some(value) = has("other name").then(|| record.remove(old)).flatten() {
            record.insert(new.to_owned(), value);
        }
        let file = if has("split by client") {
            position % 3
        } else {
            usize::from(has("split by time") && position >= cut)
        };
        files[file] += &format!("{}\n", json!(record));
    }
    for (name, content) in ["a", "b", "c"].into_iter().zip(files).filter(|(_, content)| !content.is_empty()) {
        write(&directory.join(format!("{name}.jsonl")), &content);
    }
}

/// Checks generated histories, first as they are and then disguised. Returns how many disguised histories still got the correct
/// verdict.
fn check_disguised(is_valid: bool) -> usize {
    let (right, wrong) = if is_valid { (0, INVALID) } else { (INVALID, 0) };
    let mut decided = 0;
    for number in 0..160 {
        let seed = Seed(39).fork_index(number);
        let rng = &mut seed.rng();
        let object = [Object::Register, Object::Counter, Object::Set, Object::List][number as usize % 4];
        let disguises: Vec<&str> =
            (0..1 + number % 3).map(|_| DISGUISES[rng.random_range(0..DISGUISES.len())]).collect();
        let directory = tempfile::tempdir().unwrap();
        let check = |name: &str, disguises: &[&str]| {
            write_disguised(
                &directory.path().join(name),
                &mut seed.fork("history").rng(),
                object,
                is_valid,
                disguises,
            );
            run(directory.path(), &format!("check {name} --model {}", format!("{object:?}").to_lowercase()))
        };
        check("plain", &[]).expect_code(right);
        let finished = check("disguised", &disguises);
        assert!(finished.code != Some(wrong), "seed {seed}, {object:?}, {disguises:?}: {finished:?}");
        decided += usize::from(finished.code == Some(right));
    }
    decided
}

#[test]
fn no_disguise_makes_an_invalid_history_valid() {
    assert!(check_disguised(false) > 20);
}

#[test]
fn no_disguise_makes_a_valid_history_invalid() {
    assert!(check_disguised(true) > 10);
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
        let simulated =
            run(directory.path(), &format!("sim {options} --seed 1 --time-limit 3s --nodes 3 --rate 30"));
        common::expect_same_verdict_from_check(&directory.path().join("labrys-runs/latest"));
        assert_eq!(run(directory.path(), "check labrys-runs").code, simulated.code, "{options}");
    }
}

#[test]
fn options_override_the_specification_of_a_run() {
    let directory = tempfile::tempdir().unwrap();
    run(
        directory.path(),
        "sim --workload list-append --consistency snapshot-isolation --seed 1 --time-limit 5s",
    )
    .expect_code(0);
    run(directory.path(), "check labrys-runs/latest --consistency serializable").expect_code(INVALID);
    fs::remove_file(directory.path().join("labrys-runs/latest/check.json")).unwrap();
    run(directory.path(), "check labrys-runs/latest")
        .expect_one_clear_error(common::USAGE, &["check.json is missing"]);
}

#[test]
fn every_output_shows_the_assumptions_and_what_was_not_checked() {
    let directory = tempfile::tempdir().unwrap();
    write(&directory.path().join("h.csv"), "client,op,value,etag,start,end\n0,read,7,a,0,1\n");
    let options = "--initial unknown --ignore-field etag --json --junit j.xml --sarif s.json --markdown m.md --report page";
    let finished = run(directory.path(), &format!("check h.csv {options}")).expect_code(0);
    assert_eq!(finished.json()[0]["verdict"]["spec"]["read"]["ignore_fields"], json!(["etag"]));
    let files = ["j.xml", "s.json", "m.md", "page/index.html"]
        .map(|file| fs::read_to_string(directory.path().join(file)).unwrap());
    for output in files.iter().chain([&finished.stdout, &finished.stderr]) {
        assert!(output.contains("it held 7") && output.contains("the ignored fields: etag"), "{output}");
    }
}

#[test]
fn the_command_of_each_reading_gives_its_verdict() {
    let directory = tempfile::tempdir().unwrap();
    write(&directory.path().join("my file.csv"), "client,op,val,start,end\n0,read,7,0,1\n");
    let undecided = finish(labrys(directory.path(), "check --field val=value --json").arg("my file.csv"))
        .expect_code(UNKNOWN)
        .json();
    let readings = undecided[0]["verdict"]["readings"].as_array().unwrap();
    assert_eq!(readings.len(), 2);
    for reading in readings {
        let words = shlex::split(reading["command"].as_str().unwrap()).unwrap();
        let decided = finish(labrys(directory.path(), "").args(&words[1..]).arg("--json")).json();
        assert_eq!(decided[0]["verdict"]["validity"], reading["validity"]);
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
