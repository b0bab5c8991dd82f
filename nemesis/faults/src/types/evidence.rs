//! Evidence of what each fault did, and the failures of applying or undoing it.
//!
//! A fault can be applied successfully and still have no effect: no packet crossed the cut link, or
//! the process was already dead. Each fault therefore carries per-node observations, and a flag
//! that says whether they show an effect.

use std::collections::BTreeMap;
use std::fmt;

use labrys_host::{Failpoint, ProcessIdentity, ProcessState};
use labrys_sort::InsertAll as _;
use serde::{Deserialize, Serialize};

use super::disk::{DiskKind, Lost};

/// The mechanism of a resource limit on real nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LimitMechanism {
    /// A cgroup v1.
    CgroupV1,
    /// A cgroup v2.
    CgroupV2,
    /// A helper process that throttles with SIGSTOP and SIGCONT.
    Signals,
    /// A resource limit of the process (`prlimit`).
    Rlimit,
}

/// A planned resource limit. It is journalled before it is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Limit {
    /// The limited process.
    pub process: ProcessIdentity,
    /// The mechanism.
    pub by: LimitMechanism,
    /// The path of the new cgroup, the command file of the helper, or the name of the rlimit.
    pub place: String,
    /// The value to restore: the original cgroup or rlimit.
    pub back_to: Option<String>,
}

/// An observation on a node. Clock offsets are relative to the machine's clock; positive means
/// ahead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(tag = "effect", rename_all = "kebab-case")]
#[allow(missing_docs, reason = "self-explanatory fields")]
pub enum Effect {
    /// The rules for a sender's packets are installed. This does not count as an effect until a
    /// packet matches them.
    LinkAffected { from: String },
    /// The counters of the rules that dropped a sender's packets, read at removal.
    PacketsDropped { from: String, packets: u64, bytes: u64 },
    /// The counter of a rule that did something other than drop a sender's packets. `how` says
    /// what, e.g. `duplicated`.
    PacketsChanged { from: String, how: String, packets: u64 },
    /// When the rules were installed in a network that other programs share, on the machine's
    /// monotonic clock.
    RulesInstalled { at_us: u64 },
    /// Another program has removed the rules, or put its own before them. This disproves the fault.
    RulesDisturbed,
    /// The node's container was restarted in a new network namespace, where it receives all
    /// packets.
    NetworkReplaced,
    /// The node has received data from a sender that was cut off. This disproves the fault.
    CutCrossed { from: String },
    /// Packets were dropped that have none of the system's ports. This does not count as an effect.
    ForeignPacketsDropped { packets: u64 },
    /// The machine is about to be rebooted.
    RebootPrepared { boot_id: String },
    /// The machine has another boot ID.
    Rebooted,
    /// Simulated messages were lost, delayed, duplicated or reordered.
    MessagesAffected { messages: u64 },
    /// The process was seen in state `T`.
    ProcessStopped { process: ProcessIdentity },
    /// A pause ended. `found` is the process's state just before the end. It is normally stopped,
    /// but running if something else resumed the process, and gone if the process was killed.
    PauseEnded { process: ProcessIdentity, found: ProcessState },
    /// The process was alive, was sent SIGKILL, and exited.
    ProcessKilled { process: ProcessIdentity },
    /// The node was up, and lost power.
    PowerLost { process: ProcessIdentity },
    /// The node had no live process.
    NoProcess,
    /// The daemon was restarted.
    Restarted { process: ProcessIdentity },
    /// The daemon was already running and needed no restart.
    AlreadyRunning { process: ProcessIdentity },
    /// This fault was undone, but an overlapping fault still keeps the node down, or keeps its
    /// process stopped or limited.
    StillHeld,
    /// A simulated clock was changed.
    ClockChanged,
    /// The clock's offset went from `from_us` to `to_us` while `within_us` passed on the machine's
    /// clock. `within_us` is 0 for a jump.
    ClockWrong { from_us: i64, to_us: i64, within_us: u64 },
    /// The change of the clock could not be observed. Either the process is dead or stopped, so
    /// that the change is still pending, or the machine was too busy to measure a small drift.
    ClockUnread,
    /// The process that Labrys started has the changed clock, but the server that it has forked
    /// reads the true time.
    ClockBypassed,
    /// The clock runs at the normal rate again. Its offset remains.
    ClockRight { offset_us: i64 },
    /// An overlapping fault still determines the clock's rate.
    ClockStillWrong { offset_us: i64 },
    /// The command succeeded, and awaits verification. `before` is the state that the `verify`
    /// command read beforehand, if it could be read; `output` is the start of the command's output.
    CommandAccepted {
        command: String,
        before: Option<String>,
        #[serde(rename = "said")]
        output: String,
    },
    /// The command failed.
    CommandFailed { command: String, detail: String },
    /// The command succeeded, and defines no `verify` command.
    CommandSucceeded { command: String },
    /// The state that the `verify` command read before and after the command.
    CommandChecked { command: String, before: String, after: String },
    /// A failpoint was set. This does not count as an effect until the failpoint is hit.
    FailpointSet { failpoint: Failpoint, process: ProcessIdentity },
    /// A failpoint was cleared after it was hit `hits` times.
    FailpointCleared { failpoint: Failpoint, hits: u64 },
    /// The process exited while the failpoint was set.
    FailpointEnded { failpoint: Failpoint, process: ProcessIdentity },
    /// The cluster reports a change of the node's role, e.g. from `voter 2` to `no member`.
    MemberChanged { before: String, after: String },
    /// The leader before and after a leadership transfer.
    LeadershipMoved { from: String, to: String },
    /// A membership change or leadership transfer did not complete, or its outcome is unknown.
    MembershipPending { detail: String },
    /// A membership change was skipped, because too few voters would remain.
    MembershipRefused { detail: String },
    /// A resource limit is about to be applied. This does not count as an effect.
    LimitPlanned(Limit),
    /// The limit on open files was changed from `usual` to `limit`.
    DescriptorsLimited { process: ProcessIdentity, limit: u64, usual: u64 },
    /// The CPU limit is active. `times` (the number of stops), `used_ms` (CPU time) and `at_ms`
    /// (the machine's clock) are the baseline for `CpuThrottled`. This does not count as an effect
    /// until the process is throttled.
    CpuLimited { process: ProcessIdentity, percent: u32, times: u64, used_ms: u64, at_ms: u64 },
    /// The limiter stopped the process, or kept it stopped, in `times` periods of 100 ms, and the
    /// process used `used_ms` of CPU time in `within_ms`.
    CpuThrottled { process: ProcessIdentity, times: u64, used_ms: u64, within_ms: u64 },
    /// The memory limit is active. A cgroup limits only new allocations; an rlimit limits the whole
    /// data segment. `times` is how often the limit had been hit before. This does not count as an
    /// effect until the limit is hit.
    MemoryLimited { process: ProcessIdentity, by: LimitMechanism, limit_kib: u64, times: u64 },
    /// How often the process hit its memory limit.
    MemoryRefused { process: ProcessIdentity, times: u64 },
    /// The process exited under the memory limit.
    ExitedUnderMemoryLimit { process: ProcessIdentity },
    /// Number of disk operations that failed, were delayed or returned corrupted data.
    DiskAffected { operations: u64 },
    /// The unsynced data that a power cut discarded or kept.
    UnsyncedLost {
        #[serde(flatten)]
        lost: Lost,
        disk: DiskKind,
    },
    /// The power was cut, but no file on the disk has ever had content, so nothing could be lost.
    /// This does not count as an effect.
    DiskNeverWritten,
    /// A range of a file was corrupted. This does not count as an effect until the range is read.
    DiskCorrupted { file: String, offset: u64, bytes: u64 },
    /// The disk process died. Its FUSE mount was removed; an ext4 mount keeps working.
    DiskGone,
    /// The fault was undone at least `earlier_ms` ahead of schedule. `by` says what ended it.
    EndedEarly { by: String, earlier_ms: u64 },
    /// Any other observation. `description` completes a sentence that starts with the node's name.
    Other {
        #[serde(rename = "words")]
        description: String,
        is_effect: bool,
    },
}

impl Effect {
    /// Returns whether this shows that the fault affected the system under test.
    pub fn shows_effect(&self) -> bool {
        match self {
            Effect::PacketsDropped { packets: times, .. }
            | Effect::PacketsChanged { packets: times, .. }
            | Effect::MessagesAffected { messages: times }
            | Effect::DiskAffected { operations: times }
            | Effect::FailpointCleared { hits: times, .. }
            | Effect::CpuThrottled { times, .. }
            | Effect::MemoryRefused { times, .. } => *times > 0,
            Effect::UnsyncedLost { lost, .. } => lost.bytes > 0 || lost.names > 0,
            Effect::ProcessStopped { .. }
            | Effect::ProcessKilled { .. }
            | Effect::PowerLost { .. }
            | Effect::Rebooted
            | Effect::ClockChanged
            | Effect::ExitedUnderMemoryLimit { .. }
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

/// An [`Effect`] and the node on which it was observed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[allow(missing_docs, reason = "self-explanatory fields")]
pub struct Observation {
    pub node: String,
    #[serde(flatten)]
    pub effect: Effect,
}

impl Observation {
    /// Describes the observation. Returns `None` for effects that the summary aggregates or omits.
    fn describe(&self) -> Option<String> {
        let node = &self.node;
        Some(match &self.effect {
            Effect::MemberChanged { before, after } => format!("{node}: {before}, then {after}"),
            Effect::LeadershipMoved { from, to } if from != to => {
                format!("leadership from {from} to {to}")
            }
            Effect::CpuThrottled { times, used_ms, within_ms, .. } => {
                format!("{node}: {used_ms} ms of a CPU in {within_ms} ms, throttled {times} times")
            }
            Effect::MemoryRefused { times: times @ 1.., .. } => {
                format!("{node}: refused memory {times} times")
            }
            Effect::DiskNeverWritten => format!(
                "{node} wrote almost nothing to its disk: keep its files in {{data}}, or cut the \
                 power later"
            ),
            Effect::ClockBypassed => format!(
                "the server of {node} keeps the true time, because libfaketime reaches only what \
                 has started it: test its clock with `labrys sim`"
            ),
            Effect::RulesDisturbed => format!("another program changed the firewall of {node}"),
            Effect::CutCrossed { from } => {
                format!("{node} still received data from {from}, past its firewall")
            }
            Effect::ExitedUnderMemoryLimit { .. } => format!("{node} ran out of memory"),
            Effect::FailpointCleared { failpoint, hits: times @ 1.. } => {
                format!("{node}: {failpoint}, {times} times")
            }
            Effect::FailpointEnded { failpoint, .. } => {
                format!("{node} exited at failpoint {failpoint}")
            }
            Effect::Other { description, .. } => format!("{node} {description}"),
            _ => return None,
        })
    }
}

/// All observations of a fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Evidence {
    /// Whether the fault affected at least one node, and nothing has disproved it.
    pub took_effect: bool,
    /// The observations, in chronological order. Those of one step are ordered by node.
    pub details: Vec<Observation>,
}

impl Evidence {
    /// Adds observations and updates `took_effect`.
    pub fn extend(&mut self, details: impl IntoIterator<Item = Observation>) {
        self.details.extend(details);
        let is_disproved =
            self.has(|effect| matches!(effect, Effect::RulesDisturbed | Effect::CutCrossed { .. }));
        self.took_effect = !is_disproved && self.has(Effect::shows_effect);
    }

    /// Returns whether such an effect was observed on any node.
    pub fn has(&self, is_such: fn(&Effect) -> bool) -> bool {
        self.details.iter().any(|observation| is_such(&observation.effect))
    }

    /// Returns the effects that were observed on `node`.
    pub fn on<'e>(&'e self, node: &'e str) -> impl Iterator<Item = &'e Effect> {
        self.details
            .iter()
            .filter(move |observation| observation.node == node)
            .map(|observation| &observation.effect)
    }

    /// Returns the last measured clock offset of each node.
    fn clock_offsets_us(&self) -> BTreeMap<&str, i64> {
        let offsets = self.details.iter().filter_map(|observation| match observation.effect {
            Effect::ClockWrong { to_us: offset_us, .. }
            | Effect::ClockRight { offset_us }
            | Effect::ClockStillWrong { offset_us } => Some((observation.node.as_str(), offset_us)),
            _ => None,
        });
        offsets.insert_all()
    }

    /// Returns the number of dropped packets over all links.
    pub fn packets_dropped(&self) -> u64 {
        self.sum(|effect| match effect {
            Effect::PacketsDropped { packets, .. } => *packets,
            _ => 0,
        })
    }

    fn sum(&self, count: fn(&Effect) -> u64) -> u64 {
        self.details
            .iter()
            .map(|observation| count(&observation.effect))
            .fold(0, u64::saturating_add)
    }
}

/// Effects that are summarized as a verb and a list of nodes.
const VERBS: [(&str, fn(&Effect) -> bool); 7] = [
    ("rebooted", |effect| matches!(effect, Effect::Rebooted)),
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

/// A short summary: `12 packets dropped`, `stopped n2`, `killed n1 n3`, or
/// `no affected packet, process or file was observed`.
impl fmt::Display for Evidence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        let has_foreign = self.has(|effect| matches!(effect, Effect::ForeignPacketsDropped { .. }));
        match self.packets_dropped() {
            0 if has_foreign => parts.push(
                "no dropped packet had a port of the system; `process` in hosts.toml says whose \
                 ports count"
                    .to_owned(),
            ),
            0 => {}
            1 => parts.push("1 packet dropped".to_owned()),
            packets => parts.push(format!("{packets} packets dropped")),
        }
        parts.extend(self.details.iter().filter_map(Observation::describe));
        for (verb, matches) in VERBS {
            let nodes = self
                .details
                .iter()
                .filter(|observation| matches(&observation.effect))
                .map(|observation| observation.node.as_str());
            let mut nodes: Vec<&str> = nodes.collect();
            nodes.dedup();
            if !nodes.is_empty() {
                parts.push(format!("{verb} {}", nodes.join(" ")));
            }
        }
        let offsets = self.clock_offsets_us();
        parts.extend(
            offsets.iter().map(|(node, us)| format!("clock of {node} {:+.1} ms", *us as f64 / 1e3)),
        );
        let is_ext4 =
            self.has(|effect| matches!(effect, Effect::UnsyncedLost { disk: DiskKind::Ext4, .. }));
        let where_lost = if is_ext4 { " by ext4" } else { "" };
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
        if messages > 0 {
            parts.push(format!("{messages} messages affected"));
        }
        if operations > 0 {
            parts.push(format!("{operations} disk operations affected"));
        }
        if lost > 0 {
            parts.push(format!("{lost} unsynced bytes lost{where_lost}"));
        }
        parts.extend(self.details.iter().filter_map(|observation| match &observation.effect {
            Effect::EndedEarly { by, earlier_ms } => Some(format!(
                "ended {:.1} s early on {} by {by}",
                *earlier_ms as f64 / 1e3,
                observation.node
            )),
            Effect::NetworkReplaced => {
                Some(format!("ended on {} when its container restarted", observation.node))
            }
            Effect::CommandFailed { detail, .. } => Some(detail.clone()),
            _ => None,
        }));
        if !parts.is_empty() {
            formatter.write_str(&parts.join(", "))
        } else if !self.details.is_empty()
            && self.details.iter().all(|seen| seen.effect == Effect::NoProcess)
        {
            formatter.write_str("its nodes were already down")
        } else {
            formatter.write_str("no affected packet, process or file was observed")
        }
    }
}

/// A step of applying or undoing a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "named after the methods of an injector")]
pub enum InjectionPhase {
    Prepare,
    Apply,
    Verify,
    Undo,
    VerifyUndone,
}

impl fmt::Display for InjectionPhase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            InjectionPhase::Prepare => "prepare",
            InjectionPhase::Apply => "apply",
            InjectionPhase::Verify => "verify",
            InjectionPhase::Undo => "undo",
            InjectionPhase::VerifyUndone => "verify undone",
        })
    }
}

/// The failure of a step on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "self-explanatory fields")]
pub struct NodeFailure {
    pub node: String,
    pub step: InjectionPhase,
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
    use labrys_host::ProcessIdentity;

    #[test]
    fn evidence_is_summarized_and_classified() {
        let process = ProcessIdentity { pid: 7, start_ticks: 99 };
        let dropped = |packets| Effect::PacketsDropped {
            from: "n2".to_owned(),
            packets,
            bytes: 84 * packets,
        };
        let clock = |to_us| Effect::ClockWrong { from_us: 7, to_us, within_us: 10 };
        let early = Effect::EndedEarly { by: "somebody".to_owned(), earlier_ms: 4_200 };
        for (observation, took_effect, summary) in [
            (vec![("n1", Effect::NoProcess)], false, "its nodes were already down"),
            (vec![], false, "no affected packet, process or file was observed"),
            (
                vec![("n1", Effect::LinkAffected { from: "n2".to_owned() }), ("n1", dropped(0))],
                false,
                "no affected packet, process or file was observed",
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
            evidence.extend(
                observation
                    .into_iter()
                    .map(|(node, effect)| Observation { node: node.to_owned(), effect }),
            );
            assert_eq!(
                (evidence.took_effect, evidence.to_string().as_str()),
                (took_effect, summary)
            );
        }
    }

    #[test]
    fn observations_are_flat_json() {
        let process = ProcessIdentity { pid: 7, start_ticks: 99 };
        let observation =
            Observation { node: "n1".to_owned(), effect: Effect::ProcessStopped { process } };
        let text = serde_json::to_string(&observation).unwrap();
        assert_eq!(
            text,
            r#"{"node":"n1","effect":"process-stopped","process":{"pid":7,"start_ticks":99}}"#
        );
        assert_eq!(serde_json::from_str::<Observation>(&text).unwrap(), observation);
    }
}
