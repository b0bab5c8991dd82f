//! Injects silent data corruption, and reverts it.
//!
//! The location is chosen uniformly among the *settled* bytes of all files: those that were already
//! durable before their file's last sync ([`super::unsynced`]). Newer data is never corrupted: a
//! log without redundancy cannot distinguish damage there from a torn write (Alagappan et al.,
//! *Protocol-Aware Recovery for Consensus-Based Storage*, FAST 2018), so the system could not be
//! blamed for the result. A truncation starts in the settled range and removes everything after it.
//!
//! Corruption is reverted only where it is still present, not where the program has since
//! overwritten, truncated or removed the data.

use std::io;
use std::os::unix::fs::FileExt;

use labrys_faults::types::DiskFault;
use labrys_seed::Rng;
use rand::RngExt as _;
use rand::seq::IndexedRandom;

use super::names::Ino;
use super::unsynced::{MAX_BYTES, Overwrite, SECTOR_BYTES};
use super::volume::Volume;

/// Maximum number of attempts to find a corruption that changes the data and overlaps no other.
const MAX_ATTEMPTS: usize = 32;

/// A corrupted range of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CorruptedRange {
    pub ino: Ino,
    pub offset: u64,
    pub original: Vec<u8>,
    /// The bytes now on disk. Empty if the file was truncated at `offset`.
    pub replacement: Vec<u8>,
}

impl CorruptedRange {
    fn end(&self) -> u64 {
        if self.replacement.is_empty() {
            u64::MAX
        } else {
            self.offset + self.replacement.len() as u64
        }
    }

    fn overlaps(&self, other: &CorruptedRange) -> bool {
        self.ino == other.ino && self.offset < other.end() && other.offset < self.end()
    }

    pub fn intersects(&self, ino: Ino, offset: u64, length: u64) -> bool {
        ino == self.ino && offset < self.end() && self.offset < offset.saturating_add(length)
    }
}

/// Injects a corruption and returns the affected ranges. The result is empty if nothing can be
/// corrupted. If `files` is given, only files that match this path are considered. Avoids the
/// ranges in `corrupted`, because overlapping corruptions could not be reverted independently.
pub(super) fn corrupt(
    volume: &mut Volume,
    fault: DiskFault,
    files: Option<&str>,
    corrupted: &[&CorruptedRange],
    rng: &mut Rng,
) -> io::Result<Vec<CorruptedRange>> {
    let settled_files: Vec<(Ino, u64)> = volume
        .files()
        .into_iter()
        .filter(|(ino, _)| {
            files.is_none_or(|files| {
                super::points::name("", &volume.name(*ino)).trim_start() == files
            })
        })
        .map(|(ino, length)| {
            (ino, volume.unsynced(ino).map_or(0, |unsynced| unsynced.settled(length)))
        })
        .filter(|(_, length)| *length > 0)
        .collect();
    let mut pieces = Vec::new();
    for _ in 0..MAX_ATTEMPTS {
        let Ok(&(ino, length)) = settled_files.choose_weighted(rng, |(_, length)| *length) else {
            break;
        };
        pieces = match fault {
            DiskFault::FlipBit => flip_bit(volume, ino, length, rng)?,
            DiskFault::Truncate => truncate(volume, ino, length, rng)?,
            DiskFault::StaleChunk => revert_sector(volume, &settled_files, rng)?,
            DiskFault::SwapChunks => swap_sectors(volume, ino, length, rng)?,
            DiskFault::SlowSyncMs(_)
            | DiskFault::Full
            | DiskFault::NextSyncFails
            | DiskFault::ReadsFail
            | DiskFault::WritesFail
            | DiskFault::SyncsFail
            | DiskFault::SyncsHang
            | DiskFault::NextReadFails
            | DiskFault::NextWriteFails => Vec::new(),
        };
        if !pieces.iter().any(|piece| corrupted.iter().any(|other| piece.overlaps(other))) {
            break;
        }
        pieces.clear();
    }
    for piece in &pieces {
        let (file, _) = volume.file(piece.ino)?;
        if piece.replacement.is_empty() {
            file.set_len(piece.offset)?
        } else {
            file.write_all_at(&piece.replacement, piece.offset)?
        }
    }
    Ok(pieces)
}

/// Restores the ranges that have not been overwritten since.
pub(super) fn restore(volume: &mut Volume, pieces: &[CorruptedRange]) -> io::Result<()> {
    for piece in pieces {
        if volume.unsynced(piece.ino).is_none() {
            // The file has been deleted.
            continue;
        }
        let (file, _) = volume.file(piece.ino)?;
        let is_still_corrupted = if piece.replacement.is_empty() {
            file.metadata()?.len() == piece.offset
        } else {
            let mut found = vec![0; piece.replacement.len()];
            file.read_exact_at(&mut found, piece.offset).is_ok() && found == piece.replacement
        };
        if is_still_corrupted {
            file.write_all_at(&piece.original, piece.offset)?;
        }
    }
    Ok(())
}

fn flip_bit(
    volume: &mut Volume,
    ino: Ino,
    length: u64,
    rng: &mut Rng,
) -> io::Result<Vec<CorruptedRange>> {
    let offset = rng.random_range(0..length);
    let bit = rng.random_range(0..8);
    let original = volume.read(ino, offset, 1)?;
    let replacement = original.iter().map(|byte| byte ^ (1 << bit)).collect();
    Ok(vec![CorruptedRange { ino, offset, original, replacement }])
}

fn truncate(
    volume: &mut Volume,
    ino: Ino,
    length: u64,
    rng: &mut Rng,
) -> io::Result<Vec<CorruptedRange>> {
    if volume.unsynced(ino).is_none_or(|unsynced| !unsynced.is_empty()) {
        // Do not truncate a file that has unsynced changes: a later power cut would roll them back
        // at offsets that no longer exist.
        return Ok(Vec::new());
    }
    // What is cut off is kept in memory.
    let end = volume.length(ino)?;
    let offsets = end.saturating_sub(MAX_BYTES)..length;
    if offsets.is_empty() {
        return Ok(Vec::new());
    }
    let offset = rng.random_range(offsets);
    let original = volume.read(ino, offset, (end - offset) as usize)?;
    Ok(vec![CorruptedRange { ino, offset, original, replacement: Vec::new() }])
}

/// Reverts one sector of a synced write, in any file, to its previous content (a lost write).
fn revert_sector(
    volume: &mut Volume,
    settled_files: &[(Ino, u64)],
    rng: &mut Rng,
) -> io::Result<Vec<CorruptedRange>> {
    let mut candidates: Vec<(Ino, Overwrite)> = Vec::new();
    for (ino, length) in settled_files {
        let past = volume.unsynced(*ino).into_iter().flat_map(|unsynced| unsynced.past());
        let settled = past.filter(|past| past.length > 0 && past.offset + past.length <= *length);
        candidates.extend(settled.map(|past| (*ino, past.clone())));
    }
    for _ in 0..MAX_ATTEMPTS {
        let Some((ino, past)) = candidates.choose(rng) else { break };
        let sector = rng.random_range(
            past.offset / SECTOR_BYTES..=(past.offset + past.length - 1) / SECTOR_BYTES,
        );
        let from = past.offset.max(sector * SECTOR_BYTES);
        let to = (past.offset + past.length).min((sector + 1) * SECTOR_BYTES);
        let original = volume.read(*ino, from, (to - from) as usize)?;
        let before = |at: u64| past.old.get((at - past.offset) as usize).copied().unwrap_or(0);
        let replacement: Vec<u8> = (from..to).map(before).collect();
        if original != replacement {
            return Ok(vec![CorruptedRange { ino: *ino, offset: from, original, replacement }]);
        }
    }
    Ok(Vec::new())
}

fn swap_sectors(
    volume: &mut Volume,
    ino: Ino,
    length: u64,
    rng: &mut Rng,
) -> io::Result<Vec<CorruptedRange>> {
    let sectors = length / SECTOR_BYTES;
    if sectors < 2 {
        return Ok(Vec::new());
    }
    for _ in 0..MAX_ATTEMPTS {
        let one = rng.random_range(0..sectors);
        let other = rng.random_range(0..sectors);
        let mut read = |sector: u64| volume.read(ino, sector * SECTOR_BYTES, SECTOR_BYTES as usize);
        let first = read(one)?;
        let second = read(other)?;
        if first != second {
            let piece = |sector, original: &Vec<u8>, replacement: &Vec<u8>| CorruptedRange {
                ino,
                offset: sector * SECTOR_BYTES,
                original: original.clone(),
                replacement: replacement.clone(),
            };
            return Ok(vec![piece(one, &first, &second), piece(other, &second, &first)]);
        }
    }
    Ok(Vec::new())
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use labrys_faults::types::PowerLoss;
    use labrys_seed::Seed;

    use super::super::names::ROOT;
    use super::super::tests::{create_file, new_volume};
    use super::super::unsynced::WHOLE_FILE;
    use super::super::volume::Scope;
    use super::*;

    struct Bench {
        _directory: tempfile::TempDir,
        volume: Volume,
        ino: Ino,
    }

    impl Bench {
        fn new() -> Bench {
            let (directory, mut volume) = new_volume(|_| {});
            let ino = create_file(&mut volume, ROOT, "log");
            Bench { _directory: directory, volume, ino }
        }

        fn write(&mut self, offset: u64, length: usize) {
            let (file, unsynced) = self.volume.file(self.ino).unwrap();
            unsynced.write(file, offset, &vec![1; length]).unwrap();
        }

        fn resize(&mut self, length: u64) {
            let (file, unsynced) = self.volume.file(self.ino).unwrap();
            unsynced.resize(file, length).unwrap();
        }

        fn sync(&mut self) {
            let (_, unsynced) = self.volume.file(self.ino).unwrap();
            unsynced.sync(unsynced.mark(), WHOLE_FILE);
        }

        /// Flips and restores many bits, and returns the lowest and highest offsets hit.
        fn corrupted_range(&mut self) -> Option<(u64, u64)> {
            let mut offsets = Vec::new();
            for seed in 0..200 {
                let pieces =
                    corrupt(&mut self.volume, DiskFault::FlipBit, None, &[], &mut Seed(seed).rng());
                let pieces = pieces.unwrap();
                offsets.extend(pieces.iter().map(|piece| piece.offset));
                restore(&mut self.volume, &pieces).unwrap();
            }
            Some((*offsets.iter().min()?, *offsets.iter().max()?))
        }

        /// Asserts that corruption covers the range before `end`, and nothing after it.
        fn expect_corruption_before(&mut self, end: u64) {
            let (first, last) = self.corrupted_range().expect("a corruption");
            assert!(
                first < end / 20 && last < end && last > end - end / 20,
                "{first} to {last}, not {end}"
            );
        }
    }

    #[test]
    fn corruption_spares_unsynced_and_just_synced_data() {
        let mut bench = Bench::new();
        (0..30).for_each(|number| bench.write(number * 100, 100));
        assert_eq!(bench.corrupted_range(), None, "no sync yet");
        bench.sync();
        assert_eq!(bench.corrupted_range(), None, "the last sync made the whole file durable");
        (30..40).for_each(|number| bench.write(number * 100, 100));
        assert_eq!(bench.corrupted_range(), None, "there has been no further sync");
        bench.sync();
        bench.expect_corruption_before(3_000);
        bench.sync();
        bench.expect_corruption_before(3_000);
        bench.write(1_000, 100);
        bench.expect_corruption_before(1_000);
        bench.sync();
        bench.expect_corruption_before(1_000);
        bench.write(5_000, 100);
        bench.sync();
        bench.expect_corruption_before(4_000);
    }

    #[test]
    fn corruption_spares_the_part_of_a_large_file_that_was_overwritten() {
        let mut bench = Bench::new();
        bench.write(0, 1 << 20);
        bench.sync();
        (128..256).for_each(|number| bench.write(number << 12, 1 << 12));
        bench.sync();
        bench.expect_corruption_before(1 << 19);
    }

    #[test]
    fn corruption_spares_written_back_data_for_two_syncs() {
        let mut bench = Bench::new();
        bench.write(0, 1_000);
        bench.sync();
        // Exceeds the in-memory limit and forces a write-back.
        bench.write(1_000, 65 << 20);
        assert!(bench.volume.unsynced(bench.ino).unwrap().is_empty(), "the data was written back");
        assert_eq!(bench.corrupted_range(), None);
        bench.sync();
        bench.expect_corruption_before(1_000);
        bench.write(2_000, 10);
        bench.sync();
        bench.expect_corruption_before(2_000);
    }

    #[test]
    fn corruption_spares_a_truncated_file() {
        let mut bench = Bench::new();
        (0..3).for_each(|number| {
            bench.write(number * 1_000, 1_000);
            bench.sync();
        });
        bench.expect_corruption_before(2_000);
        bench.resize(2_000);
        assert_eq!(bench.corrupted_range(), None);
        bench.sync();
        assert_eq!(bench.corrupted_range(), None);
        bench.write(2_000, 1_000);
        bench.sync();
        bench.expect_corruption_before(2_000);
        bench.resize(9_000);
        bench.sync();
        bench.expect_corruption_before(3_000);
    }

    #[test]
    fn corruption_spares_data_that_survived_a_power_cut() {
        for loss in [PowerLoss::Everything, PowerLoss::Torn, PowerLoss::Reordered] {
            let mut bench = Bench::new();
            bench.volume.end_sync(&bench.volume.begin_sync(Scope::Directory(ROOT)));
            (0..3).for_each(|number| {
                bench.write(number * 1_000, 1_000);
                bench.sync();
            });
            bench.write(3_000, 5_000);
            bench.volume.lose_power(loss, &mut Seed(5).rng()).unwrap();
            bench.expect_corruption_before(2_000);
            // The file's length after the cut is random. Everything beyond that length is new in
            // the next sync, and is therefore spared.
            bench.write(8_000, 1_000);
            bench.sync();
            let (_, last) = bench.corrupted_range().expect("a corruption");
            assert!((2_000..8_000).contains(&last), "{loss:?}: {last}");
        }
    }

    #[test]
    fn several_corruptions_of_a_file_can_be_undone_in_any_order() {
        for seed in 0..50 {
            let mut bench = Bench::new();
            for number in 0..6_u8 {
                let (file, unsynced) = bench.volume.file(bench.ino).unwrap();
                unsynced.write(file, u64::from(number) * 700, &[number + 1; 700]).unwrap();
                unsynced.sync(unsynced.mark(), WHOLE_FILE);
            }
            let expected = bench.volume.read(bench.ino, 0, 10_000).unwrap();
            let mut rng = Seed(seed).rng();
            let mut all: Vec<Vec<CorruptedRange>> = Vec::new();
            for fault in [
                DiskFault::SwapChunks,
                DiskFault::FlipBit,
                DiskFault::StaleChunk,
                DiskFault::FlipBit,
            ] {
                let corrupted: Vec<&CorruptedRange> = all.iter().flatten().collect();
                let pieces = corrupt(&mut bench.volume, fault, None, &corrupted, &mut rng).unwrap();
                all.push(pieces);
            }
            assert!(bench.volume.read(bench.ino, 0, 10_000).unwrap() != expected);
            // Restore in injection order, which would fail if the ranges overlapped.
            for pieces in all {
                restore(&mut bench.volume, &pieces).unwrap();
            }
            assert!(bench.volume.read(bench.ino, 0, 10_000).unwrap() == expected, "seed {seed}");
        }
    }

    #[test]
    fn corruption_spares_a_file_from_before_the_run_until_it_is_synced() {
        let (directory, volume) =
            new_volume(|root| std::fs::write(root.join("log"), [1; 1_000]).unwrap());
        let ino = volume.lookup(ROOT, OsStr::new("log")).unwrap();
        let mut bench = Bench { _directory: directory, volume, ino };
        assert_eq!(bench.corrupted_range(), None);
        bench.write(1_000, 100);
        bench.sync();
        bench.expect_corruption_before(1_000);
    }
}
