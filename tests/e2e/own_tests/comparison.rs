//! A runner behaves as if Labrys were not there: a suite ends alike with and without a cluster.

use std::fs;

use labrys_prerequisites::requires;
use regex::Regex;

use super::project::{Language, Project};
use crate::common::*;

/// Returns the exit code, the outcome of each test, the counts and the coverage of a session.
/// Without a `scope`, its tests have no cluster.
fn outcomes(project: &Project, scope: &str, options: &str) -> Vec<String> {
    let _ = fs::remove_file(project.path().join("seen"));
    let mut pytest = project.with_python_library("pytest-3");
    pytest.args(["test_comparison.py", "-rA", "--tb=no"]).args(options.split_whitespace());
    let finished = finish(pytest.env("LABRYS_SCOPE", scope));
    let outcome = r"(?m)^(?:[A-Z]+ test_comparison\S*|test_comparison.py +\d.*|=+ \d+ \w+.* in )";
    let outcome = Regex::new(outcome).unwrap();
    let lines = outcome.find_iter(&finished.stdout).map(|line| line.as_str().trim_matches('='));
    // Only warnings that are errors leave the cluster.
    let warnings = Regex::new(r", \d+ warnings?").unwrap();
    let mut lines: Vec<String> = lines.map(|line| warnings.replace(line, "").into()).collect();
    assert!(lines.len() > 1, "{}", finished.printed());
    lines.sort();
    lines.push(format!("{:?}", finished.code));
    lines
}

/// Each element of `sessions` has the options of sessions that follow each other.
fn compare(scope: &str, sessions: &[&[&str]]) {
    let _machine = lock_machine();
    for sequence in sessions {
        let [plain, clustered] = ["", scope].map(|scope| {
            let project = Project::new(Language::Python);
            sequence.iter().map(|options| outcomes(&project, scope, options)).collect::<Vec<_>>()
        });
        assert_eq!(clustered, plain, "{sequence:?}");
    }
}

#[requires("pytest-3", "redis-server")]
#[test]
fn tests_that_share_a_cluster_end_as_without_one() {
    let measured = "--cov=test_comparison --cov-branch -W error::DeprecationWarning";
    compare("module", &[&[measured, "--lf --maxfail 2"], &["-k once --reruns 1"]]);
}

#[test]
#[ignore = "slow: a hundred clusters"]
fn tests_with_their_own_clusters_end_as_without_them() {
    let sessions: [&[&str]; 5] = [
        &["--cov=test_comparison -W error::DeprecationWarning", "--lf -x"],
        // With Debian's plugins, the rerun of a test that hangs has no timeout.
        &["--reruns 1 --deselect test_comparison.py::test_too_slow"],
        &["-n 2 -s --runxfail"],
        &["--sw", "--sw --deselect test_comparison.py::test_fails"],
        &["-k error --strict-markers -p no:cacheprovider --junitxml=junit.xml"],
    ];
    compare("function", &sessions);
}
