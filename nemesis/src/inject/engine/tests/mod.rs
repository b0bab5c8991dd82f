//! Engine tests on fake hosts: single faults, overlaps and failures. The unit tests of the
//! injectors share [`Bench`].

mod agents;
mod application;
mod clock;
mod network;
mod overlaps;

use std::path::PathBuf;

use labrys_faults::types::{ClockChange, Cut, Effect, Link, LinkFault};
use labrys_host::{ProcessState, Signal};
use tempfile::TempDir;

use super::*;
use crate::fake::{FakeHost, as_hosts, daemon_spec, fake_host};
use crate::inject::journal::read_journal;

pub(crate) const SHORT_TIMEOUTS: Timeouts =
    Timeouts { settle_ms: 0, poll_ms: 0, undo_attempts: 3, retry_ms: 0, undo_ms: 60_000 };

pub(crate) struct Bench {
    hosts: Vec<Arc<FakeHost>>,
    engine: Engine,
    journal: PathBuf,
    _directory: TempDir,
}

pub(crate) fn bench(nodes: u8) -> Bench {
    let directory = tempfile::tempdir().unwrap();
    let journal = directory.path().join("journal.jsonl");
    let hosts: Vec<_> = (1..=nodes).map(fake_host).collect();
    let engine = engine_on(&hosts, &journal);
    Bench { hosts, engine, journal, _directory: directory }
}

fn engine_on(hosts: &[Arc<FakeHost>], path: &std::path::Path) -> Engine {
    let tag: RunTag = "test".parse().unwrap();
    let journal = Journal::open(path, &tag, &serde_json::json!({"kind": "fake"})).unwrap();
    let mut engine = Engine::new(tag, as_hosts(hosts), SHORT_TIMEOUTS, journal);
    engine
        .set_daemons(hosts.iter().map(|host| (host.name().to_owned(), daemon_spec())).collect())
        .unwrap();
    engine
}

impl Bench {
    pub(crate) fn host(&self, number: usize) -> &FakeHost {
        &self.hosts[number - 1]
    }

    pub(crate) fn apply(&mut self, fault_id: u64, fault: Fault<Nodes>) -> FaultReport {
        self.engine.apply(fault_id, fault).unwrap()
    }

    fn refusal(&mut self, fault_id: u64, fault: Fault<Nodes>) -> String {
        self.engine.apply(fault_id, fault).unwrap_err().to_string()
    }

    pub(crate) fn undo(&mut self, fault_id: u64) -> FaultReport {
        self.engine.undo(fault_id).unwrap()
    }

    pub(crate) fn states(&self) -> Vec<ProcessState> {
        self.hosts.iter().map(|host| host.daemon_state()).collect()
    }

    /// Asserts that no rule, stopped or dead process, clock drift or outstanding fault remains.
    pub(crate) fn assert_clean(&self) {
        for host in &self.hosts {
            assert_eq!(host.filter_lines(), Vec::<String>::new(), "{}", host.name());
            assert_eq!(host.daemon_state(), ProcessState::Running, "{}", host.name());
            assert_eq!(host.requested_rate_permille(), 1000, "{}", host.name());
        }
        assert!(read_journal(&self.journal).unwrap().outstanding.is_empty());
        assert_eq!(self.engine.active().count(), 0);
    }

    /// Simulates the death of the nemesis and a takeover by a new one.
    fn taken_over(self) -> Bench {
        let Bench { hosts, engine, journal, _directory } = self;
        drop(engine);
        let engine = engine_on(&hosts, &journal);
        Bench { hosts, engine, journal, _directory }
    }

    /// Simulates the death of the nemesis, and heals from the journal.
    fn healed(self) -> Bench {
        let Bench { hosts, engine, journal, _directory } = self;
        drop(engine);
        heal(as_hosts(&hosts), &journal, SHORT_TIMEOUTS).unwrap();
        let engine = engine_on(&hosts, &journal);
        Bench { hosts, engine, journal, _directory }
    }

    fn outstanding(&self) -> Vec<u64> {
        read_journal(&self.journal).unwrap().outstanding.into_keys().collect()
    }
}

pub(crate) fn nodes(numbers: &[u8]) -> Vec<String> {
    numbers.iter().map(|number| format!("n{number}")).collect()
}

pub(crate) fn pause(numbers: &[u8]) -> Fault<Nodes> {
    Fault::Pause { target: nodes(numbers) }
}

pub(crate) fn kill(numbers: &[u8]) -> Fault<Nodes> {
    Fault::Kill { target: nodes(numbers) }
}

pub(crate) fn cut(links: &[(u8, u8)]) -> Fault<Nodes> {
    let links =
        links.iter().map(|(from, to)| Link { from: format!("n{from}"), to: format!("n{to}") });
    Fault::Partition(Cut {
        description: "some links".to_owned(),
        links: links.collect(),
        payload_only: false,
    })
}

fn clock_fault(numbers: &[u8], change: ClockChange) -> Fault<Nodes> {
    Fault::Clock { target: nodes(numbers), change }
}

#[test]
fn a_kill_or_pause_that_misses_the_server_is_refused_and_has_no_effect() {
    for fault in [kill(&[1]), pause(&[1])] {
        let mut bench = bench(1);
        bench.host(1).state().has_unknown_listener = true;
        let failure = bench.engine.apply(0, fault).unwrap_err();
        assert!(failure.to_string().contains("port 7000 still accepts connections"), "{failure}");
        assert!(!failure.faults[0].evidence.took_effect);
        bench.assert_clean();
    }
}

fn lossy(numbers: &[u8]) -> Fault<Nodes> {
    let fault = LinkFault { loss_permille: 1000, ..LinkFault::default() };
    Fault::Network { target: nodes(numbers), fault }
}

pub(crate) fn effects(report: &FaultReport, node: &str) -> Vec<Effect> {
    let on_node = report.evidence.details.iter().filter(|seen| seen.node == node);
    on_node.map(|seen| seen.effect.clone()).collect()
}

#[test]
fn a_failed_undo_is_repeated_with_a_shorter_limit_while_others_are_undone() {
    let mut bench = bench(2);
    bench.engine.run.timeouts.settle_ms = 8;
    bench.apply(0, pause(&[1]));
    bench.apply(1, pause(&[2]));
    bench.host(1).state().ignored_signals.push(Signal::Continue);
    let mut undo = |fault_id| bench.engine.answer(Request::Undo { fault_id });
    let waited = |failure: Failure| failure.faults[0].failures.last().map(ToString::to_string);
    let first = waited(undo(0).unwrap_err()).unwrap();
    undo(1).unwrap();
    let second = waited(undo(0).unwrap_err()).unwrap();
    assert!(first.ends_with("after 8 ms"), "{first}");
    assert!(second.ends_with("after 2 ms"), "{second}");
    bench.host(1).repair();
    bench.engine.answer(Request::Undo { fault_id: 0 }).unwrap();
    bench.assert_clean();
}

#[test]
fn a_partition_costs_two_commands_per_node_to_apply_and_one_to_verify() {
    let mut bench = bench(5);
    bench.apply(0, cut(&[(1, 5), (2, 5), (3, 5), (4, 5)]));
    let commands = bench.host(5).done().iter().filter(|done| done.contains("tables")).count();
    assert_eq!(commands, 3);
}

#[test]
fn a_node_stays_down_until_its_last_pause_or_kill_ends() {
    let faults: [(fn(&[u8]) -> Fault<Nodes>, ProcessState); 2] =
        [(pause, ProcessState::Stopped), (kill, ProcessState::Gone)];
    for (fault, state) in faults {
        let mut bench = bench(2);
        assert!(bench.apply(0, fault(&[1, 2])).evidence.took_effect);
        let second = bench.apply(1, fault(&[1]));
        assert_eq!(
            second.evidence.took_effect,
            state == ProcessState::Stopped,
            "a second kill finds no process"
        );
        assert!(effects(&bench.undo(0), "n1").contains(&Effect::StillHeld));
        assert_eq!(bench.states(), [state, ProcessState::Running]);
        bench.undo(1);
        bench.assert_clean();
    }
}

#[test]
fn a_paused_node_can_be_killed_and_restarted_during_the_pause() {
    let mut bench = bench(1);
    bench.apply(0, pause(&[1]));
    assert!(bench.apply(1, kill(&[1])).evidence.took_effect);
    bench.undo(1);
    assert_eq!(
        bench.states(),
        [ProcessState::Running],
        "the pause applied only to the killed process"
    );
    // A pause of the new process is independent of the earlier pause.
    bench.apply(2, pause(&[1]));
    bench.undo(2);
    assert_eq!(bench.states(), [ProcessState::Running]);
    let report = bench.undo(0);
    assert!(
        effects(&report, "n1")
            .iter()
            .any(|effect| matches!(effect, Effect::PauseEnded { found: ProcessState::Gone, .. }))
    );
    bench.assert_clean();
}

#[test]
fn a_daemon_that_was_not_started_by_the_nemesis_is_left_alone() {
    let mut bench = bench(1);
    bench.apply(0, kill(&[1]));
    let process = bench.host(1).start_daemon(&daemon_spec()).unwrap();
    let report = bench.undo(0);
    assert!(effects(&report, "n1").contains(&Effect::AlreadyRunning { process }));
    bench.assert_clean();
}

#[test]
fn a_kill_is_refused_without_a_start_command() {
    let mut bench = bench(2);
    bench.engine.run.daemons.remove("n2");
    let failure = bench.refusal(0, kill(&[1, 2]));
    assert!(failure.contains("n2: apply: the daemon's start command is unknown"), "{failure}");
    bench.assert_clean();
}

#[test]
fn the_intent_is_durable_before_any_host_is_touched() {
    for fault in [cut(&[(1, 2)]), pause(&[2]), kill(&[2])] {
        let mut bench = bench(2);
        let journal = bench.journal.clone();
        let expected = fault.clone();
        let observer = move |what: &str| {
            let outstanding = read_journal(&journal).unwrap().outstanding;
            assert_eq!(outstanding.get(&7).map(|o| &o.resolved), Some(&expected), "before {what}");
        };
        bench.host(2).state().observer = Some(Box::new(observer));
        bench.apply(7, fault);
        assert!(bench.host(2).done().len() > 1, "the observer was called");
    }
}

#[test]
fn a_fault_that_fails_on_one_host_is_undone_on_the_others_and_the_failure_names_the_host() {
    for (fault, what) in [
        (cut(&[(1, 2), (1, 3), (1, 4)]), "iptables-restore"),
        (cut(&[(1, 2), (1, 3), (1, 4)]), "iptables-save"),
        (pause(&[2, 3, 4]), "signal Stop"),
        (kill(&[2, 3, 4]), "signal Kill"),
        (lossy(&[1]), "iptables-restore"),
    ] {
        let mut bench = bench(4);
        bench.host(3).fail_next(what, 1);
        let failure = bench.engine.apply(0, fault).unwrap_err();
        assert!(failure.to_string().contains("n3: apply: "), "{failure}");
        assert_eq!(failure.left_behind, [0_u64; 0], "{failure}");
        bench.assert_clean();
    }
}

#[test]
fn a_fault_whose_effect_cannot_be_verified_is_an_error() {
    let mut bench = bench(2);
    bench.host(1).state().ignored_signals.push(Signal::Stop);
    let failure = bench.engine.apply(0, pause(&[1, 2])).unwrap_err();
    assert!(failure.to_string().contains("n1: verify: process 100 has not stopped"), "{failure}");
    bench.host(1).state().ignored_signals.push(Signal::Kill);
    let failure = bench.engine.apply(1, kill(&[1])).unwrap_err();
    assert!(failure.to_string().contains("n1: apply: process 100 is not gone"), "{failure}");
    bench.assert_clean();
}

#[test]
fn a_fault_stays_active_and_journaled_until_its_undo_succeeds() {
    let mut bench = bench(3);
    bench.apply(0, cut(&[(1, 2), (1, 3)]));
    bench.apply(1, pause(&[1, 2]));
    bench.host(2).fail_next("iptables", u32::MAX);
    bench.host(2).state().ignored_signals.push(Signal::Continue);
    let failure = bench.engine.undo(0).unwrap_err();
    assert!(failure.to_string().contains("n2: undo: "), "{failure}");
    assert_eq!(failure.left_behind, [0]);
    let failure = bench.engine.undo_all().unwrap_err();
    assert_eq!(failure.left_behind, [0, 1]);
    assert!(
        failure.to_string().contains("n2: verify undone: process 100 is still stopped"),
        "{failure}"
    );
    assert_eq!(bench.outstanding(), [0, 1]);
    assert_eq!(
        bench.host(3).filter_lines(),
        Vec::<String>::new(),
        "the other hosts are clean nevertheless"
    );
    bench.host(2).repair();
    assert_eq!(bench.engine.undo_all().unwrap().len(), 2);
    bench.assert_clean();
}

#[test]
fn undo_all_retries_transient_failures() {
    let mut bench = bench(2);
    bench.apply(0, cut(&[(1, 2)]));
    bench.host(2).fail_next("iptables-restore", 2);
    bench.engine.undo_all().unwrap();
    bench.assert_clean();
}

#[test]
fn a_daemon_that_exits_right_after_its_start_is_reported() {
    let mut bench = bench(1);
    bench.apply(0, kill(&[1]));
    bench.host(1).state().exits_at_start = true;
    let failure = bench.engine.undo(0).unwrap_err();
    assert!(failure.to_string().contains("n1: verify undone: the daemon exited"), "{failure}");
    bench.host(1).repair();
    bench.undo(0);
    bench.assert_clean();
}

#[test]
fn ids_are_unique_and_undo_is_idempotent() {
    let mut bench = bench(2);
    bench.apply(0, pause(&[1]));
    assert!(bench.engine.apply(0, pause(&[2])).is_err());
    bench.undo(0);
    bench.undo(0);
    assert!(bench.engine.apply(0, pause(&[2])).is_err());
    assert!(bench.engine.undo(9).unwrap_err().to_string().contains("never applied"));
    bench.assert_clean();
}

#[test]
fn unknown_nodes_are_refused_before_any_host_is_touched() {
    let mut bench = bench(2);
    for fault in [pause(&[1, 9]), kill(&[1, 9]), cut(&[(1, 2), (9, 1)]), cut(&[(1, 9)])] {
        let failure = bench.engine.apply(0, fault).unwrap_err();
        assert!(failure.to_string().contains("n9: apply: unknown node"), "{failure}");
        bench.assert_clean();
    }
}

/// Returns a read-only file, to simulate a full disk.
fn unwritable() -> std::fs::File {
    std::fs::File::open("/dev/null").unwrap()
}

#[test]
fn without_a_journal_nothing_is_applied() {
    let mut bench = bench(2);
    let touched_before = bench.host(1).done().len();
    bench.engine.run.journal.lock().unwrap().replace_file_for_test(unwritable());
    let failure = bench.engine.apply(0, pause(&[1])).unwrap_err();
    assert!(failure.to_string().contains("could not be journalled"), "{failure}");
    assert_eq!(bench.host(1).done().len(), touched_before);
    assert_eq!(bench.engine.active().count(), 0);
}

#[test]
fn a_journal_that_fills_up_later_does_not_keep_faults_from_being_undone() {
    let mut bench = bench(2);
    bench.apply(0, cut(&[(1, 2)]));
    bench.apply(1, pause(&[1]));
    bench.engine.run.journal.lock().unwrap().replace_file_for_test(unwritable());
    let reports = bench.engine.undo_all().unwrap();
    assert!(
        reports
            .iter()
            .all(|report| report.failures.iter().any(|failure| failure.node == "journal"))
    );
    assert!(bench.host(2).filter_lines().is_empty());
    assert_eq!(bench.states(), [ProcessState::Running, ProcessState::Running]);
}

#[test]
fn heal_needs_only_the_journal_and_is_idempotent() {
    let mut bench = bench(3);
    bench.apply(0, cut(&[(1, 2), (2, 1)]));
    bench.apply(1, pause(&[1, 3]));
    bench.apply(2, kill(&[2]));
    bench.apply(3, clock_fault(&[1, 3], ClockChange::DriftPercent(-90)));
    let refused = heal(as_hosts(&bench.hosts), &bench.journal, SHORT_TIMEOUTS).unwrap_err();
    assert!(refused.to_string().contains("in use by another process"), "{refused}");
    let bench = bench.healed();
    bench.assert_clean();
    let touched =
        |bench: &Bench| bench.hosts.iter().map(|host| host.done().len()).collect::<Vec<_>>();
    let before = touched(&bench);
    assert_eq!(touched(&bench.healed()), before);
}

#[test]
fn a_nemesis_that_died_between_intent_and_effect_or_between_effect_and_evidence_is_healed() {
    // The journal has only the intent; the fault was applied either fully or not at all.
    for was_done in [false, true] {
        for fault in [cut(&[(1, 2)]), pause(&[2]), kill(&[2])] {
            let bench = bench(2);
            if was_done {
                // Apply it with another engine, whose journal is discarded.
                let elsewhere = tempfile::tempdir().unwrap();
                engine_on(&bench.hosts, &elsewhere.path().join("lost"))
                    .apply(5, fault.clone())
                    .unwrap();
            }
            bench
                .engine
                .append_to_journal(&Entry::Intent { fault_id: 5, resolved: fault })
                .unwrap();
            bench.healed().assert_clean();
        }
    }
}
