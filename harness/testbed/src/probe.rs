//! Results of `labrys doctor`, for this machine and for remote ones.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Result of a probe.
#[allow(missing_docs, reason = "self-explanatory")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProbeStatus {
    Ok,
    Degraded,
    Missing,
    /// The probe did not run because a prerequisite is missing.
    NotTested,
}

impl fmt::Display for ProbeStatus {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            ProbeStatus::Ok => "ok",
            ProbeStatus::Degraded => "degraded",
            ProbeStatus::Missing => "missing",
            ProbeStatus::NotTested => "not tested",
        })
    }
}

/// One requirement, and whether this machine meets it.
#[allow(missing_docs, reason = "self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    pub name: String,
    /// The feature that needs it.
    pub purpose: String,
    /// Whether `labrys test` needs it with its default options.
    pub needed: bool,
    pub status: ProbeStatus,
    pub detail: String,
    /// How to fix the problem, if there is one.
    pub fix: Option<String>,
}

impl Probe {
    pub(crate) fn prevents_tests(&self) -> bool {
        self.needed && matches!(self.status, ProbeStatus::Missing | ProbeStatus::NotTested)
    }
}

/// All probes of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnosis {
    /// The probes, in the order in which they ran.
    pub probes: Vec<Probe>,
}

impl Diagnosis {
    /// Returns whether `labrys test` can run with its default options.
    pub fn can_run_tests(&self) -> bool {
        !self.probes.iter().any(Probe::prevents_tests)
    }

    /// Returns the names of the missing requirements that `labrys test` needs.
    pub fn missing(&self) -> Vec<&str> {
        let missing =
            self.probes.iter().filter(|probe| probe.needed && probe.status == ProbeStatus::Missing);
        missing.map(|probe| probe.name.as_str()).collect()
    }

    /// Returns 0 if `labrys test` can run, otherwise 255.
    pub fn exit_code(&self) -> u8 {
        if self.can_run_tests() { 0 } else { 255 }
    }
}

/// The detail text of a successful probe, or its problem.
pub type ProbeResult = Result<String, Problem>;

/// Why a probe did not succeed.
pub struct Problem {
    /// The severity.
    pub status: ProbeStatus,
    /// What the probe found.
    pub detail: String,
    /// Empty if no fix is known.
    pub fix: String,
}

/// A requirement that is not met.
pub fn missing(detail: impl Into<String>, fix: impl Into<String>) -> Problem {
    Problem { status: ProbeStatus::Missing, detail: detail.into(), fix: fix.into() }
}

/// A requirement that is only partly met.
pub fn degraded(detail: impl Into<String>, fix: impl Into<String>) -> Problem {
    Problem { status: ProbeStatus::Degraded, detail: detail.into(), fix: fix.into() }
}

/// A requirement that could not be tested.
pub fn not_tested(detail: impl Into<String>) -> Problem {
    Problem { status: ProbeStatus::NotTested, detail: detail.into(), fix: String::new() }
}

/// Grades an amount: missing if it is below `minimum`, degraded if it is below `recommended`.
pub fn enough(
    amount: u64,
    (minimum, recommended): (u64, u64),
    detail: String,
    fix: &str,
) -> ProbeResult {
    match amount {
        _ if amount >= recommended => Ok(detail),
        _ if amount >= minimum => Err(degraded(detail, fix)),
        _ => Err(missing(detail, fix)),
    }
}

/// Builds the [`Probe`] of a requirement from its result.
pub fn probe(name: &str, purpose: &str, needed: bool, result: ProbeResult) -> Probe {
    let (status, detail, fix) = match result {
        Ok(detail) => (ProbeStatus::Ok, detail, None),
        Err(Problem { status, detail, fix }) => {
            (status, detail, Some(fix).filter(|fix| !fix.is_empty()))
        }
    };
    Probe { name: name.to_owned(), purpose: purpose.to_owned(), needed, status, detail, fix }
}

/// An address reserved for documentation (RFC 5737).
pub const UNUSED_ADDRESS: &str = "192.0.2.1";
