//! The tracer, which is PID 1 of the namespaces.
//!
//! Its modules:
//!
//! - `sys`: all `unsafe` code: ptrace, seccomp, the shared clock page.
//! - `busy_loops`, `clock`, `devices`, `layout`, `maps`, `memory`, `mirror`, `network`,
//!   `processor`, `race_points`, `random`, `sandbox`, `stacks`, `vdso`: independent of `world`.
//! - `world`, `exec`, `instruction`: threads, processes and machines; the set-up of a new program;
//!   single steps.
//! - `slow_points`, `preemption`, `watchdog`, `deadlock`: delay injection; busy threads; spin
//!   loops; deadlock detection.
//! - `calls`: the table of system calls, and their emulations.
//! - `scheduler`: the main loop.

mod busy_loops;
mod calls;
mod clock;
mod deadlock;
mod devices;
mod exec;
mod instruction;
mod layout;
mod maps;
mod memory;
mod messages;
mod mirror;
mod network;
mod overlays;
mod preemption;
mod processor;
mod race_points;
mod random;
mod sandbox;
mod scheduler;
mod slow_points;
mod stacks;
#[allow(unsafe_code, reason = "ptrace and seccomp have no safe interface")]
mod sys;
mod vdso;
mod watchdog;
mod world;

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::error::Doing;
use crate::{Config, Error, Summary};

pub fn run(config: &Config, inspector: impl FnOnce(&Path)) -> Result<Summary, Error> {
    let trace =
        File::create(&config.trace).doing(&format!("creating {}", config.trace.display()))?;
    let started = std::time::SystemTime::now();
    let _claim = sandbox::stay_on_one_cpu().doing("choosing a CPU")?;
    sandbox::run_as_init(
        config,
        sandbox::Files::Simulated,
        |mirror, await_inspection| {
            scheduler::supervise(config, trace, started, mirror, await_inspection)
        },
        inspector,
    )
}

pub fn run_untraced(config: &Config) -> Result<(), Error> {
    sandbox::run_as_init(
        config,
        sandbox::Files::Real,
        |mirror, _| {
            let ended = await_program(config, mirror).doing("running the program");
            // Without a tracer, the remaining processes are still running. Kill them before their
            // files are copied.
            sandbox::reap_all();
            ended
        },
        |_| (),
    )
}

fn await_program(config: &Config, mut mirror: mirror::Mirror) -> std::io::Result<()> {
    // Trades the delay in noticing an exit or a signal against idle wake-ups.
    const POLL_INTERVAL: Duration = Duration::from_millis(20);
    let mut child = sys::confine(&mut sandbox::first_command(config)?).spawn()?;
    while child.try_wait()?.is_none() {
        if sys::take_interrupt() {
            sys::kill(child.id().cast_signed(), None, libc::SIGTERM)?;
        }
        mirror.update(Instant::now())?;
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
