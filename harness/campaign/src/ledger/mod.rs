//! [`Ledger`]: a durable record of runs, which lets a series or a gate run unattended and be
//! resumed.
//!
//! - The start and the end of each run are logged to a [file](mod@file). A resumed series goes
//!   through its seeds again, and takes the finished results from there.
//! - A run that was killed is still checked, and its files on remote machines are
//!   [fetched](salvage).
//! - A run waits for an unavailable machine, and is repeated if it loses one. A violation counts in
//!   any case.
//! - Old runs are [trimmed](retention), so that the disk does not fill up.

mod file;
mod retention;
mod salvage;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use labrys_checker::verdict::Validity;
use labrys_config::files::{from_here, write_file};
use labrys_config::inventory::{Obstacle, Unavailable};
use labrys_config::output::{self, Content};
use labrys_config::{TestOptions, interrupt};
use labrys_recorded::result::RunResult;
use labrys_recorded::runs::REPLACED;
use labrys_run::runner::{Message, RunRequest};
use labrys_sort::SharedSort as _;
use labrys_testbed::process::{free_mib, lock, wait_for};

use self::file::{Entry, LedgerFile};
use self::retention::Retention;
use self::salvage::Attempt;
use crate::{Caller, Tester};

/// How long a series without a budget waits for a lost machine: long enough for a server to reboot.
const WAIT_WITHOUT_BUDGET: Duration = Duration::from_secs(600);
/// Pause between attempts to reach a machine. It trades wasted logins against noticing its return
/// late.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Maximum number of times that one seed may lose a machine. Beyond that, the system under test may
/// itself be bringing the machine down.
const MAX_LOSSES_PER_SEED: usize = 5;

/// Free local disk space that is required to start a remote run. A history takes a few megabytes.
const MIN_FREE_MIB: u64 = 16;

/// The first version of progress files in which a campaign that names no faults is randomized.
const FIRST_WITH_DEFAULT_RUNS: u32 = 4;

/// Identifies the series or gate that a [`Ledger`] records.
pub struct Subject<'a> {
    /// The directory of its runs.
    pub out: &'a Path,
    /// The name of the test or the gate.
    pub name: &'a str,
    /// The valid options of each campaign, by the name of its runs.
    pub campaigns: BTreeMap<String, TestOptions>,
    /// The same, as versions before 4 of the progress file had them. Those randomized no
    /// campaign by default, and began each run tomorrow. What they have begun is resumed likewise.
    pub earlier_campaigns: BTreeMap<String, TestOptions>,
    /// Any other settings that select the runs, as text. Resuming requires the same text and the
    /// same campaigns.
    pub selection: String,
    /// The first seed. A resumed series keeps its original one instead.
    pub seed: u64,
    /// The time budget, including the time spent before a resume.
    pub budget: Option<Duration>,
    /// Whether to go on with an interrupted command, if there is one.
    pub resume: bool,
}

/// Returns the schema of a line of a progress file.
pub fn progress_schema() -> schemars::Schema {
    schemars::schema_for!(Entry)
}

/// The runs of a series or a gate so far.
#[derive(Debug)]
pub struct Ledger {
    out: PathBuf,
    campaigns: BTreeMap<String, TestOptions>,
    /// The first seed.
    pub seed: u64,
    budget: Option<Duration>,
    spent_before: Duration,
    opened: Instant,
    log: fn(&str),
    state: Mutex<State>,
    next_save: Mutex<Instant>,
}

#[derive(Debug)]
struct State {
    file: LedgerFile,
    /// The results that count, by campaign, in the order in which they came.
    results: BTreeMap<String, Vec<RunResult>>,
    /// Results from before a resume that have not been requested again yet, by campaign and seed.
    unclaimed: BTreeMap<(String, u64), Vec<RunResult>>,
    /// Runs from before a resume that were abandoned because machines were unavailable.
    prevented: BTreeMap<(String, u64), RunResult>,
    /// The runs that still lack their verdict, their report, or files from other machines.
    unsettled: Vec<Attempt>,
    retention: Retention,
    /// The runs that were cut short without a violation.
    cut_short: Vec<Attempt>,
    /// The runs that were in progress when an earlier command was interrupted.
    unended: Vec<Attempt>,
}

impl Ledger {
    /// Opens the ledger, and completes the runs of an earlier command that was interrupted.
    ///
    /// # Errors
    /// A usage error if the series to resume had other options or files.
    pub fn open(mut subject: Subject<'_>, log: fn(&str)) -> Result<Ledger> {
        let out =
            output::create(subject.out, Content::Tests).and_then(|()| subject.out.canonicalize());
        let out = out.with_context(|| subject.out.display().to_string())?;
        let (file, mut entries) = LedgerFile::open(&out, &mut subject)?;
        let state = State {
            file,
            results: BTreeMap::new(),
            unclaimed: BTreeMap::new(),
            prevented: BTreeMap::new(),
            unsettled: Vec::new(),
            retention: Retention::default(),
            cut_short: Vec::new(),
            unended: Vec::new(),
        };
        let mut ledger = Ledger {
            out,
            campaigns: subject.campaigns,
            seed: subject.seed,
            budget: subject.budget,
            spent_before: Duration::ZERO,
            opened: Instant::now(),
            log,
            state: Mutex::new(state),
            next_save: Mutex::new(Instant::now()),
        };
        let is_over = matches!(entries.last(), None | Some(Entry::Finished));
        match (subject.resume, is_over) {
            (true, true) => log(
                "labrys: note: there is nothing to resume, so the runs start from the beginning",
            ),
            (false, false) => log("labrys: note: an interrupted command had the same options. \
                Without --resume, its runs do not count"),
            (true, false) => log("checking and cleaning up what the interrupted command has left"),
            (false, true) => {}
        }
        if !subject.resume || is_over {
            entries.push(Entry::Series { seed: subject.seed });
            lock(&ledger.state).file.append(&Entry::Series { seed: subject.seed })?;
        }
        ledger.restore(entries);
        Ok(ledger)
    }

    fn restore(&mut self, entries: Vec<Entry>) {
        let start =
            entries.iter().rposition(|entry| matches!(entry, Entry::Series { .. })).unwrap_or(0);
        let mut state = lock(&self.state);
        let mut unended: Vec<Attempt> = Vec::new();
        for (position, entry) in entries.into_iter().enumerate() {
            match entry {
                Entry::Series { seed } => self.seed = seed,
                Entry::Began(attempt) if position < start => state.unsettled.push(attempt),
                Entry::Began(attempt) => {
                    unended.push(attempt.clone());
                    state.unsettled.push(Attempt { is_own: true, ..attempt });
                }
                Entry::Schema(_) | Entry::Finished => {}
                Entry::Ended { .. } | Entry::Prevented { .. } if position < start => {}
                Entry::Prevented { campaign, result } => {
                    state.prevented.insert((campaign, result.seed), *result);
                }
                Entry::Ended { campaign, result, spent } => {
                    unended.retain(|attempt| {
                        Some(&attempt.directory) != result.run_directory.as_ref()
                    });
                    state.count(&campaign, *result);
                    self.spent_before = spent;
                }
            }
        }
        state.unended.clone_from(&unended);
        drop(state);
        for attempt in unended.into_iter().filter(Attempt::has_result) {
            match attempt.check(&self.campaigns[&attempt.campaign]) {
                // A valid run is repeated, because it may have been only one step in showing that a
                // violation is fixed.
                Ok(result) if result.is(Validity::Invalid) => self.add(&attempt.campaign, &result),
                Ok(result) if result.is_unknown() && attempt.was_undisturbed() => {
                    self.add(&attempt.campaign, &result)
                }
                // `conclude` checks it again.
                Ok(_) | Err(_) => lock(&self.state).cut_short.push(attempt),
            }
        }
        self.settle();
        let State { results, unclaimed, .. } = &mut *lock(&self.state);
        for (campaign, results) in results {
            (self.log)(&format!("{campaign}: resuming; runs so far: {}", results.len()));
            for result in results.iter().rev() {
                unclaimed.entry((campaign.clone(), result.seed)).or_default().push(result.clone());
            }
        }
    }

    /// Returns the options of a campaign. After a resume, they are those with which it began.
    pub fn options(&self, campaign: &str) -> &TestOptions {
        &self.campaigns[campaign]
    }

    /// Returns the time spent so far, including that before a resume.
    pub fn spent(&self) -> Duration {
        self.spent_before.saturating_add(self.opened.elapsed())
    }

    /// Returns what is left of the budget.
    pub fn budget_left(&self) -> Option<Duration> {
        self.budget.map(|budget| budget.saturating_sub(self.spent()))
    }

    pub(crate) fn path(&self) -> PathBuf {
        lock(&self.state).file.path.clone()
    }

    /// Returns the results of a campaign, in the order of their seeds.
    pub fn results(&self, campaign: &str) -> Vec<RunResult> {
        let state = lock(&self.state);
        let mut results = state.results.get(campaign).cloned().unwrap_or_default();
        results.extend(
            state
                .prevented
                .iter()
                .filter(|((name, _), _)| name == campaign)
                .map(|(_, result)| result.clone()),
        );
        results.shared_sort_by_key(|result| result.seed);
        for result in &mut results {
            result.run_directory.take_if(|directory| !directory.is_dir());
        }
        results
    }

    /// Calls `save`, unless saving would then take more than a tenth of the time. An error is a
    /// warning, because the next call may succeed.
    pub fn save(&self, save: impl FnOnce() -> Result<()>) {
        let mut next = lock(&self.next_save);
        let began = Instant::now();
        if began >= *next {
            self.warn(save());
            *next = began + 10 * began.elapsed();
        }
    }

    fn warn(&self, result: Result<()>) {
        if let Err(error) = result {
            (self.log)(&format!("labrys: warning: {error:#}"));
        }
    }

    /// Records a result. If a signal or an unavailable machine cut the run short, resuming repeats
    /// its seed.
    pub(crate) fn add(&self, campaign: &str, result: &RunResult) {
        let mut state = lock(&self.state);
        state.count(campaign, result.clone());
        let is_decided = result.is(Validity::Valid) || result.is(Validity::Invalid);
        let may_be_incomplete = !is_decided || result.in_campaign.sweep.is_some();
        if may_be_incomplete && interrupt::received().is_some() {
            return;
        }
        let campaign = campaign.to_owned();
        let result = Box::new(result.clone());
        let entry = if is_decided || result.failure.obstacle.is_none() {
            Entry::Ended { campaign, result, spent: self.spent() }
        } else {
            Entry::Prevented { campaign, result }
        };
        self.warn(state.file.append(&entry));
    }

    /// Returns the recorded result of a run if there is one, and otherwise performs the run.
    pub(crate) fn perform(
        &self,
        tester: &Tester,
        request: &RunRequest,
        seed: u64,
        caller: Caller<'_>,
    ) -> RunResult {
        let campaign = request
            .options
            .name
            .as_ref()
            .or(self.campaigns.keys().next())
            .expect("there is a campaign");
        if let Some(result) =
            lock(&self.state).unclaimed.get_mut(&(campaign.clone(), seed)).and_then(Vec::pop)
        {
            return result;
        }
        let mut losses = 0;
        let mut waiting: Option<Instant> = None;
        loop {
            let known = self.violations(campaign, seed).len();
            self.settle();
            // The previous attempt may have turned out invalid now that it has been checked.
            if losses > 0
                && let Some(result) = self.violations(campaign, seed).get(known)
            {
                return result.clone();
            }
            let (result, attempt) = self.attempt(tester, request, campaign, seed, caller);
            let has_begun = attempt.as_ref().is_some_and(Attempt::has_history);
            if has_begun {
                losses += 1;
                waiting = None;
            }
            let waited = waiting.map_or(Duration::ZERO, |since| since.elapsed());
            let repeats = losses < MAX_LOSSES_PER_SEED
                && self.waits_after(&result, campaign, has_begun, waited);
            if repeats && waiting.is_none() {
                (self.log)(&format!(
                    "waiting, to try seed {seed} again: {}",
                    result.failure.error.as_deref().unwrap_or_default()
                ));
                waiting = Some(Instant::now());
            }
            let repeats = repeats
                && wait_for(RETRY_DELAY, || interrupt::check().map(|()| None::<()>)).is_ok();
            if !repeats {
                self.add(campaign, &result);
                lock(&self.state).unsettled.extend(attempt);
                return result;
            }
            let mut state = lock(&self.state);
            if has_begun {
                state.cut_short.extend(attempt.clone());
            }
            state
                .unsettled
                .extend(attempt.map(|attempt| Attempt { never_began: !has_begun, ..attempt }));
        }
    }

    fn violations(&self, campaign: &str, seed: u64) -> Vec<RunResult> {
        let state = lock(&self.state);
        state
            .results
            .get(campaign)
            .into_iter()
            .flatten()
            .filter(|result| result.seed == seed && result.is(Validity::Invalid))
            .cloned()
            .collect()
    }

    fn has_machines(&self, campaign: &str) -> bool {
        !self.campaigns[campaign].capabilities().is_local
    }

    /// Returns whether the local disk is too full for a campaign that has remote machines.
    fn is_disk_full(&self, campaign: &str) -> bool {
        self.has_machines(campaign)
            && free_mib(&self.out).is_ok_and(|free_mib| free_mib < MIN_FREE_MIB)
    }

    fn attempt(
        &self,
        tester: &Tester,
        request: &RunRequest,
        campaign: &str,
        seed: u64,
        caller: Caller<'_>,
    ) -> (RunResult, Option<Attempt>) {
        if self.is_disk_full(campaign) {
            let message = format!(
                "{} has less than {MIN_FREE_MIB} MiB free. Free some space",
                self.out.display()
            );
            return (
                RunResult::failed(
                    seed,
                    &Unavailable { obstacle: Obstacle::Unready, message }.into(),
                ),
                None,
            );
        }
        let began = Mutex::new(None);
        let listener = |message| {
            let Message::Began(_, directory, _) = message else {
                return (caller.listener)(message);
            };
            let attempt = Attempt {
                campaign: campaign.to_owned(),
                seed,
                directory,
                is_own: true,
                never_began: false,
            };
            self.warn(lock(&self.state).file.append(&Entry::Began(attempt.clone())));
            *lock(&began) = Some(attempt);
        };
        let mut result = tester.run_for(request, Caller { listener: &listener, ..caller });
        let attempt = lock(&began).take();
        if result.failure.error.is_some() && !result.failure.is_usage_error {
            if self.is_disk_full(campaign) {
                result.failure.obstacle.get_or_insert(Obstacle::Unready);
            }
            // The run's process may have been killed before its check.
            if let Some(attempt) = &attempt
                && attempt.has_history()
                && let Ok(mut checked) = attempt.check(&self.campaigns[campaign])
                && checked.is(Validity::Invalid)
            {
                checked.add_checks_of(&result);
                checked.in_campaign.is_on_real_nodes = result.in_campaign.is_on_real_nodes;
                result = checked;
            }
        }
        (result, attempt)
    }

    fn waits_after(
        &self,
        result: &RunResult,
        campaign: &str,
        has_begun: bool,
        waited: Duration,
    ) -> bool {
        let Some(obstacle) = result.failure.obstacle else { return false };
        let state = lock(&self.state);
        let has_verdict = state
            .results
            .get(campaign)
            .is_some_and(|all| all.iter().any(|result| result.validity.is_some()));
        let has_worked = has_begun
            || has_verdict
            || state.cut_short.iter().any(|attempt| attempt.campaign == campaign);
        // The other campaigns of a gate must get their turn.
        let share = self.budget.unwrap_or_default() / self.campaigns.len() as u32;
        let is_worthwhile = match self.budget_left() {
            Some(left) => {
                let may_pass = has_worked || obstacle == Obstacle::Unreachable;
                !left.is_zero() && waited < share && may_pass
            }
            None => has_worked && waited < WAIT_WITHOUT_BUDGET,
        };
        is_worthwhile && self.has_machines(campaign) && interrupt::received().is_none()
    }

    /// Fetches, checks and reports incomplete runs as far as possible, and trims old runs. Returns
    /// the errors of those that remain incomplete.
    fn settle(&self) -> Vec<anyhow::Error> {
        let unsettled = std::mem::take(&mut lock(&self.state).unsettled);
        let mut errors = Vec::new();
        for attempt in unsettled {
            let on_violation = |result: &RunResult| {
                let earlier = self.violations(&attempt.campaign, attempt.seed);
                let known: Vec<_> = earlier
                    .iter()
                    .flat_map(|run| &run.violates)
                    .map(|violation| &violation.id)
                    .collect();
                if attempt.is_own
                    && result.violates.iter().any(|violation| !known.contains(&&violation.id))
                {
                    self.add_salvaged(&attempt, result);
                }
            };
            match attempt.settle(&self.campaigns[&attempt.campaign], on_violation) {
                Ok(()) if attempt.is_own => self.retain(&attempt),
                Ok(()) => {}
                Err(error) => {
                    errors.push(error.context(format!(
                        "try `labrys heal {}` later",
                        labrys_sanitize::shell::path(from_here(&attempt.directory))
                    )));
                    lock(&self.state).unsettled.push(attempt);
                }
            }
        }
        errors
    }

    /// Records the result of a run that was cut short, but whose files show that something went
    /// wrong.
    fn add_salvaged(&self, attempt: &Attempt, result: &RunResult) {
        lock(&self.state).cut_short.retain(|other| other.directory != attempt.directory);
        self.add(&attempt.campaign, result);
        (self.log)(&format!("{}: a run that was cut short is {result}", attempt.campaign));
    }

    /// Looks through a fully fetched run for signs of a violation, before the retention policy may
    /// delete its files.
    fn retain(&self, attempt: &Attempt) {
        let mut is_cut_short =
            lock(&self.state).cut_short.iter().any(|other| other.directory == attempt.directory);
        if is_cut_short
            && let Some(result) = attempt.violation_in_files(&self.campaigns[&attempt.campaign])
        {
            self.add_salvaged(attempt, &result);
            is_cut_short = false;
        }
        self.warn(lock(&self.state).retention.add(attempt, is_cut_short));
    }

    /// Cleans up after the last run. Returns lines for the user about what was repeated or deleted,
    /// and how to go on.
    pub fn conclude(&self) -> String {
        self.settle().into_iter().for_each(|error| self.warn(Err(error)));
        let cut_short = lock(&self.state).cut_short.clone();
        for attempt in cut_short.iter().filter(|attempt| attempt.has_history()) {
            let options = &self.campaigns[&attempt.campaign];
            match attempt.check(options) {
                Ok(result) if result.is(Validity::Invalid) => self.add_salvaged(attempt, &result),
                Ok(_) => attempt
                    .violation_in_files(options)
                    .iter()
                    .for_each(|result| self.add_salvaged(attempt, result)),
                // It may hold a violation, so the series cannot be valid.
                Err(error) => lock(&self.state)
                    .count(&attempt.campaign, RunResult::failed(attempt.seed, &error)),
            }
        }
        let state = lock(&self.state);
        for attempt in state.unended.iter().chain(&state.cut_short) {
            if state.has_replaced(attempt) && attempt.directory.is_dir() {
                self.warn(write_file(&attempt.directory.join(REPLACED), ""));
            }
        }
        let mut lines = state.retention.summary();
        if !state.cut_short.is_empty() {
            lines += &format!(
                "note    runs that were cut short without a violation, and do not count: {}\n",
                state.cut_short.len()
            );
        }
        if state.is_unfinished() {
            lines += "next    add --resume to continue\n";
        }
        lines
    }

    /// Removes the file, unless there is something to resume or to clean. Call it once the results
    /// are written elsewhere.
    pub fn close(&self) {
        let mut state = lock(&self.state);
        if !state.is_unfinished() {
            self.warn(if state.unsettled.is_empty() {
                state.file.remove()
            } else {
                state.file.append(&Entry::Finished)
            });
        }
    }
}

impl State {
    fn count(&mut self, campaign: &str, result: RunResult) {
        self.prevented.remove(&(campaign.to_owned(), result.seed));
        self.results.entry(campaign.to_owned()).or_default().push(result);
    }

    /// Returns whether other runs, and only they, have given a verdict for the seed of `attempt`.
    fn has_replaced(&self, attempt: &Attempt) -> bool {
        let results = self.results.get(&attempt.campaign).into_iter().flatten();
        let mut of_seed = results.filter(|result| result.seed == attempt.seed).peekable();
        of_seed.peek().is_some()
            && of_seed.all(|result| {
                result.validity.is_some()
                    && result.run_directory.as_ref() != Some(&attempt.directory)
            })
    }

    fn is_unfinished(&self) -> bool {
        let mut results = self.results.values().flatten().chain(self.prevented.values());
        let has_run = !self.cut_short.is_empty()
            || results
                .clone()
                .any(|result| result.validity.is_some() || result.run_directory.is_some());
        if !has_run {
            return false;
        }
        interrupt::received().is_some() || results.any(|result| result.failure.obstacle.is_some())
    }
}
