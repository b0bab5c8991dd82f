//! The client of the disk process: starts, controls and stops it through files and commands on a
//! [`Host`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use labrys_faults::types::DiskKind;
use labrys_host::{Host, HostError};
use labrys_simulator::control::{Request, request};
use labrys_sort::InsertAll as _;

use super::command::{
    DiskAction, DiskCommand, DiskError, DiskResponse, Layout, errors_file, image_file,
    store_directory, syncs_socket,
};
use crate::files::{answer_file, read, read_json, remove, start_process, with_suffix};
use crate::poll::Timeouts;

/// Unmounts an ext4 disk, copies the image's content into the directory, and removes the image. If
/// the power is off, the journal is replayed before the copy is made. Does nothing if there is no
/// image.
const UNPACK_IMAGE: &str = r#"
set -e
image=$2
[ -e "$image" ] || exit 0
mkdir -p -- "$image.aside"
# Canonical paths, as in mountinfo.
directory=$(readlink -f -- "$1"); aside=$(readlink -f -- "$image.aside")
cut -d' ' -f5 /proc/self/mountinfo | while read -r place; do
    place=$(printf '%b' "$place")
    if [ "$place" = "$directory" ] || [ "$place" = "$aside" ]; then umount -- "$place" || exit 1; fi
done
tries=0
until mount -t ext4 -o loop,nodev,nosuid -- "$image" "$aside"; do
    tries=$((tries + 1))
    [ "$tries" -lt 20 ] || { rmdir -- "$aside"; exit 1; }
    # The loop device may not have been released yet.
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

/// Timeout of `UNPACK_IMAGE`, which may copy the whole image.
const UNPACK_TIMEOUT: Duration = Duration::from_secs(40);

pub(crate) struct DiskClient<'a> {
    pub host: &'a dyn Host,
    pub command_file: PathBuf,
}

/// Mounts a disk over `directory` on a host, creating the directory if necessary, and waits until
/// it is ready.
///
/// `program` is the command line of the disk process; `command_file` is appended to it. The process
/// runs until that file is removed. An ext4 disk starts with a copy of the directory's current
/// content.
///
/// # Errors
/// The disk could not be mounted. The message includes the output of the disk process.
pub fn start_disk(
    host: &dyn Host,
    program: &[String],
    command_file: &Path,
    (directory, kind): (&Path, DiskKind),
    timeouts: Timeouts,
) -> Result<(), HostError> {
    let disk = DiskClient { host, command_file: command_file.to_owned() };
    host.run("mkdir", &["-p", "--", &directory.to_string_lossy()])?;
    remove(host, &answer_file(command_file))?;
    let is_supervised = host.is_supervised();
    disk.write(&DiskCommand {
        directory: directory.to_owned(),
        kind,
        is_supervised,
        serial: 1,
        acts: BTreeMap::new(),
        layout: None,
    })?;
    if is_supervised {
        let command = [program, &[command_file.to_string_lossy().into_owned()]].concat();
        disk.ask_supervisor(&Request::StartDevice {
            command,
            output: with_suffix(command_file, ".log"),
        })?;
    } else {
        start_process(host, program, command_file)?;
    }
    let timeouts = timeouts.for_start();
    let started = timeouts.wait_for(|| {
        if disk.answer()?.is_some_and(|answer| answer.serial == 1) {
            return Ok::<_, HostError>(Some(Ok(())));
        }
        let error_output = disk.error_output()?;
        Ok((!error_output.is_empty()).then_some(Err(error_output)))
    })?;
    let why = match started {
        Some(Ok(())) => return Ok(()),
        Some(Err(error_output)) => error_output,
        None => format!("the disk process did not start within {} ms", timeouts.settle_ms),
    };
    remove(host, command_file)?;
    // Best-effort cleanup; the mount error is the one to report.
    let _ = disk.detach(directory);
    Err(disk.error("mount the fault-injecting disk", why))
}

/// Tells a disk that its node is set up, and where the node keeps what. Call it once, before the
/// node starts.
pub fn describe_disk(
    host: &dyn Host,
    command_file: &Path,
    layout: Layout,
    timeouts: Timeouts,
) -> Result<(), HostError> {
    let disk = DiskClient { host, command_file: command_file.to_owned() };
    match disk.change_command(timeouts.for_start(), |command| command.layout = Some(layout))? {
        Some(_) => Ok(()),
        None => Err(disk.error("send a command to the disk", "its process has died")),
    }
}

/// Unmounts a disk, even if its process has died. The visible content remains in the directory.
pub fn stop_disk(
    host: &dyn Host,
    command_file: &Path,
    directory: &Path,
    timeouts: Timeouts,
) -> Result<(), HostError> {
    let disk = DiskClient { host, command_file: command_file.to_owned() };
    let timeouts = disk.command()?.map_or(timeouts, |command| timeouts_for(command.kind, timeouts));
    let is_alive = disk.is_alive()?;
    remove(host, command_file)?;
    disk.wake()?;
    if is_alive {
        timeouts.wait_for(|| Ok::<_, HostError>((!disk.is_alive()?).then_some(())))?;
    }
    disk.detach(directory)?;
    remove(host, &answer_file(command_file))
}

impl DiskClient<'_> {
    /// Reads the current command; `None` if there is no disk.
    pub fn command(&self) -> Result<Option<DiskCommand>, HostError> {
        read_json(self.host, &self.command_file)
    }

    /// Returns the pids of the processes that the fault has hit.
    pub fn hit_pids(&self, fault_id: u64) -> Result<BTreeSet<i32>, HostError> {
        let content = read(self.host, &errors_file(&self.command_file))?.unwrap_or_default();
        let lines = content.split(|byte| *byte == b'\n');
        let errors = lines.filter_map(|line| serde_json::from_slice::<DiskError>(line).ok());
        Ok(errors.filter(|error| error.fault_id == fault_id).map(|error| error.pid).insert_all())
    }

    pub fn answer(&self) -> Result<Option<DiskResponse>, HostError> {
        read_json(self.host, &answer_file(&self.command_file))
    }

    /// Updates the actions and waits for the response. Returns `None` if there is no disk or its
    /// process has died.
    pub fn change_actions(
        &self,
        timeouts: Timeouts,
        change: impl FnOnce(&mut BTreeMap<u64, DiskAction>),
    ) -> Result<Option<DiskResponse>, HostError> {
        self.change_command(timeouts, |command| change(&mut command.acts))
    }

    fn change_command(
        &self,
        timeouts: Timeouts,
        change: impl FnOnce(&mut DiskCommand),
    ) -> Result<Option<DiskResponse>, HostError> {
        let Some(mut command) = self.command()? else { return Ok(None) };
        change(&mut command);
        command.serial += 1;
        self.write(&command)?;
        let timeouts = timeouts_for(command.kind, timeouts);
        let answer = timeouts.wait_for(|| {
            if let Some(answer) = self.answer()?.filter(|answer| answer.serial == command.serial) {
                return Ok(Some(Some(answer)));
            }
            Ok::<_, HostError>((!self.is_alive()?).then_some(None))
        })?;
        answer.ok_or_else(|| {
            let why = format!("no response within {} ms", timeouts.settle_ms);
            self.error("send a command to the disk", why)
        })
    }

    pub fn is_alive(&self) -> Result<bool, HostError> {
        let Some(process) = self.answer()?.and_then(|answer| answer.process) else {
            return Ok(false);
        };
        Ok(!self.host.is_gone(process)?)
    }

    /// Unmounts the disk regardless of the state of its process, leaving the visible content in the
    /// directory. Idempotent.
    pub fn detach(&self, directory: &Path) -> Result<(), HostError> {
        let mount_point = directory.to_string_lossy();
        let image = image_file(&self.command_file);
        let image = image.to_string_lossy();
        let unpacked = self.host.run_within(
            UNPACK_TIMEOUT,
            "sh",
            &["-c", UNPACK_IMAGE, "sh", &mount_point, &image],
        );
        unpacked.map_err(|error| match error {
            // Omit the script from the message.
            HostError::Command { detail, .. } => {
                let detail = format!("{detail}; the node's data is in {image}");
                self.error("unmount ext4", detail)
            }
            error => error,
        })?;
        let script = "grep -q ' labrys-disk ' /proc/self/mountinfo || exit 0; cut -d' ' -f5 \
            /proc/self/mountinfo | while read -r m; do [ \"$(printf '%b' \"$m\")\" = \"$1\" ] && \
            umount -l -- \"$1\"; done; exit 0";
        self.host.run("sh", &["-c", script, "sh", &mount_point])?;
        let store = store_directory(&self.command_file);
        let socket = syncs_socket(&self.command_file);
        self.host.run("rm", &["-rf", "--", &store.to_string_lossy(), &socket.to_string_lossy()])?;
        Ok(())
    }

    fn error(&self, command: &str, detail: impl ToString) -> HostError {
        HostError::command(self.host.name(), command, detail)
    }

    fn error_output(&self) -> Result<String, HostError> {
        let error_output =
            read(self.host, &with_suffix(&self.command_file, ".log"))?.unwrap_or_default();
        Ok(String::from_utf8_lossy(&error_output).trim().to_owned())
    }

    fn write(&self, command: &DiskCommand) -> Result<(), HostError> {
        let text = serde_json::to_vec(command)
            .map_err(|error| self.error("send a command to the disk", error))?;
        self.host.write_file(&self.command_file, &text)?;
        self.wake()
    }

    /// Makes a device of the supervisor read its command file now. Other disks poll it.
    fn wake(&self) -> Result<(), HostError> {
        if self.host.is_supervised() { self.ask_supervisor(&Request::Tick) } else { Ok(()) }
    }

    fn ask_supervisor(&self, what: &Request) -> Result<(), HostError> {
        request(what).map(drop).map_err(|error| self.error("control the disk", error))
    }
}

/// Scales the timeouts. ext4 takes longer, because mkfs, mount and umount wait for the machine's
/// own disk.
fn timeouts_for(kind: DiskKind, timeouts: Timeouts) -> Timeouts {
    match kind {
        DiskKind::Fuse | DiskKind::Journaled => timeouts,
        DiskKind::Ext4 => Timeouts { settle_ms: timeouts.settle_ms.saturating_mul(3), ..timeouts },
    }
}
