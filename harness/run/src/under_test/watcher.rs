//! [`Watcher`]: one task per node that polls its status and records new observations.
//!
//! The states of two replicas can only be compared at the same log index. All nodes are therefore
//! asked for a digest of their state at one common index, which follows the applied index of the
//! slowest responsive node.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_catalog::clients::{NodeStatus, StatusSource};
use labrys_checker::observer::Observation;
use labrys_sort::SharedSort as _;
use labrys_testbed::lifecycle;
use labrys_testbed::process::lock;
use tokio::task::{JoinError, JoinSet};

use super::changes::Changes;
use super::lifetimes::{Lifetime, lifetimes};
use super::offset::{ClockOffset, Uptime};
use super::roles::{LeaderSamples, Sample};
use super::states::{self, StateTracker, TrackedState};
use super::{ClusterSignals, NodeProcess, Processes};

/// How often each node is polled. A shorter interval sees leaders and exits sooner, but adds load
/// to the nodes.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);

/// A poll without a response in this time counts as missed. A longer time tolerates slower nodes,
/// but notices a paused one later.
const TIMEOUT: Duration = Duration::from_millis(400);

/// Minimum time between two digest comparisons. A shorter time locates a divergence more precisely,
/// but makes the nodes compute more digests.
const DIGEST_INTERVAL: Duration = Duration::from_millis(500);

/// If a node is behind the others and has applied no entry for this long, digest comparisons no
/// longer wait for it, because it may have been removed from the cluster.
const STALL_TIMEOUT: Duration = Duration::from_millis(2000);

/// How long a node's last status is trusted when a fault targets the leader, even if the node has
/// missed a poll since. Triggers, which start a fault when the cluster reaches some state, are
/// stricter: they ignore a node that missed its last poll.
pub(super) const MAX_STATUS_AGE: Duration = Duration::from_millis(1000);

pub(super) fn digest(node: &str, applied: u64, digest: String) -> Observation {
    Observation::Digest { node: node.to_owned(), applied, digest }
}

/// A node's last status.
#[derive(Clone, Copy, Debug)]
struct View {
    at: Instant,
    leads: bool,
    term: u64,
    applied: u64,
    /// The first and the last index of its log.
    log: (u64, u64),
    /// When `applied` last changed.
    advanced_at: Instant,
    /// Whether the latest poll succeeded.
    is_responsive: bool,
}

/// The state that the tasks of one group share.
struct GroupState {
    nodes: Range<usize>,
    /// The highest term known to have had a leader.
    newest_term_led: AtomicU64,
    /// In a system without terms, the node that most recently became the leader.
    primary: Mutex<Option<usize>>,
    /// How often that has changed from one node to another.
    changes_of_primary: AtomicU64,
    /// The common index for digests, or 0 if there is none yet.
    compare_at: AtomicU64,
    compare_at_moved: Mutex<Instant>,
}

struct Shared {
    names: Vec<String>,
    tracked: Mutex<Vec<TrackedState>>,
    views: Mutex<Vec<Option<View>>>,
    groups: Vec<GroupState>,
    seen: Mutex<Vec<Observation>>,
    roles: Mutex<LeaderSamples>,
    failure: Mutex<Option<anyhow::Error>>,
    /// The starts and the exits already reported, as (node, PID, start time).
    starts_reported: Mutex<BTreeSet<(usize, i32, u64)>>,
    exits_reported: Mutex<BTreeSet<(usize, i32, u64)>>,
}

impl Shared {
    fn group(&self, node: usize) -> &GroupState {
        &self.groups[self.groups.partition_point(|group| group.nodes.end <= node)]
    }

    fn record_role(&self, node: usize, sample: Sample) {
        let group = self.group(node);
        let mut roles = lock(&self.roles);
        let has_led = roles.add(&self.names[node], sample).is_some_and(|last| last.leads);
        if sample.term > 0 {
            return;
        }
        let mut primary = lock(&group.primary);
        let last_of = |node: usize| roles.last(&self.names[node]);
        // In a system without terms, report a node only when it begins to lead or outlasts the one
        // that was reported last. Otherwise the two leaders of a split brain would be reported over
        // and over.
        let successor = if sample.leads && !has_led {
            Some(node)
        } else if primary.and_then(last_of).is_some_and(|last| !last.leads) {
            let leads_now = |last: Sample| last.leads && last.answered.elapsed() <= MAX_STATUS_AGE;
            group.nodes.clone().find(|node| last_of(*node).is_some_and(leads_now))
        } else {
            None
        };
        // A leader whose `leads` has failed for a while is not a new one.
        if let Some(successor) = successor
            && let former = primary.replace(successor)
            && former != Some(successor)
        {
            group.changes_of_primary.fetch_add(former.is_some().into(), Ordering::Relaxed);
            lock(&self.seen).push(Observation::Primary { node: self.names[successor].clone() });
        }
    }

    fn record_lifetimes(&self, node: usize, lifetimes: Vec<Lifetime>) {
        let mut exits_reported = lock(&self.exits_reported);
        for Lifetime { process, start, exit } in lifetimes {
            let id = (node, process.pid, process.start_ticks);
            if lock(&self.starts_reported).insert(id) {
                lock(&self.seen).push(start);
            }
            if let Some(exit) = exit
                && exits_reported.insert(id)
            {
                crate::idle::end();
                lock(&self.seen).push(exit);
            }
        }
    }
}

/// Turns the roles of the nodes that have no status into observations of a [`Watcher`].
pub(super) struct LeaderRecorder(Arc<Shared>);

impl LeaderRecorder {
    pub(super) fn record(&self, node: usize, sample: Sample) {
        self.0.record_role(node, sample);
    }
}

/// Watches the nodes until it is dropped.
pub(super) struct Watcher {
    shared: Arc<Shared>,
    changes: Vec<Changes>,
    tasks: JoinSet<()>,
}

impl Watcher {
    /// Spawns the tasks on the current runtime. `sources` has each node's status source, if it has
    /// one. `groups` partitions the nodes, in order. If a log line may trigger a fault, it
    /// `has_triggers`.
    pub(super) fn start(
        processes: &Arc<Processes>,
        names: Vec<String>,
        groups: Vec<Range<usize>>,
        sources: Vec<Option<Box<dyn StatusSource>>>,
        observes_clocks: bool,
        has_triggers: bool,
    ) -> Watcher {
        let group = |nodes| GroupState {
            nodes,
            newest_term_led: AtomicU64::new(0),
            primary: Mutex::default(),
            changes_of_primary: AtomicU64::new(0),
            compare_at: AtomicU64::new(0),
            compare_at_moved: Mutex::new(Instant::now()),
        };
        let shared = Arc::new(Shared {
            names: names.clone(),
            tracked: Mutex::new(vec![TrackedState::default(); names.len()]),
            views: Mutex::new(vec![None; names.len()]),
            groups: groups.into_iter().map(group).collect(),
            seen: Mutex::default(),
            roles: Mutex::default(),
            failure: Mutex::default(),
            starts_reported: Mutex::default(),
            exits_reported: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        let (changes, asking) = Changes::of(
            processes.nodes.iter().map(|process| process.host.address()).collect(),
            !has_triggers,
        );
        tasks.spawn(asking);
        for (node, (name, source)) in names.iter().zip(sources).enumerate() {
            let watch = Watch {
                node,
                name: name.clone(),
                processes: Arc::clone(processes),
                shared: Arc::clone(&shared),
                compared_at: 0,
                clock: observes_clocks.then(ClockOffset::default),
            };
            tasks.spawn(watch.run(source, changes[node].clone()));
        }
        Watcher { shared, changes, tasks }
    }

    pub(super) fn leader_recorder(&self) -> LeaderRecorder {
        LeaderRecorder(Arc::clone(&self.shared))
    }

    /// Starts to poll a node's log file and the named states that its description defines. This
    /// runs in its own task, because the command that detects a state may be slow.
    pub(super) fn track(
        &mut self,
        processes: &Arc<Processes>,
        node: usize,
        mut tracker: StateTracker,
    ) {
        let processes = Arc::clone(processes);
        let shared = Arc::clone(&self.shared);
        let mut changes = self.changes[node].clone();
        self.tasks.spawn(async move {
            loop {
                let began = Instant::now();
                let processes = Arc::clone(&processes);
                let is_instant =
                    processes.nodes[node].host.is_supervised() && !tracker.has_commands();
                let poll = move || {
                    let process = &processes.nodes[node];
                    let result = tracker.poll(process.host.as_ref(), &process.spec.log_file);
                    processes.keep_up_with_log(node, tracker.read_bytes());
                    (result, tracker)
                };
                // An error means that the runtime is shutting down.
                let Ok(((signals, lines), returned)) = run_poll(is_instant, poll).await else {
                    return;
                };
                tracker = returned;
                let ended = if is_instant { began } else { Instant::now() };
                {
                    let tracked = &mut lock(&shared.tracked)[node];
                    tracked.note_lines(lines, began..ended);
                    (tracked.signals, tracked.suspect_polls) = (signals, tracker.suspect_polls);
                }
                if is_instant {
                    changes.next().await;
                    continue;
                }
                // Sleep longer after a slow poll, such as one of a remote machine, so that polling
                // takes at most a fifth of the time.
                tokio::time::sleep(INTERVAL.max(began.elapsed() * 4)).await;
            }
        });
    }

    /// Notes how many lines a node's log has at the end of the run.
    pub(super) fn note_end_of_log(&self, node: usize, lines: u64) {
        let now = Instant::now();
        lock(&self.shared.tracked)[node].note_lines(lines, now..now);
    }

    /// Returns what has been seen so far in each node's log and named states.
    pub(super) fn tracked(&self) -> Vec<TrackedState> {
        lock(&self.shared.tracked).clone()
    }

    /// Takes the observations made since the last call.
    pub(super) fn take_observations(&self) -> Result<Vec<Observation>> {
        self.take_failure().map(|()| self.take_new())
    }

    pub(super) fn take_failure(&self) -> Result<()> {
        lock(&self.shared.failure).take().map_or(Ok(()), Err)
    }

    /// Takes the last observations, once the nodes are gone.
    pub(super) fn take_seen(&self) -> Vec<Observation> {
        lock(&self.shared.roles).end(Instant::now());
        self.take_new()
    }

    fn take_new(&self) -> Vec<Observation> {
        let mut seen = std::mem::take(&mut *lock(&self.shared.seen));
        seen.extend(lock(&self.shared.roles).take(Instant::now));
        seen
    }

    /// Returns how many exits of a node have been seen.
    pub(super) fn exit_count(&self, node: usize) -> usize {
        lock(&self.shared.exits_reported).iter().filter(|(other, ..)| *other == node).count()
    }

    /// Records starts and exits that the caller has looked up, skipping duplicates.
    pub(super) fn record_lifetimes(&self, node: usize, lifetimes: Vec<Lifetime>) {
        self.shared.record_lifetimes(node, lifetimes);
    }

    pub(super) fn signals(&self) -> ClusterSignals {
        let now = Instant::now();
        let sum = |count: fn(&GroupState) -> &AtomicU64| {
            self.shared.groups.iter().map(|group| count(group).load(Ordering::Relaxed)).sum()
        };
        ClusterSignals {
            newest_term_led: sum(|group| &group.newest_term_led),
            changes_of_primary: sum(|group| &group.changes_of_primary),
            states: states::combined(&lock(&self.shared.tracked)),
            ..signals_among(&lock(&self.shared.views), &self.shared.names, now)
        }
    }

    /// Returns the nodes that claim to be the leader, highest term first.
    pub(super) fn primaries(&self) -> Vec<String> {
        primaries_among(&lock(&self.shared.views), &self.shared.names, Instant::now())
    }
}

/// Runs `poll` on another thread, unless it `is_instant`. In the simulator, reading files takes no
/// time, and handing them to a thread takes more system calls than reading them.
async fn run_poll<T: Send + 'static>(
    is_instant: bool,
    poll: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if is_instant { Ok(poll()) } else { tokio::task::spawn_blocking(poll).await }
}

/// Computes trigger signals from the nodes that responded to their last poll. If a follower's log
/// ends before the leader's log begins, the follower can only catch up through a snapshot, so one
/// is assumed to be in flight.
fn signals_among(views: &[Option<View>], names: &[String], now: Instant) -> ClusterSignals {
    let is_fresh = |view: &View| {
        view.is_responsive && now.saturating_duration_since(view.at) <= MAX_STATUS_AGE
    };
    let known = views.iter().zip(names).filter_map(|(view, name)| Some(((*view)?, name)));
    let fresh: Vec<(View, &String)> = known.filter(|(view, _)| is_fresh(view)).collect();
    let leading = fresh.iter().filter(|(view, _)| view.leads).max_by_key(|(view, _)| view.term);
    let Some((leader, name)) = leading else { return ClusterSignals::default() };
    ClusterSignals {
        leader: Some(((*name).clone(), leader.term)),
        snapshot_in_flight: fresh.iter().any(|(view, _)| view.log.1 + 1 < leader.log.0),
        ..ClusterSignals::default()
    }
}

fn primaries_among(views: &[Option<View>], names: &[String], now: Instant) -> Vec<String> {
    let is_fresh = |view: &View| now.saturating_duration_since(view.at) <= MAX_STATUS_AGE;
    let known = views.iter().zip(names).filter_map(|(view, name)| Some((view.as_ref()?, name)));
    let mut leading: Vec<(&View, &String)> =
        known.filter(|(view, _)| view.leads && is_fresh(view)).collect();
    leading.shared_sort_by_key(|(view, name)| (std::cmp::Reverse(view.term), *name));
    leading.into_iter().map(|(_, name)| name.clone()).collect()
}

/// Returns the lowest applied index among the nodes that have a recent status, ignoring those that
/// have stalled while others advanced.
fn slowest_among(views: &[Option<View>], now: Instant) -> Option<u64> {
    let age = |moment: Instant| now.saturating_duration_since(moment);
    let fresh = || views.iter().flatten().filter(|view| age(view.at) <= MAX_STATUS_AGE);
    let furthest = fresh().map(|view| view.applied).max()?;
    let is_active =
        |view: &&View| view.applied == furthest || age(view.advanced_at) <= STALL_TIMEOUT;
    fresh().filter(is_active).map(|view| view.applied).min()
}

struct Watch {
    node: usize,
    name: String,
    processes: Arc<Processes>,
    shared: Arc<Shared>,
    compared_at: u64,
    clock: Option<ClockOffset>,
}

impl Watch {
    fn group(&self) -> &GroupState {
        self.shared.group(self.node)
    }

    async fn run(mut self, mut source: Option<Box<dyn StatusSource>>, mut changes: Changes) {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut is_running = false;
        let mut position = lifecycle::Position::default();
        // The number of daemons at the start of the list that have exited, and of all that have.
        let (mut known, mut exits) = (0, 0);
        loop {
            if source.is_some() {
                ticks.tick().await;
            } else {
                changes.next().await;
            }
            let compare_at = self.group().compare_at.load(Ordering::Relaxed);
            let digest_at = (compare_at > self.compared_at).then_some(compare_at);
            let mut uptime = None;
            if let Some(source) = &mut source {
                let asked = Instant::now();
                match source.status(digest_at, TIMEOUT).await {
                    Ok(status) => {
                        let answered = Instant::now();
                        uptime = status.uptime_ms.map(|ms| Uptime { asked, answered, ms });
                        self.note(status, digest_at, asked, answered);
                    }
                    Err(_) => {
                        if let Some(view) = &mut lock(&self.shared.views)[self.node] {
                            view.is_responsive = false;
                        }
                    }
                }
            }
            let processes = Arc::clone(&self.processes);
            let node = self.node;
            // An uptime must be paired with the exits of the same moment.
            let reads_lifetimes = changes.take_exits() || self.clock.is_some() || !is_running;
            let poll = move || {
                let NodeProcess { host, directory, .. } = &processes.nodes[node];
                // After a night of kills, the whole list would take longer than a poll.
                let has_news = reads_lifetimes
                    && (host.is_supervised() || position.advance(&**host, directory)?);
                let daemons = has_news.then(|| lifetimes(&processes, node, known)).transpose()?;
                // Read the assertions on every poll, so that a violation gets its place on the
                // timeline.
                Ok((daemons, position, processes.assertions(node)?))
            };
            let found = run_poll(self.processes.nodes[node].host.is_supervised(), poll).await;
            match found {
                Ok(Ok((daemons, advanced, assertions))) => {
                    position = advanced;
                    if let Some(daemons) = daemons {
                        let has_exited = |daemon: &&Lifetime| daemon.exit.is_some();
                        exits = known + daemons.iter().filter(has_exited).count();
                        is_running = exits < known + daemons.len();
                        known += daemons.iter().take_while(has_exited).count();
                        self.shared.record_lifetimes(self.node, daemons);
                    }
                    if reads_lifetimes {
                        self.note_clock(uptime, exits);
                    }
                    lock(&self.shared.seen).extend(assertions);
                }
                Ok(Err(error)) => {
                    lock(&self.shared.failure).get_or_insert(error);
                    return;
                }
                // The runtime is shutting down.
                Err(_) => return,
            }
        }
    }

    /// `exits` counts the node's processes that had exited when `uptime` had been read.
    fn note_clock(&mut self, uptime: Option<Uptime>, exits: usize) {
        if let Some(offset_us) = self.clock.as_mut().and_then(|clock| clock.update(uptime, exits)) {
            lock(&self.shared.seen).push(Observation::Clock { node: self.name.clone(), offset_us });
        }
    }

    fn note(&mut self, status: NodeStatus, digest_at: Option<u64>, asked: Instant, at: Instant) {
        let leads = status.leads();
        let applied = status.applied;
        let last = lock(&self.shared.views)[self.node];
        let advanced_at =
            last.filter(|last| last.applied == applied).map_or(at, |last| last.advanced_at);
        let term = status.term;
        let log = status.log;
        lock(&self.shared.views)[self.node] =
            Some(View { at, leads, term, applied, log, advanced_at, is_responsive: true });
        self.group().newest_term_led.fetch_max(status.newest_term_led, Ordering::Relaxed);
        let mut seen = Vec::new();
        // Include leaderships that ended between polls. Term 0 means that the system has no terms.
        let now = leads.then_some(status.term);
        let led = now.into_iter().chain(status.led_terms).filter(|term| *term > 0);
        seen.extend(led.map(|term| Observation::Leader { node: self.name.clone(), term }));
        self.shared.record_role(self.node, Sample { asked, answered: at, leads, term });
        if let (Some(index), Some(found)) = (digest_at, status.digest) {
            seen.push(digest(&self.name, index, found));
            self.compared_at = index;
        }
        lock(&self.shared.seen).extend(seen);
        self.move_common_index();
    }

    /// Advances the common index for digests to the applied index of the slowest responsive node.
    fn move_common_index(&self) {
        let mut moved = lock(&self.group().compare_at_moved);
        if moved.elapsed() < DIGEST_INTERVAL {
            return;
        }
        if let Some(slowest) =
            slowest_among(&lock(&self.shared.views)[self.group().nodes.clone()], Instant::now())
        {
            self.group().compare_at.fetch_max(slowest, Ordering::Relaxed);
            *moved = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the status of a follower in term 4.
    fn view(at: Instant) -> View {
        View {
            at,
            leads: false,
            term: 4,
            applied: 0,
            log: (0, 0),
            advanced_at: at,
            is_responsive: true,
        }
    }

    fn names() -> Vec<String> {
        (1..=5).map(|number| format!("n{number}")).collect()
    }

    #[test]
    fn leaders_are_sorted_by_term_and_stale_ones_ignored() {
        let now = Instant::now();
        let of = |leads, term, age_ms| {
            let at = now - Duration::from_millis(age_ms);
            Some(View { leads, term, is_responsive: age_ms != 200, ..view(at) })
        };
        let views =
            [of(true, 3, 100), None, of(true, 5, 200), of(true, 9, 60_000), of(false, 5, 0)];
        assert_eq!(primaries_among(&views, &names(), now), ["n3", "n1"]);
    }

    #[test]
    fn digests_are_compared_at_the_index_of_the_slowest_node_that_makes_progress() {
        let now = Instant::now();
        let ago = |ms| now - Duration::from_millis(ms);
        let of = |applied, age_ms, unchanged_ms| {
            Some(View { applied, advanced_at: ago(unchanged_ms), ..view(ago(age_ms)) })
        };
        let slow = [of(90, 0, 100), of(70, 0, 1_900), None];
        assert_eq!(slowest_among(&slow, now), Some(70));
        let removed = [of(90, 0, 100), of(85, 0, 100), of(70, 0, 2_100), of(10, 5_000, 100)];
        assert_eq!(slowest_among(&removed, now), Some(85));
        let idle = [of(90, 0, 60_000), of(90, 0, 60_000)];
        assert_eq!(slowest_among(&idle, now), Some(90));
        assert_eq!(slowest_among(&[None], now), None);
    }

    #[test]
    fn a_follower_behind_the_leaders_log_implies_a_snapshot() {
        let now = Instant::now();
        let with = |tracker: (u64, u64)| {
            let leader = View { leads: true, log: (100, 120), ..view(now) };
            let older = View { term: 3, ..leader };
            let views = [leader, View { log: tracker, ..view(now) }, older].map(Some);
            signals_among(&views, &names(), now)
        };
        assert_eq!(with((1, 40)).leader, Some(("n1".to_owned(), 4)));
        assert!(with((1, 40)).snapshot_in_flight && !with((1, 99)).snapshot_in_flight);
        assert_eq!(signals_among(&[None, None, None], &names(), now), ClusterSignals::default());
    }

    #[test]
    fn a_missed_poll_clears_the_leader_signal() {
        let now = Instant::now();
        let views =
            |is_responsive| [View { leads: true, is_responsive, ..view(now) }, view(now)].map(Some);
        assert_eq!(signals_among(&views(true), &names(), now).leader, Some(("n1".to_owned(), 4)));
        assert_eq!(signals_among(&views(false), &names(), now).leader, None);
        // A fault that targets the leader still hits the most recent one.
        assert_eq!(primaries_among(&views(false), &names(), now), ["n1"]);
    }
}
