//! [`Mapping`]: a line of `/proc/PID/maps` (proc_pid_maps(5)).
//!
//! The parser of `procfs_core` 0.18 panics on a path such as `/SYSV.so`, which a program can
//! choose.

use std::ops::Range;

use rustix::fs::makedev;

use super::memory::Address;
use super::sys::FileId;

pub struct Mapping<'a> {
    pub addresses: Range<Address>,
    /// For example `r-xp`.
    pub access: &'a str,
    /// Where it starts in the file.
    pub offset: u64,
    pub file: FileId,
    /// For anonymous memory, this is empty or a name such as `[heap]`.
    pub path: &'a str,
}

impl Mapping<'_> {
    pub fn parse(line: &str) -> Option<Mapping<'_>> {
        let number = |digits| u64::from_str_radix(digits, 16).ok();
        let mut fields = line.splitn(6, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        let access = fields.next()?;
        let offset = number(fields.next()?)?;
        let (major, minor) = fields.next()?.split_once(':')?;
        let device = makedev(number(major)? as u32, number(minor)? as u32);
        Some(Mapping {
            addresses: number(start)?..number(end)?,
            access,
            offset,
            file: (device, fields.next()?.parse().ok()?),
            path: fields.next().unwrap_or_default().trim_start(),
        })
    }

    /// Returns the mapping that contains `address`, among the lines of `maps`.
    pub fn at(maps: &str, address: Address) -> Option<Mapping<'_>> {
        maps.lines().filter_map(Mapping::parse).find(|mapping| mapping.addresses.contains(&address))
    }

    /// Returns the offset in the file of one of its addresses.
    pub fn offset_of(&self, address: Address) -> u64 {
        address - self.addresses.start + self.offset
    }
}
