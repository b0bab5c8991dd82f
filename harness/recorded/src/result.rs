//! The outcome of one run.

use std::fmt;
use std::path::{Path, PathBuf};

use labrys_checker::coverage::{ExcusedError, Gap, LatePass, OutageTable, TrialCoverage};
use labrys_checker::verdict::{CheckVerdict, Evidence, UnknownKind, Validity, Verdict};
use labrys_checker::violation::{Violation, ViolationId};
use labrys_config::TestConfig;
use labrys_config::error::{ErrorKind, chain};
use labrys_config::inventory::Obstacle;
use labrys_config::run_directory::RunDirectory;
use labrys_history::History;
use labrys_import::FollowUp;
use labrys_reports::scope;
use labrys_reports::{Inputs, RunDescription, ci};
use labrys_sort::SharedSort as _;
use serde::{Deserialize, Serialize};

/// The name of the check that has the result of the check of a fix.
pub const FIXED: &str = FollowUp::Fix.check_name();

/// The name of the check that has the result of a sweep.
pub const SWEEP: &str = FollowUp::Sweep.check_name();

/// The name of the check that an invalid run gets if another attempt at the same seed is unknown or
/// has failed.
pub const ANOTHER_ATTEMPT: &str = "another-attempt";

/// The progress of a sweep, or of one shard's part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct SweepProgress {
    /// The number of points at which the fault has fired.
    pub tried: u64,
    /// The number of points whose message was not sent again.
    pub missed: u64,
    /// The number of points that have not been tried yet.
    pub left: u64,
    /// The distinct errors of tests that were excused, because they ran under a fault.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excused_errors: Vec<ExcusedError>,
    /// The points after which a command has passed only late.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub late_passes: Vec<LatePass>,
}

impl SweepProgress {
    /// Adds what a further part of the sweep has tolerated. The rarest errors and the latest passes
    /// come first, since they are the likeliest to be bugs.
    pub fn add_remarks(&mut self, errors: &[ExcusedError], late_passes: &[LatePass]) {
        for error in errors {
            error.clone().add_to(&mut self.excused_errors);
        }
        self.excused_errors.shared_sort_by_key(|error| error.count);
        self.late_passes.extend_from_slice(late_passes);
        self.late_passes.shared_sort_by_key(|pass| std::cmp::Reverse(pass.delay_s));
    }

    /// Returns the lines that say what the sweep has tolerated.
    pub fn remarks(&self) -> String {
        let errors = self.excused_errors.iter();
        let errors: Vec<_> =
            errors.map(|error| format!("{} × {}", error.count, error.message)).collect();
        let late: Vec<_> = self.late_passes.iter().map(ToString::to_string).collect();
        scope::line("excused", &errors) + &scope::line("late", &late)
    }
}

/// For example `all 84 points tried`.
impl fmt::Display for SweepProgress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SweepProgress { tried, missed, left, .. } = *self;
        if [tried, missed, left] == [0; 3] {
            return formatter.write_str("no point tried");
        }
        if missed == 0 && left == 0 {
            return write!(formatter, "all {tried} points tried");
        }
        write!(
            formatter,
            "{tried} of {} points tried",
            tried.saturating_add(missed).saturating_add(left)
        )?;
        if missed > 0 {
            write!(formatter, ", {missed} not reached")?;
        }
        if left > 0 {
            write!(formatter, ", {left} left")?;
        }
        Ok(())
    }
}

/// A check that is unknown in an invalid run. It matters if the run's violations have waivers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct UndecidedCheck {
    /// The check, by the name that a waiver uses.
    #[serde(flatten)]
    pub id: ViolationId,
    /// The kind of its result.
    pub unknown_kind: UnknownKind,
    /// Its reason.
    pub message: String,
}

impl UndecidedCheck {
    /// Creates the entry for the check with this name.
    pub fn new(check: &str, unknown_kind: UnknownKind, reason: &str) -> UndecidedCheck {
        let id = ViolationId::of_checker(check);
        UndecidedCheck { id, unknown_kind, message: reason.to_owned() }
    }

    /// Returns the entry for `check`, if that is unknown.
    pub fn of(check: &CheckVerdict) -> Option<UndecidedCheck> {
        Some(UndecidedCheck::new(&check.checker, check.validity.unknown_kind()?, &check.reason))
    }
}

/// The outcome of one run: a verdict or an error.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct RunResult {
    /// The run's seed.
    pub seed: u64,
    /// The verdict; `None` if the run failed with an error.
    #[serde(flatten)]
    pub validity: Option<Validity>,
    /// The checker that decided the verdict, and its reason. Empty for valid runs, unless they show
    /// a fix or stand for a sweep.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The run's distinct violations: [`Violation::all`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub violates: Vec<Violation>,
    /// The checks of an invalid run that are unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undecided: Vec<UndecidedCheck>,
    /// What the verdict covers.
    #[serde(flatten)]
    pub scope: Scope,
    /// When and by what the first violation was found.
    #[serde(flatten)]
    pub detection: Detection,
    /// The run directory, if one was written and kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_directory: Option<PathBuf>,
    /// What has kept the run from a verdict, if anything.
    #[serde(flatten)]
    pub failure: Failure,
    /// The name of the first anomaly, e.g. `Stale read`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub anomaly: String,
    /// Whether the run is unknown only because no fault overlapped an operation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_missed_operations: bool,
    /// What a campaign adds to the result of the run itself.
    #[serde(flatten)]
    pub in_campaign: InCampaign,
}

/// What a verdict covers, and what it rests on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Scope {
    /// What the run did not test, as sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_covered: Vec<String>,
    /// The trials that the run has made, and the others that there are.
    #[serde(default, skip_serializing_if = "TrialCoverage::is_empty")]
    pub trials: TrialCoverage,
    /// Its outages under each kind of fault.
    #[serde(default, skip_serializing_if = "OutageTable::is_empty")]
    pub outages: OutageTable,
    /// What the verdict of a command without a system assumes. A series deletes the valid runs of
    /// such a command, and with them the list of its programs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub assumptions: Vec<String>,
}

/// When and by what the first violation of a run was found. Both are `None` without a violation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Detection {
    /// Time from the start of the run to the event that completes the first violation.
    #[serde(rename = "detected_after_s", skip_serializing_if = "Option::is_none")]
    pub after_s: Option<f64>,
    /// The checker that found the first violation.
    #[serde(rename = "detected_by", skip_serializing_if = "Option::is_none")]
    pub checker: Option<String>,
}

/// The error that has ended a run. All is unset if there was none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Failure {
    /// Why there is no verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether the options caused `error`, rather than the environment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_usage_error: bool,
    /// What to wait for, if `error` may be temporary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Obstacle>,
}

/// What only a campaign knows about a run: where it has placed it, and what further runs have
/// shown.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct InCampaign {
    /// The run that shows each violation, if the result stands for several runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shown_in: Vec<(ViolationId, PathBuf)>,
    /// Whether this run of a simulated campaign ran on real nodes instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_on_real_nodes: bool,
    /// Whether the run was meant for real nodes, but could not start there and was simulated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_not_started_on_real_nodes: bool,
    /// What the sweep has tried, if the result stands for one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sweep: Option<SweepProgress>,
}

impl RunResult {
    /// Returns the result of a run that has a verdict.
    pub fn of_verdict(config: &TestConfig, verdict: &Verdict) -> RunResult {
        let decides = |check: &&CheckVerdict| {
            check.validity == verdict.validity
                && (check.validity != Validity::Valid || [FIXED, SWEEP].contains(&&*check.checker))
        };
        let deciding = labrys_reports::runs::leading_check(verdict)
            .into_iter()
            .chain(&verdict.checks)
            .find(decides);
        let undecided = if verdict.validity == Validity::Invalid {
            verdict.checks.iter().filter_map(UndecidedCheck::of).collect()
        } else {
            Vec::new()
        };
        let trials = verdict.coverage.as_ref().map(|coverage| coverage.trials.clone());
        let scope = Scope {
            not_covered: not_covered(verdict),
            trials: trials.unwrap_or_default(),
            outages: OutageTable::merged(verdict.coverage.iter().map(|coverage| &coverage.outages)),
            assumptions: if config.is_standalone_command() {
                verdict.assumptions.clone()
            } else {
                Vec::new()
            },
        };
        RunResult {
            has_missed_operations: verdict.has_only_missed_operations(),
            undecided,
            scope,
            seed: config.seed.0,
            validity: Some(verdict.validity),
            reason: deciding.map(|check| Violation::from(check).to_string()).unwrap_or_default(),
            violates: Violation::all(verdict),
            anomaly: labrys_reports::runs::anomaly(verdict),
            ..RunResult::default()
        }
    }

    /// Returns the result of the run in `directory`, which has this `verdict`.
    pub fn of_run(
        config: &TestConfig,
        directory: &RunDirectory,
        verdict: &Verdict,
    ) -> anyhow::Result<RunResult> {
        // Only the time of a violation needs the history, which may be long.
        let history = if verdict.validity == Validity::Invalid {
            directory.read_history()?
        } else {
            History::default()
        };
        Ok(RunResult::of_history(config, directory, verdict, &history))
    }

    pub(crate) fn of_history(
        config: &TestConfig,
        directory: &RunDirectory,
        verdict: &Verdict,
        history: &History,
    ) -> RunResult {
        let (detected_ns, checker) = first_violation(history, verdict).unzip();
        RunResult {
            run_directory: Some(directory.path().to_owned()),
            detection: Detection {
                after_s: detected_ns.map(|time_ns| time_ns as f64 / 1e9),
                checker,
            },
            ..RunResult::of_verdict(config, verdict)
        }
    }

    /// Returns the result of a run that ended with `error` instead of a verdict. One that was
    /// interrupted is unknown.
    pub fn failed(seed: u64, error: &anyhow::Error) -> RunResult {
        let kind = ErrorKind::of(error);
        let result = RunResult { seed, ..RunResult::default() };
        if let ErrorKind::Undecided(kind) = kind {
            return RunResult {
                validity: Some(Validity::Unknown(kind)),
                reason: chain(error),
                ..result
            };
        }
        let failure = Failure {
            error: Some(chain(error)),
            is_usage_error: kind == ErrorKind::Usage,
            obstacle: if let ErrorKind::Unavailable(obstacle) = kind {
                Some(obstacle)
            } else {
                None
            },
        };
        RunResult { failure, ..result }
    }

    /// Opens the run's directory. Fails with the run's error, or with the reason why it has no
    /// directory.
    pub fn directory(&self) -> anyhow::Result<RunDirectory> {
        let (kind, message) = match (&self.run_directory, &self.failure.error) {
            (Some(path), None) => return RunDirectory::open(path),
            (_, Some(error)) if self.failure.is_usage_error => (ErrorKind::Usage, error),
            (_, Some(error)) => (ErrorKind::Environment, error),
            (None, None) => {
                let kind = self.unknown_kind().unwrap_or(UnknownKind::Incomplete);
                (ErrorKind::Undecided(kind), &self.reason)
            }
        };
        Err(kind.wrap(anyhow::anyhow!("{message}")))
    }

    /// Returns the directory of the run that shows one of the violations, if it was kept.
    pub fn directory_of(&self, violation: &ViolationId) -> Option<&Path> {
        let own = self.in_campaign.shown_in.iter().find(|(id, _)| id == violation);
        own.map(|(_, path)| path.as_path()).or(self.run_directory.as_deref())
    }

    /// Records a check that a violation has left undecided. This matters if the violation has a
    /// waiver.
    pub fn add_undecided(&mut self, check: &str, kind: UnknownKind, reason: &str) {
        self.undecided.push(UndecidedCheck::new(check, kind, reason));
    }

    /// Combines two results of one run. The worse verdict counts, with the checks of both, since
    /// only some may have a waiver. A verdict replaces an error, so that a failed run can be
    /// retried.
    pub fn merge(&mut self, mut other: RunResult) {
        if (other.validity, other.violates.len()) > (self.validity, self.violates.len()) {
            std::mem::swap(self, &mut other);
        }
        if other.validity.is_some() {
            self.add_checks_of(&other);
        }
    }

    /// Adds the violations and undecided checks of `other`, another result of this run, that this
    /// one lacks. If this one is invalid and `other` is unknown or has failed, that becomes an
    /// undecided check, so that a waiver does not hide it.
    pub fn add_checks_of(&mut self, other: &RunResult) {
        let doubt = match other.validity_or_unknown() {
            Validity::Unknown(kind) if self.is(Validity::Invalid) => {
                Some(UndecidedCheck::new(ANOTHER_ATTEMPT, kind, &other.to_string()))
            }
            Validity::Valid | Validity::Unknown(_) | Validity::Invalid => None,
        };
        for check in other.undecided.iter().chain(&doubt) {
            if self.undecided.iter().all(|known| known.id != check.id) {
                self.undecided.push(check.clone());
            }
        }
        for violation in &other.violates {
            if self.violates.iter().all(|known| known.id != violation.id) {
                self.violates.push(violation.clone());
                self.in_campaign.shown_in.extend(
                    other
                        .directory_of(&violation.id)
                        .map(|path| (violation.id.clone(), path.to_owned())),
                );
            }
        }
    }

    /// Describes the run as one of many. The sentence of a violation is left to their summary.
    pub fn brief(&self) -> String {
        match (self.validity, self.violates.first()) {
            (Some(Validity::Invalid), Some(first)) if self.failure.error.is_none() => {
                format!("invalid: {}", first.id)
            }
            (Some(validity), _) if !validity.counts() => {
                format!("does not count: {}", self.reason)
            }
            _ => self.to_string(),
        }
    }

    /// Returns whether the run has this verdict.
    pub fn is(&self, validity: Validity) -> bool {
        self.validity == Some(validity)
    }

    /// Returns the kind of the verdict, if that is unknown.
    pub fn unknown_kind(&self) -> Option<UnknownKind> {
        self.validity?.unknown_kind()
    }

    /// Returns whether the verdict is unknown, of any kind.
    pub fn is_unknown(&self) -> bool {
        self.unknown_kind().is_some()
    }

    /// Returns the verdict. A run that ended with an error counts as unknown.
    pub fn validity_or_unknown(&self) -> Validity {
        self.validity.unwrap_or(Validity::Unknown(UnknownKind::Disturbed))
    }
}

/// Returns what every valid run has left untested.
pub fn never_covered(runs: &[RunResult]) -> Vec<&str> {
    let valid = || runs.iter().filter(|run| run.is(Validity::Valid));
    let is_in_all =
        |sentence: &&String| valid().all(|run| run.scope.not_covered.contains(sentence));
    valid()
        .take(1)
        .flat_map(|run| &run.scope.not_covered)
        .filter(is_in_all)
        .map(String::as_str)
        .collect()
}

/// Returns a line with the number of trials that the runs have made together, if they have any.
pub fn line_of_trials(runs: &[RunResult]) -> String {
    let mut trials = TrialCoverage::default();
    runs.iter().for_each(|run| trials.add(&run.scope.trials));
    if trials.is_empty() { String::new() } else { scope::line("trials", &[trials.to_string()]) }
}

/// Returns the outages of all `runs` in one table.
pub fn outages_of(runs: &[RunResult]) -> OutageTable {
    OutageTable::merged(runs.iter().map(|run| &run.scope.outages))
}

/// Each state, node and fault gets a sentence that is the same in all runs, so that a gate can list
/// what none has covered.
fn not_covered(verdict: &Verdict) -> Vec<String> {
    let mut sentences = Vec::new();
    for gap in verdict.coverage.iter().flat_map(|coverage| &coverage.gaps) {
        if let Gap::StatesNotReached { states } = gap {
            let alone =
                |state: &String| Gap::StatesNotReached { states: vec![state.clone()] }.to_string();
            sentences.extend(states.iter().map(alone));
        } else if let Gap::IdleNodes { nodes } = gap {
            sentences.extend(
                nodes.iter().map(|node| Gap::IdleNodes { nodes: vec![node.clone()] }.to_string()),
            );
        } else if let Gap::FamiliesNotTried { families } = gap {
            let alone = |family: &String| Gap::FamiliesNotTried { families: vec![family.clone()] };
            sentences.extend(families.iter().map(|family| alone(family).to_string()));
        } else if let Gap::Fault { name, .. } = gap {
            sentences.push(format!("{name} had no effect"));
        } else if !gap.is_decisive() && !gap.is_inherent() {
            sentences.push(gap.to_string());
        }
    }
    sentences
}

impl fmt::Display for RunResult {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.failure.error, self.validity) {
            (Some(error), _) => write!(formatter, "failed: {error}"),
            (None, None) => formatter.write_str("no verdict"),
            (None, Some(Validity::Valid)) if self.reason.is_empty() => formatter.write_str("valid"),
            (None, Some(Validity::Valid)) => write!(formatter, "valid, {}", self.reason),
            (None, Some(Validity::Unknown(_))) => write!(formatter, "unknown: {}", self.reason),
            (None, Some(Validity::Invalid)) => {
                formatter.write_str("invalid")?;
                if let Some(seconds) = self.detection.after_s {
                    write!(formatter, " after {seconds:.1} s")?;
                }
                if let Some(violation) = self.violates.first() {
                    write!(formatter, ": {violation}")?;
                }
                if self.violates.len() > 1 {
                    write!(formatter, " (and {} more)", self.violates.len() - 1)?;
                }
                Ok(())
            }
        }
    }
}

/// Formats the time to detection of each run, e.g. `2.0 s, –`.
pub fn detection_times(runs: &[RunResult]) -> String {
    let time = |run: &RunResult| {
        run.detection.after_s.map_or("–".to_owned(), |after| format!("{after:.1} s"))
    };
    runs.iter().map(time).collect::<Vec<_>>().join(", ")
}

/// Returns the time of the event that completes a violation.
pub fn completed_ns(evidence: &Evidence, history: &History) -> Option<u64> {
    let index = match evidence {
        Evidence::NonLinearizable(found) => found.prefix_end,
        other => other.statement()?.1.into_iter().max()?,
    };
    Some(history.event(index)?.time_ns)
}

/// Returns the time, in nanoseconds, of the event that completes the earliest violation, and the
/// checker that found it.
pub fn first_violation(history: &History, verdict: &Verdict) -> Option<(u64, String)> {
    let earliest_in_check = |check: &CheckVerdict| {
        let time_ns =
            check.violations().filter_map(|evidence| completed_ns(evidence, history)).min()?;
        Some((time_ns, check.checker.clone()))
    };
    let invalid = verdict.checks.iter().filter(|check| check.validity == Validity::Invalid);
    invalid.filter_map(earliest_in_check).min_by_key(|(time_ns, _)| *time_ns)
}

/// Returns the evidence for all violations, each with its identity.
pub fn violations(verdict: &Verdict) -> impl Iterator<Item = (ViolationId, &Evidence)> {
    let checks = verdict.checks.iter();
    checks.flat_map(|check| {
        check
            .violations()
            .map(move |evidence| (ViolationId::of_evidence(check, evidence), evidence))
    })
}

/// Returns the counterexample for one of a run's violations as plain text, or `None` if the run is
/// not on this machine.
pub fn evidence(run_directory: &Path, violation: &ViolationId) -> Option<String> {
    let directory = RunDirectory::open(run_directory).ok()?;
    let verdict = directory.read_verdict().ok()?;
    let history = directory.read_history().ok()?;
    let run = RunDescription {
        history: crate::runs::cited_history(&directory),
        ..RunDescription::default()
    };
    let (_, evidence) = violations(&verdict).find(|(id, _)| id == violation)?;
    Some(ci::evidence(evidence, &Inputs { history: &history, verdict: &verdict, run: &run }))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use labrys_checker::CheckConfig;
    use labrys_checker::verdict::{Anomaly, Broken, IsolationAnomaly};
    use labrys_history::{Event, EventKind, Process, Value, write_json_lines};
    use labrys_seed::Seed;

    use super::*;

    fn anomaly(name: Anomaly, is_allowed: bool) -> Evidence {
        Evidence::Anomaly(IsolationAnomaly {
            name,
            violates: Vec::new(),
            is_allowed,
            what: format!("{name} of T1"),
            culprit: None,
            transactions: Vec::new(),
            dependencies: Vec::new(),
            is_shortest: true,
        })
    }

    /// Returns the names of the violations of a run whose only checker has this evidence.
    fn names(evidence: Vec<Evidence>) -> Vec<String> {
        let check =
            CheckVerdict::new("isolation", Validity::Invalid, "wrong".to_owned(), Vec::new());
        let violations = Violation::all(&Verdict::of(vec![CheckVerdict { evidence, ..check }]));
        assert!(violations.iter().all(|violation| violation.id.checker == "isolation"));
        violations.into_iter().map(|violation| violation.id.to_string()).collect()
    }

    #[test]
    fn violations_list_their_operations() {
        let out = tempfile::tempdir().expect("a directory");
        let directory =
            RunDirectory::create(out.path(), "a", SystemTime::UNIX_EPOCH, Seed(1)).expect("made");
        directory.write_config(&TestConfig::defaults()).expect("written");
        let event = |index: u64, kind, f: &str, value| {
            Event::new(index, index * 1_000, Process::Client(0), kind, f, value)
        };
        let history = History::from_validated(vec![
            event(0, EventKind::Invoke, "write", Value::Int(1)),
            event(1, EventKind::Ok, "write", Value::Int(1)),
            event(2, EventKind::Invoke, "read", Value::Nil),
            event(3, EventKind::Ok, "read", Value::Int(0)),
        ]);
        let config = CheckConfig::linearizable("register", Some(Value::Int(0))).expect("a model");
        let verdict = config.check(&history).expect("a history of a register");
        directory.write_verdict(&verdict).expect("written");
        let mut lines = Vec::new();
        write_json_lines(&mut lines, history.events()).expect("written");
        std::fs::write(directory.history(), lines).expect("written");
        let id = |anomaly| ViolationId {
            anomaly: Some(anomaly),
            ..ViolationId::of_checker("linearizable")
        };
        let text = evidence(directory.path(), &id(Anomaly::StaleRead)).expect("evidence");
        assert!(text.contains("├─────┤") && text.ends_with("read → 0  ← culprit"), "{text}");
        assert_eq!(evidence(directory.path(), &id(Anomaly::VanishedObject)), None);
        assert_eq!(evidence(Path::new("worker:/runs/a"), &id(Anomaly::StaleRead)), None);
    }

    #[test]
    fn each_name_that_a_checker_gives_is_one_violation() {
        let named = |name: Option<&str>| {
            Evidence::Broken(Broken {
                anomaly: Anomaly::BrokenInvariant,
                name: name.map(str::to_owned),
                is_named_by_user: true,
                key: None,
                what: "wrong".to_owned(),
                events: Vec::new(),
                context: Vec::new(),
                follow: Vec::new(),
            })
        };
        assert_eq!(
            names([Some("a"), Some("a"), None, Some("b")].map(named).into()),
            [
                "isolation/broken-invariant/a",
                "isolation/broken-invariant",
                "isolation/broken-invariant/b"
            ]
        );
    }

    #[test]
    fn each_forbidden_anomaly_is_one_violation() {
        let lost = || anomaly(Anomaly::LostUpdate, false);
        let other = Evidence::broken(Anomaly::NoValidOrder, "no order".to_owned(), Vec::new());
        assert_eq!(names(Vec::new()), ["isolation"]);
        let several = vec![anomaly(Anomaly::G0, false), lost(), lost(), anomaly(Anomaly::G2, true)];
        assert_eq!(names(several), ["isolation/G0", "isolation/lost-update"]);
        assert_eq!(
            names(vec![other, lost()]),
            ["isolation/no-valid-order", "isolation/lost-update"]
        );
    }
}
