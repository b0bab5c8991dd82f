//! [`Leads`]: asks the nodes the description's `leads`, but only when someone needs the answer. It
//! usually starts a process, which costs more than an idle node does in half a second.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_testbed::process::lock;
use tokio::runtime::Handle;

use super::commands::HealthCheck;
use super::{CHECK_TIMEOUT, Readiness};
use crate::under_test::roles::Sample;
use crate::under_test::watcher::{LeaderRecorder, MAX_STATUS_AGE};

/// How often the nodes are asked while they are watched. A longer time starts fewer processes, but
/// notices a new leader later.
pub(super) const INTERVAL: Duration = Duration::from_millis(500);

/// The timeout until `leads` has succeeded once. Generous, because its duration is not known yet.
const FIRST_TIMEOUT: Duration = Duration::from_secs(10);

/// A node is taken to hang once it needs this many times as long as the last leader did.
const SLOWNESS: u32 = 4;

/// The least time that a silent node gets once its group has a leader. A fault is that late.
const PATIENCE_WITH_LEADER: Duration = Duration::from_millis(50);

/// The same while its group has none.
const PATIENCE_WITHOUT_LEADER: Duration = Duration::from_millis(500);

/// A node that has a `leads`.
pub(super) struct Candidate {
    /// Identifies its group.
    pub group: usize,
    pub question: HealthCheck,
    pub runtime: Handle,
}

/// What is known of a candidate.
#[derive(Clone, Copy, Default)]
struct Known {
    /// Its newest answer. A timeout is none: a leader that hangs has not stepped down.
    last: Option<Sample>,
    /// When a question to it last ended, with or without an answer.
    ended_at: Option<Instant>,
    /// The number of questions to it that are in flight.
    pending: u32,
    /// When it was first asked after a break, until that has ended.
    catching_up_since: Option<Instant>,
}

impl Known {
    fn is_older_than(&self, age: Duration) -> bool {
        self.ended_at.is_none_or(|at| at.elapsed() >= age)
    }

    fn claim(&self) -> Option<Sample> {
        self.last.filter(|sample| sample.leads)
    }
}

pub(super) struct Leads {
    candidates: BTreeMap<usize, Candidate>,
    known: Mutex<BTreeMap<usize, Known>>,
    /// How long `leads` took when it last succeeded.
    usual: Mutex<Option<Duration>>,
    /// Gets each answer, once the cluster is observed.
    recorder: OnceLock<LeaderRecorder>,
}

impl Leads {
    pub fn new(candidates: BTreeMap<usize, Candidate>) -> Leads {
        let known = candidates.keys().map(|node| (*node, Known::default())).collect();
        Leads {
            candidates,
            known: Mutex::new(known),
            usual: Mutex::default(),
            recorder: OnceLock::new(),
        }
    }

    /// Passes all further answers to `recorder`, and asks for the first ones.
    pub fn begin_recording(self: &Arc<Self>, recorder: LeaderRecorder) {
        self.recorder.get_or_init(|| recorder);
        self.candidates.keys().for_each(|node| self.begin_asking(*node, None));
    }

    /// Returns the candidates that have not been asked for `age`.
    pub fn older_than(&self, age: Duration) -> Vec<usize> {
        let known = lock(&self.known);
        known.iter().filter(|(_, known)| known.is_older_than(age)).map(|(node, _)| *node).collect()
    }

    /// Asks a candidate, and notes its answer. Fails if the program of the command is missing.
    pub async fn ask(&self, node: usize, timeout: Duration) -> Result<Readiness> {
        let asked = Instant::now();
        let answer = self.candidates[&node].question.clone().ask(timeout).await;
        let answered = Instant::now();
        let leads = matches!(answer, Ok(Ok(())));
        if leads {
            *lock(&self.usual) = Some(answered - asked);
        }
        let mut all = lock(&self.known);
        let known = all.entry(node).or_default();
        known.ended_at = Some(answered);
        known.catching_up_since = None;
        let has_timed_out = !leads && answered - asked >= timeout;
        let is_overtaken = known.last.is_some_and(|last| last.asked > asked);
        if !has_timed_out && !is_overtaken {
            let sample = Sample { asked, answered, leads, term: 0 };
            known.last = Some(sample);
            if let Some(recorder) = self.recorder.get() {
                recorder.record(node, sample);
            }
        }
        answer
    }

    /// Asks a candidate in the background, and then sends its index.
    fn begin_asking(self: &Arc<Self>, node: usize, ended: Option<Sender<usize>>) {
        lock(&self.known).entry(node).and_modify(|known| {
            known.pending += 1;
            if known.is_older_than(MAX_STATUS_AGE) {
                known.catching_up_since.get_or_insert_with(Instant::now);
            }
        });
        let leads = Arc::clone(self);
        self.candidates[&node].runtime.spawn(async move {
            // A missing program was reported at the start. Now it only means that no node leads.
            let _ = leads.ask(node, leads.patience(CHECK_TIMEOUT)).await;
            lock(&leads.known).entry(node).and_modify(|known| known.pending -= 1);
            if let Some(ended) = ended {
                // The receiver may have lost its patience.
                let _ = ended.send(node);
            }
        });
    }

    /// Returns how long to wait for an answer. On a busy machine, an interpreter may not even start
    /// within the `least` time.
    fn patience(&self, least: Duration) -> Duration {
        lock(&self.usual).map_or(FIRST_TIMEOUT, |usual| least.max(usual * SLOWNESS))
    }

    /// Keeps the answers fresh, for as long as it is called at least every [`INTERVAL`]. Returns
    /// whether they are fresh already. Does not block.
    pub fn watch(self: &Arc<Self>) -> bool {
        for node in self.older_than(INTERVAL) {
            if lock(&self.known)[&node].pending == 0 {
                self.begin_asking(node, None);
            }
        }
        let patience = self.patience(PATIENCE_WITHOUT_LEADER);
        let known = lock(&self.known);
        known.values().filter_map(|known| known.catching_up_since).all(|at| at.elapsed() > patience)
    }

    /// Asks `nodes`, and blocks until they have answered or seem to hang, but at most for `limit`.
    pub fn find(self: &Arc<Self>, nodes: &[usize], limit: Duration) {
        let began = Instant::now();
        let (sender, ended) = mpsc::channel();
        for &node in nodes {
            self.begin_asking(node, Some(sender.clone()));
        }
        let mut silent: BTreeSet<usize> = nodes.iter().copied().collect();
        while !silent.is_empty() {
            let are_led = silent.iter().all(|node| self.is_led(*node, &silent));
            let least = if are_led { PATIENCE_WITH_LEADER } else { PATIENCE_WITHOUT_LEADER };
            let left = self.patience(least).min(limit).saturating_sub(began.elapsed());
            let Ok(node) = ended.recv_timeout(left) else { return };
            silent.remove(&node);
        }
    }

    /// Returns whether the group of a `silent` node has a leader without its answer: another one
    /// that has answered, or itself, if it has led before and all others have answered.
    fn is_led(&self, node: usize, silent: &BTreeSet<usize>) -> bool {
        let is_peer = |other: &usize| *other != node && self.group(*other) == self.group(node);
        let leaders = self.leaders();
        leaders.iter().any(|leader| is_peer(leader) && !silent.contains(leader))
            || (leaders.contains(&node) && !silent.iter().any(is_peer))
    }

    /// Returns the nodes whose last answer was that they lead, without those that have been silent
    /// while another of their group has said so.
    pub fn leaders(&self) -> Vec<usize> {
        let claims = self.claims();
        let is_superseded = |node: usize, claim: &Sample| {
            claims.iter().any(|(other, later)| {
                *other != node
                    && self.group(*other) == self.group(node)
                    && later.asked.saturating_duration_since(claim.answered) > MAX_STATUS_AGE
            })
        };
        let current = claims.iter().filter(|(node, claim)| !is_superseded(*node, claim));
        current.map(|(node, _)| *node).collect()
    }

    /// Returns a node that leads and still answers. The nodes must be [watched](Leads::watch).
    pub fn responsive_leader(&self) -> Option<usize> {
        let max_age = INTERVAL + self.patience(PATIENCE_WITHOUT_LEADER);
        let fresh =
            self.claims().into_iter().find(|(_, claim)| claim.answered.elapsed() <= max_age);
        fresh.map(|(node, _)| node)
    }

    fn claims(&self) -> Vec<(usize, Sample)> {
        let known = lock(&self.known);
        known.iter().filter_map(|(node, known)| Some((*node, known.claim()?))).collect()
    }

    fn group(&self, node: usize) -> usize {
        self.candidates[&node].group
    }
}

#[cfg(test)]
mod tests {
    use labrys_testbed::LocalHost;

    use super::super::CommandLine;
    use super::*;

    #[tokio::test]
    async fn a_leader_that_hangs_leads_until_another_one_does() {
        const LONG: Duration = Duration::from_secs(60);
        let root = tempfile::tempdir().expect("a directory");
        let host = LocalHost::of_this_machine("n1", [127, 0, 0, 1].into(), root.path());
        let host = Arc::new(host.expect("a host"));
        let script = |node: usize| root.path().join(node.to_string());
        let candidate = |node: usize| {
            let words = vec!["sh".to_owned(), script(node).display().to_string()];
            let line = CommandLine { words, directory: "/".to_owned(), programs: String::new() };
            let question = HealthCheck::Command(host.clone(), line);
            (node, Candidate { group: node / 2, question, runtime: Handle::current() })
        };
        let leads = Leads::new((0..3).map(candidate).collect());
        let leaders_after = async |node: usize, text: &str, timeout: Duration| {
            std::fs::write(script(node), text).expect("written");
            drop(leads.ask(node, timeout).await.expect("`sh` exists"));
            leads.leaders()
        };
        assert_eq!(leaders_after(0, "true", LONG).await, [0]);
        assert_eq!(leaders_after(0, "exec sleep 999", Duration::from_millis(1)).await, [0]);
        lock(&leads.known).entry(0).and_modify(|known| {
            known.last.as_mut().expect("it has answered").answered -= 2 * MAX_STATUS_AGE;
        });
        assert_eq!(leaders_after(2, "true", LONG).await, [0, 2], "that is another group");
        assert_eq!(leaders_after(1, "true", LONG).await, [1, 2]);
        assert_eq!(leaders_after(0, "true", LONG).await, [0, 1, 2]);
        assert_eq!(leaders_after(1, "false", LONG).await, [0, 2]);
    }
}
