//! [`Devices`]: the supervisor's side of [devices](crate::device).

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};

use rustix::io::Errno;

use crate::device::{Notice, TICK_INTERVAL};

#[derive(Default)]
pub struct Devices {
    running: Vec<(Child, UnixStream)>,
    /// The true time of the next regular tick.
    next_tick_ns: i64,
}

impl Devices {
    /// Starts a device, and waits until it is ready or has ended.
    pub fn start(&mut self, words: &[String], output: &Path) -> io::Result<()> {
        let (program, arguments) = words.split_first().ok_or(Errno::INVAL)?;
        let (mut ours, theirs) = UnixStream::pair()?;
        let output = File::create(output)?;
        let mut child = Command::new(program)
            .args(arguments)
            .stdin(OwnedFd::from(theirs))
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()?;
        match answer(&mut ours) {
            Ok(_) => self.running.push((child, ours)),
            Err(_) => reap(&mut child),
        }
        Ok(())
    }

    /// Sends a notice to each device in turn, and then calls `after` with its PID. Returns the
    /// first error that one of them reports.
    pub fn notify(&mut self, notice: Notice, mut after: impl FnMut(u32)) -> Result<(), Errno> {
        let line = serde_json::to_string(&notice).expect("a notice has no map") + "\n";
        let mut errno = 0;
        self.running.retain_mut(|(child, socket)| {
            let answered = socket.write_all(line.as_bytes()).and_then(|()| answer(socket));
            after(child.id());
            match answered {
                Ok(number) if errno == 0 => errno = number,
                Ok(_) => {}
                Err(_) => reap(child),
            }
            answered.is_ok()
        });
        if errno == 0 { Ok(()) } else { Err(Errno::from_raw_os_error(errno)) }
    }

    /// Returns whether a regular tick is due, and if so, schedules the next one.
    pub fn take_tick(&mut self, now_ns: i64) -> bool {
        let is_due = !self.running.is_empty() && now_ns >= self.next_tick_ns;
        if is_due {
            self.next_tick_ns = now_ns + TICK_INTERVAL.as_nanos() as i64;
        }
        is_due
    }

    /// Tells the devices that the run has ended, and waits for them. They unmount their file
    /// systems.
    pub fn stop(&mut self) {
        for (mut child, socket) in self.running.drain(..) {
            drop(socket);
            reap(&mut child);
        }
    }
}

fn answer(socket: &mut UnixStream) -> io::Result<i32> {
    let mut bytes = [0; 4];
    socket.read_exact(&mut bytes).map(|()| i32::from_le_bytes(bytes))
}

fn reap(child: &mut Child) {
    // This fails if the tracer, which waits for any child, has reaped it already.
    let _ = child.wait();
}
