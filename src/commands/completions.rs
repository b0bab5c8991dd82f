//! `labrys completions`: prints a shell completion script.

use clap::Command;
use clap::builder::Resettable;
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
    shell: Shell,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let mut script: Vec<u8> = Vec::new();
    generate(arguments.shell, &mut listed(&crate::command()), "labrys", &mut script);
    print(&script)?;
    Ok(0)
}

/// Returns a command without its hidden subcommands and options, which the generator would
/// otherwise include.
fn listed(all: &Command) -> Command {
    let options = all.get_arguments().filter(|option| !option.is_hide_set());
    // The rules between options may name hidden ones, and completions need none.
    let options = options.map(|option| option.clone().conflicts_with(Resettable::Reset));
    let commands = all.get_subcommands().filter(|command| !command.is_hide_set()).map(listed);
    let about = all.get_about().cloned().unwrap_or_default();
    let command = Command::new(&*all.get_name().to_owned().leak())
        .about(about)
        .args(options)
        .subcommands(commands);
    if all.get_version().is_some() { command.version(env!("CARGO_PKG_VERSION")) } else { command }
}
