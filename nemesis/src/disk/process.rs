//! The process that is a disk: mounts it, carries out commands, and goes when the file with its commands does.

use std::fs::OpenOptions;
use std::io;
use std::path::Path;
use std::time::Duration;

use super::command::{DiskAnswer, DiskCommand, DiskKind, errors_file};
use super::ext4::Ext4;
use super::fuse::Fuse;
use crate::cpu_limiter::this_process;
use crate::files::{answer, take_command};
use crate::lines::FileError;

const CHECK_EVERY: Duration = Duration::from_millis(4);

pub(super) trait Medium {
    /// Does what is new in a command, ends what is not in it any more, and notes it all in the answer.
    fn carry_out(&mut self, command: &DiskCommand, answer: &mut DiskAnswer);

    fn is_gone(&self) -> bool {
        false
    }

    /// Its process ends. A real file system needs none, and is unmounted by who has removed the commands.
    fn leave(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Is the disk that the file says, until it is removed; unmounts it then, if it is one of ours.
///
/// # Errors
/// The commands make no sense, the disk cannot be mounted, or an answer cannot be written.
#[allow(clippy::disallowed_methods, reason = "looking for commands is what this process is for")]
pub fn run_disk(command_file: &Path) -> Result<(), FileError> {
    let first: Option<DiskCommand> = take_command(command_file)?;
    let first = first.ok_or_else(|| FileError::new(command_file, "the file is missing"))?;
    let mut disk = mount(command_file, &first).map_err(|error| FileError::new(&first.directory, error))?;
    let mut answered = DiskAnswer { process: Some(this_process()), ..DiskAnswer::default() };
    let mut next = Some(first);
    while let Some(command) = next {
        if command.serial > answered.serial {
            disk.carry_out(&command, &mut answered);
            answered.serial = command.serial;
            answer(command_file, &answered)?;
        } else if disk.is_gone() {
            return Ok(());
        }
        std::thread::sleep(CHECK_EVERY);
        next = take_command(command_file)?;
    }
    disk.leave().map_err(|error| FileError::new(command_file, error))
}

fn mount(
    command_file: &Path,
    DiskCommand { directory, kind, .. }: &DiskCommand,
) -> io::Result<Box<dyn Medium>> {
    let errors = OpenOptions::new().create(true).append(true).open(errors_file(command_file))?;
    match kind {
        DiskKind::Fuse | DiskKind::Journaled => {
            let disk = Fuse::mount(directory, *kind == DiskKind::Journaled, errors);
            let failed =
                |error: io::Error| format!("cannot mount a file system in user space (FUSE): {error}");
            Ok(Box::new(disk.map_err(|error| io::Error::other(failed(error)))?))
        }
        DiskKind::Ext4 => {
            let failed = |error: io::Error| {
                format!(
                    "cannot mount an ext4: {error} (it takes root outside of a user namespace, mkfs.ext4 and loop devices: `labrys doctor` \
                     tries it; power cuts work without `--disk ext4`, too)"
                )
            };
            let disk = Ext4::mount(command_file, directory);
            Ok(Box::new(disk.map_err(|error| io::Error::other(failed(error)))?))
        }
    }
}
