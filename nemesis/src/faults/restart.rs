//! Restarts on a data directory that has been emptied, or on an old one: what an operator does who loses a disk, or restores a snapshot
//! of a machine, and goes on under the old name.
//!
//! - *empty*: the daemon is killed and its data directory is emptied when the fault begins; it is started when the fault ends.
//!   Until then the fault holds the node down, as a kill does.
//! - *stale*: when the fault begins the daemon is stopped for as long as it takes to copy its data directory, and goes on. When
//!   the fault ends it is killed, the copy takes the place of what has become of the directory, and it is started on that.
//!
//! The copy is beside the data directory, under a name that has the run's tag and the fault's number, and is gone when the fault is. What
//! is emptied is not kept. The effect is that there was something, or that what was put back
//! differs. Whatever is changed is synced, so that no power cut takes it back; but not while the disk has another
//! fault, as a sync may be what fails.
//!
//! An old directory is put back only when the fault's time is over. Undone before, it has nothing to test any more: the copy is removed and the
//! directory left as it is. Unless it was being put back: then that is brought to its end, as half of a directory is neither. The name of the copy tells which.
//!
//! Where both overlap on a node, it has nothing: what is emptied is not copied, and nothing is put back into it for as long as it is to be
//! empty.

use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Fault;
use super::injector::{Done, Injector, Node, Problem};
use super::pause::is_paused;
use super::resource::tell_cpu_limiters;
use crate::evidence::Effect;
use crate::files::exists;
use crate::host::{Host, ProcessState, Signal};
use crate::kinds::Row;
use crate::target::Target;

/// On what a node is started again, instead of what it had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestartData {
    /// Nothing: its data directory has been emptied.
    Empty,
    /// What it had when the fault began.
    Stale,
}

impl fmt::Display for RestartData {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            RestartData::Empty => "without its data",
            RestartData::Stale => "on old data",
        })
    }
}

pub(super) const KINDS: &[Row] = &[
    Row::new(
        "restart-empty",
        "one node is started again without its data: a correct store may fail under this; never a majority in one run (real nodes only)",
        |_, aim| Some(Fault::Restart { target: aim.or(Target::One), data: RestartData::Empty }),
    )
    .streaming("restart-wiped"),
    Row::new(
        "restart-stale",
        "one node is started again on old data: a correct store may fail under this; never a majority in one run (real nodes only)",
        |_, aim| Some(Fault::Restart { target: aim.or(Target::One), data: RestartData::Stale }),
    )
    .streaming("restart-old"),
];

pub(super) struct Restart;

impl Injector for Restart {
    fn check(&self, node: &Node<'_>) -> Done {
        places(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> Done {
        let places = places(node)?;
        if is_stale(node) {
            if is_to_be_empty(node) {
                tell_no_old_data(node, EMPTIED);
                return Ok(());
            }
            return standing_still(node, || places.copy(node.host, !node.has_disk_fault()));
        }
        node.kill()?;
        let (files, bytes) = measure(node.host, &places.data)?;
        empty(node.host, &places.data)?;
        if !node.has_disk_fault() {
            sync_all(node.host, &places.data)?;
        }
        let words = format!("lost its {files} files with {bytes} bytes");
        node.saw(Effect::Other { words, is_effect: files > 0 });
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> Done {
        let places = places(node)?;
        if is_stale(node) {
            return match is_to_be_empty(node) || exists(node.host, &places.image) {
                true => Ok(()),
                false => Err("the copy of its data directory is missing".into()),
            };
        }
        if measure(node.host, &places.data)?.0 > 0 {
            return Err("its data directory is not empty".into());
        }
        node.is_down()
    }

    fn undo(&self, node: &Node<'_>) -> Done {
        if is_stale(node) {
            end_with_old_data(node)?;
        }
        node.start_again()
    }

    fn verify_undone(&self, node: &Node<'_>) -> Done {
        let places = places(node)?;
        let left = [&places.draft, &places.image, &places.going];
        if let Some(left) = left.into_iter().find(|place| exists(node.host, place)) {
            return Err(format!("{} is still there", left.display()).into());
        }
        if node.is_to_live() && node.living()?.is_none() {
            return Err(REFUSED.into());
        }
        Ok(())
    }
}

const REFUSED: &str = "the daemon ended right after it was started on the data that it was given: see its log; a system that refuses to \
     go on with such data is right to, and cannot be tested with this fault";

const CUT_SHORT: &str = "the fault ended before its time";

const EMPTIED: &str = "another fault has emptied its data directory";

fn tell_no_old_data(node: &Node<'_>, why: &str) {
    node.saw(Effect::Other { words: format!("got no old data: {why}"), is_effect: false });
}

fn is_stale(node: &Node<'_>) -> bool {
    matches!(node.fault.resolved, Fault::Restart { data: RestartData::Stale, .. })
}

/// Whether another fault holds the node without its data.
fn is_to_be_empty(node: &Node<'_>) -> bool {
    node.others().any(|other| matches!(other.resolved, Fault::Restart { data: RestartData::Empty, .. }))
}

/// Puts the copy back, or removes it; the daemon does not stand still afterwards, though it may be dead.
fn end_with_old_data(node: &Node<'_>) -> Done {
    let (places, host) = (places(node)?, node.host);
    if exists(host, &places.image) {
        if node.engine.is_cut_short(node.fault_id()) || is_to_be_empty(node) {
            let is_cut_short = node.engine.is_cut_short(node.fault_id());
            tell_no_old_data(node, if is_cut_short { CUT_SHORT } else { EMPTIED });
        } else {
            host.run("mv", &["-T", "--", &text(&places.image), &text(&places.going)])?;
        }
    }
    if exists(host, &places.going) {
        node.kill()?;
        places.put_back(node)?;
        // What can be told is told, though the disk may be in no state to sync it; then that is tried again.
        sync_all(host, &places.data)?;
        remove(host, &[&places.going])?;
    }
    remove(host, &[&places.draft, &places.image])?;
    if !node.engine.nodes_are_over && !node.has_disk_fault() {
        places.sync_names(host)?;
    }
    go_on(node)
}

struct Places {
    data: PathBuf,
    /// The copy while it is made.
    draft: PathBuf,
    image: PathBuf,
    /// The copy while it is put back.
    going: PathBuf,
}

fn places(node: &Node<'_>) -> Result<Places, Problem> {
    let data = node.daemon()?.data_directory.clone();
    let data = data.ok_or("it is not known where its daemon keeps its data")?;
    let levels = data.components().filter(|part| matches!(part, Component::Normal(_))).count();
    let is_plain = data.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
    if !data.is_absolute() || !is_plain || levels < 2 {
        return Err(format!("{} is not a data directory that could be emptied", data.display()).into());
    }
    let name = data.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let beside = |what: &str| {
        data.with_file_name(format!("{name}.labrys-{what}-{}-{}", node.engine.run_tag, node.fault_id()))
    };
    Ok(Places { draft: beside("draft"), image: beside("old"), going: beside("put-back"), data })
}

impl Places {
    /// Copies the directory. Whole when it has its name.
    fn copy(&self, host: &dyn Host, is_synced: bool) -> Done {
        remove(host, &[&self.draft])?;
        let within = copying_within(measure(host, &self.data)?.1);
        host.run_within(within, "cp", &["-a", "-T", "--", &text(&self.data), &text(&self.draft)])?;
        if is_synced {
            sync_all(host, &self.draft)?;
        }
        host.run("mv", &["-T", "--", &text(&self.draft), &text(&self.image)])?;
        if is_synced { self.sync_names(host) } else { Ok(()) }
    }

    /// Has it on the disk which of them are there.
    fn sync_names(&self, host: &dyn Host) -> Done {
        host.run("sync", &["--", &text(self.data.parent().unwrap_or(&self.data))])?;
        Ok(())
    }

    /// Puts the copy in the place of the directory, which may be a mount point and stays itself. The copy is still there afterwards: where this
    /// is done again there is no difference any more.
    fn put_back(&self, node: &Node<'_>) -> Done {
        let host = node.host;
        let ((_, bytes), (_, old_bytes)) = (measure(host, &self.data)?, measure(host, &self.going)?);
        let within = copying_within(bytes.saturating_add(old_bytes));
        let differs = differ(host, within, &self.going, &self.data)?;
        empty(host, &self.data)?;
        let content = format!("{}/.", text(&self.going));
        host.run_within(within, "cp", &["-a", "--", &content, &text(&self.data)])?;
        if differs {
            let words = format!("started again on {old_bytes} old bytes instead of {bytes}");
            node.saw(Effect::Other { words, is_effect: true });
        }
        Ok(())
    }
}

/// Does something while the daemon stands still; one that does not live, or that a pause has stopped, stands still already.
fn standing_still(node: &Node<'_>, work: impl FnOnce() -> Done) -> Done {
    if let Some((process, _)) = node.living()? {
        tell_cpu_limiters(node, process, true)?;
        node.signal(process, Signal::Stop)?;
        node.settled(process, "has not stopped", |state| state != ProcessState::Running)?;
    }
    let done = work();
    go_on(node)?;
    done
}

/// The daemon goes on, unless a pause holds it.
fn go_on(node: &Node<'_>) -> Done {
    let Some((process, state)) = node.living()? else { return Ok(()) };
    if is_paused(node, process) {
        return Ok(());
    }
    if state == ProcessState::Stopped {
        node.go_on(process)?;
    }
    tell_cpu_limiters(node, process, false)
}

/// How many files are in a directory, and how many bytes they have; none if it is not there.
fn measure(host: &dyn Host, directory: &Path) -> Result<(u64, u64), Problem> {
    const SIZES: &str =
        "[ ! -d \"$1\" ] || find \"$1\" -ignore_readdir_race -mindepth 1 -type f -printf '%s\\n'";
    let sizes = host.run("sh", &["-c", SIZES, "sh", &text(directory)])?;
    let sizes: Vec<u64> = sizes.lines().filter_map(|line| line.parse().ok()).collect();
    Ok((sizes.len() as u64, sizes.iter().sum()))
}

/// Whether two directories differ; that it could not be found out is an error, and no difference.
fn differ(host: &dyn Host, within: Duration, one: &Path, other: &Path) -> Result<bool, Problem> {
    // 0: they are alike, 1: they differ, 2: it cannot be said.
    const COMPARE: &str = "diff -rq -- \"$1\" \"$2\" > /dev/null; code=$?; [ $code -le 1 ] && echo $code";
    let arguments = ["-c", COMPARE, "sh", &text(one), &text(other)];
    Ok(host.run_within(within, "sh", &arguments)?.trim() == "1")
}

/// How long so many bytes may take to be copied, compared or synced: 5 s, and a second more for each 8 MiB, which the slowest disks manage;
/// 14 s at most, as up to three of these follow one another, and the harness waits no longer than 50 s for a step.
fn copying_within(bytes: u64) -> Duration {
    const BYTES_PER_SECOND: u64 = 8 << 20;
    Duration::from_secs((5 + bytes / BYTES_PER_SECOND).min(14))
}

/// Has every file and directory below a directory on the disk, and the directory itself, one by one: a disk that may lose its
/// power ([`crate::run_disk`]) is told what to keep by syncing that, not by syncing everything.
fn sync_all(host: &dyn Host, directory: &Path) -> Done {
    let within = copying_within(measure(host, directory)?.1);
    let arguments = ["-depth", "(", "-type", "f", "-o", "-type", "d", ")", "-exec", "sync", "--", "{}", "+"];
    let directory = text(directory);
    host.run_within(within, "find", &[&[directory.as_str()][..], &arguments].concat())?;
    Ok(())
}

/// Removes what is in a directory, which is there afterwards.
pub(super) fn empty(host: &dyn Host, directory: &Path) -> Done {
    host.run("mkdir", &["-p", "--", &text(directory)])?;
    host.run("find", &[&text(directory), "-mindepth", "1", "-delete"])?;
    Ok(())
}

fn remove(host: &dyn Host, places: &[&Path]) -> Done {
    let names: Vec<String> = places.iter().map(|place| text(place)).collect();
    let mut arguments = vec!["-rf", "--"];
    arguments.extend(names.iter().map(String::as_str));
    host.run("rm", &arguments)?;
    Ok(())
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
