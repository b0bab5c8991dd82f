//! [`launch()`]: enters a container and executes a program in it.
//!
//! The process gets its own mount, UTS and user namespaces. It stays in the network namespace of
//! its node, and in the PID namespace of the test, where faults find it like any other daemon. Its
//! user namespace is created last, so it has no privileges over its mounts or its network: it can
//! neither make a mount writable nor undo a partition.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use labrys_sort::SharedSort as _;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{fchdir, getegid, geteuid, pivot_root};
use rustix::fs::{FileType, Mode, OFlags, fstat, openat, symlinkat};

use super::container::{Container, Launcher, Mount, hosts_file, volume_name};
use super::machine;
use super::root::{Root, open_path, path_of};

/// The exit code of a launcher that could not enter its container, as in Docker.
pub const LAUNCH_FAILED: u8 = 125;

/// The file that a launcher leaves among the results of a command that it could not execute. The
/// exit code cannot tell that, since the command may have any.
pub const EXEC_FAILED: &str = "labrys-exec-failed";

const DEVICES: [&str; 5] = ["/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom"];

const DEVICE_LINKS: [(&str, &str); 4] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
];

const NONE: Option<&str> = None;

/// Replaces this process, which must have only one thread, by a program in the launcher's
/// container.
///
/// Returns only on failure, with an exit code and the error. The code is [`LAUNCH_FAILED`] if the
/// container cannot be entered. As in a shell, it is 127 if the program is not found, and 126 if it
/// cannot be executed for another reason.
pub fn launch(launcher: &Path, arguments: &[OsString]) -> (u8, anyhow::Error) {
    let container = Container::read(launcher).map(with_output_directory);
    let mut command = match container.and_then(|container| enter(&container, arguments)) {
        Ok(command) => command,
        Err(error) => return (LAUNCH_FAILED, error.context("cannot enter the image")),
    };
    let results = std::env::var_os("LABRYS_HISTORIES");
    let error = command.exec();
    if let Some(results) = results {
        // Without the file, the command counts as failed.
        let _ = File::create_new(Path::new(&results).join(EXEC_FAILED));
    }
    let code = if error.kind() == ErrorKind::NotFound { 127 } else { 126 };
    (code, anyhow!("cannot execute `{}` in the image: {error}", command.get_program().display()))
}

/// Passes on the variables that tell a command of the workload where its results go, and lets it
/// write there.
fn with_output_directory(mut container: Container) -> Container {
    for name in ["ANTITHESIS_OUTPUT_DIR", "ANTITHESIS_SDK_LOCAL_OUTPUT", "LABRYS_HISTORIES"] {
        let Some(path) = std::env::var(name)
            .ok()
            .filter(|path| Path::new(path).starts_with(&container.directory))
        else {
            continue;
        };
        if Path::new(&path).is_dir() {
            container.mounts.push(Mount::in_place(&path, true));
        }
        container.environment.insert(name.to_owned(), path);
    }
    container
}

/// Enters the container, and returns the command to execute there.
fn enter(container: &Container, arguments: &[OsString]) -> Result<Command> {
    let mut words = container.command.iter().map(OsString::from).chain(arguments.iter().cloned());
    let mut command =
        Command::new(words.next().context("it has no command. Add `start` to the description")?);
    command.args(words).env_clear().envs(&container.environment);
    if container.launcher != Launcher::Exec {
        // A fault may have emptied the data directory.
        container.create_volumes()?;
    }
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS).context("unshare")?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)
        .context("making the mounts private")?;
    set_host_name(&container.host_name).context("setting the host name")?;
    let root = Root::new(&container.state("root"))?;
    mount_all(container, &root)?;
    root.create(&container.working_directory, true).context("the working directory")?;
    // `become_user` writes to `/proc/self`. Open it now, because the container's `/proc` is
    // read-only.
    let process = open_path(Path::new("/proc/self"))?;
    fchdir(&root.0).and_then(|()| pivot_root(".", ".")).context("pivot_root")?;
    umount2(".", MntFlags::MNT_DETACH).context("detaching the machine's files")?;
    std::env::set_current_dir(Path::new("/").join(&container.working_directory))
        .context("the working directory")?;
    become_user(container, &process).context("creating a user namespace")?;
    close_inherited_files().context("closing inherited descriptors; this needs Linux 5.11")?;
    if FileType::from_raw_mode(fstat(io::stdin())?.st_mode) == FileType::CharacterDevice {
        // Replace the inherited descriptor: through it, root in the container could change the
        // permissions of the machine's device.
        command.stdin(File::open("/dev/null")?);
    }
    Ok(command)
}

fn mount_all(container: &Container, root: &Root) -> Result<()> {
    let at = |source, target: &Path, is_writable| Mount {
        source,
        target: target.to_owned(),
        is_writable,
    };
    let mut mounts = vec![
        Mount::in_place("/proc", false),
        at(container.state("shm"), Path::new("/dev/shm"), true),
        at(hosts_file(), Path::new("/etc/hosts"), false),
        Mount::in_place(&container.directory, false),
        Mount::in_place(&container.data, true),
    ];
    // If the data directory is on a fault-injecting disk, hide the files that back that disk under
    // an empty directory.
    let disk = container.data.parent().filter(|parent| *parent != container.directory);
    mounts.extend(disk.map(|disk| at(container.state("cover"), disk, true)));
    mounts.extend(DEVICES.map(|device| Mount::in_place(device, false)));
    let clock = Path::new(labrys_simulator::CLOCK_FILE);
    if clock.exists() {
        mounts.push(Mount::in_place(clock, true));
    }
    let copies = container.copy_layers();
    mounts.extend(copies.map(|(layer, target, _)| at(layer.join("root"), target, true)));
    mounts.extend(container.mounts.iter().cloned());
    let mut opened = Vec::new();
    for Mount { source, target, is_writable } in mounts {
        opened.push((
            open_path(&source).with_context(|| source.display().to_string())?,
            target,
            is_writable,
        ));
    }
    let data = Root::new(&container.data)?;
    for volume in &container.volumes {
        let source = data
            .open(Path::new(&volume_name(volume)))
            .with_context(|| format!("the volume {volume}"))?;
        opened.push((source, Path::new("/").join(volume), true));
    }
    if container.has_files_of_machine {
        let mut targets: Vec<_> = opened.iter().map(|(_, target, _)| target.clone()).collect();
        targets.push(Path::new("/").join(&container.working_directory));
        machine::mount_files(container, root, &targets).context("mounting the machine's files")?;
    }
    // Mount a parent directory before the mounts below it, which it would otherwise hide.
    opened.shared_sort_by_key(|(_, target, _)| target.components().count());
    // Ignore a failure to mount `/sys`. If Labrys itself runs in a container whose `/sys` is partly
    // masked, the kernel refuses.
    if let Ok(sys) = root
        .create(Path::new("/sys"), true)
        .map_err(anyhow::Error::from)
        .and_then(|sys| below(root, sys))
    {
        let flags =
            MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        let _ = mount(Some("sysfs"), &path_of(&sys), Some("sysfs"), flags, NONE);
    }
    for (source, target, is_writable) in opened {
        bind(container, root, &source, &target, is_writable)
            .with_context(|| format!("mounting {}", target.display()))?;
    }
    let devices = root.open(Path::new("/dev"))?;
    for (name, target) in DEVICE_LINKS {
        // Ignore errors: the link already exists from the second start on.
        let _ = symlinkat(target, &devices, name);
    }
    Ok(())
}

/// Mounts `source` at `target` in the container. The mount is created and given its flags at a
/// staging path that the container cannot rename, and is then moved to `target`.
fn bind(
    container: &Container,
    root: &Root,
    source: &OwnedFd,
    target: &Path,
    is_writable: bool,
) -> Result<()> {
    let is_directory = path_of(source).is_dir();
    let target = below(root, root.create(target, is_directory)?)?;
    let staged = container.state(if is_directory { "staged-directory" } else { "staged-file" });
    mount(Some(&path_of(source)), &staged, NONE, MsFlags::MS_BIND, NONE)?;
    if !is_writable {
        make_read_only(&staged)?;
    }
    Ok(mount(Some(&staged), &path_of(&target), NONE, MsFlags::MS_MOVE, NONE)?)
}

/// Makes a bind mount read-only.
pub(super) fn make_read_only(path: &Path) -> nix::Result<()> {
    const KEPT: [(FsFlags, MsFlags); 3] = [
        (FsFlags::ST_NOSUID, MsFlags::MS_NOSUID),
        (FsFlags::ST_NODEV, MsFlags::MS_NODEV),
        (FsFlags::ST_NOEXEC, MsFlags::MS_NOEXEC),
    ];
    // Keep the flags in `KEPT`, because a remount in a user namespace is not allowed to clear them.
    let old = statvfs(path)?.flags();
    let kept = KEPT.into_iter().filter(|(flag, _)| old.contains(*flag)).map(|(_, flag)| flag);
    let flags =
        kept.collect::<MsFlags>() | MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
    mount(NONE, path, NONE, flags, NONE)
}

/// Returns `target`, or an error if it is the container's root directory, which must not be used as
/// a mount point.
fn below(root: &Root, target: OwnedFd) -> Result<OwnedFd> {
    let identity = |file| fstat(file).map(|status| (status.st_dev, status.st_ino));
    ensure!(identity(&target)? != identity(&root.0)?, "it is the root directory");
    Ok(target)
}

/// Enters a user namespace whose only user is the container's. `process` is this process's
/// directory in a writable `/proc`.
fn become_user(container: &Container, process: &OwnedFd) -> io::Result<()> {
    let files = [
        ("setgroups", "deny".to_owned()),
        ("uid_map", format!("{} {} 1", container.user.uid, geteuid())),
        ("gid_map", format!("{} {} 1", container.user.gid, getegid())),
    ];
    unshare(CloneFlags::CLONE_NEWUSER)?;
    files.iter().try_for_each(|(name, content)| {
        let file = openat(process, *name, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
        fs::File::from(file).write_all(content.as_bytes())
    })
}

/// Closes all descriptors but the standard ones at the next exec. Whoever started Labrys may have
/// left some open.
#[allow(unsafe_code, reason = "close_range(2) has no safe wrapper")]
fn close_inherited_files() -> nix::Result<()> {
    use nix::libc::{CLOSE_RANGE_CLOEXEC, SYS_close_range, syscall};
    // SAFETY: the call touches no memory, and closes nothing yet.
    nix::errno::Errno::result(unsafe { syscall(SYS_close_range, 3, u32::MAX, CLOSE_RANGE_CLOEXEC) })
        .map(drop)
}

#[allow(
    unsafe_code,
    reason = "the safe wrappers need a feature of nix or rustix for this one call"
)]
fn set_host_name(name: &str) -> nix::Result<()> {
    // SAFETY: the pointer and the length describe a live string, which the kernel only reads.
    nix::errno::Errno::result(unsafe { nix::libc::sethostname(name.as_ptr().cast(), name.len()) })
        .map(drop)
}
