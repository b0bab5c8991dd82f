//! Replays the fault schedules in `tests/schedules`, which were shrunk from failing runs. Each must still expose its defect, and the
//! correct store must pass under the same faults.
//!
//! A run depends on the code as well as on its schedule file. A change to the simulator or the store can shift events so that a
//! schedule no longer exposes its defect. In that case, regenerate the file:
//! `cargo xtask defects --testbed sim --only NAME --no-correct-store --schedules tests/store-simulator/tests/schedules`.

use std::path::{Path, PathBuf};

use labrys_checker::verdict::Validity;
use labrys_harness::config::TestOptions;
use labrys_seed::Seed;
use labrys_store_simulator::failure::Failure;
use labrys_store_simulator::simulate;

/// Maximum number of faults in a schedule.
const MAX_FAULTS: usize = 12;

/// Returns the path and contents of every schedule.
#[allow(clippy::disallowed_methods, reason = "a test reads its own files")]
fn files() -> Vec<(PathBuf, String)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/schedules");
    let entries =
        std::fs::read_dir(directory).expect("the directory").map(|entry| entry.expect("an entry").path());
    let mut paths: Vec<PathBuf> = entries.collect();
    paths.sort();
    paths.into_iter().map(|path| (path.clone(), std::fs::read_to_string(path).expect("a file"))).collect()
}

#[test]
fn every_schedule_violates_its_named_property_only_with_its_defect() {
    let files = files();
    assert!(files.len() >= 10, "{} files", files.len());
    for (path, text) in files {
        let name = path.file_stem().and_then(|stem| stem.to_str()).expect("a name");
        let options = TestOptions::parse(&text, &path).expect(name);
        assert!(options.seed.is_some(), "{name} does not name its seed");
        let config = options.resolve(Seed(0)).expect(name);
        let violates = config.simulation.violates.clone().expect(name);
        assert!(config.is_simulated() && config.defect == [name], "{name}: {config:?}");
        let steps = config.faults.0.len();
        assert!((1..=MAX_FAULTS).contains(&steps), "{name}: {steps} steps");
        assert!(text.starts_with("# "), "{name} does not start with a comment that explains it");
        let defective = simulate(&config).expect(name);
        let failures = Failure::all(&defective.verdict);
        assert!(failures.iter().any(|failure| failure.name == violates), "{name}: {failures:?}");
        let mut correct = config;
        correct.defect.clear();
        let correct = simulate(&correct).expect(name);
        let checks = correct.verdict.checks.iter();
        let reasons: Vec<&str> = checks.map(|check| check.reason.as_str()).collect();
        assert_eq!(correct.verdict.validity, Validity::Valid, "{name} without its defect: {reasons:#?}");
    }
}
