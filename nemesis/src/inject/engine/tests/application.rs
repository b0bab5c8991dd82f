//! Application faults on fake hosts.

use labrys_host::{
    CommandLine, Commands, Failpoint, FailpointCommands, NodeCommand, NodeCommandName, Verify,
};

use super::*;

/// The fake host has a counter with the commands `count up`, `count down` and `count show`.
fn count(what: &str) -> CommandLine {
    CommandLine(vec!["count".to_owned(), what.to_owned()])
}

fn command(verify: bool, undo: bool) -> NodeCommand {
    let verify =
        verify.then(|| Verify { command: count("show"), pointer: Some("/count".to_owned()) });
    NodeCommand { run: count("up"), undo: undo.then(|| count("down")), verify, by_default: false }
}

fn bench_with(command: NodeCommand) -> Bench {
    let by_name = BTreeMap::from([("snapshot".to_owned(), command)]);
    bench_of(Commands { by_name, ..Commands::default() })
}

fn bench_of(commands: Commands) -> Bench {
    let mut bench = bench(2);
    let with_commands = DaemonSpec { commands: Some(commands), ..daemon_spec() };
    let daemons = ["n1", "n2"].map(|node| (node.to_owned(), with_commands.clone()));
    bench.engine.set_daemons(BTreeMap::from(daemons)).unwrap();
    bench
}

fn snapshot_of(numbers: &[u8]) -> Fault<Nodes> {
    Fault::Application { target: nodes(numbers), command: NodeCommandName::Snapshot }
}

#[test]
fn a_command_took_effect_if_its_verification_shows_a_change() {
    let mut bench = bench_with(command(true, false));
    let report = bench.apply(0, snapshot_of(&[1]));
    let shows = |before: &str, after: &str| Effect::CommandChecked {
        command: "snapshot".to_owned(),
        before: before.to_owned(),
        after: after.to_owned(),
    };
    assert_eq!(effects(&report, "n1")[1], shows("0", "1"));
    assert!(report.evidence.took_effect);
    assert_eq!(report.evidence.to_string(), "command run by n1");
    assert_eq!(effects(&report, "n2"), Vec::<Effect>::new(), "n2 is not a target");
    bench.undo(0);
    assert_eq!(bench.host(1).state().count, 1, "the command has no undo");

    bench.host(1).state().ignores_counting = true;
    let report = bench.apply(1, snapshot_of(&[1]));
    assert_eq!(effects(&report, "n1")[1], shows("1", "1"));
    assert!(!report.evidence.took_effect, "the command succeeded, and nothing changed");
    bench.undo(1);
    bench.assert_clean();
}

#[test]
fn without_a_verification_a_command_that_succeeds_took_effect() {
    let mut bench = bench_with(command(false, false));
    let report = bench.apply(0, snapshot_of(&[1, 2]));
    assert!(report.evidence.took_effect);
    bench.host(1).fail_next("count up", 1);
    let report = bench.apply(1, snapshot_of(&[1]));
    assert!(!report.evidence.took_effect);
    assert!(matches!(effects(&report, "n1")[..], [Effect::CommandFailed { .. }]), "{report:?}");
    assert!(bench.engine.undo_all().is_ok());
    bench.assert_clean();
}

#[test]
fn a_command_with_an_undo_can_be_undone_from_the_journal_alone() {
    let mut bench = bench_with(command(true, true));
    bench.apply(0, snapshot_of(&[1, 2]));
    assert_eq!([bench.host(1).state().count, bench.host(2).state().count], [1, 1]);
    bench.undo(0);
    assert_eq!([bench.host(1).state().count, bench.host(2).state().count], [0, 0]);

    bench.apply(1, snapshot_of(&[2]));
    bench.host(2).fail_next("count down", 1);
    assert!(bench.engine.undo(1).is_err());
    assert_eq!(bench.outstanding(), [1]);
    let bench = bench.healed();
    assert_eq!(bench.host(2).state().count, 0);
    bench.assert_clean();
}

#[test]
fn an_unknown_command_is_refused_before_anything_is_changed() {
    let mut bench = bench_with(command(true, true));
    let unknown = Fault::Application { target: nodes(&[2]), command: NodeCommandName::Compact };
    let failure = bench.refusal(0, unknown);
    assert!(
        failure.contains("n2: apply: the system does not define the command `compact`"),
        "{failure}"
    );
    assert_eq!(bench.outstanding(), Vec::<u64>::new());
}

/// Uses the fake host's commands `failpoint set`, `failpoint clear` and `failpoint list`.
fn bench_with_failpoints() -> Bench {
    let line = |words: &[&str]| CommandLine(words.iter().map(|word| (*word).to_owned()).collect());
    let failpoints = FailpointCommands {
        set: line(&["failpoint", "set", "{failpoint}", "{action}"]),
        clear: line(&["failpoint", "clear", "{failpoint}"]),
        list: Verify { command: line(&["failpoint", "list"]), pointer: Some(String::new()) },
        places: vec!["sync".to_owned()],
        actions: vec!["exit".to_owned()],
    };
    bench_of(Commands { failpoints: Some(Box::new(failpoints)), ..Commands::default() })
}

fn at_sync(action: &str) -> Failpoint {
    Failpoint { at: "sync".to_owned(), action: action.to_owned() }
}

fn failpoint_of(numbers: &[u8], action: &str) -> Fault<Nodes> {
    Fault::Application {
        target: nodes(numbers),
        command: NodeCommandName::Failpoint(at_sync(action)),
    }
}

#[test]
fn a_failpoint_takes_effect_if_it_is_reached_and_is_cleared_when_the_fault_ends() {
    let mut bench = bench_with_failpoints();
    let report = bench.apply(0, failpoint_of(&[1], "pause 5"));
    assert_eq!(bench.host(1).failpoint("sync").as_deref(), Some("pause 5"));
    assert_eq!(bench.host(2).failpoint("sync"), None, "n2 is not a target");
    assert!(!report.evidence.took_effect, "the failpoint has not been hit yet");
    bench.host(1).pass("sync");
    bench.host(1).pass("sync");
    let report = bench.undo(0);
    assert_eq!(
        effects(&report, "n1")[1],
        Effect::FailpointCleared { failpoint: at_sync("pause 5"), hits: 2 }
    );
    assert_eq!(
        (report.evidence.took_effect, report.evidence.to_string()),
        (true, "n1: pause 5 sync, 2 times".to_owned())
    );
    assert_eq!(bench.host(1).failpoint("sync"), None);

    bench.apply(1, failpoint_of(&[1], "error"));
    let report = bench.undo(1);
    assert!(!report.evidence.took_effect, "the failpoint was not hit: {report:?}");
    bench.assert_clean();
}

#[test]
fn a_daemon_that_exited_at_a_failpoint_is_restarted() {
    let mut bench = bench_with_failpoints();
    bench.apply(0, failpoint_of(&[1, 2], "exit"));
    bench.host(2).pass("sync");
    let report = bench.undo(0);
    assert!(
        matches!(
            effects(&report, "n2")[1..],
            [Effect::FailpointEnded { .. }, Effect::Restarted { .. }]
        ),
        "{report:?}"
    );
    assert!(
        matches!(effects(&report, "n1")[1..], [Effect::FailpointCleared { hits: 0, .. }]),
        "{report:?}"
    );
    assert!(report.evidence.took_effect);
    bench.assert_clean();

    // A kill by another fault is not an effect of the failpoint.
    bench.apply(1, failpoint_of(&[2], "exit"));
    bench.apply(2, Fault::Kill { target: nodes(&[2]) });
    let report = bench.undo(1);
    assert_eq!(effects(&report, "n2")[1..], [Effect::StillHeld]);
    assert!(!report.evidence.took_effect);
    bench.undo(2);
    bench.assert_clean();
}

#[test]
fn undoing_a_failpoint_after_shutdown_starts_no_daemon() {
    let mut bench = bench_with_failpoints();
    bench.apply(0, failpoint_of(&[1], "pause 5"));
    bench.host(1).crash();
    bench.engine.shut_down_nodes();
    let undone = bench.engine.undo_all().unwrap();
    assert!(
        undone.iter().all(|report| !report.evidence.took_effect),
        "the failpoint did not cause the exit: {undone:?}"
    );
    assert_eq!(bench.states()[0], ProcessState::Gone);
    assert!(bench.outstanding().is_empty());
}

#[test]
fn a_shared_failpoint_is_cleared_by_the_last_undo() {
    let mut bench = bench_with_failpoints();
    bench.apply(0, failpoint_of(&[1], "pause 5"));
    bench.apply(1, failpoint_of(&[1], "error"));
    bench.undo(0);
    assert_eq!(bench.host(1).failpoint("sync").as_deref(), Some("error"));
    bench.host(1).pass("sync");
    assert!(bench.undo(1).evidence.took_effect);
    assert_eq!(bench.host(1).failpoint("sync"), None);
    bench.assert_clean();
}

#[test]
fn heal_clears_a_failpoint_and_keeps_it_outstanding_on_failure() {
    let mut bench = bench_with_failpoints();
    bench.apply(0, failpoint_of(&[1, 2], "pause 5"));
    bench.host(1).fail_next("failpoint clear", 1);
    assert!(bench.engine.undo(0).is_err());
    assert_eq!(bench.outstanding(), [0]);
    bench.host(2).pass("sync");
    let bench = bench.healed();
    assert_eq!([1, 2].map(|number| bench.host(number).failpoint("sync")), [None, None]);
    bench.assert_clean();
}

#[test]
fn a_paused_daemons_failpoint_is_cleared_after_it_resumes() {
    let mut bench = bench_with_failpoints();
    bench.apply(0, failpoint_of(&[1], "error"));
    bench.apply(1, Fault::Pause { target: nodes(&[1]) });
    let failure = bench.engine.undo(0).unwrap_err().to_string();
    assert!(failure.contains("the daemon is paused"), "{failure}");
    assert_eq!(bench.outstanding(), [0, 1]);
    bench.undo(1);
    bench.undo(0);
    assert_eq!(bench.host(1).failpoint("sync"), None);
    bench.assert_clean();
}

#[test]
fn a_failpoint_is_refused_without_a_command_to_set_it_and_has_no_effect_on_a_stopped_node() {
    let mut bench = bench_with(command(true, true));
    let failure = bench.refusal(0, failpoint_of(&[2], "exit"));
    assert!(
        failure.contains("n2: apply: the system does not define failpoint commands"),
        "{failure}"
    );
    let undrawn =
        Fault::Application { target: nodes(&[2]), command: NodeCommandName::AnyFailpoint };
    let mut bench = bench_with_failpoints();
    assert!(bench.engine.apply(0, undrawn).is_err());
    bench.apply(1, Fault::Kill { target: nodes(&[1]) });
    let report = bench.apply(2, failpoint_of(&[1], "exit"));
    assert!(matches!(effects(&report, "n1")[..], [Effect::CommandFailed { .. }]), "{report:?}");
    bench.engine.undo_all().unwrap();
    assert!(!report.evidence.took_effect);
    bench.assert_clean();
}
