//! Network faults on real nodes of the reference store: an affected node loses its peers, but
//! clients still reach it.

use labrys_faults::types::{Fault, LinkFault};
use labrys_host::CLIENTS;
use labrys_testbed::hosts_from;

use super::nemesis::{Fixture, FixtureTest};
use super::scenario::{Result, eventually, same};

pub const TESTS: &[FixtureTest] = &[
    ("packet_delay_affects_peers_but_not_clients", |fixture| {
        // Longer than any timeout in this test.
        check_fault_on_n2(fixture, LinkFault { delay_ms: 600_000, ..LinkFault::default() })
    }),
    ("packet_loss_affects_peers_but_not_clients", |fixture| {
        check_fault_on_n2(fixture, LinkFault { loss_permille: 1000, ..LinkFault::default() })
    }),
];

/// Applies `fault` to the links of n2, and checks that n2 loses its peers but still answers
/// clients. Then undoes the fault, and checks that the cluster recovers and that no firewall state
/// is left.
fn check_fault_on_n2(fixture: &Fixture, fault: LinkFault) -> Result {
    let mut nemesis = fixture.nemesis()?;
    let fault_on_n2 = Fault::Network { target: vec!["n2".to_owned()], fault };
    nemesis.apply(0, fault_on_n2)?;
    // `status_of` takes an index from 0: n1 is 0, and n2 is 1.
    eventually("n2 answers a client, and reports that it has no leader", || {
        fixture.status_of(1).is_ok_and(|status| status.leader.is_none())
    })?;
    eventually("n1 reports a leader", || {
        fixture.status_of(0).is_ok_and(|status| status.leader.is_some())
    })?;
    let recovery =
        fixture.runtime.block_on(fixture.db.recovery(std::time::Duration::from_secs(2)))?;
    same("the cluster recovered during the fault", recovery.is_ok(), false)?;
    let report = nemesis.undo(0)?;
    same("the fault took effect", report.evidence.took_effect, true)?;
    fixture.recovers()?;

    let hosts = hosts_from(&fixture.config.testbed)?;
    for host in hosts.iter().filter(|host| host.name() != CLIENTS) {
        for table in ["filter", "mangle"] {
            let saved = host.run("iptables-save", &["-t", table])?;
            same("iptables rules of Labrys remain", saved.contains("LABRYS"), false)?;
        }
        let queues = host.run("cat", &["/proc/self/net/netfilter/nfnetlink_queue"])?;
        same("remaining netfilter queues", queues.as_str(), "")?;
    }
    Ok(())
}
