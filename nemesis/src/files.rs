//! Command and response files, through which the nemesis controls its helper processes. This module
//! implements both sides of that protocol.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use labrys_faults::lines::FileError;
use labrys_host::{Host, HostError};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Reads a file of a host; `None` if it does not exist.
pub(crate) fn read(host: &dyn Host, file: &Path) -> Result<Option<Vec<u8>>, HostError> {
    match host.read_file(file) {
        Err(HostError::File { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// Reads a JSON file of a host; `None` if it is missing or malformed.
pub(crate) fn read_json<T: DeserializeOwned>(
    host: &dyn Host,
    file: &Path,
) -> Result<Option<T>, HostError> {
    Ok(read(host, file)?.and_then(|content| serde_json::from_slice(&content).ok()))
}

pub(crate) fn exists(host: &dyn Host, path: &Path) -> bool {
    host.run("test", &["-e", &path.to_string_lossy()]).is_ok()
}

/// Removes a file of a host, if it exists.
pub(crate) fn remove(host: &dyn Host, file: &Path) -> Result<(), HostError> {
    host.run("rm", &["-f", "--", &file.to_string_lossy()]).map(drop)
}

/// Starts a helper in a new session, detached from the caller's pipes, with `command_file` as its
/// last argument. Returns the path of its log.
pub(crate) fn start_process(
    host: &dyn Host,
    program: &[String],
    command_file: &Path,
) -> Result<PathBuf, HostError> {
    const SCRIPT: &str = "log=\"$1\"; shift; setsid \"$@\" </dev/null >\"$log\" 2>&1 &";
    let log = with_suffix(command_file, ".log");
    let log_text = log.to_string_lossy();
    let file = command_file.to_string_lossy();
    let mut arguments = vec!["-c", SCRIPT, "sh", &log_text];
    arguments.extend(program.iter().map(String::as_str));
    arguments.push(&file);
    host.run("sh", &arguments)?;
    Ok(log)
}

/// Reads the helper's own command file. `None` means that the file was removed and the helper
/// should exit.
pub(crate) fn read_command<T: DeserializeOwned>(file: &Path) -> Result<Option<T>, FileError> {
    match std::fs::read(file) {
        // The file is replaced atomically, so a parse error is not a partial write.
        Ok(text) => {
            serde_json::from_slice(&text).map(Some).map_err(|error| FileError::new(file, error))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(FileError::new(file, error)),
    }
}

/// Writes the helper's response atomically.
pub(crate) fn answer<T: Serialize>(command_file: &Path, answer: &T) -> Result<(), FileError> {
    let file = answer_file(command_file);
    let temporary = temporary_answer_file(command_file);
    let text = serde_json::to_vec(answer).map_err(std::io::Error::from);
    let written = text
        .and_then(|text| std::fs::write(&temporary, text))
        .and_then(|()| std::fs::rename(&temporary, &file));
    written.map_err(|error| FileError::new(&file, error))
}

/// Removes the response of a helper that has exited, including a partial one.
pub(crate) fn remove_answer(host: &dyn Host, command_file: &Path) -> Result<(), HostError> {
    remove(host, &temporary_answer_file(command_file))?;
    remove(host, &answer_file(command_file))
}

fn temporary_answer_file(command_file: &Path) -> PathBuf {
    with_suffix(&answer_file(command_file), ".draft")
}

pub(crate) fn answer_file(command_file: &Path) -> PathBuf {
    with_suffix(command_file, ".answer")
}

/// Appends a suffix to a file name.
pub(crate) fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}
