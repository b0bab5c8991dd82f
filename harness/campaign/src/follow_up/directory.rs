//! The directory and the verdict of a sweep, or of the check of a fix.
//!
//! Each begins with an ordinary run. If that passes, it moves into the directory of the follow-up,
//! which takes its name. That directory gets its verdict once, at the end. Until then, and for
//! ever if Labrys is killed, it reads as unknown.

use anyhow::Result;
use labrys_checker::verdict::{CheckVerdict, Validity, Verdict};
use labrys_config::TestConfig;
use labrys_config::run_directory::RunDirectory;
use labrys_import::FollowUp;
use labrys_recorded::result::RunResult;
use labrys_recorded::runs::RecordedRun;
use labrys_run::runner::{Message, RunRequest, Runner};

use super::{Caller, Finished};

/// How the first run of a follow-up has ended.
pub(super) enum FirstRun {
    /// It has passed, so further runs decide.
    Passed(Box<Pending>),
    /// It has not. It stays an ordinary run, with this result.
    Other(Box<RunResult>),
}

/// A follow-up that has no verdict yet.
pub(super) struct Pending {
    follow_up: FollowUp,
    pub directory: RunDirectory,
    /// The verdict so far, which is valid. Further runs may add what they have covered.
    pub verdict: Verdict,
}

/// Performs the first run of `follow_up`.
pub(super) fn begin(
    follow_up: FollowUp,
    runner: &Runner,
    request: &RunRequest,
    config: &TestConfig,
    caller: Caller<'_>,
) -> Result<FirstRun> {
    let listener = |message| {
        if let Message::Began(_, path, _) = &message
            && let Err(error) = RunDirectory::at(path.clone()).mark_as_first_of(follow_up)
        {
            caller.warn(format!("{error:#}"));
        }
        (caller.listener)(message);
    };
    // Its files are needed even if it is valid.
    let caller = Caller { listener: &listener, is_one_of_many: false, ..caller };
    let first = Finished::perform(runner, request, config, caller)?;
    let Some(path) = &first.result.run_directory else {
        return Ok(FirstRun::Other(Box::new(first.result)));
    };
    let directory = RunDirectory::open(path)?;
    if !first.result.is(Validity::Valid) && !first.result.has_missed_operations {
        // An unknown run stays marked: a later check may find it valid, but not the whole.
        if first.result.is(Validity::Invalid) {
            directory.remove_mark()?;
        }
        return Ok(FirstRun::Other(Box::new(first.explain()?)));
    }
    let pending = Pending::of(follow_up, &directory)?;
    first.learn_more(&pending.directory, false)?;
    RecordedRun::read(config, &pending.directory)?.write_report()?;
    Ok(FirstRun::Passed(Box::new(pending)))
}

impl Pending {
    /// Creates the directory of `follow_up` in the place of its `first` run, which has passed.
    pub fn of(follow_up: FollowUp, first: &RunDirectory) -> Result<Pending> {
        let directory = first.become_first_run_of(follow_up)?;
        let verdict = FollowUp::passed(&directory.first_run().read_verdict()?);
        let verdict = verdict.expect("the first run has passed");
        Ok(Pending { follow_up, directory, verdict })
    }

    /// Writes the verdict and the report.
    pub fn conclude(
        self,
        config: &TestConfig,
        validity: Validity,
        reason: String,
    ) -> Result<RunResult> {
        let Pending { follow_up, directory, mut verdict } = self;
        assert_eq!(verdict.validity, Validity::Valid, "only this check can object");
        verdict.validity = validity;
        let check = CheckVerdict::new(follow_up.check_name(), validity, reason, Vec::new());
        verdict.checks.push(check);
        directory.write_verdict(&verdict)?;
        let run = RecordedRun::read(config, &directory)?;
        run.write_report_if_possible()?;
        Ok(run.result())
    }
}
