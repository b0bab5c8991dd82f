//! Application faults (administrative commands and failpoints) on real nodes of the reference
//! store, verified with `labrys-store ctl`.

use std::time::Duration;

use labrys_faults::types::{Effect, Fault, Nodes, Request};
use labrys_host::{Failpoint, NodeCommandName, ProcessState};
use labrys_store::client::{NodeStatus, StatusClient};

use super::nemesis::{Fixture, FixtureTest, TIMEOUT};
use super::scenario::{Result, eventually, same};

pub const TESTS: &[FixtureTest] = &[
    ("commands_to_nodes_take_effect", commands),
    ("nodes_pause_and_exit_at_their_failpoints", failpoints),
    ("failpoints_are_cleared_after_the_harness_is_killed", failpoint_orphans),
];

impl Fixture {
    pub fn status_of(&self, node: usize) -> Result<NodeStatus> {
        self.status_within(node, TIMEOUT)
    }

    pub fn status_within(&self, node: usize, within: Duration) -> Result<NodeStatus> {
        let mut client = StatusClient::new(&self.db.client_address(node))?;
        Ok(self.runtime.block_on(client.status(None, within))?)
    }

    /// Returns a node's entry for the failpoint `at`.
    fn failpoint(&self, node: usize, at: &str) -> Result<serde_json::Value> {
        let listed = self.ctl(node, &["--only", "failpoint", "list"])?;
        let points = listed["failpoints"].as_array().cloned().unwrap_or_default();
        let point = points.into_iter().find(|point| point["name"] == at);
        Ok(point.ok_or_else(|| format!("no {at}: {listed}"))?)
    }

    /// Returns whether no node has a failpoint set.
    fn is_clear(&self) -> Result<bool> {
        let of = |node: usize| -> Result<bool> {
            let listed = self.ctl(node, &["--only", "failpoint", "list"])?;
            let points = listed["failpoints"].as_array().cloned();
            let points = points.ok_or_else(|| listed.to_string())?;
            Ok(points.iter().all(|point| point["action"].is_null()))
        };
        (0..3).try_fold(true, |is_clear, node| Ok(is_clear && of(node)?))
    }

    /// Runs `labrys-store ctl` on `node` against that node, and returns its output.
    pub fn ctl(&self, node: usize, verb: &[&str]) -> Result<serde_json::Value> {
        self.ctl_within(node, "8000", verb)
    }

    fn ctl_within(
        &self,
        node: usize,
        timeout_ms: &str,
        verb: &[&str],
    ) -> Result<serde_json::Value> {
        let program = self.db.daemon_spec(node).program;
        let address = self.db.client_address(node);
        let words = [&["ctl", "--endpoints", &address, "--timeout-ms", timeout_ms], verb].concat();
        Ok(serde_json::from_str(&self.host(node)?.run(&program.to_string_lossy(), &words)?)?)
    }
}

fn command_on_n2(command: NodeCommandName) -> Fault<Nodes> {
    Fault::Application { target: vec!["n2".to_owned()], command }
}

fn commands(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    let snapshots = || -> Result<Vec<u64>> {
        (0..3).map(|node| fixture.status_of(node).map(|status| status.snapshot_index)).collect()
    };
    for value in ["1", "2"] {
        fixture.ctl(1, &["put", "x", value])?;
    }
    eventually("n2 has applied the writes", || {
        fixture.status_of(1).is_ok_and(|status| status.key_count == 1)
    })?;

    let report = client.apply(0, command_on_n2(NodeCommandName::Snapshot))?;
    same(
        &format!("the fault took effect: {:?}", report.evidence),
        report.evidence.took_effect,
        true,
    )?;
    let taken = snapshots()?;
    same(
        "n2 has a snapshot, and only n2",
        taken.iter().map(|index| *index > 0).collect(),
        vec![false, true, false],
    )?;

    same("nothing is compacted", fixture.ctl(1, &["get", "x"])?["compacted"].clone(), 0.into())?;
    let report = client.apply(2, command_on_n2(NodeCommandName::Compact))?;
    same("compaction took effect with too few revisions", report.evidence.took_effect, false)?;
    // Change `--keep 100` to `--keep 0`, which keeps only the latest revision.
    let mut daemon = fixture.daemon(1);
    let commands = daemon.commands.get_or_insert_default();
    let compact = commands.by_name.get_mut("compact").ok_or("no such command")?;
    compact.run.0.iter_mut().filter(|word| *word == "100").for_each(|word| *word = "0".to_owned());
    client.call(&Request::SetDaemons { daemons: [("n2".to_owned(), daemon)].into() })?;
    let report = client.apply(3, command_on_n2(NodeCommandName::Compact))?;
    same("the fault took effect", report.evidence.took_effect, true)?;
    // An empty store is at revision 1, as in etcd, so the second write has revision 3.
    same("the compacted revision", fixture.ctl(0, &["get", "x"])?["compacted"].clone(), 3.into())?;

    let report = client.apply(4, command_on_n2(NodeCommandName::Command("raise".to_owned())))?;
    same(
        "the user's command ran",
        (report.evidence.took_effect, fixture.flag.exists()),
        (true, true),
    )?;
    client.undo(4)?;
    same("the flag exists after the undo", fixture.flag.exists(), false)?;

    client.apply(5, Fault::Kill { target: vec!["n2".to_owned()] })?;
    let report = client.apply(6, command_on_n2(NodeCommandName::Defrag))?;
    let refused = report
        .evidence
        .details
        .iter()
        .any(|seen| matches!(seen.effect, Effect::CommandFailed { .. }));
    same("a command to a dead node fails", (refused, report.evidence.took_effect), (true, false))?;
    client.call(&Request::UndoAll)?;
    Ok(())
}

fn failpoint(node: &str, at: &str, action: &str) -> Fault<Nodes> {
    let failpoint = Failpoint { at: at.to_owned(), action: action.to_owned() };
    Fault::Application {
        target: vec![node.to_owned()],
        command: NodeCommandName::Failpoint(failpoint),
    }
}

/// n2 pauses at its failpoint and serves no requests. n3 exits at its failpoint and is restarted,
/// which does not count as a crash.
fn failpoints(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    fixture.ctl(1, &["put", "x", "1"])?;
    let report = client.apply(0, failpoint("n2", "before-step", "pause 600000"))?;
    same(&format!("failures while setting the failpoint: {report:?}"), report.failures.len(), 0)?;
    same("the fault took effect before the failpoint was hit", report.evidence.took_effect, false)?;
    eventually("a thread pauses at the failpoint", || {
        fixture.failpoint(1, "before-step").is_ok_and(|point| point["hits"] == 1)
    })?;
    let get = ["--only", "get", "x", "--read-mode", "local"];
    same("n2 serves a read while paused", fixture.ctl_within(1, "300", &get).is_ok(), false)?;
    let others = [fixture.ctl(0, &get).is_err(), fixture.ctl(2, &get).is_err()];
    same("reads through n1 and n3 fail", others, [false, false])?;
    let report = client.undo(0)?;
    same(
        &format!("the fault took effect: {}", report.evidence),
        report.evidence.took_effect,
        true,
    )?;
    same("a read through n2 fails after the undo", fixture.ctl(1, &get).is_err(), false)?;

    let host = fixture.host(2)?;
    for (fault, action) in [(1, "exit"), (2, "error")] {
        let daemon = host.daemon()?.ok_or("no daemon")?;
        client.apply(fault, failpoint("n3", "after-wal-sync", action))?;
        eventually("n3 exits at the failpoint", || {
            let _ = fixture.ctl(0, &["put", "x", action]);
            host.process_state(daemon).is_ok_and(|state| state == ProcessState::Gone)
        })?;
        let report = client.undo(fault)?;
        let is_reported = |seen: &Effect| {
            let Effect::FailpointEnded { process, .. } = seen else { return false };
            *process == daemon
        };
        let seen = report.evidence.details.iter().any(|seen| is_reported(&seen.effect));
        same(
            &format!("the fault took effect: {}", report.evidence),
            (seen, report.evidence.took_effect),
            (true, true),
        )?;
        fixture.recovers()?;
    }
    fixture.wait_for_expected_exits("both exits of n3 are observed", |ends| ends.len() == 2)?;
    same("all failpoints are cleared", fixture.is_clear()?, true)
}

fn failpoint_orphans(fixture: &Fixture) -> Result {
    let faults = vec![
        failpoint("n1", "before-wal-sync", "pause 600000"),
        failpoint("n2", "before-intake", "exit"),
    ];
    fixture.kill_harness_after(faults, |_| {
        let set = fixture.failpoint(0, "before-wal-sync")?;
        same("the failpoint is set on n1", set["action"].as_str(), Some("pause 600000"))
    })?;
    same("all failpoints are cleared", fixture.is_clear()?, true)?;

    // If the nemesis itself is killed, its journal has enough information to clear the failpoint.
    let mut client = fixture.nemesis()?;
    client.apply(7, failpoint("n1", "before-intake", "pause 600000"))?;
    fixture.kill_nemesis()?;
    same("failpoints are cleared before healing", fixture.is_clear()?, false)?;
    fixture.heals(1)?;
    same("failpoints are cleared after healing", fixture.is_clear()?, true)
}
