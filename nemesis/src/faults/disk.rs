//! Disks: full, failing, slow, corrupted; done by the disk that is mounted over the node's directory ([`crate::run_disk`]), if
//! there is one.
//!
//! What is verified is what the disk says that it does and did: the operations that went otherwise are counted where that happened, and
//! they are the effect. Corruption has an effect only when a program has read it.
//!
//! A daemon may end of it, as a correct one should rather than go on with what it cannot trust. Which process got which error is
//! written down before that process knows ([`crate::DiskError`]), so its end is told from a crash. When the fault is over, a
//! daemon that met it ends or goes on: one that is dead, and that no other fault holds, is started again.
//!
//! Should the disk itself have died, its mount is taken away: the directory underneath has what the daemon saw last, and it is
//! started on that.

use std::fmt;

use labrys_seed::{Rng, Seed};
use rand::Rng as _;
use rand::seq::IndexedRandom;
use serde::{Deserialize, Serialize};

use super::injector::{Done, Injector, Node, Problem};
use super::network::LONGEST_DELAY_MS;
use super::resource::is_suspended;
use super::{Fault, not_in};
use crate::disk::{DiskAct, DiskAnswer, DiskKind, DiskOutcome, Remote};
use crate::evidence::Effect;
use crate::kinds::{Aim, Row};
use crate::poll::Patience;
use crate::sequences;
use crate::target::Target;

/// What happens to a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "what they are is what `Display` says")]
pub enum DiskFault {
    SlowSyncMs(u64),
    Full,
    /// The next sync fails; those after it succeed, without having written what that one was to write.
    SyncFails,
    FlipBit,
    ReadsFail,
    WritesFail,
    SyncsFail,
    NextReadFails,
    NextWriteFails,
    Truncate,
    /// A part of one file is what it was before it was written last, zeros if it was nothing.
    StaleChunk,
    SwapChunks,
}

impl DiskFault {
    /// Whether it is a matter of bytes that go wrong by themselves, rather than of operations.
    pub fn is_corruption(self) -> bool {
        use DiskFault::{FlipBit, StaleChunk, SwapChunks, Truncate};
        matches!(self, FlipBit | Truncate | StaleChunk | SwapChunks)
    }

    /// Whether the simulator cannot have it.
    pub fn needs_real_nodes(self) -> bool {
        use DiskFault::{NextReadFails, NextWriteFails, ReadsFail};
        matches!(self, ReadsFail | NextReadFails | NextWriteFails)
    }

    pub(super) fn out_of_range(self) -> Option<String> {
        match self {
            DiskFault::SlowSyncMs(ms) => not_in("slow-sync-ms", ms, 1..=LONGEST_DELAY_MS),
            _ => None,
        }
    }
}

impl fmt::Display for DiskFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            DiskFault::SlowSyncMs(ms) => return write!(formatter, "syncs {ms} ms slower"),
            DiskFault::Full => "full",
            DiskFault::SyncFails => "one sync fails",
            DiskFault::FlipBit => "one bit flipped",
            DiskFault::ReadsFail => "reads fail",
            DiskFault::WritesFail => "writes fail",
            DiskFault::SyncsFail => "syncs fail",
            DiskFault::NextReadFails => "one read fails",
            DiskFault::NextWriteFails => "one write fails",
            DiskFault::Truncate => "one file truncated",
            DiskFault::StaleChunk => "a part of a file as it was before",
            DiskFault::SwapChunks => "two parts of a file swapped",
        })
    }
}

pub(super) const KINDS: &[Row] = &[
    Row::new("disk", "disks are slow or full, or a sync fails", any_disk),
    Row::new("disk-slow", "syncs take 5 to 300 ms longer", |rng, aim| {
        let fault = DiskFault::SlowSyncMs(rng.random_range(5..=300));
        disk(aim.any(rng)?, fault)
    }),
    Row::new("disk-full", "no space is left on a minority's disks", |_, aim| {
        disk(aim.few(), DiskFault::Full)
    }),
    Row::new("disk-sync-fails", "one sync of each disk of a minority fails; later ones succeed", |_, aim| {
        disk(aim.few(), DiskFault::SyncFails)
    }),
    Row::new("disk-errors", "writes or syncs of a minority's disks fail", |rng, aim| {
        disk(aim.few(), *[DiskFault::WritesFail, DiskFault::SyncsFail].choose(rng)?)
    }),
    Row::sequence(
        "disk-error-power-cut",
        "a minority loses power soon after a full disk or a failed sync",
        sequences::power_cut_after_error,
    ),
    Row::new(
        "disk-read-errors",
        "reads of a minority's disks fail, one or all (not in the simulator)",
        |rng, aim| disk(aim.few(), *[DiskFault::ReadsFail, DiskFault::NextReadFails].choose(rng)?),
    ),
    Row::new(
        "disk-bit-flip",
        "a bit of one node's disk is flipped; never on a majority in one run",
        |_, aim| disk(aim.or(Target::One), DiskFault::FlipBit),
    )
    .streaming("disk-rot"),
    Row::new(
        "disk-corruption",
        "bits are flipped, chunks stale or swapped on one node's disk; never on a majority in one run",
        |rng, aim| {
            let faults = [DiskFault::FlipBit, DiskFault::StaleChunk, DiskFault::SwapChunks];
            disk(aim.or(Target::One), *faults.choose(rng)?)
        },
    )
    .streaming("disk-decay"),
    Row::new(
        "disk-truncate",
        "a file of one node is truncated: a correct store may fail under this; never on a majority in one run",
        |_, aim| disk(aim.or(Target::One), DiskFault::Truncate),
    ),
];

fn any_disk(rng: &mut Rng, aim: &Aim<'_>) -> Option<Fault> {
    let fault = match rng.random_range(0..3) {
        0 => DiskFault::SlowSyncMs(rng.random_range(5..=300)),
        1 => DiskFault::Full,
        _ => DiskFault::SyncFails,
    };
    disk(aim.few(), fault)
}

fn disk(target: Target, fault: DiskFault) -> Option<Fault> {
    Some(Fault::Disk { target, fault })
}

pub(super) struct Disk;

pub(super) const GONE: &str = "the process that is its disk has died";

impl Injector for Disk {
    fn check(&self, node: &Node<'_>) -> Done {
        remote(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> Done {
        let Fault::Disk { fault, .. } = node.fault.resolved else { return Ok(()) };
        let act = DiskAct::Fault { fault, seed: seed(node) };
        let answer = remote(node)?.change_acts(node.engine.patience, |acts| {
            acts.insert(node.fault_id(), act);
        })?;
        Ok(answer.map(drop).ok_or(GONE)?)
    }

    fn verify(&self, node: &Node<'_>) -> Done {
        let outcomes = remote(node)?.answer()?.map(|answer| answer.outcomes).unwrap_or_default();
        match outcomes.get(&node.fault_id()).cloned() {
            Some(DiskOutcome::Holds) => {}
            Some(DiskOutcome::Corrupted { file, offset, bytes }) => {
                node.saw(Effect::DiskCorrupted { file, offset, bytes });
            }
            Some(DiskOutcome::NothingToCorrupt) => {
                let words = "had nothing on its disk that could go wrong".to_owned();
                node.saw(Effect::Other { words, is_effect: false });
            }
            Some(DiskOutcome::Failed(why)) => return Err(why.into()),
            Some(DiskOutcome::PowerOff | DiskOutcome::PowerLost(_)) | None => {
                return Err("its disk does not report the fault".into());
            }
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> Done {
        if let Some(answer) = end_act(node)? {
            let operations = answer.operations.get(&node.fault_id()).copied().unwrap_or(0);
            node.saw_once(Effect::DiskAffected { operations });
            let is_slow = matches!(node.fault.resolved, Fault::Disk { fault: DiskFault::SlowSyncMs(_), .. });
            if operations > 0 && !is_slow {
                wait_until_it_ends_or_goes_on(node, &answer)?;
            }
        }
        node.start_again()
    }

    fn verify_undone(&self, node: &Node<'_>) -> Done {
        let command = remote(node)?.command()?;
        if command.is_some_and(|command| command.acts.contains_key(&node.fault_id())) {
            return Err("its disk still has the fault".into());
        }
        node.has_come_back()
    }
}

/// A daemon that got an error may be about to end: until it has, or has synced something since, it is not known whether it will.
/// One that does neither for a fifth of the time that anything else is waited for goes on: other faults have their times, too,
/// and an answer to an error does not take longer. One that never got this error, or that another fault has stopped, is not
/// waited for.
fn wait_until_it_ends_or_goes_on(node: &Node<'_>, since: &DiskAnswer) -> Done {
    let disk = remote(node)?;
    let met = disk.met(node.fault_id())?;
    let patience = Patience { settle_ms: node.engine.patience.settle_ms / 5, ..node.engine.patience };
    patience.wait_for(|| {
        match node.living()? {
            Some(living) if met.contains(&living.0.pid) && !is_suspended(node, living) => {}
            _ => return Ok::<_, Problem>(Some(())),
        }
        // A command without anything new makes the disk say how far it is.
        let answer = disk.change_acts(node.engine.patience, |_| {})?;
        Ok(answer.is_none_or(|answer| answer.syncs > since.syncs).then_some(()))
    })?;
    Ok(())
}

/// Ends what the disk does for the fault. `None`: its process has died, and what it had mounted is taken away. A real file system works
/// without: under who uses it it is left alone.
pub(super) fn end_act(node: &Node<'_>) -> Result<Option<DiskAnswer>, Problem> {
    let disk = remote(node)?;
    let answer = disk.change_acts(node.engine.patience, |acts| {
        acts.remove(&node.fault_id());
    })?;
    if answer.is_none() {
        if let Some(command) = disk.command()?
            && (command.kind != DiskKind::Ext4 || node.living()?.is_none())
        {
            disk.detach(&command.directory)?;
        }
        node.saw(Effect::DiskGone);
    }
    Ok(answer)
}

pub(super) fn remote<'a>(node: &Node<'a>) -> Result<Remote<'a>, Problem> {
    let command_file = node.daemon()?.disk_file.clone();
    let command_file =
        command_file.ok_or("its disk cannot fail: nothing is mounted over its directory that could")?;
    Ok(Remote { host: node.host, command_file })
}

/// Of what the disk of a node does by chance in this fault.
pub(super) fn seed(node: &Node<'_>) -> u64 {
    Seed(node.fault_id()).fork(&node.engine.run_tag.to_string()).fork(node.name).0
}
