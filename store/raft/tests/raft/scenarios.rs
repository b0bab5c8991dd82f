//! Runs the scenario files in `tests/scenarios`. Each case is a command, `----`, and the expected
//! output.
//!
//! `REWRITE=1 cargo test -p labrys-raft --test raft scenario` re-records the output; review the
//! diff before committing. An oracle violation fails the test, unless a defect is enabled, in which
//! case it is part of the output.
//!
//! The verbs:
//!
//! - `cluster nodes=N`: creates a cluster of N nodes and starts them; its options are listed below.
//! - `automatic`: turns automatic syncing (`disk=yes` or `disk=no`) and applying (`apply=…`) on or
//!   off.
//! - `timeout node=N`: advances N's clock by two election timeouts.
//! - `tick by=MS`: advances the clock of `node=`, or of all nodes.
//! - `deliver`, `drop`, `duplicate`: acts on the first `count=` in-flight messages that match
//!   `from=`, `to=` and `kind=`; `latest` starts with the newest.
//! - `settle`: delivers, syncs and applies until the cluster is quiescent; `quiet` leaves messages
//!   and writes out of the output.
//! - `sync`, `apply`: syncs `count=` batches, or applies `count=` entries, on `node=` or on all
//!   nodes.
//! - `change node=N`: an operator requests `add=ID`, `promote=ID`, `remove=ID`; `joint` takes
//!   lists: `promote=(…) remove=(…) demote=(…)`.
//! - `snapshot`: `node=` takes a snapshot of what it has applied.
//! - `work`: runs `count=` of the snapshot jobs queued at `node=` (storing a snapshot, reading or
//!   writing a chunk).
//! - `damage`: the next snapshot that `node=` receives arrives with a flipped bit.
//! - `propose node=N command=TEXT`, `read node=N`: sends a client request to N.
//! - `transfer node=N to=M`: transfers leadership to M.
//! - `crash`, `start`: `node=` crashes and loses unsynced data, or starts from its disk with
//!   `applied=` entries already applied.
//! - `wipe`: the disk of `node=`, which is down, is emptied.
//! - `pause`, `resume`: pauses `node=`, or resumes it with its clock advanced by `by=` ms.
//! - `partition a=(1,2) b=(3)`: drops all messages between the two sides; with `one-way`, only
//!   those from a to b.
//! - `reconnect`: heals all partitions.
//! - `status`, `logs`, `disks`, `members`, `network`: prints the state of `node=` or of all nodes.
//!
//! `read` uses ReadIndex unless `mode=` is `log`, `follower`, `lease` or `local`. A read at a
//! paused node models a node that is paused within a step, between its tick and the read.
//!
//! The options of `cluster` are:
//!
//! - `down=(…)`: these nodes are not started.
//! - `voters=M`: the nodes with ids above M are not members yet.
//! - `pre-vote=no`, `check-quorum=no`, `lease-reads=yes`, `batch=`, `batch-bytes=`, `inflight=`,
//!   `pending=`, `kept=`, `chunk=` and `defect=` set the `Config` of every node.
//! - `watch-disk=no` disables the oracle's durability checks.
//! - `disk=manual` and `apply=manual` leave syncing and applying to the script.
//! - An input line such as `2: log=1,1,3 term=4 vote=1` sets the contents of node 2's disk. `log=`
//!   lists the terms of its entries.

use std::fmt::Write;

use bytes::Bytes;
use datadriven::{DataDrivenError, TestCase, walk};
use labrys_raft::{
    Change, Config, Defect, Defects, Entry, HardState, LogIndex, Membership, NodeId, Payload,
    ReadMode, Term,
};

use crate::cluster::{Cluster, config};
use crate::disk::Disk;
use crate::oracle::{Property, Violation, violated};
use crate::render;

#[test]
fn scenario_files_match_their_expected_output() {
    walk(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios"), |file| {
        let mut script = Script::new();
        file.run(|case| -> Result<String, DataDrivenError> {
            let mut case = case.clone();
            let output = script.run(&mut case)?;
            case.expect_empty()?;
            Ok(output)
        });
    });
}

/// A scenario that needs more messages than this to settle is livelocked.
const MAX_MESSAGES: usize = 10_000;

/// A script in progress.
struct Script {
    cluster: Cluster,
    automatic_disk: bool,
    automatic_apply: bool,
    cut: Vec<(NodeId, NodeId)>,
}

impl Script {
    fn new() -> Script {
        let cluster = Cluster::new([]);
        Script { cluster, automatic_disk: true, automatic_apply: true, cut: Vec::new() }
    }

    /// Runs a command and returns its trace.
    fn run(&mut self, case: &mut TestCase) -> Result<String, DataDrivenError> {
        self.cluster.trace = Some(Vec::new());
        let quiet = case.take_flag("quiet")?;
        let shown = match case.directive.as_str() {
            "cluster" => self.set_up(case)?,
            "status" | "logs" | "disks" | "members" | "network" => self.show(case)?,
            _ => {
                if let Err(violation) = self.act(case)? {
                    // Without a defect, a violation fails the test, so that `REWRITE=1` cannot
                    // record it as expected output.
                    if self.cluster.servers.iter().all(|server| server.config.defects.is_empty()) {
                        return Err(DataDrivenError::Argument(violation.to_string()));
                    }
                    self.cluster.note(|| format!("VIOLATION: {violation}"));
                }
                String::new()
            }
        };
        let lines = self.cluster.trace.take().unwrap_or_default();
        let lines = lines
            .into_iter()
            .filter(|line| !quiet || !(line.contains(" -> ") || line.contains(" writes ")));
        let output = lines.fold(shown, |mut output, line| {
            output.push_str(&line);
            output.push('\n');
            output
        });
        Ok(if output.is_empty() { "(nothing)\n".to_owned() } else { output })
    }

    fn set_up(&mut self, case: &mut TestCase) -> Result<String, DataDrivenError> {
        let count: u64 = case.take_arg("nodes")?;
        let template = self.template(case, count)?;
        let voters: u64 = case.try_take_arg("voters")?.unwrap_or(count);
        let configs = (1..=count).map(|id| {
            let initial =
                if id <= voters { config(1, voters).initial } else { Membership::default() };
            Config { id: NodeId(id), initial, ..template.clone() }
        });
        *self = Script { cluster: Cluster::new(configs), ..Script::new() };
        self.cluster.oracle.trusts_assertions = template.defects.is_empty();
        self.cluster.oracle.checks_disk = take_yes_or_no(case, "watch-disk")?.unwrap_or(true);
        self.automatic_disk = case.try_take_arg::<String>("disk")?.as_deref() != Some("manual");
        self.automatic_apply = case.try_take_arg::<String>("apply")?.as_deref() != Some("manual");
        for line in case.input.lines() {
            self.fill_disk(line)?;
        }
        let down: Vec<u64> = case.try_take_args("down")?.unwrap_or_default();
        for position in
            (0..count as usize).filter(|position| !down.contains(&(*position as u64 + 1)))
        {
            self.start(position, 0)?;
        }
        self.show_status(&self.all())
    }

    fn start(&mut self, position: usize, applied: u64) -> Result<(), DataDrivenError> {
        let started = self.cluster.start(position, LogIndex(applied));
        started.map_err(|violation| DataDrivenError::Argument(violation.to_string()))
    }

    fn template(&self, case: &mut TestCase, count: u64) -> Result<Config, DataDrivenError> {
        let mut template = config(1, count);
        template.pre_vote = take_yes_or_no(case, "pre-vote")?.unwrap_or(true);
        template.check_quorum = take_yes_or_no(case, "check-quorum")?.unwrap_or(true);
        template.lease_reads = take_yes_or_no(case, "lease-reads")?.unwrap_or(false);
        let limits = [
            ("batch", &mut template.max_batch_entries),
            ("batch-bytes", &mut template.max_batch_bytes),
            ("inflight", &mut template.max_inflight_batches),
            ("pending", &mut template.max_pending),
        ];
        for (name, limit) in limits {
            *limit = case.try_take_arg(name)?.unwrap_or(*limit);
        }
        template.kept_entries = case.try_take_arg("kept")?.unwrap_or(template.kept_entries);
        template.snapshot_chunk_bytes =
            case.try_take_arg("chunk")?.unwrap_or(template.snapshot_chunk_bytes);
        let defect = case.try_take_arg::<String>("defect")?;
        let defect = defect.map(|name| name.parse::<Defect>().expect("a known defect"));
        template.defects = defect.map_or(Defects::NONE, |defect| Defects::NONE.with(defect));
        Ok(template)
    }

    /// Sets the contents of one node's disk from a line such as `2: log=1,1,3 term=4 vote=1`.
    fn fill_disk(&mut self, line: &str) -> Result<(), DataDrivenError> {
        let bad = || DataDrivenError::Parse(format!("invalid disk description: {line}"));
        let (id, rest) = line.split_once(':').ok_or_else(bad)?;
        let position = id.trim().parse::<usize>().map_err(|_| bad())? - 1;
        let disk = &mut self.cluster.servers.get_mut(position).ok_or_else(bad)?.disk;
        for word in rest.split_whitespace() {
            let (name, value) = word.split_once('=').ok_or_else(bad)?;
            let numbers: Result<Vec<u64>, _> = value.split(',').map(str::parse).collect();
            let numbers = numbers.map_err(|_| bad())?;
            match name {
                "log" => disk.fill(entries_of(&numbers)),
                "term" => disk.hard_state.term = Term(numbers[0]),
                "vote" => disk.hard_state.voted_for = Some(NodeId(numbers[0])),
                _ => return Err(bad()),
            }
        }
        let last_term = disk.entries.last().map_or(Term(0), |entry| entry.term);
        disk.hard_state =
            HardState { term: disk.hard_state.term.max(last_term), ..disk.hard_state };
        Ok(())
    }

    /// Runs a command that changes the cluster.
    fn act(&mut self, case: &mut TestCase) -> Result<Result<(), Violation>, DataDrivenError> {
        let positions = self.positions(case)?;
        let count: usize = case.try_take_arg("count")?.unwrap_or(usize::MAX);
        let by_ms: u64 = case.try_take_arg("by")?.unwrap_or(0);
        match case.directive.as_str() {
            "automatic" => {
                self.automatic_disk = take_yes_or_no(case, "disk")?.unwrap_or(self.automatic_disk);
                self.automatic_apply =
                    take_yes_or_no(case, "apply")?.unwrap_or(self.automatic_apply);
                Ok(self.settle_servers())
            }
            "timeout" => {
                Ok(self.on_each(&positions, |cluster, position| cluster.tick(position, 200)))
            }
            "tick" => {
                Ok(self.on_each(&positions, |cluster, position| cluster.tick(position, by_ms)))
            }
            "deliver" | "drop" | "duplicate" => self.move_messages(case, count),
            "settle" => Ok(self.settle()),
            "sync" => {
                Ok(self.on_each(&positions, |cluster, position| cluster.sync(position, count)))
            }
            "apply" => {
                Ok(self.on_each(&positions, |cluster, position| cluster.apply(position, count)))
            }
            "snapshot" => {
                for position in positions {
                    let taken = self.cluster.take_snapshot(position);
                    let what =
                        taken.map_or("nothing new".to_owned(), |taken| render::snapshot(&taken));
                    self.cluster.note(|| format!("{} takes {what}", position + 1));
                }
                Ok(self.settle_servers())
            }
            "work" => {
                Ok(self.on_each(&positions, |cluster, position| cluster.work(position, count)))
            }
            "damage" => {
                positions
                    .iter()
                    .for_each(|position| self.cluster.servers[*position].disk.damages_next = true);
                Ok(Ok(()))
            }
            "propose" => {
                let command = Bytes::from(case.take_arg::<String>("command")?);
                Ok(self.on_each(&positions, |cluster, position| {
                    cluster.propose(position, Some(command.clone())).map(drop)
                }))
            }
            "change" => {
                let change = parse_change(case)?;
                Ok(self.on_each(&positions, |cluster, position| {
                    cluster.change(position, change.clone()).map(drop)
                }))
            }
            "read" => {
                let mode = take_read_mode(case)?;
                Ok(self.on_each(&positions, |cluster, position| {
                    cluster.read(position, mode).map(drop)
                }))
            }
            "transfer" => {
                let target = case.try_take_arg::<u64>("to")?.map(NodeId);
                Ok(self.on_each(&positions, |cluster, position| {
                    cluster.transfer(position, target).map(drop)
                }))
            }
            "crash" => {
                for position in positions {
                    self.cluster.stop(position);
                    self.cluster.servers[position].disk.crash_losing_everything_unsynced();
                }
                Ok(Ok(()))
            }
            "wipe" => {
                self.cluster.oracle.has_lost_logs = true;
                positions
                    .iter()
                    .for_each(|position| self.cluster.servers[*position].disk = Disk::default());
                Ok(Ok(()))
            }
            "start" => {
                let applied: u64 = case.try_take_arg("applied")?.unwrap_or(0);
                Ok(positions
                    .iter()
                    .try_for_each(|position| self.cluster.start(*position, LogIndex(applied))))
            }
            "pause" => {
                positions.iter().for_each(|position| self.cluster.servers[*position].paused = true);
                Ok(Ok(()))
            }
            "resume" => {
                positions
                    .iter()
                    .for_each(|position| self.cluster.servers[*position].paused = false);
                Ok(self.on_each(&positions, |cluster, position| cluster.tick(position, by_ms)))
            }
            "partition" => {
                let one_way = case.take_flag("one-way")?;
                let a: Vec<u64> = case.take_args("a")?;
                let b: Vec<u64> = case.take_args("b")?;
                for (x, y) in a.iter().flat_map(|x| b.iter().map(move |y| (NodeId(*x), NodeId(*y))))
                {
                    self.cut.push((x, y));
                    if !one_way {
                        self.cut.push((y, x));
                    }
                }
                Ok(Ok(()))
            }
            "reconnect" => {
                self.cut.clear();
                Ok(Ok(()))
            }
            verb => Err(DataDrivenError::Argument(format!("there is no verb `{verb}`"))),
        }
    }

    /// Returns the positions selected by `node=`, or all.
    fn positions(&self, case: &mut TestCase) -> Result<Vec<usize>, DataDrivenError> {
        let ids: Option<Vec<u64>> = case.try_take_args("node")?;
        let positions = ids.map(|ids| ids.into_iter().map(|id| id as usize - 1).collect());
        Ok(positions.unwrap_or_else(|| self.all()))
    }

    fn all(&self) -> Vec<usize> {
        (0..self.cluster.servers.len()).collect()
    }

    fn on_each(
        &mut self,
        positions: &[usize],
        action: impl Fn(&mut Cluster, usize) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        for position in positions {
            action(&mut self.cluster, *position)?;
            self.settle_servers()?;
        }
        Ok(())
    }

    /// Runs the pending disk and state machine work that is set to automatic.
    fn settle_servers(&mut self) -> Result<(), Violation> {
        for position in self.all() {
            while self.automatic_disk && self.cluster.servers[position].disk.unsynced() > 0 {
                self.cluster.sync(position, usize::MAX)?;
            }
            while self.automatic_disk && self.cluster.servers[position].disk.jobs() > 0 {
                self.cluster.work(position, usize::MAX)?;
            }
            if self.automatic_apply {
                self.cluster.apply(position, usize::MAX)?;
            }
        }
        Ok(())
    }

    fn move_messages(
        &mut self,
        case: &mut TestCase,
        count: usize,
    ) -> Result<Result<(), Violation>, DataDrivenError> {
        let from = case.try_take_args::<u64>("from")?;
        let to = case.try_take_args::<u64>("to")?;
        let kind: Option<String> = case.try_take_arg("kind")?;
        let latest = case.take_flag("latest")?;
        let mut chosen = Vec::new();
        let mut others = Vec::new();
        let mut queue = std::mem::take(&mut self.cluster.network);
        if latest {
            queue.reverse();
        }
        for message in queue {
            let matches = from.as_ref().is_none_or(|from| from.contains(&message.from.0))
                && to.as_ref().is_none_or(|to| to.contains(&message.to.0))
                && kind
                    .as_deref()
                    .is_none_or(|kind| render::message(&message).split(' ').nth(4) == Some(kind));
            if matches && chosen.len() < count {
                chosen.push(message)
            } else {
                others.push(message)
            }
        }
        if latest {
            others.reverse();
        }
        self.cluster.network = others;
        match case.directive.as_str() {
            "drop" => chosen.iter().for_each(|message| {
                self.cluster.note(|| format!("lost: {}", render::message(message)))
            }),
            "duplicate" => {
                let twice = chosen.iter().chain(&chosen).cloned();
                self.cluster.network.extend(twice);
            }
            _ => return Ok(chosen.into_iter().try_for_each(|message| self.deliver(message))),
        }
        Ok(Ok(()))
    }

    fn deliver(&mut self, message: labrys_raft::Message) -> Result<(), Violation> {
        let to = Cluster::position(message.to);
        let is_undeliverable = self.cut.contains(&(message.from, message.to))
            || self.cluster.servers[to].node.is_none();
        if is_undeliverable {
            self.cluster.note(|| format!("lost: {}", render::message(&message)));
            return Ok(());
        }
        if self.cluster.servers[to].paused {
            self.cluster.network.push(message);
            return Ok(());
        }
        self.cluster.deliver(message)?;
        self.settle_servers()
    }

    /// Runs until the cluster is quiescent. Messages to paused servers stay in flight.
    fn settle(&mut self) -> Result<(), Violation> {
        for _ in 0..MAX_MESSAGES {
            self.settle_servers()?;
            let paused = |message: &labrys_raft::Message| {
                self.cluster.servers[Cluster::position(message.to)].paused
            };
            let Some(position) = self.cluster.network.iter().position(|message| !paused(message))
            else {
                return Ok(());
            };
            let message = self.cluster.network.remove(position);
            self.deliver(message)?;
        }
        violated(Property::Liveness, "messages keep flowing although no time passes".to_owned())
    }

    fn show(&mut self, case: &mut TestCase) -> Result<String, DataDrivenError> {
        let positions = self.positions(case)?;
        match case.directive.as_str() {
            "status" => self.show_status(&positions),
            "logs" => Ok(self.show_logs(&positions)),
            "disks" => Ok(self.show_disks(&positions)),
            "members" => Ok(self.show_members(&positions)),
            _ => Ok(self
                .cluster
                .network
                .iter()
                .map(|message| render::message(message) + "\n")
                .collect()),
        }
    }

    fn show_status(&self, positions: &[usize]) -> Result<String, DataDrivenError> {
        let line = |position: &usize| match self.cluster.status(*position) {
            Some(status) => render::status(&status) + "\n",
            None => format!("{}: down\n", position + 1),
        };
        Ok(positions.iter().map(line).collect())
    }

    /// Lists the terms of each node's in-memory entries. A `|` follows the last entry known to be
    /// committed.
    fn show_logs(&self, positions: &[usize]) -> String {
        let mut output = String::new();
        for position in positions {
            let Some(node) = &self.cluster.servers[*position].node else { continue };
            let _ = write!(output, "{}:", position + 1);
            let first = node.status().first_index.0;
            if first > 1 {
                let _ = write!(output, " [1..{}]", first - 1);
            }
            if node.status().commit.0 + 1 == first {
                output.push_str(" |");
            }
            for entry in (first..).map_while(|index| node.entry(LogIndex(index))) {
                let _ = write!(output, " {}", entry.term);
                if entry.index == node.status().commit {
                    output.push_str(" |");
                }
            }
            output.push('\n');
        }
        output
    }

    fn show_members(&self, positions: &[usize]) -> String {
        let line = |position: &usize| {
            let node = self.cluster.servers[*position].node.as_ref();
            node.map(|node| format!("{}: {}\n", position + 1, node.membership()))
                .unwrap_or_default()
        };
        positions.iter().map(line).collect()
    }

    fn show_disks(&self, positions: &[usize]) -> String {
        let line = |position: &usize| {
            let disk = &self.cluster.servers[*position].disk;
            let hard_state = render::hard_state(&disk.hard_state);
            let snapshots = disk
                .snapshots
                .iter()
                .map(|(snapshot, _)| format!("{}; ", render::snapshot(snapshot)));
            format!(
                "{}: {hard_state}; {}log [{}]; {} unsynced\n",
                position + 1,
                snapshots.collect::<String>(),
                render::entries(&disk.entries),
                disk.unsynced()
            )
        };
        positions.iter().map(line).collect()
    }
}

/// Returns a log with these terms. Entries with equal index and term are equal.
fn entries_of(terms: &[u64]) -> Vec<Entry> {
    let entry = |(offset, term): (usize, &u64)| Entry {
        term: Term(*term),
        index: LogIndex(offset as u64 + 1),
        payload: Payload::Noop,
    };
    terms.iter().enumerate().map(entry).collect()
}

/// Parses `mode=`, which defaults to ReadIndex.
fn take_read_mode(case: &mut TestCase) -> Result<ReadMode, DataDrivenError> {
    let mode: Option<String> = case.try_take_arg("mode")?;
    mode.map_or(Ok(ReadMode::ReadIndex), |mode| mode.parse().map_err(DataDrivenError::Argument))
}

/// Parses the arguments of `change`.
fn parse_change(case: &mut TestCase) -> Result<Change, DataDrivenError> {
    let joint = case.take_flag("joint")?;
    let mut take = |name| case.try_take_args::<u64>(name);
    let add = take("add")?;
    let promote = take("promote")?;
    let remove = take("remove")?;
    let demote = take("demote")?;
    let ids = |list: Option<Vec<u64>>| list.into_iter().flatten().map(NodeId).collect::<Vec<_>>();
    let add = ids(add);
    let promote = ids(promote);
    let remove = ids(remove);
    let demote = ids(demote);
    match (&add[..], &promote[..], &remove[..]) {
        _ if joint => Ok(Change::Joint { promote, remove, demote }),
        ([id], [], []) => Ok(Change::AddLearner { id: *id, address: format!("host-{id}") }),
        ([], [id], []) => Ok(Change::Promote { id: *id }),
        ([], [], [id]) => Ok(Change::Remove { id: *id }),
        _ => Err(DataDrivenError::Argument("one of add, promote and remove, or joint".to_owned())),
    }
}

/// Parses an optional `name=yes` or `name=no`.
fn take_yes_or_no(case: &mut TestCase, name: &str) -> Result<Option<bool>, DataDrivenError> {
    match case.try_take_arg::<String>(name)?.as_deref() {
        None => Ok(None),
        Some("yes") => Ok(Some(true)),
        Some("no") => Ok(Some(false)),
        Some(other) => Err(DataDrivenError::Argument(format!("{name} is yes or no, not {other}"))),
    }
}
