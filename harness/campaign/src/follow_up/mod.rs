//! What follows the verdict of a run. Each follow-up asks the [`Runner`] for further runs.
//!
//! These explain a verdict, and never change it:
//!
//! - [`date`]: whether a run that did not get going does so with today's date.
//! - [`real_nodes`]: whether real nodes fail too, if no fault was needed.
//! - [`steady_clocks`]: whether a violation needs the run's clock steps.
//! - [`replay`]: whether the run replays, and its [`story`].
//!
//! These go on after a run has passed, and have a [`directory`] and a verdict of their own:
//!
//! - [`sweep`]: tries one fault at each point that the run has listed.
//! - [`fix`]: decides whether a violation is gone, or the replay has only been lucky.
//!
//! [`Runner`]: labrys_run::runner::Runner

mod date;
mod directory;
mod finished;
pub(crate) mod fix;
mod real_nodes;
mod replay;
mod steady_clocks;
mod story;
pub(crate) mod sweep;

use std::time::Instant;

use anyhow::Result;
use labrys_checker::verdict::Validity;
use labrys_checker::violation::ViolationId;
use labrys_recorded::result::RunResult;
use labrys_reports::ViolationSummary;
use labrys_run::runner::{Listener, Message};

pub(crate) use self::finished::Finished;

/// Receives a result that is not valid and can no longer change, before its run is repeated to
/// learn more. The run's directory has no report yet.
pub type Announce<'a> = &'a (dyn Fn(&RunResult) + Sync);

/// Who has asked for a run: what they want to hear, and what they know already.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    /// Receives the messages of the run and of its follow-ups.
    pub listener: Listener<'a>,
    /// Receives the verdict early, if follow-ups would hold it up.
    pub announce: Announce<'a>,
    /// When the run or its follow-ups are interrupted.
    pub deadline: Option<Instant>,
    /// The violations that have been explained for other runs, and need no follow-up.
    pub seen: &'a [ViolationSummary],
    /// Whether the run only repeats a violation that the user has been told of.
    pub knows_violation: bool,
    /// The violation whose story to record in any case.
    pub story: Option<&'a ViolationId>,
    /// Whether the run is one of many. The files of a valid command or test are then of no use.
    pub is_one_of_many: bool,
}

impl<'a> Caller<'a> {
    /// Returns a caller that knows nothing yet, and waits for the end.
    pub fn new(listener: Listener<'a>) -> Caller<'a> {
        Caller {
            listener,
            announce: &|_| (),
            deadline: None,
            seen: &[],
            knows_violation: false,
            story: None,
            is_one_of_many: false,
        }
    }

    fn is_new(&self, violation: &ViolationSummary) -> bool {
        self.seen.iter().all(|seen| seen.identity() != violation.identity())
    }

    fn note(&self, line: impl Into<String>) {
        (self.listener)(Message::Note(line.into()));
    }

    fn warn(&self, warning: String) {
        (self.listener)(Message::Warning(warning));
    }

    /// Returns the `result` of some work after a verdict. An error must not hide a violation, so it
    /// is then only a warning.
    fn unless_invalid(&self, validity: Validity, result: Result<()>) -> Result<()> {
        match result {
            Err(error) if validity == Validity::Invalid => {
                self.warn(format!("{error:#}"));
                Ok(())
            }
            result => result,
        }
    }
}
