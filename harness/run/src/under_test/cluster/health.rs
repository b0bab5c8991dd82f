//! Node health: direct checks, and the state that the [`Watcher`] collects in the background.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result};
use labrys_catalog::clients::{NodeStatus, StatusSource};
use labrys_catalog::description::Member;
use labrys_catalog::description::oracles::Circumstances;
use labrys_checker::observer::Observation;
use labrys_sort::InsertAll as _;
use labrys_testbed::process::lock;
use tokio::task::JoinSet;

use super::Cluster;
use crate::under_test::lifetimes::lifetimes;
use crate::under_test::states::{self, StateSignal, StateTracker};
use crate::under_test::watcher::{self, Watcher};
use crate::under_test::{Processes, agreement};

/// Minimum timeout for a status request. It is short, so that a dead node delays a check little,
/// and grows as the wait goes on.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// Minimum timeout for a health-check command or a first operation. It is longer than
/// `STATUS_TIMEOUT`, because a process may have to start.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster state that fault triggers depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSignals {
    /// The leader with the highest term, and that term.
    pub leader: Option<(String, u64)>,
    /// The highest term known to have had a leader, or 0. With several groups, the sum over them.
    pub newest_term_led: u64,
    /// In a system without terms, how often another node has begun to lead.
    pub changes_of_primary: u64,
    /// Whether a follower needs entries that the leader has compacted.
    pub snapshot_in_flight: bool,
    /// The states that the description names.
    pub states: BTreeMap<String, StateSignal>,
}

/// The result of a condition that is polled until it holds. The error says what is still missing.
pub type Readiness = Result<(), String>;

impl Cluster {
    /// Checks whether the cluster is ready for clients. Fails if it never will be, because a daemon
    /// has exited. `timeout` limits each command and operation.
    pub async fn readiness(&self, timeout: Duration) -> Result<Readiness> {
        if let Err(looping) = self.stays_up().await? {
            return Ok(Err(looping));
        }
        match self.groups_agree(agreement::is_ready, timeout).await {
            Ok(()) => self.serves(timeout).await,
            not_yet => Ok(not_yet),
        }
    }

    /// Checks whether the cluster has recovered from the faults: all nodes are alive, agree on the
    /// leader and have caught up. If the protocol has no status request, the nodes only have to be
    /// ready and, if there is a `leads` command, to have one leader per group. This says nothing
    /// about correctness. Fails like [`Cluster::readiness`].
    pub async fn recovery(&self, timeout: Duration) -> Result<Readiness> {
        self.blocking(Processes::restart_after_faults).await?;
        self.has_recovered(timeout).await
    }

    /// Like [`Cluster::recovery`], but starts no node that a fault has stopped.
    pub(crate) async fn has_recovered(&self, timeout: Duration) -> Result<Readiness> {
        if let Err(looping) = self.stays_up().await? {
            return Ok(Err(looping));
        }
        if let Err(missing) = self.groups_agree(agreement::has_recovered, timeout).await {
            return Ok(Err(missing));
        }
        match self.serves(timeout).await? {
            Ok(()) => self.has_one_leader(timeout).await,
            Err(missing) => {
                // Only the message needs them, so a wait must not ask at each of its looks.
                if !self.leads().older_than(CHECK_TIMEOUT).is_empty() {
                    tokio::task::block_in_place(|| self.find_recent_leaders());
                }
                let leaders = self.primaries();
                Ok(Err(if leaders.len() > self.group_ranges().len() {
                    format!("{} all claim to lead, and {missing}", leaders.join(", "))
                } else {
                    missing
                }))
            }
        }
    }

    /// Returns whether at least half of the nodes are running.
    pub(crate) async fn is_half_alive(&self) -> Result<bool> {
        let is_half_alive = |processes: &Processes| {
            let daemons: Vec<_> = (0..processes.nodes.len())
                .filter(|node| processes.is_present(*node))
                .map(|node| processes.live_daemon(node))
                .collect::<Result<_>>()?;
            Ok(2 * daemons.iter().flatten().count() >= daemons.len())
        };
        Ok(self.is_attached || self.blocking(is_half_alive).await?)
    }

    /// Checks a condition on the statuses of each group that has them.
    async fn groups_agree(
        &self,
        agree: fn(&[Result<NodeStatus, String>], &[String]) -> Readiness,
        timeout: Duration,
    ) -> Readiness {
        for group in self.group_ranges() {
            let nodes = self.present(group);
            if let Some(replies) = self.status_of(&nodes, None, timeout).await
                && !nodes.is_empty()
            {
                let names: Vec<String> = nodes.iter().map(|node| self.name(*node)).collect();
                agree(&replies, &names)?;
            }
        }
        Ok(())
    }

    /// Returns the nodes of each group. A cluster without roles is one group.
    pub(super) fn group_ranges(&self) -> Vec<Range<usize>> {
        let sizes = self.members.chunk_by(|a, b| a.group == b.group).map(<[Member]>::len);
        sizes.scan(0, |start, size| Some(std::mem::replace(start, *start + size)..*start)).collect()
    }

    /// Returns the last known cluster state. Does not block. What it says of the leaders needs
    /// `Cluster::watch_leaders`, unless the protocol reports them.
    pub fn signals(&self) -> ClusterSignals {
        let mut signals = self.if_watched(Watcher::signals).unwrap_or_default();
        if signals.leader.is_none() {
            signals.leader = self.leads().responsive_leader().map(|node| (self.name(node), 0));
        }
        signals
    }

    /// Returns the observations since the last call. The first call starts polling in the
    /// background. An unresponsive node is not an error.
    pub async fn observe(&self) -> Result<Vec<Observation>> {
        if !self.has_been_observed.swap(true, Ordering::Relaxed) {
            self.discover_unlisted_logs().await?;
        }
        let seen = self.with_watcher(Watcher::take_observations)?;
        self.search_unlisted_logs_after(&seen).await?;
        Ok(self.deduplicate(seen))
    }

    /// Like `observe`, plus every node's digest at a common index. Call it at the end of the run,
    /// while the nodes are alive.
    pub async fn final_observations(&self) -> Result<Vec<Observation>> {
        let mut found = Vec::new();
        for group in self.group_ranges() {
            found.extend(self.final_digests(&self.present(group)).await);
        }
        found.extend(self.with_watcher(Watcher::take_observations)?);
        self.search_unlisted_logs_after(&found).await?;
        self.discover_unlisted_logs().await?;
        Ok(self.deduplicate(found))
    }

    /// Like `observe`, plus the violations in the complete logs and the final exits, which reveal
    /// crashes during shutdown. Call it after teardown.
    pub async fn closing_observations(&self) -> Result<Vec<Observation>> {
        let (found, result) = self.remaining_observations().await?;
        result.map(|()| found)
    }

    /// Like `closing_observations`, but if some nodes are unreachable, returns the observations of
    /// the others along with the error.
    pub(crate) async fn remaining_observations(&self) -> Result<(Vec<Observation>, Result<()>)> {
        let protocol = self.system.protocol.clone();
        let patterns = self.system.description.logs.clone();
        let has_disk_faults = self.settings.disk_faults || self.settings.reboots;
        let tracked = self.with_watcher(Watcher::tracked);
        let state_patterns: Vec<_> =
            (0..self.members.len()).map(|node| self.state_patterns(node)).collect();
        let pending = self.blocking(move |processes| {
            let exits_of = |node: usize| {
                let name = processes.nodes[node].host.name();
                let log = processes.log(node)?;
                let circumstances = Circumstances {
                    crashes: processes.logs_of_crashes(node)?,
                    has_disk_faults,
                    had_disk_errors: processes.had_disk_errors(node)?,
                };
                let mut observations = protocol
                    .as_ref()
                    .map(|protocol| protocol.scan_log(name, &log))
                    .unwrap_or_default();
                let age_ms = |line| tracked[node].age_ms(line);
                observations.extend(patterns.scan(name, &log, &circumstances, age_ms)?);
                let log = String::from_utf8_lossy(&log);
                // Polling during the run missed the first and last lines of the log, so count the
                // matches again in the whole log.
                let mut counts: BTreeMap<&String, u64> = tracked[node]
                    .signals
                    .iter()
                    .map(|(state, signal)| (state, signal.count))
                    .insert_all();
                for (state, pattern) in &state_patterns[node] {
                    counts.insert(state, states::count_matches(pattern, &log));
                }
                for (state, count) in counts {
                    observations.push(Observation::State {
                        node: name.to_owned(),
                        name: state.clone(),
                        count,
                    });
                }
                observations.extend(processes.assertions(node)?);
                observations.extend(processes.doubt_of_log(node));
                Ok((observations, log.lines().count() as u64, lifetimes(processes, node, 0)?))
            };
            Ok((0..processes.nodes.len()).map(exits_of).collect::<Vec<Result<_>>>())
        });
        let mut found =
            self.assertions_of_clients().context("reading the assertions of the clients")?;
        found.extend(self.violations_in_files(true).await?);
        found.extend(self.violations_in_attached_output().await?);
        found.extend(self.doubt_of_unlisted_logs());
        let mut result = self.with_watcher(Watcher::take_failure);
        for (node, of_node) in pending.await?.into_iter().enumerate() {
            result = result.and(of_node.map(|(from_log, lines, daemons)| {
                found.extend(from_log);
                self.with_watcher(|watcher| {
                    watcher.note_end_of_log(node, lines);
                    watcher.record_lifetimes(node, daemons);
                });
            }));
        }
        found.extend(self.with_watcher(Watcher::take_seen));
        Ok((self.deduplicate(found), result))
    }

    fn state_patterns(&self, node: usize) -> Vec<(String, regex::Regex)> {
        self.system
            .description
            .states
            .iter()
            .filter_map(|(name, state)| Some((name.clone(), state.pattern(&self.variables[node])?)))
            .collect()
    }

    fn tracker(&self, node: usize) -> StateTracker {
        let states = self.system.description.states.iter();
        let commands = states
            .filter_map(|(name, state)| Some((name.clone(), self.line(node, &state.command()?))));
        let may_be_violation = self.system.description.logs.matcher();
        let protocol = self.system.protocol.clone();
        let is_suspect = move |text: &str| {
            let mut observations =
                protocol.iter().flat_map(|protocol| protocol.scan_log("", text.as_bytes()));
            text.lines().any(&may_be_violation)
                || observations.any(|seen| matches!(seen, Observation::Invariant { .. }))
        };
        StateTracker::new(self.state_patterns(node), commands.collect(), Box::new(is_suspect))
    }

    pub(crate) async fn accepts_connections(&self, nodes: Range<usize>) -> Result<Readiness> {
        // Whether all nodes stay up matters only at the end of the wait.
        let _ = self.stays_up().await?;
        for node in self.present(nodes) {
            if let Err(closed) = self.listens(node).await {
                return Ok(Err(closed));
            }
        }
        Ok(Ok(()))
    }

    /// Checks that the `ready` command succeeds on `node`. If there is no such command, checks that
    /// the node accepts connections.
    pub(crate) async fn is_up(&self, node: usize, timeout: Duration) -> Result<Readiness> {
        let _ = self.stays_up().await?;
        match &self.members[node].description.ready {
            Some(ready) => self.health_check(node, ready).ask(timeout).await,
            None => self.accepts_connections(node..node + 1).await,
        }
    }

    /// Checks that the first node of a group leads or, if Labrys cannot tell, that it is ready.
    pub(crate) async fn can_be_joined(&self, node: usize, timeout: Duration) -> Result<Readiness> {
        let _ = self.stays_up().await?;
        let member = &self.members[node];
        if let Some(mut source) = self.protocol_source(node) {
            let leads = source.status(None, timeout).await.is_ok_and(|status| status.leads());
            return Ok(leads.ok_or("it does not lead".to_owned()));
        }
        if let Some(leads) = &member.description.leads {
            return self.health_check(node, leads).ask(timeout).await;
        }
        let position = self.client_nodes().iter().position(|(name, _)| *name == self.name(node));
        let (None, Some(probe), Some(position)) =
            (&member.description.ready, &self.settings.probe, position)
        else {
            return self.is_up(node, timeout).await;
        };
        let Ok(mut client) = self.clients.open(0, position).await else {
            return Ok(Err("it has no client".to_owned()));
        };
        let outcome = client.invoke(probe, timeout).await.without_fields();
        Ok(outcome.is_answer().ok_or(outcome.to_string()))
    }

    /// Checks that every node without a status is up, and that those without a `ready` command
    /// answer the workload's probe if they have clients.
    async fn serves(&self, timeout: Duration) -> Result<Readiness> {
        let is_probed = |member: &Member| {
            member.serves_clients
                && member.description.ready.is_none()
                && self.settings.probe.is_some()
        };
        let without_status = self
            .present(0..self.members.len())
            .into_iter()
            .filter(|node| self.protocol_source(*node).is_none());
        let (probed, others): (Vec<usize>, Vec<usize>) =
            without_status.partition(|node| is_probed(&self.members[*node]));
        for node in others {
            if let Err(missing) = self.is_up(node, timeout).await? {
                return Ok(Err(missing));
            }
        }
        Ok(match self.settings.probe.as_ref() {
            Some(probe) if !probed.is_empty() => self.probe_each_node(probe, timeout).await,
            _ => Ok(()),
        })
    }

    pub(super) fn with_watcher<T>(&self, ask: impl FnOnce(&Watcher) -> T) -> T {
        let mut watcher = lock(&self.watcher);
        ask(watcher.get_or_insert_with(|| {
            let sources =
                (0..self.addresses.len()).map(|node| self.protocol_source(node)).collect();
            let mut watcher = Watcher::start(
                &self.processes,
                self.node_names(),
                self.group_ranges(),
                sources,
                self.settings.clock.is_some(),
                !self.state_patterns(0).is_empty(),
            );
            (0..self.addresses.len())
                .for_each(|node| watcher.track(&self.processes, node, self.tracker(node)));
            self.leads().begin_recording(watcher.leader_recorder());
            watcher
        }))
    }

    pub(super) fn if_watched<T>(&self, ask: impl FnOnce(&Watcher) -> T) -> Option<T> {
        lock(&self.watcher).as_ref().map(ask)
    }

    pub(super) fn protocol_source(&self, node: usize) -> Option<Box<dyn StatusSource>> {
        let protocol = self
            .system
            .protocol
            .as_ref()
            .filter(|protocol| protocol.has_status(&self.members[node].role))?;
        protocol.status(&self.addresses[node], self.settings.observer_address)
    }

    /// Requests a fresh status from `nodes` in parallel, on new connections. Returns `None` if the
    /// protocol has no status for them.
    async fn status_of(
        &self,
        nodes: &[usize],
        digest_at: Option<u64>,
        check_timeout: Duration,
    ) -> Option<Vec<Result<NodeStatus, String>>> {
        let mut requests = JoinSet::new();
        let timeout = STATUS_TIMEOUT.max(check_timeout / 4);
        for (position, &node) in nodes.iter().enumerate() {
            let mut source = self.protocol_source(node)?;
            requests.spawn(async move { (position, source.status(digest_at, timeout).await) });
        }
        let mut replies = vec![Err("not asked".to_owned()); nodes.len()];
        while let Some(joined) = requests.join_next().await {
            if let Ok((position, reply)) = joined {
                replies[position] = reply;
            }
        }
        Some(replies)
    }

    /// Fails if a node has crashed for good. Restarts those with a policy, and checks that they
    /// have stopped exiting.
    async fn stays_up(&self) -> Result<Readiness> {
        self.blocking(|processes| {
            let mut readiness = Ok(());
            for node in 0..processes.nodes.len() {
                processes.ensure_not_crashed(node)?;
                readiness = readiness.and(processes.follow_policy(node)?);
            }
            Ok(readiness)
        })
        .await
    }

    /// Restarts the nodes that have exited and have a policy, except for those that a fault keeps
    /// down.
    pub(crate) async fn follow_policies(&self, held_down: Vec<String>) -> Result<()> {
        let may_be_down = |node: usize| {
            let is_free =
                self.processes.nodes[node].spec.may_exit && !held_down.contains(&self.name(node));
            let exits = self.if_watched(|watcher| watcher.exit_count(node))?;
            let is_up = lock(&self.exits_when_up).get(&node) == Some(&exits);
            (is_free && !is_up).then_some((node, exits))
        };
        for (node, exits) in (0..self.members.len()).filter_map(may_be_down) {
            let follow = move |processes: &Processes| {
                // The wait for the recovery reports a crash loop.
                let _ = processes.follow_policy(node)?;
                processes.live_daemon(node)
            };
            if self.blocking(follow).await?.is_some() {
                lock(&self.exits_when_up).insert(node, exits);
            }
        }
        Ok(())
    }

    /// Removes observations that were already reported. Exits are always kept, because two
    /// different exits can look identical. The watcher already reports each exit only once. The
    /// first call also reports the groups.
    pub(super) fn deduplicate(&self, observations: Vec<Observation>) -> Vec<Observation> {
        /// A digest is hardly ever seen twice, so the old ones need not fill the memory.
        const MAX_REPORTED: usize = 20_000;
        let mut reported = lock(&self.reported);
        if reported.len() > MAX_REPORTED {
            reported.retain(|seen| !matches!(seen, Observation::Digest { .. }));
        }
        let is_new = |observation: &Observation| {
            let mut identity = observation.clone();
            if let Observation::Invariant { age_ms, .. } = &mut identity {
                *age_ms = None;
            }
            // A clock offset may recur, and a node may become the leader again.
            matches!(
                observation,
                Observation::Started { .. }
                    | Observation::Exit { .. }
                    | Observation::Clock { .. }
                    | Observation::Primary { .. }
                    | Observation::Role { .. }
            ) || reported.insert(identity)
        };
        let groups = self
            .groups()
            .into_iter()
            .map(|group| Observation::Group { name: group.name, nodes: group.nodes });
        groups.chain(observations).filter(is_new).collect()
    }

    /// Returns the digests of all responsive nodes of a group at the highest index that they have
    /// all applied.
    async fn final_digests(&self, group: &[usize]) -> Vec<Observation> {
        let replies = self.status_of(group, None, CHECK_TIMEOUT).await.unwrap_or_default();
        let Some(index) = replies.into_iter().flatten().map(|status| status.applied).min() else {
            return Vec::new();
        };
        let replies = self.status_of(group, Some(index), CHECK_TIMEOUT).await.unwrap_or_default();
        let digests = replies
            .into_iter()
            .zip(group.iter().map(|node| self.name(*node)))
            .filter_map(|(reply, name)| Some(watcher::digest(&name, index, reply.ok()?.digest?)));
        digests.collect()
    }
}
