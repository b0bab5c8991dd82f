//! Files that are overwritten in place. Both views of such a file have the same length, so a lost
//! extension reads as zeros.

use std::io;
use std::ops::Range;

use super::{Damage, FailureKind, FileContent, Killed, Lifetime, PowerLoss, SimulatedDisk};
use crate::disk::{Disk, PageFile};

const SECTOR_BYTES: usize = 512;

/// All writes to a file, in order.
#[derive(Clone, Debug, Default)]
pub(super) struct Overwrites {
    ranges: Vec<Range<usize>>,
    /// How many are durable, or lost for good.
    finished: usize,
}

impl Overwrites {
    pub(super) fn count(&self) -> usize {
        self.ranges.len()
    }

    /// Undoes damage that was done after `count` writes, where no later one has covered it.
    pub(super) fn repair(&self, damage: &Damage, count: usize, view: &mut Vec<u8>) {
        let end = damage.offset + damage.original.len();
        view.resize(view.len().max(end), 0);
        let damaged = view.clone();
        view[damage.offset..end].copy_from_slice(&damage.original);
        for range in &self.ranges[count..] {
            copy(&damaged, view, range);
        }
    }
}

/// A corruption may have truncated the file since the write.
fn copy(from: &[u8], to: &mut [u8], range: &Range<usize>) {
    let range = range.start.min(to.len())..range.end.min(to.len());
    to[range.clone()].copy_from_slice(&from[range]);
}

fn take_unsynced(file: &mut FileContent) -> Vec<Range<usize>> {
    let Overwrites { ranges, finished } = file.overwrites.get_or_insert_default();
    ranges[std::mem::replace(finished, ranges.len())..].to_vec()
}

/// After a `failure`, the writes stay readable, but never become durable.
pub(super) fn sync(file: &mut FileContent, failure: Option<FailureKind>) -> io::Result<()> {
    let unsynced = take_unsynced(file);
    if let Some(kind) = failure {
        return Err(kind.error());
    }
    for range in unsynced {
        copy(&file.volatile, &mut file.durable, &range);
    }
    Ok(())
}

/// Returns the content after a power loss, which keeps any of the unsynced sectors up to some
/// point.
pub(super) fn tear(file: &mut FileContent, choose: PowerLoss<'_>) -> Vec<u8> {
    let sectors: Vec<_> =
        take_unsynced(file).into_iter().flat_map(|range| range.step_by(SECTOR_BYTES)).collect();
    let mut surviving = file.durable.clone();
    let kept = if sectors.is_empty() { 0 } else { choose(sectors.len() as u64) as usize };
    for &start in &sectors[..kept] {
        if choose(SimulatedDisk::HOLE_LIMIT) != 0 {
            copy(&file.volatile, &mut surviving, &(start..start + SECTOR_BYTES));
        }
    }
    surviving
}

pub(super) struct SimulatedPages {
    pub(super) disk: SimulatedDisk,
    pub(super) name: String,
}

impl PageFile for SimulatedPages {
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let mut state = self.disk.state();
        let start = offset as usize;
        let content = state.file(&self.name)?.volatile.get(start..start + out.len());
        out.copy_from_slice(content.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    /// It is no crash point of its own: a crash at the next sync, with a power loss, can leave any
    /// part of the writes.
    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut state = self.disk.state();
        if state.life == Lifetime::Killed {
            return Err(Killed::Before.into());
        }
        let failure = state.fail_append;
        let data = if failure.is_some() { &data[..data.len() / 2] } else { data };
        let file = state.file(&self.name)?;
        let range = offset as usize..offset as usize + data.len();
        let extension = vec![0; range.end.saturating_sub(file.volatile.len())];
        file.volatile.extend_from_slice(&extension);
        file.durable.extend_from_slice(&extension);
        file.volatile[range.clone()].copy_from_slice(data);
        file.overwrites.get_or_insert_default().ranges.push(range);
        failure.map_or(Ok(()), |kind| Err(kind.error()))
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.clone().sync(&self.name)
    }
}
