//! Network faults on real nodes of the reference store: nodes with the fault miss their peers, and their clients still reach
//! them.

use labrys_nemesis::{CLIENTS, Fault, LinkFault};
use labrys_testbed::hosts_from;

use super::nemesis::{Scene, Stage};
use super::scenario::{Result, eventually, same};

pub const SCENES: &[Scene] = &[
    ("a_node_whose_messages_are_too_late_misses_its_leader_and_is_reached_by_clients", |stage| {
        // Longer than any wait here.
        with_fault(stage, LinkFault { delay_ms: 600_000, ..LinkFault::default() })
    }),
    ("a_node_whose_messages_are_lost_misses_its_leader_and_is_reached_by_clients", |stage| {
        with_fault(stage, LinkFault { loss_permille: 1000, ..LinkFault::default() })
    }),
];

fn with_fault(stage: &Stage, fault: LinkFault) -> Result {
    let mut client = stage.nemesis()?;
    let with_fault = Fault::Network { target: vec!["n2".to_owned()], fault };
    client.apply(0, with_fault)?;
    eventually("n2 knows no leader, and says so to a client", || {
        stage.status_of(1).is_ok_and(|status| status.leader.is_none())
    })?;
    eventually("the others have one", || stage.status_of(0).is_ok_and(|status| status.leader.is_some()))?;
    let recovery = stage.runtime.block_on(stage.db.recovery())?;
    same("recovered", recovery.is_ok(), false)?;
    let report = client.undo(0)?;
    same("it took effect", report.evidence.took_effect, true)?;
    stage.recovers()?;

    let hosts = hosts_from(&stage.setting.testbed)?;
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
