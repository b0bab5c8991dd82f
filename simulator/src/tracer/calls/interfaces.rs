//! What programs learn about network interfaces, from rtnetlink(7) and netdevice(7). Every machine
//! has `lo` and `eth0`.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::BorrowedFd;

use rustix::io::Errno;
use rustix::net::{self, SendFlags};

use super::call::{Call, Disposition, Failure, Outcome};
use crate::tracer::memory::{Address, internet_address};

/// The sizes of `struct nlmsghdr` and `struct ifreq`, and of the name at the start of the latter.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: usize = 40;
const NAME_BYTES: usize = 16;

struct Interface {
    index: u32,
    name: &'static str,
    address: Ipv4Addr,
    prefix_bits: u8,
    flags: u32,
    /// An `ARPHRD_` constant.
    hardware: u16,
    mtu: u32,
}

fn interfaces(machine: Ipv4Addr) -> [Interface; 2] {
    let up = |flags: i32| (libc::IFF_UP | libc::IFF_RUNNING | flags).cast_unsigned();
    [
        Interface {
            index: 1,
            name: "lo",
            address: Ipv4Addr::LOCALHOST,
            prefix_bits: 8,
            flags: up(libc::IFF_LOOPBACK),
            hardware: libc::ARPHRD_LOOPBACK,
            mtu: 65_536,
        },
        Interface {
            index: 2,
            name: "eth0",
            address: machine,
            prefix_bits: 24,
            flags: up(libc::IFF_BROADCAST),
            hardware: libc::ARPHRD_ETHER,
            mtu: 1_500,
        },
    ]
}

impl Interface {
    fn hardware_address(&self) -> Vec<u8> {
        if self.address.is_loopback() {
            vec![0; 6]
        } else {
            [&[2, 0], &self.address.octets()[..]].concat()
        }
    }

    fn mask(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(u32::MAX << (32 - self.prefix_bits))
    }

    fn padded_name(&self) -> Vec<u8> {
        format!("{:\0<NAME_BYTES$}", self.name).into_bytes()
    }

    /// Returns a `struct ifinfomsg` with its attributes.
    fn link_message(&self) -> Vec<u8> {
        [
            &[0, 0][..],
            &self.hardware.to_le_bytes(),
            &self.index.to_le_bytes(),
            &self.flags.to_le_bytes(),
            &[0; 4],
            &attribute(libc::IFLA_IFNAME, format!("{}\0", self.name).as_bytes()),
            &attribute(libc::IFLA_MTU, &self.mtu.to_le_bytes()),
            &attribute(libc::IFLA_ADDRESS, &self.hardware_address()),
        ]
        .concat()
    }

    /// Returns a `struct ifaddrmsg` with its attributes.
    fn address_message(&self) -> Vec<u8> {
        let scope =
            if self.address.is_loopback() { libc::RT_SCOPE_HOST } else { libc::RT_SCOPE_UNIVERSE };
        [
            &[libc::AF_INET as u8, self.prefix_bits, libc::IFA_F_PERMANENT as u8, scope][..],
            &self.index.to_le_bytes(),
            &attribute(libc::IFA_ADDRESS, &self.address.octets()),
            &attribute(libc::IFA_LOCAL, &self.address.octets()),
            &attribute(libc::IFA_LABEL, format!("{}\0", self.name).as_bytes()),
        ]
        .concat()
    }
}

/// Like [`Interface::address_message`], for `::1`.
fn ipv6_loopback_message(index: u32) -> Vec<u8> {
    [
        &[libc::AF_INET6 as u8, 128, libc::IFA_F_PERMANENT as u8, libc::RT_SCOPE_HOST][..],
        &index.to_le_bytes(),
        &attribute(libc::IFA_ADDRESS, &Ipv6Addr::LOCALHOST.octets()),
    ]
    .concat()
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = [&(4 + value.len() as u16).to_le_bytes(), &kind.to_le_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// Returns a `struct sockaddr_nl`.
pub fn netlink_address(port: i32) -> Vec<u8> {
    [libc::AF_NETLINK, port, 0].map(i32::to_le_bytes).concat()
}

/// Answers a netlink request, on a socket that is connected to itself. Any other request than for
/// all links or addresses is unsupported.
pub fn answer(call: &mut Call<'_>, socket: BorrowedFd<'_>) -> Result<(), Failure> {
    let request = call.pending.bytes.clone();
    let header = request.get(..HEADER_BYTES).ok_or(Errno::INVAL)?;
    let message = |kind: u16, body: Vec<u8>| {
        let length = (HEADER_BYTES + body.len()) as u32;
        let flags = libc::NLM_F_MULTI as u16;
        let start = [&length.to_le_bytes()[..], &kind.to_le_bytes(), &flags.to_le_bytes()].concat();
        [&start, &header[8..12], &call.process.to_le_bytes(), &body].concat()
    };
    let is_dump = i32::from(u16::from_le_bytes([header[6], header[7]])) & libc::NLM_F_DUMP != 0;
    let family = request.get(HEADER_BYTES).map_or(libc::AF_UNSPEC, |&family| family.into());
    let all = interfaces(call.machine);
    let mut reply: Vec<u8> = match u16::from_le_bytes([header[4], header[5]]) {
        libc::RTM_GETLINK if is_dump => all
            .iter()
            .flat_map(|interface| message(libc::RTM_NEWLINK, interface.link_message()))
            .collect(),
        libc::RTM_GETADDR if is_dump => {
            let mut addresses = Vec::new();
            if family != libc::AF_INET6 {
                addresses.extend(all.iter().map(Interface::address_message));
            }
            if family != libc::AF_INET {
                addresses.push(ipv6_loopback_message(all[0].index));
            }
            addresses.into_iter().flat_map(|address| message(libc::RTM_NEWADDR, address)).collect()
        }
        kind => return Err(call.deny(&format!("the netlink request {kind}"), Errno::OPNOTSUPP)),
    };
    reply.extend(message(libc::NLMSG_DONE as u16, vec![0; 4]));
    Ok(net::send(socket, &reply, SendFlags::DONTWAIT).map(drop)?)
}

/// Emulates the ioctls of netdevice(7) that read.
pub fn ioctl(call: &mut Call<'_>, request: u64, at: Address) -> Outcome {
    let all = interfaces(call.machine);
    if request == libc::SIOCGIFCONF {
        return list(call, at, &all);
    }
    let asked: [u8; REQUEST_BYTES] = call.memory.array(at)?;
    if request == libc::SIOCGIFNAME {
        let found = all
            .iter()
            .find(|interface| asked[NAME_BYTES..].starts_with(&interface.index.to_le_bytes()));
        call.memory.write(at, &found.ok_or(Errno::NODEV)?.padded_name())?;
        return Ok(Disposition::Return(0));
    }
    let found =
        all.iter().find(|interface| asked.starts_with(format!("{}\0", interface.name).as_bytes()));
    let found = found.ok_or(Errno::NODEV)?;
    let value = match request {
        libc::SIOCGIFFLAGS => (found.flags as u16).to_le_bytes().to_vec(),
        libc::SIOCGIFADDR => internet_address((found.address, 0)),
        libc::SIOCGIFNETMASK => internet_address((found.mask(), 0)),
        libc::SIOCGIFBRDADDR => internet_address((found.address | !found.mask(), 0)),
        libc::SIOCGIFINDEX => found.index.to_le_bytes().to_vec(),
        libc::SIOCGIFMTU => found.mtu.to_le_bytes().to_vec(),
        libc::SIOCGIFHWADDR => {
            [&found.hardware.to_le_bytes()[..], &found.hardware_address()].concat()
        }
        _ => return Err(call.deny(&format!("the ioctl {request:#x}"), Errno::NOTTY)),
    };
    call.memory.write(at + NAME_BYTES as u64, &value)?;
    Ok(Disposition::Return(0))
}

/// Fills a `struct ifconf`. Without a buffer, it reports the size that is needed.
fn list(call: &Call<'_>, at: Address, all: &[Interface]) -> Outcome {
    let room = call.memory.half_word(at)? as usize;
    let buffer_at = call.memory.word(at + 8)?;
    let count = if buffer_at == 0 { all.len() } else { room / REQUEST_BYTES };
    let entry = |interface: &Interface| {
        [interface.padded_name(), internet_address((interface.address, 0)), vec![0; 8]].concat()
    };
    let bytes: Vec<u8> = all.iter().take(count).flat_map(entry).collect();
    call.memory.write_optional(buffer_at, &bytes)?;
    call.memory.write(at, &(bytes.len() as u32).to_le_bytes())?;
    Ok(Disposition::Return(0))
}
