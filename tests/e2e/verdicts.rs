//! `valid` must mean valid: tests with histories whose verdicts are known, and with the verdicts of
//! runs. `combinations/` has the generated histories.

use std::fs;
use std::path::Path;
use std::process::Command;

use labrys_prerequisites::requires;
use serde_json::json;

use crate::common::{Finished, INVALID, UNKNOWN, USAGE, binary, finish, root, run, search_seeds};

fn write(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

/// Runs a filter on `file`, and checks what it prints.
fn filtered(directory: &Path, filter: &str, file: &str, options: &str) -> Finished {
    write(&directory.join("filter.py"), filter);
    let pipeline = format!("python3 filter.py < {file} | \"$0\" check - {options}");
    finish(Command::new("sh").args(["-c", &pipeline]).arg(binary("labrys")).current_dir(directory))
}

const CORPUS_FILTER: &str = "import ast, csv, json, sys
lines = list(sys.stdin)
typed = lambda row: {name: int(cell) if cell.isdigit() else cell == 'true' or cell or None for \
    name, cell in row.items()}
history = list(map(json.loads, lines) if lines[0][0] == '{' else map(typed, csv.DictReader(lines)))
for r in history:
    STATEMENT
print(json.dumps(history))";

/// In each example, the last 2 is the result of a read that comes after writes of 1 and 2.
#[requires("python3")]
#[test]
fn each_documented_filter_tells_a_stale_read_from_a_correct_one() {
    let page = fs::read_to_string(root().join("docs/formats.md")).unwrap();
    let blocks = |language: &str| {
        page.split("```").filter_map(|block| block.strip_prefix(language)).collect::<Vec<_>>()
    };
    let inputs = blocks("jsonl\n");
    let filters = blocks("python\n");
    assert_eq!((inputs.len(), filters.len()), (4, 4));
    let directory = tempfile::tempdir().unwrap();
    for (input, filter) in inputs.into_iter().zip(filters) {
        let (before, after) = input.rsplit_once('2').unwrap();
        for (text, code) in
            [(input, 0), (&format!("{before}1{after}"), INVALID), (before, UNKNOWN), ("", UNKNOWN)]
        {
            write(&directory.path().join("h"), text);
            filtered(directory.path(), filter, "h", "").expect_code(code);
        }
    }
}

/// The read is stale only by a nanosecond, which a float would lose.
#[requires("python3")]
#[test]
fn the_skeleton_runs_only_once_each_blank_is_filled_in() {
    let rows = [
        ["put", "1", "1767000000.1"],
        ["put", "2", "1767000001.000000001"],
        ["get", "1", "1767000001.000000002"],
    ];
    let objects = rows.map(|[f, v, t]| format!(r#"{{"verb": "{f}", "v": {v}, "t": {t}}}"#));
    let lines = objects.join("\n");
    let array = objects.join(",");
    let table = format!("verb\tv\tt\n{}\n", rows.map(|row| row.join("\t")).join("\n"));
    let directory = tempfile::tempdir().unwrap();
    for text in [
        lines.replace(", ", ",\n"),
        lines,
        format!("[{array}]"),
        format!(r#"{{"faults": [{{}}], "run": {{"calls": [{array}]}}}}"#),
        table,
    ] {
        write(&directory.path().join("h"), &text);
        let refusal = run(directory.path(), "check h")
            .expect_code(USAGE)
            .expect_words(&["Labrys needs", r#"r["verb"]: "put", "get""#]);
        let mut filter = refusal.stderr[refusal.stderr.find("import ").unwrap()..].to_owned();
        for answer in [
            "None",
            "r['verb']",
            "'x'",
            "r['v'] if r['verb'] == 'put' else None",
            "r['v'] if r['verb'] == 'get' else None",
            "'ok'",
            "r['t']",
            "r['t']",
        ] {
            filtered(directory.path(), &filter, "h", "")
                .expect_code(UNKNOWN)
                .expect_words(&["SyntaxError"]);
            filter = filter.replacen('?', answer, 1);
        }
        filtered(directory.path(), &filter, "h", "").expect_code(INVALID);
    }
}

#[requires("python3")]
#[test]
fn every_history_of_the_corpus_has_its_verdict() {
    let corpus = fs::read_to_string(root().join("tests/corpus/verdicts.txt")).unwrap();
    let lines: Vec<&str> =
        corpus.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let directory = tempfile::tempdir().unwrap();
    let mut checked = 0;
    let mut wrong = Vec::new();
    for case in lines.chunk_by(|_, next| !next.starts_with("== ") && !next.starts_with("-- ")) {
        let header = &case[0][3..];
        let content = &case[1..];
        if !content.is_empty() {
            write(
                &directory.path().join(header.split(' ').next().unwrap()),
                &(content.join("\n") + "\n"),
            );
        }
        let Some((arguments, expected)) = header.split_once(" => ") else { continue };
        let (code, text) = expected.split_once(", ").unwrap_or((expected, ""));
        let finished = match arguments.split_once(" | ") {
            None => run(directory.path(), &format!("check {arguments}")),
            Some((arguments, statement)) => {
                let (file, options) = arguments.split_once(' ').unwrap_or((arguments, ""));
                filtered(
                    directory.path(),
                    &CORPUS_FILTER.replace("STATEMENT", statement),
                    file,
                    options,
                )
            }
        };
        if finished.code != code.parse().ok() || !finished.printed().contains(text) {
            wrong.push(format!("{header}, but got {:?}:\n{}", finished.code, finished.printed()));
        }
        checked += 1;
    }
    assert!(
        wrong.is_empty() && checked > 80,
        "{} of {checked}:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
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
    let sim = "sim --workload list-append --consistency snapshot-isolation --time-limit 500ms \
               --nodes 1 --swarm false --nemesis none";
    search_seeds(20, "a history that is not serializable", |seed| {
        run(directory.path(), &format!("{sim} --seed {seed}")).expect_code(0);
        run(directory.path(), "check labrys-runs/latest --consistency serializable").if_invalid()
    });
    fs::remove_file(directory.path().join("labrys-runs/latest/internal/check.json")).unwrap();
    run(directory.path(), "check labrys-runs/latest")
        .expect_one_clear_error(USAGE, &["check.json is missing"]);
}

#[test]
fn every_output_shows_the_assumptions_and_what_was_not_checked() {
    let directory = tempfile::tempdir().unwrap();
    write(
        &directory.path().join("h.csv"),
        "client,op,value,etag,start,end\n0,read,7,a,0,1\n0,write,8,b,2,3\n0,read,8,b,4,5\n",
    );
    let options =
        "--initial unknown --ignore-field etag --json --junit j.xml --markdown m.md --report page";
    let finished = run(directory.path(), &format!("check h.csv {options}")).expect_code(0);
    assert_eq!(finished.json()[0]["verdict"]["spec"]["read"]["ignore_fields"], json!(["etag"]));
    let files = ["j.xml", "m.md", "page/index.html"]
        .map(|file| fs::read_to_string(directory.path().join(file)).unwrap());
    for output in files.iter().chain([&finished.stdout, &finished.stderr]) {
        assert!(
            output.contains("it held 7") && output.contains("the ignored fields: etag"),
            "{output}"
        );
    }
}

#[test]
fn the_limits_cover_reading() {
    let directory = tempfile::tempdir().unwrap();
    let make = "head -c 100000000 /dev/zero | tr '\\0' ' ' | gzip -1 > bomb.gz && mkfifo endless";
    assert!(
        Command::new("sh")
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
