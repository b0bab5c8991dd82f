//! `labrys agent` (internal): runs a node and its faults on a remote machine for
//! `labrys test --testbed ssh`.

use std::path::PathBuf;

use anyhow::Context;
use labrys_nemesis::{ignore_terminal_signals, machine_clock};
use labrys_testbed::agent::{ThisMachine, attach, serve, serve_healing, take_listener};

use super::processes::{programs, this_program};

pub const NAME: &str = "agent";

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Connect standard input and output to the agent of a node; start the agent if it is not
    /// running
    Attach(NodeDirectory),
    /// Run the agent of a node; standard input is its listening socket
    Serve(NodeDirectory),
    /// Change, read or restore the machine's clock: `hold AHEAD_MS DRIFT_PERCENT`, `read`,
    /// `restore`
    Clock {
        /// Directory of the node
        directory: PathBuf,
        /// The action and its values
        #[arg(allow_hyphen_values = true)]
        words: Vec<String>,
    },
    /// Undo the faults in the journal of a node's agent, and report what is left
    Heal {
        #[command(flatten)]
        node: NodeDirectory,
        /// Undo the faults even if the run is still in progress
        #[arg(long)]
        force: bool,
    },
}

#[derive(clap::Args)]
struct NodeDirectory {
    /// Directory of the node
    #[arg(long, value_name = "DIR")]
    directory: PathBuf,
}

pub fn run(arguments: &Arguments) -> anyhow::Result<()> {
    match &arguments.command {
        Command::Attach(NodeDirectory { directory }) => {
            let serve =
                [NAME, "serve", "--directory", &directory.to_string_lossy()].map(str::to_owned);
            attach(directory, &serve)?;
        }
        Command::Serve(_) => {
            ignore_terminal_signals().context("detaching from the terminal")?;
            tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
            serve(&take_listener()?, programs(this_program(&[NAME, "clock"])))?;
        }
        Command::Clock { directory, words } => {
            println!("{}", machine_clock::execute(directory, &mut ThisMachine, words)?);
        }
        Command::Heal { node, force } => {
            serve_healing(&node.directory, *force, std::io::stdin().lock(), std::io::stdout())?;
        }
    }
    Ok(())
}
