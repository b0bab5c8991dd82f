//! [`Writer`]: the transaction that makes a checkpoint.

use std::sync::Arc;

use labrys_raft::{Snapshot, SnapshotPoint};
use redb::WriteTransaction;

use super::stream::{self, Totals};
use super::{Checkpoint, Database, ROWS, Rows, SNAPSHOT, encode};
use crate::disk::StorageError;

/// A write transaction. It may exceed memory, and has no effect unless it is committed.
pub(crate) struct Writer {
    transaction: WriteTransaction,
    database: Arc<Database>,
    totals: Totals,
    /// The start of an imported row whose end has not arrived.
    partial_row: Vec<u8>,
}

impl Writer {
    /// Begins the first checkpoint of a new database.
    pub(crate) fn new(database: Arc<Database>) -> Result<Writer, StorageError> {
        let mut transaction = database.attempt(|| Ok(database.tree.begin_write()?))?;
        // Without this, a restart would read the whole tree.
        transaction.set_quick_repair(true);
        Ok(Writer { transaction, database, totals: Totals::default(), partial_row: Vec::new() })
    }

    /// Begins the checkpoint that follows `last`, which must be the last of its database.
    pub(crate) fn after(last: &Checkpoint) -> Result<Writer, StorageError> {
        assert_eq!(last.database.checkpoint()?.snapshot, last.snapshot);
        Ok(Writer {
            totals: Totals::of(&last.snapshot),
            ..Writer::new(Arc::clone(&last.database))?
        })
    }

    /// Writes the changes that a table has in memory.
    pub(crate) fn save(&mut self, changes: &Rows) -> Result<(), StorageError> {
        self.database.attempt(|| {
            let mut rows = self.transaction.open_table(ROWS)?;
            for (start, end) in &changes.removed {
                rows.retain_in(&start[..]..&end[..], |key, value| {
                    self.totals.subtract(key, value);
                    false
                })?;
            }
            Ok(())
        })?;
        self.insert(changes.inserted.iter().map(|(key, value)| (&key[..], &value[..])))
    }

    /// Writes the next part of a [`stream`].
    pub(crate) fn import(&mut self, part: &[u8]) -> Result<(), StorageError> {
        let mut bytes = std::mem::take(&mut self.partial_row);
        // The stream is damaged, and stays incomplete.
        if bytes.len() > stream::MAX_ROW_BYTES {
            self.partial_row = bytes;
            return Ok(());
        }
        bytes.extend_from_slice(part);
        let mut rest = &bytes[..];
        self.insert(std::iter::from_fn(|| stream::take_row(&mut rest)))?;
        bytes.drain(..bytes.len() - rest.len());
        self.partial_row = bytes;
        Ok(())
    }

    fn insert<'a>(
        &mut self,
        new: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<(), StorageError> {
        self.database.attempt(|| {
            let mut rows = self.transaction.open_table(ROWS)?;
            for (key, value) in new {
                self.totals.add(key, value);
                if let Some(old) = rows.insert(key, value)? {
                    self.totals.subtract(key, old.value());
                }
            }
            Ok(())
        })
    }

    /// Describes the rows as the state at `point`.
    pub(crate) fn snapshot(&self, point: SnapshotPoint) -> Snapshot {
        Snapshot { point, length_bytes: self.totals.length_bytes, checksum: self.totals.checksum }
    }

    /// Commits the rows as the state at `point`, and makes them durable. In between, `check` may
    /// refuse those of a new database.
    pub(crate) fn commit<T>(
        self,
        point: SnapshotPoint,
        check: impl FnOnce(Arc<Checkpoint>) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let snapshot = encode(&self.snapshot(point));
        self.database.attempt(|| {
            // This creates the table if there are no rows.
            self.transaction.open_table(ROWS)?;
            self.transaction.open_table(SNAPSHOT)?.insert((), &snapshot[..])?;
            Ok(self.transaction.commit()?)
        })?;
        let checked = check(self.database.checkpoint()?)?;
        self.database.pages.commit()?;
        Ok(checked)
    }
}
