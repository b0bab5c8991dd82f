//! Replays the fault schedules in `tests/schedules`, which were shrunk from failing runs. Each must
//! still expose its defect, and the correct store must pass under the same faults.
//!
//! A run depends on the code as well as on its schedule file. A change to the simulator or the
//! store can shift events so that a schedule no longer exposes its defect. In that case, regenerate
//! the file:
//! `cargo xtask defects --in-process --only NAME --no-correct-store --schedules
//! store/simulator/tests/schedules`.

use std::path::{Path, PathBuf};

use labrys_checker::verdict::Validity;
use labrys_seed::Seed;
use labrys_store_simulator::{Options, simulate, violation};

/// Maximum number of faults in a schedule.
const MAX_FAULTS: usize = 12;

/// Returns the path and contents of every schedule.
fn files() -> Vec<(PathBuf, String)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/schedules");
    let entries = std::fs::read_dir(directory)
        .expect("the directory")
        .map(|entry| entry.expect("an entry").path());
    let mut paths: Vec<PathBuf> = entries.collect();
    paths.sort();
    paths
        .into_iter()
        .map(|path| (path.clone(), std::fs::read_to_string(path).expect("a file")))
        .collect()
}

#[test]
fn every_schedule_violates_its_named_property_only_with_its_defect() {
    let files = files();
    assert!(files.len() >= 10, "{} files", files.len());
    for (path, text) in files {
        let name = path.file_stem().and_then(|stem| stem.to_str()).expect("a name");
        let options = Options::parse(&text, &path).expect(name);
        assert!(options.test.seed.is_some(), "{name} does not name its seed");
        let config = options.resolve(Seed(0)).expect(name);
        let violates = config.simulation.violates.clone().expect(name);
        assert!(config.test.defect == [name], "{name}: {config:?}");
        let steps = config.test.faults.0.len();
        assert!((1..=MAX_FAULTS).contains(&steps), "{name}: {steps} steps");
        assert!(text.starts_with("# "), "{name} does not start with a comment that explains it");
        let defective = simulate(&config).expect(name);
        let violations = violation::all(&defective.verdict);
        assert!(
            violations.iter().any(|violation| violation.id.checker == violates),
            "{name}: {violations:?}"
        );
        let mut correct = config;
        correct.test.defect.clear();
        let correct = simulate(&correct).expect(name);
        let checks = correct.verdict.checks.iter();
        let reasons: Vec<&str> = checks.map(|check| check.reason.as_str()).collect();
        assert_eq!(
            correct.verdict.validity,
            Validity::Valid,
            "{name} without its defect: {reasons:#?}"
        );
    }
}
