//! [`ConnectionWatch`]: one connection of the harness, from before it is opened to its end: when it received something last, and
//! how it is closed.
//!
//! It is watched by a thread that does nothing else, and so is never blocked: whoever waits for a peer that says nothing and takes
//! nothing is set free by the cut.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::process::lock;

const CHECK_EVERY: Duration = Duration::from_millis(50);

/// A connection that is closed when it receives nothing for too long.
pub struct ConnectionWatch(Mutex<State>);

struct State {
    received_at: Instant,
    within: Duration,
    cut: Option<Box<dyn Fn() + Send>>,
    is_cut: bool,
    silent_for: Option<Duration>,
}

impl ConnectionWatch {
    /// One that must receive something every `within`, from now on, and which is watched until it is dropped.
    pub fn watched(within: Duration) -> std::io::Result<Arc<ConnectionWatch>> {
        let received_at = Instant::now();
        let state = State { received_at, within, cut: None, is_cut: false, silent_for: None };
        let connection_watch = Arc::new(ConnectionWatch(Mutex::new(state)));
        let watched = Arc::downgrade(&connection_watch);
        let watch = move || {
            while watched.upgrade().is_some_and(|connection_watch| !connection_watch.is_over()) {
                std::thread::sleep(CHECK_EVERY);
            }
        };
        std::thread::Builder::new().name("watch".to_owned()).spawn(watch)?;
        Ok(connection_watch)
    }

    /// It must receive something every `within` from now on.
    pub fn allow(&self, within: Duration) {
        let mut state = lock(&self.0);
        (state.received_at, state.within) = (Instant::now(), within);
    }

    /// This is how it is cut, whoever is blocked on it. Done at once if it has been cut before.
    pub fn is_cut_by(&self, cut: impl Fn() + Send + 'static) {
        let mut state = lock(&self.0);
        if state.is_cut {
            drop(state);
            cut();
        } else {
            state.cut = Some(Box::new(cut));
        }
    }

    /// Something has come, or was taken: a single byte is a sign of life.
    pub fn note_received(&self) {
        lock(&self.0).received_at = Instant::now();
    }

    pub fn cut(&self) {
        let mut state = lock(&self.0);
        state.is_cut = true;
        let cut = state.cut.take();
        // It may take its time, which nobody must wait for who has heard something.
        drop(state);
        if let Some(cut) = cut {
            cut();
        }
    }

    /// For how long it had received nothing, if it was closed for that.
    pub fn was_silent_for(&self) -> Option<Duration> {
        lock(&self.0).silent_for
    }

    /// Whether it has been cut; cuts it if it is silent.
    fn is_over(&self) -> bool {
        let mut state = lock(&self.0);
        let silent_for = state.received_at.elapsed();
        if !state.is_cut && silent_for > state.within {
            state.silent_for = Some(silent_for);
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
    fn a_silent_connection_is_closed_once_and_one_opened_after_that_immediately() {
        let (cut, was_cut) = mpsc::channel();
        let connection_watch = ConnectionWatch::watched(Duration::from_millis(10)).expect("a thread");
        let notify = cut.clone();
        connection_watch.is_cut_by(move || notify.send("open").expect("somebody waits"));
        assert_eq!(was_cut.recv_timeout(Duration::from_secs(20)), Ok("open"));
        assert!(connection_watch.was_silent_for().is_some_and(|silent| silent > Duration::from_millis(10)));
        connection_watch.cut();
        connection_watch.is_cut_by(move || cut.send("late").expect("somebody waits"));
        assert_eq!(was_cut.try_iter().collect::<Vec<_>>(), ["late"]);
    }
}
