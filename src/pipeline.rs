//! Results for CI: JUnit and Markdown files, and annotations and a job summary on GitHub.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use labrys_checker::verdict::Validity;
use labrys_config::error::chain;
use labrys_config::files::{from_here, write_file};
use labrys_reports::ci::{Suite, annotations, junit, markdown};
use labrys_sanitize::secrets::mask;

use crate::exit::{self, Failure, Outcome};
use crate::output::print_unsanitized;

/// Set to `true` by GitHub Actions.
const GITHUB: &str = "GITHUB_ACTIONS";
/// Names the file to which a step appends its summary.
const GITHUB_SUMMARY: &str = "GITHUB_STEP_SUMMARY";

// This struct has no doc comment, because clap would use it as the description of a command.
#[derive(Debug, Default, clap::Args)]
pub struct PipelineFiles {
    /// Write the results as JUnit XML; see docs/ci.md
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write a summary as Markdown
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
}

impl PipelineFiles {
    /// Returns the requested files, each with the name of its option.
    pub fn named(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let files = [("--junit", &self.junit), ("--markdown", &self.markdown)];
        files.into_iter().filter_map(|(option, file)| Some((option, file.as_deref()?)))
    }
}

/// Collects the results of a command, and writes them when it ends.
pub struct Pipeline<'a> {
    files: &'a PipelineFiles,
    suites: Vec<Suite>,
}

impl Pipeline<'_> {
    /// Runs `command`, and then [writes](Pipeline::finish) the results that it has added.
    pub fn run(
        files: &PipelineFiles,
        command: impl FnOnce(&mut Pipeline<'_>) -> Outcome,
    ) -> Outcome {
        let mut pipeline = Pipeline { files, suites: Vec::new() };
        let outcome = command(&mut pipeline);
        pipeline.finish(outcome)
    }

    /// Adds a suite of results. The path of its report is made relative to the working directory,
    /// so that it matches the paths of CI artifacts.
    pub fn add(&mut self, suite: Suite) {
        if !suite.cases.is_empty() {
            self.suites.push(Suite { report: from_here(&suite.report), ..suite });
        }
    }

    /// Returns the results that were added.
    pub fn suites(&self) -> &[Suite] {
        &self.suites
    }

    /// Writes all files. If the command failed, its error is added to the results. If it was
    /// interrupted, exit code 0 is replaced by that of an unknown verdict.
    ///
    /// # Errors
    /// See [`after_writing`].
    fn finish(mut self, outcome: Outcome) -> Outcome {
        let outcome = match outcome {
            Ok(0) => labrys_config::interrupt::check().map(|()| 0).map_err(Failure::of),
            outcome => outcome,
        };
        if let Err(failure) = &outcome {
            self.add(Suite::failed("labrys", &failure.message()));
        }
        if is_on_github() {
            self.show_on_github();
        }
        after_writing(self.write_files(&self.suites, |_| true), outcome)
    }

    /// Writes as many files as possible. The error names all that failed.
    fn write_files(&self, suites: &[Suite], is_chosen: fn(&&Path) -> bool) -> anyhow::Result<()> {
        let formats: [(&Option<PathBuf>, fn(&[Suite]) -> String); 2] =
            [(&self.files.junit, junit), (&self.files.markdown, markdown)];
        let failures = formats.into_iter().filter_map(|(file, text)| {
            let written = write_file(file.as_deref().filter(is_chosen)?, mask(&text(suites)));
            written.err().map(|error| chain(&error))
        });
        let failures: Vec<String> = failures.collect();
        ensure!(failures.is_empty(), failures.join("; "));
        Ok(())
    }

    /// Prints the annotations and appends the job summary. GitHub reads annotations from both
    /// output streams; they go to standard error because `--json` needs standard output.
    fn show_on_github(&self) {
        print_unsanitized(&mask(&annotations(&self.suites)));
        let Some(summary) = std::env::var_os(GITHUB_SUMMARY).map(PathBuf::from) else { return };
        let file = OpenOptions::new().append(true).create(true).open(&summary);
        let written =
            file.and_then(|mut file| file.write_all(mask(&markdown(&self.suites)).as_bytes()));
        if let Err(error) = written {
            // The user did not request the summary, so this does not change the exit code.
            warning!("{GITHUB_SUMMARY}: {}: {error}", summary.display());
        }
    }
}

/// For the commands that make runs.
#[cfg(target_os = "linux")]
impl Pipeline<'_> {
    /// Returns a tester that knows the files of the results.
    pub fn tester(&self) -> anyhow::Result<labrys_campaign::Tester> {
        let mut tester = crate::commands::tester()?;
        for (_, file) in self.files.named().filter(|(_, file)| !file.is_dir()) {
            // The directories that will be created for it are results too.
            let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
            tester.runner.results.push(
                from_here(file.ancestors().take_while(is_missing).last().unwrap_or(file)).into(),
            );
        }
        Ok(tester)
    }

    /// Returns whether the results will be written anywhere.
    pub fn is_wanted(&self) -> bool {
        self.files.named().next().is_some() || is_on_github()
    }

    /// Writes the results of a command that is still running, in case it is killed. A device or a
    /// pipe gets only the final ones.
    pub fn save(&self, mut suites: Vec<Suite>) -> anyhow::Result<()> {
        suites.iter_mut().for_each(|suite| suite.report = from_here(&suite.report));
        suites.push(Suite::failed(
            "labrys",
            "the command has not finished. If it was interrupted, add --resume to continue",
        ));
        self.write_files(&suites, |file| {
            file.symlink_metadata().ok().is_none_or(|metadata| metadata.is_file())
        })
    }
}

/// Combines the outcome of a command with that of writing its files. A failure to write is an
/// environment failure, unless the command found a violation or had an error of its own. In those
/// cases it is only a warning.
pub fn after_writing(written: anyhow::Result<()>, outcome: Outcome) -> Outcome {
    let Err(error) = written else { return outcome };
    match outcome {
        Ok(code) if code != exit::of(Validity::Invalid) => Err(Failure::environment(error)),
        outcome => {
            warning!("{}", chain(&error));
            outcome
        }
    }
}

fn is_on_github() -> bool {
    std::env::var_os(GITHUB).is_some_and(|value| value == "true")
}
