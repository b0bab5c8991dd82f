//! Decides whether a simulated run has failed only because the simulator differs from Linux today.
//!
//! That is assumed only if the failure came before any fault, and other seeds fail alike. Then:
//!
//! - The date is to blame if it is the default one, and the same seeds pass with today's.
//! - A refused call is to blame if the failing program had one, and real nodes pass.
//!
//! Most programs get over a refusal, many seed their random numbers with the time, and a race that
//! real nodes seldom show is what the simulator is for. So no condition suffices alone.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result};
use labrys_catalog::system::System;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::Verdict;
use labrys_checker::violation::{Violation, ViolationId};
use labrys_config::files::write_file;
use labrys_config::{TestConfig, interrupt};
use labrys_history::{History, write_json_lines};
use labrys_seed::Seed;
use labrys_simulator::Summary;
use labrys_simulator::probe::Probes;

use super::Execution;
use crate::phases::Checked;
use crate::runner::child::{Message, tell};
use crate::runner::{Runner, faultless};
use labrys_recorded::result::{completed_ns, violations};

/// The number of other seeds that must fail alike. A race that shows in half of all seeds does so
/// once in 1,000 times. Each one costs an execution, but only until the first passes.
const OTHER_SEEDS: u64 = 10;

/// The number of those that must pass with today's date, besides the run's own. Whatever the rate
/// of a race, it then fits both conditions less than once in 10,000 times.
const OTHER_SEEDS_TODAY: u64 = 4;

/// The most calls that a verdict names. A hostile program must not flood it.
const MAX_CALLS: usize = 10;

/// The first execution of a run that is invalid.
pub(super) struct Failure<'a> {
    pub config: &'a TestConfig,
    pub system: &'a System,
    pub execution: &'a Execution,
    pub summary: &'a Summary,
    pub verdict: &'a Verdict,
}

impl Failure<'_> {
    /// Returns whether the simulator is to blame, and if so adds that to the history. It may take
    /// further executions.
    pub fn investigate(&self) -> Result<bool> {
        let history = self.execution.directory.read_history()?;
        let Some(after) = faultless::violation_before_faults(&history, self.verdict) else {
            return Ok(false);
        };
        let observation = match self.blame_date(after)? {
            Some(wrong_date) => Some(wrong_date),
            None => self.blame_refused_calls(&history, after)?,
        };
        let Some(observation) = observation else { return Ok(false) };
        self.record(&history, &observation)?;
        Ok(true)
    }

    fn blame_date(&self, after: Duration) -> Result<Option<Observation>> {
        let Some(today) = self.config.with_date_of_today() else { return Ok(None) };
        let passes_today = |seed: Seed| {
            let config = TestConfig { seed, ..faultless::without_faults(&today, after) };
            let verdict = self.verdict_of(&config)?;
            anyhow::Ok(verdict.is_some_and(|verdict| faultless::has_passed(verdict.validity)))
        };
        // Most bugs end here, and most races at the first other seed.
        if !passes_today(self.config.seed)? {
            return Ok(None);
        }
        let mut violations = self.violations();
        for number in 0..OTHER_SEEDS {
            self.keep_recurring(&mut violations, after, number..number + 1)?;
            if violations.is_empty() {
                return Ok(None);
            }
            if number < OTHER_SEEDS_TODAY && !passes_today(self.other_seed(number))? {
                return Ok(None);
            }
        }
        Ok(Some(Observation::WrongDate { violations, date: self.config.date.clone() }))
    }

    fn blame_refused_calls(
        &self,
        history: &History,
        after: Duration,
    ) -> Result<Option<Observation>> {
        let calls = self.refused_calls(history, after);
        if calls.is_empty() {
            return Ok(None);
        }
        // Real nodes could not pass in a time that anybody waits for.
        let Some(real) = faultless::on_real_nodes(self.config, after) else { return Ok(None) };
        tell(Message::Note(
            "checking whether the simulator is to blame for the failure".to_owned(),
        ));
        // Most races end at the first seed, and most other bugs on real nodes.
        let mut violations = self.violations();
        self.keep_recurring(&mut violations, after, 0..1)?;
        if violations.is_empty() {
            return Ok(None);
        }
        let runner = Runner::new(std::env::current_exe()?);
        let ran = runner.run_inside(&self.execution.directory, &real, None, &|message| {
            if let Message::Progress(_) = message {
                tell(message);
            }
        });
        interrupt::check()?;
        if !ran.is_ok_and(|(result, _)| faultless::is_pass(&result)) {
            return Ok(None);
        }
        self.keep_recurring(&mut violations, after, 1..OTHER_SEEDS)?;
        Ok((!violations.is_empty()).then_some(Observation::SimulatorGap { violations, calls }))
    }

    fn violations(&self) -> Vec<ViolationId> {
        Violation::all(self.verdict).into_iter().map(|violation| violation.id).collect()
    }

    /// Returns the calls that the failing programs had refused when they failed, `after` this time.
    fn refused_calls(&self, history: &History, after: Duration) -> Vec<String> {
        let machine = self.failing_machine(history);
        let refusals = self.summary.refusals.iter().filter(|refusal| {
            refusal.at <= Some(after) && machine.is_none_or(|machine| machine == refusal.machine)
        });
        let calls: BTreeSet<_> = refusals.map(|refusal| format!("{:.100}", refusal.call)).collect();
        calls.into_iter().take(MAX_CALLS).collect()
    }

    /// Returns the machine of the node whose crash or whose own report is the first violation. What
    /// a client or a command sees may be the failure of any program.
    fn failing_machine(&self, history: &History) -> Option<Ipv4Addr> {
        let timed = violations(self.verdict)
            .filter_map(|(_, evidence)| Some((completed_ns(evidence, history)?, evidence)));
        let (_, first) = timed.min_by_key(|(time_ns, _)| *time_ns)?;
        let event = history.event(first.statement()?.1.into_iter().max()?)?;
        let (Observation::Exit { node, .. } | Observation::Invariant { node, .. }) =
            Observation::of(event).ok()?
        else {
            return None;
        };
        let index = self.config.node_names().iter().position(|name| *name == node)?;
        Some(Ipv4Addr::new(10, 0, 0, u8::try_from(index + 1).ok()?))
    }

    /// Removes the violations that do not recur with each of these other seeds, without faults.
    fn keep_recurring(
        &self,
        violations: &mut Vec<ViolationId>,
        after: Duration,
        numbers: std::ops::Range<u64>,
    ) -> Result<()> {
        for number in numbers {
            if violations.is_empty() {
                break;
            }
            let seed = self.other_seed(number);
            let config = TestConfig { seed, ..faultless::without_faults(self.config, after) };
            // An execution that ends with an error has not failed alike.
            let found =
                self.verdict_of(&config)?.map_or(Vec::new(), |verdict| Violation::all(&verdict));
            violations.retain(|id| found.iter().any(|other| other.id.is_alike(id)));
        }
        Ok(())
    }

    fn other_seed(&self, number: u64) -> Seed {
        // A campaign file has no room for 64 bits.
        Seed(self.config.seed.fork("other seeds").fork_index(number).0 >> 32)
    }

    /// Executes a variant of the run. Returns `None` if that ends with an error.
    fn verdict_of(&self, config: &TestConfig) -> Result<Option<Verdict>> {
        let mut other = self.execution.again(config, Probes::default())?;
        other.supervision.seed = config.seed.fork("supervisor");
        other.supervision.date = config.date().context("the run has no date")?;
        // They were chosen for the run's own course.
        other.supervision.stalls = None;
        let checked = other.perform(&|_| ()).and_then(|(_, recorded)| {
            Checked::later(config, self.system, &other.directory, recorded)
        });
        interrupt::check()?;
        Ok(checked.ok().map(|checked| checked.verdict))
    }

    /// Adds an observation to the history, so that a later check comes to the same verdict. It goes
    /// before `run-ended`, which must stay the last event.
    fn record(&self, history: &History, observation: &Observation) -> Result<()> {
        let path = self.execution.directory.history();
        let last = history.events().last().context("the history is empty")?;
        let mut text = std::fs::read(&path).with_context(|| path.display().to_string())?;
        let last_line = text.trim_ascii_end().iter().rposition(|byte| *byte == b'\n');
        text.truncate(last_line.map_or(0, |end| end + 1));
        let mut moved = last.to_event();
        moved.index += 1;
        write_json_lines(&mut text, [&observation.draft().at(last.index, last.time_ns), &moved])?;
        write_file(&path, text)
    }
}
