//! Reads a history within the limits of its check.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::{Result, anyhow};
use labrys_checker::verdict::UnknownKind;
use labrys_checker::{Budget, CheckSpec};
use labrys_history::{Input, ReadError, ReadOptions, ReadReport};

use crate::allocator::in_use_bytes;
use crate::arguments::name_of;
use crate::error::{Error, usage};
use crate::files::{Found, Origin};
use crate::memory::memory_budget_bytes;

/// Minimum time allowed for reading, so that a tiny time limit stops the checker rather than the
/// reading of the file.
const MIN_READING_TIME: Duration = Duration::from_secs(2);

pub fn budget<'c>(spec: &CheckSpec, clock: &'c (dyn Fn() -> Duration + Sync)) -> Budget<'c> {
    Budget { memory_gauge: Some(in_use_bytes), ..Budget::unlimited() }
        .with_time_limit(clock, time_limit(spec))
        .with_memory_limit_bytes(memory_limit_bytes(spec))
}

fn time_limit(spec: &CheckSpec) -> Duration {
    spec.time_limit_ms.map_or(Duration::MAX, Duration::from_millis)
}

/// Returns the memory that reading and checking may take.
pub fn memory_limit_bytes(spec: &CheckSpec) -> usize {
    spec.memory_limit_mib.map_or_else(memory_budget_bytes, |limit| {
        usize::try_from(limit.saturating_mul(1 << 20)).unwrap_or(usize::MAX)
    })
}

/// Returns the memory at which the process is [stopped](crate::allocator::confine). It is a little
/// above the limit, so that a search ends by itself first, and the other keys are still checked.
pub fn hard_limit_bytes(spec: &CheckSpec) -> usize {
    let limit_bytes = memory_limit_bytes(spec);
    limit_bytes.saturating_add(limit_bytes / 16)
}

/// A history that was read.
pub struct Parsed {
    pub report: ReadReport,
    /// Its text, if that may have to be read again with other endings. Otherwise it is freed.
    pub input: Option<Arc<Input>>,
}

/// A file that was loaded, but is no history.
pub struct Refused {
    pub error: ReadError,
    pub input: Arc<Input>,
}

/// Reads a history within the limits of `spec`. Exceeding a limit gives the exit code of an unknown
/// verdict, as it does when the checker exceeds one. A file that cannot be loaded is a usage error.
pub fn read(found: &Found, spec: &CheckSpec) -> Result<Result<Parsed, Box<Refused>>> {
    let unknown = |message| Error::Undecided(UnknownKind::Limit, message).into();
    if let Origin::LargeArchive = found.origin {
        return Err(unknown(format!(
            "{}: its files are larger than the memory limit. Unpack it first, or raise \
             --memory-limit",
            found.name()
        )));
    }
    let options =
        ReadOptions { memory_limit_bytes: Some(memory_limit_bytes(spec)), ..spec.read.clone() };
    let (sender, receiver) = mpsc::channel();
    let paths = &found.names;
    let files = found.files.clone();
    let loaded = found.input.clone();
    // The parsers recurse, and are tested with the 8 MiB stack of a main thread.
    std::thread::Builder::new().stack_size(8 << 20).spawn(move || {
        let input = loaded.map_or_else(|| Input::load(&files, &options).map(Arc::new), Ok);
        let _ = sender.send(input.map(|input| match input.read(&options) {
            Ok(report) if report.history.source().open_cells.is_empty() => {
                Ok(Parsed { report, input: None })
            }
            Ok(report) => Ok(Parsed { report, input: Some(input) }),
            Err(error) => Err(Box::new(Refused { error, input })),
        }));
    })?;
    match receiver.recv_timeout(time_limit(spec).max(MIN_READING_TIME)) {
        Ok(Ok(read)) => Ok(read),
        Ok(Err(error @ ReadError::TooLarge { .. })) => Err(unknown(error.to_string())),
        Ok(Err(error)) => Err(usage(error)),
        Err(mpsc::RecvTimeoutError::Timeout) => Err(unknown(format!(
            "{}: the time limit ran out while reading it. Raise --check-time-limit",
            name_of(paths)
        ))),
        Err(mpsc::RecvTimeoutError::Disconnected) => Err(anyhow!(
            "{}: the reader failed. Please report this bug with the file",
            name_of(paths)
        )),
    }
}
