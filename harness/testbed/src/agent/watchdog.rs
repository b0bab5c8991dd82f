//! [`Watchdog`]: the idle timeout of one connection, including its handshake.
//!
//! A dedicated thread checks the timeout, so blocked I/O never delays the check. Closing the
//! connection unblocks every thread that waits for an unresponsive peer.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::process::lock;

/// How often the idle timeout is checked. It only needs to be small compared with that timeout.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Closes a connection that has been idle for too long.
pub struct Watchdog(Mutex<State>);

struct State {
    received_at: Instant,
    within: Duration,
    cut: Option<Box<dyn Fn() + Send>>,
    is_cut: bool,
    idle_for: Option<Duration>,
}

impl Watchdog {
    /// Starts a watchdog with the idle timeout `within`. It runs until it is dropped or the
    /// connection is closed.
    pub fn start(within: Duration) -> std::io::Result<Arc<Watchdog>> {
        let received_at = Instant::now();
        let state = State { received_at, within, cut: None, is_cut: false, idle_for: None };
        let watchdog = Arc::new(Watchdog(Mutex::new(state)));
        let watched = Arc::downgrade(&watchdog);
        let watch = move || {
            while watched.upgrade().is_some_and(|watchdog| !watchdog.poll()) {
                std::thread::sleep(POLL_INTERVAL);
            }
        };
        std::thread::Builder::new().name("watch".to_owned()).spawn(watch)?;
        Ok(watchdog)
    }

    /// Changes the idle timeout and restarts the timer.
    pub fn set_timeout(&self, within: Duration) {
        let mut state = lock(&self.0);
        (state.received_at, state.within) = (Instant::now(), within);
    }

    /// Registers the callback that closes the connection. Calls it immediately if the connection is
    /// already closed.
    pub fn on_close(&self, cut: impl Fn() + Send + 'static) {
        let mut state = lock(&self.0);
        if state.is_cut {
            drop(state);
            cut();
        } else {
            state.cut = Some(Box::new(cut));
        }
    }

    /// Restarts the timer. Any byte that the peer sends or accepts counts as activity.
    pub fn record_activity(&self) {
        lock(&self.0).received_at = Instant::now();
    }

    pub fn last_activity(&self) -> Instant {
        lock(&self.0).received_at
    }

    pub fn cut(&self) {
        let mut state = lock(&self.0);
        state.is_cut = true;
        let cut = state.cut.take();
        // The callback may block, so do not hold the lock.
        drop(state);
        if let Some(cut) = cut {
            cut();
        }
    }

    /// Returns how long the connection had been idle, if it was closed for that reason.
    pub fn timed_out_after(&self) -> Option<Duration> {
        lock(&self.0).idle_for
    }

    /// Closes the connection if it has timed out. Returns whether it is closed.
    fn poll(&self) -> bool {
        let mut state = lock(&self.0);
        let idle_for = state.received_at.elapsed();
        if !state.is_cut && idle_for > state.within {
            state.idle_for = Some(idle_for);
            drop(state);
            self.cut();
            return true;
        }
        state.is_cut
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn idle_connection_is_closed_once_and_a_late_callback_runs_immediately() {
        let (cut, was_cut) = mpsc::channel();
        let watchdog = Watchdog::start(Duration::from_millis(10)).expect("a thread");
        let notify = cut.clone();
        watchdog.on_close(move || notify.send("open").expect("the receiver is alive"));
        assert_eq!(was_cut.recv_timeout(Duration::from_secs(20)), Ok("open"));
        assert!(
            watchdog.timed_out_after().is_some_and(|silent| silent > Duration::from_millis(10))
        );
        watchdog.cut();
        watchdog.on_close(move || cut.send("late").expect("the receiver is alive"));
        assert_eq!(was_cut.try_iter().collect::<Vec<_>>(), ["late"]);
    }
}
