//! The calls that list, start and remove nodes, run commands beside them, and read their logs.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use labrys_faults::types::{Family, Fault, RestartData, Target};
use labrys_host::{DaemonSpec, HostError, ProcessState};
use labrys_testbed::process::lock;

use super::protocol::{CallError, CallErrorKind, LogPart, Node, NodeState, Start};
use super::{Control, Session};
use crate::under_test::{Excuse, Excused};

/// The most of a log that one call returns.
const MAX_LOG_BYTES: u64 = 16 << 20;

impl Session<'_> {
    pub(super) fn list_nodes(self) -> Result<Vec<Node>, CallError> {
        let cluster = &self.control.cluster;
        let describe = |(node, name): (usize, String)| {
            let spec = cluster.daemon_spec(node);
            let variables = cluster.variables(node).texts().into_iter();
            let variables: BTreeMap<String, String> =
                variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            Ok(Node {
                name,
                host: variables["address"].clone(),
                port: spec.port.unwrap_or(0),
                address: cluster.client_address(node),
                role: variables["role"].clone(),
                group: variables["group"].clone(),
                state: self.state_of(node)?,
                data: cluster.data_directory(node).to_owned(),
                command: [spec.program.display().to_string()]
                    .into_iter()
                    .chain(spec.args)
                    .collect(),
                variables,
            })
        };
        cluster.node_names().into_iter().enumerate().map(describe).collect()
    }

    pub(super) fn state_of(self, node: usize) -> Result<NodeState, CallError> {
        let cluster = &self.control.cluster;
        if !cluster.is_present(node) {
            return Ok(NodeState::Absent);
        }
        if !self.control.config.capabilities().starts_nodes {
            // Only the agents see the processes of an attached cluster.
            let name = &cluster.node_names()[node];
            return Ok(if self.driver.held_down().contains(name) {
                NodeState::Down
            } else if self.driver.paused().contains(name) {
                NodeState::Paused
            } else {
                NodeState::Running
            });
        }
        Ok(match cluster.process_state(node)? {
            ProcessState::Running => NodeState::Running,
            ProcessState::Stopped => NodeState::Paused,
            ProcessState::Gone => NodeState::Down,
        })
    }

    pub(super) fn start(self, start: &Start) -> Result<(), CallError> {
        let cluster = &self.control.cluster;
        start.register_secrets().map_err(CallError::refused)?;
        let nodes = self.control.nodes(&start.nodes)?;
        for (&node, name) in nodes.iter().zip(&start.nodes) {
            if let Some(spec) = self.changed_spec(node, start)? {
                let is_up = matches!(self.state_of(node)?, NodeState::Running | NodeState::Paused);
                // A retry may repeat a start that has worked.
                if is_up && spec != cluster.daemon_spec(node) {
                    let problem = format!("{name} is running. Stop it before you change its start");
                    return Err(CallError::refused(problem));
                }
                let described = cluster.described_spec(node);
                let is_changed = (&spec.program, &spec.args, &spec.env)
                    != (&described.program, &described.args, &described.env);
                if is_changed
                    && start.wait.unwrap_or(true)
                    && let Entry::Vacant(place) = lock(&self.scope.unproven_starts).entry(node)
                {
                    let excuse = self.excuse(node, Excused::ChangedStart)?;
                    place.insert((cluster.daemon_spec(node), excuse));
                }
                self.set_spec(node, spec)?;
            }
        }
        if start.other_version {
            self.switch_version(&start.nodes)?;
        }
        self.release(&start.nodes)?;
        for (&node, name) in nodes.iter().zip(&start.nodes) {
            match self.state_of(node)? {
                NodeState::Absent => self.step("add", name, || {
                    self.control.runtime.block_on(cluster.set_up_once(node))?;
                    self.set_spec(
                        node,
                        DaemonSpec { is_absent: false, ..cluster.daemon_spec(node) },
                    )?;
                    cluster.start_if_down(node)
                })?,
                // The end of the fault that holds a node down starts it.
                NodeState::Down if !self.driver.held_down().contains(name) => {
                    self.step("start", name, || cluster.start_if_down(node))?;
                }
                NodeState::Down | NodeState::Running | NodeState::Paused => {}
            }
        }
        if start.wait.unwrap_or(true) {
            let started = self.await_start(&nodes);
            let has_failed =
                started.as_ref().is_err_and(|error| error.kind == CallErrorKind::Failed);
            nodes.iter().try_for_each(|node| self.settle_start(*node, has_failed))?;
            started?;
        }
        lock(&self.scope.switched).retain(|name| !start.nodes.contains(name));
        Ok(())
    }

    /// Stops excusing a node with a changed start, unless a node of the call has exited.
    fn settle_start(self, node: usize, has_failed: bool) -> Result<(), CallError> {
        let unproven = lock(&self.scope.unproven_starts).get(&node).cloned();
        let Some((earlier, excuse)) = unproven else { return Ok(()) };
        if !has_failed {
            lock(&self.scope.unproven_starts).remove(&node);
            self.set_spec(node, self.control.cluster.daemon_spec(node))?;
            self.control.cluster.end_excuse(excuse)?;
        } else if self.scope.within.is_none() && self.state_of(node)? == NodeState::Down {
            // The recovery after a test starts it again. For a fault, `close` does this.
            self.set_spec(node, earlier)?;
        }
        Ok(())
    }

    fn switch_version(self, names: &[String]) -> Result<(), CallError> {
        let mut pending = names.to_vec();
        pending.retain(|name| !lock(&self.scope.switched).contains(name));
        if !pending.is_empty() {
            let target = Target::Named(pending.clone());
            self.begin_optional(&Fault::Restart { target, data: RestartData::OtherVersion })?;
            lock(&self.scope.switched).extend(pending);
        }
        Ok(())
    }

    /// Returns how a node is to start, if `start` says.
    fn changed_spec(self, node: usize, start: &Start) -> Result<Option<DaemonSpec>, CallError> {
        if start.command.is_none() && start.arguments.is_none() && start.environment.is_none() {
            return Ok(None);
        }
        self.check_is_ours("change how a node starts")?;
        let cluster = &self.control.cluster;
        if cluster.has_image(node) && (start.command.is_some() || start.environment.is_some()) {
            let problem = "a node from an image keeps its program and its variables. Give it only \
                           other `arguments`";
            return Err(CallError::refused(problem));
        }
        let mut spec = cluster.described_spec(node);
        spec.is_absent = !cluster.is_present(node);
        if let Some(command) = &start.command {
            let (program, arguments) = command.split_first().ok_or_else(no_program)?;
            spec.program = cluster.find_program(program).map_err(CallError::refused)?;
            spec.args = arguments.to_vec();
        }
        spec.args.extend(start.arguments.iter().flatten().cloned());
        spec.env.extend(start.environment.clone().into_iter().flatten());
        Ok(Some(spec))
    }

    /// Both the harness and the nemesis start nodes, so both must know.
    pub(super) fn set_spec(self, node: usize, spec: DaemonSpec) -> anyhow::Result<()> {
        let cluster = &self.control.cluster;
        let mut with_commands =
            cluster.with_commands(node, spec.clone(), &self.control.config.commands);
        // The wait after a changed start reports an exit, with the log. After a very quick one, the
        // nemesis would fail first.
        with_commands.may_exit |= lock(&self.scope.unproven_starts)
            .get(&node)
            .is_some_and(|(earlier, _)| *earlier != spec);
        self.driver.set_start(&cluster.node_names()[node], &with_commands)?;
        cluster.set_daemon_spec(node, spec);
        Ok(())
    }

    /// Ends this scope's faults that hold any of `nodes` down. Their other nodes stay down.
    fn release(self, nodes: &[String]) -> Result<(), CallError> {
        for (id, fault) in self.own_faults().into_iter().filter(|(_, fault)| fault.holds_down()) {
            let (released, others): (Vec<String>, Vec<String>) =
                fault.nodes().into_iter().map(str::to_owned).partition(|it| nodes.contains(it));
            if released.is_empty() {
                continue;
            }
            if !others.is_empty() {
                let successor =
                    self.begin_optional(&Fault::Kill { target: Target::Named(others) })?;
                lock(&self.scope.successors).insert(id, successor.id);
            }
            self.driver.end(id)?;
        }
        Ok(())
    }

    pub(super) fn remove(self, names: &[String]) -> Result<(), CallError> {
        self.check_is_ours("remove a node")?;
        let cluster = &self.control.cluster;
        for (node, name) in self.control.nodes(names)?.into_iter().zip(names) {
            self.step("remove", name, || {
                self.set_spec(node, DaemonSpec { is_absent: true, ..cluster.daemon_spec(node) })?;
                self.control.runtime.block_on(cluster.tear_down(node))
            })?;
        }
        self.release(names)
    }

    pub(super) fn form_cluster(self) -> Result<(), CallError> {
        let Control { cluster, runtime, .. } = self.control;
        self.check_is_ours("form the cluster")?;
        if cluster.system.description.form_cluster.is_empty() {
            return Err(CallError::refused("the description has no `form-cluster`"));
        }
        let names = cluster.node_names();
        let nodes = cluster.present(0..names.len());
        self.release(&names)?;
        nodes.iter().try_for_each(|node| cluster.start_if_down(*node))?;
        self.await_ports(&nodes)?;
        runtime.block_on(cluster.form(self.control.timeout(None)))?;
        self.await_start(&nodes)
    }

    /// Does `work` to a node, and records that as a brief fault.
    fn step(
        self,
        what: &str,
        node: &str,
        work: impl FnOnce() -> anyhow::Result<()>,
    ) -> Result<(), CallError> {
        lock(&self.scope.hit).insert(node.to_owned());
        Ok(self.driver.record_step(what, node, self.scope.within, work)?)
    }

    pub(super) fn may_exit(self, name: &str, is_allowed: bool) -> Result<(), CallError> {
        self.check_is_ours("let a node exit")?;
        let node = self.control.node(name)?;
        if is_allowed {
            return Ok(self.excuse(node, Excused::MayExit).map(drop)?);
        }
        // They stay in the list, so that the end of the scope starts a node that is still down.
        for excuse in lock(&self.scope.excuses).iter().filter(|excuse| excuse.node == node) {
            self.control.cluster.end_excuse(*excuse)?;
        }
        Ok(())
    }

    pub(super) fn excuse(self, node: usize, excused: Excused) -> anyhow::Result<Excuse> {
        let excuse = self.control.cluster.excuse(node, excused)?;
        lock(&self.scope.excuses).push(excuse);
        Ok(excuse)
    }

    pub(super) fn run(
        self,
        words: Vec<String>,
        beside: Option<&str>,
        within: Duration,
    ) -> Result<String, CallError> {
        if words.is_empty() {
            return Err(no_program());
        }
        super::secrets::register(&words, []).map_err(CallError::refused)?;
        let node = beside.map(|name| self.control.node(name)).transpose()?;
        if let Some(node) = node {
            self.check_is_ours("run a command beside a node")?;
            self.excuse(node, Excused::NextShutdown)?;
        }
        self.control.cluster.run_command(words, node, within).map_err(|error| match error {
            // The shell's codes for a program that is not executable, or missing.
            HostError::Command { exit_code: Some(126 | 127), .. } => CallError::refused(error),
            HostError::Command { .. } | HostError::File { .. } | HostError::Process { .. } => {
                CallError::failed(error)
            }
        })
    }

    pub(super) fn log(self, name: &str, since: Option<u64>) -> Result<LogPart, CallError> {
        self.check_is_ours("read a node's log")?;
        let cluster = &self.control.cluster;
        let node = self.control.node(name)?;
        let end = cluster.log_length(node)?;
        let from = since.unwrap_or(end).clamp(end.saturating_sub(MAX_LOG_BYTES), end);
        let bytes = cluster.read_log(node, from, end - from)?;
        Ok(LogPart { text: String::from_utf8_lossy(&bytes).into_owned(), end })
    }

    /// Refuses what only a cluster that Labrys has started allows.
    pub(super) fn check_is_ours(self, what: &str) -> Result<(), CallError> {
        if self.control.config.capabilities().can_inject(Family::Restart) {
            return Ok(());
        }
        Err(CallError::refused(format!("Labrys cannot {what} in an attached cluster")))
    }
}

fn no_program() -> CallError {
    CallError::refused("the command is empty. Name a program")
}
