//! The process that is a disk, at arm's length: started and stopped on a host, and given commands, all by files and commands.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::command::{DiskAct, DiskAnswer, DiskCommand, DiskError, DiskKind, errors_file, image_file};
use crate::files::{answer_file, beside, read, read_json, remove, start_process};
use crate::host::{Host, HostError, ProcessState};
use crate::poll::Patience;

/// Of a real file system: unmounts it, as it stands, or as it comes up if its power is off; puts what is in its image into the
/// directory; and removes the image. Where there is no image, nothing.
const TAKE_IMAGE_AWAY: &str = r#"
set -e
image=$2
[ -e "$image" ] || exit 0
mkdir -p -- "$image.aside"
# As the list of what is mounted has them.
directory=$(readlink -f -- "$1"); aside=$(readlink -f -- "$image.aside")
cut -d' ' -f5 /proc/self/mountinfo | while read -r place; do
    place=$(printf '%b' "$place")
    if [ "$place" = "$directory" ] || [ "$place" = "$aside" ]; then umount -- "$place" || exit 1; fi
done
tries=0
until mount -t ext4 -o loop,nodev,nosuid -- "$image" "$aside"; do
    tries=$((tries + 1))
    [ "$tries" -lt 20 ] || { rmdir -- "$aside"; exit 1; }
    # A loop device may be about to be free.
    sleep 0.1
done
if [ "$(stat -c %d -- "$directory")" = "$(stat -c %d -- "$aside")" ]; then
    umount -- "$aside"
    echo "$directory is still mounted" >&2
    exit 1
fi
find "$directory" -xdev -mindepth 1 -delete
cp -a -- "$aside/." "$directory/"
umount -- "$aside"
rmdir -- "$aside"
rm -f -- "$image"
"#;

/// All that is in it may have to be copied.
const IMAGE_TAKEN_WITHIN: Duration = Duration::from_secs(40);

pub(crate) struct Remote<'a> {
    pub host: &'a dyn Host,
    pub command_file: PathBuf,
}

/// Mounts a disk over `directory` of a host, which is made if it is not there, and waits until it is. It takes commands from
/// `command_file` and lives as long as that. `program` is how its process is started; the file is added to it. A real file system
/// has what is in the directory, but not what is written there later.
///
/// # Errors
/// It could not be mounted; the message has what its process said.
pub fn start_disk(
    host: &dyn Host,
    program: &[String],
    command_file: &Path,
    (directory, kind): (&Path, DiskKind),
    patience: Patience,
) -> Result<(), HostError> {
    let disk = Remote { host, command_file: command_file.to_owned() };
    host.run("mkdir", &["-p", "--", &directory.to_string_lossy()])?;
    remove(host, &answer_file(command_file))?;
    disk.write(&DiskCommand { directory: directory.to_owned(), kind, serial: 1, acts: BTreeMap::new() })?;
    start_process(host, program, command_file)?;
    let patience = kind.patience(patience);
    let begun = patience.wait_for(|| {
        if disk.answer()?.is_some_and(|answer| answer.serial == 1) {
            return Ok::<_, HostError>(Some(Ok(())));
        }
        let said = disk.said()?;
        Ok((!said.is_empty()).then_some(Err(said)))
    })?;
    let why = match begun {
        Some(Ok(())) => return Ok(()),
        Some(Err(said)) => said,
        None => format!("it has not begun within {} ms", patience.settle_ms),
    };
    remove(host, command_file)?;
    // What it may have mounted by now is not in use. Why it could not be is told already.
    let _ = disk.detach(directory);
    Err(failed(host, "mount a disk that can fail", why))
}

/// Unmounts a disk, also one whose process has died. What programs saw on it is in the directory.
pub fn stop_disk(
    host: &dyn Host,
    command_file: &Path,
    directory: &Path,
    patience: Patience,
) -> Result<(), HostError> {
    let disk = Remote { host, command_file: command_file.to_owned() };
    let patience = disk.command()?.map_or(patience, |command| command.kind.patience(patience));
    let is_alive = disk.is_alive()?;
    remove(host, command_file)?;
    if is_alive {
        patience.wait_for(|| Ok::<_, HostError>((!disk.is_alive()?).then_some(())))?;
    }
    disk.detach(directory)?;
    remove(host, &answer_file(command_file))
}

fn failed(host: &dyn Host, command: &str, detail: String) -> HostError {
    HostError::Command { host: host.name().to_owned(), command: command.to_owned(), detail }
}

impl Remote<'_> {
    /// What it is told; `None`: there is no such disk.
    pub fn command(&self) -> Result<Option<DiskCommand>, HostError> {
        read_json(self.host, &self.command_file)
    }

    /// The processes in which the fault has caused an error.
    pub fn met(&self, fault_id: u64) -> Result<BTreeSet<i32>, HostError> {
        let content = read(self.host, &errors_file(&self.command_file))?.unwrap_or_default();
        let lines = content.split(|byte| *byte == b'\n');
        let errors = lines.filter_map(|line| serde_json::from_slice::<DiskError>(line).ok());
        Ok(errors.filter(|error| error.fault_id == fault_id).map(|error| error.pid).collect())
    }

    pub fn answer(&self) -> Result<Option<DiskAnswer>, HostError> {
        read_json(self.host, &answer_file(&self.command_file))
    }

    /// Changes its commands, and waits until they are carried out: what it answers. `None` if there is no such disk, or it has
    /// died.
    pub fn change_acts(
        &self,
        patience: Patience,
        change: impl FnOnce(&mut BTreeMap<u64, DiskAct>),
    ) -> Result<Option<DiskAnswer>, HostError> {
        let Some(mut command) = self.command()? else { return Ok(None) };
        change(&mut command.acts);
        command.serial += 1;
        self.write(&command)?;
        let patience = command.kind.patience(patience);
        let answer = patience.wait_for(|| {
            if let Some(answer) = self.answer()?.filter(|answer| answer.serial == command.serial) {
                return Ok(Some(Some(answer)));
            }
            Ok::<_, HostError>((!self.is_alive()?).then_some(None))
        })?;
        answer.ok_or_else(|| {
            let why = format!("it has not run its commands within {} ms", patience.settle_ms);
            failed(self.host, "send commands to its disk", why)
        })
    }

    pub fn is_alive(&self) -> Result<bool, HostError> {
        let Some(process) = self.answer()?.and_then(|answer| answer.process) else { return Ok(false) };
        Ok(self.host.process_state(process)? != ProcessState::Gone)
    }

    /// Takes away what is mounted over a directory, whatever has become of the process behind it; what programs saw on it is in
    /// the directory then. Can be done again where it was interrupted.
    pub fn detach(&self, directory: &Path) -> Result<(), HostError> {
        let (mount_point, image) = (directory.to_string_lossy(), image_file(&self.command_file));
        let (image, script) = (image.to_string_lossy(), TAKE_IMAGE_AWAY);
        let taken =
            self.host.run_within(IMAGE_TAKEN_WITHIN, "sh", &["-c", script, "sh", &mount_point, &image]);
        taken.map_err(|error| match error {
            // Without the whole script.
            HostError::Command { detail, .. } => {
                let detail = format!("{detail}; the data of its node is in {image}");
                failed(self.host, "take an ext4 away", detail)
            }
            error => error,
        })?;
        let script = "grep -q ' labrys-disk ' /proc/self/mountinfo || exit 0; cut -d' ' -f5 /proc/self/mountinfo | while read -r m; do [ \"$(printf '%b' \"$m\")\" = \"$1\" ] && umount -l -- \"$1\"; done; exit 0";
        self.host.run("sh", &["-c", script, "sh", &directory.to_string_lossy()])?;
        Ok(())
    }

    fn said(&self) -> Result<String, HostError> {
        let said = read(self.host, &beside(&self.command_file, ".log"))?.unwrap_or_default();
        Ok(String::from_utf8_lossy(&said).trim().to_owned())
    }

    fn write(&self, command: &DiskCommand) -> Result<(), HostError> {
        let text = serde_json::to_vec(command)
            .map_err(|error| failed(self.host, "send commands to its disk", error.to_string()))?;
        self.host.write_file(&self.command_file, &text)
    }
}
