//! Internal commands: helper processes of the harness and the nemesis. Each exits when its standard input closes or its command file is
//! removed.

use std::ffi::OsString;
use std::path::Path;

use labrys_nemesis::Programs;

use crate::exit::{Failure, Outcome};

pub const DISK: &str = labrys_testbed::disks::DISK_PROCESS;
pub const CONTAINER: &str = labrys_testbed::image::CONTAINER_PROCESS;
pub const PACKETS: &str = "packet-process";
pub const CPU: &str = "cpu-process";

/// Returns a command line that starts this program again, even if its binary has been replaced on disk.
pub fn this_program(arguments: &[&str]) -> Vec<String> {
    let arguments = arguments.iter().map(|argument| (*argument).to_owned());
    std::iter::once(format!("/proc/{}/exe", std::process::id())).chain(arguments).collect()
}

/// Runs the nemesis of a local run.
pub fn serve_nemesis(setup: &Path) -> Outcome {
    let programs =
        Programs { packets: this_program(&[PACKETS]), cpu: this_program(&[CPU]), clock: Vec::new() };
    labrys_harness::faults::serve_nemesis(setup, programs)?;
    Ok(0)
}

/// Becomes a program in an image. `words` are a launcher and its arguments.
pub fn enter_image(words: &[OsString]) -> Outcome {
    let (code, error) = labrys_testbed::image::launch(Path::new(&words[0]), &words[1..]);
    Err(Failure { code, error })
}
