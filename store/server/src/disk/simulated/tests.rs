//! Tests of the simulated disk.

use super::*;

/// Returns a disk with a durable, empty file `a`.
fn with_file() -> SimulatedDisk {
    let mut disk = SimulatedDisk::new();
    disk.create("a").unwrap();
    disk.sync_directory().unwrap();
    disk
}

#[test]
fn power_loss_loses_only_unsynced_data() {
    let mut disk = with_file();
    disk.append("a", b"safe").unwrap();
    disk.sync("a").unwrap();
    disk.sync_directory().unwrap();
    disk.append("a", b"lost").unwrap();
    disk.create("b").unwrap();
    disk.sync("b").unwrap();
    disk.lose_power(&mut |_| 0);
    assert_eq!(disk.read("a").unwrap(), b"safe");
    assert_eq!(disk.list().unwrap(), ["a"], "the name `b` was not made durable");
}

#[test]
fn data_of_the_last_sync_is_not_settled() {
    let mut disk = with_file();
    let settled = |disk: &SimulatedDisk| disk.settled_files()[0].1;
    disk.append("a", &[1; 100]).unwrap();
    assert_eq!(settled(&disk), 0);
    disk.sync("a").unwrap();
    assert_eq!(settled(&disk), 0);
    (0..3).for_each(|_| disk.append("a", &[1; 100]).unwrap());
    disk.sync("a").unwrap();
    disk.sync("a").unwrap();
    assert_eq!(settled(&disk), 100, "a sync without new data does not count");
    disk.lose_power(&mut |_| 0);
    assert_eq!(settled(&disk), 100);
    disk.append("a", &[1; 100]).unwrap();
    disk.sync("a").unwrap();
    assert_eq!(settled(&disk), 400);
    disk.append("a", &[1; 100]).unwrap();
    disk.lose_power(&mut |limit| limit);
    assert_eq!(
        (settled(&disk), disk.read("a").unwrap().len()),
        (400, 600),
        "data that survived was never synced"
    );
    disk.truncate("a", 500).unwrap();
    assert_eq!(settled(&disk), 0, "the new end may be in the last sync");
    disk.sync("a").unwrap();
    assert_eq!(settled(&disk), 0);
    disk.append("a", &[1; 100]).unwrap();
    disk.sync("a").unwrap();
    assert_eq!(settled(&disk), 500);
}

#[test]
fn corrupted_bytes_are_restored_unless_they_were_overwritten() {
    let content: Vec<u8> = (0..200).collect();
    let corrupted = |corrupt: fn(&mut Vec<u8>)| {
        let mut disk = with_file();
        disk.append("a", &content).unwrap();
        disk.sync("a").unwrap();
        let corrupted = disk.corrupt("a", corrupt).unwrap();
        disk.lose_power(&mut |_| 0);
        assert_ne!(disk.read("a").unwrap(), content, "the corruption survives a power loss");
        (disk, corrupted)
    };
    let corruptions: [fn(&mut Vec<u8>); 3] =
        [|bytes| bytes[7] ^= 4, |bytes| bytes.swap(3, 150), |bytes| bytes.truncate(9)];
    for corrupt in corruptions {
        let (disk, found) = corrupted(corrupt);
        disk.repair(&found);
        assert_eq!(disk.read("a").unwrap(), content);
        disk.lose_power(&mut |_| 0);
        assert_eq!(disk.read("a").unwrap(), content, "the repair survives a power loss");
        let (mut disk, found) = corrupted(corrupt);
        disk.truncate("a", 0).unwrap();
        disk.append("a", &[9; 50]).unwrap();
        disk.repair(&found);
        assert_eq!(disk.read("a").unwrap(), [9; 50]);
    }
    let (disk, first) = corrupted(|bytes| bytes.swap(3, 150));
    let other = |corrupt: fn(&mut Vec<u8>)| disk.corrupt("a", corrupt).unwrap();
    assert!(
        first.overlaps(&other(|bytes| bytes[9] ^= 1))
            && first.overlaps(&other(|bytes| bytes.truncate(100)))
    );
    assert!(!first.overlaps(&other(|bytes| bytes[2] ^= 1)));
    let (disk, _) = corrupted(|bytes| bytes[0] = 1);
    assert!(
        disk.corrupt("a", |_| {}).is_none() && disk.corrupt("b", |bytes| bytes[0] = 2).is_none()
    );
}

#[test]
fn power_loss_may_keep_a_later_block_and_lose_an_earlier_one() {
    let mut disk = with_file();
    disk.append("a", &[7; 2 * BLOCK_BYTES]).unwrap();
    let mut choices = [0, 2 * BLOCK_BYTES as u64, 0, 1].into_iter();
    disk.lose_power(&mut |_| choices.next().unwrap());
    let surviving = disk.read("a").unwrap();
    assert!(surviving[..BLOCK_BYTES].iter().all(|byte| *byte == 0));
    assert!(surviving[BLOCK_BYTES..].iter().all(|byte| *byte == 7));
}

#[test]
fn a_killed_process_loses_nothing_and_makes_nothing_durable() {
    let mut disk = with_file();
    disk.kill_process_after(2);
    disk.append("a", b"whole").unwrap();
    disk.create("b").unwrap();
    assert!(disk.append("a", b"half").is_err());
    assert!(
        disk.append("a", b"none").is_err() && disk.sync("a").is_err() && disk.remove("a").is_err()
    );
    assert!(disk.start_process(), "the previous process crashed");
    assert_eq!(disk.read("a").unwrap(), b"wholeha");
    assert_eq!(disk.list().unwrap(), ["a", "b"]);
    disk.lose_power(&mut |_| 0);
    assert_eq!((disk.read("a").unwrap(), disk.list().unwrap()), (vec![], vec!["a".to_owned()]));
}

#[test]
fn injected_failures_have_the_requested_error() {
    let mut disk = with_file();
    disk.fail_appends(FailureKind::NoSpace);
    assert_eq!(disk.append("a", b"1234").unwrap_err().kind(), io::ErrorKind::StorageFull);
    disk.fail_syncs(FailureKind::InputOutput);
    assert_eq!(disk.sync("a").unwrap_err().raw_os_error(), Some(5));
}

#[test]
fn retrying_a_failed_sync_does_not_write_the_dropped_data() {
    let mut disk = with_file();
    disk.append("a", b"safe").unwrap();
    disk.sync("a").unwrap();
    disk.append("a", b"lost").unwrap();
    disk.fail_next_sync(FailureKind::InputOutput);
    assert!(disk.sync("a").is_err());
    disk.append("a", b"more").unwrap();
    disk.sync("a").unwrap();
    assert_eq!(
        disk.read("a").unwrap(),
        b"safelostmore",
        "the page cache still has the dropped data"
    );
    disk.lose_power(&mut |limit| limit);
    assert_eq!(disk.read("a").unwrap(), b"safe\0\0\0\0more");
    disk.truncate("a", 2).unwrap();
    disk.append("a", b"lost").unwrap();
    disk.fail_next_sync(FailureKind::InputOutput);
    assert!(disk.sync("a").is_err());
    disk.sync("a").unwrap();
    disk.lose_power(&mut |limit| limit);
    assert_eq!(disk.read("a").unwrap(), b"sa\0\0\0\0", "the same holds after a truncation");
}

#[test]
fn an_overwrite_is_torn_by_a_power_loss_and_lost_after_a_failed_sync() {
    let mut disk = SimulatedDisk::new();
    disk.create("a").unwrap();
    disk.sync_directory().unwrap();
    let file = disk.open_pages("a").unwrap();
    file.write_at(0, &[1; 2048]).unwrap();
    file.sync().unwrap();
    file.write_at(1536, &[2; 512]).unwrap();
    disk.fail_next_sync(FailureKind::InputOutput);
    assert!(file.sync().is_err() && file.sync().is_ok());
    file.write_at(0, &[3; 1536]).unwrap();
    let mut choices = [0, 3, 1, 0, 1].into_iter();
    disk.lose_power(&mut |_| choices.next().unwrap());
    assert_eq!(disk.read("a").unwrap(), [[3; 512], [1; 512], [3; 512], [1; 512]].concat());
}
