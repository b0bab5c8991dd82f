//! [`Progress`]: what `labrys check` has found so far.
//!
//! Work that exceeds the memory limit is suspended, and only the end of its process frees the
//! memory. The command therefore saves its progress and executes itself again. The new process
//! reports that history as unknown and goes on with the next, so no other violation is lost.
//!
//! The file of the progress has one line of JSON, and then any text that came from a pipe.

use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::Context;
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_history::Input;
use labrys_import::allocator::confine;
use labrys_reports::ci::Suite;
use serde::{Deserialize, Serialize};

use super::Row;
use crate::exit;

/// The hidden option that names the file with the progress.
const OPTION: &str = "--saved-progress=";

/// A piece of work that has its own share of memory.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Finding out whether the file with this number is a history at all.
    Probing(usize),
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
    /// Whether each file that was probed is a history; `None` if it has exceeded the limit.
    probed: Vec<Option<bool>>,
    /// The value of `--initial`, whose file may be a pipe.
    pub initial: Option<Arc<str>>,
    /// The text of the history whose parts are being checked.
    #[serde(skip)]
    pub input: Option<Arc<Input>>,
    /// The step at which the process before this one has exceeded the limit.
    #[serde(skip)]
    pub exceeded: Option<Step>,
}

impl Progress {
    /// Reads and removes the file that [`Progress::restart`] has written. Also returns the results
    /// for CI.
    pub fn take(file: &Path) -> anyhow::Result<(Progress, Vec<Suite>)> {
        let take = || -> anyhow::Result<_> {
            let mut reader = BufReader::new(File::open(file)?);
            let mut line = String::new();
            reader.read_line(&mut line)?;
            let (mut progress, suites, step, lengths): (Progress, _, _, Vec<(String, usize)>) =
                serde_json::from_str(&line)?;
            std::fs::remove_file(file)?;
            progress.exceeded = Some(step);
            if !lengths.is_empty() {
                let mut input = Input::default();
                for (name, length) in lengths {
                    let mut text = vec![0; length];
                    reader.read_exact(&mut text)?;
                    input.push_piped(Path::new(&name), text)?;
                }
                progress.input = Some(Arc::new(input));
            }
            Ok((progress, suites))
        };
        take().with_context(|| file.display().to_string())
    }

    /// Returns the answer of `work`, the probe with this `number`, or `None` if it needs more than
    /// `limit_bytes`. Every process gives the same answer, so all find the same histories.
    pub fn probe(
        &mut self,
        number: usize,
        limit_bytes: usize,
        temporary: &[PathBuf],
        work: &dyn Fn() -> bool,
    ) -> Option<bool> {
        let step = Step::Probing(number);
        if number == self.probed.len() {
            let answer = if self.exceeded == Some(step) {
                None
            } else {
                Some(confine(limit_bytes, || self.restart(step, &[], temporary), work))
            };
            self.probed.push(answer);
        }
        self.probed[number]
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
        let file = tempfile::NamedTempFile::with_prefix("labrys-check-")?;
        let texts = self.input.as_deref().map(Input::piped_texts).unwrap_or_default();
        let lengths: Vec<_> =
            texts.iter().map(|(name, text)| (name.to_string_lossy(), text.len())).collect();
        let mut out = BufWriter::new(file.as_file());
        serde_json::to_writer(&mut out, &(self, suites, step, lengths))?;
        out.write_all(b"\n")?;
        texts.iter().try_for_each(|(_, text)| out.write_all(text))?;
        out.flush()?;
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
