//! The iptables rules of network faults, on fake hosts. `tests/real` tests their effect on packets.

use super::*;
use crate::fake::fake_ipv6_host;

#[test]
fn a_link_fault_affects_both_directions_of_its_node_and_no_links_between_others() {
    let mut bench = bench(3);
    let report = bench.apply(0, lossy(&[1]));
    let affected = |from: &str| Effect::LinkAffected { from: from.to_owned() };
    assert_eq!(effects(&report, "n1"), [affected("n2"), affected("n3")]);
    assert_eq!(effects(&report, "n2"), [affected("n1")]);
    assert!(!report.evidence.took_effect, "no packet has been dropped yet");
    let receives = |bench: &Bench, to: usize, from: usize| {
        let from = bench.host(from).address();
        bench.host(to).receives_from(from)
    };
    assert!(!receives(&bench, 1, 2) && !receives(&bench, 2, 1) && !receives(&bench, 3, 1));
    assert!(receives(&bench, 2, 3) && receives(&bench, 3, 2));
    let report = bench.undo(0);
    assert_eq!(report.evidence.packets_dropped(), 3);
    assert!(receives(&bench, 1, 2) && receives(&bench, 2, 1));
    bench.assert_clean();
}

#[test]
fn a_delay_is_refused_by_a_nemesis_without_a_packet_program() {
    for fault in [
        LinkFault { delay_ms: 1, ..LinkFault::default() },
        LinkFault { reorder_permille: 1, ..LinkFault::default() },
    ] {
        let mut bench = bench(2);
        let late = Fault::Network { target: nodes(&[1]), fault };
        let failure = bench.engine.apply(0, late).unwrap_err();
        assert!(
            failure.to_string().contains("n1, n2: apply: packets cannot be delayed here"),
            "{failure}"
        );
        assert!(bench.host(1).filter_lines().is_empty() && bench.outstanding().is_empty());
    }
}

#[test]
fn the_counters_of_removed_rules_are_kept_while_other_rules_cannot_be_removed() {
    for fault in [cut(&[(1, 2), (3, 2)]), lossy(&[2])] {
        let directory = tempfile::tempdir().unwrap();
        let hosts = vec![fake_host(1), fake_host(2), fake_ipv6_host(3)];
        let mut engine = engine_on(&hosts, &directory.path().join("journal.jsonl"));
        engine.apply(0, fault).unwrap();
        let received = |from: usize| hosts[1].receives_from(hosts[from].address());
        assert!(!received(0) && !received(2) && !received(2));
        hosts[1].fail_next("ip6tables-restore", 1);
        let failure = engine.undo(0).unwrap_err();
        assert_eq!(failure.faults[0].evidence.packets_dropped(), 1, "the IPv4 rule");
        assert!(received(0) && !received(2));
        assert_eq!(engine.undo(0).unwrap().evidence.packets_dropped(), 1 + 3);
        assert!(received(2) && hosts.iter().all(|host| host.filter_lines().is_empty()));
    }
}
