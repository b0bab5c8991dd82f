//! Collects what nodes, clients and commands print, so that no secret reaches the run directory,
//! however the run ends.
//!
//! A program writes to a file without a name, which vanishes with the last process of the run. A
//! thread copies that into the log, and masks it on the way. Whatever decides the verdict reads the
//! [original](source), so that masks cannot change it. Unlike a pipe, a file never makes its writer
//! wait, and has all of a program's output as soon as the program has exited.
//!
//! In the simulator, programs write to their logs directly, because nothing leaves its memory
//! before it is masked. Its tracer applies the limit of [`crate::excess`].

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, ErrorKind, Seek as _, Write as _};
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use rustix::fs::OFlags;

use crate::excess::{LIMIT_BYTES, NOTE};
use crate::secrets::Stream;

/// How much of the end of an original is kept. The rest beyond the limit is freed, so whoever
/// searches it must not fall further behind.
pub const BACKLOG_BYTES: u64 = 2 << 30;

/// The time between two copies, and so the most output that a killed run loses.
const INTERVAL: Duration = Duration::from_millis(50);

/// How much of its end a log that has passed the limit gets: enough for a dump of many threads.
const TAIL_BYTES: u64 = 1 << 20;

/// The size of the pieces in which output is copied.
const CHUNK_BYTES: u64 = 1 << 20;

/// How much of the copied output is read again, to notice that a program has overwritten it.
const OVERLAP_BYTES: u64 = 64;

/// The environment variable that tells a child process of Labrys where the originals are.
const VARIABLE: &str = "_LABRYS_OUTPUTS";

/// The simulator's directory that has, below the path of each log, the patterns of its filter.
const SIMULATED_LOGS: &str = "/run/labrys-logs";

/// How this process collects output. Without one, programs write to their logs directly.
enum Mode {
    /// The originals are on the file system of this directory.
    Copied(PathBuf),
    Simulated,
}

static MODE: OnceLock<Mode> = OnceLock::new();

/// The logs that are being copied, by path.
static LOGS: Mutex<BTreeMap<PathBuf, Arc<Log>>> = Mutex::new(BTreeMap::new());

struct Log {
    original: File,
    progress: Mutex<Progress>,
    second: Mutex<Option<SecondCopy>>,
}

/// A masked copy whose name no program knows, so that none appends to it.
struct SecondCopy {
    masked: File,
    stream: Stream,
    copied_bytes: u64,
}

impl SecondCopy {
    fn update(&mut self, original: &File) -> io::Result<()> {
        if original.metadata()?.len() < self.copied_bytes {
            self.copied_bytes = 0;
        }
        loop {
            let most_bytes = CHUNK_BYTES.min(LIMIT_BYTES - self.copied_bytes);
            let chunk = read_part(original, self.copied_bytes, most_bytes)?;
            if chunk.is_empty() {
                return Ok(());
            }
            self.masked.write_all(&self.stream.push(&chunk))?;
            self.copied_bytes += chunk.len() as u64;
        }
    }
}

struct Progress {
    masked: File,
    stream: Stream,
    /// How much of the original has been copied.
    copied_bytes: u64,
    /// The last of those bytes.
    overlap: Vec<u8>,
    /// How much of the masked log is ours, or has been adopted.
    known_bytes: u64,
    /// The parts of the original that were adopted from the masked log, and are yet to be skipped.
    adopted: VecDeque<Range<u64>>,
    /// The first error, after which nothing more is copied.
    result: io::Result<()>,
}

/// Begins to collect the output of programs. It is held on the file system of `directory`.
///
/// # Errors
/// The thread cannot be started.
pub fn begin(directory: &Path) -> io::Result<()> {
    if MODE.set(Mode::Copied(directory.to_owned())).is_err() {
        return Ok(());
    }
    let copy_all = || {
        loop {
            std::thread::sleep(INTERVAL);
            let logs: Vec<_> = lock(&LOGS).values().cloned().collect();
            logs.iter().for_each(|log| log.update());
        }
    };
    std::thread::Builder::new().name("output".to_owned()).spawn(copy_all).map(drop)
}

/// Like [`begin`], for a process in the simulator.
pub fn begin_simulated() {
    MODE.get_or_init(|| Mode::Simulated);
}

/// Opens the file to which a program appends what is meant for the log at `path`.
///
/// # Errors
/// The log cannot be written, or is a symbolic link, which a container may have put there.
pub fn open(path: &Path) -> io::Result<File> {
    open_searched(path, &[])
}

/// Like [`open`], for the first use of a log in which the lines that match `patterns` must be found
/// even beyond the limit.
///
/// # Errors
/// As for `open`.
pub fn open_searched(path: &Path, patterns: &[String]) -> io::Result<File> {
    let open_log = || {
        let no_link = OFlags::NOFOLLOW.bits().cast_signed();
        File::options().create(true).read(true).append(true).custom_flags(no_link).open(path)
    };
    match MODE.get() {
        Some(Mode::Copied(directory)) => {
            let mut logs = lock(&LOGS);
            if !logs.contains_key(path) {
                logs.insert(path.to_owned(), Arc::new(Log::new(open_log()?, directory)?));
            }
        }
        Some(Mode::Simulated) => {
            let file = file_of_patterns(path);
            if !file.exists() {
                std::fs::create_dir_all(file.with_file_name(""))?;
                std::fs::write(file, serde_json::to_vec(patterns)?)?;
            }
        }
        None => {}
    }
    original_of(path).map_or_else(open_log, |original| File::options().append(true).open(original))
}

/// Returns the patterns that the simulated log at `path` was opened with, or `None` if the file is
/// not a log.
pub fn patterns_of_simulated(path: &Path) -> Option<Vec<String>> {
    serde_json::from_slice(&std::fs::read(file_of_patterns(path)).ok()?).ok()
}

/// Gives the log at `path` a second name, which never has a secret. While the log is being written,
/// that is a copy, because a program may append to the log by its name.
///
/// # Errors
/// The file cannot be created.
pub fn publish(path: &Path, name: &Path) -> io::Result<()> {
    let Some(log) = lock(&LOGS).get(path).cloned() else { return std::fs::hard_link(path, name) };
    let masked = File::options().append(true).create_new(true).open(name)?;
    *lock(&log.second) = Some(SecondCopy { masked, stream: Stream::default(), copied_bytes: 0 });
    Ok(())
}

/// Returns where the file at `path` can be read without masks or delay.
pub fn source(path: &Path) -> PathBuf {
    let log = lock(&LOGS).get(path).cloned();
    if let Some(log) = log {
        log.with_progress(|progress| progress.adopt_all(&log.original));
    }
    original_of(path).unwrap_or_else(|| path.to_owned())
}

/// Returns the environment variable with which a child process of Labrys can [`open`] and read the
/// logs that are open now.
pub fn environment() -> (&'static str, String) {
    let logs = lock(&LOGS);
    let originals: BTreeMap<_, _> =
        logs.iter().map(|(path, log)| (path.to_string_lossy(), log.path_of_original())).collect();
    (VARIABLE, serde_json::to_string(&originals).expect("they are strings"))
}

/// Completes the log at `path`, and returns what it has without masks: all that was printed, or the
/// start and the end of that.
///
/// # Errors
/// The log could not be written or read.
pub fn close(path: &Path) -> io::Result<Vec<u8>> {
    let log = lock(&LOGS).remove(path);
    let file = match log {
        Some(log) => log.finish().and_then(|()| log.original.try_clone())?,
        None => File::open(path)?,
    };
    let mut text = read_part(&file, 0, LIMIT_BYTES)?;
    text.extend(tail_of(&file)?);
    Ok(text)
}

/// Completes all logs.
///
/// # Errors
/// Returns the first error, with its path, after it has tried all logs.
pub fn close_all() -> io::Result<()> {
    let logs = std::mem::take(&mut *lock(&LOGS));
    let mut result = Ok(());
    for (path, log) in logs {
        let in_log = |error| io::Error::other(format!("{}: {error}", path.display()));
        result = result.and(log.finish().map_err(in_log));
    }
    result
}

/// Reads up to `most_bytes` of a file, from `offset` on.
///
/// # Errors
/// The file cannot be read.
pub fn read_part(file: &File, offset: u64, most_bytes: u64) -> io::Result<Vec<u8>> {
    let length = file.metadata()?.len().saturating_sub(offset).min(most_bytes);
    let mut part = vec![0; length as usize];
    match file.read_exact_at(&mut part, offset) {
        // It has just been truncated.
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(Vec::new()),
        read => read.map(|()| part),
    }
}

impl Log {
    fn new(masked: File, directory: &Path) -> io::Result<Log> {
        let progress = Progress {
            known_bytes: masked.metadata()?.len(),
            adopted: VecDeque::new(),
            masked,
            stream: Stream::default(),
            copied_bytes: 0,
            overlap: Vec::new(),
            result: Ok(()),
        };
        let original = tempfile::tempfile_in(directory)?;
        rustix::fs::fcntl_setfl(&original, OFlags::APPEND)?;
        Ok(Log { original, progress: Mutex::new(progress), second: Mutex::new(None) })
    }

    fn path_of_original(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.original.as_raw_fd()).into()
    }

    fn with_progress(&self, step: impl FnOnce(&mut Progress) -> io::Result<()>) {
        let mut progress = lock(&self.progress);
        if progress.result.is_ok() {
            progress.result = step(&mut progress);
        }
    }

    fn update(&self) {
        self.with_progress(|progress| {
            progress.adopt_all(&self.original)?;
            progress.copy_from(&self.original)
        });
        // It matters only if the run is killed, and the log itself reports a full disk.
        lock(&self.second).take_if(|second| second.update(&self.original).is_err());
        free_excess(&self.original);
    }

    fn finish(&self) -> io::Result<()> {
        self.update();
        let mut progress = lock(&self.progress);
        std::mem::replace(&mut progress.result, Err(ErrorKind::BrokenPipe.into()))?;
        let Progress { masked, stream, .. } = &mut *progress;
        let tail = tail_of(&self.original)?;
        if tail.starts_with(b"\n") && tail[1..].starts_with(NOTE.as_bytes()) {
            // What it holds back may be the start of a secret that the limit has cut.
            *stream = Stream::default();
        }
        masked.write_all(&stream.push(&tail))?;
        masked.write_all(&stream.finish())
    }
}

impl Progress {
    fn copy_from(&mut self, original: &File) -> io::Result<()> {
        // A program that opens `/dev/stderr`, as `echo > /dev/stderr` does, empties the file.
        let overlap_bytes = self.overlap.len() as u64;
        if read_part(original, self.copied_bytes - overlap_bytes, overlap_bytes)? != self.overlap {
            self.copied_bytes = 0;
            self.overlap.clear();
            self.adopted.clear();
        }
        loop {
            while let Some(part) = self.adopted.front()
                && part.start <= self.copied_bytes
            {
                self.copied_bytes = part.end;
                self.adopted.pop_front();
                self.overlap.clear();
            }
            let end = self.adopted.front().map_or(LIMIT_BYTES, |part| part.start.min(LIMIT_BYTES));
            let most_bytes = CHUNK_BYTES.min(end.saturating_sub(self.copied_bytes));
            let chunk = read_part(original, self.copied_bytes, most_bytes)?;
            if chunk.is_empty() {
                return Ok(());
            }
            let masked = self.stream.push(&chunk);
            self.append(&masked, original)?;
            self.copied_bytes += chunk.len() as u64;
            self.overlap = chunk[chunk.len().saturating_sub(OVERLAP_BYTES as usize)..].to_vec();
        }
    }

    fn append(&mut self, bytes: &[u8], original: &File) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        self.masked.write_all(bytes)?;
        let end = self.masked.stream_position()?;
        self.adopt(end.saturating_sub(bytes.len() as u64), original)?;
        self.known_bytes = end;
        Ok(())
    }

    fn adopt_all(&mut self, original: &File) -> io::Result<()> {
        self.adopt(self.masked.metadata()?.len(), original)
    }

    /// Adds to the original what others have written to the masked log before `end`, so that it is
    /// searched. A node may well choose the same name for a log of its own.
    fn adopt(&mut self, end: u64, mut original: &File) -> io::Result<()> {
        if end < self.known_bytes {
            // The log has been emptied.
            self.known_bytes = 0;
        }
        while self.known_bytes < end {
            let most_bytes = CHUNK_BYTES.min(end - self.known_bytes);
            let chunk = read_part(&self.masked, self.known_bytes, most_bytes)?;
            if chunk.is_empty() {
                break;
            }
            original.write_all(&chunk)?;
            let position = original.stream_position()?;
            let length = chunk.len() as u64;
            if position - length < LIMIT_BYTES {
                self.adopted.push_back(position - length..position);
            }
            self.known_bytes += length;
        }
        Ok(())
    }
}

/// Returns what a log gets of the part of `file` beyond the limit.
fn tail_of(file: &File) -> io::Result<Vec<u8>> {
    let start = file.metadata()?.len().saturating_sub(TAIL_BYTES);
    if start <= LIMIT_BYTES {
        return read_part(file, LIMIT_BYTES, TAIL_BYTES);
    }
    let tail = read_part(file, start, TAIL_BYTES)?;
    // The first line is not whole, and may begin with the end of a secret.
    let lines = memchr::memchr(b'\n', &tail).map_or(&[][..], |newline| &tail[newline + 1..]);
    Ok([b"\n", NOTE.as_bytes(), lines].concat())
}

/// Frees the blocks between the limit and the [backlog](BACKLOG_BYTES).
fn free_excess(original: &File) {
    let length = original.metadata().map_or(0, |metadata| metadata.len());
    let excess = length.saturating_sub(LIMIT_BYTES + BACKLOG_BYTES);
    if excess > 0 {
        // On a file system without holes, the output just takes its space.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fallocate(
            original,
            rustix::fs::FallocateFlags::PUNCH_HOLE | rustix::fs::FallocateFlags::KEEP_SIZE,
            LIMIT_BYTES,
            excess,
        );
    }
}

fn original_of(path: &Path) -> Option<PathBuf> {
    static OF_PARENT: LazyLock<BTreeMap<PathBuf, PathBuf>> = LazyLock::new(|| {
        let originals = std::env::var(VARIABLE).ok();
        originals.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
    });
    let own = lock(&LOGS).get(path).map(|log| log.path_of_original());
    own.or_else(|| OF_PARENT.get(path).cloned())
}

fn file_of_patterns(log: &Path) -> PathBuf {
    Path::new(SIMULATED_LOGS).join(log.strip_prefix("/").unwrap_or(log))
}

/// Locks `mutex`, and ignores poisoning: a log that lacks some output is better than none.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn log_in(directory: &Path) -> (Log, impl Fn() -> String) {
        let path = directory.join("log");
        let log = Log::new(
            File::options().create(true).read(true).append(true).open(&path).unwrap(),
            directory,
        )
        .unwrap();
        (log, move || std::fs::read_to_string(&path).unwrap())
    }

    #[test]
    fn a_log_never_has_half_a_secret_and_keeps_what_its_program_overwrites() {
        let directory = tempfile::tempdir().unwrap();
        let (log, read) = log_in(directory.path());
        (&log.original).write_all(b"using db://me:hunt").unwrap();
        log.update();
        assert_eq!(read(), "using ");
        (&log.original).write_all(b"er2@host\n").unwrap();
        log.update();
        std::fs::write(log.path_of_original(), "a longer line in the place of the first").unwrap();
        log.finish().unwrap();
        let text = read();
        assert!(text.starts_with("using db://me:[****"), "{text}");
        assert!(text.ends_with("]@host\na longer line in the place of the first"), "{text}");
    }

    #[test]
    fn what_a_program_appends_to_the_log_by_its_name_is_in_both_files_once() {
        let directory = tempfile::tempdir().unwrap();
        let (log, read) = log_in(directory.path());
        let mut by_name = File::options().append(true).open(directory.path().join("log")).unwrap();
        for _ in 0..2 {
            (&log.original).write_all(b"printed\n").unwrap();
            by_name.write_all(b"by name\n").unwrap();
            log.update();
        }
        log.finish().unwrap();
        assert_eq!(read(), "by name\nprinted\n".repeat(2));
        let original = std::fs::read_to_string(log.path_of_original()).unwrap();
        assert_eq!(original, "printed\nby name\n".repeat(2));
    }

    #[test]
    fn a_log_beyond_the_limit_has_the_start_and_the_end() {
        let directory = tempfile::tempdir().unwrap();
        let (log, read) = log_in(directory.path());
        (&log.original).write_all(b"first\n").unwrap();
        log.original.set_len(3 * BACKLOG_BYTES).unwrap();
        (&log.original).write_all(b"\nlast\n").unwrap();
        log.finish().unwrap();
        let text = read();
        assert!(text.starts_with("first\n") && text.ends_with(&format!("\n{NOTE}last\n")));
        assert!(text.len() as u64 <= LIMIT_BYTES + TAIL_BYTES);
    }
}
