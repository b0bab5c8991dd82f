//! [`Check`]: from the files of a history to its verdict.

use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use labrys_checker::transactions::Counterexample;
use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_checker::{Budget, CheckSpec, Checker, Context, Isolation, Question};
use labrys_history::{Format, History, ReadError, ReadReport};
use labrys_sanitize::text;

use crate::allocator::in_use_bytes;
use crate::arguments::{command, files_argument, name_of, quoted};
use crate::error::{Error, usage};
use crate::files::{Found, FromRun, Origin, StoredRun};
use crate::infer::Suspect;
use crate::long_run::{PartFiles, PartsCheck};
use crate::parts::possible_parts;
use crate::read::{Parsed, Refused, budget, memory_limit_bytes, read};
use crate::refusal::{self, UnknownFields};

/// The limits for checking a history at other levels. They are small, because the result is only a
/// note and should not delay the verdict.
const NOTES_TIME_LIMIT: Duration = Duration::from_secs(1);
const NOTES_MEMORY_LIMIT_BYTES: usize = 256 << 20;

/// How histories are checked.
pub struct Check<'a> {
    /// The paths that the user has named.
    pub paths: &'a [PathBuf],
    /// Adds the user's options to those that a run has stored, which are empty for any other
    /// history.
    pub spec: &'a dyn Fn(CheckSpec) -> CheckSpec,
    /// The checkers of the user's own model.
    pub own_checkers: &'a [Arc<dyn Checker>],
    /// See [`Context::all`].
    pub all: bool,
    /// See [`Context::linearization`].
    pub linearization: bool,
    /// The fields of each history that was refused so far only for those.
    pub unknown_fields: RefCell<Vec<UnknownFields>>,
}

/// A history with its verdict.
pub struct Checked {
    /// The history, with the warnings from reading it.
    pub read: ReadReport,
    /// Its verdict.
    pub verdict: Verdict,
}

/// What the files of a history turn out to hold.
pub enum Content {
    /// One history, which was checked.
    Checked(Box<Checked>),
    /// Several parts, each of which is a history that remains to be checked.
    Parts(Vec<Found>),
}

impl Check<'_> {
    /// Reads and checks a history. `on_read` is called between the two. For a long run,
    /// `on_part` is called instead, with the number of each part and of all.
    ///
    /// # Errors
    /// A usage error if the history is refused, and an [undecided](Error::Undecided) one if it
    /// exceeds a limit.
    pub fn history(
        &self,
        found: &Found,
        on_read: impl FnOnce(&ReadReport),
        on_part: impl Fn(u32, u32),
    ) -> Result<Content> {
        let mut spec = (self.spec)(found.stored_spec().map_err(usage)?);
        spec.read.part = found.part().or(spec.read.part);
        if let Origin::Labrys(run) = &found.origin
            && let Some(files) = run.parts()
        {
            return self.long_run(found, run, files, &spec, on_part);
        }
        let started = Instant::now();
        let Parsed { report: mut read, input } = match read(found, &spec)? {
            Ok(read) => read,
            Err(refused) => return self.parts_or_refusal(&refused, found, &spec),
        };
        on_read(&read);

        let paths = &found.names;
        let from_run = match &found.origin {
            Origin::Jepsen(run) => run.complete(&mut spec, &read.history),
            Origin::Unknown | Origin::Labrys(_) | Origin::EtcdReport | Origin::LargeArchive => {
                FromRun::default()
            }
        };
        read.history = read.history.timed_from_start();
        let clock = || started.elapsed();
        let context = Context {
            budget: budget(&spec, &clock),
            all: self.all,
            linearization: self.linearization,
            finished: from_run.finished,
            ..Context::default()
        };
        let check =
            |history: &History| crate::check_with(history, &spec, self.own_checkers, &context);
        let mut verdict = check(&read.history)
            .map_err(|error| usage(anyhow!(refusal::of_checker(&error, found, &spec))))?;
        if let (Some(input), Validity::Invalid) = (&input, verdict.validity) {
            verdict = Suspect { history: &read.history, input, spec: &spec, check: &check }
                .confirm(verdict);
        }
        if let (Some(levels), Validity::Invalid) = (from_run.unclear_levels, verdict.validity) {
            let message = format!(
                "{}: the transactions are not strictly serializable, but the test asked for {}, \
                 which is no single level of Labrys. Choose one with --consistency",
                name_of(paths),
                text::line(levels)
            );
            return Err(Error::Undecided(UnknownKind::Ambiguous, message).into());
        }
        if let Origin::Labrys(run) = &found.origin {
            verdict = run.verdict_of_whole(verdict).map_err(usage)?;
        }
        verdict.assumptions.extend(from_run.assumptions);
        let _notation = read.history.notation().enter();
        verdict.set_files(&files_argument(paths));
        Ok(Content::Checked(Box::new(Checked { read, verdict })))
    }

    fn long_run(
        &self,
        found: &Found,
        run: &StoredRun,
        files: PartFiles,
        spec: &CheckSpec,
        on_part: impl Fn(u32, u32),
    ) -> Result<Content> {
        if spec.read.part.is_some() || self.linearization {
            return Err(usage(anyhow!(
                "{}: the parts of a long run are checked together, and not kept. Remove --part \
                 and --linearization",
                found.name()
            )));
        }
        let mut check = PartsCheck::new(files.clone(), spec.clone(), self.own_checkers);
        let count = files.count();
        while check.checked() < count {
            on_part(check.checked() + 1, count + 1);
            check.check_next();
        }
        on_part(count + 1, count + 1);
        let mut last = ReadReport {
            history: History::default(),
            warnings: Vec::new(),
            format: Format::JsonLines,
            version: labrys_history::VERSION,
            lines_are_events: false,
        };
        if run.history().metadata().is_ok_and(|file| file.len() > 0) {
            last = match read(found, spec)? {
                Ok(parsed) => ReadReport { lines_are_events: false, ..parsed.report },
                Err(refused) => return self.parts_or_refusal(&refused, found, spec),
            };
        }
        let (verdict, history) = check
            .finish(last.history)
            .map_err(|error| usage(anyhow!("{}: {error}", found.name())))?;
        let verdict = run.verdict_of_whole(verdict).map_err(usage)?;
        Ok(Content::Checked(Box::new(Checked { read: ReadReport { history, ..last }, verdict })))
    }

    fn parts_or_refusal(
        &self,
        refused: &Refused,
        found: &Found,
        spec: &CheckSpec,
    ) -> Result<Content> {
        if let ReadError::SeveralParts { parts, .. } = &refused.error {
            let part = |number: &u32| Found {
                part: Some(*number),
                input: Some(Arc::clone(&refused.input)),
                ..found.clone()
            };
            return Ok(Content::Parts(parts.iter().map(part).collect()));
        }
        let (message, unknown) = refusal::of_reader(refused, found, spec);
        self.unknown_fields.borrow_mut().extend(unknown);
        Err(usage(anyhow!(message)))
    }

    /// Fails if some of the files could be the parts of one history.
    ///
    /// # Errors
    /// A usage error with the command for each answer.
    pub fn refuse_possible_parts(&self, found: &[Found]) -> Result<()> {
        let spec = (self.spec)(CheckSpec::default());
        let parts = possible_parts(found, &spec);
        let names: Vec<PathBuf> = parts.iter().flat_map(|part| part.names.clone()).collect();
        let [first, others @ ..] = &names[..] else { return Ok(()) };
        let joined = if parts.len() == found.len() { self.paths } else { &names };
        let command = |paths, choice: &str| {
            text::line(command(&format!("{} --files {choice}", quoted(paths)), &spec))
        };
        Err(usage(anyhow!(
            "{} and {} more may be separate histories, or the parts of one, such as the logs of \
             its clients\n\
             If each is a history, run: {}\n\
             If they are one history, run: {}",
            text::line(first.display()),
            others.len(),
            command(self.paths, "separate"),
            command(joined, "joined"),
        )))
    }

    /// Returns the one command that ignores the unknown fields of all histories, if some of several
    /// were refused for those. Further lines say what the fields may mean, once for all histories
    /// that have the same.
    pub fn advice_on_unknown_fields(&self, is_separate: bool) -> Option<String> {
        let mut spec = (self.spec)(CheckSpec::default());
        let refused = self.unknown_fields.borrow();
        refused.first()?;
        for remedy in refused.iter().flat_map(|fields| &fields.ignoring) {
            remedy.try_in(&mut spec.read);
        }
        let files = quoted(self.paths) + if is_separate { " --files separate" } else { "" };
        let command = text::line(command(&files, &spec));
        let mut lines = vec![format!("to ignore the unknown fields of all files, run: {command}")];
        let mut shown = Vec::new();
        for fields in refused.iter().filter(|fields| !fields.meanings.is_empty()) {
            if !shown.contains(&&fields.ignoring) {
                shown.push(&fields.ignoring);
                lines.extend_from_slice(&fields.meanings);
            }
        }
        Some(lines.join("\n"))
    }
}

impl Checked {
    /// Returns remarks on the verdict, such as a weaker level at which the history is valid.
    pub fn notes(&self) -> Vec<String> {
        let started = Instant::now();
        let clock = || started.elapsed();
        let left_bytes = memory_limit_bytes(&self.verdict.spec).saturating_sub(in_use_bytes());
        // Another check may need several times the memory of the history, and all of it.
        if left_bytes < 4 * in_use_bytes() || self.verdict.long_run.is_some() {
            return Vec::new();
        }
        let budget = Budget::unlimited()
            .with_time_limit(&clock, NOTES_TIME_LIMIT)
            .with_memory_limit_bytes(NOTES_MEMORY_LIMIT_BYTES.min(left_bytes / 2));
        crate::notes(&self.read.history, &self.verdict, budget)
    }

    /// Returns a few transactions that violate the isolation level by themselves, if it finds some.
    pub fn invalid_transactions(&self) -> Option<Counterexample> {
        let Checked { read: ReadReport { history, .. }, verdict } = self;
        let check = verdict.checks.iter().find(|check| check.checker == Isolation::NAME)?;
        let started = Instant::now();
        let clock = || started.elapsed();
        let context = Context { budget: budget(&verdict.spec, &clock), ..Context::default() };
        let question = Question::of(history, &verdict.spec, &[]).ok()?;
        let initial = question.initial(history, verdict.spec.initial.as_deref()).ok()?;
        question.isolation(&initial).counterexample(history, check, &context)
    }
}
