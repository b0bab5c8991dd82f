//! [`Table`]: a sorted map whose keys and values have types.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::rows::end_of_table;
use super::{Rows, decode, encode, inconsistent};

/// The ids of the tables. They are part of the format on disk.
pub(crate) mod id {
    pub(crate) const HEAD: u8 = 0;
    pub(crate) const CURRENT: u8 = 1;
    pub(crate) const PAST: u8 = 2;
    pub(crate) const CHANGES: u8 = 3;
    pub(crate) const VALUES: u8 = 4;
    pub(crate) const LEASES: u8 = 5;
    pub(crate) const ATTACHED: u8 = 6;
    pub(crate) const LOCKS: u8 = 7;
    pub(crate) const SESSIONS: u8 = 8;
    pub(crate) const SHARD_LOCKS: u8 = 9;
    pub(crate) const SHARD_VERSIONS: u8 = 10;
    pub(crate) const SHARD_ROLLBACKS: u8 = 11;
    pub(crate) const SHARD_UNCOLLECTED: u8 = 12;
    pub(crate) const SHARD_COMMITS: u8 = 13;
}

/// A type whose encodings sort as its values do, and of which none is the start of another.
pub(crate) trait Key {
    fn write(&self, out: &mut Vec<u8>);

    /// Takes a value from the front of `bytes`.
    fn take(bytes: &mut &[u8]) -> Option<Self>
    where
        Self: Sized;
}

/// Implements [`Key`] for wrappers of this integer type.
macro_rules! number_key {
    ($integer:ty: $($name:ty),*) => {$(
        impl $crate::database::Key for $name {
            fn write(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.0.to_be_bytes());
            }

            fn take(bytes: &mut &[u8]) -> Option<Self> {
                let number = bytes.split_off(..size_of::<$integer>())?;
                Some(Self(<$integer>::from_be_bytes(number.try_into().ok()?)))
            }
        }
    )*};
}
pub(crate) use number_key;

/// A zero is written as `0 1`, and `0 0` is the end.
impl Key for Bytes {
    fn write(&self, out: &mut Vec<u8>) {
        for part in self.split(|byte| *byte == 0) {
            out.extend_from_slice(part);
            out.extend_from_slice(&[0, 1]);
        }
        out.pop();
        out.push(0);
    }

    fn take(bytes: &mut &[u8]) -> Option<Bytes> {
        let mut key = Vec::new();
        loop {
            let length = bytes.iter().position(|byte| *byte == 0)?;
            key.extend_from_slice(bytes.split_off(..length)?);
            if bytes.split_off(..2)? == [0, 0] {
                return Some(key.into());
            }
            key.push(0);
        }
    }
}

impl<A: Key, B: Key> Key for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some((A::take(bytes)?, B::take(bytes)?))
    }
}

/// A sorted map that may exceed memory. Cloning is O(1), and all else O(log n) for each row, which
/// is copied.
#[derive(Clone, Debug)]
pub(crate) struct Table<const ID: u8, K, V> {
    rows: Rows,
    types: PhantomData<(K, V)>,
}

impl<const ID: u8, K, V> Default for Table<ID, K, V> {
    fn default() -> Self {
        Table { rows: Rows::default(), types: PhantomData }
    }
}

impl<const ID: u8, K, V> PartialEq for Table<ID, K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.rows.all(ID).eq(other.rows.all(ID))
    }
}

impl<const ID: u8, K, V> Eq for Table<ID, K, V> {}

impl<const ID: u8, K: Key, V: Serialize + DeserializeOwned> Table<ID, K, V> {
    fn key(key: &impl Key) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(40);
        bytes.push(ID);
        key.write(&mut bytes);
        bytes
    }

    fn row((key, value): (Bytes, Bytes)) -> (K, V) {
        (
            K::take(&mut &key[1..]).unwrap_or_else(|| inconsistent("its key is malformed")),
            decode(&value),
        )
    }

    pub(crate) fn get(&self, key: &K) -> Option<V> {
        self.rows.get(&Self::key(key), decode)
    }

    pub(crate) fn insert(&mut self, key: &K, value: &V) {
        self.rows.insert(Self::key(key).into(), encode(value).into());
    }

    pub(crate) fn remove(&mut self, key: &K) {
        self.rows.remove(Self::key(key).into());
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (K, V)> {
        self.rows.all(ID).map(Self::row)
    }

    /// Iterates in order from `start` to before `end`, if there is one.
    pub(crate) fn range<'a>(
        &'a self,
        start: &K,
        end: Option<&K>,
    ) -> impl Iterator<Item = (K, V)> + use<'a, ID, K, V> {
        let end = end.map_or_else(|| end_of_table(&[ID]), |end| Self::key(end).into());
        self.rows.range(Self::key(start).into(), end).map(Self::row)
    }

    /// Returns the id and the rows, for checkpoints.
    pub(crate) fn untyped(&mut self) -> (u8, &mut Rows) {
        (ID, &mut self.rows)
    }
}

impl<const ID: u8, A: Key, B: Key, V: Serialize + DeserializeOwned> Table<ID, (A, B), V> {
    /// Among the rows with the same first part as `key`, returns the last up to and including
    /// `key`.
    pub(crate) fn last_up_to(&self, key: &(A, B)) -> Option<(B, V)> {
        let ((_, second), value) =
            Self::row(self.rows.last_in(&Self::key(&key.0), &Self::key(key))?);
        Some((second, value))
    }
}
