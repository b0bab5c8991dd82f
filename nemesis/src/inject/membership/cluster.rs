//! Observes a cluster's membership and drives it towards a goal, one step at a time.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use labrys_faults::types::{ActiveFault, Effect, Family};
use labrys_host::{CommandLine, DaemonSpec, MembershipCommands};
use labrys_sort::SharedSort as _;

use super::steps::{self, Change, Members, MembershipStep, Standing};
use crate::inject::application::run;
use crate::inject::injector::{Node, StepError, StepResult};
use crate::inject::journal::Entry;
use crate::inject::resource::is_suspended;
use crate::inject::restart::empty;
use crate::inject::state::{RunState, lock};
use crate::poll::{Timeouts, machine_us};

pub(super) struct Cluster<'a> {
    /// The coordinating node.
    node: &'a Node<'a>,
    nodes: BTreeMap<&'a str, &'a MembershipCommands>,
    timeouts: Timeouts,
    /// The member lists that leaders have reported, oldest first.
    reported: RefCell<Vec<Members>>,
    /// Member ids of the processes that `start_as_member` has started, by node.
    started: RefCell<BTreeMap<String, u64>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangeMode {
    /// Only observe; change nothing.
    Observe,
    /// One change at a time, with a joint configuration only where necessary.
    SingleStep,
    /// Always use joint configurations.
    Joint,
    /// Send the first removals concurrently to every node that claims to be leader, and then
    /// continue as in `SingleStep`.
    Concurrent,
}

/// Each poll starts a process on every node. Faster polling would starve the cluster of CPU time.
const POLL_INTERVAL_MS: u64 = 10;

/// In the simulator those processes take no virtual time, so only the interval limits their number.
const SIMULATED_POLL_INTERVAL_MS: u64 = 100;

const NO_LEADER: &str = "no node claims to be leader";

impl<'a> Cluster<'a> {
    pub fn new(node: &'a Node<'_>) -> Cluster<'a> {
        let daemons =
            node.run.daemons.iter().filter(|(name, _)| node.run.hosts.contains_key(*name));
        let nodes = daemons.filter_map(|(name, daemon)| {
            Some((name.as_str(), daemon.commands.as_ref()?.membership.as_deref()?))
        });
        // Use a shorter timeout while faults of other families are active. Those faults may be what
        // blocks the change, and they cannot be undone until this wait is over.
        let mut others = node.run.active_except(node.fault_id());
        let has_other_faults = others.any(|other| other.resolved.family() != Family::Membership);
        let settle_ms = node.run.timeouts.settle_ms / if has_other_faults { 10 } else { 2 };
        let poll_ms = if labrys_simulator::control::is_inside() {
            SIMULATED_POLL_INTERVAL_MS
        } else {
            POLL_INTERVAL_MS
        };
        let timeouts = Timeouts { settle_ms, poll_ms, ..node.run.timeouts };
        Cluster {
            node,
            nodes: nodes.collect(),
            timeouts,
            reported: RefCell::default(),
            started: RefCell::default(),
        }
    }

    pub fn commands(&self, node: &str) -> Result<&'a MembershipCommands, StepError> {
        let commands = self.nodes.get(node).copied();
        Ok(commands
            .ok_or_else(|| format!("the system does not define membership commands for {node}"))?)
    }

    /// Takes steps until the nodes in `wanted` have their roles. Other nodes are left unchanged.
    ///
    /// # Errors
    /// The roles were not reached in time. The error describes the change that is missing.
    pub fn settle(&self, wanted: &BTreeMap<String, Standing>, mut mode: ChangeMode) -> StepResult {
        // Each round of steps has a short timeout. Start another round as long as the last one made
        // progress, up to this deadline.
        let ends_us = machine_us() + self.node.run.timeouts.settle_ms / 2 * 1_000;
        loop {
            let mut has_progressed = false;
            let settled = self.take_steps(wanted, &mut mode, &mut has_progressed);
            if settled.is_ok() || !has_progressed || machine_us() >= ends_us {
                return settled;
            }
        }
    }

    fn take_steps(
        &self,
        wanted: &BTreeMap<String, Standing>,
        mode: &mut ChangeMode,
        has_progressed: &mut bool,
    ) -> StepResult {
        let mut missing = String::new();
        let settled = self.timeouts.wait_for(|| {
            let lists = self.lists();
            let leaders = self.leaders(&lists);
            let Some((leader, members)) = leaders.first() else {
                NO_LEADER.clone_into(&mut missing);
                return Ok::<_, StepError>(None);
            };
            self.reported.borrow_mut().push(members.clone());
            let step =
                steps::next(members, &self.seen(members, wanted)).unless_newer(members, &lists);
            missing = step.missing();
            let taken = match &step {
                MembershipStep::Settled => return Ok(Some(())),
                MembershipStep::Wait(_) => Ok(()),
                _ if *mode == ChangeMode::Observe => Ok(()),
                MembershipStep::Change(change) if *mode == ChangeMode::Concurrent => {
                    *mode = ChangeMode::SingleStep;
                    self.send_to_all_leaders(&leaders, change)
                }
                step => self
                    .take(leader, step, *mode == ChangeMode::Joint)
                    .map(|()| *has_progressed = true),
            };
            if let Err(problem) = taken {
                missing = problem.to_string();
            }
            Ok(None)
        })?;
        Ok(settled.ok_or(missing)?)
    }

    /// Records the role changes of the fault's nodes between the first and the last member list.
    pub fn record_changes(&self) {
        let reported = self.reported.borrow();
        let (Some(first), Some(last)) = (reported.first(), reported.last()) else { return };
        for name in self.node.fault.resolved.nodes() {
            let describe = |members: &Members| {
                let member = members.member_at(
                    self.nodes.get(name).map_or("", |commands| commands.address.as_str()),
                );
                member.map_or_else(
                    || "no member".to_owned(),
                    |member| format!("{} {}", member.role, member.id),
                )
            };
            let before = describe(first);
            let after = describe(last);
            if before != after {
                self.node.record_on(name, Effect::MemberChanged { before, after });
            }
        }
    }

    /// Transfers leadership to the fault's node, or away from it if it is the leader.
    pub fn transfer(&self) -> Result<Effect, StepError> {
        let pending = |detail: &str| Ok(Effect::MembershipPending { detail: detail.to_owned() });
        let leaders = self.leaders(&self.lists());
        let mut leading: BTreeSet<String> =
            leaders.iter().map(|(leader, _)| leader.clone()).collect();
        let Some((from, members)) = leaders.into_iter().next() else { return pending(NO_LEADER) };
        let target = members.member_at(&self.commands(self.node.name)?.address);
        let voters = members.members.iter().filter(|member| member.role == "voter");
        let Some(next) = target.into_iter().chain(voters).find(|member| member.id != members.node)
        else {
            return pending("no other node can lead");
        };
        let line = self.commands(&from)?.transfer.filled(&[("id", &next.id.to_string())]);
        let transferred = run_on(self.node.run, &from, &line);
        // Look for a new leader even if the command failed. Deposed leaders may still claim to
        // lead, so only a new claim counts.
        let seen_leader = || {
            let leaders =
                self.leaders(&self.lists()).into_iter().map(|(leader, _)| leader).collect();
            Ok::<_, StepError>(steps::new_among(&mut leading, leaders))
        };
        match (self.timeouts.wait_for(seen_leader)?, transferred) {
            (Some(to), _) => Ok(Effect::LeadershipMoved { from, to }),
            (None, Err(problem)) => pending(&problem.to_string()),
            (None, Ok(_)) => pending("no other node became leader"),
        }
    }

    /// Returns the member list of each node that responds.
    fn lists(&self) -> Vec<Members> {
        let run = self.node.run;
        let fault = self.node.fault;
        let list = |name: &str, commands: &MembershipCommands| {
            serde_json::from_slice(query((run, fault), name, &commands.list)?.as_bytes()).ok()
        };
        std::thread::scope(|threads| {
            let queries = self
                .nodes
                .iter()
                .map(|(name, commands)| threads.spawn(move || list(name, commands)));
            let queries: Vec<_> = queries.collect();
            queries.into_iter().filter_map(|thread| thread.join().ok().flatten()).collect()
        })
    }

    /// Returns the nodes that claim to be leader, with their member lists. Committed lists come
    /// first, and among those the newest.
    fn leaders(&self, lists: &[Members]) -> Vec<(String, Members)> {
        // A follower may forward its leader's response, so the same leader can appear several
        // times. Duplicates are removed below.
        let leader_lists = lists.iter().filter(|members| members.leader == Some(members.node));
        let named =
            leader_lists.filter_map(|members| Some((self.name_of(members)?, members.clone())));
        let mut leaders: Vec<(String, Members)> = named.collect();
        leaders.shared_sort_by_key(|(_, members)| Reverse((members.committed, members.index)));
        let mut seen = BTreeSet::new();
        leaders.retain(|(name, _)| seen.insert(name.clone()));
        leaders
    }

    /// Returns the name of the node that reported this list.
    fn name_of(&self, members: &Members) -> Option<String> {
        let member = members.members.iter().find(|member| member.id == members.node)?;
        let node = self.nodes.iter().find(|(_, commands)| commands.address == member.address);
        node.map(|(name, _)| (*name).to_owned())
    }

    /// Describes the nodes in `wanted` in the form that `steps::next` needs. The nodes that must be
    /// added or promoted are asked for their member id.
    fn seen(
        &self,
        members: &Members,
        wanted: &BTreeMap<String, Standing>,
    ) -> BTreeMap<String, steps::Node> {
        let node = |(name, commands): (&&str, &&MembershipCommands)| {
            let wanted = *wanted.get(*name)?;
            let needs_promotion = members.role_at(&commands.address) < wanted;
            let reported =
                || query((self.node.run, self.node.fault), name, &commands.identify.command);
            let reported = needs_promotion.then(reported).flatten();
            let reported =
                reported.and_then(|reported| commands.identify.find(&reported)?.parse().ok());
            // A process that was just started does not respond yet.
            let identity = reported.or_else(|| self.started.borrow().get(*name).copied());
            Some((
                (*name).to_owned(),
                steps::Node { address: commands.address.clone(), wanted, identity },
            ))
        };
        self.nodes.iter().filter_map(node).collect()
    }

    fn take(&self, leader: &str, step: &MembershipStep, joint: bool) -> StepResult {
        let commands = self.commands(leader)?;
        let line = match step {
            MembershipStep::Settled | MembershipStep::Wait(_) => return Ok(()),
            MembershipStep::Start { node, id } => return self.start_as_member(node, *id),
            MembershipStep::Add { node, id } => {
                let address = &self.commands(node)?.address;
                commands.add.filled(&[("id", &id.to_string()), ("member-address", address)])
            }
            MembershipStep::Change(change) => line(commands, change, joint),
        };
        run_on(self.node.run, leader, &line).map(drop)
    }

    /// Sends every removal to every claimed leader concurrently. A correct cluster serializes them.
    fn send_to_all_leaders(&self, leaders: &[(String, Members)], change: &Change) -> StepResult {
        let run = self.node.run;
        std::thread::scope(|threads| {
            for (leader, _) in leaders {
                for id in &change.remove {
                    let change = Change { remove: vec![*id], ..Change::default() };
                    let line = line(self.commands(leader)?, &change, false);
                    // The next poll shows the outcome.
                    threads.spawn(move || run_on(run, leader, &line));
                }
            }
            Ok(())
        })
    }

    /// Kills a node, wipes its data, and restarts it as a new member that waits to be added.
    fn start_as_member(&self, name: &str, id: u64) -> StepResult {
        let node = Node::new(self.node.run, self.node.fault, name)?;
        let commands = self.commands(name)?;
        if node.is_held_down() {
            return Err(format!("{name} is kept stopped by another fault").into());
        }
        let data = node.daemon()?.data_directory.clone();
        let data = data.ok_or("the daemon's data directory is unknown")?;
        node.kill()?;
        empty(node.host, &data)?;
        // Otherwise a power cut could bring the removed member's data back.
        node.host.run("sync", &["--", &data.to_string_lossy()])?;
        let args = CommandLine(commands.joiner_args.clone()).filled(&[("id", &id.to_string())]).0;
        let previous = node.daemon()?.clone();
        let program = commands.joiner_program.clone().unwrap_or(previous.program);
        let daemon = DaemonSpec { program, args, ..previous };
        // Journal first: any later restart must use the new member's arguments.
        let daemons = BTreeMap::from([(name.to_owned(), daemon.clone())]);
        let mut journal = lock(&node.run.journal);
        journal.append(&Entry::Daemons { daemons })?;
        self.started.borrow_mut().insert(name.to_owned(), id);
        self.node.set_daemon_spec(name, daemon.clone());
        node.host.start_daemon(&daemon)?;
        Ok(())
    }
}

fn run_on(state: &RunState, node: &str, line: &CommandLine) -> Result<String, StepError> {
    Ok(run(state.host(node)?, line)?)
}

/// Runs a command on a node whose daemon is running or merely throttled.
fn query(
    (state, fault): (&RunState, &ActiveFault),
    node: &str,
    line: &CommandLine,
) -> Option<String> {
    let node = Node::new(state, fault, node).ok()?;
    let daemon = node.live_daemon().ok()??;
    (!is_suspended(&node, daemon)).then(|| run(node.host, line).ok())?
}

/// Returns the command for a change: a single-step one if possible, unless `joint` is set.
fn line(commands: &MembershipCommands, change: &Change, joint: bool) -> CommandLine {
    let single_step = match (&change.promote[..], &change.remove[..], &change.demote[..]) {
        ([id], [], []) => Some((&commands.promote, id)),
        ([], [id], []) => Some((&commands.remove, id)),
        _ => None,
    };
    if let Some((line, id)) = single_step
        && !joint
    {
        return line.filled(&[("id", &id.to_string())]);
    }
    let parts = [
        ("{promoted}", &change.promote),
        ("{removed}", &change.remove),
        ("{demoted}", &change.demote),
    ];
    let list = |ids: &[u64]| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let mut words = commands.joint.0.clone();
    for (placeholder, ids) in parts {
        if ids.is_empty() {
            words.retain(|word| !word.contains(placeholder));
        }
        for word in &mut words {
            *word = word.replace(placeholder, &list(ids));
        }
    }
    CommandLine(words)
}

#[cfg(test)]
mod tests {
    use labrys_faults::types::{Fault, Limit, LimitMechanism, ResourceFault};
    use labrys_host::{Host, Signal};

    use super::*;
    use crate::fake::{as_hosts, fake_host, observed_fault};
    use crate::inject::journal::Journal;

    #[test]
    fn throttled_nodes_are_queried_and_suspended_ones_are_not() {
        let host = fake_host(1);
        let process = host.daemon().unwrap().unwrap();
        let target = || vec!["n1".to_owned()];
        let pause =
            observed_fault(Fault::Pause { target: target() }, Effect::ProcessStopped { process });
        let place = "/var/store/processor.json".to_owned();
        let limit = Limit { process, by: LimitMechanism::Signals, place, back_to: None };
        let throttle = Fault::Resource { target: target(), fault: ResourceFault::CpuPercent(5) };
        let throttle = observed_fault(throttle, Effect::LimitPlanned(limit));
        let is_queried = |others: &[&ActiveFault]| {
            let directory = tempfile::tempdir().unwrap();
            let tag = "cluster".parse().unwrap();
            let journal = directory.path().join("journal.jsonl");
            let (journal, mut state) =
                Journal::open(&journal, &tag, &serde_json::Value::Null).unwrap();
            state.outstanding = (1..).zip(others.iter().map(|other| (*other).clone())).collect();
            let run = RunState::new(
                tag,
                as_hosts(std::slice::from_ref(&host)),
                Timeouts::default(),
                (journal, state),
            );
            let line = CommandLine(["count", "look"].map(str::to_owned).to_vec());
            query((&run, &pause), "n1", &line).is_some()
        };
        assert!(is_queried(&[]));
        host.signal(process, Signal::Stop).unwrap();
        assert!(!is_queried(&[]), "the daemon is stopped indefinitely");
        assert!(is_queried(&[&throttle]), "the daemon is only throttled");
        assert!(!is_queried(&[&throttle, &pause]), "a paused daemon is not queried");
        host.crash();
        assert!(!is_queried(&[&throttle]));
    }
}
