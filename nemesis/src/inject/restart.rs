//! Restarts with an empty or stale data directory, as when an operator replaces a disk or restores
//! a VM snapshot under the old identity; and graceful restarts, as during a deployment.
//!
//! - *intact*: the daemon gets SIGTERM when the fault starts, and SIGKILL if it does not exit in
//!   time. It is down until the fault ends.
//! - *other version*: like *intact*, but the daemon restarts as the other of its two versions; see
//!   [`OTHER_VERSION`].
//! - *empty*: the daemon is killed and its data directory is wiped when the fault starts. The node
//!   stays down until the fault ends.
//! - *stale*: when the fault starts, the daemon is paused while its data directory is copied. When
//!   it ends, the daemon is killed and restarted on the copy.
//!
//! The copy for *stale* is next to the data directory, is named after the run tag and the fault id,
//! and is removed with the fault. Wiped data is not kept. The fault takes effect if there was data
//! to wipe, or if the restored copy differs. Changes are synced so that a power cut cannot revert
//! them, except during a disk fault, which may make syncs fail.
//!
//! The copy is restored only at the fault's scheduled end. If the fault is undone early, the copy
//! is discarded, but a restore that has already begun is completed. The copy is renamed when a
//! restore begins, so that a retried undo can tell that it has begun.
//!
//! If *empty* and *stale* overlap on a node, *empty* wins: nothing is copied or restored while it
//! is active.

use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use labrys_faults::types::{Effect, Fault, RestartData};
use labrys_host::{Host, ProcessState, Signal};

use super::injector::{Injector, Node, StepError, StepResult, is_paused};
use super::resource::notify_cpu_limiters;
use crate::files::exists;

/// A daemon with two versions is started through a symbolic link. A second link in the same
/// directory, with this extension, points to the other version.
pub const OTHER_VERSION: &str = "other-version";

/// Exchanges the links to the daemon's two versions, if it has two.
fn switch_version(node: &Node<'_>) -> StepResult {
    const SWAP: &str = concat!(
        r#"old=$(readlink "$1") && new=$(readlink "$2") && "#,
        r#"ln -sfn "$new" "$1" && ln -sfn "$old" "$2" && echo "$new""#
    );
    let program = &node.daemon()?.program;
    let other = program.with_extension(OTHER_VERSION);
    if exists(node.host, &other) {
        let new = node.host.run("sh", &["-c", SWAP, "sh", &text(program), &text(&other)])?;
        node.record(Effect::Other {
            description: format!("switched to {}", new.trim()),
            is_effect: true,
        });
    }
    Ok(())
}

/// A graceful shutdown, followed by a restart.
pub(super) struct GracefulRestart;

impl Injector for GracefulRestart {
    fn check(&self, node: &Node<'_>) -> StepResult {
        node.daemon().map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let switch_if_asked = || match node.fault.resolved {
            Fault::Restart { data: RestartData::OtherVersion, .. } => switch_version(node),
            _ => Ok(()),
        };
        let Some((process, state)) = node.live_daemon()? else {
            node.record(Effect::NoProcess);
            // A rolling upgrade includes a node that another fault has killed.
            return switch_if_asked();
        };
        // A paused process cannot handle the signal.
        let has_exited = state == ProcessState::Running
            && (!node.signal(process, Signal::Terminate)? || node.wait_for_exit(process).is_ok());
        node.kill()?;
        let description = if has_exited {
            "exited after SIGTERM"
        } else {
            "did not exit after SIGTERM, and was killed"
        };
        node.record(Effect::Other { description: description.to_owned(), is_effect: true });
        switch_if_asked()
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        node.verify_down()
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        node.restart()
    }
}

pub(super) struct Restart;

impl Injector for Restart {
    fn check(&self, node: &Node<'_>) -> StepResult {
        data_paths(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let paths = data_paths(node)?;
        if is_stale(node) {
            if is_wiped(node) {
                node.note(EMPTIED);
                return Ok(());
            }
            return while_stopped(node, || paths.copy(node.host, !node.has_disk_fault()));
        }
        node.kill()?;
        let (files, bytes) = measure(node.host, &paths.data)?;
        empty(node.host, &paths.data)?;
        if !node.has_disk_fault() {
            sync_all(node.host, &paths.data)?;
        }
        let description = format!("lost its {files} files with {bytes} bytes");
        node.record(Effect::Other { description, is_effect: files > 0 });
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        let paths = data_paths(node)?;
        if is_stale(node) {
            return if is_wiped(node) || exists(node.host, &paths.image) {
                Ok(())
            } else {
                Err("the copy of its data directory is missing".into())
            };
        }
        if measure(node.host, &paths.data)?.0 > 0 {
            return Err("its data directory is not empty".into());
        }
        node.verify_down()
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        if is_stale(node) {
            finish_stale_restart(node)?;
        }
        node.restart()
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        let paths = data_paths(node)?;
        let left = [&paths.draft, &paths.image, &paths.restoring];
        if let Some(left) = left.into_iter().find(|path| exists(node.host, path)) {
            return Err(format!("{} is still there", left.display()).into());
        }
        if node.should_be_running() && node.live_daemon()?.is_none() {
            return Err(REFUSED.into());
        }
        Ok(())
    }
}

const REFUSED: &str = "the daemon exited right after it was restarted on empty or stale data; see \
    its log. A system may legitimately refuse such data, and then cannot be tested with this \
    fault";

const EMPTIED: &str = "got no old data: another fault has emptied its data directory";

fn is_stale(node: &Node<'_>) -> bool {
    matches!(node.fault.resolved, Fault::Restart { data: RestartData::Stale, .. })
}

/// Returns whether another fault keeps the node's data directory empty.
fn is_wiped(node: &Node<'_>) -> bool {
    node.others()
        .any(|other| matches!(other.resolved, Fault::Restart { data: RestartData::Empty, .. }))
}

/// Restores or discards the copy. Restoring it kills the daemon. A daemon that is still alive is
/// resumed, unless a pause keeps it stopped.
fn finish_stale_restart(node: &Node<'_>) -> StepResult {
    let paths = data_paths(node)?;
    let host = node.host;
    if exists(host, &paths.image) {
        if node.run.is_undone_early(node.fault_id()) {
            node.note("got no old data: the fault ended early");
        } else if is_wiped(node) {
            node.note(EMPTIED);
        } else {
            host.run("mv", &["-T", "--", &text(&paths.image), &text(&paths.restoring)])?;
        }
    }
    if exists(host, &paths.restoring) {
        node.kill()?;
        paths.restore(node)?;
        // `restore` has already recorded the evidence, so none is lost if this sync fails and undo
        // is retried.
        sync_all(host, &paths.data)?;
        remove(host, &[&paths.restoring])?;
    }
    remove(host, &[&paths.draft, &paths.image])?;
    if !node.run.is_shut_down && !node.has_disk_fault() {
        paths.sync_parent(host)?;
    }
    resume(node)
}

struct DataPaths {
    data: PathBuf,
    /// The copy while it is being created.
    draft: PathBuf,
    image: PathBuf,
    /// The copy while it is being restored.
    restoring: PathBuf,
}

fn data_paths(node: &Node<'_>) -> Result<DataPaths, StepError> {
    let data = node.daemon()?.data_directory.clone();
    let data = data.ok_or("the daemon's data directory is unknown")?;
    let levels = data.components().filter(|part| matches!(part, Component::Normal(_))).count();
    let is_normalized =
        data.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
    if !data.is_absolute() || !is_normalized || levels < 2 {
        return Err(
            format!("{} is not a data directory that is safe to wipe", data.display()).into()
        );
    }
    let name = data.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let sibling = |what: &str| {
        data.with_file_name(format!(
            "{name}.labrys-{what}-{}-{}",
            node.run.run_tag,
            node.fault_id()
        ))
    };
    Ok(DataPaths {
        draft: sibling("draft"),
        image: sibling("old"),
        restoring: sibling("put-back"),
        data,
    })
}

impl DataPaths {
    /// Copies the data directory. The final rename makes this atomic.
    fn copy(&self, host: &dyn Host, is_synced: bool) -> StepResult {
        remove(host, &[&self.draft])?;
        let within = copy_timeout(measure(host, &self.data)?.1);
        host.run_within(within, "cp", &["-a", "-T", "--", &text(&self.data), &text(&self.draft)])?;
        if is_synced {
            sync_all(host, &self.draft)?;
        }
        host.run("mv", &["-T", "--", &text(&self.draft), &text(&self.image)])?;
        if is_synced { self.sync_parent(host) } else { Ok(()) }
    }

    fn sync_parent(&self, host: &dyn Host) -> StepResult {
        host.run("sync", &["--", &text(self.data.parent().unwrap_or(&self.data))])?;
        Ok(())
    }

    /// Replaces the content of the data directory with that of the copy. The directory itself stays
    /// in place, because it may be a mount point. The copy is kept, so this is idempotent.
    fn restore(&self, node: &Node<'_>) -> StepResult {
        let host = node.host;
        let (_, bytes) = measure(host, &self.data)?;
        let (_, old_bytes) = measure(host, &self.restoring)?;
        let within = copy_timeout(bytes.saturating_add(old_bytes));
        let differs = differ(host, within, &self.restoring, &self.data)?;
        empty(host, &self.data)?;
        let content = format!("{}/.", text(&self.restoring));
        host.run_within(within, "cp", &["-a", "--", &content, &text(&self.data)])?;
        if differs {
            let description = format!("started again on {old_bytes} old bytes instead of {bytes}");
            node.record(Effect::Other { description, is_effect: true });
        }
        Ok(())
    }
}

/// Runs `work` while the daemon is stopped.
fn while_stopped(node: &Node<'_>, work: impl FnOnce() -> StepResult) -> StepResult {
    if let Some((process, _)) = node.live_daemon()? {
        notify_cpu_limiters(node, process, true)?;
        node.signal(process, Signal::Stop)?;
        node.settled(process, "has not stopped", |state| state != ProcessState::Running)?;
    }
    let done = work();
    resume(node)?;
    done
}

/// Resumes the daemon, unless a pause fault keeps it stopped.
fn resume(node: &Node<'_>) -> StepResult {
    let Some((process, state)) = node.live_daemon()? else { return Ok(()) };
    if is_paused(node, process) {
        return Ok(());
    }
    if state == ProcessState::Stopped {
        node.resume(process)?;
    }
    notify_cpu_limiters(node, process, false)
}

/// Returns the number of files in a directory and their total size; zero if it does not exist.
fn measure(host: &dyn Host, directory: &Path) -> Result<(u64, u64), StepError> {
    const SIZES: &str =
        "[ ! -d \"$1\" ] || find \"$1\" -ignore_readdir_race -mindepth 1 -type f -printf '%s\\n'";
    let sizes = host.run("sh", &["-c", SIZES, "sh", &text(directory)])?;
    let sizes: Vec<u64> = sizes.lines().filter_map(|line| line.parse().ok()).collect();
    Ok((sizes.len() as u64, sizes.iter().sum()))
}

/// Returns whether two directories differ. A failed comparison is an error.
fn differ(host: &dyn Host, within: Duration, one: &Path, other: &Path) -> Result<bool, StepError> {
    // diff exits with 0 if they are equal, 1 if they differ, and 2 on error.
    const COMPARE: &str =
        "diff -rq -- \"$1\" \"$2\" > /dev/null; code=$?; [ $code -le 1 ] && echo $code";
    let arguments = ["-c", COMPARE, "sh", &text(one), &text(other)];
    Ok(host.run_within(within, "sh", &arguments)?.trim() == "1")
}

/// Returns the timeout for copying, comparing or syncing `bytes`: 5 s, plus 1 s per 8 MiB. It is
/// capped at 14 s, because up to three such commands run in a step, and the harness waits 50 s for
/// a step.
fn copy_timeout(bytes: u64) -> Duration {
    const BYTES_PER_SECOND: u64 = 8 << 20;
    Duration::from_secs((5 + bytes / BYTES_PER_SECOND).min(14))
}

/// Syncs every file and directory of a tree, and nothing else on its file system.
fn sync_all(host: &dyn Host, directory: &Path) -> StepResult {
    let within = copy_timeout(measure(host, directory)?.1);
    let arguments =
        ["-depth", "(", "-type", "f", "-o", "-type", "d", ")", "-exec", "sync", "--", "{}", "+"];
    let directory = text(directory);
    host.run_within(within, "find", &[&[directory.as_str()][..], &arguments].concat())?;
    Ok(())
}

/// Ensures that a directory exists and is empty.
pub(super) fn empty(host: &dyn Host, directory: &Path) -> StepResult {
    host.run("mkdir", &["-p", "--", &text(directory)])?;
    host.run("find", &[&text(directory), "-mindepth", "1", "-delete"])?;
    Ok(())
}

fn remove(host: &dyn Host, paths: &[&Path]) -> StepResult {
    let names: Vec<String> = paths.iter().map(|path| text(path)).collect();
    let mut arguments = vec!["-rf", "--"];
    arguments.extend(names.iter().map(String::as_str));
    host.run("rm", &arguments)?;
    Ok(())
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
