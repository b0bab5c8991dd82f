//! Internal commands: the processes that Labrys starts itself. A helper of the harness or the
//! nemesis exits when its standard input closes or its command file is removed.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use labrys_nemesis::Programs;
use labrys_run::{runner, system_check};

use super::agent;
use crate::exit::{Failure, Outcome};

const DISK: &str = labrys_testbed::disks::DISK_PROCESS;
const CONTAINER: &str = labrys_testbed::image::CONTAINER_PROCESS;
pub const PACKETS: &str = "packet-process";
pub const CPU: &str = "cpu-process";

#[derive(clap::Subcommand)]
pub enum Command {
    /// Run nodes and faults on another machine; started by `labrys test --testbed ssh`
    #[command(name = agent::NAME, hide = true)]
    Agent(agent::Arguments),
    /// Apply and undo faults; started by `labrys test`
    #[command(name = "nemesis-process", hide = true)]
    NemesisProcess {
        #[arg(long)]
        setup: PathBuf,
    },
    /// Perform one run; started by every command that makes runs
    #[command(name = runner::COMMAND, hide = true)]
    RunProcess,
    /// Try a description; started by `labrys system check`
    #[command(name = system_check::COMMAND, hide = true)]
    SystemCheckProcess,
    /// Run a program deterministically; started by `labrys sim`
    #[command(name = runner::SUPERVISOR, hide = true)]
    SupervisorProcess,
    /// Perform a run under the supervisor; started by it
    #[command(name = runner::SUPERVISED, hide = true)]
    SupervisedRun,
    /// Serve the disk of a node; started by `labrys test`
    #[command(name = DISK, hide = true)]
    DiskProcess { commands: PathBuf },
    /// Execute a program in the image of a node; the interpreter of a launcher
    #[command(name = CONTAINER, hide = true)]
    ContainerProcess {
        /// The launcher and its arguments
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<OsString>,
    },
    /// Delay, reorder and corrupt packets; started by the nemesis
    #[command(name = PACKETS, hide = true)]
    PacketProcess { commands: PathBuf },
    /// Limit the CPU time of a process; started by the nemesis
    #[command(name = CPU, hide = true)]
    CpuProcess { commands: PathBuf },
}

pub fn run(command: Command) -> Outcome {
    match command {
        Command::Agent(arguments) => agent::run(&arguments),
        Command::NemesisProcess { setup } => serve_nemesis(&setup),
        Command::RunProcess => Ok(runner::serve(labrys_suites::find).map(|()| 0)?),
        Command::SystemCheckProcess => Ok(system_check::serve().map(|()| 0)?),
        Command::SupervisorProcess => Ok(runner::serve_supervisor().map(|()| 0)?),
        Command::SupervisedRun => Ok(runner::serve_supervised(labrys_suites::find).map(|()| 0)?),
        Command::DiskProcess { commands } => Ok(labrys_nemesis::run_disk(&commands).map(|()| 0)?),
        Command::ContainerProcess { words } => enter_image(&words),
        Command::PacketProcess { commands } => {
            Ok(labrys_nemesis::hold_packets(&commands).map(|()| 0)?)
        }
        Command::CpuProcess { commands } => Ok(labrys_nemesis::limit_cpu(&commands).map(|()| 0)?),
    }
}

/// Returns a command line that starts this program again, even if its binary has been replaced on
/// disk.
pub fn this_program(arguments: &[&str]) -> Vec<String> {
    let arguments = arguments.iter().map(|argument| (*argument).to_owned());
    std::iter::once(format!("/proc/{}/exe", std::process::id())).chain(arguments).collect()
}

/// Runs the nemesis of a local run.
fn serve_nemesis(setup: &Path) -> Outcome {
    let programs = Programs {
        packets: this_program(&[PACKETS]),
        cpu: this_program(&[CPU]),
        clock: Vec::new(),
    };
    labrys_run::faults::serve_nemesis(setup, programs)?;
    Ok(0)
}

/// Becomes a program in an image. `words` are a launcher and its arguments.
fn enter_image(words: &[OsString]) -> Outcome {
    let (code, error) = labrys_testbed::image::launch(Path::new(&words[0]), &words[1..]);
    Err(Failure { code, error })
}
