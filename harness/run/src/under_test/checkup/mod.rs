//! [`Checkup`]: `labrys system check`, which tests a description and its clients step by step.
//!
//! The steps do what a test does: start the nodes, run operations, lose replies, kill a node,
//! partition one. A mistake then shows up as a named step rather than a confusing verdict.

mod faults;
mod proxy;
mod workload;

use std::time::{Duration, Instant};

use anyhow::Result;
use labrys_history::Value;
use labrys_workloads::{ClientFactory, Op, Outcome, register};

use self::proxy::Proxy;
use super::{Cluster, set_up_and_start};
use crate::faults::FaultDriver;
use crate::workload::Source;

/// Time for an operation that is not expected to succeed. Short, because a step may wait for all of
/// it.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Time for an operation that should succeed. Its client's program may have to start.
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(10);

const UNTESTED: &str = "not tested: no request went over TCP to the `port` of a node";

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum StepStatus {
    /// The step passed, with what was observed.
    Works(String),
    /// The step passed, but tests will find fewer bugs than they could. Says what to change.
    Limited(String),
    /// The step failed. Says what was observed and what to change.
    Fails(String),
}

/// A checkup of a system on fresh nodes.
pub struct Checkup<'a> {
    cluster: &'a Cluster,
    faults: &'a FaultDriver,
    within: Duration,
    key: i64,
    /// The workload whose operations the steps use, unless it is `register`.
    workload: Option<&'a Source>,
    /// One successful operation of the workload for each value of `f`, such as `read`.
    samples: Vec<Op>,
    has_cas: bool,
    /// Whether the clients have been seen to connect to the `port` of a node.
    uses_port: bool,
    /// How long a new client takes for its first operation.
    client_start: Duration,
}

type StepResult = Result<StepStatus>;

fn works(what: impl Into<String>) -> StepResult {
    Ok(StepStatus::Works(what.into()))
}

fn limited(what: impl Into<String>) -> StepResult {
    Ok(StepStatus::Limited(what.into()))
}

fn fails(what: impl Into<String>) -> StepResult {
    Ok(StepStatus::Fails(what.into()))
}

impl<'a> Checkup<'a> {
    /// Creates a checkup of a cluster that has not been started. `within` limits startup and each
    /// recovery.
    pub fn new(
        cluster: &'a Cluster,
        faults: &'a FaultDriver,
        workload: &'a Source,
        within: Duration,
    ) -> Checkup<'a> {
        let is_register =
            matches!(workload, Source::BuiltIn(entry) if entry.clients() == register::NAME);
        Checkup {
            cluster,
            faults,
            within,
            key: 0,
            workload: (!is_register).then_some(workload),
            samples: Vec::new(),
            has_cas: cluster.clients().offers("cas"),
            uses_port: false,
            client_start: Duration::ZERO,
        }
    }

    /// Runs the steps and reports each one, stopping at the first failure. Returns whether none
    /// failed.
    pub async fn run(mut self, mut report: impl FnMut(&str, StepStatus)) -> bool {
        macro_rules! step {
            ($what:literal, $step:ident) => {
                let status = self
                    .$step()
                    .await
                    .unwrap_or_else(|error| StepStatus::Fails(format!("{error:#}")));
                let has_failed = matches!(status, StepStatus::Fails(_));
                report($what, status);
                if has_failed {
                    return false;
                }
            };
        }
        step!("start the nodes", start);
        if self.cluster.members.iter().any(|member| member.description.join.is_some()) {
            step!("form one cluster", form_one_cluster);
        }
        match self.workload {
            Some(Source::None) => {}
            Some(_) => {
                step!("run the workload", run_workload);
                step!("lose a reply", lose_replies);
                step!("refuse connections", refuse_connections);
            }
            None => {
                step!("write and read", write_and_read);
                step!("compare and set", compare_and_set);
                step!("lose the reply to a write", lose_a_reply);
                step!("lose the first reply to a cas", lose_first_reply);
                step!("refuse connections", refuse_connections);
            }
        }
        if self.uses_port && self.cluster.client_nodes().len() > 1 {
            step!("reach each node", reach_each_node);
        }
        if !self.cluster.system.description.images().is_empty() {
            step!("find the data", find_data);
        }
        step!("kill and restart a node", kill_a_node);
        if self.cluster.node_names().len() > 1 {
            step!("find the leader", find_leader);
            step!("fail over", fail_over);
            step!("kill and restart all nodes", kill_all_nodes);
        }
        true
    }

    async fn start(&mut self) -> StepResult {
        let began = Instant::now();
        set_up_and_start(self.cluster, self.within).await?;
        let names = self.cluster.node_names().join(", ");
        works(format!("ready after {:.1} s: {names}", began.elapsed().as_secs_f64()))
    }

    /// A node that was turned away may go on as a cluster of its own, or wait for ever.
    async fn form_one_cluster(&mut self) -> StepResult {
        let key = self.next_key();
        let has_registers = self.workload.is_none();
        let is_written =
            has_registers && matches!(self.perform(0, write(key, 7)).await, Outcome::Ok(_));
        let deadline = Instant::now() + WARM_UP_TIMEOUT.min(self.within);
        loop {
            let mut problem = self.cluster.has_one_leader(TIMEOUT).await?.err();
            for (node, (name, _)) in self.cluster.client_nodes().iter().enumerate() {
                // A node that refuses the read may only be a follower.
                if is_written && self.perform(node, read(key)).await == Outcome::Ok(Value::Nil) {
                    problem = Some(format!("{name} does not learn what the first node was sent"));
                }
            }
            let Some(problem) = problem else {
                if !is_written
                    && self.cluster.members.iter().all(|it| it.description.leads.is_none())
                {
                    return limited("not tested: that takes `leads`, or a write of a register");
                }
                return works("no node leads or answers on its own");
            };
            if Instant::now() >= deadline {
                return fails(format!(
                    "{problem}, so the nodes have not formed one cluster. See in their logs why a \
                     `join` has failed"
                ));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Returns an unused key. Each step takes one, so that the steps are independent.
    fn next_key(&mut self) -> i64 {
        self.key += 1;
        1_000_000 + self.key
    }

    /// Returns an operation that a healthy cluster replies to, or `None` if there are no clients.
    fn next_operation(&mut self) -> Option<Op> {
        match self.workload {
            None => Some(write(self.next_key(), 1)),
            Some(_) => self.cluster.settings.probe.as_ref().or(self.samples.first()).cloned(),
        }
    }

    async fn perform(&self, node: usize, op: Op) -> Outcome {
        self.perform_within(WARM_UP_TIMEOUT.min(self.within), &*self.cluster.clients(), node, op)
            .await
    }

    async fn perform_within(
        &self,
        timeout: Duration,
        clients: &dyn ClientFactory,
        node: usize,
        op: Op,
    ) -> Outcome {
        match clients.open(0, node).await {
            Ok(mut client) => client.invoke(&op, timeout).await.without_fields(),
            Err(error) => Outcome::Fail { error: Value::from(error.to_string()) },
        }
    }

    async fn write_and_read(&mut self) -> StepResult {
        let key = self.next_key();
        let first = self.cluster.client_nodes().swap_remove(0).0;
        let written = self.perform(0, write(key, 7)).await;
        if !matches!(written, Outcome::Ok(_)) {
            let is_silent =
                matches!(&written, Outcome::Info { error } if *error == Value::keyword("timeout"));
            let hint = if is_silent {
                ". Does the client print a reply, and flush its output?"
            } else {
                ""
            };
            return fails(format!("a write of 7 through {first} ended with {written}{hint}"));
        }
        let mut stale = Vec::new();
        for (node, (name, _)) in self.cluster.client_nodes().iter().enumerate() {
            match self.perform(node, read(key)).await {
                Outcome::Ok(Value::Int(7)) => {}
                Outcome::Ok(value @ (Value::Nil | Value::Int(_))) => {
                    stale.push(format!("{name}: {value}"))
                }
                Outcome::Ok(value) => {
                    return fails(format!(
                        "7 was written, and a read through {name} returned {value}. The client \
                         must return the number as it was given"
                    ));
                }
                other => {
                    return fails(format!("a read through {name} ended with {other}"));
                }
            }
        }
        if stale.is_empty() {
            works(format!(
                "a value written through {first} was read through every node that serves clients"
            ))
        } else {
            limited(format!(
                "stale reads after a write of 7 ({}). If this system allows stale reads, \
                 linearizability tests will be invalid",
                stale.join(", ")
            ))
        }
    }

    async fn compare_and_set(&mut self) -> StepResult {
        if !self.has_cas {
            return limited("the client has no `cas`, so tests will find fewer bugs");
        }
        let key = self.next_key();
        let written = self.perform(0, write(key, 1)).await;
        let set = self.perform(0, cas(key, 1, 2)).await;
        let refused = self.perform(0, cas(key, 1, 3)).await;
        let read = self.perform(0, read(key)).await;
        if !matches!(written, Outcome::Ok(_)) {
            return fails(format!("a write ended with {written}"));
        }
        if let Outcome::Fail { error } = &set
            && error.to_string().contains("unsupported-operation")
        {
            self.has_cas = false;
            return limited(
                "the client has no `cas`, so tests will be unknown. Implement it, or add `lacks = \
                 [\"cas\"]` to the description",
            );
        }
        if !matches!(set, Outcome::Ok(_)) {
            return fails(format!("cas [1 2] on a key that holds 1 ended with {set}"));
        }
        if matches!(refused, Outcome::Ok(_)) || read != Outcome::Ok(Value::Int(2)) {
            return fails(format!(
                "cas [1 3] on a key that holds 2 ended with {refused}, and a read ended with \
                 {read}. It must end with `fail` and change nothing"
            ));
        }
        if let Outcome::Fail { error } = &refused
            && error.to_string().contains("precondition-failed")
        {
            works("it succeeds if the value matches, and fails otherwise")
        } else {
            limited(format!(
                "cas [1 3] on a key that holds 2 ended with {refused}. With the error \
                 `precondition-failed` it also counts as a read"
            ))
        }
    }

    /// Performs `op` on a new client while `count` replies are lost, so that it happens but the
    /// client cannot know. `first` completes any handshake and login beforehand.
    ///
    /// Returns the outcome of `op`, or why nothing was tested.
    async fn without_replies(
        &mut self,
        first: &Op,
        op: &Op,
        count: u64,
    ) -> Result<Result<Outcome, String>> {
        let proxy = match Proxy::start(self.cluster).await {
            Ok(proxy) => proxy,
            Err(error) => return Ok(Err(format!("not tested: {error:#}"))),
        };
        let began = Instant::now();
        let mut client = self.cluster.new_clients()?.open(0, 0).await?;
        let outcome = client.invoke(first, WARM_UP_TIMEOUT).await.without_fields();
        self.client_start = began.elapsed();
        if !proxy.has_forwarded() {
            return Ok(Err(UNTESTED.to_owned()));
        }
        self.uses_port = true;
        if matches!(outcome, Outcome::Info { .. }) {
            return Ok(Err(format!("not tested: a {} ended with {outcome}", first.f)));
        }
        proxy.lose(count);
        let outcome = client.invoke(op, TIMEOUT).await.without_fields();
        Ok(if proxy.lost() > 0 { Ok(outcome) } else { Err(UNTESTED.to_owned()) })
    }

    /// Loses all replies, including those to a driver's own retries.
    async fn lose_a_reply(&mut self) -> StepResult {
        let key = self.next_key();
        let outcome = match self.without_replies(&write(key, 4), &write(key, 5), u64::MAX).await? {
            Ok(outcome) => outcome,
            Err(why) => return limited(why),
        };
        match (outcome, self.perform(0, read(key)).await) {
            (Outcome::Fail { error }, Outcome::Ok(Value::Int(5))) => fails(format!(
                "the write happened, but the client returned `fail` ({error}). Once a request was \
                 sent, an error must be `info`: the outcome is unknown"
            )),
            (Outcome::Info { .. }, _) => works("the client correctly returned `info`"),
            (Outcome::Ok(_), Outcome::Ok(Value::Int(5))) => {
                works("the client retried successfully")
            }
            (Outcome::Ok(_), read) => fails(format!(
                "the client returned `ok` without a reply, but the value is missing: a read ended \
                 with {read}"
            )),
            _ => limited("not tested: the client gave up before the write reached a node"),
        }
    }

    /// Loses one reply. A driver that retries by itself then finds its own value, and may report a
    /// mismatch.
    async fn lose_first_reply(&mut self) -> StepResult {
        if !self.has_cas {
            return works("the client has no `cas`");
        }
        let key = self.next_key();
        let outcome = match self.without_replies(&write(key, 4), &cas(key, 4, 5), 1).await? {
            Ok(outcome) => outcome,
            Err(why) => return limited(why),
        };
        match (outcome, self.perform(0, read(key)).await) {
            (Outcome::Fail { error }, Outcome::Ok(Value::Int(5))) => fails(format!(
                "the cas happened, but the client returned `fail` ({error}). If the driver \
                 retries by itself, turn that off, or return `info` after a retry"
            )),
            (Outcome::Fail { .. }, _) => {
                limited("not tested: the client gave up before the cas reached a node")
            }
            (Outcome::Info { .. }, _) => works("the client correctly returned `info`"),
            _ => works("the client retried successfully"),
        }
    }

    /// Tries every function, because a client often handles the errors of reads and of writes in
    /// different places.
    async fn refuse_connections(&mut self) -> StepResult {
        let operations = self.one_of_each_function();
        if operations.is_empty() {
            return limited("not tested: no operation succeeded");
        }
        let mut proxy = match Proxy::start(self.cluster).await {
            Ok(proxy) => proxy,
            Err(error) => return limited(format!("not tested: {error:#}")),
        };
        proxy.refuse_connections().await;
        let clients = self.cluster.new_clients()?;
        let mut unsure = Vec::new();
        for op in operations {
            let f = op.f.clone();
            // A driver may retry until its timeout, which the start of its program must not use up.
            let outcome = self.perform_within(TIMEOUT + self.client_start, &*clients, 0, op).await;
            match outcome {
                Outcome::Info { error } => unsure.push(format!("{f} ({error})")),
                _ if !outcome.is_answer() => {}
                _ if !self.uses_port => return limited(UNTESTED),
                _ if self.workload.is_some() || &*f == "read" => {
                    unsure.push(format!("{f} ({outcome})"))
                }
                _ => {
                    return fails(format!(
                        "a {f} ended with {outcome}, although no node could be reached. The \
                         client must not hide errors"
                    ));
                }
            }
        }
        if unsure.is_empty() {
            return works("the client returned `fail` for each function: nothing was sent");
        }
        limited(format!(
            "nothing was sent, but the client did not return `fail` for {}. `fail` is correct \
             here, and makes checking faster",
            unsure.join(", ")
        ))
    }

    fn one_of_each_function(&mut self) -> Vec<Op> {
        if self.workload.is_some() {
            return self.samples.clone();
        }
        let key = self.next_key();
        let mut operations = vec![read(key), write(key, 1)];
        if self.has_cas {
            operations.push(cas(key, 1, 2));
        }
        operations
    }

    /// Checks that the client of each node connects to that node. Otherwise a test would never see
    /// what the other nodes answer.
    async fn reach_each_node(&mut self) -> StepResult {
        let Some(op) = self.next_operation() else {
            return limited("not tested: no operation succeeded");
        };
        let names = self.cluster.node_names();
        let mut astray = Vec::new();
        for (node, (name, _)) in self.cluster.client_nodes().iter().enumerate() {
            let proxy = Proxy::start(self.cluster).await?;
            let clients = self.cluster.new_clients()?;
            self.perform_within(WARM_UP_TIMEOUT.min(self.within), &*clients, node, op.clone())
                .await;
            let reached: Vec<&str> =
                proxy.reached().into_iter().map(|node| names[node].as_str()).collect();
            if !reached.contains(&name.as_str()) {
                let reached =
                    if reached.is_empty() { "no node".to_owned() } else { reached.join(" and ") };
                astray.push(format!("the client of {name} connected to {reached}"));
            }
        }
        if astray.is_empty() {
            return works("each client connected to its own node");
        }
        limited(format!(
            "{}. Unless its driver chooses the node, the client ignores its address: pass \
             `{{address}}` to it, and connect there",
            astray.join(", ")
        ))
    }

    async fn find_leader(&mut self) -> StepResult {
        let has_leads =
            self.cluster.members.iter().any(|member| member.description.leads.is_some());
        let deadline = Instant::now() + if has_leads { WARM_UP_TIMEOUT } else { TIMEOUT };
        loop {
            self.cluster.observe().await?;
            tokio::task::block_in_place(|| self.cluster.find_recent_leaders());
            let leaders = self.cluster.primaries();
            if !leaders.is_empty() {
                return works(format!("leader: {}", leaders.join(", ")));
            }
            if Instant::now() >= deadline {
                return limited(
                    "no node reports being the leader, so faults cannot target a leader. Add \
                     `leads`, a command that succeeds on the leader",
                );
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn find_data(&mut self) -> StepResult {
        match self.cluster.unprotected_data() {
            Some(warning) => limited(warning),
            None => works("no node keeps data outside of its volumes"),
        }
    }
}

fn read(key: i64) -> Op {
    Op::new("read", Value::Nil).on_key(key.into())
}

fn write(key: i64, value: i64) -> Op {
    Op::new("write", Value::Int(value)).on_key(key.into())
}

fn cas(key: i64, expected: i64, new: i64) -> Op {
    Op::new("cas", Value::vector([expected, new].map(Value::Int))).on_key(key.into())
}
