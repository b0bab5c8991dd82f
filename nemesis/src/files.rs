//! Files by which processes are given commands, and answer: from afar, on a host, and from where the process is.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::host::{Host, HostError};
use crate::lines::FileError;

/// The content of a file of a host, if it is there.
pub(crate) fn read(host: &dyn Host, file: &Path) -> Result<Option<Vec<u8>>, HostError> {
    match host.read_file(file) {
        Err(HostError::File { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// The same as JSON, if it makes sense.
pub(crate) fn read_json<T: DeserializeOwned>(host: &dyn Host, file: &Path) -> Result<Option<T>, HostError> {
    Ok(read(host, file)?.and_then(|content| serde_json::from_slice(&content).ok()))
}

pub(crate) fn exists(host: &dyn Host, place: &Path) -> bool {
    host.run("test", &["-e", &place.to_string_lossy()]).is_ok()
}

/// Removes a file of a host, if it is there.
pub(crate) fn remove(host: &dyn Host, file: &Path) -> Result<(), HostError> {
    host.run("rm", &["-f", "--", &file.to_string_lossy()]).map(drop)
}

/// Starts a process that takes commands from a file, which is added to its arguments: in the background, apart from the shell's session, and
/// holding none of its pipes. Gives the file with what it says.
pub(crate) fn start_process(
    host: &dyn Host,
    program: &[String],
    command_file: &Path,
) -> Result<PathBuf, HostError> {
    const SCRIPT: &str = "log=\"$1\"; shift; setsid \"$@\" </dev/null >\"$log\" 2>&1 &";
    let log = beside(command_file, ".log");
    let (log_text, file) = (log.to_string_lossy(), command_file.to_string_lossy());
    let mut arguments = vec!["-c", SCRIPT, "sh", &log_text];
    arguments.extend(program.iter().map(String::as_str));
    arguments.push(&file);
    host.run("sh", &arguments)?;
    Ok(log)
}

/// What a process on this machine is told; `None`: the file is gone, and it is to end.
pub(crate) fn take_command<T: DeserializeOwned>(file: &Path) -> Result<Option<T>, FileError> {
    match std::fs::read(file) {
        // It is replaced as a whole, so what makes no sense is nobody's draft.
        Ok(text) => serde_json::from_slice(&text).map(Some).map_err(|error| FileError::new(file, error)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(FileError::new(file, error)),
    }
}

/// Answers a command, as a whole.
pub(crate) fn answer<T: Serialize>(command_file: &Path, answer: &T) -> Result<(), FileError> {
    let file = answer_file(command_file);
    let draft = draft_of_answer(command_file);
    let text = serde_json::to_vec(answer).map_err(std::io::Error::from);
    let written =
        text.and_then(|text| std::fs::write(&draft, text)).and_then(|()| std::fs::rename(&draft, &file));
    written.map_err(|error| FileError::new(&file, error))
}

/// Removes the answer of a process that has ended, also one that it was still writing.
pub(crate) fn remove_answer(host: &dyn Host, command_file: &Path) -> Result<(), HostError> {
    remove(host, &draft_of_answer(command_file))?;
    remove(host, &answer_file(command_file))
}

fn draft_of_answer(command_file: &Path) -> PathBuf {
    beside(&answer_file(command_file), ".draft")
}

pub(crate) fn answer_file(command_file: &Path) -> PathBuf {
    beside(command_file, ".answer")
}

/// The file with this ending added to its name.
pub(crate) fn beside(file: &Path, ending: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(ending);
    PathBuf::from(name)
}
