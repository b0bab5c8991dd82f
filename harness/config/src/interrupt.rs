//! Process-wide handling of SIGINT, SIGTERM and SIGHUP.
//!
//! After [`install`], a signal only sets a flag. Runs poll the flag, stop early and record the
//! interruption in their history, so that their verdict cannot be valid. No thread is started,
//! because the process must be single-threaded when it creates its namespaces.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use nix::sys::signal::Signal;

/// Exit code after a second SIGINT: the verdict is unknown.
const FORCED_EXIT_CODE: i32 = 2;

/// Number of the last signal received, or 0.
static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// The signal that interrupted this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("interrupted by {0}")]
pub struct Interrupted(pub Signal);

/// Installs the handlers. Call it once. A signal that the process inherited as ignored (`nohup`)
/// stays ignored.
///
/// A second SIGINT exits at once. A second SIGTERM or SIGHUP does not, because `timeout` and shells
/// deliver those signals twice.
pub fn install() -> io::Result<()> {
    install_handlers(true)
}

/// Like [`install`], for a child process of Labrys. It may get any signal twice: from the sender
/// and from its parent.
pub fn install_in_child() -> io::Result<()> {
    install_handlers(false)
}

fn install_handlers(can_be_forced: bool) -> io::Result<()> {
    let ignored = ignored_signals();
    if ignored & (1 << (Signal::SIGCHLD as i32 - 1)) != 0 {
        // Stop ignoring SIGCHLD, or the kernel would discard the exit status of each child.
        signal_hook::flag::register(Signal::SIGCHLD as i32, Arc::default())?;
    }
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
        let number = signal as i32;
        if ignored & (1 << (number - 1)) != 0 {
            continue;
        }
        if signal == Signal::SIGINT && can_be_forced {
            let seen = Arc::new(AtomicBool::new(false));
            signal_hook::flag::register_conditional_shutdown(
                number,
                FORCED_EXIT_CODE,
                Arc::clone(&seen),
            )?;
            signal_hook::flag::register(number, seen)?;
        }
        signal_hook::flag::register_usize(number, Arc::clone(&RECEIVED), signal as usize)?;
    }
    Ok(())
}

/// Returns the mask `SigIgn` of proc(5); no signal counts as ignored where `/proc` is not mounted.
fn ignored_signals() -> u64 {
    labrys_host::proc::status(std::process::id().cast_signed()).map_or(0, |status| status.sigign)
}

/// Returns the signal that this process has received, if any. Costs one atomic load.
pub fn received() -> Option<Interrupted> {
    let number = i32::try_from(RECEIVED.load(Ordering::Relaxed)).ok()?;
    Signal::try_from(number).ok().map(Interrupted)
}

/// Fails if this process has received a signal.
pub fn check() -> Result<(), Interrupted> {
    received().map_or(Ok(()), Err)
}
