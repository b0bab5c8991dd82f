//! The options of `cargo xtask bench check`.

use std::path::PathBuf;
use std::time::Duration;

use labrys_config::invalid;
use labrys_history::Format;
use serde_json::json;

use crate::measure::Session;
use crate::table::{self, Table};
use crate::{Report, against, jobs, own, rows};

/// The text below the options in `--help`.
pub const AFTER_HELP: &str = "The sweep covers registers with unique values (unique), with five \
    values and compare-and-set (five), thirty such registers (keyed), queues and other models, \
    and transactions (list-append, rw-register). It varies the length, the clients and the share \
    of crashed writes. Each history is either valid or has one wrong result, at 50% or 90% of its \
    length. The performance targets follow. Histories depend only on the seed.

Each row runs in its own process. \"ms\" is the time of the check alone: the best of up to 20 \
    rounds within 0.2 s. \"cpu ms\" sums all threads. \"peak MB\" is the peak resident memory, \
    including the history; \"own MB\" is what the check added. \"slope\" is the growth exponent \
    from the previous row: 1 is linear, 2 quadratic. A series stops at its first unknown verdict.

The rows named \"own\" come last. They check models as a user would write them, without hints, in \
    Rust, Go and Python. --porcupine adds a program of yours that checks them with Porcupine. \
    Their times and their limit are CPU seconds. Rust and Go exclude reading the file; Python and \
    the built-in model are a whole `labrys check`.

An --against command gets the history as a file, and its time includes reading it. For a fair \
    ratio, `labrys check` runs on the same file. Exit codes 0, 1 and 2 mean valid, invalid and \
    unknown.

Examples:
  cargo xtask bench check --quick                             a few minutes
  cargo xtask bench check --targets                           only the performance targets
  cargo xtask bench check --only 'unique valid' --only 'five clients=40'
  cargo xtask bench check --only own --porcupine ./porcupine-models
  cargo xtask bench check --only queue --against 'porcupine-check --model {model} {}'
  cargo xtask bench check --only transactions --against 'elle-cli --model {model} {}'

Exit codes: 0, even if a row is slow; 1 if a verdict is wrong; 255 if a process cannot be \
    started, or at Ctrl-C.";

/// Selects the rows and their limits.
#[derive(Clone, Debug, clap::Args)]
pub struct CheckOptions {
    /// Run a smaller sweep
    #[arg(long)]
    pub quick: bool,
    /// Measure only the performance targets
    #[arg(long)]
    pub targets: bool,
    /// Measure only rows whose name has all these words, e.g. `unique stale` or `clients=40`;
    /// repeatable
    #[arg(long, value_name = "FILTER")]
    pub only: Vec<String>,
    /// The seed of all histories
    #[arg(long, value_name = "U64", default_value_t = 1)]
    pub seed: u64,
    /// Time limit per row [default: 30s; 3s with --quick]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub row_time_limit: Option<Duration>,
    /// Memory limit per row, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 4_096)]
    pub row_memory_limit: usize,
    /// Also run this shell command on each history; {} is the file and {model} the model.
    /// Repeatable
    #[arg(long, value_name = "COMMAND")]
    pub against: Vec<String>,
    /// The format of the files for --against: edn, jsonl
    #[arg(long, value_name = "FORMAT", default_value = "edn", value_parser = written_format)]
    pub against_format: Format,
    /// A program that checks the users' models with Porcupine. Its arguments and its output are
    /// those of xtask/bench/models/main.go
    #[arg(long, value_name = "PROGRAM")]
    pub porcupine: Option<PathBuf>,
    /// List the rows without measuring them
    #[arg(long)]
    pub list: bool,
}

impl CheckOptions {
    pub(crate) fn time_limit(&self) -> Duration {
        self.row_time_limit.unwrap_or(Duration::from_secs(if self.quick { 3 } else { 30 }))
    }

    pub(crate) fn memory_limit_bytes(&self) -> usize {
        self.row_memory_limit.saturating_mul(1 << 20)
    }

    fn is_chosen(&self, row: &rows::Row) -> bool {
        self.only.is_empty() || self.only.iter().any(|filter| row.matches(filter))
    }

    /// Returns the selected series and targets.
    fn chosen(&self) -> (Vec<rows::Series>, Vec<rows::Target>) {
        let mut series = if self.targets { Vec::new() } else { rows::sweep(self.quick) };
        for series in &mut series {
            series.rows.retain(|row| self.is_chosen(row));
        }
        series.retain(|series| !series.rows.is_empty());
        let targets = rows::targets().into_iter().filter(|target| self.is_chosen(&target.row));
        (series, targets.collect())
    }
}

/// Parses the name of a writable format.
fn written_format(name: &str) -> Result<Format, String> {
    Format::named(name).filter(|format| Format::WRITABLE.contains(format)).ok_or_else(|| {
        format!("histories are written as {}, not as `{name}`", Format::names(Format::WRITABLE))
    })
}

/// Measures the selected rows and prints each immediately. Returns `None` with `--list`.
pub fn run(options: &CheckOptions, to_stderr: bool) -> anyhow::Result<Option<Report>> {
    if let Some(command) = options.against.iter().find(|command| !command.contains("{}")) {
        let problem = format!("'{command}': the command needs {{}} as a placeholder for the file");
        return Err(invalid("--against", problem).into());
    }
    let (series, targets) = options.chosen();
    let mut own_rows = if options.targets { Vec::new() } else { own::rows() };
    own_rows.retain(|row| {
        options.only.is_empty() || options.only.iter().any(|filter| row.matches(filter))
    });
    if series.is_empty() && targets.is_empty() && own_rows.is_empty() {
        return Err(invalid("--only", "no row matches; --list shows their names").into());
    }
    if options.list {
        let mut rows: Vec<rows::Row> = series.into_iter().flat_map(|series| series.rows).collect();
        rows.extend(targets.iter().map(|target| target.row));
        rows.sort_unstable();
        rows.dedup();
        rows.iter().for_each(|row| println!("{row}"));
        own_rows.iter().for_each(|row| println!("{row}"));
        return Ok(None);
    }
    jobs::handle_signals()?;
    let mut session =
        Session { options, table: Table { to_stderr, text: String::new() }, is_wrong: false };
    let version = env!("CARGO_PKG_VERSION");
    let build = if cfg!(debug_assertions) { ", A DEBUG BUILD" } else { "" };
    let setting = format!("labrys {version}{build}, seed {}; {}", options.seed, table::machine());
    session.table.line(&setting);
    for (number, command) in against::commands(options)?.iter().enumerate() {
        session.table.line(&format!("[{number}] {command}"));
    }
    let series =
        series.iter().map(|series| session.series(series)).collect::<Result<Vec<_>, _>>()?;
    if !targets.is_empty() {
        session.print_heading("performance targets", "bound");
    }
    let targets =
        targets.iter().map(|target| session.target(target)).collect::<Result<Vec<_>, _>>()?;
    let own = if own_rows.is_empty() {
        Vec::new()
    } else {
        own::all(options, &own_rows, &mut session.table)?
    };
    Ok(Some(Report {
        results: json!({
            "setting": setting,
            "series": series,
            "targets": targets,
            "own_models": own,
        }),
        table: session.table.text,
        is_wrong: session.is_wrong || own.iter().any(own::Measurement::is_wrong),
    }))
}
