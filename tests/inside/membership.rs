//! Membership faults on a real cluster, verified with `labrys-store ctl`.

use std::collections::BTreeSet;

use labrys_faults::types::{Effect, Fault, FaultReport, MembershipChange, Nodes};

use super::nemesis::{Fixture, FixtureTest};
use super::scenario::{Result, contains, eventually, same};

pub const TESTS: &[FixtureTest] = &[
    ("a_removed_member_rejoins_with_a_new_id", member_removed),
    ("demotion_replacement_and_leadership_transfer", members_changed),
    ("a_member_that_was_removed_is_brought_back_from_the_journal_alone", member_healed),
];

fn membership_fault(nodes: &[&str], change: MembershipChange) -> Fault<Nodes> {
    Fault::Membership { target: nodes.iter().map(|node| (*node).to_owned()).collect(), change }
}

impl Fixture {
    /// Returns the member list, with entries such as `voter 3 10.0.0.3:7000`.
    fn members(&self) -> Result<BTreeSet<String>> {
        let listed = self.ctl(0, &["members", "list"])?;
        let members = listed["members"].as_array().ok_or("no members")?.iter();
        let word = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        Ok(members
            .map(|member| {
                format!("{} {} {}", word(&member["role"]), member["id"], word(&member["address"]))
            })
            .collect())
    }

    fn same_members(&self, expected: &[&str]) -> Result {
        let expected: BTreeSet<String> =
            expected.iter().map(|member| (*member).to_owned()).collect();
        same("members", self.members()?, expected)
    }
}

fn changes(report: &FaultReport) -> Vec<String> {
    let words = report.evidence.details.iter().filter_map(|seen| match &seen.effect {
        Effect::MemberChanged { before, after } => {
            Some(format!("{}: {before}, {after}", seen.node))
        }
        _ => None,
    });
    words.collect()
}

fn member_removed(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    fixture.ctl(0, &["put", "x", "1"])?;
    let report = client.apply(0, membership_fault(&["n2"], MembershipChange::Remove))?;
    same("observed changes", changes(&report), vec!["n2: voter 2, no member".to_owned()])?;
    same("the fault took effect", report.evidence.took_effect, true)?;
    fixture.same_members(&["voter 1 10.0.0.1:7000", "voter 3 10.0.0.3:7000"])?;
    same("the ID of the removed node, which keeps running", fixture.status_of(1)?.node, 2)?;

    let report = client.apply(1, membership_fault(&["n3"], MembershipChange::Remove))?;
    let refused = &report.evidence.details.first().ok_or("nothing seen")?.effect;
    contains(format!("{refused:?}"), "only 1 of 3 nodes would have a vote")?;
    same("the refused removal took effect", report.evidence.took_effect, false)?;
    client.undo(1)?;
    same("members", fixture.members()?.len(), 2)?;

    client.undo(0)?;
    fixture.same_members(&[
        "voter 1 10.0.0.1:7000",
        "voter 3 10.0.0.3:7000",
        "voter 4 10.0.0.2:7000",
    ])?;
    eventually("n2 catches up", || fixture.status_of(1).is_ok_and(|status| status.key_count == 1))?;
    same("n2's member ID after rejoining", fixture.status_of(1)?.node, 4)?;

    // A restart keeps the new member ID.
    client.apply(2, Fault::Kill { target: vec!["n2".to_owned()] })?;
    client.undo(2)?;
    fixture.recovers()?;
    same("n2's member ID after a restart", fixture.status_of(1)?.node, 4)
}

fn members_changed(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    client.apply(0, membership_fault(&["n3"], MembershipChange::Demote))?;
    fixture.same_members(&[
        "voter 1 10.0.0.1:7000",
        "voter 2 10.0.0.2:7000",
        "learner 3 10.0.0.3:7000",
    ])?;
    client.undo(0)?;
    fixture.same_members(&[
        "voter 1 10.0.0.1:7000",
        "voter 2 10.0.0.2:7000",
        "voter 3 10.0.0.3:7000",
    ])?;

    let report = client.apply(1, membership_fault(&["n1"], MembershipChange::Replace))?;
    same("observed changes", changes(&report), vec!["n1: voter 1, voter 4".to_owned()])?;
    fixture.same_members(&[
        "voter 4 10.0.0.1:7000",
        "voter 2 10.0.0.2:7000",
        "voter 3 10.0.0.3:7000",
    ])?;
    let report = client.undo(1)?;
    same(
        "observed changes after the undo",
        changes(&report),
        vec!["n1: voter 1, voter 4".to_owned()],
    )?;
    fixture.recovers()?;

    for (fault, node) in [(2, "n2"), (3, "n3"), (4, "n3")] {
        let before = fixture.status_of(0)?.leader;
        let report = client.apply(fault, membership_fault(&[node], MembershipChange::Transfer))?;
        let moved = report.evidence.details.iter().find_map(|seen| match &seen.effect {
            Effect::LeadershipMoved { from, to } => Some((from.clone(), to.clone())),
            _ => None,
        });
        let (from, to) =
            moved.ok_or_else(|| format!("no leadership change was observed: {report:?}"))?;
        // If the target is already the leader, leadership moves to another node.
        same(&format!("{node} leads after {from}: {to}"), to == node, from != node)?;
        same("the fault took effect", report.evidence.took_effect, true)?;
        eventually("n1 knows the new leader", || {
            fixture.status_of(0).is_ok_and(|status| status.leader != before)
        })?;
        client.undo(fault)?;
    }
    Ok(())
}

fn member_healed(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    client.apply(0, membership_fault(&["n2"], MembershipChange::Remove))?;
    fixture.kill_nemesis()?;
    same("members", fixture.members()?.len(), 2)?;
    fixture.heals(1)?;
    fixture.same_members(&[
        "voter 1 10.0.0.1:7000",
        "voter 3 10.0.0.3:7000",
        "voter 4 10.0.0.2:7000",
    ])?;
    fixture.recovers()?;
    same("outstanding faults", fixture.outstanding()?, 0)
}
