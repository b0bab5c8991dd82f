//! [`Memory`]: typed access to the memory of a stopped thread. A bad address gives `EFAULT`, as it
//! would in the kernel.

use std::marker::PhantomData;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::{Errno, Result};

use super::clock::{MICROSECOND, SECOND};
use super::sys::{self, Plain, Readable, Tid};
use super::vdso::PAGE_BYTES;

/// The most that Linux transfers in one call.
const LARGEST_TRANSFER_BYTES: u64 = 0x7fff_f000;

/// The address of bytes in a thread's memory.
pub type Address = u64;

/// The address of a `T` in a thread's memory.
pub struct Pointer<T>(pub Address, PhantomData<T>);

impl<T> Clone for Pointer<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Pointer<T> {}

impl<T> Pointer<T> {
    pub fn new(address: Address) -> Pointer<T> {
        Pointer(address, PhantomData)
    }

    pub fn is_null(self) -> bool {
        self.0 == 0
    }

    /// Returns the pointer to the field at `offset`.
    pub fn field<F>(self, offset: usize) -> Pointer<F> {
        Pointer::new(self.0.wrapping_add(offset as u64))
    }
}

/// A `timespec` or a `timeval`.
pub trait Time: Plain {
    fn from_ns(time_ns: i64) -> Self;

    /// Fails if the time is negative, or its fraction is a second or more.
    fn to_ns(self) -> Result<i64>;
}

impl Time for libc::timespec {
    fn from_ns(time_ns: i64) -> Self {
        libc::timespec { tv_sec: time_ns / SECOND, tv_nsec: time_ns % SECOND }
    }

    fn to_ns(self) -> Result<i64> {
        if self.tv_sec < 0 || !(0..SECOND).contains(&self.tv_nsec) {
            return Err(Errno::INVAL);
        }
        Ok(self.tv_sec.saturating_mul(SECOND).saturating_add(self.tv_nsec))
    }
}

impl Time for libc::timeval {
    fn from_ns(time_ns: i64) -> Self {
        libc::timeval { tv_sec: time_ns / SECOND, tv_usec: time_ns % SECOND / MICROSECOND }
    }

    fn to_ns(self) -> Result<i64> {
        libc::timespec { tv_sec: self.tv_sec, tv_nsec: self.tv_usec.saturating_mul(MICROSECOND) }
            .to_ns()
    }
}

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
        let is_whole =
            bytes.is_empty() || sys::write_memory(self.0, address, bytes)? == bytes.len();
        if is_whole { Ok(()) } else { Err(Errno::FAULT) }
    }

    /// Writes to an optional result: nothing happens if `address` is null.
    pub fn write_optional(self, address: u64, bytes: &[u8]) -> Result<()> {
        if address == 0 { Ok(()) } else { self.write(address, bytes) }
    }

    pub fn get<T: Readable>(self, pointer: Pointer<T>) -> Result<T> {
        T::from_bytes(&self.read(pointer.0, size_of::<T>() as u64)?).ok_or(Errno::FAULT)
    }

    pub fn get_all<T: Readable>(self, first: Pointer<T>, count: u32) -> Result<Vec<T>> {
        let bytes = self.read(first.0, u64::from(count) * size_of::<T>() as u64)?;
        Ok(bytes.chunks(size_of::<T>()).filter_map(T::from_bytes).collect())
    }

    pub fn set<T: Plain>(self, pointer: Pointer<T>, value: T) -> Result<()> {
        self.write(pointer.0, value.as_bytes())
    }

    /// Sets an optional result: nothing happens if `pointer` is null.
    pub fn set_optional<T: Plain>(self, pointer: Pointer<T>, value: T) -> Result<()> {
        self.write_optional(pointer.0, value.as_bytes())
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

    pub fn buffers(self, first: Pointer<libc::iovec>, count: u64) -> Result<Vec<Buffer>> {
        if count > libc::UIO_MAXIOV as u64 {
            return Err(Errno::INVAL);
        }
        let buffer = |vector: libc::iovec| Buffer {
            address: vector.iov_base as u64,
            length: vector.iov_len as u64,
        };
        Ok(self.get_all(first, count as u32)?.into_iter().map(buffer).collect())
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

    /// Reads a timeout in which null means none.
    pub fn timeout_ns(self, timeout: Pointer<impl Time>) -> Result<Option<i64>> {
        (!timeout.is_null()).then(|| self.get(timeout)?.to_ns()).transpose()
    }

    /// Reads a `sockaddr_in` or a `sockaddr_in6`.
    pub fn socket_address(self, name: Buffer) -> Result<SocketAddr> {
        let bytes =
            self.read(name.address, name.length.min(size_of::<libc::sockaddr_in6>() as u64))?;
        match u16::from_bytes(&bytes).ok_or(Errno::INVAL)?.into() {
            libc::AF_INET => {
                let raw = libc::sockaddr_in::from_bytes(&bytes).ok_or(Errno::INVAL)?;
                Ok((
                    Ipv4Addr::from_bits(u32::from_be(raw.sin_addr.s_addr)),
                    u16::from_be(raw.sin_port),
                )
                    .into())
            }
            libc::AF_INET6 => {
                let raw = libc::sockaddr_in6::from_bytes(&bytes).ok_or(Errno::INVAL)?;
                Ok((Ipv6Addr::from(raw.sin6_addr.s6_addr), u16::from_be(raw.sin6_port)).into())
            }
            _ => Err(Errno::AFNOSUPPORT),
        }
    }

    /// Writes as much of `bytes` as `length` allows, and sets that to their whole length, unless
    /// `address` is null.
    pub fn write_sized(self, address: Address, length: Pointer<u32>, bytes: &[u8]) -> Result<()> {
        if address == 0 {
            return Ok(());
        }
        self.write(address, &bytes[..bytes.len().min(self.get(length)? as usize)])?;
        self.set(length, bytes.len() as u32)
    }
}

/// Returns a `sockaddr_in` or a `sockaddr_in6`.
pub fn internet_address(address: impl Into<SocketAddr>) -> Vec<u8> {
    let address: SocketAddr = address.into();
    match address.ip() {
        IpAddr::V4(ip) => {
            let mut raw = libc::sockaddr_in::zeroed();
            raw.sin_family = libc::AF_INET as u16;
            raw.sin_port = address.port().to_be();
            raw.sin_addr.s_addr = ip.to_bits().to_be();
            raw.as_bytes().to_vec()
        }
        IpAddr::V6(ip) => {
            let mut raw = libc::sockaddr_in6::zeroed();
            raw.sin6_family = libc::AF_INET6 as u16;
            raw.sin6_port = address.port().to_be();
            raw.sin6_addr.s6_addr = ip.octets();
            raw.as_bytes().to_vec()
        }
    }
}
