//! The trace of a run: one fixed-size record when a system call that stopped in the supervisor
//! begins to wait, and one when it returns. Lookups of the machine's own files are left out,
//! because they depend on search paths and caches.
//!
//! Comparing the traces of two runs shows the first call at which they diverge.

use std::fmt;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Seek, SeekFrom, Write};
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use xxhash_rust::xxh3::Xxh3;

const RECORD_BYTES: usize = 40;

/// Encodes a result of `None` in the file.
const NO_RESULT: i64 = i64::MIN;

/// A system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// The virtual time at which it was made.
    pub time_ns: u64,
    /// The machine of the calling thread.
    pub machine: Ipv4Addr,
    /// The calling thread.
    pub thread: u32,
    /// The system call number.
    pub number: u64,
    /// A hash of its arguments apart from addresses, of the paths that it opens or changes, and of
    /// the bytes that it writes.
    pub data: u64,
    /// The return value, or `None` if the call has not returned yet.
    pub result: Option<i64>,
}

impl Record {
    fn to_words(self) -> [u64; 5] {
        let caller = u64::from(self.machine.to_bits()) << 32 | u64::from(self.thread);
        [
            self.time_ns,
            caller,
            self.number,
            self.data,
            self.result.unwrap_or(NO_RESULT).cast_unsigned(),
        ]
    }

    /// Reads the next record, or returns `None` at the end of the trace.
    ///
    /// # Errors
    /// Fails if the trace cannot be read.
    pub fn read(trace: &mut impl Read) -> io::Result<Option<Record>> {
        let mut bytes = [0; RECORD_BYTES];
        match trace.read_exact(&mut bytes) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
            other => other?,
        }
        let (words, _) = bytes.as_chunks();
        let [time_ns, caller, number, data, result] =
            std::array::from_fn(|index| u64::from_le_bytes(words[index]));
        let machine = Ipv4Addr::from_bits((caller >> 32) as u32);
        let result = Some(result.cast_signed()).filter(|result| *result != NO_RESULT);
        Ok(Some(Record { time_ns, machine, thread: caller as u32, number, data, result }))
    }
}

impl fmt::Display for Record {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = Duration::from_nanos(self.time_ns).as_secs_f64();
        let Record { thread, machine, data, .. } = self;
        let name = name_of(self.number);
        write!(
            formatter,
            "{name} by thread {thread} on {machine} at {seconds:.6} s (arguments with the hash \
             {data:016x}"
        )?;
        match self.result {
            Some(result) => write!(formatter, ", result {result})"),
            None => write!(formatter, ")"),
        }
    }
}

/// Returns the name of a system call.
pub(crate) fn name_of(number: u64) -> String {
    let known = usize::try_from(number).ok().and_then(syscalls::Sysno::new);
    known.map_or_else(|| format!("system call {number}"), |call| call.name().to_owned())
}

/// The first place at which two traces differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The number of equal calls before it.
    pub index: u64,
    /// The call in each trace, or `None` if that trace has ended.
    pub calls: [Option<Record>; 2],
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second] =
            self.calls.map(|call| call.map_or("missing".to_owned(), |call| call.to_string()));
        write!(
            formatter,
            "call {} was {first} in the first run, and {second} in the second",
            self.index
        )
    }
}

/// Returns the first difference between two trace files, or `None` if they are equal.
///
/// # Errors
/// Fails if a file cannot be read.
pub fn first_difference(first: &Path, second: &Path) -> io::Result<Option<Difference>> {
    let mut first = BufReader::new(File::open(first)?);
    let mut second = BufReader::new(File::open(second)?);
    let mut index = 0;
    loop {
        match [Record::read(&mut first)?, Record::read(&mut second)?] {
            [None, None] => return Ok(None),
            calls if calls[0] != calls[1] => return Ok(Some(Difference { index, calls })),
            _ => index += 1,
        }
    }
}

/// Returns the virtual time that a trace has reached, also while it is being written. Returns
/// `None` if it has no record yet.
pub fn time_reached(path: &Path) -> Option<Duration> {
    let mut file = File::open(path).ok()?;
    let last = (file.metadata().ok()?.len() / RECORD_BYTES as u64).checked_sub(1)?;
    file.seek(SeekFrom::Start(last * RECORD_BYTES as u64)).ok()?;
    Some(Duration::from_nanos(Record::read(&mut file).ok()??.time_ns))
}

/// Writes a trace, and computes its digest.
pub(crate) struct Writer {
    file: BufWriter<File>,
    digest: Xxh3,
}

impl Writer {
    pub fn new(file: File) -> Writer {
        Writer { file: BufWriter::with_capacity(1 << 16, file), digest: Xxh3::new() }
    }

    pub fn append(&mut self, record: Record) -> io::Result<()> {
        let words = record.to_words().map(u64::to_le_bytes);
        self.digest.update(words.as_flattened());
        self.file.write_all(words.as_flattened())
    }

    /// Flushes the file. Returns the digest.
    pub fn finish(&mut self) -> io::Result<u64> {
        self.file.flush()?;
        Ok(self.digest.digest())
    }
}
