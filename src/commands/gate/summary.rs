//! [`Summary`]: the results of a gate, counted, with its exit code.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use labrys_checker::verdict::Validity;
use labrys_reports::ci::{Case, Suite};
use labrys_reports::summary::word;
use serde::Serialize;

use super::findings::{Finding, signature};
use super::results::{Reproduction, Results, Status};
use crate::commands::child_run::{RunResult, evidence};
use crate::exit;
use crate::pipeline::from_here;

/// What a gate found.
#[derive(Debug, Serialize)]
pub struct Summary<'a> {
    pub exit_code: u8,
    pub campaigns: BTreeMap<&'a str, Counts>,
    /// All kinds of failures, by signature.
    pub failures: BTreeMap<String, FailureKind<'a>>,
    /// The known failures that no run had. Empty if shards are missing, because they may have seen them.
    pub not_seen: Vec<&'a str>,
    pub missing_shards: Vec<u64>,
    pub first_error: Option<String>,
}

/// Numbers of runs. Each run is in `runs` and in one of the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    pub runs: u64,
    pub valid: u64,
    /// Invalid, with a failure that is not known.
    pub new_failures: u64,
    pub known_failures: u64,
    pub unknown: u64,
    /// Without a verdict, because the harness or the environment failed.
    pub environment: u64,
}

/// Failures with the same signature.
#[derive(Debug, Serialize)]
pub struct FailureKind<'a> {
    pub campaign: &'a str,
    /// The checker or the property, with the name of the anomaly if there is one.
    pub violates: &'a str,
    pub status: Status,
    pub runs: u64,
    pub first_seed: u64,
    /// What is wrong in the run with that seed.
    pub reason: &'a str,
    pub finding: Option<&'a Finding>,
    pub reproduction: Option<&'a Reproduction>,
    /// The directory of the run with that seed, if it was kept. The runs have it in the JSON, too.
    #[serde(skip)]
    pub run_directory: Option<&'a Path>,
}

impl Counts {
    fn add(&mut self, run: &RunResult, is_known: bool) {
        self.runs += 1;
        let counter = match run.validity {
            None => &mut self.environment,
            Some(Validity::Valid) => &mut self.valid,
            Some(Validity::Unknown) => &mut self.unknown,
            Some(Validity::Invalid) if is_known => &mut self.known_failures,
            Some(Validity::Invalid) => &mut self.new_failures,
        };
        *counter += 1;
    }

    /// A run without a verdict makes the others incomplete, but does not hide a new failure.
    fn case(&self, first_error: Option<&str>) -> Case {
        let validity = if self.environment > 0 && self.new_failures == 0 {
            None
        } else if self.environment + self.unknown > 0 || self.runs == 0 {
            Some(Validity::Unknown)
        } else {
            Some(Validity::Valid)
        };
        let others = self.columns().into_iter().skip(1);
        let others = others.filter(|(title, number)| *title == "valid" || *number > 0);
        let others: String = others.map(|(title, number)| format!(", {title}: {number}")).collect();
        let error = first_error.filter(|_| self.environment > 0).unwrap_or_default();
        Case::new("the campaign ran", "", validity, &format!("Runs: {}{others}", self.runs), error)
    }

    fn columns(&self) -> [(&'static str, u64); 6] {
        [
            ("runs", self.runs),
            ("valid", self.valid),
            ("new failures", self.new_failures),
            ("known failures", self.known_failures),
            ("unknown", self.unknown),
            ("environment", self.environment),
        ]
    }
}

impl<'a> Summary<'a> {
    /// Counts the results. `missing_shards` are those that should be in them, but are not.
    pub fn of(results: &'a Results, missing_shards: Vec<u64>) -> Summary<'a> {
        let mut campaigns: BTreeMap<&str, Counts> = BTreeMap::new();
        let mut failures: BTreeMap<String, FailureKind<'a>> = BTreeMap::new();
        let mut first_error = None;
        for (name, runs) in &results.campaigns {
            let counts = campaigns.entry(name).or_default();
            for run in runs {
                let mut is_known = !run.violates.is_empty();
                for violation in &run.violates {
                    let signature = signature(name, &violation.of);
                    let status = results.status(&signature);
                    is_known &= status == Status::Known;
                    let new = FailureKind {
                        campaign: name,
                        violates: &violation.of,
                        status,
                        runs: 0,
                        first_seed: run.seed,
                        reason: &violation.what,
                        finding: results.findings.get(&signature),
                        reproduction: results.reproductions.get(&signature),
                        run_directory: run.run_directory.as_deref(),
                    };
                    failures.entry(signature).or_insert(new).runs += 1;
                }
                counts.add(run, is_known);
                if run.error.is_some() && first_error.is_none() {
                    first_error = Some(format!("{name} seed {}: {}", run.seed, run.in_words()));
                }
            }
        }
        let is_whole = results.missing_shards().is_empty();
        let not_seen = results.findings.keys().filter(|known| is_whole && !failures.contains_key(*known));
        let not_seen = not_seen.map(String::as_str).collect();
        let exit_code = exit_code(&campaigns, &missing_shards);
        Summary { exit_code, campaigns, failures, not_seen, missing_shards, first_error }
    }

    /// For people: missing shards, the verdict, a table of the campaigns, and the failures.
    pub fn text(&self) -> String {
        let mut text = String::new();
        if !self.missing_shards.is_empty() {
            let _ = writeln!(text, "missing shards: {}", in_a_row(&self.missing_shards));
        }
        let _ = writeln!(text, "{}\n\n{}", self.headline(), self.table());
        for (signature, kind) in &self.failures {
            text.push_str(&kind.text(signature));
        }
        for signature in &self.not_seen {
            let _ =
                writeln!(text, "not seen again: {signature}. If it is fixed, remove it from the findings");
        }
        text
    }

    /// For CI pipelines: a suite for each campaign, with a case for its runs and one for each kind of failure. `file` describes the gate, or
    /// has its results.
    pub fn suites(&self, file: &Path) -> Vec<Suite> {
        let of_campaign = |(name, counts): (&&str, &Counts)| {
            let mut cases = vec![counts.case(self.first_error.as_deref())];
            let own = self.failures.iter().filter(|(_, kind)| kind.campaign == *name);
            cases.extend(own.map(|(signature, kind)| kind.case(signature)));
            Suite::of_campaign(name, file, cases)
        };
        let mut suites: Vec<Suite> = self.campaigns.iter().map(of_campaign).collect();
        // If they decide the exit code, the error of the command is a suite.
        if self.exit_code != exit::ENVIRONMENT && !self.missing_shards.is_empty() {
            suites.push(Suite::failed("missing shards", &in_a_row(&self.missing_shards)));
        }
        suites
    }

    fn headline(&self) -> String {
        let new = self.failures.values().filter(|kind| kind.status != Status::Known).count();
        match self.exit_code {
            0 => format!("{}: no new failure", word(Validity::Valid)),
            1 => format!("{}: new kinds of failures: {new}", word(Validity::Invalid)),
            2 => format!("{}: no new failure, but some results are unknown", word(Validity::Unknown)),
            _ if self.first_error.is_none() => "no verdict: the results are not complete".to_owned(),
            _ => "no verdict: the environment failed, so some results are missing".to_owned(),
        }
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
        text.push('\n');
        text
    }
}

/// A new failure counts more than a missing verdict: it is certain, whatever the others would be.
fn exit_code(campaigns: &BTreeMap<&str, Counts>, missing_shards: &[u64]) -> u8 {
    let any = |has: fn(&Counts) -> bool| campaigns.values().any(has);
    if any(|counts| counts.new_failures > 0) {
        exit::of(Validity::Invalid)
    } else if any(|counts| counts.environment > 0) || !missing_shards.is_empty() {
        exit::ENVIRONMENT
    } else if any(|counts| counts.unknown > 0 || counts.runs == 0) {
        exit::of(Validity::Unknown)
    } else {
        exit::of(Validity::Valid)
    }
}

impl FailureKind<'_> {
    fn text(&self, signature: &str) -> String {
        let title = self.title(signature);
        if self.status == Status::Known {
            return format!("{title}\n");
        }
        let evidence: String = self.evidence().lines().map(|line| format!("  {line}\n")).collect();
        format!("{title}\n  {}\n{evidence}{}", self.reason, self.next_steps())
    }

    fn case(&self, signature: &str) -> Case {
        let title = self.title(signature);
        if self.status == Status::Known {
            let case = Case::new(self.violates, "", Some(Validity::Valid), &title, "");
            return Case { is_known_failure: true, ..case };
        }
        // The evidence comes last, because long text is cut at its end.
        let evidence = format!("{title}\n{}{}", self.next_steps(), self.evidence());
        Case::new(self.violates, "", Some(Validity::Invalid), self.reason, &evidence)
    }

    fn title(&self, signature: &str) -> String {
        let FailureKind { runs, first_seed, .. } = self;
        let status = match (self.status, self.finding) {
            (Status::Known, Some(finding)) => format!("known until {} ({})", finding.expires, finding.ticket),
            (Status::Expired, Some(finding)) => {
                format!("expired on {} ({})", finding.expires, finding.ticket)
            }
            _ => "new".to_owned(),
        };
        format!("{status}: {signature}, runs: {runs}, first seed: {first_seed}")
    }

    /// What the first run shows of the failure; empty if that run is not on this machine.
    fn evidence(&self) -> String {
        self.run_directory.and_then(|directory| evidence(directory, self.violates)).unwrap_or_default()
    }

    /// How often the failure happened again, the report of the first run, and how to repeat it; without what is not known.
    fn next_steps(&self) -> String {
        let repeated = self.reproduction.map(|Reproduction { repetitions, failed, .. }| {
            format!("  repetitions with this seed: {repetitions}, failed in the same way: {failed}\n")
        });
        let page = self.run_directory.map(|directory| from_here(directory.join("report/index.html")));
        let report = page.map(|page| format!("  report  {page}\n"));
        let repeat =
            self.reproduction.map(|again| format!("  repeat  labrys test {}\n", from_here(&again.file)));
        [repeated, report, repeat].into_iter().flatten().collect()
    }
}

/// `2, 3, 5`.
fn in_a_row(numbers: &[u64]) -> String {
    numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}
