//! [`Gate`]: tracks in-flight actions that change the machine, and rejects new ones once it is
//! closed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use crate::process::eventually;

#[derive(Default)]
pub(super) struct Gate {
    is_closed: AtomicBool,
    in_flight: Arc<AtomicUsize>,
}

/// Guard for one in-flight action. Shutdown waits until all guards are dropped.
pub(super) struct Guard(Arc<AtomicUsize>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Gate {
    /// Returns `None` if the gate is closed.
    pub fn enter(&self) -> Option<Guard> {
        // Increment before checking: either the check below sees a concurrent `close`, or that
        // `close` waits for this guard.
        self.in_flight.fetch_add(1, Ordering::SeqCst);
        let guard = Guard(Arc::clone(&self.in_flight));
        (!self.is_closed.load(Ordering::SeqCst)).then_some(guard)
    }

    /// Closes the gate and waits for all guards to be dropped. Returns how many remain after
    /// `within`.
    pub fn close(&self, within: Duration) -> usize {
        self.is_closed.store(true, Ordering::SeqCst);
        self.wait_until_empty(within)
    }

    /// Like `close`, but leaves the gate open.
    pub fn wait_until_empty(&self, within: Duration) -> usize {
        let in_flight = || self.in_flight.load(Ordering::SeqCst);
        if eventually(within, || in_flight() == 0) { 0 } else { in_flight() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_waits_for_guards_and_rejects_new_ones() {
        let gate = Gate::default();
        let has_left = AtomicBool::new(false);
        std::thread::scope(|threads| {
            let guard = gate.enter().expect("it is open");
            threads.spawn(|| {
                while !gate.is_closed.load(Ordering::SeqCst) {
                    std::thread::yield_now();
                }
                assert!(gate.enter().is_none());
                has_left.store(true, Ordering::SeqCst);
                drop(guard);
            });
            assert_eq!(gate.close(Duration::from_secs(60)), 0);
            assert!(has_left.load(Ordering::SeqCst), "it was waited for");
        });
        assert!(gate.enter().is_none());
    }

    #[test]
    fn close_returns_the_number_of_remaining_guards() {
        let gate = Gate::default();
        let _guard = gate.enter();
        assert_eq!(gate.close(Duration::from_millis(1)), 1);
    }
}
