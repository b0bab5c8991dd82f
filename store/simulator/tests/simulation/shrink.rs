//! A shrunk run fails in the same way, is smaller, and round-trips through its TOML file.

use std::path::Path;

use labrys_campaign::shrink::{Limits, Shrunk};
use labrys_seed::Seed;
use labrys_store_simulator::defects::{DefectFile, seed_of};
use labrys_store_simulator::shrink::shrink;
use labrys_store_simulator::{Config, Options, simulate, violation};

fn campaign(defect: &str, run: u64, is_defective: bool) -> Config {
    let file = DefectFile::of(defect).expect("a defect");
    file.simulated(seed_of(1, run), is_defective).expect("a configuration").expect("a campaign")
}

/// Shrinks the first failing run of a defect.
fn shrunk(defect: &str, limits: Limits) -> (Config, Shrunk) {
    let mut shrunk = (0..50).filter_map(|run| {
        shrink(&campaign(defect, run, true), None, limits, &mut |_, _| ()).expect("runs")
    });
    shrunk.next().unwrap_or_else(|| panic!("{defect} does not fail in 50 runs"))
}

#[test]
fn a_shrunk_run_fails_in_the_same_way_is_smaller_and_reads_back_as_the_same_run() {
    let (config, shrunk) = shrunk("local-leader-read", Limits { runs: 80, seeds: 2 });
    let before = shrunk.before;
    let after = shrunk.after;
    assert!(after.faults <= 2 && after.faults < before.faults, "{before:?} {after:?}");
    assert!(after.operations < before.operations && after.duration < before.duration);
    assert!(shrunk.runs <= 80);
    let here = simulate(&config).expect("a run");
    assert_eq!(
        violation::first(&here.verdict, Some(&shrunk.violation.id.checker)),
        Some(shrunk.violation.clone())
    );
    let text = config.to_campaign("");
    let options =
        Options::parse(&text, Path::new("shrunk.toml")).expect("what was written is read");
    let read = options.resolve(Seed(0)).expect("a configuration");
    assert_eq!(read, config, "{text}");
    assert_eq!(read.simulation.violates, Some(shrunk.violation.id.checker));
    assert_eq!(simulate(&read).expect("a run").history.events(), here.history.events(), "{text}");
}

#[test]
fn shrinking_is_deterministic_and_respects_the_run_limit() {
    let limits = Limits { runs: 12, seeds: 2 };
    let (config, one) = shrunk("quorum-off-by-one", limits);
    assert_eq!(config, shrunk("quorum-off-by-one", limits).0);
    assert_eq!((one.runs, one.is_minimal), (12, false));
}

#[test]
fn a_run_that_does_not_fail_is_not_shrunk() {
    let valid = campaign("async-replication-ack", 0, false);
    assert!(shrink(&valid, None, Limits::default(), &mut |_, _| ()).expect("a run").is_none());
}
