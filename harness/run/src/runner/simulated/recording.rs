//! [`Recording`]: what a simulated run keeps for its replays.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use labrys_checker::violation::ViolationId;
use labrys_config::files::write_file;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, TestOptions};
use labrys_sanitize::environment::{LOCALE, LOGGING, OWN_PREFIX, PATHS, RUNTIMES, Variables};
use labrys_sanitize::secrets;
use labrys_simulator::{BusyLoop, Config, Stall, Summary, places};
use labrys_sort::InsertAll as _;
use serde::{Deserialize, Serialize};

use super::Execution;
use crate::runner::{Message, RunRequest};

/// Maximum number of changed inputs that a message names, to keep it short.
const MAX_NAMED: usize = 5;

/// What a replay of a simulated run restores, and what it is compared with.
#[derive(Clone, Debug, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Recording {
    /// The run's working directory.
    pub(crate) directory: PathBuf,
    /// The variables that [are restored](is_restored), as programs saw them. Others might be
    /// secrets.
    environment: Variables,
    pub(super) stalls: BTreeMap<u64, Stall>,
    pub(super) busy_loops: Option<BTreeMap<String, BusyLoop>>,
    /// The violation after which the run was stopped, if it was.
    pub stopped_by: Option<ViolationId>,
    /// Number of times that the run asked whether to stop.
    pub(super) questions: u32,
    /// Checksum of the options, excluding file locations.
    options_crc32c: u32,
    /// Like `options_crc32c`, but also excluding the system's options.
    test_crc32c: u32,
    /// See [`RunRequest::results`].
    pub(crate) results: BTreeSet<PathBuf>,
    inputs: Inputs,
    /// A hash of the system calls, with their arguments and results.
    digest: u64,
    history_crc32c: u32,
    /// How a repetition differed from the run, if it did.
    pub difference: Option<String>,
}

/// What can make two runs with the same options differ.
#[derive(Clone, Debug, Default, Serialize, Deserialize, schemars::JsonSchema)]
struct Inputs {
    /// Checksums of the executables, libraries and scripts, by their paths in the sandbox.
    files_crc32c: BTreeMap<PathBuf, u32>,
    /// Checksums of the environment variables. A checksum would help to guess a password, so
    /// secrets are omitted, and a variable that is passed on by name has 0.
    variables_crc32c: BTreeMap<String, u32>,
    /// The path from the current directory to the system.
    system: PathBuf,
    /// See [`Summary::machine`].
    machine: BTreeMap<String, String>,
}

/// How a run relates to an earlier one with the same options.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// It has the same system calls and the same history.
    Identical,
    /// Its inputs differ.
    Changed,
    /// It differs, although nothing is known to have changed.
    Unexplained,
}

impl Recording {
    /// Describes a finished execution.
    pub(super) fn of(
        request: &RunRequest,
        config: &TestConfig,
        execution: &Execution,
        summary: &Summary,
    ) -> Result<Recording> {
        let Execution { supervision, directory, online_checker, .. } = execution;
        let mut environment: BTreeMap<_, _> = supervision.environment.iter().cloned().insert_all();
        environment.retain(|name, value| is_restored(name) && secrets::mask(value) == *value);
        // A system property may be a password.
        environment.retain(|name, value| name != "JAVA_TOOL_OPTIONS" || !value.contains("-D"));

        Ok(Recording {
            directory: supervision.here.clone().context("the run has no current directory")?,
            environment,
            stalls: summary.stalls.clone(),
            busy_loops: supervision.busy_loops.clone(),
            stopped_by: online_checker.stopped_by(),
            questions: online_checker.questions(),
            results: request.all_results(),
            options_crc32c: options_crc32c(config.to_options()),
            test_crc32c: options_crc32c(config.to_options().without_system()),
            inputs: Inputs {
                machine: summary.machine.clone(),
                ..Inputs::of(config, supervision, summary.programs.iter())
            },
            digest: summary.digest,
            history_crc32c: checksum(supervision, &directory.history())
                .context("the history cannot be read")?,
            difference: None,
        })
    }

    /// Writes it into the directory of its run.
    pub fn write(&self, run: &RunDirectory) -> Result<()> {
        write_file(&run.recording(), serde_json::to_vec(self)?)
    }

    /// Returns whether the recorded run had this configuration.
    pub fn has_options_of(&self, config: &TestConfig) -> bool {
        self.options_crc32c == options_crc32c(config.to_options())
    }

    /// Returns whether the options of a file differ from the recorded run at most in its system.
    pub(super) fn has_test_of(&self, options: &TestOptions) -> bool {
        self.test_crc32c == options_crc32c(options.clone().without_system())
    }

    /// Gives `variables` their recorded values, where those still work.
    pub(super) fn restore(&self, variables: &mut Variables, supervision: &Config) {
        for name in PATHS {
            if self.can_restore(name, variables.get(name).map_or("", String::as_str), supervision) {
                variables.remove(name);
            }
        }
        // More logging is what a replay is for, but the other settings of this shell would only
        // make it differ.
        variables.retain(|name, _| !RUNTIMES.contains(&name.as_str()));
        for (name, value) in &self.environment {
            variables.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }

    /// Returns whether the recorded value of a search path still finds the run's files. Returns
    /// `false` if its `present` value adds a directory with another version of one, because the
    /// user then wants to test that version.
    fn can_restore(&self, name: &str, present: &str, supervision: &Config) -> bool {
        let old: Vec<_> =
            self.environment.get(name).into_iter().flat_map(std::env::split_paths).collect();
        let new: Vec<_> = std::env::split_paths(present)
            .filter(|directory| directory.is_absolute() && !old.contains(directory))
            .collect();
        self.inputs.files_crc32c.iter().filter(|(file, _)| !is_bytecode(file)).all(
            |(file, recorded)| {
                let mut names =
                    old.iter().filter_map(|directory| file.strip_prefix(directory).ok());
                names.all(|name| {
                    let mut versions = new
                        .iter()
                        .filter_map(|directory| checksum(supervision, &directory.join(name)));
                    supervision.outside(file).is_file()
                        && versions.all(|version| version == *recorded)
                })
            },
        )
    }

    /// Returns why a replay of this run under `supervision` may differ from it.
    pub(crate) fn replay_warnings(&self, config: &TestConfig, supervision: &Config) -> Vec<String> {
        let now = Inputs::of(config, supervision, self.inputs.files_crc32c.keys());
        let changes = now.changes_since(&self.inputs, false);
        let changed = changes
            .first()
            .map(|name| format!("{name} has changed, so this replay may differ from the run"));
        let differs = self
            .difference
            .as_ref()
            .map(|difference| format!("this run does not replay: {difference}"));
        changed.into_iter().chain(differs).collect()
    }

    /// Compares this run with an earlier one that has the same options. Also returns the result in
    /// words.
    pub fn compare(&self, earlier: &Recording) -> (Comparison, Message) {
        let has_same_history = self.history_crc32c == earlier.history_crc32c;
        let is_identical = has_same_history && self.digest == earlier.digest;
        let mut changes = self.inputs.changes_since(&earlier.inputs, !is_identical);
        changes.truncate(MAX_NAMED);
        let why = if changes.is_empty() {
            "no program has changed, but the machine may have".to_owned()
        } else {
            format!("these have changed: {}", changes.join(", "))
        };
        if is_identical {
            let although =
                if changes.is_empty() { String::new() } else { format!(", although {why}") };
            return (
                Comparison::Identical,
                Message::Note(format!("replayed: identical to the recorded run{although}")),
            );
        }
        let history = if has_same_history { ". Its history is the same" } else { "" };
        let comparison =
            if changes.is_empty() { Comparison::Unexplained } else { Comparison::Changed };
        (
            comparison,
            Message::Warning(format!("this run differs from the recorded one: {why}{history}")),
        )
    }
}

impl Inputs {
    fn of<'a>(
        config: &TestConfig,
        supervision: &Config,
        files: impl Iterator<Item = &'a PathBuf>,
    ) -> Inputs {
        let secrets = secrets::environment();
        let variables =
            supervision.environment.iter().filter(|(name, _)| !secrets.contains_key(name));
        let system = Path::new(&config.system);
        let system = supervision
            .here
            .as_ref()
            .and_then(|here| system.strip_prefix(here).ok())
            .unwrap_or(system);
        Inputs {
            // The programs that the run itself has written are gone.
            files_crc32c: files
                .filter_map(|file| Some((file.clone(), checksum(supervision, file)?)))
                .insert_all(),
            variables_crc32c: variables
                .map(|(name, value)| (name.clone(), variable_crc32c(name, value)))
                .insert_all(),
            system: system.iter().filter(|name| *name != ".").collect(),
            machine: BTreeMap::new(),
        }
    }

    /// Names what has changed. Python's caches come and go, so they count only `with_bytecode`.
    fn changes_since(&self, before: &Inputs, with_bytecode: bool) -> Vec<String> {
        let mut changes = Vec::new();
        for name in self
            .variables_crc32c
            .keys()
            .chain(before.variables_crc32c.keys())
            .collect::<BTreeSet<_>>()
        {
            if self.variables_crc32c.get(name) != before.variables_crc32c.get(name) {
                changes.push(format!("${name}"));
            }
        }
        for file in
            self.files_crc32c.keys().chain(before.files_crc32c.keys()).collect::<BTreeSet<_>>()
        {
            let has_changed = match (self.files_crc32c.get(file), before.files_crc32c.get(file)) {
                (Some(now), Some(before)) => now != before,
                (None, _) if !file.starts_with(places::MOVED) && !file.exists() => true,
                // A file that only one execution read may be an effect of the difference rather
                // than its cause.
                (None, _) | (_, None) => with_bytecode && is_bytecode(file),
            };
            if has_changed {
                changes.push(
                    Path::new(".")
                        .join(file.strip_prefix(places::HERE).unwrap_or(file))
                        .display()
                        .to_string(),
                );
            }
        }
        if self.system != before.system {
            changes.push("the path from the current directory to the system".to_owned());
        }
        let parts =
            self.machine.iter().filter(|(name, part)| before.machine.get(*name) != Some(part));
        changes.extend(parts.map(|(name, _)| name.clone()));
        changes
    }
}

/// Returns whether a replay gets the value that the variable had in the run.
fn is_restored(name: &str) -> bool {
    [&PATHS[..], &LOGGING, &RUNTIMES].iter().any(|list| list.contains(&name))
}

/// See [`Inputs::variables_crc32c`].
fn variable_crc32c(name: &str, value: &str) -> u32 {
    let is_fixed = LOCALE.contains(&name) || name == "XDG_CACHE_HOME";
    if is_restored(name) || is_fixed || name.starts_with(OWN_PREFIX) {
        crc32c::crc32c(value.as_bytes())
    } else {
        0
    }
}

fn is_bytecode(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "pyc")
}

/// Returns the checksum of the file that programs see at `path`.
fn checksum(supervision: &Config, path: &Path) -> Option<u32> {
    // A run's files are untrusted, and could name a device or a pipe.
    let file = Some(supervision.outside(path)).filter(|file| file.is_file())?;
    let mut reader = crc32c::Crc32cReader::new(std::fs::File::open(file).ok()?);
    std::io::copy(
        &mut std::io::BufReader::with_capacity(1 << 18, &mut reader),
        &mut std::io::sink(),
    )
    .ok()?;
    Some(reader.crc32c())
}

/// Returns a checksum of the options, without those that say where files are.
fn options_crc32c(mut options: TestOptions) -> u32 {
    options.out = None;
    options.violation = None;
    options
        .file_names()
        .filter(|name| !labrys_catalog::load::is_built_in(name) && Path::new(name).exists())
        .for_each(String::clear);
    crc32c::crc32c(options.to_toml().as_bytes())
}
