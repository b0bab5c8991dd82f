//! [`Echo`]: shows a command's output on a terminal at once, and also logs it.

use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::thread::JoinHandle;

pub(super) struct Echo {
    /// Our end of the command's output.
    output: UnixStream,
    copying: JoinHandle<io::Result<()>>,
}

impl Echo {
    /// Connects the standard streams of `command` to the socket `terminal`.
    pub fn attach(command: &mut Command, terminal: &Path, log: &Path) -> io::Result<Echo> {
        let mut terminal = UnixStream::connect(terminal)?;
        let mut log = labrys_sanitize::output::open(log)?;
        let (output, its_output) = UnixStream::pair()?;
        command.stdin(OwnedFd::from(terminal.try_clone()?));
        command.stdout(OwnedFd::from(its_output.try_clone()?)).stderr(OwnedFd::from(its_output));
        let mut source = output.try_clone()?;
        let copying = std::thread::spawn(move || {
            let mut buffer = [0; 8192];
            loop {
                let length = source.read(&mut buffer)?;
                if length == 0 {
                    return terminal.shutdown(Shutdown::Both);
                }
                log.write_all(&buffer[..length])?;
                // The user may have gone.
                let _ = terminal.write_all(&buffer[..length]);
            }
        });
        Ok(Echo { output, copying })
    }

    /// Copies the rest of what the command has printed. Its children may still have the streams
    /// open, and are not waited for.
    pub fn finish(self) {
        // What is lost after an error is only a copy of the test's output.
        let _ = self.output.shutdown(Shutdown::Read);
        let _ = self.copying.join();
    }
}
