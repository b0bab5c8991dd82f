//! Limits the logs of nodes, clients and commands, which are in memory.
//!
//! The harness cannot do that: a program may print gigabytes before another thread gets its turn.

use labrys_sanitize::excess::{Filter, LIMIT_BYTES};
use labrys_sanitize::output::patterns_of_simulated;
use rustix::io::Errno;

use super::call::{Call, Descriptor};

/// What has been written to a regular file.
pub enum Written {
    /// This many bytes, which is within the limit of a log.
    Little(u64),
    /// More, and the file is a log.
    TooMuch(Box<Filter>),
    /// More, but the file is not a log.
    Unlimited,
}

/// Carries out the call's write to a regular file, if that is a log beyond its limit. Returns
/// whether it has.
pub fn write_filtered(call: &mut Call<'_>, descriptor: &Descriptor) -> Result<bool, Errno> {
    let bytes = &call.pending.bytes;
    let written = call.files.written.entry(descriptor.id()).or_insert(Written::Little(0));
    let mut room = 0;
    if let Written::Little(total) = written {
        room = LIMIT_BYTES - *total;
        if bytes.len() as u64 <= room {
            *total += bytes.len() as u64;
            return Ok(false);
        }
        let patterns = descriptor.path().and_then(|path| patterns_of_simulated(&path));
        let filter = patterns.and_then(|patterns| Filter::new(&patterns).ok());
        *written = filter.map_or(Written::Unlimited, |filter| Written::TooMuch(Box::new(filter)));
    }
    let Written::TooMuch(filter) = written else { return Ok(false) };
    let (whole, excess) = bytes.split_at(room as usize);
    let kept = [whole, &filter.push(excess)].concat();
    // A write to a file in memory is short only if that is full, and then nothing more fits.
    rustix::io::write(&descriptor.file, &kept)?;
    Ok(true)
}
