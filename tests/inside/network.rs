//! Network faults on real nodes of the reference store: an affected node loses its peers, but clients still reach it.

use labrys_nemesis::{CLIENTS, Fault, LinkFault};
use labrys_testbed::hosts_from;

use super::nemesis::{Fixture, FixtureTest};
use super::scenario::{Result, eventually, same};

pub const TESTS: &[FixtureTest] = &[
    ("packet_delay_affects_peers_but_not_clients", |fixture| {
        // Longer than any timeout in this test.
        with_fault(fixture, LinkFault { delay_ms: 600_000, ..LinkFault::default() })
    }),
    ("packet_loss_affects_peers_but_not_clients", |fixture| {
        with_fault(fixture, LinkFault { loss_permille: 1000, ..LinkFault::default() })
    }),
];

fn with_fault(fixture: &Fixture, fault: LinkFault) -> Result {
    let mut client = fixture.nemesis()?;
    let with_fault = Fault::Network { target: vec!["n2".to_owned()], fault };
    client.apply(0, with_fault)?;
    eventually("n2 knows no leader, and says so to a client", || {
        fixture.status_of(1).is_ok_and(|status| status.leader.is_none())
    })?;
    eventually("n1 knows a leader", || fixture.status_of(0).is_ok_and(|status| status.leader.is_some()))?;
    let recovery = fixture.runtime.block_on(fixture.db.recovery())?;
    same("recovered", recovery.is_ok(), false)?;
    let report = client.undo(0)?;
    same("the fault took effect", report.evidence.took_effect, true)?;
    fixture.recovers()?;

    let hosts = hosts_from(&fixture.config.testbed)?;
    for host in hosts.iter().filter(|host| host.name() != CLIENTS) {
        for table in ["filter", "mangle"] {
            let saved = host.run("iptables-save", &["-t", table])?;
            same("rules are left", saved.contains("LABRYS"), false)?;
        }
        let queues = host.run("cat", &["/proc/self/net/netfilter/nfnetlink_queue"])?;
        same("queues are left", queues.as_str(), "")?;
    }
    Ok(())
}
