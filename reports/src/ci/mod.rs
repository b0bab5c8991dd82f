//! Results for CI pipelines: JUnit XML, SARIF, Markdown, and the annotations of GitHub.
//!
//! A [`Suite`] is a run, a file, or many simulated seeds. It has a [`Case`] for each checker. Where a checker decides each key by
//! itself, each key that is not valid has its own case, and all valid keys have one together.

mod github;
mod junit;
pub(crate) mod markdown;
mod sarif;

use std::fmt::Write as _;
use std::path::Path;

use labrys_checker::Linearizable;
use labrys_checker::verdict::{CheckVerdict, Evidence, PartitionVerdict, Validity};
use labrys_history::History;
use labrys_sanitize::text;
use serde::{Deserialize, Serialize};

pub use github::annotations;
pub use junit::junit;
pub use markdown::markdown;
pub use sarif::sarif;

use crate::describe::{LINEARIZABLE, display_name, plural, shortened, truncated};
use crate::faults::faults;
use crate::violations::{event_of, faults_before, key_text, place};
use crate::{Inputs, counterexample, summary};

/// Number of keys of a checker that have their own cases.
const KEYS_SHOWN: usize = 20;
/// Number of statements of a checker that a case quotes.
const STATEMENTS_SHOWN: usize = 10;
/// Longest part of a case's name, in characters.
const PART_LIMIT: usize = 80;
/// Longest reason, in characters.
const REASON_LIMIT: usize = 1_000;
/// Longest evidence, in characters.
const EVIDENCE_LIMIT: usize = 4_000;

/// What was checked together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suite {
    /// Name of the run, or of the file that was checked.
    pub name: String,
    /// Path of the file that the cases are about, usually the history.
    pub file: String,
    /// Path of the report's page; empty if there is no report.
    pub report: String,
    /// Seed of the run; empty if there is none. The paths in `command` may not exist on another machine.
    pub seed: String,
    /// Command line that repeats the run; empty if unknown.
    pub command: String,
    /// The results, at least one.
    pub cases: Vec<Case>,
}

/// The result of one checker, for everything or for a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Case {
    /// Name of the checker.
    pub checker: String,
    /// The part that the case is about, e.g. `key 3`; empty if it is about everything.
    pub part: String,
    /// The result; `None` if there is no verdict, because the harness or the environment failed.
    pub validity: Option<Validity>,
    /// One sentence; empty if the name of a valid case says everything.
    pub reason: String,
    /// The evidence, as lines of plain text; may be empty.
    pub evidence: String,
    /// Line of the suite's file with the event that the case is about; 1 if unknown.
    pub line: u64,
    /// Whether it is a failure that was known before. It counts as valid, so that it fails no job, but is not shown as a success.
    pub is_known_failure: bool,
}

impl Suite {
    /// The results of a run or a file with this history and this report.
    #[must_use]
    pub fn of(inputs: &Inputs<'_>, history: &Path, report: Option<&Path>) -> Suite {
        Suite {
            name: text::line(&inputs.run.name),
            file: history.display().to_string(),
            report: report.map(|page| text::line(page.display())).unwrap_or_default(),
            seed: inputs.run.seed.map(|seed| seed.to_string()).unwrap_or_default(),
            command: text::line(&inputs.run.command),
            cases: inputs.verdict.checks.iter().flat_map(|check| cases(check, inputs)).collect(),
        }
    }

    /// The result of a run or a file without a verdict. The first line of `error` is the reason.
    #[must_use]
    pub fn failed(name: &str, error: &str) -> Suite {
        // Errors begin with the name of the file.
        let error = error.strip_prefix(name).and_then(|rest| rest.strip_prefix(": ")).unwrap_or(error);
        let (reason, more) = error.split_once('\n').unwrap_or((error, ""));
        Suite {
            name: text::line(name),
            cases: vec![Case::new("no verdict", "", None, reason, more)],
            ..Suite::default()
        }
    }

    /// The results of simulated runs: the number of valid runs, and seed, validity and reason of the others. `config` is the file with
    /// their options.
    #[must_use]
    pub fn of_seeds(
        name: &str,
        config: Option<&Path>,
        valid: usize,
        others: &[(u64, Validity, &str)],
    ) -> Suite {
        const CHECKER: &str = "simulation";
        let config = config.map(|file| file.display().to_string()).unwrap_or_default();
        let valid = (valid > 0).then(|| {
            let reason = format!("{} without a violation", plural(valid as u64, "run"));
            Case::new(CHECKER, "", Some(Validity::Valid), &reason, "")
        });
        let others = others.iter().map(|(seed, validity, reason)| {
            let repeat = format!("repeat  labrys sim {config} --seed {seed}");
            Case::new(CHECKER, &format!("seed {seed}"), Some(*validity), reason, &repeat)
        });
        Suite {
            name: text::line(name),
            cases: valid.into_iter().chain(others).collect(),
            file: config,
            ..Suite::default()
        }
    }

    /// The results of a campaign with many runs. `file` describes it.
    #[must_use]
    pub fn of_campaign(name: &str, file: &Path, cases: Vec<Case>) -> Suite {
        Suite { name: text::line(name), file: file.display().to_string(), cases, ..Suite::default() }
    }

    /// The gravest validity of all cases; `None` if a case has no verdict.
    fn validity(&self) -> Option<Validity> {
        let all: Option<Vec<Validity>> = self.cases.iter().map(|case| case.validity).collect();
        all?.into_iter().max()
    }

    fn has_known_failures(&self) -> bool {
        self.cases.iter().any(|case| case.is_known_failure)
    }

    fn valid(&self) -> impl Iterator<Item = &Case> {
        self.cases.iter().filter(|case| case.validity == Some(Validity::Valid))
    }

    fn problems(&self) -> impl Iterator<Item = &Case> {
        self.cases.iter().filter(|case| case.validity != Some(Validity::Valid))
    }

    /// `✗ INVALID: history.csv`.
    fn heading(&self) -> String {
        let word = match self.validity() {
            Some(Validity::Valid) if self.has_known_failures() => "✓ NO NEW FAILURE",
            validity => validity.map_or("✗ NO VERDICT", summary::word),
        };
        format!("{word}: {}", self.name)
    }

    /// Everything about a case that is not valid, as lines of plain text.
    fn explanation(&self, case: &Case) -> String {
        let links = [("report", &self.report), ("seed", &self.seed), ("repeat", &self.command)]
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(what, value)| format!("{what}  {}", text::line(value)))
            .collect::<Vec<_>>()
            .join("\n");
        let parts = [&case.reason, &case.evidence, &links];
        let parts: Vec<&str> =
            parts.into_iter().map(String::as_str).filter(|part| !part.is_empty()).collect();
        parts.join("\n\n")
    }
}

impl Case {
    /// A case with texts that any format can have: without control characters, and not too long.
    #[must_use]
    pub fn new(checker: &str, part: &str, validity: Option<Validity>, reason: &str, evidence: &str) -> Case {
        let is_unexplained = reason.is_empty() && validity != Some(Validity::Valid);
        let reason = if is_unexplained { "The checker gave no reason." } else { reason };
        let evidence: Vec<String> = evidence.lines().map(text::line).collect();
        Case {
            checker: display_name(checker),
            part: shortened(part, PART_LIMIT),
            validity,
            reason: shortened(&reason.replace('\n', " "), REASON_LIMIT),
            evidence: truncated(&evidence.join("\n"), EVIDENCE_LIMIT),
            line: 1,
            is_known_failure: false,
        }
    }

    /// `linearizable, key 3`.
    fn name(&self) -> String {
        if self.part.is_empty() { self.checker.clone() } else { format!("{}, {}", self.checker, self.part) }
    }
}

/// What a checker's name means, for people who read it for the first time; `None` if the name says it.
fn meaning(checker: &str) -> Option<&'static str> {
    (checker == Linearizable::NAME).then_some(LINEARIZABLE)
}

fn cases(check: &CheckVerdict, inputs: &Inputs<'_>) -> Vec<Case> {
    let case = |part: &str, validity, reason: &str, evidence: &[&Evidence]| {
        let event = evidence.first().and_then(|evidence| event_of(evidence));
        let place = event.and_then(|event| place(event, inputs));
        let line = event.filter(|_| place.is_some()).map_or(1, |event| event.saturating_add(1));
        let words = in_words(evidence.iter().copied(), inputs.history);
        let evidence = place.into_iter().chain([words]).collect::<Vec<_>>().join("\n");
        Case { line, ..Case::new(&check.checker, part, Some(validity), reason, &evidence) }
    };
    let has_own_case = |partition: &&PartitionVerdict| {
        partition.validity != Validity::Valid && key_text(&partition.key).is_some()
    };
    let (keys, rest): (Vec<&PartitionVerdict>, Vec<&PartitionVerdict>) =
        check.partitions.iter().partition(has_own_case);
    let mut cases = Vec::new();
    let gravest = keys.iter().position(|key| key.validity == check.validity);
    if gravest.is_none() || !check.evidence.is_empty() {
        // The keys do not explain the verdict.
        let evidence = check.evidence.iter().chain(rest.iter().flat_map(|partition| &partition.evidence));
        cases.push(case("", check.validity, &check.reason, &evidence.collect::<Vec<_>>()));
    } else if !rest.is_empty() {
        cases.push(case("other keys", Validity::Valid, "", &[]));
    }
    for (position, key) in keys.iter().enumerate().take(KEYS_SHOWN) {
        let part = format!("key {}", key_text(&key.key).unwrap_or_default());
        // The reason of the check is that of its first gravest key, and says how many others are not checked.
        let reason = if Some(position) == gravest { &check.reason } else { &key.reason };
        cases.push(case(&part, key.validity, reason, &key.evidence.iter().collect::<Vec<_>>()));
    }
    let more = keys.get(KEYS_SHOWN..).unwrap_or_default();
    if let Some(validity) = more.iter().map(|key| key.validity).max() {
        let reason = format!("Not valid either: {}.", plural(more.len() as u64, "more key"));
        cases.push(case("more keys", validity, &reason, &[]));
    }
    cases
}

/// The evidence as lines of plain text: minimal counterexamples, anomalies of transactions, and what the checker states.
pub(crate) fn in_words<'e>(evidence: impl Iterator<Item = &'e Evidence>, history: &History) -> String {
    let mut text = String::new();
    for evidence in evidence.take(STATEMENTS_SHOWN) {
        match evidence {
            Evidence::Broken { what, events } => {
                let _ = writeln!(text, "{}", summary::statement(what, events));
            }
            Evidence::Anomaly(anomaly) => {
                let _ = writeln!(text, "{}", summary::anomaly_title(anomaly));
                summary::anomaly_lines(&mut text, anomaly);
            }
            Evidence::NonLinearizable(proof) => {
                let Some(minimal) = &proof.minimal else { continue };
                let few = counterexample::alone(minimal);
                let diagram = counterexample::diagram(minimal, history);
                let _ = write!(text, "{few} not linearizable (the distances are not to scale):\n{diagram}");
                if let Some(faults) = faults_before(proof, &history.operations(), &faults(history)) {
                    let _ = writeln!(text, "{faults}");
                }
            }
        }
    }
    text
}
