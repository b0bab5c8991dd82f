//! Chooses the I/O point of each `io-point` fault, so that the runs of a series try all points in
//! turn. An I/O point is a file operation that a node performs, such as `rename state` or
//! `sync log`, or the moment before or after it sends a kind of message. The fault fires when the
//! node next reaches that point.
//!
//! Each attempt is appended to a file in the series' output directory, which concurrent runs can
//! share.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use labrys_config::TestConfig;
use labrys_faults::types::{
    Family, Fault, InjectedFault, MessageAction, MessagePoint, Nodes, PointAction,
};
use labrys_seed::Seed;
use labrys_sort::InsertAll as _;
use labrys_testbed::process::lock;
use serde::{Deserialize, Serialize};

use super::kept::{kept_faults, pin};

pub(crate) const FILE: &str = labrys_config::output::IO_POINTS;
/// File operations, in the order in which their points are tried. Operations on directory entries
/// come first: they are rare, so a fault at a random time seldom hits one.
const OPERATIONS: [&str; 7] = ["rename", "unlink", "truncate", "create", "mkdir", "sync", "write"];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Action {
    File(PointAction),
    Message(MessageAction),
}

/// 2⁶⁴ divided by the golden ratio, as in Fibonacci hashing. Its consecutive multiples are spread
/// evenly modulo 2⁶⁴.
const GOLDEN_STEP: u64 = 0x9E37_79B9_7F4A_7C15;

/// A line of the file. It records that a point was discovered, or that a fault was armed at it.
#[derive(Serialize, Deserialize)]
struct Line {
    system: String,
    point: String,
    action: Action,
    /// Whether the fault fired; `None` if the line only records the point's discovery.
    fired: Option<bool>,
}

/// Returns the points of a family that the named node has reached in this run, oldest first. A
/// point that is still in use appears repeatedly.
pub(crate) type Reached = Box<dyn Fn(Family, &str) -> Vec<String> + Send + Sync>;

/// The I/O points of one system in one series.
pub(crate) struct IoPoints {
    file: PathBuf,
    system: String,
    reached: Reached,
    /// For each node, how many of the entries that `reached` returns are from the cluster's set-up.
    setup_lengths: BTreeMap<String, usize>,
    /// Where a simulated run starts on a hash ring of the points. Such a run must not depend on the
    /// attempts of other runs, so it tries the points in ring order. Consecutive seeds start far
    /// apart.
    ring_start: Option<u64>,
    /// The points that were chosen for faults that have not ended yet. The file does not count
    /// those.
    armed: Mutex<Vec<String>>,
}

impl IoPoints {
    /// Call this after the cluster has been set up, and before the workload begins.
    pub fn new(config: &TestConfig, reached: Reached) -> IoPoints {
        let setup_lengths = config
            .node_names()
            .into_iter()
            .map(|node| (node.clone(), reached(Family::Disk, &node).len()))
            .insert_all();
        let ring_start =
            config.capabilities().replays.then(|| config.seed.0.wrapping_mul(GOLDEN_STEP));
        IoPoints {
            file: config.out.join(FILE),
            system: config.system.clone(),
            reached,
            setup_lengths,
            ring_start,
            armed: Mutex::default(),
        }
    }

    /// Returns the points at which a fault on `nodes` can fire, and how often the nodes' logs list
    /// each since the set-up.
    ///
    /// Most points of a real database are reached only while its files are first created. So a
    /// point of the set-up is left out, unless `is_known` says that an earlier run has reached it
    /// after its set-up.
    fn candidates(
        &self,
        nodes: &[String],
        is_known: impl Fn(&str) -> bool,
    ) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for node in nodes {
            let setup_length = self.setup_lengths.get(node).copied().unwrap_or(0);
            for (position, point) in (self.reached)(Family::Disk, node).into_iter().enumerate() {
                let is_after_setup = position >= setup_length;
                if is_after_setup || is_known(&point) {
                    *counts.entry(point).or_default() += usize::from(is_after_setup);
                }
            }
        }
        counts
    }

    /// If `fault` names no point, assigns the point where its action has been tried least often.
    /// Does nothing if no point is known yet.
    ///
    /// Among equals, points that the nodes reach all the time come first. Any other point may be
    /// reached only while a node starts or catches up, so a fault there also restarts the node,
    /// after a quarter of `duration_ms`. A fault that corrupts data always restarts the node,
    /// because a program may read a file only at start-up.
    pub fn choose(&self, fault: &mut Fault<Nodes>, id: u64, duration_ms: u64) {
        if let Fault::Message { target, action, point: chosen @ None } = fault {
            *chosen = self.choose_message(target, *action, id);
        }
        let Fault::IoPoint { target, action, point: chosen @ None, restart_after_ms } = fault
        else {
            return;
        };
        let known: BTreeSet<String> =
            read(&self.file, &self.system).map(|line| line.point).collect();
        // A corruption does not wait for its point, so it can also hit a file that is written only
        // during the set-up.
        let mut points = self
            .candidates(target, |point| *action == PointAction::Corrupt || known.contains(point));
        points.retain(|point, _| {
            *action != PointAction::Corrupt
                || point.starts_with("write ")
                || point.starts_with("rename ")
        });
        let Some((point, misses)) = self.least_tried(&points, Action::File(*action), id) else {
            return;
        };
        // Each fault that did not fire reverses whether the next one restarts the node. A setting
        // under which faults do fire is therefore kept.
        if is_rare(&points, &point) != (misses % 2 == 1) || *action == PointAction::Corrupt {
            restart_after_ms.get_or_insert(duration_ms / 4);
        }
        *chosen = Some(point);
    }

    /// Chooses among the messages of `nodes`, and keeps only the nodes that have sent the chosen
    /// one.
    fn choose_message(
        &self,
        nodes: &mut Nodes,
        action: MessageAction,
        id: u64,
    ) -> Option<MessagePoint> {
        let sent: BTreeMap<_, _> = nodes
            .iter()
            .map(|node| (node.clone(), (self.reached)(Family::Message, node)))
            .collect();
        let mut points = BTreeMap::new();
        for message in sent.values().flatten() {
            for is_after in [false, true] {
                *points
                    .entry(
                        MessagePoint { is_after, message: message.clone(), skipped: 0 }.to_string(),
                    )
                    .or_default() += 1;
            }
        }
        let point: MessagePoint =
            self.least_tried(&points, Action::Message(action), id)?.0.parse().ok()?;
        nodes.retain(|node| sent[node].contains(&point.message));
        Some(point)
    }

    /// Returns the least tried of `points` for the fault `id`, and how often `action` has been
    /// armed there without firing.
    fn least_tried(
        &self,
        points: &BTreeMap<String, usize>,
        action: Action,
        id: u64,
    ) -> Option<(String, usize)> {
        let mut tries: BTreeMap<String, Vec<bool>> = BTreeMap::new();
        for line in read(&self.file, &self.system).filter(|line| line.action == action) {
            tries.entry(line.point).or_default().extend(line.fired);
        }
        for point in points.keys().filter(|point| !tries.contains_key(*point)) {
            self.append(point, action, None);
        }
        let tries_at = |point: &String| tries.get(point).map_or(&[][..], Vec::as_slice);
        let mut armed = lock(&self.armed);
        let priority = |point: &&String| {
            let attempts =
                tries_at(point).len() + armed.iter().filter(|other| other == point).count();
            // Each message action has its own hash ring, so that a run tries the actions at
            // different points.
            let ring = if let Action::Message(action) = action { action as u64 } else { 0 };
            let ring_distance =
                self.ring_start.map(|start| Seed(ring).fork(point).0.wrapping_sub(start));
            let is_rare = is_rare(points, point);
            // Nothing makes a node send a rare message, so a fault there may wait in vain.
            let may_wait = is_rare && matches!(action, Action::Message(_));
            (
                attempts,
                may_wait,
                ring_distance,
                is_rare,
                OPERATIONS.iter().position(|operation| point.starts_with(operation)),
            )
        };
        let pins = kept_faults().unwrap_or_default();
        let pinned = points.keys().find(|point| pins.contains(&pin(id, point)));
        let point = pinned.or_else(|| points.keys().min_by_key(priority))?;
        armed.push(point.clone());
        Some((point.clone(), tries_at(point).iter().filter(|fired| !**fired).count()))
    }

    /// Records whether a fault that has ended fired at its point.
    pub fn record(&self, fault: &InjectedFault) {
        let Some(point) = fault.resolved.point() else { return };
        let action = match fault.resolved {
            Fault::IoPoint { action, .. } => Action::File(action),
            Fault::Message { action, .. } => Action::Message(action),
            _ => return,
        };
        let mut armed = lock(&self.armed);
        if let Some(position) = armed.iter().position(|other| *other == point) {
            armed.remove(position);
        }
        self.append(&point, action, Some(fault.took_effect));
    }

    fn append(&self, point: &str, action: Action, fired: Option<bool>) {
        let line = Line { system: self.system.clone(), point: point.to_owned(), action, fired };
        let text = serde_json::to_string(&line).expect("a line is plain data") + "\n";
        let file = File::options().create(true).append(true).open(&self.file);
        if let Err(error) = file.and_then(|mut file| file.write_all(text.as_bytes())) {
            tracing::warn!("{}: {error}; later faults will repeat I/O points", self.file.display());
        }
    }
}

fn is_rare(points: &BTreeMap<String, usize>, point: &str) -> bool {
    points.values().any(|count| points[point] * 2 < *count)
}

fn read(file: &Path, system: &str) -> impl Iterator<Item = Line> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let lines: Vec<Line> =
        text.lines().filter_map(|line| serde_json::from_slice(line.as_bytes()).ok()).collect();
    lines.into_iter().filter(move |line| line.system == system)
}

/// Moves the records of a run that had the output directory `from` to the output directory `to`. No
/// verdict depends on them, so an error is only logged.
pub(crate) fn move_io_points(from: &Path, to: &Path) {
    let Ok(lines) = std::fs::read(from.join(FILE)) else { return };
    let file = File::options().create(true).append(true).open(to.join(FILE));
    let moved = file.and_then(|mut file| file.write_all(&lines));
    if let Err(error) = moved.and_then(|()| std::fs::remove_file(from.join(FILE))) {
        tracing::warn!("{FILE}: {error}");
    }
}

/// Returns one line per action, such as `kill at 3 of 7`: the number of the system's known I/O
/// points at which that action has fired, over all runs in the output directory. Empty if there
/// were no `io-point` faults.
pub fn io_point_coverage(config: &TestConfig) -> Vec<String> {
    let mut fired: BTreeMap<Action, BTreeMap<String, bool>> = BTreeMap::new();
    for line in read(&config.out.join(FILE), &config.system) {
        *fired.entry(line.action).or_default().entry(line.point).or_default() |=
            line.fired == Some(true);
    }
    let describe = |(action, points): (Action, BTreeMap<String, bool>)| {
        let action = match action {
            Action::File(action) => action.to_string(),
            Action::Message(action) => format!("message-{action}"),
        };
        format!(
            "{action} at {} of {}",
            points.values().filter(|fired| **fired).count(),
            points.len()
        )
    };
    fired.into_iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use labrys_config::TestbedKind;

    use super::*;

    /// Plans and records one kill on a node that has reached `setup` before the workload began, and
    /// `later` since. Returns its point.
    fn kill(config: &TestConfig, setup: &[&str], later: &[&str], fired: bool) -> String {
        let log = Arc::new(Mutex::new(setup.iter().map(ToString::to_string).collect::<Vec<_>>()));
        let shared = Arc::clone(&log);
        let points =
            IoPoints::new(config, Box::new(move |_, _| shared.lock().expect("a log").clone()));
        log.lock().expect("a log").extend(later.iter().map(ToString::to_string));
        let target = vec!["n1".to_owned()];
        let mut fault = Fault::IoPoint {
            target,
            action: PointAction::Kill,
            point: None,
            restart_after_ms: None,
        };
        points.choose(&mut fault, 0, 1_000);
        let Fault::IoPoint { point: Some(point), restart_after_ms, .. } = fault else {
            panic!("{fault} has no point")
        };
        points.append(&point, Action::File(PointAction::Kill), Some(fired));
        if restart_after_ms == Some(250) { point + ", restarting" } else { point }
    }

    #[test]
    fn successive_runs_visit_every_point_before_any_again() {
        let out = tempfile::tempdir().expect("a directory");
        let config = TestConfig { out: out.path().to_owned(), ..TestConfig::defaults() };
        let run = |fired| kill(&config, &[], &["write log", "sync log", "rename state"], fired);
        assert_eq!(
            [true, false, true, true, false].map(run),
            ["rename state", "sync log", "write log", "rename state", "sync log, restarting"]
        );
        assert_eq!(io_point_coverage(&config), ["kill at 2 of 3"]);
    }

    #[test]
    fn a_point_that_is_still_armed_is_not_chosen_again_and_a_seed_orders_those_of_a_simulation() {
        let chosen = |testbed, seed| {
            let out = tempfile::tempdir().expect("a directory");
            let config = TestConfig {
                out: out.path().to_owned(),
                testbed,
                seed: Seed(seed),
                ..TestConfig::defaults()
            };
            let reached =
                |_, _: &str| ["write log", "sync log", "rename state"].map(str::to_owned).to_vec();
            let points = IoPoints {
                setup_lengths: BTreeMap::new(),
                ..IoPoints::new(&config, Box::new(reached))
            };
            [(); 3].map(|()| {
                let target = vec!["n1".to_owned()];
                let action = PointAction::Kill;
                let mut fault =
                    Fault::IoPoint { target, action, point: None, restart_after_ms: None };
                points.choose(&mut fault, 0, 1_000);
                fault.to_string()
            })
        };
        for (testbed, orders) in [(TestbedKind::Netns, 1), (TestbedKind::Sim, 3)] {
            let all: BTreeSet<[String; 3]> = (0..100).map(|seed| chosen(testbed, seed)).collect();
            assert!(
                all.len() == orders
                    && all.iter().all(|order| order.iter().collect::<BTreeSet<_>>().len() == 3),
                "{all:?}"
            );
        }
    }

    #[test]
    fn a_point_of_the_setup_is_tried_only_if_some_run_reaches_it_again() {
        let out = tempfile::tempdir().expect("a directory");
        let config = TestConfig { out: out.path().to_owned(), ..TestConfig::defaults() };
        let setup = ["rename schema", "create log", "sync log"];
        assert_eq!(kill(&config, &setup, &["create log", "sync log"], true), "create log");
        assert_eq!(kill(&config, &setup, &[], true), "sync log");
        assert_eq!(io_point_coverage(&config), ["kill at 2 of 2"]);
    }

    #[test]
    fn a_rare_point_comes_after_frequent_ones_and_is_tried_with_a_restart_first() {
        let out = tempfile::tempdir().expect("a directory");
        let config = TestConfig { out: out.path().to_owned(), ..TestConfig::defaults() };
        let run =
            |fired| kill(&config, &[], &["rename pid", "sync log", "sync log", "sync log"], fired);
        assert_eq!(
            [true, false, true, true].map(run),
            ["sync log", "rename pid, restarting", "sync log", "rename pid"]
        );
    }
}
