//! Decides whether a simulated run has failed only because the simulator refused a call.
//!
//! That is assumed if the failure came before any fault, the failing program had a call refused,
//! other seeds fail alike, and real nodes pass. Most programs get over a refusal, and a race that
//! real nodes seldom show is what the simulator is for, so no condition suffices alone.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result};
use labrys_catalog::system::System;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::Verdict;
use labrys_checker::violation::{Violation, ViolationId};
use labrys_config::files::write_file;
use labrys_config::{TestConfig, TestbedKind, interrupt};
use labrys_history::{History, write_json_lines};
use labrys_seed::Seed;
use labrys_simulator::Summary;
use labrys_simulator::probe::Probes;

use super::{Execution, second_opinion};
use crate::phases::check_later;
use crate::recorded::result::{completed_ns, violations};
use crate::runner::child::{Message, tell};

/// The number of other seeds that must fail alike. A race that shows in half of all seeds does so
/// once in 1,000 times. Each one costs an execution, but only until the first passes.
const OTHER_SEEDS: u64 = 10;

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

/// What is to blame for a [`Failure`].
pub(super) enum Blame {
    /// The system. If the run was repeated on real nodes, this describes the outcome.
    System(Option<String>),
    /// The simulator. The history now says so, and must be checked again.
    Simulator,
}

impl Failure<'_> {
    /// Finds out what is to blame, which may take further executions.
    pub fn investigate(&self) -> Result<Blame> {
        let history = self.execution.directory.read_history()?;
        let Some(after) = second_opinion::violation_before_faults(&history, self.verdict) else {
            return Ok(Blame::System(None));
        };
        let calls = self.refused_calls(&history, after);
        if calls.is_empty() {
            return Ok(Blame::System(None));
        }
        let mut violations: Vec<_> =
            Violation::all(self.verdict).into_iter().map(|violation| violation.id).collect();
        // Most races end at the first seed, and most other bugs on real nodes.
        tell(Message::Note(
            "checking whether the simulator is to blame for the failure".to_owned(),
        ));
        self.keep_recurring(&mut violations, 0..1)?;
        if violations.is_empty() {
            return Ok(Blame::System(None));
        }
        let opinion = second_opinion::ask_in_full(self.execution, self.config, after);
        interrupt::check()?;
        if opinion.has_passed {
            self.keep_recurring(&mut violations, 1..OTHER_SEEDS)?;
        }
        if !opinion.has_passed || violations.is_empty() {
            return Ok(Blame::System(Some(opinion.sentence)));
        }
        self.record(&history, &Observation::SimulatorGap { violations, calls })?;
        Ok(Blame::Simulator)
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
        numbers: std::ops::Range<u64>,
    ) -> Result<()> {
        for number in numbers {
            if violations.is_empty() {
                break;
            }
            // A campaign file has no room for 64 bits.
            let seed = Seed(self.config.seed.fork("other seeds").fork_index(number).0 >> 32);
            let config = TestConfig {
                seed,
                ..second_opinion::without_faults(self.config, TestbedKind::Sim)
            };
            let mut other = self.execution.again(&config, Probes::default())?;
            other.supervision.seed = seed.fork("supervisor");
            // They were chosen for the run's own seed.
            other.supervision.stalls = None;
            let checked = other.perform(&|_| ()).and_then(|(_, recorded)| {
                check_later(&config, self.system, &other.directory, recorded)
            });
            interrupt::check()?;
            // An execution that ends with an error has not failed alike.
            let found = checked.map_or(Vec::new(), |outcome| Violation::all(&outcome.verdict));
            violations.retain(|id| found.iter().any(|other| other.id.is_alike(id)));
        }
        Ok(())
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
