//! Tests that share a cluster. Each library runs lists of the table's scenarios as one group.

use labrys_prerequisites::requires;

use super::project::Language::{self, Go, Java, Python, Rust};
use super::project::Project;
use super::project::Testbed::{self, Real, Simulated};
use super::{captured, failure_of};
use crate::common::*;

/// `first` leaves a key and a node down. `restart` and `spare` change the nodes, so that the next
/// test gets a new cluster.
const PASSING: [&str; 2] = [
    "first same_cluster valid_history other_faults restart new_cluster spare",
    "deposed_leader power_cut",
];

/// Only the crash breaks the cluster.
const FAILING: &str =
    "first failing_assertion invalid_history timeout same_cluster crash new_cluster";

fn expect_passes(project: &Project, members: &str) {
    let verdicts = project.verdicts();
    let printed = finish(&mut project.group_runner(members)).expect_code(0).printed();
    assert_eq!(project.language.counts(&printed), (members.split(' ').count(), 0), "{printed}");
    assert_eq!(project.verdicts(), verdicts, "a pass keeps no run");
}

fn expect_failures(project: &Project) {
    let printed = failure_of(finish(&mut project.group_runner(FAILING)));
    assert_eq!(project.language.counts(&printed), (3, 4), "{printed}");
    for text in ["k is lost with <", "Stale read", "to log `never logged`"] {
        assert!(printed.contains(text), "no `{text}` in:\n{printed}");
    }
    let earlier = captured(r"n2 exited unexpectedly(?s:.*?)earlier (.*), on the same", &printed);
    assert_eq!(earlier.split(", ").count(), 5, "{earlier}");
    assert_eq!(printed.contains("replay only as a whole"), project.testbed == Simulated);
}

fn check_groups(language: Language, testbed: Testbed, passing: &[&str]) {
    let _machine = lock_machine();
    let mut project = Project::new(language);
    project.testbed = testbed;
    expect_failures(&project);
    passing.iter().for_each(|members| expect_passes(&project, members));
}

#[requires("pytest-3", "redis-server")]
#[test]
fn each_test_of_a_module_has_its_own_result() {
    check_groups(Python, Simulated, &[]);
}

#[requires("go", "redis-server")]
#[test]
fn each_subtest_has_its_own_result() {
    check_groups(Go, Real, &PASSING[..1]);
}

#[requires("javac", "/usr/share/java/junit-jupiter-api.jar", "redis-server")]
#[test]
fn each_test_of_a_class_has_its_own_result() {
    check_groups(Java, Real, &[]);
}

#[requires("pytest-3", "redis-server")]
#[test]
fn a_fault_that_tests_nothing_fails_its_own_test() {
    let _machine = lock_machine();
    let project = Project::new(Python);
    finish(project.with_python_library("pytest-3").arg("test_in_vain.py"))
        .expect_code(1)
        .expect_words(&[
            "touched none of the system's data",
            "FAILED test_in_vain.py::test_fault[wipe]",
            "1 failed, 2 passed",
        ]);
}

#[test]
#[ignore = "slow: the whole table"]
fn the_table_holds_on_shared_real_nodes() {
    for language in [Python, Go, Rust, Java] {
        check_groups(language, Real, &PASSING);
    }
}

#[test]
#[ignore = "slow: the whole table"]
fn the_table_holds_on_shared_simulated_nodes() {
    for language in [Python, Go, Rust, Java] {
        check_groups(language, Simulated, &PASSING);
    }
}
