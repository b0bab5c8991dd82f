//! `labrys man`: writes the manual pages.

use std::path::{Path, PathBuf};

use anyhow::Context;
use labrys_config::files::write_own_file;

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
    write_pages(&command, directory)
        .with_context(|| format!("writing manual pages to {}", directory.display()))?;
    Ok(0)
}

fn write_pages(command: &clap::Command, directory: &Path) -> anyhow::Result<()> {
    let source = concat!("Labrys ", env!("CARGO_PKG_VERSION"));
    let page = clap_mangen::Man::new(command.clone()).source(source);
    let mut text = Vec::new();
    page.render(&mut text)?;
    let is_own = |start: &str| {
        start.lines().any(|line| line.starts_with(".TH ") && line.contains("\"Labrys "))
    };
    write_own_file(&directory.join(page.get_filename()), text, &is_own)?;
    let mut listed = command.get_subcommands().filter(|command| !command.is_hide_set());
    listed.try_for_each(|command| write_pages(command, directory))
}
