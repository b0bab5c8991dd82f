//! The I/O points of a run's nodes. An I/O point is a file operation that a node performs, such as
//! `rename state` or `sync log`, or the moment before or after it sends a kind of message.
//!
//! A fault that names no point gets the next one of a list. The seed says where in that list the
//! run starts, so runs share no state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use labrys_config::TestConfig;
use labrys_faults::plan::{ReachedPoint, sort_points, start_in_list};
use labrys_faults::types::{
    Family, Fault, InjectedFault, MessageAction, MessagePoint, Nodes, PointAction,
};
use labrys_host::CLIENTS;
use labrys_nemesis::parse_point;
use labrys_seed::Seed;
use labrys_simulator::message::{Intent, REQUEST_MARK};
use labrys_sort::SharedSort as _;
use labrys_testbed::process::lock;

use super::kept::{kept_faults, pin};
use super::trial_log::TrialLog;

/// Returns the lines of a node's log of the points of a family, oldest first. A point that is still
/// in use appears repeatedly.
pub(crate) type Reached = Box<dyn Fn(Family, &str) -> Vec<String> + Send + Sync>;

pub(crate) struct IoPoints {
    seed: Seed,
    reached: Reached,
    /// For each node, how many of the lines that `reached` returns are from the cluster's set-up.
    setup_lengths: BTreeMap<String, usize>,
    /// For each action, the points that it has got since it last had all.
    chosen: Mutex<BTreeMap<String, BTreeSet<String>>>,
    log: Arc<TrialLog>,
}

impl IoPoints {
    /// Call this after the cluster has been set up, and before the workload begins.
    pub fn new(config: &TestConfig, reached: Reached, log: Arc<TrialLog>) -> IoPoints {
        let with_length = |node: String| {
            let length = reached(Family::Disk, &node).len();
            (node, length)
        };
        let setup_lengths = config.node_names().into_iter().map(with_length).collect();
        IoPoints { seed: config.seed, reached, setup_lengths, chosen: Mutex::default(), log }
    }

    /// Returns the points of files that any node has reached since its set-up.
    pub fn of_all_nodes(&self) -> Vec<ReachedPoint> {
        self.of_files(&self.setup_lengths.keys().cloned().collect::<Vec<_>>(), false)
    }

    /// Returns the points of the files of `nodes`. Most points of a real database are reached only
    /// while its files are first created, so those count only `with_setup`.
    fn of_files(&self, nodes: &[String], with_setup: bool) -> Vec<ReachedPoint> {
        let mut points: BTreeMap<String, ReachedPoint> = BTreeMap::new();
        for node in nodes {
            let setup_length = self.setup_lengths.get(node).copied().unwrap_or(0);
            let lines = (self.reached)(Family::Disk, node);
            let mut seconds: BTreeMap<&str, usize> = BTreeMap::new();
            for line in lines.iter().skip(if with_setup { 0 } else { setup_length }) {
                let (name, preceded_by) = parse_point(line);
                let count = seconds.entry(name).or_default();
                *count += 1;
                let point = points.entry(name.to_owned()).or_default();
                name.clone_into(&mut point.name);
                point.seconds = point.seconds.max(*count);
                if let Some(preceded_by) = preceded_by {
                    point.preceded_by = Some(preceded_by.to_owned());
                }
            }
        }
        points.into_values().collect()
    }

    /// Assigns the next point to a fault that names none. Does nothing if no point is known yet.
    ///
    /// A rare point may be reached only while a node starts or catches up, so a fault there also
    /// restarts the node, after a quarter of `duration_ms`. A fault that corrupts data always
    /// restarts the node, because a program may read a file only at start-up.
    pub fn choose(&self, fault: &mut Fault<Nodes>, id: u64, duration_ms: u64) {
        if let Fault::Message { target, action, point: chosen @ None } = fault {
            *chosen = self.choose_message(target, *action, id);
        }
        let Fault::IoPoint { target, action, point: chosen @ None, restart_after_ms } = fault
        else {
            return;
        };
        // A corruption does not wait for its point, so it can also hit a file that is written only
        // during the set-up.
        let corrupts = *action == PointAction::Corrupt;
        let mut points = self.of_files(target, corrupts);
        if corrupts {
            points.retain(|point| point.name.contains("write ") || point.name.contains("rename "));
        }
        sort_points(&mut points);
        let start = start_in_list(self.seed, points.len());
        points.rotate_left(start);
        let Some(point) = self.next(&points, &action.to_string(), id) else { return };
        if corrupts || is_rare(&points, point) {
            restart_after_ms.get_or_insert(duration_ms / 4);
        }
        *chosen = Some(point.name.clone());
    }

    /// Chooses among the messages of `nodes`, and keeps only the nodes that have sent the chosen
    /// one.
    fn choose_message(
        &self,
        nodes: &mut Nodes,
        action: MessageAction,
        id: u64,
    ) -> Option<MessagePoint> {
        let message_in = |line: String| match line.strip_suffix(REQUEST_MARK) {
            // The workload's clients get the system's own replies.
            Some(request)
                if action.spoils_reply() && request.contains(&format!(" to {CLIENTS}: ")) =>
            {
                None
            }
            Some(request) => Some(request.to_owned()),
            None if action.spoils_reply() => None,
            None => Some(line),
        };
        let sent_by = |node: &String| -> (String, Vec<String>) {
            let lines = (self.reached)(Family::Message, node);
            (node.clone(), lines.into_iter().filter_map(message_in).collect())
        };
        let sent: BTreeMap<_, _> = nodes.iter().map(sent_by).collect();
        let moments: &[bool] =
            if action == MessageAction::Late { &[false] } else { &[false, true] };
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for message in sent.values().flatten() {
            for &is_after in moments {
                let point = MessagePoint { is_after, message: message.clone(), skipped: 0 };
                *counts.entry(point.to_string()).or_default() += 1;
            }
        }
        let reached = |(name, seconds)| ReachedPoint { name, preceded_by: None, seconds };
        let points: Vec<ReachedPoint> = counts.into_iter().map(reached).collect();
        // New messages keep appearing, and on a hash ring they do not move the others. Nothing
        // makes a node send a rare message, so a fault there may wait in vain.
        let start = self.seed.0.wrapping_mul(GOLDEN_STEP);
        let mut list = points.clone();
        list.shared_sort_by_key(|point| {
            let (_, kind) = point.name.split_once(": ").unwrap_or_default();
            let is_harmless = action.spoils_reply() && Intent::of(kind) >= Intent::Read;
            (
                is_harmless,
                is_rare(&points, point),
                Seed(action as u64).fork(&point.name).0.wrapping_sub(start),
            )
        });
        let point: MessagePoint =
            self.next(&list, &message_action(action), id)?.name.parse().ok()?;
        nodes.retain(|node| sent[node].contains(&point.message));
        Some(point)
    }

    /// Returns the first point of `list` that `action` has not had yet, for the fault `id`.
    fn next<'a>(
        &self,
        list: &'a [ReachedPoint],
        action: &str,
        id: u64,
    ) -> Option<&'a ReachedPoint> {
        self.log.know(list.iter().map(|point| trial_name(action, &point.name)));
        let mut chosen = lock(&self.chosen);
        let chosen = chosen.entry(action.to_owned()).or_default();
        if list.iter().all(|point| chosen.contains(&point.name)) {
            chosen.clear();
        }
        let pins = kept_faults().unwrap_or_default();
        let pinned = list.iter().find(|point| pins.contains(&pin(id, &point.name)));
        let point = pinned.or_else(|| list.iter().find(|point| !chosen.contains(&point.name)))?;
        chosen.insert(point.name.clone());
        Some(point)
    }

    /// Records a fault that has ended, if it has fired at a point that was chosen here.
    pub fn record(&self, fault: &InjectedFault) {
        let action = match fault.resolved {
            Fault::IoPoint { action, .. } => action.to_string(),
            Fault::Message { action, .. } => message_action(action),
            _ => return,
        };
        let was_chosen = fault.planned.as_ref().is_some_and(|it| it.fault.point().is_none());
        if let Some(point) = fault.resolved.point()
            && was_chosen
            && fault.took_effect
        {
            self.log.made(trial_name(&action, &point));
        }
    }
}

/// 2⁶⁴ divided by the golden ratio, as in Fibonacci hashing. Its consecutive multiples are spread
/// evenly modulo 2⁶⁴.
const GOLDEN_STEP: u64 = 0x9E37_79B9_7F4A_7C15;

fn message_action(action: MessageAction) -> String {
    format!("message-{action}")
}

fn trial_name(action: &str, point: &str) -> String {
    format!("{action} at {point}")
}

fn is_rare(points: &[ReachedPoint], point: &ReachedPoint) -> bool {
    points.iter().any(|other| point.seconds * 2 < other.seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the points of a node that has logged `setup` before the workload began, and `later`
    /// since.
    fn points(seed: u64, setup: &[&str], later: &[&str]) -> IoPoints {
        let log = Arc::new(Mutex::new(setup.iter().map(ToString::to_string).collect::<Vec<_>>()));
        let shared = Arc::clone(&log);
        let config = TestConfig { seed: Seed(seed), nodes: 1, ..TestConfig::defaults() };
        let reached = Box::new(move |_, _: &str| shared.lock().expect("a log").clone());
        let points = IoPoints::new(&config, reached, Arc::default());
        log.lock().expect("a log").extend(later.iter().map(ToString::to_string));
        points
    }

    fn kill(points: &IoPoints) -> String {
        let target = vec!["n1".to_owned()];
        let action = PointAction::Kill;
        let mut fault = Fault::IoPoint { target, action, point: None, restart_after_ms: None };
        points.choose(&mut fault, 0, 1_000);
        fault.to_string()
    }

    #[test]
    fn a_run_visits_every_point_before_any_again_and_its_seed_says_where_it_starts() {
        let order = |seed| {
            let points = points(seed, &[], &["write log", "sync log", "rename state"]);
            [(); 6].map(|()| kill(&points))
        };
        let orders: BTreeSet<[String; 6]> = (0..10).map(order).collect();
        assert_eq!(orders.len(), 3);
        for order in orders {
            assert_eq!(order[..3].iter().collect::<BTreeSet<_>>().len(), 3);
            assert_eq!(order[..3], order[3..]);
        }
    }

    #[test]
    fn a_point_of_the_setup_is_left_out_and_a_rare_one_comes_with_a_restart() {
        let later = ["rename pid", "sync log\twrite log", "sync log", "sync log"];
        let points = points(2, &["rename schema", "sync log"], &later);
        assert_eq!(
            [(); 2].map(|()| kill(&points)),
            ["disk n1 (kill at rename pid, with a restart)", "disk n1 (kill at sync log)"]
        );
        let sync = points.of_all_nodes().pop().expect("two points");
        assert_eq!((sync.preceded_by.as_deref(), sync.seconds), (Some("write log"), 3));
    }
}
