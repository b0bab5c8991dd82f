//! [`Progress`]: what `labrys check` has found so far.
//!
//! Work that exceeds the memory limit is suspended, and only the end of its process frees the
//! memory. The command therefore saves its progress and executes itself again. The new process
//! reports that history as unknown and goes on with the next, so no other violation is lost.

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_reports::ci::Suite;
use serde::{Deserialize, Serialize};

use super::Row;
use crate::exit;

/// The hidden option that names the file with the progress.
const OPTION: &str = "--saved-progress=";

/// A piece of work that has its own share of memory.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Finding out whether the files may be one history.
    Comparing,
    /// Checking the history at this position, or one of its parts.
    Checking(usize, Option<u32>),
}

/// The result for one history.
#[derive(Serialize, Deserialize)]
pub struct Finished {
    pub step: Step,
    pub row: Row,
    pub code: u8,
    /// Its section of the `--counterexamples` page.
    pub counterexample: Option<String>,
}

/// The results so far, which have been printed.
#[derive(Default, Serialize, Deserialize)]
pub struct Progress {
    pub finished: Vec<Finished>,
    /// The histories whose parts have all finished. A pipe cannot be read again to find them.
    pub divided: Vec<Step>,
    /// The step at which the process before this one has exceeded the limit.
    #[serde(skip)]
    pub exceeded: Option<Step>,
}

impl Progress {
    /// Reads and removes the file that [`Progress::restart`] has written. Also returns the results
    /// for CI.
    pub fn take(file: &Path) -> anyhow::Result<(Progress, Vec<Suite>)> {
        let named = || file.display().to_string();
        let text = std::fs::read(file).with_context(named)?;
        let (progress, suites, step) = serde_json::from_slice(&text).with_context(named)?;
        std::fs::remove_file(file).with_context(named)?;
        Ok((Progress { exceeded: Some(step), ..progress }, suites))
    }

    pub fn has_finished(&self, step: Step) -> bool {
        self.divided.contains(&step) || self.finished.iter().any(|finished| finished.step == step)
    }

    /// Replaces this process, in which `step` has exceeded the limit. No destructor runs, so it
    /// removes the `temporary` directories itself.
    pub fn restart(&self, step: Step, suites: &[Suite], temporary: &[PathBuf]) -> ! {
        for directory in temporary {
            let _ = std::fs::remove_dir_all(directory);
        }
        let Err(error) = self.execute_again(step, suites);
        eprintln!(
            "labrys: a history needs more than the memory limit, and the check cannot go on: \
             {error:#}. Raise --memory-limit"
        );
        let invalid = exit::of(Validity::Invalid);
        let has_violation = self.finished.iter().any(|finished| finished.code == invalid);
        let unknown = exit::of(Validity::Unknown(UnknownKind::Limit));
        std::process::exit(if has_violation { invalid } else { unknown }.into())
    }

    fn execute_again(
        &self,
        step: Step,
        suites: &[Suite],
    ) -> anyhow::Result<std::convert::Infallible> {
        let mut file = tempfile::NamedTempFile::with_prefix("labrys-check-")?;
        file.write_all(&serde_json::to_vec(&(self, suites, step))?)?;
        let mut option = std::ffi::OsString::from(OPTION);
        option.push(file.path());
        let given = std::env::args_os().skip(2);
        let given = given.skip_while(|word| word.as_encoded_bytes().starts_with(OPTION.as_bytes()));
        Err(Command::new(std::env::current_exe()?)
            .arg("check")
            .arg(option)
            .args(given)
            .exec()
            .into())
    }
}
