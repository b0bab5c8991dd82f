//! Network faults, checked by which packets arrive, how often and in which order.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};

use labrys_faults::types::{Effect, Fault, FaultReport, LinkFault, Nodes};
use labrys_host::Host;
use labrys_nemesis::{Timeouts, heal};
use labrys_prerequisites::requires;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::bench::{Nemesis, as_hosts, effects, processes_with};
use crate::local_host::LocalHost;
use crate::namespaces::{TwoHosts, inside_namespaces, test_of, wait_for};
use crate::partition::{in_network_of, receive, send, udp_socket_on};

/// Runs `body` on two hosts inside namespaces.
pub fn on_two_hosts(body: impl FnOnce(&TwoHosts)) {
    on_two_hosts_of(false, body);
}

/// Like [`on_two_hosts`], with a choice of IP version.
pub fn on_two_hosts_of(version_6: bool, body: impl FnOnce(&TwoHosts)) {
    in_test(test_of(&body), version_6, body);
}

fn in_test(name: &str, version_6: bool, body: impl FnOnce(&TwoHosts)) {
    inside_namespaces(name, || {
        let hosts = TwoHosts::new(version_6);
        for host in [&hosts.first, &hosts.second] {
            std::fs::create_dir_all(&host.directory).unwrap();
        }
        body(&hosts);
        for host in [&hosts.first, &hosts.second] {
            assert_no_trace(host);
        }
    });
}

/// Runs `body` with a nemesis and a socket on each of two hosts, and asserts that delivery is
/// normal afterwards.
fn with_sockets(body: impl FnOnce(&TwoHosts, &UdpSocket, &UdpSocket, &mut Nemesis)) {
    in_test(test_of(&body), false, |hosts| {
        let first = udp_socket_on(&hosts.first);
        let second = udp_socket_on(&hosts.second);
        hosts.with_nemesis(|nemesis| body(hosts, &first, &second, nemesis));
        send_numbered(&first, &second, 20);
        assert_eq!(received(&second), (0..20).collect::<Vec<_>>());
    });
}

/// Asserts that no rule, queue, process or command file remains.
fn assert_no_trace(host: &LocalHost) {
    for (save, table) in [
        ("iptables-save", "filter"),
        ("iptables-save", "mangle"),
        ("ip6tables-save", "filter"),
        ("ip6tables-save", "mangle"),
    ] {
        let saved = host.run(save, &["-t", table]).unwrap();
        assert!(!saved.contains("LABRYS"), "{} {saved}", host.name);
    }
    assert_eq!(queues_of(host), Vec::<String>::new(), "{}", host.name);
    assert_eq!(packet_processes_of(host), Vec::<i32>::new(), "{}", host.name);
    let files = std::fs::read_dir(&host.directory).unwrap().filter_map(|entry| {
        let name = entry.unwrap().file_name().into_string().unwrap();
        name.ends_with(".json").then_some(name)
    });
    assert_eq!(files.filter(|name| name.starts_with("packets-")).count(), 0);
}

fn queues_of(host: &LocalHost) -> Vec<String> {
    // The file is missing until the kernel has had a queue.
    let listed = host.run("cat", &["/proc/self/net/netfilter/nfnetlink_queue"]);
    listed.map(|listed| listed.lines().map(str::to_owned).collect()).unwrap_or_default()
}

/// Returns the pids of a host's packet processes.
fn packet_processes_of(host: &LocalHost) -> Vec<i32> {
    let directory = host.directory.to_str().unwrap();
    // `setsid` and `env` exec the program, so each helper is one process.
    processes_with(|word| word.starts_with(directory))
}

fn fault(fault: LinkFault) -> Fault<Nodes> {
    Fault::Network { target: vec!["n2".to_owned()], fault }
}

/// Returns the counters of the rules for packets to `n2`, by action.
fn counted(report: &FaultReport) -> BTreeMap<&str, u64> {
    let mut counted = BTreeMap::new();
    for seen in report.evidence.details.iter().filter(|seen| seen.node == "n2") {
        let (how, packets) = match &seen.effect {
            Effect::PacketsDropped { packets, .. } => ("dropped", packets),
            Effect::PacketsChanged { how, packets, .. } => (how.as_str(), packets),
            _ => continue,
        };
        if *packets > 0 {
            *counted.entry(how).or_default() += packets;
        }
    }
    counted
}

fn send_numbered(from: &UdpSocket, to: &UdpSocket, count: u32) {
    for number in 0..count {
        send(from, to, &number.to_string());
    }
}

/// Returns the packets that have arrived so far. To find their end, the receiver sends itself a
/// marker, which no fault affects.
fn received(socket: &UdpSocket) -> Vec<u32> {
    send(socket, socket, "end");
    let texts = std::iter::repeat_with(|| receive(socket)).take_while(|text| text != "end");
    texts.map(|text| text.parse().unwrap()).collect()
}

/// Receives `count` packets and sorts them.
fn sorted(socket: &UdpSocket, count: usize) -> Vec<u32> {
    let mut arrived: Vec<u32> = (0..count).map(|_| receive(socket).parse().unwrap()).collect();
    arrived.sort_unstable();
    arrived
}

#[test]
fn random_loss_matches_the_drop_counters() {
    with_sockets(|_, first, second, nemesis| {
        let half = LinkFault { loss_permille: 500, ..LinkFault::default() };
        let report = nemesis.apply(0, fault(half)).unwrap();
        assert!(effects(&report).contains(&&Effect::LinkAffected { from: "n1".to_owned() }));
        assert!(!report.evidence.took_effect, "nothing has been sent");
        send_numbered(first, second, 200);
        let arrived = received(second).len() as u64;
        send_numbered(second, first, 200);
        assert!(received(first).len() < 200, "packets are lost in the other direction too");
        let report = nemesis.undo(0).unwrap();
        assert!(report.evidence.took_effect);
        assert_eq!(counted(&report), BTreeMap::from([("dropped", 200 - arrived)]));
        // Ten standard deviations around the mean.
        assert!((30..=170).contains(&arrived), "{arrived}");
    });
}

#[test]
fn messages_are_delayed_and_none_is_lost() {
    with_sockets(|_, first, second, nemesis| {
        nemesis.apply(0, fault(LinkFault { delay_ms: 20, ..LinkFault::default() })).unwrap();
        send_numbered(first, second, 50);
        let all: Vec<u32> = (0..50).collect();
        assert_eq!(sorted(second, 50), all, "all packets arrive after their delay");
        assert_eq!(counted(&nemesis.undo(0).unwrap()), BTreeMap::from([("held back", 50)]));
    });
}

#[test]
fn a_delay_has_an_effect_on_a_link_that_is_delayed_already() {
    with_sockets(|_, first, second, nemesis| {
        for (id, delay_ms) in [(0, 5), (1, 30)] {
            nemesis.apply(id, fault(LinkFault { delay_ms, ..LinkFault::default() })).unwrap();
        }
        for id in [1, 0] {
            send_numbered(first, second, 10);
            assert_eq!(sorted(second, 10), (0..10).collect::<Vec<u32>>());
            let report = nemesis.undo(id).unwrap();
            let counted = counted(&report);
            assert!(counted.get("held back") >= Some(&10), "fault {id}: {counted:?}");
        }
    });
}

#[test]
fn messages_stay_in_order_while_their_delay_grows() {
    with_sockets(|_, first, second, nemesis| {
        let growing = LinkFault { delay_ms: 200, growth_ms: 100, ..LinkFault::default() };
        nemesis.apply(0, fault(growing)).unwrap();
        send_numbered(first, second, 50);
        let arrived: Vec<u32> = (0..50).map(|_| receive(second).parse().unwrap()).collect();
        assert!(arrived.is_sorted(), "{arrived:?}");
        assert_eq!(counted(&nemesis.undo(0).unwrap()), BTreeMap::from([("held back", 50)]));
    });
}

#[test]
fn some_messages_are_reordered_and_only_those_were_held_back() {
    with_sockets(|_, first, second, nemesis| {
        let some = LinkFault { reorder_permille: 300, ..LinkFault::default() };
        nemesis.apply(0, fault(some)).unwrap();
        send_numbered(first, second, 200);
        let arrived: Vec<u32> = (0..200).map(|_| receive(second).parse().unwrap()).collect();
        assert!(!arrived.is_sorted(), "{arrived:?}");
        let report = nemesis.undo(0).unwrap();
        let counted = counted(&report);
        assert!(counted.len() == 1 && (1..200).contains(&counted["held back"]), "{counted:?}");
    });
}

/// Reads a host's SNMP counter, e.g. `Udp`, `InCsumErrors`.
fn counter(host: &LocalHost, protocol: &str, name: &str) -> u64 {
    let table = host.run("cat", &["/proc/self/net/snmp"]).unwrap();
    let mut lines = table.lines().filter(|line| line.split(':').next() == Some(protocol));
    let names = lines.next().unwrap();
    let values = lines.next().unwrap();
    let position = names.split(' ').position(|word| word == name).unwrap();
    values.split(' ').nth(position).unwrap().parse().unwrap()
}

#[test]
fn corrupted_packets_are_seen_by_the_receivers_kernel_and_never_by_the_receiver() {
    with_sockets(|hosts, first, second, nemesis| {
        let half = LinkFault { corrupt_permille: 500, ..LinkFault::default() };
        nemesis.apply(0, fault(half)).unwrap();
        send_numbered(first, second, 100);
        // Undo releases the held packets.
        let report = nemesis.undo(0).unwrap();
        let arrived = received(second);
        let corrupted = counted(&report).get("corrupted").copied().unwrap_or(0);
        assert!(report.evidence.took_effect && corrupted > 0);
        assert_eq!(arrived.len() as u64 + corrupted, 100, "{arrived:?}");
        assert!(arrived.iter().all(|number| *number < 100), "{arrived:?}");
        // A flipped length bit is not counted as a checksum error, and some kernels drop a modified
        // packet before it reaches UDP.
        let count = |protocol, name| counter(&hosts.second, protocol, name);
        let refused = count("Udp", "InCsumErrors")
            + count("Ip", "InReceives").abs_diff(count("Ip", "InDelivers"));
        assert!((1..=corrupted).contains(&refused), "{refused} of {corrupted}");
    });
}

#[test]
fn limited_bandwidth_delivers_in_order_and_drops_what_would_wait_too_long() {
    with_sockets(|_, first, second, nemesis| {
        // Each packet takes a second, so only one fits into the backlog.
        let narrow = LinkFault { bandwidth_kbit: 8, ..LinkFault::default() };
        nemesis.apply(0, fault(narrow)).unwrap();
        for number in 0..40 {
            send(first, second, &format!("{number:0>1000}"));
        }
        let report = nemesis.undo(0).unwrap();
        assert_eq!(counted(&report), BTreeMap::from([("held back", 40)]));
        let arrived = received(second);
        assert!(arrived.is_sorted() && arrived.first() == Some(&0), "{arrived:?}");
        assert!(arrived.len() < 40, "{arrived:?}");
    });
}

#[test]
fn every_message_is_lost_duplicated_late_or_reset_and_counted() {
    on_two_hosts(|hosts| {
        every_message(hosts);
    });
}

#[requires("IPv6")]
#[test]
fn every_message_over_ipv6_is_affected_in_the_same_way() {
    on_two_hosts_of(true, |hosts| {
        every_message(hosts);
    });
}

fn every_message(hosts: &TwoHosts) {
    let first = udp_socket_on(&hosts.first);
    let second = udp_socket_on(&hosts.second);
    let listener =
        in_network_of(&hosts.second, || TcpListener::bind((hosts.second.address, 0)).unwrap());
    let address = listener.local_addr().unwrap();
    let connect = || {
        let outgoing = in_network_of(&hosts.first, || TcpStream::connect(address).unwrap());
        (outgoing, listener.accept().unwrap().0)
    };
    let once: Vec<u32> = (0..20).collect();
    // Fill the neighbour caches first, because the fault could affect address resolution too.
    for (from, to) in [(&first, &second), (&second, &first)] {
        send(from, to, "before");
        assert_eq!(receive(to), "before");
    }
    let (mut outgoing, mut incoming) = connect();
    hosts.with_nemesis(|nemesis| {
        let all = LinkFault::default();
        nemesis.apply(0, fault(LinkFault { loss_permille: 1000, ..all })).unwrap();
        send_numbered(&first, &second, 20);
        assert_eq!(received(&second), Vec::<u32>::new());
        assert_eq!(counted(&nemesis.undo(0).unwrap()), BTreeMap::from([("dropped", 20)]));

        nemesis.apply(1, fault(LinkFault { duplicate_permille: 1000, ..all })).unwrap();
        send_numbered(&first, &second, 20);
        let mut arrived = received(&second);
        arrived.sort_unstable();
        assert_eq!(arrived, once.iter().flat_map(|number| [*number; 2]).collect::<Vec<_>>());
        assert_eq!(counted(&nemesis.undo(1).unwrap()), BTreeMap::from([("duplicated", 20)]));

        // Longer than any wait of this test.
        nemesis.apply(2, fault(LinkFault { delay_ms: 600_000, ..all })).unwrap();
        assert_eq!(
            (queues_of(&hosts.first).len(), packet_processes_of(&hosts.second).len()),
            (1, 1)
        );
        send_numbered(&first, &second, 20);
        assert_eq!(
            received(&second),
            Vec::<u32>::new(),
            "the marker overtakes the delayed packets"
        );
        assert_eq!(counted(&nemesis.undo(2).unwrap()), BTreeMap::from([("held back", 20)]));
        assert_eq!(sorted(&second, 20), once, "delayed packets are released when the fault ends");

        let report = nemesis.apply(3, fault(LinkFault { reset_permille: 1000, ..all })).unwrap();
        assert!(!report.evidence.took_effect, "nothing has been sent");
        outgoing.write_all(b"lost").unwrap();
        assert_eq!(outgoing.read(&mut [0; 10]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        let report = nemesis.undo(3).unwrap();
        assert!(
            counted(&report).contains_key("answered by a reset") && report.evidence.took_effect
        );
    });
    // The other end learns of the reset when it sends.
    let refused = incoming.write_all(b"?").and_then(|()| incoming.read(&mut [0; 10]));
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::ConnectionReset);
    let (mut outgoing, mut incoming) = connect();
    outgoing.write_all(b"heard").unwrap();
    let mut heard = [0; 5];
    incoming.read_exact(&mut heard).unwrap();
    assert_eq!(&heard, b"heard");
    send_numbered(&first, &second, 20);
    assert_eq!(received(&second), once);
}

#[test]
fn packets_pass_when_the_process_that_delays_them_was_killed() {
    with_sockets(|hosts, first, second, nemesis| {
        nemesis.apply(0, fault(LinkFault { delay_ms: 600_000, ..LinkFault::default() })).unwrap();
        let pids = packet_processes_of(&hosts.second);
        let [pid] = pids[..] else { panic!("{pids:?}") };
        kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
        wait_for("the end of the queue", || queues_of(&hosts.second).is_empty().then_some(()));
        send_numbered(first, second, 20);
        assert_eq!(received(second), (0..20).collect::<Vec<_>>());
        nemesis.undo(0).unwrap();
    });
}

#[test]
fn every_link_fault_is_healed_from_the_journal_alone() {
    on_two_hosts(|hosts| {
        hosts.with_nemesis(|nemesis| {
            let all = LinkFault {
                loss_permille: 100,
                duplicate_permille: 100,
                reorder_permille: 100,
                delay_ms: 600_000,
                growth_ms: 0,
                corrupt_permille: 100,
                reset_permille: 100,
                bandwidth_kbit: 100,
            };
            nemesis.apply(0, fault(all)).unwrap();
            assert_eq!(packet_processes_of(&hosts.first).len(), 1);
            // The journal is locked, so heal from a copy, as if the nemesis had died.
            let copy = hosts.directory.path().join("copy.jsonl");
            std::fs::copy(hosts.directory.path().join("journal.jsonl"), &copy).unwrap();
            let both = as_hosts(&[hosts.first.clone(), hosts.second.clone()]);
            let healed = || heal(both.clone(), &copy, Timeouts::default()).unwrap().len();
            assert_eq!(healed(), 1);
            assert_no_trace(&hosts.first);
            assert_no_trace(&hosts.second);
            assert_eq!(healed(), 0, "a second heal finds nothing to undo");
            nemesis.undo(0).unwrap();
        });
    });
}
