//! Stand-in for `VecDeque::pop_front_if`, which needs Rust 1.93.

use std::collections::VecDeque;

/// Pops the front of `queue` if it satisfies `is_wanted`.
pub(crate) fn pop_front_if<T>(
    queue: &mut VecDeque<T>,
    is_wanted: impl FnOnce(&T) -> bool,
) -> Option<T> {
    if queue.front().is_some_and(is_wanted) { queue.pop_front() } else { None }
}
