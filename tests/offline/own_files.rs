//! Where Labrys chooses the name of a file, it replaces only one that it wrote. A report that
//! cannot be written hides no violation.

use std::fs;

use crate::common::{ENVIRONMENT, INVALID, names_in, run};

const WRITES: &str = "client,op,value,result,start,end\n0,write,7,,0,10\n0,write,8,,20,30\n";

fn with_histories() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("stale.csv"), format!("{WRITES}1,read,,7,40,50\n")).unwrap();
    fs::write(directory.path().join("fresh.csv"), format!("{WRITES}1,read,,8,40,50\n")).unwrap();
    directory
}

#[test]
fn a_report_replaces_an_earlier_one_and_nothing_else() {
    let directory = with_histories();
    let directory = directory.path();
    fs::create_dir(directory.join("docs")).unwrap();
    fs::write(directory.join("docs/clock.svg"), "<svg>mine</svg>").unwrap();
    run(directory, "check fresh.csv --report docs").expect_code(0);
    let checked = run(directory, "check stale.csv --report docs").expect_code(INVALID);
    assert!(!checked.stderr.contains("warning"), "{}", checked.stderr);
    assert_eq!(fs::read(directory.join("docs/clock.svg")).unwrap(), b"<svg>mine</svg>");

    for name in ["index.html", "timeline.svg", "rate.svg"] {
        let report = directory.join(format!("with-{name}"));
        fs::create_dir(&report).unwrap();
        fs::write(report.join(name), "mine").unwrap();
        run(directory, &format!("check stale.csv --report with-{name}"))
            .expect_code(INVALID)
            .expect_words(&["Stale read", "not written by Labrys"]);
        run(directory, &format!("check fresh.csv --report with-{name}")).expect_code(ENVIRONMENT);
        assert_eq!(names_in(&report), [name]);
        assert_eq!(fs::read(report.join(name)).unwrap(), b"mine");
    }
}

#[test]
fn a_violation_exits_with_1_whichever_file_cannot_be_written() {
    let directory = with_histories();
    for option in ["--report", "--counterexamples", "--junit", "--markdown"] {
        run(directory.path(), &format!("check stale.csv {option} fresh.csv/below"))
            .expect_code(INVALID)
            .expect_words(&["INVALID", "fresh.csv/below"]);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn other_commands_stop_at_a_file_of_the_user_before_they_run_anything() {
    let cases = [
        ("man .", "labrys.1"),
        ("gate gate.toml --out .", "gate.json"),
        ("gate gate.toml --out .", "db/campaign.toml"),
        ("shrink --seed 1", "shrunk.toml"),
        ("shrink --seed 1", "shrunk.trials.jsonl"),
    ];
    for (command, name) in cases {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let gate = "test-count = 1\n[campaigns.db]\ntestbed = 'sim'";
        fs::write(directory.join("gate.toml"), gate).unwrap();
        fs::create_dir(directory.join("db")).unwrap();
        fs::write(directory.join(name), "# mine").unwrap();
        let finished = run(directory, command).expect_words(&[name, "not written by Labrys"]);
        assert!(finished.code >= Some(crate::common::USAGE), "{}", finished.printed());
        assert_eq!(fs::read(directory.join(name)).unwrap(), b"# mine");
    }
}
