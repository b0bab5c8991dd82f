//! The faults on a minority under which a system can [promise](Promise) to stay available.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a lasting fault does to its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// Its process is dead.
    Kill,
    /// Its process is stopped.
    Pause,
    /// It can neither send to the other nodes nor receive from them.
    Isolated,
    /// It can send, but not receive.
    Deaf,
    /// It can receive, but not send.
    Mute,
    /// It is cut off from only a part of the other nodes.
    PartialCut,
    /// Its disk has no space.
    DiskFull,
    /// Its writes or syncs fail.
    DiskErrors,
    /// Its syncs do not return.
    DiskHang,
}

impl Harm {
    /// All, in the order of the manual.
    pub const ALL: [Harm; 9] = [
        Harm::Kill,
        Harm::Pause,
        Harm::Isolated,
        Harm::Deaf,
        Harm::Mute,
        Harm::PartialCut,
        Harm::DiskFull,
        Harm::DiskErrors,
        Harm::DiskHang,
    ];

    /// Returns its name in `--lasting-faults`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Harm::Kill => "kill",
            Harm::Pause => "pause",
            Harm::Isolated => "isolated",
            Harm::Deaf => "deaf",
            Harm::Mute => "mute",
            Harm::PartialCut => "partial-cut",
            Harm::DiskFull => "disk-full",
            Harm::DiskErrors => "disk-errors",
            Harm::DiskHang => "disk-hang",
        }
    }

    /// Completes a sentence that begins with the name of the node.
    pub(crate) fn predicate(self) -> &'static str {
        match self {
            Harm::Kill => "was down",
            Harm::Pause => "was paused",
            Harm::Isolated => "was isolated",
            Harm::Deaf => "could send but not receive",
            Harm::Mute => "could receive but not send",
            Harm::PartialCut => "had lost only some of its links",
            Harm::DiskFull => "had a full disk",
            Harm::DiskErrors => "had a failing disk",
            Harm::DiskHang => "had a hanging disk",
        }
    }
}

/// The role of the node that a fault hits, when it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "self-explanatory variants")]
pub enum Victim {
    Leader,
    Follower,
}

impl Victim {
    /// Both.
    pub const ALL: [Victim; 2] = [Victim::Leader, Victim::Follower];

    /// Returns its name in `--lasting-faults`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Victim::Leader => "leader",
            Victim::Follower => "follower",
        }
    }
}

/// A kind of lasting fault, written as `deaf` or `deaf:leader`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(into = "String", try_from = "String")]
#[schemars(with = "String")]
pub struct LastingFault {
    /// What it does.
    pub harm: Harm,
    /// Whom it hits. `None` stands for either.
    pub victim: Option<Victim>,
}

impl LastingFault {
    /// Returns each harm with each victim.
    pub fn all() -> impl Iterator<Item = LastingFault> {
        let on = |victim| Harm::ALL.map(|harm| LastingFault { harm, victim: Some(victim) });
        Victim::ALL.into_iter().flat_map(on)
    }

    /// Returns whether some fault is of both kinds.
    #[must_use]
    pub fn overlaps(self, other: LastingFault) -> bool {
        self.harm == other.harm && self.victim.zip(other.victim).is_none_or(|(a, b)| a == b)
    }
}

impl FromStr for LastingFault {
    type Err = String;

    fn from_str(text: &str) -> Result<LastingFault, String> {
        let either = Harm::ALL.map(|harm| LastingFault { harm, victim: None });
        let mut all = LastingFault::all().chain(either);
        all.find(|fault| fault.to_string() == text.trim()).ok_or_else(|| {
            format!(
                "unknown lasting fault `{text}`. Use {}, each alone or with `:leader` or \
                 `:follower`",
                Harm::ALL.map(Harm::name).join(", ")
            )
        })
    }
}

impl fmt::Display for LastingFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.harm.name())?;
        self.victim.iter().try_for_each(|victim| write!(formatter, ":{}", victim.name()))
    }
}

impl TryFrom<String> for LastingFault {
    type Error = String;

    fn try_from(text: String) -> Result<LastingFault, String> {
        text.parse()
    }
}

impl From<LastingFault> for String {
    fn from(fault: LastingFault) -> String {
        fault.to_string()
    }
}

/// A system's promise to stay available while a minority of each group is broken.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct Promise {
    /// The length from which an outage breaks it.
    pub deadline_ms: u64,
    /// The faults under which it does not hold.
    pub except: Vec<LastingFault>,
}

impl Promise {
    /// Returns whether it holds under every fault of this kind.
    #[must_use]
    pub fn covers(&self, fault: LastingFault) -> bool {
        !self.except.iter().any(|exception| exception.overlaps(fault))
    }
}
