//! What faults did: evidence and failures as data.
//!
//! A fault that was applied without an error may still have had no effect: nobody sent a packet over the cut link, the
//! process to be paused was dead already. So each fault carries what was *seen* of it, per node, and one word on whether
//! that counts as an effect.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::commands::Failpoint;
use crate::disk::{DiskKind, Lost};
use crate::host::{ProcessIdentity, ProcessState};

/// How a process is kept short of something on real nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LimitMechanism {
    /// A control group of the first version.
    CgroupV1,
    /// A control group of the second version.
    CgroupV2,
    /// A process that stops it (SIGSTOP) when it has had its share, and continues it when it has another one.
    Signals,
    /// A resource limit of the process (`prlimit`).
    Rlimit,
}

/// How a process is about to be limited, written down before it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// Which process.
    pub process: ProcessIdentity,
    /// How.
    pub by: LimitMechanism,
    /// The control group that is made for it, the file with the commands of the process that stops it, or the name of the resource limit.
    pub place: String,
    /// What there was before: the control group that it was in, or its resource limit.
    pub back_to: Option<String>,
}

/// Something seen on a node. Times are in milliseconds or, with clocks, microseconds; offsets of clocks are from the machine's, ahead of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "effect", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the names of the fields say what they are")]
pub enum Effect {
    /// Rules for a sender's packets were found in place after they were made. No effect by itself: it needs a packet.
    LinkAffected { from: String },
    /// The counters of the rules that dropped a sender's packets, when they were removed.
    PacketsDropped { from: String, packets: u64, bytes: u64 },
    /// The same of a rule that did something else to them, such as `duplicated`.
    PacketsChanged { from: String, how: String, packets: u64 },
    /// Messages that were lost, late, duplicated or reordered, in the simulator.
    MessagesAffected { messages: u64 },
    /// The process was seen in state `T`.
    ProcessStopped { process: ProcessIdentity },
    /// The pause of the process has ended. `found`: what it was doing just before; running, if somebody else continued it, and gone, if
    /// it was killed meanwhile.
    PauseEnded { process: ProcessIdentity, found: ProcessState },
    /// The process was alive, was sent SIGKILL, and was seen gone.
    ProcessKilled { process: ProcessIdentity },
    /// The node was up, and lost power.
    PowerLost { process: ProcessIdentity },
    /// There was no live process to do something to.
    NoProcess,
    /// The daemon was started again and seen alive.
    Restarted { process: ProcessIdentity },
    /// There was no need to start the daemon again: it was alive.
    AlreadyRunning { process: ProcessIdentity },
    /// Another fault goes on to hold the node or its process as it is.
    StillHeld,
    /// The node's clock was changed, in the simulator.
    ClockChanged,
    /// The node's clock was read when it was changed and a little later, `within_us` by the machine's clock; 0 for a jump.
    ClockWrong { from_us: i64, to_us: i64, within_us: u64 },
    /// Nobody lives who could read the node's clock, or the process is stopped: the change awaits it. Or the machine was too busy for a
    /// reading that tells a slight drift from none.
    ClockUnread,
    /// The node's clock was read twice, and runs as the machine's does again. Its offset stays.
    ClockRight { offset_us: i64 },
    /// Another fault goes on to hold the clock's rate.
    ClockStillWrong { offset_us: i64 },
    /// The command succeeded. No effect by itself: what it changed is still to be checked. `before`: that, as it was, if it is known;
    /// `said`: the beginning of what the command printed.
    CommandAccepted { command: String, before: Option<String>, said: String },
    /// The command failed.
    CommandFailed { command: String, detail: String },
    /// The command succeeded, and nothing can verify what it changed.
    CommandSucceeded { command: String },
    /// What the command changes was read before and after it.
    CommandChecked { command: String, before: String, after: String },
    /// A failpoint of the daemon was set. No effect by itself: it must be reached.
    FailpointSet { failpoint: Failpoint, process: ProcessIdentity },
    /// Nothing happens there any more; it had happened `struck` times.
    FailpointCleared { failpoint: Failpoint, struck: u64 },
    /// The process has ended meanwhile.
    FailpointEnded { failpoint: Failpoint, process: ProcessIdentity },
    /// What the node is to its cluster was changed, as the cluster says: from `voter 2` to `no member`.
    MemberChanged { before: String, after: String },
    /// Who leads, before and after leadership was to be transferred.
    LeadershipMoved { from: String, to: String },
    /// The members, or the leader, were not changed as was wanted, or it is not known.
    MembershipPending { detail: String },
    /// The members were not to be changed, as too few would be left.
    MembershipRefused { detail: String },
    /// How a process is about to be limited. No effect by itself.
    LimitPlanned(Limit),
    /// How many files the process may have open: those that it has, and how many it might before.
    DescriptorsLimited { process: ProcessIdentity, limit: u64, usual: u64 },
    /// The process's share of a processor was read after it was given, and what it had had by then: `times` that it was kept from running, time
    /// of a processor, and the time of that by the machine's clock. No effect by itself: it must want more.
    CpuLimited { process: ProcessIdentity, percent: u32, times: u64, used_ms: u64, at_ms: u64 },
    /// What the process had of a processor while it was limited, and how often it was kept from running though it wanted to.
    CpuThrottled { process: ProcessIdentity, times: u64, used_ms: u64, within_ms: u64 },
    /// The limit of the process's memory was read after it was set: of what it asked for since then, or of all that it has. It had been refused
    /// more `times` by then. No effect by itself: it must want more.
    MemoryLimited { process: ProcessIdentity, by: LimitMechanism, limit_kib: u64, times: u64 },
    /// How often the process was refused memory, or had to wait until some was free.
    MemoryRefused { process: ProcessIdentity, times: u64 },
    /// The process has ended while it was short of memory.
    MemoryEnded { process: ProcessIdentity },
    /// Operations of the node's disk that went otherwise than they should.
    DiskAffected { operations: u64 },
    /// What the node's disk had not been asked to sync is gone, or is not, though it might be.
    UnsyncedLost {
        #[serde(flatten)]
        lost: Lost,
        disk: DiskKind,
    },
    /// Bytes of a file on the node's disk have gone wrong. No effect by itself: a program must read them.
    DiskCorrupted { file: String, offset: u64, bytes: u64 },
    /// The process that is the node's disk has died, and what it had mounted was taken away, unless it is a real file system that works on.
    DiskGone,
    /// The fault had been undone at least so long before it was to be.
    EndedEarly { by: String, earlier_ms: u64 },
    /// Anything else, in words that follow the node's name, and whether it counts as an effect.
    Other { words: String, is_effect: bool },
}

impl Effect {
    /// Whether it shows that the fault took effect on the system under test.
    pub fn shows_effect(&self) -> bool {
        match self {
            Effect::PacketsDropped { packets: times, .. }
            | Effect::PacketsChanged { packets: times, .. }
            | Effect::MessagesAffected { messages: times }
            | Effect::DiskAffected { operations: times }
            | Effect::FailpointCleared { struck: times, .. }
            | Effect::CpuThrottled { times, .. }
            | Effect::MemoryRefused { times, .. } => *times > 0,
            Effect::UnsyncedLost { lost, .. } => lost.bytes > 0 || lost.names > 0,
            Effect::ProcessStopped { .. }
            | Effect::ProcessKilled { .. }
            | Effect::PowerLost { .. }
            | Effect::ClockChanged
            | Effect::MemoryEnded { .. }
            | Effect::FailpointEnded { .. }
            | Effect::CommandSucceeded { .. } => true,
            Effect::CommandChecked { before, after, .. }
            | Effect::MemberChanged { before, after }
            | Effect::LeadershipMoved { from: before, to: after } => before != after,
            Effect::DescriptorsLimited { limit, usual, .. } => limit < usual,
            Effect::ClockWrong { from_us, to_us, .. } => from_us != to_us,
            Effect::Other { is_effect, .. } => *is_effect,
            _ => false,
        }
    }
}

/// Something seen on a certain node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names of the fields say what they are")]
pub struct Observation {
    pub node: String,
    #[serde(flatten)]
    pub effect: Effect,
}

impl Observation {
    /// What is told of each one by itself.
    fn words(&self) -> Option<String> {
        let node = &self.node;
        Some(match &self.effect {
            Effect::MemberChanged { before, after } => format!("{node}: {before}, then {after}"),
            Effect::LeadershipMoved { from, to } if from != to => format!("leadership from {from} to {to}"),
            Effect::CpuThrottled { times, used_ms, within_ms, .. } => {
                format!("{node}: {used_ms} ms of a CPU in {within_ms} ms, kept from more {times} times")
            }
            Effect::MemoryRefused { times: times @ 1.., .. } => {
                format!("{node}: refused memory {times} times")
            }
            Effect::MemoryEnded { .. } => format!("{node} ended for want of memory"),
            Effect::FailpointCleared { failpoint, struck: times @ 1.. } => {
                format!("{node}: {failpoint}, {times} times")
            }
            Effect::FailpointEnded { failpoint, .. } => format!("{node} ended of {failpoint}"),
            Effect::Other { words, .. } => format!("{node} {words}"),
            _ => return None,
        })
    }
}

/// What was seen of a fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// It had an effect on at least one node.
    pub took_effect: bool,
    /// In the order in which they were made; within one step, by node.
    pub details: Vec<Observation>,
}

impl Evidence {
    /// Adds observations; `took_effect` follows from them.
    pub fn extend(&mut self, details: impl IntoIterator<Item = Observation>) {
        self.details.extend(details);
        self.took_effect = self.details.iter().any(|observation| observation.effect.shows_effect());
    }

    pub(crate) fn on<'e>(&'e self, node: &'e str) -> impl Iterator<Item = &'e Effect> {
        self.details.iter().filter(move |seen| seen.node == node).map(|seen| &seen.effect)
    }

    /// How far the nodes' clocks were from their machines' when they were read last, in microseconds, ahead of them.
    fn clock_offsets_us(&self) -> BTreeMap<&str, i64> {
        let offsets = self.details.iter().filter_map(|seen| match seen.effect {
            Effect::ClockWrong { to_us: offset_us, .. }
            | Effect::ClockRight { offset_us }
            | Effect::ClockStillWrong { offset_us } => Some((seen.node.as_str(), offset_us)),
            _ => None,
        });
        offsets.collect()
    }

    /// The packets that rules dropped, all links together.
    pub fn packets_dropped(&self) -> u64 {
        self.sum(|effect| match effect {
            Effect::PacketsDropped { packets, .. } => *packets,
            _ => 0,
        })
    }

    fn sum(&self, count: fn(&Effect) -> u64) -> u64 {
        self.details.iter().map(|seen| count(&seen.effect)).fold(0, u64::saturating_add)
    }
}

/// What is told of all nodes together: what was done to those of which such a thing was seen.
const VERBS: [(&str, fn(&Effect) -> bool); 6] = [
    ("no more descriptors for", |effect| matches!(effect, Effect::DescriptorsLimited { .. })),
    ("stopped", |effect| matches!(effect, Effect::ProcessStopped { .. })),
    ("killed", |effect| matches!(effect, Effect::ProcessKilled { .. })),
    ("cut the power of", |effect| matches!(effect, Effect::PowerLost { .. })),
    ("changed the clock of", |effect| matches!(effect, Effect::ClockChanged)),
    ("command run by", |effect| {
        matches!(effect, Effect::CommandSucceeded { .. } | Effect::CommandChecked { .. })
            && effect.shows_effect()
    }),
];

/// What a person wants to know of it: `12 packets dropped`, `stopped n2`, `killed n1 n3`; `no effect seen` without an effect.
impl fmt::Display for Evidence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        match self.packets_dropped() {
            0 => {}
            1 => parts.push("1 packet dropped".to_owned()),
            packets => parts.push(format!("{packets} packets dropped")),
        }
        parts.extend(self.details.iter().filter_map(Observation::words));
        for (verb, is_it) in VERBS {
            let nodes = self.details.iter().filter(|seen| is_it(&seen.effect)).map(|seen| seen.node.as_str());
            let mut nodes: Vec<&str> = nodes.collect();
            nodes.dedup();
            parts.extend((!nodes.is_empty()).then(|| format!("{verb} {}", nodes.join(" "))));
        }
        let offsets = self.clock_offsets_us();
        parts.extend(offsets.iter().map(|(node, us)| format!("clock of {node} {:+.1} ms", *us as f64 / 1e3)));
        let is_ext4 =
            |seen: &Observation| matches!(seen.effect, Effect::UnsyncedLost { disk: DiskKind::Ext4, .. });
        let where_lost = if self.details.iter().any(is_ext4) { " by ext4" } else { "" };
        let messages = self.sum(|effect| match effect {
            Effect::MessagesAffected { messages: number }
            | Effect::PacketsChanged { packets: number, .. } => *number,
            _ => 0,
        });
        let operations = self.sum(|effect| match effect {
            Effect::DiskAffected { operations } => *operations,
            _ => 0,
        });
        let lost = self.sum(|effect| match effect {
            Effect::UnsyncedLost { lost, .. } => lost.bytes,
            _ => 0,
        });
        parts.extend((messages > 0).then(|| format!("{messages} messages affected")));
        parts.extend((operations > 0).then(|| format!("{operations} disk operations affected")));
        parts.extend((lost > 0).then(|| format!("{lost} un-synced bytes lost{where_lost}")));
        parts.extend(self.details.iter().filter_map(|seen| match &seen.effect {
            Effect::EndedEarly { by, earlier_ms } => {
                Some(format!("ended {:.1} s early on {} by {by}", *earlier_ms as f64 / 1e3, seen.node))
            }
            _ => None,
        }));
        formatter
            .write_str(if parts.is_empty() { "no effect seen".to_owned() } else { parts.join(", ") }.as_str())
    }
}

/// What the nemesis was doing when something went wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "they are what an injector does")]
pub enum Step {
    Prepare,
    Apply,
    Verify,
    Undo,
    VerifyUndone,
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Step::Prepare => "prepare",
            Step::Apply => "apply",
            Step::Verify => "verify",
            Step::Undo => "undo",
            Step::VerifyUndone => "verify undone",
        })
    }
}

/// What went wrong, and where.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names of the fields say what they are")]
pub struct NodeFailure {
    pub node: String,
    pub step: Step,
    pub detail: String,
}

impl fmt::Display for NodeFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}: {}", self.node, self.step, self.detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::ProcessIdentity;

    #[test]
    fn evidence_says_in_words_what_was_seen_and_whether_that_is_an_effect() {
        let process = ProcessIdentity { pid: 7, start_ticks: 99 };
        let dropped =
            |packets| Effect::PacketsDropped { from: "n2".to_owned(), packets, bytes: 84 * packets };
        let clock = |to_us| Effect::ClockWrong { from_us: 7, to_us, within_us: 10 };
        let early = Effect::EndedEarly { by: "somebody".to_owned(), earlier_ms: 4_200 };
        for (seen, took_effect, words) in [
            (vec![], false, "no effect seen"),
            (
                vec![("n1", Effect::LinkAffected { from: "n2".to_owned() }), ("n1", dropped(0))],
                false,
                "no effect seen",
            ),
            (
                vec![
                    ("n1", dropped(1)),
                    ("n2", Effect::ProcessKilled { process }),
                    ("n3", Effect::ProcessKilled { process }),
                ],
                true,
                "1 packet dropped, killed n2 n3",
            ),
            (vec![("n1", clock(7)), ("n2", Effect::ClockUnread)], false, "clock of n1 +0.0 ms"),
            (
                vec![("n1", clock(-5_000)), ("n1", Effect::ClockRight { offset_us: -2_300_000 })],
                true,
                "clock of n1 -2300.0 ms",
            ),
            (
                vec![("n3", Effect::PowerLost { process }), ("n3", early)],
                true,
                "cut the power of n3, ended 4.2 s early on n3 by somebody",
            ),
        ] {
            let mut evidence = Evidence::default();
            evidence
                .extend(seen.into_iter().map(|(node, effect)| Observation { node: node.to_owned(), effect }));
            assert_eq!((evidence.took_effect, evidence.to_string().as_str()), (took_effect, words));
        }
    }

    #[test]
    fn observations_are_flat_json() {
        let process = ProcessIdentity { pid: 7, start_ticks: 99 };
        let observation = Observation { node: "n1".to_owned(), effect: Effect::ProcessStopped { process } };
        let text = serde_json::to_string(&observation).unwrap();
        assert_eq!(text, r#"{"node":"n1","effect":"process-stopped","process":{"pid":7,"start_ticks":99}}"#);
        assert_eq!(serde_json::from_str::<Observation>(&text).unwrap(), observation);
    }
}
