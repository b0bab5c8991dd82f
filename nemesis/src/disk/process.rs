//! The disk process: mounts the disk, executes commands, and exits when its command file is
//! removed.

use std::io;
use std::path::Path;
use std::time::Duration;

use labrys_faults::lines::FileError;
use labrys_faults::types::DiskKind;
use labrys_host::ProcessIdentity;
use labrys_simulator::device::{Notice, next_notice};

use super::command::{DiskCommand, DiskResponse, Layout};
use super::ext4::Ext4;
use super::fuse::Fuse;
use super::time::Time;
use crate::files::{answer, read_command};

const POLL_INTERVAL: Duration = Duration::from_millis(4);

pub(super) trait Backend {
    /// Starts the command's new actions, ends the actions that it no longer lists, and records the
    /// results in `answer`.
    fn execute(&mut self, command: &DiskCommand, answer: &mut DiskResponse);

    /// Ends the set-up of the node.
    fn adopt(&mut self, layout: &Layout);

    /// Called every [`POLL_INTERVAL`], on real time.
    fn poll(&mut self) {}

    /// Handles a notice of the supervisor.
    fn handle(&mut self, _: Notice) -> io::Result<()> {
        Ok(())
    }

    fn is_gone(&self) -> bool {
        false
    }

    /// Called before the process exits. An ext4 mount outlives the process; [`super::stop_disk`]
    /// unmounts it.
    fn on_exit(&mut self) -> io::Result<()>;
}

/// Serves the disk that `command_file` describes until the file is removed. Then unmounts it,
/// unless it is ext4.
///
/// # Errors
/// The command file is malformed, the disk cannot be mounted, or a response cannot be written.
pub fn run_disk(command_file: &Path) -> Result<(), FileError> {
    let first: Option<DiskCommand> = read_command(command_file)?;
    let first = first.ok_or_else(|| FileError::new(command_file, "the file is missing"))?;
    let mut disk =
        mount(command_file, &first).map_err(|error| FileError::new(&first.directory, error))?;
    let real = ProcessIdentity::of_this_process();
    let is_supervised = first.is_supervised;
    let process = if is_supervised { ProcessIdentity { start_ticks: 0, ..real } } else { real };
    let mut response = DiskResponse { process: Some(process), ..DiskResponse::default() };
    let mut next = Some(first);
    let mut is_set_up = false;
    while let Some(command) = next {
        if command.serial > response.serial {
            if !is_set_up && let Some(layout) = &command.layout {
                disk.adopt(layout);
                is_set_up = true;
            }
            disk.execute(&command, &mut response);
            response.serial = command.serial;
            answer(command_file, &response)?;
        } else if disk.is_gone() {
            return Ok(());
        }
        let goes_on =
            wait(&mut *disk, is_supervised).map_err(|error| FileError::new(command_file, error))?;
        next = if goes_on { read_command(command_file)? } else { None };
    }
    disk.on_exit().map_err(|error| FileError::new(command_file, error))
}

/// Waits until the command file may have changed. Returns `false` if the supervisor's run has
/// ended.
#[allow(clippy::disallowed_methods, reason = "the disk process polls its command file")]
fn wait(disk: &mut dyn Backend, is_supervised: bool) -> io::Result<bool> {
    if !is_supervised {
        std::thread::sleep(POLL_INTERVAL);
        disk.poll();
        return Ok(true);
    }
    let mut errno = 0;
    while let Some(notice) = next_notice(errno)? {
        let handled = disk.handle(notice);
        if notice == Notice::Tick {
            return handled.map(|()| true);
        }
        errno = handled.err().map_or(0, |error| error.raw_os_error().unwrap_or(nix::libc::EIO));
    }
    Ok(false)
}

fn mount(command_file: &Path, command: &DiskCommand) -> io::Result<Box<dyn Backend>> {
    match command.kind {
        DiskKind::Fuse | DiskKind::Journaled => {
            let is_journaled = command.kind == DiskKind::Journaled;
            let time = Time::start(command.is_supervised)?;
            let disk = Fuse::mount(command_file, &command.directory, is_journaled, time).map_err(
                |error| {
                    io::Error::other(format!(
                        "cannot mount a FUSE file system: {error}. Disk faults need the right to \
                         read and write /dev/fuse"
                    ))
                },
            )?;
            Ok(Box::new(disk))
        }
        DiskKind::Ext4 => {
            let disk = Ext4::mount(command_file, &command.directory).map_err(|error| {
                io::Error::other(format!(
                    "cannot mount ext4: {error}. It needs root outside a user namespace, \
                     mkfs.ext4 and loop devices; see `labrys doctor`. Power cuts also work \
                     without `disk = 'ext4'`"
                ))
            })?;
            Ok(Box::new(disk))
        }
    }
}
