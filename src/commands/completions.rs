//! `labrys completions`: prints a shell completion script.

use clap::Command;
use clap_complete::aot::{Shell, generate};

use crate::exit::Outcome;
use crate::output::print;

const EXAMPLES: &str = "\
Examples:
  labrys completions bash > ~/.local/share/bash-completion/completions/labrys
  labrys completions fish > ~/.config/fish/completions/labrys.fish
  labrys completions zsh > _labrys                  in a directory of $fpath";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Target shell
    #[arg(value_enum)]
    shell: Shell,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let mut script: Vec<u8> = Vec::new();
    generate(arguments.shell, &mut listed_commands(), "labrys", &mut script);
    print(&script)?;
    Ok(0)
}

/// Returns the definition of the command line without the hidden subcommands, which the generator would otherwise include.
fn listed_commands() -> Command {
    let all = crate::command();
    let listed = all.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    Command::new("labrys").version(env!("CARGO_PKG_VERSION")).subcommands(listed)
}
