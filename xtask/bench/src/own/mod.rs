//! The rows for users' models: the same model in Rust, Go and Python, beside Porcupine with the Go
//! model, and beside our built-in one.
//!
//! Times are CPU time, summed over all threads and processes, so they depend little on the
//! machine's load. The limit is per process.

mod histories;
mod models;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use labrys_checker::linearizable::Algorithm;
use labrys_checker::verdict::Validity;
use labrys_sanitize::shell;
use labrys_seed::Seed;
use nix::sys::resource::{Resource, setrlimit};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::jobs::{self, Ended};
use crate::measure::WRONG_VERDICT;
use crate::options::CheckOptions;
use crate::row_process::{Job, Ran, Without, cpu_used};
use crate::table::Table;
pub(crate) use histories::{Kind, Row, rows};
use models::{Line, Parse};

pub(crate) const MODELS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/models");
const GO_LIBRARY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../sdk/go");
const GO_MODULE: &str = "github.com/labrys-rs/labrys/sdk/go";
/// A check that only waits is stopped after this multiple of the limit on its CPU time.
const WALL_CLOCK_FACTOR: u32 = 20;

/// The result of one checker on one history.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Cell {
    Decided {
        #[serde(flatten)]
        validity: Validity,
        cpu_seconds: f64,
    },
    OverLimit,
    /// The checker failed, or is not available.
    Missing(String),
}

impl Cell {
    /// Returns the time, if there is a verdict.
    pub fn cpu_seconds(&self) -> Option<f64> {
        match self {
            Cell::Decided { cpu_seconds, .. } => Some(*cpu_seconds),
            Cell::OverLimit | Cell::Missing(_) => None,
        }
    }

    /// Returns whether the history is valid, if there is a verdict.
    pub fn is_valid(&self) -> Option<bool> {
        match self {
            Cell::Decided { validity, .. } => Some(*validity == Validity::Valid),
            Cell::OverLimit | Cell::Missing(_) => None,
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Measurement {
    row: Row,
    porcupine: Cell,
    pub rust: Cell,
    pub go: Cell,
    pub python: Cell,
    pub built_in: Cell,
}

impl Measurement {
    fn cells(&self) -> [&Cell; 5] {
        [&self.porcupine, &self.rust, &self.go, &self.python, &self.built_in]
    }

    pub fn is_wrong(&self) -> bool {
        self.cells().iter().any(|cell| cell.is_valid() == Some(!self.row.is_valid))
    }

    fn print(&self, table: &mut Table, limit_seconds: u64) {
        let text = |(column, cell): (usize, &Cell)| match (cell, &self.porcupine) {
            (Cell::Decided { cpu_seconds, .. }, Cell::Decided { cpu_seconds: theirs, .. })
                if column > 0 =>
            {
                format!("{cpu_seconds:.3} ({:.1}×)", cpu_seconds / theirs)
            }
            (Cell::Decided { cpu_seconds, .. }, _) => format!("{cpu_seconds:.3}"),
            (Cell::OverLimit, _) => format!("over {limit_seconds}"),
            (Cell::Missing(reason), _) => reason.clone(),
        };
        let mut cells: Vec<String> = self.cells().into_iter().enumerate().map(text).collect();
        if self.is_wrong() {
            cells.push(WRONG_VERDICT.to_owned());
        }
        table.row(self.row, &cells);
    }
}

/// Measures and prints `rows`.
pub(crate) fn all(
    options: &CheckOptions,
    rows: &[Row],
    table: &mut Table,
) -> anyhow::Result<Vec<Measurement>> {
    let session = Session {
        // It runs in another directory.
        porcupine: options.porcupine.as_deref().map(porcupine_program).transpose()?,
        ..Session::new(Seed(options.seed), options.time_limit(), options.memory_limit_bytes())?
    };
    table.row("users' models, CPU seconds", &["Porcupine", "Rust", "Go", "Python", "built in"]);
    let mut measurements = Vec::new();
    for &row in rows {
        let measurement = session.measure(row)?;
        measurement.print(table, session.limit_seconds);
        measurements.push(measurement);
    }
    Ok(measurements)
}

/// Returns the absolute path of the argument of `--porcupine`.
fn porcupine_program(path: &Path) -> anyhow::Result<PathBuf> {
    ensure!(
        path.is_file(),
        "--porcupine {}: expected a program with the arguments and the output of {MODELS}/main.go",
        path.display()
    );
    Ok(std::path::absolute(path)?)
}

/// Builds `models/main.go` in `directory`, against our Go library. Returns `None` if Go is not
/// installed.
fn build_go(directory: &Path) -> anyhow::Result<Option<PathBuf>> {
    let library = Path::new(GO_LIBRARY).canonicalize().context(GO_LIBRARY)?;
    std::fs::create_dir(directory)?;
    std::fs::write(directory.join("main.go"), include_str!("../../models/main.go"))?;
    let manifest = format!(
        "module models\ngo 1.19\nrequire {GO_MODULE} v0.0.0\nreplace {GO_MODULE} => {library:?}\n"
    );
    std::fs::write(directory.join("go.mod"), manifest)?;
    let output =
        match Command::new("go").args(["build", "-o", "models"]).current_dir(directory).output() {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            output => output.context("starting go")?,
        };
    ensure!(
        output.status.success(),
        "building against {}: {}",
        library.display(),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(Some(directory.join("models")))
}

pub(crate) struct Session {
    seed: Seed,
    limit_seconds: u64,
    memory_limit_bytes: usize,
    go: Option<PathBuf>,
    porcupine: Option<PathBuf>,
    directory: TempDir,
}

impl Session {
    pub fn new(seed: Seed, limit: Duration, memory_limit_bytes: usize) -> anyhow::Result<Session> {
        let directory = TempDir::new().context("a directory for histories")?;
        Ok(Session {
            seed,
            limit_seconds: limit.as_secs().max(1),
            memory_limit_bytes,
            go: build_go(&directory.path().join("go"))?,
            porcupine: None,
            directory,
        })
    }

    /// Returns the file with the history that was measured last.
    pub fn file(&self) -> PathBuf {
        self.directory.path().join("history.jsonl")
    }

    /// Writes the history of `row` to [`Session::file`].
    pub fn write(&self, row: Row) -> anyhow::Result<()> {
        let history = row.history(self.seed);
        let lines: Vec<String> =
            history.iter().map(serde_json::to_string).collect::<Result<_, _>>()?;
        std::fs::write(self.file(), lines.join("\n") + "\n").context("writing a history")
    }

    /// Checks the file with the model in Rust.
    pub fn in_rust(&self, kind: Kind, without: Without) -> anyhow::Result<Cell> {
        let limit_seconds = self.limit_seconds;
        let job = Job::CheckOwn { kind, file: self.file(), limit_seconds, without };
        jobs::execute(&job, self.wall_clock_limit())?.or_else(without_result)
    }

    /// Checks the file with the model in Go.
    pub fn in_go(&self, kind: Kind) -> anyhow::Result<Cell> {
        self.run_go(self.go.as_deref(), kind)
    }

    /// Checks the file with the model in Python.
    pub fn in_python(&self, kind: Kind) -> anyhow::Result<Cell> {
        let model = shell::path(Path::new(MODELS).join(kind.model()).with_extension("py"));
        self.run(&format!("labrys check {} --model {model}", shell::path(self.file())))
    }

    pub fn measure(&self, row: Row) -> anyhow::Result<Measurement> {
        let file = self.file();
        self.write(row)?;
        Ok(Measurement {
            row,
            porcupine: self.run_go(self.porcupine.as_deref(), row.kind)?,
            rust: self.in_rust(row.kind, Without::NONE)?,
            go: self.in_go(row.kind)?,
            python: self.in_python(row.kind)?,
            built_in: match row.kind.initial_value() {
                Some(initial) => {
                    self.run(&format!("labrys check {} --initial '{initial}'", shell::path(&file)))?
                }
                None => Cell::Missing("–".to_owned()),
            },
        })
    }

    /// Runs a program that prints the time of its check, without that for reading the file.
    fn run_go(&self, program: Option<&Path>, kind: Kind) -> anyhow::Result<Cell> {
        let Some(program) = program else { return Ok(Cell::Missing("–".to_owned())) };
        let file = shell::path(self.file());
        let command = format!("{} {} {file}", shell::path(program), kind.model());
        let output = self.directory.path().join("seconds");
        let mut cell = self.run(&format!("{command} > {}", shell::path(&output)))?;
        if let Cell::Decided { cpu_seconds, .. } = &mut cell {
            *cpu_seconds = std::fs::read_to_string(output)?
                .trim()
                .parse()
                .context("reading the time of a Go model")?;
        }
        Ok(cell)
    }

    /// Runs a shell command in the temporary directory, with the `labrys` of this build first on
    /// the path.
    pub fn run(&self, command: &str) -> anyhow::Result<Cell> {
        let programs = std::env::current_exe().context("finding this program")?.with_file_name("");
        let programs = shell::path(&programs);
        let directory = shell::path(self.directory.path());
        let command = format!(
            "cd {directory} && ulimit -t {} && PATH={programs}:$PATH && {command}",
            self.limit_seconds
        );
        let job = Job::Run { command, memory_limit_bytes: self.memory_limit_bytes };
        match jobs::execute::<Ran>(&job, self.wall_clock_limit())? {
            Ok(Ran { validity: Some(validity), cpu_seconds, .. }) if !validity.is_unknown() => {
                Ok(Cell::Decided { validity, cpu_seconds })
            }
            // The kernel enforces the limit in ticks, which may add up to a little more than the
            // time that it reports.
            Ok(ran) if ran.cpu_seconds >= 0.8 * self.limit_seconds as f64 => Ok(Cell::OverLimit),
            Ok(ran) => Ok(Cell::Missing(ran.note)),
            Err(ended) => without_result(ended),
        }
    }

    fn wall_clock_limit(&self) -> Duration {
        Duration::from_secs(self.limit_seconds).saturating_mul(WALL_CLOCK_FACTOR)
    }
}

fn without_result(ended: Ended) -> anyhow::Result<Cell> {
    match ended {
        Ended::Failed(reason) => bail!("checking with a user's model: {reason}"),
        Ended::OutOfCpuTime => Ok(Cell::OverLimit),
        Ended::TimedOut(_) | Ended::OutOfMemory | Ended::Exited(_) => {
            Ok(Cell::Missing(ended.to_string()))
        }
    }
}

/// Checks the history in `file` with the Rust model. The kernel ends this process at the limit on
/// its CPU time.
pub(crate) fn check_in_rust(
    kind: Kind,
    file: &Path,
    limit_seconds: u64,
    algorithm: Algorithm,
) -> anyhow::Result<Cell> {
    let lines: Vec<Line> = std::fs::read_to_string(file)?
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<_, _>>()?;
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    setrlimit(Resource::RLIMIT_CPU, limit_seconds, limit_seconds + 1)?;
    match kind {
        Kind::Register | Kind::Cas => check(&models::Register, &lines, algorithm),
        Kind::Kv => check(&models::Kv, &lines, algorithm),
        Kind::Bank => check(&models::Bank, &lines, algorithm),
        Kind::Stock => check(&models::Stock, &lines, algorithm),
        Kind::Versioned => check(&models::Versioned, &lines, algorithm),
    }
}

fn check<M: Parse>(model: &M, lines: &[Line], algorithm: Algorithm) -> anyhow::Result<Cell> {
    let history = M::history(lines).context("a line has the wrong shape")?;
    let before = cpu_used()?;
    let verdict = labrys_linearizability::Checker::new(model).algorithm(algorithm).check(&history);
    let cpu_seconds = cpu_used()?.saturating_sub(before).as_secs_f64();
    let validity = match verdict.validity() {
        labrys_linearizability::Validity::Valid => Validity::Valid,
        labrys_linearizability::Validity::Invalid => Validity::Invalid,
        labrys_linearizability::Validity::Unknown => return Ok(Cell::Missing(verdict.to_string())),
    };
    Ok(Cell::Decided { validity, cpu_seconds })
}
