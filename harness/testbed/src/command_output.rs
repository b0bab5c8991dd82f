//! Waits for the output of a command, within limits of time and size.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::os::fd::OwnedFd;
use std::process::{Child, Output};
use std::sync::mpsc;
use std::time::Duration;

use labrys_sanitize::excess::LIMIT_BYTES;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, kill_process_group};

use crate::local_host::KILL_TIMEOUT;

/// How much of the end of its standard error is kept of a command. It is only quoted in a message.
const ERROR_BYTES: usize = 64 << 10;

/// The capacity of a pipe.
const READ_BYTES: usize = 64 << 10;

/// Waits for a command's output. Kills its process group on a timeout, or if its standard output
/// exceeds the limit.
pub(crate) fn output_within(child: Child, time_left: &dyn Fn() -> Duration) -> io::Result<Output> {
    let within = time_left();
    let group = Pid::from_child(&child);
    let (sender, receiver) = mpsc::channel();
    std::thread::Builder::new().name("command".to_owned()).spawn(move || {
        // The receiver is gone if the command outlived its SIGKILL, e.g. in uninterruptible sleep.
        let _ = sender.send(wait_with_output(child));
    })?;
    loop {
        if let Ok(output) = receiver.recv_timeout(time_left()) {
            return output;
        }
        if time_left().is_zero() {
            break;
        }
    }
    // The group's leader has not been reaped, so the ID cannot have been reused.
    let killed = kill_process_group(group, Signal::KILL);
    let gone = receiver.recv_timeout(KILL_TIMEOUT).is_ok() && killed.is_ok();
    let detail = if gone { "it was killed" } else { "it cannot be killed" };
    Err(io::Error::new(
        ErrorKind::TimedOut,
        format!("it did not exit within {:.1} s; {detail}", within.as_secs_f64()),
    ))
}

/// A pipe from a command, and what has come through it.
struct Pipe {
    /// `None` once it has ended.
    file: Option<File>,
    content: Vec<u8>,
}

impl Pipe {
    fn new(pipe: Option<impl Into<OwnedFd>>) -> Pipe {
        Pipe { file: pipe.map(|pipe| File::from(pipe.into())), content: Vec::new() }
    }
}

fn wait_with_output(mut child: Child) -> io::Result<Output> {
    let mut stdout = Pipe::new(child.stdout.take());
    let mut stderr = Pipe::new(child.stderr.take());
    while stdout.file.is_some() || stderr.file.is_some() {
        read_some([&mut stdout, &mut stderr])?;
        stderr.content.drain(..stderr.content.len().saturating_sub(ERROR_BYTES));
        if stdout.content.len() as u64 > LIMIT_BYTES {
            kill_process_group(Pid::from_child(&child), Signal::KILL)?;
            child.wait()?;
            return Err(io::Error::other(format!(
                "it has printed more than the limit of {} MiB. Make it print less",
                LIMIT_BYTES >> 20
            )));
        }
    }
    Ok(Output { status: child.wait()?, stdout: stdout.content, stderr: stderr.content })
}

/// Waits until some of the open pipes are ready, and reads once from each of those.
fn read_some(pipes: [&mut Pipe; 2]) -> io::Result<()> {
    let open: Vec<_> = pipes.into_iter().filter(|pipe| pipe.file.is_some()).collect();
    let files = open.iter().filter_map(|pipe| pipe.file.as_ref());
    let mut polled: Vec<_> = files.map(|file| PollFd::new(file, PollFlags::IN)).collect();
    retry_on_intr(|| poll(&mut polled, None))?;
    let are_ready: Vec<bool> = polled.iter().map(|file| !file.revents().is_empty()).collect();
    let mut buffer = vec![0; READ_BYTES];
    for (pipe, is_ready) in open.into_iter().zip(are_ready) {
        if is_ready && let Some(file) = &mut pipe.file {
            match file.read(&mut buffer)? {
                0 => pipe.file = None,
                length => pipe.content.extend(&buffer[..length]),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use labrys_host::Host as _;

    use crate::LocalHost;

    #[labrys_prerequisites::capped(256)]
    #[test]
    fn a_flood_of_output_is_an_error_and_a_flood_of_errors_keeps_its_end() {
        let directory = tempfile::tempdir().expect("a directory");
        let host = LocalHost::of_this_machine("n1", [127, 0, 0, 1].into(), directory.path());
        let host = host.expect("a host");
        let error_of = |script| {
            let within = std::time::Duration::from_secs(120);
            host.run_within(within, "sh", &["-c", script]).expect_err("an error").to_string()
        };
        assert!(error_of("cat /dev/zero").contains("more than the limit of 64 MiB"));
        let error = error_of("head -c 1000000 /dev/zero >&2; echo the cause >&2; exit 1");
        assert!(error.ends_with("the cause") && error.len() < 100_000);
    }
}
