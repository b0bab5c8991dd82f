//! The algorithm of Wing and Gong with Lowe's cache, written from its definition. Crashed
//! operations complete last.

use std::collections::HashSet;

use super::models::{INITIAL, Timed, step};

/// Returns the number of completions that the best order gets past, and the number of steps.
/// Returns `None` after `limit` steps.
pub fn search(history: &[Timed], limit: u64) -> Option<(usize, u64)> {
    assert!(history.is_sorted_by_key(|timed| timed.start));
    let mut by_end: Vec<usize> =
        (0..history.len()).filter(|&position| history[position].end.is_some()).collect();
    by_end.sort_by_key(|&position| history[position].end);
    let linearized = vec![0; history.len().div_ceil(64)];
    let mut search =
        Search { history, by_end, linearized, cache: HashSet::new(), furthest: 0, steps: 0, limit };
    search.from(&INITIAL, 0, 0);
    (search.steps < limit).then_some((search.furthest, search.steps))
}

struct Search<'h> {
    history: &'h [Timed],
    by_end: Vec<usize>,
    linearized: Vec<u64>,
    cache: HashSet<(Vec<u64>, Vec<i64>)>,
    furthest: usize,
    steps: u64,
    limit: u64,
}

impl Search<'_> {
    /// Returns whether the search is over. The first `passed` of `by_end` and the first `first` of
    /// the history are linearized.
    fn from(&mut self, state: &[i64], mut passed: usize, mut first: usize) -> bool {
        while self.by_end.get(passed).is_some_and(|&position| self.is_linearized(position)) {
            passed += 1;
        }
        self.furthest = self.furthest.max(passed);
        let Some(&next_to_end) = self.by_end.get(passed) else { return true };
        while self.is_linearized(first) {
            first += 1;
        }
        for (position, timed) in self.history.iter().enumerate().skip(first) {
            if Some(timed.start) > self.history[next_to_end].end {
                break;
            }
            if self.is_linearized(position) {
                continue;
            }
            self.steps += 1;
            if self.steps >= self.limit {
                return true;
            }
            let Some(next) = step(state, &timed.op) else { continue };
            self.linearized[position / 64] ^= 1 << (position % 64);
            if self.cache.insert((self.linearized.clone(), next.clone()))
                && self.from(&next, passed, first)
            {
                return true;
            }
            self.linearized[position / 64] ^= 1 << (position % 64);
        }
        false
    }

    fn is_linearized(&self, position: usize) -> bool {
        self.linearized[position / 64] >> (position % 64) & 1 == 1
    }
}
