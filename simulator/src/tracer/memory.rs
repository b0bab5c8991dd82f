//! [`Memory`]: typed access to the memory of a stopped thread. A bad address gives `EFAULT`, as it would in the kernel.

use std::net::{Ipv4Addr, SocketAddrV4};

use rustix::io::{Errno, Result};

use super::clock::SECOND;
use super::sys::{self, Tid};
use super::vdso::PAGE_BYTES;

/// The most that Linux transfers in one call.
const LARGEST_TRANSFER_BYTES: u64 = 0x7fff_f000;

/// A range of a thread's memory, as in `struct iovec`.
#[derive(Clone, Copy)]
pub struct Buffer {
    pub address: u64,
    pub length: u64,
}

/// The address space of a thread.
#[derive(Clone, Copy)]
pub struct Memory(pub Tid);

impl Memory {
    fn fill(self, address: u64, bytes: &mut [u8]) -> Result<()> {
        let is_whole = bytes.is_empty() || sys::read_memory(self.0, address, bytes)? == bytes.len();
        if is_whole { Ok(()) } else { Err(Errno::FAULT) }
    }

    pub fn read(self, address: u64, length: u64) -> Result<Vec<u8>> {
        let mut bytes = vec![0; length.min(LARGEST_TRANSFER_BYTES) as usize];
        self.fill(address, &mut bytes).map(|()| bytes)
    }

    pub fn array<const N: usize>(self, address: u64) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(address, &mut bytes).map(|()| bytes)
    }

    pub fn write(self, address: u64, bytes: &[u8]) -> Result<()> {
        let is_whole = bytes.is_empty() || sys::write_memory(self.0, address, bytes)? == bytes.len();
        if is_whole { Ok(()) } else { Err(Errno::FAULT) }
    }

    /// Writes to an optional result: nothing happens if `address` is null.
    pub fn write_optional(self, address: u64, bytes: &[u8]) -> Result<()> {
        if address == 0 { Ok(()) } else { self.write(address, bytes) }
    }

    pub fn word(self, address: u64) -> Result<u64> {
        self.array(address).map(u64::from_le_bytes)
    }

    pub fn half_word(self, address: u64) -> Result<u32> {
        self.array(address).map(u32::from_le_bytes)
    }

    /// Reads a C string of at most a page, without its terminator.
    pub fn path(self, address: u64) -> Result<Vec<u8>> {
        // The page after the string may not be mapped.
        let mut bytes = self.read(address, PAGE_BYTES - address % PAGE_BYTES)?;
        if !bytes.contains(&0) {
            bytes.extend(self.read(address + bytes.len() as u64, address % PAGE_BYTES)?);
        }
        bytes.truncate(bytes.iter().position(|&byte| byte == 0).ok_or(Errno::NAMETOOLONG)?);
        Ok(bytes)
    }

    /// Reads an array of `struct iovec`.
    pub fn buffers(self, address: u64, count: u64) -> Result<Vec<Buffer>> {
        if count > libc::UIO_MAXIOV as u64 {
            return Err(Errno::INVAL);
        }
        let bytes = self.read(address, count * 16)?;
        let (words, _) = bytes.as_chunks();
        let buffer = |pair: &[[u8; 8]]| Buffer {
            address: u64::from_le_bytes(pair[0]),
            length: u64::from_le_bytes(pair[1]),
        };
        Ok(words.chunks(2).map(buffer).collect())
    }

    pub fn gather(self, buffers: &[Buffer]) -> Result<Vec<u8>> {
        let parts = buffers.iter().map(|buffer| self.read(buffer.address, buffer.length));
        Ok(parts.collect::<Result<Vec<_>>>()?.concat())
    }

    /// Writes as much of `bytes` as fits, and returns that amount.
    pub fn scatter(self, buffers: &[Buffer], bytes: &[u8]) -> Result<usize> {
        let mut rest = bytes;
        for buffer in buffers {
            let (part, after) = rest.split_at(rest.len().min(buffer.length as usize));
            self.write(buffer.address, part)?;
            rest = after;
        }
        Ok(bytes.len() - rest.len())
    }

    /// Reads seconds and a fraction in `unit_ns`, as in `timespec` and `timeval`. Returns nanoseconds.
    pub fn time_ns(self, address: u64, unit_ns: i64) -> Result<i64> {
        let bytes: [u8; 16] = self.array(address)?;
        let (words, _) = bytes.as_chunks();
        let (seconds, fraction) = (i64::from_le_bytes(words[0]), i64::from_le_bytes(words[1]));
        if seconds < 0 || !(0..SECOND / unit_ns).contains(&fraction) {
            return Err(Errno::INVAL);
        }
        Ok(seconds.saturating_mul(SECOND).saturating_add(fraction * unit_ns))
    }

    /// Like [`Memory::time_ns`], for a timeout in which null means none.
    pub fn timeout_ns(self, address: u64, unit_ns: i64) -> Result<Option<i64>> {
        (address != 0).then(|| self.time_ns(address, unit_ns)).transpose()
    }

    /// Writes seconds and a fraction in `unit_ns`, unless `address` is null.
    pub fn write_time(self, address: u64, unit_ns: i64, time_ns: i64) -> Result<()> {
        let words = [time_ns / SECOND, time_ns % SECOND / unit_ns].map(i64::to_le_bytes);
        self.write_optional(address, words.as_flattened())
    }

    /// Reads a `struct sockaddr_in`.
    pub fn socket_address(self, address: u64, length: u64) -> Result<SocketAddrV4> {
        if (length as u32) < 16 {
            return Err(Errno::INVAL);
        }
        let [family_low, family_high, port_high, port_low, a, b, c, d] = self.array(address)?;
        if i32::from(u16::from_le_bytes([family_low, family_high])) != libc::AF_INET {
            return Err(Errno::AFNOSUPPORT);
        }
        Ok(SocketAddrV4::new(Ipv4Addr::new(a, b, c, d), u16::from_be_bytes([port_high, port_low])))
    }

    /// Writes a `struct sockaddr_in` and its length, unless `address` is null.
    pub fn write_socket_address(self, address: u64, length_at: u64, value: SocketAddrV4) -> Result<()> {
        self.write_sized(address, length_at, &internet_address(*value.ip(), value.port()))
    }

    /// Writes as much of `bytes` as the length at `length_at` allows, and their whole length there, unless `address` is null.
    pub fn write_sized(self, address: u64, length_at: u64, bytes: &[u8]) -> Result<()> {
        if address == 0 {
            return Ok(());
        }
        self.write(address, &bytes[..bytes.len().min(self.half_word(length_at)? as usize)])?;
        self.write(length_at, &(bytes.len() as u32).to_le_bytes())
    }
}

/// Returns a `struct sockaddr_in`.
pub fn internet_address(ip: Ipv4Addr, port: u16) -> Vec<u8> {
    [&(libc::AF_INET as u16).to_le_bytes()[..], &port.to_be_bytes(), &ip.octets(), &[0; 8]].concat()
}
