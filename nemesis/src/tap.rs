//! Notices packets that reach a machine, such as those that get past the firewall of a partition.
//!
//! A raw socket gets a copy of each packet that is delivered in its network namespace, after the
//! firewall has seen it (raw(7)). The kernel filters and queues the copies, so nothing has to run
//! while a tap waits.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;

use nix::libc::{
    BPF_ABS, BPF_B, BPF_H, BPF_IMM, BPF_IND, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_LD, BPF_LDX, BPF_MSH,
    BPF_RET, BPF_W,
};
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
pub struct Tap(Vec<Socket>);

impl Tap {
    /// Begins to watch the network namespaces of `pids`. Processes that have exited are skipped.
    pub(crate) fn open(pids: &[i32], wanted: &[Packets]) -> io::Result<Tap> {
        let mut namespaces = BTreeMap::new();
        for namespace in
            pids.iter().filter_map(|pid| File::open(format!("/proc/{pid}/ns/net")).ok())
        {
            namespaces.insert(namespace.metadata()?.ino(), namespace);
        }
        let own = std::fs::metadata("/proc/thread-self/ns/net")?.ino();
        // Entering a namespace needs more rights than opening a socket in it.
        let at_home = if namespaces.remove(&own).is_some() { wanted } else { &[] };
        let open_all = || {
            let mut sockets: Vec<Socket> =
                at_home.iter().map(Packets::open).collect::<io::Result<_>>()?;
            for namespace in namespaces.values() {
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

    /// Begins to watch for data that other addresses send to `address`, in this network namespace.
    /// A handshake is not data.
    ///
    /// # Errors
    /// Fails without `CAP_NET_RAW`.
    pub fn for_data_to(address: Ipv4Addr) -> io::Result<Tap> {
        const SOURCE_OFFSET: u32 = 12;
        const DESTINATION_OFFSET: u32 = 16;
        const FLAGS_OFFSET: u32 = 13;
        /// Linux sets this flag on the last segment of each write.
        const PUSH: u32 = 8;
        let compare = (BPF_JMP | BPF_JEQ) as u16;
        let open = |protocol: Protocol| {
            let mut program = vec![
                instruction(BPF_LD | BPF_W | BPF_ABS, SOURCE_OFFSET),
                SockFilter::new(compare, 0, 1, address.to_bits()),
                instruction(BPF_RET, 0),
                instruction(BPF_LD | BPF_W | BPF_ABS, DESTINATION_OFFSET),
                SockFilter::new(compare, 1, 0, address.to_bits()),
                instruction(BPF_RET, 0),
            ];
            if protocol == Protocol::TCP {
                program.extend([
                    instruction(BPF_LDX | BPF_B | BPF_MSH, 0),
                    instruction(BPF_LD | BPF_B | BPF_IND, FLAGS_OFFSET),
                    SockFilter::new((BPF_JMP | BPF_JSET) as u16, 1, 0, PUSH),
                    instruction(BPF_RET, 0),
                ]);
            }
            program.push(instruction(BPF_RET, u32::MAX));
            filtered_socket(Domain::IPV4, protocol, &program)
        };
        Ok(Tap(vec![open(Protocol::TCP)?, open(Protocol::UDP)?]))
    }

    /// Returns whether a packet has arrived since the tap was opened.
    #[must_use]
    pub fn has_received(&self) -> bool {
        self.0.iter().any(take_packet)
    }
}

fn filtered_socket(
    domain: Domain,
    protocol: Protocol,
    filter: &[SockFilter],
) -> io::Result<Socket> {
    let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(protocol))?;
    // Until it has a filter, the socket receives all packets.
    socket.attach_filter(&[instruction(BPF_RET, 0)])?;
    while take_packet(&socket) {}
    socket.attach_filter(filter)?;
    Ok(socket)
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
        filtered_socket(domain, self.protocol, &self.filter())
    }

    /// Returns a program in classic BPF. An IPv4 socket sees a packet from its IP header, and an
    /// IPv6 socket from its ports.
    fn filter(&self) -> Vec<SockFilter> {
        let (address, address_offset, find_ports) = match self.source {
            IpAddr::V4(source) => (source.octets().to_vec(), 12, BPF_LDX | BPF_B | BPF_MSH),
            IpAddr::V6(source) => (source.octets().to_vec(), 8, BPF_LDX | BPF_IMM),
        };
        let compare = (BPF_JMP | BPF_JEQ) as u16;
        let mut program = Vec::new();
        for (offset, byte) in (nix::libc::SKF_NET_OFF + address_offset..).zip(address) {
            program.push(instruction(BPF_LD | BPF_B | BPF_ABS, offset.cast_unsigned()));
            program.extend([SockFilter::new(compare, 1, 0, byte.into()), instruction(BPF_RET, 0)]);
        }
        program.push(instruction(find_ports, 0));
        for (offset, ports) in [(0, &self.source_ports), (2, &self.destination_ports)] {
            program.push(instruction(BPF_LD | BPF_H | BPF_IND, offset));
            for &port in ports {
                program.extend([
                    SockFilter::new(compare, 0, 1, port.into()),
                    instruction(BPF_RET, u32::MAX),
                ]);
            }
        }
        program.push(instruction(BPF_RET, 0));
        program
    }
}
