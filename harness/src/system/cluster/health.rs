//! How the nodes are: asked now, or noted by the [`Watcher`] in the background.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use labrys_testbed::process::lock;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::Cluster;
use super::commands::{CommandLine, LeadsCommand, is_missing};
use crate::system::watcher::{self, Watcher};
use crate::system::{NodeStatus, Observation, Processes, Protocol, StatusSource, Unhealthy, agreement};

/// A node that does not answer for so long is taken for one that does not answer.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// The same for a command that looks at a node, or a first operation.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// What faults can wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSignals {
    /// Who leads, most credibly, and in which term.
    pub leader: Option<(String, u64)>,
    /// The newest term in which anybody was ever known to lead; 0 if nobody's term is known.
    pub newest_term_led: u64,
    /// A follower lacks what the leader's log no longer has.
    pub snapshot_in_flight: bool,
}

/// The answer to a question that is asked until it is yes; the error is what is still missing.
pub type Readiness = Result<(), String>;

impl Cluster {
    /// Whether clients can be let in: observed now, never supposed. An error if they never will be: a daemon has ended by itself.
    pub async fn readiness(&self) -> Result<Readiness> {
        self.refuse_stopped().await?;
        match self.ask_all(None).await {
            Some(answers) => Ok(agreement::is_ready(&answers)),
            None => self.serves().await,
        }
    }

    /// Whether the system is whole again after the faults are gone: all nodes alive, agreed on who leads, and as far as each other, or,
    /// where they do not say, ready. Says nothing about whether it is *correct*. An error as in [`Cluster::readiness`].
    pub async fn recovery(&self) -> Result<Readiness> {
        self.blocking(Processes::start_those_ended_by_faults).await?;
        self.refuse_stopped().await?;
        match self.ask_all(None).await {
            Some(answers) => Ok(agreement::is_whole(&answers)),
            None => match self.serves().await? {
                Ok(()) => self.has_one_leader().await,
                not_yet => Ok(not_yet),
            },
        }
    }

    /// Who believes to lead, as far as is known at this moment without asking: the most credible first.
    pub fn primaries(&self) -> Vec<String> {
        let watcher = lock(&self.watcher);
        watcher.as_ref().map_or_else(Vec::new, |watcher| watcher.primaries(&self.node_names()))
    }

    /// What the cluster is doing, as far as is known at this moment without asking.
    pub fn signals(&self) -> ClusterSignals {
        let watcher = lock(&self.watcher);
        watcher.as_ref().map_or_else(ClusterSignals::default, |watcher| watcher.signals(&self.node_names()))
    }

    /// What has been seen since the last call. Quick: the looking goes on in the background from the first call on. That a node does not answer is not an
    /// error.
    pub async fn observe(&self) -> Result<Vec<Observation>> {
        let seen = self.with_watcher(|watcher| watcher.take_seen())?;
        Ok(self.new_among(seen))
    }

    /// What only the end of the run shows while the nodes live: digests at one index; and what `observe` would return.
    pub async fn final_observations(&self) -> Result<Vec<Observation>> {
        let mut found = self.final_digests().await;
        found.extend(self.with_watcher(|watcher| watcher.take_seen())?);
        Ok(self.new_among(found))
    }

    /// What is to be seen when all nodes have been torn down: logs read from the beginning, and how the nodes ended, which shows crashes on the
    /// way down; and what `observe` would return.
    pub async fn closing_observations(&self) -> Result<Vec<Observation>> {
        let protocol = self.system.protocol.clone();
        let pending = self.blocking(move |processes| {
            let exits_of = |node: usize| {
                let name = processes.nodes[node].host.name();
                let findings = match &protocol {
                    Some(protocol) => protocol.findings(name, &processes.log(node)?),
                    None => Vec::new(),
                };
                Ok((findings, watcher::exits_with_log(processes, node)?))
            };
            (0..processes.nodes.len()).map(exits_of).collect::<Result<Vec<_>>>()
        });
        let mut found = Vec::new();
        for (node, (from_log, exits)) in pending.await?.into_iter().enumerate() {
            found.extend(from_log);
            self.with_watcher(|watcher| watcher.note_exits(node, exits));
        }
        found.extend(self.with_watcher(|watcher| watcher.take_seen())?);
        Ok(self.new_among(found))
    }

    pub(crate) async fn accepts_connections(&self, nodes: Range<usize>) -> Result<Readiness> {
        self.refuse_stopped().await?;
        for address in &self.addresses[nodes] {
            match tokio::time::timeout(STATUS_TIMEOUT, TcpStream::connect(address)).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Ok(Err(format!("{address}: {error}"))),
                Err(_) => return Ok(Err(format!("{address} does not answer"))),
            }
        }
        Ok(Ok(()))
    }

    /// Whether `node` is ready by the command of the description, or else accepts connections.
    pub(crate) async fn is_up(&self, node: usize) -> Result<Readiness> {
        self.refuse_stopped().await?;
        match &self.system.description.ready {
            Some(ready) => self.succeeds(node..node + 1, ready).await,
            None => self.accepts_connections(node..node + 1).await,
        }
    }

    /// Whether every node is ready by the command of the description, or else lets a client read.
    async fn serves(&self) -> Result<Readiness> {
        match &self.system.description.ready {
            Some(ready) => self.succeeds(0..self.addresses.len(), ready).await,
            None => Ok(self.lets_clients_read().await),
        }
    }

    /// Whether just one node leads, where a command says so: after a partition an old leader may not have noticed yet.
    async fn has_one_leader(&self) -> Result<Readiness> {
        let Some(leads) = &self.system.description.leads else { return Ok(Ok(())) };
        let mut leaders = Vec::new();
        for (node, name) in self.node_names().into_iter().enumerate() {
            if self.succeeds(node..node + 1, leads).await?.is_ok() {
                leaders.push(name);
            }
        }
        Ok(match leaders.len() {
            1 => Ok(()),
            0 => Err("no node leads".to_owned()),
            _ => Err(format!("{} lead at the same time", leaders.join(" and "))),
        })
    }

    /// Whether a command succeeds for each of these nodes. An error if it never will.
    async fn succeeds(&self, nodes: Range<usize>, line: &[String]) -> Result<Readiness> {
        let lines: Vec<(usize, CommandLine)> = nodes.map(|node| (node, self.line(node, line))).collect();
        self.blocking(move |processes| {
            let run = |(node, line): &(usize, CommandLine)| {
                line.run(processes.nodes[*node].host.as_ref(), CHECK_TIMEOUT).err()
            };
            match lines.iter().find_map(run) {
                None => Ok(Ok(())),
                Some(error) if is_missing(&error) => {
                    Err(Unhealthy(format!("{error}. Change this command in the description")).into())
                }
                Some(error) => Ok(Err(error.to_string())),
            }
        })
        .await
    }

    fn with_watcher<T>(&self, ask: impl FnOnce(&Watcher) -> T) -> T {
        let mut watcher = lock(&self.watcher);
        ask(watcher.get_or_insert_with(|| {
            let sources = (0..self.addresses.len()).map(|node| self.source(node)).collect();
            Watcher::start(&self.processes, &self.node_names(), sources, self.observes_clocks)
        }))
    }

    /// How `node` is asked for its status; `None` if it has none.
    fn source(&self, node: usize) -> Option<Box<dyn StatusSource>> {
        self.protocol_source(node).or_else(|| {
            let line = self.line(node, self.system.description.leads.as_ref()?);
            let host = Arc::clone(&self.processes.nodes[node].host);
            Some(Box::new(LeadsCommand { host, line, last: None }))
        })
    }

    fn protocol_source(&self, node: usize) -> Option<Box<dyn StatusSource>> {
        let protocol: &dyn Protocol = &**self.system.protocol.as_ref()?;
        protocol.status(&self.addresses[node], self.observer_address)
    }

    /// Asks all nodes at once, on new connections: what comes is of this moment. `None` if they have no status.
    async fn ask_all(&self, digest_at: Option<u64>) -> Option<Vec<Result<NodeStatus, String>>> {
        let mut asking = JoinSet::new();
        for node in 0..self.addresses.len() {
            let mut source = self.protocol_source(node)?;
            asking.spawn(async move { (node, source.status(digest_at, STATUS_TIMEOUT).await) });
        }
        let mut answers = vec![Err("not asked".to_owned()); self.addresses.len()];
        while let Some(joined) = asking.join_next().await {
            if let Ok((node, answer)) = joined {
                answers[node] = answer;
            }
        }
        Some(answers)
    }

    async fn refuse_stopped(&self) -> Result<()> {
        self.blocking(|processes| {
            (0..processes.nodes.len()).try_for_each(|node| processes.refuse_stopped(node))
        })
        .await
    }

    /// Leaves out what has been reported before. Ends of daemons may look alike; the watcher tells them apart.
    fn new_among(&self, observations: Vec<Observation>) -> Vec<Observation> {
        let mut reported = lock(&self.reported);
        let is_new = |observation: &Observation| {
            // Clocks may read the same again, and a node may lead again.
            matches!(
                observation,
                Observation::Exit { .. } | Observation::Clock { .. } | Observation::Primary { .. }
            ) || reported.insert(observation.clone())
        };
        observations.into_iter().filter(is_new).collect()
    }

    /// The digests of all nodes that answer at the highest index that all of these have applied.
    async fn final_digests(&self) -> Vec<Observation> {
        let answers = self.ask_all(None).await.unwrap_or_default();
        let Some(index) = answers.into_iter().flatten().map(|status| status.applied).min() else {
            return Vec::new();
        };
        let answers = self.ask_all(Some(index)).await.unwrap_or_default();
        let digests = answers
            .into_iter()
            .zip(self.node_names())
            .filter_map(|(answer, name)| Some(watcher::digest(&name, index, answer.ok()?.digest?)));
        digests.collect()
    }
}
