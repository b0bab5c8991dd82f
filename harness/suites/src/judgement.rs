//! Judges one execution of a command, by its exit code, its [test reports](super::junit), its
//! histories and its traffic.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use labrys_checker::CheckSpec;
use labrys_checker::observer::{CommandFailure, CommandPhase, CommandProblem};
use labrys_checker::transactions::consistency::Level;
use labrys_checker::verdict::{UnknownKind, Verdict};
use labrys_checker::violation::Violation;
use labrys_config::verdict::within_limits;
use labrys_config::{NO_SYSTEM, TestConfig};
use labrys_history::{ReadOptions, read_history};
use labrys_programs::Model;
use labrys_run::under_test::Executed;

use crate::junit::Tests;
use crate::template::{Command, Kind};

pub(super) const NO_REPLIES: &str = "received no data from any node, so it has not tested the \
    system. Give it `{address}:{port}`, or the name of a role";

pub(super) const NO_TESTS: &str = "found no tests, or skipped them all";

pub(super) const KEEP_THE_DATA: &str =
    "Let the driver use fresh ids and keep its data (docs/services.md)";

#[derive(Default)]
pub(super) struct Judgement {
    /// Every violation and inconclusive result, so that one with a waiver cannot hide another.
    pub problems: Vec<CommandProblem>,
    /// Why the command has tested too little, unless a fault can explain that.
    pub shortfall: Option<String>,
    pub assumptions: Vec<String>,
    pub not_checked: Vec<String>,
    /// Whether its JUnit reports show that no test ran.
    pub has_no_tests: bool,
    pub skipped_tests: usize,
    /// The number of records that a checking command has examined, if it says.
    pub examined: Option<u64>,
}

impl Judgement {
    fn add_undecided(&mut self, kind: UnknownKind, how: impl Into<String>) {
        self.problems.push(CommandProblem::Undecided(kind, how.into()));
    }
}

pub(super) struct Circumstances<'a> {
    pub config: &'a TestConfig,
    pub command: &'a Command,
    pub phase: CommandPhase,
    /// The time that the command was given.
    pub within: Duration,
    /// Whether the simulator has failed to make its directory writable.
    pub is_read_only: bool,
    /// Whether other tests may have left values in the keys of its histories.
    pub has_used_keys: bool,
}

impl Circumstances<'_> {
    /// Evaluates the result of an execution. Blocks while it checks histories.
    pub fn judge(&self, executed: &Executed) -> Judgement {
        let mut judgement = Judgement::default();
        let mut tests = Tests::default();
        for report in &executed.results.test_reports {
            if let Err(error) = tests.add(report) {
                judgement.add_undecided(
                    UnknownKind::Incomplete,
                    format!("wrote a file to {{results}} that is not read as JUnit XML: {error}"),
                );
            }
        }
        if tests.has_more_failures {
            let how = format!("has more failed tests than the {} listed", tests.failures.len());
            judgement.add_undecided(UnknownKind::Limit, how);
        }
        for excess in &executed.results.excesses {
            judgement.add_undecided(UnknownKind::Limit, excess);
        }
        judgement.skipped_tests = tests.skipped;
        match executed.exit_code {
            _ if !executed.deadlock.is_empty() => {
                tests.failures.push(CommandFailure::Deadlock { places: executed.deadlock.clone() })
            }
            Some(code) if tests.explain(code) => {
                self.check_what_was_tested(executed, &tests, &mut judgement);
            }
            Some(code) => {
                tests.failures.push(CommandFailure::Exit { code, log: executed.log.clone() })
            }
            None => judgement.add_undecided(
                UnknownKind::Suspect,
                format!(
                    "was cut off after {} s. If it needs longer, raise --recovery-timeout",
                    self.within.as_secs()
                ),
            ),
        }
        let has_passed_before =
            self.phase != CommandPhase::First && self.command.kind == Kind::Plain;
        if self.is_read_only && !has_passed_before && !tests.failures.is_empty() {
            judgement.add_undecided(
                UnknownKind::Suspect,
                "failed, perhaps because its directory is read-only",
            );
        } else {
            judgement.problems.extend(tests.failures.into_iter().map(CommandProblem::Failed));
        }
        for history in &executed.results.histories {
            self.judge_history(history, &mut judgement);
        }
        judgement
    }

    /// Checks that the execution has tested something. This matters even if a test failed, because
    /// that test may have a waiver.
    fn check_what_was_tested(&self, executed: &Executed, tests: &Tests, judgement: &mut Judgement) {
        let has_reports = !executed.results.test_reports.is_empty();
        if !has_reports && self.command.kind != Kind::Check {
            let gap = "which tests ran: only the exit code is known, unless the command writes \
                       JUnit XML to {results}/junit.xml";
            judgement.not_checked.push(gap.to_owned());
        }
        if self.command.node.is_some() && self.config.system != NO_SYSTEM {
            judgement
                .not_checked
                .push("whether the commands in containers reached the system".to_owned());
        }
        let has_only_failures = !tests.failures.is_empty() && tests.skipped == 0;
        judgement.has_no_tests = has_reports && tests.passed == 0 && !has_only_failures;
        // A test may skip itself while a fault keeps it from its service.
        if matches!(self.phase, CommandPhase::Main | CommandPhase::Driving)
            && self.command.kind != Kind::Singleton
        {
            return;
        }
        self.check_what_was_examined(executed, tests, judgement);
    }

    /// Applies the stricter requirements for an execution without faults.
    fn check_what_was_examined(
        &self,
        executed: &Executed,
        tests: &Tests,
        judgement: &mut Judgement,
    ) {
        let has_reports = !executed.results.test_reports.is_empty();
        let is_check = self.command.kind == Kind::Check;
        if is_check {
            judgement.examined = examined(&String::from_utf8_lossy(&executed.output));
            if judgement.examined.is_none() && executed.results.has_asserted {
                judgement.assumptions.push(
                    "--finally reaches its assertions only if it finds the data of the tests. To \
                     be sure, print `examined N`"
                        .to_owned(),
                );
            }
        }
        // A test that fails without faults is not reported again under them, so say that it was not
        // checked.
        let precedes_faults = matches!(self.phase, CommandPhase::First | CommandPhase::Repeated);
        for failure in &tests.failures {
            if let CommandFailure::Test { name, .. } = failure
                && precedes_faults
            {
                judgement
                    .not_checked
                    .push(format!("`{name}` under faults, since it fails without them"));
            }
        }
        judgement.shortfall = if judgement.has_no_tests {
            Some(NO_TESTS.to_owned())
        } else if precedes_faults && has_reports && tests.passed == 0 {
            Some("has no test that passes, so no fault could make a difference".to_owned())
        } else if (is_check || self.command.kind == Kind::Plain) && !executed.has_replies {
            Some(NO_REPLIES.to_owned())
        } else if is_check && judgement.examined == Some(0) {
            Some(format!("has examined nothing. {KEEP_THE_DATA}"))
        } else if is_check && judgement.examined.is_none() && !executed.results.has_asserted {
            Some(
                "has not shown that it examined anything. Let it print `examined N` at the start \
                 of a line, with the number of records"
                    .to_owned(),
            )
        } else {
            None
        };
    }

    /// Checks a history that the command has recorded.
    pub fn judge_history(&self, history: &Path, judgement: &mut Judgement) {
        let file = history.file_name().unwrap_or_default().display();
        let verdict = match self.check(history) {
            Ok(verdict) => verdict,
            Err(error) => {
                return judgement.add_undecided(
                    UnknownKind::Incomplete,
                    format!("recorded {file}, which cannot be checked: {error:#}"),
                );
            }
        };
        for Violation { id: violates, message } in Violation::all(&verdict) {
            if matches!(self.command.kind, Kind::Parallel | Kind::Anytime) {
                judgement.add_undecided(
                    UnknownKind::Suspect,
                    format!(
                        "recorded {file}, which is invalid, unless commands beside it used its keys"
                    ),
                );
            } else {
                let message = format!("{} ({file})", message.trim_end_matches('.'));
                judgement
                    .problems
                    .push(CommandProblem::Failed(CommandFailure::History { violates, message }));
            }
        }
        if verdict
            .readings
            .iter()
            .any(|reading| reading.spec.initial != verdict.readings[0].spec.initial)
        {
            judgement.add_undecided(UnknownKind::Ambiguous, format!(
                "recorded {file}, which is invalid unless its keys had values before. Use fresh \
                 keys, or write each one first"
            ));
        } else if let Some((kind, reason)) = first_doubt(&verdict)
            // Such a test may only read what an earlier one has written.
            && !(self.has_used_keys && kind == UnknownKind::NothingTested)
        {
            judgement.add_undecided(
                kind,
                format!("recorded {file}, which could not be decided: {reason}"),
            );
        }
        let about_histories = |sentence: String| format!("in recorded histories, {sentence}");
        judgement.assumptions.extend(verdict.assumptions.into_iter().map(about_histories));
        judgement.not_checked.extend(verdict.not_checked.into_iter().map(about_histories));
    }

    /// Checks a history as `labrys check` would. Its initial state is left open, so a verdict must
    /// not depend on what earlier commands left.
    fn check(&self, history: &Path) -> Result<Verdict> {
        let Model { name, checkers } = Model::load(&self.config.model)?;
        let is_own = !checkers.is_empty();
        let options =
            ReadOptions { keep_fields: is_own, literal: is_own, ..ReadOptions::default() };
        let memory_limit_bytes = Some(labrys_import::memory::memory_budget_bytes());
        let history =
            read_history(history, &ReadOptions { memory_limit_bytes, ..options.clone() })?.history;
        let consistency = &self.config.consistency;
        let spec = CheckSpec {
            model: (!name.is_empty()).then_some(name),
            consistency: (consistency != Level::default().name()).then(|| consistency.clone()),
            initial: self.has_used_keys.then(|| CheckSpec::UNKNOWN.to_owned()),
            read: options,
            ..CheckSpec::default()
        };
        within_limits(self.config, |budget| {
            let context = labrys_checker::Context { budget, all: true, ..Default::default() };
            Ok(labrys_import::check_with(&history, &spec, &checkers, &context)?)
        })
    }
}

/// Returns why a check is unknown, even if another has found a violation, which may have a waiver.
fn first_doubt(verdict: &Verdict) -> Option<(UnknownKind, &str)> {
    let mut checks = verdict.checks.iter();
    let of_check = checks.find_map(|check| Some((check.validity.unknown_kind()?, &*check.reason)));
    of_check.or_else(|| Some((verdict.validity.unknown_kind()?, "it has no operations")))
}

/// Returns the smallest N among the lines of `output` that begin with `examined N`.
fn examined(output: &str) -> Option<u64> {
    let count = |line: &str| {
        let rest = line.trim_start().strip_prefix("examined ")?.trim_start();
        rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
    };
    output.lines().filter_map(count).min()
}
