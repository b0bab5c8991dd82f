//! Tests of snapshot files on the simulated disk.

use labrys_raft::{Input, Membership, NodeId, Payload};

use super::*;
use crate::disk::SimulatedDisk;
use crate::server::replica::{SnapshotEvent, SnapshotJob};
use crate::server::snapshot_thread::work;

fn machine(entries: u64) -> Machine {
    let mut machine = Machine::new(MachineOptions::default(), Defects::NONE);
    (1..=entries).for_each(|index| drop(machine.apply(&entry(index, 3))));
    machine
}

fn entry(index: u64, term: u64) -> Entry {
    Entry { term: Term(term), index: LogIndex(index), payload: Payload::Noop }
}

fn point(index: u64) -> SnapshotPoint {
    let membership = Membership::of_voters([NodeId(1), NodeId(2)]);
    SnapshotPoint { index: LogIndex(index), term: Term(3), membership }
}

fn open(disk: &SimulatedDisk) -> SnapshotStore {
    open_with(disk, Defects::NONE)
}

fn open_with(disk: &SimulatedDisk, defects: Defects) -> SnapshotStore {
    SnapshotStore::open(Box::new(disk.clone()), MachineOptions::default(), defects).unwrap()
}

fn take(store: &mut SnapshotStore, index: u64) -> Result<Snapshot, StorageError> {
    let taken = store.take(point(index), &machine(index).snapshot(), &|| true)?;
    Ok(taken.expect("the snapshot was not cancelled"))
}

/// Returns the index of the snapshot recovered with these log entries, and the number of corrupt snapshots that were skipped.
fn newest(disk: &SimulatedDisk, entries: &[Entry]) -> Result<(u64, usize), StorageError> {
    let found = open(disk).find_newest(entries)?;
    let index = found.newest.map_or(0, |(snapshot, machine)| {
        assert_eq!(machine.applied(), snapshot.index());
        snapshot.index().0
    });
    Ok((index, found.skipped.len()))
}

#[test]
fn recovery_finds_the_newest_snapshot() {
    let disk = SimulatedDisk::new();
    let mut store = open(&disk);
    take(&mut store, 4).unwrap();
    let snapshot = take(&mut store, 9).unwrap();
    disk.lose_power(&mut |_| 0);
    let (found, machine_found) = open(&disk).find_newest(&[]).unwrap().newest.unwrap();
    assert_eq!(found, snapshot);
    assert_eq!(machine_found.digest(LogIndex(9)), machine(9).digest(LogIndex(9)));
    store.drop_below(LogIndex(9)).unwrap();
    assert_eq!(disk.list().unwrap(), [snapshot_name(LogIndex(9), Term(3))]);
}

#[test]
fn snapshot_is_atomic_at_every_crash_point() {
    let mut kills = 0;
    for operations in 0..20 {
        for kept in [0, 1, 1000] {
            let disk = SimulatedDisk::new();
            let mut store = open(&disk);
            take(&mut store, 4).unwrap();
            disk.kill_process_after(operations);
            let outcome = take(&mut store, 9);
            let was_killed = disk.start_process();
            kills += usize::from(was_killed);
            disk.lose_power(&mut |limit| limit.min(kept));
            let (index, skipped) = newest(&disk, &[]).unwrap();
            assert_eq!(skipped, 0, "{operations} {kept}");
            assert!(index == 9 || (index == 4 && outcome.is_err()), "{operations} {kept}: {index}");
        }
    }
    // Seven operations: create, header, body, footer, sync, rename, directory sync. Removing a missing file does not
    // count.
    assert_eq!(kills, 3 * 7, "every operation was a crash point");
}

#[test]
fn with_snapshot_not_atomic_file_a_partial_snapshot_replaces_a_complete_one() {
    let disk = SimulatedDisk::new();
    let mut store = open_with(&disk, Defects::NONE.with(Defect::SnapshotNotAtomicFile));
    take(&mut store, 4).unwrap();
    disk.kill_process_after(3);
    assert!(take(&mut store, 9).is_err());
    disk.start_process();
    assert!(matches!(newest(&disk, &[]), Err(StorageError::IrreplaceableSnapshot { .. })));
}

#[test]
fn with_no_dir_fsync_power_loss_loses_a_snapshot() {
    let disk = SimulatedDisk::new();
    let mut store = open_with(&disk, Defects::NONE.with(Defect::NoDirFsync));
    take(&mut store, 4).unwrap();
    disk.lose_power(&mut |_| 0);
    assert_eq!(newest(&disk, &[]).unwrap(), (0, 0));
}

#[test]
fn any_flipped_bit_is_noticed_and_refused_unless_the_log_has_everything() {
    let disk = SimulatedDisk::new();
    let snapshot = take(&mut open(&disk), 4).unwrap();
    let name = snapshot_name(snapshot.index(), snapshot.term());
    let whole: Vec<Entry> = (1..=5).map(|index| entry(index, 3)).collect();
    for offset in 0..disk.read(&name).unwrap().len() {
        disk.flip_bit(&name, offset, 5);
        let error = newest(&disk, &whole[1..]).unwrap_err();
        let is_version = (4..8).contains(&offset);
        match error {
            StorageError::UnusableSnapshot { .. } if is_version => {}
            StorageError::IrreplaceableSnapshot { .. } => {
                assert!(error.to_string().contains(&name) && error.to_string().contains("backup"), "{error}");
                assert_eq!(newest(&disk, &whole).unwrap(), (0, 1), "the log covers the snapshot");
                assert!(newest(&disk, &whole[..3]).is_err(), "this log ends before the snapshot");
            }
            other => panic!("byte {offset}: {other}"),
        }
        disk.flip_bit(&name, offset, 5);
    }
    assert_eq!(newest(&disk, &[]).unwrap(), (4, 0));
}

#[test]
fn older_snapshot_and_log_replace_a_corrupt_snapshot() {
    let disk = SimulatedDisk::new();
    let mut store = open(&disk);
    take(&mut store, 4).unwrap();
    take(&mut store, 9).unwrap();
    disk.flip_bit(&snapshot_name(LogIndex(9), Term(3)), 20, 0);
    let from = |first: u64| (first..=10).map(|index| entry(index, 3)).collect::<Vec<_>>();
    assert_eq!(newest(&disk, &from(5)).unwrap(), (4, 1));
    assert!(matches!(newest(&disk, &from(6)), Err(StorageError::IrreplaceableSnapshot { .. })));
}

/// Returns a snapshot's body.
fn bytes_of(store: &SnapshotStore, snapshot: &Snapshot) -> Bytes {
    store.read(snapshot.index(), 0, snapshot.length_bytes).unwrap().unwrap()
}

#[test]
fn received_snapshot_is_durable_and_usable_after_the_last_chunk() {
    let leader = SimulatedDisk::new();
    let mut store = open(&leader);
    let snapshot = take(&mut store, 9).unwrap();
    let bytes = bytes_of(&store, &snapshot);
    assert!(store.read(LogIndex(8), 0, 1).unwrap().is_none(), "there is no snapshot at index 8");

    let disk = SimulatedDisk::new();
    let mut follower = open(&disk);
    let half = bytes.len() / 2;
    let part = follower.receive(&snapshot, 0, &bytes[..half]).unwrap();
    assert!(matches!(part, Received::Part { end } if end == half as u64));
    assert!(matches!(follower.receive(&snapshot, 1, &bytes[1..]).unwrap(), Received::Damaged));
    let Received::Whole(restored) = follower.receive(&snapshot, half as u64, &bytes[half..]).unwrap() else {
        panic!("the last chunk did not complete the snapshot");
    };
    assert_eq!(restored.digest(LogIndex(9)), machine(9).digest(LogIndex(9)));
    disk.lose_power(&mut |_| 0);
    assert_eq!(newest(&disk, &[]).unwrap(), (9, 0));
    assert_eq!(bytes_of(&open(&disk), &snapshot), bytes, "the received snapshot can be sent to another node");
}

#[test]
fn corrupt_or_incomplete_received_snapshot_leaves_no_file() {
    let mut store = open(&SimulatedDisk::new());
    let snapshot = take(&mut store, 9).unwrap();
    let mut bytes = bytes_of(&store, &snapshot).to_vec();
    let disk = SimulatedDisk::new();
    let mut follower = open(&disk);
    bytes[3] ^= 1;
    assert!(matches!(follower.receive(&snapshot, 0, &bytes).unwrap(), Received::Damaged));
    bytes[3] ^= 1;
    follower.receive(&snapshot, 0, &bytes[..5]).unwrap();
    drop(open(&disk));
    assert!(disk.list().unwrap().is_empty());
}

#[test]
fn cancelled_snapshot_is_not_recovered() {
    let disk = SimulatedDisk::new();
    let cancelled = open(&disk).take(point(4), &machine(4).snapshot(), &|| false).unwrap();
    assert_eq!((cancelled, newest(&disk, &[]).unwrap()), (None, (0, 0)));
}

#[test]
fn a_snapshot_that_was_damaged_since_it_was_written_is_not_sent() {
    let disk = SimulatedDisk::new();
    let mut store = open(&disk);
    let snapshot = take(&mut store, 9).unwrap();
    disk.flip_bit(&snapshot_name(LogIndex(9), Term(3)), 20, 3); // In the body.
    let error = store.read(LogIndex(9), 0, 1).unwrap_err();
    assert!(matches!(error, StorageError::DamagedSnapshot { .. }), "{error}");
    let job =
        SnapshotJob::Read { to: NodeId(2), index: LogIndex(9), offset: 0, length: snapshot.length_bytes };
    let event = work(&mut store, NodeId(1), job, &|| true).unwrap();
    assert!(matches!(event, Some(SnapshotEvent::Other(Input::SnapshotUnreadable { .. }))), "{event:?}");
}
