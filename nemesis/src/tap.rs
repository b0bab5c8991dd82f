//! Notices packets that reach a node in spite of its firewall.
//!
//! A raw socket gets a copy of each packet that is delivered in its network namespace, after the firewall has seen it (raw(7)). The kernel
//! filters and queues the copies, so nothing has to run while a tap waits.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;

use nix::libc::{BPF_B, BPF_H, BPF_IMM, BPF_IND, BPF_JEQ, BPF_JMP, BPF_LD, BPF_LDX, BPF_MSH, BPF_RET};
use nix::sched::{CloneFlags, setns};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};

/// The packets from one address that have one of the source ports, or one of the destination ports.
pub(crate) struct Packets {
    pub source: IpAddr,
    pub protocol: Protocol,
    pub source_ports: BTreeSet<u16>,
    pub destination_ports: BTreeSet<u16>,
}

/// Sockets that wait for some packets.
pub(crate) struct Tap(Vec<Socket>);

impl Tap {
    /// Begins to watch the network namespaces of this process and of `pids`. Processes that have exited are skipped.
    pub fn open(pids: &[i32], wanted: &[Packets]) -> io::Result<Tap> {
        let mut others = BTreeMap::new();
        for namespace in pids.iter().filter_map(|pid| File::open(format!("/proc/{pid}/ns/net")).ok()) {
            others.insert(namespace.metadata()?.ino(), namespace);
        }
        others.remove(&std::fs::metadata("/proc/thread-self/ns/net")?.ino());
        let open_all = || {
            let mut sockets: Vec<Socket> = wanted.iter().map(Packets::open).collect::<io::Result<_>>()?;
            for namespace in others.values() {
                setns(namespace, CloneFlags::CLONE_NEWNET)?;
                for packets in wanted {
                    sockets.push(packets.open()?);
                }
            }
            Ok(Tap(sockets))
        };
        // The thread that has entered the namespaces ends with them.
        std::thread::scope(|scope| scope.spawn(open_all).join()).expect("it does not panic")
    }

    /// Returns whether a packet has arrived since the tap was opened.
    pub fn has_received(&self) -> bool {
        self.0.iter().any(take_packet)
    }
}

fn take_packet(mut socket: &Socket) -> bool {
    socket.read(&mut [0]).is_ok()
}

fn instruction(code: u32, operand: u32) -> SockFilter {
    SockFilter::new(code as u16, 0, 0, operand)
}

impl Packets {
    fn open(&self) -> io::Result<Socket> {
        let domain = Domain::for_address(SocketAddr::new(self.source, 0));
        let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(self.protocol))?;
        // Until it has a filter, the socket receives all packets.
        socket.attach_filter(&[instruction(BPF_RET, 0)])?;
        while take_packet(&socket) {}
        socket.attach_filter(&self.filter())?;
        Ok(socket)
    }

    /// Returns a program in classic BPF. An IPv4 socket sees a packet from its IP header, and an IPv6 socket from its ports.
    fn filter(&self) -> Vec<SockFilter> {
        let (address, address_offset, find_ports) = match self.source {
            IpAddr::V4(source) => (source.octets().to_vec(), 12, BPF_LDX | BPF_B | BPF_MSH),
            IpAddr::V6(source) => (source.octets().to_vec(), 8, BPF_LDX | BPF_IMM),
        };
        let compare = (BPF_JMP | BPF_JEQ) as u16;
        let mut program = Vec::new();
        for (offset, byte) in (nix::libc::SKF_NET_OFF + address_offset..).zip(address) {
            program.push(instruction(BPF_LD | BPF_B | nix::libc::BPF_ABS, offset.cast_unsigned()));
            program.extend([SockFilter::new(compare, 1, 0, byte.into()), instruction(BPF_RET, 0)]);
        }
        program.push(instruction(find_ports, 0));
        for (offset, ports) in [(0, &self.source_ports), (2, &self.destination_ports)] {
            program.push(instruction(BPF_LD | BPF_H | BPF_IND, offset));
            for &port in ports {
                program.extend([SockFilter::new(compare, 0, 1, port.into()), instruction(BPF_RET, u32::MAX)]);
            }
        }
        program.push(instruction(BPF_RET, 0));
        program
    }
}
