//! The timestamp oracle (Percolator, section 2.3).
//!
//! The oracle's Raft group stores one number, an upper bound on all timestamps so far. The leader
//! raises the bound about once a second, which reserves a *window* of timestamps that it then hands
//! out from memory. A new leader starts above the stored bound.
//!
//! Before it hands out a batch of timestamps, a node reads the bound linearizably. If another node
//! has raised the bound, that node may have handed out higher timestamps, so this node discards the
//! rest of its window. The order of timestamps therefore depends on no clock. The clock only makes
//! timestamps advance at about the rate of real time, so that the difference between two timestamps
//! can serve as the age of a lock or a snapshot.

use labrys_raft::{Defect, Defects};

use super::{Error, Timestamp};

/// How far ahead of the latest timestamp the bound is set. At a failover, timestamps jump forward
/// by at most this much.
const WINDOW_MS: u64 = 1000;

/// Maximum timestamps in a batch.
pub const MAX_BATCH: u32 = 10_000;

/// The replicated bound, initially 0. Both operations are linearizable.
pub trait StoredBound {
    /// Returns the bound.
    fn load(&mut self) -> impl Future<Output = Result<Timestamp, Error>>;

    /// Sets the bound to `new` if it is `old`, and fails otherwise. Even if this returns an error,
    /// the bound may still be set to `new`.
    fn replace(
        &mut self,
        old: Timestamp,
        new: Timestamp,
    ) -> impl Future<Output = Result<(), Error>>;
}

/// The timestamps that this node has reserved.
#[derive(Debug)]
struct Window {
    /// The bound that this node last stored. The bound only grows, so if it still has this value,
    /// no other node has written it since.
    stored: Timestamp,
    next: Timestamp,
    /// Exclusive end.
    end: Timestamp,
    /// The first timestamp after this node took over, and the local time then.
    origin: (Timestamp, u64),
}

/// The volatile state of one node's oracle.
#[derive(Debug)]
pub struct Oracle {
    window: Option<Window>,
    defects: Defects,
}

impl Oracle {
    /// Creates an oracle that has reserved nothing.
    pub fn new(defects: Defects) -> Oracle {
        Oracle { window: None, defects }
    }

    /// Allocates `count` consecutive timestamps, and returns the first. They are higher than every
    /// timestamp that any node returned before this call. `now_ms` is the local time, which may
    /// jump forwards or backwards. Cancel-safe.
    pub async fn allocate(
        &mut self,
        bound: &mut impl StoredBound,
        count: u32,
        now_ms: u64,
    ) -> Result<Timestamp, Error> {
        if !(1..=MAX_BATCH).contains(&count) {
            return Err(Error::Invalid(format!(
                "a batch has 1 to {MAX_BATCH} timestamps, not {count}"
            )));
        }
        let stored = bound.load().await?;
        let own = self.window.take().filter(|window| window.stored == stored);
        let next = stored.next();
        let mut window = own.unwrap_or(Window { stored, next, end: next, origin: (next, now_ms) });
        let first =
            window.next.max(window.origin.0.plus_ms(now_ms.saturating_sub(window.origin.1)));
        let exhausted = || Error::Unavailable("the timestamps are exhausted".to_owned());
        window.next = Timestamp(first.0.checked_add(count.into()).ok_or_else(exhausted)?);
        if window.next > window.end {
            window.end = window.next.plus_ms(WINDOW_MS);
            window.stored =
                if self.defects.has(Defect::ShardedOracleSavesTime) { first } else { window.end };
            bound.replace(stored, window.stored).await?;
        }
        self.window = Some(window);
        Ok(first)
    }
}
