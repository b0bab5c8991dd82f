//! A property test of random overlapping faults, crashes, step failures and nemesis takeovers.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Action {
    Apply(Fault<Nodes>),
    /// Undoes the active fault at this index, modulo their number.
    Undo(usize),
    Crash(usize),
    TakeOver,
    FailOnce(usize, &'static str),
}

fn any_change() -> impl Strategy<Value = ClockChange> {
    prop_oneof![
        (-120_i32..=50).prop_map(ClockChange::DriftPercent),
        (0..9_000_u64).prop_map(ClockChange::JumpMs),
        Just(ClockChange::Freeze)
    ]
}

fn any_action() -> impl Strategy<Value = Action> {
    let some_nodes = || proptest::sample::subsequence(vec![1_u8, 2, 3], 1..=3);
    let link = (1..=3_u8, 1..=3_u8).prop_filter("no link to itself", |(from, to)| from != to);
    let links = proptest::collection::btree_set(link, 1..5);
    let what = proptest::sample::select(vec![
        "iptables-restore",
        "iptables-save",
        "signal",
        "start",
        "write",
    ]);
    prop_oneof![
        3 => links.prop_map(|links| Action::Apply(cut(&links.into_iter().collect::<Vec<_>>()))),
        3 => some_nodes().prop_map(|nodes| Action::Apply(pause(&nodes))),
        3 => some_nodes().prop_map(|nodes| Action::Apply(kill(&nodes))),
        2 => some_nodes().prop_map(|nodes| Action::Apply(lossy(&nodes))),
        3 => (some_nodes(), any_change())
            .prop_map(|(nodes, change)| Action::Apply(clock_fault(&nodes, change))),
        6 => any::<usize>().prop_map(Action::Undo),
        1 => (1..=3_usize).prop_map(Action::Crash),
        1 => Just(Action::TakeOver),
        2 => (1..=3_usize, what).prop_map(|(node, what)| Action::FailOnce(node, what)),
    ]
}

/// Asserts the invariant between actions: links, processes and clocks are exactly as the active
/// faults require.
fn assert_hosts_match_the_active_faults(bench: &Bench) {
    let active: Vec<&ActiveFault> = bench.engine.active().collect();
    for (receiver, host) in
        bench.hosts.iter().enumerate().map(|(at, host)| (format!("n{}", at + 1), host))
    {
        for sender in &bench.hosts {
            let link = Link { from: sender.name().to_owned(), to: receiver.clone() };
            let is_cut = active.iter().any(|fault| match &fault.resolved {
                Fault::Partition(Cut { links, .. }) => links.contains(&link),
                Fault::Network { target: nodes, .. } => {
                    link.from != link.to && (nodes.contains(&link.from) || nodes.contains(&link.to))
                }
                _ => false,
            });
            assert_eq!(host.receives_from(sender.address()), !is_cut, "{link:?} with {active:?}");
        }
        let has_a_wrong_clock = active.iter().any(|fault| match &fault.resolved {
            Fault::Clock { target: nodes, change } if nodes.contains(&receiver) => {
                !matches!(change, ClockChange::JumpMs(_) | ClockChange::DriftPercent(0))
            }
            _ => false,
        });
        assert_eq!(
            host.requested_rate_permille() != 1000,
            has_a_wrong_clock,
            "{receiver} with {active:?}"
        );
        let state = host.daemon_state();
        let daemon = host.daemon().unwrap().unwrap();
        let stopped = Effect::ProcessStopped { process: daemon };
        let holds_process =
            |fault: &ActiveFault| effects(&fault.report, &receiver).contains(&stopped);
        if state != ProcessState::Gone {
            let is_held = active.iter().any(|fault| holds_process(fault));
            assert_eq!(
                state == ProcessState::Stopped,
                is_held,
                "{receiver} is {state:?} with {active:?}"
            );
        }
        let holds_node = |fault: &ActiveFault| {
            let Fault::Kill { target: nodes } = &fault.resolved else { return false };
            nodes.contains(&receiver)
        };
        if active.iter().any(|fault| holds_node(fault)) {
            assert_eq!(state, ProcessState::Gone, "{receiver} is up with {active:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn overlapping_faults_crashes_and_failed_steps_leave_nothing_behind(
        actions in proptest::collection::vec(any_action(), 0..24),
    ) {
        let mut bench = bench(3);
        let mut next_id = 0;
        let mut possibly_partial = BTreeSet::new();
        for action in actions {
            match action {
                Action::Apply(resolved) => {
                    let _ = bench.engine.apply(next_id, resolved);
                    next_id += 1;
                }
                Action::Undo(at) => {
                    let active = bench.outstanding();
                    if let Some(fault_id) = active.get(at % active.len().max(1)) {
                        let _ = bench.engine.undo(*fault_id);
                    }
                }
                Action::Crash(node) => bench.host(node).crash(),
                Action::FailOnce(node, what) => bench.host(node).fail_next(what, 1),
                Action::TakeOver => bench = bench.taken_over(),
            }
            prop_assert_eq!(
                bench.outstanding(),
                bench.engine.active().map(|fault| fault.report.fault_id).collect::<Vec<_>>()
            );
            // A failed step may leave a fault half undone. Remember such faults here, because a
            // nemesis that takes over does not know about the failure.
            let half_done = bench.engine.active().filter(|fault| !fault.report.failures.is_empty());
            possibly_partial.extend(half_done.map(|fault| fault.report.fault_id));
            let is_fully_applied = bench
                .engine
                .active()
                .all(|fault| !possibly_partial.contains(&fault.report.fault_id));
            if is_fully_applied {
                assert_hosts_match_the_active_faults(&bench);
            }
        }
        for host in &bench.hosts {
            host.repair();
        }
        bench.engine.undo_all().unwrap();
        for host in &bench.hosts {
            prop_assert_eq!(host.filter_lines(), Vec::<String>::new());
            prop_assert_ne!(host.daemon_state(), ProcessState::Stopped);
            prop_assert_eq!(host.requested_rate_permille(), 1000);
        }
        prop_assert!(bench.outstanding().is_empty());
    }
}
