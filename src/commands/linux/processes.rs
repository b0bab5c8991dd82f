//! Internal commands: the processes that Labrys starts itself. A helper of the harness or the
//! nemesis exits when its standard input closes or its command file is removed.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use labrys_nemesis::Programs;
use labrys_run::faults::serve_nemesis;
use labrys_run::{runner, system_check};

use super::agent;
use crate::exit::{Failure, Outcome};

const DISK: &str = labrys_testbed::disks::DISK_PROCESS;
const CONTAINER: &str = labrys_testbed::image::CONTAINER_PROCESS;
const PACKETS: &str = "packet-process";
const CPU: &str = "cpu-process";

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
    /// Run one test of yours; started by the libraries for pytest, Go and Rust
    #[command(hide = true)]
    OwnTest {
        /// The request, in as many pieces as the limit on the size of an argument needs
        #[arg(required = true, allow_hyphen_values = true)]
        request: Vec<String>,
    },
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
        Command::Agent(arguments) => agent::run(&arguments)?,
        Command::NemesisProcess { setup } => serve_nemesis(&setup, programs(Vec::new()))?,
        Command::RunProcess => runner::serve(labrys_suites::find)?,
        Command::OwnTest { request } => return super::own_test::run(&request.concat()),
        Command::SystemCheckProcess => system_check::serve()?,
        Command::SupervisorProcess => runner::serve_supervisor()?,
        Command::SupervisedRun => runner::serve_supervised(labrys_suites::find)?,
        Command::DiskProcess { commands } => labrys_nemesis::run_disk(&commands)?,
        Command::ContainerProcess { words } => {
            // This returns only if the program cannot be executed.
            let (code, error) = labrys_testbed::image::launch(Path::new(&words[0]), &words[1..]);
            return Err(Failure { code, error });
        }
        Command::PacketProcess { commands } => labrys_nemesis::hold_packets(&commands)?,
        Command::CpuProcess { commands } => labrys_nemesis::limit_cpu(&commands)?,
    }
    Ok(0)
}

/// Returns a command line that starts this program again, even if its binary has been replaced on
/// disk.
pub fn this_program(arguments: &[&str]) -> Vec<String> {
    let arguments = arguments.iter().map(|argument| (*argument).to_owned());
    std::iter::once(format!("/proc/{}/exe", std::process::id())).chain(arguments).collect()
}

/// Returns the helpers of a nemesis, with the command line of the one for the machine's `clock`.
pub fn programs(clock: Vec<String>) -> Programs {
    Programs { packets: this_program(&[PACKETS]), cpu: this_program(&[CPU]), clock }
}
