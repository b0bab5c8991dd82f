//! Restart faults, checked by the data directory of a daemon that writes.

use std::path::{Path, PathBuf};

use labrys_faults::types::{Effect, Fault, FaultReport, Nodes, Request, RestartData};
use labrys_host::{DaemonSpec, Host, ProcessState};

use crate::bench::{Bench, effects};
use crate::local_host::{LocalHost, idle_daemon};
use crate::namespaces::wait_for;

/// A daemon that logs its start and counts by appending to a file. The shell writes the file
/// itself, not through a child process, so writes stop when the shell is killed.
const COUNTING: &str = "mkdir -p data/below; echo start >> starts; \
    while :; do echo >> data/below/count; sleep 0.002; done";

/// Starts the counting daemon, with the given `data_directory` in its specification.
fn counting(data_directory: impl FnOnce(&Path) -> Option<PathBuf>) -> Bench {
    let bench = Bench::running(|node_directory| {
        let args = vec!["-c".to_owned(), format!("cd '{}'; {COUNTING}", node_directory.display())];
        let data_directory = data_directory(node_directory);
        DaemonSpec { program: "sh".into(), args, data_directory, ..idle_daemon(node_directory) }
    });
    bench.counts();
    bench
}

impl Bench {
    fn count(&self) -> Option<u64> {
        Some(std::fs::metadata(self.host.directory.join("data/below/count")).ok()?.len())
    }

    /// Waits until the count has grown, and returns it.
    fn counts(&self) -> u64 {
        let before = self.count().unwrap_or(0);
        wait_for("the daemon to count", || self.count().filter(|count| *count > before + 5))
    }

    /// Creates a marker file in the data directory.
    fn mark(&self) -> PathBuf {
        let mark = self.host.directory.join("data/mark");
        std::fs::write(&mark, "").unwrap();
        mark
    }

    fn starts(&self) -> usize {
        std::fs::read_to_string(self.host.directory.join("starts")).unwrap().lines().count()
    }

    /// Returns the nemesis's copies next to the data directory.
    fn copies(&self) -> Vec<String> {
        let names = std::fs::read_dir(&self.host.directory).unwrap();
        let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.contains(".labrys-")).collect()
    }
}

fn data_below(node_directory: &Path) -> Option<PathBuf> {
    Some(node_directory.join("data"))
}

fn restart(data: RestartData) -> Fault<Nodes> {
    Fault::Restart { target: vec!["n1".to_owned()], data }
}

/// Returns the report's free-text observations.
fn descriptions_in(report: &FaultReport) -> Vec<&str> {
    let descriptions = effects(report).into_iter().filter_map(|effect| match effect {
        Effect::Other { description, .. } => Some(description.as_str()),
        _ => None,
    });
    descriptions.collect()
}

#[test]
fn an_emptied_node_is_down_without_data_and_starts_from_the_beginning() {
    let bench = counting(data_below);
    bench.with_nemesis(|nemesis| {
        bench.counts();
        let mark = bench.mark();
        let report = nemesis.apply(0, restart(RestartData::Empty)).unwrap();
        assert!(
            descriptions_in(&report)[0].starts_with("lost its ") && report.evidence.took_effect,
            "{report:?}"
        );
        assert_eq!((bench.state(), bench.count()), (ProcessState::Gone, None));
        let report = nemesis.apply(1, restart(RestartData::Empty)).unwrap();
        assert!(!report.evidence.took_effect, "there was nothing left to lose: {report:?}");
        nemesis.undo(0).unwrap();
        assert_eq!(bench.state(), ProcessState::Gone, "the other fault holds it down");
        nemesis.undo(1).unwrap();
        wait_for("a count", || bench.count());
        assert!(!mark.exists(), "the daemon restarted on its earlier data");
        assert_eq!(bench.starts(), 2);
    });
    assert_eq!(bench.copies(), Vec::<String>::new());
}

#[test]
fn a_node_on_stale_data_continues_from_the_beginning_of_the_fault() {
    let bench = counting(data_below);
    bench.with_nemesis(|nemesis| {
        let before = bench.counts();
        let report = nemesis.apply(0, restart(RestartData::Stale)).unwrap();
        assert!(!report.evidence.took_effect && bench.copies().len() == 1, "{report:?}");
        assert_eq!(
            (bench.state(), bench.starts()),
            (ProcessState::Running, 1),
            "the daemon keeps running"
        );
        // Far enough that a daemon restarted on the copy cannot catch up before the check.
        let copied = bench.count().unwrap();
        wait_for("the count to grow by 50", || (bench.count()? > copied + 50).then_some(()));
        nemesis.apply(1, Fault::Kill { target: vec!["n1".to_owned()] }).unwrap();
        let last = bench.count().unwrap();
        let report = nemesis.undo(0).unwrap();
        assert!(
            descriptions_in(&report)[0].starts_with("started again on ")
                && report.evidence.took_effect,
            "{report:?}"
        );
        let old = bench.count().unwrap();
        assert!((before..last).contains(&old), "{before} {old} {last}");
        nemesis.undo(1).unwrap();
        assert!(bench.counts() > old);
        assert_eq!(bench.starts(), 2);
    });
    assert_eq!(bench.copies(), Vec::<String>::new());
}

#[test]
fn a_pause_continues_after_a_copy_that_is_made_during_it() {
    let bench = counting(data_below);
    bench.with_nemesis(|nemesis| {
        nemesis.apply(0, Fault::Pause { target: vec!["n1".to_owned()] }).unwrap();
        nemesis.apply(1, restart(RestartData::Stale)).unwrap();
        assert_eq!(bench.state(), ProcessState::Stopped);
        let report = nemesis.undo(1).unwrap();
        assert!(!report.evidence.took_effect, "nothing has changed: {report:?}");
        nemesis.undo(0).unwrap();
        bench.counts();
    });
}

#[test]
fn heal_removes_the_copy_and_leaves_the_data_unless_it_was_being_restored() {
    let bench = counting(data_below);
    bench.with_nemesis(|nemesis| {
        nemesis.apply(0, restart(RestartData::Stale)).unwrap();
        let journal = bench.kept_journal("first.jsonl");
        let before = bench.counts();
        assert_eq!(bench.heal(&journal), 1);
        assert_eq!(bench.heal(&journal), 0);
        assert_eq!((bench.copies(), bench.starts()), (Vec::new(), 1));
        assert!(bench.counts() > before);
        nemesis.undo(0).unwrap();

        nemesis.apply(1, restart(RestartData::Stale)).unwrap();
        let journal = bench.kept_journal("second.jsonl");
        // Simulate a nemesis that died while emptying the directory.
        let copy = bench.host.directory.join(&bench.copies()[0]);
        let old = std::fs::metadata(copy.join("below/count")).unwrap().len();
        std::fs::rename(&copy, bench.host.directory.join("data.labrys-put-back-real-test-1"))
            .unwrap();
        nemesis.apply(2, Fault::Kill { target: vec!["n1".to_owned()] }).unwrap();
        std::fs::remove_dir_all(bench.host.directory.join("data/below")).unwrap();
        // The journal was copied before the kill, so it has no entry for it. Heal restarts the
        // daemon anyway.
        assert_eq!(bench.heal(&journal), 1);
        // The daemon logs its start before it counts.
        assert!(bench.counts() > old);
        assert_eq!((bench.copies(), bench.starts()), (Vec::new(), 2));
        nemesis.undo(2).unwrap();
        nemesis.undo(1).unwrap();
        bench.counts();
    });
}

#[test]
fn a_fault_that_ends_early_leaves_the_data_unchanged() {
    let bench = counting(data_below);
    bench.with_nemesis(|nemesis| {
        nemesis.apply(0, restart(RestartData::Stale)).unwrap();
        let before = bench.counts();
        let reports = nemesis.call(&Request::UndoAll).unwrap();
        assert_eq!(descriptions_in(&reports[0]), ["got no old data: the fault ended early"]);
        assert!(!reports[0].evidence.took_effect, "{reports:?}");
        assert_eq!((bench.copies(), bench.starts()), (Vec::new(), 1));
        assert!(bench.counts() > before);
    });
}

#[test]
fn a_restart_that_fails_on_one_node_restores_no_data_on_another() {
    let mut bench = counting(data_below);
    // The other node has no directory to copy.
    let node_directory = bench.directory.path().join("n2");
    let other = LocalHost {
        name: "n2".to_owned(),
        directory: node_directory.clone(),
        ..bench.host.clone()
    };
    let spec = DaemonSpec {
        data_directory: Some(node_directory.join("missing")),
        ..idle_daemon(&node_directory)
    };
    let idle = other.start_daemon(&spec).unwrap();
    bench.config.daemons.insert("n2".to_owned(), spec);
    bench.others.push(other.clone());
    bench.with_nemesis(|nemesis| {
        let before = bench.counts();
        let nodes = vec!["n1".to_owned(), "n2".to_owned()];
        let error = nemesis
            .apply(0, Fault::Restart { target: nodes, data: RestartData::Stale })
            .unwrap_err();
        assert!(error.to_string().contains("was rolled back"), "{error}");
        assert_eq!((bench.copies(), bench.starts()), (Vec::new(), 1), "n1 was not touched");
        assert!(bench.counts() > before);
    });
    assert_eq!(other.process_state(idle).unwrap(), ProcessState::Running);
}

#[test]
fn an_emptied_node_gets_no_data_from_another_fault() {
    let bench = counting(data_below);
    bench.with_nemesis(|nemesis| {
        bench.counts();
        let mark = bench.mark();
        nemesis.apply(0, restart(RestartData::Stale)).unwrap();
        nemesis.apply(1, restart(RestartData::Empty)).unwrap();
        let report = nemesis.apply(2, restart(RestartData::Stale)).unwrap();
        assert_eq!(
            descriptions_in(&report),
            ["got no old data: another fault has emptied its data directory"]
        );
        let report = nemesis.undo(0).unwrap();
        assert_eq!(
            descriptions_in(&report),
            ["got no old data: another fault has emptied its data directory"]
        );
        assert!(!report.evidence.took_effect && bench.count().is_none(), "{report:?}");
        nemesis.undo(1).unwrap();
        let first = wait_for("a count", || bench.count());
        assert!(!mark.exists(), "the daemon restarted on its earlier data");
        let report = nemesis.undo(2).unwrap();
        assert!(!report.evidence.took_effect, "there was nothing to copy: {report:?}");
        assert!(bench.counts() > first);
        assert_eq!((bench.copies(), bench.starts()), (Vec::new(), 2));
    });
}

#[test]
fn an_implausible_data_directory_is_refused_before_anything_is_changed() {
    for (directory, why) in [
        (None, "data directory is unknown"),
        (Some("/"), "not a data directory"),
        (Some("/var"), "not a data directory"),
        (Some("data/below"), "not a data directory"),
        (Some("/var/lib/../.."), "not a data directory"),
    ] {
        let bench = counting(|_| directory.map(PathBuf::from));
        bench.with_nemesis(|nemesis| {
            let error = nemesis.apply(0, restart(RestartData::Empty)).unwrap_err().to_string();
            assert!(error.contains(why), "{directory:?}: {error}");
            assert_eq!(bench.state(), ProcessState::Running);
        });
    }
}
