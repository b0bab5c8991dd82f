//! [`Check`]: from the files of a history to its verdict.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_checker::{Budget, CheckSpec, Checker, Context, Isolation};
use labrys_config::error::{ErrorKind, usage};
use labrys_history::ReadReport;
use labrys_reports::counterexample;
use labrys_sanitize::text;

use crate::arguments::{command, files_argument, name_of, quoted};
use crate::files::{Extent, Found, FromRun, Origin};
use crate::read::{budget, read};
use crate::refusal;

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
}

/// A history with its verdict.
pub struct Checked {
    /// The history, with the warnings from reading it.
    pub read: ReadReport,
    /// Its verdict.
    pub verdict: Verdict,
    /// The clients, indices and times that it covers. Set if other files are checked too, which
    /// could be parts of the same history.
    pub extent: Option<Extent>,
}

impl Check<'_> {
    /// Reads and checks a history. `on_read` is called between the two.
    ///
    /// # Errors
    /// A usage error if the history is refused, and an [undecided](ErrorKind::Undecided) one if it
    /// exceeds a limit.
    pub fn history(&self, found: &Found, on_read: impl FnOnce(&ReadReport)) -> Result<Checked> {
        let spec = (self.spec)(found.stored_spec().map_err(usage)?);
        let started = Instant::now();
        let read = read(found, &spec)?;
        on_read(&read);
        self.judge(found, read, spec, started)
    }

    /// Checks the joined files in `whole` as one history, although the user has not asked for that.
    /// Returns `None` if they do not form one.
    fn try_joined(&self, whole: &Found) -> Option<Checked> {
        let spec = (self.spec)(CheckSpec::default());
        let started = Instant::now();
        self.judge(whole, read(whole, &spec).ok()?, spec, started).ok()
    }

    fn judge(
        &self,
        found: &Found,
        mut read: ReadReport,
        mut spec: CheckSpec,
        started: Instant,
    ) -> Result<Checked> {
        let paths = &found.names;
        let from_run = match &found.origin {
            Origin::Jepsen(run) => run.complete(&mut spec, &read.history),
            Origin::Unknown | Origin::Labrys(_) | Origin::EtcdReport => FromRun::default(),
        };
        let has_siblings = self.paths != paths;
        let extent = has_siblings.then(|| Extent::of(&paths[0], &read.history)).flatten();
        read.history = read.history.timed_from_start();
        let clock = || started.elapsed();
        let context = Context {
            budget: budget(&spec, &clock),
            all: self.all,
            linearization: self.linearization,
            finished: from_run.finished,
            ..Context::default()
        };
        let mut verdict =
            labrys_checker::check_with(&read.history, &spec, self.own_checkers, &context)
                .map_err(|error| usage(anyhow!(refusal::of_checker(&error, found, &spec))))?;
        if let (Some(levels), Validity::Invalid) = (from_run.unclear_levels, verdict.validity) {
            let error = anyhow!(
                "{}: the transactions are not strictly serializable, but the test asked for {}, \
                 which is no single level of Labrys. Choose one with --consistency",
                name_of(paths),
                text::line(levels)
            );
            return Err(ErrorKind::Undecided(UnknownKind::Ambiguous).wrap(error));
        }
        verdict.assumptions.extend(from_run.assumptions);
        let _notation = read.history.notation().enter();
        verdict.set_files(&files_argument(paths));
        Ok(Checked { read, verdict, extent })
    }

    /// Returns the command that joins the files, if one of them cannot be checked by itself
    /// although all together can.
    pub fn command_that_joins(
        &self,
        found: &[Found],
        extents: &[Option<Extent>],
    ) -> Option<String> {
        let may_be_parts = found
            .iter()
            .all(|found| matches!(found.origin, Origin::Unknown) && found.files[0].path.is_file());
        if found.len() < 2 || !may_be_parts || extents.iter().all(Option::is_some) {
            return None;
        }
        self.try_joined(&Found::joined(found))?;
        Some(command(
            &format!("{} --files joined", quoted(self.paths)),
            &(self.spec)(CheckSpec::default()),
        ))
    }

    /// Checks several files as one history. If that disagrees with `separate`, their worst verdict,
    /// returns an unknown verdict with both.
    pub fn compare_with_joined(&self, whole: &Found, separate: Validity) -> Option<Checked> {
        let joined = self.try_joined(whole)?;
        let spec = (self.spec)(CheckSpec::default());
        let verdict = labrys_checker::joined_or_separate(
            &joined.verdict,
            separate,
            &spec,
            &quoted(&whole.names),
        )?;
        Some(Checked { verdict, ..joined })
    }
}

impl Checked {
    /// Returns remarks on the verdict, such as a weaker level at which the history is valid.
    pub fn notes(&self) -> Vec<String> {
        let started = Instant::now();
        let clock = || started.elapsed();
        let budget = Budget::unlimited()
            .with_time_limit(&clock, NOTES_TIME_LIMIT)
            .with_memory_limit_bytes(NOTES_MEMORY_LIMIT_BYTES);
        labrys_checker::notes(&self.read.history, &self.verdict, budget)
    }

    /// Returns this history's section of the `--counterexamples` page, or `None` if no subset of
    /// its operations was found that is invalid by itself.
    pub fn counterexample_section(&self, file: &Path) -> Option<String> {
        let Checked { read: ReadReport { history, .. }, verdict, .. } = self;
        let title = file.file_name().unwrap_or_default().to_string_lossy();
        // Writing to memory does not fail.
        counterexample::markdown(&title, verdict, history).unwrap_or_default().or_else(|| {
            let isolation = verdict.checks.iter().find(|check| check.checker == Isolation::NAME)?;
            let started = Instant::now();
            let clock = || started.elapsed();
            let context = Context { budget: budget(&verdict.spec, &clock), ..Context::default() };
            let found = labrys_checker::isolation(history, &verdict.spec)
                .ok()?
                .counterexample(history, isolation, &context)?;
            counterexample::markdown_of_transactions(&title, &found, history).ok()
        })
    }
}

/// Returns the groups of files, by position, that could be the parts of one history.
pub fn possible_parts(found: &[Found], extents: &[Option<Extent>]) -> Vec<Vec<usize>> {
    let mut groups: Vec<Vec<(usize, &Extent)>> = Vec::new();
    for (position, extent) in extents.iter().enumerate() {
        let (Some(extent), Origin::Unknown) = (extent, &found[position].origin) else { continue };
        match groups.iter_mut().find(|group| group.iter().all(|(_, other)| extent.can_join(other)))
        {
            Some(group) => group.push((position, extent)),
            None => groups.push(vec![(position, extent)]),
        }
    }
    let groups = groups.into_iter().filter(|group| group.len() > 1);
    groups.map(|group| group.into_iter().map(|(position, _)| position).collect()).collect()
}
