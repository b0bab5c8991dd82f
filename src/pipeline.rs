//! [`Pipeline`]: the results of a command for a CI pipeline, as files, and on GitHub as annotations and a summary of the job.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use labrys_checker::verdict::Validity;
use labrys_reports::ci::{Suite, annotations, junit, markdown, sarif};
use labrys_sanitize::secrets::mask;
use tempfile::NamedTempFile;

use crate::exit::{self, Failure, Outcome};
use crate::output::{print_unsanitized, write_file};

/// The variable that is `true` in the jobs of GitHub Actions.
pub const GITHUB: &str = "GITHUB_ACTIONS";
/// The variable with the file to which a step appends its summary.
const GITHUB_SUMMARY: &str = "GITHUB_STEP_SUMMARY";

/// Files for CI pipelines.
#[derive(Debug, Default, clap::Args)]
pub struct PipelineFiles {
    /// Write the results as JUnit XML, for GitLab, Jenkins and others; see docs/ci.md
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write violations and unknown results as SARIF
    #[arg(long, value_name = "FILE")]
    sarif: Option<PathBuf>,
    /// Write a summary as Markdown
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// The results as JSON, from the process inside the namespaces to the process outside
    #[arg(long, hide = true, value_name = "FILE")]
    results: Option<PathBuf>,
}

impl PipelineFiles {
    /// The files that will be written, with their options.
    pub fn named(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let files = [("--junit", &self.junit), ("--sarif", &self.sarif), ("--markdown", &self.markdown)];
        files.into_iter().filter_map(|(option, file)| Some((option, file.as_deref()?)))
    }
}

pub struct Pipeline<'a> {
    files: &'a PipelineFiles,
    suites: Vec<Suite>,
}

impl<'a> Pipeline<'a> {
    pub fn new(files: &'a PipelineFiles) -> Pipeline<'a> {
        Pipeline { files, suites: Vec::new() }
    }

    /// Adds results. Their paths become relative to the working directory, like the paths of artifacts.
    pub fn add(&mut self, suite: Suite) {
        if !suite.cases.is_empty() {
            let (file, report) = (from_here(&suite.file), from_here(&suite.report));
            self.suites.push(Suite { file, report, ..suite });
        }
    }

    /// A file in `directory` for the results of a process inside the namespaces; `None` if they are not needed. The usual directories for
    /// temporary files may be hidden inside.
    pub fn file_for_inside(&self, directory: &Path) -> Result<Option<NamedTempFile>, Failure> {
        let is_inside = self.files.results.is_some();
        if is_inside || (self.files.named().next().is_none() && !is_on_github()) {
            return Ok(None);
        }
        let file = fs::create_dir_all(directory).and_then(|()| NamedTempFile::new_in(directory));
        file.map(Some).with_context(|| directory.display().to_string()).map_err(Failure::environment)
    }

    /// Adds the results that the process inside has written to `file`. If there are none, `error` is the result.
    pub fn add_from_inside(&mut self, file: &NamedTempFile, name: &str, error: &str) {
        let text = fs::read(file.path()).unwrap_or_default();
        match serde_json::from_slice::<Vec<Suite>>(&text) {
            Ok(suites) => self.suites.extend(suites),
            Err(_) => self.add(Suite::failed(name, error)),
        }
    }

    /// Writes all files. An error of the command is a result, too. An interrupted command never succeeds.
    ///
    /// # Errors
    /// That of the command, or that of a file that cannot be written, unless there is a violation.
    pub fn finish(mut self, outcome: Outcome) -> Outcome {
        let outcome = match outcome {
            Ok(0) if labrys_harness::interrupt::received().is_some() => Err(Failure::interrupted()),
            outcome => outcome,
        };
        if let Err(failure) = &outcome {
            self.add(Suite::failed("labrys", &exit::in_words(&failure.error)));
        }
        after_writing(self.write(), outcome)
    }

    /// One error names all files that cannot be written; the others are written.
    fn write(&self) -> anyhow::Result<()> {
        if let Some(file) = &self.files.results {
            return write_file(file, serde_json::to_string(&self.suites)?);
        }
        let formats: [(&Option<PathBuf>, fn(&[Suite]) -> String); 3] =
            [(&self.files.junit, junit), (&self.files.sarif, sarif), (&self.files.markdown, markdown)];
        let failures = formats.into_iter().filter_map(|(file, text)| {
            let written = write_file(file.as_deref()?, mask(&text(&self.suites)));
            written.err().map(|error| exit::in_words(&error))
        });
        let failures: Vec<String> = failures.collect();
        if is_on_github() {
            self.show_on_github();
        }
        ensure!(failures.is_empty(), failures.join("; "));
        Ok(())
    }

    /// GitHub reads annotations from both outputs. Standard output belongs to `--json`.
    fn show_on_github(&self) {
        print_unsanitized(&mask(&annotations(&self.suites)));
        let Some(summary) = std::env::var_os(GITHUB_SUMMARY).map(PathBuf::from) else { return };
        let file = OpenOptions::new().append(true).create(true).open(&summary);
        let written = file.and_then(|mut file| file.write_all(mask(&markdown(&self.suites)).as_bytes()));
        if let Err(error) = written {
            // No option asked for the summary, so this does not change the exit code.
            eprintln!("labrys: warning: {GITHUB_SUMMARY}: {}: {error}", summary.display());
        }
    }
}

/// The outcome of a command that has also written files. A violation, and an error of the command, count more than a missing file.
pub fn after_writing(written: anyhow::Result<()>, outcome: Outcome) -> Outcome {
    let Err(error) = written else { return outcome };
    match outcome {
        Ok(code) if code != exit::of(Validity::Invalid) => Err(Failure::environment(error)),
        outcome => {
            eprintln!("labrys: warning: {}", exit::in_words(&error));
            outcome
        }
    }
}

fn is_on_github() -> bool {
    std::env::var_os(GITHUB).is_some_and(|value| value == "true")
}

/// The path as seen from the working directory.
pub fn from_here(path: impl AsRef<Path>) -> String {
    let (here, path) = (std::env::current_dir().unwrap_or_default(), path.as_ref());
    path.strip_prefix(here).unwrap_or(path).display().to_string()
}
