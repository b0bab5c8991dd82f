//! Summarizes the results of a gate for the terminal and for CI, and decides its exit code.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use anyhow::bail;
use labrys_checker::coverage::OutageTable;
use labrys_checker::verdict::{Anomaly, UnknownKind, Validity};
use labrys_checker::violation::ViolationId;
use labrys_config::files::from_here;
use labrys_config::run_directory::RunDirectory;
use labrys_recorded::result::{RunResult, SweepProgress, evidence, never_covered, outages_of};
use labrys_recorded::runs::repeat_command;
use labrys_recorded::runs::{self, TOO_MANY_MISSED};
use labrys_reports::ci::{Case, Suite};
use labrys_reports::summary::word;
use labrys_reports::{outages, scope};
use labrys_sort::{InsertAll as _, SharedSort as _};
use serde::Serialize;

use super::results::{Reproduction, Results, Status};
use super::waivers::{Waiver, can_be_known, covering, signature};

/// What the waiver for a test rests on. A report cannot show whether that holds.
const TEST_CONTRACT: &str = "a waiver for a test assumes that the command runs all tests, and \
    reports every failing step in its JUnit XML";

/// How many new violations are printed with their counterexample. Each reads its whole run, so a
/// suite with thousands of failed tests would take minutes.
const MAX_COUNTEREXAMPLES: usize = 20;

/// The exit code if results are missing because the harness or the environment failed.
pub(super) const INCOMPLETE: u8 = 255;

/// The content of `gate.json`, and the output of `--json`.
#[derive(Serialize)]
pub struct Report<'a> {
    /// All runs.
    #[serde(flatten)]
    pub results: &'a Results,
    /// Their summary.
    pub summary: &'a Summary<'a>,
}

/// The results of a gate, grouped by campaign and by kind of violation.
#[derive(Debug, Serialize)]
pub struct Summary<'a> {
    pub(super) exit_code: u8,
    pub(super) campaigns: BTreeMap<&'a str, Counts>,
    /// The kinds of violation by signature, which is the name that a waiver uses:
    /// `CAMPAIGN/CHECKER/ANOMALY`.
    pub(super) violations: BTreeMap<String, ViolationKind<'a>>,
    /// Known violations that occurred in no run. Empty if shards or verdicts are missing, because
    /// the violations may have occurred there.
    pub(super) not_seen: Vec<&'a str>,
    /// Checks that were unknown in runs with only known violations, by signature, with the first
    /// reason. Such a run counts as unknown.
    undecided: BTreeMap<String, String>,
    /// The progress of each campaign's sweep, summed over all shards.
    sweeps: BTreeMap<&'a str, SweepProgress>,
    /// What no valid run of a campaign has tested.
    not_covered: BTreeMap<&'a str, Vec<&'a str>>,
    /// The outages of each campaign, under each kind of fault.
    outages: BTreeMap<&'a str, OutageTable>,
    /// The number of runs that simulated campaigns have spent on real nodes.
    runs_on_real_nodes: usize,
    /// Number of further runs that were meant for real nodes, but could not start there.
    not_started_on_real_nodes: usize,
    missing_shards: Vec<u64>,
    first_error: Option<String>,
    #[serde(skip)]
    interrupted: bool,
    /// The runs of each campaign, each with its verdict after waivers. A waived run is valid.
    #[serde(skip)]
    pub(super) runs: BTreeMap<&'a str, Vec<(&'a RunResult, Option<Validity>)>>,
}

/// Run counts. `runs` is the sum of the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    pub runs: u64,
    pub valid: u64,
    /// Invalid runs with at least one violation that is new, or whose waiver has expired.
    pub new_violations: u64,
    pub known_violations: u64,
    pub unknown: u64,
    /// Runs in which a fault was missed, and which others replace.
    pub not_counted: u64,
    /// The kind that counts among the unknown runs, or the reason why too few runs count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unknown_kind: Option<UnknownKind>,
    /// Runs without a verdict, because the harness or the environment failed.
    #[serde(rename = "environment")]
    pub without_verdict: u64,
}

/// Violations with the same signature.
#[derive(Debug, Serialize)]
pub struct ViolationKind<'a> {
    pub campaign: &'a str,
    pub violates: &'a ViolationId,
    pub status: Status,
    pub runs: u64,
    pub first_seed: u64,
    /// The violation in the first run.
    pub reason: &'a str,
    pub waiver: Option<&'a Waiver>,
    pub reproduction: Option<&'a Reproduction>,
    /// The directory of the first run, if it was kept.
    #[serde(skip)]
    pub run_directory: Option<&'a Path>,
}

impl Counts {
    fn of(runs: &[(&RunResult, Option<Validity>)]) -> Counts {
        let mut counts = Counts { runs: runs.len() as u64, ..Counts::default() };
        for (run, validity) in runs {
            let counter = match validity {
                None => &mut counts.without_verdict,
                Some(Validity::Valid) if run.violates.is_empty() => &mut counts.valid,
                Some(Validity::Valid) => &mut counts.known_violations,
                Some(validity) if !validity.counts() => &mut counts.not_counted,
                Some(Validity::Unknown(_)) => &mut counts.unknown,
                Some(Validity::Invalid) => &mut counts.new_violations,
            };
            *counter += 1;
        }
        let verdicts = runs.iter().filter_map(|(_, validity)| *validity);
        Counts { unknown_kind: Validity::of_series(verdicts).unknown_kind(), ..counts }
    }

    fn columns(&self) -> [(&'static str, u64); 7] {
        [
            ("runs", self.runs),
            ("valid", self.valid),
            ("invalid", self.new_violations),
            ("waived", self.known_violations),
            ("unknown", self.unknown),
            ("not counted", self.not_counted),
            ("no verdict", self.without_verdict),
        ]
    }
}

impl<'a> Summary<'a> {
    /// Summarizes `results`. `missing_shards` are the shards that were expected but are absent.
    pub fn of(results: &'a Results, missing_shards: Vec<u64>) -> Summary<'a> {
        let mut judged: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        let mut violations: BTreeMap<String, ViolationKind<'a>> = BTreeMap::new();
        let mut first_error = None;
        let mut undecided = BTreeMap::new();
        let mut excused = BTreeSet::new();
        for (name, runs) in &results.campaigns {
            let judged = judged.entry(name).or_default();
            for run in runs {
                let mut is_known = !run.violates.is_empty();
                for violation in &run.violates {
                    let signature = signature(name, &violation.id);
                    let status = results.status(name, &violation.id);
                    let (key, waiver) = covering(&results.waivers, name, &violation.id).unzip();
                    excused.extend(key.cloned());
                    is_known &= status == Status::Known;
                    let new = ViolationKind {
                        campaign: name,
                        violates: &violation.id,
                        status,
                        runs: 0,
                        first_seed: run.seed,
                        reason: &violation.message,
                        waiver,
                        reproduction: results.reproductions.get(&signature),
                        run_directory: run.directory_of(&violation.id),
                    };
                    violations.entry(signature).or_insert(new).runs += 1;
                }
                let mut validity = run.validity;
                if is_known {
                    validity = Some(Validity::Valid);
                    for check in &run.undecided {
                        let signature = signature(name, &check.id);
                        if results.status(name, &check.id) == Status::Known {
                            excused.insert(signature);
                        } else {
                            let advice = if can_be_known(&check.id) {
                                ". If a known violation causes this, add a waiver for this check \
                                 too"
                            } else {
                                ""
                            };
                            undecided
                                .entry(signature)
                                .or_insert(format!("{}{advice}", check.message));
                            validity = validity.max(Some(Validity::Unknown(check.unknown_kind)));
                        }
                    }
                }
                judged.push((run, validity));
                if run.failure.error.is_some() && first_error.is_none() {
                    first_error = Some(format!("{name} seed {}: {run}", run.seed));
                }
            }
        }
        let campaigns = judged.iter().map(|(name, runs)| (*name, Counts::of(runs))).insert_all();
        let sweeps = sweeps(results);
        let is_complete = sweeps.values().all(|sweep| sweep.left == 0)
            && results.missing_shards().is_empty()
            && first_error.is_none();
        let not_seen = results.waivers.keys().filter(|known| {
            is_complete && !violations.contains_key(*known) && !excused.contains(*known)
        });
        let not_seen = not_seen.map(String::as_str).collect();
        let all_runs = results.campaigns.values().flatten();
        Summary {
            exit_code: exit_code(&campaigns, &missing_shards, results.interrupted),
            campaigns,
            violations,
            not_seen,
            undecided,
            sweeps,
            not_covered: results
                .campaigns
                .iter()
                .map(|(name, runs)| (name.as_str(), never_covered(runs)))
                .insert_all(),
            outages: results
                .campaigns
                .iter()
                .map(|(name, runs)| (name.as_str(), outages_of(runs)))
                .insert_all(),
            runs_on_real_nodes: all_runs
                .clone()
                .filter(|run| run.in_campaign.is_on_real_nodes)
                .count(),
            not_started_on_real_nodes: all_runs
                .filter(|run| run.in_campaign.has_not_started_on_real_nodes)
                .count(),
            missing_shards,
            first_error,
            interrupted: results.interrupted,
            runs: judged,
        }
    }

    /// Returns the exit code: 0 no new violation, 1 a new violation, 2 unknown.
    ///
    /// # Errors
    /// There is no new violation, but runs or shards have no result.
    pub fn outcome(&self) -> anyhow::Result<u8> {
        match (self.exit_code, &self.first_error) {
            (INCOMPLETE, Some(error)) => {
                bail!("some runs ended without a verdict. The first: {error}")
            }
            (INCOMPLETE, None) => bail!("the results of some shards are missing"),
            (code, _) => Ok(code),
        }
    }

    /// Returns the summary for the terminal: missing shards, the verdict, a table of campaigns, and
    /// the violations.
    pub fn text(&self) -> String {
        let mut text = String::new();
        if !self.missing_shards.is_empty() {
            let _ = writeln!(text, "missing shards: {}", comma_separated(&self.missing_shards));
        }
        let _ = writeln!(text, "{}\n{}", self.headline(), self.table());
        if self.runs_on_real_nodes > 0 {
            let _ = writeln!(
                text,
                "runs of simulated campaigns on real nodes: {}",
                self.runs_on_real_nodes
            );
        }
        if self.not_started_on_real_nodes > 0 {
            let _ = writeln!(
                text,
                "runs for which real nodes could not be set up: {}",
                self.not_started_on_real_nodes
            );
        }
        text.push_str(&self.coverage_text());
        let mut new = 0;
        for (signature, kind) in &self.violations {
            new += usize::from(kind.status != Status::Known);
            text.push_str(&kind.text(signature, new <= MAX_COUNTEREXAMPLES));
        }
        if self.violations.values().any(ViolationKind::is_failed_test) {
            let _ = writeln!(text, "{TEST_CONTRACT}");
        }
        for (signature, reason) in &self.undecided {
            let reason = labrys_sanitize::text::line(reason);
            let _ = writeln!(text, "unknown  {signature}: {reason}");
        }
        for (name, runs) in &self.runs {
            let missed = runs.iter().find(|(run, _)| !run.validity_or_unknown().counts());
            if let (Some((run, _)), Some(UnknownKind::FaultMissed)) =
                (missed, self.campaigns[name].unknown_kind)
            {
                text += &scope::line(name, &[&run.reason]);
            }
        }
        for signature in &self.not_seen {
            let prefix = format!("{signature}/");
            let is_new_under_prefix = |(name, kind): (&String, &ViolationKind<'_>)| {
                name.starts_with(&prefix) && kind.status == Status::New
            };
            let is_of = |campaign: &&str| signature.starts_with(&format!("{campaign}/"));
            let _ = if !self.campaigns.keys().any(is_of) {
                writeln!(text, "no such campaign: {signature} waives nothing in this gate")
            } else if self.violations.iter().any(is_new_under_prefix) {
                writeln!(
                    text,
                    "too wide: {signature} waives nothing. A waiver needs the full name of one \
                     violation"
                )
            } else {
                writeln!(text, "not seen again: {signature}. If it is fixed, remove its waiver")
            };
        }
        text
    }

    /// Returns a suite per campaign for CI, with one case for each run.
    pub fn suites(&self) -> Vec<Suite> {
        let of_campaign = |(name, counts): (&&str, &Counts)| {
            let cases =
                self.runs[name].iter().map(|(run, validity)| self.case(name, run, *validity));
            let kind =
                if self.interrupted { Some(UnknownKind::Interrupted) } else { counts.unknown_kind };
            runs::suite(name, cases.collect(), kind.map_or(Validity::Valid, Validity::Unknown))
        };
        let mut suites: Vec<Suite> = self.campaigns.iter().map(of_campaign).collect();
        // With the exit code `INCOMPLETE`, the command fails with an error, and that error is
        // reported as a suite of its own.
        if self.exit_code != INCOMPLETE && !self.missing_shards.is_empty() {
            suites.push(Suite::failed("missing shards", &comma_separated(&self.missing_shards)));
        }
        suites
    }

    fn case(&self, campaign: &str, run: &RunResult, validity: Option<Validity>) -> Case {
        if run.violates.is_empty() {
            return runs::case(run);
        }
        let signatures = run.violates.iter().map(|violation| signature(campaign, &violation.id));
        let kinds = signatures.filter_map(|signature| self.violations.get_key_value(&signature));
        let mut kinds: Vec<_> = kinds.collect();
        kinds.shared_sort_by_key(|(_, kind)| kind.status == Status::Known);
        // The first kind comes last, since its details follow.
        let titles = kinds.iter().rev().map(|(signature, kind)| kind.title(signature));
        let mut text = titles.collect::<Vec<_>>().join("\n");
        match validity {
            Some(Validity::Valid) => Case::of_run(run.seed, validity, &text, "").excused(),
            Some(Validity::Invalid) => {
                let (_, first) = kinds[0];
                if first.first_seed == run.seed {
                    // The evidence comes last, because long text is truncated.
                    text += &format!("\n{}{}", first.next_steps(), first.evidence());
                }
                let own = run.violates.iter().find(|violation| violation.id == *first.violates);
                Case::of_run(run.seed, validity, own.map_or("", |own| &own.message), &text)
            }
            Some(Validity::Unknown(_)) | None => {
                let reasons = run.undecided.iter().map(|check| check.message.as_str());
                Case::of_run(run.seed, validity, &reasons.collect::<Vec<_>>().join("; "), &text)
            }
        }
    }

    fn headline(&self) -> String {
        let new = self.violations.values().filter(|kind| kind.status != Status::Known).count();
        match self.exit_code {
            0 => format!("{}: no new violation", word(Validity::Valid)),
            1 => format!("{}: new kinds of violations: {new}", word(Validity::Invalid)),
            2 => {
                let word = word(Validity::Unknown(UnknownKind::NothingTested));
                format!("{word}: no new violation{}", self.doubt())
            }
            _ if self.first_error.is_none() => {
                "no verdict: the results are not complete".to_owned()
            }
            _ => "no verdict: the environment failed, so some results are missing".to_owned(),
        }
    }

    /// Returns the end of the headline of a gate whose verdict is unknown.
    fn doubt(&self) -> String {
        let kind = self.campaigns.values().filter_map(|counts| counts.unknown_kind).max();
        if self.interrupted {
            ", but the gate was interrupted".to_owned()
        } else if self.sweeps.values().any(|sweep| sweep.left > 0) {
            ", but a sweep has not tried all its points".to_owned()
        } else if kind == Some(UnknownKind::FaultMissed) {
            format!(". {TOO_MANY_MISSED}")
        } else {
            ", but some results are unknown".to_owned()
        }
    }

    fn coverage_text(&self) -> String {
        let mut text = String::new();
        for (campaign, swept) in &self.sweeps {
            let _ = writeln!(text, "sweep of {campaign}: {swept}");
            text += &swept.remarks();
        }
        for (campaign, table) in &self.outages {
            text += &outages::text_table(&format!("outages of {campaign}"), table);
        }
        for (campaign, sentences) in &self.not_covered {
            text += &scope::line(&format!("not covered by {campaign}:"), sentences);
        }
        text
    }

    fn table(&self) -> String {
        let names = self.campaigns.keys().map(|name| name.chars().count());
        let width = names.chain(["campaign".len()]).max().unwrap_or_default();
        let mut text = format!("{:<width$}", "campaign");
        for (title, _) in Counts::default().columns() {
            let _ = write!(text, "  {title}");
        }
        for (name, counts) in &self.campaigns {
            let _ = write!(text, "\n{name:<width$}");
            for (title, number) in counts.columns() {
                let _ = write!(text, "  {number:>width$}", width = title.len());
            }
        }
        text
    }
}

fn sweeps(results: &Results) -> BTreeMap<&str, SweepProgress> {
    let mut sums: BTreeMap<&str, SweepProgress> = BTreeMap::new();
    for (campaign, runs) in &results.campaigns {
        for part in runs.iter().filter_map(|run| run.in_campaign.sweep.as_ref()) {
            let sum = sums.entry(campaign).or_default();
            sum.tried = sum.tried.saturating_add(part.tried);
            sum.missed = sum.missed.saturating_add(part.missed);
            sum.left = sum.left.saturating_add(part.left);
            sum.add_remarks(&part.excused_errors, &part.late_passes);
        }
    }
    sums
}

/// Returns the exit code. A new violation takes precedence over missing results, because the gate
/// would fail whatever the missing results were.
fn exit_code(campaigns: &BTreeMap<&str, Counts>, missing_shards: &[u64], interrupted: bool) -> u8 {
    let any = |has: fn(&Counts) -> bool| campaigns.values().any(has);
    if any(|counts| counts.new_violations > 0) {
        1
    } else if interrupted {
        2
    } else if any(|counts| counts.without_verdict > 0) || !missing_shards.is_empty() {
        INCOMPLETE
    } else if any(|counts| counts.unknown_kind.is_some()) {
        2
    } else {
        0
    }
}

impl ViolationKind<'_> {
    fn is_failed_test(&self) -> bool {
        matches!(self.violates.anomaly, Some(Anomaly::FailedTest | Anomaly::TestFailsWithoutFaults))
    }

    fn text(&self, signature: &str, with_evidence: bool) -> String {
        let title = self.title(signature);
        if self.status == Status::Known {
            return format!("{title}\n");
        }
        let evidence = if with_evidence { self.evidence() } else { String::new() };
        let evidence: String = evidence.lines().map(|line| format!("  {line}\n")).collect();
        let advice = if self.violates.is_bare_exit_code() {
            "  An exit code cannot be waived. A failed test can, if the runner writes JUnit XML to \
             {results}/junit.xml, and neither crashes nor stops early\n"
        } else {
            ""
        };
        format!("{title}\n  {}\n{evidence}{advice}{}", self.reason, self.next_steps())
    }

    fn title(&self, signature: &str) -> String {
        let ViolationKind { runs, first_seed, .. } = self;
        let status = match (self.status, self.waiver) {
            (Status::Known, Some(waiver)) => {
                format!("known until {} ({})", waiver.expires, waiver.ticket)
            }
            (Status::Expired, Some(waiver)) => {
                format!("expired on {} ({})", waiver.expires, waiver.ticket)
            }
            _ => "new".to_owned(),
        };
        let signature = labrys_sanitize::text::line(signature);
        format!("{status}: {signature}, runs: {runs}, first seed: {first_seed}")
    }

    /// Returns the first run's counterexample; empty if that run is not on this machine.
    fn evidence(&self) -> String {
        self.run_directory
            .and_then(|directory| evidence(directory, self.violates))
            .unwrap_or_default()
    }

    /// Returns a line for each of these that is known: the reproduction rate, the path of the
    /// report, and the command that repeats the violation.
    fn next_steps(&self) -> String {
        let mut text = String::new();
        if let Some(Reproduction { repetitions, failed, .. }) = self.reproduction
            && *repetitions > 0
        {
            text +=
                &format!("  reproduced in {failed} of {repetitions} repetitions with this seed\n");
        }
        if let Some(directory) = self.run_directory {
            text += &format!("  report  {}\n", from_here(directory.join("report/index.html")));
        }
        if let Some(again) = self.reproduction {
            // Prefer the run's own campaign file: only that has the recording beside it, with which
            // a replay is compared.
            let file = match self.run_directory.map(RunDirectory::open) {
                Some(Ok(run)) if again.testbed.capabilities().replays => run.config(),
                _ => again.file.clone(),
            };
            text += &format!("  repeat  {}\n", repeat_command(again.testbed, &file));
        }
        text
    }
}

fn comma_separated(numbers: &[u64]) -> String {
    numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}
