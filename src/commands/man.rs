//! `labrys man`: writes the manual pages.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::exit::Outcome;

const EXAMPLES: &str = "\
Examples:
  labrys man ~/.local/share/man/man1        then, for example: man labrys-test";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Directory for the pages, one for each command
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let directory = &arguments.directory;
    let mut command = crate::command().disable_help_subcommand(true);
    command.build();
    fs::create_dir_all(directory)
        .and_then(|()| write_pages(&command, directory))
        .with_context(|| format!("writing manual pages to {}", directory.display()))?;
    Ok(0)
}

fn write_pages(command: &clap::Command, directory: &Path) -> std::io::Result<()> {
    let source = concat!("Labrys ", env!("CARGO_PKG_VERSION"));
    clap_mangen::Man::new(command.clone()).source(source).generate_to(directory)?;
    let mut listed = command.get_subcommands().filter(|command| !command.is_hide_set());
    listed.try_for_each(|command| write_pages(command, directory))
}
