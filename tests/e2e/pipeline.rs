//! Results for CI: result files, GitHub annotations, the GitHub action and the release workflow.
//! See `docs/ci.md`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use labrys_prerequisites::requires;

use crate::common::{
    ENVIRONMENT, INVALID, USAGE, finish, labrys, names_in, path_with_labrys, root, run,
};

/// Writes a valid history, an invalid history, and a file that is not a history.
fn write_histories(directory: &Path) {
    let history = |last: u64| {
        format!(
            "client,op,value,result,start,end\n0,write,7,,0,10\n0,write,8,,20,30\n\
             1,read,,{last},40,50\n"
        )
    };
    fs::write(directory.join("valid.csv"), history(8)).unwrap();
    fs::write(directory.join("invalid.csv"), history(7)).unwrap();
    fs::write(directory.join("broken.edn"), "{:process 0, :type :begin}").unwrap();
}

const CHECK_ALL: &str = "check valid.csv invalid.csv broken.edn --files separate --json";

#[test]
fn several_files_are_several_suites_in_every_format() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    write_histories(directory);
    let files = "--junit results/junit.xml --markdown results.md";
    let rows = run(directory, &format!("{CHECK_ALL} {files}")).expect_code(USAGE).json();
    let has_verdict: Vec<bool> =
        rows.as_array().unwrap().iter().map(|row| row.get("verdict").is_some()).collect();
    assert_eq!(has_verdict, [true, true, false]);

    let junit = fs::read_to_string(directory.join("results/junit.xml")).unwrap();
    for part in [
        "name=\"valid.csv: linearizable\"></testcase>",
        "name=\"invalid.csv: linearizable\"><failure type=\"invalid\" message=\"Stale read: #4",
        "name=\"broken.edn: no verdict\"><error type=\"environment\"",
    ] {
        assert!(junit.contains(part), "no `{part}` in:\n{junit}");
    }

    let markdown = fs::read_to_string(directory.join("results.md")).unwrap();
    assert!(markdown.starts_with("### ✗ INVALID: invalid.csv\n"), "{markdown}");
    assert!(markdown.contains("\n- **valid.csv**: linearizable"), "{markdown}");
}

#[test]
fn an_unwritable_file_blocks_no_other_file_and_hides_no_violation() {
    let directory = tempfile::tempdir().unwrap();
    write_histories(directory.path());
    // A path below a regular file cannot be created.
    let files = "--junit valid.csv/junit.xml --markdown results.md";
    for (history, code) in [("valid.csv", ENVIRONMENT), ("invalid.csv", INVALID)] {
        run(directory.path(), &format!("check {history} {files}"))
            .expect_code(code)
            .expect_words(&["valid.csv/junit.xml: "]);
        let markdown = fs::read_to_string(directory.path().join("results.md")).unwrap();
        assert!(markdown.contains(history), "{markdown}");
    }
}

#[test]
fn github_gets_annotations_and_a_summary_and_nothing_else_changes() {
    let directory = tempfile::tempdir().unwrap();
    write_histories(directory.path());
    let summary = directory.path().join("summary.md");
    fs::write(&summary, "of an earlier command\n").unwrap();
    let mut check = labrys(directory.path(), CHECK_ALL);
    let elsewhere = finish(check.env("GITHUB_STEP_SUMMARY", &summary)).expect_code(USAGE);
    assert!(!elsewhere.stderr.contains("::error"), "{}", elsewhere.stderr);
    assert_eq!(fs::read_to_string(&summary).unwrap(), "of an earlier command\n");

    let on_github = finish(check.env("GITHUB_ACTIONS", "true")).expect_code(USAGE);
    let annotations: Vec<&str> =
        on_github.stderr.lines().filter(|line| line.starts_with("::")).collect();
    assert_eq!(annotations.len(), 2, "{annotations:?}");
    let first = "::error title=✗ INVALID%3A invalid.csv::Stale read: #4 read 7";
    assert!(annotations[0].starts_with(first), "{annotations:?}");
    assert_eq!(on_github.json().as_array().map(Vec::len), Some(3), "only JSON on standard output");
    let summary = fs::read_to_string(&summary).unwrap();
    assert!(
        summary.starts_with("of an earlier command\n### ✗ INVALID: invalid.csv\n"),
        "{summary}"
    );
}

#[test]
fn junit_has_every_real_run_and_environment_failures() {
    let directory = tempfile::tempdir().unwrap();
    let options = "--swarm false --nodes 1 --time-limit 1s --nemesis none --seed 7 --test-count 2 \
        --junit junit.xml";
    let mut test = labrys(directory.path(), &format!("test {options}"));
    let mut junit = |code: i32| {
        finish(&mut test).expect_code(code);
        test.env("LABRYS_STORE_BINARY", "/nowhere/labrys-store");
        fs::read_to_string(directory.path().join("junit.xml")).unwrap()
    };
    let valid = junit(0);
    for name in ["labrys-store: seed 7", "labrys-store: seed 8"] {
        assert!(valid.contains(&format!("name=\"{name}\"></testcase>")), "{valid}");
    }
    let failed = junit(ENVIRONMENT);
    assert!(
        failed.contains("<error type=\"environment\"") && failed.contains("/nowhere/labrys-store"),
        "{failed}"
    );
    let left = names_in(directory.path().join("labrys-runs")).into_iter();
    let left: Vec<String> = left
        .filter(|name| {
            !["labrys-store", "latest", "index.html", ".reached.jsonl", ".gitignore"]
                .contains(&name.as_str())
        })
        .collect();
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn each_run_of_a_series_has_its_cases_and_its_report() {
    let directory = tempfile::tempdir().unwrap();
    let options =
        "--swarm false --nodes 1 --nemesis none --time-limit 1s --rate 50 --max-outage 1ms";
    run(directory.path(), &format!("sim --test-count 2 --keep-going --junit junit.xml {options}"))
        .expect_code(INVALID);
    let junit = fs::read_to_string(directory.path().join("junit.xml")).unwrap();
    assert_eq!(junit.matches("<failure ").count(), 2, "{junit}");
    for seed in [1, 2] {
        assert!(junit.contains(&format!("Z-{seed}/report/index.html")), "{junit}");
    }
}

fn page() -> String {
    fs::read_to_string(root().join("docs/ci.md")).unwrap()
}

#[test]
fn every_command_in_ci_md_parses() {
    let page = page();
    let code = page.split("\n```").skip(1).step_by(2).flat_map(str::lines);
    let commands = code.filter_map(|line| {
        // A Jenkinsfile quotes its commands.
        let words = line.split_whitespace().map(|word| word.trim_matches('\''));
        let mut words = words.skip_while(|word| *word != "labrys" && !word.ends_with("bin/labrys"));
        words.next()?;
        Some(words.collect::<Vec<_>>().join(" ")).filter(|arguments| !arguments.is_empty())
    });
    let commands: Vec<String> = commands.collect();
    assert_eq!(
        commands.len(),
        6,
        "two for own tests, one for each kind of pipeline, and one for a container: {commands:?}"
    );
    let directory = tempfile::tempdir().unwrap();
    // `--help` succeeds only if the preceding arguments parse.
    let try_out = |arguments: &str| run(directory.path(), &format!("{arguments} --help"));
    try_out("test --nodez 3").expect_code(USAGE);
    try_out("test --time-limit soon").expect_code(USAGE);
    for arguments in commands {
        try_out(&arguments).expect_code(0);
    }
}

const RELEASE: &str = ".github/workflows/release.yml";

/// Returns a command that runs the script of the step `name` in the workflow `file`, with the shell
/// options that GitHub uses.
fn step(file: &str, name: &str) -> Command {
    let text = fs::read_to_string(root().join(file)).unwrap();
    let (_, rest) = text.split_once(&format!("- name: {name}\n")).expect(name);
    let (_, script) = rest.split_once("run: |\n").expect(name);
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let least = indentation(script);
    let lines: Vec<&str> = script.lines().take_while(|line| indentation(line) >= least).collect();
    let mut command = Command::new("bash");
    command.args(["-eo", "pipefail", "-c", &lines.join("\n")]);
    command
}

#[test]
fn only_the_version_in_the_manifest_can_be_released() {
    let compare = |version: &str| {
        let mut script = step(RELEASE, "Compare the tag with the version in Cargo.toml");
        finish(script.current_dir(root()).env("GITHUB_REF_NAME", format!("v{version}"))).code
    };
    assert_eq!(compare(env!("CARGO_PKG_VERSION")), Some(0));
    assert_eq!(compare("0.0.0"), Some(1));
}

#[requires("curl")]
#[test]
fn the_action_takes_the_programs_of_a_release_and_builds_them_if_there_is_none() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let write = |file: &str, text: &str| {
        let file = directory.join(file);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, text).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
    };
    // Use stand-ins for GitHub, the Rust toolchain and the binaries, because a real build would
    // take minutes.
    write("labrys-1/bin/labrys", "released");
    write("labrys-1/bin/labrys-store", "released");
    write("bin/rustup", "#!/bin/sh");
    let build =
        "cd $CARGO_TARGET_DIR/release && printf built > labrys && printf built > labrys-store";
    write("bin/cargo", &format!("#!/bin/sh\n{build}"));
    let release = directory.join("OWNER/labrys/releases/download/v1");
    fs::create_dir_all(&release).unwrap();
    let archive = release.join(format!("labrys-1-{}-linux.tar.gz", std::env::consts::ARCH));
    finish(Command::new("tar").arg("-czf").arg(archive).arg("labrys-1").current_dir(directory))
        .expect_code(0);

    let path = format!("{}:{}", directory.join("bin").display(), std::env::var("PATH").unwrap());
    for (reference, expected) in [("v1", "released"), ("main", "built")] {
        let temporary = directory.join(reference);
        fs::create_dir_all(temporary.join("target/release")).unwrap();
        let mut get = step("action.yml", "Get the programs");
        get.env("GITHUB_SERVER_URL", format!("file://{}", directory.display()));
        get.env("REPOSITORY", "OWNER/labrys")
            .env("REF", reference)
            .env("GITHUB_ACTION_PATH", directory);
        get.env("RUNNER_TEMP", &temporary).env("CARGO_TARGET_DIR", temporary.join("target"));
        finish(get.env("PATH", &path)).expect_code(0);
        for program in ["labrys", "labrys-store"] {
            let program = temporary.join("labrys").join(program);
            assert_eq!(fs::read_to_string(&program).unwrap(), expected, "{}", program.display());
        }
    }
}

#[requires("python3")]
#[test]
fn a_project_that_follows_ci_md_gets_a_failed_job_until_its_bug_is_fixed() {
    let directory = tempfile::tempdir().unwrap();
    let project = directory.path();
    for file in ["register.py", "test_register.py"] {
        fs::copy(root().join("tests/sample").join(file), project.join(file)).unwrap();
    }
    let job = |steps: &str| {
        let mut job = Command::new("sh");
        job.args(["-e", "-c", steps]).current_dir(project).env("LABRYS", root());
        finish(job.env("PATH", path_with_labrys()).env_remove("GITHUB_ACTIONS"))
    };
    let page = page();
    let steps = page.split("```sh\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let words = [
        "✗ INVALID  history.jsonl",
        " read: #",
        "operations alone are not linearizable",
        "├─",
        " of history.jsonl.",
    ];
    // The seed decides the anomaly: with some, the read finds nothing at all.
    let seeded = steps.replace("test_register.py", "test_register.py 2");
    job(&seeded).expect_code(INVALID).expect_words(&words);
    let junit = fs::read_to_string(project.join("labrys.xml")).unwrap();
    assert!(junit.contains("<failure type=\"invalid\""), "{junit}");
    assert!(project.join("labrys-report/index.html").exists());

    // The bug: a read asks only one replica, which may have missed the last write.
    let register = fs::read_to_string(project.join("register.py")).unwrap().replace("[:1]", "");
    fs::write(project.join("register.py"), &register).unwrap();
    job(steps).expect_code(0);

    // A bug that needs concurrent operations: a read skips the write-back, so a later read can
    // return an older value.
    const WRITE_BACK: &str =
        "        for replica in self.majority():\n            await replica.put(version, value)\n";
    assert!(register.contains(WRITE_BACK), "{register}");
    fs::write(project.join("register.py"), register.replace(WRITE_BACK, "")).unwrap();
    job("python3 test_register.py 1; labrys check history.jsonl --initial nil")
        .expect_code(INVALID);
}
