//! `labrys convert`: converts a history from one format to another.

use std::fs::OpenOptions;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail, ensure};
use labrys_history::{Format, History, ReadOptions, ReadReport, write_history};

use crate::commands::format_named;
use crate::commands::reading::{Reading, read_within_memory};
use crate::exit::{ENVIRONMENT, Failure, Outcome};

const EXAMPLES: &str = "Examples:
  labrys convert history.jsonl history.edn                    for Knossos, Elle and elle-cli
  labrys convert store/latest/history.edn history.jsonl       from Jepsen
  labrys convert --independent history.edn history.jsonl      split [key value] into two fields
  ssh host cat history.edn | labrys convert - - --to jsonl | head

The command writes jsonl (Labrys) and edn (Jepsen), and reads every format that `labrys check \
    --help` lists. It reports on standard error what the other format cannot keep; see \
    docs/formats.md.

Exit codes: 0 converted, 254 wrong usage or an input that cannot be read, 255 an output that \
    cannot be written.";

/// The path for standard input and standard output.
const STDIO_PATH: &str = "-";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// History to read; `-` is standard input
    #[arg(value_name = "FROM")]
    source: PathBuf,
    /// File to write; `-` is standard output
    #[arg(value_name = "TO")]
    target: PathBuf,
    /// Format of FROM [default: detected from its content]
    #[arg(long, value_name = "FORMAT", value_parser = format_named)]
    from: Option<Format>,
    /// Format of TO [default: by its extension: .jsonl or .edn]
    #[arg(long, value_name = "FORMAT", value_parser = format_named)]
    to: Option<Format>,
    /// Overwrite TO if it exists
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    reading: Reading,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let format = format_of_target(arguments).map_err(Failure::usage)?;
    let target = Target::of(arguments).map_err(Failure::usage)?;
    let report = read(arguments, format).map_err(Failure::usage)?;
    for warning in &report.warnings {
        warning!("{warning}");
    }
    let source = arguments.source.display();
    let name = arguments.target.display();
    let notes = match target.write(&report.history, format) {
        Ok(notes) => notes,
        // The pipe was closed, e.g. by `| head`.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(0),
        Err(error) => {
            let error = anyhow!(error).context(format!("writing {name}"));
            return Err(Failure { code: ENVIRONMENT, error });
        }
    };
    let events = report.history.events().len();
    let operations = report.history.operations().len();
    eprintln!(
        "{source} ({}) → {name} ({format}): {operations} operations, {events} events",
        report.format
    );
    let untimed = report.history.source().untimed;
    if untimed > 0 {
        eprintln!(
            "note: {untimed} events have no time in {source}; their positions are used instead"
        );
    }
    notes.iter().for_each(|note| eprintln!("note: {note}"));
    Ok(0)
}

fn format_of_target(arguments: &Arguments) -> anyhow::Result<Format> {
    let format = arguments.to.or_else(|| Format::written_by_extension(&arguments.target));
    let names = Format::names(Format::WRITABLE);
    let Some(format) = format else {
        bail!("{}: the format is missing. Add --to FORMAT: {names}", arguments.target.display())
    };
    format.check_writable()?;
    Ok(format)
}

fn read(arguments: &Arguments, target: Format) -> anyhow::Result<ReadReport> {
    let mut options = ReadOptions { format: arguments.from, ..ReadOptions::default() };
    arguments.reading.apply(&mut options);
    let report = read_within_memory(&arguments.source, options)?;
    // The other formats would have nil in its place.
    labrys_import::require_parts(&report.history)
        .map_err(|error| anyhow!("{}: {error}", arguments.source.display()))?;
    ensure!(
        !report.history.source().is_order_ambiguous,
        "{}: the order of the lines contradicts the times. Add --order-by record or --order-by \
         time",
        arguments.source.display()
    );
    Ok(ReadReport { history: report.history.with_embedded_source(target), ..report })
}

/// The destination of the history.
enum Target<'a> {
    StandardOutput,
    /// A device or a pipe.
    Special(&'a Path),
    /// A file, which is replaced atomically.
    File {
        path: &'a Path,
        overwrite: bool,
    },
}

impl<'a> Target<'a> {
    fn of(arguments: &'a Arguments) -> anyhow::Result<Target<'a>> {
        let path = arguments.target.as_path();
        if path == Path::new(STDIO_PATH) {
            return Ok(Target::StandardOutput);
        }
        match path.metadata() {
            Ok(metadata) if metadata.is_dir() => {
                bail!("{} is a directory. Use a file", path.display())
            }
            Ok(metadata) if !metadata.is_file() => Ok(Target::Special(path)),
            Ok(_) if !arguments.force => {
                bail!("{} exists. Add --force to overwrite it", path.display())
            }
            _ => Ok(Target::File { path, overwrite: arguments.force }),
        }
    }

    fn write(&self, history: &History, format: Format) -> io::Result<Vec<String>> {
        match self {
            Target::StandardOutput => write_history(&mut io::stdout().lock(), history, format),
            Target::Special(path) => {
                write_history(&mut OpenOptions::new().write(true).open(path)?, history, format)
            }
            Target::File { path, overwrite } => {
                let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
                let mut file = tempfile::Builder::new()
                    .prefix(".labrys-convert-")
                    // The umask applies, as to any new file.
                    .permissions(PermissionsExt::from_mode(0o666))
                    .tempfile_in(directory.unwrap_or(Path::new(".")))?;
                let mut writer = BufWriter::new(&mut file);
                let notes = write_history(&mut writer, history, format)?;
                writer.flush()?;
                drop(writer);
                let persisted =
                    if *overwrite { file.persist(path) } else { file.persist_noclobber(path) };
                persisted.map_err(|error| error.error)?;
                Ok(notes)
            }
        }
    }
}
