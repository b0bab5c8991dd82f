//! Faults on client links: clients cannot reach a node that its peers and the observer can.

use std::net::IpAddr;
use std::time::Duration;

use labrys_faults::types::{Cut, Effect, Fault, Link};
use labrys_host::CLIENTS;
use labrys_store::client::StatusClient;
use labrys_testbed::{OBSERVER_ADDRESS, hosts_from};

use super::nemesis::{Fixture, FixtureTest, TIMEOUT};
use super::scenario::{Result, eventually, same};

pub const TESTS: &[FixtureTest] = &[
    ("dropping_client_requests_spares_peers_and_the_observer", |fixture| {
        cut(fixture, &Link { from: CLIENTS.to_owned(), to: "n2".to_owned() })
    }),
    ("dropping_client_replies_spares_peers_and_the_observer", |fixture| {
        cut(fixture, &Link { from: "n2".to_owned(), to: CLIENTS.to_owned() })
    }),
];

/// The timeout for requests that should get no reply. It is much longer than a normal response
/// takes, but keeps the test short.
const SHORT_TIMEOUT: Duration = Duration::from_millis(400);

fn cut(fixture: &Fixture, link: &Link) -> Result {
    let mut client = fixture.nemesis()?;
    let address = fixture.db.client_address(1);
    let mut as_client = StatusClient::new(&address)?;
    let new_as_client = || StatusClient::new(&address);
    let mut as_observer = new_as_client()?.from_address(IpAddr::V4(OBSERVER_ADDRESS));
    let gets_reply = |sender: &mut StatusClient, within| {
        fixture.runtime.block_on(sender.status(None, within)).is_ok()
    };
    same("a client gets a reply before the cut", gets_reply(&mut as_client, TIMEOUT), true)?;
    same("the observer gets a reply before the cut", gets_reply(&mut as_observer, TIMEOUT), true)?;

    let cut = Fault::Partition(Cut {
        description: "of a client".to_owned(),
        links: vec![link.clone()],
        payload_only: false,
    });
    client.apply(0, cut)?;
    same("reply on the established connection", gets_reply(&mut as_client, SHORT_TIMEOUT), false)?;
    same("reply on a new connection", gets_reply(&mut new_as_client()?, SHORT_TIMEOUT), false)?;
    same("the observer gets a reply during the cut", gets_reply(&mut as_observer, TIMEOUT), true)?;
    eventually("n2 follows a leader", || {
        let status = fixture.runtime.block_on(as_observer.status(None, TIMEOUT));
        status.is_ok_and(|status| status.leader.is_some())
    })?;
    let report = client.undo(0)?;
    let has_taken_effect = report.evidence.details.iter().any(|seen| {
        let Effect::PacketsDropped { from, packets, .. } = &seen.effect else { return false };
        seen.node == link.to && *from == link.from && *packets > 0
    });
    same("packets of the link were seen to be dropped", has_taken_effect, true)?;
    same("a client gets a reply after the undo", gets_reply(&mut new_as_client()?, TIMEOUT), true)?;
    fixture.recovers()?;

    let hosts = hosts_from(&fixture.config.testbed)?;
    same("hosts, including the clients'", hosts.len(), 4)?;
    for host in hosts {
        let saved = host.run("iptables-save", &["-t", "filter"])?;
        same("rules are left", saved.contains("LABRYS"), false)?;
    }
    Ok(())
}
