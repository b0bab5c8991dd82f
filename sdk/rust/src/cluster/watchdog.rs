//! Prints the stack of a test that runs out of time.

#![allow(unsafe_code, reason = "only a signal makes a blocked thread look at its own stack")]

use std::backtrace::Backtrace;
use std::cell::RefCell;
use std::ffi::c_int;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A thread that waits until it is dropped, or else signals the test's thread.
struct Watchdog(Option<(Sender<()>, JoinHandle<()>)>);

impl Drop for Watchdog {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            thread.join().expect("the watchdog does not panic");
        }
    }
}

thread_local! {
    static WATCHDOG: RefCell<Watchdog> = const { RefCell::new(Watchdog(None)) };
}

/// Prints the stack of this thread after `time_left`, unless it has ended.
pub(super) fn watch_this_thread(time_left: Duration) {
    // SAFETY: it has no preconditions.
    let watched = unsafe { libc::pthread_self() } as usize;
    let (sender, receiver) = mpsc::channel();
    let thread = thread::spawn(move || {
        if receiver.recv_timeout(time_left) == Err(RecvTimeoutError::Timeout) {
            // SAFETY: the thread is alive, because it waits for this one as it ends. The handler
            // may deadlock if the thread holds a lock, but the process is about to be killed.
            unsafe {
                libc::signal(libc::SIGQUIT, print_stack as *const () as libc::sighandler_t);
                libc::pthread_kill(watched as libc::pthread_t, libc::SIGQUIT);
            }
        }
    });
    WATCHDOG.set(Watchdog(Some((sender, thread))));
}

extern "C" fn print_stack(_: c_int) {
    eprintln!("The test has run out of time in:\n{}", Backtrace::force_capture());
}
