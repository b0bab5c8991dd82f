//! Tests on a fake machine.

use super::fake::FakeMachine;
use super::*;

const JUMP: ClockCommand = ClockCommand { ahead_ms: 5_000, drift_percent: 0 };

/// Both the change and the restore may be interrupted after any step.
#[test]
fn an_interrupted_change_is_undone_from_the_state_file_alone() {
    let command = ClockCommand { ahead_ms: 3_000, drift_percent: 5 };
    let mut held = 0;
    let mut restored = 0;
    for fails_after in 0.. {
        let directory = tempfile::tempdir().unwrap();
        let mut machine = FakeMachine::new();
        let offset_ns = machine.offset_ns();
        let mut time_services = machine.running.clone();
        machine.fails_after = fails_after;
        let is_held = hold(directory.path(), &mut machine, command).is_ok();
        let is_restored = is_held && restore(directory.path(), &mut machine).is_ok();
        (held, restored) = (held + usize::from(is_held), restored + usize::from(is_restored));
        machine.pass(1_000_000_000);
        machine.fails_after = usize::MAX;
        restore(directory.path(), &mut machine).unwrap();
        assert_eq!(
            (machine.offset_ns(), machine.tick_us),
            (offset_ns, 10_000),
            "after {fails_after}"
        );
        time_services.sort();
        machine.running.sort();
        assert_eq!(machine.running, time_services, "after {fails_after}");
        if is_restored {
            break;
        }
    }
    // The change stops two services, jumps and sets the rate; the restore takes four steps too.
    assert_eq!((held, restored), (5, 1));
}

#[test]
fn a_change_that_cannot_be_recorded_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut machine = FakeMachine::new();
    let missing = directory.path().join("missing");
    hold(&missing, &mut machine, JUMP).unwrap_err();
    let too_fast =
        hold(directory.path(), &mut machine, ClockCommand { ahead_ms: 0, drift_percent: 11 });
    assert!(too_fast.unwrap_err().to_string().contains("10 percent"));
    assert_eq!(
        restore(directory.path(), &mut machine).unwrap(),
        None,
        "there is nothing to restore"
    );
    assert_eq!(machine.done, Vec::<String>::new());
}

#[test]
fn after_a_boot_only_the_services_are_started_again() {
    let directory = tempfile::tempdir().unwrap();
    let mut machine = FakeMachine::new();
    hold(directory.path(), &mut machine, JUMP).unwrap();
    machine.boot = "second".to_owned();
    assert!(
        hold(directory.path(), &mut machine, JUMP).is_err(),
        "the state file is from another boot"
    );
    machine.done.clear();
    assert_eq!(restore(directory.path(), &mut machine).unwrap(), Some(0));
    assert_eq!(machine.done, ["chrony true", "systemd-timesyncd true"]);
}
