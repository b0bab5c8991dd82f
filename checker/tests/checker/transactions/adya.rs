//! Compares verdicts with those of `adya`, an independent implementation of Elle. Like Elle, it is
//! sound but not complete.

use std::process::Command;

use labrys_checker::Isolation;
use labrys_checker::transactions::DataModel;
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_history::{History, write_edn};
use labrys_seed::Seed;

use super::store::{Store, run, size};
use super::{check_operations, level};

const LEVELS: [&str; 6] = [
    "read-uncommitted",
    "read-committed",
    "snapshot-isolation",
    "serializable",
    "strong-session-serializable",
    "strict-serializable",
];

#[expect(clippy::disallowed_methods, reason = "the test runs another checker")]
fn verdict_of_adya(history: &History, data: DataModel, level: &str) -> Validity {
    let file = concat!(env!("CARGO_TARGET_TMPDIR"), "/adya.edn");
    let mut text = Vec::new();
    write_edn(&mut text, history.events()).unwrap();
    std::fs::write(file, text).unwrap();
    let program =
        std::env::var("ADYA").expect("`cargo xtask test --all` installs adya, and sets ADYA");
    let output = Command::new(program)
        .args(["check", "-m", data.name(), "-c", level, file])
        .output()
        .unwrap();
    match output.status.code() {
        Some(0) => Validity::Valid,
        Some(1) => Validity::Invalid,
        Some(2) => Validity::Unknown(UnknownKind::Limit),
        _ => panic!("{output:?}"),
    }
}

#[test]
#[ignore = "nightly: it needs adya"]
fn each_violation_that_adya_finds_is_found() {
    let mut both_valid = 0;
    let mut both_invalid = 0;
    let mut only_ours = 0;
    for number in 0..400 {
        let mut rng = Seed(number as u64).fork("adya").rng();
        let store =
            [Store::Serializable, Store::Snapshot, Store::ReadCommitted, Store::ReadUncommitted]
                [number % 4];
        let data = DataModel::ALL[number / 4 % 2];
        let history = run(store, data, size(&mut rng), &mut rng);
        for name in LEVELS {
            let ours =
                check_operations(&history, Isolation { level: level(name), ..Isolation::of(data) })
                    .validity;
            match (verdict_of_adya(&history, data, name), ours) {
                (Validity::Valid, Validity::Valid) => both_valid += 1,
                (Validity::Invalid, Validity::Invalid) => both_invalid += 1,
                (Validity::Invalid, _) => {
                    panic!("only adya finds that history {number} violates {name}")
                }
                // A register hides its versions, whose order only we search for.
                (Validity::Valid, Validity::Invalid) if data == DataModel::ListAppend => {
                    only_ours += 1
                }
                _ => {}
            }
        }
    }
    println!(
        "{both_valid} valid and {both_invalid} invalid for both; {only_ours} on lists are invalid \
         only for us"
    );
    assert!(both_valid > 1_000 && both_invalid > 300 && only_ours < both_invalid / 20);
}
