//! The namespaces and the file system of a run.
//!
//! Programs see the machine's files read-only, and write to file systems in memory that start
//! empty. Process IDs, paths and the order of directory entries are thus the same in every run. The
//! tracer is PID 1, so the kernel kills everything inside when it ends.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use labrys_sort::SharedSort as _;
use rand::RngExt as _;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{
    CWD, FileType, Mode, OFlags, ResolveFlags, SeekFrom, fstat, mknodat, openat2, seek,
};
use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MoveMountFlags, OpenTreeFlags, mount, mount_bind, move_mount, open_tree,
};
use rustix::process::{
    PidfdFlags, Resource, Rlimit, Signal, getpid, getrlimit, pidfd_open, setrlimit,
};
use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};
use serde::Serialize;
use serde::de::DeserializeOwned;
use walkdir::WalkDir;
use walkdir::os::unix::MetadataExt as _;

use super::mirror::{Mirror, OnlineChecker};
use super::overlays::Overlays;
use super::sys;
use crate::error::Doing;
use crate::{Config, DIRECTORY, Error, OUTPUT, places};

/// The directories that are replaced with empty ones. `/sys` describes the host.
pub const REPLACED: [&str; 5] = ["/tmp", "/var/tmp", "/run", "/dev/shm", "/sys"];

/// The byte with which init asks its parent to inspect the stopped run. The parent echoes it when
/// done. No JSON result begins with it.
const INSPECT: [u8; 1] = [0];

/// How programs see the machine's files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Files {
    /// Read-only, and without those in [`REPLACED`], which would keep a run from replaying.
    Simulated,
    /// As [`Overlays`].
    Real,
}

/// Runs `body` as PID 1 of new namespaces, in a copy of the configured directory.
///
/// `body` gets a callback that it may call once. The callback blocks while this process runs
/// `inspector` with the path of the mount namespace.
pub fn run_as_init<T: Serialize + DeserializeOwned>(
    config: &Config,
    files: Files,
    body: impl FnOnce(Mirror, &dyn Fn() -> io::Result<()>) -> Result<T, Error>,
    inspector: impl FnOnce(&Path),
) -> Result<T, Error> {
    let online_checker = config
        .online_checker
        .as_ref()
        .map(OnlineChecker::open)
        .transpose()
        .doing("opening the pipes to the checker")?;
    sys::catch_interrupts().doing("catching signals")?;
    enter_namespaces()
        .doing("creating namespaces (`labrys doctor` checks whether this machine allows them)")?;
    let (mut reader, writer) = UnixStream::pair().doing("creating a socket")?;
    let parent = pidfd_open(getpid(), PidfdFlags::empty()).doing("opening a pidfd")?;
    let init = move || {
        let await_inspection =
            || (&writer).write_all(&INSPECT).and_then(|()| (&writer).read_exact(&mut [0]));
        let body = |mirror| body(mirror, &await_inspection);
        let result = die_with_parent(&parent)
            .doing("starting")
            .and_then(|()| in_sandbox(config, files, online_checker, body));
        // This fails only if the parent is gone.
        let _ = (&writer).write_all(&serde_json::to_vec(&result).expect("the result has no map"));
    };
    let init = sys::fork(init).doing("forking")?;
    let interval = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
    while matches!(
        poll(&mut [PollFd::new(&reader, PollFlags::IN)], Some(&interval)),
        Ok(0) | Err(Errno::INTR)
    ) {
        if sys::take_interrupt() {
            sys::kill(init, None, libc::SIGTERM).doing("passing on a signal")?;
        }
    }
    let mut report = Vec::new();
    (&reader).take(1).read_to_end(&mut report).doing("reading the tracer's result")?;
    if report == INSPECT {
        inspector(Path::new(&format!("/proc/{init}/ns/mnt")));
        reader.write_all(&std::mem::take(&mut report)).doing("ending the inspection")?;
    }
    reader.read_to_end(&mut report).doing("reading the tracer's result")?;
    // When init has been reaped, no process of the run is left.
    let ended =
        rustix::io::retry_on_intr(|| sys::wait(None, true)).doing("waiting for the tracer")?;
    serde_json::from_slice(&report)
        .map_err(|_| format!("it died: {ended:?}"))
        .doing("running the tracer")?
}

/// Enters all new namespaces but that of mounts. Root gets a user namespace too, so that a run is
/// the same for every user.
fn enter_namespaces() -> io::Result<()> {
    let user = rustix::process::geteuid().as_raw();
    let group = rustix::process::getegid().as_raw();
    let others = libc::CLONE_NEWPID | libc::CLONE_NEWNET | libc::CLONE_NEWIPC | libc::CLONE_NEWUTS;
    sys::unshare(libc::CLONE_NEWUSER | others)?;
    std::fs::write("/proc/self/setgroups", "deny")?;
    std::fs::write("/proc/self/uid_map", format!("0 {user} 1"))?;
    std::fs::write("/proc/self/gid_map", format!("0 {group} 1"))?;
    Ok(rustix::system::sethostname(b"localhost")?)
}

/// Asks to be killed when the parent dies. Fails if it already has.
fn die_with_parent(parent: &OwnedFd) -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    let has_died = poll(&mut [PollFd::new(parent, PollFlags::IN)], Some(&Timespec::default()))? > 0;
    if has_died { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
}

fn in_sandbox<T>(
    config: &Config,
    files: Files,
    online_checker: Option<OnlineChecker>,
    body: impl FnOnce(Mirror) -> Result<T, Error>,
) -> Result<T, Error> {
    // This descriptor belongs to the old mount namespace, where the directory stays writable.
    let directory =
        File::open(&config.directory).doing(&format!("opening {}", config.directory.display()))?;
    let outside = link_of(&directory).join(".");
    rustix::process::setsid().doing("starting a session")?;
    sys::unshare(libc::CLONE_NEWNS).doing("creating a mount namespace")?;
    for (substitute, file) in &config.probes.substitutes {
        mount_bind(substitute, file).doing(&format!("replacing {}", file.display()))?;
    }
    for directory in config.hidden.iter().filter(|path| path.is_dir() && !path.is_symlink()) {
        match mount("tmpfs", directory, "tmpfs", MountFlags::RDONLY, None) {
            // It may be another run's, which has been removed just now.
            Err(Errno::NOENT) => {}
            mounted => mounted.doing(&format!("hiding {}", directory.display()))?,
        }
    }
    let overlays = (files == Files::Real).then(|| Overlays::open(config));
    let views = Views::of(config);
    mount_file_systems(config, &views)
        .doing("mounting the file systems (Linux 5.12 or later is needed)")?;
    if let Some(overlays) = overlays {
        overlays.mount();
        views.show_overlays();
    }
    // An overlay that came later would show Go the results of tests again.
    mount_caches(config).doing("mounting the caches")?;
    set_limits().doing("setting resource limits")?;
    copy_tree(&outside, Path::new(DIRECTORY)).doing("copying the directory in")?;
    let result = body(Mirror::new(&config.mirrored, &outside, online_checker));
    // The remaining processes are stopped, so no file changes any more.
    let copied = mask_secrets(config).doing("masking secrets").and_then(|()| {
        copy_tree(Path::new(DIRECTORY), &outside).doing("copying the directory out")
    });
    reap_all();
    result.and_then(|summary| copied.map(|()| summary))
}

/// Masks what programs have written to the directory, before it leaves the memory. The files at its
/// top and the mirrored ones are the first program's own, which writes no secrets there.
fn mask_secrets(config: &Config) -> io::Result<()> {
    let directory = Path::new(DIRECTORY);
    labrys_sanitize::secrets::mask_files(directory, |file| {
        file.parent() == Some(directory)
            || config.mirrored.iter().any(|name| directory.join(name) == file)
    })
}

/// Kills and reaps the remaining processes. The kernel would do so too, but without adding their
/// CPU time to `RUSAGE_CHILDREN`.
pub fn reap_all() {
    assert!(getpid().is_init(), "-1 must mean only the processes of the run");
    if sys::kill(-1, None, libc::SIGKILL).is_ok() {
        while rustix::io::retry_on_intr(|| sys::wait(None, true)).is_ok() {}
    }
}

/// Returns the command of the configured program.
pub fn first_command(config: &Config) -> io::Result<Command> {
    // The child could not report a failed exec: its `write` stops for a tracer that does not follow
    // it yet.
    rustix::fs::access(&config.program, rustix::fs::Access::EXEC_OK)?;
    let output =
        File::options().create(true).append(true).open(Path::new(DIRECTORY).join(OUTPUT))?;
    const INPUT: &str = "/run/labrys-input";
    std::fs::write(INPUT, &config.input)?;
    let input = File::open(INPUT)?;
    std::fs::remove_file(INPUT)?;
    let mut command = Command::new(&config.program);
    command.args(&config.arguments).env_clear().envs(config.environment.iter().cloned());
    command.current_dir(DIRECTORY).stdin(input).stdout(output.try_clone()?).stderr(output);
    Ok(command)
}

/// Returns the link in `/proc` to an open file of this process.
pub fn link_of(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Returns an `O_PATH` descriptor of `path`, as a process with this `root` sees it. Neither links
/// nor `..` lead out of `root`.
pub fn open_in_root(root: &Path, path: &Path) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let root = rustix::fs::open(root, flags, Mode::empty())?;
    loop {
        match openat2(
            &root,
            path,
            flags,
            Mode::empty(),
            ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
        ) {
            // Something on the machine was renamed or mounted during the lookup.
            Err(Errno::AGAIN) => {}
            opened => return opened,
        }
    }
}

/// Opens a file of [`open_in_root`] for reading, if it is a regular one.
pub fn open_file_in_root(root: &Path, path: &Path) -> Option<File> {
    let handle = open_in_root(root, path).ok()?;
    let link = link_of(&handle);
    if link.is_file() { File::open(link).ok() } else { None }
}

fn is_replaced(path: &Path) -> bool {
    REPLACED.iter().any(|top| path.starts_with(top))
}

/// The host files that appear in the replaced directories, as maps from sandbox path to host path.
#[derive(Default)]
struct Views {
    mounts: BTreeMap<PathBuf, PathBuf>,
    links: BTreeMap<PathBuf, PathBuf>,
}

impl Views {
    fn of(config: &Config) -> Views {
        let mut hidden: Vec<&PathBuf> = config.visible.iter().chain([&config.program]).collect();
        hidden.retain(|path| path.parent().is_some_and(is_replaced) && path.exists());
        // A directory then comes before its content.
        hidden.shared_sort();
        hidden.dedup_by(|path, earlier| path.starts_with(earlier));
        let mut views = Views { mounts: config.moved.clone(), ..Views::default() };
        views.mounts.extend(hidden.into_iter().map(|path| (path.clone(), path.clone())));
        if let Some(here) = &config.here {
            views.mounts.insert(places::HERE.into(), here.clone());
            views.links.insert(places::ORIGIN.into(), here.clone());
            views.add_ancestors(here, &config.visible);
        }
        for (number, real) in config.caches.values().enumerate() {
            views.mounts.insert(format!("{}/lower", layers_of_cache(number)).into(), real.clone());
        }
        views.mounts.retain(|_, real| real.exists());
        views
    }

    /// Makes the user's files at their fixed paths as writable as they are at their real ones.
    fn show_overlays(&self) {
        let ancestors = Path::new(places::MOVED).join("_");
        for (inside, real) in self.mounts.iter().filter(|(path, _)| path.starts_with(&ancestors)) {
            // A file that has got no overlay stays as in the simulator.
            let _ = rustix::mount::mount_bind_recursive(real, inside);
        }
    }

    /// Adds the entries of the ancestors of the user's directory. An entry that the run is not
    /// known to need gets a symbolic link instead of a mount, because it may be on a file server.
    fn add_ancestors(&mut self, here: &Path, visible: &[PathBuf]) {
        let checkout = places::checkout(here);
        for (ancestor, fixed) in places::levels(here).skip(1) {
            for entry in std::fs::read_dir(ancestor).into_iter().flatten().flatten() {
                let real = entry.path();
                let inside = fixed.join(entry.file_name());
                if Path::new(places::HERE).starts_with(&inside) || inside == Path::new(places::COPY)
                {
                    continue;
                }
                let is_needed = visible.iter().any(|path| {
                    path.starts_with(&real)
                        || real.starts_with(path) && path.parent().is_some_and(is_replaced)
                });
                if real.starts_with(checkout) || is_needed && !here.starts_with(&real) {
                    self.mounts.insert(inside, real);
                } else if is_needed || !is_replaced(ancestor) {
                    self.links.insert(inside, real);
                }
            }
        }
    }
}

fn mount_file_systems(config: &Config, views: &Views) -> io::Result<()> {
    sys::make_mounts_read_only()?;
    let whole_copy = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_RECURSIVE;
    // A file may have been removed just now.
    let trees = views
        .mounts
        .iter()
        .map(|(inside, real)| open_tree(CWD, real, whole_copy).map(|tree| (inside, tree)));
    let trees =
        trees.filter(|tree| !matches!(tree, Err(Errno::NOENT))).collect::<Result<Vec<_>, _>>()?;

    let originals = config.copied.iter().filter_map(|path| Some((path, File::open(path).ok()?)));
    let originals: Vec<_> = originals.collect();

    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    mount("proc", "/proc", "proc", flags | MountFlags::NOEXEC, None)?;
    for directory in REPLACED.into_iter().filter(|directory| Path::new(directory).is_dir()) {
        mount("tmpfs", directory, "tmpfs", flags | MountFlags::NOATIME, c"mode=1777")?;
    }
    rustix::process::umask(Mode::from_raw_mode(0o022));
    for (path, tree) in trees {
        if FileType::from_raw_mode(fstat(&tree)?.st_mode).is_dir() {
            std::fs::create_dir_all(path)?;
        } else {
            path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            File::create(path)?;
        }
        move_mount(tree, "", CWD, path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    }
    // A mount may show one already.
    for (path, original) in originals.iter().filter(|(path, _)| !path.exists()) {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        std::fs::copy(link_of(original), path)?;
    }
    views.links.iter().try_for_each(|(inside, real)| std::os::unix::fs::symlink(real, inside))?;
    if let Some(here) = &config.here {
        mount_copy(here, config)?;
    }
    let count = processors(config);
    (0..count)
        .try_for_each(|cpu| std::fs::create_dir_all(format!("/sys/devices/system/cpu/cpu{cpu}")))?;
    let list = if count == 1 { "0\n".to_owned() } else { format!("0-{}\n", count - 1) };
    ["online", "possible", "present"]
        .iter()
        .try_for_each(|name| std::fs::write(format!("/sys/devices/system/cpu/{name}"), &list))
}

/// Lends the caches of builds to the run, which cannot change them.
fn mount_caches(config: &Config) -> io::Result<()> {
    for (number, (inside, real)) in config.caches.iter().enumerate() {
        let layers = layers_of_cache(number);
        // A cache may appear at two paths, of which only one has the usual name.
        if config.caches.iter().any(|(path, other)| other == real && path.ends_with("go-build")) {
            expire_go_tests(&Path::new(&layers).join("changes"))?;
        }
        // Without its cache, a build only takes longer.
        let _ = mount_overlay(&format!("{layers}/lower"), &layers, inside);
    }
    Ok(())
}

/// Makes Go ignore the results of tests in a cache that we have lent it to speed up its builds.
fn expire_go_tests(cache: &Path) -> io::Result<()> {
    std::fs::create_dir_all(cache)?;
    std::fs::write(cache.join("testexpire.txt"), format!("{}\n", i64::MAX))
}

fn layers_of_cache(number: usize) -> String {
    format!("{}/layers/{number}", places::MOVED)
}

/// Mounts an overlay of `lower` at `target`. Its upper directory is `changes` in the directory
/// `layers`.
pub fn mount_overlay(lower: &str, layers: &str, target: &Path) -> io::Result<()> {
    let [upper, work] = ["changes", "work"].map(|name| format!("{layers}/{name}"));
    [target, upper.as_ref(), work.as_ref()].iter().try_for_each(std::fs::create_dir_all)?;
    let options = std::ffi::CString::new(format!(
        "lowerdir={lower},upperdir={upper},workdir={work},userxattr"
    ))?;
    Ok(mount("overlay", target, "overlay", MountFlags::NOSUID | MountFlags::NODEV, &*options)?)
}

/// Provides [`places::COPY`].
fn mount_copy(here: &Path, config: &Config) -> io::Result<()> {
    let upper = format!("{}/changes", places::MOVED);
    // An overlay does not show the files that are mounted in its lower directory.
    for name in
        config.probes.substitutes.iter().filter_map(|(_, file)| file.strip_prefix(here).ok())
    {
        let copy = Path::new(&upper).join(name);
        std::fs::create_dir_all(copy.with_file_name(""))?;
        std::fs::copy(Path::new(places::HERE).join(name), copy)?;
    }
    for name in config.hidden.iter().filter_map(|directory| directory.strip_prefix(here).ok()) {
        // A directory of the overlay would cover a link of the same name.
        if name.ancestors().skip(1).any(|parent| Path::new(places::HERE).join(parent).is_symlink())
        {
            continue;
        }
        // A character device numbered 0:0 is an overlayfs whiteout, which marks the file as
        // deleted.
        let whiteout = Path::new(&upper).join(name);
        std::fs::create_dir_all(whiteout.with_file_name(""))?;
        mknodat(CWD, whiteout, FileType::CharacterDevice, Mode::empty(), 0)?;
    }
    if let Err(error) = mount_overlay(places::HERE, places::MOVED, places::COPY.as_ref()) {
        std::fs::write(places::COPY_ERROR, error.to_string())?;
        std::fs::remove_dir(places::COPY)?;
        std::os::unix::fs::symlink(places::HERE, places::COPY)?;
    }
    Ok(())
}

/// Returns the number of processors that programs see. Many size their pools of threads by it.
pub fn processors(config: &Config) -> u32 {
    // The counts vary to cover different pool sizes, and are small because each thread adds to the
    // cost of tracing.
    const COUNTS: [u32; 4] = [1, 2, 2, 4];
    COUNTS[config.seed.fork("processors").rng().random_range(0..COUNTS.len())]
}

/// Fixes the limits that change a program's address space or behaviour.
fn set_limits() -> rustix::io::Result<()> {
    let set = |resource, current: u64| {
        let maximum = getrlimit(resource).maximum;
        setrlimit(
            resource,
            Rlimit { current: Some(current.min(maximum.unwrap_or(u64::MAX))), maximum },
        )
    };
    set(Resource::Stack, 8 << 20)?;
    set(Resource::Core, 0)?;
    set(Resource::Nofile, 1 << 16)?;
    // Many programs raise this limit as far as they can, and log the result.
    let current = getrlimit(Resource::Nofile).current;
    setrlimit(Resource::Nofile, Rlimit { current, maximum: current })
}

/// Confines this process and its descendants to one CPU, where switching threads is cheapest.
/// Prefers a CPU that no other run has claimed, and returns the claim: a socket with an abstract
/// name, which disappears with the process.
pub fn stay_on_one_cpu() -> rustix::io::Result<Option<UnixDatagram>> {
    let allowed = sched_getaffinity(None)?;
    let current = sched_getcpu();
    let claim = |cpu: usize| {
        let name = SocketAddr::from_abstract_name(format!("labrys-cpu-{cpu}")).ok()?;
        Some((cpu, UnixDatagram::bind_addr(&name).ok()?))
    };
    let others = (0..CpuSet::MAX_CPU).filter(|&cpu| allowed.is_set(cpu));
    let (cpu, claim) = std::iter::once(current).chain(others).find_map(claim).unzip();
    let mut cpus = CpuSet::new();
    cpus.set(cpu.unwrap_or(current));
    sched_setaffinity(None, &cpus).map(|()| claim)
}

/// Copies directories, files and symbolic links, in order of name. Sockets and pipes have no
/// content, and are left out.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    for entry in WalkDir::new(from).sort_by_file_name() {
        let entry = entry.map_err(labrys_sanitize::walk::with_cause)?;
        let target = to.join(entry.path().strip_prefix(from).map_err(io::Error::other)?);
        if entry.file_type().is_dir() {
            std::fs::create_dir_all(&target)?;
            continue;
        }
        // Replace the target atomically: it may be a link, or a mirrored file that must survive a
        // kill.
        let new = target.with_file_name(".labrys-copying");
        if entry.file_type().is_file() {
            // A container must not leave a setuid program on the machine.
            let mode = entry.metadata()?.mode() & 0o777;
            let mut copy = File::options().write(true).create_new(true).mode(mode).open(&new)?;
            copy_sparsely(&File::open(entry.path())?, &mut copy)?;
        } else if entry.file_type().is_symlink() {
            std::os::unix::fs::symlink(std::fs::read_link(entry.path())?, &new)?;
        } else {
            continue;
        }
        std::fs::rename(new, target)?;
    }
    Ok(())
}

/// Copies a file without filling its holes. Databases allocate much more than they write.
fn copy_sparsely(from: &File, to: &mut File) -> io::Result<()> {
    let mut end = 0;
    loop {
        let start = match seek(from, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return to.set_len(from.metadata()?.len()),
            start => start?,
        };
        end = seek(from, SeekFrom::Hole(start))?;
        seek(from, SeekFrom::Start(start))?;
        seek(&*to, SeekFrom::Start(start))?;
        sys::copy(&mut from.take(end - start), to)?;
    }
}
