//! The calls that wait. Each has a deadline, after which it says what it has seen instead.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use labrys_faults::types::Trigger;
use regex::Regex;

use super::Session;
use super::protocol::{CallError, NodeState, Until};
use crate::faults::{Awaited, Happened};
use crate::under_test::CHECK_TIMEOUT;

/// The bounds of the pause between two looks, which is an eighth of the wait so far. A look may
/// start a process for each node.
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// The most that a wait takes once the run is stopping. It lets a fault end on a healthy cluster.
const STOPPING_TIMEOUT: Duration = Duration::from_secs(3);

/// How much of a log one read takes, and so the longest line that is searched whole.
const CHUNK_BYTES: u64 = 4 << 20;

/// How many of a log's last lines a timeout shows, and how much of each.
const SHOWN_LINES: usize = 5;
const SHOWN_CHARS: usize = 300;

/// What a look has found, or else what it has seen instead.
type Seen<T> = Result<Result<T, String>, CallError>;

impl Session<'_> {
    pub(super) fn wait(self, until: Until, within: Duration) -> Result<Option<String>, CallError> {
        let control = self.control;
        match until {
            Until::Leader { other_than, group } => {
                return self.await_leader(&other_than, group.as_deref(), within).map(Some);
            }
            Until::Log { node, pattern, since } => {
                return self.await_line(&node, &pattern, since, within).map(Some);
            }
            Until::Ready { node: name } => {
                let node = control.node(&name)?;
                self.poll(&format!("{name} to be ready"), within, || {
                    self.ensure_not_exited(node)?;
                    Ok(control.runtime.block_on(control.cluster.is_ready(node, CHECK_TIMEOUT))?)
                })?;
            }
            Until::Exit { node: name } => {
                let node = control.node(&name)?;
                self.poll(&format!("{name} to exit"), within, || {
                    Ok(match self.state_of(node)? {
                        NodeState::Down | NodeState::Absent => Ok(()),
                        NodeState::Running => Err("it is running".to_owned()),
                        NodeState::Paused => Err("it is paused".to_owned()),
                    })
                })?;
            }
            Until::Recovery => self.poll("the cluster to recover", within, || {
                Ok(control.runtime.block_on(control.cluster.has_recovered(CHECK_TIMEOUT))?)
            })?,
            Until::Event { event } => self.await_trigger(Trigger::After(event), within)?,
            Until::State { state } => self.await_trigger(Trigger::While(state), within)?,
        }
        Ok(None)
    }

    pub(super) fn has_recovered(self) -> bool {
        let recovery = self.control.cluster.has_recovered(CHECK_TIMEOUT);
        matches!(self.control.runtime.block_on(recovery), Ok(Ok(())))
    }

    /// Looks until something is found. `what` completes "waited for".
    fn poll<T>(
        self,
        what: &str,
        within: Duration,
        mut look: impl FnMut() -> Seen<T>,
    ) -> Result<T, CallError> {
        let began = Instant::now();
        loop {
            let seen = match look()? {
                Ok(found) => return Ok(found),
                Err(seen) => seen,
            };
            let waited = began.elapsed();
            if waited >= within || (self.control.stop.is_requested() && waited >= STOPPING_TIMEOUT)
            {
                let mut message =
                    format!("waited {:.1} s for {what}, but {seen}", waited.as_secs_f64());
                let faults = self.driver.active();
                if !faults.is_empty() {
                    message += &format!("\nActive faults: {}", faults.join("; "));
                }
                return Err(CallError::timeout(message));
            }
            crate::idle::end();
            std::thread::sleep((waited / 8).clamp(MIN_PAUSE, MAX_PAUSE).min(within - waited));
        }
    }

    /// Waits until nodes that were just started accept connections.
    pub(super) fn await_ports(self, nodes: &[usize]) -> Result<(), CallError> {
        self.poll(&self.start_of(nodes), self.control.timeout(None), || self.look_at_ports(nodes))
    }

    /// Like [`Session::await_ports`]. If no fault could keep the cluster from getting ready, waits
    /// for that too.
    pub(super) fn await_start(self, nodes: &[usize]) -> Result<(), CallError> {
        let control = self.control;
        let cluster = &control.cluster;
        if nodes.is_empty() {
            return Ok(());
        }
        self.poll(&self.start_of(nodes), control.timeout(None), || {
            if let Err(closed) = self.look_at_ports(nodes)? {
                return Ok(Err(closed));
            }
            let all = 0..cluster.node_names().len();
            let states: Result<Vec<_>, _> = all.map(|node| self.state_of(node)).collect();
            if self.driver.has_faults_beside(self.scope.within)
                || states?.contains(&NodeState::Down)
            {
                return Ok(Ok(()));
            }
            Ok(control.runtime.block_on(cluster.readiness(CHECK_TIMEOUT))?)
        })
    }

    fn start_of(self, nodes: &[usize]) -> String {
        let all = self.control.cluster.node_names();
        let names: Vec<&str> = nodes.iter().map(|node| all[*node].as_str()).collect();
        format!("{} to start", names.join(", "))
    }

    fn look_at_ports(self, nodes: &[usize]) -> Seen<()> {
        for &node in nodes {
            self.ensure_not_exited(node)?;
            if let Err(closed) = self.control.runtime.block_on(self.control.cluster.listens(node)) {
                return Ok(Err(closed));
            }
        }
        Ok(Ok(()))
    }

    /// Fails if a node is down, and neither the end of a fault nor its policy will start it.
    fn ensure_not_exited(self, node: usize) -> Result<(), CallError> {
        let cluster = &self.control.cluster;
        let name = &cluster.node_names()[node];
        let stays_down = || {
            Ok::<_, CallError>(
                !self.driver.held_down().contains(name)
                    && self.state_of(node)? == NodeState::Down
                    && !self.driver.held_down().contains(name),
            )
        };
        if cluster.daemon_spec(node).may_exit || !stays_down()? {
            return Ok(());
        }
        let length = cluster.log_length(node)?;
        let from = length.saturating_sub(CHUNK_BYTES);
        let mut tail = Tail::default();
        String::from_utf8_lossy(&cluster.read_log(node, from, length - from)?)
            .lines()
            .for_each(|line| tail.push(line));
        Err(CallError::failed(format!("{name} has exited, and {}", tail.describe())))
    }

    pub(super) fn leaders(self) -> Result<Vec<String>, CallError> {
        let (claims, _) = self.ask_who_leads(|_| true)?;
        Ok(claims.into_iter().map(|(name, _)| name).collect())
    }

    /// Asks the running nodes among the candidates. Returns those that claim to lead with their
    /// terms, newest first, and a few words on each of the others.
    fn ask_who_leads(
        self,
        is_candidate: impl Fn(usize) -> bool,
    ) -> Result<(Vec<(String, u64)>, Vec<String>), CallError> {
        let cluster = &self.control.cluster;
        if !cluster.system.knows_leaders() {
            return Err(CallError::refused(cluster.system.why_no_leaders()));
        }
        let names = cluster.node_names();
        let mut asked = Vec::new();
        let mut others = Vec::new();
        for node in (0..names.len()).filter(|node| is_candidate(*node)) {
            match self.state_of(node)? {
                NodeState::Running => asked.push(node),
                NodeState::Paused => others.push(format!("{} is paused", names[node])),
                NodeState::Down => others.push(format!("{} is down", names[node])),
                NodeState::Absent => {}
            }
        }
        let mut claims = Vec::new();
        for (node, status) in self.control.runtime.block_on(cluster.ask_statuses(&asked))? {
            let name = names[node].clone();
            match status {
                Ok(status) if status.leads() => claims.push((name, status.term)),
                Ok(_) => others.push(format!("{name} does not lead")),
                Err(error) => others.push(format!("{name} does not answer ({error})")),
            }
        }
        claims.sort_by_key(|(_, term)| std::cmp::Reverse(*term));
        Ok((claims, others))
    }

    fn await_leader(
        self,
        other_than: &[String],
        group: Option<&str>,
        within: Duration,
    ) -> Result<String, CallError> {
        let excluded = self.control.nodes(other_than)?;
        let members = self.control.cluster.led_group(group).map_err(CallError::refused)?;
        let mut what = "a leader".to_owned();
        if !other_than.is_empty() {
            what += &format!(" other than {}", other_than.join(", "));
        }
        self.poll(&what, within, || {
            let (claims, others) =
                self.ask_who_leads(|node| members.contains(&node) && !excluded.contains(&node))?;
            Ok(match &claims[..] {
                [] => Err(others.join(", ")),
                [(one, term), (other, next), ..] if term == next => {
                    Err(format!("both {one} and {other} claim to lead"))
                }
                [(leader, _), ..] => Ok(leader.clone()),
            })
        })
    }

    fn await_line(
        self,
        name: &str,
        pattern: &str,
        mut position: u64,
        within: Duration,
    ) -> Result<String, CallError> {
        self.check_is_ours("read a node's log")?;
        let node = self.control.node(name)?;
        let regex = Regex::new(pattern).map_err(CallError::refused)?;
        let mut tail = Tail::default();
        self.poll(&format!("{name} to log `{pattern}`"), within, || {
            let deadline = Instant::now() + within;
            loop {
                let bytes = self.control.cluster.read_log(node, position, CHUNK_BYTES)?;
                let is_full = bytes.len() as u64 == CHUNK_BYTES;
                for line in String::from_utf8_lossy(&bytes).lines() {
                    if regex.is_match(line) {
                        return Ok(Ok(line.to_owned()));
                    }
                }
                // An incomplete line is searched again, unless it fills the chunk.
                let complete = match bytes.iter().rposition(|byte| *byte == b'\n') {
                    Some(newline) => newline + 1,
                    None if is_full => bytes.len(),
                    None => 0,
                };
                String::from_utf8_lossy(&bytes[..complete])
                    .lines()
                    .for_each(|line| tail.push(line));
                position += complete as u64;
                if !is_full || Instant::now() >= deadline {
                    return Ok(Err(tail.describe()));
                }
            }
        })
    }

    fn await_trigger(self, trigger: Trigger, within: Duration) -> Result<(), CallError> {
        let cluster = &self.control.cluster;
        cluster.system.check_trigger(&trigger).map_err(CallError::refused)?;
        if trigger.counts_operations() && self.control.config.workload == labrys_config::NO_WORKLOAD
        {
            return Err(CallError::refused("this run has no operations. Give it a `workload`"));
        }
        let what = match &trigger {
            Trigger::After(event) => format!("`{event}`"),
            Trigger::While(condition) => format!("`{condition}`"),
        };
        if trigger.depends_on_leaders() {
            cluster.find_recent_leaders();
        }
        let since = match trigger {
            Trigger::After(_) => (self.happened(), cluster.signals()),
            Trigger::While(_) => Default::default(),
        };
        let mut awaited = Awaited::since(trigger, since);
        self.poll(&what, within, || {
            if awaited.trigger.depends_on_leaders() {
                cluster.watch_leaders();
            }
            Ok(awaited.check(&self.happened(), &cluster.signals()))
        })
    }

    fn happened(self) -> Happened {
        let [ok, fail, info] =
            self.control.counters.get().map_or([0; 3], |counters| counters.now());
        Happened { completed: ok + fail + info, not_ok: fail + info, ..self.driver.happened() }
    }
}

/// The last lines of a log.
#[derive(Default)]
struct Tail(VecDeque<String>);

impl Tail {
    fn push(&mut self, line: &str) {
        if self.0.len() == SHOWN_LINES {
            self.0.pop_front();
        }
        self.0.push_back(line.chars().take(SHOWN_CHARS).collect());
    }

    fn describe(&self) -> String {
        if self.0.is_empty() {
            return "it has logged nothing".to_owned();
        }
        self.0.iter().fold("its last lines are:".to_owned(), |text, line| text + "\n    " + line)
    }
}
