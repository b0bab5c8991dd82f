//! [`RunDirectory`]: the files of a run.
//!
//! A run lives in `OUT/NAME/YYYYMMDDTHHMMSSZ-SEED/`, and `OUT/latest` links to the newest one.
//! Files that are written once are replaced atomically, so readers never see a partial one.
//! `ARCHITECTURE.md` lists the contents.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result, anyhow, bail, ensure};
use labrys_checker::CheckSpec;
use labrys_checker::verdict::{UnknownKind, Verdict};
use labrys_checker::violation::ViolationId;
use labrys_history::{History, ReadError, ReadOptions, read_history};
use labrys_import::memory::memory_budget_bytes;
use labrys_import::{FollowUp, PartFiles, StoredRun, Writer};
use labrys_seed::Seed;

use crate::output::{self, Content};
use crate::verdict::spec_of;
use crate::{RecordedViolation, TestConfig, TestOptions};

const HINT: &str = "Give a run directory, e.g. labrys-runs/latest";

/// The directory of a run, or of a [`FollowUp`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunDirectory {
    path: PathBuf,
    /// The directory with the history: `path`, or that of the follow-up's first run.
    run: PathBuf,
}

/// Defines one method per file, which returns its path in the directory `$parent`.
macro_rules! files {
    ($parent:ident => $($(#[$doc:meta])* $method:ident: $name:expr;)*) => {
        #[allow(missing_docs, reason = "most names are self-explanatory")]
        impl RunDirectory {
            $($(#[$doc])* pub fn $method(&self) -> PathBuf { self.$parent.join($name) })*
        }
    };
}

files! { path =>
    config: StoredRun::CONFIG;
    /// The options of a series of simulated runs, stored with the first violation.
    campaign: "campaign.toml";
    /// The versions of the directory's format, and of the Labrys that has made the run.
    writer: StoredRun::WRITER;
    verdict: StoredRun::VERDICT;
    report: "report";
    /// The results for CI, which a series keeps even if it deletes the history.
    suite: "internal/suite.json";
    /// The mark of a [`FollowUp`].
    follow_up: StoredRun::FOLLOW_UP;
    /// The points of a sweep.
    points: "points.txt";
}

files! { run =>
    /// The settings with which the history is checked, such as the model.
    spec: StoredRun::SPEC;
    history: StoredRun::HISTORY;
    /// The faults that were injected.
    schedule: "internal/schedule.jsonl";
    /// The write-ahead journal of faults.
    nemesis_journal: "internal/nemesis-journal.jsonl";
    /// The nemesis process's setup.
    nemesis_setup: "internal/nemesis.json";
    nemesis_log: "internal/nemesis.log";
    /// When the lines of the nodes' output arrived.
    arrivals: "internal/arrivals.json";
    /// The harness's log.
    log: "internal/labrys.log";
    /// The files of a built-in system, if it has any besides its description. Test runners skip
    /// hidden directories.
    system: "internal/.system";
    /// The standard error of client programs.
    clients_log: "nodes/clients.log";
    /// The standard error of the programs of the user's faults.
    faults_log: "nodes/faults.log";
    /// What `labrys shrink` has found to be the cause of the violation.
    cause: "internal/cause.json";
    /// The steps related to the violation of a simulated run.
    story: "internal/story.json";
    /// The verdicts of the run's variants without clock steps, if a simulated run with clock steps
    /// was not valid.
    steady_verdicts: "internal/verdicts-with-steady-clocks.json";
    /// What the nodes did before the violation, one step on each line.
    steps: "internal/steps.txt";
    /// The user's own programs, saved for replaying a violation. They are archived, so that no tool
    /// mistakes them for a part of the project.
    programs: "internal/programs.tar";
    /// What a replay of a simulated run restores, and is compared with.
    recording: "internal/replay.json";
    /// How often the simulator stopped each program, and how much time each took.
    costs: "internal/costs.json";
    /// The outcomes of the runs that `labrys shrink` has tried.
    attempts: "internal/shrunk.trials.jsonl";
    /// A marker that exists while remote machines may still hold files of the run.
    unfetched: "internal/unfetched";
    /// Labrys's own files.
    internal: "internal";
    /// A second name for the standard output and error of each node: see
    /// [`RunDirectory::link_logs`].
    logs: "logs";
    /// A directory for each node.
    nodes: "nodes";
}

fn read(file: &Path) -> Result<History> {
    // All of the machine's, since a run has no option that could raise this.
    let memory_limit_bytes = Some(memory_budget_bytes().saturating_mul(2));
    let options = ReadOptions { memory_limit_bytes, ..ReadOptions::default() };
    match read_history(file, &options) {
        Err(error @ ReadError::TooLarge { .. }) => {
            let message = format!("{error} of `labrys check`, on a machine with more memory");
            Err(labrys_import::Error::Undecided(UnknownKind::Limit, message).into())
        }
        read => Ok(read?.history),
    }
}

/// Maximum number of runs with the same seed that start in the same second. It only bounds the
/// search for an unused name.
const MAX_RUNS_PER_SECOND: u32 = 1_000;

impl RunDirectory {
    /// Creates a run directory under `out`, and points `out/latest` to it. Runs that start in the
    /// same second get distinct directories.
    pub fn create(out: &Path, name: &str, started: SystemTime, seed: Seed) -> Result<RunDirectory> {
        let parent = out.join(name);
        labrys_sanitize::fs::check_name(name).map_err(anyhow::Error::msg)?;
        output::create(out, Content::Tests).with_context(|| out.display().to_string())?;
        let latest = out.join("latest");
        let is_replaceable = match fs::read_link(&latest) {
            Ok(path) => output::is_output(out) || !RunDirectory::at(path).started().is_empty(),
            Err(error) => error.kind() != ErrorKind::InvalidInput || output::is_output(out),
        };
        ensure!(
            is_replaceable,
            "{} is not a link to a run, so it is not replaced. Use another --out",
            latest.display()
        );
        output::create(&parent, Content::Runs).with_context(|| parent.display().to_string())?;
        // Paths passed to the nemesis must not depend on the working directory.
        let out = fs::canonicalize(out).with_context(|| out.display().to_string())?;
        let started =
            humantime::format_rfc3339_seconds(started).to_string().replace(['-', ':'], "");
        let stem = format!("{started}-{seed}");
        for number in 1..=MAX_RUNS_PER_SECOND {
            let leaf = if number == 1 { stem.clone() } else { format!("{stem}-{number}") };
            let path = out.join(name).join(&leaf);
            match fs::create_dir(&path) {
                Ok(()) => {
                    output::mark_run(&path).with_context(|| path.display().to_string())?;
                    let directory = RunDirectory::in_empty(path)?;
                    update_latest(&out, &Path::new(name).join(leaf))?;
                    return Ok(directory);
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error).with_context(|| path.display().to_string()),
            }
        }
        bail!(
            "{}: {MAX_RUNS_PER_SECOND} runs were started in this second",
            out.join(name).join(stem).display()
        )
    }

    /// Returns the directory of a run that has begun, and may have no files yet.
    pub fn at(path: PathBuf) -> RunDirectory {
        RunDirectory { run: path.clone(), path }
    }

    /// Makes a run directory of an existing, empty directory.
    pub fn in_empty(path: PathBuf) -> Result<RunDirectory> {
        let directory = RunDirectory::at(path);
        fs::create_dir(directory.internal())
            .with_context(|| directory.internal().display().to_string())?;
        Ok(directory)
    }

    /// Moves the run in `other` into the place of this new one.
    pub fn replace_with(&self, other: &Path) -> io::Result<()> {
        fs::remove_dir_all(&self.path)?;
        fs::rename(other, &self.path)?;
        output::mark_run(&self.path)
    }

    /// Marks the run as in progress until the result is dropped, or the process ends. Returns
    /// `None` if the file system has no locks.
    pub fn hold(&self) -> Option<fs::File> {
        fs::File::open(&self.path).ok().filter(|directory| directory.lock().is_ok())
    }

    /// Returns whether a process [holds](RunDirectory::hold) the run.
    pub fn is_held(&self) -> bool {
        let tried = fs::File::open(&self.path).map(|directory| directory.try_lock_shared());
        matches!(tried, Ok(Err(fs::TryLockError::WouldBlock)))
    }

    /// Deletes all that the run has written, so that it can begin again.
    pub fn clear(&self) -> io::Result<()> {
        let mark = fs::read(self.follow_up()).ok();
        // The directory itself stays, because it may be held.
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        fs::create_dir_all(self.internal())?;
        if let Some(mark) = mark {
            fs::write(self.follow_up(), mark)?;
        }
        output::mark_run(&self.path)
    }

    /// Deletes the run, and `OUT/latest` if that has pointed to it.
    pub fn remove(&self) -> Result<()> {
        fs::remove_dir_all(&self.path).with_context(|| self.path.display().to_string())?;
        let latest = self.out()?.join("latest");
        if !latest.exists() {
            // Another run may have removed the link.
            let _ = fs::remove_file(latest);
        }
        Ok(())
    }

    /// Returns the files with the messages from which a sweep takes its points: those of the first
    /// execution, of the pause after it, and of the second execution.
    pub fn messages(&self) -> [PathBuf; 3] {
        ["first", "idle", "second"]
            .map(|name| self.internal().join(format!("messages-{name}.jsonl")))
    }

    /// Returns the files that may have the output of the user's test. Its exit code decides which.
    pub fn logs_of_test(&self) -> [PathBuf; 2] {
        ["commands.log", "command-1.log"].map(|name| self.nodes().join("clients").join(name))
    }

    /// Points `OUT/latest` to this run, although later ones have begun.
    pub fn make_latest(&self) -> Result<()> {
        let out = self.out()?;
        update_latest(out, self.path.strip_prefix(out)?)
    }

    /// Returns whether `path` is a run directory.
    pub fn is_at(path: &Path) -> bool {
        path.join(StoredRun::CONFIG).is_file()
    }

    /// Opens an existing run directory.
    pub fn open(path: &Path) -> Result<RunDirectory> {
        let shown = path.display();
        let canonical =
            fs::canonicalize(path).map_err(|error| anyhow!("{shown}: {error}. {HINT}"))?;
        let Some(stored) = StoredRun::at(path)? else {
            bail!("{shown} is not a run directory: test.toml is missing. {HINT}");
        };
        if stored.has_first_run() {
            return Ok(RunDirectory { run: canonical.join(StoredRun::FIRST_RUN), path: canonical });
        }
        Ok(RunDirectory::at(canonical))
    }

    /// Returns the run that has the history: this one, or the first run of this follow-up.
    pub fn first_run(&self) -> RunDirectory {
        RunDirectory::at(self.run.clone())
    }

    /// Returns whether this is the directory of a follow-up whose first run has passed.
    pub fn has_first_run(&self) -> bool {
        self.run != self.path
    }

    /// Marks a run that has just begun as the first of `follow_up`.
    pub fn mark_as_first_of(&self, follow_up: FollowUp) -> Result<()> {
        write_atomically(&self.follow_up(), serde_json::to_vec(&follow_up)?)
    }

    /// Replaces this run by the directory of its `follow_up`, and moves it in there. The new
    /// directory has no verdict yet.
    pub fn become_first_run_of(&self, follow_up: FollowUp) -> Result<RunDirectory> {
        assert!(!self.has_first_run(), "a follow-up is not the first run of another");
        let name = self.path.file_name().context("a run directory has a name")?;
        // It is complete before the run enters it, so no kill leaves the run without a mark.
        let draft = self.path.with_file_name(format!(".{}", name.display()));
        let build = || -> Result<()> {
            fs::create_dir(&draft)?;
            let whole = RunDirectory::in_empty(draft.clone())?;
            whole.mark_as_first_of(follow_up)?;
            output::mark_run(&draft)?;
            fs::copy(self.writer(), whole.writer())?;
            fs::copy(self.config(), whole.config())?;
            fs::rename(&self.path, draft.join(StoredRun::FIRST_RUN))?;
            Ok(fs::rename(&draft, &self.path)?)
        };
        build().with_context(|| draft.display().to_string())?;
        let whole = RunDirectory::open(&self.path)?;
        whole.first_run().remove_mark()?;
        Ok(whole)
    }

    /// Makes an ordinary run of one that was marked as the first of a follow-up.
    pub fn remove_mark(&self) -> Result<()> {
        match fs::remove_file(self.follow_up()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| self.follow_up().display().to_string()),
        }
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the output directory, `OUT`.
    pub fn out(&self) -> Result<&Path> {
        self.path.ancestors().nth(2).context("a run lies in OUT/NAME")
    }

    /// Returns the start time from the directory's name, such as `2026-11-21T03:33:56Z`. Empty if
    /// the directory was renamed.
    pub fn started(&self) -> String {
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        let stamp = name.split('-').next().unwrap_or_default();
        let parts = stamp.strip_suffix('Z').and_then(|stamp| stamp.split_once('T'));
        let (date, time) = parts.unwrap_or_default();
        let are_digits = date.bytes().chain(time.bytes()).all(|byte| byte.is_ascii_digit());
        if date.len() != 8 || time.len() != 6 || !are_digits {
            return String::new();
        }
        let date = [&date[..4], &date[4..6], &date[6..]].join("-");
        let time = [&time[..2], &time[2..4], &time[4..]].join(":");
        format!("{date}T{time}Z")
    }

    /// Writes `test.toml`, `check.json` and `version.json`. With these, even a run that is killed
    /// can be checked later with the intended settings.
    pub fn write_config(&self, config: &TestConfig) -> Result<()> {
        self.write_spec(&spec_of(config)?)?;
        write_atomically(&self.writer(), serde_json::to_string(&Writer::current())? + "\n")?;
        write_atomically(&self.config(), config.to_toml())
    }

    fn write_spec(&self, spec: &CheckSpec) -> Result<()> {
        labrys_sanitize::fs::create_dir(&self.internal())
            .with_context(|| self.internal().display().to_string())?;
        write_atomically(&self.spec(), serde_json::to_string_pretty(spec)? + "\n")
    }

    /// Writes a `test.toml` that is a regression test for `violation`, wherever it is copied to.
    pub fn write_regression_test(
        &self,
        config: &TestConfig,
        violation: &ViolationId,
    ) -> Result<()> {
        write_atomically(
            &self.config(),
            RecordedViolation::of(violation).added_to(&config.to_toml()),
        )
    }

    /// Writes `campaign.toml`.
    pub fn write_campaign(&self, options: &TestOptions) -> Result<()> {
        write_atomically(&self.campaign(), options.to_toml())
    }

    /// Returns what has made the run.
    pub fn read_writer(&self) -> Result<Writer> {
        self.stored()?.writer()
    }

    fn stored(&self) -> Result<StoredRun> {
        StoredRun::at(&self.path)?
            .with_context(|| format!("{} is missing", self.config().display()))
    }

    /// Reads `test.toml`.
    pub fn read_config(&self) -> Result<TestConfig> {
        Ok(TestOptions::read(&self.config())?.resolve(Seed(0))?)
    }

    /// Writes `verdict.json`, and updates `check.json` with the check settings that produced the
    /// verdict.
    pub fn write_verdict(&self, verdict: &Verdict) -> Result<()> {
        // A follow-up leaves the files of its first run alone.
        if verdict.spec.run.is_some() && !self.has_first_run() {
            self.write_spec(&verdict.spec)?;
        }
        write_atomically(&self.verdict(), serde_json::to_string_pretty(verdict)? + "\n")
    }

    /// Masks the secrets in the files at or below `path`. The history has been masked as it was
    /// written, and the configuration files and the nemesis's journal have placeholders.
    pub fn mask_secrets(&self, path: &Path) -> Result<()> {
        let parts = self.parts();
        let concealed = [
            self.history(),
            parts.outline(),
            self.config(),
            self.campaign(),
            self.nemesis_journal(),
        ];
        let masked = labrys_sanitize::secrets::mask_files(path, |file| {
            concealed.iter().any(|other| other == file) || file.starts_with(parts.directory())
        });
        masked.context("secrets may remain in the run directory")
    }

    /// Links the log of each node that runs `system` into `logs/`. CI can then upload those by a
    /// pattern, which in a node's own directory would match its data too.
    pub fn link_logs(&self, system: &str) {
        for node in fs::read_dir(self.nodes()).into_iter().flatten().flatten() {
            let log = node.path().join(format!("{system}.log"));
            if fs::symlink_metadata(&log).is_ok_and(|log| log.is_file()) {
                let link = self.logs().join(format!("{}.log", node.file_name().display()));
                // An earlier link may lead to a file that masking has replaced.
                let _ = fs::remove_file(&link);
                // A file system without hard links still has the log itself.
                let _ = labrys_sanitize::fs::create_dir(&self.logs())
                    .and_then(|()| labrys_sanitize::output::publish(&log, &link));
            }
        }
    }

    /// Returns the files of the finished parts, which only a long run has.
    pub fn parts(&self) -> PartFiles {
        PartFiles::of_run(&self.run)
    }

    /// Returns whether the run has more than one part.
    pub fn is_long(&self) -> bool {
        self.parts().count() > 0
    }

    /// Returns whether the run has recorded anything.
    pub fn has_history(&self) -> bool {
        self.history().metadata().is_ok_and(|file| file.len() > 0) || self.is_long()
    }

    /// Reads the history. Of a long run, it reads the [outline](PartFiles::outline), or the last
    /// part until there is one.
    pub fn read_history(&self) -> Result<History> {
        let outline = self.parts().outline();
        if outline.exists() { read(&outline) } else { self.read_last_part() }
    }

    /// Reads `history.jsonl`.
    pub fn read_last_part(&self) -> Result<History> {
        // A run may be killed between two files.
        if self.is_long() && !self.history().metadata().is_ok_and(|file| file.len() > 0) {
            return Ok(History::default());
        }
        read(&self.history())
    }

    /// Returns whether there is a verdict to read. There is none if the run was killed before its
    /// check.
    pub fn has_verdict(&self) -> bool {
        self.verdict().exists() || self.first_run().verdict().exists()
    }

    /// See [`StoredRun::read_verdict`].
    pub fn read_verdict(&self) -> Result<Verdict> {
        self.stored()?.read_verdict()
    }

    /// See [`StoredRun::verdict_of_whole`].
    pub fn verdict_of_whole(&self, of_history: Verdict) -> Result<Verdict> {
        self.stored()?.verdict_of_whole(of_history)
    }
}

fn write_atomically(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    labrys_sanitize::fs::write(path, content).with_context(|| path.display().to_string())
}

/// Points `out/latest` to `target`, a path relative to `out`. The link is replaced atomically,
/// because runs may race here.
fn update_latest(out: &Path, target: &Path) -> Result<()> {
    let link = out.join("latest");
    let temporary = out.join(format!(".latest-{}", target.to_string_lossy().replace('/', "-")));
    let pointed =
        std::os::unix::fs::symlink(target, &temporary).and_then(|()| fs::rename(&temporary, &link));
    pointed.with_context(|| link.display().to_string())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use labrys_checker::verdict::Validity;

    use super::*;

    fn moment() -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_795_232_036)
    }

    #[test]
    fn simultaneous_runs_get_distinct_directories() {
        let out = tempfile::tempdir().expect("a directory");
        let first =
            RunDirectory::create(out.path(), "register", moment(), Seed(7)).expect("the first");
        let second =
            RunDirectory::create(out.path(), "register", moment(), Seed(7)).expect("the second");
        assert_ne!(first, second);
        assert!(first.path().ends_with("register/20261121T033356Z-7"), "{first:?}");
        assert_eq!(first.started(), "2026-11-21T03:33:56Z");
        let latest = fs::canonicalize(out.path().join("latest")).expect("a link");
        assert_eq!(latest, second.path());
    }

    #[test]
    fn config_and_verdict_round_trip() {
        let out = tempfile::tempdir().expect("a directory");
        let directory = RunDirectory::create(out.path(), "x", moment(), Seed(1)).expect("made");
        let config = TestOptions::default().resolve(Seed(5)).expect("valid");
        directory.write_config(&config).expect("written");
        directory.write_verdict(&Verdict::of(Vec::new())).expect("written");
        let again = RunDirectory::open(directory.path()).expect("a run directory");
        assert_eq!(again.read_config().expect("read"), config);
        assert_eq!(
            again.read_verdict().expect("read").validity,
            Validity::Unknown(labrys_checker::verdict::UnknownKind::NothingTested)
        );
    }

    #[test]
    fn a_directory_without_a_run_is_rejected() {
        let out = tempfile::tempdir().expect("a directory");
        for (path, what) in
            [(out.path().to_owned(), "test.toml"), (out.path().join("nowhere"), "nowhere")]
        {
            let error = RunDirectory::open(&path).expect_err("no run").to_string();
            assert!(error.contains(what) && error.contains("labrys-runs/latest"), "{error}");
        }
    }
}
