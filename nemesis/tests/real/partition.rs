//! Partitions, checked by which packets arrive.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use labrys_faults::types::{Cut, Fault, Link, Nodes};
use labrys_host::Host;
use labrys_prerequisites::requires;
use nix::sched::{CloneFlags, setns};

use crate::local_host::LocalHost;
use crate::namespaces::{TwoHosts, wait_for};
use crate::network::{on_two_hosts, on_two_hosts_of};

/// Far longer than a packet takes between two namespaces.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `work` on a thread in the host's network namespace. Its sockets stay in that namespace.
pub fn in_network_of<T: Send>(host: &LocalHost, work: impl FnOnce() -> T + Send) -> T {
    let enter_and_work = || {
        if let Some(pid) = host.namespace_of {
            let namespace = std::fs::File::open(format!("/proc/{pid}/ns/net")).unwrap();
            setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
        }
        work()
    };
    std::thread::scope(|threads| threads.spawn(enter_and_work).join().unwrap())
}

pub fn udp_socket_on(host: &LocalHost) -> UdpSocket {
    let socket = in_network_of(host, || UdpSocket::bind(SocketAddr::new(host.address, 0)).unwrap());
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

pub fn send(from: &UdpSocket, to: &UdpSocket, text: &str) {
    from.send_to(text.as_bytes(), to.local_addr().unwrap()).unwrap();
}

pub fn receive(socket: &UdpSocket) -> String {
    let mut buffer = [0; 2_000];
    let length = socket.recv(&mut buffer).expect("a packet arrives");
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

fn assert_nothing_has_arrived(socket: &UdpSocket) {
    socket.set_nonblocking(true).unwrap();
    assert_eq!(socket.recv(&mut [0; 100]).unwrap_err().kind(), ErrorKind::WouldBlock);
    socket.set_nonblocking(false).unwrap();
}

/// Returns the number of packets that a fault's rules have dropped on a host.
fn dropped_on(host: &LocalHost, save: &str, comment: &str) -> u64 {
    let saved = host.run(save, &["-c"]).unwrap();
    let rules =
        saved.lines().filter(|line| line.split(' ').any(|word| word.trim_matches('"') == comment));
    rules.map(|line| line[1..line.find(':').unwrap()].parse::<u64>().unwrap()).sum()
}

/// Returns all filter rules and Labrys's chains, without the timestamps and the counters of the
/// built-in chains.
fn filter_of(host: &LocalHost, save: &str) -> Vec<String> {
    let saved = host.run(save, &["-t", "filter"]).unwrap();
    saved
        .lines()
        .filter(|line| line.starts_with("-A") || line.starts_with(":LABRYS"))
        .map(str::to_owned)
        .collect()
}

fn cut(from: &LocalHost, to: &LocalHost) -> Fault<Nodes> {
    let link = Link { from: from.name.clone(), to: to.name.clone() };
    let description = format!("{} -x-> {}", from.name, to.name);
    Fault::Partition(Cut { description, links: vec![link], payload_only: false })
}

#[test]
fn packets_are_lost_in_the_cut_direction_only_and_the_counters_prove_it() {
    on_two_hosts(|hosts| check_udp(hosts, "iptables-save", "iptables"));
}

#[requires("IPv6")]
#[test]
fn packets_over_ipv6_are_lost_as_well() {
    on_two_hosts_of(true, |hosts| check_udp(hosts, "ip6tables-save", "ip6tables"));
}

fn check_udp(hosts: &TwoHosts, save: &str, tables: &str) {
    let first = udp_socket_on(&hosts.first);
    let second = udp_socket_on(&hosts.second);
    send(&first, &second, "before");
    assert_eq!(receive(&second), "before");
    // A third-party rule that accepts all of this traffic.
    hosts.second.run(tables, &["-A", "INPUT", "-p", "udp", "-j", "ACCEPT"]).unwrap();
    let filters_before = [filter_of(&hosts.first, save), filter_of(&hosts.second, save)];

    hosts.with_nemesis(|nemesis| {
        nemesis.apply(0, cut(&hosts.first, &hosts.second)).unwrap();
        nemesis.apply(1, cut(&hosts.first, &hosts.second)).unwrap();
        for _ in 0..3 {
            send(&first, &second, "lost");
        }
        // Wait for the drop counter rather than for the absence of packets.
        wait_for("three dropped packets", || {
            (dropped_on(&hosts.second, save, "labrys-real-test-0.0") == 3).then_some(())
        });
        assert_nothing_has_arrived(&second);
        send(&second, &first, "the other way");
        assert_eq!(receive(&first), "the other way");

        let report = nemesis.undo(0).unwrap();
        assert!(report.evidence.took_effect);
        assert_eq!(report.evidence.packets_dropped(), 3);
        send(&first, &second, "lost by the second partition");
        wait_for("a fourth dropped packet", || {
            (dropped_on(&hosts.second, save, "labrys-real-test-1.0") == 1).then_some(())
        });
        assert_nothing_has_arrived(&second);

        assert_eq!(nemesis.undo(1).unwrap().evidence.packets_dropped(), 1);
        send(&first, &second, "after");
        assert_eq!(receive(&second), "after");
    });
    assert_eq!([filter_of(&hosts.first, save), filter_of(&hosts.second, save)], filters_before);
}

#[test]
fn a_host_without_inbound_data_receives_acknowledgements_only_and_can_still_send() {
    /// Far more than a sender may have in flight without an acknowledgement.
    const TRANSFER_BYTES: usize = 32 << 20;
    on_two_hosts(|hosts| {
        let listener =
            in_network_of(&hosts.second, || TcpListener::bind((hosts.second.address, 0)).unwrap());
        let address = listener.local_addr().unwrap();
        let mut first = in_network_of(&hosts.first, || TcpStream::connect(address).unwrap());
        let mut second = listener.accept().unwrap().0;
        hosts.with_nemesis(|nemesis| {
            let Fault::Partition(Cut { description, links, .. }) = cut(&hosts.first, &hosts.second)
            else {
                unreachable!("a cut is a partition")
            };
            nemesis
                .apply(0, Fault::Partition(Cut { description, links, payload_only: true }))
                .unwrap();
            lose_each_tenth(&hosts.first);
            first.set_read_timeout(Some(TIMEOUT)).unwrap();
            second.set_write_timeout(Some(TIMEOUT)).unwrap();
            first.write_all(b"unheard").unwrap();
            std::thread::scope(|threads| {
                threads.spawn(|| second.write_all(&vec![7; TRANSFER_BYTES]).unwrap());
                let mut received = vec![0; TRANSFER_BYTES];
                first.read_exact(&mut received).unwrap();
                assert!(received.iter().all(|byte| *byte == 7));
            });
            second.set_nonblocking(true).unwrap();
            assert_eq!(second.read(&mut [0; 10]).unwrap_err().kind(), ErrorKind::WouldBlock);
            second.set_nonblocking(false).unwrap();
            let report = nemesis.undo(0).unwrap();
            assert!(
                report.evidence.took_effect && report.evidence.packets_dropped() > 0,
                "{report:?}"
            );
        });
        let mut received = [0; 7];
        second.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"unheard", "TCP retransmits the data after the partition heals");
    });
}

/// Drops every tenth packet, as an overloaded machine might, to provoke selective acknowledgements.
fn lose_each_tenth(host: &LocalHost) {
    let each_tenth = ["-m", "statistic", "--mode", "nth", "--every", "10", "--packet", "5"];
    host.run(
        "iptables",
        &[&["-A", "INPUT", "-p", "tcp"], &each_tenth[..], &["-j", "DROP"]].concat(),
    )
    .unwrap();
}
