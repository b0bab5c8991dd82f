//! Internal commands: helper processes of the harness and the nemesis. Each exits when its standard input closes or its command file is
//! removed.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use anyhow::Context;
use labrys_harness::faults::NemesisSetup;
use labrys_nemesis::{
    Programs, ServeConfig, Timeouts, ignore_terminal_signals, serve, start_high_priority_session,
};
use labrys_testbed::hosts_from;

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

/// Applies faults, and undoes them when standard input closes, e.g. because the harness was killed.
pub fn serve_nemesis(setup: &Path) -> Outcome {
    // This fails if the process is a process group leader. The process then continues at normal priority.
    let _ = start_high_priority_session();
    ignore_terminal_signals().context("detaching from the terminal")?;
    let text = std::fs::read(setup).with_context(|| setup.display().to_string())?;
    let setup: NemesisSetup = serde_json::from_slice(&text).with_context(|| setup.display().to_string())?;
    let config = ServeConfig {
        run_tag: setup.run_tag,
        journal: setup.journal,
        testbed: serde_json::to_value(&setup.testbed)?,
        daemons: BTreeMap::new(),
        programs: Programs {
            packets: this_program(&[PACKETS]),
            cpu: this_program(&[CPU]),
            clock: Vec::new(),
        },
        timeouts: Timeouts::default(),
    };
    serve(config, hosts_from(&setup.testbed)?, std::io::stdin(), std::io::stdout())?;
    Ok(0)
}

/// Becomes a program in an image. `words` are a launcher and its arguments.
pub fn enter_image(words: &[OsString]) -> Outcome {
    let (code, error) = labrys_testbed::image::launch(Path::new(&words[0]), &words[1..]);
    Err(Failure { code, error })
}
