//! Controls the wall clock of a dynamically linked program through libfaketime.
//!
//! The library is loaded with `LD_PRELOAD`, intercepts libc's clock functions, and rereads a
//! configuration file on every call. The injector replaces that file atomically.
//! [`Libfaketime::environment`] and [`Libfaketime::prepare`] set up the daemon. Static, setuid and
//! Go programs bypass the library.
//!
//! The design follows from the source of libfaketime 0.9.10:
//!
//! - `+A xR` in the file means that the clock reads *S* + A + R·(c − *S'*) at machine time c. *S*
//!   is the process's start on `CLOCK_REALTIME`, and *S'* its start on the requested clock.
//!   Changing the rate R would thus make the clock jump by an amount that depends on these start
//!   times, which only the process knows. However, the library takes the start times from the
//!   shared memory that `FAKETIME_SHARED` names. We create that memory in advance, with
//!   [`EPOCH_NS`] as the start time on every clock. The fake time is then a function of the file
//!   and the machine's clock alone, and another process can read it ([`FakeTime`]).
//! - To freeze the clock, we write an absolute time without a sign (in seconds, because
//!   `FAKETIME_FMT` is `%s`). The rate `x0` would freeze it too, but the library divides sleep
//!   times by the rate, so a sleeping thread would never wake.
//! - The library keeps using a rate until it reads another one, so every file that we write
//!   specifies a rate.
//! - The decimal point depends on the locale, so numbers are integers with exponents where
//!   possible, and `LC_NUMERIC` is `C`.
//! - Monotonic clocks are not faked (`FAKETIME_DONT_FAKE_MONOTONIC`). Otherwise a futex wait with
//!   an absolute monotonic deadline (Rust's `recv_timeout`, C++'s `wait_for`) would block for
//!   years, because the kernel does not know the fake time. This is realistic: on a real machine,
//!   only the wall clock can be set.
//! - Relative waits (`sleep`, `poll`, `epoll_wait`) scale with the rate. The library mishandles
//!   absolute *monotonic* deadlines in `clock_nanosleep` and `pthread_cond_timedwait` (Python's
//!   `time.sleep`, Java's timed waits) whenever the fake clock differs from the machine's. After a
//!   jump, such waits end early; with a slow or frozen clock they fail or return at once; with a
//!   fast clock they never end. Use only jumps with such programs. While no clock fault is active,
//!   these waits work, because [`EPOCH_NS`] is the same for all clocks.

use std::collections::BTreeMap;
use std::io::{Error, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use object::LittleEndian;
use object::elf::{FileHeader64, PT_INTERP};
use object::read::elf::{FileHeader as _, ProgramHeader as _};
use serde::{Deserialize, Serialize};

/// The start time that processes under libfaketime see on all clocks. The value is arbitrary.
const EPOCH_NS: i64 = 1_700_000_000_000_000_000;

/// Install locations of Debian, other 64-bit distributions and upstream. The thread-safe variant
/// works for all programs.
const LIBRARY_PATHS: &[&str] = &[
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
    "/usr/local/lib/faketime/libfaketimeMT.so.1",
];

/// Advice for a missing library.
pub const LIBFAKETIME_FIX: &str =
    "install the library with `cargo xtask setup` or `sudo apt-get install faketime`";

const SHARED_MEMORY: &str = "/dev/shm";

/// Locates libfaketime on this machine.
///
/// # Errors
/// If the library is not found, returns the paths that were searched.
pub fn find_libfaketime() -> Result<PathBuf, Vec<PathBuf>> {
    let paths: Vec<PathBuf> = LIBRARY_PATHS.iter().map(PathBuf::from).collect();
    // Canonical, as it appears in `/proc/PID/maps`.
    paths.iter().find_map(|path| path.canonicalize().ok()).ok_or(paths)
}

/// The mechanism that controls a daemon's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ClockMechanism {
    /// The daemon reads clock commands from this file: `labrys-store --clock-file`.
    File(PathBuf),
    /// The daemon runs under libfaketime, which works for most dynamically linked programs.
    Libfaketime(Box<Libfaketime>),
}

/// The libfaketime configuration of one daemon.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Libfaketime {
    /// Canonical path of the library.
    pub library: PathBuf,
    /// The daemon's own timestamp file.
    pub file: PathBuf,
    /// Name of the daemon's shared memory; must be unique within `/dev/shm`.
    pub shared: String,
}

impl Libfaketime {
    /// Returns the additional environment variables of the daemon.
    pub fn environment(&self) -> Vec<(String, String)> {
        let shared = format!("/{0} /{0}", self.shared);
        let pairs = [
            ("LD_PRELOAD", self.library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.display().to_string()),
            ("FAKETIME_SHARED", shared),
            ("FAKETIME_NO_CACHE", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("FAKETIME_FMT", "%s".to_owned()),
            // Do not fake file timestamps.
            ("NO_FAKE_STAT", "1".to_owned()),
            ("LC_NUMERIC", "C".to_owned()),
        ];
        pairs.map(|(name, value)| (name.to_owned(), value)).to_vec()
    }

    /// Creates the files that the library needs. Call it on the daemon's machine before each start
    /// of `program`. If a clock fault is active, it also applies to the newly started process.
    ///
    /// # Errors
    /// The library is missing, the program bypasses it, or a file cannot be written.
    pub fn prepare(&self, program: &Path) -> std::io::Result<()> {
        if !self.library.is_file() {
            let library = self.library.display();
            let detail = format!("libfaketime is missing at {library}: {LIBFAKETIME_FIX}");
            return Err(Error::new(ErrorKind::NotFound, detail));
        }
        if let Some(why) = bypass_reason(&read_first_page(program)?) {
            let program = program.display();
            let detail = format!(
                "{program} {why}, so libfaketime cannot change its clock. Leave out the clock \
                 faults"
            );
            return Err(Error::new(ErrorKind::Unsupported, detail));
        }
        // Always recreate both files: a killed process may have left the semaphore locked.
        let [memory, semaphore] = self.shared_files();
        replace(&memory, &shared_memory())?;
        replace(&semaphore, &semaphore_content())?;
        if !self.file.exists() {
            replace(&self.file, FakeTime::accurate(0).text().as_bytes())?;
        }
        Ok(())
    }

    /// Returns the paths of the shared memory and its semaphore.
    pub fn shared_files(&self) -> [PathBuf; 2] {
        [self.shared.clone(), format!("sem.{}", self.shared)]
            .map(|name| Path::new(SHARED_MEMORY).join(name))
    }
}

fn replace(file: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut temporary = file.as_os_str().to_owned();
    temporary.push(".draft");
    let at = |error: Error| Error::new(error.kind(), format!("{}: {error}", file.display()));
    file.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(at)?;
    std::fs::write(&temporary, content).and_then(|()| std::fs::rename(&temporary, file)).map_err(at)
}

/// libfaketime's shared state: two counters, then the start time on each of four clocks as seconds
/// and nanoseconds.
fn shared_memory() -> Vec<u8> {
    let start_time = [EPOCH_NS / 1_000_000_000, EPOCH_NS % 1_000_000_000];
    let numbers = [0_i64, 0].into_iter().chain(start_time.repeat(4));
    numbers.flat_map(i64::to_ne_bytes).collect()
}

/// An unlocked named semaphore in 64-bit glibc's layout: value 1 without waiters, and the
/// process-shared flag.
fn semaphore_content() -> Vec<u8> {
    [1_u64, 128, 0, 0].into_iter().flat_map(u64::to_ne_bytes).collect()
}

/// Reads the first page of a program, which contains its ELF headers and notes. Returns no bytes if
/// the path cannot be opened, e.g. because it is a name to look up in `PATH`.
fn read_first_page(program: &Path) -> std::io::Result<Vec<u8>> {
    let mut head = Vec::new();
    if let Ok(file) = std::fs::File::open(program) {
        file.take(4096).read_to_end(&mut head)?;
    }
    Ok(head)
}

/// Returns why a program with this first page bypasses the library, if it does. Go programs bypass
/// it even if they load it, because they do not read the clock through libc.
pub fn bypass_reason(head: &[u8]) -> Option<&'static str> {
    if is_go(head) {
        Some("is written in Go")
    } else {
        has_no_interpreter(head).then_some("is linked statically")
    }
}

/// Returns whether the first page of a program is that of a Go program.
pub fn is_go(head: &[u8]) -> bool {
    // Type and name of the ELF note that has Go's build ID.
    const GO_NOTE: &[u8] = b"\x04\0\0\0Go\0\0";
    head.windows(GO_NOTE.len()).any(|bytes| bytes == GO_NOTE)
}

/// Returns whether a 64-bit little-endian ELF file lacks a `PT_INTERP` header.
fn has_no_interpreter(head: &[u8]) -> bool {
    let segments = FileHeader64::<LittleEndian>::parse(head)
        .and_then(|header| header.program_headers(header.endian()?, head));
    // If the headers are beyond the first page, assume dynamic linking. The running process is
    // checked later.
    segments.is_ok_and(|segments| segments.iter().all(|it| it.p_type(LittleEndian) != PT_INTERP))
}

/// A fake clock as a linear function of the machine's clock.
///
/// The first line of its [text](FakeTime::text) is for the library. The second line is this struct
/// as JSON, which the next update reads back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FakeTime {
    /// Reference point on the machine's wall clock.
    pub at_ns: i64,
    /// Offset at the reference point.
    pub ahead_ns: i64,
    /// Rate relative to the machine's clock.
    pub rate_permille: u64,
    /// Jumps made so far, by fault id.
    pub jumps: BTreeMap<u64, Jump>,
}

/// A step of a fake clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jump {
    /// Offset before the jump.
    pub from_ns: i64,
    /// Offset after the jump.
    pub to_ns: i64,
}

/// Time allowed between reading the machine's clock and writing a new setting to the file. If that
/// takes longer, the fake clock may step back.
const INSTALL_WINDOW_NS: i64 = 50_000_000;

impl FakeTime {
    /// Returns a clock that agrees with the machine's.
    pub fn accurate(at_ns: i64) -> FakeTime {
        FakeTime { at_ns, ahead_ns: 0, rate_permille: 1000, jumps: BTreeMap::new() }
    }

    /// Returns the fake time at a machine time.
    pub fn reading_ns(&self, machine_ns: i64) -> i64 {
        let passed_ns = i128::from(machine_ns) - i128::from(self.at_ns);
        let gained_ns = (passed_ns * i128::from(self.rate_permille)).div_euclid(1000);
        let reading_ns = i128::from(self.at_ns) + i128::from(self.ahead_ns) + gained_ns;
        i64::try_from(reading_ns).unwrap_or(i64::MAX)
    }

    /// Returns the offset at a machine time.
    pub fn ahead_ns(&self, machine_ns: i64) -> i64 {
        self.reading_ns(machine_ns).saturating_sub(machine_ns)
    }

    /// Returns a setting that continues at another rate. If it is installed within 50 ms, the clock
    /// does not step back. It may step forward, by at most that window multiplied by the difference
    /// between the two rates.
    pub fn at_rate(&self, now_ns: i64, rate_permille: u64) -> FakeTime {
        let meet_ns =
            if rate_permille < self.rate_permille { now_ns + INSTALL_WINDOW_NS } else { now_ns };
        FakeTime {
            at_ns: meet_ns,
            ahead_ns: self.ahead_ns(meet_ns),
            rate_permille,
            jumps: self.jumps.clone(),
        }
    }

    /// Returns the setting after a jump. Idempotent per fault.
    pub fn jumped(mut self, fault: u64, by_ms: i64) -> FakeTime {
        if !self.jumps.contains_key(&fault) {
            let from_ns = self.ahead_ns;
            let by_ns = by_ms.saturating_mul(1_000_000);
            self.ahead_ns = from_ns.saturating_add(by_ns);
            self.jumps.insert(fault, Jump { from_ns, to_ns: self.ahead_ns });
        }
        self
    }

    /// Returns the content of the library's timestamp file.
    pub fn text(&self) -> String {
        let json =
            serde_json::to_string(self).expect("all fields are numbers or maps with numeric keys");
        format!("{}\n# {json}\n", self.command())
    }

    /// Returns the line for the library, which reads at most 255 bytes.
    fn command(&self) -> String {
        if self.rate_permille == 0 {
            let frozen_at_ns = self.reading_ns(self.at_ns).max(0);
            let seconds = frozen_at_ns / 1_000_000_000;
            let nanoseconds = frozen_at_ns % 1_000_000_000;
            return format!("{seconds}.{nanoseconds:09} x1");
        }
        // S + offset + R·(at − S) = at + ahead.
        let since_ns = i128::from(self.at_ns) - i128::from(EPOCH_NS);
        let gained_ns = (since_ns * i128::from(self.rate_permille)).div_euclid(1000);
        let offset_ns = since_ns + i128::from(self.ahead_ns) - gained_ns;
        format!("{offset_ns:+}e-9 x{}e-3", self.rate_permille)
    }

    /// Parses the output of [`FakeTime::text`].
    pub fn read(text: &str) -> Option<FakeTime> {
        serde_json::from_str(text.lines().nth(1)?.strip_prefix("# ")?).ok()
    }
}

#[cfg(test)]
mod tests;
