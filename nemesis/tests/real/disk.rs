//! Disk faults, as observed by a program that reads and writes files.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use labrys_faults::types::{
    DiskFault, DiskKind, Effect, Fault, FaultReport, Lost, Nodes, PowerLoss, RestartData,
};
use labrys_host::{DaemonSpec, Host, ProcessState, Signal};
use labrys_nemesis::{ClientError, Timeouts, start_disk, stop_disk};

use crate::bench::{Bench, Nemesis, effects, processes_with};
use crate::local_host::{LocalHost, idle_daemon, stat_of};
use crate::namespaces::{inside_namespaces, role, test_of, wait_for};

const ENOSPC: i32 = 28;
const EIO: i32 = 5;

/// A node with a fault-injecting disk, and a nemesis.
pub struct Stage<'a> {
    pub host: &'a LocalHost,
    pub directory: PathBuf,
    pub nemesis: &'a mut Nemesis,
}

impl Stage<'_> {
    pub fn command_file(&self) -> PathBuf {
        self.host.directory.join("disk.json")
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub fn apply(&mut self, id: u64, fault: DiskFault) -> FaultReport {
        self.nemesis.apply(id, Fault::Disk { target: vec!["n1".to_owned()], fault }).unwrap()
    }

    pub fn cut_power(&mut self, id: u64, loss: PowerLoss) -> FaultReport {
        self.nemesis.apply(id, Fault::PowerCut { target: vec!["n1".to_owned()], loss }).unwrap()
    }

    pub fn undo(&mut self, id: u64) -> FaultReport {
        self.nemesis.undo(id).unwrap()
    }

    /// Applies a fault that must be refused and rolled back, and returns its report.
    pub fn refused(&mut self, id: u64, fault: Fault<Nodes>) -> FaultReport {
        match self.nemesis.apply(id, fault) {
            Err(ClientError::Refused(mut failure)) if failure.left_behind.is_empty() => {
                failure.faults.pop().unwrap()
            }
            other => panic!("{other:?}"),
        }
    }

    pub fn kill_the_disk(&self) {
        let text = std::fs::read(self.host.directory.join("disk.json.answer")).unwrap();
        let answer: serde_json::Value = serde_json::from_slice(&text).unwrap();
        let disk = i32::try_from(answer["process"]["pid"].as_i64().unwrap()).unwrap();
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(disk), nix::sys::signal::Signal::SIGKILL)
            .unwrap();
        wait_for("the disk to be dead", || {
            matches!(stat_of(disk), None | Some(('Z', _))).then_some(())
        });
    }
}

/// Runs `body` on a node with a disk, inside namespaces.
pub fn on_a_disk(body: impl FnOnce(&mut Stage<'_>)) {
    inside_namespaces(test_of(&body), || stage(DiskKind::Fuse, idle_daemon, body));
}

/// Sets up a node with a disk and a daemon, and asserts afterwards that the disk is gone.
pub fn stage(
    kind: DiskKind,
    daemon: impl FnOnce(&Path) -> DaemonSpec,
    body: impl FnOnce(&mut Stage<'_>),
) {
    let mut bench = Bench::new(daemon);
    let host = bench.host.clone();
    let command_file = host.directory.join("disk.json");
    let mount = host.directory.join("disk");
    // A long timeout costs nothing, because no test waits for it to expire.
    let timeouts = Timeouts { settle_ms: 30_000, ..Timeouts::default() };
    start_disk(&host, &role("disk"), &command_file, (&mount, kind), timeouts).unwrap();
    for daemon in bench.config.daemons.values_mut() {
        daemon.disk_file = Some(command_file.clone());
        daemon.data_directory = Some(mount.join("data"));
    }
    host.start_daemon(&bench.config.daemons["n1"]).unwrap();
    bench.config.timeouts = timeouts;
    bench.with_nemesis(|nemesis| {
        body(&mut Stage { host: &host, directory: mount.clone(), nemesis })
    });
    let daemon = bench.daemon();
    // A test may have killed it.
    let _ = host.signal(daemon, Signal::Kill);
    wait_for("the daemon to be gone", || {
        (host.process_state(daemon).unwrap() == ProcessState::Gone).then_some(())
    });
    stop_disk(&host, &command_file, &mount, timeouts).unwrap();
    assert!(!mounts().contains("labrys-disk") && !is_mounted(&mount), "{}", mounts());
    let left: Vec<_> = std::fs::read_dir(&host.directory)
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    let is_left = |name: &std::ffi::OsString| {
        [
            "disk.json",
            "disk.json.answer",
            "disk.json.ext4",
            "disk.json.ext4.aside",
            "disk.json.inodes",
            "disk.json.syncs",
        ]
        .iter()
        .any(|left| name == left)
    };
    assert!(!left.iter().any(is_left), "{left:?}");
    let command_path = command_file.to_str().unwrap().to_owned();
    wait_for("the process of the disk to be gone", || {
        processes_with(|word| word == command_path).is_empty().then_some(())
    });
}

pub fn is_mounted(mount_point: &Path) -> bool {
    mounts()
        .lines()
        .any(|line| line.split(' ').nth(4).is_some_and(|point| Path::new(point) == mount_point))
}

pub fn mounts() -> String {
    std::fs::read_to_string("/proc/self/mountinfo").unwrap()
}

fn affected(report: &FaultReport) -> u64 {
    effects(report)
        .into_iter()
        .map(
            |effect| if let Effect::DiskAffected { operations } = effect { *operations } else { 0 },
        )
        .sum()
}

pub fn write_durably(path: &Path, content: &[u8]) -> File {
    let mut file = File::create(path).unwrap();
    file.write_all(content).unwrap();
    file.sync_all().unwrap();
    File::open(path.parent().unwrap()).unwrap().sync_all().unwrap();
    file
}

/// A file operation.
type Operation<'a> = &'a dyn Fn() -> std::io::Result<()>;

pub fn errno<T: std::fmt::Debug>(result: std::io::Result<T>) -> i32 {
    result.unwrap_err().raw_os_error().unwrap()
}

/// Asserts that a power cut loses exactly the unsynced state. With `is_new_synced`, a new file's
/// content is synced but its name is not.
pub fn expect_loss(stage: &mut Stage<'_>, is_new_synced: bool, expected: Lost) {
    let mut log = write_durably(&stage.path("log"), b"synced");
    // A cut counts only after several writes.
    (0..8).for_each(|_| drop(write_durably(&stage.path("old-name"), b"moved")));
    log.write_all(b" and not").unwrap();
    std::fs::rename(stage.path("old-name"), stage.path("new-name")).unwrap();
    let new = File::create(stage.path("new")).unwrap();
    new.write_all_at(&[1; 5_000], 0).unwrap();
    if is_new_synced {
        new.sync_all().unwrap();
    }
    assert_eq!(std::fs::read(stage.path("log")).unwrap(), b"synced and not");
    drop((log, new));

    let before = stage.host.daemon().unwrap().unwrap();
    let report = stage.cut_power(0, PowerLoss::Everything);
    assert!(report.evidence.took_effect);
    assert!(effects(&report).contains(&&Effect::PowerLost { process: before }));
    assert_eq!(lost(&report), expected);
    assert_eq!(stage.host.process_state(before).unwrap(), ProcessState::Gone);
    assert_eq!(errno(std::fs::read(stage.path("log"))), EIO, "the power is off");
    assert_eq!(errno(File::create(stage.path("later"))), EIO);

    let report = stage.undo(0);
    let process = stage.host.daemon().unwrap().unwrap();
    assert!(process != before && effects(&report).contains(&&Effect::Restarted { process }));
    assert_eq!(std::fs::read(stage.path("log")).unwrap(), b"synced");
    assert_eq!(std::fs::read(stage.path("old-name")).unwrap(), b"moved");
    assert!(!stage.path("new-name").exists() && !stage.path("new").exists());
    write_durably(&stage.path("log"), b"it works again");
}

pub fn lost(report: &FaultReport) -> Lost {
    let lost = effects(report).into_iter().find_map(|effect| match effect {
        Effect::UnsyncedLost { lost, .. } => Some(lost.clone()),
        _ => None,
    });
    lost.unwrap_or_else(|| panic!("{report:?}"))
}

/// Kills the disk process while the power is off, and asserts that the node still restarts with its
/// durable data.
pub fn expect_start_without_disk(stage: &mut Stage<'_>) {
    let mut log = write_durably(&stage.path("log"), b"durable");
    log.write_all(b" and not").unwrap();
    drop(log);
    stage.cut_power(0, PowerLoss::Everything);
    stage.kill_the_disk();
    let report = stage.undo(0);
    let process = stage.host.daemon().unwrap().unwrap();
    assert!(effects(&report).contains(&&Effect::DiskGone), "{report:?}");
    assert!(effects(&report).contains(&&Effect::Restarted { process }));
    assert_eq!(std::fs::read(stage.path("log")).unwrap(), b"durable");
    assert!(!is_mounted(&stage.directory), "{}", mounts());
}

#[test]
fn a_power_cut_restores_a_replaced_directory_whose_file_kept_its_path() {
    on_a_disk(|stage| {
        std::fs::create_dir(stage.path("log")).unwrap();
        write_durably(&stage.path("log/last"), b"kept");
        write_durably(&stage.path("log/first"), b"purged");
        File::open(&stage.directory).unwrap().sync_all().unwrap();
        std::fs::create_dir(stage.path("new")).unwrap();
        for (from, to) in [("log/last", "new/last"), ("log", "old"), ("new", "log")] {
            std::fs::rename(stage.path(from), stage.path(to)).unwrap();
        }
        stage.cut_power(0, PowerLoss::Everything);
        stage.undo(0);
        assert_eq!(std::fs::read(stage.path("log/last")).unwrap(), b"kept");
        assert_eq!(std::fs::read(stage.path("log/first")).unwrap(), b"purged");
        assert!(!stage.path("old").exists() && !stage.path("new").exists());
    });
}

#[test]
fn a_write_to_a_file_opened_with_o_sync_survives_a_power_cut() {
    on_a_disk(|stage| {
        let files = [
            ("plain", 0, ""),
            ("sync", nix::libc::O_SYNC, "data"),
            ("dsync", nix::libc::O_DSYNC, "data"),
        ];
        for (name, flags, _) in files {
            write_durably(&stage.path(name), b"");
            let mut file =
                OpenOptions::new().write(true).custom_flags(flags).open(stage.path(name)).unwrap();
            file.write_all(b"data").unwrap();
        }
        stage.cut_power(0, PowerLoss::Everything);
        stage.undo(0);
        for (name, _, expected) in files {
            assert_eq!(std::fs::read_to_string(stage.path(name)).unwrap(), expected, "{name}");
        }
    });
}

#[test]
fn a_power_cut_loses_what_was_not_synced_and_kills_only_the_process_of_the_node() {
    on_a_disk(|stage| {
        let discarded = [
            "the rename of old-name to new-name was undone, because its directory was not synced",
            "log lost 8 bytes, because it was not synced",
            "the creation of new was undone, because its directory was not synced",
        ];
        let discarded = discarded.map(str::to_owned).into();
        expect_loss(
            stage,
            true,
            Lost { files: vec!["log".to_owned()], bytes: 8, names: 2, discarded, kept_names: 0 },
        )
    });
}

#[test]
fn with_a_journal_a_synced_file_keeps_its_name_and_without_one_it_may_not() {
    inside_namespaces(
        "disk::with_a_journal_a_synced_file_keeps_its_name_and_without_one_it_may_not",
        || {
            for (kind, survives) in [(DiskKind::Fuse, false), (DiskKind::Journaled, true)] {
                stage(kind, idle_daemon, |stage| {
                    std::fs::create_dir(stage.path("new")).unwrap();
                    let file = File::create(stage.path("new/file")).unwrap();
                    file.write_all_at(b"synced", 0).unwrap();
                    file.sync_all().unwrap();
                    drop(file);
                    stage.cut_power(0, PowerLoss::Everything);
                    stage.undo(0);
                    let found = std::fs::read(stage.path("new/file")).ok();
                    assert_eq!(found, survives.then(|| b"synced".to_vec()), "{kind:?}");
                });
            }
        },
    );
}

#[test]
fn a_full_disk_accepts_part_of_a_write_and_no_more_until_there_is_space() {
    on_a_disk(|stage| {
        let mut log = write_durably(&stage.path("log"), &[1; 100]);
        stage.apply(0, DiskFault::Full);
        assert_eq!(log.write(&[2; 50]).unwrap(), 25);
        assert_eq!(errno(log.write_all(&[2; 50])), ENOSPC);
        assert_eq!(errno(File::create(stage.path("new"))), ENOSPC);
        log.write_all_at(&[3; 10], 0).unwrap();
        assert_eq!(nix::sys::statvfs::statvfs(&stage.directory).unwrap().blocks_available(), 0);
        assert_eq!(affected(&stage.undo(0)), 3);
        log.write_all(&[2; 50]).unwrap();
        assert_eq!(std::fs::metadata(stage.path("log")).unwrap().len(), 175);
    });
}

#[test]
fn io_errors_hit_every_call_or_only_the_next() {
    on_a_disk(|stage| {
        let log = write_durably(&stage.path("log"), &[1; 100]);
        let path = stage.path("log");
        let read = || std::fs::read(&path).map(drop);
        let write = || log.write_all_at(&[2; 10], 0);
        let sync = || log.sync_all();
        let operations: [(Operation, DiskFault, bool); 5] = [
            (&read, DiskFault::ReadsFail, false),
            (&write, DiskFault::WritesFail, false),
            (&sync, DiskFault::SyncsFail, false),
            (&read, DiskFault::NextReadFails, true),
            (&write, DiskFault::NextWriteFails, true),
        ];
        for (id, (operation, fault, is_once)) in (0..).zip(operations) {
            operation().unwrap();
            assert!(!stage.apply(id, fault).evidence.took_effect, "no operation has failed yet");
            assert_eq!(errno(operation()), EIO, "{fault}");
            let again = operation();
            assert_eq!(again.is_ok(), is_once, "{fault}: {again:?}");
            let report = stage.undo(id);
            assert!(report.evidence.took_effect);
            assert!(affected(&report) >= if is_once { 1 } else { 2 }, "{fault}: {report:?}");
            operation().unwrap();
        }
    });
}

/// Checks what is left of a write after `fail_sync`, a later append and a power cut. It also runs
/// on ext4.
pub fn expect_only_rewritten_pages(
    stage: &mut Stage<'_>,
    fail_sync: impl Fn(&mut Stage<'_>, u64, &File),
) {
    for (id, (start, length)) in
        (0..).step_by(2).zip([(7, 600), (1000, 5000), (4000, 96), (4000, 9000)])
    {
        let path = stage.path(&format!("log-{id}"));
        let end = start + length;
        // With all blocks allocated, a failed sync does not break ext4's journal.
        let log = write_durably(&path, &[b'.'; 16384]);
        log.write_all_at(&vec![b'x'; length], start as u64).unwrap();
        fail_sync(stage, id, &log);
        log.sync_data().unwrap();
        log.write_all_at(b"kept", end as u64).unwrap();
        log.sync_data().unwrap();
        drop(log);
        let mut expected = std::fs::read(&path).unwrap();
        assert_eq!(expected[start..end + 4], [&vec![b'x'; length][..], b"kept"].concat());
        stage.cut_power(id + 1, PowerLoss::Everything);
        stage.undo(id + 1);
        // The last page was changed again, and so was written whole.
        expected[start..start.max(end / 4096 * 4096)].fill(b'.');
        assert!(std::fs::read(&path).unwrap() == expected, "{length} bytes at {start}");
    }
}

#[test]
fn after_a_failed_sync_the_next_one_writes_only_pages_that_were_changed_again() {
    on_a_disk(|stage| {
        expect_only_rewritten_pages(stage, |stage, id, log| {
            stage.apply(id, DiskFault::NextSyncFails);
            assert_eq!(errno(log.sync_data()), EIO);
            assert_eq!(affected(&stage.undo(id)), 1);
        });
    });
}

#[test]
fn a_slow_sync_blocks_and_makes_nothing_durable_if_the_power_is_cut() {
    on_a_disk(|stage| {
        let mut log = write_durably(&stage.path("log"), b"durable");
        log.write_all(b" and not").unwrap();
        // Longer than any wait of this test.
        stage.apply(0, DiskFault::SlowSyncMs(600_000));
        let syncing = std::thread::spawn(move || log.sync_data());
        let response_file = || stage.host.directory.join("disk.json.answer");
        assert!(response_file().exists());
        assert_eq!(
            std::fs::read(stage.path("log")).unwrap(),
            b"durable and not",
            "a slow sync does not block reads"
        );
        assert!(!syncing.is_finished());
        stage.cut_power(1, PowerLoss::Everything);
        // If the sync starts only after the cut, it fails for lack of power.
        assert_eq!(errno(syncing.join().unwrap()), EIO);
        stage.undo(1);
        stage.undo(0);
        assert_eq!(std::fs::read(stage.path("log")).unwrap(), b"durable");
        File::open(stage.path("log")).unwrap().sync_all().unwrap();
    });
}

#[test]
fn a_slow_sync_of_a_directory_makes_no_name_durable_if_the_power_is_cut() {
    on_a_disk(|stage| {
        File::create(stage.path("new")).unwrap().sync_all().unwrap();
        let directory = File::open(&stage.directory).unwrap();
        // Longer than any wait of this test.
        stage.apply(0, DiskFault::SlowSyncMs(600_000));
        let (sender, receiver) = std::sync::mpsc::channel();
        let syncing = std::thread::spawn(move || {
            sender.send(std::fs::read_link("/proc/thread-self").unwrap()).unwrap();
            directory.sync_all()
        });
        let call = Path::new("/proc").join(receiver.recv().unwrap()).join("syscall");
        let in_sync = format!("{} ", nix::libc::SYS_fsync);
        wait_for("the sync to begin", || {
            std::fs::read_to_string(&call).unwrap().starts_with(&in_sync).then_some(())
        });
        stage.cut_power(1, PowerLoss::Everything);
        assert_eq!(errno(syncing.join().unwrap()), EIO);
        stage.undo(1);
        stage.undo(0);
        assert!(!stage.path("new").exists());
    });
}

#[test]
fn durable_bytes_are_corrupted_and_restored_afterwards() {
    on_a_disk(|stage| {
        let path = stage.path("log");
        let log = write_durably(&path, &[]);
        for number in 1..=20_u8 {
            log.write_all_at(&[number; 600], u64::from(number - 1) * 600).unwrap();
            log.sync_data().unwrap();
        }
        drop(log);
        let original = std::fs::read(&path).unwrap();
        let last_sync = 19 * 600;
        let faults =
            [DiskFault::FlipBit, DiskFault::StaleChunk, DiskFault::SwapChunks, DiskFault::Truncate];
        for (id, fault) in (0..).zip(faults) {
            let report = stage.apply(id, fault);
            assert!(!report.evidence.took_effect, "the corrupted data has not been read yet");
            let corrupted = effects(&report).into_iter().any(
                |effect| matches!(effect, Effect::DiskCorrupted { file, .. } if file == "log"),
            );
            assert!(corrupted, "{fault}: {report:?}");
            let damaged = std::fs::read(&path).unwrap();
            let differing: Vec<usize> =
                (0..damaged.len()).filter(|at| damaged[*at] != original[*at]).collect();
            match fault {
                DiskFault::FlipBit => assert_eq!(differing.len(), 1),
                DiskFault::Truncate => assert!(differing.is_empty() && damaged.len() < last_sync),
                DiskFault::StaleChunk => assert!(differing.iter().all(|at| damaged[*at] == 0)),
                _ => assert!(differing.len() > 100, "{}", differing.len()),
            }
            assert!(
                fault == DiskFault::Truncate
                    || (!differing.is_empty() && damaged.len() == original.len())
            );
            assert!(
                differing.iter().all(|at| *at < last_sync),
                "the data of the last sync is not corrupted"
            );
            let report = stage.undo(id);
            assert!(
                affected(&report) > 0 && report.evidence.took_effect,
                "{fault}: the corrupted data was read"
            );
            assert!(std::fs::read(&path).unwrap() == original, "{fault}");
        }
        stage.apply(9, DiskFault::FlipBit);
        let report = stage.undo(9);
        assert_eq!((affected(&report), report.evidence.took_effect), (0, false));
    });
}

#[test]
fn corrupted_bytes_that_were_overwritten_are_not_restored() {
    on_a_disk(|stage| {
        let path = stage.path("log");
        write_durably(&path, &[7; 4096]);
        OpenOptions::new().append(true).open(&path).unwrap().write_all(&[8; 10]).unwrap();
        File::open(&path).unwrap().sync_all().unwrap();
        stage.apply(0, DiskFault::FlipBit);
        assert_eq!(std::fs::read(&path).unwrap().iter().filter(|byte| **byte != 7).count(), 11);
        write_durably(&path, &[9; 4096]);
        stage.undo(0);
        assert!(std::fs::read(&path).unwrap() == [9; 4096]);
    });
}

#[test]
fn a_killed_disk_process_is_unmounted_and_the_node_continues() {
    on_a_disk(|stage| {
        write_durably(&stage.path("log"), b"what was seen");
        stage.apply(0, DiskFault::Full);
        stage.kill_the_disk();
        wait_for("the mount to be dead", || std::fs::read(stage.path("log")).err());
        assert!(mounts().contains("labrys-disk"));
        let report = stage.undo(0);
        assert!(effects(&report).contains(&&Effect::DiskGone), "{report:?}");
        assert!(!mounts().contains("labrys-disk"));
        assert_eq!(std::fs::read(stage.path("log")).unwrap(), b"what was seen");
        File::create(stage.path("new")).unwrap();
        assert!(stage.command_file().exists());
    });
}

#[test]
fn a_node_restarts_after_a_power_cut_even_if_its_disk_process_was_killed() {
    on_a_disk(|stage| {
        expect_start_without_disk(stage);
    });
}

#[test]
fn a_power_cut_does_not_undo_a_restart_on_other_data() {
    on_a_disk(|stage| {
        let restart = |data| Fault::Restart { target: vec!["n1".to_owned()], data };
        let data = stage.path("data");
        let log = stage.path("data/log");
        std::fs::create_dir(&data).unwrap();
        write_durably(&log, b"old");
        File::open(&stage.directory).unwrap().sync_all().unwrap();
        stage.nemesis.apply(0, restart(RestartData::Stale)).unwrap();
        write_durably(&log, b"new");
        // Both the copy and the restored data survive a power cut.
        stage.cut_power(1, PowerLoss::Everything);
        stage.undo(1);
        assert_eq!(std::fs::read(&log).unwrap(), b"new");
        assert!(stage.undo(0).evidence.took_effect);
        stage.cut_power(2, PowerLoss::Everything);
        stage.undo(2);
        assert_eq!(std::fs::read(&log).unwrap(), b"old");
        let names =
            std::fs::read_dir(&stage.directory).unwrap().map(|entry| entry.unwrap().file_name());
        assert_eq!(names.collect::<Vec<_>>(), ["data"]);

        stage.nemesis.apply(3, restart(RestartData::Empty)).unwrap();
        stage.cut_power(4, PowerLoss::Everything);
        stage.undo(4);
        stage.undo(3);
        assert_eq!(std::fs::read_dir(&data).unwrap().count(), 0);
    });
}
