//! [`Gate`]: what begins something on the machine goes through it; once it is closed, nothing begins any more.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use crate::process::eventually;

#[derive(Default)]
pub(super) struct Gate {
    is_closed: AtomicBool,
    inside: Arc<AtomicUsize>,
}

/// Whoever has it is inside, until it is dropped.
pub(super) struct Pass(Arc<AtomicUsize>);

impl Drop for Pass {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Gate {
    /// `None` once it is closed.
    pub fn enter(&self) -> Option<Pass> {
        // Counted before the gate is looked at: whoever closes it meanwhile is seen here, or waits for this.
        self.inside.fetch_add(1, Ordering::SeqCst);
        let pass = Pass(Arc::clone(&self.inside));
        (!self.is_closed.load(Ordering::SeqCst)).then_some(pass)
    }

    /// Lets nobody in any more, and waits until all have left; how many have not `within` that time.
    pub fn close(&self, within: Duration) -> usize {
        self.is_closed.store(true, Ordering::SeqCst);
        self.wait_until_empty(within)
    }

    /// The same without closing it.
    pub fn wait_until_empty(&self, within: Duration) -> usize {
        let inside = || self.inside.load(Ordering::SeqCst);
        if eventually(within, || inside() == 0) { 0 } else { inside() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closing_waits_for_those_inside_and_lets_no_others_in() {
        let (gate, has_left) = (Gate::default(), AtomicBool::new(false));
        std::thread::scope(|threads| {
            let pass = gate.enter().expect("it is open");
            threads.spawn(|| {
                while !gate.is_closed.load(Ordering::SeqCst) {
                    std::thread::yield_now();
                }
                assert!(gate.enter().is_none());
                has_left.store(true, Ordering::SeqCst);
                drop(pass);
            });
            assert_eq!(gate.close(Duration::from_secs(60)), 0);
            assert!(has_left.load(Ordering::SeqCst), "it was waited for");
        });
        assert!(gate.enter().is_none());
    }

    #[test]
    fn closing_counts_those_that_are_still_inside() {
        let gate = Gate::default();
        let _pass = gate.enter();
        assert_eq!(gate.close(Duration::from_millis(1)), 1);
    }
}
