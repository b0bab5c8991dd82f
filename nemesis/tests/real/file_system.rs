//! The FUSE disk as a file system: what each kind of sync covers, and the demands of large
//! programs.

use std::fs::{self, File, OpenOptions};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;

use labrys_faults::types::{Effect, PowerLoss};
use labrys_nemesis::with_syncs_reported;
use labrys_prerequisites::requires;
use nix::libc;
use nix::sys::resource::{Resource, setrlimit};

use crate::bench::effects;
use crate::disk::{Stage, lost, on_a_disk, stage, write_durably};
use crate::local_host::idle_daemon;
use crate::namespaces::inside_namespaces;

/// A shared mapping of 4096 bytes of a file.
pub struct Mapping(*mut libc::c_void);

#[allow(unsafe_code, reason = "mmap has no safe form")]
impl Mapping {
    pub fn of_page(file: &File, page: u64) -> Mapping {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let offset = page.cast_signed() * 4096;
        // SAFETY: the kernel chooses an unused address.
        let address = unsafe {
            libc::mmap(
                std::ptr::null_mut(),
                4096,
                access,
                libc::MAP_SHARED,
                file.as_raw_fd(),
                offset,
            )
        };
        assert_ne!(address, libc::MAP_FAILED, "{}", std::io::Error::last_os_error());
        Mapping(address)
    }

    fn fill(&self, byte: u8) {
        // SAFETY: the page is mapped, and nothing refers to it.
        unsafe { self.0.write_bytes(byte, 4096) };
    }

    pub fn sync(&self) {
        // SAFETY: the page is mapped.
        assert_eq!(unsafe { libc::msync(self.0, 4096, libc::MS_SYNC) }, 0);
    }
}

impl Drop for Mapping {
    #[allow(unsafe_code, reason = "munmap has no safe form")]
    fn drop(&mut self) {
        // SAFETY: the page is mapped, and nothing refers to it.
        unsafe { libc::munmap(self.0, 4096) };
    }
}

/// Creates a durable file of two pages of zeros.
fn two_pages(stage: &Stage<'_>, name: &str) -> File {
    write_durably(&stage.path(name), &[0; 8192]);
    OpenOptions::new().read(true).write(true).open(stage.path(name)).unwrap()
}

/// Cuts the power, and returns the first byte of each page of the files.
fn left_after_a_cut<const N: usize>(
    stage: &mut Stage<'_>,
    id: u64,
    names: [&str; N],
) -> [Vec<u8>; N] {
    stage.cut_power(id, PowerLoss::Everything);
    stage.undo(id);
    names.map(|name| fs::read(stage.path(name)).unwrap().into_iter().step_by(4096).collect())
}

#[test]
fn o_dsync_and_msync_make_only_their_own_pages_durable() {
    on_a_disk(|stage| {
        let written = two_pages(stage, "written");
        let mapped = two_pages(stage, "mapped");
        written.write_all_at(&[1], 0).unwrap();
        let synchronous =
            OpenOptions::new().write(true).custom_flags(libc::O_DSYNC).open(stage.path("written"));
        synchronous.unwrap().write_all_at(&[2], 4096).unwrap();
        mapped.write_all_at(&[1], 0).unwrap();
        let page = Mapping::of_page(&mapped, 1);
        page.fill(2);
        page.sync();
        assert_eq!(left_after_a_cut(stage, 0, ["written", "mapped"]), [[0, 2], [0, 2]]);
    });
}

#[test]
fn sync_and_syncfs_of_a_descendant_make_names_data_and_mapped_pages_durable() {
    on_a_disk(|stage| {
        let scripts = [("sync; :", true), ("sync -f \"$0\"; :", true), ("sync -f /proc; :", false)];
        for (id, (script, is_synced)) in (0..).zip(scripts) {
            let name = format!("file-{id}");
            let new_name = format!("new-{id}");
            let file = two_pages(stage, &name);
            fs::write(stage.path(&new_name), "data").unwrap();
            // The shell starts first: when a child closes its copy of a descriptor, the kernel
            // writes the mapped pages.
            let mut shell = Command::new("sh");
            shell.args(["-c", &format!("read _; {script}")]).arg(&stage.directory);
            shell.stdin(std::process::Stdio::piped());
            let mut shell =
                with_syncs_reported(&stage.command_file(), || shell.spawn()).unwrap().unwrap();
            file.write_all_at(&[1], 0).unwrap();
            let page = Mapping::of_page(&file, 1);
            page.fill(2);
            assert!(shell.wait().unwrap().success());
            let expected = if is_synced { [1, 2] } else { [0, 0] };
            assert_eq!(left_after_a_cut(stage, id, [&name]), [expected], "{script}");
            assert_eq!(stage.path(&new_name).exists(), is_synced, "{script}");
        }
    });
}

#[test]
fn a_power_cut_takes_no_effect_until_more_than_a_marker_is_written() {
    on_a_disk(|stage| {
        for (id, writes) in (0..).zip([0, 5, 5, 10]) {
            (0..writes).for_each(|_| fs::write(stage.path("file"), "data").unwrap());
            let report = stage.cut_power(id, PowerLoss::Everything);
            assert_eq!(effects(&report).contains(&&Effect::DiskNeverWritten), writes < 10);
            assert_eq!(stage.undo(id).evidence.took_effect, writes == 10, "{report:?}");
        }
    });
}

#[test]
fn a_socket_accepts_connections() {
    on_a_disk(|stage| {
        let listener = UnixListener::bind(stage.path("socket")).unwrap();
        let _client = UnixStream::connect(stage.path("socket")).unwrap();
        assert!(listener.accept().is_ok());
    });
}

#[test]
fn unsynced_and_removed_files_need_no_descriptors() {
    const FILES: u64 = 1_200;
    inside_namespaces("file_system::unsynced_and_removed_files_need_no_descriptors", || {
        setrlimit(Resource::RLIMIT_NOFILE, 256, 256).unwrap();
        stage(labrys_faults::types::DiskKind::Fuse, idle_daemon, |stage| {
            let paths: Vec<_> = (0..FILES).map(|number| stage.path(&number.to_string())).collect();
            paths.iter().for_each(|path| fs::write(path, "data").unwrap());
            let root = File::open(&stage.directory).unwrap();
            with_syncs_reported(&stage.command_file(), || rustix::fs::syncfs(&root))
                .unwrap()
                .unwrap();
            paths.iter().for_each(|path| fs::remove_file(path).unwrap());
            assert_eq!(lost(&stage.cut_power(0, PowerLoss::Everything)).names, FILES);
            stage.undo(0);
            assert!(paths.iter().all(|path| fs::read(path).unwrap() == b"data"));
        });
    });
}

#[requires("stress-ng")]
#[test]
#[ignore = "slow: runs each stressor for a second"]
fn stress_ng_finds_no_fault() {
    const STRESSORS: &str = "access chmod copy-file dentry dir dirdeep fallocate filename flock \
        fpunch fsize getdent hdd iomix link lockf mknod msync open readahead rename seek symlink \
        sync-file touch utime xattr";
    on_a_disk(|stage| {
        for stressor in STRESSORS.split_whitespace() {
            let mut stress = Command::new("stress-ng");
            stress.args([
                &format!("--{stressor}"),
                "1",
                "--verify",
                "--timeout",
                "1",
                "--temp-path",
            ]);
            stress.arg(&stage.directory);
            let output =
                with_syncs_reported(&stage.command_file(), || stress.output()).unwrap().unwrap();
            assert!(output.status.success(), "{stressor}: {output:?}");
        }
    });
}
