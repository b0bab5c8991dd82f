//! [`PartsCheck`]: checks a long run one part at a time, in bounded memory.
//!
//! The parts share no keys, so each goes through the ordinary checkers by itself. This module only
//! chooses what they get, and keeps what they find:
//!
//! - `frame`: the faults and the observations of earlier parts that a part needs.
//! - `retired`: which reads of old keys must be checked together with the part that wrote them.
//! - `findings`: the violations and doubts so far.
//! - [`Earlier`]: the counts of operations, and the outages.
//!
//! The last part is checked with the faults and the observations of the whole run. A run uses this
//! while it goes on, and `labrys check` afterwards.

mod files;
mod findings;
mod frame;
mod retired;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use anyhow::Result;
use labrys_checker::invariants::{Available, RUN_COMPLETED};
use labrys_checker::long_run::LongRun;
use labrys_checker::observer::{Observation, observations};
use labrys_checker::spec::Availability;
use labrys_checker::verdict::{CheckVerdict, UnknownKind, Validity, Verdict};
use labrys_checker::{
    Budget, COMPLETE_INPUT, CheckError, CheckSpec, Checker, Context, Earlier, ModelId,
};
use labrys_history::{Event, History, ReadOptions};
use rustc_hash::FxHashSet;

pub use self::files::PartFiles;
use self::findings::{Findings, named_events};
use self::retired::{Retired, Sorted, start_of};
use crate::read::{budget, memory_limit_bytes};

/// The most earlier parts that are checked again for one later part. The suspects of the others
/// wait, so that the cost of a part is bounded even if most old keys have changed.
const RECHECKS_PER_PART: usize = 2;

/// Once a retired key has shown a violation, only so many events of suspects are kept. A lost disk
/// makes a suspect of every key, and all say the same.
const SUSPECTS_AFTER_LOSS: usize = 20_000;

/// So many further parts are then checked again at the end of the run.
const RECHECKS_AFTER_LOSS: usize = 10;

/// The name of the check that every retired key was read at the end of the run.
const RETIRED_KEYS: &str = "retired-keys";

/// The state of the check between two parts.
pub struct PartsCheck {
    files: PartFiles,
    spec: CheckSpec,
    own_checkers: Vec<Arc<dyn Checker>>,
    /// An empty history with the properties of the parts' files.
    blank: History,
    summary: LongRun,
    /// The index of the first event of each part that could be read, with the part's number.
    starts: BTreeMap<u64, u32>,
    next_index: u64,
    earlier: Earlier,
    frame: Vec<Event>,
    /// The events of the nemesis and the observer before `last`.
    outline: Vec<Event>,
    /// The events of the part with the final reads and of those after it, without late reads.
    last: Vec<Event>,
    /// The index at which the final reads have begun, and the retired keys that were read since.
    final_reads: Option<(u64, FxHashSet<i64>)>,
    retired: Retired,
    suspects: BTreeMap<u32, Suspects>,
    /// Whether a suspect has shown a violation.
    has_loss: bool,
    findings: Findings,
}

/// The later operations that are checked together with one part.
#[derive(Default)]
struct Suspects {
    events: Vec<Event>,
    /// How many of them have been checked.
    checked: usize,
}

impl Suspects {
    fn is_due(&self) -> bool {
        self.checked < self.events.len()
    }
}

impl PartsCheck {
    /// Begins before the first part. `own_checkers` are as in [`crate::check_with`].
    pub fn new(files: PartFiles, spec: CheckSpec, own_checkers: &[Arc<dyn Checker>]) -> PartsCheck {
        let has_ids = spec.model.as_deref().and_then(ModelId::named) == Some(ModelId::UniqueIds);
        PartsCheck {
            files,
            spec,
            own_checkers: own_checkers.to_vec(),
            blank: History::default(),
            summary: LongRun::default(),
            starts: BTreeMap::new(),
            next_index: 0,
            earlier: Earlier::default(),
            frame: Vec::new(),
            outline: Vec::new(),
            last: Vec::new(),
            final_reads: None,
            retired: Retired::new(has_ids),
            suspects: BTreeMap::new(),
            has_loss: false,
            findings: Findings::default(),
        }
    }

    /// Returns the number of parts that have been checked.
    pub fn checked(&self) -> u32 {
        self.summary.parts
    }

    /// Checks the next finished part. Returns why, if it could not be checked or decided. The
    /// verdict of the run is then at best unknown.
    pub fn check_next(&mut self) -> Option<String> {
        let number = self.checked() + 1;
        let doubt = match self.files.read(number, &self.read_options()) {
            Ok(part) => self.add(part, false),
            Err(error) => {
                self.summary.parts = number;
                self.retired.forget_last_part();
                Some(self.doubt(number, &format!("{error:#}")))
            }
        };
        let rechecked = self.recheck(RECHECKS_PER_PART);
        doubt.or(rechecked)
    }

    /// Returns the verdict on the run so far, whose unfinished part is `growing`. It is good only
    /// for finding violations.
    pub fn so_far(&self, growing: History, is_cancelled: &AtomicBool) -> Result<Verdict> {
        let mut findings = self.findings.clone();
        // The run may have gone on to a further part.
        if start_of(&growing).0 == self.checked() + 1 {
            let Sorted { own, suspects, .. } = self.retired.sort(&growing);
            drop(growing);
            let history = self.joined(&self.frame, own);
            let verdict = self.check_part(&history, Some(is_cancelled))?;
            findings.add(verdict, &history, self.checked() + 1, self.next_index);
            drop(history);
            for (number, events) in suspects.iter().rev().take(RECHECKS_PER_PART) {
                self.check_with_suspects(*number, events, Some(is_cancelled), &mut findings)?;
            }
        }
        let mut verdict = Verdict::of(Vec::new());
        findings.add_to(&mut verdict);
        Ok(Verdict { spec: self.spec.clone(), long_run: Some(self.summary.clone()), ..verdict })
    }

    /// Checks the `last` part, after all others. Returns the verdict on the whole run, and its
    /// [outline](PartFiles::outline).
    ///
    /// # Errors
    /// The checkers cannot interpret the run, and have not found a violation before.
    pub fn finish(mut self, last: History) -> Result<(Verdict, History), CheckError> {
        // A run may be killed between two files.
        if !last.events().is_empty() {
            self.add(last, true);
        }
        while !self.has_loss && self.suspects.values().any(Suspects::is_due) {
            self.recheck(1);
        }
        self.recheck(RECHECKS_AFTER_LOSS);
        if self.suspects.values().any(Suspects::is_due) {
            self.leave_suspects_unchecked();
        }
        let mut events = std::mem::take(&mut self.outline);
        events.append(&mut self.last);
        let history = self.blank.with_events(events);
        let mut verdict = match self.check(&history, &self.spec, &self.earlier, None) {
            Ok(verdict) => verdict,
            Err(error) => {
                let mut verdict = Verdict { spec: self.spec.clone(), ..Verdict::of(Vec::new()) };
                verdict.doubt(COMPLETE_INPUT, UnknownKind::Limit, error.to_string());
                self.findings.add_to(&mut verdict);
                if verdict.validity != Validity::Invalid {
                    return Err(error);
                }
                verdict
            }
        };
        self.findings.add_to(&mut verdict);
        self.check_retired_keys(&mut verdict);
        self.add_beginnings_of_outages(&verdict);
        verdict.long_run = Some(self.summary);
        if self.findings.excerpts.is_empty() {
            return Ok((verdict, history));
        }
        let mut events = history.events().to_vec();
        drop(history);
        events.append(&mut self.findings.excerpts);
        Ok((verdict, self.blank.with_events(in_order(events))))
    }

    fn add(&mut self, part: History, is_last: bool) -> Option<String> {
        let (number, first_key) = start_of(&part);
        let indices = part.events().first().zip(part.events().last());
        let (first_index, last_index) = indices.map_or((0, 0), |(a, b)| (a.index, b.index));
        let follows = number == self.checked() + 1 && first_index == self.next_index;
        let gap =
            (!follows).then(|| self.doubt(self.checked() + 1, "events before it are missing"));
        if !follows {
            self.retired.forget_last_part();
        }
        self.starts.insert(first_index, number);
        self.next_index = last_index.saturating_add(1);
        self.blank = part.with_events(Vec::new());
        self.summary.add(&part);
        self.summary.retired_keys = first_key.max(0).cast_unsigned();

        let mut sorted = self.retired.sort(&part);
        self.retired.add(&part, &sorted);
        self.add_late_reads(&part, &sorted.late_reads);
        drop(part);
        let mut kept: usize = self.suspects.values().map(|suspects| suspects.events.len()).sum();
        for (number, mut events) in sorted.suspects {
            if kept > SUSPECTS_AFTER_LOSS && self.has_loss {
                self.leave_suspects_unchecked();
                break;
            }
            kept += events.len();
            self.suspects.entry(number).or_default().events.append(&mut events);
        }
        if is_last || self.final_reads.is_some() {
            self.last.append(&mut sorted.own);
            return gap;
        }
        self.outline.extend(sorted.own.iter().filter(|it| frame::is_in_outline(it)).cloned());
        let history = self.joined(&self.frame, sorted.own);
        let doubt = match self.check_part(&history, None) {
            Ok(verdict) => self.findings.add(verdict, &history, number, first_index),
            Err(error) => Some(self.doubt(number, &error.to_string())),
        };
        self.earlier = self.earlier.after(&history);
        self.frame = frame::frame_after(&history);
        gap.or(doubt)
    }

    fn add_late_reads(&mut self, part: &History, reads: &[(u64, i64)]) {
        self.summary.late_reads += reads.len() as u64;
        for (event, seen) in observations(part) {
            if let Observation::FinalReads { .. } = seen {
                self.final_reads = Some((event.index, FxHashSet::default()));
            }
        }
        if let Some((began, keys)) = &mut self.final_reads {
            keys.extend(reads.iter().filter(|(index, _)| index > began).map(|(_, key)| key));
        }
    }

    /// Checks at most `most` parts with their new suspects. Returns the first doubt.
    fn recheck(&mut self, most: usize) -> Option<String> {
        let due = self.suspects.iter().filter(|(_, suspects)| suspects.is_due());
        let numbers: Vec<u32> = due.map(|(number, _)| *number).take(most).collect();
        let mut first_doubt = None;
        for number in numbers {
            let mut findings = std::mem::take(&mut self.findings);
            let violations = findings.violations_seen;
            let checked = self.check_with_suspects(number, &[], None, &mut findings);
            self.has_loss |= findings.violations_seen > violations;
            self.findings = findings;
            let doubt =
                checked.unwrap_or_else(|error| Some(self.doubt(number, &format!("{error:#}"))));
            first_doubt = first_doubt.or(doubt);
            self.suspects.entry(number).and_modify(|it| it.checked = it.events.len());
        }
        first_doubt
    }

    /// Checks the operations of an earlier part with its suspects, and with `more` of them.
    fn check_with_suspects(
        &self,
        number: u32,
        more: &[Event],
        is_cancelled: Option<&AtomicBool>,
        findings: &mut Findings,
    ) -> Result<Option<String>> {
        let mut events = self.retired.sort(&self.files.read(number, &self.read_options())?).own;
        let first_index = events.last().map_or(0, |event| event.index.saturating_add(1));
        // The faults in between are missing, so only the model can judge.
        events.retain(|event| event.process.is_client());
        let known = self.suspects.get(&number).map_or(&[][..], |suspects| &suspects.events);
        events.extend(in_order([known, more].concat()));
        let history = self.blank.with_events(events);
        let spec = CheckSpec {
            availability: Availability::default(),
            finished: Some(false),
            ..self.spec.clone()
        };
        let verdict = self.check(&history, &spec, &Earlier::default(), is_cancelled)?;
        Ok(findings.add(verdict, &history, number, first_index))
    }

    /// The writes that prove an outage may lie in an earlier part than the one that shows it.
    fn add_beginnings_of_outages(&mut self, verdict: &Verdict) {
        for check in verdict.checks.iter().filter(|check| check.checker == Available::NAME) {
            let part_of = |index| Some(*self.starts.range(..=index).next_back()?.1);
            let numbers: BTreeSet<u32> =
                check.violations().flat_map(named_events).filter_map(part_of).collect();
            // The last part has no file, and is in the outline anyway.
            for number in numbers {
                if let Ok(part) = self.files.read(number, &self.read_options()) {
                    self.findings.add_excerpt(check, &part);
                }
            }
        }
    }

    /// Keeps the run from passing if the violation that was found has a waiver.
    fn leave_suspects_unchecked(&mut self) {
        let reason = "too many retired keys have changed to check them all".to_owned();
        self.findings.add_doubt(COMPLETE_INPUT, UnknownKind::Limit, reason);
    }

    /// Only a read can show that an old key is lost.
    fn check_retired_keys(&self, verdict: &mut Verdict) {
        let is_complete = |check: &CheckVerdict| {
            check.checker == RUN_COMPLETED.name() && check.validity == Validity::Valid
        };
        let keys = self.summary.retired_keys;
        let Some((_, read)) = &self.final_reads else { return };
        if keys == 0 || !verdict.checks.iter().any(is_complete) {
            return;
        }
        let unread = keys.saturating_sub(read.len() as u64);
        let (validity, reason) = if unread == 0 {
            (Validity::Valid, String::new())
        } else {
            let reason = format!("{unread} of {keys} retired keys could not be read at the end");
            (Validity::Unknown(UnknownKind::Unavailable), reason)
        };
        verdict.validity = verdict.validity.max(validity);
        verdict.checks.push(CheckVerdict::new(RETIRED_KEYS, validity, reason, Vec::new()));
    }

    /// Checks a part that is not the last, with its frame.
    fn check_part(
        &self,
        history: &History,
        is_cancelled: Option<&AtomicBool>,
    ) -> Result<Verdict, CheckError> {
        // A share of the whole run says nothing about one part.
        let mut spec = self.spec.clone();
        spec.availability.max_outage_percent = None;
        spec.availability.min_success_percent = None;
        self.check(history, &spec, &self.earlier.without_outages(), is_cancelled)
    }

    fn joined(&self, frame: &[Event], mut own: Vec<Event>) -> History {
        own.splice(..0, frame.iter().cloned());
        self.blank.with_events(own)
    }

    fn check(
        &self,
        history: &History,
        spec: &CheckSpec,
        earlier: &Earlier,
        cancelled: Option<&AtomicBool>,
    ) -> Result<Verdict, CheckError> {
        let started = Instant::now();
        let clock = || started.elapsed();
        let budget = Budget { cancelled, ..budget(spec, &clock) };
        let context = Context { budget, earlier: Some(earlier), ..Context::default() };
        crate::check_with(history, spec, &self.own_checkers, &context)
    }

    fn read_options(&self) -> ReadOptions {
        let memory_limit_bytes = Some(memory_limit_bytes(&self.spec));
        ReadOptions { memory_limit_bytes, ..self.spec.read.clone() }
    }

    fn doubt(&mut self, number: u32, problem: &str) -> String {
        let reason = format!("part {number} could not be checked: {problem}");
        self.findings.add_doubt(COMPLETE_INPUT, UnknownKind::Limit, reason)
    }
}

fn in_order(mut events: Vec<Event>) -> Vec<Event> {
    events.sort_by_key(|event| event.index);
    events.dedup_by_key(|event| event.index);
    events
}
